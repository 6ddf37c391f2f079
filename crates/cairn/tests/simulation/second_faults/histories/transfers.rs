//! The backup directories and the migration target that the histories share, and the new stores that come from them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use cairn_maintenance::backup::Backup;
use cairn_maintenance::migration::StoreMigration;
use cairn_store::secrets::MasterKey;
use cairn_store::{Store, StoreConfig};
use cairn_testkit::sim_disk::SimDisk;
use cairn_testkit::sim_environment::simulate;
use rand::RngExt;
use rand::seq::IndexedRandom;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::ledger::{Ledger, Review};
use super::turn::Turn;
use super::{History, Living, Method, Universe};
use crate::second_faults::backups::{DIRECTORY, medium, text};
use crate::second_faults::site::{End, Pace, Site};

/// The virtual time within which a migration must finish.
const CUTOVER_DEADLINE: Duration = Duration::from_secs(90);

/// A backup directory on a disk without faults.
pub struct BackupDirectory {
    disk: SimDisk,
    /// The last run that changed it.
    last_run: Option<Run>,
    /// What its last complete backup must hold, and the key that the administrator has exported for it.
    complete: Option<(Ledger, Option<MasterKey>)>,
    /// Whether the administrator restores it after this turn.
    is_to_restore: bool,
}

#[derive(Clone, Copy)]
struct Run {
    id: u64,
    place: u64,
    store: u64,
}

impl BackupDirectory {
    pub fn new() -> Self {
        Self { disk: SimDisk::new(0), last_run: None, complete: None, is_to_restore: false }
    }

    fn files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let mut files = self.disk.backup(Path::new(DIRECTORY));
        files.remove(Path::new("lock"));
        files
    }
}

/// The target of a migration.
pub struct Target {
    site: Site,
    /// The store that it is being filled from. It may refuse any other.
    store: u64,
    /// The ledger of each source that has filled it.
    sources: Vec<Ledger>,
    /// What it must hold, once the migration has finished.
    complete: Option<Ledger>,
}

