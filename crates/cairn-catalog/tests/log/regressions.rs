//! Regression tests for edge cases of the log: forged frames, hung zones, slow startups and shutdown.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use crate::faults::{
    Faults, FaultyEngine, LockingEngine, all_vote, crash_with_geneva_ahead, identity_of, new_store, some_appends, start,
    start_voting,
};
use crate::machine::{Append, Bodies, Body, Lists};
use crate::world::{ALL, Process, World, append, path, settings};
use bytes::Bytes;
use cairn_catalog::embedded::keyvalue::Position;
use cairn_catalog::embedded::log::batch::{Batch, Marks};
use cairn_catalog::embedded::log::replicated::{Settings, StartError};
use cairn_catalog::embedded::log::supervisor::ZonePhase;
use cairn_catalog::embedded::log::zone_log::{Base, LogSettings, ZoneLog};
use cairn_disk::Disk;
use cairn_disk::zone_directory::{ZoneDirectory, ZoneState};
use cairn_testkit::sim_disk::{Operation, SimDisk};
use cairn_testkit::sim_environment::simulate;
use cairn_testkit::zone_identity::identity;
use cairn_types::{StoreId, crc};
use parking_lot::Mutex;

async fn open_bodies(world: &mut World, settings: Settings) -> Result<Process<Bodies>, StartError> {
    world.start_with(settings, |engine| engine, Bodies).await
}

async fn put_bodies(process: &Process<Bodies>, count: u32) {
    for number in 0..count {
        process.store.submit(Body { key: format!("{number}").into(), value: Bytes::from(vec![7; 300]) }).await.unwrap();
    }
}

/// Starts an append that may never finish.
fn spawn_append(world: &World, process: &Process) -> tokio::task::JoinHandle<()> {
    let store = process.store.clone();
    let responses = world.responses.clone();
    tokio::spawn(async move { append(&store, &responses, 1).await })
}

async fn assert_accepts_writes(process: &Process) {
    let response = tokio::time::timeout(Duration::from_secs(60), process.store.submit(Append { list: 3, number: 9999 })).await;
    assert!(matches!(response, Ok(Ok(_))), "{response:?} {:?} reader {}", process.phases(), process.store.reader().is_ok());
}

/// Fails unless one of this many startups succeeds.
async fn starts_within<T>(attempts: u32, world: &mut World, start: impl AsyncFn(&mut World) -> Result<T, StartError>) {
    for attempt in 0..attempts {
        match start(world).await {
            Ok(_) => return,
            Err(error) => println!("attempt {attempt}: {error}"),
        }
        world.disk = world.disk.kill();
    }
    panic!("it never starts");
}

/// A frame header as a client could forge it, without the file's nonce.
fn forged_header(generation: u64) -> Vec<u8> {
    let mut out = Vec::new();
    out.extend_from_slice(b"CrnF");
    out.extend_from_slice(&1u16.to_le_bytes());
    out.extend_from_slice(&0u16.to_le_bytes());
    out.extend_from_slice(&generation.to_le_bytes());
    out.extend_from_slice(&(1u64 << 60).to_le_bytes());
    out.extend_from_slice(&1000u32.to_le_bytes());
    let checksum = crc::of(&out);
    out.extend_from_slice(&checksum.to_le_bytes());
    out
}

/// L5: a power loss while a client's 16 KiB body is being written must not make the logs look corrupt.
#[test]
fn a_clients_bytes_in_a_torn_tail_are_never_taken_for_frames() {
    // Control: the same body with another magic number is harmless.
    torn(|header| header[0] = b'X');
    torn(|_| ());
}

