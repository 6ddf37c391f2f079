//! A one-time check of everything: reads and verifies each copy of each chunk in each zone (B1), and checks that each copy that a
//! zone lists is referenced (S3).
//!
//! Clients write and delete during the audit, so an anomaly may only be a concurrent change: a deleted blob, a moved chunk, or a
//! straggler that is not registered yet. The audit therefore records anomalies and rechecks them after in-flight changes have
//! finished. It reports only those that remain.
//!
//! An [`Audit`] covers one part of the store, and its findings are added to those of the other parts. Like any reader, it reports
//! corrupt copies to the repair worker. It also compares the intact copies of a chunk with each other (`variants`). Memory is
//! bounded: beyond the limit, chunks are counted by the result of their first check.

mod variants;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_jobs::RateLimiter;
use cairn_types::records::ChunkRecord;
use cairn_types::{BlobId, ChunkId, Incarnation, SessionId, ZoneIndex};
use cairn_zone::{Found, ZoneError};
use futures::stream::{self, StreamExt};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use self::variants::Comparison;
pub use self::variants::{ChunkData, Variant, Variants};
use crate::catalog_port::{Blob, Layout, PerZone, PortResult, Replica, SessionView};
use crate::data_path::copy::CopyError;
use crate::data_path::read::ReadError;
use crate::replicator::{Replicator, ReportOutcome};

/// Limits and timing of an audit.
#[derive(Debug, Clone)]
pub struct AuditConfig {
    /// The initial read rate limit in stored bytes, for all zones together.
    pub bytes_per_second: u64,
    /// The number of objects and chunks that are checked concurrently, which hides the latency of remote zones.
    pub at_once: usize,
    /// Blobs per catalog page.
    pub page: usize,
    /// Copies per page of a zone's listing.
    pub listed_page: usize,
    /// The delay between pages of a zone's or a bucket's listing.
    pub listed_pause: Duration,
    /// The delay before anomalies are rechecked. It must exceed both the time to register an in-flight copy and the time that
    /// compaction keeps an old copy.
    pub settle: Duration,
    /// The maximum number of recorded anomalies of each kind.
    pub anomalies_max: usize,
    /// The maximum number of attempts for a request to the catalog or a zone.
    pub attempts: u32,
    /// The delay between attempts.
    pub retry_pause: Duration,
}

impl Default for AuditConfig {
    fn default() -> Self {
        Self {
            bytes_per_second: 64 * 1024 * 1024,
            at_once: 8,
            page: 64,
            listed_page: 1_000,
            listed_pause: Duration::from_millis(10),
            settle: Duration::from_secs(60),
            anomalies_max: 65_536,
            attempts: 10,
            retry_pause: Duration::from_secs(1),
        }
    }
}

/// The results for one zone.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZoneFindings {
    /// Copies that passed verification.
    pub good: u64,
    /// Their stored bytes.
    pub good_bytes: u64,
    /// Chunks without a copy in this zone.
    pub absent: u64,
    /// Referenced copies that are missing or fail verification.
    pub damaged: u64,
    /// Copies that were corrupt at the first check and had been replaced by the recheck.
    pub replaced: u64,
    /// Copies that could not be read because the zone did not respond.
    pub unread: u64,
    /// Copies that the zone lists, or `None` if the listing is incomplete.
    pub listed: Option<u64>,
    /// Their stored bytes.
    pub listed_bytes: u64,
    /// Unreferenced copies of open sessions. They will be registered soon, or collected after the session closes.
    pub waiting: u64,
    /// Their stored bytes.
    pub waiting_bytes: u64,
    /// Unreferenced copies of closed sessions: garbage that should have been collected.
    pub left_over: u64,
    /// Their stored bytes.
    pub left_over_bytes: u64,
}

