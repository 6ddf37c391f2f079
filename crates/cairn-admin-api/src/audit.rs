//! The audit, which verifies all stored data.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

crate::endpoint::endpoints! {
    /// Start verifying every object and every chunk copy. Corrupt and wrong copies are replaced.
    StartAudit body(NewAudit) -> Audit, outage: Refused = post("/v1/audit", "start an audit").fails(&[NotFound, Exists]);

    /// Get the running or most recent audit. Findings are provisional until it ends.
    GetAudit -> Audit, outage: Partial = get("/v1/audit").fails(&[NotFound]);

    /// Stop the running audit, if there is one.
    StopAudit -> Audit, outage: Refused = delete("/v1/audit", "stop an audit").fails(&[NotFound]);
}

/// A request to start an audit, which verifies every object and every copy of every chunk.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewAudit {
    /// The read rate limit for all zones and gateways together. By default, each gateway reads 64 MiB per second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub bytes_per_second: Option<u64>,
    /// The wait before findings are rechecked. Defaults to 60. A short wait can report writes in progress as problems.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = 3600))]
    pub settle_seconds: Option<u64>,
    /// The only bucket to audit. By default, the audit covers the whole store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bucket: Option<String>,
    /// The tenant of that bucket. Defaults to the default tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
}

/// The current step of an audit, or its outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum AuditState {
    /// Checking that the data of each object is recorded in the catalog.
    Objects,
    /// Reading every copy of every chunk.
    Copies,
    /// Checking that each copy in the zones is referenced.
    Zones,
    /// Waiting and rechecking the findings, then comparing each object with its checksum or ETag.
    SecondLook,
    /// The audit is complete.
    Done,
    /// An administrator stopped the audit.
    Stopped,
    /// An error ended the audit.
    Failed,
}

/// The running audit, or the most recent one. All gateways share it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[allow(clippy::struct_excessive_bools, reason = "each is an independent field of the JSON document")]
pub struct Audit {
    /// The current step, or the outcome.
    pub state: AuditState,
    /// Why the audit failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// When the audit started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started: Option<String>,
    /// Whether the audit waits because the job `audit` is paused.
    #[serde(default)]
    pub paused: bool,
    /// Whether the catalog awaited review, so that unreferenced copies could not be counted. `waiting` and `leftOver` are then
    /// incomplete, and garbage collection may recover damaged objects after the review.
    #[serde(default)]
    pub awaits_review: bool,
    /// The elapsed time in seconds, without the time in which no gateway ran.
    pub seconds: u64,
    /// Whether the audit is complete, covers the whole store, and found all data intact in all three zones.
    pub whole: bool,
    /// Present if the audit covers only one bucket. It then counts no unreferenced copies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bucket: Option<AuditedBucket>,
    /// The objects checked, including noncurrent versions.
    pub objects: AuditedObjects,
    /// The comparison of their bytes with their checksums and ETags.
    pub contents: AuditedContents,
    /// The number of referenced chunks.
    pub chunks: u64,
    /// Referenced chunks with no intact copy in any reachable zone. Any value above 0 needs an administrator.
    pub chunks_without_copy: u64,
    /// The results for each zone.
    pub zones: Vec<AuditedZone>,
    /// Descriptions of the first problems found.
    pub findings: Vec<String>,
    /// The number of versions that cannot be read in full, or are wrong.
    #[serde(default)]
    pub damaged_object_count: u64,
    /// Those versions, at most 10,000, sorted by tenant, bucket and key.
    #[serde(default)]
    pub damaged_objects: Vec<DamagedObject>,
    /// Whether more versions may be damaged than are listed.
    #[serde(default)]
    pub damaged_objects_truncated: bool,
    /// The catalog databases that are unavailable. The other fields lack their results, and the audit may still run in them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unavailable_databases: Vec<usize>,
}

/// The bucket that an audit is limited to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AuditedBucket {
    /// The tenant's name.
    pub tenant: String,
    /// The bucket's name.
    pub name: String,
    /// Whether the audit is complete and found all data of this bucket intact in all three zones.
    pub intact: bool,
}

/// The results of comparing the bytes of each version with the checksum or ETag that it was stored with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AuditedContents {
    /// Versions that match. An encrypted version matches if all of it passes authentication.
    pub verified: u64,
    /// Versions for which a read may return other bytes than were stored. They are among the damaged objects.
    pub wrong: u64,
    /// Versions that could not be compared.
    pub unchecked: UncheckedVersions,
    /// Wrong copies and shards that the audit replaced, because others had the right bytes.
    pub replaced_copies: u64,
    /// Chunks whose copies still differ from each other at the end of the audit.
    pub differing_chunks: u64,
}

/// The versions that an audit could not compare, by the reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UncheckedVersions {
    /// They use SSE-C, so only their client has the key.
    pub customer_key: u64,
    /// Their KMS key is disabled or deleted.
    pub key_unavailable: u64,
    /// They have no checksum of their bytes, and their ETag may be no MD5. Imports and copies can store such versions.
    pub no_digest: u64,
    /// Their data or their key could not be read. Only this reason makes the audit fail.
    pub unreadable: u64,
}

impl UncheckedVersions {
    /// The number of unchecked versions, summed over all reasons.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.customer_key + self.key_unavailable + self.no_digest + self.unreadable
    }
}

/// An object version that cannot be read in full, or for which a read may return other bytes than were stored.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DamagedObject {
    /// The tenant's name.
    pub tenant: String,
    /// The bucket's name.
    pub bucket: String,
    /// The bucket's ID in the trash, if it is there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trash_id: Option<String>,
    /// The object key.
    pub key: String,
    /// The version ID, which is `null` for an object that was written without versioning.
    pub version_id: String,
    /// What is wrong.
    pub problem: String,
}

/// The objects that an audit checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AuditedObjects {
    /// The number of buckets.
    pub buckets: u64,
    /// The number of current and noncurrent versions.
    pub versions: u64,
    /// Their size in bytes.
    pub bytes: u64,
    /// Versions that refer to data that no online zone can read.
    pub broken: u64,
}

/// The results of an audit for one zone.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AuditedZone {
    /// The zone's name.
    pub name: String,
    /// Copies that were read and are intact.
    pub good: u64,
    /// Their stored size in bytes.
    pub good_bytes: u64,
    /// Chunks that have no copy in this zone.
    pub absent: u64,
    /// Copies that are corrupt, or missing from their recorded location.
    pub damaged: u64,
    /// Corrupt copies that repair replaced during the audit.
    pub replaced: u64,
    /// Copies that could not be read because the zone was unavailable.
    pub unread: u64,
    /// All copies in the zone's listing, including those pending deletion. Absent if the listing was incomplete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listed: Option<u64>,
    /// Their stored size in bytes.
    pub listed_bytes: u64,
    /// Listed copies that are unreferenced while their writer's session is still open: writes in progress, or failed writes.
    pub waiting: u64,
    /// Their stored size in bytes.
    pub waiting_bytes: u64,
    /// Listed copies that are orphaned. The next full garbage collection removes them.
    pub left_over: u64,
    /// Their stored size in bytes.
    pub left_over_bytes: u64,
}
