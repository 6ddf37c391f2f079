//! Accepts and serves connections, and drains them at shutdown.
//!
//! Connections are closed if they are idle or do not send their headers in time. Headers are limited in size and number; hyper
//! itself returns the 431 or 400. Connections over the global limit wait in the kernel's accept queue, and those over the
//! per-source limit are closed. The TLS handshake negotiates the HTTP version (ALPN, RFC 7301).

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cairn_jobs::BoundedTasks;
use futures::future::BoxFuture;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use super::client::TlsSession;
use super::proxy_protocol::{Balancers, ProxyPort};
use super::service::S3Service;
use super::sources::ConnectionCounts;
use super::transport::{Connection, stopped};
use super::{http1, http2};
use crate::observe::TimeoutKind;

/// The requests of an HTTP/2 connection are tasks of their own, which end just after the connection's task. Shutdown waits this
/// long for them.
const CANCELLATION_TIME: Duration = Duration::from_millis(100);

/// The HTTP version of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// HTTP/1.1.
    Http1,
    /// HTTP/2.
    Http2,
}

/// The result of a handshake.
pub struct HandshakeResult {
    /// The established connection.
    pub stream: Box<dyn Connection>,
    /// The negotiated HTTP version.
    pub protocol: Protocol,
    /// The negotiated TLS version and cipher suite.
    pub tls: Option<TlsSession>,
}

/// Performs the TLS handshake on an accepted connection.
pub trait Handshake: Send + Sync + 'static {
    /// Runs the server side of the handshake.
    fn accept(&self, stream: TcpStream) -> BoxFuture<'static, io::Result<HandshakeResult>>;
}

/// Serves a listener until shutdown.
pub struct Server {
    service: S3Service,
    handshake: Option<Arc<dyn Handshake>>,
    proxied: Option<ProxiedListener>,
}

struct ProxiedListener {
    listener: TcpListener,
    balancers: Arc<Balancers>,
}

/// A connection that has a slot.
struct Accepted {
    stream: TcpStream,
    peer: SocketAddr,
    /// Set on the port of the PROXY protocol.
    balancers: Option<Arc<Balancers>>,
}

impl Server {
    /// Creates a server for plain HTTP.
    #[must_use]
    pub fn new(service: S3Service) -> Self {
        Self { service, handshake: None, proxied: None }
    }

    /// Performs this handshake on every connection.
    #[must_use]
    pub fn with_handshake(mut self, handshake: Arc<dyn Handshake>) -> Self {
        self.handshake = Some(handshake);
        self
    }

    /// Also serves a port for load balancers. It has the same handshake, and shares the connection limits.
    #[must_use]
    pub fn with_proxy_protocol(mut self, ProxyPort { listener, from }: ProxyPort) -> Self {
        self.proxied = Some(ProxiedListener { listener, balancers: Arc::new(Balancers::new(from)) });
        self
    }

    /// Accepts connections until `stop` is set or its sender is dropped. Then waits for running requests, up to the shutdown
    /// timeout. It cancels the rest, so that they are recorded and billed before the store stops.
    pub fn run(self, listener: TcpListener, mut stop: watch::Receiver<bool>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let limits = self.service.shared().config.limits.clone();
            let slots = Arc::new(Semaphore::new(limits.connections_max));
            let sources = limits.connections_per_source_max.map(ConnectionCounts::new);
            let mut connections = BoundedTasks::new();
            loop {
                let accepted = tokio::select! {
                    biased;
                    () = stopped(&mut stop) => break,
                    accepted = accept(&listener, self.proxied.as_ref(), &slots) => accepted,
                };
                let (accepted, slot) = match accepted {
                    Ok(accepted) => accepted,
                    Err(error) => {
                        // The process is out of file descriptors, or the connection died in the queue. Back off so that others
                        // can close.
                        tracing::warn!(%error, "could not accept a connection");
                        tokio::time::sleep(Duration::from_millis(50)).await;
                        continue;
                    }
                };
                let open = Open { _counted: Counted::new(&self.service), _slot: slot };
                let service = self.service.clone();
                let handshake = self.handshake.clone();
                let sources = sources.clone();
                let stop = stop.clone();
                // Remove the tasks of closed connections from the set.
                while connections.try_join_next().is_some() {}
                connections.spawn(Box::pin(async move {
                    serve_accepted(accepted, service, handshake, sources, stop).await;
                    drop(open);
                }));
            }
            drop((listener, self.proxied));
            let all_closed = async { while connections.join_next().await.is_some() {} };
            if tokio::time::timeout(limits.shutdown_timeout, all_closed).await.is_err() {
                tracing::warn!(requests = self.service.running(), "shutdown timed out with requests still running");
                connections.shutdown().await;
                tokio::time::sleep(CANCELLATION_TIME).await;
            }
        })
    }
}

