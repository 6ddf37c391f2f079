//! The keys that wrap data keys: the store key for SSE-S3, and each tenant's named keys for SSE-KMS (C4, C6).
//!
//! Each is one [`KeyRecord`] in the first database's store settings. The store key has the empty name, and a named key has
//! `TENANT-ID/NAME`.

use std::sync::Arc;

use cairn_types::codec::Record as _;
use cairn_types::records::{KeyRecord, KeyVersion, OfStore, Registered};
use cairn_types::{TenantId, WallTime};
use futures::future::BoxFuture;
use zeroize::Zeroizing;

use super::data_key::WrappingCipher;
use super::data_key::random;
use super::key_cache::OpenKey;
use super::{DataKey, EncryptionMode, KEY_LENGTH, KeyRefusal, KeyService, ObjectEncryptionRecord, WrappedKey};
use crate::administration::{AdministrationError, AdministrationResult};
use crate::api::{Author, Page, SettingCondition, StoreError, StoreResult, StoreSettings};
use crate::entities::Refusal;
use crate::secrets::{KeyRing, SecretError};
use crate::store::Store;

/// The maximum number of versions of one key, which fit in one store setting.
pub const KEY_VERSIONS_MAX: usize = 500;

/// The setting name of the store key.
pub(super) const STORE_KEY: &str = "";

/// A tenant's named key, without its key material.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedKey {
    /// The key's name.
    pub name: String,
    /// Whether the key may be used.
    pub enabled: bool,
    /// The number of versions.
    pub versions: usize,
    /// When the first version was created, in milliseconds since 1970.
    pub created_ms: u64,
    /// When the newest version was created, in milliseconds since 1970.
    pub rotated_ms: u64,
}

impl NamedKey {
    fn new(name: &str, record: &KeyRecord) -> Self {
        let created = |version: Option<&KeyVersion>| version.map_or(0, |version| version.created_ms);
        Self {
            name: name.to_owned(),
            enabled: record.enabled,
            versions: record.versions.len(),
            created_ms: created(record.versions.first()),
            rotated_ms: created(record.versions.last()),
        }
    }
}

