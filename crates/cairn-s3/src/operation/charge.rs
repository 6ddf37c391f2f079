//! Makes an authorized request count against its tenant: its share of the gateway and its rate limits (M2).
//! A suspension refuses it first (M4).

use std::sync::Arc;

use cairn_store::api::Bucket;
use http::StatusCode;

use super::authorize::denied;
use super::{DeniedEntry, Operation, S3Call};
use crate::error::S3Result;
use crate::http::admission::Party;
use crate::http::response::S3Response;
use crate::observe::RequestInfo;

impl S3Call<'_> {
    /// Charges the request. An anonymous one that may yet be denied is charged only when it has its response.
    pub(super) async fn charge(&mut self, info: &mut RequestInfo, bucket: &Arc<Bucket>) -> S3Result<()> {
        let is_allowed = !(self.authorization.is_pending() || self.is_batch());
        match self.shared.check_suspension(bucket.tenant, !self.parts.method.is_safe()).await {
            // The error must not reveal a private bucket (A3).
            Err(error) if error.code().status == StatusCode::FORBIDDEN && !is_allowed && !self.knows_of(bucket) => {
                return Err(denied("the tenant is suspended"));
            }
            checked => checked?,
        }
        let party = self.access_key().map_or(Party::Anonymous(bucket.tenant), |key| Party::Tenant(key.tenant));
        self.shared.assign(self.permit, party, self.parts).await?;
        info.bill.bucket = Some(Arc::clone(bucket));
        if self.key_in(bucket).is_some() || is_allowed {
            info.bill.charge(self.shared, self.access_key()).await?;
            self.inbound.set_pacer(info.bill.pacer());
        }
        Ok(())
    }

    /// Cancels the bill of a request that was never allowed, although its status may be another than 403.
    pub(super) fn settle(&self, info: &mut RequestInfo, bucket: &Bucket, result: &S3Result<S3Response>) {
        let is_allowed = || result.as_ref().is_ok_and(|response| response.extensions().get::<DeniedEntry>().is_none());
        if self.authorization.is_pending() || (self.is_batch() && self.key_in(bucket).is_none() && !is_allowed()) {
            info.bill.bucket = None;
        }
    }

    /// Whether the handler decides each key of the request.
    fn is_batch(&self) -> bool {
        self.authorization.operation == Operation::DeleteObjects
    }
}
