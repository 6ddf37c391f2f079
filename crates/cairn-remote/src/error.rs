//! The errors of remotes, imports and deliveries.

use cairn_store::api::StoreError;

/// The result of an operation that involves a remote.
pub type RemoteResult<T> = Result<T, RemoteError>;

/// Why an operation failed. The messages are for administrators, and may name the remote's address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RemoteError {
    /// The remote did not respond or reported a fault of its own. A retry may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The remote or this store asks for a later attempt. That says nothing about the request.
    #[error("{0}")]
    Busy(String),
    /// The remote refused a change. The cause can be that change, or something that affects all changes.
    #[error("{0}")]
    Refused(String),
    /// The request, the remote's definition or the source's response is wrong.
    #[error("{0}")]
    Invalid(String),
    /// One version cannot be transferred, although others can.
    #[error("{0}")]
    Untransferable(String),
    /// The remote or the import does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The state of a remote, a bucket or an import forbids the operation.
    #[error("{0}")]
    Conflict(String),
    /// The source of an import is much emptier than it was (I7).
    #[error("{0}")]
    Emptied(String),
    /// This store failed.
    #[error("{}", advice(.0))]
    Store(#[from] StoreError),
}

fn advice(error: &StoreError) -> String {
    match error {
        StoreError::QuotaExceeded => {
            "the bucket's quota is exceeded; raise it with `cairn admin bucket set BUCKET --size SIZE`".to_owned()
        }
        StoreError::OutOfSpace => "the store is full; add space or delete data".to_owned(),
        StoreError::Key(refusal) => {
            format!("the bucket's default encryption fails, because {refusal}; see `cairn admin kms list`")
        }
        other => other.to_string(),
    }
}

impl RemoteError {
    /// The error for a remote's response to a change.
    pub(crate) fn of_status(status: http::StatusCode, message: String) -> Self {
        match status.as_u16() {
            429 | 503 | 507 => Self::Busy(message),
            408 | 409 | 500 | 502.. => Self::Unavailable(message),
            _ => Self::Refused(message),
        }
    }

    /// Whether the error may end without an administrator.
    pub(crate) fn is_transient(&self) -> bool {
        use StoreError::{Busy, OutcomeUnknown, PreconditionFailed, Unavailable};
        matches!(
            self,
            Self::Unavailable(_) | Self::Busy(_) | Self::Store(Busy(_) | Unavailable(_) | OutcomeUnknown(_) | PreconditionFailed)
        )
    }
}

impl From<cairn_types::codec::DecodeError> for RemoteError {
    fn from(error: cairn_types::codec::DecodeError) -> Self {
        Self::Store(error.into())
    }
}
