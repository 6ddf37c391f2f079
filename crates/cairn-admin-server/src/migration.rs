//! Copies the store to another one while it keeps serving ([`cairn_maintenance::migration`]).

use std::path::PathBuf;
use std::sync::{Arc, Weak};

use cairn_catalog::AdminCatalog;
use cairn_disk::Environment;
use cairn_jobs::{Run, RunEnd};
use cairn_maintenance::migration::{MigrationPhase, MigrationReport, StoreMigration};
use cairn_s3::server_log::ServerLogs;
use cairn_store::Store;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::{MigrationTarget, Services};
use cairn_admin_api::{self as api, MigrationState};

/// How long the target store may take to finish its uploads and close its session.
const STOP_MAX: std::time::Duration = std::time::Duration::from_secs(10);
/// How long writing the buffered lines of server access logs may delay the write freeze.
const LOGS_BEFORE_MAX: std::time::Duration = std::time::Duration::from_secs(5);
/// After the cutover, how long the target may take to open again, and then to write the last log lines.
const LOGS_AFTER_MAX: std::time::Duration = std::time::Duration::from_secs(30);

/// One migration, from opening the target to closing it.
pub struct Migration {
    configuration: PathBuf,
    logs: Arc<ServerLogs>,
    run: Run,
    /// The copy, while it runs. It keeps the target's directories locked, so the reference is weak: a panic then releases them.
    running: Mutex<Weak<StoreMigration>>,
    /// The final report.
    last: Mutex<Option<MigrationReport>>,
    /// Whether the cutover has been requested.
    ending: watch::Sender<bool>,
}

impl Migration {
    /// Starts the copy in the background. `for_logs` is the same target, which is opened again for the last log lines.
    pub fn start(
        services: &Services,
        configuration: PathBuf,
        target: Box<dyn MigrationTarget>,
        for_logs: Box<dyn MigrationTarget>,
    ) -> Arc<Self> {
        let migration = Arc::new(Self {
            configuration,
            logs: services.server_logs.clone(),
            run: Run::new("migration"),
            running: Mutex::default(),
            last: Mutex::default(),
            ending: watch::Sender::new(false),
        });
        let store = services.first.store.clone();
        let name = services.first.backend.store().to_string();
        cairn_jobs::spawn_bounded(migration.run.task(migration.clone().move_into(store, name, target, for_logs)));
        migration
    }

    /// Requests the write freeze and the cutover.
    pub async fn finish(&self) {
        if !matches!(self.state(), MigrationState::Finishing | MigrationState::Done) {
            self.logs.write_waiting(LOGS_BEFORE_MAX).await;
        }
        self.ending.send_replace(true);
        if let Some(running) = self.running.lock().upgrade() {
            running.end();
        }
    }

    pub fn stop(&self) {
        self.run.stop();
    }

    /// Whether the cutover has happened. The run continues after it, until the target has the last log lines.
    pub fn has_cut_over(&self) -> bool {
        self.report().is_some_and(|report| matches!(report.step, MigrationPhase::Done))
    }

    pub fn state(&self) -> MigrationState {
        match self.run.end() {
            Some(RunEnd::Done) => return MigrationState::Done,
            Some(RunEnd::Stopped) => return MigrationState::Stopped,
            Some(RunEnd::Failed(_)) => return MigrationState::Failed,
            None => {}
        }
        match self.running.lock().upgrade().map(|running| running.report().step) {
            // The copy has ended, and the target is being closed or is getting the last log lines.
            None if self.last.lock().is_some() => MigrationState::Finishing,
            None => MigrationState::Opening,
            Some(MigrationPhase::Copying) => MigrationState::Copying,
            Some(MigrationPhase::Following) => MigrationState::Following,
            Some(MigrationPhase::Ending | MigrationPhase::Done) => MigrationState::Finishing,
        }
    }

    fn report(&self) -> Option<MigrationReport> {
        self.running.lock().upgrade().map(|running| running.report()).or_else(|| self.last.lock().clone())
    }

