//! Copies of a store that were started, and what happens when their zones meet those of the original (L12).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_catalog::embedded::log::choose::examine;
use cairn_catalog::embedded::log::decide::Refusal;
use cairn_catalog::embedded::log::replicated::StartError;
use cairn_catalog::embedded::log::supervisor::ZonePhase;
use cairn_disk::zone_directory::{ZoneDirectory, diverged};
use cairn_mutation::Rule;
use cairn_testkit::sim_environment::{environment, simulate};
use rand::RngExt;

use crate::drills::with_and_without;
use crate::faults::{identity_of, new_store, recovers, some_appends, start, start_voting};
use crate::machine::Lists;
use crate::seeds;
use crate::world::{World, ZONES, locations, path, settings};

type Files = BTreeMap<PathBuf, Vec<u8>>;

/// Runs the store once. The power fails when it is idle.
async fn serve(world: &mut World, appends: u32) {
    let process = start_voting(world).await;
    some_appends(world, &process, appends).await;
    tokio::time::sleep(Duration::from_millis(200)).await;
    world.end(process, true).await;
}

fn files(world: &World, zone: usize) -> Files {
    world.engine.backup(&world.disk, &path(zone))
}

fn contents(world: &World) -> [Files; 3] {
    [0, 1, 2].map(|zone| world.disk.backup(&path(zone)))
}

/// The store on another machine.
fn copy_of(world: &World) -> World {
    let mut copy = World::new(1_000_000);
    copy.engine = world.engine.boot(&copy.disk);
    (0..3).for_each(|zone| copy.disk.restore(&path(zone), &files(world, zone)));
    copy
}

/// A store and a copy of it. After the copy was taken, the store ran once and the copy twice, each with this many appends.
async fn diverged_pair(appends: u32, appends_to_copy: u32) -> (World, World) {
    let mut world = World::new(1);
    serve(&mut world, 3).await;
    let mut copy = copy_of(&world);
    serve(&mut copy, 0).await;
    serve(&mut copy, appends_to_copy).await;
    serve(&mut world, appends).await;
    (world, copy)
}

fn restore(world: &World, copy: &World, zones: &[usize]) {
    for zone in zones {
        world.disk.restore(&path(*zone), &files(copy, *zone));
    }
}

/// Makes the zones look as releases before 0.3.0 left them.
async fn forget_origins(world: &World) {
    for zone in 0..3 {
        let directory =
            ZoneDirectory::open(std::sync::Arc::new(world.disk.clone()), &path(zone), &identity_of(world, zone)).await;
        directory.unwrap().update(|identity| identity.origin = None).await.unwrap();
    }
}

async fn refused(world: &mut World) -> Result<Refusal, String> {
    let before = contents(world);
    match world.start().await {
        Err(StartError::Refused(refusal)) if contents(world) == before => Ok(refusal),
        Err(error) => Err(format!("it failed or changed something: {error}")),
        Ok(_) => Err("it started".to_owned()),
    }
}

fn zones_of(refusal: &Refusal) -> Vec<String> {
    let mut histories: Vec<String> = refusal
        .histories
        .iter()
        .map(|history| {
            ZONES.into_iter().filter(|zone| history.zones.contains(&zone.parse().unwrap())).collect::<Vec<_>>().join("+")
        })
        .collect();
    histories.sort();
    histories
}

async fn choose(world: &World, zone: usize) -> Result<(), String> {
    let environment = environment(&world.disk, world.clock.clone(), 7);
    let candidates = examine::<Lists>(&environment, &locations(), settings().log).await.map_err(|error| error.to_string())?;
    let history = candidates.history_of(&locations()[zone].name).map_err(|error| error.to_string())?.clone();
    candidates.choose(&history).await.map(drop).map_err(|error| error.to_string())
}

/// Whether every log file of `zone` is in a directory that Cairn never deletes.
async fn is_kept(world: &World, zone: usize, files: &Files) -> bool {
    let directories = diverged(&world.disk, &path(zone)).await.unwrap();
    let logs = || files.iter().filter(|(name, _)| name.to_string_lossy().starts_with("log-"));
    let mut kept = directories.iter().map(|name| world.disk.backup(&path(zone).join(name)));
    kept.any(|kept| logs().all(|(name, bytes)| kept.get(name) == Some(bytes)))
}

