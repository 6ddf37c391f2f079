//! The *watcher*, which runs on each member all the time, and does what a hook cannot. A hook can hang. Patroni also runs no hook
//! when a primary resumes, or while no member tries to take the leader lock. The watcher publishes its observations to etcd, as
//! its *view*. It approves no candidate.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::postgres::gate::{Decision, Record, Refusal};
use cairn_catalog::postgres::gate_view::{GateView, RECORD_KEY, SERVERS_KEY, VIEWS_FOLDER};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::{Cluster, LEADER, SERVERS};
use crate::creation::{self, Creation};
use crate::keys::Change;
use crate::member::Member;
use crate::permits::Permits;
use crate::readmission::Readmission;
use crate::refusal::explain;
use crate::rejoining::Rejoining;
use crate::revocation::LockTimer;
use crate::survey::Survey;
use crate::{compaction, failures, overriding, settings};

const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// How often the watcher rereads its files, and queries the servers of a healthy cluster.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// How long a published view stays in etcd.
const VIEW_SECONDS: u64 = 30;
/// How long the watcher waits without a leader before it proposes a candidate. Patroni's own election comes first, and a
/// `failover` key would slow it down.
const ELECTION_TIME: Duration = Duration::from_secs(5);

pub async fn run(path: &Path) -> Result<(), String> {
    let name = Member::load(path)?.name;
    tracing::info!("watching the promotion gate as the member {name}");
    let mut watcher = Watcher::default();
    let mut readmission = Readmission::default();
    let mut rejoining = Rejoining::default();
    let reads = watch::Sender::new(None);
    let follower = || Reads::Follow(reads.subscribe());
    tokio::join!(
        repeat(path, Reads::Publish(&reads), async |member, cluster| watcher.round(member, cluster).await),
        repeat(path, follower(), overriding::round),
        repeat(path, follower(), async |member, cluster| readmission
            .round(member, cluster)
            .await
            .and(rejoining.round(member, cluster).await)),
        repeat(path, follower(), async |member, cluster| settings::round(member, cluster)
            .await
            .and(compaction::round(member, cluster).await))
    );
    Ok(())
}

/// A read of etcd, and when it began.
type Read = Option<(Instant, Arc<Cluster>)>;

/// How a loop shares reads of etcd. While the cluster is settled, one read serves all loops, which spares etcd most of its work.
enum Reads<'a> {
    Publish(&'a watch::Sender<Read>),
    Follow(watch::Receiver<Read>),
}

impl Reads<'_> {
    async fn read(&self, member: &Member) -> Result<Arc<Cluster>, String> {
        let began = Instant::now();
        let cluster = Arc::new(member.keys.read().await?);
        if let Self::Publish(sender) = self {
            sender.send_replace(Some((began, Arc::clone(&cluster))));
        }
        Ok(cluster)
    }

    /// Waits for the next round. Returns a shared read that began after this call, and so shows the last round's changes.
    async fn wait(&mut self, is_settled: bool) -> Option<Arc<Cluster>> {
        let ended = Instant::now();
        match self {
            Self::Follow(receiver) if is_settled => {
                let next = receiver.wait_for(|read| read.as_ref().is_some_and(|(began, _)| *began > ended));
                let read = timeout(2 * ROUND_INTERVAL, next).await.ok()?.ok()?;
                read.as_ref().map(|(_, cluster)| Arc::clone(cluster))
            }
            _ => {
                sleep(ROUND_INTERVAL).await;
                None
            }
        }
    }
}

