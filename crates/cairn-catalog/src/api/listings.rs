//! Listings. A page is cut short only by its limit; anything else is an error (R2).

use cairn_types::records::{MarkerRecord, VersionSummary};
use cairn_types::{BucketId, ObjectKey, UploadId, VersionId};

use super::FoundUpload;

/// One page of a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page<T> {
    /// The entries, in order.
    pub entries: Vec<T>,
    /// Whether at least one more entry follows.
    pub is_truncated: bool,
}

impl<T> Page<T> {
    /// Converts each entry.
    #[must_use]
    pub fn map<U>(self, convert: impl FnMut(T) -> U) -> Page<U> {
        Page { entries: self.entries.into_iter().map(convert).collect(), is_truncated: self.is_truncated }
    }
}

/// One entry of a listing with a delimiter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ListEntry<T> {
    /// A key, version or upload.
    Item(T),
    /// A common prefix.
    Prefix(String),
}

/// The position after which a listing resumes. Everything at or before it is omitted, including common prefixes: a listing that
/// resumes inside a common prefix does not return that prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ListPosition {
    /// After this string, which need not be an existing key.
    Key(String),
    /// After every key with this prefix.
    Prefix(String),
}

/// The parameters that all key listings share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListScope {
    /// The bucket.
    pub bucket: BucketId,
    /// Lists only keys with this prefix; empty for all.
    pub prefix: String,
    /// Keys that contain the delimiter after the prefix are rolled up into common prefixes. `None` or empty for a flat listing.
    pub delimiter: Option<String>,
    /// The maximum number of entries, counting items and common prefixes.
    pub limit: u32,
}

/// See [`crate::Catalog::list_objects`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListObjects {
    /// What to list.
    pub scope: ListScope,
    /// The position after which to resume.
    pub after: Option<ListPosition>,
}

/// A current version in a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedObject {
    /// The object key.
    pub key: ObjectKey,
    /// The fields that a listing shows. The version's id is not among them, and is wrong for an imported version.
    pub version: VersionSummary,
}

/// See [`crate::Catalog::list_versions`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListVersions {
    /// What to list.
    pub scope: ListScope,
    /// The position after which to resume.
    pub after: Option<VersionPosition>,
}

/// See [`crate::Catalog::scan_versions`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScanVersions {
    /// The bucket.
    pub bucket: BucketId,
    /// Lists only keys with this prefix.
    pub prefix: String,
    /// Resumes with this key's rows below this sequence number.
    pub after: Option<(ObjectKey, u64)>,
    /// The maximum number of rows.
    pub limit: u32,
}

/// The position after which a listing of versions resumes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VersionPosition {
    /// After a key or common prefix.
    Name(ListPosition),
    /// After this version of this key. The id of a `null` or imported version does not reveal its position. If such a
    /// version has been deleted, the listing restarts at the key's newest version. It may repeat versions, but skips none (R2).
    Version(ObjectKey, VersionId),
}

/// A version or delete marker in a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedVersion {
    /// The object key.
    pub key: ObjectKey,
    /// Whether this is the key's newest version.
    pub is_latest: bool,
    /// The fields that a listing shows.
    pub row: ListedRow,
}

/// The listed fields of a version or delete marker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ListedRow {
    /// A version.
    Version(VersionSummary),
    /// A delete marker.
    Marker(MarkerRecord),
}

impl ListedRow {
    /// The id of the version or delete marker.
    #[must_use]
    pub fn version_id(&self) -> VersionId {
        match self {
            Self::Version(version) => version.id,
            Self::Marker(marker) => marker.id,
        }
    }
}

/// See [`crate::Catalog::list_uploads`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListUploads {
    /// What to list.
    pub scope: ListScope,
    /// The position after which to resume.
    pub after: Option<UploadPosition>,
}

/// The position after which a listing of uploads resumes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UploadPosition {
    /// After a key or common prefix.
    Name(ListPosition),
    /// After this upload of this key. The upload need not be open any more.
    Upload(ObjectKey, UploadId),
}

/// A page of [`crate::Catalog::list_objects`].
pub type ObjectPage = Page<ListEntry<ListedObject>>;
/// A page of [`crate::Catalog::list_versions`].
pub type VersionPage = Page<ListEntry<ListedVersion>>;
/// A page of [`crate::Catalog::list_uploads`].
pub type UploadPage = Page<ListEntry<FoundUpload>>;
