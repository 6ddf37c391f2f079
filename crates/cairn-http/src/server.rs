//! How a client reaches its server.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use http::HeaderValue;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;
use tower::ServiceExt as _;

use crate::{Error, Origin};

/// A TCP, TLS or Unix stream.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

impl Connection for Box<dyn Stream> {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

/// An HTTP proxy.
pub struct Proxy {
    /// Its address.
    pub origin: Origin,
    /// The value of `Proxy-Authorization`.
    pub authorization: Option<HeaderValue>,
}

impl Proxy {
    /// Opens a tunnel with CONNECT (RFC 9110, section 9.3.6).
    async fn tunnel(&self, to: &Origin) -> Result<TcpStream, tower::BoxError> {
        let mut tunnel = Tunnel::new(self.origin.uri()?, HttpConnector::new());
        if let Some(authorization) = &self.authorization {
            tunnel = tunnel.with_auth(authorization.clone());
        }
        Ok(tunnel.oneshot(to.uri()?).await?.into_inner())
    }
}

/// A server's address.
pub struct Server(Transport);

enum Transport {
    Tcp(Origin, Option<Arc<ClientConfig>>, Option<Box<Proxy>>),
    Unix(Box<dyn Fn() -> BoxFuture<'static, io::Result<UnixStream>> + Send + Sync>),
}

impl Server {
    /// A server on the network. `tls` verifies an `https` origin, whose requests fail without it.
    pub fn tcp(origin: &Origin, tls: Option<Arc<ClientConfig>>) -> Self {
        Self::tcp_through(origin, tls, None)
    }

    /// Like [`Self::tcp`], through a tunnel.
    pub fn tcp_through(origin: &Origin, tls: Option<Arc<ClientConfig>>, proxy: Option<Proxy>) -> Self {
        Self(Transport::Tcp(origin.clone(), tls, proxy.map(Box::new)))
    }

    /// A server on a Unix socket. The caller connects, because a long path needs an open directory to fit in a socket address.
    pub fn unix<F>(connect: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = io::Result<UnixStream>> + Send + 'static,
    {
        Self(Transport::Unix(Box::new(move || Box::pin(connect()))))
    }

    /// The `Host` header.
    pub(crate) fn host(&self) -> HeaderValue {
        match &self.0 {
            Transport::Tcp(origin, ..) => origin.authority.clone(),
            Transport::Unix(_) => HeaderValue::from_static("localhost"),
        }
    }

    pub(crate) async fn connect_within(self: Arc<Self>, deadline: Duration) -> Result<TokioIo<Box<dyn Stream>>, Error> {
        let stream = tokio::time::timeout(deadline, self.connect()).await.map_err(|_| {
            let message = format!("no connection within {} s", deadline.as_secs_f64());
            unreachable(io::Error::new(io::ErrorKind::TimedOut, message))
        })?;
        stream.map(TokioIo::new)
    }

    async fn connect(&self) -> Result<Box<dyn Stream>, Error> {
        let (origin, tls, proxy) = match &self.0 {
            Transport::Unix(connect) => return Ok(Box::new(connect().await.map_err(unreachable)?)),
            Transport::Tcp(origin, tls, proxy) => (origin, tls, proxy),
        };
        let stream = match proxy {
            None => TcpStream::connect((origin.host.as_str(), origin.port)).await,
            Some(proxy) => proxy.tunnel(origin).await.map_err(|error| {
                io::Error::other(format!("the proxy {} failed: {error}. Check HTTPS_PROXY and NO_PROXY", proxy.origin.host))
            }),
        };
        let stream = stream.map_err(unreachable)?;
        let _ = stream.set_nodelay(true);
        if !origin.is_https {
            return Ok(Box::new(stream));
        }
        let refused = |error: io::Error| Error::Tls(error.into());
        let config = tls.clone().ok_or_else(|| refused(io::Error::other("https needs a CA certificate")))?;
        let name = ServerName::try_from(origin.host.clone()).map_err(|error| refused(io::Error::other(error)))?;
        Ok(Box::new(TlsConnector::from(config).connect(name, stream).await.map_err(refused)?))
    }
}

fn unreachable(error: io::Error) -> Error {
    Error::Connect(error.into())
}
