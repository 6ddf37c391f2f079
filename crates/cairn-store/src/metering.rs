//! Counts what each bucket uses, and limits what each bucket and tenant may use (ADR 45).
//!
//! A request touches only this gateway's memory. Background jobs exchange the results with the first catalog database.
//!
//! - `traffic`: the counters of requests, and the job that saves them.
//! - `sizes`: the job that samples the size of every bucket.
//! - `history`: reads the saved usage.
//! - `throttle`: the token buckets of the rate limits. `shares` divides each limit among the gateways.
//! - `limits`: checks each write against its tenant's limits. `quota` keeps the sizes for that.

mod history;
mod limits;
mod quota;
mod shares;
mod sizes;
mod throttle;
mod traffic;

use std::collections::BTreeMap;
use std::sync::Arc;

use cairn_disk::Clock;
use cairn_types::records::TenantLimitsRecord;
use cairn_types::{BucketId, TenantId, WallTime};
use parking_lot::Mutex;

pub use self::history::{BucketHistory, HistoryQuery, PeriodUsage, Step};
pub use self::limits::row_bytes;
pub(crate) use self::limits::{LimitedBody, NewRow, Room};
pub use self::quota::{Addition, REFUSAL_AGE_MAX, SizeLimit};
pub use self::sizes::{BucketSize, QuotaUse};
pub use self::throttle::{Pacer, Starved, Throttle};
pub use self::traffic::{BucketMeter, RequestKind, UNSAVED_SECONDS};
use crate::api::{PublicAccessBlock, StoreResult, StoreSettings as _};
use crate::databases::Databases;

/// The meters and limiters of one gateway.
pub struct Metering {
    /// The first database has the usage history and the tenants' limits.
    databases: Databases,
    clock: Arc<dyn Clock>,
    /// Identifies this process in the catalog.
    writer: u64,
    meters: Mutex<BTreeMap<BucketId, Arc<BucketMeter>>>,
    limiters: shares::Limiters,
    known_sizes: Mutex<BTreeMap<quota::Scope, Arc<quota::KnownSize>>>,
    /// The latest sample, while this gateway takes the samples.
    sizes: Mutex<Arc<[BucketSize]>>,
}

impl Metering {
    /// Starts the jobs on the first store. They end with that store. Keep the result alive until then, so that the jobs can save
    /// the last counts.
    #[must_use]
    pub fn start(databases: &Databases, clock: Arc<dyn Clock>) -> Arc<Self> {
        let mut writer = [0; 8];
        databases.first().core.random.fill(&mut writer);
        let metering = Arc::new(Self {
            databases: databases.clone(),
            clock,
            writer: u64::from_be_bytes(writer),
            meters: Mutex::default(),
            limiters: shares::Limiters::default(),
            known_sizes: Mutex::default(),
            sizes: Mutex::default(),
        });
        for job in [traffic::job, sizes::job, shares::job] {
            databases.first().jobs().start(job(Arc::downgrade(&metering)));
        }
        metering
    }

    /// A tenant's limits, within the staleness limit of rule R3.
    pub async fn tenant_limits(&self, tenant: TenantId) -> StoreResult<TenantLimitsRecord> {
        Ok(self.databases.first().setting(&TenantLimitsRecord::name(tenant)).await?.unwrap_or_default())
    }

    /// Reads the Block Public Access settings that a tenant's buckets inherit. Only the first database has them.
    pub(crate) async fn inherited_block(&self, tenant: TenantId) -> StoreResult<PublicAccessBlock> {
        self.databases.first().inherited_block(tenant).await
    }

    fn now(&self) -> WallTime {
        self.clock.wall_time()
    }
}
