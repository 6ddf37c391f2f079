//! The job that releases kept versions: when their period ends, and earlier if they must give way (V2, V3).
//!
//! One job covers all catalog databases, because they share the zones.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_catalog::state::{Query, QueryResult};
use cairn_catalog::{CatalogResult, KeptSelection, KeptVersion, Limits, ListKept};
use cairn_disk::Clock;
use cairn_jobs::{Context, Job, Registration, Round};
use cairn_types::ids::ZONE_COUNT;
use cairn_types::records::{KeptSize, Size, TenantLimitsRecord};
use cairn_types::{BucketId, CatalogTime, Now, TenantId, ZoneIndex};
use tokio::time::Instant;

use super::giving_way::{Learnt, Measure, give_way};
use super::room::{self, Allowance, ZoneRoom, ZoneSample};
use crate::api::{Author, StoreResult};
use crate::databases::Databases;
use crate::error::store_error;
use crate::store::Store;

/// The name of the job.
pub const NAME: &str = "undo";
/// The interval of the rounds in clustered mode.
const LONGEST_INTERVAL: Duration = Duration::from_secs(5);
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
/// The most buckets of one tenant that stay in the trash only for their kept versions.
const EMPTIED_BUCKETS_MAX: usize = 1000;
/// How long a count of the versions that are not recent is extended, before it starts afresh.
const RECOUNT_INTERVAL: Duration = Duration::from_hours(1);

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
    let lag = Duration::from_secs(if is_local { 30 } else { 180 });
    let grace = databases.first().core.catalog.limits().garbage_grace;
    let create = move |context| Undo {
        stores: stores.clone(),
        context,
        clock: Arc::clone(&clock),
        is_local,
        next_pass: Instant::now(),
        next_recount: Instant::now(),
        rooms: std::array::from_fn(|_| ZoneRoom::new(lag, grace, grace <= Limits::default().garbage_grace)),
        learnt: BTreeMap::new(),
        shortened: BTreeMap::new(),
    };
    let interval = if is_local { Duration::from_secs(1) } else { LONGEST_INTERVAL };
    Registration::new(NAME, interval, create).lease(NAME).progress(counters::EXPIRED).pausable().cancellable()
}

struct Undo {
    stores: Vec<Weak<Store>>,
    context: Arc<Context>,
    clock: Arc<dyn Clock>,
    /// Whether the catalog is on the zones' disks.
    is_local: bool,
    next_pass: Instant,
    next_recount: Instant,
    rooms: [ZoneRoom; ZONE_COUNT],
    learnt: BTreeMap<BucketId, Learnt>,
    /// Until when each bucket's period has a gap.
    shortened: BTreeMap<BucketId, Instant>,
}

/// A bucket that has kept versions.
pub(super) struct Holder {
    pub store: Arc<Store>,
    pub id: BucketId,
    tenant: TenantId,
    period: Duration,
    pub kept: KeptSize,
    /// What has given way in this pass.
    given_up: KeptSize,
    /// When a client deleted it, if it is in the trash only for its kept versions.
    emptied: Option<CatalogTime>,
    /// The time of its database at the start of the pass.
    pub now: Now,
}

impl Holder {
    /// The time at which the period began. It allows for catalog time that catches up (T1).
    fn period_start(&self) -> CatalogTime {
        self.now.catalog.before(self.period + self.now.gain(self.period))
    }

    fn expired(&self) -> KeptSelection {
        KeptSelection::RemovedBy(self.period_start())
    }

    /// Whether a version was written within the period.
    pub(super) fn is_recent(&self, version: &KeptVersion) -> bool {
        version.row.created().catalog >= self.period_start()
    }

    /// Releases these versions before the end of their period.
    pub(super) async fn give_up(&mut self, versions: &[KeptVersion]) -> CatalogResult<()> {
        let released = self.store.core.release_kept(self.id, versions, true).await?;
        self.kept = self.kept.minus(released);
        self.given_up += released;
        Ok(())
    }
}

fn by_tenant(holders: &mut [Holder]) -> impl Iterator<Item = &mut [Holder]> + Send {
    holders.chunk_by_mut(is_same_tenant)
}

fn is_same_tenant(first: &Holder, second: &Holder) -> bool {
    first.tenant == second.tenant
}

