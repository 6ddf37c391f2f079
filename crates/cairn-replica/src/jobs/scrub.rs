//! Periodically reads all data, to find silent corruption while the other copies are still good (B1).
//!
//! The scrub scans all blobs and verifies each chunk's stored frames in each zone, at a rate that leaves capacity for clients. It
//! reports corrupt copies to the repair worker. Copies in an unavailable zone are checked soon after the zone returns, without
//! waiting for the next scan.
//!
//! A scan can take weeks, so its position is saved in the catalog and it resumes after a restart or on another gateway. The list
//! of skipped copies is not saved, and those copies then wait for the next scan. An offline zone must not hold up the scan of the
//! other two.

mod skipped;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use cairn_types::{BlobId, SessionId, ZoneIndex};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::catalog_port::{Blob, PortResult, ScrubBookmark, ZoneSet};
use crate::data_path::copy::{self, CopyError};
use crate::jobs::corruption_queue::CorruptionReport;
use crate::jobs::leases::Work;
use crate::jobs::rate_limit::RateLimiter;
use crate::replicator::Replicator;
use crate::tasks::Stop;
use skipped::{BlobRange, Skipped};

/// Limits and timing of the scrub.
#[derive(Debug, Clone)]
pub struct ScrubConfig {
    /// The rate limit in stored bytes, for all zones together.
    pub bytes_per_second: u64,
    /// Blobs per page.
    pub page: usize,
    /// The delay between scans. It also caps the delay after a catalog error.
    pub pause: Duration,
}

impl Default for ScrubConfig {
    fn default() -> Self {
        Self { bytes_per_second: 16 * 1024 * 1024, page: 64, pause: Duration::from_secs(24 * 3_600) }
    }
}

/// Scrub counters since startup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ScrubProgress {
    /// Finished scans.
    pub walks: u64,
    /// The last blob that was checked.
    pub after: Option<BlobId>,
    /// Blobs that were checked.
    pub blobs: u64,
    /// Copies that passed verification.
    pub copies_good: u64,
    /// Copies that were reported as corrupt.
    pub copies_damaged: u64,
    /// Copies that could not be read. They are checked when their zone returns.
    pub copies_skipped: u64,
    /// Stored bytes that were read.
    pub bytes: u64,
}

/// How long the first scan waits for zones that are still opening.
const OPENING_MAX: Duration = Duration::from_secs(60);
/// The polling interval during that wait.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The interval, between scans, of checks for the return of a zone whose copies were skipped.
const SKIPPED_POLL_INTERVAL: Duration = Duration::from_secs(10);
/// The interval at which the position is saved.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);

/// A running scan.
#[derive(Clone, Copy)]
struct Scan {
    /// See [`ScrubBookmark::last_session`].
    last_session: SessionId,
    /// The position that is saved in the catalog.
    saved: Option<ScrubBookmark>,
    saved_at: Duration,
}

/// The scrub job.
pub struct ScrubWorker {
    replicator: Arc<Replicator>,
    config: ScrubConfig,
    limiter: Mutex<RateLimiter>,
    skipped: Mutex<Skipped>,
    /// `None` between scans and while another gateway holds the lease.
    scan: Mutex<Option<Scan>>,
    stop: Stop,
    progress: Mutex<ScrubProgress>,
}

impl ScrubWorker {
    /// Creates a worker, which resumes from the saved position.
    #[must_use]
    pub fn new(replicator: Arc<Replicator>, config: ScrubConfig) -> Self {
        let limiter = RateLimiter::new(config.bytes_per_second, config.bytes_per_second);
        Self {
            replicator,
            config,
            limiter: Mutex::new(limiter),
            skipped: Mutex::default(),
            scan: Mutex::default(),
            stop: Stop::default(),
            progress: Mutex::default(),
        }
    }

    /// The current counters.
    #[must_use]
    pub fn progress(&self) -> ScrubProgress {
        *self.progress.lock()
    }

