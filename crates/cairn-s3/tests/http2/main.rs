//! HTTP/2 tests. This program also runs most of the HTTP/1.1 suite over HTTP/2.

#![allow(clippy::duplicate_mod, reason = "both test programs include the shared modules")]

#[path = "../suite/common.rs"]
mod common;

use std::time::Duration;

use cairn_s3::{Config, Http2Limits, Limits};
use cairn_testkit::s3_client::http2::{Connection, head_of, next_piece, read_response, request, send_all};
use cairn_testkit::s3_client::{BodyMode, S3Client, S3Request};
use common::{Fixture, IS_HTTP2, object, small_limits};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;

#[path = "../suite/configuration.rs"]
mod configuration;
#[path = "../suite/cors.rs"]
mod cors;
#[path = "../suite/forms.rs"]
mod forms;
#[path = "../suite/listings.rs"]
mod listings;
#[path = "../suite/multipart.rs"]
mod multipart;
#[path = "../suite/objects.rs"]
mod objects;
#[path = "../suite/observability.rs"]
mod observability;
#[path = "../suite/tagging.rs"]
mod tagging;
#[path = "../suite/unconfigured.rs"]
mod unconfigured;

/// The timeout for anything that is expected to happen.
const SOON: Duration = Duration::from_secs(30);

async fn open(fixture: &Fixture) -> Connection {
    const { assert!(IS_HTTP2) };
    Connection::open(fixture.client.address).await.unwrap()
}

fn signed(fixture: &Fixture, request: &S3Request) -> Vec<u8> {
    fixture.client.signed(request)
}

#[tokio::test]
async fn requests_share_a_connection_and_a_slow_one_stops_none() {
    let fixture = Fixture::start().await;
    let mut connection = open(&fixture).await;
    // A request whose body stalls.
    let (head, body) = request(&signed(&fixture, &object("PUT", "slow").body("hello"))).unwrap();
    let (slow, mut sending) = connection.begin(head, true).await.unwrap();
    sending.send_data(body.slice(..4), false).unwrap();
    // A response that is never read.
    fixture.put("large", vec![7; 1 << 20]).await;
    let (head, _) = request(&signed(&fixture, &object("GET", "large"))).unwrap();
    let (unread, _) = connection.begin(head, false).await.unwrap();
    let unread = unread.await.unwrap();
    for number in 0..50 {
        let key = format!("k{number}");
        let put = signed(&fixture, &object("PUT", &key).body(key.clone()));
        assert_eq!(connection.send(&put).await.unwrap().status, 200);
    }
    let many = (0..50).map(|number| {
        let mut connection = connection.clone();
        let get = signed(&fixture, &object("GET", &format!("k{number}")));
        async move { connection.send(&get).await.unwrap().text() }
    });
    let texts = futures::future::join_all(many).await;
    assert_eq!(texts, (0..50).map(|number| format!("k{number}")).collect::<Vec<_>>());
    // The stalled upload gets an error, and the connection stays usable.
    let response = read_response(slow).await.unwrap();
    assert_eq!((response.status, response.code()), (400, "RequestTimeout".to_owned()));
    assert_eq!(connection.send(&signed(&fixture, &object("GET", "slow"))).await.unwrap().status, 404);
    // The same holds for the stalled download.
    let mut body = unread.into_body();
    let mut read = 0;
    let broken = tokio::time::timeout(SOON, async {
        tokio::time::sleep(Duration::from_secs(2)).await;
        loop {
            match next_piece(&mut body).await {
                Ok(Some(piece)) => read += piece.len(),
                Ok(None) => break false,
                Err(_) => break true,
            }
        }
    });
    assert!(broken.await.unwrap() && read < 1 << 20, "{read} bytes");
    assert_eq!(connection.send(&signed(&fixture, &object("GET", "k1"))).await.unwrap().text(), "k1");
}

