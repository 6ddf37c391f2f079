//! Reclaims the space of sparse segments by moving their live chunks within the zone (B4).
//!
//! The zone lists the chunks to move ([`cairn_zone::Zone::sparse`]). For each chunk, compaction does the following, in order:
//!
//! 1. Checks that the record references the listed copy and is not pending deletion. Other jobs handle all other copies.
//! 2. Reads and verifies the copy (B1).
//! 3. Writes it again under this gateway's open session, which protects it from the garbage collector (S1, S2).
//! 4. Replaces the old locator with the new one in one commit, if the record still references the old one (B4). If not, it
//!    deletes the new copy.
//! 5. Waits for readers that hold the old record, then verifies the new copy. It deletes the old copy (B7) only if the new one is
//!    good and the catalog, in the same generation (P5), still does not reference the old one.
//!
//! Zones are compacted independently, so a hung or busy zone does not delay the others.
//!
//! A crash at any point leaves one referenced copy and at most one unreferenced copy. The garbage collector finds a new copy by
//! its session, and an old copy in the full sweep after startup. Reads, writes and queues are bounded and rate-limited, which
//! leaves capacity for clients.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_jobs::{Context, Counter, Job, RateUnit, Registration, RisingRateLimiter, Round};
use cairn_mutation::{Rule, holds};
use cairn_types::frame::ChunkShape;
use cairn_types::{BlobId, ChunkId, Incarnation, Locator, SessionId, ZoneIndex};
use cairn_zone::{Found, ZoneError};

use crate::catalog_port::{Blob, MoveLocator, PortError, PortResult, Replica};
use crate::data_path::copy::{self, CopyError};
use crate::jobs::corruption_queue::CorruptionReport;
use crate::replicator::Replicator;
use crate::writer_session::WriterSession;
use crate::zones::circuit_breaker::Admission;

/// Limits and timing of compaction.
#[derive(Debug, Clone)]
pub struct CompactionConfig {
    /// The rate limit in stored bytes, for all zones together.
    pub bytes_per_second: u64,
    /// The initial rate limit in chunks, for each zone that has spare space. It doubles every seven minutes of a scan (ADR 22). A
    /// small chunk costs a sync and a delete just like a large one.
    pub moves_per_second: u64,
    /// Chunks per page of a zone's listing.
    pub page: usize,
    /// The maximum number of chunks per commit.
    pub moves_max: usize,
    /// The stored bytes at which a batch of moves is committed.
    pub moved_bytes_max: u64,
    /// How long the old copy is kept after the commit. Most earlier reads finish in this time, and longer ones reload the record.
    pub linger: Duration,
    /// A zone's compaction pauses while this many old copies await deletion.
    pub waiting_max: usize,
    /// The polling interval for a zone with nothing to compact.
    pub idle_pause: Duration,
}

impl Default for CompactionConfig {
    fn default() -> Self {
        Self {
            bytes_per_second: 16 * 1024 * 1024,
            moves_per_second: 25,
            page: 32,
            moves_max: 32,
            moved_bytes_max: 8 * 1024 * 1024,
            linger: Duration::from_secs(30),
            waiting_max: 16_384,
            idle_pause: Duration::from_secs(10),
        }
    }
}

/// Chunks that were moved.
pub const CHUNKS_MOVED: Counter = Counter("chunks_moved");
/// Their stored bytes.
pub const BYTES_MOVED: Counter = Counter("bytes_moved");
/// New copies that were discarded because the record had changed.
pub const MOVES_REFUSED: Counter = Counter("moves_refused");
/// Failed moves, which are retried.
pub const MOVES_FAILED: Counter = Counter("moves_failed");
/// Old copies that await deletion.
pub const OLD_COPIES_WAITING: Counter = Counter("old_copies_waiting");
/// Old copies that were deleted.
pub const OLD_COPIES_DELETED: Counter = Counter("old_copies_deleted");

/// A replaced copy that awaits deletion.
struct OldCopy {
    due: Duration,
    id: ChunkId,
    from: Replica,
    /// The replacement, which must be verified first. `None` once it has been verified.
    to: Option<(Replica, ChunkShape)>,
    /// The catalog generation that committed the move.
    generation: u64,
    /// The number of times that the zone has rejected the delete.
    refused: u32,
}

/// A new copy, with the layout that is needed to verify it.
struct Moved {
    move_: MoveLocator,
    shape: ChunkShape,
}

