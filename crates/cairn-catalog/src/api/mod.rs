//! The request and response types of the operations in `state/operations.rs`.

mod blobs;
mod changes;
mod directory;
mod entities;
mod imports;
mod kept;
mod lifecycle;
mod listings;
mod load;
mod maintenance;
mod metering;
mod migration;
mod objects;
mod restores;
mod sessions;
mod store_settings;
mod submitter;
mod uploads;

pub use blobs::*;
pub use changes::*;
pub use directory::*;
pub use entities::*;
pub use imports::*;
pub use kept::*;
pub use lifecycle::*;
pub use listings::*;
pub use load::*;
pub use maintenance::*;
pub use metering::*;
pub use migration::*;
pub use objects::*;
pub use restores::*;
pub use sessions::*;
pub use store_settings::*;
pub use submitter::*;
pub use uploads::*;
