//! Probes every server twice a second. Probes find a primary on a later timeline (P4) and the standbys' WAL positions (P6).

use std::sync::Arc;
use std::time::Duration;

use cairn_jobs::{Children, Registration};
use cairn_types::StoreFormat;
use futures::FutureExt as _;
use futures::future::{join, join_all, join3, try_join_all};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_postgres::{Config, Row};

use super::acked_commits::LaneCommit;
use super::decisions::Lsn;
use super::early_reads::keep_connections_ready;
use super::election::{self, Sighting};
use super::primary_monitor::{HEARTBEAT_INTERVAL, PrimaryMonitor};
use super::server_reports::{ProbeFailure, ServerRole};
use super::standbys::{StandbyStatus, Standbys};
use crate::postgres::connection::{INSTANCE, Link, RawConnection, Target, endpoint_of, resolve_targets};
use crate::postgres::failure::{announces_restart, describe};
use crate::postgres::settings::{Endpoint, LEASE_DURATION, PostgresSettings, Primary, ServerInstance};

/// How often host names are resolved.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(2);
const POSITIONS: &str = "(pg_last_wal_receive_lsn() - '0/0')::bigint, (pg_last_wal_replay_lsn() - '0/0')::bigint";

/// Probes all addresses of these hosts, compares the servers (P11, P12), and keeps a connection to each standby ready (P10).
pub(in crate::postgres) fn job(monitor: Arc<PrimaryMonitor>, settings: PostgresSettings, hosts: Vec<Config>) -> Registration {
    // Until it resolves, a name stands for a server that does not respond.
    for host in &hosts {
        monitor.servers.lock().add(endpoint_of(host), Instant::now());
    }
    let hosts: Vec<_> = hosts
        .into_iter()
        .map(|host| Arc::new(Host { known_endpoints: Mutex::new(vec![endpoint_of(&host)]), config: host }))
        .collect();
    Registration::watcher("catalog-probes", move |context| {
        let probe = |host| probe_host(Children::new(context.clone()), monitor.clone(), settings.clone(), host);
        let probes = join_all(hosts.iter().cloned().map(probe));
        let monitor = monitor.clone();
        let settings = settings.clone();
        let comparisons = election::watch(monitor.clone(), settings.clone());
        join3(probes, comparisons, async move { keep_connections_ready(&monitor, &settings).await }).map(drop)
    })
}

/// A host of the connection string.
struct Host {
    /// The addresses that the monitor knows for it. They outlive a panic.
    known_endpoints: Mutex<Vec<Endpoint>>,
    config: Config,
}

/// Each address has its own task, because any of them may hang.
async fn probe_host(mut probes: Children<Endpoint>, monitor: Arc<PrimaryMonitor>, settings: PostgresSettings, host: Arc<Host>) {
    let Host { known_endpoints, config } = &*host;
    loop {
        // If resolution fails, the previous addresses stay.
        if let Ok(targets) = resolve_targets(&settings, config).await {
            let mut endpoints = known_endpoints.lock();
            let mut servers = monitor.servers.lock();
            let before = std::mem::replace(&mut *endpoints, targets.iter().map(|target| target.endpoint.clone()).collect());
            for gone in before.iter().filter(|endpoint| !endpoints.contains(endpoint)) {
                servers.remove(gone);
                monitor.comparisons.lock().probed(gone, None);
            }
            probes.retain(|endpoint| endpoints.contains(endpoint));
            for target in targets {
                servers.add(target.endpoint.clone(), Instant::now());
                let monitor = monitor.clone();
                let settings = settings.clone();
                probes.start(target.endpoint.clone(), move || probe_server(monitor.clone(), settings.clone(), target.clone()));
            }
        }
        sleep(RESOLVE_INTERVAL).await;
    }
}

async fn probe_server(monitor: Arc<PrimaryMonitor>, settings: PostgresSettings, target: Target) {
    let endpoint = &target.endpoint;
    let query = format!("SELECT {INSTANCE}, {POSITIONS}");
    let mut cached: Option<Link> = None;
    loop {
        let next = Instant::now() + HEARTBEAT_INTERVAL;
        let previous = cached.clone();
        let probe = async {
            // Taken out of the cache, so that the connection of a failed or cancelled probe is not reused.
            let link = match cached.take() {
                Some(link) => link,
                None => Arc::new(RawConnection::open_in_any_role(&settings, &target).await?),
            };
            let row = link.client().query_typed_one(&query, &[]).await?;
            Ok::<_, tokio_postgres::Error>((row, link))
        };
        let result = timeout(LEASE_DURATION, probe).await;
        let was_shut_down = previous.is_some_and(|link| link.was_shut_down());
        note_result(&monitor, endpoint, &result, was_shut_down);
        match result {
            Ok(Ok((row, link))) => {
                monitor.observe(endpoint, Some(ServerInstance::of(&row)).filter(ServerInstance::is_primary));
                let status = probed_status(&monitor, &settings, endpoint, &row, &link).await;
                monitor.servers.lock().responded(endpoint, status.map(|status| (status, link.clone())), Instant::now());
                cached = Some(link);
            }
            Ok(Err(error)) if error.as_db_error().is_some() => monitor.servers.lock().responded(endpoint, None, Instant::now()),
            Ok(Err(_)) | Err(_) => monitor.servers.lock().did_not_respond(endpoint),
        }
        sleep_until(next).await;
    }
}

