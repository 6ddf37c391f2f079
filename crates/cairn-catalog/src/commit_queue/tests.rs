use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use cairn_types::TenantId;
use futures::future::join_all;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::*;

const WAIT_MAX: Duration = Duration::from_secs(2);
const FAST: Duration = Duration::from_millis(100);

/// A queue in front of a backend that counts the commits that reach it.
struct World {
    queue: CommitQueue,
    started: AtomicUsize,
}

/// What became of a request.
struct Ended {
    result: CatalogResult<()>,
    submitter: Arc<Submitter>,
    took: Duration,
}

impl World {
    fn new(running_max: usize) -> Arc<Self> {
        Arc::new(Self { queue: CommitQueue::new(running_max), started: AtomicUsize::new(0) })
    }

    fn commit<'a>(&'a self, by: Option<&'a Submitter>, takes: Duration, result: CatalogResult<()>) -> CatalogFuture<'a, ()> {
        self.queue.run(by, (), move || {
            self.started.fetch_add(1, Ordering::Relaxed);
            Box::pin(async move {
                sleep(takes).await;
                result
            })
        })
    }

    /// Starts requests of a tenant that make one commit each.
    fn requests(self: &Arc<Self>, tenant: u64, count: usize, takes: Duration) -> Vec<JoinHandle<Ended>> {
        let start = |world: Arc<Self>| request(tenant, move |by| async move { world.commit(Some(&by), takes, Ok(())).await });
        std::iter::repeat_n(self.clone(), count).map(start).collect()
    }

    fn load(&self) -> CatalogLoad {
        let mut load = CatalogLoad::default();
        self.queue.add_load(&mut load);
        load
    }
}

fn request<Work>(tenant: u64, work: impl FnOnce(Arc<Submitter>) -> Work + Send + 'static) -> JoinHandle<Ended>
where
    Work: Future<Output = CatalogResult<()>> + Send,
{
    tokio::spawn(async move {
        let began = Instant::now();
        let submitter = Arc::new(Submitter::new(Party::Tenant(TenantId(tenant)), WAIT_MAX, None));
        let result = work(submitter.clone()).await;
        Ended { result, submitter, took: began.elapsed() }
    })
}

async fn ended(requests: Vec<JoinHandle<Ended>>) -> Vec<Ended> {
    join_all(requests).await.into_iter().map(Result::unwrap).collect()
}

/// M8.
#[tokio::test(start_paused = true)]
async fn a_flood_is_rejected_after_the_wait_and_only_before_the_backend() {
    let world = World::new(4);
    let all = ended(world.requests(1, 200, FAST)).await;
    let (served, rejected): (Vec<_>, Vec<_>) = all.iter().partition(|ended| ended.result.is_ok());
    // Four at once, until the first response after two seconds.
    assert_eq!((served.len(), world.started.load(Ordering::Relaxed)), (84, 84));
    assert!(served.iter().all(|ended| ended.submitter.may_have_committed() && !ended.submitter.was_rejected()));
    for Ended { result, submitter, took } in rejected {
        assert_eq!((result, *took), (&Err(CatalogError::Overloaded), WAIT_MAX + FAST));
        assert!(submitter.was_rejected() && !submitter.may_have_committed());
    }
    let load = world.load();
    assert_eq!((load.queue_times.count(), load.commit_times.count()), (200, 84));
    assert!(world.queue.state.lock().lines.is_empty());
}

#[tokio::test(start_paused = true)]
async fn another_tenant_gets_the_spare_slot_and_the_next_and_a_job_needs_none() {
    let world = World::new(4);
    let _flood = world.requests(1, 200, FAST);
    sleep(FAST / 2).await;
    assert_eq!(world.load().waiting, BTreeMap::from([(TenantId(1), 196)]));
    let polite = world.requests(2, 2, FAST);
    let began = Instant::now();
    world.commit(None, FAST, Ok(())).await.unwrap();
    assert_eq!(began.elapsed(), FAST);
    let polite: Vec<_> = ended(polite).await.into_iter().map(|ended| (ended.result, ended.took)).collect();
    assert_eq!(polite, [(Ok(()), FAST), (Ok(()), FAST / 2 + FAST)]);
}

#[tokio::test(start_paused = true)]
async fn a_tenant_with_long_commits_holds_only_its_part_of_the_slots() {
    let world = World::new(4);
    let _long = world.requests(1, 200, 4 * FAST);
    let short = world.requests(2, 200, FAST);
    let served = ended(short).await.iter().filter(|ended| ended.result.is_ok()).count();
    // The spare slot at first, and then two of the four.
    assert!((34..=42).contains(&served), "{served}");
}

/// M8.
#[tokio::test(start_paused = true)]
async fn an_outage_rejects_nothing() {
    let world = World::new(4);
    let mut all = world.requests(1, 4, Duration::from_secs(20));
    all.extend(world.requests(1, 30, FAST));
    for _ in 0..10 {
        sleep(Duration::from_secs(1)).await;
        assert!(world.commit(None, FAST, Err(CatalogError::Unavailable(String::new()))).await.is_err());
    }
    assert!(ended(all).await.iter().all(|ended| ended.result.is_ok()));
}

/// M8.
#[tokio::test(start_paused = true)]
async fn a_request_that_may_have_committed_or_is_exempt_is_not_rejected() {
    let unknown = Err(CatalogError::OutcomeUnknown(String::new()));
    let failed = Err(CatalogError::PreconditionFailed);
    for (first, is_exempt, is_served) in
        [(Ok(()), false, true), (unknown, false, true), (failed.clone(), false, false), (failed, true, true)]
    {
        let world = World::new(1);
        let two_commits = |world: Arc<World>| {
            let first = first.clone();
            request(1, move |by| async move {
                drop(world.commit(Some(&by), Duration::ZERO, first).await);
                sleep(FAST).await;
                if is_exempt {
                    by.exempt();
                }
                world.commit(Some(&by), FAST, Ok(())).await
            })
        };
        let all = ended(std::iter::repeat_n(world, 50).map(two_commits).collect()).await;
        assert_eq!(all.iter().all(|ended| ended.result.is_ok()), is_served, "{first:?}, {is_exempt}");
    }
}

#[tokio::test(start_paused = true)]
async fn cancelled_requests_free_their_places_and_slots() {
    let world = World::new(2);
    let all = world.requests(1, 10, Duration::from_secs(60));
    sleep(FAST).await;
    // The first two pass their slots to requests that are cancelled before they notice.
    all.iter().for_each(JoinHandle::abort);
    join_all(all).await;
    assert!(world.load().waiting.is_empty());
    assert!(ended(world.requests(1, 2, FAST)).await.iter().all(|ended| ended.took == FAST));
    assert_eq!(world.queue.state.lock().running, 0);
}

#[tokio::test(start_paused = true)]
async fn slow_commits_halve_the_limit_once_per_round_and_fast_ones_restore_it() {
    let world = World::new(28);
    for (count, limit) in [(28, 14), (14, 7), (7, 7)] {
        ended(world.requests(1, count, 6 * FAST)).await;
        assert_eq!(world.load().running_max, limit);
    }
    ended(world.requests(1, 7 + 8, FAST)).await;
    assert_eq!(world.load().running_max, 9);
    ended(world.requests(1, 500, FAST / 10)).await;
    assert_eq!(world.load().running_max, 28);
}
