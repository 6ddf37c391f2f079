//! Keys, accounts and buckets: cached settings are never more than a second stale (R3), and secrets are encrypted (K1).

use std::sync::Arc;
use std::time::Duration;

use crate::common::faulty_catalog::Fault;
use crate::common::{World, limits, new_bucket, quick};
use cairn_catalog::{AccessKeyName, ChangeStoreSetting, DeleteAccessKey, DeleteBucket, UpdateAccessKey};
use cairn_store::StoreConfig;
use cairn_store::administration::{
    AccessKeyChange, AdministrationError, ConfiguredRootKey, Credentials, NewAccessKey, Resealed, RootKeyProblem, RootKeySource,
};
use cairn_store::api::{Author, ListBuckets, ObjectStore, StoreError};
use cairn_store::api::{SettingCondition, StoreSettings};
use cairn_store::entities::Refusal;
use cairn_store::secrets::{KeyRing, MasterKey, SecretError};
use cairn_store::test_support::Unchecked as _;
use cairn_testkit::catalog_conformance::upgrade::{Motto, put_motto};
use cairn_testkit::sim_environment::SimRandom;
use cairn_types::records::{Access, Grant, GrantScope, KeyDetails};
use cairn_types::{CatalogTime, StoreFormat, TenantId, WallTime};

fn key_of(world: &World) -> NewAccessKey {
    let grant = Grant { scope: GrantScope::Bucket(world.bucket.id), access: Access::Write };
    NewAccessKey {
        account: world.account,
        grants: vec![grant],
        expires: None,
        description: "a test".to_owned(),
        details: KeyDetails::default(),
    }
}

#[tokio::test(start_paused = true)]
async fn keys_have_their_grants_until_they_are_revoked() {
    let world = World::new().await;
    let store = &world.store;
    let made = store.create_access_key(Author::TEST, key_of(&world)).await.unwrap();
    assert_eq!((made.access_key_id.len(), made.secret.expose().len()), (20, 40));
    let key = store.access_key(&made.access_key_id).await.unwrap().unwrap();
    assert_eq!(key.secret.expose(), made.secret.expose());
    assert_eq!((key.tenant, key.account, &*key.account_name), (TenantId::DEFAULT, world.account, "root"));
    assert_eq!((key.grants[0].scope, key.grants[0].access), (GrantScope::Bucket(world.bucket.id), Access::Write));
    assert!(store.access_key("another").await.unwrap().is_none());
    let again = store.import_access_key(Author::TEST, key_of(&world), &made).await.unwrap_err();
    assert_eq!(again, AdministrationError::exists("access key"));

    let off = AccessKeyChange { enabled: Some(false), ..AccessKeyChange::default() };
    store.update_access_key(Author::TEST, &made.access_key_id, off).await.unwrap();
    assert!(store.access_key(&made.access_key_id).await.unwrap().is_none());
    let on = AccessKeyChange { enabled: Some(true), ..AccessKeyChange::default() };
    store.update_access_key(Author::TEST, &made.access_key_id, on).await.unwrap();
    assert!(store.access_key(&made.access_key_id).await.unwrap().is_some());
    store.revoke_access_key(Author::TEST, &made.access_key_id).await.unwrap();
    assert!(store.access_key(&made.access_key_id).await.unwrap().is_none());
    let again = store.revoke_access_key(Author::TEST, &made.access_key_id).await.unwrap_err();
    assert_eq!(again, AdministrationError::missing("access key"));
}

#[tokio::test(start_paused = true)]
async fn an_expiring_key_expires_in_memory_too() {
    let world = World::new().await;
    let mut key = key_of(&world);
    let now = world.catalog.time().await.unwrap();
    key.expires = Some(now.after(Duration::from_secs(10)));
    let made = world.store.create_access_key(Author::TEST, key).await.unwrap();
    for _ in 0..98 {
        assert!(world.store.access_key(&made.access_key_id).await.unwrap().is_some());
        tokio::time::sleep(Duration::from_millis(101)).await;
    }
    tokio::time::sleep(Duration::from_millis(150)).await;
    assert!(world.store.access_key(&made.access_key_id).await.unwrap().is_none());
}

