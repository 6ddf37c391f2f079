//! Zones that go offline, hang, corrupt data and return; clients that disconnect; processes that crash.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::common::{Body, End, KIB, MIB, World, new_bucket, quick, read, sample};
use cairn_store::api::{Author, ObjectStore, StoreError, WriteCondition};
use cairn_store::jobs::repair::COPIES_REPAIRED;
use cairn_store::test_support::Unchecked as _;
use cairn_testkit::faulty_zone::{Fault, Operation, Rule};
use cairn_types::TenantId;
use cairn_zone::ZoneError;
use futures::StreamExt;

fn offline() -> Fault {
    Fault::Error(ZoneError::Offline("test".to_owned()))
}

#[tokio::test(start_paused = true)]
async fn with_one_zone_offline_requests_succeed_and_the_zone_catches_up() {
    let world = World::new().await;
    let before = sample(3 * MIB, 1);
    world.put("before", &before).await.unwrap();
    for zone in 0..3 {
        world.zones[zone].go_offline("test");
        let bytes = sample(9 * MIB, zone as u64 + 10);
        world.put(&format!("during {zone}"), &bytes).await.unwrap();
        assert!(world.get(&format!("during {zone}")).await.unwrap() == bytes);
        assert!(world.get("before").await.unwrap() == before);
        world.put("gone", &bytes).await.unwrap();
        world.delete("gone", None).await;
        world.zones[zone].go_online();
    }
    world.settled(Duration::from_secs(3_600)).await;
    assert!(world.store.jobs().counts()[COPIES_REPAIRED] >= 6);
}

#[tokio::test(start_paused = true)]
async fn a_hung_zone_delays_requests_only_briefly() {
    let world = World::new().await;
    world.put("warm", &sample(MIB, 0)).await.unwrap();
    for zone in 0..3 {
        world.zones[zone].inject(Rule::on_all(Fault::Hang));
        let began = tokio::time::Instant::now();
        for round in 0..5 {
            let name = format!("{zone} {round}");
            world.put(&name, &sample(300 * KIB, round)).await.unwrap();
            assert!(world.get(&name).await.unwrap() == sample(300 * KIB, round));
        }
        assert!(began.elapsed() < Duration::from_secs(10), "{:?}", began.elapsed());
        world.zones[zone].heal();
        tokio::time::sleep(Duration::from_secs(120)).await;
    }
    world.settled(Duration::from_secs(7_200)).await;
}

#[tokio::test(start_paused = true)]
async fn flipped_bits_never_reach_a_client() {
    let world = World::new().await;
    let bytes = sample(10 * MIB, 1);
    world.put("key", &bytes).await.unwrap();
    world.zones[0].inject(Rule::on(Operation::Read, Fault::FlipBit));
    world.zones[1].inject(Rule::on(Operation::Read, Fault::FlipBit).chance(0.5));
    for _ in 0..5 {
        assert!(world.get("key").await.unwrap() == bytes);
    }
    assert!(world.store.counters().damage_found.load(Ordering::Relaxed) > 0);
    for zone in &world.zones {
        zone.inject(Rule::on(Operation::Read, Fault::FlipBit));
    }
    let opened = world.open("key").await.unwrap();
    let error = read(opened.content, 0..bytes.len() as u64).await.unwrap_err();
    assert!(matches!(error, StoreError::Corrupt(_)), "{error:?}");
}

#[tokio::test(start_paused = true)]
async fn lost_chunks_are_read_elsewhere_and_repaired() {
    let world = World::new().await;
    let bytes = sample(10 * MIB, 1);
    world.put("key", &bytes).await.unwrap();
    world.settled(Duration::from_secs(60)).await;
    let inner = world.zones[0].inner();
    let found = inner.enumerate(cairn_types::SessionId(0), None, 100).await.unwrap().found;
    let targets: Vec<_> = found.iter().map(|found| (found.locator.clone(), found.id)).collect();
    inner.delete(&targets).await;
    assert!(world.get("key").await.unwrap() == bytes);
    world.settled(Duration::from_secs(600)).await;
    assert_eq!(world.stored(0).await.len(), found.len());
}

