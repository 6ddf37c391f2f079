//! What a gateway needs from the cluster manager.

use std::time::Duration;

use futures::future::BoxFuture;

use super::promote::{Situation, UNSUPPORTED};
use crate::StandbyRepairs;
use crate::postgres::{Approvals, CloudNativePgState, ElectionSettings, GateState, Members, Primary, ServerInstance};

/// A witness's proof that a server is the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Confirmation {
    /// How long the server remains the leader at least.
    pub remaining: Duration,
    /// `None` if the record of approvals does not exist (P14).
    pub approvals: Option<Approvals>,
}

impl From<Duration> for Confirmation {
    fn from(remaining: Duration) -> Self {
        Self { remaining, approvals: None }
    }
}

/// The authority that decides which server is the primary (P4), such as Patroni's lock in etcd.
pub trait Witness: Send + Sync {
    /// A lower bound on how long this server remains the leader, measured from the call, whatever happens afterwards. Fails if
    /// the server is not the leader or that cannot be determined.
    ///
    /// An implementation must meet these conditions:
    ///
    /// - The result is about the server instance at that *address*. A host name may resolve elsewhere by the time it is checked.
    /// - The time is counted from a renewal that the lock service has *proven*. Patroni's REST API is no proof: `dcs_last_seen`
    ///   is the time of a read, and a Patroni that cannot query its PostgreSQL keeps reading without renewing until the lock
    ///   expires.
    /// - While elections are disabled (Patroni's `pause`), the lock guarantees nothing, so the call fails.
    /// - The call fails if the record of approvals is unreadable. The caller checks that the record permits the server.
    ///
    /// A witness without a lock may instead prove that no successor had been promoted at the time of the call, and return the
    /// length of one lease. The write delay after a promotion covers that lease (ADR 32).
    fn leader_lease_remaining(&self, primary: Primary) -> BoxFuture<'_, Result<Confirmation, String>>;

    /// Reads the state of the promotion gate, also while there is no leader.
    fn gate(&self) -> BoxFuture<'_, GateState> {
        Box::pin(std::future::ready(GateState::Unsupported("this cluster manager has no promotion gate".to_owned())))
    }

    /// Whether a confirmation includes the record of approvals, if one exists.
    fn obeys_gate(&self) -> bool {
        true
    }

    /// The Kubernetes namespace of the PostgreSQL servers; `None` without CloudNativePG. The same host name can lead to another
    /// server in another namespace. The catalog therefore records the namespace with each name, to detect that it is a copy (P5).
    fn namespace(&self) -> Option<&str> {
        None
    }

    /// Whether no election to replace this primary has started, and the next one will compare the positions of all its
    /// `standbys`. WAL that one of them had before the call then survives a failover (P6). If the record of approvals
    /// exists, it must [allow the reads](Approvals::allow_standby_reads) too.
    fn next_election_consults(&self, _primary: Primary, _standbys: usize) -> BoxFuture<'_, bool> {
        Box::pin(std::future::ready(false))
    }

    /// Called after a heartbeat has committed, before a gateway without a lease takes one. Fails if the primary may be fenced
    /// (P9). Returns whether every lease on its predecessor has ended, so that writes need no delay.
    fn readmit<'a>(&'a self, _primary: &'a Primary) -> BoxFuture<'a, Result<bool, String>> {
        // With early failover, no lease outlasts the previous primary's lock (P7).
        Box::pin(std::future::ready(Ok(self.early_failover().is_some())))
    }

    /// Called twice a second while the gateway has a lease on this primary.
    fn maintain<'a>(&'a self, _primary: &'a Primary) -> BoxFuture<'a, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Called twice a second while the gateway has no lease, with the primary on which it last had one.
    fn recover<'a>(&'a self, _lost: &'a Primary) -> BoxFuture<'a, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Repairs the standbys that the cluster manager leaves behind (P13). `leased` is the server on which the gateway has a
    /// lease, and at least `elapsed` has passed since the previous call.
    fn repair_standbys(&self, _leased: Option<ServerInstance>, _elapsed: Duration) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    /// What [`Self::repair_standbys`] has found and done; `None` if this witness repairs nothing.
    fn standby_repairs(&self) -> Option<StandbyRepairs> {
        None
    }

    /// The state of CloudNativePG, if that is the cluster manager.
    fn cloudnativepg(&self) -> BoxFuture<'_, Option<CloudNativePgState>> {
        Box::pin(std::future::ready(None))
    }

    /// How to replace a lost primary before its lock expires, if the administrator has enabled that.
    fn early_failover(&self) -> Option<&dyn EarlyFailover> {
        None
    }

    /// Why the witness confirms no primary, if an administrator caused that. S3 clients may see the text.
    fn outage_cause(&self) -> Option<&'static str> {
        None
    }

    /// Whether the cluster manager keeps synchronous replication on when all standbys are offline (P3); `None` if unknown.
    fn is_strict(&self) -> BoxFuture<'_, Option<bool>> {
        Box::pin(std::future::ready(None))
    }

    /// The settings of Patroni's elections; `None` if unknown, or for another cluster manager.
    fn election_settings(&self) -> BoxFuture<'_, Option<ElectionSettings>> {
        Box::pin(std::future::ready(None))
    }

    /// The members of etcd. `None` if the lock service is not part of the store, as Kubernetes' API server is not.
    fn etcd_members(&self) -> BoxFuture<'_, Result<Option<Members>, String>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// The watchers of the promotion gate. `None` while the gate is off.
    fn watchers(&self) -> BoxFuture<'_, Result<Option<Members>, String>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Whether the cluster manager reports that the approved server runs as the primary; `None` if unknown. It proves nothing.
    fn reports_primary(&self) -> BoxFuture<'_, Option<bool>> {
        Box::pin(std::future::ready(None))
    }

    /// The servers, for an administrator who chooses the primary.
    fn situation(&self) -> BoxFuture<'_, Result<Situation, String>> {
        Box::pin(std::future::ready(Err(UNSUPPORTED.to_owned())))
    }

    /// Promotes this server without proof that it has every commit. The caller has checked that the other servers do not run.
    ///
    /// The call requests an override from the promotion gate (P14). It waits until one of the gate's drivers has executed or
    /// refused the request, and returns a refusal unchanged as its error.
    fn promote<'a>(&'a self, _situation: &'a Situation, _server: &'a str) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(std::future::ready(Err(UNSUPPORTED.to_owned())))
    }
}

/// Replaces a lost primary before its cluster manager would (P7, P9).
pub trait EarlyFailover: Send + Sync {
    /// Votes to replace the primary. `has_no_leases` queries the standbys, and proves that every lease has lapsed. Returns
    /// whether this call released the primary's lock.
    fn vote<'a>(&'a self, primary: &'a Primary, has_no_leases: BoxFuture<'a, bool>) -> BoxFuture<'a, Result<bool, String>>;

    /// How long a primary that has announced its shutdown or its startup may stay unusable before gateways vote (ADR 67). With
    /// `None`, they vote once it is silent.
    fn restart_max(&self) -> Option<Duration> {
        None
    }

    /// Withdraws this gateway's vote, if it has one.
    fn withdraw(&self) -> BoxFuture<'_, ()>;
}
