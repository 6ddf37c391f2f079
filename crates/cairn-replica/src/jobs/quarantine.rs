//! Verifies quarantined volumes, which have lost acknowledged writes (L7), and releases them once nothing is missing.
//!
//! The zone reports which volumes are quarantined ([`cairn_zone::Zone::quarantined_volumes`]), and the catalog knows what they
//! should hold. A scan visits the blobs that the index by volume selects (B8), and verifies each of their copies in those volumes
//! (B1). Missing and corrupt copies go to [`super::repair`], which reads them again and removes them from the record only if a
//! good copy exists (B4). A volume is released only after a full scan has found each of its copies good or no longer referenced.
//!
//! The same scan empties volumes that were declared lost or are being drained ([`evacuate`]).
//!
//! # Copies that are registered late
//!
//! A quarantined volume accepts no writes, but a copy that it has lost can still be registered after the scan has passed:
//!
//! 1. The volume acknowledges a copy under session 7.
//! 2. The volume is rolled back to an earlier state and is quarantined.
//! 3. The scan passes the blob. The blob does not exist yet because its upload is running, or it has no copy in the volume yet
//!    because a straggler, a repair or a move is pending. Repairs and moves affect blobs of any age.
//! 4. Session 7 registers the copy. The volume is released, and the record references a missing copy.
//!
//! A copy is always registered under the session that wrote it (S1, B4), and a closed session registers nothing (S2). The job
//! therefore records the newest session when it first sees the quarantine. Every lost copy was written under that session or an
//! earlier one. **Only a scan that began after all these sessions were closed releases the volume.** A first scan still runs
//! immediately, so that repair can start. The job then waits for the sessions to close. Each gateway rotates its session soon
//! after it sees a quarantine ([`super::session`]), so this takes minutes unless an upload runs for hours.
//!
//! # Events during a scan
//!
//! | Event | Effect |
//! |---|---|
//! | The catalog is unavailable. | The scan resumes at the same blob. |
//! | The zone or the copy's server is unavailable. | The same, until a timeout. The volume then counts as unread and is rescanned later. |
//! | The zone is offline and reports no quarantine. | A page counts only if the incarnation and the quarantine are unchanged after it. |
//! | The catalog is rolled back (P5). | It may reference released copies again, so all state is discarded and the scan restarts. |
//! | The catalog may have lost commits and is unreviewed (P5). | It reports no newest session. Volumes are scanned but not released. |
//! | The lease moves to another gateway. | The scan restarts, because the volume may have been released and quarantined again. |
//! | The job is paused. | The same. |
//! | A volume is declared lost, returns or is drained. | It leaves the scan, and the next scan starts without a backoff. |
//! | A chunk has no good copy in any zone. | The volume stays referenced and quarantined until an administrator accepts the loss (B15). |
//!
//! While no volume is quarantined, the job sends no requests, not even for a lease.

mod evacuate;
#[cfg(test)]
mod tests;
mod tracker;

use std::sync::Arc;
use std::time::Duration;

use cairn_jobs::{Context, Counter, Job, RateUnit, Registration, Round};
use cairn_mutation::{Rule, holds};
use cairn_types::frame::ChunkShape;
use cairn_types::{Incarnation, ZoneIndex};
use cairn_zone::VolumeTask;
use futures::future::BoxFuture;

use crate::catalog_port::{Blob, Layout, PortResult};
use crate::data_path::copy::{self, CopyError};
use crate::jobs::corruption_queue::CorruptionReport;
use crate::replicator::Replicator;
use crate::volume_index::Candidates;
use tracker::{ScanLimits, ScanResult, Tracker};

