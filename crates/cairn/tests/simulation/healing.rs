//! Checks that the store heals by itself within a bounded time after the faults end: three zones vote, every blob is in three
//! zones, no zone holds an orphan (invariant 4), every copy is readable, and all catalog replicas hold the same, consistent rows.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::ListBlobs;
use cairn_catalog::embedded::keyvalue::Table;
use cairn_catalog::embedded::log::supervisor::ZonePhase;
use cairn_store::key_shares::{KeyShare, read_shares, recover};
use cairn_testkit::catalog_invariants::violations;
use cairn_testkit::sim_disk::SimDisk;
use cairn_testkit::sim_engine::SimEngine;
use cairn_types::ids::ZONE_COUNT;
use cairn_types::records::{BlobRecord, ZoneSet};
use cairn_types::{BlobId, ChunkId, Locator, SessionId, ZoneIndex};
use cairn_zone::Zone;

use crate::settings::path;
use crate::world::Process;

/// The deadline for healing, in virtual time. It covers the grace period, a session's lifetime and two sweeps many times over.
const HEAL_DEADLINE: Duration = Duration::from_secs(400);
/// The virtual time between two checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// Waits until the store is healthy. After the deadline, returns what is still wrong.
pub async fn heal(process: &Process, disk: &SimDisk, engine: &SimEngine) -> Result<(), String> {
    let end = tokio::time::Instant::now() + HEAL_DEADLINE;
    loop {
        let reason = match whole(process, engine, disk).await {
            Ok(()) => return Ok(()),
            Err(Unhealthy::Broken(reason)) => return Err(reason),
            Err(Unhealthy::NotYet(reason)) => reason,
        };
        if tokio::time::Instant::now() > end {
            return Err(format!("not healthy after {} s: {reason}; {:?}", HEAL_DEADLINE.as_secs(), process.store.status()));
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

enum Unhealthy {
    /// Background jobs may still fix this.
    NotYet(String),
    /// Waiting cannot fix this.
    Broken(String),
}

fn not_yet(reason: impl Into<String>) -> Unhealthy {
    Unhealthy::NotYet(reason.into())
}

async fn whole(process: &Process, engine: &SimEngine, disk: &SimDisk) -> Result<(), Unhealthy> {
    for zone in process.engines.log.zones() {
        let phase = zone.borrow().phase.clone();
        if phase != ZonePhase::Voting {
            return Err(not_yet(format!("a zone does not vote: {phase:?}")));
        }
    }
    let catalog = &process.engines.catalog;
    let view = catalog.zones().await.map_err(|error| not_yet(error.to_string()))?;
    if view.zones.iter().any(|zone| zone.rebuild.is_some()) {
        return Err(not_yet(format!("a zone is being rebuilt: {view:?}")));
    }
    let mut blobs: Vec<(BlobId, BlobRecord)> = Vec::new();
    let mut after = None;
    loop {
        let page = catalog.blob_page(ListBlobs { after, limit: 500 }).await.map_err(|error| not_yet(error.to_string()))?;
        blobs.extend(page.blobs);
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    let incarnations = view.incarnations();
    let mut referenced: [BTreeMap<(ChunkId, Locator), u64>; ZONE_COUNT] = Default::default();
    for (id, record) in &blobs {
        let missing = record.content.missing(&incarnations);
        if missing != ZoneSet::EMPTY || record.pending_deletion.is_some() {
            return Err(not_yet(format!("{id:?} lacks {missing:?}, pending deletion: {:?}", record.pending_deletion)));
        }
        for (ordinal, chunk) in (0..).zip(&record.content.chunks) {
            for (zone, replica) in chunk.replicas.iter().enumerate() {
                if let Some(replica) = replica {
                    referenced[zone].insert((ChunkId { blob: *id, ordinal }, replica.locator.clone()), 0);
                }
            }
        }
    }
    for (zone, referenced) in process.engines.zones().iter().zip(&mut referenced) {
        same_chunks(&**zone, referenced).await?;
    }
    same_bytes(process, &referenced).await?;
    same_rows(process, engine)?;
    key_shares(process).await?;
    leftovers(disk)
}

/// Checks that the zone holds exactly the referenced chunks, at their recorded locators.
async fn same_chunks(zone: &dyn Zone, referenced: &mut BTreeMap<(ChunkId, Locator), u64>) -> Result<(), Unhealthy> {
    let mut from = None;
    let mut found = BTreeSet::new();
    loop {
        let page = zone.enumerate(SessionId(0), from, 100).await.map_err(|error| not_yet(error.to_string()))?;
        for chunk in page.found {
            let location = (chunk.id, chunk.locator);
            match referenced.get_mut(&location) {
                Some(length) => *length = chunk.length,
                None => return Err(not_yet(format!("a zone holds the orphan {:?}", location.0))),
            }
            found.insert(location);
        }
        from = page.next;
        if from.is_none() {
            break;
        }
    }
    match referenced.keys().find(|location| !found.contains(location)) {
        Some(lost) => Err(not_yet(format!("a zone lacks the referenced chunk {:?}", lost.0))),
        None => Ok(()),
    }
}

/// Checks that all copies of each chunk are readable and equal. The workload compares what clients read with what they wrote.
async fn same_bytes(process: &Process, referenced: &[BTreeMap<(ChunkId, Locator), u64>; ZONE_COUNT]) -> Result<(), Unhealthy> {
    let mut copies: BTreeMap<ChunkId, Bytes> = BTreeMap::new();
    for (zone, referenced) in process.engines.zones().iter().zip(referenced) {
        for ((id, locator), length) in referenced {
            let length = usize::try_from(*length).unwrap_or(0);
            let read = zone.read(locator, *id, 0, length).await;
            // The scrub finds and repairs corruption eventually.
            let bytes = read.map_err(|error| not_yet(format!("cannot read a copy of {id:?}: {error}")))?;
            match copies.get(id) {
                Some(other) if *other != bytes => return Err(not_yet(format!("two copies of {id:?} differ"))),
                _ => copies.insert(*id, bytes),
            };
        }
    }
    Ok(())
}

/// Checks that every zone's catalog is consistent and has the same rows.
fn same_rows(process: &Process, engine: &SimEngine) -> Result<(), Unhealthy> {
    let mut first: Option<Vec<(u8, Bytes, Bytes)>> = None;
    for zone in process.engines.log.zones() {
        let directory = zone.borrow().directory.clone().ok_or_else(|| not_yet("a zone has no directory"))?;
        let store = engine.store(&directory.checkpoint_path()).ok_or_else(|| not_yet("a zone has no catalog"))?;
        let snapshot = store.snapshot();
        let wrong = violations(&*snapshot);
        if let Some(wrong) = wrong.first() {
            return Err(Unhealthy::Broken(format!("the catalog of {} is wrong: {wrong}", directory.path().display())));
        }
        let mut rows = Vec::new();
        for table in Table::MINIMUM..=Table::MAXIMUM {
            for row in snapshot.range(Table::new(table), Bound::Unbounded, Bound::Unbounded) {
                let (key, value) = row.map_err(|error| not_yet(error.to_string()))?;
                rows.push((table, key, value));
            }
        }
        match &first {
            // A replica may lag briefly. A real divergence persists until the deadline.
            Some(first) if *first != rows => return Err(not_yet("two zones' catalogs differ")),
            Some(_) => {}
            None => first = Some(rows),
        }
    }
    Ok(())
}

/// Checks that any two zones can reconstruct the master key (K1).
async fn key_shares(process: &Process) -> Result<(), Unhealthy> {
    let mut shares: Vec<Vec<KeyShare>> = Vec::new();
    for zone in 0..ZONE_COUNT {
        let read = read_shares(&*process.environment.disk, &path(zone)).await.map_err(|error| not_yet(error.to_string()))?;
        // An interrupted first start can leave an unused key, whose shares may be the newest.
        let of_zone = |share: &KeyShare| share.zone == ZoneIndex::ALL[zone] && share.key_id == process.store.master_key_id();
        shares.push(read.into_iter().filter_map(|(_, share)| share.ok()).filter(of_zone).collect());
    }
    for away in 0..ZONE_COUNT {
        let two: Vec<KeyShare> = (0..ZONE_COUNT).filter(|zone| *zone != away).flat_map(|zone| shares[zone].clone()).collect();
        recover(&two).map_err(|reason| not_yet(format!("cannot reconstruct the master key without zone {away}: {reason}")))?;
    }
    Ok(())
}

/// Checks that retired contents are deleted once the zone is healthy.
fn leftovers(disk: &SimDisk) -> Result<(), Unhealthy> {
    for zone in 0..ZONE_COUNT {
        if let Some((file, _)) = disk.files(&path(zone)).iter().find(|(file, _)| file.to_string_lossy().contains("retired-")) {
            return Err(not_yet(format!("{} is still there", file.display())));
        }
    }
    Ok(())
}
