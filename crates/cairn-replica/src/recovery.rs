//! Finds copies of unreadable chunks by their IDs, and adopts them after the caller has proved their data (B13).
//!
//! The copies are in retired contents, or are orphans that the garbage collector has kept. Another history may have written them
//! for other data, so nothing here uses the chunk cache or reports corruption.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use cairn_types::ids::ZONE_COUNT;
use cairn_types::{ChunkId, Incarnation, ZoneIndex};

use crate::catalog_port::{AddLocators, Blob, Layout, MoveLocator, PortResult, Replica};
use crate::data_path::copy;
use crate::data_path::rewrite::contents_of;
use crate::jobs::salvage;
use crate::replicator::Replicator;

/// The most combinations of contents that are tried for one body.
const SELECTIONS_MAX: usize = 128;

/// A copy or shard that has the ID of a chunk.
#[derive(Debug, Clone)]
pub struct Candidate {
    slot: (u32, ZoneIndex),
    /// The name of its retired contents. Orphans that may come from different histories have different names too.
    contents: String,
    is_orphan: bool,
    replica: Replica,
}

/// See [`Replicator::candidates_signature`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CandidatesSignature {
    retired: [Option<u64>; ZONE_COUNT],
    chunks_with_orphans: usize,
}

/// For each zone, the contents that candidates are taken from. `None` takes from any, and an empty name from none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Selection([Option<String>; ZONE_COUNT]);

impl Selection {
    /// The selections that are worth trying for these candidates, the widest first.
    pub fn all<'a>(candidates: impl IntoIterator<Item = &'a Candidate>) -> Vec<Self> {
        let mut names: [BTreeSet<&str>; ZONE_COUNT] = Default::default();
        for candidate in candidates {
            names[candidate.slot.1.get()].insert(&candidate.contents);
        }
        let mut all = vec![Self::default()];
        for (zone, names) in names.iter().enumerate().filter(|(_, names)| !names.is_empty()) {
            let mut choices = vec![None];
            if names.len() > 1 {
                choices.extend(names.iter().map(|name| Some((*name).to_owned())));
            }
            choices.push(Some(String::new()));
            let with = |earlier: &Self, choice: &Option<String>| {
                let mut selection = earlier.clone();
                selection.0[zone].clone_from(choice);
                selection
            };
            all = all.iter().flat_map(|earlier| choices.iter().map(|choice| with(earlier, choice))).collect();
        }
        // Drop the last selection, which takes no candidate from any zone.
        all.pop();
        all.truncate(SELECTIONS_MAX);
        all
    }

    fn takes(&self, candidate: &Candidate) -> bool {
        self.0[candidate.slot.1.get()].as_ref().is_none_or(|name| *name == candidate.contents)
    }
}

impl Replicator {
    /// Changes when the set of candidates may have changed. `None` if there are none for any chunk.
    #[must_use]
    pub fn candidates_signature(&self) -> Option<CandidatesSignature> {
        let retired = ZoneIndex::ALL.map(|zone| self.zones.retired(zone)?.signature());
        let signature = CandidatesSignature { retired, chunks_with_orphans: self.salvage.count() };
        if signature == CandidatesSignature::default() { None } else { Some(signature) }
    }

    /// The copies and shards with this chunk's ID, in both layouts.
    pub async fn candidates(&self, id: ChunkId) -> Vec<Candidate> {
        let mut found = Vec::new();
        for (slot, orphans) in self.salvage.of(id) {
            let (ordinal, _) = slot;
            let (layout, _) = Layout::of_stored(ordinal);
            for (number, replica) in orphans.into_iter().enumerate() {
                let contents = format!("orphan {number} of {layout:?}");
                found.push(Candidate { slot, contents, is_orphan: true, replica });
            }
        }
        for slot in [Layout::ThreeCopies, Layout::ErasureCoded].into_iter().flat_map(|layout| layout.slots(id.ordinal)) {
            let (ordinal, zone) = slot;
            let Some(retired) = self.zones.retired(zone) else { continue };
            for copy in retired.find(ChunkId { ordinal, ..id }).await.unwrap_or_default() {
                // Another history's incarnation can have any number. Incarnation 0 is never current.
                let replica = Replica { incarnation: Incarnation(0), locator: copy.locator };
                found.push(Candidate { slot, contents: copy.contents, is_orphan: false, replica });
            }
        }
        found
    }

    /// The data of a chunk by its record.
    pub async fn read_recorded(self: &Arc<Self>, blob: &Blob, chunk: u32) -> Option<Vec<Bytes>> {
        self.read_chunk(blob, chunk, &mut Vec::new()).await.ok()
    }

    /// Reads a chunk from the selected candidates and its intact recorded shards. The caller must still prove that the data is
    /// right.
    pub async fn read_candidates(
        self: &Arc<Self>,
        blob: &Blob,
        chunk: u32,
        candidates: &[Candidate],
        selection: &Selection,
    ) -> Option<Vec<Bytes>> {
        let mut found = BTreeMap::new();
        for candidate in candidates.iter().filter(|candidate| selection.takes(candidate)) {
            let (ordinal, zone) = candidate.slot;
            if !found.contains_key(&candidate.slot) && self.read_slot(blob, ordinal, zone, &candidate.replica).await.is_some() {
                found.insert(candidate.slot, candidate.replica.clone());
            }
        }
        salvage::read_with(self, &self.intact(blob, chunk).await, chunk, &found).await
    }

