//! The hourly and daily usage of buckets, and the demand from which gateways divide rate limits (ADR 45).

use bytes::Bytes;
use cairn_types::records::{Hour, Resolution, Traffic};
use cairn_types::{BucketId, BucketName, TenantId};

/// The most buckets in one [`AddTraffic`] or one call of [`Catalog::add_sizes`].
pub const METERED_BUCKETS_MAX: usize = 1000;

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

/// See [`Catalog::add_traffic`].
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

/// See [`Catalog::meters`].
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

/// See [`Catalog::exchange_demand`].
#[derive(Debug, Clone)]
pub struct ExchangeDemand {
    /// As in [`AddTraffic::writer`].
    pub writer: u64,
    /// The demand, which is opaque to the catalog.
    pub demand: Bytes,
}
