//! The state of an audit that all gateways share: the remaining work, and the findings of the finished work. No I/O.
//!
//! A result is added only together with the removal of the work that it covers. Each copy is therefore counted once, even if two
//! gateways have read it or a commit is repeated. Claims only avoid duplicate work.

use std::collections::BTreeSet;
use std::time::Duration;

use cairn_catalog::SessionView;
use cairn_jobs::RunEnd;
use cairn_replica::audit::{AuditFindings, Blobs, Listing, Problem, WRONG_MAX};
use cairn_types::{BucketId, CatalogTime, Now, WallTime, ZoneIndex};
use serde::{Deserialize, Serialize};

use super::contents::Versions;
use super::objects::AuditPosition;
use super::{AuditOptions, AuditReport, AuditStep, ContentFindings, DamagedVersion, ObjectFindings, WrongVersions};

/// How long a claim lasts. Its holder renews it after half of that.
const CLAIM_PERIOD: Duration = Duration::from_secs(20);
/// The most lost chunks whose versions are named.
pub(super) const LOST_CHUNKS_MAX: usize = 65_536;

/// What remains of a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Work {
    /// Checks the records of the versions.
    Objects(AuditPosition),
    /// Reads the copies of these blobs. A gateway splits off as many as it reads in a few seconds.
    Copies(Blobs),
    /// Searches a zone for unreferenced copies.
    Zone(Listing),
    /// Reads the copies that these versions need, in an audit of one bucket.
    BucketCopies(Versions),
    /// Compares these versions with their digests, and finds those that need a lost chunk. A blob does not record the versions
    /// that reference it.
    Contents(Versions),
    /// Counts the chunks whose copies still differ, from this position in the list of lost chunks.
    Differing(usize),
}

impl Work {
    fn reads_data(&self) -> bool {
        matches!(self, Self::Copies(_) | Self::BucketCopies(_) | Self::Contents(_) | Self::Differing(_))
    }
}

/// Each stage begins when all tasks of the one before are done.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Stage {
    Copies,
    Contents,
    Differing,
}

/// The state of the comparison of contents.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Comparing {
    stage: Stage,
    findings: ContentFindings,
    /// What earlier audits have found. It counts until an audit of those buckets is done.
    earlier: WrongVersions,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Task {
    pub id: u64,
    pub work: Work,
    claim: Option<Claim>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Claim {
    /// Identifies a process. A session would not do, because a migrated store has none.
    worker: u64,
    /// In catalog time.
    until_ms: u64,
    /// Whether the work is done, apart from the recheck of its anomalies.
    is_settling: bool,
}

/// The outcome of the first part of a task's work.
pub(super) struct PartOutcome {
    pub task: u64,
    pub work: Work,
    pub rest: Option<Work>,
    pub objects: ObjectFindings,
    pub object_problems: Vec<Problem>,
    pub contents: ContentFindings,
    pub copies: AuditFindings,
}

/// One audit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Run {
    /// Higher than the ID of any earlier audit.
    pub id: u64,
    pub options: AuditOptions,
    /// The catalog's generation at the start (P5).
    generation: u64,
    date_ms: u64,
    /// In catalog time.
    started_ms: u64,
    /// How the audit ended, and how long it took.
    end: Option<(RunEnd, Duration)>,
    tasks: Vec<Task>,
    /// The number of tasks that were ever created.
    task_count: u64,
    comparing: Comparing,
    pub objects: ObjectFindings,
    object_problems: Vec<Problem>,
    copies: AuditFindings,
}

impl Run {
    pub fn new(
        id: u64,
        options: AuditOptions,
        date: WallTime,
        now: CatalogTime,
        view: &SessionView,
        earlier: WrongVersions,
    ) -> Self {
        let mut run = Self {
            id,
            options,
            generation: view.generation,
            date_ms: date.0,
            started_ms: now.0,
            end: None,
            tasks: Vec::new(),
            task_count: 0,
            comparing: Comparing { stage: Stage::Copies, findings: ContentFindings::default(), earlier },
            objects: ObjectFindings::default(),
            object_problems: Vec::new(),
            copies: AuditFindings::default(),
        };
        let mut works = vec![Work::Objects(run.first_position())];
        if run.options.bucket.is_some() {
            works.push(Work::BucketCopies(Versions::after(run.first_position())));
        } else {
            works.push(Work::Copies(Blobs::all(view)));
            works.extend(ZoneIndex::ALL.map(|zone| Work::Zone(Listing::of(zone))));
        }
        for work in works {
            run.insert(run.tasks.len(), work);
        }
        run
    }

    /// The only bucket that it covers.
    pub fn only(&self) -> Option<BucketId> {
        self.options.bucket.as_ref().map(|bucket| bucket.id)
    }

    fn first_position(&self) -> AuditPosition {
        self.only().map_or_default(AuditPosition::before)
    }

    pub fn has_lost_chunks(&self) -> bool {
        self.copies.without_copy > 0
    }

