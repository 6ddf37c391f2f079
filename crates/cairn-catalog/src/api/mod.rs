//! What [`crate::Catalog`] takes and gives. Plain values; the rules are told at the trait's methods.

mod blobs;
mod directory;
mod listings;
mod migration;
mod notes;
mod objects;
mod uploads;

pub use blobs::*;
pub use directory::*;
pub use listings::*;
pub use migration::*;
pub use notes::*;
pub use objects::*;
pub use uploads::*;
