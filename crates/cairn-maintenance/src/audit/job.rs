//! The job `audit`, which does this gateway's share of the running audit.
//!
//! It works in parts of a few seconds, and saves each part's outcome. A part may find *anomalies*, which are suspected
//! problems. Those are never saved: such a part stays in memory until they are rechecked, while the job continues with the next
//! part. A crash therefore repeats only the recent parts.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::CatalogResult;
use cairn_jobs::{Context, Counter, Job, JobError, Registration, Round, RunEnd, catch_panic};
use cairn_replica::audit::{Audit, AuditConfig};
use cairn_types::{CatalogTime, ZoneIndex};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::bodies::{Comparer, SharedBodies};
use super::contents::{DataScan, Purpose};
use super::objects::{LostChunks, Scanned, VersionScan};
use super::plan::{PartOutcome, Run, Work};
use super::{Audits, ContentFindings};

/// The job's name.
pub const NAME: &str = "audit";
/// Chunks whose copies this gateway has checked.
pub const CHUNKS_AUDITED: Counter = Counter("chunks_audited");

/// How often an idle gateway checks for an audit.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// How often a gateway that takes part checks its claims, and whether the audit still runs.
const CLAIM_INTERVAL: Duration = Duration::from_secs(1);
/// The intended duration of a part.
const PART: Duration = Duration::from_secs(3);
/// The audit fails if this many parts fail in a row, although the catalog responds.
const FAILURES_MAX: u32 = 3;
/// How long a gateway that starts during an audit waits for zones that are still opening.
const OPENING_MAX: Duration = Duration::from_secs(60);

pub(crate) fn job(audits: &Arc<Audits>) -> Registration {
    let audits = Arc::clone(audits);
    let create = move |context| Auditor {
        context,
        audits: Arc::clone(&audits),
        opening_until: Some(Instant::now() + OPENING_MAX),
        share: None,
        replaced: None,
    };
    Registration::new(NAME, POLL_INTERVAL, create).progress(CHUNKS_AUDITED).pausable().cancellable()
}

struct Auditor {
    context: Arc<Context>,
    audits: Arc<Audits>,
    /// Until when the job waits for zones that are still opening. It is cleared once the job has seen that no audit runs.
    opening_until: Option<Instant>,
    share: Option<Share>,
    /// The last count for which the chunk cache was emptied.
    replaced: Option<ReplacedCopies>,
}

/// How many wrong copies an audit has replaced.
#[derive(Clone, Copy, PartialEq, Eq)]
struct ReplacedCopies {
    run: u64,
    count: u64,
}

/// This gateway's work on one audit.
struct Share {
    run: u64,
    worker: u64,
    config: AuditConfig,
    /// Each part's own `Audit` is derived from this one, which has the rate limit of all parts.
    reader: Arc<Audit>,
    shared_bodies: SharedBodies,
    /// The task in progress, with the work that follows its last part.
    current: Option<(u64, Work)>,
    /// The parts that are not saved yet, oldest first.
    parts: VecDeque<Part>,
    failures: u32,
}

struct Part {
    task: u64,
    work: Work,
    rest: Option<Work>,
    scanned: Scanned,
    audit: Audit,
    /// When its anomalies are rechecked.
    due: Instant,
}

/// The tasks that this gateway keeps claimed during one step of its [`Share`].
struct Claims<'a> {
    audits: &'a Audits,
    run: u64,
    worker: u64,
    busy: BTreeSet<u64>,
    current: Option<u64>,
    reader: Arc<Audit>,
}

impl Claims<'_> {
    /// Renews the claims, and gives the reader its share of the rate limit. Returns whether the audit still runs.
    async fn renew(&self) -> CatalogResult<bool> {
        let notes = self.audits.notes();
        let renewed = notes.update(|run, now| {
            run.keep_claims(self.worker, &self.busy, self.current, now);
            self.reader.set_rate(run.rate(self.worker, now));
            run.id == self.run
        });
        Ok(renewed.await? == Some(true))
    }

    async fn renew_until_audit_ends(&self, context: &Context) {
        loop {
            tokio::time::sleep(CLAIM_INTERVAL).await;
            // A part can take long at a low rate, and is not stalled while the catalog responds.
            match self.renew().await {
                Ok(true) => context.record_progress(),
                Ok(false) => return,
                Err(error) => context.record_error(error),
            }
        }
    }
}

