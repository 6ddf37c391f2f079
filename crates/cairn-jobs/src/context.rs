//! The state that a job shares with its runner. It outlives a panic of the job.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cairn_types::{Backoff, ZoneIndex};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::job_rate::{JobRate, Throttle};
use crate::lease::{Lease, LeaseError, LeaseName, LeaseResult, Leaseholder};
use crate::members::{Members, Membership};
use crate::status::{Counter, Counts, JobState, JobStatus, Wait};

/// An error that repeats is logged once in this interval.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// The delay before a job or a child that panicked is created again.
const RESTART_BACKOFF: Backoff = Backoff { min: Duration::from_secs(1), max: Duration::from_secs(30) };
/// The last error is cut to this many characters.
const ERROR_LENGTH_MAX: usize = 500;

/// See the methods of [`crate::Registration`].
#[derive(Clone, Default)]
pub(crate) struct Settings {
    pub name: &'static str,
    pub interval: Duration,
    pub busy_delay: Duration,
    pub lease: Option<LeaseName>,
    pub throttle: Option<Arc<Throttle>>,
    pub rate: Option<JobRate>,
    pub progress: Option<Counter>,
    pub is_pausable: bool,
    pub is_cancellable: bool,
}

/// A job's lease, rate limit, counters and stop signal.
pub struct Context {
    pub(crate) settings: Settings,
    pub(crate) zone: Option<ZoneIndex>,
    lease: Option<Lease>,
    membership: Membership,
    leaseholder: Arc<OnceLock<Arc<dyn Leaseholder>>>,
    pub(crate) control: Mutex<Control>,
    control_changed: Notify,
    activity: Mutex<Activity>,
    /// Each task that waits for its restart holds a clone, so a reference count above 1 means that the job is failing.
    restarting: Arc<()>,
}

#[derive(Default)]
pub(crate) struct Control {
    is_shut_down: bool,
    /// `None` until it is known.
    is_paused: Option<bool>,
    /// Stays set until the round has ended, even if the job is resumed earlier. A job can therefore check it twice.
    should_stop: bool,
}

#[derive(Default)]
struct Activity {
    state: JobState,
    counters: BTreeMap<&'static str, u64>,
    /// When the job last made progress or began to work. `None` once a round has ended without an error.
    stalled_since: Option<Instant>,
    errors: u64,
    panics: u64,
    last_error: Option<(String, Instant)>,
    last_logged: Option<Instant>,
    wait: Option<Wait>,
    assigned_rate: Option<u64>,
}

impl Context {
    pub(crate) fn new(settings: Settings, zone: Option<ZoneIndex>, leaseholder: Arc<OnceLock<Arc<dyn Leaseholder>>>) -> Self {
        let lease = settings.lease.map(|name| Lease::new(name, zone));
        Self {
            settings,
            zone,
            lease,
            membership: Membership::default(),
            leaseholder,
            control: Mutex::default(),
            control_changed: Notify::new(),
            activity: Mutex::default(),
            restarting: Arc::default(),
        }
    }

    /// Whether this gateway runs the job for all gateways. Acquires or confirms the lease if necessary.
    pub async fn has_lease(&self) -> LeaseResult<bool> {
        let (Some(lease), Some(holder)) = (&self.lease, self.leaseholder.get()) else { return Ok(false) };
        lease.hold(&**holder).await
    }

    /// The gateways that share the job's work. This gateway becomes one of them.
    pub async fn members(&self) -> LeaseResult<Members> {
        let holder = self.leaseholder.get().ok_or_else(|| LeaseError("the store is not open".to_owned()))?;
        self.membership.members(self.settings.name, &**holder).await
    }

    /// Leaves the job to the other gateways.
    pub async fn release_lease(&self) -> LeaseResult<()> {
        let (Some(lease), Some(holder)) = (&self.lease, self.leaseholder.get()) else { return Ok(()) };
        lease.release(&**holder).await
    }

