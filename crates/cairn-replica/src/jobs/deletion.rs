//! Deletes the chunks of blobs that are pending deletion (B5).
//!
//! Each zone is handled independently: its copies are durably deleted, and the deletion is then confirmed in the catalog. An
//! offline zone keeps its part of the queue for as long as it is offline, and does not delay the others. Copies of retired
//! incarnations were lost with the zone's data and need no delete.
//!
//! While a zone has spare space, deletes are rate-limited to leave disk bandwidth for clients (ADR 22).

use std::sync::Arc;
use std::time::Duration;

use cairn_types::ids::ZONE_COUNT;
use cairn_types::{BlobId, ChunkId, Incarnation, Locator, ZoneIndex};
use cairn_zone::ZoneError;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::catalog_port::{Blob, DuePage, PendingDeletionPosition, PortResult};
use crate::jobs::leases::Work;
use crate::jobs::rate_limit::RisingRateLimiter;
use crate::replicator::Replicator;
use crate::tasks::{Pauses, Stop, run_rounds};

/// Limits and timing of the deletion job.
#[derive(Debug, Clone)]
pub struct DeletionConfig {
    /// Blobs per page.
    pub page: usize,
    /// The maximum number of chunks per delete.
    pub deletes_max: usize,
    /// The initial rate limit in chunks, for each zone. It doubles for every seven minutes that the chunks are overdue.
    pub deletes_per_second: u64,
    /// The polling interval when nothing is due.
    pub idle_pause: Duration,
}

impl Default for DeletionConfig {
    fn default() -> Self {
        Self { page: 256, deletes_max: 256, deletes_per_second: 100, idle_pause: Duration::from_secs(5) }
    }
}

/// The deletion job's counters, for each zone.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DeletionProgress {
    /// Blobs whose deletion was confirmed.
    pub confirmed: [u64; ZONE_COUNT],
    /// Chunks that were deleted.
    pub chunks_deleted: [u64; ZONE_COUNT],
    /// Due blobs of the last page whose deletion could not be confirmed, or `None` if the zone was offline.
    pub unconfirmed: [Option<u64>; ZONE_COUNT],
    /// How long the oldest blob of the last page was overdue. Zero if the zone is offline or another gateway holds the lease.
    pub overdue: [Duration; ZONE_COUNT],
}

/// Each second's allowance is split into this many deletes, because a client's read may have to wait for a whole delete.
const BATCHES_PER_SECOND: u64 = 8;

/// The position in one zone's part of the queue.
struct Scan {
    /// The cursor of the next page.
    from: Option<PendingDeletionPosition>,
    limiter: RisingRateLimiter,
}

/// The state at the time when a page was listed.
#[derive(Clone, Copy)]
struct Listed {
    /// The catalog generation, read before the listing.
    generation: u64,
    /// By [`Zones::now`](crate::Zones::now).
    at: Duration,
    overdue: Duration,
}

/// The job that deletes the chunks of blobs pending deletion.
pub struct DeletionWorker {
    replicator: Arc<Replicator>,
    config: DeletionConfig,
    walks: [tokio::sync::Mutex<Scan>; ZONE_COUNT],
    progress: Mutex<DeletionProgress>,
    stop: Stop,
}

/// The copies that a zone of this incarnation must delete before it confirms the blob's deletion.
#[must_use]
pub fn places_in(blob: &Blob, zone: ZoneIndex, incarnation: Incarnation) -> Vec<(Locator, ChunkId)> {
    blob.numbered_chunks()
        .filter_map(|(ordinal, chunk)| {
            let replica = chunk.replicas.get(zone.get())?.as_ref()?;
            (replica.incarnation == incarnation).then(|| (replica.locator.clone(), blob.chunk_id(ordinal)))
        })
        .collect()
}

/// Whether the result of a delete shows that the chunk no longer exists.
#[must_use]
pub fn is_gone(response: &Result<(), ZoneError>) -> bool {
    // After a mismatch (B7) the locator belongs to another chunk, so this chunk is gone.
    matches!(response, Ok(()) | Err(ZoneError::NotFound | ZoneError::Mismatch(_)))
}

impl DeletionWorker {
    /// Creates a worker. Several gateways can safely delete at the same time.
    #[must_use]
    pub fn new(replicator: Arc<Replicator>, config: DeletionConfig) -> Self {
        let walks =
            ZoneIndex::ALL.map(|_| Scan { from: None, limiter: RisingRateLimiter::new(config.deletes_per_second) }.into());
        Self { replicator, config, walks, progress: Mutex::new(DeletionProgress::default()), stop: Stop::default() }
    }

    /// The current counters.
    #[must_use]
    pub fn progress(&self) -> DeletionProgress {
        *self.progress.lock()
    }

    /// Runs until shutdown, independently for each zone.
    pub async fn run(&self, shutdown: watch::Receiver<bool>) {
        self.stop.watch(shutdown.clone());
        let pauses = Pauses { busy: Duration::ZERO, idle: self.config.idle_pause };
        let waits = "deletion of unreferenced blobs is paused until the catalog is available";
        join_all(ZoneIndex::ALL.map(|zone| run_rounds(shutdown.clone(), pauses, waits, move || self.tick_zone(zone)))).await;
    }

    /// Processes one page for each zone, concurrently. Returns whether more work is ready.
    pub async fn tick(&self) -> PortResult<bool> {
        let ticks = join_all(ZoneIndex::ALL.map(|zone| self.tick_zone(zone))).await;
        ticks.into_iter().try_fold(false, |more, tick| Ok(more | tick?))
    }

