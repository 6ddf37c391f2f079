//! A simulated zone. It applies an operation after a delay, even if the caller has stopped waiting.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use cairn_types::{ChunkId, Incarnation, Locator, SessionId};
use cairn_zone::{Capabilities, CopyState, Found, Page, Placed, ReadSize, Usage, VolumeFaults, VolumeTask, Zone, ZoneError};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

/// The maximum chunk size. It is small, so that small bodies have many chunks.
const CHUNK_BYTES_MAX: usize = 2_000;
/// The number of volumes, which receive chunks in turn.
pub(super) const VOLUMES: u32 = 4;
/// A seek, and 4 MiB at 150 MiB/s.
const DISK_TIME: Duration = Duration::from_millis(35);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Health {
    Healthy,
    Offline,
    Hung,
    Slow,
    Full,
}

pub(super) struct Stored {
    pub session: SessionId,
    pub id: ChunkId,
    pub bytes: Bytes,
    /// Whether an injected fault has corrupted it.
    pub corrupt: bool,
}

impl Stored {
    /// Corrupts the byte at this offset, modulo the length. A second call restores the byte.
    pub fn flip_bit(&mut self, offset: usize) {
        let mut bytes = self.bytes.to_vec();
        bytes[offset % self.bytes.len()] ^= 0x10;
        self.bytes = bytes.into();
        self.corrupt = true;
    }
}

pub(super) struct ZoneState {
    pub incarnation: u64,
    pub health: Health,
    /// Whether random faults are enabled.
    pub faulty: bool,
    pub chunks: BTreeMap<u64, Stored>,
    next: u64,
    /// Chunks below this serial number are listed for compaction.
    sparse_below: u64,
    /// The quarantined volumes, which were rolled back.
    pub quarantined_volumes: BTreeSet<u32>,
    /// The quarantined volumes that were declared lost or are being drained.
    pub tasks: BTreeMap<u32, VolumeTask>,
    /// The acknowledged copies that they lost.
    pub lost_copies: BTreeSet<u64>,
    /// Volumes whose servers are offline while the zone is online.
    pub offline_volumes: BTreeSet<u32>,
    /// What the probes report.
    pub volume_faults: VolumeFaults,
    /// The zone has an unreadable file, so it cannot confirm that any copy is missing.
    pub has_unreadable_file: bool,
    random: ChaCha8Rng,
    pub operations: u64,
    /// The number of delete requests, whatever their size.
    pub deletes: u64,
    pub read_size: ReadSize,
    /// The time that the distance to the zone adds to each operation.
    pub distance: Duration,
    /// Volumes whose reads never return while the zone is healthy.
    pub stalled_volumes: BTreeSet<u32>,
    /// Whether it acknowledges writes and stores other bytes.
    pub corrupts_writes: bool,
    /// The usage that the zone reports.
    pub usage: Usage,
    /// If it has entries, each read and write first queues for one of these disks.
    pub disks_busy_until: Vec<Instant>,
}

#[derive(Clone)]
pub(super) struct SimZone {
    pub state: Arc<Mutex<ZoneState>>,
    health_changed: Arc<Notify>,
    chunk_bytes_max: usize,
}

enum Fault {
    Good,
    /// The operation is not applied and returns an error.
    Error,
    /// The operation is applied but returns an error.
    ResponseLost,
    /// The operation never returns, and is applied much later or not at all.
    Hang,
}

impl ZoneState {
    /// Declares a volume lost. Returns the number of its chunks.
    pub fn lose(&mut self, volume: u32) -> usize {
        let before = self.chunks.len();
        self.chunks.retain(|serial, _| volume_of(*serial) != volume);
        self.quarantined_volumes.insert(volume);
        self.tasks.insert(volume, VolumeTask::Replace);
        before - self.chunks.len()
    }

    /// The next serial number outside the quarantined volumes, and in this volume if one is given.
    fn serial(&mut self, wanted: Option<u32>) -> Option<u64> {
        let fits = |volume| !self.quarantined_volumes.contains(&volume) && wanted.is_none_or(|wanted| wanted == volume);
        let serial = (self.next..).take(VOLUMES as usize).find(|serial| fits(volume_of(*serial)))?;
        self.next = serial + 1;
        Some(serial)
    }
}

/// The volume that stores this chunk.
pub(super) fn volume_of(serial: u64) -> u32 {
    (serial % u64::from(VOLUMES)) as u32
}

