//! The revision that a conditional request expects (R4).

use cairn_admin_api::{IF_REVISION_HEADER, Operation, Revision};
use cairn_store::api::StoreError;
use http::HeaderMap;

use crate::error::{ApiError, ApiResult};

/// A request's precondition. A handler evaluates it on the state from which the handler derives its commit. The precondition of
/// an unconditional request always holds.
pub struct Precondition(Option<Revision>);

impl Precondition {
    /// Parses the header. Rejects a precondition that the operation would ignore.
    pub fn of(headers: &HeaderMap, operation: &Operation) -> ApiResult<Self> {
        let mut values = headers.get_all(IF_REVISION_HEADER).iter();
        let Some(value) = values.next() else { return Ok(Self(None)) };
        let Some(read) = operation.revision_from else {
            return Err(ApiError::invalid(format!("this operation does not take the header {IF_REVISION_HEADER}")));
        };
        match value.to_str().ok().and_then(Revision::parse) {
            Some(revision) if values.next().is_none() => Ok(Self(Some(revision))),
            _ => Err(ApiError::invalid(format!("{IF_REVISION_HEADER} must be one revision that {read} has returned"))),
        }
    }

    pub fn is_set(&self) -> bool {
        self.0.is_some()
    }

    pub fn holds(&self, current: &Revision) -> bool {
        self.0.as_ref().is_none_or(|expected| expected == current)
    }

    pub fn check(&self, current: &Revision) -> ApiResult<()> {
        if self.holds(current) { Ok(()) } else { Err(StoreError::PreconditionFailed.into()) }
    }
}
