//! What the sequencer does without a quorum. Nothing can be committed, so callers promptly get an error that explains why.
//!
//! A batch in flight stays in flight, because one zone may already have it. It commits when a second zone returns. Queued
//! commands are rejected and leave no trace.
//!
//! An incarnation is retired only while the two *other* zones vote. Two of the three directories may be moved away briefly
//! without losing anything. If a batch in the third zone recorded both as lost, no later startup would find two voters, even with
//! all three zones intact.

use std::collections::VecDeque;

use cairn_types::ids::ZONE_COUNT;
use cairn_types::{Incarnation, ZoneIndex};
use tokio::time::Instant;

use super::{Machine, Retirement, Sequencer, Unavailable};

impl<M: Machine> Sequencer<M> {
    pub(super) fn voters(&self) -> usize {
        self.links.iter().flatten().filter(|link| link.votes).count()
    }

    /// Records whether there is a quorum. Call it whenever that may have changed.
    pub(super) fn update_quorum(&mut self) {
        if self.voters() == ZONE_COUNT {
            self.shared.is_in_place.send_if_modified(|is_in_place| !std::mem::replace(is_in_place, true));
        }
        if self.voters() >= 2 {
            self.without_quorum_since = None;
        } else {
            self.without_quorum_since.get_or_insert_with(Instant::now);
        }
    }

    /// The reason why commands are being rejected, if they are.
    pub(super) fn without_quorum(&self) -> Option<String> {
        if let Some(cause) = self.shared.copies.read_only_outage() {
            return Some(cause.to_owned());
        }
        let is_long = self.without_quorum_since.is_some_and(|since| since.elapsed() >= self.settings.quorum_wait);
        if !is_long || !self.established {
            return None;
        }
        let count = match self.voters() {
            0 => "none",
            1 => "one",
            _ => "two",
        };
        Some(format!("{count} of the three zones can be written, and two are needed"))
    }

    /// Rejects the queued commands.
    pub(super) fn refuse_without_quorum(&mut self) {
        let Some(message) = self.without_quorum() else { return };
        for (_, reply) in self.waiting.drain(..) {
            let _ = reply.send(Err(Unavailable::Refused(message.clone())));
        }
        // A read-only disk needs an administrator, so the callers of the batch in flight do not wait for it.
        if self.shared.copies.read_only_outage().is_some()
            && let Some(in_flight) = self.in_flight.as_mut().filter(|in_flight| !in_flight.committed)
        {
            for release in in_flight.releases.drain(..) {
                release(Err(Unavailable::Unknown(message.clone())));
            }
        }
    }

    /// Whether the two other zones vote.
    pub(super) fn can_spare(&self, zone: ZoneIndex) -> bool {
        ZoneIndex::ALL.iter().all(|other| *other == zone || self.links[other.get()].as_ref().is_some_and(|link| link.votes))
    }

    /// Whether this is the zone's current incarnation and the other two zones do not both vote.
    fn is_premature(&self, zone: ZoneIndex, incarnation: Incarnation) -> bool {
        self.marks[zone.get()].incarnation == incarnation.0 && !self.can_spare(zone)
    }

    /// Rejects premature retirements. Their callers probe the zone again, and may find that it has returned.
    pub(super) fn refuse_retirements(&mut self) {
        let (premature, kept): (VecDeque<Retirement>, VecDeque<Retirement>) = std::mem::take(&mut self.retirements)
            .into_iter()
            .partition(|(zone, incarnation, _)| self.is_premature(*zone, *incarnation));
        self.retirements = kept;
        for (_, _, reply) in premature {
            let _ = reply.send(Err(Unavailable::Refused("a zone can be rebuilt only while the other two vote".to_owned())));
        }
    }

    /// The retirements for the next batch. They concern one zone at most, so that the retirements of other zones are
    /// validated after that zone has lost its vote.
    pub(super) fn next_retirements(&mut self) -> Vec<Retirement> {
        let Some(first) = self.retirements.front().map(|(zone, ..)| *zone) else { return Vec::new() };
        let (next, later): (VecDeque<Retirement>, VecDeque<Retirement>) =
            std::mem::take(&mut self.retirements).into_iter().partition(|(zone, ..)| *zone == first);
        self.retirements = later;
        next.into()
    }
}
