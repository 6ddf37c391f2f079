//! HTTP/1.1 connection handling for the admin, health and metrics listeners. Connection counts, request sizes and all waits are
//! limited.

use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::IntoResponse;
use bytes::Bytes;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use serde::Serialize;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use super::error::ApiError;
use super::write_timeout::WriteTimeout;
use cairn_admin_api::{Failure, FailureCode};

/// The size limit of the request line and headers.
const HEADER_BYTES_MAX: usize = 16 << 10;
const HEADERS_MAX: usize = 64;
/// The deadline for a request's headers. It is also the idle timeout.
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// The deadline for a request's body.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a write may wait for a client that is not reading.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a connection has for its last response during shutdown: slightly more than [`BODY_TIMEOUT`].
const CLOSE_TIMEOUT: Duration = Duration::from_secs(12);

/// The backoff after `accept` fails.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// The response type of these listeners.
pub type HttpResponse = Response<Body>;

/// Limits the connections of one listener. Excess connections wait in the kernel's backlog.
pub fn slots(count: usize) -> Arc<Semaphore> {
    Arc::new(Semaphore::new(count))
}

/// Accepts the next connection with a permit to hold while it is open. Returns `None` once `stop` is true.
pub async fn next<Connection, Accepting>(
    slots: &Arc<Semaphore>,
    accept: impl Fn() -> Accepting,
    stop: &mut watch::Receiver<bool>,
) -> Option<(OwnedSemaphorePermit, Connection)>
where
    Accepting: Future<Output = io::Result<Connection>>,
{
    loop {
        let accepted = tokio::select! {
            biased;
            () = stopped(stop) => return None,
            accepted = async { (slots.clone().acquire_owned().await, accept().await) } => accepted,
        };
        if let (Ok(slot), Ok(connection)) = accepted {
            return Some((slot, connection));
        }
        // The process is out of file descriptors, or the connection was reset in the backlog.
        tokio::time::sleep(ACCEPT_BACKOFF).await;
    }
}

/// Waits a limited time for all of a listener's connections to close.
pub async fn all_closed(slots: &Semaphore, count: usize) {
    let count = u32::try_from(count).unwrap_or(u32::MAX);
    if tokio::time::timeout(CLOSE_TIMEOUT, slots.acquire_many(count)).await.is_err() {
        tracing::warn!("shut down with admin connections still open");
    }
}

/// Waits until `stop` is true or its sender is dropped.
pub async fn stopped(stop: &mut watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
}

/// Serves one connection until it closes. Once `stop` is true or `age_max` has passed, the running request is the last.
pub async fn serve<Handler, Responding>(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    age_max: Option<Duration>,
    mut stop: watch::Receiver<bool>,
    handler: Handler,
) where
    Handler: Fn(Request<Incoming>) -> Responding,
    Responding: Future<Output = HttpResponse>,
{
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT).max_headers(HEADERS_MAX).max_buf_size(HEADER_BYTES_MAX);
    let service = service_fn(|request| {
        let responding = handler(request);
        async move { Ok::<_, Infallible>(responding.await) }
    });
    let stream = TokioIo::new(WriteTimeout::new(stream, SEND_TIMEOUT));
    let mut connection = std::pin::pin!(builder.serve_connection(stream, service));
    let aged = async {
        match age_max {
            Some(age_max) => tokio::time::sleep(age_max).await,
            None => std::future::pending().await,
        }
    };
    // `stop` is checked first, so that a response sent after it has `Connection: close`.
    let is_stopping = tokio::select! {
        biased;
        () = stopped(&mut stop) => true,
        () = aged => false,
        outcome = connection.as_mut() => return log_if_failed(outcome),
    };
    connection.as_mut().graceful_shutdown();
    // If the connection has only reached `age_max`, its last request has no deadline until a shutdown begins.
    let deadline = async {
        if !is_stopping {
            stopped(&mut stop).await;
        }
        tokio::time::sleep(CLOSE_TIMEOUT).await;
    };
    tokio::select! {
        outcome = connection => log_if_failed(outcome),
        () = deadline => {}
    }
}

fn log_if_failed(outcome: hyper::Result<()>) {
    if let Err(error) = outcome {
        tracing::debug!(%error, "an admin connection ended with an error");
    }
}

/// Serves requests without a body over plain TCP until `stop` is true. Returns the permits, for [`all_closed`].
pub async fn serve_plain<Responding>(
    listener: TcpListener,
    connections_max: usize,
    mut stop: watch::Receiver<bool>,
    respond: impl Fn(Method, Uri) -> Responding + Clone + Send + Sync + 'static,
) -> Arc<Semaphore>
where
    Responding: Future<Output = HttpResponse> + Send,
{
    let slots = slots(connections_max);
    while let Some((slot, (stream, _))) = next(&slots, || listener.accept(), &mut stop).await {
        let respond = respond.clone();
        let stop = stop.clone();
        cairn_jobs::spawn_bounded(async move {
            serve(stream, None, stop, |request| respond(request.method().clone(), request.uri().clone())).await;
            drop(slot);
        });
    }
    slots
}

/// Reads a request body within the size and time limits.
pub(crate) async fn read_body(body: Body, bytes_max: usize) -> Result<Bytes, ApiError> {
    match tokio::time::timeout(BODY_TIMEOUT, Limited::new(body, bytes_max).collect()).await {
        Ok(Ok(collected)) => Ok(collected.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => {
            Err(ApiError::new(FailureCode::TooLarge, format!("the request body must be at most {bytes_max} bytes")))
        }
        Ok(Err(error)) => Err(ApiError::invalid(format!("the request could not be read: {error}"))),
        Err(_) => Err(ApiError::invalid("the request took too long to arrive")),
    }
}

/// Builds a JSON response.
pub fn json(status: StatusCode, value: &impl Serialize) -> HttpResponse {
    match serde_json::to_vec(value) {
        Ok(mut body) => {
            body.push(b'\n');
            response(status, "application/json", body.into())
        }
        Err(error) => text(StatusCode::INTERNAL_SERVER_ERROR, format!("cannot serialize the response: {error}\n")),
    }
}

/// Builds a plain text response.
pub fn text(status: StatusCode, body: impl Into<String>) -> HttpResponse {
    response(status, "text/plain; charset=utf-8", Bytes::from(body.into()))
}

/// Builds a response that must not be cached.
pub fn response(status: StatusCode, content_type: &'static str, body: Bytes) -> HttpResponse {
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    // A health check must be current, and an API response can contain a secret.
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

impl IntoResponse for ApiError {
    fn into_response(self) -> HttpResponse {
        json(self.status(), &Failure { code: self.code, reason: self.reason, message: self.message })
    }
}
