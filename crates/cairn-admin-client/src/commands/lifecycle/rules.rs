//! Describes and edits the lifecycle rules in a document that the gateway has written.
//!
//! That XML has no comments, and no attributes below its root. A rule that is not edited keeps its text.

use cairn_admin_api::{Failure, FailureCode};

use crate::ClientResult;
use crate::render::printable;

/// XML's entities, with the characters that they stand for. `&amp;` is last, because it must be unescaped last.
const ENTITIES: [(&str, &str); 5] = [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&apos;", "'"), ("&amp;", "&")];

/// The element of each action, and its verb.
const ACTIONS: [(&str, &str); 5] = [
    ("Expiration", "expire"),
    ("Transition", "move"),
    ("NoncurrentVersionExpiration", "delete noncurrent versions"),
    ("NoncurrentVersionTransition", "move noncurrent versions"),
    ("AbortIncompleteMultipartUpload", "abort uploads"),
];
const KEPT: &str = "NewerNoncurrentVersions";

/// The contents of each `Rule` element.
#[derive(Clone)]
pub struct Rules(Vec<String>);

/// What a rule expires.
#[derive(Clone, Copy)]
pub enum Expiry {
    Current,
    Noncurrent,
    Uploads,
}

impl Rules {
    pub fn of(document: Option<&str>) -> Self {
        Self(elements(document.unwrap_or_default(), "Rule").into_iter().map(str::to_owned).collect())
    }

    /// Sets or removes the expiry of a prefix. If several rules match, the earliest expiry wins. This method therefore removes
    /// the old expiry from every rule for exactly this prefix. Those rules keep their other actions.
    pub fn set(&mut self, expiry: Expiry, prefix: &str, days: Option<u32>) -> ClientResult<()> {
        let (name, action, age) = match expiry {
            Expiry::Current => ("expire", "Expiration", "Days"),
            Expiry::Noncurrent => ("expire-noncurrent", "NoncurrentVersionExpiration", "NoncurrentDays"),
            Expiry::Uploads => ("abort-uploads", "AbortIncompleteMultipartUpload", "DaysAfterInitiation"),
        };
        let id = format!("{name}({prefix})");
        let removed = self.remove_action(action, prefix, &id);
        if let Some(days) = days {
            let id = self.unused_id(id);
            // The new rule keeps as many versions as any action that it replaces.
            let kept_versions = removed.iter().filter_map(|old| text(old, KEPT)?.parse::<u32>().ok()).max();
            let kept = kept_versions.map_or_default(|count| format!("<{KEPT}>{count}</{KEPT}>"));
            let action = format!("<{action}><{age}>{days}</{age}>{kept}</{action}>");
            let filter = format!("<Filter><Prefix>{}</Prefix></Filter>", escape(prefix));
            self.0.push(format!("<ID>{}</ID>{filter}<Status>Enabled</Status>{action}", escape(&id)));
        } else if removed.is_empty() && !self.0.is_empty() {
            // No rule matched, but other rules exist. Fail, because the administrator must not believe that the deletions have
            // stopped.
            let message = format!(
                "there is no rule {id}. Check --prefix, or replace all rules with --rules. They are:\n{}",
                self.describe()
            );
            return Err(Failure::new(FailureCode::NotFound, message));
        }
        Ok(())
    }

    /// Removes an action from the rules for exactly this prefix, and returns what its elements contained. A rule that has no
    /// action left is removed too. Disabled rules stay as they are, except the one with `id`.
    fn remove_action(&mut self, action: &str, prefix: &str, id: &str) -> Vec<String> {
        let mut removed = Vec::new();
        for rule in self.0.iter_mut().filter(|rule| selects_only(rule, prefix)) {
            let is_active = text(rule, "Status").as_deref() == Some("Enabled") || text(rule, "ID").as_deref() == Some(id);
            let Some(old) = elements(rule, action).pop().map(str::to_owned) else { continue };
            if is_active && text(&old, "ExpiredObjectDeleteMarker").is_none() {
                *rule = rule.replace(&format!("<{action}>{old}</{action}>"), "");
                removed.push(old);
            }
        }
        self.0.retain(|rule| ACTIONS.iter().any(|(element, _)| rule.contains(&format!("<{element}"))));
        removed
    }

    /// Appends `+` to `id` until no rule has that ID. A rule that an earlier run created can still have the ID, if it has since
    /// been given another filter or action.
    fn unused_id(&self, mut id: String) -> String {
        while self.0.iter().any(|rule| text(rule, "ID").as_ref() == Some(&id)) {
            id.push('+');
        }
        id
    }

    /// `None` if there is no rule.
    pub fn document(&self) -> Option<String> {
        if self.0.is_empty() {
            return None;
        }
        let rules = self.0.join("</Rule><Rule>");
        Some(format!("<LifecycleConfiguration><Rule>{rules}</Rule></LifecycleConfiguration>"))
    }

    /// The rules that an edit has changed or removed.
    pub fn replaced_in(&self, edited: &Self) -> Option<String> {
        let replaced = Self(self.0.iter().filter(|rule| !edited.0.contains(rule)).cloned().collect());
        if replaced.0.is_empty() { None } else { Some(replaced.describe()) }
    }

    /// One line for each rule.
    pub fn describe(&self) -> String {
        if self.0.is_empty() {
            "none".to_owned()
        } else {
            self.0.iter().map(|rule| describe(rule)).collect::<Vec<_>>().join("\n")
        }
    }
}

/// Whether the rule's filter is exactly this prefix, with no condition on tags or size.
fn selects_only(rule: &str, prefix: &str) -> bool {
    text(rule, "Prefix").unwrap_or_default() == prefix
        && ["Tag", "ObjectSizeGreaterThan", "ObjectSizeLessThan"].iter().all(|name| elements(rule, name).is_empty())
}

fn describe(rule: &str) -> String {
    let mut parts = Vec::new();
    for (element, verb) in ACTIONS {
        for action in elements(rule, element) {
            let days = ["Days", "NoncurrentDays", "DaysAfterInitiation"].into_iter().find_map(|name| text(action, name));
            let words = [
                Some(verb.to_owned()),
                text(action, "ExpiredObjectDeleteMarker")
                    .map(|is_on| if is_on == "true" { "lone delete markers" } else { "no delete markers" }.to_owned()),
                text(action, KEPT).map(|kept| format!("beyond the newest {kept}")),
                text(action, "StorageClass").map(|class| format!("to {class}")),
                days.map(|days| format!("after {days}d")),
                text(action, "Date").map(|date| format!("from {date:.10}")),
            ];
            parts.push(words.into_iter().flatten().collect::<Vec<_>>().join(" "));
        }
    }
    let prefix = text(rule, "Prefix").filter(|prefix| !prefix.is_empty());
    parts.push(prefix.map_or_else(|| "in the whole bucket".to_owned(), |prefix| format!("under \"{prefix}\"")));
    for tag in elements(rule, "Tag") {
        parts.extend(text(tag, "Key").map(|key| format!("if tagged {key}={}", text(tag, "Value").unwrap_or_default())));
    }
    parts.extend(text(rule, "ObjectSizeGreaterThan").map(|size| format!("if above {size} bytes")));
    parts.extend(text(rule, "ObjectSizeLessThan").map(|size| format!("if below {size} bytes")));
    let state = if text(rule, "Status").as_deref() == Some("Enabled") { "" } else { "DISABLED: " };
    printable(&format!("{state}{} [ID {}]", parts.join(", "), text(rule, "ID").unwrap_or_default()))
}

fn elements<'a>(xml: &'a str, name: &str) -> Vec<&'a str> {
    let start = format!("<{name}>");
    let end = format!("</{name}>");
    xml.split(&start).skip(1).filter_map(|rest| Some(rest.split_once(&end)?.0)).collect()
}

