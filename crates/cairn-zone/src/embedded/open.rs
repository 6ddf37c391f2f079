//! Opens a zone's segments in three steps: inspect, decide, repair.
//!
//! Nothing is changed until the zone is known to be usable. Then invalid tails are truncated, data that may not have reached the
//! disk is rewritten and synced, and segments without an index get one. A crash can interrupt any step, and the next open repeats
//! it. Writing continues in a new generation, whose base position makes the decision final.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use cairn_disk::{Environment, File};
use cairn_types::{Incarnation, StoreId, ZoneIndex};

use super::format::summary::Summary;
use super::format::{BLOCK_BYTES, SegmentHeader, SegmentState};
use super::inspect::{Candidate, Content, Inspected, inspect_all, names};
use super::recovery::{Kept, Recovered, recover};
use super::scan::read_intact;
use super::segment::{Check, Index, Segment, SegmentStatus, Table};
use super::settings::Settings;
use super::shared::{DirectoryId, Owner, Pool, Presence, Shared, directory_id, file_name, is_full};
use super::{Corruption, OpenError, Progress, index_file, summary};

/// No real zone reaches this generation or position. A higher value was not written by Cairn, and counting on from it could wrap
/// to 0.
const COUNT_MAX: u64 = u64::MAX / 2;
/// The same limit for file numbers.
const SLOT_MAX: u32 = u32::MAX / 2;

/// The most file numbers that are left unused for missing files.
const SLOTS_SKIPPED_MAX: u64 = 1 << 16;

/// The zone has no segments, although the catalog has recorded a position (L7).
pub(super) struct Behind {
    pub(super) position: u64,
}

/// The state that opening hands to the workers.
pub(super) struct Start {
    pub(super) shared: Shared,
    pub(super) corruption: Vec<Corruption>,
    /// The first unused generation.
    pub(super) generation_next: u64,
    /// Segments without live records.
    pub(super) all_dead: Vec<Arc<Segment>>,
    /// Segments that could not be sealed for lack of space.
    pub(super) unsealed: Vec<Arc<Segment>>,
    /// Segments that are known only from the summary.
    pub(super) unchecked: Vec<Arc<Segment>>,
    /// Segments with both deleted and live records. A crash may have happened between marking a record and punching it.
    pub(super) unpunched: VecDeque<Arc<Segment>>,
}

impl Start {
    /// Counts a segment's live chunks, and queues it for the maintenance that it needs.
    fn add(&mut self, segment: &Arc<Segment>) {
        let inner = segment.inner.lock();
        self.shared.chunks.fetch_add(inner.live.count, Ordering::Relaxed);
        self.shared.bytes.fetch_add(inner.live.bytes, Ordering::Relaxed);
        if matches!(inner.index, Index::Memory(_)) && !inner.is_corrupt {
            self.unsealed.push(segment.clone());
        }
        if inner.check == Check::Pending {
            self.unchecked.push(segment.clone());
        } else if inner.live.count == 0 && !inner.is_corrupt {
            self.all_dead.push(segment.clone());
        } else if inner.has_dead() {
            self.unpunched.push_back(segment.clone());
        }
    }
}

/// The files by kind, and what to keep of them.
struct Decision {
    /// Sorted by generation.
    #[allow(clippy::vec_box, reason = "they arrive boxed, and a copy would double their memory")]
    candidates: Vec<Box<Candidate>>,
    leftovers: Vec<u32>,
    unreadable: Vec<(u32, String)>,
    retired: Vec<(u32, SegmentHeader)>,
    pool: Pool,
    slot_max: Option<u32>,
    generation_max: u64,
    /// The guard of the summary that was used.
    guard: Option<u32>,
    recovered: Recovered,
}

/// Inspects the files and runs recovery. Changes nothing.
async fn decide(
    opening: &Opening,
    names: &[String],
    summary: Option<Summary>,
    progress: &Progress,
) -> Result<Decision, OpenError> {
    let settings = &opening.settings;
    let guard = summary.as_ref().map(|summary| summary.guard);
    // A number that the summary lists stays taken after its file is deleted.
    let mut slot_max = summary.iter().flat_map(|summary| &summary.segments).map(|sealed| sealed.slot).max().max(guard);
    let inspected = inspect_all(opening, names, summary, progress).await?;
    let mut candidates = Vec::new();
    let mut leftovers = Vec::new();
    let mut unreadable = Vec::new();
    let mut retired = Vec::new();
    let mut generation_max = 0;
    let mut pool = Pool::default();
    for file in inspected {
        let slot = match file {
            Inspected::Leftover(slot) => {
                leftovers.push(slot);
                slot
            }
            Inspected::Spare(slot, length) => {
                if length >= settings.segment_bytes {
                    pool.ready.push_back((slot, length));
                } else {
                    pool.retired.push_back(slot);
                }
                slot
            }
            Inspected::Retired(slot, header) => {
                generation_max = generation_max.max(header.generation);
                retired.push((slot, header));
                pool.retired.push_back(slot);
                slot
            }
            Inspected::Unreadable(slot, what) => {
                unreadable.push((slot, what));
                slot
            }
            Inspected::Live(candidate) => {
                generation_max = generation_max.max(candidate.header.generation);
                let slot = candidate.slot;
                candidates.push(candidate);
                slot
            }
        };
        slot_max = slot_max.max(Some(slot));
    }
    candidates.sort_by_key(|candidate| candidate.header.generation);
    check_plausible(&candidates, slot_max, generation_max)?;
    let recovered = recover(&candidates, opening.recorded_position, !unreadable.is_empty(), settings.chunk_bytes_max).await?;
    Ok(Decision { candidates, leftovers, unreadable, retired, pool, slot_max, generation_max, guard, recovered })
}