/// Calls `round` for ever, each time with a new read of etcd. It logs an error once, until the error changes.
async fn repeat(path: &Path, mut reads: Reads<'_>, mut round: impl AsyncFnMut(&Member, &Cluster) -> Result<(), String>) {
    let mut loaded = None::<(Member, Instant)>;
    let mut last_error = None;
    let mut shared = None;
    loop {
        let mut is_calm = false;
        let result = async {
            loaded.take_if(|(_, time)| time.elapsed() >= REFRESH_INTERVAL);
            let (member, _) = match &mut loaded {
                Some(loaded) => loaded,
                empty => empty.insert((Member::load(path)?, Instant::now())),
            };
            let cluster = match shared.take() {
                Some(cluster) => cluster,
                None => reads.read(member).await?,
            };
            is_calm = cluster.record().is_ok_and(|record| record.is_some_and(|record| is_settled(&cluster, &record)));
            round(member, &cluster).await
        };
        let error = Box::pin(result).await.err();
        if error != last_error
            && let Some(error) = &error
        {
            tracing::warn!("{error}");
        }
        last_error = error;
        shared = reads.wait(is_calm).await;
    }
}

#[derive(Default)]
struct Watcher {
    creation: Creation,
    permits: Permits,
    leaderless_since: Option<Instant>,
    /// Since when no approved primary has run.
    outage_since: Option<Instant>,
    lock: LockTimer,
    /// The candidate that this watcher proposes, and since when.
    proposal: Option<(String, Instant)>,
    /// When the last view was published, and its problem.
    published: Option<(Instant, Option<String>)>,
    /// When each server last responded.
    responded_ms: BTreeMap<String, u64>,
}

impl Watcher {
    async fn round(&mut self, member: &Member, cluster: &Cluster) -> Result<(), String> {
        let servers = json!(cluster.servers());
        if cluster.members().len() == SERVERS && cluster.json(SERVERS_KEY) != servers {
            member.keys.transact(cluster, &[SERVERS_KEY], &[Change::put(SERVERS_KEY, servers.to_string())]).await?;
        }
        if cluster.leader().is_some() {
            self.leaderless_since = None;
        } else {
            self.leaderless_since.get_or_insert_with(Instant::now);
        }
        self.permits.note_lock(cluster);
        let problem = match cluster.record() {
            Ok(None) => Box::pin(self.create(member, cluster)).await?,
            Ok(Some(record)) => {
                self.creation = Creation::default();
                let problem = cluster.check_size().err();
                if problem.is_none() && !is_settled(cluster, &record) {
                    return self.intervene(member, cluster, &record).await;
                }
                if let Err(error) = Box::pin(creation::admit_followers(member, cluster, &mut self.permits, &record)).await {
                    tracing::warn!("{error}");
                }
                problem
            }
            Err(reason) => Some(reason),
        };
        (self.outage_since, self.proposal, self.lock) = (None, None, LockTimer::default());
        failures::clear(&member.keys, cluster).await?;
        if self.published.as_ref().is_some_and(|(time, last)| *last == problem && time.elapsed() < REFRESH_INTERVAL) {
            return Ok(());
        }
        let survey = Survey::take(member, cluster).await;
        let waits_for = if cluster.entry(RECORD_KEY).is_none() { survey.silent.keys().cloned().collect() } else { Vec::new() };
        self.publish(member, cluster, survey, problem, waits_for).await.map(drop)
    }

    /// Returns why there is no record yet.
    async fn create(&mut self, member: &Member, cluster: &Cluster) -> Result<Option<String>, String> {
        let Err(delay) = self.creation.advance(member, cluster, &mut self.permits).await else { return Ok(None) };
        if let Some(better) = &delay.better
            && self.leaderless_since.is_none_or(|since| since.elapsed() >= ELECTION_TIME)
            && member.keys.propose(cluster, better).await?
        {
            tracing::info!("asked Patroni for a failover to {better}");
        }
        Ok(Some(delay.reason))
    }

