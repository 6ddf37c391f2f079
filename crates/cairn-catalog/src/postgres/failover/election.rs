//! Checks the result of an election, by comparing the primary with the other servers (ADR 79).
//!
//! The primary overtakes a server that is ahead (P11), unless an earlier release has held it (P12). A comparison is due for each
//! new primary, and whenever a server appears or stops following.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, try_join};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_postgres::Client;

use super::decisions::{self, Comparison, History, Lsn};
use super::history;
use super::holds::{self, HELD};
use super::primary_monitor::{HEARTBEAT_INTERVAL, POLL_INTERVAL, PrimaryMonitor, poll_until};
use crate::postgres::connection::{Link, RawConnection, target_for};
use crate::postgres::failure::Failure;
use crate::postgres::settings::{Endpoint, LEASE_DURATION, PostgresSettings, Primary, Replication, ServerInstance};

/// How long a gateway that has just started waits for the first probe of every server.
const FIRST_PROBES_WAIT: Duration = Duration::from_secs(1);
/// Heartbeats advance a standby's WAL twice a second. If this many probes find its positions unchanged, the standby does not
/// follow the primary.
const STALLED_PROBES: u32 = 2;

const OVERTAKE: &str = "SELECT overtake('0/0'::pg_lsn + $1::bigint)";

/// The servers that need an administrator after an election, by their addresses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Divergence {
    /// They have acknowledged changes that the primary lacks, so no gateway uses the primary (P12).
    pub holders: Vec<String>,
    /// They are too far ahead to be overtaken, and could win the next election (P11).
    pub too_far_ahead: Vec<String>,
}

/// A server's response to a probe.
#[derive(Clone)]
pub(super) struct Sighting {
    pub instance: ServerInstance,
    /// What it has received, and what it has replayed.
    pub positions: [Option<Lsn>; 2],
    pub link: Link,
}

struct Responding {
    sighting: Sighting,
    unchanged_probes: u32,
}

/// What a comparison has covered.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Scope {
    primary: ServerInstance,
    events: u64,
}

/// Knows when a comparison is due, and what the last one found.
pub(super) struct Comparisons {
    started: Instant,
    responding: BTreeMap<Endpoint, Responding>,
    /// Counts the reasons to compare again.
    events: u64,
    /// The last comparison that left nothing to do.
    settled: Option<Scope>,
    /// The primary that [`Self::divergence`] is about.
    compared: Option<Primary>,
    pub divergence: Divergence,
}

impl Comparisons {
    pub(super) fn new() -> Self {
        Self {
            started: Instant::now(),
            responding: BTreeMap::new(),
            events: 0,
            settled: None,
            compared: None,
            divergence: Divergence::default(),
        }
    }

    /// Records a probe; `None` if it has failed.
    pub(super) fn probed(&mut self, endpoint: &Endpoint, sighting: Option<Sighting>) {
        let before = self.responding.remove(endpoint);
        let Some(sighting) = sighting else { return };
        let before = before.filter(|before| before.sighting.instance == sighting.instance);
        let unchanged_probes = match &before {
            Some(before) if before.sighting.positions == sighting.positions => before.unchanged_probes.saturating_add(1),
            _ => 0,
        };
        let is_suspect = if sighting.instance.is_primary() {
            self.settled.is_some_and(|settled| settled.primary != sighting.instance)
        } else {
            unchanged_probes == STALLED_PROBES
        };
        if before.is_none() || is_suspect {
            self.request();
        }
        self.responding.insert(endpoint.clone(), Responding { sighting, unchanged_probes });
    }

    /// Makes a comparison due.
    pub(super) fn request(&mut self) {
        self.events += 1;
    }

    /// The primary that is held, if there is one.
    pub(super) fn held(&self) -> Option<&Primary> {
        if self.divergence.holders.is_empty() { None } else { self.compared.as_ref() }
    }

    fn due(&self, primary: &Primary) -> Option<Scope> {
        let scope = Scope { primary: primary.instance, events: self.events };
        if self.settled == Some(scope) { None } else { Some(scope) }
    }

    /// The other servers of the primary's cluster that respond. One server may have several addresses.
    fn others(&self, primary: &Primary) -> BTreeMap<String, Link> {
        let mut processes = vec![primary.instance.started_us];
        let mut others = BTreeMap::new();
        for (endpoint, Responding { sighting, .. }) in &self.responding {
            let ServerInstance { system, started_us, .. } = sighting.instance;
            if *endpoint != primary.endpoint && system == primary.instance.system && !processes.contains(&started_us) {
                processes.push(started_us);
                others.insert(endpoint.to_string(), sighting.link.clone());
            }
        }
        others
    }

