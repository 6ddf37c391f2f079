//! HTTP/1.1 connections: limits, incomplete requests, reuse, `100 Continue` and shutdown.

use std::time::Duration;

use crate::common::{Fixture, WAIT, object, refused, small_limits};
use cairn_s3::{Config, Limits};
use cairn_testkit::s3_client::{BodyMode, S3Request, exchange, read_response};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpSocket, TcpStream};

struct Raw(BufReader<TcpStream>);

impl Raw {
    async fn connect(fixture: &Fixture) -> Self {
        Self(BufReader::new(TcpStream::connect(fixture.client.address).await.unwrap()))
    }

    async fn write(&mut self, bytes: &[u8]) {
        self.0.get_mut().write_all(bytes).await.unwrap();
    }

    async fn response(&mut self) -> cairn_testkit::s3_client::TestResponse {
        read_response(&mut self.0, false).await.unwrap()
    }

    /// Whether the server closes the connection without sending more.
    async fn is_closed(&mut self) -> bool {
        let mut rest = Vec::new();
        matches!(tokio::time::timeout(Duration::from_secs(10), self.0.read_to_end(&mut rest)).await, Ok(read) if rest.is_empty() || read.is_err())
    }
}

/// Opens an in-memory connection. Unlike a socket, it buffers exactly `bytes` bytes.
fn pipe(fixture: &Fixture, bytes: usize) -> tokio::io::DuplexStream {
    let (near, far) = tokio::io::duplex(bytes);
    tokio::spawn(cairn_s3::serve_connection(far, None, fixture.service.clone(), fixture.stop.subscribe()));
    near
}

fn head_end(request: &[u8]) -> usize {
    request.windows(4).position(|window| window == b"\r\n\r\n").unwrap() + 4
}

#[tokio::test]
async fn every_response_has_request_ids() {
    let fixture = Fixture::start().await;
    let mut seen = Vec::new();
    for request in
        [object("PUT", "k").body("x"), object("GET", "k"), object("GET", "none"), object("HEAD", "none"), object("DELETE", "k")]
    {
        let response = fixture.send(&request).await;
        let id = response.header("x-amz-request-id").unwrap().to_owned();
        assert_eq!(id.len(), 16);
        assert!(response.header("x-amz-id-2").is_some() && response.header("date").is_some());
        assert_eq!(response.header("server"), Some("Cairn"));
        if !response.body.is_empty() && response.status >= 400 {
            assert_eq!(response.element("RequestId"), Some(id.clone()));
            assert_eq!(response.element("Resource").as_deref(), Some("/bucket/none"));
        }
        assert!(!seen.contains(&id));
        seen.push(id);
    }
    let head = fixture.send(&object("HEAD", "none")).await;
    assert_eq!((head.status, head.body.len()), (404, 0));
}

#[tokio::test]
async fn connection_is_reused_after_an_error() {
    let fixture = Fixture::start().await;
    let mut raw = Raw::connect(&fixture).await;
    // The body of a rejected request is drained, so that it is not parsed as the next request.
    let smuggled = fixture.client.signed(&object("PUT", "smuggled").body("x"));
    let refused_put = fixture.client.with_key("NOBODY", "x").signed(&object("PUT", "k").body(smuggled));
    for _ in 0..3 {
        raw.write(&refused_put).await;
        assert_eq!(raw.response().await.code(), "InvalidAccessKeyId");
    }
    raw.write(&fixture.client.signed(&object("PUT", "k").body("x"))).await;
    assert_eq!(raw.response().await.status, 200);
    // This body arrives after its request was rejected.
    let late = fixture.client.with_key("NOBODY", "x").signed(&object("PUT", "k").body(vec![0; 40_000]));
    raw.write(&late[..head_end(&late)]).await;
    assert_eq!(raw.response().await.code(), "InvalidAccessKeyId");
    raw.write(&late[head_end(&late)..]).await;
    // Two pipelined requests.
    let get = fixture.client.signed(&object("GET", "k"));
    raw.write(&[get.clone(), get].concat()).await;
    assert_eq!((raw.response().await.text(), raw.response().await.text()), ("x".into(), "x".into()));
    assert_eq!(fixture.outcome(&object("GET", "smuggled")).await, refused(404, "NoSuchKey"));
}

