//! A store is migrated while clients write, and nothing is lost, duplicated or changed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::common::faulty_catalog::Fault as CatalogFault;
use crate::common::{Body, KIB, MIB, World, limits, quick, sample};
use bytes::Bytes;
use cairn_catalog::state::Command;
use cairn_catalog::{CatalogError, InMemoryCatalog, OpenSession};
use cairn_maintenance::migration::{MigrationPhase, MigrationState, StoreMigration, moved};
use cairn_store::administration::{Credentials, NewAccessKey};
use cairn_store::api::{Author, StoreError};
use cairn_store::encryption::EncryptionMode;
use cairn_store::secrets::{KeyRing, MasterKey};
use cairn_store::test_support::Unchecked as _;
use cairn_store::{Store, StoreConfig, StoreParts};
use cairn_testkit::catalog_invariants::violations;
use cairn_testkit::faulty_zone::{Fault, Operation, Rule};
use cairn_testkit::polling::Wait;
use cairn_testkit::sim_environment::SimRandom;
use cairn_testkit::test_store::register_zones;
use cairn_types::Incarnation;
use cairn_zone::memory::MemoryZone;
use cairn_zone::{Zone, ZoneError};
use tokio::sync::watch;

/// An empty target, whose zones are in their fifth incarnation.
pub struct Other {
    pub catalog: Arc<InMemoryCatalog>,
    pub zones: [cairn_testkit::faulty_zone::FaultyZone; 3],
    random: Arc<SimRandom>,
}

impl Other {
    pub async fn new(world: &World) -> Self {
        let catalog = Arc::new(InMemoryCatalog::in_memory_with_lag(limits(), world.clock.clone(), 3));
        register_zones(&catalog, Incarnation(5)).await;
        let zone = |seed| cairn_testkit::faulty_zone::FaultyZone::new(Arc::new(MemoryZone::new(Incarnation(5))), seed);
        Self { catalog, zones: [11, 12, 13].map(zone), random: Arc::new(SimRandom::new(99)) }
    }

    /// Starts the target with a different master key.
    pub fn start(&self, runs_jobs: bool) -> Arc<Store> {
        Store::start(StoreParts {
            catalog: self.catalog.clone(),
            zones: self.zones.clone().map(|zone| Arc::new(zone) as Arc<dyn Zone>),
            random: self.random.clone(),
            keys: KeyRing::new(MasterKey::generate(&SimRandom::new(5))),
            config: StoreConfig { runs_jobs, ..quick() },
        })
    }
}

/// A stop signal that never fires.
pub fn never() -> watch::Receiver<bool> {
    let (stop, stopped) = watch::channel(false);
    // Keeps the sender alive for the whole test.
    std::mem::forget(stop);
    stopped
}

async fn fill(world: &World) {
    for number in 0..30 {
        world.put(&format!("small/{number}"), &sample(100 + number, number as u64)).await.unwrap();
    }
    for number in 0..6 {
        world.put(&format!("large/{number}"), &sample((number + 1) * MIB, number as u64)).await.unwrap();
    }
    let source = world.source("large/3").await.unwrap();
    world.copy(source, "copy").await.unwrap();
    let upload = world.begin("parts").await;
    let parts =
        [world.part(&upload, 1, &sample(5 * MIB, 77)).await.unwrap(), world.part(&upload, 2, &sample(9, 78)).await.unwrap()];
    world.complete(&upload, &parts).await.unwrap();
    world.delete("large/0", None).await;
}

