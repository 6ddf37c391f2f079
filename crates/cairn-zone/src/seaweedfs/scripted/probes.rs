//! Writes, reads and deletions after a cluster was rolled back or replaced (L7).

use super::super::core::{collection, incarnation_of};
use super::fake::VOLUME;
use super::*;

fn numbers(volumes: &[u32]) -> BTreeSet<u32> {
    volumes.iter().copied().collect()
}

pub fn expect_unavailable<T: std::fmt::Debug>(response: Result<T, ZoneError>) -> String {
    match response {
        Err(ZoneError::Offline(why) | ZoneError::VolumeUnavailable(why)) => why,
        other => panic!("expected an unavailable zone, got {other:?}"),
    }
}

#[tokio::test]
async fn an_assigned_volume_stays_verified_between_probes_until_it_loses_its_seal() {
    let (fake, _, zone) = start(short_timeouts()).await;
    let earlier = fake.snapshot()[&VOLUME].clone();
    write(&zone, 1).await.expect("writing");
    probe(&zone).await;
    zone.wait_for_next_probe(Settings::default().trust_age_max).await;
    fake.clear_log();
    write(&zone, 2).await.expect("writing");
    assert!(fake.logged("read-seal ").is_empty(), "the write waited for a verification");

    fake.change(|volume| *volume = earlier);
    let early_probe = tokio::time::timeout(Duration::from_secs(60), zone.wait_for_next_probe(Duration::MAX));
    early_probe.await.expect("the missing seal requests a probe");
    expect_no_write(&zone, 3).await;
}

#[tokio::test]
async fn a_late_verification_does_not_reopen_a_volume_that_was_declared_lost() {
    let (_fake, _, zone) = start(short_timeouts()).await;
    let assigned = zone.core.assignments.take(1).await.expect("a volume");
    let failures = zone.core.may_write(&assigned).await.expect("it is verified");
    zone.decommission(assigned.volume).await.expect("decommissioning");
    zone.core.trust.trust(assigned.volume, failures);
    expect_unavailable(zone.core.may_write(&assigned).await);
}

/// A volume is recorded before the first write to it is acknowledged. If it cannot be recorded, the write fails.
#[tokio::test]
async fn a_volume_is_recorded_before_its_first_write_is_acknowledged() {
    let fake = Arc::new(Fake::start().await);
    let record = SharedRecord::default();
    let zone = open_with(&fake, short_timeouts(), &record).await;
    let log = fake.clone();
    *record.0.saved.lock() =
        Some(Box::new(move |memory| log.note(&format!("saved {:?}", memory.volumes.keys().collect::<Vec<_>>()))));
    assign(&fake, &[&zone], 8);
    record.set_unavailable(Some("cut off"));
    expect_no_write(&zone, 1).await;
    assert!(fake.logged("put ").is_empty(), "nothing that could be confirmed");
    record.set_unavailable(None);
    write(&zone, 1).await.expect("writing");
    let log = fake.log();
    let at = |what: &str| log.iter().position(|line| line.starts_with(what)).unwrap_or_else(|| panic!("{what}: {log:?}"));
    assert!(at("seal 8,") < at("saved [3, 8]") && at("saved [3, 8]") < at("put 8,"), "{log:?}");
    // The next gateway to open the zone notices at once if the volume is missing.
    let mut volumes = fake.snapshot();
    volumes.get_mut(&8).expect("it").unlisted = true;
    fake.restore(volumes);
    let another = opened(&fake, short_timeouts(), &record).await.expect("opening");
    assert_eq!(probe(&another).await.missing, numbers(&[8]));
}