/// Limits and timing of the scans of quarantined volumes.
#[derive(Debug, Clone)]
pub struct QuarantineConfig {
    /// The rate limit in stored bytes, for all zones together.
    pub bytes_per_second: u64,
    /// Blobs per page.
    pub page: usize,
    /// The maximum number of volumes per scan. With fewer, each is released sooner. With more, fewer scans are needed.
    pub volumes_max: usize,
    /// The scan pauses while this many corruption reports await repair.
    pub reports_max: usize,
    /// How long an unavailable copy is retried before its volume is left to another scan.
    pub read_timeout: Duration,
    /// The initial backoff before a volume is rescanned after a failed check or release. It doubles each time.
    pub pause_min: Duration,
    /// The maximum backoff.
    pub pause_max: Duration,
    /// The polling interval when idle, and the delay before a failed request is retried.
    pub idle_pause: Duration,
}

impl Default for QuarantineConfig {
    fn default() -> Self {
        Self {
            bytes_per_second: 64 * 1024 * 1024,
            page: 256,
            volumes_max: 64,
            reports_max: 1_024,
            read_timeout: Duration::from_secs(300),
            pause_min: Duration::from_secs(60),
            pause_max: Duration::from_secs(24 * 3_600),
            idle_pause: Duration::from_secs(10),
        }
    }
}

/// Finished scans.
pub const QUARANTINE_SCANS: Counter = Counter("quarantine_scans");
/// Blobs that were checked.
pub const QUARANTINE_BLOBS_CHECKED: Counter = Counter("quarantine_blobs_checked");
/// Copies that passed verification.
pub const QUARANTINED_COPIES_GOOD: Counter = Counter("quarantined_copies_good");
/// Copies that were reported as corrupt or missing.
pub const QUARANTINED_COPIES_CORRUPT: Counter = Counter("quarantined_copies_corrupt");
/// Copies that could not be read and are left to another scan.
pub const QUARANTINED_COPIES_UNREAD: Counter = Counter("quarantined_copies_unread");
/// Volumes that were released.
pub const VOLUMES_RELEASED: Counter = Counter("volumes_released");

/// Copies in lost volumes that were removed from their records without a read.
pub const LOST_COPIES_CLEARED: Counter = Counter("lost_copies_cleared");
/// Stored bytes that were moved off draining servers.
pub const BYTES_DRAINED: Counter = Counter("bytes_drained");

/// A copy in a scanned volume.
#[derive(Clone)]
struct FoundCopy {
    blob: Arc<Blob>,
    ordinal: u32,
    volume: u32,
}

/// The cost of scanning a blob record, in bytes of the rate limit.
const SCAN_COST_BYTES: u64 = 4096;

/// The job that verifies and releases quarantined volumes. It reports corrupt copies to the repair job of the same gateway.
pub fn job(replicator: &Arc<Replicator>, config: QuarantineConfig) -> Registration {
    let replicator = Arc::clone(replicator);
    let rate = config.bytes_per_second;
    let registration = Registration::per_zone("quarantine", config.idle_pause, move |context, zone| Quarantine {
        context,
        replicator: Arc::clone(&replicator),
        config: config.clone(),
        zone,
        tracker: Tracker::default(),
    });
    registration
        .sticky_local_lease("suspects")
        .rate_limit(rate, rate)
        .adjustable(RateUnit::Bytes, Some(rate))
        .progress(VOLUMES_RELEASED)
        .pausable()
}

struct Quarantine {
    context: Arc<Context>,
    replicator: Arc<Replicator>,
    config: QuarantineConfig,
    zone: ZoneIndex,
    tracker: Tracker,
}

impl Job for Quarantine {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            let mut tracker = std::mem::take(&mut self.tracker);
            let result = self.continue_scan(&mut tracker, self.zone).await;
            self.tracker = tracker;
            Ok(result?)
        })
    }

    fn stop(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async { self.tracker = Tracker::default() })
    }
}

impl Quarantine {
    fn limits(&self) -> ScanLimits {
        let QuarantineConfig { volumes_max, read_timeout, pause_min, pause_max, .. } = self.config;
        ScanLimits { volumes_max, read_timeout, pause_min, pause_max }
    }

