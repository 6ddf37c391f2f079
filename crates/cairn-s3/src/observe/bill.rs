//! Charges a request against its rate limits, and counts it for the usage history (ADR 45).
//!
//! A request with a verified signature counts towards the limits of its key's tenant before it is decided. It counts towards the
//! limits of any other tenant, and for the usage history, only once it is allowed (M2).

use std::sync::Arc;

use cairn_store::api::{AccessKey, Bucket};
use cairn_store::metering::{BucketMeter, Pacer, RequestKind, Throttle};
use cairn_types::TenantId;
use http::{Method, StatusCode};

use super::OperationLabel;
use crate::error::{S3Error, S3Result, code};
use crate::http::shared::Shared;

/// What a request costs its tenant.
#[derive(Default)]
pub(crate) struct Bill {
    /// The bucket that the request is counted for, unless it is denied in the end.
    pub bucket: Option<Arc<Bucket>>,
    /// Set once the request has been charged.
    throttle: Option<Throttle>,
    /// Whether a rate limit has refused the request.
    pub is_refused: bool,
    /// Whether the response is a website's error document. Its owner has chosen it, so its bytes count even in a denial.
    pub has_error_document: bool,
}

/// Whether a response is billed. A denial is not, because the bucket's owner did not cause it. Neither is a server error, because
/// the client got no service.
pub(crate) fn is_billed(status: StatusCode) -> bool {
    status != StatusCode::FORBIDDEN && !status.is_server_error()
}

impl Bill {
    /// Takes a token from the rate limits of the key's tenant, and from those of `bucket` if that tenant has it. Call it before
    /// the access decision. Errors: `SlowDown`.
    pub async fn charge_key(&mut self, shared: &Shared, key: Option<&AccessKey>, bucket: Option<&Bucket>) -> S3Result<()> {
        let Some(key) = key.filter(|_| self.throttle.is_none()) else { return Ok(()) };
        let is_foreign = bucket.is_some_and(|bucket| bucket.tenant != key.tenant);
        let throttle = self.take_token(shared, key.tenant, bucket.filter(|_| !is_foreign), false).await?;
        // If the request is allowed in another tenant's bucket, it counts there too.
        self.throttle = throttle.filter(|_| !is_foreign);
        Ok(())
    }

    /// Takes a token from the rate limits of the bucket and its tenant for an allowed request, unless it has one. The key of
    /// another tenant is anonymous here (A2). Errors: `SlowDown`.
    pub async fn charge(&mut self, shared: &Shared, key: Option<&AccessKey>) -> S3Result<()> {
        if self.throttle.is_none()
            && let Some(bucket) = self.bucket.clone()
        {
            let is_anonymous = key.is_none_or(|key| key.tenant != bucket.tenant);
            self.throttle = self.take_token(shared, bucket.tenant, Some(&bucket), is_anonymous).await?;
        }
        Ok(())
    }

    /// Returns `None` if the gateway has no metering.
    async fn take_token(
        &mut self,
        shared: &Shared,
        tenant: TenantId,
        bucket: Option<&Bucket>,
        is_anonymous: bool,
    ) -> S3Result<Option<Throttle>> {
        let Some(metering) = &shared.metering else { return Ok(None) };
        let throttle = metering.throttle(tenant, bucket, is_anonymous).await?;
        self.is_refused = !throttle.admit_request();
        if self.is_refused { Err(S3Error::new(&code::SLOW_DOWN)) } else { Ok(Some(throttle)) }
    }

    /// Returns the pacer for a body of a request that has been charged, if its bytes are limited.
    pub fn pacer(&self) -> Option<Pacer> {
        self.throttle.as_ref()?.pacer()
    }

    /// Counts a request that has its response. Returns the meter for the bytes of that response.
    pub fn count(&self, shared: &Shared, kind: RequestKind, status: StatusCode, received: u64) -> Option<Arc<BucketMeter>> {
        let bucket = self.bucket.as_deref()?;
        if !is_billed(status) && !self.has_error_document {
            return None;
        }
        let meter = shared.metering.as_ref()?.meter(bucket);
        if is_billed(status) {
            meter.count_request(kind, received);
        }
        Some(meter)
    }
}

/// The kind as which a request is counted.
pub(super) fn kind_of(method: &Method, operation: OperationLabel) -> RequestKind {
    use OperationLabel::{DeleteObjects, ListMultipartUploads, ListObjectVersions, ListObjects, ListObjectsV2, ListParts};
    match operation {
        ListObjects | ListObjectsV2 | ListObjectVersions | ListMultipartUploads | ListParts => RequestKind::List,
        _ if operation == DeleteObjects || method == Method::DELETE => RequestKind::Delete,
        _ if method.is_safe() => RequestKind::Read,
        _ => RequestKind::Write,
    }
}
