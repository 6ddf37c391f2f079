//! Creates a private CA and a server certificate for one test.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use rcgen::{BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose};

/// The paths of the PEM files.
pub struct Made {
    /// The CA certificate, which clients must trust.
    pub authority: PathBuf,
    /// The server certificate.
    pub certificate: PathBuf,
    /// The server's private key.
    pub key: PathBuf,
}

/// Creates a CA and a certificate for `names` (host names and IP addresses) in `directory`.
pub fn make(directory: &Path, names: &[&str]) -> anyhow::Result<Made> {
    let authority_key = KeyPair::generate()?;
    let mut authority = CertificateParams::new(Vec::new())?;
    authority.distinguished_name.push(DnType::CommonName, "Cairn test authority");
    authority.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    authority.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let authority_certificate = authority.self_signed(&authority_key)?;
    let issuer = Issuer::new(authority, authority_key);

    let key = KeyPair::generate()?;
    let mut service = CertificateParams::new(names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>())?;
    service.distinguished_name.push(DnType::CommonName, "Cairn test service");
    service.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    service.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    // Strict clients require the authority key identifier.
    service.use_authority_key_identifier_extension = true;
    let certificate = service.signed_by(&key, &issuer)?;

    let write = |name: &str, text: String| -> anyhow::Result<PathBuf> {
        let path = directory.join(name);
        std::fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
        Ok(path)
    };
    Ok(Made {
        authority: write("authority.pem", authority_certificate.pem())?,
        certificate: write("service.pem", certificate.pem())?,
        key: write("service.key.pem", key.serialize_pem())?,
    })
}