/// The results of an audit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditFindings {
    /// Referenced blobs.
    pub blobs: u64,
    /// Their chunks.
    pub chunks: u64,
    /// Chunks without a good copy in any reachable zone.
    pub without_copy: u64,
    /// The results for each zone.
    pub zones: PerZone<ZoneFindings>,
    /// Whether unreferenced copies could not be counted. A catalog that awaits review reports every copy as referenced (P5).
    pub awaits_review: bool,
    /// The first problems that were found.
    pub wrong: Vec<Problem>,
}

/// A problem that the audit found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// The affected zone, if the problem is limited to one.
    pub zone: Option<ZoneIndex>,
    /// A description for the administrator.
    pub words: String,
}

/// Why a chunk has no copy that is known to be good.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Loss {
    /// Its intact copies or shards differ. Only a version that needs the chunk can show which are right (B13).
    Differing,
    /// A zone that may have a good copy did not respond.
    Unreachable,
    /// Every copy is corrupt or missing.
    Corrupt,
}

/// The blobs after `after`, up to and including `last`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blobs {
    after: Option<BlobId>,
    last: BlobId,
}

impl Blobs {
    /// The blobs of all sessions in this view. Later ones are left out, because clients may write faster than the audit reads.
    #[must_use]
    pub fn all(view: &SessionView) -> Self {
        let session = if view.awaits_review() { SessionId(u64::MAX) } else { view.newest };
        Self { after: None, last: BlobId { session, counter: u64::MAX } }
    }
}

/// The progress of a zone's listing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    zone: ZoneIndex,
    /// The incarnation that is being listed, with its engine's cursor.
    from: Option<(Incarnation, Vec<u8>)>,
    copies: u64,
    bytes: u64,
}

impl Listing {
    /// A listing that has not started.
    #[must_use]
    pub fn of(zone: ZoneIndex) -> Self {
        Self { zone, from: None, copies: 0, bytes: 0 }
    }
}

/// The maximum length of [`AuditFindings::wrong`].
pub const WRONG_MAX: usize = 100;
/// The most blobs in the first result of [`Audit::split`].
const PART_BLOBS_MAX: usize = 4_096;

impl AuditFindings {
    /// Whether every chunk has a good copy in all three zones.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.without_copy == 0 && self.zones.iter().all(|zone| zone.absent + zone.damaged + zone.unread == 0)
    }

    /// Adds the findings of another part of the store.
    pub fn add(&mut self, part: &Self) {
        self.blobs += part.blobs;
        self.chunks += part.chunks;
        self.without_copy += part.without_copy;
        self.awaits_review |= part.awaits_review;
        self.wrong.extend(part.wrong.iter().take(WRONG_MAX.saturating_sub(self.wrong.len())).cloned());
        for (zone, part) in self.zones.iter_mut().zip(&part.zones) {
            zone.good += part.good;
            zone.good_bytes += part.good_bytes;
            zone.absent += part.absent;
            zone.damaged += part.damaged;
            zone.replaced += part.replaced;
            zone.unread += part.unread;
            // Only the part that ends a listing has its totals.
            zone.listed = zone.listed.or(part.listed);
            zone.listed_bytes += part.listed_bytes;
            zone.waiting += part.waiting;
            zone.waiting_bytes += part.waiting_bytes;
            zone.left_over += part.left_over;
            zone.left_over_bytes += part.left_over_bytes;
        }
    }

    fn report(&mut self, zone: Option<ZoneIndex>, words: String) {
        if self.wrong.len() < WRONG_MAX {
            self.wrong.push(Problem { zone, words });
        }
    }
}

/// The result of checking one copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CopyCheck {
    Good,
    /// It is intact in the retired contents of its zone. It counts as absent, but keeps the chunk readable (B2).
    Retired,
    Absent,
    Corrupt,
    Unread,
}

/// The result of checking one slot of a chunk.
#[derive(Clone, Copy)]
struct CheckedSlot {
    zone: ZoneIndex,
    state: CopyCheck,
    /// 0 unless the copy is good.
    stored_bytes: u64,
}