/// One zone's compaction.
struct Compaction {
    context: Arc<Context>,
    replicator: Arc<Replicator>,
    config: CompactionConfig,
    zone: ZoneIndex,
    /// The cursor of the scan, or `None` at its start.
    from: Option<Bytes>,
    /// When the scan began.
    began: Duration,
    /// Limits the number of moves per second.
    limiter: RisingRateLimiter,
    /// Ordered by due time.
    waiting: VecDeque<OldCopy>,
    /// Moves with an unknown outcome. Nothing else is moved until they are resolved.
    unknown: Option<UnknownCommit>,
}

/// Moves whose commit has an unknown outcome.
struct UnknownCommit {
    session: SessionId,
    moves: Vec<Moved>,
    /// The number of commit attempts.
    attempts: u32,
}

/// The maximum number of attempts for a commit with an unknown outcome. The copies are then left to the garbage collector, so
/// that one commit cannot block compaction forever.
const COMMIT_ATTEMPTS_MAX: u32 = 32;

/// The maximum number of old copies per delete.
const DELETES_MAX: usize = 128;

/// After this many rejected deletes, an old copy is left to the garbage collector.
const REFUSED_MAX: u32 = 8;

/// The cost of skipping a listed chunk, in bytes of the rate limit.
const SCAN_COST_BYTES: u64 = 4096;

/// The compaction job. Several gateways can safely compact at the same time: if two move a chunk, only one commit succeeds.
pub fn job(replicator: &Arc<Replicator>, config: CompactionConfig) -> Registration {
    let replicator = Arc::clone(replicator);
    let rate = config.bytes_per_second;
    let burst = config.moved_bytes_max.min(config.bytes_per_second);
    let registration = Registration::per_zone("compaction", config.idle_pause, move |context, zone| Compaction {
        context,
        replicator: Arc::clone(&replicator),
        config: config.clone(),
        zone,
        from: None,
        began: Duration::ZERO,
        limiter: RisingRateLimiter::new(config.moves_per_second),
        waiting: VecDeque::new(),
        unknown: None,
    });
    registration
        .local_lease("compact")
        .rate_limit(rate, burst)
        .adjustable(RateUnit::Bytes, Some(rate))
        .progress(CHUNKS_MOVED)
        .pausable()
}

impl Job for Compaction {
    /// Deletes some of the zone's old copies that are due, and moves one page of chunks.
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            let more = self.delete_due().await;
            // Resolve an unknown outcome even if the lease has moved to another gateway.
            let may_move = self.unknown.is_some() || (self.context.has_lease().await? && !self.replicator.is_held());
            let moved = if may_move { self.move_page().await } else { Ok(false) };
            self.context.set(OLD_COPIES_WAITING, self.waiting.len() as u64);
            Ok(moved? || more)
        })
    }
}

impl Compaction {
    async fn move_page(&mut self) -> PortResult<bool> {
        let zones = Arc::clone(&self.replicator.zones);
        let zone = self.zone;
        let incarnations = self.replicator.refresh_incarnations().await?;
        let Some(session) = self.replicator.session().filter(|session| session.is_open()) else {
            return Ok(false);
        };
        self.retry_unknown_commit(&session).await?;
        if self.waiting.len() >= self.config.waiting_max {
            return Ok(false);
        }
        let from = self.from.take();
        if from.is_none() {
            self.began = zones.now();
        }
        // A copy in an incarnation that the catalog does not know could not be registered. An unhealthy zone needs no extra load.
        let Some(incarnation) = zones.incarnation(zone).filter(|incarnation| incarnations.get(zone.get()) == Some(incarnation))
        else {
            return Ok(false);
        };
        if !zones.takes_moves(zone) || !zones.serves_reads(zone) {
            return Ok(false);
        }
        let page = match zones.sparse(zone, from.clone(), self.config.page).await {
            Ok(page) if zones.incarnation(zone) == Some(incarnation) => page,
            Ok(_) => return Ok(false),
            Err(error) => {
                tracing::debug!(%zone, %error, "cannot list the zone's chunks for compaction");
                return Ok(false);
            }
        };
        if !page.found.is_empty() && self.replicator.catalog.awaits_review().await? {
            return Ok(false);
        }
        match self.move_all(&session, incarnation, page.found).await {
            Ok(unreadable) => {
                self.from = page.next;
                match unreadable {
                    Some(error) => Err(error),
                    None => Ok(self.from.is_some()),
                }
            }
            Err(error) => {
                // Restart the unfinished page.
                self.from = from;
                Err(error)
            }
        }
    }

