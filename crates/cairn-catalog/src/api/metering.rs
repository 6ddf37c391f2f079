//! The hourly and daily usage of buckets, and the demand from which gateways divide rate limits (ADR 45).

use bytes::Bytes;
use cairn_types::records::{Hour, MeterRecord, Resolution, SizeSample, Traffic};
use cairn_types::{BucketId, BucketName, TenantId};

use super::Page;
use crate::CatalogFuture;

/// The most buckets in one [`AddTraffic`] or one call of [`MeterCatalog::add_sizes`].
pub const METERED_BUCKETS_MAX: usize = 1000;

/// Keeps the usage history. The first database has that of all databases. Additions need store format 3 (U1).
pub trait MeterCatalog {
    /// Adds a batch of counts, unless it was added before (M1).
    fn add_traffic(&self, request: AddTraffic) -> CatalogFuture<'_, ()>;

    /// Records that each bucket has its size from the sample's time to the end of that hour. A sample that is older than the
    /// bucket's latest is ignored, and a repeated one changes nothing (M1).
    fn add_sizes(&self, samples: Vec<(MeteredBucket, SizeSample)>) -> CatalogFuture<'_, ()>;

    /// Deletes some of the records that are too old by both clocks (T1). Returns whether more remain.
    fn prune_meters(&self, request: ()) -> CatalogFuture<'_, bool>;

    /// Lists the records of one day by tenant and bucket.
    fn meters(&self, request: ListMeters) -> CatalogFuture<'_, Page<(MeterKey, MeterRecord)>>;

    /// Publishes a gateway's demand, and returns what the others have published in the last seconds.
    fn exchange_demand(&self, request: ExchangeDemand) -> CatalogFuture<'_, Vec<Bytes>>;
}

/// Orders the records of a day.
pub type MeterKey = (TenantId, BucketId);

/// A bucket as the usage history knows it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct MeteredBucket {
    /// Its tenant.
    pub tenant: TenantId,
    /// Its ID.
    pub id: BucketId,
    /// Its name.
    pub name: BucketName,
}

/// See [`MeterCatalog::add_traffic`].
#[derive(Debug, Clone)]
pub struct AddTraffic {
    /// A random number that identifies the gateway's process.
    pub writer: u64,
    /// The batch's number, from 1. A writer sends the next batch only after this one was acknowledged.
    pub batch: u64,
    /// The hour of the requests.
    pub hour: Hour,
    /// The counts.
    pub buckets: Vec<(MeteredBucket, Traffic)>,
}

/// See [`MeterCatalog::meters`].
#[derive(Debug, Clone, Copy)]
pub struct ListMeters {
    /// Which records to list.
    pub resolution: Resolution,
    /// The day, counted from 1970.
    pub day: u64,
    /// Lists only this tenant's buckets.
    pub tenant: Option<TenantId>,
    /// Lists only the records after this one.
    pub after: Option<MeterKey>,
    /// The maximum number of records.
    pub limit: u32,
}

/// See [`MeterCatalog::exchange_demand`].
#[derive(Debug, Clone)]
pub struct ExchangeDemand {
    /// As in [`AddTraffic::writer`].
    pub writer: u64,
    /// The demand, which is opaque to the catalog.
    pub demand: Bytes,
}
