//! Runs queries. Each result comes from one snapshot, on the verified primary (P4) or on a standby (P6, P10).

use std::sync::Arc;

use cairn_types::CatalogTime;
use futures::future::BoxFuture;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::connection::Connection;
use super::failover::early_reads::{self, EarlyReads};
use super::failure::Failure;
use super::lookups::Lookups;
use super::pool::{Access, Pool};
use super::prefetch::{self, Prefetch, pause_gc_if_unfenced};
use super::reads;
use super::row_cache::RowCache;
use super::rows::{BEGIN_SNAPSHOT, EVALUATIONS_MAX, Fetches, Purpose, fetch_missing, send};
use crate::state::{Query, QueryClass, QueryResult, run_query};
use crate::{CatalogError, CatalogResult, GetVersion, Limits};

/// The maximum number of attempts of a query whose connection fails.
const ATTEMPTS_MAX: u32 = 16;
/// How many snapshots a query tries, in one round trip each, before it keeps a transaction open over several round trips.
const SNAPSHOTS_MAX: usize = 4;

/// The statements of one attempt.
pub(super) type Statements<Request, T> =
    for<'a> fn(&'a Queries, &'a Connection, &'a Request) -> BoxFuture<'a, Result<T, Failure>>;

pub(super) struct Queries {
    pub pool: Arc<Pool>,
    limits: Limits,
    pub lookups: Lookups,
    early_reads: EarlyReads,
    /// Keeps a flood of listings out of the pool's queue, where heartbeats and administrators wait. Lookups need no permit,
    /// because their batches share connections.
    object_permits: Arc<Semaphore>,
    /// Does the same for a flood of requests with unknown access keys or buckets. The limit is separate because administrators
    /// make these queries too, and must not wait behind listings.
    directory_permits: Arc<Semaphore>,
}

pub(super) fn aborted<T>() -> CatalogResult<T> {
    Err(CatalogError::Unavailable("the query was aborted".to_owned()))
}

impl Queries {
    pub(super) fn new(pool: Arc<Pool>, limits: Limits) -> Arc<Self> {
        let count = pool.settings().client_connections_max();
        let permits = || Arc::new(Semaphore::new(count));
        Arc::new(Self {
            pool,
            limits,
            lookups: Lookups::default(),
            early_reads: EarlyReads::default(),
            object_permits: permits(),
            directory_permits: permits(),
        })
    }

    /// The permits that limit this query, if S3 clients can cause it at any rate. No such query waits for a primary, so none
    /// holds a permit idly while the standbys could serve another query.
    fn permits_for(&self, query: &Query) -> Option<&Arc<Semaphore>> {
        match query.class() {
            QueryClass::Objects => Some(&self.object_permits),
            QueryClass::Directory => Some(&self.directory_permits),
            QueryClass::Background | QueryClass::Other => None,
        }
    }

    pub(super) async fn run(self: &Arc<Self>, query: Query) -> CatalogResult<QueryResult> {
        if !early_reads::applies_to(&query) {
            return self.run_in_pool(query).await;
        }
        let early = query.clone();
        tokio::select! {
            biased;
            result = self.run_in_pool(query) => result,
            result = self.early_reads.run(self, &early) => Ok(result),
        }
    }

    /// The statements run in their own tasks, so that a caller who stops waiting costs no connection.
    async fn run_in_pool(self: &Arc<Self>, query: Query) -> CatalogResult<QueryResult> {
        let mut statements: Statements<Query, _> = |queries, connection, query| Box::pin(queries.evaluate(connection, query));
        if let Query::GetVersion(request @ GetVersion { part_number: None, .. }) = &query {
            if let Some(found) = self.look_up(request.clone()).await? {
                return Ok(QueryResult::GetVersion(found));
            }
            // The lookup was the fast path, and it has declined the request.
            statements = |queries, connection, query| Box::pin(queries.state_machine(connection, query));
        }
        let queries = self.clone();
        let access = reads::access_for(&query);
        let permit = match self.permits_for(&query) {
            Some(permits) => Arc::clone(permits).acquire_owned().await.ok(),
            None => None,
        };
        let task = async move {
            let _permit = permit;
            queries.with_retries(access, &query, statements).await?
        };
        cairn_jobs::spawn_bounded(task).await.unwrap_or_else(|_| aborted())
    }

