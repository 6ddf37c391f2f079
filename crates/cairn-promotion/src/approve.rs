//! The decision of Patroni's `pre_promote` hook. Only this module approves a server that Patroni has chosen.

use std::time::Duration;

use cairn_catalog::postgres::gate::{Decision, Record, Refusal};
use cairn_catalog::postgres::gate_view::RECORD_KEY;
use tokio::time::{Instant, sleep};

use crate::cluster::{Cluster, FAILOVER, LEADER};
use crate::keys::Change;
use crate::member::Member;
use crate::permits::Permits;
use crate::refusal::explain;
use crate::survey::Survey;
use crate::{creation, disk, failures};

/// The length of a gateway's lease (P4).
pub const LEASE: Duration = Duration::from_secs(3);
/// The key that gateways create when they release the leader lock (P7).
const RELEASED: &str = "cairn-failover-cooldown";
/// In a switchover, the old primary's last WAL may still be on its way to the candidate.
const CATCH_UP: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

enum Outcome {
    Approved,
    Refused(String),
    /// Another attempt may succeed.
    Pending(String),
}

/// Retries until this member is approved or refused, or until Patroni's `ttl` has passed. The error is a clause with the reason
/// for the refusal.
pub async fn run(member: &Member) -> Result<(), String> {
    let start = Instant::now();
    let mut hook =
        Hook { member, lock: None, permits: Permits::default(), timeout: Cluster::default().ttl(), has_reported_disk: false };
    let mut logged = String::new();
    loop {
        let reason = match hook.attempt().await {
            Ok(Outcome::Approved) => return Ok(()),
            Ok(Outcome::Refused(reason)) => return Err(reason),
            Ok(Outcome::Pending(reason)) | Err(reason) => reason,
        };
        if start.elapsed() >= hook.timeout {
            return Err(reason);
        }
        if reason != logged {
            tracing::info!("{} waits for its approval, because {reason}", member.name);
            logged = reason;
        }
        sleep(RETRY_INTERVAL).await;
    }
}

struct Hook<'a> {
    member: &'a Member,
    /// The revision of this member's leader key, and when the hook first saw it.
    lock: Option<(i64, Instant)>,
    permits: Permits,
    /// How long the hook retries. This is Patroni's `ttl`, because a refusal keeps the member out of the leader race for that
    /// long.
    timeout: Duration,
    has_reported_disk: bool,
}

