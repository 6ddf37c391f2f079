//! Computes the sizes of chunks and reads, and how long a commit waits for the third zone. No I/O.

use std::time::Duration;

use cairn_types::frame::{CHUNK_STORED_LENGTH_MAX, FRAME_DATA_LENGTH, FrameKind};

use crate::zones::latency::Latency;

/// The smallest target size of a chunk when uploads compete for memory, in stored bytes.
pub const CHUNK_STORED_LENGTH_MIN: usize = 256 * 1024;

/// The data bytes of an upload's next chunk. Each upload holds at most two chunks that are not yet safe, so a size of `budget /
/// (2 × uploads)` keeps all uploads within the budget. A body of known length is split evenly, so its last chunk is not tiny.
#[must_use]
pub fn chunk_data_length(kind: FrameKind, budget: usize, uploads: usize, remaining: Option<u64>, stored_max: usize) -> usize {
    let most = CHUNK_STORED_LENGTH_MAX.min(stored_max).max(1);
    let fair = budget / (2 * uploads.max(1));
    let target = kind.data_length_within(fair.max(CHUNK_STORED_LENGTH_MIN).min(most)).max(1);
    let Some(remaining) = remaining.filter(|remaining| *remaining > 0) else {
        return target;
    };
    if remaining <= target as u64 {
        return remaining as usize;
    }
    let chunks = remaining.div_ceil(target as u64);
    let even = remaining.div_ceil(chunks) as usize;
    even.next_multiple_of(FRAME_DATA_LENGTH).min(target)
}

/// The minimum data bytes of the next chunk, or 0 if the body's length is unknown. A smaller chunk could leave more data than the
/// remaining chunks can hold. Each chunk takes at least its even share of the rest, so the share never grows and the last allowed
/// chunk takes all that remains.
#[must_use]
pub fn least_data_length(remaining: Option<u64>, chunks_left: usize) -> usize {
    let share = remaining.unwrap_or(0).div_ceil(chunks_left.max(1) as u64);
    usize::try_from(share).unwrap_or(usize::MAX)
}

/// The most data bytes of a piece, unless it has memory for a large one.
pub const SMALL_READ_MAX: usize = 16 * FRAME_DATA_LENGTH;
/// The data bytes of the first piece of a long read, and of a piece for which memory is short.
const REDUCED_READ: usize = 4 * FRAME_DATA_LENGTH;

/// The data bytes that a read wants as its next piece. The first piece of a long read is small, for a short time to first byte.
#[must_use]
pub fn read_data_length(done: u64, remaining: u64) -> u64 {
    // SeaweedFS reads a needle of up to 1 MiB in full for every range.
    (if done == 0 && remaining > SMALL_READ_MAX as u64 { REDUCED_READ } else { SMALL_READ_MAX }) as u64
}

/// How soon a client is expected to release the memory of a piece.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pace {
    /// It has recently left a piece waiting.
    Slow,
    /// All that it has taken may be in socket buffers.
    Unknown,
    /// It wants only one piece, so it cannot show its pace.
    Brief,
    /// It keeps up with the zones.
    Fast,
}

/// The parts that a client has received lately, and how long that took.
#[derive(Debug, Clone, Copy, Default)]
pub struct Delivered {
    /// Their length.
    pub bytes: u64,
    /// The time from the start of the first to the end of the last.
    pub elapsed: Duration,
}

/// Derives a client's pace from the time that fetched pieces wait for it.
#[derive(Debug, Clone, Copy)]
pub struct PaceMeter {
    /// The current estimate.
    pub pace: Pace,
    /// The bytes that the client has taken since a piece last waited too long.
    prompt_bytes: u64,
    /// How many of the next pieces are not measured. They wait for the end of an earlier part, so they say nothing about the
    /// pace.
    early_pieces: u8,
}

impl PaceMeter {
    /// A client counts as fast once it has taken this many bytes promptly. With the defaults of Linux, that is more than a
    /// proxy's socket buffers hold for a client that reads nothing.
    const PROOF_BYTES: u64 = 6 << 20;
    const WAIT_PER_MIB_MAX: Duration = Duration::from_millis(250);

