//! TLS as a client: whom to trust, and what to show.

use std::fmt;
use std::path::{Path, PathBuf};

use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

/// A file that cannot be used, and why.
#[derive(Debug)]
pub struct Unusable {
    file: PathBuf,
    why: String,
}

impl fmt::Display for Unusable {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "The file {} cannot be used: {}", self.file.display(), self.why)
    }
}

fn unusable(file: &Path, why: &dyn fmt::Display) -> Unusable {
    Unusable { file: file.to_owned(), why: why.to_string() }
}

/// Trusts the authorities of this file, or the machine's own where none is given, and shows this certificate with its private key. All in PEM.
pub fn client_config(authority: Option<&Path>, certificate: Option<(&Path, &Path)>) -> Result<ClientConfig, Unusable> {
    let roots = match authority {
        Some(file) => own_authorities(file)?,
        None => system_authorities(),
    };
    let builder = ClientConfig::builder().with_root_certificates(roots);
    match certificate {
        None => Ok(builder.with_no_client_auth()),
        Some((certificate, key)) => {
            let chain = certificates(certificate)?;
            let key_der = PrivateKeyDer::from_pem_file(key).map_err(|error| unusable(key, &error))?;
            builder.with_client_auth_cert(chain, key_der).map_err(|error| unusable(certificate, &error))
        }
    }
}

fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, Unusable> {
    let found: Vec<_> =
        CertificateDer::pem_file_iter(file).and_then(Iterator::collect).map_err(|error| unusable(file, &error))?;
    if found.is_empty() {
        return Err(unusable(file, &"it holds no certificate in PEM"));
    }
    Ok(found)
}

fn own_authorities(file: &Path) -> Result<RootCertStore, Unusable> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(file)? {
        roots.add(certificate).map_err(|error| unusable(file, &error))?;
    }
    Ok(roots)
}

/// What the machine trusts. Of a system's many certificates, one that cannot be read does not keep the others from being used.
fn system_authorities() -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots
}