fn torn(change: fn(&mut Vec<u8>)) {
    for seed in 0..20 {
        simulate(async move {
            let mut world = World::new(seed);
            let mut own = settings();
            own.log.file_bytes = 128 << 10;
            own.sequencer.recent_bytes_max = 64 << 10;
            own.sequencer.lag_bytes_max = 1 << 20;
            let Process { store, executor } = open_bodies(&mut world, own.clone()).await.unwrap();
            all_vote(&store).await;
            store.submit(Body { key: "a".into(), value: "acknowledged".into() }).await.unwrap();
            for zone in 0..3 {
                world.disk.hang(&path(zone), &[Operation::Sync]);
            }
            let mut body = Vec::new();
            for _ in 0..32 {
                let mut header = forged_header(1);
                change(&mut header);
                body.extend(header);
                body.resize(body.len().next_multiple_of(512), 0);
            }
            let put = store.submit(Body { key: format!("{:0338}", 1).into(), value: body.into() });
            let _ = tokio::time::timeout(Duration::from_millis(100), put).await;
            executor.abort_all();
            drop(store);
            tokio::task::yield_now().await;
            world.disk = world.disk.crash();
            world.disk.lift_all();
            if let Err(error) = open_bodies(&mut world, own).await {
                panic!("seed {seed}: the store does not start after a power loss with healthy disks: {error}");
            }
        });
    }
}

/// A startup with one hung zone serves from the other two.
#[test]
fn a_start_does_not_wait_for_a_hung_zone() {
    simulate(async {
        let (mut world, process) = new_store(2, 5).await;
        world.end(process, true).await;
        world.disk.hang(&path(2), &ALL);
        let started = tokio::time::timeout(Duration::from_secs(600), world.start()).await;
        assert!(started.is_ok(), "not started after ten minutes, two zones are healthy");
    });
}

/// The zone with the longest log has a corrupt key-value store, and the other two hold everything.
#[test]
fn a_start_survives_a_source_whose_checkpoint_is_corrupt() {
    simulate(async {
        let (mut world, process) = new_store(3, 5).await;
        crash_with_geneva_ahead(&mut world, process).await;
        let faults = Arc::new(Faults { opens_fail: AtomicBool::new(true), ..Faults::default() });
        let broken = |engine| FaultyEngine::in_first_catalog(engine, 0, faults.clone());
        starts_within(3, &mut world, async |world| world.start_with(settings(), broken, Lists).await).await;
    });
}

/// The zone with the longest log has a full disk.
#[test]
fn a_start_survives_a_source_whose_disk_is_full() {
    simulate(async {
        let (mut world, process) = new_store(4, 5).await;
        crash_with_geneva_ahead(&mut world, process).await;
        world.disk.set_capacity(&path(0), Some(0));
        starts_within(3, &mut world, World::start).await;
    });
}

/// One zone is lost, another fails briefly during a read, and the process restarts. Two zones must still hold everything.
#[test]
fn a_zone_in_use_keeps_its_vote() {
    simulate(async {
        let mut world = World::new(5);
        let process = world.start_with(settings(), |engine| LockingEngine(engine, Mutex::default()), Lists).await.unwrap();
        all_vote(&process.store).await;
        some_appends(&world, &process, 10).await;

        // Lucerne's disk is replaced by an empty one that does not respond yet.
        world.wipe(2);
        let _lucerne = world.take_offline(2);
        some_appends(&world, &process, 3).await;
        // A slow listing, or a copy to Lucerne, holds Geneva's store while one of its syncs fails.
        let listing = process.store.reader().unwrap();
        let bad = world.disk.fail(&path(0).join("log-0"), &[Operation::Sync], ErrorKind::TimedOut, 1);
        let writer = spawn_append(&world, &process);
        tokio::time::sleep(Duration::from_millis(50)).await;
        world.disk.lift(bad);
        world.disk.set_delay_max(Duration::from_millis(2));
        for _ in 0..1000 {
            tokio::time::sleep(Duration::from_micros(500)).await;
            if identity_of(&world, 0).state == ZoneState::Rebuilding {
                // Kill the process while Geneva is being copied.
                break;
            }
        }
        drop(listing);
        writer.abort();
        let state = identity_of(&world, 0).state;
        world.end(process, false).await;
        world.wipe(2);
        match world.start().await {
            Ok(process) => world.check(&process).await.unwrap(),
            Err(error) => panic!("geneva is {state:?}: {error}"),
        }
    });
}