/// Either history may be far ahead of the other, so that the logs have no batch in common.
async fn random_restore(seed: u64) -> Result<(), String> {
    let mut world = World::new(seed);
    let lengths = [1, 3, 20, 250];
    let length = lengths[world.random.random_range(0..4)];
    serve(&mut world, length).await;
    let mut copy = copy_of(&world);
    let mut appends_to_copy = 0;
    for _ in 0..world.random.random_range(0..4) {
        let appends = [0, 0, 2, 250][world.random.random_range(0..4)];
        appends_to_copy += appends;
        serve(&mut copy, appends).await;
    }
    for _ in 0..world.random.random_range(1..3) {
        let length = lengths[world.random.random_range(0..4)];
        serve(&mut world, length).await;
    }
    let zone = world.random.random_range(0..3);
    let others = [(zone + 1) % 3, (zone + 2) % 3];
    let replaced = match world.random.random_range(0..4) {
        0 => {
            restore(&world, &copy, &[zone]);
            &[zone][..]
        }
        1 => {
            let process = start_voting(&mut world).await;
            restore(&world, &copy, &[zone]);
            some_appends(&world, &process, 3).await;
            world.converge(&process).await?;
            world.end(process, true).await;
            &[zone][..]
        }
        2 => {
            restore(&world, &copy, &others);
            refused(&mut world).await?;
            choose(&world, zone).await?;
            &others[..]
        }
        _ => {
            restore(&world, &copy, &[zone]);
            let offline = world.take_offline(others[0]);
            refused(&mut world).await?;
            world.disk.lift(offline);
            &[zone][..]
        }
    };
    recovers(&mut world).await?;
    for zone in replaced {
        if appends_to_copy > 0 && !is_kept(&world, *zone, &copy.disk.backup(&path(*zone))).await {
            return Err(format!("the copy's catalog in zone {zone} is gone"));
        }
    }
    Ok(())
}

#[test]
fn no_restore_from_a_copy_loses_an_acknowledged_write() {
    for seed in seeds(30, 1000) {
        simulate(random_restore(seed)).unwrap_or_else(|reason| panic!("seed {seed} (CAIRN_SEED={seed} runs it alone): {reason}"));
    }
}

#[test]
fn without_l12_a_backup_that_was_started_twice_replaces_the_store() {
    with_and_without(Rule::L12, || async {
        let (mut world, copy) = diverged_pair(5, 2).await;
        restore(&world, &copy, &[2]);
        recovers(&mut world).await
    });
}

#[test]
fn directories_of_older_releases_need_a_choice_only_if_the_copy_has_writes() {
    simulate(async {
        let (mut world, copy) = diverged_pair(5, 0).await;
        restore(&world, &copy, &[2]);
        forget_origins(&world).await;
        recovers(&mut world).await.unwrap();

        let (mut world, copy) = diverged_pair(5, 2).await;
        restore(&world, &copy, &[2]);
        forget_origins(&world).await;
        assert_eq!(zones_of(&refused(&mut world).await.unwrap()), ["geneva+gland", "lucerne"]);
        choose(&world, 1).await.unwrap();
        recovers(&mut world).await.unwrap();
        assert!(choose(&world, 1).await.unwrap_err().contains("nothing to choose"));

        // The copy's logs no longer reach back to the original, which looks like an old backup. Its contents stay.
        let (mut world, copy) = diverged_pair(0, 600).await;
        restore(&world, &copy, &[0, 1]);
        forget_origins(&world).await;
        let original = world.disk.backup(&path(2));
        let _process = start_voting(&mut world).await;
        assert!(is_kept(&world, 2, &original).await);
    });
}

/// No log proves that its own last batch was committed, but two logs that hold it do.
#[test]
fn the_only_write_after_a_snapshot_survives() {
    simulate(async {
        let (mut world, process) = new_store(2, 3).await;
        tokio::time::sleep(Duration::from_millis(200)).await;
        let mut copy = copy_of(&world);
        some_appends(&world, &process, 1).await;
        tokio::time::sleep(Duration::from_millis(10)).await;
        world.end(process, false).await;
        serve(&mut copy, 0).await;
        restore(&world, &copy, &[2]);
        recovers(&mut world).await.unwrap();
    });
}