/// A probe's row and its connection. The outer error is a timeout.
type ProbeResult = Result<Result<(Row, Link), tokio_postgres::Error>, tokio::time::error::Elapsed>;

/// Records a probe for the comparison of the servers (P11, P12), and as the server's last outcome.
fn note_result(monitor: &PrimaryMonitor, endpoint: &Endpoint, result: &ProbeResult, was_shut_down: bool) {
    let outcome = match result {
        Ok(Ok((row, _))) if ServerInstance::of(row).is_primary() => Ok(ServerRole::Primary),
        Ok(Ok(_)) => Ok(ServerRole::Standby),
        Ok(Err(error)) => Err(ProbeFailure { error: describe(error), is_restart: was_shut_down || announces_restart(error) }),
        Err(_) => Err(ProbeFailure { error: format!("no response within {} s", LEASE_DURATION.as_secs()), is_restart: false }),
    };
    let sighting = match result {
        Ok(Ok((row, link))) => {
            Some(Sighting { instance: ServerInstance::of(row), positions: [row.get(3), row.get(4)], link: link.clone() })
        }
        Ok(Err(_)) | Err(_) => None,
    };
    monitor.comparisons.lock().probed(endpoint, sighting);
    monitor.servers.lock().note_probe(endpoint, outcome, Instant::now());
}

/// The status of the server that returned a probe's `row`, if it is a standby or a successor that may serve reads (P6).
async fn probed_status(
    monitor: &PrimaryMonitor,
    settings: &PostgresSettings,
    endpoint: &Endpoint,
    row: &Row,
    link: &Link,
) -> Option<StandbyStatus> {
    let status = standby_status(row)?;
    if !status.is_promoted {
        return Some(status);
    }
    let instance = ServerInstance::of(row);
    if !monitor.is_successor(instance) {
        return None;
    }
    let successor = Primary { endpoint: endpoint.clone(), instance };
    successor_status(monitor, settings, &successor, link).await
}

/// The status of a promoted server, if it may serve reads (P6). With the gate, the record must permit it.
async fn successor_status(
    monitor: &PrimaryMonitor,
    settings: &PostgresSettings,
    successor: &Primary,
    link: &Link,
) -> Option<StandbyStatus> {
    let status = readable_status(link).await?;
    if monitor.gate.lock().is_on() {
        timeout(LEASE_DURATION, settings.check_witness(successor)).await.ok()?.ok()?;
    }
    Some(status)
}

/// Parses a probe's row. Returns `None` for a standby that has no receive position, which it gets only once it has replayed its
/// local WAL and started streaming. That position starts at the beginning of a segment, below the replay position, so the higher
/// of the two counts as received. A promotion freezes both positions.
fn standby_status(row: &Row) -> Option<StandbyStatus> {
    let instance = ServerInstance::of(row);
    let received = row.get::<_, Option<Lsn>>(3)?;
    let replayed = row.get::<_, Option<Lsn>>(4)?;
    let is_promoted = instance.is_primary();
    Some(StandbyStatus { instance: instance.as_standby(), received: received.max(replayed), replayed, is_promoted })
}

/// Queries a server's status. Returns `None` if an upgrade has locked this gateway out (U2), or if the server was promoted and
/// shows a heartbeat. The first heartbeat records the timeline, and is visible before any gateway has a lease.
pub(super) async fn readable_status(link: &Link) -> Option<StandbyStatus> {
    let query = format!(
        "SELECT s.* FROM fence, (SELECT {INSTANCE}, {POSITIONS}) s (system, timeline) WHERE format <= {} \
         AND NOT EXISTS (SELECT FROM timelines t WHERE t.system = s.system AND t.timeline = s.timeline)",
        StoreFormat::CURRENT
    );
    let Ok(Ok(row)) = timeout(LEASE_DURATION, link.client().query_typed_one(&query, &[])).await else { return None };
    standby_status(&row)
}

/// Whether the result of a read from `reader` is valid (P6): the standbys are unchanged, and `reader` has the last heartbeat.
/// The second check rules out a diverged standby, which can have the highest position but lacks that heartbeat.
pub(in crate::postgres) async fn confirm_read(monitor: &PrimaryMonitor, standbys: &Standbys<Link>, reader: &Primary) -> bool {
    let heartbeat = async {
        let LaneCommit { lane, number } = monitor.last_mark()?.commit;
        let link = &standbys.all.iter().find(|standby| standby.status.instance == reader.instance)?.link;
        let query = format!("SELECT FROM lanes WHERE id = {lane} AND committed >= {number}");
        timeout(LEASE_DURATION, link.client().query_typed_one(&query, &[])).await.ok()?.ok()
    };
    let (heartbeat_row, is_unchanged) = join(heartbeat, are_unchanged(standbys)).await;
    heartbeat_row.is_some() && is_unchanged
}

/// Queries all standbys again. Returns whether all are still readable, and none has moved or been promoted since its probe.
pub(super) async fn are_unchanged(standbys: &Standbys<Link>) -> bool {
    let state = |status: StandbyStatus| (status.instance, status.received, status.is_promoted);
    let checks = standbys.all.iter().map(|before| async move {
        match readable_status(&before.link).await {
            Some(now) if state(now) == state(before.status) => Ok(()),
            _ => Err(()),
        }
    });
    try_join_all(checks).await.is_ok()
}
