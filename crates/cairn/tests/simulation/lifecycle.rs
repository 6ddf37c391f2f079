//! Lifecycle rules over simulated years (E1 to E3, T1).
//!
//! The real worker runs on the embedded catalog, while a client overwrites, retags, locks and deletes versions, changes the rules
//! and sets the wall clock, and the machine loses power. Each of the worker's commits is delayed, so that the client gets between
//! the scan and the commit. The rows before and after the commit are then compared by [`check`], which shares no code with the
//! evaluation of the rules.

mod check;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::state::{Command, Outcome, Query, QueryResult};
use cairn_catalog::{
    Backend, BucketSetting, Catalog, CatalogFuture, CatalogResult, ChangeVersion, ConfigureBucket, CreateUpload, DeleteTarget,
    DeleteVersion, Fence, Limits, NewContent, PutVersion, SetVersioning, SharedRequester, WriteCondition,
};
use cairn_disk::Clock;
use cairn_engines::embedded::Engines;
use cairn_mutation::{Rule, disable_rule};
use cairn_store::{LifecycleConfig, Store, StoreParts};
use cairn_testkit::catalog_conformance::{attributes, key};
use cairn_testkit::sim_disk::SimDisk;
use cairn_testkit::sim_engine::SimEngine;
use cairn_testkit::sim_environment::{SimClock, environment, simulate};
use cairn_types::lifecycle::Day;
use cairn_types::records::{
    BucketConfigChange, LifecycleCounts, LifecycleFilter, LifecycleRecord, LifecycleRule, LockConfiguration, NoncurrentSchedule,
    Retention, RetentionMode, Schedule, UploadAttributes, VersionChange, Versioning,
};
use cairn_types::{AccountId, BucketId, CatalogTime, Now, StoreFormat, VersionId, WallTime};
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use self::check::Snapshot;
use crate::settings;
use crate::world::set_up;

const DAY: Duration = Duration::from_millis(100);
const YEAR_SECONDS: i64 = 365 * 86_400;
const KEYS: [&str; 4] = ["a/1", "a/2", "b/1", "c"];

/// What outlives a crash. Its lock excludes the client while a lifecycle commit is observed.
struct Observer {
    random: ChaCha8Rng,
    /// The state before a commit whose effect has not been checked yet.
    unchecked: Option<(BucketId, Snapshot)>,
    counts: LifecycleCounts,
    violation: Option<String>,
}

/// The embedded catalog of one run of the process, with every lifecycle commit checked.
#[derive(Clone)]
struct Observed {
    engines: Arc<Engines>,
    disk: SimDisk,
    clock: Arc<SimClock>,
    observer: Arc<Mutex<Observer>>,
}

impl Observed {
    fn catalog(&self) -> &Catalog {
        &*self.engines.catalog
    }

    async fn now(&self) -> CatalogResult<Now> {
        Ok(Now { catalog: self.catalog().time().await?, wall: self.clock.wall_time() })
    }

    /// Checks the last commit. After a power loss, its outcome is known only in the next run.
    async fn settle(&self, observer: &mut Observer) -> CatalogResult<()> {
        if let Some((bucket, before)) = &observer.unchecked {
            let after = Snapshot::read(self.catalog(), *bucket).await?;
            let now = self.now().await?;
            if !self.disk.is_alive() {
                return std::future::pending().await;
            }
            observer.violation = observer.violation.take().or(check::explain(before, &after, now, DAY).err());
            observer.unchecked = None;
        }
        Ok(())
    }
}

impl Backend for Observed {
    fn limits(&self) -> &Limits {
        self.engines.catalog.machine().limits()
    }

    fn fence(&self) -> CatalogFuture<'_, Fence> {
        self.engines.catalog.machine().fence()
    }

    fn raise_fence(&self, format: StoreFormat) -> CatalogFuture<'_, ()> {
        self.engines.catalog.machine().raise_fence(format)
    }

    fn query(&self, query: Query) -> CatalogFuture<'_, QueryResult> {
        self.engines.catalog.machine().query(query)
    }

    fn submit(&self, command: Command, requester: SharedRequester) -> CatalogFuture<'_, Outcome> {
        let machine = self.engines.catalog.machine();
        let bucket = match &command {
            Command::ApplyLifecycle(request) if !request.scan.targets.is_empty() => request.bucket,
            _ => return machine.submit(command, requester),
        };
        Box::pin(async move {
            let delay = self.observer.lock().await.random.random_range(Duration::ZERO..DAY * 3);
            sleep(delay).await;
            let mut observer = self.observer.lock().await;
            self.settle(&mut observer).await?;
            observer.unchecked = Some((bucket, Snapshot::read(self.catalog(), bucket).await?));
            let outcome = machine.submit(command, requester).await;
            if let Ok(Outcome::ApplyLifecycle(applied)) = &outcome {
                observer.counts += applied.counts;
            }
            self.settle(&mut observer).await?;
            outcome
        })
    }
}

