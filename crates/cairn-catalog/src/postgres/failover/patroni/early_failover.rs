//! Releases a lost primary's leader lock before it expires (P7, ADR 31 and 67).

use std::time::Duration;

use futures::future::BoxFuture;
use serde_json::{Value, json};

use super::etcd::{encode, text};
use super::{LeaderLockError, LeaderState, Patroni, VOTES};
use crate::postgres::EarlyFailover;
use crate::postgres::failover::primary_monitor::HEARTBEAT_INTERVAL;
use crate::postgres::settings::Primary;

/// The votes of gateways that have crashed block the primary for this long.
const VOTE_SECONDS: u64 = 5;
/// This key exists for Patroni's `ttl` after a release, and prevents another one. A member that won the first election could
/// otherwise take the lock with a delayed request, after the old primary has returned and acknowledged more commits.
const COOLDOWN: &str = "cairn-failover-cooldown";
/// How long a primary that has announced its restart may stay unusable. Requests wait for longer than that.
const RESTART_MAX: Duration = Duration::from_secs(20);

impl Patroni {
    async fn vote_against(&self, primary: &Primary, has_no_leases: BoxFuture<'_, bool>) -> Result<bool, String> {
        let Some(zone) = &self.voting_zone else { return Ok(false) };
        let state = match self.state().await {
            Err(LeaderLockError::NoLeader { .. }) => return Ok(false),
            state => state?,
        };
        if state.is_led_by(primary).await.is_err() {
            return Ok(false);
        }
        let vote = format!("{VOTES}/{zone}");
        if !state.votes.contains_key(&vote) {
            let lease = self.grant(VOTE_SECONDS).await?;
            let conditions = [self.is_absent(&vote), self.is_absent(COOLDOWN)];
            if self.transact(&conditions, &[self.put(&vote, &state.revision, &lease)]).await? {
                *self.vote_lease.lock() = Some(lease);
            } else {
                // Slows down the retries, because each attempt during the cooldown leaves an unused lease in etcd.
                tokio::time::sleep(HEARTBEAT_INTERVAL).await;
            }
            return Ok(false);
        }
        // The order matters: the fence prevents new leases, and then the standbys prove that the old ones have lapsed.
        if !state.is_fenced() || !has_no_leases.await {
            return Ok(false);
        }
        self.release(&state).await
    }

    /// Deletes the leader key if the fence has existed without interruption since `state` was read.
    async fn release(&self, state: &LeaderState) -> Result<bool, String> {
        let member = format!("members/{}", state.leader);
        let mut conditions = vec![
            self.has_revision(&member, &state.member.revision),
            self.has_revision("leader", &state.revision),
            self.has_revision("config", &state.config_revision),
            self.is_absent(COOLDOWN),
        ];
        conditions.extend(state.votes.iter().map(|(vote, revision)| self.has_revision(vote, revision)));
        let cooldown = self.put(COOLDOWN, &state.leader, &self.grant(state.ttl_seconds).await?);
        // Removes the old leader's `api_url`, because each candidate would wait 2 s for the status of a member that has one.
        // Deleting the whole member record would not help, because Patroni remembers a deleted record. The member rewrites its
        // record when it returns. The leader key is deleted after this change, because its deletion wakes the candidates.
        let mut fields = state.member.fields.clone();
        if let Some(fields) = fields.as_object_mut() {
            fields.remove("api_url");
        }
        let unlisted = self.put(&member, &fields.to_string(), &state.member.lease);
        self.transact(&conditions, &[unlisted, json!({ "requestDeleteRange": { "key": self.key("leader") } }), cooldown]).await
    }

    pub(super) async fn grant(&self, seconds: u64) -> Result<String, String> {
        text(&self.etcd.post("/v3/lease/grant", json!({ "TTL": seconds })).await?, "/ID").map(str::to_owned)
    }

    pub(super) async fn transact(&self, conditions: &[Value], changes: &[Value]) -> Result<bool, String> {
        let response = self.etcd.post("/v3/kv/txn", json!({ "compare": conditions, "success": changes })).await?;
        Ok(response["succeeded"] == true)
    }

    pub(super) fn put(&self, name: &str, value: &str, lease: &str) -> Value {
        json!({ "requestPut": { "key": self.key(name), "value": encode(value), "lease": lease } })
    }

    pub(super) fn has_revision(&self, name: &str, revision: &str) -> Value {
        json!({ "key": self.key(name), "target": "MOD", "mod_revision": revision })
    }

    /// etcd gives an absent key the revision 0.
    pub(super) fn is_absent(&self, name: &str) -> Value {
        self.has_revision(name, "0")
    }
}

impl EarlyFailover for Patroni {
    fn vote<'a>(&'a self, primary: &'a Primary, has_no_leases: BoxFuture<'a, bool>) -> BoxFuture<'a, Result<bool, String>> {
        Box::pin(self.vote_against(primary, has_no_leases))
    }

    fn restart_max(&self) -> Option<Duration> {
        Some(RESTART_MAX)
    }

    fn withdraw(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            let Some(lease) = self.vote_lease.lock().take() else { return };
            if let Err(error) = self.etcd.post("/v3/lease/revoke", json!({ "ID": lease })).await {
                tracing::debug!(error = String::from(error), "cannot withdraw the vote for a failover; it will expire");
            }
        })
    }
}
