//! The cache of access keys, buckets and store settings, which every request needs (R3).
//!
//! The catalog's settings epoch rises with every change to any of them, so a value stays valid while the epoch is unchanged. An
//! entry is used only if the catalog has confirmed its epoch within the last second ([`SettingsConfig::confirmed_for_max`]). The
//! age counts from when the catalog was queried, which for a heartbeat may be before the request arrived. After that, a request
//! waits for the catalog and fails if it does not respond, so a stale cache never grants access. A change through this store is
//! visible to its next request.
//!
//! The changes that a tenant can make name their [`Subject`], and do not force a confirmation. Other entries are therefore read
//! again at most once per [`SettingsConfig::refresh_after`], however many changes there are (ADR 63).
//!
//! Missing keys and buckets are not cached, because random names from an attacker would evict the entries in use. Most store
//! settings that requests need do not exist, so their absence is cached, separately for the same reason.
//!
//! The cache limits its bytes, and [`super::loader`] the cost of a miss (A9).

use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::{AccessKeyName, FoundAccessKey, FoundBucket, FoundEntity, StoreSettingName};
use cairn_policy::{PolicyKind, Scope, User, attach_compiled};
use cairn_types::codec::Field as _;
use cairn_types::records::{BucketConfig, KeyScopeRecord, PersonRecord, PolicyRecord};
use cairn_types::{BucketId, BucketName, CatalogTime, Now, TenantId, WallTime};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::byte_cache::ByteCache;
use super::loader::{Load, Loader, Source};
use super::local_changes::{LocalChanges, Subject};
use super::owners::{self, capped};
use super::sign_on_deadlines::{has_passed, person_with_deadline};
use super::sizes;
use super::temporary::CredentialState;
use crate::api::{AccessKey, Bucket, EndedKey, KeyLookup, Kind, StoreError, StoreResult};
use crate::config::SettingsConfig;
use crate::core::Core;
use crate::encryption::key_cache::KeyCache;
use crate::requests::waits::{Wait, during};
use crate::secrets::KeyRing;

/// The catalog's latest confirmation.
#[derive(Debug, Clone, Copy)]
struct Confirmed {
    epoch: u64,
    /// When the catalog was queried.
    queried: Instant,
    /// The catalog time at that instant, or slightly later.
    time: CatalogTime,
}

impl Confirmed {
    /// A lower bound on the current catalog time, advanced by the local monotonic clock (T1).
    fn time_now(&self) -> CatalogTime {
        self.time.after(self.queried.elapsed())
    }
}

/// A cached access key. Its expiry is checked on each use.
#[derive(Clone)]
struct CachedKey {
    key: Arc<AccessKey>,
    expires: Option<CatalogTime>,
    /// The deadline of the key's person (K4).
    sign_on_deadline: Option<Now>,
}

impl CachedKey {
    fn awaits_sign_on(&self, confirmed: Confirmed, wall: WallTime) -> bool {
        self.sign_on_deadline.is_some_and(|deadline| has_passed(deadline, Now { catalog: confirmed.time_now(), wall }))
    }
}

#[derive(Clone)]
struct Entry<T> {
    epoch: u64,
    /// [`LocalChanges::count`] before the value was read.
    local: u64,
    value: T,
}

/// Completes a bucket that the catalog has returned, or rejects it.
type AcceptBucket<'a> = dyn Fn(FoundBucket) -> Option<FoundBucket> + Sync + 'a;

/// How a bucket is looked up.
#[derive(Clone, PartialEq, Eq, Hash)]
enum BucketKey {
    Name(TenantId, BucketName),
    Id(BucketId),
    /// A bucket of an additional database, whose name is in the first database. See [`SettingsCache::bucket_body`].
    Body(BucketId),
}

struct CachedSettings {
    confirmed: Option<Confirmed>,
    /// Counts local changes without a subject, so that a confirmation that was requested before one is not used after it.
    changes: u64,
    /// The time of the last such change. Earlier confirmations are not used.
    changed: Option<Instant>,
    local: LocalChanges,
    access_keys: ByteCache<Box<str>, Entry<CachedKey>>,
    buckets: ByteCache<BucketKey, Entry<Arc<Bucket>>>,
    store_settings: ByteCache<StoreSettingName, Entry<Bytes>>,
    /// The epoch at which each of these settings did not exist.
    missing_settings: ByteCache<StoreSettingName, u64>,
}

