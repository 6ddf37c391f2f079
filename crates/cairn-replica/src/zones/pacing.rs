//! Decides when a chunk joins the queues of three local disks, and when a disk counts as stalled (ADR 88). No I/O.

use std::time::Duration;

use crate::catalog_port::PerZone;

/// Uploads wait once a disk needs this long to write its queue.
const QUEUE_DELAY: Duration = Duration::from_millis(250);
/// Uploads skip a lagging disk once it needs this long to write its queue. Repair waits longer than this, so it repeats none of
/// the queued writes.
const LAGGING_QUEUE_DELAY: Duration = Duration::from_secs(4);
/// A disk lags below this share of the speed of the next faster one.
const LAGGING_BELOW: f64 = 0.6;
/// The busy time over which a disk's speed is averaged.
const SPEED_HORIZON: Duration = Duration::from_secs(2);
/// A busy disk that completes nothing for this long is stalled, however slow the others are. The catalog's log uses the same
/// limit.
const STALL_AFTER_MAX: Duration = Duration::from_secs(10);

/// Measures how fast a zone completes operations while it has any. Unlike latency, this does not grow with the queue.
#[derive(Debug, Default)]
pub(super) struct Throughput {
    bytes: f64,
    busy_seconds: f64,
    last_completion: Duration,
    /// The longest recent wait for a completion.
    pub gap: Duration,
    gap_ended: Duration,
}

impl Throughput {
    /// For how long the zone has completed nothing, while an operation that was sent at `oldest` was pending.
    pub fn silence(&self, now: Duration, oldest: Option<Duration>) -> Duration {
        oldest.map_or(Duration::ZERO, |sent| now.saturating_sub(sent.max(self.last_completion)))
    }

    /// Records an operation that succeeded. `oldest` is when the oldest pending operation was sent, counting this one.
    pub fn completed(&mut self, now: Duration, oldest: Option<Duration>, bytes: usize) {
        let busy = self.silence(now, oldest);
        let weight = (-busy.div_duration_f64(SPEED_HORIZON)).exp();
        self.bytes = self.bytes * weight + real(bytes);
        self.busy_seconds = self.busy_seconds * weight + busy.as_secs_f64();
        self.last_completion = self.last_completion.max(now);
        if busy >= self.gap || now > self.gap_ended + STALL_AFTER_MAX {
            self.gap = busy;
            self.gap_ended = now;
        }
    }

    /// Bytes per second. `None` before the first completion.
    pub fn speed(&self) -> Option<f64> {
        (self.bytes > 0.0).then(|| self.bytes / self.busy_seconds.max(1e-6))
    }
}

fn real(bytes: usize) -> f64 {
    u32::try_from(bytes).unwrap_or(u32::MAX).into()
}

/// The state of one disk's writes. See [`Throughput`] for the measurements.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct DiskLoad {
    /// Whether it is online, and its circuit breaker is closed.
    pub is_healthy: bool,
    pub speed: Option<f64>,
    pub silence: Duration,
    pub gap: Duration,
    /// The bytes of all its pending writes, including those of jobs.
    pub pending: usize,
}

fn others(disks: &PerZone<DiskLoad>, index: usize) -> [DiskLoad; 2] {
    [1, 2].map(|step| disks[(index + step) % disks.len()])
}

/// How long a disk may complete nothing before it counts as stalled. The result exceeds `least` if the disks are known to be
/// slow, or if no quorum is possible without this disk.
pub(super) fn stall_after(disks: &PerZone<DiskLoad>, index: usize, least: Duration) -> Duration {
    let longest_wait = |other: DiskLoad| if other.is_healthy { other.gap.max(other.silence) } else { STALL_AFTER_MAX };
    let [first, second] = others(disks, index).map(longest_wait);
    let longest = disks[index].gap.max(first).max(second);
    (longest * 2).min(STALL_AFTER_MAX).max(least)
}

/// The queues that a chunk is about to join.
#[derive(Debug, Clone, Copy)]
pub(super) struct Queues {
    /// The bytes in each.
    pub queued: PerZone<usize>,
    /// A queue of up to this length accepts a chunk at any speed, so that the disk always has a next batch.
    pub bytes_min: usize,
    /// A longer queue has no memory for the chunk.
    pub bytes_max: usize,
}