/// A server that returns with less data takes no write, even before the next probe. The cases: it failed a request here, its
/// volume was missing at the last probe, or this process has just started.
#[tokio::test]
async fn a_rolled_back_volume_takes_no_writes() {
    for way in 0..3 {
        let (fake, record, mut zone) = start(short_timeouts()).await;
        // A second volume keeps the cluster verified.
        assign(&fake, &[&zone], 8);
        write(&zone, 0).await.expect("writing");
        assign(&fake, &[&zone], VOLUME);
        write(&zone, 1).await.expect("writing");
        let earlier = fake.snapshot()[&VOLUME].clone();
        write(&zone, 2).await.expect("writing");
        probe(&zone).await;
        match way {
            0 => {}
            1 => {
                fake.change(|volume| volume.unlisted = true);
                probe(&zone).await;
            }
            _ => zone = opened(&fake, short_timeouts(), &record).await.expect("opening"),
        }
        fake.end_connections().await;
        fake.change(|volume| *volume = earlier);
        if way == 2 {
            // The new process's first probe verifies everything but this volume.
            assert_eq!(probe(&zone).await.quarantined_volumes, numbers(&[]));
        }
        fake.clear_log();
        expect_no_write(&zone, 3).await;
        assert!(fake.logged("put ").is_empty(), "way {way}: {:?}", fake.log());
        // One miss can be transient. Two are not.
        if way < 2 {
            assert_eq!(probe(&zone).await.quarantined_volumes, numbers(&[]));
        }
        assert_eq!(probe(&zone).await.quarantined_volumes, numbers(&[VOLUME]), "way {way}");
        expect_no_write(&zone, 3).await;
    }
}

/// After a server failure, this process checks its own writes since the latest seal. That detects a rollback to a point after the
/// seal.
#[tokio::test]
async fn loss_of_writes_since_the_seal_is_detected() {
    let (fake, record, zone) = start(short_timeouts()).await;
    let deleted = write(&zone, 1).await.expect("writing");
    let earlier = fake.snapshot();
    zone.delete(&[(deleted.locator, id(1))]).await.remove(0).expect("deleting");
    fake.end_connections().await;
    write(&zone, 2).await.expect("only a deleted chunk is missing");
    fake.end_connections().await;
    fake.restore(earlier);
    expect_no_write(&zone, 3).await;
    assert!(record.memory().volumes[&VOLUME].quarantine.is_some());
    // The volume has its latest seal. For a gateway that wrote nothing there, the quarantine alone stops the write.
    let another = open_with(&fake, short_timeouts(), &record).await;
    expect_no_write(&another, 3).await;
}

/// A server that fails between a write and its sync may restart without the chunk and then complete the sync.
#[tokio::test]
async fn a_chunk_is_rechecked_if_its_server_failed_during_the_write() {
    let (fake, _, zone) = start(Settings::default()).await;
    let earlier = fake.snapshot();
    let _ = fake.hold_syncs();
    let placed = {
        let mut writing = pin!(write(&zone, 1));
        pending_until(&mut writing, fake.sync_requested()).await;
        fake.end_http().await;
        fake.restore(earlier);
        fake.release_syncs();
        writing.await.expect("writing it once more")
    };
    assert_eq!(fake.logged("put ").len(), 2);
    assert!(zone.read(&placed.locator, id(1), 0, 4).await.is_ok());
}

/// A volume with an unchanged length but without its latest seal has also lost data.
#[tokio::test]
async fn the_seal_of_an_unchanged_volume_is_checked() {
    let (fake, _, zone) = start(short_timeouts()).await;
    write(&zone, 1).await.expect("writing");
    probe(&zone).await;
    fake.change(FakeVolume::lose_last);
    fake.clear_log();
    for _ in 0..2 {
        probe(&zone).await;
    }
    assert_eq!((zone.quarantined_volumes(), fake.logged("seal ").len()), (numbers(&[VOLUME]), 0));
}