fn has_unreadable_file() -> ZoneError {
    ZoneError::Corrupt("the copy may be in an unreadable file".into())
}

fn locator(incarnation: u64, serial: u64) -> Locator {
    let mut bytes = BytesMut::new();
    bytes.put_u64(incarnation);
    bytes.put_u64(serial);
    Locator::new(bytes.freeze()).unwrap()
}

pub(super) fn parse(locator: &Locator) -> (u64, u64) {
    let number = u128::from_be_bytes(locator.as_bytes().as_ref().try_into().unwrap());
    ((number >> 64) as u64, number as u64)
}

impl SimZone {
    pub fn new(seed: u64) -> Self {
        Self {
            state: Arc::new(Mutex::new(ZoneState {
                incarnation: 1,
                health: Health::Healthy,
                faulty: false,
                chunks: BTreeMap::new(),
                next: 1,
                sparse_below: 0,
                quarantined_volumes: BTreeSet::new(),
                tasks: BTreeMap::new(),
                lost_copies: BTreeSet::new(),
                offline_volumes: BTreeSet::new(),
                volume_faults: VolumeFaults::new(),
                has_unreadable_file: false,
                random: ChaCha8Rng::seed_from_u64(seed),
                operations: 0,
                deletes: 0,
                read_size: ReadSize::Small,
                distance: Duration::ZERO,
                stalled_volumes: BTreeSet::new(),
                corrupts_writes: false,
                disks_busy_until: Vec::new(),
                usage: Usage { free_bytes: Some(1 << 40), ..Usage::default() },
            })),
            health_changed: Arc::default(),
            chunk_bytes_max: CHUNK_BYTES_MAX,
        }
    }

    pub fn with_chunk_bytes_max(self, chunk_bytes_max: usize) -> Self {
        Self { chunk_bytes_max, ..self }
    }

    pub fn set_health(&self, health: Health) {
        self.state.lock().health = health;
        self.health_changed.notify_waiters();
    }

    /// Loses all data and starts a new incarnation.
    pub fn lose_data(&self) -> Incarnation {
        let mut state = self.state.lock();
        state.incarnation += 1;
        state.chunks.clear();
        state.quarantined_volumes.clear();
        Incarnation(state.incarnation)
    }

    /// Rolls a volume back to before this serial number and quarantines it. Returns the number of lost copies.
    pub fn roll_back(&self, volume: u32, before: u64) -> usize {
        let mut state = self.state.lock();
        let lost: Vec<u64> =
            state.chunks.range(before..).map(|(serial, _)| *serial).filter(|it| volume_of(*it) == volume).collect();
        for serial in &lost {
            state.chunks.remove(serial);
        }
        state.lost_copies.extend(&lost);
        state.quarantined_volumes.insert(volume);
        lost.len()
    }

    /// Lists every chunk that is stored now for compaction.
    pub fn become_sparse(&self) {
        let mut state = self.state.lock();
        state.sparse_below = state.next;
    }

    fn fault(&self) -> (Fault, Duration) {
        let mut state = self.state.lock();
        state.operations += 1;
        let slow = if state.health == Health::Slow { 40 } else { 1 };
        let delay = Duration::from_micros(state.random.random_range(100..8_000) * slow) + state.distance;
        if !state.faulty {
            return (Fault::Good, delay);
        }
        let fault = match state.random.random_range(0..1_000) {
            0..20 => Fault::Error,
            20..35 => Fault::ResponseLost,
            35..40 => Fault::Hang,
            _ => Fault::Good,
        };
        (fault, delay)
    }

    /// A read needs a random disk, and a write takes the one with the shortest queue.
    async fn wait_for_disk(&self, is_write: bool) {
        let done = {
            let ZoneState { disks_busy_until: disks, random, .. } = &mut *self.state.lock();
            let Some(shortest) = (0..disks.len()).min_by_key(|disk| disks[*disk]) else { return };
            let disk = if is_write { shortest } else { random.random_range(0..disks.len()) };
            disks[disk] = disks[disk].max(Instant::now()) + DISK_TIME;
            disks[disk]
        };
        tokio::time::sleep_until(done).await;
    }

    async fn until_not(&self, health: Health) {
        // A `watch` channel wakes tasks in random order, which would break determinism. The runtime has one thread, so no
        // notification is lost between the check and the wait.
        while self.state.lock().health == health {
            self.health_changed.notified().await;
        }
    }

