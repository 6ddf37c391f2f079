//! The job that samples the size of every bucket, and deletes old usage. One gateway runs it.
//!
//! A sample counts until the end of its hour. The job therefore writes each bucket once per hour, and again when its size
//! changes.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_catalog::{ListMeters, METERED_BUCKETS_MAX, MeterKey, MeteredBucket, Pages, UsedBucket};
use cairn_jobs::{Context, Counter, Job, JobError, Registration, Round};
use cairn_types::records::{ByClass, Hour, MeterRecord, OtherBytes, Resolution, Size, SizeSample, TenantLimitsRecord};
use cairn_types::{BucketId, TenantId, WallTime};

use super::quota::ADDITIONAL_TIMEOUT;
use super::{Metering, SizeLimit};
use crate::api::StoreResult;
use crate::store::Store;

pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_secs(30);
const SAMPLES: Counter = Counter("samples");

/// The size of a bucket, with all versions and incomplete uploads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BucketSize {
    /// The bucket.
    pub bucket: MeteredBucket,
    /// Its bytes in each storage class.
    pub bytes: ByClass,
    /// An estimate of their copies and shards.
    pub physical_bytes: u64,
    /// Its metadata, and its data if it is in the trash.
    pub other: OtherBytes,
}

/// How full a tenant's size quota is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QuotaUse {
    /// The tenant.
    pub tenant: TenantId,
    /// The share of the quota that its data and metadata take (M5).
    pub percent: u64,
}

impl Metering {
    /// Checks the quota of each tenant that has a bucket. It reads limits and sizes in pages, with no query for a single tenant.
    pub async fn tenant_quotas(&self) -> StoreResult<Vec<QuotaUse>> {
        let limits = BTreeMap::from_iter(self.databases.first().all_settings::<TenantLimitsRecord>("").await?);
        if limits.values().all(|limits| limits.size.is_none()) {
            return Ok(Vec::new());
        }
        let mut totals = BTreeMap::<TenantId, Size>::new();
        for (database, store) in self.databases.all().iter().enumerate() {
            let sizes: Vec<(TenantId, Size)> = if let Some(buckets) = store.read_unless_unavailable(store.all_usage()).await? {
                buckets.iter().map(|bucket| (bucket.record.tenant, bucket.usage.size())).collect()
            } else {
                let samples = self.last_samples(None).await?.into_iter();
                samples.filter(|(id, _)| id.database() == database).map(|(_, sample)| sample).collect()
            };
            for (tenant, size) in sizes {
                let total = totals.entry(tenant).or_default();
                *total = total.plus(size);
            }
        }
        let quotas = totals.into_iter().filter_map(|(tenant, used)| {
            let limit = SizeLimit::of_tenant(tenant, limits.get(&TenantLimitsRecord::name(tenant))?)?;
            Some(QuotaUse { tenant, percent: limit.percent_used(used) })
        });
        Ok(quotas.collect())
    }

    /// The sizes of these tenants. It omits a tenant with a bucket in an additional database that does not respond.
    pub async fn tenant_sizes(&self, tenants: &[TenantId]) -> StoreResult<BTreeMap<TenantId, Size>> {
        let buckets = self.databases.first().bucket_ids(tenants).await?;
        let mut sizes = BTreeMap::new();
        for (database, store) in self.databases.all().iter().enumerate() {
            let own: Vec<BucketId> = buckets.values().flatten().copied().filter(|id| id.database() == database).collect();
            let found = store.sizes_if_available(&own).await?;
            sizes.extend(own.into_iter().zip(found.unwrap_or_default()));
        }
        let total = |ids: &[BucketId]| ids.iter().map(|id| sizes.get(id).copied()).sum::<Option<Size>>();
        Ok(buckets.iter().filter_map(|(tenant, ids)| Some((*tenant, total(ids)?))).collect())
    }

    /// The tenant and the last sampled size of each bucket outside the trash, of one tenant or of all.
    pub(super) async fn last_samples(&self, tenant: Option<TenantId>) -> StoreResult<BTreeMap<BucketId, (TenantId, Size)>> {
        let saved = load(self.databases.first(), Hour::of(self.now()), tenant).await?;
        let mut sizes = BTreeMap::new();
        for (id, (bucket, sample)) in saved {
            if sample.other.trash == 0 {
                let size = Size { data: sample.bytes.0.iter().sum(), metadata: sample.other.metadata };
                sizes.insert(id, (bucket.tenant, size));
            }
        }
        Ok(sizes)
    }

    /// The latest size of every bucket outside the trash. Empty unless this gateway takes the samples.
    #[must_use]
    pub fn bucket_sizes(&self) -> Arc<[BucketSize]> {
        Arc::clone(&self.sizes.lock())
    }
}

