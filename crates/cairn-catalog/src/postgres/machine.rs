//! Runs the state machine on PostgreSQL: each command is a transaction, and each query a snapshot.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_disk::Clock;
use cairn_types::records::SessionRecord;
use cairn_types::{CatalogTime, Now, SessionId, StoreFormat, WallTime};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::columns::unsigned;
use super::failover::approvals::{self, ApprovedTimelines};
use super::failover::election::Divergence;
use super::failure::Failure;
use super::fast_path::{FastPath, JudgedBuckets};
use super::locks::Locks;
use super::pool::{Access, Caller, Pool, PooledConnection, Resolution};
use super::prefetch::{self, Prefetch, pause_gc_if_unfenced};
use super::queries::Queries;
use super::row_cache::RowCache;
use super::rows::{BEGIN_SNAPSHOT, EVALUATIONS_MAX, Fetches, Purpose, fetch_missing, parameters, send};
use super::sessions::Sessions;
use super::settings::{PostgresSettings, Replication};
use super::writes::{commit, statements};
use crate::state::quota::growing_bucket;
use crate::state::reader::{Overlay, Table, Write};
use crate::state::{Command, Outcome, Query, QueryResult, sequence, tables};
use crate::{
    Backend, CatalogError, CatalogFuture, CatalogLoad, CatalogResult, CloseSilentSessions, ConfirmedSettings, Fence, Generations,
    Limits, SessionView, SharedRequester,
};

/// The maximum number of attempts of a command under contention.
const ATTEMPTS_MAX: u32 = 16;
/// The delay before an exclusive lock on the zones is requested again (see [`BEGIN_EXCLUSIVE`]).
const EXCLUSIVE_RETRY_DELAY: Duration = Duration::from_millis(300);

/// [`Backend`] on PostgreSQL.
pub struct PostgresMachine {
    inner: Arc<MachineInner>,
}

struct MachineInner {
    pool: Arc<Pool>,
    queries: Arc<Queries>,
    /// The buckets whose writes the fast path would decline.
    declined_buckets: JudgedBuckets,
    limits: Limits,
    lock_seed: u64,
    /// The sessions that this gateway has opened.
    sessions: Mutex<Sessions>,
    /// Counts the running commands through its reference count: each of them holds a clone.
    running: Arc<()>,
}

impl PostgresMachine {
    /// The schema must exist (see [`super::migrate`]). Starts its jobs on the current runtime.
    pub fn new(settings: PostgresSettings, limits: Limits, clock: Arc<dyn Clock>) -> Self {
        let machine = Self::closed(settings, limits, clock);
        machine.open();
        machine
    }

    /// Like [`PostgresMachine::new`], but takes no lease before [`PostgresMachine::open`]. It therefore neither reads nor changes
    /// the catalog, and requests wait as in a failover.
    pub fn closed(settings: PostgresSettings, limits: Limits, clock: Arc<dyn Clock>) -> Self {
        let lock_seed = super::locks::seed(&settings);
        let pool = Arc::new(Pool::new(settings, clock));
        let queries = Queries::new(pool.clone(), limits.clone());
        let declined_buckets = JudgedBuckets::default();
        let sessions = Mutex::default();
        let running = Arc::default();
        Self { inner: Arc::new(MachineInner { pool, queries, declined_buckets, limits, lock_seed, sessions, running }) }
    }

    /// Starts the heartbeats of a closed backend.
    pub fn open(&self) {
        self.inner.pool.monitor().closed.send_replace(None);
    }

    /// Records why the backend is still closed.
    pub fn keep_closed(&self, cause: String) {
        self.inner.pool.monitor().closed.send_modify(|closed| {
            if closed.is_some() {
                *closed = Some(cause);
            }
        });
    }

    /// The jobs that verify the primary and watch the standbys. They stop when this backend is dropped.
    pub fn jobs(&self) -> Vec<Arc<cairn_jobs::Context>> {
        self.inner.pool.jobs.contexts()
    }

    /// The verified primary (P4). While it is `None`, writes wait.
    pub fn verified_primary(&self) -> Option<super::settings::Primary> {
        self.inner.pool.monitor().verified_primary().map(|primary| (*primary).clone())
    }

    /// What this gateway last saw of each server.
    pub fn servers(&self) -> Vec<super::ServerReport> {
        super::failover::server_reports::all(&self.inner.pool)
    }

