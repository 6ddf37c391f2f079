//! A witness (P4) that reads Patroni's leader lock from etcd.
//!
//! Patroni's REST API is not used: the process may hang or may have stopped renewing the lock, and no field shows that (ADR 13).
//! etcd reports who holds the leader key, where that member's server listens, and how long the key's lease lasts at least. The
//! witness sends two requests, in this order:
//!
//! 1. The remaining time of the lease that held the leader key at the last check.
//! 2. A linearizable read of the leader key, its lease, the leader's address, Patroni's `pause` setting and the record of
//!    approvals (P14).
//!
//! The second confirms the first. If both responses have the same Raft term, the member that served the first was still etcd's
//! leader afterwards, and not a partitioned one with stale lease data. A lease never ends earlier than reported, and a new etcd
//! leader only extends leases. The key is deleted before its lease ends only when the holder releases it, which Patroni does
//! after stopping its server, or behind a fence that the second request reads too (P7).

mod early_failover;
pub mod etcd;
mod gate_state;
mod promote;
mod watchers;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio_postgres::config::Host;

pub use self::etcd::EtcdUser;
use self::etcd::{Etcd, encode, parse_error, row, text};
use self::gate_state::parse_record;
use super::gate::Record;
use super::gate_view::RECORD_KEY;
use super::primary_monitor::POLL_INTERVAL;
use super::promote::Situation;
use crate::postgres::settings::Primary;
use crate::postgres::tls::TlsSettings;
use crate::postgres::{Approvals, Confirmation, EarlyFailover, GateState, Members, Witness};

/// Allows for clock drift and for rounding to whole seconds.
const MARGIN: Duration = Duration::from_secs(1);
/// Patroni's default `ttl`.
const DEFAULT_TTL_SECONDS: u64 = 30;
/// Patroni's default `maximum_lag_on_failover`.
const DEFAULT_LAG_MAX: i64 = 1 << 20;
/// The folder with each zone's vote for an early failover, and the number of votes that fence the leader (P7).
const VOTES: &str = "cairn-failover";
const FENCE_VOTES: usize = 2;

const NO_LEADER: &str = "no member holds the leader lock";
const FAILSAFE: &str = "no member holds the leader lock. Patroni's failsafe_mode can keep a primary running without it, but \
    gateways cannot verify that primary. Repair Patroni's access to etcd, and turn failsafe_mode off";
const PAUSED: &str = "Patroni is paused, so a manual promotion could lose any write; writes continue after `patronictl resume`";

/// Why etcd does not confirm Patroni's leader lock.
#[derive(Debug, PartialEq, Eq)]
pub enum LeaderLockError {
    /// Patroni is in maintenance mode.
    Paused,
    /// No member holds the lock.
    NoLeader {
        /// Whether Patroni's `failsafe_mode` is on.
        is_failsafe: bool,
    },
    /// No member of etcd responded.
    Unreachable(String),
    /// Any other cause.
    Other(String),
}

impl From<String> for LeaderLockError {
    fn from(reason: String) -> Self {
        Self::Other(reason)
    }
}

impl From<etcd::Error> for LeaderLockError {
    fn from(error: etcd::Error) -> Self {
        match error {
            etcd::Error::Refused(reason) => Self::Other(reason),
            etcd::Error::Unreachable(reason) => Self::Unreachable(reason),
        }
    }
}

impl From<LeaderLockError> for String {
    fn from(error: LeaderLockError) -> Self {
        match error {
            LeaderLockError::Paused => PAUSED.to_owned(),
            LeaderLockError::NoLeader { is_failsafe } => if is_failsafe { FAILSAFE } else { NO_LEADER }.to_owned(),
            LeaderLockError::Unreachable(reason) | LeaderLockError::Other(reason) => reason,
        }
    }
}

/// Where Patroni keeps its leader lock.
#[derive(Debug, Clone, Default)]
pub struct PatroniSettings {
    /// The etcd members as `http://host:port` or `https://host:port`, nearest first.
    pub endpoints: Vec<String>,
    /// Patroni's `namespace`, which defaults to `service`.
    pub namespace: String,
    /// Patroni's `scope`: the cluster's name.
    pub scope: String,
    /// The CA certificates and the client certificate for `https` endpoints.
    pub tls: Option<TlsSettings>,
    /// The user, if etcd requires one.
    pub user: Option<EtcdUser>,
    /// Enables early failover (P7): the zone for which this gateway votes.
    pub voting_zone: Option<String>,
}

