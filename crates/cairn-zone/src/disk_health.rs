//! Finds the disks that are much slower than their peers (ADR 91). No I/O.
//!
//! A disk is avoided after one or two late requests, because a mistake costs little. It is reported only after it has stayed late
//! while its peers were on time. A busy gateway or a slow network delays all disks, and so causes no report.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// By default, a write that takes less time is never late. A hard disk needs less than this for a chunk and its syncs.
pub const SLOW_AFTER: Duration = Duration::from_millis(250);
/// A request is late only if it takes more than this many times as long as on the median peer.
const SLOWER_TIMES: u32 = 5;
/// A request's time is divided by the number of these units that are pending on the disk, so that a long queue does not count as
/// a slow disk.
const WORK_UNIT_BYTES: usize = 4 << 20;
/// Requests up to this size are compared only with each other.
const SMALL_BYTES_MAX: usize = 256 << 10;
/// A disk is avoided once its score reaches this value, and until the score is 0 again. A late request adds 1 to the score, or 2
/// if it took more than twice the limit (it is *overdue*). A timely request subtracts 1.
const AVOIDED_FROM: u8 = 2;
const SCORE_MAX: u8 = 4;
/// A report needs this many late requests, with a timely request of any disk before each.
const CONFIRMATIONS: u32 = 3;
/// A report also needs the disk to have been late for this long.
const REPORTED_AFTER: Duration = Duration::from_secs(10);
/// A disk without a request for this long is unknown again. It may have been removed.
const KNOWN_FOR: Duration = Duration::from_secs(60);
/// The pause between tests that decide about a report or a recovery.
const TEST_INTERVAL_MIN: Duration = Duration::from_secs(2);
/// The pause between tests of a disk that stays slow. Each test leaves garbage.
const TEST_INTERVAL_MAX: Duration = Duration::from_secs(20);
/// The pause between [trial reads](DiskHealth::claim_trial_read). It is below [`TEST_INTERVAL_MIN`], because a [`DiskTest`] may
/// read from the page cache.
const TRIAL_INTERVAL: Duration = Duration::from_secs(1);

/// A kind of request. Each is timed separately.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// A synced write.
    Write,
    /// A read.
    Read,
}

impl Operation {
    const ALL: [Self; 2] = [Self::Write, Self::Read];
}

/// A disk that has stayed slow.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SlowDisk {
    /// Its name.
    pub disk: String,
    /// The requests that are slow.
    pub operation: Operation,
    /// The time of its last late request, or the time until that request was abandoned.
    pub time: Duration,
    /// The time on the median peer.
    pub usual: Duration,
}

/// A request that would show whether an avoided disk is still slow.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiskTest {
    /// The disk's name.
    pub disk: String,
    /// The kind of request.
    pub operation: Operation,
    /// The size of the last late request. A smaller one would pass on a disk that lacks throughput.
    pub bytes: usize,
    /// Whether another disk should get the same request, for comparison.
    pub needs_peer: bool,
}

/// The late requests of one kind on one disk.
struct Episode {
    began: Instant,
    sampled: Instant,
    next_test: Instant,
    next_trial: Instant,
    score: u8,
    confirmations: u32,
    /// [`DiskTimings::timely`] at the last late request.
    timely: u64,
    is_avoided: bool,
    is_reported: bool,
    last: Late,
}

#[derive(Clone, Copy)]
struct Late {
    bytes: usize,
    time: Duration,
    usual: Duration,
}

impl Episode {
    fn new(last: Late, timely: u64, now: Instant) -> Self {
        Self {
            began: now,
            sampled: now,
            next_test: now,
            next_trial: now,
            score: 0,
            confirmations: 1,
            timely,
            is_avoided: false,
            is_reported: false,
            last,
        }
    }

    fn add_timely(&mut self, now: Instant) {
        self.score -= 1;
        self.sampled = now;
        self.next_test = now + TEST_INTERVAL_MIN;
    }

