//! Finds the node and the datacentre of pods.
//!
//! The gateway reads EndpointSlices, which have the node of each pod and that node's zone. Reading Nodes instead would need a
//! cluster-wide permission, and reading Pods would expose their environment variables.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use cairn_config::file::{read_pem, read_text};
use clap::Args;
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use kube::api::ListParams;
use kube::{Api, Client, Config};
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;

use crate::cli::ServeOptions;
use crate::cloudnativepg::{SERVICE_ACCOUNT, api_server_of_pod};

const TOKEN_BYTES_MAX: u64 = 64 << 10;

/// The namespace of the store's pods, declared as [`crate::cli`] describes.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Clustered mode: placement on Kubernetes")]
pub struct KubernetesOptions {
    /// Namespace of the SeaweedFS and PostgreSQL pods, to find those that share a node or a datacentre
    ///
    /// The gateway needs the verb list on the namespace's EndpointSlices.
    #[arg(id = "kubernetes.namespace", long = "kubernetes-namespace", env = "CAIRN_KUBERNETES_NAMESPACE")]
    #[arg(value_name = "NAMESPACE", value_parser = crate::operator::namespace, hide_short_help = true)]
    pub namespace: Option<String>,
    /// Directory with the files token and ca.crt for the API server
    #[arg(id = "kubernetes.credentials", long = "kubernetes-credentials", env = "CAIRN_KUBERNETES_CREDENTIALS")]
    #[arg(value_name = "DIR", default_value = SERVICE_ACCOUNT, hide_short_help = true)]
    pub credentials: PathBuf,
}

/// Options that have no effect without another one.
pub const REQUIREMENTS: [(&str, &str); 2] =
    [("kubernetes.namespace", "postgresql.connection"), ("kubernetes.credentials", "kubernetes.namespace")];

#[derive(Debug, PartialEq, Eq)]
pub struct Pod {
    pub name: Option<String>,
    pub node: String,
    /// The node's label `topology.kubernetes.io/zone`.
    pub zone: Option<String>,
}

pub type Pods = BTreeMap<IpAddr, Pod>;

/// The namespace and the API server to query. A missing setting makes the placement unknown, and does not stop the gateway.
pub struct Namespace {
    options: KubernetesOptions,
    api_server: Option<String>,
}

impl Namespace {
    /// `None` if the store does not run on Kubernetes.
    pub fn of(options: &ServeOptions) -> Option<Self> {
        let api_server = options.cloudnativepg.api_server.clone().or_else(api_server_of_pod);
        if api_server.is_none() && options.kubernetes.namespace.is_none() {
            return None;
        }
        Some(Self { options: options.kubernetes.clone(), api_server })
    }

    /// The pods that a Service selects. The caller sets the timeout.
    pub async fn pods(&self) -> Result<Pods, String> {
        let namespace = self.options.namespace.as_deref().ok_or("kubernetes.namespace is not set")?;
        let api_server =
            self.api_server.as_deref().ok_or("kubernetes.namespace is set, but this process does not run in a pod")?;
        let url = api_server.trim().parse().map_err(|_| "the API server's URL is invalid")?;
        let directory = self.options.credentials.clone();
        let client = tokio::task::spawn_blocking(move || client(url, &directory)).await.map_err(|error| error.to_string())??;
        match Api::<EndpointSlice>::namespaced(client, namespace).list(&ListParams::default()).await {
            Ok(slices) => Ok(pods_of(slices.items)),
            Err(kube::Error::Api(status)) if status.code == 403 => {
                Err(format!("the gateway's service account needs the verb `list` on the EndpointSlices in {namespace}"))
            }
            Err(error) => Err(format!("the Kubernetes API server: {error}")),
        }
    }
}

/// A client that trusts only the CA in `directory`, and sends its token only over TLS. Each query has a new client, because the
/// kubelet rotates the token.
fn client(url: http::Uri, directory: &Path) -> Result<Client, String> {
    let mut config = Config::new(url);
    config.default_retry = false;
    let roots = config.root_cert.insert(Vec::new());
    if config.cluster_url.scheme_str() == Some("https") {
        let ca = directory.join("ca.crt");
        let pem = read_pem(&ca).map_err(|error| error.to_string())?;
        for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
            roots.push(certificate.map_err(|error| format!("{}: {error}", ca.display()))?.to_vec());
        }
        let token = read_text(&directory.join("token"), TOKEN_BYTES_MAX).map_err(|error| error.to_string())?;
        config.auth_info.token = Some(token.trim().into());
    }
    Client::try_from(config).map_err(|error| error.to_string())
}

fn pods_of(slices: Vec<EndpointSlice>) -> Pods {
    let mut endpoints: Vec<Endpoint> = slices.into_iter().flat_map(|slice| slice.endpoints).collect();
    // The last entry of an address wins below, so sort the best entries last: pods that are not terminating, and among those the
    // entries with a zone. A new pod can have the address of a terminating one, and a slice that has not changed since its node
    // was labelled lacks the zone.
    endpoints.sort_by_key(|endpoint| {
        let is_terminating = endpoint.conditions.as_ref().is_some_and(|conditions| conditions.terminating == Some(true));
        (!is_terminating, endpoint.zone.is_some())
    });
    let mut pods = Pods::new();
    for Endpoint { addresses, target_ref, node_name, zone, .. } in endpoints {
        let Some(node) = node_name else { continue };
        let name = target_ref.and_then(|target| target.name);
        for ip in addresses.iter().filter_map(|address| address.parse::<IpAddr>().ok()) {
            pods.insert(ip, Pod { name: name.clone(), node: node.clone(), zone: zone.clone() });
        }
    }
    pods
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_belongs_to_the_running_pod() {
        let list = br#"[{"endpoints": null}, {"endpoints": [
            {"addresses": ["10.0.0.1"], "conditions": {}, "nodeName": "new", "zone": "x", "targetRef": {"name": "pod"}},
            {"addresses": ["10.0.0.1"], "conditions": {}, "nodeName": "new"},
            {"addresses": ["10.0.0.1"], "conditions": {"terminating": true}, "nodeName": "old", "zone": "y"},
            {"addresses": ["10.0.0.2"]}]}]"#;
        let pod = Pod { name: Some("pod".to_owned()), node: "new".to_owned(), zone: Some("x".to_owned()) };
        assert_eq!(pods_of(serde_json::from_slice(list).unwrap()), Pods::from([(IpAddr::from([10, 0, 0, 1]), pod)]));
    }
}
