//! Compares the copies or shards of a chunk with each other, and reads its data for a proof (B13).
//!
//! A copy from another history has the chunk's ID and valid frame checksums, but other data. Nothing here uses the chunk cache.

use std::sync::Arc;

use bytes::Bytes;
use cairn_erasure::SHARDS;
use cairn_types::{ChunkId, ZoneIndex};
use xxhash_rust::xxh3::Xxh3;

use super::Audit;
use crate::catalog_port::{Blob, Layout, PortResult, Replica};
use crate::data_path::copy::{self, CopyError};
use crate::data_path::shard_read::complete;
use crate::jobs::salvage::write_again;
use crate::replicator::Replicator;
use crate::zones::Zones;

/// A stored ordinal and its zone.
type Slot = (u32, ZoneIndex);

/// The intact copies or shards of one chunk, by their position among its slots.
pub(super) struct Comparison {
    layout: Layout,
    digests: [Option<u128>; SHARDS],
    /// The data of shards, from which the others are computed. Copies are compared by their digests alone.
    shards: [Option<Vec<Bytes>>; SHARDS],
}

fn digest_of(pieces: &[Bytes]) -> u128 {
    let mut hasher = Xxh3::new();
    for piece in pieces {
        hasher.update(piece);
    }
    hasher.digest128()
}

impl Comparison {
    pub fn new(layout: Layout) -> Self {
        Self { layout, digests: Default::default(), shards: Default::default() }
    }

    /// Reads and verifies the copy or shard at this position (B1), and adds it if it is intact.
    pub async fn read(
        &mut self,
        zones: &Zones,
        blob: &Blob,
        index: usize,
        ordinal: u32,
        zone: ZoneIndex,
        replica: &Replica,
    ) -> Result<(), CopyError> {
        let stored = blob.chunk(ordinal).ok_or_else(|| CopyError::Record("the blob has no such chunk".to_owned()))?;
        let shape = blob.shape(stored).map_err(|error| CopyError::Record(error.to_string()))?;
        let is_shard = self.layout == Layout::ErasureCoded;
        let mut hasher = Box::new(Xxh3::new());
        let mut data = Vec::new();
        let receive = |pieces: Vec<Bytes>| {
            for piece in &pieces {
                hasher.update(piece);
            }
            if is_shard {
                data.extend(pieces);
            }
        };
        copy::read_in_steps(zones, zone, replica, blob.chunk_id(ordinal), shape, receive).await?;
        self.digests[index] = Some(hasher.digest128());
        self.shards[index] = Some(data);
        Ok(())
    }

    /// The mask of all intact slots.
    fn intact(&self) -> u32 {
        self.matching(|_, _| true)
    }

    /// Every smallest set of intact slots that gives the chunk, as a mask of their positions.
    fn sources(&self) -> impl Iterator<Item = u32> + use<> {
        let intact = self.intact();
        let needed = self.layout.needed();
        (1..=intact).filter(move |mask| mask & !intact == 0 && mask.count_ones() as usize == needed)
    }

    /// The mask of the intact slots whose position and digest satisfy `condition`.
    fn matching(&self, condition: impl Fn(usize, u128) -> bool) -> u32 {
        let matches = |index: &usize| self.digests[*index].is_some_and(|digest| condition(*index, digest));
        (0..SHARDS).filter(matches).map(|index| 1 << index).sum()
    }

    /// The digest that each slot has if the slots in `source` are right.
    fn expected(&self, source: u32) -> Option<Vec<u128>> {
        let first = source.trailing_zeros() as usize;
        if self.layout == Layout::ThreeCopies {
            return Some(vec![self.digests[first]?; ZoneIndex::ALL.len()]);
        }
        let length = self.shards[first].as_ref()?.iter().map(Bytes::len).sum();
        let known = std::array::from_fn(|index| if source & (1 << index) == 0 { None } else { self.shards[index].clone() });
        let all = complete(known, &(0..SHARDS).collect::<Vec<_>>(), length)?;
        Some(all.iter().map(|shard| digest_of(shard)).collect())
    }

    /// The digest that each slot has if the first intact ones are right. Empty if too few are intact.
    pub fn first_expected(&self) -> Vec<u128> {
        self.sources().next().and_then(|source| self.expected(source)).unwrap_or_default()
    }

    pub fn differs_from(&self, expected: &[u128]) -> bool {
        self.matching(|index, digest| expected.get(index).is_some_and(|other| *other != digest)) != 0
    }
}

/// One of the contents that the intact copies or shards of a chunk give.
#[derive(Debug, Clone)]
pub struct Variant {
    blob: Arc<Blob>,
    chunk: u32,
    agreeing: Vec<Slot>,
    differing: Vec<Slot>,
}

impl Variant {
    /// Whether all intact copies or shards in this zone agree with this variant.
    #[must_use]
    pub fn suits(&self, zone: ZoneIndex) -> bool {
        self.differing.iter().all(|slot| slot.1 != zone)
    }

    /// The blob without these locators.
    fn without(&self, slots: impl IntoIterator<Item = Slot>) -> Blob {
        let mut blob = Blob::clone(&self.blob);
        for (ordinal, zone) in slots {
            blob.content.slot_mut(ordinal, zone).map(Option::take);
        }
        blob
    }
}

