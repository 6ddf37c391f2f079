//! Restores missing copies and shards, and replaces corrupt ones. A shard is decoded from five others (B11).
//!
//! The index of incomplete blobs is the only work list. A blob enters it when it is committed with a missing copy, when a corrupt
//! copy is removed from its record, or when the rebuild cursor of a zone that lost its data passes it (B2). Every copied byte is
//! verified (B1). Every new copy is registered under this gateway's session or deleted again (B4).
//!
//! All gateways share the list, and the blobs that are nearest to loss come first. The holder of the lease advances the rebuild
//! cursors.
//!
//! This job removes a copy from its record only just after another copy of the chunk has been read and verified in full. A zone
//! that wrongly reports every chunk as missing therefore causes extra work but no data loss. If no copy is intact, it combines
//! their good frames, and replaces them only with copies that it has read back.

mod clients;
mod control;
pub mod pace;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_jobs::{Context, Counter, Job, RateUnit, Registration, Round};
use cairn_types::{BlobId, ChunkId, ZoneIndex};
use cairn_zone::RetiredContents;
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::sync::{Semaphore, mpsc};

pub use self::clients::{ClientLatency, ClientOperation};
use self::control::Concurrency;
use crate::catalog_port::{
    AddLocators, AddOutcome, Blob, ClearLocators, Incarnations, IncompletePosition, Layout, MoveLocator, PerZone, PortResult,
    Replica, ZoneSet,
};
use crate::data_path::budget::MemoryBudget;
use crate::data_path::copy::{self, CopyError};
use crate::data_path::read::ReadError;
use crate::data_path::rewrite::{Spread, frame};
use crate::data_path::shard_read::ShardRead;
use crate::jobs::corruption_queue::CorruptionReport;
use crate::jobs::salvage::write_again;
use crate::losses::FIRST;
use crate::replicator::Replicator;
use crate::writer_session::WriterSession;

/// Limits and timing of repair.
#[derive(Debug, Clone)]
pub struct RepairConfig {
    /// One gateway's rate limit in stored bytes that are read for copying.
    pub bytes_per_second: u64,
    /// Whether that is only the floor, above which [`pace`] raises the limit.
    pub is_adaptive: bool,
    /// The least number of chunks that are read concurrently. It grows with the disks of a zone.
    pub blobs_at_once: usize,
    /// The most data bytes of the chunks in progress, however many disks there are.
    pub memory_max: usize,
    /// Blobs per page, with few disks and gateways.
    pub page: usize,
    /// The number of corruption reports that one round handles.
    pub reports_per_round: usize,
    /// The interval between rechecks of the known losses, unless a zone changes first.
    pub lost_pause: Duration,
    /// How long a blob may be incomplete before it is repaired, so that repair does not race with stragglers.
    pub settle: Duration,
    /// The polling interval when there is nothing to repair.
    pub idle_pause: Duration,
    /// The maximum number of copies that one commit registers.
    pub additions_max: usize,
}

impl Default for RepairConfig {
    fn default() -> Self {
        Self {
            bytes_per_second: 64 * 1024 * 1024,
            is_adaptive: true,
            blobs_at_once: 2,
            memory_max: 256 * 1024 * 1024,
            page: 256,
            reports_per_round: 64,
            lost_pause: Duration::from_secs(60),
            settle: Duration::from_secs(5),
            idle_pause: Duration::from_secs(2),
            additions_max: 128,
        }
    }
}

/// Copies that were written and registered.
pub const COPIES_REPAIRED: Counter = Counter("copies_repaired");
/// Their stored bytes.
pub const BYTES_REPAIRED: Counter = Counter("bytes_repaired");
/// Copies that were deleted again because another gateway was faster or the blob was gone.
pub const REPAIRS_REFUSED: Counter = Counter("repairs_refused");
/// Failed copies, which are retried.
pub const REPAIRS_FAILED: Counter = Counter("repairs_failed");
/// Corrupt copies that were removed from their records.
pub const CORRUPT_COPIES_CLEARED: Counter = Counter("corrupt_copies_cleared");
/// Corruption reports that a second read did not confirm.
pub const REPORTS_UNCONFIRMED: Counter = Counter("reports_unconfirmed");
/// The known losses at this gateway's last check (B15), and those that it has recorded since.
pub const CHUNKS_WITHOUT_COPY: Counter = Counter("chunks_without_copy");

