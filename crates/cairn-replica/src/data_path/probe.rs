//! Probes a zone with a tripped circuit breaker when no client writes.
//!
//! Only a successful write closes the breaker. A gateway with two tripped breakers is not ready, so its load balancer sends it no
//! requests and no write would ever arrive. The gateway therefore writes a probe chunk and deletes it again. The probe is a few
//! bytes, or as large as the write that the zone had no space for. After a crash it is ordinary garbage of its session (S2).
//!
//! Likewise, only a successful read closes the breaker for reads. While no client reads, the gateway reads a probe back.
//!
//! An avoided disk gets no client requests either, so the gateway tests it in the same way (ADR 91).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_jobs::{Job, Registration, Round};
use cairn_types::frame::Span;
use cairn_types::records::Replica;
use cairn_types::{ChunkId, ZoneIndex};
use cairn_zone::disk_health::{DiskTest, Operation};
use futures::future::join_all;

use crate::replicator::Replicator;
use crate::zones::circuit_breaker::Admission;

/// The minimum size of a probe. It is not a valid frame.
const PROBE_BYTES_MIN: usize = 32;
/// How often a zone's circuit breaker is checked.
const INTERVAL: Duration = Duration::from_secs(1);

/// A client's read normally probes the circuit breaker for reads. The job does so only when that probe is overdue by this long.
const READ_PROBE_DELAY: Duration = Duration::from_secs(10);

/// The job that probes the zones.
pub fn job(replicator: &Arc<Replicator>) -> Registration {
    let replicator = Arc::clone(replicator);
    let create = move |_, zone| Probe { replicator: Arc::clone(&replicator), zone, slow_disks: BTreeSet::new() };
    Registration::per_zone("write-probe", INTERVAL, create).cancellable()
}

struct Probe {
    replicator: Arc<Replicator>,
    zone: ZoneIndex,
    /// The disks that have been logged as slow.
    slow_disks: BTreeSet<String>,
}

impl Probe {
    fn log_slow_disks(&mut self) {
        let zone = self.replicator.zones.name(self.zone);
        let mut current = BTreeSet::new();
        for slow in self.replicator.zones.slow_disks(self.zone) {
            if current.insert(slow.disk.clone()) && !self.slow_disks.contains(&slow.disk) {
                let disk = slow.disk;
                tracing::warn!(zone, disk, operation = ?slow.operation, took = ?slow.time, usual = ?slow.usual, "a disk is slow");
            }
        }
        for disk in self.slow_disks.difference(&current) {
            tracing::info!(zone, disk, "a disk no longer counts as slow");
        }
        self.slow_disks = current;
    }
}

impl Job for Probe {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            self.log_slow_disks();
            self.replicator.start_disk_test(self.zone);
            self.replicator.probe(self.zone).await;
            Ok(false)
        })
    }
}

impl Replicator {
    /// Whether a client should read another copy first, because this one's disk is slow. Occasionally it reads the span from that
    /// disk in the background.
    pub(super) fn avoids_copy(&self, zone: ZoneIndex, replica: &Replica, id: ChunkId, span: &Span) -> bool {
        let is_avoided = self.zones.is_on_slow_disk(zone, replica);
        if is_avoided && self.zones.claim_trial_read(zone, replica) {
            let zones = Arc::clone(&self.zones);
            let replica = replica.clone();
            let span = span.clone();
            self.tasks.spawn(async move { drop(zones.read(zone, &replica, id, span.stored.start, span.stored_length()).await) });
        }
        is_avoided
    }

    /// Starts a test that is due. It has its own task, because a hung disk must not delay the probes of its zone.
    fn start_disk_test(self: &Arc<Self>, zone: ZoneIndex) {
        let Some(test) = self.zones.disk_health(zone).and_then(|health| health.claim_test()) else { return };
        let peer = self.zones.disks(zone).into_iter().find(|disk| test.needs_peer && *disk != test.disk);
        let replicator = Arc::clone(self);
        self.tasks.spawn(async move {
            let mut tests = vec![replicator.test_disk(zone, &test.disk, &test)];
            tests.extend(peer.as_ref().map(|peer| replicator.test_disk(zone, peer, &test)));
            join_all(tests).await;
        });
    }

    /// Writes a probe to one disk, reads it back if the test is for reads, and deletes it. The results are ignored, because only
    /// the latencies matter. The zone records those as for any other request.
    async fn test_disk(&self, zone: ZoneIndex, disk: &str, test: &DiskTest) {
        let Some(session) = self.session().filter(|session| session.is_open()) else { return };
        let id = ChunkId { blob: session.next_blob(), ordinal: 0 };
        let bytes = test.bytes.min(self.zones.chunk_bytes_wanted()).max(PROBE_BYTES_MIN);
        let Ok(placed) = self.zones.write_on(zone, disk, session.id(), id, vec![Bytes::from(vec![0; bytes])]).await else {
            return;
        };
        let replica = Replica { incarnation: placed.incarnation, locator: placed.locator };
        if test.operation == Operation::Read {
            let _ = self.zones.read(zone, &replica, id, 0, bytes).await;
        }
        let _ = self.zones.delete(zone, &[(replica.locator, id)]).await;
    }

    /// Writes a probe to the zone if its circuit breaker has tripped and a probe is due.
    pub async fn probe(&self, zone: ZoneIndex) {
        let Some(session) = self.session().filter(|session| session.is_open()) else { return };
        let bytes = self.zones.refused_bytes(zone).max(PROBE_BYTES_MIN);
        let writes_pass = self.zones.health(zone).writes_pass;
        let probes_reads = self.zones.is_read_probe_overdue(zone, READ_PROBE_DELAY);
        let is_due = if writes_pass { probes_reads } else { self.zones.admit_write(zone, bytes) == Admission::Probe };
        if !is_due {
            return;
        }
        let id = ChunkId { blob: session.next_blob(), ordinal: 0 };
        if let Ok(placed) = self.zones.write(zone, session.id(), id, vec![Bytes::from(vec![0; bytes])]).await {
            if probes_reads && self.zones.admit_read(zone) == Admission::Probe {
                let replica = Replica { incarnation: placed.incarnation, locator: placed.locator.clone() };
                let _ = self.zones.read(zone, &replica, id, 0, PROBE_BYTES_MIN).await;
            }
            let _ = self.zones.delete(zone, &[(placed.locator, id)]).await;
        }
    }
}
