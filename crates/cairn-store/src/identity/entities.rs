//! The users, groups and managed policies of a tenant (ADR 55). The IAM API, the admin API and imports all change them here.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cairn_catalog::{CatalogError, ChangeEntity, EntitySelection, FindEntities, KeysOf, Pages, UpdateAccessKey};
use cairn_policy::User;
use cairn_types::records::{
    DisabledUserRecord, EntityId, EntityKind, EntityRecord, KeyDetails, KeyOrigin, KeyOwner, UserNamesRecord,
};
use cairn_types::{TenantId, WallTime};

use super::administration::{AccessKeyInfo, AdministrationError, AdministrationResult, Credentials, NewAccessKey};
pub use super::edits::{Edit, check_limits};
use super::local_changes::Subject;
use crate::api::{AccessKey, Author, Page, StoreError, retry_on_conflict};
use crate::store::Store;
pub use cairn_catalog::{FoundEntity as Entity, USER_KEYS_MAX};

const PAGE: u32 = 1000;

/// Why a rule refuses a request. Each API has a code for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// Something that the request names does not exist.
    Missing,
    /// The bucket to restore or purge is not in the trash.
    NotInTrash,
    /// The name is taken.
    Exists,
    /// Something else must be deleted or detached first.
    InUse,
    /// A limit is reached.
    Limit,
    /// A policy is invalid.
    MalformedPolicy,
    /// Another value is invalid.
    Invalid,
    /// The entity kept changing.
    Concurrent,
    /// The caller may not do this.
    Forbidden,
    /// The tenant has reached its bucket quota.
    TooManyBuckets,
    /// The tenant has used up its limit on requests.
    TooFast,
    /// The request can succeed later.
    Unavailable,
    /// The change may have been made.
    OutcomeUnknown,
}

impl Refusal {
    /// Returns the error. For the IAM API, the message consists of sentences.
    pub fn because(self, message: impl Into<String>) -> AdministrationError {
        AdministrationError::Refused(self, message.into())
    }
}

/// The entities of one tenant. Every method reads the catalog, and not the cache.
#[derive(Clone, Copy)]
pub struct Entities<'a> {
    pub(super) store: &'a Store,
    pub(super) tenant: TenantId,
}

impl Store {
    /// Returns the users, groups and managed policies of a tenant.
    #[must_use]
    pub fn entities_of(&self, tenant: TenantId) -> Entities<'_> {
        Entities { store: self, tenant }
    }
}