/// The resources of an open connection. They are released on drop, even after a panic.
struct Open {
    _counted: Counted,
    _slot: OwnedSemaphorePermit,
}

async fn serve_accepted(
    Accepted { mut stream, peer, balancers }: Accepted,
    service: S3Service,
    handshake: Option<Arc<dyn Handshake>>,
    sources: Option<Arc<ConnectionCounts>>,
    mut stop: watch::Receiver<bool>,
) {
    let timeout = service.shared().config.limits.header_timeout;
    let peer = match balancers {
        None => Some(peer),
        Some(balancers) => {
            let named = tokio::select! {
                biased;
                named = balancers.client(&mut stream, peer, timeout, service.metrics()) => named,
                () = stopped(&mut stop) => return,
            };
            let Ok(client) = named else { return };
            client
        }
    };
    let _held = if let (Some(sources), Some(peer)) = (sources, peer) {
        let Some(held) = sources.hold(peer.ip()) else {
            service.metrics().connections_refused.add(1);
            return;
        };
        Some(held)
    } else {
        None
    };
    let _ = stream.set_nodelay(true);
    super::slow_client::limit_unsent_bytes(&stream);
    let Some(handshake) = handshake else {
        return http1::serve(stream, peer, None, service, stop).await;
    };
    let established = tokio::select! {
        established = tokio::time::timeout(timeout, handshake.accept(stream)) => established,
        // Shutdown does not wait for a handshake.
        () = stopped(&mut stop) => return,
    };
    match established {
        Ok(Ok(HandshakeResult { stream, protocol, tls })) => match protocol {
            Protocol::Http1 => http1::serve(stream, peer, tls, service, stop).await,
            Protocol::Http2 => http2::serve(stream, peer, tls, service, stop).await,
        },
        Ok(Err(error)) => {
            service.metrics().handshakes_failed.add(1);
            tracing::debug!(%error, "TLS handshake failed");
        }
        Err(_) => {
            service.metrics().timed_out(TimeoutKind::Handshake);
            tracing::debug!("TLS handshake timed out");
        }
    }
}

/// Counts a connection in the open connections gauge.
struct Counted(S3Service);

impl Counted {
    fn new(service: &S3Service) -> Self {
        service.metrics().connection_opened();
        Self(service.clone())
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.metrics().connection_closed();
    }
}

async fn accept(
    listener: &TcpListener,
    proxied: Option<&ProxiedListener>,
    slots: &Arc<Semaphore>,
) -> io::Result<(Accepted, OwnedSemaphorePermit)> {
    let slot = Arc::clone(slots).acquire_owned().await.map_err(io::Error::other)?;
    let from_balancer = async {
        let Some(ProxiedListener { listener, balancers }) = proxied else { return std::future::pending().await };
        (listener.accept().await, Some(balancers.clone()))
    };
    let (accepted, balancers) = tokio::select! {
        accepted = listener.accept() => (accepted, None),
        accepted = from_balancer => accepted,
    };
    let (stream, peer) = accepted?;
    Ok((Accepted { stream, peer, balancers }, slot))
}

/// Serves HTTP/1.1 on one connection until it closes, or until `stop` is set and the current request has finished. `peer` is the
/// client's address.
pub async fn serve_connection(
    stream: impl Connection + 'static,
    peer: Option<SocketAddr>,
    service: S3Service,
    stop: watch::Receiver<bool>,
) {
    http1::serve(stream, peer, None, service, stop).await;
}

/// Like [`serve_connection`], for HTTP/2 with prior knowledge.
pub async fn serve_http2_connection(
    stream: impl Connection + 'static,
    peer: Option<SocketAddr>,
    service: S3Service,
    stop: watch::Receiver<bool>,
) {
    http2::serve(stream, peer, None, service, stop).await;
}
