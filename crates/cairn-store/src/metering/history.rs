//! Reads the usage history. Whole days come from the daily records, and the rest from the hourly ones.

use std::collections::BTreeMap;
use std::ops::Range;

use cairn_catalog::{ListMeters, MeterKey};
use cairn_types::TenantId;
use cairn_types::records::{Hour, MeterRecord, Resolution, StorageClass, Traffic};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::Metering;
use crate::api::{Page, StoreResult};

/// About the most records that one page reads.
const RECORDS_MAX: u64 = 60_000;
/// About the most periods that one page returns.
const PERIODS_MAX: u64 = 12_000;
const BUCKETS_MAX: u64 = 2000;
const QUERIES_AT_ONCE: usize = 4;

/// How the usage is divided over time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// One sum for the whole range.
    Total,
    /// One sum for each day.
    Day,
    /// One sum for each hour.
    Hour,
}

/// See [`Metering::history`].
#[derive(Debug, Clone)]
pub struct HistoryQuery {
    /// The time range.
    pub hours: Range<Hour>,
    /// How it is divided.
    pub step: Step,
    /// Only this tenant's buckets.
    pub tenant: Option<TenantId>,
    /// Only the buckets after this one.
    pub after: Option<MeterKey>,
}

impl HistoryQuery {
    fn days(&self) -> Range<u64> {
        self.hours.start.day()..self.hours.end.0.div_ceil(24)
    }

    fn resolution(&self, day: u64) -> Resolution {
        let is_whole = self.hours.start <= Hour::first_of(day) && Hour::first_of(day + 1) <= self.hours.end;
        if is_whole && self.step != Step::Hour { Resolution::Days } else { Resolution::Hours }
    }

    /// If the query needs records that are too old to be kept, returns their resolution.
    #[must_use]
    pub fn expired(&self, today: u64) -> Option<Resolution> {
        let mut needed = self.days().map(|day| (day, self.resolution(day)));
        needed.find(|(day, resolution)| day + resolution.days_kept() < today).map(|(_, resolution)| resolution)
    }

    /// The first hour of the period that contains `hour`.
    fn period(&self, hour: Hour) -> Hour {
        match self.step {
            Step::Total => self.hours.start,
            Step::Day => Hour::first_of(hour.day()).max(self.hours.start),
            Step::Hour => hour,
        }
    }
}

/// What a bucket used in one period.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PeriodUsage {
    /// Its requests.
    pub traffic: Traffic,
    /// The byte-hours in the order of [`StorageClass::ALL`]. A year of a few petabytes exceeds 64 bits.
    pub byte_hours: [u128; StorageClass::ALL.len()],
    /// The byte-hours in the trash.
    pub trash_byte_hours: u128,
    /// The byte-hours of names, metadata and tags.
    pub metadata_byte_hours: u128,
}

/// The usage of one bucket.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BucketHistory {
    /// The tenant's name; empty if it is unknown.
    pub tenant: String,
    /// The bucket's latest name in the range.
    pub bucket: String,
    /// The periods with any usage, by their first hour.
    pub periods: BTreeMap<Hour, PeriodUsage>,
}

impl BucketHistory {
    fn add(&mut self, query: &HistoryQuery, day: u64, record: MeterRecord) {
        self.bucket = record.bucket;
        if !record.tenant.is_empty() {
            self.tenant = record.tenant;
        }
        for (hour, meter) in record.periods {
            let hour = Hour(Hour::first_of(day).0 + u64::from(hour));
            if query.hours.contains(&hour) {
                let used = self.periods.entry(query.period(hour)).or_default();
                used.traffic += meter.traffic;
                used.trash_byte_hours += u128::from(meter.other_byte_hours.trash);
                used.metadata_byte_hours += u128::from(meter.other_byte_hours.metadata);
                for (sum, bytes) in used.byte_hours.iter_mut().zip(meter.byte_hours.0) {
                    *sum += u128::from(bytes);
                }
            }
        }
    }
}

impl Metering {
    /// Returns a page of buckets, each with its usage in the whole range. Deleted buckets are included.
    pub async fn history(&self, query: &HistoryQuery) -> StoreResult<Page<(MeterKey, BucketHistory)>> {
        let days = (query.days().count() as u64).max(1);
        let limit = match query.step {
            Step::Total => RECORDS_MAX / days,
            Step::Day => PERIODS_MAX / days,
            Step::Hour => PERIODS_MAX / days / 24,
        };
        let limit = limit.clamp(1, BUCKETS_MAX) as u32;
        let read = |day| async move {
            let request = ListMeters { resolution: query.resolution(day), day, tenant: query.tenant, after: query.after, limit };
            self.databases.first().core.query(|catalog| catalog.meters(request)).await.map(|page| (day, page))
        };
        let pages: Vec<_> = stream::iter(query.days()).map(read).buffered(QUERIES_AT_ONCE).try_collect().await?;
        // Each day's page may be truncated at another bucket. The result ends at the lowest of them, so that it has all days.
        let last = pages.iter().filter_map(|(_, page)| page.next_after()).map(|(key, _)| *key).min();
        let mut buckets: BTreeMap<MeterKey, BucketHistory> = BTreeMap::new();
        for (day, page) in pages {
            for (key, record) in page.entries.into_iter().take_while(|(key, _)| last.is_none_or(|last| *key <= last)) {
                buckets.entry(key).or_default().add(query, day, record);
            }
        }
        Ok(Page { entries: buckets.into_iter().collect(), is_truncated: last.is_some() })
    }
}
