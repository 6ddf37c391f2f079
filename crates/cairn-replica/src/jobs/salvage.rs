//! Keeps the garbage collector and the deletion job from deleting the only form of a chunk (B12, B14).
//!
//! A restored record can reference copies or shards that a conversion or a move has since deleted. Their replacements look like
//! orphans. After a restore, an orphan of a live blob is therefore garbage only if everything that the record references for its
//! chunk verifies. Otherwise it is kept. If its ID is unique (S8), the chunk is written again as soon as enough of it has been
//! found. An orphan with an older ID may be from another history, so only [`crate::recovery`] uses it, after a proof (B13).
//!
//! Without a restore, an orphan is kept while its chunk is not safe without it, and only [`crate::recovery`] uses it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use cairn_mutation::{Rule, holds};
use cairn_types::{ChunkId, Incarnation, ZoneIndex};
use cairn_zone::Found;

use crate::catalog_port::{AddLocators, Blob, Layout, MoveLocator, PortResult, Replica, ZoneSet};
use crate::data_path::copy::{self, CopyError};
use crate::data_path::rewrite::Spread;
use crate::redundancy::{Condition, Losses};
use crate::replicator::Replicator;

/// The most chunks whose orphans are remembered. The lowest IDs stay, so that each sweep recovers at least this many.
const CHUNKS_MAX: usize = 100_000;

/// The most orphans that are remembered for one copy or shard. Several histories may have left one.
const ORPHANS_PER_SLOT_MAX: usize = 3;

/// One orphan for each stored ordinal and zone of a chunk.
pub(crate) type Orphans = BTreeMap<(u32, ZoneIndex), Replica>;
/// The orphans of one chunk, by stored ordinal and zone, in the order in which they were found.
pub(crate) type Kept = BTreeMap<(u32, ZoneIndex), Vec<Replica>>;

/// The orphans of chunks that are not recovered yet.
#[derive(Default)]
pub(crate) struct Salvage(parking_lot::Mutex<BTreeMap<ChunkId, Kept>>);

impl Salvage {
    /// Removes the orphans that must be kept from `orphans`. Returns the number of chunks that were recovered.
    pub async fn exclude_needed_orphans(
        &self,
        replicator: &Arc<Replicator>,
        zone: ZoneIndex,
        incarnation: Incarnation,
        orphans: &mut Vec<Found>,
        is_restored: bool,
    ) -> PortResult<u64> {
        let chunk_of = |found: &Found| ChunkId { ordinal: Layout::of_stored(found.id.ordinal).1, ..found.id };
        let mut needed = BTreeSet::new();
        let mut recovered = 0;
        for id in orphans.iter().map(chunk_of).collect::<BTreeSet<_>>() {
            let blob = replicator.catalog.blob(id.blob).await?;
            let Some(blob) = blob.filter(|blob| !blob.pending_deletion && blob.content.ordinals().contains(&id.ordinal)) else {
                self.0.lock().remove(&id);
                continue;
            };
            let good = if is_restored { verified(replicator, &blob, id.ordinal).await } else { None };
            let is_intact = |good: &Blob| good.content.vacant(id.ordinal, &replicator.incarnations()).is_empty();
            let is_garbage = if is_restored {
                good.as_ref().is_some_and(is_intact)
            } else {
                !holds(Rule::B14Orphans) || replicator.is_safe_elsewhere(id).await?
            };
            if is_garbage {
                self.0.lock().remove(&id);
                continue;
            }
            needed.insert(id);
            let of_chunk = orphans.iter().filter(|found| chunk_of(found) == id);
            let listed =
                of_chunk.map(|found| ((found.id.ordinal, zone), Replica { incarnation, locator: found.locator.clone() }));
            let latest = self.remember(id, listed);
            let Some(good) = good else { continue };
            let is_proved = id.blob.is_unique() || !holds(Rule::B13);
            let usable = if is_proved { latest } else { Orphans::new() };
            if recover(replicator, &blob, good, id.ordinal, &usable).await? {
                self.0.lock().remove(&id);
                recovered += 1;
            } else if !is_proved {
                // Record the loss, because the job `recovery` examines only the versions whose chunks are known losses.
                replicator.record_if_lost(id).await?;
            }
        }
        orphans.retain(|found| !needed.contains(&chunk_of(found)));
        Ok(recovered)
    }

