//! Makes a request count against its tenant: its share of the gateway and its rate limits (M2).
//! A suspension refuses it once it is authorized (M4).

use std::sync::Arc;

use cairn_store::api::Bucket;
use cairn_store::standing::may_reduce_access;
use cairn_types::TenantId;
use http::StatusCode;

use super::authorize::denied;
use super::{DeniedEntry, Operation, S3Call};
use crate::error::S3Result;
use crate::http::admission::Party;
use crate::http::response::S3Response;
use crate::observe::RequestInfo;

impl S3Call<'_> {
    /// Refuses the request if the suspension of the bucket's tenant covers it.
    pub(super) async fn check_standing(&self, bucket: &Bucket) -> S3Result<()> {
        // An action that can take access away does not count as a change here. The store refuses it if it would give access.
        let is_change = !self.parts.method.is_safe() && !may_reduce_access(self.authorization.operation.action(false));
        match self.shared.check_suspension(bucket.tenant, is_change).await {
            // The error must not reveal a private bucket (A3).
            Err(error) if error.code().status == StatusCode::FORBIDDEN && !self.is_decided() && !self.knows_of(bucket) => {
                Err(denied("the tenant is suspended"))
            }
            checked => checked,
        }
    }

    /// Charges a signed request before it is decided, so that a tenant over its limits causes no work on policies.
    pub(super) async fn charge_key(&self, info: &mut RequestInfo, bucket: Option<&Bucket>) -> S3Result<()> {
        let charged = info.bill.charge_key(self.shared, self.access_key(), bucket).await;
        if charged.is_err()
            && let Some(bucket) = bucket.filter(|bucket| self.key_in(bucket).is_some())
        {
            info.bucket = self.shared.metrics.buckets.slot(bucket);
        }
        charged
    }

    /// The party whose turns the request takes, if its bucket belongs to `tenant`.
    pub(super) fn party_in(&self, tenant: TenantId) -> Party {
        self.access_key().map_or(Party::Anonymous(tenant), |key| Party::Tenant(key.tenant))
    }

    /// Charges the allowed request. An anonymous one that may yet be denied is charged only when it has its response.
    pub(super) async fn charge(&mut self, info: &mut RequestInfo, bucket: &Arc<Bucket>) -> S3Result<()> {
        self.check_standing(bucket).await?;
        self.shared.assign(self.permit, self.party_in(bucket.tenant), self.parts).await?;
        info.bill.bucket = Some(Arc::clone(bucket));
        if self.key_in(bucket).is_some() || self.is_decided() {
            info.bill.charge(self.shared, self.access_key()).await?;
            self.inbound.set_pacer(info.bill.pacer());
        }
        Ok(())
    }

    /// Cancels the bill of a request that was never allowed, even if its status is not 403.
    pub(super) fn settle(&self, info: &mut RequestInfo, bucket: &Bucket, result: &S3Result<S3Response>) {
        let is_allowed = || result.as_ref().is_ok_and(|response| response.extensions().get::<DeniedEntry>().is_none());
        let is_anonymous_batch = self.is_batch() && self.key_in(bucket).is_none();
        if self.authorization.is_pending() || (is_anonymous_batch && !is_allowed()) {
            info.bill.bucket = None;
        }
    }

    /// Whether authorization is complete: the request is allowed, whatever its handler finds.
    fn is_decided(&self) -> bool {
        !(self.authorization.is_pending() || self.is_batch())
    }

    /// Whether the handler decides each key of the request.
    fn is_batch(&self) -> bool {
        self.authorization.operation == Operation::DeleteObjects
    }
}
