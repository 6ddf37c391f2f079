use super::*;

const PRIMARY: ServerInstance = ServerInstance { system: 1, timeline: 1, started_us: 1 };

fn endpoint(host: &str) -> Endpoint {
    Endpoint { host: host.to_owned(), port: 5432, address: None }
}

fn at(process: i64, received: Lsn) -> StandbyStatus {
    StandbyStatus {
        instance: ServerInstance { system: 1, timeline: 0, started_us: process },
        received,
        replayed: received,
        is_promoted: false,
    }
}

/// The primary `p` and the standbys `a` and `b`, right after the last heartbeat.
struct Cluster {
    servers: Servers<()>,
    membership: Membership,
    heartbeat: Instant,
    now: Instant,
}

impl Cluster {
    fn new() -> Self {
        let now = Instant::now();
        let membership = Membership { connected: 2, sufficient: 2 };
        let mut cluster = Self { servers: Servers::default(), membership, heartbeat: now, now };
        for host in ["p", "a", "b"] {
            cluster.servers.add(endpoint(host), now);
        }
        cluster.probe(1, [at(2, 10), at(3, 10)]);
        cluster.heartbeat = cluster.now;
        cluster
    }

    fn quiescent_at(statuses: [StandbyStatus; 2]) -> Self {
        let mut cluster = Self::new();
        cluster.probe(8, statuses);
        cluster
    }

    fn probe(&mut self, times: u32, statuses: [StandbyStatus; 2]) {
        for _ in 0..times {
            self.now += Duration::from_millis(500);
            for (host, status) in ["a", "b"].into_iter().zip(statuses) {
                self.servers.responded(&endpoint(host), Some((status, ())), self.now);
            }
        }
    }

    fn standbys(&self) -> Option<Standbys<()>> {
        self.servers.standbys(&Primary { endpoint: endpoint("p"), instance: PRIMARY }, self.membership, self.heartbeat).ok()
    }

    fn reader(&self) -> Option<String> {
        Some(self.standbys()?.reader(self.now)?.endpoint.host.clone())
    }
}

/// P6.
#[test]
fn reads_start_only_after_every_lease_has_lapsed() {
    let mut cluster = Cluster::new();
    cluster.probe(7, [at(2, 20), at(3, 20)]);
    assert_eq!(cluster.reader(), None, "the last WAL may be a heartbeat");
    cluster.probe(1, [at(2, 20), at(3, 20)]);
    assert!(cluster.reader().is_some());
    cluster.probe(1, [at(2, 30), at(3, 30)]);
    assert_eq!(cluster.reader(), None, "the primary is back");
    cluster.now += Duration::from_mins(1);
    assert_eq!(cluster.reader(), None, "the gateway was stalled and has not probed");
}

/// P6.
#[test]
fn a_commit_on_one_standby_is_read_only_once_it_is_durable() {
    let mut cluster = Cluster::quiescent_at([at(2, 20), at(3, 30)]);
    assert_eq!((cluster.reader(), cluster.standbys().unwrap().awaiting_witness()), (None, Some(30)));
    cluster.servers.mark_durable(ServerInstance { timeline: 2, ..PRIMARY }, 30);
    assert_eq!(cluster.reader(), None, "that position belongs to another primary");
    cluster.servers.mark_durable(PRIMARY, 30);
    assert_eq!(cluster.reader().as_deref(), Some("b"));
    cluster.probe(8, [at(2, 20), at(3, 40)]);
    assert_eq!(cluster.reader(), None, "this WAL may have arrived after the election");
    cluster.membership.sufficient = 1;
    assert_eq!(cluster.standbys().unwrap().awaiting_witness(), None, "an election ignores an asynchronous standby");
}

/// P6, P7.
#[test]
fn incomplete_replay_delays_reads_but_not_a_failover() {
    let behind = |process| StandbyStatus { replayed: 15, ..at(process, 20) };
    let mut cluster = Cluster::quiescent_at([behind(2), behind(3)]);
    assert!(cluster.reader().is_none() && cluster.standbys().unwrap().are_quiescent(cluster.now));
    cluster.probe(1, [behind(2), at(3, 20)]);
    assert_eq!(cluster.reader().as_deref(), Some("b"));
}

