//! How gateways coordinate: writer sessions, leases on background jobs, and shared notes.

use std::time::Duration;

use bytes::Bytes;
use cairn_types::SessionId;
use cairn_types::records::{LeaseRecord, SessionRecord};

use crate::CatalogFuture;

/// Writer sessions, leases and notes. These keep working during a write freeze.
pub trait SessionCatalog {
    /// Opens a session whose id is higher than all earlier ones (S1).
    fn open_session(&self, request: OpenSession) -> CatalogFuture<'_, SessionId>;

    /// Keeps a session open; returns `false` if it is closed.
    fn heartbeat_session(&self, session: SessionId) -> CatalogFuture<'_, bool>;

    /// Closes a session permanently. A closed or unknown session is ignored.
    fn close_session(&self, session: SessionId) -> CatalogFuture<'_, ()>;

    /// Closes the sessions without a recent heartbeat. The returned view is from after that commit became durable (S2).
    fn close_silent_sessions(&self, request: CloseSilentSessions) -> CatalogFuture<'_, SessionView>;

    /// Returns the open sessions.
    fn sessions(&self) -> CatalogFuture<'_, SessionView>;

    /// Acquires the lease on a background job if it is free, and returns the holder. A lease is free if it has no holder, or if the
    /// holder's session is closed or has timed out. The current holder keeps its lease and its token. The session's heartbeat renews
    /// all of a gateway's leases. Call this before each round of work, because a paused gateway may have lost the lease.
    ///
    /// A lease only avoids duplicate work: a gateway that was paused mid-round resumes beside the next holder. The checks in each
    /// commit protect the data (B4, B5, S2).
    fn take_lease(&self, request: TakeLease) -> CatalogFuture<'_, LeaseRecord>;

    /// Releases a lease, so that the next gateway need not wait. A lease that another session holds is left alone.
    fn release_lease(&self, request: ReleaseLease) -> CatalogFuture<'_, ()>;

    /// Lists all leases by name, including expired ones.
    fn leases(&self) -> CatalogFuture<'_, Vec<(String, LeaseRecord)>>;

    /// Returns a note: state that gateways share, such as the store's identity or the seals of a zone's volumes.
    fn note(&self, name: String) -> CatalogFuture<'_, Option<FoundNote>>;

    /// Saves a note if its revision still matches (compare-and-swap). Returns `false`, and changes nothing, if it does not.
    fn save_note(&self, request: SaveNote) -> CatalogFuture<'_, bool>;
}

/// See [`crate::SessionCatalog::take_lease`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TakeLease {
    /// Of which work: up to [`LEASE_NAME_LENGTH_MAX`] bytes, by those who do it.
    pub name: String,
    /// For the gateway of this session.
    pub session: SessionId,
    /// A holder that has not been heard of for so long, in catalog time, holds nothing any more.
    pub silent_for: Duration,
}

/// The longest name of a lease, bytes.
pub const LEASE_NAME_LENGTH_MAX: usize = 128;

/// See [`crate::SessionCatalog::release_lease`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReleaseLease {
    /// Of which work.
    pub name: String,
    /// By the gateway of this session.
    pub session: SessionId,
}

/// See [`crate::SessionCatalog::open_session`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenSession {
    /// Which gateway, for people.
    pub gateway: String,
}

/// See [`crate::SessionCatalog::close_silent_sessions`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CloseSilentSessions {
    /// Close those that have not been heard of for so long, in catalog time. Zero closes all: at start-up, by an engine whose process is
    /// the only writer there can be (L10).
    pub silent_for: Duration,
}

/// Which sessions may still commit, at one moment.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SessionView {
    /// Those that are open, in rising order.
    pub open: Vec<(SessionId, SessionRecord)>,
    /// The highest ever opened; 0 while the catalog may lack something that it had acknowledged, and no administrator has looked (P5): none is closed then.
    pub newest: SessionId,
    /// How often the catalog has forgotten something (P5). What was closed in a view of one generation may be open in the next.
    pub generation: u64,
}

impl SessionView {
    /// Whether the session can commit nothing any more. One above [`SessionView::newest`] was opened after this view was taken, or by a later
    /// life of a catalog that was restored from a backup (P5): it is not closed.
    #[must_use]
    pub fn is_closed(&self, session: SessionId) -> bool {
        session <= self.newest && self.open.binary_search_by_key(&session, |(id, _)| *id).is_err()
    }
}

/// The longest name of a note, bytes.
pub const NOTE_NAME_LENGTH_MAX: usize = 128;
/// The longest text of a note, bytes: it has to fit in one commit.
pub const NOTE_LENGTH_MAX: usize = 7 * 1024 * 1024;

/// A note as it was found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundNote {
    /// How often it was saved, from 1 on.
    pub revision: u64,
    /// What it says. The catalog does not look into it.
    pub text: Bytes,
}

/// See [`crate::SessionCatalog::save_note`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SaveNote {
    /// Which: up to [`NOTE_NAME_LENGTH_MAX`] bytes.
    pub name: String,
    /// The revision that the new text was made from; 0 where there was none.
    pub revision: u64,
    /// What it is to say: up to [`NOTE_LENGTH_MAX`] bytes.
    pub text: Bytes,
}