    /// The orphans that are kept for a chunk.
    pub fn of(&self, id: ChunkId) -> Kept {
        self.0.lock().get(&id).cloned().unwrap_or_default()
    }

    /// The number of chunks whose orphans are kept.
    pub fn count(&self) -> usize {
        self.0.lock().len()
    }

    /// Returns the latest orphan of each of the chunk's copies and shards that were found so far.
    fn remember(&self, id: ChunkId, found: impl Iterator<Item = ((u32, ZoneIndex), Replica)>) -> Orphans {
        let mut chunks = self.0.lock();
        let all = chunks.entry(id).or_default();
        for (slot, replica) in found {
            let kept = all.entry(slot).or_default();
            if !kept.contains(&replica) {
                kept.push(replica);
            }
            if kept.len() > ORPHANS_PER_SLOT_MAX {
                kept.remove(0);
            }
        }
        let latest = all.iter().filter_map(|(slot, kept)| Some((*slot, kept.last()?.clone()))).collect();
        if chunks.len() > CHUNKS_MAX {
            chunks.pop_last();
        }
        latest
    }
}

/// Whether a zone may delete the copies or shards that a conversion replaced (B14). Each zone reads its own part of the new form,
/// so a healthy chunk is read only once. A chunk that is lost in the new form is first written again from the old one.
pub(super) async fn may_delete_replaced(
    replicator: &Arc<Replicator>,
    replaced: &Blob,
    zone: ZoneIndex,
    losses: &Losses,
) -> PortResult<bool> {
    let Some(blob) = replicator.catalog.blob(replaced.id.original()).await?.filter(|blob| !blob.pending_deletion) else {
        return Ok(true);
    };
    let mut may_delete = true;
    for chunk in blob.content.ordinals() {
        let id = blob.chunk_id(chunk);
        let condition = replicator.condition(&blob, chunk, losses);
        let is_intact =
            condition == Condition::Healthy && replicator.check_copies(&blob, chunk, ZoneSet::EMPTY.with(zone)).await?;
        if is_intact || replicator.is_safe_elsewhere(id).await? {
            continue;
        }
        if replicator.forget_if_settled(id).await? {
            // The chunk is readable, but would not survive another loss. So the old form stays until repair has caught up.
            may_delete = false;
            continue;
        }
        let is_recovered = recover_from_replaced(replicator, &blob, replaced, chunk).await?;
        // An accepted loss is no exception: the old form may be intact, and only waiting for zones that take writes.
        may_delete &= is_recovered || condition == Condition::Unneeded;
    }
    Ok(may_delete)
}

/// Writes a lost chunk again from the form that a conversion replaced. Returns whether the chunk is readable afterwards.
async fn recover_from_replaced(replicator: &Arc<Replicator>, blob: &Blob, replaced: &Blob, chunk: u32) -> PortResult<bool> {
    let mut old_form = Orphans::new();
    for (ordinal, zone) in replaced.content.layout.slots(chunk) {
        if let Some(replica) = replaced.content.replica(ordinal, zone) {
            old_form.insert((ordinal, zone), replica.clone());
        }
    }
    let writable_zones = ZoneIndex::ALL.into_iter().filter(|zone| replicator.zones.takes_writes(*zone)).count();
    if writable_zones < Layout::ThreeCopies.write_quorum() {
        return Ok(false);
    }
    let intact = replicator.intact(blob, chunk).await;
    if !recover(replicator, blob, intact, chunk, &old_form).await? {
        return Ok(false);
    }
    replicator.forget_if_settled(blob.chunk_id(chunk)).await
}