    async fn intervene(&mut self, member: &Member, cluster: &Cluster, record: &Record<String>) -> Result<(), String> {
        let survey = Survey::take(member, cluster).await;
        let best = failures::contest(cluster, record, &survey).best().cloned();
        let candidate = match cluster.leader() {
            Some(leader) if cluster.members().contains(&leader) => leader,
            // An override holds the leader key.
            Some(_) => return self.publish(member, cluster, survey, None, Vec::new()).await.map(drop),
            None => best.as_ref().unwrap_or(&record.approved.server),
        };
        let decision = survey.decide(record, candidate);
        let outage = self.outage_since.get_or_insert_with(Instant::now).elapsed();
        let (problem, waits_for) = match &decision {
            Decision::Refuse(refusal) => {
                let (reason, servers) = explain(refusal, candidate, record, &survey);
                (Some(reason), servers)
            }
            Decision::Restart(name) => {
                (Some(format!("{name} must restart before its approval can be withdrawn")), vec![name.clone()])
            }
            Decision::Approve(_) | Decision::Withdraw(_) => match explain_delay(cluster, candidate, outage) {
                Some(reason) => (Some(reason), vec![candidate.to_owned()]),
                None => (None, Vec::new()),
            },
            Decision::Keep => {
                self.outage_since = None;
                (None, Vec::new())
            }
        };
        let revocation = self.lock.observe(cluster, record, &survey, Instant::now());
        let is_primary = survey.report(candidate).is_some_and(|report| report.is_primary);
        let is_current = self.publish(member, cluster, survey, problem, waits_for).await?;
        if !is_current || !may_act(cluster) {
            return Ok(());
        }
        if let Some(revocation) = revocation {
            return revocation.execute(&member.keys, cluster).await;
        }
        let is_overdue = self.leaderless_since.is_some_and(|since| since.elapsed() >= ELECTION_TIME);
        let better = match &decision {
            Decision::Withdraw(next) => {
                if failures::write_record(&member.keys, cluster, record, next).await? {
                    tracing::info!("the unused approval of {} is withdrawn", record.approved.server);
                }
                return Ok(());
            }
            Decision::Restart(name) if *name == member.name => return member.restart(cluster, name).await,
            Decision::Approve(_) if is_overdue && self.has_missed_turn(candidate, failures::turn(cluster), Instant::now()) => {
                let reason = format!("Patroni has not promoted {candidate} on request. Check its log and its pre_promote hook");
                let failure = failures::entry(&member.keys, candidate, &reason).await?;
                return member.keys.transact(cluster, &[RECORD_KEY, LEADER], &[failure]).await.map(drop);
            }
            Decision::Keep | Decision::Approve(_) if is_overdue => candidate,
            // A standby with the leader lock runs the hook, which may still approve it.
            Decision::Refuse(Refusal::Behind(name) | Refusal::WrongTimeline(name)) if is_primary || is_overdue => name,
            _ => return Ok(()),
        };
        if member.keys.propose(cluster, better).await? {
            tracing::info!("asked Patroni for a failover to {better}");
        }
        Ok(())
    }

    /// Whether the candidate has been proposed for a whole turn. Its hook may fail before it reaches the gate, and the other
    /// members defer to a proposed one for ever.
    fn has_missed_turn(&mut self, candidate: &str, turn: Duration, now: Instant) -> bool {
        self.proposal.take_if(|(proposed, _)| proposed != candidate);
        self.proposal.get_or_insert_with(|| (candidate.to_owned(), now));
        self.proposal.take_if(|(_, since)| now >= *since + turn).is_some()
    }

    /// Publishes this member's view if the record and the leader are unchanged, and returns whether they are. An outdated view is
    /// dropped, because it would make a successful promotion look like an unapproved one.
    async fn publish(
        &mut self,
        member: &Member,
        cluster: &Cluster,
        Survey { reports, silent }: Survey,
        problem: Option<String>,
        waits_for: Vec<String>,
    ) -> Result<bool, String> {
        let observed_ms = jiff::Timestamp::now().as_millisecond().cast_unsigned();
        self.responded_ms.extend(reports.iter().map(|report| (report.server.clone(), observed_ms)));
        let silent_since_ms = silent.keys().filter_map(|name| Some((name.clone(), *self.responded_ms.get(name)?))).collect();
        let unsafe_setting = settings::in_file(&member.config, cluster);
        let view = GateView { observed_ms, problem, unsafe_setting, waits_for, reports, silent, silent_since_ms };
        let lease = Some(member.keys.grant(VIEW_SECONDS).await?);
        let change = Change::Put { key: format!("{VIEWS_FOLDER}/{}", member.name), value: json!(view).to_string(), lease };
        if !member.keys.transact(cluster, &[RECORD_KEY, LEADER], &[change]).await? {
            return Ok(false);
        }
        let is_logged = self.published.as_ref().is_some_and(|(_, last)| *last == view.problem);
        if !is_logged && let Some(problem) = &view.problem {
            if cluster.entry(RECORD_KEY).is_some() {
                tracing::warn!("no promotion is approved, because {problem}");
            } else {
                tracing::info!("there is no record of approvals yet, because {problem}");
            }
        }
        self.published = Some((Instant::now(), view.problem));
        Ok(true)
    }
}

