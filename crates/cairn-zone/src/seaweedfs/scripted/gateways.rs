//! Several gateways that share one cluster and one cluster record.

use super::fake::VOLUME;
use super::*;

/// Gateways that probe and write concurrently agree on one seal per volume, keep every adopted volume, and quarantine none.
#[tokio::test]
async fn concurrent_probes_agree() {
    let fake = Fake::start().await;
    let record = SharedRecord::default();
    let settings = || Settings { trust_age_max: Duration::ZERO, ..Settings::default() };
    // They also start the incarnation concurrently.
    let opening = join_all((0..3).map(|_| async { opened(&fake, settings(), &record).await.expect("opening") })).await;
    join_all(opening.iter().map(async |zone| {
        for _ in 0..20 {
            if zone.probe(true).await.is_ok_and(|probed| probed.unverified.is_none()) {
                return;
            }
        }
        panic!("the incarnation does not start");
    }))
    .await;
    let mut placed = Vec::new();
    for round in 0..12_u64 {
        let zones: Vec<&SeaweedZone> = opening.iter().collect();
        assign(&fake, &zones, VOLUME + round as u32 % 4);
        let probing = join_all(opening.iter().map(|zone| zone.probe(true)));
        let writing = join_all(opening.iter().zip(0_u64..).map(|(zone, number)| write(zone, round * 10 + number)));
        let (probed, written) = futures::join!(probing, writing);
        for probed in probed {
            let probed = probed.expect("a probe");
            assert_eq!((probed.unverified, probed.quarantined_volumes.len(), probed.ahead.len()), (None, 0, 0));
        }
        for (response, number) in written.into_iter().zip(0_u64..) {
            placed.push((id(round * 10 + number), response.expect("writing").locator));
        }
    }
    let volumes: Vec<u32> = record.memory().volumes.keys().copied().collect();
    assert_eq!(volumes, (VOLUME..VOLUME + 4).collect::<Vec<_>>());
    for (id, locator) in placed {
        assert_eq!(opening[0].read(&locator, id, 0, 4).await.expect("it is there"), Bytes::from_static(b"some"));
    }
    assert!(record.revision() > 12, "they did change it");
}

/// Of two concurrent seals, the second is not recorded. The volume was rolled back between them, and the next probe detects that.
#[tokio::test]
async fn a_concurrent_seal_does_not_hide_data_loss() {
    let fake = Fake::start().await;
    let record = SharedRecord::default();
    let first = open_with(&fake, short_timeouts(), &record).await;
    let second = open_with(&fake, short_timeouts(), &record).await;
    write(&first, 1).await.expect("writing");
    let earlier = fake.snapshot();
    let gate = fake.hold_listing();
    let mut late = pin!(second.probe(true));
    pending_until(&mut late, fake.listing_requested()).await;
    // The late probe has loaded the record and done nothing else yet.
    write(&first, 2).await.expect("writing");
    probe(&first).await;
    let seal = record.memory().volumes[&VOLUME].seal;
    fake.restore(earlier);
    gate.add_permits(1);
    late.await.expect("a probe");
    assert_eq!(record.memory().volumes[&VOLUME].seal, seal, "the one of the first");
    assert_eq!(fake.logged("unseal ").len(), 1, "its own is deleted again");
    for _ in 0..2 {
        probe(&second).await;
    }
    assert_eq!(second.quarantined_volumes(), BTreeSet::from([VOLUME]));
}

/// A volume is rolled back during a probe, between the check of the old seal and the write of the new one.
#[tokio::test]
async fn the_old_seal_is_checked_after_writing_the_new_one() {
    let (fake, _, zone) = start(short_timeouts()).await;
    let earlier = fake.snapshot();
    write(&zone, 1).await.expect("writing");
    probe(&zone).await;
    write(&zone, 2).await.expect("writing");
    fake.clear_log();
    let _ = fake.hold_syncs();
    {
        let mut probing = pin!(zone.probe(true));
        pending_until(&mut probing, fake.sync_requested()).await;
        fake.restore(earlier);
        fake.release_syncs();
        probing.await.expect("a probe");
    }
    assert_eq!(fake.logged("seal ").len(), 1);
    probe(&zone).await;
    assert_eq!(zone.quarantined_volumes(), BTreeSet::from([VOLUME]));
}

