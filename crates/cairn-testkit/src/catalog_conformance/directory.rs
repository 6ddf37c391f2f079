//! Tenants, accounts, access keys, buckets.

use bytes::Bytes;
use cairn_catalog::{
    AccessKeyName, AdoptTenant, BucketPart, BucketSetting, CatalogError, CatalogResult, ConfigureBucket, CreateAccessKey,
    CreateAccount, CreateBucket, CreateTenant, DeleteAccessKey, DeleteBucket, KeySource, LimitTenant, ListAccessKeys, ListAfter,
    ListBuckets, SetVersioning, UpdateAccessKey,
};
use cairn_types::records::{
    Access, BucketTagsRecord, CorsMethod, CorsRecord, CorsRule, Grant, GrantScope, KindChange, ObjectOwnership,
    PublicAccessBlock, Tags, Versioning,
};
use cairn_types::{AccountId, BucketId, CatalogTime, TenantId};

use super::{World, expect_error, expect_refused};

/// Names and ids are unique, and a tenant or account that still owns something cannot be deleted.
pub async fn makes_and_removes_tenants_and_accounts(world: &World<'_>) {
    let catalog = &world.catalog;
    let create =
        |name: &str| catalog.commits().create_tenant(CreateTenant { name: name.parse().unwrap(), uid: Some("uid".to_owned()) });
    assert_eq!(world.tenant, TenantId::DEFAULT);
    expect_error(create("default").await, &CatalogError::Exists("tenant"));
    let tenant = create("team").await.unwrap();
    assert_ne!(tenant.id, world.tenant);
    assert_eq!(catalog.tenant_by_name("team".to_owned()).await, Ok(Some(tenant.clone())));
    assert_eq!(catalog.tenant(tenant.id).await, Ok(Some(tenant.clone())));
    let adopted = catalog.commits().adopt_tenant(AdoptTenant { tenant: tenant.id, uid: None }).await.unwrap();
    assert_eq!((adopted.id, adopted.record.uid, adopted.record.name), (tenant.id, None, tenant.record.name));
    let account = AccountId([9; 32]);
    let request = CreateAccount { id: account, tenant: tenant.id, name: "team's".to_owned() };
    catalog.commits().create_account(request.clone()).await.unwrap();
    expect_error(catalog.commits().create_account(request.clone()).await, &CatalogError::Exists("account"));
    let nowhere = CreateAccount { tenant: TenantId(999), id: AccountId([8; 32]), ..request };
    expect_error(catalog.commits().create_account(nowhere).await, &CatalogError::NotFound("tenant"));
    expect_error(catalog.commits().delete_tenant(tenant.id).await, &CatalogError::InUse("tenant"));
    let page = catalog.list_accounts(ListAfter { after: None, limit: 1 }).await.unwrap();
    assert_eq!((page.entries[0].id, page.is_truncated), (world.account, true));
    let page = catalog.list_accounts(ListAfter { after: Some(world.account), limit: 1 }).await.unwrap();
    assert_eq!((page.entries[0].id, page.is_truncated), (account, false));
    let own = |after| catalog.tenant_accounts(tenant.id, ListAfter { after, limit: 1 });
    assert_eq!(own(None).await.unwrap(), page);
    assert!(own(Some(account)).await.unwrap().entries.is_empty());
    expect_error(catalog.commits().delete_account(world.account).await, &CatalogError::InUse("account"));
    catalog.commits().delete_account(account).await.unwrap();
    expect_error(catalog.commits().delete_account(account).await, &CatalogError::NotFound("account"));
    catalog.commits().delete_tenant(tenant.id).await.unwrap();
    expect_error(catalog.commits().delete_tenant(tenant.id).await, &CatalogError::NotFound("tenant"));
    assert_eq!(catalog.tenant_by_name("team".to_owned()).await, Ok(None));
    // The name can be reused, but the id is not.
    assert_ne!(create("team").await.unwrap().id, tenant.id);
    expect_error(catalog.commits().delete_tenant(world.tenant).await, &CatalogError::InUse("tenant"));
    let tenants = catalog.list_tenants(ListAfter { after: None, limit: 10 }).await.unwrap();
    assert_eq!(tenants.entries.len(), 2);
}