/// During a pause, an administrator controls the servers.
fn may_act(cluster: &Cluster) -> bool {
    !cluster.is_paused()
}

/// Whether Patroni reports the approved primary as its leader.
fn is_settled(cluster: &Cluster, record: &Record<String>) -> bool {
    let Some(leader) = cluster.leader() else { return false };
    let status = cluster.member(leader);
    let system = cluster.entry("initialize").and_then(|entry| entry.value.parse().ok()).map(u64::cast_signed);
    let Some(system) = system else { return false };
    let Some(timeline) = status["timeline"].as_i64() else { return false };
    let is_primary = status["role"] == "primary" || status["role"] == "master";
    is_primary && record.permits(system, &leader.into(), timeline)
}

/// Why the store is blocked although the gate refuses nothing. Without this, the view would show no problem between two failed
/// promotions, or during a hung one.
fn explain_delay(cluster: &Cluster, candidate: &str, outage: Duration) -> Option<String> {
    if let Some((_, reason)) = failures::list(cluster).pop() {
        return Some(reason.to_owned());
    }
    let seconds = cluster.ttl().as_secs();
    let advice = settings::reported(cluster, candidate).unwrap_or_else(|| "See its log".to_owned());
    (outage >= cluster.ttl()).then(|| format!("Patroni has not promoted {candidate} within {seconds} s. {advice}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_loop_shares_only_a_later_read_and_only_in_a_settled_cluster() {
        let sender = watch::Sender::new(None);
        let mut reads = Reads::Follow(sender.subscribe());
        // A read begins, and ends 100 ms later. The milliseconds count from 50 ms before the loop starts to wait.
        for (is_settled, began_ms, expected) in [(true, 550, (true, 600)), (true, 0, (false, 2000)), (false, 550, (false, 1000))]
        {
            let read = async {
                sleep(Duration::from_millis(began_ms)).await;
                let began = Instant::now();
                sleep(Duration::from_millis(100)).await;
                sender.send_replace(Some((began, Arc::default())));
            };
            let wait = async {
                sleep(Duration::from_millis(50)).await;
                let start = Instant::now();
                (reads.wait(is_settled).await.is_some(), start.elapsed().as_millis())
            };
            assert_eq!(tokio::join!(read, wait).1, expected);
        }
    }

    #[test]
    fn each_proposed_candidate_gets_a_whole_turn() {
        let (mut watcher, start) = (Watcher::default(), Instant::now());
        let rounds = [("b", 0), ("b", 29), ("c", 30), ("c", 59), ("c", 60), ("c", 61)];
        let mut round =
            |(name, seconds)| watcher.has_missed_turn(name, Duration::from_secs(30), start + Duration::from_secs(seconds));
        assert_eq!(rounds.map(&mut round), [false, false, false, false, true, false]);
    }

    #[test]
    fn a_failure_or_a_long_outage_is_a_problem() {
        let config = ("config", r#"{"ttl": 20}"#);
        let delay = |entries: &[_], seconds| explain_delay(&Cluster::of(entries), "b", Duration::from_secs(seconds));
        assert_eq!(delay(&[config], 19), None);
        assert!(delay(&[config], 20).unwrap().contains("not promoted b within 20 s"));
        assert_eq!(delay(&[config, ("cairn-gate-failures/c", "older"), ("cairn-gate-failures/b", "newer")], 0).unwrap(), "newer");
    }
}