/// The recent rate of all gateways together, estimated from this gateway's share.
pub const REPAIR_BYTES_PER_SECOND: Counter = Counter("repair_bytes_per_second");
/// This gateway's current rate limit.
pub const REPAIR_LIMIT: Counter = Counter("repair_limit_bytes_per_second");
/// The gateways that share the work.
const REPAIR_GATEWAYS: Counter = Counter("repair_gateways");
/// The bytes that the rate limit has admitted.
const BYTES_READ: Counter = Counter("repair_bytes_read");

/// The maximum number of blobs whose first sighting is remembered. Further blobs are repaired without delay.
const FIRST_SEEN_MAX: usize = 16_384;

/// The delay after a page that had only other gateways' blobs.
const OTHERS_PAUSE: Duration = Duration::from_millis(50);
/// How long a new copy waits for others to share its commit.
const COMMIT_DELAY: Duration = Duration::from_millis(500);

/// The repair job. Each gateway handles its own corruption reports and its share of the incomplete blobs.
pub fn job(replicator: &Arc<Replicator>, config: RepairConfig) -> Registration {
    let replicator = Arc::clone(replicator);
    let rate = config.bytes_per_second;
    let configured = (!config.is_adaptive).then_some(rate);
    let registration = Registration::new("repair", config.idle_pause, move |context| {
        *replicator.repair_job.lock() = Arc::downgrade(&context);
        Repair {
            context,
            replicator: Arc::clone(&replicator),
            config: config.clone(),
            from: None,
            urgent_from: None,
            member_count: 1,
            window: 0,
            first_seen: BTreeMap::new(),
            recheck: Recheck::default(),
        }
    });
    registration
        .lease("repair")
        .rate_limit(rate, rate)
        .adjustable(RateUnit::Bytes, configured)
        .progress(COPIES_REPAIRED)
        .pausable()
}

struct Repair {
    context: Arc<Context>,
    replicator: Arc<Replicator>,
    config: RepairConfig,
    /// The cursor in the index of incomplete blobs.
    from: Option<IncompletePosition>,
    /// A second cursor, over the blobs that have only one copy.
    urgent_from: Option<IncompletePosition>,
    member_count: u64,
    /// The concurrent chunks that earlier pages have reached. It returns to 0 when repair is idle.
    window: usize,
    /// When each recent incomplete blob was first seen.
    first_seen: BTreeMap<BlobId, Duration>,
    recheck: Recheck,
}

/// A copy or shard that is written, and not yet registered.
struct NewCopy {
    id: ChunkId,
    zone: ZoneIndex,
    replica: Replica,
    bytes: u64,
}

/// What the repairs of one page's chunks share.
struct Copying<'a> {
    session: &'a WriterSession,
    incarnations: &'a Incarnations,
    available: ZoneSet,
    memory: Arc<MemoryBudget>,
    /// Keeps the reads of each disk nearly sequential, and leaves its queue to clients.
    reads: Semaphore,
    written: mpsc::Sender<NewCopy>,
}

/// A pass over the known losses.
#[derive(Default)]
struct Recheck {
    began: Duration,
    /// The state of each zone when it began.
    zones: PerZone<ZoneReadability>,
    /// `None` once it has ended.
    next: Option<ChunkId>,
    still_lost: u64,
}

/// A lost chunk may have become readable when this changes.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct ZoneReadability {
    serves_reads: bool,
    fault_signature: Option<u64>,
    retired_signature: Option<u64>,
}

impl Job for Repair {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            let has_more = self.repair_page().await;
            if !matches!(has_more, Ok(true)) {
                self.window = 0;
            }
            Ok(has_more?)
        })
    }
}

