//! A tenant's limits and state hold wherever it acts, and its changes cost other tenants little.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_disk::Clock as _;
use cairn_store::Databases;
use cairn_store::administration::{AdministrationError, Tenant};
use cairn_store::api::{
    Access, Author, BucketConfigChange, BucketTagsRecord, CreateBucket, CreateUpload, LockConfiguration, LockRefusal, ObjectLock,
    ObjectStore as _, PublicAccessBlock, PutObject, Retention, RetentionMode, SettingCondition, StoreError, StoreSettings as _,
    UploadAttributes, UploadName,
};
use cairn_store::directory::{Actor, Directory, KeyRequest, NamedGrant, NamedScope, Reach, default_account};
use cairn_store::entities::{Edit, Entity, Refusal};
use cairn_store::metering::Metering;
use cairn_testkit::catalog_conformance::upgrade::Motto;
use cairn_types::records::{EntityKind, EntityRecord, PolicyRecord, Suspension};
use cairn_types::{AccountId, BucketId, StoreFormat, TenantId, WallTime};
use tokio::time::sleep;

use crate::common::{Body, World, key, new_bucket, sample};

/// A store with the tenant `acme`, which has the bucket `data` with Object Lock.
struct Provider {
    world: World,
    metering: Arc<Metering>,
    directory: Arc<Directory>,
    /// An author whom the limits of `acme` bind.
    client: Author,
    acme: Tenant,
    account: AccountId,
    bucket: BucketId,
}

impl Provider {
    async fn new() -> Self {
        let world = World::new().await;
        world.catalog.raise_format(StoreFormat::CURRENT).await.unwrap();
        let databases = Databases::new(&world.store, []);
        let metering = Metering::start(&databases, world.clock.clone());
        let directory = Directory::new(&databases, world.store.clone(), metering.clone(), world.clock.clone());
        let acme = directory.create_tenant(Author::TEST, "acme", None).await.unwrap();
        let account = default_account(&world.store, &acme).await.unwrap().id;
        let request = CreateBucket { tenant: acme.id, lock: Some(LockConfiguration::default()), ..new_bucket("data", account) };
        let bucket = world.store.create_bucket(Author::TEST, request).await.unwrap().id;
        Self { client: Author::TEST.within_limits(&metering), world, metering, directory, acme, account, bucket }
    }

    async fn create(&self, kind: EntityKind, name: &str, edits: &[Edit]) -> Entity {
        let record = EntityRecord::new(kind, name, self.account, WallTime(0));
        self.world.store.entities_of(self.acme.id).create(Author::TEST, record, edits).await.unwrap()
    }
}

/// R3: the reads of the neighbour follow the time, and not the number of changes.
#[tokio::test(start_paused = true)]
async fn a_tenants_changes_do_not_make_each_request_of_another_read_the_catalog() {
    let provider = Provider::new().await;
    let world = &provider.world;
    let user = provider.create(EntityKind::User, "ann", &[]).await;
    let store = &world.store;
    let entities = world.store.entities_of(provider.acme.id);
    let (own, _) = entities.create_key(Author::TEST, &user, "a test".to_owned()).await.unwrap();
    for kind in ["user", "key", "bucket", "setting of the store"] {
        let mut reads = 0;
        for number in 0..500 {
            let text = number.to_string();
            let is_even = number % 2 == 0;
            let tags = vec![("number".to_owned(), text.clone())];
            match kind {
                "user" => drop(
                    entities.edit(Author::TEST, EntityKind::User, "ann", &[Edit::Tag(tags.clone())], WallTime(0)).await.unwrap(),
                ),
                "key" => drop(entities.set_key_state(Author::TEST, &own, !is_even, false).await.unwrap()),
                "bucket" => {
                    let change = BucketConfigChange::put(&BucketTagsRecord { tags: tags.clone() });
                    store.change_bucket_config(Author::TEST, provider.bucket, change).await.unwrap();
                }
                _ => store.put_setting(Author::TEST, "a", &Motto(text), SettingCondition::None).await.unwrap(),
            }
            let before = world.faults.settings_reads.load(Ordering::SeqCst);
            assert!(store.access_key("root").await.unwrap().is_some());
            assert!(store.bucket(TenantId::DEFAULT, "bucket").await.unwrap().is_some());
            provider.metering.tenant_limits(TenantId::DEFAULT).await.unwrap();
            reads += world.faults.settings_reads.load(Ordering::SeqCst) - before;

            // The tenant itself sees its change at once.
            let key = store.access_key(&own.access_key_id).await.unwrap();
            let bucket = store.bucket(provider.acme.id, "data").await;
            match kind {
                "user" => assert_eq!(key.unwrap().user.as_ref().unwrap().tags, tags),
                "key" => assert_eq!(key.is_none(), is_even),
                "bucket" => assert_eq!(bucket.unwrap().unwrap().config.get(), Ok(Some(&BucketTagsRecord { tags }))),
                _ => {}
            }
            sleep(Duration::from_millis(10)).await;
        }
        println!("500 changes of a {kind} in 5 s: {reads} reads for 500 requests of another tenant");
        // Only a store administrator changes a setting of the store, which invalidates everything.
        assert!(if kind == "setting of the store" { reads == 2000 } else { reads <= 44 }, "{kind}: {reads}");
    }
}

