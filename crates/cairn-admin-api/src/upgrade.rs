//! The state of an upgrade to a new store format (U1, U2).

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

crate::endpoint::endpoints! {
    /// Get the store format, and whether the upgrade can still be rolled back.
    GetUpgrade -> UpgradeStatus, outage: Partial = get("/v1/upgrade");

    /// Lock out older gateways and switch to the latest format. This cannot be undone.
    FinalizeUpgrade body(Empty) -> UpgradeStatus, outage: Refused = post("/v1/upgrade/finalize", "finalize an upgrade")
            .locking(&[crate::Lock::MasterKeys, crate::Lock::Directory]);
}

/// The store's format, and whether the upgrade to this gateway's version is finalized.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UpgradeStatus {
    /// The format that the store writes. With several catalog databases, the lowest of theirs.
    pub format: u32,
    /// The newest format that this gateway supports.
    pub latest_format: u32,
    /// Whether every catalog database has the latest format.
    pub finalized: bool,
    /// Whether older gateways can still use the store. This ends as soon as finalizing starts.
    pub can_roll_back: bool,
    /// Whether a gateway that does not support the latest format has used the store in the last few seconds.
    pub older_gateways: bool,
    /// The state of each catalog database that is available.
    pub databases: Vec<DatabaseFormat>,
    /// The others. If there is one, `format` does not cover it, and `finalized` and `canRollBack` are unknown and `false`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unavailable_databases: Vec<usize>,
}

/// The format of one catalog database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DatabaseFormat {
    /// The number of the database, from 0.
    pub database: usize,
    /// The format that gateways write to it.
    pub format: u32,
    /// The format that a gateway must support to use it.
    pub oldest_allowed_format: u32,
    /// Whether a gateway that does not support the latest format has used it in the last few seconds.
    pub older_gateways: bool,
}
