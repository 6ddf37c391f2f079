//! Tests of the verdict under repeated outages, against an oracle that counts the reachable copies itself (B8, B16).

use std::sync::Arc;
use std::time::Duration;

use cairn_jobs::Manual;
use cairn_mutation::{Rule, disable_rule};
use cairn_zone::CopyState;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tokio::time::sleep;

use super::drivers::Fixture;
use super::verdict::{LENGTH, amount, config, other_gateway};
use super::zone::{Health, parse, volume_of};
use crate::jobs::session::{BUSY_BLOBS, SessionConfig, SessionSupervisor};
use crate::jobs::survey::{self, BLOBS_SURVEYED};
use crate::redundancy::Figures;
use crate::replicator::Replicator;

struct Gateway {
    replicator: Arc<Replicator>,
    survey: Manual,
    watch: Manual,
}

impl Gateway {
    async fn start(fixture: &Fixture) -> Self {
        let replicator = other_gateway(fixture);
        let [survey, watch] = [survey::job, survey::watch_job].map(|job| Manual::new(replicator.leaseholder(), job(&replicator)));
        watch.tick().await.unwrap();
        Self { replicator, survey, watch }
    }

    /// Runs at most this many rounds of the survey, each followed by `pause`.
    async fn run(&self, rounds: u32, pause: Duration) {
        for _ in 0..rounds {
            if !self.survey.tick().await.unwrap() {
                return;
            }
            sleep(pause).await;
        }
    }

    async fn finish(&self) -> Option<Figures> {
        self.run(1_000, Duration::ZERO).await;
        self.replicator.verdict().await.figures
    }

    fn read(&self) -> u64 {
        self.survey.counts()[BLOBS_SURVEYED]
    }
}

async fn indexed_store(objects: u64) -> Fixture {
    let fixture = Fixture::new(config()).await;
    fixture.put_all(0..objects).await;
    fixture.replace_session().await;
    fixture.index().await;
    fixture
}

fn toggle_zone(fixture: &Fixture, zone: usize) {
    let is_offline = fixture.zones[zone].state.lock().health == Health::Offline;
    fixture.zones[zone].set_health(if is_offline { Health::Healthy } else { Health::Offline });
}

fn toggle_volume(fixture: &Fixture, zone: usize, volume: u32, state: CopyState) {
    let faults = &mut fixture.zones[zone].state.lock().volume_faults;
    if faults.remove(&volume).is_none() {
        faults.insert(volume, state);
    }
}

fn oracle(fixture: &Fixture) -> Figures {
    let mut with_copies = [0; 4];
    for chunk in fixture.catalog.blobs().into_values().flat_map(|row| row.content.chunks) {
        let reachable = chunk.replicas.iter().zip(&fixture.zones).filter(|(copy, zone)| {
            let zone = zone.state.lock();
            let volume = copy.as_ref().map(|copy| volume_of(parse(&copy.locator).1));
            zone.health != Health::Offline && volume.is_some_and(|volume| !zone.volume_faults.contains_key(&volume))
        });
        with_copies[reachable.count()] += 1;
    }
    let [none, one, two, _] = with_copies;
    Figures { unreadable: amount(none), at_risk: amount(one), degraded: amount(one + two), ..Figures::default() }
}

/// Complete figures must be exact, and partial ones must not exaggerate.
async fn check(fixture: &Fixture, gateways: &[Gateway]) -> Result<(), String> {
    let actual = oracle(fixture);
    for gateway in gateways {
        let verdict = gateway.replicator.verdict().await;
        if verdict.figures.is_some_and(|figures| figures != actual) {
            return Err(format!("stale figures: {verdict:?}, not {actual:?}"));
        }
        let unreadable = actual.unreadable.chunks;
        if verdict.found.unreadable.chunks > unreadable || verdict.found.at_risk.chunks > actual.at_risk.chunks + unreadable {
            return Err(format!("false findings: {verdict:?}, not {actual:?}"));
        }
    }
    Ok(())
}

/// Faults come and go while clients write, gateways restart, and the survey pauses or moves between gateways.
async fn repeat_outages(seed: u64) -> Result<(), String> {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let fixture = indexed_store(12).await;
    let mut gateways = [Gateway::start(&fixture).await, Gateway::start(&fixture).await];
    let mut fault = 0;
    for object in 100..130 {
        // The other half of the steps undo the step before.
        if random.random() {
            fault = random.random_range(0..6);
        }
        match fault {
            0 | 1 => toggle_zone(&fixture, fault),
            2 => toggle_volume(&fixture, 2, 0, CopyState::Missing),
            _ => toggle_volume(&fixture, 2, fault as u32 - 2, CopyState::Unavailable),
        }
        // One witness must suffice.
        gateways[0].watch.tick().await.unwrap();
        fixture.replace_session().await;
        if random.random_bool(0.3) {
            fixture.index().await;
        }
        // It fails while two zones are offline.
        let _ = fixture.put(object, LENGTH).await;
        sleep(Duration::from_secs(1)).await;
        if random.random_bool(0.2) {
            gateways[random.random_range(0..2)] = Gateway::start(&fixture).await;
        }
        if random.random() {
            check(&fixture, &gateways).await?;
            let pause = Duration::from_secs(random.random_range(0..2) * 6);
            gateways[random.random_range(0..2)].run(random.random_range(1..50), pause).await;
            check(&fixture, &gateways).await?;
        }
    }
    assert!(gateways[0].finish().await.is_some(), "seed {seed}: the verdict stays unknown");
    check(&fixture, &gateways).await
}

