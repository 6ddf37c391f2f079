//! The Patroni settings that delete or replace a server's data without the wrapper (ADR 120).
//!
//! They are in the section `postgresql`, both in etcd and in a member's file. The file takes precedence.

use cairn_catalog::postgres::gate_view::{OFF_KEY, VIEWS_FOLDER};
use serde_json::Value;

use crate::cluster::{CONFIG, Cluster};
use crate::config::PatroniConfig;
use crate::keys::Change;
use crate::member::Member;

const REMOVE_DIVERGED: &str = "remove_data_directory_on_diverged_timelines";
const REMOVALS: [&str; 2] = ["remove_data_directory_on_rewind_failure", REMOVE_DIVERGED];
/// Patroni still reads the second, older name.
const COPY_METHODS: [&str; 2] = ["create_replica_methods", "create_replica_method"];

/// Patroni tests these settings as Python does, so even the text `"false"` turns one on.
fn is_set(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(is_on) => *is_on,
        Value::Number(number) => number.as_i64() != Some(0),
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => !fields.is_empty(),
    }
}

/// The names of the unsafe settings in a section `postgresql`.
fn unsafe_names(section: &Value) -> Vec<&'static str> {
    let is_wrapped = |methods: &Value| methods.as_array().is_some_and(|list| list.iter().all(|method| method == "basebackup"));
    let methods = COPY_METHODS.into_iter().filter(|name| !is_wrapped(&section[name]));
    REMOVALS.into_iter().chain(methods).filter(|name| is_set(&section[name])).collect()
}

/// A clause for this member's view, if its file has an unsafe setting.
pub fn in_file(config: &PatroniConfig, cluster: &Cluster) -> Option<String> {
    let names = unsafe_names(&config.postgresql).join(" and ");
    let unguarded = || (!names.is_empty()).then(|| file_advice(config, &format!("{names}, which the gate cannot guard")));
    check_candidate(config, cluster).err().or_else(unguarded)
}

fn file_advice(config: &PatroniConfig, setting: &str) -> String {
    format!("Patroni's file on {} sets {setting}. Remove that setting, and reload Patroni", config.name)
}

/// Fails if etcd has an unsafe setting, or if a member has reported one in its file.
pub fn check_cluster(cluster: &Cluster) -> Result<(), String> {
    if let Some(name) = unsafe_names(&cluster.json(CONFIG)["postgresql"]).first() {
        return Err(format!("Patroni's {name} is set, which the gate cannot guard. Remove it with `patronictl edit-config`"));
    }
    cluster.members().into_iter().find_map(|name| reported(cluster, name)).map_or(Ok(()), Err)
}

/// The clause of [`in_file`] that a member has published.
pub fn reported(cluster: &Cluster, name: &str) -> Option<String> {
    cluster.json(&format!("{VIEWS_FOLDER}/{name}"))["unsafe_setting"].as_str().map(str::to_owned)
}

/// Fails if this member's Patroni would delete its data, without running the wrapper, as soon as an earlier primary resumes.
/// The other settings do not justify a blocked election.
pub fn check_candidate(config: &PatroniConfig, cluster: &Cluster) -> Result<(), String> {
    let shared = cluster.json(CONFIG);
    let rewinds = config.postgresql.get("use_pg_rewind").unwrap_or(&shared["postgresql"]["use_pg_rewind"]);
    if is_set(&config.postgresql[REMOVE_DIVERGED]) && !is_set(rewinds) {
        return Err(file_advice(config, &format!("{REMOVE_DIVERGED}, so that server can win no election")));
    }
    Ok(())
}

/// Deletes the unsafe settings from etcd, unless the gate is disabled. A paused Patroni can act on them too.
pub async fn round(member: &Member, cluster: &Cluster) -> Result<(), String> {
    let mut shared = cluster.json(CONFIG);
    let names = unsafe_names(&shared["postgresql"]);
    if names.is_empty() || cluster.entry(OFF_KEY).is_some() {
        return Ok(());
    }
    if let Some(section) = shared["postgresql"].as_object_mut() {
        section.retain(|name, _| !names.contains(&name.as_str()));
    }
    if member.keys.transact(cluster, &[CONFIG, OFF_KEY], &[Change::put(CONFIG, shared.to_string())]).await? {
        let names = names.join(" and ");
        tracing::warn!("removed {names} from Patroni's settings in etcd, because the promotion gate cannot guard that");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(setting: &str) -> PatroniConfig {
        let file = tempfile::NamedTempFile::new().unwrap();
        let start = "scope: s\nname: b\netcd3: {host: one}\npostgresql:\n  authentication: {superuser: {username: postgres}}\n";
        std::fs::write(&file, format!("{start}  {setting}\n")).unwrap();
        PatroniConfig::load(file.path()).unwrap()
    }

    #[test]
    fn a_file_is_unsafe_if_patroni_would_act_on_it() {
        for (setting, is_unsafe) in [
            ("remove_data_directory_on_rewind_failure: true", true),
            ("remove_data_directory_on_diverged_timelines: on", true),
            ("remove_data_directory_on_rewind_failure: 'false'", true),
            ("remove_data_directory_on_rewind_failure: 'off'", true),
            ("remove_data_directory_on_rewind_failure: off", false),
            ("remove_data_directory_on_rewind_failure: False", false),
            ("remove_data_directory_on_rewind_failure: 0", false),
            ("remove_data_directory_on_rewind_failure:", false),
            ("create_replica_methods: [basebackup, pgbackrest]", true),
            ("create_replica_method: [wal_e]", true),
            ("create_replica_methods: [basebackup]", false),
            ("create_replica_methods: []", false),
        ] {
            let expected = format!("on b sets {},", setting.split(':').next().unwrap());
            let clause = in_file(&file(setting), &Cluster::default());
            assert_eq!(clause.map(|clause| clause.contains(&expected)), is_unsafe.then_some(true), "{setting}");
        }
    }

    #[test]
    fn a_setting_in_etcd_or_in_any_members_file_prevents_a_first_record() {
        let check = |entry| check_cluster(&Cluster::of(&[("members/a", "{}"), ("members/b", "{}"), entry]));
        let methods = (CONFIG, r#"{"postgresql": {"create_replica_methods": ["own"]}}"#);
        assert!(check(methods).unwrap_err().contains("create_replica_methods"));
        assert_eq!(check(("cairn-gate/b", r#"{"unsafe_setting": "a clause"}"#)), Err("a clause".to_owned()));
        assert_eq!(check(("cairn-gate/b", r#"{"unsafe_setting": null}"#)), Ok(()));
    }

    #[test]
    fn only_a_removal_that_precedes_the_wrapper_bars_a_candidate() {
        let rewinding = Cluster::of(&[(CONFIG, r#"{"postgresql": {"use_pg_rewind": true}}"#)]);
        let diverged = format!("{REMOVE_DIVERGED}: true");
        assert!(check_candidate(&file(&diverged), &Cluster::default()).unwrap_err().contains(REMOVE_DIVERGED));
        assert!(check_candidate(&file(&format!("{diverged}\n  use_pg_rewind: no")), &rewinding).is_err());
        assert_eq!(check_candidate(&file(&diverged), &rewinding), Ok(()));
        assert_eq!(check_candidate(&file("remove_data_directory_on_rewind_failure: true"), &Cluster::default()), Ok(()));
    }
}
