//! Kept versions, and the rewinds that restore them (V1 to V4).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use cairn_disk::Clock as _;
use cairn_store::administration::Tenant;
use cairn_store::api::{Author, Bucket, CreateBucket, ObjectStore as _, PublicAccessBlock, StoreError, StoreResult};
use cairn_store::directory::{Directory, Gateway, TerminationOrder, default_account};
use cairn_store::metering::Metering;
use cairn_store::{Databases, Rewind, RewindOutcome, RewindReach, RewindScope, StoreConfig};
use cairn_testkit::catalog_invariants::violations;
use cairn_testkit::polling::Wait;
use cairn_types::records::{AclGrant, AclRecord, AttributeChange, Grantee, KeptSize, Permission, Quota, Suspension};
use cairn_types::{StoreFormat, WallTime};
use futures::future::BoxFuture;
use tokio::time::sleep;

use crate::common::{Body, World, is_missing, limits, new_bucket, quick, sample};

const MOMENT: Duration = Duration::from_millis(10);
/// Longer than the longest pause of the job.
const TWO_PASSES: Duration = Duration::from_mins(2);

/// A store that keeps removed versions.
struct Keeping {
    world: World,
    directory: Arc<Directory>,
    /// An author whom quotas bind.
    author: Author,
}

struct WithoutTokens;

impl Gateway for WithoutTokens {
    fn token_hashes<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<Vec<[u8; 32]>, String>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }
}

fn everything(to: WallTime) -> RewindScope<'static> {
    RewindScope { to, prefix: "", is_one_key: false }
}

impl Keeping {
    async fn new(config: StoreConfig) -> Self {
        let world = World::with(config, limits()).await;
        world.catalog.raise_format(StoreFormat::CURRENT).await.unwrap();
        let databases = Databases::new(&world.store, []);
        cairn_store::undo::start(&databases, world.clock.clone()).await;
        let metering = Metering::start(&databases, world.clock.clone());
        let directory = Directory::new(&databases, world.store.clone(), metering.clone(), world.clock.clone());
        Self { author: Author::TEST.within_limits(&metering), world, directory }
    }

    /// A time between the changes so far and the next one.
    async fn moment(&self) -> WallTime {
        sleep(MOMENT).await;
        let time = self.world.clock.wall_time();
        sleep(MOMENT).await;
        time
    }

    async fn put(&self, name: &str, text: &str) {
        self.world.put(name, &Bytes::from(text.to_owned())).await.unwrap();
    }

    async fn text(&self, name: &str) -> Option<String> {
        let found = self.world.get(name).await;
        (!is_missing(&found)).then(|| String::from_utf8(found.unwrap().to_vec()).unwrap())
    }

    async fn bucket(&self) -> Arc<Bucket> {
        self.world.store.bucket(self.world.bucket.tenant, "bucket").await.unwrap().unwrap()
    }

    async fn kept(&self, bucket: &Bucket) -> KeptSize {
        self.world.store.usage(bucket.id).await.unwrap().kept
    }

    async fn step(&self, scope: RewindScope<'_>, restarts: bool) -> StoreResult<Rewind> {
        self.world.store.rewind(&self.author, &*self.bucket().await, scope, restarts, None, self.world.clock.wall_time()).await
    }

    async fn rewind(&self, scope: RewindScope<'_>) -> StoreResult<Rewind> {
        let mut rewind = self.step(scope, true).await?;
        while !rewind.is_finished {
            rewind = self.step(scope, false).await?;
        }
        Ok(rewind)
    }

    /// Creates a tenant with an empty bucket that has one kept version.
    async fn tenant_with_a_kept_version(&mut self, name: &str) -> (Tenant, Arc<Bucket>) {
        let tenant = self.directory.create_tenant(Author::TEST, name, None).await.unwrap();
        let account = default_account(&self.world.store, &tenant).await.unwrap().id;
        let request = CreateBucket { tenant: tenant.id, ..new_bucket("data", account) };
        let bucket = self.world.store.create_bucket(Author::TEST, request).await.unwrap();
        let usual = std::mem::replace(&mut self.world.bucket, bucket);
        self.world.put("key", &sample(20_000, 1)).await.unwrap();
        self.world.delete("key", None).await;
        let bucket = std::mem::replace(&mut self.world.bucket, usual);
        assert_eq!(self.kept(&bucket).await.versions, 1);
        (tenant, bucket)
    }

    /// Waits for much less than the default period.
    async fn until_nothing_is_kept(&self) {
        let catalog = &self.world.catalog;
        let wait = Wait::up_to(Duration::from_hours(3)).every(Duration::from_secs(10));
        wait.until("no version is kept", async || {
            let keeping = catalog.keeping().await.unwrap().unwrap();
            if keeping.has_versions { Err(format!("{keeping:?}")) } else { Ok(()) }
        })
        .await;
        assert_eq!(violations(catalog.machine().snapshot().unwrap().as_ref()), Vec::<String>::new());
    }
}