impl Auditor {
    /// Empties this gateway's chunk cache after any gateway has replaced a wrong copy.
    fn forget_wrong_frames(&mut self, run: &Run) {
        let replaced = ReplacedCopies { run: run.id, count: run.contents().replaced };
        if replaced.count > 0 && self.replaced != Some(replaced) {
            self.replaced = Some(replaced);
            self.audits.storage.replicator().clear_chunk_cache();
        }
    }
}

impl Job for Auditor {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            let latest = self.audits.notes().load().await?.1;
            if let Some((run, _)) = &latest {
                self.forget_wrong_frames(run);
            }
            let Some((run, now)) = latest.filter(|(run, _)| run.is_running()) else {
                self.share = None;
                self.opening_until = None;
                return Ok(false);
            };
            // The copies of a zone that is still opening would count as not read.
            let zones = self.audits.storage.replicator().zones();
            let is_opening = ZoneIndex::ALL.into_iter().any(|zone| zones.incarnation(zone).is_none());
            if self.opening_until.is_some_and(|until| is_opening && Instant::now() < until) {
                return Ok(false);
            }
            self.share.take_if(|share| share.run != run.id);
            let share = self.share.get_or_insert_with(|| Share::new(&self.audits, &run));
            // A panic is caught here and counted as a failure. If the runner restarted the job instead, the job would forget its
            // failures, and the audit would run for ever.
            match catch_panic(share.step(&self.audits, &self.context, &run, now)).await {
                Ok(result) => result,
                Err(panic) => {
                    self.context.count_panic();
                    share.fail(&self.audits, panic.clone()).await.and(Err(panic.into()))
                }
            }
        })
    }

    fn wait_for_work(&mut self) -> BoxFuture<'_, ()> {
        let delay = if self.share.is_some() { CLAIM_INTERVAL } else { POLL_INTERVAL };
        Box::pin(async move { drop(tokio::time::timeout(delay, self.audits.started.notified()).await) })
    }

    fn stop(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            let Some(share) = self.share.take() else { return };
            // If this fails, the claims expire.
            let notes = self.audits.notes();
            let release = notes.update(|run, now| run.keep_claims(share.worker, &BTreeSet::new(), None, now));
            let _ = tokio::time::timeout(CLAIM_INTERVAL, release).await;
        })
    }
}

impl Share {
    fn new(audits: &Audits, run: &Run) -> Self {
        let bytes_per_second = run.options.bytes_per_second;
        let settle = run.options.settle;
        let config = AuditConfig { bytes_per_second, settle, ..AuditConfig::default() };
        let reader = Arc::new(Audit::new(Arc::clone(audits.storage.replicator()), config.clone()));
        let worker = audits.storage.random().next_u64();
        Self {
            run: run.id,
            worker,
            config,
            reader,
            shared_bodies: SharedBodies::default(),
            current: None,
            parts: VecDeque::new(),
            failures: 0,
        }
    }

    /// The tasks that are in progress, or that have unsaved parts.
    fn busy(&self) -> BTreeSet<u64> {
        self.parts.iter().map(|part| part.task).chain(self.current.as_ref().map(|(task, _)| *task)).collect()
    }

    fn keep_only(&mut self, keeps: impl Fn(u64) -> bool) {
        self.parts.retain(|part| keeps(part.task));
        self.current.take_if(|(task, _)| !keeps(*task));
    }

    /// The index of the first part that can be saved. The parts of a task are saved in their order.
    fn first_ready_part(&self) -> Option<usize> {
        let mut seen = BTreeSet::new();
        self.parts.iter().position(|part| {
            let is_first_of_task = seen.insert(part.task);
            is_first_of_task && (part.audit.anomalies() == 0 || part.due <= Instant::now())
        })
    }

