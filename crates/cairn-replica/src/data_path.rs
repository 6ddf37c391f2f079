//! The writes and reads that clients wait for.
//!
//! [`write`](mod@write) and [`read`] perform the I/O. [`placement`], [`progress`], [`read_plan`] and [`sizing`] make their decisions.

pub mod budget;
pub(crate) mod chunk_cache;
pub(crate) mod copy;
pub mod placement;
mod probe;
pub mod progress;
pub mod read;
pub mod read_plan;
pub mod sizing;
pub(crate) mod stragglers;
pub mod write;
