//! The requests to the Kubernetes API server, for one Cluster, its Lease and the ConfigMap with its failover record.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use cairn_http::{Client, Limits, Origin, Server};
use cairn_types::failover::{FailoverRecord, config_map_name};
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tokio::time::timeout;

use super::lease::PrimaryLease;
use super::status::ClusterStatus;
use crate::postgres::settings::LEASE_DURATION;
use crate::postgres::tls::TlsSettings;

/// Two requests that time out, and the interval between heartbeats, fit in a lease.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
pub(super) const TIMED_OUT: &str = "the Kubernetes API server does not respond within 1 s";
/// The port of every instance. CloudNativePG has no setting for it.
pub(super) const POSTGRESQL_PORT: u16 = 5432;
/// The maximum size of a response, in bytes. etcd stores at most 1.5 MiB for a resource.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

/// Where a CloudNativePG Cluster is, and how to read it.
#[derive(Debug, Clone)]
pub struct CloudNativePgSettings {
    /// The Cluster, as `NAMESPACE/NAME`.
    pub cluster: String,
    /// The API server's URL. An `http` URL, such as that of `kubectl proxy`, gets no credentials.
    pub api_server: String,
    /// A directory with a service account's `token` and the API server's `ca.crt`.
    pub credentials: PathBuf,
    /// Enables early failover (P9): the zone for which this gateway votes.
    pub voting_zone: Option<String>,
}

/// A failover record, and the other fields of its ConfigMap. They include the resource version.
#[derive(Clone)]
pub(super) struct StoredRecord {
    pub record: FailoverRecord,
    other: Map<String, Value>,
}

impl StoredRecord {
    pub(super) fn annotations(&self) -> BTreeMap<String, String> {
        let annotations = self.other.get("metadata").and_then(|metadata| BTreeMap::deserialize(&metadata["annotations"]).ok());
        annotations.unwrap_or_default()
    }
}

#[derive(Serialize, Deserialize)]
struct ConfigMap {
    #[serde(default)]
    data: BTreeMap<String, String>,
    #[serde(flatten)]
    other: Map<String, Value>,
}

/// The pod of an instance.
pub(super) struct Pod {
    pub address: Option<IpAddr>,
    pub is_deleted: bool,
}

pub(super) struct ClusterApi {
    client: Client,
    cluster: String,
    path: String,
    record_path: String,
    lease_path: String,
    /// Read for each request, because the kubelet rotates the token.
    token_file: Option<PathBuf>,
}

impl ClusterApi {
    pub(super) fn new(settings: &CloudNativePgSettings) -> Result<Self, String> {
        let cluster = settings.cluster.trim().to_ascii_lowercase();
        let is_name = |name: &str| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        let names = cluster.split_once('/').filter(|(namespace, name)| is_name(namespace) && is_name(name));
        let (namespace, name) = names.ok_or_else(|| format!("{cluster:?} does not name a Cluster: write NAMESPACE/NAME"))?;
        let path = format!("/apis/postgresql.cnpg.io/v1/namespaces/{namespace}/clusters/{name}");
        let record_path = format!("/api/v1/namespaces/{namespace}/configmaps/{}", config_map_name(name));
        let lease_path = format!("/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases/{name}");
        let origin = settings.api_server.trim().parse().ok().and_then(|uri| Origin::of(&uri).ok());
        let origin = origin.ok_or("the API server's URL is invalid: write https://HOST:PORT")?;
        let mut tls = None;
        let mut token_file = None;
        if origin.is_https {
            let ca = settings.credentials.join("ca.crt");
            let trusted = TlsSettings::trusting(read(&ca)?.as_bytes());
            tls = Some(trusted.map_err(|_| format!("{} must hold a CA certificate in PEM format", ca.display()))?.config());
            let token = settings.credentials.join("token");
            // An unusable token must fail the start, not the first request.
            authorization(&token)?;
            token_file = Some(token);
        }
        let client = Client::new(Server::tcp(&origin, tls), Limits::new(LEASE_DURATION, RESPONSE_BYTES_MAX));
        Ok(Self { client, cluster, path, record_path, lease_path, token_file })
    }

    pub(super) fn namespace(&self) -> Option<&str> {
        self.cluster.split('/').next()
    }

