//! Reads and verifies a whole chunk from one zone, in its stored form (B1). Background jobs use this to copy and check chunks.

use bytes::Bytes;
use cairn_types::frame::{ChunkShape, FRAME_DATA_LENGTH, Span};
use cairn_types::{ChunkId, ZoneIndex};
use cairn_zone::ZoneError;

use crate::catalog_port::{Blob, ChunkRecord, Replica};
use crate::zones::Zones;

/// The data bytes per read and verification step.
const STEP: u64 = 16 * FRAME_DATA_LENGTH as u64;

/// Why a copy could not be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CopyError {
    /// The zone does not respond, so the state of the copy is unknown.
    #[error("the zone does not respond: {0}")]
    Unavailable(String),
    /// The copy is missing or fails verification.
    #[error("the copy is corrupt: {0}")]
    Corrupt(String),
    /// The record describes a chunk format that this version of Cairn cannot read.
    #[error("cannot read the blob record: {0}")]
    Record(String),
}

/// Whether a read error shows a bad copy and not just an unavailable zone. If the zone rejects a range that the record allows,
/// the copy is truncated.
pub(crate) fn indicates_bad_copy(error: &ZoneError) -> bool {
    match error {
        ZoneError::NotFound | ZoneError::Mismatch(_) | ZoneError::Corrupt(_) | ZoneError::Refused(_) => true,
        ZoneError::Offline(_) | ZoneError::VolumeUnavailable(_) | ZoneError::Full(_) => false,
    }
}

/// Reads one whole copy of a chunk and verifies every frame. Returns the stored form, including the checksums.
pub(crate) async fn read_stored(
    zones: &Zones,
    zone: ZoneIndex,
    replica: &Replica,
    blob: &Blob,
    ordinal: u32,
    chunk: &ChunkRecord,
) -> Result<Vec<Bytes>, CopyError> {
    let shape = blob.shape(chunk).map_err(|error| CopyError::Record(error.to_string()))?;
    read_shaped(zones, zone, replica, blob.chunk_id(ordinal), shape).await
}

/// Like [`read_stored`], but keeps no data, so it holds only one step in memory.
pub(crate) async fn verify_stored(
    zones: &Zones,
    zone: ZoneIndex,
    replica: &Replica,
    blob: &Blob,
    ordinal: u32,
    chunk: &ChunkRecord,
) -> Result<(), CopyError> {
    let shape = blob.shape(chunk).map_err(|error| CopyError::Record(error.to_string()))?;
    read_in_steps(zones, zone, replica, blob.chunk_id(ordinal), shape, drop).await
}

/// Reads one whole copy, and passes the verified data of each step to `receive`.
pub(crate) async fn read_in_steps(
    zones: &Zones,
    zone: ZoneIndex,
    replica: &Replica,
    id: ChunkId,
    shape: ChunkShape,
    mut receive: impl FnMut(Vec<Bytes>),
) -> Result<(), CopyError> {
    for span in steps(shape) {
        receive(read_span(zones, zone, replica, id, shape, &span?).await?.1);
    }
    Ok(())
}

fn steps(shape: ChunkShape) -> impl Iterator<Item = Result<Span, CopyError>> {
    (0..shape.data_length()).step_by(STEP as usize).map(move |start| {
        shape.span(start..(start + STEP).min(shape.data_length())).map_err(|error| CopyError::Record(error.to_string()))
    })
}

/// Like [`read_stored`], for a caller that has the chunk's layout but no record.
pub(crate) async fn read_shaped(
    zones: &Zones,
    zone: ZoneIndex,
    replica: &Replica,
    id: ChunkId,
    shape: ChunkShape,
) -> Result<Vec<Bytes>, CopyError> {
    let mut pieces = Vec::new();
    for span in steps(shape) {
        pieces.extend(read_span(zones, zone, replica, id, shape, &span?).await?.0);
    }
    Ok(pieces)
}

/// Reads and verifies some frames in one request. Returns their stored form, and the span's data.
pub(crate) async fn read_span(
    zones: &Zones,
    zone: ZoneIndex,
    replica: &Replica,
    id: ChunkId,
    shape: ChunkShape,
    span: &Span,
) -> Result<(Vec<Bytes>, Vec<Bytes>), CopyError> {
    let stored = match zones.read(zone, replica, id, span.stored.start, span.stored_length()).await {
        Ok(stored) => stored,
        Err(error) if indicates_bad_copy(&error) => return Err(CopyError::Corrupt(error.to_string())),
        Err(error) => return Err(CopyError::Unavailable(error.to_string())),
    };
    let data = shape.verify_pieces(id, span, &stored).map_err(|error| CopyError::Corrupt(error.to_string()))?;
    Ok((stored, data))
}
