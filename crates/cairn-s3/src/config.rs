//! Configuration and limits of the S3 service. Every limit is explicit, and the defaults suit one machine.

use std::sync::Arc;
use std::time::Duration;

use cairn_store::api::ObjectOwnership;
use cairn_store::requests::Views;
use ipnet::IpNet;
use tokio::sync::Semaphore;

use crate::sts::Issuer;

/// The configuration of the S3 service.
#[derive(Debug, Clone)]
pub struct Config {
    /// The region that the service reports. Signatures may name any region.
    pub region: String,
    /// The base domains for virtual-hosted-style requests. Path style always works.
    pub domains: Vec<String>,
    /// The base domains of the website endpoints.
    pub website_domains: Vec<String>,
    /// Whether the listener uses TLS. It sets the scheme of URLs in responses, unless a proxy reports another.
    pub is_tls: bool,
    /// The proxies whose `X-Forwarded-For` and `X-Forwarded-Proto` headers identify the client.
    pub trusted_proxies: Vec<IpNet>,
    /// Whether clients connect through a proxy that cannot report their addresses. This setting only causes warnings.
    pub sees_only_proxies: bool,
    /// The OpenID Connect issuers whose tokens can assume roles.
    pub oidc_issuers: Vec<Arc<Issuer>>,
    /// The Object Ownership of a bucket whose `CreateBucket` request names none.
    pub default_object_ownership: ObjectOwnership,
    /// Whether customer-provided encryption keys are accepted over a connection that is neither TLS nor loopback.
    pub allows_sse_c_without_tls: bool,
    /// The consumers of request records, such as the access log.
    pub views: Views,
    /// The resource limits.
    pub limits: Limits,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            region: "us-east-1".to_owned(),
            domains: Vec::new(),
            website_domains: Vec::new(),
            is_tls: false,
            allows_sse_c_without_tls: false,
            trusted_proxies: Vec::new(),
            sees_only_proxies: false,
            oidc_issuers: Vec::new(),
            default_object_ownership: ObjectOwnership::BucketOwnerEnforced,
            views: Views::default(),
            limits: Limits::default(),
        }
    }
}

/// Limits on the resources that clients can consume.
#[derive(Debug, Clone)]
pub struct Limits {
    /// Open connections. Additional connections wait in the kernel's accept queue.
    pub connections_max: usize,
    /// Open connections per client address. Additional connections are closed. `None` means no limit.
    pub connections_per_source_max: Option<usize>,
    /// Concurrent requests across all connections. Additional requests are queued.
    pub requests_max: usize,
    /// Queued requests. Additional requests get `SlowDown`.
    pub requests_waiting_max: usize,
    /// How long a request may be queued before it gets `SlowDown`.
    pub request_wait_max: Duration,
    /// Memory for incoming bodies across all connections, excluding the store's own buffers.
    ///
    /// Each body counts with its length, up to [`Limits::body_share_bytes`]. Requests that would exceed the limit are queued.
    pub body_bytes_max: u64,
    /// Memory for responses that wait for their clients without a permit. Responses beyond it keep their request's permit.
    pub buffered_responses_bytes_max: usize,
    /// The size of the request line and headers.
    pub header_bytes_max: usize,
    /// The number of headers in a request.
    pub header_count_max: usize,
    /// The timeout for the TLS handshake, and for a request's headers from their first byte.
    pub header_timeout: Duration,
    /// How long a connection may stay open without a request.
    pub idle_timeout: Duration,
    /// How long a client may stall while it sends a request body or reads a response.
    pub body_idle_timeout: Duration,
    /// The minimum sustained transfer rate in bytes per second. A slower client eventually uses up `body_idle_timeout`. With 0,
    /// only a stall times out.
    pub body_rate_min: u64,
    /// The HTTP/2 limits.
    pub http2: Http2Limits,
    /// The number of threads that hash concurrent large bodies, for each of MD5 and SHA-256. `None` means one per four cores.
    /// With 0, each request hashes its own body.
    pub digest_threads: Option<usize>,
    /// The size of an object.
    pub object_bytes_max: u64,
    /// The size of a single `PUT` or part (AWS: 5 GiB).
    pub put_bytes_max: u64,
    /// The minimum size of every part but the last (AWS: 5 MiB).
    pub part_bytes_min: u64,
    /// The size of an XML request body (AWS: 2 MiB for `DeleteObjects`).
    pub xml_bytes_max: usize,
    /// The size of a `CompleteMultipartUpload` body. It fits 10,000 parts with checksums.
    pub part_list_bytes_max: usize,
    /// The size of the form fields before the file in a POST Object upload (AWS: 20 KB).
    pub form_head_bytes_max: usize,
    /// The total size of the names and values of `x-amz-meta-*` (AWS: 2 KiB).
    pub user_metadata_bytes_max: usize,
    /// How much of an unread request body is discarded so that the connection can be reused.
    pub drain_bytes_max: u64,
    /// How long an unread request body is drained.
    pub drain_timeout: Duration,
    /// The number of buckets that get their own metrics. All others are counted together.
    pub counted_buckets_max: usize,
    /// How long running requests may continue after shutdown begins.
    pub shutdown_timeout: Duration,
}