/// Returns each bucket with whether it is in the trash.
async fn read_sizes(store: &Store) -> StoreResult<Vec<(BucketSize, bool)>> {
    let mut buckets = store.all_usage().await?;
    // The first database also has the names of the other databases' buckets. A bucket that is being purged is not metered.
    buckets.retain(|UsedBucket { id, record, .. }| {
        id.database() == store.core.config.database && record.trashed.as_ref().is_none_or(|trashed| !trashed.is_over)
    });
    let classes = store.bucket_classes().await?;
    let sizes = buckets.into_iter().map(|UsedBucket { id, record, usage }| {
        let Size { data, metadata } = usage.size();
        let is_in_trash = record.trashed.is_some();
        let trash = if is_in_trash { data } else { 0 };
        let (tenant, name) = match record.trashed {
            Some(trashed) => (trashed.tenant, trashed.name),
            None => (record.tenant, record.name),
        };
        let (bytes, physical_bytes) = classes.divide(id, data - trash);
        let other = OtherBytes { trash, metadata };
        (BucketSize { bucket: MeteredBucket { tenant, id, name }, bytes, physical_bytes, other }, is_in_trash)
    });
    Ok(sizes.collect())
}

impl Store {
    /// The size of each of these buckets of this database.
    pub async fn sizes(&self, buckets: &[BucketId]) -> StoreResult<Vec<Size>> {
        let mut sizes = Vec::new();
        for some in buckets.chunks(METERED_BUCKETS_MAX) {
            sizes.extend(self.core.query(|catalog| catalog.sizes(some.to_vec())).await?);
        }
        Ok(sizes)
    }

    /// Like [`Self::sizes`], but returns `None` if this is an additional database that does not respond promptly.
    pub(super) async fn sizes_if_available(&self, buckets: &[BucketId]) -> StoreResult<Option<Vec<Size>>> {
        if self.core.config.database == 0 || buckets.is_empty() {
            return self.sizes(buckets).await.map(Some);
        }
        Ok(tokio::time::timeout(ADDITIONAL_TIMEOUT, self.if_available(self.sizes(buckets))).await.ok().and_then(Result::ok))
    }
}

pub(super) fn job(metering: Weak<Metering>) -> Registration {
    let create = move |context| Sampler { metering: metering.clone(), context, saved: None };
    Registration::new("bucket-sizes", SAMPLE_INTERVAL, create).lease("bucket-sizes").progress(SAMPLES).cancellable()
}

/// The latest sample of each bucket that is not empty.
type Saved = BTreeMap<BucketId, (MeteredBucket, SizeSample)>;

struct Sampler {
    metering: Weak<Metering>,
    context: Arc<Context>,
    /// The samples that the catalog has. They are read again after an error, and after another gateway has held the lease.
    saved: Option<Saved>,
}

impl Job for Sampler {
    fn round(&mut self) -> Round<'_> {
        Box::pin(self.sample())
    }
}

impl Sampler {
    async fn sample(&mut self) -> Result<bool, JobError> {
        let saved = self.saved.take();
        let Some(metering) = self.metering.upgrade() else { return Ok(false) };
        let has_lease = self.context.has_lease().await;
        if !matches!(has_lease, Ok(true)) {
            *metering.sizes.lock() = Arc::default();
        }
        if !has_lease? {
            return Ok(false);
        }
        let (sizes, offline) = self.refresh_sizes(&metering).await;
        let now = metering.now();
        let core = &metering.databases.first().core;
        let mut saved = match saved {
            Some(saved) => saved,
            None => load(metering.databases.first(), Hour::of(now), None).await?,
        };
        for some in changes(&mut saved, &sizes, &offline, now).chunks(METERED_BUCKETS_MAX) {
            core.change(|catalog| catalog.add_sizes(some.to_vec())).await?;
        }
        self.saved = Some(saved);
        self.context.advance(SAMPLES, 1);
        while core.change(|catalog| catalog.prune_meters()).await? {}
        Ok(false)
    }

    /// Reads all sizes, and publishes those outside the trash. Also returns the numbers of the offline databases, whose buckets
    /// keep their last published size.
    async fn refresh_sizes(&self, metering: &Metering) -> (Vec<BucketSize>, Vec<usize>) {
        let mut sizes = Vec::new();
        let mut offline = Vec::new();
        for (database, store) in metering.databases.all().iter().enumerate() {
            match store.if_available(read_sizes(store)).await {
                Ok(found) => sizes.extend(found),
                Err(error) => {
                    self.context.record_error(error);
                    offline.push(database);
                }
            }
        }
        let earlier = metering.bucket_sizes();
        let kept = earlier.iter().filter(|size| offline.contains(&size.bucket.id.database()));
        let live = sizes.iter().filter(|(_, is_in_trash)| !is_in_trash).map(|(size, _)| size);
        *metering.sizes.lock() = live.chain(kept).cloned().collect();
        (sizes.into_iter().map(|(size, _)| size).collect(), offline)
    }
}

