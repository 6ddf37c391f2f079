//! The embedded backend: the catalog's state machine on the replicated log.

mod changes;
mod inline_body;
mod permits;
mod reads;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cairn_disk::{Environment, Executor};
use cairn_mutation::{Rule, holds};
use cairn_types::ids::ZONE_COUNT;
use cairn_types::{CatalogTime, Incarnation, Now, SessionId, StoreFormat, WallTime, ZoneIndex};
use futures::future::BoxFuture;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

pub use self::permits::ReadSettings;
use self::permits::{HangDetector, PendingRead, Progress, StorePermits};
pub use self::reads::Unreadable;
use self::reads::{MonitoredSnapshot, PointReadPool, ScanPool};
use super::keyvalue::{KeyValue, KeyValueEngine, KeyValueError, Snapshot, Table, Write};
use super::log::events::Keys;
use super::log::outline::Change;
use super::log::replicated::{Replicated, Settings, StartError, ZoneLocation};
use super::log::sequencer::{Context, Machine, Unavailable};
use super::log::writes::encoded_length;
use crate::state::{Command, Outcome, Overlay, Query, QueryResult, run_query, sequence};
use crate::{Backend, Catalog, CatalogError, CatalogFuture, CatalogResult, Fence, Limits, RetireIncarnation, SharedRequester};

/// How often a hung read checks whether reads have failed over to another zone.
const FAILOVER_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How many failed reads a query makes before it gives up on a zone that never comes to serve reads.
const FAILED_READS_MAX: usize = 8 * ZONE_COUNT;

/// The catalog on a replicated log.
pub type LogCatalog = Catalog<LogMachine>;

/// Turns catalog commands into the writes that the log replicates.
pub struct CatalogMachine {
    limits: Limits,
}

/// A request to the log.
#[derive(Clone)]
#[allow(clippy::large_enum_variant, reason = "nearly all values are the large variant")]
pub enum LogRequest {
    /// A catalog command.
    Change(Command, SharedRequester),
    /// Reports that this zone's state is unreadable, so that reads fail over to another zone.
    Failover(Arc<dyn KeyValue>, Unreadable),
}

/// A batch that is being built.
pub struct PendingBatch {
    state: Arc<dyn KeyValue>,
    view: MonitoredSnapshot,
    pending: Overlay,
    size_bytes: usize,
    now: Now,
}

impl CatalogMachine {
    /// Creates a state machine that enforces `limits`.
    #[must_use]
    pub fn new(limits: Limits) -> Self {
        Self { limits }
    }

    /// Opens the log of this state machine ([`Replicated::open`]). This function is not generic and its future is boxed, so the
    /// log is compiled in this crate and not in the caller's.
    pub fn open_log(
        self,
        environment: Environment,
        locations: [ZoneLocation; ZONE_COUNT],
        settings: Settings,
        engine: Arc<dyn KeyValueEngine>,
    ) -> BoxFuture<'static, Result<Replicated<Self>, StartError>> {
        Box::pin(Replicated::open(environment, locations, settings, engine, self))
    }

    /// The outer error is a failure of the key-value store. It leaves none of the command's writes in the batch.
    fn run(
        &self,
        batch: &mut PendingBatch,
        command: Command,
        requester: SharedRequester,
    ) -> Result<CatalogResult<Outcome>, KeyValueError> {
        let sequenced = sequence(&batch.view, &batch.pending, &self.limits, batch.now, command, requester);
        if let Some(unreadable) = batch.view.failure() {
            return Err(unreadable.into());
        }
        batch.size_bytes += sequenced.writes.iter().map(encoded_length).sum::<usize>();
        // The overlay holds only this batch, so the batch number does not matter.
        batch.pending.absorb(0, &sequenced.writes);
        Ok(sequenced.result)
    }
}

impl Machine for CatalogMachine {
    type Command = LogRequest;
    type Outcome = CatalogResult<Outcome>;
    type Batch = PendingBatch;

    const REFERENCED_TABLE: Option<Table> = Some(crate::state::tables::INLINE);