#[tokio::test(start_paused = true)]
async fn a_change_by_another_gateway_is_seen_within_a_second() {
    let world = World::new().await;
    let made = world.store.create_access_key(Author::TEST, key_of(&world)).await.unwrap();
    let seen = |name: &'static str| world.store.bucket(TenantId::DEFAULT, name);
    assert!(world.store.access_key(&made.access_key_id).await.unwrap().is_some());
    assert!(seen("bucket").await.unwrap().is_some());
    // Bypasses this store, as another gateway would.
    let name = DeleteAccessKey::of(&made.access_key_id);
    world.catalog.commits().delete_access_key(name).await.unwrap();
    world
        .catalog
        .commits()
        .delete_bucket(DeleteBucket { bucket: world.bucket.id, abort_uploads: true, period: Duration::ZERO })
        .await
        .unwrap();
    tokio::time::sleep(Duration::from_millis(1_000)).await;
    assert!(world.store.access_key(&made.access_key_id).await.unwrap().is_none());
    assert!(seen("bucket").await.unwrap().is_none());
    assert!(seen("NOT A NAME").await.unwrap().is_none());
}

/// R3 holds for a store setting, for its cached absence, and for a bucket that is looked up by id.
#[tokio::test(start_paused = true)]
async fn store_settings_and_buckets_by_id_are_at_most_a_second_stale() {
    let world = World::new().await;
    let store = &world.store;
    world.catalog.raise_format(StoreFormat::CURRENT).await.unwrap();
    let motto = async || store.setting::<Motto>("a").await.unwrap().map(|motto| motto.0);
    let elsewhere = async |text| {
        let request = ChangeStoreSetting { name: "a".to_owned(), change: put_motto(text), condition: SettingCondition::None };
        world.catalog.commits().change_store_setting(request).await.unwrap();
    };
    assert_eq!(motto().await, None);
    assert_eq!(store.bucket_by_id(world.bucket.id).await.unwrap().unwrap().name, world.bucket.name);
    elsewhere("first").await;
    world
        .catalog
        .commits()
        .trash_bucket(cairn_catalog::TrashBucket { bucket: world.bucket.id, period: Duration::ZERO })
        .await
        .unwrap();
    assert_eq!(motto().await, None, "the absence is cached");
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(motto().await.as_deref(), Some("first"));
    assert_eq!(store.bucket_by_id(world.bucket.id).await.unwrap(), None);

    elsewhere("second").await;
    let lost = store.put_setting(Author::TEST, "a", &Motto("third".to_owned()), SettingCondition::Absent).await;
    assert_eq!((lost, motto().await.as_deref()), (Err(StoreError::PreconditionFailed), Some("second")));
    let listed = store.list_settings::<Motto>("", None, 10).await.unwrap().entries;
    assert_eq!(listed, [("a".to_owned(), Motto("second".to_owned()))]);
    store.delete_setting::<Motto>(Author::TEST, "a", SettingCondition::None).await.unwrap();
    assert_eq!(motto().await, None);
}

#[tokio::test(start_paused = true)]
async fn buckets_are_made_listed_and_removed() {
    let world = World::new().await;
    let make = |name: &str| world.store.create_bucket(Author::TEST, new_bucket(name, world.account));
    let made = make("another").await.unwrap();
    assert_eq!(make("another").await.unwrap_err(), StoreError::BucketExists { owner: world.account });
    assert_eq!(world.store.bucket(TenantId::DEFAULT, "another").await.unwrap(), Some(Arc::clone(&made)));
    assert_eq!(world.store.bucket(TenantId(9), "another").await.unwrap(), None);
    let request = ListBuckets {
        tenant: TenantId::DEFAULT,
        prefix: String::new(),
        after: None,
        limit: 10,
        with_owners: false,
        with_config: true,
    };
    let names: Vec<_> =
        world.store.list_buckets(request).await.unwrap().entries.iter().map(|bucket| bucket.name.to_string()).collect();
    assert_eq!(names, ["another", "bucket"]);
    world.store.delete_bucket(Author::TEST, made.id).await.unwrap();
    assert_eq!(world.store.bucket(TenantId::DEFAULT, "another").await.unwrap(), None);
    assert_eq!(world.store.delete_bucket(Author::TEST, made.id).await.unwrap_err(), StoreError::NoSuchBucket);
    world.put("key", &crate::common::sample(1, 1)).await.unwrap();
    assert_eq!(world.store.delete_bucket(Author::TEST, world.bucket.id).await.unwrap_err(), StoreError::BucketNotEmpty);
    // A reused name belongs to a different bucket.
    assert_ne!(make("another").await.unwrap().id, made.id);
}

