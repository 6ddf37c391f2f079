//! The store stays available when a zone's disk or engine hangs, a command is too large for the log, or an engine rejects
//! committed batches.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use crate::faults::{
    Faults, FaultyEngine, all_vote, identity_of, new_store, open_with_faults, real_timeouts, some_appends, start, zone_read_from,
};
use crate::machine::{Append, Bodies, Body, Lists, read};
use crate::world::{Process, World, ZONES, append, path, settings};
use cairn_catalog::embedded::keyvalue::KeyValueEngine;
use cairn_catalog::embedded::keyvalue::model::ModelEngine;
use cairn_catalog::embedded::log::replicated::Settings;
use cairn_catalog::embedded::log::sequencer::Unavailable;
use cairn_catalog::embedded::log::supervisor::ZonePhase;
use cairn_catalog::embedded::machine::{CatalogMachine, LogCatalog, LogMachine, ReadSettings};
use cairn_catalog::state::{Command, Query};
use cairn_catalog::{Backend, CatalogError, CatalogResult, CreateTenant, Limits, ListAfter, Reap};
use cairn_disk::{Disk, ThreadExecutor};
use cairn_testkit::sim_disk::Operation;
use cairn_testkit::sim_environment::simulate;
use cairn_types::{Incarnation, ZoneIndex};

/// The zone that serves reads hangs in a read or an apply. Reads and writes fail over quickly, nothing is lost or duplicated, and
/// the zone keeps its vote and catches up afterwards.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn writes_and_reads_leave_a_zone_that_hangs() {
    for in_apply in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let model = ModelEngine::new();
        let (store, zone_faults) = open_with_faults(directory.path(), real_timeouts(), model.clone(), Lists).await;
        store.submit(Append { list: 0, number: 1 }).await.unwrap();
        let primary = zone_read_from(&store);
        let faults = &zone_faults[primary];
        let switch = if in_apply { &faults.applies_hang } else { &faults.reads_hang };
        switch.store(true, Ordering::Release);
        #[allow(clippy::disallowed_methods, reason = "measures real latency")]
        let began = Instant::now();
        let submits = (2..20_u32).map(|number| store.submit(Append { list: 0, number }));
        let responses = tokio::time::timeout(Duration::from_secs(10), futures::future::join_all(submits)).await;
        let took = began.elapsed();
        if responses.is_err() {
            switch.store(false, Ordering::Release);
            panic!("two zones are healthy and nothing is written");
        }
        let reader = store.reader();
        let seen = reader.map(|state| read(&*state, 0).unwrap());
        let phase = store.zones()[primary].borrow().phase.clone();
        switch.store(false, Ordering::Release);
        let responses: Vec<_> =
            responses.expect("two zones are healthy and nothing is written").into_iter().map(Result::unwrap).collect();
        assert!(took > Duration::from_millis(500), "nothing hung: {took:?}");
        assert!(took < Duration::from_secs(8), "it took {took:?}");
        let mut lengths: Vec<usize> = responses.iter().map(Vec::len).collect();
        lengths.sort_unstable();
        assert_eq!(lengths, (1..19).collect::<Vec<_>>(), "something was done twice or not at all");
        assert_eq!(seen.map(|list| list.len()), Ok(19));
        assert_eq!(phase, ZonePhase::Voting);
        store.submit(Append { list: 0, number: 20 }).await.unwrap();
        let mut same = false;
        for _ in 0..200 {
            tokio::time::sleep(Duration::from_millis(20)).await;
            let states = ZONES.map(|zone| model.open(&directory.path().join(zone).join("checkpoint-0")).unwrap());
            same = states.iter().all(|state| read(&**state, 0).is_ok_and(|list| list.len() == 20));
            if same {
                break;
            }
        }
        assert!(same, "the zone that hung does not follow");
        store.stop().await;
    }
}

const WAIT_MAX: Duration = Duration::from_secs(30);

