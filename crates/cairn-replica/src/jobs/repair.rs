//! Restores blobs to three copies and replaces corrupt copies.
//!
//! The index of incomplete blobs is the only work list. A blob enters it when it is committed with a missing copy, when a corrupt
//! copy is removed from its record, or when the rebuild cursor of a zone that lost its data passes it (B2). Every copied byte is
//! verified (B1). Every new copy is registered under this gateway's session or deleted again (B4).
//!
//! A copy is removed from its record only just after another copy of the chunk has been read and verified in full. A zone that
//! wrongly reports every chunk as missing therefore causes extra work but no data loss.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_types::{BlobId, ChunkId, ZoneIndex};
use futures::stream::{self, StreamExt};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::catalog_port::{
    AddLocators, AddOutcome, Blob, ChunkRecord, ClearLocators, Incarnations, IncompletePosition, PortResult, Replica, ZoneSet,
};
use crate::data_path::copy::{self, CopyError};
use crate::jobs::corruption_queue::CorruptionReport;
use crate::jobs::leases::Work;
use crate::jobs::rate_limit::RateLimiter;
use crate::replicator::Replicator;
use crate::tasks::{Pauses, run_rounds};
use crate::writer_session::WriterSession;

/// Limits and timing of repair.
#[derive(Debug, Clone)]
pub struct RepairConfig {
    /// The rate limit in stored bytes that are read for copying.
    pub bytes_per_second: u64,
    /// The number of blobs that are repaired concurrently. Each holds one chunk in memory.
    pub blobs_at_once: usize,
    /// Blobs per page.
    pub page: usize,
    /// The number of corruption reports that one tick handles.
    pub reports_per_tick: usize,
    /// The interval between rechecks of chunks without a good copy. A zone that was offline may have one.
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
            blobs_at_once: 2,
            page: 256,
            reports_per_tick: 64,
            lost_pause: Duration::from_secs(60),
            settle: Duration::from_secs(5),
            idle_pause: Duration::from_secs(2),
            additions_max: 16,
        }
    }
}

/// Repair counters since startup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RepairProgress {
    /// Incomplete blobs in the last scan of the index.
    pub incomplete_seen: u64,
    /// Copies that were written and registered.
    pub copies_made: u64,
    /// Their stored bytes.
    pub bytes_copied: u64,
    /// Copies that were deleted again because another gateway was faster or the blob was gone.
    pub copies_refused: u64,
    /// Failed copies, which are retried.
    pub copies_failed: u64,
    /// Corruption reports that have not been handled yet.
    pub damage_waiting: u64,
    /// Corrupt copies that were removed from their records.
    pub damage_cleared: u64,
    /// Corruption reports that a second read did not confirm.
    pub damage_unconfirmed: u64,
    /// Distinct chunks that had no good copy at the last check. Any value above 0 needs an administrator.
    pub chunks_without_copy: u64,
    /// Whether a zone that lost its data is being rebuilt (B2).
    pub rebuilding: bool,
}

struct State {
    from: Option<IncompletePosition>,
    /// When each recent incomplete blob was first seen.
    first_seen: BTreeMap<BlobId, Duration>,
    seen_in_scan: u64,
    /// The time of the last recheck of chunks without a good copy, and its cursor.
    lost_seen: (Duration, Option<CorruptionReport>),
}

/// The result of checking a copy that was reported as corrupt.
enum CheckResult {
    /// The copy is good, is no longer referenced, or has been replaced.
    Settled,
    /// Its zone does not respond.
    Unknown,
    /// It is corrupt, and no other copy is readable.
    Lost,
}

/// The maximum number of corrupt copies that are remembered for rechecking.
const LOST_MAX: usize = 16_384;

/// The maximum number of blobs whose first sighting is remembered. Further blobs are repaired without delay.
const FIRST_SEEN_MAX: usize = 16_384;

/// The repair job.
pub struct RepairWorker {
    replicator: Arc<Replicator>,
    config: RepairConfig,
    state: tokio::sync::Mutex<State>,
    limiter: Mutex<RateLimiter>,
    progress: Mutex<RepairProgress>,
    /// Corrupt copies of chunks that have no other readable copy.
    lost: Mutex<BTreeSet<CorruptionReport>>,
}

/// The available zones that lack a copy of the chunk.
#[must_use]
pub fn zones_to_fill(chunk: &ChunkRecord, incarnations: &Incarnations, available: ZoneSet) -> Vec<ZoneIndex> {
    chunk.missing(incarnations).iter().filter(|zone| available.contains(*zone)).collect()
}

