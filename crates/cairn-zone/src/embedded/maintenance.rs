//! The maintenance worker: deletes records, seals and checks segments, and reclaims space.
//!
//! A single worker does it all, so sealing and deleting never race in one file. A deletion overwrites the record's state word
//! and, in a sealed segment, the state byte in the index. Both are in the same file, so one sync makes a whole batch of deletions
//! durable. Only then does the worker respond and reclaim the space.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use cairn_disk::File;
use cairn_types::ChunkId;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

use super::format::index::state_byte;
use super::format::record::{STATE_OFFSET, punchable};
use super::format::{BLOCK_BYTES, Entry, RecordAddress, RecordState, SegmentState};
use super::lookup::{self, read_failed};
use super::segment::{Check, Index, Segment};
use super::shared::{Shared, is_full, unchecked};
use super::{index_file, summary};
use crate::ZoneError;

/// The most tasks in one batch.
const TASKS_MAX: usize = 256;
/// The most segments that are checked between two batches.
const CHECKS_MAX: usize = 16;

/// Batch size and pause for rechecking deleted records after opening. Each record costs two or three random reads. No caller
/// waits for this work, and on a spinning disk it would otherwise slow down clients.
const RECHECKS_MAX: usize = 32;
const RECHECK_PAUSE: Duration = Duration::from_millis(100);
/// Hole punching is postponed after this many consecutive failures.
const FAILURES_MAX: usize = 3;

/// Chunks to delete. The response has one result per chunk, in order.
pub(super) struct Deletion {
    pub(super) targets: Vec<(RecordAddress, ChunkId)>,
    pub(super) response: oneshot::Sender<Vec<Result<(), ZoneError>>>,
    /// The queue slot.
    pub(super) _permit: OwnedSemaphorePermit,
}

/// A task for the worker.
pub(super) enum Task {
    Delete(Deletion),
    /// The writer has finished this segment.
    Seal(Arc<Segment>),
    /// The writer could not use this file, and it holds no valid record.
    Discard(u32),
}

pub(super) struct Maintenance {
    shared: Arc<Shared>,
    tasks: mpsc::UnboundedReceiver<Task>,
    /// Segments to seal. They stay here across rounds only if the disk was full.
    unsealed: Vec<Arc<Segment>>,
    /// Segments without live records, to be retired as soon as possible.
    all_dead: Vec<Arc<Segment>>,
    /// Segments that had deleted records at open, whose space may not have been reclaimed.
    unpunched: VecDeque<Arc<Segment>>,
    /// The segment from `unpunched` that is being rechecked.
    recheck: Option<Recheck>,
    /// Segments requeued because hole punching failed. Each is requeued once per open.
    punch_failed: BTreeSet<u64>,
    /// Segments that are known only from the summary (B17).
    unchecked: Vec<Arc<Segment>>,
    /// About how many sealed segments the summary lacks.
    unlisted: usize,
}

/// The deleted records of a segment that remain to be rechecked.
struct Recheck {
    segment: Arc<Segment>,
    dead: VecDeque<Entry>,
}

/// What a deletion changes in one segment.
#[derive(Default)]
struct Marks {
    /// Offsets and payload lengths of the records marked deleted.
    marked: BTreeMap<u64, u32>,
    /// The offsets among them that were counted as live.
    counted: BTreeSet<u64>,
}

/// A record to delete. Its result is number `at` in the response to the deletion number `call`.
struct DeletionTarget {
    call: usize,
    at: usize,
    address: RecordAddress,
    id: ChunkId,
}

/// A segment whose records were durably marked as deleted.
struct MarkedSegment {
    segment: Arc<Segment>,
    file: Arc<dyn File>,
    marks: Marks,
}

