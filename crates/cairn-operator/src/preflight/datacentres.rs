//! Whether the chart's scheduling rules fit the nodes, and the pods and volumes that exist. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::Zone;

/// The label of a node that names its datacentre.
pub(super) const LABEL: &str = "topology.kubernetes.io/zone";

/// What needs a datacentre of its own among those of its kind.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Owner {
    Zone(String),
    Instance(String),
}

impl fmt::Display for Owner {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Zone(name) => write!(formatter, "the zone {name}"),
            Self::Instance(name) => write!(formatter, "the PostgreSQL instance {name}"),
        }
    }
}

/// A scheduled pod, or a claim whose volume is tied to one datacentre.
pub(super) struct Member {
    pub owner: Owner,
    /// Its kind and name.
    pub resource: String,
    /// `None` if its nodes lack the label.
    pub datacentre: Option<String>,
}

/// Returns why the rules would leave a pod without a node. `datacentres` are those of the nodes.
pub(super) fn refusal(zones: &[Zone], datacentres: &BTreeSet<String>, members: &[Member]) -> Option<String> {
    let cause = shortage(zones, datacentres, members).or_else(|| conflict(zones, members))?;
    Some(format!(
        "{cause}. If the store has fewer than three datacentres, state their number in clusters.datacentres. See \
         docs/operations/kubernetes.md#placement"
    ))
}

/// Only a new store needs the nodes. An existing one may have lost a datacentre, and an autoscaler may supply a named one.
fn shortage(zones: &[Zone], datacentres: &BTreeSet<String>, members: &[Member]) -> Option<String> {
    let count = zones.iter().filter_map(|zone| zone.datacentre.as_ref()).chain(datacentres).collect::<BTreeSet<_>>().len();
    (members.is_empty() && count < zones.len())
        .then(|| format!("the store needs three datacentres, but the nodes' label {LABEL} names {count}. Add or label nodes"))
}

fn conflict(zones: &[Zone], members: &[Member]) -> Option<String> {
    let mut used: BTreeMap<Owner, BTreeSet<&String>> = BTreeMap::new();
    for Member { owner, resource, datacentre } in members {
        let Some(datacentre) = datacentre else {
            return Some(format!(
                "the {resource} is on a node without the label {LABEL}, and could not start again. Label the node"
            ));
        };
        used.entry(owner.clone()).or_default().insert(datacentre);
    }
    for zone in zones {
        let owner = Owner::Zone(zone.name.clone());
        let found = used.entry(owner.clone()).or_default();
        // A zone that runs outside its named datacentre is being moved there.
        if let Some(named) = &zone.datacentre {
            found.insert(named);
        } else if let Some((first, second)) = found.first().zip(found.iter().nth(1)) {
            return Some(format!("{owner} is in both {first} and {second}. Move it into one datacentre first"));
        }
    }
    let mut occupants = BTreeMap::new();
    for (owner, datacentres) in &used {
        for datacentre in datacentres {
            if let Some(other) = occupants.insert((matches!(owner, Owner::Zone(_)), datacentre), owner) {
                return Some(format!("{other} and {owner} would share the datacentre {datacentre}. Move one of them first"));
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a datacentre, and `-` stands for none. `members` has words such as `x:a`, or `1:a` for an instance.
    fn judge(named: &str, nodes: &str, members: &str) -> String {
        let datacentre = |letter: char| (letter != '-').then(|| letter.to_string());
        let zone = |(name, letter): (char, char)| Zone { name: name.to_string(), datacentre: datacentre(letter) };
        let member = |word: &str| {
            let (name, letter) = word.split_once(':').unwrap();
            let owner = if name.parse::<u8>().is_ok() { Owner::Instance } else { Owner::Zone };
            Member {
                owner: owner(name.to_owned()),
                resource: format!("Pod {name}"),
                datacentre: datacentre(letter.parse().unwrap()),
            }
        };
        let zones: Vec<_> = "xyz".chars().zip(named.chars()).map(zone).collect();
        let members: Vec<_> = members.split_whitespace().map(member).collect();
        refusal(&zones, &nodes.chars().filter_map(datacentre).collect(), &members).unwrap_or_default()
    }

    #[test]
    fn a_new_store_needs_three_labelled_or_named_datacentres() {
        assert_eq!(judge("---", "abc", ""), "");
        assert_eq!(judge("abc", "a", ""), "");
        assert!(judge("---", "ab--", "").contains("names 2"));
        assert!(judge("a--", "ab", "").contains("clusters.datacentres"));
        assert_eq!(judge("", "", ""), "");
    }

    #[test]
    fn a_lost_datacentre_and_a_move_stop_nothing() {
        assert_eq!(judge("---", "ab", "x:a y:b 1:a 2:b"), "");
        assert_eq!(judge("--d", "abcd", "x:a x:a y:b z:c z:d 1:c 2:a 3:b"), "");
    }

    #[test]
    fn whatever_could_not_start_again_is_named() {
        for (named, members, cause) in [
            ("---", "x:a y:a z:c", "the zone x and the zone y would share the datacentre a"),
            ("abc", "x:a y:a z:c", "the zone x and the zone y would share the datacentre a"),
            ("--a", "x:a y:b", "the zone x and the zone z would share the datacentre a"),
            ("---", "x:a x:d y:b z:c", "the zone x is in both a and d"),
            ("abc", "1:a 2:b 3:b", "instance 2 and the PostgreSQL instance 3 would share the datacentre b"),
            ("abc", "1:a 2:b 3:-", "the Pod 3 is on a node without the label"),
        ] {
            let refusal = judge(named, "abcd", members);
            assert!(refusal.contains(cause), "{members}: {refusal}");
        }
    }
}
