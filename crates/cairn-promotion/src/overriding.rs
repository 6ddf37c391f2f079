//! Executes an administrator's request to promote this member without proof (ADR 108).

use std::time::Duration;

use cairn_catalog::postgres::gate::{self, Decision, Observation};
use cairn_catalog::postgres::gate_view::{OFF_KEY, RECORD_KEY};
use cairn_catalog::postgres::promote::{self, REQUEST_KEY, Request};
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::approve::LEASE;
use crate::cluster::{Cluster, Entry, FAILOVER, LEADER};
use crate::creation::FIRST_PRIMARY;
use crate::keys::Change;
use crate::member::Member;
use crate::survey::Survey;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The holder of the leader lock during an override. No member has this name, so gateways get no lease, Patroni holds no
/// election, and Patroni restarts a primary as a standby.
const FENCE: &str = "cairn-override";

pub async fn round(member: &Member, cluster: &Cluster) -> Result<(), String> {
    if let Some(entry) = cluster.entry(REQUEST_KEY)
        && let Ok(request) = serde_json::from_str::<Request>(&entry.value)
        && request.server == member.name
        && request.refusal.is_none()
    {
        return execute(member, entry, &request).await;
    }
    take_lock(member, cluster).await
}

/// Takes the leader lock as a fence, waits until the gateways' leases have ended, and then approves this member. Also returns if
/// the request is refused, changed or removed. The fence has the request's etcd lease, so it cannot outlast the request.
async fn execute(member: &Member, entry: &Entry, request: &Request) -> Result<(), String> {
    let mut fenced_at: Option<Instant> = None;
    loop {
        let cluster = member.keys.read().await?;
        if cluster.entry(REQUEST_KEY).is_none_or(|current| current.revision != entry.revision) {
            return Ok(());
        }
        if cluster.leader() != Some(FENCE) {
            fenced_at = None;
        }
        let is_fenced = fenced_at.is_some_and(|time| time.elapsed() >= LEASE);
        let reports = Survey::take(member, &cluster).await.reports;
        if let Err(refusal) = check(&cluster, request, &reports) {
            return refuse(member, &cluster, entry, request, refusal).await;
        }
        let others = request.others.each_ref().map(|other| format!("members/{other}"));
        let unchanged = [REQUEST_KEY, RECORD_KEY, LEADER, &others[0], &others[1]];
        let observation = Observation { candidate: &member.name, is_fenced, has_standing_permits: false, reports: &reports };
        if let Decision::Approve(record) = gate::decide_override(&observation, request.others.clone()) {
            let mut changes = vec![Change::put(RECORD_KEY, json!(record).to_string())];
            changes.extend([REQUEST_KEY, LEADER, FAILOVER, OFF_KEY, FIRST_PRIMARY].map(|key| Change::Delete(key.to_owned())));
            if member.keys.transact(&cluster, &unchanged, &changes).await? {
                tracing::warn!(timeline = record.approved.timeline, "an administrator has overridden the gate for this member");
                return Ok(());
            }
        } else if fenced_at.is_none() && !reports.is_empty() {
            let fence = Change::Put { key: LEADER.to_owned(), value: FENCE.to_owned(), lease: entry.lease.clone() };
            if member.keys.transact(&cluster, &unchanged, &[fence]).await? {
                fenced_at = Some(Instant::now());
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Adds the reason to the request for the administrator, and lifts the fence.
async fn refuse(member: &Member, cluster: &Cluster, entry: &Entry, request: &Request, refusal: String) -> Result<(), String> {
    tracing::warn!(refusal, "refused an administrator's request to override the gate");
    let value = json!(Request { refusal: Some(refusal), ..request.clone() }).to_string();
    let mut changes = vec![Change::Put { key: REQUEST_KEY.to_owned(), value, lease: entry.lease.clone() }];
    if cluster.leader() == Some(FENCE) {
        changes.push(Change::Delete(LEADER.to_owned()));
    }
    member.keys.transact(cluster, &[REQUEST_KEY, LEADER], &changes).await.map(drop)
}

fn check(cluster: &Cluster, request: &Request, reports: &[gate::WalReport<String>]) -> Result<(), String> {
    request.check(cluster.record()?.as_ref(), reports, promote::now())?;
    if cluster.is_paused() {
        return Err("Patroni is paused. Run `patronictl resume` first".to_owned());
    }
    match cluster.members().into_iter().find(|name| *name != request.server) {
        Some(other) => Err(format!("Patroni still runs on {other}. Stop it first")),
        None => Ok(()),
    }
}

/// Takes the free leader lock for this member if it is approved and both others are excluded. In that state, no other member can
/// be approved. Patroni would not take the lock by itself on an earlier timeline, or for a `ttl` after a refusal. The hook still
/// decides whether the server is promoted.
async fn take_lock(member: &Member, cluster: &Cluster) -> Result<(), String> {
    let Some(record) = cluster.record()? else { return Ok(()) };
    let is_alone = record.approved.server == member.name && record.excluded.iter().all(Option::is_some);
    let is_lock_available = cluster.leader().is_none() && !cluster.is_paused();
    if is_alone && is_lock_available && cluster.member(&member.name)["state"] == "running" {
        let lease = member.keys.grant(cluster.ttl().as_secs()).await?;
        let lock = Change::Put { key: LEADER.to_owned(), value: member.name.clone(), lease: Some(lease) };
        member.keys.transact(cluster, &[RECORD_KEY, LEADER], &[lock]).await?;
    }
    Ok(())
}
