use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use cairn_types::TenantId;

use super::*;

type Admitting = Pin<Box<dyn Future<Output = Result<RequestPermit, Refused>>>>;

/// Sources from 100 on send writes, from the address that is 100 lower. Each address has its own tenant.
fn source(number: u8) -> Requester {
    let party = Party::Tenant(TenantId((number % 100).into()));
    Requester { party, source: SourceAddress::of([192, 0, 2, number % 100].into()), is_write: number >= 100 }
}

fn admission(running_max: usize, bytes_max: u64, waiting_max: usize) -> Arc<Admission> {
    Admission::new(AdmissionLimits { running_max, bytes_max, waiting_max, wait_max: Duration::from_secs(2) })
}

/// Starts an admission and polls it once.
fn try_admit(admission: &Arc<Admission>, number: u8, bytes: u64) -> (Admitting, Option<Result<RequestPermit, Refused>>) {
    let admission = admission.clone();
    // A test that never yields would use up Tokio's budget, after which a decided request still appears queued.
    let mut admitting: Admitting =
        Box::pin(tokio::task::unconstrained(async move { admission.admit(source(number), bytes).await }));
    let outcome = poll_once(&mut admitting);
    (admitting, outcome)
}

fn poll_once(admitting: &mut Admitting) -> Option<Result<RequestPermit, Refused>> {
    match admitting.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(outcome) => Some(outcome),
        Poll::Pending => None,
    }
}

fn admitted(outcome: Option<Result<RequestPermit, Refused>>) -> RequestPermit {
    outcome.expect("the request is still queued").expect("the request was rejected")
}

#[tokio::test(start_paused = true)]
async fn queue_is_limited_in_length_and_time() {
    let admission = admission(1, 100, 2);
    let running = admitted(try_admit(&admission, 1, 0).1);
    let (mut first, outcome) = try_admit(&admission, 1, 0);
    assert!(outcome.is_none());
    let (second, _) = try_admit(&admission, 1, 0);
    assert_eq!(admission.waiting(), 2);
    assert_eq!(try_admit(&admission, 1, 0).1.unwrap().unwrap_err(), Refused);
    drop(second);
    assert_eq!(admission.waiting(), 1, "a cancelled request leaves the queue");
    tokio::time::advance(Duration::from_millis(2001)).await;
    assert_eq!(poll_once(&mut first).unwrap().unwrap_err(), Refused);
    assert_eq!((admission.running(), admission.waiting()), (1, 0));
    drop(running);
    assert_eq!(admission.running(), 0);
    drop(admitted(try_admit(&admission, 1, 0).1));
}

