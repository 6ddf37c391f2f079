//! Splits a configuration into the parts that a spec can own, and removes them again (ADR 109). No I/O.
//!
//! A part is a public prefix, one action of a lifecycle rule, or a rule for CORS, notifications or replication. Each other
//! configuration is one part. Rule IDs identify nothing, because clients rewrite them.

use std::collections::BTreeSet;
use std::fmt;

use cairn_s3_wire::xml::Element;
use cairn_s3_wire::xml::reader::parse_any;

use super::stored::canonical;
use crate::gateway::Field;

/// The hexadecimal digits of a part's digest. The largest spec has 160 parts in one field.
const DIGEST_LENGTH: usize = 12;
/// The elements of a lifecycle rule that select objects.
const FILTERS: [&str; 2] = ["Filter", "Prefix"];
/// The element of a replication configuration that is not a rule.
const ROLE: &str = "Role";

/// The digests of some parts of one configuration.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Parts(BTreeSet<String>);

impl Parts {
    /// All parts of a document.
    pub fn of(field: Field, document: Option<&str>) -> Self {
        document.map_or_default(|document| Self::matching(field, document, |_| true))
    }

    /// All parts of a document, except for the lifecycle actions that only change the storage class.
    pub fn without_transitions(field: Field, document: &str) -> Self {
        Self::matching(field, document, |part| field != Field::Lifecycle || !part.contains("<StorageClass>"))
    }

    fn matching(field: Field, document: &str, matches: impl Fn(&str) -> bool) -> Self {
        let mut digests = BTreeSet::new();
        retain(field, document, &mut |part| {
            digests.extend(matches(part).then(|| digest(part)));
            true
        });
        Self(digests)
    }

    pub fn union(&self, other: &Self) -> Self {
        Self(&self.0 | &other.0)
    }

    pub fn intersection(&self, other: &Self) -> Self {
        Self(&self.0 & &other.0)
    }

    pub fn difference(&self, other: &Self) -> Self {
        Self(&self.0 - &other.0)
    }

    /// The inverse of `to_string`.
    pub fn parse(text: &str) -> Self {
        Self(text.as_bytes().chunks(DIGEST_LENGTH).map(|digest| String::from_utf8_lossy(digest).into_owned()).collect())
    }

    /// The parts that the spec owns whether or not a write of `wanted` succeeds: the parts of `self` that are still stored, and
    /// the parts that the write adds. A stored part that an administrator has set is not among them.
    pub fn before_write(&self, wanted: &Self, stored: &Self) -> Self {
        self.intersection(stored).union(&wanted.difference(stored))
    }

    /// The document with only these parts, or `None` if it has none of them.
    pub fn selected_from(&self, field: Field, document: &str) -> Option<String> {
        retain(field, document, &mut |part| self.0.contains(&digest(part)))
    }

    /// The document without these parts, or `None` if it has no others. A document that has none of them keeps its text.
    pub fn removed_from(&self, field: Field, document: &str) -> Option<String> {
        if self.0.is_disjoint(&Self::of(field, Some(document)).0) {
            return Some(document.to_owned());
        }
        retain(field, document, &mut |part| !self.0.contains(&digest(part)))
    }
}

impl fmt::Display for Parts {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|digest| formatter.write_str(digest))
    }
}

fn digest(part: &str) -> String {
    format!("{:.DIGEST_LENGTH$}", super::digest(&[Some(part)]))
}

/// Passes the canonical text of each part to `keep`, and returns the document with those that it accepts.
fn retain(field: Field, document: &str, keep: &mut dyn FnMut(&str) -> bool) -> Option<String> {
    match field {
        Field::Public => retain_prefixes(document, keep),
        Field::Lifecycle | Field::Cors | Field::Notifications | Field::Replication => retain_rules(field, document, keep),
        Field::ObjectOwnership | Field::Website | Field::Encryption | Field::Logging => {
            // The gateway appends a comment to a logging configuration whose target was deleted.
            let without_comments = document.split("<!--").next()?;
            let is_kept = keep(&canonical(field, without_comments)?);
            is_kept.then(|| document.to_owned())
        }
    }
}

fn retain_prefixes(document: &str, keep: &mut dyn FnMut(&str) -> bool) -> Option<String> {
    let mut prefixes: Vec<String> = serde_json::from_str(document).ok()?;
    prefixes.retain(|prefix| keep(prefix));
    if prefixes.is_empty() {
        return None;
    }
    Some(serde_json::json!(prefixes).to_string())
}

