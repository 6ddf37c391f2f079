//! Recognizes zones whose histories conflict, and decides whether the right history is certain (L12). The functions are pure.
//!
//! A copy of a store that has been started has the same identity as the original, and batches of its own. L3 cannot order two
//! such logs, because the original's zones never promised the copy's epochs. See docs/adr/0034-diverged-histories.md.

use cairn_disk::zone_directory::Keep;
use cairn_mutation::{Rule, holds};
use cairn_types::ids::ZONE_COUNT;
use cairn_types::{ZoneIndex, ZoneName};

use super::batch::{Position, ZoneMark};
use super::found::{Found, Member, missing_data, rank};
use super::outline::{Change, Includes};

/// Zones that agree with each other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct History {
    /// The zones, starting with the one whose log is the most recent.
    pub zones: Vec<ZoneName>,
    /// The last batch.
    pub last: Position,
    /// The last write, unless the logs no longer hold it.
    pub last_change: Option<Change>,
}

/// What is known about a zone that conflicts with a quorum.
pub(super) struct Evidence {
    /// Whether the quorum includes the zone's committed batches. It is also `No` if L3 would discard a committed batch of any
    /// zone.
    pub committed: Includes,
    /// Whether the quorum includes the zone's last change.
    pub changed: Includes,
    /// Whether the zone is in the directory where it last served. See [`Member::is_in_place`].
    pub is_in_place: bool,
    /// The same for the quorum.
    pub quorum_is_in_place: bool,
}

impl Evidence {
    /// What to keep of the zone when it is rebuilt from the quorum. `None` if only an administrator can decide. The cases
    /// follow the table in ADR 34.
    pub(super) fn verdict(&self) -> Option<Keep> {
        if self.is_in_place && !self.quorum_is_in_place {
            return None;
        }
        let was_brought_here = self.quorum_is_in_place && !self.is_in_place;
        if self.committed == Includes::Yes {
            return Some(Keep::Nothing);
        }
        if self.changed == Includes::Yes {
            return Some(Keep::Catalog);
        }
        let is_trimmed = self.committed == Includes::Unknown && self.changed == Includes::Unknown;
        if is_trimmed {
            return Some(if was_brought_here { Keep::Catalog } else { Keep::Everything });
        }
        if was_brought_here { Some(Keep::Everything) } else { None }
    }
}

/// Refines `committed` if it is `Unknown`, which means that the zone's committed batches precede the start of the quorum's log.
/// The zone has another history if it holds batches beyond the `mark` that the quorum recorded for it. The exception is a zone
/// that has served with this quorum: its disk may have finished writing those batches after the zone was unlinked.
pub(super) fn with_mark(committed: Includes, member: &Member, mark: ZoneMark, quorum_is_in_place: bool) -> Includes {
    let is_ahead = member.identity.incarnation.0 >= mark.incarnation && member.outline.committed().index > mark.log_index;
    let has_served_here = member.is_in_place && quorum_is_in_place;
    if committed == Includes::Unknown && is_ahead && !has_served_here { Includes::No } else { committed }
}

/// What startup does about the zones' histories.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Resolution {
    /// The zones have one history. L7 handles a zone that is an old copy of it.
    OneHistory,
    /// This zone is rebuilt from the other two.
    Loser(ZoneIndex, Keep),
    /// An administrator must choose.
    Ambiguous,
}

/// The zones that have a log, least recent first.
pub(super) struct Logs<'found>(Vec<Log<'found>>);

#[derive(Clone, Copy)]
struct Log<'found> {
    zone: ZoneIndex,
    member: &'found Member,
}

impl<'found> Logs<'found> {
    pub(super) fn of(found: &'found [Found; ZONE_COUNT]) -> Self {
        let member = |zone: ZoneIndex| Some(Log { zone, member: found[zone.get()].member()? });
        let mut logs: Vec<Log<'found>> = ZoneIndex::ALL.into_iter().rev().filter_map(member).collect();
        logs.sort_by_key(|log| rank(log.member.last));
        Self(logs)
    }

