//! A zone whose key-value store is corrupt or lost gets a copy from the other zones (L11), despite concurrent faults.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_catalog::embedded::keyvalue::model::ModelEngine;
use cairn_catalog::embedded::log::replicated::{Replicated, Settings};
use cairn_catalog::embedded::log::sequencer::SequencerSettings;
use cairn_catalog::embedded::log::supervisor::ZonePhase;
use cairn_disk::zone_directory::Identity;
use cairn_testkit::sim_disk::Operation;
use cairn_testkit::sim_environment::simulate;
use cairn_types::{Incarnation, ZoneIndex};

use crate::faults::{Faults, FaultyEngine, all_vote, identity_of, open_with_faults, real_timeouts, zone_read_from};
use crate::machine::{Append, Lists, read};
use crate::world::{World, ZONES, path, settings};

/// The number of the catalog that a zone uses.
fn catalog_in(directory: &Path, zone: usize) -> u64 {
    Identity::decode(&std::fs::read(directory.join(ZONES[zone]).join("identity")).unwrap()).unwrap().catalog
}

async fn until_copied(store: &Replicated<Lists>, zone: usize) {
    let mut status = store.zones()[zone].clone();
    let copied = status.wait_for(|status| status.directory.as_ref().is_some_and(|directory| directory.identity().catalog > 0));
    assert!(matches!(tokio::time::timeout(Duration::from_secs(60), copied).await, Ok(Ok(_))), "the zone gets no new catalog");
}

/// L11: writes need the corrupt zone while another zone is offline.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_corrupt_zone_votes_until_the_others_do() {
    let directory = tempfile::tempdir().unwrap();
    let mut own = real_timeouts();
    own.supervisor.empty_grace = Duration::from_hours(1);
    let (store, zone_faults) = open_with_faults(directory.path(), own, ModelEngine::new(), Lists).await;
    let home = directory.path().join(ZONES[2]);
    let aside = directory.path().join("aside");
    std::fs::rename(&home, &aside).unwrap();
    store.zones()[2].clone().wait_for(|status| status.phase != ZonePhase::Voting).await.unwrap();
    zone_faults[0].found_corruption.store(true, Ordering::Release);
    for number in 0..10 {
        store.submit(Append { list: 0, number }).await.unwrap();
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(catalog_in(directory.path(), 0), 0);
    std::fs::rename(&aside, &home).unwrap();
    until_copied(&store, 0).await;
    store.stop().await;
}

const LIST_COUNT: u8 = 6;

/// Three voting zones on the simulated disk, with their fault switches and one row per list. Copies proceed one row at a time.
async fn zones_with_faults(seed: u64, sequencer: SequencerSettings) -> (World, Arc<Replicated<Lists>>, [Arc<Faults>; 3]) {
    let mut world = World::new(seed);
    let zone_faults = <[Arc<Faults>; 3]>::default();
    let faulty = |engine| FaultyEngine::in_zones(engine, Path::new("/data"), &zone_faults);
    let mut own = Settings { sequencer, ..settings() };
    (own.supervisor.copy_rows, own.supervisor.retry_min) = (1, Duration::from_millis(10));
    let store = world.start_with(own, faulty, Lists).await.unwrap().store;
    all_vote(&store).await;
    for list in 0..LIST_COUNT {
        store.submit(Append { list, number: 0 }).await.unwrap();
    }
    tokio::time::sleep(Duration::from_secs(2)).await;
    (world, store, zone_faults)
}

/// All lists in a zone's current catalog.
fn lists_in(world: &World, zone: usize) -> Vec<Vec<u32>> {
    let checkpoint = path(zone).join(format!("checkpoint-{}", identity_of(world, zone).catalog));
    let state = world.engine.store(&checkpoint).expect("a store");
    (0..LIST_COUNT).map(|list| read(&*state, list).unwrap()).collect()
}