impl Repair {
    /// Handles some corruption reports, advances rebuilds by one step, and repairs one page of incomplete blobs. Returns whether
    /// more work is ready.
    async fn repair_page(&mut self) -> PortResult<bool> {
        let incarnations = self.replicator.refresh_incarnations().await?;
        let Some(session) = self.replicator.session().filter(|session| session.is_open()) else {
            return Ok(false);
        };
        let has_more_reports = self.handle_reports(&session).await?;
        let has_more_losses = self.recheck_losses().await?;
        let page_length = self.concurrency().page;
        let rebuilding = self.context.has_lease().await? && self.replicator.catalog.advance_rebuilds(page_length).await?;
        let has_other_work = has_more_reports || has_more_losses || rebuilding;
        let available = self.available(&incarnations);
        if available.is_empty() {
            return Ok(has_other_work);
        }
        // A long pass over one zone's missing copies must not delay a blob that lacks another zone too.
        if let Some(IncompletePosition { missing, .. }) = self.from.filter(|from| from.missing.len() == 1) {
            let others = ZoneSet::ALL.difference(missing);
            let mut page = self.replicator.catalog.incomplete(others, self.urgent_from.take(), page_length).await?;
            page.blobs.retain(|blob| blob.content.missing(&incarnations).len() > 1);
            self.urgent_from = if page.blobs.is_empty() { None } else { page.next };
            if self.repair_share(page.blobs, &session, &incarnations).await? > 0 {
                return Ok(true);
            }
        }
        let page = self.replicator.catalog.incomplete(available, self.from.take(), page_length).await?;
        let made = self.repair_share(page.blobs, &session, &incarnations).await?;
        let more_pages = page.next.is_some();
        if !more_pages {
            // Forget old sightings. Those blobs have usually been repaired, and any others wait once more.
            let forget_before = self.replicator.zones.now().saturating_sub(self.config.settle * 16);
            self.first_seen.retain(|_, seen| *seen >= forget_before);
        } else if made == 0 && self.member_count > 1 {
            self.context.sleep(OTHERS_PAUSE).await;
        }
        self.from = page.next;
        Ok(has_other_work || more_pages || made > 0)
    }

    /// Repairs this gateway's share of the blobs, those with the fewest copies first. Returns the number of new copies.
    async fn repair_share(
        &mut self,
        mut blobs: Vec<Arc<Blob>>,
        session: &Arc<WriterSession>,
        incarnations: &Incarnations,
    ) -> PortResult<u64> {
        let now = self.replicator.zones.now();
        let available = self.available(incarnations);
        blobs.retain(|blob| self.is_settled(blob.id, now));
        if blobs.is_empty() {
            return Ok(0);
        }
        let members = self.context.members().await?;
        self.member_count = members.count();
        self.context.set(REPAIR_GATEWAYS, self.member_count);
        blobs.retain(|blob| members.owns(blob.id));
        blobs.sort_by_cached_key(|blob| blob.content.least_margin(incarnations));
        let job = &*self;
        let concurrency = self.concurrency();
        let mut window = self.window.max(concurrency.first_chunks).min(concurrency.chunks);
        let at_once = &mut window;
        let (sender, written) = mpsc::channel(self.config.additions_max.max(1));
        let copying = async move {
            let memory = MemoryBudget::new(concurrency.memory);
            let reads = Semaphore::new(concurrency.reads);
            let shared = Copying { session, incarnations, available, memory, reads, written: sender };
            job.repair_chunks(&blobs, &shared, at_once, concurrency.chunks).await
        };
        let (rewritten, registered) = futures::join!(copying, self.register_in_batches(session, written));
        self.window = window;
        Ok(rewritten + registered)
    }

    /// Registers new copies until their channel is closed. Returns the number that were registered.
    async fn register_in_batches(&self, session: &Arc<WriterSession>, mut written: mpsc::Receiver<NewCopy>) -> u64 {
        let mut registered = 0;
        while let Some(first) = written.recv().await {
            let due = tokio::time::Instant::now() + COMMIT_DELAY;
            let mut batch = vec![first];
            while batch.len() < self.config.additions_max
                && let Ok(Some(copy)) = tokio::time::timeout_at(due, written.recv()).await
            {
                batch.push(copy);
            }
            // Sort the batch, so that concurrent commits lock their rows in the same order.
            batch.sort_by_key(|copy| copy.id);
            registered += self.register_copies(session, batch).await;
        }
        registered
    }

    fn concurrency(&self) -> Concurrency {
        let disks = self.replicator.disk_counts().into_iter().max().unwrap_or(0);
        Concurrency::new(&self.config, disks, self.member_count as usize)
    }

