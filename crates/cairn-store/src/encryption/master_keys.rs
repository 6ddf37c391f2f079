//! Which master key is current, what each one encrypts, and the rewrapping that a rotation does (C5).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use cairn_catalog::state::{Table, tables};
use cairn_catalog::{Catalog, CatalogFuture, CatalogResult, ListAfter, ListStoreSettings, Pages};
use cairn_types::codec::{DecodeError, Record};
use cairn_types::records::{AccessKeyRecord, KeyRecord, MasterKeyRecord, OfStore, Registered, StoreEncryptionRecord};

use super::managed_keys::{KEY_VERSIONS_MAX, STORE_KEY, rewrap, unusable};
use crate::administration::{AdministrationError, AdministrationResult};
use crate::api::{Author, Kind, SettingCondition, StoreResult, StoreSettings};
use crate::secrets::{KeyRing, MasterKey, MasterKeyId, SecretError, master_key_of};
use crate::store::Store;

const PAGE: u32 = 2000;
const KEYS: Kind = <KeyRecord as Registered<OfStore>>::KIND;
const MASTER_KEY: Kind = <MasterKeyRecord as Registered<OfStore>>::KIND;

/// What one master key encrypts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct MasterKeyUse {
    /// The number of access keys.
    pub access_keys: u64,
    /// The number of versions of the store key and of named keys.
    pub key_versions: u64,
}

/// The master keys of a store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MasterKeys {
    /// The key that encrypts new records.
    pub current: MasterKeyId,
    /// Whether an administrator has confirmed that it is backed up.
    pub is_backed_up: bool,
    /// The keys that were current earlier.
    pub retired: Vec<MasterKeyId>,
    /// The keys that this gateway holds.
    pub held: Vec<MasterKeyId>,
    /// The keys that the catalog's records need.
    pub in_use: BTreeMap<MasterKeyId, MasterKeyUse>,
}

impl MasterKeys {
    /// Whether objects may depend on a master key.
    #[must_use]
    pub fn protect_objects(&self) -> bool {
        self.in_use.values().any(|used| used.key_versions > 0)
    }
}

/// Counts the records under each master key. It reads every access key and key record.
pub fn master_keys_in_use(catalog: &Catalog) -> CatalogFuture<'_, BTreeMap<MasterKeyId, MasterKeyUse>> {
    Box::pin(async move {
        let mut uses = BTreeMap::new();
        let mut next = Some(KeyScan::AccessKeys(None));
        while let Some(scan) = next {
            next = scan.page(catalog).await?.add_to(&mut uses);
        }
        Ok(uses)
    })
}

/// The master keys that a raw row needs.
pub fn master_keys_of_row(table: Table, key: &[u8], value: &Bytes) -> CatalogResult<Vec<MasterKeyId>> {
    if table == tables::ACCESS_KEYS {
        let record = AccessKeyRecord::decode(value)?;
        return Ok(master_key_of(&record.sealed_secret).into_iter().collect());
    }
    if table != tables::STORE_SETTINGS {
        return Ok(Vec::new());
    }
    let (kind, _) = tables::read_store_setting_key(key)?;
    if kind == KEYS.number {
        let record = KeyRecord::decode(value)?;
        return Ok(record.versions.iter().filter_map(|version| master_key_of(&version.sealed)).collect());
    }
    if kind == MASTER_KEY.number {
        return Ok(vec![MasterKeyId(MasterKeyRecord::decode(value)?.current)]);
    }
    Ok(Vec::new())
}

/// The position of a scan of the encrypted records.
enum KeyScan {
    AccessKeys(Option<String>),
    KeyRecords(Option<String>),
}

/// The master key of each record in one page of a [`KeyScan`].
#[derive(Default)]
struct KeyScanPage {
    access_keys: Vec<MasterKeyId>,
    key_versions: Vec<MasterKeyId>,
    next: Option<KeyScan>,
}