/// Whether this is a valid name for a key: 1 to 128 ASCII letters, digits, `-`, `_` and `.`.
#[must_use]
pub fn is_key_name(name: &str) -> bool {
    (1..=128).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

fn setting_name(tenant: TenantId, name: &str) -> String {
    format!("{}/{name}", tenant.0)
}

/// Returns the text that binds sealed key material to its key and version. An access key's secret is bound to the access key id
/// instead. No such id contains a zero byte, so sealed key material and a sealed secret cannot be exchanged.
fn binding(setting: &str, id: [u8; 8]) -> String {
    format!("\0key\0{setting}\0{:016x}", u64::from_be_bytes(id))
}

fn material(ring: &KeyRing, setting: &str, version: &KeyVersion) -> Result<Zeroizing<[u8; KEY_LENGTH]>, SecretError> {
    let bytes = ring.open(&version.sealed, &binding(setting, version.id))?;
    bytes.as_slice().try_into().map(Zeroizing::new).map_err(|_| SecretError::Envelope)
}

/// Encrypts a record's versions under `to`'s current key. If `known` already has a version encrypted under that key, its
/// ciphertext is reused.
pub(crate) fn rewrap(
    setting: &str,
    record: &KeyRecord,
    known: &[KeyVersion],
    from: &KeyRing,
    to: &KeyRing,
    random: &dyn cairn_disk::Random,
) -> Result<KeyRecord, SecretError> {
    let mut rewrapped = record.clone();
    for version in &mut rewrapped.versions {
        let key = material(from, setting, version)?;
        let is_same = |other: &&KeyVersion| {
            other.id == version.id && !to.is_outdated(&other.sealed) && material(to, setting, other).is_ok_and(|own| own == key)
        };
        version.sealed = match known.iter().find(is_same) {
            Some(other) => other.sealed.clone(),
            None => to.seal(key.as_slice(), &binding(setting, version.id), random)?,
        };
    }
    Ok(rewrapped)
}

#[allow(clippy::needless_pass_by_value, reason = "passed to `map_err`")]
pub(super) fn unusable(error: SecretError) -> StoreError {
    StoreError::Internal(format!("an encryption key cannot be used: {error}"))
}

impl Store {
    /// Like [`Store::update_setting`], for a record that is never deleted.
    pub(super) async fn update_record<T: Registered<OfStore>>(
        &self,
        author: &Author,
        name: &str,
        change: impl Fn(Option<T>) -> AdministrationResult<T>,
    ) -> AdministrationResult<T> {
        self.update_setting(author, name, |old| change(old).map(Some)).await?.ok_or_else(|| AdministrationError::missing("key"))
    }

    /// Generates a version. The caller holds `changing_secrets` until it is committed, so that its master key is not destroyed.
    pub(super) async fn new_version(&self, setting: &str, created: WallTime) -> StoreResult<KeyVersion> {
        let id = random()?;
        let key = Zeroizing::new(random::<KEY_LENGTH>()?);
        let sealed = self.sealing_ring().await?.seal(key.as_slice(), &binding(setting, id), &*self.core.random);
        Ok(KeyVersion { id, created_ms: created.0, sealed: sealed.map_err(unusable)? })
    }

    /// Generates a version of the store key. Its date is never shown, so catalog time is close enough.
    pub(super) async fn new_store_key_version(&self) -> StoreResult<KeyVersion> {
        let now = self.core.query(|catalog| catalog.time()).await?;
        self.new_version(STORE_KEY, WallTime(now.0)).await
    }

    /// Creates the store key unless it exists.
    pub async fn ensure_store_key(&self) -> StoreResult<()> {
        let _guard = self.changing_secrets.lock().await;
        if self.current_setting::<KeyRecord>(STORE_KEY).await?.is_some() {
            return Ok(());
        }
        let record = KeyRecord { enabled: true, versions: vec![self.new_store_key_version().await?] };
        match self.put_setting(Author::SETUP, STORE_KEY, &record, SettingCondition::Absent).await {
            Ok(()) => tracing::warn!("created the store's encryption key; losing the master key now loses encrypted objects"),
            // Another gateway has created it.
            Err(StoreError::PreconditionFailed) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Returns one version of the key that `mode` selects, or its newest version.
    async fn key_version(&self, mode: &EncryptionMode, id: Option<[u8; 8]>) -> StoreResult<Arc<OpenKey>> {
        let (setting, name) = match mode {
            EncryptionMode::Kms { tenant, key: Some(name), .. } => (setting_name(*tenant, name), name.as_str()),
            _ => (STORE_KEY.to_owned(), ""),
        };
        let mut stored = self.settings.store_setting(&self.core, KeyRecord::KIND, &setting).await?;
        let cache = &self.settings.managed_keys;
        let selector = (setting.clone(), id);
        if let Some(stored) = &stored
            && let Some(key) = cache.get(&selector, stored, &self.settings.key_ring())
        {
            return Ok(key);
        }
        let position_in = |record: &KeyRecord| match id {
            Some(id) => record.versions.iter().rposition(|version| version.id == id),
            None => record.versions.len().checked_sub(1),
        };
        let mut found = stored.as_ref().map(KeyRecord::decode).transpose()?;
        let has_version = found.as_ref().and_then(position_in).is_some();
        if !has_version {
            if setting == STORE_KEY && id.is_none() {
                self.ensure_store_key().await?;
            }
            // Another gateway may have created the version within the lifetime of the cache.
            found = self.current_setting(&setting).await?;
            // The cached record lacks this version, so the key must not be cached with it.
            stored = None;
        }
        let lost = || StoreError::Corrupt("the catalog lacks the key version that encrypts the object".to_owned());
        let record = match found {
            None if setting == STORE_KEY => return Err(lost()),
            None => return Err(StoreError::Key(KeyRefusal::NotFound(name.to_owned()))),
            Some(record) if !record.enabled => return Err(StoreError::Key(KeyRefusal::Disabled(name.to_owned()))),
            Some(record) => record,
        };
        let version = position_in(&record).and_then(|index| record.versions.get(index)).ok_or_else(lost)?;
        let ring = self.settings.key_ring();
        let material = material(&ring, &setting, version).map_err(unusable)?;
        let key = Arc::new(OpenKey { id: version.id, cipher: WrappingCipher::new(&material)? });
        if let Some(stored) = stored {
            cache.put(selector, stored, &ring, Arc::clone(&key));
        }
        Ok(key)
    }

    /// Creates a named key. Errors: [`Refusal::Invalid`], [`Refusal::Exists`].
    pub async fn create_named_key(
        &self,
        author: &Author,
        tenant: TenantId,
        name: &str,
        now: WallTime,
    ) -> AdministrationResult<NamedKey> {
        if !is_key_name(name) {
            let rule = "a key's name must have 1 to 128 characters of A-Z, a-z, 0-9, '-', '_' and '.'";
            return Err(Refusal::Invalid.because(rule));
        }
        let _guard = self.changing_secrets.lock().await;
        let setting = setting_name(tenant, name);
        let record = KeyRecord { enabled: true, versions: vec![self.new_version(&setting, now).await?] };
        match self.put_setting(author, &setting, &record, SettingCondition::Absent).await {
            Err(StoreError::PreconditionFailed) => Err(AdministrationError::exists("KMS key")),
            result => Ok(result.map(|()| NamedKey::new(name, &record))?),
        }
    }

    /// Adds a version, which wraps the data keys of new objects. Errors: [`Refusal::Missing`],
    /// [`Refusal::Invalid`] at [`KEY_VERSIONS_MAX`].
    pub async fn rotate_named_key(
        &self,
        author: &Author,
        tenant: TenantId,
        name: &str,
        now: WallTime,
    ) -> AdministrationResult<NamedKey> {
        let _guard = self.changing_secrets.lock().await;
        let version = self.new_version(&setting_name(tenant, name), now).await?;
        self.change_named_key(author, tenant, name, |record| {
            if record.versions.len() >= KEY_VERSIONS_MAX {
                let full = format!("the key has {KEY_VERSIONS_MAX} versions, which is the limit; create another key");
                return Err(Refusal::Invalid.because(full));
            }
            record.versions.push(version.clone());
            Ok(())
        })
        .await
    }

    /// Enables or disables a named key on all gateways within a second (R3). Errors: [`Refusal::Missing`].
    pub async fn enable_named_key(
        &self,
        author: &Author,
        tenant: TenantId,
        name: &str,
        enabled: bool,
    ) -> AdministrationResult<NamedKey> {
        self.change_named_key(author, tenant, name, |record| {
            record.enabled = enabled;
            Ok(())
        })
        .await
    }

    async fn change_named_key(
        &self,
        author: &Author,
        tenant: TenantId,
        name: &str,
        change: impl Fn(&mut KeyRecord) -> AdministrationResult<()>,
    ) -> AdministrationResult<NamedKey> {
        if !is_key_name(name) {
            return Err(AdministrationError::missing("KMS key"));
        }
        let change = |found: Option<KeyRecord>| {
            let mut record = found.ok_or_else(|| AdministrationError::missing("KMS key"))?;
            change(&mut record).map(|()| record)
        };
        Ok(NamedKey::new(name, &self.update_record(author, &setting_name(tenant, name), change).await?))
    }

    /// Lists a tenant's named keys by name.
    pub async fn list_named_keys(&self, tenant: TenantId, after: Option<&str>, limit: u32) -> StoreResult<Page<NamedKey>> {
        let prefix = setting_name(tenant, "");
        let page = self.list_settings::<KeyRecord>(&prefix, after.map(|after| setting_name(tenant, after)), limit).await?;
        let keys = page.entries.iter().map(|(name, record)| NamedKey::new(name.strip_prefix(&prefix).unwrap_or(name), record));
        Ok(Page { entries: keys.collect(), is_truncated: page.is_truncated })
    }
}

impl KeyService for Store {
    fn wrap_key<'a>(&'a self, mode: &'a EncryptionMode, data_key: &'a DataKey) -> BoxFuture<'a, StoreResult<WrappedKey>> {
        Box::pin(async move {
            let key = self.key_version(mode, None).await?;
            Ok(WrappedKey { key_version: key.id, bytes: data_key.wrap_with(&key.cipher, mode)? })
        })
    }

    fn unwrap_key<'a>(&'a self, record: &'a ObjectEncryptionRecord) -> BoxFuture<'a, StoreResult<DataKey>> {
        Box::pin(async move {
            let key = self.key_version(&record.mode, Some(record.key_version)).await?;
            DataKey::unwrap_with(&key.cipher, record)
                .ok_or_else(|| StoreError::Corrupt("a data key failed authentication".to_owned()))
        })
    }
}
