//! Named keys, and the rotation of the master key.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use cairn_catalog::state::Command;
use cairn_store::administration::{AdministrationError, Credentials};
use cairn_store::api::{Author, StoreError};
use cairn_store::encryption::{EncryptionMode, KeyRefusal, NewKey, WrappingKey};
use cairn_store::secrets::{KeyRing, MasterKey, SecretError};
use cairn_testkit::sim_environment::SimRandom;
use cairn_types::{TenantId, WallTime};

use crate::common::faulty_catalog::Fault;
use crate::common::{Body, World, sample};

fn kms(tenant: TenantId, name: &str) -> EncryptionMode {
    EncryptionMode::Kms { tenant, key: Some(name.to_owned()), context: None, bucket_key: false }
}

/// The key of every test store, and its successor.
fn master_keys() -> [MasterKey; 2] {
    [1, 2].map(|seed| MasterKey::generate(&SimRandom::new(seed)))
}

// C4, C6
#[tokio::test(start_paused = true)]
async fn a_named_key_keeps_its_versions_and_can_be_disabled_on_every_gateway() {
    let world = World::finalized().await;
    let bytes = sample(100, 1);
    let mode = kms(TenantId::DEFAULT, "app");
    world.faults.is_shared.store(true, Ordering::Relaxed);
    let store = &world.store;
    let other = world.another_gateway();
    let missing = StoreError::Key(KeyRefusal::NotFound("app".to_owned()));
    assert_eq!(NewKey::generate(mode.clone(), WrappingKey::Managed(&*other)).await.unwrap_err(), missing);
    store.create_named_key(Author::TEST, TenantId::DEFAULT, "app", WallTime(1)).await.unwrap();
    assert_eq!(
        store.create_named_key(Author::TEST, TenantId::DEFAULT, "app", WallTime(1)).await,
        Err(AdministrationError::exists("KMS key"))
    );
    assert_eq!(world.new_key(kms(TenantId(5), "app")).await.unwrap_err(), missing, "another tenant");

    // No time passes, so the other gateway's cache lacks the key and then its second version.
    for (name, versions) in [("first", 2), ("second", 3)] {
        world.put_encrypted(name, mode.clone(), Body::new(&bytes)).await.unwrap();
        assert_eq!(world.decrypt(&other, name, None).await.unwrap(), bytes);
        assert_eq!(store.rotate_named_key(Author::TEST, TenantId::DEFAULT, "app", WallTime(1)).await.unwrap().versions, versions);
    }
    store.enable_named_key(Author::TEST, TenantId::DEFAULT, "app", false).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    let disabled = StoreError::Key(KeyRefusal::Disabled("app".to_owned()));
    assert_eq!(world.decrypt(&other, "first", None).await.unwrap_err(), disabled);
    assert_eq!(world.new_key(mode).await.unwrap_err(), disabled);
    store.enable_named_key(Author::TEST, TenantId::DEFAULT, "app", true).await.unwrap();
    assert_eq!(world.get_encrypted("first").await.unwrap(), bytes);
}

// C4
#[tokio::test(start_paused = true)]
async fn a_key_whose_commit_has_an_unknown_outcome_encrypts_nothing() {
    let world = World::finalized().await;
    let bytes = sample(100, 1);
    for fault in [Fault::UnknownUndone, Fault::UnknownDone] {
        world.faults.on_commands(fault, 1, |command| matches!(command, Command::ChangeStoreSetting(_)));
        assert!(world.put_encrypted("object", EncryptionMode::Store, Body::new(&bytes)).await.is_err());
    }
    world.put_encrypted("object", EncryptionMode::Store, Body::new(&bytes)).await.unwrap();
    assert_eq!(world.decrypt(&world.another_gateway(), "object", None).await.unwrap(), bytes);
}

// C5
#[tokio::test(start_paused = true)]
async fn a_rotation_can_stop_at_any_commit() {
    let [old, new] = master_keys();
    let bytes = sample(100, 1);
    let both = KeyRing::with_former(old.clone(), vec![new.clone()]);
    let root = Credentials::existing("root", "a secret of root").unwrap();
    // The commits are: the current key, the store key, the named key and the root key.
    for (fault, commit) in
        [Fault::UnknownUndone, Fault::UnknownDone].into_iter().flat_map(|fault| (0..4).map(move |at| (fault, at)))
    {
        let mut world = World::finalized().await;
        world.store.create_named_key(Author::TEST, TenantId::DEFAULT, "app", WallTime(1)).await.unwrap();
        world.put_encrypted("s3", EncryptionMode::Store, Body::new(&bytes)).await.unwrap();
        world.put_encrypted("kms", kms(TenantId::DEFAULT, "app"), Body::new(&bytes)).await.unwrap();
        world.store.set_keys(both.clone());
        let seen = AtomicU32::new(0);
        world.faults.on_commands(fault, 1, move |command| {
            matches!(command, Command::ChangeStoreSetting(_) | Command::UpdateAccessKey(_))
                && seen.fetch_add(1, Ordering::Relaxed) == commit
        });
        assert!(world.store.rotate_master_key(Author::TEST, new.id()).await.is_err(), "{fault:?} {commit}");

        for ring in [both.clone(), KeyRing::new(new.clone())] {
            world.restart();
            world.store.set_keys(ring);
            world.store.select_master_key().await.unwrap();
            assert_eq!(world.get_encrypted("s3").await.unwrap(), bytes);
            assert_eq!(world.get_encrypted("kms").await.unwrap(), bytes);
            assert!(world.store.is_root_key(&root).await.unwrap());
            world.store.rotate_master_key(Author::TEST, new.id()).await.unwrap();
            let keys = world.store.master_keys().await.unwrap();
            assert_eq!((keys.current, keys.retired, keys.in_use.len()), (new.id(), vec![old.id()], 1));
            assert_eq!(keys.in_use[&new.id()].key_versions, 3, "the store key has one new version");
        }
        world.restart();
        assert_eq!(world.store.select_master_key().await, Err(SecretError::UnknownKey(new.id()).into()));
    }
}

// C5
#[tokio::test(start_paused = true)]
async fn every_gateway_encrypts_with_the_master_key_that_the_catalog_names() {
    let world = World::finalized().await;
    let [old, new] = master_keys();
    world.faults.is_shared.store(true, Ordering::Relaxed);
    let prepared = world.another_gateway();
    let unprepared = world.another_gateway();
    world.store.set_keys(KeyRing::with_former(new.clone(), vec![old.clone()]));
    assert_eq!(world.store.select_master_key().await.unwrap().current, old.id(), "the order of the keys is irrelevant");
    prepared.set_keys(KeyRing::with_former(old, vec![new.clone()]));
    world.store.rotate_master_key(Author::TEST, new.id()).await.unwrap();
    prepared.create_named_key(Author::TEST, TenantId::DEFAULT, "late", WallTime(1)).await.unwrap();
    assert_eq!(prepared.forget_master_key(new.id()).await, Err(AdministrationError::in_use("master key")));
    assert!(unprepared.create_named_key(Author::TEST, TenantId::DEFAULT, "lost", WallTime(1)).await.is_err());
    assert_eq!(world.store.master_keys().await.unwrap().in_use.into_keys().collect::<Vec<_>>(), [new.id()]);
}
