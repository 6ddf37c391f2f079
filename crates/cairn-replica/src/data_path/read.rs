//! Reads from the nearest healthy zone, with a hedged read to the next. Every frame is verified before it is returned (B1).
//!
//! A corrupt or missing copy is reported and skipped, and the client gets the bytes from another zone. A read that has run for
//! more than half the garbage grace period checks before each piece that its version still exists (S4).
//!
//! An erasure-coded chunk is read by [`shard_read`](super::shard_read). If no copy has a whole piece, the read combines their
//! good frames (B11).
//!
//! Frequently read frames come from the [`chunk_cache`](super::chunk_cache), which bypasses the zones and their circuit breakers.
//!
//! A reader holds the current piece and one piece of read-ahead. The pieces of slow clients get smaller when memory is short
//! ([`downloads`](super::downloads)). If a zone prefers it, a piece grows up to a whole chunk instead
//! ([`large_reads`](super::large_reads)).

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use cairn_jobs::OwnedTask;
use cairn_types::frame::{ChunkShape, FRAME_DATA_LENGTH, Span};
use cairn_types::{Backoff, ChunkId, ZoneIndex};
use cairn_zone::{ReadSize, ZoneError};
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::catalog_port::{Blob, ChunkRecord, Layout, PerZone, PortResult, Replica};
use crate::data_path::budget::MemoryPermit;
use crate::data_path::copy::indicates_bad_copy;
use crate::data_path::hinted_read::HintedRead;
use crate::data_path::read_plan::{self, Candidate, ReadAttempt, ReadStep};
use crate::data_path::shard_read::{ShardRead, slice};
pub use crate::data_path::sizing::Delivered;
use crate::data_path::sizing::{self, Pace, PaceMeter};
use crate::jobs::corruption_queue::CorruptionReport;
use crate::jobs::repair::ClientOperation;
use crate::replicator::{Counters, Replicator};
use crate::zones::circuit_breaker::Admission;
use crate::zones::latency::Latency;

/// Why a read ended early. The bytes returned before the error are valid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The range extends past the end of the blob.
    #[error("the range extends past the end of the blob")]
    Range,
    /// No zone that holds the data responds.
    #[error("no zone that holds the data is available")]
    Unavailable,
    /// The version was deleted during the read (S4).
    #[error("the version was deleted during the read")]
    Gone,
    /// Every copy of the chunk is corrupt or missing.
    #[error("every copy of chunk {0} is corrupt or missing")]
    Lost(u32),
    /// The record describes a chunk format that this version of Cairn cannot read.
    #[error("cannot read the blob record: {0}")]
    Record(String),
}

/// Checks whether the version being read still exists.
pub type Recheck = Arc<dyn Fn() -> BoxFuture<'static, PortResult<bool>> + Send + Sync>;

/// What to read.
#[derive(Clone)]
pub struct ReadRequest {
    /// The blob's record from the catalog.
    pub blob: Arc<Blob>,
    /// The range of data bytes.
    pub range: Range<u64>,
    /// When the client's request began. All blobs of an object share this time.
    pub began: Instant,
    /// The check for S4. `None` is only for reads that are always short.
    pub recheck: Option<Recheck>,
    /// A read that was sent before the catalog confirmed the blob.
    pub hinted: HintedRead,
}

/// The read-ahead task, aborted on drop.
struct ReadAhead {
    task: OwnedTask<Result<Prefetched, ReadError>>,
    permit: Option<MemoryPermit>,
}

/// Fetched data, and the blob's new record if it was reloaded.
struct Fetched {
    slices: Vec<Bytes>,
    changed: Option<Arc<Blob>>,
}

impl Fetched {
    fn length(&self) -> u64 {
        self.slices.iter().map(|slice| slice.len() as u64).sum()
    }
}

struct Prefetched {
    fetched: Fetched,
    ready_at: Instant,
}

/// A range of one chunk.
#[derive(Debug, Clone)]
pub(super) struct Piece {
    pub(super) ordinal: u32,
    pub(super) data: Range<u64>,
}

impl Piece {
    pub(super) fn length(&self) -> usize {
        (self.data.end - self.data.start) as usize
    }
}

