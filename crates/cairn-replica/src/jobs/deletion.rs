//! Deletes the chunks of blobs that are pending deletion (B5).
//!
//! Each zone is handled independently: its copies are durably deleted, and the deletion is then confirmed in the catalog. An
//! offline zone keeps its part of the queue for as long as it is offline, and does not delay the others. Copies of retired
//! incarnations go with their retired contents and need no delete.
//!
//! While a zone has spare space, deletes are rate-limited to leave disk bandwidth for clients (ADR 22). A zone that is
//! short of space does not wait for the grace period (S12).

use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::Limits;
use cairn_jobs::{Context, Counter, Job, RateUnit, Registration, RisingRateLimiter, Round};
use cairn_mutation::{Rule, holds};
use cairn_types::{BlobId, ChunkId, Incarnation, Locator, ZoneIndex};
use cairn_zone::ZoneError;

use crate::catalog_port::{Blob, DuePage, PendingDeletionPosition, PortResult};
use crate::jobs::salvage::may_delete_replaced;
use crate::replicator::Replicator;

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

/// Blobs whose deletion was confirmed.
pub const BLOBS_DELETED: Counter = Counter("blobs_deleted");
/// Chunks that were deleted.
pub const CHUNKS_DELETED: Counter = Counter("chunks_deleted");
/// How long the oldest blob of the last page was overdue. Zero if the zone is offline or another gateway holds the lease.
pub const DELETION_OVERDUE_SECONDS: Counter = Counter("deletion_overdue_seconds");
/// Blobs that were deleted before the end of their grace period.
pub const BLOBS_DELETED_EARLY: Counter = Counter("blobs_deleted_early");

/// What remains of the grace period in a zone that is short of space. A request reads its first bytes within this time.
const SHORT_GRACE: Duration = Duration::from_secs(10);
/// The least time between two requests to reclaim a zone's space. Each makes SeaweedFS copy volumes.
const RECLAIM_INTERVAL: Duration = Duration::from_secs(30);

/// Each second's allowance is split into this many deletes, because a client's read may have to wait for a whole delete.
const BATCHES_PER_SECOND: u64 = 8;

/// About the most locators in the records that one commit confirms.
const CONFIRMED_LOCATORS_MAX: usize = 32_768;

/// The state at the time when a page was listed.
#[derive(Clone, Copy)]
struct Listed {
    /// The catalog generation, read before the listing.
    generation: u64,
    /// By [`Zones::now`](crate::Zones::now).
    at: Duration,
    overdue: Duration,
}

/// The job that deletes the chunks of blobs pending deletion. Several gateways can safely delete at the same time.
pub fn job(replicator: &Arc<Replicator>, config: DeletionConfig) -> Registration {
    let replicator = Arc::clone(replicator);
    let rate = config.deletes_per_second;
    let registration = Registration::per_zone("deletion", config.idle_pause, move |context, zone| Deletion {
        context,
        replicator: Arc::clone(&replicator),
        config: config.clone(),
        zone,
        from: None,
        limiter: RisingRateLimiter::new(rate),
        reclaimed: None,
    });
    registration.local_lease("condemned").adjustable(RateUnit::Actions, Some(rate)).progress(CHUNKS_DELETED).pausable()
}

struct Deletion {
    context: Arc<Context>,
    replicator: Arc<Replicator>,
    config: DeletionConfig,
    zone: ZoneIndex,
    /// The cursor of the next page in the zone's part of the queue.
    from: Option<PendingDeletionPosition>,
    limiter: RisingRateLimiter,
    /// When the zone was last asked to reclaim space, by [`Zones::now`](crate::Zones::now).
    reclaimed: Option<Duration>,
}

impl Replicator {
    /// How long before the end of its grace period deleted data may go: zero, unless one of these zones is short of space (S12).
    pub async fn deletion_lead(&self, zones: &[ZoneIndex]) -> Duration {
        let grace = self.catalog.catalog.limits().garbage_grace;
        // An administrator raises the period so that the catalog's archive can undo deletions.
        if grace > Limits::default().garbage_grace {
            return Duration::ZERO;
        }
        for zone in zones {
            if self.zones.incarnation(*zone).is_some() && self.zones.is_short_of_space(*zone).await {
                return grace.saturating_sub(SHORT_GRACE);
            }
        }
        Duration::ZERO
    }
}

