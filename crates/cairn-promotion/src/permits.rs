//! Finds the members that cannot use a permit from an earlier hook. Only their reports count for a first record (ADR 122).
//!
//! Only the holder of the leader lock gets a permit. Another member's permit ends with its postmaster, or with a whole cycle of
//! its Patroni, which cancels the promotion.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_catalog::postgres::gate_view::TAG;
use http::Method;
use serde_json::Value;
use tokio::time::Instant;

use crate::cluster::{Cluster, LEADER, is_on};
use crate::member::Member;

/// Patroni sets `dcs_last_seen` at the start of a cycle, so the third value shows that a whole cycle has passed.
const CYCLE_STARTS: usize = 3;
const UPTIME: &str = "SELECT extract(epoch FROM pg_catalog.clock_timestamp() - pg_catalog.pg_postmaster_start_time())";

/// What this process has seen of the members since the leader key last changed.
#[derive(Default)]
pub struct Permits {
    /// The leader key's revision, and when this process first saw it.
    lock: Option<(i64, Instant)>,
    members: BTreeMap<String, Evidence>,
}

#[derive(Default)]
struct Evidence {
    cycle_starts: Vec<i64>,
    is_younger_than_lock: bool,
}

impl Evidence {
    fn suffices(&self) -> bool {
        self.is_younger_than_lock || self.cycle_starts.len() >= CYCLE_STARTS
    }

    async fn collect(&mut self, member: &Member, cluster: &Cluster, name: &str, lock_age: Duration) {
        let (status, uptime) = tokio::join!(
            member.api(cluster, name, Method::GET, "/patroni", None),
            member.sql(cluster, name, &member.config.database, UPTIME)
        );
        let status: Value = status.ok().and_then(|body| serde_json::from_slice(&body).ok()).unwrap_or_default();
        if let Some(started) = status["dcs_last_seen"].as_i64()
            && self.cycle_starts.last() != Some(&started)
        {
            self.cycle_starts.push(started);
        }
        let seconds = uptime.ok().and_then(|rows| rows.concat().concat().parse::<f64>().ok());
        self.is_younger_than_lock = seconds.is_some_and(|seconds| (0.0..lock_age.as_secs_f64()).contains(&seconds));
    }
}

impl Permits {
    /// Returns how long this process has seen the current leader key.
    pub fn note_lock(&mut self, cluster: &Cluster) -> Duration {
        if self.lock.take_if(|(revision, _)| *revision != cluster.revision(LEADER)).is_some() {
            self.members.clear();
        }
        self.lock.get_or_insert((cluster.revision(LEADER), Instant::now())).1.elapsed()
    }

    /// The lock's holder and the members without a permit, as far as they have the gate's tag. Query them after this call.
    pub async fn cleared(&mut self, member: &Member, cluster: &Cluster) -> Vec<String> {
        let lock_age = self.note_lock(cluster);
        let mut names = cluster.members();
        names.retain(|name| is_on(&cluster.member(name)["tags"][TAG]));
        self.members.retain(|name, _| names.contains(&name.as_str()));
        for name in names.iter().filter(|name| cluster.leader() != Some(name)) {
            self.members.entry((*name).to_owned()).or_default();
        }
        let open = self.members.iter_mut().filter(|(_, evidence)| !evidence.suffices());
        futures::future::join_all(open.map(|(name, evidence)| evidence.collect(member, cluster, name, lock_age))).await;
        names.into_iter().filter(|name| self.members.get(*name).is_none_or(Evidence::suffices)).map(str::to_owned).collect()
    }
}