    pub fn shown(&self) -> api::Migration {
        let report = self.report();
        let problem = match self.run.end() {
            Some(RunEnd::Failed(problem)) => Some(problem),
            _ => report.as_ref().and_then(|report| report.problem.clone()),
        };
        let of = |read: fn(&MigrationReport) -> u64| report.as_ref().map_or(0, read);
        api::Migration {
            state: self.state(),
            configuration: self.configuration.display().to_string(),
            seconds: self.run.duration().as_secs(),
            passes: of(|report| report.passes),
            rows_compared: of(|report| report.rows_compared),
            rows_changed: of(|report| report.rows_changed),
            rows_changed_last: of(|report| report.rows_changed_last),
            blobs_copied: of(|report| report.blobs_copied),
            bytes_copied: of(|report| report.bytes_copied),
            stood_still_ms: of(|report| u64::try_from(report.frozen_for.as_millis()).unwrap_or(u64::MAX)),
            problem,
        }
    }

    async fn move_into(
        self: Arc<Self>,
        from: Arc<Store>,
        name: String,
        target: Box<dyn MigrationTarget>,
        for_logs: Box<dyn MigrationTarget>,
    ) -> Result<RunEnd, String> {
        let mut stop = self.run.stop_signal();
        // `open` waits for unreachable engines, so it must be cancellable.
        let engines = tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => return Ok(RunEnd::Stopped),
            engines = target.open() => engines?,
        };
        let store = match engines.start_store().await {
            Ok(store) => store,
            Err(error) => {
                engines.close().await;
                return Err(error);
            }
        };
        let moving = StoreMigration::new(from, store.clone());
        let copying = async {
            check_clock(&engines.catalog()).await?;
            moving.begin(&name).await.map_err(|error| error.to_string())?;
            *self.running.lock() = Arc::downgrade(&moving);
            // The administrator may have requested the cutover while the target was opening.
            if *self.ending.borrow() {
                moving.end();
            }
            let is_done = moving.run(stop).await;
            Ok(if is_done { RunEnd::Done } else { RunEnd::Stopped })
        };
        let outcome: Result<RunEnd, String> = copying.await;
        // Another process can open the target only after every handle is dropped.
        *self.last.lock() = Some(moving.report());
        *self.running.lock() = Weak::new();
        drop(moving);
        let is_done = matches!(outcome, Ok(RunEnd::Done));
        if is_done && let Err(error) = self.logs.copy_gaps(&store).await {
            tracing::warn!(%error, "cannot copy the gaps of server access logs to the migration's target");
        }
        store.stop(STOP_MAX).await;
        drop(store);
        engines.close().await;
        if is_done {
            self.finish_logs(for_logs).await;
        }
        outcome
    }

    /// Writes the waiting lines of server access logs to the target. A failure only adds a problem to the final report.
    async fn finish_logs(&self, target: Box<dyn MigrationTarget>) {
        let lines = self.logs.waiting();
        if lines == 0 {
            return;
        }
        let Err(error) = self.deliver_last_logs(target).await else { return };
        tracing::error!(%error, lines, "cannot write server access logs to the migration's target");
        if let Some(report) = self.last.lock().as_mut() {
            report.problem =
                Some(format!("the target may lack the last lines of server access logs ({lines} were waiting): {error}"));
        }
    }

    /// Writes the log lines of the source's last requests to the target, because the frozen source cannot store them. The target
    /// is opened again, as a gateway would open it, because the session and the caches that the copy used are older than the
    /// copied rows.
    async fn deliver_last_logs(&self, target: Box<dyn MigrationTarget>) -> Result<(), String> {
        let engines = tokio::time::timeout(LOGS_AFTER_MAX, target.open()).await.map_err(|_| "it did not open in time")??;
        let delivering = async {
            let store = engines.start_store().await?;
            let delivered = self.logs.hand_over(&store, LOGS_AFTER_MAX).await;
            store.stop(STOP_MAX).await;
            delivered.map_err(|error| error.to_string())
        };
        let delivered = delivering.await;
        engines.close().await;
        delivered
    }
}

/// Rejects a target whose clock is ahead. Catalog time never goes back (T1), so such a target would end retention and grace
/// periods early.
async fn check_clock(catalog: &AdminCatalog) -> Result<(), String> {
    const AHEAD_MAX: std::time::Duration = std::time::Duration::from_secs(60);
    let there = catalog.time().await.map_err(|error| format!("cannot read the target's catalog: {error}"))?;
    let ahead = std::time::Duration::from_millis(there.0).saturating_sub(Environment::real().clock.wall());
    if ahead > AHEAD_MAX {
        return Err(format!(
            "the target's clock is {} s ahead of this machine's; synchronize the clocks. Nothing was copied.",
            ahead.as_secs()
        ));
    }
    Ok(())
}
