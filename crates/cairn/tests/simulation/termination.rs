//! The deletion of terminated tenants (M7), with Object Lock (K3) and with data that tenants share through copies (B5).
//!
//! The real job runs on the embedded catalog, while an administrator terminates and resumes tenants and sets the wall clock. The
//! machine loses power in the middle of deletions, and the store is restored from a backup. After each step, the [`oracle`]
//! compares what every tenant has with what the rules allow to be gone. In the end, everything else must be gone.

mod belongings;
mod oracle;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::state::{Command, Outcome, Query, QueryResult};
use cairn_catalog::{Backend, Catalog, CatalogFuture, Fence, Generations, Limits, ListBlobs, SharedRequester};
use cairn_disk::Clock as _;
use cairn_engines::embedded::Engines;
use cairn_mutation::{Rule, disable_rule};
use cairn_store::api::{Author, RetentionMode};
use cairn_store::directory::{Directory, Gateway, TerminationOrder};
use cairn_store::metering::Metering;
use cairn_store::{Databases, Store, StoreParts};
use cairn_testkit::sim_disk::SimDisk;
use cairn_testkit::sim_engine::SimEngine;
use cairn_testkit::sim_environment::{SimClock, environment, simulate};
use cairn_types::codec::Record as _;
use cairn_types::records::{OfStore, Registered, Suspension, TenantLimitsRecord};
use cairn_types::{CatalogTime, Now, StoreFormat, WallTime};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tokio::time::{Instant, sleep};

use self::belongings::{Belongings, COPY, Lock, PLAIN};
use self::oracle::{Customer, Moment, Order};
use crate::settings::{self, path};
use crate::world::{confirm, set_up};

/// The error is a violation, or a request that has failed without a fault.
type Checked<T = ()> = Result<T, Box<dyn std::error::Error>>;

/// They are also the hexadecimal hashes in the IDs of the tenants' people.
const TENANTS: [&str; 5] = ["a", "b", "c", "d", "e"];
const RUNS: u32 = 7;
const START_DELAY: Duration = Duration::from_secs(20);
/// How long the commit that begins a deletion takes, so that a resumption can come first.
const BEGIN_DELAY: Duration = Duration::from_secs(4);
/// No run reaches the end of this retention.
const DECADE: Duration = Duration::from_hours(3650 * 24);
const DAY_SECONDS: i64 = 86_400;

/// What the catalog of one run and its administrator share.
struct Faults {
    random: ChaCha8Rng,
    /// Power fails only while the administrator waits, so that the outcome of each order is known.
    may_crash: bool,
    awaits_review: bool,
    /// The name of the setting of the tenant whose deletion is about to begin.
    beginning: Option<String>,
}

/// The embedded catalog, whose need for a review the seed decides (P5).
struct Faulty {
    engines: Arc<Engines>,
    disk: SimDisk,
    faults: Arc<Mutex<Faults>>,
}

/// The name of the setting, if the command records that a deletion has begun.
fn beginning(command: &Command) -> Option<String> {
    let Command::ChangeStoreSetting(request) = command else { return None };
    if request.change.kind != <TenantLimitsRecord as Registered<OfStore>>::KIND {
        return None;
    }
    let value = request.change.value.as_ref();
    TenantLimitsRecord::decode(value?).ok()?.termination?.has_begun.then(|| request.name.clone())
}

impl Backend for Faulty {
    fn limits(&self) -> &Limits {
        self.engines.catalog.machine().limits()
    }

    fn fence(&self) -> CatalogFuture<'_, Fence> {
        self.engines.catalog.machine().fence()
    }

    fn raise_fence(&self, format: StoreFormat) -> CatalogFuture<'_, ()> {
        self.engines.catalog.machine().raise_fence(format)
    }

    fn generations(&self) -> CatalogFuture<'_, Generations> {
        Box::pin(std::future::ready(Ok(Generations { now: self.faults.lock().awaits_review.into(), ..Generations::default() })))
    }

    fn query(&self, query: Query) -> CatalogFuture<'_, QueryResult> {
        self.engines.catalog.machine().query(query)
    }

    fn submit(&self, command: Command, requester: SharedRequester) -> CatalogFuture<'_, Outcome> {
        Box::pin(async move {
            if let Some(name) = beginning(&command) {
                self.faults.lock().beginning = Some(name);
                sleep(BEGIN_DELAY).await;
                self.faults.lock().beginning = None;
            }
            let deletes = matches!(
                command,
                Command::ChangeStoreSetting(_)
                    | Command::DeleteBucket(_)
                    | Command::DeleteAccessKey(_)
                    | Command::DeleteAccount(_)
                    | Command::DeleteTenant(_)
            );
            if deletes {
                let mut faults = self.faults.lock();
                if faults.may_crash && faults.random.random_bool(0.1) {
                    self.disk.crash_after(faults.random.random_range(1..20));
                }
            }
            self.engines.catalog.machine().submit(command, requester).await
        })
    }
}

