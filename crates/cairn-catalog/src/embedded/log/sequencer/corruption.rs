//! What the sequencer does with a zone whose key-value store is corrupt or must be reopened (L11).
//!
//! The zone's log is intact, and so are most of its rows, so the zone is not unlinked until both other zones vote. Writes
//! must not stop because of the corruption, and corruption in different rows of several zones must still leave a source to copy
//! from.

use std::sync::Arc;
use std::time::Duration;

use cairn_types::ids::ZONE_COUNT;
use cairn_types::{Backoff, ZoneIndex};
use tokio::time::Instant;

use super::{CopyFrom, Ended, Machine, Sequencer};
use crate::embedded::keyvalue::{KeyValue, KeyValueError};

/// After a failed read, no zone is unlinked for corruption for this long unless another zone is intact. If all zones are corrupt,
/// they would otherwise go offline in turn.
const COPY_BACKOFF: Duration = Duration::from_mins(5);
/// The pause between two attempts to replace one zone's catalog.
const ZONE_BACKOFF: Backoff = Backoff { min: Duration::from_secs(10), max: COPY_BACKOFF };

impl<M: Machine> Sequencer<M> {
    /// Handles a failed read of the zone that serves reads. A corrupt zone stays linked, so that no client's read costs a vote.
    pub(super) fn read_failed(&mut self, zone: ZoneIndex, error: &KeyValueError) {
        if matches!(error, KeyValueError::Corrupt { .. }) {
            self.shared.copies.set_corrupt(zone, true);
            self.fail_over(zone);
        } else {
            self.unlink(zone, self.ended_by_reading(zone, error));
        }
    }

    /// Classifies an error from reading a zone's store.
    fn ended_by_reading(&self, zone: ZoneIndex, error: &KeyValueError) -> Ended {
        match Ended::by(error) {
            Ended::StateLost(message) if self.can_spare(zone) => Ended::Spared(message),
            Ended::StateLost(message) => Ended::Offline(message),
            ended => ended,
        }
    }

    /// The states that qualify as this source. `primary` is the one that serves reads.
    pub(super) fn states_to_copy(&self, source: &CopyFrom, primary: Option<Arc<dyn KeyValue>>) -> Vec<Arc<dyn KeyValue>> {
        let linked = self.links.iter().flatten().map(|link| link.state.clone());
        match (source, primary) {
            (CopyFrom::Newest, Some(primary)) => vec![primary],
            // During startup a zone may have to be copied before there is a quorum.
            (CopyFrom::Newest, None) => linked.collect(),
            (CopyFrom::OtherThan(unreadable), _) => linked.filter(|state| !unreadable.ptr_eq(&Arc::downgrade(state))).collect(),
        }
    }

    /// Unlinks a zone whose store is corrupt or must be reopened, one zone at a time.
    pub(super) fn check_stores(&mut self) {
        // Honour a request to retry only while all zones vote, so that no copy is running. A running copy may predate the
        // request, and its failure would start the backoff again.
        if self.voters() == ZONE_COUNT && self.shared.copies.take_retry() {
            self.unreadable_at = None;
            self.last_copies = [None; ZONE_COUNT];
        }
        for zone in ZoneIndex::ALL {
            if self.links[zone.get()].as_ref().is_some_and(|link| link.state.is_corrupt()) {
                self.shared.copies.set_corrupt(zone, true);
            } else if !self.shared.copies.is_corrupt(zone) {
                self.last_copies[zone.get()] = None;
            }
        }
        for zone in ZoneIndex::ALL {
            let Some(trouble) = self.trouble(zone) else { continue };
            if matches!(trouble, KeyValueError::Corrupt { .. }) {
                if !self.may_copy(zone) {
                    continue;
                }
                let pause = match self.last_copies[zone.get()] {
                    Some((_, last_pause)) => ZONE_BACKOFF.after(last_pause),
                    None => ZONE_BACKOFF.min,
                };
                self.last_copies[zone.get()] = Some((Instant::now(), pause));
            }
            self.unlink(zone, self.ended_by_reading(zone, &trouble));
        }
    }

    /// Why the zone's store should be closed, if the other two zones vote.
    fn trouble(&self, zone: ZoneIndex) -> Option<KeyValueError> {
        let link = self.links[zone.get()].as_ref()?;
        if !link.votes || !self.can_spare(zone) {
            return None;
        }
        let state = &link.state;
        // A store that knows of its corruption decides whether to report it: it does so only if its disk has space for a copy.
        // This function reports the corruption for a store that does not know of it.
        let is_unaware = self.shared.copies.is_corrupt(zone) && !state.is_corrupt();
        match state.trouble() {
            None if is_unaware => {
                Some(KeyValueError::Corrupt { file: "the checkpoint".into(), detail: "a read of it has failed".to_owned() })
            }
            trouble => trouble,
        }
    }

    fn may_copy(&self, zone: ZoneIndex) -> bool {
        let has_intact_source = ZoneIndex::ALL.into_iter().any(|other| other != zone && !self.shared.copies.is_corrupt(other));
        let is_backing_off = self.last_copies[zone.get()].is_some_and(|(at, pause)| at.elapsed() < pause);
        if is_backing_off {
            return false;
        }
        has_intact_source || self.unreadable_at.is_none_or(|at| at.elapsed() >= COPY_BACKOFF)
    }
}
