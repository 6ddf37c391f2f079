//! Users, groups and managed policies, with their indexes (ADR 55). No link ever leads to an entity that does not exist.

use std::collections::BTreeSet;

use bytes::Bytes;
use cairn_types::records::{
    AccessKeyRecord, EntityId, EntityKind, EntityRecord, Kind, OfStore, Registered, ReleasedNamesRecord, UserNamesRecord,
};
use cairn_types::{AccountId, TenantId};

use super::directory::{account, page};
use super::reader::{StateReader, record};
use super::tables::{ACCESS_KEYS, ENTITIES, Key, META_GENERATION, STORE_SETTINGS, number_value, read_number, store_setting_key};
use super::transaction::Transaction;
use crate::{CatalogError, CatalogResult, ChangeEntity, EntitySelection, FindEntities, FoundEntity, Page, USER_KEYS_MAX};

const RELEASED_NAMES: Kind = <ReleasedNamesRecord as Registered<OfStore>>::KIND;

/// The second part of a row's key, after the tenant. These numbers are stored.
#[derive(Clone, Copy)]
enum Section {
    /// `entity` → its record.
    Record = 0,
    /// `(kind, name in lower case)` → entity.
    Name = 1,
    /// `(target, kind, name in lower case)` → the entity that links to the target.
    Link = 2,
    /// `(user, access key id)` → nothing.
    UserKey = 3,
    /// `(account, entity)` → entity.
    Account = 4,
    /// `entity` → the number of links to it, and `kind` → the number of entities. A count of 0 has no row.
    Count = 5,
    /// `user` → the names that it has had. A record with the default value has no row.
    Names = 6,
}

fn section(tenant: TenantId, section: Section) -> Key {
    Key::number(tenant.0).then(&[section as u8])
}

fn row(tenant: TenantId, of: Section, id: EntityId) -> Bytes {
    section(tenant, of).then_number(id.0).bytes()
}

/// The index of all entities of a kind, or of those that link to a target.
fn index(tenant: TenantId, kind: EntityKind, target: Option<EntityId>) -> Key {
    let start = match target {
        Some(target) => section(tenant, Section::Link).then_number(target.0),
        None => section(tenant, Section::Name),
    };
    start.then(&[kind as u8])
}

fn index_row(tenant: TenantId, kind: EntityKind, target: Option<EntityId>, name: &str) -> Bytes {
    index(tenant, kind, target).then(name.to_ascii_lowercase().as_bytes()).bytes()
}

/// The prefix of the rows of a user's keys.
pub(super) fn keys_of(tenant: TenantId, user: EntityId) -> Bytes {
    row(tenant, Section::UserKey, user)
}

/// The prefix of the rows of an account's entities.
pub(super) fn of_account(tenant: TenantId, account: AccountId) -> Bytes {
    section(tenant, Section::Account).then(&account.0).bytes()
}

fn number(reader: &(impl StateReader + ?Sized), key: &[u8]) -> CatalogResult<Option<u64>> {
    reader.get(ENTITIES, key)?.map(|value| read_number(&value)).transpose()
}

fn find(reader: &(impl StateReader + ?Sized), tenant: TenantId, id: EntityId) -> CatalogResult<Option<FoundEntity>> {
    // Every read is attempted before an error is returned, so that PostgreSQL fetches all missing rows in one round trip.
    let names = record(reader, ENTITIES, &row(tenant, Section::Names, id));
    let record = match EntityRecord::built_in(id) {
        Some(built_in) => Ok(Some(built_in)),
        None => record(reader, ENTITIES, &row(tenant, Section::Record, id)),
    };
    let incoming_links = number(reader, &row(tenant, Section::Count, id))?.unwrap_or(0);
    let names = names?.unwrap_or_default();
    Ok(record?.map(|record| FoundEntity { id, record, incoming_links, names }))
}

/// Reads every entity before it returns an error, so that the round trips to PostgreSQL do not grow with the number of entities.
fn find_all(
    reader: &(impl StateReader + ?Sized),
    tenant: TenantId,
    ids: impl IntoIterator<Item = EntityId>,
) -> CatalogResult<Vec<FoundEntity>> {
    let found: Vec<_> = ids.into_iter().map(|id| find(reader, tenant, id)).collect();
    found.into_iter().filter_map(Result::transpose).collect()
}

fn id_of(
    reader: &(impl StateReader + ?Sized),
    tenant: TenantId,
    kind: EntityKind,
    name: &str,
) -> CatalogResult<Option<EntityId>> {
    match EntityId::built_in().find(|(_, own)| kind == EntityKind::Policy && own.eq_ignore_ascii_case(name)) {
        Some((id, _)) => Ok(Some(id)),
        None => Ok(number(reader, &index_row(tenant, kind, None, name))?.map(EntityId)),
    }
}

