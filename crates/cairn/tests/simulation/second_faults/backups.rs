//! Takes a backup, restores it on another machine, and compares what that store serves with what the clients wrote (S5, S6). It
//! reads none of the backup's files itself.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cairn_engines::embedded::Engines;
use cairn_engines::master_key::FileKeys;
use cairn_maintenance::backup::{
    Backup, BackupRun, Directory, Medium, NamedObject, RunOptions, Source, SourceCatalog, Start, record_export,
};
use cairn_store::secrets::KeyRing;
use cairn_store::{Store, StoreConfig, StoreParts};
use cairn_testkit::sim_disk::SimDisk;
use rand::RngExt;

use super::objects::{Objects, key, number_of};
use super::site::{End, Gateway, Pace, Site, Stored};
use crate::settings::locations;

pub const DIRECTORY: &str = "/backup";
const HOLD: Duration = Duration::from_hours(1);

/// The backup's disk, which has no faults, and what its last complete backup must hold.
pub struct Backups {
    disk: SimDisk,
    objects: Objects,
    /// Those of the objects that the backup has reported as missing.
    lacking: BTreeSet<usize>,
}

impl Backups {
    pub fn new() -> Self {
        Self { disk: SimDisk::new(0), objects: Objects::new(), lacking: BTreeSet::new() }
    }

    fn holds(&self, number: usize) -> bool {
        self.objects.contains_key(&number) && !self.lacking.contains(&number)
    }
}

/// What is expected of a run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Demand {
    /// It completes, unless power is lost or it names a loss that is not accepted.
    Succeeds,
    MayFail,
}

pub fn medium(disk: &SimDisk) -> Arc<dyn Medium> {
    Directory::at(Arc::new(disk.clone()), DIRECTORY)
}

fn numbers(objects: &[NamedObject]) -> BTreeSet<usize> {
    objects.iter().map(|object| number_of(&object.key)).collect()
}

#[allow(clippy::needless_pass_by_value, reason = "passed to `map_err`")]
pub fn text(error: impl ToString) -> String {
    error.to_string()
}

impl Site {
    /// Runs a backup. Whether or not it completes, the directory must then restore its last complete backup.
    pub async fn back_up(&mut self, gateway: &Gateway, demand: Demand) -> Result<(), String> {
        let lost = self.scan().lost_objects();
        let result = self.run_backup(gateway, self.backups.disk.clone()).await;
        self.note_write(gateway);
        match result {
            Ok(lacking) => {
                if let Some(number) = lacking.difference(&self.accepted).next() {
                    return Err(format!("the backup lacks object {number}, which is no accepted loss"));
                }
                if let Some(number) = lacking.iter().find(|number| self.backups.holds(**number)) {
                    return Err(format!("the backup has discarded its copy of object {number}"));
                }
                self.backups.objects = self.objects.clone();
                self.backups.lacking = lacking;
            }
            Err(error) if demand == Demand::Succeeds && self.disk.is_alive() => {
                let named: BTreeSet<usize> =
                    self.objects.keys().copied().filter(|one| error.contains(key(*one).as_str())).collect();
                if named.is_subset(&self.accepted) || !named.is_subset(&lost) {
                    return Err(format!("the backup failed, and the lost objects are {lost:?}: {error}"));
                }
            }
            Err(_) => {}
        }
        if self.backups.objects.is_empty() {
            return Ok(());
        }
        let Backups { disk, objects, lacking } = &self.backups;
        let (objects, lacking) = (objects.clone(), lacking.clone());
        let backup = Backup::open(medium(disk), None, None).await.map_err(text)?;
        Box::pin(self.check_restore(&backup, &objects, &lacking))
            .await
            .map_err(|reason| format!("in the restored store: {reason}"))
    }

    /// Backs the store up to the directory on this disk. Returns the objects that the backup reports as missing.
    pub async fn run_backup(&mut self, gateway: &Gateway, disk: SimDisk) -> Result<BTreeSet<usize>, String> {
        self.run_backup_keeping(gateway, disk, Duration::ZERO).await
    }

