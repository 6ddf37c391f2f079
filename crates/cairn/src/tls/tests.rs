use cairn_testkit::s3_client::read_response;
use rcgen::{CertificateParams, KeyPair};
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use super::*;

struct Fixture {
    directory: tempfile::TempDir,
    files: Files,
}

impl Fixture {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        let files = Files { certificate: at("chain.pem"), key: at("key.pem"), client_ca: None };
        Self { directory, files }
    }

    /// Loads a certificate that is valid until 2040, and also returns its PEM and its key's.
    fn loaded() -> (Self, Certificates, (String, String)) {
        let fixture = Self::new();
        let pem = Self::issue(2040);
        fixture.write(&pem.0, &pem.1);
        let certificates = fixture.load();
        (fixture, certificates, pem)
    }

    /// Returns a certificate and its key in PEM.
    fn issue(until: i32) -> (String, String) {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        params.not_after = rcgen::date_time_ymd(until, 1, 1);
        (params.self_signed(&key).unwrap().pem(), key.serialize_pem())
    }

    fn write(&self, certificate: &str, key: &str) {
        std::fs::write(&self.files.certificate, certificate).unwrap();
        std::fs::write(&self.files.key, key).unwrap();
    }

    fn load(&self) -> Certificates {
        Certificates::load(Purpose::S3 { http2: true }, self.files.clone()).unwrap()
    }
}

/// The numbers of successful and failed reloads, and whether the certificates are stale.
fn counts(certificates: &Certificates) -> (u64, u64, bool) {
    let status = certificates.status();
    (status.replaced, status.failed, status.is_stale)
}

