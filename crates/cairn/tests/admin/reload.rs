//! S3 over TLS: certificate reloading and protocol negotiation.

#![allow(clippy::float_cmp, reason = "counts are integers")]

use cairn_testkit::s3_client::{S3Client, S3Request, http2, path, read_response};
use rustix::process::Signal;
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use crate::certificates::{Ca, Files, Kind, connect};
use crate::service::{Service, WAIT};

async fn status_on(connection: &mut BufReader<TlsStream<TcpStream>>, client: &S3Client, request: &S3Request) -> u16 {
    connection.get_mut().write_all(&client.signed(request)).await.unwrap();
    connection.get_mut().flush().await.unwrap();
    read_response(connection, request.method == "HEAD").await.unwrap().status
}

fn replace(own: &Files, by: &Files) {
    std::fs::copy(&by.certificate, &own.certificate).unwrap();
    std::fs::copy(&by.key, &own.key).unwrap();
}

fn start(own: &Files, more: &[&str]) -> Service {
    let certificate = own.certificate.to_str().unwrap();
    let key = own.key.to_str().unwrap();
    Service::start_with(&[&["--tls-cert", certificate, "--tls-key", key], more].concat(), &[])
}

#[tokio::test]
async fn certificates_are_replaced_while_it_serves() {
    let directory = tempfile::tempdir().unwrap();
    let old = Ca::new(directory.path(), "old");
    let new = Ca::new(directory.path(), "new");
    let own = old.issue("service", Kind::Service);
    let service = start(&own, &[]);
    let mut begun = BufReader::new(connect(service.address, &old.file, None, &[]).await.unwrap());
    assert_eq!(status_on(&mut begun, &service.root, &S3Request::new("PUT", path("photos", ""))).await, 200);
    assert!(connect(service.address, &new.file, None, &[]).await.is_err());

    // With a truncated file the old certificate stays in use, and the log and a metric report it.
    let certificate = std::fs::read(&own.certificate).unwrap();
    let key = std::fs::read(&own.key).unwrap();
    std::fs::write(&own.certificate, &certificate[..certificate.len() / 2]).unwrap();
    service.gateway.process.signal(Signal::HUP);
    let tls = [("listener", "s3")];
    WAIT.until("the metric reports it", async || service.metrics().await.1.value("cairn_tls_stale", &tls) == 1.0).await;
    let log = WAIT.until("it is logged", async || Some(service.log()).filter(|log| log.contains("cannot reload"))).await;
    assert!(log.contains("ERROR") && log.contains("cannot reload the TLS certificates; keeping the previous ones"), "{log}");
    connect(service.address, &old.file, None, &[]).await.unwrap();

    // A certificate from another CA is loaded without a signal.
    replace(&own, &new.issue("service", Kind::Service));
    WAIT.until("the new one is in force", async || connect(service.address, &new.file, None, &[]).await.ok().map(drop)).await;
    assert!(connect(service.address, &old.file, None, &[]).await.is_err());
    assert_eq!(
        status_on(&mut begun, &service.root, &S3Request::new("HEAD", path("photos", ""))).await,
        200,
        "what was open goes on"
    );
    let exposed = service.metrics().await.1;
    assert_eq!(exposed.value("cairn_tls_stale", &tls), 0.0);
    assert!(exposed.value("cairn_tls_reloads_total", &[tls[0], ("result", "failed")]) >= 1.0);
    assert_eq!(exposed.value("cairn_tls_reloads_total", &[tls[0], ("result", "replaced")]), 1.0);
    assert!(exposed.value("cairn_tls_not_after_seconds", &tls) > 2e9);

    // SIGHUP reloads at once.
    std::fs::write(&own.certificate, certificate).unwrap();
    std::fs::write(&own.key, key).unwrap();
    service.gateway.process.signal(Signal::HUP);
    WAIT.until("the old one is in force", async || connect(service.address, &old.file, None, &[]).await.ok().map(drop)).await;
    drop(begun);
    service.stop();
}

/// The documented command creates a certificate that strict clients accept. They reject a CA certificate on a server.
#[tokio::test]
async fn the_documented_certificate_command_works() {
    const PAGE: &str = include_str!("../../../../docs/how-to/tls.md");
    let section = PAGE.split_once("\n## HTTPS\n").unwrap().1;
    let line: String = section
        .lines()
        .skip_while(|line| !line.starts_with("    openssl req -x509 "))
        .scan(true, |goes_on, line| std::mem::replace(goes_on, line.ends_with('\\')).then(|| format!("{line}\n")))
        .collect();
    let directory = tempfile::tempdir().unwrap();
    let made = std::process::Command::new("sh").args(["-c", &line]).current_dir(directory.path()).output().unwrap();
    assert!(made.status.success(), "{line}{}", String::from_utf8_lossy(&made.stderr));
    let own = Files { certificate: directory.path().join("chain.pem"), key: directory.path().join("key.pem") };
    let service = start(&own, &[]);
    let mut connection = BufReader::new(connect(service.address, &own.certificate, None, &[]).await.unwrap());
    assert_eq!(status_on(&mut connection, &service.root, &S3Request::new("GET", "/")).await, 200);
}

#[tokio::test]
async fn http2_is_negotiated_with_alpn() {
    let directory = tempfile::tempdir().unwrap();
    let ca = Ca::new(directory.path(), "ca");
    let own = ca.issue("service", Kind::Service);
    let service = start(&own, &[]);
    let agreed = |stream: &TlsStream<TcpStream>| {
        let protocol = stream.get_ref().1.alpn_protocol().map(|protocol| String::from_utf8_lossy(protocol).into_owned());
        protocol.unwrap_or_default()
    };
    for (offered, expected) in [(&["http/1.1"][..], "http/1.1"), (&[], ""), (&["http/1.1", "h2"], "h2")] {
        let stream = connect(service.address, &ca.file, None, offered).await.unwrap();
        assert_eq!(agreed(&stream), expected, "{offered:?}");
    }
    let stream = connect(service.address, &ca.file, None, &["h2"]).await.unwrap();
    let mut connection = http2::Connection::over(stream).await.unwrap();
    let send = |request: S3Request| service.root.signed(&request);
    assert_eq!(connection.send(&send(S3Request::new("PUT", path("photos", "")))).await.unwrap().status, 200);
    let body: Vec<u8> = (0..3_000_000u32).map(|number| number.to_le_bytes()[0]).collect();
    assert_eq!(connection.send(&send(S3Request::new("PUT", path("photos", "k")).body(body.clone()))).await.unwrap().status, 200);
    let many = (0..20).map(|_| {
        let mut connection = connection.clone();
        let get = send(S3Request::new("GET", path("photos", "k")));
        async move { connection.send(&get).await.unwrap() }
    });
    for response in futures::future::join_all(many).await {
        assert!(response.status == 200 && response.body == body);
    }
    drop(connection);

    let without = start(&own, &["--http2", "false"]);
    let stream = connect(without.address, &ca.file, None, &["h2", "http/1.1"]).await.unwrap();
    assert_eq!(agreed(&stream), "http/1.1");
}