    /// Scans one page of blobs for the zone's quarantined volumes, and releases those that a full scan has cleared. Returns
    /// whether the scan continues.
    async fn continue_scan(&self, tracker: &mut Tracker, zone: ZoneIndex) -> PortResult<bool> {
        let zones = &self.replicator.zones;
        let quarantined_volumes = zones.quarantined_volumes(zone);
        if quarantined_volumes.is_empty() || !self.context.has_lease().await? {
            *tracker = Tracker::default();
            return Ok(false);
        }
        let incarnations = self.replicator.refresh_incarnations().await?;
        // No record references an incarnation that the catalog does not know yet.
        let Some(incarnation) = zones.incarnation(zone).filter(|incarnation| incarnations.get(zone.get()) == Some(incarnation))
        else {
            return Ok(false);
        };
        tracker.keep(incarnation, &quarantined_volumes);
        if tracker.needs_sessions(&quarantined_volumes, zones.now()) {
            let mut view = self.replicator.catalog.close_dead_sessions().await?;
            if !holds(Rule::L7OpenWriters) {
                view.open.clear();
            }
            tracker.begin(&quarantined_volumes, &view, zones.now(), &self.limits());
        }
        tracker.assign(|volume| zones.volume_task(zone, volume));
        Ok(tracker.is_scanning() && self.scan(tracker, zone, incarnation).await?)
    }

    /// Scans one page. Returns whether more pages remain.
    async fn scan(&self, tracker: &mut Tracker, zone: ZoneIndex, incarnation: Incarnation) -> PortResult<bool> {
        if self.replicator.corruption.lock().len() >= self.config.reports_max {
            return Ok(false);
        }
        let candidates = self.candidates(tracker, zone, incarnation).await?;
        let page = self.replicator.catalog.blobs(candidates.skip(tracker.after()), self.config.page).await?;
        self.context.throttle(SCAN_COST_BYTES * page.blobs.len() as u64).await;
        let Some(found) = self.copies_in_volumes(tracker, zone, incarnation, &page.blobs) else { return Ok(false) };
        let mut rest = self.evacuate(tracker, found).await?.into_iter().peekable();
        for blob in &page.blobs {
            while let Some(FoundCopy { ordinal, volume, .. }) = rest.next_if(|copy| copy.blob.id == blob.id) {
                if tracker.reads(volume) && !self.verify_copy(tracker, zone, volume, blob, ordinal).await? {
                    return Ok(false);
                }
            }
            tracker.passed(blob.id);
            self.context.advance(QUARANTINE_BLOBS_CHECKED, 1);
        }
        let is_last = page.next.is_none() || page.blobs.is_empty();
        if !is_last && tracker.reads_any() {
            return Ok(true);
        }
        // Generations only increase. If this one matches after the last page, it matched for all pages.
        let generation = self.replicator.catalog.generation().await?;
        self.context.add(QUARANTINE_SCANS, is_last.into());
        tracker.assign(|volume| self.replicator.zones.volume_task(zone, volume));
        for volume in tracker.end(generation, self.replicator.zones.now(), &self.limits()) {
            self.release(tracker, zone, volume).await;
        }
        Ok(false)
    }

    /// The blobs that the current scan visits.
    async fn candidates(&self, tracker: &mut Tracker, zone: ZoneIndex, incarnation: Incarnation) -> PortResult<Arc<Candidates>> {
        if let Some(candidates) = tracker.candidates() {
            return Ok(candidates);
        }
        let candidates = Arc::new(self.replicator.catalog.candidates(zone, incarnation, &tracker.volumes()).await?);
        tracker.set_candidates(Arc::clone(&candidates));
        Ok(candidates)
    }

    /// The blobs' copies in the scanned volumes, in order. Returns `None` if the zone may have been offline, because it then
    /// reports no quarantine.
    fn copies_in_volumes(
        &self,
        tracker: &Tracker,
        zone: ZoneIndex,
        incarnation: Incarnation,
        blobs: &[Arc<Blob>],
    ) -> Option<Vec<FoundCopy>> {
        let zones = &self.replicator.zones;
        let mut referenced = Vec::new();
        for blob in blobs {
            referenced.extend(blob.numbered_chunks().filter_map(|(ordinal, chunk)| {
                let replica = chunk.replicas.get(zone.get())?.as_ref().filter(|replica| replica.incarnation == incarnation)?;
                let volume = self.replicator.catalog.volume_of(replica)?;
                tracker.reads(volume).then(|| FoundCopy { blob: Arc::clone(blob), ordinal, volume })
            }));
        }
        let is_unchanged = zones.incarnation(zone) == Some(incarnation) && tracker.are_among(&zones.quarantined_volumes(zone));
        if is_unchanged { Some(referenced) } else { None }
    }

