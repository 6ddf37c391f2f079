use super::*;

fn settings() -> Settings {
    Settings { assign_count: 3, assignment_age_max: Duration::from_secs(5), ..Settings::default() }
}

fn server(name: &str) -> Server {
    Server::new(&format!("{name}:80"), 0).unwrap()
}

fn picked(picked: &Picked) -> (u32, bool) {
    match picked {
        Picked::Fresh(assigned) => (assigned.volume, true),
        Picked::Old(assigned) => (assigned.volume, false),
        Picked::Nothing => (0, false),
    }
}

#[tokio::test(start_paused = true)]
async fn volumes_rotate_until_their_assignment_is_used_up_or_expired() {
    let mut state = AssignmentState::default();
    let now = Instant::now();
    assert_eq!(picked(&state.pick(1, now)), (0, false));
    state.renew(vec![(7, vec![server("a")]), (8, vec![server("b")])], u64::MAX, &settings(), now);
    let turns = [1, TURN_BYTES, TURN_BYTES, 1, 1, 1].map(|bytes| picked(&state.pick(bytes, now)).0);
    assert_eq!(turns, [7, 7, 8, 7, 8, 8], "small writes share a volume");
    assert!(!picked(&state.pick(1, now)).1, "used up: still writable, but due for renewal");
    state.renew(vec![(7, vec![server("a")]), (7, vec![server("a")])], 100, &settings(), now);
    assert_eq!((0..7).filter(|_| picked(&state.pick(1, now)).1).count(), 6, "named twice, good for twice as many");
    state.renew(vec![(9, vec![server("a")])], 100, &settings(), now);
    assert_eq!(picked(&state.pick(1, now + Duration::from_secs(5))), (9, false), "old");
    state.renew(Vec::new(), 100, &settings(), now);
    assert_eq!(picked(&state.pick(1, now)).0, 9, "an empty response keeps the assignments");
}

#[tokio::test(start_paused = true)]
async fn an_assignment_is_renewed_when_its_booking_is_used_up() {
    let mut state = AssignmentState::default();
    let now = Instant::now();
    state.renew(vec![(7, vec![server("a")])], 100, &settings(), now);
    let fresh: Vec<bool> = (0..3).map(|_| picked(&state.pick(50, now)).1).collect();
    assert_eq!(fresh, [true, true, false]);
}

#[test]
fn bookings_follow_the_bytes_written() {
    const CHUNK: u64 = 4 << 20;
    const VOLUME: u64 = 2 << 30;
    let booking = |written_bytes, write_bytes| {
        AssignmentState { written_bytes, ..AssignmentState::default() }.next_booking(write_bytes, 3, VOLUME)
    };
    assert_eq!(booking(0, CHUNK), CHUNK, "an idle gateway books one write");
    assert_eq!(booking(3 * CHUNK, CHUNK), 2 * CHUNK);
    assert_eq!(booking(3_000, 100), 2_000, "small writes book little");
    assert_eq!(booking(1_000 * CHUNK, CHUNK), VOLUME / 128);
    let mut state = AssignmentState { written_bytes: 1_000 * CHUNK, ..AssignmentState::default() };
    state.next_booking(CHUNK, 3, VOLUME);
    assert_eq!(state.next_booking(CHUNK, 3, VOLUME), CHUNK, "a burst is booked once");
}

#[tokio::test(start_paused = true)]
async fn failed_volumes_and_servers_are_avoided_for_a_while() {
    let masters = Masters::new(
        &super::super::settings::Cluster::new(Vec::new()),
        &settings(),
        "c",
        Arc::new(super::super::grpc::GrpcClient::new(
            &super::super::settings::Cluster::new(Vec::new()),
            &settings(),
            Arc::default(),
        )),
    );
    let assignments = Arc::new(Assignments::new(Arc::new(masters), settings()));
    let named = || vec![(7, vec![server("a"), server("c")]), (8, vec![server("b")]), (9, vec![server("c")])];
    let renew = || assignments.state.lock().renew(named(), 100, &settings(), Instant::now());
    let volumes = || {
        let mut volumes: Vec<u32> = assignments.state.lock().ready.iter().map(|ready| ready.assigned.volume).collect();
        volumes.sort_unstable();
        volumes
    };
    renew();
    assignments.avoid_volume(8);
    assert_eq!(volumes(), [7, 9]);
    assignments.avoid_server(&server("c"));
    assert_eq!(volumes(), [] as [u32; 0], "every replica's server counts");
    renew();
    assert_eq!(volumes(), [] as [u32; 0], "a master does not know yet");
    assert!(matches!(assignments.take(1).await, Err(AssignError::NoMaster(_))), "no master is configured");
    tokio::time::advance(settings().avoid_for).await;
    renew();
    assert_eq!(volumes(), [7, 8, 9]);
}