/// The end of a piece of at most `most` bytes of `data`. It is at a frame boundary, so that no frame is read twice.
fn end_after(data: &Range<u64>, most: u64) -> u64 {
    let end = data.start.saturating_add(most);
    if end < data.end { end - end % FRAME_DATA_LENGTH as u64 } else { data.end }
}

/// Reads a range of a blob, in order.
pub struct BlobReader {
    replicator: Arc<Replicator>,
    meter: PaceMeter,
    request: ReadRequest,
    /// The start of the next piece: the chunk's ordinal and the data offset in it.
    next: (u32, u64),
    unfetched: u64,
    fetched: u64,
    ahead: Option<ReadAhead>,
    ready: VecDeque<Bytes>,
    /// The memory of the current piece, if that is a large one.
    permit: Option<MemoryPermit>,
    ended: bool,
    fresh: Fresh,
}

/// A newer record of the blob. A background task stores it here after a copy was not found at its old locator.
type Fresh = Arc<Mutex<Option<Arc<Blob>>>>;

impl Replicator {
    /// Creates a reader for a range of a blob. No I/O happens before the first [`BlobReader::next`]. Fails with
    /// [`ReadError::Range`].
    pub fn read(self: &Arc<Self>, request: ReadRequest) -> Result<BlobReader, ReadError> {
        let Range { start, end } = request.range.clone();
        if start > end || end > request.blob.content.length() {
            return Err(ReadError::Range);
        }
        let mut offset = start;
        let mut ordinal = 0;
        for chunk in &request.blob.content.chunks {
            let length = u64::from(chunk.data_length);
            if offset < length {
                break;
            }
            offset -= length;
            ordinal += 1;
        }
        Ok(BlobReader {
            replicator: Arc::clone(self),
            meter: PaceMeter::new(end - start),
            request,
            next: (ordinal, offset),
            unfetched: end - start,
            fetched: 0,
            ahead: None,
            ready: VecDeque::new(),
            permit: None,
            ended: false,
            fresh: Fresh::default(),
        })
    }
}

impl BlobReader {
    /// Continues a download whose client is still receiving an earlier part.
    #[must_use]
    pub fn continuing(self, earlier: Delivered) -> Self {
        let meter = PaceMeter::continuing(earlier);
        Self { meter, fetched: if meter.pace == Pace::Fast { earlier.bytes } else { 0 }, ..self }
    }

    /// Sends the read of the first piece, for a blob that is only a hint. A large piece is not read, because the hint may be
    /// wrong.
    #[must_use]
    pub fn into_hinted_read(self) -> Option<HintedRead> {
        let (piece, None) = self.plan_piece()? else { return None };
        HintedRead::start(&self.replicator, &self.request.blob, &piece)
    }

    /// The next verified bytes. Returns `None` at the end and after an error.
    pub async fn next(&mut self) -> Option<Result<Bytes, ReadError>> {
        loop {
            if let Some(bytes) = self.ready.pop_front() {
                return Some(Ok(bytes));
            }
            self.permit = None;
            if self.ended {
                return None;
            }
            let fetched = if let Some(ahead) = self.ahead.as_mut() {
                let prefetched = (&mut ahead.task.0).await.unwrap_or(Err(ReadError::Unavailable));
                self.permit = ahead.permit.take();
                self.ahead = None;
                if let Ok(Prefetched { fetched, ready_at }) = &prefetched {
                    self.meter.took(fetched.length(), ready_at.elapsed());
                }
                prefetched.map(|prefetched| prefetched.fetched)
            } else if let Some((piece, permit)) = self.plan_piece() {
                if piece.length() > FRAME_DATA_LENGTH {
                    self.read_ahead(piece, permit);
                    continue;
                }
                fetch(Arc::clone(&self.replicator), self.request.clone(), piece, Arc::clone(&self.fresh)).await
            } else {
                self.ended = true;
                return None;
            };
            match fetched {
                Ok(fetched) => self.accept(fetched),
                Err(error) => {
                    self.ended = true;
                    return Some(Err(error));
                }
            }
            if let Some(fresh) = self.fresh.lock().take() {
                self.request.blob = fresh;
            }
            if let Some((piece, permit)) = self.plan_piece() {
                self.read_ahead(piece, permit);
            }
        }
    }

