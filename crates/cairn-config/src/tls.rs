//! Builds a TLS client configuration from PEM files.

use std::fmt;
use std::path::Path;
use std::sync::{Arc, LazyLock};

use tokio_rustls::rustls::client::WantsClientCert;
use tokio_rustls::rustls::crypto::{CryptoProvider, aws_lc_rs};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ClientConfig, ConfigBuilder, RootCertStore};

use crate::file::{FileError, read_pem};

/// A TLS file could not be used. The message starts with the path.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct TlsFileError {
    /// Which file it was, so that the caller can name the option that set it.
    pub role: Role,
    message: String,
}

/// The purpose of a TLS file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The CA certificates that verify the server.
    Ca,
    /// The client certificate.
    Certificate,
    /// The client certificate's private key.
    Key,
}

impl Role {
    fn unreadable(self, error: &FileError) -> TlsFileError {
        TlsFileError { role: self, message: error.to_string() }
    }

    fn invalid(self, file: &Path, cause: &dyn fmt::Display) -> TlsFileError {
        TlsFileError { role: self, message: format!("{} cannot be used: {cause}", file.display()) }
    }
}

/// Returns a configuration that trusts the CAs in `ca`, or the system's if it is `None`, and presents `identity`: a client
/// certificate and its private key.
pub fn client_config(ca: Option<&Path>, identity: Option<(&Path, &Path)>) -> Result<ClientConfig, TlsFileError> {
    let mut roots = RootCertStore::empty();
    if let Some(file) = ca {
        for certificate in certificates(Role::Ca, file)? {
            roots.add(certificate).map_err(|error| Role::Ca.invalid(file, &error))?;
        }
    } else {
        // One bad certificate in the system's store must not disable the others.
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    }
    let builder = client_builder(roots);
    let Some((certificate_file, key_file)) = identity else { return Ok(builder.with_no_client_auth()) };
    let chain = certificates(Role::Certificate, certificate_file)?;
    let pem = read_pem(key_file).map_err(|error| Role::Key.unreadable(&error))?;
    let key = PrivateKeyDer::from_pem_slice(pem.as_bytes())
        .map_err(|_| Role::Key.invalid(key_file, &"it holds no private key in PEM"))?;
    builder.with_client_auth_cert(chain, key).map_err(|error| match error {
        tokio_rustls::rustls::Error::InconsistentKeys(_) => {
            Role::Key.invalid(key_file, &format_args!("it is not the private key of {}", certificate_file.display()))
        }
        other => Role::Certificate.invalid(certificate_file, &other),
    })
}

/// Makes AWS-LC the default cryptography provider of rustls in this process, and returns it. Call it before any rustls builder
/// that takes no provider. Such a builder otherwise panics, because the Kafka client links a second provider.
pub fn select_provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
        let provider = aws_lc_rs::default_provider();
        let _ = provider.clone().install_default();
        Arc::new(provider)
    });
    Arc::clone(&PROVIDER)
}

/// Starts a configuration that trusts `roots`.
pub fn client_builder(roots: RootCertStore) -> ConfigBuilder<ClientConfig, WantsClientCert> {
    ClientConfig::builder_with_provider(select_provider())
        .with_safe_default_protocol_versions()
        .expect("AWS-LC supports the default versions of TLS")
        .with_root_certificates(roots)
}

/// Returns a configuration that trusts the CAs in a PEM text, or the system's if there is none. The error is the cause.
pub fn trusting(pem: Option<&str>) -> Result<ClientConfig, String> {
    let Some(pem) = pem else { return client_config(None, None).map_err(|error| error.to_string()) };
    let mut roots = RootCertStore::empty();
    for certificate in parse_certificates(pem)? {
        roots.add(certificate).map_err(|error| error.to_string())?;
    }
    Ok(client_builder(roots).with_no_client_auth())
}

fn certificates(role: Role, file: &Path) -> Result<Vec<CertificateDer<'static>>, TlsFileError> {
    let pem = read_pem(file).map_err(|error| role.unreadable(&error))?;
    parse_certificates(&pem).map_err(|cause| role.invalid(file, &cause))
}

fn parse_certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, &'static str> {
    match CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>() {
        Ok(found) if found.is_empty() => Err("it holds no certificate in PEM"),
        Ok(found) => Ok(found),
        Err(_) => Err("a PEM block in it is truncated or malformed"),
    }
}
