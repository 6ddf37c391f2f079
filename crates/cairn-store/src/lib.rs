//! Objects over the catalog and the replica layer.
//!
//! [`Store`] implements [`api::ObjectStore`] over any [`cairn_catalog::Catalog`] and any three [`cairn_zone::Zone`]s: bodies are taken in and
//! verified (`write`), committed with one commit each, read back verified (`read`); workers of the replica layer keep three copies of
//! everything and remove what nobody names. What requests ask for all the time comes from memory within the bounds of rule R3
//! (`settings_cache`); secrets are encrypted under a master key (K1, [`secrets`], [`key_shares`]); accounts and keys are administered by
//! methods of [`Store`] ([`administration`]). [`sharding`] puts several catalog databases
//! behind one front; [`audit`] looks at everything; [`migration`] copies all of it to other engines.
//!
//! No HTTP and no XML here.

pub mod api;
pub mod audit;
mod catalog_adapter;
pub mod config;
mod convert;
mod core;
mod error;
mod identity;
pub mod migration;
mod objects;
pub mod sharding;
mod store;
mod upgrade;

pub use config::StoreConfig;
pub use identity::{administration, key_shares, secrets};
pub use objects::reaper::ReaperProgress;
pub use store::{ReplicaCounts, Store, StoreParts, StoreStatus};
