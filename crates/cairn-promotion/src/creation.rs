//! Creates the record of approvals, which turns the gate on (P14). The first approval has no proof, so the cluster must be
//! healthy, and its primary undisputed.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_catalog::postgres::gate::{Approval, Permit, Record, WalReport};
use cairn_catalog::postgres::gate_view::{OFF_KEY, RECORD_KEY, TAG};
use http::Method;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::cluster::{CONFIG, Cluster, LEADER, SERVERS, is_on};
use crate::keys::Change;
use crate::member::Member;
use crate::survey::Survey;

/// The delay before a failed creation is tried again. The obstacle can last for days, as a pending review does.
const RECHECK_INTERVAL: Duration = Duration::from_secs(3);
/// How many cycles of its main loop each member's Patroni must be seen to start. See [`Creation::cycles`].
const CYCLE_STARTS: usize = 3;

const STREAMING: &str = "SELECT application_name FROM pg_stat_replication WHERE state = 'streaming'";
const DATABASES: &str = "SELECT datname FROM pg_database WHERE datallowconn AND NOT datistemplate AND datconnlimit <> -2";
/// A superuser must not run code that the catalog's owner can replace. These queries therefore read only plain tables, instead
/// of calling `is_held()` and `may_lack()`.
const SEARCH_PATH: &str = "SET search_path = pg_catalog";
const SCHEMAS: &str = "SELECT quote_ident(nspname), bool_or(relname = 'holds') \
    FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace WHERE relkind = 'r' \
    GROUP BY nspname HAVING array_agg(relname::text) @> '{identity, timelines, lanes}'";

/// The progress towards creating the record. It is reset when the leader key changes, and while a condition of [`ready_leader`]
/// fails, for example because a member lacks the gate's tag.
#[derive(Default)]
pub struct Creation {
    leader_revision: i64,
    /// The values of `dcs_last_seen` that each member has shown. Patroni sets it at the start of a cycle, so the third value
    /// shows that a whole cycle has passed. That cycle has cancelled any promotion that an earlier hook permitted.
    cycles: BTreeMap<String, Vec<i64>>,
    failure: Option<(Instant, String)>,
}

impl Creation {
    /// The error is a clause that says why there is no record yet.
    pub async fn advance(&mut self, member: &Member, cluster: &Cluster) -> Result<(), String> {
        let leader = ready_leader(cluster);
        if leader.is_err() || self.leader_revision != cluster.revision(LEADER) {
            *self = Self { leader_revision: cluster.revision(LEADER), ..Self::default() };
        }
        let leader = leader?;
        self.count_cycles(member, cluster).await?;
        if let Some((failed_at, reason)) = &self.failure
            && failed_at.elapsed() < RECHECK_INTERVAL
        {
            return Err(reason.clone());
        }
        let result = create(member, cluster, leader).await;
        self.failure = result.clone().err().map(|reason| (Instant::now(), reason));
        result
    }

    async fn count_cycles(&mut self, member: &Member, cluster: &Cluster) -> Result<(), String> {
        let mut is_complete = true;
        for name in cluster.members() {
            let seen = self.cycles.entry(name.to_owned()).or_default();
            if seen.len() < CYCLE_STARTS {
                let response = member.api(cluster, name, Method::GET, "/patroni", None).await?;
                let status: Value = serde_json::from_slice(&response).unwrap_or_default();
                if let Some(started) = status["dcs_last_seen"].as_i64()
                    && seen.last() != Some(&started)
                {
                    seen.push(started);
                }
            }
            is_complete &= seen.len() == CYCLE_STARTS;
        }
        if is_complete { Ok(()) } else { Err("not every member's Patroni has finished a cycle yet".to_owned()) }
    }
}