    /// The verified data of one copy or shard, in either layout.
    async fn read_slot(&self, blob: &Blob, ordinal: u32, zone: ZoneIndex, replica: &Replica) -> Option<Vec<u8>> {
        let (layout, chunk) = Layout::of_stored(ordinal);
        let length = blob.content.chunks.get(chunk as usize)?.data_length;
        let length = if layout == Layout::ErasureCoded { cairn_erasure::shard_length(length) } else { length };
        let shape = blob.shape_of(length.into()).ok()?;
        let (_, data) = copy::read_span(&self.zones, zone, replica, blob.chunk_id(ordinal), shape, &shape.whole()).await.ok()?;
        Some(data.concat())
    }

    /// The blob without those locators of a chunk that cannot be read now.
    pub(crate) async fn intact(&self, blob: &Blob, chunk: u32) -> Blob {
        let mut intact = blob.clone();
        for (ordinal, zone) in blob.content.layout.slots(chunk) {
            let Some(replica) = blob.content.replica(ordinal, zone) else { continue };
            let is_readable = self.read_slot(blob, ordinal, zone, replica).await.is_some();
            if !is_readable && let Some(slot) = intact.content.slot_mut(ordinal, zone) {
                *slot = None;
            }
        }
        intact
    }

    /// The first retired candidate for a copy or shard that has the expected data.
    async fn find_retired_match(
        &self,
        blob: &Blob,
        ordinal: u32,
        zone: ZoneIndex,
        candidates: &[Candidate],
        expected: &[Bytes],
    ) -> Option<Replica> {
        for candidate in candidates {
            if candidate.slot != (ordinal, zone) || candidate.is_orphan {
                continue;
            }
            let data = self.read_slot(blob, ordinal, zone, &candidate.replica).await;
            if data == Some(expected.concat()) {
                return Some(candidate.replica.clone());
            }
        }
        None
    }

    /// Makes a chunk readable, given its proved data. Retired candidates that match the data are recorded, which needs no space.
    /// If they do not suffice, the chunk is written again. Returns whether it is readable now.
    pub async fn adopt(
        self: &Arc<Self>,
        blob: &Blob,
        chunk: u32,
        candidates: &[Candidate],
        data: Vec<Bytes>,
    ) -> PortResult<bool> {
        let Some(session) = self.session().filter(|session| session.is_open()) else { return Ok(false) };
        let layout = blob.content.layout;
        let intact = self.intact(blob, chunk).await;
        let mut moves = Vec::new();
        let mut additions = Vec::new();
        let mut readable = 0;
        let contents = contents_of(layout, &data).unwrap_or_default();
        for ((ordinal, zone), expected) in layout.slots(chunk).into_iter().zip(contents) {
            if intact.content.replica(ordinal, zone).is_some() {
                readable += 1;
                continue;
            }
            let Some(to) = self.find_retired_match(blob, ordinal, zone, candidates, &expected).await else { continue };
            match blob.content.replica(ordinal, zone) {
                Some(from) if !self.is_retired(zone, from) => {
                    moves.push(MoveLocator { chunk: blob.chunk_id(ordinal), zone, from: from.clone(), to });
                }
                _ => additions.push(AddLocators { blob: blob.id, zone, replicas: vec![(ordinal, to)] }),
            }
            readable += 1;
        }
        if readable >= layout.needed() {
            if !moves.is_empty() {
                self.catalog.move_locators(session.id(), moves).await?;
            }
            self.catalog.add_locators(session.id(), additions).await?;
        } else {
            salvage::write_again(self, blob, intact, chunk, data).await?;
        }
        self.forget_if_settled(blob.chunk_id(chunk)).await
    }
}

#[cfg(test)]
mod tests {
    use cairn_types::Locator;

    use super::*;

    #[test]
    fn b13_every_combination_of_contents_is_tried_once() {
        let replica = Replica { incarnation: Incarnation(0), locator: Locator::new(Bytes::new()).unwrap() };
        let found = [(0, "retired-1-0"), (0, "diverged-2-0"), (2, "retired-1-0")].map(|(zone, name)| Candidate {
            slot: (0, ZoneIndex(zone)),
            contents: name.to_owned(),
            is_orphan: false,
            replica: replica.clone(),
        });
        let taken = |selection: &Selection| found.each_ref().map(|candidate| u8::from(selection.takes(candidate)));
        let tried: Vec<_> = Selection::all(&found).iter().map(taken).collect();
        assert_eq!(tried, [[1, 1, 1], [1, 1, 0], [0, 1, 1], [0, 1, 0], [1, 0, 1], [1, 0, 0], [0, 0, 1]]);
        assert_eq!(Selection::all([]), []);
    }
}
