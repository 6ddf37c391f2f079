//! Reads the promotion gate's keys in etcd (P14), which the members write.

use serde_json::{Value, json};

use super::etcd::{parse_error, row, text};
use super::{Patroni, is_on, is_strict, rows};
use crate::postgres::gate::Record;
use crate::postgres::gate_view::{GateView, OFF_KEY, RECORD_KEY, SERVERS_KEY, TAG, VIEWS_FOLDER};
use crate::postgres::{Blocked, GateState};

pub(super) const MEMBERS: usize = 3;

pub(super) fn parse_record(entry: &Value) -> Result<Record<String>, String> {
    serde_json::from_slice(&row(entry)?.1).map_err(|_| parse_error(&format!("the promotion gate's key {RECORD_KEY}")))
}

impl Patroni {
    pub(super) async fn gate_state(&self) -> Result<GateState, String> {
        let ranges = [
            self.range(RECORD_KEY),
            self.range(OFF_KEY),
            self.range(SERVERS_KEY),
            self.range("config"),
            self.folder("members"),
            self.folder(VIEWS_FOLDER),
        ];
        let response = self.etcd.post("/v3/kv/txn", json!({ "success": ranges })).await?;
        read(&response)
    }
}

/// Parses the response to the query of [`Patroni::gate_state`].
fn read(response: &Value) -> Result<GateState, String> {
    let [record, off, servers, config, members, views] = std::array::from_fn(|index| rows(response, index));
    let settings = config.first().and_then(json_value).ok_or_else(|| parse_error("Patroni's configuration"))?;
    let view = newest_view(views).unwrap_or_default();
    let missing =
        missing_prerequisite(&settings, members).or_else(|| views.iter().find_map(|view| parse_view(view)?.unsafe_setting));
    if let Some(entry) = record.first() {
        let record = parse_record(entry)?;
        if members.len() > MEMBERS {
            return Ok(GateState::Incomplete(format!("{}. Remove the others", wrong_number(members.len()))));
        }
        let blocked = view.problem.map(|reason| Blocked { waits_for: view.waits_for, reason });
        if blocked.is_none()
            && let Some(reason) = missing
        {
            return Ok(GateState::Incomplete(reason));
        }
        return Ok(GateState::On { record, blocked });
    }
    // Patroni does not list a member that is down, so too few members count only if no watcher has a better explanation.
    if members.len() > MEMBERS || (members.len() < MEMBERS && servers.is_empty() && off.is_empty() && view.problem.is_none()) {
        return Ok(GateState::Off(wrong_number(members.len())));
    }
    if !off.is_empty() {
        let reason = "an administrator has disabled the gate. Run `cairn promotion-gate enable PATRONI_CONFIG` on a member";
        return Ok(GateState::Off(reason.to_owned()));
    }
    if let Some(reason) = missing.or(view.problem) {
        return Ok(GateState::Off(reason));
    }
    Ok(GateState::Off("no member has created the record. Check that `cairn promotion-gate watch` runs on each".to_owned()))
}

/// The value of an etcd entry; `None` unless it is valid JSON.
pub(super) fn json_value(entry: &Value) -> Option<Value> {
    let (_, value) = row(entry).ok()?;
    serde_json::from_slice(&value).ok()
}

/// The view that a member has written last.
fn newest_view(views: &[Value]) -> Option<GateView> {
    let newest = views.iter().max_by_key(|view| text(view, "/mod_revision").ok()?.parse::<i64>().ok())?;
    parse_view(newest)
}

fn parse_view(entry: &Value) -> Option<GateView> {
    serde_json::from_value(json_value(entry)?).ok()
}

/// What an administrator must change in Patroni before the gate can work.
fn missing_prerequisite(settings: &Value, members: &[Value]) -> Option<String> {
    if !is_strict(settings) {
        return Some("Patroni's synchronous_mode or synchronous_mode_strict is off. Turn both on".to_owned());
    }
    let mut untagged = Vec::new();
    for member in members {
        let is_tagged = json_value(member).is_some_and(|fields| is_on(&fields["tags"][TAG]));
        if !is_tagged && let Ok((key, _)) = row(member) {
            let name = key.rsplit('/').next().unwrap_or_default();
            untagged.push(name.to_owned());
        }
    }
    if untagged.is_empty() {
        return None;
    }
    Some(format!("the Patroni tag {TAG} is missing on {}. Install the gate on every member", untagged.join(", ")))
}

