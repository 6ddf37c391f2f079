//! The rows of the usage history (ADR 45).
//!
//! Each key of [`METERS`] starts with its section and its day, so one range holds everything that is too old.

use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;
use cairn_types::codec::Record;
use cairn_types::records::{Hour, Meter, MeterRecord, Resolution, SizeSample};
use cairn_types::{BucketId, CatalogTime, Now, TenantId, WallTime};

use super::directory::{page, tenant};
use super::reader::{StateReader, queue_with_prefix, record};
use super::tables::{DEMANDS, Key, METERS, number_value, read_number};
use super::transaction::Transaction;
use crate::{AddTraffic, CatalogResult, ExchangeDemand, ListMeters, MeterKey, MeteredBucket, Page};

/// The section that holds the number of each writer's last batch. The sections with lower numbers are the values of `Resolution`.
const WRITERS: u8 = 2;
/// The most rows that one commit deletes.
const PRUNED_MAX: usize = 2000;
/// A gateway that has published no demand for this long has none.
const DEMAND_AGE_MAX: Duration = Duration::from_secs(4);

fn day_key(section: u8, day: u64) -> Key {
    Key::of(&[section]).then(&(day as u32).to_be_bytes())
}

pub(crate) fn meter_key(resolution: Resolution, day: u64, tenant: TenantId, bucket: BucketId) -> Bytes {
    day_key(resolution as u8, day).then_number(tenant.0).then_number(bucket.0).bytes()
}

pub(crate) fn writer_key(request: &AddTraffic) -> Bytes {
    day_key(WRITERS, request.hour.day()).then_number(request.writer).bytes()
}

/// Changes the hourly and the daily record of a bucket.
fn update(
    transaction: &mut Transaction<'_>,
    bucket: &MeteredBucket,
    hour: Hour,
    change: impl FnOnce(&mut MeterRecord, &mut MeterRecord),
) -> CatalogResult<()> {
    let keys = [Resolution::Hours, Resolution::Days].map(|each| meter_key(each, hour.day(), bucket.tenant, bucket.id));
    let mut records = [MeterRecord::default(), MeterRecord::default()];
    for (key, found) in keys.iter().zip(&mut records) {
        *found = record(transaction, METERS, key)?.unwrap_or_default();
        bucket.name.as_str().clone_into(&mut found.bucket);
        if found.tenant.is_empty() {
            found.tenant = tenant(transaction, bucket.tenant)?.map_or_default(|tenant| tenant.record.name.to_string());
        }
    }
    let [hours, day] = &mut records;
    change(hours, day);
    for (key, changed) in keys.into_iter().zip(&records) {
        transaction.put_record(METERS, key, changed);
    }
    Ok(())
}

/// See [`crate::Catalog::add_traffic`].
pub(super) fn add_traffic(transaction: &mut Transaction<'_>, request: &AddTraffic) -> CatalogResult<()> {
    let writer = writer_key(request);
    if let Some(last_batch) = transaction.get(METERS, &writer)?
        && read_number(&last_batch)? >= request.batch
    {
        return Ok(());
    }
    transaction.put(METERS, writer, number_value(request.batch));
    for (bucket, traffic) in &request.buckets {
        update(transaction, bucket, request.hour, |hours, day| {
            hours.period(request.hour.of_day()).traffic += *traffic;
            day.period(0).traffic += *traffic;
        })?;
    }
    Ok(())
}

/// See [`crate::Catalog::add_sizes`].
pub(super) fn add_sizes(transaction: &mut Transaction<'_>, samples: &[(MeteredBucket, SizeSample)]) -> CatalogResult<()> {
    let now = transaction.now();
    for (bucket, sample) in samples {
        update(transaction, bucket, Hour::of(sample.time), |hours, day| add_size(hours, day, sample, now))?;
    }
    Ok(())
}

