//! A small S3 client for tests. It supports every Signature Version 4 mode, and lets a test inspect and modify the bytes that it
//! sends.
//!
//! It shares no code with the server, so the same misreading of the specification cannot hide in both. It opens one connection
//! per request ([`exchange`]).

pub mod http2;
mod signing;
mod wire;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use cairn_disk::Clock;

pub use signing::{Checksum, encode};
pub use wire::{TestResponse, exchange, read_head, read_response};

/// An endpoint and the credentials to sign with.
#[derive(Clone)]
pub struct S3Client {
    /// Where the server listens.
    pub address: SocketAddr,
    /// The `Host` header.
    pub host: String,
    /// The access key id.
    pub access_key_id: String,
    /// The secret access key.
    pub secret_access_key: String,
    /// The region to sign for.
    pub region: String,
    /// The time to sign with.
    pub clock: Arc<dyn Clock>,
}

/// How a body is encoded and signed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum BodyMode {
    /// Signed with its SHA-256.
    #[default]
    Signed,
    /// `UNSIGNED-PAYLOAD`.
    Unsigned,
    /// `aws-chunked` with signed chunks of this many bytes.
    ChunkedSigned(usize),
    /// Like `ChunkedSigned`, with a signed checksum trailer.
    ChunkedSignedTrailer(usize, Checksum),
    /// `aws-chunked`, unsigned, with a checksum in the trailer.
    ChunkedUnsignedTrailer(usize, Checksum),
}

/// A request before it is signed.
#[derive(Debug, Clone, Default)]
pub struct S3Request {
    /// The method.
    pub method: String,
    /// The encoded path; see [`path`].
    pub path: String,
    /// The query, not encoded.
    pub query: Vec<(String, String)>,
    /// Headers in addition to those that signing adds.
    pub headers: Vec<(String, String)>,
    /// The body.
    pub body: Vec<u8>,
    /// How it is sent.
    pub mode: BodyMode,
}

/// The encoded path of an object, or of the bucket if the key is empty.
#[must_use]
pub fn path(bucket: &str, key: &str) -> String {
    if key.is_empty() { format!("/{bucket}") } else { format!("/{bucket}/{}", encode(key, true)) }
}

impl S3Request {
    /// A request without a body.
    #[must_use]
    pub fn new(method: &str, path: impl Into<String>) -> Self {
        Self { method: method.to_owned(), path: path.into(), ..Self::default() }
    }

    /// Adds a parameter to the query; one without a value is sent as `name=`.
    #[must_use]
    pub fn query(mut self, name: &str, value: impl Into<String>) -> Self {
        self.query.push((name.to_owned(), value.into()));
        self
    }

    /// Adds a header.
    #[must_use]
    pub fn header(mut self, name: &str, value: impl Into<String>) -> Self {
        self.headers.push((name.to_ascii_lowercase(), value.into()));
        self
    }

    /// Sets the body.
    #[must_use]
    pub fn body(mut self, body: impl Into<Vec<u8>>) -> Self {
        self.body = body.into();
        self
    }

    /// Sets how the body is sent.
    #[must_use]
    pub fn mode(mut self, mode: BodyMode) -> Self {
        self.mode = mode;
        self
    }
}

impl S3Client {
    /// Signs a request in its headers, sends it on a new connection and reads the response.
    pub async fn send(&self, request: &S3Request) -> io::Result<TestResponse> {
        self.send_raw(&self.signed(request), request.method == "HEAD").await
    }

    /// Sends bytes on a new connection and reads one response.
    pub async fn send_raw(&self, bytes: &[u8], is_head: bool) -> io::Result<TestResponse> {
        exchange(self.address, bytes, is_head).await
    }

    /// The bytes of a request signed in its headers.
    #[must_use]
    pub fn signed(&self, request: &S3Request) -> Vec<u8> {
        signing::signed(self, request)
    }

    /// The bytes of an anonymous request.
    #[must_use]
    pub fn anonymous(&self, request: &S3Request) -> Vec<u8> {
        let mut headers = request.headers.clone();
        headers.push(("host".to_owned(), self.host.clone()));
        headers.push(("content-length".to_owned(), request.body.len().to_string()));
        wire::request_bytes(&request.method, &signing::target(&request.path, &request.query), &headers, &request.body)
    }

    /// The path and query of a presigned URL. The request's headers are signed and must be sent.
    #[must_use]
    pub fn presigned(&self, request: &S3Request, expires_seconds: u64) -> String {
        signing::presigned(self, request, expires_seconds)
    }

    /// The bytes of a request to a presigned URL.
    #[must_use]
    pub fn presigned_request(&self, request: &S3Request, expires_seconds: u64) -> Vec<u8> {
        let mut headers = request.headers.clone();
        headers.push(("host".to_owned(), self.host.clone()));
        headers.push(("content-length".to_owned(), request.body.len().to_string()));
        wire::request_bytes(&request.method, &self.presigned(request, expires_seconds), &headers, &request.body)
    }

    /// The signature fields of a POST Object upload, for a policy with these conditions (comma-separated JSON) and this lifetime.
    #[must_use]
    pub fn form_fields(&self, conditions: &str, expires_seconds: i64) -> Vec<(String, String)> {
        signing::form_fields(self, conditions, expires_seconds)
    }

    /// A copy of this client with another access key.
    #[must_use]
    pub fn with_key(&self, access_key_id: &str, secret_access_key: &str) -> Self {
        Self { access_key_id: access_key_id.to_owned(), secret_access_key: secret_access_key.to_owned(), ..self.clone() }
    }
}
