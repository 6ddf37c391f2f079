//! What an error means for an import, and for a client of its bucket.

use cairn_store::api::StoreError;

use crate::RemoteError;

impl RemoteError {
    /// Whether the import of other keys can continue.
    pub(super) fn affects_one_key(&self) -> bool {
        use StoreError::{BucketState, Internal, NoSuchUpload, NoSuchVersion, ObjectLock};
        match self {
            Self::Store(error) => matches!(error, BucketState(_) | Internal(_) | NoSuchUpload | NoSuchVersion | ObjectLock(_)),
            // The import has stopped (I7).
            Self::Conflict(_) | Self::Emptied(_) => false,
            _ => true,
        }
    }

    /// The error for an S3 client. It never says that something is missing (I3), and does not name the source.
    pub(super) fn for_client(self) -> StoreError {
        use StoreError::{Busy, NoSuchBucket, OutOfSpace, QuotaExceeded, Unavailable};
        match self {
            Self::Store(error @ (Busy(_) | Unavailable(_) | NoSuchBucket | OutOfSpace | QuotaExceeded)) => error,
            Self::Untransferable(_) => {
                StoreError::BucketState("The object is on the source of an import, and cannot be read there.")
            }
            error => {
                tracing::debug!(%error, "a request to an importing bucket failed");
                Unavailable("The bucket is being imported, and its source is not available.".to_owned())
            }
        }
    }
}