impl Entities<'_> {
    async fn select(&self, selection: EntitySelection) -> AdministrationResult<Page<Entity>> {
        let request = FindEntities { tenant: self.tenant, selection };
        Ok(self.store.core.query(|catalog| catalog.entities(request.clone())).await?)
    }

    /// Returns the entity with this name, in any letter case.
    pub async fn find(&self, kind: EntityKind, name: &str) -> AdministrationResult<Entity> {
        kind.check_name(name).map_err(|why| Refusal::Invalid.because(why))?;
        let found = self.select(EntitySelection::Named(kind, name.to_owned())).await?.entries.pop();
        found.ok_or_else(|| AdministrationError::NoSuchEntity { kind, name: name.to_string() })
    }

    /// Returns those of the entities that exist.
    pub async fn by_ids(&self, ids: Vec<EntityId>) -> AdministrationResult<Vec<Entity>> {
        Ok(self.select(EntitySelection::Ids(ids)).await?.entries)
    }

    /// Lists entities by name: all of a kind, or those that link to one. It omits the built-in policies.
    pub async fn list(
        &self,
        kind: EntityKind,
        linked_to: Option<EntityId>,
        after: Option<String>,
        limit: u32,
    ) -> AdministrationResult<Page<Entity>> {
        self.select(EntitySelection::Page { kind, linked_to, after, limit }).await
    }

    /// Returns all pages of [`Self::list`].
    pub async fn all(&self, kind: EntityKind, linked_to: Option<EntityId>) -> AdministrationResult<Vec<Entity>> {
        Pages::new(|entity: &Entity| entity.record.name.clone(), |after| self.list(kind, linked_to, after, PAGE)).all().await
    }

    /// Returns the policies that every tenant has.
    pub async fn built_in(&self) -> AdministrationResult<Vec<Entity>> {
        self.by_ids(EntityId::built_in().map(|(id, _)| id).collect()).await
    }

    /// Creates an entity from a record and edits of it, in one commit.
    pub async fn create(&self, author: &Author, mut record: EntityRecord, edits: &[Edit]) -> AdministrationResult<Entity> {
        let now = record.created;
        self.apply(&mut record, edits, now).await?;
        let id = self.commit(author, None, Some(&record)).await?.ok_or_else(|| changing(record.kind, &record.name))?;
        Ok(Entity { id, record, incoming_links: 0, names: UserNamesRecord::default() })
    }

    /// Applies all edits to an entity in one commit, or none.
    pub async fn edit(
        &self,
        author: &Author,
        kind: EntityKind,
        name: &str,
        edits: &[Edit],
        now: WallTime,
    ) -> AdministrationResult<Entity> {
        self.edit_if(author, kind, name, edits, now, |_| true).await
    }

    /// Like [`Self::edit`], if the entity is as expected. Errors: [`StoreError::PreconditionFailed`].
    pub async fn edit_if(
        &self,
        author: &Author,
        kind: EntityKind,
        name: &str,
        edits: &[Edit],
        now: WallTime,
        is_expected: impl Fn(&EntityRecord) -> bool,
    ) -> AdministrationResult<Entity> {
        retry_on_conflict(|| async {
            let old = self.find(kind, name).await?;
            if !is_expected(&old.record) {
                return Err(StoreError::PreconditionFailed.into());
            }
            let mut record = old.record.clone();
            self.apply(&mut record, edits, now).await?;
            if edits.iter().any(|edit| matches!(edit, Edit::Enable(_))) {
                self.set_disabled_by_import(author, &old, None).await?;
            }
            let is_done = record == old.record || self.commit(author, Some(&old), Some(&record)).await?.is_some();
            Ok(if is_done { Some(Entity { record, ..old }) } else { None })
        })
        .await
    }

    /// Records since when an import has disabled a user. With `None`, no sync may enable the user (K6).
    pub async fn set_disabled_by_import(
        &self,
        author: &Author,
        user: &Entity,
        disabled: Option<WallTime>,
    ) -> AdministrationResult<()> {
        if user.record.source.is_none() || user.record.kind != EntityKind::User {
            return Ok(());
        }
        let derive = |old: Option<_>| AdministrationResult::Ok(disabled.map(|since| old.unwrap_or(DisabledUserRecord { since })));
        self.store.update_setting(author, &DisabledUserRecord::name(self.tenant, user.id), derive).await.map(drop)
    }

    /// Returns those of the `users` that are disabled, and not by an import. No sync may enable them.
    pub async fn disabled_by_administrator<'e>(&self, users: Vec<&'e Entity>) -> AdministrationResult<Vec<&'e Entity>> {
        let records = self.store.all_settings::<DisabledUserRecord>(&DisabledUserRecord::prefix(self.tenant)).await?;
        let names: BTreeSet<_> = records.into_iter().map(|(name, _)| name).collect();
        let is_held = |user: &&Entity| !user.record.enabled && !names.contains(&DisabledUserRecord::name(self.tenant, user.id));
        Ok(users.into_iter().filter(is_held).collect())
    }

    /// Returns these users with their groups, and the policies of both.
    pub(super) async fn with_links(&self, users: Vec<EntityId>) -> AdministrationResult<BTreeMap<EntityId, Entity>> {
        let mut all = BTreeMap::new();
        let mut missing = users;
        while !missing.is_empty() {
            let found = self.by_ids(missing).await?;
            let links: BTreeSet<_> = found.iter().flat_map(|entity| &entity.record.links).map(|(_, id)| *id).collect();
            all.extend(found.into_iter().map(|entity| (entity.id, entity)));
            missing = links.into_iter().filter(|id| !all.contains_key(id)).collect();
        }
        Ok(all)
    }

    /// Builds one user from the result of [`Self::with_links`].
    pub(super) async fn user_among(
        &self,
        id: EntityId,
        all: &BTreeMap<EntityId, Entity>,
    ) -> AdministrationResult<Option<Arc<User>>> {
        let mut own = Vec::from_iter(all.get(&id).cloned());
        for kind in [EntityKind::Group, EntityKind::Policy] {
            let ids: BTreeSet<_> = own.iter().flat_map(|entity| entity.record.linked(kind)).collect();
            own.extend(ids.iter().filter_map(|id| all.get(id).cloned()));
        }
        Ok(self.store.settings.user(&self.store.core, self.tenant, &own).await?)
    }

    /// Validates edits, and changes nothing.
    pub async fn check_edits(&self, kind: EntityKind, name: &str, edits: &[Edit], now: WallTime) -> AdministrationResult<()> {
        let old = self.find(kind, name).await?;
        let mut record = old.record.clone();
        self.apply(&mut record, edits, now).await?;
        check_limits(&record)
    }

    /// Replaces an entity, or with `None` deletes it, if it is still as it was read.
    pub async fn replace(&self, author: &Author, old: &Entity, new: Option<&EntityRecord>) -> AdministrationResult<()> {
        self.commit(author, Some(old), new).await?.ok_or_else(|| changing(old.record.kind, &old.record.name))?;
        if new.is_none() {
            self.set_disabled_by_import(author, old, None).await?;
        }
        Ok(())
    }

    /// Creates, replaces or deletes an entity, and returns its ID. Returns `None` if the entity or the target of a link has
    /// changed since it was read.
    async fn commit(
        &self,
        author: &Author,
        old: Option<&Entity>,
        new: Option<&EntityRecord>,
    ) -> AdministrationResult<Option<EntityId>> {
        let Some(EntityRecord { kind, name, .. }) = new.or(old.map(|old| &old.record)) else { return Ok(None) };
        if old.is_some_and(|old| old.id.is_built_in()) {
            return Err(Refusal::Invalid.because(format!("The policy {name} is built in, and cannot be changed.")));
        }
        self.admit(author, old, new).await?;
        if let Some(new) = new {
            check_limits(new)?;
        }
        // The console sessions of a disabled user must not return when the user is enabled.
        if let Some(user) = old
            && !user.record.enabled
            && new.is_some_and(|new| new.enabled)
        {
            for key in self.keys(user.id).await? {
                self.store.end_sessions_of_key(&key.access_key_id).await?;
            }
        }
        let request = ChangeEntity { tenant: self.tenant, old: old.map(|old| (old.id, old.record.clone())), new: new.cloned() };
        let _changing = self.store.settings.changing(Subject::Tenant(self.tenant));
        match self.store.core.with_retries(|catalog| author.commits(catalog).change_entity(request.clone())).await {
            Ok(id) => Ok(Some(id)),
            Err(CatalogError::PreconditionFailed) => Ok(None),
            Err(error) => Err(commit_error(error, *kind, name)),
        }
    }

    /// Returns all keys of a user, by ID.
    pub async fn keys(&self, user: EntityId) -> AdministrationResult<Vec<AccessKeyInfo>> {
        let limit = u32::try_from(USER_KEYS_MAX).unwrap_or(u32::MAX);
        Ok(self.store.list_access_keys(KeysOf::User(self.tenant, user), None, limit).await?.entries)
    }

    /// Returns a key of a user of this tenant. Any other key is reported as missing.
    pub async fn key(&self, id: &str) -> AdministrationResult<AccessKeyInfo> {
        let found = self.store.access_key_info(id).await?.filter(|key| key.tenant == self.tenant && key.user.is_some());
        found.ok_or_else(|| missing_key(id))
    }

    /// Creates a key that has all permissions of a user.
    pub async fn create_key(
        &self,
        author: &Author,
        user: &Entity,
        creator: String,
    ) -> AdministrationResult<(AccessKeyInfo, Credentials)> {
        self.admit_key(author, true).await?;
        if user.incoming_links >= USER_KEYS_MAX {
            return Err(Refusal::Limit.because(format!("A user can have {USER_KEYS_MAX} access keys.")));
        }
        let origin = KeyOrigin { creator: Some(creator), owner: Some(KeyOwner::User(user.id)), ..KeyOrigin::default() };
        let account = user.record.account;
        let details = KeyDetails { origin, ..KeyDetails::default() };
        let key = NewAccessKey { account, grants: Vec::new(), expires: None, description: String::new(), details };
        let credentials = Credentials::generate(&*self.store.core.random);
        Ok((self.store.import_access_key(author, key, &credentials).await?, credentials))
    }

    /// Returns a stand-in for the keys of a user. It signs nothing. It gets the same access decisions as a real key of that user
    /// gets while the user is enabled.
    pub async fn key_like_those_of(&self, name: &str) -> AdministrationResult<AccessKey> {
        let mut all = vec![self.find(EntityKind::User, name).await?];
        all[0].record.enabled = true;
        for kind in [EntityKind::Group, EntityKind::Policy] {
            let ids: std::collections::BTreeSet<_> = all.iter().flat_map(|entity| entity.record.linked(kind)).collect();
            all.extend(self.by_ids(ids.into_iter().collect()).await?);
        }
        let account = self.store.account(all[0].record.account).await?.ok_or_else(|| AdministrationError::missing("account"))?;
        let user = self.store.settings.user(&self.store.core, self.tenant, &all).await?;
        let tenant_name = self.tenant_name().await?.into();
        Ok(AccessKey { tenant_name, user, ..AccessKey::new("", "", self.tenant, account.id, &account.name, Vec::new()) })
    }

    /// Enables or disables a key of this tenant.
    pub async fn set_key_state(
        &self,
        author: &Author,
        key: &AccessKeyInfo,
        enabled: bool,
        is_by_owner: bool,
    ) -> AdministrationResult<AccessKeyInfo> {
        let request = UpdateAccessKey { enabled: Some(enabled), is_by_owner, ..UpdateAccessKey::of(&key.access_key_id) };
        self.change_key_state(author, key, request).await
    }

    pub(super) async fn change_key_state(
        &self,
        author: &Author,
        key: &AccessKeyInfo,
        request: UpdateAccessKey,
    ) -> AdministrationResult<AccessKeyInfo> {
        let enabled = request.enabled == Some(true);
        self.admit_key(author, enabled).await?;
        if enabled && !key.enabled {
            self.store.end_sessions_of_key(&key.access_key_id).await?;
        }
        self.store.set_key_state(author, request).await
    }

    /// Deletes all keys of a user.
    pub async fn delete_keys(&self, author: &Author, user: EntityId) -> AdministrationResult<()> {
        for key in self.keys(user).await? {
            self.delete_key(author, &key).await?;
        }
        Ok(())
    }

    /// Deletes a key that [`Self::key`] has returned.
    pub async fn delete_key(&self, author: &Author, key: &AccessKeyInfo) -> AdministrationResult<()> {
        self.store.revoke_access_key(author, &key.access_key_id).await
    }
}