/// A zone with one divergent batch truncates it instead of copying the whole catalog.
#[test]
fn a_divergent_batch_is_truncated_without_a_copy() {
    one_divergent_batch(10);
    one_divergent_batch(600);
}

fn one_divergent_batch(before: u32) {
    simulate(async move {
        let (mut world, process) = new_store(7, before).await;
        crash_with_geneva_ahead(&mut world, process).await;
        let geneva = world.take_offline(0);
        let process = start(&mut world).await;
        some_appends(&world, &process, 3).await;
        world.disk.lift(geneva);
        all_vote(&process.store).await;
        assert_eq!(identity_of(&world, 0).catalog, 0, "geneva's whole catalog was copied for one batch (after {before})");
    });
}

/// A corrupt old frame in one zone does not stop another from catching up with the third.
#[test]
fn catching_up_avoids_a_corrupt_log() {
    simulate(async {
        let (world, process) = new_store(8, 3).await;
        tokio::time::sleep(Duration::from_millis(300)).await;
        let lucerne = world.take_offline(2);
        some_appends(&world, &process, 1).await;
        let last = world.batches(2).iter().map(|position| position.index).max().unwrap();
        some_appends(&world, &process, 33).await;
        // Corrupt Geneva's copy of a batch that Lucerne lacks.
        let (file, offset, _) = world.frames(0).into_iter().find(|(.., position)| position.index == last + 2).unwrap();
        assert!(world.disk.flip_bit(&file, (offset + 140) * 8));
        world.disk.lift(lucerne);
        tokio::time::sleep(Duration::from_secs(120)).await;
        let phases = process.phases();
        assert_eq!(phases[2], ZonePhase::Voting, "gland's log is intact: {phases:?}");
    });
}

/// A zone that is catching up is not blocked by a hung zone while the third is healthy.
#[test]
fn catching_up_avoids_a_hung_zone() {
    simulate(async {
        let (world, process) = new_store(9, 0).await;
        let lucerne = world.take_offline(2);
        some_appends(&world, &process, 34).await;
        // Geneva hangs, and Lucerne returns before that is detected.
        world.disk.hang(&path(0), &ALL);
        spawn_append(&world, &process);
        world.disk.lift(lucerne);
        tokio::time::sleep(Duration::from_secs(120)).await;
        assert_accepts_writes(&process).await;
    });
}

/// A zone that hung briefly rejoins although a third zone hangs while catching up.
#[test]
fn a_zone_comes_back_while_another_hangs_catching_up() {
    simulate(async {
        let (world, process) = new_store(10, 0).await;
        let lucerne = world.take_offline(2);
        some_appends(&world, &process, 34).await;
        // Lucerne returns and hangs in its first write.
        world.disk.hang(&path(2), &[Operation::Write]);
        world.disk.lift(lucerne);
        tokio::time::sleep(Duration::from_secs(2)).await;
        // Gland hangs for a second.
        let gland = world.disk.hang(&path(1), &[Operation::Sync]);
        spawn_append(&world, &process);
        tokio::time::sleep(Duration::from_secs(1)).await;
        world.disk.lift(gland);
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_accepts_writes(&process).await;
    });
}

/// A zone that hung briefly rejoins, even if another zone was offline earlier.
#[test]
fn a_zone_comes_back_after_a_moments_hang() {
    simulate(async {
        let (world, process) = new_store(16, 0).await;
        let lucerne = world.take_offline(2);
        some_appends(&world, &process, 3).await;
        world.disk.lift(lucerne);
        all_vote(&process.store).await;
        for zone in [0, 1] {
            let hung = world.disk.hang(&path(zone), &[Operation::Sync]);
            some_appends(&world, &process, 1).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
            world.disk.lift(hung);
            tokio::time::sleep(Duration::from_secs(60)).await;
        }
        assert_accepts_writes(&process).await;
    });
}

