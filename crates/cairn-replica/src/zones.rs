//! The three zones and their health. All zone I/O of this crate goes through here. Every operation has a deadline. Reads and
//! writes also update the zone's circuit breaker and latency statistics, even when they are cancelled.

pub mod circuit_breaker;
mod exemption;
pub mod latency;
mod pacing;
mod slow_disks;
mod space;
mod write_queue;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_metrics::{Histogram, HistogramSnapshot};
use cairn_types::{ChunkId, Incarnation, Locator, SessionId, ZoneIndex};
use cairn_zone::disk_health::{DiskHealth, Operation, SLOW_AFTER, Timer};
use cairn_zone::{Capabilities, CopyState, Page, Placed, ReadSize, RetiredContents, VolumeTask, Zone, ZoneError};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::catalog_port::{PerZone, Replica};
use crate::zones::circuit_breaker::{Admission, CircuitBreaker, CircuitBreakerConfig};
use crate::zones::latency::Latency;
use crate::zones::pacing::Throughput;
use crate::zones::write_queue::Lane;

/// Deadlines and limits of zone operations.
#[derive(Debug, Clone)]
pub struct ZonesConfig {
    /// The settings of the circuit breakers.
    pub breaker: CircuitBreakerConfig,
    /// The deadline of a write. This is the "longest write deadline" of S2.
    pub write_deadline: Duration,
    /// The deadline of a read.
    pub read_deadline: Duration,
    /// The deadline of a batch of deletes or a page of a listing.
    pub batch_deadline: Duration,
    /// The maximum bytes of pending writes per zone. Above it, new writes skip the zone.
    pub write_bytes_max: usize,
    /// The maximum bytes of pending writes per zone whose chunks are already safe.
    pub straggler_bytes_max: usize,
    /// Whether each zone is one disk that only this gateway uses. Uploads are then paced, and reads are spread (ADR 88).
    pub are_local_disks: bool,
    /// A zone with less free space is short of space, however little it stores (S12).
    pub short_bytes: u64,
    /// The zones' names, for the log.
    pub names: PerZone<String>,
}

impl Default for ZonesConfig {
    fn default() -> Self {
        Self {
            breaker: CircuitBreakerConfig::default(),
            write_deadline: Duration::from_secs(30),
            read_deadline: Duration::from_secs(10),
            batch_deadline: Duration::from_secs(60),
            write_bytes_max: 128 * 1024 * 1024,
            straggler_bytes_max: 48 * 1024 * 1024,
            are_local_disks: false,
            short_bytes: 0,
            names: ZoneIndex::ALL.map(|zone| zone.get().to_string()),
        }
    }
}

/// Operations above each of these sizes have separate latency statistics. Only chunks and large pieces exceed the second.
const SIZE_CLASSES: [usize; 2] = [256 << 10, 2 << 20];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OperationKind {
    Write,
    Read,
}

/// The statistics for one kind of operation in one zone.
#[derive(Debug)]
struct OperationStats {
    breaker: CircuitBreaker,
    latencies: [Latency; SIZE_CLASSES.len() + 1],
    throughput: Throughput,
    /// When each pending operation was sent, by its sequence number.
    pending: BTreeMap<u64, Duration>,
    /// The sequence number of the next operation.
    next: u64,
    /// The bytes of the pending operations.
    bytes: usize,
    /// The durations of successful operations.
    times: Histogram,
    bytes_done: u64,
    failed: u64,
    abandoned: u64,
    /// The size of the largest write that failed for lack of space. Only a successful write of at least that size clears it.
    refused_bytes: Option<usize>,
    /// The disks that hedged reads have overtaken since the last success.
    overtaken_disks: BTreeSet<String>,
}

