//! An HTTP/1.1 client for one server, such as a gateway's admin API, etcd or the source of an import.
//!
//! Every request has a deadline, and every buffered response a size limit. The client follows no redirect, so it connects only
//! to the [`Server`] that it was created for, or to that server's [`Proxy`]. It never repeats a request that the server may have
//! received.
//!
//! Request bodies are buffered. The SeaweedFS zone has its own client, which streams them.

mod origin;
mod server;
mod stream;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::HOST;
use http::{Request, Response};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

pub use origin::{Origin, OriginError};
pub use server::{Proxy, Server};
pub use stream::Body;
use stream::Receiving;

/// How long an idle connection is kept. It is shorter than common idle timeouts of servers, including the admin API's.
const IDLE_MAX: Duration = Duration::from_secs(3);
const IDLE_COUNT_MAX: usize = 64;

type Sender = SendRequest<Full<Bytes>>;

/// Why a request has no response. After `Connect` and `Tls`, nothing was sent; otherwise the server may have acted.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The server could not be reached.
    #[error("{0}")]
    Connect(io::Error),
    /// The TLS handshake failed.
    #[error("{0}")]
    Tls(io::Error),
    /// The connection failed before the response's headers arrived.
    #[error(transparent)]
    NoResponse(hyper::Error),
    /// The connection failed during the response's body.
    #[error(transparent)]
    Incomplete(Box<dyn std::error::Error + Send + Sync>),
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
    server: Server,
    limits: Limits,
    pool: Arc<Pool>,
}

/// Idle connections and when each was last used. They are reused because a TLS handshake takes longer than most requests.
#[derive(Default)]
struct Pool(Mutex<Vec<(Sender, Instant)>>);

impl Client {
    /// Creates a client. It does not connect.
    pub fn new(server: Server, limits: Limits) -> Self {
        Self { server, limits, pool: Arc::default() }
    }

    /// Sends a request whose URI is a path and query, and returns the response whatever its status. Adds `Host` if it is missing.
    pub async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, Error> {
        let mut request = request.map(Full::new);
        request.headers_mut().entry(HOST).or_insert_with(|| self.server.host());
        let Limits { timeout: deadline, response_bytes_max, .. } = self.limits;
        let exchange = async {
            let (sender, response) = self.start(request).await?;
            let (head, body) = response.into_parts();
            let body = Limited::new(body, response_bytes_max).collect().await.map_err(|error| {
                if error.is::<LengthLimitError>() { Error::TooLarge(response_bytes_max) } else { Error::Incomplete(error) }
            })?;
            self.pool.keep(sender);
            Ok(Response::from_parts(head, body.to_bytes()))
        };
        timeout(deadline, exchange).await.unwrap_or(Err(Error::TimedOut(deadline)))
    }

    /// Like [`Client::send`], for a response of any size. The deadline applies to its headers, and then to each piece.
    pub async fn stream(&self, request: Request<Bytes>) -> Result<Response<Body>, Error> {
        let mut request = request.map(Full::new);
        let silence_max = self.limits.timeout;
        request.headers_mut().entry(HOST).or_insert_with(|| self.server.host());
        let (sender, response) = timeout(silence_max, self.start(request)).await.unwrap_or(Err(Error::TimedOut(silence_max)))?;
        Ok(response
            .map(|incoming| Receiving { incoming, sender: Some(sender), pool: self.pool.clone(), silence_max }.into_body()))
    }

    /// Sends the request on an idle connection, or on a new one.
    async fn start(&self, mut request: Request<Full<Bytes>>) -> Result<(Sender, Response<Incoming>), Error> {
        while let Some(mut sender) = self.pool.take() {
            if sender.ready().await.is_err() {
                continue;
            }
            match sender.try_send_request(request).await {
                Ok(response) => return Ok((sender, response)),
                Err(mut error) => match error.take_message() {
                    // The connection closed before anything was sent, so a retry is safe.
                    Some(unsent) => request = unsent,
                    None => return Err(Error::NoResponse(error.into_error())),
                },
            }
        }
        let mut sender = self.connect().await?;
        let response = sender.send_request(request).await.map_err(Error::NoResponse)?;
        Ok((sender, response))
    }

    async fn connect(&self) -> Result<Sender, Error> {
        let stream = match self.limits.connect_timeout {
            None => self.server.connect().await?,
            Some(deadline) => timeout(deadline, self.server.connect()).await.map_err(|_| {
                let message = format!("no connection within {} s", deadline.as_secs_f64());
                Error::Connect(io::Error::new(io::ErrorKind::TimedOut, message))
            })??,
        };
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(Error::NoResponse)?;
        // The task ends when the sender is dropped.
        tokio::spawn(connection);
        Ok(sender)
    }
}

impl Pool {
    fn take(&self) -> Option<Sender> {
        let mut idle = self.0.lock();
        idle.retain(|(sender, since)| !sender.is_closed() && since.elapsed() < IDLE_MAX);
        idle.pop().map(|(sender, _)| sender)
    }

    fn keep(&self, sender: Sender) {
        let mut idle = self.0.lock();
        if idle.len() < IDLE_COUNT_MAX {
            idle.push((sender, Instant::now()));
        }
    }
}

#[cfg(test)]
mod tests;