    fn referenced_keys(snapshot: &dyn Snapshot) -> Keys<'_> {
        inline_body::referenced_keys(snapshot)
    }

    fn begin(&self, state: Arc<dyn KeyValue>, context: Context) -> PendingBatch {
        let now = Now { catalog: CatalogTime(context.time_ms), wall: WallTime(context.wall_ms) };
        let view = MonitoredSnapshot::new(state.snapshot(), Arc::default());
        PendingBatch { state, view, pending: Overlay::default(), size_bytes: 0, now }
    }

    fn evaluate(&self, batch: &mut PendingBatch, request: &LogRequest) -> Result<CatalogResult<Outcome>, KeyValueError> {
        match request {
            LogRequest::Change(command, requester) => self.run(batch, command.clone(), requester.clone()),
            LogRequest::Failover(state, unreadable) if Arc::ptr_eq(state, &batch.state) => Err(unreadable.clone().into()),
            LogRequest::Failover(..) => {
                Ok(Err(CatalogError::Refused("reads have already failed over to another zone".to_owned())))
            }
        }
    }

    fn retire(&self, batch: &mut PendingBatch, zone: ZoneIndex, incarnation: Incarnation) -> Result<(), KeyValueError> {
        // The log's marks and the rows must change together, or lost copies would count as present (B2).
        let retirement = Command::RetireIncarnation(RetireIncarnation { zone, incarnation, spares_last_copies: false });
        self.run(batch, retirement, None)?.map(|_| ()).map_err(|error| KeyValueError::Stalled { detail: error.to_string() })
    }

    fn size_bytes(&self, batch: &PendingBatch) -> usize {
        batch.size_bytes
    }

    fn finish(&self, batch: PendingBatch) -> Vec<Write> {
        batch.pending.into_writes()
    }

    fn find_change(writes: &[Write], time_ms: u64) -> Option<Change> {
        changes::find(writes, time_ms)
    }
}

/// The state that a query could not read, with the reason. `None` if the query could read its rows.
type Failover = Option<(Arc<dyn KeyValue>, Unreadable)>;

/// The permit for one scan, and the permits of its store.
struct ScanPermit {
    permits: Arc<StorePermits>,
    permit: OwnedSemaphorePermit,
}

/// [`Backend`] on the log.
pub struct LogMachine {
    log: Arc<Replicated<CatalogMachine>>,
    limits: Limits,
    /// How long a request waits for two zones, and a scan for a permit.
    wait_max: Duration,
    reads: ReadSettings,
    scans: ScanPool,
    points: PointReadPool,
    background_points: PointReadPool,
    has_free_space: Arc<AtomicBool>,
}

