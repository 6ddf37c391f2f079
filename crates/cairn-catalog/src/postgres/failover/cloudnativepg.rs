//! A witness (P4) for CloudNativePG (ADR 32).
//!
//! The witness proves that no successor had been elected when it was called. There are two proofs: the Cluster's status, or that
//! all standbys still stream from the primary. Neither proof delays a promotion, so the witness relies on the write delay after a
//! promotion, or on a fence (P9). It reads the record of the promotion gate (P14) from the primary Lease (`lease.rs`). Cairn's
//! operator writes that record (`driver.rs`).

mod api;
mod driver;
mod early_failover;
mod lease;
mod promotion;
mod receivers;
mod rejoin;
mod status;
mod watchers;

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cairn_types::failover::ManagerReport;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

pub use self::api::CloudNativePgSettings;
use self::api::{ClusterApi, REQUEST_TIMEOUT, TIMED_OUT, promptly};
pub use self::driver::GateDriver;
use self::early_failover::Evidence;
use self::lease::PrimaryLease;
use self::receivers::{Receiver, Receivers};
use self::rejoin::Rejoin;
#[cfg(feature = "fuzz")]
pub use self::status::fuzz_status;
use self::status::{ClusterStatus, Verdict};
use crate::StandbyRepairs;
use crate::postgres::promote::Situation;
use crate::postgres::settings::{LEASE_DURATION, PostgresSettings, Primary, ServerInstance};
use crate::postgres::{Approvals, Confirmation, EarlyFailover, GateState, Members, Witness};

/// What `cairn doctor` reports about CloudNativePG.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CloudNativePgState {
    /// What Cairn's operator has found out.
    pub report: ManagerReport,
    /// Whether the database has the function that frees a standby from a hung primary; `None` if unknown.
    pub can_restart_receivers: Option<bool>,
    /// Whether it has the functions that bring back a standby (P13); `None` if unknown.
    pub can_repair_standbys: Option<bool>,
}

/// The [`Witness`] for a PostgreSQL cluster that CloudNativePG manages.
pub struct CloudNativePg {
    api: ClusterApi,
    receivers: Receivers,
    rejoin: Rejoin,
    /// The latest status, and when it was requested.
    last: Mutex<Option<(Instant, ClusterStatus)>>,
    is_api_failing: AtomicBool,
    voting_zone: Option<String>,
    needs_gate: bool,
    evidence: Mutex<Evidence>,
}

impl CloudNativePg {
    /// `database` gives access to the standbys. Returns an error message if a setting or a credential is invalid.
    pub fn new(settings: &CloudNativePgSettings, database: PostgresSettings) -> Result<Self, String> {
        Ok(Self {
            api: ClusterApi::new(settings)?,
            needs_gate: database.needs_gate(),
            receivers: Receivers::new(database.clone()),
            rejoin: Rejoin::new(database),
            last: Mutex::default(),
            is_api_failing: AtomicBool::new(false),
            voting_zone: settings.voting_zone.clone(),
            evidence: Mutex::default(),
        })
    }

    /// Confirms the primary from the Cluster's status. If the API server is slow, the standbys are queried while the request
    /// continues. The request is not abandoned, because the standbys confirm nothing while one of them is offline.
    async fn confirm(&self, primary: &Primary) -> Result<Confirmation, String> {
        let mut current = std::pin::pin!(self.refresh_status());
        if let Ok(result) = timeout(REQUEST_TIMEOUT, &mut current).await {
            return self.confirm_with(result, primary).await;
        }
        tokio::select! {
            biased;
            result = &mut current => self.confirm_with(result, primary).await,
            Ok(confirmation) = self.confirm_with(Err(TIMED_OUT.to_owned()), primary) => Ok(confirmation),
        }
    }