    pub async fn run_backup_keeping(
        &mut self,
        gateway: &Gateway,
        disk: SimDisk,
        keep: Duration,
    ) -> Result<BTreeSet<usize>, String> {
        let (log, store) = (gateway.engines.log.clone(), gateway.client.store.clone());
        let options = RunOptions { start: Start::Create, hold: HOLD, keep: Some(keep) };
        let run = BackupRun::new(self.environment(), log.store(), medium(&disk), options);
        record_export(&store, &store.master_key_id().to_string()).await.map_err(text)?;
        let result = run.run(&[Source { store, catalog: SourceCatalog::Embedded(log) }], None).await.map_err(text);
        tracing::info!("the backup ended with {result:?}");
        result.map(|()| numbers(&run.progress().lacking))
    }

    /// Fails unless the backup verifies, and restores these objects apart from those that it lacks.
    async fn check_restore(&mut self, backup: &Backup, objects: &Objects, lacking: &BTreeSet<usize>) -> Result<(), String> {
        let mut restored = self.restore_target();
        let verified = backup.verify(drop).await.map_err(text)?;
        if !verified.damage.is_empty() || numbers(&verified.lacking) != *lacking {
            return Err(format!("the verification found {:?}, and {:?} missing", verified.damage, numbers(&verified.lacking)));
        }
        let reported = restored.restore(backup).await?;
        if reported != *lacking {
            return Err(format!("the restore reports {reported:?} as missing, but the backup lacks {lacking:?}"));
        }
        restored.boot(End::PowerLoss);
        restored.check_restored(objects, lacking).await
    }

    /// Another machine with empty zones, whose administrator has this store's master key.
    pub fn restore_target(&mut self) -> Self {
        let mut target = Self::empty(self.random.random(), Stored::Copies, self.subject);
        target.key.clone_from(&self.key);
        target.wall = self.wall;
        target
    }

    /// Starts this restored store. Fails unless it serves these objects, apart from those that it lists as lost.
    pub async fn check_restored(&mut self, objects: &Objects, lacking: &BTreeSet<usize>) -> Result<(), String> {
        let gateway = self.start(Pace::Stalled).await?;
        let listed = gateway.listed_losses().await?;
        let mut unreadable = BTreeSet::new();
        for (number, object) in objects {
            if gateway.client.finish(object).await.is_err() || gateway.client.read(*number, object).await?.is_err() {
                unreadable.insert(*number);
            }
        }
        gateway.stop().await;
        if [&listed, &unreadable] == [lacking; 2] {
            return Ok(());
        }
        Err(format!("{unreadable:?} are unreadable and {listed:?} listed, but the backup lacks {lacking:?}"))
    }

    /// Fills this empty site as `cairn backup restore` does. Returns the objects that it reports as missing.
    pub async fn restore(&mut self, backup: &Backup) -> Result<BTreeSet<usize>, String> {
        let environment = self.environment();
        let exported = KeyRing::new(self.key.clone().ok_or("no key was exported")?);
        let engines = Engines::open(&environment, &locations(), self.engine_settings(Pace::Stalled)).await.map_err(text)?;
        assert!(Backup::begin_restore(&*engines.catalog).await.map_err(text)?);
        engines.key_shares.install(&backup.select_keys(&exported).map_err(text)?, &FileKeys::default()).await.map_err(text)?;
        let catalog = engines.catalog.clone();
        let zones = engines.zones();
        let random = environment.random.clone();
        let config = StoreConfig { runs_jobs: false, ..self.config(Pace::Stalled) };
        let store = Store::start(StoreParts { catalog, zones, random, keys: exported, config });
        let findings = backup.restore(&[&store], false, drop).await.map_err(text)?;
        store.stop(Duration::from_secs(5)).await;
        engines.close().await;
        Ok(numbers(&findings.lacking))
    }
}
