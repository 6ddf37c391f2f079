//! A minimal gRPC client on hyper, for unary and server-streaming calls
//! (<https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md>).
//!
//! All calls to a server share one connection. A hung connection would block them until the kernel times out, which takes
//! minutes. After a call without a response, later calls therefore use a new connection. SeaweedFS closes connections whose
//! client pings more often than every 20 s.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, header};
use hyper::body::Incoming;
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use parking_lot::RwLock;
use prost::Message;

use super::connect::{Connector, Failures};
use super::http_client::{Pieces, described, next_frame};
use super::settings::{Cluster, Settings};
use super::wire::GrpcRequest;
use crate::ZoneError;

/// Maximum message size, bytes. A list of 100,000 volumes takes about 10 MB.
const MESSAGE_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Each message starts with a compression flag and its length.
const PREFIX_BYTES: usize = 5;
/// SeaweedFS pings every 60 s and accepts pings at most every 20 s.
const PING_EVERY: Duration = Duration::from_secs(25);

/// A failed call.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// No response arrived, so the outcome is unknown.
    #[error("{0}")]
    NoResponse(String),
    /// The server returned an error status.
    #[error("{message} (gRPC {code})")]
    Status {
        /// <https://grpc.io/docs/guides/status-codes/>
        code: u32,
        /// The server's message.
        message: String,
    },
}

impl From<CallError> for ZoneError {
    fn from(error: CallError) -> Self {
        Self::Offline(error.to_string())
    }
}

/// A gRPC client for one cluster.
pub struct GrpcClient {
    connector: Connector,
    failures: Arc<Failures>,
    idle_for: Duration,
    scheme: &'static str,
    /// A separate client for each address, so that replacing a failed client keeps the connections to other servers open. The
    /// gateway notices a server's restart when that server closes its connection (L13).
    clients: RwLock<HashMap<String, Arc<Client<Connector, Pieces>>>>,
}

impl GrpcClient {
    /// Creates a client for the cluster's masters and volume servers.
    pub fn new(cluster: &Cluster, settings: &Settings, failures: Arc<Failures>) -> Self {
        let connector = Connector::new(cluster.grpc_tls.as_ref(), b"h2", settings.connect_timeout, failures.clone());
        let scheme = if cluster.grpc_tls.is_some() { "https" } else { "http" };
        Self { connector, failures, idle_for: settings.idle_for, scheme, clients: RwLock::default() }
    }

    fn client(&self, server: &str) -> Arc<Client<Connector, Pieces>> {
        let known = self.clients.read().get(server).cloned();
        let create = || Arc::new(new_client(&self.connector, self.idle_for));
        known.unwrap_or_else(|| self.clients.write().entry(server.to_owned()).or_insert_with(create).clone())
    }

    /// Makes a unary call.
    pub async fn call<C: GrpcRequest>(&self, server: &str, call: &C, timeout: Duration) -> Result<C::Response, CallError> {
        let calling = async {
            let mut stream = self.open(server, call).await?;
            let response = stream.next().await?;
            // The status follows the response.
            while stream.next().await?.is_some() {}
            response.ok_or_else(|| CallError::NoResponse(format!("{server} sent an empty response to {}", C::PATH)))
        };
        self.timed(server, calling, timeout).await
    }

    /// Makes a streaming call. The caller sets a timeout for each message.
    pub async fn stream<C: GrpcRequest>(
        &self,
        server: &str,
        call: &C,
        timeout: Duration,
    ) -> Result<ResponseStream<C::Response>, CallError> {
        self.timed(server, self.open(server, call), timeout).await
    }

    /// Runs a call with a timeout. If no response arrives, drops the client, so that the next call opens a new connection.
    async fn timed<T>(
        &self,
        server: &str,
        calling: impl Future<Output = Result<T, CallError>>,
        timeout: Duration,
    ) -> Result<T, CallError> {
        let used = self.client(server);
        let response = tokio::time::timeout(timeout, calling).await.unwrap_or_else(|_| {
            self.failures.add_timeout();
            Err(CallError::NoResponse(format!("{server} did not respond within {timeout:?}")))
        });
        if let Err(CallError::NoResponse(_)) = &response {
            let mut clients = self.clients.write();
            // Another failed call may have replaced the client already. The replacement must stay.
            if clients.get(server).is_some_and(|current| Arc::ptr_eq(current, &used)) {
                clients.remove(server);
            }
        }
        response
    }

    async fn open<C: GrpcRequest>(&self, server: &str, call: &C) -> Result<ResponseStream<C::Response>, CallError> {
        let no_response = |why: String| CallError::NoResponse(format!("{server}: {why}"));
        let length = call.encoded_len();
        let mut body = BytesMut::with_capacity(PREFIX_BYTES + length);
        body.put_u8(0); // The message is not compressed.
        body.put_u32(u32::try_from(length).map_err(|_| no_response("the request is too large".to_owned()))?);
        call.encode(&mut body).map_err(|error| no_response(error.to_string()))?;
        let mut request = Request::new(Pieces::new([body.freeze()]));
        *request.method_mut() = Method::POST;
        *request.version_mut() = http::Version::HTTP_2;
        *request.uri_mut() = format!("{}://{server}{}", self.scheme, C::PATH)
            .parse()
            .map_err(|error| no_response(format!("invalid address: {error}")))?;
        request.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        request.headers_mut().insert(header::TE, HeaderValue::from_static("trailers"));
        let client = self.client(server);
        let response = client.request(request).await.map_err(|error| no_response(described(&error)))?;
        let (parts, body) = response.into_parts();
        if parts.status != StatusCode::OK {
            return Err(no_response(format!("not a gRPC endpoint: {}", parts.status)));
        }
        // A response without messages has its status in the headers.
        let body = match status_of(&parts.headers) {
            Some(Err(error)) => return Err(error),
            Some(Ok(())) => None,
            None => Some(body),
        };
        Ok(ResponseStream { server: server.to_owned(), body, buffer: BytesMut::new(), response: std::marker::PhantomData })
    }
}

