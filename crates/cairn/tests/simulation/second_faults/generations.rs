//! Interrupts runs of a backup and their pruning, and fails their disk. Every generation that is listed must then restore what
//! the clients had written before its run, even after a restore that has failed (S6).

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use cairn_maintenance::backup::Backup;
use cairn_testkit::sim_disk::{Operation, SimDisk};
use rand::RngExt;
use rand::seq::IteratorRandom;

use super::backups::{DIRECTORY, medium, text};
use super::objects::{Objects, Subject};
use super::restores::{Fault, Generation, Restores};
use super::site::{End, Gateway, Pace, Site, Stored};

const ROUNDS: usize = 8;
/// A round takes about a second, so a few generations are kept.
const KEEP: Duration = Duration::from_secs(2);
/// The faults of the rounds' restores, in turn. A kill needs the length of an earlier restore.
const FAULTS: [Fault; 4] = [Fault::Damage, Fault::Kill, Fault::Unreadable, Fault::Kill];

struct Destination {
    disk: SimDisk,
    /// The objects of each generation that was listed after the last round.
    generations: BTreeMap<u64, Objects>,
    /// The changes to the disk in the last run without a fault.
    operations: u64,
    /// The newest generation that has been restored.
    restored: u64,
    pruned: usize,
    failed: usize,
}

impl Destination {
    fn inject(&self, site: &mut Site) {
        let random = &mut site.random;
        match random.random_range(0..6) {
            _ if self.operations == 0 => {}
            0 => self.disk.crash_after(random.random_range(1..60)),
            // The commit and the pruning are the last steps of a run.
            1 | 2 => self.disk.crash_after(self.operations.saturating_sub(random.random_range(0..20)).max(1)),
            3 => drop(self.disk.fail(Path::new(DIRECTORY), &[Operation::Read, Operation::Write], ErrorKind::Other, 40)),
            _ => {}
        }
    }

    async fn round(&mut self, site: &mut Site, gateway: &Gateway) -> Result<(), String> {
        site.write(gateway).await;
        let deleted = site.objects.keys().copied().choose(&mut site.random).ok_or("no object is left")?;
        site.delete(gateway, deleted).await?;
        tokio::time::sleep(Duration::from_secs(1)).await;
        self.inject(site);
        let before = self.disk.operations();
        let result = site.run_backup_keeping(gateway, self.disk.clone(), KEEP).await;
        if result.is_ok() && self.disk.is_alive() {
            self.operations = self.disk.operations() - before;
        }
        self.failed += usize::from(result.is_err());
        self.disk.cancel_crash();
        self.disk.lift_all();
        self.disk = self.disk.crash();

        let listed = Backup::list(medium(&self.disk), None).await.map_err(text)?;
        let listed: BTreeSet<u64> = listed.into_iter().map(|(generation, _)| generation).collect();
        let previous = self.generations.keys().last().copied();
        if previous.is_some_and(|previous| !listed.contains(&previous)) || (result.is_ok() && listed.last() <= previous.as_ref())
        {
            return Err(format!("after generation {previous:?} and {result:?}, the backup has {listed:?}"));
        }
        self.pruned += self.generations.extract_if(.., |generation, _| !listed.contains(generation)).count();
        for generation in listed {
            self.generations.entry(generation).or_insert_with(|| site.objects.clone());
        }
        Ok(())
    }

    /// Verifies every generation. It restores a new one, or else the oldest, which pruning has endangered most.
    fn check(&mut self, site: &mut Site, restores: &mut Restores, fault: Fault) -> Result<(), String> {
        let mut numbers = self.generations.keys().copied();
        let chosen = numbers.clone().find(|number| *number > self.restored).or_else(|| numbers.next());
        let chosen = chosen.ok_or("no generation is listed")?;
        self.restored = self.restored.max(chosen);
        for (&number, objects) in &self.generations {
            let generation = Generation { disk: &self.disk, number, objects };
            let checked = match generation.verify().pop() {
                Some(problem) => Err(problem),
                None if number == chosen => restores.check(site, &generation, fault),
                None => Ok(()),
            };
            checked.map_err(|reason| format!("in generation {number}: {reason}"))?;
        }
        Ok(())
    }
}

#[test]
fn every_listed_generation_restores() {
    let (mut pruned, mut failed) = (0, 0);
    let mut interrupted_by = BTreeSet::new();
    let seeds = cairn_testkit::seeds::range(3, 200);
    for seed in seeds.clone() {
        let mut site = Site::filled(seed, [Stored::Copies; 2], Subject::Inline, false).unwrap();
        let mut destination = Destination {
            disk: SimDisk::new(seed),
            generations: BTreeMap::new(),
            operations: 0,
            restored: 0,
            pruned: 0,
            failed: 0,
        };
        let mut restores = Restores::default();
        for round in 0..ROUNDS {
            let result = site.run(Pace::Fast, End::PowerLoss, async |site, gateway| destination.round(site, gateway).await);
            let result = result.and_then(|()| destination.check(&mut site, &mut restores, FAULTS[round % FAULTS.len()]));
            assert_eq!(result, Ok(()), "round {round} of seed {seed} (run it alone with CAIRN_SEED={seed})");
        }
        pruned += destination.pruned;
        failed += destination.failed;
        interrupted_by.append(&mut restores.interrupted_by);
    }
    assert!(pruned > 0 && failed > 0, "{pruned} generations were pruned, and {failed} runs failed");
    // A single seed has too few restores for that.
    assert!(seeds.count() == 1 || interrupted_by == BTreeSet::from(FAULTS), "only {interrupted_by:?} interrupted a restore");
}