impl CachedSettings {
    fn current_key(&self, id: &str, confirmed: Confirmed, wall: WallTime) -> Option<CachedKey> {
        // A sign-on does not raise the epoch, so a person's deadline that has passed is read again.
        let is_current =
            |entry: &&Entry<CachedKey>| entry.epoch == confirmed.epoch && !entry.value.awaits_sign_on(confirmed, wall);
        let entry = self.access_keys.get(id).filter(is_current)?;
        let subjects = [Subject::Key(id), Subject::Tenant(entry.value.key.tenant)];
        if self.local.is_unchanged(subjects, entry.local) { Some(entry.value.clone()) } else { None }
    }

    fn current_bucket(&self, key: &BucketKey, epoch: u64) -> Option<Arc<Bucket>> {
        let Entry { local, value: bucket, .. } = self.buckets.get(key).filter(|entry| entry.epoch == epoch)?;
        let subjects = [Subject::Bucket(bucket.id), Subject::Tenant(bucket.tenant)];
        if self.local.is_unchanged(subjects, *local) { Some(Arc::clone(bucket)) } else { None }
    }
}

/// Invalidates a subject when it is dropped. That also covers a change whose future is dropped, and which may have committed.
pub(crate) struct Changing<'a>(&'a SettingsCache, Subject<'a>);

impl Drop for Changing<'_> {
    fn drop(&mut self) {
        self.0.state.lock().local.record(self.1);
    }
}

pub(crate) struct SettingsCache {
    config: SettingsConfig,
    state: Mutex<CachedSettings>,
    refreshing: tokio::sync::Mutex<()>,
    keys: Mutex<Arc<KeyRing>>,
    pub(crate) managed_keys: KeyCache,
    pub(super) credentials: CredentialState,
    loader: Loader,
}

impl SettingsCache {
    pub(crate) fn new(config: SettingsConfig, keys: KeyRing) -> Self {
        // The shares add up to 64.
        let share = |sixty_fourths: usize| config.bytes_max / 64 * sixty_fourths;
        let state = CachedSettings {
            confirmed: None,
            changes: 0,
            changed: None,
            local: LocalChanges::new(),
            access_keys: ByteCache::new(share(26)),
            buckets: ByteCache::new(share(26)),
            store_settings: ByteCache::new(share(4)),
            missing_settings: ByteCache::new(share(2)),
        };
        Self {
            state: Mutex::new(state),
            refreshing: tokio::sync::Mutex::new(()),
            keys: Mutex::new(Arc::new(keys)),
            managed_keys: KeyCache::new(share(1)),
            credentials: CredentialState::new(share(4)),
            loader: Loader::new(config.bytes_max, share(1)),
            config,
        }
    }

    /// The master keys.
    pub(crate) fn key_ring(&self) -> Arc<KeyRing> {
        Arc::clone(&self.keys.lock())
    }

    pub(crate) fn set_key_ring(&self, keys: KeyRing) {
        *self.keys.lock() = Arc::new(keys);
        self.changed();
    }

    /// Reports that settings may have changed through this store, so that the next request queries the catalog.
    pub(crate) fn changed(&self) {
        let mut state = self.state.lock();
        state.confirmed = None;
        state.changes += 1;
        state.changed = Some(Instant::now());
    }

    /// Like [`Self::changed`] for one subject. Hold the result during the change.
    pub(crate) fn changing<'a>(&'a self, subject: Subject<'a>) -> Changing<'a> {
        Changing(self, subject)
    }

    /// Returns a cached value, or else the count of local changes for the entry that the caller is about to read.
    fn cached<T>(&self, find: impl FnOnce(&CachedSettings) -> Option<T>) -> Result<T, u64> {
        let state = self.state.lock();
        find(&state).ok_or(state.local.count)
    }

    fn evict(&self, tenant: TenantId) {
        let mut state = self.state.lock();
        state.access_keys.retain(|entry| entry.value.key.tenant != tenant);
        state.buckets.retain(|entry| entry.value.tenant != tenant);
    }

