//! Lists, narrows, expires, disables and revokes access keys and roles.

use std::time::Duration;

use cairn_catalog::{DeleteAccessKey, Pages, UpdateAccessKey};
use cairn_types::records::{EntityKind, Grant, GrantScope, KeyEndRecord};
use cairn_types::{AccountId, BucketId, TenantId};

use super::new_keys::resolve_grants;
use super::reach::Target;
use super::{Actor, Directory, NamedGrant, PAGE, Reach, find_account, find_bucket, find_tenant};
use crate::administration::{
    AccessKeyChange, AccessKeyInfo, AdministrationError, AdministrationResult, KeysOf, ROLE_ID_PREFIX, role_id,
};
use crate::api::{Author, Page};
use crate::entities::Refusal;
use crate::store::Store;

/// One year.
pub(super) const EXPIRY_SECONDS_MAX: u64 = 31_536_000;

/// Selects keys or roles by names. An account, a user or a bucket without a tenant is in the default tenant.
#[derive(Debug, Clone, Default)]
pub struct KeyFilter {
    /// Their tenant.
    pub tenant: Option<String>,
    /// Their account.
    pub account: Option<String>,
    /// Their user.
    pub user: Option<String>,
    /// A bucket that they have a grant on.
    pub bucket: Option<String>,
    /// A bucket that they may reach in any way.
    pub reaches: Option<String>,
    /// The ID of the key that has created them, or one of their creators. Roles ignore it.
    pub created_by_key: Option<String>,
    /// The start of their description.
    pub description: Option<String>,
}

/// A key, and the owner that it must have. Another owner's key gets the same error as a missing one.
#[derive(Debug, Clone, Copy)]
pub struct KeyName<'a> {
    /// The access key ID.
    pub id: &'a str,
    /// The name of its tenant.
    pub tenant: Option<&'a str>,
    /// Its account.
    pub account: Option<&'a str>,
}

/// Who has deleted, rotated or disabled a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyEnd {
    /// A sync of imported users. A later sync may undo that.
    BySync,
    /// Anyone else.
    ByAdministrator,
}

/// A page of keys or roles. It may be empty although more follow.
#[derive(Debug, Clone)]
pub struct KeyPage {
    /// Those that pass the filter.
    pub keys: Vec<AccessKeyInfo>,
    /// Where the next page starts.
    pub next: Option<String>,
}

/// A [`KeyFilter`] with IDs in place of its names.
struct Selection<'a> {
    tenant: Option<TenantId>,
    account: Option<AccountId>,
    bucket: Option<BucketId>,
    description: &'a str,
}

impl<'a> Selection<'a> {
    async fn new(store: &Store, filter: &'a KeyFilter) -> AdministrationResult<Self> {
        let tenant = filter.tenant.as_deref();
        let account = filter.account.as_deref();
        let bucket = filter.bucket.as_deref();
        let description = filter.description.as_deref();
        let mut selection = Self { tenant: None, account: None, bucket: None, description: description.unwrap_or_default() };
        if tenant.is_none() && account.is_none() && bucket.is_none() && filter.reaches.is_none() {
            return Ok(selection);
        }
        let tenant = find_tenant(store, tenant).await?;
        selection.tenant = Some(tenant.id);
        if let Some(account) = account {
            selection.account = Some(find_account(store, &tenant, account).await?.id);
        }
        if let Some(bucket) = bucket {
            selection.bucket = Some(find_bucket(store, &tenant, bucket).await?.id);
        }
        Ok(selection)
    }

    /// Whether a key passes every filter but the account, which the catalog applies.
    fn contains(&self, key: &AccessKeyInfo) -> bool {
        let has_grant_on = |id| key.grants.iter().any(|grant| grant.scope == GrantScope::Bucket(id));
        self.tenant.is_none_or(|tenant| tenant == key.tenant)
            && self.bucket.is_none_or(has_grant_on)
            && key.description.starts_with(self.description)
    }
}

fn keys_of(tenant: Option<TenantId>) -> KeysOf {
    tenant.map_or(KeysOf::Store, KeysOf::Tenant)
}

pub(super) fn is_root(key: &AccessKeyInfo) -> bool {
    key.grants.iter().any(|grant| grant.scope == GrantScope::Store)
}

