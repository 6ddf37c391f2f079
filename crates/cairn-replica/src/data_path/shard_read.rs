//! Reads an erasure-coded chunk (ADR 42). Every frame is verified before it is returned or decoded (B1).
//!
//! A range is read from the data shard that holds it. If that shard is slow, missing or corrupt, the same range of five other
//! shards is decoded. A whole chunk is read from any five shards.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_erasure::{BLOCK, DATA_SHARDS, SHARDS};
use cairn_types::ZoneIndex;
use cairn_types::frame::{FrameError, Span};
use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::runtime::{Handle, RuntimeFlavor};

use super::copy::{CopyError, read_span};
use super::read::{ReadError, rank};
use super::read_plan;
use crate::catalog_port::{Blob, Layout, Replica};
use crate::jobs::corruption_queue::CorruptionReport;
use crate::replicator::{Counters, Replicator};

/// The most bytes of shards that an async worker computes itself.
const INLINE_CODING_MAX: usize = 256 << 10;

/// A shard that the blob's record references.
#[derive(Clone, Copy)]
struct StoredShard<'a> {
    index: usize,
    ordinal: u32,
    zone: ZoneIndex,
    replica: &'a Replica,
}

/// A read of one chunk of an erasure-coded blob.
#[derive(Clone, Copy)]
pub(crate) struct ShardRead<'a> {
    pub replicator: &'a Arc<Replicator>,
    pub blob: &'a Blob,
    pub chunk: u32,
    /// Whether a client waits for it. Other reads send no hedged reads.
    pub is_urgent: bool,
}

#[allow(clippy::needless_pass_by_value, reason = "passed to `map_err`")]
fn unreadable(error: FrameError) -> ReadError {
    ReadError::Record(error.to_string())
}

/// The bytes of `pieces` in this range.
pub(super) fn slice(pieces: Vec<Bytes>, range: &Range<u64>) -> impl Iterator<Item = Bytes> + use<> {
    let mut skip = range.start as usize;
    let mut left = (range.end - range.start) as usize;
    pieces.into_iter().filter_map(move |mut piece| {
        skip -= piece.split_to(skip.min(piece.len())).len();
        piece.truncate(left);
        left -= piece.len();
        (!piece.is_empty()).then_some(piece)
    })
}

impl<'a> ShardRead<'a> {
    /// The data length of the chunk, and the length of each of its shards.
    fn lengths(self) -> Result<(u64, u64), ReadError> {
        let length = self.blob.content.chunks.get(self.chunk as usize).ok_or(ReadError::Lost(self.chunk))?.data_length;
        Ok((length.into(), cairn_erasure::shard_length(length).into()))
    }

    /// Whether reading the chunk in parts would decode some of them, and so read shards twice.
    pub fn needs_decoding(self) -> bool {
        let sources = self.sources();
        let is_direct = |index| sources.iter().any(|source| source.index == index && self.is_healthy(source));
        !(0..DATA_SHARDS).all(is_direct) || self.replicator.config.has_own_zone
    }

    /// Reads a range of the chunk's data. Missing and corrupt shards are added to `faults`.
    pub async fn data(self, range: Range<u64>, faults: &mut Vec<CorruptionReport>) -> Result<Vec<Bytes>, ReadError> {
        let (length, shard_length) = self.lengths()?;
        if range == (0..length) {
            let shards = self.shards(&[0, 1, 2, 3, 4], 0..shard_length, faults).await?;
            return Ok(slice(shards.concat(), &range).collect());
        }
        let read_part = |index: u64| {
            let shard_start = index * shard_length;
            let in_shard = range.start.saturating_sub(shard_start)..(range.end - shard_start).min(shard_length);
            // Only whole blocks can be decoded.
            let blocks = in_shard.start - in_shard.start % BLOCK as u64..in_shard.end.next_multiple_of(BLOCK as u64);
            let in_blocks = in_shard.start - blocks.start..in_shard.end - blocks.start;
            async move {
                let mut faults = Vec::new();
                let read = self.shards(&[index as usize], blocks, &mut faults).await;
                let part = read.map(|shards| slice(shards.concat(), &in_blocks));
                (part, faults)
            }
        };
        let data_shards = range.start / shard_length..range.end.div_ceil(shard_length);
        let results = join_all(data_shards.map(read_part)).await;
        let (parts, faults_of_parts): (Vec<_>, Vec<_>) = results.into_iter().unzip();
        faults.extend(faults_of_parts.concat());
        let mut data = Vec::new();
        for part in parts {
            data.extend(part?);
        }
        Ok(data)
    }

