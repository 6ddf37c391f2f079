//! An in-memory cache of verified frames (B1) that are read repeatedly.
//!
//! A chunk is immutable, so no entry is ever stale. The catalog still decides whether a version exists and who may read it before
//! any chunk is read (R3, S4). The cache only saves reads from the zones.
//!
//! A frame is admitted on its second miss, so data that is read once is never copied. A read that covers only a part of a frame
//! admits it on the third miss, because a scan in unaligned ranges touches that frame twice. Each entry has its own allocation,
//! so it keeps no larger buffer alive, and the memory limit holds.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::{Bytes, BytesMut};
use cairn_types::ChunkId;
use cairn_types::frame::FRAME_DATA_LENGTH;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{OptionsBuilder, Weighter};

const FRAME: u64 = FRAME_DATA_LENGTH as u64;
/// The number of misses that are remembered, at four bytes each. This covers the last 4 GiB of reads.
const MISSED: usize = 1 << 16;
/// The bits of a fingerprint that count the earlier misses.
const COUNT_BITS: u32 = 0b11;
/// Independent of the number of cores, so that simulations are reproducible.
const SHARDS: usize = 8;
/// An upper bound on the overhead of an entry.
const ENTRY_BYTES: u64 = 128;

/// A chunk and the index of a frame in it.
type FrameKey = (ChunkId, u32);
/// Clients do not choose the keys, so the hash needs no random seed.
type Hashes = BuildHasherDefault<DefaultHasher>;

#[derive(Clone)]
struct Length;

impl Weighter<FrameKey, Bytes> for Length {
    fn weight(&self, _: &FrameKey, frame: &Bytes) -> u64 {
        frame.len() as u64 + ENTRY_BYTES
    }
}

/// A size-limited cache of verified frames.
pub(crate) struct ChunkCache {
    frames: Cache<FrameKey, Bytes, Length, Hashes>,
    /// Fingerprints of recently missed frames, with their counts.
    missed: Box<[AtomicU32]>,
}

impl ChunkCache {
    /// Creates a cache of `memory` bytes. Returns `None` if that is less than one frame.
    pub fn new(memory: usize) -> Option<Self> {
        let frames = memory / FRAME_DATA_LENGTH;
        if frames == 0 {
            return None;
        }
        let options =
            OptionsBuilder::new().shards(SHARDS).estimated_items_capacity(frames).weight_capacity(memory as u64).build().ok()?;
        Some(Self {
            frames: Cache::with_options(options, Length, Hashes::default(), DefaultLifecycle::default()),
            missed: (0..MISSED).map(|_| AtomicU32::new(0)).collect(),
        })
    }

    /// Drops every frame.
    pub fn clear(&self) {
        self.frames.clear();
    }

    /// Returns the longest cached prefix of the range.
    pub fn leading(&self, id: ChunkId, data: &Range<u64>) -> Vec<Bytes> {
        let mut found = Vec::new();
        let mut at = data.start;
        while at < data.end {
            let Some(frame) = u32::try_from(at / FRAME).ok().and_then(|index| self.frames.get(&(id, index))) else { break };
            let from = (at % FRAME) as usize;
            let to = frame.len().min(from + usize::try_from(data.end - at).unwrap_or(usize::MAX));
            if from >= to {
                break;
            }
            found.push(frame.slice(from..to));
            at += (to - from) as u64;
        }
        found
    }

    /// Records a miss of each frame that a range touches, and returns the whole frames that are now to be cached. `chunk_length`
    /// is the data length of the chunk.
    pub fn record_misses(&self, id: ChunkId, chunk_length: u64, data: &Range<u64>) -> Vec<Range<u64>> {
        let frames = (data.start / FRAME..data.end.div_ceil(FRAME)).map(|at| at * FRAME..((at + 1) * FRAME).min(chunk_length));
        let is_admitted = |frame: &Range<u64>| {
            let is_partial = frame.start < data.start || frame.end > data.end;
            let misses_needed = 2 + u32::from(is_partial);
            let key = key_of(id, frame);
            self.count_miss(key, misses_needed) && !self.frames.contains_key(&key)
        };
        frames.filter(is_admitted).collect()
    }

    /// Caches these frames. `slices` hold them, and start at the offset `start` of the chunk.
    pub fn insert(&self, id: ChunkId, frames: &[Range<u64>], start: u64, slices: &[Bytes]) {
        for frame in frames {
            self.frames.insert(key_of(id, frame), copied(slices, (frame.start - start) as usize..(frame.end - start) as usize));
        }
    }

