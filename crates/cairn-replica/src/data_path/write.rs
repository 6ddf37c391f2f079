//! Writes bodies: splits them into chunks and sends each chunk to all zones at once. A chunk is safe with two copies (B3).
//!
//! A [`BlobWriter`] buffers at most two chunks that are not yet safe, within the shared memory budget. Each chunk has its own
//! task, which outlives a disconnected client and waits for late zones. It registers stragglers (B4) and deletes copies that will
//! not be referenced. The garbage collector finds any that it misses.
//!
//! Even when memory is short, a body of declared length is never split into more chunks than the catalog accepts. Each chunk gets
//! at least its even share of the rest ([`sizing::least_data_length`]), and the memory for that share is acquired before the
//! chunk starts. [`super::budget`] explains why uploads cannot deadlock.
//!
//! [`BlobWriter::finish`] returns the contents to commit. The caller then calls [`FinishedWrite::committed`] only after the
//! catalog has confirmed the commit, or [`FinishedWrite::discard`] only after a definite rejection. Dropping a [`FinishedWrite`]
//! means an unknown outcome, as when a request is cancelled during its commit. Nothing that the commit may reference is deleted
//! then.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_types::frame::{CHUNK_STORED_LENGTH_MAX, ChunkEncoder, EncodedChunk, FRAME_DATA_LENGTH, FrameKind};
use cairn_types::{BlobId, ChunkId, SessionId, ZoneIndex};
use cairn_zone::{Placed, ZoneError};
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use crate::catalog_port::{BlobContent, Layout, Replica};
use crate::data_path::budget::{MemoryPermit, UploadGuard};
use crate::data_path::placement::{Placement, Response, Verdict};
use crate::data_path::progress::{BlobProgress, CommitOutcome, Disposal, LateCopy, Straggler};
use crate::data_path::sizing;
use crate::jobs::repair::ClientOperation;
use crate::replicator::{Counters, Replicator};
use crate::writer_session::WriterSession;

/// The maximum number of chunks per upload that are in flight and not yet safe.
const CHUNKS_IN_FLIGHT_MAX: usize = 2;
/// Memory is acquired in steps of this size, so a slow client holds memory only for the data that it has sent.
const MEMORY_STEP: usize = 4 * FRAME_DATA_LENGTH;
const KIND: FrameKind = FrameKind::Crc32c;
const LAYOUT: Layout = Layout::ThreeCopies;

/// Why a body could not be stored. None of it is visible, and any stored chunks are garbage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// No writer session is open (S1), because the catalog is unavailable or has expired this gateway's session.
    #[error("no writer session is open")]
    NoSession,
    /// Fewer than two zones have free space.
    #[error("fewer than two zones have space for this write")]
    NoSpace,
    /// Fewer than two zones acknowledged the write in time.
    #[error("fewer than two zones stored the data in time: the others are offline, read-only, full or too slow")]
    Unavailable,
}

fn failure(verdict: Verdict) -> Option<WriteError> {
    match verdict {
        Verdict::Open | Verdict::Safe => None,
        Verdict::NoSpace => Some(WriteError::NoSpace),
        Verdict::TimedOut => Some(WriteError::Unavailable),
    }
}

/// One blob, shared by its writer and the tasks of its chunks.
struct InFlightBlob {
    id: BlobId,
    session: Arc<WriterSession>,
    progress: Mutex<BlobProgress>,
    changed: Notify,
}

impl InFlightBlob {
    fn change<T>(&self, change: impl FnOnce(&mut BlobProgress) -> T) -> T {
        let result = change(&mut self.progress.lock());
        self.changed.notify_waiters();
        result
    }

    fn chunk_id(&self, ordinal: u32) -> ChunkId {
        ChunkId { blob: self.id, ordinal }
    }

    fn dispose(self: &Arc<Self>, replicator: &Replicator, disposal: Disposal, copy: LateCopy) {
        match disposal {
            Disposal::Keep => {}
            Disposal::Register => {
                replicator.queue_straggler(Straggler { session: Arc::clone(&self.session), blob: self.id, copy });
            }
            Disposal::Delete => replicator.queue_delete(copy.zone, copy.replica, self.chunk_id(copy.ordinal)),
        }
    }

