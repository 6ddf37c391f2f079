//! The log of the embedded catalog: batches committed by a quorum of three zones (rules L1 to L12).

pub mod adopt;
pub mod applier;
pub mod batch;
pub mod catalog_time;
pub mod choose;
pub mod copies;
pub mod decide;
pub mod divergence;
mod ended;
pub mod events;
mod found;
mod location;
mod mounts;
pub mod outline;
pub mod replicated;
pub mod sequencer;
mod spares;
mod start;
pub mod statistics;
pub mod supervisor;
mod unidentified;
mod watchdog;
pub mod worker;
pub mod writes;
pub mod zone_log;
