use super::*;
use crate::postgres::ConnectionString;

const INSTANCE: ServerInstance = ServerInstance { system: 1, timeline: 1, started_us: 1 };

fn primary(host: &str, instance: ServerInstance) -> Arc<Primary> {
    Arc::new(Primary { endpoint: Endpoint { host: host.to_owned(), port: 5432, address: None }, instance })
}

fn monitor() -> Arc<PrimaryMonitor> {
    PrimaryMonitor::new(&PostgresSettings::new(ConnectionString::new("host=a")))
}

fn beat(sent: Instant, instance: ServerInstance) -> Beat {
    let time = CatalogTime(0);
    Beat {
        sent,
        primary: primary("a", instance),
        writes_from: sent,
        incarnations: None,
        epoch: 0,
        time,
        membership: None,
        has_excluded: false,
        mark: Mark { oldest_running: 0, commit: LaneCommit { lane: 0, number: 0 }, sent },
        is_revoked: false,
    }
}

fn grant_lease(monitor: &PrimaryMonitor, sent: Instant, instance: ServerInstance) {
    monitor.last.send_replace(Some(beat(sent, instance)));
}

/// P4: a paused process finds a response and an expired lease at once. The server may have been replaced before it responded.
#[tokio::test]
async fn a_response_after_the_lease_is_discarded() {
    let monitor = monitor();
    let now = Instant::now();
    let other = ServerInstance { timeline: 2, ..INSTANCE };
    grant_lease(&monitor, now + Duration::from_mins(10), INSTANCE);
    assert_eq!(monitor.under_lease(INSTANCE, false, async { 5 }).await, Ok(5));
    assert_eq!(monitor.under_lease(other, false, async { 5 }).await, Err(NOT_PROVEN), "a server without a lease");
    // The lease expires while the response is in flight, and the caller sees both at once.
    let response = monitor.under_lease(INSTANCE, false, async {
        tokio::task::yield_now().await;
        grant_lease(&monitor, now.checked_sub(LEASE_DURATION).expect("an earlier time"), INSTANCE);
        5
    });
    assert_eq!(response.await, Err(NOT_PROVEN), "the response arrived after the lease expired");
    // The wait for a response ends with the lease.
    grant_lease(&monitor, Instant::now() + Duration::from_mins(10), INSTANCE);
    let ended = futures::join!(monitor.under_lease(INSTANCE, false, std::future::pending::<()>()), async {
        monitor.last.send_replace(None)
    });
    assert_eq!(ended.0, Err(NOT_PROVEN));
}

/// P3: the standbys are found missing during a write. That write may have only one copy, but reads stay valid.
#[tokio::test]
async fn a_write_in_flight_fails_when_the_standbys_are_gone() {
    let monitor = monitor();
    grant_lease(&monitor, Instant::now() + Duration::from_mins(10), INSTANCE);
    let standby_lost = async {
        tokio::task::yield_now().await;
        monitor.has_no_standby.store(true, Ordering::Release);
        5
    };
    assert_eq!(monitor.under_lease(INSTANCE, true, standby_lost).await, Err(NO_STANDBY));
    assert_eq!(monitor.under_lease(INSTANCE, false, async { 5 }).await, Ok(5));
    // A write that waits for a lock is abandoned.
    monitor.has_no_standby.store(false, Ordering::Release);
    let ended = futures::join!(monitor.under_lease(INSTANCE, true, std::future::pending::<()>()), async {
        monitor.has_no_standby.store(true, Ordering::Release);
        monitor.last.send_modify(|_| {});
    });
    assert_eq!(ended.0, Err(NO_STANDBY));
}