    fn resolve(self: &Arc<Self>, replicator: &Replicator, outcome: CommitOutcome) {
        let (disposal, copies) = self.change(|progress| progress.resolve(outcome));
        for copy in copies {
            self.dispose(replicator, disposal, copy);
        }
    }
}

impl Replicator {
    /// Starts a write. `length` is the body's length, if known. Fails with [`WriteError::NoSession`].
    pub fn writer(self: &Arc<Self>, length: Option<u64>) -> Result<BlobWriter, WriteError> {
        let session = self.session().filter(|session| session.is_open()).ok_or(WriteError::NoSession)?;
        Ok(BlobWriter {
            replicator: Arc::clone(self),
            session,
            remaining: length,
            sent: 0,
            chunk: None,
            blobs: Vec::new(),
            in_flight: Arc::new(Semaphore::new(CHUNKS_IN_FLIGHT_MAX)),
            upload: Some(self.budget.begin_upload()),
            finished: false,
        })
    }
}

/// A chunk that is being filled, with its memory and its in-flight permit.
struct Filling {
    encoder: ChunkEncoder,
    /// The minimum data bytes before the chunk is sent, unless the body ends first.
    least: usize,
    memory: MemoryPermit,
    slot: OwnedSemaphorePermit,
}

/// Stores one body. If it is dropped before [`BlobWriter::finish`], the stored chunks are discarded.
pub struct BlobWriter {
    replicator: Arc<Replicator>,
    session: Arc<WriterSession>,
    remaining: Option<u64>,
    /// The number of chunks sent, over all blobs.
    sent: usize,
    chunk: Option<Filling>,
    blobs: Vec<Arc<InFlightBlob>>,
    in_flight: Arc<Semaphore>,
    upload: Option<UploadGuard>,
    finished: bool,
}

impl BlobWriter {
    /// Appends bytes. Waits while two chunks are in flight or memory is short, which applies backpressure to the client.
    pub async fn push(&mut self, mut data: Bytes) -> Result<(), WriteError> {
        let arrived = tokio::time::Instant::now();
        let length = data.len();
        while !data.is_empty() {
            self.check()?;
            let step = MEMORY_STEP.min(data.len());
            let Some(filling) = self.chunk.as_mut() else {
                self.begin_chunk(step).await?;
                continue;
            };
            let room = filling.encoder.room();
            if room == 0 {
                self.send()?;
                continue;
            }
            // If the minimum exceeds the whole budget, this upload holds the whole budget and runs alone.
            let held = filling.memory.bytes().max(filling.least);
            let free = held.saturating_sub(filling.encoder.data_length());
            if free == 0 {
                match self.replicator.budget.try_acquire(MEMORY_STEP.min(room)) {
                    Some(more) => filling.memory.merge(more),
                    // Other uploads need memory. Send the partial chunk and queue for the next one.
                    None => self.send()?,
                }
                continue;
            }
            let mut part = data.split_to(free.min(room).min(data.len()));
            if let Some(remaining) = &mut self.remaining {
                *remaining = remaining.saturating_sub(part.len() as u64);
            }
            filling.encoder.push(&mut part);
        }
        if let Some(upload) = &mut self.upload {
            upload.received(length, arrived);
        }
        Ok(())
    }

    /// Completes when other uploads wait for memory and this writer holds a partial chunk that it may send. A caller that waits
    /// for the client should also wait for this, and then call [`BlobWriter::flush`]. Never completes while the chunk is below
    /// its minimum size or there is none. While it waits, it marks the upload as slow if the client is late.
    pub async fn wait_for_pressure(&self) {
        if let Some(upload) = &self.upload {
            tokio::select! {
                biased;
                () = self.pressure() => return,
                () = upload.watch_client() => {}
            }
        }
        self.pressure().await;
    }

    async fn pressure(&self) {
        if self.chunk.as_ref().is_none_or(|filling| filling.encoder.data_length() < filling.least) {
            std::future::pending::<()>().await;
        }
        self.replicator.budget.wait_for_pressure().await;
    }

