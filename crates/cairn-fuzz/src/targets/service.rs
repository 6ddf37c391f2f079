//! The whole S3 layer over an in-memory store: signed requests, raw bytes, and the resulting metrics and access log.

mod conversation;

use std::sync::Arc;
use std::time::Duration;

use cairn_metrics::{Exposition, Family, Kind};
use cairn_s3::observe::{AccessLog, AccessLogConfig, AccessLogFilter, AccessLogFormat};
use cairn_s3::{Config, GatewayParts, Limits, S3Service, serve_connection, serve_http2_connection};
use cairn_store::api::ObjectStore;
use cairn_testkit::exposition;
use cairn_testkit::s3_client::http2;
use cairn_testkit::s3_client::{BodyMode, Checksum, S3Client, S3Request, TestResponse, read_response};
use cairn_testkit::sim_environment::{SimClock, SimRandom, simulate};
use cairn_testkit::test_store::{ROOT, SECRET, TestStore};
use cairn_types::StoreFormat;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::sync::watch;

use crate::reader::Reader;
use crate::{Memory, Part, Target};

pub(super) const TARGET: Target = Target { name: "service", parts: PARTS, cost: 60 };

const PARTS: &[Part] = &[
    Part { name: "signed_requests", run: signed, seeds: signed_seeds, memory: Memory::AtMost(64 << 20) },
    Part { name: "raw_connection", run: raw, seeds: raw_seeds, memory: Memory::AtMost(64 << 20) },
    Part { name: "raw_http2_connection", run: raw_http2, seeds: raw_http2_seeds, memory: Memory::AtMost(64 << 20) },
    Part { name: "exposition", run: metrics, seeds: metrics_seeds, memory: Memory::PerByte(1024) },
    Part { name: "conversation", run: conversation::run, seeds: conversation::seeds, memory: Memory::AtMost(64 << 20) },
];

/// Longer than any request may take.
const HANG_TIMEOUT: Duration = Duration::from_secs(600);
/// Longer than any timeout of the service.
const RESPONSE_WAIT: Duration = Duration::from_secs(200);

const LOG_FIELDS: &str = "time log request_id remote operation method status error bucket key access_key_id user_agent received_bytes \
    sent_bytes duration_ms outcome slow client tenant tenant_id account user role session version_id admission_ms rate_limit_ms \
    catalog_ms zones_ms client_ms limit reason result";

type Lines = Arc<Mutex<Vec<String>>>;

/// A service with one bucket and one object.
struct Fixture {
    service: S3Service,
    client: S3Client,
    lines: Lines,
    form: AccessLogFormat,
    /// The ID of an open multipart upload.
    upload: String,
}

impl Fixture {
    async fn new(form: AccessLogFormat) -> Self {
        let clock = Arc::new(SimClock::new());
        let store = TestStore::with_root(clock.clone(), Arc::new(SimRandom::new(1)), StoreFormat::CURRENT).await.store;
        let mut fixture = Self::over(store, clock, form);
        let tag = "t=1";
        for request in [
            S3Request::new("PUT", "/bucket"),
            S3Request::new("PUT", "/bucket/a").header("x-amz-meta-m", "v").header("x-amz-tagging", tag).body("hello, world"),
            S3Request::new("PUT", "/bucket").query("cors", "").body(
                "<CORSConfiguration><CORSRule><AllowedOrigin>https://*.example</AllowedOrigin><AllowedMethod>GET</AllowedMethod>\
                 <AllowedHeader>x-*</AllowedHeader></CORSRule></CORSConfiguration>",
            ),
            S3Request::new("POST", "/bucket/h").query("uploads", ""),
        ] {
            let response = fixture.send(request).await;
            assert_eq!(response.status, 200);
            fixture.upload = response.element("UploadId").unwrap_or_default();
        }
        fixture.lines.lock().clear();
        fixture
    }

