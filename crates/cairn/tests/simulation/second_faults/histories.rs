//! Copies, rollbacks, restores and migrations, each of which starts another history of a store (S7 to S9, P5).
//!
//! A seed keeps a few histories alive, and runs them in turns. They share their backup directories and the target of their
//! migrations. Each has its own machine, clients and faults. The faults of a store hit one zone, so every read must succeed until
//! power is lost. The oracle is in [`ledger`].

mod ledger;
mod transfers;
mod turn;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use cairn_mutation::{Rule, disable_rules};
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use self::ledger::{DAY, Ledger, VersionIds};
use self::transfers::{BackupDirectory, Target};
use super::objects::Subject;
use super::site::{Site, Stored};

const SEEDS: u64 = 8;
const LONG_SEEDS: u64 = 1000;
/// A disabled rule must cause a failure within this many seeds.
const SEEDS_TO_FAIL: u64 = 8;

const TURNS: u64 = 12;
const LIVING_MAX: usize = 3;

/// A machine, and what its store must hold.
struct History {
    site: Site,
    ledger: Ledger,
}

/// A history that gets turns.
struct Living {
    history: History,
    /// An earlier state of it, which never runs.
    snapshot: Rc<History>,
}

/// How the disks are copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Method {
    Files,
    Blocks,
}

/// What the histories of one seed share.
struct Universe {
    /// It also draws the seed of each machine, because machines with one seed would draw the same IDs.
    random: ChaCha8Rng,
    /// The histories that wait for their turn.
    living: Vec<Living>,
    directories: [BackupDirectory; 2],
    target: Option<Target>,
    version_ids: VersionIds,
    /// The wall-clock time of the next turn.
    wall: Duration,
    /// The broken promises. The seed continues as long as it can, so that one does not hide another.
    violations: Vec<String>,
    counts: BTreeMap<&'static str, u64>,
}

impl Universe {
    /// Runs a seed without these rules.
    fn run(seed: u64, without: &[Rule]) -> Self {
        super::trace_if_asked();
        let mut universe = Self {
            random: ChaCha8Rng::seed_from_u64(seed),
            living: Vec::new(),
            directories: [BackupDirectory::new(), BackupDirectory::new()],
            target: None,
            version_ids: VersionIds::default(),
            wall: Duration::ZERO,
            violations: Vec::new(),
            counts: BTreeMap::new(),
        };
        disable_rules(without);
        if let Err(reason) = universe.take_turns() {
            universe.report(reason);
        }
        disable_rules(&[]);
        universe
    }

    fn take_turns(&mut self) -> Result<(), String> {
        let mut site = self.machine();
        let ledger = Ledger::create(&mut site, &mut self.random)?;
        self.wall = site.wall;
        self.adopt(History { site, ledger });
        for turn in 0..TURNS {
            let mut living = self.living.swap_remove(self.random.random_range(0..self.living.len()));
            if self.random.random_bool(0.3) {
                let method = *[Method::Files, Method::Blocks].choose(&mut self.random).unwrap();
                self.note(if method == Method::Files { "rollback of files" } else { "rollback of blocks" });
                living.history = self.copy(&living.snapshot.site, &living.snapshot.ledger, method);
            }
            self.take_turn(&mut living).map_err(|reason| format!("turn {turn}: {reason}"))?;
            self.note("turn");
            while self.living.len() >= LIVING_MAX {
                self.living.swap_remove(self.random.random_range(0..self.living.len()));
            }
            self.living.push(living);
        }
        Ok(())
    }

    fn note(&mut self, event: &'static str) {
        tracing::info!("{event}");
        *self.counts.entry(event).or_default() += 1;
    }

    fn report(&mut self, violation: String) {
        tracing::error!("{violation}");
        if !self.violations.contains(&violation) {
            self.violations.push(violation);
        }
    }

