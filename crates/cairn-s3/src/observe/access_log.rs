//! The access log: the view that selects the records to log and formats their fields.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_store::requests::waits::{Limit, Wait};
use cairn_store::requests::{DeletionOutcome, Exchange, Origin, Outline, RequestRecord, View};
use cairn_types::{ObjectKey, TenantId, WallTime};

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

impl AccessLog {
    /// Creates a log that writes its lines to `sink`.
    #[must_use]
    pub fn new(config: AccessLogConfig, sink: Sink) -> Self {
        Self { config, sink, seen: AtomicU64::new(0) }
    }

    fn passes_filter(&self, method: &str, status: u16) -> bool {
        match self.config.which {
            AccessLogFilter::None => false,
            AccessLogFilter::Errors => status >= 400,
            AccessLogFilter::Changes => status >= 400 || !matches!(method, "GET" | "HEAD" | "OPTIONS"),
            AccessLogFilter::All => true,
        }
    }

    fn is_sampled(&self) -> bool {
        self.config.one_in <= 1 || self.seen.fetch_add(1, Ordering::Relaxed).is_multiple_of(self.config.one_in)
    }

    fn is_slow(&self, exchange: &Exchange) -> bool {
        let seconds = (exchange.received + exchange.sent) / self.config.slow_bytes_per_second.max(1);
        exchange.duration >= self.config.slow_after.saturating_add(Duration::from_secs(seconds))
    }

    fn begin(&self, log: &str, record: &RequestRecord) -> Line {
        let exchange = record.exchange.as_ref();
        let WallTime(time) = record.time.after(exchange.map_or(Duration::ZERO, |exchange| exchange.response_after));
        let mut line = Line::new(self.config.form);
        line.text("time", &date::iso8601_string(time)).text("log", log);
        line.optional("request_id", exchange.map(|exchange| &exchange.request_id));
        line
    }

    fn log_request(&self, record: &RequestRecord, exchange: &Exchange, is_slow: bool) {
        let mut line = self.begin("access", record);
        line.optional("remote", exchange.peer.map(|peer| peer.to_string()));
        line.text("operation", record.operation).text("method", &exchange.method).number("status", exchange.status.into());
        line.optional("error", exchange.failure.as_ref().map(|failure| failure.code));
        line.optional("bucket", record.bucket_name.as_ref()).optional("key", record.key.as_ref());
        line.optional("access_key_id", record.caller.as_ref().map(|caller| &caller.access_key_id));
        line.optional("user_agent", exchange.user_agent.as_ref());
        line.number("received_bytes", exchange.received).number("sent_bytes", exchange.sent);
        line.milliseconds("duration_ms", exchange.duration.as_micros()).text("outcome", exchange.ending.name());
        if is_slow {
            line.mark("slow");
        }
        add_caller(&mut line, record);
        line.optional("version_id", record.version_id.map(|id| id.to_string()));
        for (name, wait) in ["admission_ms", "rate_limit_ms", "catalog_ms", "zones_ms", "client_ms"].into_iter().zip(Wait::ALL) {
            if !exchange.waits.of(wait).is_zero() {
                line.milliseconds(name, exchange.waits.of(wait).as_micros());
            }
        }
        line.optional("limit", exchange.waits.limit.map(Limit::name));
        line.optional("reason", exchange.failure.as_ref().map(|failure| &failure.reason));
        (self.sink)(line.finish());
    }

    fn log_deletions(&self, record: &RequestRecord) {
        for deletion in &record.deletions {
            let mut line = self.begin("deletion", record);
            line.text("operation", record.operation).optional("bucket", record.bucket_name.as_ref());
            line.text_up_to("key", &deletion.key, ObjectKey::LENGTH_MAX);
            line.optional("version_id", deletion.version_id.map(|id| id.to_string())).text("result", deletion.result());
            if let DeletionOutcome::Failed(code) = deletion.outcome {
                line.text("error", code);
            }
            line.optional("access_key_id", record.caller.as_ref().map(|caller| &caller.access_key_id));
            add_caller(&mut line, record);
            (self.sink)(line.finish());
        }
    }
}

/// Adds who made the request, and for which tenant.
fn add_caller(line: &mut Line, record: &RequestRecord) {
    line.optional("client", record.client.map(|address| address.to_string()));
    // A request must not wait for the lookup of a tenant's name. The line therefore has the name only if the caller's key belongs
    // to that tenant and so carries it. Otherwise it has the tenant's ID.
    match (record.caller_for_tenant().and_then(|caller| caller.identity.as_ref()), record.tenant) {
        (Some(identity), _) => line.text("tenant", &identity.tenant_name),
        (None, Some(TenantId(id))) => line.number("tenant_id", id),
        (None, None) => line,
    };
    if let Some(identity) = record.caller.as_ref().and_then(|caller| caller.identity.as_ref()) {
        line.text("account", &identity.account_name).optional("user", identity.user.as_ref());
        line.optional("role", identity.role.as_ref()).optional("session", identity.session.as_ref());
    }
    if record.origin != Origin::Client {
        line.text("origin", record.origin.name());
    }
    line.optional("administrator", record.administrator.as_ref());
}

impl View for AccessLog {
    fn wants(&self, request: &Outline<'_>) -> bool {
        request.elapsed >= self.config.slow_after || self.passes_filter(request.method, request.status)
    }

    fn record(&self, record: &Arc<RequestRecord>) {
        let Some(exchange) = &record.exchange else {
            if matches!(self.config.which, AccessLogFilter::Changes | AccessLogFilter::All) {
                self.log_deletions(record);
            }
            return;
        };
        let is_selected = self.passes_filter(&exchange.method, exchange.status) && (exchange.status >= 400 || self.is_sampled());
        let is_slow = self.is_slow(exchange);
        if is_selected || is_slow {
            self.log_request(record, exchange, is_slow);
        }
        // `DeleteObject` needs no separate deletion line, because the request's own line has its key.
        if is_selected && record.key.is_none() {
            self.log_deletions(record);
        }
    }
}
