//! Previews: the scans of blobs that an administrator's command needs before it accepts or declares a loss (ADR 96).
//!
//! The caller reads the first pages itself. The job `previews` of the same gateway reads the rest, because gateways can disagree
//! on the faults. A caller may stop waiting at any time. The next call, on any gateway, continues from the saved position.

mod plan;
mod scan;

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cairn_jobs::{Context, Counter, Job, Registration, Round};
use cairn_types::{BlobId, ZoneIndex};
use futures::future::try_join_all;

use self::plan::{PreviewPlan, Question};
use self::scan::{PreviewScan, View};
use crate::catalog_port::{Blob, PortResult};
use crate::redundancy::{Amount, Condition, Figures, KnownLoss, Losses};
use crate::replicator::Replicator;

/// Blob records that the job has read.
pub const BLOBS_PREVIEWED: Counter = Counter("blobs_previewed");
/// How often the job checks for a scan, and a caller for its result.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The delay between pages, which leaves catalog capacity for clients.
const PAGE_PAUSE: Duration = Duration::from_millis(2);
/// The most scans that a gateway keeps. One more scan replaces the oldest.
const SCANS_MAX: usize = 8;
/// The known losses that an acceptance reads concurrently.
const READS_AT_ONCE: usize = 8;

/// The long scans of one gateway.
#[derive(Default)]
pub(crate) struct Previews {
    /// The job holds this lock while it reads one page of each scan.
    scans: tokio::sync::Mutex<Vec<PreviewScan>>,
    job: OnceLock<Arc<Context>>,
}

/// The blobs in which a complete scan has found lost chunks.
pub struct LostBlobs(BTreeSet<BlobId>);

struct Finished {
    figures: Figures,
    lost: LostBlobs,
}

/// The job that continues long previews. It sends no query while there is none.
pub fn job(replicator: &Arc<Replicator>) -> Registration {
    let replicator = Arc::clone(replicator);
    let create = move |context| {
        replicator.previews.job.get_or_init(|| Arc::clone(&context));
        Previewer { context, replicator: Arc::clone(&replicator) }
    };
    Registration::new("previews", POLL_INTERVAL, create).busy_delay(PAGE_PAUSE).progress(BLOBS_PREVIEWED).pausable().cancellable()
}

struct Previewer {
    context: Arc<Context>,
    replicator: Arc<Replicator>,
}

impl Job for Previewer {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            let mut scans = self.replicator.previews.scans.lock().await;
            self.replicator.forget_ended_faults(&mut scans);
            for scan in scans.iter_mut() {
                if scan.plan.is_finished() {
                    continue;
                }
                self.context.advance(BLOBS_PREVIEWED, scan.step(&self.replicator, true).await?);
                if scan.plan.is_finished() || scan.checkpoint.is_due() {
                    scan.save(&self.replicator).await?;
                }
            }
            Ok(scans.iter().any(|scan| !scan.plan.is_finished()))
        })
    }
}

impl Replicator {
    /// Whether long previews wait until an administrator resumes their job.
    #[must_use]
    pub fn are_previews_paused(&self) -> bool {
        self.previews.job.get().is_some_and(|job| job.should_stop())
    }

    /// Tells every scan which faults have ended. A finished or paused scan reads no pages, so it would not notice that itself.
    fn forget_ended_faults(&self, scans: &mut [PreviewScan]) {
        let ended = std::mem::take(&mut self.fault_watch.lock().ended_for_previews);
        for scan in scans {
            scan.plan.forget(&ended);
        }
    }

