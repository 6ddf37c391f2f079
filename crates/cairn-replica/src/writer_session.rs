//! The session under which a gateway writes (S1). [`crate::jobs::session`] opens, renews and closes it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use cairn_types::{BlobId, SessionId};

/// An open session. Each in-flight write holds a reference, and a replaced session is closed when the last one is dropped.
#[derive(Debug)]
pub struct WriterSession {
    id: SessionId,
    next: AtomicU64,
    open: AtomicBool,
}

impl WriterSession {
    /// Wraps a session that the catalog has just opened.
    #[must_use]
    pub fn new(id: SessionId) -> Arc<Self> {
        Arc::new(Self { id, next: AtomicU64::new(1), open: AtomicBool::new(true) })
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

    /// Allocates a unique blob ID.
    #[must_use]
    pub fn next_blob(&self) -> BlobId {
        BlobId { session: self.id, counter: self.next.fetch_add(1, Ordering::Relaxed) }
    }

    /// The number of blob IDs that it has allocated.
    pub(crate) fn blobs(&self) -> u64 {
        self.next.load(Ordering::Relaxed) - 1
    }

    pub(crate) fn mark_closed(&self) {
        self.open.store(false, Ordering::Relaxed);
    }
}