pub(super) fn key_request(world: &World<'_>, id: &str) -> CreateAccessKey {
    CreateAccessKey {
        access_key_id: id.to_owned(),
        account: world.account,
        sealed_secret: Bytes::from_static(b"sealed"),
        grants: vec![Grant { scope: GrantScope::Bucket(world.bucket), access: Access::Read }],
        expires: None,
        description: "a key".to_owned(),
        details: cairn_types::records::KeyDetails::default(),
        source: KeySource::Import,
    }
}

/// Keys are stored with their grants, can be partly updated, and are gone once revoked.
pub async fn keeps_access_keys(world: &World<'_>) {
    let catalog = &world.catalog;
    let name = |id: &str| AccessKeyName { access_key_id: id.to_owned() };
    let made = catalog.commits().create_access_key(key_request(world, "AKIA1")).await.unwrap();
    assert_eq!((made.record.tenant, made.account_name.as_str(), made.record.enabled), (world.tenant, "tester", true));
    expect_error(catalog.commits().create_access_key(key_request(world, "AKIA1")).await, &CatalogError::Exists("access key"));
    for bad in ["", "a b", "é", &"x".repeat(129)] {
        expect_refused(catalog.commits().create_access_key(key_request(world, bad)).await);
    }
    let mut unknown = key_request(world, "AKIA2");
    unknown.account = AccountId([0; 32]);
    expect_error(catalog.commits().create_access_key(unknown).await, &CatalogError::NotFound("account"));
    let mut nowhere = key_request(world, "AKIA2");
    nowhere.grants[0].scope = GrantScope::Bucket(BucketId(u64::MAX));
    expect_error(catalog.commits().create_access_key(nowhere).await, &CatalogError::NoSuchBucket);
    assert_eq!(catalog.access_key(name("AKIA1")).await, Ok(Some(made.clone())));
    let nothing = UpdateAccessKey::of("AKIA1");
    assert_eq!(catalog.commits().update_access_key(nothing.clone()).await, Ok(made));
    let change = UpdateAccessKey {
        grants: Some(vec![Grant { scope: GrantScope::Store, access: Access::Administer }]),
        enabled: Some(false),
        expires: Some(Some(CatalogTime(5))),
        ..nothing.clone()
    };
    let changed = catalog.commits().update_access_key(change).await.unwrap().record;
    assert_eq!((changed.enabled, changed.expires, changed.grants.len()), (false, Some(CatalogTime(5)), 1));
    assert_eq!(changed.sealed_secret, Bytes::from_static(b"sealed"));
    let forever = UpdateAccessKey { expires: Some(None), expected: Some(Box::new(changed)), ..nothing.clone() };
    assert_eq!(catalog.commits().update_access_key(forever.clone()).await.unwrap().record.expires, None);
    expect_error(catalog.commits().update_access_key(forever).await, &CatalogError::PreconditionFailed);
    catalog.commits().delete_access_key(DeleteAccessKey::of("AKIA1")).await.unwrap();
    assert_eq!(catalog.access_key(name("AKIA1")).await, Ok(None));
    expect_error(catalog.commits().delete_access_key(DeleteAccessKey::of("AKIA1")).await, &CatalogError::NotFound("access key"));
    expect_error(catalog.commits().update_access_key(nothing).await, &CatalogError::NotFound("access key"));
    // `Debug` prints no secret (invariant 7).
    let shown = format!("{:?}", catalog.commits().create_access_key(key_request(world, "AKIA3")).await.unwrap());
    assert!(!shown.contains("sealed"), "{shown}");
}

