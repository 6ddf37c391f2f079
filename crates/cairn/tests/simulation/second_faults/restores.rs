//! Kills restores of a backup, fails their reads and damages their files. No gateway may then serve a store that lacks an object
//! or has wrong bytes, and another restore into empty zones must succeed (S6).

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use cairn_engines::embedded::Engines;
use cairn_maintenance::backup::Backup;
use cairn_maintenance::migration::{MigrationState, moved};
use cairn_testkit::sim_disk::{Operation, SimDisk};
use cairn_testkit::sim_environment::simulate;
use rand::RngExt;
use rand::seq::IteratorRandom;

use super::backups::{DIRECTORY, medium, text};
use super::objects::Objects;
use super::site::{End, Pace, Site};
use crate::settings::locations;

/// A restore makes about twice as many reads.
const FAILS_ONE_READ_IN: u32 = 60;
/// How long the tasks of a killed process may continue. Their disk refuses every call.
const KILL_DELAY: Duration = Duration::from_millis(20);

/// What happens to a restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// Its process ends at a random change to its zones.
    Kill,
    /// The destination fails some reads.
    Unreadable,
    /// A file at the destination is changed, cut or removed. The generation may not need that file.
    Damage,
}

/// What a gateway finds in the zones of a restore.
#[derive(Debug, PartialEq, Eq)]
enum Found {
    /// They do not open, or nothing has been restored to them.
    Nothing,
    /// The mark of an unfinished restore, so it does not serve.
    Mark,
    Store,
}

/// One generation of a backup, and the objects that it must restore.
pub struct Generation<'a> {
    pub disk: &'a SimDisk,
    pub number: u64,
    pub objects: &'a Objects,
}

#[derive(Default)]
pub struct Restores {
    /// The changes to the zones in the last restore without a fault.
    operations: u64,
    /// The faults that have left a restore unfinished, after its mark.
    pub interrupted_by: BTreeSet<Fault>,
}

impl Restores {
    /// Restores a generation of this site's backup with a fault, and then without one.
    pub fn check(&mut self, site: &mut Site, generation: &Generation<'_>, fault: Fault) -> Result<(), String> {
        self.with_fault(site, generation, fault).map_err(|reason| format!("with the fault {fault:?}: {reason}"))?;
        let mut target = site.restore_target();
        generation.restore(&mut target)?;
        self.operations = target.disk.operations();
        target.boot(End::PowerLoss);
        generation.check_served(&mut target)
    }

    fn with_fault(&mut self, site: &mut Site, generation: &Generation<'_>, fault: Fault) -> Result<(), String> {
        let mut target = site.restore_target();
        let disk = generation.disk.snapshot(site.random.random());
        let generation = Generation { disk: &disk, ..*generation };
        // The start of the path that a failure must name.
        let mut culprit = DIRECTORY.to_owned();
        match fault {
            Fault::Kill => target.disk.kill_after(site.random.random_range(0..=self.operations)),
            Fault::Unreadable => {
                let operations = [Operation::Lookup, Operation::Read];
                disk.fail(Path::new(DIRECTORY), &operations, ErrorKind::Other, FAILS_ONE_READ_IN);
            }
            Fault::Damage => culprit = damage(site, &disk)?,
        }
        let result = generation.restore(&mut target);
        let is_killed = !target.disk.is_alive();
        let has_begun = target.disk.operations() > 0;
        if let Err(error) = &result
            && !is_killed
            && (fault == Fault::Kill || !error.contains(&culprit))
        {
            return Err(format!("the restore failed, and does not name {culprit}: {error}"));
        }
        if fault == Fault::Damage {
            let problems = generation.verify();
            if problems.iter().any(|problem| problem.contains(&culprit)) != result.is_err() {
                return Err(format!("{culprit} is damaged, the restore gave {result:?}, and the verification {problems:?}"));
            }
        }

        target.boot(if site.random.random() { End::PowerLoss } else { End::Kill });
        let found = simulate(Box::pin(find(&mut target)))?;
        target.boot(End::Kill);
        match (found, result) {
            // A process can be killed after its restore has finished.
            (Found::Store, result) if result.is_ok() || is_killed => generation.check_served(&mut target),
            (Found::Mark, Err(_)) => {
                self.interrupted_by.insert(fault);
                Ok(())
            }
            (Found::Nothing, Err(_)) if is_killed || !has_begun => Ok(()),
            (found, result) => Err(format!("the restore gave {result:?}, and a gateway finds {found:?}")),
        }
    }
}

