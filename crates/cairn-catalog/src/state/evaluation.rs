//! What the rows of `operations.rs` share: the checks around every command, and the classes and batches of queries.

use cairn_types::CatalogTime;

use super::operations::{Command, Outcome, Query, QueryResult, run_command, run_query};
use super::quota::QuotaCheck;
use super::reader::StateReader;
use super::tables::META_TIME;
use super::transaction::{Transaction, meta};
use super::{inventory, upgrade};
use crate::{CatalogError, CatalogResult, ImportKey, Limits};

/// The maximum number of keys in a query that counts as a point read.
pub(super) const POINTS_MAX: usize = 4;

/// Who causes a query. The PostgreSQL backend derives from the class which servers may respond, and which concurrency limit
/// applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum QueryClass {
    /// S3 clients can cause it at any rate, and it reads objects or uploads.
    Objects,
    /// S3 clients can cause it at any rate, and it reads keys, users, buckets or settings.
    Directory,
    /// A background job's query, which waits for a primary. The job could commit nothing without one, and only a primary can
    /// detect lost commits (P5).
    Background,
    /// Any other query. It has no concurrency limit of its own, and needs no primary.
    Other,
}

impl Command {
    /// Whether the command stores new client data. These are rejected when space is low, while commands that free space continue.
    #[must_use]
    pub fn adds_data(&self) -> bool {
        matches!(self, Self::PutVersion(_) | Self::CopyVersion(_) | Self::CreateUpload(_) | Self::PutPart(_) | Self::CopyPart(_))
            || matches!(self, Self::ImportKey(ImportKey { append: Some(_), .. }) | Self::RestoreVersion(_) | Self::RestoreKept(_))
    }
}

/// Evaluates a command. After an error the caller must drop the transaction, which may hold partial writes.
pub fn evaluate(transaction: &mut Transaction<'_>, command: Command) -> CatalogResult<Outcome> {
    upgrade::check(transaction, &command)?;
    let quota_check = QuotaCheck::before(transaction, &command)?;
    let outcome = run_command(transaction, command)?;
    if let Some(quota_check) = quota_check {
        quota_check.check(transaction)?;
    }
    Ok(outcome)
}

/// `now`, or the time of the last commit if that is later.
pub(super) fn current_time(reader: &dyn StateReader, now: CatalogTime) -> CatalogResult<CatalogTime> {
    Ok(now.max(CatalogTime(meta(reader, META_TIME)?)))
}

pub(super) fn class_of_batch(queries: &[Query]) -> QueryClass {
    if queries.iter().any(|query| query.class() == QueryClass::Background) {
        QueryClass::Background
    } else {
        QueryClass::Directory
    }
}

/// See [`crate::Catalog::batch`].
pub(super) fn run_batch(
    reader: &dyn StateReader,
    limits: &Limits,
    now: CatalogTime,
    queries: Vec<Query>,
) -> CatalogResult<Vec<Option<QueryResult>>> {
    inventory::read_all(queries, |query| match run_query(reader, limits, now, query) {
        Err(CatalogError::NoSuchBucket) => Ok(None),
        result => result.map(Some),
    })
}
