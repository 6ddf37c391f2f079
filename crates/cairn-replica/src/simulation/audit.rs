//! Tests that an audit reports good, missing, corrupt and orphaned copies, and tolerates concurrent changes.

use std::sync::Arc;
use std::time::Duration;

use cairn_types::{Incarnation, ZoneIndex};
use cairn_zone::Zone as _;

use super::compaction::settle;
use super::drivers::Fixture;
use super::zone::Health;
use crate::jobs::audit::{Audit, AuditConfig, AuditFindings, Blobs, Listing};
use crate::jobs::compact::{self, CompactionConfig, OLD_COPIES_DELETED};
use crate::jobs::repair::{self, RepairConfig};

fn audit(fixture: &Fixture, config: AuditConfig) -> Audit {
    Audit::new(Arc::clone(&fixture.replicator), config)
}

async fn read_copies(fixture: &Fixture, audit: &Audit) {
    audit.read_copies(Blobs::all(&fixture.catalog.sessions())).await.unwrap();
}

/// Interrupts each listing after every page.
async fn list_zones(audit: &Audit) {
    for zone in ZoneIndex::ALL {
        let mut rest = Some(Listing::of(zone));
        while let Some(listing) = rest {
            rest = audit.list_zone(listing, tokio::time::Instant::now()).await.unwrap();
        }
    }
}

async fn recheck(audit: &Audit) {
    if audit.anomalies() > 0 {
        tokio::time::sleep(AuditConfig::default().settle).await;
        audit.recheck().await.unwrap();
    }
}

async fn run(fixture: &Fixture, audit: &Audit) -> AuditFindings {
    read_copies(fixture, audit).await;
    list_zones(audit).await;
    recheck(audit).await;
    audit.findings()
}

