//! The public interface of the replicated log: opens three zone directories, accepts commands and returns their outcomes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_disk::Environment;
use cairn_disk::zone_directory::{Identity, Keep, Origin};
use cairn_types::ids::ZONE_COUNT;
use cairn_types::{Incarnation, StoreFormat, StoreId, ZoneIndex, ZoneName};
use parking_lot::{Mutex, RwLock};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::applier::ApplierSettings;
use super::copies::Copies;
use super::decide::{DIVERGED, Found, Refusal, Role, Start, decide};
use super::events::{Event, IncarnationState, Machine, SequencerSettings, Shared, Unavailable};
pub use super::location::ZoneLocation;
use super::location::{Location, Probed};
use super::sequencer::Sequencer;
use super::start::{Locks, Ready, form, make_ready, newest, probe_all};
use super::statistics::Statistics;
use super::supervisor::{Supervisor, SupervisorSettings, Task, ZonePhase, ZoneStatus};
use super::zone_log::{Base, LogSettings};
use crate::embedded::keyvalue::{KeyValue, KeyValueEngine};

/// The settings of the log.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    /// The zones' log files.
    pub log: LogSettings,
    /// Batches.
    pub sequencer: SequencerSettings,
    /// Checkpoints.
    pub applier: ApplierSettings,
    /// Zone recovery.
    pub supervisor: SupervisorSettings,
}

/// Why the log could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The zones do not form a valid store (L9).
    #[error("{0}")]
    Refused(Refusal),
    /// A zone failed during initialization or while promising the epoch.
    #[error("the store could not be started: {0}")]
    Failed(String),
}

/// The open log.
pub struct Replicated<M: Machine> {
    commands: mpsc::Sender<Event<M>>,
    events: mpsc::UnboundedSender<Event<M>>,
    shared: Arc<Shared>,
    zones: [watch::Receiver<ZoneStatus>; ZONE_COUNT],
    store: StoreId,
    epoch: u64,
    voters: [Option<Voter>; ZONE_COUNT],
}

/// A zone that could vote at startup.
#[derive(Debug, Clone)]
pub struct Voter {
    /// Where it was found.
    pub origin: Origin,
    /// Its identity at that time, which says where it last served (L12).
    pub identity: Identity,
}

/// How long startup waits for two zones to agree while no zone makes progress.
const ESTABLISH_TIMEOUT: Duration = Duration::from_secs(60);
/// How long initializing a store may take.
const FORM_TIMEOUT: Duration = Duration::from_secs(60);
/// How long shutdown waits for a zone's last checkpoint.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

impl<M: Machine> Replicated<M> {
    /// Opens the store, or initializes it if all three zones are empty (L8). The store is serving when this returns.
    pub async fn open(
        environment: Environment,
        locations: [ZoneLocation; ZONE_COUNT],
        settings: Settings,
        engine: Arc<dyn KeyValueEngine>,
        machine: M,
    ) -> Result<Self, StartError> {
        let machine = Arc::new(machine);
        let mut excluded = [false; ZONE_COUNT];
        let mut locks = Locks::default();
        loop {
            let locations = Location::all(&environment, &locations, settings.log, M::find_change);
            let names = locations[0].names.clone();
            let decided = Box::pin(Decided::find(&environment, &locations, &settings, excluded, locks)).await?;
            locks = decided.ready.each_ref().map(|ready| ready.as_ref().map(|(directory, _)| directory.lock().clone()));
            let source = decided.source;
            let other_voters = decided.ready.iter().flatten().count() - 1;
            let replicated = Self::spawn(&environment, locations, &settings, &engine, machine.clone(), decided);
            match replicated.establish(source, other_voters >= 2, settings.supervisor.probe_timeout).await {
                Established::Yes => return Ok(replicated),
                Established::No => {
                    return Err(StartError::Failed("no two zones agreed on the log within 60 s".to_owned()));
                }
                Established::WithoutSource(reason) => {
                    // Batches that only this zone has were never acknowledged, so the other two can start without it.
                    tracing::warn!(zone = %names[source.get()], %reason, "the zone with the newest log cannot join");
                    excluded[source.get()] = true;
                    replicated.abandon(source, &mut locks).await;
                }
            }
        }
    }

