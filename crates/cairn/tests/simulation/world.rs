//! One simulated machine with three zones and their clients. The process runs several times, and each run ends with `kill -9` or
//! a power loss. Disks slow down, hang, fail, fill up and drop writes, and one zone's data is erased or corrupted.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cairn_disk::{Clock, Environment};
use cairn_engines::embedded::Engines;
use cairn_store::administration::Credentials;
use cairn_store::api::{Author, Bucket, CreateBucket, ObjectOwnership, ObjectStore, StoreError, Versioning};
use cairn_store::{Store, StoreParts};
use cairn_testkit::sim_disk::{Drive, FaultId, IsIgnored, Operation, SimDisk};
use cairn_testkit::sim_engine::SimEngine;
use cairn_testkit::sim_environment::{SimClock, SimExecutor, environment_with, simulate};
use cairn_types::{AccountId, BucketId, TenantId};
use parking_lot::Mutex;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::healing;
use crate::history::History;
use crate::settings::{self, locations, path};
use crate::workload::{Client, StoreHandle};

pub const ALL: [Operation; 5] = [Operation::Lookup, Operation::Name, Operation::Read, Operation::Write, Operation::Sync];

/// The result of one seed.
pub struct Outcome {
    pub result: Result<(), String>,
    /// A hash of everything that clients observed and of the number of disk operations.
    pub digest: u64,
    pub counts: BTreeMap<&'static str, u64>,
}

impl Outcome {
    pub fn panicked() -> Self {
        let result = Err("a panic".to_owned());
        Self { result, digest: 0, counts: BTreeMap::new() }
    }
}

pub struct World {
    pub random: ChaCha8Rng,
    pub disk: SimDisk,
    pub engine: SimEngine,
    history: Arc<Mutex<History>>,
    seed: u64,
    process: u64,
    /// The wall-clock time of the next start, relative to the first.
    wall: Duration,
    /// The only zone that may be erased or corrupted until all three are healthy again.
    victim: usize,
    /// Whether each zone is a separate file system.
    is_mounted: bool,
    /// Active faults that lose no data, with their end times.
    faults: Vec<(Fault, tokio::time::Instant)>,
    /// The next calm run replaces this zone's directory with these files once it serves.
    pub restore_while_serving: Option<(usize, BTreeMap<PathBuf, Vec<u8>>)>,
    /// Whether the next calm run confirms the store (P5). Any other store must heal without that.
    pub may_be_copy: bool,
}

enum Fault {
    Disk(FaultId),
    Full(usize),
}

/// One run of the process.
pub struct Process {
    pub environment: Environment,
    pub clock: Arc<SimClock>,
    pub engines: Engines,
    pub store: Arc<Store>,
    pub handle: StoreHandle,
}

/// Why a run ended early.
enum Ended {
    /// Power loss.
    Dead,
    /// Injected faults legitimately kept the store from starting or serving.
    Expected(String),
    /// A bug.
    Bug(String),
}

/// Runs one seed, from creating the store to the final check.
pub fn run(seed: u64, ignored: Option<IsIgnored>) -> Outcome {
    let mut world = World::new(seed, ignored);
    let result = world.live();
    let mut history = world.history.lock();
    let message = format!("{result:?} after {} operations of the disks", world.disk.operations());
    history.trace(&message);
    Outcome { result, digest: history.digest(), counts: history.counts.clone() }
}

/// Starts a store three times. The first start loses power at disk operation number `operations`. The second ends as soon as it
/// serves. Before the third, one zone is erased.
pub fn short_runs(seed: u64, operations: u64) -> Result<(), String> {
    let mut world = World::new(seed, None);
    world.disk.crash_after(operations);
    for process in 1..=3 {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        world.process = process;
        let started = runtime.map_err(|error| error.to_string())?.block_on(world.start(&Arc::new(SimClock::new()))).map(drop);
        if world.disk.is_alive() {
            started.map_err(|error| format!("run {process}: {error}"))?;
        }
        world.disk.cancel_crash();
        world.disk = if world.disk.is_alive() { world.disk.crash() } else { world.disk.boot() };
        let random = &mut world.random;
        world.engine.crash(|pending| random.random_range(0..=pending));
        if process == 2 {
            world.disk.remove_tree(&path(world.victim));
        }
    }
    Ok(())
}