    /// Queues a fetched piece for the client, and moves past it.
    fn accept(&mut self, fetched: Fetched) {
        // The memory for a hedged read is no longer needed.
        if self.request.blob.content.layout == Layout::ThreeCopies
            && let Some(permit) = &mut self.permit
        {
            permit.shrink_to(fetched.length() as usize);
        }
        self.advance(fetched.length());
        self.ready.extend(fetched.slices);
        // If copies were moved, read the next pieces from their new locators.
        if let Some(changed) = fetched.changed {
            self.request.blob = changed;
        }
    }

    /// Starts to fetch a piece in a task of its own. The reader of a stalled client is not polled, so without the task it would
    /// keep its turn to fetch.
    fn read_ahead(&mut self, piece: Piece, permit: Option<MemoryPermit>) {
        let replicator = Arc::clone(&self.replicator);
        let request = self.request.clone();
        let fresh = Arc::clone(&self.fresh);
        let pace = self.meter.pace;
        let has_memory = permit.is_some() || piece.length() <= FRAME_DATA_LENGTH;
        let task = cairn_jobs::spawn_bounded(async move {
            let fetched = if has_memory {
                fetch(replicator, request, piece, fresh).await?
            } else {
                fetch_in_turn(replicator, request, piece, fresh, pace).await?
            };
            Ok(Prefetched { fetched, ready_at: Instant::now() })
        });
        self.ahead = Some(ReadAhead { task: OwnedTask(task), permit });
    }

    fn chunk_length(&self, ordinal: u32) -> Option<u64> {
        Some(self.request.blob.content.chunks.get(ordinal as usize)?.data_length.into())
    }

    fn advance(&mut self, length: u64) {
        let (ordinal, start) = self.next;
        let end = start + length;
        self.next = if self.chunk_length(ordinal).is_some_and(|chunk| end < chunk) { (ordinal, end) } else { (ordinal + 1, 0) };
        self.unfetched -= length;
        self.fetched += length;
    }

    /// Chooses the next piece. A large piece comes with a permit for its memory. Returns `None` at the end of the range, and if
    /// the next chunk has to wait for the memory of the current one.
    fn plan_piece(&self) -> Option<(Piece, Option<MemoryPermit>)> {
        if self.unfetched == 0 {
            return None;
        }
        let (ordinal, start) = self.next;
        let chunk_length = self.chunk_length(ordinal)?;
        let replicator = &self.replicator;
        let furthest = (start + self.unfetched).min(chunk_length.max(start));
        let small_end = end_after(&(start..furthest), sizing::read_data_length(self.fetched, self.unfetched));
        let small = Piece { ordinal, data: start..small_end };
        if small_end >= furthest {
            return Some((small, None));
        }
        let covers_chunk = start == 0 && furthest == chunk_length;
        let size = self.read_size(ordinal, covers_chunk);
        let large_end = match size {
            ReadSize::Small => small_end,
            ReadSize::Large => end_after(&(start..furthest), sizing::large_read_length(self.fetched)),
            ReadSize::Whole => furthest,
        };
        if large_end <= small_end {
            return Some((small, None));
        }
        // An erasure-coded piece needs memory for the five shards that are read, and for up to two that are decoded. A replicated
        // piece needs twice its length, because a hedged read may fetch it a second time.
        let is_coded = self.request.blob.content.layout == Layout::ErasureCoded;
        let memory = if is_coded { (large_end - start) * 7 / 5 } else { (large_end - start) * 2 };
        if let Some(permit) = replicator.large_reads.budget.try_acquire(memory as usize) {
            return Some((Piece { ordinal, data: start..large_end }, Some(permit)));
        }
        let waits_for_current_piece = size == ReadSize::Whole && self.permit.is_some();
        if waits_for_current_piece { None } else { Some((small, None)) }
    }

