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
    // A changed epoch means that a deletion in the segment, or its retirement, raced with the read.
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

/// Reads the header of the record at `record_offset`. If the wanted range of its chunk ends near the start, it also returns the
/// record's bytes up to that end.
async fn read_header(
    shared: &Shared,
    segment: &Arc<Segment>,
    file: &dyn File,
    record_offset: u64,
    offset: u64,
    length: usize,
) -> std::io::Result<(Option<Record>, Option<Bytes>)> {
    let span = usize::try_from(offset).unwrap_or(usize::MAX).saturating_add(length).saturating_add(RECORD_HEADER_BYTES);
    if span > ONE_READ_BYTES_MAX {
        return Ok((lookup::record(shared, segment, file, record_offset).await?, None));
    }
    let bytes = file.read_at(record_offset, span).await?;
    let record = match lookup::parse(segment, record_offset, &bytes) {
        Some(record) if record.state != RecordState::Unknown => Some(record),
        _ => lookup::record_by_index(shared, segment, file, record_offset).await?,
    };
    Ok((record, Some(bytes)))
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
    let (record, with_header) = match cached {
        Some((_, record)) => (Some(record), None),
        None => read_header(shared, segment, file, address.offset, offset, length).await?,
    };
    let Some(record) = record else { return Ok(Err(ZoneError::NotFound)) };
    if let Err(error) = check(&record, address, id) {
        return Ok(Err(error));
    }
    let is_within_chunk = offset.checked_add(length as u64).is_some_and(|end| end <= u64::from(record.payload_length));
    if !is_within_chunk {
        return Ok(Err(ZoneError::Refused(format!(
            "{length} bytes at offset {offset} exceed the chunk's length of {}",
            record.payload_length
        ))));
    }
    shared.headers.lock().insert(key, (epoch, record));
    let start = RECORD_HEADER_BYTES as u64 + offset;
    // The first read of a large range bypasses the page cache. Such a chunk was written past the cache too, so it is not cached
    // yet. A recently written chunk is exempt, because it is likely to be read again.
    let is_direct = length > ONE_READ_BYTES_MAX
        && record.payload_length >= DIRECT_CHUNK_BYTES_MIN
        && !shared.is_recent(address.generation)
        && shared.recent_reads.is_first(address, offset + length as u64);
    let bytes = match with_header {
        Some(bytes) => bytes.slice(bytes.len().min(start as usize)..),
        None if is_direct => file.read_direct_at(address.offset.saturating_add(start), length).await?,
        None => file.read_at(address.offset.saturating_add(start), length).await?,
    };
    if bytes.len() < length {
        return Ok(Err(ZoneError::Corrupt(format!("segment {} ends within the chunk", segment.generation))));
    }
    Ok(Ok(bytes))
}
