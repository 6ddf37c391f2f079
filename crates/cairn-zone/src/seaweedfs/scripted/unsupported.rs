//! Volume servers that Cairn does not support (traps 26 and 27). The `seaweedfs` suite runs a real server with a LevelDB index.

use super::fake::{ServerKind, VOLUME};
use super::*;

const KINDS: [(ServerKind, &str); 2] = [(ServerKind::LevelDb, "-index=memory"), (ServerKind::Rust, "Rust implementation")];

#[tokio::test]
async fn a_new_zone_refuses_an_unsupported_server_until_it_is_replaced() {
    for (kind, cause) in KINDS {
        let fake = Fake::start().await;
        fake.run_as(kind);
        let zone = opened(&fake, short_timeouts(), &SharedRecord::default()).await.expect("opening");
        let refusal = probe(&zone).await.unverified.expect("a refusal");
        assert!(refusal.contains(cause), "{refusal}");
        assert_eq!(zone.unsupported_servers(), [refusal]);
        let error = write(&zone, 1).await.expect_err("writing");
        assert!(error.to_string().contains(cause), "{error}");
        assert!(fake.logged("seal ").is_empty() && fake.logged("put ").is_empty(), "{:?}", fake.log());

        fake.run_as(ServerKind::Go);
        assert_eq!(probe(&zone).await.unverified, None);
        assert!(zone.unsupported_servers().is_empty());
        write(&zone, 1).await.expect("writing");
    }
}

#[tokio::test]
async fn a_zone_without_data_on_an_unsupported_server_adopts_no_volume_on_one() {
    for (kind, cause) in KINDS {
        let (fake, record, zone) = start(short_timeouts()).await;
        fake.run_as(kind);
        assign(&fake, &[&zone], 8);
        write(&zone, 1).await.expect_err("writing");
        assert!(zone.unsupported_servers().concat().contains(cause), "{:?}", zone.unsupported_servers());
        assert_eq!(record.memory().volumes.keys().copied().collect::<Vec<_>>(), [VOLUME]);
    }
}

/// Earlier releases accepted these servers, so an upgrade must not stop such a zone.
#[tokio::test]
async fn a_zone_with_data_on_an_unsupported_server_keeps_working_and_reports_it() {
    for (kind, cause) in KINDS {
        let fake = Fake::start().await;
        let record = SharedRecord::default();
        let placed = write(&open_with(&fake, Settings::default(), &record).await, 1).await.expect("writing");
        fake.run_as(kind);
        let zone = open_with(&fake, Settings::default(), &record).await;
        assert!(zone.unsupported_servers().concat().contains(cause), "{:?}", zone.unsupported_servers());
        assert_eq!(zone.read(&placed.locator, id(1), 0, 4).await.expect("reading"), &b"some"[..]);
        assign(&fake, &[&zone], 8);
        write(&zone, 2).await.expect("writing to a new volume");
        zone.delete(&[(placed.locator, id(1))]).await.remove(0).expect("deleting");
    }
}

#[tokio::test]
async fn an_additional_database_may_use_only_the_kind_of_server_that_the_first_one_uses() {
    let fake = Fake::start().await;
    let record = SharedRecord::default();
    open_with(&fake, Settings::default(), &record).await;
    fake.run_as(ServerKind::LevelDb);
    let cluster = Cluster::new(vec![fake.grpc.clone()]);
    let first = opened_on(cluster.clone(), StoreId(1), Settings::default(), &record).await.expect("opening");
    probe(&first).await;
    for (number, kind, is_refused) in [(8, ServerKind::LevelDb, false), (9, ServerKind::Rust, true)] {
        fake.run_as(kind);
        fake.assign(number);
        let added = opened_on(cluster.clone(), StoreId(number.into()), Settings::default(), &SharedRecord::default()).await;
        let refusal = added.expect("opening").probe(true).await.expect("a probe").unverified;
        assert_eq!(refusal.is_some(), is_refused, "{kind:?}: {refusal:?}");
    }
}

#[tokio::test]
async fn a_go_server_with_status_codes_is_not_taken_for_the_rust_server() {
    let fake = Fake::start().await;
    fake.run_as(ServerKind::GoWithStatusCodes);
    let zone = open_with(&fake, Settings::default(), &SharedRecord::default()).await;
    assert!(zone.unsupported_servers().is_empty());
}
