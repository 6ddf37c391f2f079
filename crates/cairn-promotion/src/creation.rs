//! Creates the first record of approvals (P14, ADR 122). The watcher does so for a primary, and the hook for a standby.

use std::time::Duration;

use cairn_catalog::postgres::gate::{Census, Observation, Obstacle, Record, WalReport, decide_first};
use cairn_catalog::postgres::gate_view::{OFF_KEY, RECORD_KEY, TAG};
use serde_json::json;
use tokio::time::Instant;

use crate::cluster::{CONFIG, Cluster, LEADER, SERVERS, SYNC, is_on};
use crate::holds;
use crate::keys::{Change, Keys};
use crate::member::Member;
use crate::permits::Permits;
use crate::survey::Survey;

/// Names the member that has the only copy of a restored or upgraded database. `cairn-host` writes it.
pub const FIRST_PRIMARY: &str = "cairn-gate-first-primary";
/// How long the watcher waits for the third member, before it writes a record that excludes that member. This outlasts a restart,
/// because gateways of release 0.7.0 take any exclusion for an override, and start a review.
const RESTART_TIME: Duration = Duration::from_secs(30);
/// The same wait for a member that must copy the database first, which can take hours.
const COPY_TIME: Duration = Duration::from_secs(5);

/// Why there is no first record yet.
pub struct Delay {
    /// A clause for an administrator.
    pub reason: String,
    /// The member that should become the primary instead.
    pub better: Option<String>,
}

impl From<String> for Delay {
    fn from(reason: String) -> Self {
        Self { reason, better: None }
    }
}

/// The watcher's progress towards the record.
#[derive(Default)]
pub struct Creation {
    /// Since when two servers have sufficed for a record.
    possible_since: Option<Instant>,
}

impl Creation {
    /// Writes the record if the lock's holder is a primary with a proof.
    pub async fn advance(&mut self, member: &Member, cluster: &Cluster, permits: &mut Permits) -> Result<(), Delay> {
        let since = self.possible_since.take().unwrap_or_else(Instant::now);
        let servers = check_cluster(cluster)?;
        let Some(leader) = cluster.leader() else {
            let better = electable(member, cluster, &servers).await;
            return Err(Delay { reason: "no member holds the leader lock".to_owned(), better });
        };
        // Without a fence, no standby is approved.
        let record = prove(member, cluster, permits, leader, false).await?;
        self.possible_since = Some(since);
        if let Some(third) = record.excluded.iter().flatten().next() {
            let needs_copy = is_first_primary(cluster, leader) || cluster.has_no_database(third);
            if since.elapsed() < if needs_copy { COPY_TIME } else { RESTART_TIME } {
                return Err(format!("{third} does not follow {leader} yet").into());
            }
        }
        write(&member.keys, cluster, &record).await?;
        Ok(())
    }
}

/// A member that the hook could approve. This is only advice, so it ignores permits.
async fn electable(member: &Member, cluster: &Cluster, servers: &[String; SERVERS]) -> Option<String> {
    let reports = &Survey::take(member, cluster).await.reports;
    let can_win = |candidate: &&String| {
        let observation = Observation { candidate: *candidate, is_fenced: true, has_standing_permits: false, reports };
        cluster.may_lead(candidate) && decide_first(&Census { observation, servers, followers: &[], is_held: false }).is_ok()
    };
    servers.iter().find(can_win).cloned()
}

/// Whether this member may become the primary without a record, because no other server has a copy of its database. Gateways do
/// not use it until a standby has followed it, and the watchers have created the record.
pub fn has_only_copy(cluster: &Cluster, name: &str) -> bool {
    // In a manual setup, an administrator declares that by disabling the gate and deleting Patroni's list of standbys.
    let is_declared = is_first_primary(cluster, name) || (cluster.entry(OFF_KEY).is_some() && cluster.entry(SYNC).is_none());
    let others: Vec<_> = cluster.members().into_iter().filter(|other| *other != name).collect();
    is_declared || (others.len() == SERVERS - 1 && others.iter().all(|other| cluster.has_no_database(other)))
}

fn is_first_primary(cluster: &Cluster, name: &str) -> bool {
    cluster.entry(FIRST_PRIMARY).is_some_and(|entry| entry.value == name)
}

/// Checks the conditions that etcd shows, and returns the servers' names.
pub fn check_cluster(cluster: &Cluster) -> Result<[String; SERVERS], String> {
    let members = cluster.members();
    let settings = cluster.json(CONFIG);
    let is_synchronous = is_on(&settings["synchronous_mode"]) || settings["synchronous_mode"] == "quorum";
    if cluster.entry(OFF_KEY).is_some() {
        return Err("an administrator has disabled the gate. `cairn promotion-gate enable PATRONI_CONFIG` undoes that".to_owned());
    }
    if cluster.is_paused() {
        return Err("Patroni is paused. Run `patronictl resume`".to_owned());
    }
    if let Some(name) = members.iter().find(|name| !is_on(&cluster.member(name)["tags"][TAG])) {
        return Err(format!("{name} lacks the Patroni tag {TAG}"));
    }
    if cluster.entry(CONFIG).is_none() {
        return Err("Patroni has not created the cluster yet".to_owned());
    }
    if !is_synchronous || !is_on(&settings["synchronous_mode_strict"]) {
        return Err("Patroni's synchronous_mode or synchronous_mode_strict is off".to_owned());
    }
    crate::settings::check_cluster(cluster)?;
    if let Some(name) = members.iter().find(|name| is_on(&cluster.member(name)["tags"]["clonefrom"])) {
        return Err(format!("{name} has the Patroni tag clonefrom, and the gate permits only copies of the primary"));
    }
    cluster.check_size()?;
    let mut names: Vec<_> = cluster.servers().into_keys().collect();
    // A record excludes a lost member by its name, which only Patroni's quorum may still have.
    for voter in cluster.voters() {
        if !names.iter().any(|name| name.eq_ignore_ascii_case(&voter)) {
            names.push(voter);
        }
    }
    names.try_into().map_err(|names: Vec<_>| format!("the gate needs three members, and Patroni has had {}", names.len()))
}