    /// The best size of the pieces of a chunk. `covers_chunk` means that all of it is still to be read.
    fn read_size(&self, chunk: u32, covers_chunk: bool) -> ReadSize {
        let replicator = &self.replicator;
        let blob = &self.request.blob;
        let is_slow = self.meter.pace == Pace::Slow || replicator.large_reads.is_paused();
        let preferred = if is_slow { ReadSize::Small } else { replicator.zones.read_size() };
        if blob.content.layout == Layout::ThreeCopies {
            return if covers_chunk { preferred } else { preferred.min(ReadSize::Large) };
        }
        let needs_decoding = || ShardRead { replicator, blob, chunk, is_urgent: true }.needs_decoding();
        if covers_chunk && (preferred == ReadSize::Whole || needs_decoding()) { ReadSize::Whole } else { ReadSize::Small }
    }
}

/// Waits for a turn, and fetches as much of the piece as the memory for downloads allows.
async fn fetch_in_turn(
    replicator: Arc<Replicator>,
    request: ReadRequest,
    mut piece: Piece,
    fresh: Fresh,
    pace: Pace,
) -> Result<Fetched, ReadError> {
    let downloads = &replicator.downloads;
    let mut turn = downloads.turns.try_acquire(piece.length());
    if turn.is_none() && !is_cached(&replicator, &request.blob, &piece) {
        turn = Some(downloads.turns.acquire(piece.length()).await);
    }
    let grant = downloads.grant(piece.length(), pace);
    let granted_bytes = grant.as_ref().map_or(FRAME_DATA_LENGTH, |grant| grant.bytes);
    piece.data.end = end_after(&piece.data, granted_bytes as u64);
    if let Some(turn) = &mut turn {
        turn.shrink_to(piece.length());
    }
    // Release the turn after this time, even if the fetch goes on. Otherwise reads of unreachable chunks would hold up all other
    // reads until their deadlines.
    let turn_max = replicator.config.hedge.failover_after;
    let mut fetching = std::pin::pin!(fetch(Arc::clone(&replicator), request, piece, fresh));
    let in_time = tokio::time::timeout(turn_max, &mut fetching).await;
    drop(turn);
    let mut fetched = match in_time {
        Ok(fetched) => fetched?,
        Err(_) => fetching.await?,
    };
    if let Some(grant) = grant {
        grant.attach(&mut fetched.slices);
    }
    Ok(fetched)
}

/// Fetches one piece from the cache or from any zone that has it.
async fn fetch(
    replicator: Arc<Replicator>,
    request: ReadRequest,
    piece: Piece,
    fresh_record: Fresh,
) -> Result<Fetched, ReadError> {
    recheck(&replicator, &request).await?;
    let (mut slices, piece) = from_cache(&replicator, &request.blob, piece);
    if piece.data.is_empty() {
        return Ok(Fetched { slices, changed: None });
    }
    let blob = &request.blob;
    let id = request.blob.chunk_id(piece.ordinal);
    let mut admitted = Vec::new();
    if let Some(cache) = &replicator.chunk_cache
        && let Some(chunk) = blob.content.chunks.get(piece.ordinal as usize)
    {
        admitted = cache.record_misses(id, chunk.data_length.into(), &piece.data);
    }
    // The cache takes only whole frames, so the read grows to cover them.
    let cover = |data: Range<u64>, frame: &Range<u64>| data.start.min(frame.start)..data.end.max(frame.end);
    let mut read = Piece { ordinal: piece.ordinal, data: admitted.iter().fold(piece.data.clone(), cover) };
    let began = Instant::now();
    let fetched = loop {
        match fetch_from_zones(&replicator, &request, &read, &fresh_record).await {
            // Retry with exactly the piece. Shards have frames of their own, so the bytes that were added for the cache can be
            // unreadable although the piece is readable (B11).
            Err(ReadError::Lost(_) | ReadError::Unavailable)
                if read.data != piece.data && blob.content.layout == Layout::ErasureCoded =>
            {
                read = piece.clone();
                admitted = Vec::new();
            }
            fetched => break fetched,
        }
    };
    replicator.clients.record(ClientOperation::Read(read.length()), began.elapsed());
    if began.elapsed() >= replicator.config.hedge.failover_after {
        replicator.large_reads.pause();
    }
    let fetched = fetched?;
    Counters::add(&replicator.counters.bytes_from_zones, (piece.data.end - piece.data.start) as usize);
    if let Some(cache) = &replicator.chunk_cache {
        cache.insert(id, &admitted, read.data.start, &fetched.slices);
    }
    let piece_within_read = piece.data.start - read.data.start..piece.data.end - read.data.start;
    slices.extend(slice(fetched.slices, &piece_within_read));
    Ok(Fetched { slices, ..fetched })
}

