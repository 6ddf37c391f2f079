//! The catalog: all of Cairn's metadata, behind the [`Catalog`] trait.
//!
//! One state machine ([`state`]) defines what each operation reads and writes. Two backends run it: [`embedded`] on a log that is
//! replicated in three directories, and [`postgres`] on PostgreSQL. [`BackendCatalog`] turns either into a [`Catalog`].
//!
//! Every backend keeps this contract, which the conformance suite in `cairn-testkit` checks:
//!
//! - **One call is one commit.** Every precondition (the bucket exists, the ETag matches, the session is open, the copy source is
//!   unchanged) is evaluated in the commit that makes the change visible. Operations on one key are linearizable (invariant 3).
//! - **`Ok` means durable** in two zones. After [`CatalogError::OutcomeUnknown`] the change may or may not have happened. After
//!   any other error nothing has changed.
//! - **Reads and listings** include every commit that was acknowledged before the call (R1). A listing is complete or an error
//!   (R2).
//! - **A key's versions** are ordered by the catalog's sequence, never by a clock (R2).
//! - **A blob becomes pending deletion** in the commit that drops its last reference, and never earlier (B5). Reference counts,
//!   the index of under-replicated blobs (B2) and usage change in the same commit as the rows that they describe.
//! - **The caller authorizes.** Requests identify a bucket by an id that is never reused, so a decision about one bucket cannot
//!   apply to a later bucket of the same name.
//! - **Futures may be dropped.** The change then has either happened completely or not at all.
//!
//! This crate knows S3's semantics but not its HTTP or XML.

mod api;
mod backend;
mod commit_queue;
mod commits;
pub mod embedded;
mod error;
mod limits;
mod memory;
pub mod notes;
mod pages;
pub mod postgres;
pub mod state;

use std::time::Duration;

use cairn_types::CatalogTime;
use futures::future::BoxFuture;

pub use api::*;
pub use backend::{Backend, BackendCatalog, WRITES_FROZEN};
pub use commits::Commits;
pub use error::CatalogError;
pub use limits::Limits;
pub use memory::{InMemoryCatalog, MemoryMachine};
pub use pages::Pages;

/// The catalog's traits. Code that calls a concrete catalog type imports them; `dyn Catalog` does not need them.
pub mod prelude {
    pub use crate::{
        Catalog, ChangeCatalog, ChunkCatalog, DirectoryCatalog, ImportCatalog, LifecycleCatalog, MaintenanceCatalog,
        MeterCatalog, ObjectCatalog, SessionCatalog, UploadCatalog,
    };
}

/// The result of a catalog operation.
pub type CatalogResult<T> = Result<T, CatalogError>;
/// A catalog operation in progress.
pub type CatalogFuture<'a, T> = BoxFuture<'a, CatalogResult<T>>;

/// Applies a timeout, after which the outcome is unknown.
pub async fn with_timeout<T>(deadline: Duration, request: CatalogFuture<'_, T>) -> CatalogResult<T> {
    let response = tokio::time::timeout(deadline, request).await;
    response.unwrap_or_else(|_| Err(CatalogError::OutcomeUnknown("the catalog did not respond in time".to_owned())))
}

/// All metadata. Each supertrait covers one concern, and the crate's documentation states the contract.
///
/// Methods name their specific variants of [`CatalogError`]. In addition:
///
/// | a method that | may return |
/// |---|---|
/// | does anything | `Busy`, `Unavailable`, `OutcomeUnknown`, `OutOfSpace`, `Corrupt`, `Refused` (an invalid request) |
/// | commits for a [`Submitter`] | `Overloaded` |
/// | takes a bucket | `NoSuchBucket` |
/// | adds data to a bucket | `QuotaExceeded` |
/// | takes a session | `SessionClosed` |
/// | takes new blobs | `QuorumLost` |
/// | takes bucket configuration, extended attributes or a store setting | `UpgradeRequired` |
pub trait Catalog:
    ObjectCatalog
    + UploadCatalog
    + ChunkCatalog
    + SessionCatalog
    + DirectoryCatalog
    + LifecycleCatalog
    + ImportCatalog
    + ChangeCatalog
    + MeterCatalog
    + MaintenanceCatalog
    + Send
    + Sync
    + 'static
{
    /// The limits that this catalog enforces.
    fn limits(&self) -> &Limits;

    /// Commits any command. With a submitter, it first waits for its party's turn (M8). [`Commits`] has typed methods.
    fn submit<'a>(&'a self, command: state::Command, submitter: Option<&'a Submitter>) -> CatalogFuture<'a, state::Outcome>;

    /// Whether other processes may write to this catalog. If so, L10 does not hold, and a session that is open at start-up may be
    /// theirs.
    fn is_shared(&self) -> bool;

    /// Why the catalog accepts no commits, if only an administrator can end that. S3 clients may see the text.
    fn outage_cause(&self) -> Option<&'static str> {
        None
    }

    /// Set while the database has no primary that takes commits promptly. Does no I/O. Only PostgreSQL reports one.
    fn outage(&self) -> Option<Outage> {
        None
    }

    /// Adds the load of this catalog to that of the gateway's others.
    fn add_load(&self, load: &mut CatalogLoad);

    /// The current catalog time (T1).
    fn time(&self) -> CatalogFuture<'_, CatalogTime>;
}
