//! In-memory state of segments: a few counters for each, and index entries only for the active one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cairn_types::{ChunkId, SessionId};
use parking_lot::Mutex;

use super::format::record::record_bytes;
use super::format::{BLOCK_BYTES, Entry, IndexHeader, RecordState, SegmentHeader};
use crate::ZoneError;

/// One generation of a segment file.
pub(super) struct Segment {
    /// The file's number. It stays the same when the file is reused.
    pub(super) slot: u32,
    pub(super) generation: u64,
    pub(super) nonce: u64,
    pub(super) base_position: u64,
    /// Incremented after deletions are durable and before their space is reclaimed, and before the file is reused. Data read
    /// between two equal values was not reclaimed during the read.
    epoch: AtomicU64,
    /// Locked during a sync, and true after a failed one. See [`Shared::sync_segment`](super::shared::Shared::sync_segment).
    pub(super) sync_failed: tokio::sync::Mutex<bool>,
    pub(super) inner: Mutex<SegmentStatus>,
}

/// The mutable state of a segment.
pub(super) struct SegmentStatus {
    pub(super) index: Index,
    /// Offset of the next record.
    pub(super) data_end: u64,
    /// The file's allocated size while the writer appends to it, otherwise 0.
    pub(super) capacity: u64,
    /// The highest session of any record. A listing of later sessions skips the segment without reading it.
    pub(super) session_max: SessionId,
    pub(super) live: Live,
    /// The writer is appending to this segment.
    pub(super) active: bool,
    /// Some records are unreadable. The file is left unchanged, so that every open reports it again.
    pub(super) is_corrupt: bool,
    /// If the file is truncated in the middle of a record, the offset of that record.
    pub(super) cut_record: Option<u64>,
    /// The segment was retired. A reader that still holds it finds nothing.
    pub(super) retired: bool,
    pub(super) check: Check,
}

/// Whether a segment's file is known to match its state in memory (B17).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Check {
    /// The state comes from the summary. The file may be read, but not changed.
    Pending,
    Passed,
    /// The next opening must recover the file.
    Failed,
}

/// Counters of the chunks that are not known to be deleted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Live {
    pub(super) count: u64,
    /// Payload bytes.
    pub(super) bytes: u64,
    /// Bytes on disk, including headers and padding.
    pub(super) record_bytes: u64,
}

impl Live {
    pub(super) fn add(&mut self, payload_length: u32) {
        self.count += 1;
        self.bytes += u64::from(payload_length);
        self.record_bytes += record_bytes(u64::from(payload_length));
    }

    pub(super) fn subtract(&mut self, payload_length: u32) {
        self.count = self.count.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(u64::from(payload_length));
        self.record_bytes = self.record_bytes.saturating_sub(record_bytes(u64::from(payload_length)));
    }
}

/// Where a segment's index is kept.
pub(super) enum Index {
    /// In memory: the segment is active or could not be sealed yet.
    Memory(Vec<Entry>),
    /// At the end of its file.
    Stored(IndexHeader),
}

impl Segment {
    pub(super) fn new(slot: u32, generation: u64, nonce: u64, base_position: u64, inner: SegmentStatus) -> Self {
        Self {
            slot,
            generation,
            nonce,
            base_position,
            epoch: AtomicU64::new(0),
            sync_failed: tokio::sync::Mutex::new(false),
            inner: Mutex::new(inner),
        }
    }

    pub(super) fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::SeqCst)
    }

    pub(super) fn advance_epoch(&self) {
        self.epoch.fetch_add(1, Ordering::SeqCst);
    }

    /// The part of the nonce that locators carry. It keeps a locator from a rolled-back history from matching this segment.
    pub(super) fn tag(&self) -> u32 {
        (self.nonce >> 32) as u32
    }

    pub(super) fn has_header(&self, header: &SegmentHeader) -> bool {
        (header.generation, header.nonce) == (self.generation, self.nonce)
    }

    pub(super) fn check(&self) -> Check {
        self.inner.lock().check
    }

    /// The index header, if the index is stored in the file.
    pub(super) fn stored(&self) -> Option<IndexHeader> {
        match &self.inner.lock().index {
            Index::Stored(header) => Some(*header),
            Index::Memory(_) => None,
        }
    }
}

impl SegmentStatus {
    pub(super) fn from_entries(entries: Vec<Entry>, data_end: u64) -> Self {
        let live = count_live(&entries);
        let session_max = session_max(&entries);
        Self {
            index: Index::Memory(entries),
            data_end,
            capacity: 0,
            session_max,
            live,
            active: false,
            is_corrupt: false,
            cut_record: None,
            retired: false,
            check: Check::Passed,
        }
    }