    /// Reads or decodes whole shards.
    pub async fn whole_shards(self, wanted: &[usize], faults: &mut Vec<CorruptionReport>) -> Result<Vec<Vec<Bytes>>, ReadError> {
        self.shards(wanted, 0..self.lengths()?.1, faults).await
    }

    fn sources(self) -> Vec<StoredShard<'a>> {
        let source = |(index, (ordinal, zone)): (usize, (u32, ZoneIndex))| {
            let replica = self.blob.content.replica(ordinal, zone).filter(|replica| self.replicator.is_source(zone, replica))?;
            Some(StoredShard { index, ordinal, zone, replica })
        };
        Layout::ErasureCoded.slots(self.chunk).into_iter().enumerate().filter_map(source).collect()
    }

    /// Whether a shard is among the first to be tried. Shards in a zone that serves no reads, of a retired incarnation (B2) or on
    /// a slow disk come last.
    fn is_healthy(self, source: &StoredShard<'_>) -> bool {
        self.replicator.zones.serves_reads(source.zone)
            && !self.replicator.is_retired(source.zone, source.replica)
            && !self.replicator.zones.is_on_slow_disk(source.zone, source.replica)
    }

    /// The shards in the order in which they are tried. Decoding is cheaper than reading from another datacentre.
    fn order(self, wanted: &[usize], probe: &Span) -> Vec<StoredShard<'a>> {
        let mut sources = self.sources();
        let avoids = |source: &StoredShard<'_>| {
            self.replicator.avoids_copy(source.zone, source.replica, self.blob.chunk_id(source.ordinal), probe)
        };
        let usable: Vec<_> = sources.iter().copied().filter(|source| !avoids(source)).collect();
        let first_in = |zone| usable.iter().find(|source| source.zone == zone);
        let copies = ZoneIndex::ALL.into_iter().filter_map(first_in);
        let copies = copies.map(|source| (source.zone, source.replica, self.blob.chunk_id(source.ordinal)));
        let config = &self.replicator.config;
        let zones = rank(self.replicator, config.preference, copies, probe);
        let prefers_own_zone = config.has_own_zone && wanted.len() > 1;
        let own_zone = config.preference[0];
        let starts_in_own_zone = prefers_own_zone && zones.first() == Some(&own_zone);
        sources.sort_by_cached_key(|source| {
            let is_near = starts_in_own_zone && source.zone == own_zone;
            let is_wanted = wanted.contains(&source.index);
            let zone_rank = zones.iter().position(|zone| *zone == source.zone);
            // `false` sorts first.
            (!self.is_healthy(source), !is_near, !is_wanted, zone_rank)
        });
        sources
    }

    /// How long to wait for the pending shards before others are requested in their place.
    fn hedge_after(self, pending: &[StoredShard<'_>], span: &Span) -> Duration {
        let zones = &self.replicator.zones;
        let latency = |zone| zones.with_read_latency(zone, span.stored_length(), Clone::clone);
        let delay = |own| {
            let others = ZoneIndex::ALL.into_iter().filter(|zone| *zone != own && zones.serves_reads(*zone));
            read_plan::decode_after(&self.replicator.config.hedge, &latency(own), &others.map(latency).collect::<Vec<_>>())
        };
        let awaited = ZoneIndex::ALL.into_iter().filter(|zone| pending.iter().any(|source| source.zone == *zone));
        awaited.map(delay).max().unwrap_or_default()
    }

    /// Reads or decodes the same range of the `wanted` shards. The range is aligned to [`BLOCK`].
    async fn shards(
        self,
        wanted: &[usize],
        range: Range<u64>,
        faults: &mut Vec<CorruptionReport>,
    ) -> Result<Vec<Vec<Bytes>>, ReadError> {
        let zones = &self.replicator.zones;
        let config = &self.replicator.config.hedge;
        let shape = self.blob.shape_of(self.lengths()?.1).map_err(unreadable)?;
        let span = &shape.span(range.clone()).map_err(unreadable)?;
        let order = self.order(wanted, &shape.span(0..1).map_err(unreadable)?);
        // A single shard is first read on its own. Any delay or failure raises the target to enough shards for decoding.
        let is_direct = matches!((wanted, order.first()), ([only], Some(first)) if first.index == *only);
        let mut target = if is_direct { 1 } else { DATA_SHARDS };
        let mut known: [Option<Vec<Bytes>>; SHARDS] = Default::default();
        let mut unsent = order;
        let mut reads = FuturesUnordered::new();
        let mut pending: Vec<StoredShard<'_>> = Vec::new();
        // A read is overdue once other shards have been requested in its place.
        let mut overdue: Vec<StoredShard<'_>> = Vec::new();
        let mut unavailable = 0;
        let mut last_sent = zones.now();
        let mut may_hedge = self.is_urgent;
        if self.is_urgent {
            self.replicator.earn_hedge();
        }
        loop {
            let count = known.iter().flatten().count();
            if count >= DATA_SHARDS || wanted.iter().all(|index| known[*index].is_some()) {
                break;
            }
            // A zone that is slow with one shard is probably slow with the others.
            unsent.sort_by_cached_key(|source| (!self.is_healthy(source), overdue.iter().any(|late| late.zone == source.zone)));
            let to_send = target.saturating_sub(count + pending.len()).min(unsent.len());
            for source in unsent.drain(..to_send) {
                let id = self.blob.chunk_id(source.ordinal);
                reads.push(async move { (source, read_span(zones, source.zone, source.replica, id, shape, span).await) });
                pending.push(source);
                last_sent = zones.now();
            }
            let delay = if may_hedge { self.hedge_after(&pending, span) } else { config.failover_after };
            let response = match unsent.first() {
                Some(_) => tokio::time::timeout_at(zones.instant(last_sent + delay), reads.next()).await,
                None => Ok(reads.next().await),
            };
            let (source, result) = match response {
                Ok(Some(response)) => response,
                // No read is left.
                Ok(None) if count + unavailable < DATA_SHARDS => return Err(ReadError::Lost(self.chunk)),
                Ok(None) => return Err(ReadError::Unavailable),
                // The delay has passed.
                Err(_) if may_hedge && !self.replicator.spend_hedge() => {
                    may_hedge = false;
                    continue;
                }
                Err(_) => {
                    Counters::add(&self.replicator.counters.reads_hedged, usize::from(may_hedge));
                    overdue.append(&mut pending);
                    target = DATA_SHARDS;
                    continue;
                }
            };
            pending.retain(|other| other.index != source.index);
            overdue.retain(|other| other.index != source.index);
            match result {
                Ok((_, data)) => known[source.index] = Some(data),
                Err(CopyError::Corrupt(_)) => faults.push(self.blob.report(source.ordinal, source.zone, source.replica)),
                Err(_) => unavailable += 1,
            }
            target = DATA_SHARDS;
        }
        for source in ZoneIndex::ALL.into_iter().filter_map(|zone| overdue.iter().find(|source| source.zone == zone)) {
            zones.copy_overtaken(source.zone, source.replica);
        }
        let length = (range.end - range.start) as usize;
        let decoded_bytes = length * wanted.iter().filter(|index| known[**index].is_none()).count();
        let wanted = wanted.to_vec();
        let shards = run_coding(decoded_bytes, move || complete(known, &wanted, length)).await;
        shards.ok_or(ReadError::Unavailable)?.ok_or(ReadError::Lost(self.chunk))
    }
}