    /// Creates a service over a store that already knows [`ROOT`].
    fn over(store: Arc<dyn ObjectStore>, clock: Arc<SimClock>, form: AccessLogFormat) -> Self {
        // No threads, because simulated time would advance while a task waits for them.
        let sizes = Limits { part_bytes_min: 1, object_bytes_max: 1 << 20, put_bytes_max: 1 << 20, ..Limits::default() };
        let limits = Limits { digest_threads: Some(0), ..sizes };
        let config = Config { domains: vec!["s3.test".to_owned()], limits, ..Config::default() };
        let lines = Lines::default();
        let sink = lines.clone();
        let log = AccessLogConfig { which: AccessLogFilter::All, form, ..AccessLogConfig::default() };
        let access_log = Some(AccessLog::new(log, Box::new(move |line| sink.lock().push(line))));
        let parts = GatewayParts { access_log, ..GatewayParts::NONE };
        let service = S3Service::new(store, config, clock.clone(), &SimRandom::new(2), parts);
        let client = S3Client {
            address: ([127, 0, 0, 1], 80).into(),
            host: "s3.test".to_owned(),
            access_key_id: ROOT.to_owned(),
            secret_access_key: SECRET.to_owned(),
            region: "us-east-1".to_owned(),
            clock,
        };
        Self { service, client, lines, form, upload: String::new() }
    }

    async fn send(&self, request: S3Request) -> TestResponse {
        self.exchange_one(&self.client.signed(&request), false).await
    }

    /// Sends one request on a new connection. Unlike [`Fixture::exchange`], it does not advance time, so the store's workers
    /// do not run.
    async fn exchange_one(&self, bytes: &[u8], is_head: bool) -> TestResponse {
        let (mut near, far) = tokio::io::duplex(bytes.len().max(1 << 20));
        near.write_all(bytes).await.expect("the request exceeds the buffer");
        let (_stop, stopped) = watch::channel(false);
        let serving = tokio::spawn(serve_connection(far, None, self.service.clone(), stopped));
        let response = tokio::time::timeout(HANG_TIMEOUT, read_response(&mut BufReader::new(near), is_head)).await;
        let response = response.expect("the connection hangs").expect("malformed response");
        serving.await.expect("the service panicked");
        assert!(response.status < 500 || response.status == 501, "server error without any fault: {}", response.text());
        response
    }

    /// Sends bytes on a new connection and reads all responses.
    async fn exchange(&self, bytes: &[u8]) -> Vec<TestResponse> {
        let (near, far) = tokio::io::duplex(64 << 10);
        let (stop, stopped) = watch::channel(false);
        let serving = tokio::spawn(serve_connection(far, Some(([192, 0, 2, 1], 4).into()), self.service.clone(), stopped));
        let (mut reader, mut writer) = tokio::io::split(near);
        let sending = async {
            // After rejecting a request, the service closes without reading the rest.
            let _ = writer.write_all(bytes).await;
            // Closing early would look like a disconnected client, so wait for all responses first.
            tokio::time::sleep(RESPONSE_WAIT).await;
            let _ = stop.send(true);
            let _ = writer.shutdown().await;
        };
        let mut received = Vec::new();
        let both = async { tokio::join!(sending, reader.read_to_end(&mut received)) };
        let ended = tokio::time::timeout(HANG_TIMEOUT, both).await;
        assert!(ended.is_ok(), "the connection hangs");
        serving.await.unwrap_or_else(|error| panic!("{error}"));
        let heads = head_requests(bytes);
        let mut rest = &received[..];
        let mut responses = Vec::new();
        while !rest.is_empty() {
            let is_head = heads.get(responses.len()).copied().unwrap_or(false);
            match read_response(&mut rest, is_head).await {
                Ok(response) => responses.push(response),
                // With pipelined requests, this client does not know which were `HEAD`.
                Err(error) => {
                    assert!(heads.len() != 1 || responses.is_empty() && is_bare_error(&received), "malformed response: {error}");
                    break;
                }
            }
        }
        responses
    }

