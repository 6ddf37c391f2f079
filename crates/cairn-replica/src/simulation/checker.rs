//! Checks the invariants. It knows the acknowledged writes and the injected faults, inspects zones and tables directly, and
//! relies on no code under test.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use cairn_testkit::catalog_invariants::violations;
use cairn_types::records::{BlobRecord, ChunkRecord};
use cairn_types::{BlobId, Locator, ZoneIndex};

use super::catalog::SimCatalog;
use super::zone::{SimZone, parse, volume_of};
use crate::catalog_port::Blob;
use crate::volume_index::key;

/// Whether an object must exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Expected {
    /// Its write was not acknowledged, so it may or may not exist.
    Unacknowledged,
    /// Its write was acknowledged, so it must exist.
    Present,
    /// A delete was sent, so it may or may not exist.
    Deleting,
}

/// The bytes of an object.
pub(super) fn body(content: u64, length: usize) -> Bytes {
    let mut state = content.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1;
    (0..length)
        .map(|_| {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            (state >> 32) as u8
        })
        .collect::<Vec<_>>()
        .into()
}

#[derive(Default)]
pub(super) struct Ledger {
    /// Maps each object to its content seed, length and expectation.
    pub objects: BTreeMap<u64, (u64, usize, Expected)>,
    pub problems: Vec<String>,
    pub acknowledged: u64,
    pub read: u64,
}

impl Ledger {
    /// The objects that must exist.
    pub fn present(&self) -> Vec<u64> {
        self.objects.iter().filter(|(_, (_, _, expected))| *expected == Expected::Present).map(|(id, _)| *id).collect()
    }

    pub fn problem(&mut self, text: String) {
        if self.problems.len() < 5 {
            self.problems.push(text);
        }
    }
}

/// Whether the locator belongs to the zone's current incarnation.
fn is_current_incarnation(zone: &SimZone, locator: &Locator) -> bool {
    parse(locator).0 == zone.state.lock().incarnation
}

/// Whether the zone holds a good copy at the locator.
fn is_intact(zone: &SimZone, locator: &Locator) -> bool {
    let (incarnation, serial) = parse(locator);
    let state = zone.state.lock();
    incarnation == state.incarnation && state.chunks.get(&serial).is_some_and(|stored| !stored.corrupt)
}

/// Whether an injected fault has corrupted the copy.
fn is_corrupt(zone: &SimZone, locator: &Locator) -> bool {
    let (_, serial) = parse(locator);
    zone.state.lock().chunks.get(&serial).is_some_and(|stored| stored.corrupt)
}

/// Whether the copy was lost by a volume that is still quarantined.
fn is_lost_in_quarantine(zone: &SimZone, locator: &Locator) -> bool {
    let (_, serial) = parse(locator);
    let state = zone.state.lock();
    state.lost_copies.contains(&serial) && state.quarantined_volumes.contains(&volume_of(serial))
}

/// The lowest number of good copies of any of the blob's chunks, ignoring the zone `except`. Five shards count as one copy, and
/// all nine as three.
fn least_copies(zones: &[SimZone; 3], row: &BlobRecord, except: Option<ZoneIndex>) -> usize {
    let good = |stored: &ChunkRecord| {
        let others = ZoneIndex::ALL.into_iter().filter(|zone| Some(*zone) != except);
        others
            .filter(|zone| stored.replicas[zone.get()].as_ref().is_some_and(|at| is_intact(&zones[zone.get()], &at.locator)))
            .count()
    };
    let of_shards = row.content.shards.chunks(9).map(|shards| shards.iter().map(good).sum::<usize>().saturating_sub(3) / 2);
    of_shards.min().or_else(|| row.content.chunks.iter().map(good).min()).unwrap_or(3)
}

/// Whether a fault may destroy all copies in this zone. Cairn promises to survive the loss of only one zone at a time.
pub(super) fn may_lose(zones: &[SimZone; 3], catalog: &SimCatalog, zone: ZoneIndex) -> bool {
    catalog.blobs().values().all(|row| least_copies(zones, row, Some(zone)) >= 1)
}

/// Whether a fault may corrupt this blob's copy in this zone. The blob must be committed.
pub(super) fn may_corrupt(zones: &[SimZone; 3], catalog: &SimCatalog, zone: ZoneIndex, blob: BlobId) -> bool {
    catalog.blobs().get(&blob).is_some_and(|row| least_copies(zones, row, Some(zone)) >= 1)
}

/// Checks invariant 1 at commit time: each chunk has two copies, counting those that injected faults destroyed.
pub(super) fn check_commit(zones: &[SimZone; 3], catalog: &SimCatalog, ledger: &mut Ledger, blobs: &[Arc<Blob>]) {
    let incarnations = catalog.zones().incarnations();
    for blob in blobs {
        for chunk in &blob.content.chunks {
            let copies = ZoneIndex::ALL
                .into_iter()
                .filter(|zone| {
                    chunk.replicas[zone.get()].as_ref().is_some_and(|replica| {
                        let has_lost_data = replica.incarnation.0 < zones[zone.get()].state.lock().incarnation;
                        // A zone that was just lost, before the catalog knows of it, is the one loss that is allowed.
                        let unknown_loss = has_lost_data && incarnations[zone.get()] == replica.incarnation;
                        is_intact(&zones[zone.get()], &replica.locator)
                            || is_corrupt(&zones[zone.get()], &replica.locator)
                            || is_lost_in_quarantine(&zones[zone.get()], &replica.locator)
                            || unknown_loss
                    })
                })
                .count();
            if copies < 2 {
                ledger.problem(format!("blob {:?} was committed with a chunk in {copies} zones", blob.id));
            }
        }
    }
}