pub struct WithoutTokens;

impl Gateway for WithoutTokens {
    fn token_hashes<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<Vec<[u8; 32]>, String>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }
}

/// One run of the process.
struct Process {
    engines: Arc<Engines>,
    store: Arc<Store>,
    directory: Arc<Directory>,
    clock: Arc<SimClock>,
    started: CatalogTime,
    /// The last catalog time that was read, and when the query was sent.
    last_read: (CatalogTime, Instant),
}

impl Process {
    fn catalog(&self) -> &Catalog {
        &*self.engines.catalog
    }

    async fn now(&mut self) -> Checked<Now> {
        let sent = Instant::now();
        self.last_read = (self.catalog().time().await?, sent);
        Ok(Now { catalog: self.last_read.0, wall: self.clock.wall_time() })
    }
}

/// What outlives the process.
struct World {
    random: ChaCha8Rng,
    disk: SimDisk,
    engine: SimEngine,
    faults: Arc<Mutex<Faults>>,
    customers: Vec<Customer>,
    /// The wall clock at the end of the last run, and how many seconds it is ahead.
    wall: Duration,
    wall_error: i64,
    counts: BTreeMap<&'static str, u32>,
}

impl World {
    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    async fn start(&mut self) -> Checked<Process> {
        let clock = Arc::new(SimClock::new());
        if !self.wall.is_zero() {
            clock.jump_wall(self.wall.as_secs().cast_signed() + 1 - clock.wall().as_secs().cast_signed());
        }
        // A run lasts for minutes, so whatever polls the disks does it rarely.
        let mut engine_settings = settings::engines(self.engine.boot(&self.disk));
        let rarely = Duration::from_secs(60);
        engine_settings.supervision.check_interval = rarely;
        engine_settings.log.supervisor.check_interval = rarely;
        let mut config = settings::store();
        config.scrub.pause = DECADE;
        config.compaction.idle_pause = rarely;
        config.repair.idle_pause = rarely;
        config.session.heartbeat_interval = Duration::from_secs(2);
        config.request_timeout = 3 * BEGIN_DELAY;
        config.lifecycle.check_interval = Duration::from_secs(3);
        config.lifecycle.start_delay = START_DELAY;

        let environment = environment(&self.disk, clock.clone(), self.random.random());
        let engines =
            Arc::new(Engines::open(&environment, &settings::locations(), engine_settings).await.map_err(|it| it.to_string())?);
        let keys = cairn_engines::master_key::load_or_make(&engines).await.map_err(|error| error.to_string())?;
        confirm(&engines).await?;
        let catalog =
            Arc::new(Catalog::new(Faulty { engines: engines.clone(), disk: self.disk.clone(), faults: self.faults.clone() }));
        let store =
            Store::start(StoreParts { catalog, zones: engines.zones(), random: environment.random.clone(), keys, config });
        let databases = Databases::new(&store, []);
        let directory = Directory::new(&databases, store.clone(), Metering::start(&databases, clock.clone()), clock.clone());
        let started = directory.now().await?.catalog;
        Ok(Process { engines, store, directory, clock, started, last_read: (started, Instant::now()) })
    }

