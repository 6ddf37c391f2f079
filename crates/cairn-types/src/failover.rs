//! The gateways' votes against a CloudNativePG primary, and the operator's fence (P9, ADR 39).

use std::collections::BTreeMap;
use std::net::IpAddr;

const POD: &str = "pod";
const ADDRESS: &str = "address";
const TIMELINE: &str = "timeline";
const FENCE: &str = "fence";
/// The prefix of each vote's key. The zone's name follows it.
const VOTE: &str = "vote.";
/// The number of zones whose votes allow a fence.
const QUORUM: usize = 2;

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
        let primary = [(POD, pod.to_owned()), (ADDRESS, address.to_string()), (TIMELINE, timeline.text())];
        let is_same = primary.iter().all(|(key, value)| self.get(key) == Some(value));
        let mut data = if is_same { self.0.clone() } else { primary.map(|(key, value)| (key.to_owned(), value)).into() };
        let is_new = data.insert(format!("{VOTE}{zone}"), "true".to_owned()).is_none();
        (is_new && self.fence().is_none()).then_some(Self(data))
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

#[cfg(test)]
mod tests {
    use super::*;

    /// P9
    #[test]
    fn only_two_zones_against_the_same_primary_are_a_quorum() {
        let (address, timeline) = (IpAddr::from([10, 0, 0, 1]), Timeline { system: 7, number: 1 });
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
