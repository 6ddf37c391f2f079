//! Draining a SeaweedFS volume server.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A request to move all chunks off a volume server.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DrainServer {
    /// The server's HTTP host and port, as its master lists them.
    pub server: String,
    /// Ends the drain instead, so that the server takes writes again.
    #[serde(default)]
    pub cancel: bool,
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