impl OperationStats {
    fn new(config: &CircuitBreakerConfig) -> Self {
        Self {
            breaker: CircuitBreaker::new(config.clone()),
            latencies: Default::default(),
            throughput: Throughput::default(),
            pending: BTreeMap::new(),
            next: 0,
            bytes: 0,
            times: Histogram::of_times(),
            bytes_done: 0,
            failed: 0,
            abandoned: 0,
            refused_bytes: None,
            overtaken_disks: BTreeSet::new(),
        }
    }

    fn counts(&self) -> OperationCounts {
        let Self { bytes_done, failed, abandoned, .. } = *self;
        OperationCounts { times: self.times.snapshot(), bytes: bytes_done, failed, abandoned }
    }

    fn oldest(&self) -> Option<Duration> {
        self.pending.first_key_value().map(|(_, sent)| *sent)
    }

    fn silence(&self, now: Duration) -> Duration {
        self.throughput.silence(now, self.oldest())
    }

    fn latency(&self, bytes: usize) -> &Latency {
        &self.latencies[SIZE_CLASSES.partition_point(|size| bytes > *size)]
    }

    fn latency_mut(&mut self, bytes: usize) -> &mut Latency {
        &mut self.latencies[SIZE_CLASSES.partition_point(|size| bytes > *size)]
    }
}

#[derive(Debug)]
struct ZoneStats {
    write: OperationStats,
    read: OperationStats,
    straggler_bytes: usize,
    exempt_bytes: usize,
}

impl ZoneStats {
    fn operations(&mut self, kind: OperationKind) -> &mut OperationStats {
        match kind {
            OperationKind::Write => &mut self.write,
            OperationKind::Read => &mut self.read,
        }
    }
}

struct Member {
    zone: Arc<dyn Zone>,
    stats: Mutex<ZoneStats>,
    /// The time and the result of the last check of its space.
    space: Mutex<Option<(Duration, space::Space)>>,
}

impl Member {
    fn is_readable(&self) -> bool {
        self.zone.incarnation().is_some() || self.zone.is_read_only()
    }
}

/// The three zones of a store.
pub struct Zones {
    members: PerZone<Member>,
    config: ZonesConfig,
    started: Instant,
    small_writes: Lane,
    large_writes: Lane,
    /// Compares the zones with each other if they are local disks.
    local_disks: Arc<DiskHealth>,
}

/// A zone's health, for status output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ZoneHealth {
    /// The incarnation that the zone reports, or `None` while it is offline.
    pub incarnation: Option<Incarnation>,
    /// Whether its circuit breaker for writes is closed.
    pub writes_pass: bool,
    /// Whether its circuit breaker for reads is closed.
    pub reads_pass: bool,
    /// Whether a write failed for lack of space and no write of that size has succeeded since.
    pub is_full: bool,
    /// The bytes of pending writes.
    pub write_bytes: usize,
}

/// The metrics for one kind of operation in one zone, since startup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OperationCounts {
    /// The durations of successful operations, in microseconds.
    pub times: HistogramSnapshot,
    /// Their stored bytes.
    pub bytes: u64,
    /// Operations that failed or timed out.
    pub failed: u64,
    /// Operations that were cancelled, because another zone responded first or the caller stopped waiting.
    pub abandoned: u64,
}

/// A running operation, which reports its end to the circuit breaker.
struct RunningOperation<'a> {
    zones: &'a Zones,
    zone: ZoneIndex,
    kind: OperationKind,
    number: u64,
    bytes: usize,
    sent: Duration,
    ended: bool,
    local_write: Option<Timer>,
}