/// Data loss quarantines one volume and affects neither the other volumes nor the incarnation. The volume serves reads, deletions
/// and listings, and takes no writes until it is released.
#[tokio::test]
async fn data_loss_quarantines_the_volume_and_not_the_zone() {
    let (fake, record, zone) = start(short_timeouts()).await;
    let first = write(&zone, 1).await.expect("writing");
    let earlier = fake.snapshot();
    let second = write(&zone, 2).await.expect("writing");
    probe(&zone).await;
    fake.end_connections().await;
    fake.restore(earlier);
    for _ in 0..2 {
        let probed = probe(&zone).await;
        assert_eq!((probed.unverified, probed.missing), (None, numbers(&[])));
    }
    assert_eq!(zone.quarantined_volumes(), numbers(&[VOLUME]));
    assert_eq!(super::super::volume_of(&first.locator), Some(VOLUME));
    assign(&fake, &[&zone], 8);
    let third = write(&zone, 3).await.expect("writing to another volume");
    assert_eq!(super::super::volume_of(&third.locator), Some(8));
    assert_eq!(third.incarnation, Incarnation(1), "the incarnation continues");
    assert_eq!(zone.read(&first.locator, id(1), 0, 4).await.expect("what it has"), Bytes::from_static(b"some"));
    assert!(matches!(zone.read(&second.locator, id(2), 0, 4).await, Err(ZoneError::NotFound)), "a lost chunk needs repair");
    let listed = zone.enumerate(SessionId(0), None, 10).await.expect("listing").found;
    assert_eq!(listed.iter().map(|found| found.id).collect::<Vec<_>>(), [id(1), id(3)]);
    zone.delete(&[(first.locator.clone(), id(1))]).await.remove(0).expect("deleting");
    // Another process sees the quarantine too.
    let another = open_with(&fake, short_timeouts(), &record).await;
    assert_eq!(another.quarantined_volumes(), numbers(&[VOLUME]));
    assign(&fake, &[&another], VOLUME);
    expect_no_write(&another, 4).await;
    // Release it through the `Zone` trait.
    let above: &dyn Zone = &zone;
    assert!(matches!(above.release_quarantine(8).await, Err(ZoneError::Refused(_))));
    above.release_quarantine(VOLUME).await.expect("what should be in it was looked through");
    probe(&another).await;
    assert_eq!(another.quarantined_volumes(), numbers(&[]));
    write(&another, 4).await.expect("writing to it again");
}

/// A volume that was rolled back and then vacuumed has a higher revision, but still lacks its seal.
#[tokio::test]
async fn a_vacuum_does_not_hide_data_loss() {
    let (fake, _, zone) = start(short_timeouts()).await;
    write(&zone, 1).await.expect("writing");
    let mut earlier = fake.snapshot();
    write(&zone, 2).await.expect("writing");
    probe(&zone).await;
    earlier.get_mut(&VOLUME).expect("it").vacuum();
    fake.end_connections().await;
    fake.restore(earlier);
    probe(&zone).await;
    assert_eq!(probe(&zone).await.quarantined_volumes, numbers(&[VOLUME]));
}

/// Vacuums that lose nothing cause no quarantine, even when the revision wraps after 65,535.
#[tokio::test]
async fn vacuums_cause_no_quarantine() {
    let (fake, _, zone) = start(short_timeouts()).await;
    let placed = write(&zone, 1).await.expect("writing");
    for revision in [1, 65_535, 0] {
        probe(&zone).await;
        fake.change(|volume| {
            volume.vacuum();
            volume.revision = revision;
        });
        let probed = probe(&zone).await;
        assert_eq!((probed.quarantined_volumes, probed.unknown.len()), (numbers(&[]), 0));
        write(&zone, 2).await.expect("writing on");
    }
    assert!(zone.read(&placed.locator, id(1), 0, 4).await.is_ok());
}

/// A read-only volume takes no seal, so its length at the same revision is the evidence.
#[tokio::test]
async fn a_shortened_read_only_volume_is_quarantined() {
    let (fake, record, zone) = start(short_timeouts()).await;
    let earlier = fake.snapshot();
    let placed = write(&zone, 1).await.expect("writing");
    fake.change(|volume| volume.read_only = true);
    probe(&zone).await;
    assert!(zone.read(&placed.locator, id(1), 0, 4).await.is_ok());
    let zone = opened(&fake, short_timeouts(), &record).await.expect("opening");
    fake.restore(earlier);
    assert_eq!(probe(&zone).await.quarantined_volumes, numbers(&[VOLUME]));
}