    /// Reads a value that `find` has not found in the cache. `size` returns its tenant and its stored bytes. A large value is
    /// dropped, and read again in its tenant's turn, unless another request has cached it by then (A9).
    async fn read_missing<Cached, Found, Reading: Future<Output = StoreResult<Option<Found>>>>(
        &self,
        core: &Core,
        load: &mut Load<'_>,
        mut confirmed: Confirmed,
        find: impl Fn(&CachedSettings, Confirmed) -> Option<Cached>,
        read: impl Fn() -> Reading,
        size: impl Fn(&Found) -> (TenantId, usize),
    ) -> StoreResult<ControlFlow<Cached, Entry<Option<Found>>>> {
        loop {
            load.wait_to_read().await?;
            if load.has_turn() {
                confirmed = self.confirmed(core).await?;
            }
            let local = match self.cached(|state| find(state, confirmed)) {
                Ok(cached) => return Ok(ControlFlow::Break(cached)),
                Err(local) => local,
            };
            // The value is read after the epoch. If it is newer than that epoch, the only cost is one extra read later.
            let value = read().await?;
            if value.as_ref().map(&size).is_none_or(|(tenant, bytes)| load.accepts(tenant, bytes)) {
                return Ok(ControlFlow::Continue(Entry { epoch: confirmed.epoch, local, value }));
            }
        }
    }

    fn confirmed_within(&self, age_max: Duration) -> Option<Confirmed> {
        self.state.lock().confirmed.filter(|confirmed| confirmed.queried.elapsed() < age_max)
    }

    /// Returns an epoch that was confirmed recently enough for a request that arrives now (R3).
    async fn confirmed(&self, core: &Core) -> StoreResult<Confirmed> {
        if let Some(confirmed) = self.confirmed_within(self.config.refresh_after) {
            return Ok(confirmed);
        }
        // One deadline covers the queue and the query. The margin lets the catalog's own error reach the first request.
        let timeout = core.config.request_timeout + core.config.retry_pause_max;
        let refreshed = during(Wait::Catalog, pin!(tokio::time::timeout(timeout, self.refresh(core)))).await;
        let cause = || core.catalog.outage_cause().unwrap_or("the catalog did not confirm settings in time");
        refreshed.unwrap_or_else(|_| Err(StoreError::Unavailable(cause().to_owned())))
    }

    /// Confirms the epoch with the catalog. One request at a time does this, and the others use its result.
    async fn refresh(&self, core: &Core) -> StoreResult<Confirmed> {
        let _refreshing = match self.refreshing.try_lock() {
            Ok(guard) => guard,
            Err(_) => match self.confirmed_within(self.config.confirmed_for_max) {
                Some(confirmed) => return Ok(confirmed),
                None => self.refreshing.lock().await,
            },
        };
        let mut retries = core.retry_budget();
        loop {
            if let Some(confirmed) = self.confirmed_within(self.config.refresh_after) {
                return Ok(confirmed);
            }
            let changes = self.state.lock().changes;
            let since = self.since();
            let settings = core.query(|catalog| catalog.confirm_settings(since)).await?;
            // The age counts from when the catalog was queried, which may be before this call.
            let confirmed = Confirmed { epoch: settings.epoch, queried: settings.confirmed, time: settings.time };
            let is_fresh = confirmed.queried.elapsed() < self.config.confirmed_for_max;
            if self.keep(confirmed, changes) && is_fresh {
                return Ok(confirmed);
            }
            if !is_fresh && !retries.pause().await {
                return Err(StoreError::Unavailable("the catalog is too slow to confirm settings".to_owned()));
            }
        }
    }

    /// The earliest usable confirmation: after the last local change, and not about to expire.
    fn since(&self) -> Instant {
        let age_max = (self.config.confirmed_for_max + self.config.refresh_after) / 2;
        let now = Instant::now();
        let recent = now.checked_sub(age_max).unwrap_or(now);
        self.state.lock().changed.map_or(recent, |changed| changed.max(recent))
    }

    /// Stores a confirmation, unless a local change happened since it was requested.
    fn keep(&self, confirmed: Confirmed, changes: u64) -> bool {
        let mut state = self.state.lock();
        let is_unchanged = state.changes == changes;
        if is_unchanged {
            state.confirmed = Some(confirmed);
        }
        is_unchanged
    }

