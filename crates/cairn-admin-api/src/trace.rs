//! Live requests.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

crate::endpoint::endpoints! {
    /// Start or continue a trace, and return the requests that all gateways have finished since the cursor.
    TraceRequests body(TraceQuery) -> TracePage, outage: Unaffected
        = get_by_post("/v1/trace").fails(&[NotFound, InUse]).for_tenant(Selector::Body);
}

/// Which requests to trace. The gateway paces its responses, so send the query again at once, with the last response's cursor.
/// Any gateway accepts it. A trace ends 10 seconds after its last query.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct TraceQuery {
    /// Only the requests of this tenant. Defaults to all tenants.
    pub tenant: Option<String>,
    /// Only the requests for a bucket with this name or alias.
    pub bucket: Option<String>,
    /// Only the requests for object keys that start with this.
    pub prefix: Option<String>,
    /// Only the requests for this object key.
    pub key: Option<String>,
    /// Only the requests with this access key, or with its temporary credentials.
    pub access_key_id: Option<String>,
    /// Only these operations, in any letter case, such as `GetObject` or `Lifecycle`.
    pub operations: Vec<String>,
    /// Only these statuses, such as `403`, `5xx`, or `errors` for all from 400.
    pub statuses: Vec<String>,
    /// Only the requests that took at least this long.
    pub min_duration_ms: Option<u64>,
    /// Whether to return each request's target and headers.
    pub headers: bool,
    /// Whether to return totals instead of requests.
    pub summary: bool,
    /// The `cursor` of the last response. Without it, a new trace starts. The fields above must not change during a trace.
    pub cursor: Option<String>,
    /// Whether to end the trace with this query.
    pub last: bool,
}

/// What the gateways have reported since the cursor.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TracePage {
    /// The requests, by the time at which they began.
    pub requests: Vec<TracedRequest>,
    /// The totals of a summary. Add up those that have the same kind, tenant and name.
    pub totals: Vec<TraceTotal>,
    /// How many matching requests were left out, because they came faster than a trace carries them.
    pub dropped: u64,
    /// The gateways that have reported. Each does so about once a second. A tenant administrator gets invented names.
    pub gateways: Vec<String>,
    /// Why other requests may be missing.
    pub warnings: Vec<String>,
    /// The cursor for the next query.
    pub cursor: String,
    /// Set for a store administrator's summary whose first query is its last: the milliseconds that the totals stand for. The
    /// other gateways count for a part of that time, and their totals are extrapolated. Absent if one of them cannot take part.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sample_ms: Option<u64>,
}

/// A request that has ended, or deletions that a lifecycle rule or a rewind has made. Its text is what the client sent.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct TracedRequest {
    /// When it began, in ISO 8601.
    pub time: String,
    /// The gateway that served it.
    pub gateway: String,
    /// `Client`, `Lifecycle` or `Rewind`.
    pub origin: String,
    /// The operation. It is `Unknown` if the request was rejected before it was routed, as for a wrong signature.
    pub operation: String,
    /// The tenant of the bucket, or without a bucket that of the access key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// The bucket.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bucket: Option<String>,
    /// The object key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The version that the request read, wrote or named.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version_id: Option<String>,
    /// Each key that it tried to delete, as far as the filter selects them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deletions: Vec<TracedDeletion>,
    /// The access key. Absent for an anonymous client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub caller: Option<TracedCaller>,
    /// The client's address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
    /// The HTTP request and its response, if there were any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http: Option<TracedExchange>,
}

/// The access key of a request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct TracedCaller {
    /// The key's ID. For verified temporary credentials it is their parent's.
    pub access_key_id: String,
    /// Whether the signature was right. If not, any client may have claimed the ID.
    pub verified: bool,
    /// The name of the account that the key acts for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub account: Option<String>,
    /// The name of the key's user.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The name of the role.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// The session name of temporary credentials.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
}

/// One key of a deletion.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct TracedDeletion {
    /// The object key.
    pub key: String,
    /// The version that was to be deleted permanently.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version_id: Option<String>,
    /// `deleted`, `marker-added`, `marker-removed`, `not-found`, `failed` or `unknown`.
    pub result: String,
    /// The S3 error code, if it failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// An HTTP request and its response.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct TracedExchange {
    /// The response's `x-amz-request-id`.
    pub request_id: String,
    /// The HTTP method.
    pub method: String,
    /// The HTTP status, or 499 if the client disconnected before the response.
    pub status: u16,
    /// The S3 error code.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Why the request failed. A tenant administrator gets no reason that can name a server or concern another tenant.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// `answered`, `broken off` or `abandoned`.
    pub outcome: String,
    /// The bytes of the request body.
    pub received_bytes: u64,
    /// The bytes of the response body.
    pub sent_bytes: u64,
    /// The time from the end of the request headers to the end of the response.
    pub duration_ms: f64,
    /// What the request waited for in that time. The rest is the gateway's own work.
    pub waits: TracedWaits,
    /// The rate limit that delayed or refused the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<TracedLimit>,
    /// The `User-Agent` header.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_agent: Option<String>,
    /// The path and the query, if the trace has headers. A value that could be a credential is `REDACTED`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// Each header as `NAME: VALUE`, redacted likewise. A download that began before the trace has none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<String>,
}

/// How long a request has waited for each cause.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct TracedWaits {
    /// For a permit or memory of the gateway, or for its tenant's turn.
    pub admission_ms: f64,
    /// For a limit of its bucket or its tenant.
    pub rate_limit_ms: f64,
    /// For queries and commits, including their queue.
    pub catalog_ms: f64,
    /// For reads and writes of chunks.
    pub zones_ms: f64,
    /// For the client or the network.
    pub client_ms: f64,
}

/// A rate limit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct TracedLimit {
    /// `bucket-bytes`, `bucket-requests`, `tenant-bytes` or `tenant-requests`.
    pub name: String,
    /// Its value over all gateways.
    pub per_second: u64,
}

/// The requests that have something in common. Each gateway reports at most the 100 busiest of each kind and second.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TraceTotal {
    /// What they have in common.
    pub kind: TraceTotalKind,
    /// Their tenant, if it is known and the kind has one.
    pub tenant: Option<String>,
    /// The bucket, the access key ID, `BUCKET/KEY` or the address. It is empty for the other kinds.
    pub name: String,
    /// Their sums.
    #[serde(flatten)]
    pub counts: TraceCounts,
}

/// What the requests of a total have in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum TraceTotalKind {
    /// They match the filter.
    All,
    /// The tenant.
    Tenant,
    /// The bucket.
    Bucket,
    /// The access key that signed them.
    AccessKey,
    /// The object.
    Object,
    /// The client's address.
    Client,
}

/// The sums over some requests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TraceCounts {
    /// Their number.
    pub requests: u64,
    /// How many had a status from 400.
    pub errors: u64,
    /// How many of those got `SlowDown`, because of overload or a rate limit.
    pub slowed_down: u64,
    /// The bytes of the request bodies.
    pub received_bytes: u64,
    /// The bytes of the response bodies.
    pub sent_bytes: u64,
    /// The sum of their durations.
    pub duration_ms: f64,
}

impl std::ops::AddAssign for TraceCounts {
    fn add_assign(&mut self, other: Self) {
        self.requests += other.requests;
        self.errors += other.errors;
        self.slowed_down += other.slowed_down;
        self.received_bytes += other.received_bytes;
        self.sent_bytes += other.sent_bytes;
        self.duration_ms += other.duration_ms;
    }
}