/// Checks the conditions that etcd shows.
fn ready_leader(cluster: &Cluster) -> Result<&str, String> {
    let members = cluster.members();
    let settings = cluster.json(CONFIG);
    let is_synchronous = is_on(&settings["synchronous_mode"]) || settings["synchronous_mode"] == "quorum";
    if cluster.entry(OFF_KEY).is_some() {
        return Err("an administrator has disabled the gate. `cairn promotion-gate enable` undoes that".to_owned());
    }
    if cluster.is_paused() {
        return Err("Patroni is paused".to_owned());
    }
    if members.len() != SERVERS {
        return Err(format!("the gate needs three members, and Patroni has {}", members.len()));
    }
    if let Some(name) = members.iter().find(|name| !is_on(&cluster.member(name)["tags"][TAG])) {
        return Err(format!("{name} lacks the Patroni tag {TAG}"));
    }
    if !is_synchronous || !is_on(&settings["synchronous_mode_strict"]) {
        return Err("Patroni's synchronous_mode or synchronous_mode_strict is off".to_owned());
    }
    crate::settings::check_cluster(cluster)?;
    if let Some(name) = members.iter().find(|name| is_on(&cluster.member(name)["tags"]["clonefrom"])) {
        return Err(format!("{name} has the Patroni tag clonefrom, and the gate permits only copies of the primary"));
    }
    cluster.check_size()?;
    cluster.leader().ok_or_else(|| "no member holds the leader lock".to_owned())
}

async fn create(member: &Member, cluster: &Cluster, leader: &str) -> Result<(), String> {
    let survey = Survey::take(member, cluster).await;
    if let Some((name, error)) = survey.silent.first_key_value() {
        return Err(format!("{name} does not respond ({error})"));
    }
    let primary = survey.report(leader).filter(|report| report.is_primary).ok_or_else(|| format!("{leader} is not a primary"))?;
    let streaming = member.sql(cluster, leader, &member.config.database, STREAMING).await?.concat();
    for report in &survey.reports {
        let name = &report.server;
        if report.newest_timeline > primary.timeline {
            return Err(format!("{name} knows a later timeline than the primary's"));
        }
        let follows = !report.is_primary && (report.system, report.timeline) == (primary.system, primary.timeline);
        if name != leader && !(follows && streaming.contains(name)) {
            return Err(format!("{name} does not stream from {leader}"));
        }
    }
    for database in member.sql(cluster, leader, &member.config.database, DATABASES).await?.concat() {
        check_catalogs(member, cluster, primary, &database).await?;
    }
    let record = Record {
        system: primary.system,
        first_timeline: primary.timeline,
        approved: Approval { server: leader, timeline: primary.timeline, permit: Permit::Only(primary.incarnation) },
        previous: None,
        excluded: [None, None],
    };
    let change = Change::put(RECORD_KEY, json!(record).to_string());
    if member.keys.transact(cluster, &[RECORD_KEY, OFF_KEY, LEADER, CONFIG], &[change]).await? {
        tracing::info!("the promotion gate is on: {leader} is approved for timeline {}", primary.timeline);
    }
    Ok(())
}

/// Checks every catalog in a database, because the gateways' schema is configurable. An older catalog has no table of holds.
async fn check_catalogs(member: &Member, cluster: &Cluster, primary: &WalReport<String>, database: &str) -> Result<(), String> {
    let query =
        async |statement: &str| member.sql(cluster, &primary.server, database, &format!("{SEARCH_PATH}; {statement}")).await;
    let WalReport { system, timeline, .. } = primary;
    for row in query(SCHEMAS).await? {
        let [schema, has_holds] = row.as_slice() else { return Err(format!("cannot list the schemas of {database}")) };
        let is_held =
            if has_holds == "t" { &format!("EXISTS (SELECT FROM {schema}.holds WHERE NOT is_accepted)") } else { "false" };
        // Require that a gateway has used this primary, because a hold or a review arises only when a gateway first uses it.
        let objection = format!(
            "SELECT CASE WHEN {is_held} THEN 'the primary is held' \
            WHEN NOT bool_or(system = {system} AND timeline = {timeline}) THEN 'no gateway has used the primary yet' \
            WHEN NOT bool_and(attested) OR EXISTS (SELECT FROM {schema}.identity WHERE generation > reviewed) \
            THEN 'the catalog awaits a review' END FROM {schema}.timelines"
        );
        let objection = query(&objection).await?.concat().concat();
        if !objection.is_empty() {
            return Err(format!("{objection} (database {database}, schema {schema})"));
        }
    }
    Ok(())
}