impl Hook<'_> {
    async fn attempt(&mut self) -> Result<Outcome, String> {
        let Member { name, keys, .. } = self.member;
        let asked = Instant::now();
        let cluster = keys.read().await?;
        self.timeout = cluster.ttl();
        if cluster.leader() != Some(name) {
            return Ok(Outcome::Refused(format!("{} holds the leader lock", cluster.leader().unwrap_or("no member"))));
        }
        let record = match cluster.record() {
            Ok(record) => record,
            Err(reason) => return Ok(Outcome::Refused(reason)),
        };
        if let Err(reason) = cluster.check_size().and_then(|()| crate::settings::check_candidate(&self.member.config, &cluster)) {
            return Ok(Outcome::Refused(reason));
        }
        // Every lease on the old primary has ended one lease length after this member got the lock. If the leader key has
        // changed, that wait starts again.
        self.lock.take_if(|(revision, _)| *revision != cluster.revision(LEADER));
        let (_, seen) = *self.lock.get_or_insert((cluster.revision(LEADER), Instant::now()));
        let Some(record) = record else { return Box::pin(self.approve_first(&cluster, asked >= seen + LEASE)).await };
        if asked < seen + LEASE && !leases_ended_with_lock(&cluster, &record) {
            return Ok(Outcome::Pending("a gateway may still have a lease".to_owned()));
        }

        let is_enough = |survey: &Survey| !matches!(survey.decide(&record, name), Decision::Refuse(_));
        let survey = Survey::until(self.member, &cluster, CATCH_UP, is_enough).await;
        match survey.decide(&record, name) {
            Decision::Keep => Ok(Outcome::Approved),
            Decision::Approve(next) => {
                if let Some(outcome) = self.give_way(&cluster, &record).await? {
                    return Ok(outcome);
                }
                if !failures::write_record(keys, &cluster, &record, &next).await? {
                    return Ok(Outcome::Pending("the record or the leader lock has changed".to_owned()));
                }
                tracing::info!("{name} is approved for timeline {}", next.approved.timeline);
                Ok(Outcome::Approved)
            }
            Decision::Withdraw(next) => {
                failures::write_record(keys, &cluster, &record, &next).await?;
                Ok(Outcome::Pending(format!("the unused approval of {} is being withdrawn", record.approved.server)))
            }
            Decision::Restart(server) => {
                if !cluster.is_paused()
                    && let Err(error) = self.member.restart(&cluster, &server).await
                {
                    tracing::warn!("{error}");
                }
                sleep(CATCH_UP).await;
                Ok(Outcome::Pending(format!("{server} must restart before its approval can be withdrawn")))
            }
            Decision::Refuse(refusal) => self.refuse(&cluster, &record, &survey, &refusal).await,
        }
    }

    /// Decides without a record.
    async fn approve_first(&mut self, cluster: &Cluster, is_fenced: bool) -> Result<Outcome, String> {
        let Member { name, keys, config, .. } = self.member;
        if let Some(data_dir) = &config.data_dir {
            disk::check(name, data_dir)?;
        }
        if creation::has_only_copy(cluster, name) {
            tracing::info!("{name} is promoted without a record, because no other member has its database");
            return Ok(Outcome::Approved);
        }
        match creation::prove(self.member, cluster, &mut self.permits, name, is_fenced).await {
            Ok(record) if creation::write(keys, cluster, &record).await? => Ok(Outcome::Approved),
            Ok(_) => Ok(Outcome::Pending("the record or the leader lock has changed".to_owned())),
            Err(delay) if delay.better.is_some() && is_fenced => self.release(cluster, delay.reason).await,
            Err(delay) => {
                sleep(CATCH_UP).await;
                Ok(Outcome::Pending(delay.reason))
            }
        }
    }

    /// Returns an outcome if this member could be approved, but its promotion has failed before or would fail now (ADR 118).
    async fn give_way(&mut self, cluster: &Cluster, record: &Record<String>) -> Result<Option<Outcome>, String> {
        let Member { name, keys, config, .. } = self.member;
        let shortage = config.data_dir.as_deref().and_then(|data_dir| disk::check(name, data_dir).err());
        if let Some(reason) = &shortage
            && !self.has_reported_disk
        {
            self.has_reported_disk = keys.transact(cluster, &[LEADER], &[failures::entry(keys, name, reason).await?]).await?;
        } else if let Some((_, reason)) = failures::list(cluster).into_iter().find(|(failed, _)| failed == name) {
            let successor = |survey: &Survey| failures::contest(cluster, record, survey).successor(name).cloned();
            let survey = Survey::until(self.member, cluster, CATCH_UP, |survey| successor(survey).is_some()).await;
            if let Some(successor) = successor(&survey) {
                return self.release(cluster, format!("{successor} can take over, and {reason}")).await.map(Some);
            }
        }
        // While this member holds the lock, the others stream its WAL, and can become successors.
        Ok(shortage.map(Outcome::Pending))
    }

    async fn refuse(
        &self,
        cluster: &Cluster,
        record: &Record<String>,
        survey: &Survey,
        refusal: &Refusal<String>,
    ) -> Result<Outcome, String> {
        let name = &self.member.name;
        let (reason, _) = explain(refusal, name, record, survey);
        let timeline = record.approved.timeline;
        let is_heading_for_timeline =
            survey.report(name).is_some_and(|own| !own.is_primary && own.timeline < timeline && own.newest_timeline == timeline);
        let may_catch_up = is_heading_for_timeline && !record.excludes(name);
        Ok(match refusal {
            Refusal::Silent(_) | Refusal::NoSecondServer | Refusal::NotFenced => Outcome::Pending(reason),
            Refusal::WrongTimeline(_) if may_catch_up => Outcome::Pending(reason),
            Refusal::Behind(_) | Refusal::WrongTimeline(_) | Refusal::Unapproved(_) => self.release(cluster, reason).await?,
        })
    }

    /// Refuses this member in favour of another, so that Patroni releases the lock.
    async fn release(&self, cluster: &Cluster, reason: String) -> Result<Outcome, String> {
        // Delete Patroni's failover key. While it exists, Patroni would shut this server down before it releases the lock, and
        // that shutdown never ends while a server with more WAL streams from this one. The watchers propose a server once the
        // lock is free.
        if cluster.entry(FAILOVER).is_some() && !cluster.is_paused() {
            self.member.keys.transact(cluster, &[LEADER], &[Change::Delete(FAILOVER.to_owned())]).await?;
        }
        Ok(Outcome::Refused(reason))
    }
}

/// Whether no lease has outlasted the previous leader lock. Either of two events after the last approval proves that:
///
/// - Gateways have released the lock early (P7).
/// - The approved server's Patroni reports that server as demoted. It has then stopped the server, and needs a new approval to
///   promote it again.
fn leases_ended_with_lock(cluster: &Cluster, record: &Record<String>) -> bool {
    let is_after_approval = |key: &str| cluster.revision(key) > cluster.revision(RECORD_KEY);
    let server = &record.approved.server;
    is_after_approval(RELEASED)
        || (is_after_approval(&format!("members/{server}")) && cluster.member(server)["role"] == "demoted")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_release_or_a_demotion_since_the_approval_spares_the_wait() {
        let approved = r#"{"system": 1, "first_timeline": 1, "previous": null, "excluded": [null, null],
            "approved": {"server": "a", "timeline": 1, "permit": {"only": 1}}}"#;
        let record = (RECORD_KEY, approved);
        let released = (RELEASED, "a");
        let demoted = r#"{"role": "demoted"}"#;
        for (entries, expected) in [
            ([record, released], true),
            ([record, ("members/a", demoted)], true),
            ([released, record], false),
            ([("members/a", demoted), record], false),
            ([record, ("members/b", demoted)], false),
            ([record, ("members/a", r#"{"role": "replica"}"#)], false),
        ] {
            let cluster = Cluster::of(&entries);
            assert_eq!(leases_ended_with_lock(&cluster, &cluster.record().unwrap().unwrap()), expected, "{entries:?}");
        }
    }
}