/// Runs work that computes this many bytes of shards. A whole chunk takes milliseconds, which would delay every other request of
/// an async worker, so long work gets a blocking thread. Returns `None` if the runtime shuts down.
pub(super) async fn run_coding<T: Send + 'static>(bytes: usize, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    // A simulation has one thread, and a second would make it irreproducible.
    if bytes <= INLINE_CODING_MAX || Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return Some(work());
    }
    cairn_jobs::resume_panic(tokio::task::spawn_blocking(work).await)
}

/// Returns the `wanted` shards, and computes those that are not known.
pub(crate) fn complete(mut known: [Option<Vec<Bytes>>; SHARDS], wanted: &[usize], length: usize) -> Option<Vec<Vec<Bytes>>> {
    let absent: Vec<usize> = wanted.iter().copied().filter(|index| known[*index].is_none()).collect();
    if !absent.is_empty() {
        for (index, shard) in absent.iter().zip(cairn_erasure::compute(&known, &absent, length)?) {
            known[*index] = Some(vec![shard]);
        }
    }
    wanted.iter().map(|index| known[*index].take()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn only_long_coding_leaves_its_thread() {
        let thread = || std::thread::current().id();
        assert_eq!(run_coding(INLINE_CODING_MAX, thread).await, Some(thread()));
        assert_ne!(run_coding(INLINE_CODING_MAX + 1, thread).await.unwrap(), thread());
    }
}
