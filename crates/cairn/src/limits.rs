//! The options that limit what S3 clients can consume. `docs/reference/limits.md` describes how the limits interact.

use std::ops::RangeInclusive;
use std::time::Duration;

use cairn_config::value::{boolean, configured_rate_in, count_in, duration_in, size, size_in};
use cairn_s3::{Http2Limits, Limits};
use clap::{ArgAction, Args};

use crate::memory::Budget;

const TIMEOUT: RangeInclusive<Duration> = Duration::from_millis(1)..=days(1);
/// A window starts at 65,535 bytes (RFC 9113, section 6.9.2). No real link benefits from more than 64 MiB.
const WINDOW: RangeInclusive<u64> = 65_535..=64 << 20;

/// Limits of the S3 endpoint, declared as [`crate::cli`] describes.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Request limits")]
pub struct LimitOptions {
    /// Maximum open connections; 1 to 1000000. Further ones wait in the kernel's accept queue
    ///
    /// The default follows the memory budget, and is 8192 from 4GiB.
    #[arg(id = "limits.max_connections", long = "max-connections", env = "CAIRN_MAX_CONNECTIONS")]
    #[arg(value_name = "COUNT", value_parser = count_in(1..=1_000_000_u32), hide_short_help = true)]
    pub max_connections: Option<u32>,
    /// Maximum connections per client address (per /64 for IPv6). Further ones are closed
    ///
    /// 0 means no limit, which is the right value behind a proxy.
    #[arg(
        id = "limits.max_connections_per_address",
        long = "max-connections-per-address",
        env = "CAIRN_MAX_CONNECTIONS_PER_ADDRESS"
    )]
    #[arg(value_name = "COUNT", default_value = "0", value_parser = count_in(0..=u32::MAX as usize), hide_short_help = true)]
    pub max_connections_per_address: usize,
    /// Maximum concurrent requests over all connections; 1 to 1000000. Further ones are queued
    ///
    /// The default follows the memory budget, and is 2048 from 4GiB.
    #[arg(id = "limits.max_requests", long = "max-requests", env = "CAIRN_MAX_REQUESTS")]
    #[arg(value_name = "COUNT", value_parser = count_in(1..=1_000_000_usize), hide_short_help = true)]
    pub max_requests: Option<usize>,
    /// Maximum queued requests; up to 1000000. Further ones get SlowDown
    #[arg(id = "limits.max_waiting_requests", long = "max-waiting-requests", env = "CAIRN_MAX_WAITING_REQUESTS")]
    #[arg(value_name = "COUNT", default_value = "1024", value_parser = count_in(0..=1_000_000_usize), hide_short_help = true)]
    pub max_waiting_requests: usize,
    /// How long a request stays queued before it gets SlowDown; up to 1d
    #[arg(id = "limits.max_request_wait", long = "max-request-wait", env = "CAIRN_MAX_REQUEST_WAIT")]
    #[arg(value_name = "DURATION", default_value = "2s", value_parser = duration_in(Duration::ZERO..=days(1)), hide_short_help = true)]
    pub max_request_wait: Duration,
    /// Memory for incoming request bodies, in addition to the store's write buffers; at least 1MiB
    ///
    /// A body counts with its length up to the HTTP/2 stream window, and an XML document with its whole length. Further requests
    /// with a body are queued.
    ///
    /// The default follows the memory budget, and is 384MiB from 4GiB.
    #[arg(id = "limits.max_body_memory", long = "max-body-memory", env = "CAIRN_MAX_BODY_MEMORY")]
    #[arg(value_name = "SIZE", value_parser = size_in(1 << 20..=u64::MAX), hide_short_help = true)]
    pub max_body_memory: Option<u64>,
    /// Maximum size of the request line and headers; 8KiB to 1MiB
    ///
    /// Over HTTP/2 each header counts 32 bytes more (RFC 9113, section 6.5.2).
    #[arg(id = "limits.max_header_bytes", long = "max-header-bytes", env = "CAIRN_MAX_HEADER_BYTES")]
    #[arg(value_name = "SIZE", default_value = "64KiB", value_parser = size_in(8 << 10..=1 << 20), hide_short_help = true)]
    pub max_header_bytes: u64,
    /// Maximum number of request headers; 16 to 4096
    #[arg(id = "limits.max_headers", long = "max-headers", env = "CAIRN_MAX_HEADERS")]
    #[arg(value_name = "COUNT", default_value = "512", value_parser = count_in(16..=4096_usize), hide_short_help = true)]
    pub max_headers: usize,
    /// Time limit for the TLS handshake, for the request headers and for the fields of a POST upload; 1ms to 1d
    #[arg(id = "limits.header_timeout", long = "header-timeout", env = "CAIRN_HEADER_TIMEOUT")]
    #[arg(value_name = "DURATION", default_value = "30s", value_parser = duration_in(TIMEOUT), hide_short_help = true)]
    pub header_timeout: Duration,
    /// How long a connection stays open without a request; 1ms to 1d
    #[arg(id = "limits.idle_timeout", long = "idle-timeout", env = "CAIRN_IDLE_TIMEOUT")]
    #[arg(value_name = "DURATION", default_value = "90s", value_parser = duration_in(TIMEOUT), hide_short_help = true)]
    pub idle_timeout: Duration,
    /// How long a client may stall while it sends a body. A download may stall five times as long; 1ms to 1d
    #[arg(id = "limits.body_timeout", long = "body-timeout", env = "CAIRN_BODY_TIMEOUT")]
    #[arg(value_name = "DURATION", default_value = "1m", value_parser = duration_in(TIMEOUT), hide_short_help = true)]
    pub body_timeout: Duration,
    /// Minimum sustained transfer rate of a client, in bytes per second
    ///
    /// A slower client gradually uses up its body timeout. With 0, only a client that stalls completely times out.
    #[arg(id = "limits.min_body_rate", long = "min-body-rate", env = "CAIRN_MIN_BODY_RATE")]
    #[arg(value_name = "SIZE", default_value = "512", value_parser = configured_rate_in(0..=u64::MAX), hide_short_help = true)]
    pub min_body_rate: u64,
    /// Whether to offer HTTP/2 on TLS connections
    #[arg(id = "limits.http2", long = "http2", env = "CAIRN_HTTP2")]
    #[arg(value_name = "BOOL", default_value = "true", value_parser = boolean, action = ArgAction::Set, hide_short_help = true)]
    pub http2: bool,
    /// Maximum concurrent requests per HTTP/2 connection; 1 to 10000
    #[arg(id = "limits.http2_max_streams", long = "http2-max-streams", env = "CAIRN_HTTP2_MAX_STREAMS")]
    #[arg(value_name = "COUNT", default_value = "128", value_parser = count_in(1..=10_000_u32), hide_short_help = true)]
    pub http2_max_streams: u32,
    /// HTTP/2 flow-control window per request; 65535 to 64MiB
    #[arg(id = "limits.http2_stream_window", long = "http2-stream-window", env = "CAIRN_HTTP2_STREAM_WINDOW")]
    #[arg(value_name = "SIZE", default_value = "256KiB", value_parser = size_in(WINDOW), hide_short_help = true)]
    pub http2_stream_window: u64,
    /// HTTP/2 flow-control window per connection; 65535 to 64MiB
    #[arg(id = "limits.http2_connection_window", long = "http2-connection-window", env = "CAIRN_HTTP2_CONNECTION_WINDOW")]
    #[arg(value_name = "SIZE", default_value = "1MiB", value_parser = size_in(WINDOW), hide_short_help = true)]
    pub http2_connection_window: u64,
    /// Memory for enlarged HTTP/2 windows. 0 disables them
    ///
    /// A connection gets an 8 MiB window with its first large upload and keeps it until it closes. Without one, an upload is
    /// limited to one stream window per round trip.
    ///
    /// The default follows the memory budget, and is 128MiB at 4GiB.
    #[arg(id = "limits.http2_upload_memory", long = "http2-upload-memory", env = "CAIRN_HTTP2_UPLOAD_MEMORY")]
    #[arg(value_name = "SIZE", value_parser = size, hide_short_help = true)]
    pub http2_upload_memory: Option<u64>,
    /// Stream resets that an HTTP/2 client may send in a burst before its connection is closed
    ///
    /// A tenth of the budget is restored each second.
    #[arg(id = "limits.http2_max_resets", long = "http2-max-resets", env = "CAIRN_HTTP2_MAX_RESETS")]
    #[arg(value_name = "COUNT", default_value = "200", value_parser = count_in(0..=u32::MAX), hide_short_help = true)]
    pub http2_max_resets: u32,
    /// Unauthenticated or reset requests after which an HTTP/2 connection gets GOAWAY
    ///
    /// Requests in progress still complete. A request that got SlowDown before its signature was checked counts too.
    #[arg(
        id = "limits.http2_max_suspect_requests",
        long = "http2-max-suspect-requests",
        env = "CAIRN_HTTP2_MAX_SUSPECT_REQUESTS"
    )]
    #[arg(value_name = "COUNT", default_value = "10000", value_parser = count_in(1..=u32::MAX), hide_short_help = true)]
    pub http2_max_suspect_requests: u32,
    /// Threads for each of MD5 and SHA-256 that hash concurrent large bodies together; up to 64
    ///
    /// Hashing bodies together takes a fraction of the CPU time. 0 means one thread per four cores.
    #[arg(id = "limits.digest_threads", long = "digest-threads", env = "CAIRN_DIGEST_THREADS")]
    #[arg(value_name = "COUNT", default_value = "0", value_parser = count_in(0..=64_usize), hide_short_help = true)]
    pub digest_threads: usize,
    /// How long the gateway keeps accepting requests after SIGTERM while /readyz fails; up to 10m
    ///
    /// Set it above the time that the load balancer needs to notice. The shutdown timeout starts afterwards. A second signal ends
    /// the delay.
    #[arg(id = "limits.shutdown_delay", long = "shutdown-delay", env = "CAIRN_SHUTDOWN_DELAY")]
    #[arg(value_name = "DURATION", default_value = "0s", hide_short_help = true)]
    #[arg(value_parser = duration_in(Duration::ZERO..=Duration::from_secs(600)))]
    pub shutdown_delay: Duration,
    /// How long requests in progress may continue after SIGTERM; up to 1d
    #[arg(id = "limits.shutdown_timeout", long = "shutdown-timeout", env = "CAIRN_SHUTDOWN_TIMEOUT")]
    #[arg(value_name = "DURATION", default_value = "30s", value_parser = duration_in(Duration::ZERO..=days(1)), hide_short_help = true)]
    pub shutdown_timeout: Duration,
}

