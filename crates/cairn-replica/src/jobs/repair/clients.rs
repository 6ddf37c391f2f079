//! Compares the latency of this gateway's clients with their latency while repair was not above its floor (ADR 92). No I/O.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::control::Pressure;
use crate::zones::latency::Latency;

/// Reads and writes above each of these sizes are compared separately.
const SIZES: [usize; 3] = [128 << 10, 512 << 10, 2 << 20];
const CLASS_COUNT: usize = 2 + 2 * (SIZES.len() + 1);
/// A baseline with fewer samples is unknown.
const SAMPLES_MIN: u32 = 32;
/// The samples under a raised rate that can replace a worse baseline.
const SAMPLES_TO_REPLACE: u32 = 500;
/// Scheduling alone causes delays of this size.
const JITTER: Duration = Duration::from_millis(1);
/// One of this many operations may be slow.
const SLOW_ONE_IN: u64 = 100;
/// The most intervals for which slow operations keep the rate from rising, if the clients are busy.
const DEBT_INTERVALS_MAX: u64 = 30;
/// An interval without operations counts as this many fast ones, or halves the debt.
const IDLE_CREDIT: u64 = 10;

/// A step of a client's request that competes with repair. Its time does not depend on the client's own speed.
#[derive(Debug, Clone, Copy)]
pub enum ClientOperation {
    /// The catalog's lookup of a version.
    Lookup,
    /// The commit of a version.
    Commit,
    /// A read of this many bytes from the zones.
    Read(usize),
    /// A write of this many bytes to a quorum.
    Write(usize),
}

impl ClientOperation {
    fn class(self) -> usize {
        let size = |bytes| SIZES.partition_point(|size| bytes > *size);
        match self {
            Self::Lookup => 0,
            Self::Commit => 1,
            Self::Read(bytes) => 2 + 2 * size(bytes),
            Self::Write(bytes) => 3 + 2 * size(bytes),
        }
    }
}

/// Operations of similar cost.
#[derive(Debug, Default)]
struct Class {
    baseline: Latency,
    while_raised: Latency,
    /// The latency from which an operation counts as slow. It is set only while the rate is raised. Without a baseline it is
    /// zero, so that repair returns to its floor and a baseline is measured.
    slow_from: Option<Duration>,
    operations: u64,
    slow: u64,
    /// The fast operations that are needed before the rate may rise again.
    debt: u64,
}

impl Class {
    fn record(&mut self, took: Duration) {
        self.operations += 1;
        let Some(slow_from) = self.slow_from else { return self.baseline.record(took) };
        self.slow += u64::from(took >= slow_from);
        self.while_raised.record(took);
        if self.while_raised.samples() >= SAMPLES_TO_REPLACE {
            // The baseline may date from a peak, or from the failure that caused the repair.
            let recent = std::mem::take(&mut self.while_raised);
            if recent.percentile(99).map(|tail| tail * 3 / 2) < self.baseline.percentile(99) {
                self.baseline = recent;
            }
        }
    }

    fn end_interval(&mut self) -> Pressure {
        let operations = std::mem::take(&mut self.operations);
        let owed = std::mem::take(&mut self.slow) * SLOW_ONE_IN;
        let paid = if operations == 0 { IDLE_CREDIT.max(self.debt / 2) } else { operations };
        let debt_max = (paid * DEBT_INTERVALS_MAX).max(SLOW_ONE_IN);
        self.debt = (self.debt + owed).saturating_sub(paid).min(debt_max);
        if self.slow_from == Some(Duration::ZERO) {
            // These operations were not known to be slow, so repair waits only until they have a baseline.
            self.debt = self.debt.min(SLOW_ONE_IN.max(5 * operations));
        }
        if owed > operations {
            Pressure::Slowed
        } else if self.debt == 0 {
            Pressure::None
        } else {
            Pressure::Recovering
        }
    }

    fn set_raised(&mut self, is_raised: bool) {
        if !is_raised {
            self.slow_from = None;
            return;
        }
        self.slow_from = match self.baseline.percentile(99) {
            Some(tail) if self.baseline.samples() >= SAMPLES_MIN => Some(tail * 3 / 2 + JITTER),
            _ => Some(Duration::ZERO),
        };
    }
}

#[derive(Debug, Default)]
struct Assessment {
    at: Option<Instant>,
    pressure: Pressure,
    raised_until: Option<Instant>,
}

/// The latency of one gateway's clients.
#[derive(Debug, Default)]
pub struct ClientLatency {
    classes: [Mutex<Class>; CLASS_COUNT],
    last: Mutex<Assessment>,
    operations: AtomicU64,
}

impl ClientLatency {
    /// Records an operation that has ended.
    pub fn record(&self, operation: ClientOperation, took: Duration) {
        self.classes[operation.class()].lock().record(took);
        self.operations.fetch_add(1, Ordering::Relaxed);
    }

    /// The number of operations that have ended since the gateway started.
    pub fn operations(&self) -> u64 {
        self.operations.load(Ordering::Relaxed)
    }

    /// The pressure in the last interval. Each catalog database has its own job, and all of them get the same result during the
    /// next interval.
    pub(super) fn pressure(&self, now: Instant, interval: Duration) -> Pressure {
        let mut last = self.last.lock();
        if last.at.is_none_or(|at| now >= at + interval) {
            last.at = Some(now);
            last.pressure = self.classes.iter().map(|class| class.lock().end_interval()).max().unwrap_or_default();
        }
        last.pressure
    }

    /// Operations are compared with the baseline until the latest `raised_until` of any call. Later ones form the baseline.
    pub(super) fn begin_interval(&self, now: Instant, raised_until: Option<Instant>) {
        let mut last = self.last.lock();
        last.raised_until = last.raised_until.max(raised_until);
        let is_raised = last.raised_until.is_some_and(|until| until > now);
        for class in &self.classes {
            class.lock().set_raised(is_raised);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn interval(class: &mut Class, is_raised: bool, operations: u32, milliseconds: u64) -> Pressure {
        class.set_raised(is_raised);
        for _ in 0..operations {
            class.record(Duration::from_millis(milliseconds));
        }
        class.end_interval()
    }

    #[test]
    fn a_slow_operation_holds_the_rate_until_a_hundred_have_ended() {
        let class = &mut Class::default();
        assert_eq!(interval(class, false, 50, 10), Pressure::None);
        assert_eq!(interval(class, true, 5_000, 14), Pressure::None);
        assert_eq!(interval(class, true, 1, 20), Pressure::Slowed, "the baseline does not follow a gradual rise");
        assert_eq!(interval(class, true, 98, 10), Pressure::Recovering);
        assert_eq!(interval(class, true, 1, 10), Pressure::None);
    }

    #[test]
    fn clients_without_a_baseline_count_as_slowed_until_they_leave() {
        let class = &mut Class::default();
        assert_eq!(interval(class, true, 50, 1), Pressure::Slowed);
        assert!((0..10).any(|_| interval(class, true, 0, 0) == Pressure::None));
    }

    #[test]
    fn a_baseline_from_an_outage_is_replaced() {
        let class = &mut Class::default();
        interval(class, false, 50, 1_500);
        assert_eq!(interval(class, true, SAMPLES_TO_REPLACE, 10), Pressure::None);
        assert_eq!(interval(class, true, 50, 30), Pressure::Slowed);
    }
}
