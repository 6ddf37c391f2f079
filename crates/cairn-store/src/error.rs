//! Maps the errors of the lower layers to [`StoreError`].

use cairn_catalog::CatalogError;
use cairn_replica::{ReadError, WriteError};
use cairn_types::codec::DecodeError;

use crate::model::StoreError;

/// Converts a catalog's error.
#[must_use]
pub fn store_error(error: CatalogError) -> StoreError {
    match error {
        CatalogError::NoSuchBucket => StoreError::NoSuchBucket,
        CatalogError::BucketExists { owner } => StoreError::BucketExists { owner },
        CatalogError::BucketNotEmpty => StoreError::BucketNotEmpty,
        CatalogError::NoSuchKey => StoreError::NoSuchKey,
        CatalogError::NoSuchVersion => StoreError::NoSuchVersion,
        CatalogError::IsDeleteMarker { version_id, last_modified } => {
            StoreError::IsDeleteMarker { version_id, last_modified_ms: last_modified.0 }
        }
        CatalogError::NoSuchPart => StoreError::NoSuchPart,
        CatalogError::NoSuchUpload => StoreError::NoSuchUpload,
        CatalogError::PreconditionFailed => StoreError::PreconditionFailed,
        CatalogError::OverwriteForbidden => StoreError::OverwriteForbidden,
        CatalogError::SourceChanged => StoreError::SourceChanged,
        // The part existed when the caller listed it, and has been replaced or removed since.
        CatalogError::InvalidPart(_) | CatalogError::PartsChanged(_) => StoreError::PartsChanged,
        CatalogError::OutOfSpace(_) => StoreError::OutOfSpace,
        CatalogError::QuotaExceeded => StoreError::QuotaExceeded,
        CatalogError::ObjectLock(refusal) => StoreError::ObjectLock(refusal),
        CatalogError::BucketState(why) => StoreError::BucketState(why),
        CatalogError::UpgradeRequired(kind) => StoreError::UpgradeRequired(kind),
        CatalogError::Busy(why) => StoreError::Busy(why),
        CatalogError::Overloaded => StoreError::Busy(error.to_string()),
        CatalogError::Unavailable(why) => StoreError::Unavailable(why),
        CatalogError::OutcomeUnknown(why) => StoreError::OutcomeUnknown(why),
        CatalogError::Corrupt(why) => StoreError::Corrupt(why),
        // The client must send the data again, for a new session or new zone incarnations.
        CatalogError::SessionClosed | CatalogError::QuorumLost(_) => StoreError::Unavailable(error.to_string()),
        // Callers validate these beforehand, against the same sequence numbers, or handle them where they occur.
        CatalogError::InvalidPartOrder
        | CatalogError::EntityTooSmall { .. }
        | CatalogError::EntityTooLarge { .. }
        | CatalogError::SourceTooScattered
        | CatalogError::NotFound(_)
        | CatalogError::Exists(_)
        | CatalogError::InUse(_)
        | CatalogError::Refused(_) => StoreError::Internal(error.to_string()),
    }
}

pub(crate) fn write_error(error: WriteError) -> StoreError {
    match error {
        WriteError::NoSpace => StoreError::OutOfSpace,
        WriteError::NoSession | WriteError::Unavailable => StoreError::Unavailable(error.to_string()),
    }
}

#[allow(clippy::needless_pass_by_value, reason = "passed to `map_err`")]
pub(crate) fn read_error(error: ReadError) -> StoreError {
    match error {
        ReadError::Unavailable => StoreError::Unavailable(error.to_string()),
        ReadError::Gone => StoreError::NoSuchVersion,
        ReadError::Lost(_) => StoreError::Corrupt(error.to_string()),
        ReadError::Range | ReadError::Record(_) => StoreError::Internal(error.to_string()),
    }
}

impl From<DecodeError> for StoreError {
    fn from(error: DecodeError) -> Self {
        store_error(error.into())
    }
}
