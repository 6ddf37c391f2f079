//! The ordered key-value store that holds the checkpoint of a zone's log.
//!
//! The log makes writes durable; the store only avoids replaying the log from the beginning. A [`KeyValue`] guarantees:
//!
//! * **Atomic batches.** [`KeyValue::apply`] makes all its writes visible together with their [`Position`] in the log. No
//!   reader sees a partial batch.
//! * **A prefix after a crash.** After a kill or power loss, the store holds exactly the batches up to some position at or after
//!   the last one returned by [`KeyValue::persist`]. The caller replays its log from there. `apply` alone makes nothing durable.
//! * **Consistent snapshots.** A [`Snapshot`] does not change while batches, persists and compactions continue.
//! * **Corruption is an error.** A file that fails its checksum is reported as [`KeyValueError::Corrupt`] with its path, never as
//!   a panic or as wrong data. [`KeyValue::trouble`] reports errors found in the background.
//!
//! There are two engines: [`lsm_tree`] on disk, and `model`, an in-memory map for the simulation that can simulate a crash.
//! `conformance` checks an engine against these guarantees. Both need the feature `test-support`.

#[cfg(feature = "test-support")]
pub mod conformance;
pub mod lsm_tree;
mod manifest;
#[cfg(feature = "test-support")]
pub mod model;

pub use crate::state::{Table, Write};
#[cfg(feature = "fuzz")]
pub use manifest::fuzz_manifest;

use std::{
    io,
    ops::Bound,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use thiserror::Error;

use crate::state::is_empty_range;

/// The longest key of a table, in bytes.
pub const MAXIMUM_KEY_LENGTH: usize = 16 * 1024;

/// The longest value, in bytes.
pub const MAXIMUM_VALUE_LENGTH: usize = 16 * 1024 * 1024;

/// Identifies a batch in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// Increases by one with each batch. 0 is the position before the first batch. A store at index 0 is being filled from a copy
    /// and must not be used (see [`KeyValue::apply`]).
    pub index: u64,
    /// The epoch under which the batch was written.
    pub epoch: u64,
    /// The batch's checksum, which covers the whole history before it.
    pub checksum: u128,
}

impl Position {
    /// The encoded length in bytes.
    pub const ENCODED_LENGTH: usize = 32;

    /// Encodes the fields in order, little-endian.
    pub fn encode(self) -> [u8; Self::ENCODED_LENGTH] {
        let mut encoded = [0; Self::ENCODED_LENGTH];
        encoded[..8].copy_from_slice(&self.index.to_le_bytes());
        encoded[8..16].copy_from_slice(&self.epoch.to_le_bytes());
        encoded[16..].copy_from_slice(&self.checksum.to_le_bytes());
        encoded
    }

    /// Decodes the output of [`Position::encode`]. Returns `None` if the length is wrong.
    pub fn decode(encoded: &[u8]) -> Option<Self> {
        let encoded: &[u8; Self::ENCODED_LENGTH] = encoded.try_into().ok()?;
        Some(Self {
            index: u64::from_le_bytes(encoded[..8].try_into().ok()?),
            epoch: u64::from_le_bytes(encoded[8..16].try_into().ok()?),
            checksum: u128::from_le_bytes(encoded[16..].try_into().ok()?),
        })
    }
}

/// A store's resource usage, for tests and diagnosis. Values may be slightly stale.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Statistics {
    /// Bytes of all live files.
    pub disk_bytes: u64,
    /// Number of sorted table files.
    pub table_files: u64,
    /// Rows in files, including superseded rows and tombstones. No read visits more rows on disk.
    pub rows: u64,
    /// Range seeks since the store was opened. Each one visits every sorted run.
    pub seeks: u64,
}

/// An error of a store.
#[derive(Debug, Error)]
pub enum KeyValueError {
    /// The operating system refused an operation on a file.
    #[error("{}: {source}", file.display())]
    Io {
        /// The file or directory.
        file: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// A file is corrupt or missing. The store must be rebuilt from another zone.
    #[error("{} is corrupt: {detail}", file.display())]
    Corrupt {
        /// The corrupt file, or the store's directory if no single file could be identified.
        file: PathBuf,
        /// What was found.
        detail: String,
    },
    /// The directory is already open in this or another process.
    #[error("{} is in use", directory.display())]
    InUse {
        /// The directory.
        directory: PathBuf,
    },
    /// The batch does not follow the last applied one, and was not applied.
    #[error("batch {offered} does not follow the last applied batch, {applied}")]
    OutOfOrder {
        /// The index of the last applied batch.
        applied: u64,
        /// The index of the refused batch.
        offered: u64,
    },
    /// A key or value is too long, and the batch was not applied.
    #[error("a {what} of {length} bytes is longer than {maximum}")]
    TooLong {
        /// `"key"` or `"value"`.
        what: &'static str,
        /// Its length, in bytes.
        length: usize,
        /// The longest allowed, in bytes.
        maximum: usize,
    },
    /// Background flushing or compaction is failing, and the memtables are full.
    #[error("the key-value store cannot accept more batches: {detail}")]
    Stalled {
        /// The last error of the background thread.
        detail: String,
    },
    /// The free disk space has changed too much since the store was opened. Its data is intact.
    #[error("it must be reopened to adapt compaction to the free disk space")]
    FreeSpaceChanged,
}

impl KeyValueError {
    fn io(file: &Path, source: io::Error) -> Self {
        Self::Io { file: file.to_owned(), source }
    }

