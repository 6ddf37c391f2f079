//! The queues of notifications and replication, and the rewind of a bucket.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

crate::endpoint::endpoints! {
    /// List the buckets' queues of notifications and replication, with their lag. A tenant's are on one page.
    ListQueues query(TenantFilter) -> List<Queue>, outage: Partial
        = get("/v1/queues").fails(&[NotFound]).for_tenant(Selector::Query);

    /// Request a comparison of a bucket with its replica, which sends what is missing.
    CompareReplica path(name: BUCKET) query(InTenant) -> Empty, outage: Bucket
        = post("/v1/buckets/{name}/replication/compare", "compare a bucket with its replica").fails(&[NotFound]);

    /// Retry the failed versions and delete markers of one key.
    RetryReplication path(name: BUCKET) query(InTenant) body(RetryReplication) -> Empty, outage: Bucket
        = post("/v1/buckets/{name}/replication/retry", "retry the replication of a key").fails(&[NotFound]);

    /// Compare one page of a bucket's versions with its replica. It changes no object, and the last page records the result.
    VerifyReplica path(name: BUCKET) query(InTenant) body(VerifyReplica) -> VerifiedPage, outage: Bucket
        = get_by_post("/v1/buckets/{name}/replication/verify").fails(&[NotFound, InUse]);

    /// Preview or apply one step of giving existing replicas the locks that they lack.
    LockReplicas path(name: BUCKET) query(InTenant) body(LockReplicas) -> LockedPage, outage: Bucket
        = post("/v1/buckets/{name}/replication/lock", "lock the replicas of a bucket").fails(&[NotFound, InUse]).concurrent();

    /// Replicate the versions that the bucket has so far received as replicas.
    SendReceived path(name: BUCKET) query(InTenant) -> Empty, outage: Bucket
        = post("/v1/buckets/{name}/replication/send-received", "replicate received versions").fails(&[NotFound, InUse]);

    /// Set how often a bucket's replica is verified.
    ScheduleVerification path(name: BUCKET) query(InTenant) body(ScheduleVerification) -> Empty, outage: Bucket
        = post("/v1/buckets/{name}/replication/schedule", "schedule the verification of a replica").fails(&[NotFound, InUse]);

    /// List a bucket's events and delete markers that are set aside. A page can be empty.
    ListRejectedChanges path(name: BUCKET) query(BucketFilter) -> List<RejectedChange>, outage: Bucket
        = get("/v1/buckets/{name}/rejected").fails(&[NotFound]);

    /// Send the events that are set aside again.
    RetryEvents path(name: BUCKET) query(InTenant) body(EventSelection) -> ResolvedEvents, outage: Bucket
        = post("/v1/buckets/{name}/events/retry", "retry rejected events").fails(&[NotFound])
            .locking(&[crate::Lock::Bulk]);

    /// Drop the rejected event of a key, and send its later ones. Without a key, drop all events that are set aside.
    DiscardEvents path(name: BUCKET) query(InTenant) body(EventSelection) -> ResolvedEvents, outage: Bucket
        = post("/v1/buckets/{name}/events/discard", "discard rejected events").fails(&[NotFound])
            .locking(&[crate::Lock::Bulk]);

    /// List the versions that could not be replicated. A page can be empty.
    ListReplicationFailures path(name: BUCKET) query(BucketFilter) -> List<ReplicationFailure>, outage: Bucket
        = get("/v1/buckets/{name}/replication/failures").fails(&[NotFound]);

    /// Preview or apply one step of returning a bucket to an earlier time.
    RewindBucket path(name: BUCKET) query(InTenant) body(RewindBucket) -> Rewind, outage: Bucket
        = post("/v1/buckets/{name}/rewind", "rewind a bucket").fails(&[NotFound, InUse]).for_tenant(Selector::Query)
            .locking(&[crate::Lock::Bulk]);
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
    /// The number of changes, with the events that are set aside. Above 500 it is an estimate.
    pub pending: u64,
    /// The age of the oldest change that has not arrived and is not set aside; absent if there is none.
    pub lag_seconds: Option<u64>,
    /// The changes that the backlog limit has dropped, or an administrator has discarded.
    pub dropped: u64,
    /// The versions that have failed since the last comparison started, and the delete markers that are set aside.
    pub failed: u64,
    /// Whether a comparison with the destination bucket has been requested and has not finished.
    pub comparing: bool,
    /// Why the last attempt failed.
    pub error: Option<String>,
    /// The changes that the remote has rejected, and the events that wait for them.
    #[serde(default)]
    pub set_aside: u64,
    /// The first of the rejected changes. Only a store administrator sees them.
    #[serde(default)]
    pub rejected: Vec<RejectedChange>,
    /// Whether the bucket is in the trash. Another bucket can then have its name.
    #[serde(default)]
    pub in_trash: bool,
    /// The URL of the destination bucket. Only a store administrator sees it.
    pub destination: Option<String>,
    /// For replication, the prefixes of the enabled rules.
    #[serde(default)]
    pub prefixes: Vec<String>,
    /// The interval of the replica's scheduled verification.
    pub verify_every_seconds: Option<u64>,
    /// The last verification of the replica.
    pub verified: Option<Verification>,
    /// How far the delivery has come. Only a store administrator sees it.
    pub position: Option<QueuePosition>,
}