    /// `timely` is the current [`DiskTimings::timely`].
    fn add_late(&mut self, late: Late, is_overdue: bool, timely: u64, now: Instant) {
        self.score = (self.score + 1 + u8::from(is_overdue)).min(SCORE_MAX);
        // A timely request since the last late one shows that not all disks are delayed.
        if self.timely != timely {
            self.timely = timely;
            self.confirmations = self.confirmations.saturating_add(1);
        }
        self.is_avoided |= self.score >= AVOIDED_FROM;
        let is_confirmed = self.confirmations >= CONFIRMATIONS && now - self.began >= REPORTED_AFTER;
        self.is_reported |= self.score == SCORE_MAX && is_confirmed;
        self.last = late;
        self.sampled = now;
        self.next_test = now + if self.is_reported { TEST_INTERVAL_MAX } else { TEST_INTERVAL_MIN };
    }

    fn is_current(&self) -> bool {
        self.score > 0 && self.sampled.elapsed() < KNOWN_FOR
    }

    fn avoids(&self) -> bool {
        self.is_avoided && self.is_current()
    }
}

/// One kind of request on one disk.
#[derive(Default)]
struct Track {
    /// The time for each unit of work, of the last small and the last large request.
    times: [Option<Duration>; 2],
    episode: Option<Episode>,
}

#[derive(Default)]
struct Disk {
    pending_bytes: usize,
    tracks: [Track; 2],
}

#[derive(Default)]
struct DiskTimings {
    disks: BTreeMap<String, Disk>,
    /// The number of timely requests.
    timely: u64,
}

impl DiskTimings {
    /// The median time of the other disks, for the most similar requests that any of them has had.
    fn usual(&self, disk: &str, operation: Operation, bytes: usize) -> Option<Duration> {
        let class = size_class(bytes);
        let other_class = 1 - class;
        // If no other disk has had a read, compare with their writes.
        let by_similarity =
            [(operation, class), (operation, other_class), (Operation::Write, class), (Operation::Write, other_class)];
        by_similarity.into_iter().find_map(|(operation, class)| self.median_of_others(disk, operation, class))
    }

    /// The lower median time of the other disks, for one kind and size class of requests.
    fn median_of_others(&self, disk: &str, operation: Operation, class: usize) -> Option<Duration> {
        let others = self.disks.iter().filter(|(name, _)| *name != disk);
        let mut times: Vec<Duration> = others.filter_map(|(_, other)| other.tracks[operation as usize].times[class]).collect();
        let middle = times.len().checked_sub(1)? / 2;
        let (_, median, _) = times.select_nth_unstable(middle);
        Some(*median)
    }
}

fn size_class(bytes: usize) -> usize {
    usize::from(bytes > SMALL_BYTES_MAX)
}

fn work_units(pending_bytes: usize) -> u32 {
    u32::try_from(pending_bytes.div_ceil(WORK_UNIT_BYTES)).unwrap_or(u32::MAX).max(1)
}

/// The request times of disks that should be about equally fast.
pub struct DiskHealth {
    slow_after: Duration,
    state: Mutex<DiskTimings>,
}

impl DiskHealth {
    /// No write below `slow_after` is late, and no read below 40 % of it.
    #[must_use]
    pub fn new(slow_after: Duration) -> Arc<Self> {
        Arc::new(Self { slow_after, state: Mutex::default() })
    }

    /// Starts to time a request.
    pub fn begin(self: &Arc<Self>, disk: &str, operation: Operation, bytes: usize) -> Timer {
        let mut state = self.state.lock();
        let known = state.disks.entry(disk.to_owned()).or_default();
        known.pending_bytes += bytes;
        let units = work_units(known.pending_bytes);
        Timer {
            health: self.clone(),
            disk: disk.to_owned(),
            operation,
            bytes,
            units,
            began: Instant::now(),
            has_succeeded: false,
        }
    }

    /// Records that the disk has not responded to a request that had no [`Timer`].
    pub fn timed_out(self: &Arc<Self>, disk: &str, began: Instant) {
        let mut timer = self.begin(disk, Operation::Write, 0);
        timer.began = began;
        // This records it as a request that has not succeeded.
        drop(timer);
    }

    fn floor(&self, operation: Operation) -> Duration {
        match operation {
            Operation::Write => self.slow_after,
            Operation::Read => self.slow_after * 2 / 5,
        }
    }

    /// The time after which a pending request is late enough to get its disk avoided.
    #[must_use]
    pub fn overdue_after(&self, disk: &str, operation: Operation, bytes: usize) -> Duration {
        let state = self.state.lock();
        let usual = state.usual(disk, operation, bytes).unwrap_or_default();
        let units = work_units(state.disks.get(disk).map_or(0, |known| known.pending_bytes));
        (usual * SLOWER_TIMES).max(self.floor(operation)) * 2 * units
    }

