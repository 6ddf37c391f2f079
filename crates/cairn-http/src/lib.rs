//! An HTTP/1.1 client for one server, such as a gateway's admin API, etcd or the source of an import.
//!
//! Every request has a deadline, and every buffered response a size limit. The client follows no redirect, so it connects only
//! to the [`Server`] that it was created for, or to that server's [`Proxy`]. It never repeats a request that the server may have
//! received.
//!
//! The pool is hyper-util's. `reqwest` does not suit, because it resolves `.` and `..` in a path, which an S3 key may contain.
//!
//! Request bodies are buffered. The SeaweedFS zone has its own client, which streams them.

mod origin;
mod server;
mod stream;

use std::error::Error as _;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::HOST;
use http::uri::Scheme;
use http::{HeaderValue, Request, Response, Uri};
use http_body_util::Full;
use hyper_util::client::legacy;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::time::timeout;
use tower::util::BoxCloneSyncService;

pub use origin::{Origin, OriginError};
pub use server::{Proxy, Server};
pub use stream::Body;

/// How long an idle connection is kept. It is shorter than common idle timeouts of servers, including the admin API's.
const IDLE_MAX: Duration = Duration::from_secs(3);
const IDLE_COUNT_MAX: usize = 64;

type Connector = BoxCloneSyncService<Uri, TokioIo<Box<dyn server::Stream>>, Error>;

/// Why a request has no response. After `Connect` and `Tls`, nothing was sent; otherwise the server may have acted.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// The server could not be reached.
    #[error("{0}")]
    Connect(Arc<io::Error>),
    /// The TLS handshake failed.
    #[error("{0}")]
    Tls(Arc<io::Error>),
    /// The connection failed before the response's headers arrived.
    #[error("{}", .0.source().unwrap_or(.0))]
    NoResponse(#[source] Arc<legacy::Error>),
    /// The connection failed during the response's body.
    #[error(transparent)]
    Incomplete(Arc<hyper::Error>),
    /// The response's body exceeds this number of bytes.
    #[error("the response is larger than {0} bytes")]
    TooLarge(usize),
    /// The response was not complete within this time.
    #[error("no response within {} s", .0.as_secs_f64())]
    TimedOut(Duration),
}

/// The limits of each request.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// The deadline for the whole request, from connecting to the end of the response.
    pub timeout: Duration,
    /// A shorter deadline for connecting, including the TLS handshake. It tells an unreachable server from a slow one.
    pub connect_timeout: Option<Duration>,
    /// The maximum size of a response's body.
    pub response_bytes_max: usize,
}

impl Limits {
    /// Returns limits without a separate deadline for connecting.
    pub const fn new(timeout: Duration, response_bytes_max: usize) -> Self {
        Self { timeout, connect_timeout: None, response_bytes_max }
    }
}

/// A client of one server. It connects on first use, and may send several requests at once.
pub struct Client {
    pool: Box<legacy::Client<Connector, Full<Bytes>>>,
    host: HeaderValue,
    limits: Limits,
}

impl Client {
    /// Creates a client. It does not connect.
    pub fn new(server: Server, limits: Limits) -> Self {
        let host = server.host();
        let server = Arc::new(server);
        // The pool continues an attempt in the background if its request gets another connection, so each needs a deadline. The
        // default is long enough for the request's own deadline to come first.
        let deadline = limits.connect_timeout.unwrap_or(limits.timeout.saturating_mul(2));
        let connector = tower::service_fn(move |_| Arc::clone(&server).connect_within(deadline));
        let pool = legacy::Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_MAX)
            .pool_max_idle_per_host(IDLE_COUNT_MAX)
            .build(Connector::new(connector));
        Self { pool: Box::new(pool), host, limits }
    }

    /// Sends a request whose URI is a path and query, and returns the response whatever its status. Adds `Host` if it is missing.
    pub async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, Error> {
        let Limits { timeout: deadline, response_bytes_max, .. } = self.limits;
        let exchange = async {
            let (head, body) = self.stream(request).await?.into_parts();
            Ok(Response::from_parts(head, body.collect(response_bytes_max).await?))
        };
        timeout(deadline, exchange).await.unwrap_or(Err(Error::TimedOut(deadline)))
    }

    /// Like [`Client::send`], for a response of any size. The deadline applies to its headers, and then to each piece.
    pub async fn stream(&self, mut request: Request<Bytes>) -> Result<Response<Body>, Error> {
        request.headers_mut().entry(HOST).or_insert_with(|| self.host.clone());
        // The pool needs an absolute URI, but the connector ignores it, and only the path and the query are sent.
        let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
        let uri = Uri::builder().scheme(Scheme::HTTP).authority("server").path_and_query(path).build();
        *request.uri_mut() = uri.map_err(|error| Error::Connect(io::Error::other(error).into()))?;
        let silence_max = self.limits.timeout;
        let response = timeout(silence_max, self.pool.request(request.map(Full::new))).await;
        let response = response.map_err(|_| Error::TimedOut(silence_max))?.map_err(|error| {
            let of_connector = error.source().and_then(|source| source.downcast_ref::<Error>()).cloned();
            of_connector.unwrap_or_else(|| Error::NoResponse(error.into()))
        })?;
        Ok(response.map(|incoming| Body::receiving(incoming, silence_max)))
    }
}

#[cfg(test)]
mod tests;