    /// For a read of `length` bytes.
    #[must_use]
    pub fn new(length: u64) -> Self {
        Self { pace: if length <= SMALL_READ_MAX as u64 { Pace::Brief } else { Pace::Unknown }, prompt_bytes: 0, early_pieces: 0 }
    }

    /// For a part that is read ahead.
    #[must_use]
    pub fn continuing(earlier: Delivered) -> Self {
        let mut meter = Self::new(u64::MAX);
        if earlier.bytes > 0 {
            meter.took(earlier.bytes, earlier.elapsed);
        }
        Self { early_pieces: 2, ..meter }
    }

    /// Records that the client took a piece, which had been ready for `waited`.
    pub fn took(&mut self, bytes: u64, waited: Duration) {
        if self.early_pieces > 0 {
            self.early_pieces -= 1;
            return;
        }
        if waited > Self::WAIT_PER_MIB_MAX * bytes.div_ceil(1 << 20) as u32 {
            *self = Self { pace: Pace::Slow, prompt_bytes: 0, early_pieces: 0 };
            return;
        }
        self.prompt_bytes += bytes;
        if self.prompt_bytes >= Self::PROOF_BYTES {
            self.pace = Pace::Fast;
        }
    }
}

/// How much of a wanted piece a reader gets while `used` bytes of the memory for downloads are taken. Slower clients stop at a
/// lower level of use, so they cannot take the memory of faster ones. With `None`, the reader takes one frame, which counts as
/// part of its request's own memory.
#[must_use]
pub fn granted_length(memory: usize, used: usize, wanted: usize, pace: Pace) -> Option<usize> {
    let within = |bytes: usize, sixteenths: usize| (used + bytes <= memory / 16 * sixteenths).then_some(bytes);
    let reduced = wanted.min(REDUCED_READ);
    match pace {
        Pace::Slow => within(wanted, 3).or(within(reduced, 4)),
        Pace::Unknown => within(wanted, 6).or(within(reduced, 11)),
        Pace::Brief => within(wanted, 14),
        Pace::Fast => within(wanted, 16).or(within(reduced, 16)),
    }
}

/// The data bytes of a read's next piece, if the zones prefer large pieces. It grows with what was read, so the client can
/// receive one piece while the next is fetched, and a client that disconnects early wastes little.
#[must_use]
pub fn large_read_length(done: u64) -> u64 {
    const GROWTH: u64 = 4;
    done.saturating_mul(GROWTH)
}

/// The maximum time that a commit waits for the third zone.
pub const GRACE_MAX: Duration = Duration::from_millis(25);
/// The shortest wait that is worth a timer.
const GRACE_MIN: Duration = Duration::from_millis(1);