    fn record(&self, timer: &Timer) {
        let now = Instant::now();
        let time = (now - timer.began) / timer.units;
        let floor = self.floor(timer.operation);
        let state = &mut *self.state.lock();
        let late = if time > floor
            && let Some(usual) = state.usual(&timer.disk, timer.operation, timer.bytes)
            && time > usual * SLOWER_TIMES
        {
            Some(Late { bytes: timer.bytes, time, usual })
        } else {
            None
        };
        let Some(disk) = state.disks.get_mut(&timer.disk) else { return };
        disk.pending_bytes -= timer.bytes;
        // The time of a failed or cancelled request is only a lower bound.
        if late.is_none() && !timer.has_succeeded {
            return;
        }
        let track = &mut disk.tracks[timer.operation as usize];
        track.times[size_class(timer.bytes)] = Some(time);
        track.episode.take_if(|episode| !episode.is_current());
        let Some(late) = late else {
            state.timely += 1;
            if let Some(episode) = &mut track.episode {
                episode.add_timely(now);
            }
            return;
        };
        let episode = track.episode.get_or_insert_with(|| Episode::new(late, state.timely, now));
        let is_overdue = time > (late.usual * SLOWER_TIMES).max(floor) * 2;
        episode.add_late(late, is_overdue, state.timely, now);
    }

    /// Whether reads and writes should prefer other disks.
    #[must_use]
    pub fn is_avoided(&self, disk: &str) -> bool {
        let state = self.state.lock();
        let Some(disk) = state.disks.get(disk) else { return false };
        disk.tracks.iter().filter_map(|track| track.episode.as_ref()).any(Episode::avoids)
    }

    /// The disks that have stayed slow, by name.
    #[must_use]
    pub fn slow_disks(&self) -> Vec<SlowDisk> {
        let mut slow = Vec::new();
        for (name, disk) in &self.state.lock().disks {
            for (operation, track) in Operation::ALL.into_iter().zip(&disk.tracks) {
                if let Some(episode) = track.episode.as_ref().filter(|episode| episode.is_reported && episode.is_current()) {
                    slow.push(SlowDisk { disk: name.clone(), operation, time: episode.last.time, usual: episode.last.usual });
                }
            }
        }
        slow
    }

    /// Whether a read that avoids this disk should be repeated on it in the background, to detect its recovery.
    #[must_use]
    pub fn claim_trial_read(&self, disk: &str) -> bool {
        let now = Instant::now();
        let mut state = self.state.lock();
        let Some(disk) = state.disks.get_mut(disk) else { return false };
        let is_idle = disk.pending_bytes == 0;
        let Some(episode) = &mut disk.tracks[Operation::Read as usize].episode else { return false };
        if !is_idle || !episode.avoids() || episode.next_trial > now {
            return false;
        }
        episode.next_trial = now + TRIAL_INTERVAL;
        true
    }

    /// The test that has been due for longest. The caller must run it.
    #[must_use]
    pub fn claim_test(&self) -> Option<DiskTest> {
        let now = Instant::now();
        let mut state = self.state.lock();
        let episodes = state.disks.iter_mut().flat_map(|(name, disk)| {
            let tracks = Operation::ALL.into_iter().zip(&mut disk.tracks);
            tracks.filter_map(move |(operation, track)| Some((name, operation, track.episode.as_mut()?)))
        });
        let due = episodes.filter(|(_, _, episode)| episode.avoids() && episode.next_test <= now);
        let (name, operation, episode) = due.min_by_key(|(_, _, episode)| episode.next_test)?;
        episode.next_test = now + TEST_INTERVAL_MAX;
        Some(DiskTest { disk: name.clone(), operation, bytes: episode.last.bytes, needs_peer: !episode.is_reported })
    }
}

/// Times a request until it is dropped. A request that has not succeeded counts only if it is late.
#[must_use]
pub struct Timer {
    health: Arc<DiskHealth>,
    disk: String,
    operation: Operation,
    bytes: usize,
    units: u32,
    began: Instant,
    has_succeeded: bool,
}

impl Timer {
    /// Ends the request.
    pub fn end(mut self, has_succeeded: bool) {
        self.has_succeeded = has_succeeded;
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        self.health.record(self);
    }
}

#[cfg(test)]
mod tests;
