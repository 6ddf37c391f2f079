//! Imports of buckets from remotes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

crate::endpoint::endpoints! {
    /// Preview the import of one page of a remote's bucket.
    PlanImport path(name: REMOTE) query(PlanPage) -> ImportPlan, outage: Bucket
        = get("/v1/remotes/{name}/plan").fails(&[NotFound]);

    /// List the imports.
    ListImports query(Page) -> List<Import>, outage: Partial = get("/v1/imports");

    /// Create a bucket and copy a remote's bucket into it.
    StartImport body(NewImport) -> Import, outage: Bucket = post("/v1/imports", "start an import").fails(&[NotFound, InUse]);

    /// List the keys that an import reports.
    ListImportedKeys path(id: IMPORT) query(Page) -> List<ImportedKey>, outage: Bucket
        = get("/v1/imports/{id}/keys").fails(&[NotFound]);

    /// Request another pass. After the switch, it compares.
    RequestImportPass path(id: IMPORT) -> Import, outage: Bucket
        = post("/v1/imports/{id}/pass", "request a pass of an import").fails(&[NotFound, InUse]).concurrent();

    /// Hand the bucket to its clients. Stop all writes to the source first.
    SwitchImport path(id: IMPORT) -> Import, outage: Bucket
        = post("/v1/imports/{id}/switch", "switch an import").fails(&[NotFound, InUse]).concurrent();

    /// Switch an import. If its source is lost, end it and hand over the copy as it is. `notes` then says what that lacks.
    ForceImportSwitch path(id: IMPORT) -> Import, outage: Bucket
        = post("/v1/imports/{id}/force-switch", "force the switch of an import").fails(&[NotFound, InUse]).concurrent();

    /// Let an import continue although its source is another server, or is much emptier.
    ConfirmImportSource path(id: IMPORT) -> Import, outage: Bucket
        = post("/v1/imports/{id}/confirm", "confirm the source of an import").fails(&[NotFound, InUse]);

    /// Accept what an import reports, so that its verdict no longer depends on it.
    AcceptImportFinding path(id: IMPORT) body(AcceptFinding) -> Import, outage: Bucket
        = post("/v1/imports/{id}/accept", "accept a finding of an import").fails(&[NotFound, InUse]);

    /// Accept that a bucket of a remote is not imported.
    AcceptLeftOutBucket path(name: REMOTE) body(LeftOutBucket) -> RemoteBuckets, outage: Refused
        = post("/v1/remotes/{name}/left-out", "leave a bucket out of an import").fails(&[NotFound]);

    /// End an import. Before the switch, this moves its bucket to the trash or deletes it.
    CancelImport path(id: IMPORT) body(CancelImport) -> Import, outage: Bucket
        = post("/v1/imports/{id}/cancel", "cancel an import").fails(&[NotFound, InUse]);

    /// List the buckets of a remote, and those that no import covers.
    GetRemoteBuckets path(name: REMOTE) -> RemoteBuckets, outage: Refused = get("/v1/remotes/{name}/buckets").fails(&[NotFound]);
}

/// The buckets of a remote.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RemoteBuckets {
    /// Their names.
    pub buckets: Vec<String>,
    /// Those that are neither imported nor accepted. While there are any, the remote cannot be turned off.
    #[serde(default)]
    pub left_out: Vec<String>,
    /// Those that an administrator has decided not to import.
    #[serde(default)]
    pub accepted: Vec<String>,
}

/// A bucket of a remote that need not be imported.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct LeftOutBucket {
    /// The bucket's name.
    pub bucket: String,
}

/// A finding of an import.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AcceptFinding {
    /// A reported key. It is settled with what can be read of it. Without a key, the source's count of objects is accepted.
    pub key: Option<String>,
}

/// What an import would do with one page of a source bucket.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ImportPlan {
    /// The versions of objects.
    pub versions: u64,
    /// The delete markers.
    pub delete_markers: u64,
    /// The size of the versions.
    pub bytes: u64,
    /// The least that the versions and delete markers count as metadata in a quota.
    #[serde(default)]
    pub metadata_bytes: u64,
    /// The size of the copy so far, if the import has started. Only the first page has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub imported_bytes: Option<u64>,
    /// Whether the bucket has Object Lock. Only the first page has it.
    #[serde(default)]
    pub object_lock: bool,
    /// The bucket's default retention. Uploads fail if the tenant's longest retention is shorter. Only the first page has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_retention_days: Option<u32>,
    /// How many versions were checked for being readable.
    pub checked_versions: u64,
    /// Those of them that cannot be imported.
    pub keys: Vec<ImportedKey>,
    /// What would be narrowed or left out of the configuration. Only the first page has it.
    pub notes: Vec<String>,
    /// Why the import cannot start. Only the first page has it.
    pub problem: Option<String>,
    /// The `after` value of the next page.
    pub next: Option<String>,
}