/// The store cannot know about a zone that is offline. When that zone returns with writes of its own, it is never modified.
#[test]
fn the_original_zone_is_rejected_when_it_returns_to_a_copy() {
    for (is_older_release, appends_before_it_returns) in [(false, 0), (true, 0), (false, 600), (true, 600)] {
        simulate(async {
            let (mut world, copy) = diverged_pair(40, 0).await;
            restore(&world, &copy, &[0, 1]);
            if is_older_release {
                forget_origins(&world).await;
            }
            let offline = world.take_offline(2);
            let original = world.disk.backup(&path(2));
            let process = start(&mut world).await;
            some_appends(&copy, &process, appends_before_it_returns).await;
            world.disk.lift(offline);
            for appends in [0, 600] {
                some_appends(&copy, &process, appends).await;
                tokio::time::sleep(Duration::from_secs(2)).await;
                let phase = process.phases()[2].clone();
                assert!(matches!(&phase, ZonePhase::Refused(reason) if reason.contains("choose-history")), "{phase:?}");
            }
            assert!(world.disk.backup(&path(2)) == original);
            world.end(process, true).await;
            assert_eq!(zones_of(&refused(&mut world).await.unwrap()), ["geneva+gland", "lucerne"]);
            choose(&world, 2).await.unwrap();
            recovers(&mut world).await.unwrap();
        });
    }
}

/// Its rows and chunks may be all that is left of the writes since the backup.
#[test]
fn an_original_zone_with_a_corrupt_log_is_kept_beside_a_backup() {
    for was_copied_to_a_new_disk in [false, true] {
        simulate(async {
            let (mut world, copy) = diverged_pair(5, 0).await;
            restore(&world, &copy, &[0, 1]);
            if was_copied_to_a_new_disk {
                restore(&world, &world, &[2]);
            }
            let mut names = world.disk.files(&path(2)).into_iter().map(|(name, _)| name);
            world.disk.flip_bit(&names.find(|name| name.extension().is_some_and(|extension| extension == "log")).unwrap(), 0);
            let original = world.disk.backup(&path(2));
            let _process = start_voting(&mut world).await;
            assert!(is_kept(&world, 2, &original).await);
        });
    }
}

#[test]
fn the_zones_that_wait_for_a_chosen_history_do_not_serve_without_it() {
    simulate(async {
        let (mut world, copy) = diverged_pair(5, 2).await;
        restore(&world, &copy, &[0, 1]);
        choose(&world, 2).await.unwrap();
        let chosen = world.disk.backup(&path(2));
        let without_log = chosen.iter().filter(|(name, _)| name.as_path() == Path::new("identity"));
        for remains in [Files::new(), without_log.map(|(name, bytes)| (name.clone(), bytes.clone())).collect()] {
            world.disk.restore(&path(2), &remains);
            assert!(world.start().await.is_err());
            world.disk = world.disk.kill();
        }
        world.disk.restore(&path(2), &chosen);
        recovers(&mut world).await.unwrap();
    });
}

/// A simulated power failure can lose a name that moves between directories, which real file systems do not. The other history
/// is therefore checked only after a kill.
#[test]
fn an_interrupted_choice_or_rebuild_loses_neither_history() {
    simulate(async {
        let (original, copy) = diverged_pair(5, 2).await;
        let step = cairn_testkit::seeds::size(3, 1);
        for (operations, restored) in
            (1..100).step_by(step).flat_map(|operations| [(operations, &[0, 1][..]), (operations, &[1])])
        {
            let mut world = copy_of(&original);
            serve(&mut world, 0).await;
            world.responses = std::sync::Arc::new(parking_lot::Mutex::new(original.responses.lock().clone()));
            restore(&world, &copy, restored);
            let is_killed = operations % 2 == 0;
            if is_killed {
                world.disk.kill_after(operations);
            } else {
                world.disk.crash_after(operations);
            }
            if restored.len() == 2 {
                let _ = choose(&world, 2).await;
            } else if let Ok(process) = world.start().await {
                tokio::time::sleep(Duration::from_secs(1)).await;
                world.end(process, !is_killed).await;
            }
            world.disk = if is_killed { world.disk.kill() } else { world.disk.crash() };
            if let Err(error) = choose(&world, 2).await {
                assert!(error.contains("nothing to choose"), "after {operations} operations: {error}");
            }
            recovers(&mut world).await.unwrap_or_else(|reason| panic!("after {operations} operations: {reason}"));
            if is_killed {
                for zone in restored {
                    assert!(is_kept(&world, *zone, &copy.disk.backup(&path(*zone))).await, "after {operations} operations");
                }
            }
        }
    });
}

/// In this schedule a zone's syncs fail from its first start, and the other logs are trimmed before it returns.
#[test]
fn a_zone_that_failed_before_it_recorded_its_origin_has_not_diverged() {
    assert_eq!(World::run(1001, 6), Ok(()));
}