    /// Applies `work` after a delay, in a separate task so that it also happens if the caller is cancelled.
    async fn perform<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut ZoneState) -> Result<T, ZoneError> + Send + 'static,
    ) -> Result<T, ZoneError> {
        let (fault, delay) = self.fault();
        let (response, receiver) = oneshot::channel();
        let zone = self.clone();
        tokio::spawn(async move {
            tokio::time::sleep(delay).await;
            let late = matches!(fault, Fault::Hang);
            if late {
                let seconds = zone.state.lock().random.random_range(1..40);
                tokio::time::sleep(Duration::from_secs(seconds)).await;
            }
            zone.until_not(Health::Hung).await;
            let result = {
                let mut state = zone.state.lock();
                match (&fault, state.health) {
                    (_, Health::Offline) => Err(ZoneError::Offline("offline".into())),
                    (Fault::Error, _) => Err(ZoneError::Offline("an error".into())),
                    _ => work(&mut state),
                }
            };
            let result = if matches!(fault, Fault::ResponseLost) {
                Err(ZoneError::Offline("the response was lost".into()))
            } else {
                result
            };
            if late {
                // The caller never gets a response.
                std::mem::forget(response);
            } else {
                let _ = response.send(result);
            }
        });
        receiver.await.unwrap_or(Err(ZoneError::Offline("no response".into())))
    }
}

impl Zone for SimZone {
    fn capabilities(&self) -> Capabilities {
        let longest = self.chunk_bytes_max;
        Capabilities { chunk_bytes_max: longest, chunk_bytes_wanted: longest, durable: true }
    }

    fn incarnation(&self) -> Option<Incarnation> {
        let state = self.state.lock();
        (state.health != Health::Offline).then_some(Incarnation(state.incarnation))
    }

