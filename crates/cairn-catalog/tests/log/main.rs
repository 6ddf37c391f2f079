//! Tests the replicated log under seeded crashes and faults, with a black-box checker.
//!
//! Clients append unique numbers to lists. An acknowledged number must stay at the acknowledged position forever. An
//! unacknowledged one appears at most once. Every list that a client sees must be a prefix of the final list. Each of the log's
//! rules in docs/protocol.md is disabled once, to show that some seed detects it.
//!
//! The embedded catalog's tests are in this binary too, because each test binary takes time to build and link.

mod availability;
mod catalog;
mod clock_jump;
mod drills;
mod faults;
mod fence;
mod histories;
mod listing_cost;
mod machine;
mod mutations;
mod ownership;
mod quota;
mod rebuilds;
mod refusals;
mod regressions;
mod state_machine;
mod world;

use world::World;

/// The seeds that a test runs: a few by default, and more with `CAIRN_LONG`.
fn seeds(default: u64, long: u64) -> std::ops::Range<u64> {
    if cairn_testkit::seeds::replayed().is_some() {
        let _ = tracing_subscriber::fmt().without_time().with_max_level(tracing::Level::DEBUG).try_init();
    }
    cairn_testkit::seeds::range(default, long)
}

#[test]
fn acknowledged_commands_survive_crashes_and_faults() {
    for seed in seeds(60, 2000) {
        if let Err(reason) = World::run(seed, 6) {
            panic!("seed {seed} (run it alone with CAIRN_SEED={seed}): {reason}");
        }
    }
}

#[test]
fn the_simulation_is_deterministic() {
    for seed in 0..3 {
        assert_eq!(World::trace(seed, 4), World::trace(seed, 4), "seed {seed}");
    }
}
