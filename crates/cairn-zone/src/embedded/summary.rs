//! Loads and saves the summary of the sealed segments, and checks its entries against their files (B17).
//!
//! A summary may be old, but must not hide a newer generation in a file that it lists. A zone with a summary therefore reuses
//! neither files nor their numbers. Releases up to 0.5.0 do reuse them, but they first delete every empty segment file. The
//! zone therefore keeps one empty file, the *guard*. While it exists, no such release has opened the zone since the summary.

use std::io;
use std::path::Path;
use std::sync::atomic::Ordering;

use cairn_disk::{Disk, OpenMode};

use super::format::SegmentState;
use super::format::summary::{Sealed, Summary};
use super::inspect::{Candidate, Content, Inspected, inspect};
use super::segment::{Check, Index, Live, Segment};
use super::shared::{Owner, Shared, file_name};
use super::{OpenError, index_file};

const NAME: &str = "summary";
const NEW_NAME: &str = "summary.new";
/// Bounds the memory for a corrupt file. This many segments hold 256 TiB.
const SEGMENTS_MAX: usize = 1 << 22;
/// The summary is saved again when it lacks more than one in this many segments. After a crash, the opening must read the
/// segments that the summary lacks.
const UNLISTED_ONE_IN: usize = 32;

/// The zone's summary, if it has a valid one.
pub(super) async fn load(disk: &dyn Disk, directory: &Path, names: &[String], owner: Owner) -> Option<Summary> {
    if !names.iter().any(|name| name == NAME) {
        return None;
    }
    let file = disk.open(&directory.join(NAME), OpenMode::Read).await.ok()?;
    let length = usize::try_from(file.metadata().await.ok()?.length).ok()?.min(Summary::length(SEGMENTS_MAX));
    let summary = Summary::parse(&file.read_at(0, length).await.ok()?).ok()?;
    let is_own = owner == Owner { store: summary.store, zone: summary.zone, incarnation: summary.incarnation };
    let is_guarded = disk.metadata(&directory.join(file_name(summary.guard))).await.ok()?.length == 0;
    let is_plausible = summary.segments.iter().all(|sealed| index_file::fits(&sealed.index, sealed.index.file_end()));
    (is_own && is_guarded && is_plausible).then_some(summary)
}

/// What an inspection of the segment's file is expected to find.
pub(super) fn assume(sealed: &Sealed, owner: Owner) -> Inspected {
    let index = sealed.index;
    let live = Live { count: sealed.live_count, bytes: sealed.live_bytes, record_bytes: sealed.live_record_bytes };
    Inspected::Live(Box::new(Candidate {
        slot: sealed.slot,
        length: index.file_end(),
        header: owner.header(SegmentState::InUse, index.generation, index.nonce, index.base_position),
        header_lost: false,
        check: Check::Pending,
        content: Content::Indexed(index, live),
    }))
}

/// Inspects the file of an unchecked segment, and corrects the counters. It must not race with a deletion.
pub(super) async fn check(shared: &Shared, segment: &Segment) {
    let found = live_chunks(shared, segment).await;
    let mut inner = segment.inner.lock();
    match found {
        Ok(live) if inner.check == Check::Pending => {
            // `fetch_add` wraps too, so a negative difference lowers the counter.
            shared.chunks.fetch_add(live.count.wrapping_sub(inner.live.count), Ordering::Relaxed);
            shared.bytes.fetch_add(live.bytes.wrapping_sub(inner.live.bytes), Ordering::Relaxed);
            inner.live = live;
            inner.check = Check::Passed;
            shared.progress.advance();
        }
        Ok(_) => {}
        Err(error) => {
            tracing::warn!(file = %shared.path(segment.slot).display(), %error, "a sealed segment has failed its check");
            inner.check = Check::Failed;
        }
    }
}

async fn live_chunks(shared: &Shared, segment: &Segment) -> Result<Live, OpenError> {
    let file = shared.environment.disk.open(&shared.path(segment.slot), OpenMode::Read).await?;
    let live = match inspect(segment.slot, file, shared.owner).await? {
        Inspected::Live(found) if !found.header_lost => match found.content {
            Content::Indexed(index, live) if Some(index) == segment.stored() => Some(live),
            _ => None,
        },
        Inspected::Retired(_, header) if header.nonce == segment.nonce => Some(Live::default()),
        _ => None,
    };
    live.ok_or_else(|| OpenError::Refused("the file's header or index has changed".to_owned()))
}

/// Whether to save a new summary. `unlisted` is the number of segments that the last summary lacks.
pub(super) fn is_due(shared: &Shared, unlisted: usize) -> bool {
    let total = shared.table.read().segments.len();
    total >= shared.settings.summary_segments_min && unlisted > total / UNLISTED_ONE_IN
}

/// Replaces the summary. After a failure, the next opening reads more files.
pub(super) async fn save(shared: &Shared) {
    let Err(error) = write(shared).await else { return };
    tracing::warn!(directory = %shared.directory.display(), %error, "cannot save the summary of the sealed segments");
    let has_failed = shared.table.read().segments.values().any(|segment| segment.inner.lock().check == Check::Failed);
    if shared.check_present().await.is_ok() {
        let _ = remove(shared, NEW_NAME).await;
        // With the old summary, every opening would skip the segment that needs recovery.
        if has_failed {
            let _ = remove(shared, NAME).await;
        }
    }
}

/// Deletes a summary that the opening has not used, before a new file can be mistaken for its guard.
pub(super) async fn discard(shared: &Shared, names: &[String]) -> io::Result<()> {
    if names.iter().any(|name| name == NAME) {
        remove(shared, NAME).await?;
        shared.environment.disk.sync_directory(&shared.directory).await?;
    }
    Ok(())
}

async fn remove(shared: &Shared, name: &str) -> io::Result<()> {
    match shared.environment.disk.remove_file(&shared.directory.join(name)).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

async fn write(shared: &Shared) -> io::Result<()> {
    let guard = if let Some(guard) = shared.summary_guard.get() {
        *guard
    } else {
        let slot = shared.slot_next.fetch_add(1, Ordering::Relaxed);
        shared.create_file(slot).await?;
        *shared.summary_guard.get_or_init(|| slot)
    };
    let Owner { store, zone, incarnation } = shared.owner;
    let bytes = Summary { store, zone, incarnation, guard, segments: sealed(shared) }.encode();
    let disk = &shared.environment.disk;
    let new = shared.directory.join(NEW_NAME);
    shared.check_present().await?;
    remove(shared, NEW_NAME).await?;
    let file = disk.open(&new, OpenMode::CreateNew).await?;
    file.write_at(0, &[bytes.into()]).await?;
    shared.sync(&*file).await?;
    disk.rename(&new, &shared.directory.join(NAME)).await?;
    disk.sync_directory(&shared.directory).await
}

/// The segments that an opening may skip. The newest one holds the zone's position, so it is always read (L7).
fn sealed(shared: &Shared) -> Vec<Sealed> {
    let table = shared.table.read();
    let older = table.segments.values().take(table.segments.len().saturating_sub(1).min(SEGMENTS_MAX));
    let entries = older.filter_map(|segment| {
        let inner = segment.inner.lock();
        let Index::Stored(index) = inner.index else { return None };
        let Live { count, bytes, record_bytes } = inner.live;
        let entry = Sealed { slot: segment.slot, index, live_count: count, live_bytes: bytes, live_record_bytes: record_bytes };
        (count > 0 && !inner.is_corrupt && inner.check != Check::Failed).then_some(entry)
    });
    entries.collect()
}
