//! The job that reads every version of a database with its blobs, and queues the blobs that need conversion. In a store
//! without any layout, it reads no blobs and only counts the classes of each bucket. Even there the first scan reads the blobs,
//! because a restore or a migration keeps erasure-coded data but not the options that selected its layout.
//!
//! The scan is not a snapshot. A version that moves during it can be counted twice or not at all, and its blob can get the wrong
//! layout until the next scan. Either layout is safe for any blob.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::notes::{Note, STORAGE_CLASSES};
use cairn_catalog::state::tables::{CURRENT, KEPT, NONCURRENT, read_number};
use cairn_catalog::{CatalogError, CatalogFuture, CatalogResult, ListRows, ManifestParts, ManifestPosition};
use cairn_jobs::{Context, Counter, Job, JobError, Registration, Round};
use cairn_replica::catalog_port::{PortResult, with_timeout};
use cairn_replica::checkpoint::Checkpoint;
use cairn_types::codec::Record as _;
use cairn_types::records::{BlobRecord, Body, Extent, ManifestId, StorageClass, VersionRow};
use cairn_types::{BlobId, CatalogTime};
use futures::{StreamExt as _, TryFutureExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::buckets::BucketTally;
use super::tally::{Reference, Tally};
use super::{CLASSES, ClassReport, ClassUsage, DISKS_NEEDED, Layouts};
use crate::core::Core;

const NOTE: Note<ClassProgress> = STORAGE_CLASSES.json();
/// Versions that were examined.
const VERSIONS_EXAMINED: Counter = Counter("versions_examined");
/// The delay between pages, which leaves catalog capacity for clients.
const PAGE_PAUSE: Duration = Duration::from_millis(10);
/// How often a running scan saves its position.
const SAVE_INTERVAL: Duration = Duration::from_secs(10);
/// The pause after a scan is this multiple of its duration, up to [`PAUSE_MAX`].
const PAUSE_FACTOR: u32 = 9;
const PAUSE_MAX: Duration = Duration::from_hours(12);
/// The most blobs or parts in one query, and the most queries at once.
const BATCH: usize = 64;
const QUERIES_AT_ONCE: usize = 4;
/// The most tasks in one commit.
const TASKS_MAX: usize = 2_000;

#[derive(Default, Clone, Serialize, Deserialize)]
struct ClassProgress {
    running: Option<ClassPosition>,
    finished: Option<ClassReport>,
    /// When the last scan that only counted began and ended, in catalog time.
    #[serde(default)]
    counted: Option<(u64, u64)>,
    /// Whether a scan has found no erasure-coded data, and no class has had a layout since.
    #[serde(default)]
    is_all_replicated: bool,
}

impl ClassProgress {
    /// Records the end of a scan. A store without layouts and without erasure-coded data keeps only the scan's times.
    fn finish(&mut self, report: ClassReport, has_layout: bool) {
        self.running = None;
        self.is_all_replicated = !has_layout && report.usage.iter().all(|class| class.erasure_coded_bytes == 0);
        if self.is_all_replicated {
            self.counted = Some((report.began, report.ended));
            self.finished = None;
        } else {
            self.counted = None;
            self.finished = Some(report);
        }
    }
}

/// A running scan. It reads the current versions first, and the kept ones last, if a blob may wait for them.
#[derive(Default, Clone, Serialize, Deserialize)]
struct ClassPosition {
    layouts: Layouts,
    began: u64,
    is_noncurrent: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_kept: bool,
    after: Option<Vec<u8>>,
    usage: [ClassUsage; CLASSES],
    #[serde(default)]
    only_counts: bool,
    #[serde(default)]
    buckets: BucketTally,
}

impl ClassPosition {
    fn continues(&self, layouts: Layouts, only_counts: bool) -> bool {
        self.layouts == layouts && self.only_counts == only_counts
    }
}

/// The result of the last finished scan.
pub(super) async fn last_report(core: &Core) -> PortResult<Option<ClassReport>> {
    let (_, progress) = NOTE.load(core.notes()).await?;
    Ok(progress.and_then(|progress| progress.finished))
}

pub(crate) fn job(core: &Arc<Core>) -> Registration {
    let interval = core.config.classes.check_interval;
    let core = Arc::clone(core);
    let create = move |context| ClassScan {
        context,
        core: Arc::clone(&core),
        checkpoint: Checkpoint::new(NOTE, SAVE_INTERVAL),
        running: None,
    };
    let job = Registration::new("storage-classes", interval, create).lease("storage-classes");
    job.busy_delay(PAGE_PAUSE).progress(VERSIONS_EXAMINED).pausable().cancellable()
}

struct ClassScan {
    context: Arc<Context>,
    core: Arc<Core>,
    checkpoint: Checkpoint<ClassProgress>,
    running: Option<RunningClassScan>,
}

/// A scan in memory. After an error it is dropped, and the scan resumes from the note.
struct RunningClassScan {
    position: ClassPosition,
    tally: Mutex<Tally>,
}

impl Job for ClassScan {
    fn round(&mut self) -> Round<'_> {
        Box::pin(self.step())
    }
}

