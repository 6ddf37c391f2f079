//! TLS certificates for S3, the admin API and the connections to SeaweedFS, reloaded when their files change.
//!
//! Invalid files replace nothing: the last valid certificates stay in use, and the log and a metric report the failure. All files
//! are checked every few seconds and on SIGHUP ([`reload_job`]), and the admin API's files also for each connection.

pub mod zones;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use cairn_admin_server::network::{PlainHttpResponse, require_tls};
use cairn_admin_server::{ClientCas, ClientCertificate, fingerprint};
use cairn_config::file::read_pem;
use cairn_config::tls::select_provider;
use cairn_jobs::Registration;
use cairn_metrics::Counter;
use cairn_s3::{Handshake, HandshakeResult, Protocol, TlsSession, TlsVersion};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tokio::net::TcpStream;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{CipherSuite, RootCertStore, ServerConfig, version};
use zeroize::Zeroizing;

use crate::doctor::certificate;

/// How often the files are checked: soon enough for an administrator who has just replaced them.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

/// The listener that the certificates are for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// S3, with TLS 1.2 or 1.3.
    S3 {
        /// Whether HTTP/2 is offered.
        http2: bool,
    },
    /// The admin API, with TLS 1.3. Sessions are never resumed, so that every handshake verifies the client certificate against
    /// the current CA.
    Administration,
}

impl Purpose {
    /// The name in metrics and logs.
    pub fn name(self) -> &'static str {
        match self {
            Self::S3 { .. } => "s3",
            Self::Administration => "administration",
        }
    }
}

/// The paths of the PEM files.
#[derive(Debug, Clone)]
pub struct Files {
    /// The gateway's certificate, followed by its issuers.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// The CAs of the peers' certificates, if those are verified.
    pub client_ca: Option<PathBuf>,
}

impl Files {
    fn all(&self) -> impl Iterator<Item = &Path> {
        [&self.certificate, &self.key].into_iter().chain(&self.client_ca).map(PathBuf::as_path)
    }
}

/// The certificates in use, and the result of the latest read.
struct ReloadState<C> {
    config: Arc<C>,
    /// The start and end of the certificate's validity in Unix seconds, if they could be parsed.
    validity: Option<certificate::Validity>,
    /// The CAs with which `config` verifies clients.
    client_cas: Vec<CertificateDer<'static>>,
    /// The hash of the contents that were read last, valid or not.
    seen: [u8; 32],
    /// Whether the latest read failed.
    is_unreadable: bool,
    /// Whether the contents that were read last are invalid.
    is_unusable: bool,
}

/// Certificates that are reloaded from their files. Open connections keep the ones that they started with.
pub struct Certificates<C = ServerConfig> {
    name: String,
    files: Files,
    build: Box<Build<C>>,
    state: Mutex<ReloadState<C>>,
    replaced: Counter,
    failed: Counter,
}

/// Makes a configuration from the files.
type Build<C> = dyn Fn(&Contents, &Files) -> Result<Loaded<C>, String> + Send + Sync;

/// [`Certificates`] of a server or of a client.
pub trait Reloadable: Send + Sync {
    fn status(&self) -> CertificateStatus;

    /// Reloads the files if they have changed. With `is_requested`, the outcome is always logged. Blocks on disk I/O.
    fn refresh(&self, is_requested: bool);
}

/// The state of one listener's or client's certificates, for metrics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateStatus {
    pub name: String,
    /// Successful reloads since the process started.
    pub replaced: u64,
    /// Failed reloads.
    pub failed: u64,
    /// Whether the files are currently unreadable or invalid.
    pub is_stale: bool,
    /// When the certificate in use expires, in Unix seconds.
    pub not_after_seconds: Option<u64>,
    /// When the certificate in use became valid, in Unix seconds.
    pub not_before_seconds: Option<u64>,
}

impl CertificateStatus {
    /// The warning of `cairn status` if the certificate expires soon, or has expired. `now` is in Unix seconds.
    pub fn expiry_warning(&self, now: u64) -> Option<String> {
        let (not_before, not_after) = self.not_before_seconds.zip(self.not_after_seconds)?;
        if !crate::doctor::certificate::needs_renewal(not_before, not_after, now) {
            return None;
        }
        let verb = if now > not_after { "expired" } else { "expires" };
        let time = cairn_s3::text::date::iso8601(not_after.saturating_mul(1000));
        let day = String::from_utf8_lossy(time.get(..10).unwrap_or_default());
        Some(format!(
            "This gateway's TLS certificate for {} {verb} on {day}. Renew it; the gateway reloads the files.",
            self.name
        ))
    }
}

