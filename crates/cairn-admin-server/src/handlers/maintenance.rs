//! Decides whether a zone can be stopped: the other two must have the data, and enough of the catalog's servers.

use std::sync::Arc;

use cairn_admin_api::{DataState, Quorum, StopVerdict, StoreStatus, Zone, ZonePhase, endpoints};
use cairn_catalog::postgres::{PostgresSettings, Replication};

use crate::Admin;
use crate::error::{ApiError, ApiResult};
use crate::routes::Routes;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(async |context, endpoints::CanStopZone(name)| can_stop(&context.admin, &name).await)
}

async fn can_stop(admin: &Arc<Admin>, name: &str) -> ApiResult<StopVerdict> {
    let status = super::zones::status(admin).await?;
    let Some(zone) = status.zones.iter().find(|zone| zone.name.eq_ignore_ascii_case(name)) else {
        let names: Vec<_> = status.zones.iter().map(|zone| zone.name.as_str()).collect();
        return Err(ApiError::not_found(format!("there is no zone {name:?}; the zones are {}", names.join(", "))));
    };
    let mut reasons = of_data(&status, zone);
    let site = |(other, masters): (&Zone, &Vec<String>)| Site { stops: other.name == zone.name, masters: masters.clone() };
    let sites: Vec<_> = status.zones.iter().zip(&admin.config.masters).map(site).collect();
    let databases = admin.config.catalog_settings.iter().enumerate();
    reasons.extend(databases.filter_map(|(number, settings)| of_settings(number, settings)));
    reasons.extend(status.quorums.iter().filter_map(|quorum| of_quorum(quorum, &sites)));
    Ok(StopVerdict { can_stop: reasons.is_empty(), reasons })
}

fn catalog_name(number: usize) -> String {
    if number == 0 { "the catalog".to_owned() } else { format!("catalog database {number}") }
}

/// Why a catalog database might have no failover, however many of its servers work.
fn of_settings(number: usize, settings: &PostgresSettings) -> Option<String> {
    let name = catalog_name(number);
    if settings.witness.is_none() {
        Some(format!("The servers of {name} are unknown: no witness shows whether a failover would work."))
    } else if settings.replication == Replication::Waived {
        Some(format!("The replication of {name} is waived, so a standby may lack its writes."))
    } else {
        None
    }
}

/// Why a group might have too few members without the zone that stops.
fn of_quorum(quorum: &Quorum, sites: &[Site]) -> Option<String> {
    let Some(members) = &quorum.members else { return quorum.finding() };
    let left = left_without(sites, &members.working);
    let (kind, name, needed) = (quorum.kind.members(), catalog_name(quorum.database), members.needed);
    (left < needed).then(|| format!("Only {left} of the {kind} of {name} would be left, and it needs {needed}."))
}

/// Why the other zones might not serve every object, or take every write.
fn of_data(status: &StoreStatus, stopped: &Zone) -> Vec<String> {
    let mut reasons: Vec<_> = status.reason.iter().map(|reason| format!("The gateway refuses writes: {reason}.")).collect();
    reasons.extend(status.notices.iter().map(|notice| format!("There is a problem with {notice}.")));
    for zone in status.zones.iter().filter(|zone| zone.name != stopped.name) {
        if !zone.is_healthy() || zone.is_full {
            reasons.push(format!("Zone {} is {}.", zone.name, if zone.is_full { "full" } else { "not healthy" }));
        }
    }
    reasons.extend(data_problem(status, stopped).map(str::to_owned));
    reasons
}

/// Why the state of the data forbids stopping this zone.
fn data_problem(status: &StoreStatus, stopped: &Zone) -> Option<&'static str> {
    match status.data_state() {
        DataState::Healthy => None,
        // The zone to stop is itself unhealthy, so repair may be unable to finish until after its maintenance.
        DataState::Degraded if !stopped.is_healthy() => None,
        DataState::AtRisk if is_readable_without(status, stopped) || lacks_only_key_share(status) => None,
        DataState::Degraded => Some("Repair has not finished."),
        DataState::AtRisk => Some("The loss of a zone would make some data unreadable."),
        DataState::Unknown => Some("The state of the data is not known yet."),
        DataState::Unreadable => Some("Some data is unreadable."),
    }
}

/// Whether the verdict shows that the data is readable without the zone. The verdict counts no copy in an offline zone, so
/// whatever it calls readable does not depend on that zone.
fn is_readable_without(status: &StoreStatus, zone: &Zone) -> bool {
    let is_offline = matches!(zone.phase, ZonePhase::Away { .. } | ZonePhase::Refused { .. } | ZonePhase::Unreachable { .. });
    // Partial figures do not show that all data is readable.
    let is_complete = status.verdict.is_none_or(|verdict| verdict.figures.is_some());
    is_offline && !zone.is_read_only && is_complete
}

