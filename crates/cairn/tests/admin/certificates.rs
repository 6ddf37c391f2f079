//! Writes CAs and valid and invalid certificates to files, and connects with them.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose,
    date_time_ymd,
};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::RootCertStore;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// A CA that writes its certificates to a directory.
pub struct Ca {
    directory: PathBuf,
    name: String,
    issuer: CertifiedIssuer<'static, KeyPair>,
    /// The CA certificate.
    pub file: PathBuf,
}

/// A certificate and its key.
pub struct Files {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

/// The purpose and validity of a certificate.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Service,
    Client,
    ExpiredClient,
}

fn params(name: &str, kind: Kind) -> CertificateParams {
    let names = if kind == Kind::Service { vec!["localhost".to_owned(), "127.0.0.1".to_owned()] } else { Vec::new() };
    let mut params = CertificateParams::new(names).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages =
        vec![if kind == Kind::Service { ExtendedKeyUsagePurpose::ServerAuth } else { ExtendedKeyUsagePurpose::ClientAuth }];
    if kind == Kind::ExpiredClient {
        params.not_before = date_time_ymd(2020, 1, 1);
        params.not_after = date_time_ymd(2021, 1, 1);
    }
    params
}

fn write(directory: &Path, name: &str, certificate: &str, key: &KeyPair) -> Files {
    let files = Files { certificate: directory.join(format!("{name}.pem")), key: directory.join(format!("{name}.key.pem")) };
    std::fs::write(&files.certificate, certificate).unwrap();
    std::fs::write(&files.key, key.serialize_pem()).unwrap();
    files
}

impl Ca {
    pub fn new(directory: &Path, name: &str) -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let file = directory.join(format!("{name}.pem"));
        std::fs::write(&file, issuer.pem()).unwrap();
        Self { directory: directory.to_owned(), name: name.to_owned(), issuer, file }
    }

    pub fn issue(&self, name: &str, kind: Kind) -> Files {
        let key = KeyPair::generate().unwrap();
        let certificate = params(name, kind).signed_by(&key, &self.issuer).unwrap();
        write(&self.directory, &format!("{}-{name}", self.name), &certificate.pem(), &key)
    }
}

/// A self-signed client certificate.
pub fn self_signed_client(directory: &Path) -> Files {
    let key = KeyPair::generate().unwrap();
    let certificate = params("self-signed", Kind::Client).self_signed(&key).unwrap();
    write(directory, "self-signed", &certificate.pem(), &key)
}

/// Opens a TLS connection that trusts the CA in this file, and offers a client certificate and these ALPN protocols.
pub async fn connect(
    address: SocketAddr,
    ca: &Path,
    client: Option<&Files>,
    protocols: &[&str],
) -> io::Result<TlsStream<TcpStream>> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(ca).unwrap()).unwrap();
    let builder = cairn_config::tls::client_builder(roots);
    let mut config = match client {
        None => builder.with_no_client_auth(),
        Some(files) => {
            let chain = vec![CertificateDer::from_pem_file(&files.certificate).unwrap()];
            builder.with_client_auth_cert(chain, PrivateKeyDer::from_pem_file(&files.key).unwrap()).unwrap()
        }
    };
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.as_bytes().to_vec()).collect();
    let stream = TcpStream::connect(address).await?;
    // Otherwise Nagle's algorithm can delay the request until the handshake is acknowledged, about 40 ms later.
    stream.set_nodelay(true)?;
    TlsConnector::from(Arc::new(config)).connect("localhost".try_into().unwrap(), stream).await
}