    /// Confirms the primary from the `current` status, or else from its standbys. If `current` is an error, the last known status
    /// supplies the standbys' addresses. That status can still refuse the primary, but cannot confirm it.
    async fn confirm_with(&self, current: Result<ClusterStatus, String>, primary: &Primary) -> Result<Confirmation, String> {
        let address = primary.endpoint.address.ok_or("a server on a Unix socket is not a CloudNativePG instance")?.ip();
        let (status, api_error) = match current {
            Ok(status) => (status, None),
            Err(error) => {
                let Some(status) = self.last_status() else { return Err(error) };
                if !self.is_api_failing.swap(true, Ordering::Relaxed) {
                    tracing::warn!(error, "cannot read the CloudNativePG Cluster; all standbys must now confirm the primary");
                }
                (status, Some(error))
            }
        };
        status.lease.admit(primary.instance)?;
        let confirmation = Confirmation { remaining: LEASE_DURATION, approvals: approvals(&status) };
        let verdict = status.verdict(address);
        if let Verdict::Refused(reason) = verdict {
            return Err(reason);
        }
        let doubt = match api_error {
            Some(error) => error,
            None if verdict == Verdict::Confirmed => return Ok(confirmation),
            None => "CloudNativePG has started a failover".to_owned(),
        };
        let mut queries = self.receivers.query(&status.standbys(address), primary);
        let mut streaming = 0;
        let needed = status.standby_count();
        while streaming < needed {
            match queries.next().await {
                Some(Receiver::Streaming(_)) => streaming += 1,
                Some(_) => {}
                None => return Err(format!("{doubt}, and only {streaming} of {needed} standbys stream from this server")),
            }
        }
        Ok(confirmation)
    }

    /// Reads the primary Lease. The gate needs early failover, so a gateway without it treats the Lease as absent. No operator
    /// maintains the record in that case.
    async fn lease(&self) -> Result<PrimaryLease, String> {
        if !self.obeys_gate() {
            return Ok(PrimaryLease::default());
        }
        // A gateway that needs no gate may lack the permission, so a refusal counts as no Lease. Once it has seen a record, a
        // refusal is an error, because it does not mean that the record is gone.
        let is_required = self.needs_gate || self.last.lock().as_ref().is_some_and(|(_, last)| last.lease.has_record());
        self.api.lease(is_required).await
    }

    async fn status_with_lease(&self) -> Result<ClusterStatus, String> {
        let (mut status, lease) = futures::try_join!(self.api.status_within_lease(), self.lease())?;
        status.lease = lease;
        Ok(status)
    }

    async fn refresh_status(&self) -> Result<ClusterStatus, String> {
        let requested = Instant::now();
        let status = self.status_with_lease().await?;
        if requested.elapsed() < REQUEST_TIMEOUT && self.is_api_failing.swap(false, Ordering::Relaxed) {
            tracing::info!("the CloudNativePG Cluster is readable again");
        }
        let mut last = self.last.lock();
        if !status.has_failover_quorum && last.as_ref().is_none_or(|(_, last)| last.has_failover_quorum) {
            tracing::error!("a failover can lose commits: set postgresql.synchronous.failoverQuorum in the Cluster");
        }
        if last.as_ref().is_none_or(|(earlier, _)| *earlier <= requested) {
            *last = Some((requested, status.clone()));
        }
        Ok(status)
    }

    fn last_status(&self) -> Option<ClusterStatus> {
        self.last.lock().as_ref().map(|(_, status)| status.clone())
    }

    /// Once CloudNativePG has named a successor, no standby needs a connection to the lost primary (ADR 65).
    async fn redirect_standbys(&self, lost: &Primary) {
        let (Some(status), Some(address)) = (self.last_status(), lost.endpoint.address) else { return };
        if matches!(status.verdict(address.ip()), Verdict::Refused(_)) {
            self.receivers.restart_stuck(&status.standbys(address.ip()), lost).await;
        }
    }

    async fn inspect(&self) -> CloudNativePgState {
        // Only an operator that handles the votes keeps its report current.
        let stored = if self.voting_zone.is_some() { self.api.record(true).await.ok().flatten() } else { None };
        let functions = self.receivers.functions().await;
        let has = |names: &[&str]| functions.as_ref().map(|functions| names.iter().all(|name| functions.contains(*name)));
        CloudNativePgState {
            report: stored.map_or_default(|stored| ManagerReport::read(&stored.annotations())),
            can_restart_receivers: has(&["restart_wal_receiver"]),
            can_repair_standbys: has(&["forks", "keeps_wal", "renew_slot", "request_rewind"]),
        }
    }