/// Refuses files that Cairn cannot have written. `candidates` are sorted by generation.
fn check_plausible(candidates: &[Box<Candidate>], slot_max: Option<u32>, generation_max: u64) -> Result<(), OpenError> {
    for (one, two) in candidates.iter().zip(candidates.iter().skip(1)) {
        if one.header.generation == two.header.generation {
            let message = format!("{} and {} claim the same generation", file_name(one.slot), file_name(two.slot));
            return Err(OpenError::Refused(message));
        }
    }
    if slot_max.is_some_and(|slot| slot > SLOT_MAX) || generation_max > COUNT_MAX {
        let last = slot_max.map_or_default(file_name);
        return Err(OpenError::Refused(format!("implausible file number or generation: {last}, generation {generation_max}")));
    }
    Ok(())
}

/// Opens the segments. The inner error means that the zone has lost all its segments.
pub(super) async fn open(opening: Opening, progress: Arc<Progress>) -> Result<Result<Start, Behind>, OpenError> {
    opening.settings.check().map_err(OpenError::Refused)?;
    let owner = opening.owner();
    let found = directory_found(&opening.environment, &opening.directory).await?;
    let names = names(&opening.environment, &opening.directory).await?;
    let summary = summary::load(&*opening.environment.disk, &opening.directory, &names, owner).await;
    let mut decision = decide(&opening, &names, summary, &progress).await?;
    if decision.guard.is_some() && decision.recovered.lost_records > 0 {
        // B17: only the files themselves can show that records are lost, so decide again without the summary.
        decision = decide(&opening, &names, None, &progress).await?;
    }
    let Decision { candidates, leftovers, unreadable, retired, pool, slot_max, generation_max, guard, recovered } = decision;
    let Opening { environment, directory, presence, settings, .. } = opening;
    // L6, L7: a directory that was moved away also shows no files, but has lost nothing. Rule that out before reporting a loss.
    presence.check().await?;
    if directory_found(&environment, &directory).await? != found {
        return Err(replaced(&directory));
    }
    let Recovered { position, mut corruption, kept, lost_records } = recovered;
    if lost_records > 0 && candidates.is_empty() {
        return Ok(Err(Behind { position: position - lost_records }));
    }
    // The files with the lost records may be put back, so their generations and numbers are not used again.
    let generation_max = generation_max.saturating_add(lost_records);
    let slot_max = slot_max.map(|slot| slot.saturating_add(lost_records.min(SLOTS_SKIPPED_MAX) as u32));
    if position > COUNT_MAX {
        return Err(OpenError::Refused(format!("implausible position {position}")));
    }
    corruption.extend(unreadable.iter().map(|(slot, what)| Corruption {
        segment: file_name(*slot),
        offset: 0,
        what: what.clone(),
        missing: None,
        chunk: None,
    }));

    // Changes to the directory start here.
    prepare_directory(&environment, &directory).await?;
    let opened = directory_id(&*environment.disk, &directory).await?;
    if found.is_some_and(|found| found != opened) {
        return Err(replaced(&directory));
    }
    let mut shared = Shared::new(environment.clone(), directory, owner, settings, presence, opened, position);
    shared.progress = progress;
    match guard {
        Some(guard) => shared.summary_guard = guard.into(),
        None => summary::discard(&shared, &names).await?,
    }
    for slot in leftovers {
        environment.disk.remove_file(&shared.path(slot)).await?;
    }
    for (slot, header) in retired {
        rewrite_retired_header(&shared, slot, header).await?;
    }
    let mut start = Start {
        corruption,
        generation_next: generation_max.saturating_add(1),
        all_dead: Vec::new(),
        unsealed: Vec::new(),
        unchecked: Vec::new(),
        unpunched: VecDeque::new(),
        shared,
    };
    let mut table = Table {
        unreadable: unreadable.iter().map(|(slot, _)| file_name(*slot)).collect::<BTreeSet<_>>(),
        unreadable_generation_max: generation_max.saturating_add(1),
        ..Table::default()
    };
    for (candidate, kept) in candidates.into_iter().zip(kept) {
        let segment = Arc::new(adopt(&start.shared, &candidate, kept).await?);
        start.add(&segment);
        table.segments.insert(segment.generation, segment);
    }
    *start.shared.table.write() = table;
    *start.shared.pool.lock() = pool;
    start.shared.slot_next.store(slot_max.map_or(0, |slot| slot.saturating_add(1)), Ordering::Relaxed);
    Ok(Ok(start))
}

