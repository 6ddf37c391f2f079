//! Tests of previews that outlast their request and their gateway.

use std::sync::Arc;
use std::time::Duration;

use cairn_jobs::Manual;
use cairn_types::ZoneIndex;
use cairn_zone::{CopyState, Zone};
use tokio::time::timeout;

use super::drivers::Fixture;
use super::gateway::{configuration, zones_configuration};
use super::zone::Health;
use crate::previews::{self, BLOBS_PREVIEWED};
use crate::redundancy::KnownLoss;
use crate::replicator::{Replicator, ReplicatorConfig};
use crate::zones::Zones;

const OBJECTS: u64 = 12;
/// Longer than the interval between two saves.
const WAIT: Duration = Duration::from_secs(3);

/// A gateway whose requests read only three blobs, and its job.
fn gateway(fixture: &Fixture) -> (Arc<Replicator>, Manual) {
    let config = ReplicatorConfig { survey_page: 3, preview_blobs: 3, ..configuration() };
    let zones = fixture.zones.clone().map(|zone| Arc::new(zone) as Arc<dyn Zone>);
    let gateway = Replicator::start(Zones::new(zones, zones_configuration()), Arc::clone(&fixture.port), config);
    let job = fixture.job(|_, gateway| previews::job(&gateway), Arc::clone(&gateway));
    (gateway, job)
}

#[tokio::test(start_paused = true)]
async fn a_count_continues_on_another_gateway_and_covers_later_faults() {
    let fixture = Fixture::filled(OBJECTS, 1_000).await;
    let count =
        async |gateway: &Replicator| timeout(WAIT, gateway.figures_without(ZoneIndex(0), None)).await.ok().map(Result::unwrap);
    let (first, job) = gateway(&fixture);
    assert_eq!(count(&first).await, None);
    fixture.zones[1].set_health(Health::Offline);
    assert!(job.tick().await.unwrap());
    fixture.zones[1].set_health(Health::Healthy);

    let (second, job) = gateway(&fixture);
    assert_eq!(count(&second).await, None);
    while job.tick().await.unwrap() {}
    let figures = count(&second).await.unwrap();
    assert_eq!((figures.degraded.chunks, figures.unreadable.chunks, job.counts()[BLOBS_PREVIEWED]), (OBJECTS, 0, OBJECTS - 6));

    for (health, unreadable) in [(Health::Offline, OBJECTS), (Health::Healthy, 0)] {
        fixture.zones[1..].iter().for_each(|zone| zone.set_health(health));
        assert_eq!(count(&second).await, None, "the result does not cover these faults");
        while job.tick().await.unwrap() {}
        assert_eq!(count(&second).await.unwrap().unreadable.chunks, unreadable);
    }
}

/// The chunks that would be unreadable without the first zone.
async fn unreadable((gateway, job): &(Arc<Replicator>, Manual)) -> u64 {
    let count = || timeout(WAIT, gateway.figures_without(ZoneIndex(0), None));
    let _ = count().await;
    while job.tick().await.unwrap() {}
    count().await.unwrap().unwrap().unreadable.chunks
}

#[tokio::test(start_paused = true)]
async fn b16_a_second_outage_does_not_get_the_count_of_the_first() {
    let fixture = Fixture::filled(OBJECTS, 1_000).await;
    let fail = || fixture.zones[1].state.lock().volume_faults.insert(0, CopyState::Unavailable);
    fail();
    let witness = gateway(&fixture);
    assert_eq!(unreadable(&witness).await, 0);

    fixture.zones[1].state.lock().volume_faults.clear();
    witness.0.observe_faults();
    fixture.zones[2].set_health(Health::Offline);
    fixture.put_all(OBJECTS..2 * OBJECTS).await;
    fixture.zones[2].set_health(Health::Healthy);
    fail();
    assert!(unreadable(&gateway(&fixture)).await > 0, "a new gateway has used the saved result");
    assert!(unreadable(&witness).await > 0, "the gateway has used the result in its memory");
}

#[tokio::test(start_paused = true)]
async fn b15_an_acceptance_checks_each_loss_again() {
    let fixture = Fixture::filled(OBJECTS, 1_000).await;
    for zone in ZoneIndex::ALL {
        fixture.corrupt_copies(zone);
    }
    // The last object stands for a loss whose copies have returned.
    fixture.put(OBJECTS, 1_000).await.unwrap();
    for object in 0..=OBJECTS {
        let chunk = fixture.blobs(object).await[0].chunk_id(0);
        fixture.replicator.change_losses(vec![(chunk, Some(KnownLoss::Lost))]).await.unwrap();
    }
    let (gateway, job) = gateway(&fixture);
    assert!(timeout(WAIT, gateway.accept_losses(false)).await.is_err());
    while job.tick().await.unwrap() {}
    assert_eq!(gateway.accept_losses(true).await.unwrap().chunks, OBJECTS + 1, "the job accepts nothing");
    fixture.put(0, 1_000).await.unwrap();
    assert_eq!(gateway.accept_losses(false).await.unwrap().chunks, OBJECTS - 1);
    assert_eq!(gateway.loss(fixture.blobs(OBJECTS).await[0].chunk_id(0)).await.unwrap(), None);
}