/// A tenant cannot exceed its bucket limit, and deleting a bucket makes room for another.
pub async fn limits_the_buckets_of_a_tenant(world: &World<'_>) {
    let catalog = &world.catalog;
    let tenant = catalog.commits().create_tenant(CreateTenant { name: "bounded".parse().unwrap(), uid: None }).await.unwrap().id;
    let limit = |buckets_max| catalog.commits().limit_tenant(LimitTenant { tenant, buckets_max });
    let create = |name: &str| {
        catalog.commits().create_bucket(CreateBucket {
            tenant,
            name: name.parse().unwrap(),
            owner: world.account,
            versioning: Versioning::Unversioned,
            tags: Vec::new(),
            config: Vec::new(),
            object_ownership: ObjectOwnership::default(),
            part: BucketPart::Whole,
            lock: None,
        })
    };
    let full = CatalogError::QuotaExceeded;
    assert_eq!(limit(Some(2)).await.unwrap().record.buckets_max, Some(2));
    let made = futures::future::join_all(["one", "two", "three", "four", "five"].map(create)).await;
    assert_eq!(made.iter().filter(|made| made.is_ok()).count(), 2, "{made:?}");
    assert!(made.iter().all(|made| made.is_ok() || made.as_ref() == Err(&full)), "{made:?}");
    // An existing bucket is reported as such, even at the limit.
    let there = made.into_iter().flatten().next().unwrap();
    let again = create(there.record.name.as_str()).await;
    expect_error(again, &CatalogError::BucketExists { owner: world.account });
    catalog
        .commits()
        .delete_bucket(DeleteBucket { bucket: there.id, abort_uploads: false, period: std::time::Duration::ZERO })
        .await
        .unwrap();
    create("six").await.unwrap();
    assert_eq!(limit(Some(1)).await.unwrap().record.buckets_max, Some(1), "existing buckets stay");
    expect_error(create("seven").await, &full);
    limit(None).await.unwrap();
    create("seven").await.unwrap();
    let unknown = LimitTenant { tenant: TenantId(u64::MAX >> 1), buckets_max: None };
    expect_error(catalog.commits().limit_tenant(unknown).await, &CatalogError::NotFound("tenant"));
}

/// A bucket name is unique within its tenant. After a deletion it can be reused, with a new id.
pub async fn keeps_names_of_buckets_in_their_tenants(world: &World<'_>) {
    let catalog = &world.catalog;
    let request = CreateBucket {
        tenant: world.tenant,
        name: "first".parse().unwrap(),
        owner: world.account,
        versioning: Versioning::Unversioned,
        tags: vec![("team".to_owned(), "alps".to_owned())],
        config: Vec::new(),
        object_ownership: ObjectOwnership::ObjectWriter,
        part: BucketPart::Whole,
        lock: None,
    };
    expect_error(catalog.commits().create_bucket(request.clone()).await, &CatalogError::BucketExists { owner: world.account });
    let tenant = catalog.commits().create_tenant(CreateTenant { name: "team".parse().unwrap(), uid: None }).await.unwrap().id;
    let elsewhere = catalog.commits().create_bucket(CreateBucket { tenant, ..request.clone() }).await.unwrap();
    assert_ne!(elsewhere.id, world.bucket);
    let found = catalog.bucket_by_name(tenant, "first".parse().unwrap()).await.unwrap().unwrap();
    assert_eq!(found, elsewhere);
    assert_eq!((found.owner_name.as_str(), found.record.owner), ("tester", world.account));
    assert_eq!(found.record.object_ownership, ObjectOwnership::ObjectWriter);
    // The rejected request has changed nothing.
    assert_eq!(tags_of(world, world.bucket).await, Ok(Vec::new()));
    assert_eq!(tags_of(world, elsewhere.id).await, Ok(request.tags.clone()));
    catalog
        .commits()
        .delete_bucket(DeleteBucket { bucket: world.bucket, abort_uploads: false, period: std::time::Duration::ZERO })
        .await
        .unwrap();
    assert_eq!(catalog.bucket_by_name(world.tenant, "first".parse().unwrap()).await, Ok(None));
    assert_eq!(catalog.bucket(world.bucket).await, Ok(None));
    let again = catalog.commits().create_bucket(request.clone()).await.unwrap();
    assert_ne!(again.id, world.bucket);
    let unknown = CreateBucket { owner: AccountId([0; 32]), name: "other".parse().unwrap(), ..request.clone() };
    expect_error(catalog.commits().create_bucket(unknown).await, &CatalogError::NotFound("account"));
    let nowhere = CreateBucket { tenant: TenantId(999), ..request };
    expect_error(catalog.commits().create_bucket(nowhere).await, &CatalogError::NotFound("tenant"));
}