    /// Saves a part, claims a task or does a part. Returns whether more can be done at once.
    async fn step(&mut self, audits: &Audits, context: &Context, run: &Run, now: CatalogTime) -> Result<bool, JobError> {
        let claimed = run.claimed_by(self.worker);
        self.keep_only(|task| claimed.contains(&task));
        let claims = Claims {
            audits,
            run: self.run,
            worker: self.worker,
            busy: self.busy(),
            current: self.current.as_ref().map(|(task, _)| *task),
            reader: Arc::clone(&self.reader),
        };
        let ready = self.first_ready_part();
        let anomalies: usize = self.parts.iter().map(|part| part.audit.anomalies()).sum();
        if ready.is_none() && anomalies >= self.config.anomalies_max {
            claims.renew().await?;
            return Ok(false);
        }
        // A new claim is not among the busy ones yet, and a renewal would release it. So the others are renewed first.
        let is_claiming = ready.is_none() && claims.current.is_none();
        if is_claiming {
            claims.renew().await?;
        }
        let work = async {
            if let Some(index) = ready {
                self.save(audits, context, index).await.map(|()| true)
            } else if let Some((task, work)) = self.current.clone() {
                self.do_part(audits, run, now, task, work).await.map(|()| true)
            } else {
                self.claim(audits, run, now).await
            }
        };
        let result = tokio::select! {
            biased;
            result = work => result,
            () = claims.renew_until_audit_ends(context), if !is_claiming => Ok(true),
        };
        if let Err(error) = &result {
            self.fail(audits, error.to_string()).await?;
        }
        result
    }

    /// Drops all unsaved work and releases the claims, so that the work is repeated from its saved position. It also counts a
    /// failure, unless the catalog is unavailable.
    async fn fail(&mut self, audits: &Audits, cause: String) -> Result<(), JobError> {
        self.keep_only(|_| false);
        let id = self.run;
        let worker = self.worker;
        let failures = self.failures + 1;
        let release = |run: &mut Run, now| {
            run.keep_claims(worker, &BTreeSet::new(), None, now);
            if run.id == id && failures >= FAILURES_MAX {
                run.finish(RunEnd::Failed(cause.clone()), now);
            }
        };
        audits.notes().update(release).await?;
        self.failures = failures;
        Ok(())
    }

    /// Tries to claim a task. Returns `false` if none is free.
    async fn claim(&mut self, audits: &Audits, run: &Run, now: CatalogTime) -> Result<bool, JobError> {
        let Some(task) = run.free_task(self.worker, &self.busy(), now, audits.storage.catalog().is_shared()) else {
            return Ok(false);
        };
        self.reader.set_rate(run.rate(self.worker, now));
        let split = self.split(audits, run, now, &task.work).await?;
        let id = self.run;
        let worker = self.worker;
        let work = audits
            .notes()
            .update(|run, now| if run.id == id { run.claim(worker, task, split.clone(), now) } else { None })
            .await?;
        self.current = work.flatten().map(|work| (task.id, work));
        Ok(true)
    }

    /// The bytes that this gateway may read in one part.
    fn part_bytes(&self, run: &Run, now: CatalogTime) -> u64 {
        run.rate(self.worker, now).saturating_mul(PART.as_secs())
    }

