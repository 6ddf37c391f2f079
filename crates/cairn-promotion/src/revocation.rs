//! Takes the leader lock from a member whose promotion hangs (ADR 118). Patroni renews that lock for as long as it waits.

use cairn_catalog::postgres::decisions::Lsn;
use cairn_catalog::postgres::gate::Record;
use cairn_catalog::postgres::gate_view::RECORD_KEY;
use serde_json::json;
use tokio::time::Instant;

use crate::cluster::{CONFIG, Cluster, FAILOVER, LEADER};
use crate::failures;
use crate::keys::{Change, Keys};
use crate::survey::Survey;

/// The furthest that the lock's holder has come. A server that crashes and replays the same WAL again makes no progress.
#[derive(Clone, Copy, PartialEq)]
struct Progress {
    lock_revision: i64,
    approved_timeline: i64,
    /// A timeline and a position.
    replayed: Option<(i64, Lsn)>,
}

/// The holder's progress, and when this watcher first saw it.
#[derive(Default)]
pub struct LockTimer(Option<(Progress, Instant)>);

#[derive(Debug, PartialEq, Eq)]
pub struct Revocation {
    holder: String,
    /// The member to propose. Without one, the holder can take the lock again, and runs a new hook.
    rival: Option<String>,
}

impl LockTimer {
    /// Returns a revocation once it is due.
    pub fn observe(&mut self, cluster: &Cluster, record: &Record<String>, survey: &Survey, now: Instant) -> Option<Revocation> {
        let lock_revision = cluster.revision(LEADER);
        let earlier = self.0.take().filter(|(earlier, _)| earlier.lock_revision == lock_revision);
        // The fence of an override has no member's name.
        let holder = cluster.leader().filter(|name| cluster.members().contains(name) && !cluster.is_paused())?.to_owned();
        let report = survey.report(&holder);
        if report.is_some_and(|report| report.is_primary) {
            return None;
        }
        let replayed = report.map(|report| (report.timeline, report.replayed));
        let mut progress = Progress { lock_revision, approved_timeline: record.approved.timeline, replayed };
        if let Some((earlier, _)) = earlier {
            progress.approved_timeline = progress.approved_timeline.max(earlier.approved_timeline);
            progress.replayed = progress.replayed.max(earlier.replayed);
        }
        let since = earlier.filter(|(earlier, _)| *earlier == progress).map_or(now, |(_, since)| since);
        self.0 = Some((progress, since));
        // A silent approved server may be a primary that only this member cannot reach.
        if now < since + failures::turn(cluster) || (report.is_none() && holder == record.approved.server) {
            return None;
        }
        let contest = failures::contest(cluster, record, survey);
        let rival = contest.rival(&holder).cloned();
        // Patroni changes this role once the hook has succeeded.
        let is_in_hook = cluster.member(&holder)["role"] == "replica";
        // If promotions are slow on every server, the last one gets the time that it needs.
        let has_untried_rival = rival.as_ref().is_some_and(|rival| !contest.failed.contains(rival));
        (is_in_hook || has_untried_rival).then_some(Revocation { holder, rival })
    }
}

impl Revocation {
    pub async fn execute(&self, keys: &Keys, cluster: &Cluster) -> Result<(), String> {
        let holder = &self.holder;
        let reason = format!("the promotion of {holder} has hung. Check its pre_promote hook and its disks");
        let mut changes = self.changes(cluster);
        changes.push(failures::entry(keys, holder, &reason).await?);
        if keys.transact(cluster, &[RECORD_KEY, LEADER, CONFIG], &changes).await? {
            tracing::warn!(proposed = self.rival, "revoked the leader lock, because {reason}");
        }
        Ok(())
    }