#[tokio::test]
async fn draining_a_rejected_body_is_bounded() {
    let fixture = Fixture::start().await;
    let client = fixture.client.with_key("NOBODY", "x");
    let whole = client.signed(&object("PUT", "k").body(vec![0; 1 << 20]).mode(BodyMode::Unsigned));
    let mut raw = Raw::connect(&fixture).await;
    // The response arrives without the body being sent.
    raw.write(&whole[..head_end(&whole) + 10]).await;
    assert_eq!(raw.response().await.code(), "InvalidAccessKeyId");
    assert!(raw.is_closed().await);
}

#[tokio::test]
async fn continue_is_sent_only_after_authorization() {
    let fixture = Fixture::start().await;
    let request = |client: &cairn_testkit::s3_client::S3Client, body: &str| {
        client.signed(&object("PUT", "k").body(body).header("expect", "100-continue"))
    };
    let allowed = request(&fixture.client, "hello");
    let mut raw = Raw::connect(&fixture).await;
    raw.write(&allowed[..head_end(&allowed)]).await;
    let mut continued = [0; 25];
    raw.0.read_exact(&mut continued).await.unwrap();
    assert_eq!(&continued, b"HTTP/1.1 100 Continue\r\n\r\n");
    raw.write(b"hello").await;
    let response = raw.response().await;
    assert_eq!((response.status, response.header("connection")), (200, None));

    fixture.add_key("READER", Vec::new()).await;
    for client in [fixture.client.with_key("NOBODY", "x"), fixture.client_of("READER")] {
        let denied = request(&client, "hello");
        let mut raw = Raw::connect(&fixture).await;
        raw.write(&denied[..head_end(&denied)]).await;
        let mut first = [0; 12];
        raw.0.read_exact(&mut first).await.unwrap();
        assert_eq!(&first, b"HTTP/1.1 403");
    }
    // The request is rejected before `100 Continue`, so the connection closes. botocore would misread the next response.
    let response = exchange(fixture.client.address, &request(&fixture.client, ""), false).await.unwrap();
    assert_eq!((response.status, response.header("connection")), (200, Some("close")));
}

#[tokio::test]
async fn stalled_requests_time_out() {
    let fixture = Fixture::start().await;
    fixture.put("k", "old").await;
    let whole = fixture.client.signed(&object("PUT", "k").body("hello"));
    // Incomplete headers.
    let mut raw = Raw::connect(&fixture).await;
    raw.write(&whole[..40]).await;
    assert!(raw.is_closed().await || raw.0.buffer().starts_with(b"HTTP/1.1 408"));
    // An incomplete body gets an error, and the connection closes.
    let mut raw = Raw::connect(&fixture).await;
    raw.write(&whole[..whole.len() - 1]).await;
    assert_eq!(raw.response().await.code(), "RequestTimeout");
    // The client disconnects in the middle of the body.
    let mut raw = Raw::connect(&fixture).await;
    raw.write(&whole[..whole.len() - 1]).await;
    raw.0.get_mut().shutdown().await.unwrap();
    drop(raw);
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert_eq!(fixture.get("k").await.text(), "old");
}

#[tokio::test]
async fn request_headers_are_limited() {
    let fixture = Fixture::start().await;
    let send = |request: String| {
        let address = fixture.client.address;
        async move { exchange(address, request.as_bytes(), false).await.map(|response| response.status) }
    };
    let many: String = (0..600).fold(String::new(), |text, number| format!("{text}x-{number}: 1\r\n"));
    assert_eq!(send(format!("GET / HTTP/1.1\r\nhost: a\r\n{many}\r\n")).await.unwrap(), 431);
    assert!(matches!(
        send(format!("GET / HTTP/1.1\r\nhost: a\r\nx: {}\r\n\r\n", "y".repeat(100_000))).await,
        Ok(431 | 400) | Err(_)
    ));
    assert!(matches!(
        send(format!("GET /{} HTTP/1.1\r\nhost: a\r\n\r\n", "y".repeat(70_000))).await,
        Ok(414 | 431 | 400) | Err(_)
    ));
    for bad in ["nonsense\r\n\r\n", "GET / HTTP/1.1\r\nbad header\r\n\r\n", "GET /\u{1} HTTP/1.1\r\n\r\n"] {
        assert_eq!(send(bad.to_owned()).await.unwrap(), 400, "{bad}");
    }
    assert_eq!(
        send("PUT /bucket/k HTTP/1.1\r\nhost: a\r\ncontent-length: 1\r\ncontent-length: 2\r\n\r\nx".to_owned()).await.unwrap(),
        400
    );
    assert_eq!(send("PATCH /bucket/k HTTP/1.1\r\nhost: a\r\n\r\n".to_owned()).await.unwrap(), 405);
    let parameters = "a=b&".repeat(100);
    assert_eq!(send(format!("GET /?{parameters} HTTP/1.1\r\nhost: a\r\n\r\n")).await.unwrap(), 400);
    // The server still works.
    assert_eq!(fixture.put("k", "x").await.status, 200);
}

