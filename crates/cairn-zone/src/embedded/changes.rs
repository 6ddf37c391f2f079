//! Notices segment files that another process has removed, replaced, truncated or overwritten (B16).
//!
//! An open descriptor and the index in memory would hide such changes from the verdict. The check reads only headers, so a change
//! within a chunk or in the middle of a sealed file is left to the scrub.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use cairn_disk::{File, OpenMode};

use super::format::record::RECORD_HEADER_BYTES;
use super::format::{BLOCK_BYTES, Entry, IndexHeader, RecordState, SegmentHeader};
use super::scan::read_intact;
use super::segment::{Check, Index, Segment};
use super::shared::{Shared, file_name};
use super::{index_file, lookup};
use crate::Found;

/// The most sealed files that one check opens. The next check continues after them.
const SEALED_MAX: usize = 64;
/// About the most record headers that are read of an unsealed file.
const SAMPLES_MAX: usize = 16;

/// A segment file that is not what the zone has written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangedFile {
    /// The file's name.
    pub name: String,
    /// The segment that it should hold.
    pub generation: u64,
}

/// What a segment's file must contain.
enum Expected {
    Sealed(IndexHeader),
    Unsealed { length_min: u64, samples: Vec<Entry> },
}

impl Expected {
    /// `None` for a segment without chunks, which may be retired at any time.
    fn of(segment: &Segment) -> Option<Self> {
        let inner = segment.inner.lock();
        if inner.live.count == 0 {
            return None;
        }
        Some(match &inner.index {
            Index::Stored(index) => Self::Sealed(*index),
            Index::Memory(entries) => {
                let last = entries.last().filter(|last| Some(last.offset) != inner.cut_record);
                let step = entries.len() / SAMPLES_MAX + 1;
                let samples = entries.iter().step_by(step).chain(last).copied().collect();
                let length_min = last.map_or(0, Entry::payload_end).max(inner.capacity);
                Self::Unsealed { length_min, samples }
            }
        })
    }

    async fn is_met(&self, segment: &Segment, file: &dyn File) -> io::Result<bool> {
        let length = file.metadata().await?.length;
        match self {
            Self::Sealed(index) => Ok(index_file::read_header(file, length).await? == Some(*index)),
            Self::Unsealed { length_min, samples } => {
                for entry in samples {
                    let record = lookup::parse(segment, entry.offset, &file.read_at(entry.offset, RECORD_HEADER_BYTES).await?);
                    if record.is_none_or(|record| record.sequence != entry.sequence) {
                        return Ok(false);
                    }
                }
                Ok(length >= *length_min)
            }
        }
    }
}

async fn is_unchanged(shared: &Shared, segment: &Segment) -> io::Result<bool> {
    let Some(expected) = Expected::of(segment) else { return Ok(true) };
    let file = shared.environment.disk.open(&shared.path(segment.slot), OpenMode::Read).await?;
    if let Some(open) = shared.open_file(segment.slot)
        && open.metadata().await?.inode != file.metadata().await?.inode
    {
        return Ok(false);
    }
    let header = SegmentHeader::parse_block(&file.read_at(0, BLOCK_BYTES as usize).await?);
    let is_same_segment = header.is_ok_and(|header| segment.has_header(&header));
    Ok(is_same_segment && expected.is_met(segment, &*file).await?)
}

/// Compares a checked segment with its file. A difference must show twice, because the zone's own workers may have sealed or
/// retired the segment during the first comparison. An I/O error does not count, because reads report it.
async fn differs_twice(shared: &Shared, segment: &Segment) -> bool {
    if segment.check() == Check::Pending {
        return false;
    }
    matches!(is_unchanged(shared, segment).await, Ok(false)) && matches!(is_unchanged(shared, segment).await, Ok(false))
}

/// Checks that all files exist, and compares some with their segments: the unsealed ones, and up to [`SEALED_MAX`] sealed ones
/// from the generation `from` on. Returns the changed files, and the generation at which the next check starts. Without
/// `compares`, it only lists the directory.
pub(super) async fn find(shared: Arc<Shared>, from: u64, compares: bool) -> io::Result<(Vec<ChangedFile>, u64)> {
    let segments: Vec<Arc<Segment>> = shared.table.read().segments.values().cloned().collect();
    let names: BTreeSet<String> = shared.environment.disk.read_directory(&shared.directory).await?.into_iter().collect();
    let mut changed = Vec::new();
    let mut sealed = 0;
    let mut next = 0;
    for segment in segments {
        let name = file_name(segment.slot);
        let is_sealed = segment.stored().is_some();
        let is_due = !is_sealed || (segment.generation >= from && sealed < SEALED_MAX);
        if is_due && is_sealed {
            sealed += 1;
            next = if sealed == SEALED_MAX { segment.generation + 1 } else { 0 };
        }
        let is_missing = !names.contains(&name);
        let is_changed = is_missing || (is_due && compares && differs_twice(&shared, &segment).await);
        if is_changed && !segment.inner.lock().retired {
            changed.push(ChangedFile { name, generation: segment.generation });
        }
    }
    Ok((changed, next))
}

/// Reads every chunk that a segment's index lists, and returns those that fail their checksum.
pub(super) async fn corrupt_chunks(shared: Arc<Shared>, generation: u64) -> io::Result<Vec<Found>> {
    let Some(segment) = shared.segment(generation) else { return Ok(Vec::new()) };
    let file = shared.file(&segment).await?;
    let mut corrupt = Vec::new();
    for entry in lookup::entries(&shared, &segment, &*file).await? {
        if entry.state != RecordState::Dead && !matches!(read_intact(&*file, &entry).await, Ok(Some(_))) {
            let locator = shared.address(&segment, &entry).encode();
            corrupt.push(Found { session: entry.session, id: entry.id, locator, length: entry.payload_length.into() });
        }
    }
    Ok(corrupt)
}
