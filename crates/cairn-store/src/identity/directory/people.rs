//! Keeps, lists and removes the records of people who use single sign-on (ADR 55).

use std::collections::BTreeSet;

use cairn_types::TenantId;
use cairn_types::codec::Record as _;
use cairn_types::records::{PeopleRecordedRecord, PersonRecord, SignOnDeadlineRecord};

use super::keys::is_root;
use super::{Actor, Directory, selected_tenant};
use crate::administration::{AccessKeyInfo, AdministrationResult};
use crate::api::{Author, SettingCondition, StoreError, StoreSettings as _, retry_on_conflict, unless_conflict};
use crate::entities::Refusal;
use crate::store::Store;

/// A person's role in a tenant, or as a store administrator.
#[derive(Debug, Clone)]
pub struct Person {
    /// `None` for the store.
    pub tenant: Option<TenantId>,
    /// Their record there.
    pub record: PersonRecord,
}

/// What the removal of a person has done with keys.
#[derive(Debug, Clone, Default)]
pub struct RemovedPerson {
    /// The person's ID.
    pub id: String,
    /// The IDs of the revoked keys.
    pub revoked: Vec<String>,
    /// The keys that they have created for other accounts, directly or with another key. These still work.
    pub made_for_others: Vec<AccessKeyInfo>,
    /// The keys of their account that have no creator. These still work.
    pub of_unknown_creator: Vec<AccessKeyInfo>,
}

