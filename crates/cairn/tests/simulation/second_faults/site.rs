//! One machine with three disks: how its store is filled, started and stopped, and what must hold at every moment.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::embedded::log::choose::examine;
use cairn_catalog::embedded::log::supervisor::ZonePhase;
use cairn_catalog::embedded::machine::CatalogMachine;
use cairn_disk::Environment;
use cairn_engines::embedded::Engines;
use cairn_replica::redundancy::Verdict;
use cairn_store::secrets::{KeyRing, MasterKey};
use cairn_store::{Store, StoreConfig, StoreParts};
use cairn_testkit::sim_disk::SimDisk;
use cairn_testkit::sim_engine::SimEngine;
use cairn_testkit::sim_environment::{SimClock, SimRandom, environment, simulate};
use cairn_types::records::{Layout, StorageClass, StorageClassRecord};
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::time::{Instant, sleep};

use super::objects::{Client, Object, Objects};
use super::oracle::{Chunk, Scan, files_aside};
use crate::settings::{self, locations, path};
use crate::world::set_up;

/// The virtual time between two checks.
pub const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The virtual time within which the store must reach a state that it is waited for.
pub const DEADLINE: Duration = Duration::from_secs(200);

/// The number of an object that only the original history keeps.
pub const DELETED_BY_DIVERGED_COPY: usize = 1;

/// How the objects are stored when the first fault happens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stored {
    Copies,
    Shards,
    /// The copies that the shards replaced are still pending deletion.
    JustConverted,
}

/// How fast missing copies are repaired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pace {
    /// Neither repair nor the scrub makes progress, as in a store so large that they take days.
    Stalled,
    /// A rebuild takes about ten seconds.
    Slow,
    Fast,
}

/// How a process ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    PowerLoss,
    Kill,
    Shutdown,
}

/// What the scenario has done to a zone.
#[derive(Clone)]
pub struct ZoneNotes {
    /// Its log has every acknowledged write.
    pub has_catalog: bool,
    /// A fault has given Cairn a reason to start a new incarnation.
    pub may_be_rebuilt: bool,
    pub is_short: bool,
    /// The files that were seen in `diverged-*`.
    diverged: BTreeSet<PathBuf>,
}

pub struct Site {
    pub random: ChaCha8Rng,
    pub disk: SimDisk,
    pub engine: SimEngine,
    pub stored: Stored,
    pub zones: [ZoneNotes; 3],
    pub objects: Objects,
    /// The objects whose upload failed, and that may exist anyway.
    pub uncertain: Vec<usize>,
    /// The chunk that faults in single records and files hit.
    pub target: Chunk,
    /// The chunk, the zone and the piece of each corruption that Cairn can find only by reading it.
    pub silent: BTreeSet<(Chunk, usize, usize)>,
    /// A copy of the zones from before the second half of the objects was written.
    pub older: SimDisk,
    /// A store that was started from that copy.
    pub diverged: Option<Box<Self>>,
    /// Each chunk's margin after the last fault, up to 1. Cairn must never reduce it.
    margins: BTreeMap<Chunk, Option<usize>>,
    /// Whether the blobs exceed one page, so that only a survey gives the verdict's figures.
    needs_surveys: bool,
    next_object: usize,
    wall: Duration,
}

/// A running process.
pub struct Gateway {
    pub engines: Engines,
    pub client: Client,
}

impl Gateway {
    pub async fn verdict(&self) -> Verdict {
        self.client.store.replicator().verdict().await
    }

    fn votes(&self, zone: usize) -> bool {
        self.engines.log.zones()[zone].borrow().phase == ZonePhase::Voting
    }

    pub async fn set_paused(&self, job: &str, is_paused: bool) -> Result<(), String> {
        self.client.store.jobs().set_paused(job, is_paused).await.map(drop).map_err(|error| format!("job {job}: {error}"))
    }
}