    async fn sign_up(&mut self, process: &mut Process) -> Checked {
        set_up(&process.store).await?;
        process.catalog().raise_format(StoreFormat::CURRENT).await?;
        for name in TENANTS {
            let belongings = Belongings::create(&process.store, &process.directory, name).await?;
            let mut locks = BTreeMap::new();
            for number in 0..self.random.random_range(0..3) {
                let period =
                    if self.random.random_bool(0.7) { Duration::from_secs(self.random.random_range(30..200)) } else { DECADE };
                let [governance, compliance] = RetentionMode::ALL.map(|mode| Lock::Retention(mode, period));
                let lock = [governance, compliance, Lock::LegalHold][self.random.random_range(0..3)];
                let name = format!("data/locked-{number}");
                let now = process.now().await?;
                belongings.add_locked(&process.store, &name, lock, now).await?;
                locks.insert(name, (lock, now));
            }
            self.customers.push(Customer { belongings, locks, order: None, present: [].into(), has_lost_something: false });
        }
        for index in 0..TENANTS.len() {
            let source = self.customers[(index + 1) % TENANTS.len()].belongings.clone();
            self.customers[index].belongings.add_copy(&process.store, &source).await?;
        }
        Ok(())
    }

    fn observe(&mut self, process: &Process) {
        const MARGIN: Duration = Duration::from_millis(100);
        // T1: catalog time gains at most an hour a day.
        let catalog = process.last_read.0.after(process.last_read.1.elapsed() * 25 / 24 + MARGIN);
        let now = Now { catalog, wall: WallTime::default().after(process.clock.wall() + MARGIN) };
        let moment = Moment { now, started: process.started, awaits_review: self.faults.lock().awaits_review };
        self.customers.iter_mut().for_each(|customer| customer.observe(moment));
    }

    /// Takes the inventory of every tenant, or only of those that are terminated and not yet gone.
    async fn inspect(&mut self, process: &mut Process, is_complete: bool, awaits_review: bool) -> Checked {
        process.now().await?;
        for index in 0..self.customers.len() {
            let customer = &self.customers[index];
            if is_complete || (customer.order.is_some() && !customer.present.is_empty()) {
                let found = customer.belongings.inventory(&process.store, process.catalog()).await?;
                self.observe(process);
                self.customers[index].compare(found, awaits_review)?;
            }
        }
        self.observe(process);
        Ok(())
    }

    async fn terminate(&mut self, process: &mut Process, index: usize) -> Checked {
        let grace = Duration::from_secs(self.random.random_range(1..120));
        // An order that keeps the date adds `--lift-locks`.
        let keeps_date = self.customers[index].order.is_some() && self.random.random_bool(0.3);
        let lifts_locks = keeps_date || self.random.random_bool(0.3);
        let before = process.now().await?;
        let request = TerminationOrder { grace, keeps_date, lifts_locks, suspension: Suspension::Full };
        let outcome = process.directory.terminate(Author::TEST, &self.customers[index].belongings.tenant, request).await;
        let given = process.now().await?.catalog;
        let due = Now { catalog: before.catalog.after(grace), wall: before.wall.after(grace) };
        let order = match self.customers[index].order {
            Some(earlier) if keeps_date => Order { given, lifts_locks, ..earlier },
            _ => Order { given, due, lifts_locks, could_begin: false },
        };
        self.conclude(process, index, outcome.is_ok(), Some(order)).await
    }

    async fn resume(&mut self, process: &mut Process, index: usize) -> Checked {
        let outcome = process.directory.suspend(Author::TEST, &self.customers[index].belongings.tenant, None).await;
        self.conclude(process, index, outcome.is_ok(), None).await
    }

    /// Records the outcome of an order or a resumption.
    async fn conclude(&mut self, process: &Process, index: usize, is_accepted: bool, order: Option<Order>) -> Checked {
        let exists = process.catalog().tenant(self.customers[index].belongings.tenant.id).await?.is_some();
        self.observe(process);
        let customer = &mut self.customers[index];
        let name = &customer.belongings.tenant.name;
        if !is_accepted && !customer.could_begin() {
            return Err(format!("refused too early: an order for {name}, under {:?}", customer.order).into());
        } else if is_accepted && exists {
            if customer.has_lost_something && !order.is_some_and(|order| order.could_begin) {
                return Err(format!("resumed too late: {name} has only {:?}", customer.present).into());
            }
            customer.order = order;
        }
        self.count(if is_accepted { "accepted" } else { "refused" });
        Ok(())
    }

    fn set_wall_error(&mut self, process: &Process, seconds: i64) {
        self.observe(process);
        process.clock.jump_wall(seconds - std::mem::replace(&mut self.wall_error, seconds));
    }