fn text(xml: &str, name: &str) -> Option<String> {
    let escaped = elements(xml, name).first().copied()?;
    Some(ENTITIES.iter().fold(escaped.to_owned(), |text, (entity, plain)| text.replace(entity, plain)))
}

fn escape(text: &str) -> String {
    ENTITIES.iter().rev().fold(text.to_owned(), |text, (entity, plain)| text.replace(plain, entity))
}

/// Checks that `input` can be described as a document without a panic. Also checks that, as a prefix, it yields exactly one rule
/// and is read back unchanged.
#[cfg(feature = "fuzz")]
pub fn fuzz(input: &str) {
    let _ = Rules::of(Some(input)).describe();
    let mut rules = Rules::of(None);
    for days in [1, 2] {
        assert!(rules.set(Expiry::Current, input, Some(days)).is_ok());
        rules = Rules::of(rules.document().as_deref());
        assert!(rules.0.len() == 1 && text(&rules.0[0], "Prefix").as_deref() == Some(input));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXPIRE: &str = "<Expiration><Days>30</Days></Expiration>";

    fn edited(id: &str, filter: &str, actions: &str, expiry: Expiry, days: Option<u32>) -> String {
        let mut rules = Rules(vec![format!("<ID>{id}</ID><Filter>{filter}</Filter><Status>Enabled</Status>{actions}")]);
        rules.set(expiry, "", days).unwrap();
        rules.describe().replace(", in the whole bucket", "")
    }

    #[test]
    fn an_expiry_replaces_only_that_of_the_same_objects() {
        let own = "expire after 365d [ID expire()]";
        let set = |id, filter, actions: &str| edited(id, filter, actions, Expiry::Current, Some(365));
        assert_eq!(set("mc", "", EXPIRE), own);
        assert_eq!(edited("mc", "", EXPIRE, Expiry::Current, None), "none");
        let both =
            format!("{EXPIRE}<NoncurrentVersionExpiration><NoncurrentDays>7</NoncurrentDays></NoncurrentVersionExpiration>");
        assert_eq!(set("mc", "", &both), format!("delete noncurrent versions after 7d [ID mc]\n{own}"));
        assert!(set("expire()", "", &both).ends_with("7d [ID expire()]\nexpire after 365d [ID expire()+]"));
        for filter in ["<Prefix>a/</Prefix>", "<Tag><Key>a</Key></Tag>", "<ObjectSizeLessThan>9</ObjectSizeLessThan>"] {
            assert!(set("mc", filter, EXPIRE).starts_with("expire after 30d"), "{filter}");
        }
    }

    #[test]
    fn the_number_of_versions_to_keep_stays() {
        let action = format!("<NoncurrentVersionExpiration><{KEPT}>5</{KEPT}></NoncurrentVersionExpiration>");
        let expected = "delete noncurrent versions beyond the newest 5 after 9d [ID expire-noncurrent()]";
        assert_eq!(edited("mc", "", &action, Expiry::Noncurrent, Some(9)), expected);
    }
}
