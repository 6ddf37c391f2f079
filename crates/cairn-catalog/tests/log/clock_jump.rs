//! T1 and K3: a jump of the system clock releases no Object Lock retention, even across a restart.

use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::embedded::log::replicated::Settings;
use cairn_catalog::embedded::log::zone_log::LogSettings;
use cairn_catalog::embedded::machine::{CatalogMachine, LogCatalog, LogMachine, ReadSettings};
use cairn_catalog::{
    BucketSetting, Catalog, CatalogError, ConfigureBucket, DeleteTarget, DeleteVersion, Limits, WriteCondition, Written,
};
use cairn_testkit::catalog_conformance::{Subject, World, key};
use cairn_testkit::sim_environment::SimExecutor;
use cairn_types::records::{DefaultRetention, LockConfiguration, LockRefusal, RetentionMode, RetentionPeriod, Versioning};
use cairn_types::{BucketId, CatalogTime};
use futures::FutureExt;
use futures::future::BoxFuture;

use crate::world::{self, World as Simulated};

const YEAR: Duration = Duration::from_hours(365 * 24);

/// The embedded catalog in one run of a simulated process.
struct Process {
    catalog: Arc<LogCatalog>,
    executor: SimExecutor,
}

impl Subject for Process {
    fn catalog(&self) -> Arc<Catalog> {
        self.catalog.clone()
    }

    fn pass(&self, duration: Duration) -> BoxFuture<'_, ()> {
        tokio::time::sleep(duration).boxed()
    }

    fn starts_incarnations_on_request(&self) -> bool {
        false
    }
}

async fn start(simulated: &mut Simulated) -> Process {
    let log = LogSettings { file_bytes: 1 << 20, spare_files: 1, nonce_seed: 0 };
    let settings = Settings { log, ..Settings::default() };
    let machine = CatalogMachine::new(Limits::default());
    let world::Process { store: log, executor } =
        simulated.start_with(settings, |engine| engine, machine).await.expect("an open log");
    let wait_max = Duration::from_secs(30);
    let blocking = Arc::new(executor.clone());
    let machine = LogMachine::new(log, Limits::default(), wait_max, ReadSettings::default(), blocking).await.expect("a machine");
    Process { catalog: Arc::new(LogCatalog::new(machine)), executor }
}

/// Kills the process.
async fn end(simulated: &mut Simulated, process: Process) {
    process.executor.abort_all();
    drop(process);
    tokio::task::yield_now().await;
    simulated.disk = simulated.disk.kill();
    simulated.engine.crash(|pending| pending / 2);
}

/// Writes a version with one day of compliance retention.
async fn put_for_a_day(world: &World<'_>) -> (BucketId, Written) {
    let world = world.in_bucket(world.make_bucket("locked", Versioning::Enabled).await);
    let default = DefaultRetention { mode: RetentionMode::Compliance, period: RetentionPeriod::Days(1) };
    let setting = BucketSetting::ObjectLock(LockConfiguration { default_retention: Some(default) });
    world.catalog.commits().configure_bucket(ConfigureBucket { bucket: world.bucket, setting }).await.expect("a lock");
    (world.bucket, world.put("a", 1, "kept").await)
}

/// Asserts that the version cannot be deleted and that little catalog time has passed.
async fn stays_locked(catalog: &LogCatalog, bucket: BucketId, written: &Written, since: CatalogTime) {
    let version_id = Some(written.version_id);
    let target = DeleteTarget { key: key("a"), version_id, condition: WriteCondition::None, bypasses_governance: true };
    match catalog.commits().delete_version(DeleteVersion { bucket, target }).await {
        Err(CatalogError::ObjectLock(LockRefusal::Locked { until: Some(_) } | LockRefusal::PeriodNotOver { .. })) => {}
        other => panic!("locked, not {other:?}"),
    }
    let passed = catalog.time().await.expect("a time").since(since);
    assert!(passed < Duration::from_hours(1), "{passed:?} have passed");
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_jumps_ten_years_unlocks_nothing_before_or_after_a_restart() {
    let mut simulated = Simulated::new(11);
    let process = start(&mut simulated).await;
    let world = World::new(&process).await;
    let (bucket, written) = put_for_a_day(&world).await;
    let since = process.catalog.time().await.expect("a time");
    stays_locked(&process.catalog, bucket, &written, since).await;

    simulated.clock.jump_wall(i64::try_from(10 * YEAR.as_secs()).expect("ten years"));
    // Let the log read its clock again.
    tokio::time::sleep(Duration::from_secs(60)).await;
    let later = world.put("b", 2, "later").await;
    let jumped = Duration::from_millis(later.last_modified.0 - written.last_modified.0);
    assert!(jumped >= 10 * YEAR, "the wall clock jumped by only {jumped:?}");
    stays_locked(&process.catalog, bucket, &written, since).await;

    drop(world);
    end(&mut simulated, process).await;
    let process = start(&mut simulated).await;
    stays_locked(&process.catalog, bucket, &written, since).await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    stays_locked(&process.catalog, bucket, &written, since).await;
    process.executor.abort_all();
}
