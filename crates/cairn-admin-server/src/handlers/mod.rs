//! The operations of the API, one module per resource.

pub mod audit;
pub mod backup;
pub mod bucket_config;
pub mod buckets;
pub mod changes;
pub mod clusters;
pub mod directory;
pub mod domains;
pub mod encryption;
pub mod explain;
pub mod identity_imports;
pub mod imports;
pub mod jobs;
pub mod keys;
pub mod lifecycle;
pub mod migration;
pub mod private;
pub mod public_access;
pub mod remotes;
pub mod roles;
pub mod space;
pub mod storage_classes;
pub mod trash;
pub mod upgrade;
pub mod zones;
