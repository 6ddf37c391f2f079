//! The worker that prepares spare files. They are zero-filled and synced, so appending to them changes no file metadata.
//!
//! The worker writes at a limited rate. It reuses retired files if it can and removes the retired files that it does not need.
//! The writer never waits for it: without a spare, the writer allocates a file itself.
//!
//! Prewriting writes every byte twice to save a file system journal commit on each sync. It therefore runs only under small
//! writes. Large writes need all the disk's bandwidth and few syncs. A small zone or a nearly full disk has no spares.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use cairn_disk::File;
use cairn_disk::preallocation::extend;

use super::format::{BLOCK_BYTES, SegmentHeader, SegmentState};
use super::shared::Shared;

/// Size of one write.
const PIECE_BYTES: u64 = 1024 * 1024;
/// Backoff after an error, and the polling interval while there is nothing to do.
const BACKOFF: Duration = Duration::from_secs(10);

/// Prewriting pays off up to this many bytes per sync. A journal commit takes at least 0.25 ms (see [`super::Settings`]), and a
/// disk writes about this much in that time.
const BYTES_PER_SYNC_MAX: u64 = 256 * 1024;

/// Runs until the zone closes.
pub(super) async fn run(shared: Arc<Shared>) {
    let zeros = Bytes::from(vec![0; PIECE_BYTES as usize]);
    while !shared.is_closing() && shared.check_online().is_ok() {
        match step(&shared, &zeros).await {
            Ok(true) => {}
            Ok(false) => {
                let _ = tokio::time::timeout(BACKOFF, shared.pool_changed.notified()).await;
            }
            Err(error) => {
                tracing::warn!(%error, directory = %shared.directory.display(), "cannot prepare a spare segment file");
                back_off(&shared).await;
            }
        }
    }
}

/// Sleeps for the backoff, or until the zone closes.
async fn back_off(shared: &Shared) {
    let start = tokio::time::Instant::now();
    while start.elapsed() < BACKOFF && !shared.is_closing() {
        let _ = tokio::time::timeout(BACKOFF, shared.pool_changed.notified()).await;
    }
}

/// Prepares or removes one file. Returns false if there is nothing to do.
async fn step(shared: &Shared, zeros: &Bytes) -> io::Result<bool> {
    let segment_bytes = shared.settings.segment_bytes;
    let free = shared.environment.disk.free_bytes(&shared.directory).await?;
    let preallocation = shared.settings.preallocation();
    let has_space = preallocation.has_room_for_spares(free.saturating_sub(shared.settings.keep_free_bytes));
    let has_grown = shared.bytes.load(Ordering::Relaxed) >= segment_bytes / 2;
    let (retired, wanted) = {
        let mut pool = shared.pool.lock();
        let held: u64 = pool.ready.iter().map(|(_, length)| length).sum();
        // A zone without any write since opening is idle, and spares would only use up its disk.
        let prewriting_pays_off = pool.bytes_per_sync.is_some_and(|bytes| bytes <= BYTES_PER_SYNC_MAX);
        if preallocation.is_short(free) {
            let spares = std::mem::take(&mut pool.ready);
            pool.retired.extend(spares.into_iter().map(|(slot, _)| slot));
        }
        let lacks_spares = held < shared.settings.reserve_bytes;
        let wanted = prewriting_pays_off && has_grown && has_space && lacks_spares;
        (pool.retired.pop_front(), wanted)
    };
    // Either remove a retired file, or prepare a spare from a retired file or a new one.
    let (slot, file) = match retired {
        // A zone with a summary reuses no file (B17).
        Some(slot) if !wanted || shared.summary_guard.get().is_some() => {
            // Opening the file verifies that it is this zone's and unused.
            shared.file_if(slot, is_unused).await?;
            shared.remove_file(slot).await?;
            return Ok(true);
        }
        // If opening or creating fails, the file may not be ours, so it stays.
        Some(slot) => (slot, shared.file_if(slot, is_unused).await?),
        None if wanted => {
            let slot = shared.slot_next.fetch_add(1, Ordering::Relaxed);
            (slot, shared.create_file(slot).await?)
        }
        None => return Ok(false),
    };
    match prepare(shared, slot, file, zeros).await {
        Ok(true) => {
            shared.pool.lock().ready.push_back((slot, segment_bytes));
            Ok(true)
        }
        Ok(false) => Ok(false),
        Err(error) => {
            // The file holds no data and must not be used after a failed sync.
            let _ = shared.remove_file(slot).await;
            Err(error)
        }
    }
}

/// Whether the file is a spare or retired.
fn is_unused(header: &SegmentHeader) -> bool {
    header.state != SegmentState::InUse
}

/// Fills a file with zeros. Returns false if the zone closed in the meantime.
async fn prepare(shared: &Shared, slot: u32, file: Arc<dyn File>, zeros: &Bytes) -> io::Result<bool> {
    let segment_bytes = shared.settings.segment_bytes;
    file.set_length(segment_bytes).await?;
    extend(&*file, 0, segment_bytes).await?;
    let mut offset = BLOCK_BYTES;
    while offset < segment_bytes {
        if shared.is_closing() || shared.check_online().is_err() {
            return Ok(false);
        }
        let length = PIECE_BYTES.min(segment_bytes - offset);
        file.write_at(offset, &[zeros.slice(..length as usize)]).await?;
        offset += length;
        let nanoseconds = u128::from(length) * 1_000_000_000 / u128::from(shared.settings.prewrite_bytes_per_second);
        tokio::time::sleep(Duration::from_nanos(u64::try_from(nanoseconds).unwrap_or(u64::MAX))).await;
    }
    shared.make_spare(slot, &*file).await?;
    Ok(true)
}