    /// The addresses of this primary's standbys in the latest status.
    fn last_standbys(&self, primary: &Primary) -> Vec<IpAddr> {
        let last = self.last.lock();
        let Some((_, status)) = last.as_ref() else { return Vec::new() };
        let Some(address) = primary.endpoint.address else { return Vec::new() };
        status.standbys(address.ip())
    }
}

/// The record of approvals, as it applies to the Cluster's current primary.
fn approvals(status: &ClusterStatus) -> Option<Approvals> {
    status.lease.record().map(|record| Approvals { record: record.clone(), server: status.current_primary.clone() })
}

impl Witness for CloudNativePg {
    fn leader_lease_remaining(&self, primary: Primary) -> BoxFuture<'_, Result<Confirmation, String>> {
        Box::pin(async move { self.confirm(&primary).await })
    }

    fn gate(&self) -> BoxFuture<'_, GateState> {
        Box::pin(async move { self.gate_state().await.unwrap_or_else(GateState::Unknown) })
    }

    fn watchers(&self) -> BoxFuture<'_, Result<Option<Members>, String>> {
        Box::pin(self.read_watchers())
    }

    fn reports_primary(&self) -> BoxFuture<'_, Option<bool>> {
        Box::pin(async {
            let status = self.status_with_lease().await.ok()?;
            Some(status.settled_primary().is_some() && status.lease.holder() == Some(status.current_primary.as_str()))
        })
    }

    fn obeys_gate(&self) -> bool {
        self.voting_zone.is_some()
    }

    fn namespace(&self) -> Option<&str> {
        self.api.namespace()
    }

    fn next_election_consults(&self, primary: Primary, standbys: usize) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let (status, is_unfenced) = futures::join!(promptly(self.status_with_lease()), self.is_unfenced());
            let Some(address) = primary.endpoint.address else { return false };
            let Ok(status) = status else { return false };
            if !is_unfenced || status.lease.fence().is_some() {
                return false;
            }
            if approvals(&status).is_some_and(|approvals| !approvals.allow_standby_reads(&primary)) {
                return false;
            }
            let election_compares_all = status.is_strict && status.has_failover_quorum && status.is_any_one;
            election_compares_all && status.standby_count() == standbys && status.verdict(address.ip()) == Verdict::Confirmed
        })
    }

    fn readmit<'a>(&'a self, primary: &'a Primary) -> BoxFuture<'a, Result<bool, String>> {
        Box::pin(self.check_fence(primary))
    }

    fn maintain<'a>(&'a self, primary: &'a Primary) -> BoxFuture<'a, ()> {
        Box::pin(self.note_receivers(primary))
    }

    fn recover<'a>(&'a self, lost: &'a Primary) -> BoxFuture<'a, ()> {
        Box::pin(self.redirect_standbys(lost))
    }

    fn repair_standbys(&self, leased: Option<ServerInstance>, elapsed: Duration) -> BoxFuture<'_, ()> {
        Box::pin(self.rejoin_standbys(leased, elapsed))
    }

    fn standby_repairs(&self) -> Option<StandbyRepairs> {
        Some(*self.rejoin.repairs.lock())
    }

    fn cloudnativepg(&self) -> BoxFuture<'_, Option<CloudNativePgState>> {
        Box::pin(async move { Some(self.inspect().await) })
    }

    fn early_failover(&self) -> Option<&dyn EarlyFailover> {
        self.voting_zone.is_some().then_some(self)
    }

    fn is_strict(&self) -> BoxFuture<'_, Option<bool>> {
        Box::pin(async move { self.api.status().await.ok().map(|status| status.is_strict) })
    }

    fn situation(&self) -> BoxFuture<'_, Result<Situation, String>> {
        Box::pin(self.read_situation())
    }

    fn promote<'a>(&'a self, situation: &'a Situation, server: &'a str) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(self.request_override(situation, server))
    }
}

impl std::fmt::Debug for CloudNativePg {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("CloudNativePg").finish_non_exhaustive()
    }
}