/// Counts a size sample in its hour and its day. A sample counts as if the size stayed the same until the end of the hour. This
/// one therefore replaces the previous sample for the rest of the hour.
fn add_size(hours: &mut MeterRecord, day: &mut MeterRecord, sample: &SizeSample, now: Now) {
    let hour = Hour::of(sample.time);
    let Some(previous) = replaced_size(hours, sample, now) else { return };
    hours.sample = Some(*sample);
    let remaining_ms = Hour::MILLISECONDS - (sample.time.0 - hour.start().0);
    // The byte-hours that this size accrues in the rest of the hour.
    let until_the_end = |bytes: u64| (u128::from(bytes) * u128::from(remaining_ms) / u128::from(Hour::MILLISECONDS)) as u64;
    let bytes = |sample: SizeSample| sample.bytes.0.into_iter().chain([sample.other.trash, sample.other.metadata]);
    let totals = byte_hours(hours.period(hour.of_day())).zip(byte_hours(day.period(0)));
    let sizes = bytes(previous).zip(bytes(*sample));
    for ((of_hour, of_day), (old, new)) in totals.zip(sizes) {
        let before = *of_hour;
        *of_hour = before.saturating_sub(until_the_end(old)).saturating_add(until_the_end(new));
        *of_day = of_day.saturating_sub(before).saturating_add(*of_hour);
    }
}

/// The size at which the sample's hour has been counted so far. Returns `None` if the sample must be ignored.
///
/// Normally that is the previous sample of the same hour, or zero in a new hour. After a clock was wrong, an hour can have
/// byte-hours whose sample is no longer known. Those byte-hours equal the hour's mean size, which is then used instead.
fn replaced_size(hours: &MeterRecord, sample: &SizeSample, now: Now) -> Option<SizeSample> {
    let hour = Hour::of(sample.time);
    let counted = hours.periods.iter().find(|(own, _)| *own == hour.of_day()).map_or_default(|(_, meter)| *meter);
    let mean = SizeSample { bytes: counted.byte_hours, other: counted.other_byte_hours, ..SizeSample::default() };
    if let Some(previous) = hours.sample {
        if previous.time > sample.time {
            // An older sample counts only if the previous one came from a clock that was ahead.
            let was_clock_ahead = hour == Hour::of(now.wall) && Hour::of(previous.time) > hour;
            if !was_clock_ahead {
                return None;
            }
        } else if Hour::of(previous.time) == hour {
            return Some(previous);
        }
    }
    // A sample for an hour that has already ended in catalog time may come from a wrong clock, so it may only fill an hour that
    // has no count.
    let may_count = mean == SizeSample::default() || hour >= Hour::of(WallTime(now.catalog.0));
    if may_count { Some(mean) } else { None }
}

fn byte_hours(meter: &mut Meter) -> impl Iterator<Item = &mut u64> {
    meter.byte_hours.0.iter_mut().chain([&mut meter.other_byte_hours.trash, &mut meter.other_byte_hours.metadata])
}

/// See [`crate::Catalog::prune_meters`].
pub(super) fn prune(transaction: &mut Transaction<'_>) -> CatalogResult<bool> {
    let now = transaction.now();
    // A record must be too old by both clocks (T1).
    let today = Hour::of(now.wall.min(WallTime(now.catalog.0))).day();
    let sections =
        [(Resolution::Hours as u8, Resolution::Hours), (Resolution::Days as u8, Resolution::Days), (WRITERS, Resolution::Days)];
    let mut old = Vec::new();
    for (section, resolution) in sections {
        let end = day_key(section, today.saturating_sub(resolution.days_kept())).bytes();
        let rows = queue_with_prefix(transaction, METERS, &[section]);
        // A row that is an error is taken too, so that the loop below returns the error.
        let expired = rows.take_while(|row| !matches!(row, Ok((key, _)) if *key >= end));
        old.extend(expired.take(PRUNED_MAX - old.len()));
    }
    let has_more = old.len() == PRUNED_MAX;
    for row in old {
        let (key, _) = row?;
        transaction.delete(METERS, key);
    }
    Ok(has_more)
}