#[tokio::test(start_paused = true)]
async fn dropped_permit_passes_to_the_next_waiter() {
    let admission = admission(1, 100, 10);
    let running = admitted(try_admit(&admission, 1, 0).1);
    let (gone, _) = try_admit(&admission, 1, 0);
    let (mut late, _) = try_admit(&admission, 1, 0);
    let (mut last, _) = try_admit(&admission, 1, 0);
    drop(running);
    // This request was admitted but never polled.
    drop(gone);
    assert_eq!(admission.running(), 1);
    // This one was admitted too. Its permit is valid although its timeout has passed.
    tokio::time::advance(Duration::from_secs(10)).await;
    let late = admitted(poll_once(&mut late));
    assert_eq!(poll_once(&mut last).unwrap().unwrap_err(), Refused);
    drop(late);
    assert_eq!((admission.running(), admission.waiting()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn sources_are_admitted_round_robin() {
    let admission = admission(1, 100, 100);
    let mut running = admitted(try_admit(&admission, 1, 0).1);
    let mut many: VecDeque<_> = (0..10).map(|_| try_admit(&admission, 1, 0).0).collect();
    let mut few: VecDeque<_> = (0..2).map(|_| try_admit(&admission, 2, 0).0).collect();
    let mut order = Vec::new();
    for _ in 0..12 {
        drop(running);
        let next = many.front_mut().and_then(poll_once).map(|next| (1, next));
        let (winner, next) =
            next.or_else(|| few.front_mut().and_then(poll_once).map(|next| (2, next))).expect("no request was admitted");
        if winner == 1 {
            many.pop_front()
        } else {
            few.pop_front()
        };
        order.push(winner);
        running = next.unwrap();
    }
    assert_eq!(order, [1, 2, 1, 2, 1, 1, 1, 1, 1, 1, 1, 1]);
}

#[tokio::test(start_paused = true)]
async fn full_queue_evicts_from_the_longest_source() {
    let admission = admission(1, 100, 4);
    let _running = admitted(try_admit(&admission, 1, 0).1);
    let mut many: Vec<_> = (0..4).map(|_| try_admit(&admission, 1, 0).0).collect();
    let (mut other, outcome) = try_admit(&admission, 2, 0);
    assert!(outcome.is_none(), "the request is queued");
    assert_eq!(poll_once(&mut many[3]).unwrap().unwrap_err(), Refused, "the longest queue loses its newest request");
    let (_another, outcome) = try_admit(&admission, 2, 0);
    assert!(outcome.is_none());
    assert_eq!(poll_once(&mut many[2]).unwrap().unwrap_err(), Refused);
    assert_eq!(try_admit(&admission, 2, 0).1.unwrap().unwrap_err(), Refused, "both queues are equally long");
    assert_eq!(try_admit(&admission, 1, 0).1.unwrap().unwrap_err(), Refused);
    assert!(poll_once(&mut many[0]).is_none() && poll_once(&mut other).is_none());
    assert_eq!(admission.waiting(), 4);
}

#[tokio::test(start_paused = true)]
async fn bodiless_request_overtakes_those_waiting_for_memory() {
    let admission = admission(3, 100, 10);
    let large = admitted(try_admit(&admission, 1, 80).1);
    let (mut waits, outcome) = try_admit(&admission, 1, 30);
    assert!(outcome.is_none());
    // This request would fit, but must not overtake.
    let (mut small, outcome) = try_admit(&admission, 2, 10);
    assert!(outcome.is_none());
    let read = admitted(try_admit(&admission, 2, 0).1);
    assert_eq!((admission.running(), admission.waiting(), admission.bytes()), (2, 2, 80));
    drop(large);
    let waits = admitted(poll_once(&mut waits));
    let small = admitted(poll_once(&mut small));
    assert_eq!((admission.running(), admission.bytes()), (3, 40));
    drop((waits, small, read));
    assert_eq!((admission.running(), admission.bytes()), (0, 0));
    // A request for more than the limit is capped at the limit.
    let all = admitted(try_admit(&admission, 1, u64::MAX).1);
    assert_eq!(admission.bytes(), 100);
    drop(all);
}

#[tokio::test(start_paused = true)]
async fn bodiless_request_is_admitted_despite_a_full_queue() {
    let admission = admission(3, 100, 2);
    let _large = admitted(try_admit(&admission, 1, 100).1);
    let (_first, outcome) = try_admit(&admission, 1, 1);
    assert!(outcome.is_none());
    let (_second, outcome) = try_admit(&admission, 1, 1);
    assert!(outcome.is_none());
    assert_eq!(try_admit(&admission, 1, 1).1.unwrap().unwrap_err(), Refused);
    let _read = admitted(try_admit(&admission, 1, 0).1);
    assert_eq!((admission.running(), admission.waiting()), (2, 2));
}

#[tokio::test(start_paused = true)]
async fn cancelled_waiter_unblocks_later_ones() {
    let admission = admission(3, 100, 10);
    let _large = admitted(try_admit(&admission, 1, 70).1);
    let (gone, _) = try_admit(&admission, 1, 40);
    let (mut small, _) = try_admit(&admission, 2, 10);
    drop(gone);
    let _small = admitted(poll_once(&mut small));
    assert_eq!((admission.running(), admission.waiting(), admission.bytes()), (2, 0, 80));
    let (mut late, _) = try_admit(&admission, 1, 30);
    tokio::time::advance(Duration::from_secs(1)).await;
    let (mut small, _) = try_admit(&admission, 2, 10);
    tokio::time::advance(Duration::from_millis(1001)).await;
    assert_eq!(poll_once(&mut late).unwrap().unwrap_err(), Refused);
    drop(admitted(poll_once(&mut small)));
}

#[tokio::test(start_paused = true)]
async fn reservation_grows_into_free_memory() {
    let admission = admission(10, 100, 10);
    let one = admitted(try_admit(&admission, 1, 10).1);
    let other = admitted(try_admit(&admission, 2, 10).1);
    assert_eq!((one.hold(60).await, admission.bytes()), (Ok(()), 70));
    assert_eq!((one.hold(20).await, admission.bytes()), (Ok(()), 70), "the reservation never shrinks");
    assert_eq!((other.hold(41).await, admission.bytes()), (Err(Refused), 60));
    assert_eq!((other.hold(40).await, admission.bytes()), (Ok(()), 100));
    drop(one);
    assert_eq!((other.hold(1000).await, admission.bytes()), (Ok(()), 100), "a single request may use all memory");
    drop(other);
    assert_eq!((admission.running(), admission.bytes()), (0, 0));
}

/// Each request holds memory that the other needs.
#[tokio::test(start_paused = true)]
async fn growing_reservations_do_not_deadlock() {
    let admission = &admission(10, 100, 10);
    let [one, other] = [1, 2].map(|source| admitted(try_admit(admission, source, 40).1)).map(|request| async move {
        let held = request.hold(90).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        (held, admission.bytes())
    });
    assert_eq!(tokio::join!(one, other), ((Ok(()), 90), (Ok(()), 90)));
    assert_eq!((admission.running(), admission.bytes()), (0, 0));
}

/// Any number of slow requests from one address leaves capacity for other addresses.
#[tokio::test(start_paused = true)]
async fn one_source_never_takes_all_permits_or_memory() {
    let admission = admission(90, 9000, 1000);
    let mut greedy = Vec::new();
    let mut waits = Vec::new();
    for _ in 0..200 {
        match try_admit(&admission, 1, 1) {
            (_, Some(outcome)) => greedy.push(outcome.unwrap()),
            (waiting, None) => waits.push(waiting),
        }
    }
    assert_eq!(greedy.len(), 80, "eight times the free permits");
    // Other sources overtake the queued requests, and a second greedy source also leaves capacity free.
    let others: Vec<_> = (0..20).filter_map(|_| try_admit(&admission, 2, 1).1).map(Result::unwrap).collect();
    assert_eq!(others.len(), 9);
    let last = admitted(try_admit(&admission, 3, 1).1);
    assert_eq!(admission.running(), 90);
    drop((last, others));
    assert!(poll_once(&mut waits[0]).is_none(), "the source is at its share");
    greedy.truncate(70);
    assert!(poll_once(&mut waits[0]).is_some());

    // The same applies to memory: a source that holds eight ninths is queued, and others are not.
    let admission = self::admission(1000, 90, 1000);
    let _held: Vec<_> = (0..80).map(|_| admitted(try_admit(&admission, 1, 1).1)).collect();
    let (_more, outcome) = try_admit(&admission, 1, 1);
    assert!(outcome.is_none());
    drop(admitted(try_admit(&admission, 2, 5).1));
    drop(admitted(try_admit(&admission, 1, 0).1));
}

#[tokio::test(start_paused = true)]
async fn writes_that_fill_the_permits_and_the_queue_leave_room_for_reads() {
    for (writers, running) in [(1, 27), (50, 30)] {
        let admission = admission(40, 9000, 20);
        let writes: Vec<_> = (0..200).map(|number| try_admit(&admission, 101 + number % writers, 1)).collect();
        assert_eq!((admission.running(), admission.waiting()), (running, 20));
        assert_eq!(try_admit(&admission, 199, 1).1.is_some_and(|other| other.is_ok()), writers == 1, "one writer leaves room");
        let mut reads: Vec<_> = (0..9).map(|_| admitted(try_admit(&admission, 1, 0).1)).collect();
        if writers == 1 {
            let (mut queued, outcome) = try_admit(&admission, 1, 0);
            assert!(outcome.is_none(), "a write leaves the full queue instead");
            reads.pop();
            drop(admitted(poll_once(&mut queued)));
        }
        drop((writes, reads));
        assert_eq!((admission.running(), admission.waiting(), admission.state.lock().writing), (0, 0, 0));
    }
}

/// Admits a request from one of a proxy's clients, and assigns it. Returns `None` if it has to wait.
fn try_assign(admission: &Arc<Admission>, address: u8, party: Party) -> Option<RequestPermit> {
    let admission = admission.clone();
    let source = source(address).source;
    let mut assigning: Admitting = Box::pin(tokio::task::unconstrained(async move {
        let permit = admission.admit(source.into(), 0).await?;
        permit.assign(party, false).await.map(|()| permit)
    }));
    // The second poll is the request's turn.
    poll_once(&mut assigning).or_else(|| poll_once(&mut assigning)).map(Result::unwrap)
}

#[tokio::test(start_paused = true)]
async fn a_party_leaves_capacity_to_the_others_behind_the_same_address() {
    let admission = admission(90, 9000, 1000);
    let tenant = TenantId(1);
    let flood: Vec<_> = (0..200).filter_map(|_| try_assign(&admission, 1, Party::Anonymous(tenant))).collect();
    assert_eq!(flood.len(), 80);
    for party in [Party::Tenant(tenant), Party::Tenant(TenantId(2)), Party::Anonymous(TenantId(2))] {
        assert!(try_assign(&admission, 1, party).is_some(), "{party:?}");
    }
    drop(flood);
    let flood: Vec<_> = (0..200).filter_map(|number| try_assign(&admission, number % 100, Party::Tenant(tenant))).collect();
    assert_eq!(flood.len(), 88, "many addresses do not give one tenant everything");
    assert!(try_assign(&admission, 1, Party::Tenant(TenantId(2))).is_some());
    drop(flood);
    assert_eq!((admission.running(), admission.waiting(), admission.state.lock().held.len()), (0, 0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_loop_yields_after_each_costly_item_and_not_after_cheap_ones() {
    let permit = admitted(try_admit(&admission(1, 100, 2), 1, 0).1);
    let mut slice = TimeSlice::new(&permit);
    for cost_ms in [0, 1, 0, 0, 1, 1] {
        tokio::time::advance(Duration::from_millis(cost_ms)).await;
        let other = tokio::spawn(async {});
        slice.yield_if_ended().await;
        assert_eq!(other.is_finished(), cost_ms > 0);
    }
}
