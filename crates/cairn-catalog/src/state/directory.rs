//! Tenants, accounts, access keys and buckets.

use std::ops::Bound;

use bytes::Bytes;
use cairn_types::codec::Record;
use cairn_types::{AccountId, BucketId, BucketName, CatalogTime, TenantId};

use super::reader::{StateReader, Table, queue_with_prefix, record, rows_with_prefix};
use super::tables::{
    ACCESS_KEYS, ACCOUNT_BUCKETS, ACCOUNT_KEYS, ACCOUNTS, BUCKET_NAMES, BUCKETS, CURRENT, ENTITIES, HISTORY_STARTS, KEPT,
    KEPT_GAPS, Key, NONCURRENT, RETAINED, TENANT_ACCOUNTS, TENANT_NAMES, TENANTS, UPLOADS, USAGE, account_key, bucket_key,
    bucket_name_key, number_value, prefix_end, read_number, read_retained_key, read_upload_key, tenant_key,
};
use super::transaction::Transaction;
use super::uploads::abandon;
use super::{bucket_config, entities, inventory, key_ends};
use crate::UPLOADS_ABORTED_MAX;
use crate::{
    AdoptTenant, BucketPart, BucketSetting, CatalogError, CatalogResult, ConfigureBucket, CreateAccessKey, CreateAccount,
    CreateBucket, CreateTenant, DeleteAccessKey, DeleteBucket, FoundAccessKey, FoundAccount, FoundBucket, FoundTenant,
    LimitTenant, ListAccessKeys, ListAfter, ListBuckets, Page, RestoreBucket, SetVersioning, TrashBucket, UpdateAccessKey,
};
use cairn_types::records::{
    AccessKeyRecord, AccountRecord, BucketConfig, BucketConfigChange, BucketRecord, BucketTagsRecord, GrantScope, LockRefusal,
    ManifestId, PublicAccessBlock, Quota, Size, TenantRecord, TrashPeriodRecord, Trashed, UsageRecord, Versioning,
};

/// The maximum length of an access key id, in characters (as on AWS).
const ACCESS_KEY_ID_LENGTH_MAX: usize = 128;
/// The maximum length of a display name or description, in bytes.
const TEXT_LENGTH_MAX: usize = 1024;
/// The maximum number of grants of one key.
const GRANTS_MAX: usize = 10_000;

fn check_text(text: &str) -> CatalogResult<()> {
    if text.len() <= TEXT_LENGTH_MAX {
        Ok(())
    } else {
        Err(CatalogError::Refused(format!("a text of {} bytes is too long", text.len())))
    }
}

/// Whether the table has a row with this key prefix.
fn any(reader: &(impl StateReader + ?Sized), table: Table, prefix: &[u8]) -> CatalogResult<bool> {
    queue_with_prefix(reader, table, prefix).next().transpose().map(|row| row.is_some())
}

/// Pages through the rows with `prefix` that follow `after`. `map` turns them into at most `limit` entries.
pub(super) fn page<T>(
    reader: &(impl StateReader + ?Sized),
    table: Table,
    prefix: &[u8],
    after: Option<&[u8]>,
    limit: u32,
    mut map: impl FnMut(Bytes, Bytes) -> CatalogResult<Option<T>>,
) -> CatalogResult<Page<T>> {
    let from = match after {
        Some(after) if after >= prefix => Bound::Excluded(after),
        _ => Bound::Included(prefix),
    };
    let end = prefix_end(prefix);
    let to = end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
    let mut entries = Vec::new();
    for row in reader.range(table, from, to) {
        let (key, value) = row?;
        if entries.len() >= limit as usize {
            return Ok(Page { entries, is_truncated: limit > 0 });
        }
        entries.extend(map(key, value)?);
    }
    Ok(Page { entries, is_truncated: false })
}

// -- tenants --------------------------------------------------------------------------------------------------------------------

pub(super) fn tenant(reader: &(impl StateReader + ?Sized), id: TenantId) -> CatalogResult<Option<FoundTenant>> {
    Ok(record(reader, TENANTS, &tenant_key(id))?.map(|record| FoundTenant { id, record }))
}

pub(super) fn tenant_by_name(reader: &(impl StateReader + ?Sized), name: &str) -> CatalogResult<Option<FoundTenant>> {
    match reader.get(TENANT_NAMES, name.as_bytes())? {
        Some(row) => tenant(reader, TenantId(read_number(&row)?)),
        None => Ok(None),
    }
}

pub(super) fn list_tenants(
    reader: &(impl StateReader + ?Sized),
    request: &ListAfter<TenantId>,
) -> CatalogResult<Page<FoundTenant>> {
    page(reader, TENANTS, &[], request.after.map(tenant_key).as_deref(), request.limit, |key, value| {
        Ok(Some(FoundTenant { id: TenantId(read_number(&key)?), record: TenantRecord::decode(&value)? }))
    })
}

