//! Periodically reads all data, to find silent corruption while the other copies are still good (B1).
//!
//! The scrub scans all blobs and verifies each chunk's stored frames in each zone, at the rate that keeps its period. It reports
//! corrupt copies to the repair job. Copies in an unavailable zone are checked soon after the zone returns, without waiting for
//! the next scan.
//!
//! All gateways share a scan through its [`plan`] in the catalog. Each claims about a minute of work at a time, in its own zone
//! and in the zones that have no gateway. A scan therefore survives restarts. The list of skipped copies is not saved, and those
//! copies then wait for the next scan. An offline zone must not hold up the scan of the other two.

mod plan;
mod skipped;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use cairn_jobs::{Context, Counter, Job, RateLimiter, RateUnit, Registration, Round};
use cairn_types::frame::ChunkShape;
use cairn_types::ids::ZONE_COUNT;
use cairn_types::{BlobId, SessionId, ZoneIndex};
use futures::future::BoxFuture;
use futures::{StreamExt as _, TryFutureExt as _, stream};
use parking_lot::Mutex;

use crate::catalog_port::{Blob, PortResult, ZoneSet};
use crate::data_path::copy::{self, CopyError};
use crate::jobs::corruption_queue::CorruptionReport;
use crate::replicator::{Replicator, ReportOutcome};
pub use plan::RATE_MIN;
use plan::{Claim, PLAN_NOTE, ScrubScan};
use skipped::{BlobRange, Skipped};

/// Limits and timing of the scrub.
#[derive(Debug, Clone)]
pub struct ScrubConfig {
    /// The time in which every copy should be read once, including the pause.
    pub period: Duration,
    /// A fixed rate in stored bytes, for all zones and gateways together. By default the rate follows from the period.
    pub bytes_per_second: Option<u64>,
    /// Blobs per page.
    pub page: usize,
    /// The delay between scans.
    pub pause: Duration,
}

impl Default for ScrubConfig {
    fn default() -> Self {
        Self { period: Duration::from_hours(30 * 24), bytes_per_second: None, page: 256, pause: Duration::from_hours(24) }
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
/// Copies that could not be checked. They are checked when their zone or the catalog returns.
pub const COPIES_SKIPPED: Counter = Counter("copies_skipped");
/// Stored bytes that were read.
pub const BYTES_SCRUBBED: Counter = Counter("bytes_scrubbed");
/// The configured period.
pub const SCRUB_PERIOD_SECONDS: Counter = Counter("scrub_period_seconds");
/// The expected time from the start of one scan to the start of the next.
pub const SCRUB_ESTIMATE_SECONDS: Counter = Counter("scrub_estimate_seconds");

/// How long the first scan waits for zones that are still opening.
const OPENING_MAX: Duration = Duration::from_secs(60);
/// The polling interval during that wait.
const OPENING_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The interval of checks for other gateways' claims, and for the return of a zone whose copies were skipped.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// The work of one claim, which a crash repeats.
const CLAIM_SECONDS: u64 = 60;
/// The most blobs in a claim, whose records are held in memory.
const CLAIM_BLOBS_MAX: usize = 4_096;
/// How long the size of the zones is cached.
const SIZE_AGE_MAX: Duration = Duration::from_secs(60);
/// The rate that one read at a time is expected to reach, even with small chunks.
const RATE_PER_READ: u64 = 8 << 20;
/// The most concurrent reads. Each holds up to 1 MiB in memory.
const READS_MAX: usize = 32;

/// The scrub job, which continues the saved scan.
pub fn job(replicator: &Arc<Replicator>, config: ScrubConfig) -> Registration {
    let replicator = Arc::clone(replicator);
    let rate = config.rate(0);
    let configured = config.bytes_per_second;
    let registration = Registration::new("scrub", POLL_INTERVAL, move |context| Scrub {
        context,
        replicator: Arc::clone(&replicator),
        config: config.clone(),
        has_waited: false,
        has_scanned: false,
        next_scan: None,
        done: None,
        stored_bytes: None,
        rate,
        total_rate: rate,
        limiter: Mutex::new(RateLimiter::new(rate, rate)),
        skipped: Skipped::default(),
    });
    registration.lease("scrub").adjustable(RateUnit::Bytes, configured).progress(BLOBS_CHECKED).pausable()
}

struct Scrub {
    context: Arc<Context>,
    replicator: Arc<Replicator>,
    config: ScrubConfig,
    /// Whether the job has waited for the zones to open.
    has_waited: bool,
    /// Whether it has taken part in a scan.
    has_scanned: bool,
    /// When the next scan starts, if the job is between scans.
    next_scan: Option<Duration>,
    /// A claim that this gateway has scrubbed, and that is still in the plan.
    done: Option<Claim>,
    /// The stored bytes of all zones, and when they were counted.
    stored_bytes: Option<(u64, Duration)>,
    /// This gateway's bytes per second, when it took its claim.
    rate: u64,
    /// Those of all gateways at that time.
    total_rate: u64,
    limiter: Mutex<RateLimiter>,
    skipped: Skipped,
}

/// A copy or shard of one of several consecutive blobs.
#[derive(Clone, Copy)]
struct CopyToScrub {
    /// Its blob's index among them.
    index: usize,
    /// The blob that precedes it.
    before: Option<BlobId>,
    ordinal: u32,
    zone: ZoneIndex,
}

impl Job for Scrub {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            if !self.has_waited && self.context.unless_stopped(self.wait_for_zones()).await.is_none() {
                return Ok(false);
            }
            self.has_waited = true;
            if self.scrub_skipped().await? {
                return Ok(true);
            }
            self.next_scan.take_if(|due| *due <= self.replicator.zones.now());
            if self.next_scan.is_some() {
                return Ok(false);
            }
            // The lease only selects the gateway whose status administrators see.
            self.context.has_lease().await?;
            Ok(self.scrub_next_claim().await?)
        })
    }

    fn wait_for_work(&mut self) -> BoxFuture<'_, ()> {
        let delay = self.next_scan.map_or(POLL_INTERVAL, |due| due.saturating_sub(self.replicator.zones.now()));
        Box::pin(tokio::time::sleep(delay))
    }
}