    async fn preview(&self, question: Question) -> PortResult<Finished> {
        loop {
            if let Some(finished) = Box::pin(self.poll_preview(&question)).await? {
                return Ok(finished);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the result of a preview, or `None` if it is not finished. Uses this gateway's scan if there is one, otherwise
    /// resumes a scan that the catalog has saved, and otherwise starts a new scan and reads its first pages.
    async fn poll_preview(&self, question: &Question) -> PortResult<Option<Finished>> {
        let mut scans = self.previews.scans.lock().await;
        let (View { epoch, faults }, now) = futures::try_join!(question.view(self), self.catalog.time())?;
        let is_valid = |plan: &PreviewPlan| plan.epoch == epoch && now.0 < plan.expires;
        scans.retain(|scan| is_valid(&scan.plan));
        self.observe_faults();
        self.forget_ended_faults(&mut scans);
        if let Some(PreviewScan { plan, found, .. }) = scans.iter_mut().find(|scan| scan.plan.question == *question) {
            plan.reopen_if_outdated(&faults);
            if !plan.is_finished() {
                return Ok(None);
            }
            return Ok(Some(Finished { figures: plan.figures, lost: LostBlobs(found.clone()) }));
        }
        if scans.len() >= SCANS_MAX {
            scans.remove(0);
        }
        let saved = question.note().load(self.catalog.notes()).await?.1.flatten();
        if let Some(mut plan) = saved.filter(|plan| plan.question == *question && is_valid(plan)) {
            plan.forget_all();
            plan.reopen_if_outdated(&faults);
            if !plan.is_finished() {
                plan.expires = u64::MAX;
            }
            scans.push(PreviewScan::resume(self, plan).await?);
            return Ok(None);
        }
        let index = scans.len();
        scans.push(PreviewScan::new(PreviewPlan::new(question.clone(), epoch.clone(), &faults, now.0)));
        while !scans[index].plan.is_finished() {
            if scans[index].plan.blobs >= self.config.preview_blobs {
                return Ok(None);
            }
            scans[index].step(self, false).await?;
        }
        // The scan was short enough to finish in this call. Its result is not kept, so the next call scans again.
        let PreviewScan { plan, found, .. } = scans.remove(index);
        Ok(is_valid(&plan).then_some(Finished { figures: plan.figures, lost: LostBlobs(found) }))
    }

    /// The figures of the chunks that have a copy in these volumes of a zone, as if those copies were missing. `None` selects the
    /// whole zone. It can take hours, and the scan continues after a cancellation.
    pub async fn figures_without(&self, zone: ZoneIndex, volumes: Option<&[u32]>) -> PortResult<Figures> {
        Ok(self.preview(Question::Without { zone, volumes: volumes.map(<[u32]>::to_vec) }).await?.figures)
    }

    /// Finds the lost chunks, also those that no read has met. It can take hours, and the scan continues after a cancellation.
    pub async fn find_losses(&self) -> PortResult<LostBlobs> {
        Ok(self.preview(Question::Lost).await?.lost)
    }

    /// Accepts the known losses and the chunks of these blobs that are still lost, and returns their amount. A dry run only
    /// counts them.
    pub async fn accept_found(self: &Arc<Self>, LostBlobs(mut ids): LostBlobs, is_dry_run: bool) -> PortResult<Amount> {
        let losses = self.losses().await?;
        ids.extend(losses.iter().filter(|(_, loss)| !loss.is_settled()).map(|(id, _)| id.blob));
        let mut figures = Figures::default();
        for some in Vec::from_iter(ids).chunks(self.config.survey_page) {
            let blobs = self.live_blobs(some.to_vec()).await?;
            let chunks: Vec<_> = blobs.iter().flat_map(|blob| blob.content.ordinals().map(move |chunk| (blob, chunk))).collect();
            let mut changes = Vec::new();
            for chunks in chunks.chunks(READS_AT_ONCE) {
                let checks: Vec<_> = chunks.iter().map(|(blob, chunk)| self.is_lost(blob, *chunk, &losses, is_dry_run)).collect();
                let are_lost = try_join_all(checks).await?;
                for ((blob, chunk), _) in chunks.iter().zip(are_lost).filter(|(_, is_lost)| *is_lost) {
                    figures.add(Condition::Accepted, blob.content.chunks[*chunk as usize].data_length);
                    if !is_dry_run {
                        changes.push((blob.chunk_id(*chunk), Some(KnownLoss::Accepted)));
                    }
                }
            }
            self.change_losses(changes).await?;
        }
        let mut scans = self.previews.scans.lock().await;
        let used = scans.iter().position(|scan| scan.plan.question == Question::Lost && scan.plan.is_finished());
        if !is_dry_run && let Some(index) = used {
            // Ignore an error: the losses are already accepted, and a saved result that is not deleted expires.
            let _ = scans.remove(index).delete(self).await;
        }
        Ok(figures.accepted)
    }

    /// Whether the chunk is still lost. Only a read can tell whether a known loss with enough reachable copies has ended. A dry
    /// run reads no chunks.
    async fn is_lost(self: &Arc<Self>, blob: &Blob, chunk: u32, losses: &Losses, is_dry_run: bool) -> PortResult<bool> {
        if self.condition(blob, chunk, losses) != Condition::Lost {
            return Ok(false);
        }
        if is_dry_run || self.condition(blob, chunk, &Losses::new()).is_unreadable() {
            return Ok(true);
        }
        let is_settled = Box::pin(self.forget_if_settled(blob.chunk_id(chunk))).await?;
        Ok(!is_settled)
    }

    /// [`Replicator::find_losses`], and then [`Replicator::accept_found`].
    pub async fn accept_losses(self: &Arc<Self>, is_dry_run: bool) -> PortResult<Amount> {
        self.accept_found(self.find_losses().await?, is_dry_run).await
    }
}