    /// Its start in both clocks.
    pub fn started(&self) -> Now {
        Now { catalog: CatalogTime(self.started_ms), wall: WallTime(self.date_ms) }
    }

    pub fn contents(&self) -> &ContentFindings {
        &self.comparing.findings
    }

    /// The wrong versions that this audit and the earlier ones have found, and that no later audit has cleared.
    pub fn wrong_versions(&self) -> WrongVersions {
        self.comparing.earlier.clone().united(&self.contents().wrong)
    }

    /// Moves to the next stage, and returns its work. `None` at the end of the audit.
    fn next_stage(&mut self) -> Option<Work> {
        let first = self.first_position();
        let only = self.only();
        let comparing = &mut self.comparing;
        match comparing.stage {
            Stage::Copies => {
                comparing.stage = Stage::Contents;
                Some(Work::Contents(Versions::after(first)))
            }
            Stage::Contents => {
                comparing.stage = Stage::Differing;
                Some(Work::Differing(0))
            }
            Stage::Differing => {
                // What this audit could not read or decrypt may still be wrong.
                let ContentFindings { unreadable, key_unavailable, has_overflowed, .. } = comparing.findings;
                let unread: u64 = self.copies.zones.iter().map(|zone| zone.unread).sum();
                if unreadable + key_unavailable + unread == 0 && !has_overflowed {
                    comparing.earlier.forget(only);
                }
                None
            }
        }
    }

    fn insert(&mut self, index: usize, work: Work) {
        self.task_count += 1;
        self.tasks.insert(index, Task { id: self.task_count, work, claim: None });
    }

    pub fn is_running(&self) -> bool {
        self.end.is_none()
    }

    /// Records how the audit ended. Later calls are ignored.
    pub fn finish(&mut self, end: RunEnd, now: CatalogTime) {
        self.end.get_or_insert((end, now.since(CatalogTime(self.started_ms))));
        self.tasks.clear();
    }

    /// Ends the audit if the catalog has lost commits since its start. The chunks that it has verified may be gone by now.
    pub fn check_generation(&mut self, generation: u64, now: CatalogTime) {
        if generation != self.generation {
            self.finish(
                RunEnd::Failed("the catalog was restored or lost commits meanwhile. Run the audit again".to_owned()),
                now,
            );
        }
    }

    /// The first task that is not `busy`, and that no other worker has claimed. An unshared catalog has no other workers.
    pub fn free_task(&self, worker: u64, busy: &BTreeSet<u64>, now: CatalogTime, is_shared: bool) -> Option<&Task> {
        let is_free = |claim: Claim| !is_shared || claim.worker == worker || claim.until_ms <= now.0;
        self.tasks.iter().find(|task| !busy.contains(&task.id) && task.claim.is_none_or(is_free))
    }

    /// Claims a task if it is still as `seen`, and returns its work. With `split`, the second half becomes a new task.
    pub fn claim(&mut self, worker: u64, seen: &Task, split: Option<(Work, Work)>, now: CatalogTime) -> Option<Work> {
        let index = self.tasks.iter().position(|task| task == seen)?;
        if let Some((first, rest)) = split {
            self.tasks[index].work = first;
            self.insert(index + 1, rest);
        }
        self.tasks[index].claim = Some(Claim { worker, until_ms: now.after(CLAIM_PERIOD).0, is_settling: false });
        Some(self.tasks[index].work.clone())
    }

    /// Renews a worker's claims of the `busy` tasks, and releases its others. It is working on `current`.
    pub fn keep_claims(&mut self, worker: u64, busy: &BTreeSet<u64>, current: Option<u64>, now: CatalogTime) {
        for task in &mut self.tasks {
            task.claim.take_if(|claim| claim.worker == worker && !busy.contains(&task.id));
            let Some(claim) = task.claim.as_mut().filter(|claim| claim.worker == worker) else { continue };
            claim.is_settling = current != Some(task.id);
            if claim.until_ms < now.after(CLAIM_PERIOD / 2).0 {
                claim.until_ms = now.after(CLAIM_PERIOD).0;
            }
        }
    }

    /// The tasks that a worker has claimed.
    pub fn claimed_by(&self, worker: u64) -> BTreeSet<u64> {
        self.tasks.iter().filter(|task| task.claim.is_some_and(|claim| claim.worker == worker)).map(|task| task.id).collect()
    }

    /// The bytes per second for a worker that reads data.
    pub fn rate(&self, worker: u64, now: CatalogTime) -> u64 {
        let claims = self.tasks.iter().filter(|task| task.work.reads_data()).filter_map(|task| task.claim);
        let others = claims.filter(|claim| claim.worker != worker && !claim.is_settling && claim.until_ms > now.0).count();
        let sharing_workers = if self.options.is_rate_per_gateway { 1 } else { 1 + others as u64 };
        self.options.bytes_per_second / sharing_workers
    }

