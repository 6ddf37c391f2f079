//! Applies the fields of a spec that are settings of the bucket itself: versioning, Object Lock and the quota.

use cairn_admin_api::{DefaultRetention, ObjectLock, RetentionMode};

use crate::bucket::{self, BucketSpec};
use crate::configuration::Target;
use crate::gateway::{BucketState, Quota};
use crate::operator::Failure;
use crate::quantity;

/// The default retention of a bucket with `spec.locking`.
pub const LOCKING: DefaultRetention = DefaultRetention { mode: RetentionMode::Compliance, days: 365 };

/// The new state of versioning, if it differs from the bucket's.
pub fn new_versioning(spec: &BucketSpec, found: &BucketState) -> Option<bool> {
    spec.wanted_versioning().filter(|wanted| *wanted != found.versioning.unwrap_or(false))
}

/// The new Object Lock configuration, if the bucket lacks that of the spec. It never removes a default retention.
pub fn new_lock(spec: &BucketSpec, found: &BucketState) -> Option<ObjectLock> {
    let default_retention = new_retention(spec, found);
    let lacks_lock = spec.locking == Some(true) && found.object_lock.is_none();
    (default_retention.is_some() || lacks_lock).then_some(ObjectLock { default_retention })
}

/// The new default retention, if the bucket lacks that of the spec. `locking` never shortens a longer one.
fn new_retention(spec: &BucketSpec, found: &BucketState) -> Option<DefaultRetention> {
    let Some(bucket::Retention { mode, days }) = spec.retention else {
        return (spec.has_fixed_retention() && found.compliance_days() < LOCKING.days).then_some(LOCKING);
    };
    let mode = match mode {
        bucket::RetentionMode::Compliance => RetentionMode::Compliance,
        bucket::RetentionMode::Governance => RetentionMode::Governance,
    };
    let wanted = DefaultRetention { mode, days: days.unsigned_abs() };
    (found.default_retention() != Some(wanted)).then_some(wanted)
}

/// Converts the gateway's default retention to `spec.retention`.
pub fn retention_field(DefaultRetention { mode, days }: DefaultRetention) -> bucket::Retention {
    let mode = match mode {
        RetentionMode::Compliance => bucket::RetentionMode::Compliance,
        RetentionMode::Governance => bucket::RetentionMode::Governance,
    };
    bucket::Retention { mode, days: i32::try_from(days).unwrap_or(i32::MAX) }
}

/// The new quota, if it differs from the bucket's. If the spec has no quota, `otherwise` applies. If that is `None`
/// too, the bucket keeps its quota.
pub fn new_quota(spec: &BucketSpec, found: &BucketState, otherwise: Option<Quota>) -> Result<Option<Quota>, Failure> {
    let wanted = spec.quota.as_ref().map(wanted_quota).transpose()?.or(otherwise);
    Ok(wanted.filter(|quota| *quota != found.quota))
}

/// Converts `spec.quota` to the gateway's form.
fn wanted_quota(quota: &bucket::Quota) -> Result<Quota, Failure> {
    let bytes = quota
        .size
        .as_deref()
        .map(quantity::parse)
        .transpose()
        .map_err(|error| Failure::Stalled { reason: "InvalidQuota", message: format!("spec.quota.size: {error}") })?;
    Ok(Quota { objects: quota.objects.map(|objects| u64::try_from(objects).unwrap_or(0)), bytes })
}

/// Converts the gateway's quota to `spec.quota`.
pub fn quota_field(quota: Quota) -> Option<bucket::Quota> {
    let objects = quota.objects.map(|objects| i64::try_from(objects).unwrap_or(i64::MAX));
    (quota != Quota::default()).then(|| bucket::Quota { size: quota.bytes.map(quantity::format), objects })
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
        if let Some(lock) = new_lock(spec, found) {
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn locking_can_decline_its_default_retention() {
        let open = Some(ObjectLock::default());
        let fixed = Some(ObjectLock { default_retention: Some(LOCKING) });
        for (spec, object_lock, expected) in [
            (json!({ "locking": true }), None, fixed),
            (json!({ "locking": true, "lockingDefaultRetention": true }), None, fixed),
            (json!({ "locking": true, "lockingDefaultRetention": false }), None, open),
            (json!({ "locking": true, "lockingDefaultRetention": false }), open, None),
            (json!({ "locking": true, "lockingDefaultRetention": false }), fixed, None),
            (json!({ "locking": false, "lockingDefaultRetention": true }), None, None),
            (json!({ "lockingDefaultRetention": false }), None, None),
        ] {
            let found = BucketState { object_lock, ..BucketState::default() };
            assert_eq!(new_lock(&serde_json::from_value(spec.clone()).unwrap(), &found), expected, "{spec} on {object_lock:?}");
        }
    }
}