/// The progress of a queue, in the sequence numbers that the catalog gives to changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct QueuePosition {
    /// The time of this position, in ISO 8601.
    pub time: String,
    /// Every later change has a higher number.
    pub sequence: u64,
    /// The lowest number in the queue; absent if it is empty.
    pub oldest: Option<u64>,
    /// The number of comparisons that were requested.
    pub requested: u64,
    /// The number of those that have finished.
    pub compared: u64,
}

/// The result of a verification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Verification {
    /// When it started, in ISO 8601.
    pub time: String,
    /// Its differences, without those of the kinds `pending` and `extra`.
    pub differences: u64,
    /// Its differences of the kind `extra`.
    pub extra: u64,
    /// What it has examined; absent before store format 5.
    pub coverage: Option<VerificationCoverage>,
}

/// What a verification has examined.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VerificationCoverage {
    /// The versions that a rule covers.
    pub versions: u64,
    /// The other versions under the rules' common prefix, including the received ones.
    pub left_out: u64,
    /// The replicas whose lock was read.
    pub locks_checked: u64,
    /// Its differences of the kind `unlocked`.
    pub unlocked: u64,
    /// The destination's default retention.
    pub locks: DestinationLocks,
}

/// The default retention of a destination bucket.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DestinationLocks {
    /// Whether the remote's key may read it, and the locks of the replicas.
    pub known: bool,
    /// `GOVERNANCE` or `COMPLIANCE`; absent if the bucket has no default retention.
    pub mode: Option<String>,
    /// Its period.
    pub days: Option<u32>,
}

/// One step of a verification.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct VerifyReplica {
    /// Only keys with this prefix are compared. The result of a part of the bucket is not recorded.
    #[serde(default)]
    pub prefix: String,
    /// The `next` value of the previous response.
    pub after: Option<String>,
    /// The `sequence` of a queue's position. Later changes are ignored. By default, those after the first step are.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sequence: Option<u64>,
    /// Also compares the data of this many in a million versions. A version whose replica has other data becomes `FAILED`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_per_million: Option<u32>,
}

/// What one step of a verification has found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VerifiedPage {
    /// The versions that were compared.
    pub versions: u64,
    /// The versions under the rules' common prefix that no rule covers.
    pub uncovered: u64,
    /// The differences, by key.
    pub differences: Vec<Difference>,
    /// Whether the destination's versions were listed. Otherwise each replica was looked up, and extra objects are unknown.
    pub listed: bool,
    /// The position of the next step; absent after the last.
    pub next: Option<String>,
    /// When the verification started, in ISO 8601.
    pub started: Option<String>,
    /// How the versions were checked, and what replication leaves out.
    #[serde(default)]
    pub checked: CheckedVersions,
    /// The destination's default retention.
    #[serde(default)]
    pub locks: DestinationLocks,
}

/// The counts of a verification.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CheckedVersions {
    /// The versions whose replica was compared by its size and its ETag.
    pub by_etag: u64,
    /// The versions whose replica was compared only by its size.
    pub by_size: u64,
    /// The versions whose data was compared too.
    pub read: u64,
    /// Their size.
    pub read_bytes: u64,
    /// The replicas that should have a lock.
    pub locks_required: u64,
    /// Those whose lock was read.
    pub locks_checked: u64,
    /// The versions that are replicas themselves, and are not replicated.
    pub received: u64,
    /// The deleted objects that have a replica, and whose delete marker is not replicated.
    pub uncovered_deletions: u64,
}

impl std::ops::AddAssign for CheckedVersions {
    fn add_assign(&mut self, other: Self) {
        self.by_etag += other.by_etag;
        self.by_size += other.by_size;
        self.read += other.read;
        self.read_bytes += other.read_bytes;
        self.locks_required += other.locks_required;
        self.locks_checked += other.locks_checked;
        self.received += other.received;
        self.uncovered_deletions += other.uncovered_deletions;
    }
}

