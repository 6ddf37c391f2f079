//! The writer: a single worker that appends records with group commit.
//!
//! It takes a bounded batch from the queue and appends it in one operation. It then syncs once, checks that the zone is still
//! present (L6), and responds to all callers. The next batch accumulates during the sync, so a lone request never waits for
//! others. A batch goes to one file, and the next file starts only after the previous one is durable. A generation's base
//! position therefore covers everything before it.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use cairn_disk::File;
use cairn_disk::preallocation::extend;
use cairn_types::{ChunkId, SessionId};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

use super::format::record::{RECORD_HEADER_BYTES, record_bytes};
use super::format::{BLOCK_BYTES, Entry, RecordAddress, RecordHeader, RecordState, SegmentState};
use super::maintenance::Task;
use super::segment::{Index, Segment, SegmentStatus};
use super::shared::{Shared, is_full, zeros};
use crate::{Placed, ZoneError};

/// A batch with a chunk of this size bypasses the page cache. Smaller objects are more likely to be read soon.
pub(super) const DIRECT_CHUNK_BYTES_MIN: u32 = 1024 * 1024;

/// Why a chunk is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// A normal write.
    Store,
    /// A rewrite that empties a sparse segment.
    Compaction,
}

/// One chunk to store.
pub(super) struct Request {
    pub(super) session: SessionId,
    pub(super) id: ChunkId,
    pub(super) pieces: Vec<Bytes>,
    pub(super) payload_length: u32,
    pub(super) payload_crc: u32,
    pub(super) purpose: Purpose,
    pub(super) response: oneshot::Sender<Result<Placed, ZoneError>>,
    /// The queue permit, released with the response.
    pub(super) _permit: OwnedSemaphorePermit,
}

impl Request {
    fn record_bytes(&self) -> u64 {
        record_bytes(u64::from(self.payload_length))
    }
}

pub(super) struct Writer {
    shared: Arc<Shared>,
    requests: mpsc::Receiver<Request>,
    maintenance: mpsc::UnboundedSender<Task>,
    generation_next: u64,
    active: Option<Active>,
}

/// The segment being appended to.
struct Active {
    segment: Arc<Segment>,
    file: Arc<dyn File>,
    /// Offset of the next record.
    offset: u64,
    /// The file's allocated size.
    capacity: u64,
    /// The segment header, until the first batch has written it.
    header: Option<Bytes>,
    records: usize,
}

impl Writer {
    pub(super) fn new(
        shared: Arc<Shared>,
        requests: mpsc::Receiver<Request>,
        maintenance: mpsc::UnboundedSender<Task>,
        generation_next: u64,
    ) -> Self {
        Self { shared, requests, maintenance, generation_next, active: None }
    }

    /// Runs until all senders are dropped and the queue is empty.
    pub(super) async fn run(mut self) {
        let mut waiting = VecDeque::new();
        loop {
            if waiting.is_empty() {
                match self.requests.recv().await {
                    Some(request) => waiting.push_back(request),
                    None => break,
                }
            }
            self.gather(&mut waiting);
            if let Err(error) = self.shared.check_online() {
                for request in waiting.drain(..) {
                    let _ = request.response.send(Err(error.clone()));
                }
                continue;
            }
            self.write_some(&mut waiting).await;
        }
        self.finish_active();
    }

    /// Takes queued requests without waiting, and drops those that were cancelled. If such a chunk is still needed, repair
    /// writes it again.
    fn gather(&mut self, waiting: &mut VecDeque<Request>) {
        let settings = &self.shared.settings;
        waiting.retain(|request| !request.response.is_closed());
        let mut bytes: u64 = waiting.iter().map(Request::record_bytes).sum();
        while waiting.len() < settings.batch_count_max && bytes < settings.batch_bytes_max {
            let Ok(request) = self.requests.try_recv() else { return };
            if !request.response.is_closed() {
                bytes += request.record_bytes();
                waiting.push_back(request);
            }
        }
    }