pub async fn until_reported(moving: &StoreMigration, what: impl Fn(&cairn_maintenance::migration::MigrationReport) -> bool) {
    let wait = Wait::up_to(Duration::from_secs(3_600)).every(Duration::from_millis(100));
    wait.until("the migration's report", async || {
        let report = moving.report();
        if what(&report) { Ok(()) } else { Err(format!("{report:?}")) }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn everything_is_migrated_under_load_and_the_source_stays_frozen() {
    let mut world = World::new().await;
    fill(&world).await;
    world.store.raise_format(cairn_types::StoreFormat::CURRENT).await.unwrap();
    world.put_encrypted("encrypted", EncryptionMode::Store, Body::new(&sample(MIB, 6))).await.unwrap();
    world.store.confirm_master_key_backup(Author::TEST).await.unwrap();
    let open_upload = world.begin("open").await;
    let part = world.part(&open_upload, 1, &sample(MIB, 5)).await.unwrap();
    let other = Other::new(&world).await;
    let target = other.start(false);
    let moving = StoreMigration::new(world.store.clone(), target.clone());
    moving.begin("here").await.unwrap();
    assert_eq!(moved(&*other.catalog).await.unwrap(), MigrationState::Filling);
    let running = tokio::spawn({
        let moving = moving.clone();
        async move { moving.run(never()).await }
    });

    // Every write that the source acknowledges before the cutover must be in the target.
    let mut acknowledged: BTreeMap<String, Bytes> = BTreeMap::new();
    for round in 0..60_u64 {
        let name = format!("during/{}", round % 17);
        let length = if round % 3 == 0 { 300 * KIB } else { 500 };
        let bytes = sample(length, 1000 + round);
        world.put(&name, &bytes).await.unwrap();
        acknowledged.insert(name, bytes);
        if round % 7 == 0 {
            let name = format!("during/{}", (round + 5) % 17);
            world.delete(&name, None).await;
            acknowledged.remove(&name);
        }
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    until_reported(&moving, |report| report.step == MigrationPhase::Following).await;
    moving.end();
    assert!(running.await.unwrap());
    assert_eq!(moving.report().step, MigrationPhase::Done);
    assert_eq!(moved(&*world.catalog).await.unwrap(), MigrationState::Migrated);
    assert_eq!(moved(&*other.catalog).await.unwrap(), MigrationState::No);

    // The source rejects writes at once, and still serves reads.
    let began = tokio::time::Instant::now();
    let refused = world.put("late", &sample(10, 1)).await;
    assert!(matches!(&refused, Err(StoreError::Unavailable(cause)) if cause.contains("was migrated")), "{refused:?}");
    assert!(began.elapsed() < Duration::from_secs(1));
    assert!(world.get("copy").await.unwrap() == sample(4 * MIB, 3));
    target.stop(Duration::from_secs(10)).await;

    let snapshot = other.catalog.machine().snapshot().unwrap();
    assert_eq!(violations(snapshot.as_ref()), Vec::<String>::new());
    let before = world.catalog.usage(world.bucket.id).await.unwrap();
    assert_eq!(other.catalog.usage(world.bucket.id).await.unwrap(), before);

    // The target has everything and keeps working: deleted data is collected, and open uploads can be completed.
    world.store = other.start(true);
    for (name, bytes) in &acknowledged {
        assert!(world.get(name).await.unwrap() == *bytes, "{name}");
    }
    for number in 1..6 {
        assert!(world.get(&format!("large/{number}")).await.unwrap() == sample((number + 1) * MIB, number as u64));
    }
    for number in 0..30 {
        assert!(world.get(&format!("small/{number}")).await.unwrap() == sample(100 + number, number as u64));
    }
    assert!(world.get("large/0").await.is_err());
    assert!(world.get("parts").await.unwrap().len() == 5 * MIB + 9);
    let root = Credentials::existing("root", "a secret of root").unwrap();
    assert!(world.store.is_root_key(&root).await.unwrap(), "the secret was re-encrypted");
    assert!(!world.store.select_master_key().await.unwrap().is_backed_up, "the target has its own master key");
    assert!(world.get_encrypted("encrypted").await.unwrap() == sample(MIB, 6));
    world.complete(&open_upload, &[part]).await.unwrap();
    assert!(world.get("open").await.unwrap() == sample(MIB, 5));
    world.put("after", &sample(2 * MIB, 2)).await.unwrap();
    world.delete("large/5", None).await;
    assert!(world.get("after").await.unwrap() == sample(2 * MIB, 2));
    world.catalog = other.catalog.clone();
    world.zones = other.zones.clone();
    world.settled(Duration::from_secs(4 * 3_600)).await;
    let snapshot = other.catalog.machine().snapshot().unwrap();
    assert_eq!(violations(snapshot.as_ref()), Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn a_key_keeps_its_scope_through_a_new_master_key_and_a_migration() {
    use cairn_store::api::ObjectStore as _;
    use cairn_types::records::{KeyDetails, KeyScopeRecord};

    let world = World::new().await;
    world.store.raise_format(cairn_types::StoreFormat::OLDEST).await.unwrap();
    let policy = r#"{"Statement":{"Effect":"Allow","Action":"s3:GetObject","Resource":"*"}}"#.to_owned();
    let scope = KeyScopeRecord { prefix: Some("a/".to_owned()), no_delete: true, deletable_prefix: None, policy: Some(policy) };
    let details = KeyDetails { own_buckets: true, scope, expires_wall: Some(cairn_types::WallTime(7)), ..KeyDetails::default() };
    let key = NewAccessKey {
        account: world.account,
        grants: Vec::new(),
        expires: None,
        description: String::new(),
        details: details.clone(),
    };
    let id = world.store.create_access_key(Author::TEST, key).await.unwrap().access_key_id;
    let [old, new] = [1, 2].map(|seed| MasterKey::generate(&SimRandom::new(seed)));
    world.store.set_keys(KeyRing::with_former(new, vec![old]));
    assert_eq!(world.store.reseal_access_keys().await.unwrap().resealed, 2);

    let target = Other::new(&world).await.start(false);
    let moving = StoreMigration::new(world.store.clone(), target.clone());
    moving.begin("here").await.unwrap();
    let (is_done, ()) = tokio::join!(moving.run(never()), async {
        until_reported(&moving, |report| report.step == MigrationPhase::Following).await;
        moving.end();
    });
    assert!(is_done);
    assert_eq!(target.access_key_info(&id).await.unwrap().unwrap().details, details);
    let key = target.access_key(&id).await.unwrap().unwrap();
    assert!(key.own_buckets && key.scope.no_delete && key.scope.policy.is_some() && key.scope.prefix.is_some());
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_migration_resumes() {
    let world = World::new().await;
    fill(&world).await;
    let other = Other::new(&world).await;
    other.zones[1].inject(Rule::on(Operation::Write, Fault::Error(ZoneError::Offline("test".to_owned()))));
    let mut copied = 0;
    for seconds in [0.0002, 0.05, 0.4] {
        let target = other.start(false);
        let moving = StoreMigration::new(world.store.clone(), target.clone());
        moving.begin("here").await.unwrap();
        let _ = tokio::time::timeout(Duration::from_secs_f64(seconds), moving.run(never())).await;
        copied += moving.report().blobs_copied;
        // Simulates a crash, which leaves an open session and orphaned chunks.
        drop(moving);
        drop(target);
    }
    other.zones[1].heal();
    let target = other.start(false);
    let moving = StoreMigration::new(world.store.clone(), target.clone());
    moving.begin("here").await.unwrap();
    moving.end();
    assert!(moving.run(never()).await);
    assert_eq!(moving.report().step, MigrationPhase::Done, "{:?}", moving.report());
    copied += moving.report().blobs_copied;
    assert!(copied < 40, "{copied}: blobs must not be copied twice");
    let snapshot = other.catalog.machine().snapshot().unwrap();
    assert_eq!(violations(snapshot.as_ref()), Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn a_target_that_is_not_empty_is_refused() {
    let world = World::new().await;
    let another = World::new().await;
    let moving = StoreMigration::new(world.store.clone(), another.store.clone());
    let refused = moving.begin("here").await.unwrap_err().to_string();
    assert!(refused.contains("is not empty"), "{refused}");
    assert_eq!(moved(&*another.catalog).await.unwrap(), MigrationState::No);
}

/// The response to the cutover's note is lost. Writes must stay frozen until it is known whether the note was stored.
#[tokio::test(start_paused = true)]
async fn a_lost_response_at_the_cutover_keeps_the_source_frozen() {
    for fault in [CatalogFault::UnknownDone, CatalogFault::UnknownUndone, CatalogFault::Offline] {
        let world = World::new().await;
        fill(&world).await;
        let other = Other::new(&world).await;
        let moving = StoreMigration::new(world.store.clone(), other.start(false));
        moving.begin("here").await.unwrap();
        let is_last = |command: &Command| matches!(command, Command::SaveNote(note) if note.text.as_ref() == b"moved");
        world.faults.on_commands(fault, 3, is_last);
        moving.end();
        assert!(moving.run(never()).await);
        assert_eq!(moved(&*world.catalog).await.unwrap(), MigrationState::Migrated);
        drop(moving);
        assert!(world.put("late", &sample(10, 1)).await.is_err(), "writes stay frozen");
        let session = world.catalog.open_session(OpenSession { gateway: "another".to_owned() }).await;
        assert!(matches!(session, Err(CatalogError::Refused(_))), "{session:?}");
    }
}

/// While another gateway can write, the cutover is refused and clients continue. It succeeds once that gateway is gone.
#[tokio::test(start_paused = true)]
async fn the_cutover_is_refused_while_another_gateway_can_write() {
    let world = World::new().await;
    fill(&world).await;
    let another = world.catalog.open_session(OpenSession { gateway: "another".to_owned() }).await.unwrap();
    let other = Other::new(&world).await;
    let moving = StoreMigration::new(world.store.clone(), other.start(false));
    moving.begin("here").await.unwrap();
    let running = tokio::spawn({
        let moving = moving.clone();
        async move { moving.run(never()).await }
    });
    moving.end();
    until_reported(&moving, |report| {
        report.problem.as_ref().is_some_and(|problem| problem.contains("another gateway can still write"))
    })
    .await;
    world.put("on", &sample(10, 1)).await.unwrap();
    assert_eq!(moved(&*world.catalog).await.unwrap(), MigrationState::No);
    world.catalog.close_session(another).await.unwrap();
    moving.end();
    assert_eq!(moving.report().problem, None, "the first attempt's problem is still reported");
    assert!(running.await.unwrap());
}

/// The note that blocks new sessions is stored, but its response is lost. The note is cleared, and writes resume.
#[tokio::test(start_paused = true)]
async fn a_cutover_that_fails_early_leaves_nothing_behind() {
    let world = World::new().await;
    let other = Other::new(&world).await;
    let moving = StoreMigration::new(world.store.clone(), other.start(false));
    moving.begin("here").await.unwrap();
    let is_first = |command: &Command| matches!(command, Command::SaveNote(note) if note.text.starts_with(b"ending"));
    world.faults.on_commands(CatalogFault::UnknownDone, 1, is_first);
    moving.end();
    let running = tokio::spawn({
        let moving = moving.clone();
        async move { moving.run(never()).await }
    });
    until_reported(&moving, |report| report.problem.is_some()).await;
    until_reported(&moving, |report| report.step == MigrationPhase::Following).await;
    assert!(world.catalog.open_session(OpenSession { gateway: "another".to_owned() }).await.is_ok());
    running.abort();
}

/// B15: a lost chunk blocks a migration only until its loss is accepted, and the target knows of the loss.
#[tokio::test(start_paused = true)]
async fn an_accepted_loss_is_migrated_with_everything_else() {
    let world = World::new().await;
    world.store.raise_format(cairn_types::StoreFormat::CURRENT).await.unwrap();
    world.put("lost", &sample(100 * KIB, 1)).await.unwrap();
    world.settled(Duration::from_secs(60)).await;
    for zone in &world.zones {
        let found = zone.enumerate(cairn_types::SessionId(0), None, 10).await.unwrap().found.remove(0);
        zone.delete(&[(found.locator, found.id)]).await.remove(0).unwrap();
    }
    world.put("intact", &sample(100 * KIB, 2)).await.unwrap();
    let other = Other::new(&world).await;
    let target = other.start(false);
    let moving = StoreMigration::new(world.store.clone(), target.clone());
    moving.begin("here").await.unwrap();
    moving.end();
    let accept = async {
        until_reported(&moving, |report| report.problem.as_ref().is_some_and(|problem| problem.contains("loss accept"))).await;
        world.store.accept_losses(false).await.unwrap();
        until_reported(&moving, |report| report.step == MigrationPhase::Done).await;
    };
    assert!(tokio::join!(moving.run(never()), accept).0);
    let figures = target.replicator().verdict().await.figures.unwrap();
    assert_eq!((figures.is_healthy(), figures.accepted.chunks, moving.report().bytes_copied), (true, 1, 200 * KIB as u64));
}
