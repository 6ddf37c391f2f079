//! Decides what one attempt sends for a key, and in which order (N5, N7). No I/O: it takes the key's rows and the destination's
//! responses, and `key` performs the steps.

use std::collections::HashSet;

use cairn_store::api::StoreError;
use cairn_types::WallTime;
use cairn_types::records::{Event, ReplicationStatus};

use super::compare::Stored;
use super::history::{Kind, Row, Version, expected_current};
use crate::delivery::attempts::Turn;
use crate::delivery::worker::Work;
use crate::{RemoteError, RemoteResult};

impl Work {
    pub(super) fn has_event(&self, event: Event) -> bool {
        self.changes.iter().any(|change| change.record.event == event)
    }

    /// Whether failed versions are sent again.
    pub(super) fn retries(&self) -> bool {
        self.is_compared || self.has_event(Event::RETRY)
    }

    /// Whether the destination's versions must be read first. `since` is when this gateway took the job over.
    pub(super) fn needs_listing(&self, since: WallTime) -> bool {
        let may_be_repeated = self.turn != Turn::First || self.changes.iter().any(|change| change.record.time <= since);
        may_be_repeated || self.retries() || self.has_event(Event::Delete)
    }
}

/// What to do for one row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Add a delete marker.
    Hide,
    /// Send the version as a new replica.
    Upload,
    /// Send the version's tags and lock to its replica.
    Update,
}

/// The steps for a key's rows, oldest first.
#[derive(Debug)]
pub struct Steps {
    /// The rows before this index are newer, and have had no step.
    remaining: usize,
    /// The sequence number of the newest row that has a replica. Older delete markers are skipped, because they would hide that
    /// replica.
    newest_sent: u64,
    retries: bool,
    /// Whether the destination's current object is a delete marker of this attempt.
    is_hidden: bool,
}

impl Steps {
    /// The steps that add rows on top of the destination's versions. Returns `None` if a replica must be replaced, or if the
    /// destination may already have an unsent version. That is possible for a version that is older than `unknown_before`.
    pub fn appending(rows: &[Row], unknown_before: u64) -> Option<Self> {
        let is_altered = |version: &Version| version.has_other_data && version.status == ReplicationStatus::Pending;
        let may_be_there =
            rows.iter().any(|row| (row.is_unsent() && row.sequence < unknown_before) || row.version().is_some_and(is_altered));
        (!may_be_there).then_some(Self { remaining: rows.len(), newest_sent: 0, retries: false, is_hidden: false })
    }

    /// For all rows of a key, after they were matched with the destination's versions.
    pub fn reconciling(rows: &[Row], retries: bool) -> Self {
        let newest_sent = rows.iter().find(|row| row.replica().is_some()).map_or(0, |row| row.sequence);
        Self { remaining: rows.len(), newest_sent, retries, is_hidden: false }
    }

    /// The next step, with the index of its row.
    pub fn next(&mut self, rows: &[Row]) -> Option<(usize, Step)> {
        while let Some(index) = self.remaining.checked_sub(1) {
            self.remaining = index;
            match &rows[index].kind {
                Kind::Marker { is_covered: true } if rows[index].sequence > self.newest_sent && !self.is_hidden => {
                    self.is_hidden = true;
                    return Some((index, Step::Hide));
                }
                Kind::Covered(version) if self.is_outstanding(version) => {
                    let has_replica = version.replica.is_some() && !version.has_other_data;
                    return Some((index, if has_replica { Step::Update } else { self.upload_instead() }));
                }
                _ => {}
            }
        }
        None
    }

    fn is_outstanding(&self, version: &Version) -> bool {
        version.status == ReplicationStatus::Pending || (version.status == ReplicationStatus::Failed && self.retries)
    }

    /// Returns an upload step for a version that has no usable replica. The upload covers any delete marker of this attempt.
    pub fn upload_instead(&mut self) -> Step {
        self.is_hidden = false;
        Step::Upload
    }

    /// Whether the last row that was written is older than one that the destination had before.
    pub fn has_hidden_newer(&self, written: Option<u64>) -> bool {
        written.is_some_and(|written| written < self.newest_sent)
    }
}

/// What an upload would hide. S3 can add a version only on top.
#[derive(Debug, PartialEq, Eq)]
pub enum Hidden<'a> {
    Nothing,
    /// A version that must be sent again afterwards.
    Replicated(&'a Row),
    /// A version that the destination may have written itself.
    Received(&'a Row),
}

impl<'a> Hidden<'a> {
    /// `newer` are the rows that follow the one to upload.
    pub fn among(newer: &'a [Row]) -> Self {
        match expected_current(newer).map(|index| &newer[index]) {
            Some(row) if row.version().is_some() => Self::Replicated(row),
            Some(_) => Self::Nothing,
            None => newer.iter().find(|row| row.kind == Kind::Received).map_or(Self::Nothing, Self::Received),
        }
    }
}

/// How the destination's current object relates to the version that must be current.
#[derive(Debug, PartialEq, Eq)]
pub enum Current {
    /// It is that version's replica.
    Right,
    /// It has the version's data, but is no row's replica. An earlier attempt may have sent it, so the caller compares the
    /// metadata.
    Unclaimed,
    Other,
}

impl Current {
    /// `claimed` has the replicas of all the key's rows.
    pub fn of(found: &Stored, version: &Version, claimed: &HashSet<String>) -> Self {
        if found.is_replica_of(version) {
            Self::Right
        } else if !claimed.contains(&found.id) && found.has_data_of(version) && !version.has_other_data {
            Self::Unclaimed
        } else {
            Self::Other
        }
    }
}

/// Distinguishes the errors that reject a change from those that end the attempt (N7).
pub struct Rejections {
    turn: Turn,
    has_rejected: bool,
}

impl Rejections {
    pub fn new(turn: Turn) -> Self {
        Self { turn, has_rejected: false }
    }

    /// Returns `Ok(error)` if the error rejects the row with the sequence number `at`, and `Err(error)` if it ends the attempt.
    pub fn cause(&mut self, at: u64, error: RemoteError) -> RemoteResult<RemoteError> {
        let is_certain =
            matches!(error, RemoteError::Untransferable(_) | RemoteError::Store(StoreError::Key(_) | StoreError::Corrupt(_)));
        // A final attempt rejects the change that has kept failing, and the later ones that are refused too.
        let has_kept_failing = if self.has_rejected {
            matches!(error, RemoteError::Refused(_))
        } else {
            self.turn.rejects(at, &error) || self.turn.rejects(0, &error)
        };
        self.has_rejected |= has_kept_failing && !is_certain;
        if is_certain || has_kept_failing { Ok(error) } else { Err(error) }
    }
}