#[tokio::test]
async fn request_needs_exactly_one_host() {
    let fixture = Fixture::start().await;
    for (version, hosts, status) in
        [("1.1", "", 400), ("1.1", "host: a\r\nhost: a\r\n", 400), ("1.1", "host: a\r\n", 403), ("1.0", "", 403)]
    {
        let request = format!("GET /bucket HTTP/{version}\r\n{hosts}\r\n");
        let response = exchange(fixture.client.address, request.as_bytes(), false).await.unwrap();
        assert_eq!(response.status, status, "{version} {hosts}: {}", response.text());
    }
}

/// The rest of a rejected body must not start the header timeout of a next request.
#[tokio::test]
async fn connection_may_idle_after_a_rejected_body() {
    let fixture = Fixture::start().await;
    let refused_put = fixture.client.with_key("NOBODY", "x").signed(&object("PUT", "k").body(vec![0; 40_000]));
    let mut raw = Raw::connect(&fixture).await;
    raw.write(&refused_put[..head_end(&refused_put) + 10]).await;
    assert_eq!(raw.response().await.code(), "InvalidAccessKeyId");
    raw.write(&refused_put[head_end(&refused_put) + 10..]).await;
    tokio::time::sleep(small_limits().header_timeout + Duration::from_millis(500)).await;
    raw.write(&fixture.client.signed(&object("GET", "none"))).await;
    assert_eq!(raw.response().await.status, 404);
}

/// Starting a form upload needs no credentials.
#[tokio::test]
async fn unauthenticated_forms_are_limited_and_time_out() {
    let limits = Limits {
        requests_max: 16,
        header_timeout: Duration::from_secs(4),
        body_idle_timeout: Duration::from_secs(60),
        ..small_limits()
    };
    let fixture = Fixture::with(Config { limits, ..Config::default() }).await;
    let begun =
        "POST /none HTTP/1.1\r\nhost: a\r\ncontent-type: multipart/form-data; boundary=B\r\ncontent-length: 999\r\n\r\n--B\r\n";
    let mut silent = Vec::new();
    for number in 1..=2 {
        let mut raw = Raw::connect(&fixture).await;
        raw.write(begun.as_bytes()).await;
        WAIT.until("the request is running", async || fixture.service.running() == number).await;
        silent.push(raw);
    }
    let mut third = Raw::connect(&fixture).await;
    third.write(begun.as_bytes()).await;
    assert_eq!(third.response().await.code(), "SlowDown");
    for mut raw in silent {
        assert_eq!(raw.response().await.code(), "RequestTimeout");
    }
}

#[tokio::test]
async fn content_length_is_required_unless_the_body_is_only_chunked() {
    let fixture = Fixture::start().await;
    let chunked = object("PUT", "k").header("transfer-encoding", "gzip, chunked").mode(BodyMode::Unsigned);
    let mut request = fixture.client.signed(&chunked);
    request.extend_from_slice(b"5\r\nhello\r\n0\r\n\r\n");
    let response = fixture.client.send_raw(&request, false).await.unwrap();
    assert_eq!((response.status, response.code()), refused(411, "MissingContentLength"));
    let large = object("PUT", "k").header("content-length", "1048577");
    assert_eq!(fixture.outcome(&large).await, refused(400, "EntityTooLarge"));
}

