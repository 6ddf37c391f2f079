//! Decides which zone to read from and when to send a hedged read. No I/O.

use std::time::Duration;

use cairn_types::ZoneIndex;
use cairn_types::ids::ZONE_COUNT;

use crate::zones::latency::Latency;

/// The state of one zone at the start of a read.
#[derive(Debug, Clone)]
pub struct Candidate {
    /// The zone.
    pub zone: ZoneIndex,
    /// Whether its circuit breaker admits reads normally.
    pub healthy: bool,
    /// Its recent latency for reads of this size, if known.
    pub typical: Option<Duration>,
}

/// A zone that is this many times slower than the fastest is not read first, even if it is preferred.
const SLOWER_TIMES: u32 = 4;
/// Differences below this are noise.
const NOISE: Duration = Duration::from_millis(2);

/// One in this many reads ignores latency, which detects that a slow zone has recovered.
const EXPLORE_EVERY: u64 = 32;

/// Orders candidates by health, then by whether they are slow, then by the configured preference (nearest first). `number` is a
/// running count of reads.
#[must_use]
pub fn rank(preference: &[ZoneIndex; ZONE_COUNT], candidates: &[Candidate], number: u64) -> Vec<ZoneIndex> {
    let explores = number.is_multiple_of(EXPLORE_EVERY);
    let fastest = candidates.iter().filter(|candidate| candidate.healthy).filter_map(|candidate| candidate.typical).min();
    let mut ranked: Vec<(bool, bool, usize, ZoneIndex)> = candidates
        .iter()
        .map(|candidate| {
            let slow = match (candidate.typical, fastest) {
                (Some(typical), Some(fastest)) => !explores && typical > fastest * SLOWER_TIMES + NOISE,
                _ => false,
            };
            let position = preference.iter().position(|zone| *zone == candidate.zone).unwrap_or(ZONE_COUNT);
            (!candidate.healthy, slow, position, candidate.zone)
        })
        .collect();
    ranked.sort();
    ranked.into_iter().map(|(_, _, _, zone)| zone).collect()
}

/// Limits of hedged reads.
#[derive(Debug, Clone)]
pub struct HedgeConfig {
    /// The latency percentile after which a hedged read is sent.
    pub percent: u32,
    /// The minimum delay before a hedged read.
    pub after_min: Duration,
    /// The maximum delay, which also applies while there are too few samples.
    pub after_max: Duration,
    /// The average number of hedged reads per 100 reads. Retries after a failure are not limited.
    pub per_hundred: u64,
    /// After this time without a response, the next zone is read regardless of the budget.
    pub failover_after: Duration,
}

impl Default for HedgeConfig {
    fn default() -> Self {
        Self {
            percent: 95,
            after_min: Duration::from_millis(2),
            after_max: Duration::from_millis(250),
            per_hundred: 10,
            failover_after: Duration::from_secs(1),
        }
    }
}

/// The minimum number of samples for a meaningful percentile.
const SAMPLES_MIN: u32 = 16;

/// The delay before a hedged read: the lower of the two zones' high percentiles. A zone that has become slow is therefore
/// measured against the next zone and not against itself.
#[must_use]
pub fn hedge_after(config: &HedgeConfig, current: &Latency, next: &Latency) -> Duration {
    [current, next]
        .into_iter()
        .filter_map(|recent| known_percentile(recent, config.percent))
        .min()
        .map_or(config.after_max, |high| high.clamp(config.after_min, config.after_max))
}

/// Like [`hedge_after`], for a large piece. A second read of such a piece is costly, and on a busy gateway it delays the first.
/// The delay is therefore longer, so that it hedges against a stalled disk and not against the usual tail latency.
#[must_use]
pub fn hedge_large_after(config: &HedgeConfig, current: &Latency, next: &Latency) -> Duration {
    let high = [current, next].into_iter().filter_map(|recent| known_percentile(recent, config.percent)).min();
    high.map_or(config.after_max, |high| (high * 3).max(config.after_min).min(config.failover_after))
}

/// The delay before a shard is decoded from five others: twice the median of its own zone, plus the high percentile of the
/// slowest other zone. A stalled disk does not raise that median, and a distant zone is not mistaken for a slow one.
#[must_use]
pub fn decode_after(config: &HedgeConfig, own: &Latency, others: &[Latency]) -> Duration {
    let usual = known_percentile(own, 50).map_or(config.after_max, |median| (median * 2).min(config.after_max));
    let decoding = others.iter().filter_map(|other| known_percentile(other, config.percent)).max();
    (usual + decoding.unwrap_or_default()).max(config.after_min).min(config.failover_after)
}

fn known_percentile(recent: &Latency, percent: u32) -> Option<Duration> {
    if recent.samples() >= SAMPLES_MIN { recent.percentile(percent) } else { None }
}

/// The state of reading one span from up to three zones.
#[derive(Debug, Clone)]
pub struct ReadAttempt {
    /// The zones in order. Those before `next` have been sent a read.
    zones: Vec<ZoneIndex>,
    next: usize,
    outstanding: usize,
    last_sent: Duration,
}

/// The next action of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadStep {
    /// Read from this zone.
    Send(ZoneIndex),
    /// Read from this zone if the hedging budget allows it, and otherwise keep waiting.
    Hedge(ZoneIndex),
    /// Wait for a response until this time, or indefinitely for `None`.
    Wait(Option<Duration>),
    /// No zone is left.
    Exhausted,
}

impl ReadAttempt {
    /// Creates a read that tries these zones in order.
    #[must_use]
    pub fn new(zones: Vec<ZoneIndex>) -> Self {
        Self { zones, next: 0, outstanding: 0, last_sent: Duration::ZERO }
    }

