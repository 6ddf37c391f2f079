//! Tests that an audit reports good, missing, corrupt and orphaned copies, and tolerates concurrent changes.

use std::future::{Ready, ready};
use std::sync::Arc;
use std::time::Duration;

use cairn_types::{Incarnation, ZoneIndex};
use cairn_zone::Zone as _;

use super::drivers::Fixture;
use super::gateway::configuration;
use super::zone::Health;
use crate::catalog_port::{BlobCatalog, PortResult, SessionView};
use crate::jobs::audit::{Audit, AuditConfig, AuditFindings};
use crate::jobs::compact::{CompactionConfig, CompactionWorker};
use crate::jobs::repair::{RepairConfig, RepairWorker};

fn audit(fixture: &Fixture, config: AuditConfig) -> Audit {
    Audit::new(Arc::clone(&fixture.replicator), config)
}

/// A view of the sessions that closes none of them.
fn sessions(fixture: &Fixture) -> Ready<PortResult<SessionView>> {
    let tables = fixture.catalog.0.tables.lock();
    ready(Ok(SessionView { open: tables.open.keys().copied().collect(), newest: tables.newest, generation: 0 }))
}

async fn run(fixture: &Fixture, audit: &Audit) -> AuditFindings {
    audit.read_copies().await.unwrap();
    audit.list_zones().await.unwrap();
    audit.recheck(|| sessions(fixture)).await.unwrap();
    audit.findings()
}

/// Compacts each zone until no more work is ready.
async fn settle(worker: &CompactionWorker) {
    for zone in ZoneIndex::ALL {
        while worker.tick(zone).await.unwrap() {}
    }
}

fn words(findings: &AuditFindings) -> Vec<String> {
    findings.wrong.iter().map(|wrong| wrong.words.clone()).collect()
}