/// A bucket's body is created in a catalog without tenants or accounts, and its name in another (ADR 16).
pub async fn keeps_names_and_bodies_of_buckets_apart(world: &World<'_>) {
    let catalog = &world.catalog;
    let request = CreateBucket {
        tenant: TenantId(999),
        name: "apart".parse().unwrap(),
        owner: AccountId([9; 32]),
        versioning: Versioning::Enabled,
        tags: vec![("team".to_owned(), "alps".to_owned())],
        config: Vec::new(),
        object_ownership: ObjectOwnership::default(),
        part: BucketPart::Body(3),
        lock: None,
    };
    let body = catalog.commits().create_bucket(request.clone()).await.unwrap();
    let other = catalog.commits().create_bucket(request.clone()).await.unwrap();
    assert_eq!((body.id.database(), other.id.database()), (3, 3));
    assert_ne!(body.id, other.id, "bodies are distinguished by their ids");
    assert_eq!(catalog.bucket(body.id).await, Ok(Some(body.clone())));
    assert_eq!(tags_of(world, body.id).await, Ok(request.tags.clone()));
    assert_eq!(catalog.bucket_by_name(TenantId(999), request.name.clone()).await, Ok(None));
    expect_refused(
        catalog
            .commits()
            .create_bucket(CreateBucket { part: BucketPart::Body(BucketId::DATABASES_MAX), ..request.clone() })
            .await,
    );

    let id = BucketId::in_database(5, 77).unwrap();
    let named = CreateBucket { tenant: world.tenant, owner: world.account, part: BucketPart::Name(id), ..request.clone() };
    expect_error(
        catalog.commits().create_bucket(CreateBucket { tenant: TenantId(999), ..named.clone() }).await,
        &CatalogError::NotFound("tenant"),
    );
    // A name cannot point to a bucket in this catalog, or to one of the first database.
    for wrong in [body.id, world.bucket, BucketId(1 << 40)] {
        expect_refused(catalog.commits().create_bucket(CreateBucket { part: BucketPart::Name(wrong), ..named.clone() }).await);
    }
    let name = catalog.commits().create_bucket(named.clone()).await.unwrap();
    assert_eq!((name.id, name.owner_name.as_str()), (id, "tester"));
    assert_eq!(catalog.bucket_by_name(world.tenant, named.name.clone()).await, Ok(Some(name)));
    expect_error(catalog.commits().create_bucket(named.clone()).await, &CatalogError::BucketExists { owner: world.account });
    // Deleting the body of another bucket with the same name leaves the name alone.
    let delete =
        |bucket| catalog.commits().delete_bucket(DeleteBucket { bucket, abort_uploads: true, period: std::time::Duration::ZERO });
    delete(body.id).await.unwrap();
    assert!(catalog.bucket_by_name(world.tenant, named.name.clone()).await.unwrap().is_some());
    delete(id).await.unwrap();
    assert_eq!(catalog.bucket_by_name(world.tenant, named.name.clone()).await, Ok(None));
    assert!(catalog.bucket(other.id).await.unwrap().is_some());
}

