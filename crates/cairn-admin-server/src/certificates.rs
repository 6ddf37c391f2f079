//! Client certificates and their CAs. A console session that began with a certificate depends on that certificate's CA (K4).

use std::fmt;
use std::sync::Arc;

use sha2::{Digest, Sha256};
use tokio_rustls::rustls::pki_types::CertificateDer;

/// A client certificate that a handshake has verified. It is displayed as its fingerprint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientCertificate {
    /// The [`fingerprint()`] of the client's own certificate.
    pub fingerprint: String,
    /// That certificate, followed by the issuers that the client has sent.
    pub chain: Arc<[CertificateDer<'static>]>,
}

impl ClientCertificate {
    pub(crate) fn of(chain: &[CertificateDer<'static>]) -> Option<Self> {
        Some(Self { fingerprint: fingerprint(chain.first()?), chain: chain.into() })
    }
}

impl fmt::Display for ClientCertificate {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.fingerprint)
    }
}

/// The CAs whose client certificates the gateway accepts now. Both methods block on the disk.
pub trait ClientCas: Send + Sync {
    /// The [`fingerprint()`] of each CA.
    fn fingerprints(&self) -> Vec<String>;

    /// Returns the fingerprint of the CA that verifies a certificate, and when the certificate expires in Unix seconds.
    fn issuer(&self, certificate: &ClientCertificate) -> Option<(String, u64)>;
}

/// The SHA-256 fingerprint, as `openssl x509 -fingerprint -sha256` prints it, but in lower case and without colons.
pub fn fingerprint(certificate: &CertificateDer<'_>) -> String {
    hex::encode(Sha256::digest(certificate))
}
