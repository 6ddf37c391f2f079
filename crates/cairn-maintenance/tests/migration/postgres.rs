//! A kind of bucket configuration that only tests register survives restarts, sharding and migration, on both backends.

#[path = "../../../cairn-catalog/tests/postgres/server.rs"]
#[allow(dead_code, reason = "shared with the catalog's tests")]
mod server;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::embedded::keyvalue::lsm_tree::{LsmTreeEngine, LsmTreeOptions};
use cairn_catalog::embedded::log::replicated::{Replicated, Settings, ZoneLocation};
use cairn_catalog::embedded::log::zone_log::LogSettings;
use cairn_catalog::embedded::machine::{CatalogMachine, LogCatalog, LogMachine, ReadSettings};
use cairn_catalog::postgres::{PostgresCatalog, PostgresMachine, PostgresSettings, migrate};
use cairn_catalog::{Catalog, Limits, RetireIncarnation};
use cairn_disk::Environment;
use cairn_maintenance::migration::StoreMigration;
use cairn_store::administration::Credentials;
use cairn_store::api::{Author, Bucket, CreateBucket, ObjectOwnership, ObjectStore, StoreError};
use cairn_store::api::{SettingCondition, StoreSettings};
use cairn_store::secrets::{KeyRing, MasterKey};
use cairn_store::sharding::ShardedStore;
use cairn_store::{Store, StoreConfig, StoreParts};
use cairn_testkit::catalog_conformance::upgrade::{Motto, put_motto};
use cairn_testkit::sim_environment::SimRandom;
use cairn_types::{Incarnation, StoreFormat, TenantId, ZoneIndex};
use cairn_zone::Zone;
use cairn_zone::memory::MemoryZone;

use self::server::server;

enum Database {
    Embedded(PathBuf),
    Postgres(Box<PostgresSettings>),
}

/// A store on one catalog database. Its zones are in memory, because these tests write no objects.
struct Running {
    store: Arc<Store>,
    log: Option<Arc<Replicated<CatalogMachine>>>,
}

impl Database {
    async fn start(&self, config: StoreConfig) -> Running {
        let environment = Environment::real();
        let (catalog, log): (Arc<Catalog>, _) = match self {
            Self::Embedded(root) => {
                let locations = ["a", "b", "c"].map(|name| ZoneLocation { name: name.parse().unwrap(), path: root.join(name) });
                let log = LogSettings { file_bytes: 1 << 20, spare_files: 1, nonce_seed: 0 };
                let engine = Arc::new(LsmTreeEngine::new(LsmTreeOptions::default()));
                let settings = Settings { log, ..Settings::default() };
                let machine = CatalogMachine::new(Limits::default());
                let log = Arc::new(
                    Box::pin(Replicated::open(environment.clone(), locations, settings, engine, machine)).await.unwrap(),
                );
                let wait = Duration::from_secs(30);
                let reads = ReadSettings::default();
                let machine = LogMachine::new(log.clone(), Limits::default(), wait, reads, environment.executor.clone());
                (Arc::new(LogCatalog::new(machine.await.unwrap())), Some(log))
            }
            Self::Postgres(settings) => {
                migrate(settings).await.unwrap();
                let machine =
                    PostgresMachine::new(PostgresSettings::clone(settings), Limits::default(), environment.clock.clone());
                let catalog: Arc<Catalog> = Arc::new(PostgresCatalog::new(machine));
                for zone in ZoneIndex::ALL {
                    let first = RetireIncarnation { zone, incarnation: Incarnation(1), spares_last_copies: false };
                    catalog.retire_incarnation(first).await.unwrap();
                }
                (catalog, None)
            }
        };
        let zones = [(); 3].map(|()| Arc::new(MemoryZone::new(Incarnation(1))) as Arc<dyn Zone>);
        let keys = KeyRing::new(MasterKey::generate(&SimRandom::new(1)));
        Running { store: Store::start(StoreParts { catalog, zones, random: environment.random, keys, config }), log }
    }
}

impl Running {
    async fn stop(self) {
        self.store.stop(Duration::from_secs(10)).await;
        if let Some(log) = self.log {
            log.stop().await;
        }
    }
}

async fn create_bucket(first: &Store, router: &dyn ObjectStore) -> Arc<Bucket> {
    let root = Credentials::existing("root", "a secret of root").unwrap();
    let owner = first.ensure_root(&"default".parse().unwrap(), "root", &root).await.unwrap();
    let tenant = TenantId::DEFAULT;
    let name = "bucket".parse().unwrap();
    let object_ownership = ObjectOwnership::default();
    router
        .create_bucket(
            Author::TEST,
            CreateBucket { tenant, name, owner, tags: Vec::new(), config: Vec::new(), object_ownership, lock: None },
        )
        .await
        .unwrap()
}

