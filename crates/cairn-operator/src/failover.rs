//! Turns the gateways' votes into a fence, and deletes the pod of the fenced CloudNativePG primary (P9, ADR 39).
//!
//! The votes and the fence are stored in a ConfigMap, called the *record*. Every replica of the operator runs this module,
//! because the leader may be lost together with the primary. Each write is conditional on the resource version that was read, and
//! each deletion on the pod's UID, so replicas can race or crash at any step.

mod checks;
mod parked;
mod repairs;
mod survey;

use std::sync::Arc;
use std::time::Duration;

use cairn_types::failover::{FailoverRecord, config_map_name};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{ApiResource, DeleteParams, DynamicObject, GroupVersionKind, ListParams, PostParams, Preconditions};
use kube::{Api, Client, Resource as _, ResourceExt as _};
use tokio::time::{sleep, timeout};

use crate::metrics::Metrics;

/// The record is polled, because a watch on an API server in the lost zone would stay silent for a minute.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// After this long, a round is repeated on a new connection.
const ROUND_TIMEOUT: Duration = Duration::from_secs(3);
/// The gateways vote again after each refusal, so the same reason is logged only this often.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The last reason that was logged for not starting a failover.
struct Logged {
    reason: String,
    at: tokio::time::Instant,
}

/// Handles the record of one Cluster in the operator's namespace.
pub struct Failover {
    cluster: String,
    resource: ApiResource,
    clusters: Api<DynamicObject>,
    records: Api<ConfigMap>,
    pods: Api<Pod>,
    leases: Api<Lease>,
    client: Client,
    metrics: Arc<Metrics>,
}

