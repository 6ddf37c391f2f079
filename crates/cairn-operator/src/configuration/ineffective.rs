//! Finds the settings of a spec that the gateway accepts, but that cannot work in this bucket.

use super::{Target, document};
use crate::bucket::{BucketSpec, LifecycleRule};
use crate::gateway::{BucketState, Field, GatewayResult};

impl Target<'_> {
    /// Returns a sentence for each such setting. The bucket and its tenant need not exist yet.
    pub async fn ineffective_settings(&self, spec: &BucketSpec, found: &BucketState) -> GatewayResult<Vec<String>> {
        let mut warnings = Vec::new();
        let has_public_prefixes = document::wanted(Field::Public, spec).is_some();
        if let Some(key) = spec.encryption.as_ref().and_then(|encryption| encryption.kms_key.as_ref()) {
            match self.gateway.is_kms_key_enabled(self.tenant, key).await? {
                Some(true) => {}
                Some(false) => warnings.push(format!(
                    "spec.encryption.kmsKey: the key {key} is disabled, so uploads fail. See `cairn admin kms enable {key}`"
                )),
                None => warnings.push(format!(
                    "spec.encryption.kmsKey: the tenant has no key {key}, so uploads fail. Correct the name, or run \
                     `cairn admin kms create {key}`"
                )),
            }
            if has_public_prefixes {
                let text = "spec.public: anonymous clients cannot read the objects that spec.encryption.kmsKey encrypts";
                warnings.push(text.to_owned());
            }
        }
        if spec.locking_default_retention == Some(false) && spec.retention.is_none() && found.default_retention().is_some() {
            let text = "spec.lockingDefaultRetention: the bucket already has a default retention, which locks every new version";
            warnings.push(text.to_owned());
        }
        let needs_versions = |rule: &LifecycleRule| rule.noncurrent_expire_days.is_some() || rule.noncurrent_transition.is_some();
        if found.versioning.is_none()
            && spec.wanted_versioning() != Some(true)
            && spec.lifecycle.iter().flatten().any(needs_versions)
        {
            let text = "spec.lifecycle: noncurrentExpireDays and noncurrentTransition have no effect without versioning. Add \
                versioning: true";
            warnings.push(text.to_owned());
        }
        if spec.website.is_some() && !has_public_prefixes && !spec.enables_acls() && !found.is_public {
            warnings.push("spec.website: a website serves only public objects. Add spec.public".to_owned());
        }
        Ok(warnings)
    }
}
