//! Removing condemned blobs from the zones (B5).
//!
//! For each zone by itself: what the record names there is deleted, durably, and then confirmed. A zone that is away keeps its part of the
//! queue until it is back, however long that is, and holds no other zone up. Places of retired incarnations went with the zone's memory.
//!
//! Deleting is paced, so that clients have the disks, as long as a zone has space to spare (ADR 22).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_types::ids::ZONE_COUNT;
use cairn_types::{BlobId, ChunkId, Incarnation, Locator, ZoneIndex};
use cairn_zone::ZoneError;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::catalog_port::{Blob, DuePage, PortResult};
use crate::pace::RisingPace;
use crate::replicator::Replicator;
use crate::tasks::{Pauses, Stop, run_rounds};
use crate::works::Work;

/// How condemned blobs are removed.
#[derive(Debug, Clone)]
pub struct CondemnedConfig {
    /// Blobs in a page.
    pub page: usize,
    /// Chunks in one delete.
    pub deletes_max: usize,
    /// Chunks a second that are deleted in each zone, at first: the rate doubles with every seven minutes that they have been due.
    pub deletes_per_second: u64,
    /// The pause when there is nothing to do.
    pub idle_pause: Duration,
}

impl Default for CondemnedConfig {
    fn default() -> Self {
        Self { page: 256, deletes_max: 256, deletes_per_second: 100, idle_pause: Duration::from_secs(5) }
    }
}

/// How removing is going, for each zone.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CondemnedProgress {
    /// Blobs whose deletion was confirmed.
    pub confirmed: [u64; ZONE_COUNT],
    /// Chunks that were deleted.
    pub chunks_deleted: [u64; ZONE_COUNT],
    /// Blobs that were due at the last look and could not be confirmed; `None` where the zone was away.
    pub unconfirmed: [Option<u64>; ZONE_COUNT],
    /// For how long the oldest blob of the last page had been due; nothing where the zone is away, or another gateway's to see to.
    pub overdue: [Duration; ZONE_COUNT],
}

/// What a second allows is spread over so many deletes: a client's read may wait behind a whole one.
const BATCHES_PER_SECOND: u64 = 8;

/// The way through one zone's part of the queue.
struct Walk {
    /// Where the next page begins.
    from: Option<Bytes>,
    pace: RisingPace,
}

/// What a page was listed by.
#[derive(Clone, Copy)]
struct Listed {
    /// The generation of the catalog, or one before it.
    generation: u64,
    /// When, by the zones' clock.
    at: Duration,
    overdue: Duration,
}

/// Removes condemned blobs.
pub struct CondemnedWorker {
    replicator: Arc<Replicator>,
    config: CondemnedConfig,
    walks: [tokio::sync::Mutex<Walk>; ZONE_COUNT],
    progress: Mutex<CondemnedProgress>,
    stop: Stop,
}

/// What must be deleted in a zone of this life before its confirmation. Pure.
#[must_use]
pub fn places_in(blob: &Blob, zone: ZoneIndex, incarnation: Incarnation) -> Vec<(Locator, ChunkId)> {
    blob.numbered_chunks()
        .filter_map(|(ordinal, chunk)| {
            let replica = chunk.replicas.get(zone.get())?.as_ref()?;
            (replica.incarnation == incarnation).then(|| (replica.locator.clone(), blob.chunk_id(ordinal)))
        })
        .collect()
}

/// Whether an answer to a delete says that the chunk is not there any more. Pure.
#[must_use]
pub fn is_gone(answer: &Result<(), ZoneError>) -> bool {
    // A mismatch (B7): the locator names another chunk by now, so ours is gone.
    matches!(answer, Ok(()) | Err(ZoneError::NotFound | ZoneError::Mismatch(_)))
}

impl CondemnedWorker {
    /// A worker over this gateway's replica layer. Several gateways may remove at once.
    #[must_use]
    pub fn new(replicator: Arc<Replicator>, config: CondemnedConfig) -> Self {
        let walks = ZoneIndex::ALL.map(|_| Walk { from: None, pace: RisingPace::new(config.deletes_per_second) }.into());
        Self { replicator, config, walks, progress: Mutex::new(CondemnedProgress::default()), stop: Stop::default() }
    }

    /// How it is going.
    #[must_use]
    pub fn progress(&self) -> CondemnedProgress {
        *self.progress.lock()
    }

    /// Goes round in each zone until told to stop; one that hangs holds no other up.
    pub async fn run(&self, shutdown: watch::Receiver<bool>) {
        self.stop.heed(shutdown.clone());
        let pauses = Pauses { busy: Duration::ZERO, idle: self.config.idle_pause };
        let waits = "removing condemned blobs waits for the catalog";
        join_all(ZoneIndex::ALL.map(|zone| run_rounds(shutdown.clone(), pauses, waits, move || self.tick_zone(zone)))).await;
    }

