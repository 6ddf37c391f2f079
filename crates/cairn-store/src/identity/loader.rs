//! Limits what a miss in the settings cache can cost (A9).
//!
//! A tenant can cause misses at will, and so can any client that knows a key's ID. One user can have megabytes of policies, and
//! one bucket a megabyte of lifecycle rules. Therefore:
//!
//! - A policy is compiled once while any key, bucket or request still has it. A change of settings recompiles nothing.
//! - A tenant's costly loads take turns, and pause for as long as they compute. Its small loads and other tenants do not wait.
//! - Running requests keep values alive that the cache has evicted. A tenant whose values exceed a limit gets no further large
//!   ones until some of those requests have ended. The limit is lower while all tenants together hold too much.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_policy::{MalformedPolicy, Policy, PolicyKind};
use cairn_types::TenantId;
use cairn_types::codec::Record as _;
use cairn_types::records::PolicyRecord;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tokio::sync::OwnedMutexGuard;
use tokio::time::Instant;

use super::byte_cache::ByteCache;
use crate::api::{Bucket, StoreError, StoreResult};

/// A larger key or bucket is read in its tenant's turn, and counts towards the tenant's limit.
const LARGE_BYTES: usize = 128 << 10;
/// More text of policies than this is compiled in its tenant's turn.
const FREELY_COMPILED_BYTES_MAX: usize = 2 << 10;
/// The loads of a tenant that may wait. Those of keys are not verified yet, so they must leave other tenants enough of the
/// gateway's running requests. Both numbers grow with the memory budget, and this one stays at about half of the other.
const CACHE_BYTES_PER_WAITER: usize = 192 << 10;
const WAITERS_MIN: usize = 128;
const WAITERS_MAX: usize = 1024;
/// The resolution of the runtime's timers.
const PAUSE_MIN: Duration = Duration::from_millis(1);

/// A stored policy.
#[derive(Clone, Copy)]
pub(super) enum Source<'a> {
    Text(&'a str, PolicyKind),
    Bucket(&'a PolicyRecord),
}

impl Source<'_> {
    fn length(self) -> usize {
        match self {
            Self::Text(text, _) => text.len(),
            Self::Bucket(record) => record.text.len(),
        }
    }

    fn digest(self) -> [u8; 32] {
        let digest = |kind: PolicyKind, bytes: &[u8]| Sha256::new().chain_update([kind as u8]).chain_update(bytes).finalize();
        match self {
            Self::Text(text, kind) => digest(kind, text.as_bytes()).into(),
            Self::Bucket(record) => digest(PolicyKind::Bucket, &record.encode()).into(),
        }
    }

    fn compile(self) -> Result<Policy, MalformedPolicy> {
        match self {
            Self::Text(text, kind) => Policy::parse(text, kind),
            Self::Bucket(record) => Policy::of_record(record),
        }
    }
}

/// A value that may still be in memory.
struct Tracked<T> {
    value: Weak<T>,
    bytes: usize,
}

impl<T> Tracked<T> {
    fn live_bytes(&self) -> usize {
        if self.value.strong_count() > 0 { self.bytes } else { 0 }
    }
}

#[derive(Default)]
struct OfTenant {
    turn: Arc<tokio::sync::Mutex<()>>,
    /// By the digest of their source.
    policies: BTreeMap<[u8; 32], Tracked<Policy>>,
    large_buckets: Vec<Tracked<Bucket>>,
}

impl OfTenant {
    fn live_bytes(&self) -> usize {
        self.policies.values().map(Tracked::live_bytes).chain(self.large_buckets.iter().map(Tracked::live_bytes)).sum()
    }
}

struct LoaderState {
    tenants: BTreeMap<TenantId, OfTenant>,
    /// How many more entries may be added before the unused ones are dropped.
    additions_until_sweep: usize,
    /// The tenants of the keys and buckets that were large when they were last read, by a hash of their name.
    large: ByteCache<u64, TenantId>,
}

impl LoaderState {
    /// Returns the tenant's entry for an addition.
    fn of(&mut self, tenant: TenantId) -> &mut OfTenant {
        if self.additions_until_sweep == 0 {
            let mut kept = 0;
            self.tenants.retain(|_, own| {
                own.policies.retain(|_, policy| policy.live_bytes() > 0);
                own.large_buckets.retain(|bucket| bucket.live_bytes() > 0);
                let count = own.policies.len() + own.large_buckets.len() + Arc::strong_count(&own.turn) - 1;
                kept += count;
                count > 0
            });
            // Waiting for as many additions keeps the average cost of a sweep constant.
            self.additions_until_sweep = kept + 64;
        }
        self.additions_until_sweep -= 1;
        self.tenants.entry(tenant).or_default()
    }
}

