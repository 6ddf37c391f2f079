//! The driver's metrics.

use std::collections::BTreeMap;

use cairn_metrics::Counter;
use parking_lot::Mutex;

use super::grpc::Code;

/// Metrics since the start of the process.
#[derive(Debug, Default)]
pub struct Metrics {
    calls: Mutex<BTreeMap<(&'static str, String), u64>>,
    /// The failed attempts to find or revoke the keys of deleted BucketAccesses.
    pub cleanup_failures: Counter,
}

impl Metrics {
    /// Records a call, with the status code of its failure.
    pub(super) fn record(&self, method: &'static str, failure: Option<Code>) {
        let code = failure.map_or_else(|| "OK".to_owned(), |code| format!("{code:?}"));
        *self.calls.lock().entry((method, code)).or_default() += 1;
    }

    /// Returns the number of calls by method and status code.
    pub fn calls(&self) -> BTreeMap<(&'static str, String), u64> {
        self.calls.lock().clone()
    }
}