/// The zone that serves reads hangs while nothing is written. None of many concurrent reads waits for its disk, although the
/// runtime has only two threads.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_leave_a_zone_that_hangs_while_nothing_is_written() {
    let directory = tempfile::tempdir().unwrap();
    let (catalog, zone_faults) = catalog_with_faults(directory.path()).await;
    let log = catalog.log();
    let own_idle = Settings::default().sequencer.idle_mark_after;
    let primary = zone_read_from(log);
    // Wait for the empty batch that marks the log as durable.
    tokio::time::sleep(own_idle * 2).await;
    let written = log.reader().unwrap().applied();
    zone_faults[primary].reads_hang.store(true, Ordering::Release);
    // The disk recovers by itself, so that the test ends even if the runtime has no free thread.
    let switch = zone_faults[primary].clone();
    std::thread::spawn(move || {
        std::thread::sleep(Duration::from_secs(20));
        switch.reads_hang.store(false, Ordering::Release);
    });
    #[allow(clippy::disallowed_methods, reason = "measures real latency")]
    let began = Instant::now();
    let reads: Vec<_> = (0..200)
        .map(|_| {
            let catalog = catalog.clone();
            tokio::spawn(async move { catalog.query(Query::Zones(())).await.map(drop) })
        })
        .collect();
    for read in reads {
        assert_eq!(read.await.unwrap(), Ok(()));
    }
    let took = began.elapsed();
    assert!(took > Duration::from_millis(900), "nothing hung: {took:?}");
    assert!(took < Duration::from_secs(10), "it took {took:?}");
    let now = log.reader().unwrap();
    assert_ne!(now.statistics().table_files as usize, primary, "reads still come from the zone that hangs");
    assert_eq!(now.applied(), written, "reads went on only because something was written");
    assert_eq!(log.zones()[primary].borrow().phase, ZonePhase::Voting);
    zone_faults[primary].reads_hang.store(false, Ordering::Release);
    log.stop().await;
}

/// A catalog with the production timeouts, and the fault switches of its zones.
async fn catalog_with_faults(directory: &Path) -> (Arc<LogMachine>, [Arc<Faults>; 3]) {
    let machine = CatalogMachine::new(Limits::default());
    let (log, zone_faults) = open_with_faults(directory, real_timeouts(), ModelEngine::new(), machine).await;
    let catalog = LogMachine::new(log, Limits::default(), WAIT_MAX, ReadSettings::default(), Arc::new(ThreadExecutor::default()));
    (Arc::new(catalog.await.unwrap()), zone_faults)
}

/// A scan over many tombstones is equally slow in every zone, so neither a listing nor a command fails over.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_busy_store_is_not_treated_as_hung() {
    for is_command in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let (catalog, zone_faults) = catalog_with_faults(directory.path()).await;
        let zone_read = || zone_read_from(catalog.log());
        let before = zone_read();
        let spin = &zone_faults[before].scans_spin;
        spin.store(true, Ordering::Release);
        let mut requests = std::pin::pin!(async {
            if is_command {
                catalog.submit(Command::Reap(Reap { limit: 1, lead: Duration::ZERO }), None).await.map(drop)
            } else {
                catalog.query(Query::Sessions(())).await.map(drop)
            }
        });
        let early = tokio::time::timeout(Duration::from_millis(2_500), &mut requests).await;
        spin.store(false, Ordering::Release);
        assert!(early.is_err(), "it was restarted in another zone; command: {is_command}");
        assert_eq!((requests.await, zone_read()), (Ok(()), before));
        catalog.log().stop().await;
    }
}

/// Lists all tenants page by page.
async fn tenants(catalog: &LogCatalog) -> CatalogResult<Vec<String>> {
    let mut after = None;
    let mut names = Vec::new();
    loop {
        let page = catalog.list_tenants(ListAfter { after, limit: 7 }).await?;
        names.extend(page.entries.iter().map(|tenant| tenant.record.name.to_string()));
        if !page.is_truncated {
            return Ok(names);
        }
        after = page.entries.last().map(|tenant| tenant.id);
    }
}

