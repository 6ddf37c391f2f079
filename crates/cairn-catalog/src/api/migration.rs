//! Raw rows, for migrating a store to another deployment. Both backends store the same rows (ADR 13), so nothing is converted.

use bytes::Bytes;
use cairn_types::records::{BlobRecord, UsageRecord};
use cairn_types::{BlobId, BucketId, SessionId};

use crate::state::Table;

/// The size in bytes at which a page of [`crate::Catalog::rows`] ends.
pub const ROW_PAGE_BYTES: usize = 2 * 1024 * 1024;

/// See [`crate::Catalog::rows`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListRows {
    /// The table.
    pub table: Table,
    /// The key after which to resume; `None` to start at the first.
    pub after: Option<Bytes>,
    /// The maximum number of rows.
    pub limit: u32,
}

/// A page of a table's keys and values, in key order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RowPage {
    /// The rows.
    pub rows: Vec<(Bytes, Bytes)>,
    /// Whether more follow.
    pub is_truncated: bool,
}

/// The highest numbers that a catalog has assigned. A catalog that imports its rows must not assign them again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct AssignedNumbers {
    /// The highest sequence number of a version, part, upload, bucket or tenant (R2).
    pub sequence: u64,
    /// The newest session (S1).
    pub session: u64,
}

/// A change that makes a row equal to the source catalog's row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ImportedRow {
    /// A row that has no index.
    Plain {
        /// The table.
        table: Table,
        /// The key.
        key: Bytes,
        /// The value; `None` deletes the row.
        value: Option<Bytes>,
    },
    /// A blob. Its index entries are updated with it.
    Blob {
        /// The blob's id.
        id: BlobId,
        /// The record; `None` deletes it.
        record: Option<BlobRecord>,
    },
    /// A bucket's usage, which is applied as a difference.
    Usage {
        /// The bucket.
        bucket: BucketId,
        /// The usage that was read from the target.
        found: Option<UsageRecord>,
        /// The usage in the source.
        wanted: Option<UsageRecord>,
    },
    /// The numbers above which this catalog continues.
    Numbers(AssignedNumbers),
}

/// See [`crate::Catalog::import_rows`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImportRows {
    /// The open session under which the chunks that these rows reference were written (S2).
    pub session: SessionId,
    /// The rows, each at most once.
    pub rows: Vec<ImportedRow>,
}
