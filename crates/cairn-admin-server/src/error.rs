//! The errors of the admin API, their HTTP statuses, and conversions from the store's errors.

use cairn_store::administration::AdministrationError;
use cairn_store::api::{LockRefusal, StoreError};
use cairn_store::entities::Refusal;
use cairn_types::records::Suspension;
use http::StatusCode;

use cairn_admin_api::{FailureCode, FailureReason};

/// A failed request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    /// The cause, for programs.
    pub code: FailureCode,
    /// A narrower cause, if a client acts on it.
    pub reason: Option<FailureReason>,
    /// What happened and what to do, for people.
    pub message: String,
}

/// The result of a handler.
pub type ApiResult<T> = Result<T, ApiError>;

impl ApiError {
    pub(super) fn new(code: FailureCode, message: impl Into<String>) -> Self {
        Self { code, reason: None, message: message.into() }
    }

    pub(super) fn with_reason(self, reason: FailureReason) -> Self {
        Self { reason: Some(reason), ..self }
    }

    pub(super) fn invalid(message: impl Into<String>) -> Self {
        Self::new(FailureCode::Invalid, message)
    }

    pub(super) fn not_found(message: impl Into<String>) -> Self {
        Self::new(FailureCode::NotFound, message)
    }

    pub(super) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(FailureCode::Unavailable, message)
    }

    pub(super) fn method_not_allowed() -> Self {
        Self::new(FailureCode::MethodNotAllowed, "this path does not support this method")
    }

    /// The HTTP status for the error's code.
    pub fn status(&self) -> StatusCode {
        match self.code {
            FailureCode::Invalid => StatusCode::BAD_REQUEST,
            FailureCode::Unauthenticated => StatusCode::UNAUTHORIZED,
            FailureCode::Forbidden => StatusCode::FORBIDDEN,
            FailureCode::NotFound | FailureCode::UnknownPath => StatusCode::NOT_FOUND,
            FailureCode::MethodNotAllowed => StatusCode::METHOD_NOT_ALLOWED,
            FailureCode::Outdated => StatusCode::PRECONDITION_FAILED,
            FailureCode::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            FailureCode::TooManyAttempts => StatusCode::TOO_MANY_REQUESTS,
            FailureCode::Exists | FailureCode::InUse | FailureCode::Retained | FailureCode::TooManyBuckets => {
                StatusCode::CONFLICT
            }
            FailureCode::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            FailureCode::OutcomeUnknown => StatusCode::GATEWAY_TIMEOUT,
            FailureCode::Internal | FailureCode::Other => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }
}

impl From<AdministrationError> for ApiError {
    fn from(error: AdministrationError) -> Self {
        match error {
            AdministrationError::Refused(refusal, why) => {
                let code = match refusal {
                    Refusal::Missing => FailureCode::NotFound,
                    Refusal::NotInTrash => return Self::not_found(why).with_reason(FailureReason::NotInTrash),
                    Refusal::Exists => FailureCode::Exists,
                    Refusal::InUse | Refusal::Limit | Refusal::Concurrent => FailureCode::InUse,
                    Refusal::MalformedPolicy | Refusal::Invalid => FailureCode::Invalid,
                    Refusal::Forbidden => FailureCode::Forbidden,
                    Refusal::TooManyBuckets => FailureCode::TooManyBuckets,
                    Refusal::TooFast => FailureCode::TooManyAttempts,
                    Refusal::Unavailable => FailureCode::Unavailable,
                    Refusal::OutcomeUnknown => FailureCode::OutcomeUnknown,
                };
                Self::new(code, why)
            }
            AdministrationError::NoSuchEntity { kind, name } => {
                Self::not_found(format!("there is no {kind} {name:?}. Check the tenant, and see `cairn admin {kind} list`."))
            }

            AdministrationError::Secret(error) => Self::new(FailureCode::Internal, error.to_string()),
            AdministrationError::Store(error) => error.into(),
        }
    }
}

impl From<StoreError> for ApiError {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::NoSuchBucket => Self::not_found("there is no such bucket"),
            StoreError::Busy(_) | StoreError::Unavailable(_) => {
                Self::unavailable(format!("{error}. Nothing was changed; try again later."))
            }
            StoreError::OutcomeUnknown(why) => Self::new(
                FailureCode::OutcomeUnknown,
                format!("The change may or may not have taken effect ({why}). Check before you retry."),
            ),
            StoreError::PreconditionFailed => Self::new(
                FailureCode::Outdated,
                "another request has changed the setting since it was read. Nothing was changed; try again.",
            ),
            StoreError::UpgradeRequired(_) => Self::new(FailureCode::InUse, error.to_string()),
            StoreError::ObjectLock(refusal @ LockRefusal::TooLong { .. }) => {
                Self::invalid(format!("{refusal}; a store administrator can raise that limit. Nothing was changed."))
            }
            StoreError::QuotaExceeded => {
                Self::new(FailureCode::InUse, "a quota is exceeded; delete versions, or ask for a higher quota")
            }
            StoreError::Suspended(Suspension::Full) => {
                Self::new(FailureCode::Forbidden, "a store administrator has suspended this tenant; its data is kept")
            }
            StoreError::Suspended(Suspension::ReadOnly) => Self::new(
                FailureCode::Forbidden,
                "a store administrator has made this tenant read-only; its data is kept. You can still take access away, but \
                 cannot remove a Deny.",
            ),
            StoreError::Destination(why) => Self::invalid(format!("{why}. Nothing was changed.")),
            StoreError::BucketState(why) => Self::invalid(format!("{why}. Nothing was changed.")),
            other => Self::new(FailureCode::Internal, other.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_has_its_code_and_reason_in_any_wording() {
        let classify = |refusal: Refusal| {
            let error = ApiError::from(refusal.because("reworded"));
            (error.code, error.reason)
        };
        assert_eq!(classify(Refusal::NotInTrash), (FailureCode::NotFound, Some(FailureReason::NotInTrash)));
        assert_eq!(classify(Refusal::Missing), (FailureCode::NotFound, None));
    }
}