    /// A lower bound on the current catalog time.
    pub(super) async fn time(&self, core: &Core) -> StoreResult<CatalogTime> {
        Ok(self.confirmed(core).await?.time_now())
    }

    /// Returns an enabled key that has not expired in catalog time. A role must not be allowed to sign requests (A4).
    pub(crate) async fn key_or_role(&self, core: &Core, access_key_id: &str) -> StoreResult<Option<Arc<AccessKey>>> {
        Ok(self.look_up_key(core, access_key_id, WallTime::default()).await?.ok())
    }

    /// Like [`Self::key_or_role`], and says why a key is unusable. It also compares `wall` with the deadline of a person (K4).
    pub(super) async fn look_up_key(&self, core: &Core, access_key_id: &str, wall: WallTime) -> StoreResult<KeyLookup> {
        let confirmed = self.confirmed(core).await?;
        let current = |cached: CachedKey| match cached.expires {
            Some(expires) if expires <= confirmed.time_now() => Err(Some(EndedKey::expired(&cached.key))),
            _ if cached.awaits_sign_on(confirmed, wall) => Err(Some(EndedKey::awaiting_sign_on(&cached.key))),
            _ => Ok(cached.key),
        };
        let found = match self.cached(|state| state.current_key(access_key_id, confirmed, wall)) {
            Ok(cached) => Ok(cached),
            Err(_) => Box::pin(self.load_key(core, access_key_id, confirmed, wall)).await?,
        };
        Ok(found.and_then(current))
    }

    async fn load_key(
        &self,
        core: &Core,
        access_key_id: &str,
        confirmed: Confirmed,
        wall: WallTime,
    ) -> StoreResult<Result<CachedKey, Option<EndedKey>>> {
        let name = AccessKeyName { access_key_id: access_key_id.to_owned() };
        let evict = |tenant| self.evict(tenant);
        let mut load = self.loader.begin(&access_key_id, core.config.request_timeout, &evict);
        let find = |state: &CachedSettings, confirmed| state.current_key(access_key_id, confirmed, wall);
        let read = || core.query(|catalog| catalog.access_key(name.clone()));
        let size = |found: &FoundAccessKey| (found.record.tenant, sizes::of_stored_key(found));
        let Entry { epoch, local, value: found } = match self.read_missing(core, &mut load, confirmed, find, read, size).await? {
            ControlFlow::Break(cached) => return Ok(Ok(cached)),
            ControlFlow::Continue(read) => read,
        };
        let ended = found.as_ref().map(if_unusable);
        let Some(cached) = self.usable(core, &mut load, found).await? else {
            self.state.lock().access_keys.remove(access_key_id);
            return Ok(Err(ended));
        };
        let entry = Entry { epoch, local, value: cached.clone() };
        let bytes = sizes::of_key(&cached.key);
        self.state.lock().access_keys.insert(access_key_id.into(), entry, bytes);
        Ok(Ok(cached))
    }

    /// Returns `None` for a key that is disabled, or whose user is, or whose person has no role.
    async fn usable(&self, core: &Core, load: &mut Load<'_>, found: Option<FoundAccessKey>) -> StoreResult<Option<CachedKey>> {
        let is_enabled =
            |found: &FoundAccessKey| found.record.enabled && found.entities.first().is_none_or(|user| user.record.enabled);
        let Some(found) = found.filter(is_enabled) else { return Ok(None) };
        let tenant = found.record.tenant;
        let expires = found.record.expires;
        let person = found.record.details.origin.person().map(|id| PersonRecord::name(Some(tenant), id));
        let mut key = self.unsealed(load, found).await?;
        let mut sign_on_deadline = None;
        if let Some(name) = person {
            let Some((person, deadline)) = Box::pin(person_with_deadline(core, &name)).await? else { return Ok(None) };
            sign_on_deadline = deadline;
            let Some(capped_key) = capped(key, &person) else { return Ok(None) };
            key = capped_key;
        }
        Ok(Some(CachedKey { key: Arc::new(key), expires, sign_on_deadline }))
    }