    /// Processes one page for a zone. Returns whether more work is ready.
    async fn tick_zone(&self, zone: ZoneIndex) -> PortResult<bool> {
        let Some(scan) = self.walks.get(zone.get()) else { return Ok(false) };
        let mut scan = scan.lock().await;
        if !self.replicator.does(Work::PendingDeletion(zone)).await? {
            self.note_overdue(zone, Duration::ZERO);
            return Ok(false);
        }
        let incarnations = self.replicator.refresh_incarnations().await?;
        // A zone can confirm deletions only in the incarnation that the catalog knows.
        let current = incarnations.get(zone.get()).copied();
        let present = self.replicator.zones.incarnation(zone).filter(|own| Some(*own) == current);
        let has_resumed = scan.from.is_some();
        let (confirmed, unconfirmed) = if let Some(incarnation) = present {
            self.page(zone, incarnation, &mut scan).await?
        } else {
            self.note_overdue(zone, Duration::ZERO);
            (0, None)
        };
        let mut progress = self.progress.lock();
        if let Some(slot) = progress.unconfirmed.get_mut(zone.get()) {
            *slot = unconfirmed;
        }
        if let Some(slot) = progress.confirmed.get_mut(zone.get()) {
            *slot += confirmed;
        }
        // Other zones' confirmations move blobs behind the cursor, so an empty later page does not mean that the queue is empty.
        Ok(scan.from.is_some() || confirmed > 0 || (has_resumed && unconfirmed == Some(0)))
    }

    fn note_overdue(&self, zone: ZoneIndex, overdue: Duration) {
        if let Some(slot) = self.progress.lock().overdue.get_mut(zone.get()) {
            *slot = overdue;
        }
    }

    async fn page(&self, zone: ZoneIndex, incarnation: Incarnation, scan: &mut Scan) -> PortResult<(u64, Option<u64>)> {
        let catalog = &self.replicator.catalog;
        let generation = catalog.generation().await?;
        let DuePage { page, overdue } = catalog.deletions_due(zone, scan.from.take(), self.config.page).await?;
        scan.from = page.next;
        self.note_overdue(zone, overdue);
        let blobs: Vec<&Blob> = page.blobs.iter().filter(|blob| blob.pending_deletion).map(Arc::as_ref).collect();
        let listed = Listed { generation, at: self.replicator.zones.now(), overdue };
        let gone = self.delete(zone, incarnation, &blobs, &mut scan.limiter, listed).await;
        let confirmed: Vec<BlobId> = blobs.iter().zip(gone).filter_map(|(blob, gone)| gone.then_some(blob.id)).collect();
        let count = confirmed.len() as u64;
        let unconfirmed = blobs.len() as u64 - count;
        if count > 0 {
            catalog.confirm_deleted(zone, confirmed).await?;
        }
        Ok((count, Some(unconfirmed)))
    }

    /// Deletes a zone's copies of these blobs. Each delete costs a sync, so batches span blobs and are as large as the rate limit
    /// allows. Returns, for each blob, whether all its copies are gone.
    async fn delete(
        &self,
        zone: ZoneIndex,
        incarnation: Incarnation,
        blobs: &[&Blob],
        limiter: &mut RisingRateLimiter,
        listed: Listed,
    ) -> Vec<bool> {
        let mut gone = vec![true; blobs.len()];
        let mut places = Vec::new();
        let mut owners = Vec::new();
        for (owner, blob) in blobs.iter().enumerate() {
            for place in places_in(blob, zone, incarnation) {
                places.push(place);
                owners.push(owner);
            }
        }
        let mut responses = Vec::with_capacity(places.len());
        let mut rest = places.as_slice();
        // A page can take minutes. If it is abandoned, the blobs deleted so far are still confirmed.
        while let Some(count) = self.next_batch(zone, limiter, listed, rest.len()).await {
            let (batch, later) = rest.split_at(count);
            let results = self.replicator.zones.delete(zone, batch).await;
            if let Some(count) = self.progress.lock().chunks_deleted.get_mut(zone.get()) {
                *count += results.iter().filter(|response| response.is_ok()).count() as u64;
            }
            responses.extend(results.iter().map(is_gone));
            rest = later;
        }
        for (owner, is_gone) in owners.iter().zip(responses.into_iter().chain(std::iter::repeat(false))) {
            if let Some(gone) = gone.get_mut(*owner) {
                *gone &= is_gone;
            }
        }
        gone
    }

    /// Waits for the rate limit and returns the size of the next batch. Returns `None` if no chunks are left, at shutdown, or if
    /// the catalog may have lost the commits that marked them for deletion (P5).
    async fn next_batch(&self, zone: ZoneIndex, limiter: &mut RisingRateLimiter, listed: Listed, left: usize) -> Option<usize> {
        if left == 0 {
            return None;
        }
        let zones = &self.replicator.zones;
        let mut count = left.min(self.config.deletes_max.max(1));
        if zones.has_space_to_spare(zone).await {
            let now = zones.now();
            let waited = listed.overdue + now.saturating_sub(listed.at);
            count = usize::try_from(limiter.per_second(waited) / BATCHES_PER_SECOND).unwrap_or(count).clamp(1, count);
            self.stop.sleep(limiter.take(now, waited, count as u64)).await;
        }
        let may_go_on =
            !self.stop.is_set() && self.replicator.catalog.generation().await.is_ok_and(|now| now == listed.generation);
        may_go_on.then_some(count)
    }
}
