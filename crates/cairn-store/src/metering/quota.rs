//! The quota for the size of all buckets of a tenant.
//!
//! No commit can check it, because the buckets may be in several databases. A gateway adds its own writes to a size that it has
//! read in the last seconds. Writes on several gateways at once can therefore exceed the quota.

use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::ListRows;
use cairn_catalog::state::tables;
use cairn_types::{BucketId, TenantId};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::Metering;
use crate::api::{StoreError, StoreResult};
use crate::error::store_error;

/// The age at which a write reads the size again.
const AGE_MAX: Duration = Duration::from_secs(2);
/// The same for a write that does not fit, so that a deletion makes room almost at once.
const REFUSAL_AGE_MAX: Duration = Duration::from_millis(250);
/// How long a write waits for an additional database. It then uses that database's last known size.
const ADDITIONAL_TIMEOUT: Duration = Duration::from_secs(1);

/// What this gateway knows of a tenant's size.
#[derive(Debug, Default)]
pub(super) struct TenantSize {
    state: Mutex<State>,
    refreshing: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct State {
    /// The bytes in each catalog database.
    stored: Vec<u64>,
    read: Option<Instant>,
    /// The bytes of this gateway's running writes.
    running: u64,
    /// The bytes of its writes that have ended since `stored` was read.
    ended: u64,
}

/// Counts a running write towards its tenant's quota.
#[derive(Debug)]
pub struct Reservation {
    size: Arc<TenantSize>,
    quota: u64,
    bytes: u64,
    is_written: bool,
}

impl Reservation {
    /// Makes room for `bytes` in total. Returns whether they fit.
    #[must_use]
    pub fn grow_to(&mut self, bytes: u64) -> bool {
        let more = bytes.saturating_sub(self.bytes);
        let fits = more == 0 || self.size.state.lock().take(more, self.quota);
        self.bytes += if fits { more } else { 0 };
        fits
    }

    /// Records that the write may commit. Its bytes then count until the size is read again.
    pub fn mark_written(&mut self) {
        self.is_written = true;
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut state = self.size.state.lock();
        state.running -= self.bytes;
        state.ended += if self.is_written { self.bytes } else { 0 };
    }
}

impl State {
    /// Adds `bytes` to the running writes if they fit. Even an empty write needs some room.
    fn take(&mut self, bytes: u64, quota: u64) -> bool {
        let used = self.stored.iter().sum::<u64>() + self.running + self.ended;
        let fits = used.saturating_add(bytes.max(1)) <= quota;
        self.running += if fits { bytes } else { 0 };
        fits
    }
}

impl TenantSize {
    fn is_newer_than(&self, age: Duration) -> bool {
        self.state.lock().read.is_some_and(|read| read.elapsed() < age)
    }
}

impl Metering {
    /// Makes room for a write under its tenant's quota, if there is one. Hold the result until the write has ended. Errors:
    /// [`StoreError::QuotaExceeded`].
    pub async fn reserve(&self, tenant: TenantId, bytes: u64) -> StoreResult<Option<Reservation>> {
        let Some(quota) = self.tenant_limits(tenant).await?.size else { return Ok(None) };
        let size = Arc::clone(self.tenant_sizes.lock().entry(tenant).or_default());
        for age_max in [AGE_MAX, REFUSAL_AGE_MAX] {
            if !size.is_newer_than(age_max) {
                Box::pin(self.refresh(tenant, &size, age_max)).await?;
            }
            if size.state.lock().take(bytes, quota) {
                return Ok(Some(Reservation { size, quota, bytes, is_written: false }));
            }
        }
        Err(StoreError::QuotaExceeded)
    }

    /// The size of a tenant's buckets outside the trash.
    pub async fn tenant_size(&self, tenant: TenantId) -> StoreResult<u64> {
        Ok(self.read_tenant_size(tenant, &[]).await?.iter().sum())
    }

    async fn refresh(&self, tenant: TenantId, size: &TenantSize, age_max: Duration) -> StoreResult<()> {
        // While one write reads the size, the others continue with the previous one.
        let _refreshing = match size.refreshing.try_lock() {
            Ok(guard) => guard,
            Err(_) if age_max == AGE_MAX && size.is_newer_than(2 * AGE_MAX) => return Ok(()),
            Err(_) => size.refreshing.lock().await,
        };
        if !size.is_newer_than(age_max) {
            let (ended, known) = Some(size.state.lock()).map(|state| (state.ended, state.stored.clone())).unwrap_or_default();
            let stored = self.read_tenant_size(tenant, &known).await?;
            let mut state = size.state.lock();
            (state.stored, state.read, state.ended) = (stored, Some(Instant::now()), state.ended - ended);
        }
        Ok(())
    }

    /// Returns the bytes in each database. An offline one has those in `known`, so that it affects only its own buckets.
    async fn read_tenant_size(&self, tenant: TenantId, known: &[u64]) -> StoreResult<Vec<u64>> {
        let (buckets, mut sizes) = (self.buckets_of_tenant(tenant).await?, Vec::new());
        for (database, store) in self.databases.all().iter().enumerate() {
            let own: Vec<BucketId> = buckets.iter().copied().filter(|id| id.database() == database).collect();
            let found = match database {
                0 => Some(store.sizes(&own).await?),
                _ => tokio::time::timeout(ADDITIONAL_TIMEOUT, store.sizes(&own)).await.ok().and_then(Result::ok),
            };
            sizes.push(found.map_or(known.get(database).copied().unwrap_or(0), |found| found.iter().sum()));
        }
        Ok(sizes)
    }

    async fn buckets_of_tenant(&self, tenant: TenantId) -> StoreResult<Vec<BucketId>> {
        let (prefix, mut ids) = (tables::tenant_key(tenant), Vec::new());
        // Most tenants have few buckets, and the rows after them belong to other tenants.
        let mut request = ListRows { table: tables::BUCKET_NAMES, after: Some(prefix.clone()), limit: 64 };
        loop {
            let page = self.databases.first().core.query(|catalog| catalog.rows(request.clone())).await?;
            for (key, id) in page.rows {
                if !key.starts_with(&prefix) {
                    return Ok(ids);
                }
                ids.push(BucketId(tables::read_number(&id).map_err(store_error)?));
                (request.after, request.limit) = (Some(key), 2000);
            }
            if !page.is_truncated {
                return Ok(ids);
            }
        }
    }
}