    /// Whether the standbys could serve reads in place of a primary at some time in the last `period` (P6).
    pub fn were_standbys_readable_within(&self, period: Duration) -> bool {
        self.inner.pool.monitor().were_standbys_readable_within(period)
    }

    /// Why reads could not use the standbys (P6), and no early failover could start (P7), if the primary were lost now. `None` if
    /// replication is waived.
    pub fn standby_reads_disabled(&self) -> Option<String> {
        let is_required = self.inner.pool.settings().replication == Replication::Required;
        if is_required { self.inner.pool.monitor().standby_reads_disabled() } else { None }
    }

    /// The servers that need an administrator after an election (P11, P12).
    pub fn divergence(&self) -> Divergence {
        self.inner.pool.monitor().divergence()
    }

    /// Whether the promotion gate protects this database (P14), as of a few seconds ago. It needs no primary.
    pub fn protection(&self) -> super::Protection {
        self.inner.pool.monitor().protection()
    }

    /// The timelines that need a review only if the catalog was restored together with its witness (P5).
    pub async fn approved_timelines(&self) -> CatalogResult<Option<ApprovedTimelines>> {
        approvals::unattested(&self.inner.pool).await
    }

    /// Ends the review of these timelines. After it obtained `approved`, the caller must have verified that the zones are no
    /// newer than the catalog.
    pub async fn attest(&self, approved: &ApprovedTimelines) -> CatalogResult<()> {
        approvals::attest(&self.inner.pool, approved).await
    }

    /// The timeline of the verified primary (P4).
    pub fn verified_timeline(&self) -> Option<i64> {
        self.inner.pool.monitor().verified_primary().map(|primary| primary.instance.timeline)
    }

    /// Whether the catalog may have lost acknowledged commits that no administrator has reviewed (P5). That follows a restore, or
    /// the promotion of a standby that was behind or could not be verified. Until the review no session counts as closed, so
    /// garbage collection and chunk moves are paused.
    pub async fn has_unreviewed_loss(&self) -> CatalogResult<bool> {
        Ok(self.generations().await?.has_unreviewed_loss())
    }

    /// Records a restore from a backup (P5). Call it after every restore, because only gateways that kept running can detect one.
    pub async fn note_restored(&self) -> CatalogResult<()> {
        let lock = super::locks::new_session(self.inner.pool.settings());
        self.inner.pool.execute("SELECT has_forgotten($1)", &[&lock]).await.map(|_| ())
    }

    /// The names under which this gateway reaches the catalog, one for each server (P5). Each includes the database and the OID
    /// of a table, which a restored dump does not keep. Failovers and `pg_upgrade` keep both.
    pub async fn server_names(&self) -> CatalogResult<BTreeSet<String>> {
        let query = "SELECT current_database()::text || '/' || 'identity'::regclass::oid::text";
        let database: String = self.inner.pool.read_row(query, &[]).await?.get(0);
        let settings = self.inner.pool.settings();
        let namespace = settings.witness.as_ref().and_then(|witness| witness.namespace());
        let suffix = namespace.map_or_else(String::new, |namespace| format!(" in {namespace}"));
        let hosts = super::connection::hosts(settings).map_err(Failure::into_error)?;
        Ok(hosts.iter().map(|host| format!("{}/{database}{suffix}", super::connection::address(host).to_lowercase())).collect())
    }

    /// How often the catalog has lost commits, and how much of that an administrator has reviewed.
    pub async fn generations(&self) -> CatalogResult<Generations> {
        let query = "SELECT generation, reviewed, (SELECT max(timeline) FROM timelines WHERE NOT attested) FROM identity";
        let row = self.inner.pool.read_row(query, &[]).await?;
        Ok(Generations { now: row.get(0), reviewed: row.get(1), unattested: row.get(2) })
    }

