//! Issues and renews the certificates of a SeaweedFS cluster that the Helm chart runs (ADR 124).

use std::time::Duration;

use cairn_disk::Environment;
use cairn_operator::zone_tls::{Values, Zone};
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{Issuer, KeyPair};
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;

use crate::certificates::{Template, failed};
use crate::doctor::certificate::validity;
use crate::limits::days;

/// SeaweedFS's HTTPS ports read their CA only at the start.
const CA_LIFETIME: Duration = days(50 * 365);
const LIFETIME: Duration = days(365);
const RENEW_AFTER: Duration = days(90);
/// Each of these keys holds a certificate and its private key, so that no reader gets one without the other.
const SERVER: &str = "server.pem";
const GATEWAY: &str = "gateway.pem";

/// Returns the values that the zone's Secret lacks or must replace.
pub fn issue(zone: &Zone, namespace: &str, stored: &Values) -> Result<Values, String> {
    issue_at(zone, namespace, stored, Environment::real().clock.wall())
}

fn issue_at(zone: &Zone, namespace: &str, stored: &Values, now: Duration) -> Result<Values, String> {
    let mut new = Values::new();
    let authority =
        Template { unit: &format!("CA of {}", zone.secret), now, lifetime: CA_LIFETIME }.authority().map_err(failed)?;
    let mut last_issue = None;
    let key = if stored.contains_key("ca.crt") {
        last_issue = issued_at(stored, SERVER).min(issued_at(stored, GATEWAY));
        let key = stored.get("ca.key").and_then(|pem| KeyPair::from_pem(pem).ok());
        key.ok_or_else(|| {
            format!("the Secret {} has no valid ca.key. Delete the Secret to get a new CA, which restarts the zone", zone.secret)
        })?
    } else {
        let key = KeyPair::generate().map_err(failed)?;
        new.insert("ca.crt".to_owned(), authority.self_signed(&key).map_err(failed)?.pem());
        new.insert("ca.key".to_owned(), key.serialize_pem());
        key
    };
    if last_issue.is_some_and(|then| now < then + RENEW_AFTER) {
        return Ok(new);
    }
    // A renewed certificate starts when its predecessor was issued, so it is valid even if this node's clock is ahead.
    let start = last_issue.unwrap_or(now);
    let issuer = Issuer::new(authority, key);
    // localhost is for the probes.
    let hosts = zone.services.iter().map(|service| format!("*.{service}.{namespace}.svc")).chain(["localhost".to_owned()]);
    for (file, unit, names, usages) in
        [(SERVER, "SeaweedFS", hosts.collect(), vec![ServerAuth, ClientAuth]), (GATEWAY, "gateway", Vec::new(), vec![ClientAuth])]
    {
        let template = Template { unit, now: start, lifetime: now.saturating_sub(start) + LIFETIME };
        let key = KeyPair::generate().map_err(failed)?;
        let certificate = template.leaf(names, usages).and_then(|leaf| leaf.signed_by(&key, &issuer)).map_err(failed)?;
        new.insert(file.to_owned(), certificate.pem() + &key.serialize_pem());
    }
    Ok(new)
}

/// `None` if the certificate is missing or invalid.
fn issued_at(stored: &Values, file: &str) -> Option<Duration> {
    let certificate = CertificateDer::from_pem_slice(stored.get(file)?.as_bytes()).ok()?;
    Duration::from_secs(validity(&certificate)?.not_after).checked_sub(LIFETIME)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio_rustls::rustls::RootCertStore;
    use tokio_rustls::rustls::pki_types::UnixTime;
    use tokio_rustls::rustls::server::WebPkiClientVerifier;

    use super::*;

    const START: Duration = days(57 * 365);

    fn issue_on(day: u64, stored: &Values) -> Result<Values, String> {
        let zone = Zone { name: "a".to_owned(), secret: "secret".to_owned(), services: vec!["master".to_owned()] };
        issue_at(&zone, "storage", stored, START + days(day))
    }

    /// Whether the CA of `first` accepts both certificates of `later`.
    fn is_valid_on(day: u64, first: &Values, later: &Values) -> bool {
        let der = |pem: &String| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(der(&first["ca.crt"])).unwrap();
        let provider = cairn_config::tls::select_provider();
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build().unwrap();
        let now = UnixTime::since_unix_epoch(START + days(day));
        [SERVER, GATEWAY].iter().all(|file| verifier.verify_client_cert(&der(&later[*file]), &[], now).is_ok())
    }

    #[test]
    fn certificates_are_renewed_under_the_same_ca_long_before_they_expire() {
        let first = issue_on(0, &Values::new()).unwrap();
        assert!(is_valid_on(364, &first, &first) && !is_valid_on(366, &first, &first));
        assert!(issue_on(89, &first).unwrap().is_empty());
        for day in [90, 1000] {
            let renewed = issue_on(day, &first).unwrap();
            assert_eq!(renewed.keys().collect::<Vec<_>>(), [GATEWAY, SERVER]);
            assert!(is_valid_on(day + 364, &first, &renewed) && !is_valid_on(day + 366, &first, &renewed));
            assert!(is_valid_on(1, &first, &renewed), "the clock of the issuer may be ahead");
            assert!(issue_on(day + 89, &first.clone().into_iter().chain(renewed).collect()).unwrap().is_empty());
        }
    }

    #[test]
    fn a_damaged_certificate_is_replaced_but_a_ca_is_not() {
        let mut stored = issue_on(0, &Values::new()).unwrap();
        stored.insert(SERVER.to_owned(), String::new());
        assert!(is_valid_on(1, &stored, &issue_on(1, &stored).unwrap()));
        stored.remove("ca.key");
        assert!(issue_on(1, &stored).unwrap_err().contains("Delete the Secret"));
    }
}