/// L11: one zone is lost, and each of the other two has unreadable rows. Every row changes after the first is copied, so the
/// second source is newer. The batches in between are either in memory or only in the logs.
#[test]
fn a_lost_zone_is_copied_from_two_that_are_corrupt_in_different_rows() {
    for recent_bytes_max in [1 << 20, 1] {
        simulate(async {
            let (world, store, zone_faults) =
                zones_with_faults(8, SequencerSettings { recent_bytes_max, ..Default::default() }).await;
            *zone_faults[1].corrupt_keys.lock() = vec![2, 4];
            *zone_faults[2].corrupt_keys.lock() = vec![3, 5];
            store.retire(ZoneIndex(0), Incarnation(1)).await.unwrap();
            let mut status = store.zones()[0].clone();
            status.wait_for(|status| matches!(status.phase, ZonePhase::Rebuilding { rows: 1.., .. })).await.unwrap();
            let slow = world.disk.hang(&path(0), &[Operation::Lookup]);
            for list in 0..LIST_COUNT {
                store.submit(Append { list, number: 1 }).await.unwrap();
            }
            assert!(matches!(status.borrow().phase, ZonePhase::Rebuilding { rows: 1 | 2, .. }), "the copy has not waited");
            world.disk.lift(slow);
            all_vote(&store).await;
            tokio::time::sleep(Duration::from_secs(2)).await;
            assert_eq!(lists_in(&world, 0), vec![vec![0, 1]; LIST_COUNT.into()]);
        });
    }
}

/// L11: the source cannot be unlinked while the lost zone has no vote, but client reads can move away from it.
#[test]
fn reads_leave_a_source_that_a_copy_could_not_read() {
    simulate(async {
        let (_world, store, zone_faults) = zones_with_faults(10, SequencerSettings::default()).await;
        let source = zone_read_from(&store);
        zone_faults[source].corrupt_keys.lock().push(2);
        store.retire(ZoneIndex::ALL[(source + 1) % 3], Incarnation(1)).await.unwrap();
        tokio::time::sleep(Duration::from_secs(10)).await;
        all_vote(&store).await;
        assert_ne!(zone_read_from(&store), source);
    });
}

/// L11: a snapshot keeps a store's files locked. If the copy held on to it, a source that was briefly offline could not vote
/// until the copy ended, and the store would have no quorum.
#[test]
fn a_copy_releases_a_closed_source() {
    simulate(async {
        let (world, store, zone_faults) = zones_with_faults(11, SequencerSettings::default()).await;
        let source = zone_read_from(&store);
        let lost = (source + 1) % 3;
        store.retire(ZoneIndex::ALL[lost], Incarnation(1)).await.unwrap();
        store.zones()[lost]
            .clone()
            .wait_for(|status| matches!(status.phase, ZonePhase::Rebuilding { rows: 1.., .. }))
            .await
            .unwrap();
        let slow = world.disk.hang(&path(lost), &[Operation::Lookup]);
        let offline = world.disk.fail(&path(source), &[Operation::Lookup], ErrorKind::TimedOut, 1);
        tokio::time::sleep(Duration::from_secs(2)).await;
        let scanned = zone_faults[source].rows_scanned.load(Ordering::SeqCst);
        world.disk.lift(slow);
        world.disk.lift(offline);
        all_vote(&store).await;
        assert_eq!(zone_faults[source].rows_scanned.load(Ordering::SeqCst), scanned, "the copy kept reading the closed source");
        assert_eq!(lists_in(&world, lost), vec![vec![0]; LIST_COUNT.into()]);
    });
}

