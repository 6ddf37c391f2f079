//! Access decisions: IAM policies, ACLs, key scopes and Block Public Access. No I/O.
//!
//! [`decide`] is the only function that allows a request (A1). Its caller describes the request with a [`Request`].

mod acl;
mod action;
mod bucket;
mod decision;
pub mod foreign;
mod policy;
mod reason;
mod request;
#[cfg(test)]
mod testing;
mod user;

pub use acl::{CannedAcl, new_object_owner};
pub use action::{Action, ResourceType};
pub use bucket::{BucketFacts, Unreadable, attach_compiled};
pub use cairn_types::records::Access;
pub use decision::{Decision, decide, decide_own_keys, decide_within};
pub use policy::{
    Allowance, CurrentNames, MalformedPolicy, Named, OwnKeyAction, Policy, PolicyKind, exported_policy, only_reduces, parse_json,
};
pub use reason::Reason;
pub use request::{
    Authority, Context, Identity, KeyFacts, Object, ObjectFacts, Parameter, PlainContext, Request, Scope, Session, Target,
};
pub use user::{User, UserPolicy};
