//! Crash recovery: decides which records are valid, from the files on disk and the position recorded in the catalog. Changes
//! nothing.
//!
//! The *known durable* position is the highest that any source reports: the catalog (L7), the base of any generation, the index
//! of any sealed segment, or the records themselves (L5). The rules are:
//!
//! - A record up to that position is valid if its header is. A missing or bad record there is corruption and is reported.
//! - A record above it belongs to the last batch before a crash. It is valid if it and all records before it are intact. The
//!   first bad record starts the torn tail, which is truncated.
//! - A record above the base of a later generation is invalid, because the zone continued without it.
//! - If the files end before the recorded position and show no trace of the missing records, the zone has lost acknowledged
//!   writes. They are reported as corruption, and the zone continues after the recorded position (L7).

use std::ops::RangeInclusive;

use cairn_disk::File;

use super::format::{BLOCK_BYTES, Entry, RecordState, blocks_up};
use super::inspect::{Candidate, Content};
use super::scan::{SegmentScan, read_intact};
use super::shared::file_name;
use super::{Corruption, OpenError};

/// The outcome of recovery.
pub(super) struct Recovered {
    /// The zone's position. The next record gets the next sequence.
    pub(super) position: u64,
    /// The corruption found.
    pub(super) corruption: Vec<Corruption>,
    /// What to keep of each candidate, in order. `None` for indexed segments, which stay unchanged.
    pub(super) kept: Vec<Option<Kept>>,
    /// The number of records between the end of the files and the recorded position.
    pub(super) lost_records: u64,
}

/// What to keep of a segment without an index.
pub(super) struct Kept {
    pub(super) entries: Vec<Entry>,
    /// The length to truncate the file to.
    pub(super) data_end: u64,
    /// The segment is corrupt. The file is left unchanged and reported at every open.
    pub(super) is_corrupt: bool,
    /// Records above the known durable position. They may exist only in the page cache, so they are rewritten and synced before
    /// use.
    pub(super) unsynced: Vec<Entry>,
}

/// Runs recovery. `candidates` are sorted by generation. `unreadable` says whether any file could not be read.
pub(super) async fn recover(
    candidates: &[Box<Candidate>],
    recorded: u64,
    unreadable: bool,
    chunk_bytes_max: usize,
) -> Result<Recovered, OpenError> {
    let known = candidates.iter().map(|candidate| candidate.known_durable()).max().unwrap_or(0).max(recorded);
    let mut recovery =
        Recovery { recorded, known, chunk_bytes_max, found: 0, tail_next: known.saturating_add(1), corruption: Vec::new() };
    let mut kept = Vec::new();
    for (at, candidate) in candidates.iter().enumerate() {
        let later = candidates.get(at + 1).map(Box::as_ref);
        kept.push(recovery.add_segment(candidate, later).await?);
    }
    let Recovery { found, mut corruption, .. } = recovery;
    // An unreadable file may hold the records that the others lack.
    let lost_records = if unreadable { 0 } else { recorded.saturating_sub(found) };
    if lost_records > 0
        && let Some(last) = candidates.last()
    {
        let missing = found.saturating_add(1)..=recorded;
        corruption.push(last.corruption(last.length, "the records that followed it are missing", Some(missing)));
        // The last file's tail may hold remains of the missing records. Marking the segment as corrupt keeps the tail intact.
        if let Some(Some(kept)) = kept.last_mut() {
            kept.is_corrupt = true;
        }
    }
    Ok(Recovered { position: found.max(recorded), corruption, kept, lost_records })
}

/// The state of a pass over the segments, from the oldest to the newest.
struct Recovery {
    /// The position that the catalog has recorded.
    recorded: u64,
    /// The known durable position.
    known: u64,
    chunk_bytes_max: usize,
    /// The highest position that the files so far account for.
    found: u64,
    /// The sequence that continues the last batch before a crash.
    tail_next: u64,
    corruption: Vec<Corruption>,
}

impl Recovery {
    /// Returns what to keep of a segment, or `None` if it has an index. `later` is the next segment.
    async fn add_segment(&mut self, candidate: &Candidate, later: Option<&Candidate>) -> Result<Option<Kept>, OpenError> {
        self.found = self.found.max(candidate.header.base_position);
        if candidate.header_lost {
            self.corruption.push(candidate.corruption(
                0,
                "its header is unreadable and was reconstructed from its content",
                None,
            ));
        }
        match &candidate.content {
            Content::Indexed(index, ..) => {
                self.found = self.found.max(index.last_sequence);
                Ok(None)
            }
            Content::Scanned(scan, file) => self.add_scanned(candidate, later, scan, &**file).await.map(Some),
        }
    }

