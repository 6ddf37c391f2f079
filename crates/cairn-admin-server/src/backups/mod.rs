//! The runs of a store's backup. One gateway performs each, and reports to the others in a note, which outlasts a restart.

mod plan;
pub(crate) mod restore;
pub(crate) mod schedule;
mod views;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cairn_admin_api::{self as api, BackupState, FailureCode};
use cairn_catalog::notes::{LAST_BACKUP, LATEST_BACKUP_RUN, Note, NoteAccess};
use cairn_catalog::{CatalogError, with_timeout};
use cairn_disk::{Clock as _, Environment, SystemClock};
use cairn_jobs::RunEnd;
use cairn_maintenance::backup::{
    BackupRun, Directory, RunOptions, Source, SourceCatalog, Start, has_saved_keys, record_completion,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::time::Instant;

use self::plan::{Plan, Prepared};
pub use self::views::{backup_contents, backup_objects};
use crate::views::iso8601;
use crate::{Admin, ApiError, ApiResult, Mode, Services};

const NOTE: Note<Latest> = LATEST_BACKUP_RUN.json();
const NOTE_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a run reports, and learns whether it should stop.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// A run without a report for this long has lost its gateway. That outlasts a failover.
const SILENCE_MAX: Duration = Duration::from_secs(90);
/// How long a request or a shutdown waits for a run to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// The age at which the last complete backup is old. The alert `CairnBackupFailing` has the same.
const AGE_MAX_MS: u64 = 2 * 24 * 3_600_000;

/// The running or most recent run of any gateway.
#[derive(Clone, Serialize, Deserialize)]
struct Latest {
    backup: api::Backup,
    plan: Plan,
    /// The wall time of its snapshot.
    taken_ms: Option<u64>,
    /// The catalog time of its last report.
    reported_ms: u64,
    /// Counts the runs that repeat the same request, from 1.
    attempt: u32,
    is_scheduled: bool,
    /// Whether an administrator has asked it to stop.
    is_stopped: bool,
}

/// Why a run starts.
enum Trigger {
    Administrator,
    /// It starts only if the latest run is still the one with the ID `replaces`, so that one gateway wins.
    Automatic {
        replaces: String,
        attempt: u32,
        is_scheduled: bool,
        /// Whether it is the first run of a schedule in the configuration, which creates the backup.
        is_first: bool,
    },
}

fn notes(services: &Services) -> NoteAccess<'_> {
    services.first.catalog.notes().with_deadline(NOTE_TIMEOUT)
}

#[allow(clippy::needless_pass_by_value, reason = "passed to `map_err`")]
fn unavailable(error: CatalogError) -> ApiError {
    ApiError::unavailable(format!("cannot reach the state of the backup in the catalog: {error}"))
}

async fn catalog_time_ms(services: &Services) -> ApiResult<u64> {
    Ok(with_timeout(NOTE_TIMEOUT, services.first.catalog.time()).await.map_err(unavailable)?.0)
}

impl Latest {
    /// Also returns the age of its last report.
    async fn load(services: &Services) -> ApiResult<Option<(Self, Duration)>> {
        let Some(latest) = NOTE.load(notes(services)).await.map_err(unavailable)?.1 else { return Ok(None) };
        let age = latest.age(catalog_time_ms(services).await?);
        Ok(Some((latest, age)))
    }

    fn age(&self, now_ms: u64) -> Duration {
        Duration::from_millis(now_ms.saturating_sub(self.reported_ms))
    }

    /// Whether another gateway performs it. An embedded store has no other (L10).
    fn runs_elsewhere(&self, services: &Services, age: Duration) -> bool {
        self.backup.state == BackupState::Running && services.first.catalog.is_shared() && age < SILENCE_MAX
    }
}

/// This gateway's part in backups.
#[derive(Default)]
pub(crate) struct Backups {
    /// Its running or most recent run, and the destination.
    own: Mutex<Option<(Arc<BackupRun>, String)>>,
    /// Held while a run starts.
    starting: tokio::sync::Mutex<()>,
    is_shut_down: AtomicBool,
    /// Whether it has seen that the schedule in its configuration has had its first run.
    has_declared_run: AtomicBool,
    /// Its running or most recent restore.
    restore: Mutex<Option<Arc<restore::Restore>>>,
}

impl Backups {
    fn own(&self) -> Option<api::Backup> {
        let (run, directory) = self.own.lock().clone()?;
        Some(views::of_run(&run, &directory, run.control.end()))
    }

