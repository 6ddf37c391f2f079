//! R3: a setting that one gateway changes applies on all others within a second.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::{AccessKeyName, ConfirmedSettings, CreateAccessKey, DeleteAccessKey, KeySource};
use cairn_types::AccountId;
use cairn_types::records::Versioning;
use tokio::time::Instant;

use crate::common::{gateway, prepare};
use crate::server::server;

pub fn new_key(number: u64) -> CreateAccessKey {
    CreateAccessKey {
        access_key_id: format!("KEY{number}"),
        account: AccountId([7; 32]),
        sealed_secret: Bytes::from_static(b"sealed"),
        grants: Vec::new(),
        description: String::new(),
        expires: None,
        details: cairn_types::records::KeyDetails::default(),
        source: KeySource::Generated,
    }
}

/// A gateway serves from its cache for a second from the instant of a confirmation. So a confirmation that is dated after a
/// revocation must never carry an earlier epoch. If it were dated to the heartbeat's return or to the call, a revoked key would
/// work for longer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "suite: postgres"]
async fn a_revoked_key_is_revoked_everywhere_within_a_second() {
    let server = server();
    let settings = server.migrated("revocation").await;
    let one = gateway(settings.clone());
    let other = gateway(settings);
    prepare(&one, Versioning::Unversioned).await;
    let is_stopped = Arc::new(AtomicBool::new(false));
    let watching = {
        let other = other.clone();
        let is_stopped = is_stopped.clone();
        tokio::spawn(async move {
            let mut seen: Vec<(Instant, ConfirmedSettings)> = Vec::new();
            while !is_stopped.load(Ordering::SeqCst) {
                // The oldest confirmation that a caller can still use.
                let since = Instant::now().checked_sub(Duration::from_millis(750)).expect("a moment");
                let confirmed = other.confirm_settings(since).await.expect("a confirmation");
                assert!(confirmed.confirmed >= since, "the confirmation is older than requested");
                seen.push((Instant::now(), confirmed));
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            seen
        })
    };
    let mut revoked = Vec::new();
    for number in 0..12 {
        let name = one.commits().create_access_key(new_key(number)).await.expect("a key").access_key_id;
        tokio::time::sleep(Duration::from_millis(number * 37)).await;
        one.commits().delete_access_key(DeleteAccessKey::of(&name)).await.expect("a revocation");
        let acknowledged = Instant::now();
        let epoch = one.settings_epoch().await.expect("an epoch");
        revoked.push((acknowledged, epoch));
        // The gateway that made the change requests a confirmation from after it.
        let confirmed = one.confirm_settings(acknowledged).await.expect("a confirmation");
        assert!(confirmed.confirmed >= acknowledged && confirmed.epoch >= epoch, "{confirmed:?}");
        assert!(other.access_key(AccessKeyName { access_key_id: name }).await.expect("a response").is_none());
    }
    is_stopped.store(true, Ordering::SeqCst);
    let seen = watching.await.expect("the other gateway");
    let mut from_memory = 0;
    for (returned, confirmed) in &seen {
        for (acknowledged, epoch) in &revoked {
            assert!(
                confirmed.confirmed < *acknowledged || confirmed.epoch >= *epoch,
                "confirmed {:?} after a revocation, but with an earlier epoch",
                confirmed.confirmed.duration_since(*acknowledged)
            );
            from_memory += u64::from(confirmed.confirmed < *acknowledged && *returned > *acknowledged);
        }
    }
    // Otherwise the test did not exercise cached confirmations.
    assert!(from_memory > 0, "none of {} confirmations came from memory", seen.len());
}
