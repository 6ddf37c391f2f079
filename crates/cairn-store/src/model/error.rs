//! The errors of store operations.

use cairn_types::records::{Kind, LockRefusal, Suspension};
use cairn_types::{AccountId, VersionId};

use super::BodyFailed;

/// The result of a store operation.
pub type StoreResult<T> = Result<T, StoreError>;

/// Why an operation failed. Except after [`StoreError::OutcomeUnknown`], nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The bucket does not exist.
    #[error("the bucket does not exist")]
    NoSuchBucket,
    /// The name is taken.
    #[error("the bucket already exists and belongs to account {owner}")]
    BucketExists {
        /// The bucket's owner.
        owner: AccountId,
    },
    /// The bucket holds versions or delete markers.
    #[error("the bucket is not empty")]
    BucketNotEmpty,
    /// The key has no current version.
    #[error("the key does not exist")]
    NoSuchKey,
    /// The key has no such version.
    #[error("the version does not exist")]
    NoSuchVersion,
    /// The requested version, or the current one, is a delete marker.
    #[error("the version is a delete marker")]
    IsDeleteMarker {
        /// The delete marker's version id.
        version_id: VersionId,
        /// When the delete marker was created, in milliseconds since 1970.
        last_modified_ms: u64,
    },
    /// The object has no part of that number.
    #[error("the object has no such part")]
    NoSuchPart,
    /// There is no such open upload.
    #[error("the upload does not exist")]
    NoSuchUpload,
    /// The [`super::WriteCondition`] is false.
    #[error("the precondition failed")]
    PreconditionFailed,
    /// A write that must not overwrite would replace a version.
    #[error("the write would overwrite an object")]
    OverwriteForbidden,
    /// The source of a copy was replaced or deleted. Read it again.
    #[error("the source of the copy has changed")]
    SourceChanged,
    /// A part was replaced. List the parts again.
    #[error("the parts have changed")]
    PartsChanged,
    /// The body failed. The caller that supplied it has the cause.
    #[error(transparent)]
    Body(#[from] BodyFailed),
    /// Fewer than two zones have free space for the data.
    #[error("no space left")]
    OutOfSpace,
    /// The operation would exceed a quota.
    #[error("the quota is exceeded")]
    QuotaExceeded,
    /// The tenant's suspension covers the request (M4).
    #[error("the tenant is suspended")]
    Suspended(Suspension),
    /// Object Lock forbids the operation.
    #[error(transparent)]
    ObjectLock(#[from] LockRefusal),
    /// An encryption key cannot be used.
    #[error(transparent)]
    Key(KeyRefusal),
    /// The bucket's settings forbid the operation. The text is for the client.
    #[error("{0}")]
    BucketState(&'static str),
    /// The destination of a notification or replication configuration cannot be used (N6). The text is for the client.
    #[error("{0}")]
    Destination(String),
    /// The request uses a feature that the store's format does not allow yet (U1).
    #[error("{} needs store format {}: an administrator must run `cairn admin upgrade finalize-format --apply` first", .0.name, .0.since)]
    UpgradeRequired(Kind),
    /// The store is overloaded. Retry later.
    #[error("too busy: {0}")]
    Busy(String),
    /// The store has no quorum, or is starting or stopping. Retry later. The text goes to the log and the client, so it holds no
    /// secrets and no paths.
    #[error("unavailable: {0}")]
    Unavailable(String),
    /// The change may or may not have been made.
    #[error("the outcome is unknown: {0}")]
    OutcomeUnknown(String),
    /// No zone has an intact copy of the data.
    #[error("corrupt data: {0}")]
    Corrupt(String),
    /// A bug or an inconsistency in the store. The text is for the log.
    #[error("internal error: {0}")]
    Internal(String),
}

impl StoreError {
    /// Whether the change may have been made.
    pub(crate) fn is_outcome_unknown(&self) -> bool {
        matches!(self, Self::OutcomeUnknown(_))
    }
}

/// Why a key cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeyRefusal {
    /// The tenant has no key of this name.
    #[error("the key {0} does not exist")]
    NotFound(String),
    /// The key of this name is disabled.
    #[error("the key {0} is disabled")]
    Disabled(String),
    /// The customer's key is not the one that the object was written with.
    #[error("the customer's key does not match")]
    WrongCustomerKey,
}