impl Site {
    fn empty(seed: u64, stored: Stored) -> Self {
        let (disk, mut random) = (SimDisk::new(seed), ChaCha8Rng::seed_from_u64(seed));
        (0..3).for_each(|zone| disk.mount(&path(zone)));
        let zone = ZoneNotes { has_catalog: true, may_be_rebuilt: false, is_short: false, diverged: BTreeSet::new() };
        Self {
            // Even seeds hit an object that the older copy lacks, and odd seeds one that it has.
            target: (if seed.is_multiple_of(2) { 5 } else { 2 }, random.random_range(0..2)),
            random,
            engine: SimEngine::new(&disk),
            disk,
            stored,
            zones: [zone.clone(), zone.clone(), zone],
            objects: Objects::new(),
            uncertain: Vec::new(),
            silent: BTreeSet::new(),
            older: SimDisk::new(seed),
            diverged: None,
            margins: BTreeMap::new(),
            needs_surveys: seed % 4 >= 2,
            next_object: 0,
            wall: Duration::ZERO,
        }
    }

    /// A healthy store that has just lost power. `first_half` is the layout of its older copy.
    pub fn filled(seed: u64, [first_half, stored]: [Stored; 2], has_diverged_copy: bool) -> Result<Self, String> {
        let mut site = Self::empty(seed, first_half);
        site.run(Pace::Fast, End::Shutdown, async |site, gateway| site.fill(gateway).await)?;
        site.stored = stored;
        (0..3).for_each(|zone| site.older.restore(&path(zone), &site.engine.backup(&site.disk, &path(zone))));
        let second_half = async |site: &mut Self, gateway: &Gateway| {
            // These deletions give the two histories something to punch and to compact.
            for number in [0, 3] {
                site.delete(gateway, number).await?;
            }
            site.fill(gateway).await
        };
        if has_diverged_copy {
            let mut copy = Self { objects: site.objects.clone(), ..Self::empty(!seed, stored) };
            (copy.engine, copy.next_object, copy.wall) = (site.engine.boot(&copy.disk), site.next_object, site.wall);
            (0..3).for_each(|zone| copy.install(zone, &site.engine.backup(&site.older, &path(zone))));
            copy.run(Pace::Fast, End::Shutdown, async |copy, gateway| {
                copy.delete(gateway, DELETED_BY_DIVERGED_COPY).await?;
                copy.fill(gateway).await
            })?;
            site.diverged = Some(Box::new(copy));
        }
        site.run(Pace::Fast, End::PowerLoss, second_half)?;
        site.accept_damage();
        site.check_ids_are_reused()?;
        Ok(site)
    }

    /// The scenario proves nothing about B13 unless the diverged copy has other data under this store's chunk IDs.
    fn check_ids_are_reused(&self) -> Result<(), String> {
        let Some(copy) = &self.diverged else { return Ok(()) };
        let (own, other) = (Scan::of(&self.disk, &self.objects), Scan::of(&copy.disk, &self.objects));
        let ids: BTreeSet<_> = own.records.iter().filter(|record| record.holds.is_some()).map(|record| &record.id).collect();
        let is_reused = other.records.iter().any(|record| record.holds.is_none() && ids.contains(&record.id));
        if is_reused { Ok(()) } else { Err("the diverged copy reuses no chunk ID".to_owned()) }
    }

    /// Writes four objects, and waits until all objects have their layout.
    async fn fill(&mut self, gateway: &Gateway) -> Result<(), String> {
        self.wait(gateway, "three zones vote", async |_, _| Ok((0..3).all(|zone| gateway.votes(zone)))).await?;
        for _ in 0..4 {
            self.write(gateway).await;
        }
        self.wait(gateway, "the objects have their layout", async |site, scan| {
            let has_layout = |chunk: &Chunk| match (site.stored, scan.counts(*chunk)) {
                (Stored::Copies, (copies, _)) => copies == 3,
                (Stored::Shards, counts) => counts == (0, 9),
                (Stored::JustConverted, (_, shards)) => shards == 9,
            };
            Ok(site.uncertain.is_empty() && scan.chunks.iter().all(has_layout))
        })
        .await?;
        // The log records the zones' last positions.
        sleep(CHECK_INTERVAL).await;
        Ok(())
    }

    pub async fn write(&mut self, gateway: &Gateway) {
        let (number, object) = (self.next_object, Object::new(self.next_object, &mut self.random));
        self.next_object += 1;
        if gateway.client.put(number, &object).await.is_ok() {
            self.margins.extend((0..object.chunks.len()).map(|position| ((number, position), Some(1))));
            self.objects.insert(number, Arc::new(object));
        } else {
            self.uncertain.push(number);
        }
        for zone in (0..3).filter(|zone| !gateway.votes(*zone)) {
            self.zones[zone].has_catalog = false;
        }
    }

