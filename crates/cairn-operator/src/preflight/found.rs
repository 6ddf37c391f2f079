//! Reads what the check needs from the API server. The hook's role grants only the requests that its plan needs.

use std::collections::{BTreeMap, BTreeSet};

use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams};
use kube::{Api, Client};
use serde_json::{Value, json};

use super::Plan;
use super::datacentres::{LABEL, Member, Owner};
use crate::controller::OperatorError;

const CLOUDNATIVEPG: &str = "postgresql.cnpg.io";

/// The labels of each node, by its name.
type Nodes = BTreeMap<String, BTreeMap<String, String>>;

/// The state of the cluster. A resource is null if it does not exist, or if the plan does not need it.
#[derive(Default)]
pub(super) struct Found {
    /// Those of the release.
    pub stateful_sets: Vec<Value>,
    pub deployments: Vec<Value>,
    /// The CRD of CloudNativePG's Cluster.
    pub definition: Value,
    /// The planned Cluster, and its Service for the primary.
    pub cluster: Value,
    pub service: Value,
    /// The name of the Cluster that the installed gateways connect to.
    pub catalog_in_use: Option<String>,
    /// Whether that Cluster is gone, and has a completed Backup.
    pub is_catalog_lost: bool,
    /// That Cluster, if the plan has another.
    pub replaced_cluster: Value,
    /// Whether the installed release has the plan's scheduling rules.
    pub has_rules: bool,
    /// The datacentres of all nodes.
    pub datacentres: BTreeSet<String>,
    pub members: Vec<Member>,
}

impl Found {
    pub async fn read(client: &Client, plan: &Plan) -> Result<Self, OperatorError> {
        let release = format!("app.kubernetes.io/name=cairn,app.kubernetes.io/instance={}", plan.release);
        let mut found = Self {
            stateful_sets: Kind::namespaced(client, "apps", "StatefulSet").list(&release).await?,
            deployments: Kind::namespaced(client, "apps", "Deployment").list(&release).await?,
            ..Self::default()
        };
        if let Some(catalog) = &plan.catalog {
            let definitions = Kind::global(client, "apiextensions.k8s.io", "CustomResourceDefinition");
            found.definition = definitions.get(&format!("clusters.{CLOUDNATIVEPG}")).await?;
            found.service = Kind::namespaced(client, "", "Service").get(&format!("{}-rw", catalog.name)).await?;
            let configuration = Kind::namespaced(client, "", "ConfigMap").get(&plan.name).await?;
            found.catalog_in_use = configuration["data"]["cairn.toml"].as_str().and_then(catalog_in);
            if !found.definition.is_null() {
                let clusters = Kind::namespaced(client, CLOUDNATIVEPG, "Cluster");
                found.cluster = clusters.get(&catalog.name).await?;
                if let Some(other) = found.catalog_in_use.as_ref().filter(|name| **name != catalog.name) {
                    found.replaced_cluster = clusters.get(other).await?;
                } else if found.catalog_in_use.is_some() && found.cluster.is_null() {
                    // A failed installation has not created its Cluster either.
                    let backups = Kind::namespaced(client, CLOUDNATIVEPG, "Backup").list("").await?;
                    let mut own = backups.iter().filter(|backup| backup["spec"]["cluster"]["name"] == catalog.name);
                    found.is_catalog_lost = own.any(|backup| backup["status"]["phase"] == "completed");
                }
            }
        }
        if !plan.zones.is_empty() {
            let budget = Kind::namespaced(client, "policy", "PodDisruptionBudget").get(&plan.name).await?;
            found.has_rules = budget["metadata"]["annotations"]["cairn/rules"] == plan.rules;
            let nodes = Kind::global(client, "", "Node").labels().await?;
            found.datacentres = nodes.values().filter_map(|labels| labels.get(LABEL).cloned()).collect();
            let seaweedfs = format!("{release},app.kubernetes.io/component=seaweedfs");
            found.members = members(client, &nodes, &seaweedfs, "cairn/zone", Owner::Zone).await?;
            if let Some(catalog) = &plan.catalog {
                let instances = format!("cnpg.io/cluster={}", catalog.name);
                found.members.extend(members(client, &nodes, &instances, "cnpg.io/instanceName", Owner::Instance).await?);
            }
        }
        Ok(found)
    }
}

