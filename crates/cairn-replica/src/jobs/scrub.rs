//! Periodically reads all data, to find silent corruption while the other copies are still good (B1).
//!
//! The scrub scans all blobs and verifies each chunk's stored frames in each zone, at a rate that leaves capacity for clients. It
//! reports corrupt copies to the repair job. Copies in an unavailable zone are checked soon after the zone returns, without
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
use futures::future::BoxFuture;

use crate::catalog_port::{Blob, PortResult, ScrubBookmark, ZoneSet};
use crate::data_path::copy::{self, CopyError};
use crate::jobs::corruption_queue::CorruptionReport;
use crate::replicator::Replicator;
use crate::runner::{Context, Counter, Job, Registration, Round};
use skipped::{BlobRange, Skipped};

/// Limits and timing of the scrub.
#[derive(Debug, Clone)]
pub struct ScrubConfig {
    /// The rate limit in stored bytes, for all zones together.
    pub bytes_per_second: u64,
    /// Blobs per page.
    pub page: usize,
    /// The delay between scans.
    pub pause: Duration,
}

impl Default for ScrubConfig {
    fn default() -> Self {
        Self { bytes_per_second: 16 * 1024 * 1024, page: 64, pause: Duration::from_secs(24 * 3_600) }
    }
}

/// Finished scans.
pub const SCRUB_SCANS: Counter = Counter("scrub_scans");
/// Blobs that were checked.
pub const BLOBS_CHECKED: Counter = Counter("blobs_checked");
/// Copies that passed verification.
pub const COPIES_GOOD: Counter = Counter("copies_good");
/// Copies that were reported as corrupt.
pub const COPIES_CORRUPT: Counter = Counter("copies_corrupt");
/// Copies that could not be read. They are checked when their zone returns.
pub const COPIES_SKIPPED: Counter = Counter("copies_skipped");
/// Stored bytes that were read.
pub const BYTES_SCRUBBED: Counter = Counter("bytes_scrubbed");

/// How long the first scan waits for zones that are still opening.
const OPENING_MAX: Duration = Duration::from_secs(60);
/// The polling interval during that wait.
const OPENING_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The interval of checks for the lease, and for the return of a zone whose copies were skipped.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// The interval at which the position is saved.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);

/// A running scan.
#[derive(Clone, Copy)]
struct Scan {
    /// See [`ScrubBookmark::last_session`].
    last_session: SessionId,
    /// The last blob that was checked.
    after: Option<BlobId>,
    /// The position that is saved in the catalog.
    saved: Option<ScrubBookmark>,
    saved_at: Duration,
}

/// The scrub job, which resumes from the saved position.
pub fn job(replicator: &Arc<Replicator>, config: ScrubConfig) -> Registration {
    let (replicator, rate) = (Arc::clone(replicator), config.bytes_per_second);
    let registration = Registration::new("scrub", POLL_INTERVAL, move |context| Scrub {
        context,
        replicator: Arc::clone(&replicator),
        config: config.clone(),
        has_started: false,
        next_scan: None,
        scan: None,
        skipped: Skipped::default(),
    });
    registration.lease("scrub").rate_limit(rate, rate).progress(BLOBS_CHECKED).pausable()
}

struct Scrub {
    context: Arc<Context>,
    replicator: Arc<Replicator>,
    config: ScrubConfig,
    has_started: bool,
    /// When the next scan starts, if the job is between scans.
    next_scan: Option<Duration>,
    /// `None` between scans and while another gateway holds the lease.
    scan: Option<Scan>,
    skipped: Skipped,
}

impl Job for Scrub {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            if !self.has_started && self.context.unless_stopped(self.wait_for_zones()).await.is_none() {
                return Ok(false);
            }
            self.has_started = true;
            if self.scrub_skipped().await? {
                return Ok(true);
            }
            self.next_scan.take_if(|due| *due <= self.replicator.zones.now());
            if self.next_scan.is_some() {
                return Ok(false);
            }
            if !self.context.has_lease().await? {
                self.scan = None;
                return Ok(false);
            }
            let continues = self.scrub_page().await?;
            self.next_scan = (!continues).then(|| self.replicator.zones.now() + self.config.pause);
            Ok(continues)
        })
    }

    fn wait_for_work(&mut self) -> BoxFuture<'_, ()> {
        let delay = self.next_scan.map_or(POLL_INTERVAL, |due| due.saturating_sub(self.replicator.zones.now()));
        Box::pin(tokio::time::sleep(delay))
    }
}

impl Scrub {
    /// Startup opens the zones after this job. An earlier scan would skip everything, and the next one is a day later.
    async fn wait_for_zones(&self) {
        let zones = &self.replicator.zones;
        let opening = async {
            while !ZoneIndex::ALL.into_iter().all(|zone| zones.incarnation(zone).is_some()) {
                tokio::time::sleep(OPENING_POLL_INTERVAL).await;
            }
        };
        let _ = tokio::time::timeout(OPENING_MAX, opening).await;
    }

