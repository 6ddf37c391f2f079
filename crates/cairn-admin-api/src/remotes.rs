//! Remotes: the outside services that an administrator defines.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Credentials, Secret};

crate::endpoint::endpoints! {
    /// List the remotes.
    ListRemotes query(Page) -> List<Remote>, outage: Unaffected = get("/v1/remotes");

    /// Define a remote. The gateway first connects to it.
    AddRemote body(NewRemote) -> AddedRemote, outage: Refused
        = post("/v1/remotes", "add a remote").fails(&[NotFound, Exists, InUse]);

    /// Change the named parts of a remote. The gateway first connects to it, unless only grants or the limit change.
    ChangeRemote path(name: REMOTE) body(RemoteChange) -> AddedRemote, outage: Refused
        = post("/v1/remotes/{name}", "change a remote").fails(&[NotFound, InUse]);

    /// Remove a remote, and the records of its complete imports.
    RemoveRemote path(name: REMOTE) -> RemovedRemote, outage: Refused
        = delete("/v1/remotes/{name}", "remove a remote").fails(&[NotFound, InUse]);
}

/// Defines a remote. It has exactly one of `s3`, `webhook` and `kafka`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[allow(clippy::struct_excessive_bools, reason = "the fields of a request")]
pub struct NewRemote {
    /// The remote's name.
    pub name: String,
    /// The URL of an S3 API, without a path.
    pub s3: Option<String>,
    /// For S3, the region in signatures. Defaults to `us-east-1`.
    pub region: Option<String>,
    /// For S3, whether the bucket goes into the host name instead of the path.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub virtual_hosted: bool,
    /// For S3, the access key. The secret is stored encrypted.
    pub credentials: Option<Credentials>,
    /// The URL of a webhook.
    pub webhook: Option<String>,
    /// For a webhook, the most events in one request, from 1 to 500. Defaults to 1.
    pub events_per_request: Option<u32>,
    /// A Kafka topic.
    pub kafka: Option<KafkaTopic>,
    /// A webhook's signing secret, or the password for SASL. A webhook without one keeps its secret, or gets a new one.
    pub secret: Option<Secret>,
    /// The CA certificates that verify it, in PEM. Defaults to the gateway's system store.
    pub ca: Option<String>,
    /// Who may send changes to it.
    #[serde(default)]
    pub allow: Vec<RemoteGrant>,
    /// The most changes that wait for it in each catalog database. Defaults to 1,000,000.
    pub backlog_limit: Option<u64>,
    /// For S3, whether replicas get no tags, because the service rejects them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub omit_tags: bool,
    /// Whether to replace a remote of the same name.
    #[serde(default)]
    pub replace: bool,
    /// Compares a remote of the same name, and never replaces it. The error is `Exists` if it has this connection and this
    /// secret, and `InUse` if it does not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub if_missing: bool,
}

/// Changes a remote. What is absent stays as it is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RemoteChange {
    /// The URL of an S3 remote.
    pub s3: Option<String>,
    /// Its region.
    pub region: Option<String>,
    /// Whether it has virtual-hosted addressing.
    pub virtual_hosted: Option<bool>,
    /// Whether its replicas get no tags.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub omit_tags: Option<bool>,
    /// Its access key.
    pub credentials: Option<Credentials>,
    /// The URL of a webhook.
    pub webhook: Option<String>,
    /// The most events in one request to it.
    pub events_per_request: Option<u32>,
    /// The bootstrap servers of a Kafka topic.
    pub brokers: Option<String>,
    /// A webhook's signing secret, or the password for SASL.
    pub secret: Option<Secret>,
    /// The CA certificates, in PEM. An empty text selects the gateway's system store.
    pub ca: Option<String>,
    /// The grants to add.
    #[serde(default)]
    pub allow: Vec<RemoteGrant>,
    /// The grants to remove.
    #[serde(default)]
    pub disallow: Vec<RemoteGrant>,
    /// The most changes that wait for it in each catalog database.
    pub backlog_limit: Option<u64>,
}

/// A Kafka topic, and how to reach it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct KafkaTopic {
    /// The bootstrap servers, as `HOST:PORT` separated by commas.
    pub brokers: String,
    /// The topic, which must exist.
    pub topic: String,
    /// Whether connections use TLS.
    #[serde(default)]
    pub tls: bool,
    /// The SASL mechanism: `PLAIN`, `SCRAM-SHA-256` or `SCRAM-SHA-512`.
    pub sasl: Option<String>,
    /// The user for SASL.
    pub username: Option<String>,
}

/// Lets the buckets of a tenant use a remote.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RemoteGrant {
    /// The tenant's name, or `*` for all tenants. Defaults to the default tenant.
    pub tenant: Option<String>,
    /// For S3, a destination bucket. A final `*` stands for any text.
    pub bucket: Option<String>,
}

/// A remote, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Remote {
    /// The remote's name.
    pub name: String,
    /// `s3`, `webhook` or `kafka`.
    pub kind: String,
    /// The URL without its query, or the brokers and the topic. With virtual-hosted addressing, `*` stands for the bucket.
    pub address: String,
    /// The access key ID, or the user for SASL.
    pub user: Option<String>,
    /// What a bucket's configuration names: the `Role` of replication, or the destination of notifications.
    pub arn: String,
    /// Who may send changes to it.
    pub allow: Vec<RemoteGrant>,
    /// The most changes that wait for it in each catalog database.
    pub backlog_limit: u64,
    /// Whether it has CA certificates of its own.
    pub has_ca: bool,
    /// Whether its replicas get no tags.
    #[serde(default)]
    pub omit_tags: bool,
}

/// What the removal of a remote has given up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RemovedRemote {
    /// For each deleted bucket whose events were still waiting, a description of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub discarded: Vec<String>,
}

/// A remote that was just defined.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AddedRemote {
    /// The remote.
    #[serde(flatten)]
    pub remote: Remote,
    /// A webhook's signing secret, if the gateway has generated one. It is not shown again.
    pub secret: Option<Secret>,
    /// Why the webhook did not accept the test event.
    pub problem: Option<String>,
    /// The buckets that use the remote, and whose grant this request has dropped.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}