    /// The last batch of this log that is known to be committed. A batch is committed if two zones hold it and neither has
    /// promised a later epoch, because every later quorum includes one of them (L2).
    fn committed(&self, Log { zone, member }: Log<'_>) -> Position {
        let confirms =
            |other: &Member| other.identity.promise == member.last.epoch && other.outline.includes(member.last) == Includes::Yes;
        let is_confirmed = confirms(member) && self.0.iter().any(|other| other.zone != zone && confirms(other.member));
        if is_confirmed { member.last } else { member.outline.committed() }
    }

    /// Whether L3 would discard a committed batch of one log in favour of the other. That never happens within one history.
    fn diverge(&self, one: Log<'_>, other: Log<'_>) -> bool {
        let discards = |newer: Log<'_>, older: Log<'_>| {
            let committed = newer.member.outline.includes(self.committed(older));
            let mark = newer.member.marks[older.zone.get()];
            let wins = rank(newer.member.last) >= rank(older.member.last);
            wins && with_mark(committed, older.member, mark, newer.member.is_in_place) == Includes::No
        };
        discards(one, other) || discards(other, one)
    }

    /// Whether two zones cannot form a quorum.
    fn conflict(&self, one: Log<'_>, other: Log<'_>) -> bool {
        let rejects = |witness: Log<'_>, log: Log<'_>| {
            missing_data(log.zone, &log.member.identity, Some(log.member), witness.member).is_some()
        };
        self.diverge(one, other) || rejects(one, other) || rejects(other, one)
    }

    /// Every pair of logs, with the less recent one first.
    fn pairs(&self) -> impl Iterator<Item = (Log<'found>, Log<'found>)> {
        self.0.iter().enumerate().flat_map(|(index, older)| self.0[index + 1..].iter().map(move |newer| (*older, *newer)))
    }

    pub(super) fn have_diverged(&self) -> bool {
        self.pairs().any(|(older, newer)| self.diverge(older, newer))
    }

    pub(super) fn resolve(&self) -> Resolution {
        if !holds(Rule::L12) || !self.pairs().any(|(older, newer)| self.conflict(older, newer)) {
            return Resolution::OneHistory;
        }
        match self.0.iter().find_map(|log| Some((log.zone, self.verdict(*log)?))) {
            Some((_, Keep::Nothing)) => Resolution::OneHistory,
            Some((zone, keep)) => Resolution::Loser(zone, keep),
            None => Resolution::Ambiguous,
        }
    }

    /// What to keep of this zone, if the other two certainly have the right history.
    fn verdict(&self, log: Log<'_>) -> Option<Keep> {
        let Log { zone, member } = log;
        let (older, newer) = self.pairs().find(|(older, newer)| older.zone != zone && newer.zone != zone)?;
        if self.conflict(older, newer) {
            return None;
        }
        let outline = &newer.member.outline;
        let evidence = Evidence {
            committed: if self.have_diverged() { Includes::No } else { outline.includes(self.committed(log)) },
            changed: outline.includes(member.outline.changed()),
            is_in_place: member.is_in_place,
            quorum_is_in_place: newer.member.is_in_place,
        };
        evidence.verdict()
    }

    /// The largest groups of zones that agree. A zone that ends before two histories part is in both groups.
    pub(super) fn histories(&self) -> Vec<History> {
        let agreeing = self.pairs().filter(|(older, newer)| !self.conflict(*older, *newer));
        let mut groups: Vec<Vec<Log<'_>>> = agreeing.map(|(older, newer)| vec![newer, older]).collect();
        // If all three pairs agree, the zones are one group.
        if groups.len() == ZONE_COUNT {
            groups = vec![self.0.iter().rev().copied().collect()];
        }
        for log in &self.0 {
            if !groups.iter().flatten().any(|grouped| grouped.zone == log.zone) {
                groups.push(vec![*log]);
            }
        }
        let history = |group: Vec<Log<'_>>| History {
            zones: group.iter().map(|log| log.member.identity.zone.clone()).collect(),
            last: group[0].member.last,
            last_change: group.iter().find_map(|log| log.member.outline.last_change()).cloned(),
        };
        groups.into_iter().map(history).collect()
    }
}