    async fn act(&mut self, process: &mut Process) -> Checked {
        let mut beginning = self.faults.lock().beginning.take();
        if beginning.is_some() && !self.random.random_bool(0.25) {
            beginning = None;
        }
        let is_beginning = |customer: &Customer| Some(TenantLimitsRecord::name(customer.belongings.tenant.id)) == beginning;
        if let Some(index) = self.customers.iter().position(is_beginning) {
            self.count("raced");
            return self.resume(process, index).await;
        }
        // The last tenant is never terminated.
        let existing: Vec<_> = (0..TENANTS.len() - 1).filter(|index| self.customers[*index].present.contains("tenant")).collect();
        let Some(&index) = existing.choose(&mut self.random) else { return Ok(()) };
        let is_terminated = self.customers[index].order.is_some();
        let has_begun = self.customers[index].has_lost_something;
        match self.random.random_range(0..100) {
            0..40 if !is_terminated => self.terminate(process, index).await?,
            0..4 => self.terminate(process, index).await?,
            4..7 => self.resume(process, index).await?,
            7..20 if has_begun => self.resume(process, index).await?,
            40..52 => {
                let wrong = self.random.random_range(-2 * DAY_SECONDS..2 * DAY_SECONDS);
                self.set_wall_error(process, if self.wall_error == 0 { wrong } else { 0 });
            }
            52..58 => self.faults.lock().awaits_review = false,
            _ => {}
        }
        Ok(())
    }

    /// Runs the process until it loses power or its time is over. The last run has no faults.
    async fn run_process(&mut self, is_last: bool) -> Checked {
        let mut process = self.start().await?;
        if self.customers.is_empty() {
            self.sign_up(&mut process).await?;
        }
        // The job is not running yet, so this finds what the last run has deleted.
        self.inspect(&mut process, true, false).await?;
        let gateway = Arc::new(WithoutTokens);
        process.directory.start(Arc::<WithoutTokens>::downgrade(&gateway));
        if is_last {
            return self.finish(&mut process).await;
        }
        let end = Instant::now() + Duration::from_secs(self.random.random_range(20..70));
        while Instant::now() < end {
            self.act(&mut process).await?;
            self.faults.lock().may_crash = true;
            sleep(Duration::from_millis(self.random.random_range(1000..5000))).await;
            self.faults.lock().may_crash = false;
            self.disk.cancel_crash();
            if !self.disk.is_alive() {
                self.count("crashed");
                break;
            }
            let awaits_review = self.faults.lock().awaits_review;
            self.inspect(&mut process, false, awaits_review).await?;
        }
        self.observe(&process);
        self.wall = process.clock.wall();
        Ok(())
    }

    /// Waits for the deletions and for garbage collection, and then reads the data that is left.
    async fn finish(&mut self, process: &mut Process) -> Checked {
        self.set_wall_error(process, 3 * DAY_SECONDS);
        self.faults.lock().awaits_review = false;
        let end = Instant::now() + Duration::from_mins(6);
        loop {
            sleep(Duration::from_secs(10)).await;
            self.inspect(process, false, false).await?;
            let Some(late) = self.customers.iter().find(|customer| !customer.overdue().is_empty()) else { break };
            if Instant::now() > end {
                return Err(format!("never deleted: {:?} of {}", late.overdue(), late.belongings.tenant.name).into());
            }
        }
        sleep(2 * process.catalog().limits().garbage_grace).await;
        self.inspect(process, true, false).await?;
        let mut writers = std::collections::BTreeSet::new();
        for Customer { belongings, present, .. } in &self.customers {
            for (name, writer) in [(PLAIN, belongings.tenant.name.as_str()), (COPY, belongings.copied_from.as_str())] {
                if present.contains(name) && !belongings.is_intact(&process.store, name, writer).await {
                    return Err(format!("unreadable: {name} of {}", belongings.tenant.name).into());
                }
                writers.extend(present.contains(name).then_some(writer));
            }
        }
        let blobs = process.catalog().blob_page(ListBlobs { after: None, limit: 100 }).await?.blobs.len();
        if blobs != writers.len() {
            return Err(format!("never collected: {blobs} blobs hold the data of {writers:?}").into());
        }
        for index in 0..TENANTS.len() {
            let Customer { order, present, .. } = &self.customers[index];
            self.count(if present.is_empty() {
                "deleted"
            } else if order.is_some() {
                "locked"
            } else {
                "kept"
            });
        }
        Ok(())
    }
}