    /// Sends the partial chunk to release its memory. Call it only at the end of the body or after
    /// [`BlobWriter::wait_for_pressure`].
    pub fn flush(&mut self) -> Result<(), WriteError> {
        self.check()?;
        if self.chunk.is_some() { self.send() } else { Ok(()) }
    }

    /// Ends the body. Waits until all chunks are safe, and then briefly for the third zone. The result must be committed under
    /// [`FinishedWrite::session`]. An empty body has no blobs.
    pub async fn finish(mut self) -> Result<FinishedWrite, WriteError> {
        self.flush()?;
        for blob in &self.blobs {
            let verdict = wait_until(blob, |progress| Some(progress.verdict()).filter(|verdict| *verdict != Verdict::Open)).await;
            if let Some(error) = failure(verdict) {
                return Err(error);
            }
        }
        // All chunks are safe, so only stragglers still hold memory.
        self.upload = None;
        self.wait_for_third().await;
        let contents = self.blobs.iter().map(|blob| (blob.id, blob.change(BlobProgress::seal))).collect();
        self.finished = true;
        Ok(FinishedWrite {
            replicator: Arc::clone(&self.replicator),
            session: Arc::clone(&self.session),
            blobs: std::mem::take(&mut self.blobs),
            contents,
            resolved: false,
        })
    }