#[tokio::test]
async fn plain_http_is_told_to_use_https() {
    let certificates = Arc::new(Fixture::loaded().1);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let s3 = Tls(certificates.clone());
    let console = ConsoleTls(certificates);
    for (handshake, is_s3) in [(&s3 as &dyn Handshake, true), (&console, false)] {
        let mut client = BufReader::new(TcpStream::connect(listener.local_addr().unwrap()).await.unwrap());
        let accepting = tokio::spawn(handshake.accept(listener.accept().await.unwrap().0));
        client.write_all(b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n").await.unwrap();
        let response = read_response(&mut client, false).await.unwrap();
        assert_eq!(response.status, 400);
        assert!(response.text().contains("requires TLS: use https://"), "{}", response.text());
        assert_eq!(response.text().contains("<Code>InvalidRequest</Code>"), is_s3);
        drop(client);
        assert!(accepting.await.unwrap().is_err());
    }
}

#[test]
fn only_changed_files_are_reloaded() {
    let (fixture, certificates, (certificate, key)) = Fixture::loaded();
    let first = certificates.in_use();
    assert_eq!(first.alpn_protocols, [b"h2".to_vec(), b"http/1.1".to_vec()]);
    assert_eq!(certificates.status().not_after_seconds, Some(2_208_988_800));
    // The files are rewritten with the same content.
    fixture.write(&certificate, &key);
    assert!(Arc::ptr_eq(&first, &certificates.current()) && Arc::ptr_eq(&first, &certificates.reload(true)));
    let (certificate, key) = Fixture::issue(2041);
    fixture.write(&certificate, &key);
    assert!(Arc::ptr_eq(&first, &certificates.in_use()), "no reload has run yet");
    let second = certificates.current();
    assert!(!Arc::ptr_eq(&first, &second) && Arc::ptr_eq(&second, &certificates.in_use()));
    assert_eq!(counts(&certificates), (1, 0, false));
    assert_eq!(certificates.status().not_after_seconds, Some(2_240_611_200));
}

#[test]
fn invalid_files_replace_nothing() {
    let (fixture, certificates, (_, key)) = Fixture::loaded();
    let first = certificates.in_use();
    let (other, other_key) = Fixture::issue(2041);
    let stays = || Arc::ptr_eq(&first, &certificates.current());

    // Only one of the two files has been replaced.
    fixture.write(&other, &key);
    assert!(stays() && stays());
    assert_eq!(counts(&certificates), (0, 1, true), "a failure is counted once");
    // The file is half written.
    fixture.write(&other[..other.len() / 2], &other_key);
    assert!(stays());
    fixture.write("", &other_key);
    assert!(stays());
    assert_eq!(counts(&certificates), (0, 3, true));
    // The file is missing, and then a directory.
    std::fs::remove_file(&fixture.files.certificate).unwrap();
    assert!(stays() && stays());
    assert_eq!(counts(&certificates), (0, 4, true));
    std::fs::create_dir(&fixture.files.certificate).unwrap();
    assert!(stays());
    assert!(Arc::ptr_eq(&first, &certificates.reload(true)));
    assert_eq!(counts(&certificates), (0, 5, true), "SIGHUP reports the failure again");
    std::fs::remove_dir(&fixture.files.certificate).unwrap();
    // The files are valid again.
    fixture.write(&other, &other_key);
    assert!(!stays());
    assert_eq!(counts(&certificates), (1, 5, false));
    drop(fixture.directory);
}

#[test]
fn an_expired_certificate_does_not_replace_a_valid_one() {
    let fixture = Fixture::new();
    let (good, good_key) = Fixture::issue(2040);
    let (old, old_key) = Fixture::issue(2022);
    let (older, older_key) = Fixture::issue(2021);
    fixture.write(&old, &old_key);
    let certificates = fixture.load();
    fixture.write(&older, &older_key);
    certificates.current();
    assert_eq!(counts(&certificates), (1, 0, false), "both have expired");
    fixture.write(&good, &good_key);
    let first = certificates.current();
    fixture.write(&old, &old_key);
    assert!(Arc::ptr_eq(&first, &certificates.current()));
    assert_eq!(counts(&certificates), (2, 1, true));
}

#[test]
fn restoring_the_previous_files_clears_the_failure() {
    let (fixture, certificates, (certificate, key)) = Fixture::loaded();
    fixture.write("broken", &key);
    certificates.current();
    assert_eq!(counts(&certificates), (0, 1, true));
    fixture.write(&certificate, &key);
    certificates.current();
    assert_eq!(counts(&certificates), (1, 1, false));
    // The file disappears briefly and returns unchanged.
    std::fs::remove_file(&fixture.files.certificate).unwrap();
    certificates.current();
    assert!(certificates.status().is_stale);
    fixture.write(&certificate, &key);
    certificates.current();
    assert!(!certificates.status().is_stale);
}

#[test]
fn pem_files_may_have_a_byte_order_mark_and_a_missing_key_is_explained() {
    let fixture = Fixture::new();
    let (certificate, key) = Fixture::issue(2040);
    let saved_on_windows = |pem: &str| format!("\u{feff}{}", pem.replace('\n', "\r\n"));
    fixture.write(&saved_on_windows(&certificate), &saved_on_windows(&key));
    assert_eq!(fixture.load().status().not_after_seconds, Some(2_208_988_800));
    fixture.write(&certificate, &certificate);
    let error = Certificates::load(Purpose::Administration, fixture.files.clone()).err().unwrap();
    assert!(error.contains("key.pem cannot be used: it contains no unencrypted PEM private key"), "{error}");
}

#[test]
fn each_cipher_suite_has_a_name_of_its_own() {
    let suites = tokio_rustls::rustls::crypto::aws_lc_rs::DEFAULT_CIPHER_SUITES;
    let names: std::collections::BTreeSet<_> = suites.iter().filter_map(|suite| super::openssl_name(suite.suite())).collect();
    assert_eq!(names.len(), suites.len());
}

#[test]
fn warns_of_a_certificate_that_expires_soon() {
    const DAY: u64 = 86_400;
    let status = super::CertificateStatus {
        name: "s3".to_owned(),
        replaced: 0,
        failed: 0,
        is_stale: false,
        not_after_seconds: Some(30 * DAY),
        not_before_seconds: Some(0),
    };
    assert_eq!(status.expiry_warning(15 * DAY), None);
    assert!(status.expiry_warning(29 * DAY).unwrap().contains("s3 expires on 1970-01-31"));
    assert!(status.expiry_warning(31 * DAY).unwrap().contains("s3 expired on 1970-01-31"));
}
