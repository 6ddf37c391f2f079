//! One machine with three disks: how its store is filled, started and stopped, and what must hold at every moment.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::embedded::log::choose::examine;
use cairn_catalog::embedded::log::supervisor::ZonePhase;
use cairn_catalog::embedded::machine::CatalogMachine;
use cairn_disk::Environment;
use cairn_engines::embedded::{EngineSettings, Engines};
use cairn_engines::master_key::{FileKey, FileKeys, load_with_file};
use cairn_replica::redundancy::Verdict;
use cairn_store::api::Author;
use cairn_store::losses::Cursor;
use cairn_store::secrets::{KeyRing, MasterKey};
use cairn_store::{LifecycleConfig, Store, StoreConfig, StoreParts};
use cairn_testkit::sim_disk::SimDisk;
use cairn_testkit::sim_engine::SimEngine;
use cairn_testkit::sim_environment::{SimClock, environment, simulate};
use cairn_types::lifecycle::Day;
use cairn_types::records::{Layout, StorageClass, StorageClassRecord};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::time::{Instant, sleep};

use super::backups::Backups;
use super::objects::{Client, EXCERPT, INLINE, LARGE, Object, Objects, SOURCE, Subject, UPLOAD, number_of};
use super::oracle::{Chunk, DiskScan, files_aside};
use super::shares::Shares;
use crate::settings::{self, locations, path};
use crate::world::set_up;

/// The virtual time between two checks.
pub const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The virtual time within which the store must reach a state that it is waited for.
pub const DEADLINE: Duration = Duration::from_secs(200);

/// The same if a catalog may be corrupt. Its replacement waits for five minutes after a failed read.
const CATALOG_DEADLINE: Duration = Duration::from_secs(500);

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
    pub subject: Subject,
    pub zones: [ZoneNotes; 3],
    pub objects: Objects,
    /// The objects whose upload failed, and that may exist anyway.
    pub uncertain: Vec<usize>,
    /// The chunk that faults in single records and files hit.
    pub target: Chunk,
    /// The chunk, the zone and the piece of each corruption that Cairn can find only by reading it.
    pub silent: BTreeSet<(Chunk, usize, usize)>,
    /// The lost objects whose loss the administrator has accepted.
    pub accepted: BTreeSet<usize>,
    /// The files that cannot be read, each with the number of its key-value store if it has one.
    pub unreadable: BTreeMap<PathBuf, Option<u64>>,
    /// The numbers of the key-value stores that a fault has taken out of the store's history.
    pub abandoned: BTreeSet<u64>,
    /// The master key, which the administrator has exported after the first start.
    pub key: Option<MasterKey>,
    /// Whether the last fault left fewer than two matching shares. Otherwise the store must start without the exported key.
    needs_key_file: bool,
    pub backups: Backups,
    /// A copy of the zones from before the second half of the objects was written.
    pub older: SimDisk,
    /// A store that was started from that copy.
    pub diverged: Option<Box<Self>>,
    /// Each chunk's margin after the last fault, up to 1. Cairn must never reduce it.
    margins: BTreeMap<Chunk, Option<usize>>,
    /// Whether the blobs exceed one page, so that only a survey gives the verdict's figures.
    needs_surveys: bool,
    next_object: usize,
    /// The length of a day in lifecycle rules and of a bucket's time in the trash, if they are shortened.
    pub day: Option<Duration>,
    pub wall: Duration,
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

    pub fn votes(&self, zone: usize) -> bool {
        self.engines.log.zones()[zone].borrow().phase == ZonePhase::Voting
    }

    /// The objects and uploads that `cairn admin loss list` names.
    pub async fn listed_losses(&self) -> Result<BTreeSet<usize>, String> {
        let store = &self.client.store;
        let losses = store.replicator().losses().await.map_err(|error| error.to_string())?;
        let mut listed = BTreeSet::new();
        let mut next = Some(Cursor::default());
        while let Some(from) = next {
            let page;
            (page, next) = store.unreadable_versions(from, &losses).await.map_err(|error| error.to_string())?;
            listed.extend(page.iter().map(|found| number_of(&found.key)));
        }
        Ok(listed)
    }

    pub async fn stop(self) {
        self.client.store.stop(Duration::from_secs(5)).await;
        self.engines.close().await;
    }

    pub async fn set_paused(&self, job: &str, is_paused: bool) -> Result<(), String> {
        self.client
            .store
            .jobs()
            .set_paused(Author::TEST, job, is_paused)
            .await
            .map(drop)
            .map_err(|error| format!("job {job}: {error}"))
    }
}

