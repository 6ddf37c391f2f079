//! Tenants, accounts, users and access keys, and the master key that encrypts their secrets.

pub mod administration;
pub(crate) mod byte_cache;
pub mod console_sessions;
pub mod directory;
mod edits;
pub mod entities;
pub mod key_shares;
mod loader;
pub(crate) mod local_changes;
mod owners;
mod principals;
mod resealing;
mod root_keys;
pub mod secrets;
pub(crate) mod settings_cache;
mod sign_on_deadlines;
mod sizes;
pub mod standing;
mod store_settings;
mod temporary;
