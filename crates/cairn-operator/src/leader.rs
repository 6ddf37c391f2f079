//! Leader election through a Lease. A standby takes over when the leader stops renewing it.
//!
//! Correctness does not depend on it: two concurrent operators converge on the same state ([`crate::credentials`]). It only
//! avoids duplicate work.

use std::time::Duration;

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use k8s_openapi::jiff::Timestamp;
use kube::api::PostParams;
use kube::{Api, Client};
use tokio::time::Instant;

/// How long a Lease is valid without renewal.
const LEASE_DURATION: Duration = Duration::from_secs(15);
/// The interval between attempts to acquire or renew the Lease.
const INTERVAL: Duration = Duration::from_secs(3);
/// The leader steps down after this long without a renewal, well before a standby can take over.
const RENEW_DEADLINE: Duration = Duration::from_secs(10);

/// One replica's part in the election.
pub struct Election {
    leases: Api<Lease>,
    name: String,
    identity: String,
    /// The Lease's last observed resource version, and when it was first observed. Using only the local clock makes clock skew
    /// irrelevant.
    seen: Option<(Option<String>, Instant)>,
}

impl Election {
    /// Uses the Lease of this name in the client's namespace.
    pub fn new(client: Client, name: &str, identity: String) -> Self {
        Self { leases: Api::default_namespaced(client), name: name.to_owned(), identity, seen: None }
    }

    /// Returns once this replica is the leader.
    pub async fn acquire(&mut self) {
        loop {
            match self.attempt().await {
                Ok(true) => return,
                Ok(false) => {}
                Err(error) => tracing::warn!(%error, "cannot acquire the Lease; retrying"),
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Keeps renewing the Lease, and returns when it is lost.
    pub async fn renew_until_lost(&mut self) {
        let mut renewed = Instant::now();
        while renewed.elapsed() < RENEW_DEADLINE {
            tokio::time::sleep(INTERVAL).await;
            // The leader counts from before its request. Standbys count from when they observe the renewal, which is later.
            let requested = Instant::now();
            match tokio::time::timeout(INTERVAL, self.attempt()).await {
                Ok(Ok(true)) => renewed = requested,
                Ok(Ok(false)) => return,
                Ok(Err(error)) => tracing::warn!(%error, "cannot renew the Lease"),
                Err(_) => tracing::warn!("renewing the Lease timed out"),
            }
        }
    }

    /// Releases the Lease, so that a standby can take over at once.
    pub async fn release(&self) {
        // Shutdown must fit into the pod's grace period. A Lease that is not released expires.
        let _ = tokio::time::timeout(INTERVAL, self.clear_holder()).await;
    }

    async fn clear_holder(&self) {
        let Ok(Some(mut lease)) = self.leases.get_opt(&self.name).await else { return };
        let Some(spec) = lease.spec.as_mut().filter(|spec| spec.holder_identity.as_ref() == Some(&self.identity)) else { return };
        spec.holder_identity = None;
        let _ = self.leases.replace(&self.name, &PostParams::default(), &lease).await;
    }

    /// Acquires or renews the Lease unless another replica holds it. Returns whether this replica holds it now.
    async fn attempt(&mut self) -> Result<bool, kube::Error> {
        let found = self.leases.get_opt(&self.name).await?;
        let now = MicroTime(Timestamp::now());
        let before = found.as_ref().and_then(|lease| lease.spec.clone()).unwrap_or_default();
        let is_ours = before.holder_identity.as_ref() == Some(&self.identity);
        if let Some(lease) = &found
            && before.holder_identity.is_some()
            && !is_ours
            && !self.has_expired(lease.metadata.resource_version.clone())
        {
            return Ok(false);
        }
        let spec = LeaseSpec {
            holder_identity: Some(self.identity.clone()),
            lease_duration_seconds: i32::try_from(LEASE_DURATION.as_secs()).ok(),
            acquire_time: if is_ours { before.acquire_time.clone() } else { Some(now.clone()) },
            lease_transitions: Some(before.lease_transitions.unwrap_or(0) + i32::from(!is_ours)),
            renew_time: Some(now),
            ..LeaseSpec::default()
        };
        let written = if let Some(lease) = found {
            // The resource version makes one of two concurrent attempts fail.
            let lease = Lease { spec: Some(spec), ..lease };
            self.leases.replace(&self.name, &PostParams::default(), &lease).await
        } else {
            let metadata = ObjectMeta { name: Some(self.name.clone()), ..ObjectMeta::default() };
            self.leases.create(&PostParams::default(), &Lease { metadata, spec: Some(spec) }).await
        };
        match written {
            Ok(_) => Ok(true),
            Err(kube::Error::Api(status)) if status.is_conflict() || status.is_already_exists() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Whether another replica's Lease has been unchanged for its whole duration.
    fn has_expired(&mut self, version: Option<String>) -> bool {
        match &self.seen {
            Some((seen, since)) if *seen == version => since.elapsed() >= LEASE_DURATION,
            _ => {
                self.seen = Some((version, Instant::now()));
                false
            }
        }
    }
}
