//! Request metrics, the record of each request, and the access log.
//!
//! Guarantees:
//!
//! - Counting a request takes about a dozen relaxed atomic additions and two clock reads, with no lock and no allocation.
//! - Clients cannot create label values. Operations come from a fixed list. Buckets must exist and be accessible to the client,
//!   and their number is limited.
//! - A record is built only if a view wants it, or if the response may still take long.
//! - A record contains no secret and nothing derived from one. A log line is never split, whatever names contain.
//! - A slow or stuck log reader never blocks a request.

pub mod access_log;
mod bill;
mod buckets;
mod denials;
mod describe;
mod line;
mod record;
mod redact;

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_metrics::{Counter, Histogram};

pub use crate::operation::OperationLabel;
pub use access_log::{AccessLog, AccessLogConfig, AccessLogFilter, AccessLogFormat};
pub(crate) use bill::is_billed;
pub use buckets::{BucketCounts, BucketSlot, BucketTable};
pub(crate) use denials::DenialLimiter;
pub(crate) use describe::{AllowedByAcl, claimed_key_id, reason_of, with_object_size};
pub(crate) use record::{ActiveRequest, RequestInfo, SendingRequest};
pub(crate) use redact::cut_at_credential;

/// How a request ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The gateway responded with this HTTP status.
    Status(u16),
    /// The client disconnected before the response.
    Abandoned,
}

/// The labels of [`Outcome`], in the order of [`StatusCounts`].
pub const OUTCOMES: [&str; 5] = ["2xx", "3xx", "4xx", "5xx", "abandoned"];

/// What the gateway was waiting for when a client timed out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimeoutKind {
    /// The TLS handshake.
    Handshake,
    /// The request headers.
    Head,
    /// The request body.
    Body,
    /// The client, to read the response.
    Reader,
}

/// The labels of [`TimeoutKind`], in its order.
pub const TIMEOUT_LABELS: [&str; 4] = ["handshake", "head", "body", "reader"];

/// Request counters by outcome.
#[derive(Debug, Default)]
pub struct StatusCounts([Counter; OUTCOMES.len()]);

impl StatusCounts {
    fn count(&self, outcome: Outcome) {
        let index = match outcome {
            Outcome::Status(status) => usize::from(status / 100).clamp(2, 5) - 2,
            Outcome::Abandoned => 4,
        };
        if let Some(counter) = self.0.get(index) {
            counter.add(1);
        }
    }

    /// Returns each outcome's label and count.
    pub fn each(&self) -> impl Iterator<Item = (&'static str, u64)> {
        OUTCOMES.into_iter().zip(self.0.iter().map(Counter::get))
    }
}

/// The metrics of one operation.
#[derive(Debug)]
pub struct OperationCounts {
    /// Requests by outcome.
    pub outcomes: StatusCounts,
    /// The time from the end of the request headers to the end of the response, in microseconds.
    pub times: Histogram,
    /// Request body bytes, before decoding.
    pub received_bytes: Counter,
    /// Response body bytes.
    pub sent_bytes: Counter,
}

impl OperationCounts {
    const fn new() -> Self {
        Self {
            outcomes: StatusCounts([const { Counter::new() }; OUTCOMES.len()]),
            times: Histogram::of_times(),
            received_bytes: Counter::new(),
            sent_bytes: Counter::new(),
        }
    }
}

/// The request metrics since startup.
pub struct RequestMetrics {
    operations: Box<[OperationCounts]>,
    /// Per-bucket metrics, for buckets that exist and that the client may access.
    pub buckets: BucketTable,
    /// Requests rejected with `SlowDown` by admission control.
    pub slowed_down: Counter,
    /// Responses whose body was aborted, because of unrecoverable corruption or because the client disconnected.
    pub aborted_responses: Counter,
    /// Connections closed because their source was at its limit.
    pub connections_refused: Counter,
    /// Connections to the PROXY protocol port from an unlisted address or without a valid header.
    pub proxy_protocol_rejected: Counter,
    /// Failed TLS handshakes.
    pub handshakes_failed: Counter,
    timeouts: [Counter; TIMEOUT_LABELS.len()],
    connections: AtomicU64,
}

/// The measurements of one request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RequestSummary {
    pub label: OperationLabel,
    pub bucket: BucketSlot,
    pub outcome: Outcome,
    pub duration: Duration,
    pub received: u64,
    pub sent: u64,
}

impl RequestMetrics {
    /// Creates metrics with separate counters for up to `buckets_max` buckets.
    #[must_use]
    pub fn new(buckets_max: usize) -> Self {
        Self {
            operations: OperationLabel::ALL.iter().map(|_| OperationCounts::new()).collect(),
            buckets: BucketTable::new(buckets_max),
            slowed_down: Counter::new(),
            aborted_responses: Counter::new(),
            connections_refused: Counter::new(),
            proxy_protocol_rejected: Counter::new(),
            handshakes_failed: Counter::new(),
            timeouts: [const { Counter::new() }; TIMEOUT_LABELS.len()],
            connections: AtomicU64::new(0),
        }
    }

    /// Returns each operation's label and metrics.
    pub fn operations(&self) -> impl Iterator<Item = (&'static str, &OperationCounts)> {
        OperationLabel::ALL.into_iter().map(OperationLabel::name).zip(&self.operations)
    }

    /// Returns the number of open connections.
    #[must_use]
    pub fn connections(&self) -> u64 {
        self.connections.load(Ordering::Relaxed)
    }

    /// Returns each kind of timeout and its count.
    pub fn timeouts(&self) -> impl Iterator<Item = (&'static str, u64)> {
        TIMEOUT_LABELS.into_iter().zip(self.timeouts.iter().map(Counter::get))
    }

    pub(crate) fn timed_out(&self, kind: TimeoutKind) {
        if let Some(counter) = self.timeouts.get(kind as usize) {
            counter.add(1);
        }
    }

    pub(crate) fn connection_opened(&self) {
        self.connections.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn connection_closed(&self) {
        self.connections.fetch_sub(1, Ordering::Relaxed);
    }

    pub(crate) fn count(&self, sum: &RequestSummary) {
        if let Some(operation) = self.operations.get(sum.label as usize) {
            operation.outcomes.count(sum.outcome);
            operation.times.observe_time(sum.duration);
            add(&operation.received_bytes, sum.received);
            add(&operation.sent_bytes, sum.sent);
        }
        if let Some(bucket) = self.buckets.get(sum.bucket) {
            bucket.outcomes.count(sum.outcome);
            add(&bucket.received_bytes, sum.received);
            add(&bucket.sent_bytes, sum.sent);
        }
    }
}

fn add(counter: &Counter, amount: u64) {
    if amount > 0 {
        counter.add(amount);
    }
}