impl Turn<'_> {
    /// Backs up to one of the directories (S7).
    pub async fn back_up(&mut self) -> Result<(), String> {
        let run = Run { id: self.universe.random.random(), place: self.ledger.place, store: self.ledger.store };
        let index = self.universe.random.random_range(0..self.universe.directories.len());
        let directory = &self.universe.directories[index];
        let last_run = directory.last_run;
        let before = directory.files();
        let result = self.site.run_backup(self.gateway, directory.disk.clone()).await;
        self.now();

        let is_changed = self.universe.directories[index].files() != before;
        if is_changed && last_run.is_some_and(|last| last.place != run.place) {
            self.universe.report("a file copy has changed the backup of another history".to_owned());
        }
        let directory = &mut self.universe.directories[index];
        if is_changed {
            directory.last_run = Some(run);
            directory.is_to_restore |= self.universe.random.random_bool(0.3);
            self.ledger.backup_runs.insert(run.id);
        }
        match (result, last_run) {
            (Ok(lacking), _) if lacking.is_empty() => {
                directory.complete = Some((self.ledger.clone(), self.site.key.clone()));
                self.universe.note("backup");
            }
            (Ok(lacking), _) => return Err(format!("the backup lacks the objects {lacking:?}")),
            (Err(_), Some(last)) if last.place != run.place || !self.ledger.backup_runs.contains(&last.id) => {
                // The administrator may give up the old backup.
                if self.universe.random.random_bool(0.3) {
                    *directory = BackupDirectory::new();
                }
                let is_file_copy = last.store == run.store && self.ledger.backup_runs.contains(&last.id);
                self.universe.note(if is_file_copy { "backup refused to a file copy" } else { "backup refused" });
            }
            (Err(error), _) => return Err(format!("the backup failed, although this history wrote the last one: {error}")),
        }
        Ok(())
    }

    /// Starts or resumes a migration, and then stops or finishes it. The source of a finished one accepts no more writes.
    pub async fn migrate(&mut self) -> Result<(), String> {
        let mut target = self.universe.target.take().unwrap_or_else(|| Target {
            site: self.universe.machine(),
            store: self.ledger.store,
            sources: Vec::new(),
            complete: None,
        });
        target.site.wall = self.now();
        let config = StoreConfig { runs_jobs: false, ..target.site.config(Pace::Fast) };
        let (engines, store) = target.site.start_store(Pace::Fast, config).await?;
        let result = self.fill(&mut target, &store).await;
        let end = *[End::PowerLoss, End::Kill, End::Shutdown].choose(&mut self.universe.random).unwrap();
        if end == End::Shutdown {
            store.stop(Duration::from_secs(5)).await;
            engines.close().await;
        }
        target.site.boot(end);
        // The administrator empties a target that belongs to another store, but not always at once.
        if target.store == self.ledger.store || self.universe.random.random() {
            self.universe.target = Some(target);
        }
        result
    }

    async fn fill(&mut self, target: &mut Target, store: &Arc<Store>) -> Result<(), String> {
        let migration = StoreMigration::new(self.gateway.client.store.clone(), store.clone());
        if let Err(error) = migration.begin(&self.gateway.engines.log.store().to_string()).await {
            self.universe.note("migration refused");
            return if target.store == self.ledger.store { Err(format!("the migration was refused: {error}")) } else { Ok(()) };
        }
        target.store = self.ledger.store;
        target.sources.push(self.ledger.clone());
        // A first migration is usually a rehearsal, which may also end with the target's power.
        let finishes = self.universe.random.random_bool(if target.sources.len() == 1 { 0.1 } else { 0.6 });
        if !finishes && self.universe.random.random_bool(0.2) {
            target.site.disk.crash_after(self.universe.random.random_range(1..100));
        }
        let (stop, stopped) = watch::channel(false);
        let running = migration.clone();
        let mut task = tokio::spawn(async move { running.run(stopped).await });
        let mut result = self.change_for_a_while().await;
        if finishes && result.is_ok() {
            migration.end();
            if let Ok(Ok(true)) = timeout(CUTOVER_DEADLINE, &mut task).await {
                self.finish(target);
                return Ok(());
            }
            result = Err(format!("the migration did not finish: {:?}", migration.report()));
        }
        stop.send_replace(true);
        task.abort();
        self.universe.note("migration stopped");
        result
    }

    async fn change_for_a_while(&mut self) -> Result<(), String> {
        for _ in 0..self.universe.random.random_range(1..4) {
            self.change().await?;
            sleep(Duration::from_millis(self.universe.random.random_range(0..1000))).await;
        }
        Ok(())
    }

    fn finish(&mut self, target: &mut Target) {
        self.now();
        let has_mixed_sources = target.sources.iter().any(|source| source.review != self.ledger.review);
        let review = match self.ledger.review {
            Review::NotAwaited if has_mixed_sources => Review::Unknown,
            review => review,
        };
        target.complete = Some(self.ledger.of_new_store(review, &mut self.universe.random));
        let is_shared = target.sources.iter().any(|source| source.place != self.ledger.place);
        self.universe.note(if is_shared { "migration finished by another history" } else { "migration finished" });
    }
}

impl Universe {
    /// Starts the target of a finished migration, and the stores that the administrator restores.
    pub(super) fn check_new_stores(&mut self) -> Result<(), String> {
        if let Some(Target { site, complete: Some(ledger), .. }) = self.target.take_if(|target| target.complete.is_some()) {
            self.check_new_store(History { site, ledger }).map_err(|reason| format!("in the migration's target: {reason}"))?;
        }
        for index in 0..self.directories.len() {
            if std::mem::take(&mut self.directories[index].is_to_restore) {
                self.restore(index).map_err(|reason| format!("in the restored store: {reason}"))?;
            }
        }
        Ok(())
    }

    fn restore(&mut self, index: usize) -> Result<(), String> {
        let Some((ledger, key)) = self.directories[index].complete.clone() else { return Ok(()) };
        let disk = self.directories[index].disk.clone();
        let mut site = self.machine();
        site.key = key;
        site.wall = self.wall;
        self.note("restore");
        let lacking = simulate(Box::pin(async {
            let backup = Backup::open(medium(&disk), None, None).await.map_err(text)?;
            site.restore(&backup).await
        }))?;
        if !lacking.is_empty() {
            return Err(format!("the objects {lacking:?} are missing"));
        }
        site.boot(End::PowerLoss);
        let ledger = ledger.of_new_store(Review::Awaited, &mut self.random);
        self.check_new_store(History { site, ledger })
    }

    /// Checks that a new store has exactly the objects of its history. It may live on.
    fn check_new_store(&mut self, history: History) -> Result<(), String> {
        let snapshot = Rc::new(self.copy(&history.site, &history.ledger, Method::Blocks));
        let mut living = Living { history, snapshot };
        self.serve(&mut living, 0)?;
        if self.random.random_bool(0.3) {
            self.living.push(living);
        }
        Ok(())
    }
}