impl Certificates {
    /// Loads the certificates. Blocks on disk I/O.
    pub fn load(purpose: Purpose, files: Files) -> Result<Self, String> {
        Self::with(purpose.name().to_owned(), files, Box::new(move |contents, files| contents.config(purpose, files)))
    }
}

impl<C: Send + Sync> Reloadable for Certificates<C> {
    fn refresh(&self, is_requested: bool) {
        self.reload(is_requested);
    }

    fn status(&self) -> CertificateStatus {
        let state = self.state.lock();
        CertificateStatus {
            name: self.name.clone(),
            replaced: self.replaced.get(),
            failed: self.failed.get(),
            is_stale: state.is_unreadable || state.is_unusable,
            not_after_seconds: state.validity.map(|validity| validity.not_after),
            not_before_seconds: state.validity.map(|validity| validity.not_before),
        }
    }
}

impl<C> Certificates<C> {
    fn with(name: String, files: Files, build: Box<Build<C>>) -> Result<Self, String> {
        let contents = Contents::read(&files)?;
        let Loaded { config, validity, client_cas } = build(&contents, &files)?;
        let state = ReloadState { config, validity, client_cas, seen: contents.hash(), is_unreadable: false, is_unusable: false };
        Ok(Self { name, files, build, state: Mutex::new(state), replaced: Counter::new(), failed: Counter::new() })
    }

    /// The configuration in use, without checking the files.
    pub fn in_use(&self) -> Arc<C> {
        self.state.lock().config.clone()
    }

    /// An expired certificate must not replace one that is still valid.
    fn not_expired(&self, usable: Loaded<C>, in_use: Option<certificate::Validity>) -> Result<Loaded<C>, String> {
        let now = UnixTime::now().as_secs();
        let is_expired = |validity: Option<certificate::Validity>| validity.is_some_and(|validity| validity.not_after < now);
        if is_expired(usable.validity) && !is_expired(in_use) {
            return Err(format!("{} cannot be used: the certificate in it has expired", self.files.certificate.display()));
        }
        Ok(usable)
    }

    /// Reloads the files if they have changed, and returns the configuration in use. A failure is logged once. Blocks on disk
    /// I/O.
    pub fn current(&self) -> Arc<C> {
        self.reload(false)
    }

    /// Like [`Certificates::current`]. With `is_requested`, the outcome is logged even if nothing has changed.
    fn reload(&self, is_requested: bool) -> Arc<C> {
        let contents = Contents::read(&self.files);
        let mut state = self.state.lock();
        let listener = self.name.as_str();
        let contents = match contents {
            Ok(contents) => contents,
            Err(error) => {
                if is_requested || !state.is_unreadable {
                    self.report_failure(&error);
                }
                state.is_unreadable = true;
                return state.config.clone();
            }
        };
        state.is_unreadable = false;
        let hash = contents.hash();
        // Invalid contents are parsed again on request, so that their error is logged again.
        let retries = is_requested && state.is_unusable;
        if hash == state.seen && !retries {
            if is_requested {
                tracing::info!(listener, "the TLS certificates are unchanged");
            }
            return state.config.clone();
        }
        state.seen = hash;
        let loaded = (self.build)(&contents, &self.files).and_then(|loaded| self.not_expired(loaded, state.validity));
        match loaded {
            Ok(Loaded { config, validity, client_cas }) => {
                tracing::info!(listener, "reloaded the TLS certificates");
                self.replaced.add(1);
                state.config = config;
                state.validity = validity;
                state.client_cas = client_cas;
                state.is_unusable = false;
            }
            // This also happens briefly while the two files are replaced one after the other.
            Err(error) => {
                self.report_failure(&error);
                state.is_unusable = true;
            }
        }
        state.config.clone()
    }

    fn report_failure(&self, error: &str) {
        let listener = self.name.as_str();
        tracing::error!(listener, error, "cannot reload the TLS certificates; keeping the previous ones");
        self.failed.add(1);
    }
}

impl ClientCas for Certificates {
    fn fingerprints(&self) -> Vec<String> {
        // Pick up any change to the CA file first.
        self.reload(false);
        self.state.lock().client_cas.iter().map(fingerprint).collect()
    }