    fn spawn(
        environment: &Environment,
        locations: [Location; ZONE_COUNT],
        settings: &Settings,
        engine: &Arc<dyn KeyValueEngine>,
        machine: Arc<M>,
        decided: Decided,
    ) -> Self {
        let Decided { store, epoch, history, roles, probed, ready, mount_points, .. } = decided;
        tracing::info!(%store, epoch, batch = history.position.index, "starting");
        let incarnations = history.marks.map(|mark| {
            Mutex::new(IncarnationState { incarnation: Incarnation(mark.incarnation), segment_position: mark.segment_position })
        });
        // A raised format fence is stored in at least two zones, so any two voters include one that has it (U2).
        let format = ready.iter().flatten().map(|(directory, _)| directory.identity().format).max();
        let voter = |(directory, _): &Ready| Voter { origin: directory.origin(), identity: directory.identity() };
        let voters = ready.each_ref().map(|ready| ready.as_ref().map(voter));
        let shared = Arc::new(Shared {
            reader: RwLock::new(None),
            copies: Copies::default(),
            trim_floor: Arc::default(),
            applying: Arc::default(),
            time_ms: AtomicU64::new(history.time_ms),
            incarnations,
            format: watch::Sender::new(format.map_or(StoreFormat::V1, StoreFormat)),
            is_in_place: watch::Sender::new(ready.iter().flatten().any(|(zone, _)| zone.is_at_origin())),
            statistics: Arc::new(Statistics::starting_at(history.position.index)),
        });
        let (commands, events) =
            Sequencer::spawn(environment, machine, settings.sequencer.clone(), shared.clone(), store, epoch, history);
        let mount_points = watch::Sender::new(mount_points);
        let statuses = [(); ZONE_COUNT].map(|()| watch::Sender::new(ZoneStatus { phase: ZonePhase::Opening, directory: None }));
        let zones = statuses.each_ref().map(watch::Sender::subscribe);
        let parts = locations.into_iter().zip(statuses).zip(probed.into_iter().zip(ready).zip(roles));
        for ((location, status), ((probed, ready), role)) in parts {
            let name = format!("keep {}", location.name());
            let lock = ready.as_ref().map(|(directory, _)| directory.lock().clone()).or(probed.lock);
            let task = first_task(&probed.found, ready, role);
            let committed_index = if let Found::Member(member) = &probed.found { member.outline.committed().index } else { 0 };
            let supervisor = Supervisor {
                location,
                store,
                settings: settings.supervisor,
                applier_settings: settings.applier,
                engine: engine.clone(),
                events: events.clone(),
                shared: shared.clone(),
                status,
                mount_points: mount_points.clone(),
                link: 0,
                trusted_index: None,
                committed_index,
                lock,
                empty_since: None,
                logged_reason: None,
                directory: None,
            };
            environment.executor.spawn_worker(&name, Box::pin(supervisor.run(task)));
        }
        Self { commands, events, shared, zones, store, epoch, voters }
    }