    /// Selects the valid records of a segment without an index, and reports the missing ones.
    async fn add_scanned(
        &mut self,
        candidate: &Candidate,
        later: Option<&Candidate>,
        scan: &SegmentScan,
        file: &dyn File,
    ) -> Result<Kept, OpenError> {
        let reported_before = self.corruption.len();
        // Records above the base of the next generation are invalid.
        let limit = later.map_or(u64::MAX, |later| later.header.base_position);
        let must_reach = self.known.min(limit);
        for gap in &scan.gaps {
            if let Some(missing) = up_to(&gap.missing, must_reach) {
                self.corruption.push(candidate.corruption(gap.offset, "records are unreadable", Some(missing)));
            }
        }

        let mut entries = Vec::new();
        let mut unsynced = Vec::new();
        for entry in scan.entries.iter().take_while(|entry| entry.sequence <= limit) {
            if entry.sequence <= self.known {
                self.corruption.extend(candidate.truncated_chunk(entry, self.chunk_bytes_max));
            } else {
                let may_continue_tail = entry.sequence == self.tail_next && entry.payload_end() <= candidate.length;
                if !may_continue_tail || read_intact(file, entry).await?.is_none() {
                    break;
                }
                self.tail_next = self.tail_next.saturating_add(1);
                unsynced.push(*entry);
            }
            entries.push(*entry);
        }

        let last = entries.last().map_or(candidate.header.base_position, |entry| entry.sequence);
        self.found = self.found.max(last);
        if let Some(missing) = candidate.missing_at_end(scan, later, last, self.recorded) {
            self.found = self.found.max(*missing.end());
            self.corruption.push(candidate.corruption(scan.end, "records at the end are unreadable", Some(missing)));
        }
        let data_end = entries.last().map_or(BLOCK_BYTES, Entry::record_end);
        let is_corrupt = self.corruption.len() > reported_before;
        Ok(Kept { entries, data_end, is_corrupt, unsynced })
    }
}

/// The part of a range up to `most`, unless that is empty.
fn up_to(range: &RangeInclusive<u64>, most: u64) -> Option<RangeInclusive<u64>> {
    let cut = *range.start()..=(*range.end()).min(most);
    if cut.is_empty() { None } else { Some(cut) }
}

impl Candidate {
    fn known_durable(&self) -> u64 {
        let content = match &self.content {
            Content::Indexed(index, ..) => index.last_sequence,
            Content::Scanned(scan, _) => scan.durable,
        };
        self.header.base_position.max(content)
    }

    /// The corruption to report if the file ends within this durable record.
    fn truncated_chunk(&self, entry: &Entry, chunk_bytes_max: usize) -> Option<Corruption> {
        // A truncated deleted chunk loses no data, and the file is extended again. An impossible length is still corruption.
        let is_dispensable = entry.state == RecordState::Dead && entry.payload_length as usize <= chunk_bytes_max;
        if entry.payload_end() <= self.length || is_dispensable {
            return None;
        }
        let missing = Some(entry.sequence..=entry.sequence);
        Some(Corruption { chunk: Some(entry.id), ..self.corruption(entry.offset, "a chunk's end is missing", missing) })
    }

    /// The sequences of the unreadable records after `last`, this segment's last valid one. `later` is the next segment.
    fn missing_at_end(&self, scan: &SegmentScan, later: Option<&Self>, last: u64, recorded: u64) -> Option<RangeInclusive<u64>> {
        let first_missing = last.saturating_add(1);
        if let Some(later) = later {
            // The end of a generation is known only if the next generation directly follows it.
            let follows = later.header.generation == self.header.generation.saturating_add(1);
            let end = later.header.base_position;
            return if follows && !scan.sealed && last < end { Some(first_missing..=end) } else { None };
        }
        if last >= recorded || !scan.recognisable {
            return None;
        }
        // Each record takes at least a block. Records that do not fit in the file were never in it.
        let blocks_left = blocks_up(self.length).saturating_sub(scan.end) / BLOCK_BYTES;
        if recorded - last <= blocks_left { Some(first_missing..=recorded) } else { None }
    }

    fn corruption(&self, offset: u64, what: &str, missing: Option<RangeInclusive<u64>>) -> Corruption {
        Corruption { segment: file_name(self.slot), offset, what: what.to_owned(), missing, chunk: None }
    }
}
