//! Estimates the memory of the values in the settings cache.

use std::collections::BTreeSet;
use std::sync::Arc;

use cairn_catalog::FoundAccessKey;
use cairn_policy::{Policy, Session, User, UserPolicy};
use cairn_types::records::{BucketConfig, LifecycleRecord, PolicyRecord, RoleRecord};

use crate::api::{AccessKey, Bucket};

/// The memory of a string or a list besides its contents, with the allocator's rounding.
const ITEM_BYTES: usize = 48;
/// The names, the secret and the other short texts of a key or a bucket.
const SHORT_TEXTS_BYTES: usize = 512;

fn of_texts<'a>(texts: impl IntoIterator<Item = &'a String>) -> usize {
    texts.into_iter().map(|text| ITEM_BYTES + text.len()).sum()
}

fn of_pairs(pairs: &[(String, String)]) -> usize {
    of_texts(pairs.iter().flat_map(|(name, value)| [name, value]))
}

/// The text of all policies that the catalog has returned with a key.
pub(super) fn of_stored_key(found: &FoundAccessKey) -> usize {
    found.entities.iter().flat_map(|entity| &entity.record.documents).map(|document| document.text.len()).sum()
}

pub(super) fn of_key(key: &AccessKey) -> usize {
    let of_role = |role: &RoleRecord| of_texts([&role.issuer]) + of_texts(&role.subjects) + of_pairs(&role.claims);
    size_of::<AccessKey>()
        + SHORT_TEXTS_BYTES
        + size_of_val(key.grants.as_slice())
        + of_texts(key.scope.prefix.iter().chain(&key.scope.deletable_prefix))
        + key.scope.policy.as_deref().map_or(0, Policy::memory_bytes)
        + key.role.as_deref().map_or(0, of_role)
        + key.user.as_deref().map_or(0, of_user)
}

fn of_user(user: &User) -> usize {
    let mut counted = BTreeSet::new();
    let of_policy = |own: &UserPolicy| {
        let compiled = if counted.insert(Arc::as_ptr(&own.policy)) { own.policy.memory_bytes() } else { 0 };
        of_texts([&own.name]) + of_texts(&own.group) + compiled
    };
    size_of::<User>()
        + of_texts([&user.path])
        + of_pairs(&user.tags)
        + user.names.former().map(|name| ITEM_BYTES + name.len()).sum::<usize>()
        + user.policies.iter().map(of_policy).sum::<usize>()
}

pub(super) fn of_session(session: &Session) -> usize {
    SHORT_TEXTS_BYTES + of_pairs(&session.tags) + session.policy.as_deref().map_or(0, Policy::memory_bytes)
}

/// A bucket whose configuration has `stored_bytes`, once requests have decoded all of it. It excludes the compiled policy.
pub(super) fn of_bucket(config: &BucketConfig, stored_bytes: usize) -> usize {
    /// What a decoded byte can add in lists of short strings, as in CORS rules. The limits on such lists cap the total.
    const LIST_FACTOR: usize = 8;
    const LISTS_BYTES_MAX: usize = 160 << 10;
    /// A rule with ten tags, without its texts.
    const LIFECYCLE_RULE_BYTES: usize = 1200;
    let policy_bytes = config.get::<PolicyRecord>().ok().flatten().map_or(0, |record| record.text.len());
    let rules = config.get::<LifecycleRecord>().ok().flatten().map_or(0, |record| record.rules.len());
    size_of::<Bucket>()
        + SHORT_TEXTS_BYTES
        + 2 * stored_bytes
        + (LIST_FACTOR * (stored_bytes - policy_bytes)).min(LISTS_BYTES_MAX)
        + rules * LIFECYCLE_RULE_BYTES
}