    /// Records that the read was sent to the next zone.
    pub fn sent(&mut self, now: Duration) {
        self.next += 1;
        self.outstanding += 1;
        self.last_sent = now;
    }

    /// The next zone to try.
    #[must_use]
    pub fn upcoming(&self) -> Option<ZoneIndex> {
        self.zones.get(self.next).copied()
    }

    /// The zones that were tried before this one.
    #[must_use]
    pub fn sent_before(&self, zone: ZoneIndex) -> &[ZoneIndex] {
        let position = self.zones.iter().position(|other| *other == zone).unwrap_or(0);
        self.zones.get(..position).unwrap_or_default()
    }

    /// Records that a read failed or its data did not verify.
    pub fn failed(&mut self) {
        self.outstanding = self.outstanding.saturating_sub(1);
    }

    /// Returns the next action. `hedge_after` is the time allowed for the latest read. `hedge_denied` means that the budget has
    /// already denied a hedge.
    #[must_use]
    pub fn step(&self, now: Duration, hedge_after: Duration, failover_after: Duration, hedge_denied: bool) -> ReadStep {
        let Some(next) = self.zones.get(self.next).copied() else {
            return if self.outstanding == 0 { ReadStep::Exhausted } else { ReadStep::Wait(None) };
        };
        if self.outstanding == 0 {
            return ReadStep::Send(next);
        }
        let failover_at = self.last_sent + failover_after;
        if now >= failover_at {
            return ReadStep::Send(next);
        }
        // Allow only one hedged read at a time before the timeout.
        let hedge_at = self.last_sent + hedge_after;
        if self.outstanding > 1 || hedge_denied {
            return ReadStep::Wait(Some(failover_at));
        }
        if now >= hedge_at { ReadStep::Hedge(next) } else { ReadStep::Wait(Some(hedge_at.min(failover_at))) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(milliseconds: u64) -> Duration {
        Duration::from_millis(milliseconds)
    }

    fn candidates(healthy: [bool; 3], typical: [Option<u64>; 3]) -> Vec<Candidate> {
        ZoneIndex::ALL
            .into_iter()
            .map(|zone| Candidate { zone, healthy: healthy[zone.get()], typical: typical[zone.get()].map(at) })
            .collect()
    }

    #[test]
    fn the_nearest_healthy_zone_comes_first() {
        let preference = [ZoneIndex(2), ZoneIndex(0), ZoneIndex(1)];
        let rank = |healthy, typical| rank(&preference, &candidates(healthy, typical), 1);
        assert_eq!(rank([true; 3], [None; 3]), preference);
        assert_eq!(rank([true; 3], [Some(1), Some(1), Some(5)]), preference, "small differences are noise");
        assert_eq!(rank([true; 3], [Some(2), Some(2), Some(50)]), [ZoneIndex(0), ZoneIndex(1), ZoneIndex(2)], "slow one last");
        assert_eq!(rank([true, true, false], [None; 3]), [ZoneIndex(0), ZoneIndex(1), ZoneIndex(2)], "offline one last");
        assert_eq!(rank([false; 3], [None; 3]), preference, "none is left out");
        let slow = candidates([true; 3], [Some(2), Some(2), Some(50)]);
        let first = (0..64).filter(|number| super::rank(&preference, &slow, *number)[0] == ZoneIndex(2)).count();
        assert_eq!(first, 2, "a slow zone is tried now and then");
    }

    #[test]
    fn hedges_after_a_recent_high_percentile_within_bounds() {
        let config = HedgeConfig::default();
        let mut latency = Latency::default();
        let unknown = Latency::default();
        assert_eq!(hedge_after(&config, &latency, &unknown), config.after_max);
        for _ in 0..100 {
            latency.record(at(10));
        }
        let quick = latency.clone();
        let after = hedge_after(&config, &latency, &unknown);
        assert!(after >= at(10) && after <= at(12));
        for _ in 0..5_000 {
            latency.record(at(3_000));
        }
        assert_eq!(hedge_after(&config, &latency, &unknown), config.after_max);
        assert_eq!(hedge_after(&config, &latency, &quick), after, "a slow zone is measured by the next one");
    }

    #[test]
    fn a_read_moves_on_after_a_hedge_failure_or_timeout() {
        let mut read = ReadAttempt::new(ZoneIndex::ALL.to_vec());
        assert_eq!(read.step(at(0), at(10), at(1_000), false), ReadStep::Send(ZoneIndex(0)));
        read.sent(at(0));
        assert_eq!(read.step(at(0), at(10), at(1_000), false), ReadStep::Wait(Some(at(10))));
        assert_eq!(read.step(at(10), at(10), at(1_000), false), ReadStep::Hedge(ZoneIndex(1)));
        assert_eq!(read.step(at(10), at(10), at(1_000), true), ReadStep::Wait(Some(at(1_000))), "a denied hedge waits");
        assert_eq!(read.step(at(1_000), at(10), at(1_000), true), ReadStep::Send(ZoneIndex(1)), "but not for ever");
        read.sent(at(10));
        assert_eq!(read.step(at(500), at(10), at(1_000), false), ReadStep::Wait(Some(at(1_010))), "one hedge at a time");
        read.failed();
        read.failed();
        assert_eq!(read.step(at(11), at(10), at(1_000), true), ReadStep::Send(ZoneIndex(2)), "failures move on at once");
        read.sent(at(11));
        assert_eq!(read.step(at(9_999), at(10), at(1_000), false), ReadStep::Wait(None), "the last one is waited for");
        read.failed();
        assert_eq!(read.step(at(12), at(10), at(1_000), false), ReadStep::Exhausted);
    }
}
