//! The session under which a gateway writes (S1). [`crate::jobs::session`] opens, renews and closes it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use cairn_disk::Random;
use cairn_mutation::{Rule, holds};
use cairn_types::{BlobId, SessionId};

/// An open session. Each in-flight write holds a reference, and a replaced session is closed when the last one is dropped.
#[derive(Debug)]
pub struct WriterSession {
    id: SessionId,
    /// The session's first blob ID has the counter `start + 1`.
    start: u64,
    blobs: AtomicU64,
    open: AtomicBool,
}

impl WriterSession {
    /// Wraps a session that the catalog has just opened.
    #[must_use]
    pub fn new(id: SessionId, random: &dyn Random) -> Arc<Self> {
        let start = if holds(Rule::S8) { BlobId::random_start(random.next_u64()) } else { 0 };
        Arc::new(Self { id, start, blobs: AtomicU64::new(0), open: AtomicBool::new(true) })
    }

    /// The session's ID.
    #[must_use]
    pub fn id(&self) -> SessionId {
        self.id
    }

    /// Whether the session is open as far as this gateway knows. The commit checks again (S2).
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.open.load(Ordering::Relaxed)
    }

    /// Allocates a blob ID that no other history of the store has (S8).
    #[must_use]
    pub fn next_blob(&self) -> BlobId {
        BlobId { session: self.id, counter: self.start + self.blobs.fetch_add(1, Ordering::Relaxed) + 1 }
    }

    /// The number of blob IDs that it has allocated.
    pub(crate) fn blobs(&self) -> u64 {
        self.blobs.load(Ordering::Relaxed)
    }

    pub(crate) fn mark_closed(&self) {
        self.open.store(false, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use cairn_testkit::sim_environment::SimRandom;
    use cairn_types::records::Layout;

    use super::*;

    #[test]
    fn s8_sessions_with_one_id_issue_different_blob_ids() {
        let random = SimRandom::new(1);
        let histories: Vec<_> = (0..100).map(|_| WriterSession::new(SessionId(7), &random)).collect();
        let ids: BTreeSet<BlobId> = histories.iter().flat_map(|session| (0..100).map(|_| session.next_blob())).collect();
        assert_eq!(ids.len(), 10_000);
        assert!(ids.iter().all(|id| id.is_unique() && id.superseded(Layout::ThreeCopies).original() == *id));
        assert_eq!(histories[0].blobs(), 100);
    }

    #[test]
    fn s8_the_ids_of_earlier_releases_are_not_unique() {
        let id = BlobId { session: SessionId(7), counter: 1 };
        assert!(!id.is_unique() && !id.superseded(Layout::ThreeCopies).is_unique());
    }
}
