//! Pairs and triples of faults, also during a rebuild, in both layouts (invariant 6, L7, L11, B2, B11, B13 to B16, S5, S6, K1).
//!
//! An oracle reads the disks itself. At every check, Cairn has deleted no copy that it needs, no read has returned a wrong byte,
//! and a healthy verdict is true. Once the store has settled, every object with enough copies is readable and repaired, and the
//! verdict reports the others, also after a restart. Each backup is restored on another machine and read there.
//!
//! `CAIRN_SEED=n` runs one seed, and `CAIRN_LOG=info` traces it.

mod backups;
mod coverage;
mod faults;
mod generations;
mod histories;
mod objects;
mod oracle;
mod pairs;
mod restores;
mod rows;
mod schedule;
mod shares;
mod site;

use std::time::Duration;

use cairn_mutation::Rule;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use self::faults::Fault::{self, *};
use self::objects::Subject;
use self::schedule::{Schedule, Stage};
use self::site::{End, Pace, Stored};

const SEEDS: u64 = 16;
const LONG_SEEDS: u64 = 1000;

/// The faults of a stopped store. Those that most often start a rebuild are listed twice.
const FAULTS: [Fault; 20] = [
    Replaced,
    Restored,
    Restored,
    SegmentsRestored,
    SegmentsDiverged,
    ZeroedHeader,
    CorruptPayload,
    MissingSegment,
    LostIdentity,
    LostIdentity,
    CorruptLog,
    Diverged,
    DivergedAndChosen,
    Replaced,
    TruncatedSegment,
    ZeroedSegment,
    CorruptShare,
    CorruptShare,
    ReadError,
    ReadError,
];

/// The seeds take these in turn.
const SUBJECTS: [Subject; 7] = [
    Subject::Chunk,
    Subject::Inline,
    Subject::Frames,
    Subject::Upload,
    Subject::Chunk,
    Subject::OutsideRange,
    Subject::InsideRange,
];

/// The faults that also hit a running store.
const WHILE_SERVING: [Fault; 11] = [
    Replaced,
    Restored,
    LostIdentity,
    CorruptPayload,
    CorruptFrame,
    CorruptRow,
    CorruptShare,
    MissingSegment,
    TruncatedSegment,
    ZeroedSegment,
    ReadError,
];

fn trace_if_asked() {
    if let Ok(filter) = tracing_subscriber::EnvFilter::try_from_env("CAIRN_LOG") {
        let _ = tracing_subscriber::fmt().without_time().with_env_filter(filter).try_init();
    }
}

fn random_schedule(seed: u64) -> Schedule {
    let random = &mut ChaCha8Rng::seed_from_u64(seed);
    let stored = match random.random_range(0..8) {
        0..3 => [Stored::Copies; 2],
        3..6 => [Stored::Shards; 2],
        6 => [Stored::Copies, Stored::Shards],
        _ => [Stored::Copies, Stored::JustConverted],
    };
    let subject = SUBJECTS[(seed % SUBJECTS.len() as u64) as usize];
    let aimed = match subject {
        Subject::Chunk => None,
        Subject::Inline => Some(CorruptRow),
        Subject::Frames => Some(CorruptFrame),
        Subject::Upload | Subject::InsideRange | Subject::OutsideRange => Some(CorruptPayload),
    };
    let drops_locators = random.random_bool(0.2);
    let mut stages = Vec::<Stage>::new();
    let mut zone = random.random_range(0..3);
    for _ in 0..random.random_range(2..=3) {
        // Faults in different zones are the dangerous ones.
        zone = (zone + usize::from(!random.random_bool(0.15))) % 3;
        let fault = match aimed {
            Some(aimed) if random.random_bool(0.55) => aimed,
            _ => *FAULTS.choose(random).unwrap(),
        };
        match (stages.last_mut(), random.random_range(0..4)) {
            (Some(stage), 0) if stage.while_serving.is_none() => stage.faults.push((fault, zone)),
            (Some(stage), 1) if WHILE_SERVING.contains(&fault) => stage.while_serving = Some((fault, zone)),
            _ => stages.push(Stage {
                faults: vec![(fault, zone)],
                pace: if drops_locators || random.random_bool(0.4) { Pace::Stalled } else { Pace::Slow },
                length: Duration::from_millis(random.random_range(100..10_000)),
                while_serving: None,
                has_clients: random.random_bool(0.4),
                drops_locators,
                operations_max: random.random_bool(0.4).then(|| random.random_range(1..300)),
                end: *[End::PowerLoss, End::PowerLoss, End::Kill, End::Shutdown].choose(random).unwrap(),
            }),
        }
    }
    // The free space of such a disk is sized for small chunks.
    if let Some(stage) = stages.last_mut()
        && subject != Subject::Frames
        && random.random_bool(0.25)
    {
        stage.faults.push((ShortOfSpace, zone));
    }
    let has_backups = random.random_bool(0.4);
    let accepts_losses = random.random_bool(0.6);
    Schedule { seed, stored, subject, stages, pauses_recovery: false, has_backups, accepts_losses }
}

