//! Keeps the certificates of the chart's SeaweedFS clusters, and follows each zone's changeover to TLS (ADR 124).
//!
//! Every replica of the operator runs this module. Each write is conditional on what was read, and each deletion on a UID.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::api::{DeleteParams, ListParams, Preconditions};
use kube::{Api, Client, ResourceExt as _};
use serde::Deserialize;

use crate::controller::OperatorError;
use crate::generated::{Generated, Generator, Metadata};
use crate::pods::is_ready;

const INTERVAL: Duration = Duration::from_secs(10);
/// The key that tells the gateways whether the zone's servers may still lack TLS.
const PLAIN_TEXT: &str = "plain-text";
/// The key that keeps the zone's servers with TLS unready while a gateway cannot reach them. Their disruption budget then blocks
/// the eviction of another zone.
const PLAIN_GATEWAYS: &str = "plain-gateways";

/// The values of a Secret, by key.
pub type Values = BTreeMap<String, String>;

/// Takes a zone, its namespace and its Secret's values, and returns the certificates and keys that must be added or replaced.
pub type Issue = fn(&Zone, &str, &Values) -> Result<Values, String>;

/// The SeaweedFS clusters that the chart runs in the operator's namespace.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Clusters {
    /// Selects the pods of all zones.
    selector: String,
    /// Selects the gateways' pods.
    gateways: String,
    zones: Vec<Zone>,
    /// The labels and annotations of the Secrets.
    metadata: Metadata,
}

/// One of the clusters.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Zone {
    /// The pods' label `cairn/zone`.
    pub name: String,
    /// The Secret with its certificates.
    pub secret: String,
    /// The headless Services that give its pods their DNS names.
    pub services: Vec<String>,
}

impl Zone {
    fn has_certificates(&self, pod: &Pod) -> bool {
        let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        volumes.filter_map(|volume| volume.secret.as_ref()?.secret_name.as_ref()).any(|name| *name == self.secret)
    }

    /// Whether this gateway serves, or will, and could not connect to a server with TLS.
    fn is_unreachable_for(&self, gateway: &Pod) -> bool {
        is_live(gateway) && !self.has_certificates(gateway)
    }
}

/// Kubernetes can keep an evicted pod in the phase `Failed` indefinitely.
fn is_live(pod: &Pod) -> bool {
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    pod.metadata.deletion_timestamp.is_none() && !matches!(phase, Some("Failed" | "Succeeded"))
}

