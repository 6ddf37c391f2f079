//! The embedded backend: a log that is replicated in three zones, with a key-value store as its checkpoint.

mod cpu_monitor;
pub mod keyvalue;
pub mod log;
pub mod machine;
mod snapshot;
