//! Finds the node and the datacentre of pods.
//!
//! The gateway reads EndpointSlices, which have the node of each pod and that node's zone. Reading Nodes instead would need a
//! cluster-wide permission, and reading Pods would expose their environment variables.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_config::file::read_text;
use cairn_http::{Client, Limits, Origin, Server};
use clap::Args;
use http::header::AUTHORIZATION;
use http::{HeaderValue, Request, StatusCode};
use serde::Deserialize;
use tokio_rustls::rustls::ClientConfig;

use crate::cli::ServeOptions;
use crate::cloudnativepg::{SERVICE_ACCOUNT, api_server_of_pod};

/// The caller has a shorter timeout.
const LIMITS: Limits = Limits::new(Duration::from_secs(30), 16 << 20);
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

    /// The pods that a Service selects.
    pub async fn pods(&self) -> Result<Pods, String> {
        let namespace = self.options.namespace.as_deref().ok_or("kubernetes.namespace is not set")?;
        let api_server =
            self.api_server.as_deref().ok_or("kubernetes.namespace is set, but this process does not run in a pod")?;
        let origin = api_server.trim().parse().ok().and_then(|uri| Origin::of(&uri).ok());
        let origin = origin.ok_or("the API server's URL is invalid")?;
        let mut request = Request::get(format!("/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices"));
        let mut tls = None;
        if origin.is_https {
            // Read the token for each request, because the kubelet rotates it.
            let directory = self.options.credentials.clone();
            let reading = tokio::task::spawn_blocking(move || credentials(&directory));
            let (config, authorization) = reading.await.map_err(|error| error.to_string())??;
            tls = Some(Arc::new(config));
            request = request.header(AUTHORIZATION, authorization);
        }
        let request = request.body(Bytes::new()).map_err(|error| error.to_string())?;
        let client = Client::new(Server::tcp(&origin, tls), LIMITS);
        let response = client.send(request).await.map_err(|error| format!("the Kubernetes API server: {error}"))?;
        match response.status() {
            StatusCode::OK => parse(response.body()).map_err(|error| format!("cannot parse the EndpointSlices: {error}")),
            StatusCode::FORBIDDEN => {
                Err(format!("the gateway's service account needs the verb `list` on the EndpointSlices in {namespace}"))
            }
            other => Err(format!("the Kubernetes API server returned {other}")),
        }
    }
}

fn credentials(directory: &Path) -> Result<(ClientConfig, HeaderValue), String> {
    let ca = directory.join("ca.crt");
    let file = directory.join("token");
    let config = cairn_config::tls::client_config(Some(&ca), None).map_err(|error| error.to_string())?;
    let token = read_text(&file, TOKEN_BYTES_MAX).map_err(|error| error.to_string())?;
    let value = HeaderValue::from_str(&format!("Bearer {}", token.trim()));
    let mut value = value.map_err(|_| format!("{} must hold a token on one line", file.display()))?;
    value.set_sensitive(true);
    Ok((config, value))
}

#[derive(Deserialize)]
struct SliceList {
    items: Vec<Slice>,
}

#[derive(Deserialize)]
struct Slice {
    /// Null for a Service without pods.
    endpoints: Option<Vec<Endpoint>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Endpoint {
    addresses: Vec<String>,
    conditions: Option<Conditions>,
    target_ref: Option<Target>,
    node_name: Option<String>,
    zone: Option<String>,
}

#[derive(Deserialize)]
struct Conditions {
    terminating: Option<bool>,
}

#[derive(Deserialize)]
struct Target {
    name: Option<String>,
}

fn parse(body: &[u8]) -> serde_json::Result<Pods> {
    let list: SliceList = serde_json::from_slice(body)?;
    let mut endpoints: Vec<Endpoint> = list.items.into_iter().filter_map(|slice| slice.endpoints).flatten().collect();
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
    Ok(pods)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_belongs_to_the_running_pod() {
        let list = br#"{"items": [{"endpoints": null}, {"endpoints": [
            {"addresses": ["10.0.0.1"], "conditions": {}, "nodeName": "new", "zone": "x", "targetRef": {"name": "pod"}},
            {"addresses": ["10.0.0.1"], "conditions": {}, "nodeName": "new"},
            {"addresses": ["10.0.0.1"], "conditions": {"terminating": true}, "nodeName": "old", "zone": "y"},
            {"addresses": ["10.0.0.2"]}]}]}"#;
        let pod = Pod { name: Some("pod".to_owned()), node: "new".to_owned(), zone: Some("x".to_owned()) };
        assert_eq!(parse(list).unwrap(), Pods::from([(IpAddr::from([10, 0, 0, 1]), pod)]));
        assert!(parse(br#"{"kind": "Status"}"#).is_err());
    }
}