    fn write(&self, session: SessionId, id: ChunkId, pieces: Vec<Bytes>) -> BoxFuture<'_, Result<Placed, ZoneError>> {
        self.write_on("any", session, id, pieces)
    }

    /// Each volume has its own disk.
    fn disks(&self) -> Vec<String> {
        let state = self.state.lock();
        let count = if state.disks_busy_until.is_empty() { VOLUMES } else { state.disks_busy_until.len() as u32 };
        (0..count).filter(|volume| !state.quarantined_volumes.contains(volume)).map(|volume| volume.to_string()).collect()
    }

    fn disk_of(&self, locator: &Locator) -> Option<String> {
        Some(volume_of(parse(locator).1).to_string())
    }

    fn write_on<'a>(
        &'a self,
        disk: &'a str,
        session: SessionId,
        id: ChunkId,
        pieces: Vec<Bytes>,
    ) -> BoxFuture<'a, Result<Placed, ZoneError>> {
        let volume = disk.parse().ok();
        Box::pin(async move {
            let bytes: Bytes = pieces.concat().into();
            assert!(bytes.len() <= self.chunk_bytes_max);
            self.wait_for_disk(true).await;
            self.perform(move |state| {
                if state.health == Health::Full {
                    return Err(ZoneError::Full("full".into()));
                }
                let serial = state.serial(volume).ok_or_else(|| ZoneError::Offline("all volumes are quarantined".into()))?;
                let mut stored = Stored { session, id, bytes, corrupt: false };
                if state.corrupts_writes {
                    stored.flip_bit(0);
                }
                state.chunks.insert(serial, stored);
                Ok(Placed { locator: locator(state.incarnation, serial), incarnation: Incarnation(state.incarnation) })
            })
            .await
        })
    }

    fn read<'a>(
        &'a self,
        locator: &'a Locator,
        id: ChunkId,
        offset: u64,
        length: usize,
    ) -> BoxFuture<'a, Result<Bytes, ZoneError>> {
        Box::pin(async move {
            let (incarnation, serial) = parse(locator);
            if self.state.lock().stalled_volumes.contains(&volume_of(serial)) {
                return std::future::pending().await;
            }
            self.wait_for_disk(false).await;
            self.perform(move |state| {
                if state.offline_volumes.contains(&volume_of(serial)) {
                    return Err(ZoneError::VolumeUnavailable("a server is off".into()));
                }
                let absent = if state.has_unreadable_file { has_unreadable_file() } else { ZoneError::NotFound };
                if incarnation != state.incarnation {
                    return Err(absent);
                }
                let stored = state.chunks.get(&serial).ok_or(absent)?;
                if stored.id != id {
                    return Err(ZoneError::Mismatch("another chunk".into()));
                }
                let start = usize::try_from(offset).unwrap();
                if start + length > stored.bytes.len() {
                    return Err(ZoneError::Refused("past the end".into()));
                }
                let bytes = stored.bytes.slice(start..start + length);
                if state.faulty && state.random.random_bool(0.002) {
                    let mut flipped = bytes.to_vec();
                    flipped[0] ^= 1;
                    return Ok(flipped.into());
                }
                Ok(bytes)
            })
            .await
        })
    }

    fn delete<'a>(&'a self, chunks: &'a [(Locator, ChunkId)]) -> BoxFuture<'a, Vec<Result<(), ZoneError>>> {
        Box::pin(async move {
            self.state.lock().deletes += 1;
            let mut responses = Vec::new();
            for (locator, id) in chunks {
                let (incarnation, serial) = parse(locator);
                let id = *id;
                let response = self
                    .perform(move |state| {
                        if incarnation != state.incarnation {
                            return Ok(());
                        }
                        match state.chunks.get(&serial) {
                            Some(stored) if stored.id != id => Err(ZoneError::Mismatch("another chunk".into())),
                            None if state.has_unreadable_file => Err(has_unreadable_file()),
                            _ => {
                                state.chunks.remove(&serial);
                                Ok(())
                            }
                        }
                    })
                    .await;
                responses.push(response);
            }
            responses
        })
    }

    fn enumerate(&self, since: SessionId, from: Option<Bytes>, count_max: usize) -> BoxFuture<'_, Result<Page, ZoneError>> {
        Box::pin(async move {
            let from = from.map_or(0, |from| u64::from_be_bytes(from.as_ref().try_into().unwrap()));
            self.perform(move |state| {
                let mut found = Vec::new();
                let mut next = None;
                for (serial, stored) in state.chunks.range(from..).filter(|(_, stored)| stored.session >= since) {
                    if found.len() == count_max.min(7) {
                        next = Some(Bytes::copy_from_slice(&serial.to_be_bytes()));
                        break;
                    }
                    let locator = locator(state.incarnation, *serial);
                    found.push(Found { session: stored.session, id: stored.id, locator, length: stored.bytes.len() as u64 });
                }
                Ok(Page { found, next })
            })
            .await
        })
    }

    fn sparse(&self, from: Option<Bytes>, count_max: usize) -> BoxFuture<'_, Result<Page, ZoneError>> {
        Box::pin(async move {
            let mut page = self.enumerate(SessionId(0), from, count_max).await?;
            let sparse_below = self.state.lock().sparse_below;
            page.found.retain(|found| parse(&found.locator).1 < sparse_below);
            Ok(page)
        })
    }

    fn usage(&self) -> BoxFuture<'_, Result<Usage, ZoneError>> {
        let usage = self.state.lock().usage;
        Box::pin(async move { Ok(usage) })
    }

    fn read_size(&self) -> ReadSize {
        self.state.lock().read_size
    }

    fn copy_state(&self, locator: &Locator) -> CopyState {
        self.state.lock().volume_faults.get(&volume_of(parse(locator).1)).copied().unwrap_or(CopyState::Present)
    }

    fn volume_faults(&self) -> Option<VolumeFaults> {
        Some(self.state.lock().volume_faults.clone())
    }

    fn quarantined_volumes(&self) -> BTreeSet<u32> {
        // Like a real zone, it reports no quarantine while it is offline.
        let state = self.state.lock();
        if state.health == Health::Offline { BTreeSet::new() } else { state.quarantined_volumes.clone() }
    }

    fn volume_task(&self, volume: u32) -> VolumeTask {
        self.state.lock().tasks.get(&volume).copied().unwrap_or(VolumeTask::Verify)
    }

    fn retire_volume(&self, volume: u32) -> BoxFuture<'_, Result<(), ZoneError>> {
        Box::pin(self.perform(move |state| {
            state.lose(volume);
            Ok(())
        }))
    }

    fn release_quarantine(&self, volume: u32) -> BoxFuture<'_, Result<(), ZoneError>> {
        Box::pin(self.perform(move |state| {
            if state.quarantined_volumes.remove(&volume) { Ok(()) } else { Err(ZoneError::Refused("not quarantined".into())) }
        }))
    }
}
