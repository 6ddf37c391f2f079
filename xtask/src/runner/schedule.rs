//! Decides which suites run together. Most fault tests wait for real timers, so several fit on one core. The background suites
//! use the CPU time that the others leave.

use std::cmp::Reverse;
use std::time::Duration;

use crate::steps::{Load, Step};

/// How much of each core the shared suites may need on average, in percent.
const PERCENT_OF_A_CORE: u64 = 110;
/// The least that a shared suite counts, in percent of a core. Even a suite that mostly waits has bursts.
const PERCENT_MIN: u64 = 25;
/// How much longer than in the table an estimate is, in percent.
const MARGIN_PERCENT: u64 = 25;

/// What the suites share.
#[derive(Clone, Copy)]
pub struct Machine {
    pub cores: u64,
    /// Whether only one suite may run at a time.
    pub is_serial: bool,
}

impl Machine {
    pub fn this(is_serial: bool) -> Self {
        Self { cores: std::thread::available_parallelism().map_or(1, |cores| cores.get() as u64), is_serial }
    }

    /// Whether a step may start beside the running ones.
    pub fn admits(self, step: &Step, running: &[&Step]) -> bool {
        let is_alone = |step: &Step| self.is_serial || matches!(step.load, Load::Static | Load::Exclusive);
        let alike = running.iter().filter(|other| other.load == step.load);
        match step.load {
            _ if running.is_empty() => true,
            _ if is_alone(step) || running.iter().any(|other| is_alone(other)) => false,
            Load::Background => (alike.count() as u64) < self.cores,
            _ => {
                let busy: u64 = alike.map(|other| percent(other)).sum();
                busy == 0 || busy + percent(step) <= self.cores * PERCENT_OF_A_CORE
            }
        }
    }

    /// How long these steps take together, if [`in_order`] and [`Self::admits`] start them.
    pub fn estimate(self, steps: &[&'static Step]) -> Duration {
        struct Running {
            step: &'static Step,
            end: Duration,
        }
        let mut waiting = in_order(steps.to_vec());
        let mut running = Vec::<Running>::new();
        let mut now = Duration::ZERO;
        loop {
            let beside: Vec<&Step> = running.iter().map(|running| running.step).collect();
            if let Some(index) = waiting.iter().position(|step| self.admits(step, &beside)) {
                let step = waiting.remove(index);
                running.push(Running { step, end: now + elapsed(step) });
            } else if let Some(end) = running.iter().map(|running| running.end).min() {
                now = end;
                running.retain(|running| running.end > now);
            } else {
                return now.max(with_margin(steps.iter().map(|step| step.cpu_seconds).sum::<u64>() / self.cores));
            }
        }
    }
}

/// The order in which suites try to start. The longest come first, so that short ones fill the gaps at the end.
pub fn in_order(mut steps: Vec<&'static Step>) -> Vec<&'static Step> {
    steps.sort_by_key(|step| (step.load == Load::Exclusive, Reverse(step.seconds)));
    steps
}

/// A generous estimate of a step's elapsed time.
pub fn elapsed(step: &Step) -> Duration {
    with_margin(step.seconds)
}

fn with_margin(seconds: u64) -> Duration {
    Duration::from_secs(seconds * (100 + MARGIN_PERCENT) / 100)
}

/// How much of a core a step needs on average.
fn percent(step: &Step) -> u64 {
    (step.cpu_seconds * 100 / step.seconds.max(1)).max(PERCENT_MIN)
}