/// What to do with a chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Decision {
    Wait,
    Send,
    /// Send it, but leave this disk's copy to repair.
    SendWithout(usize),
}

/// A chunk waits for every disk with a full queue, except for one that lags behind two healthy disks.
pub(super) fn decide(disks: &PerZone<DiskLoad>, queues: Queues, stall_after_min: Duration) -> Decision {
    let works = |index: usize| disks[index].is_healthy && disks[index].silence <= stall_after(disks, index, stall_after_min);
    let exceeds = |index: usize, delay: Duration| {
        let queued = queues.queued[index];
        queued > queues.bytes_min && real(queued) > disks[index].speed.unwrap_or(0.0) * delay.as_secs_f64()
    };
    let is_full = |index: usize| queues.queued[index] > queues.bytes_max || exceeds(index, QUEUE_DELAY);
    let mut full = (0..disks.len()).filter(|index| is_full(*index) && works(*index));
    let Some(index) = full.next() else { return Decision::Send };
    let is_only_full_queue = full.next().is_none();
    let lags_behind_healthy_disks = is_only_full_queue && (0..disks.len()).all(works) && lags(disks, index);
    if !lags_behind_healthy_disks {
        Decision::Wait
    } else if exceeds(index, LAGGING_QUEUE_DELAY) {
        Decision::SendWithout(index)
    } else {
        Decision::Send
    }
}

/// Whether the disk is much slower than both others, or has completed nothing while they could have written its queue twice.
fn lags(disks: &PerZone<DiskLoad>, index: usize) -> bool {
    let disk = disks[index];
    let [first, second] = others(disks, index).map(|other| other.speed.unwrap_or(0.0));
    let reference = first.min(second);
    disk.speed.is_some_and(|speed| speed < reference * LAGGING_BELOW)
        || disk.silence.as_secs_f64() * reference > 2.0 * real(disk.pending)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn disks(speeds: [f64; 3]) -> PerZone<DiskLoad> {
        speeds.map(|speed| DiskLoad { is_healthy: true, speed: Some(speed), pending: 30, ..DiskLoad::default() })
    }

    fn with_queues(disks: &PerZone<DiskLoad>, queued: PerZone<usize>) -> Decision {
        decide(disks, Queues { queued, bytes_min: 8, bytes_max: 100 }, SECOND)
    }

    #[test]
    fn uploads_wait_for_a_disk_unless_it_lags_behind_a_quorum() {
        let mut similar = disks([100.0, 100.0, 80.0]);
        assert_eq!(with_queues(&similar, [0, 0, 20]), Decision::Send);
        assert_eq!(with_queues(&similar, [0, 0, 21]), Decision::Wait);
        similar[2].silence = SECOND * 7 / 10;
        assert_eq!(with_queues(&similar, [0, 0, 21]), Decision::Send, "it may be hung");

        let mut unequal = disks([100.0, 100.0, 10.0]);
        assert_eq!(with_queues(&unequal, [0, 0, 40]), Decision::Send);
        assert_eq!(with_queues(&unequal, [0, 0, 41]), Decision::SendWithout(2));
        assert_eq!(with_queues(&unequal, [0, 26, 41]), Decision::Wait);
        unequal[0].is_healthy = false;
        assert_eq!(with_queues(&unequal, [0, 0, 41]), Decision::Wait, "the quorum needs it");
        unequal[2].silence = STALL_AFTER_MAX + SECOND;
        assert_eq!(with_queues(&unequal, [0, 0, 41]), Decision::Send, "the write's deadline must start");
    }

    #[test]
    fn speed_ignores_idle_time_and_the_length_of_the_queue() {
        let mut throughput = Throughput::default();
        for sent in [0, 100] {
            for waited in 1..=20 {
                throughput.completed(SECOND * (sent + waited), Some(SECOND * sent), 50);
            }
        }
        assert!((throughput.speed().unwrap() - 50.0).abs() < 0.01, "{throughput:?}");
        assert_eq!(throughput.gap, SECOND);
    }
}
