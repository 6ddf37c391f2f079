use futures::FutureExt as _;

use super::*;

fn own() -> Party {
    Party::Administrators("own".to_owned())
}

/// Takes all turns of a queue.
async fn fill(admission: &Admission, queue: Queue) -> Vec<Turn> {
    futures::future::try_join_all((0..queue.width()).map(|_| admission.enter(own(), queue, None))).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_request_waits_only_for_those_of_its_party_and_kind() {
    for (index, full) in Queue::ALL.into_iter().enumerate() {
        assert_eq!(full as usize, index);
        let admission = Admission::default();
        let mut running = fill(&admission, full).await;
        let mut next = Box::pin(admission.enter(own(), full, None));
        assert!(next.as_mut().now_or_never().is_none(), "{full:?}");
        let others = [Party::Administrators("other".to_owned()), Party::Users("own".to_owned())].map(|party| (party, full));
        for (party, queue) in Queue::ALL.into_iter().filter(|queue| *queue != full).map(|queue| (own(), queue)).chain(others) {
            let entering = tokio::task::unconstrained(admission.enter(party, queue, None));
            assert!(entering.now_or_never().is_some_and(|turn| turn.is_ok()), "{queue:?} beside {full:?}");
        }
        running.pop();
        assert!(next.await.is_ok());
    }
}

/// M2.
#[tokio::test(start_paused = true)]
async fn a_limit_delays_everything_but_a_revocation() {
    let admission = Admission::default();
    let started = Instant::now();
    let send = |queue| admission.enter(own(), queue, Some(1)).map(|turn| turn.map(drop));
    // As many as one address has connections.
    futures::future::try_join_all([Queue::Reads, Queue::Changes].repeat(16).into_iter().map(send)).await.unwrap();
    assert_eq!(started.elapsed().as_secs(), 30);
    for _ in 0..10 {
        assert!(send(Queue::Reads).now_or_never().is_none());
        send(Queue::DeletedKeys).await.unwrap();
    }
    assert_eq!(started.elapsed().as_secs(), 30);
    send(Queue::Reads).await.unwrap();
    assert_eq!(started.elapsed().as_secs(), 31, "the abandoned requests have spent nothing");
    tokio::time::advance(Duration::from_secs(3)).await;
    admission.enter(Party::Users("other".to_owned()), Queue::Reads, None).await.unwrap();
    assert!(!admission.lanes.lock().contains_key(&own()), "an idle party takes no memory");
}

/// M2.
#[tokio::test(start_paused = true)]
async fn excess_requests_are_refused_at_once_and_the_rest_at_their_deadline() {
    let admission = Admission::default();
    let started = Instant::now();
    let running = fill(&admission, Queue::Reads).await;
    let read = async |_| (admission.enter(own(), Queue::Reads, None).await.err().map(|error| error.code), started.elapsed());
    let revocation = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        admission.enter(own(), Queue::DeletedKeys, None).await.is_ok()
    };
    let (outcomes, is_revoked) = tokio::join!(futures::future::join_all((0..REQUESTS_MAX).map(read)), revocation);
    assert!(is_revoked && outcomes.iter().all(|(code, _)| *code == Some(FailureCode::TooManyAttempts)));
    assert_eq!(outcomes.iter().filter(|(_, waited)| *waited < WAIT_MAX).count(), running.len());
    assert_eq!(admission.refused.load(Ordering::Relaxed), REQUESTS_MAX as u64);
}

/// The work blocks until another task has run, and the runtime has one worker thread.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn work_that_never_yields_leaves_the_worker_thread_to_other_tasks() {
    let turn = Admission::default().enter(own(), Queue::Reads, None).await.unwrap();
    let work = async {
        let (sender, receiver) = std::sync::mpsc::channel();
        cairn_jobs::spawn_bounded(async move { sender.send(()) });
        receiver.recv_timeout(Duration::from_secs(60))
    };
    assert_eq!(cairn_jobs::spawn_bounded(async move { turn.run(Box::pin(work)).await }).await.unwrap(), Ok(()));
}

#[tokio::test]
async fn every_operation_of_a_tenant_takes_a_turn() {
    let credential = crate::caller::Credential::Token("ci@own".to_owned());
    let admin = Admin::unopened();
    let caller = Caller::Network { from: "127.0.0.1:1".parse().unwrap(), credential };
    for operation in endpoints::OPERATIONS.concat().iter().filter(|it| caller.authority().check_operation(it).is_ok()) {
        let turn = admin.request_turn(&caller, operation, b"{}").await.unwrap();
        let queue = Queue::of(operation, b"{}");
        let free = admin.admission.lanes.lock()[&own()].queues[queue as usize].available_permits();
        assert!(turn.threads.is_some() && free == queue.width() - 1, "{}", operation.name);
    }
}

/// ADR 96.
#[tokio::test(start_paused = true)]
async fn requests_that_wait_for_a_lock_keep_no_key_from_being_disabled_or_deleted() {
    let admission = Admission::default();
    let of_state =
        |enabled: bool| Queue::of(&endpoints::SetKeyState::OPERATION, format!(r#"{{"enabled":{enabled}}}"#).as_bytes());
    let private = Queue::of(&endpoints::MakeBucketPrivate::OPERATION, b"{}");
    let _running = (fill(&admission, of_state(true)).await, fill(&admission, private).await);
    let mut waiting = Box::pin(futures::future::join_all((0..REQUESTS_MAX).map(|_| admission.enter(own(), private, None))));
    assert!(tokio::time::timeout(Duration::from_secs(1), waiting.as_mut()).await.is_err());
    for queue in [of_state(false), Queue::of(&endpoints::RevokeKey::OPERATION, b"null")] {
        assert!(tokio::time::timeout(Duration::from_secs(1), admission.enter(own(), queue, None)).await.unwrap().is_ok());
    }
}
