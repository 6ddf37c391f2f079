//! The verdict on health, and lost objects.

use std::ops::Add;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

crate::endpoint::endpoints! {
    /// List the object versions and open uploads that cannot be read. It reads only the catalog.
    ListLosses query(Page) -> List<LostObject>, outage: Partial = get("/v1/losses");

    /// Accept the data that is lost now, so that the store can be healthy. No version is deleted.
    AcceptLosses body(AcceptLosses) -> AcceptedLosses, outage: Refused = post("/v1/losses/accept", "accept losses")
            .concurrent();

    /// Check whether the store could survive the loss of a zone, if all are healthy.
    GetWeakPoints -> WeakPoints, outage: Partial = get("/v1/weak-points");
}

/// The notice for an embedded zone whose copy of the catalog is corrupt.
pub const CORRUPT_CATALOG_NOTICE: &str = "its copy of the catalog is corrupt";

/// Some chunks of object data.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Amount {
    /// The number of chunks. A lost object that is stored in the catalog counts as one.
    pub chunks: u64,
    /// Their size in bytes, without copies or parity.
    pub bytes: u64,
}

impl Add for Amount {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { chunks: self.chunks + other.chunks, bytes: self.bytes + other.bytes }
    }
}

/// The data that is not fully protected.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Figures {
    /// Data that cannot be read, apart from accepted losses.
    pub unreadable: Amount,
    /// Data that the loss of one more zone would make unreadable. It is a part of `degraded`.
    pub at_risk: Amount,
    /// Readable data that lacks a copy or a shard.
    pub degraded: Amount,
    /// Losses that an administrator has accepted.
    pub accepted: Amount,
}

impl Add for Figures {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            unreadable: self.unreadable + other.unreadable,
            at_risk: self.at_risk + other.at_risk,
            degraded: self.degraded + other.degraded,
            accepted: self.accepted + other.accepted,
        }
    }
}

/// The state of the stored data, best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum DataState {
    /// Nothing is unreadable or awaits repair, apart from accepted losses.
    Healthy,
    /// Some data lacks a copy or a shard, and all data survives the loss of one more zone.
    Degraded,
    /// The loss of one more zone would make some data unreadable.
    AtRisk,
    /// The catalog does not respond, or its blobs or rows have not been checked since the last fault.
    Unknown,
    /// Some data cannot be read.
    Unreadable,
}

/// The verdict on the stored data. It covers the corruption that a read, the scrub or an audit has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Verdict {
    /// The worst state of any data. Without `figures`, it is `unknown` unless data was found to be at risk or unreadable.
    pub state: DataState,
    /// How much data is in each state. Absent while that is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub figures: Option<Figures>,
    /// What has been found so far, while `figures` is absent. More data may be affected, and its state may be worse.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub found: Option<Figures>,
    /// The age of the figures in seconds.
    pub age_seconds: u64,
    /// The state of the catalog, which holds all metadata and the small objects. Absent if it is healthy. PostgreSQL's standbys
    /// do not count here.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub catalog: Option<DataState>,
    /// The state of the master keys' shares, in embedded mode. Absent if they are healthy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub master_key: Option<DataState>,
}

/// Why a version cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum LossState {
    /// It needs a zone or a volume server that is offline.
    Unavailable,
    /// Too many of its copies or shards are corrupt or missing.
    Lost,
    /// It is lost, and an administrator has accepted that.
    Accepted,
}

/// An object version or an open upload that cannot be read in full.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LostObject {
    /// The tenant's name.
    pub tenant: String,
    /// The bucket's name.
    pub bucket: String,
    /// The bucket's ID in the trash, if it is there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trash_id: Option<String>,
    /// The object key.
    pub key: String,
    /// The version ID, which is `null` for an object that was written without versioning. Empty for an upload.
    pub version_id: String,
    /// The ID of the multipart upload, if it is not complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upload_id: Option<String>,
    /// The size of the version, or of the upload's parts, in bytes.
    pub bytes: u64,
    /// Why it cannot be read.
    pub state: LossState,
}

/// A request to accept the chunks that are lost now.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AcceptLosses {
    /// Whether to accept them. If `false`, the request is a dry run.
    #[serde(default)]
    pub confirm: bool,
}

/// The losses that were accepted, or that a dry run found.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AcceptedLosses {
    /// `false` after a dry run.
    pub done: bool,
    /// The lost data that had not been accepted before.
    pub lost: Amount,
}

/// What would keep the store from surviving the loss of a zone.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WeakPoints {
    /// A description of each, such as zones that share a disk, or a missing PostgreSQL standby.
    pub reasons: Vec<String>,
    /// Where the parts of a clustered store run. `reasons` has the shared places too. Absent in embedded mode.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub placement: Option<Placement>,
}

/// The zones, and the PostgreSQL servers of a database, that would fail together. All lists are empty if there are none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Placement {
    /// A sentence for each set of parts that share a datacentre.
    pub shared_datacentres: Vec<String>,
    /// A sentence for each set of parts that share a host or a Kubernetes node.
    pub shared_hosts: Vec<String>,
    /// A sentence for each set of parts that the gateway cannot locate, with the cause.
    pub unknown: Vec<String>,
}

impl Placement {
    /// The sentences about shared datacentres and hosts.
    pub fn shared(&self) -> impl Iterator<Item = &String> {
        self.shared_datacentres.iter().chain(&self.shared_hosts)
    }
}
