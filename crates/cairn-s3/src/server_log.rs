//! Server access logs: the view of the request records that is written to a bucket, in AWS's format (ADR 72).
//!
//! A request adds its lines to the gateway's memory, and a job writes them as objects. The job calls the store directly and
//! makes no S3 request, so writing a log object causes no log line (H1).

mod delivery;
pub(crate) mod line;
mod queues;
mod warnings;

use std::sync::Arc;

use cairn_metrics::Counter;
use cairn_store::api::Bucket;
use cairn_store::requests::{Outline, RequestRecord, View};
use cairn_types::records::LoggingRecord;
use parking_lot::Mutex;

pub use self::delivery::{DeliveryConfig, ServerLogs};
use self::line::Lines;
use self::queues::Queues;
pub use self::warnings::Warning;

/// What has become of the lines since startup.
#[derive(Debug, Default)]
pub struct LineCounts {
    /// Lines that are in a log object.
    pub delivered: Counter,
    /// Lines that were left out, because a bucket had too many denied requests.
    pub capped: Counter,
    /// Lines that are lost, because the target is missing or has refused them.
    pub refused: Counter,
    /// Lines that are lost, because too many were waiting.
    pub overflowed: Counter,
}

/// The lines that wait to be written.
struct Backlog {
    queues: Mutex<Queues>,
    counts: LineCounts,
}

/// Returns the bucket's logging configuration. An unreadable one counts as absent, because it names no target to write to.
fn logging_of(bucket: &Bucket) -> Option<&LoggingRecord> {
    bucket.config.get().ok().flatten()
}

impl Backlog {
    fn new(bytes_max: usize) -> Self {
        Self { queues: Mutex::new(Queues::new(bytes_max)), counts: LineCounts::default() }
    }

    fn add(&self, bucket: &Arc<Bucket>, record: &RequestRecord, lines: &[Lines]) {
        let mut queues = self.queues.lock();
        for lines in lines.iter().filter(|lines| lines.count > 0) {
            queues.add(bucket, record.time, lines, &self.counts);
        }
    }
}

impl View for Backlog {
    fn wants(&self, request: &Outline<'_>) -> bool {
        // A copy is always recorded, because its source bucket may have logging enabled.
        request.bucket.and_then(logging_of).is_some() || matches!(request.operation, "CopyObject" | "UploadPartCopy")
    }

    fn record(&self, record: &Arc<RequestRecord>) {
        if let Some(bucket) = record.bucket.as_ref().filter(|bucket| logging_of(bucket).is_some()) {
            self.add(bucket, record, &line::of_request(record, bucket));
        }
        if let Some(source) = record.source.as_ref().filter(|source| logging_of(&source.bucket).is_some()) {
            self.add(&source.bucket, record, &[line::of_source(record, source)]);
        }
    }
}
