//! Tests of the verdict on health and of the known losses, in a store that is larger than one page (B15, B16).

use std::sync::Arc;
use std::time::Duration;

use cairn_jobs::Manual;
use cairn_types::ZoneIndex;
use cairn_zone::Zone;

use super::drivers::Fixture;
use super::gateway::{configuration, zones_configuration};
use super::zone::Health;
use crate::data_path::read::ReadError;
use crate::jobs::repair::{self, RepairConfig};
use crate::jobs::survey::{self, BLOBS_SURVEYED};
use crate::redundancy::{Amount, Figures};
use crate::replicator::{Replicator, ReplicatorConfig};
use crate::zones::Zones;

const OBJECTS: u64 = 10;
/// One chunk.
pub(super) const LENGTH: usize = 1_000;

pub(super) fn amount(chunks: u64) -> Amount {
    Amount { chunks, bytes: chunks * LENGTH as u64 }
}

pub(super) fn config() -> ReplicatorConfig {
    ReplicatorConfig { survey_page: 3, ..configuration() }
}

async fn store() -> (Fixture, Manual) {
    let fixture = Fixture::new(config()).await;
    for object in 0..OBJECTS {
        fixture.put(object, LENGTH).await.unwrap();
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    let job = fixture.job(|replicator, ()| survey::job(replicator), ());
    (fixture, job)
}

/// Another gateway of the same store.
pub(super) fn other_gateway(fixture: &Fixture) -> Arc<Replicator> {
    let zones = fixture.zones.clone().map(|zone| Arc::new(zone) as Arc<dyn Zone>);
    Replicator::start(Zones::new(zones, zones_configuration()), Arc::clone(&fixture.port), config())
}

async fn finish(fixture: &Fixture, job: &Manual) {
    tokio::time::sleep(Duration::from_secs(6)).await;
    assert!(fixture.port.heartbeat(fixture.session()).await.unwrap());
    while job.tick().await.unwrap() {}
}

#[tokio::test(start_paused = true)]
async fn b16_a_store_without_a_fault_needs_no_survey() {
    let (fixture, job) = store().await;
    finish(&fixture, &job).await;
    assert!(fixture.replicator.verdict().await.is_healthy());
    assert_eq!(job.counts()[BLOBS_SURVEYED], 0);
}

#[tokio::test(start_paused = true)]
async fn b16_the_figures_are_unknown_after_each_fault_until_a_survey_has_ended() {
    let (fixture, job) = store().await;
    let other = other_gateway(&fixture);
    let all = amount(OBJECTS);
    let expected = [
        Figures { degraded: all, ..Figures::default() },
        Figures { degraded: all, at_risk: all, ..Figures::default() },
        Figures { unreadable: all, ..Figures::default() },
    ];
    for (zone, expected) in fixture.zones.iter().zip(expected) {
        job.tick().await.unwrap();
        zone.set_health(Health::Offline);
        other.report_changes().await.unwrap();
        assert_eq!(other.verdict().await.figures, None);
        assert!(job.tick().await.unwrap());
        assert_eq!(other.verdict().await.figures, None, "one page is done");
        finish(&fixture, &job).await;
        let verdict = other.verdict().await;
        assert_eq!(verdict.figures, Some(expected));
        assert!(verdict.age >= Duration::from_secs(5) && !verdict.is_healthy(), "{verdict:?}");
    }
    assert_eq!(other.accept_losses(false).await.unwrap(), amount(0), "unavailable data is not lost");
    fixture.zones.iter().for_each(|zone| zone.set_health(Health::Healthy));
    assert!(other.verdict().await.is_healthy());
}

#[tokio::test(start_paused = true)]
async fn b16_an_earlier_survey_does_not_hide_a_new_backlog() {
    let (fixture, job) = store().await;
    fixture.zones[0].set_health(Health::Full);
    for object in OBJECTS..OBJECTS + 5 {
        fixture.put(object, LENGTH).await.unwrap();
    }
    assert_eq!(fixture.replicator.verdict().await.figures, None);
    finish(&fixture, &job).await;
    assert_eq!(fixture.replicator.verdict().await.figures, Some(Figures { degraded: amount(5), ..Figures::default() }));
}

#[tokio::test(start_paused = true)]
async fn b15_every_gateway_reports_a_loss_until_it_is_accepted_or_deleted() {
    let (fixture, job) = store().await;
    for zone in ZoneIndex::ALL {
        fixture.corrupt_copies(zone);
    }
    let other = other_gateway(&fixture);
    other.report_changes().await.unwrap();
    // No repair job runs, so the reads themselves must record the losses.
    for (objects, lost) in [(0..2, 2), (2..5, 5)] {
        for object in objects {
            assert_eq!(fixture.read(&fixture.blobs(object).await).await, Err(ReadError::Lost(0)));
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(other.verdict().await.unreadable_chunks() >= 2);
        finish(&fixture, &job).await;
        assert_eq!(other.verdict().await.figures, Some(Figures { unreadable: amount(lost), ..Figures::default() }));
    }
    let late = other.verdict_within(Duration::ZERO).await;
    assert_eq!((late.figures, late.unreadable_chunks()), (None, 5), "a timeout does not end the alert");
    assert_eq!([other.accept_losses(true).await.unwrap(), other.accept_losses(false).await.unwrap()], [amount(5); 2]);
    finish(&fixture, &job).await;
    let verdict = other.verdict().await;
    assert_eq!((verdict.is_healthy(), verdict.figures.unwrap().accepted), (true, amount(5)));

    // The loss of the last chunk is beyond the first page of known losses.
    assert!(fixture.read(&fixture.blobs(9).await).await.is_err());
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(!other.verdict().await.is_healthy(), "the acceptance does not cover a later loss");

    for object in 0..OBJECTS {
        fixture.catalog.delete(object).await.unwrap();
    }
    let repair = fixture.job(repair::job, RepairConfig::default());
    while repair.tick().await.unwrap() {}
    assert_eq!((other.losses().await.unwrap().len(), other.verdict().await.figures), (0, Some(Figures::default())));
}
