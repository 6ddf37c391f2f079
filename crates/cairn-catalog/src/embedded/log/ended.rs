//! Why a zone's link to the sequencer ended, which tells its supervisor how to recover it.

use cairn_types::Incarnation;

use crate::embedded::keyvalue::KeyValueError;

/// Why a zone was unlinked.
pub(super) enum Ended {
    /// Its log or its disk failed.
    Offline(String),
    /// Its key-value store cannot apply committed batches and must be replaced by a copy.
    StateLost(String),
    /// Some of its rows are unreadable, and the quorum can spare it because the other two zones vote. It gets a new copy of the
    /// catalog, unless its vote is needed first.
    Spared(String),
    /// Its incarnation was retired. This is the next one, which has no data yet.
    Retired(Incarnation),
}

impl Ended {
    /// Classifies an error of a zone's key-value store.
    pub(super) fn by(error: &KeyValueError) -> Self {
        let message = format!("its key-value store failed: {error}");
        match error {
            KeyValueError::Io { .. } | KeyValueError::InUse { .. } | KeyValueError::Stalled { .. } => Self::Offline(message),
            KeyValueError::FreeSpaceChanged => Self::Offline(format!("its key-value store is being reopened: {error}")),
            // A committed batch that cannot be applied would be missing permanently.
            KeyValueError::Corrupt { .. } | KeyValueError::OutOfOrder { .. } | KeyValueError::TooLong { .. } => {
                Self::StateLost(message)
            }
        }
    }
}