/// M4: a read-only tenant's users lose access and never gain any, also not by losing a Deny.
#[tokio::test(start_paused = true)]
async fn a_read_only_tenant_can_only_take_access_away_from_users() {
    use EntityKind::{Group, Policy, User};
    let provider = Provider::new().await;
    let entities = provider.world.store.entities_of(provider.acme.id);
    let text = |effect, action| format!(r#"{{"Statement":{{"Effect":"{effect}","Action":"s3:{action}","Resource":"*"}}}}"#);
    let inline = |name: &str, effect, action| Edit::PutInline(name.to_owned(), text(effect, action));
    let link = |kind, name: &str| Edit::Link(kind, name.to_owned());
    let unlink = |kind, name: &str| Edit::Unlink(kind, name.to_owned());
    provider.create(Policy, "guard", &[Edit::Update(text("Deny", "DeleteObject"))]).await;
    provider.create(Group, "guarded", &[link(Policy, "guard")]).await;
    provider.create(Group, "writers", &[inline("write", "Allow", "PutObject")]).await;
    let user =
        provider.create(User, "ann", &[link(Group, "guarded"), link(Group, "writers"), inline("read", "Allow", "Get*")]).await;
    let (key, _) = entities.create_key(Author::TEST, &user, "a test".to_owned()).await.unwrap();
    provider.directory.suspend(Author::TEST, &provider.acme, Some(Suspension::ReadOnly)).await.unwrap();

    let refusal = AdministrationError::Store(StoreError::Suspended(Suspension::ReadOnly));
    let edit = async |kind, name: &str, edit: Edit, is_allowed: bool| {
        let error = entities.edit(&provider.client, kind, name, std::slice::from_ref(&edit), WallTime(0)).await.err();
        assert_eq!(error, (!is_allowed).then(|| refusal.clone()), "{name}: {edit:?}");
    };
    edit(User, "ann", link(Policy, "AmazonS3FullAccess"), false).await;
    edit(User, "ann", inline("read", "Allow", "*"), false).await;
    edit(User, "ann", unlink(Group, "guarded"), false).await;
    edit(Group, "guarded", unlink(Policy, "guard"), false).await;
    edit(Policy, "guard", Edit::Update(text("Deny", "PutObject")), false).await;
    edit(User, "ann", Edit::Rename("anna".to_owned()), false).await;
    edit(User, "ann", Edit::Tag(vec![("team".to_owned(), "all".to_owned())]), false).await;
    edit(User, "ann", inline("read", "Allow", "GetObject"), true).await;
    edit(User, "ann", unlink(Group, "writers"), true).await;
    edit(User, "ann", link(Group, "writers"), false).await;
    edit(User, "ann", inline("stop", "Deny", "Get*"), true).await;
    edit(User, "ann", Edit::DeleteDocument("stop".to_owned()), false).await;
    assert_eq!(entities.create_key(&provider.client, &user, String::new()).await.err(), Some(refusal.clone()));
    entities.set_key_state(&provider.client, &key, false, false).await.unwrap();
    assert_eq!(entities.set_key_state(&provider.client, &key, true, false).await.err(), Some(refusal.clone()));
    // Without a working key, a Deny protects nothing.
    edit(User, "ann", unlink(Group, "guarded"), true).await;
    edit(User, "ann", Edit::Enable(false), true).await;
    edit(User, "ann", Edit::Enable(true), false).await;
    entities.delete_key(&provider.client, &key).await.unwrap();
    entities.replace(&provider.client, &entities.find(User, "ann").await.unwrap(), None).await.unwrap();
    // A store administrator is exempt.
    provider.create(User, "bob", &[]).await;
}

/// M4: under `RestrictPublicBuckets`, a public statement disables the other statements, so its removal can give access.
#[tokio::test(start_paused = true)]
async fn a_read_only_tenant_cannot_lift_a_block_by_removing_a_statement() {
    let provider = Provider::new().await;
    let store = &provider.world.store;
    let bucket = provider.bucket;
    let public = r#"{"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::data/*"}"#;
    let local = public.replace('}', r#","Condition":{"IpAddress":{"aws:SourceIp":"192.0.2.0/24"}}}"#);
    let put = |author, statements: &str| {
        let text = format!(r#"{{"Statement":[{statements}]}}"#);
        store.change_bucket_config(
            author,
            bucket,
            cairn_policy::Policy::parse_bucket_policy(&text, "data").unwrap().bucket_change(&text),
        )
    };
    let refused = Err(StoreError::Suspended(Suspension::ReadOnly));
    provider.directory.suspend(Author::TEST, &provider.acme, Some(Suspension::ReadOnly)).await.unwrap();
    for (block, expected) in [(PublicAccessBlock::NONE, Ok(())), (PublicAccessBlock::ALL, refused.clone())] {
        put(Author::TEST, &format!("{public},{local}")).await.unwrap();
        store.set_public_access_block(&provider.client, bucket, Some(block)).await.unwrap();
        assert_eq!(put(&provider.client, &local).await, expected);
    }
    assert_eq!(store.set_public_access_block(&provider.client, bucket, None).await, refused);
    store.change_bucket_config(&provider.client, bucket, BucketConfigChange::delete::<PolicyRecord>()).await.unwrap();
}

/// M4, A7: the policy keeps its binding, in which the tenant's name has had no meaning so far.
#[tokio::test(start_paused = true)]
async fn a_read_only_tenant_can_add_a_deny_for_the_whole_tenant() {
    let provider = Provider::new().await;
    let store = &provider.world.store;
    let bucket = provider.bucket;
    let entities = store.entities_of(provider.acme.id);
    provider.create(EntityKind::User, "ann", &[]).await;
    let statement = |effect: &str, name: &str| {
        let principal = format!(r#"{{"AWS":"arn:aws:iam::acme:{name}"}}"#);
        format!(r#"{{"Effect":"{effect}","Principal":{principal},"Action":"s3:GetObject","Resource":"arn:aws:s3:::data/*"}}"#)
    };
    let allow = statement("Allow", "user/ann");
    let deny = statement("Deny", "root");
    for statements in [allow.clone(), format!("{allow},{deny}")] {
        let text = format!(r#"{{"Statement":[{statements}]}}"#);
        let policy = cairn_policy::Policy::parse_bucket_policy(&text, "data").unwrap();
        let policy = entities.bind(policy, &store.bucket_config(bucket).await.unwrap(), false).await.unwrap();
        store.change_bucket_config(&provider.client, bucket, policy.bucket_change(&text)).await.unwrap();
        provider.directory.suspend(Author::TEST, &provider.acme, Some(Suspension::ReadOnly)).await.unwrap();
    }
    let unmatched = entities.principal_warnings(&store.bucket_config(bucket).await.unwrap()).await.unwrap();
    assert_eq!(unmatched, Vec::<String>::new());
}

/// M5: the cap applies to data that arrives after it, although the request or the upload started before.
#[tokio::test(start_paused = true)]
async fn a_write_that_started_before_a_retention_cap_obeys_it() {
    let provider = Provider::new().await;
    let world = &provider.world;
    let bucket = provider.bucket;
    let data = sample(10, 1);
    let lock = |days: u64| {
        let until = WallTime::default().after(world.clock.wall() + Duration::from_hours(24 * days));
        Some(ObjectLock { retention: Some(Retention { mode: RetentionMode::Compliance, until }), ..ObjectLock::default() })
    };
    let too_long = StoreError::ObjectLock(LockRefusal::TooLong { days_max: 30 });
    let mut uploads = Vec::new();
    for (days, expected) in [(30, None), (31, Some(too_long.clone()))] {
        let attributes = UploadAttributes { lock: lock(days), ..UploadAttributes::default() };
        let request = CreateUpload { bucket, key: key("archive"), initiator: provider.account, attributes };
        let upload_id = world.store.create_upload(&provider.client, request).await.unwrap();
        let upload = UploadName { bucket, key: key("archive"), upload_id };
        uploads.push((world.part(&upload, 1, &data).await.unwrap(), upload, expected));
    }
    let mut slow = Body::new(&data).delay(Duration::from_secs(2));
    let put =
        world.store.put_object(&provider.client, PutObject { bucket, lock: lock(31), ..world.put_request("slow") }, &mut slow);
    let (written, ()) = tokio::join!(put, async {
        sleep(Duration::from_secs(1)).await;
        provider.directory.limit_retention(Author::TEST, &provider.acme, Some(30)).await.unwrap();
    });
    assert_eq!(written.err(), Some(too_long));
    for (part, upload, expected) in uploads {
        assert_eq!(world.part_by(&provider.client, &upload, 2, &data).await.err(), expected);
        // A client may repeat a completion.
        for _ in 0..2 {
            assert_eq!(world.complete_by(&provider.client, &upload, std::slice::from_ref(&part)).await.err(), expected);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_keys_of_users_do_not_count_towards_those_of_their_account() {
    let provider = Provider::new().await;
    let entities = provider.world.store.entities_of(provider.acme.id);
    let create = async |reach| {
        let grants = vec![NamedGrant { scope: NamedScope::Tenant, access: Access::Read }];
        let request = KeyRequest { tenant: Some("acme".to_owned()), grants, ..KeyRequest::default() };
        provider
            .directory
            .create_key(Author::TEST, request, &Actor { name: "a test".to_owned(), person: None, reach })
            .await
            .map(drop)
    };
    let user = provider.create(EntityKind::User, "ann", &[]).await;
    for _ in 0..1000 {
        entities.create_key(Author::TEST, &user, "a test".to_owned()).await.unwrap();
    }
    for _ in 0..999 {
        create(Reach::Store).await.unwrap();
    }
    create(Reach::Tenant).await.unwrap();
    assert!(matches!(create(Reach::Tenant).await, Err(AdministrationError::Refused(Refusal::InUse, _))));
    create(Reach::Store).await.unwrap();
}

/// M5: the author decides, and not the task that runs the write.
#[tokio::test(start_paused = true)]
async fn a_limit_follows_its_author_into_another_task() {
    let provider = Provider::new().await;
    provider.directory.limit_retention(Author::TEST, &provider.acme, Some(1)).await.unwrap();
    let until = WallTime::default().after(provider.world.clock.wall() + Duration::from_hours(72));
    let lock =
        Some(ObjectLock { retention: Some(Retention { mode: RetentionMode::Governance, until }), ..ObjectLock::default() });
    let too_long = Some(StoreError::ObjectLock(LockRefusal::TooLong { days_max: 1 }));
    let administrator = |confined_by| Author::administrator("Test", confined_by, "ann".to_owned(), None);
    let of_tenant = administrator(Some(provider.metering.clone()));
    for (author, expected) in [(of_tenant.as_step(), too_long.clone()), (of_tenant, too_long), (administrator(None), None)] {
        let store = provider.world.store.clone();
        let request = PutObject { bucket: provider.bucket, lock, ..provider.world.put_request("key") };
        let put = tokio::spawn(async move { store.put_object(&author, request, &mut Body::new(&sample(10, 1))).await });
        assert_eq!(put.await.unwrap().err(), expected);
    }
}