/// V1.
#[tokio::test(start_paused = true)]
async fn a_rewind_merges_several_pages_of_listed_and_kept_keys() {
    let store = Keeping::new(quick()).await;
    let names: Vec<_> = (0..1400).map(|number| format!("{number:04}")).collect();
    let existed = |number: usize| number % 4 != 3;
    for (_, name) in names.iter().enumerate().filter(|(number, _)| existed(*number)) {
        store.put(name, name).await;
    }
    let to = store.moment().await;
    for (number, name) in names.iter().enumerate() {
        match number % 4 {
            0 => store.world.delete(name, None).await,
            2 => {}
            _ => store.put(name, "wrong").await,
        }
    }
    store.moment().await;
    let Rewind { restored, removed, unchanged, may_be_incomplete, .. } = store.rewind(everything(to)).await.unwrap();
    assert_eq!((restored, removed, unchanged, may_be_incomplete), (700, 350, 350, false));
    for (number, name) in names.iter().enumerate() {
        assert_eq!(store.text(name).await.as_ref(), existed(number).then_some(name));
    }
}

/// V1.
#[tokio::test(start_paused = true)]
async fn a_key_with_several_pages_of_kept_versions_is_rewound_alone_or_with_its_neighbours() {
    let store = Keeping::new(quick()).await;
    let names = ["a", "busy", "busy/child", "z"];
    for name in names {
        store.put(name, "right").await;
    }
    let to = store.moment().await;
    for name in names.into_iter().chain(std::iter::repeat_n("busy", 1100)) {
        store.put(name, "wrong").await;
    }
    assert_eq!(store.rewind(RewindScope { to, prefix: "busy", is_one_key: true }).await.unwrap().restored, 1);
    for name in names {
        assert_eq!(store.text(name).await.unwrap(), if name == "busy" { "right" } else { "wrong" });
    }
    store.put("busy", "wrong").await;
    assert_eq!(store.rewind(everything(to)).await.unwrap().restored, 4);
    for name in names {
        assert_eq!(store.text(name).await.unwrap(), "right");
    }
}

/// V4.
#[tokio::test(start_paused = true)]
async fn a_rewind_leaves_alone_what_a_client_changes_meanwhile() {
    for is_planned in [false, true] {
        let store = Keeping::new(quick()).await;
        let world = &store.world;
        let names = ["deleted", "quiet", "recreated", "written"];
        for name in names {
            store.put(name, "old").await;
        }
        let to = store.moment().await;
        for name in names {
            store.put(name, "wrong").await;
        }
        world.delete("recreated", None).await;
        let now = store.moment().await;
        let mut rewind = store.step(everything(to), true).await.unwrap();
        let mut steps = world.store.plan_rewind(&world.bucket, &mut rewind.clone(), RewindReach::Kept, now).await.unwrap();
        store.moment().await;
        world.delete("deleted", None).await;
        store.put("recreated", "new").await;
        store.put("written", "new").await;
        if !is_planned {
            steps = world.store.plan_rewind(&world.bucket, &mut rewind, RewindReach::Kept, now).await.unwrap();
        }
        let mut found = Vec::new();
        for step in steps {
            let name = step.key.to_string();
            found.push((world.store.rewind_key(&world.bucket, step, Some(Author::TEST)).await.unwrap(), store.text(&name).await));
        }
        let new = || (RewindOutcome::Skipped, Some("new".to_owned()));
        let expected = [(RewindOutcome::Skipped, None), (RewindOutcome::Restored, Some("old".to_owned())), new(), new()];
        assert_eq!(found, expected, "planned before the changes: {is_planned}");
    }
}

/// V4.
#[tokio::test(start_paused = true)]
async fn a_rewind_leaves_out_a_public_grant_that_is_blocked() {
    let store = Keeping::new(quick()).await;
    let world = &store.world;
    let grant = |grantee| AclGrant { grantee, permission: Permission::Read };
    let acl = |grants| AclRecord { owner: world.account, grants };
    let mut request = world.put_request("key");
    let public = acl(vec![grant(Grantee::Account(world.account)), grant(Grantee::AllUsers)]);
    request.metadata.attributes.apply(AttributeChange::put(&public));
    world.store.put_object(Author::TEST, request, &mut Body::new(&sample(10, 1))).await.unwrap();
    let to = store.moment().await;
    world.delete("key", None).await;
    world.store.set_public_access_block(Author::TEST, world.bucket.id, Some(PublicAccessBlock::ALL)).await.unwrap();
    assert_eq!(store.rewind(everything(to)).await.unwrap().restored, 1);
    let head = world.store.head_object(world.get_request("key")).await.unwrap();
    assert_eq!(head.metadata.attributes.get::<AclRecord>().unwrap(), Some(&acl(vec![grant(Grantee::Account(world.account))])));
}

