//! Tenants, accounts, users and access keys, and the master key that encrypts their secrets.

pub mod administration;
pub mod console_sessions;
pub mod directory;
mod edits;
pub mod entities;
pub mod key_shares;
pub(crate) mod local_changes;
mod owners;
mod principals;
mod resealing;
mod root_keys;
pub mod secrets;
pub(crate) mod settings_cache;
pub mod standing;
mod store_settings;
mod temporary;
