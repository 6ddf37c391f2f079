//! B19: an additional database follows the settings of the first.

use std::time::Duration;

use cairn_store::Store;
use cairn_store::api::Author;
use cairn_store::jobs::JobState;
use cairn_types::StoreFormat;
use cairn_types::records::{JobRateRecord, PausedJobRecord};
use tokio::time::sleep;

use super::Two;

fn is_paused(store: &Store, job: &str) -> bool {
    store.jobs().statuses().iter().any(|status| status.name == job && status.state == JobState::Paused)
}

async fn stored_pauses(store: &Store) -> Vec<String> {
    store.list_settings::<PausedJobRecord>("", None, 100).await.unwrap().entries.into_iter().map(|(job, _)| job).collect()
}

async fn stored_rate(store: &Store, job: &str) -> Option<u64> {
    store.current_setting::<JobRateRecord>(job).await.unwrap().map(|rate| rate.per_second)
}

#[tokio::test(start_paused = true)]
async fn a_change_in_the_first_database_reaches_one_that_is_down() {
    let two = Two::new().await;
    two.first.catalog.raise_format(StoreFormat::CURRENT).await.unwrap();
    sleep(Duration::from_secs(15)).await;
    assert_eq!(two.second.format_status().await.unwrap().format, StoreFormat::CURRENT);
    two.faults.lose_primary();
    two.first.store.jobs().set_paused(Author::TEST, "trash", true).await.unwrap();
    sleep(Duration::from_secs(30)).await;
    assert!(is_paused(&two.second, "trash"), "the pause applies before the database returns");
    two.faults.heal();
    sleep(Duration::from_secs(30)).await;
    assert_eq!(stored_pauses(&two.second).await, ["trash"]);
    two.first.store.jobs().set_paused(Author::TEST, "trash", false).await.unwrap();
    sleep(Duration::from_secs(15)).await;
    assert!(!is_paused(&two.second, "trash") && stored_pauses(&two.second).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn databases_that_disagree_after_a_restore_keep_the_safer_value() {
    let two = Two::new().await;
    two.first.catalog.raise_format(StoreFormat::CURRENT).await.unwrap();
    let jobs = two.first.store.jobs();
    jobs.set_paused(Author::TEST, "lifecycle", true).await.unwrap();
    jobs.set_rate(Author::TEST, "repair", Some(2 << 20)).await.unwrap();
    jobs.set_rate(Author::TEST, "scrub", Some(8 << 20)).await.unwrap();
    sleep(Duration::from_secs(15)).await;
    two.faults.lose_primary();
    // The settings of an older backup.
    jobs.set_paused(Author::TEST, "lifecycle", false).await.unwrap();
    jobs.set_paused(Author::TEST, "scrub", true).await.unwrap();
    jobs.set_rate(Author::TEST, "repair", Some(4 << 20)).await.unwrap();
    jobs.set_rate(Author::TEST, "scrub", Some(4 << 20)).await.unwrap();
    two.first.faults.has_unreviewed_loss.store(true, std::sync::atomic::Ordering::SeqCst);
    two.faults.heal();
    two.databases.follow().await;
    for store in [&two.first.store, &two.second] {
        assert_eq!(stored_pauses(store).await, ["lifecycle", "scrub"]);
        assert_eq!([stored_rate(store, "repair").await, stored_rate(store, "scrub").await], [Some(2 << 20), Some(4 << 20)]);
    }
    jobs.set_paused(Author::TEST, "lifecycle", false).await.unwrap();
    two.databases.follow().await;
    assert_eq!(stored_pauses(&two.second).await, ["scrub"], "the first database decides again");
}
