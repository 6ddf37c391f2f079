//! The simulation: one machine with three zones, clients, and seeded faults.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::embedded::keyvalue::KeyValueEngine;
use cairn_catalog::embedded::log::applier::ApplierSettings;
use cairn_catalog::embedded::log::batch::{Batch, FRAME_HEADER_LENGTH, FileHeader, FrameHeader, Position};
use cairn_catalog::embedded::log::replicated::{Replicated, Settings, StartError, ZoneLocation};
use cairn_catalog::embedded::log::sequencer::{Machine, SequencerSettings, Unavailable};
use cairn_catalog::embedded::log::supervisor::{SupervisorSettings, ZonePhase};
use cairn_catalog::embedded::log::zone_log::LogSettings;
use cairn_testkit::sim_disk::{FaultId, Operation, SimDisk};
use cairn_testkit::sim_engine::SimEngine;
use cairn_testkit::sim_environment::{SimClock, SimExecutor, environment_with, simulate};
use cairn_types::Incarnation;
use parking_lot::Mutex;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::machine::{Append, LISTS, Lists, decode, read};

pub const ZONES: [&str; 3] = ["geneva", "gland", "lucerne"];
const LISTS_COUNT: u8 = 4;
/// All disk operations.
pub const ALL: [Operation; 5] = [Operation::Lookup, Operation::Name, Operation::Read, Operation::Write, Operation::Sync];

pub fn path(zone: usize) -> PathBuf {
    PathBuf::from("/data").join(ZONES[zone])
}

pub fn locations() -> [ZoneLocation; 3] {
    locations_in(Path::new("/data"))
}

pub fn locations_in(directory: &Path) -> [ZoneLocation; 3] {
    ZONES.map(|zone| ZoneLocation { name: zone.parse().unwrap(), path: directory.join(zone) })
}

pub fn settings() -> Settings {
    Settings {
        log: LogSettings { file_bytes: 16 << 10, spare_files: 1, nonce_seed: 0 },
        sequencer: SequencerSettings {
            recent_bytes_max: 8 << 10,
            lag_bytes_max: 64 << 10,
            offline_bytes_max: 40 << 10,
            hang_after: Duration::from_millis(400),
            failover_after: Duration::from_millis(100),
            idle_mark_after: Duration::from_millis(50),
            ..SequencerSettings::default()
        },
        applier: ApplierSettings { gather: Duration::from_millis(10), checkpoint_bytes: 24 << 10, apply_bytes: 8 << 10 },
        supervisor: SupervisorSettings {
            retry_min: Duration::from_millis(10),
            retry_max: Duration::from_millis(100),
            source_timeout: Duration::from_millis(500),
            check_interval: Duration::from_millis(500),
            copy_bytes: 4 << 10,
            copy_rows: 2,
            probe_timeout: Duration::from_secs(5),
            empty_grace: Duration::from_millis(30),
        },
    }
}

/// The responses that clients received.
#[derive(Clone, Default)]
pub struct Responses {
    /// For each acknowledged number: its list, and the list's previous contents.
    acknowledged: BTreeMap<u32, (u8, Vec<u32>)>,
    /// Numbers with an unknown outcome, and their lists.
    unknown: BTreeMap<u32, u8>,
    number_next: u32,
    trace: Vec<String>,
}

pub struct World {
    pub random: ChaCha8Rng,
    pub disk: SimDisk,
    pub engine: SimEngine,
    pub clock: Arc<SimClock>,
    pub responses: Arc<Mutex<Responses>>,
    seed: u64,
    process: u64,
    /// A zone that was wiped or corrupted, until it votes again. If it was wiped while serving, also the incarnation that it
    /// lost.
    without_data: Option<(usize, Option<Incarnation>)>,
    /// The last batch of a log was corrupted, which looks like a torn tail (L5), and no startup has replicated it since.
    tail_corrupted: bool,
}

pub struct Process<M: Machine = Lists> {
    pub store: Arc<Replicated<M>>,
    pub executor: SimExecutor,
}

impl<M: Machine> Process<M> {
    pub fn phases(&self) -> [ZonePhase; 3] {
        self.store.zones().each_ref().map(|zone| zone.borrow().phase.clone())
    }
}

impl World {
    pub fn new(seed: u64) -> Self {
        let disk = SimDisk::new(seed);
        Self {
            random: ChaCha8Rng::seed_from_u64(seed),
            engine: SimEngine::new(&disk),
            disk,
            clock: Arc::new(SimClock::new()),
            responses: Arc::default(),
            seed,
            process: 0,
            without_data: None,
            tail_corrupted: false,
        }
    }

