//! Store settings: one row for each kind and name.

use bytes::Bytes;
use cairn_types::codec::Record as _;
use cairn_types::records::{OfStore, PersonRecord, Registered, SignOnDeadlineRecord};

use super::directory::page;
use super::reader::StateReader;
use super::tables::{STORE_SETTINGS, read_store_setting_key, store_setting_key};
use super::transaction::Transaction;
use crate::{
    CatalogError, CatalogResult, ChangeStoreSetting, ListStoreSettings, Page, STORE_SETTING_LENGTH_MAX,
    STORE_SETTING_NAME_LENGTH_MAX, StoreSettingName,
};

pub(super) fn find(reader: &(impl StateReader + ?Sized), name: &StoreSettingName) -> CatalogResult<Option<Bytes>> {
    reader.get(STORE_SETTINGS, &store_setting_key(name.kind, &name.name))
}

pub(super) fn list(
    reader: &(impl StateReader + ?Sized),
    limit_max: u32,
    request: &ListStoreSettings,
) -> CatalogResult<Page<(String, Bytes)>> {
    let prefix = store_setting_key(request.kind, &request.prefix);
    let after = request.after.as_ref().map(|after| store_setting_key(request.kind, after));
    page(reader, STORE_SETTINGS, &prefix, after.as_deref(), request.limit.min(limit_max), |key, value| {
        Ok(Some((read_store_setting_key(&key)?.1.to_owned(), value)))
    })
}

pub(super) fn change(transaction: &mut Transaction<'_>, request: ChangeStoreSetting) -> CatalogResult<()> {
    let ChangeStoreSetting { name, change, condition } = request;
    if name.len() > STORE_SETTING_NAME_LENGTH_MAX || change.value.as_ref().map_or(0, Bytes::len) > STORE_SETTING_LENGTH_MAX {
        return Err(CatalogError::Refused(format!(
            "{} may have a name of {STORE_SETTING_NAME_LENGTH_MAX} bytes and a size of {STORE_SETTING_LENGTH_MAX} bytes at most",
            change.kind.name
        )));
    }
    let key = store_setting_key(change.kind.number, &name);
    let current = transaction.get(STORE_SETTINGS, &key)?;
    if !condition.holds(current.as_ref()) {
        return Err(CatalogError::PreconditionFailed);
    }
    // A new epoch empties every gateway's cache, so a change without effect does not raise it.
    if current == change.value {
        return Ok(());
    }
    let keeps_epoch = if change.kind == <SignOnDeadlineRecord as Registered<OfStore>>::KIND {
        // A gateway reads a cached deadline again before it refuses a key.
        current.is_some() && change.value.is_some()
    } else {
        change.kind == <PersonRecord as Registered<OfStore>>::KIND && is_only_sign_on(current.as_ref(), change.value.as_ref())
    };
    match change.value {
        Some(value) => transaction.put(STORE_SETTINGS, key, value),
        None => transaction.delete(STORE_SETTINGS, key),
    }
    if keeps_epoch { Ok(()) } else { transaction.settings_changed() }
}

/// Whether two person records differ only in the time of the last sign-on. No refusal depends on a cached time, so such a
/// change need not raise the epoch.
fn is_only_sign_on(old: Option<&Bytes>, new: Option<&Bytes>) -> bool {
    let without_time = |bytes: Option<&Bytes>| Some(PersonRecord { last_sign_on: None, ..PersonRecord::decode(bytes?).ok()? });
    without_time(old).is_some_and(|old| Some(old) == without_time(new))
}