    /// Runs until shutdown.
    pub async fn run(&self, mut shutdown: watch::Receiver<bool>) {
        self.stop.watch(shutdown.clone());
        // Startup opens the zones after this worker. An earlier scan would skip everything, and the next one is a day later.
        let zones = &self.replicator.zones;
        let opening = async {
            while !ZoneIndex::ALL.into_iter().all(|zone| zones.incarnation(zone).is_some()) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            _ = shutdown.wait_for(|stop| *stop) => return,
            _ = tokio::time::timeout(OPENING_MAX, opening) => {}
        }
        let mut next_scan = Duration::ZERO;
        loop {
            let result = match self.tick_skipped().await {
                Ok(true) => Ok(Duration::ZERO),
                Ok(false) if zones.now() < next_scan => Ok(SKIPPED_POLL_INTERVAL.min(next_scan.saturating_sub(zones.now()))),
                Ok(false) => match self.replicator.does(Work::Scrub).await {
                    Ok(true) => self.tick().await.map(|goes_on| {
                        if !goes_on {
                            next_scan = zones.now() + self.config.pause;
                        }
                        Duration::ZERO
                    }),
                    // Another gateway holds the lease. This one takes over if that gateway fails.
                    Ok(false) => {
                        *self.scan.lock() = None;
                        Ok(SKIPPED_POLL_INTERVAL)
                    }
                    Err(error) => Err(error),
                },
                Err(error) => Err(error),
            };
            let pause = result.unwrap_or_else(|error| {
                tracing::warn!(%error, "the scrub is paused until the catalog is available");
                self.config.pause.min(Duration::from_secs(60))
            });
            tokio::select! {
                biased;
                _ = shutdown.wait_for(|stop| *stop) => return,
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// Scrubs one page of skipped copies in a zone that is back. Returns whether there were any.
    async fn tick_skipped(&self) -> PortResult<bool> {
        let zones = &self.replicator.zones;
        // Ignore the circuit breaker, because the scrub's own reads may have tripped it.
        let there: ZoneSet = ZoneIndex::ALL.into_iter().filter(|zone| zones.incarnation(*zone).is_some()).collect();
        let Some((zone, range)) = self.skipped.lock().due(there, zones.now()) else {
            return Ok(false);
        };
        self.replicator.refresh_incarnations().await?;
        let page = self.replicator.catalog.blobs(range.after, self.config.page).await?;
        let mut before = range.after;
        for blob in page.blobs.iter().take_while(|blob| blob.id <= range.last) {
            self.scrub_blob(blob, before, [zone].into_iter().collect()).await;
            if self.stop.is_set() {
                return Ok(true);
            }
            before = Some(blob.id);
            if self.skipped.lock().is_skipped_again(zone) {
                break;
            }
        }
        let reached_end = page.next.is_none() && before == page.blobs.last().map(|blob| blob.id);
        let goes_on = !reached_end && before > range.after && before < Some(range.last);
        let rest = goes_on.then_some(BlobRange { after: before, ..range });
        self.skipped.lock().scanned(zone, rest, zones.now(), self.config.pause);
        Ok(true)
    }

    /// Scrubs one page. Returns whether the scan continues.
    pub async fn tick(&self) -> PortResult<bool> {
        self.replicator.refresh_incarnations().await?;
        let last_session = self.scan().await?.last_session;
        let after = self.progress.lock().after;
        let page = self.replicator.catalog.blobs(after, self.config.page).await?;
        let mut before = after;
        for blob in page.blobs.iter().take_while(|blob| blob.id.session <= last_session) {
            self.scrub_blob(blob, before, ZoneIndex::ALL.into_iter().collect()).await;
            if self.stop.is_set() {
                return Ok(true);
            }
            before = Some(blob.id);
            if !self.passed(blob.id).await {
                return Ok(true);
            }
        }
        if page.next.is_some() && page.blobs.last().is_some_and(|blob| blob.id.session <= last_session) {
            return Ok(true);
        }
        let from = self.scan.lock().take().and_then(|scan| scan.saved);
        if !self.replicator.catalog.move_scrub_bookmark(from, None).await? {
            return Ok(true);
        }
        let mut progress = self.progress.lock();
        progress.walks += 1;
        progress.after = None;
        Ok(false)
    }

    /// Advances the scan past this blob. Returns whether this worker still owns the scan.
    async fn passed(&self, blob: BlobId) -> bool {
        {
            let mut progress = self.progress.lock();
            progress.blobs += 1;
            progress.after = Some(blob);
        }
        let now = self.replicator.zones.now();
        let Some(scan) = self.scan.lock().filter(|scan| now >= scan.saved_at + SAVE_INTERVAL) else { return true };
        let saved = Some(ScrubBookmark { after: blob, last_session: scan.last_session });
        let scan = match self.replicator.catalog.move_scrub_bookmark(scan.saved, saved).await {
            Ok(is_moved) => is_moved.then_some(Scan { saved, saved_at: now, ..scan }),
            Err(error) => {
                tracing::warn!(%error, "cannot save the scrub position; continuing");
                Some(Scan { saved_at: now, ..scan })
            }
        };
        *self.scan.lock() = scan;
        scan.is_some()
    }

    /// The worker's current scan. Without one, it resumes the saved scan or starts a new one.
    async fn scan(&self) -> PortResult<Scan> {
        if let Some(scan) = *self.scan.lock() {
            return Ok(scan);
        }
        let saved = self.replicator.catalog.scrub_bookmark().await?;
        let last_session = match saved {
            Some(bookmark) => bookmark.last_session,
            None => self.replicator.catalog.newest_session().await?,
        };
        self.progress.lock().after = saved.map(|bookmark| bookmark.after);
        Ok(*self.scan.lock().insert(Scan { last_session, saved, saved_at: self.replicator.zones.now() }))
    }

    /// Scrubs a blob's copies in these zones. `before` is the preceding blob.
    async fn scrub_blob(&self, blob: &Blob, before: Option<BlobId>, among: ZoneSet) {
        let incarnations = self.replicator.incarnations();
        for (ordinal, chunk) in blob.numbered_chunks() {
            for zone in among.iter() {
                let Some(replica) = chunk.replica(zone, &incarnations) else {
                    continue;
                };
                let bytes = blob.shape(chunk).map_or(0, cairn_types::frame::ChunkShape::stored_length);
                let pause = self.limiter.lock().take(self.replicator.zones.now(), bytes);
                self.stop.sleep(pause).await;
                if self.stop.is_set() {
                    return;
                }
                match copy::read_stored(&self.replicator.zones, zone, replica, blob, ordinal, chunk).await {
                    Ok(_) => {
                        let mut progress = self.progress.lock();
                        progress.copies_good += 1;
                        progress.bytes += bytes;
                    }
                    Err(CopyError::Corrupt(_)) => {
                        let (incarnation, locator) = (replica.incarnation, replica.locator.clone());
                        let report = CorruptionReport { id: blob.chunk_id(ordinal), zone, incarnation, locator };
                        // The page may be minutes old. The repair worker also checks again.
                        if self.replicator.report_corruption_unless_moved(report).await {
                            self.progress.lock().copies_damaged += 1;
                        }
                    }
                    Err(error) => {
                        self.progress.lock().copies_skipped += 1;
                        // An unreadable record is not the zone's fault, so a retry would not help.
                        if matches!(error, CopyError::Unavailable(_)) {
                            self.skipped.lock().skip(zone, before, blob.id);
                        }
                    }
                }
            }
        }
    }
}
