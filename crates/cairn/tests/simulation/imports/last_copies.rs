//! Sources that lose data or go back in time, and a store that loses an imported object. No last copy may be destroyed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cairn_admin_api as api;
use cairn_catalog::notes::IMPORT;
use cairn_catalog::state::{Command, Outcome, Query, QueryResult};
use cairn_catalog::{
    Backend, Catalog, CatalogError, CatalogFuture, Fence, Generations, InMemoryCatalog, Limits, SharedRequester,
};
use cairn_disk::Environment;
use cairn_s3_wire::client::Request;
use cairn_store::api::{Author, DeleteTarget, ObjectStore as _, WriteCondition};
use cairn_store::secrets::{KeyRing, MasterKey};
use cairn_store::test_support::Unchecked as _;
use cairn_store::{Databases, Store, StoreConfig, StoreParts};
use cairn_testkit::sim_disk::SimDisk;
use cairn_testkit::sim_environment::{SimClock, environment, simulate};
use cairn_testkit::test_store::{ACCOUNT, FULL_ACCESS, ROOT, add_account, add_key, register_zones};
use cairn_types::records::{KeyDetails, TrashPeriodRecord};
use cairn_types::{BucketId, Incarnation, SessionId, StoreFormat, TenantId, ZoneIndex};
use cairn_zone::Zone;
use cairn_zone::memory::MemoryZone;
use http::Method;
use tokio::time::sleep;

use super::{BUCKET, World, versions, wait};
use crate::remotes::{Endpoint, until_ok};

/// The trash's retention.
const RETENTION: Duration = Duration::from_mins(5);
const STOP: api::CancelImport = api::CancelImport { force: false, purge: false };

/// A catalog that can await a review (P5).
struct Reviewable {
    catalog: InMemoryCatalog,
    needs_review: AtomicBool,
    /// Whether every change of a bucket's configuration fails.
    refuses_changes: AtomicBool,
}

impl Backend for Reviewable {
    fn limits(&self) -> &Limits {
        self.catalog.machine().limits()
    }

    fn fence(&self) -> CatalogFuture<'_, Fence> {
        self.catalog.machine().fence()
    }

    fn raise_fence(&self, format: StoreFormat) -> CatalogFuture<'_, ()> {
        self.catalog.machine().raise_fence(format)
    }

    fn query(&self, query: Query) -> CatalogFuture<'_, QueryResult> {
        self.catalog.machine().query(query)
    }

    fn submit(&self, command: Command, requester: SharedRequester) -> CatalogFuture<'_, Outcome> {
        if self.refuses_changes.load(Ordering::Relaxed) && matches!(command, Command::ConfigureBucket(_)) {
            return Box::pin(std::future::ready(Err(CatalogError::BucketNotEmpty)));
        }
        self.catalog.machine().submit(command, requester)
    }

    fn generations(&self) -> CatalogFuture<'_, Generations> {
        let now = self.needs_review.load(Ordering::Relaxed).into();
        Box::pin(std::future::ready(Ok(Generations { now, ..Generations::default() })))
    }
}

/// A catalog database with its zones.
struct Database {
    store: Arc<Store>,
    catalog: Arc<Catalog<Reviewable>>,
    zones: [Arc<dyn Zone>; 3],
}

