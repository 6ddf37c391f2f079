//! The queues of notifications and replication, and the rewind of a bucket.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

crate::endpoint::endpoints! {
    /// List the buckets' queues of notifications and replication, with their lag. A tenant's are on one page.
    ListQueues query(TenantFilter) -> List<Queue> = get("/v1/queues").fails(&[NotFound]).for_tenant(Selector::Query);

    /// Request a comparison of a bucket with its replica, which sends what is missing.
    CompareReplica path(name: BUCKET) query(InTenant) -> Empty
        = post("/v1/buckets/{name}/replication/compare", "compare a bucket with its replica").fails(&[NotFound]);

    /// List the versions that could not be replicated. A page can be empty.
    ListReplicationFailures path(name: BUCKET) query(BucketFilter) -> List<ReplicationFailure>
        = get("/v1/buckets/{name}/replication/failures").fails(&[NotFound]);

    /// Preview or apply one step of returning a bucket to an earlier time.
    RewindBucket path(name: BUCKET) query(InTenant) body(RewindBucket) -> Rewind
        = post("/v1/buckets/{name}/rewind", "rewind a bucket").fails(&[NotFound, InUse]).for_tenant(Selector::Query);
}

/// The changes of one bucket that wait for one remote.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Queue {
    /// The bucket's tenant.
    pub tenant: String,
    /// The bucket's name.
    pub bucket: String,
    /// The remote's name.
    pub remote: String,
    /// Whether the changes are replicated. Otherwise they are sent as events.
    pub replicates: bool,
    /// The number of changes. Above 500 it is an estimate.
    pub pending: u64,
    /// The age of the oldest change that has not arrived; absent if all have.
    pub lag_seconds: Option<u64>,
    /// The changes that the backlog limit has dropped.
    pub dropped: u64,
    /// The failed attempts to replicate a version since the last comparison started.
    pub failed: u64,
    /// Whether a comparison with the destination bucket has been requested and has not finished.
    pub comparing: bool,
    /// Why the last attempt failed.
    pub error: Option<String>,
}

/// A version that could not be replicated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReplicationFailure {
    /// The object key.
    pub key: String,
    /// The version's ID.
    pub version_id: String,
    /// The cause.
    pub cause: String,
}

/// One step of a rewind. Repeat the request until the response says that it is finished.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RewindBucket {
    /// The time to return to. Later steps must pass the `to` of the response.
    pub to: String,
    /// Only keys with this prefix change.
    #[serde(default)]
    pub prefix: String,
    /// Whether to change the bucket. The gateway then keeps the position, and its counts are totals.
    #[serde(default)]
    pub apply: bool,
    /// For a preview, the `position` of the previous response. The counts are those of one step.
    pub after: Option<String>,
}

/// The progress of a rewind.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Rewind {
    /// The time to return to, in ISO 8601.
    pub to: String,
    /// When the rewind started. A rewind to this time undoes it.
    pub started: String,
    /// The key through which it has finished.
    pub position: Option<String>,
    /// Whether it has reached the end.
    pub finished: bool,
    /// The keys that already are as at that time.
    pub unchanged: u64,
    /// The keys that get their earlier version back.
    pub restored: u64,
    /// The keys that did not exist then, and get a delete marker.
    pub removed: u64,
    /// The keys that were written after the rewind started, and are left alone.
    pub skipped: u64,
    /// The keys whose version of that time may be gone.
    pub uncertain: u64,
    /// Whether a lifecycle rule may have deleted versions of that time.
    pub may_be_incomplete: bool,
}
