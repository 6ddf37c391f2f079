//! A blob's chunks, and the copies or shards that store them (rule B2, ADR 42).

use bytes::Bytes;
use cairn_erasure::{DATA_SHARDS, SHARDS, shard_length};

use super::blob::{ChunkRecord, Replica, ZoneSet};
use crate::codec::{Field, Problem, numbered};
use crate::frame::{ChunkShape, FrameKind};
use crate::ids::{BlobId, Incarnation, ZONE_COUNT, ZoneIndex};

/// The ordinal in the chunk ID of a blob's first shard.
const FIRST_SHARD: u32 = 1 << 31;

/// How a blob's bytes are spread over the zones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Layout {
    /// Every zone has every chunk. Every write has this layout.
    ThreeCopies,
    /// Every zone has three of each chunk's nine shards. Any five give the chunk.
    ErasureCoded,
}

numbered!(Layout, "a layout" { 1 => ThreeCopies, 2 => ErasureCoded });

impl Layout {
    /// How many zones must confirm a chunk before a commit may reference it (B3).
    #[must_use]
    pub fn write_quorum(self) -> usize {
        match self {
            Self::ThreeCopies => 2,
            Self::ErasureCoded => ZONE_COUNT,
        }
    }

    /// Splits a *stored ordinal*, which is the ordinal in the chunk ID of a copy or a shard. Returns the layout that it belongs
    /// to, and the ordinal of the chunk whose data it stores.
    #[must_use]
    pub fn of_stored(ordinal: u32) -> (Self, u32) {
        ordinal.checked_sub(FIRST_SHARD).map_or((Self::ThreeCopies, ordinal), |shard| (Self::ErasureCoded, shard / SHARDS as u32))
    }

    /// The stored ordinal and the zone of each copy or shard of a chunk. Shards are in the order of the erasure code.
    #[must_use]
    pub fn slots(self, chunk: u32) -> Vec<(u32, ZoneIndex)> {
        match self {
            Self::ThreeCopies => ZoneIndex::ALL.map(|zone| (chunk, zone)).into(),
            Self::ErasureCoded => {
                let first_ordinal = FIRST_SHARD + chunk * SHARDS as u32;
                // The shards go to the zones in turn. Each chunk starts one zone after the previous chunk.
                let zone_of = |index: u32| ZoneIndex(((index + chunk) % 3) as u8);
                (0..SHARDS as u32).map(|index| (first_ordinal + index, zone_of(index))).collect()
            }
        }
    }

    /// How many copies or shards of a chunk are needed to read it.
    #[must_use]
    pub fn needed(self) -> usize {
        match self {
            Self::ThreeCopies => 1,
            Self::ErasureCoded => DATA_SHARDS,
        }
    }
}

/// Set in the counter of a blob's ID to name the record of its replaced copies.
const SUPERSEDED_COPIES: u64 = 1 << 63;
/// Set in the counter of a blob's ID to name the record of its replaced shards.
const SUPERSEDED_SHARDS: u64 = 1 << 62;

impl BlobId {
    /// The record that holds this blob's replaced copies or shards of a layout until they are deleted (B10).
    #[must_use]
    pub fn superseded(self, layout: Layout) -> Self {
        let flag = match layout {
            Layout::ThreeCopies => SUPERSEDED_COPIES,
            Layout::ErasureCoded => SUPERSEDED_SHARDS,
        };
        Self { counter: self.counter | flag, ..self }
    }

    /// The blob that a record's chunk IDs name. The inverse of [`BlobId::superseded`].
    #[must_use]
    pub fn original(self) -> Self {
        Self { counter: self.counter & !(SUPERSEDED_COPIES | SUPERSEDED_SHARDS), ..self }
    }
}

/// The contents of a blob. Its data never changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlobContent {
    /// Its layout.
    pub layout: Layout,
    /// How its frames are protected: [`crate::frame::FrameKind::number`].
    pub frame_kind: u8,
    /// The key that encrypts its data, if any.
    pub encryption_key: Option<Bytes>,
    /// Its chunks in the order of their ordinals. Those of an erasure-coded blob have no copies.
    pub chunks: Vec<ChunkRecord>,
    /// Nine shards for each chunk of an erasure-coded blob. A shard is stored like a chunk that has one copy.
    pub shards: Vec<ChunkRecord>,
}

impl BlobContent {
    /// The content of a new write.
    #[must_use]
    pub fn replicated(kind: FrameKind, chunks: Vec<ChunkRecord>) -> Self {
        Self { layout: Layout::ThreeCopies, frame_kind: kind.number(), encryption_key: None, chunks, shards: Vec::new() }
    }