/// The copies that a zone of this incarnation must delete before it confirms the blob's deletion.
#[must_use]
pub fn copies_in(blob: &Blob, zone: ZoneIndex, incarnation: Incarnation) -> Vec<(Locator, ChunkId)> {
    let mut copies = Vec::new();
    for (ordinal, chunk) in blob.numbered_chunks() {
        if let Some(Some(replica)) = chunk.replicas.get(zone.get())
            && replica.incarnation == incarnation
        {
            copies.push((replica.locator.clone(), blob.chunk_id(ordinal)));
        }
    }
    copies
}

/// Whether the result of a delete shows that the chunk no longer exists.
#[must_use]
pub fn is_gone(response: &Result<(), ZoneError>) -> bool {
    // After a mismatch (B7) the locator belongs to another chunk, so this chunk is gone.
    matches!(response, Ok(()) | Err(ZoneError::NotFound | ZoneError::Mismatch(_)))
}

/// Divides blobs among commits. A confirmation rewrites the blob's record, and a commit has a size limit.
fn into_commits(blobs: &[&Blob]) -> Vec<Vec<BlobId>> {
    let mut commits = Vec::new();
    let mut ids = Vec::new();
    let mut locators = 0;
    for blob in blobs {
        ids.push(blob.id);
        locators += blob.content.replicas().count();
        if locators >= CONFIRMED_LOCATORS_MAX {
            commits.push(std::mem::take(&mut ids));
            locators = 0;
        }
    }
    if !ids.is_empty() {
        commits.push(ids);
    }
    commits
}

impl Job for Deletion {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            if self.context.has_lease().await? {
                // A zone can confirm deletions only in the incarnation that the catalog knows.
                let current = self.replicator.refresh_incarnations().await?[self.zone.get()];
                if self.replicator.zones.incarnation(self.zone) == Some(current) {
                    return Ok(self.page(current).await?);
                }
            }
            self.context.set(DELETION_OVERDUE_SECONDS, 0);
            Ok(false)
        })
    }
}

impl Deletion {
    /// Processes one page. Returns whether more work is ready.
    async fn page(&mut self, incarnation: Incarnation) -> PortResult<bool> {
        let catalog = Arc::clone(&self.replicator.catalog);
        let lead = self.replicator.deletion_lead(&[self.zone]).await;
        let generation = catalog.generation().await?;
        let has_resumed = self.from.is_some();
        let DuePage { page, overdue, early } = catalog.deletions_due(self.zone, self.from.take(), self.config.page, lead).await?;
        // Check for a backup's hold after the listing. A hold that starts later does not cover the listed blobs, because they are
        // no longer live (S5).
        if self.replicator.is_held() || (!page.blobs.is_empty() && self.replicator.has_shared_hold().await?) {
            self.context.set(DELETION_OVERDUE_SECONDS, 0);
            return Ok(false);
        }
        self.from = page.next;
        self.context.set(DELETION_OVERDUE_SECONDS, overdue.as_secs());
        // The replaced copies of a live blob keep their whole grace period (B10).
        let may_go = |blob: &&Blob| blob.pending_deletion && (blob.id == blob.id.original() || !early.contains(&blob.id));
        let pending: Vec<&Blob> = page.blobs.iter().map(Arc::as_ref).filter(may_go).collect();
        let blobs = self.without_needed(pending).await?;
        let listed = Listed { generation, at: self.replicator.zones.now(), overdue };
        let gone = self.delete(incarnation, &blobs, listed).await;
        let confirmed: Vec<&Blob> = blobs.iter().zip(gone).filter_map(|(blob, gone)| gone.then_some(*blob)).collect();
        let count = confirmed.len() as u64;
        for ids in into_commits(&confirmed) {
            catalog.confirm_deleted(self.zone, ids, lead).await?;
        }
        self.context.advance(BLOBS_DELETED, count);
        self.context.add(BLOBS_DELETED_EARLY, confirmed.iter().filter(|blob| early.contains(&blob.id)).count() as u64);
        self.reclaim_if_short().await;
        // Other zones' confirmations move blobs behind the cursor, so an empty later page does not mean that the queue is empty.
        Ok(self.from.is_some() || count > 0 || (has_resumed && page.blobs.is_empty()))
    }

