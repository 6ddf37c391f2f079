//! `cargo xtask fuzz`: resumable coverage-guided fuzzing. Targets take turns. After each turn the corpus and the elapsed time are
//! saved in the repository, so the run can be interrupted and resumed in any checkout.

mod fuzzer;
mod ledger;

use std::num::NonZero;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::ensure;
use clap::Args;

pub use self::fuzzer::Fuzzer;
use self::ledger::Ledger;
use crate::steps::Context;
use crate::workspace::Workspace;

/// The time limit of the build.
const BUILD_MINUTES_MAX: u64 = 120;

/// The options of `cargo xtask fuzz`.
#[derive(Args)]
pub struct Arguments {
    /// The total CPU time for each target, including the time recorded in fuzz/ledger.json.
    #[arg(long, default_value_t = 3600)]
    seconds: u64,
    /// The CPU time of one turn. An interruption loses at most this much.
    #[arg(long, value_name = "SECONDS", default_value = "300")]
    turn_seconds: NonZero<u32>,
    /// The number of targets that run concurrently. Defaults to the number of cores.
    #[arg(long)]
    jobs: Option<NonZero<usize>>,
    /// Fuzz only these targets.
    #[arg(long, value_name = "TARGET", value_delimiter = ',')]
    only: Vec<String>,
}

struct Campaign<'run> {
    arguments: &'run Arguments,
    fuzzer: Fuzzer,
    ledger_path: PathBuf,
    turns: Mutex<Turns<'run>>,
}

struct Turns<'run> {
    ledger: Ledger,
    /// The targets that wait for a turn. A failed target gets no further turn.
    waiting: Vec<&'run str>,
}

/// Fuzzes until each target has had its time or has failed.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let (mut context, log) = Context::of_command("fuzz-build", workspace, BUILD_MINUTES_MAX)?;
    println!("building; the output is in {}", log.display());
    let fuzzer = Fuzzer::build(&mut context)?;
    let mut names = fuzzer.targets()?;
    for name in &arguments.only {
        ensure!(names.contains(name), "unknown target {name}; choose from {}", names.join(", "));
    }
    names.retain(|name| arguments.only.is_empty() || arguments.only.contains(name));
    let ledger_path = workspace.root().join("fuzz").join("ledger.json");
    let turns = Mutex::new(Turns { ledger: Ledger::read(&ledger_path)?, waiting: names.iter().map(String::as_str).collect() });
    let campaign = Campaign { arguments, fuzzer, ledger_path, turns };
    let jobs = arguments.jobs.map_or_else(std::thread::available_parallelism, Ok)?;
    std::thread::scope(|scope| {
        for _ in 0..jobs.get() {
            scope.spawn(|| campaign.work());
        }
    });
    let passed = campaign.turns().waiting.len();
    println!("{passed} passed, {} failed", names.len() - passed);
    Ok(if passed == names.len() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

impl<'run> Campaign<'run> {
    fn turns(&self) -> MutexGuard<'_, Turns<'run>> {
        self.turns.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn work(&self) {
        while let Some((name, cpu_seconds)) = self.next() {
            if let Err(error) = self.turn(name, cpu_seconds) {
                println!("FAILED {name}: {error:#}");
            }
        }
    }

    fn next(&self) -> Option<(&'run str, u32)> {
        let Turns { ledger, waiting } = &mut *self.turns();
        let (name, remaining) = ledger.least_fuzzed(waiting, self.arguments.seconds)?;
        waiting.retain(|other| *other != name);
        Some((name, self.arguments.turn_seconds.get().min(remaining.try_into().unwrap_or(u32::MAX))))
    }

    fn turn(&self, name: &'run str, cpu_seconds: u32) -> anyhow::Result<()> {
        let figures = self.fuzzer.run(name, cpu_seconds)?;
        self.fuzzer.keep(name)?;
        let Turns { ledger, waiting } = &mut *self.turns();
        ledger.add(name, figures);
        ledger.write(&self.ledger_path)?;
        waiting.push(name);
        println!("{name:<20} {}", ledger.of(name));
        Ok(())
    }
}