pub(super) fn create_tenant(transaction: &mut Transaction<'_>, request: CreateTenant) -> CatalogResult<FoundTenant> {
    let CreateTenant { name, uid } = request;
    check_text(uid.as_deref().unwrap_or_default())?;
    let name_row = Bytes::copy_from_slice(name.as_str().as_bytes());
    if transaction.get(TENANT_NAMES, &name_row)?.is_some() {
        return Err(CatalogError::Exists("tenant"));
    }
    // The first tenant is the default tenant.
    let id = if any(transaction, TENANTS, &[])? { TenantId(transaction.next_sequence()?) } else { TenantId::DEFAULT };
    let record = TenantRecord { name, uid, created: transaction.now(), buckets_max: None };
    transaction.put_record(TENANTS, tenant_key(id), &record);
    transaction.put(TENANT_NAMES, name_row, number_value(id.0));
    transaction.settings_changed()?;
    Ok(FoundTenant { id, record })
}

pub(super) fn adopt_tenant(transaction: &mut Transaction<'_>, request: AdoptTenant) -> CatalogResult<FoundTenant> {
    check_text(request.uid.as_deref().unwrap_or_default())?;
    change_tenant(transaction, request.tenant, |record| record.uid = request.uid)
}

pub(super) fn limit_tenant(transaction: &mut Transaction<'_>, request: &LimitTenant) -> CatalogResult<FoundTenant> {
    change_tenant(transaction, request.tenant, |record| record.buckets_max = request.buckets_max)
}

fn change_tenant(
    transaction: &mut Transaction<'_>,
    id: TenantId,
    change: impl FnOnce(&mut TenantRecord),
) -> CatalogResult<FoundTenant> {
    let mut found = tenant(transaction, id)?.ok_or(CatalogError::NotFound("tenant"))?;
    change(&mut found.record);
    transaction.put_record(TENANTS, tenant_key(id), &found.record);
    transaction.settings_changed()?;
    Ok(found)
}

/// Checks that the tenant may have another bucket. Buckets in the trash do not count.
fn check_bucket_count(transaction: &Transaction<'_>, tenant: &FoundTenant) -> CatalogResult<()> {
    let Some(buckets_max) = tenant.record.buckets_max else { return Ok(()) };
    let count = usize::try_from(buckets_max).unwrap_or(usize::MAX);
    // Reads no more rows than the limit.
    let existing = rows_with_prefix(transaction, BUCKET_NAMES, &tenant_key(tenant.id)).take(count);
    let existing = existing.collect::<CatalogResult<Vec<_>>>()?.len();
    if existing < count { Ok(()) } else { Err(CatalogError::QuotaExceeded) }
}

pub(super) fn delete_tenant(transaction: &mut Transaction<'_>, id: TenantId) -> CatalogResult<()> {
    let found = tenant(transaction, id)?.ok_or(CatalogError::NotFound("tenant"))?;
    // The default tenant is never deleted, because its id would be assigned again.
    if id == TenantId::DEFAULT
        || any(transaction, BUCKET_NAMES, &tenant_key(id))?
        || any(transaction, TENANT_ACCOUNTS, &tenant_key(id))?
    {
        return Err(CatalogError::InUse("tenant"));
    }
    entities::forget_names(transaction, id);
    transaction.delete(TENANTS, tenant_key(id));
    transaction.delete(TENANT_NAMES, Bytes::copy_from_slice(found.record.name.as_str().as_bytes()));
    transaction.settings_changed()
}

// -- accounts -------------------------------------------------------------------------------------------------------------------

pub(super) fn account(reader: &(impl StateReader + ?Sized), id: AccountId) -> CatalogResult<Option<FoundAccount>> {
    Ok(record(reader, ACCOUNTS, &account_key(id))?.map(|record| FoundAccount { id, record }))
}

fn account_name(reader: &(impl StateReader + ?Sized), id: AccountId) -> CatalogResult<String> {
    Ok(account(reader, id)?.map_or_default(|account| account.record.name))
}

fn tenant_account_key(tenant: TenantId, account: AccountId) -> Bytes {
    Key::number(tenant.0).then(&account.0).bytes()
}

pub(super) fn list_accounts(
    reader: &(impl StateReader + ?Sized),
    request: &ListAfter<AccountId>,
) -> CatalogResult<Page<FoundAccount>> {
    page(reader, ACCOUNTS, &[], request.after.map(account_key).as_deref(), request.limit, |key, value| {
        let id = <[u8; 32]>::try_from(key.as_ref()).map_err(|_| CatalogError::Corrupt("invalid account id".to_owned()))?;
        Ok(Some(FoundAccount { id: AccountId(id), record: AccountRecord::decode(&value)? }))
    })
}

