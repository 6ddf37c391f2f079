//! Integration tests of the embedded engine. They share one binary to save build and link time.

mod behaviour;
mod common;
mod compaction;
mod conformance;
mod crash;
mod damage;
mod golden;
mod swapped;
mod throughput;
