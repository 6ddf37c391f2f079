//! Lists stored chunks by generation and then by offset. Records never move in this order.
//!
//! A cursor names the last record visited. New chunks go to the end of the newest generation or to a later one, and a reused file
//! gets a new generation. A chunk that exists for the whole scan is therefore listed exactly once.

use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use cairn_types::SessionId;

use super::format::locator::{put_number, take_number};
use super::format::{BLOCK_BYTES, Entry, RecordState};
use super::lookup::{self, read_failed};
use super::segment::Segment;
use super::shared::Shared;
use crate::{Found, Page, ZoneError};

const CURSOR_VERSION: u8 = 1;
/// The most segments read for one page. This bounds a page in a zone full of deleted chunks.
const SEGMENTS_MAX: usize = 64;

/// A listing resumes after the record at this generation and offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Cursor {
    generation: u64,
    offset: u64,
}

impl Cursor {
    fn encode(self) -> Bytes {
        let mut out = vec![CURSOR_VERSION];
        put_number(&mut out, self.generation);
        put_number(&mut out, self.offset / BLOCK_BYTES);
        Bytes::from(out)
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (version, mut rest) = bytes.split_first()?;
        let generation = take_number(&mut rest)?;
        let offset = take_number(&mut rest)?.checked_mul(BLOCK_BYTES)?;
        (*version == CURSOR_VERSION && rest.is_empty()).then_some(Self { generation, offset })
    }
}

/// Lists one page of the chunks written under session `since` or later.
pub(super) async fn enumerate(
    shared: Arc<Shared>,
    since: SessionId,
    from: Option<Bytes>,
    count_max: usize,
) -> Result<Page, ZoneError> {
    let every_segment = |_: &Segment| true;
    page(&shared, since, from, count_max, every_segment, OnCorruption::Fail).await
}

/// Lists one page of the live chunks in sparse segments. The newest segment is excluded because it cannot be retired.
pub(super) async fn sparse(shared: Arc<Shared>, from: Option<Bytes>, count_max: usize) -> Result<Page, ZoneError> {
    let settings = &shared.settings;
    let free = shared.free_bytes().await?;
    let available = free.saturating_sub(settings.keep_free_bytes);
    // Without space for a whole segment, a new segment may hold a single record, and so be sparse itself. In that case, offer
    // only segments whose compaction frees more space than it needs, and only as many as fit in the free space.
    let is_short = available < settings.segment_bytes;
    let mut space_left = free.saturating_sub(settings.keep_free_always()).saturating_add(allocated_free_bytes(&shared));
    let newest = shared.table.read().newest();
    let can_punch = shared.can_punch.load(Ordering::Relaxed);
    let is_sparse = |segment: &Segment| {
        let inner = segment.inner.lock();
        if Some(segment.generation) == newest || !inner.is_sparse(settings.sparse_percent, can_punch) {
            return false;
        }
        let needed = inner.compaction_bytes();
        if !is_short {
            return true;
        }
        let fits = needed <= space_left && inner.is_worth_compacting(can_punch);
        if fits {
            space_left -= needed;
        }
        fits
    };
    page(&shared, SessionId(0), from, count_max, is_sparse, OnCorruption::Skip).await
}

/// Unused space in files that are already allocated.
fn allocated_free_bytes(shared: &Shared) -> u64 {
    let ready: u64 = shared.pool.lock().ready.iter().map(|(_, length)| length).sum();
    let newest = shared.table.read().segments.last_key_value().map(|(_, segment)| segment.clone());
    let rest = newest.map_or(0, |newest| {
        let inner = newest.inner.lock();
        inner.capacity.saturating_sub(inner.data_end)
    });
    ready.saturating_add(rest)
}

/// What to do when a segment's entries cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OnCorruption {
    /// Fail the page. A caller that lists everything must not mistake a partial result for a complete one.
    Fail,
    /// Skip the segment, so that it does not block compaction of the segments after it.
    Skip,
}

/// Lists one page of the segments that match `is_wanted`.
async fn page(
    shared: &Shared,
    since: SessionId,
    from: Option<Bytes>,
    count_max: usize,
    mut is_wanted: impl FnMut(&Segment) -> bool + Send,
    on_corruption: OnCorruption,
) -> Result<Page, ZoneError> {
    let start = match from {
        None => Cursor { generation: 0, offset: 0 },
        Some(bytes) => Cursor::decode(&bytes).ok_or_else(|| ZoneError::Refused("this is not a cursor of this engine".into()))?,
    };
    let count_max = count_max.clamp(1, shared.settings.enumerate_count_max);
    let segments: Vec<Arc<Segment>> = {
        let table = shared.table.read();
        let from = (Bound::Included(start.generation), Bound::Unbounded);
        let wanted = table.segments.range(from).map(|(_, segment)| segment).filter(|segment| is_wanted(segment));
        wanted.take(SEGMENTS_MAX + 1).cloned().collect()
    };
    let mut page = Page::default();
    for (at, segment) in segments.iter().enumerate() {
        let after = if segment.generation == start.generation { start.offset } else { 0 };
        // The segment beyond the limit is not read. It only shows where the next page starts.
        if at == SEGMENTS_MAX {
            page.next = Some(Cursor { generation: segment.generation, offset: after }.encode());
            return Ok(page);
        }
        let entries = match live_entries(shared, segment, since, after).await {
            Err(error @ ZoneError::Corrupt(_)) if on_corruption == OnCorruption::Skip => {
                tracing::debug!(%error, segment = segment.generation, "skipping a corrupt segment");
                continue;
            }
            entries => entries?,
        };
        for entry in entries {
            if page.found.len() == count_max {
                // More chunks follow. The cursor points at the last one returned.
                return Ok(page);
            }
            page.found.push(Found {
                session: entry.session,
                id: entry.id,
                locator: shared.address(segment, &entry).encode(),
                length: u64::from(entry.payload_length),
            });
            page.next = Some(Cursor { generation: segment.generation, offset: entry.offset }.encode());
        }
    }
    page.next = None;
    Ok(page)
}

/// The live records after this offset that were written under session `since` or later.
async fn live_entries(shared: &Shared, segment: &Arc<Segment>, since: SessionId, after: u64) -> Result<Vec<Entry>, ZoneError> {
    {
        let inner = segment.inner.lock();
        if inner.retired || inner.live.count == 0 || inner.session_max < since {
            return Ok(Vec::new());
        }
    }
    let all = async {
        let file = shared.file(segment).await?;
        lookup::entries(shared, segment, &*file).await
    };
    let mut entries = match all.await {
        Ok(entries) => entries,
        Err(error) => match read_failed(shared, segment, error).await {
            ZoneError::NotFound => Vec::new(),
            other => return Err(other),
        },
    };
    if segment.inner.lock().retired {
        entries.clear();
    }
    entries.retain(|entry| entry.offset > after && entry.session >= since && entry.state != RecordState::Dead);
    Ok(entries)
}