pub(super) fn tenant_accounts(
    reader: &(impl StateReader + ?Sized),
    tenant: TenantId,
    request: &ListAfter<AccountId>,
) -> CatalogResult<Page<FoundAccount>> {
    let after = request.after.map(|after| tenant_account_key(tenant, after));
    let ids = page(reader, TENANT_ACCOUNTS, &tenant_key(tenant), after.as_deref(), request.limit, |key, _| {
        let id = key.last_chunk().ok_or_else(|| CatalogError::Corrupt("invalid account id".to_owned()))?;
        Ok(Some(AccountId(*id)))
    })?;
    // Every account is read before an error is returned, so that the round trips to PostgreSQL do not grow with the page.
    let entries: Vec<_> = ids.entries.into_iter().map(|id| account(reader, id)).collect();
    let entries = entries.into_iter().filter_map(Result::transpose).collect::<CatalogResult<_>>()?;
    Ok(Page { entries, is_truncated: ids.is_truncated })
}

pub(super) fn create_account(transaction: &mut Transaction<'_>, request: CreateAccount) -> CatalogResult<FoundAccount> {
    let CreateAccount { id, tenant: scope, name } = request;
    check_text(&name)?;
    tenant(transaction, scope)?.ok_or(CatalogError::NotFound("tenant"))?;
    if account(transaction, id)?.is_some() {
        return Err(CatalogError::Exists("account"));
    }
    let record = AccountRecord { tenant: scope, name, created: transaction.now() };
    transaction.put_record(ACCOUNTS, account_key(id), &record);
    transaction.put(TENANT_ACCOUNTS, tenant_account_key(scope, id), Bytes::new());
    transaction.settings_changed()?;
    Ok(FoundAccount { id, record })
}

pub(super) fn delete_account(transaction: &mut Transaction<'_>, id: AccountId) -> CatalogResult<()> {
    let found = account(transaction, id)?.ok_or(CatalogError::NotFound("account"))?;
    if any(transaction, ACCOUNT_KEYS, &account_key(id))?
        || any(transaction, ACCOUNT_BUCKETS, &account_key(id))?
        || any(transaction, ENTITIES, &entities::of_account(found.record.tenant, id))?
    {
        return Err(CatalogError::InUse("account"));
    }
    transaction.delete(ACCOUNTS, account_key(id));
    transaction.delete(TENANT_ACCOUNTS, tenant_account_key(found.record.tenant, id));
    transaction.settings_changed()
}

// -- access keys ----------------------------------------------------------------------------------------------------------------

fn access_key_row(id: &str) -> Bytes {
    Bytes::copy_from_slice(id.as_bytes())
}

fn account_key_row(account: AccountId, id: &str) -> Bytes {
    Key::of(&account.0).then(id.as_bytes()).bytes()
}

pub(super) fn access_key(reader: &(impl StateReader + ?Sized), id: &str) -> CatalogResult<Option<FoundAccessKey>> {
    read_access_key(reader, id, true)
}

fn read_access_key(reader: &(impl StateReader + ?Sized), id: &str, with_policies: bool) -> CatalogResult<Option<FoundAccessKey>> {
    let Some(record) = record::<AccessKeyRecord>(reader, ACCESS_KEYS, id.as_bytes())? else {
        return Ok(None);
    };
    // Every read is attempted before an error is returned, so that PostgreSQL fetches all missing rows in one round trip.
    let account_name = account_name(reader, record.account);
    let entities = entities::of_key(reader, &record, with_policies);
    let tenant_name = tenant_name(reader, record.tenant)?;
    Ok(Some(FoundAccessKey {
        access_key_id: id.to_owned(),
        record,
        account_name: account_name?,
        tenant_name,
        entities: entities?,
    }))
}

fn tenant_name(reader: &(impl StateReader + ?Sized), id: TenantId) -> CatalogResult<String> {
    Ok(tenant(reader, id)?.map_or_default(|tenant| tenant.record.name.to_string()))
}

pub(super) fn list_access_keys(
    reader: &(impl StateReader + ?Sized),
    request: &ListAccessKeys,
) -> CatalogResult<Page<FoundAccessKey>> {
    let ids = inventory::key_ids(reader, request)?;
    let found = inventory::read_all(ids.entries, |id| read_access_key(reader, &id, false))?;
    Ok(Page { entries: found.into_iter().flatten().collect(), is_truncated: ids.is_truncated })
}