/// Checks invariants 4 and 5, which hold at all times.
pub(super) fn check(zones: &[SimZone; 3], catalog: &SimCatalog, ledger: &mut Ledger) {
    let blobs = catalog.blobs();
    let view = catalog.zones();
    for (id, row) in blobs.iter().filter(|(_, row)| row.pending_deletion.is_none()) {
        let unindexed = row.content.missing(&view.incarnations()).difference(row.indexed_missing);
        // A rebuild cursor covers the blobs that it has not passed yet.
        if unindexed.iter().any(|zone| view.zones[zone.get()].rebuild.as_ref().is_none_or(|cursor| cursor.next > *id)) {
            ledger.problem(format!("blob {id:?} lacks a copy and is not in the index"));
        }
    }
    for id in unindexed_blobs(catalog) {
        ledger.problem(format!("blob {id:?} has a copy that the index by volume lacks"));
    }
    let referenced: BTreeSet<BlobId> = catalog.objects().into_values().flatten().collect();
    for id in referenced {
        let Some(row) = blobs.get(&id) else {
            ledger.problem(format!("blob {id:?} is referenced and has no record"));
            continue;
        };
        for (ordinal, chunk) in row.content.stored() {
            for (zone, replica) in ZoneIndex::ALL.into_iter().zip(&chunk.replicas) {
                let Some(replica) = replica else { continue };
                let zone = &zones[zone.get()];
                let excused = !is_current_incarnation(zone, &replica.locator)
                    || is_corrupt(zone, &replica.locator)
                    || is_lost_in_quarantine(zone, &replica.locator);
                if !excused && !is_intact(zone, &replica.locator) {
                    ledger.problem(format!("chunk {id:?}.{ordinal} is referenced at {replica:?} but missing"));
                }
            }
        }
        if least_copies(zones, row, None) == 0 {
            ledger.problem(format!("blob {id:?} has a chunk without any copy"));
        }
    }
}

/// Checks the state after a quiet period: every chunk has three copies, and the zones hold nothing else.
pub(super) fn check_quiet(zones: &[SimZone; 3], catalog: &SimCatalog, ledger: &mut Ledger) {
    for violation in violations(&*catalog.state.machine().snapshot().unwrap()) {
        ledger.problem(violation);
    }
    let mut referenced: [BTreeSet<u64>; 3] = Default::default();
    for (id, row) in &catalog.blobs() {
        if row.pending_deletion.is_some() {
            ledger.problem(format!("blob {id:?} is still pending deletion"));
        }
        if least_copies(zones, row, None) < 3 {
            ledger.problem(format!("blob {id:?} was not brought back to three zones"));
        }
        for (_, chunk) in row.content.stored() {
            for (replica, referenced) in chunk.replicas.iter().zip(&mut referenced) {
                referenced.extend(replica.as_ref().map(|replica| parse(&replica.locator).1));
            }
        }
    }
    for (index, (zone, referenced)) in zones.iter().zip(&referenced).enumerate() {
        let stored: BTreeSet<u64> = zone.state.lock().chunks.keys().copied().collect();
        if !zone.state.lock().quarantined_volumes.is_empty() {
            ledger.problem(format!("volumes of zone {index} are still quarantined"));
        }
        let garbage = stored.difference(referenced).count();
        if garbage > 0 {
            ledger.problem(format!("zone {index} holds {garbage} unreferenced chunks"));
        }
    }
    let objects = catalog.objects();
    for object in ledger.present() {
        if !objects.contains_key(&object) {
            ledger.problem(format!("object {object} was acknowledged and is missing"));
        }
    }
}

/// The live blobs that the index by volume covers, and that have a current copy without an entry (B8).
pub(super) fn unindexed_blobs(catalog: &SimCatalog) -> Vec<BlobId> {
    let (indexed, keys) = catalog.volume_index();
    let incarnations = catalog.zones().incarnations();
    let is_indexed = |id: BlobId, row: &BlobRecord| {
        let copies =
            row.content.stored().flat_map(|(_, chunk)| ZoneIndex::ALL.map(|zone| (zone, chunk.replica(zone, &incarnations))));
        let mut copies = copies.filter_map(|(zone, replica)| Some((zone, replica?)));
        copies.all(|(zone, replica)| keys.contains(&key(id, zone, replica.incarnation, volume_of(parse(&replica.locator).1))))
    };
    let blobs = catalog.blobs().into_iter().filter(|(id, row)| indexed.contains(*id) && row.pending_deletion.is_none());
    blobs.filter(|(id, row)| !is_indexed(*id, row)).map(|(id, _)| id).collect()
}
