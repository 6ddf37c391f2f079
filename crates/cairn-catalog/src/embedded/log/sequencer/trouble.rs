//! What the sequencer does with a zone whose key-value store is damaged, or has to be opened anew (L11).
//!
//! Its log is whole, and most of its rows are. So it goes on voting until the two others do: writes must not stop for it, and damage in different
//! rows of several zones must not leave nothing to copy from.

use std::sync::Arc;
use std::time::Duration;

use cairn_types::ZoneIndex;

use super::{Ended, Machine, Sequencer, Source};
use crate::embedded::keyvalue::{KeyValue, KeyValueError};

/// After a zone could not be read from, none is let go for damage for so long: where all are damaged, they would take turns at being away.
const COPIES_REST: Duration = Duration::from_mins(5);

impl<M: Machine> Sequencer<M> {
    /// What an error in reading a zone's store means for the zone.
    pub(super) fn ended_by_reading(&self, zone: ZoneIndex, error: &KeyValueError) -> Ended {
        match Ended::by(error) {
            Ended::StateLost(words) if self.can_spare(zone) => Ended::Spared(words),
            Ended::StateLost(words) => Ended::Away(words),
            ended => ended,
        }
    }

    /// The states that would do as this source; `primary` is the one that reads come from.
    pub(super) fn states_to_copy(&self, source: &Source, primary: Option<Arc<dyn KeyValue>>) -> Vec<Arc<dyn KeyValue>> {
        let linked = self.links.iter().flatten().map(|link| link.state.clone());
        match (source, primary) {
            (Source::Newest, Some(primary)) => vec![primary],
            // Not established yet: a zone may have to be copied first, so that there are two.
            (Source::Newest, None) => linked.collect(),
            (Source::OtherThan(unreadable), _) => linked.filter(|state| !unreadable.ptr_eq(&Arc::downgrade(state))).collect(),
        }
    }

    /// Lets a zone go whose store has found by itself that it should be closed; one at a time.
    pub(super) fn look_for_trouble(&mut self) {
        let copies_rest = self.unreadable_at.is_some_and(|at| at.elapsed() < COPIES_REST);
        for zone in ZoneIndex::ALL {
            let link = self.links[zone.get()].as_ref().filter(|link| link.votes && self.can_spare(zone));
            match link.and_then(|link| link.state.trouble()) {
                Some(KeyValueError::Damaged { .. }) if copies_rest => {}
                Some(trouble) => self.unlink(zone, self.ended_by_reading(zone, &trouble)),
                None => {}
            }
        }
    }
}