/// The elements of a JSON array, or none.
pub(super) fn elements(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

/// The Cluster in the connection string that the chart writes into a gateway's configuration.
fn catalog_in(configuration: &str) -> Option<String> {
    let host = configuration.split_once("\"host=")?.1.split_once(" port=5432 ")?.0;
    host.strip_suffix("-instances").or_else(|| host.strip_suffix("-rw")).map(str::to_owned)
}

/// The pods and claims that match the selector and are tied to a datacentre. `label` names their owner.
async fn members(
    client: &Client,
    nodes: &Nodes,
    selector: &str,
    label: &str,
    owner: fn(String) -> Owner,
) -> Result<Vec<Member>, OperatorError> {
    let mut members = Vec::new();
    for kind in ["Pod", "PersistentVolumeClaim"] {
        for item in Kind::namespaced(client, "", kind).list(selector).await? {
            let Some(name) = item["metadata"]["labels"][label].as_str() else { continue };
            let has_ended = item["status"]["phase"] == "Succeeded" || item["status"]["phase"] == "Failed";
            if has_ended || !item["metadata"]["deletionTimestamp"].is_null() {
                continue;
            }
            let mut datacentres: BTreeSet<_> = match (item["spec"]["nodeName"].as_str(), item["spec"]["volumeName"].as_str()) {
                (Some(node), _) => nodes.get(node).map(|labels| labels.get(LABEL).cloned()).into_iter().collect(),
                (_, Some(volume)) => datacentres_of(&Kind::global(client, "", "PersistentVolume").get(volume).await?, nodes),
                _ => continue,
            };
            if let Some(datacentre) = datacentres.pop_first().filter(|_| datacentres.is_empty()) {
                let resource = format!("{kind} {}", item["metadata"]["name"].as_str().unwrap_or_default());
                members.push(Member { owner: owner(name.to_owned()), resource, datacentre });
            }
        }
    }
    Ok(members)
}

/// The datacentres of the nodes to which a volume's node affinity limits it. Drivers use only the operator `In`.
fn datacentres_of(volume: &Value, nodes: &Nodes) -> BTreeSet<Option<String>> {
    let admits = |rule: &Value, value: Option<&String>| {
        rule["operator"] != "In" || value.is_some_and(|value| elements(&rule["values"]).any(|listed| listed == value))
    };
    let fits = |(name, labels): &(&String, &BTreeMap<String, String>)| {
        elements(&volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"]).any(|term| {
            elements(&term["matchFields"]).all(|rule| admits(rule, Some(name)))
                && elements(&term["matchExpressions"])
                    .all(|rule| admits(rule, rule["key"].as_str().and_then(|key| labels.get(key))))
        })
    };
    nodes.iter().filter(fits).map(|(_, labels)| labels.get(LABEL).cloned()).collect()
}

/// The resources of one kind, as JSON.
struct Kind {
    name: &'static str,
    api: Api<DynamicObject>,
}

impl Kind {
    fn namespaced(client: &Client, group: &str, name: &'static str) -> Self {
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, "v1", name));
        Self { name, api: Api::default_namespaced_with(client.clone(), &resource) }
    }

    fn global(client: &Client, group: &str, name: &'static str) -> Self {
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, "v1", name));
        Self { name, api: Api::all_with(client.clone(), &resource) }
    }

    async fn get(&self, name: &str) -> Result<Value, OperatorError> {
        Ok(json!(self.api.get_opt(name).await.map_err(|error| self.failed(&error))?))
    }

    async fn list(&self, selector: &str) -> Result<Vec<Value>, OperatorError> {
        let list = self.api.list(&ListParams::default().labels(selector)).await.map_err(|error| self.failed(&error))?;
        Ok(list.items.iter().map(|item| json!(item)).collect())
    }

    /// Reads one page at a time, so that the nodes of a large cluster fit the hook's memory.
    async fn labels(&self) -> Result<Nodes, OperatorError> {
        let mut labels = Nodes::new();
        let mut parameters = ListParams::default().limit(200);
        loop {
            let page = self.api.list(&parameters).await.map_err(|error| self.failed(&error))?;
            let metadata = page.items.into_iter().map(|item| item.metadata);
            labels.extend(metadata.map(|item| (item.name.unwrap_or_default(), item.labels.unwrap_or_default())));
            parameters.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
            if parameters.continue_token.is_none() {
                return Ok(labels);
            }
        }
    }

    fn failed(&self, error: &kube::Error) -> OperatorError {
        OperatorError(format!("cannot read the resources of kind {}: {error}. Correct that, and try again", self.name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_is_where_the_nodes_of_its_affinity_are() {
        let node = |name: &str, datacentre: Option<&str>| {
            let labels = [("host", Some(name)), (LABEL, datacentre)];
            (name.to_owned(), labels.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?.to_owned()))).collect())
        };
        let nodes = Nodes::from([node("a1", Some("a")), node("a2", Some("a")), node("b1", Some("b")), node("x", None)]);
        let found = |field: &str, key: &str, values: &[&str]| {
            let term = json!({ field: [{ "key": key, "operator": "In", "values": values }] });
            json!(datacentres_of(&json!({ "spec": { "nodeAffinity": { "required": { "nodeSelectorTerms": [term] } } } }), &nodes))
        };
        assert_eq!(found("matchExpressions", LABEL, &["a"]), json!(["a"]));
        assert_eq!(found("matchExpressions", LABEL, &["a", "b"]), json!(["a", "b"]));
        assert_eq!(found("matchExpressions", "host", &["x"]), json!([null]));
        assert_eq!(found("matchExpressions", "host", &["lost"]), json!([]));
        assert_eq!(found("matchFields", "metadata.name", &["b1"]), json!(["b"]));
        assert!(datacentres_of(&Value::Null, &nodes).is_empty());
    }

    #[test]
    fn the_catalog_in_use_is_found_behind_either_service() {
        let catalog = |host: &str| catalog_in(&format!("[postgresql]\nconnection = \"host={host} port=5432 user=cairn\"\n"));
        assert_eq!(catalog("my-rw-instances").as_deref(), Some("my-rw"));
        assert_eq!(catalog("old-rw").as_deref(), Some("old"));
        assert_eq!(catalog("db.example"), None);
    }
}
