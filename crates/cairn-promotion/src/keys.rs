//! Reads and writes the keys below Patroni's prefix in etcd.

use cairn_catalog::postgres::TlsSettings;
use cairn_catalog::postgres::etcd::{Etcd, encode, row, text};
use cairn_catalog::postgres::gate_view::RECORD_KEY;
use serde_json::{Value, json};

use crate::cluster::{CONFIG, Cluster, Entry, FAILOVER, LEADER};
use crate::config::PatroniConfig;
use crate::tls::Tls;

/// The etcd client's error messages name a gateway's settings. Each pair has such a name, and the Patroni settings that replace
/// it.
const SETTINGS: [(&str, &str); 3] = [
    ("patroni.etcd_cert", "etcd3.cacert, etcd3.cert"),
    ("patroni.etcd_user", "etcd3.username"),
    ("patroni.etcd_password_file", "etcd3.password"),
];

pub struct Keys {
    etcd: Etcd,
    prefix: String,
    relaxation: Option<&'static str>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Change {
    Put { key: String, value: String, lease: Option<String> },
    Delete(String),
}

impl Change {
    pub fn put(key: &str, value: impl Into<String>) -> Self {
        Self::Put { key: key.to_owned(), value: value.into(), lease: None }
    }
}

impl Keys {
    pub fn new(config: &PatroniConfig) -> Result<Self, String> {
        let tls = config.etcd.tls.as_ref().map(Tls::client).transpose()?.map(TlsSettings::with_config);
        Ok(Self {
            etcd: Etcd::new(&config.etcd.endpoints, tls.as_ref(), config.etcd.user.clone())?,
            prefix: config.prefix.clone(),
            relaxation: config.etcd.relaxation,
        })
    }

    /// A request to etcd's JSON API. It may run more than once.
    pub async fn post(&self, path: &str, query: Value) -> Result<Value, String> {
        let response = self.etcd.post(path, query).await.map_err(|error| match (String::from(error), self.relaxation) {
            (error, Some(setting)) if error.contains("not trusted") => {
                format!(
                    "{error}. The gate ignores {setting}: give etcd a certificate from etcd3.cacert with its address as a SAN"
                )
            }
            (error, _) => error,
        });
        response.map_err(|error| SETTINGS.iter().fold(error, |error, (gateway, patroni)| error.replace(gateway, patroni)))
    }

    fn key(&self, name: &str) -> String {
        encode(format!("{}{name}", self.prefix))
    }

    /// A linearizable read.
    pub async fn read(&self) -> Result<Cluster, String> {
        // The range covers every key with the prefix. The prefix ends with '/', and '0' is the next character.
        let end = encode(format!("{}0", &self.prefix[..self.prefix.len() - 1]));
        let response = self.post("/v3/kv/range", json!({ "key": self.key(""), "range_end": end })).await?;
        let mut cluster = Cluster::default();
        for found in response["kvs"].as_array().into_iter().flatten() {
            // etcd omits an empty value.
            let (key, value) = row(&json!({ "key": found["key"], "value": found["value"].as_str().unwrap_or_default() }))?;
            let revision = text(found, "/mod_revision")?.parse().map_err(|_| "cannot parse a revision in etcd")?;
            let lease = found["lease"].as_str().map(str::to_owned);
            let entry = Entry { value: String::from_utf8_lossy(&value).into_owned(), revision, lease };
            cluster.0.insert(key.strip_prefix(&self.prefix).unwrap_or(&key).to_owned(), entry);
        }
        Ok(cluster)
    }

    /// Makes the changes if the keys in `unchanged` are still as in `cluster`. After `false` or an error, an earlier attempt of
    /// the same request may have made them.
    pub async fn transact(&self, cluster: &Cluster, unchanged: &[&str], changes: &[Change]) -> Result<bool, String> {
        let compare = |key: &&str| json!({ "key": self.key(key), "target": "MOD", "mod_revision": cluster.revision(key) });
        let request = |change: &Change| match change {
            Change::Put { key, value, lease } => {
                json!({ "requestPut": { "key": self.key(key), "value": encode(value), "lease": lease.as_deref().unwrap_or("0") } })
            }
            Change::Delete(key) => json!({ "requestDeleteRange": { "key": self.key(key) } }),
        };
        let conditions: Value = unchanged.iter().map(compare).collect();
        let requests: Value = changes.iter().map(request).collect();
        Ok(self.post("/v3/kv/txn", json!({ "compare": conditions, "success": requests })).await?["succeeded"] == true)
    }

    /// Returns the ID of a new lease.
    pub async fn grant(&self, seconds: u64) -> Result<String, String> {
        text(&self.post("/v3/lease/grant", json!({ "TTL": seconds })).await?, "/ID").map(str::to_owned)
    }

    /// Asks Patroni for a failover to this member. Returns whether that is a new request.
    pub async fn propose(&self, cluster: &Cluster, name: &str) -> Result<bool, String> {
        let request = json!({ "member": name });
        // Make no request while a standby holds the lock. Patroni would shut that standby down, and the shutdown never ends while
        // a server with more WAL streams from it.
        if cluster.json(FAILOVER) == request || cluster.leader().is_some_and(|name| cluster.member(name)["role"] == "replica") {
            return Ok(false);
        }
        self.transact(cluster, &[RECORD_KEY, LEADER, CONFIG, FAILOVER], &[Change::put(FAILOVER, request.to_string())]).await
    }
}
