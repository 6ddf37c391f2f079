//! Decides the rate limit and the concurrency of repair (ADR 92). No I/O.

use cairn_types::frame::CHUNK_STORED_LENGTH_MAX;

use super::RepairConfig;

/// Half of the requests that a gateway sends to one SeaweedFS zone at once. Clients keep the rest.
const CHUNKS_MAX: usize = 128;
/// Small chunks are written together even to one disk, so that they share its syncs.
const CHUNKS_MIN: usize = 64;
/// Enough for one batch that is being synced, and the next.
const CHUNKS_PER_DISK: usize = 12;
/// A zone prepares its volume servers as writes arrive, so a larger burst would queue at the few that are ready.
const FIRST_CHUNKS: usize = 24;
/// The memory that each further concurrent read requires.
const READ_MEMORY: usize = 2 << 20;
/// Repair handles blobs one page at a time. A page of the configured length has enough work for this many concurrent chunks,
/// counted over all gateways. Disks idle while a page waits for its last chunks, so more disks need a longer page.
const CHUNKS_PER_PAGE: usize = 32;
const PAGES_MAX: usize = 8;

/// The state of the clients' latency, best first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Pressure {
    /// It is as usual, or there are no clients.
    #[default]
    None,
    /// It was too high, and too few operations have been fast since.
    Recovering,
    /// It is too high, or unknown.
    Slowed,
}

/// The next rate limit, after an interval in which repair has `used` this many bytes per second.
pub(super) fn next_limit(limit: u64, used: u64, floor: u64, pressure: Pressure) -> u64 {
    let wanted = match pressure {
        Pressure::None => limit.saturating_add(limit / 4),
        Pressure::Recovering => limit,
        Pressure::Slowed => limit.min(used) / 2,
    };
    // Cap the limit at twice the rate that repair has used, because the effect of a higher rate on clients is unknown.
    wanted.min(used.saturating_mul(2)).max(floor)
}

/// How much one gateway repairs at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Concurrency {
    pub reads: usize,
    /// The chunks that are being read or written.
    pub chunks: usize,
    /// Their number at the start of a repair. Each finished chunk adds one.
    pub first_chunks: usize,
    /// Their data bytes.
    pub memory: usize,
    /// The blobs per page. Each gateway repairs only its share of them.
    pub page: usize,
}

impl Concurrency {
    pub fn new(config: &RepairConfig, disks: usize, gateways: usize) -> Self {
        let least = config.blobs_at_once.max(1);
        let for_each_disk = |count: usize| (count * disks).min(config.memory_max / READ_MEMORY).min(CHUNKS_MAX).max(least);
        let reads = for_each_disk(2);
        Self {
            reads,
            chunks: (CHUNKS_PER_DISK * disks).clamp(CHUNKS_MIN, CHUNKS_MAX),
            first_chunks: if disks > 1 { FIRST_CHUNKS } else { CHUNKS_MIN },
            memory: (reads * CHUNK_STORED_LENGTH_MAX).min(config.memory_max).max(CHUNK_STORED_LENGTH_MAX),
            // Each gateway can keep `for_each_disk(CHUNKS_PER_DISK)` chunks in progress. The page gets one configured length for
            // every `CHUNKS_PER_PAGE` such chunks of all gateways.
            page: config.page * (gateways * for_each_disk(CHUNKS_PER_DISK) / CHUNKS_PER_PAGE).clamp(1, PAGES_MAX),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_follows_the_clients_and_stays_above_the_floor() {
        assert_eq!(next_limit(400, 400, 64, Pressure::None), 500);
        assert_eq!(next_limit(400, 400, 64, Pressure::Recovering), 400);
        assert_eq!(next_limit(400, 300, 64, Pressure::Slowed), 150);
        assert_eq!(next_limit(100, 100, 64, Pressure::Slowed), 64);
        assert_eq!(next_limit(400, 200, 64, Pressure::None), 400, "the disks are the limit");
        assert_eq!(next_limit(400, 0, 64, Pressure::None), 64, "the next repair starts at the floor");
        assert_eq!(next_limit(u64::MAX, u64::MAX, 64, Pressure::None), u64::MAX);
    }

    #[test]
    fn concurrency_grows_with_the_disks_within_the_memory() {
        let with = |memory_max, disks| Concurrency::new(&RepairConfig { memory_max, ..RepairConfig::default() }, disks, 3);
        assert_eq!([0, 1, 12, 667].map(|disks| with(256 << 20, disks).reads), [2, 2, 24, 128]);
        assert_eq!([0, 1, 12, 667].map(|disks| with(256 << 20, disks).memory >> 20), [16, 16, 192, 256]);
        assert_eq!(with(256 << 20, 667).page, 2048);
        assert_eq!(with(16 << 20, 667), Concurrency { reads: 8, chunks: 128, first_chunks: 24, memory: 16 << 20, page: 256 });
    }

    #[test]
    fn a_page_has_as_much_work_for_each_of_12_disks_as_for_each_of_3() {
        assert_eq!([1, 3, 12].map(|disks| Concurrency::new(&RepairConfig::default(), disks, 1).page), [256, 256, 1024]);
    }
}
