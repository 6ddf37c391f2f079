//! Records in the audit log who creates, configures or deletes a bucket through S3.
//!
//! A request that is rejected changes nothing and is not recorded here. Denials have their own rate-limited log.

use std::net::IpAddr;
use std::sync::Arc;

use cairn_store::api::AccessKey;
use cairn_types::AUDIT_LOG;
use http::{Method, StatusCode};

use super::{Operation, OperationLabel, S3Call};
use crate::error::S3Result;
use crate::http::response::S3Response;

/// A change to a bucket that is running. If the client disconnects first, it is recorded with an unknown outcome.
pub(super) struct BucketChange<'a> {
    operation: OperationLabel,
    bucket: &'a str,
    key: Option<Arc<AccessKey>>,
    from: Option<IpAddr>,
    is_finished: bool,
}

impl<'a> BucketChange<'a> {
    /// Returns `None` unless the request changes a bucket itself.
    pub(super) fn begin(call: &S3Call<'a>, operation: Operation) -> Option<Self> {
        let is_change = call.key.is_none()
            && matches!(call.parts.method, Method::PUT | Method::DELETE)
            && !matches!(operation, Operation::Unconfigured(_) | Operation::NotImplemented(..));
        is_change.then(|| Self {
            operation: operation.into(),
            bucket: call.bucket_name,
            key: call.authenticated.key.clone(),
            from: call.client.address,
            is_finished: false,
        })
    }

    /// Records the outcome.
    pub(super) fn finish(mut self, outcome: &S3Result<S3Response>) {
        self.is_finished = true;
        match outcome {
            Ok(_) => self.log("done"),
            Err(error) if error.code().status == StatusCode::INTERNAL_SERVER_ERROR => self.log("outcome unknown"),
            Err(_) => {}
        }
    }

    fn log(&self, outcome: &str) {
        let key = self.key.as_deref();
        tracing::info!(
            target: AUDIT_LOG,
            from = self.from.map(|address| address.to_string()),
            caller_key = key.map_or("anonymous", |key| &*key.access_key_id),
            caller_temporary_key = key.and_then(|key| key.temporary_id.as_deref()),
            caller_account = key.map(|key| &*key.account_name),
            caller_account_id = key.map(|key| key.account.to_string()),
            operation = self.operation.name(),
            bucket = self.bucket,
            "administration: {outcome}"
        );
    }
}

impl Drop for BucketChange<'_> {
    fn drop(&mut self) {
        // An abandoned request is logged only if it was signed. Anonymous clients could otherwise fill the log.
        if !self.is_finished && self.key.is_some() {
            self.log("outcome unknown");
        }
    }
}