/// Limits specific to HTTP/2 (RFC 9113).
#[derive(Debug, Clone)]
pub struct Http2Limits {
    /// Concurrent streams per connection.
    pub streams_max: u32,
    /// The flow-control window of a stream.
    pub stream_window_bytes: u32,
    /// The flow-control window of a connection.
    pub connection_window_bytes: u32,
    /// The total size of the enlarged windows of connections that upload large bodies.
    pub wide_windows_bytes_max: u64,
    /// How many streams a client may reset in a burst. A tenth of the budget refills each second. Exceeding it closes the
    /// connection.
    pub resets_max: u32,
    /// The number of unauthenticated or reset requests after which the gateway sends `GOAWAY`.
    pub untrusted_requests_max: u32,
}

impl Http2Limits {
    /// The size of an enlarged window. It allows 160 MB/s at a round-trip time of 50 ms.
    pub(crate) const WIDE_WINDOW_BYTES: u32 = 8 << 20;

    /// Returns how many connections may have enlarged windows at the same time.
    pub(crate) fn wide_windows_max(&self) -> usize {
        let most = self.wide_windows_bytes_max / u64::from(Self::WIDE_WINDOW_BYTES);
        usize::try_from(most).unwrap_or(usize::MAX).min(Semaphore::MAX_PERMITS)
    }
}

impl Default for Http2Limits {
    fn default() -> Self {
        Self {
            streams_max: 128,
            stream_window_bytes: 256 << 10,
            connection_window_bytes: 1 << 20,
            wide_windows_bytes_max: 128 << 20,
            resets_max: 200,
            untrusted_requests_max: 10_000,
        }
    }
}

impl Limits {
    /// Returns the most that one body buffers outside the store, which is one stream window.
    #[must_use]
    pub fn body_share_bytes(&self) -> u64 {
        self.http2.stream_window_bytes.into()
    }
}

impl Default for Limits {
    fn default() -> Self {
        const MEBIBYTE: u64 = 1 << 20;
        const GIBIBYTE: u64 = 1 << 30;
        Self {
            connections_max: 8192,
            connections_per_source_max: None,
            requests_max: 2048,
            requests_waiting_max: 1024,
            request_wait_max: Duration::from_secs(2),
            body_bytes_max: 384 * MEBIBYTE,
            buffered_responses_bytes_max: 64 << 20,
            header_bytes_max: 64 << 10,
            header_count_max: 512,
            header_timeout: Duration::from_secs(30),
            idle_timeout: Duration::from_secs(90),
            body_idle_timeout: Duration::from_secs(60),
            body_rate_min: 512,
            http2: Http2Limits::default(),
            digest_threads: None,
            object_bytes_max: 5 << 40,
            put_bytes_max: 5 * GIBIBYTE,
            part_bytes_min: 5 * MEBIBYTE,
            xml_bytes_max: 2 << 20,
            part_list_bytes_max: 4 << 20,
            form_head_bytes_max: 20 << 10,
            user_metadata_bytes_max: 2048,
            drain_bytes_max: MEBIBYTE,
            drain_timeout: Duration::from_secs(2),
            counted_buckets_max: 100,
            shutdown_timeout: Duration::from_secs(30),
        }
    }
}