    async fn unsealed(&self, load: &mut Load<'_>, found: FoundAccessKey) -> StoreResult<AccessKey> {
        let FoundAccessKey { access_key_id, record, account_name, tenant_name, entities } = found;
        let secret = self.key_ring().open(&record.sealed_secret, &access_key_id).map_err(|error| {
            tracing::error!(access_key_id, %error, "an access key cannot be used");
            StoreError::Internal(format!("access key {access_key_id}: {error}"))
        })?;
        let secret = std::str::from_utf8(&secret)
            .map_err(|_| StoreError::Internal(format!("access key {access_key_id}: the secret is not UTF-8")))?;
        let details = record.details;
        let KeyScopeRecord { prefix, no_delete, deletable_prefix, policy } = details.scope;
        let source = policy.as_deref().map(|text| Source::Text(text, PolicyKind::Key));
        let policy = load.compile(record.tenant, source.as_slice()).await?.pop().transpose();
        // A policy that this version cannot evaluate makes the key unusable.
        let policy = policy.map_err(|why| StoreError::Internal(format!("access key {access_key_id}: {why}")))?;
        let scope = Scope { prefix, no_delete, deletable_prefix, policy };
        let user = owners::user(load, record.tenant, &entities).await?;
        let key = AccessKey {
            tenant_name: tenant_name.into(),
            own_buckets: details.own_buckets,
            user,
            manages_users: details.origin.manages_users,
            scope: Arc::new(scope),
            created: record.created.wall,
            expires: details.expires_wall,
            role: details.role.map(Arc::new),
            ..AccessKey::new(&access_key_id, secret, record.tenant, record.account, &account_name, record.grants)
        };
        key.last_use.set(details.last_used.unwrap_or_default());
        Ok(key)
    }

    pub(crate) async fn bucket(&self, core: &Core, tenant: TenantId, name: &str) -> StoreResult<Option<Arc<Bucket>>> {
        let Ok(name) = name.parse::<BucketName>() else { return Ok(None) };
        self.find_bucket(core, BucketKey::Name(tenant, name), &Some).await
    }

    pub(crate) async fn bucket_by_id(&self, core: &Core, id: BucketId) -> StoreResult<Option<Arc<Bucket>>> {
        self.find_bucket(core, BucketKey::Id(id), &|found| found.record.trashed.is_none().then_some(found)).await
    }

    /// The bucket as it was last read, which may be outdated.
    pub(crate) fn last_seen_bucket(&self, id: BucketId) -> Option<Arc<Bucket>> {
        self.state.lock().buckets.get(&BucketKey::Id(id)).map(|entry| Arc::clone(&entry.value))
    }

    async fn find_bucket(&self, core: &Core, key: BucketKey, accept: &AcceptBucket<'_>) -> StoreResult<Option<Arc<Bucket>>> {
        let confirmed = self.confirmed(core).await?;
        match self.cached(|state| state.current_bucket(&key, confirmed.epoch)) {
            Ok(bucket) => Ok(Some(bucket)),
            Err(_) => Box::pin(self.load_bucket(core, key, accept, confirmed)).await,
        }
    }

    async fn load_bucket(
        &self,
        core: &Core,
        key: BucketKey,
        accept: &AcceptBucket<'_>,
        confirmed: Confirmed,
    ) -> StoreResult<Option<Arc<Bucket>>> {
        let evict = |tenant| self.evict(tenant);
        let mut load = self.loader.begin(&key, core.config.request_timeout, &evict);
        let find = |state: &CachedSettings, confirmed: Confirmed| state.current_bucket(&key, confirmed.epoch);
        let read = || async {
            let found = match &key {
                BucketKey::Name(tenant, name) => core.query(|catalog| catalog.bucket_by_name(*tenant, name.clone())).await?,
                BucketKey::Id(id) | BucketKey::Body(id) => core.query(|catalog| catalog.bucket(*id)).await?,
            };
            let Some(bucket) = found.and_then(accept).map(Bucket::from) else { return Ok(None) };
            let mut stored = Vec::new();
            bucket.config.write(&mut stored);
            Ok(Some((bucket, stored)))
        };
        let size = |(bucket, stored): &(Bucket, Vec<u8>)| (bucket.tenant, stored.len());
        let Entry { epoch, local, value } = match self.read_missing(core, &mut load, confirmed, find, read, size).await? {
            ControlFlow::Break(bucket) => return Ok(Some(bucket)),
            ControlFlow::Continue(read) => read,
        };
        let Some((mut bucket, stored)) = value else {
            self.state.lock().buckets.remove(&key);
            return Ok(None);
        };
        // A copy, because the catalog's records may be slices that keep much larger buffers alive.
        let stored_bytes = stored.len();
        bucket.config = BucketConfig::read(&mut Bytes::from(stored.into_boxed_slice())).unwrap_or(bucket.config);
        let own_bytes = load.compute(|| sizes::of_bucket(&bucket.config, stored_bytes)).await;
        let mut bytes = own_bytes;
        if let Ok(Some(record)) = bucket.config.get::<PolicyRecord>() {
            let policy = load.compile(bucket.tenant, &[Source::Bucket(record)]).await?.pop().and_then(Result::ok);
            bytes += policy.as_ref().map_or(0, |policy| policy.memory_bytes());
            attach_compiled(&bucket.config, policy);
        }
        let bucket = Arc::new(bucket);
        load.track(&bucket, own_bytes)?;
        let entry = Entry { epoch, local, value: Arc::clone(&bucket) };
        let mut state = self.state.lock();
        // The bucket is also cached by ID, because a write looks its limits up by the ID.
        if matches!(key, BucketKey::Name(..)) {
            state.buckets.insert(BucketKey::Id(bucket.id), entry.clone(), bytes);
        }
        state.buckets.insert(key, entry, bytes);
        Ok(Some(bucket))
    }

