//! What the zone says of its copies (B16), and volumes that return or have unreadable seals.

use super::fake::VOLUME;
use super::*;
use crate::{CopyState, VolumeTask};

/// A zone with a chunk in the default volume. Another volume keeps the cluster verified.
async fn with_a_chunk() -> (Fake, SharedRecord, SeaweedZone, cairn_types::Locator) {
    let (fake, record, zone) = start(short_timeouts()).await;
    let placed = write(&zone, 1).await.expect("writing");
    assign(&fake, &[&zone], 8);
    write(&zone, 2).await.expect("writing");
    probe(&zone).await;
    (fake, record, zone, placed.locator)
}

/// B13, B16.
#[tokio::test]
async fn a_lost_volume_is_read_again_only_if_the_same_volume_returns() {
    let (fake, record, zone, locator) = with_a_chunk().await;
    let intact = fake.snapshot();
    let other = open_with(&fake, short_timeouts(), &record).await;
    let mut signatures = vec![zone.fault_signature()];
    assert_eq!((zone.copy_state(&locator), signatures[0]), (CopyState::Present, None));
    let mut expect = async |state, is_new| {
        probe(&zone).await;
        probe(&other).await;
        assert_eq!((zone.copy_state(&locator), other.fault_signature()), (state, zone.fault_signature()));
        assert_eq!(!signatures.contains(&zone.fault_signature()), is_new, "{state:?}");
        assert_eq!(zone.read(&locator, id(1), 0, 4).await.is_ok(), state == CopyState::Retired);
        signatures.push(zone.fault_signature());
    };
    fake.change(|volume| (volume.unlisted, volume.lost) = (true, true));
    expect(CopyState::Unavailable, true).await;
    zone.decommission(VOLUME).await.expect("declaring it lost");
    expect(CopyState::Missing, true).await;
    fake.change(|volume| *volume = volume.again());
    expect(CopyState::Missing, false).await;
    assert_eq!(zone.volume_task(VOLUME), VolumeTask::Replace);
    fake.change(|volume| *volume = intact[&VOLUME].clone());
    expect(CopyState::Retired, true).await;
    assert_eq!(zone.volume_task(VOLUME), VolumeTask::Recover);

    zone.release_quarantine(VOLUME).await.expect("its copies have moved");
    assert_eq!(zone.fault_signature(), None);
    assert!(zone.read(&locator, id(1), 0, 4).await.is_ok(), "an accepted loss may still reference it");
    fake.hide_servers(true);
    probe(&zone).await;
    assert!(zone.fault_signature().is_some());
}

#[tokio::test]
async fn a_verified_volume_is_not_forgotten_if_another_gateway_has_declared_it_lost() {
    let (fake, record, zone, _) = with_a_chunk().await;
    zone.quarantine(&[VOLUME].into(), "a test").await.expect("quarantining");
    open_with(&fake, short_timeouts(), &record).await.decommission(VOLUME).await.expect("declaring it lost");
    assert!(zone.release_quarantine(VOLUME).await.is_err());
    assert!(record.memory().volumes.contains_key(&VOLUME));
}

/// L7, trap 28.
#[tokio::test]
async fn a_volume_with_an_unreadable_seal_is_quarantined_and_then_released_or_emptied() {
    for is_read_only in [false, true] {
        let (fake, record, zone, locator) = with_a_chunk().await;
        fake.corrupt(record.memory().volumes[&VOLUME].seal.key);
        fake.change(|volume| volume.read_only = is_read_only);
        let probed = probe(&zone).await;
        assert_eq!((probed.quarantined_volumes, probed.unsealed), ([VOLUME].into(), [].into()));
        assert_eq!(zone.copy_state(&locator), CopyState::Unverified);
        assert_eq!(zone.release_quarantine(VOLUME).await.is_err(), is_read_only);
        assert_eq!(zone.copy_state(&locator), if is_read_only { CopyState::Retired } else { CopyState::Present });
        assert!(zone.read(&locator, id(1), 0, 4).await.is_ok());
    }
}

/// Trap 16: the server may only be out of file handles.
#[tokio::test]
async fn a_volume_without_a_readable_seal_is_left_to_the_administrator() {
    let (fake, record, zone, locator) = with_a_chunk().await;
    let known = record.memory().volumes[&VOLUME].clone();
    fake.corrupt(known.first_seal.key);
    fake.corrupt(known.seal.key);
    let probed = probe(&zone).await;
    assert_eq!((probed.unreadable, probed.quarantined_volumes), ([VOLUME].into(), [].into()));
    zone.decommission(VOLUME).await.expect("declaring it lost");
    probe(&zone).await;
    assert_eq!(zone.volume_task(VOLUME), VolumeTask::Recover);
    assert!(zone.read(&locator, id(1), 0, 4).await.is_ok());
}