impl ClassScan {
    async fn query<T>(&self, query: CatalogFuture<'_, T>) -> CatalogResult<T> {
        with_timeout(self.core.config.catalog_deadline, query).await
    }

    /// Examines one page of versions, if a scan is due. Returns whether more remain.
    async fn step(&mut self) -> Result<bool, JobError> {
        let core = Arc::clone(&self.core);
        let running = self.running.take();
        let load = self.checkpoint.load(core.notes()).err_into();
        let ((layouts, has_setting), loaded) = futures::try_join!(core.layouts(), load)?;
        let mut progress = loaded.value.unwrap_or_default();
        *core.classes.seen.lock() = (layouts, progress.finished.clone());
        let has_layout = has_setting || layouts != Layouts::default() || progress.finished.is_some();
        let only_counts = !has_layout && progress.is_all_replicated;
        if !self.context.has_lease().await? {
            return Ok(false);
        }
        // Clear `is_all_replicated` in the note before any conversion is queued. The layout may come from an option that the next
        // start lacks, and the scan would then skip the converted blobs.
        if has_layout && progress.is_all_replicated {
            progress.is_all_replicated = false;
            return Ok(self.checkpoint.save(core.notes(), &progress).await?);
        }
        let mut running = match running {
            Some(running) if !loaded.has_changed && running.position.continues(layouts, only_counts) => running,
            _ => {
                let Some(position) = self.begin(layouts, has_layout, only_counts, &progress).await? else { return Ok(false) };
                self.checkpoint.restart_interval();
                let tally = Mutex::new(Tally::new(layouts, &position.usage));
                RunningClassScan { position, tally }
            }
        };
        let is_finished = self.examine_page(&mut running).await?;
        if is_finished || self.checkpoint.is_due() {
            let usage = running.tally.lock().usage;
            let began = running.position.began;
            if is_finished {
                let ended = self.query(core.catalog.time()).await?.0;
                progress.finish(ClassReport { layouts, began, ended, usage }, has_layout);
            } else {
                progress.running = Some(ClassPosition { usage, ..running.position.clone() });
            }
            if !self.checkpoint.save(core.notes(), &progress).await? {
                return Ok(false);
            }
            core.classes.seen.lock().1 = progress.finished;
        }
        if !is_finished {
            self.running = Some(running);
        }
        Ok(!is_finished)
    }

    /// Where to scan from. `None` if no scan is due.
    async fn begin(
        &self,
        layouts: Layouts,
        has_layout: bool,
        only_counts: bool,
        progress: &ClassProgress,
    ) -> Result<Option<ClassPosition>, JobError> {
        if let Some(position) = progress.running.as_ref().filter(|position| position.continues(layouts, only_counts)) {
            return Ok(Some(position.clone()));
        }
        let now = self.query(self.core.catalog.time()).await?;
        let is_last_recent = self.is_last_scan_recent(layouts, only_counts, progress, now).await?;
        if progress.running.is_none() && is_last_recent {
            return Ok(None);
        }
        if !has_layout {
            return Ok(Some(ClassPosition { layouts, began: now.0, only_counts, ..ClassPosition::default() }));
        }
        // Queueing an empty list cancels the tasks of other layouts at once.
        self.core.replicator.queue_conversions(&[layouts.erasure_coded, layouts.shared_disks], &[]).await?;
        Ok(Some(ClassPosition { layouts, began: now.0, ..ClassPosition::default() }))
    }