/// L11: a row that neither source can read ends the copy. The zone votes again, and is not repeatedly unlinked for a copy that
/// cannot succeed.
#[test]
fn a_corrupt_zone_keeps_voting_after_a_failed_copy() {
    simulate(async {
        let (world, store, [own, sources @ ..]) = zones_with_faults(9, SequencerSettings::default()).await;
        for source in &sources {
            source.corrupt_keys.lock().push(3);
        }
        own.found_corruption.store(true, Ordering::Release);
        let mut status = store.zones()[0].clone();
        let fails = status.wait_for(|status| matches!(&status.phase, ZonePhase::Offline(why) if why.contains("cannot be read")));
        assert!(tokio::time::timeout(Duration::from_secs(60), fails).await.is_ok(), "the copy does not end");
        status.wait_for(|status| status.phase == ZonePhase::Voting).await.unwrap();
        assert_eq!(identity_of(&world, 0).catalog, 0);

        own.found_corruption.store(true, Ordering::Release);
        assert!(tokio::time::timeout(Duration::from_mins(4), status.changed()).await.is_err(), "it was unlinked again");
        sources[0].corrupt_keys.lock().clear();
        tokio::time::sleep(Duration::from_secs(30)).await;
        until_copied(&store, 0).await;
        assert_eq!(lists_in(&world, 0), vec![vec![0]; LIST_COUNT.into()]);
    });
}

/// L11 and L7: only this zone has an uncommitted batch, and it is interrupted just after switching to its new catalog.
#[test]
fn a_zone_with_a_new_catalog_does_not_pass_for_an_old_copy() {
    simulate(async {
        let (world, store, [faults, ..]) = zones_with_faults(5, SequencerSettings::default()).await;
        let slow = [1, 2].map(|zone| world.disk.hang(&path(zone), &[Operation::Write]));
        let interrupting = async {
            tokio::time::sleep(Duration::from_millis(100)).await;
            let stays = world.disk.fail(&path(0).join("log-0"), &[Operation::Name], ErrorKind::TimedOut, 1);
            faults.found_corruption.store(true, Ordering::Release);
            tokio::time::sleep(Duration::from_secs(3)).await;
            assert_eq!(identity_of(&world, 0).catalog, 1);
            slow.into_iter().chain([stays]).for_each(|fault| world.disk.lift(fault));
        };
        tokio::join!(store.submit(Append { list: 0, number: 1 }), interrupting).0.unwrap();
        tokio::time::sleep(Duration::from_secs(30)).await;
        all_vote(&store).await;
        assert_eq!(store.incarnation(ZoneIndex(0)), Incarnation(1), "its incarnation was retired");
    });
}

/// L11: another zone goes offline while the corrupt one is being copied.
#[test]
fn an_optional_copy_yields_to_writes() {
    simulate(async {
        let (world, store, [faults, ..]) = zones_with_faults(6, SequencerSettings::default()).await;
        faults.found_corruption.store(true, Ordering::Release);
        let mut status = store.zones()[0].clone();
        status.wait_for(|status| matches!(status.phase, ZonePhase::Rebuilding { rows: 1.., .. })).await.unwrap();
        let slow = world.disk.hang(&path(0), &[Operation::Lookup]);
        world.disk.fail(&path(2), &[Operation::Lookup], ErrorKind::TimedOut, 1);
        tokio::time::sleep(Duration::from_secs(2)).await;
        world.disk.lift(slow);
        status.wait_for(|status| status.phase == ZonePhase::Voting).await.unwrap();
        assert_eq!(identity_of(&world, 0).catalog, 0, "the copy was not abandoned");
        assert_eq!(world.disk.files(&path(0).join("checkpoint-1")), []);
        store.submit(Append { list: 0, number: 1 }).await.unwrap();
    });
}

/// L11 and L9: corruption is found, and the zone's directory is replaced before the copy begins.
#[test]
fn no_catalog_is_copied_into_a_directory_that_was_swapped_in() {
    simulate(async {
        let (world, store, [faults, ..]) = zones_with_faults(7, SequencerSettings::default()).await;
        let other = world.disk.backup(&path(1));
        let slow = world.disk.hang(&path(0), &[Operation::Lookup, Operation::Read]);
        faults.found_corruption.store(true, Ordering::Release);
        tokio::time::sleep(Duration::from_secs(1)).await;
        world.disk.restore(&path(0), &other);
        world.disk.lift(slow);
        tokio::time::sleep(Duration::from_secs(30)).await;
        assert!(matches!(store.zones()[0].borrow().phase, ZonePhase::Refused(_)), "{:?}", store.zones()[0].borrow().phase);
        assert_eq!(identity_of(&world, 0).catalog, 0);
    });
}
