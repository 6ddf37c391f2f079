//! Errors of catalog operations.

use cairn_types::codec::DecodeError;
use cairn_types::records::{Kind, LockRefusal};
use cairn_types::{AccountId, BlobId, VersionId, WallTime};

/// Why an operation failed. Except after [`CatalogError::OutcomeUnknown`], nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CatalogError {
    // -- errors for S3 clients --------------------------------------------------------------------------------------------------
    /// The bucket does not exist.
    #[error("the bucket does not exist")]
    NoSuchBucket,
    /// The tenant has a bucket of that name.
    #[error("the bucket already exists and belongs to account {owner}")]
    BucketExists {
        /// The bucket's owner.
        owner: AccountId,
    },
    /// The bucket holds versions or delete markers, or open uploads that the request does not abort.
    #[error("the bucket is not empty")]
    BucketNotEmpty,
    /// The key has no version, or a precondition needs a current version and there is none.
    #[error("the key does not exist")]
    NoSuchKey,
    /// The key has no such version.
    #[error("the version does not exist")]
    NoSuchVersion,
    /// The requested version, or the newest one, is a delete marker.
    #[error("the version is a delete marker")]
    IsDeleteMarker {
        /// The delete marker's version id.
        version_id: VersionId,
        /// When the delete marker was created.
        last_modified: WallTime,
    },
    /// The object has no such part.
    #[error("the object has no such part")]
    NoSuchPart,
    /// There is no such open upload.
    #[error("the upload does not exist")]
    NoSuchUpload,
    /// A write's precondition is false.
    #[error("the precondition failed")]
    PreconditionFailed,
    /// A write that must not overwrite would replace a version.
    #[error("the write would overwrite an object")]
    OverwriteForbidden,
    /// A completion lists a part that does not exist.
    #[error("part {0} does not exist")]
    InvalidPart(u32),
    /// The part numbers of a completion are not in ascending order.
    #[error("the parts are not in ascending order")]
    InvalidPartOrder,
    /// A part other than the last is too small.
    #[error("part {part_number} is too small: {length} bytes")]
    EntityTooSmall {
        /// The part's number.
        part_number: u32,
        /// The part's size in bytes.
        length: u64,
    },
    /// The parts add up to more than the maximum object size.
    #[error("the object would be too large: {length} bytes")]
    EntityTooLarge {
        /// The total size in bytes.
        length: u64,
    },

    /// Object Lock forbids the operation (K3).
    #[error(transparent)]
    ObjectLock(#[from] LockRefusal),
    /// The bucket's settings forbid the operation.
    #[error("{0}")]
    BucketState(&'static str),
    /// The operation would exceed a quota.
    #[error("the bucket's quota is exceeded")]
    QuotaExceeded,
    /// The request uses a feature that the store's format does not allow yet (U1).
    #[error("{} needs store format {}", .0.name, .0.since)]
    UpgradeRequired(Kind),

    // -- errors that the caller handles by retrying -----------------------------------------------------------------------------
    /// The source of a copy was replaced or deleted. Read it again (B5).
    #[error("the source of the copy has changed")]
    SourceChanged,
    /// The source has too many extents to be copied by reference. Copy its data instead.
    #[error("the source has too many extents to be copied by reference")]
    SourceTooScattered,
    /// A part was replaced. List the parts again.
    #[error("part {0} has changed")]
    PartsChanged(u32),
    /// The writer session is closed (S2). Open a new one and write the data again.
    #[error("the writer session is closed")]
    SessionClosed,
    /// A chunk of this blob is in fewer current zone incarnations than the write quorum (B3). Write the data again.
    #[error("too few zones hold blob {0:?} in their current incarnations")]
    QuorumLost(BlobId),

    // -- administration ---------------------------------------------------------------------------------------------------------
    /// The tenant, account or access key does not exist.
    #[error("no such {0}")]
    NotFound(&'static str),
    /// The tenant, account or access key already exists.
    #[error("the {0} already exists")]
    Exists(&'static str),
    /// The tenant or account still owns something.
    #[error("the {0} is in use")]
    InUse(&'static str),
    /// The request is invalid in every state: the caller has a bug, or exceeded one of the [`crate::Limits`].
    #[error("refused: {0}")]
    Refused(String),

    // -- the catalog itself -----------------------------------------------------------------------------------------------------
    /// The catalog is overloaded. Retry later.
    #[error("too busy: {0}")]
    Busy(String),
    /// The commit of an S3 client waited too long for its turn (M8). Only the client may retry it.
    #[error("too many writes are queued for the catalog")]
    Overloaded,
    /// The catalog has no quorum, or is starting or stopping. Retry later. The text holds no secrets and no paths.
    #[error("unavailable: {0}")]
    Unavailable(String),
    /// The change may or may not have been made.
    #[error("the outcome is unknown: {0}")]
    OutcomeUnknown(String),
    /// No zone has free space for metadata.
    #[error("no space left: {0}")]
    OutOfSpace(String),
    /// A row is corrupt or inconsistent with other rows.
    #[error("the catalog is corrupt: {0}")]
    Corrupt(String),
}

impl From<DecodeError> for CatalogError {
    fn from(error: DecodeError) -> Self {
        Self::Corrupt(error.to_string())
    }
}
