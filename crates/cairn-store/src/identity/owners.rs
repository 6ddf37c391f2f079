//! Gives a key the policies of its user, or caps it at the role of its person (A2, K4).

use std::sync::Arc;

use cairn_catalog::FoundEntity;
use cairn_policy::{PolicyKind, User, UserPolicy};
use cairn_types::TenantId;
use cairn_types::records::{Access, EntityKind, GrantScope, PersonRecord};

use super::loader::{Load, Source};
use crate::api::{AccessKey, StoreError, StoreResult};

/// Builds the user of a key. `entities` has that user first, and then its groups and policies.
pub(super) async fn user(load: &mut Load<'_>, tenant: TenantId, entities: &[FoundEntity]) -> StoreResult<Option<Arc<User>>> {
    let Some(user) = entities.first() else { return Ok(None) };
    let mut places = Vec::new();
    let mut sources = Vec::new();
    for holder in entities.iter().filter(|entity| entity.record.kind != EntityKind::Policy) {
        let group = if holder.id == user.id { None } else { Some(holder.record.name.clone()) };
        let attached = entities.iter().filter(|entity| holder.record.links.contains(&(EntityKind::Policy, entity.id)));
        for FoundEntity { id, record, .. } in [holder].into_iter().chain(attached) {
            for document in record.in_effect() {
                let is_inline = *id == holder.id;
                places.push((if is_inline { &document.name } else { &record.name }.clone(), is_inline, group.clone()));
                sources.push(Source::Text(&document.text, PolicyKind::Identity));
            }
        }
    }
    let compiled = load.compile(tenant, &sources).await?;
    let mut policies = Vec::with_capacity(places.len());
    for ((name, is_inline, group), policy) in places.into_iter().zip(compiled) {
        // A policy that cannot be parsed may have held a Deny, so it makes the key unusable (A1).
        let policy = policy.map_err(|error| StoreError::Internal(format!("a policy of the key's user: {error}")))?;
        policies.push(UserPolicy { name, is_inline, group, policy });
    }
    let record = &user.record;
    let name = record.name.clone();
    let path = record.path.clone();
    let tags = record.tags.clone();
    let id = user.unique_id();
    let names = user.names.clone();
    Ok(Some(Arc::new(User { id, name, names, path, tags, policies, is_imported: record.source.is_some() })))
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
