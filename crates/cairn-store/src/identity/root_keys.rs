//! Finds the root keys that a gateway's configuration has replaced, and that still work.
//!
//! Cairn does not revoke them itself, because clients may still use them. A further root key that an administrator has created
//! is not reported, unless a gateway was once configured with it.

use std::collections::BTreeSet;

use cairn_catalog::{ListAfter, Pages, notes};
use cairn_types::records::{AccessKeyRecord, Grant, GrantScope};

use crate::Store;
use crate::administration::{AdministrationResult, Credentials};
use crate::batches::SCAN_PAGE;

/// The stored description of a root key that a gateway has registered. Up to release 0.5.0, only this description marks such a
/// key.
pub(super) const DESCRIPTION: &str = "root";

fn is_root(grants: &[Grant]) -> bool {
    grants.iter().any(|grant| grant.scope == GrantScope::Store)
}

impl Store {
    /// Records that a gateway is configured with this key, and returns the IDs of all root keys that any gateway was
    /// configured with.
    pub async fn configured_root_keys(&self, own: &Credentials) -> AdministrationResult<BTreeSet<String>> {
        let (_, recorded) = self.core.query(|catalog| notes::CONFIGURED_ROOT_KEYS.load(catalog)).await?;
        let mut all = recorded.unwrap_or_default();
        if self.is_root_key(own).await? && all.insert(own.access_key_id.clone()) {
            let add = |ids: Option<BTreeSet<String>>| {
                let mut ids = ids.unwrap_or_default();
                ids.insert(own.access_key_id.clone());
                Some(ids)
            };
            let access = notes::NoteAccess::new(&self.core.catalog, self.core.config.catalog_deadline);
            if let Err(error) = notes::CONFIGURED_ROOT_KEYS.update(access, add).await {
                tracing::warn!(%error, "cannot record the root key's ID; the next start tries again");
            }
        }
        let is_registered = |key: &AccessKeyRecord| {
            is_root(&key.grants) && key.details.origin.creator.is_none() && key.description == DESCRIPTION
        };
        let list = |after: Option<String>| {
            self.core.query(move |catalog| catalog.scan_access_keys(ListAfter { after: after.clone(), limit: SCAN_PAGE }))
        };
        let mut pages = Pages::new(|(id, _): &(String, AccessKeyRecord)| id.clone(), list);
        while let Some(keys) = pages.next_page().await? {
            all.extend(keys.into_iter().filter(|(_, key)| is_registered(key)).map(|(id, _)| id));
        }
        Ok(all)
    }

    /// Whether this is the ID of a root key that is enabled and has not expired.
    pub async fn root_key_works(&self, id: &str, now: cairn_types::Now) -> AdministrationResult<bool> {
        Ok(self.access_key_info(id).await?.is_some_and(|key| {
            is_root(&key.grants)
                && key.enabled
                && key.expires.is_none_or(|end| now.catalog < end)
                && key.details.expires_wall.is_none_or(|end| now.wall < end)
        }))
    }
}