impl LimitOptions {
    /// The length of the kernel's accept queue. It does not follow the memory budget, because the connections that a small budget
    /// does not allow must wait in that queue.
    pub fn backlog(&self) -> u32 {
        self.max_connections.unwrap_or_else(|| Limits::default().connections_max as u32)
    }

    /// The S3 layer's limits. Those that no option sets follow the budget.
    pub fn limits(&self, budget: Budget) -> Limits {
        let defaults = budget.s3_limits();
        Limits {
            connections_max: self.max_connections.map_or(defaults.connections_max, |count| count as usize),
            connections_per_source_max: Some(self.max_connections_per_address).filter(|count| *count > 0),
            requests_max: self.max_requests.unwrap_or(defaults.requests_max),
            requests_waiting_max: self.max_waiting_requests,
            request_wait_max: self.max_request_wait,
            body_bytes_max: self.max_body_memory.unwrap_or(defaults.body_bytes_max),
            header_bytes_max: self.max_header_bytes as usize,
            header_count_max: self.max_headers,
            header_timeout: self.header_timeout,
            idle_timeout: self.idle_timeout,
            body_idle_timeout: self.body_timeout,
            body_rate_min: self.min_body_rate,
            http2: Http2Limits {
                streams_max: self.http2_max_streams,
                stream_window_bytes: self.http2_stream_window as u32,
                connection_window_bytes: self.http2_connection_window.max(self.http2_stream_window) as u32,
                wide_windows_bytes_max: self.http2_upload_memory.unwrap_or(defaults.http2.wide_windows_bytes_max),
                resets_max: self.http2_max_resets,
                untrusted_requests_max: self.http2_max_suspect_requests,
            },
            digest_threads: Some(self.digest_threads).filter(|count| *count > 0).or(defaults.digest_threads),
            shutdown_timeout: self.shutdown_timeout,
            ..defaults
        }
    }
}

pub const fn days(count: u64) -> Duration {
    Duration::from_hours(24 * count)
}
