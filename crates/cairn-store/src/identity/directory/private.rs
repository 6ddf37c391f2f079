//! Makes a bucket private: when it is restored from the trash, and when it outlives its Kubernetes resource (rule A3).

use cairn_policy::{Policy, PolicyKind};
use cairn_types::BucketId;
use cairn_types::records::{OwnershipRecord, PolicyRecord, PublicPrefixesRecord, WebsiteRecord};
use serde_json::Value;

use super::Directory;
use crate::api::{
    Author, BucketConfig, BucketConfigChange, BucketSetting, ObjectOwnership, PublicAccessBlock, StoreResult, update_bucket,
};

impl Directory {
    /// Removes or blocks, in one commit, every setting of the bucket that admits an anonymous client.
    pub async fn make_private(&self, author: &Author, bucket: BucketId) -> StoreResult<()> {
        update_bucket(author, &*self.objects, bucket, |current| async move { Ok(private_settings(&current.config)) })
            .await
            .map(drop)
    }
}

/// An unreadable policy counts as public.
fn has_public_policy(config: &BucketConfig) -> bool {
    let Ok(stored) = config.get::<PolicyRecord>() else { return true };
    let Some(record) = stored else { return false };
    let Ok(policy) = Policy::parse(&record.text, PolicyKind::Bucket) else { return true };
    policy.is_public()
}

/// The settings that [`Directory::make_private`] commits for a bucket with this configuration.
#[must_use]
pub fn private_settings(config: &BucketConfig) -> Vec<BucketSetting> {
    let is_policy_public = has_public_policy(config);
    let has_acls = !matches!(config.get(), Ok(None | Some(OwnershipRecord { ownership: ObjectOwnership::BucketOwnerEnforced })));
    let mut settings = Vec::new();
    if is_policy_public || has_acls {
        settings.push(BucketSetting::PublicAccessBlock(Some(PublicAccessBlock::ALL)));
    }
    let mut changes = Vec::new();
    if !matches!(config.get::<PublicPrefixesRecord>(), Ok(None)) {
        changes.push(BucketConfigChange::delete::<PublicPrefixesRecord>());
    }
    // The website configuration is deleted, because its redirects need no permission.
    if !matches!(config.get::<WebsiteRecord>(), Ok(None)) {
        changes.push(BucketConfigChange::delete::<WebsiteRecord>());
    }
    // A statement for everyone in one network is not public by AWS's definition, so Block Public Access does not disable it.
    // Such statements are removed instead.
    if !is_policy_public && let Ok(Some(record)) = config.get::<PolicyRecord>() {
        changes.extend(without_allows_for_everyone(record));
    }
    settings.extend(changes.into_iter().map(BucketSetting::Config));
    settings
}

/// The change that removes a policy's statements that allow everyone; `None` if it has none.
fn without_allows_for_everyone(record: &PolicyRecord) -> Option<BucketConfigChange> {
    let mut document: Value = serde_json::from_str(record.text.trim_start_matches('\u{feff}')).ok()?;
    let statements = document.get_mut("Statement")?;
    let kept: Vec<Value> = elements(statements).iter().filter(|statement| !allows_everyone(statement)).cloned().collect();
    if kept.len() == elements(statements).len() {
        return None;
    }
    if kept.is_empty() {
        return Some(BucketConfigChange::delete::<PolicyRecord>());
    }
    *statements = kept.into();
    Some(BucketConfigChange::put(&PolicyRecord { text: document.to_string(), binding: record.binding.clone() }))
}

/// A policy may have one value wherever it may have a list.
fn elements(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

fn allows_everyone(statement: &Value) -> bool {
    let is_everyone = |principal: &Value| *principal == "*" || elements(&principal["AWS"]).iter().any(|name| *name == "*");
    statement["Effect"] == "Allow" && statement.get("Principal").is_none_or(is_everyone)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_allows_for_everyone_are_withdrawn() {
        for (statement, expected) in [
            (json!({ "Effect": "Allow", "Principal": "*" }), true),
            (json!({ "Effect": "Allow", "Principal": { "AWS": ["a", "*"] } }), true),
            (json!({ "Effect": "Allow", "NotPrincipal": { "AWS": "a" } }), true),
            (json!({ "Effect": "Allow", "Principal": { "AWS": "a" } }), false),
            (json!({ "Effect": "Deny", "Principal": "*" }), false),
        ] {
            assert_eq!(allows_everyone(&statement), expected, "{statement}");
        }
    }
}