fn check_grants(transaction: &Transaction<'_>, grants: &[cairn_types::records::Grant]) -> CatalogResult<()> {
    if grants.len() > GRANTS_MAX {
        return Err(CatalogError::Refused(format!("a key has {} grants; the limit is {GRANTS_MAX}", grants.len())));
    }
    for grant in grants {
        if let GrantScope::Bucket(bucket) = grant.scope {
            bucket_record(transaction, bucket)?;
        }
    }
    Ok(())
}

pub(super) fn create_access_key(transaction: &mut Transaction<'_>, request: CreateAccessKey) -> CatalogResult<FoundAccessKey> {
    let CreateAccessKey { access_key_id, account: owner, sealed_secret, grants, expires, description, mut details, source } =
        request;
    let visible = !access_key_id.is_empty()
        && access_key_id.len() <= ACCESS_KEY_ID_LENGTH_MAX
        && access_key_id.bytes().all(|byte| byte.is_ascii_graphic());
    if !visible || sealed_secret.len() > TEXT_LENGTH_MAX {
        return Err(CatalogError::Refused("an access key id must have 1 to 128 visible ASCII characters".to_owned()));
    }
    check_text(&description)?;
    check_grants(transaction, &grants)?;
    let found = account(transaction, owner)?.ok_or(CatalogError::NotFound("account"))?;
    if transaction.get(ACCESS_KEYS, access_key_id.as_bytes())?.is_some() {
        return Err(CatalogError::Exists("access key"));
    }
    key_ends::admit(transaction, &access_key_id, source)?;
    details.origin.issuer = super::upgrade::typed_field(transaction, details.origin.issuer)?;
    let record = AccessKeyRecord {
        tenant: found.record.tenant,
        account: owner,
        sealed_secret,
        grants,
        enabled: true,
        expires,
        description,
        created: transaction.now(),
        details,
    };
    entities::add_key(transaction, &access_key_id, &record)?;
    let entities = entities::of_key(transaction, &record, false)?;
    transaction.put_record(ACCESS_KEYS, access_key_row(&access_key_id), &record);
    transaction.put(ACCOUNT_KEYS, account_key_row(owner, &access_key_id), Bytes::new());
    transaction.settings_changed()?;
    let tenant_name = tenant_name(transaction, record.tenant)?;
    Ok(FoundAccessKey { access_key_id, record, account_name: found.record.name, tenant_name, entities })
}

pub(super) fn update_access_key(transaction: &mut Transaction<'_>, request: UpdateAccessKey) -> CatalogResult<FoundAccessKey> {
    let mut found = read_access_key(transaction, &request.access_key_id, false)?.ok_or(CatalogError::NotFound("access key"))?;
    if request.expected.as_ref().is_some_and(|expected| **expected != found.record) {
        return Err(CatalogError::PreconditionFailed);
    }
    // No decision depends on the last use, so recording it must not invalidate every gateway's cache (R3).
    let changes_only_last_used = request.last_used.is_some()
        && request == UpdateAccessKey { last_used: request.last_used, ..UpdateAccessKey::of(&request.access_key_id) };
    found.record.details.last_used = request.last_used.or(found.record.details.last_used);
    if let Some(expires) = request.expires_wall {
        found.record.details.expires_wall = expires;
    }
    if let Some(grants) = request.grants {
        check_grants(transaction, &grants)?;
        found.record.grants = grants;
    }
    if let Some(enabled) = request.enabled {
        key_ends::change_state(transaction, &found.access_key_id, &found.record, enabled, request.is_by_sync)?;
        set_enabled(&mut found.record, enabled, request.is_by_owner)?;
    }
    if let Some(expires) = request.expires {
        if expires.is_some() {
            key_ends::expire(transaction, &found.access_key_id, &found.record);
        }
        found.record.expires = expires;
    }
    if let Some(issuer) = super::upgrade::typed_field(transaction, request.issuer)? {
        found.record.details.origin.issuer = Some(issuer);
    }
    if let Some(secret) = request.sealed_secret {
        found.record.sealed_secret = secret;
    }
    transaction.put_record(ACCESS_KEYS, access_key_row(&found.access_key_id), &found.record);
    if !changes_only_last_used {
        transaction.settings_changed()?;
    }
    Ok(found)
}

/// Enables or disables a key. Its owner cannot undo, or take over, an administrator's decision to disable it.
fn set_enabled(key: &mut AccessKeyRecord, enabled: bool, is_by_owner: bool) -> CatalogResult<()> {
    let is_disabled_by_administrator = !key.enabled && !key.details.origin.is_disabled_by_owner;
    if enabled && is_by_owner && is_disabled_by_administrator {
        return Err(CatalogError::PreconditionFailed);
    }
    key.details.origin.is_disabled_by_owner = !enabled && is_by_owner && !is_disabled_by_administrator;
    key.enabled = enabled;
    Ok(())
}