    /// Verifies one copy. Returns `false` if it must be retried later.
    async fn verify_copy(
        &self,
        tracker: &mut Tracker,
        zone: ZoneIndex,
        volume: u32,
        blob: &Blob,
        ordinal: u32,
    ) -> PortResult<bool> {
        let zones = &self.replicator.zones;
        let Some(chunk) = blob.chunk(ordinal) else { return Ok(true) };
        let Some(replica) = chunk.replicas.get(zone.get()).and_then(Option::as_ref) else { return Ok(true) };
        if !holds(Rule::L7Scan) {
            return Ok(true);
        }
        self.context.throttle(blob.shape(chunk).map_or(0, ChunkShape::stored_length)).await;
        if self.context.should_stop() {
            return Ok(false);
        }
        match copy::verify_stored(zones, zone, replica, blob, ordinal, chunk).await {
            // The copy is readable, so its lost volume has just returned. Count it as unread, because a release of the volume
            // would abandon the copy.
            Ok(()) if tracker.task(volume) == Some(VolumeTask::Replace) => tracker.found(volume, ScanResult::Unread),
            Ok(()) => self.context.advance(QUARANTINED_COPIES_GOOD, 1),
            Err(CopyError::Corrupt(_)) => {
                let incarnation = replica.incarnation;
                let locator = replica.locator.clone();
                let report = CorruptionReport { id: blob.chunk_id(ordinal), zone, incarnation, locator };
                // The page may be minutes old. If the catalog is unavailable, the copy counts as unchecked.
                let fresh = self.replicator.catalog.blob(blob.id).await?;
                let loss = self.replicator.loss(blob.chunk_id(Layout::of_stored(ordinal).1)).await?;
                if !loss.is_some_and(crate::losses::KnownLoss::is_settled)
                    && self.replicator.report_if_referenced(fresh.as_deref(), vec![report])
                {
                    self.context.advance(QUARANTINED_COPIES_CORRUPT, 1);
                    tracker.found(volume, ScanResult::Corrupt);
                }
            }
            Err(_) if !holds(Rule::L7Unread) => {}
            Err(CopyError::Unavailable(_)) if tracker.timed_out_should_retry(volume, zones.now(), &self.limits()) => {
                return Ok(false);
            }
            Err(error) => {
                tracing::debug!(%zone, volume, %error, "cannot read a copy in a quarantined volume");
                self.context.add(QUARANTINED_COPIES_UNREAD, 1);
                tracker.found(volume, ScanResult::Unread);
            }
        }
        Ok(true)
    }

    async fn release(&self, tracker: &mut Tracker, zone: ZoneIndex, volume: u32) {
        let zones = &self.replicator.zones;
        let task = tracker.task(volume);
        // The volume's task may have changed while earlier volumes were released.
        if task != Some(zones.volume_task(zone, volume)) {
            return;
        }
        let is_drained = task == Some(VolumeTask::Drain);
        let released =
            if is_drained { zones.retire_volume(zone, volume).await } else { zones.release_quarantine(zone, volume).await };
        match released {
            Ok(()) => {
                tracing::info!(%zone, volume, is_drained, "released a volume; all its referenced copies are good or were replaced");
                self.context.advance(VOLUMES_RELEASED, 1);
                tracker.released(volume);
            }
            Err(error) => {
                // The release may have succeeded, and the volume may lose data again before a retry. Only a new scan is safe.
                tracing::warn!(%zone, volume, %error, "cannot release a verified volume from quarantine; it will be scanned again");
                tracker.back_off(volume, self.replicator.zones.now(), &self.limits());
            }
        }
    }
}