#[tokio::test]
async fn continue_is_sent_only_after_authorization() {
    let fixture = Fixture::start().await;
    fixture.add_key("READER", Vec::new()).await;
    let mut connection = open(&fixture).await;
    let put = object("PUT", "k").body("hello").header("expect", "100-continue");
    let (head, body) = request(&signed(&fixture, &put)).unwrap();
    let (mut pending, mut sending) = connection.begin(head, true).await.unwrap();
    let reported = std::future::poll_fn(|context| pending.poll_informational(context));
    let reported = tokio::time::timeout(SOON, reported).await.unwrap().unwrap().unwrap();
    assert_eq!(reported.status(), 100);
    send_all(&mut sending, body).await.unwrap();
    assert_eq!(read_response(pending).await.unwrap().status, 200);

    for client in [fixture.client.with_key("NOBODY", "x"), fixture.client_of("READER")] {
        let (head, _) = request(&client.signed(&put)).unwrap();
        let (mut pending, _sending) = connection.begin(head, true).await.unwrap();
        let mut is_continued = false;
        let response = std::future::poll_fn(|context| {
            is_continued |= matches!(pending.poll_informational(context), std::task::Poll::Ready(Some(Ok(_))));
            std::pin::Pin::new(&mut pending).poll(context)
        });
        let response = tokio::time::timeout(SOON, response).await.unwrap().unwrap();
        assert_eq!((response.status().as_u16(), is_continued), (403, false));
    }
}

#[tokio::test]
async fn rejected_body_is_reset_and_the_connection_survives() {
    let fixture = Fixture::start().await;
    let mut connection = open(&fixture).await;
    let refused =
        fixture.client.with_key("NOBODY", "x").signed(&object("PUT", "k").body(vec![0; 1 << 20]).mode(BodyMode::Unsigned));
    let (head, body) = request(&refused).unwrap();
    for _ in 0..20 {
        let (pending, mut sending) = connection.begin(head.clone(), true).await.unwrap();
        sending.send_data(body.slice(..1000), false).unwrap();
        // The response arrives without the body being sent. A simultaneous reset could make the client lose it (curl 7.88).
        assert_eq!(read_response(pending).await.unwrap().code(), "InvalidAccessKeyId");
        let reset = std::future::poll_fn(|context| sending.poll_reset(context));
        assert!(tokio::time::timeout(Duration::from_millis(50), reset).await.is_err());
        // A client that keeps sending eventually gets a reset with `NO_ERROR`.
        sending.send_data(body.slice(1000..), false).unwrap();
        let reset = std::future::poll_fn(|context| sending.poll_reset(context));
        assert_eq!(tokio::time::timeout(SOON, reset).await.unwrap().unwrap(), h2::Reason::NO_ERROR);
    }
    // The discarded data was returned to the connection window, so a body that needs the whole window succeeds.
    let whole = signed(&fixture, &object("PUT", "k").body(vec![1; 1 << 20]));
    assert_eq!(tokio::time::timeout(SOON, connection.send(&whole)).await.unwrap().unwrap().status, 200);
}

#[tokio::test]
async fn non_empty_xml_body_requires_content_length() {
    let fixture = Fixture::start().await;
    let mut connection = open(&fixture).await;
    for (document, status) in [("<CreateBucketConfiguration/>", 411), ("", 200)] {
        let (mut head, body) = request(&signed(&fixture, &S3Request::new("PUT", "/another").body(document))).unwrap();
        head.headers_mut().remove("content-length");
        let (pending, mut sending) = connection.begin(head, true).await.unwrap();
        sending.send_data(body, true).unwrap();
        assert_eq!(read_response(pending).await.unwrap().status, status);
    }
}