/// Starts the import of one bucket. For a running import, it changes the options and requests another pass.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewImport {
    /// The remote's name.
    pub remote: String,
    /// The bucket's name on both sides.
    pub bucket: String,
    /// The tenant that gets the bucket. Defaults to the default tenant.
    pub tenant: Option<String>,
    /// The bandwidth limit of the background copy; 0 for none. Imports from one remote with the same limit share it.
    pub bytes_per_second: Option<u64>,
    /// Whether to import a version that does not match its ETag, and report it as unverified.
    #[serde(default)]
    pub ignore_etags: bool,
}

/// Ends an import.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct CancelImport {
    /// Required between the switch and the end of the import. Before the switch, it lets a copy expire that may be the only one.
    #[serde(default)]
    pub force: bool,
    /// Before the switch, deletes the copy at once instead of moving it to the trash.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub purge: bool,
}

/// The phase of an import.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum ImportPhase {
    /// Clients use the source, and the bucket refuses their writes.
    Copying,
    /// Clients use the bucket, which still reads some keys from the source.
    Switched,
    /// The bucket no longer needs the source.
    Complete,
    /// The import has been ended, and the bucket stays.
    Closed,
    /// The import was cancelled before the switch, and the bucket is being deleted.
    Cancelled,
}

/// The import of one bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[expect(clippy::struct_excessive_bools, reason = "fields of the API")]
pub struct Import {
    /// The import's ID.
    pub id: String,
    /// The remote's name.
    pub remote: String,
    /// The bucket's name on the remote.
    pub bucket: String,
    /// The bucket's tenant.
    pub tenant: String,
    /// The phase.
    pub phase: ImportPhase,
    /// The bandwidth limit.
    pub bytes_per_second: Option<u64>,
    /// The source's versions and delete markers, once they have been counted.
    pub source_versions: Option<u64>,
    /// Their size.
    pub source_bytes: Option<u64>,
    /// The versions and delete markers in the bucket.
    pub versions: u64,
    /// Their size.
    pub bytes: u64,
    /// The pass in progress.
    pub pass: Option<ImportPass>,
    /// The last finished pass. After the switch, passes from before it do not count.
    pub last_pass: Option<ImportPass>,
    /// Whether `lastPass` started after the last request for a pass, and the import has nothing more to do but retry failures.
    pub up_to_date: bool,
    /// Whether the last comparison found everything of the source in the bucket, and no change after the switch. It says
    /// nothing about the remote's other buckets.
    pub source_can_be_turned_off: bool,
    /// Why that is false, although no key is reported. For example, Cairn has lost an object of the bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// When `lastPass` began, ISO 8601. It says nothing about later changes on the source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checked_at: Option<String>,
    /// What the import has removed from the bucket, if anything, apart from the copies that have expired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removed: Option<RemovedCopies>,
    /// Before the switch, up to 100 keys that changed on the source while `lastPass` copied them. That is no failure.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changing_keys: Vec<String>,
    /// The bucket's default retention.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_retention_days: Option<u32>,
    /// How many objects the source itself has counted since the switch, if it has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_count: Option<u64>,
    /// How many reported keys administrators have accepted.
    #[serde(default)]
    pub accepted_keys: u64,
    /// Whether this request has moved the copy to the trash.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub trashed: bool,
    /// Why the import cannot continue. It keeps retrying.
    pub error: Option<String>,
    /// Whether that error needs an administrator.
    pub blocked: bool,
    /// What was narrowed or left out of the configuration.
    pub notes: Vec<String>,
}

impl Import {
    /// The maximum number of keys in [`Self::changing_keys`].
    pub const CHANGING_KEYS_MAX: usize = 100;
}

/// The copies that an import removed, because the source had deleted or changed them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RemovedCopies {
    /// The versions of objects.
    pub versions: u64,
    /// The delete markers.
    pub delete_markers: u64,
    /// The tenant's bucket that keeps them under their keys, unless it has been deleted.
    pub bucket: Option<String>,
}

/// What one scan of the source has seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ImportPass {
    /// The source's versions and delete markers.
    pub versions: u64,
    /// Their size.
    pub bytes: u64,
    /// The keys whose import failed.
    pub failed_keys: u64,
    /// The keys of which a version was left out.
    pub unreadable_keys: u64,
    /// The keys that changed on the source after the switch.
    pub changed_keys: u64,
    /// The keys with a version that no checksum or ETag verifies.
    pub unverified_keys: u64,
}

/// A key that an import reports.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ImportedKey {
    /// The object key.
    pub key: String,
    /// Why its import failed. The import keeps retrying it.
    pub failure: Option<String>,
    /// Why a version was left out.
    pub unreadable: Option<String>,
    /// Whether it changed on the source after the switch.
    pub changed: bool,
    /// Whether it has a version that no checksum or ETag verifies.
    pub unverified: bool,
    /// Whether an administrator has accepted the finding.
    #[serde(default)]
    pub accepted: bool,
}

/// Selects a page of a source bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PlanPage {
    /// The bucket's name.
    pub bucket: String,
    /// The tenant that would get the bucket. Defaults to the default tenant.
    pub tenant: Option<String>,
    /// The `next` value of the previous page.
    pub after: Option<String>,
    /// With `true`, the gateway checks that each version of the page can be read.
    pub check: Option<String>,
}