impl Scrub {
    fn current_config(&self) -> ScrubConfig {
        ScrubConfig { bytes_per_second: self.context.assigned_rate().or(self.config.bytes_per_second), ..self.config }
    }

    /// This gateway's share of the rate, which an administrator may have changed during the claim.
    fn current_rate(&self) -> u64 {
        let total = self.current_config().rate(self.stored_bytes.map_or(0, |(bytes, _)| bytes));
        (u128::from(total) * u128::from(self.rate) / u128::from(self.total_rate)) as u64
    }

    /// Waits for the zones to open, which happens after this job has started. A scan before that would skip every copy, and the
    /// next scan is a day later.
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
        let online: ZoneSet = ZoneIndex::ALL.into_iter().filter(|zone| zones.incarnation(*zone).is_some()).collect();
        let Some((zone, range)) = self.skipped.due(online, zones.now()) else {
            return Ok(false);
        };
        self.replicator.refresh_incarnations().await?;
        let page = self.replicator.catalog.blobs(range.after, self.config.page).await?;
        let mut position = range.after;
        for blob in page.blobs.iter().take_while(|blob| blob.id <= range.last) {
            self.scrub_blobs(std::slice::from_ref(blob), position, ZoneSet::EMPTY.with(zone)).await;
            if self.context.should_stop() {
                return Ok(true);
            }
            position = Some(blob.id);
            if self.skipped.is_skipped_again(zone) {
                break;
            }
        }
        let reached_last_blob = page.next.is_none() && position == page.blobs.last().map(|blob| blob.id);
        let has_advanced = position > range.after;
        let has_rest = has_advanced && !reached_last_blob && position < Some(range.last);
        let rest = if has_rest { Some(BlobRange { after: position, ..range }) } else { None };
        self.skipped.scanned(zone, rest, zones.now(), self.config.pause);
        Ok(true)
    }

    /// In one commit, gives up the last claim and takes the next. Then scrubs it. Returns whether more work is ready.
    async fn scrub_next_claim(&mut self) -> PortResult<bool> {
        let catalog = Arc::clone(&self.replicator.catalog);
        let Some(session) = self.replicator.session().map(|session| session.id()) else { return Ok(false) };
        self.replicator.refresh_incarnations().await?;
        let stored_bytes = self.stored_bytes().await;
        let ((revision, saved), now) = futures::try_join!(PLAN_NOTE.load(catalog.notes()).err_into(), catalog.time())?;
        let saved = saved.unwrap_or_default();
        self.context.set(SCRUB_PERIOD_SECONDS, self.config.period.as_secs());
        self.context.set(SCRUB_ESTIMATE_SECONDS, saved.estimate(now, &self.current_config(), stored_bytes).as_secs());
        let mut plan = saved.clone();
        if plan.scan.is_none() {
            // The only gateway of a store scans after each start, because its disks may have been changed.
            let delay = plan.delay(now, self.config.pause);
            if !delay.is_zero() && (self.has_scanned || catalog.is_shared()) {
                self.next_scan = Some(self.replicator.zones.now() + delay);
                return Ok(false);
            }
            let last_session = catalog.newest_session().await?;
            plan.scan = Some(ScrubScan::new(now, last_session, stored_bytes));
        }
        let Some(scan) = &mut plan.scan else { return Ok(false) };
        // Match the finished claim by its zones and range, not by its session. If this gateway has rotated its session, another
        // gateway may have taken the claim meanwhile.
        if let Some(done) = self.done {
            scan.claims.retain(|claim| claim.zones() != done.zones() || claim.range != done.range);
        }
        let members = self.context.members().await?;
        self.total_rate = self.current_config().rate(stored_bytes);
        // Each zone gets a third of the rate, which the gateways that work on it divide.
        let share = |zone| self.total_rate / members.count_in(zone);
        self.rate = members.own_zones().iter().map(share).sum::<u64>() / ZONE_COUNT as u64;
        let claimed = self.claim(scan, session, members.own_zones()).await?;
        let has_more = scan.next(members.own_zones()).is_some();
        let is_finished = plan.finish(now);
        if plan != saved && !PLAN_NOTE.save(catalog.notes(), revision, &plan).await? {
            return Ok(true);
        }
        self.done = None;
        self.has_scanned = true;
        self.context.advance(SCRUB_SCANS, is_finished.into());
        let Some((claim, blobs)) = claimed else { return Ok(has_more) };
        self.scrub_blobs(&blobs, claim.range.after, claim.zones()).await;
        if !self.context.should_stop() {
            self.context.advance(BLOBS_CHECKED, blobs.len() as u64);
            self.done = Some(claim);
        }
        Ok(true)
    }

    /// The last known size of all zones together. Every zone counts as being as large as the largest one that responds.
    async fn stored_bytes(&mut self) -> u64 {
        let zones = &self.replicator.zones;
        if self.stored_bytes.is_none_or(|(_, at)| zones.now() >= at + SIZE_AGE_MAX) {
            let counted = zones.largest_size().await.map(|bytes| bytes.saturating_mul(ZONE_COUNT as u64));
            let last_known = self.stored_bytes.map(|(bytes, _)| bytes);
            if let Some(bytes) = counted.or(last_known) {
                self.stored_bytes = Some((bytes, zones.now()));
            }
        }
        self.stored_bytes.map_or(0, |(bytes, _)| bytes)
    }

    /// Takes a claim that no gateway is working on, or else a new one. Returns it with its blobs.
    async fn claim(
        &self,
        scan: &mut ScrubScan,
        session: SessionId,
        zones: ZoneSet,
    ) -> PortResult<Option<(Claim, Vec<Arc<Blob>>)>> {
        let catalog = &self.replicator.catalog;
        let others: Vec<SessionId> = if catalog.is_shared() && !scan.claims.is_empty() {
            catalog.sessions().await?.open_ids().collect()
        } else {
            Vec::new()
        };
        let is_abandoned = |claim: &Claim| claim.session == session || !others.contains(&claim.session);
        if let Some(claim) = scan.claims.iter_mut().find(|claim| is_abandoned(claim) && claim.zones().intersects(zones)) {
            claim.session = session;
            let (blobs, _) = self.blobs_while(claim.range.after, |blob| blob.id <= claim.range.last).await?;
            return Ok(Some((*claim, blobs)));
        }
        let Some((zones, after)) = scan.next(zones) else { return Ok(None) };
        let mut bytes = 0;
        let mut count = 0;
        let mut reached_later_session = false;
        let add_if_it_fits = |blob: &Blob| {
            reached_later_session = blob.id.session > scan.last_session;
            let is_full = count >= CLAIM_BLOBS_MAX || bytes > self.rate.saturating_mul(CLAIM_SECONDS);
            if reached_later_session || is_full {
                return false;
            }
            bytes += stored_bytes_in(blob, zones);
            count += 1;
            true
        };
        let (blobs, reached_last_blob) = self.blobs_while(after, add_if_it_fits).await?;
        let last = blobs.last().map(|blob| blob.id);
        let is_end = reached_last_blob || reached_later_session;
        let Some(claim) = scan.claim(session, zones, after, last, is_end, bytes) else { return Ok(None) };
        Ok(Some((claim, blobs)))
    }

    /// The blobs after a position, up to the first that is not `wanted`. Also returns whether there is no such blob.
    async fn blobs_while(
        &self,
        mut after: Option<BlobId>,
        mut wanted: impl FnMut(&Blob) -> bool,
    ) -> PortResult<(Vec<Arc<Blob>>, bool)> {
        let mut blobs = Vec::new();
        loop {
            let page = self.replicator.catalog.blobs(after, self.config.page).await?;
            for blob in page.blobs {
                if !wanted(&blob) {
                    return Ok((blobs, false));
                }
                blobs.push(blob);
            }
            if page.next.is_none() {
                return Ok((blobs, true));
            }
            after = page.next;
        }
    }

    /// Scrubs the copies of consecutive blobs in these zones. `before` is the blob that precedes them.
    async fn scrub_blobs(&mut self, blobs: &[Arc<Blob>], mut before: Option<BlobId>, among: ZoneSet) {
        let mut copies = Vec::new();
        for (index, blob) in blobs.iter().enumerate() {
            for (ordinal, _) in blob.numbered_chunks() {
                copies.extend(among.iter().map(|zone| CopyToScrub { index, before, ordinal, zone }));
            }
            before = Some(blob.id);
        }
        let job = &*self;
        let scrub = |copy: CopyToScrub| async move { (copy, job.scrub_copy(&blobs[copy.index], copy.ordinal, copy.zone).await) };
        let reads = usize::try_from(self.rate / RATE_PER_READ).unwrap_or(READS_MAX).clamp(1, READS_MAX);
        let results: Vec<_> = stream::iter(copies).map(scrub).buffer_unordered(reads).collect().await;
        for (copy, is_done) in results {
            if !is_done {
                self.skipped.skip(copy.zone, copy.before, blobs[copy.index].id);
            }
        }
    }

    /// Scrubs a chunk's copy in one zone. Returns `false` if it should be read again when the zone or the catalog is back.
    async fn scrub_copy(&self, blob: &Blob, ordinal: u32, zone: ZoneIndex) -> bool {
        let zones = &self.replicator.zones;
        if self.context.should_stop() {
            return true;
        }
        let Some(chunk) = blob.chunk(ordinal) else { return true };
        let Some(replica) = chunk.replica(zone, &self.replicator.incarnations()) else { return true };
        let bytes = blob.shape(chunk).map_or(0, ChunkShape::stored_length);
        self.limiter.lock().set_rate(self.current_rate());
        let delay = self.limiter.lock().take(zones.now(), bytes);
        self.context.sleep(delay).await;
        if self.context.should_stop() {
            return true;
        }
        match copy::verify_stored(zones, zone, replica, blob, ordinal, chunk).await {
            Ok(()) => {
                self.context.advance(COPIES_GOOD, 1);
                self.context.add(BYTES_SCRUBBED, bytes);
            }
            Err(CopyError::Corrupt(_)) => {
                let incarnation = replica.incarnation;
                let locator = replica.locator.clone();
                let report = CorruptionReport { id: blob.chunk_id(ordinal), zone, incarnation, locator };
                // The record may be minutes old. The repair job also checks again.
                match self.replicator.report_corruption_unless_moved(report).await {
                    ReportOutcome::Reported => self.context.advance(COPIES_CORRUPT, 1),
                    ReportOutcome::Moved => {}
                    ReportOutcome::CatalogUnavailable => {
                        self.context.advance(COPIES_SKIPPED, 1);
                        return false;
                    }
                }
            }
            Err(error) => {
                self.context.advance(COPIES_SKIPPED, 1);
                // An unreadable record is not the zone's fault, so a retry would not help.
                return !matches!(error, CopyError::Unavailable(_));
            }
        }
        true
    }
}

/// The data bytes of a blob's copies or shards in some zones.
fn stored_bytes_in(blob: &Blob, zones: ZoneSet) -> u64 {
    let length: u64 = blob.numbered_chunks().map(|(_, stored)| u64::from(stored.data_length)).sum();
    let zones_per_piece = if blob.content.shards.is_empty() { 1 } else { ZONE_COUNT as u64 };
    length * zones.len() as u64 / zones_per_piece
}