    /// Sends an HTTP/1.1 request over HTTP/2. Returns no response if it cannot be converted.
    async fn exchange_http2(&self, bytes: &[u8]) -> Vec<TestResponse> {
        let (near, far) = tokio::io::duplex(64 << 10);
        let (stop, stopped) = watch::channel(false);
        let serving = tokio::spawn(serve_http2_connection(far, None, self.service.clone(), stopped));
        let exchange = async { http2::Connection::over(near).await?.send(bytes).await };
        let response = tokio::time::timeout(HANG_TIMEOUT, exchange).await.unwrap_or_else(|_| panic!("the connection hangs"));
        let _ = stop.send(true);
        let ended = tokio::time::timeout(HANG_TIMEOUT, serving).await.unwrap_or_else(|_| panic!("the connection does not end"));
        ended.unwrap_or_else(|error| panic!("{error}"));
        response.into_iter().collect()
    }

    /// Sends bytes on an HTTP/2 connection and waits for it to close.
    async fn send_http2(&self, bytes: &[u8]) -> Vec<u8> {
        let (near, far) = tokio::io::duplex(64 << 10);
        let (stop, stopped) = watch::channel(false);
        let serving = tokio::spawn(serve_http2_connection(far, None, self.service.clone(), stopped));
        let (mut reader, mut writer) = tokio::io::split(near);
        let sending = async {
            let _ = writer.write_all(bytes).await;
            tokio::time::sleep(RESPONSE_WAIT).await;
            let _ = stop.send(true);
            let _ = writer.shutdown().await;
        };
        let mut received = Vec::new();
        let both = async { tokio::join!(sending, reader.read_to_end(&mut received)) };
        assert!(tokio::time::timeout(HANG_TIMEOUT, both).await.is_ok(), "the connection hangs");
        let ended = tokio::time::timeout(HANG_TIMEOUT, serving).await.unwrap_or_else(|_| panic!("the connection does not end"));
        ended.unwrap_or_else(|error| panic!("{error}"));
        received
    }

    fn check(&self, responses: &[TestResponse]) {
        for response in responses {
            assert!((200..=599).contains(&response.status) && response.status != 500, "{}: {}", response.status, response.text());
            let has_code = response.status < 400 || response.body.is_empty() || !response.code().is_empty();
            assert!(has_code, "an error has no code: {} {}", response.status, response.text());
            assert!(response.code() != "InternalError", "{}", response.text());
        }
        for line in self.lines.lock().iter() {
            assert!(line.ends_with('\n') && line.lines().count() == 1, "a log entry spans several lines: {line:?}");
            assert!(!line.trim_end().chars().any(char::is_control), "a log entry has control characters: {line:?}");
            if self.form == AccessLogFormat::Json {
                let fields: serde_json::Map<String, serde_json::Value> =
                    serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line:?}"));
                assert!(fields.keys().all(|name| LOG_FIELDS.split_whitespace().any(|known| known == name)), "{line:?}");
                assert_eq!(fields.get("status").is_some_and(serde_json::Value::is_u64), fields["log"] == "access", "{line:?}");
            } else {
                let unquoted = outside_quotes(line);
                let count = |field| unquoted.matches(field).count();
                assert_eq!((count(" log="), count(" status=")), (1, count(" log=access")), "a log field was injected: {line:?}");
            }
        }
    }
}

/// The text outside quotes.
fn outside_quotes(line: &str) -> String {
    let mut text = String::new();
    let mut is_quoted = false;
    let mut is_escaped = false;
    for character in line.chars() {
        match character {
            _ if is_escaped => is_escaped = false,
            '\\' if is_quoted => is_escaped = true,
            '"' => is_quoted = !is_quoted,
            other if !is_quoted => text.push(other),
            _ => {}
        }
    }
    text
}

/// Whether each request is a `HEAD`. Only the first request is recognized.
fn head_requests(bytes: &[u8]) -> Vec<bool> {
    vec![bytes.starts_with(b"HEAD ")]
}

/// Errors generated by hyper have no body or length.
fn is_bare_error(received: &[u8]) -> bool {
    received.starts_with(b"HTTP/1.1 4")
}

