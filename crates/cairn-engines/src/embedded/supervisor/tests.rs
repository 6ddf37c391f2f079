use cairn_store::api::{GetObject, ObjectContent, ObjectStore, StoreError};
use cairn_testkit::sim_disk::Operation;
use cairn_testkit::sim_environment::simulate;
use futures::TryStreamExt;

use super::*;
use crate::embedded::retired::tests::{Running, path};

async fn settle() {
    tokio::time::sleep(Duration::from_secs(60)).await;
}

async fn assert_readable(running: &Running, key: &str) {
    let request = GetObject { bucket: running.bucket, key: key.parse().unwrap(), version_id: None, part_number: None };
    let ObjectContent::Chunks(reader) = running.store.get_object(request).await.unwrap().content else { panic!("no chunks") };
    let pieces: Vec<_> = reader.read(0..100_000).try_collect().await.unwrap();
    assert!(pieces.concat() == vec![7; 100_000], "{key} has other bytes");
}

/// L14.
#[test]
fn l14_reads_stay_current_while_one_disk_after_another_turns_read_only() {
    for order in [[0, 1, 2], [2, 0, 1], [1, 2, 0]] {
        simulate(async {
            let running = Running::start().await;
            running.put("first").await;
            running.disk.make_read_only(&path(order[0]));
            settle().await;
            running.put("second").await;
            for zone in &order[1..] {
                running.disk.make_read_only(&path(*zone));
                let began = Instant::now();
                assert!(running.try_put("refused").await.is_err());
                assert!(began.elapsed() < Duration::from_secs(10), "it waited for its deadline");
                assert_readable(&running, "second").await;
                settle().await;
                assert_readable(&running, "first").await;
                assert_readable(&running, "second").await;
                let refused = running.try_put("refused").await;
                assert!(matches!(&refused, Err(StoreError::Unavailable(why)) if why.contains("read-only")), "{refused:?}");
                let verdict = running.store.replicator().verdict().await;
                assert!(!verdict.is_healthy() && verdict.unreadable_chunks() == 0 && verdict.reports == 0, "{verdict:?}");
            }
            running.disk.lift_all();
            settle().await;
            running.put("third").await;
            settle().await;
            assert!(running.store.replicator().verdict().await.is_healthy(), "{order:?}");
        });
    }
}

#[test]
fn b17_the_verdict_is_unknown_while_a_zone_opens() {
    simulate(async {
        let running = Running::start().await;
        running.put("first").await;
        settle().await;
        let segments = path(1).join("segments");
        let failure = running.disk.fail(&segments, &[Operation::Sync], std::io::ErrorKind::Other, 1);
        running.put("second").await;
        settle().await;
        assert!(running.store.replicator().verdict().await.figures.is_some(), "a zone that cannot open is offline");
        let hang = running.disk.hang(&segments, &[Operation::Read]);
        running.disk.lift(failure);
        settle().await;
        settle().await;
        assert_eq!(running.engines.slots[1].opening(), Some(OpeningProgress { checked: 0, total: 1 }));
        assert_eq!(running.store.replicator().verdict().await.figures, None);
        assert_eq!(running.store.replicator().verdict().await.found.at_risk.chunks, 0);
        let second = running.disk.fail(&path(2).join("segments"), &[Operation::Sync], std::io::ErrorKind::Other, 1);
        assert!(running.try_put("refused").await.is_err());
        settle().await;
        let verdict = running.store.replicator().verdict().await;
        assert_eq!((verdict.figures, verdict.found.at_risk.chunks), (None, 2), "the opening hides a risk");
        running.disk.lift(second);
        running.disk.lift(hang);
        settle().await;
        assert!(running.store.replicator().verdict().await.is_healthy());
    });
}