    fn scan<'a>(&'a self, audits: &'a Audits, run: &Run, lost: &'a LostChunks) -> VersionScan<'a> {
        VersionScan { storage: &audits.storage, config: &self.config, only: run.only(), lost, findings: Mutex::default() }
    }

    fn data_scan<'a>(
        &'a self,
        scan: &'a VersionScan<'a>,
        audit: &'a Audit,
        run: &Run,
        now: CatalogTime,
        work: &Work,
    ) -> DataScan<'a> {
        let (purpose, reads) = match work {
            Work::BucketCopies(_) => (Purpose::ReadCopies, ZoneIndex::ALL.len() as u64),
            _ => (Purpose::Compare, 1),
        };
        DataScan {
            scan,
            comparer: Comparer { audit, shared: &self.shared_bodies, replaced: Mutex::default() },
            purpose,
            started: run.started(),
            part_bytes: self.part_bytes(run, now) / reads,
            readers: Semaphore::new(self.config.at_once),
            seen: Mutex::default(),
        }
    }

    /// Divides work that takes longer than a part, so that other gateways can claim the rest.
    async fn split(&self, audits: &Audits, run: &Run, now: CatalogTime, work: &Work) -> Result<Option<(Work, Work)>, JobError> {
        let lost = LostChunks::new();
        let scan = self.scan(audits, run, &lost);
        let data = self.data_scan(&scan, &self.reader, run, now, work);
        Ok(match work {
            Work::Copies(blobs) => {
                let halves = self.reader.split(*blobs, self.part_bytes(run, now)).await?;
                halves.map(|(first, rest)| (Work::Copies(first), Work::Copies(rest)))
            }
            _ if !audits.storage.catalog().is_shared() => None,
            Work::BucketCopies(range) => {
                data.split(range).await?.map(|(first, rest)| (Work::BucketCopies(first), Work::BucketCopies(rest)))
            }
            Work::Contents(range) => data.split(range).await?.map(|(first, rest)| (Work::Contents(first), Work::Contents(rest))),
            _ => None,
        })
    }

    async fn do_part(&mut self, audits: &Audits, run: &Run, now: CatalogTime, task: u64, work: Work) -> Result<(), JobError> {
        let needs_losses = matches!(work, Work::Contents(_) | Work::Differing(_));
        let lost = if needs_losses { audits.notes().lost(self.run).await? } else { LostChunks::new() };
        if needs_losses && lost.is_empty() && run.has_lost_chunks() {
            return Err("the catalog's list of lost chunks cannot be read".into());
        }
        let scan = self.scan(audits, run, &lost);
        let audit = self.reader.next_part();
        let data = self.data_scan(&scan, &audit, run, now, &work);
        let deadline = Instant::now() + PART;
        let rest = match work.clone() {
            Work::Objects(position) => scan.run(position, deadline).await?.map(Work::Objects),
            Work::Copies(blobs) => audit.read_copies(blobs).await.map(|()| None)?,
            Work::Zone(listing) => audit.list_zone(listing, deadline).await?.map(Work::Zone),
            Work::BucketCopies(range) => data.run(range, deadline).await?.map(Work::BucketCopies),
            Work::Contents(range) => data.run(range, deadline).await?.map(Work::Contents),
            Work::Differing(from) => data.recheck_differing(from, deadline).await?.map(Work::Differing),
        };
        let replaced = data.comparer.replaced.into_inner();
        let mut scanned = scan.findings.into_inner();
        scanned.contents.replaced = replaced;
        self.current = rest.clone().map(|rest| (task, rest));
        let due = Instant::now() + self.config.settle;
        self.parts.push_back(Part { task, work, rest, scanned, audit, due });
        Ok(())
    }

    /// Rechecks a part's anomalies and saves its outcome.
    async fn save(&mut self, audits: &Audits, context: &Context, index: usize) -> Result<(), JobError> {
        let Some(Part { task, work, rest, scanned, audit, .. }) = self.parts.remove(index) else { return Ok(()) };
        if audit.anomalies() > 0 {
            audit.recheck().await?;
        }
        let id = self.run;
        let notes = audits.notes();
        let has_overflowed = !notes.add_lost(id, &audit.lost_chunks()).await?;
        let contents = ContentFindings { has_overflowed, ..scanned.contents };
        notes.add_damaged(id, &scanned.damaged).await?;
        let outcome = PartOutcome {
            task,
            work,
            rest,
            objects: scanned.counts,
            object_problems: scanned.wrong,
            contents,
            copies: audit.findings(),
        };
        if notes.update(|run, now| run.id == id && run.add(&outcome, now)).await? == Some(true) {
            context.advance(CHUNKS_AUDITED, outcome.copies.chunks);
        } else {
            self.keep_only(|other| other != task);
        }
        self.failures = 0;
        Ok(())
    }
}
