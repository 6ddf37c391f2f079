//! Explanations of access decisions.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

crate::endpoint::endpoints! {
    /// Evaluate an S3 request without performing it, and report what decides it.
    ExplainAccess query(AccessQuery) -> AccessExplanation, outage: Bucket
        = get("/v1/access").fails(&[NotFound]).for_tenant(Selector::Query);
}

/// Whether a request would be allowed, and why.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AccessExplanation {
    /// Whether the request would be allowed.
    pub allowed: bool,
    /// The IAM action that was evaluated, such as `s3:GetObject`.
    pub action: String,
    /// What decides, for programs: for example `grant`, `allow-statement`, `deny-statement`, `nothing-allows` or
    /// `tenant-suspended`.
    pub code: String,
    /// What decides, for people.
    pub reason: String,
    /// The S3 error code that the request gets, such as `AccessDenied`. An allowed one gets `NoSuchKey` for a missing object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The position of the deciding statement in its policy, counted from 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub statement: Option<u64>,
    /// The name of the managed or inline policy of the key's user that decides.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
    /// The group through which the user has that policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// Circumstances that may matter, such as a value that a policy checks and the request lacks.
    #[serde(default)]
    pub notes: Vec<String>,
}

/// The request to evaluate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AccessQuery {
    /// The bucket's name or alias. Only `s3:ListAllMyBuckets` needs none.
    pub bucket: Option<String>,
    /// The object key, or the prefix of a listing.
    pub key: Option<String>,
    /// The IAM action. Defaults to `s3:GetObject` with a key, and to `s3:ListBucket` without one.
    pub action: Option<String>,
    /// The access key that signs the request. Without this, `user` and `role`, the request is anonymous.
    pub access_key_id: Option<String>,
    /// The name of the role whose temporary credentials sign the request.
    pub role: Option<String>,
    /// The name of the user whose key signs the request.
    pub user: Option<String>,
    /// The tenant of the bucket, the user and the role. Defaults to the access key's tenant, or else to the default tenant.
    pub tenant: Option<String>,
    /// The version of the object. Defaults to the current one.
    pub version_id: Option<String>,
    /// The client's IP address.
    pub source_ip: Option<String>,
    /// `true` if the client uses TLS. Defaults to `false`.
    pub tls: Option<String>,
    /// Request headers, one `NAME: VALUE` per line.
    pub headers: Option<String>,
    /// The tags that the request sets, one `NAME=VALUE` per line.
    pub tags: Option<String>,
}