    /// The same data in a layout, without any locator.
    #[must_use]
    pub fn unplaced(&self, layout: Layout) -> Self {
        let empty = |data_length| ChunkRecord { data_length, replicas: [const { None }; ZONE_COUNT] };
        let chunks: Vec<ChunkRecord> = self.chunks.iter().map(|chunk| empty(chunk.data_length)).collect();
        let count = if layout == Layout::ErasureCoded { SHARDS } else { 0 };
        let shards = chunks.iter().flat_map(|chunk| vec![empty(shard_length(chunk.data_length)); count]).collect();
        Self { layout, frame_kind: self.frame_kind, encryption_key: self.encryption_key.clone(), chunks, shards }
    }

    /// Bytes of data in all chunks together.
    #[must_use]
    pub fn length(&self) -> u64 {
        self.chunks.iter().map(|chunk| u64::from(chunk.data_length)).sum()
    }

    /// The chunks that hold `length` bytes from `offset` on, each with the range of those bytes within the chunk's data.
    pub fn chunks_within(&self, offset: u64, length: u64) -> impl Iterator<Item = (u32, std::ops::Range<usize>)> {
        let mut end = 0;
        (0..).zip(&self.chunks).filter_map(move |(chunk, record)| {
            let start = end;
            end += u64::from(record.data_length);
            let from = offset.max(start);
            let to = offset.saturating_add(length).min(end);
            (from < to).then(|| (chunk, (from - start) as usize..(to - start) as usize))
        })
    }

    /// Bytes of all copies or shards together, with their checksums.
    #[must_use]
    pub fn stored_length(&self) -> u64 {
        let length = |stored: &ChunkRecord| {
            let shape = FrameKind::from_number(self.frame_kind).and_then(|kind| ChunkShape::new(kind, stored.data_length.into()));
            shape.map_or(0, ChunkShape::stored_length) * stored.replicas.iter().flatten().count() as u64
        };
        self.stored().map(|(_, stored)| length(stored)).sum()
    }

    /// The chunks or the shards, whichever the zones store, each with its stored ordinal.
    pub fn stored(&self) -> impl Iterator<Item = (u32, &ChunkRecord)> {
        match self.layout {
            Layout::ThreeCopies => (0..).zip(&self.chunks),
            Layout::ErasureCoded => (FIRST_SHARD..).zip(&self.shards),
        }
    }

    /// The chunk or shard with this stored ordinal. `None` for one of the other layout.
    #[must_use]
    pub fn stored_at(&self, ordinal: u32) -> Option<&ChunkRecord> {
        match self.layout {
            Layout::ThreeCopies => self.chunks.get(ordinal as usize),
            Layout::ErasureCoded => self.shards.get(ordinal.checked_sub(FIRST_SHARD)? as usize),
        }
    }

    /// The locator of a stored ordinal in a zone, of any incarnation.
    #[must_use]
    pub fn replica(&self, ordinal: u32, zone: ZoneIndex) -> Option<&Replica> {
        self.stored_at(ordinal)?.replicas.get(zone.get())?.as_ref()
    }

    /// The slot for the locator of a stored ordinal in a zone. `None` if the layout stores no such copy or shard in the zone.
    pub fn slot_mut(&mut self, ordinal: u32, zone: ZoneIndex) -> Option<&mut Option<Replica>> {
        let stored = match self.layout {
            Layout::ThreeCopies => self.chunks.get_mut(ordinal as usize)?,
            Layout::ErasureCoded => self.shards.get_mut(ordinal.checked_sub(FIRST_SHARD)? as usize)?,
        };
        let (_, chunk) = Layout::of_stored(ordinal);
        let is_slot = self.layout.slots(chunk).contains(&(ordinal, zone));
        if is_slot { stored.replicas.get_mut(zone.get()) } else { None }
    }

    /// Every locator, with its stored ordinal and its zone.
    pub fn replicas(&self) -> impl Iterator<Item = (u32, ZoneIndex, &Replica)> {
        self.stored().flat_map(|(ordinal, stored)| {
            ZoneIndex::ALL.into_iter().zip(&stored.replicas).filter_map(move |(zone, copy)| Some((ordinal, zone, copy.as_ref()?)))
        })
    }

    /// The content with only those locators that `other` does not have.
    #[must_use]
    pub fn without(&self, other: &Self) -> Self {
        let mut rest = self.clone();
        for (ordinal, zone, replica) in other.replicas() {
            if let Some(slot) = rest.slot_mut(ordinal, zone)
                && slot.as_ref() == Some(replica)
            {
                *slot = None;
            }
        }
        rest
    }

    /// The slots of a chunk that have no locator of a current incarnation (B2).
    #[must_use]
    pub fn vacant(&self, chunk: u32, incarnations: &[Incarnation; ZONE_COUNT]) -> Vec<(u32, ZoneIndex)> {
        let mut slots = self.layout.slots(chunk);
        slots.retain(|(ordinal, zone)| self.stored_at(*ordinal).and_then(|stored| stored.replica(*zone, incarnations)).is_none());
        slots
    }

