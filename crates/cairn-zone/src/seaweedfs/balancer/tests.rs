use super::*;

const CHUNK: u64 = 4 << 20;
const NAMES: [&str; 6] = ["0", "1", "2", "3", "4", "5"];

fn set_free(balancer: &mut Balancer, gibibytes: &[u64]) {
    balancer.set_servers(&NAMES.into_iter().zip(gibibytes.iter().map(|free| free << 30)).collect());
}

fn with_free(gibibytes: &[u64]) -> Balancer {
    let mut balancer = Balancer::new(Settings::default(), 1);
    set_free(&mut balancer, gibibytes);
    balancer
}

/// How many of these consecutive writes each server gets.
fn shares(balancer: &mut Balancer, writes: usize) -> [usize; 6] {
    let mut shares = [0; 6];
    for _ in 0..writes {
        let server = balancer.ranked(Instant::now()).remove(0);
        balancer.begin_write(&server, CHUNK);
        balancer.end_write(&server, CHUNK);
        shares[server.parse::<usize>().unwrap()] += 1;
    }
    shares
}

#[test]
fn shares_follow_the_free_space_within_limits() {
    assert_eq!(shares(&mut with_free(&[9; 6]), 60), [10; 6]);
    let found = shares(&mut with_free(&[0, 50, 100, 250]), 310);
    assert!(found.into_iter().zip([10, 50, 100, 150]).all(|(found, share)| found.abs_diff(share) <= 2), "{found:?}");
}

#[test]
fn an_added_server_gets_its_share_and_a_removed_one_gets_nothing() {
    let mut balancer = with_free(&[9; 2]);
    shares(&mut balancer, 1_000);
    set_free(&mut balancer, &[9; 6]);
    assert_eq!(shares(&mut balancer, 60), [10; 6]);
    set_free(&mut balancer, &[9; 3]);
    assert_eq!(shares(&mut balancer, 30), [10, 10, 10, 0, 0, 0]);
}

#[test]
fn a_busy_server_is_skipped_and_catches_up_only_a_little() {
    let mut balancer = with_free(&[9; 3]);
    balancer.begin_write("0", 1);
    assert_eq!(shares(&mut balancer, 1_000)[0], 0);
    balancer.end_write("0", 1);
    assert!((30..=36).contains(&shares(&mut balancer, 90)[0]));
}

#[test]
fn a_burst_leaves_the_only_ready_server() {
    let mut balancer = with_free(&[9; 6]);
    let readiness = |server: &str| if server == "0" { Readiness::Ready } else { Readiness::NeedsVolume };
    let mut on_ready = 0;
    for _ in 0..60 {
        let ranked = balancer.ranked(Instant::now());
        let server = &ranked[balancer.soonest(&ranked, readiness).unwrap()];
        balancer.begin_write(server, CHUNK);
        on_ready += usize::from(server == "0");
    }
    assert_eq!(on_ready, 10);
}

#[test]
fn small_writes_share_a_turn() {
    let now = Instant::now();
    let mut balancer = with_free(&[9; 2]);
    balancer.begin_turn("1", now);
    balancer.begin_write("1", TURN_BYTES - 1);
    assert_eq!(balancer.in_turn(now), Some("1"));
    assert_eq!(balancer.in_turn(now + balancer.settings.assignment_age_max), None);
    balancer.begin_write("1", 1);
    assert_eq!(balancer.in_turn(now), None);
}

#[test]
fn hung_and_failed_preparations_do_not_block_other_servers() {
    let now = Instant::now();
    let mut balancer = with_free(&[9; 6]);
    let next = NAMES.map(str::to_owned);
    assert_eq!(balancer.begin_preparations(&next, |_| false, now), ["0", "1"]);
    assert!(balancer.begin_preparations(&next, |_| false, now).is_empty());
    assert_eq!(balancer.begin_preparations(&next, |server| server == "2", now + 2 * PREPARATION_LATE_AFTER), ["3"]);
    for _ in 0..100 {
        balancer.end_preparation("0", Preparation::Failed, now);
        balancer.end_preparation("1", Preparation::NoMaster, now);
    }
    assert_eq!([AVOID_FOR_MAX / 2, AVOID_FOR_MAX].map(|later| balancer.ranked(now + later).len()), [5, 6]);
}