pub(super) struct Loader {
    /// The size of the settings cache, from which the limits follow.
    cache_bytes: usize,
    state: Mutex<LoaderState>,
}

impl Loader {
    /// `names_bytes` is the memory for remembering which keys and buckets are large.
    pub fn new(cache_bytes: usize, names_bytes: usize) -> Self {
        let state = LoaderState { tenants: BTreeMap::new(), additions_until_sweep: 0, large: ByteCache::new(names_bytes) };
        Self { cache_bytes, state: Mutex::new(state) }
    }

    /// Starts to load the key or bucket with this name. `evict` removes a tenant's entries from the cache.
    pub fn begin<'a>(&'a self, name: &impl Hash, wait_max: Duration, evict: &'a (dyn Fn(TenantId) + Sync)) -> Load<'a> {
        let mut hasher = DefaultHasher::new();
        name.hash(&mut hasher);
        let name = hasher.finish();
        let large_of = self.state.lock().large.get(&name).copied();
        Load { loader: self, name, wait_max, evict, large_of, turn: None, unpaused: Duration::ZERO }
    }

    fn compiled(&self, tenant: TenantId, digest: &[u8; 32]) -> Option<Arc<Policy>> {
        self.state.lock().tenants.get(&tenant)?.policies.get(digest)?.value.upgrade()
    }

    /// Returns no tenant if `tenant` may load more, and otherwise those whose values are in its way. A tenant can always have a
    /// quarter of the cache's size, and at most twice that size. All tenants together can have three times that size.
    fn crowding(&self, tenant: TenantId) -> Vec<TenantId> {
        let state = self.state.lock();
        let own = state.tenants.get(&tenant).map_or(0, OfTenant::live_bytes);
        let is_large = |bytes: usize| bytes > self.cache_bytes / 4;
        if own > 2 * self.cache_bytes {
            return vec![tenant];
        }
        if !is_large(own) || state.tenants.values().map(OfTenant::live_bytes).sum::<usize>() <= 3 * self.cache_bytes {
            return Vec::new();
        }
        state.tenants.iter().filter(|(_, own)| is_large(own.live_bytes())).map(|(tenant, _)| *tenant).collect()
    }
}

/// The load of one key or bucket. Keep it until the value is in the cache, where the next load in turn may find it.
pub(super) struct Load<'a> {
    loader: &'a Loader,
    name: u64,
    wait_max: Duration,
    evict: &'a (dyn Fn(TenantId) + Sync),
    /// The tenant, if the value is known to be large.
    large_of: Option<TenantId>,
    turn: Option<OwnedMutexGuard<()>>,
    /// The time that it has computed since its last pause.
    unpaused: Duration,
}