impl RunningOperation<'_> {
    /// Ends the operation without updating any statistics.
    fn end_unrecorded(mut self) {
        self.ended = true;
    }

    fn end(mut self, error: Option<&ZoneError>) {
        self.ended = true;
        if let Some(timer) = self.local_write.take() {
            timer.end(error.is_none());
        }
        let now = self.zones.now();
        let mut stats = self.zones.member(self.zone).stats.lock();
        let operations = stats.operations(self.kind);
        operations.failed += u64::from(error.is_some());
        match error {
            None => {
                operations.refused_bytes = operations.refused_bytes.filter(|refused| *refused > self.bytes);
                let took = now.saturating_sub(self.sent);
                operations.breaker.succeeded();
                operations.overtaken_disks.clear();
                operations.throughput.completed(now, operations.oldest(), self.bytes);
                operations.latency_mut(self.bytes).record(took);
                operations.times.observe_time(took);
                operations.bytes_done += self.bytes as u64;
            }
            // The zone is responsive. The error concerns the request, one chunk or one volume.
            Some(
                ZoneError::NotFound
                | ZoneError::Mismatch(_)
                | ZoneError::Refused(_)
                | ZoneError::Corrupt(_)
                | ZoneError::VolumeUnavailable(_),
            ) => {
                operations.breaker.succeeded();
            }
            Some(ZoneError::Offline(_)) => operations.breaker.failed(now),
            Some(ZoneError::Full(_)) => {
                operations.refused_bytes = operations.refused_bytes.max(Some(self.bytes));
                operations.breaker.failed(now);
            }
        }
    }
}

impl Drop for RunningOperation<'_> {
    fn drop(&mut self) {
        let now = self.zones.now();
        let mut stats = self.zones.member(self.zone).stats.lock();
        let operations = stats.operations(self.kind);
        operations.pending.remove(&self.number);
        operations.bytes = operations.bytes.saturating_sub(self.bytes);
        if !self.ended {
            operations.abandoned += 1;
            let waited = now.saturating_sub(self.sent);
            operations.breaker.abandoned(now, operations.throughput.silence(now, Some(self.sent)));
            // The operation would have taken at least this long, so omitting the sample would make a slow zone appear fast.
            // However, a hedged read that was cancelled just after it was sent would also make the zone appear fast. A read
            // therefore counts only if it waited longer than is typical.
            let latency = operations.latency_mut(self.bytes);
            if self.kind == OperationKind::Write || latency.typical().is_some_and(|typical| waited > typical) {
                latency.record(waited);
            }
        }
    }
}

/// A share of a zone's straggler limit, released on drop.
pub(crate) struct StragglerShare {
    zones: Arc<Zones>,
    zone: ZoneIndex,
    bytes: usize,
}

impl Drop for StragglerShare {
    fn drop(&mut self) {
        let mut stats = self.zones.member(self.zone).stats.lock();
        stats.straggler_bytes = stats.straggler_bytes.saturating_sub(self.bytes);
    }
}

impl Zones {
    /// Wraps three zones, given in index order.
    #[must_use]
    pub fn new(zones: PerZone<Arc<dyn Zone>>, config: ZonesConfig) -> Arc<Self> {
        let members = zones.map(|zone| Member {
            zone,
            stats: Mutex::new(ZoneStats {
                write: OperationStats::new(&config.breaker),
                read: OperationStats::new(&config.breaker),
                straggler_bytes: 0,
                exempt_bytes: 0,
            }),
            space: Mutex::new(None),
        });
        Arc::new(Self {
            members,
            config,
            started: Instant::now(),
            small_writes: Lane::default(),
            large_writes: Lane::default(),
            local_disks: DiskHealth::new(SLOW_AFTER),
        })
    }

    fn member(&self, zone: ZoneIndex) -> &Member {
        // Indices also come from stored records, so an invalid one must not panic.
        let [first, second, third] = &self.members;
        match zone.get() {
            0 => first,
            1 => second,
            _ => third,
        }
    }

    /// The time since construction. Circuit breakers and plans use it as their clock.
    #[must_use]
    pub fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// Converts a time of [`Zones::now`] to an instant.
    #[must_use]
    pub fn instant(&self, at: Duration) -> Instant {
        self.started + at
    }

    /// The largest chunk size that suits all zones, in stored bytes.
    #[must_use]
    pub fn chunk_bytes_wanted(&self) -> usize {
        let wanted = |capabilities: Capabilities| capabilities.chunk_bytes_wanted.min(capabilities.chunk_bytes_max);
        self.members.iter().map(|member| wanted(member.zone.capabilities())).min().unwrap_or(0)
    }

