//! Integration tests of the embedded engine. They share one binary to save build and link time.

mod behaviour;
mod changes;
mod common;
mod compaction;
mod conformance;
mod corruption;
mod crash;
mod golden;
mod summary;
mod swapped;
mod throughput;
