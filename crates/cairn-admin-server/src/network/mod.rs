//! Serves the API over the network: on a separate address, over TLS only, to callers with a token or a client certificate (K2).
//!
//! The listener is off unless it is configured. A request is authenticated before it is routed, so an anonymous client cannot
//! even learn which paths exist. Connections are limited in total and per source.

mod attempts;
pub(super) mod authenticate;
mod plain_http;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cairn_s3::ConnectionCounts;
use hyper::body::Incoming;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::server::TlsStream;

pub use self::attempts::{Attempts, Verdict};
use self::authenticate::{Authenticator, Peer};
use self::plain_http::linger;
pub use self::plain_http::{PlainHttpResponse, require_tls};
use super::connections::{self, HttpResponse};
use super::error::ApiError;
use super::{Admin, ClientCas, ClientCertificate, TokenSource, router};
use cairn_admin_api::FailureCode;

/// Excess connections wait in the kernel's backlog.
const CONNECTIONS_MAX: usize = 128;
/// Excess connections are closed.
const CONNECTIONS_PER_SOURCE_MAX: usize = 32;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Clients must reconnect after this time, so that an expired client certificate is noticed.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(600);
const PLAIN_HTTP_RESPONSE: PlainHttpResponse = PlainHttpResponse {
    content_type: "text/plain",
    body: "This address requires TLS: use https://. If this request had a token, rotate it: it was not encrypted.\n",
};

/// The settings of the network listener.
pub struct Settings {
    /// The TLS configuration.
    pub tls: CurrentTls,
    /// The accepted tokens, if any.
    pub tokens: Option<TokenSource>,
    /// Set if `tls` verifies client certificates.
    pub client_cas: Option<Arc<dyn ClientCas>>,
}

/// Returns the current TLS configuration: the same `Arc` until the certificate files change. May block on the disk.
pub type CurrentTls = Box<dyn Fn() -> Arc<ServerConfig> + Send + Sync>;

/// Serves the API until `stop` is true, then waits a limited time for running requests.
pub(crate) async fn run(admin: Arc<Admin>, settings: Settings, listener: TcpListener, mut stop: watch::Receiver<bool>) {
    let Settings { tls, tokens, client_cas } = settings;
    let takes_certificates = client_cas.is_some();
    let server = Arc::new(Server {
        admin,
        tls,
        authenticator: Authenticator { tokens, takes_certificates, attempts: Attempts::default() },
    });
    let sources = ConnectionCounts::new(CONNECTIONS_PER_SOURCE_MAX);
    let slots = connections::slots(CONNECTIONS_MAX);
    while let Some((slot, (stream, address))) = connections::next(&slots, || listener.accept(), &mut stop).await {
        let Some(held) = sources.hold(address.ip()) else {
            tracing::debug!(from = %address, "administration: too many connections from one source");
            continue;
        };
        let _ = stream.set_nodelay(true);
        let server = server.clone();
        let stop = stop.clone();
        cairn_jobs::spawn_bounded(async move {
            server.connection(stream, address, stop).await;
            drop((slot, held));
        });
    }
    drop(listener);
    connections::all_closed(&slots, CONNECTIONS_MAX).await;
}

struct Server {
    admin: Arc<Admin>,
    tls: CurrentTls,
    authenticator: Authenticator,
}

impl Server {
    async fn connection(self: Arc<Self>, stream: TcpStream, address: SocketAddr, mut stop: watch::Receiver<bool>) {
        let handshake = tokio::select! {
            handshake = tokio::time::timeout(HANDSHAKE_TIMEOUT, self.handshake(stream, address)) => handshake,
            // Shutdown does not wait for handshakes.
            () = connections::stopped(&mut stop) => return,
        };
        let Ok(Some((stream, config))) = handshake else { return };
        let peer = Peer { address, certificate: stream.get_ref().1.peer_certificates().and_then(ClientCertificate::of) };
        let handler = |request| self.clone().respond(peer.clone(), config.clone(), request);
        connections::serve(stream, Some(CONNECTION_AGE_MAX), stop, handler).await;
    }

    async fn handshake(
        self: &Arc<Self>,
        stream: TcpStream,
        address: SocketAddr,
    ) -> Option<(TlsStream<TcpStream>, Arc<ServerConfig>)> {
        let log_failure = |error: &io::Error| tracing::debug!(from = %address, %error, "administration: TLS handshake failed");
        let stream = require_tls(stream, PLAIN_HTTP_RESPONSE).await.inspect_err(log_failure).ok()?;
        let server = self.clone();
        let config = tokio::task::spawn_blocking(move || (server.tls)()).await.ok()?;
        match TlsAcceptor::from(config.clone()).accept(stream).into_fallible().await {
            Ok(stream) => Some((stream, config)),
            Err((error, stream)) => {
                if is_about_certificate(&error) {
                    self.authenticator.refuse_handshake(address, &error);
                } else {
                    log_failure(&error);
                }
                linger(stream).await;
                None
            }
        }
    }

    async fn respond(self: Arc<Self>, peer: Peer, config: Arc<ServerConfig>, request: http::Request<Incoming>) -> HttpResponse {
        let server = self.clone();
        let headers = request.headers().clone();
        // `config` is the TLS configuration of the handshake. The current one is a different `Arc` after a reload.
        let admitting = tokio::task::spawn_blocking(move || {
            if peer.certificate.is_some() && !Arc::ptr_eq(&config, &(server.tls)()) {
                // The CA that verified the client certificate may have been replaced since the handshake.
                let message = "The gateway has reloaded its certificates. Nothing was changed; connect again.";
                return Err(Box::new(authenticate::rejection(ApiError::unavailable(message))));
            }
            server.authenticator.admit(&peer, &headers)
        });
        match admitting.await {
            Ok(Ok(caller)) => router::respond(&self.admin, caller, request).await,
            Ok(Err(refusal)) => *refusal,
            Err(_) => authenticate::rejection(ApiError::new(FailureCode::Internal, "internal error during authentication")),
        }
    }
}

fn is_about_certificate(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<tokio_rustls::rustls::Error>());
    matches!(cause, Some(tokio_rustls::rustls::Error::InvalidCertificate(_)))
}