async fn filled(objects: u64) -> Fixture {
    let fixture = Fixture::new(configuration()).await;
    for object in 0..objects {
        fixture.put(object, 1_900).await.unwrap();
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    fixture
}

#[tokio::test(start_paused = true)]
async fn a_healthy_store_needs_no_recheck() {
    let fixture = filled(12).await;
    let [stored, ..] = fixture.stored();
    let began = tokio::time::Instant::now();
    let config = AuditConfig { bytes_per_second: 2_000, ..AuditConfig::default() };
    let found = run(&fixture, &audit(&fixture, config.clone())).await;
    assert!(found.is_whole() && found.wrong.is_empty(), "{found:?}");
    assert_eq!((found.blobs, found.chunks, found.without_copy), (12, stored as u64, 0));
    for zone in found.zones {
        assert_eq!((zone.good, zone.listed, zone.good_bytes), (stored as u64, Some(stored as u64), zone.listed_bytes));
        assert_eq!((zone.waiting, zone.left_over), (0, 0));
    }
    let bytes: u64 = found.zones.iter().map(|zone| zone.good_bytes).sum();
    let paced = Duration::from_secs(bytes / config.bytes_per_second - 2);
    assert!(bytes > 60_000 && began.elapsed() > paced, "{bytes} bytes in {:?}", began.elapsed());
    assert!(began.elapsed() < paced + config.settle, "no recheck was needed");
}

#[tokio::test(start_paused = true)]
async fn missing_corrupt_and_unreadable_copies_are_reported_per_zone() {
    let fixture = filled(4).await;
    let [first, second, third] = ZoneIndex::ALL;
    let [chunks, ..] = fixture.stored();
    // One zone has lost its data and has a new incarnation, another is corrupt, and repair is not running.
    fixture.catalog.retire(first, fixture.zones[first.get()].lose_data());
    fixture.corrupt_copies(second);
    let found = run(&fixture, &audit(&fixture, AuditConfig::default())).await;
    assert!(!found.is_whole());
    let of = |zone: ZoneIndex| (found.zones[zone.get()].good, found.zones[zone.get()].absent, found.zones[zone.get()].damaged);
    let chunks = chunks as u64;
    assert_eq!([of(first), of(second), of(third)], [(0, chunks, 0), (0, 0, chunks), (chunks, 0, 0)]);
    assert_eq!((found.without_copy, found.zones[second.get()].replaced), (0, 0));
    // The third zone goes offline, so no good copy is reachable.
    fixture.zones[third.get()].set_health(Health::Offline);
    let found = run(&fixture, &audit(&fixture, AuditConfig { attempts: 2, ..AuditConfig::default() })).await;
    assert_eq!((found.zones[third.get()].good, found.zones[third.get()].unread + found.zones[third.get()].absent), (0, chunks));
    assert_eq!((found.without_copy, found.zones[third.get()].listed), (chunks, None));
    assert!(words(&found).iter().any(|words| words.contains("NO GOOD COPY")), "{:?}", words(&found));
}

#[tokio::test(start_paused = true)]
async fn copies_repaired_during_the_audit_count_as_replaced() {
    let fixture = filled(4).await;
    let [chunks, ..] = fixture.stored();
    let second = ZoneIndex::ALL[1];
    fixture.corrupt_copies(second);
    let repair = RepairWorker::new(Arc::clone(&fixture.replicator), RepairConfig::default());
    let audit = audit(&fixture, AuditConfig::default());
    audit.read_copies().await.unwrap();
    while repair.tick().await.unwrap() {}
    audit.list_zones().await.unwrap();
    audit.recheck(|| sessions(&fixture)).await.unwrap();
    let found = audit.findings();
    assert!(found.is_whole(), "{found:?}");
    let zone = found.zones[second.get()];
    assert_eq!((zone.good, zone.damaged, zone.replaced), (chunks as u64, 0, chunks as u64));
}

#[tokio::test(start_paused = true)]
async fn unreferenced_copies_are_reported_only_after_their_session_closes() {
    let fixture = filled(3).await;
    let [referenced, ..] = fixture.stored();
    // Leaves the copies of a write that is never committed.
    drop(fixture.store(99, 1_900).await.unwrap());
    tokio::time::sleep(Duration::from_secs(1)).await;
    let left = fixture.stored().map(|stored| (stored - referenced) as u64);
    assert!(left.iter().any(|left| *left > 0), "{left:?}");
    let found = run(&fixture, &audit(&fixture, AuditConfig::default())).await;
    assert!(found.is_whole() && found.wrong.is_empty(), "{found:?}");
    assert_eq!(found.zones.map(|zone| (zone.waiting, zone.left_over)), left.map(|left| (left, 0)));

    let session = fixture.replicator.session().unwrap().id();
    fixture.catalog.close_session(session).await.unwrap();
    let found = run(&fixture, &audit(&fixture, AuditConfig::default())).await;
    assert!(found.is_whole(), "orphans use space but lose no data");
    assert_eq!(found.zones.map(|zone| (zone.waiting, zone.left_over)), left.map(|left| (0, left)));
    assert_eq!(found.wrong.len() as u64, left.iter().sum::<u64>(), "{:?}", words(&found));
    assert!(words(&found).iter().all(|words| words.contains("nothing refers to it")));
}

#[tokio::test(start_paused = true)]
async fn concurrent_changes_are_not_reported_as_problems() {
    let fixture = filled(10).await;
    fixture.zones.iter().for_each(super::zone::SimZone::become_sparse);
    let worker = CompactionWorker::new(Arc::clone(&fixture.replicator), CompactionConfig::default());
    // The rate is so low that all chunks are moved, and some objects are deleted, before most of a page is read.
    let audit = Arc::new(audit(&fixture, AuditConfig { bytes_per_second: 300, ..AuditConfig::default() }));
    let reading = {
        let audit = Arc::clone(&audit);
        tokio::spawn(async move { audit.read_copies().await })
    };
    tokio::time::sleep(Duration::from_secs(1)).await;
    settle(&worker).await;
    for object in 7..10 {
        fixture.catalog.delete(object).await.unwrap();
    }
    tokio::time::sleep(CompactionConfig::default().linger).await;
    settle(&worker).await;
    assert!(worker.progress().deleted > 0 && !reading.is_finished());
    reading.await.unwrap().unwrap();
    audit.list_zones().await.unwrap();
    assert!(audit.has_anomalies(), "the first check found no anomaly: nothing was tested");
    audit.recheck(|| sessions(&fixture)).await.unwrap();
    let found = audit.findings();
    assert!(found.is_whole() && found.wrong.is_empty(), "{found:?}");
    assert!(found.chunks >= 7, "{found:?}");

    // Recently moved copies await deletion. They are unreferenced, and their session may be closed.
    fixture.zones.iter().for_each(super::zone::SimZone::become_sparse);
    settle(&worker).await;
    let audit = self::audit(&fixture, AuditConfig::default());
    audit.list_zones().await.unwrap();
    assert!(audit.has_anomalies());
    tokio::time::sleep(CompactionConfig::default().linger).await;
    settle(&worker).await;
    audit.recheck(|| sessions(&fixture)).await.unwrap();
    assert_eq!(audit.findings().zones.map(|zone| zone.left_over + zone.waiting), [0; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_zone_with_a_new_incarnation_is_under_replicated() {
    let fixture = filled(2).await;
    let third = ZoneIndex::ALL[2];
    let incarnation = fixture.zones[third.get()].lose_data();
    assert_eq!(fixture.zones[third.get()].incarnation(), Some(incarnation));
    assert!(incarnation > Incarnation(1));
    let found = run(&fixture, &audit(&fixture, AuditConfig::default())).await;
    assert_eq!((found.zones[third.get()].good, found.zones[third.get()].listed), (0, Some(0)));
    assert!(!found.is_whole());
}
