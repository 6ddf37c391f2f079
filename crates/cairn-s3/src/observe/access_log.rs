//! The access log: selects the requests to log and formats their fields.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use http::Method;

pub use super::line::AccessLogFormat;
use super::line::Line;
use crate::text::date;

/// Which requests are logged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum AccessLogFilter {
    /// Only slow requests.
    #[default]
    None,
    /// Requests with a status of 400 or higher, and abandoned requests.
    Errors,
    /// Errors, and all requests except `GET`, `HEAD` and `OPTIONS`.
    Changes,
    /// All requests.
    All,
}

/// The configuration of the access log.
#[derive(Debug, Clone)]
pub struct AccessLogConfig {
    /// Which requests are logged.
    pub which: AccessLogFilter,
    /// The line format.
    pub form: AccessLogFormat,
    /// Logs one in this many successful requests. Errors and slow requests are not sampled.
    pub one_in: u64,
    /// A request that takes longer than this, plus the allowance for its size ([`AccessLogConfig::slow_bytes_per_second`]), is
    /// always logged.
    pub slow_after: Duration,
    /// A request gets one extra second for this many body bytes before it counts as slow.
    pub slow_bytes_per_second: u64,
}

impl Default for AccessLogConfig {
    fn default() -> Self {
        Self {
            which: AccessLogFilter::default(),
            form: AccessLogFormat::default(),
            one_in: 1,
            slow_after: Duration::from_secs(5),
            slow_bytes_per_second: 4 << 20,
        }
    }
}

/// Receives complete lines. It is called on request tasks and must not block, so it drops lines that it cannot accept at once.
pub type Sink = Box<dyn Fn(String) + Send + Sync>;

/// The access log.
pub struct AccessLog {
    config: AccessLogConfig,
    sink: Sink,
    seen: AtomicU64,
}

/// The fields that are known when the response starts or the request is abandoned.
pub(crate) struct Entry<'a> {
    pub wall: Duration,
    pub request_id: &'a str,
    pub peer: Option<SocketAddr>,
    pub operation: &'static str,
    pub method: &'a Method,
    pub bucket: Option<&'a str>,
    pub key: Option<&'a str>,
    pub access_key_id: Option<&'a str>,
    pub user_agent: Option<&'a str>,
    pub status: u16,
    pub error: Option<&'static str>,
}

/// A partial line that waits for the request to end.
#[derive(Debug)]
pub(crate) struct PendingLine {
    line: Line,
    /// Whether the line is written even if the request is not slow.
    is_selected: bool,
}

/// The fields that are known when the request ends.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Completion {
    pub duration: Duration,
    pub received: u64,
    pub sent: u64,
    pub outcome: &'static str,
}

impl AccessLog {
    /// Creates a log that writes its lines to `sink`.
    #[must_use]
    pub fn new(config: AccessLogConfig, sink: Sink) -> Self {
        Self { config, sink, seen: AtomicU64::new(0) }
    }

    /// Returns `None` if the request will not be logged, so that no [`Entry`] is built. Otherwise returns whether it is logged
    /// even if it is not slow. `may_become_slow` means that the response is still streaming.
    pub(crate) fn decide(&self, method: &Method, status: u16, so_far: &Completion, may_become_slow: bool) -> Option<bool> {
        let is_error = status >= 400;
        let is_read = matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS);
        let is_wanted = match self.config.which {
            AccessLogFilter::None => false,
            AccessLogFilter::Errors => is_error,
            AccessLogFilter::Changes => is_error || !is_read,
            AccessLogFilter::All => true,
        };
        let is_selected = is_wanted && (is_error || self.is_sampled());
        (is_selected || may_become_slow || self.is_slow(so_far)).then_some(is_selected)
    }

    fn is_sampled(&self) -> bool {
        self.config.one_in <= 1 || self.seen.fetch_add(1, Ordering::Relaxed).is_multiple_of(self.config.one_in)
    }

    fn is_slow(&self, end: &Completion) -> bool {
        let seconds = (end.received + end.sent) / self.config.slow_bytes_per_second.max(1);
        end.duration >= self.config.slow_after.saturating_add(Duration::from_secs(seconds))
    }

    pub(crate) fn begin(&self, entry: &Entry<'_>, is_selected: bool) -> PendingLine {
        let mut line = Line::new(self.config.form);
        let milliseconds = u64::try_from(entry.wall.as_millis()).unwrap_or(u64::MAX);
        line.text("time", &String::from_utf8_lossy(&date::iso8601(milliseconds)));
        line.text("log", "access").text("request_id", entry.request_id);
        if let Some(peer) = entry.peer {
            line.text("remote", &peer.to_string());
        }
        line.text("operation", entry.operation).text("method", entry.method.as_str());
        line.number("status", entry.status.into());
        let optional = [
            ("error", entry.error),
            ("bucket", entry.bucket),
            ("key", entry.key),
            ("access_key_id", entry.access_key_id),
            ("user_agent", entry.user_agent),
        ];
        for (name, value) in optional {
            if let Some(value) = value {
                line.text(name, value);
            }
        }
        PendingLine { line, is_selected }
    }

    pub(crate) fn end(&self, pending: PendingLine, end: &Completion) {
        let is_slow = self.is_slow(end);
        if !pending.is_selected && !is_slow {
            return;
        }
        let mut line = pending.line;
        line.number("received_bytes", end.received).number("sent_bytes", end.sent);
        line.milliseconds("duration_ms", end.duration.as_micros());
        line.text("outcome", end.outcome);
        if is_slow {
            line.mark("slow");
        }
        (self.sink)(line.finish());
    }
}