/// One step of locking replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct LockReplicas {
    /// Only keys with this prefix are examined.
    #[serde(default)]
    pub prefix: String,
    /// Whether to set the locks. Otherwise the response is a preview.
    #[serde(default)]
    pub apply: bool,
    /// The `next` value of the previous response.
    pub after: Option<String>,
}

/// What one step of locking replicas has found.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LockedPage {
    /// The destination's default retention.
    pub locks: DestinationLocks,
    /// The replicas that already have their lock.
    pub locked: u64,
    /// The replicas that need none, for example because the default period has passed.
    pub exempt: u64,
    /// The replicas that the destination has lost.
    pub missing: u64,
    /// The replicas that lacked a lock.
    pub unlocked: Vec<ReplicaLock>,
    /// The position of the next step; absent after the last.
    pub next: Option<String>,
}

/// The lock that a replica should have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReplicaLock {
    /// The object key.
    pub key: String,
    /// The version ID at the destination.
    pub replica_id: String,
    /// The retention's mode.
    pub mode: Option<String>,
    /// The end of the retention, in ISO 8601.
    pub until: Option<String>,
    /// Whether it has a legal hold.
    pub legal_hold: bool,
    /// Why the lock could not be set.
    pub failure: Option<String>,
}

/// A difference between a bucket and its replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Difference {
    /// The object key.
    pub key: String,
    /// The ID of the bucket's version or delete marker; absent if only the destination has the key.
    pub version_id: Option<String>,
    /// What differs.
    pub kind: DifferenceKind,
    /// The same in words.
    pub detail: String,
}

/// What differs between a bucket and its replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum DifferenceKind {
    /// The destination lacks the version, and nothing is sending it.
    Missing,
    /// Its replica has another size, another ETag or other data.
    Different,
    /// The destination has another current object, or has one although the key is deleted, or has none.
    Current,
    /// The version has the status `FAILED`.
    Failed,
    /// A change from before the verification is still on its way.
    Pending,
    /// The store that the bucket was imported from has an object that the bucket no longer has.
    Deleted,
    /// The destination has an object that replication has not written.
    Extra,
    /// Its replica lacks the version's lock, or the destination's default retention.
    Unlocked,
    /// Its data could not be compared.
    Unreadable,
}

/// The schedule of a replica's verification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ScheduleVerification {
    /// The interval, from a minute to a year. Without it, the schedule is removed.
    pub every_seconds: Option<u64>,
}

/// Names the key to retry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RetryReplication {
    /// The object key.
    pub key: String,
}

/// A change that a remote has rejected, or an event that waits for one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RejectedChange {
    /// The remote's name.
    pub remote: String,
    /// Whether it is a delete marker that could not be replicated. Otherwise it is an event.
    pub replicates: bool,
    /// The object key.
    pub key: String,
    /// The ID of the version or the delete marker.
    pub version_id: Option<String>,
    /// The event's name.
    pub event: String,
    /// The time of the change, in ISO 8601.
    pub time: String,
    /// Why it was rejected; absent for an event that only waits for an earlier one.
    pub cause: Option<String>,
}

/// Selects among a bucket's events that are set aside.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct EventSelection {
    /// Only those of this object key.
    pub key: Option<String>,
    /// Only those for this remote.
    pub remote: Option<String>,
}

/// The result of retrying or discarding events.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ResolvedEvents {
    /// Their number.
    pub events: u64,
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
    /// Only this key changes. It excludes `prefix`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Whether to change the bucket. The gateway then keeps the position, and its counts are totals.
    #[serde(default)]
    pub apply: bool,
    /// For a preview, the `position` of the previous response. The counts are those of one step.
    pub after: Option<String>,
    /// Whether to ignore an unfinished rewind with the same time and prefix. With `apply`, pass it only in the first step.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restart: bool,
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
    /// The keys that did not exist then, and are deleted. With versioning, they get a delete marker.
    pub removed: u64,
    /// The keys that were written after the rewind started, and are left alone.
    pub skipped: u64,
    /// The keys whose version of that time may be gone.
    pub uncertain: u64,
    /// Whether the bucket's history may lack versions of that time.
    pub may_be_incomplete: bool,
    /// The first time after `to` for which the history is known to be complete, unless it is complete for `to`.
    pub complete_since: Option<String>,
    /// Whether the bucket's versioning is off or suspended. The uncertain keys are then left alone.
    #[serde(default)]
    pub unversioned: bool,
}