#[tokio::test(start_paused = true)]
async fn without_two_zones_a_write_fails_in_bounded_time_and_leaves_nothing() {
    let world = World::new().await;
    world.put("key", &sample(10, 1)).await.unwrap();
    world.zones[0].go_offline("test");
    world.zones[1].go_offline("test");
    let began = tokio::time::Instant::now();
    let error = world.put("key", &sample(MIB, 2)).await.unwrap_err();
    assert!(matches!(error, StoreError::Unavailable(_)), "{error:?}");
    assert!(began.elapsed() <= Duration::from_secs(60), "{:?}", began.elapsed());
    assert!(!world.store.is_ready());
    assert_eq!(world.get("key").await.unwrap(), sample(10, 1));
    world.zones[0].go_online();
    world.put("key", &sample(MIB, 3)).await.unwrap();
    world.zones[1].go_online();
    assert!(world.get("key").await.unwrap() == sample(MIB, 3));
    world.settled(Duration::from_secs(7_200)).await;
}

#[tokio::test(start_paused = true)]
async fn a_read_waits_for_zones_that_come_back() {
    let world = World::new().await;
    let bytes = sample(20 * MIB, 1);
    world.put("key", &bytes).await.unwrap();
    let opened = world.open("key").await.unwrap();
    let cairn_store::api::ObjectContent::Chunks(reader) = opened.content else { panic!("not in chunks") };
    let mut stream = reader.read(0..bytes.len() as u64);
    let mut back = Vec::new();
    for _ in 0..20 {
        back.extend_from_slice(&stream.next().await.unwrap().unwrap());
    }
    for zone in &world.zones {
        zone.go_offline("test");
    }
    let zones = world.zones.clone();
    tokio::spawn(async move {
        tokio::time::sleep(Duration::from_secs(15)).await;
        zones[2].go_online();
    });
    while let Some(piece) = stream.next().await {
        back.extend_from_slice(&piece.unwrap());
    }
    assert!(back == bytes);
    // The wait is bounded.
    world.zones[2].go_offline("test");
    let began = tokio::time::Instant::now();
    let error = world.get("key").await.unwrap_err();
    assert!(matches!(error, StoreError::Unavailable(_)), "{error:?}");
    assert!((Duration::from_secs(20)..Duration::from_secs(90)).contains(&began.elapsed()), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn full_zones_refuse_and_recover() {
    let world = World::new().await;
    let full = || Fault::Error(ZoneError::Full("test".to_owned()));
    world.zones[0].inject(Rule::on(Operation::Write, full()));
    world.put("one full", &sample(MIB, 1)).await.unwrap();
    world.zones[1].inject(Rule::on(Operation::Write, full()));
    assert_eq!(world.put("two full", &sample(MIB, 2)).await.unwrap_err(), StoreError::OutOfSpace);
    assert!(world.get("one full").await.unwrap() == sample(MIB, 1));
    world.delete("one full", None).await;
    for zone in &world.zones {
        zone.heal();
    }
    world.put("two full", &sample(MIB, 2)).await.unwrap();
    world.settled(Duration::from_secs(7_200)).await;
}

#[tokio::test(start_paused = true)]
async fn requests_dropped_at_any_moment_leave_nothing() {
    let world = World::new().await;
    for zone in &world.zones {
        zone.inject(Rule::on(Operation::Write, Fault::Delay(Duration::from_millis(7))));
    }
    let mut committed = 0;
    for after_ms in 0..120_u64 {
        let name = format!("{after_ms}");
        let bytes = sample(2 * MIB + 100, after_ms);
        let mut body = Body::new(&bytes).delay(Duration::from_millis(1));
        let put = world.store.put_object(Author::TEST, world.put_request(&name), &mut body);
        let ended = tokio::time::timeout(Duration::from_millis(after_ms), put).await;
        match world.get(&name).await {
            Ok(back) => {
                committed += 1;
                assert!(back == bytes, "a partial body");
            }
            Err(error) => {
                assert_eq!(error, StoreError::NoSuchKey);
                assert!(ended.is_err(), "an acknowledged write is missing");
            }
        }
    }
    assert!((1..120).contains(&committed), "{committed} of 120 were committed");
    for zone in &world.zones {
        zone.heal();
    }
    world.settled(Duration::from_secs(7_200)).await;
    assert_eq!(world.store.status().write_memory, world.store.status().free_write_memory);
}

#[tokio::test(start_paused = true)]
async fn what_a_dead_process_left_is_collected() {
    let mut config = quick();
    config.request_timeout = Duration::from_secs(5);
    let mut world = World::with(config, crate::common::limits()).await;
    let kept = sample(9 * MIB, 1);
    world.put("kept", &kept).await.unwrap();
    for zone in &world.zones {
        zone.inject(Rule::on(Operation::Write, Fault::HangAfter).chance(0.5));
    }
    let unfinished = {
        let store = world.store.clone();
        let request = world.put_request("unfinished");
        tokio::spawn(async move {
            store.put_object(Author::TEST, request, &mut Body::new(&sample(40 * MIB, 2)).delay(Duration::from_millis(1))).await
        })
    };
    tokio::time::sleep(Duration::from_millis(700)).await;
    unfinished.abort();
    let _ = unfinished.await;
    world.restart();
    for zone in &world.zones {
        zone.heal();
    }
    assert!(world.get("kept").await.unwrap() == kept);
    assert_eq!(world.get("unfinished").await.unwrap_err(), StoreError::NoSuchKey);
    world.put("more", &sample(MIB, 3)).await.unwrap();
    world.settled(Duration::from_secs(7_200)).await;
    assert!(world.get("kept").await.unwrap() == kept);
}

#[tokio::test(start_paused = true)]
async fn an_orderly_stop_ends_writes_and_closes_the_session() {
    let mut world = World::new().await;
    world.put("key", &sample(MIB, 1)).await.unwrap();
    let session = world.store.status().session;
    assert!(session.is_some());
    world.store.stop(Duration::from_secs(5)).await;
    assert_eq!(world.store.status().session, None);
    assert!(world.catalog.sessions().await.unwrap().open.is_empty());
    let began = tokio::time::Instant::now();
    assert!(matches!(world.put("key", &sample(MIB, 2)).await, Err(StoreError::Unavailable(_))));
    assert!(began.elapsed() < Duration::from_secs(1));
    world.restart();
    assert!(world.get("key").await.unwrap() == sample(MIB, 1));
    world.put("key", &sample(MIB, 2)).await.unwrap();
    assert!(world.store.status().session > session);
}

#[tokio::test(start_paused = true)]
async fn a_session_that_the_catalog_has_closed_is_replaced() {
    let world = World::new().await;
    world.put("key", &sample(100, 1)).await.unwrap();
    let session = world.store.status().session.unwrap();
    world.catalog.close_session(session).await.unwrap();
    // A small body is still in memory and commits under the next session. A large one was stored under the closed one.
    world.put("key", &sample(100, 2)).await.unwrap();
    assert!(world.store.status().session.unwrap() > session);
    let next = world.store.status().session.unwrap();
    world.catalog.close_session(next).await.unwrap();
    assert!(matches!(world.put("key", &sample(MIB, 3)).await, Err(StoreError::Unavailable(_))));
    tokio::time::sleep(Duration::from_secs(5)).await;
    world.put("key", &sample(MIB, 4)).await.unwrap();
    world.settled(Duration::from_secs(7_200)).await;
}

#[tokio::test(start_paused = true)]
async fn sessions_are_replaced_from_time_to_time() {
    let world = World::new().await;
    world.put("warm", &sample(1, 0)).await.unwrap();
    let first = world.store.status().session.unwrap();
    let mut body = Body::new(&sample(MIB, 1)).delay(Duration::from_secs(100));
    // A slow client keeps its session until it finishes, even if the session is replaced meanwhile (S1).
    world.store.put_object(Author::TEST, world.put_request("slow"), &mut body).await.unwrap();
    assert!(world.store.status().session.unwrap() > first);
    assert!(world.get("slow").await.unwrap() == sample(MIB, 1));
    tokio::time::sleep(Duration::from_secs(10)).await;
    let open = world.catalog.sessions().await.unwrap().open;
    assert_eq!(open.len(), 1, "the replaced session is closed once it is unused");
}

#[tokio::test(start_paused = true)]
async fn a_straggler_is_folded_in() {
    let world = World::new().await;
    world.put("warm", &sample(MIB, 0)).await.unwrap();
    world.zones[2].inject(Rule::on(Operation::Write, Fault::Delay(Duration::from_millis(900))));
    world.put("key", &sample(MIB, 1)).await.unwrap();
    assert!(world.referenced().await.iter().any(|(_, zones)| *zones == 2));
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(world.referenced().await.iter().all(|(_, zones)| *zones == 3));
    assert_eq!(world.store.counters().stragglers_registered.load(Ordering::Relaxed), 1);
    assert_eq!(world.store.jobs().counts()[COPIES_REPAIRED], 0);
}

#[tokio::test(start_paused = true)]
async fn lost_responses_and_refused_commits_together_leave_nothing() {
    let world = World::new().await;
    for zone in &world.zones {
        zone.inject(Rule::on(Operation::Write, Fault::ErrorAfter(ZoneError::Offline("lost".to_owned()))).chance(0.2));
        zone.inject(Rule::on(Operation::Write, offline()).chance(0.1));
    }
    for round in 0..60 {
        let mut request = world.put_request(&format!("{}", round % 7));
        if round % 3 == 0 {
            request.condition = WriteCondition::Absent;
        }
        let end = if round % 5 == 0 { End::Wrong } else { End::Good };
        let _ = world.store.put_object(Author::TEST, request, &mut Body::new(&sample(MIB + round, round as u64)).ends(end)).await;
    }
    for zone in &world.zones {
        zone.heal();
    }
    world.settled(Duration::from_secs(7_200)).await;
}

/// A load balancer drops all connections of a gateway that is not ready. In clustered mode, slow zones therefore do not affect
/// readiness.
#[tokio::test(start_paused = true)]
async fn slow_zones_do_not_make_a_clustered_gateway_unready() {
    let world = World::new().await;
    world.put("warm", &sample(MIB, 0)).await.unwrap();
    for zone in [1, 2] {
        world.zones[zone].inject(Rule::on(Operation::Write, Fault::Hang));
    }
    for round in 0..4 {
        assert!(world.put("slow", &sample(MIB, round)).await.is_err());
    }
    assert!(!world.store.is_ready(), "in embedded mode, slow zones affect readiness");
    world.faults.is_shared.store(true, Ordering::Relaxed);
    assert!(world.store.is_ready());
}

/// Clients that wait for readiness send no writes, so the store must detect free space by itself.
#[tokio::test(start_paused = true)]
async fn a_store_is_ready_again_by_itself_once_its_zones_have_space() {
    let world = World::new().await;
    let full = || Fault::Error(ZoneError::Full("no space left".to_owned()));
    for zone in [1, 2] {
        world.zones[zone].inject(Rule::on(Operation::Write, full()));
    }
    for round in 0..4 {
        assert_eq!(world.put("large", &sample(MIB, round)).await.err(), Some(StoreError::OutOfSpace));
    }
    assert!(!world.store.is_ready());
    assert!(world.store.status().zones[1].is_full);
    tokio::time::sleep(Duration::from_secs(600)).await;
    assert!(!world.store.is_ready(), "there is no space yet");
    for zone in [1, 2] {
        world.zones[zone].heal();
    }
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(world.store.is_ready());
    assert!(!world.store.status().zones[1].is_full);
}

/// A client may recreate a bucket once its deletion is acknowledged. A gateway with a stale cache would then list and delete
/// objects in the trash.
#[tokio::test(start_paused = true)]
async fn every_gateway_sees_a_recreated_bucket_as_the_new_one() {
    let world = World::new().await;
    world.faults.is_shared.store(true, Ordering::Relaxed);
    let other = world.another_gateway();
    for is_trashed in [false, true] {
        let old = other.bucket(TenantId::DEFAULT, "bucket").await.unwrap().unwrap().id;
        if is_trashed {
            world.store.trash_bucket(Author::TEST, old).await.unwrap();
        } else {
            world.store.delete_bucket(Author::TEST, old).await.unwrap();
        }
        world.store.wait_for_cache_expiry().await;
        let new = world.store.create_bucket(Author::TEST, new_bucket("bucket", world.account)).await.unwrap().id;
        assert_eq!(other.bucket(TenantId::DEFAULT, "bucket").await.unwrap().unwrap().id, new, "trashed: {is_trashed}");
    }
}