    /// The zones that can accept copies: online, healthy, and in the incarnation that the catalog knows.
    fn available(&self, incarnations: &Incarnations) -> ZoneSet {
        let zones = &self.replicator.zones;
        ZoneIndex::ALL
            .into_iter()
            .filter(|zone| zones.incarnation(*zone).as_ref() == incarnations.get(zone.get()))
            .filter(|zone| zones.takes_writes(*zone))
            .collect()
    }

    fn is_settled(&mut self, blob: BlobId, now: Duration) -> bool {
        if let Some(seen) = self.first_seen.get(&blob) {
            return now.saturating_sub(*seen) >= self.config.settle;
        }
        if self.first_seen.len() >= FIRST_SEEN_MAX {
            return true;
        }
        self.first_seen.insert(blob, now);
        self.config.settle.is_zero()
    }

    /// Repairs chunks concurrently, so that even one large blob uses many disks. Each finished chunk raises `at_once` towards
    /// `at_once_max`. Returns the sum of [`Repair::repair_chunk`].
    async fn repair_chunks(&self, blobs: &[Arc<Blob>], copying: &Copying<'_>, at_once: &mut usize, at_once_max: usize) -> u64 {
        let mut running = FuturesUnordered::new();
        let mut referenced = 0;
        for blob in blobs {
            let mut chunks: Vec<u32> = blob.content.ordinals().collect();
            chunks.sort_by_cached_key(|chunk| blob.content.margin(*chunk, copying.incarnations));
            for chunk in chunks {
                if running.len() >= *at_once {
                    referenced += running.next().await.unwrap_or(0);
                    *at_once = (*at_once + 1).min(at_once_max);
                }
                running.push(self.repair_chunk(blob, chunk, copying));
            }
        }
        running.fold(referenced, |sum, made| async move { sum + made }).await
    }

    /// Writes the chunk's missing copies, and sends them to `written`. Returns the number of further copies, which were made from
    /// good frames and are registered already.
    async fn repair_chunk(&self, blob: &Blob, chunk: u32, copying: &Copying<'_>) -> u64 {
        let mut targets = blob.content.vacant(chunk, copying.incarnations);
        targets.retain(|(_, zone)| copying.available.contains(*zone));
        if targets.is_empty() {
            return 0;
        }
        let length = blob.content.chunks.get(chunk as usize).map_or(0, |record| record.data_length);
        let _memory = copying.memory.acquire(length as usize).await;
        let reading = copying.reads.acquire().await;
        if self.context.should_stop() {
            return 0;
        }
        let Some(restored) = self.restore(blob, &targets, ZoneSet::EMPTY).await else {
            match self.restore_from_frames(blob, chunk).await {
                Ok(0) => self.context.add(REPAIRS_FAILED, targets.len() as u64),
                Ok(count) => return count,
                Err(error) => self.context.record_error(format_args!("cannot repair a chunk or record its loss: {error}")),
            }
            return 0;
        };
        drop(reading);
        let mut disks = BTreeMap::new();
        for ((ordinal, zone), pieces) in targets.into_iter().zip(restored) {
            let used = disks.entry(zone).or_insert_with(|| self.replicator.disks_beside(&blob.content, ordinal, zone));
            if let Some(copy) = self.write_copy(copying.session, blob.chunk_id(ordinal), zone, pieces, used).await
                && self.may_replace_retired(blob, ordinal, zone, &copy.replica).await
            {
                // The receiver outlives this sender.
                let _ = copying.written.send(copy).await;
            }
        }
        0
    }

