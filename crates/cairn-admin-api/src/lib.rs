//! The [`endpoints`] of the admin API, version 1, with their requests and responses. The server and all clients use them.
//!
//! The API is the same on the Unix socket and over the network (K2). Within a version, responses may gain fields and requests may
//! gain optional fields; nothing else changes. A request with an unknown field is rejected, so a restriction is never silently
//! ignored. A secret appears only in a request that imports keys or adds a remote, and in a response that creates or exports
//! keys, or creates a webhook's secret.
//!
//! Lists take `limit` (1 to 1,000, default 1,000) and `after` (the previous page's `next`). A page can be empty and still have a
//! `next`. An error has a 4xx or 5xx status and a [`Failure`] body.
//!
//! The doc comments of these types are published in the OpenAPI document, and their names are its schema names.

mod audit;
mod backup;
mod buckets;
mod changes;
mod console;
pub mod csv;
mod drains;
mod encryption;
mod endpoint;
mod entities;
mod explain;
mod gate;
mod history;
mod identity_imports;
mod imports;
mod jobs;
mod keys;
mod lifecycle;
mod manifests;
mod metering;
mod migration;
mod openapi;
mod parameters;
mod promotion;
mod public_access;
mod quorums;
mod redundancy;
mod remotes;
mod revision;
pub mod socket;
mod storage_classes;
mod tenants;
pub mod tokens;
mod trace;
mod undo;
mod unreachable;
mod upgrade;
mod usage;
mod warnings;
mod zones;

use std::fmt;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::endpoint::{
    BODY_BYTES_MAX, Endpoint, EndpointVisitor, Inputs, Lock, Message, Method, Needs, Operation, Outage, Selector,
};
pub use self::gate::{PromotionGate, PromotionGateState};
pub use self::parameters::*;
pub use self::quorums::{Quorum, QuorumKind, QuorumMembers};
pub use self::revision::{IF_REVISION_HEADER, REVISION_HEADER, Revision, Setting};
pub use self::unreachable::UnreachableBucket;

/// Exports the types and the endpoints of each module.
macro_rules! resources {
    ($($module:ident),+ $(,)?) => {
        $(#[allow(unused_imports, reason = "a module can have only endpoints")] pub use self::$module::*;)+

        /// The request to each endpoint.
        pub mod endpoints {
            $(pub use crate::$module::endpoints::*;)+

            /// The endpoints of each module.
            pub const OPERATIONS: &[&[crate::Operation]] = &[$(crate::$module::endpoints::OPERATIONS),+];

            /// Passes the type of each endpoint to the visitor.
            pub fn visit(visitor: &mut impl crate::EndpointVisitor) {
                $(crate::$module::endpoints::visit(visitor);)+
            }
        }
    };
}

resources! {
    audit, backup, buckets, changes, console, drains, encryption, entities, explain, history, identity_imports, imports, jobs,
    keys, lifecycle, manifests, metering, migration, openapi, promotion, public_access, redundancy, remotes, storage_classes,
    tenants, trace, undo, upgrade, usage, warnings, zones,
}

/// The account that owns a tenant's keys and buckets unless another is specified.
pub const DEFAULT_ACCOUNT: &str = "root";
/// The maximum and default page size.
pub const LIST_LIMIT_MAX: u32 = 1000;

/// Percent-encodes a path segment or a query value (RFC 3986, section 2.3).
pub fn encode(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}

/// The machine-readable cause of an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum FailureCode {
    /// The request is invalid. Nothing was changed.
    Invalid,
    /// The token or client certificate is missing or not accepted. Nothing was changed.
    Unauthenticated,
    /// The caller is not allowed to do this.
    Forbidden,
    /// The resource does not exist.
    NotFound,
    /// This gateway has no such path.
    UnknownPath,
    /// The path does not support this method.
    MethodNotAllowed,
    /// The request body is too large.
    TooLarge,
    /// Too many authentication failures came from this address, or the tenant has used up its limit on requests. Nothing
    /// was changed.
    TooManyAttempts,
    /// The resource already exists. Nothing was changed.
    Exists,
    /// The resource is not empty, or its state does not allow this. Nothing was changed.
    InUse,
    /// The setting no longer has the revision in the header `cairn-if-revision`. Nothing was changed.
    Outdated,
    /// Object Lock may protect versions in the bucket. Nothing was changed.
    Retained,
    /// The tenant has reached its bucket quota. Nothing was changed.
    TooManyBuckets,
    /// The store is starting, stopping or temporarily unavailable. Nothing was changed.
    Unavailable,
    /// The change may or may not have taken effect.
    OutcomeUnknown,
    /// A bug or data corruption.
    Internal,
    /// A code from a newer gateway.
    #[serde(other)]
    #[schemars(skip)]
    Other,
}