#[test]
fn shutdown_finishes_under_load() {
    simulate(async {
        let mut world = World::new(11);
        world.disk.set_delay_max(Duration::from_millis(1));
        let process = start_voting(&mut world).await;
        let _clients: Vec<_> = (0..64)
            .map(|list| {
                let store = process.store.clone();
                let responses = world.responses.clone();
                tokio::spawn(async move {
                    loop {
                        append(&store, &responses, list % 4).await;
                        // Simulated time stops if a refused client retries without a pause.
                        tokio::time::sleep(Duration::from_micros(u64::from(list) * 37 + 1)).await;
                        if store.reader().is_err() {
                            return;
                        }
                    }
                })
            })
            .collect();
        tokio::time::sleep(Duration::from_millis(100)).await;
        let stopped = tokio::time::timeout(Duration::from_secs(30), process.store.stop()).await;
        assert!(stopped.is_ok(), "not stopped after half a minute");
    });
}

#[test]
fn shutdown_finishes_without_a_quorum() {
    simulate(async {
        let (world, process) = new_store(12, 0).await;
        let _offline = [1, 2].map(|zone| world.take_offline(zone));
        spawn_append(&world, &process);
        tokio::time::sleep(Duration::from_secs(5)).await;
        let stopped = tokio::time::timeout(Duration::from_secs(120), process.store.stop()).await;
        assert!(stopped.is_ok(), "not stopped after two minutes");
    });
}

/// The log is retained for an offline zone, up to `offline_bytes_max`.
#[test]
fn the_log_is_retained_for_an_offline_zone() {
    simulate(async {
        let mut world = World::new(13);
        let mut own = settings();
        own.sequencer.offline_bytes_max = 1 << 30;
        let process = open_bodies(&mut world, own).await.unwrap();
        all_vote(&process.store).await;
        let lucerne = world.take_offline(2);
        put_bodies(&process, 200).await;
        world.disk.lift(lucerne);
        all_vote(&process.store).await;
        assert_eq!(identity_of(&world, 2).catalog, 0, "200 KB behind, and its whole catalog was copied");
    });
}

/// L9: an older copy of the zone under the mount point is refused, not rebuilt.
#[test]
fn an_old_zone_under_an_unmounted_file_system_is_refused() {
    simulate(async {
        let (mut world, process) = new_store(14, 5).await;
        process.store.stop().await;
        world.end(process, true).await;
        // The administrator copies the zone to a new disk and mounts it over the old files.
        let below = world.disk.backup(&path(2));
        world.disk.mount(&path(2));
        for _ in 0..2 {
            let process = start_voting(&mut world).await;
            some_appends(&world, &process, 5).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
            process.store.stop().await;
            world.end(process, true).await;
        }
        world.disk.unmount(&path(2));
        world.disk.restore(&path(2), &below);
        let process = start(&mut world).await;
        some_appends(&world, &process, 5).await;
        tokio::time::sleep(Duration::from_secs(5)).await;
        let phase = process.phases()[2].clone();
        assert!(matches!(phase, ZonePhase::Refused(_)), "{phase:?}, incarnation {}", identity_of(&world, 2).incarnation);
    });
}

/// L9: if the disk is replaced while the service runs, the other zones record the new mount before the next restart.
#[test]
fn a_disk_that_was_replaced_in_service_is_missed_at_the_next_start() {
    simulate(async {
        let (mut world, process) = new_store(16, 5).await;
        let first = identity_of(&world, 2).incarnation;
        world.wipe(2);
        world.disk.mount(&path(2));
        let mut lucerne = process.store.zones()[2].clone();
        lucerne.wait_for(|status| status.phase != ZonePhase::Voting).await.unwrap();
        all_vote(&process.store).await;
        assert_ne!(identity_of(&world, 2).incarnation, first);
        some_appends(&world, &process, 5).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        process.store.stop().await;
        world.end(process, true).await;
        world.disk.unmount(&path(2));
        let process = start(&mut world).await;
        some_appends(&world, &process, 5).await;
        tokio::time::sleep(Duration::from_secs(5)).await;
        let phase = process.phases()[2].clone();
        assert!(matches!(phase, ZonePhase::Refused(_)), "{phase:?}");
        assert!(world.disk.files(&path(2)).is_empty(), "something was written on the parent's file system");
    });
}