    /// The reports of the backup tool, and the WAL switches for its archive.
    pub fn backups(&self) -> super::Backups<'_> {
        super::backups::Backups(&self.inner.pool)
    }

    /// The vacuum thresholds, and the merge of usage rows.
    pub fn housekeeping(&self) -> super::Housekeeping<'_> {
        super::housekeeping::Housekeeping(&self.inner.pool)
    }

    /// The groups of servers that writes and a failover need. It takes a few seconds if a server does not respond.
    pub async fn quorums(&self) -> Vec<super::Quorum> {
        super::failover::members::quorums(&self.inner.pool).await
    }

    /// Resumes garbage collection after an administrator has reviewed `seen`. A later loss or promotion needs another review.
    pub async fn note_reviewed(&self, seen: Generations) -> CatalogResult<()> {
        let timeline = seen.unattested.unwrap_or(0);
        let note = "SELECT FROM note_reviewed($1, $2) AS is_noted WHERE is_noted";
        match self.inner.pool.execute(note, &[&seen.now, &timeline]).await? {
            0 => Err(CatalogError::Refused("the reviewed generation is higher than the catalog's".to_owned())),
            _ => Ok(()),
        }
    }

    /// Deletes expired lanes. Each gateway also does this every minute.
    pub async fn expire_lanes(&self) -> CatalogResult<u64> {
        let until = Instant::now() + self.inner.pool.settings().wait_max;
        let connection = self.inner.pool.take(Access::Write, until).await?;
        let deleted = self.inner.pool.under_lease(&connection, connection.expire_lanes()).await;
        let deleted = deleted.map_err(|reason| CatalogError::Unavailable(reason.to_owned()))?;
        let deleted = deleted.map_err(|error| Failure::from(error).into_error())?;
        self.inner.pool.release(connection);
        Ok(unsigned(deleted))
    }

    /// A snapshot that has every acknowledged commit (R1).
    pub fn snapshot(&self) -> CatalogFuture<'_, super::PostgresSnapshot> {
        Box::pin(super::PostgresSnapshot::take(&self.inner.pool))
    }

    /// All rows of all tables from one snapshot, in the embedded backend's encoding. Used by invariant checks.
    pub async fn rows(&self) -> CatalogResult<Vec<Write>> {
        let pool = &self.inner.pool;
        let connection = pool.take(Access::ReadPrimary, Instant::now() + pool.settings().wait_max).await?;
        let mut all = Vec::new();
        let result = async {
            connection.client().batch_execute(BEGIN_SNAPSHOT).await?;
            for table in tables::ALL.iter().map(|spec| spec.table) {
                for (key, value) in super::rows::all_rows(&connection, table).await? {
                    all.push(Write::Put { table, key, value });
                }
            }
            connection.client().batch_execute("COMMIT").await?;
            Ok::<_, Failure>(())
        };
        let read = pool.under_lease_without_timeout(&connection, result).await;
        read.map_err(|reason| CatalogError::Unavailable(reason.to_owned()))?.map_err(Failure::into_error)?;
        pool.release(connection);
        Ok(all)
    }
}

impl Backend for PostgresMachine {
    fn limits(&self) -> &Limits {
        &self.inner.limits
    }

