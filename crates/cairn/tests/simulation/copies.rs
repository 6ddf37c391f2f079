//! An administrator copies the store, runs the copy on another machine, and later restores zones from it (L12). The original must
//! keep every acknowledged write, and heal.

use cairn_catalog::embedded::log::choose::examine;
use cairn_catalog::embedded::log::replicated::StartError;
use cairn_catalog::embedded::machine::CatalogMachine;
use cairn_disk::zone_directory::diverged;
use cairn_engines::embedded::Engines;
use cairn_mutation::{Rule, disable_rule};
use cairn_testkit::sim_environment::simulate;
use rand::RngExt;

use crate::settings::{self, locations, path};
use crate::world::World;

fn run(seed: u64) -> Result<(), String> {
    let mut world = World::unmounted(seed);
    world.run_process(false)?;
    world.run_process(true)?;

    let mut copy = world.copy();
    let mut has_writes = false;
    for _ in 0..world.random.random_range(1..5) {
        if world.random.random_bool(0.3) {
            has_writes = true;
            copy.run_process(true)?;
        } else {
            copy.run_idle()?;
        }
    }
    if world.random.random_bool(0.3) {
        world.run_process(false)?;
    }
    world.run_process(true)?;

    let zone = world.random.random_range(0..3);
    let files = |zone: usize| copy.engine.backup(&copy.disk, &path(zone));
    let restored = match seed % 3 {
        0 => {
            world.disk.restore(&path(zone), &files(zone));
            vec![zone]
        }
        1 => {
            world.restore_while_serving = Some((zone, files(zone)));
            vec![zone]
        }
        _ => {
            let others = vec![(zone + 1) % 3, (zone + 2) % 3];
            for other in &others {
                world.disk.restore(&path(*other), &files(*other));
            }
            refuse_and_choose(&mut world, zone)?;
            others
        }
    };
    world.run_process(true)?;
    for zone in restored {
        if has_writes && simulate(diverged(&world.disk, &path(zone))).map_err(|error| error.to_string())?.is_empty() {
            return Err(format!("the writes of the copy in zone {zone} were not kept"));
        }
    }
    Ok(())
}

/// Checks that the store does not start and changes nothing. Then chooses the history of this zone.
fn refuse_and_choose(world: &mut World, zone: usize) -> Result<(), String> {
    let contents = |world: &World| [0, 1, 2].map(|zone| world.disk.backup(&path(zone)));
    let before = contents(world);
    simulate(async {
        let environment = world.environment();
        let settings = settings::engines(world.engine.boot(&world.disk));
        let log = settings.log.log;
        match Engines::open(&environment, &locations(), settings).await {
            Err(StartError::Refused(refusal)) if refusal.histories.len() == 2 && contents(world) == before => {}
            Err(error) => return Err(format!("the refusal changed something, or does not show two histories: {error}")),
            Ok(_) => return Err("two zones of a copy were served".to_owned()),
        }
        let candidates = examine::<CatalogMachine>(&environment, &locations(), log).await.map_err(|error| error.to_string())?;
        let history = candidates.history_of(&locations()[zone].name).map_err(|error| error.to_string())?.clone();
        candidates.choose(&history).await.map_err(|error| error.to_string())
    })?;
    world.disk = world.disk.crash();
    world.may_be_copy = true;
    Ok(())
}

#[test]
fn zones_of_a_started_copy_do_not_replace_the_store() {
    for seed in cairn_testkit::seeds::range(9, 300) {
        run(seed).unwrap_or_else(|reason| panic!("seed {seed} (run it alone with CAIRN_SEED={seed}): {reason}"));
    }
}

/// These seeds restore one zone while the store is stopped. A refused start loses nothing, so it does not count.
#[test]
#[ignore = "suite: mutations"]
fn without_l12_a_seed_fails() {
    disable_rule(Some(Rule::L12));
    let failure = (0..60).step_by(3).find_map(|seed| run(seed).err().filter(|reason| !reason.contains("did not start")));
    disable_rule(None);
    println!("without L12: {}", failure.expect("no seed notices that L12 is missing").lines().next().unwrap_or_default());
}
