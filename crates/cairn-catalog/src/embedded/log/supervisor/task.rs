//! The states of a supervised zone, the supervisor's tasks, and the ways in which a task fails.

use std::io;
use std::sync::Arc;

use cairn_disk::zone_directory::{Keep, ZoneDirectory};
use cairn_types::Incarnation;

use crate::embedded::log::zone_log::{OpenError, ZoneLog};

/// The state of a zone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ZonePhase {
    /// Being opened.
    Opening,
    /// Reading what it missed from the other zones' logs.
    CatchingUp {
        /// The last batch that it has.
        at: u64,
        /// The last batch of the log.
        of: u64,
    },
    /// Its catalog is being copied from another zone.
    Rebuilding {
        /// The cause of the rebuild.
        reason: String,
        /// Rows copied so far.
        rows: u64,
    },
    /// Takes part in every commit.
    Voting,
    /// Offline. The supervisor keeps retrying.
    Offline(String),
    /// The directory must not be modified (L9).
    Refused(String),
}

/// The next action of a supervisor. Startup decides the first one.
pub(in crate::embedded::log) enum Task {
    Join(Arc<ZoneDirectory>, ZoneLog),
    /// The zone lost its data and needs a new incarnation. The fields are the reason, the new incarnation if the old one is
    /// already retired, and what to keep of the zone's contents.
    NewIncarnation(String, Option<Incarnation>, Keep),
    /// The zone keeps its incarnation and gets a new catalog. It cannot vote until then.
    NewCatalog(String),
    /// The zone keeps its incarnation and its vote, and gets a newer catalog: its rows are corrupt, or the batches that it missed
    /// have been trimmed.
    Refresh(String, Old),
    Reprobe(ZonePhase),
}

/// The condition of the zone's existing catalog.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::embedded::log) enum Old {
    /// Unusable. The zone cannot vote until it has a new one.
    Voteless,
    /// Its log counts at startup, but the zone cannot join with it.
    Useless,
    /// The zone was unlinked only because it was not needed, and can rejoin with it.
    Usable,
}

/// Why a zone could not be joined.
pub(super) enum Failure {
    Retry(String),
    /// Its log or its checkpoint cannot be used.
    NewCatalog(String),
    /// Its log is intact, but its checkpoint is unusable.
    StateLost(String),
    /// The other zones have trimmed the batches that it lacks.
    TooFarBehind,
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::Retry(error.to_string())
    }
}

impl From<OpenError> for Failure {
    fn from(error: OpenError) -> Self {
        match error {
            OpenError::Io(error) => error.into(),
            other => Self::NewCatalog(other.to_string()),
        }
    }
}

pub(super) const NO_LOG_TO_COMPARE: &str = "no other zone's log is available for comparison";

pub(super) fn gone<E>(_: E) -> Failure {
    Failure::Retry("the service is stopping".to_owned())
}
