//! Spreads concurrent reads over three local disks (ADR 88). No I/O.
//!
//! Each chunk has its own order of zones. Choosing the least busy disk instead would put three copies of a popular chunk into the
//! page cache, and would cost each piece of a chunk a seek. A lone reader stays on one disk, where its chunks are adjacent.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use cairn_types::{ChunkId, ZoneIndex};
use parking_lot::Mutex;

use crate::catalog_port::PerZone;

/// How long reads stay spread after two have overlapped.
const SPREAD_FOR: Duration = Duration::from_secs(2);

/// Tracks whether the reads of clients overlap.
#[derive(Default)]
pub(crate) struct ReadSpread(Mutex<Overlap>);

#[derive(Default)]
struct Overlap {
    running: usize,
    spread_until: Duration,
}

/// Counts a read as running until it is dropped.
pub(crate) struct SpreadRead<'a> {
    spread: &'a ReadSpread,
    /// The order in which to try the zones, unless the configured one applies.
    pub preference: Option<PerZone<ZoneIndex>>,
}

impl ReadSpread {
    pub fn begin(&self, now: Duration, chunk: ChunkId) -> SpreadRead<'_> {
        let mut overlap = self.0.lock();
        overlap.running += 1;
        if overlap.running > 1 {
            overlap.spread_until = now + SPREAD_FOR;
        }
        let is_spread = now < overlap.spread_until;
        drop(overlap);
        SpreadRead { spread: self, preference: is_spread.then(|| order_of(chunk)) }
    }
}

impl Drop for SpreadRead<'_> {
    fn drop(&mut self) {
        self.spread.0.lock().running -= 1;
    }
}

/// The order of the zones for a chunk. The hash chooses among all six orders, so that both other disks share the reads of a disk
/// that fails.
fn order_of(chunk: ChunkId) -> PerZone<ZoneIndex> {
    let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(chunk);
    let mut order = ZoneIndex::ALL;
    order.rotate_left((hash % 3) as usize);
    if hash.is_multiple_of(2) {
        order.swap(1, 2);
    }
    order
}