impl Maintenance {
    pub(super) fn new(
        shared: Arc<Shared>,
        tasks: mpsc::UnboundedReceiver<Task>,
        unsealed: Vec<Arc<Segment>>,
        all_dead: Vec<Arc<Segment>>,
        unpunched: VecDeque<Arc<Segment>>,
        unchecked: Vec<Arc<Segment>>,
    ) -> Self {
        // The summary lists the unchecked segments, and never the newest one.
        let unlisted = shared.table.read().segments.len().saturating_sub(unchecked.len() + 1);
        Self { shared, tasks, unsealed, all_dead, unpunched, recheck: None, punch_failed: BTreeSet::new(), unchecked, unlisted }
    }

    /// Runs until all senders are dropped and the queue is empty.
    pub(super) async fn run(mut self) {
        self.seal_and_retire().await;
        while let Some(first) = self.next_task().await {
            let deletions = self.take_batch(first).await;
            if !deletions.is_empty() {
                self.delete(deletions).await;
            }
            self.seal_and_retire().await;
        }
        if self.shared.summary_guard.get().is_some() {
            summary::save(&self.shared).await;
        }
    }

    /// Handles `first` and the tasks that are queued behind it, up to [`TASKS_MAX`]. Returns the deletions, which run together.
    async fn take_batch(&mut self, first: Task) -> Vec<Deletion> {
        let mut deletions = Vec::new();
        self.accept(first, &mut deletions).await;
        for _ in 1..TASKS_MAX {
            let Ok(task) = self.tasks.try_recv() else { break };
            self.accept(task, &mut deletions).await;
        }
        deletions
    }

    async fn accept(&mut self, task: Task, deletions: &mut Vec<Deletion>) {
        match task {
            Task::Delete(deletion) => deletions.push(deletion),
            Task::Seal(segment) => self.unsealed.push(segment),
            Task::Discard(slot) => self.discard(slot).await,
        }
    }

    /// Checks the next few segments. After the last one, it takes the zone offline if any segment has failed its check.
    async fn check_some(&mut self) {
        for _ in 0..CHECKS_MAX {
            if !self.shared.is_closing()
                && let Some(segment) = self.unchecked.pop()
            {
                self.check(segment).await;
            }
        }
        self.seal_and_retire().await;
        if self.unchecked.is_empty() && !self.shared.progress.is_complete() {
            self.shared.go_offline("a sealed segment has failed its check".to_owned());
        }
    }

    /// Checks a segment that is known only from the summary, and queues it for retirement or hole punching if it needs that.
    async fn check(&mut self, segment: Arc<Segment>) {
        if segment.check() != Check::Pending {
            return;
        }
        summary::check(&self.shared, &segment).await;
        let inner = segment.inner.lock();
        match inner.check {
            Check::Passed if inner.live.count == 0 => self.all_dead.push(segment.clone()),
            Check::Passed if inner.has_dead() => self.unpunched.push_back(segment.clone()),
            _ => {}
        }
    }

    /// Waits for the next task. Meanwhile, checks segments and then rechecks deleted records in small batches.
    async fn next_task(&mut self) -> Option<Task> {
        while !self.unchecked.is_empty() && !self.shared.is_closing() && self.shared.check_online().is_ok() {
            tokio::task::yield_now().await;
            self.check_some().await;
            if let Ok(task) = self.tasks.try_recv() {
                return Some(task);
            }
        }
        while self.recheck.is_some() || !self.unpunched.is_empty() {
            if let Ok(task) = tokio::time::timeout(RECHECK_PAUSE, self.tasks.recv()).await {
                return task;
            }
            if self.shared.check_online().is_err() || !self.shared.can_punch.load(Ordering::Relaxed) {
                self.unpunched.clear();
                self.recheck = None;
                break;
            }
            if let Err(error) = self.recheck_deleted().await {
                tracing::debug!(%error, "cannot reclaim the deleted records of a segment");
                self.recheck = None;
            }
        }
        self.tasks.recv().await
    }