#[tokio::test]
async fn request_headers_are_limited() {
    let fixture = Fixture::start().await;
    let status = |bytes: Vec<u8>| {
        let address = fixture.client.address;
        async move { Connection::open(address).await.unwrap().send(&bytes).await.map(|response| response.status) }
    };
    let many: String = (0..600).fold(String::new(), |text, number| format!("{text}x-{number}: 1\r\n"));
    assert_eq!(status(format!("GET / HTTP/1.1\r\nhost: a\r\n{many}\r\n").into_bytes()).await.unwrap(), 431);
    let long = format!("GET / HTTP/1.1\r\nhost: a\r\nx: {}\r\n\r\n", "y".repeat(100_000));
    assert!(matches!(status(long.into_bytes()).await, Ok(431) | Err(_)));
    // RFC 9113, section 8.3.1: `:authority` and `Host` must match.
    let mut connection = open(&fixture).await;
    let (mut head, _) = request(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
    head.headers_mut().insert("host", "b".parse().unwrap());
    let (pending, _) = connection.begin(head, false).await.unwrap();
    assert_eq!(read_response(pending).await.unwrap().status, 400);
    // `Content-Length` does not match the body.
    let (head, _) = request(&signed(&fixture, &object("PUT", "k").body("hello"))).unwrap();
    let (pending, mut sending) = connection.begin(head, true).await.unwrap();
    sending.send_data("hello, and more".into(), true).unwrap();
    let outcome = read_response(pending).await;
    assert!(outcome.as_ref().map_or(true, |response| response.status == 400), "{outcome:?}");
    assert_eq!(fixture.get("k").await.status, 404);
}

#[tokio::test]
async fn excess_requests_get_slow_down_and_the_connection_survives() {
    let limits = Limits {
        requests_max: 1,
        requests_waiting_max: 1,
        request_wait_max: Duration::from_millis(200),
        body_idle_timeout: SOON,
        ..small_limits()
    };
    let fixture = Fixture::with(Config { limits, ..Config::default() }).await;
    let mut connection = open(&fixture).await;
    let (head, body) = request(&signed(&fixture, &object("PUT", "k").body("hello"))).unwrap();
    let (slow, mut sending) = connection.begin(head, true).await.unwrap();
    while fixture.service.running() == 0 {
        tokio::task::yield_now().await;
    }
    let get = signed(&fixture, &object("GET", "k"));
    // The first request is queued and times out, and the others are rejected at once. All get `Retry-After`.
    let many = (0..10).map(|_| {
        let mut connection = connection.clone();
        let get = get.clone();
        async move { connection.send(&get).await.unwrap() }
    });
    for response in futures::future::join_all(many).await {
        assert_eq!((response.status, response.code(), response.header("retry-after")), (503, "SlowDown".into(), Some("1")));
    }
    send_all(&mut sending, body).await.unwrap();
    assert_eq!(read_response(slow).await.unwrap().status, 200);
    assert_eq!(connection.send(&get).await.unwrap().text(), "hello");
}

#[tokio::test]
async fn stream_limit_is_advertised() {
    let http2 = Http2Limits { streams_max: 3, ..Http2Limits::default() };
    let fixture = Fixture::with(Config { limits: Limits { http2, ..small_limits() }, ..Config::default() }).await;
    let (sender, driving) = connect(&fixture).await;
    let mut sender = sender.ready().await.unwrap();
    let (head, _) = request(&signed(&fixture, &object("GET", "k"))).unwrap();
    let (pending, _) = sender.send_request(head, true).unwrap();
    pending.await.unwrap();
    assert_eq!(sender.current_max_send_streams(), 3);
    drop(sender);
    driving.abort();
}

/// Connects a client, and returns the task that reports how the connection ended.
async fn connect(fixture: &Fixture) -> (h2::client::SendRequest<bytes::Bytes>, JoinHandle<Result<(), h2::Error>>) {
    let stream = TcpStream::connect(fixture.client.address).await.unwrap();
    let (sender, connection) = h2::client::handshake(stream).await.unwrap();
    (sender, tokio::spawn(connection))
}

/// Whether the server ended the connection for abuse. Its `GOAWAY` is lost if the client was still writing.
async fn is_closed_for_abuse(driving: JoinHandle<Result<(), h2::Error>>) -> bool {
    let end = tokio::time::timeout(SOON, driving).await.unwrap().unwrap();
    end.is_err_and(|error| error.reason().is_none_or(|reason| reason == h2::Reason::ENHANCE_YOUR_CALM))
}

/// "Rapid reset" (CVE-2023-44487): each stream is reset right after its headers, before the request starts.
#[tokio::test]
async fn rapid_reset_closes_only_the_offending_connection() {
    let fixture = Fixture::start().await;
    let mut other = open(&fixture).await;
    let (sender, driving) = connect(&fixture).await;
    let (head, _) = request(&signed(&fixture, &object("PUT", "k").body("hello"))).unwrap();
    let mut sent = 0;
    for _ in 0..100_000 {
        let Ok(mut ready) = sender.clone().ready().await else { break };
        let Ok((_, mut stream)) = ready.send_request(head.clone(), false) else { break };
        stream.send_reset(h2::Reason::CANCEL);
        sent += 1;
        tokio::task::yield_now().await;
    }
    assert!(is_closed_for_abuse(driving).await && sent < 100_000, "{sent}");
    assert_eq!(fixture.service.running(), 0, "reset requests are dropped");
    assert_eq!(other.send(&signed(&fixture, &object("GET", "k"))).await.unwrap().status, 404);
}

/// The same for requests that have started, which `h2` does not count.
#[tokio::test]
async fn resetting_many_running_requests_closes_the_connection() {
    let http2 = Http2Limits { resets_max: 20, ..Http2Limits::default() };
    let fixture = Fixture::with(Config { limits: Limits { http2, ..small_limits() }, ..Config::default() }).await;
    let (sender, driving) = connect(&fixture).await;
    let (head, _) = request(&signed(&fixture, &object("PUT", "k").body("hello"))).unwrap();
    let mut taken_back = 0;
    while taken_back < 2000 && !driving.is_finished() {
        let Ok(mut ready) = sender.clone().ready().await else { break };
        let Ok((_, mut stream)) = ready.send_request(head.clone(), false) else { break };
        while fixture.service.running() == 0 && !driving.is_finished() {
            tokio::task::yield_now().await;
        }
        stream.send_reset(h2::Reason::CANCEL);
        while fixture.service.running() > 0 {
            tokio::task::yield_now().await;
        }
        taken_back += 1;
    }
    assert!((20..2000).contains(&taken_back), "{taken_back}");
    assert!(is_closed_for_abuse(driving).await);
}

/// A connection that writes raw frames, including those that no real client sends.
struct Frames(TcpStream);

impl Frames {
    async fn open(fixture: &Fixture) -> Self {
        let mut stream = TcpStream::connect(fixture.client.address).await.unwrap();
        stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
        let mut frames = Self(stream);
        frames.write(4, 0, 0, &[]).await.unwrap();
        frames
    }

    /// Writes a frame (RFC 9113, section 4.1).
    async fn write(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) -> std::io::Result<()> {
        let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
        let mut frame = length[1..].to_vec();
        frame.extend_from_slice(&[kind, flags]);
        frame.extend_from_slice(&stream.to_be_bytes());
        frame.extend_from_slice(payload);
        self.0.write_all(&frame).await
    }

    /// Repeats a frame until the server closes the connection. Returns how many were written.
    async fn flood(mut self, count_max: usize, kind: u8, flags: u8, stream: u32, payload: &[u8]) -> usize {
        for count in 0..count_max {
            let mut got = [0; 4096];
            let is_gone = matches!(self.0.try_read(&mut got), Ok(0));
            if is_gone || self.write(kind, flags, stream, payload).await.is_err() {
                return count;
            }
            tokio::task::yield_now().await;
        }
        count_max
    }

    /// Reads a frame and returns its type, flags, stream and payload.
    async fn read(&mut self) -> (u8, u8, u32, Vec<u8>) {
        let mut head = [0; 9];
        tokio::time::timeout(SOON, self.0.read_exact(&mut head)).await.unwrap().unwrap();
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
        let mut payload = vec![0; usize::try_from(length).unwrap()];
        tokio::time::timeout(SOON, self.0.read_exact(&mut payload)).await.unwrap().unwrap();
        (head[3], head[4], u32::from_be_bytes(head[5..9].try_into().unwrap()), payload)
    }

    /// Whether the server closes the connection before the timeout.
    async fn is_closed(&mut self) -> bool {
        let mut rest = Vec::new();
        tokio::time::timeout(SOON, self.0.read_to_end(&mut rest)).await.is_ok()
    }
}

/// "CONTINUATION flood" (CVE-2024-27316): a header block that never ends.
#[tokio::test]
async fn continuation_flood_closes_the_connection() {
    const HEADERS: u8 = 1;
    const CONTINUATION: u8 = 9;
    let fixture = Fixture::start().await;
    // `:method: GET` from the static table, followed by a never-indexed header.
    for piece in [&[][..], &b"\x00\x01x\x01y"[..]] {
        let mut frames = Frames::open(&fixture).await;
        frames.write(HEADERS, 0, 1, b"\x82").await.unwrap();
        let count = frames.flood(1_000_000, CONTINUATION, 0, 1, piece).await;
        assert!(count < 100_000, "{count} pieces of {} bytes", piece.len());
    }
    assert_eq!(fixture.put("k", "x").await.status, 200);
}

/// Clients keep sending until they see the rejection. That data is never an error, and it is returned to the connection window.
#[tokio::test]
async fn data_after_a_rejection_does_not_close_the_connection() {
    const DATA: u8 = 0;
    const HEADERS: u8 = 1;
    const RST_STREAM: u8 = 3;
    const PING: u8 = 6;
    const GOAWAY: u8 = 7;
    const WINDOW_UPDATE: u8 = 8;
    const REFUSED: u32 = 200;
    // Without draining, the late data arrives on closed streams.
    let limits = Limits { drain_timeout: Duration::ZERO, ..small_limits() };
    let fixture = Fixture::with(Config { limits, ..Config::default() }).await;
    let mut frames = Frames::open(&fixture).await;
    // `:method: PUT`, `:scheme: http`, `:path: /bucket/k`, `:authority: a`, `content-length: 8192` (RFC 7541, section 6.2.2).
    let head = b"\x02\x03PUT\x86\x04\x09/bucket/k\x01\x01a\x0f\x0d\x048192";
    let mut window = 65_535;
    let given_back = |payload: &[u8]| i64::from(u32::from_be_bytes(payload.try_into().unwrap()));
    for stream in (1..).step_by(2).take(REFUSED as usize) {
        frames.write(HEADERS, 4, stream, head).await.unwrap();
        loop {
            match frames.read().await {
                (RST_STREAM, _, of, reason) if of == stream => {
                    assert_eq!(reason, [0; 4], "no error");
                    break;
                }
                (WINDOW_UPDATE, _, 0, payload) => window += given_back(&payload),
                (kind, ..) => assert!(kind != GOAWAY && kind != RST_STREAM),
            }
        }
    }
    let body = [7; 8192];
    for stream in (1..).step_by(2).take(REFUSED as usize) {
        while window < 8192 {
            if let (WINDOW_UPDATE, _, 0, payload) = frames.read().await {
                window += given_back(&payload);
            }
        }
        window -= 8192;
        frames.write(DATA, 1, stream, &body).await.unwrap();
    }
    frames.write(PING, 0, 0, b"still on").await.unwrap();
    loop {
        match frames.read().await {
            (PING, 1, ..) => break,
            (kind, _, stream, payload) => assert!(kind != GOAWAY && kind != RST_STREAM, "{kind} {stream} {payload:?}"),
        }
    }
}

/// A client may open large windows and read nothing. The data buffered for all its streams together is bounded.
#[tokio::test]
async fn unread_response_data_is_bounded() {
    let limits = Limits { body_idle_timeout: SOON * 100, ..small_limits() };
    let fixture = Fixture::with(Config { limits, ..Config::default() }).await;
    fixture.put("k", vec![7; 200_000]).await;
    let (head, _) = request(&signed(&fixture, &object("GET", "k"))).unwrap();
    let stream = TcpStream::connect(fixture.client.address).await.unwrap();
    let mut builder = h2::client::Builder::new();
    builder.initial_window_size(1 << 24).initial_connection_window_size(1 << 30);
    let (mut sender, connection) = builder.handshake::<_, bytes::Bytes>(stream).await.unwrap();
    let mut connection = std::pin::pin!(connection);
    let (first, _) = sender.send_request(head.clone(), true).unwrap();
    let responses: Vec<_> = (1..120).map(|_| sender.send_request(head.clone(), true).unwrap()).collect();
    tokio::select! {
        ended = connection.as_mut() => panic!("{ended:?}"),
        response = first => assert_eq!(response.unwrap().status(), 200),
    }
    // The client now stops reading. 24 MB exceeds the kernel's buffers, so some requests keep running.
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert!(fixture.service.running() > 0);
    // Once the client reads again, everything arrives.
    let read = futures::future::join_all(responses.into_iter().map(|(pending, _)| read_response(pending)));
    let responses = tokio::select! {
        ended = connection => panic!("{ended:?}"),
        responses = tokio::time::timeout(SOON, read) => responses.unwrap(),
    };
    assert!(responses.into_iter().all(|response| response.unwrap().body.len() == 200_000));
}

/// Connects a client with this stream window.
async fn connect_with_window(fixture: &Fixture, bytes: u32) -> h2::client::SendRequest<bytes::Bytes> {
    let stream = TcpStream::connect(fixture.client.address).await.unwrap();
    let mut builder = h2::client::Builder::new();
    builder.initial_window_size(bytes).max_send_buffer_size(16 << 20);
    let (sender, connection) = builder.handshake(stream).await.unwrap();
    tokio::spawn(connection);
    sender
}

/// Errors need no credentials, so a client that reads none could cause any number of them.
#[tokio::test]
async fn unread_buffered_responses_hold_no_permits() {
    let limits = Limits { requests_max: 4, request_wait_max: SOON / 3, body_idle_timeout: SOON * 100, ..small_limits() };
    let fixture = Fixture::with(Config { limits, ..Config::default() }).await;
    let mut sender = connect_with_window(&fixture, 0).await;
    // Each error echoes its path, so together they exceed the connection's budget.
    let (head, _) = request(format!("GET /{} HTTP/1.1\r\nhost: a\r\n\r\n", "/".repeat(8000)).as_bytes()).unwrap();
    let mut unread_response = Vec::new();
    for _ in 0..100 {
        sender = sender.ready().await.unwrap();
        let (pending, _) = sender.send_request(head.clone(), true).unwrap();
        let response = pending.await;
        assert!(
            response
                .as_ref()
                .map_or_else(|error| error.is_reset() && unread_response.len() > 50, |response| response.status() == 400)
        );
        unread_response.push(response);
    }
    let free = async {
        while fixture.service.running() > 0 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(SOON, free).await.unwrap();
    assert_eq!(open(&fixture).await.send(&signed(&fixture, &object("GET", "k"))).await.unwrap().status, 404);
}

/// Whether the window opens to this size before the timeout.
async fn may_send(sending: &mut h2::SendStream<bytes::Bytes>, bytes: usize, slow_client: Duration) -> bool {
    sending.reserve_capacity(bytes);
    let opened = async {
        while sending.capacity() < bytes {
            std::future::poll_fn(|context| sending.poll_capacity(context)).await.unwrap().unwrap();
        }
    };
    tokio::time::timeout(slow_client, opened).await.is_ok()
}

/// The default window limits an upload to 256 KiB per round trip.
#[tokio::test]
async fn large_upload_gets_wide_windows() {
    let mut limits = Limits::default();
    // Enough for one connection.
    limits.http2.wide_windows_bytes_max = 8 << 20;
    let fixture = Fixture::with(Config { limits, ..Config::default() }).await;
    // `h2` reopens the window only after a third of it was read, so only 5.3 of 8 MiB are certain to be open for the next body.
    let put = request(&signed(&fixture, &object("PUT", "k").body(vec![1; 5 << 20]))).unwrap();
    // Uploads a body, and returns whether the window allowed all of it at once.
    let store = async |sender: &mut h2::client::SendRequest<bytes::Bytes>, slow_client| {
        let (head, body) = put.clone();
        *sender = sender.clone().ready().await.unwrap();
        let (pending, mut sending) = sender.send_request(head, false).unwrap();
        let is_wide = may_send(&mut sending, body.len(), slow_client).await;
        sending.send_data(body, true).unwrap();
        assert_eq!(pending.await.unwrap().status(), 200);
        is_wide
    };
    // An unauthenticated client gets no enlarged window.
    let mut unauthenticated = connect_with_window(&fixture, 1 << 20).await.ready().await.unwrap();
    let (head, _) = request(b"PUT /bucket/k HTTP/1.1\r\nhost: a\r\ncontent-length: 6291456\r\n\r\n").unwrap();
    let (pending, _sending) = unauthenticated.send_request(head, false).unwrap();
    assert_eq!(pending.await.unwrap().status(), 403);

    let mut first = connect_with_window(&fixture, 1 << 20).await;
    for _ in 0..3 {
        assert!(store(&mut first, SOON).await, "the window was not enlarged");
    }
    let mut second = connect_with_window(&fixture, 1 << 20).await;
    assert!(!store(&mut second, Duration::from_millis(300)).await, "there is memory for one");
    drop(first);
    let freed = async { while !store(&mut second, Duration::from_millis(300)).await {} };
    tokio::time::timeout(SOON, freed).await.expect("a closed connection did not release its window");
}

#[tokio::test]
async fn form_gets_wide_windows_only_after_authorization() {
    let fixture = Fixture::with(Config::default()).await;
    let mut sender = connect_with_window(&fixture, 1 << 20).await.ready().await.unwrap();
    let form = fixture.signed("k", "").file(vec![1; 6 << 20]).body();
    let post = S3Request::new("POST", "/bucket").header("content-type", "multipart/form-data; boundary=bOuNdArY").body(form);
    let (head, mut body) = request(&fixture.client.anonymous(&post)).unwrap();
    let (pending, mut sending) = sender.send_request(head, false).unwrap();
    for (bytes, slow_client, is_wide) in [(10, Duration::from_millis(500), false), (10_000, SOON, true)] {
        sending.send_data(body.split_to(bytes), false).unwrap();
        assert_eq!(may_send(&mut sending, body.len(), slow_client).await, is_wide);
    }
    sending.send_data(body, true).unwrap();
    assert_eq!(pending.await.unwrap().status(), 204);
}

#[tokio::test]
async fn unauthenticated_request_limit_sends_goaway_and_loses_no_request() {
    let http2 = Http2Limits { untrusted_requests_max: 20, ..Http2Limits::default() };
    let fixture = Fixture::with(Config { limits: Limits { http2, ..Limits::default() }, ..Config::default() }).await;
    let mut connection = open(&fixture).await;
    let (head, body) = request(&signed(&fixture, &object("PUT", "k").body("hello"))).unwrap();
    let (slow, mut sending) = connection.begin(head, true).await.unwrap();
    for _ in 0..100 {
        assert_eq!(connection.send(&signed(&fixture, &object("GET", "none"))).await.unwrap().status, 404);
    }
    let (head, _) = request(&fixture.client.anonymous(&object("GET", "none"))).unwrap();
    let mut count = 0;
    while let Ok((pending, _)) = connection.begin(head.clone(), false).await {
        assert_eq!(read_response(pending).await.unwrap().status, 403);
        count += 1;
        assert!(count <= 20);
    }
    send_all(&mut sending, body).await.unwrap();
    assert_eq!((count, read_response(slow).await.unwrap().status), (20, 200));

    // This client ignores `GOAWAY`.
    let mut frames = Frames::open(&fixture).await;
    for stream in (1..20_000).step_by(2) {
        if frames.write(1, 5, stream, b"\x02\x04HEAD\x86\x84\x01\x01a").await.is_err() {
            return;
        }
        tokio::task::yield_now().await;
    }
    panic!("the connection was never closed");
}

/// Data queued for a stream is released when the stream is reset.
#[tokio::test]
async fn reset_streams_release_their_send_budget() {
    let fixture = Fixture::start().await;
    fixture.put("large", vec![7; 1 << 20]).await;
    let mut connection = open(&fixture).await;
    let get = signed(&fixture, &object("GET", "large"));
    let (head, _) = request(&get).unwrap();
    for _ in 0..50 {
        let (pending, _) = connection.begin(head.clone(), false).await.unwrap();
        let mut body = pending.await.unwrap().into_body();
        assert!(next_piece(&mut body).await.unwrap().is_some());
        // Dropping the response resets the stream.
    }
    let whole = tokio::time::timeout(SOON, connection.send(&get)).await.unwrap().unwrap();
    assert_eq!(whole.body.len(), 1 << 20);
}

#[tokio::test]
async fn silent_connections_are_closed() {
    let limits = Limits { idle_timeout: Duration::from_millis(300), ..small_limits() };
    let fixture = Fixture::with(Config { limits, ..Config::default() }).await;
    // The cases are: no bytes, half a preface, no request, and incomplete headers.
    let mut silent = Frames(TcpStream::connect(fixture.client.address).await.unwrap());
    let mut half = Frames(TcpStream::connect(fixture.client.address).await.unwrap());
    half.0.write_all(b"PRI * HT").await.unwrap();
    let mut idle = Frames::open(&fixture).await;
    let mut begun = Frames::open(&fixture).await;
    begun.write(1, 0, 1, b"\x82").await.unwrap();
    for connection in [&mut silent, &mut half, &mut idle, &mut begun] {
        assert!(connection.is_closed().await);
    }
}

/// Encodes a header as an HPACK literal without indexing (RFC 7541, section 6.2.2).
fn literal(name: &str, value: &str) -> Vec<u8> {
    let mut bytes = vec![0];
    for text in [name, value] {
        // An integer with a 7-bit prefix (section 5.1).
        let mut length = text.len();
        if length < 127 {
            bytes.push(u8::try_from(length).unwrap());
        } else {
            bytes.push(127);
            length -= 127;
            while length >= 128 {
                bytes.push(u8::try_from(length % 128 + 128).unwrap());
                length /= 128;
            }
            bytes.push(u8::try_from(length).unwrap());
        }
        bytes.extend_from_slice(text.as_bytes());
    }
    bytes
}

/// A slow reader that keeps sending window updates gets its whole response, even during shutdown.
#[tokio::test]
async fn shutdown_does_not_truncate_a_response() {
    const DATA: u8 = 0;
    const HEADERS: u8 = 1;
    const PING: u8 = 6;
    const WINDOW_UPDATE: u8 = 8;
    const LENGTH: usize = 65_535 + (256 << 10);
    let fixture = Fixture::start().await;
    fixture.put("k", vec![7; LENGTH]).await;
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    // A small buffer keeps most of the response in the server's kernel.
    socket.set_recv_buffer_size(8 << 10).unwrap();
    let mut frames = Frames(socket.connect(fixture.client.address).await.unwrap());
    frames.0.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
    frames.write(4, 0, 0, &[]).await.unwrap();
    let (head, _) = request(&signed(&fixture, &object("GET", "k"))).unwrap();
    let mut fields = b"\x82\x86".to_vec();
    fields.extend(literal(":path", "/bucket/k"));
    fields.extend(literal(":authority", &fixture.client.host));
    for (name, value) in head.headers() {
        fields.extend(literal(name.as_str(), value.to_str().unwrap()));
    }
    frames.write(HEADERS, 5, 1, &fields).await.unwrap();
    // Read until the window is exhausted.
    let mut read = 0;
    while read < 65_535 {
        if let (DATA, _, 1, payload) = frames.read().await {
            read += payload.len();
        }
    }
    fixture.stop.send(true).unwrap();
    loop {
        if let (PING, 0, _, payload) = frames.read().await {
            frames.write(PING, 1, 0, &payload).await.unwrap();
            break;
        }
    }
    // Open the windows for the rest. The server can then finish before the client has read it.
    for stream in [0, 1] {
        frames.write(WINDOW_UPDATE, 0, stream, &(1u32 << 20).to_be_bytes()).await.unwrap();
    }
    while fixture.service.running() > 0 {
        tokio::task::yield_now().await;
    }
    for _ in 0..5 {
        tokio::time::sleep(Duration::from_millis(50)).await;
        let _ = frames.write(WINDOW_UPDATE, 0, 0, &1u32.to_be_bytes()).await;
    }
    let mut is_ended = false;
    while !is_ended {
        if let (DATA, flags, 1, payload) = frames.read().await {
            read += payload.len();
            is_ended = flags & 1 == 1;
        }
    }
    assert_eq!(read, LENGTH);
    drop(frames);
    tokio::time::timeout(SOON, fixture.server).await.unwrap().unwrap();
}

#[tokio::test]
async fn shutdown_lets_requests_finish() {
    let fixture = Fixture::start().await;
    let mut connection = open(&fixture).await;
    let (head, body) = request(&signed(&fixture, &object("PUT", "k").body("hello"))).unwrap();
    let (pending, mut sending) = connection.begin(head.clone(), true).await.unwrap();
    while fixture.service.running() == 0 {
        tokio::task::yield_now().await;
    }
    fixture.stop.send(true).unwrap();
    send_all(&mut sending, body).await.unwrap();
    let (response_head, _) = pending.await.unwrap().into_parts();
    assert_eq!(head_of(&http::Response::from_parts(response_head, ())).status, 200);
    drop((connection, sending));
    tokio::time::timeout(SOON, fixture.server).await.unwrap().unwrap();
    assert!(TcpStream::connect(fixture.client.address).await.is_err());
}

#[tokio::test]
async fn host_may_differ_from_the_authority_by_a_default_port() {
    let fixture = Fixture::start().await;
    let client = S3Client { host: "s3.test".to_owned(), ..fixture.client.clone() };
    let mut connection = open(&fixture).await;
    for (host, status) in [("s3.test:443", 200), ("s3.test:8443", 400)] {
        let (mut head, _) = request(&client.signed(&S3Request::new("GET", "/bucket"))).unwrap();
        head.headers_mut().insert("host", host.parse().unwrap());
        let (pending, _) = connection.begin(head, false).await.unwrap();
        assert_eq!(read_response(pending).await.unwrap().status, status, "{host}");
    }
}