    pub async fn delete(&mut self, gateway: &Gateway, number: usize) -> Result<(), String> {
        self.objects.remove(&number);
        gateway.client.delete(number).await
    }

    /// Runs one process.
    pub fn run<T>(
        &mut self,
        pace: Pace,
        end: End,
        work: impl AsyncFnOnce(&mut Self, &Gateway) -> Result<T, String>,
    ) -> Result<T, String> {
        let result = simulate(Box::pin(async {
            let began = Instant::now();
            let gateway = loop {
                match self.start(pace).await {
                    Err(_) if !self.disk.is_alive() => self.boot(End::PowerLoss),
                    started => break started?,
                }
            };
            let result = work(self, &gateway).await;
            if end == End::Shutdown {
                gateway.client.store.stop(Duration::from_secs(5)).await;
                gateway.engines.close().await;
            }
            self.wall += began.elapsed() + Duration::from_secs(1);
            result
        }));
        self.boot(end);
        result
    }

    fn boot(&mut self, end: End) {
        self.disk = if end == End::PowerLoss { self.disk.crash() } else { self.disk.kill() };
        self.engine.crash(|pending| self.random.random_range(0..=pending));
    }

    fn environment(&mut self) -> Environment {
        let clock = SimClock::new();
        clock.jump_wall(i64::try_from(self.wall.as_secs()).unwrap());
        environment(&self.disk, Arc::new(clock), self.random.random())
    }

    /// Starts the store. If it has no quorum, the administrator adds space or chooses the zone that has every write.
    async fn start(&mut self, pace: Pace) -> Result<Gateway, String> {
        let mut has_chosen = false;
        let (engines, environment) = loop {
            let (environment, settings) = (self.environment(), settings::engines(self.engine.boot(&self.disk)));
            let error = match Engines::open(&environment, &locations(), settings).await {
                Ok(engines) => break (engines, environment),
                Err(error) if !self.disk.is_alive() => return Err(error.to_string()),
                Err(error) => error,
            };
            tracing::info!("the store did not start: {error}");
            self.disk = self.disk.kill();
            match (0..3).filter(|zone| self.zones[*zone].has_catalog).collect::<Vec<_>>()[..] {
                _ if self.add_space() => {}
                [zone] if !std::mem::replace(&mut has_chosen, true) => self.choose_history(zone).await?,
                _ => return Err(format!("the store did not start: {error}")),
            }
        };
        // The master key comes from a file, because two lost disks would take two of its three shares with them.
        let keys = KeyRing::new(MasterKey::generate(&SimRandom::new(0)));
        let (catalog, zones, random) = (engines.catalog.clone(), engines.zones(), environment.random.clone());
        let store = Store::start(StoreParts { catalog, zones, random, keys, config: self.config(pace) });
        engines.serve(&store);
        store.finalize_if_new().await.map_err(|error| format!("cannot set the format: {error}"))?;
        let (account, bucket, _) = set_up(&store).await.map_err(|error| format!("cannot find the bucket: {error}"))?;
        Ok(Gateway { engines, client: Client { store, account, bucket } })
    }

    fn config(&self, pace: Pace) -> StoreConfig {
        let mut config = settings::store();
        if self.stored != Stored::Copies {
            let record = StorageClassRecord { layout: Layout::ErasureCoded, accepts_shared_disks: true };
            config.classes.defaults.set(StorageClass::Standard, record);
        }
        config.classes.blob_bytes_min = 0;
        config.classes.pause_min = Duration::from_secs(2);
        config.classes.check_interval = Duration::from_secs(2);
        config.conversion.idle_pause = Duration::from_secs(2);
        config.repair.lost_pause = Duration::from_secs(5);
        config.scrub.pause = Duration::from_secs(5);
        if self.needs_surveys {
            config.replicator.survey_page = 2;
        }
        match pace {
            Pace::Stalled => (config.repair.settle, config.scrub.bytes_per_second) = (Duration::from_hours(24), Some(1)),
            Pace::Slow => config.repair.bytes_per_second = 16 << 10,
            Pace::Fast => {}
        }
        config
    }

