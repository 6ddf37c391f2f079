//! Keeps the corrupt copies that await repair in the catalog, so that every gateway knows them, also after a restart (B15).
//!
//! They are the entries of a note. The key is the chunk ID, the zone, the incarnation and the locator, and the value is empty. An
//! entry ends when its blob no longer references the copy, when the copy passes a read, or when its chunk is a known loss. A
//! gateway keeps the copies in memory while the catalog cannot store them, as in store formats 1 and 2.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use cairn_catalog::notes::CORRUPT_COPIES;
use cairn_jobs::{Context, Job, Registration, Round};
use cairn_mutation::{Rule, holds};
use cairn_types::{BlobId, ChunkId, Incarnation, Locator, ZoneIndex};
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::corruption_queue::CorruptionReport;
use crate::catalog_port::{Blob, Layout, PortResult};
use crate::losses::FIRST;
use crate::redundancy::CopyState;
use crate::replicator::Replicator;

/// The entries in one query or commit.
pub(crate) const PAGE: usize = 1_000;
/// The blobs in one query.
const BATCH: usize = 64;
/// How often a page of entries is checked.
const INTERVAL: Duration = Duration::from_secs(2);
/// The time for which reports are gathered into one commit.
const GATHER: Duration = Duration::from_millis(50);

/// Corrupt copies by the chunk of data that they belong to, with its blob.
pub(crate) type CorruptChunks = BTreeMap<ChunkId, (Arc<Blob>, Vec<CorruptionReport>)>;

fn encode(report: &CorruptionReport) -> Bytes {
    let CorruptionReport { id, zone, incarnation, locator } = report;
    [&id.encode()[..], &[zone.0], &incarnation.0.to_be_bytes(), locator.as_bytes()].concat().into()
}

fn decode(key: &[u8]) -> Option<CorruptionReport> {
    let (id, mut rest) = key.split_first_chunk()?;
    let zone = Some(ZoneIndex(rest.try_get_u8().ok()?)).filter(|zone| ZoneIndex::ALL.contains(zone))?;
    let incarnation = Incarnation(rest.try_get_u64().ok()?);
    Some(CorruptionReport { id: ChunkId::decode(id), zone, incarnation, locator: Locator::new(Bytes::copy_from_slice(rest))? })
}

/// A fuzzing entry point: the key of a saved report has one encoding.
pub fn fuzz_saved_report(key: &[u8]) {
    if let Some(report) = decode(key) {
        assert_eq!(encode(&report), key);
    }
}

impl Replicator {
    /// A page of the saved reports, and the start of the next page.
    pub(crate) async fn saved_reports(&self, from: &[u8]) -> PortResult<(Vec<CorruptionReport>, Option<Bytes>)> {
        let found = CORRUPT_COPIES.entries(self.catalog.notes(), &[], from, PAGE as u32).await?;
        Ok((found.page.entries.iter().filter_map(|(key, _)| decode(key)).collect(), found.next))
    }

    /// Groups the reported copies that their blobs still reference in a current incarnation.
    pub(crate) async fn corrupt_chunks(&self, reports: &[CorruptionReport]) -> PortResult<CorruptChunks> {
        let ids: BTreeSet<BlobId> = reports.iter().map(|report| report.id.blob).collect();
        let mut blobs = BTreeMap::new();
        for some in Vec::from_iter(ids).chunks(BATCH) {
            blobs.extend(self.live_blobs(some.to_vec()).await?.into_iter().map(|blob| (blob.id, blob)));
        }
        let mut chunks = CorruptChunks::new();
        for report in reports.iter().filter(|report| !self.is_retired(report.zone, &report.replica())) {
            let is_referenced =
                |blob: &&Arc<Blob>| blob.content.replica(report.id.ordinal, report.zone) == Some(&report.replica());
            let Some(blob) = blobs.get(&report.id.blob).filter(is_referenced) else { continue };
            let (_, chunk) = Layout::of_stored(report.id.ordinal);
            let (_, copies) = chunks.entry(blob.chunk_id(chunk)).or_insert_with(|| (Arc::clone(blob), Vec::new()));
            copies.push(report.clone());
        }
        Ok(chunks)
    }

    /// Forgets reports, in memory and in the catalog.
    pub(crate) async fn withdraw_reports(&self, reports: &[CorruptionReport]) -> PortResult<()> {
        self.corruption.lock().saved(reports);
        self.change_reports(reports, None).await.map(drop)
    }