impl Job for Undo {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            if Instant::now() < self.next_pass {
                return Ok(false);
            }
            if !self.context.has_lease().await? {
                self.shortened.clear();
                self.record(&[]);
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
        let mut has_any = false;
        for store in &stores {
            has_any |= self.unless_failed(store.core.has_kept_versions().await);
        }
        let mut holders = Vec::new();
        let mut has_more = false;
        if let Some(first) = stores.first().filter(|_| has_any) {
            let mut contents = Size::default();
            for store in &stores {
                let surveyed = self.survey(store, &mut holders).await;
                contents = contents.plus(self.unless_failed(surveyed));
            }
            holders.sort_by_key(|holder| (holder.tenant, holder.emptied));
            let pause_min = began.elapsed() * PAUSE_FACTOR;
            for store in &stores {
                has_more |= self.expire(store, &mut holders).await;
            }
            let pause = self.make_room(first, &stores, &mut holders, contents).await?;
            let shortest = holders.iter().map(|holder| holder.period / PAUSE_FACTOR).min().unwrap_or(LONGEST_INTERVAL);
            self.next_pass = began + if has_more { Duration::ZERO } else { pause.min(shortest).max(pause_min).min(PAUSE_MAX) };
        }
        self.record(&holders);
        Ok(has_more)
    }

    /// Updates the counters, and what the next pass remembers.
    fn record(&mut self, holders: &[Holder]) {
        let now = Instant::now();
        self.shortened.retain(|_, until| *until > now);
        let mut given_up = KeptSize::default();
        for holder in holders.iter().filter(|holder| holder.given_up.versions > 0) {
            given_up += holder.given_up;
            if self.shortened.insert(holder.id, now + holder.period).is_none() {
                tracing::warn!(bucket = holder.id.0, "kept versions give way before the end of their undo period");
            }
        }
        self.rooms.iter_mut().for_each(|room| room.add_released(now, given_up.chunk_bytes));
        let mut learnt = std::mem::take(&mut self.learnt);
        self.learnt = holders.iter().filter_map(|holder| learnt.remove_entry(&holder.id)).collect();
        if now >= self.next_recount {
            self.learnt.values_mut().for_each(Learnt::forget_count);
            self.next_recount = now + RECOUNT_INTERVAL;
        }
        self.context.add(counters::GIVEN_WAY, given_up.versions);
        self.context.set(counters::VERSIONS, holders.iter().map(|holder| holder.kept.versions).sum());
        self.context.set(counters::BYTES, Measure::Both.total(holders));
        self.context.set(counters::SHORTENED, self.shortened.len() as u64);
    }

