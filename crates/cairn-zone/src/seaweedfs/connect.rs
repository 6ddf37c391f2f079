//! TCP and TLS connections to SeaweedFS, and a count of connection failures per address.

use std::collections::HashMap;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use http::Uri;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::{TlsConnector, rustls};
use tower_service::Service;

use super::changeover::Changeover;
use super::settings::Tls;

/// Counts, per `host:port`, the requests without a response and the connections closed by the server. Such a server may have been
/// killed and may return as another instance or with less data (L7), so it must be verified again. An idle timeout also counts,
/// which only costs one extra check.
#[derive(Debug, Default)]
pub struct Failures {
    by_address: Mutex<HashMap<String, u64>>,
    timeouts: AtomicU64,
}

impl Failures {
    /// Records a failure.
    pub fn add(&self, address: &str) {
        *self.by_address.lock().entry(address.to_owned()).or_default() += 1;
    }

    /// The number of failures so far.
    pub fn count(&self, address: &str) -> u64 {
        self.by_address.lock().get(address).copied().unwrap_or(0)
    }

    /// Records that a connection attempt or a request has timed out.
    pub fn add_timeout(&self) {
        self.timeouts.fetch_add(1, Ordering::Relaxed);
    }

    /// The number of timeouts so far, at all addresses.
    pub fn timeouts(&self) -> u64 {
        self.timeouts.load(Ordering::Relaxed)
    }
}

/// Opens connections.
#[derive(Clone)]
pub struct Connector {
    tls: Option<Tls>,
    protocol: &'static [u8],
    timeout: Duration,
    failures: Arc<Failures>,
}

impl Connector {
    /// Creates a connector. With TLS it offers `protocol` by ALPN.
    pub fn new(tls: Option<&Tls>, protocol: &'static [u8], timeout: Duration, failures: Arc<Failures>) -> Self {
        Self { tls: tls.cloned(), protocol, timeout, failures }
    }

    async fn connect(self, uri: Uri) -> io::Result<TokioIo<Stream>> {
        let host = uri.host().ok_or_else(|| invalid("an address without a host"))?;
        let port = uri.port_u16().ok_or_else(|| invalid("an address without a port"))?;
        // A URI puts an IPv6 address in brackets, but the resolver does not accept them.
        let bare = host.trim_start_matches('[').trim_end_matches(']');
        let address = uri.authority().map_or_default(ToString::to_string);
        let Ok(opened) = tokio::time::timeout(self.timeout, self.open(bare, port, &address)).await else {
            self.failures.add_timeout();
            return Err(io::Error::new(io::ErrorKind::TimedOut, format!("no connection within {:?}", self.timeout)));
        };
        let (transport, changeover) = opened?;
        Ok(TokioIo::new(Stream { transport, changeover, address, failures: Some(self.failures) }))
    }

    /// Also returns the changeover that has permitted a connection without TLS.
    async fn open(&self, host: &str, port: u16, address: &str) -> io::Result<(Box<dyn Transport>, Option<Arc<Changeover>>)> {
        let Some(tls) = &self.tls else { return Ok((Box::new(tcp(host, port).await?), None)) };
        let name = match &tls.server_name {
            Some(name) => name.clone(),
            None => ServerName::try_from(host.to_owned()).map_err(|_| invalid("the host is not a valid TLS server name"))?,
        };
        let mut config = rustls::ClientConfig::clone(&(tls.config)());
        config.alpn_protocols = vec![self.protocol.to_vec()];
        match TlsConnector::from(Arc::new(config)).connect(name, tcp(host, port).await?).await {
            Ok(stream) => {
                if let Some(changeover) = &tls.changeover {
                    changeover.connected(address, true);
                }
                Ok((Box::new(stream), None))
            }
            Err(error) if is_plain_text(&error) => {
                let changeover = tls.changeover.clone().filter(|changeover| changeover.permits_plain_text(address));
                let changeover = changeover.ok_or_else(plain_text_refused)?;
                let stream = tcp(host, port).await?;
                changeover.connected(address, false);
                Ok((Box::new(stream), Some(changeover)))
            }
            Err(error) => Err(error),
        }
    }
}

async fn tcp(host: &str, port: u16) -> io::Result<TcpStream> {
    let stream = TcpStream::connect((host, port)).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Whether a handshake has failed because the response was not TLS.
fn is_plain_text(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    matches!(cause, Some(rustls::Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType)))
}

fn plain_text_refused() -> io::Error {
    io::Error::new(
        io::ErrorKind::PermissionDenied,
        "the server has no TLS, which this zone requires. Restart it with certificates",
    )
}

fn invalid(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, why)
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<TokioIo<Stream>>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        Box::pin(self.clone().connect(uri))
    }
}

/// A connection that reports when the peer closes it.
pub struct Stream {
    transport: Box<dyn Transport>,
    /// Set if the connection lasts only as long as plain text is permitted.
    changeover: Option<Arc<Changeover>>,
    address: String,
    /// The counter to report to. `None` once reported.
    failures: Option<Arc<Failures>>,
}

impl Stream {
    /// An impostor must not outlast the changeover by keeping its connection open.
    fn for_writing(&mut self) -> io::Result<Pin<&mut Box<dyn Transport>>> {
        if self.changeover.as_ref().is_some_and(|changeover| !changeover.permits_plain_text(&self.address)) {
            return Err(plain_text_refused());
        }
        Ok(Pin::new(&mut self.transport))
    }
}

/// A TCP or TLS stream.
trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Transport for T {}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let stream = self.get_mut();
        let filled_before = buffer.filled().len();
        let had_space = buffer.remaining() > 0;
        let polled = Pin::new(&mut stream.transport).poll_read(context, buffer);
        let ended = match &polled {
            Poll::Ready(Ok(())) => had_space && buffer.filled().len() == filled_before,
            Poll::Ready(Err(_)) => true,
            Poll::Pending => false,
        };
        if ended && let Some(failures) = stream.failures.take() {
            failures.add(&stream.address);
        }
        polled
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().for_writing()?.poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().transport).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().transport).poll_shutdown(context)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().for_writing()?.poll_write_vectored(context, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.transport.is_write_vectored()
    }
}
