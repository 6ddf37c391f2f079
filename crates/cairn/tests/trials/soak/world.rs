//! The state that clients and the sampler share.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

/// The kinds of requests whose latency is measured.
pub const REQUEST_KINDS: [&str; 5] = ["PUT inline", "PUT chunk", "GET", "LIST", "probe"];

/// An index into [`REQUEST_KINDS`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestKind {
    /// A body that is stored inline.
    PutInline,
    /// A body of one chunk, up to 256 KiB.
    PutChunk,
    /// A read of at most 64 KiB.
    Get,
    /// One page of a listing.
    List,
    /// A synced 4 KiB write beside the store, which measures the machine itself.
    Probe,
}

#[derive(Default)]
pub struct World {
    /// The seed of all bodies.
    pub seed: u64,
    /// Tells clients to stop, because the time is up or a violation was found.
    pub over: AtomicBool,
    /// Violations found so far.
    pub wrong: Mutex<Vec<String>>,
    /// Event counts for the report.
    pub counts: Mutex<BTreeMap<&'static str, u64>>,
    /// The total size of the bodies written.
    pub written_bytes: AtomicU64,
    /// The stored bytes of each client's live data.
    pub live_bytes: Mutex<BTreeMap<u64, u64>>,
    /// Latencies in microseconds since the previous sample.
    times: Mutex<[Vec<u64>; REQUEST_KINDS.len()]>,
}

impl World {
    pub fn new(seed: u64) -> Self {
        Self { seed, ..Self::default() }
    }

    /// Whether clients must stop.
    pub fn is_over(&self) -> bool {
        self.over.load(Ordering::SeqCst)
    }

    /// Records a violation and ends the run, because the model is unreliable after one wrong response.
    pub fn wrong(&self, what: String) {
        self.wrong.lock().push(what);
        self.over.store(true, Ordering::SeqCst);
    }

    pub fn count(&self, what: &'static str) {
        *self.counts.lock().entry(what).or_default() += 1;
    }

    /// Records a request's latency.
    pub fn took(&self, kind: RequestKind, time: Duration) {
        self.times.lock()[kind as usize].push(u64::try_from(time.as_micros()).unwrap_or(u64::MAX));
    }

    /// Returns the sorted latencies since the previous call.
    pub fn take_times(&self) -> [Vec<u64>; REQUEST_KINDS.len()] {
        let mut times = std::mem::take(&mut *self.times.lock());
        for times in &mut times {
            times.sort_unstable();
        }
        times
    }
}