/// The key prefix of a listing, and the key after which it starts.
pub(crate) fn range_of(request: &ListMeters) -> (Bytes, Option<Bytes>) {
    let mut prefix = day_key(request.resolution as u8, request.day);
    if let Some(tenant) = request.tenant {
        prefix = prefix.then_number(tenant.0);
    }
    let after = request.after.map(|(tenant, bucket)| meter_key(request.resolution, request.day, tenant, bucket));
    (prefix.bytes(), after)
}

/// See [`crate::Catalog::meters`].
pub(super) fn list(
    reader: &dyn StateReader,
    limit_max: u32,
    request: &ListMeters,
) -> CatalogResult<Page<(MeterKey, MeterRecord)>> {
    let (prefix, after) = range_of(request);
    page(reader, METERS, &prefix, after.as_deref(), request.limit.min(limit_max), |key, value| {
        // The IDs follow the section and the day, which have 1 and 4 bytes.
        let ids = key.get(5..).unwrap_or_default();
        let (tenant, bucket) = ids.split_at_checked(8).unwrap_or_default();
        let tenant = TenantId(read_number(tenant)?);
        let bucket = BucketId(read_number(bucket)?);
        Ok(Some(((tenant, bucket), MeterRecord::decode(&value)?)))
    })
}

/// See [`crate::Catalog::exchange_demand`]. A row holds the time and then the demand.
pub(super) fn exchange_demand(transaction: &mut Transaction<'_>, request: &ExchangeDemand) -> CatalogResult<Vec<Bytes>> {
    let own = number_value(request.writer);
    let now = transaction.now().catalog;
    let rows: Vec<_> = transaction.range(DEMANDS, Bound::Unbounded, Bound::Unbounded).collect::<CatalogResult<_>>()?;
    let mut others = Vec::new();
    for (key, value) in rows.into_iter().filter(|(key, _)| *key != own) {
        let published = CatalogTime(read_number(value.get(..8).unwrap_or_default())?);
        if now.since(published) > DEMAND_AGE_MAX {
            transaction.delete(DEMANDS, key);
        } else {
            others.push(value.slice(8..));
        }
    }
    transaction.put(DEMANDS, own, [number_value(now.0), request.demand.clone()].concat().into());
    Ok(others)
}

#[cfg(test)]
mod tests {
    use cairn_types::records::ByClass;

    use super::*;

    /// Takes samples of `[true minute, the clock's minute, bytes]`, and returns the byte-hours of each hour.
    fn billed(samples: &[[u64; 3]]) -> Vec<(u8, u64)> {
        let mut hours = MeterRecord::default();
        let mut day = MeterRecord::default();
        for [minute, shown, bytes] in samples {
            let now = Now { catalog: CatalogTime(minute * 60_000), wall: WallTime(shown * 60_000) };
            let sample = SizeSample { time: now.wall, bytes: ByClass([*bytes, 0, 0, 0, 0, 0, 0, 0]), ..SizeSample::default() };
            add_size(&mut hours, &mut day, &sample, now);
        }
        let billed: Vec<_> = hours.periods.iter().map(|(hour, meter)| (*hour, meter.byte_hours.0[0])).collect();
        assert_eq!(day.period(0).byte_hours.0[0], billed.iter().map(|(_, bytes)| bytes).sum::<u64>());
        billed
    }

    #[test]
    fn each_hour_is_billed_once_after_a_clock_was_ahead() {
        let samples = [[0, 0, 100], [10, 180, 100], [30, 30, 200], [60, 60, 200], [120, 120, 300], [180, 180, 400]];
        assert_eq!(billed(&samples), [(0, 150), (1, 200), (2, 300), (3, 400)]);
    }

    #[test]
    fn a_clock_that_is_behind_changes_no_billed_hour() {
        let samples = [[0, 0, 100], [60, 60, 200], [70, 10, 900], [90, 90, 400]];
        assert_eq!(billed(&samples), [(0, 100), (1, 300)]);
        let from_an_empty_hour = [[60, 60, 200], [120, 120, 300], [130, 10, 900], [180, 60, 900], [190, 180, 400]];
        assert_eq!(billed(&from_an_empty_hour), [(0, 750), (1, 200), (2, 300), (3, 400)]);
    }
}
