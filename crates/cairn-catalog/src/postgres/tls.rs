//! TLS to the database, with rustls. With a CA, the certificate and the host name are verified.
//!
//! Unlike rustls, libpq's `verify-full` also accepts a common name, a CA's own certificate and X.509 version 1.

use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_postgres::tls::{ChannelBinding, MakeTlsConnect, TlsConnect};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, InvalidDnsNameError, ServerName};
use tokio_rustls::rustls::{self, CertificateError, ClientConfig, RootCertStore};

use super::any_name::accept_any_name;
use crate::{CatalogError, CatalogResult};

/// A TLS connector.
#[derive(Clone)]
pub struct TlsSettings {
    connector: TlsConnector,
}

fn client_config(roots: RootCertStore) -> ClientConfig {
    let builder = ClientConfig::builder_with_provider(Arc::new(default_provider())).with_safe_default_protocol_versions();
    builder.expect("the provider supports the default versions").with_root_certificates(roots).with_no_client_auth()
}

impl std::fmt::Debug for TlsSettings {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("TlsSettings").finish_non_exhaustive()
    }
}

impl TlsSettings {
    /// Trusts only these PEM-encoded CA certificates. Errors: [`CatalogError::Refused`] if they are missing or invalid.
    pub fn trusting(authorities_pem: &[u8]) -> CatalogResult<Self> {
        let refused = |why: &str| CatalogError::Refused(format!("the CA certificates of the catalog database {why}"));
        let mut roots = RootCertStore::empty();
        for certificate in CertificateDer::pem_slice_iter(authorities_pem) {
            let certificate = certificate.map_err(|_| refused("are not in PEM format"))?;
            roots.add(certificate).map_err(|_| refused("are not usable"))?;
        }
        if roots.is_empty() {
            return Err(refused("are missing"));
        }
        Ok(Self::with_config(client_config(roots)))
    }

    /// Encrypts without verifying the server, as libpq does without a CA.
    pub(super) fn unverified() -> Self {
        static SHARED: LazyLock<TlsSettings> = LazyLock::new(|| {
            let mut config = client_config(RootCertStore::empty());
            accept_any_name(&mut config, None);
            TlsSettings::with_config(config)
        });
        SHARED.clone()
    }

    /// Uses a complete client configuration, such as one with a client certificate.
    pub fn with_config(config: ClientConfig) -> Self {
        Self { connector: TlsConnector::from(Arc::new(config)) }
    }

    pub(super) fn config(&self) -> Arc<ClientConfig> {
        self.connector.config().clone()
    }
}

impl<Transport: AsyncRead + AsyncWrite + Unpin + Send + 'static> MakeTlsConnect<Transport> for TlsSettings {
    type Stream = Stream<Transport>;
    type TlsConnect = Handshake;
    type Error = Infallible;

    /// The library calls this for plain connections too, such as those to a Unix socket, so the name may be invalid.
    fn make_tls_connect(&mut self, domain: &str) -> Result<Handshake, Infallible> {
        Ok(Handshake { connector: self.connector.clone(), name: ServerName::try_from(domain.to_owned()) })
    }
}

/// One handshake.
pub struct Handshake {
    connector: TlsConnector,
    name: Result<ServerName<'static>, InvalidDnsNameError>,
}

impl<Transport: AsyncRead + AsyncWrite + Unpin + Send + 'static> TlsConnect<Transport> for Handshake {
    type Stream = Stream<Transport>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Stream<Transport>>> + Send>>;

    fn connect(self, transport: Transport) -> Self::Future {
        Box::pin(async move {
            let name = self.name.map_err(io::Error::other)?;
            Ok(Stream(self.connector.connect(name, transport).await.map_err(explain)?))
        })
    }
}

/// Adds the remedy for a certificate that libpq accepts, such as those in PostgreSQL's manual.
fn explain(error: io::Error) -> io::Error {
    const REMEDY: &str = "The server's certificate needs a subjectAltName with the host of the connection string, and \
        basicConstraints CA:FALSE. A common name is not enough (docs/how-to/manual-setup.md#tls-to-postgresql)";
    let Some(rustls::Error::InvalidCertificate(why)) = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>())
    else {
        return error;
    };
    let lacks_extensions = match why {
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => true,
        // rustls has no variants for these errors.
        CertificateError::Other(other) => {
            ["CaUsedAsEndEntity", "UnsupportedCertVersion"].iter().any(|name| other.to_string().contains(name))
        }
        _ => false,
    };
    if lacks_extensions { io::Error::new(error.kind(), format!("{error}. {REMEDY}")) } else { error }
}

/// An encrypted connection.
pub struct Stream<Transport>(tokio_rustls::client::TlsStream<Transport>);

impl<Transport: AsyncRead + AsyncWrite + Unpin> tokio_postgres::tls::TlsStream for Stream<Transport> {
    fn channel_binding(&self) -> ChannelBinding {
        // The certificate is verified by host name. Channel binding would also need the hash algorithm of its signature.
        ChannelBinding::none()
    }
}

impl<Transport: AsyncRead + AsyncWrite + Unpin> AsyncRead for Stream<Transport> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl<Transport: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Stream<Transport> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
