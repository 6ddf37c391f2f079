//! The server of the admin API, and the health checks.
//!
//! The API is served on a Unix socket and, if configured, over TLS (K2). The listeners start as soon as the data directory is
//! locked, before the store is open, so that a slow or stuck start can be inspected.
//!
//! `cairn-admin-api` declares the endpoints, `handlers/` implements them, and `router.rs` connects them to HTTP. Code that
//! several handlers share is in `lookup.rs`, `views.rs` and `bucket_update.rs`. The binary supplies the running store as
//! [`Services`], and implements the traits in `backend.rs`.

// The event macro in `audit_log.rs` recurses once for each field.
#![recursion_limit = "256"]

mod admin;
mod admission;
mod audit_log;
mod authority;
mod backend;
mod backups;
mod bucket_update;
mod caller;
mod certificates;
pub mod connections;
pub mod console;
mod endpoints;
mod error;
mod following;
#[cfg(feature = "fuzz")]
pub mod fuzz;
mod handlers;
mod health;
mod listeners;
mod locks;
mod lookup;
mod migration;
pub mod network;
mod openapi;
mod outage;
mod precondition;
mod probes;
mod request;
mod root_keys;
mod router;
mod routes;
mod services;
mod socket;
mod space;
mod standing;
mod tokens;
mod trace;
mod views;
mod write_timeout;

pub use cairn_store::directory::TenantNames;

pub use self::admin::{Admin, AdminConfig, LinkIssuer, WeakPointCheck};
pub use self::admission::Turn;
pub use self::authority::Authority;
pub use self::backend::{Backend, KeyVault, LoadTarget, MigrationTarget, Mode, TargetEngines};
pub use self::backups::schedule::{DeclaredBackup, check_backup_schedule};
pub use self::backups::{backup_contents, backup_objects, backup_status};
pub use self::certificates::{ClientCas, ClientCertificate, fingerprint};
pub use self::endpoints::{Endpoints, PublicUrl};
pub use self::error::{ApiError, ApiResult};

pub use self::handlers::gate::{all as promotion_gates, view as gate_view};
pub use self::handlers::keys::existing as existing_credentials;

pub use self::handlers::zones::status as zone_status;
pub use self::listeners::Listeners;
pub use self::probes::Probes;
pub use self::router::{openapi_document, openapi_text};
pub use self::services::{Database, Services};
pub use self::tokens::{TokenSource, Tokens};
