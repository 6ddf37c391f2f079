//! The embedded engine: a replicated log in three zones, whose checkpoint is a key-value store.

mod effort;
pub mod keyvalue;
pub mod log;
pub mod machine;
mod snapshot;