    fn outage_cause(&self) -> Option<&'static str> {
        self.inner.pool.monitor().outage_cause()
    }

    fn outage(&self) -> Option<crate::Outage> {
        self.inner.pool.monitor().outage()
    }

    fn client_commits_max(&self) -> usize {
        self.inner.pool.settings().client_connections_max()
    }

    fn add_load(&self, load: &mut CatalogLoad) {
        self.inner.pool.add_load(load);
    }

    fn is_shared(&self) -> bool {
        true
    }

    fn generations(&self) -> CatalogFuture<'_, Generations> {
        Box::pin(Self::generations(self))
    }

    fn note_restored(&self) -> CatalogFuture<'_, ()> {
        Box::pin(Self::note_restored(self))
    }

    fn advance_time(&self, time: cairn_types::CatalogTime) -> CatalogFuture<'_, ()> {
        // As in a heartbeat, a jump does not count towards the timeline's age (P4).
        let statement = "UPDATE clock SET catalog_ms = $1, \
            stepped_ms = CASE WHEN $1 > catalog_ms + 5000 THEN $1 ELSE stepped_ms END WHERE catalog_ms < $1";
        Box::pin(async move { self.inner.pool.execute(statement, &[&time.0.cast_signed()]).await.map(drop) })
    }

    fn skip_numbers(&self, count: u64) -> CatalogFuture<'_, ()> {
        Box::pin(async move {
            let lock = super::locks::new_session(self.inner.pool.settings());
            self.inner.pool.execute("SELECT skip_numbers($1, $2)", &[&lock, &count.cast_signed()]).await.map(drop)
        })
    }

    fn note_reviewed(&self, seen: Generations) -> CatalogFuture<'_, ()> {
        Box::pin(Self::note_reviewed(self, seen))
    }

    fn fence(&self) -> CatalogFuture<'_, Fence> {
        Box::pin(super::fence::read(&self.inner.pool))
    }

    fn raise_fence(&self, format: StoreFormat) -> CatalogFuture<'_, ()> {
        Box::pin(super::fence::raise(&self.inner.pool, format))
    }

    fn confirmed_settings(&self) -> Option<ConfirmedSettings> {
        self.inner.pool.monitor().confirmed_settings()
    }

    fn submit(&self, command: Command, requester: SharedRequester) -> CatalogFuture<'_, Outcome> {
        // The command runs in its own task, so that a started transaction finishes even if the caller stops waiting. If the
        // caller stops waiting before the transaction has started, the command is dropped.
        let (sender, response) = oneshot::channel();
        let caller = Caller { response: sender, requester };
        let inner = self.inner.clone();
        let running = self.inner.running.clone();
        cairn_jobs::spawn_bounded(async move {
            let result = inner.run(command, &caller).await;
            drop(running);
            let _ = caller.response.send(result);
        });
        Box::pin(async {
            response.await.unwrap_or_else(|_| Err(CatalogError::OutcomeUnknown("the commit was aborted".to_owned())))
        })
    }

    fn settled(&self) -> CatalogFuture<'_, ()> {
        // This waits for a moment at which no command is running. Session heartbeats are commands too and never stop, but there
        // are gaps between them.
        const POLL_INTERVAL: Duration = Duration::from_millis(2);
        Box::pin(async move {
            while Arc::strong_count(&self.inner.running) > 1 {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            Ok(())
        })
    }

    fn query(&self, query: Query) -> CatalogFuture<'_, QueryResult> {
        Box::pin(self.inner.queries.run(query))
    }
}

#[allow(clippy::large_enum_variant, reason = "created once per request and never stored")]
enum Attempt {
    Finished(CatalogResult<Outcome>),
    Retry(String),
    /// The response to a commit was lost. `outcome` is the result to return if the commit turns out to have happened.
    Unresolved {
        lane: i64,
        number: i64,
        outcome: Outcome,
        reason: String,
    },
}

impl MachineInner {
    async fn run(self: &Arc<Self>, command: Command, caller: &Caller) -> CatalogResult<Outcome> {
        let until = Instant::now() + self.pool.settings().wait_max;
        if let Command::CloseSilentSessions(CloseSilentSessions { silent_for: Duration::ZERO }) = &command {
            return Err(CatalogError::Refused("cannot close all sessions of a catalog that other gateways share".to_owned()));
        }
        let outcome_if_reused = super::sessions::outcome_if_reused(&command);
        match Box::pin(self.run_with_retries(command, until, caller)).await {
            // The session's id was reused. The caller's session counts as closed, and the new one is left alone.
            Err(CatalogError::SessionClosed) => outcome_if_reused.ok_or(CatalogError::SessionClosed),
            result => result,
        }
    }

    async fn run_with_retries(self: &Arc<Self>, command: Command, until: Instant, caller: &Caller) -> CatalogResult<Outcome> {
        let fast_path = FastPath { pool: &self.pool, limits: &self.limits, sessions: &self.sessions, lock_seed: self.lock_seed };
        if !self.declined_buckets.has(&command)
            && let Some(outcome) = fast_path.run(&command, until, caller).await?
        {
            return Ok(outcome);
        }
        let mut last_reason = String::new();
        let mut attempts = 0;
        while Instant::now() < until && attempts < ATTEMPTS_MAX {
            let mut locks = Locks::of(&command, self.lock_seed);
            if let Command::CloseSilentSessions(request) = &command {
                for session in Box::pin(self.silent_sessions(*request)).await? {
                    locks.close(session);
                }
            }
            let attempt = match self.attempt(&command, &locks, until, caller).await {
                // Other commits would queue behind this one while it waits, so it backs off and retries.
                Err(CatalogError::Busy(reason))
                    if locks.are_zones_exclusive() && Instant::now() + EXCLUSIVE_RETRY_DELAY < until =>
                {
                    last_reason = reason;
                    tokio::time::sleep(EXCLUSIVE_RETRY_DELAY).await;
                    continue;
                }
                attempt => attempt?,
            };
            match attempt {
                Attempt::Finished(result) => return result,
                Attempt::Retry(reason) => {
                    attempts += 1;
                    last_reason = reason;
                }
                Attempt::Unresolved { lane, number, outcome, reason } => {
                    tracing::warn!(lane, number, reason, "the outcome of a commit is unknown");
                    match self.pool.resolve_commit(lane, number, until).await {
                        Resolution::Committed(_) => {
                            self.sessions.lock().note(&outcome, lane);
                            return Ok(outcome);
                        }
                        Resolution::NotCommitted => last_reason = reason,
                        Resolution::Unknown => return Err(CatalogError::OutcomeUnknown(reason)),
                    }
                }
            }
        }
        Err(CatalogError::Busy(last_reason))
    }

