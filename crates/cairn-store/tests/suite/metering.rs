//! The byte-hours of buckets.

use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_disk::Clock as _;
use cairn_store::api::{Author, ObjectStore as _, PutObject};
use cairn_store::metering::{HistoryQuery, Metering, Step};
use cairn_types::StoreFormat;
use cairn_types::records::{Hour, StorageClass};
use tokio::time::sleep;

use crate::common::{Body, World, limits, new_bucket, quick, sample};

/// M1: two gateways run, and the pages of the scan end inside buckets.
#[tokio::test(start_paused = true)]
async fn an_hour_has_the_size_of_each_storage_class_once() {
    let mut config = quick();
    config.classes.page = 2;
    config.classes.count_pause_min = Duration::from_secs(20);
    let world = World::with(config, limits()).await;
    world.catalog.raise_format(StoreFormat::CURRENT).await.unwrap();
    world.faults.is_shared.store(true, Ordering::SeqCst);
    let gateways = [world.store.clone(), world.another_gateway()]
        .map(|store| Metering::start(&cairn_store::Databases::new(&store, []), world.clock.clone()));
    for (name, archived) in [("three", 3), ("none", 0), ("one", 1)] {
        let bucket = world.store.create_bucket(Author::TEST, new_bucket(name, world.account)).await.unwrap().id;
        for number in 0..=archived {
            let storage_class = if number == 0 { StorageClass::Standard } else { StorageClass::Glacier };
            let request = PutObject { bucket, storage_class, ..world.put_request(&number.to_string()) };
            world.store.put_object(Author::TEST, request, &mut Body::new(&sample(100, number))).await.unwrap();
        }
    }
    sleep(Duration::from_mins(2)).await;
    let now = world.clock.wall_time();
    let hour = Hour(Hour::of(now).0 + 1);
    sleep(Duration::from_millis(hour.start().0 - now.0) + Duration::from_mins(2)).await;

    let query = HistoryQuery { hours: hour..Hour(hour.0 + 1), step: Step::Hour, tenant: None, after: None };
    let found = gateways[1].history(&query).await.unwrap().entries;
    let classes = [StorageClass::Standard, StorageClass::Glacier];
    let byte_hours: Vec<_> =
        found.iter().map(|(_, all)| (&*all.bucket, classes.map(|class| all.periods[&hour].byte_hours[class as usize]))).collect();
    assert_eq!(byte_hours, [("three", [100, 300]), ("none", [100, 0]), ("one", [100, 100])]);
    assert_eq!(gateways.iter().map(|gateway| gateway.bucket_sizes().len()).min(), Some(0), "one gateway reports the sizes");
}