    /// Writes as many of the first requests as fit in the active segment, starting a new segment if needed, and responds to them.
    async fn write_some(&mut self, waiting: &mut VecDeque<Request>) {
        let Some(first) = waiting.front() else { return };
        let needed = first.record_bytes();
        let purpose = first.purpose;
        if let Err(error) = self.make_room(needed, purpose).await {
            if let Some(request) = waiting.pop_front() {
                let _ = request.response.send(Err(error));
            }
            return;
        }
        let Some(active) = &mut self.active else { return };
        let batch = take_batch(&self.shared, active, waiting);
        let response = append(&self.shared, active, &batch).await;
        match response {
            Ok(addresses) => {
                for (request, address) in batch.into_iter().zip(addresses) {
                    let placed = Placed { locator: address.encode(), incarnation: self.shared.owner.incarnation };
                    // If the caller has left, garbage collection finds the chunk (S2).
                    let _ = request.response.send(Ok(placed));
                }
            }
            Err(error) => {
                if matches!(error, ZoneError::Full(_)) {
                    self.finish_active();
                }
                for request in batch {
                    let _ = request.response.send(Err(error.clone()));
                }
            }
        }
    }

    /// Ensures that there is an active segment with space for a record of this size.
    async fn make_room(&mut self, record: u64, purpose: Purpose) -> Result<(), ZoneError> {
        if let Some(active) = &mut self.active
            && active.records < self.shared.settings.segment_records_max
            && (active.offset + record <= active.capacity || grow(&self.shared, active, record).await?)
        {
            return Ok(());
        }
        self.finish_active();
        self.active = Some(self.begin_segment(record, purpose).await?);
        Ok(())
    }

    /// Hands the active segment to the maintenance worker for sealing.
    fn finish_active(&mut self) {
        let Some(active) = self.active.take() else { return };
        {
            let mut inner = active.segment.inner.lock();
            inner.active = false;
            inner.capacity = 0;
        }
        let task = if active.header.is_some() {
            // Its first batch failed, so it never held a valid record.
            Task::Discard(active.segment.slot)
        } else {
            Task::Seal(active.segment)
        };
        // The maintenance worker outlives the writer. If it has stopped anyway, the next open seals the segment.
        let _ = self.maintenance.send(task);
    }

    /// Starts the next generation in a prewritten spare, or else in a new file.
    async fn begin_segment(&mut self, record: u64, purpose: Purpose) -> Result<Active, ZoneError> {
        let needed = BLOCK_BYTES + record;
        let ready = {
            let mut pool = self.shared.pool.lock();
            let at = pool.ready.iter().position(|(_, length)| *length >= needed);
            at.and_then(|at| pool.ready.remove(at))
        };
        self.shared.pool_changed.notify_one();
        let (slot, capacity) = match ready {
            Some(ready) => ready,
            None => self.allocate(needed, purpose).await?,
        };
        let file = match self.shared.file_if(slot, |header| header.state == SegmentState::Spare).await {
            Ok(file) => file,
            Err(error) => return Err(self.shared.go_offline(format!("opening a new segment failed: {error}"))),
        };
        let generation = self.generation_next;
        self.generation_next += 1;
        let nonce = self.shared.environment.random.next_u64();
        let base_position = self.shared.position();
        let header = self.shared.owner.header(SegmentState::InUse, generation, nonce, base_position);
        let inner = SegmentStatus { active: true, capacity, ..SegmentStatus::from_entries(Vec::new(), BLOCK_BYTES) };
        Ok(Active {
            segment: Arc::new(Segment::new(slot, generation, nonce, base_position, inner)),
            file,
            offset: BLOCK_BYTES,
            capacity,
            header: Some(Bytes::from(header.encode_block())),
            records: 0,
        })
    }