/// Another cluster at the same address takes no writes and is not trusted, whatever its volume numbers. The zone recovers when
/// its own cluster returns.
#[tokio::test]
async fn another_cluster_at_the_same_address_takes_nothing() {
    let (fake, record, zone) = start(short_timeouts()).await;
    let placed = write(&zone, 1).await.expect("writing");
    let mut own = fake.snapshot();
    // The other cluster creates volumes in our collection on request: with a known number, a new one, or both.
    for volumes in [&[VOLUME][..], &[9], &[VOLUME, 9]] {
        fake.end_connections().await;
        fake.restore(std::collections::BTreeMap::new());
        fake.clear_log();
        for volume in volumes {
            assign(&fake, &[&zone], *volume);
            expect_no_write(&zone, 2).await;
        }
        assert!(fake.logged("put ").is_empty(), "before any probe: {:?}", fake.log());
        expect_unavailable(zone.read(&placed.locator, id(1), 0, 4).await);
        expect_unavailable(zone.delete(&[(placed.locator.clone(), id(1))]).await.remove(0));
        for _ in 0..2 {
            let probed = probe(&zone).await;
            assert!(probed.unverified.is_some_and(|why| why.contains("none of its 1 recorded volumes")), "{volumes:?}");
            assert_eq!((probed.missing, probed.quarantined_volumes), (numbers(&[VOLUME]), numbers(&[])));
        }
        fake.clear_log();
        expect_no_write(&zone, 2).await;
        assert!(fake.logged("assign ").is_empty(), "no volume is requested any more");
        assert_eq!(record.memory().volumes.keys().collect::<Vec<_>>(), [&VOLUME]);
        fake.end_connections().await;
        fake.restore(own);
        assign(&fake, &[&zone], VOLUME);
        assert_eq!(probe(&zone).await.unverified, None);
        write(&zone, 2).await.expect("writing on");
        assert!(zone.read(&placed.locator, id(1), 0, 4).await.is_ok());
        own = fake.snapshot();
    }
}

/// A volume number is reused in our collection while the original's server is offline. The original counts as missing, not as
/// rolled back, and the new volume is not trusted.
#[tokio::test]
async fn a_reused_number_is_another_volume() {
    let (fake, _, zone) = start(short_timeouts()).await;
    let placed = write(&zone, 1).await.expect("writing");
    assign(&fake, &[&zone], 8);
    write(&zone, 2).await.expect("writing");
    let intact = fake.snapshot();
    fake.change(|volume| {
        let again = volume.again();
        *volume = again;
    });
    for _ in 0..3 {
        let probed = probe(&zone).await;
        assert_eq!((probed.unverified, probed.missing, probed.quarantined_volumes), (None, numbers(&[VOLUME]), numbers(&[])));
    }
    expect_unavailable(zone.read(&placed.locator, id(1), 0, 4).await);
    expect_unavailable(zone.delete(&[(placed.locator.clone(), id(1))]).await.remove(0));
    expect_unavailable(zone.enumerate(SessionId(0), None, 10).await);
    assign(&fake, &[&zone], VOLUME);
    expect_no_write(&zone, 3).await;
    fake.restore(intact);
    assert_eq!(probe(&zone).await.missing, numbers(&[]));
    assert!(zone.read(&placed.locator, id(1), 0, 4).await.is_ok());
    write(&zone, 3).await.expect("writing to it again");
}

/// After a vacuum fails in its last step, SeaweedFS closes the volume's files and reports it as empty without an error.
#[tokio::test]
async fn an_unloaded_volume_is_not_data_loss() {
    let (fake, _, zone) = start(short_timeouts()).await;
    let placed = write(&zone, 1).await.expect("writing");
    probe(&zone).await;
    fake.change(|volume| volume.closed = true);
    for _ in 0..3 {
        let probed = probe(&zone).await;
        assert!(probed.unverified.is_some(), "no volume can be checked");
        assert_eq!((probed.missing, probed.quarantined_volumes), (numbers(&[]), numbers(&[])));
    }
    expect_unavailable(zone.read(&placed.locator, id(1), 0, 4).await);
    expect_unavailable(zone.delete(&[(placed.locator.clone(), id(1))]).await.remove(0));
    fake.change(|volume| volume.closed = false);
    probe(&zone).await;
    write(&zone, 2).await.expect("writing on");
}