    /// Runs one transaction. The connection returns to the pool only if the transaction is known to have ended.
    async fn attempt(&self, command: &Command, locks: &Locks, until: Instant, caller: &Caller) -> CatalogResult<Attempt> {
        let mut connection = self.pool.take_for_commit(caller, until).await?;
        let number = connection.next_number();
        // The result if the transaction commits. It is set as soon as a COMMIT may have been sent.
        let mut committing = None;
        let transact = Box::pin(self.transact(&connection, command, caller, locks, number, &mut committing));
        let transacted = self.pool.under_lease(&connection, transact).await;
        // If the lease has lapsed or the request has timed out, the server may have been replaced. Neither its acknowledgement
        // nor its reads can then be trusted.
        let transacted = transacted.unwrap_or_else(|reason| {
            Err(match &committing {
                Some(_) => Failure::Unknown(reason.to_owned()),
                None => Failure::Unreachable(reason.to_owned()),
            })
        });
        match transacted {
            Ok(attempt) => {
                if let Some(outcome) = &committing {
                    self.pool.monitor().acknowledged(connection.lane, number);
                    self.sessions.lock().note(outcome, connection.lane);
                }
                self.pool.release(connection);
                Ok(attempt)
            }
            Err(failure) => {
                let lane = connection.lane;
                self.pool.release_after_failure(connection, &failure).await;
                match (failure, committing) {
                    (Failure::Unknown(reason), Some(outcome)) => Ok(Attempt::Unresolved { lane, number, outcome, reason }),
                    (Failure::Unknown(reason) | Failure::Retry(reason) | Failure::Unreachable(reason), _) => {
                        Ok(Attempt::Retry(reason))
                    }
                    (Failure::Rejected(error), _) => Err(error),
                }
            }
        }
    }

    /// Takes the command's locks, evaluates it and commits its writes.
    async fn transact(
        &self,
        connection: &PooledConnection,
        command: &Command,
        caller: &Caller,
        locks: &Locks,
        number: i64,
        committing: &mut Option<Outcome>,
    ) -> Result<Attempt, Failure> {
        let mut cache = RowCache::default();
        let mut prefetched = prefetch::of_command(command);
        // A store whose old primary is not fenced still frees the space of deleted objects.
        if !matches!(command, Command::ReleaseKept(_)) {
            pause_gc_if_unfenced(self.pool.settings(), &mut cache, &mut prefetched);
        }
        let session = self.own_session(command);
        let (now, steady_for) = begin(connection, locks, number, session, prefetched, &mut cache).await?;
        self.declined_buckets.update(command, &cache);
        let now = self.pool.limit_wall_time(now);
        let mut command = command.clone();
        if let Command::CloseSilentSessions(CloseSilentSessions { silent_for }) = &mut command
            && steady_for < *silent_for
        {
            // Catalog time has jumped recently, so no gateway could send heartbeats for a while, probably during a failover. This
            // command closes no session, which gives each gateway time to send a heartbeat again.
            *silent_for = Duration::MAX;
        }
        cache.store(tables::META, Bytes::from_static(tables::META_TIME), Some(tables::number_value(now.catalog.0)));
        // An evaluation that reads a row which is not in the cache is discarded, and repeated after that row has been fetched.
        for _ in 0..EVALUATIONS_MAX {
            let sequenced = sequence(&cache, &Overlay::default(), &self.limits, now, command.clone(), caller.requester.clone());
            if cache.is_missing() {
                fetch_missing(connection, &mut cache, Purpose::Write).await?;
                continue;
            }
            let outcome = match sequenced.result {
                Ok(outcome) => outcome,
                Err(error) => {
                    roll_back(connection).await?;
                    return Ok(Attempt::Finished(Err(error)));
                }
            };
            if closes_unlocked_session(&sequenced.writes, locks) {
                roll_back(connection).await?;
                return Ok(Attempt::Retry("more sessions have timed out".to_owned()));
            }
            let numbers = cache.number(tables::META_SEQUENCE);
            let grows = growing_bucket(&command).is_some();
            let statements = statements(sequenced.writes, numbers, connection.lane, grows)?;
            if statements.is_empty() {
                roll_back(connection).await?;
                return Ok(Attempt::Finished(Ok(outcome)));
            }
            *committing = Some(outcome.clone());
            commit(&statements, connection).await?;
            return Ok(Attempt::Finished(Ok(outcome)));
        }
        Err(CatalogError::Corrupt("a command needs too many rounds of reads".to_owned()).into())
    }

