//! Makes the chunks of uploads wait in the gateway, in order, until [`pacing`] lets them join the queues of local disks.
//!
//! Small chunks have a lane of their own, so they do not wait behind the large ones that are held back.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cairn_types::ZoneIndex;
use tokio::sync::{Mutex, Notify};

use super::Zones;
use super::circuit_breaker::Admission;
use super::pacing::{self, Decision, DiskLoad, Queues};
use crate::catalog_port::PerZone;

/// The largest chunk that uses the lane for small chunks. The chunks of large uploads shrink when memory is short, but stay above
/// this size.
const SMALL_BYTES_MAX: usize = 192 << 10;
/// A hung disk causes no event, so the first chunk of a lane also checks at this interval.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// The chunks of one size class.
#[derive(Default)]
pub(super) struct Lane {
    /// Held by the first waiting chunk.
    turn: Mutex<()>,
    queued: PerZone<AtomicUsize>,
    shortened: Notify,
}

/// Counts a chunk in one disk's queue until it is dropped.
pub(crate) struct QueueEntry<'a> {
    lane: &'a Lane,
    zone: ZoneIndex,
    bytes: usize,
}

impl Lane {
    fn enter(&self, zone: ZoneIndex, bytes: usize) -> QueueEntry<'_> {
        self.queued[zone.get()].fetch_add(bytes, Ordering::Relaxed);
        QueueEntry { lane: self, zone, bytes }
    }
}

impl Drop for QueueEntry<'_> {
    fn drop(&mut self) {
        self.lane.queued[self.zone.get()].fetch_sub(self.bytes, Ordering::Relaxed);
        self.lane.shortened.notify_one();
    }
}

/// Where a chunk may be sent now.
pub(crate) struct Admitted<'a> {
    pub admissions: PerZone<Admission>,
    /// The caller keeps each zone's entry until the write to that zone has ended.
    pub entries: PerZone<Option<QueueEntry<'a>>>,
}

impl Zones {
    /// Waits until a chunk of an upload may be sent. The caller must follow an [`Admission::Probe`] with a write.
    pub(crate) async fn admit_chunk(&self, bytes: usize) -> Admitted<'_> {
        if !self.config.are_local_disks {
            let admissions = ZoneIndex::ALL.map(|zone| self.admit_write(zone, bytes));
            return Admitted { admissions, entries: Default::default() };
        }
        let is_small = bytes <= SMALL_BYTES_MAX;
        let lane = if is_small { &self.small_writes } else { &self.large_writes };
        // Both lanes together stay within the straggler limit, so no write to a disk that keeps up is abandoned.
        let memory = self.config.straggler_bytes_max / 4 * if is_small { 1 } else { 3 };
        let bytes_min = self.chunk_bytes_wanted();
        let _turn = lane.turn.lock().await;
        let skipped = loop {
            let queued = lane.queued.each_ref().map(|queued| queued.load(Ordering::Relaxed));
            let queues = Queues { queued, bytes_min, bytes_max: memory.saturating_sub(bytes) };
            match pacing::decide(&self.disk_loads(), queues, self.config.breaker.stall_after) {
                Decision::Send => break None,
                Decision::SendWithout(index) => break Some(index),
                Decision::Wait => {
                    let _ = tokio::time::timeout(CHECK_INTERVAL, lane.shortened.notified()).await;
                }
            }
        };
        let admit = |zone: ZoneIndex| if skipped == Some(zone.get()) { Admission::Skip } else { self.admit_write(zone, bytes) };
        let admissions = ZoneIndex::ALL.map(admit);
        let entries = ZoneIndex::ALL.map(|zone| (admissions[zone.get()] != Admission::Skip).then(|| lane.enter(zone, bytes)));
        Admitted { admissions, entries }
    }

    /// Whether the zone has pending writes, and has completed none for too long.
    pub(super) fn are_writes_stalled(&self, zone: ZoneIndex) -> bool {
        let silence = self.member(zone).stats.lock().write.silence(self.now());
        let least = self.config.breaker.stall_after;
        silence > least && (!self.config.are_local_disks || silence > pacing::stall_after(&self.disk_loads(), zone.get(), least))
    }

    fn disk_loads(&self) -> PerZone<DiskLoad> {
        let now = self.now();
        self.members.each_ref().map(|member| {
            let is_online = member.zone.incarnation().is_some();
            let writes = &member.stats.lock().write;
            DiskLoad {
                is_healthy: is_online && writes.breaker.is_closed(),
                speed: writes.throughput.speed(),
                silence: writes.silence(now),
                gap: writes.throughput.gap,
                pending: writes.bytes,
            }
        })
    }
}
