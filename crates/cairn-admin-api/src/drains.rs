//! Draining a SeaweedFS volume server.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Amount;

crate::endpoint::endpoints! {
    /// Move all chunks off a SeaweedFS volume server, or cancel that.
    DrainServer path(name: ZONE) body(DrainServer) -> DrainedServer, outage: Refused
        = post("/v1/zones/{name}/drain", "drain a volume server").fails(&[NotFound, InUse])
            .locking(&[crate::Lock::Zones]);
}

/// A request to move all chunks off a volume server.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[allow(clippy::struct_excessive_bools, reason = "each is an option of the command")]
pub struct DrainServer {
    /// The server's HTTP host and port, as its master lists them.
    pub server: String,
    /// Ends the drain instead, so that the server takes writes again.
    #[serde(default)]
    pub cancel: bool,
    /// Runs all checks, and changes nothing. A gateway that does not know this field rejects the request.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
    /// Allows two shards of a chunk on one disk. The erasure-coded classes then accept shared disks too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_shared_disks: bool,
    /// Starts the drain although another zone is not healthy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_unhealthy_zones: bool,
}

/// The effect of a drain, or the result of its dry run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DrainedServer {
    /// Whether nothing was changed.
    pub dry_run: bool,
    /// The size of the volumes that the drain empties.
    pub bytes: u64,
    /// The erasure-coded data whose shards end up on fewer disks. Absent if counting it takes too long.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shared_disks: Option<Amount>,
    /// The other zones that are not healthy.
    pub unhealthy_zones: Vec<String>,
    /// The storage classes that the request makes accept shared disks.
    pub accepting_classes: Vec<String>,
}

/// The progress of a drain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Drain {
    /// The server's HTTP host and port.
    pub server: String,
    /// How many of its volumes are still in use.
    pub volumes_left: u64,
    /// The size of those volumes.
    pub bytes_left: u64,
    /// Whether no catalog database needs the server any more, so that it can be turned off.
    pub done: bool,
}