    /// Reclaims records that were marked deleted but not punched before a crash. It first writes and syncs the marks again,
    /// because the marks that it read may exist only in the page cache.
    async fn recheck_deleted(&mut self) -> io::Result<()> {
        let mut recheck = match (self.recheck.take(), self.unpunched.pop_front()) {
            (Some(recheck), next) => {
                // The current segment is not finished, so the popped one returns to the end of the queue.
                self.unpunched.extend(next);
                recheck
            }
            (None, Some(segment)) => {
                let file = self.shared.file(&segment).await?;
                let entries = lookup::entries(&self.shared, &segment, &*file).await?;
                let dead = entries.into_iter().filter(|entry| entry.state == RecordState::Dead).collect();
                Recheck { segment, dead }
            }
            (None, None) => return Ok(()),
        };
        if recheck.segment.inner.lock().retired {
            return Ok(());
        }
        let count = recheck.dead.len().min(RECHECKS_MAX);
        let some: Vec<Entry> = recheck.dead.drain(..count).collect();
        let segment = Arc::clone(&recheck.segment);
        if !recheck.dead.is_empty() {
            self.recheck = Some(recheck);
        }
        let targets = self.unpunched_of(&segment, &some).await?;
        // No caller waits for the results of these deletions.
        let mut ignore_errors = |_: usize, _: usize, _: Result<(), ZoneError>| {};
        if !targets.is_empty()
            && let Ok(Some(MarkedSegment { segment, file, marks })) =
                self.delete_in(segment.generation, &targets, &mut ignore_errors).await
        {
            self.punch_payloads(&segment, &*file, &marks).await;
        }
        Ok(())
    }

    /// Selects the records whose own header says deleted and whose payload is still on disk.
    async fn unpunched_of(&self, segment: &Arc<Segment>, some: &[Entry]) -> io::Result<Vec<DeletionTarget>> {
        const BLOCK: usize = BLOCK_BYTES as usize;
        let file = self.shared.file(segment).await?;
        let mut found = Vec::new();
        for entry in some {
            let (start, length) = punchable(entry.offset, entry.payload_length);
            if length == 0 {
                continue;
            }
            let head = file.read_at(entry.offset, 2 * BLOCK).await?;
            // The index alone may be wrong, and punching cannot be undone.
            let is_dead = lookup::parse(segment, entry.offset, &head).is_some_and(|record| record.state == RecordState::Dead);
            if !is_dead {
                continue;
            }
            let has_bytes = |block: &[u8]| block.iter().any(|byte| *byte != 0);
            let first_block = head.get(BLOCK..).unwrap_or_default();
            let last_block_offset = start + length - BLOCK_BYTES;
            // A payload may start with zeros but does not end with them, because its last checksum is there.
            if has_bytes(first_block) || has_bytes(&file.read_at(last_block_offset, BLOCK).await?) {
                // `call` and `at` are placeholders, because a recheck has no response.
                found.push(DeletionTarget {
                    call: 0,
                    at: found.len(),
                    address: self.shared.address(segment, entry),
                    id: entry.id,
                });
            }
        }
        Ok(found)
    }

    /// Punches holes for the payloads. A failure is retried once. After that, the space returns when the segment is retired.
    async fn punch_payloads(&mut self, segment: &Arc<Segment>, file: &dyn File, marks: &Marks) {
        if !punch_payloads(&self.shared, file, marks).await && self.punch_failed.insert(segment.generation) {
            self.unpunched.push_back(Arc::clone(segment));
        }
    }

