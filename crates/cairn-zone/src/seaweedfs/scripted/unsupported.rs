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

#[tokio::test]
async fn a_zone_with_data_on_an_unsupported_server_only_reads_until_it_is_converted() {
    for (kind, cause) in KINDS {
        let (fake, _, zone) = start(short_timeouts()).await;
        let placed = write(&zone, 1).await.expect("writing");
        fake.run_as(kind);
        let refusal = probe(&zone).await.unverified.expect("a refusal");
        assert!(refusal.contains(cause), "{refusal}");
        assert_eq!(zone.unsupported_servers(), [refusal]);
        assert_eq!(zone.disks(), [""; 0]);
        fake.clear_log();
        expect_no_write(&zone, 2).await;
        assert_eq!(fake.logged("put "), [""; 0]);
        assert_eq!(zone.read(&placed.locator, id(1), 0, 4).await.expect("reading"), &b"some"[..]);

        fake.run_as(ServerKind::Go);
        assert_eq!(probe(&zone).await.unverified, None);
        write(&zone, 2).await.expect("writing");
    }
}

#[tokio::test]
async fn a_server_that_restarts_as_an_unsupported_kind_gets_no_write_before_the_next_probe() {
    for (kind, cause) in KINDS {
        let (fake, _, zone) = start(short_timeouts()).await;
        write(&zone, 1).await.expect("writing");
        fake.run_as(kind);
        let assigned = zone.core.assignments.current().expect("an assignment");
        zone.core.record_failure(&assigned.servers[0]);
        fake.clear_log();
        expect_no_write(&zone, 2).await;
        assert_eq!(fake.logged("put "), [""; 0]);
        assert!(zone.unsupported_servers().concat().contains(cause), "{:?}", zone.unsupported_servers());
    }
}

#[tokio::test]
async fn a_go_server_with_status_codes_is_not_taken_for_the_rust_server() {
    let fake = Fake::start().await;
    fake.run_as(ServerKind::GoWithStatusCodes);
    let zone = open_with(&fake, Settings::default(), &SharedRecord::default()).await;
    assert!(zone.unsupported_servers().is_empty());
}
