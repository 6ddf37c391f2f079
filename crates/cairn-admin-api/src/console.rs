//! Sign-in links for the web console.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

crate::endpoint::endpoints! {
    // The tenant is in the query instead of the body. An earlier release would ignore it in the body, and would issue a link to
    // the whole store.
    /// Create a one-time link that signs a browser in to the console as an administrator.
    CreateConsoleLink query(LinkScope) body(Empty) -> ConsoleLink, outage: Unaffected
        = post("/v1/console-links", "create a console link").fails(&[NotFound]).for_tenant(Selector::Query);
}

/// What the session of a link administers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct LinkScope {
    /// Confines the session to this tenant, as its administrator. If absent, the session has the caller's own authority.
    pub tenant: Option<String>,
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