/// The input is a byte for the body mode, a byte for the log format, `METHOD path?query`, headers, an empty line and the body. It
/// is signed with an unrestricted key. The response is never a 500, and no name can split or forge a log line.
fn signed(input: &[u8]) {
    let mut reader = Reader::new(input);
    let mode = reader.u8();
    let form = if reader.u8().is_multiple_of(2) { AccessLogFormat::Json } else { AccessLogFormat::Logfmt };
    let Some(mut request) = parse_request(reader.rest()) else { return };
    let checksum = [Checksum::Crc32, Checksum::Crc32c, Checksum::Crc64Nvme, Checksum::Sha256][usize::from(mode / 8 % 4)];
    if mode & 64 != 0 {
        request = with_checksum(request, checksum);
    }
    // AWS requires at least this size for all chunks but the last.
    let chunk = if mode & 32 == 0 { 8192 } else { 3 };
    request.mode = match mode % 8 {
        1 => BodyMode::Unsigned,
        2 => BodyMode::ChunkedSigned(chunk),
        3 => BodyMode::ChunkedSignedTrailer(chunk, checksum),
        4 => BodyMode::ChunkedUnsignedTrailer(chunk, checksum),
        _ => BodyMode::Signed,
    };
    simulate(async {
        let fixture = Fixture::new(form).await;
        for (_, value) in request.query.iter_mut().filter(|(_, value)| value == "$U") {
            value.clone_from(&fixture.upload);
        }
        let bytes = if mode % 8 == 5 { fixture.client.anonymous(&request) } else { fixture.client.signed(&request) };
        let responses = if mode & 128 == 0 { fixture.exchange(&bytes).await } else { fixture.exchange_http2(&bytes).await };
        fixture.check(&responses);
        if matches!(request.method.as_str(), "PUT" | "POST") && responses.first().is_some_and(|response| response.status == 200) {
            // Whatever was accepted can be read and listed.
            let again = S3Request { query: request.query.clone(), ..S3Request::new("GET", &request.path) };
            for request in [again, S3Request::new("GET", "/bucket").query("versions", "")] {
                fixture.check(&fixture.exchange(&fixture.client.signed(&request)).await);
            }
        }
        // The service must still work.
        assert_eq!(fixture.send(S3Request::new("GET", "/")).await.status, 200, "the service stopped working");
    });
}

/// Parses `METHOD path?query`, headers, an empty line and the body.
fn parse_request(bytes: &[u8]) -> Option<S3Request> {
    let (head, body) = split(bytes, b"\n\n");
    let head = std::str::from_utf8(head).ok()?;
    let mut lines = head.lines();
    let (method, target) = lines.next().unwrap_or_default().split_once(' ').unwrap_or_default();
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let mut request = S3Request::new(method, path).body(body);
    for (name, value) in query.split('&').filter(|part| !part.is_empty()).map(|part| part.split_once('=').unwrap_or((part, ""))) {
        request = request.query(name, value);
    }
    for (name, value) in lines.filter_map(|line| line.split_once(':')) {
        request = request.header(name, value.trim());
    }
    Some(request)
}

fn with_checksum(request: S3Request, checksum: Checksum) -> S3Request {
    let value = checksum.value(&request.body);
    request.header(checksum.header(), value)
}

fn split<'a>(bytes: &'a [u8], by: &[u8]) -> (&'a [u8], &'a [u8]) {
    match bytes.windows(by.len()).position(|window| window == by) {
        Some(at) => (&bytes[..at], &bytes[at + by.len()..]),
        None => (bytes, &[]),
    }
}

/// The input is a connection's raw bytes. Unsigned requests are rejected, and the service keeps working.
fn raw(input: &[u8]) {
    simulate(async {
        let fixture = Fixture::new(AccessLogFormat::Json).await;
        let responses = fixture.exchange(input).await;
        fixture.check(&responses);
        let is_refused = |response: &TestResponse| response.status >= 400 || input.windows(7).any(|window| window == b"OPTIONS");
        assert!(responses.iter().all(is_refused), "an unsigned request was served: {responses:?}");
        assert_eq!(fixture.send(S3Request::new("GET", "/bucket/a")).await.text(), "hello, world", "the service stopped working");
    });
}