/// An erasure-coded volume serves reads, but "not found" and deletions are not trusted. A lookup in a collection with normal
/// volumes does not even return the shards.
#[tokio::test]
async fn an_erasure_coded_volume_is_read_only() {
    let (fake, record, zone) = start(short_timeouts()).await;
    let placed = write(&zone, 1).await.expect("writing");
    let gone = write(&zone, 2).await.expect("writing");
    zone.delete(&[(gone.locator.clone(), id(2))]).await.remove(0).expect("deleting");
    assign(&fake, &[&zone], 8);
    write(&zone, 3).await.expect("writing");
    fake.change(|volume| volume.erasure_coded = true);
    fake.clear_log();
    for fresh in [false, true] {
        let zone = if fresh { open_with(&fake, short_timeouts(), &record).await } else { zone.clone() };
        assert_eq!(zone.read(&placed.locator, id(1), 0, 4).await.expect("of shards"), Bytes::from_static(b"some"));
        let why = expect_unavailable(zone.read(&gone.locator, id(2), 0, 4).await);
        assert!(!fresh || why.contains("erasure-coded"), "{why}");
        let why = expect_unavailable(zone.delete(&[(placed.locator.clone(), id(1))]).await.remove(0));
        assert!(!fresh || why.contains("erasure-coded"), "{why}");
        let why = expect_unavailable(zone.enumerate(SessionId(0), None, 10).await);
        assert!(why.contains("erasure-coded"), "{why}");
        let probed = probe(&zone).await;
        assert!(probed.unknown[&VOLUME].contains("erasure-coded"));
        assert_eq!((probed.missing, probed.quarantined_volumes), (numbers(&[]), numbers(&[])));
        write(&zone, 4).await.expect("writing on");
    }
    assert!(fake.logged("delete ").is_empty(), "no deletion was sent to the shards");
    // The shards' servers go offline.
    fake.change(|volume| volume.unlisted = true);
    tokio::time::sleep(Duration::from_millis(1_100)).await;
    expect_unavailable(zone.delete(&[(placed.locator.clone(), id(1))]).await.remove(0));
}

/// Any volume number can be declared lost, whether it is recorded or not.
#[tokio::test]
async fn any_volume_number_can_be_declared_lost() {
    let (fake, record, zone) = start(short_timeouts()).await;
    let placed = write(&zone, 1).await.expect("writing");
    let address = NeedleAddress::decode(&placed.locator).expect("an address");
    let elsewhere = NeedleAddress { fid: Fid { volume: 77, ..address.fid }, ..address }.encode();
    let why = expect_unavailable(zone.read(&elsewhere, id(1), 0, 4).await);
    assert!(why.contains("77"), "{why}");
    expect_unavailable(zone.delete(&[(elsewhere.clone(), id(1))]).await.remove(0));
    zone.decommission(77).await.expect("decommissioning");
    assert!(matches!(zone.read(&elsewhere, id(1), 0, 4).await, Err(ZoneError::NotFound)));
    zone.delete(&[(elsewhere, id(1))]).await.remove(0).expect("let go");
    assign(&fake, &[&zone], 77);
    expect_no_write(&zone, 2).await;
    assert!(!record.memory().volumes.contains_key(&77));
    assign(&fake, &[&zone], 8);
    write(&zone, 2).await.expect("writing");
    zone.decommission(8).await.expect("decommissioning");
    probe(&zone).await;
    assign(&fake, &[&zone], 8);
    expect_no_write(&zone, 3).await;
}

/// A new leader knows no server yet. That is neither another cluster nor data loss.
#[tokio::test]
async fn a_master_without_servers_is_not_data_loss() {
    let (fake, _, zone) = start(short_timeouts()).await;
    write(&zone, 1).await.expect("writing");
    fake.hide_servers(true);
    let probed = probe(&zone).await;
    assert!(probed.unverified.is_some_and(|why| why.contains("knows no volume server")));
    fake.hide_servers(false);
    assert_eq!(probe(&zone).await.unverified, None);
    write(&zone, 2).await.expect("writing on");
}

/// A server does not sync a volume that it has copied, so the replica counts only after a sync.
#[tokio::test]
async fn a_volume_that_moved_is_synced_before_it_counts() {
    let (fake, record, zone) = start(short_timeouts()).await;
    write(&zone, 1).await.expect("writing");
    probe(&zone).await;
    fake.change(|volume| volume.read_only = true);
    fake.clear_log();
    probe(&zone).await;
    assert!(fake.logged("sync ").is_empty(), "it has not changed");
    fake.rename_server();
    fake.fail_syncs(1);
    let probed = probe(&zone).await;
    assert!(probed.unknown.contains_key(&VOLUME));
    let known = record.memory().volumes[&VOLUME].servers.clone();
    assert!(known.iter().all(|server| server.starts_with("127.")), "{known:?}");
    assert!(probe(&zone).await.unknown.is_empty());
    assert_eq!(fake.logged("sync "), ["3"]);
    assert!(record.memory().volumes[&VOLUME].servers.iter().all(|server| server.starts_with("localhost")));
}

