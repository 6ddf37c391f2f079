//! Deterministic simulation of a whole embedded store: `cairn-store`, the catalog, the replication layer and three zones, wired
//! as in the binary. The simulated disk loses unsynced writes on power loss, tears the last ones, hangs, fails, fills up, drops
//! writes and flips bits. Only the key-value store is a model; the real one is tested on real files.
//!
//! Each seed runs the process several times under a mixed workload. A black-box checker verifies that every acknowledged write is
//! intact and that no other write is partly visible (invariants 1 to 4). `CAIRN_SEED=n` runs one seed with a full trace,
//! `CAIRN_LONG=1` runs 2,000 new seeds, and `CAIRN_SEEDS=n` runs that many.

mod body;
mod copies;
mod deletions;
mod delivery;
mod healing;
mod history;
mod imports;
mod lifecycle;
mod mutations;
mod overload;
mod remotes;
mod second_faults;
mod settings;
mod slow_disks;
mod termination;
mod undo;
mod upgrade;
mod verification;
mod workload;
mod world;

use std::collections::BTreeMap;

use cairn_disk::{Clock, SystemClock};
use parking_lot::Mutex;

/// A seed takes about 1.4 s of CPU time in an unoptimized build at 2.0 GHz.
const SEEDS: u64 = 32;
const LONG_SEEDS: u64 = 2000;

/// Compaction must have moved a chunk within this many seeds.
const SEEDS_TO_MOVE: u64 = 10;

#[test]
fn acknowledged_writes_are_intact_and_no_write_is_partial() {
    if let Some(seed) = cairn_testkit::seeds::replayed() {
        let filter = tracing_subscriber::EnvFilter::try_from_env("CAIRN_LOG").unwrap_or_else(|_| "info".into());
        let _ = tracing_subscriber::fmt().without_time().with_env_filter(filter).try_init();
        let outcome = world::run(seed, None);
        println!("seed {seed}: {:?}", outcome.counts);
        return outcome.result.unwrap_or_else(|reason| panic!("seed {seed}: {reason}"));
    }
    let seeds = Mutex::new(cairn_testkit::seeds::range(SEEDS, LONG_SEEDS));
    let next_seed = || seeds.lock().next();
    let clock = SystemClock::new();
    let failed: Mutex<BTreeMap<u64, String>> = Mutex::default();
    let counts: Mutex<BTreeMap<&'static str, u64>> = Mutex::default();
    let work = || {
        while let Some(seed) = next_seed()
            && failed.lock().len() < 10
        {
            let outcome = std::panic::catch_unwind(|| world::run(seed, None));
            let outcome = outcome.unwrap_or_else(|_| world::Outcome::panicked());
            for (what, count) in outcome.counts {
                *counts.lock().entry(what).or_default() += count;
            }
            *counts.lock().entry("seed").or_default() += 1;
            if let Err(reason) = outcome.result {
                eprintln!("seed {seed} (run it alone with CAIRN_SEED={seed}): {reason}");
                failed.lock().insert(seed, reason);
            }
        }
    };
    std::thread::scope(|scope| {
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        (0..threads).for_each(|_| drop(scope.spawn(work)));
    });
    println!("{:?} in {:.1} s", counts.lock(), clock.monotonic().as_secs_f64());
    let failed = failed.lock();
    assert!(failed.is_empty(), "seeds {:?} failed", failed.keys().collect::<Vec<_>>());
    // Guard against a workload that never exercises compaction.
    let count = |what| counts.lock().get(what).copied().unwrap_or(0);
    assert!(count("seed") < SEEDS_TO_MOVE || count("moved") > 0, "no chunk was ever moved by compaction");
}

/// K1, L8: however the first start ended, a store that has served once survives the loss of any one zone, even before its
/// background jobs have run.
#[test]
fn a_store_that_has_served_for_a_moment_survives_the_loss_of_a_zone() {
    for operations in 1..250 {
        if let Err(reason) = world::short_runs(operations, operations) {
            panic!("after {operations} operations: {reason}");
        }
    }
}

#[test]
fn the_simulation_is_deterministic() {
    for seed in 0..4 {
        let first = world::run(seed, None);
        let second = world::run(seed, None);
        assert_eq!(first.digest, second.digest, "seed {seed}: {:?} and {:?}", first.counts, second.counts);
    }
}
