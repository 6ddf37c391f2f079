//! Kept versions: removed versions and delete markers that only a rewind can reach (V1).

use cairn_types::records::{KeptGapRecord, KeptSize, VersionRow};
use cairn_types::{BucketId, CatalogTime, ObjectKey, SessionId, WallTime};

use super::{VersionAttributes, WriteCondition};

/// Identifies a kept version in its bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeptId {
    /// The object key.
    pub key: ObjectKey,
    /// The version's sequence number.
    pub sequence: u64,
    /// From this time on, the version was not the current one. See also [`KeptId::FOR_EVER`].
    pub until: WallTime,
    /// When it was removed.
    pub removed: CatalogTime,
}

impl KeptId {
    /// The `until` of a delete marker that was removed as its key's only row. The key is absent with it and without it.
    pub const FOR_EVER: WallTime = WallTime(u64::MAX);
}

/// A kept version or delete marker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeptVersion {
    /// Its name.
    pub id: KeptId,
    /// Its row at the time of the removal.
    pub row: VersionRow,
}

impl KeptVersion {
    /// The space that it takes.
    #[must_use]
    pub fn size(&self) -> KeptSize {
        KeptSize::of(self.id.key.as_bytes(), &self.row)
    }
}

/// Which kept versions a listing returns, and in which order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeptSelection {
    /// Keys in byte order, and the newest version of each key first.
    Keys {
        /// Lists only keys with this prefix.
        prefix: String,
        /// Lists only keys after this one.
        after: Option<ObjectKey>,
    },
    /// Those that were removed at or before this time, the last one first.
    RemovedBy(CatalogTime),
}

/// See [`crate::Catalog::list_kept`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListKept {
    /// The bucket.
    pub bucket: BucketId,
    /// The versions and their order.
    pub selection: KeptSelection,
    /// The last entry of the previous page.
    pub after: Option<KeptId>,
    /// The maximum number of entries.
    pub limit: u32,
}

/// See [`crate::Commits::restore_kept`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreKept {
    /// The writer session (S2).
    pub session: SessionId,
    /// The bucket.
    pub bucket: BucketId,
    /// The kept version. The new version gets its key and its data.
    pub source: KeptId,
    /// The metadata of the new version.
    pub attributes: VersionAttributes,
    /// The precondition on the key.
    pub condition: WriteCondition,
}

/// See [`crate::Catalog::release_kept`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReleaseKept {
    /// The bucket.
    pub bucket: BucketId,
    /// The versions. One that does not exist is skipped.
    pub versions: Vec<KeptId>,
    /// Whether versions that were removed before these may stay.
    pub is_early: bool,
}

/// The result of [`crate::Catalog::release_kept`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Released {
    /// How many of the first versions of the request the commit had room for.
    pub handled: usize,
    /// What it has released.
    pub size: KeptSize,
}

/// The result of [`crate::Catalog::keeping`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Keeping {
    /// Since when the commits of this database keep what they remove.
    pub since: WallTime,
    /// Whether any bucket has kept versions.
    pub has_versions: bool,
}

/// The result of [`crate::Catalog::completeness`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Completeness {
    /// Before this time, the bucket may lack a version that was current. `None` if its commits destroy versions unrecorded.
    pub start: Option<WallTime>,
    /// Later times for which it may lack one.
    pub gap: Option<KeptGapRecord>,
    /// Whether its commits keep what they remove.
    pub is_keeping: bool,
}

impl Completeness {
    /// The first time from `time` on for which the bucket has every version. `now` stands for an unknown start.
    #[must_use]
    pub fn first_from(self, time: WallTime, now: WallTime) -> WallTime {
        let time = time.max(self.start.unwrap_or(now));
        self.gap.filter(|gap| (gap.from..gap.until).contains(&time)).map_or(time, |gap| gap.until)
    }
}