    /// Whether the job is paused or the gateway is shutting down. The job then finishes its operation and starts no other.
    pub fn should_stop(&self) -> bool {
        self.control.lock().should_stop
    }

    /// Sleeps for this duration, or until the job should stop.
    pub async fn sleep(&self, duration: Duration) {
        self.unless_stopped(tokio::time::sleep(duration)).await;
    }

    /// Waits until the job's rate limit allows this cost, or until the job should stop.
    pub async fn throttle(&self, cost: u64) {
        if let Some(throttle) = &self.settings.throttle {
            self.unless_stopped(throttle.take(cost)).await;
        }
    }

    /// Changes the rate of [`Context::throttle`], unless an administrator has set one.
    pub fn adapt_rate(&self, per_second: u64) {
        if let Some(throttle) = &self.settings.throttle {
            throttle.adapt(per_second);
        }
    }

    /// The rate that an administrator has set in place of the configured one.
    pub fn assigned_rate(&self) -> Option<u64> {
        self.activity.lock().assigned_rate
    }

    /// Runs `work`, but cancels it and returns `None` when the job should stop.
    pub async fn unless_stopped<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.wait_for(|control| control.should_stop.then_some(())) => None,
            result = work => Some(result),
        }
    }

    /// Counts finished work. Unless the amount is zero, this shows that the job is not stalled.
    pub fn advance(&self, counter: Counter, amount: u64) {
        self.add(counter, amount);
        if amount > 0 {
            self.record_progress();
        }
    }

    /// Shows that a long round is not stalled.
    pub fn record_progress(&self) {
        let mut activity = self.activity.lock();
        activity.state = JobState::Running;
        activity.stalled_since = Some(Instant::now());
    }

    /// Counts something that is not progress, such as a failure.
    pub fn add(&self, counter: Counter, amount: u64) {
        *self.activity.lock().counters.entry(counter.0).or_default() += amount;
    }

    /// Sets a counter that can also fall.
    pub fn set(&self, counter: Counter, value: u64) {
        self.activity.lock().counters.insert(counter.0, value);
    }

    /// Logs an error and shows it to administrators. A job calls this for an error that does not end its round.
    pub fn record_error(&self, error: impl Display) {
        let error: String = error.to_string().chars().take(ERROR_LENGTH_MAX).collect();
        let now = Instant::now();
        let mut activity = self.activity.lock();
        activity.errors += 1;
        let previous = activity.last_error.replace((error.clone(), now));
        let is_repeated = previous.is_some_and(|(last, _)| last == error);
        if is_repeated && activity.last_logged.is_some_and(|at| at.elapsed() < LOG_INTERVAL) {
            return;
        }
        activity.last_logged = Some(now);
        drop(activity);
        let zone = self.zone.map(ZoneIndex::get);
        tracing::warn!(job = self.settings.name, zone, error, "a background job failed; retrying");
    }

    /// Counts a panic that the job has caught, which raises the alert.
    pub fn count_panic(&self) {
        self.activity.lock().panics += 1;
    }

    /// Shows administrators what the job waits for, or that it no longer waits.
    pub fn set_wait(&self, wait: Option<Wait>) {
        self.activity.lock().wait = wait;
    }

    /// The job's status.
    pub fn status(&self) -> JobStatus {
        let Settings { name, progress, is_pausable, .. } = self.settings;
        let activity = self.activity.lock();
        let may_wait = matches!(activity.state, JobState::Idle | JobState::Running);
        JobStatus {
            name: name.to_owned(),
            zone: self.zone.map(ZoneIndex::get),
            state: if Arc::strong_count(&self.restarting) > 1 { JobState::Failing } else { activity.state },
            is_pausable,
            lease: self.lease.as_ref().map(|lease| lease.name.clone()),
            has_lease: self.lease.as_ref().zip(self.leaseholder.get()).is_some_and(|(lease, holder)| lease.is_held(&**holder)),
            progress: progress.map(|counter| counter.0.to_owned()),
            counts: Counts(activity.counters.iter().map(|(name, value)| ((*name).to_owned(), *value)).collect()),
            stalled_for: activity.stalled_since.map_or_default(|since| since.elapsed()),
            errors: activity.errors,
            panics: activity.panics,
            last_error: activity.last_error.as_ref().map(|(error, at)| (error.clone(), at.elapsed())),
            rate: self.settings.rate.map(|rate| JobRate { assigned: activity.assigned_rate, ..rate }),
            wait: if may_wait { activity.wait.clone() } else { None },
        }
    }

    pub(crate) fn begin_round(&self) {
        let mut activity = self.activity.lock();
        activity.stalled_since.get_or_insert_with(Instant::now);
        if activity.state != JobState::Failing {
            activity.state = JobState::Running;
        }
    }

    pub(crate) fn end_round(&self, result: &Result<bool, impl Display>) {
        match result {
            Ok(has_more) => self.set_state(if *has_more { JobState::Running } else { JobState::Idle }),
            Err(error) => {
                self.record_error(error);
                self.set_failing();
            }
        }
    }

    pub(crate) fn set_failing(&self) {
        self.activity.lock().state = JobState::Failing;
    }

    /// Counts a panic, and waits for the restart. The delay doubles, unless the task has run well since `started`.
    pub(crate) async fn back_off_after_panic(&self, message: &str, started: Instant, delay: &mut Duration) {
        self.count_panic();
        self.record_error(message);
        let has_run_well = started.elapsed() > RESTART_BACKOFF.max;
        *delay = RESTART_BACKOFF.after(if has_run_well { Duration::ZERO } else { *delay });
        let _restarting = Arc::clone(&self.restarting);
        self.sleep(*delay).await;
    }

    fn set_state(&self, state: JobState) {
        let mut activity = self.activity.lock();
        activity.state = state;
        activity.stalled_since = None;
    }

    pub(crate) fn set_paused(&self, names: &BTreeSet<String>) {
        let is_paused = self.settings.is_pausable && names.contains(self.settings.name);
        let mut control = self.control.lock();
        control.should_stop |= is_paused;
        if control.is_paused.replace(is_paused) != Some(is_paused) {
            self.control_changed.notify_waiters();
        }
    }

    pub(crate) fn set_rates(&self, rates: &BTreeMap<String, u64>) {
        let is_adjustable = self.settings.rate.is_some();
        let rate = if is_adjustable { rates.get(self.settings.name).copied() } else { None };
        self.activity.lock().assigned_rate = rate;
        if let Some(throttle) = &self.settings.throttle {
            throttle.assign(rate);
        }
    }

    pub(crate) fn shut_down(&self) {
        let mut control = self.control.lock();
        control.is_shut_down = true;
        control.should_stop = true;
        self.control_changed.notify_waiters();
    }

    /// Waits while the job is paused or may be paused. Returns `false` at shutdown.
    pub(crate) async fn wait_until_active(&self) -> bool {
        self.wait_for(|control| {
            if control.is_shut_down {
                return Some(false);
            }
            if control.is_paused == Some(true) {
                self.set_state(JobState::Paused);
                return None;
            }
            let may_be_paused = self.settings.is_pausable && control.is_paused.is_none();
            if may_be_paused {
                return None;
            }
            control.should_stop = false;
            Some(true)
        })
        .await
    }

    /// Waits until `check` returns a value. It runs again after each change of the control state.
    async fn wait_for<T>(&self, check: impl Fn(&mut Control) -> Option<T>) -> T {
        loop {
            // Created before the check, so that no change is missed.
            let changed = self.control_changed.notified();
            if let Some(result) = check(&mut self.control.lock()) {
                return result;
            }
            changed.await;
        }
    }
}
