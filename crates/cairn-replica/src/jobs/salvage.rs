//! Keeps the garbage collector from deleting the only form of a chunk after a catalog restore (B12).
//!
//! A restored record can reference copies or shards that a conversion or a move has since deleted. Their replacements look like
//! orphans. An orphan of a live blob is therefore garbage only if everything that the record references for its chunk verifies.
//! Otherwise it is kept, and the chunk is written again as soon as enough of it has been found.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cairn_types::{ChunkId, Incarnation, ZoneIndex};
use cairn_zone::Found;

use crate::catalog_port::{AddLocators, Blob, Layout, MoveLocator, PortResult, Replica};
use crate::data_path::copy::{self, CopyError};
use crate::data_path::rewrite::Spread;
use crate::replicator::Replicator;

/// The most chunks whose orphans are remembered. The lowest IDs stay, so that each sweep recovers at least this many.
const CHUNKS_MAX: usize = 100_000;

/// The orphans of one chunk, by stored ordinal and zone.
type Orphans = BTreeMap<(u32, ZoneIndex), Replica>;

/// The orphans of chunks that are not recovered yet.
#[derive(Default)]
pub(super) struct Salvage(parking_lot::Mutex<BTreeMap<ChunkId, Orphans>>);

impl Salvage {
    /// Removes the orphans that must be kept from `orphans`. Returns the number of chunks that were recovered.
    pub async fn keep_needed(
        &self,
        replicator: &Arc<Replicator>,
        (zone, incarnation): (ZoneIndex, Incarnation),
        orphans: &mut Vec<Found>,
    ) -> PortResult<u64> {
        let chunk_of = |found: &Found| ChunkId { ordinal: Layout::of_stored(found.id.ordinal).1, ..found.id };
        let (mut needed, mut recovered) = (BTreeSet::new(), 0);
        for id in orphans.iter().map(chunk_of).collect::<BTreeSet<_>>() {
            let blob = replicator.catalog.blob(id.blob).await?;
            let Some(blob) = blob.filter(|blob| !blob.pending_deletion && blob.content.ordinals().contains(&id.ordinal)) else {
                self.0.lock().remove(&id);
                continue;
            };
            let good = verified(replicator, &blob, id.ordinal).await;
            if good.as_ref().is_some_and(|good| good.content.vacant(id.ordinal, &replicator.incarnations()).is_empty()) {
                self.0.lock().remove(&id);
                continue;
            }
            needed.insert(id);
            let of_chunk = orphans.iter().filter(|found| chunk_of(found) == id);
            let found = of_chunk.map(|found| ((found.id.ordinal, zone), Replica { incarnation, locator: found.locator.clone() }));
            let found = self.remember(id, found);
            if let Some(good) = good
                && recover(replicator, &blob, good, id.ordinal, found).await?
            {
                self.0.lock().remove(&id);
                recovered += 1;
            }
        }
        orphans.retain(|found| !needed.contains(&chunk_of(found)));
        Ok(recovered)
    }

    /// Returns everything that was found for the chunk so far.
    fn remember(&self, id: ChunkId, found: impl Iterator<Item = ((u32, ZoneIndex), Replica)>) -> Orphans {
        let mut chunks = self.0.lock();
        let all = chunks.entry(id).or_default();
        all.extend(found);
        let all = all.clone();
        if chunks.len() > CHUNKS_MAX {
            chunks.pop_last();
        }
        all
    }
}

/// The blob without this chunk's missing and corrupt locators. `None` if a zone does not respond.
async fn verified(replicator: &Replicator, blob: &Blob, chunk: u32) -> Option<Blob> {
    let mut good = blob.clone();
    for (ordinal, zone) in blob.content.layout.slots(chunk) {
        let stored = blob.chunk(ordinal)?;
        let read = match stored.replica(zone, &replicator.incarnations()) {
            Some(replica) => copy::read_stored(&replicator.zones, zone, replica, blob, ordinal, stored).await,
            None => Err(CopyError::Corrupt(String::new())),
        };
        match read {
            Ok(_) => {}
            Err(CopyError::Corrupt(_)) => *good.content.slot_mut(ordinal, zone)? = None,
            Err(_) => return None,
        }
    }
    Some(good)
}

/// Writes what `good` lacks of a chunk, and registers it in place of the stale locators (B4). Returns whether that succeeded.
async fn recover(replicator: &Arc<Replicator>, blob: &Blob, mut good: Blob, chunk: u32, found: Orphans) -> PortResult<bool> {
    let Some(session) = replicator.session().filter(|session| session.is_open()) else { return Ok(false) };
    let mut data = None;
    for layout in [Layout::ThreeCopies, Layout::ErasureCoded] {
        let mut content = if layout == good.content.layout { good.content.clone() } else { good.content.unplaced(layout) };
        for ((ordinal, zone), replica) in &found {
            content.slot_mut(*ordinal, *zone).map(|slot| slot.get_or_insert_with(|| replica.clone()));
        }
        if data.is_none() && content.margin(chunk, &replicator.incarnations()).is_some() {
            data = replicator.read_chunk(&Blob { content, ..good }, chunk, &mut Vec::new()).await.ok();
        }
    }
    let Some(data) = data else { return Ok(false) };
    let is_filled = replicator.fill(session.id(), &mut good, (chunk, data), Spread::Preferred).await.is_ok();
    let new = good.content.without(&blob.content);
    if !is_filled {
        replicator.discard(blob.id, &new);
        return Ok(false);
    }
    let (mut moves, mut additions) = (Vec::new(), Vec::new());
    for (ordinal, zone, to) in new.replicas() {
        match blob.content.replica(ordinal, zone).filter(|from| from.incarnation == to.incarnation) {
            Some(from) => moves.push(MoveLocator { chunk: blob.chunk_id(ordinal), zone, from: from.clone(), to: to.clone() }),
            None => additions.push(AddLocators { blob: blob.id, zone, replicas: vec![(ordinal, to.clone())] }),
        }
    }
    // What is refused becomes an orphan, and the next sweep checks the chunk again.
    let are_moved = replicator.catalog.move_locators(session.id(), moves).await?;
    replicator.catalog.add_locators(session.id(), additions).await?;
    Ok(!are_moved.contains(&false))
}