/// The input is the HTTP/2 frames after the client preface. The service closes the connection, sends a bounded response and keeps
/// working.
fn raw_http2(input: &[u8]) {
    simulate(async {
        let fixture = Fixture::new(AccessLogFormat::Json).await;
        let received = fixture.send_http2(&[HTTP2_PREFACE, input].concat()).await;
        assert!(received.len() < 256 << 10, "received {} bytes for an input of {}", received.len(), input.len());
        fixture.check(&[]);
        assert_eq!(fixture.send(S3Request::new("GET", "/bucket/a")).await.text(), "hello, world", "the service stopped working");
    });
}

/// The preface and an empty SETTINGS frame (RFC 9113, section 3.4).
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

fn raw_http2_seeds() -> Vec<Vec<u8>> {
    let frame = |kind: u8, flags: u8, stream: u8, payload: &[u8]| {
        [&[0, 0, payload.len() as u8, kind, flags, 0, 0, 0, stream][..], payload].concat()
    };
    // GET or POST, http and / from the static table, then the authority as a literal (RFC 7541, appendix A).
    let get = [&[0x82, 0x86, 0x84, 0x41, 7][..], b"s3.test"].concat();
    let put = [&[0x83, 0x86, 0x44, 9][..], b"/bucket/b", &[0x41, 7], b"s3.test", &[0x5c, 1], b"5"].concat();
    let unusual = [&[0x82, 0x86, 0x84, 0x40, 1][..], b"x", &[3], b"a\"\n", &[0x3f, 0xe1, 0x1f]].concat();
    vec![
        frame(1, 5, 1, &get),
        [frame(1, 4, 1, &put), frame(0, 1, 1, b"hello")].concat(),
        [frame(1, 0, 1, &get[..3]), frame(9, 4, 1, &get[3..]), frame(0, 1, 1, b"")].concat(),
        [frame(4, 0, 0, &[0, 4, 0, 0, 0, 1]), frame(1, 5, 1, &get), frame(8, 0, 1, &[0, 0, 0, 9]), frame(3, 0, 1, &[0, 0, 0, 8])]
            .concat(),
        [frame(6, 0, 0, &[1; 8]), frame(4, 1, 0, &[]), frame(7, 0, 0, &[0; 8])].concat(),
        [frame(1, 0x2d, 1, &[&[2, 0, 0, 0, 0, 16][..], &get, &[0, 0]].concat()), frame(1, 5, 3, &unusual)].concat(),
    ]
}

/// Any label value survives a strict parser and cannot inject a sample.
fn metrics(input: &[u8]) {
    static FAMILY: Family =
        Family { name: "requests_total", kind: Kind::Counter, labels: &["bucket", "zone"], help: "Requests." };
    let text = String::from_utf8_lossy(input);
    let (one, other) = text.split_once('\u{1}').unwrap_or((&text, ""));
    let mut exposed = Exposition::new();
    exposed.family(&FAMILY).sample(&[one, other], 7);
    let read = exposition::parse(&exposed.finish()).unwrap_or_else(|error| panic!("{error}"));
    let [sample] = read.samples.as_slice() else { panic!("one label produced {} samples", read.samples.len()) };
    let labels = [("bucket".to_owned(), one.to_owned()), ("zone".to_owned(), other.to_owned())];
    assert_eq!(sample.labels, labels, "a label changed in a round trip");
}

fn metrics_seeds() -> Vec<Vec<u8>> {
    ["bucket\u{1}geneva", "a\"b\\c\nd\u{1}\u{e9}", "} 1\n# TYPE x gauge\nx 2\u{1}"].map(|text| text.as_bytes().to_vec()).to_vec()
}

