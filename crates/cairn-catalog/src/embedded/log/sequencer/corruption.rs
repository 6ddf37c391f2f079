//! What the sequencer does with a zone whose key-value store is corrupt or must be reopened (L11).
//!
//! The zone's log is intact, and so are most of its rows, so it keeps voting until both other zones vote. Writes must not stop
//! because of it, and corruption in different rows of several zones must still leave a source to copy from.

use std::sync::Arc;
use std::time::Duration;

use cairn_types::ZoneIndex;

use super::{CopyFrom, Ended, Machine, Sequencer};
use crate::embedded::keyvalue::{KeyValue, KeyValueError};

/// After a failed read, no zone is unlinked for corruption for this long. If all zones are corrupt, they would otherwise go
/// offline in turn.
const COPY_BACKOFF: Duration = Duration::from_mins(5);

impl<M: Machine> Sequencer<M> {
    /// Classifies an error from reading a zone's store.
    pub(super) fn ended_by_reading(&self, zone: ZoneIndex, error: &KeyValueError) -> Ended {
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

    /// Unlinks a zone whose store reports that it should be closed, one zone at a time.
    pub(super) fn check_stores(&mut self) {
        let is_backing_off = self.unreadable_at.is_some_and(|at| at.elapsed() < COPY_BACKOFF);
        for zone in ZoneIndex::ALL {
            let link = self.links[zone.get()].as_ref().filter(|link| link.votes && self.can_spare(zone));
            match link.and_then(|link| link.state.trouble()) {
                Some(KeyValueError::Corrupt { .. }) if is_backing_off => {}
                Some(trouble) => self.unlink(zone, self.ended_by_reading(zone, &trouble)),
                None => {}
            }
        }
    }
}
