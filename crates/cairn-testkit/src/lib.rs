//! Test support: conformance suites, fault injection, a simulated disk and clock, an S3 client and a gateway launcher.

pub mod catalog_conformance;
pub mod catalog_invariants;
pub mod exposition;
pub mod faulty_zone;
#[cfg(feature = "s3")]
pub mod gateway;
pub mod notes;
pub mod polling;
pub mod ports;
pub mod process;
pub mod refusals;
#[cfg(feature = "s3")]
pub mod s3_client;
pub mod sim_disk;
pub mod sim_engine;
pub mod sim_environment;
#[cfg(feature = "s3")]
pub mod test_store;
pub mod weed;
pub mod zone_conformance;
pub mod zone_identity;

pub use cairn_seeds as seeds;