/// The contents that the copies or shards of a chunk give.
#[derive(Debug, Default)]
pub struct Variants {
    /// The most frequent first. If the intact copies agree, there is one.
    pub found: Vec<Variant>,
    /// Whether a zone did not respond, so that its copy or shard may have yet another content.
    pub is_incomplete: bool,
}

/// The result of reading a chunk's data.
#[derive(Debug)]
pub enum ChunkData {
    /// Its verified frames.
    Read(Vec<Bytes>),
    /// Too few copies or shards can be read now.
    Unreadable,
    /// Its blob was deleted in the meantime.
    Deleted,
}

impl Audit {
    async fn live_blob(&self, id: ChunkId) -> PortResult<Option<Arc<Blob>>> {
        let blob = self.with_retries(|| self.replicator.catalog.blob(id.blob)).await?;
        Ok(blob.filter(|blob| !blob.pending_deletion))
    }

    /// Reads all copies or shards of a chunk, and returns their contents.
    pub async fn variants(&self, id: ChunkId) -> PortResult<Variants> {
        let Some(blob) = self.live_blob(id).await? else { return Ok(Variants::default()) };
        let mut is_incomplete = false;
        let slots = blob.content.layout.slots(id.ordinal);
        let mut comparison = Comparison::new(blob.content.layout);
        for (index, &(ordinal, zone)) in slots.iter().enumerate() {
            let Some(replica) = blob.content.replica(ordinal, zone) else { continue };
            if self.replicator.is_source(zone, replica) {
                self.throttle(blob.chunk(ordinal).map_or(0, |stored| stored.data_length.into())).await;
                let read = comparison.read(&self.replicator.zones, &blob, index, ordinal, zone, replica).await;
                // A corrupt copy is never served, and the check of the copies has counted it.
                is_incomplete |= matches!(read, Err(CopyError::Unavailable(_)));
            }
        }
        // Each group is the mask of the intact slots that agree on one content.
        let mut groups: Vec<u32> = Vec::new();
        for source in comparison.sources() {
            let is_within_known_group = groups.iter().any(|group| group & source == source);
            if is_within_known_group {
                continue;
            }
            if let Some(expected) = comparison.expected(source) {
                groups.push(comparison.matching(|index, digest| expected.get(index) == Some(&digest)));
            }
            // Let other tasks run, because shards that differ are decoded in up to 126 ways.
            tokio::task::yield_now().await;
        }
        groups.sort_by_key(|group| std::cmp::Reverse(group.count_ones()));
        let intact = comparison.intact();
        let slots_in = |mask: u32| (0..slots.len()).filter(|index| mask & (1 << index) != 0).map(|index| slots[index]).collect();
        let variant = |group: u32| Variant {
            blob: Arc::clone(&blob),
            chunk: id.ordinal,
            agreeing: slots_in(group),
            differing: slots_in(intact & !group),
        };
        Ok(Variants { found: groups.into_iter().map(variant).collect(), is_incomplete })
    }

    /// Reads a chunk from any of its copies.
    pub async fn read_data(&self, blob: &Blob, chunk: u32) -> PortResult<ChunkData> {
        self.throttle(blob.whole(chunk).end).await;
        if let Some(data) = self.replicator.read_recorded(blob, chunk).await {
            return Ok(ChunkData::Read(data));
        }
        // The chunk may have been moved or converted since its record was loaded.
        let Some(blob) = self.live_blob(blob.chunk_id(chunk)).await? else { return Ok(ChunkData::Deleted) };
        Ok(self.replicator.read_recorded(&blob, chunk).await.map_or(ChunkData::Unreadable, ChunkData::Read))
    }

    /// Reads a chunk from the copies or shards that agree with this variant.
    pub async fn read_variant(&self, variant: &Variant) -> ChunkData {
        self.throttle(variant.blob.whole(variant.chunk).end).await;
        let others = variant.blob.content.layout.slots(variant.chunk).into_iter().filter(|slot| !variant.agreeing.contains(slot));
        let agreeing = variant.without(others);
        self.replicator.read_recorded(&agreeing, variant.chunk).await.map_or(ChunkData::Unreadable, ChunkData::Read)
    }

    /// Replaces the copies or shards that differ from a variant that the caller has proved. Returns their number, or `None` if
    /// they cannot be replaced now.
    pub async fn replace_differing(&self, proved: &Variant) -> PortResult<Option<u64>> {
        // While the catalog awaits a review, it would refuse the commit, and nothing would collect the new copies (P5).
        if self.with_retries(|| self.replicator.catalog.awaits_review()).await? {
            return Ok(None);
        }
        let ChunkData::Read(data) = self.read_variant(proved).await else { return Ok(None) };
        let right = proved.without(proved.differing.iter().copied());
        // The first record survives a crash. The second one tells a backup that has read the wrong bytes in between (S6).
        self.with_retries(|| self.replicator.record_correction(proved.blob.id)).await?;
        let is_replaced = write_again(&self.replicator, &proved.blob, right, proved.chunk, data).await == Ok(true);
        self.replicator.clear_chunk_cache();
        self.with_retries(|| self.replicator.record_correction(proved.blob.id)).await?;
        Ok(is_replaced.then_some(proved.differing.len() as u64))
    }
}

impl Replicator {
    /// Empties the chunk cache, which may hold the frames of a wrong copy that an audit has replaced.
    pub fn clear_chunk_cache(&self) {
        if let Some(cache) = &self.chunk_cache {
            cache.clear();
        }
    }
}
