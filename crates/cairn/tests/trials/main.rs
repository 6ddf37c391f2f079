//! Black-box tests of the real binary. They kill it, remove zones, race it and load it, and check the results against what it
//! acknowledged.
//!
//! `cargo xtask test --only crash,drills,race,memory,container,crowd,soak` runs them. To run one by hand:
//!
//! `cargo test --test trials -- --nocapture --test-threads 1 crash::`
//!
//! - `CAIRN_TRIALS_BINARY`: the binary to test, in place of the one that cargo built.
//! - `CAIRN_SEED`: replays a printed seed, with the same requests, bodies and delays. The machine's timing still differs.
//! - `CAIRN_LONG=1`: runs at full size, with a new seed.
//! - `CAIRN_TRIALS_DIRECTORY`: where the stores are created. `CAIRN_TRIALS_KEEP=1` keeps them.
//! - `CAIRN_TRIALS_ROUNDS`: the number of kills in `crash`. `CAIRN_TRIALS_VERBOSE=1` prints each round.
//! - `CAIRN_TRIALS_SECONDS`: the duration of the load in `soak`.

#[path = "../common/mod.rs"]
mod common;
mod connection;
mod container;
mod crash;
mod crowd;
mod drills;
mod memory;
mod race;
mod s3;
mod seed;
mod service;
mod smoke;
mod soak;
