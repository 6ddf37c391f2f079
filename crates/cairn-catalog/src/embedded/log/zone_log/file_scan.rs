//! Reads one file of the log from its start, and finds where its valid frames end.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use cairn_disk::File;
use cairn_mutation::{Rule, holds};

use super::{Base, LogFile, OpenError, corruption};
use crate::embedded::log::batch::{
    Batch, COUNT_MAX, FILE_HEADER_LENGTH, FRAME_ALIGNMENT, FRAME_HEADER_LENGTH, FileHeader, FrameHeader, frame_length,
};
use crate::embedded::log::outline::{FindChange, Outline};

/// The result of scanning one file.
pub(super) struct FileScan {
    pub(super) file: LogFile,
    pub(super) outline: Outline,
    pub(super) end: Base,
    /// The highest synced index recorded by any frame of this file, including frames after an invalid one (L5).
    pub(super) recorded_sync_index: u64,
    /// Whether frames of this generation follow the last good one.
    pub(super) stale_follows: bool,
}

/// Bytes read at a time during a scan.
const SCAN_BYTES: usize = 1 << 20;

/// Reads a file's frames.
pub(super) async fn scan_file(
    file: Arc<dyn File>,
    name: String,
    generation: u64,
    find_change: FindChange,
    progress: &AtomicU64,
) -> Result<FileScan, OpenError> {
    let length = file.metadata().await?.length;
    let header =
        FileHeader::decode(&file.read_at(0, FILE_HEADER_LENGTH as usize).await?).filter(|header| header.generation == generation);
    let Some(header) = header else {
        // A file is renamed into place only after its header is durable.
        return Err(corruption(&name, 0, "the file's header cannot be read").into());
    };
    if generation > COUNT_MAX || header.base.index > COUNT_MAX {
        return Err(
            corruption(&name, 0, &format!("the generation or the base index {} is out of range", header.base.index)).into()
        );
    }
    let mut scan = FileScan {
        file: LogFile { name, header, file: file.clone(), starts: Vec::new(), end: FILE_HEADER_LENGTH, length },
        outline: Outline::new(header.base),
        end: Base::of_file(&header),
        recorded_sync_index: header.base.index,
        stale_follows: false,
    };
    let mut window = Window { file: &*file, start: 0, bytes: Bytes::new() };
    loop {
        progress.fetch_add(1, Ordering::Relaxed);
        let offset = scan.file.end;
        let Some(frame) = window.get(offset, FRAME_HEADER_LENGTH).await? else {
            break;
        };
        let Some(frame) = FrameHeader::decode(&frame, header.nonce).filter(|frame| frame.generation == generation) else {
            break;
        };
        scan.recorded_sync_index = scan.recorded_sync_index.max(frame.synced_index);
        let Some(encoded) = window.get(offset + FRAME_HEADER_LENGTH as u64, frame.batch_length as usize).await? else {
            break;
        };
        let Ok(batch) = Batch::decode(&encoded) else { break };
        if (!batch.follows(scan.end.position) && holds(Rule::L1)) || batch.store != header.store {
            break;
        }
        scan.file.starts.push((offset / FRAME_ALIGNMENT) as u32);
        scan.file.end += frame_length(frame.batch_length as usize);
        scan.outline.push(&batch, find_change);
        scan.end = Base::of_batch(&batch);
    }
    if let Some(synced_index) = later_frames(&*file, scan.file.end, length, header, progress).await? {
        scan.stale_follows = true;
        scan.recorded_sync_index = scan.recorded_sync_index.max(synced_index);
    }
    Ok(scan)
}

/// The highest synced index recorded by frames of this generation from `offset` on, or `None` if there are none.
async fn later_frames(
    file: &dyn File,
    offset: u64,
    length: u64,
    header: FileHeader,
    progress: &AtomicU64,
) -> io::Result<Option<u64>> {
    let generation = header.generation;
    let nonce = header.nonce;
    let mut window = Window { file, start: 0, bytes: Bytes::new() };
    let mut found = None;
    let mut offset = offset;
    while offset < length {
        progress.fetch_add(1, Ordering::Relaxed);
        if let Some(bytes) = window.get(offset, FRAME_HEADER_LENGTH).await?
            && let Some(header) = FrameHeader::decode(&bytes, nonce)
            && header.generation == generation
        {
            found = found.max(Some(header.synced_index));
        }
        offset += FRAME_ALIGNMENT;
    }
    Ok(found)
}

/// A read buffer for sequential scans.
struct Window<'a> {
    file: &'a dyn File,
    start: u64,
    bytes: Bytes,
}

impl Window<'_> {
    /// Returns this range of the file, or `None` if the file is shorter.
    async fn get(&mut self, offset: u64, length: usize) -> io::Result<Option<Bytes>> {
        let held = self.start..self.start + self.bytes.len() as u64;
        if offset < held.start || offset + length as u64 > held.end {
            self.bytes = self.file.read_at(offset, length.max(SCAN_BYTES)).await?;
            self.start = offset;
        }
        let from = (offset - self.start) as usize;
        Ok((self.bytes.len() >= from + length).then(|| self.bytes.slice(from..from + length)))
    }
}