    /// Stops this gateway's run, and waits a limited time for it.
    async fn stop_own(&self) {
        let Some((run, _)) = self.own.lock().clone() else { return };
        run.control.stop();
        run.control.wait(STOP_TIMEOUT).await;
    }

    /// Interrupts this gateway's run. The next gateway resumes it.
    pub async fn shut_down(&self) {
        self.is_shut_down.store(true, Ordering::Relaxed);
        if let Some(restore) = &*self.restore.lock() {
            restore.control.stop();
        }
        self.stop_own().await;
    }
}

/// The running or most recent run of any gateway, and the time of the last complete backup in milliseconds.
pub async fn backup_status(admin: &Admin) -> ApiResult<(Option<api::Backup>, Option<u64>)> {
    let services = admin.services()?;
    // This is read first, because a run reports its end before it ends.
    let own = admin.backups.own();
    let complete = async { Ok(LAST_BACKUP.load(notes(services)).await.map_err(unavailable)?.1) };
    let (latest, complete_ms, schedule) = match tokio::try_join!(Latest::load(services), complete, schedule::shown(admin)) {
        Ok(stored) => stored,
        // A command can follow its run through a failover.
        Err(_) if own.as_ref().is_some_and(|own| own.state == BackupState::Running) => return Ok((own, None)),
        Err(error) => return Err(error),
    };
    let Some((latest, age)) = latest else { return Ok((own, complete_ms)) };
    let backup = match own.filter(|own| own.id == latest.backup.id) {
        Some(own) if own.state == BackupState::Running || latest.backup.state == BackupState::Running => own,
        None if latest.backup.state == BackupState::Running && !latest.runs_elsewhere(services, age) => {
            let problem = if latest.is_stopped { views::STOPPED } else { "its gateway stopped before the end" };
            api::Backup { state: BackupState::Failed, problem: Some(problem.to_owned()), ..latest.backup }
        }
        _ => latest.backup,
    };
    let old = complete_ms.is_some_and(|taken_ms| SystemClock::new().wall_time().0 > taken_ms + AGE_MAX_MS);
    Ok((Some(api::Backup { last_complete: complete_ms.map(iso8601), old, schedule, ..backup }), complete_ms))
}

/// Starts the run that an administrator has asked for.
pub(crate) async fn create(admin: &Arc<Admin>, request: api::NewBackup) -> ApiResult<api::Backup> {
    if request.schedule.is_some() {
        schedule::check_not_declared(admin)?;
    }
    Box::pin(start(admin, plan_of(admin, request).await?, Trigger::Administrator)).await
}

/// A request without a destination gets that of the schedule.
async fn plan_of(admin: &Admin, request: api::NewBackup) -> ApiResult<Plan> {
    if !request.directory.is_empty() {
        return Plan::seal(request, admin.services()?).await;
    }
    let mut plan = schedule::plan(admin).await?;
    let api::NewBackup { keep_seconds, hold_seconds, take_over, schedule, .. } = request;
    let hold_seconds = hold_seconds.or(plan.request.hold_seconds);
    let schedule = schedule.or(plan.request.schedule.take());
    Ok(Plan { request: api::NewBackup { keep_seconds, schedule, hold_seconds, take_over, ..plan.request }, ..plan })
}

/// Performs `work` on a thread of its own, because the destination's disk may hang.
async fn on_own_thread(
    environment: &Environment,
    work: impl Future<Output = Result<(), String>> + Send + 'static,
) -> Result<(), String> {
    let (sender, outcome) = oneshot::channel();
    let work = cairn_jobs::catch_panic(work);
    environment.executor.spawn_worker("backup", Box::pin(async move { drop(sender.send(work.await.flatten())) }));
    outcome.await.unwrap_or_else(|_| Err("its thread could not start".to_owned()))
}

/// Fails if the scheduled backup at a remote may open only with a retired master key.
pub(crate) async fn check_current_key_opens(admin: &Admin, current: &str) -> ApiResult<()> {
    let Some(scheduled) = schedule::shown(admin).await?.filter(|shown| shown.directory.starts_with(api::BACKUP_URL_SCHEME))
    else {
        return Ok(());
    };
    let latest = Latest::load(admin.services()?).await?.map(|(latest, _)| latest.backup);
    let contents = latest.filter(|latest| latest.directory == scheduled.directory).and_then(|latest| latest.contents);
    if contents.is_some_and(|contents| contents.master_keys.iter().any(|id| id == current)) {
        return Ok(());
    }
    let message = format!(
        "the backup in {} may still need that key. Run `cairn backup create` first. Nothing was changed.",
        scheduled.directory
    );
    Err(ApiError::new(FailureCode::InUse, message))
}

