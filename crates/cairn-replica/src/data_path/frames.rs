//! Reads a chunk for a background job, and combines the good frames of damaged copies or shards (B11).
//!
//! A chunk is readable if each of its frames has one good copy, or five good shards. Clients and jobs share that definition.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use cairn_mutation::{Rule, holds};
use cairn_types::frame::{FRAME_DATA_LENGTH, FrameError};

use super::copy::{self, CopyError};
use super::read::ReadError;
use super::shard_read::ShardRead;
use crate::catalog_port::{Blob, Layout};
use crate::jobs::corruption_queue::CorruptionReport;
use crate::replicator::Replicator;

/// Splits a range of a chunk at a frame boundary, with the second half first. `None` if the range lies within one frame. Each
/// copy or data shard holds `stored_length` bytes of the chunk, and has frames of its own.
fn halves(range: &Range<u64>, stored_length: u64) -> Option<[Range<u64>; 2]> {
    let frame_start = |offset: u64| offset - offset % stored_length % FRAME_DATA_LENGTH as u64;
    let middle_frame = frame_start(range.start.midpoint(range.end));
    // If the middle is in the range's first frame, only the last frame is split off.
    let at = if middle_frame > range.start { middle_frame } else { frame_start(range.end - 1) };
    if at <= range.start {
        return None;
    }
    Some([at..range.end, range.start..at])
}

impl Replicator {
    /// Reads and verifies a chunk's data in either layout (B1). Missing and corrupt copies or shards are added to `faults`.
    pub(crate) async fn read_chunk(
        self: &Arc<Self>,
        blob: &Blob,
        chunk: u32,
        faults: &mut Vec<CorruptionReport>,
    ) -> Result<Vec<Bytes>, ReadError> {
        match self.read_range(blob, chunk, blob.whole(chunk), faults).await {
            Err(error) if !faults.is_empty() => self.combine_frames(blob, chunk, blob.whole(chunk), error).await,
            read => read,
        }
    }

    /// Reads a range from one copy, or from shards, in which all of it is intact.
    async fn read_range(
        self: &Arc<Self>,
        blob: &Blob,
        chunk: u32,
        range: Range<u64>,
        faults: &mut Vec<CorruptionReport>,
    ) -> Result<Vec<Bytes>, ReadError> {
        let record = blob.content.chunks.get(chunk as usize).ok_or(ReadError::Lost(chunk))?;
        if blob.content.layout == Layout::ErasureCoded {
            return ShardRead { replicator: self, blob, chunk, is_urgent: false }.data(range, faults).await;
        }
        let unreadable = |error: FrameError| ReadError::Record(error.to_string());
        let shape = blob.shape(record).map_err(unreadable)?;
        let span = shape.span(range).map_err(unreadable)?;
        let mut error = ReadError::Lost(chunk);
        for (zone, replica) in self.sources(record) {
            match copy::read_span(&self.zones, zone, replica, blob.chunk_id(chunk), shape, &span).await {
                Ok((_, data)) => return Ok(data),
                Err(CopyError::Corrupt(_)) => faults.push(blob.report(chunk, zone, replica)),
                Err(_) => error = ReadError::Unavailable,
            }
        }
        Err(error)
    }

    /// Reads a range in ever smaller parts, after a read of all of it has failed with `error`. Returns that error again at the
    /// first frame that cannot be read. It reports no corruption, because the failed read has met every damaged copy.
    ///
    /// Halving takes a few reads for each bad frame. SeaweedFS reads a whole needle for any range, so one read for each frame
    /// would cost far more.
    pub(crate) async fn combine_frames(
        self: &Arc<Self>,
        blob: &Blob,
        chunk: u32,
        range: Range<u64>,
        error: ReadError,
    ) -> Result<Vec<Bytes>, ReadError> {
        let slots = blob.content.layout.slots(chunk);
        let mut blob = blob.clone();
        let stored_length = slots.first().and_then(|slot| blob.chunk(slot.0)).map_or(0, |stored| u64::from(stored.data_length));
        if stored_length == 0 || range.is_empty() || !holds(Rule::B11Frames) {
            return Err(error);
        }
        // Drop the current copies in unavailable zones. Otherwise every part would wait for a hung zone.
        for (ordinal, zone) in slots {
            if error == ReadError::Unavailable
                && !self.zones.serves_reads(zone)
                && let Some(slot) = blob.content.slot_mut(ordinal, zone)
            {
                slot.take_if(|replica| !self.is_retired(zone, replica));
            }
        }
        let Some(both_halves) = halves(&range, stored_length) else { return Err(error) };
        // A stack with the earliest part on top, so that the data is read in order.
        let mut unread = Vec::from(both_halves);
        let mut data = Vec::new();
        while let Some(part) = unread.pop() {
            let mut faults = Vec::new();
            if let Ok(read) = self.read_range(&blob, chunk, part.clone(), &mut faults).await {
                data.extend(read);
            } else if !faults.is_empty()
                && let Some(smaller) = halves(&part, stored_length)
            {
                unread.extend(smaller);
            } else {
                return Err(error);
            }
        }
        Ok(data)
    }
}
