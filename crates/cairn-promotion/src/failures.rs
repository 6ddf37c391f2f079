//! The *failures* in etcd, which say whose promotion has failed, and why (ADR 118). They only order the candidates.

use std::cmp::Ordering;
use std::time::Duration;

use cairn_catalog::postgres::gate::{Contest, Record};
use cairn_catalog::postgres::gate_view::RECORD_KEY;
use serde_json::json;

use crate::cluster::{Cluster, FAILOVER, LEADER};
use crate::keys::{Change, Keys};
use crate::survey::Survey;

const FOLDER: &str = "cairn-gate-failures/";
/// How long a failure counts while no member becomes the primary.
const SECONDS: u64 = 120;

/// How long a candidate may go without progress. A working hook ends with its first attempt after Patroni's `ttl`, and a refused
/// member skips the leader race for a `ttl`.
pub fn turn(cluster: &Cluster) -> Duration {
    cluster.ttl() + Duration::from_secs(10)
}

/// Each member's failure with its reason, which is a clause. The latest one is last.
pub fn list(cluster: &Cluster) -> Vec<(&str, &str)> {
    let mut found: Vec<_> = cluster.0.iter().filter_map(|(key, entry)| Some((key.strip_prefix(FOLDER)?, entry))).collect();
    found.sort_by_key(|(_, entry)| entry.revision);
    found.into_iter().map(|(name, entry)| (name, entry.value.as_str())).collect()
}

/// The change that records a failure.
pub async fn entry(keys: &Keys, name: &str, reason: &str) -> Result<Change, String> {
    Ok(Change::Put { key: format!("{FOLDER}{name}"), value: reason.to_owned(), lease: Some(keys.grant(SECONDS).await?) })
}

/// Replaces `record` with `next`, and records the failure that this change shows. This is the compare-and-swap of a driver,
/// and the leader key is the fence.
pub async fn write_record(
    keys: &Keys,
    cluster: &Cluster,
    record: &Record<String>,
    next: &Record<String>,
) -> Result<bool, String> {
    let mut changes = vec![Change::put(RECORD_KEY, json!(next).to_string())];
    if let Some(reason) = shown_by(record, next) {
        changes.push(entry(keys, &record.approved.server, &reason).await?);
    }
    keys.transact(cluster, &[RECORD_KEY, LEADER], &changes).await
}

/// A withdrawal shows a failure of the approved server. So does its approval for a further timeline, which is its last try while
/// it has a successor.
fn shown_by(record: &Record<String>, next: &Record<String>) -> Option<String> {
    let name = &record.approved.server;
    let event = match next.approved.timeline.cmp(&record.approved.timeline) {
        Ordering::Less => "has not finished an approved promotion",
        Ordering::Greater if next.approved.server == *name => "has restarted as a standby since its last promotion",
        _ => return None,
    };
    Some(format!("{name} {event}. See its Patroni's log"))
}

/// Lets the next election start without failures.
pub async fn clear(keys: &Keys, cluster: &Cluster) -> Result<(), String> {
    let changes: Vec<_> = list(cluster).iter().map(|(name, _)| Change::Delete(format!("{FOLDER}{name}"))).collect();
    if !changes.is_empty() {
        keys.transact(cluster, &[RECORD_KEY, LEADER], &changes).await?;
    }
    Ok(())
}

pub fn contest<'a>(cluster: &Cluster, record: &'a Record<String>, survey: &'a Survey) -> Contest<'a, String> {
    Contest {
        record,
        reports: &survey.reports,
        eligible: cluster.members().into_iter().filter(|name| cluster.may_lead(name)).map(str::to_owned).collect(),
        failed: list(cluster).into_iter().map(|(name, _)| name.to_owned()).collect(),
        proposed: cluster.json(FAILOVER)["member"].as_str().map(str::to_owned),
    }
}

#[cfg(test)]
pub mod tests {
    use cairn_catalog::postgres::gate::{Approval, Permit, WalReport};

    use super::*;

