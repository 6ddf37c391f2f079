//! The state that all clients share across rounds.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;

use super::model::{KeyVersions, Moment, Operation, ValueId};
use super::values::Values;
use crate::s3::Piece;

/// Keys per bucket.
pub const KEYS: usize = 30;

/// A bucket index and a key.
pub type Target = (usize, String);

/// Returns a key. Some need URL encoding or end in a slash.
pub fn key(number: usize) -> String {
    match number % 6 {
        0 => format!("a/{number}"),
        1 => format!("a/{number}/"),
        2 => format!("b//{number}+ %2F"),
        3 => format!("\u{1F5FB} {number}"),
        _ => format!("key-{number}"),
    }
}

/// The possible contents of a part.
#[derive(Debug, Default, Clone)]
pub struct Part {
    /// The latest acknowledged upload.
    pub acknowledged: Option<Piece>,
    /// Later uploads whose responses were lost.
    pub unknown: Vec<Piece>,
}

/// The state of a multipart upload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UploadState {
    Open,
    /// A completion has an unknown outcome.
    Completing,
    Completed,
    /// An abort has an unknown outcome.
    Aborting,
    Aborted,
}

/// A multipart upload.
#[derive(Debug, Clone)]
pub struct Upload {
    pub target: Target,
    pub id: String,
    /// The value of the completed object.
    pub value: ValueId,
    pub parts: BTreeMap<u32, Part>,
    pub state: UploadState,
}

#[derive(Default)]
pub struct World {
    pub values: Values,
    /// Requests of this round by key.
    pub history: Mutex<BTreeMap<Target, Vec<Operation>>>,
    /// The state of every key when the round began.
    pub states: Mutex<BTreeMap<Target, KeyVersions>>,
    /// The latest observed value and the known version ids of each key, so that requests can target existing data.
    pub known: Mutex<BTreeMap<Target, (ValueId, Vec<String>)>>,
    /// Uploads that no client is using.
    pub uploads: Mutex<Vec<Upload>>,
    /// The number of CreateMultipartUpload requests with an unknown outcome.
    pub uploads_unknown: AtomicU64,
    /// Tells clients to stop because the gateway is dead or about to be.
    pub over: AtomicBool,
    /// Violations found so far.
    pub wrong: Mutex<Vec<String>>,
    /// Event counts for the report.
    pub counts: Mutex<BTreeMap<String, u64>>,
    clock: AtomicU64,
}

impl World {
    pub fn new(seed: u64) -> Self {
        Self { values: Values::new(seed), ..Self::default() }
    }

    /// Returns a unique, increasing timestamp.
    pub fn now(&self) -> Moment {
        self.clock.fetch_add(1, Ordering::SeqCst)
    }

    /// Whether clients must stop.
    pub fn is_over(&self) -> bool {
        self.over.load(Ordering::SeqCst)
    }

    /// Adds a request to the history.
    pub fn record(&self, target: &Target, operation: Operation) {
        self.history.lock().entry(target.clone()).or_default().push(operation);
    }

    /// Records a violation.
    pub fn wrong(&self, what: String) {
        self.wrong.lock().push(what);
    }

    pub fn count(&self, what: &str) {
        *self.counts.lock().entry(what.to_owned()).or_default() += 1;
    }
}
