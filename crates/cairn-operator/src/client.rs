//! The Kubernetes client, with a timeout on every request.
//!
//! kube has no response timeout by default. One connection to an API server that stopped responding would block a reconcile
//! forever, while the Lease is still renewed on another connection.

use std::time::Duration;

use http::{Request, Response};
use kube::Client;
use kube::client::Body;
use kube::runtime::watcher;

use crate::controller::OperatorError;

/// The limit for a whole request, including kube's retries and the response body. For a watch it covers only the headers.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// The API server ends a watch after this many seconds. kube reconnects if the watch stays silent for 5 s longer.
const WATCH_SECONDS: u32 = 60;

/// Connects to the API server.
pub async fn connect() -> Result<Client, OperatorError> {
    let unreachable = |error: &dyn std::fmt::Display| {
        OperatorError(format!(
            "cannot reach the Kubernetes API server: {error}. In a pod Cairn uses its service account, and elsewhere $KUBECONFIG or ~/.kube/config."
        ))
    };
    let client = with_timeouts(Client::try_default().await.map_err(|error| unreachable(&error))?);
    let version = client.apiserver_version().await.map_err(|error| unreachable(&error))?;
    tracing::info!(version = version.git_version, "connected to the Kubernetes API server");
    Ok(client)
}

/// Wraps a client so that no request outlasts [`REQUEST_TIMEOUT`].
fn with_timeouts(client: Client) -> Client {
    let namespace = client.default_namespace().to_owned();
    Client::new(tower::service_fn(move |request| send(client.clone(), request)), namespace)
}

/// Watch settings that detect a dead connection in about a minute.
pub fn watch_config() -> watcher::Config {
    watcher::Config::default().timeout(WATCH_SECONDS)
}

/// A constant backoff after a failed watch. A backoff suspends all of the controller's watches, and one restart of the API server
/// fails each watch several times. kube's exponential backoff would therefore stall the operator for minutes.
pub struct WatchPause;

impl Iterator for WatchPause {
    type Item = Duration;

    fn next(&mut self) -> Option<Duration> {
        Some(Duration::from_secs(1))
    }
}

impl kube::runtime::utils::Backoff for WatchPause {
    fn reset(&mut self) {}
}

async fn send(client: Client, request: Request<Body>) -> Result<Response<Body>, tower::BoxError> {
    let method = request.method().clone();
    let uri = request.uri().clone();
    let is_watch = uri.query().is_some_and(|query| query.split('&').any(|parameter| parameter == "watch=true"));
    let exchange = async {
        let (parts, body) = client.send(request).await?.into_parts();
        let is_stream = is_watch && parts.status.is_success();
        let body = if is_stream { body } else { body.collect_bytes().await?.into() };
        Ok(Response::from_parts(parts, body))
    };
    let timed_out = |_| format!("{method} {} timed out after {} s", uri.path(), REQUEST_TIMEOUT.as_secs());
    tokio::time::timeout(REQUEST_TIMEOUT, exchange).await.map_err(timed_out)?
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::Arc;

    use futures::{StreamExt as _, stream};
    use http_body_util::StreamBody;
    use k8s_openapi::api::core::v1::Secret;
    use kube::Api;
    use parking_lot::Mutex;
    use tokio::time::{Instant, timeout};

    use super::*;

    /// A client of a server that lists no Secrets. Its other responses stall after the headers, or before them for `silent`.
    /// Also returns the times at which watches were opened.
    fn stalling() -> (Api<Secret>, Arc<Mutex<Vec<Instant>>>) {
        let watches = Arc::new(Mutex::new(Vec::new()));
        let opened = Arc::clone(&watches);
        let server = tower::service_fn(move |request: Request<Body>| {
            let uri = request.uri().to_string();
            if uri.contains("watch=true") {
                opened.lock().push(Instant::now());
            }
            async move {
                if uri.contains("silent") {
                    std::future::pending::<()>().await;
                }
                let body = if uri.contains("limit=") {
                    let list = br#"{"metadata":{"resourceVersion":"1"},"items":[]}"#.as_slice();
                    stream::iter([Ok::<_, Infallible>(http_body::Frame::data(list.into()))]).boxed()
                } else {
                    stream::pending().boxed()
                };
                Ok::<_, Infallible>(Response::new(StreamBody::new(body)))
            }
        });
        (Api::default_namespaced(with_timeouts(Client::new(server, "shop"))), watches)
    }

    #[tokio::test(start_paused = true)]
    async fn request_times_out_before_headers_and_within_body() {
        let (secrets, _) = stalling();
        for name in ["silent", "truncated"] {
            let error = timeout(REQUEST_TIMEOUT * 2, secrets.get(name)).await.expect("the request hangs").unwrap_err();
            assert!(error.to_string().contains(&format!("GET /api/v1/namespaces/shop/secrets/{name} timed out")), "{error}");
        }
    }

    #[tokio::test]
    async fn refused_watch_is_a_single_error() {
        let server = tower::service_fn(|_: Request<Body>| async {
            let status =
                serde_json::json!({ "kind": "Status", "status": "Failure", "message": "no", "reason": "Forbidden", "code": 403 });
            Response::builder().status(403).body(Body::from(serde_json::to_vec_pretty(&status).unwrap()))
        });
        let secrets: Api<Secret> = Api::default_namespaced(with_timeouts(Client::new(server, "shop")));
        let error = secrets.watch(&kube::api::WatchParams::default(), "1").await.err();
        assert!(matches!(&error, Some(kube::Error::Api(status)) if status.code == 403), "{error:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn silent_watch_outlives_request_timeout_and_then_reconnects() {
        let (secrets, watches) = stalling();
        let events = watcher(secrets, watch_config()).for_each(|event| async { drop(event.unwrap()) });
        timeout(Duration::from_secs(100), events).await.unwrap_err();
        let [first, second] = watches.lock()[..] else { panic!("expected one reconnect") };
        assert!(second - first >= Duration::from_secs(WATCH_SECONDS.into()));
    }
}