/// Patroni's settings that decide which standby can win an election (P11).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ElectionSettings {
    /// `maximum_lag_on_failover`, in bytes.
    pub lag_max: i64,
    /// `check_timeline`.
    pub checks_timeline: bool,
}

impl ElectionSettings {
    fn of(settings: &Value) -> Self {
        let lag_max = settings["maximum_lag_on_failover"].to_string().trim_matches('"').parse().unwrap_or(DEFAULT_LAG_MAX);
        Self { lag_max, checks_timeline: is_on(&settings["check_timeline"]) }
    }
}

/// The [`Witness`] for a PostgreSQL cluster that Patroni manages.
pub struct Patroni {
    etcd: Etcd,
    /// The prefix of Patroni's keys.
    prefix: String,
    /// The lease that held the leader key at the last check.
    lease: Mutex<Option<String>>,
    was_paused: AtomicBool,
    voting_zone: Option<String>,
    /// The lease of the vote that this gateway created.
    vote_lease: Mutex<Option<String>>,
}

/// Patroni's leader, from a linearizable read.
#[derive(Debug, Default, PartialEq, Eq)]
struct LeaderState {
    /// etcd's Raft term.
    term: String,
    /// The leader's member name, and the lease and the revision of its key.
    leader: String,
    lease: String,
    revision: String,
    /// The leader's record among the members.
    member: MemberRecord,
    /// The connection string of the leader's server.
    connection: String,
    /// The timeline that the leader last reported.
    timeline: Option<i64>,
    /// The timeline that a candidate needs with `check_timeline`.
    required_timeline: i64,
    /// The revision of Patroni's configuration, and some of its settings.
    config_revision: String,
    ttl_seconds: u64,
    is_strict: bool,
    election: ElectionSettings,
    /// The votes against this revision of the leader key, each with its own revision.
    votes: BTreeMap<String, String>,
    /// The number of voting standbys, if a candidate must compare its position with all of them.
    consulted: Option<usize>,
    /// The record of approvals (P14).
    record: Option<Record<String>>,
}

/// What a member's Patroni has published.
#[derive(Debug, Default, PartialEq, Eq)]
struct MemberRecord {
    fields: Value,
    revision: String,
    lease: String,
}

impl LeaderState {
    fn is_fenced(&self) -> bool {
        self.votes.len() >= FENCE_VOTES
    }

    fn approvals(&self) -> Option<Approvals> {
        self.record.clone().map(|record| Approvals { record, server: self.leader.clone() })
    }

    /// A candidate holds the lock already while its hook runs, and keeps it if its promotion crashes.
    fn has_approved_primary(&self) -> bool {
        let fields = &self.member.fields;
        let is_primary = (fields["role"] == "primary" || fields["role"] == "master") && fields["state"] == "running";
        is_primary && self.record.as_ref().is_none_or(|record| record.approved.server == self.leader)
    }

    /// Whether Patroni has published this timeline, so that `check_timeline` excludes the earlier ones.
    ///
    /// Patroni derives the required timeline from the parent timeline in its history. The result is too low if the primary has
    /// skipped a number. In that case the timeline in the leader's record counts, because Patroni writes it after the history.
    fn has_published(&self, timeline: i64) -> bool {
        self.required_timeline >= timeline || (self.timeline == Some(timeline) && self.member.fields["role"] == "primary")
    }

    async fn is_led_by(&self, primary: &Primary) -> Result<(), String> {
        let address =
            primary.endpoint.address.ok_or("a server on a Unix socket has no address to compare with Patroni's leader")?;
        if !points_to(&self.connection, address).await {
            return Err(format!("{} holds the leader lock and has another address", self.leader));
        }
        if self.timeline.is_some_and(|timeline| timeline > primary.instance.timeline) {
            return Err(format!("{} is on a later timeline", self.leader));
        }
        Ok(())
    }
}