/// Object data counts only with its buffered part, but an XML document counts in full.
#[tokio::test]
async fn xml_bodies_reserve_their_full_length() {
    const LENGTH: usize = 1 << 20;
    let limits = Limits { body_bytes_max: 3 * LENGTH as u64 / 2, body_idle_timeout: Duration::from_secs(60), ..small_limits() };
    let fixture = Fixture::with(Config { limits, ..Config::default() }).await;
    let window = small_limits().body_share_bytes();
    let list = |body: Vec<u8>| object("POST", "k").query("uploadId", "0".repeat(32)).body(body);
    for (request, held) in [(object("PUT", "k").body(vec![b' '; LENGTH]), window), (list(vec![b' '; LENGTH]), LENGTH as u64)] {
        let slow = fixture.client.signed(&request);
        let mut raw = Raw::connect(&fixture).await;
        raw.write(&slow[..slow.len() - 1]).await;
        WAIT.until("the memory is reserved", async || fixture.service.body_bytes() == held).await;
        if held == LENGTH as u64 {
            // A second large document does not fit, but a small one does.
            assert_eq!(fixture.outcome(&list(vec![b' '; LENGTH])).await, refused(503, "SlowDown"));
            assert_eq!(fixture.outcome(&list(vec![b' '; 10])).await, refused(400, "MalformedXML"));
        }
        drop(raw);
        WAIT.until("the memory is released", async || fixture.service.body_bytes() == 0).await;
    }
}

#[tokio::test]
async fn excess_requests_get_slow_down() {
    let wait = Duration::from_millis(200);
    let limits = Limits { requests_max: 1, request_wait_max: wait, body_idle_timeout: Duration::from_secs(60), ..small_limits() };
    let fixture = Fixture::with(Config { limits, ..Config::default() }).await;
    let slow = fixture.client.signed(&object("PUT", "k").body("hello"));
    let mut raw = Raw::connect(&fixture).await;
    raw.write(&slow[..slow.len() - 1]).await;
    WAIT.until("the request is running", async || fixture.service.running() == 1).await;
    let start = tokio::time::Instant::now();
    let response = fixture.get("k").await;
    assert_eq!((response.status, response.code(), response.header("retry-after")), (503, "SlowDown".into(), Some("1")));
    assert!(start.elapsed() >= wait, "it was not waited for");
    // A queued request runs once there is capacity.
    let waiting = tokio::spawn({
        let client = fixture.client.clone();
        let get = object("HEAD", "none");
        async move { client.send(&get).await.unwrap().status }
    });
    WAIT.until("the request is queued", async || fixture.service.waiting() == 1 || waiting.is_finished()).await;
    raw.write(b"o").await;
    assert_eq!(raw.response().await.status, 200);
    assert!(matches!(waiting.await.unwrap(), 404 | 503));
    assert_eq!(fixture.get("k").await.text(), "hello");
    assert_eq!((fixture.service.running(), fixture.service.waiting(), fixture.service.body_bytes()), (0, 0, 0));
}

fn timeouts(fixture: &Fixture, kind: &str) -> u64 {
    fixture.service.metrics().timeouts().find(|(name, _)| *name == kind).unwrap().1
}

/// An occasional byte avoids the stall timeout but not the minimum rate, in either direction.
#[tokio::test]
async fn client_below_the_minimum_rate_times_out() {
    let limits = Limits { body_rate_min: 1 << 20, ..small_limits() };
    let fixture = Fixture::with(Config { limits, ..Config::default() }).await;
    fixture.put("large", vec![7; 1 << 20]).await;
    let put = fixture.client.signed(&object("PUT", "k").body(vec![7; 1 << 20]));
    let mut writer = Raw::connect(&fixture).await;
    writer.write(&put[..head_end(&put)]).await;
    let dripping = async {
        for byte in put[head_end(&put)..].chunks(1) {
            tokio::time::sleep(Duration::from_millis(100)).await;
            if writer.0.get_mut().write_all(byte).await.is_err() || timeouts(&fixture, "body") > 0 {
                break;
            }
        }
        writer.response().await.code()
    };
    let code = tokio::time::timeout(Duration::from_secs(60), dripping).await.unwrap();
    assert_eq!((code.as_str(), timeouts(&fixture, "body")), ("RequestTimeout", 1));

    // The client reads nothing of a response that exceeds the kernel's buffers.
    let get = fixture.client.signed(&object("GET", "large"));
    let mut reader = Raw::connect(&fixture).await;
    for _ in 0..64 {
        reader.write(&get).await;
    }
    WAIT.until("the slow reader times out", async || timeouts(&fixture, "reader") == 1).await;
    WAIT.until("nothing runs", async || fixture.service.running() == 0).await;
}

