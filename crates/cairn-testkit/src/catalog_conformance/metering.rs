//! The usage history, and the demand under rate limits.

use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::{AddTraffic, ExchangeDemand, ListMeters, MeteredBucket};
use cairn_types::records::{ByClass, Hour, Meter, Resolution, Size, SizeSample, Traffic, Versioning};
use cairn_types::{StoreFormat, WallTime};

use super::{World, attributes, uploads};

const DAY: Duration = Duration::from_hours(24);

fn bucket(world: &World<'_>) -> MeteredBucket {
    MeteredBucket { tenant: world.tenant, id: world.bucket, name: "photos".parse().unwrap() }
}

fn reads(world: &World<'_>, writer: u64, batch: u64, hour: Hour, reads: u64) -> AddTraffic {
    AddTraffic { writer, batch, hour, buckets: vec![(bucket(world), Traffic { reads, ..Traffic::default() })] }
}

/// Raises the format, and returns the current day by the catalog's wall clock.
async fn begin(world: &World<'_>) -> u64 {
    world.catalog.raise_format(StoreFormat::OLDEST).await.unwrap();
    Hour::of(WallTime(world.catalog.time().await.unwrap().0)).day()
}

async fn periods(world: &World<'_>, resolution: Resolution, day: u64, value: fn(&Meter) -> u64) -> Vec<(u8, u64)> {
    let request = ListMeters { resolution, day, tenant: Some(world.tenant), after: None, limit: 10 };
    let records = world.catalog.meters(request).await.unwrap().entries;
    records.iter().flat_map(|(_, record)| &record.periods).map(|(hour, meter)| (*hour, value(meter))).collect()
}

/// M1: a gateway repeats a batch whose outcome it does not know, and the first attempt may arrive late.
pub async fn count_each_batch_once(world: &World<'_>) {
    let day = begin(world).await;
    let hour = |number| Hour(Hour::first_of(day).0 + number);
    let batches = [reads(world, 1, 1, hour(3), 1), reads(world, 1, 2, hour(4), 20), reads(world, 2, 1, hour(3), 300)];
    for batch in batches.iter().chain(&batches) {
        let twice = [batch, batch].map(|batch| world.catalog.add_traffic(batch.clone()));
        futures::future::try_join_all(twice).await.unwrap();
    }
    assert_eq!(periods(world, Resolution::Hours, day, |meter| meter.traffic.reads).await, [(3, 301), (4, 20)]);
    assert_eq!(periods(world, Resolution::Days, day, |meter| meter.traffic.reads).await, [(0, 321)]);
}

/// M1: two gateways can sample at once while the lease changes hands.
pub async fn weigh_sizes_by_time(world: &World<'_>) {
    let day = begin(world).await;
    for (minute, bytes) in [(30, 1000), (30, 1000), (45, 3000), (40, 9999), (60, 3000), (90, 0)] {
        let time = Hour::first_of(day).start().after(Duration::from_mins(minute));
        let sample = SizeSample { time, bytes: ByClass([bytes, 0, 0, 0, 0, 0, 0, 0]), ..SizeSample::default() };
        world.catalog.add_sizes(vec![(bucket(world), sample)]).await.unwrap();
    }
    assert_eq!(periods(world, Resolution::Hours, day, |meter| meter.byte_hours.0[0]).await, [(0, 1000), (1, 1500)]);
    assert_eq!(periods(world, Resolution::Days, day, |meter| meter.byte_hours.0[0]).await, [(0, 2500)]);
}

/// Hours are kept for 35 days, and days for 13 months.
pub async fn prune_only_what_is_too_old(world: &World<'_>) {
    world.subject.pass(400 * DAY).await;
    let today = begin(world).await;
    let ages = [34, 37, 396, 399];
    for age in ages {
        world.catalog.add_traffic(reads(world, age, 1, Hour::first_of(today - age), 1)).await.unwrap();
    }
    assert_eq!(world.catalog.prune_meters().await, Ok(false));
    for (resolution, expected) in [(Resolution::Hours, [1, 0, 0, 0]), (Resolution::Days, [1, 1, 1, 0])] {
        for (age, expected) in ages.into_iter().zip(expected) {
            assert_eq!(periods(world, resolution, today - age, |_| 0).await.len(), expected, "{resolution:?} {age}");
        }
    }
}

/// A gateway that has stopped leaves its share to the others.
pub async fn forget_the_demand_of_a_silent_gateway(world: &World<'_>) {
    begin(world).await;
    let exchange = |writer, demand| world.catalog.exchange_demand(ExchangeDemand { writer, demand: Bytes::from_static(demand) });
    assert_eq!(exchange(1, b"one").await, Ok(Vec::new()));
    world.subject.pass(Duration::from_secs(10)).await;
    assert_eq!(exchange(2, b"two").await, Ok(Vec::new()));
}

/// M5: a quota bounds names, metadata and tags by this count.
pub async fn count_the_text_of_each_row(world: &World<'_>) {
    let text = async || world.catalog.usage(world.bucket).await.unwrap().text_bytes;
    let row = |name: &str, number| name.len() as u64 + Size::attributes(&attributes(number).metadata, &Vec::new());
    world.catalog.raise_format(StoreFormat::OLDEST).await.unwrap();
    world.put("name", 1, "x").await;
    world.put("name", 1000, "x").await;
    assert_eq!(text().await, row("name", 1000));
    world.set_versioning(Versioning::Enabled).await;
    let second = world.put("name", 20, "x").await.version_id;
    let marker = world.delete("name", None).await.unwrap().version_id;
    assert_eq!(text().await, row("name", 1000) + row("name", 20) + 4);
    // The next write replaces the null version, which is noncurrent.
    world.set_versioning(Versioning::Suspended).await;
    world.put("name", 3, "x").await;
    assert_eq!(text().await, row("name", 3) + row("name", 20) + 4);
    world.delete("name", None).await.unwrap();
    world.delete("name", marker).await.unwrap();
    world.delete("name", Some(second)).await.unwrap();
    assert_eq!(text().await, 4);
    let upload = uploads::create(world, "large").await;
    assert!(text().await > 4 + "large".len() as u64 + "test/upload".len() as u64);
    world.catalog.commits().abort_upload(upload).await.unwrap();
    assert_eq!(text().await, 4);
}