fn messages(findings: &AuditFindings) -> Vec<String> {
    findings.wrong.iter().map(|wrong| wrong.words.clone()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_healthy_store_needs_no_recheck() {
    let fixture = Fixture::filled(12, 1_900).await;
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
    let fixture = Fixture::filled(4, 1_900).await;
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
    assert!(messages(&found).iter().any(|message| message.contains("NO GOOD COPY")), "{:?}", messages(&found));
}

#[tokio::test(start_paused = true)]
async fn a_corrupt_copy_counts_as_corrupt_while_the_catalog_is_unavailable() {
    let fixture = Fixture::with_object(1_900).await;
    let second = ZoneIndex::ALL[1];
    let blob = fixture.blobs(1).await.remove(0);
    fixture.replicator.refresh_incarnations().await.unwrap();
    fixture.corrupt_copies(second);
    fixture.catalog.conditions.lock().is_down = true;
    // Without a recheck, the first result is final.
    let audit = audit(&fixture, AuditConfig { anomalies_max: 0, ..AuditConfig::default() });
    audit.read_copies_of(&blob, 0).await;
    let zone = audit.findings().zones[second.get()];
    assert_eq!((zone.damaged, zone.absent), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn copies_repaired_during_the_audit_count_as_replaced() {
    let fixture = Fixture::filled(4, 1_900).await;
    let [chunks, ..] = fixture.stored();
    let second = ZoneIndex::ALL[1];
    fixture.corrupt_copies(second);
    let repair = fixture.job(repair::job, RepairConfig::default());
    let audit = audit(&fixture, AuditConfig::default());
    read_copies(&fixture, &audit).await;
    while repair.tick().await.unwrap() {}
    list_zones(&audit).await;
    recheck(&audit).await;
    let found = audit.findings();
    assert!(found.is_whole(), "{found:?}");
    let zone = found.zones[second.get()];
    assert_eq!((zone.good, zone.damaged, zone.replaced), (chunks as u64, 0, chunks as u64));
}

#[tokio::test(start_paused = true)]
async fn unreferenced_copies_are_reported_only_after_their_session_closes() {
    let fixture = Fixture::filled(3, 1_900).await;
    let [referenced, ..] = fixture.stored();
    // Leaves the copies of a write that is never committed.
    drop(fixture.store(99, 1_900).await.unwrap());
    tokio::time::sleep(Duration::from_secs(1)).await;
    let left = fixture.stored().map(|stored| (stored - referenced) as u64);
    assert!(left.iter().any(|left| *left > 0), "{left:?}");
    let found = run(&fixture, &audit(&fixture, AuditConfig::default())).await;
    assert!(found.is_whole() && found.wrong.is_empty(), "{found:?}");
    assert_eq!(found.zones.map(|zone| (zone.waiting, zone.left_over)), left.map(|left| (left, 0)));

    let session = fixture.session();
    fixture.port.close_session(session).await.unwrap();
    let found = run(&fixture, &audit(&fixture, AuditConfig::default())).await;
    assert!(found.is_whole(), "orphans use space but lose no data");
    assert_eq!(found.zones.map(|zone| (zone.waiting, zone.left_over)), left.map(|left| (0, left)));
    assert_eq!(found.wrong.len() as u64, left.iter().sum::<u64>(), "{:?}", messages(&found));
    assert!(messages(&found).iter().all(|message| message.contains("nothing refers to it")));
}

#[tokio::test(start_paused = true)]
async fn concurrent_changes_are_not_reported_as_problems() {
    let fixture = Fixture::filled(10, 1_900).await;
    fixture.become_sparse();
    let worker = fixture.job(compact::job, CompactionConfig::default());
    // The rate is so low that all chunks are moved, and some objects are deleted, before most of a page is read.
    let audit = Arc::new(audit(&fixture, AuditConfig { bytes_per_second: 300, ..AuditConfig::default() }));
    let reading = {
        let audit = Arc::clone(&audit);
        let blobs = Blobs::all(&fixture.catalog.sessions());
        tokio::spawn(async move { audit.read_copies(blobs).await })
    };
    tokio::time::sleep(Duration::from_secs(1)).await;
    settle(&worker).await;
    for object in 7..10 {
        fixture.catalog.delete(object).await.unwrap();
    }
    tokio::time::sleep(CompactionConfig::default().linger).await;
    settle(&worker).await;
    assert!(worker.counts()[OLD_COPIES_DELETED] > 0 && !reading.is_finished());
    reading.await.unwrap().unwrap();
    list_zones(&audit).await;
    assert!(audit.anomalies() > 0, "the first check found no anomaly: nothing was tested");
    recheck(&audit).await;
    let found = audit.findings();
    assert!(found.is_whole() && found.wrong.is_empty(), "{found:?}");
    assert!(found.chunks >= 7, "{found:?}");

    // Recently moved copies await deletion. They are unreferenced, and their session may be closed.
    fixture.become_sparse();
    settle(&worker).await;
    let audit = self::audit(&fixture, AuditConfig::default());
    list_zones(&audit).await;
    assert!(audit.anomalies() > 0);
    tokio::time::sleep(CompactionConfig::default().linger).await;
    settle(&worker).await;
    recheck(&audit).await;
    assert_eq!(audit.findings().zones.map(|zone| zone.left_over + zone.waiting), [0; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_zone_with_a_new_incarnation_is_under_replicated() {
    let fixture = Fixture::filled(2, 1_900).await;
    let third = ZoneIndex::ALL[2];
    let incarnation = fixture.zones[third.get()].lose_data();
    assert_eq!(fixture.zones[third.get()].incarnation(), Some(incarnation));
    assert!(incarnation > Incarnation(1));
    let found = run(&fixture, &audit(&fixture, AuditConfig::default())).await;
    assert_eq!((found.zones[third.get()].good, found.zones[third.get()].listed), (0, Some(0)));
    assert!(!found.is_whole());
}

/// Clients may write faster than the audit reads.
#[tokio::test(start_paused = true)]
async fn blobs_of_later_sessions_are_not_read() {
    let fixture = Fixture::filled(12, 1_900).await;
    let audit = audit(&fixture, AuditConfig { bytes_per_second: 2_000, page: 5, ..AuditConfig::default() });
    let writing = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        fixture.replace_session().await;
        for object in 12..24 {
            fixture.put(object, 1_900).await.unwrap();
        }
    };
    futures::join!(read_copies(&fixture, &audit), writing);
    assert_eq!(audit.findings().blobs, 12);
}

#[tokio::test(start_paused = true)]
async fn a_long_listing_outlasts_many_short_outages() {
    let fixture = Fixture::filled(30, 1_900).await;
    let config = AuditConfig { attempts: 3, listed_page: 1, listed_pause: Duration::from_secs(1), ..AuditConfig::default() };
    let audit = audit(&fixture, config);
    let outages = async {
        for _ in 0..8 {
            for (health, seconds) in [(Health::Healthy, 3), (Health::Offline, 1)] {
                fixture.zones[0].set_health(health);
                tokio::time::sleep(Duration::from_secs(seconds)).await;
            }
        }
        fixture.zones[0].set_health(Health::Healthy);
    };
    futures::join!(list_zones(&audit), outages);
    assert_eq!(audit.findings().zones[0].listed, Some(30));
}

#[tokio::test(start_paused = true)]
async fn the_parts_of_a_range_add_up_to_the_whole() {
    let fixture = Fixture::filled(12, 1_900).await;
    fixture.corrupt_copies(ZoneIndex::ALL[1]);
    let whole = audit(&fixture, AuditConfig { page: 5, ..AuditConfig::default() });
    read_copies(&fixture, &whole).await;
    recheck(&whole).await;
    for (bytes, expected_parts) in [(1, 12), (5 * 3 * 1_900, 3), (u64::MAX, 1)] {
        let mut sum = AuditFindings::default();
        let mut parts = 0;
        let mut rest = Some(Blobs::all(&fixture.catalog.sessions()));
        while let Some(range) = rest {
            let part = whole.next_part();
            let split = whole.split(range, bytes).await.unwrap();
            part.read_copies(split.map_or(range, |(first, _)| first)).await.unwrap();
            recheck(&part).await;
            sum.add(&part.findings());
            parts += 1;
            rest = split.map(|(_, rest)| rest);
        }
        assert_eq!((sum, parts), (whole.findings(), expected_parts));
    }
}
