//! Decides whether a standby's data may be discarded, and how the standby returns (P13, ADR 80).
//!
//! No I/O and no dependencies, so that the model of the failover can call these functions. A timeline's *row* is what its first
//! heartbeat inserts. Every acknowledged commit follows that row, and two timelines with one number have different rows.

/// For how many seconds a diverged standby must make no progress before it is rewound. By then, every lease on an earlier
/// primary has ended.
pub const REWIND_AFTER_S: u64 = 5;
/// For how many seconds a standby must make no progress before it is cloned.
pub const CLONE_AFTER_S: u64 = 120;
/// How long a server may accept no connections before it needs an administrator. `pg_rewind` and crash recovery take less.
pub const START_MAX_S: u64 = 600;

/// How the primary came to its role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Succession {
    /// The primary's timeline.
    pub timeline: i64,
    /// The timeline of the last primary that was recorded as complete, if this primary has that timeline's row.
    pub complete_timeline: Option<i64>,
    /// The highest position in the votes of a fence on the previous timeline, if this primary is that fence's successor.
    pub fenced_at: Option<i64>,
    /// How far the primary had received the previous timeline when it was promoted.
    pub received: Option<i64>,
    /// How many other instances do not show the row of the primary's timeline. Those that do not respond count.
    pub unconfirmed: usize,
    /// Whether the last primary that was recorded as complete is one of the `unconfirmed` instances.
    pub is_recorded_unconfirmed: bool,
    /// Whether the last row that some instance shows is missing on the primary.
    pub has_foreign_row: bool,
}

/// Whether the primary has every acknowledged commit that any instance has.
pub fn is_complete(succession: Succession) -> bool {
    let Succession { timeline, complete_timeline, fenced_at, received, unconfirmed, is_recorded_unconfirmed, .. } = succession;
    // Gateways take a lease without waiting until the primary is recorded as complete. A row that this primary lacks may
    // therefore come from an unrecorded primary that has acknowledged commits.
    if succession.has_foreign_row {
        return false;
    }
    if unconfirmed == 0 || complete_timeline == Some(timeline) {
        return true;
    }
    let has_fenced_wal = fenced_at.zip(received).is_some_and(|(fenced_at, received)| received >= fenced_at);
    // If this primary lacked an acknowledged commit, the standby that acknowledged it could not follow this primary. It is
    // therefore enough that every instance except the former primary follows.
    let do_former_standbys_follow = unconfirmed == 1 && is_recorded_unconfirmed;
    complete_timeline == Some(timeline - 1) && (has_fenced_wal || do_former_standbys_follow)
}

/// A standby's data, compared with the primary's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Comparison {
    /// Whether the standby has replayed every whole record that it has.
    pub is_replayed: bool,
    /// The end of the WAL that it has replayed.
    pub replayed: i64,
    /// How far the primary has the timeline of the standby's last row. `None` if the primary lacks that row.
    pub shared_until: Option<i64>,
    /// Whether the primary shows the last commit of each lane that the standby shows as recently used.
    pub are_commits_shared: bool,
}

/// Whether the primary has every commit of this standby.
pub fn is_contained(comparison: Comparison) -> bool {
    let is_prefix = comparison.shared_until.is_some_and(|end| comparison.replayed <= end);
    comparison.is_replayed && (is_prefix || comparison.are_commits_shared)
}

/// Why an instance does not follow the primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// It has replayed an earlier timeline beyond the primary's fork.
    Diverged,
    /// The primary's WAL does not continue its own: the slot was lost, or the timeline's number was reused.
    Stranded,
    /// Its node responds, but PostgreSQL accepts no connections.
    Unstarted,
    /// The primary keeps the WAL that it needs, so a copy would not help.
    Disconnected,
}

/// An instance that does not follow the Cluster's current and target primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "independent conditions")]
pub struct Case {
    /// What is wrong with it.
    pub fault: Fault,
    /// For how many seconds it has made no progress under this primary.
    pub stuck_s: u64,
    /// Whether [`is_complete`] or [`is_contained`] holds.
    pub is_proven: bool,
    /// Whether the primary is on hold (P12).
    pub is_held: bool,
    /// Whether the catalog awaits a review (P5).
    pub awaits_review: bool,
    /// Whether the gateway has a lease, and another synchronous standby has all the WAL that the primary had when this instance
    /// stalled.
    pub has_other_copy: bool,
}

/// What a gateway does about a [`Case`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Remedy {
    /// Nothing yet.
    Wait,
    /// Nothing, because the instance may have the only copy of an acknowledged commit.
    Keep,
    /// Discard its WAL beyond the fork.
    Rewind,
    /// Discard its volumes.
    Clone,
}

/// Chooses the remedy. A clone requires a copy on another standby. A rewind does not, because it keeps all the WAL that the
/// instance shares with the primary.
pub fn remedy(case: Case) -> Remedy {
    if case.stuck_s < REWIND_AFTER_S || case.fault == Fault::Disconnected {
        return Remedy::Wait;
    }
    // An unstarted server is never repaired, because its rows cannot be read. It may have the commits of a primary that was
    // never recorded as complete.
    if case.fault == Fault::Unstarted {
        return if case.stuck_s < START_MAX_S { Remedy::Wait } else { Remedy::Keep };
    }
    if case.is_held || !case.is_proven {
        return Remedy::Keep;
    }
    if case.stuck_s >= CLONE_AFTER_S && case.has_other_copy && !case.awaits_review {
        Remedy::Clone
    } else if case.fault == Fault::Diverged {
        Remedy::Rewind
    } else {
        Remedy::Wait
    }
}
