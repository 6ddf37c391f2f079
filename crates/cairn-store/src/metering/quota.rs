//! The size quotas that a gateway checks (M5): a tenant's quota, and a bucket's quota as far as it limits metadata.
//!
//! No commit can check a tenant's quota, because the tenant's buckets may be in several databases. Instead, a gateway adds its
//! own writes to a size that it has read in the last seconds. Writes on several gateways at once can therefore exceed the quota.

use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::ListRows;
use cairn_catalog::state::tables;
use cairn_types::records::{MetadataQuotaRecord, Size, TenantLimitsRecord};
use cairn_types::{BucketId, TenantId};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::Metering;
use super::sizes::SAMPLE_INTERVAL;
use crate::api::{Bucket, StoreError, StoreResult};
use crate::error::store_error;

/// The age at which a write reads the size again.
const AGE_MAX: Duration = Duration::from_secs(2);
/// The age at which a write that does not fit reads the size again. It is short, so that a deletion makes room almost at once.
pub const REFUSAL_AGE_MAX: Duration = Duration::from_millis(250);
/// How long a write waits for an additional database whose outage is not known yet. It then uses the last known size.
pub(super) const ADDITIONAL_TIMEOUT: Duration = Duration::from_secs(1);
/// Metadata counts only beyond an allowance, so that large objects can fill the whole quota. The allowance is the quota divided
/// by this number, and at least [`ALLOWANCE_MIN`].
const ALLOWANCE_DIVISOR: u64 = 100;
const ALLOWANCE_MIN: u64 = 4096;

/// What a quota applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Scope {
    Tenant(TenantId),
    /// The gateway checks only the bucket's metadata, because the commit checks its data.
    Bucket(BucketId),
}

/// One size quota.
#[derive(Debug, Clone, Copy)]
pub struct SizeLimit {
    scope: Scope,
    bytes: u64,
    counts_metadata: bool,
}

/// What a write adds.
#[derive(Debug, Clone, Copy)]
pub struct Addition {
    /// `None` if it writes no object or part. Even an empty object or part needs one free byte of a tenant's quota.
    pub data: Option<u64>,
    /// See [`Size::metadata`].
    pub metadata: u64,
}

impl Addition {
    fn size(self) -> Size {
        Size { data: self.data.unwrap_or(0), metadata: self.metadata }
    }
}

impl From<Size> for Addition {
    fn from(size: Size) -> Self {
        Self { data: Some(size.data), metadata: size.metadata }
    }
}

impl SizeLimit {
    /// A tenant's quota, if it has one.
    #[must_use]
    pub fn of_tenant(tenant: TenantId, limits: &TenantLimitsRecord) -> Option<Self> {
        Some(Self { scope: Scope::Tenant(tenant), bytes: limits.size?, counts_metadata: limits.counts_metadata })
    }

    pub(super) fn of_bucket(bucket: &Bucket) -> StoreResult<Option<Self>> {
        let counts_metadata = bucket.config.get::<MetadataQuotaRecord>()?.is_some_and(|record| record.counts_metadata);
        if !counts_metadata {
            return Ok(None);
        }
        Ok(bucket.quota.bytes.map(|bytes| Self { scope: Scope::Bucket(bucket.id), bytes, counts_metadata }))
    }

    fn excess_metadata(self, size: Size) -> u64 {
        let allowance = (self.bytes / ALLOWANCE_DIVISOR).max(ALLOWANCE_MIN);
        if self.counts_metadata { size.metadata.saturating_sub(allowance) } else { 0 }
    }

    pub(super) fn percent_used(self, used: Size) -> u64 {
        used.data.saturating_add(self.excess_metadata(used)).saturating_mul(100).checked_div(self.bytes).unwrap_or(100)
    }

    /// Whether a write fits beside what is `used`.
    #[must_use]
    pub fn allows(self, used: Size, added: Addition) -> bool {
        let all = used.plus(added.size());
        let excess = self.excess_metadata(all);
        let data_fits = match (self.scope, added.data) {
            (Scope::Tenant(_), Some(data)) => used.data.saturating_add(data.max(1)) <= self.bytes,
            _ => true,
        };
        data_fits && (excess == 0 || all.data.saturating_add(excess) <= self.bytes)
    }
}

/// What this gateway knows of the size of a [`Scope`].
#[derive(Debug, Default)]
pub(super) struct KnownSize {
    state: Mutex<SizeReading>,
    refreshing: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct SizeReading {
    /// The size in each catalog database.
    stored: Vec<Size>,
    read: Option<Instant>,
    /// The size of this gateway's running writes.
    running: Size,
    /// The size of its writes that have ended since `stored` was read.
    ended: Size,
}

/// Counts a running write towards one quota.
#[derive(Debug)]
pub struct Reservation {
    known: Arc<KnownSize>,
    limit: SizeLimit,
    size: Size,
    is_written: bool,
}

impl Reservation {
    /// Extends the reservation by `added` if that fits the quota. Returns whether it fits.
    fn take(&mut self, added: Addition) -> bool {
        let mut state = self.known.state.lock();
        let used: Size = state.stored.iter().copied().chain([state.running, state.ended]).sum();
        let fits = self.limit.allows(used, added);
        if fits {
            state.running = state.running.plus(added.size());
            self.size = self.size.plus(added.size());
        }
        fits
    }

    /// Makes room for this much data in total. Returns whether it fits.
    pub(super) fn grow_to(&mut self, data: u64) -> bool {
        data <= self.size.data || self.take(Addition { data: Some(data - self.size.data), metadata: 0 })
    }

