//! How a client reaches its server.

use std::io;
use std::sync::Arc;

use futures::future::BoxFuture;
use http::HeaderValue;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;

use crate::{Error, Origin};

/// A TCP, TLS or Unix stream.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// An HTTP proxy.
pub struct Proxy {
    /// Its address.
    pub origin: Origin,
    /// The value of `Proxy-Authorization`.
    pub authorization: Option<String>,
}

impl Proxy {
    /// Opens a tunnel with CONNECT (RFC 9110, section 9.3.6).
    async fn tunnel(&self, to: &Origin) -> io::Result<TcpStream> {
        const HEAD_BYTES_MAX: usize = 16 << 10;
        let mut stream = TcpStream::connect((self.origin.host.as_str(), self.origin.port)).await?;
        let target =
            if to.host.contains(':') { format!("[{}]:{}", to.host, to.port) } else { format!("{}:{}", to.host, to.port) };
        let credentials = self.authorization.as_ref().map_or_default(|value| format!("Proxy-Authorization: {value}\r\n"));
        stream.write_all(format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n{credentials}\r\n").as_bytes()).await?;
        // Everything after the head belongs to the server, so this must not read ahead.
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") && head.len() < HEAD_BYTES_MAX {
            head.push(stream.read_u8().await?);
        }
        match String::from_utf8_lossy(&head).split_whitespace().nth(1).and_then(|status| status.parse::<u16>().ok()) {
            Some(200..300) => Ok(stream),
            Some(status) => Err(io::Error::other(format!("it responded with status {status}"))),
            None => Err(io::Error::other("it does not speak HTTP")),
        }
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

    /// Like [`Self::tcp`], through a tunnel. If the proxy cannot open one, the client connects directly.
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

    pub(crate) async fn connect(&self) -> Result<Box<dyn Stream>, Error> {
        let (origin, tls, proxy) = match &self.0 {
            Transport::Unix(connect) => return Ok(Box::new(connect().await.map_err(Error::Connect)?)),
            Transport::Tcp(origin, tls, proxy) => (origin, tls, proxy),
        };
        let direct = TcpStream::connect((origin.host.as_str(), origin.port));
        let stream = match proxy {
            None => direct.await,
            Some(proxy) => match proxy.tunnel(origin).await {
                Err(cause) => direct.await.map_err(|error| io::Error::other(format!("{error}; through the proxy: {cause}"))),
                tunnel => tunnel,
            },
        };
        let stream = stream.map_err(Error::Connect)?;
        let _ = stream.set_nodelay(true);
        if !origin.is_https {
            return Ok(Box::new(stream));
        }
        let config = tls.clone().ok_or_else(|| Error::Tls(io::Error::other("https needs a CA certificate")))?;
        let name = ServerName::try_from(origin.host.clone()).map_err(|error| Error::Tls(io::Error::other(error)))?;
        Ok(Box::new(TlsConnector::from(config).connect(name, stream).await.map_err(Error::Tls)?))
    }
}
