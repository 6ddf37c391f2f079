//! The job that releases kept versions: when their period ends, and earlier if they must give way (V2, V3).
//!
//! One job covers all catalog databases, because they share the zones.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_catalog::state::{Query, QueryResult};
use cairn_catalog::{CatalogResult, KeptSelection, Limits, ListKept};
use cairn_disk::Clock;
use cairn_jobs::{Context, Job, Registration, Round};
use cairn_types::ids::ZONE_COUNT;
use cairn_types::records::{KeptSize, Size, TenantLimitsRecord};
use cairn_types::{BucketId, CatalogTime, Now, TenantId, ZoneIndex};
use tokio::time::Instant;

use super::room::{self, ZoneRoom, ZoneSample};
use crate::api::StoreResult;
use crate::databases::Databases;
use crate::error::store_error;
use crate::store::Store;

/// The name of the job.
pub const NAME: &str = "undo";
/// The longest pause between two passes while versions are kept.
const PAUSE_MAX: Duration = Duration::from_mins(1);
/// The pause after a pass is at least this multiple of the time that it took to list the buckets.
const PAUSE_FACTOR: u32 = 10;
/// The next pass is due when writes at these rates could have used up the room, in bytes per second.
const CHUNK_RATE: u64 = 1 << 30;
const CATALOG_RATE: u64 = 64 << 20;
/// The most pages that expire in one bucket before the other buckets, and giving way, get their turn.
const PAGES_PER_TURN: usize = 32;
/// A tenant's kept versions may take this multiple of its size quota. A rewind of a full quota keeps as much again (M6).
const QUOTA_FACTOR: u64 = 2;

/// The counters of the job.
pub mod counters {
    use cairn_jobs::Counter;

    /// Kept versions that were released at the end of their period.
    pub const EXPIRED: Counter = Counter("kept_versions_expired");
    /// Kept versions that were released earlier, to make room.
    pub const GIVEN_WAY: Counter = Counter("kept_versions_given_way");
    /// The kept versions at the last pass.
    pub const VERSIONS: Counter = Counter("kept_versions");
    /// Their size.
    pub const BYTES: Counter = Counter("kept_bytes");
    /// The buckets whose versions gave way within their period, since this gateway took the job.
    pub const SHORTENED: Counter = Counter("buckets_shortened");
}

pub(super) fn registration(databases: &Databases, clock: Arc<dyn Clock>) -> Registration {
    let stores: Vec<_> = databases.all().iter().map(Arc::downgrade).collect();
    let is_local = databases.first().core.replicator.zones().are_local_disks();
    let create = move |context| Undo {
        stores: stores.clone(),
        context,
        clock: Arc::clone(&clock),
        is_local,
        next_pass: Instant::now(),
        rooms: Default::default(),
        searched: BTreeMap::new(),
        shortened: BTreeMap::new(),
    };
    let interval = Duration::from_secs(if is_local { 1 } else { 5 });
    Registration::new(NAME, interval, create).lease(NAME).progress(counters::EXPIRED).pausable().cancellable()
}

struct Undo {
    stores: Vec<Weak<Store>>,
    context: Arc<Context>,
    clock: Arc<dyn Clock>,
    /// Whether the catalog is on the zones' disks.
    is_local: bool,
    next_pass: Instant,
    rooms: [ZoneRoom; ZONE_COUNT],
    /// For each bucket, a time up to which none of the removed versions was written within the period.
    searched: BTreeMap<BucketId, CatalogTime>,
    /// Until when each bucket's period has a gap.
    shortened: BTreeMap<BucketId, Instant>,
}

/// A bucket that has kept versions.
struct Holder {
    store: Arc<Store>,
    id: BucketId,
    tenant: TenantId,
    period: Duration,
    kept: KeptSize,
    /// The time of its database at the start of the pass.
    now: Now,
}

impl Holder {
    /// The time at which the period began. It allows for catalog time that catches up (T1).
    fn period_start(&self) -> CatalogTime {
        self.now.catalog.before(self.period + self.now.gain(self.period))
    }