/// The zones' disks hang one after another in the middle of a page. Scans resume in another zone without losing rows, and the
/// number of blocked threads stays bounded however often clients retry.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scans_leave_zones_that_hang_and_block_few_threads() {
    let directory = tempfile::tempdir().unwrap();
    let machine = CatalogMachine::new(Limits::default());
    let (log, zone_faults) = open_with_faults(directory.path(), settings(), ModelEngine::new(), machine).await;
    // Not the defaults, to show that the settings take effect.
    let reads = ReadSettings { hangs_after: Duration::from_millis(300), scans_max: 5, ..ReadSettings::default() };
    let machine =
        LogMachine::new(log.clone(), Limits::default(), Duration::from_secs(4), reads, Arc::new(ThreadExecutor::default()));
    let catalog = Arc::new(LogCatalog::new(machine.await.unwrap()));
    let mut names: Vec<String> = (0..30).map(|number| format!("tenant-{number:02}")).collect();
    for name in &names {
        catalog.commits().create_tenant(CreateTenant { name: name.parse().unwrap(), uid: None }).await.unwrap();
    }
    names.sort();
    let list_tenants = |count: usize| {
        let requests = (0..count).map(|_| {
            let catalog = catalog.clone();
            tokio::spawn(async move { tenants(&catalog).await })
        });
        requests.collect::<Vec<_>>()
    };
    let held = || zone_faults.iter().map(|faults| faults.scans_blocked.load(Ordering::SeqCst)).collect::<Vec<_>>();
    for hung in 1..=2 {
        let primary = zone_read_from(&log);
        zone_faults[primary].scans_hang.store(true, Ordering::SeqCst);
        for request in list_tenants(40) {
            let mut listed = request.await.unwrap().expect("another zone responds");
            listed.sort();
            assert_eq!(listed, names, "a scan resumed at the wrong position");
        }
        assert_ne!(zone_read_from(&log), primary);
        let held = held();
        assert_eq!(held.iter().filter(|held| **held > 0).count(), hung, "{held:?}: nothing hung");
    }
    let all_hang = |hang| {
        for faults in &zone_faults {
            faults.scans_hang.store(hang, Ordering::SeqCst);
        }
    };
    all_hang(true);
    for _ in 0..3 {
        let requests = list_tenants(40);
        tokio::time::sleep(Duration::from_millis(500)).await;
        // Some callers cancel their requests.
        requests.iter().step_by(2).for_each(tokio::task::JoinHandle::abort);
        for request in requests.into_iter().skip(1).step_by(2) {
            let failed = request.await.unwrap();
            assert!(matches!(failed, Err(CatalogError::Unavailable(_) | CatalogError::Busy(_))), "{failed:?}");
        }
    }
    let held = held();
    assert!(held.iter().all(|held| (1..=5).contains(held)), "{held:?}");
    all_hang(false);
    for request in list_tenants(40) {
        assert_eq!(request.await.unwrap().expect("all zones respond").len(), names.len());
    }
    log.stop().await;
}

/// An oversized command is rejected without affecting the commands around it.
#[test]
fn a_command_larger_than_a_batch_is_refused_alone() {
    simulate(async {
        let own = Settings { log: Settings::default().log, ..real_timeouts() };
        let store = World::new(1).start_with(own, |engine| engine, Bodies).await.unwrap().store;
        let lengths = [5 << 20, 5 << 20, 13 << 20, 5 << 20, 1];
        let put = |length| store.submit(Body { key: "a".into(), value: vec![1; length].into() });
        let responses = futures::future::join_all(lengths.map(put)).await;
        for (number, response) in responses.iter().enumerate() {
            if number == 2 {
                assert!(matches!(response, Err(Unavailable::Refused(reason)) if reason.contains("the limit is")), "{response:?}");
            } else {
                assert_eq!(*response, Ok(()), "command {number}");
            }
        }
    });
}