fn is_cached(replicator: &Replicator, blob: &Blob, piece: &Piece) -> bool {
    let Some(cache) = &replicator.chunk_cache else { return false };
    let slices = cache.leading(blob.chunk_id(piece.ordinal), &piece.data);
    slices.iter().map(Bytes::len).sum::<usize>() == piece.length()
}

/// Splits a piece into its cached prefix and the rest.
fn from_cache(replicator: &Replicator, blob: &Blob, mut piece: Piece) -> (Vec<Bytes>, Piece) {
    let Some(cache) = &replicator.chunk_cache else { return (Vec::new(), piece) };
    let slices = cache.leading(blob.chunk_id(piece.ordinal), &piece.data);
    let length = slices.iter().map(Bytes::len).sum();
    Counters::add(&replicator.counters.bytes_from_cache, length);
    piece.data.start += length as u64;
    (slices, piece)
}

/// Reads a piece in several rounds, and reloads the blob's record between them.
async fn fetch_from_zones(
    replicator: &Arc<Replicator>,
    request: &ReadRequest,
    piece: &Piece,
    fresh_record: &Fresh,
) -> Result<Fetched, ReadError> {
    let mut blob = Arc::clone(&request.blob);
    let mut has_moved = false;
    let backoff = Backoff { min: replicator.config.read_pause, max: Duration::MAX };
    let mut pause = backoff.min;
    // A chunk is lost only if every round finds every copy corrupt. A bit flip in transit while other zones are offline is not a
    // loss.
    let mut outcome = None;
    let is_large =
        blob.content.layout == Layout::ThreeCopies && piece.data.end - piece.data.start > sizing::SMALL_READ_MAX as u64;
    let slow_at = Instant::now() + replicator.config.hedge.failover_after;
    for round in 0..replicator.config.read_rounds_max.max(1) {
        // Stop retrying a large piece, which may never meet its deadline. The caller resumes the read, and then gets small
        // pieces.
        if is_large && outcome == Some(ReadError::Unavailable) && Instant::now() >= slow_at {
            break;
        }
        if has_moved {
            // The record is fresh, and has other copies to try at once.
            has_moved = false;
        } else if round > 0 {
            tokio::time::sleep(pause).await;
            pause = backoff.after(pause);
            // A repair or rebuild may have moved the copies since the record was read.
            match replicator.catalog.blob(blob.id).await {
                Ok(Some(fresh)) => blob = fresh,
                Ok(None) => return Err(ReadError::Gone),
                Err(_) => {}
            }
            recheck(replicator, request).await?;
        }
        let mut damage = Damage::default();
        let mut fetched = if blob.content.layout == Layout::ErasureCoded {
            let read = ShardRead { replicator, blob: &blob, chunk: piece.ordinal, is_urgent: true };
            read.data(piece.data.clone(), &mut damage.missing).await
        } else {
            fetch_round(replicator, &blob, piece, &request.hinted, &mut damage).await
        };
        let has_missing_copy = !damage.missing.is_empty();
        if has_missing_copy && fetched.is_ok() {
            report_in_background(replicator, &blob, fresh_record, damage.missing);
        } else if has_missing_copy {
            let absence = explain_missing_copies(replicator, &mut blob, piece.ordinal, damage.missing).await?;
            has_moved = absence == Absence::Moved;
            if absence != Absence::Confirmed {
                fetched = fetched.map_err(not_lost);
            }
        }
        let may_combine_frames = (has_missing_copy || damage.has_bad_frame) && !has_moved;
        let fetched = match fetched {
            Err(error) if may_combine_frames => {
                Box::pin(replicator.combine_frames(&blob, piece.ordinal, piece.data.clone(), error)).await
            }
            fetched => fetched,
        };
        match fetched {
            Ok(slices) => {
                let changed = if Arc::ptr_eq(&blob, &request.blob) { None } else { Some(blob) };
                return Ok(Fetched { slices, changed });
            }
            Err(error @ ReadError::Record(_)) => return Err(error),
            Err(error) if outcome.as_ref().is_none_or(|before| *before == error) => outcome = Some(error),
            Err(_) => outcome = Some(ReadError::Unavailable),
        }
    }
    if let Some(ReadError::Lost(chunk)) = outcome {
        // Record the loss here, so that every gateway learns of it even while repair is paused (B15).
        let recorder = Arc::clone(replicator);
        let id = blob.chunk_id(chunk);
        replicator.tasks.spawn(async move { drop(recorder.record_if_lost(id).await) });
    }
    Err(outcome.unwrap_or(ReadError::Unavailable))
}