    fn expired(&self) -> KeptSelection {
        KeptSelection::RemovedBy(self.period_start())
    }
}

/// One of the limits on kept versions.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Limit {
    Chunks,
    /// The catalog's rows and inline bodies. Only versions that were written within the period give way to it, because the older
    /// ones were in the catalog before.
    Catalog,
    Both,
}

impl Limit {
    fn measure(self, size: KeptSize) -> u64 {
        match self {
            Self::Chunks => size.chunk_bytes,
            Self::Catalog => size.catalog_bytes,
            Self::Both => size.bytes(),
        }
    }

    fn total(self, holders: &[Holder]) -> u64 {
        holders.iter().map(|holder| self.measure(holder.kept)).sum()
    }
}

impl Job for Undo {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            if Instant::now() < self.next_pass || !self.context.has_lease().await? {
                return Ok(false);
            }
            Ok(self.pass().await?)
        })
    }
}

impl Undo {
    /// Returns whether more versions have expired than it has released.
    async fn pass(&mut self) -> StoreResult<bool> {
        let began = Instant::now();
        let stores: Vec<_> = self.stores.iter().filter_map(Weak::upgrade).filter(|store| store.outage().is_none()).collect();
        let (mut holders, contents) = self.survey(&stores).await?;
        let pause_min = began.elapsed() * PAUSE_FACTOR;
        let mut has_more = false;
        if let Some(first) = stores.first().filter(|_| !holders.is_empty()) {
            for store in &stores {
                has_more |= self.expire(store, &mut holders).await;
            }
            let pause = self.make_room(first, &stores, &mut holders, contents).await?;
            let shortest = holders.iter().map(|holder| holder.period / PAUSE_FACTOR).min().unwrap_or_default();
            self.next_pass = began + if has_more { Duration::ZERO } else { pause.min(shortest).max(pause_min).min(PAUSE_MAX) };
        }
        self.searched.retain(|bucket, _| holders.binary_search_by_key(bucket, |holder| holder.id).is_ok());
        self.shortened.retain(|_, until| *until > began);
        self.context.set(counters::VERSIONS, holders.iter().map(|holder| holder.kept.versions).sum());
        self.context.set(counters::BYTES, Limit::Both.total(&holders));
        self.context.set(counters::SHORTENED, self.shortened.len() as u64);
        Ok(has_more)
    }

    /// Returns the buckets with kept versions that may be released, by ID, and the size of all buckets' contents.
    async fn survey(&self, stores: &[Arc<Store>]) -> StoreResult<(Vec<Holder>, Size)> {
        let mut has_any = false;
        for store in stores {
            has_any |= store.core.has_kept_versions().await.map_err(store_error)?;
        }
        let mut holders = Vec::new();
        let mut contents = Size::default();
        for store in stores.iter().filter(|_| has_any) {
            let mut buckets = store.all_usage().await?;
            contents = contents.plus(buckets.iter().map(|bucket| bucket.usage.size()).sum());
            buckets.retain(|bucket| bucket.usage.kept.versions > 0);
            if buckets.is_empty() || store.core.awaits_review().await.map_err(store_error)? {
                continue;
            }
            let found = store.buckets_by_id(&buckets.iter().map(|bucket| bucket.id).collect::<Vec<_>>()).await?;
            let now = Now { catalog: store.core.query(|catalog| catalog.time()).await?, wall: self.clock.wall_time() };
            for bucket in buckets {
                let Some(found) = found.get(&bucket.id) else { continue };
                let tenant = found.record.trashed.as_ref().map_or(found.record.tenant, |trashed| trashed.tenant);
                let period = store.core.undo_period(&found.config);
                holders.push(Holder { store: Arc::clone(store), id: bucket.id, tenant, period, kept: bucket.usage.kept, now });
            }
        }
        holders.sort_by_key(|holder| holder.id);
        Ok((holders, contents))
    }

