//! A client of the admin API, over a data directory's Unix socket or over the network, and the commands of `cairn admin`.

pub mod arguments;
pub mod commands;
pub mod endpoint;
#[cfg(feature = "fuzz")]
pub mod fuzz;
pub mod output;
mod progress;
mod render;
mod update;

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use cairn_http::{Limits, Server};
use http::HeaderMap;
use http::header::{AUTHORIZATION, SERVER};
use serde::de::DeserializeOwned;
use tokio::net::UnixStream;

pub use self::commands::backup::warning as backup_warning;
use self::endpoint::Endpoint;
pub use self::progress::{Progress, percent};
pub use self::render::catalog_time_notice;
pub use self::render::next::step as zone_advice;
pub use self::render::root_keys::warnings as root_key_warnings;
pub use self::render::verdict::sentences as verdict_sentences;
pub use self::render::{bytes, count, created_keys, key_permissions, minute, number};
pub use self::update::repeat_while;
use cairn_admin_api::socket::{Address, SOCKET_NAME};
use cairn_admin_api::{self as api, Failure, FailureCode, Inputs, List, Operation, Revision};

const LIMITS: Limits = Limits {
    // Slightly longer than the server's own deadline, so that its error arrives first.
    timeout: Duration::from_secs(70),
    connect_timeout: Some(Duration::from_secs(15)),
    response_bytes_max: 64 << 20,
};

/// The result of a request. Local errors are reported as a [`Failure`] too, so `--output json` prints one format.
pub type ClientResult<T> = Result<T, Failure>;

/// A client of one gateway.
pub struct Client {
    transport: Transport,
    http: cairn_http::Client,
}

/// How the gateway is reached.
enum Transport {
    /// Through the admin socket in this data directory.
    Data(PathBuf),
    /// Over the network.
    Endpoint(Box<Endpoint>),
}

impl Client {
    /// Creates a client for the gateway that runs on a data directory. It connects on first use.
    pub fn of_data(data: &Path) -> Self {
        let data = std::path::absolute(data).unwrap_or_else(|_| data.to_owned());
        let transport = Transport::Data(data.clone());
        let server = Server::unix(move || {
            let address = Address::of(&data);
            async move { UnixStream::connect(&address?.path).await }
        });
        Self { transport, http: cairn_http::Client::new(server, LIMITS) }
    }

    /// Creates a client for a gateway on the network. It connects on first use.
    pub fn of_endpoint(endpoint: Endpoint) -> Self {
        let http = cairn_http::Client::new(endpoint.server(), LIMITS);
        Self { transport: Transport::Endpoint(Box::new(endpoint)), http }
    }

    /// Sends a request.
    pub async fn call<E: api::Endpoint>(&self, request: E) -> ClientResult<E::Response> {
        self.send(&E::OPERATION, &request.inputs(), None).await
    }

    /// Sends a change that fails with [`FailureCode::Outdated`] unless its setting has this revision.
    pub async fn call_if<E: api::Endpoint>(&self, revision: Option<&Revision>, request: E) -> ClientResult<E::Response> {
        self.send(&E::OPERATION, &request.inputs(), revision).await
    }

    /// Fetches all pages of a list. It fails if the list lacks the items of an unavailable catalog database.
    pub async fn list<T: DeserializeOwned, E: api::Endpoint<Response = List<T>>>(&self, request: E) -> ClientResult<Vec<T>> {
        self.list_known(request).await?.complete()
    }

    /// Like [`Self::list`], but also succeeds if a catalog database is unavailable. The caller must either report that the list
    /// is incomplete, or not depend on the missing items.
    pub async fn list_known<T: DeserializeOwned, E: api::Endpoint<Response = List<T>>>(
        &self,
        request: E,
    ) -> ClientResult<List<T>> {
        let mut inputs = request.inputs();
        let mut all = List::new(Vec::new(), None);
        loop {
            let page: List<T> = self.send(&E::OPERATION, &inputs, None).await?;
            all = all.followed_by(page);
            let Some(next) = &all.next else { return Ok(all) };
            inputs.seek(Some(next));
        }
    }

    async fn send<T: DeserializeOwned>(
        &self,
        operation: &Operation,
        inputs: &Inputs,
        revision: Option<&Revision>,
    ) -> ClientResult<T> {
        let request = inputs.request_if(operation, revision).map_err(|error| Failure::new(FailureCode::Internal, error))?;
        let mut request = request.map(Bytes::from);
        if let Transport::Endpoint(endpoint) = &self.transport
            && let Some(token) = endpoint.authorization()
        {
            request.headers_mut().insert(AUTHORIZATION, token);
        }
        let (head, body) = self.http.send(request).await.map_err(|error| self.transport.describe(&error))?.into_parts();
        let unexpected = |error: &dyn std::fmt::Display| unexpected_response(&self.transport, &head.headers, head.status, error);
        if head.status.is_success() {
            return serde_json::from_slice(&body).map_err(|error| unexpected(&error));
        }
        match serde_json::from_slice(&body) {
            Ok(failure) => Err(with_version(failure, &head.headers)),
            Err(error) => Err(unexpected(&error)),
        }
    }
}