/// What the blob's current record says about the copies that a failed round did not find.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Absence {
    /// The chunk has the same locators as before.
    Confirmed,
    /// The chunk was moved or converted, so the read can be retried without backoff.
    Moved,
    /// The catalog did not respond.
    Unknown,
}

/// Replaces `blob` with its current record. A missing copy is reported only if that record still references it.
async fn explain_missing_copies(
    replicator: &Arc<Replicator>,
    blob: &mut Arc<Blob>,
    chunk: u32,
    missing: Vec<CorruptionReport>,
) -> Result<Absence, ReadError> {
    let Ok(found) = replicator.catalog.blob(blob.id).await else { return Ok(Absence::Unknown) };
    // The copies of a deleted blob are not lost, and can go before its record does (S12).
    let fresh = found.filter(|fresh| !fresh.pending_deletion).ok_or(ReadError::Gone)?;
    let slots = blob.content.layout.slots(chunk);
    let has_moved = slots.iter().any(|(ordinal, _)| fresh.chunk(*ordinal) != blob.chunk(*ordinal));
    replicator.report_if_referenced(Some(&fresh), missing);
    *blob = fresh;
    Ok(if has_moved { Absence::Moved } else { Absence::Confirmed })
}

/// Reports the missing copies that the blob's current record still references, without delaying the read.
fn report_in_background(replicator: &Arc<Replicator>, blob: &Arc<Blob>, fresh_record: &Fresh, missing: Vec<CorruptionReport>) {
    let reporter = Arc::clone(replicator);
    let old = Arc::clone(blob);
    let fresh_record = Arc::clone(fresh_record);
    replicator.tasks.spawn(async move {
        let Ok(fresh) = reporter.catalog.blob(old.id).await else { return };
        reporter.report_if_referenced(fresh.as_deref(), missing);
        // Saves the next pieces from reading the stale locator.
        *fresh_record.lock() = fresh.filter(|fresh| fresh.content != old.content);
    });
}

/// Downgrades `Lost` to a retryable error, for when the record may reference other copies than those that were read.
fn not_lost(error: ReadError) -> ReadError {
    if matches!(error, ReadError::Lost(_)) { ReadError::Unavailable } else { error }
}

/// Aborts a read that is older than half the garbage grace period if its version is gone (S4). The other half is left for reading
/// the next piece. The read also fails if the catalog is unavailable.
async fn recheck(replicator: &Replicator, request: &ReadRequest) -> Result<(), ReadError> {
    if request.began.elapsed() < replicator.config.garbage_grace / 2 {
        return Ok(());
    }
    let Some(exists) = &request.recheck else { return Ok(()) };
    match exists().await {
        Ok(true) => Ok(()),
        Ok(false) => Err(ReadError::Gone),
        Err(_) => Err(ReadError::Unavailable),
    }
}

type PendingReads<'a> = FuturesUnordered<BoxFuture<'a, (ZoneIndex, Result<Vec<Bytes>, ZoneError>)>>;

/// What one round has found wrong with the copies of a chunk.
#[derive(Default)]
struct Damage {
    /// The copies and shards that are missing or unreadable. They are not reported yet, because they may have moved.
    missing: Vec<CorruptionReport>,
    /// Whether a full copy has failed verification, or its read was refused. That is reported at once.
    has_bad_frame: bool,
}

