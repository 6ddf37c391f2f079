//! The port for load balancers: only they name a client, and no client chooses its own address.

use std::net::SocketAddr;
use std::time::Duration;

use cairn_s3::{Config, Limits, ProxyPort, Server, parse_network};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use crate::access::{allow, statement};
use crate::common::{Fixture, small_limits};

const BALANCER: &str = "127.0.0.2";
const OFFICE: &[u8] = b"PROXY TCP4 198.51.100.7 10.0.0.1 4711 443\r\n";
const STRANGER: &[u8] = b"PROXY TCP4 203.0.113.1 10.0.0.1 4711 443\r\n";
const GET: &[u8] = b"GET /bucket/k HTTP/1.1\r\nHost: localhost\r\n\r\n";
const FORWARDED_GET: &[u8] = b"GET /bucket/k HTTP/1.1\r\nHost: localhost\r\nX-Forwarded-For: 198.51.100.7\r\n\r\n";

/// A header of version 2 for the office, with its command, its protocol and this many bytes of extensions.
fn binary(command: u8, protocol: u8, padding: u16) -> Vec<u8> {
    let addresses = [198, 51, 100, 7, 10, 0, 0, 1, 18, 103, 1, 187];
    let padded = vec![0; padding.into()];
    [b"\r\n\r\n\0\r\nQUIT\n", &[command, protocol][..], &(12 + padding).to_be_bytes(), &addresses, &padded].concat()
}

struct Ports {
    fixture: Fixture,
    main: SocketAddr,
    proxied: SocketAddr,
}

/// The policy allows the office, and the network of the load balancer, which is also a trusted proxy.
async fn start(limits: Limits) -> Ports {
    let from = vec![parse_network(BALANCER).unwrap()];
    let fixture = Fixture::with(Config { trusted_proxies: from.clone(), limits, ..Config::default() }).await;
    fixture.put("k", "x").await;
    let condition = json!({"IpAddress": {"aws:SourceIp": ["198.51.100.0/24", "2001:db8::/32", BALANCER]}});
    fixture.set_policy(&[statement("Allow", "s3:GetObject", "/*", &condition)]).await;
    let first = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let main = first.local_addr().unwrap();
    let proxied = listener.local_addr().unwrap();
    let server = Server::new(fixture.service.clone()).with_proxy_protocol(ProxyPort { listener, from });
    tokio::spawn(server.run(first, fixture.stop.subscribe()));
    Ports { fixture, main, proxied }
}

/// Sends the bytes. Returns the response's status, or `None` if the connection is closed instead.
async fn send(from: &str, to: SocketAddr, parts: &[&[u8]]) -> (Option<u16>, TcpStream) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(format!("{from}:0").parse().unwrap()).unwrap();
    let mut stream = socket.connect(to).await.unwrap();
    let mut line = [0; 12];
    let _ = stream.write_all(&parts.concat()).await;
    let read = tokio::time::timeout(Duration::from_mins(1), stream.read_exact(&mut line)).await.expect("a response or the end");
    (read.ok().map(|_| std::str::from_utf8(&line[9..]).unwrap().parse().unwrap()), stream)
}

#[tokio::test]
async fn only_a_listed_load_balancer_names_the_client() {
    let Ports { fixture, main, proxied } = start(small_limits()).await;
    for (header, status) in [
        (OFFICE, Some(200)),
        (b"PROXY TCP6 2001:db8::1 2001:db8::2 4711 443\r\n", Some(200)),
        (b"PROXY TCP6 ::ffff:198.51.100.7 ::1 4711 443\r\n", Some(200)),
        (&binary(0x21, 0x11, 0), Some(200)),
        (&binary(0x21, 0x11, 4068), Some(200)),
        // The load balancer's own address does not count.
        (STRANGER, Some(403)),
        (b"PROXY UNKNOWN\r\n", Some(403)),
        (b"PROXY TCP4 127.0.0.2 127.0.0.1 4711 443\r\n", Some(403)),
        (&binary(0x20, 0x11, 0), Some(403)),
        (&binary(0x21, 0x12, 0), Some(403)),
        // A client's own header is part of its request.
        (&[STRANGER, OFFICE].concat(), Some(400)),
        (b"", None),
        (b"PROXY TCP4 198.51.100.7\r\n", None),
        (&[b"PROXY UNKNOWN ", &[b'x'; 200][..]].concat(), None),
        (&binary(0x21, 0x11, 4069), None),
    ] {
        assert_eq!(send(BALANCER, proxied, &[header, GET]).await.0, status, "{}", header.escape_ascii());
    }
    for header in [STRANGER, OFFICE] {
        assert_eq!(send(BALANCER, proxied, &[header, FORWARDED_GET]).await.0, Some(403), "the client is an unlisted proxy (A8)");
    }
    assert_eq!(send("127.0.0.3", proxied, &[OFFICE, GET]).await.0, None, "an unlisted address");
    assert_eq!(send(BALANCER, proxied, &[&OFFICE[..20]]).await.0, None, "an unfinished header");
    assert_eq!(fixture.service.metrics().proxy_protocol_rejected.get(), 6);
    assert_eq!(send(BALANCER, main, &[OFFICE, GET]).await.0, Some(400), "the main port reads no header");

    let elsewhere = json!({"NotIpAddress": {"aws:SourceIp": "198.51.100.0/24"}});
    fixture.set_policy(&[allow("s3:GetObject", "/*"), statement("Deny", "s3:GetObject", "/*", &elsewhere)]).await;
    assert_eq!(send(BALANCER, proxied, &[OFFICE, GET]).await.0, Some(200));
    assert_eq!(send(BALANCER, proxied, &[b"PROXY UNKNOWN\r\n", GET]).await.0, Some(403), "an unknown address escapes no Deny");
}

#[tokio::test]
async fn the_connection_limit_of_a_source_applies_to_the_client() {
    let ports = start(Limits { connections_per_source_max: Some(4), ..small_limits() }).await;
    let mut open = Vec::new();
    for _ in 0..4 {
        let (status, stream) = send(BALANCER, ports.proxied, &[STRANGER, GET]).await;
        assert_eq!(status, Some(403));
        open.push(stream);
    }
    assert_eq!(send(BALANCER, ports.proxied, &[STRANGER, GET]).await.0, None);
    assert_eq!(send(BALANCER, ports.proxied, &[OFFICE, GET]).await.0, Some(200));
}