/// K8.
#[tokio::test(start_paused = true)]
async fn the_root_key_takes_the_configured_secret_and_stays_disabled() {
    let world = World::new().await;
    let now = WallTime(0);
    let start = async |credentials: &Credentials| {
        let key = ConfiguredRootKey { credentials, source: RootKeySource::Variables, follows_older_release: false, now };
        world.store.configure_root_key(key).await
    };
    let root = Credentials::existing("root", "another secret").unwrap();
    start(&root).await.unwrap();
    let key = world.store.access_key("root").await.unwrap().unwrap();
    assert_eq!((key.secret.expose(), key.account), (&b"another secret"[..], world.account));
    assert_eq!((key.grants[0].scope, key.grants[0].access), (GrantScope::Store, Access::Administer));
    let epoch = world.catalog.settings_epoch().await.unwrap();
    start(&root).await.unwrap();
    assert_eq!(world.catalog.settings_epoch().await.unwrap(), epoch, "a repeated call changes nothing");
    let expired = UpdateAccessKey { expires: Some(Some(CatalogTime(0))), ..UpdateAccessKey::of("root") };
    let disabled = UpdateAccessKey { enabled: Some(false), ..UpdateAccessKey::of("root") };
    for (change, problem) in [(expired, RootKeyProblem::Expired), (disabled, RootKeyProblem::Disabled)] {
        world.catalog.commits().update_access_key(change).await.unwrap();
        start(&root).await.unwrap();
        assert_eq!(world.store.root_key_problem(&root, now).await.unwrap(), Some(problem));
    }

    let made = world.store.create_access_key(Author::TEST, key_of(&world)).await.unwrap();
    let taken = Credentials::existing(&made.access_key_id, "another secret").unwrap();
    assert!(matches!(start(&taken).await, Err(AdministrationError::Refused(Refusal::Invalid, _))));
    assert!(Credentials::existing("", "another secret").is_err());
    assert!(Credentials::existing("a b", "another secret").is_err());
    assert!(Credentials::existing("root", "short").is_err());
}

#[tokio::test(start_paused = true)]
async fn secrets_are_encrypted_and_re_encrypted_under_a_new_master_key() {
    let world = World::new().await;
    let mut made = Vec::new();
    for _ in 0..300 {
        made.push(world.store.create_access_key(Author::TEST, key_of(&world)).await.unwrap());
    }
    let raw = |id: &str| {
        let name = AccessKeyName { access_key_id: id.to_owned() };
        async { world.catalog.access_key(name).await.unwrap().unwrap().record.sealed_secret }
    };
    for key in &made {
        let sealed = raw(&key.access_key_id).await;
        assert!(!sealed.windows(8).any(|part| part == &key.secret.expose()[..8]));
    }
    assert!(!format!("{:?}", made[0]).contains(std::str::from_utf8(made[0].secret.expose()).unwrap()));

    let old = MasterKey::generate(&SimRandom::new(1));
    let new = MasterKey::generate(&SimRandom::new(2));
    assert_eq!(world.store.master_key_id(), old.id());
    world.store.set_keys(KeyRing::with_former(new.clone(), vec![old]));
    assert_eq!(world.store.reseal_access_keys().await.unwrap(), Resealed { resealed: 301, current: 0 });
    assert_eq!(world.store.reseal_access_keys().await.unwrap(), Resealed { resealed: 0, current: 301 });
    world.store.set_keys(KeyRing::new(new));
    for key in &made {
        let found = world.store.access_key(&key.access_key_id).await.unwrap().unwrap();
        assert_eq!(found.secret.expose(), key.secret.expose());
    }
    // Without the master key, no secret decrypts and no request is authenticated.
    let other = MasterKey::generate(&SimRandom::new(3));
    world.store.set_keys(KeyRing::new(other));
    assert!(matches!(world.store.access_key("root").await, Err(StoreError::Internal(_))));
    assert!(matches!(world.store.reseal_access_keys().await, Err(AdministrationError::Secret(SecretError::UnknownKey(_)))));
}