impl Site {
    pub fn empty(seed: u64, stored: Stored, subject: Subject) -> Self {
        let disk = SimDisk::new(seed);
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        (0..3).for_each(|zone| disk.mount(&path(zone)));
        let zone = ZoneNotes { has_catalog: true, may_be_rebuilt: false, is_short: false, diverged: BTreeSet::new() };
        Self {
            target: match subject {
                // Even seeds hit an object that the older copy lacks, and odd seeds one that it has.
                Subject::Chunk | Subject::Inline => (if seed.is_multiple_of(2) { 5 } else { 2 }, random.random_range(0..2)),
                Subject::Upload => (UPLOAD, random.random_range(0..2)),
                Subject::InsideRange => (EXCERPT, 0),
                Subject::OutsideRange => (SOURCE, 1),
                Subject::Frames => (LARGE, 0),
            },
            random,
            engine: SimEngine::new(&disk),
            disk,
            stored,
            subject,
            zones: [zone.clone(), zone.clone(), zone],
            objects: Objects::new(),
            uncertain: Vec::new(),
            silent: BTreeSet::new(),
            accepted: BTreeSet::new(),
            unreadable: BTreeMap::new(),
            abandoned: BTreeSet::new(),
            key: None,
            needs_key_file: false,
            backups: Backups::new(),
            older: SimDisk::new(seed),
            diverged: None,
            margins: BTreeMap::new(),
            needs_surveys: seed % 4 >= 2,
            next_object: 0,
            day: None,
            wall: Duration::ZERO,
        }
    }

    /// Another machine with a block snapshot of the disks, which nothing distinguishes from them. The store may be serving.
    pub fn snapshot(&self, seed: u64) -> Self {
        let disk = self.disk.snapshot(seed);
        for directory in (0..3).flat_map(|zone| self.engine.directories(&path(zone))) {
            disk.restore(&directory, &self.engine.backup(&self.disk, &directory));
        }
        Self {
            engine: self.engine.boot(&disk),
            disk,
            zones: self.zones.clone(),
            key: self.key.clone(),
            needs_key_file: self.needs_key_file,
            day: self.day,
            wall: self.wall,
            ..Self::empty(seed, self.stored, self.subject)
        }
    }

    /// Another machine with a copy of the zones' files, which have new inodes there.
    pub fn file_copy(&self, seed: u64) -> Self {
        let mut copy = self.snapshot(seed);
        for zone in 0..3 {
            let files = copy.disk.backup(&path(zone));
            copy.install(zone, &files);
        }
        copy
    }