    /// Writes or deletes entries. Returns `false` if a test has disabled the rule.
    async fn change_reports(&self, reports: &[CorruptionReport], value: Option<Bytes>) -> PortResult<bool> {
        let notes = self.catalog.notes();
        if !holds(Rule::B15Reports) {
            return Ok(false);
        }
        for some in reports.chunks(PAGE) {
            let entries = some.iter().map(|report| (encode(report), value.clone())).collect();
            CORRUPT_COPIES.update_entries(notes, Some(entries), |text| Some(text.unwrap_or_default())).await?;
        }
        Ok(true)
    }
}

/// The job that saves reports and returns them to repair. It cannot be paused, because the verdict depends on it.
pub fn job(replicator: &Arc<Replicator>) -> Registration {
    let replicator = Arc::clone(replicator);
    let create =
        move |context| Recorder { context, replicator: Arc::clone(&replicator), from: Bytes::new(), next_review: Instant::now() };
    Registration::new("corruption-reports", INTERVAL, create).lease("corruption-reports").busy_delay(GATHER).cancellable()
}

struct Recorder {
    context: Arc<Context>,
    replicator: Arc<Replicator>,
    /// The cursor in the entries.
    from: Bytes,
    /// When the next page is reviewed. A new report wakes the job earlier, and the job then only saves it.
    next_review: Instant,
}

impl Job for Recorder {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            self.save().await?;
            if Instant::now() < self.next_review || !self.context.has_lease().await? {
                return Ok(false);
            }
            let (saved, next) = self.replicator.saved_reports(&std::mem::take(&mut self.from)).await?;
            let has_withdrawn = self.review(&saved).await?;
            self.from = next.unwrap_or_default();
            self.next_review = Instant::now() + if has_withdrawn { Duration::ZERO } else { INTERVAL };
            Ok(has_withdrawn)
        })
    }

    fn wait_for_work(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            self.replicator.corruption_found.notified().await;
            tokio::time::sleep(GATHER).await;
        })
    }

    fn stop(&mut self) -> BoxFuture<'_, ()> {
        // If this fails, the scrub finds the copies again.
        Box::pin(async { drop(tokio::time::timeout(INTERVAL, self.save()).await) })
    }
}

impl Recorder {
    async fn save(&self) -> PortResult<()> {
        let replicator = &self.replicator;
        let unsaved = replicator.corruption.lock().unsaved();
        // Reports of missing copies are not stored, because the survey finds those copies again by itself.
        let (missing, corrupt): (Vec<_>, Vec<_>) =
            unsaved.into_iter().partition(|report| replicator.copy_state(report.zone, &report.replica()) == CopyState::Missing);
        replicator.corruption.lock().saved(&missing);
        if replicator.change_reports(&corrupt, Some(Bytes::new())).await? {
            replicator.corruption.lock().saved(&corrupt);
        } else {
            self.review(&corrupt).await?;
        }
        Ok(())
    }

    /// Withdraws the reports that have ended, and queues the others for repair. Returns whether any had ended.
    async fn review(&self, reports: &[CorruptionReport]) -> PortResult<bool> {
        let replicator = &self.replicator;
        let has_losses = !reports.is_empty() && !replicator.loss_page(FIRST, 1).await?.0.is_empty();
        let mut ended: BTreeSet<CorruptionReport> = reports.iter().cloned().collect();
        for (id, (_, copies)) in replicator.corrupt_chunks(reports).await? {
            if has_losses && replicator.loss(id).await?.is_some() {
                continue;
            }
            for report in copies {
                ended.remove(&report);
                if replicator.copy_state(report.zone, &report.replica()) != CopyState::Unavailable {
                    replicator.corruption.lock().queue(report);
                }
            }
        }
        let ended = Vec::from_iter(ended);
        replicator.withdraw_reports(&ended).await?;
        Ok(!ended.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use cairn_types::SessionId;

    use super::*;

    /// U1.
    #[test]
    fn the_entries_are_stable() {
        let id = ChunkId { blob: BlobId { session: SessionId(1), counter: 2 }, ordinal: 3 };
        let locator = Locator::new(Bytes::from_static(b"at")).unwrap();
        let report = CorruptionReport { id, zone: ZoneIndex(2), incarnation: Incarnation(5), locator };
        let key = b"\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\0\0\0\x03\x02\0\0\0\0\0\0\0\x05at";
        assert_eq!(encode(&report), key[..]);
        assert_eq!((decode(key), decode(&key[..25])), (Some(report), None));
    }
}