impl Patroni {
    /// Returns an error message if an endpoint is invalid or its scheme does not match `tls`.
    pub fn new(settings: PatroniSettings) -> Result<Self, String> {
        let PatroniSettings { endpoints, namespace, scope, tls, user, voting_zone } = settings;
        Ok(Self {
            etcd: Etcd::new(&endpoints, tls.as_ref(), user)?,
            prefix: key_prefix(&namespace, &scope),
            lease: Mutex::default(),
            was_paused: AtomicBool::new(false),
            voting_zone,
            vote_lease: Mutex::default(),
        })
    }

    /// Confirms that this primary holds the leader lock, and returns how long it keeps the lock at least.
    pub async fn lease_remaining(&self, primary: &Primary) -> Result<Confirmation, LeaderLockError> {
        // Tries twice, because a member that has lost its lease takes a new one.
        for _ in 0..2 {
            let known = self.lease.lock().clone();
            let ttl = match &known {
                Some(lease) => Some(self.etcd.post("/v3/lease/timetolive", json!({ "ID": lease })).await?),
                None => None,
            };
            let state = self.state().await?;
            *self.lease.lock() = Some(state.lease.clone());
            let Some(ttl) = ttl else { continue };
            if known.as_ref() != Some(&state.lease) {
                continue;
            }
            let term = text(&ttl, "/header/raft_term")?;
            let seconds = text(&ttl, "/TTL")?;
            // In another Raft term, the TTL may have come from a partitioned member of etcd.
            if term != state.term {
                continue;
            }
            state.is_led_by(primary).await?;
            if state.is_fenced() {
                return Err(format!("gateways in two zones have voted to replace {}", state.leader).into());
            }
            let seconds: i64 = seconds.parse().map_err(|_| parse_error("the lease's TTL"))?;
            let remaining = Duration::from_secs(u64::try_from(seconds).unwrap_or(0)).saturating_sub(MARGIN);
            return Ok(Confirmation { remaining, approvals: state.approvals() });
        }
        Err("the leader lock or etcd's own leader is changing".to_owned().into())
    }

    fn key(&self, name: &str) -> String {
        encode(format!("{}{name}", self.prefix))
    }

    /// The request for one key.
    fn range(&self, name: &str) -> Value {
        json!({ "requestRange": { "key": self.key(name) } })
    }

    /// The request for the keys in a folder.
    fn folder(&self, name: &str) -> Value {
        // '0' is the character after '/'.
        json!({ "requestRange": { "key": self.key(&format!("{name}/")), "range_end": self.key(&format!("{name}0")) } })
    }

    /// Reads the leader key and everything that qualifies it in one transaction.
    async fn state(&self) -> Result<LeaderState, LeaderLockError> {
        let key = |name| self.range(name);
        let folder = |name| self.folder(name);
        let ranges =
            [key("leader"), key("config"), folder("members"), folder(VOTES), key("sync"), key("history"), key(RECORD_KEY)];
        let state = read(&self.etcd.post("/v3/kv/txn", json!({ "success": ranges })).await?, &self.prefix);
        self.was_paused.store(matches!(state, Err(LeaderLockError::Paused)), Ordering::Relaxed);
        state
    }
}