/// Reads the samples of this hour and of the one before it.
async fn load(first: &Store, hour: Hour, tenant: Option<TenantId>) -> StoreResult<Saved> {
    let mut saved = Saved::new();
    let previous = Hour(hour.0.saturating_sub(1));
    for day in previous.day()..=hour.day() {
        let list = |after| {
            let request = ListMeters { resolution: Resolution::Hours, day, tenant, after, limit: 2000 };
            first.core.query(move |catalog| catalog.meters(request))
        };
        let mut pages = Pages::new(|(key, _): &(MeterKey, MeterRecord)| *key, list);
        while let Some(records) = pages.next_page().await? {
            for ((tenant, id), record) in records {
                if let Some(sample) = record.sample
                    && sample.time >= previous.start()
                    && let Ok(name) = record.bucket.parse()
                {
                    saved.insert(id, (MeteredBucket { tenant, id, name }, sample));
                }
            }
        }
    }
    Ok(saved)
}

/// Returns the samples that the catalog lacks, and adds them to `saved`.
fn changes(saved: &mut Saved, sizes: &[BucketSize], offline: &[usize], now: WallTime) -> Vec<(MeteredBucket, SizeSample)> {
    saved.retain(|_, (_, sample)| (sample.bytes, sample.other) != Default::default());
    let mut samples = carry_into_hour(saved, now);
    samples.extend(changed_sizes(saved, sizes, offline, now));
    samples
}

/// Repeats the samples of another hour in the current one.
fn carry_into_hour(saved: &mut Saved, now: WallTime) -> Vec<(MeteredBucket, SizeSample)> {
    let mut samples = Vec::new();
    for (bucket, sample) in saved.values_mut().filter(|(_, sample)| Hour::of(sample.time) != Hour::of(now)) {
        // If the clock has gone back, the start of this hour is already counted, so the sample counts only from now.
        sample.time = if sample.time > now { now } else { Hour::of(now).start() };
        samples.push((bucket.clone(), *sample));
    }
    samples
}

/// Takes a new sample of each bucket whose size has changed.
fn changed_sizes(saved: &mut Saved, sizes: &[BucketSize], offline: &[usize], now: WallTime) -> Vec<(MeteredBucket, SizeSample)> {
    let mut samples = Vec::new();
    // A saved bucket that `sizes` lacks is gone and gets the size zero, unless its database is offline.
    let mut current = BTreeMap::new();
    for (id, (bucket, _)) in &*saved {
        if !offline.contains(&id.database()) {
            current.insert(*id, (bucket.clone(), ByClass::default(), OtherBytes::default()));
        }
    }
    for size in sizes {
        current.insert(size.bucket.id, (size.bucket.clone(), size.bytes, size.other));
    }
    for (id, (bucket, bytes, other)) in current {
        let last = saved.get(&id).map(|(_, sample)| *sample);
        let last_size = last.map_or_default(|last| (last.bytes, last.other));
        if last_size == (bytes, other) {
            continue;
        }
        // The catalog ignores a sample that is older than another of its hour.
        let time = last.map_or(now, |last| last.time.max(now));
        let sample = SizeSample { time, bytes, other };
        samples.push((bucket.clone(), sample));
        saved.insert(id, (bucket, sample));
    }
    samples
}

#[cfg(test)]
mod tests {
    use cairn_types::TenantId;

    use super::*;

    #[test]
    fn a_bucket_is_written_once_per_hour_and_when_it_changes() {
        let bucket = MeteredBucket { tenant: TenantId(1), id: BucketId(2), name: "photos".parse().unwrap() };
        let mut saved = Saved::new();
        let mut sample = |minute: u64, size: Option<u64>, offline: &[usize]| {
            let sized = |size| BucketSize {
                bucket: bucket.clone(),
                bytes: ByClass([size, 0, 0, 0, 0, 0, 0, 0]),
                physical_bytes: 0,
                other: OtherBytes::default(),
            };
            let samples = changes(&mut saved, size.map(sized).as_slice(), offline, WallTime(minute * 60_000));
            samples.iter().map(|(_, sample)| (sample.time.0 / 60_000, sample.bytes.0[0])).collect::<Vec<_>>()
        };
        assert_eq!(sample(1, Some(0), &[]), []);
        assert_eq!(sample(2, Some(5), &[]), [(2, 5)]);
        assert_eq!(sample(3, Some(5), &[]), []);
        assert_eq!(sample(61, Some(7), &[]), [(60, 5), (61, 7)]);
        assert_eq!(sample(121, None, &[0]), [(120, 7)], "its database is offline");
        assert_eq!(sample(122, None, &[]), [(122, 0)], "it was deleted");
        assert_eq!(sample(181, None, &[]), []);
        assert_eq!(sample(400, Some(1), &[]), [(400, 1)], "the clock is ahead");
        assert_eq!(sample(200, Some(1), &[]), [(200, 1)], "it was corrected");
        assert_eq!(sample(190, Some(2), &[]), [(200, 2)], "it went back within the hour");
    }
}