/// P6.
#[test]
fn a_restarted_standby_does_not_count() {
    assert!(Cluster::quiescent_at([at(2, 20), at(4, 20)]).standbys().is_none(), "another process");
    assert!(Cluster::quiescent_at([at(2, 20), at(3, 5)]).standbys().is_none(), "the position went back");
}

/// P6.
#[test]
fn every_possible_member_of_a_commit_quorum_must_respond() {
    let is_refused_after = |change: &dyn Fn(&mut Cluster)| {
        let mut cluster = Cluster::quiescent_at([at(2, 20), at(3, 20)]);
        change(&mut cluster);
        cluster.standbys().is_none()
    };
    assert!(!is_refused_after(&|_| {}));
    assert!(is_refused_after(&|cluster| cluster.servers.did_not_respond(&endpoint("b"))));
    assert!(is_refused_after(&|cluster| cluster.servers.responded(&endpoint("b"), None, cluster.now)), "b is a primary in use");
    assert!(is_refused_after(&|cluster| cluster.servers.add(endpoint("c"), cluster.now)), "c has never responded");
    assert!(is_refused_after(&|cluster| cluster.membership.connected = 3), "the connection string omits a standby");
    let only_one = |cluster: &mut Cluster| {
        cluster.servers.remove(&endpoint("b"));
        cluster.membership = Membership { connected: 1, sufficient: 1 };
    };
    assert!(is_refused_after(&only_one), "b is missing from DNS");
    let two_addresses = |cluster: &mut Cluster| {
        cluster.probe(1, [at(2, 20), at(2, 20)]);
        cluster.heartbeat = cluster.now;
    };
    assert!(is_refused_after(&two_addresses), "both addresses lead to one server");
}

/// P6.
#[test]
fn reads_outlast_a_promotion_only_if_the_new_primary_has_everything() {
    let promoted = |status| StandbyStatus { is_promoted: true, ..status };
    for (statuses, reader) in [([at(2, 20), promoted(at(3, 30))], Some("b")), ([promoted(at(2, 20)), at(3, 30)], None)] {
        let mut cluster = Cluster::quiescent_at([at(2, 20), at(3, 30)]);
        cluster.servers.mark_durable(PRIMARY, 30);
        cluster.probe(1, statuses);
        assert_eq!(cluster.reader().as_deref(), reader);
    }
}

/// P10.
#[test]
fn a_mark_covers_only_earlier_transactions_when_their_ids_wrap() {
    const WRAP: i64 = 1 << 32;
    for oldest_running in [1000, WRAP - 5, WRAP + 4, 7 * WRAP - 1] {
        let mark = Mark { oldest_running, commit: LaneCommit { lane: 1, number: 1 }, sent: Instant::now() };
        let next = oldest_running + 20;
        assert!(!mark.covers(3, oldest_running), "a standby that lacks the heartbeat");
        for distance in [-(3 << 30), -500, -1, 0, 1, 19] {
            let xmin = (oldest_running + distance).rem_euclid(WRAP);
            assert_eq!(mark.covers(xmin, next), distance < 0, "{distance} from {oldest_running}");
        }
    }
}

/// P7.
#[test]
fn a_primary_that_announced_its_restart_is_lost_only_if_that_takes_too_long() {
    let Cluster { mut servers, now, .. } = Cluster::new();
    let primary = endpoint("p");
    let after = |seconds| now + Duration::from_secs(seconds);
    let limit = Some(Duration::from_secs(20));
    let failed = |is_restart| Err(ProbeFailure { error: String::new(), is_restart });
    servers.responded(&primary, None, now);
    servers.note_probe(&primary, failed(true), now);
    servers.note_probe(&primary, failed(false), after(1));
    assert!(!servers.is_lost(&primary, limit, after(19)) && servers.is_lost(&primary, limit, after(20)));
    assert!(servers.is_lost(&primary, None, after(3)));
    // It keeps saying that it is starting.
    servers.responded(&primary, None, after(20));
    servers.note_probe(&primary, failed(true), after(20));
    assert!(servers.is_lost(&primary, limit, after(20)) && !servers.is_lost(&primary, None, after(20)));
    // It is back, and then fails without an announcement.
    servers.note_probe(&primary, Ok(ServerRole::Primary), after(20));
    servers.note_probe(&primary, failed(false), after(21));
    assert!(!servers.is_lost(&primary, limit, after(22)) && servers.is_lost(&primary, limit, after(23)));
}