/// A zone whose engine rejects a committed batch gets a new copy of the state. It must not continue without the batch.
#[test]
fn a_zone_that_cannot_apply_what_is_committed_is_rebuilt() {
    for zone in 0..3 {
        simulate(async move {
            let mut world = World::new(2);
            let faults = Arc::new(Faults::default());
            let faulty = |engine| FaultyEngine::in_first_catalog(engine, zone, faults.clone());
            let process = world.start_with(settings(), faulty, Lists).await.unwrap();
            all_vote(&process.store).await;
            faults.applies_fail.store(true, Ordering::Release);
            some_appends(&world, &process, 10).await;
            assert_eq!(world.acknowledged(), 10);
            world.converge(&process).await.unwrap();
            assert!(identity_of(&world, zone).catalog > 0, "the store that refused is still in use");
            assert_eq!(identity_of(&world, zone).incarnation, Incarnation(1), "its chunks are unaffected");
        });
    }
}

/// Retiring an incarnation on behalf of the chunk engine increments it by one, not two.
#[test]
fn retiring_increments_the_incarnation_once() {
    simulate(async {
        let (mut world, process) = new_store(3, 1).await;
        let zone = ZoneIndex::ALL[1];
        assert_eq!(process.store.retire(zone, Incarnation(1)).await, Ok(Incarnation(2)));
        world.converge(&process).await.unwrap();
        assert_eq!(identity_of(&world, 1).incarnation, Incarnation(2));
        assert_eq!(process.store.incarnation(zone), Incarnation(2));
    });
}

/// A store that diverges from the log never serves reads, in whichever zone it is.
#[test]
fn a_state_of_another_history_is_replaced() {
    for zone in 0..3 {
        simulate(async move {
            let (mut world, process) = new_store(4, 10).await;
            process.store.stop().await;
            world.end(process, false).await;
            let faults = Arc::new(Faults::default());
            faults.wrong_checksum.store(true, Ordering::Release);
            let faulty = |engine| FaultyEngine::in_first_catalog(engine, zone, faults);
            let process = world.start_with(settings(), faulty, Lists).await.unwrap();
            world.converge(&process).await.unwrap();
            assert!(identity_of(&world, zone).catalog > 0, "the store of another history is still in use");
        });
    }
}

/// L10: a zone stays locked for as long as this process serves, even while it is offline and repeatedly reopened.
#[test]
fn a_zone_stays_locked_while_it_is_opened_again() {
    simulate(async {
        let (world, process) = new_store(5, 0).await;
        world.disk.set_delay_max(Duration::from_micros(300));
        world.disk.fail(&path(1), &[Operation::Sync], ErrorKind::Other, 9);
        let mut openings = 0;
        let mut was_voting = true;
        for number in 0..1500 {
            if number % 20 == 0 {
                append(&process.store, &world.responses, 0).await;
            }
            let votes = process.store.zones()[1].borrow().phase == ZonePhase::Voting;
            openings += u32::from(votes && !was_voting);
            was_voting = votes;
            let locked = world.disk.lock(&path(1).join("lock")).await.map(drop);
            assert_eq!(locked.map_err(|error| error.kind()), Err(ErrorKind::WouldBlock), "unlocked at {number}");
            tokio::time::sleep(Duration::from_millis(3)).await;
        }
        assert!(openings > 3, "{openings}");
    });
}

/// Starts a store with the default grace period for an empty directory, and waits until all zones vote.
async fn start_with_default_grace(world: &mut World) -> Process {
    let mut own = settings();
    own.supervisor.empty_grace = Settings::default().supervisor.empty_grace;
    let process = world.start_with(own, |engine| engine, Lists).await.unwrap();
    all_vote(&process.store).await;
    process
}

/// A directory that is briefly empty, as during a mount or move, is not rebuilt. One that stays empty is.
#[test]
fn a_briefly_empty_directory_keeps_its_incarnation() {
    for (moment, incarnation) in [(Duration::from_secs(1), 1), (Duration::from_secs(8), 2)] {
        simulate(async move {
            let mut world = World::new(6);
            let process = start_with_default_grace(&mut world).await;
            append(&process.store, &world.responses, 0).await;
            let content = world.disk.backup(&path(2));
            world.wipe(2);
            append(&process.store, &world.responses, 0).await;
            tokio::time::sleep(moment).await;
            if incarnation == 1 {
                world.disk.restore(&path(2), &content);
            }
            world.converge(&process).await.unwrap();
            assert_eq!(identity_of(&world, 2).incarnation, Incarnation(incarnation), "after {moment:?}");
        });
    }
}

