//! The records of kept versions: those that were removed, and that a rewind can still restore (V1).

use std::ops::AddAssign;
use std::time::Duration;

use super::{Body, Size, VersionRow};
use crate::WallTime;
use crate::codec::{fields, record};

/// The bucket configuration that replaces the store's undo period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UndoRecord {
    /// How long removed versions are kept, in milliseconds. It is 0 for none.
    pub period_ms: u64,
}

impl UndoRecord {
    /// The record of this period.
    #[must_use]
    pub fn new(period: Duration) -> Self {
        Self { period_ms: u64::try_from(period.as_millis()).unwrap_or(u64::MAX) }
    }

    /// How long removed versions are kept.
    #[must_use]
    pub fn period(self) -> Duration {
        Duration::from_millis(self.period_ms)
    }
}

/// The space that kept versions take.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct KeptSize {
    /// Versions and delete markers.
    pub versions: u64,
    /// Their data in the zones' chunks.
    pub chunk_bytes: u64,
    /// Their rows and inline bodies.
    pub catalog_bytes: u64,
}

impl KeptSize {
    /// What a kept version's two rows count beside its key, attributes and body. The SQL function `keep_version` has it too.
    const ROW_BYTES: u64 = 256;

    /// The size of one version or delete marker with this object key.
    #[must_use]
    pub fn of(key: &[u8], row: &VersionRow) -> Self {
        let mut size = Self { versions: 1, chunk_bytes: 0, catalog_bytes: Self::ROW_BYTES + 2 * key.len() as u64 };
        if let VersionRow::Version(version) = row {
            size.catalog_bytes += Size::attributes(&version.details.metadata, &version.details.tags);
            match version.details.body {
                Body::Inline(_) => size.catalog_bytes += version.summary.length,
                _ => size.chunk_bytes = version.summary.length,
            }
        }
        size
    }

    /// The bytes in chunks and in the catalog.
    #[must_use]
    pub fn bytes(self) -> u64 {
        self.chunk_bytes.saturating_add(self.catalog_bytes)
    }

    /// What remains without `other`.
    #[must_use]
    pub fn minus(self, other: Self) -> Self {
        Self {
            versions: self.versions.saturating_sub(other.versions),
            chunk_bytes: self.chunk_bytes.saturating_sub(other.chunk_bytes),
            catalog_bytes: self.catalog_bytes.saturating_sub(other.catalog_bytes),
        }
    }
}

impl AddAssign for KeptSize {
    fn add_assign(&mut self, other: Self) {
        self.versions += other.versions;
        self.chunk_bytes += other.chunk_bytes;
        self.catalog_bytes += other.catalog_bytes;
    }
}

/// The times for which a bucket may lack a version, because kept versions were released before their period ended (V2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeptGapRecord {
    /// When the oldest of these versions was written.
    pub from: WallTime,
    /// When the last of them ceased to be current.
    pub until: WallTime,
}

fields!(UndoRecord { period_ms });
record!(UndoRecord, "undo period");
fields!(KeptSize { versions, chunk_bytes, catalog_bytes });
fields!(KeptGapRecord { from, until });
record!(KeptGapRecord, "gap in the kept versions");