/// A bucket can be deleted only if it has no versions and no delete markers.
pub async fn removes_empty_buckets_only(world: &World<'_>) {
    let delete = |bucket| {
        world.catalog.commits().delete_bucket(DeleteBucket { bucket, abort_uploads: true, period: std::time::Duration::ZERO })
    };
    world.put("a", 1, "x").await;
    expect_error(delete(world.bucket).await, &CatalogError::BucketNotEmpty);
    world.set_versioning(Versioning::Enabled).await;
    world.delete("a", None).await.unwrap();
    expect_error(delete(world.bucket).await, &CatalogError::BucketNotEmpty);
    for version in [true, false] {
        let id = match world.get("a", None).await {
            Err(CatalogError::IsDeleteMarker { version_id, .. }) => version_id,
            Ok(found) => found.version.summary.id,
            Err(error) => panic!("{error}"),
        };
        world.delete("a", Some(id)).await.unwrap();
        if version {
            expect_error(delete(world.bucket).await, &CatalogError::BucketNotEmpty);
        }
    }
    // The rows of adjacent buckets do not count.
    let neighbour = world.in_bucket(world.make_bucket("neighbour", Versioning::Enabled).await);
    neighbour.put("a", 1, "x").await;
    neighbour.delete("b", None).await.unwrap();
    delete(world.bucket).await.unwrap();
    expect_error(delete(world.bucket).await, &CatalogError::NoSuchBucket);
    expect_error(world.catalog.usage(world.bucket).await, &CatalogError::NoSuchBucket);
    assert_eq!(neighbour.version_names().await, ["a 1*", "b marker*"]);
}

/// Listings are ordered and can resume anywhere.
pub async fn lists_buckets_and_keys(world: &World<'_>) {
    for name in ["zoo", "abc", "abd", "b.c"] {
        world.make_bucket(name, Versioning::Unversioned).await;
    }
    let list = async |prefix: &str, after: Option<&str>, limit| {
        let request = ListBuckets {
            tenant: world.tenant,
            prefix: prefix.to_owned(),
            after: after.map(str::to_owned),
            limit,
            with_owners: true,
            with_config: true,
        };
        let page = world.catalog.list_buckets(request).await.unwrap();
        (page.entries.iter().map(|bucket| bucket.record.name.to_string()).collect::<Vec<_>>().join(" "), page.is_truncated)
    };
    assert_eq!(list("", None, 10).await, ("abc abd b.c first zoo".to_owned(), false));
    assert_eq!(list("", None, 5).await, ("abc abd b.c first zoo".to_owned(), false));
    assert_eq!(list("", Some("abd"), 2).await, ("b.c first".to_owned(), true));
    assert_eq!(list("ab", Some("a"), 10).await, ("abc abd".to_owned(), false));
    assert_eq!(list("ab", Some("abc"), 10).await, ("abd".to_owned(), false));
    assert_eq!(list("c", None, 10).await, (String::new(), false));
    assert_eq!(list("ab", Some("zzz"), 10).await, (String::new(), false));

    let other = AccountId([1; 32]);
    let request = CreateAccount { id: other, tenant: world.tenant, name: "other".to_owned() };
    world.catalog.commits().create_account(request).await.unwrap();
    for (id, account) in [("K3", other), ("K1", world.account), ("K2", other)] {
        let request = CreateAccessKey { account, ..key_request(world, id) };
        world.catalog.commits().create_access_key(request).await.unwrap();
    }
    let keys = async |account, after: Option<&str>, limit| {
        let request = ListAccessKeys { of: cairn_catalog::KeysOf::from(account), after: after.map(str::to_owned), limit };
        let page = world.catalog.list_access_keys(request).await.unwrap();
        (page.entries.iter().map(|key| key.access_key_id.as_str()).collect::<Vec<_>>().join(" "), page.is_truncated)
    };
    assert_eq!(keys(None, None, 10).await, ("K1 K2 K3".to_owned(), false));
    assert_eq!(keys(None, Some("K1"), 1).await, ("K2".to_owned(), true));
    assert_eq!(keys(Some(other), None, 10).await, ("K2 K3".to_owned(), false));
    assert_eq!(keys(Some(other), Some("K2"), 10).await, ("K3".to_owned(), false));
    expect_error(world.catalog.commits().delete_account(other).await, &CatalogError::InUse("account"));
}

