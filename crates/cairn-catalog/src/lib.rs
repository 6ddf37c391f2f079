//! The catalog: all of Cairn's metadata, behind [`Catalog`].
//!
//! One state machine ([`state`]) defines what each operation reads and writes. Two backends run it: [`embedded`] on a log that is
//! replicated in three directories, and [`postgres`] on PostgreSQL. A [`Catalog`] wraps either.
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

mod admin;
mod api;
mod backend;
mod catalog;
mod commit_queue;
mod commits;
pub mod embedded;
mod error;
mod limits;
#[cfg(feature = "test-support")]
mod memory;
pub mod notes;
mod pages;
pub mod postgres;
pub mod state;

use std::time::Duration;

use futures::future::BoxFuture;

pub use admin::AdminCatalog;
pub use api::*;
pub use backend::Backend;
pub use catalog::{Catalog, WRITES_FROZEN};
pub use commits::Commits;
pub use error::CatalogError;
pub use limits::Limits;
#[cfg(feature = "test-support")]
pub use memory::{InMemoryCatalog, MemoryMachine};
pub use pages::Pages;

/// The result of a catalog operation.
pub type CatalogResult<T> = Result<T, CatalogError>;
/// A catalog operation in progress.
pub type CatalogFuture<'a, T> = BoxFuture<'a, CatalogResult<T>>;

/// Applies a timeout, after which the outcome is unknown.
pub async fn with_timeout<T>(deadline: Duration, request: CatalogFuture<'_, T>) -> CatalogResult<T> {
    let response = tokio::time::timeout(deadline, request).await;
    response.unwrap_or_else(|_| Err(CatalogError::OutcomeUnknown("the catalog did not respond in time".to_owned())))
}
