//! The operations on a whole store. They work on rows and chunks, through [`cairn_store::storage::Storage`].
//!
//! - [`audit`]: checks everything that is stored.
//! - [`backup`]: copies an embedded store to a directory, and restores it.
//! - [`migration`]: copies a store to another deployment.

pub mod audit;
pub mod backup;
pub mod migration;
