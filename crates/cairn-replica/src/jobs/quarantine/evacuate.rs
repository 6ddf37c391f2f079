//! Removes the references to volumes that were declared lost or are being drained.
//!
//! A copy in a lost volume is removed from its record, so that all gateways share its repair. A copy in a drained volume, or in a
//! lost one that has returned, is written to another volume of the zone (B4). The old copy is never deleted.

use std::collections::BTreeSet;
use std::sync::Arc;

use cairn_types::ZoneIndex;
use cairn_zone::{CopyState, VolumeTask};
use futures::{StreamExt as _, stream};

use super::tracker::{ScanResult, Tracker};
use super::{BYTES_DRAINED, FoundCopy, LOST_COPIES_CLEARED, QUARANTINED_COPIES_UNREAD, Quarantine};
use crate::catalog_port::{ClearLocators, Layout, MoveLocator, PortError, PortResult, Replica};
use crate::data_path::copy::{self, CopyError};
use crate::data_path::rewrite::{DISKS_NEEDED, Spread};
use crate::jobs::corruption_queue::CorruptionReport;
use crate::writer_session::WriterSession;

/// The number of concurrent moves. Each holds one chunk in memory.
const MOVES_AT_ONCE: usize = 8;
/// The most moves or removals in one commit.
const CHANGES_MAX: usize = 64;

impl FoundCopy {
    fn replica(&self, zone: ZoneIndex) -> Option<&Replica> {
        self.blob.chunk(self.ordinal)?.replicas.get(zone.get())?.as_ref()
    }
}

impl Quarantine {
    /// Handles the copies that need not be verified in place, and returns the others in order.
    pub(super) async fn evacuate(&self, tracker: &mut Tracker, found: Vec<FoundCopy>) -> PortResult<Vec<FoundCopy>> {
        let is_moved = |copy: &FoundCopy| matches!(tracker.task(copy.volume), Some(VolumeTask::Drain | VolumeTask::Recover));
        let (moved, others): (Vec<_>, Vec<_>) = found.into_iter().partition(is_moved);
        for some in moved.chunks(CHANGES_MAX) {
            self.move_copies(tracker, some).await?;
        }
        let closed = ZoneIndex::ALL.map(|zone| self.replicator.zones.quarantined_volumes(zone));
        // Clear a lost copy without a read only if the chunk's other copies would survive one more loss. Otherwise repair must
        // read them before the record forgets the lost copy's locator.
        let may_clear = |copy: &FoundCopy| {
            tracker.task(copy.volume) == Some(VolumeTask::Replace) && self.others_survive_a_loss(copy, &closed)
        };
        let (lost, mut rest): (Vec<_>, Vec<_>) = others.into_iter().partition(may_clear);
        for some in lost.chunks(CHANGES_MAX) {
            let clearance = |copy: &FoundCopy| {
                let replicas = copy.replica(self.zone).map(|replica| (copy.ordinal, replica.clone())).into_iter().collect();
                ClearLocators { blob: copy.blob.id, zone: self.zone, replicas }
            };
            let mut cleared = self.replicator.catalog.clear_locators(some.iter().map(clearance).collect()).await?.into_iter();
            let mut count = 0;
            for copy in some {
                if cleared.next() == Some(true) {
                    count += 1;
                } else {
                    rest.push(copy.clone());
                }
            }
            self.context.advance(LOST_COPIES_CLEARED, count);
        }
        rest.sort_by_key(|copy| (copy.blob.id, copy.ordinal));
        Ok(rest)
    }

    /// Whether the chunk has more other copies or shards than it needs. Those in the `closed` volumes of each zone do not count.
    fn others_survive_a_loss(&self, copy: &FoundCopy, closed: &[BTreeSet<u32>]) -> bool {
        let (layout, chunk) = Layout::of_stored(copy.ordinal);
        let mut sound = 0;
        for (ordinal, zone) in layout.slots(chunk).into_iter().filter(|slot| *slot != (copy.ordinal, self.zone)) {
            if let Some(other) = copy.blob.content.replica(ordinal, zone)
                && self.replicator.copy_state(zone, other) == CopyState::Present
                && let Some(volume) = self.replicator.catalog.volume_of(other)
                && !closed[zone.get()].contains(&volume)
            {
                sound += 1;
            }
        }
        sound > layout.needed()
    }

