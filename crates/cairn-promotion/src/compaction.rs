//! Compacts etcd's history. By default etcd keeps all of it, and refuses writes at 2 GiB. The gateways and the watchers write
//! that much in about a month, after which no leader key and no approval could be written.

use std::time::Duration;

use cairn_catalog::postgres::etcd::encode;
use cairn_catalog::postgres::promote::now;
use serde_json::json;

use crate::cluster::Cluster;
use crate::keys::Change;
use crate::member::Member;

/// Its value is the time of its last change in Unix seconds, so its revision is etcd's revision at that time.
const MARK_KEY: &str = "cairn-compaction";
/// A compaction applies to every client of etcd, so it spares at least this much history.
const RETENTION: Duration = Duration::from_hours(6);

/// Only the leader's watcher acts, so that the members' clocks need not agree.
pub async fn round(member: &Member, cluster: &Cluster) -> Result<(), String> {
    let marked = cluster.json(MARK_KEY).as_u64();
    if cluster.leader() != Some(&member.name) || marked.is_some_and(|time| time.abs_diff(now()) < RETENTION.as_secs()) {
        return Ok(());
    }
    let is_marked = member.keys.transact(cluster, &[MARK_KEY], &[Change::put(MARK_KEY, now().to_string())]).await?;
    if !is_marked || marked.is_none() {
        return Ok(());
    }
    let revision = cluster.revision(MARK_KEY);
    let compact = async {
        // The read comes first, because an etcd that compacts by itself need not permit this user to do so.
        let key = encode(format!("{}{MARK_KEY}", member.config.prefix));
        member.keys.post("/v3/kv/range", json!({ "key": key, "revision": revision })).await?;
        member.keys.post("/v3/kv/compaction", json!({ "revision": revision })).await
    };
    match compact.await {
        Err(error) if !error.contains("has been compacted") => Err(format!(
            "cannot compact etcd's history ({error}). Start etcd with --auto-compaction-retention=1h, or it will fill up"
        )),
        _ => Ok(()),
    }
}