/// The epoch rises with every change that a cache must see, and with no other (R3).
pub async fn raises_the_epoch_when_settings_change(world: &World<'_>) {
    let catalog = &world.catalog;
    let mut last = catalog.settings_epoch().await.unwrap();
    let mut rose = async |expected: bool, what: &str| {
        let epoch = catalog.settings_epoch().await.unwrap();
        assert_eq!(epoch > last, expected, "{what}");
        last = epoch;
    };
    world.put("a", 1, "x").await;
    world.delete("a", None).await.unwrap();
    rose(false, "objects").await;
    catalog.commits().create_access_key(key_request(world, "K1")).await.unwrap();
    rose(true, "a new key").await;
    let update = UpdateAccessKey { enabled: Some(false), ..UpdateAccessKey::of("K1") };
    catalog.commits().update_access_key(update).await.unwrap();
    rose(true, "a key disabled").await;
    catalog.commits().delete_access_key(DeleteAccessKey::of("K1")).await.unwrap();
    rose(true, "a key revoked").await;
    let versioning = SetVersioning { bucket: world.bucket, versioning: Versioning::Enabled };
    let record = catalog.commits().set_versioning(versioning).await.unwrap();
    rose(true, "versioning").await;
    assert_eq!(catalog.commits().set_versioning(versioning).await.unwrap().revision, record.revision);
    rose(false, "the same versioning").await;
    let cors = BucketSetting::Config(KindChange::put(&CorsRecord { rules: vec![cors_rule()] }));
    catalog.commits().configure_bucket(ConfigureBucket { bucket: world.bucket, setting: cors }).await.unwrap();
    rose(true, "rules of CORS").await;
    world.make_bucket("another", Versioning::Unversioned).await;
    rose(true, "a bucket").await;
    catalog
        .commits()
        .delete_bucket(DeleteBucket { bucket: world.bucket, abort_uploads: true, period: std::time::Duration::ZERO })
        .await
        .unwrap();
    rose(true, "a bucket gone").await;
}

/// A bucket's tags; empty if it has none.
pub(super) async fn tags_of(world: &World<'_>, bucket: BucketId) -> CatalogResult<Tags> {
    let found = world.catalog.bucket(bucket).await?.ok_or(CatalogError::NoSuchBucket)?;
    Ok(found.config.get::<BucketTagsRecord>()?.cloned().unwrap_or_default().tags)
}

pub(super) fn put_tags(tags: &[(String, String)]) -> BucketSetting {
    BucketSetting::Config(KindChange::put(&BucketTagsRecord { tags: tags.to_vec() }))
}

pub(super) fn cors_rule() -> CorsRule {
    CorsRule {
        id: None,
        allowed_origins: vec!["https://a.example".to_owned()],
        allowed_methods: vec![CorsMethod::Get],
        allowed_headers: Vec::new(),
        expose_headers: Vec::new(),
        max_age_seconds: Some(5),
    }
}

