//! What the CAs and certificates that Cairn issues have in common.

use std::time::Duration;

use rcgen::{BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, KeyUsagePurpose};

/// Allows for hosts whose clock is behind.
const BACKDATE: Duration = Duration::from_secs(86_400);

/// The subject and the validity of a certificate.
pub struct Template<'a> {
    /// The organizational unit. The subject has no common name, because etcd's JSON API refuses one once its users are enabled.
    pub unit: &'a str,
    /// The time since the Unix epoch.
    pub now: Duration,
    pub lifetime: Duration,
}

impl Template<'_> {
    /// A CA that cannot sign other CAs.
    pub fn authority(&self) -> Result<CertificateParams, rcgen::Error> {
        let mut parameters = self.parameters(Vec::new())?;
        parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        Ok(parameters)
    }

    /// A certificate for these DNS names and addresses.
    pub fn leaf(&self, names: Vec<String>, usages: Vec<ExtendedKeyUsagePurpose>) -> Result<CertificateParams, rcgen::Error> {
        let mut parameters = self.parameters(names)?;
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = usages;
        parameters.use_authority_key_identifier_extension = true;
        Ok(parameters)
    }

    fn parameters(&self, names: Vec<String>) -> Result<CertificateParams, rcgen::Error> {
        let mut parameters = CertificateParams::new(names)?;
        parameters.distinguished_name = rcgen::DistinguishedName::new();
        parameters.distinguished_name.push(DnType::OrganizationName, "Cairn");
        parameters.distinguished_name.push(DnType::OrganizationalUnitName, self.unit);
        let now = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(self.now.as_secs());
        parameters.not_before = now - BACKDATE;
        parameters.not_after = now + self.lifetime;
        Ok(parameters)
    }
}

pub fn failed(error: impl std::fmt::Display) -> String {
    format!("cannot issue a certificate: {error}")
}