    /// The incarnation that the zone reports, or `None` while it is offline.
    #[must_use]
    pub fn incarnation(&self, zone: ZoneIndex) -> Option<Incarnation> {
        self.member(zone).zone.incarnation()
    }

    /// See [`ZonesConfig::are_local_disks`].
    #[must_use]
    pub fn are_local_disks(&self) -> bool {
        self.config.are_local_disks
    }

    /// Whether to send a write of this size to the zone. The caller must follow an [`Admission::Probe`] with a write.
    pub fn admit_write(&self, zone: ZoneIndex, bytes: usize) -> Admission {
        let member = self.member(zone);
        if member.zone.incarnation().is_none() {
            return Admission::Skip;
        }
        let is_stalled = self.are_writes_stalled(zone);
        let mut stats = member.stats.lock();
        let pending = stats.write.bytes.saturating_sub(stats.exempt_bytes);
        if pending > 0 && pending + bytes > self.config.write_bytes_max {
            return Admission::Skip;
        }
        stats.write.breaker.admit(self.now(), is_stalled)
    }

    /// Whether the zone would admit a write. Unlike [`Zones::admit_write`], it does not oblige the caller to send one.
    #[must_use]
    pub fn takes_writes(&self, zone: ZoneIndex) -> bool {
        let member = self.member(zone);
        member.zone.incarnation().is_some() && member.stats.lock().write.breaker.would_admit(self.now())
    }

    /// The size of a write whose success would show that the zone has space again. 0 if the zone is not full.
    pub(crate) fn refused_bytes(&self, zone: ZoneIndex) -> usize {
        self.member(zone).stats.lock().write.refused_bytes.unwrap_or(0)
    }

    /// Whether chunks may be moved within the zone. A full zone rejects writes but needs compaction.
    #[must_use]
    pub fn takes_moves(&self, zone: ZoneIndex) -> bool {
        let is_full = || self.member(zone).stats.lock().write.refused_bytes.is_some();
        self.takes_writes(zone) || (self.incarnation(zone).is_some() && is_full())
    }

    /// Whether the zone is online and its circuit breaker for reads is closed.
    #[must_use]
    pub fn serves_reads(&self, zone: ZoneIndex) -> bool {
        let member = self.member(zone);
        member.is_readable() && member.stats.lock().read.breaker.is_closed()
    }

    /// Whether the zone is online, and its tripped breaker for reads has waited this long for a probe.
    pub(crate) fn is_read_probe_overdue(&self, zone: ZoneIndex, by: Duration) -> bool {
        let member = self.member(zone);
        let earlier = self.now().saturating_sub(by);
        let is_online = member.is_readable();
        let breaker = &member.stats.lock().read.breaker;
        is_online && !breaker.is_closed() && breaker.would_admit(earlier)
    }

    /// Records that a hedged read overtook this zone. A zone that is overtaken repeatedly without any response is hung.
    pub fn overtaken(&self, zone: ZoneIndex) {
        let now = self.now();
        self.member(zone).stats.lock().read.breaker.failed(now);
    }

    /// Whether reads should prefer this zone. The caller must follow an [`Admission::Probe`] with a read.
    pub fn admit_read(&self, zone: ZoneIndex) -> Admission {
        let member = self.member(zone);
        if !member.is_readable() {
            return Admission::Skip;
        }
        let mut stats = member.stats.lock();
        let is_stalled = stats.read.silence(self.now()) > self.config.breaker.stall_after;
        stats.read.breaker.admit(self.now(), is_stalled)
    }