struct Client {
    observed: Observed,
    store: Arc<Store>,
    account: AccountId,
    /// The first changes its versioning state, and the second has Object Lock.
    buckets: [BucketId; 2],
}

impl Client {
    async fn configure(&self, bucket: BucketId, setting: BucketSetting) -> CatalogResult<()> {
        self.observed.catalog().commits().configure_bucket(ConfigureBucket { bucket, setting }).await.map(drop)
    }

    async fn set_rules(&self, bucket: BucketId, rules: Vec<LifecycleRule>) -> CatalogResult<()> {
        let record = LifecycleRecord { rules, minimum_size_varies: false };
        self.configure(bucket, BucketSetting::Config(BucketConfigChange::put(&record))).await
    }

    async fn change(&self, bucket: BucketId, name: &str, id: Option<VersionId>, change: VersionChange) -> CatalogResult<()> {
        self.observed
            .catalog()
            .commits()
            .change_version(ChangeVersion { bucket, key: key(name), version_id: id, change, expected: None })
            .await
            .map(drop)
    }

    /// Runs one random operation. Many fail, for example on a locked or missing version.
    async fn act(&self) -> CatalogResult<()> {
        let catalog = self.observed.catalog();
        let mut observer = self.observed.observer.lock().await;
        self.observed.settle(&mut observer).await?;
        let random = &mut observer.random;
        let bucket = self.buckets[random.random_range(0..2)];
        let name = KEYS[random.random_range(0..KEYS.len())];
        let id = check::version_ids(catalog, bucket, name).await?.choose(random).copied();
        let tags = if random.random_bool(0.6) { vec![temporary()] } else { Vec::new() };
        match random.random_range(0..100) {
            0..40 => {
                let Some(session) = self.store.status().session else { return Ok(()) };
                let content = NewContent::Inline(Bytes::from(vec![0; random.random_range(1..20)]));
                let attributes = cairn_catalog::VersionAttributes { tags, ..attributes(1) };
                let request = PutVersion {
                    event: cairn_types::records::Event::Put,
                    session,
                    bucket,
                    key: key(name),
                    content,
                    attributes,
                    condition: WriteCondition::None,
                };
                catalog.commits().put_version(request).await.map(drop)
            }
            40..55 => {
                let version_id = if id.is_some() && random.random() { id } else { None };
                let target =
                    DeleteTarget { key: key(name), version_id, condition: WriteCondition::None, bypasses_governance: false };
                catalog.commits().delete_version(DeleteVersion { bucket, target }).await.map(drop)
            }
            55..72 => self.change(bucket, name, id, VersionChange::Tags(tags)).await,
            72..78 => self.change(bucket, name, id, VersionChange::LegalHold(random.random_bool(0.3))).await,
            78..84 => {
                let until = WallTime(catalog.time().await?.0).after(DAY * random.random_range(1..30));
                let retention = Some(Retention { mode: RetentionMode::ALL[random.random_range(0..2)], until });
                self.change(bucket, name, id, VersionChange::Retention { retention, bypasses_governance: false }).await
            }
            84..88 => {
                let initiator = self.account;
                let attributes = UploadAttributes::default();
                catalog
                    .commits()
                    .create_upload(CreateUpload { bucket, key: key(name), initiator, nonce: [1; 8], attributes })
                    .await
                    .map(drop)
            }
            88..96 => {
                let now = catalog.time().await?;
                self.set_rules(bucket, (0..random.random_range(0..5)).map(|_| random_rule(random, now)).collect()).await
            }
            96 => {
                let versioning = if random.random() { Versioning::Enabled } else { Versioning::Suspended };
                catalog.commits().set_versioning(SetVersioning { bucket, versioning }).await.map(drop)
            }
            _ => {
                // A clock that is wrong by up to ten years is usually corrected by the next jump.
                let now = self.observed.now().await?;
                let error = (now.wall.0.cast_signed() - now.catalog.0.cast_signed()) / 1000;
                let wrong = random.random_range(-10 * YEAR_SECONDS..10 * YEAR_SECONDS);
                // A clock that is behind by less than a month prolongs a lock by as much, which outlasts the run (K3).
                let wrong = if wrong < 0 { wrong.min(-YEAR_SECONDS / 10) } else { wrong };
                self.observed.clock.jump_wall(if error.abs() < 60 && random.random_bool(0.4) { wrong } else { -error });
                Ok(())
            }
        }
    }

