//! The gateways' votes against a CloudNativePG primary, and the operator's fence (P9, ADR 39).

mod rejoin;

use std::collections::BTreeMap;
use std::net::IpAddr;

pub use self::rejoin::{CompletePrimary, Handover, Repair, RepairRequest};

const POD: &str = "pod";
const ADDRESS: &str = "address";
const TIMELINE: &str = "timeline";
const FENCE: &str = "fence";
/// The prefix of each vote's key. The zone's name follows it.
const VOTE: &str = "vote.";
/// The number of zones whose votes allow a fence.
const QUORUM: usize = 2;

const VERSION: &str = "cairn/cloudnativepg-version";
const ZONES: &str = "cairn/cloudnativepg-zones";
const BLOCKED: &str = "cairn/cloudnativepg-blocked";
/// The first CloudNativePG whose primary Lease supports the promotion gate.
pub const CLOUDNATIVEPG_MIN: &str = "1.31";

/// Returns the name of the ConfigMap that holds a Cluster's record.
pub fn config_map_name(cluster: &str) -> String {
    format!("{cluster}-failover")
}

/// A PostgreSQL timeline. It has one primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timeline {
    /// The cluster's system identifier.
    pub system: i64,
    /// The timeline's number.
    pub number: i64,
}

impl Timeline {
    fn text(self) -> String {
        format!("{}/{}", self.system, self.number)
    }

    fn parse(text: &str) -> Option<Self> {
        let (system, number) = text.split_once('/')?;
        Some(Self { system: system.parse().ok()?, number: number.parse().ok()? })
    }
}

/// The `data` of the ConfigMap.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FailoverRecord(pub BTreeMap<String, String>);

impl FailoverRecord {
    /// Whether it has neither a vote nor a fence.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The name of the pod that the votes are against.
    pub fn pod(&self) -> &str {
        self.get(POD).unwrap_or_default()
    }

    /// The address at which the voters used that pod.
    pub fn address(&self) -> Option<IpAddr> {
        self.get(ADDRESS)?.parse().ok()
    }

    /// The UID of the fenced pod.
    pub fn fence(&self) -> Option<&str> {
        self.get(FENCE)
    }

    /// Whether the primary of this timeline is fenced.
    pub fn fences(&self, timeline: Timeline) -> bool {
        self.fence().is_some() && self.get(TIMELINE) == Some(&timeline.text())
    }

    /// Whether enough zones have voted for a fence.
    pub fn has_quorum(&self) -> bool {
        self.0.keys().filter(|key| key.starts_with(VOTE)).count() >= QUORUM
    }

    /// Returns the record with a zone's vote, and without votes against another primary. Returns `None` if it already has that
    /// vote, or a fence.
    #[must_use]
    pub fn with_vote(&self, zone: &str, pod: &str, address: IpAddr, timeline: Timeline) -> Option<Self> {
        if self.fence().is_some() {
            return None;
        }
        let primary = [(POD, pod.to_owned()), (ADDRESS, address.to_string()), (TIMELINE, timeline.text())];
        let is_same = primary.iter().all(|(key, value)| self.get(key) == Some(value));
        let mut data = if is_same { self.0.clone() } else { primary.map(|(key, value)| (key.to_owned(), value)).into() };
        let is_new = data.insert(format!("{VOTE}{zone}"), "true".to_owned()).is_none();
        if is_new { Some(Self(data)) } else { None }
    }

    /// Adds the standbys' highest WAL position to a zone's vote (P13).
    pub fn note_position(&mut self, zone: &str, position: i64) {
        self.0.entry(format!("{VOTE}{zone}")).and_modify(|vote| *vote = position.to_string());
    }

    /// What the fence proves to the new primary in the pod `successor`.
    ///
    /// Only the last vote's WAL position limits the acknowledged commits. The order of the votes is unknown, so this takes the
    /// highest position. If any vote lacks a position, as a vote from release 0.5.0 does, there is no proof.
    pub fn handover(&self, successor: &str) -> Option<Handover> {
        if self.fence().is_none() || successor == self.pod() {
            return None;
        }
        let votes = self.0.iter().filter(|(key, _)| key.starts_with(VOTE));
        let positions: Vec<i64> = votes.map(|(_, position)| position.parse().ok()).collect::<Option<_>>()?;
        let timeline = Timeline::parse(self.get(TIMELINE)?)?;
        Some(Handover { timeline, position: positions.into_iter().max()?, successor: successor.to_owned() })
    }

    /// Returns the record with a fence on the pod that has this UID.
    #[must_use]
    pub fn with_fence(mut self, uid: &str) -> Self {
        self.0.insert(FENCE.to_owned(), uid.to_owned());
        self
    }

    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }
}

