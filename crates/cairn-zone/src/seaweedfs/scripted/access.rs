//! Two copies of a cluster record on one cluster (P8).

use super::fake::VOLUME;
use super::probes::expect_unavailable;
use super::*;
use crate::seaweedfs::Access;

/// Opens a zone on a copy of the record.
async fn open_copy(fake: &Fake, original: &SharedRecord, access: Access) -> SeaweedZone {
    let zone = opened(fake, short_timeouts(), &original.copy()).await.expect("opening");
    zone.set_access(access);
    zone
}

/// P8.
#[tokio::test]
async fn an_idle_original_outdates_its_copy() {
    let (fake, record, original) = start(short_timeouts()).await;
    original.probe_and_renew().await.expect("a probe");
    let copy = open_copy(&fake, &record, Access::AppendOnly).await;
    assert!(copy.probe_and_renew().await.expect("a probe").unsealed.is_empty());
    for _ in 0..2 {
        assert!(original.probe_and_renew().await.expect("a probe").unsealed.is_empty());
    }
    let probed = copy.probe_and_renew().await.expect("a probe");
    assert_eq!((probed.unsealed, probed.ahead), (BTreeSet::from([VOLUME]), BTreeSet::from([VOLUME])));
}

/// P8.
#[tokio::test]
async fn a_copy_without_full_access_removes_only_its_own_chunks() {
    let (fake, record, original) = start(short_timeouts()).await;
    let theirs = (write(&original, 1).await.expect("writing").locator, id(1));
    let copy = open_copy(&fake, &record, Access::AppendOnly).await;
    fake.clear_log();
    copy.probe_and_renew().await.expect("a probe");
    let own = (write(&copy, 2).await.expect("writing").locator, id(2));
    let results = copy.delete(&[theirs.clone(), own]).await;
    assert!(matches!(results[..], [Err(ZoneError::Offline(_)), Ok(())]), "{results:?}");

    copy.set_access(Access::ReadOnly("a test".to_owned()));
    copy.quarantine(&BTreeSet::from([VOLUME]), "before the backup").await.expect("a quarantine");
    assert!(copy.release_quarantine(VOLUME).await.is_err());
    assert!(expect_unavailable(write(&copy, 3).await).contains("a test"));
    assert!(copy.delete(std::slice::from_ref(&theirs)).await[0].is_err());
    assert_eq!(fake.logged("seal ").len(), 0);
    assert_eq!(copy.read(&theirs.0, id(1), 0, 4).await.expect("the chunk"), Bytes::from_static(b"some"));
}

/// P8: the copy's seals have lower numbers than the original's, so only the missing seal shows what happened.
#[tokio::test]
async fn a_takeover_outdates_the_original() {
    let (fake, record, original) = start(short_timeouts()).await;
    original.probe_and_renew().await.expect("a probe");
    let copy = open_copy(&fake, &record, Access::Full).await;
    for _ in 0..5 {
        original.probe_and_renew().await.expect("a probe");
    }
    copy.quarantine(&copy.probe(false).await.expect("a probe").unsealed, "a restore").await.expect("a quarantine");
    copy.release_quarantine(VOLUME).await.expect("a release");
    original.set_access(Access::AppendOnly);
    for _ in 0..3 {
        let probed = original.probe_and_renew().await.expect("a probe");
        assert_eq!((probed.unsealed, probed.quarantined_volumes), (BTreeSet::from([VOLUME]), BTreeSet::new()));
    }
}

/// P8: the copy does not know the newer volume, although it has the lower number.
#[tokio::test]
async fn the_oldest_volume_stays_the_one_that_is_renewed() {
    let (fake, record, original) = start(short_timeouts()).await;
    original.probe_and_renew().await.expect("a probe");
    let copy = open_copy(&fake, &record, Access::AppendOnly).await;
    assign(&fake, &[&original], VOLUME - 1);
    write(&original, 1).await.expect("writing");
    for _ in 0..2 {
        original.probe_and_renew().await.expect("a probe");
    }
    assert_eq!(copy.probe(false).await.expect("a probe").unsealed, BTreeSet::from([VOLUME]));
}

/// P8.
#[tokio::test]
async fn a_copy_with_only_first_seals_is_outdated_too() {
    let (fake, record, original) = start(short_timeouts()).await;
    assert!(record.memory().expected().all(|(_, known)| known.seal == known.first_seal));
    let copy = open_copy(&fake, &record, Access::AppendOnly).await;
    for _ in 0..2 {
        original.probe_and_renew().await.expect("a probe");
    }
    assert_eq!(copy.probe(false).await.expect("a probe").ahead, BTreeSet::from([VOLUME]));
}

/// P8.
#[tokio::test]
async fn the_right_to_delete_expires() {
    let (fake, record, writer) = start(short_timeouts()).await;
    let chunk = [(write(&writer, 1).await.expect("writing").locator, id(1))];
    let zone = open_with(&fake, short_timeouts(), &record).await;
    let now = tokio::time::Instant::now();
    zone.set_access(Access::FullUntil(now));
    assert!(zone.delete(&chunk).await[0].is_err());
    zone.set_access(Access::FullUntil(now + Duration::from_hours(1)));
    assert!(zone.delete(&chunk).await[0].is_ok());
}