fn new_client(connector: &Connector, idle_for: Duration) -> Client<Connector, Pieces> {
    Client::builder(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .timer(TokioTimer::new())
        .pool_idle_timeout(idle_for)
        .http2_only(true)
        .http2_adaptive_window(true)
        .http2_keep_alive_interval(PING_EVERY)
        .build(connector.clone())
}

/// A stream of response messages.
pub struct ResponseStream<A> {
    server: String,
    body: Option<Incoming>,
    buffer: BytesMut,
    response: std::marker::PhantomData<A>,
}

impl<A: Message + Default> ResponseStream<A> {
    /// Like [`Self::next`], with a timeout.
    pub async fn next_within(&mut self, timeout: Duration) -> Result<Option<A>, CallError> {
        let late = |_| CallError::NoResponse(format!("no response within {timeout:?}"));
        tokio::time::timeout(timeout, self.next()).await.map_err(late)?
    }

    /// Returns the next message, or `None` after a successful end of the stream.
    async fn next(&mut self) -> Result<Option<A>, CallError> {
        let no_response = |why: &str| CallError::NoResponse(format!("{}: {why}", self.server));
        loop {
            if let Some(message) = take_message(&mut self.buffer).map_err(|why| no_response(&why))? {
                return A::decode(message).map(Some).map_err(|error| no_response(&error.to_string()));
            }
            let Some(body) = &mut self.body else { return Ok(None) };
            let Some(frame) = next_frame(body).await else {
                return Err(no_response("the response ended without a status"));
            };
            match frame.map_err(|error| no_response(&described(&error)))?.into_data() {
                Ok(data) => self.buffer.extend_from_slice(&data),
                // A frame without data holds the trailers, which end the response.
                Err(frame) => {
                    let status = frame.trailers_ref().and_then(status_of);
                    status.unwrap_or_else(|| Err(no_response("the response ended without a status")))?;
                    return if self.buffer.is_empty() {
                        Ok(None)
                    } else {
                        Err(no_response("the response ended inside a message"))
                    };
                }
            }
        }
    }
}

/// Removes one complete message from the front of the buffer.
pub(super) fn take_message(buffer: &mut BytesMut) -> Result<Option<Bytes>, String> {
    let Some(([compressed, length @ ..], rest)) = buffer.split_first_chunk::<PREFIX_BYTES>() else { return Ok(None) };
    let length = u32::from_be_bytes(*length) as usize;
    if *compressed != 0 {
        return Err("unexpected compressed message".to_owned());
    }
    if length > MESSAGE_BYTES_MAX {
        return Err(format!("a message of {length} bytes exceeds the limit of {MESSAGE_BYTES_MAX}"));
    }
    if rest.len() < length {
        return Ok(None);
    }
    buffer.advance(PREFIX_BYTES);
    Ok(Some(buffer.split_to(length).freeze()))
}

/// Reads the call's status from headers or trailers, if present.
fn status_of(headers: &HeaderMap) -> Option<Result<(), CallError>> {
    let status = headers.get("grpc-status")?;
    match status.to_str().ok().and_then(|status| status.parse().ok()) {
        Some(0) => Some(Ok(())),
        code => {
            let message = headers.get("grpc-message").map_or_default(|message| percent_decoded(message.as_bytes()));
            // 2 is "unknown".
            Some(Err(CallError::Status { code: code.unwrap_or(2), message }))
        }
    }
}

/// Decodes `grpc-message`, which is percent-encoded UTF-8.
pub(super) fn percent_decoded(encoded: &[u8]) -> String {
    percent_encoding::percent_decode(encoded).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_reassembled_from_any_fragments() {
        let sent = [&[0, 0, 0, 0, 3, b'a', b'b', b'c'][..], &[0, 0, 0, 0, 0], &[0, 0, 0, 0, 1, b'd']].concat();
        for size in 1..=sent.len() {
            let mut buffer = BytesMut::new();
            let mut taken = Vec::new();
            for piece in sent.chunks(size) {
                buffer.extend_from_slice(piece);
                while let Some(message) = take_message(&mut buffer).unwrap() {
                    taken.push(message);
                }
            }
            assert_eq!(taken, [Bytes::from_static(b"abc"), Bytes::new(), Bytes::from_static(b"d")], "in pieces of {size}");
            assert!(buffer.is_empty());
        }
        assert!(take_message(&mut BytesMut::from(&[1, 0, 0, 0, 0][..])).is_err(), "compressed");
        assert!(take_message(&mut BytesMut::from(&[0, 0xff, 0, 0, 0][..])).is_err(), "over the size limit");
    }

    #[test]
    fn a_status_is_parsed_with_its_message() {
        let mut headers = HeaderMap::new();
        assert_eq!(status_of(&headers), None);
        headers.insert("grpc-status", HeaderValue::from_static("0"));
        assert_eq!(status_of(&headers), Some(Ok(())));
        headers.insert("grpc-status", HeaderValue::from_static("14"));
        headers.insert("grpc-message", HeaderValue::from_static("warm%20ing up 100%, %C3%A9"));
        let expected = CallError::Status { code: 14, message: "warm ing up 100%, é".to_owned() };
        assert_eq!(status_of(&headers), Some(Err(expected)));
        headers.insert("grpc-status", HeaderValue::from_static("good"));
        assert!(matches!(status_of(&headers), Some(Err(CallError::Status { code: 2, .. }))), "an invalid status is an error");
    }
}