    pub async fn choose_history(&mut self, zone: usize) -> Result<(), String> {
        tracing::info!("choosing the history of zone {zone}");
        self.add_space();
        let (environment, log) = (self.environment(), settings::engines(self.engine.clone()).log.log);
        let candidates = examine::<CatalogMachine>(&environment, &locations(), log).await.map_err(|error| error.to_string())?;
        let history = candidates.history_of(&locations()[zone].name).map_err(|error| error.to_string())?.clone();
        candidates.choose(&history).await.map_err(|error| error.to_string())?;
        for (other, notes) in self.zones.iter_mut().enumerate() {
            notes.has_catalog = other == zone;
            notes.may_be_rebuilt |= other != zone;
        }
        Ok(())
    }

    /// Returns whether any disk was short of space.
    pub fn add_space(&mut self) -> bool {
        (0..3).for_each(|zone| self.disk.set_capacity(&path(zone), None));
        self.zones.iter_mut().fold(false, |was_short, zone| std::mem::take(&mut zone.is_short) | was_short)
    }

    /// Makes the state after a fault the one that Cairn must preserve.
    pub fn accept_damage(&mut self) {
        let scan = Scan::of(&self.disk, &self.objects);
        self.margins = scan.chunks.iter().map(|chunk| (*chunk, scan.margin(*chunk).min(Some(1)))).collect();
        self.zones.iter_mut().for_each(|zone| zone.diverged.clear());
    }

    /// Checks that Cairn has deleted nothing that it needs, and has rebuilt no zone without a reason.
    pub fn check_disks(&mut self) -> Result<Scan, String> {
        let scan = Scan::of(&self.disk, &self.objects);
        if let Some(chunk) =
            scan.chunks.iter().find(|chunk| self.margins.get(chunk).is_some_and(|min| scan.margin(**chunk) < *min))
        {
            return Err(format!("a needed copy was deleted: {}", scan.describe(*chunk)));
        }
        for (zone, notes) in self.zones.iter_mut().enumerate() {
            let mut diverged = files_aside(&self.disk, zone, "diverged-");
            diverged.retain(|file| !file.starts_with(path(zone).join("diverged-new")));
            if let Some(file) = notes.diverged.difference(&diverged).next() {
                return Err(format!("{} was deleted", file.display()));
            }
            notes.diverged = diverged;
            if !notes.may_be_rebuilt && !files_aside(&self.disk, zone, "retired-").is_empty() {
                return Err(format!("zone {zone} was retired although it had lost only some chunks"));
            }
        }
        Ok(scan)
    }

    /// Checks the disks, and that they agree with a healthy verdict.
    pub async fn check(&mut self, gateway: &Gateway) -> Result<Scan, String> {
        let is_healthy = gateway.verdict().await.is_healthy();
        let scan = self.check_disks()?;
        if let Some(chunk) = scan.incomplete(&self.silent).first().filter(|_| is_healthy) {
            return Err(format!("the verdict is healthy, but {}", scan.describe(*chunk)));
        }
        for zone in (0..3).filter(|zone| gateway.votes(*zone)) {
            self.zones[zone].has_catalog = true;
        }
        Ok(scan)
    }

    /// Checks the store again and again until the condition holds.
    pub async fn wait(
        &mut self,
        gateway: &Gateway,
        what: &str,
        mut holds: impl AsyncFnMut(&mut Self, &Scan) -> Result<bool, String>,
    ) -> Result<(), String> {
        let end = Instant::now() + DEADLINE;
        loop {
            let scan = self.check(gateway).await?;
            if holds(self, &scan).await? {
                return Ok(());
            }
            if Instant::now() > end {
                let first = scan.incomplete(&BTreeSet::new()).into_iter().find(|chunk| scan.margin(*chunk).is_some());
                let (verdict, first) = (gateway.verdict().await, first.map(|chunk| scan.describe(chunk)));
                return Err(format!(
                    "timed out waiting until {what}; lost: {:?}; incomplete: {first:?}; {verdict:?}",
                    scan.lost()
                ));
            }
            sleep(CHECK_INTERVAL).await;
        }
    }
}