impl LogMachine {
    /// Wraps an open log and records the zones' incarnations in the state if they are not there yet. Scans run on `executor`.
    pub fn new(
        log: Arc<Replicated<CatalogMachine>>,
        limits: Limits,
        wait_max: Duration,
        reads: ReadSettings,
        executor: Arc<dyn Executor>,
    ) -> BoxFuture<'static, CatalogResult<Self>> {
        Box::pin(async move {
            let reads = reads.clamped();
            let scans = ScanPool::new(executor.clone(), reads);
            let points = PointReadPool::new(executor, reads);
            let background_points = points.for_background();
            let machine = Self {
                log,
                limits,
                wait_max,
                reads,
                scans,
                points,
                background_points,
                has_free_space: Arc::new(AtomicBool::new(true)),
            };
            for zone in ZoneIndex::ALL {
                machine.record_incarnation(zone).await?;
            }
            Ok(machine)
        })
    }

    /// Records the zone's current incarnation in the state.
    async fn record_incarnation(&self, zone: ZoneIndex) -> CatalogResult<()> {
        loop {
            let incarnation = self.log.incarnation(zone);
            let retirement = Command::RetireIncarnation(RetireIncarnation { zone, incarnation, spares_last_copies: false });
            match self.send(retirement, None).await {
                // The zone's supervisor has just started a newer incarnation, which the same batch recorded in the state.
                Err(CatalogError::Refused(_)) if self.log.incarnation(zone) > incarnation => {}
                result => return result.map(drop),
            }
        }
    }

    /// The log.
    pub fn log(&self) -> &Arc<Replicated<CatalogMachine>> {
        &self.log
    }

    /// Whether the disks have free space. The disk monitor sets it. While it is false, commands that add data are rejected.
    #[must_use]
    pub fn has_free_space(&self) -> &Arc<AtomicBool> {
        &self.has_free_space
    }

    async fn send(&self, command: Command, requester: SharedRequester) -> CatalogResult<Outcome> {
        if command.adds_data() && !self.has_free_space.load(Ordering::Relaxed) {
            return Err(CatalogError::OutOfSpace("the remaining space on the zones' disks is reserved for deletions".to_owned()));
        }
        match tokio::time::timeout(self.wait_max, self.log.submit(LogRequest::Change(command, requester))).await {
            Ok(Ok(result)) => result,
            Ok(Err(Unavailable::Refused(reason))) => Err(CatalogError::Unavailable(reason)),
            Ok(Err(Unavailable::Unknown(reason))) => Err(CatalogError::OutcomeUnknown(reason)),
            Err(_) => Err(CatalogError::OutcomeUnknown("two zones did not respond in time".to_owned())),
        }
    }

    /// Runs the query in one zone after another until a zone can read its rows (R2, L11).
    ///
    /// Other queries and slow zones move reads too, so the same zone can come up again. A zone's error is therefore the result
    /// only after every linked zone has failed.
    async fn query_with_failover(&self, query: Query) -> CatalogResult<QueryResult> {
        let mut failed = Vec::new();
        let mut hangs = 0;
        while failed.len() < FAILED_READS_MAX && hangs <= ZONE_COUNT {
            let Some((response, failover)) = self.query_once(query.clone()).await? else {
                hangs += 1;
                continue;
            };
            let Some((state, unreadable)) = failover else { return response };
            tracing::error!(detail = unreadable.detail, "cannot read a zone's copy of the catalog");
            failed.push(Arc::downgrade(&state));
            // The request only makes the log fail over. The next attempt shows whether it did.
            let _ = tokio::time::timeout(self.wait_max, self.log.submit(LogRequest::Failover(state, unreadable))).await;
            if self.log.copies().are_all_among(&failed) || (failed.len() == ZONE_COUNT && !holds(Rule::L11EveryZone)) {
                return response;
            }
        }
        Err(CatalogError::Unavailable("no zone's key-value store responds".to_owned()))
    }

    /// Runs the query on the state that currently serves reads, and also returns that state if it was unreadable. Returns `None`
    /// if the read hung and reads have failed over.
    async fn query_once(&self, query: Query) -> CatalogResult<Option<(CatalogResult<QueryResult>, Failover)>> {
        let deadline = Instant::now() + self.wait_max;
        let (state, permit) = if query.is_point_read() {
            (self.reader().await?, None)
        } else {
            let (state, permit) = self.permit(deadline).await?;
            (state, Some(permit))
        };
        let limits = self.limits.clone();
        let now = CatalogTime(self.log.time_ms());
        let progress = Arc::<Progress>::default();
        let read_state = state.clone();
        let read_progress = progress.clone();
        let read = move || {
            let view = MonitoredSnapshot::new(read_state.snapshot(), read_progress);
            let response = run_query(&view, &limits, now, query);
            (response, view.failure().map(|unreadable| (read_state, unreadable)))
        };
        match permit {
            None => self.wait_for(&state, self.points.start(&state, progress, read), deadline, false).await,
            Some(ScanPermit { permits, permit }) => {
                self.wait_for(&state, self.scans.start(permits, permit, progress, read), deadline, true).await
            }
        }
    }

    /// Acquires a scan permit for the state that serves reads. That state includes every commit acknowledged before the query
    /// (R1).
    async fn permit(&self, deadline: Instant) -> CatalogResult<(Arc<dyn KeyValue>, ScanPermit)> {
        loop {
            let state = self.reader().await?;
            let permits = self.scans.permits(&state);
            let mut detector = HangDetector::new(None, permits.clone(), self.reads.hangs_after);
            let mut permit = std::pin::pin!(permits.free.clone().acquire_owned());
            loop {
                tokio::select! {
                    biased;
                    permit = &mut permit => {
                        let permit = permit.map_err(|error| CatalogError::Unavailable(error.to_string()))?;
                        return Ok((state, ScanPermit { permits, permit }));
                    }
                    () = tokio::time::sleep(self.reads.check_interval()) => {}
                }
                if self.has_failed_over(&state) {
                    break;
                }
                if Instant::now() >= deadline {
                    return Err(CatalogError::Busy("too many concurrent listings".to_owned()));
                }
                if detector.hangs() {
                    // The callers of the scans that hold the permits may have gone, so this waiter must report the hang.
                    self.log.read_hangs(&state);
                }
            }
        }
    }

    /// Whether reads have failed over from this state.
    fn has_failed_over(&self, state: &Arc<dyn KeyValue>) -> bool {
        self.log.reader().is_ok_and(|reader| !Arc::ptr_eq(&reader, state))
    }

    /// Waits for a read. A hang is reported to the log, and the result is `None` once reads have failed over. A scan that makes
    /// progress is awaited even after a failover.
    async fn wait_for<T>(
        &self,
        state: &Arc<dyn KeyValue>,
        mut reading: PendingRead<T>,
        deadline: Instant,
        is_scan: bool,
    ) -> CatalogResult<Option<T>> {
        let mut limit = self.reads.check_interval();
        loop {
            if let Ok(responded) = reading.wait(limit).await {
                return responded.map(Some);
            }
            let hangs = reading.hangs();
            if is_scan && !hangs {
                continue;
            }
            if self.has_failed_over(state) {
                return Ok(None);
            }
            if Instant::now() >= deadline {
                return Err(CatalogError::Unavailable("the catalog's key-value store does not respond".to_owned()));
            }
            if hangs {
                self.log.read_hangs(state);
                limit = FAILOVER_POLL_INTERVAL;
            }
        }
    }

    async fn reader(&self) -> CatalogResult<Arc<dyn KeyValue>> {
        if let Ok(reader) = self.log.reader() {
            return Ok(reader);
        }
        let _ = tokio::time::timeout(self.wait_max, self.log.wait_until_serving()).await;
        self.log.reader().map_err(|error| CatalogError::Unavailable(error.to_string()))
    }
}