    fn check(&self) -> Result<(), WriteError> {
        if !self.session.is_open() {
            return Err(WriteError::NoSession);
        }
        // Check only the last blob. `finish` checks all of them.
        match self.blobs.last().and_then(|blob| failure(blob.progress.lock().verdict())) {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    async fn begin_chunk(&mut self, first_bytes: usize) -> Result<(), WriteError> {
        let Ok(slot) = Arc::clone(&self.in_flight).acquire_owned().await else {
            return Err(WriteError::Unavailable);
        };
        self.check()?;
        let chunks_left = self.replicator.config.content_chunks_max.saturating_sub(self.sent);
        let stored_max = self.replicator.zones.chunk_bytes_wanted().min(CHUNK_STORED_LENGTH_MAX);
        // If the share exceeds the zones' chunk size, the body needs too many chunks and the commit rejects it.
        let least = sizing::least_data_length(self.remaining, chunks_left).min(KIND.data_length_within(stored_max).max(1));
        let memory = self.replicator.budget.acquire(first_bytes.max(least)).await;
        let budget = &self.replicator.budget;
        let uploads = self.upload.as_ref().map_or(1, UploadGuard::competitors);
        let length = sizing::chunk_data_length(KIND, budget.size(), uploads, self.remaining, stored_max).max(least);
        let chunks_max = self.replicator.config.blob_chunks_max.max(1);
        let blob = match self.blobs.last() {
            Some(blob) if blob.progress.lock().chunk_count() < chunks_max => Arc::clone(blob),
            _ => {
                let blob = Arc::new(InFlightBlob {
                    id: self.session.next_blob(),
                    session: Arc::clone(&self.session),
                    progress: Mutex::new(BlobProgress::new(LAYOUT, KIND)),
                    changed: Notify::new(),
                });
                self.blobs.push(Arc::clone(&blob));
                blob
            }
        };
        // The ordinal is assigned when the chunk is sent. Chunks are sent one at a time and in order, so it is known now.
        let ordinal = blob.progress.lock().chunk_count() as u32;
        let encoder = ChunkEncoder::new(blob.chunk_id(ordinal), KIND, length);
        self.chunk = Some(Filling { encoder, least, memory, slot });
        Ok(())
    }

    fn send(&mut self) -> Result<(), WriteError> {
        let Some(Filling { encoder, mut memory, slot, .. }) = self.chunk.take() else {
            return Ok(());
        };
        let (Some(blob), Some(chunk)) = (self.blobs.last(), encoder.finish()) else {
            return Ok(());
        };
        self.sent += 1;
        memory.shrink_to(chunk.shape.data_length() as usize);
        let ordinal = blob.change(|progress| progress.begin_chunk(chunk.shape));
        let task = write_chunk(Arc::clone(&self.replicator), Arc::clone(blob), ordinal, chunk, memory, slot);
        self.replicator.tasks.spawn(task);
        self.check()
    }

    /// Waits briefly for zones with pending writes, if they are likely to respond soon.
    async fn wait_for_third(&self) {
        let zones = &self.replicator.zones;
        let now = zones.now();
        let mut grace = Duration::ZERO;
        for blob in &self.blobs {
            for (zone, bytes, sent) in blob.progress.lock().pending() {
                let elapsed = now.saturating_sub(sent);
                let wait =
                    zones.with_write_latency(zone, bytes, |healthy, recent| sizing::third_zone_grace(elapsed, healthy, recent));
                grace = grace.max(wait);
            }
        }
        if grace.is_zero() {
            return;
        }
        let all_responded = async {
            for blob in &self.blobs {
                wait_until(blob, |progress| progress.pending().next().is_none().then_some(())).await;
            }
        };
        let _ = tokio::time::timeout(grace, all_responded).await;
    }
}

impl Drop for BlobWriter {
    fn drop(&mut self) {
        if !self.finished {
            for blob in &self.blobs {
                blob.resolve(&self.replicator, CommitOutcome::Discarded);
            }
        }
    }
}

/// A durably stored body that awaits its commit.
pub struct FinishedWrite {
    replicator: Arc<Replicator>,
    session: Arc<WriterSession>,
    blobs: Vec<Arc<InFlightBlob>>,
    contents: Vec<(BlobId, BlobContent)>,
    resolved: bool,
}

impl FinishedWrite {
    /// The session to commit under (S2).
    #[must_use]
    pub fn session(&self) -> SessionId {
        self.session.id()
    }

    /// The blobs in the order of the body's bytes.
    #[must_use]
    pub fn contents(&self) -> &[(BlobId, BlobContent)] {
        &self.contents
    }

    /// Reports a successful commit. Stragglers are then registered (B4).
    pub fn committed(mut self) {
        self.resolve(CommitOutcome::Committed);
    }

    /// Reports a definite rejection. The stored chunks are then deleted.
    pub fn discard(mut self) {
        self.resolve(CommitOutcome::Discarded);
    }

    fn resolve(&mut self, outcome: CommitOutcome) {
        if !std::mem::replace(&mut self.resolved, true) {
            for blob in &self.blobs {
                blob.resolve(&self.replicator, outcome);
            }
        }
    }
}

impl Drop for FinishedWrite {
    fn drop(&mut self) {
        // The outcome is unknown, so keep what the commit may reference. If it failed, the garbage collector cleans up.
        self.resolve(CommitOutcome::Unknown);
    }
}

async fn wait_until<T>(blob: &InFlightBlob, mut check: impl FnMut(&BlobProgress) -> Option<T>) -> T {
    loop {
        let mut changed = std::pin::pin!(blob.changed.notified());
        changed.as_mut().enable();
        if let Some(found) = check(&blob.progress.lock()) {
            return found;
        }
        changed.await;
    }
}

type PendingWrites<'a> = FuturesUnordered<BoxFuture<'a, (ZoneIndex, Result<Placed, ZoneError>)>>;

/// Drives one chunk until every zone has responded or was abandoned. `memory` is held while any zone may still read the chunk's
/// bytes. `slot` is held until the chunk is safe or has failed.
async fn write_chunk(
    replicator: Arc<Replicator>,
    blob: Arc<InFlightBlob>,
    ordinal: u32,
    chunk: EncodedChunk,
    memory: MemoryPermit,
    slot: OwnedSemaphorePermit,
) {
    let zones = &replicator.zones;
    let bytes = chunk.shape.stored_length() as usize;
    let began = zones.now();
    let mut admitted = tokio::select! {
        biased;
        admitted = zones.admit_chunk(bytes) => admitted,
        () = abandoned(&blob) => return,
    };
    let config = replicator.config.placement.clone();
    let quorum = LAYOUT.write_quorum() as u8;
    let mut placement = Placement::new(config, quorum, zones.now(), admitted.admissions);
    let mut writes: PendingWrites<'_> = FuturesUnordered::new();
    loop {
        let mut step = placement.step(zones.now());
        // Fail at once if two zones are read-only (L14). Only an administrator can make them writable, so waiting for the
        // deadline would not help.
        if step.verdict == Verdict::Open && zones.are_two_read_only() {
            step.verdict = Verdict::TimedOut;
        }
        for zone in step.send {
            blob.change(|progress| progress.sent(ordinal, zone, zones.now()));
            let session = blob.session.id();
            let pieces = chunk.pieces.clone();
            let entry = admitted.entries[zone.get()].take();
            writes.push(Box::pin(async move {
                let result = zones.write(zone, session, chunk.id, pieces).await;
                drop(entry);
                (zone, result)
            }));
        }
        if step.verdict != Verdict::Open {
            blob.change(|progress| progress.set_verdict(ordinal, step.verdict));
            let counter = if step.verdict == Verdict::Safe {
                &replicator.counters.chunks_written
            } else {
                &replicator.counters.chunks_failed
            };
            Counters::add(counter, 1);
            replicator.clients.record(ClientOperation::Write(bytes), zones.now().saturating_sub(began));
            break;
        }
        let wake = zones.instant(step.wake_at.unwrap_or_else(|| zones.now()));
        let response = tokio::select! {
            biased;
            Some(response) = writes.next() => Some(response),
            () = abandoned(&blob) => break,
            () = tokio::time::sleep_until(wake) => None,
        };
        if let Some((zone, result)) = response {
            let response = handle_response(&replicator, &blob, ordinal, zone, result).await;
            placement.responded(zone, response, zones.now());
        }
    }
    drop(slot);
    await_stragglers(&replicator, &blob, ordinal, bytes, &placement, writes).await;
    drop(memory);
}

async fn abandoned(blob: &InFlightBlob) {
    wait_until(blob, |progress| progress.is_abandoned().then_some(())).await;
}

/// Waits for the remaining responses, within each zone's straggler limit. Writes beyond the limit are dropped. If they arrive
/// anyway, the garbage collector finds them.
async fn await_stragglers(
    replicator: &Arc<Replicator>,
    blob: &Arc<InFlightBlob>,
    ordinal: u32,
    bytes: usize,
    placement: &Placement,
    mut writes: PendingWrites<'_>,
) {
    let mut shares = Vec::new();
    let mut is_over_limit = false;
    for zone in placement.pending() {
        match replicator.zones.straggle(zone, bytes) {
            Some(share) => shares.push(share),
            None => is_over_limit = true,
        }
    }
    if is_over_limit {
        // The pending futures cannot be dropped individually. With three copies, at most one is pending anyway.
        for zone in placement.pending() {
            blob.change(|progress| progress.end_write(ordinal, zone));
        }
        return;
    }
    while let Some((zone, result)) = writes.next().await {
        handle_response(replicator, blob, ordinal, zone, result).await;
    }
    drop(shares);
}

/// Handles one zone's response: records the copy or deletes it.
async fn handle_response(
    replicator: &Arc<Replicator>,
    blob: &Arc<InFlightBlob>,
    ordinal: u32,
    zone: ZoneIndex,
    result: Result<Placed, ZoneError>,
) -> Response {
    match result {
        Ok(placed) => {
            let replica = Replica { incarnation: placed.incarnation, locator: placed.locator.clone() };
            if !replicator.counts(zone, placed.incarnation).await {
                // An acknowledgement from another incarnation does not count (B3).
                blob.change(|progress| progress.end_write(ordinal, zone));
                replicator.queue_delete(zone, replica, blob.chunk_id(ordinal));
                return Response::Failed;
            }
            let disposal = blob.change(|progress| progress.placed(ordinal, zone, replica.clone()));
            blob.dispose(replicator, disposal, LateCopy { ordinal, zone, replica });
            Response::Placed(placed)
        }
        Err(error) => {
            blob.change(|progress| progress.end_write(ordinal, zone));
            tracing::debug!(chunk = ?blob.chunk_id(ordinal), %zone, %error, "cannot write a chunk to the zone");
            Response::from(&error)
        }
    }
}