pub(super) fn delete_access_key(transaction: &mut Transaction<'_>, request: &DeleteAccessKey) -> CatalogResult<()> {
    let found = read_access_key(transaction, &request.access_key_id, false)?.ok_or(CatalogError::NotFound("access key"))?;
    key_ends::delete(transaction, &found.access_key_id, &found.record, request.is_by_sync)?;
    entities::remove_key(transaction, &found.access_key_id, &found.record)?;
    transaction.delete(ACCESS_KEYS, access_key_row(&found.access_key_id));
    transaction.delete(ACCOUNT_KEYS, account_key_row(found.record.account, &found.access_key_id));
    transaction.settings_changed()
}

// -- buckets --------------------------------------------------------------------------------------------------------------------

/// A bucket's record, or `NoSuchBucket`.
pub(super) fn bucket_record(reader: &(impl StateReader + ?Sized), id: BucketId) -> CatalogResult<BucketRecord> {
    record(reader, BUCKETS, &bucket_key(id))?.ok_or(CatalogError::NoSuchBucket)
}

pub(super) fn bucket(reader: &(impl StateReader + ?Sized), id: BucketId) -> CatalogResult<Option<FoundBucket>> {
    read_bucket(reader, id, true, true)
}

fn read_bucket(
    reader: &(impl StateReader + ?Sized),
    id: BucketId,
    with_owner: bool,
    with_config: bool,
) -> CatalogResult<Option<FoundBucket>> {
    let Some(record) = record::<BucketRecord>(reader, BUCKETS, &bucket_key(id))? else {
        return Ok(None);
    };
    // Both reads are attempted before an error is returned, so that PostgreSQL fetches all missing rows in one round trip.
    let owner_name = if with_owner { account_name(reader, record.owner) } else { Ok(String::new()) };
    let config = if with_config { bucket_config::read(reader, id) } else { Ok(BucketConfig::default()) };
    Ok(Some(FoundBucket { id, record, config: config?, owner_name: owner_name? }))
}

pub(super) fn bucket_by_name(
    reader: &(impl StateReader + ?Sized),
    tenant: TenantId,
    name: &BucketName,
) -> CatalogResult<Option<FoundBucket>> {
    match reader.get(BUCKET_NAMES, &bucket_name_key(tenant, name.as_str().as_bytes()))? {
        Some(row) => bucket(reader, BucketId(read_number(&row)?)),
        None => Ok(None),
    }
}

pub(super) fn list_buckets(reader: &(impl StateReader + ?Sized), request: &ListBuckets) -> CatalogResult<Page<FoundBucket>> {
    let prefix = bucket_name_key(request.tenant, request.prefix.as_bytes());
    let after = request.after.as_ref().map(|after| bucket_name_key(request.tenant, after.as_bytes()));
    let ids = page(reader, BUCKET_NAMES, &prefix, after.as_deref(), request.limit, |_, value| read_number(&value).map(Some))?;
    let read = |id| {
        read_bucket(reader, BucketId(id), request.with_owners, request.with_config)?
            .ok_or_else(|| CatalogError::Corrupt(format!("bucket {id} has a name and no record")))
    };
    // Every bucket is read before an error is returned, so that the round trips to PostgreSQL do not grow with the page.
    let entries: Vec<_> = ids.entries.into_iter().map(read).collect();
    Ok(Page { entries: entries.into_iter().collect::<CatalogResult<_>>()?, is_truncated: ids.is_truncated })
}

pub(super) fn usage(reader: &(impl StateReader + ?Sized), id: BucketId) -> CatalogResult<UsageRecord> {
    // Fails if the bucket does not exist.
    bucket_record(reader, id)?;
    Ok(record(reader, USAGE, &bucket_key(id))?.unwrap_or_default())
}

pub(super) fn sizes(reader: &(impl StateReader + ?Sized), ids: &[BucketId]) -> CatalogResult<Vec<Size>> {
    ids.iter().map(|id| Ok(record::<UsageRecord>(reader, USAGE, &bucket_key(*id))?.unwrap_or_default().size())).collect()
}

/// The messages of AWS, verbatim.
const LOCK_NEEDS_VERSIONS: &str = "Versioning must be 'Enabled' on the bucket to apply a Object Lock configuration";
const LOCK_KEEPS_VERSIONS: &str =
    "An Object Lock configuration is present on this bucket, so the versioning state cannot be changed.";

fn account_bucket_key(account: AccountId, bucket: BucketId) -> Bytes {
    Key::of(&account.0).then_number(bucket.0).bytes()
}

