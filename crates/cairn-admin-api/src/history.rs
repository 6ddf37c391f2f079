//! The bucket history: who deleted or overwrote keys or changed a bucket's settings.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Limit;

crate::endpoint::endpoints! {
    /// List who deleted or overwrote keys of a bucket or changed its settings, newest first. The bucket need not exist any more.
    ListBucketHistory path(name: BUCKET) query(HistoryFilter) -> BucketHistory, outage: Unaffected
        = get("/v1/buckets/{name}/history").fails(&[NotFound]).for_tenant(Selector::Query);

    /// List the histories of all buckets of a tenant as one, newest first. It includes deleted buckets.
    ListTenantHistory query(HistoryFilter) -> BucketHistory, outage: Unaffected
        = get("/v1/history").fails(&[NotFound]).for_tenant(Selector::Query);
}

/// A page of a bucket's history. At most one of `key`, `prefix` and `only` may be set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct HistoryFilter {
    /// The tenant's name. Defaults to the default tenant.
    pub tenant: Option<String>,
    /// Return only the changes of this key, and the deletions of the whole bucket.
    pub key: Option<String>,
    /// Return only the changes of keys that start with this, and the deletions of the whole bucket.
    pub prefix: Option<String>,
    /// `settings` returns only the changes of the bucket itself.
    pub only: Option<String>,
    /// Return only the changes that were made with this access key, or with its temporary credentials.
    pub access_key_id: Option<String>,
    /// Return nothing before this time: ISO 8601, or such as `2h ago`.
    pub since: Option<String>,
    /// The `next` value of the previous page.
    pub after: Option<String>,
    /// The maximum number of items in the page.
    #[serde(default)]
    pub limit: Limit,
}

/// A page of the changes of all buckets that have had this name in the tenant, or of all its buckets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BucketHistory {
    /// The changes, newest first.
    pub items: Vec<HistoryItem>,
    /// The `after` value for the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// Which changes the history has. Only the first page has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub coverage: Option<HistoryCoverage>,
}

/// Which changes a history has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HistoryCoverage {
    /// It has every change other than overwrites from this time until the request, apart from the gaps. In ISO 8601.
    pub since: String,
    /// Why it may lack changes.
    pub gaps: Vec<HistoryGap>,
    /// It has the overwrites from this time on. In ISO 8601. Absent before store format 6, which records none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overwrites_since: Option<String>,
    /// Further reasons why it may lack overwrites. They concern no other change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub overwrite_gaps: Vec<HistoryGap>,
}

/// A reason why a history may lack changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HistoryGap {
    /// `older-release`, `size-limit`, `gateway-silent` or `gateway-memory`.
    pub cause: String,
    /// The same for people, with the times and the caller.
    pub message: String,
}

/// A deletion, an overwrite, or a change of a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HistoryItem {
    /// The bucket's name. Only a tenant's history has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bucket_name: Option<String>,
    /// When it was made, in ISO 8601.
    pub time: String,
    /// The operation of the S3 API or the admin API, or a job such as `Lifecycle` or `Import`. A rewind is `RewindBucket`.
    pub operation: String,
    /// `deleted`, `overwritten`, `marker-added`, `marker-removed`, `restored` (by a rewind), `changed` (the bucket),
    /// `access-granted`, or `unknown` if its commit may have failed.
    pub result: String,
    /// The settings that it changed, such as `lifecycle`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub settings: Vec<String>,
    /// What it changed, for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// The name under which the rest of the history is, if the bucket was restored under a new name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub other_name: Option<String>,
    /// The object key. Absent for a change of the bucket.
    pub key: Option<String>,
    /// The version or the delete marker. For an overwrite, it is the new version.
    pub version_id: Option<String>,
    /// Who made it: `user NAME`, `role NAME`, `account NAME`, `anonymous`, `tenant administrator`, `store administrator`,
    /// or a job such as `lifecycle rule`, `import`, `trash` or `termination`.
    pub caller: String,
    /// The access key that signed the request, or the parent of its temporary credentials.
    pub access_key_id: Option<String>,
    /// The session name of temporary credentials, or an administrator's name in the audit log.
    pub session: Option<String>,
    /// The client's IP address.
    pub address: Option<String>,
    /// The ID of the S3 request.
    pub request_id: Option<String>,
}