    /// Passes to `inspect` whether the write circuit breaker is closed, and the recent latencies of writes of this size.
    pub fn with_write_latency<T>(&self, zone: ZoneIndex, bytes: usize, inspect: impl FnOnce(bool, &Latency) -> T) -> T {
        let stats = self.member(zone).stats.lock();
        inspect(stats.write.breaker.is_closed(), stats.write.latency(bytes))
    }

    /// Passes the recent latencies of reads of this size to `inspect`.
    pub fn with_read_latency<T>(&self, zone: ZoneIndex, bytes: usize, inspect: impl FnOnce(&Latency) -> T) -> T {
        let stats = self.member(zone).stats.lock();
        inspect(stats.read.latency(bytes))
    }

    /// The zone's current health.
    #[must_use]
    pub fn health(&self, zone: ZoneIndex) -> ZoneHealth {
        let member = self.member(zone);
        let stats = member.stats.lock();
        ZoneHealth {
            incarnation: member.zone.incarnation(),
            writes_pass: stats.write.breaker.is_closed(),
            reads_pass: stats.read.breaker.is_closed(),
            is_full: stats.write.refused_bytes.is_some(),
            write_bytes: stats.write.bytes,
        }
    }

    /// The zone's metrics for writes and for reads, in that order.
    #[must_use]
    pub fn operation_counts(&self, zone: ZoneIndex) -> [OperationCounts; 2] {
        let stats = self.member(zone).stats.lock();
        [stats.write.counts(), stats.read.counts()]
    }