    /// Creates a file of at least `needed` bytes. On return it has a durable name and a spare's header, so a file without a
    /// readable header was never used.
    async fn allocate(&self, needed: u64, purpose: Purpose) -> Result<(u32, u64), ZoneError> {
        let shared = &self.shared;
        let free = shared.free_bytes().await?;
        let available = free.saturating_sub(shared.settings.keep_free_bytes);
        let capacity = capacity_for(shared, 0, needed, free);
        // Compaction may use the reserved space. Its file fits exactly one record, so normal writes get none of that space.
        let may_use_reserve =
            purpose == Purpose::Compaction && capacity <= free.saturating_sub(shared.settings.keep_free_always());
        if capacity > available && !may_use_reserve {
            return Err(ZoneError::Full(format!(
                "{free} bytes are free, {} of them are reserved, and {needed} are needed",
                shared.settings.keep_free_bytes
            )));
        }
        let slot = shared.slot_next.fetch_add(1, Ordering::Relaxed);
        match create(shared, slot, capacity).await {
            Ok(file) => {
                shared.remember_file(slot, file);
                Ok((slot, capacity))
            }
            Err(error) => {
                // Remove the incomplete file, unless it existed before and so was not created here.
                if error.kind() != io::ErrorKind::AlreadyExists {
                    let _ = shared.remove_file(slot).await;
                }
                if is_full(&error) {
                    Err(ZoneError::Full(format!("no space for a new segment of {capacity} bytes: {error}")))
                } else {
                    Err(shared.go_offline(format!("creating a segment failed: {error}")))
                }
            }
        }
    }
}

/// Removes the first requests that fit in the active segment and in one group commit.
fn take_batch(shared: &Shared, active: &Active, waiting: &mut VecDeque<Request>) -> Vec<Request> {
    let settings = &shared.settings;
    let mut end = active.offset;
    let mut batch = Vec::new();
    while let Some(request) = waiting.front() {
        end += request.record_bytes();
        let is_segment_full = end > active.capacity || active.records + batch.len() >= settings.segment_records_max;
        let is_batch_full = !batch.is_empty() && end - active.offset > settings.batch_bytes_max;
        if is_segment_full || is_batch_full {
            break;
        }
        if let Some(request) = waiting.pop_front() {
            batch.push(request);
        }
    }
    batch
}

/// Creates and allocates a file with a spare's header, and syncs the file and its name.
async fn create(shared: &Shared, slot: u32, capacity: u64) -> io::Result<Arc<dyn File>> {
    let file = shared.create_file(slot).await?;
    extend(&*file, 0, capacity).await?;
    shared.make_spare(slot, &*file).await?;
    Ok(file)
}

/// The new size of a file that has `allocated` bytes and needs `needed`. Nothing is allocated ahead in the space that the zone
/// keeps free.
fn capacity_for(shared: &Shared, allocated: u64, needed: u64, free: u64) -> u64 {
    let stored = shared.bytes.load(Ordering::Relaxed).max(allocated);
    let capacity = shared.settings.preallocation().length(needed, stored, free);
    if capacity - allocated <= free.saturating_sub(shared.settings.keep_free_bytes) { capacity } else { needed }
}

/// Extends the active segment for a record. Returns false if the segment or the disk is full. The sync of the next batch makes
/// the new length durable.
async fn grow(shared: &Shared, active: &mut Active, record: u64) -> Result<bool, ZoneError> {
    let needed = active.offset + record;
    if needed > shared.settings.segment_bytes {
        return Ok(false);
    }
    let free = shared.free_bytes().await?;
    let capacity = capacity_for(shared, active.capacity, needed, free);
    if capacity - active.capacity > free.saturating_sub(shared.settings.keep_free_bytes) {
        return Ok(false);
    }
    match extend(&*active.file, active.capacity, capacity).await {
        Ok(()) => {
            active.capacity = capacity;
            active.segment.inner.lock().capacity = capacity;
            Ok(true)
        }
        Err(error) if is_full(&error) => Ok(false),
        Err(error) => Err(shared.go_offline(format!("extending a segment failed: {error}"))),
    }
}