/// A new zone survives power loss even if the data directory is new too.
#[test]
fn the_data_directory_itself_is_durable() {
    for seed in 0..20 {
        simulate(async move {
            let disk = SimDisk::new(seed);
            let shared: Arc<dyn Disk> = Arc::new(disk.clone());
            let identity = identity(StoreId(77), 0);
            drop(ZoneDirectory::create(shared, &path(0), identity).await.unwrap());
            let disk = disk.crash();
            assert!(!disk.files(&path(0)).is_empty(), "seed {seed}: the whole data directory is gone");
        });
    }
}

/// The newest zone and one that was offline for a long time can start, however long the copy takes.
#[test]
fn a_start_has_time_to_copy_a_catalog() {
    simulate(async {
        let mut world = World::new(15);
        let mut own = settings();
        own.supervisor.source_timeout = Duration::from_secs(5);
        let process = open_bodies(&mut world, own.clone()).await.unwrap();
        all_vote(&process.store).await;
        let lucerne = world.take_offline(2);
        put_bodies(&process, 2000).await;
        let Process { store, executor } = process;
        store.stop().await;
        executor.abort_all();
        drop(store);
        tokio::task::yield_now().await;
        world.disk = world.disk.crash();
        world.disk.lift(lucerne);
        // Geneva is lost, Gland has everything, and Lucerne is healthy but behind. The copy takes a little over a minute.
        world.take_offline(0);
        world.disk.set_delay_max(Duration::from_millis(150));
        starts_within(4, &mut world, async |world| open_bodies(world, own.clone()).await).await;
    });
}

/// L5: after a truncation, corruption before the truncation point is not treated as a torn tail.
#[test]
fn corruption_in_a_rewritten_file_is_not_a_torn_tail() {
    simulate(async {
        let disk = SimDisk::new(1);
        let shared: Arc<dyn Disk> = Arc::new(disk.clone());
        let identity = identity(StoreId(77), 0);
        let own = LogSettings { file_bytes: 64 << 10, spare_files: 1, nonce_seed: 1 };
        shared.create_directory(Path::new("/data")).await.unwrap();
        let directory = Arc::new(ZoneDirectory::create(shared.clone(), &path(0), identity.clone()).await.unwrap());
        let mut log = ZoneLog::create(directory.clone(), directory.log_path(), own, Base::default(), 0).await.unwrap();
        let mut last = Position::default();
        for _ in 0..20 {
            let batch = Arc::new(Batch::new(StoreId(77), last, 1, 0, Marks::default(), b"payload"));
            last = batch.position;
            log.append(&[batch]).await.unwrap();
            log.sync().await.unwrap();
        }
        log.cut_after(18, 2).await.unwrap();
        drop((log, directory));
        // Frame 5 of the only file.
        let name = disk.files(&path(0).join("log-0")).into_iter().find(|(name, _)| name.extension().is_some_and(|e| e == "log"));
        let name = name.unwrap().0;
        disk.flip_bit(&name, (4096 + 4 * 512 + 100) * 8);
        let directory = Arc::new(ZoneDirectory::open(shared, &path(0), &identity).await.unwrap());
        match ZoneLog::open(directory, own, None).await {
            Err(error) => println!("{error}"),
            Ok(log) => panic!("batches 5 to 18 were durable and are cut away: the log ends with {}", log.last().index),
        }
    });
}
