//! A snapshot of one catalog database, in either mode (S5).

use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::embedded::keyvalue;
use cairn_catalog::embedded::log::replicated::Replicated;
use cairn_catalog::embedded::machine::CatalogMachine;
use cairn_catalog::postgres::{PostgresMachine, PostgresSnapshot};
use cairn_catalog::state::{Table, tables};
use cairn_catalog::{AdminCatalog, CatalogError, CatalogResult};
use cairn_disk::Environment;
use cairn_store::Store;
use tokio::sync::oneshot;

use crate::migration::{COMMIT_BYTES_MAX, COMMIT_ROWS_MAX};

/// A zone that takes longer for one page counts as hung.
const PAGE_TIMEOUT: Duration = Duration::from_secs(30);
/// The rows in one response of PostgreSQL, from a table whose rows are small, and from any other.
const SMALL_ROWS: u32 = 2000;
const LARGE_ROWS: u32 = 128;

/// A catalog database that a run backs up.
#[derive(Clone)]
pub struct Source {
    /// The store on that database.
    pub store: Arc<Store>,
    /// Provides its snapshots.
    pub catalog: SourceCatalog,
}

/// The backend of a [`Source`].
#[derive(Clone)]
pub enum SourceCatalog {
    /// The catalog log of an embedded store.
    Embedded(Arc<Replicated<CatalogMachine>>),
    /// A PostgreSQL database.
    Postgres(AdminCatalog<PostgresMachine>),
}

/// A view that has every commit that was acknowledged before it was taken (R1).
pub(super) enum Snapshot {
    Embedded(Environment, Box<dyn keyvalue::Snapshot>),
    Postgres(Box<PostgresSnapshot>),
    /// It was released, or its zone or server does not respond.
    Ended,
}

fn ended() -> CatalogError {
    CatalogError::Unavailable("the snapshot's zone or server does not respond".to_owned())
}

impl Snapshot {
    pub async fn take(catalog: &SourceCatalog, environment: &Environment) -> CatalogResult<Self> {
        Ok(match catalog {
            SourceCatalog::Embedded(log) => {
                let state = log.reader().map_err(|error| CatalogError::Unavailable(error.to_string()))?;
                Self::Embedded(environment.clone(), state.snapshot())
            }
            SourceCatalog::Postgres(catalog) => Self::Postgres(Box::new(catalog.machine().snapshot().await?)),
        })
    }

    /// A page of the rows whose keys are at least `from`.
    pub async fn rows(&mut self, table: Table, from: Vec<u8>) -> CatalogResult<Vec<(Bytes, Bytes)>> {
        if let Self::Postgres(snapshot) = self {
            let is_small = matches!(
                table,
                tables::CURRENT | tables::NONCURRENT | tables::KEPT | tables::KEPT_QUEUE | tables::BLOBS | tables::PARTS
            );
            let rows = snapshot.rows(table, from, if is_small { SMALL_ROWS } else { LARGE_ROWS }).await;
            if rows.is_err() {
                *self = Self::Ended;
            }
            return rows;
        }
        self.read_embedded(move |snapshot| page_from(snapshot, table, &from)).await?
    }

    /// Looks rows up by their keys. A result is an error if only that row cannot be read.
    pub async fn get(&mut self, table: Table, keys: Vec<Bytes>) -> CatalogResult<Vec<CatalogResult<Option<Bytes>>>> {
        if let Self::Postgres(snapshot) = self {
            let mut values = Vec::new();
            for key in keys {
                let row = snapshot.rows(table, key.to_vec(), 1).await?.pop();
                values.push(Ok(row.filter(|(found, _)| *found == key).map(|(_, value)| value)));
            }
            return Ok(values);
        }
        self.read_embedded(move |snapshot| keys.iter().map(|key| Ok(snapshot.get(table, key)?)).collect()).await
    }

    /// Reads on another thread, which a hung disk may never release.
    async fn read_embedded<T: Send + 'static>(
        &mut self,
        read: impl FnOnce(&dyn keyvalue::Snapshot) -> T + Send + 'static,
    ) -> CatalogResult<T> {
        let Self::Embedded(environment, snapshot) = std::mem::replace(self, Self::Ended) else { return Err(ended()) };
        let (sender, receiver) = oneshot::channel();
        environment.executor.spawn_blocking(Box::pin(async move {
            let result = read(&*snapshot);
            let _ = sender.send((snapshot, result));
        }));
        let Ok(Ok((snapshot, result))) = tokio::time::timeout(PAGE_TIMEOUT, receiver).await else { return Err(ended()) };
        *self = Self::Embedded(environment, snapshot);
        Ok(result)
    }
}

fn page_from(snapshot: &dyn keyvalue::Snapshot, table: Table, from: &[u8]) -> CatalogResult<Vec<(Bytes, Bytes)>> {
    let mut rows = Vec::new();
    let mut bytes = 0;
    for row in snapshot.range(table, if from.is_empty() { Bound::Unbounded } else { Bound::Included(from) }, Bound::Unbounded) {
        let (key, value) = row?;
        bytes += key.len() + value.len();
        rows.push((key, value));
        if rows.len() >= COMMIT_ROWS_MAX || bytes >= COMMIT_BYTES_MAX {
            break;
        }
    }
    Ok(rows)
}
