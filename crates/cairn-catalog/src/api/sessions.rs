//! How gateways coordinate: writer sessions, leases on background jobs, and shared notes.

use std::time::Duration;

use bytes::Bytes;
use cairn_types::SessionId;
use cairn_types::records::SessionRecord;

use crate::Page;

/// See [`crate::Catalog::take_lease`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TakeLease {
    /// The name of the background job, up to [`LEASE_NAME_LENGTH_MAX`] bytes.
    pub name: String,
    /// The session of the gateway that wants the lease.
    pub session: SessionId,
    /// The holder loses the lease after this much catalog time without a heartbeat.
    pub silent_for: Duration,
}

/// The maximum length of a lease name, in bytes.
pub const LEASE_NAME_LENGTH_MAX: usize = 128;

/// See [`crate::Catalog::release_lease`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReleaseLease {
    /// The name of the background job.
    pub name: String,
    /// The holder's session.
    pub session: SessionId,
}

/// See [`crate::Catalog::open_session`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenSession {
    /// The gateway's display name.
    pub gateway: String,
}

/// See [`crate::Catalog::close_silent_sessions`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CloseSilentSessions {
    /// Closes the sessions that have had no heartbeat for this much catalog time. Zero closes all of them, which the embedded
    /// catalog does at start-up because its process is the only writer (L10).
    pub silent_for: Duration,
}

/// A snapshot of the sessions that may still commit.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SessionView {
    /// The open sessions, sorted by id.
    pub open: Vec<(SessionId, SessionRecord)>,
    /// The highest id ever opened. It is 0 while a possible loss of commits has not been reviewed (P5), so that no session counts
    /// as closed.
    pub newest: SessionId,
    /// How often the catalog has lost acknowledged commits (P5). A session that is closed in one generation may be open in the
    /// next.
    pub generation: u64,
}

impl SessionView {
    /// Whether the catalog may have lost commits, and no administrator has reviewed it (P5).
    #[must_use]
    pub fn awaits_review(&self) -> bool {
        self.newest == SessionId(0)
    }

    /// The ids of the open sessions, in ascending order.
    pub fn open_ids(&self) -> impl Iterator<Item = SessionId> {
        self.open.iter().map(|(id, _)| *id)
    }

    /// Whether the session can never commit again. A session above [`SessionView::newest`] is not closed: it was opened after
    /// this snapshot, or after the backup from which the catalog was restored (P5).
    #[must_use]
    pub fn is_closed(&self, session: SessionId) -> bool {
        session <= self.newest && self.open.binary_search_by_key(&session, |(id, _)| *id).is_err()
    }
}

/// The maximum length of a note's name, in bytes.
pub const NOTE_NAME_LENGTH_MAX: usize = 128;
/// The maximum length of a note's text, in bytes. It must fit in one commit.
pub const NOTE_LENGTH_MAX: usize = 7 * 1024 * 1024;

/// A stored note.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundNote {
    /// How often the note has been saved, starting at 1.
    pub revision: u64,
    /// The contents, which are opaque to the catalog.
    pub text: Bytes,
}

/// See [`crate::Catalog::save_note`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SaveNote {
    /// The name, up to [`NOTE_NAME_LENGTH_MAX`] bytes.
    pub name: String,
    /// The expected current revision; 0 if the note does not exist.
    pub revision: u64,
    /// The new contents, up to [`NOTE_LENGTH_MAX`] bytes.
    pub text: Bytes,
}

/// See [`crate::Catalog::note_entries`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListNoteEntries {
    /// The note's name.
    pub name: String,
    /// Lists only the entries whose keys start with this.
    pub prefix: Bytes,
    /// The lowest key to list.
    pub from: Bytes,
    /// The maximum number of entries.
    pub limit: u32,
}

/// A note with a page of its entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NoteEntries {
    /// The note, if it exists.
    pub note: Option<FoundNote>,
    /// The keys and values, in key order.
    pub page: Page<(Bytes, Bytes)>,
}

/// See [`crate::Catalog::save_note_entries`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SaveNoteEntries {
    /// The note's next revision.
    pub note: SaveNote,
    /// If set, nothing is saved unless the catalog has this generation (P5).
    pub generation: Option<u64>,
    /// The keys with their new values. `None` deletes an entry.
    pub changes: Vec<(Bytes, Option<Bytes>)>,
}
