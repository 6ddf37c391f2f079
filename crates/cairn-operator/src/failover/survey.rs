//! Finds out whether the installed CloudNativePG can fail over safely, for the metrics and for `cairn doctor` (ADR 65).

use std::collections::BTreeSet;
use std::time::Duration;

use cairn_types::failover::{ManagerReport, config_map_name};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{ListParams, PostParams};
use kube::{Api, ResourceExt as _};
use tokio::time::sleep;

use super::Failover;

const INTERVAL: Duration = Duration::from_secs(30);
/// CloudNativePG's manifest and its Helm chart both give the Service this name. Its endpoints have the zones of the replicas.
const WEBHOOK_SERVICE: &str = "kubernetes.io/service-name=cnpg-webhook-service";
/// The prefix of the Cluster's phase while a plugin is missing or fails.
const BLOCKED: &str = "Cluster cannot proceed to reconciliation";

impl Failover {
    /// Never returns.
    pub(super) async fn survey_periodically(&self) {
        loop {
            let report = self.survey().await;
            self.metrics.cloudnativepg.lock().clone_from(&report);
            if let Err(error) = self.publish(&report).await {
                tracing::debug!(%error, "cannot store the report on CloudNativePG");
            }
            sleep(INTERVAL).await;
        }
    }

    async fn survey(&self) -> ManagerReport {
        // CloudNativePG keeps its version up to date on the Services, but not on the pods.
        let service = Api::<Service>::default_namespaced(self.client.clone()).get(&format!("{}-rw", self.cluster)).await;
        let slices = Api::<EndpointSlice>::all(self.client.clone()).list(&ListParams::default().labels(WEBHOOK_SERVICE)).await;
        let cluster = self.clusters.get(&self.cluster).await;
        ManagerReport {
            version: service.ok().and_then(|service| service.annotations().get("cnpg.io/operatorVersion").cloned()),
            zones: slices.ok().and_then(|slices| zones(&slices.items)),
            is_blocked: cluster.ok().and_then(|cluster| Some(cluster.data["status"]["phase"].as_str()?.starts_with(BLOCKED))),
        }
    }

    /// The write requires the version that was read, so it changes no vote and no fence.
    async fn publish(&self, report: &ManagerReport) -> Result<(), kube::Error> {
        let name = config_map_name(&self.cluster);
        let mut stored = self.records.get(&name).await?;
        if ManagerReport::read(stored.annotations()) != *report {
            report.write(stored.annotations_mut());
            self.records.replace(&name, &PostParams::default(), &stored).await?;
        }
        Ok(())
    }
}

/// Counts the zones that have a ready replica of CloudNativePG. A node without a zone label counts as a zone. Returns `None`
/// unless there is exactly one installation, because with several it is unknown which one manages the Cluster.
fn zones(slices: &[EndpointSlice]) -> Option<usize> {
    let namespaces: BTreeSet<_> = slices.iter().map(|slice| &slice.metadata.namespace).collect();
    let endpoints = slices.iter().flat_map(|slice| &slice.endpoints);
    let ready = endpoints.filter(|endpoint| endpoint.conditions.as_ref().and_then(|conditions| conditions.ready) != Some(false));
    let zones: BTreeSet<_> = ready.filter_map(|endpoint| endpoint.zone.as_ref().or(endpoint.node_name.as_ref())).collect();
    (namespaces.len() == 1).then_some(zones.len())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn slice(namespace: &str, zone: Option<&str>, node: &str, is_ready: bool) -> EndpointSlice {
        let endpoint = json!({ "addresses": [], "zone": zone, "nodeName": node, "conditions": { "ready": is_ready } });
        let slice = json!({ "metadata": { "namespace": namespace }, "addressType": "IPv4", "endpoints": [endpoint] });
        serde_json::from_value(slice).unwrap()
    }

    #[test]
    fn only_the_ready_replicas_of_one_installation_count() {
        let beside = |other| zones(&[slice("cnpg", Some("a"), "a-1", true), other]);
        assert_eq!(beside(slice("cnpg", Some("b"), "b-1", true)), Some(2));
        assert_eq!(beside(slice("cnpg", None, "b-1", true)), Some(2));
        assert_eq!(beside(slice("cnpg", Some("a"), "a-2", true)), Some(1));
        assert_eq!(beside(slice("cnpg", Some("b"), "b-1", false)), Some(1));
        assert_eq!(beside(slice("other", Some("b"), "b-1", true)), None);
        assert_eq!(zones(&[]), None);
    }
}
