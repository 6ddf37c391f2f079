//! `cargo xtask fuzz`: fuzzing guided by coverage that adds up. Targets take turns, and after each turn what it has found and how long it took are in
//! the tree, so that it can be interrupted at any time and goes on from there in any checkout.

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

/// How long the build may take, in minutes.
const BUILD_MINUTES_MAX: u64 = 120;

/// What to fuzz, and how long.
#[derive(Args)]
pub struct Arguments {
    /// The processor time that each target is to have had in the end, with what fuzz/ledger.json says that it has, seconds.
    #[arg(long, default_value_t = 3600)]
    seconds: u64,
    /// The processor time of one turn, seconds: no more than this is lost by an interruption.
    #[arg(long, value_name = "SECONDS", default_value = "300")]
    turn_seconds: NonZero<u32>,
    /// How many targets run at one time. Default: as many as there are processors.
    #[arg(long)]
    jobs: Option<NonZero<usize>>,
    /// Only these targets.
    #[arg(long, value_name = "TARGET", value_delimiter = ',')]
    only: Vec<String>,
}

struct Campaign<'run> {
    arguments: &'run Arguments,
    fuzzer: Fuzzer,
    ledger_path: PathBuf,
    /// With the targets that wait for a turn: one that failed gets no other.
    state: Mutex<(Ledger, Vec<&'run str>)>,
}

/// Fuzzes until each target has had its time, or has failed.
///
/// # Errors
/// Where the fuzzer cannot be built, or a target is named that there is not.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let (mut context, log) = Context::of_command("fuzz-build", workspace, BUILD_MINUTES_MAX)?;
    println!("building; the output is in {}", log.display());
    let fuzzer = Fuzzer::build(&mut context)?;
    let mut names = fuzzer.targets()?;
    for name in &arguments.only {
        ensure!(names.contains(name), "there is no target {name}; there are {}", names.join(", "));
    }
    names.retain(|name| arguments.only.is_empty() || arguments.only.contains(name));
    let ledger_path = workspace.root().join("fuzz").join("ledger.json");
    let state = Mutex::new((Ledger::read(&ledger_path)?, names.iter().map(String::as_str).collect()));
    let campaign = Campaign { arguments, fuzzer, ledger_path, state };
    let jobs = arguments.jobs.map_or_else(std::thread::available_parallelism, Ok)?;
    std::thread::scope(|scope| {
        for _ in 0..jobs.get() {
            scope.spawn(|| campaign.work());
        }
    });
    let passed = campaign.state().1.len();
    println!("{passed} passed, {} failed", names.len() - passed);
    Ok(if passed == names.len() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

impl<'run> Campaign<'run> {
    fn state(&self) -> MutexGuard<'_, (Ledger, Vec<&'run str>)> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn work(&self) {
        while let Some((name, cpu_seconds)) = self.next() {
            if let Err(error) = self.turn(name, cpu_seconds) {
                println!("FAILED {name}: {error:#}");
            }
        }
    }

    fn next(&self) -> Option<(&'run str, u32)> {
        let (ledger, waiting) = &mut *self.state();
        let (name, lacking) = ledger.neediest(waiting, self.arguments.seconds)?;
        waiting.retain(|other| *other != name);
        Some((name, self.arguments.turn_seconds.get().min(lacking.try_into().unwrap_or(u32::MAX))))
    }

    fn turn(&self, name: &'run str, cpu_seconds: u32) -> anyhow::Result<()> {
        let figures = self.fuzzer.run(name, cpu_seconds)?;
        self.fuzzer.keep(name)?;
        let (ledger, waiting) = &mut *self.state();
        ledger.add(name, figures);
        ledger.write(&self.ledger_path)?;
        waiting.push(name);
        println!("{name:<20} {}", ledger.of(name));
        Ok(())
    }
}