    /// Moves copies in one commit. A copy that cannot be moved keeps its volume in use until another scan.
    async fn move_copies(&self, tracker: &mut Tracker, copies: &[FoundCopy]) -> PortResult<()> {
        let session = self.replicator.session().filter(|session| session.is_open());
        let session = &session.ok_or_else(|| PortError("the gateway has no session".to_owned()))?;
        let wanted: Vec<FoundCopy> = copies.iter().filter(|copy| tracker.reads(copy.volume)).cloned().collect();
        let mut accepted = BTreeSet::new();
        if wanted.iter().any(|copy| copy.blob.content.layout == Layout::ErasureCoded) {
            accepted = self.replicator.note_moved_shards().await?.accepted_drains;
        }
        let tasks = &*tracker;
        let accepted = &accepted;
        let write = |copy: FoundCopy| async move {
            let spread = self.spread(&copy, tasks.task(copy.volume), accepted);
            (copy.volume, self.write_elsewhere(session, &copy, spread).await)
        };
        let mut moves = Vec::new();
        let mut bytes = 0;
        let at_once = MOVES_AT_ONCE.min(self.replicator.config.copies_at_once);
        for (volume, written) in stream::iter(wanted).map(write).buffer_unordered(at_once).collect::<Vec<_>>().await {
            match written {
                Ok((moved, length)) => {
                    moves.push(moved);
                    bytes += length;
                }
                Err(result) => {
                    self.context.add(QUARANTINED_COPIES_UNREAD, (result == ScanResult::Unread).into());
                    tracker.found(volume, result);
                }
            }
        }
        if moves.is_empty() {
            return Ok(());
        }
        // After an unknown outcome the page is read again, and the garbage collector removes the unused copies.
        let results = self.replicator.catalog.move_locators(session.id(), moves.clone()).await?;
        for (MoveLocator { zone, to, chunk, .. }, _) in moves.into_iter().zip(results).filter(|(_, is_moved)| !is_moved) {
            self.replicator.queue_delete(zone, to, chunk);
        }
        // A rejected move normally means that the old copy is no longer referenced. But a closed session's moves are rejected
        // too, so check that the session is still open.
        if !self.replicator.catalog.heartbeat(session.id()).await? {
            return Err(PortError("the gateway's session was closed".to_owned()));
        }
        self.context.advance(BYTES_DRAINED, bytes);
        Ok(())
    }

    /// A drain waits instead of leaving a chunk's shards on fewer disks, unless an administrator has accepted that.
    fn spread(&self, copy: &FoundCopy, task: Option<VolumeTask>, accepted: &BTreeSet<String>) -> Spread {
        let zones = &self.replicator.zones;
        let server = copy.replica(self.zone).and_then(|replica| zones.disk_of(self.zone, replica));
        let (_, chunk) = Layout::of_stored(copy.ordinal);
        let disks_before = self.replicator.disks_used(&copy.blob.content, chunk, self.zone);
        let is_unaccepted_drain = task == Some(VolumeTask::Drain) && server.is_some_and(|server| !accepted.contains(&server));
        if !is_unaccepted_drain {
            return Spread::Preferred;
        }
        // Shards that share a disk already may go on sharing one, if the zone keeps as many disks as they use.
        let may_share = disks_before < DISKS_NEEDED && disks_before <= zones.disks(self.zone).len();
        if may_share { Spread::Preferred } else { Spread::Required }
    }

    /// Reads and verifies a copy (B1), and writes it to another volume. Returns the move and its stored bytes.
    async fn write_elsewhere(
        &self,
        session: &Arc<WriterSession>,
        copy: &FoundCopy,
        spread: Spread,
    ) -> Result<(MoveLocator, u64), ScanResult> {
        let zones = &self.replicator.zones;
        let zone = self.zone;
        let id = copy.blob.chunk_id(copy.ordinal);
        let stored = copy.blob.chunk(copy.ordinal).ok_or(ScanResult::Unread)?;
        let shape = copy.blob.shape(stored).map_err(|_| ScanResult::Unread)?;
        let from = copy.replica(zone).cloned().ok_or(ScanResult::Unread)?;
        self.context.throttle(shape.stored_length()).await;
        if self.context.should_stop() {
            return Err(ScanResult::Unread);
        }
        let pieces = match copy::read_shaped(zones, zone, &from, id, shape).await {
            Ok(pieces) => pieces,
            Err(CopyError::Corrupt(_)) => {
                let loss = self.replicator.loss(copy.blob.chunk_id(Layout::of_stored(copy.ordinal).1)).await;
                if loss.is_ok_and(|loss| loss.is_some_and(crate::losses::KnownLoss::is_settled)) {
                    // An accepted loss does not keep the volume in use (B15).
                    return Err(ScanResult::Good);
                }
                let report = CorruptionReport { id, zone, incarnation: from.incarnation, locator: from.locator };
                self.replicator.report_corruption_unless_moved(report).await;
                return Err(ScanResult::Corrupt);
            }
            Err(_) => return Err(ScanResult::Unread),
        };
        let used = &mut self.replicator.disks_beside(&copy.blob.content, copy.ordinal, zone);
        let to = self.replicator.write_stored((zone, session.id(), id), pieces, used, spread).await.map_err(|error| {
            self.context.record_error(format_args!("cannot move a chunk off a volume server: {error}"));
            ScanResult::Unread
        })?;
        self.replicator.read_back(zone, &to, id, shape).await.map_err(|error| {
            self.context.record_error(format_args!("cannot verify a chunk that was moved off a volume server: {error}"));
            ScanResult::Unread
        })?;
        Ok((MoveLocator { chunk: id, zone, from, to }, shape.stored_length()))
    }
}