/// The blob without this chunk's missing and corrupt locators. `None` if a zone does not respond.
async fn verified(replicator: &Replicator, blob: &Blob, chunk: u32) -> Option<Blob> {
    let mut good = blob.clone();
    for (ordinal, zone) in blob.content.layout.slots(chunk) {
        let stored = blob.chunk(ordinal)?;
        let read = match blob.content.replica(ordinal, zone).filter(|replica| replicator.is_source(zone, replica)) {
            Some(replica) => copy::read_stored(&replicator.zones, zone, replica, blob, ordinal, stored).await,
            // A slot without a usable copy is cleared like a corrupt one.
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

/// Reads a chunk from the locators in `good` and those that were found, in either layout.
pub(crate) async fn read_with(replicator: &Arc<Replicator>, good: &Blob, chunk: u32, found: &Orphans) -> Option<Vec<Bytes>> {
    for layout in [Layout::ThreeCopies, Layout::ErasureCoded] {
        let mut content = if layout == good.content.layout { good.content.clone() } else { good.content.unplaced(layout) };
        for ((ordinal, zone), replica) in found {
            if let Some(slot) = content.slot_mut(*ordinal, *zone) {
                slot.get_or_insert_with(|| replica.clone());
            }
        }
        if let Ok(data) = replicator.read_chunk(&Blob { content, ..*good }, chunk, &mut Vec::new()).await {
            return Some(data);
        }
    }
    None
}

async fn recover(replicator: &Arc<Replicator>, blob: &Blob, good: Blob, chunk: u32, found: &Orphans) -> PortResult<bool> {
    let Some(data) = read_with(replicator, &good, chunk, found).await else { return Ok(false) };
    write_again(replicator, blob, good, chunk, data).await
}

/// Writes what `good` lacks of a chunk, and registers it in place of the stale locators (B4). Returns whether that succeeded.
/// If a zone is offline or full, what the others accepted is still registered where it makes the chunk readable.
pub(crate) async fn write_again(
    replicator: &Replicator,
    blob: &Blob,
    mut good: Blob,
    chunk: u32,
    data: Vec<Bytes>,
) -> PortResult<bool> {
    let Some(session) = replicator.session().filter(|session| session.is_open()) else { return Ok(false) };
    let is_readable = |Blob { content, .. }: &Blob| {
        let held = content.layout.slots(chunk).into_iter().filter_map(|(ordinal, zone)| content.replica(ordinal, zone));
        held.count() >= content.layout.needed()
    };
    let was_readable = is_readable(&good);
    let is_filled = replicator.fill(session.id(), &mut good, (chunk, data), Spread::Preferred).await.is_ok();
    let new = good.content.without(&blob.content);
    let has_become_readable = !was_readable && is_readable(&good);
    if !is_filled && !has_become_readable {
        replicator.discard(blob.id, &new);
        return Ok(false);
    }
    let mut moves = Vec::new();
    let mut additions = Vec::new();
    for (ordinal, zone, to) in new.replicas() {
        match blob.content.replica(ordinal, zone).filter(|from| from.incarnation == to.incarnation) {
            Some(from) => moves.push(MoveLocator { chunk: blob.chunk_id(ordinal), zone, from: from.clone(), to: to.clone() }),
            None => additions.push(AddLocators { blob: blob.id, zone, replicas: vec![(ordinal, to.clone())] }),
        }
    }
    // What is refused becomes an orphan, and the next sweep checks the chunk again.
    let are_moved = replicator.catalog.move_locators(session.id(), moves.clone()).await?;
    for (MoveLocator { chunk, zone, from, .. }, _) in moves.into_iter().zip(&are_moved).filter(|(_, is_moved)| **is_moved) {
        replicator.queue_delete(zone, from, chunk);
    }
    replicator.catalog.add_locators(session.id(), additions).await?;
    Ok(is_filled && !are_moved.contains(&false))
}