    pub(super) fn name(&self) -> &str {
        self.cluster.rsplit('/').next().unwrap_or_default()
    }

    /// A `GET` is a linearizable read, because it names no resource version.
    async fn send(&self, method: Method, path: &str, body: Vec<u8>) -> Result<Response<Bytes>, String> {
        let content_type = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
        let request = Request::builder().method(method).uri(path).header(CONTENT_TYPE, content_type);
        let mut request = request.body(Bytes::from(body)).map_err(|error| error.to_string())?;
        if let Some(file) = self.token_file.clone() {
            let value = tokio::task::spawn_blocking(move || authorization(&file)).await.map_err(|error| error.to_string())??;
            request.headers_mut().insert(AUTHORIZATION, value);
        }
        self.client.send(request).await.map_err(|error| format!("the Kubernetes API server: {error}"))
    }

    pub(super) async fn status(&self) -> Result<ClusterStatus, String> {
        promptly(self.status_within_lease()).await
    }

    /// Like [`Self::status`], but waits for up to a lease. It is for a caller that has other work to do after
    /// [`REQUEST_TIMEOUT`].
    pub(super) async fn status_within_lease(&self) -> Result<ClusterStatus, String> {
        let response = self.send(Method::GET, &self.path, Vec::new()).await?;
        let cluster = &self.cluster;
        match response.status() {
            StatusCode::OK => ClusterStatus::parse(response.body()),
            StatusCode::NOT_FOUND => Err(format!("the Cluster {cluster} does not exist; check cloudnativepg.cluster")),
            StatusCode::FORBIDDEN => Err(format!("the gateway's service account needs the verb `get` on the Cluster {cluster}")),
            other => Err(format!("the Kubernetes API server returned {other}")),
        }
    }

    /// Returns `None` if the ConfigMap does not exist, or if it is forbidden and not required.
    pub(super) async fn record(&self, is_required: bool) -> Result<Option<StoredRecord>, String> {
        let response = promptly(self.send(Method::GET, &self.record_path, Vec::new())).await?;
        match response.status() {
            StatusCode::OK => {
                let ConfigMap { data, other } = serde_json::from_slice(response.body())
                    .map_err(|error| format!("cannot parse the ConfigMap with the votes: {error}"))?;
                Ok(Some(StoredRecord { record: FailoverRecord(data), other }))
            }
            StatusCode::NOT_FOUND => Ok(None),
            StatusCode::FORBIDDEN if !is_required => Ok(None),
            other => Err(self.record_error(other)),
        }
    }

    /// Replaces the record. Returns false if it has changed since it was read.
    pub(super) async fn replace(&self, stored: StoredRecord, record: FailoverRecord) -> Result<bool, String> {
        let body = serde_json::to_vec(&ConfigMap { data: record.0, other: stored.other }).map_err(|error| error.to_string())?;
        match promptly(self.send(Method::PUT, &self.record_path, body)).await?.status() {
            StatusCode::OK => Ok(true),
            StatusCode::CONFLICT | StatusCode::NOT_FOUND => Ok(false),
            other => Err(self.record_error(other)),
        }
    }

    /// Changes the record's annotations. Returns false if the record has changed since it was read.
    pub(super) async fn annotate(
        &self,
        stored: &StoredRecord,
        change: impl FnOnce(&mut BTreeMap<String, String>),
    ) -> Result<bool, String> {
        let mut annotations = stored.annotations();
        change(&mut annotations);
        let mut changed = stored.clone();
        let metadata = changed.other.get_mut("metadata").and_then(Value::as_object_mut).ok_or("the ConfigMap has no metadata")?;
        metadata.insert("annotations".to_owned(), annotations.into_iter().collect());
        self.replace(changed, stored.record.clone()).await
    }

    /// Returns the default if the Lease does not exist, or if it is forbidden and not required.
    pub(super) async fn lease(&self, is_required: bool) -> Result<PrimaryLease, String> {
        let response = self.send(Method::GET, &self.lease_path, Vec::new()).await?;
        match response.status() {
            StatusCode::OK => PrimaryLease::parse(response.body()),
            StatusCode::NOT_FOUND => Ok(PrimaryLease::default()),
            StatusCode::FORBIDDEN if !is_required => Ok(PrimaryLease::default()),
            _ => Err(failure(&response)),
        }
    }

