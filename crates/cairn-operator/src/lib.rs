//! The Kubernetes operator for `Bucket` resources.
//!
//! For each [`Bucket`], [`run`] maintains a bucket in the gateway, access keys limited to that bucket, Secrets that hold the
//! keys, and the resource's status. These guarantees hold after a crash at any step, and with several operators at once:
//!
//! - A resource is `Ready` only after a request with the key in its Secret has succeeded.
//! - A Secret that belongs to something else is never overwritten.
//! - Each user eventually has exactly one key without an expiry: the one in its Secret.
//! - A bucket configuration that the operator has set is removed with its field. What others have added stays.
//! - A namespace's tenant is bound to the namespace's UID, so a recreated namespace does not see the old buckets.
//!
//! [`credentials`], [`secrets`], `cozystack` and [`status`] make the decisions without I/O, and `reconcile` carries them out.
//! `configuration` and `roles` handle the remaining fields. [`Gateway`] sends the requests to the store.
//!
//! [`manifest`] applies the same resource from a file, without Kubernetes. It shares `settings`, `configuration` and the CRD's
//! schema with the operator.
//!
//! `failover` is independent of Buckets. It starts the catalog's early failover under CloudNativePG.
//!
//! [`cosi`] is the driver for Kubernetes' own bucket API. It shares `provision` and [`Gateway`] with the operator.
//!
//! [`generated`] writes the Helm chart's own Secrets, and [`preflight`] stops an unsafe installation or upgrade of the chart.
//! [`zone_tls`] keeps the certificates of the chart's SeaweedFS.

pub mod bucket;
mod client;
mod configuration;
pub mod controller;
pub mod cosi;
mod cozystack;
pub mod credentials;
mod failover;
pub mod failpoint;
mod finalizer;
pub mod gateway;
pub mod generated;
mod leader;
pub mod manifest;
pub mod metrics;
mod operator;
mod pods;
pub mod preflight;
mod provision;
pub mod quantity;
mod reconcile;
mod roles;
pub mod secrets;
mod settings;
pub mod status;
pub mod zone_tls;

pub use bucket::{ApiGroup, Bucket, GROUP, definition};
pub use controller::{OperatorError, Settings, run};
pub use failpoint::Failpoint;
pub use gateway::Gateway;
pub use metrics::Metrics;
pub use secrets::Endpoint;