    /// How many appends were acknowledged.
    pub fn acknowledged(&self) -> usize {
        self.responses.lock().acknowledged.len()
    }

    /// Runs one seed. The error describes what was lost.
    pub fn run(seed: u64, runs: u64) -> Result<(), String> {
        simulate(async move { World::new(seed).run_processes(runs).await })
    }

    /// Everything that clients saw, for comparing two runs.
    pub fn trace(seed: u64, runs: u64) -> Vec<String> {
        simulate(async move {
            let mut world = World::new(seed);
            let result = world.run_processes(runs).await;
            let mut trace = world.responses.lock().trace.clone();
            trace.push(format!("{result:?}"));
            trace
        })
    }

    pub async fn start(&mut self) -> Result<Process, StartError> {
        self.start_with(settings(), |engine| engine, Lists).await
    }

    /// Starts a process with any state machine. `wrap` may add faults to the key-value engine.
    pub async fn start_with<M: Machine, E: KeyValueEngine + 'static>(
        &mut self,
        settings: Settings,
        wrap: impl FnOnce(SimEngine) -> E,
        machine: M,
    ) -> Result<Process<M>, StartError> {
        self.process += 1;
        let executor = SimExecutor::default();
        let environment = environment_with(&self.disk, self.clock.clone(), self.seed ^ (self.process << 32), executor.clone());
        let engine = Arc::new(wrap(self.engine.boot(&self.disk)));
        match Replicated::open(environment, locations(), settings, engine, machine).await {
            Ok(store) => Ok(Process { store: Arc::new(store), executor }),
            Err(error) => {
                executor.abort_all();
                tokio::task::yield_now().await;
                Err(error)
            }
        }
    }

    /// Kills the process or cuts the power. Each key-value store keeps a random prefix of the batches since its last checkpoint.
    pub async fn end<M: Machine>(&mut self, process: Process<M>, power_loss: bool) {
        process.executor.abort_all();
        drop(process.store);
        tokio::task::yield_now().await;
        self.disk = if power_loss { self.disk.crash() } else { self.disk.kill() };
        self.engine.crash(|pending| self.random.random_range(0..=pending));
        self.disk.lift_all();
    }

    /// Fails every operation of the zone until the fault is lifted.
    pub fn take_offline(&self, zone: usize) -> FaultId {
        self.disk.fail(&path(zone), &ALL, ErrorKind::TimedOut, 1)
    }

    /// Durably deletes the zone's directory.
    pub fn wipe(&mut self, zone: usize) {
        self.disk.remove_tree(&path(zone));
    }

    async fn run_processes(&mut self, runs: u64) -> Result<(), String> {
        for process in 0..runs {
            self.disk.set_delay_max(Duration::from_micros(self.random.random_range(0..3000)));
            // Sometimes the power fails at a random operation, even during startup.
            if self.random.random_bool(0.5) {
                let operations = if self.random.random_bool(0.3) { 40 } else { 2000 };
                self.disk.crash_after(self.random.random_range(1..operations));
            }
            // Any one zone may be offline at startup. If another zone has lost its data, the startup must be refused.
            let offline = self.random.random_bool(0.4).then(|| self.random.random_range(0..3));
            // An undetectable loss while the zone with the other copy is offline would be a loss of two zones.
            let offline = if self.tail_corrupted { None } else { offline };
            let fault = offline.map(|zone| self.take_offline(zone));
            let started = self.start().await;
            let current = match started {
                Ok(current) => current,
                Err(error) => {
                    let excused = !self.disk.is_alive() || fault.is_some();
                    if !excused {
                        return Err(format!("run {process}: it did not start: {error}"));
                    }
                    self.disk = if self.disk.is_alive() { self.disk.kill() } else { self.disk.boot() };
                    self.disk.lift_all();
                    continue;
                }
            };
            self.tail_corrupted = false;
            let clients = self.clients(&current);
            let deadline = tokio::time::Instant::now() + Duration::from_millis(self.random.random_range(20..1500));
            let mut back = fault;
            while tokio::time::Instant::now() < deadline && self.disk.is_alive() {
                self.inject_fault_or_read(&current, &mut back)?;
                tokio::time::sleep(Duration::from_millis(self.random.random_range(1..120))).await;
            }
            for client in clients {
                client.abort();
            }
            let power_loss = !self.disk.is_alive() || self.random.random_bool(0.6);
            self.track_rebuilds(&current);
            self.end(current, power_loss).await;
            if self.without_data.is_none() && self.random.random_bool(0.25) {
                let zone = self.random.random_range(0..3);
                self.without_data = Some((zone, None));
                if self.random.random_bool(0.5) {
                    self.wipe(zone);
                } else {
                    self.corrupt_log(zone);
                }
            }
        }
        self.disk.cancel_crash();
        self.disk.lift_all();
        self.disk.set_delay_max(Duration::ZERO);
        let last = self.start().await.map_err(|error| format!("the last start: {error}"))?;
        self.check(&last).await?;
        self.converge(&last).await
    }

    /// All readable batches in the zone's log files, each with its file and the offset of its frame.
    pub fn frames(&self, zone: usize) -> Vec<(PathBuf, u64, Position)> {
        let mut found = Vec::new();
        for (name, content) in self.disk.backup(&path(zone)) {
            if name.extension().is_none_or(|extension| extension != "log") {
                continue;
            }
            let content = Bytes::from(content);
            let Some(file) = FileHeader::decode(&content) else { continue };
            for offset in (0..content.len()).step_by(512) {
                let Some(header) = FrameHeader::decode(&content[offset..], file.nonce) else { continue };
                let from = offset + FRAME_HEADER_LENGTH;
                let length = header.batch_length as usize;
                if from + length <= content.len()
                    && let Ok(batch) = Batch::decode(&content.slice(from..from + length))
                {
                    found.push((path(zone).join(&name), offset as u64, batch.position));
                }
            }
        }
        found
    }

    pub fn batches(&self, zone: usize) -> Vec<Position> {
        self.frames(zone).into_iter().map(|(.., position)| position).collect()
    }

    /// The directories of the zone's key-value stores.
    fn checkpoints(&self, zone: usize) -> Vec<PathBuf> {
        let mut directories = self.engine.boot(&self.disk).directories(&path(zone));
        directories.retain(|directory| !["retired", "diverged"].iter().any(|old| directory.to_string_lossy().contains(old)));
        directories
    }

    fn track_rebuilds(&mut self, process: &Process) {
        if self.without_data.is_none() {
            // A zone whose missing batches were trimmed cannot vote either until it is rebuilt.
            let rebuilding = |zone: &usize| matches!(process.store.zones()[*zone].borrow().phase, ZonePhase::Rebuilding { .. });
            self.without_data = (0..3).find(rebuilding).map(|zone| (zone, None));
        }
        let Some((zone, lost)) = self.without_data else { return };
        let status = process.store.zones()[zone].borrow().clone();
        let now = status.directory.map(|directory| directory.identity().incarnation);
        if status.phase == ZonePhase::Voting && (lost.is_none() || now != lost) {
            self.without_data = None;
        }
    }

    fn corrupt_log(&mut self, zone: usize) {
        let mut files = self.disk.files(&path(zone));
        files.retain(|(file, _)| file.extension().is_some_and(|extension| extension == "log"));
        if files.is_empty() {
            return;
        }
        let (file, length) = files[self.random.random_range(0..files.len())].clone();
        if length > 0 {
            let last = |world: &Self| world.batches(zone).iter().map(|position| (position.epoch, position.index)).max();
            let before = last(self);
            self.disk.flip_bit(&file, self.random.random_range(0..length * 8));
            self.tail_corrupted = last(self) != before;
        }
    }

    fn inject_fault_or_read(&mut self, process: &Process, offline: &mut Option<FaultId>) -> Result<(), String> {
        self.track_rebuilds(process);
        let zone = self.random.random_range(0..3);
        match self.random.random_range(0..11) {
            0 | 1 => {
                if let Some(fault) = offline.take() {
                    self.disk.lift(fault);
                }
            }
            2 if offline.is_none() => *offline = Some(self.disk.hang(&path(zone), &[Operation::Sync])),
            3 if offline.is_none() => {
                *offline = Some(self.disk.fail(&path(zone), &[Operation::Write, Operation::Sync], ErrorKind::Other, 5));
            }
            // A failed sync marks its pages clean: they can be read but are not on the disk.
            5 if offline.is_none() => *offline = Some(self.disk.fail_sync_and_forget(&path(zone), 3)),
            4 if self.without_data.is_none() => {
                let directory = process.store.zones()[zone].borrow().directory.clone();
                self.without_data = Some((zone, directory.map(|directory| directory.identity().incarnation)));
                self.wipe(zone);
            }
            _ => {
                let before = self.responses.lock().acknowledged.clone();
                if let Ok(state) = process.store.reader() {
                    // R1: a read sees everything that was acknowledged before it began.
                    for list in 0..LISTS_COUNT {
                        let seen = read(&*state, list).map_err(|error| error.to_string())?;
                        for (number, (_, prefix)) in before.iter().filter(|(_, (of, _))| *of == list) {
                            if seen.get(prefix.len()) != Some(number) {
                                return Err(format!("{number} was acknowledged at {} and a read sees {seen:?}", prefix.len()));
                            }
                        }
                    }
                }
            }
        }
        Ok(())
    }

    pub fn clients(&mut self, process: &Process) -> Vec<tokio::task::JoinHandle<()>> {
        (0..self.random.random_range(1..6))
            .map(|_| {
                let mut random = ChaCha8Rng::seed_from_u64(self.random.random());
                let store = process.store.clone();
                let responses = self.responses.clone();
                tokio::spawn(async move {
                    loop {
                        let list = random.random_range(0..LISTS_COUNT);
                        append(&store, &responses, list).await;
                        if random.random_bool(0.2) {
                            tokio::time::sleep(Duration::from_millis(random.random_range(0..80))).await;
                        }
                    }
                })
            })
            .collect()
    }

    /// Checks every list against the responses that clients received.
    pub async fn check(&mut self, process: &Process) -> Result<(), String> {
        process.store.wait_until_serving().await;
        let state = process.store.reader().map_err(|error| error.to_string())?;
        let responses = self.responses.lock();
        for list in 0..LISTS_COUNT {
            let found = read(&*state, list).map_err(|error| error.to_string())?;
            let distinct: BTreeSet<u32> = found.iter().copied().collect();
            if distinct.len() != found.len() {
                return Err(format!("list {list} holds a number twice: {found:?}"));
            }
            for (number, (_, before)) in responses.acknowledged.iter().filter(|(_, (of, _))| *of == list) {
                if found.get(..before.len()) != Some(before) || found.get(before.len()) != Some(number) {
                    return Err(format!("{number} was acknowledged after {before:?}, the list is {found:?}"));
                }
            }
            for number in &found {
                if !responses.acknowledged.contains_key(number) && responses.unknown.get(number) != Some(&list) {
                    return Err(format!("{number} is in list {list} but no client appended it"));
                }
            }
        }
        Ok(())
    }

    /// Waits until all three zones vote, and checks that they hold the same rows.
    pub async fn converge(&mut self, process: &Process) -> Result<(), String> {
        append(&process.store, &self.responses, 0).await;
        for zone in process.store.zones() {
            let mut zone = zone.clone();
            let voting =
                tokio::time::timeout(Duration::from_secs(60), zone.wait_for(|status| status.phase == ZonePhase::Voting)).await;
            if !matches!(voting, Ok(Ok(_))) {
                return Err(format!("not all zones vote after a minute: {:?}", process.phases()));
            }
        }
        append(&process.store, &self.responses, 0).await;
        tokio::time::sleep(Duration::from_secs(2)).await;
        let mut contents = Vec::new();
        for zone in 0..3 {
            let checkpoints = self.checkpoints(zone);
            let [checkpoint] = checkpoints.as_slice() else { return Err(format!("not one catalog: {checkpoints:?}")) };
            let state = self.engine.store(checkpoint).ok_or("its store is gone")?;
            let snapshot = state.snapshot();
            let rows: Result<Vec<_>, _> = snapshot.range(LISTS, std::ops::Bound::Unbounded, std::ops::Bound::Unbounded).collect();
            let rows = rows.map_err(|error| error.to_string())?;
            contents.push(rows.into_iter().map(|(key, value)| (key, decode(&value))).collect::<Vec<_>>());
        }
        if contents[0] != contents[1] || contents[1] != contents[2] {
            return Err(format!("the zones hold different states: {contents:?}"));
        }
        self.check(process).await
    }
}

/// Appends a new number and records the outcome.
pub async fn append(store: &Replicated<Lists>, responses: &Mutex<Responses>, list: u8) {
    let number = {
        let mut responses = responses.lock();
        responses.number_next += 1;
        let number = responses.number_next;
        responses.unknown.insert(number, list);
        number
    };
    let outcome = tokio::time::timeout(Duration::from_secs(2), store.submit(Append { list, number })).await;
    let mut responses = responses.lock();
    let message = match outcome {
        Ok(Ok(before)) => {
            let message = format!("{number} in {list} at {}", before.len());
            responses.unknown.remove(&number);
            responses.acknowledged.insert(number, (list, before));
            message
        }
        Ok(Err(Unavailable::Refused(reason))) => {
            // A rejected number must never appear.
            responses.unknown.remove(&number);
            format!("{number} refused: {reason}")
        }
        Ok(Err(Unavailable::Unknown(reason))) => format!("{number} unknown: {reason}"),
        Err(_) => format!("{number} timed out"),
    };
    responses.trace.push(message);
}