impl World {
    fn new(seed: u64, ignored: Option<IsIgnored>) -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let disk = SimDisk::new(seed);
        if let Some(ignored) = ignored {
            disk.ignore_syncs_of(ignored);
        }
        let is_mounted = random.random_bool(0.3);
        if is_mounted {
            (0..3).for_each(|zone| disk.mount(&path(zone)));
        }
        Self {
            engine: SimEngine::new(&disk),
            disk,
            history: Arc::default(),
            seed,
            process: 0,
            wall: Duration::ZERO,
            victim: random.random_range(0..3),
            is_mounted,
            faults: Vec::new(),
            restore_while_serving: None,
            may_be_copy: false,
            random,
        }
    }

    /// The first world from this seed on whose zone directories can be replaced.
    pub fn unmounted(seed: u64) -> Self {
        (0..u64::MAX).map(|attempt| Self::new(seed + (attempt << 16), None)).find(|world| !world.is_mounted).unwrap()
    }

    /// A copy of the stopped store on another machine, with clients that know what the original has acknowledged.
    pub fn copy(&self) -> Self {
        let mut copy = Self::unmounted(self.seed + (1 << 24));
        (0..3).for_each(|zone| copy.disk.restore(&path(zone), &self.engine.backup(&self.disk, &path(zone))));
        copy.engine = self.engine.boot(&copy.disk);
        copy.history = Arc::new(Mutex::new(self.history.lock().clone()));
        copy.wall = self.wall;
        copy.may_be_copy = true;
        copy
    }

    /// Runs the process for a few seconds without clients.
    pub fn run_idle(&mut self) -> Result<(), String> {
        self.process += 1;
        simulate(async {
            let _process = self.start(&Arc::new(SimClock::new())).await?;
            tokio::time::sleep(Duration::from_secs(3)).await;
            Ok::<_, String>(())
        })?;
        self.disk = self.disk.kill();
        Ok(())
    }

    /// The environment of a command that an administrator runs.
    pub fn environment(&self) -> Environment {
        environment_with(&self.disk, Arc::new(SimClock::new()), self.seed, SimExecutor::default())
    }

    fn live(&mut self) -> Result<(), String> {
        let rounds = if self.random.random_bool(0.15) { 2 } else { 1 };
        for _ in 0..rounds {
            for _ in 0..self.random.random_range(2..5) {
                self.run_process(false)?;
            }
            self.run_process(true)?;
            self.victim = self.random.random_range(0..3);
        }
        Ok(())
    }

    /// Runs the process once. A calm run has no faults and must heal the store.
    pub fn run_process(&mut self, calm: bool) -> Result<(), String> {
        self.process += 1;
        let process = self.process;
        self.history.lock().trace(&format!("run {process}, calm: {calm}"));
        // Each run has its own runtime, so none of its tasks outlives it.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.map_err(|error| error.to_string())?;
        let (ended, wall) = runtime.block_on(async {
            let clock = Arc::new(SimClock::new());
            clock.jump_wall(i64::try_from(self.wall.as_secs()).unwrap_or(0));
            let began = clock.monotonic();
            let ended = if calm { self.calm(&clock).await } else { self.faulty(&clock).await };
            (ended, clock.monotonic().saturating_sub(began))
        });
        drop(runtime);
        self.wall += wall + Duration::from_secs(1);
        let is_alive = self.disk.is_alive();
        let power_loss = is_alive && self.random.random_bool(0.6);
        self.disk.cancel_crash();
        self.disk = match (is_alive, power_loss) {
            (false, _) => self.disk.boot(),
            (true, true) => self.disk.crash(),
            (true, false) => self.disk.kill(),
        };
        let random = &mut self.random;
        self.engine.crash(|pending| random.random_range(0..=pending));
        self.lift_all();
        let mut history = self.history.lock();
        history.end_run();
        if let Some(violation) = history.violations.first() {
            return Err(format!("run {process}: {violation}"));
        }
        match ended {
            Err(Ended::Bug(reason)) => Err(format!("run {process}: {reason}")),
            Err(Ended::Expected(reason)) => {
                history.trace(&reason);
                Ok(())
            }
            Ok(()) | Err(Ended::Dead) => Ok(()),
        }
    }

    async fn faulty(&mut self, clock: &Arc<SimClock>) -> Result<(), Ended> {
        let delay_max = if self.random.random_bool(0.5) { 2000 } else { 0 };
        self.disk.set_delay_max(Duration::from_micros(delay_max));
        // Sometimes power is lost at an arbitrary disk operation, even during startup.
        if self.random.random_bool(0.6) {
            let operations = if self.random.random_bool(0.3) { 200 } else { 4000 };
            self.disk.crash_after(self.random.random_range(1..operations));
        }
        // A zone may be offline at startup.
        if self.random.random_bool(0.25) {
            let zone = self.random.random_range(0..3);
            let fault = self.disk.fail(&path(zone), &ALL, ErrorKind::TimedOut, 1);
            self.remember(Fault::Disk(fault), 20_000);
        }
        let has_fault = !self.faults.is_empty();
        let process = match self.start(clock).await {
            Ok(process) => process,
            Err(_) if !self.disk.is_alive() => return Err(Ended::Dead),
            Err(error) if has_fault => return Err(Ended::Expected(error)),
            Err(error) => return Err(Ended::Bug(format!("it did not start: {error}"))),
        };
        if self.random.random_bool(0.5) {
            let _ = process.handle.check_all(&mut self.random).await;
        }
        let clients = self.random.random_range(2..6);
        let mut working: Vec<tokio::task::JoinHandle<()>> = Vec::new();
        for _ in 0..clients {
            let client = Client {
                handle: process.handle.clone(),
                random: ChaCha8Rng::seed_from_u64(self.random.random()),
                operations_max: self.random.random_range(10..40),
                patience: if self.random.random_bool(0.3) { 4 } else { 40 },
            };
            working.push(tokio::spawn(client.run()));
        }
        let end = tokio::time::Instant::now() + Duration::from_millis(self.random.random_range(50..20_000));
        while tokio::time::Instant::now() < end
            && self.disk.is_alive()
            && !working.iter().all(tokio::task::JoinHandle::is_finished)
        {
            self.inject_fault(&process);
            tokio::time::sleep(Duration::from_millis(self.random.random_range(1..300))).await;
            if !self.history.lock().violations.is_empty() {
                return Ok(());
            }
        }
        self.history.lock().count_more("moved", process.store.jobs().counts()[cairn_store::jobs::compact::CHUNKS_MOVED]);
        if self.random.random_bool(0.2) && self.disk.is_alive() {
            // A graceful shutdown. Without a quorum it is slow, but it must still finish.
            self.history.lock().trace("stopped");
            process.store.stop(Duration::from_secs(5)).await;
            process.engines.close().await;
        }
        if self.random.random_bool(0.2) {
            self.erase_or_corrupt_victim();
        }
        Ok(())
    }

    async fn calm(&mut self, clock: &Arc<SimClock>) -> Result<(), Ended> {
        self.disk.set_delay_max(Duration::ZERO);
        let process = self.start(clock).await.map_err(|error| Ended::Bug(format!("it did not start: {error}")))?;
        if let Err(unanswered) = process.handle.check_all(&mut self.random).await {
            return Err(Ended::Bug(format!("{unanswered} requests got no response although there are no faults")));
        }
        if std::mem::take(&mut self.may_be_copy) {
            confirm(&process.engines).await.map_err(Ended::Bug)?;
        }
        if let Some((zone, files)) = self.restore_while_serving.take() {
            self.disk.restore(&path(zone), &files);
            // The zone counts as healthy until its next check.
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        let mut random = ChaCha8Rng::seed_from_u64(self.random.random());
        Client { handle: process.handle.clone(), random: random.clone(), operations_max: 10, patience: 1000 }.run().await;
        healing::heal(&process, &self.disk, &self.engine.boot(&self.disk)).await.map_err(Ended::Bug)?;
        if process.handle.check_all(&mut random).await.is_err() {
            return Err(Ended::Bug("requests got no response after the store had healed".to_owned()));
        }
        let mut history = self.history.lock();
        history.count("healed");
        history.count_more("moved", process.store.jobs().counts()[cairn_store::jobs::compact::CHUNKS_MOVED]);
        Ok(())
    }

    async fn start(&mut self, clock: &Arc<SimClock>) -> Result<Process, String> {
        let executor = SimExecutor::default();
        let environment = environment_with(&self.disk, clock.clone(), self.seed ^ (self.process << 32), executor);
        let settings = settings::engines(self.engine.boot(&self.disk));
        let engines = Engines::open(&environment, &locations(), settings).await.map_err(|error| error.to_string())?;
        let keys = cairn_engines::master_key::load_or_make(&engines).await.map_err(|error| error.to_string())?;
        let store = Store::start(StoreParts {
            catalog: engines.catalog.clone(),
            zones: engines.zones(),
            random: environment.random.clone(),
            keys,
            config: settings::store(),
        });
        engines.serve(&store);
        let (account, plain, versioned) = set_up(&store).await.map_err(|error| error.to_string())?;
        let history = self.history.clone();
        let disk = self.disk.clone();
        let handle = StoreHandle { store: store.clone(), account, plain, versioned, history, disk };
        Ok(Process { environment, clock: clock.clone(), engines, store, handle })
    }

    fn remember(&mut self, fault: Fault, millis: u64) {
        self.faults.push((fault, tokio::time::Instant::now() + Duration::from_millis(millis)));
    }

    fn lift(&mut self, fault: &Fault) {
        match fault {
            Fault::Disk(fault) => self.disk.lift(*fault),
            Fault::Full(zone) => self.disk.set_capacity(&path(*zone), None),
        }
    }

    fn lift_all(&mut self) {
        for (fault, _) in std::mem::take(&mut self.faults) {
            self.lift(&fault);
        }
    }

    fn inject_fault(&mut self, process: &Process) {
        let now = tokio::time::Instant::now();
        let (over, going_on) = std::mem::take(&mut self.faults).into_iter().partition(|(_, end)| *end <= now);
        self.faults = going_on;
        for (fault, _) in Vec::<(Fault, tokio::time::Instant)>::from_iter(over) {
            self.lift(&fault);
        }
        // Usually one fault at a time, because the store makes no progress with two faulty zones.
        if self.faults.len() >= if self.random.random_bool(0.05) { 2 } else { 1 } {
            return;
        }
        let zone = self.random.random_range(0..3);
        let location = path(zone);
        let millis = self.random.random_range(50..6_000);
        let some = [Operation::Write, Operation::Sync];
        let fault = match self.random.random_range(0..40) {
            0 => self.disk.hang(&location, &[Operation::Sync]),
            1 => self.disk.hang(&location, &ALL),
            2 => self.disk.hang(&location, &[Operation::Read]),
            3 => self.disk.slow(&location, &ALL, Duration::from_millis(self.random.random_range(1..200))),
            4 => self.disk.fail(&location, &some, ErrorKind::Other, self.random.random_range(1..10)),
            5 => self.disk.fail(&location, &[Operation::Read], ErrorKind::Other, self.random.random_range(1..6)),
            6 | 7 => self.disk.fail_sync_and_forget(&location, self.random.random_range(1..6)),
            8 => self.disk.fail(&location, &ALL, ErrorKind::TimedOut, 1),
            9 | 10 if self.is_mounted => {
                let used: u64 = self.disk.files(&location).iter().map(|(_, length)| length).sum();
                let more = self.random.random_range(0..200_000);
                self.disk.set_capacity(&location, Some(used + more));
                self.trace(&format!("{zone} has room for {more} bytes"));
                return self.remember(Fault::Full(zone), millis * 3);
            }
            11 => return self.erase_or_corrupt_victim(),
            12 => {
                let seconds = self.random.random_range(-100_000..100_000);
                self.trace(&format!("wall time jumps by {seconds} s"));
                return process.clock.jump_wall(seconds);
            }
            13 | 14 => {
                let drive = Drive::new(Duration::from_millis(8), self.random.random_range(50_000..2_000_000));
                self.disk.put_on_drive(&location, drive)
            }
            _ => return,
        };
        self.trace(&format!("{zone} is struck by {fault:?} for {millis} ms"));
        self.remember(Fault::Disk(fault), millis);
    }

    fn trace(&self, message: &str) {
        self.history.lock().trace(message);
    }

    /// Erases the victim's directory from outside, or flips a bit in one of its files.
    fn erase_or_corrupt_victim(&mut self) {
        let location = path(self.victim);
        if self.random.random_bool(0.4) {
            self.trace(&format!("{} is emptied", self.victim));
            if self.is_mounted {
                // A mount point cannot be removed.
                for name in self.names(&location) {
                    self.disk.remove_tree(&name);
                }
            } else {
                self.disk.remove_tree(&location);
            }
            return;
        }
        let files = self.disk.files(&location);
        if files.is_empty() {
            return;
        }
        let (file, length) = files[self.random.random_range(0..files.len())].clone();
        // The key-value model is not corrupted. The real store's response to corruption is tested on real files.
        if length > 0 && !file.ends_with(cairn_testkit::sim_engine::FILE) {
            let bit = self.random.random_range(0..length * 8);
            self.trace(&format!("bit {bit} of {} flips", file.display()));
            self.disk.flip_bit(&file, bit);
        }
    }

    fn names(&self, location: &std::path::Path) -> Vec<PathBuf> {
        let files = self.disk.files(location).into_iter();
        let mut names: Vec<PathBuf> =
            files.filter_map(|(file, _)| Some(location.join(file.strip_prefix(location).ok()?.components().next()?))).collect();
        names.dedup();
        names
    }
}