    /// One page for each zone, all at once; says whether another round at once would find more.
    pub async fn tick(&self) -> PortResult<bool> {
        let ticks = join_all(ZoneIndex::ALL.map(|zone| self.tick_zone(zone))).await;
        ticks.into_iter().try_fold(false, |more, tick| Ok(more | tick?))
    }

    /// One page for a zone; says whether another round at once would find more there.
    async fn tick_zone(&self, zone: ZoneIndex) -> PortResult<bool> {
        let Some(walk) = self.walks.get(zone.get()) else { return Ok(false) };
        let mut walk = walk.lock().await;
        if !self.replicator.does(Work::Condemned(zone)).await? {
            self.note_overdue(zone, Duration::ZERO);
            return Ok(false);
        }
        let incarnations = self.replicator.refresh_incarnations().await?;
        // A zone counts only in the life that the catalog knows: in another one it cannot be told what is there.
        let current = incarnations.get(zone.get()).copied();
        let present = self.replicator.zones.incarnation(zone).filter(|own| Some(*own) == current);
        let (confirmed, unconfirmed) = if let Some(incarnation) = present {
            self.page(zone, incarnation, &mut walk).await?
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
        Ok(walk.from.is_some() || confirmed > 0)
    }

    fn note_overdue(&self, zone: ZoneIndex, overdue: Duration) {
        if let Some(slot) = self.progress.lock().overdue.get_mut(zone.get()) {
            *slot = overdue;
        }
    }

    async fn page(&self, zone: ZoneIndex, incarnation: Incarnation, walk: &mut Walk) -> PortResult<(u64, Option<u64>)> {
        let catalog = &self.replicator.catalog;
        let generation = catalog.generation().await?;
        let DuePage { page, overdue } = catalog.condemned_due(zone, walk.from.take(), self.config.page).await?;
        walk.from = page.next;
        self.note_overdue(zone, overdue);
        let blobs: Vec<&Blob> = page.blobs.iter().filter(|blob| blob.condemned).map(Arc::as_ref).collect();
        let listed = Listed { generation, at: self.replicator.zones.now(), overdue };
        let gone = self.delete(zone, incarnation, &blobs, &mut walk.pace, listed).await;
        let confirmed: Vec<BlobId> = blobs.iter().zip(gone).filter_map(|(blob, gone)| gone.then_some(blob.id)).collect();
        let count = confirmed.len() as u64;
        let unconfirmed = blobs.len() as u64 - count;
        if count > 0 {
            catalog.confirm_deleted(zone, confirmed).await?;
        }
        Ok((count, Some(unconfirmed)))
    }

    /// Deletes what a zone holds of these blobs, as many chunks at once as the pace allows, whosever they are: a delete is a sync. Says of
    /// each blob whether nothing of it is there any more.
    async fn delete(
        &self,
        zone: ZoneIndex,
        incarnation: Incarnation,
        blobs: &[&Blob],
        pace: &mut RisingPace,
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
        let mut answers = Vec::with_capacity(places.len());
        let mut rest = places.as_slice();
        // A page may take minutes; what was deleted of it is confirmed also where it is given up.
        while let Some(count) = self.next_batch(zone, pace, listed, rest.len()).await {
            let (batch, later) = rest.split_at(count);
            let answered = self.replicator.zones.delete(zone, batch).await;
            if let Some(count) = self.progress.lock().chunks_deleted.get_mut(zone.get()) {
                *count += answered.iter().filter(|answer| answer.is_ok()).count() as u64;
            }
            answers.extend(answered.iter().map(is_gone));
            rest = later;
        }
        for (owner, is_gone) in owners.iter().zip(answers.into_iter().chain(std::iter::repeat(false))) {
            if let Some(gone) = gone.get_mut(*owner) {
                *gone &= is_gone;
            }
        }
        gone
    }

    /// Waits until some of the chunks that are left of a page may be deleted, and says how many. `None` where none are left, the process is about to
    /// end, or the catalog may have forgotten since that they are condemned (P5).
    async fn next_batch(&self, zone: ZoneIndex, pace: &mut RisingPace, listed: Listed, left: usize) -> Option<usize> {
        if left == 0 {
            return None;
        }
        let zones = &self.replicator.zones;
        let mut count = left.min(self.config.deletes_max.max(1));
        if zones.has_space_to_spare(zone).await {
            let now = zones.now();
            let waited = listed.overdue + now.saturating_sub(listed.at);
            count = usize::try_from(pace.per_second(waited) / BATCHES_PER_SECOND).unwrap_or(count).clamp(1, count);
            self.stop.sleep(pace.take(now, waited, count as u64)).await;
        }
        let may_go_on =
            !self.stop.is_set() && self.replicator.catalog.generation().await.is_ok_and(|now| now == listed.generation);
        may_go_on.then_some(count)
    }
}