/// Never returns. No other replica may have the same `run_id`.
pub(crate) async fn run(client: Client, clusters: Clusters, issue: Issue, run_id: String) {
    let pods: Api<Pod> = Api::default_namespaced(client.clone());
    let generator = Generator::new(client, clusters.metadata, &run_id);
    loop {
        let list = async |selector| pods.list(&ListParams::default().labels(selector)).await;
        match tokio::try_join!(list(&clusters.selector), list(&clusters.gateways)) {
            Ok((all, gateways)) => {
                for zone in &clusters.zones {
                    let servers = Servers::of(zone, &all.items);
                    let flags = [
                        (PLAIN_TEXT, !servers.plain.is_empty()),
                        (PLAIN_GATEWAYS, gateways.items.iter().any(|pod| zone.is_unreachable_for(pod))),
                    ];
                    let kept = keep_secret(&generator, zone, issue, flags).await;
                    // A new pod could not start without the Secret.
                    if let Err(error) = async {
                        kept?;
                        restart(&pods, servers.to_restart()).await
                    }
                    .await
                    {
                        tracing::warn!(zone = zone.name, %error, "cannot maintain the TLS of a SeaweedFS cluster; retrying");
                    }
                }
            }
            Err(error) => tracing::warn!(%error, "cannot list the pods to maintain SeaweedFS's TLS; retrying"),
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn keep_secret(generator: &Generator, zone: &Zone, issue: Issue, flags: [(&str, bool); 2]) -> Result<(), OperatorError> {
    // The Secret has no owner, because the servers can outlive the release.
    let wanted = Generated { name: zone.secret.clone(), kind: "Opaque", groups: Vec::new(), owner: None };
    let changes = |found: &Secret| {
        let text = |(key, value): (&String, &ByteString)| (key.clone(), String::from_utf8_lossy(&value.0).into_owned());
        let stored: Values = found.data.iter().flatten().map(text).collect();
        let mut new = issue(zone, generator.namespace(), &stored).map_err(OperatorError)?;
        new.extend(flags.map(|(key, is_set)| (key.to_owned(), is_set.to_string())));
        new.retain(|key, value| stored.get(key) != Some(&*value));
        Ok((!new.is_empty()).then(|| new.into_iter().map(|(key, value)| (key, ByteString(value.into_bytes()))).collect()))
    };
    generator.write(&wanted, changes).await
}

async fn restart(api: &Api<Pod>, pods: &[&Pod]) -> Result<(), OperatorError> {
    for pod in pods {
        let name = pod.name_any();
        let preconditions = Some(Preconditions { uid: pod.uid(), resource_version: None });
        match api.delete(&name, &DeleteParams { preconditions, ..DeleteParams::default() }).await {
            Ok(_) => tracing::warn!(pod = name, "deleted a SeaweedFS pod without TLS, because another pod of its zone has TLS"),
            Err(kube::Error::Api(status)) if status.is_conflict() || status.is_not_found() => {}
            Err(error) => return Err(OperatorError(format!("cannot delete the pod {name}: {error}"))),
        }
    }
    Ok(())
}

/// The pods of one zone that are not being deleted.
struct Servers<'a> {
    /// Those that were created without certificates.
    plain: Vec<&'a Pod>,
    /// Whether any has certificates.
    has_tls: bool,
    are_other_zones_ready: bool,
}

impl<'a> Servers<'a> {
    fn of(zone: &Zone, all: &'a [Pod]) -> Self {
        let (own, others): (Vec<_>, Vec<_>) = all.iter().partition(|pod| pod.labels().get("cairn/zone") == Some(&zone.name));
        let (encrypted, plain): (Vec<_>, Vec<_>) =
            own.into_iter().filter(|pod| is_live(pod)).partition(|pod| zone.has_certificates(pod));
        let are_other_zones_ready = others.iter().all(|pod| is_live(pod) && is_ready(pod));
        Self { plain, has_tls: !encrypted.is_empty(), are_other_zones_ready }
    }

    /// The pods that keep a zone split, because a volume server joins only a master of its own kind.
    fn to_restart(&self) -> &[&'a Pod] {
        let has = |role: &str| self.plain.iter().any(|pod| pod.labels().get("cairn/role").is_some_and(|found| found == role));
        let can_serve = has("master") && has("volume");
        if self.has_tls && (!can_serve || self.are_other_zones_ready) { &self.plain } else { &[] }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn zone() -> Zone {
        Zone { name: "a".to_owned(), secret: "a".to_owned(), services: Vec::new() }
    }

    /// A pod is described by its zone, its role and any of `tls`, `unready`, `failed` and `deleted`.
    fn pod(text: &str) -> Pod {
        let words: Vec<_> = text.split(' ').collect();
        let has = |word: &str| words.contains(&word);
        let labels = json!({ "cairn/zone": words[0], "cairn/role": words[1] });
        let secret = if has("tls") { words[0] } else { "other" };
        let deleted = has("deleted").then_some("2027-01-01T00:00:00Z");
        let ready = json!({ "type": "Ready", "status": if has("unready") { "False" } else { "True" } });
        serde_json::from_value(json!({
            "metadata": { "name": text, "labels": labels, "deletionTimestamp": deleted },
            "spec": { "containers": [], "volumes": [{ "name": "any", "secret": { "secretName": secret } }] },
            "status": { "phase": if has("failed") { "Failed" } else { "Running" }, "conditions": [ready] },
        }))
        .unwrap()
    }

    /// Returns whether the zone `a` has plain text, and the pods to restart.
    fn decide(pods: &[&str]) -> (bool, Vec<String>) {
        let pods: Vec<Pod> = pods.iter().copied().map(pod).collect();
        let servers = Servers::of(&zone(), &pods);
        (!servers.plain.is_empty(), servers.to_restart().iter().map(|pod| pod.name_any()).collect())
    }

    #[test]
    fn only_a_live_gateway_without_certificates_keeps_a_zone_unready() {
        let gateways = ["a gateway", "a gateway unready", "a gateway tls", "a gateway deleted", "a gateway failed"];
        assert_eq!(gateways.map(|text| zone().is_unreachable_for(&pod(text))), [true, true, false, false, false]);
    }

    #[test]
    fn only_a_live_pod_without_certificates_permits_plain_text() {
        assert_eq!(decide(&[]), (false, vec![]));
        assert_eq!(decide(&["a master", "a volume", "b master tls"]), (true, vec![]));
        assert_eq!(decide(&["a master tls", "a volume deleted", "b master"]), (false, vec![]));
    }

    #[test]
    fn a_split_zone_is_restarted_unless_the_store_needs_its_remaining_servers() {
        assert_eq!(decide(&["a master", "a volume tls", "b master unready"]).1, ["a master"]);
        assert_eq!(decide(&["a master tls", "a volume", "b master unready"]).1, ["a volume"]);
        let serving = |other| decide(&["a master", "a volume", "a volume tls", other]).1;
        assert_eq!(serving("b master"), ["a master", "a volume"]);
        assert!(serving("b master unready").is_empty() && serving("b master deleted").is_empty());
    }
}