    /// Rebuilds corrupt indexes, seals finished segments, retires empty ones and keeps the summary recent.
    async fn seal_and_retire(&mut self) {
        if self.shared.check_online().is_err() {
            return;
        }
        self.rebuild_corrupt_indexes().await;
        for segment in std::mem::take(&mut self.unsealed) {
            match self.seal(&segment).await {
                Ok(()) => self.unlisted += 1,
                Err(error) if is_full(&error) => self.unsealed.push(segment.clone()),
                Err(error) => {
                    self.shared.go_offline(format!("sealing a segment failed: {error}"));
                    return;
                }
            }
            if segment.inner.lock().live.count == 0 {
                self.all_dead.push(segment);
            }
        }
        for segment in std::mem::take(&mut self.all_dead) {
            match self.retire(&segment).await {
                Ok(true) => {}
                Ok(false) => self.all_dead.push(segment),
                Err(error) if is_full(&error) => self.all_dead.push(segment),
                Err(error) => {
                    self.shared.go_offline(format!("retiring a segment failed: {error}"));
                    return;
                }
            }
        }
        if summary::is_due(&self.shared, self.unlisted) {
            self.unlisted = 0;
            summary::save(&self.shared).await;
        }
    }

    /// Rebuilds in memory the indexes that readers have found corrupt, and queues their segments for sealing.
    async fn rebuild_corrupt_indexes(&mut self) {
        let corrupt = std::mem::take(&mut *self.shared.corrupt_indexes.lock());
        for segment in corrupt.into_iter().filter_map(|generation| self.shared.segment(generation)) {
            if segment.check() != Check::Passed {
                continue;
            }
            let rebuilt = async {
                let file = self.shared.file(&segment).await?;
                lookup::rebuild(&self.shared, &segment, &*file).await
            };
            match rebuilt.await {
                Ok(()) => self.unsealed.push(segment),
                Err(error) => tracing::warn!(%error, segment = segment.generation, "cannot rebuild a corrupt segment index"),
            }
        }
    }

    /// Appends a segment's index after its records.
    async fn seal(&self, segment: &Segment) -> io::Result<()> {
        let (entries, data_end) = {
            let inner = segment.inner.lock();
            match &inner.index {
                Index::Memory(entries) if !inner.is_corrupt && !inner.retired => (entries.clone(), inner.data_end),
                _ => return Ok(()),
            }
        };
        let file = self.shared.file(segment).await?;
        // If another process has truncated the file, do not seal it. An index would hide that from the next opening (B16).
        let length = file.metadata().await?.length;
        if entries.iter().any(|entry| entry.state != RecordState::Dead && entry.payload_end() > length) {
            return Err(io::Error::other("its file ends before its last chunk"));
        }
        let header = self.shared.owner.header(SegmentState::InUse, segment.generation, segment.nonce, segment.base_position);
        let stored = index_file::write(&*file, &entries, data_end, &header).await?;
        segment.inner.lock().index = Index::Stored(stored);
        Ok(())
    }

    /// Retires a generation without live records. Returns false if it is the newest generation, which must wait because it
    /// records the zone's position. Returns true if the segment was retired, or if it must not be retired.
    async fn retire(&self, segment: &Segment) -> io::Result<bool> {
        if self.shared.table.read().newest().is_none_or(|newest| newest <= segment.generation) {
            return Ok(false);
        }
        {
            let inner = segment.inner.lock();
            if inner.retired || inner.is_corrupt || inner.active || inner.live.count > 0 {
                return Ok(true);
            }
        }
        let file = self.shared.file(segment).await?;
        let owner = self.shared.owner;
        let header = owner.header(SegmentState::Retired, segment.generation, segment.nonce, segment.base_position);
        file.write_at(0, &[Bytes::from(header.encode_block())]).await?;
        // Once this header is durable, the file's records are ignored whatever their state words say.
        self.shared.sync_segment(segment, &*file).await?;
        segment.inner.lock().retired = true;
        self.shared.table.write().segments.remove(&segment.generation);
        segment.advance_epoch();
        self.shared.forget_file(segment.slot);
        self.shared.pool.lock().retired.push_back(segment.slot);
        self.shared.pool_changed.notify_one();
        Ok(true)
    }

    /// Removes a file that never held a valid record.
    async fn discard(&self, slot: u32) {
        if self.shared.check_online().is_ok()
            && let Err(error) = self.shared.remove_file(slot).await
        {
            tracing::warn!(%error, slot, "cannot remove an unused segment file");
        }
    }