/// The results of checking each copy or shard of a chunk.
struct Checked {
    layout: Layout,
    slots: Vec<CheckedSlot>,
    /// The copies that were good, by their position in `slots`.
    verified: Vec<(usize, Replica)>,
    /// Whether too few copies or shards are intact, and their good frames still give the chunk (B11).
    is_combined: bool,
    /// The digest that each slot must have to agree with the first intact ones. Empty if too few were intact.
    expected: Vec<u128>,
    /// Whether an intact copy or shard has another digest.
    differs: bool,
}

/// A copy that was unreferenced when it was listed.
struct Unreferenced {
    zone: ZoneIndex,
    found: Found,
    replica: Replica,
}

/// The checks of one part of the store, and their findings.
pub struct Audit {
    replicator: Arc<Replicator>,
    config: AuditConfig,
    limiter: Arc<Mutex<RateLimiter>>,
    findings: Mutex<AuditFindings>,
    /// Chunks that failed the first check in some zone, with its results.
    anomalies: Mutex<BTreeMap<ChunkId, Checked>>,
    unreferenced: Mutex<Vec<Unreferenced>>,
    lost: Mutex<BTreeMap<ChunkId, Loss>>,
}

impl Audit {
    /// Creates an audit that has not started.
    #[must_use]
    pub fn new(replicator: Arc<Replicator>, config: AuditConfig) -> Self {
        let limiter = Arc::new(Mutex::new(RateLimiter::new(config.bytes_per_second, config.bytes_per_second)));
        Self {
            replicator,
            config,
            limiter,
            findings: Mutex::default(),
            anomalies: Mutex::default(),
            unreferenced: Mutex::default(),
            lost: Mutex::default(),
        }
    }

    /// Creates the audit of another part, which shares the rate limit of this one.
    #[must_use]
    pub fn next_part(&self) -> Self {
        Self { limiter: Arc::clone(&self.limiter), ..Self::new(Arc::clone(&self.replicator), self.config.clone()) }
    }

    /// Changes the rate limit of all parts.
    pub fn set_rate(&self, bytes_per_second: u64) {
        self.limiter.lock().set_rate(bytes_per_second);
    }

    /// The results so far.
    #[must_use]
    pub fn findings(&self) -> AuditFindings {
        self.findings.lock().clone()
    }

    /// The chunks that have no good copy or whose copies differ, at most [`AuditConfig::anomalies_max`].
    #[must_use]
    pub fn lost_chunks(&self) -> BTreeMap<ChunkId, Loss> {
        self.lost.lock().clone()
    }

    /// The number of anomalies that await the recheck.
    #[must_use]
    pub fn anomalies(&self) -> usize {
        self.anomalies.lock().len() + self.unreferenced.lock().len()
    }

    /// Sends a request to the catalog, with a limited number of retries.
    async fn with_retries<T, F: Future<Output = PortResult<T>>>(&self, request: impl Fn() -> F) -> PortResult<T> {
        let mut attempts = 1;
        loop {
            match request().await {
                Err(error) if attempts >= self.config.attempts => return Err(error),
                Err(_) => tokio::time::sleep(self.config.retry_pause).await,
                response => return response,
            }
            attempts += 1;
        }
    }

    // -- referenced copies
    // ---------------------------------------------------------------------------------------------------------

    /// Returns the next page of a range, and the rest of the range.
    async fn page(&self, range: Blobs) -> PortResult<(Vec<Arc<Blob>>, Option<Blobs>)> {
        let mut page = self.with_retries(|| self.replicator.catalog.blobs(range.after, self.config.page)).await?;
        let rest = match page.blobs.last() {
            Some(blob) if page.next.is_some() && blob.id < range.last => Some(Blobs { after: Some(blob.id), ..range }),
            _ => None,
        };
        page.blobs.retain(|blob| blob.id <= range.last);
        Ok((page.blobs, rest))
    }