    /// Releases the expired versions in one database. Returns whether more remain. A failure does not block the other buckets.
    async fn expire(&self, store: &Arc<Store>, holders: &mut [Holder]) -> bool {
        let mut has_more = false;
        let mut own: Vec<_> = holders.iter_mut().filter(|holder| Arc::ptr_eq(&holder.store, store)).collect();
        for batch in own.chunks_mut(super::PAGE as usize) {
            let first = |holder: &Holder| ListKept { bucket: holder.id, selection: holder.expired(), after: None, limit: 1 };
            let queries: Vec<_> = batch.iter().map(|holder| Query::ListKept(first(holder))).collect();
            // If the batch fails, each bucket's turn finds out whether it was the cause.
            let results = store.core.query(|catalog| catalog.batch(queries.clone())).await.unwrap_or_default();
            for (index, holder) in batch.iter_mut().enumerate() {
                if !matches!(results.get(index), Some(Some(QueryResult::ListKept(page))) if page.entries.is_empty()) {
                    let outcome = self.expire_in(holder).await;
                    has_more |= self.unless_failed(holder.id, outcome);
                }
            }
        }
        has_more
    }

    /// Gives one bucket a turn. Returns whether more of its versions have expired.
    async fn expire_in(&self, holder: &mut Holder) -> CatalogResult<bool> {
        let core = &holder.store.core;
        let mut after = None;
        for _ in 0..PAGES_PER_TURN {
            let page = core.list_kept(holder.id, &holder.expired(), after).await?;
            let released = core.release_kept(holder.id, &page.entries, false).await?;
            holder.kept = holder.kept.minus(released);
            self.context.advance(counters::EXPIRED, released.versions);
            let Some(last) = page.next_after() else { return Ok(false) };
            after = Some(last.id.clone());
        }
        Ok(true)
    }

    /// Records the failure of a bucket's turn.
    fn unless_failed<T: Default>(&self, bucket: BucketId, outcome: CatalogResult<T>) -> T {
        outcome.unwrap_or_else(|error| {
            self.context.record_error(format!("cannot release the kept versions of bucket {}: {error}", bucket.0));
            T::default()
        })
    }

    /// Applies the limits on the kept versions. Returns how long they will surely stay within them.
    async fn make_room(
        &mut self,
        first: &Store,
        stores: &[Arc<Store>],
        holders: &mut [Holder],
        contents: Size,
    ) -> StoreResult<Duration> {
        let tenants: Vec<_> = holders.iter().map(|holder| holder.tenant).collect();
        let limits = first.tenant_settings::<TenantLimitsRecord>(&tenants, TenantLimitsRecord::name).await?;
        let quota = |tenant| limits.get(&tenant).and_then(|limits| limits.size).unwrap_or(u64::MAX).saturating_mul(QUOTA_FACTOR);
        self.apply(Limit::Both, holders, u64::MAX, quota).await;

        let in_catalog = first.config().undo.catalog_bytes_min.max(contents.metadata);
        self.apply(Limit::Catalog, holders, in_catalog, |_| u64::MAX).await;

        let (limit, contents) =
            if self.is_local { (Limit::Both, contents.data + contents.metadata) } else { (Limit::Chunks, contents.data) };
        let in_zones = self.room_in_zones(first, stores, contents, limit.total(holders)).await;
        self.apply(limit, holders, in_zones, |_| u64::MAX).await;

        let catalog_seconds = in_catalog.saturating_sub(Limit::Catalog.total(holders)) / CATALOG_RATE;
        Ok(Duration::from_secs(catalog_seconds.min(in_zones.saturating_sub(limit.total(holders)) / CHUNK_RATE)))
    }