    /// The stored form for each of these slots of one chunk, from verified copies or shards (B1). It reads no copy in the zones
    /// `except`. Returns `None` if too few are readable.
    async fn restore(&self, blob: &Blob, slots: &[(u32, ZoneIndex)], except: ZoneSet) -> Option<Vec<Vec<Bytes>>> {
        let first = slots.first()?.0;
        let stored = blob.chunk(first)?;
        let (layout, chunk) = Layout::of_stored(first);
        let shape = blob.shape(stored).ok()?;
        let cost = shape.stored_length() * layout.needed() as u64;
        self.context.throttle(cost).await;
        self.context.add(BYTES_READ, cost);
        let mut faults = Vec::new();
        let restored = if layout == Layout::ThreeCopies {
            let pieces = self.good_copy(blob, chunk, except, &mut faults).await;
            pieces.map(|pieces| vec![pieces; slots.len()])
        } else {
            let all = layout.slots(chunk);
            let wanted: Vec<usize> = slots.iter().filter_map(|slot| all.iter().position(|other| other == slot)).collect();
            let read = ShardRead { replicator: &self.replicator, blob, chunk, is_urgent: false };
            let shards = read.whole_shards(&wanted, &mut faults).await.ok();
            shards.map(|shards| slots.iter().zip(shards).map(|(slot, data)| frame(blob.chunk_id(slot.0), shape, data)).collect())
        };
        for report in faults {
            // `except` is set during the check of a reported copy. Such a check reports only new faults. Otherwise the copies of
            // a chunk that is corrupt in all zones would trigger each other's checks forever.
            if except.is_empty() || !self.replicator.corruption.lock().knows(&report) {
                self.replicator.report_corruption_unless_moved(report).await;
            }
        }
        restored
    }

    /// Writes a chunk again from the good frames of its damaged copies or shards (B11), or records it as lost. Returns the number
    /// of new copies.
    async fn restore_from_frames(&self, blob: &Blob, chunk: u32) -> PortResult<u64> {
        let replicator = &self.replicator;
        let Ok(data) = replicator.combine_frames(blob, chunk, blob.whole(chunk), ReadError::Unavailable).await else {
            return self.record_if_lost(blob.chunk_id(chunk)).await.map(|()| 0);
        };
        // While the catalog awaits a review, it would refuse the commit, and nothing would collect the new copies (P5).
        if replicator.catalog.awaits_review().await? {
            return Ok(0);
        }
        let intact = replicator.intact(blob, chunk).await;
        let count = intact.content.vacant(chunk, &replicator.incarnations()).len() as u64;
        let count = if write_again(replicator, blob, intact, chunk, data).await? { count } else { 0 };
        self.context.advance(COPIES_REPAIRED, count);
        Ok(count)
    }

    /// Whether a new copy may take its slot. If the slot has a readable retired copy, the new copy must pass a read first,
    /// because the retired copy may be impossible to find without its locator (B14).
    async fn may_replace_retired(&self, blob: &Blob, ordinal: u32, zone: ZoneIndex, new: &Replica) -> bool {
        let is_readable = blob.content.replica(ordinal, zone).is_some_and(|old| self.replicator.is_source(zone, old));
        if !is_readable {
            return true;
        }
        let Some(shape) = blob.chunk(ordinal).and_then(|stored| blob.shape(stored).ok()) else {
            return true;
        };
        let read = self.replicator.read_back(zone, new, blob.chunk_id(ordinal), shape).await;
        read.inspect_err(|_| self.context.add(REPAIRS_FAILED, 1)).is_ok()
    }

    /// Reads a verified copy of a chunk from a zone that is not in `except` (B1). Corrupt copies are added to `faults`.
    async fn good_copy(
        &self,
        blob: &Blob,
        ordinal: u32,
        except: ZoneSet,
        faults: &mut Vec<CorruptionReport>,
    ) -> Option<Vec<Bytes>> {
        let chunk = blob.chunk(ordinal)?;
        for (zone, replica) in self.replicator.sources(chunk).into_iter().filter(|(zone, _)| !except.contains(*zone)) {
            match copy::read_stored(&self.replicator.zones, zone, replica, blob, ordinal, chunk).await {
                Ok(pieces) => return Some(pieces),
                Err(CopyError::Corrupt(_)) => faults.push(blob.report(ordinal, zone, replica)),
                Err(error) => tracing::debug!(?zone, %error, "cannot read a copy for repair"),
            }
        }
        None
    }