impl KeyScan {
    async fn page(&self, catalog: &Catalog) -> CatalogResult<KeyScanPage> {
        let mut found = KeyScanPage::default();
        match self {
            Self::AccessKeys(after) => {
                let page = catalog.scan_access_keys(ListAfter { after: after.clone(), limit: PAGE }).await?;
                found.access_keys.extend(page.entries.iter().filter_map(|(_, key)| master_key_of(&key.sealed_secret)));
                found.next = match page.next_after() {
                    Some((id, _)) => Some(Self::AccessKeys(Some(id.clone()))),
                    None => Some(Self::KeyRecords(None)),
                };
            }
            Self::KeyRecords(after) => {
                let request = ListStoreSettings { kind: KEYS.number, prefix: String::new(), after: after.clone(), limit: PAGE };
                let page = catalog.list_store_settings(request).await?;
                for (_, bytes) in &page.entries {
                    let record = KeyRecord::decode(bytes)?;
                    found.key_versions.extend(record.versions.iter().filter_map(|version| master_key_of(&version.sealed)));
                }
                found.next = page.next_after().map(|(name, _)| Self::KeyRecords(Some(name.clone())));
            }
        }
        Ok(found)
    }
}

impl KeyScanPage {
    /// Counts the page's records, and returns where the scan continues.
    fn add_to(self, uses: &mut BTreeMap<MasterKeyId, MasterKeyUse>) -> Option<KeyScan> {
        for id in self.access_keys {
            uses.entry(id).or_default().access_keys += 1;
        }
        for id in self.key_versions {
            uses.entry(id).or_default().key_versions += 1;
        }
        self.next
    }
}

impl Store {
    /// Like [`master_keys_in_use`], with retries. Each page has its own deadline, so that a large number of keys cannot keep a
    /// gateway from starting.
    async fn count_master_key_uses(&self) -> StoreResult<BTreeMap<MasterKeyId, MasterKeyUse>> {
        let mut uses = BTreeMap::new();
        let mut next = Some(KeyScan::AccessKeys(None));
        while let Some(scan) = next {
            next = self.core.query(|catalog| Box::pin(scan.page(catalog))).await?.add_to(&mut uses);
        }
        Ok(uses)
    }

    /// The master keys that this gateway holds, for an export. Never log them.
    #[must_use]
    pub fn key_ring(&self) -> Arc<KeyRing> {
        self.settings.key_ring()
    }

    /// The state of the master keys, read from the catalog.
    pub async fn master_keys(&self) -> StoreResult<MasterKeys> {
        let _guard = self.changing_secrets.lock().await;
        let ring = self.settings.key_ring();
        let record: Option<MasterKeyRecord> = self.current_setting("").await?;
        Ok(MasterKeys {
            current: record.as_ref().map_or(ring.current().id(), |record| MasterKeyId(record.current)),
            is_backed_up: record.as_ref().is_some_and(|record| record.is_backed_up),
            retired: record.into_iter().flat_map(|record| record.retired).map(MasterKeyId).collect(),
            held: ring.ids().collect(),
            in_use: self.count_master_key_uses().await?,
        })
    }

    /// Selects the ring's current key at startup. Errors: [`SecretError::UnknownKey`] if the ring lacks the store's current key
    /// or one that objects depend on (C5).
    pub async fn select_master_key(&self) -> AdministrationResult<MasterKeys> {
        let mut keys = self.master_keys().await?;
        // Until the first rotation is recorded, the current key is the one in use. The ring may already hold its successor.
        if self.current_setting::<MasterKeyRecord>("").await?.is_none() {
            keys.current = keys.held.iter().copied().find(|id| keys.in_use.contains_key(id)).unwrap_or(keys.current);
        }
        if let Some((id, _)) = keys.in_use.iter().find(|(id, used)| used.key_versions > 0 && !keys.held.contains(id)) {
            return Err(SecretError::UnknownKey(*id).into());
        }
        self.set_keys(self.settings.key_ring().with_current(keys.current)?);
        Ok(keys)
    }

    /// The ring for encrypting a record. Another gateway may have rotated the master key, so the catalog says which is current.
    pub async fn sealing_ring(&self) -> StoreResult<Arc<KeyRing>> {
        let record: Option<MasterKeyRecord> = self.current_setting("").await?;
        let ring = self.settings.key_ring();
        let Some(record) = record else { return Ok(ring) };
        let current = MasterKeyId(record.current);
        if current == ring.current().id() {
            return Ok(ring);
        }
        ring.with_current(current).map(Arc::new).map_err(unusable)
    }

    /// Adds a key to the ring without making it current.
    pub async fn add_master_key(&self, key: MasterKey) {
        let _guard = self.changing_secrets.lock().await;
        self.set_keys(KeyRing::clone(&self.settings.key_ring()).with_key(key));
    }