/// Assigns the ID of a new bucket. A name record takes the ID that the bucket's body already has.
fn new_bucket_id(transaction: &mut Transaction<'_>, part: BucketPart) -> CatalogResult<BucketId> {
    let refused = |message: &str| CatalogError::Refused(message.to_owned());
    match part {
        BucketPart::Whole => Ok(BucketId(transaction.next_sequence()?)),
        BucketPart::Body(database) => BucketId::in_database(database, transaction.next_sequence()?)
            .ok_or_else(|| refused("the database number is out of range")),
        BucketPart::Name(id) | BucketPart::RestoredName(id, _) => {
            if id.database() == 0 || transaction.get(BUCKETS, &bucket_key(id))?.is_some() {
                return Err(refused("a name record must point to an unnamed bucket in an additional database"));
            }
            Ok(id)
        }
    }
}

pub(super) fn create_bucket(transaction: &mut Transaction<'_>, request: CreateBucket) -> CatalogResult<FoundBucket> {
    let CreateBucket { tenant: scope, name, owner, versioning, tags, config: changes, object_ownership, lock, part } = request;
    if lock.is_some() && versioning != Versioning::Enabled {
        return Err(CatalogError::BucketState(LOCK_NEEDS_VERSIONS));
    }
    let name_row = bucket_name_key(scope, name.as_str().as_bytes());
    // A bucket in an additional database has its body there, and its name in the first database.
    let stores_name = !matches!(part, BucketPart::Body(_));
    let stores_body = matches!(part, BucketPart::Whole | BucketPart::Body(_));
    let mut owner_name = String::new();
    if stores_name {
        let tenant = tenant(transaction, scope)?.ok_or(CatalogError::NotFound("tenant"))?;
        owner_name = account(transaction, owner)?.ok_or(CatalogError::NotFound("account"))?.record.name;
        if let Some(existing) = bucket_by_name(transaction, scope, &name)? {
            return Err(CatalogError::BucketExists { owner: existing.record.owner });
        }
        if !matches!(part, BucketPart::RestoredName(..)) {
            check_bucket_count(transaction, &tenant)?;
        }
    }
    let id = new_bucket_id(transaction, part)?;
    let record = BucketRecord {
        name,
        tenant: scope,
        owner,
        created: if let BucketPart::RestoredName(_, created) = part { created } else { transaction.now() },
        versioning,
        lock,
        public_access_block: Some(PublicAccessBlock::NONE),
        object_ownership,
        quota: Quota::default(),
        trashed: None,
        revision: 1,
    };
    transaction.put_record(BUCKETS, bucket_key(id), &record);
    if stores_name {
        transaction.put(BUCKET_NAMES, name_row, number_value(id.0));
        transaction.put(ACCOUNT_BUCKETS, account_bucket_key(owner, id), Bytes::new());
    }
    let mut config = BucketConfig::default();
    if stores_body {
        let tags = if tags.is_empty() { None } else { Some(BucketConfigChange::put(&BucketTagsRecord { tags })) };
        for change in changes.into_iter().chain(tags) {
            config.apply(change.clone());
            bucket_config::write(transaction, id, change)?;
        }
    }
    transaction.settings_changed()?;
    Ok(FoundBucket { id, record, config, owner_name })
}

pub(super) fn delete_bucket(transaction: &mut Transaction<'_>, request: DeleteBucket) -> CatalogResult<()> {
    let id = request.bucket;
    let record = bucket_record(transaction, id)?;
    let prefix = bucket_key(id);
    // Checks the rows and not the usage counters, so that no orphaned row is left behind.
    if any(transaction, CURRENT, &prefix)? || any(transaction, NONCURRENT, &prefix)? {
        return Err(CatalogError::BucketNotEmpty);
    }
    let uploads: Vec<_> =
        rows_with_prefix(transaction, UPLOADS, &prefix).take(UPLOADS_ABORTED_MAX + 1).collect::<CatalogResult<_>>()?;
    if (!request.abort_uploads && !uploads.is_empty()) || uploads.len() > UPLOADS_ABORTED_MAX {
        return Err(CatalogError::BucketNotEmpty);
    }
    for (key, _) in uploads {
        let upload = read_upload_key(&key)?;
        abandon(transaction, id, &upload.key, ManifestId(upload.number))?;
    }
    if any(transaction, KEPT, &prefix)? {
        if record.trashed.is_some() {
            return Err(CatalogError::BucketNotEmpty);
        }
        return trash_bucket(transaction, TrashBucket { bucket: id, period: request.period }).map(drop);
    }
    transaction.delete(BUCKETS, bucket_key(id));
    transaction.delete(KEPT_GAPS, bucket_key(id));
    transaction.delete(USAGE, bucket_key(id));
    bucket_config::delete_all(transaction, id)?;
    for table in [RETAINED, HISTORY_STARTS] {
        for (row_key, _) in rows_with_prefix(transaction, table, &prefix).collect::<CatalogResult<Vec<_>>>()? {
            transaction.delete(table, row_key);
        }
    }
    if has_name(transaction, id, &record)? {
        transaction.delete(BUCKET_NAMES, bucket_name_key(record.tenant, record.name.as_str().as_bytes()));
        transaction.delete(ACCOUNT_BUCKETS, account_bucket_key(record.owner, id));
    }
    transaction.settings_changed()
}