pub(super) fn select(reader: &(impl StateReader + ?Sized), request: FindEntities) -> CatalogResult<Page<FoundEntity>> {
    let FindEntities { tenant, selection } = request;
    let ids = match selection {
        EntitySelection::Named(kind, name) => {
            Page { entries: id_of(reader, tenant, kind, &name)?.into_iter().collect(), is_truncated: false }
        }
        EntitySelection::Ids(entries) => Page { entries, is_truncated: false },
        EntitySelection::Page { kind, linked_to, after, limit } => {
            let after = after.map(|name| index_row(tenant, kind, linked_to, &name));
            let read = |_, value: Bytes| Ok(Some(EntityId(read_number(&value)?)));
            page(reader, ENTITIES, &index(tenant, kind, linked_to).bytes(), after.as_deref(), limit, read)?
        }
    };
    Ok(Page { entries: find_all(reader, tenant, ids.entries)?, is_truncated: ids.is_truncated })
}

/// The user of a key, if it has one. With `follows_links`, the user is followed by its groups, and by the policies of the user
/// and of those groups.
pub(super) fn of_key(
    reader: &(impl StateReader + ?Sized),
    key: &AccessKeyRecord,
    follows_links: bool,
) -> CatalogResult<Vec<FoundEntity>> {
    let mut all = Vec::<FoundEntity>::new();
    let mut next = BTreeSet::from_iter(key.details.origin.user());
    while !next.is_empty() {
        let found = find_all(reader, key.tenant, next.iter().copied())?;
        // A missing entity is an error and is not skipped, because a missing policy may have held a Deny.
        if found.len() != next.len() {
            return Err(CatalogError::Corrupt("a key's user, group or policy is missing".to_owned()));
        }
        all.extend(found);
        if !follows_links {
            break;
        }
        let targets = all.iter().flat_map(|entity| &entity.record.links).map(|(_, id)| *id);
        let is_found = |id: EntityId| all.iter().any(|entity| entity.id == id);
        next = targets.filter(|id| !is_found(*id)).collect();
    }
    Ok(all)
}

/// Adds 1 to a count or subtracts it, and returns the result.
fn count(transaction: &mut Transaction<'_>, key: Bytes, is_added: bool) -> CatalogResult<u64> {
    let count = number(transaction, &key)?.unwrap_or(0).saturating_add_signed(if is_added { 1 } else { -1 });
    match count {
        0 => transaction.delete(ENTITIES, key),
        _ => transaction.put(ENTITIES, key, number_value(count)),
    }
    Ok(count)
}

/// Adds or removes an entity with its rows in the indexes and counts.
fn write(
    transaction: &mut Transaction<'_>,
    tenant: TenantId,
    id: EntityId,
    record: &EntityRecord,
    is_added: bool,
) -> CatalogResult<()> {
    let targets = record.links.iter().map(|(_, target)| *target);
    let mut index_keys: Vec<_> =
        targets.clone().map(|target| index_row(tenant, record.kind, Some(target), &record.name)).collect();
    index_keys.push(index_row(tenant, record.kind, None, &record.name));
    index_keys.push(Key::of(&of_account(tenant, record.account)).then_number(id.0).bytes());
    for key in index_keys {
        if is_added {
            transaction.put(ENTITIES, key, number_value(id.0));
        } else {
            transaction.delete(ENTITIES, key);
        }
    }
    for target in targets {
        count(transaction, row(tenant, Section::Count, target), is_added)?;
    }
    let count_of_kind = section(tenant, Section::Count).then(&[record.kind as u8]).bytes();
    if count(transaction, count_of_kind, is_added)? > record.kind.count_max() {
        return Err(CatalogError::QuotaExceeded);
    }
    if is_added {
        transaction.put_record(ENTITIES, row(tenant, Section::Record, id), record);
    } else {
        transaction.delete(ENTITIES, row(tenant, Section::Record, id));
    }
    Ok(())
}

/// Creates an entity (only `new` is set), deletes one (only `old`) or replaces one (both). A replacement removes all rows of the
/// old record and adds those of the new one. `old` must match the stored record.
pub(super) fn change(transaction: &mut Transaction<'_>, request: ChangeEntity) -> CatalogResult<EntityId> {
    let ChangeEntity { tenant, old, new } = request;
    let links = old.iter().map(|(_, old)| old).chain(&new).flat_map(|record| &record.links);
    let targets = find_all(transaction, tenant, links.map(|(_, id)| *id))?;
    let id = match &old {
        None => EntityId(transaction.next_sequence()?),
        Some((id, expected)) => {
            let found = find(transaction, tenant, *id)?.ok_or(CatalogError::PreconditionFailed)?;
            if found.record != *expected || id.is_built_in() {
                return Err(CatalogError::PreconditionFailed);
            }
            let keeps_kind_and_account =
                new.as_ref().is_some_and(|new| new.kind == expected.kind && new.account == expected.account);
            if found.incoming_links > 0 && !keeps_kind_and_account {
                return Err(CatalogError::InUse(expected.kind.noun()));
            }
            write(transaction, tenant, *id, expected, false)?;
            *id
        }
    };
    if let Some(new) = &new {
        let is_valid = |(kind, id): &(EntityKind, EntityId)| {
            // The kinds are ordered policy, group, user. A user therefore links to groups and policies, and a group to policies.
            let may_link = *kind < new.kind;
            may_link && targets.iter().any(|target| target.id == *id && target.record.kind == *kind)
        };
        if !new.links.iter().all(is_valid) {
            return Err(CatalogError::PreconditionFailed);
        }
        check_name(transaction, tenant, id, new)?;
        write(transaction, tenant, id, new, true)?;
    }
    pass_names(transaction, tenant, id, old.as_ref().map(|(_, old)| old), new.as_ref())?;
    transaction.settings_changed()?;
    Ok(id)
}