    /// Whether the pause after the last scan of this kind still lasts.
    async fn is_last_scan_recent(
        &self,
        layouts: Layouts,
        only_counts: bool,
        progress: &ClassProgress,
        now: CatalogTime,
    ) -> PortResult<bool> {
        let factor = match &progress.finished {
            // An outdated report gets only the shortest pause.
            Some(report) if report.is_outdated(&self.core).await? => 0,
            _ => PAUSE_FACTOR,
        };
        let last = if only_counts {
            progress.counted
        } else {
            progress.finished.as_ref().filter(|report| report.layouts == layouts).map(|report| (report.began, report.ended))
        };
        let Some((began, ended)) = last else { return Ok(false) };
        let config = &self.core.config.classes;
        let pause_min = if only_counts { config.count_pause_min } else { config.pause_min };
        let pause = CatalogTime(ended).since(CatalogTime(began)) * factor;
        Ok(now.since(CatalogTime(ended)) < pause.min(PAUSE_MAX).max(pause_min))
    }

    /// Returns whether it was the last page.
    async fn examine_page(&self, running: &mut RunningClassScan) -> Result<bool, JobError> {
        let position = &mut running.position;
        let tally = &running.tally;
        let config = &self.core.config.classes;
        let table = match (position.is_kept, position.is_noncurrent) {
            (true, _) => KEPT,
            (false, true) => NONCURRENT,
            (false, false) => CURRENT,
        };
        let request = ListRows { table, after: position.after.clone().map(Bytes::from), limit: config.page };
        let page = self.query(self.core.catalog.rows(request)).await?;
        let mut extents = Vec::new();
        let mut manifests = Vec::new();
        let bucket_of = |key: &[u8]| read_number(key.get(..8).unwrap_or_default());
        for (key, row) in &page.rows {
            let VersionRow::Version(version) = VersionRow::decode(row)? else { continue };
            let class = (!position.is_kept).then_some(version.summary.storage_class);
            let length = version.summary.length;
            if let Some(class) = class {
                tally.lock().add_version(class, length);
                position.buckets.add(bucket_of(key)?, class, length);
            }
            match version.details.body {
                _ if position.only_counts => {}
                Body::Empty => {}
                Body::Inline(id) => extents.push((class, Extent::Inline { id, length })),
                Body::Extents(own) => extents.extend(own.into_iter().map(|extent| (class, extent))),
                Body::Manifest { id, .. } => manifests.push((class, id)),
            }
        }
        self.examine_extents(tally, &extents).await?;
        let examine = |(class, manifest)| self.examine_parts(tally, class, manifest);
        stream::iter(manifests).map(examine).buffer_unordered(QUERIES_AT_ONCE).try_collect::<()>().await?;
        let tasks: Vec<_> = std::mem::take(&mut tally.lock().tasks).into_iter().collect();
        for some in tasks.chunks(TASKS_MAX) {
            self.core
                .replicator
                .queue_conversions(&[position.layouts.erasure_coded, position.layouts.shared_disks], some)
                .await?;
        }
        self.context.advance(VERSIONS_EXAMINED, page.rows.len() as u64);
        position.after = page.next_after().map(|key| key.to_vec());
        let open_bucket = position.after.as_deref().map(bucket_of).transpose()?;
        let has_waiting_blobs = tally.lock().has_waiting_blobs();
        if position.is_kept {
            return Ok(!page.is_truncated || !has_waiting_blobs);
        }
        position.buckets.save(&self.core, position.is_noncurrent, open_bucket).await?;
        if page.is_truncated {
            return Ok(false);
        }
        let is_finished = position.is_noncurrent && !has_waiting_blobs;
        position.is_kept = position.is_noncurrent;
        position.is_noncurrent = true;
        Ok(is_finished)
    }

