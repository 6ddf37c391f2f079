//! An administrator's choice of the primary under Patroni. A gateway has no credentials for Patroni's API, so it uses only etcd.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use tokio_postgres::Config;

use super::Patroni;
use super::etcd::{encode, parse_error, row, text};
use crate::postgres::connection::address;
use crate::postgres::gate::Record;
use crate::postgres::gate_view::{GateView, RECORD_KEY, SERVERS_KEY, VIEWS_FOLDER};
use crate::postgres::promote::{Position, REQUEST_KEY, Request, Server, Situation, WAIT_MAX, is_overridden_for};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const HOW_TO_STOP: &str = "Stop Patroni and PostgreSQL there, but not etcd. A member counts as running until its key in etcd has \
    expired, which takes Patroni's ttl";

struct Entry {
    value: Vec<u8>,
    revision: String,
    lease: String,
}

/// Patroni's keys without their prefix, from one linearizable read.
struct Keys(BTreeMap<String, Entry>);

impl Keys {
    fn parse<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>, String> {
        self.0.get(key).map(|entry| serde_json::from_slice(&entry.value).map_err(|_| parse_error(key))).transpose()
    }

    fn json(&self, key: &str) -> Value {
        self.parse(key).ok().flatten().unwrap_or_default()
    }

    /// An absent key has the revision 0.
    fn revision(&self, key: &str) -> &str {
        self.0.get(key).map_or("0", |entry| &entry.revision)
    }

    fn members(&self) -> impl Iterator<Item = &str> {
        self.0.keys().filter_map(|key| key.strip_prefix("members/"))
    }

    fn leader(&self) -> Option<String> {
        self.0.get("leader").map(|entry| String::from_utf8_lossy(&entry.value).into_owned())
    }

    /// The members' views, the newest last.
    fn views(&self) -> Vec<GateView> {
        let folder = format!("{VIEWS_FOLDER}/");
        let mut entries: Vec<&Entry> =
            self.0.iter().filter(|(key, _)| key.starts_with(&folder)).map(|(_, entry)| entry).collect();
        entries.sort_by_key(|entry| entry.revision.parse::<u64>().ok());
        entries.iter().filter_map(|entry| serde_json::from_slice(&entry.value).ok()).collect()
    }

    /// Describes a server by the gate's `newest` view, or else by Patroni's record. `listed` has the servers' URLs.
    fn server(&self, name: &str, listed: &BTreeMap<String, String>, views: &[GateView], newest: &GateView) -> Server {
        let member = self.json(&format!("members/{name}"));
        let report = newest.reports.iter().find(|report| report.server == name);
        let reported = report.map(|report| Position {
            is_primary: report.is_primary,
            timeline: Some(report.timeline),
            wal_end: Some(report.replayed.max(report.received.unwrap_or(0))),
        });
        // Patroni's record of a lost member stays unchanged until it expires.
        let is_record_current = member["state"] == "running" && !newest.silent.contains_key(name);
        let published = is_record_current.then(|| Position {
            is_primary: member["role"] == "primary",
            timeline: member["timeline"].as_i64(),
            wal_end: member["xlog_location"].as_i64(),
        });
        let url = member["conn_url"].as_str().or_else(|| listed.get(name).map(String::as_str));
        let position = reported.or(published);
        let responded_ms = views.iter().filter_map(|view| view.silent_since_ms.get(name)).max();
        Server {
            name: name.to_owned(),
            address: url.and_then(|url| url.parse::<Config>().ok()).as_ref().map(address),
            is_running: !member.is_null(),
            position,
            silent_since: if position.is_none() { responded_ms.map(|time| time / 1000) } else { None },
        }
    }

