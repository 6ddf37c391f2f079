//! Looks up a record by its offset, and loads a segment's entries.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use cairn_disk::File;

use super::OpenError;
use super::format::record::RECORD_HEADER_BYTES;
use super::format::{Entry, RecordHeader, RecordState, SegmentState};
use super::index_file;
use super::scan::scan;
use super::segment::{Index, Record, Segment};
use super::shared::Shared;
use crate::ZoneError;

/// Parses the record header read at `offset`. Returns `None` if it does not belong to this segment.
pub(super) fn parse(segment: &Segment, offset: u64, bytes: &Bytes) -> Option<Record> {
    let (header, state) = RecordHeader::parse(bytes).ok()?;
    let belongs = header.generation == segment.generation && header.nonce == segment.nonce && header.offset == offset;
    belongs.then_some(Record { id: header.id, sequence: header.sequence, payload_length: header.payload_length, state })
}

/// Reads the record at this offset from its header, or from the index if the header is corrupt. Returns `None` if no record
/// starts there.
pub(super) async fn record(shared: &Shared, segment: &Arc<Segment>, file: &dyn File, offset: u64) -> io::Result<Option<Record>> {
    let bytes = file.read_at(offset, RECORD_HEADER_BYTES).await?;
    match parse(segment, offset, &bytes) {
        Some(record) if record.state != RecordState::Unknown => Ok(Some(record)),
        _ => record_by_index(shared, segment, file, offset).await,
    }
}

/// Looks up the record at this offset in the index.
pub(super) async fn record_by_index(
    shared: &Shared,
    segment: &Arc<Segment>,
    file: &dyn File,
    offset: u64,
) -> io::Result<Option<Record>> {
    let convert = |entry: &Entry| Record {
        id: entry.id,
        sequence: entry.sequence,
        payload_length: entry.payload_length,
        state: entry.state,
    };
    if let Index::Memory(entries) = &segment.inner.lock().index {
        return Ok(index_file::find(entries, offset).map(|(_, entry)| convert(entry)));
    }
    let entries = entries(shared, segment, file).await?;
    Ok(index_file::find(&entries, offset).map(|(_, entry)| convert(entry)))
}

/// Loads a segment's entries from memory, from its index or, if the index is corrupt, from its records.
pub(super) async fn entries(shared: &Shared, segment: &Arc<Segment>, file: &dyn File) -> io::Result<Vec<Entry>> {
    let stored = match &segment.inner.lock().index {
        Index::Memory(entries) => return Ok(entries.clone()),
        Index::Stored(stored) => *stored,
    };
    if let Some(entries) = index_file::read_entries(file, &stored).await? {
        return Ok(entries);
    }
    // Only the maintenance worker may replace the index, because a deletion could race with this scan.
    shared.corrupt_indexes.lock().insert(segment.generation);
    Ok(scan_entries(shared, segment, file, stored.offset).await?.0)
}

/// Rebuilds a corrupt index in memory from the records. Only the maintenance worker calls this, and it then seals the segment.
pub(super) async fn rebuild(shared: &Shared, segment: &Segment, file: &dyn File) -> io::Result<()> {
    let Some(stored) = segment.stored() else { return Ok(()) };
    if index_file::read_entries(file, &stored).await?.is_some() {
        return Ok(());
    }
    tracing::warn!(segment = segment.generation, "rebuilding a corrupt segment index from its records");
    let (entries, is_complete) = scan_entries(shared, segment, file, stored.offset).await?;
    let mut inner = segment.inner.lock();
    inner.is_corrupt |= !is_complete;
    inner.index = Index::Memory(entries);
    Ok(())
}

/// Scans a segment up to `end`. Returns its records and whether they are complete.
async fn scan_entries(shared: &Shared, segment: &Segment, file: &dyn File, end: u64) -> io::Result<(Vec<Entry>, bool)> {
    if segment.inner.lock().retired {
        return Ok((Vec::new(), true));
    }
    let header = shared.owner.header(SegmentState::InUse, segment.generation, segment.nonce, segment.base_position);
    match scan(file, &header, end).await {
        Ok(found) => Ok((found.entries, found.gaps.is_empty())),
        Err(OpenError::Io(error)) => Err(error),
        Err(OpenError::Refused(message)) => Err(io::Error::other(message)),
    }
}

/// Classifies a read error: either the zone is offline or this segment is corrupt.
pub(super) async fn read_failed(shared: &Shared, segment: &Segment, error: io::Error) -> ZoneError {
    if segment.inner.lock().retired {
        return ZoneError::NotFound;
    }
    match shared.check_present().await {
        Ok(()) => ZoneError::Corrupt(format!("reading segment {} failed: {error}", segment.generation)),
        Err(gone) => ZoneError::Offline(gone.to_string()),
    }
}