    /// Records a miss, and returns whether the frame now has `needed` misses, which must be at most four. Its count then starts
    /// again, because the read that is to fill the cache may fail.
    fn count_miss(&self, key: FrameKey, needed: u32) -> bool {
        let hash = Hashes::default().hash_one(key);
        let slot = &self.missed[hash as usize % MISSED];
        // The top bit is set, because 0 marks an empty slot.
        let fingerprint = ((hash >> 32) as u32 | 1 << 31) & !COUNT_BITS;
        let stored = slot.load(Ordering::Relaxed);
        let is_same_frame = stored & !COUNT_BITS == fingerprint;
        let earlier_misses = if is_same_frame { ((stored & COUNT_BITS) + 1).min(COUNT_BITS) } else { 0 };
        let is_reached = earlier_misses + 1 >= needed;
        slot.store(if is_reached { 0 } else { fingerprint | earlier_misses }, Ordering::Relaxed);
        is_reached
    }
}

fn key_of(id: ChunkId, frame: &Range<u64>) -> FrameKey {
    (id, (frame.start / FRAME) as u32)
}

/// Copies a range of the concatenated slices into a new allocation.
fn copied(slices: &[Bytes], range: Range<usize>) -> Bytes {
    let mut copy = BytesMut::with_capacity(range.len());
    let mut at = 0;
    for slice in slices {
        let within = |offset: usize| offset.clamp(at, at + slice.len()) - at;
        copy.extend_from_slice(slice.get(within(range.start)..within(range.end)).unwrap_or_default());
        at += slice.len();
    }
    copy.freeze()
}

#[cfg(test)]
mod tests {
    use cairn_types::{BlobId, SessionId};

    use super::*;

    fn chunk(number: u64) -> ChunkId {
        ChunkId { blob: BlobId { session: SessionId(1), counter: number }, ordinal: 0 }
    }

    fn bytes(length: u64) -> Bytes {
        (0..length).map(|at| (at % 251) as u8).collect()
    }

    /// Splits the data at arbitrary offsets, as a zone does.
    fn cut(data: &Bytes, range: &Range<u64>) -> Vec<Bytes> {
        let wanted = data.slice(range.start as usize..range.end as usize);
        wanted.chunks(50_000).map(|piece| wanted.slice_ref(piece)).collect()
    }

    /// Misses a range of a chunk.
    fn miss(cache: &ChunkCache, id: ChunkId, data: &Bytes, range: &Range<u64>) {
        let length = data.len() as u64;
        cache.insert(id, &cache.record_misses(id, length, range), 0, &cut(data, &(0..length)));
    }

    #[test]
    fn frames_are_cached_on_the_second_read() {
        let cache = ChunkCache::new(10 << 20).unwrap();
        let length = 3 * FRAME + 1_000;
        let data = bytes(length);
        let whole = 0..length;
        assert!(cache.leading(chunk(1), &whole).is_empty());
        miss(&cache, chunk(1), &data, &whole);
        assert!(cache.leading(chunk(1), &whole).is_empty(), "data that is read once is not cached");
        // This range starts inside the first frame and ends inside the last, so it contains two complete frames.
        miss(&cache, chunk(1), &data, &(10..length - 1));
        assert!(cache.leading(chunk(1), &whole).is_empty(), "the first frame is not there");
        for range in [FRAME..3 * FRAME, FRAME + 7..3 * FRAME - 7, FRAME..length] {
            let found = cache.leading(chunk(1), &range).concat();
            let end = range.end.min(3 * FRAME);
            assert!(found == data[range.start as usize..end as usize], "{range:?}: {} bytes", found.len());
        }
        miss(&cache, chunk(1), &data, &whole);
        assert_eq!(cache.leading(chunk(1), &whole).concat(), data, "with the short last one");
        assert!(cache.leading(chunk(2), &whole).is_empty());
    }

    #[test]
    fn a_scan_in_unaligned_ranges_caches_nothing() {
        let cache = ChunkCache::new(10 << 20).unwrap();
        let data = bytes(1_000_000);
        for start in (0..10).map(|number| number * 100_000) {
            miss(&cache, chunk(1), &data, &(start..start + 100_000));
        }
        assert!(cache.frames.is_empty());
    }

    #[test]
    fn memory_is_bounded() {
        let memory = 40 * FRAME_DATA_LENGTH;
        let cache = ChunkCache::new(memory).unwrap();
        let data = bytes(FRAME);
        for number in 0..400 {
            for _ in 0..2 {
                miss(&cache, chunk(number), &data, &(0..FRAME));
            }
            assert!(cache.frames.weight() <= memory as u64);
        }
        assert!(cache.frames.len() > 20, "{} frames", cache.frames.len());
        assert!(ChunkCache::new(FRAME_DATA_LENGTH - 1).is_none());
    }
}