    /// Counts the extents of versions without parts, and reads their blobs for that. A kept version has no class.
    async fn examine_extents(&self, tally: &Mutex<Tally>, extents: &[(Option<StorageClass>, Extent)]) -> CatalogResult<()> {
        for some in extents.chunks(BATCH) {
            let blob_of = |(_, extent): &(_, Extent)| if let Extent::Blob { id, .. } = extent { Some(*id) } else { None };
            let ids: Vec<BlobId> = some.iter().filter_map(blob_of).collect::<BTreeSet<_>>().into_iter().collect();
            let blobs = if ids.is_empty() { Vec::new() } else { self.query(self.core.catalog.blobs(ids)).await? };
            // These versions have no manifest that other versions could share.
            let sharers = 1;
            self.count(tally, some, &blobs.into_iter().flatten().collect(), sharers);
        }
        Ok(())
    }

    async fn examine_parts(&self, tally: &Mutex<Tally>, class: Option<StorageClass>, manifest: ManifestId) -> CatalogResult<()> {
        for first in (0..).step_by(BATCH) {
            let from = ManifestPosition::Ordinal(first);
            let request = ManifestParts { manifest, from, limit: BATCH as u32, with_content: true };
            let page = match self.query(self.core.catalog.manifest_parts(request)).await {
                // The version was deleted meanwhile.
                Err(CatalogError::NoSuchVersion) => break,
                page => page?,
            };
            let extents: Vec<_> =
                page.parts.into_iter().flat_map(|part| part.content.extents).map(|extent| (class, extent)).collect();
            self.count(tally, &extents, &page.blobs.into_iter().collect(), page.references);
            if !page.is_truncated {
                break;
            }
        }
        Ok(())
    }

    fn count(
        &self,
        tally: &Mutex<Tally>,
        extents: &[(Option<StorageClass>, Extent)],
        blobs: &BTreeMap<BlobId, BlobRecord>,
        sharers: u64,
    ) {
        let replicator = &self.core.replicator;
        let mut tally = tally.lock();
        let disks = replicator.disk_counts();
        for (class, extent) in extents {
            match (extent, *class) {
                (Extent::Inline { .. }, None) => {}
                (&Extent::Inline { length, .. }, Some(class)) => tally.add_inline(class, length, sharers),
                (&Extent::Blob { id, .. }, class) => {
                    let Some(blob) = blobs.get(&id).filter(|blob| blob.pending_deletion.is_none()) else { continue };
                    let Some(class) = class else {
                        tally.add_kept(id, blob, sharers);
                        continue;
                    };
                    let crowded = replicator.crowded_shards(&blob.content);
                    let can_spread = crowded.iter().any(|(_, zone)| disks[zone.get()] >= DISKS_NEEDED);
                    let reference = Reference { class, id, blob, sharers, is_crowded: !crowded.is_empty(), can_spread };
                    tally.add_reference(&reference, self.core.config.classes.blob_bytes_min);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_note_is_stable() {
        let class = r#"{"versions":6,"logical_bytes":5,"physical_bytes":4,"erasure_coded_bytes":3,"waiting_bytes":2,"shared_disk_bytes":1}"#;
        let text = concat!(
            r#"{"running":{LAYOUTS,"began":1,"is_noncurrent":true,"after":[0,9],"usage":[USAGE],"only_counts":false,"#,
            r#""buckets":{"saved":2,"counted":{"3":[0,0,4,0,0,0,0,0]}}},"#,
            r#""finished":{LAYOUTS,"began":5,"ended":6,"usage":[USAGE]},"counted":[7,8],"is_all_replicated":false}"#
        );
        let text = text.replace("LAYOUTS", r#""layouts":{"erasure_coded":32,"shared_disks":32}"#);
        cairn_testkit::notes::assert_stable(|| NOTE, "storage-classes", &text.replace("USAGE", &[class; 8].join(","))).await;
    }
}