/// Reads from each zone at most once.
async fn fetch_round(
    replicator: &Arc<Replicator>,
    blob: &Blob,
    piece: &Piece,
    hinted: &HintedRead,
    damage: &mut Damage,
) -> Result<Vec<Bytes>, ReadError> {
    let zones = &replicator.zones;
    let record_error = |error: cairn_types::frame::FrameError| ReadError::Record(error.to_string());
    let chunk = blob.chunk(piece.ordinal).ok_or(ReadError::Lost(piece.ordinal))?;
    let shape: ChunkShape = blob.shape(chunk).map_err(record_error)?;
    let span: Span = shape.span(piece.data.clone()).map_err(record_error)?;
    let id = blob.chunk_id(piece.ordinal);
    let is_spread = zones.are_local_disks() && !replicator.config.has_own_zone;
    let spread = is_spread.then(|| replicator.read_spread.begin(zones.now(), id));
    let preference = spread.as_ref().and_then(|read| read.preference).unwrap_or(replicator.config.preference);
    let mut adopted = hinted.adopt(id, chunk, &span.stored);
    let ranked = match &adopted {
        Some(read) => read.ranked.clone(),
        None => rank(replicator, preference, copies_of(chunk, id), &span),
    };
    let mut attempt = ReadAttempt::new(ranked);
    let mut reads: PendingReads<'_> = FuturesUnordered::new();
    let config = &replicator.config.hedge;
    let mut hedge_after = config.after_max;
    let delay = if piece.length() > sizing::SMALL_READ_MAX { read_plan::hedge_large_after } else { read_plan::hedge_after };
    let mut hedge_denied = false;
    let mut all_corrupt = true;
    let mut failed: Vec<ZoneIndex> = Vec::new();
    replicator.earn_hedge();
    loop {
        let step = attempt.step(zones.now(), hedge_after, config.failover_after, hedge_denied);
        if matches!(step, ReadStep::Hedge(_)) {
            if !replicator.spend_hedge() {
                hedge_denied = true;
                continue;
            }
            Counters::add(&replicator.counters.reads_hedged, 1);
        }
        match step {
            ReadStep::Exhausted if all_corrupt => return Err(ReadError::Lost(piece.ordinal)),
            ReadStep::Exhausted => return Err(ReadError::Unavailable),
            ReadStep::Send(zone) | ReadStep::Hedge(zone) => {
                attempt.sent(zones.now());
                let bytes = span.stored_length();
                let next = attempt.upcoming().map_or_default(|next| zones.with_read_latency(next, bytes, Clone::clone));
                hedge_after = zones.with_read_latency(zone, bytes, |current| delay(config, current, &next));
                if let Some(read) = adopted.take_if(|read| read.ranked.first() == Some(&zone)) {
                    Counters::add(&replicator.counters.hinted_reads_used, 1);
                    reads.push(Box::pin(async move { (zone, read.response().await) }));
                    continue;
                }
                let replica = chunk.replicas.get(zone.get()).cloned().flatten();
                let span = &span;
                reads.push(Box::pin(async move {
                    match replica {
                        Some(replica) => (zone, zones.read(zone, &replica, id, span.stored.start, span.stored_length()).await),
                        None => (zone, Err(ZoneError::NotFound)),
                    }
                }));
            }
            ReadStep::Wait(until) => {
                let wait = until.map_or(Duration::from_secs(3_600), |until| until.saturating_sub(zones.now()));
                let Ok(Some((zone, result))) = tokio::time::timeout(wait, reads.next()).await else {
                    continue;
                };
                // `Corrupt` counts as gone too, because a zone with unreadable files cannot distinguish a missing copy from an
                // unreadable one.
                let is_gone = matches!(result, Err(ZoneError::NotFound | ZoneError::Mismatch(_) | ZoneError::Corrupt(_)));
                let is_corrupt = match result {
                    Ok(stored) => match shape.verify_pieces(id, &span, &stored) {
                        Ok(slices) => {
                            record_overtaken(replicator, chunk, attempt.sent_before(zone), &failed);
                            return Ok(slices);
                        }
                        #[cfg(test)]
                        Err(_) if !cairn_mutation::holds(cairn_mutation::Rule::B1) => {
                            return Ok(unverified(shape, &span, &stored.concat()));
                        }
                        Err(_) => true,
                    },
                    Err(error) => indicates_bad_copy(&error),
                };
                attempt.failed();
                failed.push(zone);
                all_corrupt &= is_corrupt;
                if is_gone {
                    damage.missing.extend(report_of(blob, piece.ordinal, zone));
                } else if is_corrupt && let Some(report) = report_of(blob, piece.ordinal, zone) {
                    replicator.report_corruption(report);
                    damage.has_bad_frame = true;
                }
            }
        }
    }
}

