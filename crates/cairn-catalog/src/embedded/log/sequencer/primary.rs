//! Chooses the *primary*, which is the zone whose store serves reads and evaluates commands, and fails over to another zone.

use std::cmp::Reverse;
use std::sync::Arc;

use cairn_types::ZoneIndex;
use tokio::time::Instant;

use super::{Link, Machine, Primary, Sequencer};
use crate::embedded::keyvalue::KeyValue;

impl<M: Machine> Sequencer<M> {
    pub(super) fn choose_primary(&mut self) {
        if !self.established || self.primary != Primary::None {
            return;
        }
        // Prefer a zone that has not hung (`None` ranks highest), or that hung longest ago. Then prefer the longest durable log,
        // because only durable batches can be applied.
        let rank = |link: &Link| (Reverse(link.failed_over_at), link.durable, Reverse(link.number));
        let linked = ZoneIndex::ALL.into_iter().filter_map(|zone| Some((zone, self.links[zone.get()].as_ref()?)));
        let voting = linked.filter(|(_, link)| link.votes);
        let Some((zone, _)) = voting.max_by_key(|(zone, link)| (rank(link), Reverse(zone.get()))) else { return };
        self.request_takeover(zone, Instant::now());
    }

    fn request_takeover(&mut self, zone: ZoneIndex, since: Instant) {
        if let Some(link) = &self.links[zone.get()] {
            self.last_request += 1;
            self.primary = Primary::TakingOver(zone, self.last_request, since);
            link.applier.take_over(self.committed.index, self.last_request);
        }
    }

    pub(super) fn taken_over(&mut self, zone: ZoneIndex, request: u64, applied: u64) {
        let Primary::TakingOver(expected, requested, since) = self.primary else { return };
        if expected != zone || requested != request {
            return;
        }
        if applied < self.committed.index {
            // A batch was committed meanwhile.
            return self.request_takeover(zone, since);
        }
        let Some(link) = &self.links[zone.get()] else { return };
        self.primary = Primary::Ready(zone);
        self.shared.copies.set_last_reader(&link.state);
        *self.shared.reader.write() = Some(link.state.clone());
        if self.in_flight.as_ref().is_some_and(|in_flight| in_flight.committed) {
            self.finish();
        }
    }

    /// Fails reads and evaluation over from an unresponsive or corrupt zone, which stays linked.
    pub(super) fn fail_over(&mut self, zone: ZoneIndex) {
        let Some(link) = self.links[zone.get()].as_mut() else { return };
        tracing::warn!(%zone, "the zone's catalog is slow or unreadable; moving catalog reads to another zone");
        link.failed_over_at = Some(Instant::now());
        link.applier.follow();
        self.primary = Primary::None;
        *self.shared.reader.write() = None;
        self.choose_primary();
    }

    /// Fails over after a hung read or a failed copy of this state. A zone that is the only voter stays, because it may recover.
    pub(super) fn read_elsewhere(&mut self, state: &Arc<dyn KeyValue>) {
        self.unreadable_at = Some(Instant::now());
        let Primary::Ready(zone) = self.primary else { return };
        let serves_reads = self.links[zone.get()].as_ref().is_some_and(|link| Arc::ptr_eq(&link.state, state));
        if serves_reads && self.other_voters(zone).next().is_some() {
            self.fail_over(zone);
        }
    }

    /// Fails over from a primary that is slow to catch up or whose log does not respond, if another voting zone is responsive.
    pub(super) fn fail_over_if_slow(&mut self, now: Instant) {
        let failover_after = self.settings.failover_after;
        let is_late = |link: &Link| link.waiting_since.is_some_and(|since| now.duration_since(since) >= failover_after);
        if let Primary::TakingOver(zone, _, since) = &mut self.primary
            && let Some(link) = self.links[zone.get()].as_mut()
        {
            let progress_before = link.seen_progress;
            link.seen_progress = link.applier.progress();
            if link.applier.progress() != progress_before {
                // It has a large backlog but is making progress.
                *since = now;
            }
        }
        let (zone, slow) = match self.primary {
            Primary::None => return,
            Primary::TakingOver(zone, _, since) => (zone, now.duration_since(since) >= failover_after),
            Primary::Ready(zone) => (zone, self.links[zone.get()].as_ref().is_some_and(is_late)),
        };
        if slow && self.other_voters(zone).any(|link| !is_late(link)) {
            self.fail_over(zone);
        }
    }

    /// The links of the voting zones other than `zone`.
    fn other_voters(&self, zone: ZoneIndex) -> impl Iterator<Item = &Link> {
        let others = ZoneIndex::ALL.into_iter().filter(move |other| *other != zone);
        others.filter_map(move |other| self.links[other.get()].as_ref()).filter(|link| link.votes)
    }
}
