//! Runs the rounds of each job, and restarts a job after a panic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cairn_types::{Backoff, STATEMENT_LOG, ZoneIndex};
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tracing::Instrument as _;

use crate::{Context, Job, Leaseholder, Registration, catch_panic, spawn_essential};

/// The first delay after a failed round. It doubles up to the job's interval.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(500);

/// A group of jobs that stop together. Dropping it asks them to stop, and does not wait for them.
#[derive(Default)]
pub struct Runner {
    leaseholder: Arc<OnceLock<Arc<dyn Leaseholder>>>,
    jobs: Mutex<Jobs>,
}

#[derive(Default)]
struct Jobs {
    contexts: Vec<Arc<Context>>,
    tasks: Vec<JoinHandle<()>>,
    /// The names of the paused jobs; `None` until they are known.
    paused: Option<BTreeSet<String>>,
    rates: BTreeMap<String, u64>,
}

impl Runner {
    /// Lets the jobs take leases. Until then, no job has its lease.
    pub fn use_leases(&self, leaseholder: Arc<dyn Leaseholder>) {
        let _ = self.leaseholder.set(leaseholder);
    }

    /// Starts a job. One that can be paused runs its first round after [`Runner::set_paused`], so a pause survives a restart.
    pub fn start(&self, registration: Registration) {
        let registration = Arc::new(registration);
        for context in self.register(&registration) {
            let registration = Arc::clone(&registration);
            let mut job = registration.create(&context);
            let task = spawn_essential(context.settings.name, async move { supervise(&registration, &context, &mut job).await });
            self.jobs.lock().tasks.push(task);
        }
    }

    /// Creates the context of each instance of a job.
    pub(crate) fn register(&self, registration: &Registration) -> Vec<Arc<Context>> {
        let zones = if registration.is_per_zone { ZoneIndex::ALL.map(Some).to_vec() } else { vec![None] };
        let create = |zone| Arc::new(Context::new(registration.settings.clone(), zone, Arc::clone(&self.leaseholder)));
        let contexts: Vec<Arc<Context>> = zones.into_iter().map(create).collect();
        let mut jobs = self.jobs.lock();
        for context in &contexts {
            context.set_rates(&jobs.rates);
            if let Some(paused) = &jobs.paused {
                context.set_paused(paused);
            }
            jobs.contexts.push(Arc::clone(context));
        }
        contexts
    }

    /// Pauses the jobs with these names, if they can be paused, and resumes all others.
    pub fn set_paused(&self, names: BTreeSet<String>) {
        let mut jobs = self.jobs.lock();
        for context in &jobs.contexts {
            context.set_paused(&names);
        }
        jobs.paused = Some(names);
    }

    /// Assigns rates to the adjustable jobs with these names. All others return to their configured rates.
    pub fn set_rates(&self, rates: BTreeMap<String, u64>) {
        let mut jobs = self.jobs.lock();
        for context in &jobs.contexts {
            context.set_rates(&rates);
        }
        jobs.rates = rates;
    }

    /// The context of each job, which reports its status.
    pub fn contexts(&self) -> Vec<Arc<Context>> {
        self.jobs.lock().contexts.clone()
    }

    /// Lets each job finish its current operation, and aborts those that are still running at the deadline.
    pub async fn stop(&self, deadline: Instant) {
        for mut task in self.shut_down() {
            if tokio::time::timeout_at(deadline, &mut task).await.is_err() {
                tracing::warn!("a background job did not stop in time and was aborted");
                task.abort();
            }
        }
    }

    /// Cancels all jobs at their next await point, as a crash would.
    pub fn abort(&self) {
        // Abort before waking the jobs, so that none of them stops cleanly.
        self.jobs.lock().tasks.iter().for_each(JoinHandle::abort);
        self.shut_down();
    }

    pub(crate) fn shut_down(&self) -> Vec<JoinHandle<()>> {
        let mut jobs = self.jobs.lock();
        for context in &jobs.contexts {
            context.shut_down();
        }
        std::mem::take(&mut jobs.tasks)
    }
}

impl Drop for Runner {
    fn drop(&mut self) {
        self.shut_down();
    }
}

/// Runs a job until shutdown, and replaces it after each panic.
pub(crate) async fn supervise(registration: &Registration, context: &Arc<Context>, job: &mut Box<dyn Job>) {
    let mut delay = Duration::ZERO;
    while context.wait_until_active().await {
        let started = Instant::now();
        let Err(panic) = catch_panic(run_rounds(context, job.as_mut())).await else { continue };
        *job = registration.create(context);
        context.set_failing();
        context.back_off_after_panic(&panic, started, &mut delay).await;
    }
}

/// Runs rounds until the job is paused or the gateway shuts down.
async fn run_rounds(context: &Context, job: &mut dyn Job) {
    let settings = &context.settings;
    let mut retry_delay = Duration::ZERO;
    while !context.should_stop() {
        context.begin_round();
        let span = tracing::trace_span!(target: STATEMENT_LOG, parent: None, "job", job = settings.name);
        let round = job.round().instrument(span.clone());
        let finished = if settings.is_cancellable { context.unless_stopped(round).await } else { Some(round.await) };
        let Some(result) = finished else { break };
        context.end_round(&result);
        tracing::trace!(target: STATEMENT_LOG, parent: &span, is_idle = matches!(result, Ok(false)), "a round has ended");
        let backoff = Backoff { min: RETRY_DELAY_MIN, max: settings.interval };
        retry_delay = if result.is_ok() { Duration::ZERO } else { backoff.after(retry_delay) };
        match result {
            Ok(true) => context.sleep(settings.busy_delay).await,
            Ok(false) => {
                context.unless_stopped(tokio::time::timeout(settings.interval, job.wait_for_work())).await;
            }
            Err(_) => context.sleep(retry_delay).await,
        }
    }
    job.stop().await;
}
