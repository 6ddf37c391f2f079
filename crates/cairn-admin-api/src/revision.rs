//! The revisions that make a change conditional (R4).
//!
//! A revision is a digest of a setting's value, so nothing is stored for it. Cairn's own clients compute it from a response,
//! which can be an item of a list. The inputs of each digest must therefore stay the same in all releases.

use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::{Bucket, BucketConfigDocument, Entity, ObjectLock, PublicPrefixes, Quota, RateLimit, TenantLimits};

/// The response header with the revision of the setting that was read.
pub const REVISION_HEADER: &str = "cairn-revision";
/// The request header with the revision that a change expects.
pub const IF_REVISION_HEADER: &str = "cairn-if-revision";

/// Identifies a value of a setting.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(transparent)]
pub struct Revision(String);

impl Revision {
    const BYTES: usize = 16;

    /// Returns `None` unless the text has the form of a revision.
    pub fn parse(text: &str) -> Option<Self> {
        let is_valid = text.len() == 2 * Self::BYTES && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_valid.then(|| Self(text.to_ascii_lowercase()))
    }

    /// The revision as the value of a header.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The revision of a bucket's quota and Object Lock configuration.
    pub fn of_bucket(quota: Quota, lock: Option<ObjectLock>) -> Self {
        let retention = lock.and_then(|lock| lock.default_retention).map(|default| json!([default.mode, default.days]));
        Self::of(&json!([quota.bytes, quota.objects, lock.is_some(), retention]))
    }

    /// The revision of one kind of a bucket's configuration.
    pub fn of_document(document: Option<&str>) -> Self {
        Self::of(&json!(document))
    }

    /// The revision of the names and texts of an entity's own policies that are in effect.
    pub fn of_policies<'a>(policies: impl Iterator<Item = [&'a str; 2]>) -> Self {
        Self::of(&json!(policies.collect::<Vec<_>>()))
    }

    fn of(value: &Value) -> Self {
        let digest = Sha256::digest(value.to_string());
        let mut first_bytes = [0_u8; Self::BYTES];
        first_bytes.copy_from_slice(&digest[..Self::BYTES]);
        Self(format!("{:032x}", u128::from_be_bytes(first_bytes)))
    }
}

/// A response from which a client can derive a conditional change.
pub trait Setting {
    /// The revision that such a change expects.
    fn revision(&self) -> Revision;
}

impl Setting for Bucket {
    fn revision(&self) -> Revision {
        Revision::of_bucket(self.quota, self.object_lock)
    }
}

impl Setting for BucketConfigDocument {
    fn revision(&self) -> Revision {
        Revision::of_document(self.document.as_deref())
    }
}

impl Setting for PublicPrefixes {
    fn revision(&self) -> Revision {
        Revision::of(&json!(self.prefixes))
    }
}

impl Setting for RateLimit {
    fn revision(&self) -> Revision {
        Revision::of(&json!([self.requests_per_second, self.bytes_per_second]))
    }
}

/// The revision covers only the rate limits. Each other limit of a tenant has its own endpoint, so a client can change it without
/// reading the limits first.
impl Setting for TenantLimits {
    fn revision(&self) -> Revision {
        self.rate.revision()
    }
}

impl Setting for Entity {
    fn revision(&self) -> Revision {
        let in_effect = self.documents.iter().filter(|document| document.in_effect);
        Revision::of_policies(in_effect.map(|document| [document.name.as_str(), document.text.as_deref().unwrap_or_default()]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{DefaultRetention, RetentionMode};

    #[test]
    fn revisions_stay_the_same_between_releases() {
        let lock = ObjectLock { default_retention: Some(DefaultRetention { mode: RetentionMode::Compliance, days: 3 }) };
        for (revision, expected) in [
            (Revision::of_bucket(Quota { bytes: Some(1), objects: None }, Some(lock)), "5fe47d10827a1c1e4c73461fa9058637"),
            (Revision::of_document(Some("<a/>")), "32896d4e62902e9eca13cc696b53a0a2"),
            (Revision::of_policies([["v1", "{}"]].into_iter()), "9bb6706f422ed33e7e05636bf4ca6f73"),
            (PublicPrefixes { prefixes: vec!["a/".to_owned()] }.revision(), "67d6241c7b2a14f526094cf9aec28373"),
            (RateLimit { requests_per_second: Some(5), bytes_per_second: None }.revision(), "ef6b1e9a579b054d80230868da96e8a6"),
        ] {
            assert_eq!(Some(revision), Revision::parse(expected));
        }
    }
}