    /// A healthy store that has just lost power. `first_half` is the layout of its older copy.
    pub fn filled(
        seed: u64,
        [first_half, stored]: [Stored; 2],
        subject: Subject,
        has_diverged_copy: bool,
    ) -> Result<Self, String> {
        let mut site = Self::empty(seed, first_half, subject);
        site.run(Pace::Fast, End::Shutdown, async |site, gateway| {
            site.fill(gateway, subject.objects()).await?;
            site.persist_catalogs()
        })?;
        site.stored = stored;
        (0..3).for_each(|zone| site.older.restore(&path(zone), &site.engine.backup(&site.disk, &path(zone))));
        let second_half = async |site: &mut Self, gateway: &Gateway| {
            // These deletions give the two histories something to punch and to compact.
            for number in [0, 3] {
                site.delete(gateway, number).await?;
            }
            site.fill(gateway, &[]).await
        };
        if has_diverged_copy {
            let mut copy = Self { objects: site.objects.clone(), key: site.key.clone(), ..Self::empty(!seed, stored, subject) };
            copy.engine = site.engine.boot(&copy.disk);
            copy.next_object = site.next_object;
            copy.wall = site.wall;
            (0..3).for_each(|zone| copy.install(zone, &site.engine.backup(&site.older, &path(zone))));
            copy.run(Pace::Fast, End::Shutdown, async |copy, gateway| {
                copy.delete(gateway, DELETED_BY_DIVERGED_COPY).await?;
                copy.fill(gateway, &[]).await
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
        let own = DiskScan::of(&self.disk, &self.objects);
        let other = DiskScan::of(&copy.disk, &self.objects);
        let ids: BTreeSet<_> = own.records.iter().filter(|record| record.holds.is_some()).map(|record| &record.id).collect();
        let is_reused = other.records.iter().any(|record| record.holds.is_none() && ids.contains(&record.id));
        if is_reused { Ok(()) } else { Err("the diverged copy reuses no chunk ID".to_owned()) }
    }

    /// Writes four ordinary objects and these others, and waits until all objects have their layout.
    async fn fill(&mut self, gateway: &Gateway, others: &[usize]) -> Result<(), String> {
        self.wait(gateway, "three zones vote", async |_, _| Ok((0..3).all(|zone| gateway.votes(zone)))).await?;
        for _ in 0..4 {
            self.write(gateway).await;
        }
        for number in others {
            self.put(gateway, *number).await;
            // The zones that serve no reads apply their logs a little later.
            sleep(CHECK_INTERVAL / 4).await;
        }
        self.wait(gateway, "the objects have their layout", async |site, scan| {
            let has_layout = |chunk: &Chunk| match (site.stored, scan.counts(*chunk)) {
                (stored, (copies, _)) if stored == Stored::Copies || [INLINE, UPLOAD].contains(&chunk.0) => copies == 3,
                (Stored::Shards, counts) => counts == (0, 9),
                (_, (_, shards)) => shards == 9,
            };
            Ok(site.uncertain.is_empty() && scan.chunks.iter().all(has_layout))
        })
        .await?;
        // The log records the zones' last positions.
        sleep(CHECK_INTERVAL).await;
        Ok(())
    }

    pub async fn write(&mut self, gateway: &Gateway) {
        self.next_object += 1;
        self.put(gateway, self.next_object - 1).await;
    }

    async fn put(&mut self, gateway: &Gateway, number: usize) {
        let object = Object::new(number, self.subject, &self.objects, &mut self.random);
        if gateway.client.put(number, &object).await.is_ok() {
            // An inline body is only in the logs at first.
            let positions = 0..if number == INLINE { 0 } else { object.chunks.len() };
            self.margins.extend(positions.map(|position| ((number, position), Some(1))));
            self.objects.insert(number, Arc::new(object));
        } else {
            self.uncertain.push(number);
        }
        self.note_write(gateway);
    }

    /// Records which zones may have missed a write.
    pub fn note_write(&mut self, gateway: &Gateway) {
        for zone in (0..3).filter(|zone| !gateway.votes(*zone)) {
            self.zones[zone].has_catalog = false;
        }
    }

    pub async fn delete(&mut self, gateway: &Gateway, number: usize) -> Result<(), String> {
        self.accepted.remove(&number);
        let object = self.objects.remove(&number).ok_or("no such object")?;
        gateway.client.remove(number, &object).await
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
                gateway.stop().await;
            }
            self.wall += began.elapsed() + Duration::from_secs(1);
            result
        }));
        self.boot(end);
        self.end_read_errors();
        result
    }

    pub fn boot(&mut self, end: End) {
        self.disk = if end == End::PowerLoss { self.disk.crash() } else { self.disk.kill() };
        self.engine.crash(|pending| self.random.random_range(0..=pending));
    }

    pub fn environment(&mut self) -> Environment {
        let clock = SimClock::new();
        clock.jump_wall(i64::try_from(self.wall.as_secs()).unwrap());
        environment(&self.disk, Arc::new(clock), self.random.random())
    }

    pub fn engine_settings(&self, pace: Pace) -> EngineSettings {
        let mut settings = settings::engines(self.engine.boot(&self.disk).scrubbing(pace == Pace::Fast));
        if self.subject == Subject::Frames {
            settings.segments.chunk_bytes_max = self.subject.chunk_bytes();
            settings.segments.segment_bytes = 400 << 10;
        }
        settings
    }

    async fn open(&self, environment: &Environment, pace: Pace) -> Result<(Engines, KeyRing), String> {
        let engines = Engines::open(environment, &locations(), self.engine_settings(pace)).await;
        let engines = engines.map_err(|error| error.to_string())?;
        let exported = if self.needs_key_file { self.key.as_slice() } else { &[] };
        let file: FileKeys = exported.iter().map(|key| FileKey { key: key.clone(), ciphertext: None }).collect();
        let keys = load_with_file(&engines, &file).await.map_err(|error| error.to_string())?;
        Ok((engines, keys))
    }

    /// Starts the store. If it has no quorum, the administrator adds space, makes the files readable, or chooses the zone that
    /// has every write.
    pub async fn start(&mut self, pace: Pace) -> Result<Gateway, String> {
        let (engines, store) = self.start_store(pace, self.config(pace)).await?;
        store.finalize_if_new().await.map_err(|error| format!("cannot set the format: {error}"))?;
        let (account, bucket, _) = set_up(&store).await.map_err(|error| format!("cannot find the bucket: {error}"))?;
        Ok(Gateway { engines, client: Client { store, account, bucket } })
    }

    /// Like [`Site::start`], but it creates no tenant and no bucket.
    pub async fn start_store(&mut self, pace: Pace, config: StoreConfig) -> Result<(Engines, Arc<Store>), String> {
        let mut has_chosen = false;
        let ((engines, keys), environment) = loop {
            let environment = self.environment();
            let error = match self.open(&environment, pace).await {
                Ok(opened) => break (opened, environment),
                Err(error) if !self.disk.is_alive() => return Err(error),
                Err(error) => error,
            };
            tracing::info!("the store did not start: {error}");
            self.disk = self.disk.kill();
            match (0..3).filter(|zone| self.zones[*zone].has_catalog).collect::<Vec<_>>()[..] {
                _ if self.add_space() => {}
                [_] if self.end_read_errors() => {}
                [zone] if !std::mem::replace(&mut has_chosen, true) => self.choose_history(zone).await?,
                _ => return Err(format!("the store did not start: {error}")),
            }
        };
        if self.key.get_or_insert_with(|| keys.current().clone()).id() != keys.current().id() {
            return Err("the store has started with another master key".to_owned());
        }
        let catalog = engines.catalog.clone();
        let zones = engines.zones();
        let random = environment.random.clone();
        let store = Store::start(StoreParts { catalog, zones, random, keys, config });
        engines.serve(&store);
        Ok((engines, store))
    }

    pub fn config(&self, pace: Pace) -> StoreConfig {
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
        if let Some(day) = self.day {
            config.lifecycle = LifecycleConfig { check_interval: CHECK_INTERVAL, ..LifecycleConfig::with_day(Day::new(day)) };
            config.trash.keep_for = day;
            config.trash.check_interval = CHECK_INTERVAL;
        }
        if self.needs_surveys {
            config.replicator.survey_page = 2;
        }
        match pace {
            Pace::Stalled => (config.repair.settle, config.scrub.bytes_per_second) = (Duration::from_hours(24), Some(1)),
            Pace::Slow => {
                config.repair.bytes_per_second = 16 << 10;
                config.repair.is_adaptive = false;
            }
            Pace::Fast => {}
        }
        config
    }

    pub async fn choose_history(&mut self, zone: usize) -> Result<(), String> {
        tracing::info!("choosing the history of zone {zone}");
        self.add_space();
        self.end_read_errors();
        let environment = self.environment();
        let log = settings::engines(self.engine.clone()).log.log;
        let candidates = examine::<CatalogMachine>(&environment, &locations(), log).await.map_err(|error| error.to_string())?;
        let history = candidates.history_of(&locations()[zone].name).map_err(|error| error.to_string())?.clone();
        candidates.choose(&history).await.map_err(|error| error.to_string())?;
        self.zones[zone].has_catalog = true;
        for other in (0..3).filter(|other| *other != zone) {
            self.abandon_catalog(other);
            self.zones[other].may_be_rebuilt = true;
        }
        // The inline body is left with the copy in this zone.
        self.margins.remove(&(INLINE, 0));
        Ok(())
    }

    /// Returns whether any disk was short of space.
    pub fn add_space(&mut self) -> bool {
        (0..3).for_each(|zone| self.disk.set_capacity(&path(zone), None));
        self.zones.iter_mut().fold(false, |was_short, zone| std::mem::take(&mut zone.is_short) | was_short)
    }

    pub fn scan(&self) -> DiskScan {
        let mut scan = DiskScan::of(&self.disk, &self.objects);
        scan.rows = self.intact_rows();
        scan
    }

    fn shares(&self) -> Shares {
        Shares::of(&self.disk, self.key.as_ref(), |file| !self.unreadable.contains_key(file))
    }

    /// Makes the state after a fault the one that Cairn must preserve.
    pub fn accept_damage(&mut self) {
        let scan = self.scan();
        self.needs_key_file = !self.shares().yield_the_key();
        self.margins = scan.chunks.iter().map(|chunk| (*chunk, scan.margin(*chunk).min(Some(1)))).collect();
        self.zones.iter_mut().for_each(|zone| zone.diverged.clear());
    }

    /// Checks that Cairn has deleted nothing that it needs, and has rebuilt no zone without a reason.
    pub fn check_disks(&mut self) -> Result<DiskScan, String> {
        let scan = self.scan();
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
    pub async fn check(&mut self, gateway: &Gateway) -> Result<DiskScan, String> {
        let is_healthy = gateway.verdict().await.is_healthy();
        let scan = self.check_disks()?;
        if is_healthy {
            if let Some(chunk) = scan.incomplete(&self.silent).into_iter().find(|chunk| !self.accepted.contains(&chunk.0)) {
                return Err(format!("the verdict is healthy, but {}", scan.describe(chunk)));
            }
            if !self.shares().are_complete() {
                return Err("the verdict is healthy, but a zone lacks its share of the master key".to_owned());
            }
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
        mut holds: impl AsyncFnMut(&mut Self, &DiskScan) -> Result<bool, String>,
    ) -> Result<(), String> {
        let end = Instant::now() + if self.subject == Subject::Inline { CATALOG_DEADLINE } else { DEADLINE };
        loop {
            let scan = self.check(gateway).await?;
            if holds(self, &scan).await? {
                return Ok(());
            }
            if Instant::now() > end {
                let first = scan.incomplete(&BTreeSet::new()).into_iter().find(|chunk| scan.margin(*chunk).is_some());
                let verdict = gateway.verdict().await;
                let first = first.map(|chunk| scan.describe(chunk));
                let listed = gateway.listed_losses().await;
                return Err(format!(
                    "timed out waiting until {what}; lost: {:?}; listed: {listed:?}; incomplete: {first:?}; {verdict:?}",
                    scan.lost()
                ));
            }
            sleep(CHECK_INTERVAL).await;
        }
    }
}