async fn start(admin: &Arc<Admin>, plan: Plan, trigger: Trigger) -> ApiResult<api::Backup> {
    let services = admin.services()?;
    let environment = Environment::real();
    let prepared = match plan.prepare(services, &environment, matches!(trigger, Trigger::Automatic { is_first: false, .. })).await
    {
        Err(error) if matches!(trigger, Trigger::Administrator) => return Err(error),
        // No client waits for this error, so it is recorded as a failed run.
        prepared => prepared.map_err(|error| error.message),
    };
    let (medium, options) = if let Ok(prepared) = &prepared {
        (Arc::clone(&prepared.medium), prepared.options)
    } else {
        let options = RunOptions { start: Start::Continue, hold: Duration::ZERO, keep: None };
        (Directory::at(Arc::clone(&environment.disk), &plan.request.directory), options)
    };
    let run = BackupRun::new(environment.clone(), services.first.backend.store(), medium, options);
    let exists = |directory: &str| {
        ApiError::new(FailureCode::Exists, format!("a backup to {directory} is already running; see `cairn backup status`"))
    };
    let _starting = admin.backups.starting.lock().await;
    let own = admin.backups.own();
    if let Some(own) = own.as_ref().filter(|own| own.state == BackupState::Running) {
        return Err(exists(&own.directory));
    }
    if admin.backups.is_shut_down.load(Ordering::Relaxed) {
        return Err(ApiError::unavailable("the gateway is stopping"));
    }

    let reported_ms = catalog_time_ms(services).await?;
    let (replaces, attempt, is_scheduled) = match trigger {
        Trigger::Administrator => (None, 1, false),
        Trigger::Automatic { replaces, attempt, is_scheduled, .. } => (Some(replaces), attempt, is_scheduled),
    };
    let backup = views::of_run(&run, &plan.request.directory, None);
    let new = Latest { backup: backup.clone(), plan, taken_ms: None, reported_ms, attempt, is_scheduled, is_stopped: false };
    let mut obstacle = String::new();
    let claim = |found: Option<Latest>| {
        let Some(found) = found else { return Some(new.clone()) };
        let is_own = own.as_ref().is_some_and(|own| own.id == found.backup.id);
        let is_running = !is_own && found.runs_elsewhere(services, found.age(reported_ms));
        obstacle = found.backup.directory;
        (!is_running && replaces.as_ref().is_none_or(|id| *id == found.backup.id)).then(|| new.clone())
    };
    if !NOTE.update(notes(services), claim).await.map_err(unavailable)? {
        return Err(exists(&obstacle));
    }
    let run = Arc::new(run);
    *admin.backups.own.lock() = Some((Arc::clone(&run), backup.directory.clone()));
    let supervisor = Supervisor { admin: Arc::clone(admin), run: Arc::clone(&run), started: new };
    cairn_jobs::spawn_bounded(run.control.task(supervisor.perform(prepared, environment)));
    Ok(backup)
}

/// Performs one run, and reports for it.
struct Supervisor {
    admin: Arc<Admin>,
    run: Arc<BackupRun>,
    started: Latest,
}

fn sources(services: &Services) -> Vec<Source> {
    let source = |database: &crate::Database| Source {
        store: Arc::clone(&database.store),
        catalog: match &database.backend.form {
            Mode::Directories(log) => SourceCatalog::Embedded(Arc::clone(log)),
            Mode::Clusters { catalog, .. } => SourceCatalog::Postgres(catalog.clone()),
        },
    };
    services.databases().map(source).collect()
}

impl Supervisor {
    async fn perform(self, prepared: Result<Prepared, String>, environment: Environment) -> Result<RunEnd, String> {
        let services = self.admin.services().map_err(|error| error.message)?;
        let (admin, run) = (Arc::clone(&self.admin), Arc::clone(&self.run));
        let work = on_own_thread(&environment, async move {
            let services = admin.services().map_err(|error| error.message)?;
            prepared?.check_outside(&admin, services).await?;
            run.run(&sources(services), Some(&services.history)).await.map_err(|error| error.to_string())
        });
        let mut outcome = tokio::select! {
            outcome = work => outcome,
            () = self.run.keep_pace(&services.first.store) => Err(views::STOPPED.to_owned()),
            () = self.report_until_stopped(services) => Err(views::STOPPED.to_owned()),
        };
        if outcome.is_err() && self.admin.backups.is_shut_down.load(Ordering::Relaxed) {
            // The note still says that the run is in progress, so it is resumed.
            return Ok(RunEnd::Stopped);
        }
        if outcome.is_ok() {
            let adopted = self.retry(|| schedule::adopt(services, &self.started.plan)).await;
            outcome = adopted.map_err(|error| format!("it is written, but its schedule is not saved: {}", error.message));
        }
        if self.started.is_scheduled {
            // Deletion waits during a run, so it needs some time before the next one.
            let _ = schedule::postpone(services, self.run.control.duration() / 10).await;
        }
        let end = outcome.map_or_else(RunEnd::Failed, |()| RunEnd::Done);
        if let Err(error) = self.retry(|| self.report(services, Some(end.clone()))).await {
            tracing::warn!(error = error.message, "cannot record the outcome of the backup");
        }
        Ok(end)
    }