    /// Moves the listed chunks. Returns the error of an unreadable record in `Ok`. `Err` means that the catalog is unavailable.
    async fn move_all(
        &mut self,
        session: &Arc<WriterSession>,
        incarnation: Incarnation,
        listed: Vec<Found>,
    ) -> PortResult<Option<PortError>> {
        let (records, unreadable) = self.records(listed.iter().map(|found| found.id.blob).collect()).await?;
        let zones = Arc::clone(&self.replicator.zones);
        let zone = self.zone;
        let mut moves = Vec::new();
        let mut bytes = 0;
        for found in listed {
            if self.context.should_stop() {
                break;
            }
            let from = Replica { incarnation, locator: found.locator };
            let record = records.get(&found.id.blob);
            let copied = match record {
                Some(blob) => self.copy(session, zone, found.id, from, blob).await,
                None => None,
            };
            match copied {
                Some(moved) => {
                    bytes += moved.shape.stored_length();
                    moves.push(moved);
                    if zones.has_space_to_spare(zone).await {
                        let now = zones.now();
                        self.context.sleep(self.limiter.take(now, now.saturating_sub(self.began), 1)).await;
                    }
                }
                None => self.context.throttle(SCAN_COST_BYTES).await,
            }
            if moves.len() >= self.config.moves_max || bytes >= self.config.moved_bytes_max {
                self.commit_moves(session, std::mem::take(&mut moves)).await?;
                bytes = 0;
            }
        }
        self.commit_moves(session, moves).await?;
        Ok(unreadable)
    }

    /// Reads blob records, and also returns the error of one that is unreadable. Fails if the catalog is unavailable.
    async fn records(&self, ids: BTreeSet<BlobId>) -> PortResult<(BTreeMap<BlobId, Arc<Blob>>, Option<PortError>)> {
        let catalog = &self.replicator.catalog;
        let ids: Vec<BlobId> = ids.into_iter().collect();
        if let Ok(found) = catalog.blobs_by_id(ids.clone()).await {
            return Ok((found.into_iter().flatten().map(|blob| (blob.id, blob)).collect(), None));
        }
        // Read the records one by one, so that one unreadable record does not block the chunks after it in every scan. The next
        // request fails first if the whole catalog is unavailable.
        self.replicator.refresh_incarnations().await?;
        let mut records = BTreeMap::new();
        let mut unreadable = None;
        for id in ids {
            match catalog.blob(id).await {
                Ok(found) => records.extend(found.map(|blob| (id, blob))),
                Err(error) => {
                    tracing::debug!(%error, blob = ?id, "cannot read a blob record for compaction");
                    self.context.add(MOVES_FAILED, 1);
                    unreadable = Some(error);
                }
            }
        }
        Ok((records, unreadable))
    }

    /// Copies a chunk within its zone if the record references this copy. The new copy must be registered under `session`.
    async fn copy(&self, session: &WriterSession, zone: ZoneIndex, id: ChunkId, from: Replica, blob: &Blob) -> Option<Moved> {
        let chunk = blob.chunk(id.ordinal)?;
        let referenced = chunk.replicas.get(zone.get()).and_then(Option::as_ref);
        if blob.pending_deletion || referenced != Some(&from) {
            return None;
        }
        let shape = blob.shape(chunk).ok()?;
        self.context.throttle(shape.stored_length()).await;
        let zones = &self.replicator.zones;
        let pieces = match copy::read_shaped(zones, zone, &from, id, shape).await {
            Ok(pieces) => pieces,
            Err(CopyError::Corrupt(_)) => {
                let report = CorruptionReport { id, zone, incarnation: from.incarnation, locator: from.locator };
                // Report each copy only once. Otherwise every scan would report and recheck a chunk that is corrupt in all zones.
                if !self.replicator.corruption.lock().knows(&report) {
                    self.replicator.report_corruption_unless_moved(report).await;
                }
                return None;
            }
            Err(error) => {
                tracing::debug!(%zone, %error, "cannot read a chunk for compaction");
                self.context.add(MOVES_FAILED, 1);
                return None;
            }
        };
        match zones.rewrite(zone, session.id(), id, pieces).await {
            Ok(placed) => {
                let to = Replica { incarnation: placed.incarnation, locator: placed.locator };
                Some(Moved { move_: MoveLocator { chunk: id, zone, from, to }, shape })
            }
            Err(error) => {
                tracing::debug!(%zone, %error, "cannot write a chunk for compaction");
                self.context.add(MOVES_FAILED, 1);
                None
            }
        }
    }

