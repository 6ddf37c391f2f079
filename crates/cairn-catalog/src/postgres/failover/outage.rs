//! What a gateway does while its heartbeats fail: it prepares reads from the standbys (P6), and votes for a failover (P7, P9).

use std::sync::Arc;
use std::time::Duration;

use cairn_jobs::Registration;
use futures::FutureExt as _;
use futures::future::{OptionFuture, join, join4};
use tokio::time::{Instant, sleep, timeout};

use super::primary_monitor::{HEARTBEAT_INTERVAL, POLL_INTERVAL, PrimaryMonitor};
use super::probes::are_unchanged;
use super::protection;
use crate::postgres::Witness;
use crate::postgres::settings::{LEASE_DURATION, PostgresSettings, Replication};

/// The age at which the last heartbeat starts an outage. The witness must confirm the standbys' position before the election.
const OVERDUE: Duration = HEARTBEAT_INTERVAL.saturating_mul(2);

/// How long standby reads must be disabled before that is logged. A standby's restart takes less.
const WARN_AFTER: Duration = Duration::from_secs(30);

/// How often the standbys are compared with the primary (P13), with a lease and without one.
const REPAIR_INTERVAL: Duration = Duration::from_secs(5);
const URGENT_REPAIR_INTERVAL: Duration = Duration::from_secs(2);

/// Without probes (`is_probed`), the gateway knows no standbys. The job then handles no outages, and reports that standby reads
/// and early failover are disabled.
pub(in crate::postgres) fn job(monitor: Arc<PrimaryMonitor>, settings: &PostgresSettings, is_probed: bool) -> Registration {
    let witness = settings.witness.clone();
    let is_replicated = settings.replication == Replication::Required;
    let settings = settings.clone();
    Registration::watcher("catalog-failover", move |_| {
        let handling = is_probed.then(|| handle_outages(monitor.clone(), witness.clone()));
        let reporting = is_replicated.then(|| report_readiness(monitor.clone()));
        let maintaining = match witness.clone() {
            Some(witness) if is_replicated => {
                Some(join(maintain(monitor.clone(), witness.clone()), repair_standbys(monitor.clone(), witness)))
            }
            _ => None,
        };
        let gate = protection::watch(monitor.clone(), settings.clone());
        join4(OptionFuture::from(handling), OptionFuture::from(reporting), OptionFuture::from(maintaining), gate).map(drop)
    })
}

/// Logs when standby reads and early failover become unavailable, and when they return.
async fn report_readiness(monitor: Arc<PrimaryMonitor>) {
    let mut enabled_at = Instant::now();
    let mut logged = None;
    loop {
        sleep(HEARTBEAT_INTERVAL).await;
        let reason = monitor.standby_reads_disabled();
        if reason.is_none() {
            enabled_at = Instant::now();
            if logged.take().is_some() {
                tracing::info!("standby reads and early failover are available again");
            }
        } else if reason != logged && enabled_at.elapsed() >= WARN_AFTER {
            tracing::warn!(reason, "standby reads and early failover are disabled");
            logged = reason;
        }
    }
}

/// Lets the witness prepare for an outage, and help to end one.
async fn maintain(monitor: Arc<PrimaryMonitor>, witness: Arc<dyn Witness>) {
    let mut last_primary = None;
    loop {
        sleep(HEARTBEAT_INTERVAL).await;
        if let Some(primary) = monitor.verified_primary() {
            witness.maintain(&primary).await;
            last_primary = Some(primary);
        } else if let Some(lost) = &last_primary {
            witness.recover(lost).await;
        }
    }
}

async fn repair_standbys(monitor: Arc<PrimaryMonitor>, witness: Arc<dyn Witness>) {
    loop {
        let interval = if monitor.verified_primary().is_some() { REPAIR_INTERVAL } else { URGENT_REPAIR_INTERVAL };
        sleep(interval).await;
        witness.repair_standbys(monitor.verified_primary().map(|primary| primary.instance), interval).await;
    }
}

async fn handle_outages(monitor: Arc<PrimaryMonitor>, witness: Option<Arc<dyn Witness>>) {
    let early_failover = witness.as_deref().and_then(Witness::early_failover);
    let mut was_readable = false;
    let mut next_confirmation = Instant::now();
    let mut last_error = None;
    loop {
        sleep(POLL_INTERVAL).await;
        let outage = monitor.standbys(OVERDUE);
        // The standbys' highest position serves reads only if the witness confirms that it survives the election (P6).
        if let (Some(witness), Some((primary, standbys))) = (&witness, &outage)
            && let Some(position) = standbys.awaiting_witness()
            && Instant::now() >= next_confirmation
        {
            let confirmation = witness.next_election_consults(primary.clone(), standbys.all.len());
            if timeout(LEASE_DURATION, confirmation).await == Ok(true) {
                monitor.servers.lock().mark_durable(primary.instance, position);
            } else {
                next_confirmation = Instant::now() + HEARTBEAT_INTERVAL / 2;
            }
        }

        let is_readable = monitor.readable_standbys().is_some();
        if is_readable && !was_readable {
            tracing::warn!("no PostgreSQL primary is usable: reads use the standbys, and writes wait");
        }
        was_readable = is_readable;

        let Some(failover) = early_failover else { continue };
        if !monitor.knows_membership() {
            continue;
        }
        let now = Instant::now();
        let lost = outage.filter(|(primary, standbys)| {
            standbys.are_quiescent(now)
                && standbys.promoted().next().is_none()
                && monitor.servers.lock().is_lost(&primary.endpoint, failover.restart_max(), now)
        });
        let Some((primary, standbys)) = lost else {
            failover.withdraw().await;
            last_error = None;
            continue;
        };
        match failover.vote(&primary, Box::pin(are_unchanged(&standbys))).await {
            Ok(true) => {
                tracing::warn!(host = primary.endpoint.host, "released the leader lock of the unreachable PostgreSQL primary");
            }
            Err(error) if last_error.as_ref() != Some(&error) => {
                tracing::warn!(error, "cannot vote for an early failover; retrying");
                last_error = Some(error);
            }
            Ok(false) | Err(_) => {}
        }
    }
}