/// Whether the actor may see a key (K4). A root key belongs to the store, so only a store administrator sees it. A member
/// ([`Reach::OwnKeys`]) sees only the keys that belong to them, and those without a recorded creator.
fn is_visible(key: &AccessKeyInfo, actor: &Actor) -> bool {
    let origin = &key.details.origin;
    if actor.is_confined() && is_root(key) {
        return false;
    }
    actor.reach != Reach::OwnKeys || origin.creator.is_none() || origin.person() == actor.person.as_deref()
}

fn no_such_key(access_key_id: &str) -> AdministrationError {
    Refusal::Missing.because(format!("there is no key {access_key_id:?}; see `cairn admin key list`"))
}

impl Directory {
    /// Lists the keys that the actor may see, by ID.
    pub async fn list_keys(
        &self,
        filter: &KeyFilter,
        mut after: Option<String>,
        limit: u32,
        actor: &Actor,
    ) -> AdministrationResult<KeyPage> {
        let mut selection = Selection::new(&self.store, filter).await?;
        let target = self.target_of(filter).await?;
        if target.as_ref().is_some_and(Target::is_open) && !actor.is_confined() {
            selection.tenant = None;
        }
        let mut of = selection.account.map_or(keys_of(selection.tenant), KeysOf::Account);
        if let Some(name) = &filter.user {
            let tenant = find_tenant(&self.store, filter.tenant.as_deref()).await?.id;
            if selection.account.is_some() {
                return Err(Refusal::Invalid.because("name an account or a user, not both"));
            }
            of = KeysOf::User(tenant, self.store.entities_of(tenant).find(EntityKind::User, name).await?.id);
        }
        let may_see = |key: &AccessKeyInfo| selection.tenant.is_none_or(|tenant| tenant == key.tenant) && is_visible(key, actor);
        let mut page = loop {
            let mut page = match &filter.created_by_key {
                Some(creator) => self.page_created_by(creator, of, after.as_deref(), limit).await?,
                None => self.store.list_access_keys(of, after, limit).await?,
            };
            after = page.next_after().map(AccessKeyInfo::cursor);
            page.entries.retain(may_see);
            if !page.entries.is_empty() || after.is_none() {
                break page;
            }
        };
        // The position comes from a key that the actor may see, so it reveals the ID of no other key.
        let next = page.next_after().map(AccessKeyInfo::cursor);
        page.entries.retain(|key| key.details.role.is_none() && selection.contains(key));
        if let Some(target) = &target {
            self.retain_reaching(&mut page.entries, target).await?;
        }
        Ok(KeyPage { keys: page.entries, next })
    }

    async fn target_of(&self, filter: &KeyFilter) -> AdministrationResult<Option<Target>> {
        let Some(name) = &filter.reaches else { return Ok(None) };
        self.target(&find_tenant(&self.store, filter.tenant.as_deref()).await?, name).await.map(Some)
    }

    async fn page_created_by(
        &self,
        creator: &str,
        of: KeysOf,
        after: Option<&str>,
        limit: u32,
    ) -> AdministrationResult<Page<AccessKeyInfo>> {
        let mut entries = self.created_by(creator, of).await?;
        entries.retain(|key| after.is_none_or(|after| key.access_key_id.as_str() > after));
        let is_truncated = entries.len() > limit as usize;
        entries.truncate(limit as usize);
        Ok(Page { entries, is_truncated })
    }

    /// Lists roles by ID.
    pub async fn list_roles(&self, filter: &KeyFilter, after: Option<&str>, limit: u32) -> AdministrationResult<KeyPage> {
        let selection = Selection::new(&self.store, filter).await?;
        // Keys are ordered by ID, and every role's ID has the same prefix. The listing therefore starts at that prefix or later.
        let after = after.unwrap_or_default().max(ROLE_ID_PREFIX).to_owned();
        let mut page = self.store.list_access_keys(keys_of(selection.tenant), Some(after), limit).await?;
        let next = page.next_after().map(AccessKeyInfo::cursor).filter(|last| last.starts_with(ROLE_ID_PREFIX));
        page.entries.retain(|key| key.details.role.is_some() && selection.contains(key));
        if let Some(target) = &self.target_of(filter).await? {
            self.retain_reaching(&mut page.entries, target).await?;
        }
        Ok(KeyPage { keys: page.entries, next })
    }