/// Whether this database has the bucket's name. An additional database has only the names of the buckets in its trash.
fn has_name(transaction: &Transaction<'_>, id: BucketId, record: &BucketRecord) -> CatalogResult<bool> {
    let name = bucket_name_key(record.tenant, record.name.as_str().as_bytes());
    Ok(transaction.get(BUCKET_NAMES, &name)?.is_some_and(|leads_to| leads_to == number_value(id.0)))
}

/// An upper bound on the retention of the bucket's versions, in catalog time. A legal hold counts as the end of time.
fn retained_until(transaction: &Transaction<'_>, id: BucketId) -> CatalogResult<Option<CatalogTime>> {
    let Some(latest) = rows_with_prefix(transaction, RETAINED, &bucket_key(id)).next() else { return Ok(None) };
    let (key, _) = latest?;
    read_retained_key(&key).map(Some)
}

/// Fails if the bucket is not empty and a retention period or a legal hold may still apply (K3).
fn check_no_retention(transaction: &Transaction<'_>, id: BucketId) -> CatalogResult<()> {
    let has_versions = any(transaction, CURRENT, &bucket_key(id))? || any(transaction, NONCURRENT, &bucket_key(id))?;
    if !has_versions {
        return Ok(());
    }
    let Some(until) = retained_until(transaction, id)? else { return Ok(()) };
    let now = transaction.now();
    if until <= now.catalog {
        return Ok(());
    }
    let is_legal_hold = until.0 == u64::MAX;
    let until = if is_legal_hold { None } else { Some(now.date_of(until)) };
    Err(LockRefusal::Locked { until }.into())
}

pub(super) fn trash_bucket(transaction: &mut Transaction<'_>, request: TrashBucket) -> CatalogResult<FoundBucket> {
    let id = request.bucket;
    let mut found = bucket(transaction, id)?.ok_or(CatalogError::NoSuchBucket)?;
    if found.record.trashed.is_some() {
        return Ok(found);
    }
    if id.database() != 0 && has_name(transaction, id, &found.record)? {
        return Err(CatalogError::Refused("only the database of a bucket's body can move it to the trash".to_owned()));
    }
    check_no_retention(transaction, id)?;
    let name = format!("trash-{}", id.0).parse().map_err(|_| CatalogError::Refused("invalid bucket id".to_owned()))?;
    let trashed =
        Trashed { tenant: found.record.tenant, name: found.record.name.clone(), since: transaction.now(), is_over: false };
    let period = BucketConfigChange::put(&TrashPeriodRecord::new(trashed.since, request.period));
    found.config.apply(period.clone());
    bucket_config::write(transaction, id, period)?;
    rename(transaction, found, TenantId::TRASH, name, Some(trashed))
}

pub(super) fn restore_bucket(transaction: &mut Transaction<'_>, request: RestoreBucket) -> CatalogResult<FoundBucket> {
    let mut found = bucket(transaction, request.bucket)?.ok_or(CatalogError::NotFound("bucket"))?;
    let is_in_additional_database = found.id.database() != 0;
    if request.body.is_some() != is_in_additional_database {
        return Err(CatalogError::Refused("only a bucket of an additional database is restored as a body".to_owned()));
    }
    let is_nameless = request.body.is_some_and(|body| body.is_nameless);
    // Two kinds of bucket can be restored: one in the trash that is not marked for purging, and a body that has lost its name.
    let (mut scope, name) = match found.record.trashed.clone() {
        Some(Trashed { tenant, name, is_over: false, .. }) if !is_nameless => (tenant, name),
        None if is_nameless && !has_name(transaction, found.id, &found.record)? => {
            (found.record.tenant, found.record.name.clone())
        }
        _ => return Err(CatalogError::NotFound("bucket")),
    };
    let name = request.name.unwrap_or(name);
    if let Some(body) = request.body {
        scope = body.tenant;
        found.record.owner = body.owner;
    } else {
        tenant(transaction, scope)?.ok_or(CatalogError::NotFound("tenant"))?;
        if let Some(existing) = bucket_by_name(transaction, scope, &name)? {
            return Err(CatalogError::BucketExists { owner: existing.record.owner });
        }
    }
    // A record that cannot be decoded is deleted too.
    let has_trash_period = !matches!(found.config.get::<TrashPeriodRecord>(), Ok(None));
    if has_trash_period {
        let no_period = BucketConfigChange::delete::<TrashPeriodRecord>();
        found.config.apply(no_period.clone());
        bucket_config::write(transaction, found.id, no_period)?;
    }
    rename(transaction, found, scope, name, None)
}

