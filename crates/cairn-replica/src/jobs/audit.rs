//! A one-time check of everything: reads and verifies each copy of each chunk in each zone (B1), and checks that each copy that a
//! zone lists is referenced (S3).
//!
//! Clients write and delete during the audit, so an anomaly may only be a concurrent change: a deleted blob, a moved chunk, or a
//! straggler that is not registered yet. The audit therefore records anomalies and rechecks them after in-flight changes have
//! finished. It reports only those that remain.
//!
//! The audit writes and deletes nothing. Like any reader, it reports corrupt copies to the repair worker. Memory is bounded:
//! beyond the limit, chunks are counted by the result of their first check, and unreferenced copies are not counted.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_types::{BlobId, ChunkId, SessionId, ZoneIndex};
use cairn_zone::{Found, ZoneError};
use futures::stream::{self, StreamExt};
use parking_lot::Mutex;

use crate::catalog_port::{Blob, Layout, PerZone, PortResult, Replica, SessionView, with_timeout};
use crate::data_path::copy::{self, CopyError};
use crate::rate_limit::RateLimiter;
use crate::replicator::Replicator;

/// Limits and timing of an audit.
#[derive(Debug, Clone)]
pub struct AuditConfig {
    /// The read rate limit in stored bytes, for all zones together.
    pub bytes_per_second: u64,
    /// The number of objects and chunks that are checked concurrently, which hides the latency of remote zones. Each chunk is
    /// held in memory.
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
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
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
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AuditFindings {
    /// Referenced blobs.
    pub blobs: u64,
    /// Their chunks.
    pub chunks: u64,
    /// Chunks without a good copy in any reachable zone.
    pub without_copy: u64,
    /// The results for each zone.
    pub zones: PerZone<ZoneFindings>,
    /// The first problems that were found.
    pub wrong: Vec<Problem>,
}

/// A problem that the audit found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The affected zone, if the problem is limited to one.
    pub zone: Option<ZoneIndex>,
    /// A description for the administrator.
    pub words: String,
}

/// Why a chunk has no good copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Loss {
    /// A zone that may have a good copy did not respond.
    Unreachable,
    /// Every copy is corrupt or missing.
    Corrupt,
}

/// The maximum length of [`AuditFindings::wrong`].
const WRONG_MAX: usize = 100;

impl AuditFindings {
    /// Whether every chunk has a good copy in all three zones.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.without_copy == 0 && self.zones.iter().all(|zone| zone.absent + zone.damaged + zone.unread == 0)
    }

    fn report(&mut self, zone: Option<ZoneIndex>, words: String) {
        if self.wrong.len() < WRONG_MAX {
            self.wrong.push(Problem { zone, words });
        }
    }
}

/// The result of checking one copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CopyState {
    Good,
    Absent,
    Corrupt,
    Unread,
}

/// The results of checking each copy or shard of a chunk, with its zone and its stored bytes.
struct Checked {
    layout: Layout,
    slots: Vec<(ZoneIndex, CopyState, u64)>,
}

/// A copy that was unreferenced when it was listed.
struct Unreferenced {
    zone: ZoneIndex,
    found: Found,
    replica: Replica,
}

/// One pass over every copy.
pub struct Audit {
    replicator: Arc<Replicator>,
    config: AuditConfig,
    limiter: Mutex<RateLimiter>,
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
        let limiter = Mutex::new(RateLimiter::new(config.bytes_per_second, config.bytes_per_second));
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

    /// The results so far.
    #[must_use]
    pub fn findings(&self) -> AuditFindings {
        self.findings.lock().clone()
    }

    /// Takes the chunks that have no good copy, at most [`AuditConfig::anomalies_max`].
    #[must_use]
    pub fn take_lost_chunks(&self) -> BTreeMap<ChunkId, Loss> {
        std::mem::take(&mut self.lost.lock())
    }