/// Two directories are moved away for longer than any grace period and then return, with or without a kill in between. No
/// incarnation is retired and nothing is lost. Retiring both in a batch that only the third zone holds would leave no later
/// startup with two voters.
#[test]
fn two_long_missing_zones_are_not_retired() {
    for killed in [false, true] {
        simulate(async move {
            let (mut world, process) = new_store(7, 1).await;
            let gone = [0, 2];
            let content = gone.map(|zone| world.disk.backup(&path(zone)));
            for zone in gone {
                world.wipe(zone);
            }
            tokio::time::sleep(Duration::from_secs(10)).await;
            let refused = process.store.submit(Append { list: 0, number: 1000 }).await;
            let message = "one of the three zones can be written, and two are needed";
            assert!(matches!(&refused, Err(Unavailable::Refused(reason)) if reason == message), "{refused:?}");
            assert_eq!(read(&*process.store.reader().unwrap(), 0).unwrap().len(), 1, "the third zone cannot be read");
            for zone in ZoneIndex::ALL {
                let ended =
                    tokio::time::timeout(Duration::from_secs(1), process.store.retire(zone, Incarnation(1))).await.unwrap();
                assert!(matches!(&ended, Err(Unavailable::Refused(_))), "{zone}: {ended:?}");
            }
            let put_back = |world: &World| {
                gone.iter().zip(&content).for_each(|(zone, content)| world.disk.restore(&path(*zone), content));
            };
            let process = if killed {
                world.end(process, false).await;
                put_back(&world);
                start(&mut world).await
            } else {
                put_back(&world);
                process
            };
            all_vote(&process.store).await;
            world.converge(&process).await.unwrap();
            assert_eq!([0, 1, 2].map(|zone| identity_of(&world, zone).incarnation), [Incarnation(1); 3], "killed: {killed}");
        });
    }
}

/// Two long-missing directories are restored one shortly after the other. The second one's grace period starts only when the
/// other two zones vote.
#[test]
fn the_second_of_two_zones_that_come_back_has_its_grace() {
    for gone_ms in [3000, 3500, 4000, 4500] {
        simulate(async move {
            let mut world = World::new(8);
            let process = start_with_default_grace(&mut world).await;
            append(&process.store, &world.responses, 0).await;
            let gone = [0, 2].map(|zone| (zone, world.disk.backup(&path(zone))));
            for (zone, _) in &gone {
                world.wipe(*zone);
            }
            tokio::time::sleep(Duration::from_millis(gone_ms)).await;
            for (zone, content) in &gone {
                tokio::time::sleep(Duration::from_millis(1500)).await;
                assert_eq!(world.disk.files(&path(*zone)), [], "zone {zone} was rebuilt");
                world.disk.restore(&path(*zone), content);
            }
            world.converge(&process).await.unwrap();
            assert_eq!([0, 1, 2].map(|zone| identity_of(&world, zone).incarnation), [Incarnation(1); 3]);
        });
    }
}

/// L9: another zone's directory appears at a lost zone's path while its retirement waits for the second sync.
#[test]
fn a_directory_swapped_in_during_a_retirement_is_not_modified() {
    simulate(async move {
        let (mut world, process) = new_store(9, 0).await;
        world.wipe(2);
        append(&process.store, &world.responses, 0).await;
        let hang = world.disk.hang(&path(1), &[Operation::Sync]);
        let mut status = process.store.zones()[2].clone();
        status.wait_for(|status| matches!(status.phase, ZonePhase::Rebuilding { .. })).await.unwrap();
        tokio::time::sleep(Duration::from_millis(20)).await;
        world.disk.restore(&path(2), &world.disk.backup(&path(0)));
        let before = world.disk.backup(&path(2));
        world.disk.lift(hang);
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert!(world.disk.backup(&path(2)) == before, "another zone's directory was modified");
        assert!(matches!(status.borrow().phase, ZonePhase::Refused(_)));
        world.wipe(2);
        world.converge(&process).await.unwrap();
    });
}