#[tokio::test(start_paused = true)]
async fn b16_no_outage_gets_the_figures_of_an_earlier_one() {
    for seed in 0..20 {
        assert_eq!(repeat_outages(seed).await, Ok(()), "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn b16_the_oracle_catches_figures_that_outlive_their_fault() {
    disable_rule(Some(Rule::B16Recurrence));
    let mut result = Ok(());
    for seed in 0..20 {
        if result.is_ok() {
            result = repeat_outages(seed).await;
        }
    }
    disable_rule(None);
    assert!(result.unwrap_err().starts_with("stale figures"));
}

#[tokio::test(start_paused = true)]
async fn b8_the_survey_of_a_volume_reads_its_groups_and_the_open_sessions() {
    // The first session stays open, like that of an idle gateway.
    let fixture = Fixture::new(config()).await;
    let idle = fixture.session();
    fixture.put_all(0..8).await;
    fixture.open_session(&fixture.replicator).await;
    fixture.put_all(8..16).await;
    fixture.replace_session().await;
    fixture.zones[0].state.lock().quarantined_volumes.insert(1);
    fixture.put_all(16..300).await;
    fixture.replace_session().await;
    assert!(fixture.port.heartbeat(idle).await.unwrap());
    fixture.index().await;
    let gateway = Gateway::start(&fixture).await;
    toggle_volume(&fixture, 0, 1, CopyState::Unavailable);
    assert_eq!(gateway.finish().await, Some(Figures { degraded: amount(4), ..Figures::default() }));
    assert!(gateway.read() < 20, "{}", gateway.read());
}

#[tokio::test(start_paused = true)]
async fn b8_a_busy_session_is_rotated_early() {
    let fixture = Fixture::new(config()).await;
    let supervisor = SessionSupervisor::new(Arc::clone(&fixture.replicator), super::random(), SessionConfig::default());
    supervisor.tick().await.unwrap();
    let session = fixture.replicator.session().unwrap();
    sleep(Duration::from_mins(6)).await;
    supervisor.tick().await.unwrap();
    assert_eq!(fixture.session(), session.id());
    for _ in 0..BUSY_BLOBS {
        let _ = session.next_blob();
    }
    supervisor.tick().await.unwrap();
    assert_ne!(fixture.session(), session.id());
}

#[tokio::test(start_paused = true)]
async fn b16_a_survey_finishes_although_a_disk_keeps_failing_and_gateways_restart() {
    let fixture = indexed_store(240).await;
    toggle_zone(&fixture, 0);
    for _ in 0..8 {
        let gateway = Gateway::start(&fixture).await;
        for _ in 0..2 {
            toggle_volume(&fixture, 1, 1, CopyState::Unavailable);
            // The zone alone takes 80 rounds.
            gateway.run(15, Duration::from_secs(1)).await;
            let verdict = gateway.replicator.verdict().await;
            assert_eq!(verdict.found.at_risk, oracle(&fixture).at_risk, "findings do not wait for the end");
            if let Some(figures) = verdict.figures {
                assert_eq!(figures, oracle(&fixture));
                return;
            }
        }
    }
    panic!("the survey did not finish");
}

#[tokio::test(start_paused = true)]
async fn b16_the_figures_of_a_paused_survey_expire_and_hide_no_new_risk() {
    let fixture = indexed_store(12).await;
    let gateway = Gateway::start(&fixture).await;
    toggle_volume(&fixture, 0, 1, CopyState::Unavailable);
    assert_eq!(gateway.finish().await, Some(oracle(&fixture)));
    sleep(Duration::from_mins(2)).await;
    assert_eq!(gateway.replicator.verdict().await.figures, None);
    assert_eq!(gateway.finish().await, Some(oracle(&fixture)));
    // No probe reports a full zone as a fault.
    fixture.zones[1].set_health(Health::Full);
    fixture.put_all(12..15).await;
    let verdict = gateway.replicator.verdict().await;
    assert_eq!((verdict.figures, verdict.found.at_risk), (None, amount(1)));
}