#[tokio::test]
async fn idle_and_header_timeouts_are_separate() {
    let limits = Limits {
        idle_timeout: Duration::from_millis(300),
        header_timeout: Duration::from_secs(2),
        body_idle_timeout: Duration::from_secs(60),
        drain_timeout: Duration::from_secs(60),
        ..small_limits()
    };
    let fixture = Fixture::with(Config { limits, ..Config::default() }).await;
    let get = fixture.client.signed(&object("GET", "none"));
    let mut raw = Raw::connect(&fixture).await;
    for _ in 0..3 {
        raw.write(&get[..10]).await;
        // This exceeds the idle timeout, but the connection is not idle.
        tokio::time::sleep(Duration::from_millis(500)).await;
        raw.write(&get[10..]).await;
        assert_eq!(raw.response().await.status, 404);
    }
    assert!(raw.is_closed().await);
    assert_eq!(timeouts(&fixture, "head"), 0, "an idle close is not counted as a timeout");
    let mut raw = Raw::connect(&fixture).await;
    raw.write(&get).await;
    raw.response().await;
    raw.write(&get[..10]).await;
    assert!(raw.is_closed().await);
    assert_eq!(timeouts(&fixture, "head"), 1);
    // The timeouts also apply after a request that outlasted both.
    let put = fixture.client.signed(&object("PUT", "k").body("hello"));
    let mut raw = Raw::connect(&fixture).await;
    raw.write(&put[..put.len() - 1]).await;
    tokio::time::sleep(Duration::from_millis(2500)).await;
    raw.write(b"o").await;
    assert_eq!(raw.response().await.status, 200);
    assert!(raw.is_closed().await);
    // They also apply after a body that arrived once its request was rejected.
    let late = fixture.client.with_key("NOBODY", "x").signed(&object("PUT", "k").body(vec![0; 40_000]));
    let mut raw = Raw::connect(&fixture).await;
    for _ in 0..2 {
        raw.write(&late[..head_end(&late)]).await;
        tokio::time::sleep(Duration::from_millis(1500)).await;
        assert_eq!(raw.response().await.code(), "InvalidAccessKeyId");
        raw.write(&late[head_end(&late)..]).await;
    }
    assert!(raw.is_closed().await);
}

/// A response is complete long before a slow client has read it. The connection is not idle until then.
#[tokio::test]
async fn slow_reader_receives_the_whole_response() {
    const MEBIBYTE: u64 = 1 << 20;
    let limits = Limits {
        idle_timeout: Duration::from_millis(300),
        body_idle_timeout: Duration::from_secs(60),
        object_bytes_max: 16 * MEBIBYTE,
        put_bytes_max: 16 * MEBIBYTE,
        ..small_limits()
    };
    let fixture = Fixture::with(Config { limits, ..Config::default() }).await;
    // The kernel's buffer size is unknown, so try several sizes. For one of them, the last write blocks.
    let objects = (2..24).map(|half| (format!("k{half}"), half * (MEBIBYTE as usize / 2)));
    // The uploads come first, because they keep the only thread busy.
    for (name, length) in objects.clone() {
        fixture.put(&name, vec![7; length]).await;
    }
    let readers = objects.map(|(name, length)| {
        let fixture = &fixture;
        async move {
            let socket = TcpSocket::new_v4().unwrap();
            socket.set_recv_buffer_size(4096).unwrap();
            let mut raw = Raw(BufReader::new(socket.connect(fixture.client.address).await.unwrap()));
            raw.write(&fixture.client.signed(&object("GET", &name))).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
            let response = read_response(&mut raw.0, false).await;
            assert_eq!(response.map(|response| response.body.len()).ok(), Some(length));
        }
    });
    futures::future::join_all(readers).await;
}

