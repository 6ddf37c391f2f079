//! The HTTP/1.1 client that carries chunks to and from volume servers.
//!
//! Connections are pooled. A cancelled request closes its connection, so a response is never matched to another request. The
//! client sends no `Accept-Encoding`, so bytes arrive as stored.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method, Request, StatusCode};
use http_body::{Body, Frame, SizeHint};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioTimer};

use super::connect::{Connector, Failures};
use super::settings::{Cluster, Settings};
use crate::ZoneError;

/// Maximum size of a response that is not a chunk: an error message, or the status of a server with thousands of volumes.
pub const OTHER_BYTES_MAX: usize = 16 * 1024 * 1024;

/// A request body of known length, made of several buffers.
#[derive(Debug, Default)]
pub struct Pieces {
    pieces: VecDeque<Bytes>,
    left: u64,
}

impl Pieces {
    /// Creates a body from consecutive buffers.
    pub fn new(pieces: impl IntoIterator<Item = Bytes>) -> Self {
        let pieces: VecDeque<Bytes> = pieces.into_iter().filter(|piece| !piece.is_empty()).collect();
        let left = pieces.iter().map(|piece| piece.len() as u64).sum();
        Self { pieces, left }
    }
}

impl Body for Pieces {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let piece = self.pieces.pop_front();
        self.left -= piece.as_ref().map_or(0, |piece| piece.len() as u64);
        Poll::Ready(piece.map(|piece| Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.pieces.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.left)
    }
}

/// A fully read response.
#[derive(Debug)]
pub struct HttpResponse {
    pub status: StatusCode,
    pub headers: HeaderMap,
    /// The body, in the buffers that it arrived in.
    pub pieces: Vec<Bytes>,
}

impl HttpResponse {
    /// The body in one buffer.
    pub fn body(&self) -> Bytes {
        joined(self.pieces.clone())
    }

    /// The error message. SeaweedFS sends either plain text or JSON with an `error` field.
    pub fn error(&self) -> String {
        #[derive(serde::Deserialize)]
        struct Failure {
            error: String,
        }
        let body = self.body();
        let text = match serde_json::from_slice::<Failure>(&body) {
            Ok(failure) => failure.error,
            Err(_) => String::from_utf8_lossy(&body).trim().to_owned(),
        };
        let text: String = text.chars().take(300).collect();
        if text.is_empty() { self.status.to_string() } else { text }
    }

    /// A header as text.
    pub fn header(&self, name: http::header::HeaderName) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }
}

/// A request to a volume server.
pub struct HttpRequest {
    pub method: Method,
    /// Host and port.
    pub server: String,
    /// Path and query.
    pub path: String,
    pub headers: HeaderMap,
    pub body: Pieces,
    /// Maximum size of the response body, bytes.
    pub response_bytes_max: usize,
}

impl HttpRequest {
    /// A request without headers or a body, whose response is not a chunk.
    pub fn new(method: Method, server: &str, path: String) -> Self {
        let server = server.to_owned();
        let response_bytes_max = OTHER_BYTES_MAX;
        Self { method, server, path, headers: HeaderMap::new(), body: Pieces::default(), response_bytes_max }
    }
}

/// Why no complete response arrived. The outcome of the request is unknown.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// The server could not be reached, or did not respond in time.
    #[error("{0}")]
    Unreachable(String),
    /// The server closed the connection early, or its response was invalid.
    #[error("{0}")]
    Aborted(String),
}

impl From<HttpError> for ZoneError {
    fn from(error: HttpError) -> Self {
        Self::Offline(error.to_string())
    }
}

/// An HTTP client for one cluster.
pub struct HttpClient {
    client: Client<Connector, Pieces>,
    scheme: &'static str,
    timeout: Duration,
    failures: Arc<Failures>,
}

impl HttpClient {
    /// Creates a client for the cluster's volume servers.
    pub fn new(cluster: &Cluster, settings: &Settings, failures: Arc<Failures>) -> Self {
        let connector = Connector::new(cluster.http_tls.as_ref(), b"http/1.1", settings.connect_timeout, failures.clone());
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .timer(TokioTimer::new())
            .pool_idle_timeout(settings.idle_for)
            .pool_max_idle_per_host(settings.idle_connections_max)
            .build(connector);
        let scheme = if cluster.http_tls.is_some() { "https" } else { "http" };
        Self { client, scheme, timeout: settings.request_timeout, failures }
    }

    /// Sends a request and reads the whole response.
    pub async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let HttpRequest { method, server, path, headers, body, response_bytes_max } = request;
        let mut request = Request::new(body);
        *request.method_mut() = method;
        let uri = format!("{}://{server}{path}", self.scheme).parse();
        *request.uri_mut() = uri.map_err(|error| HttpError::Unreachable(format!("invalid address {server}: {error}")))?;
        *request.headers_mut() = headers;
        let request = async {
            let response = self.client.request(request).await.map_err(|error| {
                let message = format!("{server}: {}", described(&error));
                if error.is_connect() { HttpError::Unreachable(message) } else { HttpError::Aborted(message) }
            })?;
            let (parts, body) = response.into_parts();
            let pieces =
                read_body(body, response_bytes_max).await.map_err(|why| HttpError::Aborted(format!("{server}: {why}")))?;
            Ok(HttpResponse { status: parts.status, headers: parts.headers, pieces })
        };
        tokio::time::timeout(self.timeout, request).await.unwrap_or_else(|_| {
            self.failures.add_timeout();
            Err(HttpError::Unreachable(format!("{server} did not respond within {:?}", self.timeout)))
        })
    }
}

/// Formats an error with its causes. hyper's top-level message alone says little.
pub fn described(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(next) = cause {
        text.push_str(": ");
        text.push_str(&next.to_string());
        cause = next.source();
    }
    text
}

/// Reads a body of at most `bytes_max` without copying. A megabyte arrives in about ten buffers.
async fn read_body(mut body: hyper::body::Incoming, bytes_max: usize) -> Result<Vec<Bytes>, String> {
    let expected = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    if expected > bytes_max {
        return Err(format!("a response of {expected} bytes exceeds the limit of {bytes_max}"));
    }
    let mut pieces = Vec::new();
    let mut length = 0;
    while let Some(frame) = next_frame(&mut body).await {
        let Ok(data) = frame.map_err(|error| described(&error))?.into_data() else { continue };
        length += data.len();
        if length > bytes_max {
            return Err(format!("the response exceeds the limit of {bytes_max} bytes"));
        }
        pieces.push(data);
    }
    Ok(pieces)
}

/// Concatenates buffers. Copies only if there are several.
pub fn joined(mut pieces: Vec<Bytes>) -> Bytes {
    match pieces.len() {
        0 | 1 => pieces.pop().unwrap_or_default(),
        _ => Bytes::from(pieces.concat()),
    }
}

/// The next frame of a body.
pub async fn next_frame(body: &mut hyper::body::Incoming) -> Option<Result<Frame<Bytes>, hyper::Error>> {
    std::future::poll_fn(|context| Pin::new(&mut *body).poll_frame(context)).await
}
