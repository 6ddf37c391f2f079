//! Runs the replica layer under injected faults, in simulated time and from a seed.
//!
//! Three zones ([`zone`]) hang, fail, lose responses, apply writes late, lose their data and corrupt copies. The [`catalog`] is
//! the real state machine, behind a network that loses messages. Gateways ([`gateway`]) crash and pause at any step. Clients
//! ([`world`]) put, get, copy, delete and disconnect. The [`checker`] knows what was acknowledged, inspects the zones directly,
//! and verifies:
//!
//! - Invariant 1: an acknowledged write is in two zones at that moment, and reads back unchanged.
//! - Invariant 4: no referenced copy is missing or corrupt, except through an injected fault. After a quiet period, the zones
//!   hold only referenced copies.
//! - B8: the index by volume covers every copy behind its cursor.
//! - Invariant 5: every blob with a missing copy is in the index. After a quiet period, no copy is missing.
//!
//! `CAIRN_SEED=n cargo test -p cairn-replica simulation::seeds` replays a seed. `CAIRN_SEEDS=n` sets the number of seeds, and
//! `CAIRN_LONG=1` raises it.

mod audit;
mod catalog;
mod catalog_port;
mod catalog_rollback;
mod checker;
mod compaction;
mod drivers;
mod erasure;
mod frames;
mod gateway;
mod large_reads;
mod leases;
mod link;
mod outages;
mod previews;
mod probes;
mod quarantine;
mod ranges;
mod rate_limits;
mod repair_pace;
mod scale;
mod scrub;
mod sweeps;
mod verdict;
mod world;
mod zone;

use std::sync::Arc;

use cairn_catalog::SessionView;
use cairn_mutation::{Rule, disable_rules};
use cairn_testkit::sim_environment::{SimRandom, simulate};
use cairn_types::records::SessionRecord;
use cairn_types::{CatalogTime, SessionId};
use gateway::Setup;
use world::{Outcome, World};

/// The source of a gateway's blob IDs. These tests have one history, in which session IDs already tell blobs apart.
pub(crate) fn random() -> Arc<SimRandom> {
    Arc::new(SimRandom::new(0))
}

/// A view of generation 0 with these open sessions.
pub(crate) fn session_view(open: &[u64], newest: u64) -> SessionView {
    let record = SessionRecord { gateway: String::new(), opened: CatalogTime(0), heartbeat: CatalogTime(0) };
    SessionView {
        open: open.iter().map(|id| (SessionId(*id), record.clone())).collect(),
        newest: SessionId(newest),
        generation: 0,
    }
}

fn run(seed: u64, setup: Setup) -> Outcome {
    disable_rules(setup.disabled_rules);
    let outcome = simulate(World::run(seed, setup));
    disable_rules(&[]);
    outcome
}

/// The seeds of a test that runs one in `share` of the usual number.
fn some_seeds(share: u64) -> std::ops::Range<u64> {
    cairn_testkit::seeds::range(3_u64.div_ceil(share), 100_u64.div_ceil(share))
}

#[test]
fn seeds() {
    let seeds = some_seeds(1);
    let count = seeds.end - seeds.start;
    let mut acknowledged = 0;
    for seed in seeds {
        let outcome = run(seed, Setup::default());
        assert!(outcome.problems.is_empty(), "seed {seed}: {:#?}", outcome.problems);
        acknowledged += outcome.acknowledged;
        if cairn_testkit::seeds::replayed().is_some() {
            println!("{outcome:#?}");
        }
    }
    assert!(acknowledged >= count * 10, "{acknowledged} writes were acknowledged in {count} seeds: nothing was tested");
}

#[test]
fn a_seed_repeats_exactly() {
    let runs = [run(7, Setup::default()), run(7, Setup::default())];
    assert!(runs[0].steps > 1_000);
    assert_eq!(runs[0], runs[1]);
}

/// Asserts that some seed detects the disabled rule. `first` is a seed that is known to detect it, which keeps the search short.
fn assert_some_seed_fails(first: u64, setup: &Setup) {
    for seed in (first..first + 100).chain(0..first) {
        let outcome = run(seed, setup.clone());
        if !outcome.problems.is_empty() {
            println!("seed {seed}: {:#?}", outcome.problems);
            return;
        }
    }
    panic!("no seed detects the rule that {setup:?} disables");
}

/// Volumes occasionally lose copies, in addition to all other faults. The checker detects a record that references a lost copy in
/// a released volume.
#[test]
fn volumes_that_lose_data_are_repaired_before_release() {
    let mut lost_copies = 0;
    let seeds = some_seeds(1);
    let count = seeds.end - seeds.start;
    for seed in seeds {
        let outcome = run(seed, Setup { volumes_lose_data: true, ..Setup::default() });
        assert!(outcome.problems.is_empty(), "seed {seed}: {:#?}", outcome.problems);
        lost_copies += outcome.lost_copies;
    }
    assert!(lost_copies as u64 > 7 * count, "only {lost_copies} copies were lost: nothing was tested");
}

/// B9, B10, B11. Blobs change their layout all the time, in addition to all other faults.
#[test]
fn conversions_lose_nothing_and_leave_nothing() {
    let mut converted = 0;
    let seeds = some_seeds(3);
    let count = seeds.end - seeds.start;
    for seed in seeds {
        let outcome = run(seed, Setup { converts: true, volumes_lose_data: seed % 3 == 0, ..Setup::default() });
        assert!(outcome.problems.is_empty(), "seed {seed}: {:#?}", outcome.problems);
        converted += outcome.erasure_coded;
    }
    assert!(converted as u64 > 3 * count, "only {converted} blobs were converted: nothing was tested");
}

#[test]
fn l7_a_quarantined_volume_must_be_scanned() {
    assert_some_seed_fails(6, &Setup { disabled_rules: &[Rule::L7Scan], volumes_lose_data: true, ..Setup::default() });
}

#[test]
fn b1_is_needed() {
    assert_some_seed_fails(0, &Setup { disabled_rules: &[Rule::B1], ..Setup::default() });
}

#[test]
fn b3_is_needed() {
    assert_some_seed_fails(13, &Setup { disabled_rules: &[Rule::B3Acknowledgements, Rule::B3], ..Setup::default() });
}

#[test]
fn b4_the_copiers_session_must_be_open() {
    assert_some_seed_fails(3, &Setup { disabled_rules: &[Rule::B4], ..Setup::default() });
}

#[test]
fn b5_a_blob_pending_deletion_gets_no_new_references() {
    assert_some_seed_fails(61, &Setup { copies_are_unchecked: true, ..Setup::default() });
}

#[test]
fn s2_a_closed_session_commits_nothing() {
    assert_some_seed_fails(51, &Setup { disabled_rules: &[Rule::S2], ..Setup::default() });
}

#[test]
fn s2_open_sessions_are_left_alone() {
    assert_some_seed_fails(0, &Setup { disabled_rules: &[Rule::S2OpenSessions], ..Setup::default() });
}

#[test]
fn s1_a_copy_is_evaluated_by_the_session_that_wrote_it() {
    assert_some_seed_fails(12, &Setup { disabled_rules: &[Rule::S1], ..Setup::default() });
}

#[test]
fn b4_a_move_is_committed_before_the_old_copy_is_deleted() {
    assert_some_seed_fails(0, &Setup { disabled_rules: &[Rule::B4CommitFirst], ..Setup::default() });
}

#[test]
fn s2_references_are_checked_before_a_delete() {
    assert_some_seed_fails(0, &Setup { disabled_rules: &[Rule::S2References], ..Setup::default() });
}