    /// Whether any anomaly awaits the recheck.
    #[must_use]
    pub fn has_anomalies(&self) -> bool {
        !self.anomalies.lock().is_empty() || !self.unreferenced.lock().is_empty()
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

    /// Reads and verifies every referenced copy, except those of sessions that open meanwhile. Clients may write faster than the
    /// audit reads.
    pub async fn read_copies(&self) -> PortResult<()> {
        let port = &self.replicator.catalog;
        let view = self.with_retries(|| async { Ok(with_timeout(port.deadline, port.catalog.sessions()).await?) }).await?;
        // A catalog that may have lost commits does not report its newest session (P5).
        let last_session = if view.newest == SessionId(0) { SessionId(u64::MAX) } else { view.newest };
        let mut after = None;
        loop {
            self.with_retries(|| self.replicator.refresh_incarnations()).await?;
            let mut page = self.with_retries(|| self.replicator.catalog.blobs(after, self.config.page)).await?;
            page.blobs.retain(|blob| blob.id.session <= last_session);
            let chunks = page.blobs.iter().flat_map(|blob| blob.content.ordinals().map(move |ordinal| (blob, ordinal)));
            let checks = stream::iter(chunks).for_each_concurrent(self.config.at_once, |(blob, ordinal)| async move {
                self.findings.lock().chunks += 1;
                self.first_check(blob, ordinal).await;
            });
            checks.await;
            self.findings.lock().blobs += page.blobs.len() as u64;
            after = page.blobs.last().map(|blob| blob.id);
            if page.next.is_none() || page.blobs.is_empty() {
                return Ok(());
            }
        }
    }

    async fn first_check(&self, blob: &Blob, ordinal: u32) {
        let (id, first) = (blob.chunk_id(ordinal), self.check(blob, ordinal).await);
        if first.slots.iter().any(|(_, state, _)| *state != CopyState::Good) {
            let mut anomalies = self.anomalies.lock();
            if anomalies.len() < self.config.anomalies_max {
                anomalies.insert(id, first);
                return;
            }
        }
        self.count(id, &first, &first);
    }

    /// Checks each copy or shard of a chunk.
    async fn check(&self, blob: &Blob, chunk: u32) -> Checked {
        let (layout, incarnations) = (blob.content.layout, self.replicator.incarnations());
        let mut slots: Vec<_> = layout.slots(chunk).into_iter().map(|(_, zone)| (zone, CopyState::Absent, 0)).collect();
        for ((ordinal, zone), (_, state, stored_bytes)) in layout.slots(chunk).into_iter().zip(&mut slots) {
            let Some(chunk) = blob.chunk(ordinal) else { continue };
            let Some(replica) = chunk.replica(zone, &incarnations) else { continue };
            let bytes = blob.shape(chunk).map_or(0, cairn_types::frame::ChunkShape::stored_length);
            let pause = self.limiter.lock().take(self.replicator.zones.now(), bytes);
            tokio::time::sleep(pause).await;
            let read = copy::read_stored(&self.replicator.zones, zone, replica, blob, ordinal, chunk).await;
            (*state, *stored_bytes) = match read {
                Ok(_) => (CopyState::Good, bytes),
                Err(CopyError::Unavailable(_)) => (CopyState::Unread, 0),
                Err(CopyError::Record(_)) => (CopyState::Corrupt, 0),
                Err(CopyError::Corrupt(_)) => {
                    if self.replicator.report_corruption_unless_moved(blob.report(ordinal, zone, replica)).await {
                        (CopyState::Corrupt, 0)
                    } else {
                        // It was moved, repaired or deleted. The recheck decides.
                        (CopyState::Absent, 0)
                    }
                }
            };
        }
        Checked { layout, slots }
    }

    /// Adds a chunk's final results to the findings. `first` holds the results of its first check.
    fn count(&self, id: ChunkId, first: &Checked, checks: &Checked) {
        let mut findings = self.findings.lock();
        let is_coded = checks.layout == Layout::ErasureCoded;
        for (index, &(zone, check, bytes)) in checks.slots.iter().enumerate() {
            let Some(of_zone) = findings.zones.get_mut(zone.get()) else { continue };
            let words = match check {
                CopyState::Good => {
                    of_zone.good += 1;
                    of_zone.good_bytes += bytes;
                    of_zone.replaced += u64::from(first.slots.get(index) == Some(&(zone, CopyState::Corrupt, 0)));
                    continue;
                }
                CopyState::Absent => {
                    of_zone.absent += 1;
                    if is_coded { "lacks a shard in this zone" } else { "has no copy in this zone" }
                }
                CopyState::Corrupt => {
                    of_zone.damaged += 1;
                    if is_coded { "has a corrupt shard in this zone" } else { "is corrupt in this zone" }
                }
                CopyState::Unread => {
                    of_zone.unread += 1;
                    "could not be read: the zone does not respond"
                }
            };
            findings.report(Some(zone), format!("chunk {} {words}", chunk_name(id)));
        }
        let count = |state| checks.slots.iter().filter(|slot| slot.1 == state).count();
        if count(CopyState::Good) < checks.layout.needed() {
            findings.without_copy += 1;
            let mut lost = self.lost.lock();
            if lost.len() < self.config.anomalies_max {
                let is_unreachable = count(CopyState::Good) + count(CopyState::Unread) >= checks.layout.needed();
                lost.insert(id, if is_unreachable { Loss::Unreachable } else { Loss::Corrupt });
            }
            findings.report(None, format!("chunk {} has NO GOOD COPY in any reachable zone", chunk_name(id)));
        }
    }

    // -- listed copies
    // -------------------------------------------------------------------------------------------------------------

    /// Lists each zone and checks that its copies are referenced.
    pub async fn list_zones(&self) -> PortResult<()> {
        for zone in ZoneIndex::ALL {
            if let Some((listed, bytes)) = self.list_zone(zone).await?
                && let Some(of_zone) = self.findings.lock().zones.get_mut(zone.get())
            {
                (of_zone.listed, of_zone.listed_bytes) = (Some(listed), bytes);
            }
        }
        Ok(())
    }

    /// Returns the number of copies and their bytes, or `None` if the listing is incomplete.
    async fn list_zone(&self, zone: ZoneIndex) -> PortResult<Option<(u64, u64)>> {
        let zones = &self.replicator.zones;
        let Some(incarnation) = zones.incarnation(zone) else { return Ok(None) };
        let (mut listed, mut bytes, mut attempts) = (0, 0, 1);
        let mut from: Option<Bytes> = None;
        loop {
            let page = match zones.enumerate(zone, SessionId(0), from.clone(), self.config.listed_page).await {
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
            listed += page.found.len() as u64;
            bytes += page.found.iter().map(|found| found.length).sum::<u64>();
            let unreferenced = page.found.into_iter().map(|found| {
                let replica = Replica { incarnation, locator: found.locator.clone() };
                Unreferenced { zone, found, replica }
            });
            let unreferenced = self.filter_unreferenced(zone, unreferenced.collect()).await?;
            {
                let mut all = self.unreferenced.lock();
                let room = self.config.anomalies_max.saturating_sub(all.len());
                all.extend(unreferenced.into_iter().take(room));
            }
            from = page.next;
            if from.is_none() {
                return Ok(Some((listed, bytes)));
            }
            tokio::time::sleep(self.config.listed_pause).await;
        }
    }

    /// Returns those of the copies that are unreferenced now.
    async fn filter_unreferenced(&self, zone: ZoneIndex, copies: Vec<Unreferenced>) -> PortResult<Vec<Unreferenced>> {
        if copies.is_empty() {
            return Ok(copies);
        }
        let replicas = || copies.iter().map(|copy| (copy.found.id, copy.replica.clone())).collect();
        let are_referenced = self.with_retries(|| self.replicator.catalog.are_referenced(zone, replicas())).await?;
        let mut are_referenced = are_referenced.into_iter();
        Ok(copies.into_iter().filter(|_| are_referenced.next() == Some(false)).collect())
    }

    // -- the recheck
    // ---------------------------------------------------------------------------------------------------------------

    /// Waits for in-flight changes to finish, then rechecks every anomaly.
    pub async fn recheck<F: Future<Output = PortResult<SessionView>>>(&self, sessions: impl Fn() -> F) -> PortResult<()> {
        if !self.has_anomalies() {
            return Ok(());
        }
        tokio::time::sleep(self.config.settle).await;
        self.with_retries(|| self.replicator.refresh_incarnations()).await?;
        let anomalies = std::mem::take(&mut *self.anomalies.lock());
        for (id, first) in anomalies {
            let blob = self.with_retries(|| self.replicator.catalog.blob(id.blob)).await?;
            match blob.filter(|blob| !blob.pending_deletion) {
                Some(blob) => {
                    let checks = self.check(&blob, id.ordinal).await;
                    self.count(id, &first, &checks);
                }
                // The blob was deleted in the meantime.
                None => self.findings.lock().chunks -= 1,
            }
        }
        // Take the view first. A copy whose session is closed in it, and that is unreferenced afterwards, stays unreferenced
        // (S2).
        let view = self.with_retries(&sessions).await?;
        let unreferenced = std::mem::take(&mut *self.unreferenced.lock());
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
        let length = usize::try_from(found.length).unwrap_or(usize::MAX).min(1);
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
fn chunk_name(id: ChunkId) -> String {
    let ChunkId { blob: BlobId { session, counter }, ordinal } = id;
    format!("{}.{counter}.{ordinal}", session.0)
}