    fn situation(&self) -> Result<Situation, String> {
        let record: Option<Record<String>> = self.parse(RECORD_KEY)?;
        let listed: BTreeMap<String, String> = self.parse(SERVERS_KEY)?.unwrap_or_default();
        let views = self.views();
        let sync = self.json("sync");
        let newest = views.last().cloned().unwrap_or_default();
        let mut names: BTreeSet<&str> = self.members().chain(listed.keys().map(String::as_str)).collect();
        if listed.is_empty() {
            let voters = ["leader", "sync_standby"].into_iter().filter_map(|field| sync[field].as_str());
            names.extend(voters.flat_map(|names| names.split(',')).filter(|name| !["", "*"].contains(name)));
        }
        Ok(Situation {
            servers: names.into_iter().map(|name| self.server(name, &listed, &views, &newest)).collect(),
            waits_for: newest.waits_for.clone(),
            reports: newest.reports.clone(),
            leader: self.leader(),
            record,
            how_to_stop: HOW_TO_STOP,
        })
    }
}

impl Patroni {
    async fn keys(&self) -> Result<Keys, String> {
        // '0' is the character after '/'.
        let end = format!("{}0", self.prefix.strip_suffix('/').unwrap_or(&self.prefix));
        let response = self.etcd.post("/v3/kv/range", json!({ "key": self.key(""), "range_end": encode(end) })).await?;
        let mut keys = BTreeMap::new();
        for found in response["kvs"].as_array().into_iter().flatten() {
            // etcd omits an empty value.
            let Ok((key, value)) = row(found) else { continue };
            let revision = text(found, "/mod_revision")?.to_owned();
            let lease = text(found, "/lease").unwrap_or("0").to_owned();
            keys.insert(
                key.strip_prefix(&self.prefix).unwrap_or(&key).to_owned(),
                Entry { value: value.into(), revision, lease },
            );
        }
        Ok(Keys(keys))
    }

    pub(super) async fn read_situation(&self) -> Result<Situation, String> {
        self.keys().await?.situation()
    }

    pub(super) async fn choose(&self, situation: &Situation, server: &str) -> Result<(), String> {
        let keys = self.keys().await?;
        if keys.json("config")["pause"] == true {
            return Err("Patroni is paused, and promotes no server. Run `patronictl resume` first".to_owned());
        }
        let request =
            Request::new(situation, server).ok_or("the gate needs exactly three servers, but etcd lists another number")?;
        self.submit(keys, &request).await
    }

    /// Stores the request for an override, and waits for its outcome. If another command's request for the same server is
    /// pending, it waits for that request instead.
    async fn submit(&self, mut keys: Keys, request: &Request) -> Result<(), String> {
        let server = &request.server;
        let deadline = Instant::now() + WAIT_MAX;
        let is_pending = matches!(keys.parse::<Request>(REQUEST_KEY), Ok(Some(Request { refusal: None, .. })));
        if !is_pending {
            let lease = self.grant(WAIT_MAX.as_secs()).await?;
            let put = self.put(REQUEST_KEY, &json!(request).to_string(), &lease);
            let written = self.transact(&[self.has_revision(REQUEST_KEY, keys.revision(REQUEST_KEY))], &[put]).await;
            written.map_err(|error| format!("{error}. The gateway's etcd user must be able to write Patroni's keys"))?;
        }
        loop {
            keys = self.keys().await?;
            let record = keys.parse::<Record<String>>(RECORD_KEY)?;
            match keys.parse::<Request>(REQUEST_KEY)? {
                Some(other) if other.server != *server => {
                    return Err(format!("another command is promoting {}. Preview the promotion again", other.server));
                }
                Some(Request { refusal: Some(refusal), .. }) => return Err(refusal),
                // The driver deletes the request when it writes the record.
                None if record
                    .is_some_and(|record| Some(&record) != request.record.as_ref() && is_overridden_for(&record, server)) =>
                {
                    return Ok(());
                }
                None => break,
                Some(_) if Instant::now() >= deadline => {
                    // Revoking the lease deletes the request. The next round shows whether the driver acted on it first.
                    self.etcd.post("/v3/lease/revoke", json!({ "ID": keys.0[REQUEST_KEY].lease })).await?;
                }
                Some(_) => sleep(POLL_INTERVAL).await,
            }
        }
        Err(format!(
            "the request has expired without effect. Check that `cairn promotion-gate watch` and PostgreSQL run on {server}, and \
             read their logs"
        ))
    }
}