    fn corrupt(file: &Path, detail: impl Into<String>) -> Self {
        Self::Corrupt { file: file.to_owned(), detail: detail.into() }
    }
}

/// An open store. See the module's documentation for what it guarantees.
pub trait KeyValue: Send + Sync + 'static {
    /// The position of the last visible batch, or `None` if no batch was ever applied.
    fn applied(&self) -> Option<Position>;

    /// Applies a batch. When this returns, new readers see all of it and `applied`, but it is not durable yet.
    ///
    /// Writes apply in order, so the last write to a key wins. Indexes must increase, except that index 0 may repeat: a copy is
    /// loaded as large batches at index 0, followed by one batch with the copy's position. A store found at index 0 is an
    /// incomplete copy.
    ///
    /// May block while the memtables or level 0 are at their limit.
    ///
    /// # Errors
    /// After an error none of the batch is visible, except after [`KeyValueError::Stalled`] or an error of the underlying
    /// library, when all of it may be.
    fn apply(&self, writes: &[Write], applied: Position) -> Result<(), KeyValueError>;

    /// Makes everything applied before the call durable, and returns the durable position, or `None` if nothing was ever applied.
    /// It may run concurrently with `apply` and reads.
    fn persist(&self) -> Result<Option<Position>, KeyValueError>;

    /// The value of a key after the last applied batch.
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, KeyValueError>;

    /// Takes a consistent snapshot. This is cheap, but an open snapshot pins files and memory, so hold it for one request at
    /// most.
    fn snapshot(&self) -> Box<dyn Snapshot>;

    /// The store's current resource usage.
    fn statistics(&self) -> Statistics;

    /// An error found in the background: [`KeyValueError::Corrupt`] or [`KeyValueError::FreeSpaceChanged`]. The store must then
    /// be closed once its zone is not needed, and keeps serving until then. Never blocks on the disk.
    fn trouble(&self) -> Option<KeyValueError> {
        None
    }

    /// Whether the store has found corruption, even if its disk has no space to replace it. Never blocks on the disk.
    fn is_corrupt(&self) -> bool {
        matches!(self.trouble(), Some(KeyValueError::Corrupt { .. }))
    }

    /// Tells the store that it was found corrupt before it was opened.
    fn mark_corrupt(&self) {}
}

/// The rows of [`Snapshot::range`]: keys without the table prefix, and values.
pub type Rows<'a> = Box<dyn DoubleEndedIterator<Item = Result<(Bytes, Bytes), KeyValueError>> + Send + 'a>;

/// The rows of [`Snapshot::skip_to`].
pub type ForwardRows<'a> = Box<dyn Iterator<Item = Result<(Bytes, Bytes), KeyValueError>> + Send + 'a>;

/// A consistent view of a store.
pub trait Snapshot: Send {
    /// The position of the last batch the view contains.
    fn applied(&self) -> Option<Position>;

    /// The value of a key.
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, KeyValueError>;

    /// The rows of a table between two bounds, in key order.
    ///
    /// Crossed bounds return no rows. The iterator ends after an error. Each new range is a seek, which costs 10 to 30
    /// microseconds on disk, as much as reading 20 to 50 rows. To skip only a few rows, step over them.
    fn range(&self, table: Table, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Rows<'_>;

    /// Returns the same rows as [`Snapshot::range`] from `from`. Use it for repeated seeks that need at least the first row: an
    /// engine may cache that row, and the empty range before it.
    fn skip_to(&self, table: Table, from: &[u8], to: Bound<&[u8]>) -> ForwardRows<'_> {
        self.range(table, Bound::Included(from), to)
    }
}

/// A key-value engine.
pub trait KeyValueEngine: Send + Sync {
    /// Opens the store in this directory, or creates an empty one. The directory's parent must exist.
    fn open(&self, directory: &Path) -> Result<Arc<dyn KeyValue>, KeyValueError>;
}

/// Validates a batch's order and sizes.
fn check_batch(writes: &[Write], before: Option<Position>, applied: Position) -> Result<(), KeyValueError> {
    // Index 0 may repeat while the store is being filled from a copy.
    if let Some(before) = before
        && applied.index <= before.index
        && before.index != 0
    {
        return Err(KeyValueError::OutOfOrder { applied: before.index, offered: applied.index });
    }
    for write in writes {
        let length = write.target().1.len();
        if length > MAXIMUM_KEY_LENGTH {
            return Err(KeyValueError::TooLong { what: "key", length, maximum: MAXIMUM_KEY_LENGTH });
        }
        if let Write::Put { value, .. } = write
            && value.len() > MAXIMUM_VALUE_LENGTH
        {
            return Err(KeyValueError::TooLong { what: "value", length: value.len(), maximum: MAXIMUM_VALUE_LENGTH });
        }
    }
    Ok(())
}