    /// Retries a commit with an unknown outcome. This is safe because moves are idempotent.
    async fn retry_unknown_commit(&mut self, session: &WriterSession) -> PortResult<()> {
        let Some(mut unknown) = self.unknown.take() else { return Ok(()) };
        if unknown.session != session.id() {
            // The garbage collector may be deleting the old session's unreferenced copies, so they must not be registered now.
            self.context.add(MOVES_FAILED, unknown.moves.len() as u64);
            return Ok(());
        }
        match self.try_commit(unknown.session, &unknown.moves).await {
            Ok((generation, responses)) => {
                // A rejected move may still have been applied by an earlier attempt. Delete neither copy. A sweep finds the
                // orphan.
                self.apply_results(unknown.moves, generation, responses);
                Ok(())
            }
            Err(error) => {
                unknown.attempts += 1;
                if unknown.attempts < COMMIT_ATTEMPTS_MAX {
                    self.unknown = Some(unknown);
                } else {
                    tracing::warn!(%error, "abandoned a compaction commit with an unknown outcome; garbage collection will remove the unused copies");
                    self.context.add(MOVES_FAILED, unknown.moves.len() as u64);
                }
                Err(error)
            }
        }
    }

    /// Commits the moves. Returns their results and the generation read before the commit, so that any later loss is detected.
    async fn try_commit(&self, session: SessionId, moves: &[Moved]) -> PortResult<(u64, Vec<bool>)> {
        let moves = moves.iter().map(|moved| moved.move_.clone()).collect();
        let generation = self.replicator.catalog.generation().await?;
        Ok((generation, self.replicator.catalog.move_locators(session, moves).await?))
    }

    /// Replaces the old locators with the new ones and deletes rejected copies. After an unknown outcome it deletes nothing, and
    /// the commit is retried before any other move. Otherwise unreferenced copies would accumulate as fast as they can be
    /// written.
    async fn commit_moves(&mut self, session: &WriterSession, moves: Vec<Moved>) -> PortResult<()> {
        if moves.is_empty() {
            return Ok(());
        }
        if !holds(Rule::B4CommitFirst) {
            for Moved { move_: MoveLocator { zone, from, chunk, .. }, .. } in &moves {
                self.replicator.zones.delete(*zone, &[(from.locator.clone(), *chunk)]).await;
            }
        }
        match self.try_commit(session.id(), &moves).await {
            Ok((generation, responses)) => {
                for MoveLocator { zone, to, chunk, .. } in self.apply_results(moves, generation, responses) {
                    self.replicator.queue_delete(zone, to, chunk);
                }
                Ok(())
            }
            Err(error) => {
                tracing::debug!(%error, count = moves.len(), "the outcome of a compaction commit is unknown");
                self.unknown = Some(UnknownCommit { session: session.id(), moves, attempts: 1 });
                Err(error)
            }
        }
    }

    /// Applies the results of a commit, and returns the rejected moves.
    fn apply_results(&mut self, moves: Vec<Moved>, generation: u64, responses: Vec<bool>) -> Vec<MoveLocator> {
        let mut rejected = Vec::new();
        let due = self.replicator.zones.now() + self.config.linger;
        for (Moved { move_, shape }, is_referenced) in moves.into_iter().zip(responses) {
            if is_referenced {
                self.context.advance(CHUNKS_MOVED, 1);
                self.context.add(BYTES_MOVED, shape.stored_length());
                let MoveLocator { chunk: id, from, to, .. } = move_;
                self.waiting.push_back(OldCopy { due, id, from, to: Some((to, shape)), generation, refused: 0 });
            } else {
                self.context.add(MOVES_REFUSED, 1);
                rejected.push(move_);
            }
        }
        rejected
    }