    pub(super) async fn replace_lease(&self, lease: &PrimaryLease) -> Result<bool, String> {
        self.write(Method::PUT, &self.lease_path, lease.resource()).await
    }

    /// A dry run of [`Self::replace_lease`].
    pub(super) async fn try_lease(&self, lease: &PrimaryLease) -> Result<bool, String> {
        self.write(Method::PUT, &format!("{}?dryRun=All", self.lease_path), lease.resource()).await
    }

    pub(super) async fn patch_status(&self, patch: &Value) -> Result<bool, String> {
        self.write(Method::PATCH, &format!("{}/status", self.path), patch).await
    }

    /// Returns false unless the resource still has the version in `body`.
    async fn write(&self, method: Method, path: &str, body: &Value) -> Result<bool, String> {
        let response = self.send(method, path, body.to_string().into_bytes()).await?;
        match response.status() {
            StatusCode::OK => Ok(true),
            StatusCode::CONFLICT | StatusCode::NOT_FOUND => Ok(false),
            _ => Err(failure(&response)),
        }
    }

    /// Reads from the core API group in the Cluster's namespace. `None` if the resource does not exist.
    pub(super) async fn core(&self, resource: &str) -> Result<Option<Value>, String> {
        let path = format!("/api/v1/namespaces/{}/{resource}", self.namespace().unwrap_or_default());
        let response = self.send(Method::GET, &path, Vec::new()).await?;
        match response.status() {
            StatusCode::OK => {
                serde_json::from_slice(response.body()).map_err(|error| format!("cannot parse {resource}: {error}"))
            }
            StatusCode::NOT_FOUND => Ok(None),
            _ => Err(failure(&response)),
        }
    }

    /// The instances' pods, by name. The Cluster's status has their addresses too, but CloudNativePG does not update the status
    /// during an election.
    pub(super) async fn pods(&self) -> Result<BTreeMap<String, Pod>, String> {
        let resource = format!("pods?labelSelector=cnpg.io/cluster%3D{},cnpg.io/podRole%3Dinstance", self.name());
        let list = self.core(&resource).await?.unwrap_or_default();
        let pods = list["items"].as_array().into_iter().flatten().filter_map(|pod| {
            let address = pod["status"]["podIP"].as_str().and_then(|address| address.parse().ok());
            let is_deleted = !pod["metadata"]["deletionTimestamp"].is_null();
            Some((pod["metadata"]["name"].as_str()?.to_owned(), Pod { address, is_deleted }))
        });
        Ok(pods.collect())
    }

    fn record_error(&self, status: StatusCode) -> String {
        if status == StatusCode::FORBIDDEN {
            format!(
                "the gateway's service account needs the verbs `get` and `update` on the ConfigMap {}",
                config_map_name(&self.cluster)
            )
        } else {
            format!("the Kubernetes API server returned {status}")
        }
    }
}

/// Describes a failed request. The text includes the API server's message, which names a missing permission or the admission
/// policy.
fn failure(response: &Response<Bytes>) -> String {
    let status: Value = serde_json::from_slice(response.body()).unwrap_or_default();
    format!("the Kubernetes API server returned {}: {}", response.status(), status["message"].as_str().unwrap_or("no details"))
}

/// Fails the request after [`REQUEST_TIMEOUT`].
pub(super) async fn promptly<T>(request: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    timeout(REQUEST_TIMEOUT, request).await.map_err(|_| TIMED_OUT.to_owned())?
}

fn read(file: &Path) -> Result<String, String> {
    let advice = "mount a service account's credentials there, or set cloudnativepg.credentials";
    let text = std::fs::read_to_string(file).map_err(|error| format!("cannot read {}: {error}; {advice}", file.display()))?;
    Ok(text.trim_start_matches('\u{feff}').trim().to_owned())
}

fn authorization(file: &Path) -> Result<HeaderValue, String> {
    let value = HeaderValue::from_str(&format!("Bearer {}", read(file)?));
    let mut value = value.map_err(|_| format!("{} must hold a token on one line", file.display()))?;
    value.set_sensitive(true);
    Ok(value)
}
