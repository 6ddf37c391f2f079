//! Imports from another S3 service (ADR 40).

use cairn_types::records::{ImportPhase, ImportProgress, ImportedKeyRecord};
use cairn_types::{BucketId, ObjectKey, SessionId, UploadId, VersionId, WallTime};

use super::{ListedPart, NewContent, VersionAttributes};

/// The most versions that one [`ImportKey`] may remove, and the most that it may update.
pub const IMPORT_STEPS_MAX: usize = 100;

/// See [`Commits::import_key`].
#[derive(Debug, Clone)]
pub struct ImportKey {
    /// The writer session.
    pub session: SessionId,
    /// What to change.
    pub change: KeyImport,
    /// A version or delete marker that becomes the key's newest, after `change`.
    pub append: Option<ImportedVersion>,
}

/// The part of an [`ImportKey`] that has no data.
#[derive(Debug, Clone)]
pub struct KeyImport {
    /// The bucket.
    pub bucket: BucketId,
    /// The object key.
    pub key: ObjectKey,
    /// The phase that the caller read before it read the source.
    pub phase: ImportPhase,
    /// The revision of the key's record that the caller read at the same time; `None` if the key had no record.
    pub revision: Option<u64>,
    /// The versions and delete markers to remove.
    pub remove: Vec<VersionId>,
    /// The versions whose tags, ACL and lock become those of these attributes.
    pub update: Vec<(VersionId, VersionAttributes)>,
    /// The key's new record, whose revision the catalog assigns. `None` deletes it.
    pub record: Option<ImportedKeyRecord>,
}

/// A version or delete marker as the source has it.
#[derive(Debug, Clone)]
pub struct ImportedVersion {
    /// Its id.
    pub id: VersionId,
    /// Its date.
    pub last_modified: WallTime,
    /// `None` for a delete marker.
    pub object: Option<(ImportedContent, VersionAttributes)>,
}

/// The data of an [`ImportedVersion`].
#[derive(Debug, Clone)]
pub enum ImportedContent {
    /// One body.
    Whole(NewContent),
    /// All parts of an open upload of this key. The version takes the upload's encryption.
    Parts(UploadId, Vec<ListedPart>),
}

/// The result of [`Catalog::imported_keys`].
#[derive(Debug, Clone)]
pub struct ImportedKeys {
    /// The phase. It is `Closed` for a bucket without an import.
    pub phase: ImportPhase,
    /// The record of each key, in the order of the request.
    pub records: Vec<Option<ImportedKeyRecord>>,
}

/// See [`Catalog::list_imported_keys`].
#[derive(Debug, Clone)]
pub struct ListImportedKeys {
    /// The bucket.
    pub bucket: BucketId,
    /// Lists only the records that are [reported](ImportedKeyRecord::is_reported).
    pub only_reported: bool,
    /// The key after which to resume.
    pub after: Option<String>,
    /// The maximum number of records.
    pub limit: u32,
}

/// See [`Catalog::save_import`].
#[derive(Debug, Clone)]
pub struct SaveImport {
    /// The bucket.
    pub bucket: BucketId,
    /// The progress that the catalog must currently have. Otherwise the error is `PreconditionFailed`.
    pub expected: ImportProgress,
    /// The progress that replaces it.
    pub progress: ImportProgress,
}
