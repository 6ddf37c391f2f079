//! One operator works at a time: the one that holds a Lease. Others wait, and take it over when it was not renewed for a while.
//!
//! It spares work and noise, and nothing depends on it: two that work at once come to the same end ([`crate::credentials`]).

use std::time::Duration;

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use k8s_openapi::jiff::Timestamp;
use kube::api::PostParams;
use kube::{Api, Client};
use tokio::time::Instant;

/// How long a Lease holds without being renewed.
const HOLDS: Duration = Duration::from_secs(15);
/// How often it is renewed, and asked for.
const EVERY: Duration = Duration::from_secs(3);
/// When whoever could not renew it gives up: well before others may take it.
const GIVES_UP: Duration = Duration::from_secs(10);

/// Asks for the right to work.
pub struct Election {
    leases: Api<Lease>,
    name: String,
    identity: String,
    /// The Lease as it was last seen, and when it was first seen so: by this clock alone, whatever the others' say.
    seen: Option<(Option<String>, Instant)>,
}

impl Election {
    /// For the Lease of this name in the client's own namespace.
    pub fn new(client: Client, name: &str, identity: String) -> Self {
        Self { leases: Api::default_namespaced(client), name: name.to_owned(), identity, seen: None }
    }

    /// Returns once this is the one that works.
    pub async fn win(&mut self) {
        loop {
            match self.attempt().await {
                Ok(true) => return,
                Ok(false) => {}
                Err(error) => tracing::warn!(%error, "the Lease of the operator that works cannot be had now"),
            }
            tokio::time::sleep(EVERY).await;
        }
    }

    /// Renews the right, and returns when it was lost.
    pub async fn keep(&mut self) {
        let mut renewed = Instant::now();
        while renewed.elapsed() < GIVES_UP {
            tokio::time::sleep(EVERY).await;
            // Others count from when they see it: that is later than this.
            let asked = Instant::now();
            match tokio::time::timeout(EVERY, self.attempt()).await {
                Ok(Ok(true)) => renewed = asked,
                Ok(Ok(false)) => return,
                Ok(Err(error)) => tracing::warn!(%error, "the Lease could not be renewed"),
                Err(_) => tracing::warn!("the Lease could not be renewed in time"),
            }
        }
    }

    /// Lets others take the right at once.
    pub async fn resign(&self) {
        // Shutdown must fit into the pod's grace period. A Lease that is not released expires.
        let _ = tokio::time::timeout(EVERY, self.clear_holder()).await;
    }

    async fn clear_holder(&self) {
        let Ok(Some(mut lease)) = self.leases.get_opt(&self.name).await else { return };
        let Some(spec) = lease.spec.as_mut().filter(|spec| spec.holder_identity.as_ref() == Some(&self.identity)) else { return };
        spec.holder_identity = None;
        let _ = self.leases.replace(&self.name, &PostParams::default(), &lease).await;
    }

    /// Takes the Lease or renews it, where nobody else holds it. Whether it is held now.
    async fn attempt(&mut self) -> Result<bool, kube::Error> {
        let found = self.leases.get_opt(&self.name).await?;
        let now = MicroTime(Timestamp::now());
        let before = found.as_ref().and_then(|lease| lease.spec.clone()).unwrap_or_default();
        let is_ours = before.holder_identity.as_ref() == Some(&self.identity);
        if let Some(lease) = &found
            && before.holder_identity.is_some()
            && !is_ours
            && !self.has_run_out(lease.metadata.resource_version.clone())
        {
            return Ok(false);
        }
        let spec = LeaseSpec {
            holder_identity: Some(self.identity.clone()),
            lease_duration_seconds: i32::try_from(HOLDS.as_secs()).ok(),
            acquire_time: if is_ours { before.acquire_time.clone() } else { Some(now.clone()) },
            lease_transitions: Some(before.lease_transitions.unwrap_or(0) + i32::from(!is_ours)),
            renew_time: Some(now),
            ..LeaseSpec::default()
        };
        let written = if let Some(lease) = found {
            // With the version that was seen: of two that try at once, one is refused.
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

    /// Whether another's Lease has not changed for as long as it holds.
    fn has_run_out(&mut self, version: Option<String>) -> bool {
        match &self.seen {
            Some((seen, since)) if *seen == version => since.elapsed() >= HOLDS,
            _ => {
                self.seen = Some((version, Instant::now()));
                false
            }
        }
    }
}
