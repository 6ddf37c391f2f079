//! What a Cluster's status says about the server at an address.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::Deserialize;
use serde_json::Value;

use super::lease::PrimaryLease;

/// The `targetPrimary` of a failover that has not yet elected an instance.
pub(super) const PENDING: &str = "pending";

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Confirmed,
    /// Only the standbys can confirm the server.
    FailoverPending,
    Refused(String),
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ClusterStatus {
    pub current_primary: String,
    pub target_primary: String,
    /// Every instance that has a volume, including those without a pod.
    instance_names: BTreeSet<String>,
    instances_reported_state: BTreeMap<String, Instance>,
    diverged_instances: BTreeMap<String, Divergence>,
    #[serde(rename = "systemID")]
    system_id: String,
    pub certificates: Certificates,
    /// The Cluster's resource version.
    #[serde(skip)]
    pub version: String,
    /// The Lease that a gateway has read together with the status.
    #[serde(skip)]
    pub lease: PrimaryLease,
    /// From the spec: the Secret with the password of the catalog's owner, unless CloudNativePG generates it.
    #[serde(skip)]
    pub owner_secret: Option<String>,
    /// From the spec: the number of instances.
    #[serde(skip)]
    size: Option<u64>,
    /// From the spec: commits wait for a standby even when all standbys are offline.
    #[serde(skip)]
    pub is_strict: bool,
    /// From the spec: a failover compares enough standbys to find every acknowledged commit.
    #[serde(skip)]
    pub has_failover_quorum: bool,
    /// From the spec: any one standby acknowledges a commit, so a failover's quorum consists of all standbys.
    #[serde(skip)]
    pub is_any_one: bool,
}

/// The names of Secrets.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Certificates {
    #[serde(rename = "serverCASecret")]
    pub authority: String,
    #[serde(rename = "replicationTLSSecret")]
    pub replication: String,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
struct Instance {
    ip: String,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
struct Divergence {
    #[serde(rename = "timeLineID")]
    timeline: i64,
    parked: bool,
}

impl ClusterStatus {
    pub(super) fn parse(resource: &[u8]) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Cluster {
            #[serde(default)]
            status: ClusterStatus,
            #[serde(default)]
            spec: Value,
            #[serde(default)]
            metadata: Value,
        }
        let cluster: Cluster = serde_json::from_slice(resource).map_err(|error| format!("cannot parse the Cluster: {error}"))?;
        let setting = |name: &str| cluster.spec.pointer(&format!("/postgresql/synchronous/{name}")).unwrap_or(&Value::Null);
        let mut bootstraps = cluster.spec["bootstrap"].as_object().into_iter().flatten();
        Ok(Self {
            version: cluster.metadata["resourceVersion"].as_str().unwrap_or_default().to_owned(),
            owner_secret: bootstraps.find_map(|(_, method)| method["secret"]["name"].as_str()).map(str::to_owned),
            size: cluster.spec["instances"].as_u64(),
            is_strict: setting("method").is_string() && setting("dataDurability") != "preferred",
            has_failover_quorum: setting("failoverQuorum") == true,
            is_any_one: setting("method") == "any" && setting("number") == 1 && setting("maxStandbyNamesFromCluster").is_null(),
            ..cluster.status
        })
    }

    pub(super) fn verdict(&self, address: IpAddr) -> Verdict {
        let current = &self.current_primary;
        let target = &self.target_primary;
        if current.is_empty() {
            return Verdict::Refused("CloudNativePG has not started a primary yet".to_owned());
        }
        if target != current && target != PENDING {
            return Verdict::Refused(format!("CloudNativePG is promoting {target}"));
        }
        if self.instances_reported_state.get(current).is_none_or(|instance| instance.ip.parse() != Ok(address)) {
            return Verdict::Refused(format!("the primary is {current}, and {address} is not the address of its pod"));
        }
        if target == PENDING { Verdict::FailoverPending } else { Verdict::Confirmed }
    }

    /// The address of the primary, unless CloudNativePG is replacing it.
    pub(super) fn settled_primary(&self) -> Option<IpAddr> {
        if self.target_primary == self.current_primary { self.address_of(&self.current_primary) } else { None }
    }

    /// Whether two of exactly three instances have each commit, as the promotion gate assumes.
    pub(super) fn suits_gate(&self) -> bool {
        self.size == Some(3) && self.instance_names.len() <= 3 && self.is_strict && self.is_any_one
    }

    /// The system identifier, if the instances agree on one.
    pub(super) fn system(&self) -> Option<i64> {
        self.system_id.parse().ok()
    }

    /// Every instance, with the address of its pod.
    pub(super) fn instances(&self) -> BTreeMap<String, Option<IpAddr>> {
        let names = self.instance_names.iter().chain(self.instances_reported_state.keys());
        names.map(|name| (name.clone(), self.address_of(name))).collect()
    }

    /// Every instance except the current primary, with the address of its pod.
    pub(super) fn others(&self) -> BTreeMap<String, Option<IpAddr>> {
        self.instances().into_iter().filter(|(name, _)| *name != self.current_primary).collect()
    }

    /// The timelines of the standbys that CloudNativePG has stopped because they diverged.
    pub(super) fn parked(&self) -> BTreeMap<String, i64> {
        let parked = self.diverged_instances.iter().filter(|(_, divergence)| divergence.parked);
        parked.map(|(name, divergence)| (name.clone(), divergence.timeline)).collect()
    }

    fn address_of(&self, name: &str) -> Option<IpAddr> {
        self.instances_reported_state.get(name)?.ip.parse().ok()
    }

    pub(super) fn addresses(&self) -> BTreeSet<IpAddr> {
        self.instances_reported_state.values().filter_map(|instance| instance.ip.parse().ok()).collect()
    }

    /// The addresses of all instances but this primary.
    pub(super) fn standbys(&self, primary: IpAddr) -> Vec<IpAddr> {
        self.addresses().into_iter().filter(|address| *address != primary).collect()
    }

    /// The number of standbys. It is at least one, so that an incomplete status confirms nothing.
    pub(super) fn standby_count(&self) -> usize {
        let names: BTreeSet<_> = self.instance_names.iter().chain(self.instances_reported_state.keys()).collect();
        names.len().saturating_sub(1).max(1)
    }
}

/// A fuzz target: no status confirms two servers.
#[cfg(feature = "fuzz")]
pub fn fuzz_status(data: &[u8]) {
    let Ok(status) = ClusterStatus::parse(data) else { return };
    let confirmed = status.addresses().into_iter().filter(|address| status.verdict(*address) == Verdict::Confirmed);
    assert!(confirmed.count() <= 1, "two servers are confirmed");
}