/// The first record for the lock's holder. `is_fenced` means that every lease had ended before this call.
pub async fn prove(
    member: &Member,
    cluster: &Cluster,
    permits: &mut Permits,
    candidate: &str,
    is_fenced: bool,
) -> Result<Record<String>, Delay> {
    let servers = &check_cluster(cluster)?;
    let candidate = &candidate.to_owned();
    let cleared = permits.cleared(member, cluster).await;
    let survey = Survey::take(member, cluster).await;
    let (reports, uncleared): (Vec<WalReport<String>>, Vec<_>) =
        survey.reports.into_iter().partition(|report| cleared.contains(&report.server));
    // The other two could otherwise exclude a healthy member.
    if let Some(report) = uncleared.iter().find(|report| cluster.members().contains(&report.server.as_str())) {
        return Err(format!("Patroni on {} has not finished a cycle yet", report.server).into());
    }
    let mut is_held = false;
    for report in &reports {
        is_held |= holds::is_held(member, cluster, &report.server).await?;
    }
    let is_primary = reports.iter().any(|report| report.server == *candidate && report.is_primary);
    let followers = if is_primary && !is_held { member.followers(cluster, candidate).await? } else { Vec::new() };
    let observation = Observation { candidate, is_fenced, has_standing_permits: false, reports: &reports };
    decide_first(&Census { observation, servers, followers: &followers, is_held }).map_err(|obstacle| {
        let silences = survey.silent.iter().map(|(name, error)| format!("{name} does not respond ({error})"));
        let reason = std::iter::once(obstacle.to_string()).chain(silences).collect::<Vec<_>>().join("; ");
        match obstacle {
            // The other members can still have the database from before a restore.
            Obstacle::Prefer(better) if !is_first_primary(cluster, candidate) => Delay { reason, better: Some(better) },
            _ => reason.into(),
        }
    })
}

/// The compare-and-swap of a first record. Returns whether it has succeeded.
pub async fn write(keys: &Keys, cluster: &Cluster, record: &Record<String>) -> Result<bool, String> {
    let changes = [Change::put(RECORD_KEY, json!(record).to_string()), Change::Delete(FIRST_PRIMARY.to_owned())];
    let is_written = keys.transact(cluster, &[RECORD_KEY, OFF_KEY, LEADER, CONFIG, FIRST_PRIMARY], &changes).await?;
    if is_written {
        let approved = &record.approved;
        tracing::info!(approved.server, approved.timeline, excluded = ?record.excluded, "created the record of approvals");
    }
    Ok(is_written)
}

/// Ends the exclusions of a first record for the members that have followed the permitted primary.
pub async fn admit_followers(
    member: &Member,
    cluster: &Cluster,
    permits: &mut Permits,
    record: &Record<String>,
) -> Result<(), String> {
    if record.is_overridden() || !cluster.members().into_iter().any(|name| record.excludes(&name.to_owned())) {
        return Ok(());
    }
    let cleared = permits.cleared(member, cluster).await;
    let mut reports = Survey::take(member, cluster).await.reports;
    reports.retain(|report| cleared.contains(&report.server));
    if !reports.iter().any(|report| record.excludes(&report.server)) {
        return Ok(());
    }
    let followers = member.followers(cluster, &record.approved.server).await?;
    if let Some(next) = record.with_followers(&reports, &followers)
        && member.keys.transact(cluster, &[RECORD_KEY, LEADER], &[Change::put(RECORD_KEY, json!(next).to_string())]).await?
    {
        tracing::info!(excluded = ?next.excluded, "an excluded member has followed the primary, and can be promoted again");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const EMPTY: &str = r#"{"role": "uninitialized"}"#;
    const TAGGED: &str = r#"{"role": "replica", "tags": {"cairn_gate": true}}"#;

    #[test]
    fn only_a_declaration_or_two_empty_members_replace_the_proof() {
        let sync = (SYNC, r#"{"leader": "a"}"#);
        let cases: [(&[_], bool); 8] = [
            (&[], false),
            (&[("members/b", EMPTY), ("members/c", EMPTY), sync], true),
            (&[("members/b", EMPTY)], false),
            (&[("members/b", EMPTY), ("members/c", TAGGED)], false),
            (&[(FIRST_PRIMARY, "a"), sync], true),
            (&[(FIRST_PRIMARY, "b")], false),
            (&[(OFF_KEY, "true")], true),
            (&[(OFF_KEY, "true"), sync], false),
        ];
        for (entries, expected) in cases {
            assert_eq!(has_only_copy(&Cluster::of(&[&[("members/a", TAGGED)], entries].concat()), "a"), expected, "{entries:?}");
        }
    }

    #[test]
    fn a_lost_member_needs_a_name() {
        let strict = (CONFIG, r#"{"synchronous_mode": "quorum", "synchronous_mode_strict": true}"#);
        let with = |sync| check_cluster(&Cluster::of(&[strict, ("members/a", TAGGED), ("members/B", TAGGED), (SYNC, sync)]));
        assert_eq!(with(r#"{"leader": "c", "sync_standby": "a,b"}"#).unwrap(), ["B", "a", "c"]);
        assert!(with(r#"{"leader": "a", "sync_standby": "b"}"#).unwrap_err().contains("has had 2"));
    }
}