    /// The key of the command's session and the lane that opened it, if this gateway did.
    fn own_session(&self, command: &Command) -> Option<(Vec<u8>, i64)> {
        let session = super::sessions::of(command)?;
        let lane = self.sessions.lock().lane(session)?;
        Some((tables::session_key(session).to_vec(), lane))
    }

    async fn silent_sessions(self: &Arc<Self>, request: CloseSilentSessions) -> CatalogResult<Vec<SessionId>> {
        let view = Box::pin(self.queries.run(Query::Sessions(()))).await?;
        let now = Box::pin(self.queries.run(Query::Time(()))).await?;
        let (QueryResult::Sessions(SessionView { open, .. }), QueryResult::Time(now)) = (view, now) else {
            return Err(CatalogError::Corrupt("a query returned the wrong type".to_owned()));
        };
        let is_silent = |record: &SessionRecord| now.since(record.heartbeat) >= request.silent_for;
        Ok(open.into_iter().filter(|(_, record)| is_silent(record)).map(|(session, _)| session).collect())
    }
}

const BEGIN_COMMIT: &str = "BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE";
/// For commands that lock the zones exclusively. While such a command waits for a holder (a paused gateway, for example), all
/// later commits queue behind it, so its wait is short.
const BEGIN_EXCLUSIVE: &str = "BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE; SET LOCAL lock_timeout = '200ms'";

/// Begins a commit in one round trip: records its number, takes its locks, reads the time (T1) and then prefetches its rows. Also
/// returns how long catalog time has advanced without a jump. `session` is the session's key and the lane that opened it.
async fn begin(
    connection: &PooledConnection,
    locks: &Locks,
    number: i64,
    session: Option<(Vec<u8>, i64)>,
    prefetched: Prefetch,
    cache: &mut RowCache,
) -> Result<(Now, Duration), Failure> {
    // Clears earlier warnings.
    connection.has_warned();
    let (ids, are_shared) = locks.arguments();
    let fetches = Fetches::of(prefetched.points, prefetched.ranges, Purpose::Write, cache)?;
    let statement = "SELECT * FROM begin_commit($1, $2, $3, $4, $5, $6)";
    let (session, session_lane) = session.unzip();
    let parameters = parameters![connection.lane, number, ids, are_shared, session, session_lane];
    let begin = if locks.are_zones_exclusive() { BEGIN_EXCLUSIVE } else { BEGIN_COMMIT };
    let rows = send(connection, begin, Some((statement, parameters)), fetches, None, cache).await?;
    let row = rows.first().ok_or_else(|| CatalogError::Corrupt("begin_commit returned no row".to_owned()))?;
    let now = Now { catalog: CatalogTime(unsigned(row.get(0))), wall: WallTime(unsigned(row.get(1))) };
    Ok((now, Duration::from_millis(unsigned(row.get::<_, i64>(2).max(0)))))
}

async fn roll_back(connection: &PooledConnection) -> Result<(), Failure> {
    Ok(connection.client().batch_execute("ROLLBACK").await?)
}

/// Whether the writes close a session that is not locked.
fn closes_unlocked_session(writes: &[Write], locks: &Locks) -> bool {
    let closed = |table: Table, key: &Bytes| {
        table == tables::SESSIONS && tables::read_number(key).is_ok_and(|session| !locks.closes(SessionId(session)))
    };
    writes.iter().any(|write| matches!(write, Write::Delete { table, key } if closed(*table, key)))
}
