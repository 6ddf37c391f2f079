//! Has CloudNativePG rewind or replace a standby that a gateway has proven to hold nothing unique (P13, ADR 80).

use std::time::Duration;

use cairn_types::failover::{Repair, RepairRequest, config_map_name};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use kube::api::{Patch, PatchParams, PostParams};
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::parked::{self, Step};
use super::{Failover, checks};

const INTERVAL: Duration = Duration::from_secs(2);
const ROUND_TIMEOUT: Duration = Duration::from_secs(10);
/// The annotation of the record with the time of the last clone.
const CLONED_AT: &str = "cairn/cloned-at";

impl Failover {
    /// Never returns.
    pub(super) async fn repair_on_request(&self) {
        loop {
            sleep(INTERVAL).await;
            // A timeout is not logged here, because the loop that handles the votes reports an API server that does not respond.
            match timeout(ROUND_TIMEOUT, self.handle_request()).await {
                Ok(Err(kube::Error::Api(status))) if status.is_conflict() => {}
                Ok(Err(error)) => tracing::warn!(%error, "cannot repair a PostgreSQL standby"),
                Ok(Ok(())) | Err(_) => {}
            }
        }
    }

    /// Carries out the repair request in the record, if there is one, and then removes it. A declined request is removed too,
    /// because the gateways repeat it for as long as their proof holds.
    async fn handle_request(&self) -> Result<(), kube::Error> {
        let name = config_map_name(&self.cluster);
        let Ok(mut stored) = self.records.get(&name).await else { return Ok(()) };
        let Some(request) = RepairRequest::read(stored.annotations()) else { return Ok(()) };
        let (cluster, pods) = futures::try_join!(self.clusters.get(&self.cluster), self.instances())?;
        let now = Timestamp::now();
        let last = stored.annotations().get(CLONED_AT).and_then(|time| time.parse().ok());
        match checks::pod_to_repair(&request, &cluster, &pods, last, now) {
            Ok(pod) if request.repair == Repair::Rewind => {
                if let Some(step) = parked::next_step(&cluster, pod) {
                    return self.rewind(&request.pod, step).await;
                }
            }
            Ok(pod) => {
                // The resource version makes the patch fail if a later pod has this name, or if another replica was first.
                let annotations = json!({ "alpha.cnpg.io/unrecoverable": "true" });
                let patch = json!({ "metadata": { "resourceVersion": pod.resource_version(), "annotations": annotations } });
                self.pods.patch(&request.pod, &PatchParams::default(), &Patch::Merge(patch)).await?;
                self.metrics.clones.add(1);
                tracing::warn!(pod = request.pod, "CloudNativePG will replace a PostgreSQL standby and its volumes");
                return self.note_clone(&name, now).await;
            }
            Err(reason) => tracing::warn!(pod = request.pod, reason, "declined to repair a PostgreSQL standby"),
        }
        RepairRequest::remove(stored.annotations_mut());
        self.records.replace(&name, &PostParams::default(), &stored).await.map(drop)
    }

    async fn rewind(&self, pod: &str, step: Step) -> Result<(), kube::Error> {
        match step {
            Step::Restart(patch) => {
                self.pods.patch_ephemeral_containers(pod, &PatchParams::default(), &Patch::Strategic(patch)).await?;
                tracing::warn!(pod, "restarting a diverged PostgreSQL standby, so that CloudNativePG rewinds it");
            }
            Step::Wait => {}
            Step::Release(patch) => {
                self.clusters.patch_status(&self.cluster, &PatchParams::default(), &Patch::Merge(patch)).await?;
                tracing::info!(pod, "asked CloudNativePG to start the standby after its rewind");
            }
        }
        Ok(())
    }

    /// Records the clone and removes the request. It retries, because the other gateways write their requests at about this time.
    async fn note_clone(&self, name: &str, now: Timestamp) -> Result<(), kube::Error> {
        loop {
            let mut stored = self.records.get(name).await?;
            RepairRequest::remove(stored.annotations_mut());
            stored.annotations_mut().insert(CLONED_AT.to_owned(), now.to_string());
            match self.records.replace(name, &PostParams::default(), &stored).await {
                Err(kube::Error::Api(status)) if status.is_conflict() => {}
                result => return result.map(drop),
            }
        }
    }
}