    /// Adds a database's buckets whose kept versions may be released, and returns the size of everything else in it.
    async fn survey(&self, store: &Arc<Store>, holders: &mut Vec<Holder>) -> StoreResult<Size> {
        let mut buckets = store.all_usage().await?;
        let contents: Size = buckets.iter().map(|bucket| bucket.usage.size()).sum();
        buckets.retain(|bucket| bucket.usage.kept.versions > 0);
        if buckets.is_empty() || store.core.awaits_review().await.map_err(store_error)? {
            return Ok(contents.plus(Size { data: buckets.iter().map(|bucket| bucket.usage.kept.bytes()).sum(), metadata: 0 }));
        }
        let found = store.buckets_by_id(&buckets.iter().map(|bucket| bucket.id).collect::<Vec<_>>()).await?;
        let now = Now { catalog: store.core.query(|catalog| catalog.time()).await?, wall: self.clock.wall_time() };
        for bucket in buckets {
            let Some(found) = found.get(&bucket.id) else { continue };
            let trashed = bucket.record.trashed.as_ref();
            holders.push(Holder {
                store: Arc::clone(store),
                id: bucket.id,
                tenant: trashed.map_or(bucket.record.tenant, |trashed| trashed.tenant),
                period: store.core.undo_period(&found.config),
                kept: bucket.usage.kept,
                given_up: KeptSize::default(),
                emptied: trashed.filter(|_| !bucket.usage.has_versions()).map(|trashed| trashed.since.catalog),
                now,
            });
        }
        Ok(contents)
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
                    has_more |= self.unless_failed(outcome);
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

    /// Records a failure that must not block the other buckets and databases.
    fn unless_failed<T: Default>(&self, outcome: Result<T, impl std::fmt::Display>) -> T {
        outcome.unwrap_or_else(|error| {
            self.context.record_error(error);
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
        for own in by_tenant(holders) {
            if let Some(quota) = limits.get(&own[0].tenant).and_then(|limits| limits.size) {
                let most = quota.saturating_mul(QUOTA_FACTOR);
                self.share_out(own, Measure::Both, Allowance { recent: most, all: most }).await;
            }
            let emptied = own.partition_point(|holder| holder.emptied.is_none());
            for holder in own.iter().skip(emptied + EMPTIED_BUCKETS_MAX) {
                let purged = holder.store.core.purge_emptied(Author::TRASH, holder.id).await;
                self.unless_failed(purged);
            }
        }

        let in_catalog = first.config().undo.catalog_bytes_min.max(contents.metadata);
        if Measure::Catalog.total(holders) > in_catalog {
            self.limit_catalog(holders, in_catalog).await;
        }

        let measure = if self.is_local { Measure::Both } else { Measure::Chunks };
        let in_zones = self.room_in_zones(first, stores, holders, contents).await;
        self.share_out(holders, measure, in_zones).await;

        let catalog_seconds = in_catalog.saturating_sub(Measure::Catalog.total(holders)) / CATALOG_RATE;
        Ok(Duration::from_secs(catalog_seconds.min(in_zones.recent.saturating_sub(measure.total(holders)) / CHUNK_RATE)))
    }

    /// How much the zone with the least room can keep. A zone that does not report its free space sets no limit.
    async fn room_in_zones(&mut self, first: &Store, stores: &[Arc<Store>], holders: &[Holder], contents: Size) -> Allowance {
        let (rows, kept_in_catalog) = if self.is_local { (contents.metadata, Measure::Catalog.total(holders)) } else { (0, 0) };
        let (contents, kept) = (contents.data + rows, Measure::Chunks.total(holders) + kept_in_catalog);
        let usages: Vec<_> = stores.iter().map(|store| store.core.replicator.zones().usages()).collect();
        let usages = futures::future::join_all(usages).await;
        let config = first.config();
        let mut least = Allowance::UNLIMITED;
        for (zone, room) in ZoneIndex::ALL.into_iter().zip(&mut self.rooms) {
            // Each database has its own volumes, and all see the same free space.
            let reported: Vec<_> = usages.iter().filter_map(|zones| zones.get(zone.get())?.as_ref().ok()).collect();
            let Some(free) = reported.iter().filter_map(|usage| usage.free_bytes).min() else { continue };
            let allocated: u64 = reported.iter().map(|usage| usage.allocated_bytes).sum();
            let free = free.saturating_sub(config.zones.short_bytes) / config.undo.zones_on_one_disk + allocated;
            let stored = reported.iter().map(|usage| usage.bytes).sum();
            let is_short = first.core.replicator.zones().is_short_of_space(zone).await;
            let own = room.allowance(ZoneSample { at: Instant::now(), free, stored, contents, kept, kept_in_catalog, is_short });
            least = Allowance { recent: least.recent.min(own.recent), all: least.all.min(own.all) };
        }
        least
    }

    /// Makes the tenants give way that have more than their share of `allowance`.
    async fn share_out(&mut self, holders: &mut [Holder], measure: Measure, allowance: Allowance) {
        for (allowance, only_recent) in [(allowance.recent.min(allowance.all), true), (allowance.all, false)] {
            let sizes: Vec<_> = by_tenant(holders).map(|own| measure.total(own)).collect();
            self.cut(holders, sizes, allowance, measure, only_recent).await;
        }
    }

    /// Like [`Undo::share_out`], for the catalog. Only recent versions count, because the others were in the catalog before.
    async fn limit_catalog(&mut self, holders: &mut [Holder], allowance: u64) {
        let mut sizes = Vec::new();
        for own in by_tenant(holders) {
            let mut size = 0;
            for holder in &*own {
                let recent = self.learnt.entry(holder.id).or_default().recent_catalog_bytes(holder).await;
                size += self.unless_failed(recent);
            }
            sizes.push(size);
        }
        self.cut(holders, sizes, allowance, Measure::Catalog, true).await;
    }

    /// Reduces each tenant from its size in `sizes` to an equal share.
    async fn cut(&mut self, holders: &mut [Holder], sizes: Vec<u64>, allowance: u64, measure: Measure, only_recent: bool) {
        let share = room::share(sizes.clone(), allowance);
        for (own, size) in by_tenant(holders).zip(sizes) {
            if size > share {
                let outcome = give_way(own, &mut self.learnt, measure, size - share, only_recent).await;
                self.unless_failed(outcome);
            }
        }
    }
}