impl Backend for LogMachine {
    fn limits(&self) -> &Limits {
        &self.limits
    }

    fn submit(&self, command: Command, requester: SharedRequester) -> CatalogFuture<'_, Outcome> {
        Box::pin(async move {
            if matches!(command, Command::RetireIncarnation(_)) {
                // The log's marks and the state must agree, and only the log changes both together.
                return Err(CatalogError::Refused("only the log can retire a zone's incarnation".to_owned()));
            }
            self.send(command, requester).await
        })
    }

    fn outage_cause(&self) -> Option<&'static str> {
        self.log.copies().read_only_outage()
    }

    fn advance_time(&self, time: CatalogTime) -> CatalogFuture<'_, ()> {
        self.log.advance_time(time.0);
        // The next batch records the time.
        self.settled()
    }

    fn fence(&self) -> CatalogFuture<'_, Fence> {
        Box::pin(std::future::ready(Ok(Fence { oldest_allowed: self.log.fence(), has_older_gateways: false })))
    }

    fn raise_fence(&self, format: StoreFormat) -> CatalogFuture<'_, ()> {
        Box::pin(async move {
            let raised = tokio::time::timeout(self.wait_max, self.log.raise_fence(format)).await;
            raised.map_err(|_| CatalogError::OutcomeUnknown("two zones did not record the store format in time".to_owned()))
        })
    }

    fn settled(&self) -> CatalogFuture<'_, ()> {
        // Commands are evaluated in order, and each returns only when it and all earlier ones are durable. The heartbeat of
        // session 0, which does not exist, is a command that changes nothing.
        Box::pin(async move { self.send(Command::HeartbeatSession(SessionId(0)), None).await.map(drop) })
    }

    fn query(&self, query: Query) -> CatalogFuture<'_, QueryResult> {
        Box::pin(async move {
            if let Query::InlineBody(id) = query {
                return self.read_in_every_zone(id).await;
            }
            self.query_with_failover(query).await
        })
    }
}