impl Witness for Patroni {
    fn leader_lease_remaining(&self, primary: Primary) -> BoxFuture<'_, Result<Confirmation, String>> {
        Box::pin(async move { self.lease_remaining(&primary).await.map_err(String::from) })
    }

    fn gate(&self) -> BoxFuture<'_, GateState> {
        Box::pin(async { self.gate_state().await.unwrap_or_else(GateState::Unknown) })
    }

    fn next_election_consults(&self, primary: Primary, standbys: usize) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let Ok(state) = self.state().await else { return false };
            let is_allowed = state.approvals().is_none_or(|approvals| approvals.allow_standby_reads(&primary));
            is_allowed && state.consulted == Some(standbys) && state.is_led_by(&primary).await.is_ok()
        })
    }

    fn readmit<'a>(&'a self, primary: &'a Primary) -> BoxFuture<'a, Result<bool, String>> {
        Box::pin(async move {
            // Waits until Patroni has published the primary's timeline. Until then, a server that lacks the changes made under
            // this lease could win an election (P11).
            loop {
                let state = self.state().await?;
                if !state.election.checks_timeline || state.has_published(primary.instance.timeline) {
                    return Ok(self.early_failover().is_some());
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        })
    }

    fn early_failover(&self) -> Option<&dyn EarlyFailover> {
        self.voting_zone.is_some().then_some(self)
    }

    fn outage_cause(&self) -> Option<&'static str> {
        self.was_paused.load(Ordering::Relaxed).then_some(PAUSED)
    }

    fn is_strict(&self) -> BoxFuture<'_, Option<bool>> {
        Box::pin(async { self.state().await.ok().map(|state| state.is_strict) })
    }

    fn election_settings(&self) -> BoxFuture<'_, Option<ElectionSettings>> {
        Box::pin(async { self.state().await.ok().map(|state| state.election) })
    }

    fn etcd_members(&self) -> BoxFuture<'_, Result<Option<Members>, String>> {
        Box::pin(async { self.etcd.members(&self.key("leader")).await.map(Some) })
    }

    fn watchers(&self) -> BoxFuture<'_, Result<Option<Members>, String>> {
        Box::pin(self.read_watchers())
    }

    fn reports_primary(&self) -> BoxFuture<'_, Option<bool>> {
        Box::pin(async {
            match self.state().await {
                Ok(state) => Some(state.has_approved_primary()),
                Err(LeaderLockError::NoLeader { .. }) => Some(false),
                Err(_) => None,
            }
        })
    }

    fn situation(&self) -> BoxFuture<'_, Result<Situation, String>> {
        Box::pin(self.read_situation())
    }

    fn promote<'a>(&'a self, situation: &'a Situation, server: &'a str) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(self.choose(situation, server))
    }
}

impl std::fmt::Debug for Patroni {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Patroni").field("prefix", &self.prefix).finish_non_exhaustive()
    }
}

/// The prefix of Patroni's keys. Patroni joins the two settings and merges repeated slashes. It then adds one more, even after a
/// scope that ends with a slash.
pub fn key_prefix(namespace: &str, scope: &str) -> String {
    let mut path: Vec<char> = format!("/{namespace}/{scope}").chars().collect();
    path.dedup_by(|next, previous| *next == '/' && *previous == '/');
    path.into_iter().chain(['/']).collect()
}

/// The entries that one request of a transaction has found.
fn rows(response: &Value, index: usize) -> &[Value] {
    let found = response.pointer(&format!("/responses/{index}/response_range/kvs"));
    found.and_then(Value::as_array).map_or_default(Vec::as_slice)
}

/// Parses the response to the query of [`Patroni::state`]. Fails if no member holds the lock, or if Patroni is paused.
fn read(response: &Value, prefix: &str) -> Result<LeaderState, LeaderLockError> {
    let [lock_rows, config_rows, member_rows, vote_rows, sync_rows, history_rows, record_rows] =
        std::array::from_fn(|index| rows(response, index));
    let document = |entry: &Value, what: &str| serde_json::from_slice::<Value>(&row(entry)?.1).map_err(|_| parse_error(what));
    let config = config_rows.first().ok_or_else(|| {
        format!(
            "Patroni's configuration is missing below {prefix} in etcd. Check patroni.scope and patroni.namespace. If Patroni's own \
             file has an `etcd:` section, it uses etcd's v2 API: change the section to `etcd3:`"
        )
    })?;
    let settings = document(config, "Patroni's configuration")?;
    if !matches!(settings["pause"], Value::Null | Value::Bool(false)) {
        return Err(LeaderLockError::Paused);
    }
    let lock = lock_rows.first().ok_or(LeaderLockError::NoLeader { is_failsafe: is_on(&settings["failsafe_mode"]) })?;
    let leader = String::from_utf8(row(lock)?.1.to_vec()).map_err(|_| parse_error("the leader's name"))?;
    let name = format!("{prefix}members/{leader}");
    let entry = member_rows.iter().find(|member| row(member).is_ok_and(|(key, _)| key == name));
    let entry = entry.ok_or_else(|| format!("{leader} holds the leader lock but is not a member"))?;
    let member = document(entry, "a member")?;
    let revision = text(lock, "/mod_revision")?.to_owned();
    let votes = votes_against(&revision, vote_rows, prefix)?;
    let sync = sync_rows.first().and_then(|sync| document(sync, "the synchronous state").ok()).unwrap_or_default();
    let history = history_rows.first().and_then(|history| document(history, "the history").ok()).unwrap_or_default();
    // Each line of the history starts with the timeline that a promotion has ended.
    let parent = history.as_array().and_then(|lines| lines.last()?.get(0)?.as_i64());
    Ok(LeaderState {
        term: text(response, "/header/raft_term")?.to_owned(),
        lease: text(lock, "/lease")?.to_owned(),
        revision,
        connection: text(&member, "/conn_url")?.to_owned(),
        timeline: member["timeline"].as_i64(),
        required_timeline: parent.unwrap_or(0).saturating_add(1),
        config_revision: text(config, "/mod_revision")?.to_owned(),
        ttl_seconds: settings["ttl"].as_u64().unwrap_or(DEFAULT_TTL_SECONDS),
        is_strict: is_strict(&settings),
        election: ElectionSettings::of(&settings),
        votes,
        record: record_rows.first().map(parse_record).transpose()?,
        consulted: consulted_voters(&sync, &leader),
        leader,
        // etcd omits a lease of 0, which means none.
        member: MemberRecord {
            fields: member,
            revision: text(entry, "/mod_revision")?.to_owned(),
            lease: text(entry, "/lease").unwrap_or("0").to_owned(),
        },
    })
}

