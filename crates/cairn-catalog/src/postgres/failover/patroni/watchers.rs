//! Counts the promotion gate's watchers (P14). A watcher's view expires in etcd when the watcher stops renewing it.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::etcd::row;
use super::gate_state::{MEMBERS, json_value};
use super::{Patroni, rows};
use crate::postgres::Members;
use crate::postgres::gate_view::{RECORD_KEY, SERVERS_KEY, VIEWS_FOLDER};

/// Only a member's own watcher can restart or copy its server, so both members that survive the loss of a zone need theirs.
const NEEDED: usize = 2;

impl Patroni {
    pub(super) async fn read_watchers(&self) -> Result<Option<Members>, String> {
        let ranges = [self.range(RECORD_KEY), self.range(SERVERS_KEY), self.folder(VIEWS_FOLDER)];
        let response = self.etcd.post("/v3/kv/txn", json!({ "success": ranges })).await?;
        let [record, servers, views] = std::array::from_fn(|index| rows(&response, index));
        if record.is_empty() {
            return Ok(None);
        }
        let names = views.iter().map(|view| Ok(row(view)?.0.rsplit('/').next().unwrap_or_default().to_owned()));
        let names = names.collect::<Result<_, String>>()?;
        Ok(Some(count(&servers.first().and_then(json_value).unwrap_or_default(), &names)))
    }
}

/// `servers` is the value of [`SERVERS_KEY`], and `views` are the members that have a view. The watcher of a former member does
/// not count.
fn count(servers: &Value, views: &BTreeSet<String>) -> Members {
    let mut members = Members { expected: MEMBERS, needed: NEEDED, working: Vec::new(), missing: Vec::new() };
    for (name, url) in servers.as_object().into_iter().flatten() {
        if views.contains(name) {
            let uri = url.as_str().and_then(|url| url.parse::<http::Uri>().ok());
            members.working.push(uri.as_ref().and_then(http::Uri::host).unwrap_or_default().to_owned());
        } else {
            members.missing.push(name.clone());
        }
    }
    members
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_view_of_a_current_member_counts() {
        let servers = json!({ "a": "postgres://10.0.1.1:5432/postgres", "b": "postgres://[fd00::2]:5432/postgres", "c": "" });
        let found = |views: &str| {
            let Members { working, missing, .. } = count(&servers, &views.split(' ').map(str::to_owned).collect());
            format!("{working:?} {missing:?}")
        };
        assert_eq!(found("a b c"), r#"["10.0.1.1", "[fd00::2]", ""] []"#);
        assert_eq!(found("a c former"), r#"["10.0.1.1", ""] ["b"]"#);
        assert_eq!(found(""), r#"[] ["a", "b", "c"]"#);
    }
}
