//! Integration tests of the SeaweedFS engine against real `weed` processes. They mostly wait for heartbeats, so they share one
//! binary and run concurrently.
//!
//! `cargo xtask test --only seaweedfs` fetches the program and runs them.

mod capacity;
mod conformance;
mod data_loss;
mod durability;
mod faults;
mod hardware;
mod throughput;
mod unsupported;
mod zones;