/// Tags and CORS rules belong to one bucket and are deleted with it.
pub async fn keeps_settings_of_buckets(world: &World<'_>) {
    let catalog = &world.catalog;
    let set = |bucket, setting| catalog.commits().configure_bucket(ConfigureBucket { bucket, setting });
    let tags = vec![("team".to_owned(), "alps".to_owned())];
    let cors = CorsRecord { rules: vec![cors_rule()] };
    assert_eq!(tags_of(world, world.bucket).await, Ok(Vec::new()));
    let first = set(world.bucket, put_tags(&tags)).await.unwrap();
    let second = set(world.bucket, BucketSetting::Config(KindChange::put(&cors))).await.unwrap();
    assert!(second.revision > first.revision);
    let other = world.make_bucket("other", Versioning::Unversioned).await;
    let found = catalog.bucket(world.bucket).await.unwrap().unwrap();
    assert_eq!((&found.record, found.config.get()), (&second, Ok(Some(&cors))));
    assert_eq!(tags_of(world, world.bucket).await, Ok(tags.clone()));
    assert_eq!(catalog.bucket(other).await.unwrap().unwrap().config.get::<CorsRecord>(), Ok(None));
    assert_eq!(tags_of(world, other).await, Ok(Vec::new()));
    set(world.bucket, BucketSetting::Config(KindChange::delete::<CorsRecord>())).await.unwrap();
    assert_eq!(catalog.bucket(world.bucket).await.unwrap().unwrap().config.get::<CorsRecord>(), Ok(None));
    assert_eq!(tags_of(world, world.bucket).await, Ok(tags));
    // R4: settings that were derived from a read apply together, and only while the bucket is unchanged.
    let before = catalog.bucket(other).await.unwrap().unwrap();
    let quota = cairn_types::records::Quota { objects: Some(7), bytes: None };
    let derived = |last| {
        let settings = vec![BucketSetting::Config(KindChange::put(&BucketTagsRecord::default())), last];
        BucketSetting::AtRevision { revision: before.record.revision, settings }
    };
    assert!(matches!(set(other, derived(derived(BucketSetting::Quota(quota)))).await, Err(CatalogError::Refused(_))));
    assert_eq!(catalog.bucket(other).await.unwrap().as_ref(), Some(&before));
    assert_eq!(set(other, derived(BucketSetting::Quota(quota))).await.unwrap().quota, quota);
    expect_error(set(other, derived(BucketSetting::Quota(quota))).await, &CatalogError::PreconditionFailed);
    // A new bucket has a public access block that blocks nothing, and ownership controls. A deleted setting stays deleted.
    let of = async |bucket| {
        let record = catalog.bucket(bucket).await.unwrap().unwrap().record;
        (record.public_access_block, record.object_ownership)
    };
    assert_eq!(of(world.bucket).await, (Some(PublicAccessBlock::NONE), ObjectOwnership::BucketOwnerEnforced));
    let some = PublicAccessBlock { ignore_public_acls: false, ..PublicAccessBlock::ALL };
    set(world.bucket, BucketSetting::PublicAccessBlock(Some(some))).await.unwrap();
    set(world.bucket, BucketSetting::ObjectOwnership(ObjectOwnership::Undefined)).await.unwrap();
    assert_eq!(of(world.bucket).await, (Some(some), ObjectOwnership::Undefined));
    set(world.bucket, BucketSetting::PublicAccessBlock(None)).await.unwrap();
    set(world.bucket, BucketSetting::ObjectOwnership(ObjectOwnership::BucketOwnerPreferred)).await.unwrap();
    assert_eq!(of(world.bucket).await, (None, ObjectOwnership::BucketOwnerPreferred));
    assert_eq!(of(other).await, (Some(PublicAccessBlock::NONE), ObjectOwnership::BucketOwnerEnforced));
    // They are deleted with the bucket, or the row invariants would report them.
    set(other, BucketSetting::Config(KindChange::put(&cors))).await.unwrap();
    set(other, put_tags(&[("a".to_owned(), String::new())])).await.unwrap();
    catalog
        .commits()
        .delete_bucket(DeleteBucket { bucket: other, abort_uploads: true, period: std::time::Duration::ZERO })
        .await
        .unwrap();
    expect_error(tags_of(world, other).await, &CatalogError::NoSuchBucket);
    expect_error(set(other, BucketSetting::Config(KindChange::delete::<BucketTagsRecord>())).await, &CatalogError::NoSuchBucket);
}