/// Writes and syncs a batch, and only then adds it to the index.
async fn append(shared: &Shared, active: &mut Active, batch: &[Request]) -> Result<Vec<RecordAddress>, ZoneError> {
    let segment = &active.segment;
    let durable_position = shared.position();
    let mut sequence = durable_position;
    let mut offset = active.offset;
    let mut start = offset;
    let mut pieces = Vec::new();
    if let Some(header) = &active.header {
        // The header is written with the first batch, so a new segment costs no extra write or sync.
        pieces.push(header.clone());
        start = 0;
    }
    let mut entries = Vec::with_capacity(batch.len());
    for request in batch {
        sequence += 1;
        let header = RecordHeader {
            generation: segment.generation,
            nonce: segment.nonce,
            sequence,
            durable_position,
            offset,
            session: request.session,
            id: request.id,
            payload_length: request.payload_length,
            payload_crc: request.payload_crc,
        };
        push_record(&mut pieces, &header, request);
        entries.push(super::scan::entry_of(&header, RecordState::Live));
        offset += request.record_bytes();
    }
    let is_direct = batch.iter().any(|request| request.payload_length >= DIRECT_CHUNK_BYTES_MIN);
    let write = if is_direct { active.file.write_direct_at(start, &pieces) } else { active.file.write_at(start, &pieces) };
    if let Err(error) = write.await {
        return Err(if is_full(&error) {
            // A partial write lies after the last record, and sealing truncates it.
            ZoneError::Full(format!("writing to a segment: {error}"))
        } else {
            shared.go_offline(format!("writing to a segment failed: {error}"))
        });
    }
    if let Err(error) = shared.sync_segment(segment, &*active.file).await {
        return Err(shared.go_offline(format!("syncing a write failed: {error}")));
    }
    let is_first_batch = active.header.take().is_some();
    let length = offset - active.offset;
    active.offset = offset;
    active.records += batch.len();
    let addresses = entries.iter().map(|entry| shared.address(segment, entry)).collect();
    count(shared, segment, entries, offset);
    record_sync(shared, length);
    if is_first_batch {
        shared.table.write().segments.insert(segment.generation, segment.clone());
        shared.pool_changed.notify_one();
    }
    shared.set_position(sequence);
    Ok(addresses)
}

/// Adds a record's header, its payload and the padding up to the next block.
fn push_record(pieces: &mut Vec<Bytes>, header: &RecordHeader, request: &Request) {
    pieces.push(Bytes::copy_from_slice(&header.encode()));
    pieces.extend(request.pieces.iter().filter(|piece| !piece.is_empty()).cloned());
    let padding = request.record_bytes() - RECORD_HEADER_BYTES as u64 - u64::from(request.payload_length);
    if padding > 0 {
        pieces.push(zeros(padding as usize));
    }
}

/// Adds a sync of `length` bytes to the moving average, with a weight of 1/16.
fn record_sync(shared: &Shared, length: u64) {
    let mut pool = shared.pool.lock();
    let average = pool.bytes_per_sync.map_or(length, |before| (before * 15 + length) / 16);
    pool.bytes_per_sync = Some(average);
}

/// Adds durable records to the index and the counters.
fn count(shared: &Shared, segment: &Segment, entries: Vec<Entry>, data_end: u64) {
    let bytes: u64 = entries.iter().map(|entry| u64::from(entry.payload_length)).sum();
    shared.chunks.fetch_add(entries.len() as u64, Ordering::Relaxed);
    shared.bytes.fetch_add(bytes, Ordering::Relaxed);
    let mut inner = segment.inner.lock();
    for entry in &entries {
        inner.live.add(entry.payload_length);
    }
    inner.data_end = data_end;
    inner.session_max = entries.iter().map(|entry| entry.session).fold(inner.session_max, SessionId::max);
    if let Index::Memory(all) = &mut inner.index {
        all.extend(entries);
    }
}
