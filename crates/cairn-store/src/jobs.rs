//! The store's background jobs, and their control by administrators (ADR 38).
//!
//! A pause and a rate are settings in the first catalog database, which each gateway polls. A gateway that holds a job's lease
//! reports the job's status in a catalog note, so that any gateway can list it. Nothing but that list depends on the note.

mod settings;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_catalog::CatalogResult;
use cairn_catalog::notes::{JOB_REPORTS, Note};
pub use cairn_jobs::{Context, Counter, Counts, Job, JobRate, JobState, JobStatus, RateLimiter, RateUnit, Registration, Round};
use cairn_jobs::{JobError, Runner};
use cairn_replica::SessionSupervisor;
use cairn_replica::data_path::probe;
pub use cairn_replica::jobs::{
    collector, compact, conversion, corrupt_copies, deletion, indexer, quarantine, repair, scrub, survey,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use self::settings::{AcceptedDrains, Pauses, Rates};
use crate::api::{Author, StoreResult};
use crate::core::Core;
use crate::following::follow;
pub use crate::objects::lifecycle::counters as lifecycle;
use crate::objects::{reaper, trash};

/// How often a gateway reads the pauses and the rates.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How often a gateway reports the jobs whose leases it holds.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
const REPORTS: Note<Vec<JobReport>> = JOB_REPORTS.json();
/// How long a listing waits for the catalog. Jobs fail mostly while it is unavailable, so the list must work without it.
const LIST_TIMEOUT: Duration = Duration::from_secs(3);
/// How often an additional database's copy of the settings is compared with the first database.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(10);

/// The status of a job on the gateway that held its lease.
#[derive(Serialize, Deserialize)]
struct JobReport {
    gateway: String,
    status: JobStatus,
}

impl JobReport {
    fn is_about(&self, job: &JobStatus) -> bool {
        (&self.status.name, self.status.zone) == (&job.name, job.zone)
    }

    /// The holder's status, with what this gateway's own status of the job adds to it.
    fn updated_by(&self, own: JobStatus) -> JobStatus {
        let reported = &self.status;
        // This gateway knows of a pause or its end before the holder's next report.
        let is_either_paused = own.state == JobState::Paused || reported.state == JobState::Paused;
        let state = if is_either_paused { own.state } else { reported.state };
        // Gateways that share a job have different work, so any of them may be the one that waits.
        let wait = if state == JobState::Paused { None } else { own.wait.or_else(|| reported.wait.clone()) };
        let assigned = own.rate.and_then(|rate| rate.assigned);
        let rate = match reported.rate {
            Some(rate) => Some(JobRate { assigned, ..rate }),
            None => own.rate,
        };
        JobStatus { state, wait, rate, ..reported.clone() }
    }
}

/// A job as administrators see it.
#[derive(Debug, Clone)]
pub struct ListedJob {
    /// The holder's status if it has reported one, and otherwise this gateway's.
    pub status: JobStatus,
    /// The gateway that runs the job. That is this one for a job without a lease, and `None` if no holder is known.
    pub holder: Option<String>,
    /// Whether `status` is that of a gateway that only waits for the lease.
    pub is_standby: bool,
}

/// The background jobs of one store.
pub struct Jobs {
    core: Arc<Core>,
    runner: Runner,
    /// The heartbeat stops last, because running writes need their session.
    heartbeat: Runner,
    /// The jobs of other runners.
    attached: Mutex<Vec<Arc<Context>>>,
    /// Orders the readers of the settings, so that an older response cannot replace a newer one.
    refreshing: tokio::sync::Mutex<()>,
    /// Whether the first database's settings apply. An additional database must have compared its copy with them (B19).
    is_following: AtomicBool,
}

impl Jobs {
    pub(crate) fn new(core: &Arc<Core>, sessions: &Arc<SessionSupervisor>) -> Arc<Self> {
        let replicator = &core.replicator;
        let config = &core.config;
        let jobs = Arc::new(Self {
            core: Arc::clone(core),
            runner: Runner::default(),
            heartbeat: Runner::default(),
            attached: Mutex::new(replicator.queue_jobs()),
            refreshing: tokio::sync::Mutex::default(),
            is_following: AtomicBool::new(config.database == 0),
        });
        jobs.runner.use_leases(replicator.leaseholder());
        jobs.heartbeat.start(sessions.job());
        jobs.start(probe::job(replicator));
        if config.runs_jobs {
            let weak = Arc::downgrade(&jobs);
            let control = move |_| Control { jobs: weak.clone(), next_report: Instant::now(), next_follow: Instant::now() };
            jobs.start(Registration::new("job-control", POLL_INTERVAL, control).cancellable());
            jobs.start(repair::job(replicator, config.repair.clone()));
            jobs.start(repair::pace::job(replicator, config.repair.clone()));
            jobs.start(survey::job(replicator));
            jobs.start(survey::watch_job(replicator));
            jobs.start(corrupt_copies::job(replicator));
            jobs.start(crate::losses::census::job(core));
            jobs.start(cairn_replica::previews::job(replicator));
            jobs.start(deletion::job(replicator, config.deletion.clone()));
            jobs.start(collector::job(replicator, config.collector.clone()));
            jobs.start(compact::job(replicator, config.compaction.clone()));
            jobs.start(scrub::job(replicator, config.scrub.clone()));
            jobs.start(quarantine::job(replicator, config.quarantine.clone()));
            if replicator.has_volumes() {
                jobs.start(indexer::job(replicator, indexer::IndexerConfig::default()));
            }
            jobs.start(conversion::job(replicator, config.conversion.clone()));
            jobs.start(crate::storage_classes::job(core));
            jobs.start(reaper::job(core));
            jobs.start(trash::job(core));
            jobs.start(crate::objects::lifecycle::job(core));
        }
        jobs
    }

    /// Starts a job, which stops with the store.
    pub fn start(&self, job: Registration) {
        self.runner.start(job);
    }

    /// Lists the jobs of a runner that outlives the store, and lets them take leases. They cannot be paused.
    pub fn attach(&self, runner: &Runner) {
        runner.use_leases(self.core.replicator.leaseholder());
        self.include(runner.contexts());
    }

    /// Lists jobs that take no leases. A lease would make the catalog's own jobs keep the catalog alive.
    pub fn include(&self, jobs: Vec<Arc<Context>>) {
        self.attached.lock().extend(jobs);
    }

    /// The status of each job on this gateway, ordered by name and zone.
    pub fn statuses(&self) -> Vec<JobStatus> {
        let contexts = [self.runner.contexts(), self.heartbeat.contexts(), self.attached.lock().clone()].concat();
        let mut statuses: Vec<JobStatus> = contexts.iter().map(|context| context.status()).collect();
        statuses.sort_by(|first, second| (&first.name, first.zone).cmp(&(&second.name, second.zone)));
        statuses
    }

    /// The counters of all jobs on this gateway since start-up.
    pub fn counts(&self) -> Counts {
        Counts::total(&self.statuses())
    }

    /// Lists each job with its holder. Without the catalog, it has only what this gateway knows.
    pub async fn list(&self) -> Vec<ListedJob> {
        let is_shared = self.core.catalog.is_shared();
        let gateway = &self.core.config.gateway;
        let (holders, reports) = if is_shared
            && self.core.outage().is_none()
            && let Ok(Ok(found)) = tokio::time::timeout(LIST_TIMEOUT, self.holders_and_reports()).await
        {
            found
        } else {
            (Vec::new(), Vec::new())
        };
        let listed = |own: JobStatus| {
            let lease = if is_shared { own.lease.as_ref() } else { None };
            let Some(lease) = lease else {
                return ListedJob { status: own, holder: Some(gateway.clone()), is_standby: false };
            };
            let holder = holders.iter().find(|(name, _)| name == lease).map(|(_, holder)| holder.clone());
            let is_holder = own.has_lease && holder.as_ref().is_none_or(|holder| holder == gateway);
            // A failure here matters too, because this gateway may have to take over.
            if is_holder || own.state == JobState::Failing {
                return ListedJob { status: own, holder, is_standby: false };
            }
            match reports.iter().find(|report| report.is_about(&own) && Some(&report.gateway) == holder.as_ref()) {
                Some(report) => ListedJob { status: report.updated_by(own), holder, is_standby: false },
                None => ListedJob { is_standby: own.state != JobState::Paused, status: own, holder },
            }
        };
        self.statuses().into_iter().map(listed).collect()
    }

    /// The name of each lease with the gateway that holds it, and the reports.
    async fn holders_and_reports(&self) -> CatalogResult<(Vec<(String, String)>, Vec<JobReport>)> {
        let catalog = &self.core.catalog;
        let (leases, sessions, (_, reports)) =
            futures::try_join!(catalog.leases(), catalog.sessions(), REPORTS.load(self.core.notes()))?;
        let gateway_of = |session| sessions.open.iter().find(|(id, _)| *id == session).map(|(_, record)| record.gateway.clone());
        let holders = leases.into_iter().filter_map(|(name, lease)| Some((name, gateway_of(lease.session)?)));
        Ok((holders.collect(), reports.unwrap_or_default()))
    }

    /// Reports the jobs whose leases this gateway holds. Returns `false` if another gateway changed the note first.
    async fn report(&self) -> CatalogResult<bool> {
        let held: Vec<JobStatus> = self.statuses().into_iter().filter(|status| status.has_lease).collect();
        if held.is_empty() {
            return Ok(true);
        }
        let (revision, reports) = REPORTS.load(self.core.notes()).await?;
        let mut reports = reports.unwrap_or_default();
        reports.retain(|report| !held.iter().any(|status| report.is_about(status)));
        reports.extend(held.into_iter().map(|status| JobReport { gateway: self.core.config.gateway.clone(), status }));
        REPORTS.save(self.core.notes(), revision, &reports).await
    }

    /// Pauses or resumes a job on all gateways, and returns whether that changed anything. Call it on the first database. The
    /// caller checks that the job exists and can be paused.
    pub async fn set_paused(&self, author: &Author, name: &str, is_paused: bool) -> StoreResult<bool> {
        let pauses = Pauses(&self.core);
        let is_changed = pauses.entries().await?.contains_key(name) != is_paused;
        if is_changed {
            let request = pauses.change(name, is_paused).await?;
            self.core.change_by(author, |catalog| catalog.change_store_setting(request.clone())).await?;
        }
        // If this fails, the next poll applies the change.
        let _ = self.refresh().await;
        Ok(is_changed)
    }

    /// Sets a job's rate on all gateways. With `None`, each gateway uses its configured rate again. Returns whether that changed
    /// anything. Call it on the first database. The caller checks that the job has a rate.
    pub async fn set_rate(&self, author: &Author, name: &str, per_second: Option<u64>) -> StoreResult<bool> {
        let is_changed = Rates(&self.core).entries().await?.get(name).copied() != per_second;
        if is_changed {
            let request = Rates::change(name, per_second);
            self.core.change_by(author, |catalog| catalog.change_store_setting(request.clone())).await?;
        }
        // If this fails, the next poll applies the change.
        let _ = self.refresh().await;
        Ok(is_changed)
    }

    /// Applies the first database's pauses and rates. This needs no other database, so a job that continues after an outage of
    /// its own database has the current settings.
    async fn refresh(&self) -> StoreResult<()> {
        if !self.is_following.load(Ordering::Acquire) {
            return Ok(());
        }
        let first = if self.core.config.database == 0 { None } else { self.core.first().map(|first| Arc::clone(&first.core)) };
        let first = first.as_ref().unwrap_or(&self.core);
        let _refreshing = self.refreshing.lock().await;
        // The jobs start once the pauses are known, so the rates are applied first. A failure to read the rates is returned last,
        // because the jobs must run without their rates too.
        let rates_applied = Rates(first).entries().await.map(|rates| self.runner.set_rates(rates));
        let pauses = Pauses(first).entries().await?;
        self.runner.set_paused(pauses.into_keys().collect());
        rates_applied
    }

    /// Brings an additional database's format and its copy of the settings up to date, and applies the settings (B19).
    pub(crate) async fn follow(&self) -> Result<(), JobError> {
        let own = &*self.core;
        let first = own.first().ok_or("the first catalog database is not open")?;
        // During an outage, this database cannot store the copy, even if its standbys serve reads. The settings are only applied.
        if own.catalog.outage().is_some() && self.is_following.load(Ordering::Acquire) {
            return Ok(self.refresh().await?);
        }
        let copy = async {
            let format = first.format_status().await?.format;
            own.change(|catalog| catalog.raise_format(format)).await?;
            follow("pauses", &Pauses(&first.core), &Pauses(own)).await?;
            follow("rates", &Rates(&first.core), &Rates(own)).await?;
            follow("accepted drains", &AcceptedDrains(&first.core), &AcceptedDrains(own)).await
        };
        let copied = own.if_available(copy).await;
        self.is_following.fetch_or(copied.is_ok(), Ordering::AcqRel);
        self.refresh().await?;
        copied
    }

    /// Stops the jobs, waits for running writes, and then closes the sessions.
    pub(crate) async fn stop(&self, deadline: Instant) {
        self.runner.stop(deadline).await;
        self.core.replicator.drain(deadline.saturating_duration_since(Instant::now())).await;
        // Closing is one commit, which gets some time even if draining used all of it. Otherwise the session expires.
        self.heartbeat.stop(deadline.max(Instant::now() + Duration::from_secs(1))).await;
        self.core.replicator.abort();
    }

    /// Behaves like a crash.
    pub(crate) fn abort(&self) {
        self.runner.abort();
        self.heartbeat.abort();
        self.core.replicator.abort();
    }
}

/// The job that applies pauses and rates, and reports to the other gateways.
struct Control {
    jobs: Weak<Jobs>,
    next_report: Instant,
    next_follow: Instant,
}

impl Job for Control {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            let Some(jobs) = self.jobs.upgrade() else { return Ok(false) };
            let is_additional = jobs.core.config.database != 0;
            if is_additional && Instant::now() >= self.next_follow && jobs.core.first().is_some() {
                jobs.follow().await?;
                self.next_follow = Instant::now() + FOLLOW_INTERVAL;
            } else {
                jobs.refresh().await?;
            }
            let report = async { Ok::<_, JobError>(jobs.report().await?) };
            if Instant::now() >= self.next_report && jobs.core.if_available(report).await? {
                self.next_report = Instant::now() + REPORT_INTERVAL;
            }
            Ok(false)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_note_is_stable() {
        let text = concat!(
            r#"[{"gateway":"gateway","status":{"name":"compaction","zone":1,"state":"Idle","is_pausable":true,"#,
            r#""lease":"compact 1","has_lease":true,"progress":"chunks_moved","counts":{"old_copies_deleted":0},"#,
            r#""stalled_for":{"secs":2,"nanos":5},"errors":1,"panics":0,"last_error":["why",{"secs":2,"nanos":5}],"#,
            r#""wait":{"zone":1,"reason":"full"}}}]"#
        );
        cairn_testkit::notes::assert_stable(|| REPORTS, "jobs-1", text).await;
    }
}
