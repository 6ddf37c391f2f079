//! Tests of the catalog port, without faults and with production timeouts.

use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::Limits;
use cairn_testkit::catalog_conformance::replica;
use cairn_types::{BlobId, ChunkId, Incarnation, SessionId, ZoneIndex};

use super::catalog::SimCatalog;
use crate::catalog_port::{AddLocators, AddOutcome, BlobCatalog, BlobContent, ChunkRecord, ZoneSet};

fn open() -> (Arc<SimCatalog>, BlobCatalog) {
    let catalog = SimCatalog::with_limits(0, Limits { garbage_grace: Duration::from_secs(60), ..Limits::default() });
    let port = BlobCatalog {
        catalog: catalog.state.clone(),
        gateway: "gateway".to_owned(),
        session_silence_max: Duration::from_secs(30),
        lease_silence_max: Duration::from_secs(10),
        deadline: Duration::from_secs(10),
        volume_finder: None,
    };
    (catalog, port)
}

/// Commits an object of one chunk, with copies in these zones.
async fn put(catalog: &SimCatalog, session: SessionId, number: u64, zones: &[u8]) -> BlobId {
    let id = BlobId { session, counter: number };
    let replicas = [0, 1, 2].map(|zone| zones.contains(&zone).then(|| replica(1, &format!("{number}@{zone}"))));
    let chunks = vec![ChunkRecord { data_length: 10, replicas }];
    let content = BlobContent::replicated(cairn_types::frame::FrameKind::Crc32c, chunks);
    catalog.commit(session, number, &[(id, content)], |_| {}).await.unwrap();
    id
}