    /// Returns all keys and roles of a tenant, or of the store.
    pub async fn all_keys(&self, tenant: Option<TenantId>) -> AdministrationResult<Vec<AccessKeyInfo>> {
        Pages::new(AccessKeyInfo::cursor, |after| self.store.list_access_keys(keys_of(tenant), after, PAGE)).all().await
    }

    /// Replaces a key's grants with some that allow no more.
    pub async fn narrow_key(
        &self,
        author: &Author,
        name: KeyName<'_>,
        grants: &[NamedGrant],
        actor: &Actor,
    ) -> AdministrationResult<AccessKeyInfo> {
        let found = self.find_key(name, actor).await?;
        if let Some(user) = &found.user {
            return Err(
                Refusal::Invalid.because(format!("this key has the permissions of the user {user}; change its policies instead"))
            );
        }
        if found.details.own_buckets || found.details.origin.manages_users || is_root(&found) {
            let kinds = "a root key, a key that manages users or a key with its own buckets";
            return Err(Refusal::Invalid.because(format!("{kinds} cannot be narrowed; create a new key instead")));
        }
        let tenant = self.store.tenant(found.tenant).await?.ok_or_else(|| no_such_key(name.id))?;
        let grants = resolve_grants(&self.store, &tenant, grants).await?.grants;
        let covers = |old: &Grant, new: &Grant| {
            let is_inside = (old.scope == GrantScope::Tenant && new.scope != GrantScope::Store) || old.scope == new.scope;
            is_inside && old.access >= new.access
        };
        self.update_key(author, &found, |current| {
            if !grants.iter().all(|new| current.grants.iter().any(|old| covers(old, new))) {
                return Err(Refusal::Invalid.because("a key cannot gain access; create a new key for that. Nothing was changed."));
            }
            Ok(AccessKeyChange { grants: Some(grants.clone()), ..AccessKeyChange::default() })
        })
        .await
    }

    /// Makes a key expire after `lifetime`. An earlier expiry stays in effect.
    pub async fn expire_key(
        &self,
        author: &Author,
        name: KeyName<'_>,
        lifetime: Duration,
        actor: &Actor,
    ) -> AdministrationResult<AccessKeyInfo> {
        let found = self.find_key(name, actor).await?;
        if lifetime.as_secs() > EXPIRY_SECONDS_MAX {
            return Err(Refusal::Invalid.because(format!("seconds must be at most {EXPIRY_SECONDS_MAX} (one year)")));
        }
        let now = self.now().await?;
        self.update_key(author, &found, |current| {
            let remaining = current.expires.map_or(lifetime, |before| before.since(now.catalog));
            let ends = now.deadline(remaining.min(lifetime));
            let catalog = current.expires.map_or(ends.catalog, |before| before.min(ends.catalog));
            let wall = current.details.expires_wall.map_or(ends.wall, |before| before.min(ends.wall));
            Ok(AccessKeyChange { expires: Some(Some(catalog)), expires_wall: Some(Some(wall)), ..AccessKeyChange::default() })
        })
        .await
    }

    /// Enables or disables a key. A member cannot enable one that an administrator has disabled (A6).
    pub async fn set_key_state(
        &self,
        author: &Author,
        name: KeyName<'_>,
        enabled: bool,
        actor: &Actor,
    ) -> AdministrationResult<AccessKeyInfo> {
        let found = self.find_key(name, actor).await?;
        self.store.entities_of(found.tenant).set_key_state(author, &found, enabled, actor.reach == Reach::OwnKeys).await
    }

    /// Revokes a key. If `name` gives neither a tenant nor an account, its ID can be that of a role too.
    pub async fn revoke_key(&self, author: &Author, name: KeyName<'_>, actor: &Actor) -> AdministrationResult<()> {
        if name.tenant.is_some() || name.account.is_some() {
            self.find_key(name, actor).await?;
        }
        match self.store.revoke_access_key(author, name.id).await {
            Err(AdministrationError::Refused(Refusal::Missing, _)) => Err(no_such_key(name.id)),
            outcome => outcome,
        }
    }