/// P4: two servers that were promoted independently have the same timeline number. A lease on one does not cover the other, and
/// without a witness neither is used.
#[tokio::test]
async fn a_timeline_number_does_not_identify_a_server() {
    let one = ServerInstance { timeline: 2, ..INSTANCE };
    let other = ServerInstance { timeline: 2, started_us: 2, ..INSTANCE };
    let monitor = monitor();
    grant_lease(&monitor, Instant::now() + Duration::from_mins(10), one);
    assert_eq!(monitor.under_lease(one, false, async { 5 }).await, Ok(5));
    assert_eq!(monitor.under_lease(other, false, async { 5 }).await, Err(NOT_PROVEN));
    monitor.observe(&primary("a", one).endpoint, Some(one));
    assert!(monitor.verified_primary().is_some() && !monitor.is_replaced(&primary("a", one)), "a server does not replace itself");
    monitor.observe(&primary("b", other).endpoint, Some(other));
    assert!(monitor.verified_primary().is_none(), "there are two primaries");
    assert!(monitor.is_replaced(&primary("a", one)) && monitor.is_replaced(&primary("b", other)));
    // As soon as one of them is a standby, the other is usable.
    monitor.observe(&primary("b", other).endpoint, None);
    assert!(!monitor.is_replaced(&primary("a", one)));
    // A server of another cluster behind a stale DNS name is ignored.
    monitor.observe(&primary("c", INSTANCE).endpoint, Some(ServerInstance { system: 9, timeline: 7, started_us: 1 }));
    assert!(!monitor.is_replaced(&primary("a", one)));
}

/// P4: a standby that was promoted by mistake stops the service until it has been a standby again for a minute.
#[tokio::test(start_paused = true)]
async fn a_later_timeline_is_ignored_after_its_server_is_demoted() {
    let monitor = monitor();
    let mistake = primary("b", ServerInstance { timeline: 2, started_us: 2, ..INSTANCE });
    monitor.observe(&mistake.endpoint, Some(mistake.instance));
    let held = primary("a", INSTANCE);
    assert!(monitor.is_replaced(&held));
    for _ in 0..59 {
        monitor.observe(&mistake.endpoint, None);
        assert!(monitor.is_replaced(&held), "other gateways may still use the promoted server");
        tokio::time::advance(Duration::from_secs(1)).await;
    }
    tokio::time::advance(Duration::from_secs(2)).await;
    monitor.observe(&mistake.endpoint, None);
    assert!(!monitor.is_replaced(&held));
}

/// P4: the start of writes is decided when a server is first seen, whatever the database reports later.
#[tokio::test(start_paused = true)]
async fn the_write_delay_follows_the_gateways_own_clock() {
    let start = Instant::now();
    let seconds = Duration::from_secs;
    // A new gateway, on a timeline that is older than any lease on an earlier one.
    let fresh = monitor();
    assert_eq!(fresh.writes_from(&primary("a", INSTANCE), seconds(60), start), start);
    // The same on a new timeline. Later reports of its age change nothing.
    let fresh = monitor();
    assert_eq!(fresh.writes_from(&primary("a", INSTANCE), seconds(0), start), start + seconds(5));
    for age in [0, 0, 3600] {
        assert_eq!(fresh.writes_from(&primary("a", INSTANCE), seconds(age), start + seconds(4)), start + seconds(5));
    }
    // A restart at the same endpoint is not a promotion. The same timeline at another endpoint may be one.
    let again = ServerInstance { started_us: 9, ..INSTANCE };
    assert_eq!(fresh.writes_from(&primary("a", again), seconds(60), start + seconds(6)), start + seconds(5));
    let elsewhere = ServerInstance { started_us: 10, ..INSTANCE };
    assert_eq!(fresh.writes_from(&primary("b", elsewhere), seconds(60), start + seconds(7)), start + seconds(12));
    // A gateway that used the previous timeline always waits, whatever age the database reports.
    let next = ServerInstance { timeline: 2, started_us: 11, ..INSTANCE };
    assert_eq!(fresh.writes_from(&primary("b", next), seconds(3600), start + seconds(20)), start + seconds(25));
}
