//! A summary of one zone's log that is enough to compare its history with another zone's (L12).

use bytes::Bytes;

use super::batch::{Batch, Position};
use super::writes;
use crate::embedded::keyvalue::Write;

/// A write by a client or an administrator, as opposed to the housekeeping that every running store does.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Change {
    /// When it happened, in milliseconds since 1970.
    pub time_ms: u64,
    /// The key of the object that it created. If there is none, `time_ms` is catalog time, which may be too early (T1).
    pub object: Option<Bytes>,
}

/// Finds the change in the writes of a batch with this catalog time, if there is one.
pub type FindChange = fn(&[Write], u64) -> Option<Change>;

/// Counts every write as a change.
pub fn any_write(writes: &[Write], time_ms: u64) -> Option<Change> {
    (!writes.is_empty()).then_some(Change { time_ms, object: None })
}

/// Whether a history includes a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Includes {
    /// It has that batch, and therefore all earlier ones (L1).
    Yes,
    /// It has another batch at that index, or it ends earlier.
    No,
    /// That part of the log has been trimmed.
    Unknown,
}

impl Includes {
    pub(super) fn known(is_included: bool) -> Self {
        if is_included { Self::Yes } else { Self::No }
    }

    /// The result for a batch whose index precedes `base`, the start of a log. Epochs never decrease within one history, so a
    /// batch with a later epoch than `base` belongs to another history.
    pub(super) fn before(base: Position, batch: Position) -> Self {
        if batch.epoch > base.epoch { Self::No } else { Self::Unknown }
    }
}

/// The summary of a log, or of one of its files.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Outline {
    base: Position,
    last: Position,
    /// The lower half of the checksum of each batch after `base`.
    checksums: Vec<u64>,
    committed: Option<Position>,
    changed: Option<(Position, Change)>,
}

impl Outline {
    /// The outline of an empty log that starts after `base`.
    pub fn new(base: Position) -> Self {
        Self { base, last: base, ..Self::default() }
    }

    /// Adds the next batch.
    pub fn push(&mut self, batch: &Batch, find_change: FindChange) {
        // One batch is in flight at a time, so a process appends the next one only after it has committed this one. Only the
        // first batch of an epoch can follow an uncommitted batch.
        if batch.position.epoch == self.last.epoch {
            self.committed = Some(self.last);
        }
        let change = match writes::decode(batch.payload()) {
            Ok(writes) => find_change(&writes, batch.time_ms),
            Err(_) => Some(Change { time_ms: batch.time_ms, object: None }),
        };
        if let Some(change) = change {
            self.changed = Some((batch.position, change));
        }
        self.checksums.push(batch.position.checksum as u64);
        self.last = batch.position;
    }

    /// Appends the outline of the next file.
    #[must_use]
    pub fn followed_by(mut self, next: Self) -> Self {
        self.checksums.extend(next.checksums);
        let committed = next.committed.or(self.committed);
        let changed = next.changed.or(self.changed);
        Self { base: self.base, last: next.last, checksums: self.checksums, committed, changed }
    }

    /// The last batch that this log alone proves to be committed. Only committed batches are trimmed (L4).
    pub fn committed(&self) -> Position {
        self.committed.unwrap_or(self.base)
    }

    /// The last batch that holds a change, or that may hold one because it has been trimmed.
    pub fn changed(&self) -> Position {
        self.changed.as_ref().map_or(self.base, |(position, _)| *position)
    }

    /// The last change, unless it has been trimmed.
    pub fn last_change(&self) -> Option<&Change> {
        self.changed.as_ref().map(|(_, change)| change)
    }

    /// Whether this log's history includes a batch of another log.
    pub fn includes(&self, batch: Position) -> Includes {
        // Index 0 is the position before the first batch, which all histories share.
        if batch.index == 0 {
            return Includes::Yes;
        }
        match batch.index.checked_sub(self.base.index) {
            None => Includes::before(self.base, batch),
            Some(0) => Includes::known(batch.checksum == self.base.checksum),
            Some(after) => Includes::known(self.checksums.get(after as usize - 1) == Some(&(batch.checksum as u64))),
        }
    }
}