    /// Writes a copy under the session that will register it. The garbage collector ignores the copy while that session is open.
    async fn write_copy(
        &self,
        session: &WriterSession,
        id: ChunkId,
        zone: ZoneIndex,
        pieces: Vec<Bytes>,
        used_disks: &mut Vec<String>,
    ) -> Option<NewCopy> {
        let bytes: u64 = pieces.iter().map(|piece| piece.len() as u64).sum();
        // A zone does not count the writes of shards as pending.
        let is_copy = Layout::of_stored(id.ordinal).0 == Layout::ThreeCopies;
        let _exemption = is_copy.then(|| self.replicator.zones.exempt(zone, bytes as usize));
        match self.replicator.write_stored((zone, session.id(), id), pieces, used_disks, Spread::Preferred).await {
            Ok(replica) => Some(NewCopy { id, zone, replica, bytes }),
            Err(error) => {
                tracing::debug!(%zone, %error, "cannot write a repaired copy");
                self.context.add(REPAIRS_FAILED, 1);
                None
            }
        }
    }

    /// Registers copies under the session that wrote them (B4). Returns the number that were registered.
    async fn register_copies(&self, session: &Arc<WriterSession>, copies: Vec<NewCopy>) -> u64 {
        let count = copies.len() as u64;
        // Use one request per copy, so that a copy that another gateway has already made does not block the rest.
        let additions: Vec<AddLocators> = copies
            .iter()
            .map(|copy| AddLocators {
                blob: copy.id.blob,
                zone: copy.zone,
                replicas: vec![(copy.id.ordinal, copy.replica.clone())],
            })
            .collect();
        let outcomes = match self.replicator.catalog.add_locators(session.id(), additions).await {
            Ok(outcomes) => outcomes,
            Err(error) => {
                // The copies may be referenced, so they must not be deleted.
                tracing::debug!(%error, "the outcome of registering repaired copies is unknown");
                self.context.add(REPAIRS_FAILED, count);
                return 0;
            }
        };
        let mut added = 0;
        for (copy, outcome) in copies.into_iter().zip(outcomes) {
            match outcome {
                AddOutcome::Added => {
                    added += 1;
                    self.context.add(BYTES_REPAIRED, copy.bytes);
                }
                AddOutcome::Refused => self.replicator.queue_delete(copy.zone, copy.replica, copy.id),
            }
        }
        self.context.advance(COPIES_REPAIRED, added);
        self.context.add(REPAIRS_REFUSED, count - added);
        added
    }

    /// Handles some corruption reports. Returns whether more are queued.
    async fn handle_reports(&mut self, session: &Arc<WriterSession>) -> PortResult<bool> {
        let reports = self.replicator.corruption.lock().first(self.config.reports_per_round);
        for report in reports {
            let result = self.check_reported_copy(&report, session).await;
            // Dequeue the report even after an error, so that an unreadable row blocks nothing. The report is also saved in the
            // catalog, from where it is queued again (B15).
            self.replicator.corruption.lock().done(&report);
            result?;
            if self.context.should_stop() {
                break;
            }
        }
        Ok(self.replicator.corruption.lock().len() > 0)
    }

    /// Checks some known losses again, because the blob may have been deleted or a zone may be back. Returns whether more remain.
    async fn recheck_losses(&mut self) -> PortResult<bool> {
        let replicator = &self.replicator;
        let zones = &self.replicator.zones;
        let state = |zone| ZoneReadability {
            serves_reads: zones.serves_reads(zone),
            fault_signature: zones.fault_signature(zone),
            retired_signature: zones.retired(zone).and_then(RetiredContents::signature),
        };
        let now = zones.now();
        let states = ZoneIndex::ALL.map(state);
        let is_due = now >= self.recheck.began + self.config.lost_pause || states != self.recheck.zones;
        if self.recheck.next.is_none() && is_due {
            // If this fails, the losses stay in memory and are still checked.
            let _ = replicator.flush_losses().await;
            let is_mine = self.context.has_lease().await? || !replicator.local_losses.lock().is_empty();
            self.recheck = Recheck { began: now, zones: states, next: is_mine.then_some(FIRST), still_lost: 0 };
        }
        let Some(from) = self.recheck.next else { return Ok(false) };
        let (losses, next) = replicator.loss_page(from, self.config.reports_per_round).await?;
        for id in losses.into_keys() {
            if self.context.should_stop() {
                break;
            }
            // An unreadable row must not block the others.
            let is_forgotten = replicator.forget_if_settled(id).await == Ok(true);
            self.recheck.still_lost += u64::from(!is_forgotten);
        }
        self.recheck.next = next;
        if next.is_none() {
            self.context.set(CHUNKS_WITHOUT_COPY, self.recheck.still_lost);
        }
        Ok(next.is_some())
    }