/// Describes a response that is not in the API's format.
fn unexpected_response(
    transport: &Transport,
    headers: &HeaderMap,
    status: http::StatusCode,
    error: &dyn std::fmt::Display,
) -> Failure {
    let message = match (other_version(headers), transport) {
        (Some(version), _) => {
            format!(
                "Cannot parse the response ({error}). The gateway is version {version}, and this command is \
                 version {OWN_VERSION}."
            )
        }
        (None, Transport::Endpoint(endpoint)) => format!(
            "{} returned status {status}, but not an admin API response ({error}). Use the gateway's --admin-api-listen \
             address, not its S3 or health address.",
            endpoint.url()
        ),
        (None, Transport::Data(_)) => format!("Cannot parse the gateway's response with status {status}: {error}"),
    };
    Failure::new(FailureCode::Internal, message)
}

/// Adds the gateway's version to an error that a version mismatch could explain.
fn with_version(mut failure: Failure, headers: &HeaderMap) -> Failure {
    let may_be_the_cause = matches!(
        failure.code,
        FailureCode::UnknownPath | FailureCode::MethodNotAllowed | FailureCode::Invalid | FailureCode::Other
    );
    if may_be_the_cause && let Some(version) = other_version(headers) {
        let version = format!(" (The gateway is version {version}, and this command is version {OWN_VERSION}.)");
        failure.message.push_str(&version);
    }
    failure
}

const OWN_VERSION: &str = env!("CARGO_PKG_VERSION");

/// The gateway's version, if it differs from this client's.
fn other_version(headers: &HeaderMap) -> Option<&str> {
    let version = headers.get(SERVER)?.to_str().ok()?.strip_prefix("cairn/")?;
    if version == OWN_VERSION { None } else { Some(version) }
}

impl Transport {
    /// Describes a request that has no response.
    fn describe(&self, error: &cairn_http::Error) -> Failure {
        use cairn_http::Error::{Connect, TimedOut, Tls};
        match (self, error) {
            (Self::Data(data), Connect(error)) => unreachable(data, error),
            (Self::Endpoint(endpoint), Connect(error)) => endpoint.unreachable(error),
            (Self::Endpoint(endpoint), Tls(error)) => endpoint.not_trusted(error),
            (_, TimedOut(deadline)) => Failure::new(
                FailureCode::OutcomeUnknown,
                format!("The gateway did not respond within {} s. Check whether the change took effect.", deadline.as_secs()),
            ),
            _ => self.broken(error),
        }
    }

    /// Describes an error on an established connection.
    fn broken(&self, error: &(dyn Error + 'static)) -> Failure {
        let refused = match self {
            Self::Data(_) => None,
            Self::Endpoint(endpoint) => endpoint.refused(error),
        };
        refused.unwrap_or_else(|| {
            Failure::new(FailureCode::OutcomeUnknown, format!("The connection closed before the gateway responded ({error})."))
        })
    }
}

fn unreachable(data: &Path, error: &io::Error) -> Failure {
    let shown = data.display();
    let start = format!("Start it with: cairn serve{}", cairn_config::command::path_option("--data", data));
    let message = match error.kind() {
        io::ErrorKind::NotFound if !data.exists() => {
            format!(
                "There is no data directory {shown}. Set its location with --data or --config, or create it with \
                 `cairn serve{}`.",
                cairn_config::command::path_option("--data", data)
            )
        }
        io::ErrorKind::NotFound => format!("No gateway is running on {shown} (it has no {SOCKET_NAME}). {start}"),
        io::ErrorKind::ConnectionRefused => {
            format!("No gateway is running on {shown} (its {SOCKET_NAME} is stale). {start}")
        }
        io::ErrorKind::PermissionDenied => {
            format!("Permission denied for {shown}/{SOCKET_NAME}. Run this command as the gateway's user or as root.")
        }
        _ => format!("Cannot connect to {shown}/{SOCKET_NAME}: {error}"),
    };
    Failure::new(FailureCode::Unavailable, message)
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn reserved_characters_are_encoded() {
        assert_eq!(api::encode("a/b?c&d=e f%+é~"), "a%2Fb%3Fc%26d%3De%20f%25%2B%C3%A9~");
    }

    #[test]
    fn a_version_mismatch_is_reported_if_it_could_be_the_cause() {
        let of = |version: &'static str| HeaderMap::from_iter([(SERVER, HeaderValue::from_static(version))]);
        let unknown = || Failure::new(FailureCode::UnknownPath, "No such path.".to_owned());
        let output = with_version(unknown(), &of("cairn/0.0.1")).message;
        assert!(output.contains("is version 0.0.1, and this command is ") && output.contains(OWN_VERSION), "{output}");
        let own = concat!("cairn/", env!("CARGO_PKG_VERSION"));
        for (failure, headers) in [
            (unknown(), of(own)),
            (unknown(), HeaderMap::new()),
            (unknown(), of("nginx")),
            (Failure::new(FailureCode::NotFound, String::new()), of("cairn/0.0.1")),
        ] {
            assert_eq!(with_version(failure.clone(), &headers), failure);
        }
    }

    #[tokio::test]
    async fn without_a_gateway_the_error_says_how_to_start_one() {
        let root = tempfile::tempdir().unwrap();
        let client = Client::of_data(root.path());
        let failure = client.call(api::endpoints::GetZones()).await.unwrap_err();
        let start = format!("cairn serve --data {}", root.path().display());
        assert!(
            failure.message.starts_with("No gateway is running on") && failure.message.ends_with(&start),
            "{}",
            failure.message
        );

        let missing = Client::of_data(&root.path().join("missing"));
        let failure = missing.call(api::endpoints::GetZones()).await.unwrap_err();
        assert!(failure.message.starts_with("There is no data directory"), "{}", failure.message);
    }
}
