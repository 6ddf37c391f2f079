//! Verifies the certificate of a remote.

use std::sync::Arc;

use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::{WebPkiServerVerifier, verify_server_name};
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use crate::{RemoteError, RemoteResult};

/// Trusts a remote's CA certificates, or the system's.
pub fn trusting(ca: Option<&str>) -> RemoteResult<Arc<ClientConfig>> {
    let unusable = |cause: String| RemoteError::Invalid(format!("the CA cannot be used: {cause}"));
    let mut config = cairn_config::tls::trusting(ca).map_err(unusable)?;
    if let Some(ca) = ca {
        let trusted: Vec<_> = CertificateDer::pem_slice_iter(ca.as_bytes()).flatten().collect();
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        let standard = WebPkiServerVerifier::builder_with_provider(roots.into(), cairn_config::tls::select_provider())
            .build()
            .map_err(|error| unusable(error.to_string()))?;
        config.dangerous().set_certificate_verifier(Arc::new(Verifier { standard, trusted }));
    }
    Ok(Arc::new(config))
}

/// Also accepts a server that presents one of the trusted certificates itself. `openssl req -x509` marks a self-signed
/// certificate as a CA, and the standard verifier rejects a CA as a server.
#[derive(Debug)]
struct Verifier {
    standard: Arc<WebPkiServerVerifier>,
    trusted: Vec<CertificateDer<'static>>,
}

type Signed = Result<HandshakeSignatureValid, Error>;

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.standard.verify_server_cert(own, intermediates, name, ocsp, now) {
            // rustls has no variant for this error, so its text is matched. At this point rustls has checked the certificate's
            // dates, but not yet the server's name.
            Err(Error::InvalidCertificate(CertificateError::Other(cause)))
                if cause.to_string().contains("CaUsedAsEndEntity") && self.trusted.iter().any(|trusted| **trusted == **own) =>
            {
                verify_server_name(&ParsedCertificate::try_from(own)?, name).map(|()| ServerCertVerified::assertion())
            }
            result => result,
        }
    }

    fn verify_tls12_signature(&self, message: &[u8], own: &CertificateDer<'_>, signature: &DigitallySignedStruct) -> Signed {
        self.standard.verify_tls12_signature(message, own, signature)
    }

    fn verify_tls13_signature(&self, message: &[u8], own: &CertificateDer<'_>, signature: &DigitallySignedStruct) -> Signed {
        self.standard.verify_tls13_signature(message, own, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.standard.supported_verify_schemes()
    }
}
