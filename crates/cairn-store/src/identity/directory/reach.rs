//! Finds the keys that reach a bucket, and those that a key has created.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cairn_catalog::Pages;
use cairn_policy::{Authority, BucketFacts, KeyFacts, Scope, User};
use cairn_types::records::{EntityId, GrantScope, PublicAccessBlock};

use super::{Directory, PAGE, missing_bucket};
use crate::administration::{AccessKeyInfo, AdministrationResult, KeysOf, Tenant, key_scope};
use crate::api::{Bucket, StoreSettings as _};

/// How many users are read at once. It bounds the bytes of policies in memory.
const USERS_AT_ONCE: usize = 50;

/// A bucket with all that decides who reaches it.
pub(super) struct Target {
    bucket: Arc<Bucket>,
    block: PublicAccessBlock,
    tenant_name: String,
}

impl Target {
    fn facts(&self) -> BucketFacts<'_> {
        let Bucket { tenant, name, owner, config, .. } = &*self.bucket;
        BucketFacts { tenant: *tenant, name: name.as_str(), owner: *owner, config, block: self.block }
    }

    /// Whether keys of other tenants may reach the bucket. Its policy and its ACL treat them as anonymous (A1).
    pub(super) fn is_open(&self) -> bool {
        self.facts().may_admit(None)
    }

    fn may_admit(&self, key: &AccessKeyInfo, user: Option<&User>) -> bool {
        let covers = |scope: GrantScope| !matches!(scope, GrantScope::Bucket(other) if other != self.bucket.id);
        let authority = match key.details.origin.user() {
            Some(_) => Authority::User,
            None if key.details.own_buckets => Authority::Account,
            None => Authority::Grants(key.grants.iter().filter(|grant| covers(grant.scope)).map(|grant| grant.access).max()),
        };
        let facts = KeyFacts {
            access_key_id: &key.access_key_id,
            tenant: key.tenant,
            tenant_name: &self.tenant_name,
            account: key.account,
            account_name: &key.account_name,
            authority,
            user,
            scope: Scope::UNRESTRICTED,
            session: None,
        };
        let is_in_scope = |scope: Scope| scope.policy.is_none_or(|policy| policy.may_allow_in(self.bucket.name.as_str()));
        self.facts().may_admit(Some(&facts)) && key_scope(&key.details.scope).map_or(true, is_in_scope)
    }
}

impl Directory {
    pub(super) async fn target(&self, tenant: &Tenant, name: &str) -> AdministrationResult<Target> {
        // The cached bucket is the one by which S3 requests are decided.
        let bucket = self.objects.bucket(tenant.id, name).await?.ok_or_else(|| missing_bucket(tenant, name))?;
        let own = bucket.public_access_block.unwrap_or(PublicAccessBlock::NONE);
        let block = own.union(self.store.inherited_block(tenant.id).await?);
        Ok(Target { bucket, block, tenant_name: tenant.name.to_string() })
    }

    /// Keeps the keys and roles that may send some request to the bucket while they are enabled.
    pub(super) async fn retain_reaching(&self, keys: &mut Vec<AccessKeyInfo>, target: &Target) -> AdministrationResult<()> {
        let tenant = target.bucket.tenant;
        let mut by_user = BTreeMap::<Option<EntityId>, Vec<&AccessKeyInfo>>::new();
        for key in keys.iter() {
            by_user.entry(key.details.origin.user().filter(|_| key.tenant == tenant)).or_default().push(key);
        }
        let mut reaching = BTreeSet::new();
        let holders = Vec::from_iter(by_user);
        for batch in holders.chunks(USERS_AT_ONCE) {
            let entities = self.store.entities_of(tenant).with_links(batch.iter().filter_map(|(id, _)| *id).collect()).await?;
            for (id, own) in batch {
                let user: Option<Arc<User>> = match id {
                    Some(id) => self.store.entities_of(tenant).user_among(*id, &entities).await?,
                    None => None,
                };
                for key in own {
                    if target.may_admit(key, user.as_deref()) {
                        reaching.insert(key.access_key_id.clone());
                    }
                    // Parsing a thousand policies would hold up the requests that share this thread.
                    tokio::task::yield_now().await;
                }
            }
        }
        keys.retain(|key| reaching.contains(&key.access_key_id));
        Ok(())
    }

    /// The keys that the key `id` has created through the IAM API, and those that these have created, by ID. The key itself may
    /// be deleted.
    pub(super) async fn created_by(&self, id: &str, of: KeysOf) -> AdministrationResult<Vec<AccessKeyInfo>> {
        let mut by_creator = BTreeMap::<String, Vec<AccessKeyInfo>>::new();
        let mut pages = Pages::new(AccessKeyInfo::cursor, |after| self.store.list_access_keys(of, after, PAGE));
        while let Some(keys) = pages.next_page().await? {
            for key in keys {
                if let Some(creator) = key.details.origin.creator.as_deref().and_then(|creator| creator.strip_prefix("key ")) {
                    by_creator.entry(creator.to_owned()).or_default().push(key);
                }
            }
        }
        let mut created = Vec::new();
        let mut creators = vec![id.to_owned()];
        while let Some(creator) = creators.pop() {
            for key in by_creator.remove(&creator).unwrap_or_default() {
                creators.push(key.access_key_id.clone());
                created.push(key);
            }
        }
        created.sort_by(|one, other| one.access_key_id.cmp(&other.access_key_id));
        Ok(created)
    }
}
