//! Operations on the catalog as a whole: restores, migrations and upgrades.

use bytes::Bytes;
use cairn_types::records::InlineId;
use cairn_types::{CatalogTime, StoreFormat};

use crate::{AssignedNumbers, CatalogError, CatalogFuture, ImportRows, ListRows, RowPage};

/// Restores, migrations and upgrades.
pub trait MaintenanceCatalog {
    /// How often the catalog was found to be a copy or to have lost commits, and how much of that an administrator has reviewed
    /// (P5).
    fn generations(&self) -> CatalogFuture<'_, Generations>;

    /// Records that the catalog may be a copy or a restored backup. Cairn deletes nothing by itself until `note_reviewed`.
    fn note_restored(&self) -> CatalogFuture<'_, ()>;

    /// Resumes garbage collection after an administrator has reviewed `seen`. A later loss needs another review. Errors:
    /// `Refused` if the catalog has not reached that generation.
    fn note_reviewed(&self, seen: Generations) -> CatalogFuture<'_, ()>;

    /// Leaves `count` sequence numbers unused (S8). A shared catalog assigns numbers meanwhile, so `count` must be at least 2^31.
    fn skip_numbers(&self, count: u64) -> CatalogFuture<'_, ()>;

    /// Moves catalog time forward to `time`, unless it is later already. Only a migration's target may jump (T1).
    fn advance_time(&self, time: CatalogTime) -> CatalogFuture<'_, ()>;

    /// Returns a page of one table's raw rows in key order, for `import_rows` of another catalog. Each page is its own snapshot.
    fn rows(&self, request: ListRows) -> CatalogFuture<'_, RowPage>;

    /// Reads an inline body. The embedded catalog reads it in every zone, and so finds its corrupt copies (B15). Errors:
    /// `Corrupt` only if every copy is.
    fn inline_body(&self, id: InlineId) -> CatalogFuture<'_, InlineBody>;

    /// The highest sequence number and session id assigned so far.
    fn assigned_numbers(&self) -> CatalogFuture<'_, AssignedNumbers>;

    /// Writes raw rows in one commit. Only the session is validated, so the catalog must not be serving yet.
    fn import_rows(&self, request: ImportRows) -> CatalogFuture<'_, ()>;

    /// Waits for this process's commits in progress, and rejects new ones with `Unavailable` until the guard is dropped. Callers
    /// retry that error. Sessions, leases and notes keep working.
    fn freeze_writes(&self) -> CatalogFuture<'_, WriteFreeze>;

    /// The store format and the state of the fence.
    fn format_status(&self) -> CatalogFuture<'_, FormatStatus>;

    /// Locks out binaries that do not support `format`, waits until their leases have expired, and then raises the store format
    /// (U2). It never lowers the format, and it is idempotent.
    fn raise_format(&self, format: StoreFormat) -> CatalogFuture<'_, ()>;
}

/// See [`MaintenanceCatalog::inline_body`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InlineBody {
    /// Its bytes.
    Intact(Bytes),
    /// It has no row.
    Absent,
    /// It is corrupt in the zones that are online, and another zone is offline.
    Unreachable,
}

impl CatalogError {
    /// The error of a read that needs an inline body without a row.
    #[must_use]
    pub fn missing_inline_body(id: InlineId) -> Self {
        Self::Corrupt(format!("inline body {} is referenced but missing", id.0))
    }
}

/// The guard of a write freeze ([`MaintenanceCatalog::freeze_writes`]).
#[derive(Debug)]
pub struct WriteFreeze {
    pub(crate) _exclusive: tokio::sync::OwnedRwLockWriteGuard<()>,
}

/// Where a catalog is in an upgrade.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FormatStatus {
    /// The format that gateways write (U1).
    pub format: StoreFormat,
    /// Which binaries may use the catalog. It is ahead of `format` while an upgrade is being finalized, or if that was
    /// interrupted.
    pub fence: Fence,
}

/// What keeps older binaries out of a catalog (U2).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fence {
    /// A binary must support this format to use the catalog.
    pub oldest_allowed: StoreFormat,
    /// Whether a gateway that does not support [`StoreFormat::CURRENT`] has used the catalog in the last few seconds.
    pub has_older_gateways: bool,
}

/// A time in which commits have to wait for a database's primary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outage {
    /// The time since the primary last responded.
    pub lasted: std::time::Duration,
    /// Whether queries may still succeed, because the lease has not ended or the standbys serve them (P6).
    pub serves_reads: bool,
    /// The cause, for administrators.
    pub cause: String,
}

/// Whether the catalog may have lost acknowledged commits (P5).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Generations {
    /// The current generation. It rises whenever a loss is detected or a restore is recorded.
    pub now: i64,
    /// The latest generation that an administrator has reviewed.
    pub reviewed: i64,
    /// The latest timeline for which no gateway could confirm that it has every commit of the previous timeline.
    pub unattested: Option<i64>,
}

impl Generations {
    /// Whether a possible loss has not been reviewed. Garbage collection and chunk moves are paused until it is.
    #[must_use]
    pub fn has_unreviewed_loss(&self) -> bool {
        self.now > self.reviewed || self.unattested.is_some()
    }
}