    /// Member `a` is approved for timeline 1.
    pub fn record() -> Record<String> {
        let approved = Approval { server: "a".to_owned(), timeline: 1, permit: Permit::Only(0) };
        Record { system: 1, first_timeline: 1, approved, previous: None, excluded: [None, None], is_proved: false }
    }

    /// After [`record`], this running standby is approved for timeline 2.
    pub fn approval_of(name: &str) -> Record<String> {
        let approved = Approval { server: name.to_owned(), timeline: 2, permit: Permit::Only(1) };
        Record { approved, previous: Some(record().approved), ..record() }
    }

    /// Standbys on timeline 1, with their final positions.
    pub fn standbys(positions: &[(&str, u32)]) -> Survey {
        let report = |&(name, position): &(&str, u32)| WalReport {
            server: name.to_owned(),
            incarnation: 1,
            system: 1,
            is_primary: false,
            is_waiting_for_wal: true,
            received: None,
            replayed: position.into(),
            timeline: 1,
            newest_timeline: 1,
        };
        Survey { reports: positions.iter().map(report).collect(), ..Survey::default() }
    }

    /// The best candidate, and the successor of `b`. The failures are in the order of `failed`.
    fn choice(record: &Record<String>, survey: &Survey, failed: &[&str], c: &str) -> (String, Option<String>) {
        let keys: Vec<_> = failed.iter().map(|name| format!("{FOLDER}{name}")).collect();
        let mut entries = vec![("members/a", "{}"), ("members/b", "{}"), ("members/c", c), (FAILOVER, r#"{"member": "b"}"#)];
        entries.extend(keys.iter().map(|key| (key.as_str(), "a reason")));
        let contest = contest(&Cluster::of(&entries), record, survey);
        (contest.best().unwrap().clone(), contest.successor(&"b".to_owned()).cloned())
    }

    #[test]
    fn a_withdrawal_or_a_second_approval_in_a_row_is_a_failure() {
        assert!(shown_by(&approval_of("b"), &record()).unwrap().starts_with("b has not finished"));
        assert!(shown_by(&record(), &approval_of("a")).unwrap().starts_with("a has restarted"));
        assert_eq!(shown_by(&record(), &approval_of("b")), None);
        assert_eq!(shown_by(&approval_of("b"), &approval_of("b")), None);
    }

    #[test]
    fn members_take_turns_in_the_order_of_their_failures() {
        let survey = standbys(&[("b", 5), ("c", 5)]);
        for record in [record(), approval_of("b")] {
            assert_eq!(choice(&record, &survey, &[], "{}"), ("b".into(), None));
            assert_eq!(choice(&record, &survey, &["b"], "{}"), ("c".into(), Some("c".into())));
            assert_eq!(choice(&record, &survey, &["c", "b"], "{}"), ("c".into(), Some("c".into())));
            assert_eq!(choice(&record, &survey, &["b", "c"], "{}"), ("b".into(), None));
        }
    }

    #[test]
    fn a_failed_member_keeps_its_turn_if_no_other_can_be_approved() {
        let stays = ("b".to_owned(), None);
        for record in [record(), approval_of("b")] {
            assert_eq!(choice(&record, &standbys(&[("b", 5), ("c", 4)]), &["b"], "{}"), stays);
            assert_eq!(choice(&record, &standbys(&[("b", 5), ("c", 5)]), &["b"], r#"{"tags": {"nofailover": true}}"#), stays);
            // A third server proves that no commit is only on `b`.
            assert_eq!(choice(&record, &standbys(&[("a", 3), ("b", 5), ("c", 4)]), &["b"], "{}").1.unwrap(), "c");
        }
    }

    #[test]
    fn a_member_that_may_have_started_its_timeline_has_no_successor() {
        let mut survey = standbys(&[("a", 5), ("c", 5), ("b", 5)]);
        survey.reports[2].newest_timeline = 2;
        assert_eq!(choice(&approval_of("b"), &survey, &["b"], "{}"), ("b".into(), None));
        survey.reports.pop();
        assert_eq!(choice(&approval_of("b"), &survey, &["b"], "{}").1, None);
    }
}