    /// Adds an outcome, unless its work is no longer to be done. Returns whether it did.
    pub fn add(&mut self, outcome: &PartOutcome, now: CatalogTime) -> bool {
        let Some(index) = self.tasks.iter().position(|task| task.id == outcome.task && task.work == outcome.work) else {
            return false;
        };
        match &outcome.rest {
            Some(rest) => self.tasks[index].work = rest.clone(),
            None => drop(self.tasks.remove(index)),
        }
        let ObjectFindings { buckets, versions, bytes, broken, damaged } = outcome.objects;
        self.objects.buckets += buckets;
        self.objects.versions += versions;
        self.objects.bytes += bytes;
        self.objects.broken += broken;
        self.objects.damaged += damaged;
        self.object_problems.extend_from_slice(&outcome.object_problems);
        self.object_problems.truncate(WRONG_MAX);
        self.copies.add(&outcome.copies);
        self.comparing.findings.add(&outcome.contents);
        if self.tasks.is_empty() {
            match self.next_stage() {
                Some(work) => self.insert(0, work),
                None => self.finish(RunEnd::Done, now),
            }
        }
        true
    }

    pub fn report(self, now: CatalogTime, damaged: Vec<DamagedVersion>) -> AuditReport {
        let step = |task: &Task| match task.work {
            _ if task.claim.is_some_and(|claim| claim.is_settling) => AuditStep::SecondLook,
            Work::Objects(_) => AuditStep::Objects,
            Work::Copies(_) | Work::BucketCopies(_) => AuditStep::Copies,
            Work::Zone(_) => AuditStep::Zones,
            Work::Contents(_) | Work::Differing(_) => AuditStep::SecondLook,
        };
        let contents = self.comparing.findings;
        AuditReport {
            step: self.tasks.iter().map(step).min().unwrap_or(AuditStep::SecondLook),
            started: WallTime(self.date_ms),
            took: self.end.as_ref().map_or_else(|| now.since(CatalogTime(self.started_ms)), |(_, took)| *took),
            end: self.end.map(|(end, _)| end),
            objects: self.objects,
            wrong: self.object_problems.into_iter().chain(self.copies.wrong.iter().cloned()).collect(),
            is_truncated: contents.has_overflowed
                || self.objects.damaged > damaged.len() as u64
                || self.copies.without_copy > LOST_CHUNKS_MAX as u64,
            bucket: self.options.bucket,
            contents,
            copies: self.copies,
            damaged,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: CatalogTime = CatalogTime(1_000);
    const NONE: &BTreeSet<u64> = &BTreeSet::new();

    fn run() -> Run {
        let options = AuditOptions { bytes_per_second: 100, is_rate_per_gateway: false, ..AuditOptions::default() };
        Run::new(1, options, WallTime(0), START, &SessionView::default(), WrongVersions::default())
    }

    /// Claims the first free task, and returns an outcome with one chunk that finishes it.
    fn claim(run: &mut Run, worker: u64, now: CatalogTime) -> PartOutcome {
        let task = run.free_task(worker, NONE, now, true).unwrap().clone();
        let work = run.claim(worker, &task, None, now).unwrap();
        assert_eq!(run.claim(worker + 1, &task, None, now), None, "another worker saw the same task");
        let copies = AuditFindings { chunks: 1, ..AuditFindings::default() };
        let contents = ContentFindings::default();
        PartOutcome {
            task: task.id,
            work,
            rest: None,
            objects: ObjectFindings::default(),
            object_problems: Vec::new(),
            contents,
            copies,
        }
    }

    #[test]
    fn an_expired_claim_is_taken_over_and_its_work_counts_once() {
        let mut run = run();
        let later = START.after(CLAIM_PERIOD);
        let slow = claim(&mut run, 1, START);
        let renewed = claim(&mut run, 2, START);
        run.keep_claims(2, &[renewed.task].into(), Some(renewed.task), later);
        let successor = claim(&mut run, 3, later);
        assert_eq!(successor.task, slow.task);
        assert_ne!(claim(&mut run, 4, later).task, renewed.task);
        assert_eq!([&slow, &successor, &slow].map(|outcome| run.add(outcome, later)), [true, false, false]);
        assert_eq!(run.copies.chunks, 1);
    }

    #[test]
    fn the_readers_of_copies_divide_an_explicit_rate() {
        let mut run = run();
        claim(&mut run, 1, START);
        claim(&mut run, 2, START);
        assert_eq!([run.rate(2, START), run.rate(3, START), run.rate(3, START.after(CLAIM_PERIOD))], [100, 50, 100]);
        run.options.is_rate_per_gateway = true;
        assert_eq!(run.rate(3, START), 100);
    }

    /// P5.
    #[test]
    fn a_restore_fails_a_running_audit_and_keeps_a_finished_one() {
        let mut running = run();
        let mut finished = run();
        while finished.is_running() {
            let outcome = claim(&mut finished, 1, START);
            assert!(finished.add(&outcome, START));
        }
        running.check_generation(1, START);
        finished.check_generation(1, START);
        assert!(matches!(running.end, Some((RunEnd::Failed(_), _))));
        assert!(finished.report(START, Vec::new()).is_whole());
    }
}