    /// Waits for two zones to agree. Times out only if there is no progress, however long a copy takes.
    async fn establish(&self, source: ZoneIndex, others_are_quorum: bool, stuck_after: Duration) -> Established {
        let mut progress = StartupProgress::new();
        let mut source_waits_since = Instant::now();
        while self.shared.reader.read().is_none() {
            progress.observe(&self.zones, &self.shared);
            let stuck = match self.zones[source.get()].borrow().phase.clone() {
                ZonePhase::Offline(reason) | ZonePhase::Refused(reason) | ZonePhase::Rebuilding { reason, .. } => Some(reason),
                ZonePhase::Voting => {
                    source_waits_since = Instant::now();
                    None
                }
                _ if source_waits_since.elapsed() >= stuck_after => Some("it does not respond".to_owned()),
                _ => None,
            };
            if others_are_quorum && let Some(reason) = stuck {
                return Established::WithoutSource(reason);
            }
            if progress.advanced_at.elapsed() >= ESTABLISH_TIMEOUT {
                return Established::No;
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        Established::Yes
    }

    /// Aborts this startup so that it can be retried without one zone. The retry inherits the lock of each zone whose supervisor
    /// has stopped. Locking such a zone again could fail, because the supervisor's thread may still hold its handle for a moment.
    async fn abandon(self, without: ZoneIndex, locks: &mut Locks) {
        let _ = self.events.send(Event::Abandon);
        for zone in ZoneIndex::ALL {
            let limit = if zone == without { Duration::from_millis(200) } else { STOP_TIMEOUT };
            let status = self.zones[zone.get()].clone();
            if tokio::time::timeout(limit, supervisor_stopped(status)).await.is_err() {
                locks[zone.get()] = None;
            }
        }
    }

    /// Evaluates a command and returns its outcome once it is durable in two zones and readable. If the future is dropped, the
    /// command may still take effect.
    pub async fn submit(&self, command: M::Command) -> Result<M::Outcome, Unavailable> {
        let (reply, response) = oneshot::channel();
        self.commands.send(Event::Command(command, reply)).await.map_err(|_| Unavailable::stopping())?;
        response.await.unwrap_or_else(|_| Err(Unavailable::Unknown("the service stopped".to_owned())))
    }

    /// The state that includes every acknowledged command (R1). Call this again for each request.
    pub fn reader(&self) -> Result<Arc<dyn KeyValue>, Unavailable> {
        let reader = self.shared.reader.read().clone();
        let reader = reader.or_else(|| self.shared.copies.read_only_reader());
        reader.ok_or_else(|| Unavailable::Refused("no zone's catalog is readable".to_owned()))
    }

    /// Reports that a read of this state hangs. Reads and evaluation fail over to another voting zone, if there is one. Does
    /// nothing if the state no longer serves reads.
    pub fn read_hangs(&self, state: &Arc<dyn KeyValue>) {
        // A stopped sequencer has nothing to fail over.
        let _ = self.events.send(Event::ReadElsewhere(state.clone()));
    }

    /// Waits until the state can be read.
    pub async fn wait_until_serving(&self) {
        while self.reader().is_err() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }

    /// Returns when the log has stopped.
    pub async fn stopped(&self) {
        self.events.closed().await;
    }

    /// The status of each zone.
    pub fn zones(&self) -> &[watch::Receiver<ZoneStatus>; ZONE_COUNT] {
        &self.zones
    }

    /// What is known of each zone's copy of the catalog.
    pub fn copies(&self) -> &Copies {
        &self.shared.copies
    }

    /// The store format that the zones' identity files demand, or are about to demand.
    pub fn fence(&self) -> StoreFormat {
        *self.shared.format.borrow()
    }

    /// Makes every zone demand this store format, and returns once two have done so durably. From then on an older binary cannot
    /// find two voters (U2). An offline or rebuilt zone follows when it joins.
    pub async fn raise_fence(&self, format: StoreFormat) {
        self.shared.format.send_modify(|current| *current = format.max(*current));
        let is_fenced = |zone: &&watch::Receiver<ZoneStatus>| {
            zone.borrow().directory.as_ref().is_some_and(|directory| directory.identity().format >= format.0)
        };
        while self.zones.iter().filter(is_fenced).count() < 2 {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }

    /// The store's id.
    pub fn store(&self) -> StoreId {
        self.store
    }

    /// The zones from which the log was opened.
    pub fn first_voters(&self) -> &[Option<Voter>; ZONE_COUNT] {
        &self.voters
    }

    /// The epoch of this process.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Statistics for monitoring.
    pub fn statistics(&self) -> &Arc<Statistics> {
        &self.shared.statistics
    }

    /// How many batches the logs must retain for zones that lag or are offline.
    pub fn kept_batches(&self) -> u64 {
        self.shared.statistics.last_batch.get().saturating_sub(self.shared.trim_floor.load(Ordering::Relaxed))
    }

    /// Catalog time, ms, at most a quarter of a second old (T1).
    pub fn time_ms(&self) -> u64 {
        self.shared.time_ms.load(Ordering::Acquire)
    }

    /// Moves catalog time forward to this time, unless it is later already.
    pub fn advance_time(&self, time_ms: u64) {
        self.shared.time_ms.fetch_max(time_ms, Ordering::AcqRel);
    }

    /// A zone's current incarnation.
    pub fn incarnation(&self, zone: ZoneIndex) -> Incarnation {
        self.shared.incarnations[zone.get()].lock().incarnation
    }

    /// Reports the durable position of a zone's segments in this incarnation. The next batches record it (L7).
    pub fn set_segment_position(&self, zone: ZoneIndex, incarnation: Incarnation, position: u64) {
        let mut state = self.shared.incarnations[zone.get()].lock();
        if state.incarnation == incarnation {
            state.segment_position = state.segment_position.max(position);
        }
    }

    /// The highest durable position of a zone's segments in this incarnation that any batch recorded (L7).
    pub fn recorded_segment_position(&self, zone: ZoneIndex, incarnation: Incarnation) -> u64 {
        let state = self.shared.incarnations[zone.get()].lock();
        if state.incarnation == incarnation { state.segment_position } else { 0 }
    }

    /// Retires the incarnation of a zone whose segments lost data, and returns the current one. Changes nothing if the
    /// incarnation is already retired.
    pub async fn retire(&self, zone: ZoneIndex, incarnation: Incarnation) -> Result<Incarnation, Unavailable> {
        let (reply, response) = oneshot::channel();
        self.events.send(Event::Retire(zone, incarnation, reply)).map_err(|_| Unavailable::stopping())?;
        response.await.unwrap_or_else(|_| Err(Unavailable::stopping()))
    }

    /// Finishes the commands in flight and stops.
    pub async fn stop(&self) {
        let (reply, response) = oneshot::channel();
        if self.events.send(Event::Stop(reply)).is_ok() {
            // Without a quorum, commands in flight never finish.
            if tokio::time::timeout(STOP_TIMEOUT, response).await.is_err() {
                let _ = self.events.send(Event::Abandon);
            }
        }
        // Each supervisor checkpoints its zone. The timeout skips a zone whose disk hangs.
        for zone in &self.zones {
            let _ = tokio::time::timeout(STOP_TIMEOUT, supervisor_stopped(zone.clone())).await;
        }
    }
}

/// Returns when a zone's supervisor has stopped, which closes the channel of its status.
async fn supervisor_stopped(mut status: watch::Receiver<ZoneStatus>) {
    while status.changed().await.is_ok() {}
}

/// How far the zones have come while startup waits for a quorum.
struct StartupProgress {
    furthest_batch: [u64; ZONE_COUNT],
    furthest_rows: [u64; ZONE_COUNT],
    /// The last value of the appliers' shared counter.
    applying: u64,
    /// When any of these last changed.
    advanced_at: Instant,
}

impl StartupProgress {
    fn new() -> Self {
        Self { furthest_batch: [0; ZONE_COUNT], furthest_rows: [0; ZONE_COUNT], applying: 0, advanced_at: Instant::now() }
    }

    fn observe(&mut self, zones: &[watch::Receiver<ZoneStatus>; ZONE_COUNT], shared: &Shared) {
        for (index, zone) in zones.iter().enumerate() {
            match zone.borrow().phase {
                ZonePhase::CatchingUp { at, .. } if at > self.furthest_batch[index] => self.furthest_batch[index] = at,
                ZonePhase::Rebuilding { rows, .. } if rows > self.furthest_rows[index] => self.furthest_rows[index] = rows,
                _ => continue,
            }
            self.advanced_at = Instant::now();
        }
        let applying = shared.applying.load(Ordering::Relaxed);
        if applying != self.applying {
            self.applying = applying;
            self.advanced_at = Instant::now();
        }
    }
}

/// What startup found and prepared.
struct Decided {
    store: StoreId,
    epoch: u64,
    source: ZoneIndex,
    history: Base,
    roles: [Role; ZONE_COUNT],
    probed: [Probed; ZONE_COUNT],
    ready: [Option<Ready>; ZONE_COUNT],
    mount_points: [bool; ZONE_COUNT],
}

enum Established {
    Yes,
    No,
    /// The zone with the newest log cannot join, but two other voters can.
    WithoutSource(String),
}

impl Decided {
    /// Probes the zones and decides before it modifies any of them.
    async fn find(
        environment: &Environment,
        locations: &[Location; ZONE_COUNT],
        settings: &Settings,
        excluded: [bool; ZONE_COUNT],
        locks: Locks,
    ) -> Result<Self, StartError> {
        let limit = settings.supervisor.probe_timeout;
        let names = &locations[0].names;
        let (mut probed, mut mount_points) = probe_all(locations, locks, limit).await;
        let mut start = decide(names, &probed.each_ref().map(|probed| probed.found.clone()));
        if let Start::Form { store } = start {
            let locks = probed.map(|probed| probed.lock);
            let formed = form(environment.clone(), locations.clone(), locks, store, FORM_TIMEOUT).await;
            let locks = formed.map_err(|error| StartError::Failed(error.to_string()))?;
            (probed, mount_points) = probe_all(locations, locks, limit).await;
            start = decide(names, &probed.each_ref().map(|probed| probed.found.clone()));
        }
        let (store, epoch, mut roles) = match start {
            Start::Serve { store, epoch, roles, .. } => (store, epoch, roles),
            Start::Refuse(refusal) => return Err(StartError::Refused(refusal)),
            Start::Form { .. } => return Err(StartError::Failed("the store was initialized but then not found".to_owned())),
        };
        for (role, is_excluded) in roles.iter_mut().zip(excluded) {
            if is_excluded && *role == Role::Voter {
                *role = Role::Out("it could not join with the newest log".to_owned());
            }
        }
        let ready = prepare_voters(locations, &mut probed, &mut roles, epoch, limit).await;
        let Some((source, history)) = newest(&ready) else { return Err(too_few_promises(names, &roles)) };
        if awaits_chosen_history(&ready, &history) {
            return Err(StartError::Failed("only one zone holds the chosen history so far, and it is not available".to_owned()));
        }
        if ready.iter().flatten().count() < 2 {
            return Err(too_few_promises(names, &roles));
        }
        Ok(Self { store, epoch, source, history, roles, probed, ready, mount_points })
    }
}

/// Opens all voters concurrently, and makes each promise the epoch. A voter that fails gets the role `Out`.
async fn prepare_voters(
    locations: &[Location; ZONE_COUNT],
    probed: &mut [Probed; ZONE_COUNT],
    roles: &mut [Role; ZONE_COUNT],
    epoch: u64,
    limit: Duration,
) -> [Option<Ready>; ZONE_COUNT] {
    let mut logs = probed.each_mut().map(|probed| probed.log.take());
    let mut pending_starts = Vec::new();
    for location in locations {
        let index = location.zone.get();
        let log = logs[index].take();
        if roles[index] == Role::Voter {
            let Probed { found, lock, .. } = &probed[index];
            pending_starts.push(async move { (index, make_ready(location, found, lock.clone(), log, epoch, limit).await) });
        }
    }
    let mut ready = [const { None }; ZONE_COUNT];
    for (index, made) in futures::future::join_all(pending_starts).await {
        match made {
            Ok(made) => ready[index] = Some(made),
            Err(reason) => roles[index] = Role::Out(reason),
        }
    }
    ready
}

/// Whether a voter still lacks the history that an administrator chose (L12). A zone that was emptied for that history has a
/// later incarnation than its mark in `history`, the newest available log.
fn awaits_chosen_history(ready: &[Option<Ready>; ZONE_COUNT], history: &Base) -> bool {
    ready.iter().zip(history.marks).any(|(zone, mark)| {
        let Some((directory, _)) = zone else { return false };
        directory.identity().incarnation.0 > mark.incarnation
    })
}

fn too_few_promises(names: &[ZoneName; ZONE_COUNT], roles: &[Role; ZONE_COUNT]) -> StartError {
    let mut reasons = Vec::new();
    for (name, role) in names.iter().zip(roles) {
        if let Role::Out(reason) | Role::Lost(reason) | Role::RebuildCatalog(reason) = role {
            reasons.push(format!("{name}: {reason}"));
        }
    }
    StartError::Failed(format!("the new epoch could not be promised in two zones: {}", reasons.join("; ")))
}

fn first_task(found: &Found, ready: Option<Ready>, role: Role) -> Task {
    match (role, ready) {
        (Role::Voter, Some((directory, log))) => Task::Join(directory, log),
        (Role::Voter, None) => Task::Reprobe(ZonePhase::Opening),
        // Probe it again before rebuilding it.
        (Role::Lost(reason), _) if matches!(found, Found::Empty | Found::DataLost(_)) => {
            Task::Reprobe(ZonePhase::Offline(reason))
        }
        (Role::Lost(reason), _) => Task::NewIncarnation(reason, None, Keep::Nothing),
        (Role::Diverged(keep), _) => Task::NewIncarnation(DIVERGED.to_owned(), None, keep),
        (Role::RebuildCatalog(reason), _) => Task::NewCatalog(reason),
        (Role::Out(reason), _) if matches!(found, Found::Refused(_)) => Task::Reprobe(ZonePhase::Refused(reason)),
        (Role::Out(reason), _) => Task::Reprobe(ZonePhase::Offline(reason)),
    }
}
