//! Patroni's keys and the gate's, as they were at one revision of etcd.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cairn_catalog::postgres::gate::Record;
use cairn_catalog::postgres::gate_view::{RECORD_KEY, SERVERS_KEY};
use serde_json::Value;

pub const LEADER: &str = "leader";
pub const CONFIG: &str = "config";
pub const FAILOVER: &str = "failover";
pub const SYNC: &str = "sync";
/// The gate needs exactly three servers. Each commit is on two servers (P3), so among three, every pair includes one that has it.
pub const SERVERS: usize = 3;
pub const REPLACE_RECORD: &str =
    "For a new record, run `cairn promotion-gate disable PATRONI_CONFIG`, and then the same command with `enable`";
const DEFAULT_TTL_SECONDS: u64 = 30;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    pub value: String,
    /// The revision of its last change.
    pub revision: i64,
    pub lease: Option<String>,
}

/// The keys are relative to Patroni's prefix.
#[derive(Debug, Clone, Default)]
pub struct Cluster(pub BTreeMap<String, Entry>);

impl Cluster {
    pub fn entry(&self, key: &str) -> Option<&Entry> {
        self.0.get(key)
    }

    /// 0 for a missing key, as in etcd's comparisons.
    pub fn revision(&self, key: &str) -> i64 {
        self.entry(key).map_or(0, |entry| entry.revision)
    }

    /// `Null` if the key is missing or is not JSON.
    pub fn json(&self, key: &str) -> Value {
        self.entry(key).and_then(|entry| serde_json::from_str(&entry.value).ok()).unwrap_or_default()
    }

    pub fn record(&self) -> Result<Option<Record<String>>, String> {
        self.entry(RECORD_KEY)
            .map(|entry| serde_json::from_str(&entry.value))
            .transpose()
            .map_err(|error| format!("the key {RECORD_KEY} in etcd is invalid ({error}). {REPLACE_RECORD}"))
    }

    pub fn leader(&self) -> Option<&str> {
        self.entry(LEADER).map(|entry| entry.value.as_str())
    }

    /// What this member's Patroni has published.
    pub fn member(&self, name: &str) -> Value {
        self.json(&format!("members/{name}"))
    }

    /// The members whose keys have not expired.
    pub fn members(&self) -> Vec<&str> {
        self.0.keys().filter_map(|key| key.strip_prefix("members/")).collect()
    }

    /// Each server's `conn_url`. The list includes lost members, unless a member has been replaced since.
    pub fn servers(&self) -> BTreeMap<String, String> {
        let members = self.members();
        let mut servers: BTreeMap<String, String> = serde_json::from_value(self.json(SERVERS_KEY)).unwrap_or_default();
        if !members.iter().all(|name| servers.contains_key(*name)) {
            servers.clear();
        }
        for name in members {
            servers.insert(name.to_owned(), self.member(name)["conn_url"].as_str().unwrap_or_default().to_owned());
        }
        servers
    }

    /// The last primary and its synchronous standbys. A lost primary's key expires with its lock, but this list still has it.
    pub fn voters(&self) -> Vec<String> {
        let sync = self.json(SYNC);
        let names =
            ["leader", "sync_standby"].into_iter().filter_map(|field| sync[field].as_str()).flat_map(|names| names.split(','));
        names.map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect()
    }

    /// Whether this member's Patroni reports an empty data directory, or an unfinished copy.
    pub fn has_no_database(&self, name: &str) -> bool {
        self.member(name)["role"] == "uninitialized"
    }

    /// Whether Patroni would promote this member.
    pub fn may_lead(&self, name: &str) -> bool {
        let tags = &self.member(name)["tags"];
        !is_on(&tags["nofailover"]) && tags["failover_priority"] != 0
    }

    /// Fails if a fourth server may have a commit.
    pub fn check_size(&self) -> Result<(), String> {
        let voters = self.voters();
        let names: BTreeSet<_> = voters.iter().map(String::as_str).chain(self.members()).map(str::to_lowercase).collect();
        if names.len() <= SERVERS {
            return Ok(());
        }
        let names = Vec::from_iter(names).join(", ");
        Err(format!("the gate needs three servers, and Patroni knows {names}. Remove one"))
    }

    pub fn is_paused(&self) -> bool {
        is_on(&self.json(CONFIG)["pause"])
    }

    pub fn ttl(&self) -> Duration {
        let seconds = self.json(CONFIG)["ttl"].to_string().trim_matches('"').parse::<u32>();
        Duration::from_secs(seconds.map_or(DEFAULT_TTL_SECONDS, u64::from))
    }
}

/// Whether Patroni takes this value as true.
pub fn is_on(setting: &Value) -> bool {
    ["true", "on", "yes", "1"].contains(&setting.to_string().trim_matches('"').to_ascii_lowercase().as_str())
}

#[cfg(test)]
impl Cluster {
    /// The keys get rising revisions.
    pub fn of(entries: &[(&str, &str)]) -> Self {
        let entry = |((key, value), revision): (&(&str, &str), i64)| {
            ((*key).into(), Entry { value: (*value).into(), revision, lease: None })
        };
        Self(entries.iter().zip(1..).map(entry).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_member_is_remembered_until_another_one_joins() {
        let known = (SERVERS_KEY, r#"{"a": "old", "b": "b", "c": "c"}"#);
        let member = r#"{"conn_url": "new"}"#;
        let servers = Cluster::of(&[known, ("members/a", member)]).servers();
        assert_eq!(servers.values().collect::<Vec<_>>(), ["new", "b", "c"]);
        let servers = Cluster::of(&[known, ("members/a", member), ("members/d", member)]).servers();
        assert_eq!(servers.keys().collect::<Vec<_>>(), ["a", "d"]);
    }

    #[test]
    fn a_lost_primary_counts_as_a_fourth_server() {
        let with =
            |sync| Cluster::of(&[("members/B", "{}"), ("members/c", "{}"), ("members/d", "{}"), ("sync", sync)]).check_size();
        assert!(with(r#"{"leader": "a", "sync_standby": "B,c,d"}"#).unwrap_err().contains("a, b, c, d"));
        assert_eq!(with(r#"{"leader": "b", "sync_standby": "c,d"}"#), Ok(()));
        assert_eq!(with(r#"{"leader": "B", "sync_standby": null}"#), Ok(()));
    }
}
