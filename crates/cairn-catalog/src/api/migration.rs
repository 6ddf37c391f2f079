//! Rows as they stand: how a store moves from one pair of engines to another. Both keep the same rows (ADR 13), so nothing has to be told in other words.

use bytes::Bytes;
use cairn_types::records::{BlobRecord, UsageRecord};
use cairn_types::{BlobId, BucketId, SessionId};

use crate::state::Table;

/// Bytes of rows at which a page of [`crate::MaintenanceCatalog::rows`] ends.
pub const ROW_PAGE_BYTES: usize = 2 * 1024 * 1024;

/// The note by which a store says that it is moved to other engines.
pub const MOVING_NOTE: &str = "moving";
/// What it says of a store that was moved away: nobody is given a session any more.
pub const MOVED_AWAY: &str = "moved";
/// What it begins with while the last rows are compared, before the session of whoever does: nobody else is given one.
pub const MOVE_ENDING: &str = "ending ";

/// See [`crate::MaintenanceCatalog::rows`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListRows {
    /// Which table.
    pub table: Table,
    /// The key behind which to begin; `None`: at the first.
    pub after: Option<Bytes>,
    /// The most rows.
    pub limit: u32,
}

/// Some rows of a table, keys and values, in the order of their keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RowPage {
    /// The rows.
    pub rows: Vec<(Bytes, Bytes)>,
    /// Whether more follow.
    pub is_truncated: bool,
}

/// The numbers that a catalog has given out: no other catalog that goes on with its rows may give them again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct GivenNumbers {
    /// The highest of versions, parts, uploads, buckets, tenants (R2).
    pub sequence: u64,
    /// The newest session (S1).
    pub session: u64,
}

/// A row that is to be as it is in another catalog.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ImportedRow {
    /// A row that stands alone; `None`: there is to be none.
    Plain {
        /// Its table.
        table: Table,
        /// Its key.
        key: Bytes,
        /// Its value.
        value: Option<Bytes>,
    },
    /// A blob, with its place in the index of incomplete ones.
    Blob {
        /// Its name.
        id: BlobId,
        /// What it is to be.
        record: Option<BlobRecord>,
    },
    /// What a bucket holds, by how it changes.
    Usage {
        /// The bucket.
        bucket: BucketId,
        /// As it was found here.
        found: Option<UsageRecord>,
        /// As it is to be.
        wanted: Option<UsageRecord>,
    },
    /// Numbers above which this catalog goes on.
    Numbers(GivenNumbers),
}

/// See [`crate::MaintenanceCatalog::import_rows`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImportRows {
    /// The open session that chunks were written under which these rows name (S2).
    pub session: SessionId,
    /// The rows, each at most once.
    pub rows: Vec<ImportedRow>,
}