fn retain_rules(field: Field, document: &str, keep: &mut dyn FnMut(&str) -> bool) -> Option<String> {
    // A part includes its context: the role of a replication rule, or the filter of a lifecycle action.
    let mut keep_part = |context: &str, element: &Element| {
        canonical(field, &format!("<Part>{context}{}</Part>", element.to_compact())).is_none_or(|part| keep(&part))
    };
    let mut root = parse_any(document.as_bytes())?;
    if field == Field::Lifecycle {
        // Each action is its own part, because `cairn admin lifecycle set` replaces one action of a rule and keeps the others.
        for rule in &mut root.children {
            let filter: String = rule.children.iter().filter(|child| is_filter(child)).map(Element::to_compact).collect();
            rule.children.retain(|child| !is_action(child) || keep_part(&filter, child));
        }
        root.children.retain(|rule| rule.children.iter().any(is_action));
    } else {
        let role = root.child(ROLE).map_or_default(Element::to_compact);
        root.children.retain(|rule| rule.name == ROLE || keep_part(&role, rule));
    }
    let has_rules = root.children.iter().any(|child| child.name != ROLE);
    has_rules.then(|| root.to_compact())
}

fn is_filter(child: &Element) -> bool {
    FILTERS.contains(&child.name.as_str())
}

fn is_action(child: &Element) -> bool {
    !is_filter(child) && !matches!(child.name.as_str(), "ID" | "Status")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::configuration::{document, stored};

    fn text(field: Field, value: &Value) -> String {
        document::wanted(field, &serde_json::from_value(json!({ field.name(): value })).unwrap()).unwrap()
    }

    #[test]
    fn only_the_owned_parts_are_removed() {
        let cors = |origin: &str| json!({ "allowedOrigins": [origin], "allowedMethods": ["GET"] });
        let hook = |remote: &str| json!({ "remote": remote, "events": ["s3:ObjectCreated:*"] });
        let expiry = |prefix: &str, days: u32| json!({ "prefix": prefix, "expireDays": days });
        let both = |days: u32| json!([{ "prefix": "a/", "expireDays": days, "abortUploadDays": 2 }]);
        let page = |name: &str| json!({ "indexDocument": name });
        for (field, ours, found, rest) in [
            (
                Field::Public,
                json!({ "prefixes": ["a/", "b/"] }),
                json!({ "prefixes": ["a/", "c/"] }),
                json!({ "prefixes": ["c/"] }),
            ),
            (Field::Cors, json!([cors("a")]), json!([cors("b"), cors("a")]), json!([cors("b")])),
            (Field::Notifications, json!([hook("a")]), json!([hook("a"), hook("b")]), json!([hook("b")])),
            (Field::Lifecycle, json!([expiry("a/", 1)]), json!([expiry("b/", 1), expiry("a/", 1)]), json!([expiry("b/", 1)])),
            (Field::Lifecycle, both(1), both(7), json!([expiry("a/", 7)])),
            (Field::Website, page("a"), page("b"), page("b")),
        ] {
            let ours = text(field, &ours);
            let parts = Parts::parse(&Parts::of(field, Some(&ours)).to_string());
            assert_eq!(parts.removed_from(field, &ours), None, "{ours}");
            let left = parts.removed_from(field, &text(field, &found)).unwrap();
            assert_eq!(stored::field_value(field, &left), Some(rest), "{left}");
        }
    }

    #[test]
    fn another_replication_rule_keeps_its_remote() {
        let ours = text(Field::Replication, &json!({ "remote": "far", "bucket": "copy" }));
        let theirs = "<Rule><Status>Enabled</Status><Destination><Bucket>other</Bucket></Destination></Rule>";
        let parts = Parts::of(Field::Replication, Some(&ours));
        assert_eq!(parts.removed_from(Field::Replication, &ours), None);
        let left = parts.removed_from(Field::Replication, &ours.replace("</Rule>", &format!("</Rule>{theirs}")));
        assert_eq!(left, Some(format!("<ReplicationConfiguration><Role>far</Role>{theirs}</ReplicationConfiguration>")));
    }

    #[test]
    fn a_write_that_may_fail_claims_no_part_of_an_administrator() {
        let parts = |prefixes: &[&str]| Parts::of(Field::Public, Some(&json!(prefixes).to_string()));
        let claimed = parts(&["old", "gone"]).before_write(&parts(&["new", "theirs"]), &parts(&["old", "theirs"]));
        assert_eq!(claimed, parts(&["old", "new"]));
    }
}