#[tokio::test(start_paused = true)]
async fn tenants_and_accounts_are_administered() {
    let world = World::new().await;
    let store = &world.store;
    let tenant = store.create_tenant(Author::TEST, "team-a".parse().unwrap(), Some("uid".to_owned())).await.unwrap();
    assert_ne!(tenant.id, TenantId::DEFAULT);
    let again = store.create_tenant(Author::TEST, "team-a".parse().unwrap(), None).await.unwrap_err();
    assert_eq!(again, AdministrationError::exists("tenant"));
    assert_eq!(store.tenant_by_name("team-a").await.unwrap().unwrap(), tenant);
    let account = store.create_account(Author::TEST, tenant.id, "alice").await.unwrap();
    assert_eq!(store.delete_tenant(Author::TEST, tenant.id).await.unwrap_err(), AdministrationError::in_use("tenant"));
    let key = NewAccessKey {
        account: account.id,
        grants: Vec::new(),
        expires: None,
        description: String::new(),
        details: KeyDetails::default(),
    };
    let made = store.create_access_key(Author::TEST, key).await.unwrap();
    assert_eq!(store.access_key(&made.access_key_id).await.unwrap().unwrap().tenant, tenant.id);
    let listed = store.list_access_keys(Some(account.id).into(), None, 10).await.unwrap();
    assert_eq!(listed.entries.len(), 1);
    assert_eq!(store.delete_account(Author::TEST, account.id).await.unwrap_err(), AdministrationError::in_use("account"));
    store.revoke_access_key(Author::TEST, &made.access_key_id).await.unwrap();
    store.delete_account(Author::TEST, account.id).await.unwrap();
    store.delete_tenant(Author::TEST, tenant.id).await.unwrap();
    assert_eq!(store.list_tenants(None, 10).await.unwrap().entries.len(), 1);
    assert_eq!(store.usage(world.bucket.id).await.unwrap().objects, 0);
}

/// R3: requests queue for one confirmation. During an outage each must fail by its own deadline, not by the sum of those before
/// it.
#[tokio::test(start_paused = true)]
async fn queued_requests_fail_within_one_timeout_while_the_catalog_is_offline() {
    let world = World::new().await;
    world.faults.on_all(crate::common::faulty_catalog::Fault::Offline);
    tokio::time::sleep(Duration::from_secs(2)).await;
    let began = tokio::time::Instant::now();
    let results = futures::future::join_all((0..10).map(|_| world.store.access_key("root"))).await;
    assert!(results.iter().all(|result| matches!(result, Err(StoreError::Unavailable(_)))), "{results:?}");
    assert!(began.elapsed() <= world.config.request_timeout + Duration::from_secs(1), "{:?}", began.elapsed());
}

/// A gateway counts the keys under each master key before it serves.
#[tokio::test(start_paused = true)]
async fn each_page_of_keys_has_its_own_deadline_at_startup() {
    let world = World::with(StoreConfig { request_timeout: Duration::from_millis(250), ..quick() }, limits()).await;
    for _ in 0..600 {
        world.store.create_access_key(Author::TEST, key_of(&world)).await.unwrap();
    }
    world.faults.on_queries(Fault::Late);
    let keys = world.store.select_master_key().await.unwrap();
    assert_eq!(keys.in_use[&keys.current].access_keys, 601);
}

#[tokio::test(start_paused = true)]
async fn a_tenants_keys_are_listed_without_those_of_other_tenants() {
    let world = World::new().await;
    let store = &world.store;
    let mut tenants = Vec::new();
    for name in ["one", "other"] {
        let tenant = store.create_tenant(Author::TEST, name.parse().unwrap(), None).await.unwrap().id;
        let mut ids = Vec::new();
        for name in ["first", "second", "third"] {
            let account = store.create_account(Author::TEST, tenant, name).await.unwrap().id;
            for _ in 0..4 {
                let key = NewAccessKey { account, grants: Vec::new(), ..key_of(&world) };
                ids.push(store.create_access_key(Author::TEST, key).await.unwrap().access_key_id.clone());
            }
        }
        ids.sort();
        tenants.push((tenant, ids));
    }
    for (tenant, ids) in &tenants {
        for limit in [1, 5, 12] {
            let mut after = None;
            for expected in ids.chunks(limit as usize) {
                let page = store.list_access_keys(cairn_catalog::KeysOf::Tenant(*tenant), after, limit).await.unwrap();
                assert_eq!(page.entries.iter().map(|key| key.access_key_id.as_str()).collect::<Vec<_>>(), expected);
                assert_eq!(page.is_truncated, expected.last() != ids.last());
                after = expected.last().cloned();
            }
        }
    }
    for number in 0..30 {
        store.create_account(Author::TEST, tenants[0].0, &format!("account-{number}")).await.unwrap();
    }
    let page = store.list_access_keys(cairn_catalog::KeysOf::Tenant(tenants[0].0), None, 100).await.unwrap();
    assert_eq!(page.map(|key| key.access_key_id).entries, tenants[0].1);
}
