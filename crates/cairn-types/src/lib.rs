//! Cairn's validated names, identifiers and versioned records.
//!
//! This crate contains only values: no I/O, clock or randomness. Every constructed value is valid, and parsing untrusted bytes
//! returns an error instead of panicking.

mod backoff;
pub mod codec;
mod condition;
pub mod crc;
pub mod failover;
mod format;
pub mod frame;
pub mod ids;
pub mod lifecycle;
pub mod object;
mod origins;
pub mod records;
pub mod sentences;
pub mod time;
mod version_id;

pub use backoff::Backoff;
pub use condition::WriteCondition;
pub use format::StoreFormat;
pub use ids::{BlobId, BucketId, ChunkId, Incarnation, Locator, SessionId, StoreId, ZoneIndex, ZoneName};
pub use object::{
    AccountId, AccountNumber, BucketName, Checksum, ChecksumAlgorithm, ChecksumType, ETag, ObjectKey, ObjectMetadata, TenantId,
    UploadId, VersionId, ends_with_uid,
};
pub use time::{CatalogTime, Now, WallTime};
pub use version_id::ForeignId;

/// The log target of the audit log, which is written at every log level.
pub const AUDIT_LOG: &str = "cairn_audit";

/// The log target that attributes each statement on the catalog's rows to a job or an admin request, at the level `trace`.
pub const STATEMENT_LOG: &str = "cairn_statements";