/// The device and inode of the directory, if it exists.
async fn directory_found(environment: &Environment, directory: &Path) -> io::Result<Option<DirectoryId>> {
    match directory_id(&*environment.disk, directory).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        found => found.map(Some),
    }
}

fn replaced(directory: &Path) -> OpenError {
    OpenError::Refused(format!("{} was replaced while it was being opened", directory.display()))
}

/// Creates the directory and syncs it and its parent.
async fn prepare_directory(environment: &Environment, directory: &Path) -> Result<(), OpenError> {
    environment.disk.create_subdirectory(directory).await?;
    environment.disk.sync_directory(directory).await?;
    if let Some(parent) = directory.parent() {
        environment.disk.sync_directory(parent).await?;
    }
    Ok(())
}

/// Writes and syncs a retired file's header again. After a failed sync the header may exist only in the page cache, but the zone
/// relies on it to acknowledge deletions of the file's chunks.
async fn rewrite_retired_header(shared: &Shared, slot: u32, header: SegmentHeader) -> Result<(), OpenError> {
    let file = shared.file_if(slot, |found| found.generation == header.generation).await?;
    file.write_at(0, &[Bytes::from(header.encode_block())]).await?;
    shared.sync(&*file).await?;
    Ok(())
}

/// Repairs one segment and loads it.
async fn adopt(shared: &Shared, candidate: &Candidate, kept: Option<Kept>) -> Result<Segment, OpenError> {
    let header = candidate.header;
    let status = match (&candidate.content, kept) {
        (Content::Scanned(_, file), Some(kept)) => repair_scanned(shared, candidate, &**file, kept).await?,
        (Content::Scanned(..), None) => return Err(OpenError::Refused("recovery skipped a scanned segment".to_owned())),
        (Content::Indexed(index, live), _) => {
            if candidate.header_lost {
                // The header on disk is unreadable, so it cannot identify the file.
                let file = shared.file_if(candidate.slot, |_| true).await?;
                file.write_at(0, &[Bytes::from(header.encode_block())]).await?;
                shared.sync(&*file).await?;
            }
            SegmentStatus {
                index: Index::Stored(*index),
                data_end: index.offset,
                capacity: 0,
                session_max: index.session_max,
                live: *live,
                active: false,
                is_corrupt: false,
                cut_record: None,
                retired: false,
                check: candidate.check,
            }
        }
    };
    Ok(Segment::new(candidate.slot, header.generation, header.nonce, header.base_position, status))
}

/// Makes the kept records of a segment without an index durable. Unless the segment is corrupt, also truncates and seals it.
async fn repair_scanned(shared: &Shared, candidate: &Candidate, file: &dyn File, kept: Kept) -> Result<SegmentStatus, OpenError> {
    let header = candidate.header;
    debug_assert_eq!(header.state, SegmentState::InUse);
    // The header and the last batch may exist only in the page cache, and after a failed sync the kernel marks those pages clean.
    // Rewriting them makes them dirty again, so that the sync takes effect.
    file.write_at(0, &[Bytes::from(header.encode_block())]).await?;
    for entry in &kept.unsynced {
        if let Some(record) = read_intact(file, entry).await? {
            file.write_at(entry.offset, &[record]).await?;
        }
    }
    if !kept.is_corrupt {
        file.set_length(kept.data_end.max(BLOCK_BYTES)).await?;
    }
    shared.sync(file).await?;
    let cut = kept.entries.last().filter(|last| kept.is_corrupt && last.payload_end() > candidate.length);
    let cut_record = cut.map(|entry| entry.offset);
    let mut inner = SegmentStatus { cut_record, ..SegmentStatus::from_entries(kept.entries, kept.data_end) };
    inner.is_corrupt = kept.is_corrupt;
    if let Index::Memory(entries) = &inner.index
        && !kept.is_corrupt
    {
        match index_file::write(file, entries, kept.data_end, &header).await {
            Ok(stored) => inner.index = Index::Stored(stored),
            Err(error) if is_full(&error) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(inner)
}

/// Parameters for opening a zone's segments.
pub struct Opening {
    /// Disk, randomness and threads.
    pub environment: Environment,
    /// The zone's `segments` directory. It is created if missing, but its parent is not. The caller holds the zone's lock (L10).
    pub directory: PathBuf,
    /// The store that the zone must belong to.
    pub store: StoreId,
    /// The expected zone.
    pub zone: ZoneIndex,
    /// The expected incarnation.
    pub incarnation: Incarnation,
    /// The highest position that the catalog recorded for this incarnation (L7), or 0.
    pub recorded_position: u64,
    /// Checked after every sync (L6).
    pub presence: Arc<dyn Presence>,
    /// Limits.
    pub settings: Settings,
}

impl Opening {
    pub(super) fn owner(&self) -> Owner {
        Owner { store: self.store, zone: self.zone, incarnation: self.incarnation }
    }
}