/// The error for a key that does not exist, or that the caller may not know of.
#[must_use]
pub fn missing_key(id: &str) -> AdministrationError {
    Refusal::Missing.because(format!("The access key with ID {id:.128} cannot be found."))
}

/// Explains why the catalog has refused the change of an entity.
fn commit_error(error: CatalogError, kind: EntityKind, name: &str) -> AdministrationError {
    match error {
        CatalogError::Exists("access key") => {
            Refusal::Exists.because(format!("{name} is the ID of an access key, so policies would take the user for it."))
        }
        CatalogError::Exists(_) => Refusal::Exists.because(format!("A {kind} with name {name} already exists.")),
        CatalogError::InUse(_) => Refusal::InUse.because(match kind {
            EntityKind::User => format!("The user {name} has access keys. Delete them first."),
            EntityKind::Group => format!("The group {name} has users. Remove them first."),
            EntityKind::Policy => format!("The policy {name} is attached to users or groups. Detach it first."),
        }),
        CatalogError::QuotaExceeded => {
            Refusal::Limit.because(format!("The tenant has {} of this kind ({kind}), which is the limit.", kind.count_max()))
        }
        error => error.into(),
    }
}

fn changing(kind: EntityKind, name: &str) -> AdministrationError {
    Refusal::Concurrent.because(format!("Another request has changed the {kind} {name} or what it refers to. Try again."))
}