/// The keys of the votes against this revision of the leader key, each with its own revision.
fn votes_against(revision: &str, vote_rows: &[Value], prefix: &str) -> Result<BTreeMap<String, String>, String> {
    let mut votes = BTreeMap::new();
    for vote in vote_rows {
        let (key, against) = row(vote)?;
        if against == revision {
            let name = key.strip_prefix(prefix).unwrap_or(&key);
            votes.insert(name.to_owned(), text(vote, "/mod_revision")?.to_owned());
        }
    }
    Ok(votes)
}

/// The number of this leader's voting standbys, if a candidate must compare its position with all the others.
fn consulted_voters(sync: &Value, leader: &str) -> Option<usize> {
    let voters = sync["sync_standby"].as_str()?.split(',').count();
    // `quorum` is the number of other voters that a candidate must compare its position with.
    if sync["quorum"] == voters - 1 && sync["leader"] == leader { Some(voters) } else { None }
}

fn is_strict(settings: &Value) -> bool {
    is_on(&settings["synchronous_mode"]) && is_on(&settings["synchronous_mode_strict"])
}

/// Whether a setting has one of the values that Patroni takes as enabled.
fn is_on(setting: &Value) -> bool {
    matches!(setting.to_string().trim_matches('"').to_ascii_lowercase().as_str(), "true" | "on" | "yes" | "1" | "quorum")
}

/// Whether the connection string points to this address.
async fn points_to(connection: &str, address: SocketAddr) -> bool {
    let Ok(config) = connection.parse::<tokio_postgres::Config>() else { return false };
    let port = config.get_ports().first().copied().unwrap_or(5432);
    if port != address.port() {
        return false;
    }
    let Some(Host::Tcp(name)) = config.get_hosts().first() else { return false };
    if let Ok(host) = name.trim_matches(['[', ']']).parse::<IpAddr>() {
        return host == address.ip();
    }
    let Ok(mut resolved) = tokio::net::lookup_host((name.as_str(), port)).await else { return false };
    resolved.any(|socket| socket.ip() == address.ip())
}

/// A fuzz target. The input is tried as an endpoint, as an etcd response, and as seven lines with the values of the leader key,
/// the configuration, the member `one`, a vote, the synchronous state, the history and the record of approvals.
#[cfg(feature = "fuzz")]
pub fn fuzz_etcd(data: &[u8]) {
    let _ = etcd::EtcdEndpoint::of(&String::from_utf8_lossy(data), None);
    let rows = ["leader", "config", "members/one", "cairn-failover/a", "sync", "history", RECORD_KEY].into_iter().zip(data.split(|byte| *byte == b'\n')).map(|(key, value)| {
        json!({ "response_range": { "kvs": [{ "key": encode(key), "value": encode(value), "lease": "1", "mod_revision": "1" }] } })
    });
    if let Ok(state) = read(&json!({ "header": { "raft_term": "1" }, "responses": rows.collect::<Vec<_>>() }), "") {
        assert_eq!(state.leader, "one", "the leader is not a member");
    }
    let _ = serde_json::from_slice(data).map(|response| read(&response, ""));
}

#[cfg(test)]
mod tests;
