//! Describes and edits the lifecycle rules in a document that the gateway has written.
//!
//! That XML has no comments, and no attributes below its root. A rule that is not edited keeps its text.

use cairn_admin_api::{Failure, FailureCode};

use crate::ClientResult;
use crate::render::printable;

/// `&` is last, because it is unescaped last.
const ENTITIES: [(&str, &str); 5] = [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&apos;", "'"), ("&amp;", "&")];

/// The contents of each `Rule` element.
pub struct Rules(Vec<String>);

/// Which versions a rule expires.
#[derive(Clone, Copy)]
pub enum Expiry {
    Current,
    Noncurrent,
}

impl Rules {
    pub fn of(document: Option<&str>) -> Self {
        Self(elements(document.unwrap_or_default(), "Rule").into_iter().map(str::to_owned).collect())
    }

    /// Adds, replaces or removes the rule that this command maintains for a prefix.
    pub fn set(&mut self, expiry: Expiry, prefix: &str, days: Option<u32>) -> ClientResult<()> {
        let (name, action, age) = match expiry {
            Expiry::Current => ("expire", "Expiration", "Days"),
            Expiry::Noncurrent => ("expire-noncurrent", "NoncurrentVersionExpiration", "NoncurrentDays"),
        };
        let (id, before) = (format!("{name}({prefix})"), self.0.len());
        self.0.retain(|rule| text(rule, "ID").as_ref() != Some(&id));
        if let Some(days) = days {
            let (id, prefix, action) = (escape(&id), escape(prefix), format!("<{action}><{age}>{days}</{age}></{action}>"));
            self.0.push(format!("<ID>{id}</ID><Filter><Prefix>{prefix}</Prefix></Filter><Status>Enabled</Status>{action}"));
        } else if self.0.len() == before && before > 0 {
            // The administrator must not believe that the deletions have stopped.
            let message = format!(
                "there is no rule {id}. Check --prefix, or replace all rules with --rules. They are:\n{}",
                self.describe()
            );
            return Err(Failure::new(FailureCode::NotFound, message));
        }
        Ok(())
    }

    /// `None` if there is no rule.
    pub fn document(&self) -> Option<String> {
        let rules = self.0.join("</Rule><Rule>");
        (!self.0.is_empty()).then(|| format!("<LifecycleConfiguration><Rule>{rules}</Rule></LifecycleConfiguration>"))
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

fn describe(rule: &str) -> String {
    let mut parts = Vec::new();
    for (element, verb) in [
        ("Expiration", "expire"),
        ("Transition", "move"),
        ("NoncurrentVersionExpiration", "delete noncurrent versions"),
        ("NoncurrentVersionTransition", "move noncurrent versions"),
        ("AbortIncompleteMultipartUpload", "abort uploads"),
    ] {
        for action in elements(rule, element) {
            let days = ["Days", "NoncurrentDays", "DaysAfterInitiation"].into_iter().find_map(|name| text(action, name));
            let words = [
                Some(verb.to_owned()),
                text(action, "ExpiredObjectDeleteMarker")
                    .map(|is_on| if is_on == "true" { "lone delete markers" } else { "no delete markers" }.to_owned()),
                text(action, "NewerNoncurrentVersions").map(|kept| format!("beyond the newest {kept}")),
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
    let (start, end) = (format!("<{name}>"), format!("</{name}>"));
    xml.split(&start).skip(1).filter_map(|rest| Some(rest.split_once(&end)?.0)).collect()
}

fn text(xml: &str, name: &str) -> Option<String> {
    let escaped = elements(xml, name).first().copied()?;
    Some(ENTITIES.iter().fold(escaped.to_owned(), |text, (entity, plain)| text.replace(entity, plain)))
}

fn escape(text: &str) -> String {
    ENTITIES.iter().rev().fold(text.to_owned(), |text, (entity, plain)| text.replace(plain, entity))
}

/// Panics unless any text can be described as a document, and stays one rule's text as a prefix.
pub fn fuzz(input: &str) {
    let _ = Rules::of(Some(input)).describe();
    let mut rules = Rules::of(None);
    for days in [1, 2] {
        assert!(rules.set(Expiry::Current, input, Some(days)).is_ok());
        rules = Rules::of(rules.document().as_deref());
        assert!(rules.0.len() == 1 && text(&rules.0[0], "Prefix").as_deref() == Some(input));
    }
}
