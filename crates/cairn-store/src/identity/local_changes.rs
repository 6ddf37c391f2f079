//! Tracks what this gateway has changed, so that its next request sees the change and other tenants keep their cached settings.

use std::hash::{DefaultHasher, Hash, Hasher as _};

use cairn_types::{BucketId, TenantId};

/// Subjects that share a slot only cause each other an extra read.
const SLOTS: usize = 4096;

/// What a change affects in the settings cache.
#[derive(Debug, Clone, Copy, Hash)]
pub(crate) enum Subject<'a> {
    /// The access key with this ID.
    Key(&'a str),
    /// One bucket.
    Bucket(BucketId),
    /// All keys and buckets of a tenant.
    Tenant(TenantId),
}

impl Subject<'_> {
    fn slot(self) -> usize {
        let mut hasher = DefaultHasher::new();
        self.hash(&mut hasher);
        hasher.finish() as usize % SLOTS
    }
}

pub(super) struct LocalChanges {
    /// The number of changes so far.
    pub count: u64,
    /// The value of `count` after the last change of any subject in each slot.
    latest: Vec<u64>,
}

impl LocalChanges {
    pub fn new() -> Self {
        Self { count: 0, latest: vec![0; SLOTS] }
    }

    pub fn record(&mut self, subject: Subject<'_>) {
        self.count += 1;
        self.latest[subject.slot()] = self.count;
    }

    /// Whether none of the subjects has changed since there had been `count` changes.
    pub fn is_unchanged(&self, subjects: [Subject<'_>; 2], count: u64) -> bool {
        count == self.count || subjects.into_iter().all(|subject| self.latest[subject.slot()] <= count)
    }
}