    /// It does not depend on this gateway's own deletions, because the zone may hold the garbage of earlier ones.
    async fn reclaim_if_short(&mut self) {
        let zones = &self.replicator.zones;
        if self.reclaimed.is_none_or(|last| zones.now() >= last + RECLAIM_INTERVAL) && zones.is_short_of_space(self.zone).await {
            if let Err(error) = zones.reclaim(self.zone).await {
                tracing::debug!(zone = %self.zone, %error, "the zone has not yet reclaimed its space");
            }
            self.reclaimed = Some(zones.now());
        }
    }

    /// Leaves out the replaced copies of blobs whose new form is not safe (B14).
    async fn without_needed<'a>(&self, blobs: Vec<&'a Blob>) -> PortResult<Vec<&'a Blob>> {
        let is_replaced = |blob: &Blob| blob.id != blob.id.original() && holds(Rule::B14Replaced);
        if !blobs.iter().any(|blob| is_replaced(blob)) {
            return Ok(blobs);
        }
        let losses = self.replicator.losses().await?;
        let mut unneeded = Vec::new();
        for blob in blobs {
            if self.context.should_stop() {
                break;
            }
            if !is_replaced(blob) || may_delete_replaced(&self.replicator, blob, self.zone, &losses).await? {
                unneeded.push(blob);
            }
            self.context.record_progress();
        }
        Ok(unneeded)
    }

    /// Deletes a zone's copies of these blobs. Each delete costs a sync, so batches span blobs and are as large as the rate limit
    /// allows. Returns, for each blob, whether all its copies are gone.
    async fn delete(&mut self, incarnation: Incarnation, blobs: &[&Blob], listed: Listed) -> Vec<bool> {
        let mut replicas = Vec::new();
        // For each copy, the index of its blob.
        let mut owners = Vec::new();
        for (owner, blob) in blobs.iter().enumerate() {
            for copy in copies_in(blob, self.zone, incarnation) {
                replicas.push(copy);
                owners.push(owner);
            }
        }
        let mut copies_gone = Vec::with_capacity(replicas.len());
        let mut rest = replicas.as_slice();
        // A page can take minutes. If it is abandoned, the blobs deleted so far are still confirmed.
        while let Some(count) = self.next_batch(listed, rest.len()).await {
            let (batch, later) = rest.split_at(count);
            let results = self.replicator.zones.delete(self.zone, batch).await;
            self.context.advance(CHUNKS_DELETED, results.iter().filter(|response| response.is_ok()).count() as u64);
            copies_gone.extend(results.iter().map(is_gone));
            rest = later;
        }
        // The copies that no batch has reached still exist.
        copies_gone.resize(owners.len(), false);
        let mut blobs_gone = vec![true; blobs.len()];
        for (owner, is_copy_gone) in owners.into_iter().zip(copies_gone) {
            blobs_gone[owner] &= is_copy_gone;
        }
        blobs_gone
    }

    /// Waits for the rate limit and returns the size of the next batch. Returns `None` if no chunks are left, if the job should
    /// stop, or if the catalog may have lost the commits that marked them for deletion (P5).
    async fn next_batch(&mut self, listed: Listed, left: usize) -> Option<usize> {
        if left == 0 {
            return None;
        }
        let zones = &self.replicator.zones;
        let mut count = left.min(self.config.deletes_max.max(1));
        if zones.has_space_to_spare(self.zone).await {
            let now = zones.now();
            let waited = listed.overdue + now.saturating_sub(listed.at);
            self.limiter.set_initial_rate(self.context.assigned_rate().unwrap_or(self.config.deletes_per_second));
            count = usize::try_from(self.limiter.per_second(waited) / BATCHES_PER_SECOND).unwrap_or(count).clamp(1, count);
            self.context.sleep(self.limiter.take(now, waited, count as u64)).await;
        }
        let may_go_on = !self.context.should_stop()
            && self.replicator.catalog.generation().await.is_ok_and(|current| current == listed.generation);
        may_go_on.then_some(count)
    }
}