    /// Once nothing protects them, rules for everything must empty both buckets.
    async fn expire_everything(&self) -> CatalogResult<()> {
        let catalog = self.observed.catalog();
        let mut observer = self.observed.observer.lock().await;
        self.observed.settle(&mut observer).await?;
        self.observed.clock.jump_wall(30 * YEAR_SECONDS);
        for bucket in self.buckets {
            for name in KEYS {
                for id in check::version_ids(catalog, bucket, name).await? {
                    // This fails for delete markers and in the bucket without Object Lock.
                    let _ = self.change(bucket, name, Some(id), VersionChange::LegalHold(false)).await;
                }
            }
            let everything = LifecycleRule {
                is_enabled: true,
                expiration: Some(Schedule::Days(1)),
                noncurrent_expiration: Some(NoncurrentSchedule { days: 1, newer_versions: None }),
                abort_after_days: Some(1),
                ..LifecycleRule::default()
            };
            self.set_rules(bucket, vec![everything]).await?;
        }
        drop(observer);
        // The delayed commits remove only about one version a day.
        let deadline = Instant::now() + DAY * 2000;
        for bucket in self.buckets {
            while Instant::now() < deadline && !Snapshot::read(catalog, bucket).await?.is_empty() {
                sleep(DAY * 10).await;
            }
            let left = Snapshot::read(catalog, bucket).await?;
            if !left.is_empty() {
                self.observed.observer.lock().await.violation.get_or_insert(format!("never expired: {left:?}"));
            }
        }
        Ok(())
    }
}

fn temporary() -> (String, String) {
    ("temporary".to_owned(), "yes".to_owned())
}

fn random_rule(random: &mut ChaCha8Rng, now: CatalogTime) -> LifecycleRule {
    let filter = LifecycleFilter {
        prefix: Some(["", "a/", "a/1", "b/"][random.random_range(0..4)].to_owned()),
        tags: if random.random() { vec![temporary()] } else { Vec::new() },
        larger_than: random.random_bool(0.2).then_some(10),
        ..LifecycleFilter::default()
    };
    let is_plain = filter.tags.is_empty() && !filter.has_size();
    let days = random.random_range(1..12);
    let schedule = if random.random_bool(0.9) { Schedule::Days(days) } else { Schedule::Date(now.after(DAY * days).0) };
    let noncurrent = NoncurrentSchedule { days: random.random_range(1..12), newer_versions: Some(random.random_range(0..3)) };
    LifecycleRule {
        is_enabled: random.random_bool(0.9),
        filter,
        expiration: random.random_bool(0.6).then_some(schedule),
        removes_markers: (is_plain && random.random_bool(0.3)).then_some(true),
        noncurrent_expiration: random.random_bool(0.7).then_some(noncurrent),
        abort_after_days: is_plain.then_some(days),
        ..LifecycleRule::default()
    }
}