    /// Divides a range in two, so that the first part has about `bytes` stored bytes. Returns `None` if the whole range fits into
    /// one part.
    pub async fn split(&self, range: Blobs, bytes: u64) -> PortResult<Option<(Blobs, Blobs)>> {
        let mut rest = Some(range);
        let mut first_blobs = 0;
        let mut first_bytes = 0;
        let mut last = None;
        let stored_bytes = |chunk: &ChunkRecord| u64::from(chunk.data_length) * chunk.replicas.iter().flatten().count() as u64;
        while let Some(unread) = rest {
            let (blobs, after_page) = self.page(unread).await?;
            for blob in blobs {
                let is_full = first_bytes >= bytes || first_blobs >= PART_BLOBS_MAX;
                if is_full && let Some(last) = last {
                    let first = Blobs { after: range.after, last };
                    let second = Blobs { after: Some(last), last: range.last };
                    return Ok(Some((first, second)));
                }
                first_bytes += blob.numbered_chunks().map(|(_, chunk)| stored_bytes(chunk)).sum::<u64>();
                first_blobs += 1;
                last = Some(blob.id);
            }
            rest = after_page;
        }
        Ok(None)
    }

    /// Reads and verifies every copy that these blobs reference, apart from the lost chunks that nothing needs (B15).
    pub async fn read_copies(&self, range: Blobs) -> PortResult<()> {
        let mut unneeded = self.with_retries(|| self.replicator.losses()).await?;
        unneeded.retain(|_, loss| *loss == crate::losses::KnownLoss::Unneeded);
        let mut rest = Some(range);
        while let Some(range) = rest {
            self.with_retries(|| self.replicator.refresh_incarnations()).await?;
            let blobs;
            (blobs, rest) = self.page(range).await?;
            let chunks = blobs.iter().flat_map(|blob| blob.content.ordinals().map(move |ordinal| (blob, ordinal)));
            let chunks: Vec<_> = chunks.filter(|(blob, ordinal)| !unneeded.contains_key(&blob.chunk_id(*ordinal))).collect();
            let checks = stream::iter(chunks).for_each_concurrent(self.config.at_once, |(blob, ordinal)| async move {
                self.read_copies_of(blob, ordinal).await;
            });
            checks.await;
            self.findings.lock().blobs += blobs.len() as u64;
        }
        Ok(())
    }

    /// Reads, verifies and compares the copies of one chunk.
    pub async fn read_copies_of(&self, blob: &Blob, ordinal: u32) {
        self.findings.lock().chunks += 1;
        let id = blob.chunk_id(ordinal);
        let first = self.check(blob, ordinal, None).await;
        if first.slots.iter().any(|slot| slot.state != CopyCheck::Good) {
            let mut anomalies = self.anomalies.lock();
            if anomalies.len() < self.config.anomalies_max {
                anomalies.insert(id, first);
                return;
            }
        }
        self.count(id, &first, &first);
    }