/// Does what `cairn admin catalog reviewed` does, if the store awaits that (P5).
pub async fn confirm(engines: &Engines) -> Result<(), String> {
    let seen = engines.catalog.generations().await.map_err(|error| error.to_string())?;
    if seen.has_unreviewed_loss() {
        engines.catalog.note_reviewed(seen).await.map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// Creates the account and the two buckets if they do not exist.
pub async fn set_up(store: &Arc<Store>) -> Result<(AccountId, BucketId, BucketId), StoreError> {
    let unknown = |error: cairn_store::administration::AdministrationError| StoreError::Unavailable(error.to_string());
    let root = Credentials::existing("root", "a secret of root").map_err(unknown)?;
    let tenant = "default".parse().map_err(|_| StoreError::Internal("a name".to_owned()))?;
    let account = store.ensure_root(&tenant, "root", &root).await.map_err(unknown)?;
    let mut buckets = Vec::new();
    for name in ["plain", "versioned"] {
        let bucket = ensure_bucket(store, account, name).await?;
        if name == "versioned" && bucket.versioning != Versioning::Enabled {
            store.set_versioning(Author::TEST, bucket.id, Versioning::Enabled).await?;
        }
        buckets.push(bucket.id);
    }
    Ok((account, buckets[0], buckets[1]))
}

/// Creates a bucket if it does not exist.
pub async fn ensure_bucket(store: &Store, owner: AccountId, name: &str) -> Result<Arc<Bucket>, StoreError> {
    if let Some(bucket) = store.bucket(TenantId::DEFAULT, name).await? {
        return Ok(bucket);
    }
    let request = CreateBucket {
        tenant: TenantId::DEFAULT,
        name: name.parse().map_err(|_| StoreError::Internal("a name".to_owned()))?,
        owner,
        tags: Vec::new(),
        config: Vec::new(),
        object_ownership: ObjectOwnership::default(),
        lock: None,
    };
    store.create_bucket(Author::TEST, request).await
}
