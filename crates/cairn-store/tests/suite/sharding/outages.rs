//! The outage of an additional database stays in that database.

use std::time::Duration;

use cairn_store::api::{Author, ObjectStore as _, StoreError};
use cairn_store::metering::Metering;
use cairn_types::{StoreFormat, TenantId};
use futures::future::join_all;
use tokio::time::{Instant, sleep};

use super::Two;
use crate::common::{new_bucket, sample};

#[tokio::test(start_paused = true)]
async fn only_a_few_requests_wait_and_none_after_a_failovers_time() {
    let two = Two::new().await;
    let far = two.create("far").await.unwrap();
    let seconds_to_fail = async || {
        let began = Instant::now();
        assert!(matches!(two.get(&far, "a").await, Err(StoreError::Unavailable(why)) if why.contains("database 1")));
        began.elapsed().as_secs()
    };
    two.faults.lose_primary();
    let mut waits = join_all((0..6).map(|_| seconds_to_fail())).await;
    waits.sort_unstable();
    assert_eq!(waits, [0, 0, 30, 30, 30, 30]);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(seconds_to_fail().await, 0);
    assert!(matches!(two.put(&far, "a", &sample(1, 1)).await, Err(StoreError::Unavailable(_))), "it has not started");
    assert_eq!(two.databases.unavailable(), [1]);
}

#[tokio::test(start_paused = true)]
async fn a_creation_that_fails_in_the_second_database_has_a_known_outcome() {
    let mut two = Two::new().await;
    two.faults.on_commands(crate::common::faulty_catalog::Fault::UnknownDone, 1, super::is_creation);
    assert!(matches!(two.create("far").await, Err(StoreError::Unavailable(_))));
    two.faults.lose_primary();
    two.restart(vec![0, 1]);
    for number in 0..8 {
        let request = new_bucket(&format!("new-{number}"), two.first.account);
        assert_eq!(two.router.create_bucket(Author::TEST, request).await.unwrap().id.database(), 0);
    }
}

/// M5.
#[tokio::test(start_paused = true)]
async fn a_gateway_that_has_never_read_a_database_counts_its_last_sample() {
    let two = Two::new().await;
    two.first.catalog.raise_format(StoreFormat::CURRENT).await.unwrap();
    let metering = Metering::start(&two.databases, two.first.clock.clone());
    let far = two.create("far").await.unwrap();
    two.put(&far, "a", &sample(3000, 1)).await.unwrap();
    sleep(Duration::from_mins(1)).await;
    two.faults.lose_primary();
    for _ in 0..3 {
        let began = Instant::now();
        assert_eq!(metering.tenant_size(TenantId::DEFAULT).await.unwrap().data, 3000);
        assert!(began.elapsed() < Duration::from_millis(500));
        sleep(Duration::from_mins(50)).await;
    }
}