impl RepairWorker {
    /// Creates a worker. Each gateway needs one, because it handles that gateway's corruption reports.
    #[must_use]
    pub fn new(replicator: Arc<Replicator>, config: RepairConfig) -> Self {
        let limiter = RateLimiter::new(config.bytes_per_second, config.bytes_per_second);
        Self {
            replicator,
            config,
            state: tokio::sync::Mutex::new(State {
                from: None,
                first_seen: BTreeMap::new(),
                seen_in_scan: 0,
                lost_seen: (Duration::ZERO, None),
            }),
            limiter: Mutex::new(limiter),
            progress: Mutex::new(RepairProgress::default()),
            lost: Mutex::default(),
        }
    }

    /// The current counters.
    #[must_use]
    pub fn progress(&self) -> RepairProgress {
        let lost: BTreeSet<ChunkId> = self.lost.lock().iter().map(|report| report.id).collect();
        let damage_waiting = self.replicator.corruption.lock().len() as u64;
        RepairProgress { damage_waiting, chunks_without_copy: lost.len() as u64, ..*self.progress.lock() }
    }

    /// Runs until shutdown.
    pub async fn run(&self, shutdown: watch::Receiver<bool>) {
        let pauses = Pauses { busy: Duration::ZERO, idle: self.config.idle_pause };
        run_rounds(shutdown, pauses, "repair is paused until the catalog is available", || self.tick()).await;
    }