/// A narrower cause, for the errors on which a client acts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum FailureReason {
    /// With `Unavailable`: the request's scan continues in the background. Repeat the request to get its result.
    StillCounting,
    /// With `NotFound`: the bucket is not in the trash.
    NotInTrash,
    /// A reason from a newer gateway.
    #[serde(other)]
    #[schemars(skip)]
    Other,
}

/// The body of every error response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Failure {
    /// The cause, for programs.
    pub code: FailureCode,
    /// A narrower cause. Most errors have none, and later releases may add more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<FailureReason>,
    /// What happened and what to do, for people.
    pub message: String,
}

impl Failure {
    /// Creates an error.
    pub fn new(code: FailureCode, message: impl fmt::Display) -> Self {
        Self { code, reason: None, message: message.to_string() }
    }

    /// Adds the narrower cause.
    #[must_use]
    pub fn with_reason(self, reason: FailureReason) -> Self {
        Self { reason: Some(reason), ..self }
    }

    /// Creates an error with the code `Invalid`.
    pub fn invalid(message: impl fmt::Display) -> Self {
        Self::new(FailureCode::Invalid, message)
    }
}

/// An empty object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct Empty {}

/// A page of a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "{T}List")]
pub struct List<T> {
    /// The items, in order.
    pub items: Vec<T>,
    /// The `after` value for the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// The catalog databases that are unavailable. This page lacks their items, or their share of each item's figures.
    #[serde(default, rename = "unavailableDatabases", skip_serializing_if = "Vec::is_empty")]
    pub unavailable_databases: Vec<usize>,
}

impl<T> List<T> {
    /// Creates a page for which no catalog database was unavailable.
    pub fn new(items: Vec<T>, next: Option<String>) -> Self {
        Self { items, next, unavailable_databases: Vec::new() }
    }

    /// Records that the page lacks the items of these catalog databases.
    #[must_use]
    pub fn without(mut self, databases: Vec<usize>) -> Self {
        self.unavailable_databases.extend(databases);
        self.unavailable_databases.sort_unstable();
        self.unavailable_databases.dedup();
        self
    }

    /// Appends the following page.
    #[must_use]
    pub fn followed_by(mut self, page: Self) -> Self {
        self.items.extend(page.items);
        self.next = page.next;
        self.without(page.unavailable_databases)
    }

    /// Returns the items, or fails if an unavailable catalog database may hold more. Use it when the absence of an item matters.
    pub fn complete(self) -> Result<Vec<T>, Failure> {
        match describe_outage(&self.unavailable_databases) {
            None => Ok(self.items),
            Some(outage) => Err(Failure::new(
                FailureCode::Unavailable,
                format!("the list is incomplete, because {outage}; see `cairn admin catalog status`"),
            )),
        }
    }
}

/// Names catalog databases: `catalog database 1`, or `catalog databases 1, 2`.
pub fn name_databases(numbers: &[usize]) -> String {
    let all: Vec<String> = numbers.iter().map(ToString::to_string).collect();
    format!("catalog database{} {}", if all.len() == 1 { "" } else { "s" }, all.join(", "))
}

/// The clause `catalog database 1 is unavailable`. `None` if `unavailable` is empty.
pub fn describe_outage(unavailable: &[usize]) -> Option<String> {
    let verb = if unavailable.len() == 1 { "is" } else { "are" };
    (!unavailable.is_empty()).then(|| format!("{} {verb} unavailable", name_databases(unavailable)))
}

/// A secret access key or a master key. It is never logged.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Secret(…)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_of_a_failure_is_optional_and_may_be_unknown() {
        let plain = Failure::new(FailureCode::Unavailable, "x");
        assert_eq!(serde_json::to_string(&plain).unwrap(), r#"{"code":"Unavailable","message":"x"}"#);
        let counting = serde_json::to_string(&plain.with_reason(FailureReason::StillCounting)).unwrap();
        assert_eq!(counting, r#"{"code":"Unavailable","reason":"StillCounting","message":"x"}"#);
        let newer: Failure = serde_json::from_str(&counting.replace("StillCounting", "Later")).unwrap();
        assert_eq!(newer.reason, Some(FailureReason::Other));
    }

    #[test]
    fn a_list_remembers_what_any_of_its_pages_lacks() {
        let first = List::new(vec![1], Some("next".to_owned())).without(vec![2]);
        let all = first.followed_by(List::new(vec![2], None).without(vec![1, 2]));
        assert_eq!(serde_json::to_string(&all).unwrap(), r#"{"items":[1,2],"unavailableDatabases":[1,2]}"#);
        assert!(all.complete().unwrap_err().message.contains("catalog databases 1, 2 are unavailable"));
        assert_eq!(serde_json::from_str::<List<u8>>(r#"{"items":[1]}"#).unwrap().complete(), Ok(vec![1]));
    }
}
