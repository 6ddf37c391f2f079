//! Buckets as Kubernetes resources.
//!
//! A [`Bucket`] with a name is enough: [`run`] keeps a bucket of that name in a gateway, keys that open it and nothing else, and Secrets with them, and says in the
//! resource's status how that goes. What it guarantees, whatever stops it at any step, and however many run at once:
//!
//! - a resource is `Ready` only after a request with the very key in its Secret has been answered;
//! - a Secret that belongs to somebody else is never written to;
//! - for each user of a bucket one key is live in the end, and it is the one in the Secret;
//! - a namespace's buckets are in a tenant that carries the namespace's UID: one that is made again under the same name finds nothing.
//!
//! What is to be done is decided by pure functions ([`credentials`], [`secrets`], [`status`]); [`reconcile`] does it. The gateway is known by [`gateway::Gateway`] only.

pub mod bucket;
mod client;
pub mod controller;
mod cozystack;
pub mod credentials;
mod ending;
pub mod fuse;
pub mod gateway;
mod leader;
pub mod quantity;
mod reconcile;
pub mod secrets;
pub mod status;
pub mod tally;

pub use bucket::{ApiGroup, Bucket, GROUP, definition};
pub use controller::{OperatorError, Settings, run};
pub use fuse::Fuse;
pub use gateway::{Gateway, GatewayError};
pub use secrets::Endpoint;
pub use tally::Tally;