impl Generation<'_> {
    async fn open(&self) -> Result<Backup, String> {
        Backup::open(medium(self.disk), None, Some(self.number)).await.map_err(text)
    }

    /// Runs a restore in a process of its own.
    fn restore(&self, target: &mut Site) -> Result<(), String> {
        let zones = target.disk.clone();
        let lacking = simulate(Box::pin(async {
            let backup = self.open().await?;
            let killed = async {
                while zones.is_alive() {
                    tokio::time::sleep(KILL_DELAY).await;
                }
            };
            tokio::select! {
                biased;
                () = killed => Err("it was killed".to_owned()),
                lacking = target.restore(&backup) => lacking,
            }
        }))?;
        if lacking.is_empty() { Ok(()) } else { Err(format!("the objects {lacking:?} are missing")) }
    }

    /// What `cairn backup verify` reports as wrong.
    pub fn verify(&self) -> Vec<String> {
        let verified = simulate(Box::pin(async { self.open().await?.verify(drop).await.map_err(text) }));
        match verified {
            Ok(findings) => {
                let lacking = findings.lacking.iter().map(|object| format!("{object} is missing"));
                findings.damage.iter().map(text).chain(lacking).collect()
            }
            Err(error) => vec![error],
        }
    }

    fn check_served(&self, target: &mut Site) -> Result<(), String> {
        simulate(Box::pin(target.check_restored(self.objects, &BTreeSet::new())))
    }
}

/// Damages a random file of the backup, and returns its path. No restore reads the owner file.
fn damage(site: &mut Site, disk: &SimDisk) -> Result<String, String> {
    let directory = Path::new(DIRECTORY);
    let mut files = disk.backup(directory);
    let random = &mut site.random;
    let candidates = files.iter().filter(|(name, bytes)| !bytes.is_empty() && !name.starts_with("cairn-backup"));
    let name = candidates.map(|(name, _)| name.clone()).choose(random).ok_or("the backup has no files")?;
    let mut bytes = files.remove(&name).ok_or("the file is gone")?;
    let offset = random.random_range(0..bytes.len());
    // Without its manifest, a generation is not listed.
    let may_be_removed = !name.to_string_lossy().starts_with("manifest");
    if !(may_be_removed && random.random_ratio(1, 3)) {
        if random.random() {
            bytes[offset] ^= 1_u8 << random.random_range(0..8_u32);
        } else {
            bytes.truncate(offset);
        }
        files.insert(name.clone(), bytes);
    }
    disk.restore(directory, &files);
    Ok(directory.join(name).display().to_string())
}

/// Opens the zones and reads the mark, as `cairn serve` does before anything else.
async fn find(target: &mut Site) -> Result<Found, String> {
    let environment = target.environment();
    let Ok(engines) = Engines::open(&environment, &locations(), target.engine_settings(Pace::Stalled)).await else {
        return Ok(Found::Nothing);
    };
    if moved(&*engines.catalog).await.map_err(text)? == MigrationState::Restoring {
        if Backup::begin_restore(&*engines.catalog).await.map_err(text)? {
            return Err("another restore may begin on top of the unfinished one".to_owned());
        }
        return Ok(Found::Mark);
    }
    Ok(if Backup::is_empty(&*engines.catalog).await.map_err(text)? { Found::Nothing } else { Found::Store })
}
