//! Sends requests to remotes.
//!
//! Every HTTP request, to an S3 service or to a webhook, goes through a [`Network`]. A simulation implements it without sockets,
//! and still runs the code that signs, retries and parses. Kafka's library opens its own connections.

mod s3;
mod tcp;
mod tls;

use std::sync::Arc;

use bytes::Bytes;
use cairn_http::{Body, Client, Error, Limits, Origin};
use futures::future::BoxFuture;
use http::{Request, Response};
use tokio_rustls::rustls::ClientConfig;

pub use self::s3::{Answer, S3Client, VIRTUAL_HOST, s3_url};
pub use self::tcp::TcpNetwork;
pub use self::tls::trusting;

/// How a gateway reaches its remotes.
pub trait Network: Send + Sync {
    /// Returns a transport to one server, without sending anything. `tls` verifies an `https` origin.
    fn connect(&self, origin: &Origin, tls: Option<Arc<ClientConfig>>, limits: Limits) -> Box<dyn Transport>;
}

/// Carries requests to one server, and enforces their deadlines.
pub trait Transport: Send + Sync {
    /// Sends a request at most once, and returns the response whatever its status. The URI is a path and a query.
    fn send(&self, request: Request<Bytes>) -> BoxFuture<'_, Result<Response<Body>, Error>>;
}

impl Transport for Client {
    fn send(&self, request: Request<Bytes>) -> BoxFuture<'_, Result<Response<Body>, Error>> {
        Box::pin(self.stream(request))
    }
}
