//! Probes a zone with a tripped circuit breaker when no client writes.
//!
//! Only a successful write closes the breaker. A gateway with two tripped breakers is not ready, so its load balancer sends it no
//! requests and no write would ever arrive. The gateway therefore writes a probe chunk and deletes it again. The probe is a few
//! bytes, or as large as the write that the zone had no space for. After a crash it is ordinary garbage of its session (S2).
//!
//! Likewise, only a successful read closes the breaker for reads. While no client reads, the gateway reads a probe back.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_jobs::{Job, Registration, Round};
use cairn_types::records::Replica;
use cairn_types::{ChunkId, ZoneIndex};

use crate::replicator::Replicator;
use crate::zones::circuit_breaker::Admission;

/// The minimum size of a probe. It is not a valid frame.
const PROBE_BYTES_MIN: usize = 32;
/// How often a zone's circuit breaker is checked.
const INTERVAL: Duration = Duration::from_secs(1);

/// Clients probe the reads first. The job does so only when their probe is overdue by this long.
const READ_PROBE_DELAY: Duration = Duration::from_secs(10);

/// The job that probes the zones.
pub fn job(replicator: &Arc<Replicator>) -> Registration {
    let replicator = Arc::clone(replicator);
    Registration::per_zone("write-probe", INTERVAL, move |_, zone| Probe(Arc::clone(&replicator), zone)).cancellable()
}

struct Probe(Arc<Replicator>, ZoneIndex);

impl Job for Probe {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            self.0.probe(self.1).await;
            Ok(false)
        })
    }
}

impl Replicator {
    /// Writes a probe to the zone if its circuit breaker has tripped and a probe is due.
    pub async fn probe(&self, zone: ZoneIndex) {
        let Some(session) = self.session().filter(|session| session.is_open()) else { return };
        let bytes = self.zones.refused_bytes(zone).max(PROBE_BYTES_MIN);
        let (writes_pass, probes_reads) =
            (self.zones.health(zone).writes_pass, self.zones.is_read_probe_overdue(zone, READ_PROBE_DELAY));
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