/// What the operator has found out about CloudNativePG. It is stored in the annotations of the record's ConfigMap, for `doctor`.
/// `None` means unknown.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ManagerReport {
    /// The version of CloudNativePG's operator.
    pub version: Option<String>,
    /// The number of zones in which that operator has a ready replica.
    pub zones: Option<usize>,
    /// Whether a plugin keeps that operator from reconciling the Cluster, and so from failing over.
    pub is_blocked: Option<bool>,
}

impl ManagerReport {
    /// Reads the report from annotations.
    pub fn read(annotations: &BTreeMap<String, String>) -> Self {
        Self {
            version: annotations.get(VERSION).cloned(),
            zones: annotations.get(ZONES).and_then(|zones| zones.parse().ok()),
            is_blocked: annotations.get(BLOCKED).and_then(|is_blocked| is_blocked.parse().ok()),
        }
    }

    /// Replaces the report in these annotations.
    pub fn write(&self, annotations: &mut BTreeMap<String, String>) {
        let zones = self.zones.map(|zones| zones.to_string());
        let is_blocked = self.is_blocked.map(|is| is.to_string());
        for (key, value) in [(VERSION, self.version.clone()), (ZONES, zones), (BLOCKED, is_blocked)] {
            annotations.remove(key);
            if let Some(value) = value {
                annotations.insert(key.to_owned(), value);
            }
        }
    }

    /// Whether this version precedes [`CLOUDNATIVEPG_MIN`].
    pub fn is_too_old(&self) -> Option<bool> {
        let series = |version: &str| -> Option<(u32, u32)> {
            let mut numbers = version.trim_start_matches('v').split('.');
            Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
        };
        Some(series(self.version.as_deref()?)? < series(CLOUDNATIVEPG_MIN)?)
    }

    /// Whether the loss of one zone can stop every replica of CloudNativePG's operator.
    pub fn is_in_one_zone(&self) -> Option<bool> {
        self.zones.map(|zones| zones < 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_replaces_the_previous_one_and_an_unknown_version_is_not_judged() {
        let mut annotations = BTreeMap::new();
        ManagerReport { version: None, zones: Some(1), is_blocked: Some(true) }.write(&mut annotations);
        assert_eq!(ManagerReport::read(&annotations).is_in_one_zone(), Some(true));
        for (version, is_too_old) in [
            ("1.4.0", Some(true)),
            ("1.30.10", Some(true)),
            ("v1.31.0-ubi9", Some(false)),
            ("2.0.0", Some(false)),
            ("main", None),
        ] {
            let report = ManagerReport { version: Some(version.to_owned()), ..ManagerReport::default() };
            report.write(&mut annotations);
            assert_eq!((report.is_too_old(), ManagerReport::read(&annotations)), (is_too_old, report), "{version}");
        }
    }

    /// P13
    #[test]
    fn a_fence_limits_the_acknowledged_wal_only_if_every_vote_has_a_position() {
        let timeline = Timeline { system: -7, number: 1 };
        let vote = |record: FailoverRecord, zone| record.with_vote(zone, "db-1", [10, 0, 0, 1].into(), timeline).unwrap();
        let mut record = vote(vote(FailoverRecord::default(), "geneva"), "gland");
        record.note_position("geneva", 100);
        assert_eq!(record.clone().with_fence("uid").handover("db-2"), None);
        record.note_position("gland", 90);
        assert_eq!(record.handover("db-2"), None, "votes are no fence");
        let fenced = record.with_fence("uid");
        assert_eq!(fenced.handover("db-1"), None, "the same instance continues its timeline");
        let mut annotations = BTreeMap::new();
        fenced.handover("db-2").unwrap().write(&mut annotations);
        assert_eq!(Handover::read(&annotations), Some(Handover { timeline, position: 100, successor: "db-2".to_owned() }));
    }

    /// P9
    #[test]
    fn only_two_zones_against_the_same_primary_are_a_quorum() {
        let address = IpAddr::from([10, 0, 0, 1]);
        let timeline = Timeline { system: 7, number: 1 };
        let next = Timeline { number: 2, ..timeline };
        let one = FailoverRecord::default().with_vote("geneva", "db-1", address, timeline).unwrap();
        assert!(!one.has_quorum() && one.with_vote("geneva", "db-1", address, timeline).is_none());
        for (pod, address, timeline) in
            [("db-2", address, timeline), ("db-1", [10, 0, 0, 2].into(), timeline), ("db-1", address, next)]
        {
            assert!(!one.with_vote("gland", pod, address, timeline).unwrap().has_quorum());
        }
        let two = one.with_vote("gland", "db-1", address, timeline).unwrap();
        assert!(two.has_quorum() && !two.fences(timeline));
        let fenced = two.with_fence("uid");
        assert!(fenced.fences(timeline) && !fenced.fences(next));
        assert_eq!(fenced.with_vote("lucerne", "db-2", address, next), None, "a vote never replaces a fence");
    }
}