    /// Records that the write may commit. It then counts until the size is read again.
    pub(super) fn mark_written(&mut self) {
        self.is_written = true;
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut state = self.known.state.lock();
        state.running = state.running.minus(self.size);
        if self.is_written {
            state.ended = state.ended.plus(self.size);
        }
    }
}

impl KnownSize {
    fn is_newer_than(&self, age: Duration) -> bool {
        self.state.lock().read.is_some_and(|read| read.elapsed() < age)
    }
}

impl Metering {
    /// Makes room for a write. Hold the result until the write has ended. Errors: [`StoreError::QuotaExceeded`].
    pub(super) async fn reserve(&self, limit: SizeLimit, added: Addition) -> StoreResult<Reservation> {
        let known = Arc::clone(self.known_sizes.lock().entry(limit.scope).or_default());
        let mut reservation = Reservation { known, limit, size: Size::default(), is_written: false };
        // If the write does not fit, try a second time with a more recent size.
        for age_max in [AGE_MAX, REFUSAL_AGE_MAX] {
            if !reservation.known.is_newer_than(age_max) {
                Box::pin(self.refresh(limit.scope, &reservation.known, age_max)).await?;
            }
            if reservation.take(added) {
                return Ok(reservation);
            }
        }
        Err(StoreError::QuotaExceeded)
    }

    /// The size of a tenant's buckets outside the trash.
    pub async fn tenant_size(&self, tenant: TenantId) -> StoreResult<Size> {
        Ok(self.read_tenant_size(tenant, &[]).await?.into_iter().sum())
    }

    async fn refresh(&self, scope: Scope, size: &KnownSize, age_max: Duration) -> StoreResult<()> {
        let is_first_attempt = age_max == AGE_MAX;
        // While one write reads the size, the first attempts of other writes use the previous size, unless it is too old.
        let _refreshing = match size.refreshing.try_lock() {
            Ok(guard) => guard,
            Err(_) if is_first_attempt && size.is_newer_than(2 * AGE_MAX) => return Ok(()),
            Err(_) => size.refreshing.lock().await,
        };
        if size.is_newer_than(age_max) {
            return Ok(());
        }
        let ended_before_reading = size.state.lock().ended;
        // For an unavailable database, use the previous reading, unless the last sample may be newer.
        let known = if size.is_newer_than(SAMPLE_INTERVAL) { size.state.lock().stored.clone() } else { Vec::new() };
        let stored = match scope {
            Scope::Tenant(tenant) => self.read_tenant_size(tenant, &known).await?,
            Scope::Bucket(bucket) => self.databases.get(bucket.database())?.sizes(&[bucket]).await?,
        };
        let mut state = size.state.lock();
        state.stored = stored;
        state.read = Some(Instant::now());
        state.ended = state.ended.minus(ended_before_reading);
        Ok(())
    }

    /// Returns the tenant's size in each database. For an unavailable database, it uses the size in `known` or the last sampled
    /// size, whichever is larger. An outage therefore affects only the buckets of that database.
    async fn read_tenant_size(&self, tenant: TenantId, known: &[Size]) -> StoreResult<Vec<Size>> {
        let buckets = self.buckets_of_tenant(tenant).await?;
        let mut sizes = Vec::new();
        for (database, store) in self.databases.all().iter().enumerate() {
            let own: Vec<BucketId> = buckets.iter().copied().filter(|id| id.database() == database).collect();
            let size = if let Some(found) = store.sizes_if_available(&own).await? {
                found.into_iter().sum()
            } else {
                let samples = self.last_samples(Some(tenant)).await?;
                let sampled: Size = own.iter().filter_map(|id| samples.get(id)).map(|(_, size)| *size).sum();
                known.get(database).copied().filter(|known| known.data > sampled.data).unwrap_or(sampled)
            };
            sizes.push(size);
        }
        Ok(sizes)
    }

    async fn buckets_of_tenant(&self, tenant: TenantId) -> StoreResult<Vec<BucketId>> {
        let prefix = tables::tenant_key(tenant);
        let mut ids = Vec::new();
        // The first page is small, because most tenants have few buckets, and the rows after them belong to other tenants.
        let mut request = ListRows { table: tables::BUCKET_NAMES, after: Some(prefix.clone()), limit: 64 };
        loop {
            let page = self.databases.first().core.query(|catalog| catalog.rows(request.clone())).await?;
            for (key, id) in page.rows {
                if !key.starts_with(&prefix) {
                    return Ok(ids);
                }
                ids.push(BucketId(tables::read_number(&id).map_err(store_error)?));
                request.after = Some(key);
                request.limit = 2000;
            }
            if !page.is_truncated {
                return Ok(ids);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// M5.
    #[test]
    fn metadata_counts_only_beyond_its_allowance_and_only_in_a_new_quota() {
        let new = SizeLimit { scope: Scope::Tenant(TenantId(1)), bytes: 1_000_000, counts_metadata: true };
        let old = SizeLimit { counts_metadata: false, ..new };
        let of_bucket = SizeLimit { scope: Scope::Bucket(BucketId(1)), ..new };
        for (used, data, metadata, expected) in [
            ((0, 0), Some(1_000_000), 10_000, [true, true, true]),
            ((0, 0), Some(1_000_000), 10_001, [false, true, false]),
            ((1_000_000, 0), Some(0), 200, [false, false, true]),
            ((1_000_000, 0), None, 200, [true, true, true]),
            ((0, 1_009_900), Some(0), 100, [true, true, true]),
            ((0, 1_009_900), None, 101, [false, true, false]),
        ] {
            let used = Size { data: used.0, metadata: used.1 };
            let added = Addition { data, metadata };
            assert_eq!([new, old, of_bucket].map(|limit| limit.allows(used, added)), expected, "{used:?} {added:?}");
        }
    }
}