/// V1, V4.
#[tokio::test(start_paused = true)]
async fn a_quota_counts_a_version_only_once_it_is_restored() {
    let store = Keeping::new(quick()).await;
    let world = &store.world;
    world.store.set_quota(Author::TEST, world.bucket.id, Quota { objects: Some(1), bytes: None }).await.unwrap();
    store.put("first", "kept").await;
    let scope = RewindScope { to: store.moment().await, prefix: "first", is_one_key: true };
    world.delete("first", None).await;
    world.store.put_object(&store.author, world.put_request("second"), &mut Body::new(&sample(10, 1))).await.unwrap();
    assert_eq!(store.rewind(scope).await, Err(StoreError::QuotaExceeded));
    world.store.set_quota(Author::TEST, world.bucket.id, Quota::default()).await.unwrap();
    assert_eq!(store.rewind(scope).await.unwrap().restored, 1);
}

/// V2, V3.
#[tokio::test(start_paused = true)]
async fn a_loop_of_overwrites_pushes_out_only_its_own_newest_versions() {
    const LIMIT: u64 = 64 << 10;
    let mut config = quick();
    config.undo.catalog_bytes_min = LIMIT;
    let mut store = Keeping::new(config).await;
    store.put("victim", "precious").await;
    let before = store.moment().await;
    store.put("victim", "ransom").await;
    let mut during = before;
    for number in 0..150 {
        during = store.moment().await;
        store.world.put("loop", &sample(1000, number)).await.unwrap();
    }
    // This is the newest kept version of all.
    let (_, neighbour) = store.tenant_with_a_kept_version("neighbour").await;
    sleep(TWO_PASSES).await;

    let [own, other] = [store.kept(&store.world.bucket).await, store.kept(&neighbour).await];
    assert!((LIMIT / 2..=LIMIT).contains(&(own.catalog_bytes + other.catalog_bytes)), "{own:?}");
    assert_eq!(other.versions, 1);
    let now = store.moment().await;
    for (bucket, is_shortened) in [(&store.world.bucket, true), (&neighbour, false)] {
        assert_eq!(store.world.store.undo_status(bucket, now).await.unwrap().is_shortened, is_shortened);
    }
    let late = store.rewind(everything(during)).await.unwrap();
    assert!(late.may_be_incomplete && late.complete_since > Some(during.0), "{late:?}");
    assert_eq!((late.uncertain, late.removed), (1, 0), "V4: the key whose version is gone stays");
    assert!(!store.rewind(everything(before)).await.unwrap().may_be_incomplete);
    assert_eq!(store.text("victim").await.unwrap(), "precious");
}

/// V1, P5.
#[tokio::test(start_paused = true)]
async fn nothing_is_released_while_the_catalog_awaits_a_review() {
    let mut config = quick();
    config.undo.period = Duration::from_secs(30);
    let store = Keeping::new(config).await;
    let world = &store.world;
    store.put("key", "first").await;
    store.put("key", "second").await;
    world.faults.has_unreviewed_loss.store(true, Ordering::SeqCst);
    sleep(TWO_PASSES).await;
    let purge = world.store.purge_kept(Some(Author::TEST), world.bucket.id, "", None).await;
    assert!(matches!(purge, Err(StoreError::BucketState(_))), "{purge:?}");
    assert_eq!(store.kept(&world.bucket).await.versions, 1);
    world.faults.has_unreviewed_loss.store(false, Ordering::SeqCst);
    store.until_nothing_is_kept().await;
}

/// V1.
#[tokio::test(start_paused = true)]
async fn kept_versions_go_with_their_bucket_or_their_tenant() {
    let mut store = Keeping::new(quick()).await;
    let tokens = Arc::new(WithoutTokens);
    store.directory.start(Arc::<WithoutTokens>::downgrade(&tokens));
    for end in ["purged", "deleted", "terminated"] {
        let (tenant, bucket) = store.tenant_with_a_kept_version(end).await;
        if end == "terminated" {
            let order =
                TerminationOrder { grace: Duration::ZERO, keeps_date: false, lifts_locks: false, suspension: Suspension::Full };
            store.directory.terminate(Author::TEST, &tenant, order).await.unwrap();
        } else {
            let author = Author::administrator("Test", None, "test".to_owned(), None);
            store.world.store.delete_bucket(&author, bucket.id).await.unwrap();
            assert_eq!(store.kept(&bucket).await.versions, 1, "the bucket is in the trash");
            if end == "purged" {
                store.directory.purge_bucket(Author::TEST, &format!("trash-{}", bucket.id.0)).await.unwrap();
            } else {
                store.directory.delete_tenant(Author::TEST, end).await.unwrap();
            }
        }
        store.until_nothing_is_kept().await;
    }
}
