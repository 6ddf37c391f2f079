//! The groups of servers that a PostgreSQL catalog needs for its writes and its failovers.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What the members of a group are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum QuorumKind {
    /// The primary, and the synchronous standbys that keep up with it.
    Postgresql,
    /// The voting members of Patroni's etcd.
    Etcd,
    /// The watchers of the promotion gate. Under CloudNativePG, they are the replicas of Cairn's operator.
    Watchers,
}

impl QuorumKind {
    /// The members, in the plural.
    #[must_use]
    pub fn members(self) -> &'static str {
        match self {
            Self::Postgresql => "PostgreSQL servers",
            Self::Etcd => "etcd members",
            Self::Watchers => "promotion gate watchers",
        }
    }

    fn runbook(self) -> &'static str {
        match self {
            Self::Postgresql => "docs/operations/runbooks.md#cairnstandbydown",
            Self::Etcd => "docs/operations/runbooks.md#cairnetcdmemberdown",
            Self::Watchers => "docs/operations/runbooks.md#cairngatewatcherdown",
        }
    }
}

/// A group of servers that one catalog database needs, and that works while enough of its members do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Quorum {
    /// The number of the catalog database, from 0.
    pub database: usize,
    /// What the members are.
    pub kind: QuorumKind,
    /// Absent if the gateway could not count them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub members: Option<QuorumMembers>,
    /// Why `members` is absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// The members of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct QuorumMembers {
    /// How many the group should have.
    pub expected: usize,
    /// How many must work.
    pub needed: usize,
    /// The host of each member that works. A host that is not known is an empty string.
    pub working: Vec<String>,
    /// The names of the other members, as far as they are known.
    pub missing: Vec<String>,
}

impl Quorum {
    /// How many members do not work; `None` if unknown.
    #[must_use]
    pub fn missing(&self) -> Option<usize> {
        self.members.as_ref().map(|members| members.expected.saturating_sub(members.working.len()))
    }

    /// Whether every member is known to work.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.missing() == Some(0)
    }

    /// Says what the group lacks, and the next step. A complete group has a finding too if it is too small to lose a member.
    #[must_use]
    pub fn finding(&self) -> Option<String> {
        let name =
            if self.database == 0 { "The catalog database".to_owned() } else { format!("Catalog database {}", self.database) };
        let kind = self.kind.members();
        let text = match &self.members {
            None => format!("{name} has an unknown number of {kind}: {}.", self.problem.as_deref().unwrap_or_default()),
            Some(members) if !self.is_complete() => format!("{name} has {} See {}.", self.shortage(members), self.kind.runbook()),
            Some(members) if members.working.len() <= members.needed => {
                format!("{name} has too few {kind} to lose one: {}. Run one in each zone.", members.working.len())
            }
            Some(_) => return None,
        };
        // The names and the errors come from other servers.
        Some(text.replace(char::is_control, " "))
    }

    /// Completes the sentence "The database has", and adds the consequence.
    fn shortage(&self, members: &QuorumMembers) -> String {
        let working = members.working.len();
        let names =
            if members.missing.is_empty() { String::new() } else { format!(" (missing: {})", members.missing.join(", ")) };
        let count = format!("{working} of {} {}{names}", members.expected, self.kind.members());
        match self.kind {
            QuorumKind::Postgresql if working < members.needed => {
                "no synchronous standby that keeps up, so its writes may wait and then fail.".to_owned()
            }
            QuorumKind::Postgresql => "1 of 2 synchronous standbys. If one more server fails, its writes fail.".to_owned(),
            QuorumKind::Etcd => format!("{count}. With fewer than {}, its writes fail.", members.needed),
            QuorumKind::Watchers => format!("{count}. Without them, a failover may not finish."),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::QuorumKind::{Etcd, Postgresql, Watchers};
    use super::*;

    fn quorum(kind: QuorumKind, working: usize, expected: usize, needed: usize) -> Quorum {
        let missing = vec!["gl\nand".to_owned(); expected.saturating_sub(working).min(1)];
        let members = QuorumMembers { expected, needed, working: vec![String::new(); working], missing };
        Quorum { database: 1, kind, members: Some(members), problem: None }
    }

    #[test]
    fn every_missing_or_unknown_member_has_a_finding() {
        let unknown = Quorum { database: 0, kind: Etcd, members: None, problem: Some("no response".to_owned()) };
        for (quorum, missing, text) in [
            (quorum(Postgresql, 2, 3, 2), Some(1), "Catalog database 1 has 1 of 2 synchronous standbys."),
            (quorum(Postgresql, 1, 3, 2), Some(2), "has no synchronous standby"),
            (quorum(Etcd, 4, 5, 3), Some(1), "has 4 of 5 etcd members (missing: gl and). With fewer than 3,"),
            (quorum(Watchers, 0, 3, 2), Some(3), "has 0 of 3 promotion gate watchers"),
            (quorum(Watchers, 1, 2, 1), Some(1), "#cairngatewatcherdown"),
            (quorum(Etcd, 1, 1, 1), Some(0), "too few etcd members to lose one: 1."),
            (unknown, None, "The catalog database has an unknown number of etcd members: no response."),
        ] {
            assert_eq!((quorum.missing(), quorum.is_complete()), (missing, missing == Some(0)), "{quorum:?}");
            assert!(quorum.finding().unwrap().contains(text), "{:?}", quorum.finding());
        }
    }

    #[test]
    fn a_complete_group_has_no_finding() {
        for quorum in [quorum(Postgresql, 3, 3, 2), quorum(Postgresql, 4, 3, 2), quorum(Etcd, 3, 3, 2), quorum(Watchers, 2, 2, 1)]
        {
            assert!(quorum.is_complete() && quorum.finding().is_none(), "{quorum:?}");
        }
    }
}