    async fn record_if_lost(&self, id: ChunkId) -> PortResult<()> {
        self.context.add(CHUNKS_WITHOUT_COPY, self.replicator.record_if_lost(id).await?.into());
        Ok(())
    }

    async fn check_reported_copy(&self, report: &CorruptionReport, session: &Arc<WriterSession>) -> PortResult<()> {
        let Some(blob) = self.replicator.catalog.blob(report.id.blob).await?.filter(|blob| !blob.pending_deletion) else {
            return Ok(());
        };
        let Some(chunk) = blob.chunk(report.id.ordinal) else { return Ok(()) };
        let replica = report.replica();
        let zone = report.zone;
        let id = blob.chunk_id(Layout::of_stored(report.id.ordinal).1);
        // Ignore a copy that was replaced or is retired. A retired copy makes its blob incomplete, and the repair of that blob
        // records any loss.
        if chunk.replica(zone, &self.replicator.incarnations()) != Some(&replica) {
            return Ok(());
        }
        // Read it again, because a bit may have flipped in transit.
        match copy::read_stored(&self.replicator.zones, zone, &replica, &blob, report.id.ordinal, chunk).await {
            Ok(_) => {
                self.context.advance(REPORTS_UNCONFIRMED, 1);
                return self.replicator.withdraw_reports(std::slice::from_ref(report)).await;
            }
            Err(CopyError::Corrupt(_)) => {}
            // The state is unknown, so its saved report stays.
            Err(CopyError::Unavailable(_) | CopyError::Record(_)) => return Ok(()),
        }
        let restored = self.restore(&blob, &[(report.id.ordinal, zone)], ZoneSet::EMPTY.with(zone)).await;
        let Some(pieces) = restored.and_then(|mut all| all.pop()) else {
            return self.restore_from_frames(&blob, id.ordinal).await.map(drop);
        };
        self.replace_corrupt_copy(&blob, report, pieces, session).await
    }

    /// Replaces a copy that a second read has confirmed as corrupt. `pieces` is its stored form, restored from the others.
    async fn replace_corrupt_copy(
        &self,
        blob: &Blob,
        report: &CorruptionReport,
        pieces: Vec<Bytes>,
        session: &Arc<WriterSession>,
    ) -> PortResult<()> {
        let replica = report.replica();
        let zone = report.zone;
        let clearance = ClearLocators { blob: blob.id, zone, replicas: vec![(report.id.ordinal, replica.clone())] };
        let used = &mut self.replicator.disks_beside(&blob.content, report.id.ordinal, zone);
        // After this commit the missing copy is recorded (invariant 5), even if this gateway crashes.
        if self.replicator.catalog.clear_locators(vec![clearance]).await? == [true] {
            self.context.advance(CORRUPT_COPIES_CLEARED, 1);
            self.replicator.queue_delete(zone, replica, report.id);
            if let Some(copy) = self.write_copy(session, report.id, zone, pieces, used).await {
                self.register_copies(session, vec![copy]).await;
            }
            return Ok(());
        }
        let (_, chunk) = Layout::of_stored(report.id.ordinal);
        let has_no_margin = blob.content.margin(chunk, &self.replicator.incarnations()).is_none_or(|margin| margin == 0);
        if has_no_margin
            && !self.replicator.catalog.awaits_review().await?
            && let Some(NewCopy { replica: to, .. }) = self.write_copy(session, report.id, zone, pieces, used).await
        {
            // The good copies are retired, so the record keeps the corrupt locator until another replaces it (B11).
            let replacement = MoveLocator { chunk: report.id, zone, from: replica.clone(), to: to.clone() };
            let is_moved = self.replicator.catalog.move_locators(session.id(), vec![replacement]).await? == [true];
            self.context.advance(CORRUPT_COPIES_CLEARED, is_moved.into());
            self.replicator.queue_delete(zone, if is_moved { replica } else { to }, report.id);
        }
        Ok(())
    }
}