    /// Removes a key from the ring. Errors: `Refusal::InUse` if it is current or a record needs it (C5).
    pub async fn forget_master_key(&self, id: MasterKeyId) -> AdministrationResult<()> {
        let _guard = self.changing_secrets.lock().await;
        let ring = self.sealing_ring().await?;
        if ring.current().id() == id || self.count_master_key_uses().await?.contains_key(&id) {
            return Err(AdministrationError::in_use("master key"));
        }
        self.set_keys(KeyRing::clone(&ring).without_key(id));
        Ok(())
    }

    /// Makes a key of the ring current and rewraps every record under it. It can be repeated after an error or a crash.
    pub async fn rotate_master_key(&self, author: &Author, to: MasterKeyId) -> AdministrationResult<()> {
        let guard = self.changing_secrets.lock().await;
        let from = self.sealing_ring().await?.current().id();
        let ring = self.settings.key_ring().with_current(to)?;
        self.update_record(author, "", |found: Option<MasterKeyRecord>| {
            let mut record = found.unwrap_or(MasterKeyRecord { current: from.0, is_backed_up: false, retired: Vec::new() });
            if record.current != to.0 {
                record.retired.push(record.current);
                record.current = to.0;
                record.is_backed_up = false;
            }
            Ok(record)
        })
        .await?;
        self.set_keys(ring.clone());
        let mut pages = Pages::new(|(name, _): &(String, KeyRecord)| name.clone(), |after| self.list_settings("", after, PAGE));
        while let Some(keys) = pages.next_page().await? {
            for (name, _) in &keys {
                self.rewrap_key(author, name, &ring).await?;
            }
        }
        drop(guard);
        self.reseal_access_keys().await.map(drop)
    }

    /// Rewraps a key's versions under the ring's current key. If that changes the store key, the store key also gets a new
    /// version, so that new objects do not depend on anything that the retired master key encrypted.
    async fn rewrap_key(&self, author: &Author, name: &str, ring: &KeyRing) -> AdministrationResult<()> {
        let added = if name == STORE_KEY { Some(self.new_store_key_version().await?) } else { None };
        let change = |found: Option<KeyRecord>| {
            let before = found.ok_or_else(|| AdministrationError::missing("KMS key"))?;
            let mut after = rewrap(name, &before, &before.versions, ring, ring, &*self.core.random)?;
            if after != before && after.versions.len() < KEY_VERSIONS_MAX {
                after.versions.extend(added.clone());
            }
            Ok(after)
        };
        self.update_record(author, name, change).await.map(drop)
    }

    /// Records that an administrator has backed up the current master key.
    pub async fn confirm_master_key_backup(&self, author: &Author) -> AdministrationResult<()> {
        let current = self.master_key_id().0;
        let change = |found: Option<MasterKeyRecord>| {
            let record = found.unwrap_or(MasterKeyRecord { current, is_backed_up: false, retired: Vec::new() });
            Ok(MasterKeyRecord { is_backed_up: true, ..record })
        };
        self.update_record(author, "", change).await.map(drop)
    }

    /// Sets whether writes that have no other encryption get SSE-S3.
    pub async fn encrypt_new_objects(&self, author: &Author, encrypts_new_objects: bool) -> StoreResult<()> {
        if encrypts_new_objects {
            self.ensure_store_key().await?;
        }
        self.put_setting(author, "", &StoreEncryptionRecord { encrypts_new_objects }, SettingCondition::None).await
    }
}

/// The value that a store setting must have in the target of a migration, given its values in both stores. Each store has its own
/// master key, so key records are rewrapped and the target keeps its own [`MasterKeyRecord`].
pub fn migrated_setting<E: From<DecodeError> + From<SecretError>>(
    from: &Store,
    to: &Store,
    row_key: &[u8],
    source: Option<Bytes>,
    target: Option<&Bytes>,
) -> Result<Option<Bytes>, E> {
    let Ok((kind, name)) = tables::read_store_setting_key(row_key) else { return Ok(source) };
    if kind == MASTER_KEY.number {
        return Ok(target.cloned());
    }
    if kind != KEYS.number {
        return Ok(source);
    }
    let Some(source) = source else { return Ok(None) };
    let known = match target {
        Some(target) => KeyRecord::decode(target)?.versions,
        None => Vec::new(),
    };
    let opening = from.settings.key_ring();
    let sealing = to.settings.key_ring();
    let rewrapped = rewrap(name, &KeyRecord::decode(&source)?, &known, &opening, &sealing, &*to.core.random)?;
    Ok(Some(rewrapped.encode()))
}
