//! The findings of `cairn status` that a client cannot derive from other endpoints.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

crate::endpoint::endpoints! {
    /// Check this gateway's log and manifests, the server access logs and the quotas of all tenants.
    GetWarnings -> Warnings, outage: Partial = get("/v1/warnings");
}

/// What needs an administrator's attention.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Warnings {
    /// A description of each finding, and of each check that failed.
    pub warnings: Vec<String>,
}
