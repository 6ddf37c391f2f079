//! Keeps, lists and removes the records of people who use single sign-on (ADR 55).

use std::collections::BTreeSet;

use cairn_admin_api::{self as api, FailureCode, List, RemovedPerson, TenantFilter, endpoints};
use cairn_store::Store;
use cairn_store::administration::AdministrationError;
use cairn_store::api::{SettingCondition, StoreError, StoreSettings as _};
use cairn_types::TenantId;
use cairn_types::codec::Record as _;
use cairn_types::records::{PeopleRecordedRecord, PersonRecord};

use super::directory::{TenantNames, accounts_where, all_settings, iso8601, selected_tenant, wall_time};
use super::keys::{self, Names, shown_access};
use crate::Database;
use crate::error::{ApiError, ApiResult};
use crate::router::Routes;

const ATTEMPTS_MAX: usize = 16;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(async |context, endpoints::ListPeople(query)| list(&context.database()?.store, query).await).on(
        async |context, endpoints::RemovePerson(id, query)| {
            remove(context.database()?, &id, query.tenant.as_deref(), context.caller.is_confined()).await
        },
    )
}

/// Whether an account has the form of a person's: `NAME~HASH`.
pub(super) fn is_person(account_name: &str) -> bool {
    account_name.rsplit_once('~').is_some_and(|(_, hash)| hash.len() == 16 && hash.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// Reads a record from the catalog. The cache may have an older time of the last sign-on.
pub(super) async fn read(store: &Store, name: &str) -> ApiResult<Option<PersonRecord>> {
    let mut page = store.list_settings::<PersonRecord>(name, None, 1).await?;
    Ok(page.entries.pop().filter(|(found, _)| found == name).map(|(_, record)| record))
}

/// Replaces a record with what `change` makes of it, unless that is `None`. Returns the result of `change`.
pub(super) async fn change(
    store: &Store,
    name: &str,
    change: impl Fn(Option<PersonRecord>) -> Option<PersonRecord>,
) -> ApiResult<Option<PersonRecord>> {
    for _ in 0..ATTEMPTS_MAX {
        let old = read(store, name).await?;
        let condition = old.as_ref().map_or(SettingCondition::Absent, |old| SettingCondition::Equals(old.encode()));
        let Some(new) = change(old) else { return Ok(None) };
        match store.put_setting(name, &new, condition).await {
            Err(StoreError::PreconditionFailed) => {}
            outcome => return Ok(outcome.map(|()| Some(new))?),
        }
    }
    Err(ApiError::unavailable("other requests keep changing this person; try again"))
}

/// The records of one tenant, or all. Each has its name, which [`tenant_of`] reads.
async fn records(store: &Store, tenant: Option<TenantId>) -> ApiResult<Vec<(String, PersonRecord)>> {
    all_settings(store, &prefix(tenant)).await
}

fn prefix(tenant: Option<TenantId>) -> String {
    tenant.map(|tenant| PersonRecord::name(Some(tenant), "")).unwrap_or_default()
}

fn tenant_of(name: &str) -> Option<TenantId> {
    name.split_once('/')?.0.parse().ok().map(TenantId)
}

/// Gives a record to each person who has only an account. It scans the accounts once in the life of a store.
pub(super) async fn record_older_people(store: &Store) -> ApiResult<()> {
    if store.setting::<PeopleRecordedRecord>("").await?.is_some() {
        return Ok(());
    }
    let mut accounts = accounts_where(store, |account| is_person(&account.name)).await?;
    // Of two accounts with one hash, the oldest counts.
    accounts.sort_by_key(|account| account.created_ms);
    for account in accounts {
        let session_key = store.access_key_info(&account.name).await?.filter(|key| key.account == account.id);
        let access = session_key.and_then(|key| Some(key.grants.first()?.access));
        let record = PersonRecord { id: account.name, account: Some(account.id), access, ..PersonRecord::default() };
        change(store, &PersonRecord::name(Some(account.tenant), &record.id), |old| old.is_none().then(|| record.clone())).await?;
    }
    Ok(store.put_setting("", &PeopleRecordedRecord { time: wall_time() }, SettingCondition::None).await?)
}

/// Deletes the records of a tenant that was deleted.
pub(crate) async fn forget_tenant(store: &Store, tenant: TenantId) -> ApiResult<()> {
    for (name, _) in records(store, Some(tenant)).await? {
        store.delete_setting::<PersonRecord>(&name, SettingCondition::None).await?;
    }
    Ok(())
}

async fn list(store: &Store, filter: TenantFilter) -> ApiResult<List<api::Person>> {
    let only = selected_tenant(store, filter.tenant.as_deref()).await?.map(|tenant| tenant.id);
    record_older_people(store).await?;
    let page = store.list_settings::<PersonRecord>(&prefix(only), filter.after, filter.limit.0).await?;
    let next = page.entries.last().filter(|_| page.is_truncated).map(|(name, _)| name.clone());
    let (mut names, mut items) = (TenantNames::default(), Vec::new());
    for (name, record) in page.entries {
        let is_removed = record.removed.is_some() && record.last_sign_on.is_none();
        let tenant = match tenant_of(&name) {
            Some(tenant) if !is_removed => Some(names.name(store, tenant).await?),
            None if record.is_store_administrator => None,
            _ => continue,
        };
        let (access, last_sign_on) = (record.access.map(shown_access), record.last_sign_on.map(|time| iso8601(time.0)));
        items.push(api::Person {
            id: record.id,
            tenant,
            access,
            store_administrator: record.is_store_administrator,
            last_sign_on,
        });
    }
    Ok(List { items, next })
}

/// Revokes a key that may be gone already.
pub(crate) async fn revoke(store: &Store, id: &str) -> ApiResult<()> {
    match store.revoke_access_key(id).await {
        Err(AdministrationError::NotFound(_)) => Ok(()),
        outcome => Ok(outcome?),
    }
}

/// Returns all records of the one person who has this ID or name.
async fn find(store: &Store, wanted: &str, only: Option<TenantId>) -> ApiResult<Vec<(String, PersonRecord)>> {
    let mut all = records(store, only).await?;
    let is_named =
        |record: &PersonRecord| record.id == wanted || record.id.rsplit_once('~').is_some_and(|(name, _)| name == wanted);
    let named: BTreeSet<_> = all.iter().filter(|(_, record)| is_named(record)).map(|(name, _)| name.clone()).collect();
    // A record for the store joins those of one person.
    let of_person = |(name, record): &(String, PersonRecord)| -> BTreeSet<String> {
        record.tenants.iter().map(|(tenant, id)| PersonRecord::name(Some(*tenant), id)).chain([name.clone()]).collect()
    };
    let Some(own) = all.iter().map(of_person).filter(|own| !own.is_disjoint(&named)).max_by_key(BTreeSet::len) else {
        return Err(ApiError::not_found(format!("there is no person {wanted:?}; see `cairn admin person list`")));
    };
    if !named.is_subset(&own) {
        let message = format!("several people are named {wanted:?}; give the whole ID from `cairn admin person list`");
        return Err(ApiError::new(FailureCode::Invalid, message));
    }
    all.retain(|(name, _)| own.contains(name));
    Ok(all)
}

/// It can be repeated, after an interruption or to see the remaining keys again.
async fn remove(database: &Database, wanted: &str, tenant: Option<&str>, is_confined: bool) -> ApiResult<RemovedPerson> {
    let (store, now) = (&database.store, wall_time());
    let only = selected_tenant(store, tenant).await?.map(|tenant| tenant.id);
    record_older_people(store).await?;
    let own = find(store, wanted, only).await?;
    if is_confined && own.iter().any(|(_, record)| record.is_store_administrator) {
        return Err(ApiError::new(FailureCode::Forbidden, "only a store administrator may remove a store administrator"));
    }
    // This ends all their sessions and keys at once (K4).
    for (name, _) in &own {
        let cleared =
            |old| PersonRecord { access: None, is_store_administrator: false, removed: Some(now), last_sign_on: None, ..old };
        change(store, name, |old| old.map(cleared)).await?;
    }
    let is_theirs = |id: Option<&str>| own.iter().any(|(_, record)| Some(record.id.as_str()) == id);
    let id = own.first().map(|(_, record)| record.id.clone()).unwrap_or_default();
    let (mut removed, mut names) = (RemovedPerson { id, ..RemovedPerson::default() }, Names::default());
    let mut all = keys::all(database, only).await?;
    all.retain(|key| !(is_confined && keys::is_root(key)));
    let made = all.iter().filter(|key| is_theirs(key.details.origin.creator.as_deref()));
    let through_keys: BTreeSet<_> = made.map(|key| Some(format!("key {}", key.access_key_id))).collect();
    for key in all {
        let (origin, is_session) =
            (&key.details.origin, key.access_key_id == key.account_name && is_theirs(Some(&key.account_name)));
        if is_session && !key.enabled {
            // It keeps the person from signing on.
        } else if is_session || is_theirs(origin.person()) {
            revoke(store, &key.access_key_id).await?;
            removed.revoked.push(key.access_key_id);
        } else if is_theirs(origin.creator.as_deref()) || through_keys.contains(&origin.creator) {
            removed.made_for_others.push(names.key(database, key).await?);
        } else if origin.creator.is_none() && is_theirs(Some(&key.account_name)) {
            removed.of_unknown_creator.push(names.key(database, key).await?);
        }
    }
    Ok(removed)
}