    /// How much the zone with the least room can keep. A zone that does not report its free space sets no limit.
    async fn room_in_zones(&mut self, first: &Store, stores: &[Arc<Store>], contents: u64, kept: u64) -> u64 {
        let usages = futures::future::join_all(stores.iter().map(|store| store.core.replicator.zones().usages())).await;
        let config = first.config();
        let frees_garbage = first.core.catalog.limits().garbage_grace <= Limits::default().garbage_grace;
        let lag = Duration::from_secs(if self.is_local { 30 } else { 180 });
        let mut allowance = u64::MAX;
        for (zone, room) in ZoneIndex::ALL.into_iter().zip(&mut self.rooms) {
            // Each database has its own volumes, and all see the same free space.
            let reported: Vec<_> = usages.iter().filter_map(|zones| zones.get(zone.get())?.as_ref().ok()).collect();
            let Some(free) = reported.iter().filter_map(|usage| usage.free_bytes).min() else { continue };
            let allocated: u64 = reported.iter().map(|usage| usage.allocated_bytes).sum();
            let free = free.saturating_sub(config.zones.short_bytes) / config.undo.zones_on_one_disk + allocated;
            let stored = reported.iter().map(|usage| usage.bytes).sum();
            let is_short = first.core.replicator.zones().is_short_of_space(zone).await;
            let sample = ZoneSample { at: Instant::now(), free, stored, contents, kept, frees_garbage, is_short };
            allowance = allowance.min(room.allowance(sample, lag));
        }
        allowance
    }

    /// Makes the buckets give way that have more than their share of `allowance`.
    async fn apply(&mut self, limit: Limit, holders: &mut [Holder], allowance: u64, limit_of: impl Fn(TenantId) -> u64 + Send) {
        let sizes: Vec<_> = holders.iter().map(|holder| (holder.tenant, limit.measure(holder.kept))).collect();
        let excess = room::excess(&sizes, allowance, limit_of);
        for (holder, excess) in holders.iter_mut().zip(excess).filter(|(_, excess)| *excess > 0) {
            let outcome = match self.give_way(holder, limit, excess, true).await {
                Ok(left) if left > 0 && limit != Limit::Catalog => self.give_way(holder, limit, left, false).await,
                outcome => outcome,
            };
            self.unless_failed(holder.id, outcome);
        }
    }

    /// Releases the versions that were removed last, until `excess` bytes are gone. With `only_recent`, it takes only those that
    /// were written within the period. Returns what remains of the excess.
    async fn give_way(&mut self, holder: &mut Holder, limit: Limit, mut excess: u64, only_recent: bool) -> CatalogResult<u64> {
        let core = &holder.store.core;
        let selection = KeptSelection::RemovedBy(holder.now.catalog);
        let written_since = if only_recent { holder.period_start() } else { CatalogTime(0) };
        let searched = self.searched.get(&holder.id).copied().filter(|_| only_recent);
        let mut after = None;
        loop {
            let page = core.list_kept(holder.id, &selection, after).await?;
            after = page.next_after().map(|last| last.id.clone()).filter(|last| Some(last.removed) > searched);
            let mut chosen = Vec::new();
            for version in page.entries {
                let size = limit.measure(version.size());
                if excess > 0 && size > 0 && version.row.created().catalog >= written_since {
                    excess = excess.saturating_sub(size);
                    chosen.push(version);
                }
            }
            let released = core.release_kept(holder.id, &chosen, true).await?;
            if released.versions > 0 {
                holder.kept = holder.kept.minus(released);
                self.context.add(counters::GIVEN_WAY, released.versions);
                if self.shortened.insert(holder.id, Instant::now() + holder.period).is_none() {
                    tracing::warn!(bucket = holder.id.0, "kept versions give way before the end of their undo period");
                }
            }
            self.context.record_progress();
            if excess == 0 {
                return Ok(0);
            }
            if after.is_none() {
                // A commit that was still running may have an earlier time. Other limits also skip versions without chunks.
                if limit != Limit::Chunks {
                    self.searched.insert(holder.id, holder.now.catalog.before(PAUSE_MAX));
                }
                return Ok(excess);
            }
        }
    }
}
