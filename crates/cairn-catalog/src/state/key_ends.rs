//! Keeps ended access keys ended (K6). Each record changes in the same transaction as its key.

use cairn_types::records::{AccessKeyRecord, KeyEndRecord, Kind, OfStore, Registered};

use super::reader::record;
use super::tables::{STORE_SETTINGS, store_setting_key};
use super::transaction::Transaction;
use crate::{CatalogError, CatalogResult, KeySource};

const KIND: Kind = <KeyEndRecord as Registered<OfStore>>::KIND;
const FINAL: KeyEndRecord = KeyEndRecord { is_by_sync: false };
const BY_SYNC: KeyEndRecord = KeyEndRecord { is_by_sync: true };

fn find(transaction: &Transaction<'_>, id: &str) -> CatalogResult<Option<KeyEndRecord>> {
    record(transaction, STORE_SETTINGS, &store_setting_key(KIND.number, id))
}

fn put(transaction: &mut Transaction<'_>, id: &str, end: KeyEndRecord) {
    transaction.put_record(STORE_SETTINGS, store_setting_key(KIND.number, id), &end);
}

fn forget(transaction: &mut Transaction<'_>, id: &str) {
    transaction.delete(STORE_SETTINGS, store_setting_key(KIND.number, id));
}

/// Admits a new key. Errors: `PreconditionFailed` if it would bring back a deleted one.
pub(super) fn admit(transaction: &mut Transaction<'_>, id: &str, source: KeySource) -> CatalogResult<()> {
    match (source, find(transaction, id)?) {
        (_, None) | (KeySource::Generated, _) => Ok(()),
        (KeySource::Sync, Some(BY_SYNC)) => {
            forget(transaction, id);
            Ok(())
        }
        (KeySource::Import | KeySource::Sync, Some(_)) => Err(CatalogError::PreconditionFailed),
    }
}

/// Records who enables or disables `key`. Errors: `PreconditionFailed` if a sync would enable what it has not disabled.
pub(super) fn change_state(
    transaction: &mut Transaction<'_>,
    id: &str,
    key: &AccessKeyRecord,
    enabled: bool,
    is_by_sync: bool,
) -> CatalogResult<()> {
    if is_by_sync && !enabled {
        if key.enabled && find(transaction, id)?.is_none() {
            put(transaction, id, BY_SYNC);
        }
    } else if find(transaction, id)? == Some(BY_SYNC) {
        forget(transaction, id);
    } else if is_by_sync && !key.enabled {
        return Err(CatalogError::PreconditionFailed);
    }
    Ok(())
}

/// Records that `key` gets an expiry, as in a rotation, so that no sync replaces it with a copy that lasts.
pub(super) fn expire(transaction: &mut Transaction<'_>, id: &str, key: &AccessKeyRecord) {
    // No import creates a person's key.
    if key.details.origin.person().is_none() {
        put(transaction, id, FINAL);
    }
}

/// Records the deletion of `key`.
pub(super) fn delete(transaction: &mut Transaction<'_>, id: &str, key: &AccessKeyRecord, is_by_sync: bool) -> CatalogResult<()> {
    // No client knows the secret of a role or of a person's session key, and the ID of the latter names the person.
    let has_no_holder = key.details.role.is_some() || key.details.origin.person() == Some(id);
    if has_no_holder {
        return Ok(());
    }
    // A sync cannot take over an administrator's decision to disable or to rotate the key.
    let is_by_sync = is_by_sync && find(transaction, id)?.map_or(key.enabled, |end| end.is_by_sync);
    put(transaction, id, KeyEndRecord { is_by_sync });
    Ok(())
}