pub(super) fn mark_bucket_for_purge(transaction: &mut Transaction<'_>, id: BucketId) -> CatalogResult<()> {
    let mut record = bucket_record(transaction, id)?;
    let Some(trashed) = &mut record.trashed else { return Err(CatalogError::NotFound("bucket")) };
    if !trashed.is_over {
        trashed.is_over = true;
        record.revision += 1;
        transaction.put_record(BUCKETS, bucket_key(id), &record);
    }
    Ok(())
}

/// Renames a bucket. The caller has checked that the new name is free.
fn rename(
    transaction: &mut Transaction<'_>,
    mut found: FoundBucket,
    scope: TenantId,
    name: BucketName,
    trashed: Option<Trashed>,
) -> CatalogResult<FoundBucket> {
    let record = &mut found.record;
    transaction.delete(BUCKET_NAMES, bucket_name_key(record.tenant, record.name.as_str().as_bytes()));
    // An additional database stores only the names of the buckets in its trash.
    if trashed.is_some() || found.id.database() == 0 {
        transaction.put(BUCKET_NAMES, bucket_name_key(scope, name.as_str().as_bytes()), number_value(found.id.0));
    }
    record.tenant = scope;
    record.name = name;
    record.trashed = trashed;
    record.revision += 1;
    transaction.put_record(BUCKETS, bucket_key(found.id), record);
    transaction.settings_changed()?;
    Ok(found)
}

pub(super) fn set_versioning(transaction: &mut Transaction<'_>, request: SetVersioning) -> CatalogResult<BucketRecord> {
    let mut record = bucket_record(transaction, request.bucket)?;
    if record.versioning == request.versioning {
        return Ok(record);
    }
    if request.versioning == Versioning::Unversioned {
        return Err(CatalogError::Refused("versioning can be suspended but not disabled".to_owned()));
    }
    if record.lock.is_some() && request.versioning != Versioning::Enabled {
        return Err(CatalogError::BucketState(LOCK_KEEPS_VERSIONS));
    }
    if super::subscribers::replication(transaction, request.bucket)?.is_some() {
        return Err(CatalogError::BucketState(
            "The bucket has a replication configuration. Delete it before you suspend versioning",
        ));
    }
    if request.versioning == Versioning::Enabled {
        // Until this time, writes and deletions have destroyed versions.
        let until = super::kept::since(transaction)?.unwrap_or(transaction.now().wall);
        super::history::gap_until(transaction, request.bucket, until)?;
    }
    record.versioning = request.versioning;
    record.revision += 1;
    transaction.put_record(BUCKETS, bucket_key(request.bucket), &record);
    transaction.settings_changed()?;
    Ok(record)
}

pub(super) fn configure_bucket(transaction: &mut Transaction<'_>, request: ConfigureBucket) -> CatalogResult<BucketRecord> {
    let ConfigureBucket { bucket, setting } = request;
    let mut record = bucket_record(transaction, bucket)?;
    let settings = match setting {
        BucketSetting::AtRevision { revision, .. } if revision != record.revision => {
            return Err(CatalogError::PreconditionFailed);
        }
        BucketSetting::AtRevision { settings, .. } => settings,
        single => vec![single],
    };
    for setting in settings {
        match setting {
            BucketSetting::Config(change) => bucket_config::write(transaction, bucket, change)?,
            BucketSetting::PublicAccessBlock(block) => record.public_access_block = block,
            BucketSetting::ObjectOwnership(ownership) => record.object_ownership = ownership,
            BucketSetting::ObjectLock(_) if record.versioning != Versioning::Enabled => {
                return Err(CatalogError::BucketState(LOCK_NEEDS_VERSIONS));
            }
            BucketSetting::ObjectLock(lock) => record.lock = Some(lock),
            BucketSetting::Quota(quota) => record.quota = quota,
            BucketSetting::AtRevision { .. } => return Err(CatalogError::Refused("a change has two revisions".to_owned())),
        }
    }
    record.revision += 1;
    transaction.put_record(BUCKETS, bucket_key(bucket), &record);
    transaction.settings_changed()?;
    Ok(record)
}