    /// Deletes some old copies that are due, and returns whether more are due. No copy is registered twice, so an old copy stays
    /// unreferenced unless the catalog has lost the move (P5). The catalog is queried to rule that out.
    async fn delete_due(&mut self) -> bool {
        let zones = &self.replicator.zones;
        let zone = self.zone;
        let Some(incarnation) = zones.incarnation(zone) else { return false };
        let now = zones.now();
        let count = self.waiting.iter().take(DELETES_MAX).take_while(|old| old.due <= now).count();
        // Copies of an earlier incarnation were lost with it.
        let batch: Vec<OldCopy> = self.waiting.drain(..count).filter(|old| old.from.incarnation == incarnation).collect();
        let released = match self.released(zone, &batch).await {
            Ok(released) => released,
            Err(error) => {
                tracing::debug!(%error, %zone, "cannot check whether moved chunks are still referenced");
                let due = zones.now() + self.config.linger;
                self.waiting.extend(batch.into_iter().map(|old| OldCopy { due, ..old }));
                return false;
            }
        };
        let mut ready = Vec::new();
        let mut later = Vec::new();
        for (mut old, is_released) in batch.into_iter().zip(released) {
            if !is_released {
                // The copy is referenced again, or its state is unknown. A sweep finds it if it is garbage.
                continue;
            }
            if self.is_replaced(zone, &mut old).await { ready.push(old) } else { later.push(old) }
        }
        later.extend(self.delete_old_copies(ready).await);
        let due = zones.now() + self.config.linger;
        let more = later.is_empty() && count == DELETES_MAX;
        self.waiting.extend(later.into_iter().map(|old| OldCopy { due, ..old }));
        more
    }

    /// Deletes old copies, and returns those whose delete is to be retried.
    async fn delete_old_copies(&self, ready: Vec<OldCopy>) -> Vec<OldCopy> {
        let targets: Vec<(Locator, ChunkId)> = ready.iter().map(|old| (old.from.locator.clone(), old.id)).collect();
        let responses = if targets.is_empty() { Vec::new() } else { self.replicator.zones.delete(self.zone, &targets).await };
        let mut to_retry = Vec::new();
        let mut deleted = 0;
        for (mut old, response) in ready.into_iter().zip(responses) {
            if crate::jobs::deletion::is_gone(&response) {
                deleted += 1;
                continue;
            }
            // Retry an offline or full zone indefinitely. Other errors are retried only a few times, because a zone that cannot
            // determine what it holds may never recover.
            if !matches!(response, Err(ZoneError::Offline(_) | ZoneError::VolumeUnavailable(_) | ZoneError::Full(_))) {
                old.refused += 1;
            }
            if old.refused < REFUSED_MAX {
                to_retry.push(old);
            }
        }
        self.context.advance(OLD_COPIES_DELETED, deleted);
        to_retry
    }

    /// Returns, for each old copy, whether its record no longer references it and the generation is unchanged.
    async fn released(&self, zone: ZoneIndex, batch: &[OldCopy]) -> PortResult<Vec<bool>> {
        if batch.is_empty() {
            return Ok(Vec::new());
        }
        let (records, _) = self.records(batch.iter().map(|old| old.id.blob).collect()).await?;
        // Generations only increase. If this one matches after the read, it also matched during the read.
        let generation = self.replicator.catalog.generation().await?;
        let is_released = |old: &OldCopy| {
            let chunk = records.get(&old.id.blob).and_then(|blob| blob.chunk(old.id.ordinal));
            let references_another = chunk
                .and_then(|chunk| chunk.replicas.get(zone.get()))
                .is_some_and(|referenced| referenced.as_ref() != Some(&old.from));
            old.generation == generation && references_another
        };
        Ok(batch.iter().map(is_released).collect())
    }

    /// Whether the replacement has just been read and verified in full (B1), or is no longer referenced. Until then the old copy
    /// is kept.
    async fn is_replaced(&self, zone: ZoneIndex, old: &mut OldCopy) -> bool {
        let Some((to, shape)) = &old.to else { return true };
        self.context.throttle(shape.stored_length()).await;
        // If the job should stop, keep the copy. In a hung zone, each read would take a full deadline.
        if self.context.should_stop() || self.replicator.zones.admit_read(zone) == Admission::Skip {
            return false;
        }
        match copy::read_shaped(&self.replicator.zones, zone, to, old.id, *shape).await {
            Ok(_) => {}
            Err(CopyError::Corrupt(_)) => {
                let Ok(fresh) = self.replicator.catalog.blob(old.id.blob).await else { return false };
                let fresh = fresh.filter(|blob| !blob.pending_deletion);
                let referenced = fresh.as_ref().and_then(|blob| blob.chunk(old.id.ordinal)?.replicas.get(zone.get())?.as_ref());
                if referenced == Some(to) {
                    let report = CorruptionReport { id: old.id, zone, incarnation: to.incarnation, locator: to.locator.clone() };
                    if !self.replicator.corruption.lock().knows(&report) {
                        self.replicator.report_corruption(report);
                    }
                    return false;
                }
            }
            Err(_) => return false,
        }
        // Do not verify it again if only the delete fails.
        old.to = None;
        true
    }
}