    pub(super) fn record(&mut self, primary: &Primary, holders: Vec<String>, comparison: &Comparison) {
        if !holders.is_empty() && holders != self.divergence.holders {
            tracing::error!(primary = %primary.endpoint, "{}", holds::advice(&holders));
        }
        let too_far_ahead = comparison.too_far_ahead.clone();
        if !too_far_ahead.is_empty() && too_far_ahead != self.divergence.too_far_ahead {
            tracing::error!(servers = ?too_far_ahead, "a diverged PostgreSQL server could win the next election; rebuild it (P11)");
        }
        self.compared = Some(primary.clone());
        self.divergence = Divergence { holders, too_far_ahead };
        self.settled = None;
    }
}

/// Whether a comparison may write filler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Filler {
    Allowed,
    /// No standby has acknowledged a commit yet. If this primary is lost now, filler would make it the server that is ahead.
    Deferred,
}

/// Compares the servers if that is due, and acts on the result. Fails if the primary must not be used.
/// `client` is a connection to the primary.
pub(super) async fn check(
    monitor: &PrimaryMonitor,
    settings: &PostgresSettings,
    primary: &Primary,
    client: &Client,
    filler: Filler,
) -> Result<(), Failure> {
    if settings.replication == Replication::Waived {
        return Ok(());
    }
    let first_probes_until = monitor.comparisons.lock().started + FIRST_PROBES_WAIT;
    let are_all_probed = || monitor.servers.lock().outcomes().all(|(_, outcome)| outcome.is_some());
    // After the deadline, the comparison goes ahead with the servers that have responded.
    let _ = timeout_at(first_probes_until, poll_until(are_all_probed)).await;
    let Some(scope) = monitor.comparisons.lock().due(primary) else { return Ok(()) };

    let links = monitor.comparisons.lock().others(primary);
    let (others, have_all_responded) = read_histories(links).await;
    let read = try_join(history::read(client, primary.endpoint.to_string()), holds::holders(client));
    let (on_primary, holders) = timeout(LEASE_DURATION, read).await.map_err(timed_out)??;
    let comparison = decisions::compare(&on_primary, &others);

    let is_held = !holders.is_empty();
    if is_held || comparison != Comparison::default() {
        // Confirm the primary again before acting. If it has been replaced, it must not overtake its successor.
        monitor.admit(settings, primary).await?;
    }
    if is_held {
        monitor.comparisons.lock().record(primary, holders, &Comparison::default());
        monitor.revoke(primary.instance);
        return Err(Failure::Unreachable(HELD.to_owned()));
    }
    monitor.comparisons.lock().record(primary, holders, &comparison);
    if let (Some(position), Filler::Allowed) = (comparison.overtake, filler) {
        timeout(LEASE_DURATION, overtake(settings, primary, position)).await.map_err(timed_out)??;
    }
    // The servers can change while the first commit waits for a standby, so a comparison before that commit, which has
    // `Filler::Deferred`, must be repeated.
    let mut comparisons = monitor.comparisons.lock();
    if have_all_responded && filler == Filler::Allowed && comparisons.divergence == Divergence::default() {
        comparisons.settled = Some(scope);
    }
    Ok(())
}

/// Returns the history of each server that responds, and whether all have responded.
async fn read_histories(links: BTreeMap<String, Link>) -> (Vec<History>, bool) {
    let reads: Vec<_> =
        links.iter().map(|(server, link)| timeout(LEASE_DURATION, history::read(link.client(), server.clone()))).collect();
    let others: Vec<History> = join_all(reads).await.into_iter().flatten().flatten().collect();
    let have_all_responded = others.len() == links.len();
    (others, have_all_responded)
}

fn timed_out(_: tokio::time::error::Elapsed) -> Failure {
    Failure::Unreachable("the comparison of the primary with the other servers timed out".to_owned())
}

async fn overtake(settings: &PostgresSettings, primary: &Primary, position: Lsn) -> Result<(), Failure> {
    let connection = RawConnection::open_instance(settings, target_for(settings, &primary.endpoint)?, primary.instance).await?;
    // The primary may have no standby that follows it.
    connection.client().batch_execute("SET synchronous_commit = local").await?;
    connection.client().execute(OVERTAKE, &[&position]).await?;
    tracing::info!(position, "the PostgreSQL primary is ahead of a server that has not followed its timeline");
    Ok(())
}

/// Runs the comparisons that become due during a lease, so that they delay no heartbeat.
pub(super) async fn watch(monitor: Arc<PrimaryMonitor>, settings: PostgresSettings) {
    loop {
        sleep(POLL_INTERVAL).await;
        let Some(primary) = monitor.verified_primary() else { continue };
        let sighting = {
            let comparisons = monitor.comparisons.lock();
            if comparisons.due(&primary).is_none() {
                continue;
            }
            comparisons.responding.get(&primary.endpoint).map(|server| server.sighting.clone())
        };
        let Some(Sighting { link, .. }) = sighting.filter(|sighting| sighting.instance == primary.instance) else { continue };
        if let Err(error) = check(&monitor, &settings, &primary, link.client(), Filler::Allowed).await {
            tracing::warn!(%error, "the PostgreSQL primary did not pass the comparison with the other servers");
        }
        sleep(HEARTBEAT_INTERVAL / 2).await;
    }
}