    /// A machine with empty disks.
    fn machine(&mut self) -> Site {
        let stored = if self.random.random_bool(0.25) { Stored::Shards } else { Stored::Copies };
        let mut site = Site::empty(self.random.random(), stored, Subject::Chunk);
        site.day = Some(DAY);
        site
    }

    fn copy(&mut self, site: &Site, ledger: &Ledger, method: Method) -> History {
        let seed = self.random.random();
        match method {
            Method::Files => History { site: site.file_copy(seed), ledger: ledger.of_file_copy(&mut self.random) },
            Method::Blocks => History { site: site.snapshot(seed), ledger: ledger.clone() },
        }
    }

    fn adopt(&mut self, history: History) {
        let snapshot = Rc::new(self.copy(&history.site, &history.ledger, Method::Blocks));
        self.living.push(Living { history, snapshot });
    }
}

#[test]
fn no_history_gets_the_bytes_or_destroys_the_data_of_another() {
    let seeds = cairn_testkit::seeds::range(SEEDS, LONG_SEEDS);
    let mut counts = BTreeMap::<_, u64>::new();
    let mut failed = Vec::new();
    for seed in seeds.clone() {
        let universe = Universe::run(seed, &[]);
        if !universe.violations.is_empty() {
            eprintln!("seed {seed} (run it alone with CAIRN_SEED={seed}): {:#?}", universe.violations);
            failed.push(seed);
        }
        for (event, count) in universe.counts {
            *counts.entry(event).or_default() += count;
        }
    }
    println!("{counts:#?}");
    assert!(failed.is_empty(), "seeds {failed:?} failed");
    // Guard against seeds that never reach what the oracle checks.
    let events = [
        "rollback of files",
        "rollback of blocks",
        "restore",
        "backup refused to a file copy",
        "migration finished by another history",
        "review",
        "expiry",
    ];
    for event in events {
        assert!(seeds.end - seeds.start < SEEDS || counts.contains_key(event), "no seed had a {event}");
    }
}

/// Checks that each symptom appears within a few seeds without these rules.
fn assert_needed(rules: &[Rule], symptoms: &[&str]) {
    let mut missing = symptoms.to_vec();
    for seed in 0..SEEDS_TO_FAIL {
        let violations = Universe::run(seed, rules).violations;
        println!("seed {seed} without {rules:?}: {violations:#?}");
        missing.retain(|symptom| !violations.iter().any(|violation| violation.contains(symptom)));
        if missing.is_empty() {
            return;
        }
    }
    panic!("without {rules:?}, no seed finds {missing:?}");
}

#[test]
#[ignore = "suite: mutations"]
fn with_the_old_ids_and_checks_a_seed_finds_wrong_bytes() {
    assert_needed(&[Rule::S8, Rule::S9, Rule::P5Origin], &["wrong bytes"]);
}

/// S9 protects the blobs that earlier releases have numbered. A wrong byte or a failed read ends a seed before its last turn.
#[test]
fn with_the_old_ids_and_s9_no_seed_finds_wrong_bytes() {
    for seed in cairn_testkit::seeds::range(SEEDS / 2, LONG_SEEDS) {
        let Universe { violations, counts, .. } = Universe::run(seed, &[Rule::S8, Rule::P5Origin]);
        let has_wrong_bytes = violations.iter().any(|violation| violation.contains("wrong bytes"));
        assert!(counts.get("turn") == Some(&TURNS) && !has_wrong_bytes, "CAIRN_SEED={seed}: {violations:#?}");
    }
}

#[test]
#[ignore = "suite: mutations"]
fn without_s8_a_seed_finds_a_version_id_with_two_meanings() {
    assert_needed(&[Rule::S8], &["names different bytes"]);
}

#[test]
#[ignore = "suite: mutations"]
fn without_p5_for_copies_a_seed_finds_each_kind_of_deletion() {
    let symptoms = ["a chunk was deleted", "a lifecycle rule", "the trash", "a file copy has changed the backup"];
    assert_needed(&[Rule::P5Origin], &symptoms);
}