    fn begin(&self, zone: ZoneIndex, kind: OperationKind, bytes: usize) -> RunningOperation<'_> {
        let sent = self.now();
        let mut stats = self.member(zone).stats.lock();
        let operations = stats.operations(kind);
        let number = operations.next;
        operations.next += 1;
        operations.bytes += bytes;
        operations.pending.insert(number, sent);
        let is_local_write = self.config.are_local_disks && kind == OperationKind::Write;
        let local_write = is_local_write.then(|| self.local_disks.begin(self.name(zone), Operation::Write, bytes));
        RunningOperation { zones: self, zone, kind, number, bytes, sent, ended: false, local_write }
    }

    /// Takes a share of the zone's straggler limit. Returns `None` if the limit is reached.
    pub(crate) fn straggle(self: &Arc<Self>, zone: ZoneIndex, bytes: usize) -> Option<StragglerShare> {
        let mut stats = self.member(zone).stats.lock();
        if stats.straggler_bytes + bytes > self.config.straggler_bytes_max {
            return None;
        }
        stats.straggler_bytes += bytes;
        Some(StragglerShare { zones: Arc::clone(self), zone, bytes })
    }

    /// Writes a chunk to one zone, under the session that will register it (S1, B4).
    pub async fn write(&self, zone: ZoneIndex, session: SessionId, id: ChunkId, pieces: Vec<Bytes>) -> Result<Placed, ZoneError> {
        let bytes = pieces.iter().map(Bytes::len).sum();
        let running = self.begin(zone, OperationKind::Write, bytes);
        let result = deadline(self.config.write_deadline, self.member(zone).zone.write(session, id, pieces)).await;
        running.end(result.as_ref().err());
        result
    }

    /// Like [`Zones::write`], to one disk. A failure says nothing about the zone's other disks, so it does not count towards the
    /// circuit breaker, and clients keep writing to the zone.
    pub(crate) async fn write_on(
        &self,
        zone: ZoneIndex,
        disk: &str,
        session: SessionId,
        id: ChunkId,
        pieces: Vec<Bytes>,
    ) -> Result<Placed, ZoneError> {
        deadline(self.config.write_deadline, self.member(zone).zone.write_on(disk, session, id, pieces)).await
    }

    /// See [`Zone::disks`].
    pub(crate) fn disks(&self, zone: ZoneIndex) -> Vec<String> {
        self.member(zone).zone.disks()
    }

    /// See [`Zone::disk_of`].
    pub(crate) fn disk_of(&self, zone: ZoneIndex, replica: &Replica) -> Option<String> {
        let zone = &self.member(zone).zone;
        let disk = zone.disk_of(&replica.locator)?;
        if zone.incarnation() == Some(replica.incarnation) { Some(disk) } else { None }
    }

    /// Like [`Zones::write`], for compaction. It may use reserved space, so its success does not show that a full zone accepts
    /// other writes.
    pub async fn rewrite(
        &self,
        zone: ZoneIndex,
        session: SessionId,
        id: ChunkId,
        pieces: Vec<Bytes>,
    ) -> Result<Placed, ZoneError> {
        let bytes = pieces.iter().map(Bytes::len).sum();
        let running = self.begin(zone, OperationKind::Write, bytes);
        let result = deadline(self.config.write_deadline, self.member(zone).zone.rewrite(session, id, pieces)).await;
        let refused_bytes = self.member(zone).stats.lock().write.refused_bytes;
        if result.is_ok() && refused_bytes.is_some() {
            running.end_unrecorded();
        } else {
            running.end(result.as_ref().err());
        }
        result
    }

    /// What is known of a copy without reading it (B16). `current` is the zone's incarnation in the catalog.
    pub(crate) fn copy_state(&self, zone: ZoneIndex, replica: &Replica, current: Incarnation) -> CopyState {
        let engine = &self.member(zone).zone;
        let is_recorded = replica.incarnation >= current;
        let open = engine.incarnation();
        if is_recorded && (open == Some(replica.incarnation) || engine.is_read_only()) {
            return engine.copy_state(&replica.locator);
        }
        match engine.retired().map(|retired| retired.copy_state(&replica.locator)) {
            Some(state @ (CopyState::Retired | CopyState::Unavailable)) => state,
            // The zone is offline or behind the catalog. It may return with the copy, or may be about to retire it.
            Some(_) if open.is_none_or(|open| open < current) => CopyState::Unavailable,
            _ if is_recorded && open.is_none_or(|open| open < replica.incarnation) => CopyState::Unavailable,
            _ => CopyState::Missing,
        }
    }

    pub(crate) fn is_read_only(&self, zone: ZoneIndex) -> bool {
        self.member(zone).zone.is_read_only()
    }

    pub(crate) fn are_two_read_only(&self) -> bool {
        self.members.iter().filter(|member| member.zone.is_read_only()).count() >= 2
    }

    /// See [`Zone::opening`].
    pub(crate) fn opening(&self, zone: ZoneIndex) -> Option<cairn_zone::OpeningProgress> {
        self.member(zone).zone.opening()
    }

    /// See [`Zone::volume_faults`].
    pub(crate) fn volume_faults(&self, zone: ZoneIndex) -> Option<cairn_zone::VolumeFaults> {
        self.member(zone).zone.volume_faults()
    }

    /// See [`Zone::fault_signature`].
    pub(crate) fn fault_signature(&self, zone: ZoneIndex) -> Option<u64> {
        self.member(zone).zone.fault_signature()
    }

    /// See [`Zone::retired`].
    pub(crate) fn retired(&self, zone: ZoneIndex) -> Option<&dyn RetiredContents> {
        self.member(zone).zone.retired()
    }

    /// Reads stored bytes of a chunk from one zone, without verifying them.
    pub async fn read(
        &self,
        zone: ZoneIndex,
        replica: &Replica,
        id: ChunkId,
        offset: u64,
        length: usize,
    ) -> Result<Vec<Bytes>, ZoneError> {
        if self.incarnation(zone) != Some(replica.incarnation)
            && let Some(retired) = self.retired(zone).filter(|retired| retired.copy_state(&replica.locator) == CopyState::Retired)
        {
            return Ok(vec![deadline(self.config.read_deadline, retired.read(&replica.locator, offset, length)).await?]);
        }
        // A read from a disk that is known to be slow is not recorded, so that it cannot trip the zone's breaker. If the breaker
        // has already tripped, the read may be its probe, which always needs a result.
        let is_recorded = !self.is_on_slow_disk(zone, replica) || !self.serves_reads(zone);
        let running = is_recorded.then(|| self.begin(zone, OperationKind::Read, length));
        let read = self.member(zone).zone.read_pieces(&replica.locator, id, offset, length);
        let result = deadline(self.config.read_deadline, read).await;
        if let Some(running) = running {
            running.end(result.as_ref().err());
        }
        result
    }

    /// Deletes chunks in one zone and returns one result for each.
    pub async fn delete(&self, zone: ZoneIndex, chunks: &[(Locator, ChunkId)]) -> Vec<Result<(), ZoneError>> {
        let responses = async { Ok(self.member(zone).zone.delete(chunks).await) };
        match deadline(self.config.batch_deadline, responses).await {
            Ok(mut responses) => {
                // Chunks without a result are not confirmed as deleted.
                responses.resize(chunks.len(), Err(ZoneError::Offline("no result for this chunk".into())));
                responses
            }
            Err(error) => vec![Err(error); chunks.len()],
        }
    }

    /// The largest [`Zone::read_size`] of any zone.
    pub(crate) fn read_size(&self) -> ReadSize {
        self.members.iter().map(|member| member.zone.read_size()).fold(ReadSize::Small, Ord::max)
    }

    /// The zone's quarantined volumes, which are known to have lost data (L7).
    #[must_use]
    pub fn quarantined_volumes(&self, zone: ZoneIndex) -> BTreeSet<u32> {
        self.member(zone).zone.quarantined_volumes()
    }

    /// What must happen to the copies in a quarantined volume.
    #[must_use]
    pub fn volume_task(&self, zone: ZoneIndex, volume: u32) -> VolumeTask {
        self.member(zone).zone.volume_task(volume)
    }

    /// Retires a volume after all its copies were moved.
    pub async fn retire_volume(&self, zone: ZoneIndex, volume: u32) -> Result<(), ZoneError> {
        deadline(self.config.batch_deadline, self.member(zone).zone.retire_volume(volume)).await
    }

    /// The stored bytes of the largest zone that reports them.
    pub(crate) async fn largest_size(&self) -> Option<u64> {
        self.usages().await.into_iter().flatten().map(|usage| usage.bytes).max()
    }

    /// The used and free capacity of each zone.
    pub async fn usages(&self) -> Vec<Result<cairn_zone::Usage, ZoneError>> {
        let usages = self.members.iter().map(|member| deadline(self.config.read_deadline, member.zone.usage()));
        futures::future::join_all(usages).await
    }

    /// Releases a volume from quarantine after all its copies were verified.
    pub async fn release_quarantine(&self, zone: ZoneIndex, volume: u32) -> Result<(), ZoneError> {
        deadline(self.config.batch_deadline, self.member(zone).zone.release_quarantine(volume)).await
    }

    /// Lists a page of the chunks that compaction should move in one zone.
    pub async fn sparse(&self, zone: ZoneIndex, from: Option<Bytes>, count_max: usize) -> Result<Page, ZoneError> {
        deadline(self.config.batch_deadline, self.member(zone).zone.sparse(from, count_max)).await
    }

    /// Lists a page of the copies in one zone that were written under `since` or a later session.
    pub async fn enumerate(
        &self,
        zone: ZoneIndex,
        since: SessionId,
        from: Option<Bytes>,
        count_max: usize,
    ) -> Result<Page, ZoneError> {
        deadline(self.config.batch_deadline, self.member(zone).zone.enumerate(since, from, count_max)).await
    }
}

async fn deadline<T>(limit: Duration, work: impl Future<Output = Result<T, ZoneError>>) -> Result<T, ZoneError> {
    match tokio::time::timeout(limit, work).await {
        Ok(result) => result,
        Err(_) => Err(ZoneError::Offline(format!("no response within {} ms", limit.as_millis()))),
    }
}

#[cfg(test)]
mod tests;