#[tokio::test(start_paused = true)]
async fn sessions_are_opened_kept_and_closed() {
    let (_, port) = open();
    let session = port.open_session().await.unwrap();
    assert!(port.heartbeat(session).await.unwrap());
    tokio::time::sleep(Duration::from_secs(29)).await;
    let view = port.close_dead_sessions().await.unwrap();
    assert_eq!((view.open_ids().collect::<Vec<_>>(), view.newest, view.generation), (vec![session], session, 0));
    tokio::time::sleep(Duration::from_secs(1)).await;
    let view = port.close_dead_sessions().await.unwrap();
    assert_eq!((view.open, view.newest, view.generation), (Vec::new(), session, 0));
    assert!(!port.heartbeat(session).await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_lease_is_held_until_it_expires_or_is_released() {
    let (_, port) = open();
    let one = port.open_session().await.unwrap();
    let other = port.open_session().await.unwrap();
    let lease = || "repair".to_owned();
    assert!(port.take_lease(lease(), one).await.unwrap() && !port.take_lease(lease(), other).await.unwrap());
    port.release_lease(lease(), other).await.unwrap();
    assert!(!port.take_lease(lease(), other).await.unwrap(), "only the holder can release a lease");
    port.release_lease(lease(), one).await.unwrap();
    assert!(port.take_lease(lease(), other).await.unwrap() && !port.take_lease(lease(), one).await.unwrap());
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert!(port.heartbeat(one).await.unwrap());
    assert!(port.take_lease(lease(), one).await.unwrap(), "the other session has timed out");
    port.close_session(one).await.unwrap();
    assert!(!port.take_lease(lease(), one).await.unwrap(), "a closed session holds no lease");
}

#[tokio::test(start_paused = true)]
async fn pages_resume_where_they_ended() {
    let (catalog, port) = open();
    let session = port.open_session().await.unwrap();
    for number in 0..20 {
        put(&catalog, session, number, if number % 2 == 0 { &[0, 1] } else { &[0, 2] }).await;
    }
    for (zones, expected) in [(ZoneSet::ALL, 20), ([ZoneIndex(2)].into_iter().collect(), 10)] {
        let mut from = None;
        let mut seen = Vec::new();
        loop {
            let page = port.incomplete(zones, from, 3).await.unwrap();
            seen.extend(page.blobs.iter().map(|blob| blob.id));
            from = page.next;
            if from.is_none() {
                break;
            }
        }
        seen.sort();
        seen.dedup();
        assert_eq!(seen.len(), expected);
    }
    // A long run of blobs pending deletion does not end a scan that resumes from the last blob it received.
    for number in 3..17 {
        catalog.delete(number).await.unwrap();
    }
    let mut after = None;
    let mut seen = Vec::new();
    loop {
        let page = port.blobs(after, 3).await.unwrap();
        seen.extend(page.blobs.iter().map(|blob| blob.id.counter));
        after = page.blobs.last().map(|blob| blob.id);
        if page.next.is_none() || after.is_none() {
            break;
        }
    }
    assert_eq!(seen, [0, 1, 2, 17, 18, 19]);

    assert!(
        port.deletions_due(ZoneIndex(1), None, 100, Duration::ZERO).await.unwrap().page.blobs.is_empty(),
        "the grace period has not passed"
    );
    tokio::time::sleep(Duration::from_secs(61)).await;
    let mut from = None;
    let mut due = Vec::new();
    loop {
        let page = port.deletions_due(ZoneIndex(1), from, 4, Duration::ZERO).await.unwrap().page;
        assert!(page.blobs.iter().all(|blob| blob.pending_deletion));
        due.extend(page.blobs.iter().map(|blob| blob.id));
        from = page.next;
        if from.is_none() {
            break;
        }
    }
    assert_eq!(due.len(), 14);
    tokio::time::sleep(Duration::from_secs(100)).await;
    let overdue = port.deletions_due(ZoneIndex(1), None, 100, Duration::ZERO).await.unwrap().overdue;
    assert!((101..110).contains(&overdue.as_secs()), "{overdue:?} after a grace period of a minute");
    port.confirm_deleted(ZoneIndex(1), due.clone(), Duration::ZERO).await.unwrap();
    assert!(port.deletions_due(ZoneIndex(1), None, 100, Duration::ZERO).await.unwrap().page.blobs.is_empty());
    assert_eq!(port.deletions_due(ZoneIndex(0), None, 100, Duration::ZERO).await.unwrap().page.blobs.len(), 14);
    assert!(port.blob(due[0]).await.unwrap().is_some_and(|blob| blob.pending_deletion), "two zones have yet to confirm");
}

#[tokio::test(start_paused = true)]
async fn a_closed_session_adds_nothing_and_loses_nothing() {
    let (catalog, port) = open();
    let session = port.open_session().await.unwrap();
    let blob = put(&catalog, session, 1, &[0, 1]).await;
    let add = |locator: &str| vec![AddLocators { blob, zone: ZoneIndex(2), replicas: vec![(0, replica(1, locator))] }];
    assert_eq!(port.add_locators(session, add("7")).await.unwrap(), [AddOutcome::Added]);
    port.close_session(session).await.unwrap();
    // The response to the first attempt was lost. After `Refused`, the caller would delete a referenced copy (B4).
    assert_eq!(port.add_locators(session, add("7")).await.unwrap(), [AddOutcome::Added]);
    assert_eq!(port.add_locators(session, add("8")).await.unwrap(), [AddOutcome::Refused]);
    let copies = vec![(ChunkId { blob, ordinal: 0 }, replica(1, "7")), (ChunkId { blob, ordinal: 0 }, replica(1, "8"))];
    assert_eq!(port.are_referenced(ZoneIndex(2), copies).await.unwrap(), [true, false]);
}

#[tokio::test(start_paused = true)]
async fn rebuilding_continues_until_every_cursor_is_gone() {
    let (catalog, port) = open();
    let session = port.open_session().await.unwrap();
    for number in 0..10 {
        put(&catalog, session, number, &[0, 1, 2]).await;
    }
    assert!(!port.advance_rebuilds(3).await.unwrap());
    catalog.retire(ZoneIndex(1), Incarnation(2));
    assert_eq!(port.incarnations().await.unwrap(), [Incarnation(1), Incarnation(2), Incarnation(1)]);
    let mut rounds = 1;
    while port.advance_rebuilds(3).await.unwrap() {
        rounds += 1;
    }
    assert!((4..=5).contains(&rounds), "{rounds}");
    assert_eq!(port.incomplete(ZoneSet::ALL, None, 100).await.unwrap().blobs.len(), 10);
}