/// A release applies to the quarantine reason that it started with. A newer reason stays.
#[tokio::test]
async fn a_release_does_not_clear_a_newer_quarantine() {
    let (fake, record, zone) = start(short_timeouts()).await;
    write(&zone, 1).await.expect("writing");
    let change = |why: &str| {
        let quarantine = |memory: &mut ClusterRecord| memory.volumes.edit(VOLUME).expect("it").quarantine = Some(why.to_owned());
        at_once(record.cache().update(quarantine)).expect("saving");
    };
    change("first");
    fake.clear_log();
    let _ = fake.hold_syncs();
    {
        let mut releasing = pin!(zone.release_quarantine(VOLUME));
        pending_until(&mut releasing, fake.sync_requested()).await;
        change("second");
        fake.release_syncs();
        assert!(matches!(releasing.await, Err(ZoneError::Offline(_))));
    }
    assert_eq!(record.memory().volumes[&VOLUME].quarantine.as_deref(), Some("second"));
    zone.release_quarantine(VOLUME).await.expect("this time");
    assert_eq!(record.memory().volumes[&VOLUME].quarantine, None);
}

/// A probe that started before a release does not quarantine the volume again.
#[tokio::test]
async fn an_earlier_probe_does_not_undo_a_release() {
    let (fake, record, zone) = start(short_timeouts()).await;
    // A second volume keeps the cluster verified.
    assign(&fake, &[&zone], 8);
    write(&zone, 0).await.expect("writing");
    assign(&fake, &[&zone], VOLUME);
    write(&zone, 1).await.expect("writing");
    let earlier = fake.snapshot()[&VOLUME].clone();
    write(&zone, 2).await.expect("writing");
    probe(&zone).await;
    fake.change(|volume| *volume = earlier);
    for _ in 0..2 {
        probe(&zone).await;
    }
    assert_eq!(zone.quarantined_volumes(), BTreeSet::from([VOLUME]));
    let gate = fake.hold_listing();
    {
        let mut probing = pin!(zone.probe(true));
        pending_until(&mut probing, fake.listing_requested()).await;
        zone.release_quarantine(VOLUME).await.expect("a release");
        gate.add_permits(1);
        probing.await.expect("a probe");
    }
    assert_eq!(record.memory().volumes[&VOLUME].quarantine, None);
    assert_eq!(probe(&zone).await.quarantined_volumes, BTreeSet::new());
}

/// Two gateways that start an incarnation together, but reach different clusters, start it on only one of them.
#[tokio::test]
async fn an_incarnation_starts_on_one_cluster() {
    let fakes = [Fake::start().await, Fake::start().await];
    let record = SharedRecord::default();
    fakes[1].assign(VOLUME + 1);
    let zones = join_all(fakes.iter().map(|fake| opened(fake, short_timeouts(), &record))).await;
    let zones: Vec<SeaweedZone> = zones.into_iter().map(|zone| zone.expect("opening")).collect();
    for _ in 0..3 {
        join_all(zones.iter().map(|zone| zone.probe(true))).await;
    }
    assert_eq!(record.memory().volumes.size(), 1);
    let written = join_all(zones.iter().map(|zone| write(zone, 1))).await;
    assert_eq!(written.iter().filter(|response| response.is_ok()).count(), 1, "{written:?}");
}

/// A probe without sealing writes no seal and records only data loss.
#[tokio::test]
async fn a_probe_without_sealing_records_only_data_loss() {
    let (fake, record, sealing) = start(short_timeouts()).await;
    let observer = open_with(&fake, short_timeouts(), &record).await;
    write(&observer, 1).await.expect("writing");
    let revision = record.revision();
    let earlier = fake.snapshot();
    fake.clear_log();
    observer.probe(false).await.expect("a probe");
    assert_eq!((record.revision(), fake.logged("seal ").len()), (revision, 0));
    write(&observer, 2).await.expect("writing");
    probe(&sealing).await;
    assert!(record.revision() > revision && fake.logged("seal ").len() == 1);
    observer.probe(false).await.expect("a probe");
    write(&observer, 3).await.expect("under the seal of the other");
    probe(&sealing).await;
    fake.end_connections().await;
    fake.restore(earlier);
    for _ in 0..2 {
        observer.probe(false).await.expect("a probe");
    }
    assert_eq!(record.memory().volumes[&VOLUME].quarantine.as_deref(), Some("its latest seal is missing"));
}