    /// Repeats a change of a note through a failover.
    async fn retry<F: Future<Output = ApiResult<()>>>(&self, change: impl Fn() -> F) -> ApiResult<()> {
        let deadline = Instant::now() + SILENCE_MAX / 2;
        loop {
            match change().await {
                Err(_) if Instant::now() < deadline => tokio::time::sleep(Duration::from_secs(1)).await,
                result => return result,
            }
        }
    }

    /// Returns some seconds after a stop, so that a destination that hangs does not block other backups. A report or a renewal
    /// that fails is repeated in the next round.
    async fn report_until_stopped(&self, services: &Services) {
        let sources = sources(services);
        loop {
            let is_stopped = *self.run.control.stop_signal().borrow();
            tokio::time::sleep(REPORT_INTERVAL).await;
            if is_stopped {
                return;
            }
            let _ = tokio::join!(self.report(services, None), tokio::time::timeout(NOTE_TIMEOUT, self.run.renew_hold(&sources)));
        }
    }

    /// Saves the run's state. It stops the run if an administrator has asked for that, or if another run has replaced it.
    async fn report(&self, services: &Services, end: Option<RunEnd>) -> ApiResult<()> {
        let reported_ms = catalog_time_ms(services).await?;
        let backup = views::of_run(&self.run, &self.started.backup.directory, end);
        let taken_ms = self.run.progress().manifest.map(|manifest| manifest.taken_ms);
        let change = |found: Option<Latest>| {
            let own = found.filter(|found| found.backup.id == backup.id);
            if own.as_ref().is_none_or(|own| own.is_stopped) {
                self.run.control.stop();
            }
            Some(Latest { backup: backup.clone(), taken_ms, reported_ms, ..own? })
        };
        NOTE.update(notes(services), change).await.map(drop).map_err(unavailable)
    }
}

/// Stops the run of any gateway, and waits a limited time for it. An interrupted run is then not resumed.
pub(crate) async fn stop(admin: &Admin) -> ApiResult<api::Backup> {
    let services = admin.services()?;
    let none = || ApiError::not_found("no backup is running");
    let change = |found: Option<Latest>| {
        Some(Latest { is_stopped: true, ..found.filter(|found| found.backup.state == BackupState::Running)? })
    };
    let deadline = Instant::now() + STOP_TIMEOUT;
    let marked = NOTE.update(notes(services), change).await;
    admin.backups.stop_own().await;
    if !marked.map_err(unavailable)? {
        return Err(none());
    }
    loop {
        let backup = backup_status(admin).await?.0.ok_or_else(none)?;
        if backup.state != BackupState::Running || Instant::now() >= deadline {
            return Ok(backup);
        }
        tokio::time::sleep(STOP_TIMEOUT / 50).await;
    }
}

/// Completes the latest generation if it has waited for the master key, and that key is now saved (S6).
pub(crate) async fn complete_with_key(services: &Services) -> ApiResult<()> {
    let Some((latest, _)) = Latest::load(services).await? else { return Ok(()) };
    let store = &services.first.store;
    let Some(taken_ms) = latest.taken_ms.filter(|_| latest.backup.state == BackupState::NeedsKey) else { return Ok(()) };
    let needed = latest.backup.contents.as_ref().map_or(&[][..], |contents| &contents.master_keys);
    if !has_saved_keys(store, needed).await? {
        return Ok(());
    }
    record_completion(store, taken_ms).await?;
    let change = |found: Option<Latest>| {
        let mut found = found.filter(|found| found.backup.id == latest.backup.id)?;
        found.backup.state = views::with_key(found.backup.lacking.is_empty());
        Some(found)
    };
    NOTE.update(notes(services), change).await.map(drop).map_err(unavailable)
}
