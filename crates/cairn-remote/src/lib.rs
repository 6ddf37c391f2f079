//! Remotes, and what uses them.
//!
//! - `remotes` stores the definitions of outside services, and `client` sends requests to them.
//! - `imports` copies buckets from a remote (ADR 40).
//! - `delivery` sends notifications and replicas to a remote (ADR 43).
//! - `backups` keeps the files of a backup in a bucket (ADR 126).

mod backups;
mod client;
mod delivery;
mod error;
mod imports;
mod remotes;

pub use self::backups::BackupBucket;
pub use self::client::{Network, TcpNetwork, Transport, VIRTUAL_HOST, s3_url};
pub use self::delivery::{QueueStatus, Resolution, Selection, SetAsidePage, counters as delivery_counters, new_secret};
pub use self::error::{RemoteError, RemoteResult};
pub use self::imports::{ImportTarget, Imports, StartOptions, counters as import_counters, fuzz_listing, suggested_policy};
pub use self::remotes::{Added, Definition, Remotes, StoredRemote};