    /// Runs a batch of deletions.
    async fn delete(&mut self, deletions: Vec<Deletion>) {
        let mut responses: Vec<Vec<Result<(), ZoneError>>> =
            deletions.iter().map(|deletion| vec![Ok(()); deletion.targets.len()]).collect();
        let mut touched = Vec::new();
        let by_generation = self.targets_by_generation(&deletions);
        for (generation, targets) in by_generation {
            if let Some(segment) = self.shared.segment(generation) {
                self.check(segment).await;
            }
            let mut response = |call: usize, at: usize, result: Result<(), ZoneError>| {
                if let Some(slot) = responses.get_mut(call).and_then(|responses| responses.get_mut(at)) {
                    *slot = result;
                }
            };
            let outcome = self.delete_in(generation, &targets, &mut response).await;
            match outcome {
                Ok(Some(one)) => touched.push(one),
                Ok(None) => {}
                Err(error) => {
                    for DeletionTarget { call, at, .. } in &targets {
                        response(*call, *at, Err(error.clone()));
                    }
                }
            }
        }
        for (deletion, responses) in deletions.into_iter().zip(responses) {
            let _ = deletion.response.send(responses);
        }
        for MarkedSegment { segment, file, marks } in touched {
            self.punch_payloads(&segment, &*file, &marks).await;
            if segment.inner.lock().live.count == 0 {
                self.all_dead.push(segment);
            }
        }
    }

    /// Groups the records by segment. It leaves out those of other incarnations, which are already gone.
    fn targets_by_generation(&self, deletions: &[Deletion]) -> BTreeMap<u64, Vec<DeletionTarget>> {
        let mut by_generation: BTreeMap<u64, Vec<DeletionTarget>> = BTreeMap::new();
        for (call, deletion) in deletions.iter().enumerate() {
            for (at, &(address, id)) in deletion.targets.iter().enumerate() {
                if address.incarnation == self.shared.owner.incarnation {
                    by_generation.entry(address.generation).or_default().push(DeletionTarget { call, at, address, id });
                }
            }
        }
        by_generation
    }

    /// Durably marks records of one segment as deleted. A returned error applies to all targets. Errors of single targets go to
    /// `response`.
    async fn delete_in(
        &self,
        generation: u64,
        targets: &[DeletionTarget],
        response: &mut (dyn FnMut(usize, usize, Result<(), ZoneError>) + Send),
    ) -> Result<Option<MarkedSegment>, ZoneError> {
        let shared = &self.shared;
        shared.check_online()?;
        let Some(segment) = shared.segment(generation) else {
            return match shared.missing(generation) {
                // The generation was durably retired, so the chunk is gone.
                ZoneError::NotFound => Ok(None),
                other => Err(other),
            };
        };
        if segment.check() != Check::Passed {
            return Err(unchecked());
        }
        let file = match shared.file(&segment).await {
            Ok(file) => file,
            Err(error) => return Err(read_failed(shared, &segment, error).await),
        };
        let entries = match lookup::entries(shared, &segment, &*file).await {
            Ok(entries) => entries,
            Err(error) => return Err(read_failed(shared, &segment, error).await),
        };
        let mut marks = Marks::default();
        for DeletionTarget { call, at, address, id } in targets {
            // A locator from another incarnation or history refers to nothing here, so its chunk is already gone.
            if !shared.may_be_in(&segment, address) {
                continue;
            }
            match mark(shared, &segment, &*file, &entries, *address, *id, &mut marks).await {
                Ok(()) => {}
                Err(error @ ZoneError::Offline(_)) => return Err(error),
                Err(error) => response(*call, *at, Err(error)),
            }
        }
        if marks.marked.is_empty() {
            return Ok(None);
        }
        if let Err(error) = shared.sync_segment(&segment, &*file).await {
            return Err(shared.go_offline(format!("syncing a deletion failed: {error}")));
        }
        apply_marks(shared, &segment, &marks);
        // Readers that started earlier now recheck the header. Only after this may the payload be punched.
        segment.advance_epoch();
        Ok(Some(MarkedSegment { segment, file, marks }))
    }
}