    /// Scrubs one page of skipped copies in a zone that is back. Returns whether there were any.
    async fn scrub_skipped(&mut self) -> PortResult<bool> {
        let zones = Arc::clone(&self.replicator.zones);
        // Ignore the circuit breaker, because the scrub's own reads may have tripped it.
        let there: ZoneSet = ZoneIndex::ALL.into_iter().filter(|zone| zones.incarnation(*zone).is_some()).collect();
        let Some((zone, range)) = self.skipped.due(there, zones.now()) else {
            return Ok(false);
        };
        self.replicator.refresh_incarnations().await?;
        let page = self.replicator.catalog.blobs(range.after, self.config.page).await?;
        let mut before = range.after;
        for blob in page.blobs.iter().take_while(|blob| blob.id <= range.last) {
            self.scrub_blob(blob, before, [zone].into_iter().collect()).await;
            if self.context.should_stop() {
                return Ok(true);
            }
            before = Some(blob.id);
            if self.skipped.is_skipped_again(zone) {
                break;
            }
        }
        let reached_end = page.next.is_none() && before == page.blobs.last().map(|blob| blob.id);
        let goes_on = !reached_end && before > range.after && before < Some(range.last);
        let rest = goes_on.then_some(BlobRange { after: before, ..range });
        self.skipped.scanned(zone, rest, zones.now(), self.config.pause);
        Ok(true)
    }

    /// Scrubs one page. Returns whether the scan continues.
    async fn scrub_page(&mut self) -> PortResult<bool> {
        self.replicator.refresh_incarnations().await?;
        let Scan { last_session, after, .. } = self.scan().await?;
        let page = self.replicator.catalog.blobs(after, self.config.page).await?;
        let mut before = after;
        for blob in page.blobs.iter().take_while(|blob| blob.id.session <= last_session) {
            self.scrub_blob(blob, before, ZoneIndex::ALL.into_iter().collect()).await;
            if self.context.should_stop() {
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
        let from = self.scan.take().and_then(|scan| scan.saved);
        if !self.replicator.catalog.move_scrub_bookmark(from, None).await? {
            return Ok(true);
        }
        self.context.advance(SCRUB_SCANS, 1);
        Ok(false)
    }

    /// Advances the scan past this blob. Returns whether this gateway still owns the scan.
    async fn passed(&mut self, blob: BlobId) -> bool {
        self.context.advance(BLOBS_CHECKED, 1);
        self.scan = self.scan.map(|scan| Scan { after: Some(blob), ..scan });
        let now = self.replicator.zones.now();
        let Some(scan) = self.scan.filter(|scan| now >= scan.saved_at + SAVE_INTERVAL) else { return true };
        let saved = Some(ScrubBookmark { after: blob, last_session: scan.last_session });
        self.scan = match self.replicator.catalog.move_scrub_bookmark(scan.saved, saved).await {
            Ok(is_moved) => is_moved.then_some(Scan { saved, saved_at: now, ..scan }),
            Err(error) => {
                self.context.record_error(format_args!("cannot save the position: {error}"));
                Some(Scan { saved_at: now, ..scan })
            }
        };
        self.scan.is_some()
    }

    /// The current scan. Without one, it resumes the saved scan or starts a new one.
    async fn scan(&mut self) -> PortResult<Scan> {
        if let Some(scan) = self.scan {
            return Ok(scan);
        }
        let saved = self.replicator.catalog.scrub_bookmark().await?;
        let last_session = match saved {
            Some(bookmark) => bookmark.last_session,
            None => self.replicator.catalog.newest_session().await?,
        };
        let after = saved.map(|bookmark| bookmark.after);
        Ok(*self.scan.insert(Scan { last_session, after, saved, saved_at: self.replicator.zones.now() }))
    }

    /// Scrubs a blob's copies in these zones. `before` is the preceding blob.
    async fn scrub_blob(&mut self, blob: &Blob, before: Option<BlobId>, among: ZoneSet) {
        let incarnations = self.replicator.incarnations();
        for (ordinal, chunk) in blob.numbered_chunks() {
            for zone in among.iter() {
                let Some(replica) = chunk.replica(zone, &incarnations) else {
                    continue;
                };
                let bytes = blob.shape(chunk).map_or(0, cairn_types::frame::ChunkShape::stored_length);
                self.context.throttle(bytes).await;
                if self.context.should_stop() {
                    return;
                }
                match copy::read_stored(&self.replicator.zones, zone, replica, blob, ordinal, chunk).await {
                    Ok(_) => {
                        self.context.advance(COPIES_GOOD, 1);
                        self.context.add(BYTES_SCRUBBED, bytes);
                    }
                    Err(CopyError::Corrupt(_)) => {
                        let (incarnation, locator) = (replica.incarnation, replica.locator.clone());
                        let report = CorruptionReport { id: blob.chunk_id(ordinal), zone, incarnation, locator };
                        // The page may be minutes old. The repair job also checks again.
                        if self.replicator.report_corruption_unless_moved(report).await {
                            self.context.advance(COPIES_CORRUPT, 1);
                        }
                    }
                    Err(error) => {
                        self.context.advance(COPIES_SKIPPED, 1);
                        // An unreadable record is not the zone's fault, so a retry would not help.
                        if matches!(error, CopyError::Unavailable(_)) {
                            self.skipped.skip(zone, before, blob.id);
                        }
                    }
                }
            }
        }
    }
}