    /// Whether the segment may have a live record at this offset, without reading the file.
    pub(super) fn has_record(&self, offset: u64) -> bool {
        match &self.index {
            Index::Memory(entries) => super::index_file::find(entries, offset)
                .is_some_and(|(_, entry)| entry.state != RecordState::Dead && Some(offset) != self.cut_record),
            Index::Stored(index) => offset < index.offset,
        }
    }

    /// Whether any record is deleted.
    pub(super) fn has_dead(&self) -> bool {
        let count = match &self.index {
            Index::Memory(entries) => entries.len() as u64,
            Index::Stored(index) => u64::from(index.count),
        };
        self.live.count < count
    }

    /// Disk usage other than live records: the header, the index and the remains of deleted records. With hole punching, each
    /// deleted record leaves one block.
    fn overhead_bytes(&self, index: &IndexHeader, can_punch: bool) -> u64 {
        let dead_count = u64::from(index.count).saturating_sub(self.live.count);
        let records_bytes = index.offset.saturating_sub(BLOCK_BYTES);
        let dead_bytes = records_bytes.saturating_sub(self.live.record_bytes);
        let remains_bytes = if can_punch { dead_bytes.min(dead_count * BLOCK_BYTES) } else { dead_bytes };
        BLOCK_BYTES + remains_bytes + index.file_end().saturating_sub(index.offset)
    }

    /// Whether at least `percent` of the segment's disk usage is overhead. Only sealed segments that can be retired once empty
    /// qualify.
    pub(super) fn is_sparse(&self, percent: u64, can_punch: bool) -> bool {
        let Index::Stored(index) = &self.index else { return false };
        if self.active || self.is_corrupt || self.retired || self.live.count == 0 || self.check != Check::Passed {
            return false;
        }
        let overhead = self.overhead_bytes(index, can_punch);
        overhead.saturating_mul(100) >= overhead.saturating_add(self.live.record_bytes).saturating_mul(percent)
    }

    /// Worst-case space needed to rewrite the live chunks. On a nearly full disk each chunk may get a separate file.
    pub(super) fn compaction_bytes(&self) -> u64 {
        self.live.record_bytes.saturating_add(self.live.count.saturating_mul(2 * BLOCK_BYTES))
    }

    /// Whether compaction frees at least twice what it may need. This guarantees that compaction terminates, however small the
    /// new files are.
    pub(super) fn is_worth_compacting(&self, can_punch: bool) -> bool {
        let Index::Stored(index) = &self.index else { return false };
        let held = self.overhead_bytes(index, can_punch).saturating_add(self.live.record_bytes);
        held >= self.compaction_bytes().saturating_mul(2)
    }
}

/// The highest session of all entries, including deleted ones, or 0.
pub(super) fn session_max(entries: &[Entry]) -> SessionId {
    entries.iter().map(|entry| entry.session).max().unwrap_or_default()
}

/// Counts the chunks that are not known to be deleted.
pub(super) fn count_live(entries: &[Entry]) -> Live {
    let mut live = Live::default();
    for entry in entries.iter().filter(|entry| entry.state != RecordState::Dead) {
        live.add(entry.payload_length);
    }
    live
}

/// All segments by generation.
#[derive(Default)]
pub(super) struct Table {
    pub(super) segments: BTreeMap<u64, Arc<Segment>>,
    /// Unreadable files. Their generations are unknown.
    pub(super) unreadable: BTreeSet<String>,
    /// An unreadable file may hold any generation up to this one.
    pub(super) unreadable_generation_max: u64,
}

impl Table {
    /// The highest generation with a durable header. Its segment is never retired, because it holds the zone's position.
    pub(super) fn newest(&self) -> Option<u64> {
        self.segments.last_key_value().map(|(generation, _)| *generation)
    }
}

/// The record at a locator's offset.
#[derive(Debug, Clone, Copy)]
pub(super) struct Record {
    pub(super) id: ChunkId,
    pub(super) sequence: u64,
    pub(super) payload_length: u32,
    pub(super) state: RecordState,
}

impl Record {
    /// Verifies that this is the record the caller asked for (B7).
    pub(super) fn check(&self, id: ChunkId, sequence: u64) -> Result<(), ZoneError> {
        if self.id != id {
            return Err(ZoneError::Mismatch(format!("found {:?}, expected {id:?}", self.id)));
        }
        if self.sequence != sequence {
            return Err(ZoneError::Mismatch(format!("found record {}, expected record {sequence}", self.sequence)));
        }
        Ok(())
    }
}