/// The files of the three zones, and what the tenants had then.
struct Backup([BTreeMap<PathBuf, Vec<u8>>; 3], Vec<Customer>);

/// Runs one seed, and returns what happened in it or the first violation.
fn run(seed: u64) -> Checked<BTreeMap<&'static str, u32>> {
    let faults = Faults { random: ChaCha8Rng::seed_from_u64(!seed), may_crash: false, awaits_review: false, beginning: None };
    let disk = SimDisk::new(seed);
    let mut world = World {
        random: ChaCha8Rng::seed_from_u64(seed),
        engine: SimEngine::new(&disk),
        disk,
        faults: Arc::new(Mutex::new(faults)),
        customers: Vec::new(),
        wall: Duration::ZERO,
        wall_error: 0,
        counts: BTreeMap::new(),
    };
    let mut backup = None;
    for _ in 0..RUNS {
        simulate(world.run_process(false))?;
        world.faults.lock().beginning = None;
        world.disk = if world.disk.is_alive() { world.disk.crash() } else { world.disk.boot() };
        world.engine.crash(|pending| world.random.random_range(0..=pending));
        // The downtime, during which catalog time stands still.
        world.wall += Duration::from_secs(world.random.random_range(0..60));
        if let Some(Backup(zones, customers)) = backup.take_if(|_| world.random.random_bool(0.6)) {
            world.disk = SimDisk::new(world.random.random());
            (0..).zip(&zones).for_each(|(zone, files)| world.disk.restore(&path(zone), files));
            world.customers = customers;
            // Nothing reveals a rollback to a block snapshot, so such a store relies on the wait at startup.
            world.faults.lock().awaits_review = world.random.random_bool(0.7);
            world.count("restored");
        } else if backup.is_none() {
            backup = Some(Backup([0, 1, 2].map(|zone| world.engine.backup(&world.disk, &path(zone))), world.customers.clone()));
        }
    }
    simulate(world.run_process(true))?;
    Ok(world.counts)
}

/// M7, K3, B5, P5, T1.
#[test]
fn termination_removes_exactly_what_the_rules_allow() {
    let mut all = BTreeMap::<_, u32>::new();
    let seeds = cairn_testkit::seeds::range(4, 500);
    let is_sample = seeds.end - seeds.start >= 4;
    for seed in seeds {
        let counts = run(seed).unwrap_or_else(|violation| panic!("run it alone with CAIRN_SEED={seed}: {violation}"));
        for (what, count) in counts {
            *all.entry(what).or_default() += count;
        }
    }
    println!("{all:?}");
    // Guards against a workload that never reaches a fault or an outcome.
    let expected = ["accepted", "crashed", "deleted", "kept", "locked", "raced", "refused", "restored"];
    assert!(!is_sample || all.keys().eq(&expected), "{all:?}");
}

#[test]
#[ignore = "suite: mutations"]
fn without_each_rule_of_termination_a_seed_fails() {
    // Each search starts at a seed that is known to fail.
    for (rule, first, expected) in [
        (Rule::M7Wall, 0, "too early"),
        (Rule::M7CatalogTime, 0, "too early"),
        (Rule::M7Start, 2, "too early"),
        (Rule::M7Review, 8, "during a review"),
        (Rule::M7Begin, 2, "without a termination"),
        (Rule::M7Resume, 1, "resumed too late"),
        (Rule::M7Locks, 0, "despite a lock"),
        (Rule::K3, 0, "despite a lock"),
        (Rule::M7Trash, 0, "the old/file of"),
        (Rule::M7Last, 13, "never deleted"),
        (Rule::B5Copies, 1, "unreadable"),
    ] {
        disable_rule(Some(rule));
        let found = (first..first + 100)
            .find_map(|seed| Some((seed, run(seed).err()?.to_string())).filter(|(_, why)| why.contains(expected)));
        disable_rule(None);
        let (seed, violation) = found.unwrap_or_else(|| panic!("no seed notices that {rule:?} is left out"));
        println!("without {rule:?}, seed {seed}: {violation}");
    }
}
