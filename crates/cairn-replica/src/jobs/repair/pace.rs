//! Measures the rate of repair, and adapts its limit to the clients of all gateways (ADR 92).
//!
//! This is a job of its own, because a round of repair can take hours, and a gateway that repairs nothing has clients too.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::CatalogResult;
use cairn_catalog::notes::{Note, REPAIR_PACE};
use cairn_jobs::{Counts, Job, Registration, Round};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::control::{Pressure, next_limit};
use super::{BYTES_READ, BYTES_REPAIRED, REPAIR_BYTES_PER_SECOND, REPAIR_GATEWAYS, REPAIR_LIMIT, RepairConfig};
use crate::replicator::Replicator;

const INTERVAL: Duration = Duration::from_secs(2);
/// How long a signal applies. While its cause lasts, some gateway repeats it within two intervals.
const SIGNAL_LIFETIME: Duration = Duration::from_secs(5);
/// The intervals over which the reported rate is averaged.
const RATE_INTERVALS: usize = 5;
const SIGNALS: Note<Signals<u64>> = REPAIR_PACE.json();

/// What gateways report to each other. The note has a counter for each signal, and a change of the counter is the signal.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Signals<T> {
    /// A gateway's limit is above the floor.
    raised: T,
    recovering: T,
    slowed: T,
}

impl<T: Copy> Signals<T> {
    fn zip<U: Copy, V>(self, other: Signals<U>, combine: impl Fn(T, U) -> V) -> Signals<V> {
        Signals {
            raised: combine(self.raised, other.raised),
            recovering: combine(self.recovering, other.recovering),
            slowed: combine(self.slowed, other.slowed),
        }
    }
}

/// The job that paces this gateway's repair job.
pub fn job(replicator: &Arc<Replicator>, config: RepairConfig) -> Registration {
    let replicator = Arc::clone(replicator);
    let create = move |_| Pace {
        replicator: Arc::clone(&replicator),
        limit: config.bytes_per_second,
        config: config.clone(),
        samples: VecDeque::new(),
        seen: None,
        held_until: None,
    };
    Registration::new("repair-pace", INTERVAL, create).cancellable()
}

struct Pace {
    replicator: Arc<Replicator>,
    config: RepairConfig,
    limit: u64,
    /// Oldest first.
    samples: VecDeque<Sample>,
    /// The note as this gateway last read or saved it.
    seen: Option<Signals<u64>>,
    /// Until then, another gateway's clients are recovering.
    held_until: Option<Instant>,
}

/// The counters of the repair job at one time.
#[derive(Clone, Copy)]
struct Sample {
    at: Instant,
    read: u64,
    repaired: u64,
}

/// In bytes per second.
struct Rates {
    /// In the last interval.
    read: u64,
    /// Over [`RATE_INTERVALS`].
    repaired: u64,
}

impl Job for Pace {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            let own = self.replicator.clients.pressure(Instant::now(), INTERVAL);
            let signals =
                Signals { raised: self.is_raised(), recovering: own == Pressure::Recovering, slowed: own == Pressure::Slowed };
            // Without the catalog, the latency at other gateways is unknown, so it counts as too high. Other jobs report the
            // outage.
            let exchanged = tokio::time::timeout(INTERVAL, self.exchange(signals)).await;
            let others = exchanged.ok().and_then(Result::ok).unwrap_or(Signals { slowed: true, ..Signals::default() });
            let now = Instant::now();
            if others.recovering || others.slowed {
                self.held_until = Some(now + SIGNAL_LIFETIME);
            }
            let is_held = self.held_until.is_some_and(|until| until > now);
            let held = if is_held { Pressure::Recovering } else { Pressure::None };
            // `Pressure` is ordered from best to worst.
            let worst = if others.slowed { Pressure::Slowed } else { own.max(held) };
            self.adapt(worst);
            let raised_until = if others.raised || self.is_raised() { Some(now + SIGNAL_LIFETIME) } else { None };
            self.replicator.clients.begin_interval(now, raised_until);
            Ok(false)
        })
    }
}

impl Pace {
    fn is_raised(&self) -> bool {
        self.limit > self.config.bytes_per_second
    }

    /// Returns the new signals of other gateways. It sends only those of `own` that are not among them, so the number of commits
    /// does not grow with the gateways.
    async fn exchange(&mut self, own: Signals<bool>) -> CatalogResult<Signals<bool>> {
        let mut others = Signals::default();
        if self.replicator.catalog.is_shared() {
            let mut latest = Signals::default();
            let seen = self.seen;
            let send = |stored: Option<Signals<u64>>| {
                let stored = stored.unwrap_or_default();
                others = stored.zip(seen.unwrap_or(stored), |counter, last_seen| counter != last_seen);
                let increments = own.zip(others, |own, other| u64::from(own && !other));
                latest = stored.zip(increments, u64::wrapping_add);
                if latest == stored { None } else { Some(latest) }
            };
            SIGNALS.update(self.replicator.catalog.notes(), send).await?;
            self.seen = Some(latest);
        }
        Ok(others)
    }

    fn adapt(&mut self, pressure: Pressure) {
        let Some(repair) = self.replicator.repair_job.lock().upgrade() else { return };
        let counts = repair.status().counts;
        let rates = self.measure(&counts);
        let floor = self.config.bytes_per_second;
        let assigned = repair.assigned_rate();
        let is_adaptive = self.config.is_adaptive && assigned.is_none();
        self.limit = if is_adaptive { next_limit(self.limit, rates.read, floor, pressure) } else { floor };
        repair.adapt_rate(self.limit);
        repair.set(REPAIR_LIMIT, assigned.unwrap_or(self.limit));
        repair.set(REPAIR_BYTES_PER_SECOND, rates.repaired * counts[REPAIR_GATEWAYS].max(1));
    }

    fn measure(&mut self, counts: &Counts) -> Rates {
        let current = Sample { at: Instant::now(), read: counts[BYTES_READ], repaired: counts[BYTES_REPAIRED] };
        let first = self.samples.front().copied().unwrap_or(current);
        let last = self.samples.back().copied().unwrap_or(current);
        if first.repaired == current.repaired {
            // The idle time before a repair is no part of its rate.
            self.samples.clear();
        } else if self.samples.len() >= RATE_INTERVALS {
            self.samples.pop_front();
        }
        self.samples.push_back(current);
        let per_second = |bytes: u64, since: Instant| bytes * 1000 / ((current.at - since).as_millis() as u64).max(1);
        Rates {
            read: per_second(current.read.saturating_sub(last.read), last.at),
            repaired: per_second(current.repaired.saturating_sub(first.repaired), first.at),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_note_is_stable() {
        cairn_testkit::notes::assert_stable(|| SIGNALS, "repair-pace-1", r#"{"raised":3,"recovering":2,"slowed":1}"#).await;
    }
}