impl Database {
    async fn start(environment: &Environment, keys: &KeyRing, database: usize) -> Self {
        let catalog = InMemoryCatalog::in_memory(Limits::default(), environment.clock.clone());
        register_zones(&catalog, Incarnation(1)).await;
        let catalog = Reviewable { catalog, needs_review: AtomicBool::new(false), refuses_changes: AtomicBool::new(false) };
        let catalog = Arc::new(Catalog::new(catalog));
        let zones = ZoneIndex::ALL.map(|_| Arc::new(MemoryZone::new(Incarnation(1))) as Arc<dyn Zone>);
        let mut config = StoreConfig { database, runs_jobs: false, ..StoreConfig::default() };
        config.trash.keep_for = RETENTION;
        config.trash.check_interval = Duration::from_secs(20);
        let random = environment.random.clone();
        let store =
            Store::start(StoreParts { catalog: catalog.clone(), zones: zones.clone(), random, keys: keys.clone(), config });
        store.raise_format(StoreFormat::CURRENT).await.unwrap();
        if database == 0 {
            store.create_tenant(Author::TEST, "default".parse().unwrap(), None).await.unwrap();
            add_account(&catalog.machine().catalog, ACCOUNT, "tester").await;
            add_key(&store, ROOT, ACCOUNT, vec![FULL_ACCESS], KeyDetails::default()).await;
        }
        Self { store, catalog, zones }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Setup {
    Plain,
    Versioned,
    /// The copy is in an additional catalog database.
    Sharded,
}

/// An import that has caught up with its source.
struct Case {
    world: World,
    /// The database of the copy.
    database: Database,
    id: BucketId,
}

fn key(number: usize) -> String {
    format!("key{number:03}")
}

fn keys(numbers: std::ops::Range<usize>) -> BTreeSet<Bytes> {
    numbers.map(|number| key(number).into()).collect()
}

async fn put(store: &Endpoint, key: &str, body: impl Into<Bytes>) {
    store.call(Request::object(Method::PUT, BUCKET, key).body(body.into())).await.unwrap();
}

async fn delete(store: &Endpoint, key: &str, version: Option<&str>) {
    store.call(Request::object(Method::DELETE, BUCKET, key).query("versionId", version)).await.unwrap();
}

impl Case {
    /// The source has `count` objects, whose data is their key.
    async fn new(setup: Setup, count: usize) -> Self {
        let case = Self::start(setup, count, None).await;
        wait(0, &case.world.imports, case.id).await;
        case
    }

    /// Like [`Self::new`], and does not wait for the first pass.
    async fn start(setup: Setup, count: usize, bytes_per_second: Option<u64>) -> Self {
        let environment = environment(&SimDisk::new(0), Arc::new(SimClock::new()), 0);
        let keys = KeyRing::new(MasterKey::generate(&*environment.random));
        let mut database = Database::start(&environment, &keys, 0).await;
        let mut databases = Databases::new(&database.store, []);
        if setup == Setup::Sharded {
            database = Database::start(&environment, &keys, 1).await;
            databases = Databases::new(databases.first(), [database.store.clone()]);
        }
        let world = World::with_databases(environment, databases, setup == Setup::Versioned).await;
        for number in 0..count {
            put(&world.source.real, &key(number), key(number)).await;
        }
        // A bucket of the same account from the same second would pass for the source itself (I7).
        sleep(Duration::from_secs(1)).await;
        let id = world.start_import(bytes_per_second).await;
        Self { world, database, id }
    }

    fn source(&self) -> &Endpoint {
        &self.world.source.real
    }

    async fn lose(&self, numbers: std::ops::Range<usize>) {
        for number in numbers {
            delete(self.source(), &key(number), None).await;
        }
    }

    async fn status(&self) -> api::Import {
        self.world.imports.status(self.id).await.unwrap()
    }

    /// Requests a pass, and returns the state once it has finished or is blocked.
    async fn pass(&self) -> api::Import {
        self.world.imports.request_pass(Author::TEST, self.id).await.unwrap();
        let has_ended = async || {
            let status = self.status().await;
            if status.up_to_date || status.blocked { Ok(status) } else { Err(status) }
        };
        until_ok(0, "a pass", has_ended).await
    }

    async fn assert_stops(&self, counts: &str) {
        let error = self.pass().await.error.unwrap_or_default();
        assert!(error.contains(&format!("much emptier: it lists {counts}")), "{error:?}");
    }

    /// Stops the import. Returns its notes, and how long the trash keeps the copy.
    async fn stop(&self, request: api::CancelImport) -> (String, Duration) {
        let stopped = self.world.imports.cancel(Author::TEST, self.id, request).await.unwrap();
        assert!(stopped.trashed);
        let trashed = self.database.store.storage().catalog().bucket(self.id).await.unwrap().unwrap();
        let period = trashed.config.get::<TrashPeriodRecord>().unwrap().unwrap().period_ms;
        (stopped.notes.concat(), Duration::from_millis(period))
    }

    async fn assert_stop_keeps_the_copy(&self, why: &str) {
        let (notes, period) = self.stop(STOP).await;
        assert!(notes.contains("may be the only one") && notes.contains(why), "{notes}");
        assert!(period > 1_000_000 * RETENTION, "{period:?}");
    }

    async fn pause(&self, is_paused: bool) {
        self.world.store.jobs().set_paused(Author::TEST, "import", is_paused).await.unwrap();
    }

    async fn switch(&self) {
        self.world.imports.switch(Author::TEST, self.id).await.unwrap();
    }

    async fn data_in(&self, bucket: &str) -> BTreeSet<Bytes> {
        self.world.copy.history(bucket).await.into_values().flatten().flatten().collect()
    }

    /// The data in the second bucket, read as the manual describes. `None` if there is no such bucket.
    async fn kept(&self) -> Option<BTreeSet<Bytes>> {
        let name = format!("import-{}-removed", self.id.0);
        self.world.store.bucket(TenantId::DEFAULT, &name).await.unwrap()?;
        self.world.copy.call(Request::bucket(Method::DELETE, &name).subresource("policy")).await.unwrap();
        Some(self.data_in(&name).await)
    }

    /// Deletes every copy of the newest chunk behind the store's back.
    async fn lose_newest_chunk(&self) {
        sleep(Duration::from_secs(1)).await;
        let mut lost = None;
        for zone in &self.database.zones {
            let found = zone.enumerate(SessionId(0), None, 1000).await.unwrap().found;
            let newest = found.into_iter().max_by_key(|found| found.id).unwrap();
            lost = Some(newest.id);
            assert!(zone.delete(&[(newest.locator, newest.id)]).await[0].is_ok());
        }
        assert!(self.database.store.replicator().record_if_lost(lost.unwrap()).await.unwrap());
    }

    /// The counters from which the metrics of switched and of failing imports come.
    async fn gauges(&self) -> [u64; 2] {
        sleep(Duration::from_secs(20)).await;
        let job = self.world.store.jobs().statuses().into_iter().find(|job| job.name == "import").unwrap();
        ["imports_switched", "imports_failing"].map(|name| job.counts.0[name])
    }
}

/// I7, I9.
#[test]
fn a_gradual_loss_stops_the_import_and_its_expiry_until_a_confirmation() {
    simulate(Box::pin(async {
        let case = Case::new(Setup::Plain, 20).await;
        case.lose(12..20).await;
        assert_eq!(case.pass().await.error, None);
        case.lose(8..12).await;
        case.assert_stops("8 versions, and had 20").await;
        sleep(2 * RETENTION).await;
        assert_eq!(case.data_in(BUCKET).await, keys(0..12));
        assert_eq!(case.kept().await, Some(keys(12..20)));

        case.world.imports.confirm_source(Author::TEST, case.id).await.unwrap();
        assert_eq!(case.pass().await.error, None);
        sleep(RETENTION / 2).await;
        assert_eq!(case.kept().await, Some(keys(8..12)));
        assert_eq!(case.status().await.removed.unwrap().versions, 4);
        case.lose(3..8).await;
        case.assert_stops("3 versions, and had 8").await;
    }));
}

/// I7.
#[test]
fn neither_delete_markers_nor_a_small_size_hide_a_loss() {
    simulate(Box::pin(async {
        let case = Case::new(Setup::Versioned, 3).await;
        let original = versions(case.source()).await;
        case.lose(0..3).await;
        assert_eq!(case.pass().await.error, None);
        for (key, id, _) in &original[1..] {
            delete(case.source(), key, id.as_deref()).await;
        }
        case.assert_stops("1 versions, and had 3").await;
        assert_eq!(case.data_in(BUCKET).await, keys(0..3));
    }));
}

/// I7, I9.
#[test]
fn a_loss_during_a_pass_stops_that_pass() {
    simulate(Box::pin(async {
        let case = Case::new(Setup::Plain, 20).await;
        case.world.source.faults.lock().page_size = Some(4);
        case.world.imports.request_pass(Author::TEST, case.id).await.unwrap();
        while case.status().await.pass.is_none() {
            sleep(Duration::from_millis(1)).await;
        }
        case.lose(2..20).await;
        sleep(2 * RETENTION).await;
        let status = case.status().await;
        assert!(status.blocked && !status.up_to_date, "{status:?}");
        assert_eq!(&case.data_in(BUCKET).await | &case.kept().await.unwrap(), keys(0..20));
    }));
}

/// I9: no pass runs while the source fails.
#[test]
fn nothing_expires_while_the_source_or_the_catalog_is_in_doubt() {
    simulate(Box::pin(async {
        let case = Case::new(Setup::Sharded, 4).await;
        put(case.source(), &key(0), "overwritten").await;
        case.pass().await;
        let is_kept = async || {
            sleep(RETENTION + RETENTION / 2).await;
            case.kept().await == Some(keys(0..1))
        };
        case.world.source.faults.lock().is_replaced = true;
        assert!(is_kept().await, "another server");
        case.lose(1..4).await;
        case.world.source.faults.lock().is_replaced = false;
        assert!(is_kept().await, "an emptied source");
        let needs_review = &case.database.catalog.machine().needs_review;
        needs_review.store(true, Ordering::Relaxed);
        put(case.source(), &key(1), key(1)).await;
        assert!(is_kept().await, "P5");
        needs_review.store(false, Ordering::Relaxed);
        assert!(!is_kept().await);
        assert_eq!(case.status().await.removed, None);
    }));
}

/// I9.
#[test]
fn only_the_copies_from_before_the_switch_expire_after_the_import() {
    for removed_later in [0, 1] {
        simulate(Box::pin(async {
            let case = Case::new(Setup::Plain, 6).await;
            case.lose(5..6).await;
            case.pass().await;
            case.pause(true).await;
            case.switch().await;
            case.lose(0..removed_later).await;
            case.pause(false).await;
            assert!(case.pass().await.source_can_be_turned_off);
            case.world.imports.remove_remote(Author::TEST, "far").await.unwrap();
            sleep(RETENTION / 2).await;
            assert_eq!(case.kept().await, Some(&keys(0..removed_later) | &keys(5..6)));
            sleep(RETENTION).await;
            assert_eq!(case.kept().await, (removed_later > 0).then(|| keys(0..removed_later)));
            assert_eq!(case.world.store.imports(None, 10).await.unwrap().entries, []);
        }));
    }
}

/// I9: each listed date is moved back, as in a snapshot of the source.
#[test]
fn a_source_that_goes_back_in_time_after_the_switch_is_reported() {
    simulate(Box::pin(async {
        let case = Case::new(Setup::Plain, 1).await;
        case.pause(true).await;
        case.switch().await;
        put(case.source(), &key(0), "older").await;
        case.world.source.faults.lock().listed_date = Some("2001-01-01T00:00:00.000Z");
        case.pause(false).await;
        let status = case.pass().await;
        assert_eq!((status.last_pass.unwrap().changed_keys, status.source_can_be_turned_off), (1, false), "{status:?}");
        sleep(2 * RETENTION).await;
        assert_eq!(case.kept().await, Some(keys(0..1)));
    }));
}

/// I9: a source with dates in whole seconds can give two versions the same ID and date.
#[test]
fn each_replaced_version_is_kept_although_their_dates_are_equal() {
    simulate(Box::pin(async {
        let case = Case::new(Setup::Plain, 1).await;
        case.world.source.faults.lock().listed_date = Some("2001-01-01T00:00:00.000Z");
        for number in 1..4 {
            put(case.source(), &key(0), key(number)).await;
            case.pass().await;
        }
        assert_eq!(case.kept().await, Some(keys(0..3)));
    }));
}

/// I9.
#[test]
fn an_early_end_destroys_no_copy_that_may_be_the_last() {
    simulate(Box::pin(async {
        let case = Case::new(Setup::Sharded, 4).await;
        let imports = &case.world.imports;
        case.lose(3..4).await;
        case.pass().await;
        case.lose(2..3).await;
        assert_eq!(case.data_in(BUCKET).await, keys(0..3));
        imports.cancel(Author::TEST, case.id, api::CancelImport { purge: true, ..STOP }).await.unwrap();
        sleep(2 * RETENTION).await;
        assert!(case.world.store.bucket(TenantId::DEFAULT, BUCKET).await.unwrap().is_none());
        assert_eq!(case.kept().await, Some(keys(3..4)));
    }));
    for setup in [Setup::Plain, Setup::Sharded] {
        simulate(Box::pin(async move {
            let case = Case::new(setup, 4).await;
            case.lose(3..4).await;
            case.pass().await;
            case.lose(1..3).await;
            case.assert_stop_keeps_the_copy("much emptier").await;
            sleep(2 * RETENTION).await;
            assert_eq!(case.kept().await, Some(keys(3..4)));
        }));
    }
}

/// I6, B15.
#[test]
fn the_source_is_needed_while_an_imported_object_is_lost_or_that_is_unknown() {
    simulate(Box::pin(async {
        let case = Case::new(Setup::Versioned, 1).await;
        let World { client, imports, .. } = &case.world;
        let store = &case.database.store;
        let large = Bytes::from(vec![7; 70_000]);
        put(case.source(), "large", large.clone()).await;
        case.switch().await;
        assert!(case.pass().await.source_can_be_turned_off);
        case.lose_newest_chunk().await;
        let assert_is_needed = async || {
            let status = case.pass().await;
            assert!(!status.source_can_be_turned_off && status.problem.unwrap().contains("\"large\""));
            assert_eq!(case.gauges().await, [1, 1]);
        };
        assert_is_needed().await;
        imports.accept(case.id, None).await.unwrap_err();
        store.accept_losses(false).await.unwrap();
        assert_is_needed().await;
        let (_, lost, _) = versions(client).await.pop().unwrap();
        put(client, "large", large.clone()).await;
        assert_is_needed().await;
        delete(client, "large", lost.as_deref()).await;
        assert!(case.pass().await.source_can_be_turned_off);

        client.call(Request::bucket(Method::PUT, "other")).await.unwrap();
        client.call(Request::object(Method::PUT, "other", "large").body(large)).await.unwrap();
        case.lose_newest_chunk().await;
        assert!(case.status().await.source_can_be_turned_off, "the loss is in another bucket");
        assert_eq!(case.gauges().await, [0, 0]);

        store.accept_losses(false).await.unwrap();
        store.replicator().suspect_rows(&CatalogError::Corrupt("a row".to_owned()));
        let status = case.status().await;
        assert!(!status.source_can_be_turned_off && !status.up_to_date, "{status:?}");
        assert_eq!(case.gauges().await, [1, 0]);
    }));
}

/// I6: a request scans only 10,000 rows.
#[test]
fn a_large_bucket_is_searched_for_losses_to_its_end() {
    simulate(Box::pin(async {
        let case = Case::new(Setup::Versioned, 1).await;
        let World { client, store, .. } = &case.world;
        case.switch().await;
        assert!(case.pass().await.source_can_be_turned_off);
        for page in 0..21 {
            let marker = |number| DeleteTarget {
                key: format!("a{page}/{number}").parse().unwrap(),
                version_id: None,
                condition: WriteCondition::None,
                bypasses_governance: false,
            };
            store.delete_objects(Author::TEST, case.id, (0..500).map(marker).collect()).await.unwrap();
        }
        let large = Bytes::from(vec![7; 70_000]);
        client.call(Request::bucket(Method::PUT, "other")).await.unwrap();
        client.call(Request::object(Method::PUT, "other", "large").body(large.clone())).await.unwrap();
        case.lose_newest_chunk().await;
        store.accept_losses(false).await.unwrap();
        let status = case.pass().await;
        assert!(status.source_can_be_turned_off, "{status:?}");

        put(client, "large", large).await;
        case.lose_newest_chunk().await;
        assert!(!case.status().await.source_can_be_turned_off);
        assert!(case.pass().await.problem.unwrap().contains("\"large\""));
    }));
}

/// I9.
#[test]
fn a_stopped_copy_expires_only_if_the_source_was_checked_or_the_stop_is_forced() {
    for (is_down, force) in [(true, false), (true, true), (false, false)] {
        simulate(Box::pin(async {
            let case = Case::new(Setup::Plain, 2).await;
            case.world.source.faults.lock().failing_path = is_down.then(String::new);
            if is_down && !force {
                case.assert_stop_keeps_the_copy("cannot check the source").await;
            } else {
                assert_eq!(case.stop(api::CancelImport { force, ..STOP }).await, (String::new(), RETENTION));
            }
        }));
    }
}

/// I7, I9: within the first page, and after some pages.
#[test]
fn a_loss_during_the_first_pass_is_suspected() {
    for (page_size, is_stopped) in [(None, false), (None, true), (Some(2), false), (Some(2), true)] {
        simulate(Box::pin(async {
            let case = Case::start(Setup::Plain, 20, Some(6)).await;
            case.world.source.faults.lock().page_size = page_size;
            while case.status().await.versions < 14 {
                sleep(Duration::from_millis(100)).await;
            }
            case.lose(1..20).await;
            assert_eq!(case.status().await.last_pass, None);
            if is_stopped {
                case.assert_stop_keeps_the_copy("much emptier").await;
            } else {
                case.assert_stops("1 versions").await;
            }
        }));
    }
}

/// I7: the versions that a confirmation has not counted are here those that the source gets after it.
#[test]
fn the_pass_after_a_confirmation_counts_the_whole_source() {
    simulate(Box::pin(async {
        let case = Case::new(Setup::Plain, 2).await;
        case.pause(true).await;
        case.world.imports.confirm_source(Author::TEST, case.id).await.unwrap();
        for number in 2..10 {
            put(case.source(), &key(number), key(number)).await;
        }
        case.switch().await;
        // A key that fails keeps the import from completing.
        case.world.source.faults.lock().failing_path = Some(key(9));
        case.pause(false).await;
        case.pass().await;
        case.lose(3..10).await;
        sleep(RETENTION).await;
        case.assert_stops("3 versions, and had 10").await;
    }));
}

/// I7, I9: a backup does not have the import's note.
#[test]
fn a_missing_baseline_includes_the_removed_copies() {
    simulate(Box::pin(async {
        let case = Case::new(Setup::Plain, 10).await;
        case.lose(6..10).await;
        case.pass().await;
        let note = IMPORT.json::<serde_json::Value>().of(case.id.0);
        note.update(case.database.store.note_access(), |_| Some(serde_json::json!({}))).await.unwrap();
        case.lose(4..6).await;
        sleep(2 * RETENTION).await;
        assert_eq!(case.kept().await, Some(keys(6..10)));
        case.assert_stops("4 versions, and had 10").await;
    }));
}

/// I9.
#[test]
fn the_retention_counts_from_the_removal_that_succeeds() {
    simulate(Box::pin(async {
        let case = Case::new(Setup::Plain, 1).await;
        put(case.source(), &key(0), "overwritten").await;
        case.world.source.faults.lock().failing_path = Some(key(0));
        case.world.imports.request_pass(Author::TEST, case.id).await.unwrap();
        sleep(RETENTION * 3 / 4).await;
        assert_eq!([case.data_in(BUCKET).await, case.kept().await.unwrap()], [keys(0..1), keys(0..1)]);
        case.world.source.faults.lock().failing_path = None;
        case.pass().await;
        sleep(RETENTION * 3 / 4).await;
        assert_eq!(case.kept().await, Some(keys(0..1)));
        sleep(RETENTION).await;
        assert_eq!(case.kept().await, Some(keys(0..0)));
    }));
}

/// I9.
#[test]
fn nothing_expires_after_an_import_has_failed_to_complete() {
    simulate(Box::pin(async {
        let case = Case::new(Setup::Plain, 4).await;
        let refuses_changes = &case.database.catalog.machine().refuses_changes;
        case.lose(3..4).await;
        case.pass().await;
        case.switch().await;
        refuses_changes.store(true, Ordering::Relaxed);
        sleep(RETENTION / 5).await;
        assert_eq!(case.status().await.phase, api::ImportPhase::Switched);
        case.world.source.faults.lock().is_replaced = true;
        sleep(RETENTION / 5).await;
        refuses_changes.store(false, Ordering::Relaxed);
        assert_eq!(case.world.imports.force_switch(Author::TEST, case.id).await.unwrap().phase, api::ImportPhase::Closed);
        sleep(2 * RETENTION).await;
        assert_eq!(case.kept().await, Some(keys(3..4)));
    }));
}

/// I9.
#[test]
fn a_copy_under_another_key_of_the_second_bucket_does_not_expire() {
    simulate(Box::pin(async {
        let case = Case::new(Setup::Plain, 4).await;
        case.lose(2..4).await;
        case.pass().await;
        assert_eq!(case.kept().await, Some(keys(2..4)));
        let name = format!("import-{}-removed", case.id.0);
        let source = format!("{name}/{}", key(2));
        let rescue = Request::object(Method::PUT, &name, "rescued").header("x-amz-copy-source", source.as_str());
        case.world.copy.call(rescue).await.unwrap();
        sleep(2 * RETENTION).await;
        assert_eq!(case.kept().await, Some(keys(2..3)));
    }));
}