    fn issuer(&self, client: &ClientCertificate) -> Option<(String, u64)> {
        self.reload(false);
        let cas = self.state.lock().client_cas.clone();
        let now = UnixTime::now();
        let (own, intermediates) = client.chain.split_first()?;
        let verifies = |ca: &&CertificateDer<'static>| {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates([CertificateDer::clone(ca)]);
            let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), select_provider()).build();
            verifier.is_ok_and(|verifier| verifier.verify_client_cert(own, intermediates, now).is_ok())
        };
        let ca = cas.iter().find(verifies)?;
        // Find when the chain next expires. Issuers that have already expired are skipped, because the verification succeeded
        // without them.
        let expiries = client.chain.iter().filter_map(|der| Some(certificate::validity(der)?.not_after));
        let next_expiry = expiries.filter(|expiry| *expiry >= now.as_secs()).min();
        Some((fingerprint(ca), next_expiry.unwrap_or(u64::MAX)))
    }
}

/// Installs the SIGHUP handler. Until then the signal kills the process.
pub fn hangups() -> Option<Signal> {
    signal(SignalKind::hangup()).inspect_err(|error| tracing::warn!(%error, "cannot handle SIGHUP")).ok()
}

/// Reloads certificates every few seconds and on SIGHUP.
pub fn reload_job(all: Vec<Arc<dyn Reloadable>>, hangups: Option<Signal>) -> Registration {
    let hangups = Arc::new(tokio::sync::Mutex::new(hangups));
    Registration::watcher("certificates", move |_| reload_periodically(all.clone(), hangups.clone()))
}

async fn reload_periodically(all: Vec<Arc<dyn Reloadable>>, hangups: Arc<tokio::sync::Mutex<Option<Signal>>>) {
    loop {
        let hung_up = async {
            match &mut *hangups.lock().await {
                Some(hangups) => hangups.recv().await.is_some(),
                None => std::future::pending().await,
            }
        };
        let is_requested = tokio::time::timeout(RELOAD_INTERVAL, hung_up).await.unwrap_or(false);
        for certificates in &all {
            let certificates = certificates.clone();
            cairn_jobs::resume_panic(tokio::task::spawn_blocking(move || certificates.refresh(is_requested)).await);
        }
    }
}

/// Performs S3's TLS handshake with the current certificates, and negotiates HTTP/2 or HTTP/1.1 (ALPN, RFC 7301).
pub struct Tls(pub Arc<Certificates>);

impl Handshake for Tls {
    fn accept(&self, stream: TcpStream) -> BoxFuture<'static, io::Result<HandshakeResult>> {
        let body = "<Error><Code>InvalidRequest</Code><Message>This address requires TLS: use https://.</Message></Error>\n";
        handshake(self.0.in_use(), stream, PlainHttpResponse { content_type: "application/xml", body })
    }
}

/// Performs the console's TLS handshake with S3's certificates. The console serves only HTTP/1.1.
pub struct ConsoleTls(pub Arc<Certificates>);

impl Handshake for ConsoleTls {
    fn accept(&self, stream: TcpStream) -> BoxFuture<'static, io::Result<HandshakeResult>> {
        let mut config = ServerConfig::clone(&self.0.in_use());
        config.alpn_protocols = vec![HTTP1.to_vec()];
        let body = "This address requires TLS: use https://.\n";
        handshake(Arc::new(config), stream, PlainHttpResponse { content_type: "text/plain", body })
    }
}

fn handshake(
    config: Arc<ServerConfig>,
    stream: TcpStream,
    to_plain_http: PlainHttpResponse,
) -> BoxFuture<'static, io::Result<HandshakeResult>> {
    let acceptor = TlsAcceptor::from(config);
    Box::pin(async move {
        let stream = acceptor.accept(require_tls(stream, to_plain_http).await?).await?;
        let (_, connection) = stream.get_ref();
        let protocol = match connection.alpn_protocol() {
            Some(HTTP2) => Protocol::Http2,
            _ => Protocol::Http1,
        };
        let is_latest = connection.protocol_version() == Some(version::TLS13.version);
        let version = if is_latest { TlsVersion::V1_3 } else { TlsVersion::V1_2 };
        let cipher_suite = connection.negotiated_cipher_suite().and_then(|suite| openssl_name(suite.suite()));
        Ok(HandshakeResult { stream: Box::new(stream), protocol, tls: Some(TlsSession { version, cipher_suite }) })
    })
}