    /// Builds a user for a report, within the same limits as for a key. `entities` has the user first.
    pub(super) async fn user(&self, core: &Core, tenant: TenantId, entities: &[FoundEntity]) -> StoreResult<Option<Arc<User>>> {
        let evict = |tenant| self.evict(tenant);
        owners::user(&mut self.loader.begin(&tenant, core.config.request_timeout, &evict), tenant, entities).await
    }

    pub(crate) async fn store_setting(&self, core: &Core, kind: Kind, name: &str) -> StoreResult<Option<Bytes>> {
        if name.len() > cairn_catalog::STORE_SETTING_NAME_LENGTH_MAX {
            return Ok(None);
        }
        let epoch = self.confirmed(core).await?.epoch;
        let name = StoreSettingName { kind: kind.number, name: name.to_owned() };
        {
            let state = self.state.lock();
            if state.missing_settings.get(&name) == Some(&epoch) {
                return Ok(None);
            }
            if let Some(entry) = state.store_settings.get(&name).filter(|entry| entry.epoch == epoch) {
                return Ok(Some(entry.value.clone()));
            }
        }
        // A copy, because the catalog's value may be a slice that keeps a much larger buffer alive.
        let found = core.query(|catalog| catalog.store_setting(name.clone())).await?.map(|value| Bytes::copy_from_slice(&value));
        let mut state = self.state.lock();
        if let Some(value) = found.clone() {
            state.missing_settings.remove(&name);
            // No `Subject` covers a store setting, so its `local` is never read.
            let bytes = name.name.len() + value.len();
            state.store_settings.insert(name, Entry { epoch, local: 0, value }, bytes);
        } else {
            state.store_settings.remove(&name);
            let bytes = name.name.len();
            state.missing_settings.insert(name, epoch, bytes);
        }
        Ok(found)
    }

    /// Returns the bucket in this database that a name in the first database points to; `None` if it was deleted.
    pub(crate) async fn bucket_body(&self, core: &Core, name_entry: &Bucket) -> StoreResult<Option<Arc<Bucket>>> {
        let accept = |found: FoundBucket| {
            // A database that was rolled back may have reused the id for another bucket.
            let is_same = found.record.tenant == name_entry.tenant && found.record.name == name_entry.name;
            // Only the first database has the accounts.
            is_same.then(|| FoundBucket { owner_name: name_entry.owner_name.to_string(), ..found })
        };
        self.find_bucket(core, BucketKey::Body(name_entry.id), &accept).await
    }
}

/// The cause, if [`SettingsCache::usable`] refuses this key.
fn if_unusable(found: &FoundAccessKey) -> EndedKey {
    let cause = if !found.record.enabled {
        "the access key is disabled"
    } else if found.entities.first().is_some_and(|user| !user.record.enabled) {
        "the user of the access key is disabled"
    } else {
        "the person who owns the access key has no role in the tenant"
    };
    EndedKey { tenant: found.record.tenant, cause, remedy: None }
}