/// The bucket's motto, which the settings cache and the catalog must agree on.
async fn motto(router: &dyn ObjectStore) -> Option<String> {
    let bucket = router.bucket(TenantId::DEFAULT, "bucket").await.unwrap().unwrap();
    assert_eq!(router.bucket_config(bucket.id).await.unwrap(), bucket.config);
    bucket.config.get::<Motto>().unwrap().map(|motto| motto.0.clone())
}

/// Migrates a store, then starts the target as a new process.
async fn migrate_to(source: Running, target: &Database) -> Running {
    let filling = target.start(StoreConfig { runs_jobs: false, ..StoreConfig::default() }).await;
    let migration = StoreMigration::new(source.store.clone(), filling.store.clone());
    migration.begin("source").await.unwrap();
    migration.end();
    let (_stop, stopped) = tokio::sync::watch::channel(false);
    let is_done = tokio::time::timeout(Duration::from_secs(120), migration.run(stopped)).await;
    assert_eq!(is_done, Ok(true), "{:?}", migration.report());
    drop(migration);
    source.stop().await;
    filling.stop().await;
    target.start(StoreConfig::default()).await
}

/// U1: the target of a migration gets the source's format, so an upgrade that is not finalized can still be rolled back.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn survives_restarts_and_migration_in_both_directions() {
    let server = server();
    let directory = tempfile::tempdir().unwrap();
    let embedded = |name: &str| Database::Embedded(directory.path().join(name));
    let postgres = |schema: &str| Database::Postgres(Box::new(server.settings(schema)));
    let old = embedded("old").start(StoreConfig::default()).await;
    let bucket = create_bucket(&old.store, &*old.store).await;

    let running = migrate_to(old, &postgres("kind_first")).await;
    running.store.finalize_if_new().await.unwrap();
    let refused = running.store.change_bucket_config(Author::TEST, bucket.id, put_motto("early")).await.unwrap_err();
    assert!(matches!(refused, StoreError::UpgradeRequired(_)), "{refused:?}");
    assert!(refused.to_string().contains("cairn admin upgrade finalize"), "{refused}");
    running.store.raise_format(StoreFormat::CURRENT).await.unwrap();
    assert_eq!(motto(&*running.store).await, None);
    running.store.change_bucket_config(Author::TEST, bucket.id, put_motto("onwards")).await.unwrap();
    let setting = Motto("of the store".to_owned());
    running.store.put_setting(Author::TEST, "name", &setting, SettingCondition::Absent).await.unwrap();
    assert_eq!(motto(&*running.store).await.as_deref(), Some("onwards"));

    let mut running = running;
    for target in [embedded("new"), postgres("kind_second")] {
        running = migrate_to(running, &target).await;
        assert_eq!(motto(&*running.store).await.as_deref(), Some("onwards"));
        assert_eq!(running.store.setting::<Motto>("name").await.unwrap().as_ref(), Some(&setting));
        let status = running.store.format_status().await.unwrap();
        assert_eq!((status.format, status.fence.oldest_allowed), (StoreFormat::CURRENT, StoreFormat::CURRENT));
    }
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn survives_a_restart_in_an_additional_database() {
    let server = server();
    let directory = tempfile::tempdir().unwrap();
    let embedded = ["first", "shard"].map(|name| Database::Embedded(directory.path().join(name)));
    let postgres = ["kind_names", "kind_shard"].map(|schema| Database::Postgres(Box::new(server.settings(schema))));
    for [first, shard] in [embedded, postgres] {
        for is_new in [true, false] {
            let first = first.start(StoreConfig::default()).await;
            let shard = shard.start(StoreConfig { database: 1, ..StoreConfig::default() }).await;
            first.store.finalize_if_new().await.unwrap();
            first.store.propagate_format(std::slice::from_ref(&shard.store)).await.unwrap();
            let router = ShardedStore::new(cairn_store::Databases::new(&first.store, [shard.store.clone()]), vec![1]);
            if is_new {
                let bucket = create_bucket(&first.store, &*router).await;
                assert_eq!((bucket.id.database(), motto(&*router).await), (1, None));
                router.change_bucket_config(Author::TEST, bucket.id, put_motto("sharded")).await.unwrap();
            }
            assert_eq!(motto(&*router).await.as_deref(), Some("sharded"));
            let listed = router.list_buckets(cairn_store::api::ListBuckets {
                tenant: TenantId::DEFAULT,
                prefix: String::new(),
                after: None,
                limit: 1,
                with_owners: false,
                with_config: true,
            });
            let listed = listed.await.unwrap().entries.remove(0);
            assert_eq!(router.bucket_by_id(listed.id).await, router.bucket(listed.tenant, listed.name.as_str()).await);
            drop(router);
            shard.stop().await;
            first.stop().await;
        }
    }
}
