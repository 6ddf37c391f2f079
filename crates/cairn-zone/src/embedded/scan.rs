//! Scans a segment's records from the start. Used for segments without an index, including the tail after a crash.
//!
//! A scan only reports what it finds. [`super::recovery`] decides which records are valid, based on what the other segments and
//! the catalog say was durable.

use std::io;
use std::ops::RangeInclusive;

use bytes::Bytes;
use cairn_disk::File;
use cairn_types::crc;

use super::OpenError;
use super::format::record::{RECORD_HEADER_BYTES, looks_like_record_of};
use super::format::{BLOCK_BYTES, Entry, IndexHeader, ParseError, RecordHeader, RecordState, SegmentHeader};

/// Read size when searching a whole file.
pub(super) const WINDOW_BYTES: usize = 1024 * 1024;

/// The result of a scan.
#[derive(Debug, Default)]
pub(super) struct SegmentScan {
    /// Records with a valid header, in ascending sequence order.
    pub(super) entries: Vec<Entry>,
    /// Unreadable regions between valid records.
    pub(super) gaps: Vec<Gap>,
    /// End offset of the last valid record.
    pub(super) end: u64,
    /// The highest position that the records prove was durable. Each record stores the position that was durable when it was
    /// written (L5). A deleted record also proves its own position, because only acknowledged records are deleted.
    pub(super) durable: u64,
    /// A valid index header follows the records, so the segment was sealed here.
    pub(super) sealed: bool,
    /// The bytes after the last record are recognisably a corrupt or torn record of this generation.
    pub(super) recognisable: bool,
}

/// A region where records are missing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Gap {
    pub(super) offset: u64,
    /// The sequences of the missing records.
    pub(super) missing: RangeInclusive<u64>,
}

/// What a block starts with.
enum Block {
    /// A record, and the position that was durable when it was written.
    Record(Entry, u64),
    IndexHeader(IndexHeader),
    Neither,
}

/// Scans the records of one generation in a file of this length.
pub(super) async fn scan(file: &dyn File, header: &SegmentHeader, length: u64) -> Result<SegmentScan, OpenError> {
    let mut found = SegmentScan { end: BLOCK_BYTES, ..SegmentScan::default() };
    let mut expected = header.base_position.saturating_add(1);
    let mut offset = BLOCK_BYTES;
    loop {
        let block = file.read_at(offset, RECORD_HEADER_BYTES.max(super::format::index::INDEX_HEADER_BYTES)).await?;
        let (entry, durable_position) = match classify_block(&block, header, offset, expected)? {
            Block::Record(entry, durable_position) if entry.sequence == expected => (entry, durable_position),
            Block::IndexHeader(_) => {
                found.sealed = true;
                return Ok(found);
            }
            Block::Record(..) | Block::Neither => match resynchronise(file, header, offset, expected, length).await? {
                Some(Block::Record(entry, durable_position)) => {
                    // Nothing is missing if this record has the expected sequence.
                    if entry.sequence > expected {
                        found.gaps.push(Gap { offset, missing: expected..=entry.sequence - 1 });
                    }
                    (entry, durable_position)
                }
                Some(Block::IndexHeader(index)) => {
                    found.sealed = true;
                    if index.last_sequence >= expected {
                        found.gaps.push(Gap { offset, missing: expected..=index.last_sequence });
                    }
                    return Ok(found);
                }
                Some(Block::Neither) | None => {
                    found.recognisable = looks_like_record_of(&block, header.generation, header.nonce);
                    return Ok(found);
                }
            },
        };
        found.durable = found.durable.max(durable_position);
        if entry.state == RecordState::Dead {
            found.durable = found.durable.max(entry.sequence);
        }
        expected = entry.sequence.saturating_add(1);
        offset = entry.record_end();
        found.end = offset;
        found.entries.push(entry);
    }
}

/// Classifies the block at this offset.
fn classify_block(block: &Bytes, header: &SegmentHeader, offset: u64, expected: u64) -> Result<Block, OpenError> {
    match RecordHeader::parse(block) {
        Ok((record, state)) => {
            let belongs = record.generation == header.generation && record.nonce == header.nonce && record.offset == offset;
            if belongs && record.sequence >= expected {
                return Ok(Block::Record(entry_of(&record, state), record.durable_position));
            }
        }
        Err(error @ ParseError::Version(_)) => return Err(OpenError::Refused(format!("a record has {error}"))),
        Err(_) => {}
    }
    match IndexHeader::parse(block) {
        Ok(index) if index.generation == header.generation && index.nonce == header.nonce && index.offset == offset => {
            Ok(Block::IndexHeader(index))
        }
        _ => Ok(Block::Neither),
    }
}

/// Searches after a bad block for the index header or the next valid record with at least the expected sequence.
async fn resynchronise(
    file: &dyn File,
    header: &SegmentHeader,
    bad: u64,
    expected: u64,
    length: u64,
) -> Result<Option<Block>, OpenError> {
    let mut start = bad.saturating_add(BLOCK_BYTES);
    while start < length {
        let window = file.read_at(start, WINDOW_BYTES).await?;
        if window.is_empty() {
            break;
        }
        for (at, block) in window.chunks(BLOCK_BYTES as usize).enumerate() {
            let offset = start + at as u64 * BLOCK_BYTES;
            let block = window.slice_ref(block);
            match classify_block(&block, header, offset, expected)? {
                Block::Neither => {}
                found => return Ok(Some(found)),
            }
        }
        start += WINDOW_BYTES as u64;
    }
    Ok(None)
}

/// The index entry for a record.
pub(super) fn entry_of(record: &RecordHeader, state: RecordState) -> Entry {
    Entry {
        offset: record.offset,
        payload_length: record.payload_length,
        sequence: record.sequence,
        session: record.session,
        id: record.id,
        payload_crc: record.payload_crc,
        state,
    }
}

/// Reads a whole record. Returns `None` if its payload does not match its checksum.
pub(super) async fn read_intact(file: &dyn File, entry: &Entry) -> io::Result<Option<Bytes>> {
    let length = RECORD_HEADER_BYTES + entry.payload_length as usize;
    let bytes = file.read_at(entry.offset, length).await?;
    let is_intact = bytes.len() == length && bytes.get(RECORD_HEADER_BYTES..).map(crc::of) == Some(entry.payload_crc);
    Ok(is_intact.then_some(bytes))
}