    /// Checks each copy or shard of a chunk. Those that were good in the `first` check are not read again, because a rebuild
    /// would otherwise double the audit's work.
    async fn check(&self, blob: &Blob, chunk: u32, first: Option<&Checked>) -> Checked {
        let layout = blob.content.layout;
        let absent = |(_, zone)| CheckedSlot { zone, state: CopyCheck::Absent, stored_bytes: 0 };
        let mut slots: Vec<_> = layout.slots(chunk).into_iter().map(absent).collect();
        let mut verified = Vec::new();
        let mut comparison = Comparison::new(layout);
        let first = first.filter(|first| first.layout == layout && !first.expected.is_empty());
        for (index, (ordinal, zone)) in layout.slots(chunk).into_iter().enumerate() {
            let Some(record) = blob.chunk(ordinal) else { continue };
            let replica = blob.content.replica(ordinal, zone).filter(|replica| self.replicator.is_source(zone, replica));
            let Some(replica) = replica else { continue };
            let is_retired = self.replicator.is_retired(zone, replica);
            let bytes = blob.shape(record).map_or(0, cairn_types::frame::ChunkShape::stored_length);
            let was_verified = first.is_some_and(|first| first.verified.iter().any(|(at, good)| *at == index && good == replica));
            if was_verified && !is_retired {
                slots[index] = CheckedSlot { zone, state: CopyCheck::Good, stored_bytes: bytes };
                continue;
            }
            self.throttle(bytes).await;
            let read = comparison.read(&self.replicator.zones, blob, index, ordinal, zone, replica).await;
            let state = match read {
                Ok(()) if is_retired => CopyCheck::Retired,
                Ok(()) => {
                    verified.push((index, replica.clone()));
                    CopyCheck::Good
                }
                Err(error) => self.classify_failure(blob, ordinal, zone, replica, error).await,
            };
            slots[index] = CheckedSlot { zone, state, stored_bytes: if state == CopyCheck::Good { bytes } else { 0 } };
        }
        let expected = match first {
            Some(first) => first.expected.clone(),
            None => comparison.first_expected(),
        };
        let differs = first.is_some_and(|first| first.differs) || comparison.differs_from(&expected);
        drop(comparison);
        let count = |state| slots.iter().filter(|slot| slot.state == state).count();
        let is_combined = count(CopyCheck::Good) + count(CopyCheck::Retired) < layout.needed()
            && count(CopyCheck::Corrupt) > 0
            && self.replicator.combine_frames(blob, chunk, blob.whole(chunk), ReadError::Unavailable).await.is_ok();
        Checked { layout, slots, verified, is_combined, expected, differs }
    }

    /// The state of a copy whose read has failed. A corrupt one is reported for repair.
    async fn classify_failure(
        &self,
        blob: &Blob,
        ordinal: u32,
        zone: ZoneIndex,
        replica: &Replica,
        error: CopyError,
    ) -> CopyCheck {
        match error {
            CopyError::Unavailable(_) => CopyCheck::Unread,
            CopyError::Record(_) => CopyCheck::Corrupt,
            CopyError::Corrupt(_) => {
                match self.replicator.report_corruption_unless_moved(blob.report(ordinal, zone, replica)).await {
                    // Without a newer record, the one that the audit has read decides.
                    ReportOutcome::Reported | ReportOutcome::CatalogUnavailable => CopyCheck::Corrupt,
                    ReportOutcome::Moved => CopyCheck::Absent,
                }
            }
        }
    }

    /// Waits until the rate limit allows a read of this many bytes.
    async fn throttle(&self, bytes: u64) {
        let pause = self.limiter.lock().take(self.replicator.zones.now(), bytes);
        tokio::time::sleep(pause).await;
    }

    /// Adds a chunk's final results to the findings. `first` holds the results of its first check.
    fn count(&self, id: ChunkId, first: &Checked, checks: &Checked) {
        let mut findings = self.findings.lock();
        let is_coded = checks.layout == Layout::ErasureCoded;
        for (index, &CheckedSlot { zone, state, stored_bytes }) in checks.slots.iter().enumerate() {
            let Some(of_zone) = findings.zones.get_mut(zone.get()) else { continue };
            let words = match state {
                CopyCheck::Good => {
                    of_zone.good += 1;
                    of_zone.good_bytes += stored_bytes;
                    let was_corrupt =
                        first.slots.get(index).is_some_and(|slot| slot.zone == zone && slot.state == CopyCheck::Corrupt);
                    of_zone.replaced += u64::from(was_corrupt);
                    continue;
                }
                CopyCheck::Absent => {
                    of_zone.absent += 1;
                    if is_coded { "lacks a shard in this zone" } else { "has no copy in this zone" }
                }
                CopyCheck::Retired => {
                    of_zone.absent += 1;
                    "is only in this zone's retired contents, and awaits repair"
                }
                CopyCheck::Corrupt => {
                    of_zone.damaged += 1;
                    if is_coded { "has a corrupt shard in this zone" } else { "is corrupt in this zone" }
                }
                CopyCheck::Unread => {
                    of_zone.unread += 1;
                    "could not be read: the zone does not respond"
                }
            };
            findings.report(Some(zone), format!("chunk {} {words}", chunk_name(id)));
        }
        let count = |state| checks.slots.iter().filter(|slot| slot.state == state).count();
        let readable = count(CopyCheck::Good) + count(CopyCheck::Retired);
        if readable < checks.layout.needed() && !checks.is_combined {
            findings.without_copy += 1;
            let mut lost = self.lost.lock();
            if lost.len() < self.config.anomalies_max {
                let is_unreachable = readable + count(CopyCheck::Unread) >= checks.layout.needed();
                lost.insert(id, if is_unreachable { Loss::Unreachable } else { Loss::Corrupt });
            }
            findings.report(None, format!("chunk {} has NO GOOD COPY in any reachable zone", chunk_name(id)));
        } else if checks.differs {
            let mut lost = self.lost.lock();
            if lost.len() < self.config.anomalies_max {
                lost.insert(id, Loss::Differing);
            }
        }
    }