#[tokio::test]
async fn large_response_holds_its_permit_until_it_is_read() {
    let limits = Limits { body_idle_timeout: Duration::from_secs(60), ..small_limits() };
    let fixture = Fixture::with(Config { limits, ..Config::default() }).await;
    for number in 0..50 {
        fixture.put(&format!("{number:&<1000}"), "").await;
    }
    fixture.put("large", vec![7; 500_000]).await;
    let list = S3Request::new("GET", "/bucket");
    let unauthenticated = fixture.client.with_key("NOBODY", "x");
    for (client, request, status, permits) in
        [(&fixture.client, &list, 200, 1), (&fixture.client, &object("GET", "large"), 200, 1), (&unauthenticated, &list, 403, 0)]
    {
        let mut near = BufReader::new(pipe(&fixture, 64));
        near.write_all(&client.signed(request)).await.unwrap();
        near.fill_buf().await.unwrap();
        assert_eq!(fixture.service.running(), permits);
        assert_eq!(read_response(&mut near, false).await.unwrap().status, status);
        WAIT.until("its permit is released", async || fixture.service.running() == 0).await;
    }
}

/// Each request is rejected before its body ends, with a response that has no body.
#[tokio::test]
async fn unread_pipelined_responses_are_bounded() {
    const COUNT: usize = 5000;
    let request =
        b"HEAD /bucket HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n1\r\na\r\n1\r\nb\r\n1\r\nc\r\n0\r\n\r\n";
    let limits = Limits { body_idle_timeout: Duration::from_secs(60), ..small_limits() };
    let fixture = Fixture::with(Config { limits, ..Config::default() }).await;
    // From here on, time advances only when all tasks are idle.
    tokio::time::pause();
    for reads_at_last in [true, false] {
        let (reader, mut writer) = tokio::io::split(pipe(&fixture, 1024));
        let writing = tokio::spawn(async move { writer.write_all(&request.repeat(COUNT)).await });
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert!(!writing.is_finished(), "the server read every request although no response was read");
        assert_eq!(fixture.service.running(), 0);
        let mut reader = BufReader::new(reader);
        if reads_at_last {
            for _ in 0..COUNT {
                assert_eq!(read_response(&mut reader, true).await.unwrap().status, 403);
            }
        }
        assert_eq!(writing.await.unwrap().is_ok(), reads_at_last);
    }
    assert_eq!(timeouts(&fixture, "reader"), 1);
}