/// Records that a later read has responded before those in the `earlier` zones, unless they had failed.
fn record_overtaken(replicator: &Replicator, chunk: &ChunkRecord, earlier: &[ZoneIndex], failed: &[ZoneIndex]) {
    for slower in earlier.iter().filter(|zone| !failed.contains(zone)) {
        if let Some(replica) = &chunk.replicas[slower.get()] {
            replicator.zones.copy_overtaken(*slower, replica);
        }
    }
}

/// The zones that have a copy, best first. Copies of retired incarnations (B2) and on slow disks come last. A zone that is
/// due for a probe gets a background read, which the client does not wait for.
pub(super) fn rank<'a>(
    replicator: &Arc<Replicator>,
    preference: PerZone<ZoneIndex>,
    copies: impl Iterator<Item = (ZoneIndex, &'a Replica, ChunkId)>,
    span: &Span,
) -> Vec<ZoneIndex> {
    let mut candidates = Vec::new();
    for (zone, replica, id) in copies.filter(|(zone, replica, _)| replicator.is_source(*zone, replica)) {
        let is_last = replicator.is_retired(zone, replica) || replicator.avoids_copy(zone, replica, id, span);
        let admission = if is_last { Admission::Skip } else { replicator.zones.admit_read(zone) };
        if admission == Admission::Probe {
            probe(replicator, zone, replica.clone(), id, span.clone());
        }
        candidates.push(Candidate {
            zone,
            healthy: admission == Admission::Send,
            typical: replicator.zones.with_read_latency(zone, span.stored_length(), Latency::typical),
        });
    }
    let number = replicator.reads.fetch_add(1, Ordering::Relaxed);
    read_plan::rank(&preference, &candidates, number)
}

pub(super) fn copies_of(chunk: &ChunkRecord, id: ChunkId) -> impl Iterator<Item = (ZoneIndex, &Replica, ChunkId)> {
    ZoneIndex::ALL.into_iter().zip(&chunk.replicas).filter_map(move |(zone, replica)| Some((zone, replica.as_ref()?, id)))
}

fn probe(replicator: &Arc<Replicator>, zone: ZoneIndex, replica: Replica, id: ChunkId, span: Span) {
    let zones = Arc::clone(&replicator.zones);
    replicator.tasks.spawn(async move {
        // The result matters only to the circuit breaker. No memory is reserved for it, so it stays small.
        let _ = zones.read(zone, &replica, id, span.stored.start, span.stored_length().min(FRAME_DATA_LENGTH)).await;
    });
}

/// A corruption report for the copy that the record references in this zone.
fn report_of(blob: &Blob, ordinal: u32, zone: ZoneIndex) -> Option<CorruptionReport> {
    Some(blob.report(ordinal, zone, blob.content.replica(ordinal, zone)?))
}

/// The bytes that a reader without B1 would return.
#[cfg(test)]
fn unverified(shape: ChunkShape, span: &Span, stored: &[u8]) -> Vec<Bytes> {
    let frame = cairn_types::frame::FRAME_DATA_LENGTH + shape.kind().tag_length();
    let data: Vec<u8> = stored
        .chunks(frame)
        .flat_map(|frame| frame.iter().copied().take(frame.len().saturating_sub(shape.kind().tag_length())))
        .collect();
    let first = u64::from(span.frames.start) * cairn_types::frame::FRAME_DATA_LENGTH as u64;
    let range = (span.data.start - first) as usize..(span.data.end - first) as usize;
    vec![Bytes::from(data).slice(range)]
}
