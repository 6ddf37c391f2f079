//! What the sequencer does with a zone whose key-value store is damaged, or has to be opened anew (L11).
//!
//! Its log is whole, and most of its rows are. So it goes on voting until the two others do: writes must not stop for it, and damage in different
//! rows of several zones must not leave nothing to copy from.

use cairn_types::ZoneIndex;

use super::{Ended, Machine, Sequencer};
use crate::embedded::keyvalue::KeyValueError;

impl<M: Machine> Sequencer<M> {
    /// What an error in reading a zone's store means for the zone.
    pub(super) fn ended_by_reading(&self, zone: ZoneIndex, error: &KeyValueError) -> Ended {
        match Ended::by(error) {
            Ended::StateLost(words) if !self.can_spare(zone) => Ended::Away(words),
            ended => ended,
        }
    }

    /// Lets a zone go whose store has found by itself that it should be closed; one at a time.
    pub(super) fn look_for_trouble(&mut self) {
        for zone in ZoneIndex::ALL {
            let link = self.links[zone.get()].as_ref().filter(|link| link.votes && self.can_spare(zone));
            if let Some(trouble) = link.and_then(|link| link.state.trouble()) {
                self.unlink(zone, Ended::by(&trouble));
            }
        }
    }
}
