use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::rustls::pki_types::PrivateKeyDer;

use super::*;

const TOKEN: &str = "0f1e2d3c4b5a69788796a5b4c3d2e1f00f1e2d3c4b5a69788796a5b4c3d2e1f0";

#[test]
fn an_endpoint_is_a_host_and_a_port_with_tls() {
    for (url, name, port, host) in [
        ("https://cairn.example:9443", "cairn.example", 9443, "cairn.example:9443"),
        ("https://cairn.example/", "cairn.example", 443, "cairn.example"),
        ("HTTPS://192.0.2.1:1", "192.0.2.1", 1, "192.0.2.1:1"),
        ("https://[2001:db8::1]:9443", "2001:db8::1", 9443, "[2001:db8::1]:9443"),
        ("https://[2001:db8::1]", "2001:db8::1", 443, "[2001:db8::1]"),
    ] {
        let Origin { host: own_name, port: own_port, authority: own_host, .. } = parse(url).unwrap();
        assert_eq!((own_name.as_str(), own_port, own_host.to_str().unwrap()), (name, port, host), "{url}");
    }
    for (url, message) in [
        ("http://cairn.example:9443", "without TLS"),
        ("cairn.example:9443", "https://"),
        ("cairn.example", "https://"),
        ("ftp://cairn.example", "https://"),
        ("https://", "not a URL"),
        ("https://cairn.example:9443/v1", "a path"),
        ("https://cairn.example/?a=b", "a path"),
        ("https://me:secret@cairn.example", "password"),
        ("https://cairn.example:99999", "port"),
        ("https://cairn.example:", "port"),
        ("https://cairn example", "not a URL"),
        ("", "not a URL"),
    ] {
        let error = parse(url).unwrap_err();
        assert!(error.contains(message), "{url}: {error}");
    }
}

#[test]
fn bad_credentials_are_reported_before_connecting() {
    let fails = |files: &EndpointFiles, token: Option<&str>| {
        let made = Endpoint::new("https://cairn.example", files, token.map(str::to_owned));
        made.err().unwrap_or_else(|| panic!("{files:?} can be used")).message
    };
    let none = EndpointFiles::default();
    assert!(fails(&none, None).contains("--token-file"), "{}", fails(&none, None));
    let short = fails(&none, Some("short-secret"));
    assert!(short.contains("CAIRN_ADMIN_TOKEN: line 1: a token needs") && !short.contains("short-secret"), "{short}");

    let root = tempfile::tempdir().unwrap();
    let empty = root.path().join("empty.pem");
    std::fs::write(&empty, "").unwrap();
    let empty_ca = EndpointFiles { ca_cert: Some(empty.clone()), ..EndpointFiles::default() };
    assert!(
        fails(&empty_ca, Some(TOKEN)).contains("empty.pem cannot be used: it holds no certificate"),
        "{}",
        fails(&empty_ca, Some(TOKEN))
    );
    let certificate =
        EndpointFiles { certificate: Some(CertificateFiles { chain: empty.clone(), key: empty }), ..EndpointFiles::default() };
    assert!(fails(&certificate, None).contains("empty.pem cannot be used"));
    let missing = EndpointFiles { token_file: Some(root.path().join("missing")), ..EndpointFiles::default() };
    assert!(fails(&missing, None).contains("--token-file (CAIRN_ADMIN_TOKEN_FILE): "), "{}", fails(&missing, None));
}

#[test]
fn the_token_is_sent_and_redacted() {
    let endpoint = Endpoint::new(
        "https://cairn.example",
        &EndpointFiles::default(),
        Some(format!("new {TOKEN}\nold {}\n", TOKEN.replace('0', "1"))),
    )
    .unwrap();
    let header = endpoint.authorization().unwrap();
    assert_eq!(header, format!("Bearer {TOKEN}"));
    assert!(!format!("{header:?}").contains(TOKEN));
}

/// `openssl req -x509` creates a CA certificate by default, and the verifier's own message does not explain that.
#[tokio::test]
async fn a_ca_certificate_on_the_server_is_rejected_with_advice() {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
    use tokio_rustls::TlsAcceptor;
    use tokio_rustls::rustls::ServerConfig;

    let root = tempfile::tempdir().unwrap();
    for (is_ca, message) in
        [(IsCa::Ca(BasicConstraints::Unconstrained), Some("basicConstraints=critical,CA:FALSE")), (IsCa::ExplicitNoCa, None)]
    {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
        params.is_ca = is_ca;
        let certificate = params.self_signed(&key).unwrap();
        let file = root.path().join("certificate.pem");
        std::fs::write(&file, certificate.pem()).unwrap();
        let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
        let config = ServerConfig::builder_with_provider(cairn_config::tls::select_provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certificate.der().clone()], key)
            .unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://{}", listener.local_addr().unwrap());
        let serving = tokio::spawn(async move {
            let (stream, _) = listener.accept().await.unwrap();
            if let Ok(mut stream) = TlsAcceptor::from(Arc::new(config)).accept(stream).await {
                assert_ne!(stream.read(&mut [0; 1024]).await.unwrap(), 0);
                stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}").await.unwrap();
                stream.flush().await.unwrap();
            }
        });
        let files = EndpointFiles { ca_cert: Some(file), ..EndpointFiles::default() };
        let endpoint = Endpoint::new(&url, &files, Some(TOKEN.to_owned())).unwrap();
        match (crate::Client::of_endpoint(endpoint).call(cairn_admin_api::endpoints::GetOpenapi()).await, message) {
            (Err(failure), Some(message)) => assert!(failure.message.contains(message), "{}", failure.message),
            (Ok(_), None) => {}
            (outcome, _) => panic!("{message:?}: {:?}", outcome.err()),
        }
        serving.await.unwrap();
    }
}