impl Failover {
    pub fn new(client: Client, cluster: String, metrics: Arc<Metrics>) -> Self {
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("postgresql.cnpg.io", "v1", "Cluster"));
        let clusters = Api::default_namespaced_with(client.clone(), &resource);
        let records = Api::default_namespaced(client.clone());
        let pods = Api::default_namespaced(client.clone());
        let leases = Api::default_namespaced(client.clone());
        Self { cluster, resource, clusters, records, pods, leases, client, metrics }
    }

    /// Never returns.
    pub async fn run(self) {
        futures::join!(self.follow_record(), self.survey_periodically(), self.repair_on_request());
    }

    async fn follow_record(&self) {
        let mut logged: Option<Logged> = None;
        loop {
            let outcome = timeout(ROUND_TIMEOUT, self.round()).await;
            let (is_ready, notice) = match outcome {
                Ok(Ok(declined)) => (true, declined.map(str::to_owned)),
                Ok(Err(kube::Error::Api(status))) if status.is_conflict() || status.is_already_exists() => (true, None),
                Ok(Err(error)) => (false, Some(error.to_string())),
                Err(_) => (false, Some("the API server does not respond".to_owned())),
            };
            self.metrics.is_failover_ready.lock().replace(is_ready);
            if let Some(reason) = notice {
                let is_repeated = logged.as_ref().is_some_and(|last| last.reason == reason && last.at.elapsed() < LOG_INTERVAL);
                if !is_repeated {
                    tracing::warn!(cluster = self.cluster, reason, "cannot start an early failover");
                    logged = Some(Logged { reason, at: tokio::time::Instant::now() });
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the reason if it declined the gateways' votes.
    async fn round(&self) -> Result<Option<&'static str>, kube::Error> {
        let Some(stored) = self.records.get_opt(&config_map_name(&self.cluster)).await? else {
            return self.create_record().await.map(|()| None);
        };
        let record = FailoverRecord(stored.data.clone().unwrap_or_default());
        if record.fence().is_none() && !record.has_quorum() {
            return Ok(None);
        }
        let (cluster, pods) = futures::try_join!(self.clusters.get(&self.cluster), self.instances())?;
        if let Some(uid) = record.fence() {
            match pods.iter().find(|pod| pod.metadata.uid.as_deref() == Some(uid)) {
                // The fence was recorded, but the pod has not been deleted yet.
                Some(pod) if pod.metadata.deletion_timestamp.is_none() => self.delete(pod, false).await?,
                Some(pod) if cluster.data["status"]["currentPrimary"] == pod.name_any() => self.release_lease(uid).await?,
                // The fenced pod is gone, and a primary is ready.
                None if checks::has_primary(&cluster, &pods) => self.lift_fence(stored, &record, &cluster).await?,
                _ => {}
            }
            return Ok(None);
        }
        // Declined votes are cleared. They must not count once the obstacle is gone, because the primary may have returned by
        // then.
        match checks::pod_to_fence(&record, &cluster, &pods) {
            Ok(pod) => self.fence(stored, record, pod).await.map(|()| None),
            Err(reason) => self.store(stored, FailoverRecord::default()).await.map(|()| Some(reason)),
        }
    }

    /// Records the fence, deletes the primary's pod and releases its Lease.
    async fn fence(&self, stored: ConfigMap, record: FailoverRecord, pod: &Pod) -> Result<(), kube::Error> {
        // A fence without a deletion would block a primary that returns, so a dry run comes first.
        if let Err(error) = self.delete(pod, true).await {
            self.store(stored, FailoverRecord::default()).await?;
            return Err(error);
        }
        let uid = pod.uid().unwrap_or_default();
        self.store(stored, record.with_fence(&uid)).await?;
        self.metrics.failovers.add(1);
        tracing::warn!(pod = pod.name_any(), "gateways in two zones have lost the PostgreSQL primary; deleting its pod");
        self.delete(pod, false).await?;
        self.release_lease(&uid).await
    }

    /// Clears the record, but saves what the fence proves to the new primary (the handover) in annotations. That proof is still
    /// needed if a diverged standby has not been rewound yet (P13).
    async fn lift_fence(
        &self,
        mut stored: ConfigMap,
        record: &FailoverRecord,
        cluster: &DynamicObject,
    ) -> Result<(), kube::Error> {
        if let Some(handover) = cluster.data["status"]["currentPrimary"].as_str().and_then(|primary| record.handover(primary)) {
            handover.write(stored.annotations_mut());
        }
        self.store(stored, FailoverRecord::default()).await
    }

    async fn instances(&self) -> Result<Vec<Pod>, kube::Error> {
        let selector = format!("cnpg.io/cluster={},cnpg.io/podRole=instance", self.cluster);
        Ok(self.pods.list(&ListParams::default().labels(&selector)).await?.items)
    }

    /// Releases CloudNativePG's primary Lease for the fenced pod, so that its successor need not wait for it (ADR 65).
    ///
    /// The Lease names only a pod, and a later pod gets the same name. The pods are therefore listed after the Lease was read.
    async fn release_lease(&self, fenced: &str) -> Result<(), kube::Error> {
        let lease = match self.leases.get_opt(&self.cluster).await {
            Ok(Some(lease)) => lease,
            Ok(None) => return Ok(()),
            // An older chart grants no access to the Lease. The successor then waits for it to expire.
            Err(kube::Error::Api(status)) if status.code == 403 => return Ok(()),
            Err(error) => return Err(error),
        };
        if let Some(released) = checks::released(lease, fenced, &self.instances().await?) {
            self.leases.replace(&self.cluster, &PostParams::default(), &released).await?;
            tracing::info!(cluster = self.cluster, "released the Lease of the fenced PostgreSQL primary");
        }
        Ok(())
    }

    /// Makes the Cluster the record's owner, but not its controller. Otherwise each vote would make CloudNativePG poll the lost
    /// primary.
    async fn create_record(&self) -> Result<(), kube::Error> {
        let owner = self.clusters.get(&self.cluster).await?.owner_ref(&self.resource);
        let name = Some(config_map_name(&self.cluster));
        let metadata = ObjectMeta { name, owner_references: owner.map(|owner| vec![owner]), ..ObjectMeta::default() };
        self.records.create(&PostParams::default(), &ConfigMap { metadata, ..ConfigMap::default() }).await.map(drop)
    }

    async fn store(&self, stored: ConfigMap, record: FailoverRecord) -> Result<(), kube::Error> {
        let changed = ConfigMap { data: Some(record.0), ..stored };
        self.records.replace(&changed.name_any(), &PostParams::default(), &changed).await.map(drop)
    }

    /// Deletes this pod and no later one with its name. The pod keeps its grace period.
    async fn delete(&self, pod: &Pod, dry_run: bool) -> Result<(), kube::Error> {
        let preconditions = Some(Preconditions { uid: pod.uid(), resource_version: None });
        self.pods.delete(&pod.name_any(), &DeleteParams { dry_run, preconditions, ..DeleteParams::default() }).await.map(drop)
    }
}
