//! The restore of versions from a backup into a bucket that is in use (S11).

use cairn_types::{BucketId, ObjectKey, SessionId, VersionId};

use super::ImportedVersion;

/// What a row was when it was backed up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SavedAs {
    /// The current version of its key.
    Current,
    /// Any other version.
    Noncurrent,
    /// A delete marker.
    Marker,
}

/// A row of a backup, and the bucket that is to get it.
#[derive(Debug, Clone)]
pub struct SavedRow {
    /// The bucket.
    pub bucket: BucketId,
    /// The object key.
    pub key: ObjectKey,
    /// The version ID.
    pub id: VersionId,
    /// Its place among the key's versions. The catalog must not assign this number later.
    pub sequence: u64,
    /// What it was.
    pub saved_as: SavedAs,
}

/// What a restore would do with a [`SavedRow`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RowPlace {
    /// The bucket has it.
    Present,
    /// Another version would have to give way.
    Occupied,
    /// It becomes the key's newest row.
    Newest,
    /// It goes below a newer row.
    Older,
    /// It would become current, which it was not. The rows that were newer must come first.
    Exposed,
}

/// The result of [`Catalog::place_saved_row`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PlacedRow {
    /// What a restore would do.
    pub place: RowPlace,
    /// Whether the key's newest row is a delete marker that is newer than this row.
    pub is_hidden: bool,
}

/// See [`Commits::restore_version`].
#[derive(Debug, Clone)]
pub struct RestoreVersion {
    /// The writer session.
    pub session: SessionId,
    /// Where it goes.
    pub row: SavedRow,
    /// The version or delete marker. It has the ID of `row`.
    pub version: ImportedVersion,
}
