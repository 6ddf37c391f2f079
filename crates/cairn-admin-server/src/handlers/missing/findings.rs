//! Decides which volumes are lost, and which are only unknown. No I/O.
//!
//! A volume is lost if a probe has found it missing, and each of its servers either lacks it, or is silent and was declared lost
//! by the administrator. While any volume of the zone is unknown, the caller changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use cairn_admin_api::{AffectedServer, VolumeServerState};
use cairn_zone::seaweedfs::{Evidence, RecordedVolume};

/// What a zone has lost.
#[derive(Debug, PartialEq, Eq)]
pub struct Findings {
    /// The servers that do not serve all of their volumes.
    pub servers: Vec<AffectedServer>,
    /// What must happen before Cairn knows which volumes are lost, one sentence each.
    pub waits_for: Vec<String>,
    /// The lost volumes. While Cairn waits for some servers, this also has the volumes that would be lost with those servers.
    pub affected: BTreeSet<u32>,
}

impl Findings {
    /// Fails if a name in `lost_servers` looks like a mistake.
    pub fn of(volumes: &[RecordedVolume], lost_servers: &[String]) -> Result<Self, String> {
        let states = server_states(volumes, lost_servers);
        check_names(volumes, &states, lost_servers)?;

        // A volume that is still served is affected too if Cairn waits for all of its servers, because an administrator replaces
        // a whole disk, with every volume on it.
        let is_in_question = |address: &str| states.get(address).is_some_and(|state| wait(address, *state).is_some());
        let affected: Vec<&RecordedVolume> = volumes
            .iter()
            .filter(|volume| !volume.is_served || volume.servers.iter().all(|(address, _)| is_in_question(address)))
            .collect();
        let mut waits_for: Vec<String> = states.iter().filter_map(|(address, state)| wait(address, *state)).collect();
        if waits_for.is_empty()
            && let Some(volume) = affected.iter().find(|volume| !volume.is_missing)
        {
            waits_for.push(format!("A probe must confirm that the master no longer lists volume {}.", volume.number));
        }
        let servers = states.into_iter().map(|(address, state)| {
            let own = affected.iter().filter(|volume| volume.servers.iter().any(|(other, _)| other == address));
            AffectedServer { address: address.to_owned(), state, volumes: own.map(|volume| volume.number).collect() }
        });
        Ok(Self { servers: servers.collect(), waits_for, affected: affected.iter().map(|volume| volume.number).collect() })
    }
}

/// The state of each server that has an unserved volume, by the worst evidence among those volumes.
fn server_states<'a>(volumes: &'a [RecordedVolume], lost_servers: &[String]) -> BTreeMap<&'a str, VolumeServerState> {
    let mut evidence: BTreeMap<&str, Evidence> = BTreeMap::new();
    for (address, found) in volumes.iter().filter(|volume| !volume.is_served).flat_map(|volume| &volume.servers) {
        let worst = evidence.entry(address).or_insert(*found);
        *worst = (*worst).max(*found);
    }
    let state = |address: &str, evidence: Evidence| match evidence {
        Evidence::Lacks => VolumeServerState::Emptied,
        Evidence::Holds => VolumeServerState::Unverified,
        Evidence::Unregistered => VolumeServerState::Unregistered,
        Evidence::Silent if lost_servers.iter().any(|name| names(name, address)) => VolumeServerState::DeclaredLost,
        Evidence::Silent => VolumeServerState::Silent,
    };
    evidence.into_iter().map(|(address, evidence)| (address, state(address, evidence))).collect()
}

/// Rejects a name in `lost_servers` that matches no recorded server, but only while some server is silent. Once a server's
/// volumes are abandoned, no record names it any more, and a repeat of the same request must still succeed.
fn check_names(
    volumes: &[RecordedVolume],
    states: &BTreeMap<&str, VolumeServerState>,
    lost_servers: &[String],
) -> Result<(), String> {
    let silent: Vec<&str> =
        states.iter().filter(|(_, state)| **state == VolumeServerState::Silent).map(|(address, _)| *address).collect();
    let is_known = |name: &str| volumes.iter().flat_map(|volume| &volume.servers).any(|(address, _)| names(name, address));
    if !silent.is_empty()
        && let Some(name) = lost_servers.iter().find(|name| !is_known(name))
    {
        return Err(format!("the zone has no volume server {name:?}. These do not respond: {}", silent.join(", ")));
    }
    Ok(())
}

