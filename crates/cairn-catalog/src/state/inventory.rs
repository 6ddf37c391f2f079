//! Lists that span tenants or accounts, in a number of round trips that does not depend on their length (ADR 97).

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use cairn_types::codec::Record as _;
use cairn_types::records::{AccessKeyRecord, BucketRecord, UsageRecord};
use cairn_types::{BucketId, TenantId};

use super::directory::{page, tenant};
use super::reader::{StateReader, Table, rows_with_prefix};
use super::tables::{
    ACCESS_KEYS, ACCOUNT_KEYS, BUCKET_NAMES, BUCKETS, ENTITIES, Key, TENANT_ACCOUNTS, TENANT_NAMES, USAGE, account_key,
    bucket_key, read_number, tenant_key,
};
use crate::{CatalogError, CatalogResult, FoundTenant, KeysOf, ListAccessKeys, ListAfter, Page, SearchTenants, UsedBucket};

/// Attempts every read before it returns an error, so that PostgreSQL fetches all missing rows in one round trip.
pub(super) fn read_all<T, U>(items: Vec<T>, read: impl FnMut(T) -> CatalogResult<U>) -> CatalogResult<Vec<U>> {
    let results: Vec<_> = items.into_iter().map(read).collect();
    results.into_iter().collect()
}

pub(super) fn search_tenants(reader: &dyn StateReader, request: &SearchTenants) -> CatalogResult<Page<FoundTenant>> {
    let after = request.after.as_deref().map(str::as_bytes);
    let ids = page(reader, TENANT_NAMES, request.prefix.as_bytes(), after, request.limit, |_, id| read_number(&id).map(Some))?;
    let found = read_all(ids.entries, |id| tenant(reader, TenantId(id)))?;
    Ok(Page { entries: found.into_iter().flatten().collect(), is_truncated: ids.is_truncated })
}

fn key_id(bytes: &[u8]) -> CatalogResult<String> {
    String::from_utf8(bytes.to_vec()).map_err(|_| CatalogError::Corrupt("invalid access key id".to_owned()))
}

pub(super) fn scan_access_keys(
    reader: &dyn StateReader,
    request: &ListAfter<String>,
) -> CatalogResult<Page<(String, AccessKeyRecord)>> {
    page(reader, ACCESS_KEYS, &[], request.after.as_deref().map(str::as_bytes), request.limit, |key, value| {
        Ok(Some((key_id(&key)?, AccessKeyRecord::decode(&value)?)))
    })
}

/// The ids on a page of access keys.
pub(super) fn key_ids(reader: &(impl StateReader + ?Sized), request: &ListAccessKeys) -> CatalogResult<Page<String>> {
    let in_index = |table: Table, prefix: &[u8]| {
        let after = request.after.as_ref().map(|after| Key::of(prefix).then(after.as_bytes()).bytes());
        page(reader, table, prefix, after.as_deref(), request.limit, |key, _| key_id(&key[prefix.len()..]).map(Some))
    };
    let prefix = match request.of {
        KeysOf::Store => return in_index(ACCESS_KEYS, &[]),
        KeysOf::Account(account) => return in_index(ACCOUNT_KEYS, &account_key(account)),
        KeysOf::User(tenant, user) => return in_index(ENTITIES, &super::entities::keys_of(tenant, user)),
        KeysOf::Tenant(tenant) => tenant_key(tenant),
    };
    // No index lists a tenant's keys, so this merges one page from each of its accounts.
    let accounts = rows_with_prefix(reader, TENANT_ACCOUNTS, &prefix).collect::<CatalogResult<Vec<_>>>()?;
    let pages = read_all(accounts, |(key, _)| in_index(ACCOUNT_KEYS, &key[prefix.len()..]))?;
    let has_more = pages.iter().any(|page| page.is_truncated);
    let mut entries: Vec<_> = pages.into_iter().flat_map(|page| page.entries).collect();
    let is_truncated = has_more || entries.len() > request.limit as usize;
    entries.sort_unstable();
    entries.truncate(request.limit as usize);
    Ok(Page { entries, is_truncated })
}

pub(super) fn scan_buckets(reader: &dyn StateReader, request: &ListAfter<BucketId>) -> CatalogResult<Page<UsedBucket>> {
    let after = request.after.map(bucket_key);
    // Both tables have the same keys. Starting both ranges before any error saves a round trip.
    let mut rows = reader.range(USAGE, after.as_deref().map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
    let first_usage = rows.next();
    let buckets = page(reader, BUCKETS, &[], after.as_deref(), request.limit, |key, value| Ok(Some((key, value))))?;
    let mut usage = BTreeMap::<Bytes, Bytes>::new();
    for row in first_usage.into_iter().chain(rows) {
        let (key, value) = row?;
        let is_on_page = buckets.entries.last().is_some_and(|(last, _)| key <= *last);
        if !is_on_page {
            break;
        }
        usage.insert(key, value);
    }
    let entries = read_all(buckets.entries, |(key, value)| {
        Ok(UsedBucket {
            id: BucketId(read_number(&key)?),
            record: BucketRecord::decode(&value)?,
            usage: usage.get(&key).map(UsageRecord::decode).transpose()?.unwrap_or_default(),
        })
    })?;
    Ok(Page { entries, is_truncated: buckets.is_truncated })
}

pub(super) fn bucket_ids(reader: &dyn StateReader, tenant: TenantId) -> CatalogResult<Vec<BucketId>> {
    rows_with_prefix(reader, BUCKET_NAMES, &tenant_key(tenant)).map(|row| read_number(&row?.1).map(BucketId)).collect()
}