    /// Handles some corruption reports, advances rebuilds by one step, and repairs one page of incomplete blobs. Returns whether
    /// more work is ready.
    pub async fn tick(&self) -> PortResult<bool> {
        let mut state = self.state.lock().await;
        let incarnations = self.replicator.refresh_incarnations().await?;
        let Some(session) = self.replicator.session().filter(|session| session.is_open()) else {
            return Ok(false);
        };
        let more_reports = self.handle_reports(&session).await?;
        self.recheck_lost(&mut state, &session).await?;
        if !self.replicator.does(Work::Repair).await? {
            return Ok(more_reports);
        }
        let rebuilding = self.replicator.catalog.advance_rebuilds(self.config.page).await?;
        self.progress.lock().rebuilding = rebuilding;
        let available = self.available(&incarnations);
        if available.is_empty() {
            return Ok(more_reports || rebuilding);
        }
        let page = self.replicator.catalog.incomplete(available, state.from.take(), self.config.page).await?;
        state.seen_in_scan += page.blobs.len() as u64;
        let now = self.replicator.zones.now();
        let ready: Vec<Arc<Blob>> = page.blobs.into_iter().filter(|blob| self.is_settled(&mut state, blob.id, now)).collect();
        let made: u64 = stream::iter(ready)
            .map(|blob| {
                let session = &session;
                async move { self.repair_blob(&blob, session, &incarnations, available).await }
            })
            .buffer_unordered(self.config.blobs_at_once.max(1))
            .fold(0, |sum, made| async move { sum + made })
            .await;
        let more_pages = page.next.is_some();
        if !more_pages {
            self.progress.lock().incomplete_seen = std::mem::take(&mut state.seen_in_scan);
            // Forget old sightings. Those blobs have usually been repaired, and any others wait once more.
            let forget_before = now.saturating_sub(self.config.settle * 16);
            state.first_seen.retain(|_, seen| *seen >= forget_before);
        }
        state.from = page.next;
        Ok(more_reports || rebuilding || more_pages || made > 0)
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

    fn is_settled(&self, state: &mut State, blob: BlobId, now: Duration) -> bool {
        if let Some(seen) = state.first_seen.get(&blob) {
            return now.saturating_sub(*seen) >= self.config.settle;
        }
        if state.first_seen.len() >= FIRST_SEEN_MAX {
            return true;
        }
        state.first_seen.insert(blob, now);
        self.config.settle.is_zero()
    }

    /// Writes the blob's missing copies, one chunk at a time. Returns the number that were registered.
    async fn repair_blob(
        &self,
        blob: &Blob,
        session: &Arc<WriterSession>,
        incarnations: &Incarnations,
        available: ZoneSet,
    ) -> u64 {
        let mut made: BTreeMap<ZoneIndex, Vec<(u32, Replica, u64)>> = BTreeMap::new();
        let mut referenced = 0;
        for (ordinal, chunk) in blob.numbered_chunks() {
            let targets = zones_to_fill(chunk, incarnations, available);
            if targets.is_empty() {
                continue;
            }
            let Some((_, pieces)) = self.good_copy(blob, ordinal, chunk, incarnations, ZoneSet::EMPTY).await else {
                self.progress.lock().copies_failed += targets.len() as u64;
                continue;
            };
            for zone in targets {
                if let Some((replica, bytes)) = self.write_copy(session, blob.chunk_id(ordinal), zone, &pieces).await {
                    made.entry(zone).or_default().push((ordinal, replica, bytes));
                }
            }
            for (zone, places) in &mut made {
                if places.len() >= self.config.additions_max {
                    referenced += self.register_copies(session, blob.id, *zone, std::mem::take(places)).await;
                }
            }
        }
        for (zone, places) in made {
            referenced += self.register_copies(session, blob.id, zone, places).await;
        }
        referenced
    }

    /// Reads a verified copy of a chunk from any zone that has one (B1), and reports corrupt copies.
    async fn good_copy(
        &self,
        blob: &Blob,
        ordinal: u32,
        chunk: &ChunkRecord,
        incarnations: &Incarnations,
        except: ZoneSet,
    ) -> Option<(ZoneIndex, Vec<Bytes>)> {
        let bytes = blob.shape(chunk).ok()?.stored_length();
        let pause = self.limiter.lock().take(self.replicator.zones.now(), bytes);
        tokio::time::sleep(pause).await;
        let mut sources: Vec<ZoneIndex> = chunk.present(incarnations).difference(except).iter().collect();
        sources.sort_by_key(|zone| !self.replicator.zones.serves_reads(*zone));
        for zone in sources {
            let Some(replica) = chunk.replica(zone, incarnations) else {
                continue;
            };
            match copy::read_stored(&self.replicator.zones, zone, replica, blob, ordinal, chunk).await {
                Ok(pieces) => return Some((zone, pieces)),
                Err(CopyError::Corrupt(_)) => {
                    let (incarnation, locator) = (replica.incarnation, replica.locator.clone());
                    let report = CorruptionReport { id: blob.chunk_id(ordinal), zone, incarnation, locator };
                    // Otherwise the copies of a chunk that is corrupt in all zones would trigger each other's checks forever.
                    if except.is_empty() || !self.replicator.corruption.lock().knows(&report) {
                        self.replicator.report_corruption_unless_moved(report).await;
                    }
                }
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
        pieces: &[Bytes],
    ) -> Option<(Replica, u64)> {
        let bytes = pieces.iter().map(|piece| piece.len() as u64).sum();
        match self.replicator.zones.write(zone, session.id(), id, pieces.to_vec()).await {
            Ok(placed) => Some((Replica { incarnation: placed.incarnation, locator: placed.locator }, bytes)),
            Err(error) => {
                tracing::debug!(%zone, %error, "cannot write a repaired copy");
                self.progress.lock().copies_failed += 1;
                None
            }
        }
    }

    /// Registers copies under the session that wrote them (B4). Returns the number that were registered.
    async fn register_copies(
        &self,
        session: &Arc<WriterSession>,
        blob: BlobId,
        zone: ZoneIndex,
        copies: Vec<(u32, Replica, u64)>,
    ) -> u64 {
        let bytes: u64 = copies.iter().map(|(_, _, bytes)| bytes).sum();
        let count = copies.len() as u64;
        // Use one request per copy, so that a copy that another gateway has already made does not block the rest.
        let additions: Vec<AddLocators> = copies
            .into_iter()
            .map(|(ordinal, replica, _)| AddLocators { blob, zone, places: vec![(ordinal, replica)] })
            .collect();
        let outcomes = match self.replicator.catalog.add_locators(session.id(), additions.clone()).await {
            Ok(outcomes) => outcomes,
            Err(error) => {
                // The copies may be referenced, so they must not be deleted.
                tracing::debug!(%error, "the outcome of registering repaired copies is unknown");
                self.progress.lock().copies_failed += count;
                return 0;
            }
        };
        let mut added = 0;
        for (addition, outcome) in additions.into_iter().zip(outcomes) {
            match outcome {
                AddOutcome::Added => added += 1,
                AddOutcome::Refused => {
                    for (ordinal, replica) in addition.places {
                        self.replicator.queue_delete(zone, replica, ChunkId { blob, ordinal });
                    }
                }
            }
        }
        let mut progress = self.progress.lock();
        progress.copies_made += added;
        progress.copies_refused += count - added;
        progress.bytes_copied += bytes * added / count.max(1);
        added
    }

    /// Handles some corruption reports. Returns whether more are queued.
    async fn handle_reports(&self, session: &Arc<WriterSession>) -> PortResult<bool> {
        let queue = &self.replicator.corruption;
        let reports = queue.lock().first(self.config.reports_per_tick);
        for report in reports {
            let seen = self.check_reported_copy(&report, session).await;
            // Dequeue it even after an error, so that an unreadable row blocks nothing. The scrub or a read finds the copy again.
            queue.lock().done(&report);
            self.note(report, &seen?);
        }
        Ok(queue.lock().len() > 0)
    }

    /// Periodically rechecks chunks that had no good copy. The blob may have been deleted, or another zone may be back.
    async fn recheck_lost(&self, state: &mut State, session: &Arc<WriterSession>) -> PortResult<()> {
        let now = self.replicator.zones.now();
        let (seen_at, from) = &state.lost_seen;
        if now.saturating_sub(*seen_at) < self.config.lost_pause && from.is_none() {
            return Ok(());
        }
        let reports: Vec<CorruptionReport> = {
            let lost = self.lost.lock();
            let rest = lost.iter().filter(|report| from.as_ref().is_none_or(|from| *report > from));
            rest.take(self.config.reports_per_tick).cloned().collect()
        };
        let has_more = reports.len() == self.config.reports_per_tick;
        state.lost_seen = (now, reports.last().filter(|_| has_more).cloned());
        for report in reports {
            // An unreadable row must not block the others.
            if let Ok(seen) = self.check_reported_copy(&report, session).await {
                self.note(report, &seen);
            }
        }
        Ok(())
    }

    fn note(&self, report: CorruptionReport, seen: &CheckResult) {
        let mut lost = self.lost.lock();
        match seen {
            CheckResult::Settled => drop(lost.remove(&report)),
            CheckResult::Unknown => {}
            CheckResult::Lost if lost.contains(&report) || lost.len() >= LOST_MAX => {}
            CheckResult::Lost => {
                tracing::error!(chunk = ?report.id, zone = %report.zone, "a chunk is corrupt and no zone has a readable good copy");
                lost.insert(report);
            }
        }
    }

    async fn check_reported_copy(&self, report: &CorruptionReport, session: &Arc<WriterSession>) -> PortResult<CheckResult> {
        let incarnations = self.replicator.incarnations();
        let Some(blob) = self.replicator.catalog.blob(report.id.blob).await? else {
            return Ok(CheckResult::Settled);
        };
        let Some(chunk) = blob.chunk(report.id.ordinal) else {
            return Ok(CheckResult::Settled);
        };
        let replica = report.replica();
        if blob.pending_deletion {
            return Ok(CheckResult::Settled);
        }
        if chunk.replica(report.zone, &incarnations) != Some(&replica) {
            // The copy is no longer referenced, perhaps because its disk was replaced. If it was the last one, the chunk is still
            // lost.
            let was_lost = self.lost.lock().contains(report);
            let is_lost =
                was_lost && self.good_copy(&blob, report.id.ordinal, chunk, &incarnations, ZoneSet::EMPTY).await.is_none();
            return Ok(if is_lost { CheckResult::Lost } else { CheckResult::Settled });
        }
        // Read it again, because a bit may have flipped in transit.
        let zones = &self.replicator.zones;
        match copy::read_stored(zones, report.zone, &replica, &blob, report.id.ordinal, chunk).await {
            Ok(_) => {
                self.progress.lock().damage_unconfirmed += 1;
                return Ok(CheckResult::Settled);
            }
            Err(CopyError::Corrupt(_)) => {}
            // The state is unknown. The scrub or a read finds the copy again.
            Err(CopyError::Unavailable(_) | CopyError::Record(_)) => return Ok(CheckResult::Unknown),
        }
        let itself: ZoneSet = [report.zone].into_iter().collect();
        let Some((_, pieces)) = self.good_copy(&blob, report.id.ordinal, chunk, &incarnations, itself).await else {
            return Ok(CheckResult::Lost);
        };
        let clearance = ClearLocators { blob: blob.id, zone: report.zone, places: vec![(report.id.ordinal, replica.clone())] };
        // After this commit the missing copy is recorded (invariant 5), even if this gateway crashes.
        let cleared = self.replicator.catalog.clear_locators(vec![clearance]).await?;
        if cleared != [true] {
            return Ok(CheckResult::Settled);
        }
        self.progress.lock().damage_cleared += 1;
        self.replicator.queue_delete(report.zone, replica, report.id);
        if let Some((replica, bytes)) = self.write_copy(session, report.id, report.zone, &pieces).await {
            self.register_copies(session, blob.id, report.zone, vec![(report.id.ordinal, replica, bytes)]).await;
        }
        Ok(CheckResult::Settled)
    }
}
