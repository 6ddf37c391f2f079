//! Client TLS that verifies as much of a server's certificate as Patroni's configuration asks for.

use std::path::PathBuf;

use cairn_catalog::postgres::accept_any_name;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verification {
    Nothing,
    /// The issuer, but not the host name.
    Ca,
    Full,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tls {
    /// `None` stands for the system's CAs.
    pub ca: Option<PathBuf>,
    /// The files of a client certificate and its key.
    pub identity: Option<(PathBuf, PathBuf)>,
    pub verification: Verification,
}

impl Tls {
    /// Reads the files.
    pub fn client(&self) -> Result<ClientConfig, String> {
        let identity = self.identity.as_ref().map(|(certificate, key)| (certificate.as_path(), key.as_path()));
        let mut config = cairn_config::tls::client_config(self.ca.as_deref(), identity).map_err(|error| error.to_string())?;
        let roots = match (self.verification, &self.ca) {
            (Verification::Full, _) | (Verification::Ca, None) => return Ok(config),
            (Verification::Nothing, _) => None,
            (Verification::Ca, Some(file)) => {
                let mut roots = RootCertStore::empty();
                roots.add_parsable_certificates(CertificateDer::pem_file_iter(file).into_iter().flatten().flatten());
                Some(roots)
            }
        };
        accept_any_name(&mut config, roots);
        Ok(config)
    }
}
