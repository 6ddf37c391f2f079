//! Reads a chunk or a range of it.
//!
//! Every read verifies that the record matches the locator. A range near the start of the chunk is read together with the header.
//! Other ranges cost a second small read, and the header is then cached until the next deletion in that segment.
//!
//! If a deletion in the segment races with the read, the header is checked again. A deletion marks the header before it punches
//! the payload, so a header that is still live after the read proves that the payload was intact.

use std::sync::Arc;

use bytes::Bytes;
use cairn_disk::File;
use cairn_types::ChunkId;

use super::format::record::RECORD_HEADER_BYTES;
use super::format::{RecordAddress, RecordState};
use super::lookup::{self, read_failed};
use super::segment::{Record, Segment};
use super::shared::Shared;
use super::writer::DIRECT_CHUNK_BYTES_MIN;
use crate::ZoneError;

/// A range that ends within this many bytes of the record's start is read together with the header.
const ONE_READ_BYTES_MAX: usize = 256 * 1024;

/// Must run on a blocking thread.
pub(super) async fn read(
    shared: Arc<Shared>,
    address: RecordAddress,
    id: ChunkId,
    offset: u64,
    length: usize,
) -> Result<Bytes, ZoneError> {
    let segment = match shared.segment(address.generation) {
        Some(segment) if shared.may_be_in(&segment, &address) => segment,
        None if address.incarnation == shared.owner.incarnation => return Err(shared.missing(address.generation)),
        _ => return Err(ZoneError::NotFound),
    };
    let epoch = segment.epoch();
    let file = match shared.file_to_read(&segment).await {
        Ok(file) => file,
        Err(error) => return Err(read_failed(&shared, &segment, error).await),
    };
    let bytes = match read_verified(&shared, &segment, &*file, epoch, address, id, offset, length).await {
        Ok(bytes) => bytes?,
        Err(error) => return Err(read_failed(&shared, &segment, error).await),
    };
    if segment.epoch() != epoch {
        match lookup::record(&shared, &segment, &*file, address.offset).await {
            Ok(Some(record)) => check(&record, address, id)?,
            Ok(None) => return Err(ZoneError::NotFound),
            Err(error) => return Err(read_failed(&shared, &segment, error).await),
        }
        if segment.inner.lock().retired {
            return Err(ZoneError::NotFound);
        }
    }
    Ok(bytes)
}

fn check(record: &Record, address: RecordAddress, id: ChunkId) -> Result<(), ZoneError> {
    record.check(id, address.sequence)?;
    if record.state == RecordState::Dead { Err(ZoneError::NotFound) } else { Ok(()) }
}

#[allow(clippy::too_many_arguments, reason = "a step of `read`, separate because it has two kinds of errors")]
async fn read_verified(
    shared: &Shared,
    segment: &Arc<Segment>,
    file: &dyn File,
    epoch: u64,
    address: RecordAddress,
    id: ChunkId,
    offset: u64,
    length: usize,
) -> std::io::Result<Result<Bytes, ZoneError>> {
    let key = (address.generation, address.offset);
    let cached = shared.headers.lock().get(&key).copied().filter(|(verified_in, _)| *verified_in == epoch);
    let mut both = None;
    let record = if let Some((_, record)) = cached {
        record
    } else {
        let span = usize::try_from(offset).ok().and_then(|start| start.checked_add(length)?.checked_add(RECORD_HEADER_BYTES));
        let found = match span.filter(|span| *span <= ONE_READ_BYTES_MAX) {
            Some(span) => {
                let bytes = file.read_at(address.offset, span).await?;
                let found = lookup::parse(segment, address.offset, &bytes).filter(|record| record.state != RecordState::Unknown);
                both = Some(bytes);
                match found {
                    Some(record) => Some(record),
                    None => lookup::record_by_index(shared, segment, file, address.offset).await?,
                }
            }
            None => lookup::record(shared, segment, file, address.offset).await?,
        };
        let Some(record) = found else {
            return Ok(Err(ZoneError::NotFound));
        };
        record
    };
    if let Err(error) = check(&record, address, id) {
        return Ok(Err(error));
    }
    let end = offset.checked_add(length as u64).filter(|end| *end <= u64::from(record.payload_length));
    if end.is_none() {
        return Ok(Err(ZoneError::Refused(format!(
            "{length} bytes at offset {offset} exceed the chunk's length of {}",
            record.payload_length
        ))));
    }
    shared.headers.lock().insert(key, (epoch, record));
    let start = RECORD_HEADER_BYTES as u64 + offset;
    // A chunk that was written past the page cache is not in it before its first read. One that was just written is
    // likely to be read again.
    let is_direct = length > ONE_READ_BYTES_MAX
        && record.payload_length >= DIRECT_CHUNK_BYTES_MIN
        && !shared.is_recent(address.generation)
        && shared.recent_reads.is_first(address, offset + length as u64);
    let bytes = match both {
        Some(both) => both.slice(both.len().min(start as usize)..),
        None if is_direct => file.read_direct_at(address.offset.saturating_add(start), length).await?,
        None => file.read_at(address.offset.saturating_add(start), length).await?,
    };
    if bytes.len() < length {
        return Ok(Err(ZoneError::Corrupt(format!("segment {} ends within the chunk", segment.generation))));
    }
    Ok(Ok(bytes))
}
