//! Applies the fields of a spec that are settings of the bucket itself: versioning, Object Lock and the quota.

use cairn_admin_api::{DefaultRetention, ObjectLock, RetentionMode};

use crate::bucket::BucketSpec;
use crate::configuration::Target;
use crate::gateway::{BucketState, Quota};
use crate::operator::Failure;
use crate::quantity;

/// The default retention of a bucket with `spec.locking`.
pub const RETENTION_DAYS: u32 = 365;

/// The new state of versioning, if it differs from the bucket's.
pub fn new_versioning(spec: &BucketSpec, found: &BucketState) -> Option<bool> {
    spec.wanted_versioning().filter(|wanted| *wanted != found.versioning.unwrap_or(false))
}

/// Whether the bucket lacks the retention of `spec.locking`.
pub fn needs_lock(spec: &BucketSpec, found: &BucketState) -> bool {
    spec.locking == Some(true) && found.compliance_days() < RETENTION_DAYS
}

/// The new quota, if it differs from the bucket's. `otherwise` is the quota of a spec without the field; `None` keeps any.
pub fn new_quota(spec: &BucketSpec, found: &BucketState, otherwise: Option<Quota>) -> Result<Option<Quota>, Failure> {
    let wanted = spec.quota.as_ref().map(wanted_quota).transpose()?.or(otherwise);
    Ok(wanted.filter(|quota| *quota != found.quota))
}

/// Converts `spec.quota` to the gateway's form.
fn wanted_quota(quota: &crate::bucket::Quota) -> Result<Quota, Failure> {
    let bytes = quota
        .size
        .as_deref()
        .map(quantity::parse)
        .transpose()
        .map_err(|error| Failure::Stalled { reason: "InvalidQuota", message: format!("spec.quota.size: {error}") })?;
    Ok(Quota { objects: quota.objects.map(|objects| u64::try_from(objects).unwrap_or(0)), bytes })
}

/// Converts the gateway's quota to `spec.quota`.
pub fn quota_field(quota: Quota) -> Option<crate::bucket::Quota> {
    let objects = quota.objects.map(|objects| i64::try_from(objects).unwrap_or(i64::MAX));
    (quota != Quota::default()).then(|| crate::bucket::Quota { size: quota.bytes.map(quantity::format), objects })
}

impl Target<'_> {
    /// Applies the three settings, and updates `found`. `otherwise` is as for [`new_quota`].
    pub async fn apply_settings(
        &self,
        spec: &BucketSpec,
        found: &mut BucketState,
        otherwise: Option<Quota>,
    ) -> Result<(), Failure> {
        let Self { gateway, tenant, name } = *self;
        if let Some(wanted) = new_versioning(spec, found) {
            gateway.set_versioning(tenant, name, wanted).await?;
            found.versioning = Some(wanted);
        }
        if needs_lock(spec, found) {
            let default_retention = Some(DefaultRetention { mode: RetentionMode::Compliance, days: RETENTION_DAYS });
            let lock = ObjectLock { default_retention };
            gateway.set_lock(tenant, name, found, lock).await?;
            found.object_lock = Some(lock);
        }
        if let Some(quota) = new_quota(spec, found, otherwise)? {
            gateway.set_quota(tenant, name, quota).await?;
            found.quota = quota;
        }
        Ok(())
    }
}