#[tokio::test]
async fn request_pipelined_after_a_blocked_response_is_served() {
    let limits = Limits { body_idle_timeout: Duration::from_secs(60), header_timeout: Duration::from_secs(60), ..small_limits() };
    let fixture = Fixture::with(Config { limits, ..Config::default() }).await;
    tokio::time::pause();
    let mut near = BufReader::new(pipe(&fixture, 400));
    let pipelined = format!("x{}", "GET / HTTP/1.1\r\nhost: a\r\n\r\n".repeat(2));
    for piece in ["PUT /bucket/k HTTP/1.1\r\nhost: a\r\ncontent-length: 1\r\n\r\n", &pipelined] {
        near.write_all(piece.as_bytes()).await.unwrap();
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    for _ in 0..3 {
        let response = tokio::time::timeout(Duration::from_secs(5), read_response(&mut near, false)).await;
        assert_eq!(response.unwrap().unwrap().status, 403);
    }
}

/// The first read never blocked, so no timer was started for it.
#[tokio::test]
async fn idle_timeout_applies_after_an_immediate_first_request() {
    let fixture = Fixture::start().await;
    tokio::time::pause();
    let mut near = pipe(&fixture, 4096);
    near.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
    let soon = small_limits().idle_timeout + Duration::from_secs(1);
    assert!(tokio::time::timeout(soon, near.read_to_end(&mut Vec::new())).await.unwrap().unwrap() > 0);
}

#[tokio::test]
async fn connections_per_source_are_limited() {
    let limits = Limits { connections_per_source_max: Some(2), ..small_limits() };
    let fixture = Fixture::with(Config { limits, ..Config::default() }).await;
    WAIT.until("the fixture's connection is closed", async || fixture.service.metrics().connections() == 0).await;
    let get = fixture.client.signed(&object("GET", "none"));
    let mut first = Raw::connect(&fixture).await;
    let mut second = Raw::connect(&fixture).await;
    for raw in [&mut first, &mut second] {
        raw.write(&get).await;
        assert_eq!(raw.response().await.status, 404);
    }
    assert!(Raw::connect(&fixture).await.is_closed().await);
    assert_eq!(fixture.service.metrics().connections_refused.get(), 1);
    drop(first);
    WAIT.until("it is closed", async || fixture.service.metrics().connections() == 1).await;
    assert_eq!(fixture.get("none").await.status, 404);
}

#[tokio::test]
async fn shutdown_lets_requests_finish() {
    let fixture = Fixture::start().await;
    let request = fixture.client.signed(&object("PUT", "k").body("hello"));
    let mut busy = Raw::connect(&fixture).await;
    busy.write(&request[..request.len() - 1]).await;
    let mut idle = Raw::connect(&fixture).await;
    idle.write(&fixture.client.signed(&object("GET", "none"))).await;
    idle.response().await;
    tokio::time::sleep(Duration::from_millis(50)).await;
    fixture.stop.send(true).unwrap();
    assert!(idle.is_closed().await);
    busy.write(b"o").await;
    let response = busy.response().await;
    assert_eq!((response.status, response.header("connection")), (200, Some("close")));
    tokio::time::timeout(Duration::from_secs(8), fixture.server).await.unwrap().unwrap();
    assert!(TcpStream::connect(fixture.client.address).await.is_err());
}

#[tokio::test]
async fn one_of_many_racing_writers_wins() {
    let fixture = Fixture::start().await;
    for round in 0..10 {
        let key = format!("k{round}");
        let writers = (0..16).map(|writer| {
            let request = object("PUT", &key).header("if-none-match", "*").body(writer.to_string());
            let client = fixture.client.clone();
            tokio::spawn(async move { client.send(&request).await.unwrap().status })
        });
        let outcomes: Vec<u16> = futures::future::join_all(writers).await.into_iter().map(Result::unwrap).collect();
        assert_eq!(outcomes.iter().filter(|status| **status == 200).count(), 1);
        assert_eq!(outcomes.iter().filter(|status| **status == 412).count(), 15);
    }
}

#[tokio::test]
async fn a_proxy_may_consume_a_signed_expect_header_and_no_other() {
    let fixture = Fixture::start().await;
    for (name, status) in [("expect", 200), ("cache-control", 403)] {
        let signed = fixture.client.signed(&object("PUT", "k").header(name, "100-continue").body("x"));
        let forwarded = String::from_utf8_lossy(&signed).replace(&format!("{name}: 100-continue\r\n"), "");
        assert!(forwarded.contains(&format!("{name};")) && !forwarded.contains("100-continue"), "{forwarded}");
        let mut proxy = Raw::connect(&fixture).await;
        proxy.write(forwarded.as_bytes()).await;
        assert_eq!(proxy.response().await.status, status, "{name}");
    }
}

/// The kernel's default send buffer would hide this client's progress for about 14 s at a time.
#[tokio::test]
async fn a_steady_slow_reader_gets_the_whole_object() {
    const LENGTH: usize = 6 << 20;
    const PIECE: usize = 8 << 10;
    const SLOW_PIECES: usize = 120;
    let limits = Limits { body_idle_timeout: Duration::from_secs(2), ..Limits::default() };
    let fixture = Fixture::with(Config { limits, ..Config::default() }).await;
    fixture.put("large", vec![7; LENGTH]).await;
    let mut reader = Raw::connect(&fixture).await;
    reader.write(&fixture.client.signed(&object("GET", "large"))).await;
    assert_eq!(read_response(&mut reader.0, true).await.unwrap().status, 200);
    let mut body = vec![0; LENGTH];
    for piece in body.chunks_mut(PIECE).take(SLOW_PIECES) {
        reader.0.read_exact(piece).await.unwrap();
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    reader.0.read_exact(&mut body[SLOW_PIECES * PIECE..]).await.unwrap();
    assert!(body == vec![7; LENGTH]);
    assert_eq!(timeouts(&fixture, "reader"), 0);
}