/// Whether an account has the form of a person's: `NAME~HASH`.
pub(super) fn is_person(account_name: &str) -> bool {
    account_name.rsplit_once('~').is_some_and(|(_, hash)| hash.len() == 16 && hash.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// Reads a record from the catalog. The cache may have an older time of the last sign-on.
pub(super) async fn read(store: &Store, name: &str) -> AdministrationResult<Option<PersonRecord>> {
    let mut page = store.list_settings::<PersonRecord>(name, None, 1).await?;
    Ok(page.entries.pop().filter(|(found, _)| found == name).map(|(_, record)| record))
}

/// Replaces a record with what `change` makes of it, unless that is `None`. Returns the result of `change`.
pub(super) async fn change(
    author: &Author,
    store: &Store,
    name: &str,
    change: impl Fn(Option<PersonRecord>) -> Option<PersonRecord>,
) -> AdministrationResult<Option<PersonRecord>> {
    retry_on_conflict(|| async {
        let old = read(store, name).await?;
        let condition = old.as_ref().map_or(SettingCondition::Absent, |old| SettingCondition::Equals(old.encode()));
        let Some(new) = change(old) else { return Ok(Some(None)) };
        Ok(unless_conflict(store.put_setting(author, name, &new, condition).await)?.map(|()| Some(new)))
    })
    .await
}

/// The records of one tenant, or all. Each has its name, which [`tenant_of`] reads.
async fn records(store: &Store, tenant: Option<TenantId>) -> AdministrationResult<Vec<(String, PersonRecord)>> {
    Ok(store.all_settings(&prefix(tenant)).await?)
}

fn prefix(tenant: Option<TenantId>) -> String {
    tenant.map_or_default(|tenant| PersonRecord::name(Some(tenant), ""))
}

fn tenant_of(name: &str) -> Option<TenantId> {
    name.split_once('/')?.0.parse().ok().map(TenantId)
}

/// Returns all records of the one person who has this ID or name.
async fn find(store: &Store, wanted: &str, only: Option<TenantId>) -> AdministrationResult<Vec<(String, PersonRecord)>> {
    let mut candidates = records(store, only).await?;
    let is_wanted =
        |record: &PersonRecord| record.id == wanted || record.id.rsplit_once('~').is_some_and(|(name, _)| name == wanted);
    let matching: BTreeSet<_> = candidates.iter().filter(|(_, record)| is_wanted(record)).map(|(name, _)| name.clone()).collect();
    // Each record forms a group with the records that it links to. The largest group that contains a match has all of the
    // person's records. A match outside that group is another person.
    let groups = candidates.iter().map(|(name, record)| linked_names(name, record));
    let Some(own_names) = groups.filter(|group| !group.is_disjoint(&matching)).max_by_key(BTreeSet::len) else {
        return Err(Refusal::Missing.because(format!("there is no person {wanted:?}; see `cairn admin person list`")));
    };
    if !matching.is_subset(&own_names) {
        let message = format!("several people are named {wanted:?}; give the whole ID from `cairn admin person list`");
        return Err(Refusal::Invalid.because(message));
    }
    candidates.retain(|(name, _)| own_names.contains(name));
    Ok(candidates)
}

/// The name of a record and, if it is a record for the store, the names of the same person's records in tenants.
fn linked_names(name: &str, record: &PersonRecord) -> BTreeSet<String> {
    let in_tenants = record.tenants.iter().map(|(tenant, id)| PersonRecord::name(Some(*tenant), id));
    in_tenants.chain([name.to_owned()]).collect()
}

impl Directory {
    /// Returns the people on one page of the records of a tenant or of all, and where the next page starts.
    pub async fn list_people(
        &self,
        tenant: Option<&str>,
        after: Option<String>,
        limit: u32,
    ) -> AdministrationResult<(Vec<Person>, Option<String>)> {
        let only = selected_tenant(&self.store, tenant).await?.map(|tenant| tenant.id);
        self.record_older_people().await?;
        let page = self.store.list_settings::<PersonRecord>(&prefix(only), after, limit).await?;
        let next = page.next_after().map(|(name, _)| name.clone());
        let has_role = |Person { tenant, record }: &Person| match tenant {
            Some(_) => record.removed.is_none() || record.last_sign_on.is_some(),
            None => record.is_store_administrator,
        };
        let people = page.entries.into_iter().map(|(name, record)| Person { tenant: tenant_of(&name), record });
        Ok((people.filter(has_role).collect(), next))
    }

    /// Returns a person's record in a tenant or the store, within the staleness limit of rule R3.
    pub async fn person(&self, tenant: Option<TenantId>, id: &str) -> Result<Option<PersonRecord>, StoreError> {
        self.store.setting(&PersonRecord::name(tenant, id)).await
    }

    /// Removes the person with this ID or name. It can be repeated, after an interruption or to see the remaining keys again.
    pub async fn remove_person(
        &self,
        author: &Author,
        wanted: &str,
        tenant: Option<&str>,
        actor: &Actor,
    ) -> AdministrationResult<RemovedPerson> {
        let store = &self.store;
        let now = self.wall_time();
        let is_confined = actor.is_confined();
        let only = selected_tenant(store, tenant).await?.map(|tenant| tenant.id);
        self.record_older_people().await?;
        let own = find(store, wanted, only).await?;
        if is_confined && own.iter().any(|(_, record)| record.is_store_administrator) {
            return Err(Refusal::Forbidden.because("only a store administrator may remove a store administrator"));
        }
        // Clearing the role ends all of the person's sessions and keys at once (K4).
        for (name, _) in &own {
            let cleared =
                |old| PersonRecord { access: None, is_store_administrator: false, removed: Some(now), last_sign_on: None, ..old };
            change(author, store, name, |old| old.map(cleared)).await?;
        }
        let mut keys = self.all_keys(only).await?;
        if is_confined {
            keys.retain(|key| !is_root(key));
        }
        self.revoke_own_keys(author, &own, keys).await
    }

    /// Revokes those of `keys` that belong to the person with the records `own`, and reports the related keys that still work.
    async fn revoke_own_keys(
        &self,
        author: &Author,
        own: &[(String, PersonRecord)],
        keys: Vec<AccessKeyInfo>,
    ) -> AdministrationResult<RemovedPerson> {
        let is_theirs = |id: Option<&str>| own.iter().any(|(_, record)| Some(record.id.as_str()) == id);
        let id = own.first().map_or_default(|(_, record)| record.id.clone());
        let mut removed = RemovedPerson { id, ..RemovedPerson::default() };
        // A key that was created with another key has `key ID` as its creator.
        let made = keys.iter().filter(|key| is_theirs(key.details.origin.creator.as_deref()));
        let through_keys: BTreeSet<_> = made.map(|key| Some(format!("key {}", key.access_key_id))).collect();
        for key in keys {
            let origin = &key.details.origin;
            let is_session = key.access_key_id == key.account_name && is_theirs(Some(&key.account_name));
            if is_session && !key.enabled {
                // A disabled session key stays, because it keeps the person from signing on.
            } else if is_session || is_theirs(origin.person()) {
                self.ensure_revoked(author, &key.access_key_id).await?;
                removed.revoked.push(key.access_key_id);
            } else if is_theirs(origin.creator.as_deref()) || through_keys.contains(&origin.creator) {
                removed.made_for_others.push(key);
            } else if origin.creator.is_none() && is_theirs(Some(&key.account_name)) {
                removed.of_unknown_creator.push(key);
            }
        }
        Ok(removed)
    }

    /// Gives a record to each person from before store format 4, who has only an account. It scans the accounts once in the
    /// life of a store.
    pub(super) async fn record_older_people(&self) -> AdministrationResult<()> {
        let store = &self.store;
        if store.setting::<PeopleRecordedRecord>("").await?.is_some() {
            return Ok(());
        }
        let mut accounts = store.accounts_where(None, |account| is_person(&account.name)).await?;
        // Of two accounts with one hash, the oldest counts.
        accounts.sort_by_key(|account| account.created_ms);
        for account in accounts {
            let session_key = store.access_key_info(&account.name).await?.filter(|key| key.account == account.id);
            let access = session_key.and_then(|key| Some(key.grants.first()?.access));
            let record = PersonRecord { id: account.name, account: Some(account.id), access, ..PersonRecord::default() };
            change(Author::SETUP, store, &PersonRecord::name(Some(account.tenant), &record.id), |old| {
                if old.is_none() { Some(record.clone()) } else { None }
            })
            .await?;
        }
        Ok(store.put_setting(Author::SETUP, "", &PeopleRecordedRecord { time: self.wall_time() }, SettingCondition::None).await?)
    }

    /// Deletes the records of a tenant that was deleted.
    pub(super) async fn forget_people(&self, author: &Author, tenant: TenantId) -> AdministrationResult<()> {
        for (name, _) in self.store.all_settings::<SignOnDeadlineRecord>(&prefix(Some(tenant))).await? {
            self.store.delete_setting::<SignOnDeadlineRecord>(author, &name, SettingCondition::None).await?;
        }
        for (name, _) in records(&self.store, Some(tenant)).await? {
            self.store.delete_setting::<PersonRecord>(author, &name, SettingCondition::None).await?;
        }
        Ok(())
    }
}
