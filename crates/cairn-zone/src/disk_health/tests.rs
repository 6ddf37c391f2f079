use futures::future::join_all;
use tokio::time::sleep;

use super::Operation::{Read, Write};
use super::*;

async fn request(health: &Arc<DiskHealth>, disk: usize, operation: Operation, milliseconds: u64) {
    let timer = health.begin(&disk.to_string(), operation, WORK_UNIT_BYTES);
    sleep(Duration::from_millis(milliseconds)).await;
    timer.end(true);
}

/// Sends each disk a request of the given duration, with a pause of 2 s after each round.
async fn rounds(health: &Arc<DiskHealth>, count: usize, operation: Operation, times: &[u64]) {
    for _ in 0..count {
        join_all(times.iter().enumerate().map(|(disk, time)| request(health, disk, operation, *time))).await;
        sleep(TEST_INTERVAL_MIN).await;
    }
}

fn names(health: &DiskHealth) -> String {
    health.slow_disks().into_iter().map(|slow| slow.disk).collect()
}

#[tokio::test(start_paused = true)]
async fn only_disks_that_stay_far_behind_their_peers_are_reported() {
    let cases: [(&[u64], &str); 7] = [
        (&[5, 5, 3_000, 5], "2"),
        (&[5, 3_000, 300, 5, 5], "12"),
        (&[3_000, 5], "0"),
        (&[3_000], ""),
        (&[3_000; 8], ""),
        (&[1, 1, 200], ""),
        (&[400, 400, 1_500], ""),
    ];
    for (times, expected) in cases {
        let health = DiskHealth::new(SLOW_AFTER);
        let fast = vec![5; times.len()];
        rounds(&health, 1, Write, &fast).await;
        rounds(&health, 2, Write, times).await;
        assert_eq!(names(&health), "", "{times:?}: too early");
        rounds(&health, 5, Write, times).await;
        assert_eq!(names(&health), expected, "{times:?}");
        rounds(&health, SCORE_MAX.into(), Write, &fast).await;
        assert!(names(&health).is_empty() && !health.is_avoided("0") && !health.is_avoided("2"), "{times:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn fast_writes_do_not_hide_slow_reads() {
    let health = DiskHealth::new(SLOW_AFTER);
    for _ in 0..5 {
        rounds(&health, 1, Read, &[500, 2, 2]).await;
        rounds(&health, 3, Write, &[5; 3]).await;
    }
    let time = Duration::from_millis(500);
    assert_eq!(health.slow_disks(), [SlowDisk { disk: "0".into(), operation: Read, time, usual: Duration::from_millis(2) }]);
    assert_eq!(["0", "0", "1"].map(|disk| health.claim_trial_read(disk)), [true, false, false]);
}

#[tokio::test(start_paused = true)]
async fn a_long_queue_is_not_a_slow_disk() {
    let health = DiskHealth::new(SLOW_AFTER);
    rounds(&health, 1, Write, &[50; 3]).await;
    join_all((1..=30).map(|position| request(&health, 0, Write, 50 * position))).await;
    assert!(!health.is_avoided("0"));
}

#[tokio::test(start_paused = true)]
async fn a_hung_disk_is_tested_and_reported_once_its_peers_have_responded() {
    let health = DiskHealth::new(SLOW_AFTER);
    rounds(&health, 1, Write, &[5; 3]).await;
    assert_eq!(health.claim_test(), None);
    let hang = async || {
        let began = Instant::now();
        sleep(REPORTED_AFTER).await;
        health.timed_out("1", began);
    };
    for _ in 0..5 {
        hang().await;
    }
    assert!(health.is_avoided("1") && names(&health).is_empty(), "the whole zone may be offline");
    sleep(TEST_INTERVAL_MIN).await;
    assert!(health.claim_test().is_some_and(|test| test.disk == "1" && test.needs_peer));
    assert_eq!(health.claim_test(), None);
    for _ in 0..2 {
        request(&health, 0, Write, 5).await;
        hang().await;
    }
    assert_eq!(names(&health), "1");
    sleep(KNOWN_FOR).await;
    assert!(!health.is_avoided("1") && names(&health).is_empty(), "a removed disk is forgotten");
}