/// How long a commit whose chunks are all safe waits for a pending zone, to avoid registering a straggler later. `elapsed` is the
/// age of that zone's write. The wait at most roughly doubles the duration of the write. It is zero if the zone's recent latency
/// shows that it will not respond in time.
#[must_use]
pub fn third_zone_grace(elapsed: Duration, healthy: bool, recent: &Latency) -> Duration {
    let most = elapsed.clamp(GRACE_MIN * 2, GRACE_MAX);
    if !healthy {
        return Duration::ZERO;
    }
    let (Some(typical), Some(high)) = (recent.percentile(50), recent.percentile(95)) else {
        return most;
    };
    if typical > elapsed + most {
        return Duration::ZERO;
    }
    high.saturating_sub(elapsed).clamp(GRACE_MIN, most)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1024 * 1024;
    const KIND: FrameKind = FrameKind::Crc32c;

    #[test]
    fn uploads_share_the_budget() {
        for uploads in 1..1_000 {
            let data = chunk_data_length(KIND, 192 * MIB, uploads, None, usize::MAX);
            let stored = cairn_types::frame::ChunkShape::new(KIND, data as u64).unwrap().stored_length() as usize;
            assert!(stored <= 8 * MIB);
            assert!(stored >= 255 * 1024);
            assert!(stored <= CHUNK_STORED_LENGTH_MIN || stored * 2 * uploads <= 192 * MIB, "{uploads} uploads, {stored} bytes");
        }
    }

    #[test]
    fn known_lengths_are_cut_evenly_and_completely() {
        for length in [1, 65_536, 8 * MIB as u64, 8 * MIB as u64 + 1, 100 * MIB as u64 + 17] {
            let mut rest = length;
            let mut chunks = 0;
            let mut last = 0;
            while rest > 0 {
                last = chunk_data_length(KIND, 192 * MIB, 4, Some(rest), usize::MAX) as u64;
                assert!(last > 0 && last <= rest);
                rest -= last;
                chunks += 1;
            }
            assert_eq!(chunks, length.div_ceil(KIND.data_length_within(8 * MIB) as u64));
            assert!(chunks == 1 || last >= length / chunks / 2, "the last of {chunks} chunks holds {last} bytes");
        }
        assert_eq!(chunk_data_length(KIND, 192 * MIB, 1, None, 1_000), KIND.data_length_within(1_000), "a zone's own limit");
    }

    #[test]
    fn chunks_of_the_least_length_suffice() {
        const GIB: u64 = 1024 * 1024 * 1024;
        for (length, chunks_max) in [(5 * GIB, 40 * 1024), (5 * GIB - 1, 40 * 1024), (5 * GIB + 1, 40 * 1024), (1_000, 7), (3, 7)]
        {
            let first = least_data_length(Some(length), chunks_max);
            let mut rest = length;
            let mut chunks = 0;
            while rest > 0 {
                let least = least_data_length(Some(rest), chunks_max - chunks);
                assert!(least > 0 && least <= first, "{least} bytes, and {first} at first");
                // Some chunks are larger than the minimum.
                let taken = if chunks % 5 == 0 { least as u64 * 2 } else { least as u64 };
                rest -= taken.min(rest);
                chunks += 1;
            }
            assert!(chunks <= chunks_max, "{chunks} chunks for {length} bytes");
        }
        assert_eq!(least_data_length(Some(5 * GIB), 40 * 1024), 128 * 1024);
        assert_eq!((least_data_length(None, 1), least_data_length(Some(9), 0)), (0, 9));
    }

    #[test]
    fn slower_readers_leave_memory_for_faster_ones() {
        let mut used = 0;
        for pace in [Pace::Slow, Pace::Unknown, Pace::Brief, Pace::Fast] {
            assert_eq!(granted_length(24 * MIB, used, MIB, pace), Some(MIB), "{pace:?}");
            while let Some(length) = granted_length(24 * MIB, used, MIB, pace) {
                assert_eq!(length % FRAME_DATA_LENGTH, 0);
                used += length;
            }
        }
        assert_eq!(used, 24 * MIB);
    }

    #[test]
    fn a_client_is_slow_after_one_delay_and_fast_after_many_prompt_bytes() {
        let mut meter = PaceMeter::new(u64::MAX);
        let paces = [0, 0, 5, 0, 0].map(|seconds| {
            meter.took(4 << 20, Duration::from_secs(seconds));
            meter.pace
        });
        assert_eq!(paces, [Pace::Unknown, Pace::Fast, Pace::Slow, Pace::Slow, Pace::Fast]);
    }

    #[test]
    fn only_a_long_read_starts_with_a_small_piece() {
        let first = |length: usize| read_data_length(0, length as u64) as usize;
        assert_eq!((first(MIB), first(MIB + 1)), (MIB, MIB / 4));
    }

    #[test]
    fn a_slow_or_unhealthy_zone_is_not_waited_for() {
        let at = Duration::from_millis;
        let mut quick = Latency::default();
        let mut slow = Latency::default();
        for _ in 0..100 {
            quick.record(at(5));
            slow.record(at(200));
        }
        assert_eq!(third_zone_grace(at(5), true, &slow), Duration::ZERO);
        assert_eq!(third_zone_grace(at(5), false, &quick), Duration::ZERO);
        assert!(third_zone_grace(at(4), true, &quick) >= GRACE_MIN);
        for elapsed in 0..1_000 {
            for latency in [&quick, &slow, &Latency::default()] {
                assert!(third_zone_grace(at(elapsed), true, latency) <= at(elapsed).max(at(2)).min(GRACE_MAX));
            }
        }
    }
}