#[test]
fn no_last_copy_is_given_up_and_no_loss_is_reported_as_healthy() {
    trace_if_asked();
    let seeds = cairn_testkit::seeds::range(SEEDS, LONG_SEEDS);
    let has_failed = |seed: &u64| {
        let schedule = random_schedule(*seed);
        let result = schedule.run(None);
        result
            .inspect_err(|reason| eprintln!("seed {seed} (run it alone with CAIRN_SEED={seed}): {reason}\n{schedule:?}"))
            .is_err()
    };
    let failed: Vec<u64> = seeds.filter(has_failed).take(10).collect();
    assert!(failed.is_empty(), "seeds {failed:?} failed");
}

/// Checks that a schedule fails without the rule, and for the reason that the rule exists.
fn assert_needed(rule: Rule, schedule: &Schedule, symptoms: &[&str]) {
    trace_if_asked();
    let reason = schedule.run(Some(rule)).expect_err("the schedule passes without the rule");
    assert!(symptoms.iter().any(|symptom| reason.contains(symptom)), "without {rule:?}: {reason}");
}

/// B2 keeps the data readable without this rule, but a bad sector then costs a rebuild of the whole zone.
#[test]
#[ignore = "suite: mutations"]
fn without_l7_for_chunks_a_seed_fails() {
    let schedule = pairs::schedule(Stored::Shards, &[&[(ZeroedHeader, 0), (ZeroedHeader, 1)]]);
    assert_needed(Rule::L7Chunks, &schedule, &["was retired although"]);
}

#[test]
#[ignore = "suite: mutations"]
fn without_b2_a_seed_fails() {
    assert_needed(Rule::B2, &pairs::without_recovery(), &["until every object with enough copies is readable"]);
}

#[test]
#[ignore = "suite: mutations"]
fn without_b13_a_seed_fails() {
    let schedule = pairs::schedule(Stored::Shards, &[&[(Diverged, 0), (Diverged, 1)]]);
    assert_needed(Rule::B13, &schedule, &["wrong bytes", "the verdict is healthy", "a needed copy was deleted"]);
}

#[test]
#[ignore = "suite: mutations"]
fn without_b14_a_seed_fails() {
    assert_needed(Rule::B14, &pairs::last_copies_on_a_full_disk(Stored::Shards), &["a needed copy was deleted"]);
}

#[test]
#[ignore = "suite: mutations"]
fn without_b14_for_replaced_copies_a_seed_fails() {
    assert_needed(Rule::B14Replaced, &pairs::corrupt_after_a_conversion(), &["a needed copy was deleted"]);
}

#[test]
#[ignore = "suite: mutations"]
fn without_b14_for_orphans_a_seed_fails() {
    assert_needed(Rule::B14Orphans, &pairs::last_copies_are_orphans(), &["a needed copy was deleted"]);
}

#[test]
#[ignore = "suite: mutations"]
fn without_b15_a_seed_fails() {
    let schedule = pairs::schedule(Stored::Copies, &[&[(CorruptPayload, 0), (CorruptPayload, 1), (CorruptPayload, 2)]]);
    assert_needed(Rule::B15, &schedule, &["after a restart"]);
}

#[test]
#[ignore = "suite: mutations"]
fn without_b16_a_seed_fails() {
    assert_needed(Rule::B16, &pairs::schedule(Stored::Copies, &[&[(MissingSegment, 0)]]), &["the verdict is healthy"]);
}