    /// Runs statements on a connection of the pool, and on another after a failure.
    pub(super) async fn with_retries<Request: Sync, T>(
        &self,
        access: Access,
        request: &Request,
        statements: Statements<Request, T>,
    ) -> CatalogResult<T> {
        let until = Instant::now() + self.pool.settings().wait_max;
        let mut attempts = 0;
        loop {
            let connection = self.pool.take(access, until).await?;
            let result = self.pool.under_lease(&connection, statements(self, &connection, request)).await;
            match result.unwrap_or_else(|reason| Err(Failure::Unreachable(reason.to_owned()))) {
                Ok(result) => {
                    self.pool.release(connection);
                    return Ok(result);
                }
                Err(failure) => {
                    self.pool.release_after_failure(connection, &failure).await;
                    attempts += 1;
                    if attempts == ATTEMPTS_MAX || Instant::now() >= until || matches!(failure, Failure::Rejected(_)) {
                        return Err(failure.into_error());
                    }
                }
            }
        }
    }

    /// Runs a query on this connection. The caller decides whether the server's response is valid.
    pub(super) async fn evaluate(&self, connection: &Connection, query: &Query) -> Result<CatalogResult<QueryResult>, Failure> {
        match reads::fast_path(connection, query, &self.limits).await? {
            Some(result) => Ok(result),
            None => self.state_machine(connection, query).await,
        }
    }

    /// Runs a query in the state machine. Each attempt fetches a new snapshot in one round trip, and includes all rows that the
    /// earlier attempts have missed.
    async fn state_machine(&self, connection: &Connection, query: &Query) -> Result<CatalogResult<QueryResult>, Failure> {
        let mut wanted = prefetch::of_query(query, &self.limits);
        if wanted.is_empty() {
            // Without a prediction, an evaluation on an empty cache shows which rows the query reads first.
            let mut empty = RowCache::of_snapshot();
            drop(self.on_rows(connection, &empty, query));
            wanted.add(query, &self.limits, empty.take_missing());
        }
        for _ in 0..SNAPSHOTS_MAX {
            let mut cache = self.fetch(connection, query, wanted.clone(), Some("COMMIT")).await?;
            let result = self.on_rows(connection, &cache, query);
            if !cache.is_missing() {
                return Ok(result);
            }
            wanted.add(query, &self.limits, cache.take_missing_of_query()?);
        }
        self.in_transaction(connection, query, wanted).await
    }

    /// Fetches only the missing rows in each round trip, and needs one more to end the transaction.
    async fn in_transaction(
        &self,
        connection: &Connection,
        query: &Query,
        wanted: Prefetch,
    ) -> Result<CatalogResult<QueryResult>, Failure> {
        let mut cache = self.fetch(connection, query, wanted, None).await?;
        for _ in 0..EVALUATIONS_MAX {
            let result = self.on_rows(connection, &cache, query);
            if !cache.is_missing() {
                connection.client().batch_execute("COMMIT").await?;
                return Ok(result);
            }
            fetch_missing(connection, &mut cache, Purpose::Read).await?;
        }
        Err(CatalogError::Corrupt("a query needs too many rounds of reads".to_owned()).into())
    }

    /// Begins a snapshot, fetches these rows and sends `end`, in one round trip.
    async fn fetch(
        &self,
        connection: &Connection,
        query: &Query,
        mut wanted: Prefetch,
        end: Option<&'static str>,
    ) -> Result<RowCache, Failure> {
        let mut cache = RowCache::of_snapshot();
        // The query for pending deletions is exempt from the pause, because a lost commit cannot make a blob look deleted. A
        // store whose old primary is not fenced therefore still frees the space of deleted objects.
        if !matches!(query, Query::BlobsPendingDeletion(_)) {
            pause_gc_if_unfenced(self.pool.settings(), &mut cache, &mut wanted);
        }
        let fetches = Fetches::of(wanted.points, wanted.ranges, Purpose::Read, &mut cache)?;
        let fetches = match prefetch::scope_of(query) {
            Some(scope) => fetches.skipping_folders(scope),
            None => fetches,
        };
        send(connection, BEGIN_SNAPSHOT, None, fetches, end, &mut cache).await?;
        Ok(cache)
    }

    fn on_rows(&self, connection: &Connection, cache: &RowCache, query: &Query) -> CatalogResult<QueryResult> {
        // `run_query` reads the time of the last heartbeat itself. On a standby that time does not advance, but keys must still
        // expire, so the gateway supplies an extrapolated time as a lower bound (T1).
        let is_primary = connection.server.instance.is_primary();
        let earliest = if is_primary { CatalogTime(0) } else { self.pool.monitor().extrapolated_time() };
        run_query(cache, &self.limits, earliest, query.clone())
    }
}