/// Without successful probes, data loss would go unnoticed, so writes stop. Reads continue.
#[tokio::test]
async fn writes_stop_while_probes_fail() {
    let fake = Fake::start().await;
    let record = SharedRecord::default();
    let zone = opened(&fake, Settings { probe_age_max: TIMEOUT, ..short_timeouts() }, &record).await.expect("opening");
    let why = expect_unavailable(write(&zone, 1).await);
    assert!(why.contains("not been probed"), "{why}");
    probe(&zone).await;
    let placed = write(&zone, 1).await.expect("writing");
    record.set_unavailable(Some("cut off"));
    expect_unavailable(zone.probe(true).await);
    tokio::time::sleep(TIMEOUT).await;
    let why = expect_unavailable(write(&zone, 2).await);
    assert!(why.contains("no probe of the cluster has succeeded"), "{why}");
    assert!(zone.read(&placed.locator, id(1), 0, 4).await.is_ok());
    record.set_unavailable(None);
    probe(&zone).await;
    write(&zone, 2).await.expect("writing on");
    zone.close();
    assert!(expect_unavailable(write(&zone, 3).await).contains("was closed"));
}

/// A record that is older than the cluster came from a restored catalog (P5). The volumes have lost nothing, but take no writes.
#[tokio::test]
async fn a_restored_record_is_not_a_rolled_back_volume() {
    let (_fake, record, zone) = start(short_timeouts()).await;
    write(&zone, 8).await.expect("writing");
    probe(&zone).await;
    let earlier = record.copy();
    for counter in 0..5 {
        write(&zone, counter).await.expect("writing");
        probe(&zone).await;
    }
    record.restore(&earlier);
    for _ in 0..2 {
        let probed = probe(&zone).await;
        assert_eq!((probed.ahead, probed.quarantined_volumes), (numbers(&[VOLUME]), numbers(&[])));
    }
    expect_no_write(&zone, 9).await;
}

/// A corrupt record or one of an unknown format is no evidence of data loss in the cluster. The zone refuses to open.
#[tokio::test]
async fn an_unreadable_record_is_refused_with_a_reason() {
    let fake = Fake::start().await;
    let record = SharedRecord::default();
    drop(open_with(&fake, short_timeouts(), &record).await);
    let (_, stored) = record.head().expect("a record");
    let mut newer = record.memory();
    newer.format = 3;
    let newer = newer.encode().expect("a record");
    let mut flipped = stored.to_vec();
    flipped[20] ^= 1;
    for (bad, message) in [(newer, "another version of Cairn"), (flipped.into(), "corrupt")] {
        let unreadable = record.copy();
        assert_eq!(unreadable.save(record.revision(), bad, Vec::new()).await, Ok(true));
        let response = opened(&fake, short_timeouts(), &unreadable).await.map(drop);
        assert!(matches!(&response, Err(ZoneError::Refused(why)) if why.contains(message)), "{response:?}");
    }
    open_with(&fake, short_timeouts(), &record).await;
}

/// A zone does not start on a cluster that holds another zone of its store, whatever their collection prefixes.
#[tokio::test]
async fn a_zone_does_not_start_on_another_zones_cluster() {
    assert_eq!(
        incarnation_of(StoreId(1), &collection("else-where", StoreId(1), ZoneIndex(2), Incarnation(7))),
        Some((ZoneIndex(2), Incarnation(7)))
    );
    assert_eq!(incarnation_of(StoreId(2), &collection("cairn", StoreId(1), ZoneIndex(2), Incarnation(7))), None);
    let fake = Fake::start().await;
    let record = SharedRecord::default();
    fake.add_collection(&collection("another", StoreId(1), ZoneIndex(2), Incarnation(1)));
    let zone = opened(&fake, short_timeouts(), &record).await.expect("opening");
    let probed = probe(&zone).await;
    assert!(probed.unverified.is_some_and(|why| why.contains("zone number 3")));
    expect_no_write(&zone, 1).await;
    assert_eq!(record.revision(), 0, "nothing is recorded");
    let fake = Fake::start().await;
    let zone = open_with(&fake, short_timeouts(), &record).await;
    fake.add_collection(&collection("cairn", StoreId(1), ZoneIndex(0), Incarnation(2)));
    let probed = probe(&zone).await;
    assert!(probed.unverified.is_some_and(|why| why.contains("older than the cluster")));
}