/// Server access logs use these names, as on AWS.
fn openssl_name(suite: CipherSuite) -> Option<&'static str> {
    Some(match suite {
        CipherSuite::TLS13_AES_128_GCM_SHA256 => "TLS_AES_128_GCM_SHA256",
        CipherSuite::TLS13_AES_256_GCM_SHA384 => "TLS_AES_256_GCM_SHA384",
        CipherSuite::TLS13_CHACHA20_POLY1305_SHA256 => "TLS_CHACHA20_POLY1305_SHA256",
        CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256 => "ECDHE-ECDSA-AES128-GCM-SHA256",
        CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384 => "ECDHE-ECDSA-AES256-GCM-SHA384",
        CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256 => "ECDHE-ECDSA-CHACHA20-POLY1305",
        CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 => "ECDHE-RSA-AES128-GCM-SHA256",
        CipherSuite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384 => "ECDHE-RSA-AES256-GCM-SHA384",
        CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256 => "ECDHE-RSA-CHACHA20-POLY1305",
        _ => return None,
    })
}

const HTTP2: &[u8] = b"h2";
const HTTP1: &[u8] = b"http/1.1";

/// A configuration, its certificate's validity period and the CAs of its clients.
struct Loaded<C> {
    config: Arc<C>,
    validity: Option<certificate::Validity>,
    client_cas: Vec<CertificateDer<'static>>,
}

/// The files' contents, in the order of [`Files::all`].
struct Contents(Vec<Zeroizing<String>>);

impl Contents {
    fn read(files: &Files) -> Result<Self, String> {
        let read = |path| read_pem(path).map_err(|error| error.to_string());
        Ok(Self(files.all().map(read).collect::<Result<_, _>>()?))
    }

    fn hash(&self) -> [u8; 32] {
        let mut hash = Sha256::new();
        for content in &self.0 {
            hash.update((content.len() as u64).to_le_bytes());
            hash.update(content.as_bytes());
        }
        hash.finalize().into()
    }

    fn config(&self, purpose: Purpose, files: &Files) -> Result<Loaded<ServerConfig>, String> {
        let [certificate, key, ca @ ..] = self.0.as_slice() else {
            return Err("there is no certificate".to_owned());
        };
        let unusable = |file: &Path, error: &dyn std::fmt::Display| format!("{} cannot be used: {error}", file.display());
        let chain = certificates(certificate).map_err(|message| unusable(&files.certificate, &message))?;
        let validity = chain.first().and_then(|first| certificate::validity(first));
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes())
            .map_err(|error| unusable(&files.key, &format!("it contains no unencrypted PEM private key ({error})")))?;
        let builder = ServerConfig::builder_with_provider(select_provider());
        let builder = match purpose {
            Purpose::S3 { .. } => builder.with_safe_default_protocol_versions(),
            Purpose::Administration => builder.with_protocol_versions(&[&version::TLS13]),
        };
        let builder = builder.map_err(|error| error.to_string())?;
        let mut client_cas = Vec::new();
        let builder = match (ca, &files.client_ca) {
            ([ca], Some(file)) => {
                let mut roots = RootCertStore::empty();
                client_cas = certificates(ca).map_err(|message| unusable(file, &message))?;
                for certificate in &client_cas {
                    roots.add(certificate.clone()).map_err(|error| unusable(file, &error))?;
                }
                // A client without a certificate may send a token, or else gets an HTTP error.
                let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), select_provider())
                    .allow_unauthenticated()
                    .build();
                builder.with_client_cert_verifier(verifier.map_err(|error| unusable(file, &error))?)
            }
            _ => builder.with_no_client_auth(),
        };
        let mut config = builder.with_single_cert(chain, key).map_err(|error| unusable(&files.certificate, &error))?;
        match purpose {
            Purpose::S3 { http2: true } => config.alpn_protocols = vec![HTTP2.to_vec(), HTTP1.to_vec()],
            Purpose::S3 { http2: false } => config.alpn_protocols = vec![HTTP1.to_vec()],
            Purpose::Administration => {
                config.alpn_protocols = vec![HTTP1.to_vec()];
                config.send_tls13_tickets = 0;
            }
        }
        Ok(Loaded { config: Arc::new(config), validity, client_cas })
    }
}

fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let found: Vec<_> = CertificateDer::pem_slice_iter(pem.as_bytes())
        .collect::<Result<_, _>>()
        .map_err(|error| format!("it is not PEM: {error}"))?;
    if found.is_empty() {
        return Err("it contains no PEM certificate".to_owned());
    }
    Ok(found)
}

#[cfg(test)]
mod tests;
