//! Listing, pausing and restarting background jobs.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_store::Store;
use cairn_store::api::Author;
use cairn_store::jobs::{Job, JobState, ListedJob, RateUnit, Registration, Round};
use cairn_types::StoreFormat;
use tokio::time::sleep;

use crate::common::{World, limits, quick};

/// Counts its rounds, and panics in the first one if asked to.
struct Counting {
    rounds: Arc<AtomicU64>,
    context: Arc<cairn_jobs::Context>,
    panics: bool,
}

impl Job for Counting {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            if self.context.has_lease().await? {
                assert!(self.rounds.fetch_add(1, Ordering::SeqCst) > 0 || !self.panics, "the first round fails");
            }
            Ok(false)
        })
    }
}

/// Starts the job `counting`, and returns the number of its rounds so far.
fn start_counting(store: &Store, panics: bool) -> impl Fn() -> u64 + use<> {
    let rounds = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&rounds);
    let create = move |context| Counting { rounds: Arc::clone(&counted), context, panics };
    store.jobs().start(Registration::new("counting", Duration::from_secs(1), create).lease("counting").pausable());
    move || rounds.load(Ordering::SeqCst)
}

async fn listed(store: &Store, name: &str) -> ListedJob {
    store.jobs().list().await.into_iter().find(|job| job.status.name == name).unwrap()
}

async fn world() -> World {
    let world = World::with(quick(), limits()).await;
    world.catalog.raise_format(StoreFormat::CURRENT).await.unwrap();
    world
}

#[tokio::test(start_paused = true)]
async fn a_job_that_panics_restarts_and_every_gateway_lists_the_error() {
    let world = world().await;
    world.faults.is_shared.store(true, Ordering::SeqCst);
    let rounds = start_counting(&world.store, true);
    sleep(Duration::from_secs(10)).await;
    let other = world.another_gateway();
    let other_rounds = start_counting(&other, false);
    sleep(Duration::from_secs(20)).await;
    assert!(rounds() > 10 && other_rounds() == 0, "{} and {}", rounds(), other_rounds());
    let holder = listed(&world.store, "heartbeat").await.holder;
    for store in [&world.store, &other] {
        let job = listed(store, "counting").await;
        assert_eq!((&job.holder, job.is_standby, job.status.state, job.status.panics), (&holder, false, JobState::Idle, 1));
        assert_eq!(job.status.last_error.unwrap().0, "panicked: the first round fails");
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_reaches_another_gateway() {
    let world = world().await;
    world.faults.is_shared.store(true, Ordering::SeqCst);
    let rounds = start_counting(&world.store, false);
    let other = world.another_gateway();
    sleep(Duration::from_secs(10)).await;
    assert!(other.jobs().set_paused(Author::TEST, "counting", true).await.unwrap());
    assert!(!world.store.jobs().set_paused(Author::TEST, "scrub", false).await.unwrap(), "it was not paused");
    assert!(other.jobs().set_paused(Author::TEST, "scrub", true).await.unwrap());
    sleep(Duration::from_secs(3)).await;
    let before = rounds();
    sleep(Duration::from_mins(1)).await;
    assert!(before > 0 && rounds() == before);
    assert_eq!(listed(&world.store, "scrub").await.status.state, JobState::Paused);
    assert!(other.jobs().set_paused(Author::TEST, "counting", false).await.unwrap());
    sleep(Duration::from_secs(5)).await;
    assert!(rounds() > before);
}

#[tokio::test(start_paused = true)]
async fn a_paused_job_runs_no_round_after_a_restart_and_the_heartbeat_ignores_a_pause() {
    let mut world = world().await;
    for name in ["counting", "heartbeat"] {
        assert!(world.store.jobs().set_paused(Author::TEST, name, true).await.unwrap());
    }
    world.restart();
    let rounds = start_counting(&world.store, false);
    sleep(Duration::from_mins(5)).await;
    assert_eq!((rounds(), listed(&world.store, "counting").await.status.state), (0, JobState::Paused));
    assert!(world.store.is_ready());
}

#[tokio::test(start_paused = true)]
async fn a_rate_reaches_a_job_that_waits_on_another_gateway() {
    let world = world().await;
    world.faults.is_shared.store(true, Ordering::SeqCst);
    let done = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&done);
    let job = Registration::watcher("copying", move |context| {
        let counted = Arc::clone(&counted);
        async move {
            while !context.should_stop() {
                context.throttle(1_000).await;
                counted.fetch_add(1, Ordering::SeqCst);
            }
        }
    });
    world.store.jobs().start(job.rate_limit(1, 0).adjustable(RateUnit::Bytes, Some(1)));
    let other = world.another_gateway();
    for (rate, expected) in [(Some(10_000), 99..=101), (Some(1_000), 9..=11), (None, 0..=0)] {
        assert!(other.jobs().set_rate(Author::TEST, "copying", rate).await.unwrap());
        sleep(Duration::from_secs(3)).await;
        done.store(0, Ordering::SeqCst);
        sleep(Duration::from_secs(10)).await;
        assert!(expected.contains(&done.load(Ordering::SeqCst)), "{done:?} at {rate:?}");
    }
}
