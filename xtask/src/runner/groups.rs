//! Divides the suites among the jobs of the weekly workflow, `.github/workflows/long.yml`.
//!
//! Each job starts from a clean checkout, so it repeats the build and installs its tools again. The jobs share one runner, and
//! GitHub cancels a job that has waited 24 hours for it. A few long jobs keep both the builds and the last job's wait short.

use crate::steps::Step;

/// The number of jobs.
pub const COUNT: u64 = 3;
/// A hosted runner has this suite.
const HOSTED: &str = "advisories";

/// The suites of a group, which is numbered from 1. The groups take about the same time, and follow the order of the table,
/// where neighbours need the same tools.
pub fn members(all: &[&'static Step], group: u64) -> Vec<&'static Step> {
    let steps = || all.iter().copied().filter(|step| step.name != HOSTED);
    let total: u64 = steps().map(|step| step.seconds).sum();
    let mut members = Vec::new();
    let mut seconds_before = 0;
    for step in steps() {
        if seconds_before * COUNT / (total + 1) + 1 == group {
            members.push(step);
        }
        seconds_before += step.seconds;
    }
    members
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::runner::schedule::Machine;
    use crate::steps;

    const WORKFLOW: &str = include_str!("../../../.github/workflows/long.yml");
    /// GitHub's limit for the wait of a job for a self-hosted runner.
    const QUEUE_MAX: Duration = Duration::from_secs(24 * 3600);
    /// The workflow's limit for a job. GitHub's own is five days.
    const JOB_MINUTES_MAX: u64 = 1380;
    /// An allowance for the debug and release builds and the tools of one job, on two cores.
    const SET_UP: Duration = Duration::from_secs(90 * 60);

    fn groups() -> Vec<Vec<&'static Step>> {
        let all: Vec<_> = steps::all().collect();
        (1..=COUNT).map(|group| members(&all, group)).collect()
    }

    #[test]
    fn the_workflow_runs_every_suite_once() {
        let grouped: Vec<_> = groups().concat().iter().map(|step| step.name).collect();
        let expected: Vec<_> = steps::all().map(|step| step.name).filter(|name| *name != HOSTED).collect();
        assert_eq!(grouped, expected);
        assert!(WORKFLOW.contains(&format!("group: {:?}\n", (1..=COUNT).collect::<Vec<_>>())));
        assert!(WORKFLOW.contains(&format!("--only {HOSTED}\n")));
    }

    #[test]
    fn every_job_starts_and_ends_in_time_on_one_runner() {
        let runner = Machine { cores: 2, is_serial: true };
        let jobs: Vec<Duration> = groups().iter().map(|group| SET_UP + runner.estimate(group)).collect();
        // GitHub chooses the order, so the shortest job may be the one that waits for all others.
        let longest_wait = jobs.iter().sum::<Duration>().saturating_sub(*jobs.iter().min().unwrap());
        assert!(longest_wait < QUEUE_MAX, "use fewer groups: {jobs:?}");
        assert!(WORKFLOW.contains(&format!("timeout-minutes: {JOB_MINUTES_MAX}\n")));
        // The estimates are for the small sizes, so a job needs room for the full ones.
        assert!(jobs.iter().all(|job| job.as_secs() * 2 < JOB_MINUTES_MAX * 60), "raise the limit of a job: {jobs:?}");
    }
}
