//! The options of `cargo xtask test`.

use std::time::{Duration, Instant};

use crate::steps::{FUZZ_SECONDS, Tier};

/// The options of `cargo xtask test`.
#[derive(clap::Args, Default)]
#[expect(clippy::struct_excessive_bools, reason = "command-line flags")]
pub struct Options {
    /// Run only the format and style checks, clippy, the unit tests and a smoke test.
    #[arg(long, group = "suites")]
    pub quick: bool,
    /// Run these tiers instead of the default one.
    #[arg(long, group = "suites", value_delimiter = ',', ignore_case = true)]
    pub tier: Vec<Tier>,
    /// Run the extended suites that the changes since a commit select. Without a commit, the last 30 count. Uncommitted changes
    /// always do.
    #[arg(long, group = "suites", value_name = "COMMIT", num_args = 0..=1, default_missing_value = super::changes::RECENT)]
    pub changed: Option<String>,
    /// Before those suites, run the extended suite whose turn it is. Each commit passes the turn to the next suite.
    #[arg(long, requires = "changed")]
    pub take_turns: bool,
    /// Run only these suites, of any tier.
    #[arg(long, group = "suites", value_name = "SUITE", value_delimiter = ',')]
    pub only: Vec<String>,
    /// Run the suites of this job of the weekly workflow.
    #[arg(long, group = "suites", value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..=super::groups::COUNT))]
    pub group: Option<u64>,
    /// Leave out the suites that would not end within this time, and name them.
    #[arg(long)]
    pub minutes: Option<u64>,
    /// Use full sizes, new seeds and the release binary, and run one suite at a time. Sets `CAIRN_LONG=1` for the tests.
    #[arg(long)]
    pub long: bool,
    /// Test the binary that is already built.
    #[arg(long)]
    pub no_build: bool,
    /// The CPU time for each target of the suite fuzz-coverage.
    #[arg(long, value_name = "SECONDS", default_value_t = FUZZ_SECONDS)]
    pub fuzz_seconds: u32,
    /// Install the external tools of the selected suites and exit.
    #[arg(long)]
    pub install_tools: bool,
    /// List the selected suites and exit. Without a selection, list all.
    #[arg(long)]
    pub list: bool,
}

impl Options {
    /// The time of `--minutes`.
    pub(super) fn budget(&self) -> Option<Duration> {
        self.minutes.map(|minutes| Duration::from_secs(minutes.min(u64::from(u32::MAX)) * 60))
    }

    /// When a run that began at `started` must end.
    pub(super) fn deadline(&self, started: Instant) -> Option<Instant> {
        Some(started + self.budget()?)
    }
}
