//! Gives a key the policies of its user, or caps it at the role of its person (A2, K4).

use std::sync::Arc;

use cairn_catalog::FoundEntity;
use cairn_policy::{Policy, PolicyKind, User, UserPolicy};
use cairn_types::records::{Access, EntityKind, GrantScope, PersonRecord};
use parking_lot::Mutex;
use quick_cache::unsync::Cache;
use sha2::{Digest, Sha256};

use crate::api::{AccessKey, StoreError, StoreResult};

const POLICIES_CACHED_MAX: usize = 4096;

/// Parsed policies by the hash of their text. Users share them, and they outlast the settings epoch.
pub(super) struct ParsedPolicies(Mutex<Cache<[u8; 32], Arc<Policy>>>);

impl Default for ParsedPolicies {
    fn default() -> Self {
        Self(Mutex::new(Cache::new(POLICIES_CACHED_MAX)))
    }
}

impl ParsedPolicies {
    fn parse(&self, text: &str) -> StoreResult<Arc<Policy>> {
        let hash: [u8; 32] = Sha256::digest(text).into();
        if let Some(policy) = self.0.lock().get(&hash) {
            return Ok(Arc::clone(policy));
        }
        // A policy that cannot be parsed may have held a Deny, so it makes the key unusable (A1).
        let policy = Policy::parse(text, PolicyKind::Identity);
        let policy = Arc::new(policy.map_err(|error| StoreError::Internal(format!("a policy of the key's user: {error}")))?);
        self.0.lock().insert(hash, Arc::clone(&policy));
        Ok(policy)
    }

    /// Builds the user of a key. `entities` has that user first, and then its groups and policies.
    pub(super) fn user(&self, entities: &[FoundEntity]) -> StoreResult<Option<Arc<User>>> {
        let Some(user) = entities.first() else { return Ok(None) };
        let mut policies = Vec::new();
        for holder in entities.iter().filter(|entity| entity.record.kind != EntityKind::Policy) {
            let group = if holder.id == user.id { None } else { Some(holder.record.name.clone()) };
            let attached = entities.iter().filter(|entity| holder.record.links.contains(&(EntityKind::Policy, entity.id)));
            for FoundEntity { id, record, .. } in [holder].into_iter().chain(attached) {
                for document in record.in_effect() {
                    let is_inline = *id == holder.id;
                    let name = if is_inline { &document.name } else { &record.name }.clone();
                    policies.push(UserPolicy { name, is_inline, group: group.clone(), policy: self.parse(&document.text)? });
                }
            }
        }
        let record = &user.record;
        let name = record.name.clone();
        let path = record.path.clone();
        let tags = record.tags.clone();
        let id = user.unique_id();
        let names = user.names.clone();
        Ok(Some(Arc::new(User { id, name, names, path, tags, policies, is_imported: record.source.is_some() })))
    }
}

/// Returns what remains of a person's key under their latest role. `None` if nothing does.
pub(super) fn capped(mut key: AccessKey, person: &PersonRecord) -> Option<AccessKey> {
    let cap = person.cap()?;
    if key.own_buckets && cap != Access::Administer {
        return None;
    }
    for grant in &mut key.grants {
        grant.access = grant.access.min(cap);
        if grant.scope == GrantScope::Store && !person.is_store_administrator {
            grant.scope = GrantScope::Tenant;
        }
    }
    Some(key)
}