/// Runs the process until it loses power or `days` have passed, and returns for how long it ran. With `None` it has no faults and
/// expires everything. `wall` carries the wall clock from one run to the next.
async fn run_process(
    disk: &SimDisk,
    engine: &SimEngine,
    observer: &Arc<Mutex<Observer>>,
    wall: &mut Duration,
    days: Option<u32>,
) -> Duration {
    let clock = Arc::new(SimClock::new());
    if !wall.is_zero() {
        clock.jump_wall(wall.as_secs().cast_signed() + 1 - clock.wall().as_secs().cast_signed());
    }
    let (seed, crash_at) = {
        let random = &mut observer.lock().await.random;
        (random.random(), random.random_range(1..3000))
    };
    let environment = environment(disk, clock.clone(), seed);
    let engines =
        Arc::new(Engines::open(&environment, &settings::locations(), settings::engines(engine.boot(disk))).await.unwrap());
    let keys = cairn_engines::master_key::load_or_make(&engines).await.unwrap();
    let observed = Observed { engines: engines.clone(), disk: disk.clone(), clock: clock.clone(), observer: observer.clone() };
    let mut config = settings::store();
    // Small pages end within keys, and a crash then leaves a cursor there.
    config.lifecycle =
        LifecycleConfig { check_interval: DAY, rows_max: 48, actions_max: 2, ..LifecycleConfig::with_day(Day::new(DAY)) };
    let catalog = Arc::new(Catalog::new(observed.clone()));
    let store = Store::start(StoreParts { catalog, zones: engines.zones(), random: environment.random.clone(), keys, config });
    let (account, plain, versioned) = set_up(&store).await.unwrap();
    observed.catalog().raise_format(StoreFormat::CURRENT).await.unwrap();
    let client = Client { observed, store, account, buckets: [plain, versioned] };
    client.configure(versioned, BucketSetting::ObjectLock(LockConfiguration::default())).await.unwrap();

    let started = Instant::now();
    let first = client.observed.now().await.unwrap().catalog;
    if let Some(days) = days {
        disk.crash_after(crash_at);
        let acting = async {
            loop {
                let _ = client.act().await;
                // T1: whatever the wall clock does, catalog time gains at most an hour a day.
                if let Ok(now) = client.observed.now().await {
                    assert!(now.catalog.since(first) <= started.elapsed() * 25 / 24 + Duration::from_secs(1));
                }
                sleep(DAY / 2).await;
            }
        };
        let running = async {
            while disk.is_alive() && started.elapsed() < DAY * days {
                sleep(DAY).await;
            }
        };
        tokio::select! { biased; () = running => {}, () = acting => {} }
    } else {
        client.expire_everything().await.unwrap();
    }
    *wall = clock.wall();
    started.elapsed()
}

/// Runs one seed for this many days, and returns what lifecycle did or the first violation.
fn run(seed: u64, days: u32) -> Result<LifecycleCounts, String> {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let mut disk = SimDisk::new(seed);
    let engine = SimEngine::new(&disk);
    let observer = Observer {
        random: ChaCha8Rng::seed_from_u64(!seed),
        unchecked: None,
        counts: LifecycleCounts::default(),
        violation: None,
    };
    let observer = Arc::new(Mutex::new(observer));
    let mut wall = Duration::ZERO;
    let mut elapsed = Duration::ZERO;
    loop {
        let days = (elapsed < DAY * days).then(|| random.random_range(10..120));
        elapsed += simulate(run_process(&disk, &engine, &observer, &mut wall, days));
        disk.cancel_crash();
        disk = if disk.is_alive() { disk.crash() } else { disk.boot() };
        engine.crash(|pending| random.random_range(0..=pending));
        let mut observer = observer.try_lock().unwrap();
        match (observer.violation.take(), days) {
            (Some(violation), _) => return Err(violation),
            (None, None) => return Ok(observer.counts),
            // The downtime, during which catalog time stands still.
            (None, Some(_)) => wall += DAY * random.random_range(0..30),
        }
    }
}

/// E1, E2, E3, T1.
#[test]
fn lifecycle_deletes_only_what_is_due_and_in_the_end_everything() {
    for seed in cairn_testkit::seeds::range(1, 200) {
        let counts = run(seed, 2 * 365).unwrap_or_else(|violation| panic!("run it alone with CAIRN_SEED={seed}: {violation}"));
        println!("seed {seed}: {counts:?}");
        // Guards against a workload that never reaches an action or a race.
        let LifecycleCounts { deleted, hidden, markers_removed, uploads_aborted, skipped, .. } = counts;
        assert!(![deleted, hidden, markers_removed, uploads_aborted, skipped].contains(&0), "seed {seed}: {counts:?}");
    }
}

/// E1: the simulation notices a commit that trusts its scan.
#[test]
#[ignore = "suite: mutations"]
fn without_the_check_at_commit_a_seed_fails() {
    disable_rule(Some(Rule::E1));
    let violation = (0..10).find_map(|seed| run(seed, 365).err());
    disable_rule(None);
    let violation = violation.expect("no seed notices that the check at commit is left out");
    assert!(violation.starts_with("not due"), "{violation}");
}