/// Covers every operation and every body mode.
fn signed_seeds() -> Vec<Vec<u8>> {
    const FORM: &str = "--x\r\nContent-Disposition: form-data; name=\"key\"\r\n\r\nf\r\n--x\r\nContent-Disposition: form-data; \
                        name=\"file\"; filename=\"f\"\r\n\r\nhello\r\n--x--\r\n";
    let form = format!("POST /bucket\ncontent-type: multipart/form-data; boundary=x\n\n{FORM}");
    let requests: &[(u8, &str)] = &[
        (0, "GET /"),
        (
            0,
            "PUT /bucket2\n\n<CreateBucketConfiguration><LocationConstraint>us-east-1</LocationConstraint></CreateBucketConfiguration>",
        ),
        (0, "HEAD /bucket"),
        (0, "DELETE /bucket"),
        (
            0,
            "PUT /bucket3\n\n<CreateBucketConfiguration><Tags><Tag><Key>a</Key><Value>b</Value></Tag></Tags></CreateBucketConfiguration>",
        ),
        (0, "DELETE /bucket?publicAccessBlock"),
        (0, "GET /bucket?publicAccessBlock"),
        (
            0,
            "PUT /bucket?publicAccessBlock\n\n<PublicAccessBlockConfiguration><BlockPublicAcls>true</BlockPublicAcls>\
             </PublicAccessBlockConfiguration>",
        ),
        (0, "DELETE /bucket?ownershipControls"),
        (0, "GET /bucket?ownershipControls"),
        (
            0,
            "PUT /bucket?ownershipControls\n\n<OwnershipControls><Rule><ObjectOwnership>BucketOwnerEnforced</ObjectOwnership></Rule>\
             </OwnershipControls>",
        ),
        (0, "GET /bucket?cors"),
        (0, "DELETE /bucket?cors"),
        (0, "PUT /bucket?tagging\n\n<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"),
        (0, "GET /bucket?tagging"),
        (0, "GET /bucket?location"),
        (0, "PUT /bucket?versioning\n\n<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"),
        (0, "GET /bucket?versioning"),
        (0, "GET /bucket?list-type=2&prefix=a&delimiter=/&max-keys=2&encoding-type=url&start-after=A&fetch-owner=true"),
        (1, "GET /bucket?marker=a&max-keys=0"),
        (0, "GET /bucket?versions&key-marker=a&version-id-marker=null"),
        (0, "GET /bucket?uploads&key-marker=a&max-uploads=3"),
        (
            64,
            "POST /bucket?delete\n\n<Delete><Object><Key>a</Key></Object><Object><Key>b</Key><VersionId>null</VersionId></Object></Delete>",
        ),
        (
            0,
            "GET /bucket/a\nrange: bytes=1-3\nif-range: \"x\"\nif-modified-since: Sat, 29 Oct 1994 19:43:31 GMT\norigin: https://a.example",
        ),
        (
            0,
            "GET /bucket/a?partNumber=1&response-content-type=text/html&response-expires=x&versionId=null\nx-amz-checksum-mode: ENABLED",
        ),
        (0, "HEAD /bucket/a\nif-none-match: \"x\"\nif-unmodified-since: Sat, 29 Oct 1994 19:43:31 GMT"),
        (
            0,
            "GET /bucket/a?attributes\nx-amz-object-attributes: ETag,Checksum,ObjectParts,StorageClass,ObjectSize\nx-amz-max-parts: 2\nx-amz-part-number-marker: 0",
        ),
        (0, "GET /bucket/a?tagging"),
        (0, "PUT /bucket/a?tagging\n\n<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"),
        (0, "DELETE /bucket/a?tagging"),
        (0, "DELETE /bucket/a?versionId=null"),
        (
            0,
            "PUT /bucket/b\ncontent-md5: XUFAKrxLKna5cZ2REBfFkg==\nx-amz-meta-a: b\ncontent-type: text/plain\ncache-control: no-store\nexpires: x\n\nhello",
        ),
        (
            1,
            "PUT /bucket/c\nx-amz-checksum-crc32c: mnG7TA==\nx-amz-sdk-checksum-algorithm: CRC32C\nif-none-match: *\nx-amz-tagging: a=b&c=d\n\nhello",
        ),
        (2, "PUT /bucket/d\n\nhello"),
        (3, "PUT /bucket/e\nexpect: 100-continue\n\nhello"),
        (4 + 16, "PUT /bucket/f\nuser-agent: a b\\\"c\n\nhello"),
        (
            0,
            "PUT /bucket/g\nx-amz-copy-source: /bucket/a?versionId=null\nx-amz-metadata-directive: REPLACE\nx-amz-tagging-directive: COPY\nx-amz-copy-source-if-none-match: \"x\"",
        ),
        (0, "POST /bucket/h?uploads\nx-amz-checksum-algorithm: SHA256\nx-amz-checksum-type: COMPOSITE"),
        (0, "PUT /bucket/h?partNumber=1&uploadId=$U\n\nhello"),
        (0, "PUT /bucket/h?partNumber=1&uploadId=$U\nx-amz-copy-source: bucket/a\nx-amz-copy-source-range: bytes=0-4"),
        (
            0,
            "POST /bucket/h?uploadId=$U\n\n<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>\"d41d8cd98f00b204e9800998ecf8427e\"</ETag></Part></CompleteMultipartUpload>",
        ),
        (0, "GET /bucket/h?uploadId=$U&max-parts=1&part-number-marker=1"),
        (0, "DELETE /bucket/h?uploadId=$U"),
        (0, "GET /bucket?list-type=2&continuation-token=a2Ev"),
        (0, "GET /?max-buckets=1&prefix=b&continuation-token=YWJj"),
        (0, "PUT /bucket/i\nx-amz-meta-a: =?UTF-8?Q?a=0Ab?=\nx-amz-storage-class: STANDARD_IA\ncontent-encoding: gzip\n\nhello"),
        (0, "PUT /bucket4\nx-amz-bucket-object-lock-enabled: true"),
        (
            64,
            "PUT /bucket/j\nx-amz-object-lock-mode: GOVERNANCE\nx-amz-object-lock-retain-until-date: 2099-01-01T00:00:00Z\nx-amz-object-lock-legal-hold: ON\n\nhello",
        ),
        (64, "PUT /bucket/a?legal-hold\n\n<LegalHold><Status>ON</Status></LegalHold>"),
        (0, "GET /bucket/a?retention"),
        (0, "GET /bucket?object-lock"),
        (0, "GET /bucket?lifecycle"),
        (0, "PUT /bucket?acl\nx-amz-acl: private"),
        (0, "GET /bucket/a?torrent"),
        (0, "POST /bucket/h?uploadId=$U\n\n<CompleteMultipartUpload></CompleteMultipartUpload>"),
        (
            5,
            "OPTIONS /bucket/a\norigin: https://a.example\naccess-control-request-method: GET\naccess-control-request-headers: x-a, x-b",
        ),
        (
            5,
            "GET /bucket/a?X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=a/20260101/us-east-1/s3/aws4_request&X-Amz-Date=20260101T000000Z&X-Amz-Expires=9&X-Amz-SignedHeaders=host&X-Amz-Signature=0",
        ),
    ];
    let own = requests.iter().copied().chain([(5, form.as_str()), (5 + 128, form.as_str())]);
    let by_http2 = requests.iter().filter(|(_, text)| text.starts_with("GET") || text.starts_with("PUT /bucket/"));
    let own = own.chain(by_http2.map(|(mode, text)| (mode | 128, *text)));
    own.enumerate().map(|(number, (mode, text))| [&[mode, number as u8][..], text.as_bytes()].concat()).collect()
}

fn raw_seeds() -> Vec<Vec<u8>> {
    [
        "GET / HTTP/1.1\r\nHost: s3.test\r\n\r\n",
        "GET /bucket/a HTTP/1.1\r\nHost: bucket.s3.test\r\nConnection: close\r\n\r\n",
        "PUT /bucket/b HTTP/1.1\r\nHost: s3.test\r\nTransfer-Encoding: chunked\r\n\r\n5;a=b\r\nhello\r\n0\r\nx: y\r\n\r\nGET / HTTP/1.1\r\n\r\n",
        "PUT /bucket/b HTTP/1.1\r\nHost: s3.test\r\nContent-Length: 5\r\nExpect: 100-continue\r\n\r\nhello",
        "POST http://s3.test/bucket?delete HTTP/1.0\r\nContent-Length: 3\r\n\r\n<a>",
        "OPTIONS * HTTP/1.1\r\nHost: s3.test\r\n\r\n",
        "GET /?X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=a HTTP/1.1\r\nAuthorization: AWS a:b\r\n\r\n",
        "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
    ]
    .map(|text| text.as_bytes().to_vec())
    .to_vec()
}
