//! Reports the places whose loss would stop more than one [`Part`] of a [`Group`]. A *place* is a host or a datacentre. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use cairn_admin_api::Placement;

/// The most places that one sentence names.
const PLACES_MAX: usize = 3;

/// Where a server runs.
pub struct Location {
    pub host: Option<String>,
    /// The datacentre, or why it is unknown.
    pub datacentre: Result<String, String>,
}

/// A zone or a PostgreSQL server.
pub struct Part {
    pub name: String,
    /// The servers that hold its data.
    pub servers: Vec<Location>,
    /// The servers of which the part needs only a majority. These are a zone's masters.
    pub voters: Vec<Location>,
}

/// Parts of which the store can lose only one.
pub struct Group {
    /// What a part is, in the singular.
    pub noun: &'static str,
    /// What follows the noun, such as ` of catalog database 1`.
    pub owner: String,
    pub parts: Vec<Part>,
}

type PlaceOf = fn(&Location) -> Option<&str>;

impl Part {
    /// The places without which this part does not work.
    fn needed(&self, place_of: PlaceOf) -> BTreeSet<&str> {
        let votes: Vec<&str> = self.voters.iter().filter_map(place_of).collect();
        let mut needed: BTreeSet<&str> = self.servers.iter().filter_map(place_of).collect();
        for &place in &votes {
            // If a place has at least half of the voters, the remaining voters are not a majority.
            let votes_here = votes.iter().filter(|vote| **vote == place).count();
            if 2 * votes_here >= self.voters.len() {
                needed.insert(place);
            }
        }
        needed
    }
}

impl Group {
    /// Adds the group's findings to `placement`.
    pub fn compare(&self, placement: &mut Placement) {
        placement.shared_datacentres.extend(self.shared("datacentre", |location| location.datacentre.as_deref().ok()));
        placement.shared_hosts.extend(self.shared("host", |location| location.host.as_deref()));
        let mut causes = BTreeMap::<&str, BTreeSet<usize>>::new();
        for (index, part) in self.parts.iter().enumerate() {
            for cause in part.servers.iter().chain(&part.voters).filter_map(|location| location.datacentre.as_ref().err()) {
                causes.entry(cause.as_str()).or_default().insert(index);
            }
        }
        for (cause, parts) in causes {
            placement.unknown.push(format!("The datacentre of the {} is unknown: {cause}.", self.subject(&parts)));
        }
    }

    /// One sentence for each set of parts that share places.
    fn shared(&self, kind: &str, place_of: PlaceOf) -> Vec<String> {
        let mut occupants = BTreeMap::<&str, BTreeSet<usize>>::new();
        for (index, part) in self.parts.iter().enumerate() {
            for place in part.needed(place_of) {
                occupants.entry(place).or_default().insert(index);
            }
        }
        let mut sets = BTreeMap::<BTreeSet<usize>, Vec<String>>::new();
        for (place, parts) in occupants.into_iter().filter(|(_, parts)| parts.len() > 1) {
            sets.entry(parts).or_default().push(place.to_owned());
        }
        let describe = |(parts, mut places): (BTreeSet<usize>, Vec<String>)| {
            if places.len() > PLACES_MAX {
                let others = places.split_off(PLACES_MAX).len();
                places.push(format!("{others} more"));
            }
            format!("The {} share the {kind}{} {}.", self.subject(&parts), plural(places.len()), list(&places))
        };
        sets.into_iter().map(describe).collect()
    }

    fn subject(&self, parts: &BTreeSet<usize>) -> String {
        let names: Vec<String> = parts.iter().map(|index| self.parts[*index].name.clone()).collect();
        format!("{}{} {}{}", self.noun, plural(names.len()), list(&names), self.owner)
    }
}

fn plural(count: usize) -> &'static str {
    if count == 1 { "" } else { "s" }
}

fn list(names: &[String]) -> String {
    match names {
        [first @ .., last] if !first.is_empty() => format!("{} and {last}", first.join(", ")),
        _ => names.concat(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each zone has its volume servers and its masters, as `HOST@DATACENTRE` or `HOST`.
    fn compared(zones: [(&str, &str); 3]) -> Placement {
        let location = |server: &str| {
            let (host, datacentre) = server.split_once('@').map_or((server, None), |(host, name)| (host, Some(name.to_owned())));
            Location { host: Some(host.to_owned()), datacentre: datacentre.ok_or_else(|| "no label".to_owned()) }
        };
        let part = |(name, (servers, masters)): (&str, (&str, &str))| Part {
            name: name.to_owned(),
            servers: servers.split_whitespace().map(location).collect(),
            voters: masters.split_whitespace().map(location).collect(),
        };
        let mut placement = Placement::default();
        let parts = ["a", "b", "c"].into_iter().zip(zones).map(part).collect();
        Group { noun: "zone", owner: String::new(), parts }.compare(&mut placement);
        placement
    }

    #[test]
    fn a_zone_needs_every_volume_server_and_a_majority_of_its_masters() {
        let spread = "1@x 2@y 3@z";
        assert_eq!(compared([("1@x 1@x 4@x", spread), ("2@y", spread), ("3@z", spread)]), Placement::default());
        for second in [("2@y 5@x", "2@y"), ("2@y", "5@x"), ("2@y", "2@y 5@x"), ("2@y", "2@y 5@x 6@x")] {
            let placement = compared([("1@x", "1@x"), second, ("3@z", "3@z")]);
            assert_eq!(placement.shared_datacentres, ["The zones a and b share the datacentre x."], "{second:?}");
            assert!(placement.shared_hosts.is_empty() && placement.unknown.is_empty(), "{placement:?}");
        }
    }

    #[test]
    fn shared_hosts_are_reported_although_their_datacentre_is_unknown() {
        let placement = compared([("1 2 3 4 5", ""), ("6@y", ""), ("1 2 3 4 5", "")]);
        assert_eq!(placement.shared_hosts, ["The zones a and c share the hosts 1, 2, 3 and 2 more."]);
        assert_eq!(placement.unknown, ["The datacentre of the zones a and c is unknown: no label."]);
        assert!(placement.shared_datacentres.is_empty());
    }
}
