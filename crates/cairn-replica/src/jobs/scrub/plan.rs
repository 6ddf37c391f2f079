//! The state of the scrub that all gateways share, and the rate that keeps its period (ADR 41). No I/O.

use std::time::Duration;

use cairn_catalog::notes::{Note, SCRUB};
use cairn_types::ids::ZONE_COUNT;
use cairn_types::{BlobId, CatalogTime, SessionId, ZoneIndex};
use serde::{Deserialize, Serialize};

use super::ScrubConfig;
use super::skipped::BlobRange;
use crate::catalog_port::ZoneSet;

pub(super) const PLAN_NOTE: Note<ScrubPlan> = SCRUB.json();
/// The lowest rate that is derived from the period, in bytes per second. It applies to a small store.
pub const RATE_MIN: u64 = 16 << 20;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ScrubPlan {
    pub scan: Option<ScrubScan>,
    /// When the last scan ended, in catalog time.
    pub finished_ms: Option<u64>,
    /// How long it took.
    pub duration: Duration,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ScrubScan {
    started_ms: u64,
    /// The newest session when the scan started. Blobs of later sessions are left to the next scan, because clients may write
    /// faster than the scrub reads.
    pub last_session: SessionId,
    cursors: [ClaimCursor; ZONE_COUNT],
    /// The ranges behind the cursors that are not scrubbed yet.
    pub claims: Vec<Claim>,
    /// The stored bytes of all zones when the scan started, and those of the claims so far.
    bytes: (u64, u64),
}

/// How far a zone's copies have been claimed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum ClaimCursor {
    After(Option<BlobId>),
    End,
}

/// The copies that one gateway is scrubbing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Claim {
    /// The gateway's session. Once it is closed, another gateway takes the claim.
    pub session: SessionId,
    zones: u8,
    pub range: BlobRange,
}

impl Claim {
    pub fn zones(&self) -> ZoneSet {
        ZoneSet::from_bits(self.zones).unwrap_or(ZoneSet::ALL)
    }
}

impl ScrubScan {
    pub fn new(now: CatalogTime, last_session: SessionId, stored_bytes: u64) -> Self {
        Self {
            started_ms: now.0,
            last_session,
            cursors: [ClaimCursor::After(None); ZONE_COUNT],
            claims: Vec::new(),
            bytes: (stored_bytes, 0),
        }
    }

    /// Those of the zones whose cursors are furthest behind, and that position. `None` if all their copies are claimed.
    pub fn next(&self, among: ZoneSet) -> Option<(ZoneSet, Option<BlobId>)> {
        let cursor = among.iter().map(|zone| self.cursors[zone.get()]).min()?;
        let ClaimCursor::After(after) = cursor else { return None };
        Some((among.iter().filter(|zone| self.cursors[zone.get()] == cursor).collect(), after))
    }

    /// Claims the result of [`ScrubScan::next`] up to `last`. Without such a blob, it only moves the cursors.
    pub fn claim(
        &mut self,
        session: SessionId,
        zones: ZoneSet,
        after: Option<BlobId>,
        last: Option<BlobId>,
        is_end: bool,
        bytes: u64,
    ) -> Option<Claim> {
        for zone in zones.iter() {
            self.cursors[zone.get()] = if is_end { ClaimCursor::End } else { ClaimCursor::After(last.or(after)) };
        }
        let (_, claimed_bytes) = &mut self.bytes;
        *claimed_bytes += bytes;
        let last = last?;
        let claim = Claim { session, zones: zones.bits(), range: BlobRange { after, last } };
        self.claims.push(claim);
        Some(claim)
    }

    /// How long the whole scan takes at its pace so far.
    fn projected_seconds(&self, now: CatalogTime) -> u64 {
        let (total, claimed) = self.bytes;
        let claimed = u128::from(claimed).max(1);
        let total = u128::from(total).max(claimed);
        u64::try_from(u128::from(self.elapsed(now).as_secs()) * total / claimed).unwrap_or(u64::MAX)
    }

    fn elapsed(&self, now: CatalogTime) -> Duration {
        now.since(CatalogTime(self.started_ms))
    }
}

impl ScrubPlan {
    /// Ends the scan if all its copies are scrubbed, and returns whether it did.
    pub fn finish(&mut self, now: CatalogTime) -> bool {
        let is_done = |scan: &mut ScrubScan| scan.claims.is_empty() && scan.next(ZoneIndex::ALL.into_iter().collect()).is_none();
        let Some(scan) = self.scan.take_if(is_done) else { return false };
        self.finished_ms = Some(now.0);
        self.duration = scan.elapsed(now);
        true
    }

    /// The time until the next scan is due.
    pub fn delay(&self, now: CatalogTime, pause: Duration) -> Duration {
        self.finished_ms.map_or(Duration::ZERO, |finished| pause.saturating_sub(now.since(CatalogTime(finished))))
    }

    /// The expected time from the start of one scan to the start of the next.
    pub fn estimate(&self, now: CatalogTime, config: &ScrubConfig, stored_bytes: u64) -> Duration {
        // The first minutes of a scan say little about its pace.
        let running = self.scan.as_ref().filter(|scan| scan.elapsed(now) >= config.period / 20);
        let observed = match running {
            Some(scan) => scan.projected_seconds(now),
            None => self.duration.as_secs(),
        };
        Duration::from_secs(observed.max(stored_bytes / config.rate(stored_bytes))).saturating_add(config.pause)
    }
}

impl ScrubConfig {
    /// The bytes per second for all gateways together. A derived rate leaves a fifth of the scan's time for outages and growth.
    pub(super) fn rate(&self, stored_bytes: u64) -> u64 {
        let seconds = self.period.saturating_sub(self.pause).max(self.period / 2).as_secs() * 4 / 5;
        self.bytes_per_second.unwrap_or((stored_bytes / seconds.max(1)).max(RATE_MIN)).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_note_is_stable() {
        let text = concat!(
            r#"{"scan":{"started_ms":1,"last_session":3,"cursors":[{"After":null},{"After":{"session":3,"counter":4}},"#,
            r#""End"],"claims":[{"session":3,"zones":5,"range":{"after":null,"last":{"session":3,"counter":4}}}],"#,
            r#""bytes":[9,8]},"finished_ms":7,"duration":{"secs":2,"nanos":5}}"#
        );
        cairn_testkit::notes::assert_stable(|| PLAN_NOTE, "scrub-2", text).await;
    }
}
