//! Sign-in links for the web console.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

crate::endpoint::endpoints! {
    // The link's session has the authority of the token that requested it.
    /// Create a one-time link that signs a browser in to the console as an administrator.
    CreateConsoleLink body(Empty) -> ConsoleLink, outage: Unaffected
        = post("/v1/console-links", "create a console link").fails(&[NotFound]).for_tenant(Selector::None);
}

/// A link that signs one browser in to the console as an administrator.
// No `Debug`, because the URL is a secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConsoleLink {
    /// The link. It works once.
    pub url: String,
    /// The number of seconds after which an unused link expires.
    pub expires_in_seconds: u64,
}