fn wrong_number(members: usize) -> String {
    format!("the gate needs {MEMBERS} members, and Patroni lists {members}")
}

#[cfg(test)]
mod tests {
    use super::super::etcd::encode;
    use super::*;

    const STRICT: &str = r#"{"synchronous_mode":"quorum","synchronous_mode_strict":true}"#;
    const TAGGED: &str = r#"{"tags":{"cairn_gate":true}}"#;
    const RECORD: &str = r#"{"system":1,"first_timeline":1,"approved":{"server":"a","timeline":2,"permit":"standing"},
        "previous":null,"excluded":[null,null]}"#;

    /// The state of three tagged members, after these keys are written in this order. An empty value deletes a key.
    fn state(changes: &[(&str, &str)]) -> String {
        let mut keys = vec![("config", STRICT), ("members/a", TAGGED), ("members/b", TAGGED), ("members/c", TAGGED)];
        keys.retain(|(key, _)| changes.iter().all(|(changed, _)| changed != key));
        keys.extend(changes.iter().filter(|(_, value)| !value.is_empty()));
        let responses = [RECORD_KEY, OFF_KEY, SERVERS_KEY, "config", "members", VIEWS_FOLDER].map(|name| {
            let found = (8..).zip(&keys).filter(|(_, (key, _))| key.split('/').next() == Some(name));
            let entries = found.map(|(revision, (key, value)): (i64, _)| {
                json!({ "key": encode(key), "value": encode(value), "mod_revision": revision.to_string() })
            });
            json!({ "response_range": { "kvs": entries.collect::<Vec<_>>() } })
        });
        format!("{:?}", read(&json!({ "responses": responses })))
    }

    #[test]
    fn each_missing_part_of_the_gate_is_named() {
        let waiting = r#"{"problem":"a is silent","waits_for":["a"]}"#;
        let cases: [(&[(&str, &str)], &str); 14] = [
            (&[(RECORD_KEY, RECORD)], "blocked: None"),
            (&[(RECORD_KEY, RECORD), ("cairn-gate/b", waiting)], r#"waits_for: ["a"], reason: "a is silent""#),
            (&[(RECORD_KEY, RECORD), ("cairn-gate/c", waiting), ("cairn-gate/b", "{}")], "blocked: None"),
            (&[(RECORD_KEY, RECORD), ("members/b", "{}")], r#"Incomplete("the Patroni tag cairn_gate is missing on b."#),
            (&[(RECORD_KEY, RECORD), ("config", "{}")], r#"Incomplete("Patroni's synchronous_mode"#),
            (&[(RECORD_KEY, RECORD), ("members/d", TAGGED), ("cairn-gate/b", waiting)], r#"Incomplete("the gate needs 3"#),
            (
                &[(RECORD_KEY, RECORD), ("cairn-gate/c", r#"{"unsafe_setting":"c's"}"#), ("cairn-gate/b", "{}")],
                r#"Incomplete("c's"#,
            ),
            (&[(RECORD_KEY, "{}")], r#"Err("cannot parse the promotion gate's key"#),
            (&[("config", "")], "Err("),
            (&[], r#"Off("no member has created"#),
            (&[("cairn-gate/b", waiting)], r#"Off("a is silent"#),
            (&[(OFF_KEY, "1")], "promotion-gate enable"),
            (&[("members/b", ""), ("members/c", "")], r#"Off("the gate needs 3"#),
            (&[("members/c", ""), (SERVERS_KEY, "{}")], "Off("),
        ];
        for (changes, expected) in cases {
            assert!(state(changes).contains(expected), "{changes:?}: {}", state(changes));
        }
    }
}