fn released_names_key(tenant: TenantId) -> Bytes {
    store_setting_key(RELEASED_NAMES.number, &ReleasedNamesRecord::name(tenant))
}

fn user_name(record: Option<&EntityRecord>) -> Option<&str> {
    record.filter(|record| record.kind == EntityKind::User).map(|record| record.name.as_str())
}

/// Records the name that a user releases, and the one that it takes (A7).
fn pass_names(
    transaction: &mut Transaction<'_>,
    tenant: TenantId,
    id: EntityId,
    old: Option<&EntityRecord>,
    new: Option<&EntityRecord>,
) -> CatalogResult<()> {
    let old = user_name(old);
    let new = user_name(new);
    if old == new {
        return Ok(());
    }
    let released_key = released_names_key(tenant);
    let names_key = row(tenant, Section::Names, id);
    let released = record::<ReleasedNamesRecord>(transaction, STORE_SETTINGS, &released_key);
    let mut names = record::<UserNamesRecord>(transaction, ENTITIES, &names_key)?.unwrap_or_default();
    let mut released = released?.unwrap_or_default();
    if let Some(old) = old {
        released.release(&mut names, old, transaction.meta(META_GENERATION)?);
        transaction.put_record(STORE_SETTINGS, released_key, &released);
    }
    match new {
        Some(new) => released.take(&mut names, new),
        None => names = UserNamesRecord::default(),
    }
    if names.former().len() > UserNamesRecord::FORMER_MAX {
        let limit = UserNamesRecord::FORMER_MAX;
        return Err(CatalogError::Refused(format!("a user can be renamed {limit} times; create a new user instead")));
    }
    if names == UserNamesRecord::default() {
        transaction.delete(ENTITIES, names_key);
    } else {
        transaction.put_record(ENTITIES, names_key, &names);
    }
    Ok(())
}

/// Deletes the name clock of a tenant that is deleted.
pub(super) fn forget_names(transaction: &mut Transaction<'_>, tenant: TenantId) {
    transaction.delete(STORE_SETTINGS, released_names_key(tenant));
}

fn check_name(transaction: &Transaction<'_>, tenant: TenantId, id: EntityId, new: &EntityRecord) -> CatalogResult<()> {
    account(transaction, new.account)?.filter(|found| found.record.tenant == tenant).ok_or(CatalogError::NotFound("account"))?;
    if id_of(transaction, tenant, new.kind, &new.name)?.is_some() {
        return Err(CatalogError::Exists(new.kind.noun()));
    }
    // A policy could not tell the user from an access key whose ID is the same as its name (A6).
    let key = record::<AccessKeyRecord>(transaction, ACCESS_KEYS, new.name.as_bytes())?;
    if new.kind == EntityKind::User && key.is_some_and(|key| key.tenant == tenant && key.details.origin.user() != Some(id)) {
        return Err(CatalogError::Exists("access key"));
    }
    Ok(())
}

/// Checks that a new key's ID is not the name of another user in the tenant, and links the key to its own user, if it has one.
pub(super) fn add_key(transaction: &mut Transaction<'_>, id: &str, key: &AccessKeyRecord) -> CatalogResult<()> {
    let tenant = key.tenant;
    let user = key.details.origin.user();
    let namesake = id_of(transaction, tenant, EntityKind::User, id)?.filter(|namesake| Some(*namesake) != user);
    if find_all(transaction, tenant, namesake)?.iter().any(|namesake| namesake.record.name == id) {
        return Err(CatalogError::Refused(format!(
            "the access key ID {id} is the name of a user, which policies would take for it"
        )));
    }
    let Some(user) = user else { return Ok(()) };
    let is_user = |found: &FoundEntity| found.record.kind == EntityKind::User && found.record.account == key.account;
    find(transaction, tenant, user)?.filter(is_user).ok_or(CatalogError::NotFound("user"))?;
    if count(transaction, row(tenant, Section::Count, user), true)? > USER_KEYS_MAX {
        return Err(CatalogError::Refused(format!("a user can have {USER_KEYS_MAX} keys; delete one first")));
    }
    transaction.put(ENTITIES, Key::of(&keys_of(tenant, user)).then(id.as_bytes()).bytes(), Bytes::new());
    Ok(())
}

pub(super) fn remove_key(transaction: &mut Transaction<'_>, id: &str, key: &AccessKeyRecord) -> CatalogResult<()> {
    let Some(user) = key.details.origin.user() else { return Ok(()) };
    transaction.delete(ENTITIES, Key::of(&keys_of(key.tenant, user)).then(id.as_bytes()).bytes());
    count(transaction, row(key.tenant, Section::Count, user), false).map(drop)
}