/// Whether only the master key is at risk. A zone that lacks its share is not healthy, so [`of_data`] lets only that zone stop.
fn lacks_only_key_share(status: &StoreStatus) -> bool {
    let Some(verdict) = status.verdict else { return false };
    // `None` means that the catalog has no problem, and sorts before every state.
    let is_catalog_safe = verdict.catalog < Some(DataState::AtRisk);
    let are_chunks_safe = verdict.figures.is_some_and(|figures| figures.at_risk.chunks == 0);
    verdict.master_key == Some(DataState::AtRisk) && is_catalog_safe && are_chunks_safe
}

/// Where a zone runs.
struct Site {
    stops: bool,
    /// The configured `host:port` of each SeaweedFS master.
    masters: Vec<String>,
}

/// How many of these hosts are sure to keep running when the zone stops.
///
/// A host is in a zone if it runs a SeaweedFS master of that zone, and of no other. The remaining hosts are assumed to be in
/// different zones. One of them is assumed to be in the zone that stops, unless another host is known to be there.
fn left_without(zones: &[Site], hosts: &[String]) -> usize {
    let runs_master = |masters: &[String], host: &str| {
        let mut names = masters.iter().filter_map(|master| master.rsplit_once(':'));
        names.any(|(name, _)| name.trim_matches(['[', ']']) == host.trim_matches(['[', ']']))
    };
    let mut elsewhere = 0;
    let mut unknown = 0_usize;
    let mut has_host_in_stopping_zone = false;
    for host in hosts {
        match zones.iter().filter(|site| runs_master(&site.masters, host)).collect::<Vec<_>>()[..] {
            [Site { stops: true, .. }] => has_host_in_stopping_zone = true,
            [Site { stops: false, .. }] => elsewhere += 1,
            _ => unknown += 1,
        }
    }
    if has_host_in_stopping_zone { elsewhere + unknown } else { elsewhere + unknown.saturating_sub(1) }
}

#[cfg(test)]
mod tests {
    use cairn_admin_api::{QuorumKind, QuorumMembers};

    use super::*;

    /// `zone wait` succeeds if the group is complete. The members run beside the masters, or where Cairn cannot see them.
    #[test]
    fn every_zone_can_stop_only_if_the_group_is_complete() {
        for (hosts, needed) in [(&["a", "b", "c"][..], 2), (&["", "", ""], 2), (&["", ""], 1)] {
            for alive in 0..1_u32 << hosts.len() {
                let working = (0..).zip(hosts).filter(|(bit, _)| alive & (1 << bit) != 0).map(|(_, host)| (*host).to_owned());
                let members = QuorumMembers { expected: hosts.len(), needed, working: working.collect(), missing: Vec::new() };
                let quorum = Quorum { database: 1, kind: QuorumKind::Watchers, members: Some(members), problem: None };
                let can_stop = |stopped| {
                    let sites =
                        ["a", "b", "c"].map(|host| Site { stops: host == stopped, masters: vec![format!("{host}:9333")] });
                    of_quorum(&quorum, &sites).is_none()
                };
                let are_all_alive = alive.count_ones() as usize == hosts.len();
                assert_eq!(["a", "b", "c"].into_iter().all(can_stop), are_all_alive, "{quorum:?}");
                assert_eq!(quorum.is_complete(), are_all_alive, "{quorum:?}");
            }
        }
        let unknown = Quorum { database: 0, kind: QuorumKind::Etcd, members: None, problem: Some("no response".to_owned()) };
        assert!(of_quorum(&unknown, &[]).unwrap().contains("no response"));
    }

    #[test]
    fn a_server_of_an_unknown_zone_may_be_the_one_that_stops() {
        let site = |stops, masters: &str| Site { stops, masters: masters.split(", ").map(str::to_owned).collect() };
        let zones = [site(true, "10.0.1.1:9333"), site(false, "10.0.2.1:9333, 10.0.2.2:9333"), site(false, "[fd00::3]:9333")];
        let left = |zones: &[Site], hosts: &str| left_without(zones, &hosts.split(' ').map(str::to_owned).collect::<Vec<_>>());
        assert_eq!(left(&zones, "10.0.1.1 10.0.2.2 fd00::3"), 2);
        assert_eq!(left(&zones, "10.0.2.1 fd00::3"), 2);
        assert_eq!(left(&zones, "10.0.1.1 10.0.2.1"), 1);
        assert_eq!(left(&zones, "10.0.1.11 10.0.2.1"), 1);
        assert_eq!(left(&zones, "a b c"), 2);
        assert_eq!(left(&zones, "10.0.1.1 b c"), 2);
        assert_eq!(left(&zones, "a b"), 1);
        assert_eq!(left(&[site(true, "a:1"), site(false, "b:2"), site(false, "b:3")], "b b"), 1);
    }
}