    /// Revokes a key that may be gone already.
    pub async fn ensure_revoked(&self, author: &Author, id: &str) -> AdministrationResult<()> {
        match self.store.revoke_access_key(author, id).await {
            Err(AdministrationError::Refused(Refusal::Missing, _)) => Ok(()),
            outcome => outcome,
        }
    }

    /// Like [`Self::ensure_revoked`] for a sync of imported users. A later sync may create the key again (K6).
    pub async fn revoke_for_sync(&self, author: &Author, id: &str) -> AdministrationResult<()> {
        match self.store.delete_access_key(author, DeleteAccessKey { is_by_sync: true, ..DeleteAccessKey::of(id) }).await {
            Err(AdministrationError::Refused(Refusal::Missing, _)) => Ok(()),
            outcome => outcome,
        }
    }

    /// Enables or disables a key for a sync of imported users. It enables only what a sync has disabled (K6).
    pub async fn set_state_for_sync(&self, author: &Author, id: &str, enabled: bool) -> AdministrationResult<()> {
        let key = self.store.access_key_info(id).await?.ok_or_else(|| no_such_key(id))?;
        let request = UpdateAccessKey { enabled: Some(enabled), is_by_sync: true, ..UpdateAccessKey::of(id) };
        self.store.entities_of(key.tenant).change_key_state(author, &key, request).await.map(drop)
    }

    /// Who has deleted, rotated or disabled the key with this ID, as far as the store knows. The catalog enforces the
    /// consequences (K6).
    pub async fn key_end(&self, id: &str) -> AdministrationResult<Option<KeyEnd>> {
        Ok(match self.store.current_setting::<KeyEndRecord>(id).await? {
            Some(KeyEndRecord { is_by_sync: true }) => Some(KeyEnd::BySync),
            Some(_) => Some(KeyEnd::ByAdministrator),
            None => self.store.access_key_info(id).await?.filter(|key| !key.enabled).map(|_| KeyEnd::ByAdministrator),
        })
    }

    /// Deletes a role, which ends its temporary credentials.
    pub async fn delete_role(&self, author: &Author, tenant: Option<&str>, name: &str) -> AdministrationResult<()> {
        let tenant = find_tenant(&self.store, tenant).await?.name;
        match self.store.revoke_access_key(author, &role_id(tenant.as_str(), name)).await {
            Err(AdministrationError::Refused(Refusal::Missing, _)) => Err(Refusal::Missing
                .because(format!("there is no role {name:?} in the tenant {tenant}; see `cairn admin role list`"))),
            outcome => outcome,
        }
    }

    /// Finds a key that is not a role.
    pub(super) async fn find_key(&self, name: KeyName<'_>, actor: &Actor) -> AdministrationResult<AccessKeyInfo> {
        let filter = KeyFilter {
            tenant: name.tenant.map(str::to_owned),
            account: name.account.map(str::to_owned),
            ..KeyFilter::default()
        };
        let selection = Selection::new(&self.store, &filter).await?;
        let is_owned =
            |key: &AccessKeyInfo| selection.contains(key) && selection.account.is_none_or(|account| account == key.account);
        // A root key belongs to the store, and not to its tenant.
        let is_hidden = |key: &AccessKeyInfo| key.details.role.is_some() || (selection.tenant.is_some() && is_root(key));
        let found = self.store.access_key_info(name.id).await?;
        found.filter(|key| is_owned(key) && !is_hidden(key) && is_visible(key, actor)).ok_or_else(|| no_such_key(name.id))
    }

    async fn update_key(
        &self,
        author: &Author,
        found: &AccessKeyInfo,
        derive: impl Fn(&AccessKeyInfo) -> AdministrationResult<AccessKeyChange>,
    ) -> AdministrationResult<AccessKeyInfo> {
        let id = &found.access_key_id;
        // Another key may have been imported under the same ID since `found` was read. The caller is not authorized for that key.
        let is_same = |key: &AccessKeyInfo| key.account == found.account && key.created_ms == found.created_ms;
        let derive_if_same = |key: &AccessKeyInfo| if is_same(key) { derive(key) } else { Err(no_such_key(id)) };
        match self.store.derive_access_key(author, id, derive_if_same).await {
            Err(AdministrationError::Refused(Refusal::Missing, _)) => Err(no_such_key(id)),
            outcome => outcome,
        }
    }
}
