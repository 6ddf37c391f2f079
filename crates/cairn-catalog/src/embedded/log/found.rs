//! What a probe finds in a zone's directory, and how one zone's log compares with the marks of another (L3, L7).

use std::fmt::Display;

use cairn_disk::zone_directory::{Identity, ZoneState};
use cairn_mutation::{Rule, holds};
use cairn_types::ZoneIndex;

use super::batch::{Marks, Position, ZoneMark};
use super::outline::Outline;

/// What startup found at a zone's path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Found {
    /// An empty or missing directory.
    Empty,
    /// Cairn's files without a readable identity. The zone has lost its data.
    DataLost(String),
    /// The directory cannot be read at the moment.
    Offline(String),
    /// A directory that must not be modified: it is foreign, or its file system is not mounted (L9).
    Refused(String),
    /// A zone whose log can be read.
    Member(Box<Member>),
    /// A zone that cannot vote because it is corrupt or not yet rebuilt.
    Voteless(Box<Identity>, String),
}

/// A zone with a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// Its identity file.
    pub identity: Identity,
    /// The end of its log.
    pub last: Position,
    /// The epoch of its log's last truncation, or 0.
    pub cut_epoch: u64,
    /// The marks that its last batch carries.
    pub marks: Marks,
    /// The summary of its log.
    pub outline: Outline,
    /// Whether it is in the directory where it last served, in a store whose three zones had all served there (L12).
    pub is_in_place: bool,
}

impl Found {
    pub(super) fn identity(&self) -> Option<&Identity> {
        match self {
            Self::Member(member) => Some(&member.identity),
            Self::Voteless(identity, _) => Some(identity),
            _ => None,
        }
    }

    pub(super) fn member(&self) -> Option<&Member> {
        if let Self::Member(member) = self { Some(member) } else { None }
    }

    pub(super) fn is_in_state(&self, state: ZoneState) -> bool {
        self.identity().is_some_and(|identity| identity.state == state)
    }

    pub(super) fn description(&self) -> String {
        match self {
            Self::Empty => "empty".to_owned(),
            Self::DataLost(reason) => format!("has lost its data: {reason}"),
            Self::Offline(reason) => format!("cannot be read: {reason}"),
            Self::Refused(reason) => format!("refused: {reason}"),
            Self::Member(member) if member.identity.state == ZoneState::Forming => "is not fully initialized".to_owned(),
            Self::Member(member) => format!("has a log up to batch {}", member.last.index),
            Self::Voteless(_, reason) => format!("cannot vote: {reason}"),
        }
    }
}

/// L3: a newer epoch wins over a longer log.
pub(super) fn rank(last: Position) -> (u64, u64) {
    if holds(Rule::L3) { (last.epoch, last.index) } else { (last.index, last.epoch) }
}

/// L7: describes what a zone lacks according to the marks of `witness`. `member` is the zone's log, if it has one.
pub(super) fn missing_data(zone: ZoneIndex, identity: &Identity, member: Option<&Member>, witness: &Member) -> Option<String> {
    let mark = witness.marks[zone.get()];
    // The witness may have been offline when the zone's incarnation began.
    if mark.incarnation < identity.incarnation.0 {
        return None;
    }
    // A truncation in a later epoch may have removed what an older batch recorded.
    let member = member.filter(|member| member.last.epoch.max(member.cut_epoch) <= witness.last.epoch);
    behind_mark(identity, member, mark, &witness.identity.zone)
}

/// L7: describes what a zone lacks according to a current mark that `witness` recorded for it.
pub(super) fn behind_mark(identity: &Identity, member: Option<&Member>, mark: ZoneMark, witness: &dyn Display) -> Option<String> {
    if !holds(Rule::L7) {
        return None;
    }
    if mark.incarnation != identity.incarnation.0 {
        let old = identity.incarnation;
        let new = mark.incarnation;
        return Some(format!("it has incarnation {old}, but {witness} recorded incarnation {new}"));
    }
    let has = member?.last.index;
    let had = mark.log_index;
    if had <= has {
        return None;
    }
    Some(format!("its log ends with batch {has}, but {witness} recorded batch {had} for it; it may be an old copy"))
}