impl Load<'_> {
    /// Waits until the value may be read from the catalog.
    pub async fn wait_to_read(&mut self) -> StoreResult<()> {
        match self.large_of {
            Some(tenant) => self.take_turn(tenant).await,
            None => Ok(()),
        }
    }

    pub fn has_turn(&self) -> bool {
        self.turn.is_some()
    }

    /// Whether to go on with a value that was read. If not, the caller drops it and starts again with [`Self::wait_to_read`],
    /// so that no waiting request holds a large value.
    pub fn accepts(&mut self, tenant: TenantId, stored_bytes: usize) -> bool {
        if stored_bytes > LARGE_BYTES {
            self.large_of = Some(tenant);
            self.loader.state.lock().large.insert(self.name, tenant, 0);
            return self.has_turn();
        }
        if self.large_of.take().is_some() {
            self.loader.state.lock().large.remove(&self.name);
        }
        true
    }

    async fn take_turn(&mut self, tenant: TenantId) -> StoreResult<()> {
        if !self.has_turn() {
            let turn = Arc::clone(&self.loader.state.lock().of(tenant).turn);
            let busy =
                || StoreError::Busy("too many requests wait for the tenant's policies or bucket configurations".to_owned());
            if Arc::strong_count(&turn) > (self.loader.cache_bytes / CACHE_BYTES_PER_WAITER).clamp(WAITERS_MIN, WAITERS_MAX) {
                return Err(busy());
            }
            self.turn = Some(tokio::time::timeout(self.wait_max, turn.lock_owned()).await.map_err(|_| busy())?);
        }
        Ok(())
    }

    /// Runs `work`. In its tenant's turn, the load then pauses for as long, so the tenant gets at most half a core.
    pub async fn compute<T>(&mut self, work: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        let result = work();
        self.unpaused += began.elapsed();
        if self.has_turn() && self.unpaused >= PAUSE_MIN {
            tokio::time::sleep(std::mem::take(&mut self.unpaused)).await;
        }
        result
    }

    fn make_room(&self, tenant: TenantId) -> StoreResult<()> {
        let crowding = self.loader.crowding(tenant);
        if crowding.is_empty() {
            return Ok(());
        }
        crowding.into_iter().for_each(self.evict);
        if self.loader.crowding(tenant).is_empty() {
            return Ok(());
        }
        Err(StoreError::Busy("the tenant's policies and bucket configurations in use exceed its share of --memory".to_owned()))
    }

    /// Returns the compiled form of each source, in their order.
    pub async fn compile(
        &mut self,
        tenant: TenantId,
        sources: &[Source<'_>],
    ) -> StoreResult<Vec<Result<Arc<Policy>, MalformedPolicy>>> {
        let loader = self.loader;
        let mut digests = Vec::with_capacity(sources.len());
        let mut uncompiled_bytes = 0;
        for source in sources {
            let digest = self.compute(|| source.digest()).await;
            uncompiled_bytes += if loader.compiled(tenant, &digest).is_some() { 0 } else { source.length() };
            digests.push(digest);
        }
        if uncompiled_bytes > FREELY_COMPILED_BYTES_MAX {
            self.take_turn(tenant).await?;
        }
        let mut policies = Vec::with_capacity(sources.len());
        for (source, digest) in sources.iter().zip(digests) {
            if self.has_turn() && loader.compiled(tenant, &digest).is_none() {
                self.make_room(tenant)?;
            }
            let compile = || -> Result<Arc<Policy>, MalformedPolicy> {
                if let Some(policy) = loader.compiled(tenant, &digest) {
                    return Ok(policy);
                }
                let policy = Arc::new(source.compile()?);
                let tracked = Tracked { value: Arc::downgrade(&policy), bytes: policy.memory_bytes() };
                loader.state.lock().of(tenant).policies.insert(digest, tracked);
                Ok(policy)
            };
            policies.push(self.compute(compile).await);
        }
        Ok(policies)
    }

    /// Counts a bucket towards its tenant's limit. `bytes` excludes its compiled policy.
    pub fn track(&self, bucket: &Arc<Bucket>, bytes: usize) -> StoreResult<()> {
        if bytes > LARGE_BYTES {
            self.make_room(bucket.tenant)?;
            self.loader.state.lock().of(bucket.tenant).large_buckets.push(Tracked { value: Arc::downgrade(bucket), bytes });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn compile(loader: &Loader, tenant: u64, name: &str) -> StoreResult<Arc<Policy>> {
        let resource = format!("arn:aws:s3:::{name}/{}", "k".repeat(10_000));
        let text = format!(r#"{{"Statement": {{"Effect": "Allow", "Action": "*", "Resource": "{resource}"}}}}"#);
        let mut load = loader.begin(&name, Duration::from_secs(1), &|_| ());
        Ok(load.compile(TenantId(tenant), &[Source::Text(&text, PolicyKind::Key)]).await?.remove(0).unwrap())
    }

    /// A9.
    #[tokio::test(start_paused = true)]
    async fn policies_in_use_are_shared_and_limit_only_their_tenant() {
        let loader = Loader::new(4000, 5000);
        let first = compile(&loader, 1, "first").await.unwrap();
        assert!(Arc::ptr_eq(&first, &compile(&loader, 1, "first").await.unwrap()));
        assert!(matches!(compile(&loader, 1, "second").await, Err(StoreError::Busy(_))));
        assert!(compile(&loader, 2, "second").await.is_ok());
        drop(first);
        assert!(compile(&loader, 1, "second").await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_value_is_read_only_in_its_tenants_turn() {
        let loader = Loader::new(5000, 5000);
        let begin = |name: &str| loader.begin(&name, Duration::from_secs(1), &|_| ());
        let mut load = begin("large");
        assert!(!load.accepts(TenantId(1), LARGE_BYTES + 1));
        load.wait_to_read().await.unwrap();
        assert!(load.accepts(TenantId(1), LARGE_BYTES + 1));
        assert!(begin("large").wait_to_read().await.is_err());
        assert!(begin("small").wait_to_read().await.is_ok());
    }
}
