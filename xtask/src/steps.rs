//! The steps of the test command: static checks, the build and the test suites. To add one, write a function and list it in the
//! table of its area.

mod cargo;
mod context;
mod dependencies;
mod fuzz;
mod libtest;
mod lint;
pub mod trials;

mod table {
    pub mod checks;
    pub mod clients;
    pub mod clusters;
    pub mod releases;
    pub mod rust;
    pub mod servers;
}

use crate::provision;
pub use context::Context;
pub use fuzz::SECONDS_EACH as FUZZ_SECONDS;

/// The name of the step that builds the binary and the test programs.
pub const BUILD: &str = "build";

/// The defaults of a test suite.
pub const SUITE: Step = Step {
    name: "",
    what: "",
    tier: Tier::Default,
    paths: &[],
    needs: &[],
    needs_build: true,
    load: Load::Shared,
    seconds: 60,
    cpu_seconds: 60,
    minutes_max: 120,
    is_benchmark: false,
    run: |context| anyhow::bail!("the step {} has no function", context.name),
};

/// The defaults of a step that only reads or compiles the source.
const CHECK: Step =
    Step { tier: Tier::Quick, needs_build: false, load: Load::Static, seconds: 10, cpu_seconds: 10, minutes_max: 5, ..SUITE };

/// The defaults of a benchmark.
const BENCHMARK: Step =
    Step { tier: Tier::Release, load: Load::Exclusive, seconds: 600, cpu_seconds: 600, is_benchmark: true, ..SUITE };

/// Every step.
pub fn all() -> impl Iterator<Item = &'static Step> {
    use table::{checks, clients, clusters, releases, rust, servers};
    [checks::STEPS, rust::STEPS, servers::STEPS, clients::STEPS, clusters::STEPS, releases::STEPS].into_iter().flatten()
}

/// A step of the test command.
pub struct Step {
    /// The name for `--only`.
    pub name: &'static str,
    /// What a pass shows.
    pub what: &'static str,
    pub tier: Tier,
    /// `--changed` selects an extended suite when the path of a changed file starts with one of these.
    pub paths: &'static [&'static str],
    /// The external tools that it runs.
    pub needs: &'static [&'static provision::Tool],
    /// Whether it uses the output of the step [`BUILD`].
    pub needs_build: bool,
    /// Which steps may run at the same time.
    pub load: Load,
    /// Its usual elapsed time at the small size, on two cores at 2.0 GHz. The longest suites start first.
    pub seconds: u64,
    /// Its usual CPU time there. The ratio to `seconds` decides how many other suites fit beside it.
    pub cpu_seconds: u64,
    /// After this time the step is stopped and fails.
    pub minutes_max: u64,
    /// Whether it measures timings, which it cannot assert. Its cases do not count as passed tests.
    pub is_benchmark: bool,
    /// Runs the step, which records its tests in the context. An error counts as one more failed test.
    pub run: fn(&mut Context<'_>) -> anyhow::Result<()>,
}

/// When a step runs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, clap::ValueEnum)]
pub enum Tier {
    /// The part of the default tier that needs no external tool and takes a few minutes
    Quick,
    /// The linters, and every test of data loss, access and stored formats
    Default,
    /// The other tests, which --changed selects by path
    Extended,
    /// Benchmarks, packages and the longest scenarios
    Release,
}

/// How a step shares the machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Load {
    /// It runs first and alone, but has no timing to disturb, so tools are installed at the same time.
    Static,
    /// It runs beside other suites, as long as their CPU time fits the cores.
    Shared,
    /// It has no timing to disturb, so it runs at the lowest priority while other suites wait.
    Background,
    /// Its assertions need an idle machine, so it runs alone.
    Exclusive,
}