/// Updates the counts and the index in memory, once the marks are durable.
fn apply_marks(shared: &Shared, segment: &Segment, marks: &Marks) {
    let mut bytes = 0;
    {
        let mut inner = segment.inner.lock();
        for payload_length in marks.counted.iter().filter_map(|offset| marks.marked.get(offset).copied()) {
            bytes += u64::from(payload_length);
            inner.live.subtract(payload_length);
        }
        if let Index::Memory(entries) = &mut inner.index {
            for offset in marks.marked.keys() {
                if let Ok(at) = entries.binary_search_by_key(offset, |entry| entry.offset)
                    && let Some(entry) = entries.get_mut(at)
                {
                    entry.state = RecordState::Dead;
                }
            }
        }
    }
    shared.chunks.fetch_sub(marks.counted.len() as u64, Ordering::Relaxed);
    shared.bytes.fetch_sub(bytes, Ordering::Relaxed);
}

/// Marks one record as deleted after verifying its identity (B7). A record that is already marked is marked again. After a crash
/// or a failed sync the mark may exist only in the page cache, and success must mean that it is on disk.
async fn mark(
    shared: &Shared,
    segment: &Arc<Segment>,
    file: &dyn File,
    entries: &[Entry],
    address: RecordAddress,
    id: ChunkId,
    marks: &mut Marks,
) -> Result<(), ZoneError> {
    let record = match lookup::record(shared, segment, file, address.offset).await {
        Ok(Some(record)) => record,
        // No record starts at this offset, so the chunk never existed.
        Ok(None) => return Ok(()),
        Err(error) => return Err(read_failed(shared, segment, error).await),
    };
    record.check(id, address.sequence)?;
    if marks.marked.contains_key(&address.offset) {
        return Ok(());
    }
    let indexed = index_file::find(entries, address.offset);
    let stored = segment.stored();
    let written = async {
        file.write_at(address.offset + STATE_OFFSET, &[Bytes::copy_from_slice(&RecordState::Dead.word())]).await?;
        if let (Some(stored), Some((at, _))) = (stored, indexed) {
            let byte = Bytes::copy_from_slice(&[state_byte(RecordState::Dead)]);
            file.write_at(stored.states_offset() + at as u64, &[byte]).await?;
        }
        Ok(())
    };
    match written.await {
        Ok(()) => {}
        Err(error) if is_full(&error) => return Err(ZoneError::Full(format!("marking a chunk deleted: {error}"))),
        Err(error) => return Err(shared.go_offline(format!("marking a chunk deleted failed: {error}"))),
    }
    marks.marked.insert(address.offset, record.payload_length);
    if indexed.is_some_and(|(_, entry)| entry.state != RecordState::Dead) {
        marks.counted.insert(address.offset);
    }
    Ok(())
}

/// Punches holes for the marked payloads. Returns false if a retry could reclaim more.
async fn punch_payloads(shared: &Shared, file: &dyn File, marks: &Marks) -> bool {
    let mut has_punched_all = true;
    let mut failures = 0;
    for (offset, payload_length) in &marks.marked {
        let (start, length) = punchable(*offset, *payload_length);
        if length == 0 || !shared.can_punch.load(Ordering::Relaxed) {
            continue;
        }
        match file.punch_hole(start, length).await {
            Ok(()) => failures = 0,
            Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                tracing::debug!(%error, "the file system does not support hole punching");
                shared.can_punch.store(false, Ordering::Relaxed);
                return true;
            }
            Err(error) => {
                tracing::debug!(%error, "hole punching failed");
                has_punched_all = false;
                failures += 1;
                if failures == FAILURES_MAX {
                    return false;
                }
            }
        }
    }
    has_punched_all
}