    /// How many more of its copies or shards a chunk can lose. `None` if too few are left to read it.
    #[must_use]
    pub fn margin(&self, chunk: u32, incarnations: &[Incarnation; ZONE_COUNT]) -> Option<usize> {
        (self.layout.slots(chunk).len() - self.vacant(chunk, incarnations).len()).checked_sub(self.layout.needed())
    }

    /// The lowest margin of any chunk. `None` if a chunk cannot be read.
    #[must_use]
    pub fn least_margin(&self, incarnations: &[Incarnation; ZONE_COUNT]) -> Option<usize> {
        self.ordinals().map(|chunk| self.margin(chunk, incarnations)).min().flatten()
    }

    /// The ordinals of the chunks.
    #[must_use]
    pub fn ordinals(&self) -> std::ops::Range<u32> {
        0..self.chunks.len() as u32
    }

    /// The zones that lack a copy or a shard, given their current incarnations: the inverse of the mask in B2.
    #[must_use]
    pub fn missing(&self, incarnations: &[Incarnation; ZONE_COUNT]) -> ZoneSet {
        match self.layout {
            Layout::ThreeCopies => self.chunks.iter().flat_map(|chunk| chunk.missing(incarnations).iter()).collect(),
            Layout::ErasureCoded => {
                self.ordinals().flat_map(|chunk| self.vacant(chunk, incarnations)).map(|(_, zone)| zone).collect()
            }
        }
    }
}

/// The shards follow the chunks. Their number, lengths and zones follow from the chunks, so only their locators are stored.
impl Field for BlobContent {
    fn write(&self, out: &mut Vec<u8>) {
        self.layout.write(out);
        self.frame_kind.write(out);
        self.encryption_key.write(out);
        self.chunks.write(out);
        for shard in &self.shards {
            shard.replicas.iter().flatten().next().cloned().write(out);
        }
    }

    fn read(from: &mut Bytes) -> Result<Self, Problem> {
        let layout = Field::read(from)?;
        let frame_kind = Field::read(from)?;
        let encryption_key = Field::read(from)?;
        let listed = Self { layout, frame_kind, encryption_key, chunks: Field::read(from)?, shards: Vec::new() };
        if layout == Layout::ThreeCopies {
            return Ok(listed);
        }
        // Every shard takes at least one byte. Check that before allocating the shards.
        if listed.chunks.len() * SHARDS > from.len() {
            return Err(Problem::Short);
        }
        let mut content = listed.unplaced(layout);
        if content.chunks != listed.chunks {
            return Err(Problem::Value("the chunks of an erasure-coded blob"));
        }
        for (ordinal, zone) in listed.ordinals().flat_map(|chunk| layout.slots(chunk)) {
            *content.slot_mut(ordinal, zone).ok_or(Problem::Value("a shard"))? = Field::read(from)?;
        }
        Ok(content)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Locator;
    use crate::records::BlobRecord;
    use crate::records::tests::assert_encoding;

    /// Invariant 8: these bytes are store format 3.
    #[test]
    fn an_erasure_coded_blob_keeps_its_encoding_and_has_three_shards_in_each_zone() {
        let chunk = |data_length| ChunkRecord { data_length, replicas: [None, None, None] };
        let mut content = BlobContent::replicated(FrameKind::Crc32c, vec![chunk(321), chunk(1)]).unplaced(Layout::ErasureCoded);
        let zones = |chunk| Layout::ErasureCoded.slots(chunk).into_iter().map(|(_, zone)| zone.0).collect::<Vec<_>>();
        assert_eq!([zones(0), zones(1)], [[0, 1, 2, 0, 1, 2, 0, 1, 2], [1, 2, 0, 1, 2, 0, 1, 2, 0]]);
        assert_eq!((content.shards[8].data_length, content.shards[9].data_length), (128, 64));
        assert!(content.slot_mut(0, ZoneIndex(0)).is_none(), "a late copy has no place");
        assert!(content.slot_mut(FIRST_SHARD + 9, ZoneIndex(0)).is_none(), "nor has a shard in another zone");
        let replica = Replica { incarnation: Incarnation(4), locator: Locator::new(Bytes::from_static(&[7])).unwrap() };
        *content.slot_mut(FIRST_SHARD + 9, ZoneIndex(1)).unwrap() = Some(replica);
        let record = BlobRecord { references: 1, pending_deletion: None, indexed_missing: ZoneSet::ALL, content };
        let expected = [&[1, 1, 0, 7, 2, 1, 0, 2, 0xc1, 2, 0, 1, 0][..], &[0; 9], &[1, 4, 1, 7], &[0; 8]].concat();
        assert_encoding(&record, &expected);
    }
}
