//! The object store, built on the catalog and the replica layer. It has no HTTP and no XML.
//!
//! [`Store`] implements [`api::ObjectStore`] on any [`cairn_catalog::Catalog`] and any three [`cairn_zone::Zone`]s. The replica
//! layer's background jobs keep three copies of all data and remove orphaned chunks.
//!
//! - `model`: the types of requests and responses. Like `error`, `requests` and `config`, it does not know [`Store`].
//! - `author`: who makes a change.
//! - `objects`: verified writes with one commit each, verified reads, and the trash.
//! - `identity`: the records of tenants, accounts and keys ([`administration`]), the rules for them ([`directory`]) and for users
//!   ([`entities`]), suspensions ([`standing`]), the settings cache (R3), and the encryption of secrets (K1, [`secrets`],
//!   [`key_shares`]).
//! - [`encryption`]: server-side encryption of objects, and the keys for it.
//! - [`checksum`] and [`digest`]: the hash functions of S3.
//! - [`storage_classes`]: the layout of each storage class, and the scan that applies it.
//! - [`metering`]: the usage history, rate limits and the quotas of tenants.
//! - [`requests`]: the record of a request, and the views that receive it.
//! - [`log_gaps`]: the lines that server access logs lack.
//! - [`history`]: who deleted keys or changed a bucket's settings.
//! - [`undo`]: releases the versions that are kept for a rewind.
//! - [`sharding`]: several catalog databases behind one [`api::ObjectStore`].
//! - [`following`]: the settings that the additional databases copy from the first.
//! - [`jobs`]: starts, lists and pauses the background jobs.
//! - [`losses`]: finds and recovers the versions that cannot be read.
//! - [`storage`]: the rows and chunks below all this, for `cairn-maintenance`.

pub mod api;
mod author;
mod batches;
pub mod checksum;
pub mod config;
mod core;
mod databases;
pub mod digest;
pub mod encryption;
mod error;
pub mod following;
pub mod history;
mod identity;
mod impact;
pub mod jobs;
pub mod log_gaps;
pub mod losses;
pub mod metering;
mod model;
mod objects;
mod outage;
pub mod requests;
pub mod sharding;
mod start_delay;
pub mod storage;
pub mod storage_classes;
mod store;
#[cfg(feature = "test-support")]
pub mod test_support;
pub mod undo;
mod upgrade;

pub use config::{LifecycleConfig, StoreConfig};
pub use databases::Databases;
pub use identity::{administration, console_sessions, directory, entities, key_shares, secrets, standing};
pub use objects::import::StagedBody;
pub use objects::lifecycle::LifecycleStatus;
pub use objects::restore::{SavedBody, SavedData};
pub use objects::rewind::{Rewind, RewindAction, RewindOutcome, RewindReach, RewindScope, RewindStep, restoring_copy};
pub use store::{ConfigValidator, Store, StoreParts, StoreStatus};