    /// The holder may have been promoted since its report, and a gateway may have a lease on it. The record therefore gets a new
    /// revision, so that no earlier release or demotion spares the next hook its wait for that lease (P14).
    fn changes(&self, cluster: &Cluster) -> Vec<Change> {
        let mut changes = vec![Change::Delete(LEADER.to_owned())];
        changes.extend(cluster.entry(RECORD_KEY).map(|record| Change::put(RECORD_KEY, &record.value)));
        changes.extend(self.rival.iter().map(|rival| Change::put(FAILOVER, json!({ "member": rival }).to_string())));
        changes
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::failures::tests::{approval_of, record, standbys};

    const PROMOTED: (&str, &str) = ("members/b", r#"{"role": "promoted"}"#);
    const C_HAS_FAILED: (&str, &str) = ("cairn-gate-failures/c", "a reason");

    /// Member `b` holds the lock, and runs its hook. `more` replaces or adds keys.
    fn cluster(more: &[(&str, &str)]) -> Cluster {
        let replica = r#"{"role": "replica"}"#;
        let keys =
            [(CONFIG, r#"{"ttl": 20}"#), (RECORD_KEY, "{}"), ("members/b", replica), ("members/c", replica), (LEADER, "b")];
        Cluster::of(&[&keys[..], more].concat())
    }

    fn revocation(rival: Option<&str>) -> Revocation {
        Revocation { holder: "b".to_owned(), rival: rival.map(str::to_owned) }
    }

    /// The result after an hour without a change.
    fn after_a_stall(cluster: &Cluster, record: &Record<String>, survey: &Survey) -> Option<Revocation> {
        let (mut timer, start) = (LockTimer::default(), Instant::now());
        assert_eq!(timer.observe(cluster, record, survey, start), None);
        timer.observe(cluster, record, survey, start + Duration::from_hours(1))
    }

    #[test]
    fn a_hung_hook_loses_the_lock_with_or_without_a_rival() {
        let (level, ahead) = (standbys(&[("b", 5), ("c", 5)]), standbys(&[("b", 5), ("c", 4)]));
        for record in [record(), approval_of("b")] {
            assert_eq!(after_a_stall(&cluster(&[]), &record, &level), Some(revocation(Some("c"))));
            assert_eq!(after_a_stall(&cluster(&[C_HAS_FAILED]), &record, &level), Some(revocation(Some("c"))));
            assert_eq!(after_a_stall(&cluster(&[]), &record, &ahead), Some(revocation(None)));
        }
        let silent = standbys(&[("a", 5), ("c", 5)]);
        assert_eq!(after_a_stall(&cluster(&[]), &record(), &silent), Some(revocation(Some("c"))));
    }

    #[test]
    fn a_slow_promotion_gives_way_only_to_a_member_without_a_failure() {
        let (record, mut survey) = (approval_of("b"), standbys(&[("b", 5), ("c", 5)]));
        assert_eq!(after_a_stall(&cluster(&[PROMOTED]), &record, &survey), Some(revocation(Some("c"))));
        assert_eq!(after_a_stall(&cluster(&[PROMOTED, C_HAS_FAILED]), &record, &survey), None);
        survey.reports[0].newest_timeline = 2;
        assert_eq!(after_a_stall(&cluster(&[PROMOTED]), &record, &survey), None);
    }

    #[test]
    fn a_possible_primary_an_override_and_a_paused_cluster_keep_the_lock() {
        let (record, mut survey) = (approval_of("b"), standbys(&[("b", 5), ("c", 5)]));
        assert_eq!(after_a_stall(&cluster(&[(CONFIG, r#"{"pause": true}"#)]), &record, &survey), None);
        assert_eq!(after_a_stall(&cluster(&[]), &record, &standbys(&[("a", 5), ("c", 5)])), None);
        assert_eq!(after_a_stall(&cluster(&[(LEADER, "cairn-override")]), &record, &survey), None);
        survey.reports[0].is_primary = true;
        assert_eq!(after_a_stall(&cluster(&[]), &record, &survey), None);
    }

    #[test]
    fn only_a_new_lock_a_new_approval_or_further_replay_restarts_the_timer() {
        for (more, later, position, due) in [
            (&[][..], record(), 6, 59),
            (&[(LEADER, "b")], record(), 5, 59),
            (&[], approval_of("b"), 5, 59),
            (&[(RECORD_KEY, "{}"), PROMOTED], record(), 5, 30),
            (&[], record(), 4, 30),
        ] {
            let (mut timer, start) = (LockTimer::default(), Instant::now());
            assert_eq!(timer.observe(&cluster(&[]), &record(), &standbys(&[("b", 5), ("c", 9)]), start), None);
            let survey = standbys(&[("b", position), ("c", 9)]);
            let is_due =
                |seconds: &u64| timer.observe(&cluster(more), &later, &survey, start + Duration::from_secs(*seconds)).is_some();
            assert_eq!((29..99).find(is_due), Some(due), "{more:?} at {position}");
        }
    }

    #[test]
    fn a_missed_query_does_not_restart_the_timer() {
        let (mut timer, start) = (LockTimer::default(), Instant::now());
        let (responds, silent) = (standbys(&[("b", 5), ("c", 5)]), standbys(&[("c", 5)]));
        let rounds = [(&responds, 0), (&silent, 20), (&silent, 30), (&responds, 31)].map(|(survey, seconds)| {
            timer.observe(&cluster(&[]), &approval_of("b"), survey, start + Duration::from_secs(seconds)).is_some()
        });
        assert_eq!(rounds, [false, false, false, true]);
    }

    #[test]
    fn a_revocation_rewrites_the_record_unchanged() {
        let expected = [Change::Delete(LEADER.into()), Change::put(RECORD_KEY, "{}"), Change::put(FAILOVER, r#"{"member":"c"}"#)];
        assert_eq!(revocation(Some("c")).changes(&cluster(&[])), expected);
    }
}