    // -- listed copies
    // -------------------------------------------------------------------------------------------------------------

    /// Continues a listing until about `deadline`, and checks that the copies are referenced. Returns the rest of the listing.
    /// If a listing ends early, [`ZoneFindings::listed`] stays `None`.
    pub async fn list_zone(&self, mut listing: Listing, deadline: Instant) -> PortResult<Option<Listing>> {
        let zones = &self.replicator.zones;
        let zone = listing.zone;
        let Some(incarnation) = listing.from.as_ref().map(|(of, _)| *of).or_else(|| zones.incarnation(zone)) else {
            return Ok(None);
        };
        let mut attempts = 1;
        let mut view = self.with_retries(|| self.replicator.catalog.sessions()).await?;
        loop {
            let from = listing.from.as_ref().map(|(_, cursor)| Bytes::copy_from_slice(cursor));
            let page = match zones.enumerate(zone, SessionId(0), from, self.config.listed_page).await {
                Ok(page) if zones.incarnation(zone) == Some(incarnation) => page,
                Err(ZoneError::Offline(_) | ZoneError::VolumeUnavailable(_)) if attempts < self.config.attempts => {
                    attempts += 1;
                    tokio::time::sleep(self.config.retry_pause).await;
                    continue;
                }
                Ok(_) => return Ok(None),
                Err(error) => {
                    self.findings.lock().report(Some(zone), format!("cannot list the zone's copies: {error}"));
                    return Ok(None);
                }
            };
            attempts = 1;
            listing.copies += page.found.len() as u64;
            listing.bytes += page.found.iter().map(|found| found.length).sum::<u64>();
            if !page.found.is_empty() {
                let copies = page.found.into_iter().map(|found| {
                    let replica = Replica { incarnation, locator: found.locator.clone() };
                    Unreferenced { zone, found, replica }
                });
                let unreferenced = self.filter_unreferenced(zone, copies.collect()).await?;
                self.unreferenced.lock().extend(unreferenced);
                // Check the views from before and after the query, because the catalog may have begun or ceased to await a review
                // meanwhile.
                let view_after = self.with_retries(|| self.replicator.catalog.sessions()).await?;
                self.findings.lock().awaits_review |= view.awaits_review() || view_after.awaits_review();
                view = view_after;
            }
            let Some(next) = page.next else {
                if let Some(of_zone) = self.findings.lock().zones.get_mut(zone.get()) {
                    of_zone.listed = Some(listing.copies);
                    of_zone.listed_bytes = listing.bytes;
                }
                return Ok(None);
            };
            listing.from = Some((incarnation, next.to_vec()));
            tokio::time::sleep(self.config.listed_pause).await;
            if Instant::now() >= deadline || self.anomalies() >= self.config.anomalies_max {
                return Ok(Some(listing));
            }
        }
    }