/// Whether `name` is the address, its host, or the first label of its host name, which is the pod's name on Kubernetes.
fn names(name: &str, address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let first_label = host.split('.').next().unwrap_or_default();
    let is_octet = first_label.parse::<u8>().is_ok();
    let name = name.trim();
    name.eq_ignore_ascii_case(address) || name.eq_ignore_ascii_case(host) || (!is_octet && name.eq_ignore_ascii_case(first_label))
}

/// What must happen before Cairn knows whether the server's volumes are lost.
fn wait(address: &str, state: VolumeServerState) -> Option<String> {
    match state {
        VolumeServerState::Emptied | VolumeServerState::DeclaredLost => None,
        VolumeServerState::Silent => Some(format!(
            "Volume server {address} must start, on its old disk or on an empty one. If it will not return, add --lost-server {address}."
        )),
        VolumeServerState::Unregistered => Some(format!("Volume server {address} must register with the zone's master.")),
        VolumeServerState::Unverified => {
            Some(format!("Volume server {address} must serve its volumes again, or start on an empty disk. Check its log."))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume(number: u32, is_served: bool, servers: &[(&str, Evidence)]) -> RecordedVolume {
        let servers = servers.iter().map(|(address, evidence)| ((*address).to_owned(), *evidence)).collect();
        RecordedVolume { number, is_served, is_missing: !is_served, servers }
    }

    /// The affected volumes, and whether they may be abandoned.
    fn decide(volumes: &[RecordedVolume], lost_servers: &[&str]) -> (Vec<u32>, bool) {
        let findings = Findings::of(volumes, &lost_servers.iter().map(ToString::to_string).collect::<Vec<_>>()).unwrap();
        (findings.affected.into_iter().collect(), findings.waits_for.is_empty())
    }

    #[test]
    fn a_volume_is_lost_only_if_each_replica_is() {
        let all = [Evidence::Lacks, Evidence::Holds, Evidence::Unregistered, Evidence::Silent];
        for (one, other) in all.into_iter().flat_map(|one| all.map(|other| (one, other))) {
            let volumes = [volume(1, false, &[("a:1", one), ("b:1", other)]), volume(2, true, &[("c:1", Evidence::Holds)])];
            assert_eq!(decide(&volumes, &[]), (vec![1], one == Evidence::Lacks && other == Evidence::Lacks));
            let is_lost = one == Evidence::Lacks && matches!(other, Evidence::Lacks | Evidence::Silent);
            assert_eq!(decide(&volumes, &["b"]), (vec![1], is_lost));
        }
    }

    #[test]
    fn a_volume_that_the_master_still_lists_is_not_lost() {
        let cut_off = RecordedVolume { is_missing: false, ..volume(1, false, &[("a:1", Evidence::Silent)]) };
        assert_eq!(decide(&[cut_off], &["a:1"]), (vec![1], false));
    }

    #[test]
    fn a_failing_disk_counts_whole_but_a_server_loses_only_what_it_lacks() {
        let served = || volume(2, true, &[("a:1", Evidence::Holds)]);
        assert_eq!(decide(&[volume(1, false, &[("a:1", Evidence::Holds)]), served()], &[]), (vec![1, 2], false));
        assert_eq!(decide(&[volume(1, false, &[("a:1", Evidence::Lacks)]), served()], &[]), (vec![1], true));
        // This volume has moved, and the record does not show that yet.
        assert_eq!(decide(&[volume(1, true, &[("a:1", Evidence::Lacks)])], &[]), (vec![], true));
    }

    #[test]
    fn a_server_is_named_by_its_address_its_host_or_its_pod() {
        let pod = "cairn-gland-volume-1.cairn-gland-volume.storage.svc:8080";
        assert!(names("cairn-gland-volume-1", pod) && names(pod, pod) && names(" 10.0.1.2 ", "10.0.1.2:8081"));
        for name in ["", "10", "10.0.1.2", "10.0.1.21:8081", "cairn-gland-volume"] {
            assert!(!names(name, "10.0.1.21:8080") && !names(name, pod), "{name}");
        }
    }
}
