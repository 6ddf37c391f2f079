//! Finds the host and the datacentre of an address.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::compare::Location;
use super::kubernetes::Pods;

/// A server's address.
#[derive(Debug, Clone)]
pub struct Address {
    /// The IP addresses of its host in ascending order, or why they are unknown.
    pub ips: Result<Vec<IpAddr>, String>,
    /// The `-dataCenter` of a volume server.
    pub label: Option<String>,
}

impl From<IpAddr> for Address {
    fn from(ip: IpAddr) -> Self {
        Self { ips: Ok(vec![ip.to_canonical()]), label: None }
    }
}

impl Address {
    /// An address that is unknown because of `cause`.
    pub fn hidden(cause: &str) -> Self {
        Self { ips: Err(cause.to_owned()), label: None }
    }

    /// Resolves a host name. The addresses are canonical and sorted, so that two names of one host compare as equal.
    pub async fn resolve(host: &str) -> Self {
        let found = tokio::net::lookup_host((host, 0)).await.into_iter().flatten();
        let mut ips: Vec<IpAddr> = found.map(|address| address.ip().to_canonical()).collect();
        ips.sort_unstable();
        if ips.is_empty() {
            Self::hidden(&format!("the name {host} does not resolve"))
        } else {
            Self { ips: Ok(ips), label: None }
        }
    }
}

/// What is known about addresses.
pub enum Map {
    /// An address is a host, and the labels of its volume servers name its datacentre.
    Hosts(BTreeMap<IpAddr, String>),
    /// An address is a pod, which Kubernetes locates. The labels say nothing: the chart sets them to the names of Cairn's zones.
    Pods(Result<Pods, String>),
}

impl Map {
    pub fn of_hosts<'a>(volume_servers: impl Iterator<Item = &'a Address>) -> Self {
        let mut labels = BTreeMap::new();
        for server in volume_servers {
            if let (Ok(ips), Some(label)) = (&server.ips, &server.label) {
                labels.extend(ips.iter().map(|ip| (*ip, label.clone())));
            }
        }
        Self::Hosts(labels)
    }

    pub fn pod_name(&self, address: &Address) -> Option<String> {
        let (Self::Pods(Ok(pods)), Ok(ips)) = (self, &address.ips) else { return None };
        ips.iter().find_map(|ip| pods.get(ip)?.name.clone())
    }

    pub fn locate(&self, address: &Address) -> Location {
        let ips = match &address.ips {
            Ok(ips) => ips,
            Err(cause) => return Location { host: None, datacentre: Err(cause.clone()) },
        };
        // Servers with one address share a host in any deployment.
        let host = ips.first().map(IpAddr::to_string);
        match self {
            Self::Hosts(labels) => {
                let label = address.label.as_ref().or_else(|| ips.iter().find_map(|ip| labels.get(ip)));
                let cause = || "no volume server on the same host has the option -dataCenter".to_owned();
                Location { host, datacentre: label.cloned().ok_or_else(cause) }
            }
            Self::Pods(Err(cause)) => Location { host, datacentre: Err(format!("Cairn cannot find the nodes of pods: {cause}")) },
            Self::Pods(Ok(pods)) => match ips.iter().find_map(|ip| pods.get(ip)) {
                Some(pod) => {
                    let cause = || "a node lacks the label topology.kubernetes.io/zone".to_owned();
                    Location { host: Some(pod.node.clone()), datacentre: pod.zone.clone().ok_or_else(cause) }
                }
                None => Location { host, datacentre: Err("no Service in the gateway's namespace has the address".to_owned()) },
            },
        }
    }
}