    /// Returns those of the copies that are unreferenced now.
    async fn filter_unreferenced(&self, zone: ZoneIndex, copies: Vec<Unreferenced>) -> PortResult<Vec<Unreferenced>> {
        if copies.is_empty() {
            return Ok(copies);
        }
        let replicas = || copies.iter().map(|copy| (copy.found.id, copy.replica.clone())).collect();
        let are_referenced = self.with_retries(|| self.replicator.catalog.are_referenced(zone, replicas())).await?;
        let unreferenced = copies.into_iter().zip(are_referenced).filter(|(_, is_referenced)| !is_referenced);
        Ok(unreferenced.map(|(copy, _)| copy).collect())
    }

    // -- the recheck
    // ---------------------------------------------------------------------------------------------------------------

    /// Rechecks every anomaly. The caller first waits for [`AuditConfig::settle`], so that changes in flight finish. After an
    /// error the findings are incomplete.
    pub async fn recheck(&self) -> PortResult<()> {
        self.with_retries(|| self.replicator.refresh_incarnations()).await?;
        let anomalies = std::mem::take(&mut *self.anomalies.lock());
        for (id, first) in anomalies {
            let blob = self.with_retries(|| self.replicator.catalog.blob(id.blob)).await?;
            match blob.filter(|blob| !blob.pending_deletion) {
                Some(blob) => {
                    let checks = self.check(&blob, id.ordinal, Some(&first)).await;
                    self.count(id, &first, &checks);
                }
                // The blob was deleted in the meantime.
                None => self.findings.lock().chunks -= 1,
            }
        }
        // Take the view first. A copy whose session is closed in it, and that is unreferenced afterwards, stays unreferenced
        // (S2).
        let view = self.with_retries(|| self.replicator.catalog.sessions()).await?;
        let unreferenced = std::mem::take(&mut *self.unreferenced.lock());
        self.findings.lock().awaits_review |= view.awaits_review() && !unreferenced.is_empty();
        let mut by_zone: PerZone<Vec<Unreferenced>> = Default::default();
        for copy in unreferenced {
            if let Some(copies) = by_zone.get_mut(copy.zone.get()) {
                copies.push(copy);
            }
        }
        for (zone, mut copies) in ZoneIndex::ALL.into_iter().zip(by_zone) {
            while !copies.is_empty() {
                let page = copies.split_off(copies.len().saturating_sub(self.config.listed_page.max(1)));
                for copy in self.filter_unreferenced(zone, page).await? {
                    self.count_unreferenced(&copy, &view).await;
                }
            }
        }
        Ok(())
    }

    async fn count_unreferenced(&self, copy: &Unreferenced, view: &SessionView) {
        let Unreferenced { zone, found, replica } = copy;
        // Reading one byte shows whether the copy still exists.
        let length = usize::from(found.length > 0);
        let read = self.replicator.zones.read(*zone, replica, found.id, 0, length).await;
        if matches!(read, Err(ZoneError::NotFound | ZoneError::Mismatch(_))) {
            // The copy was deleted in the meantime.
            return;
        }
        let mut findings = self.findings.lock();
        let Some(of_zone) = findings.zones.get_mut(zone.get()) else { return };
        if view.is_closed(found.session) {
            of_zone.left_over += 1;
            of_zone.left_over_bytes += found.length;
            findings.report(
                Some(*zone),
                format!("a copy of {} bytes of chunk {} is left, and nothing refers to it", found.length, chunk_name(found.id)),
            );
        } else {
            of_zone.waiting += 1;
            of_zone.waiting_bytes += found.length;
        }
    }
}

/// Formats a chunk ID for messages.
#[must_use]
pub fn chunk_name(id: ChunkId) -> String {
    let ChunkId { blob: BlobId { session, counter }, ordinal } = id;
    format!("{}.{counter}.{ordinal}", session.0)
}
