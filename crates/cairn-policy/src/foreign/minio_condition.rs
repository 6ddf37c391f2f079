//! Translates the conditions of a MinIO policy. Only those that mean the same on both servers are kept.

use std::collections::BTreeSet;

use serde_json::Value;

use super::minio_policy::{Subject, items};
use super::rules::Conditions;
use crate::Action;

pub(super) enum Translated {
    Exact(Conditions),
    /// Some conditions are missing, so these hold for more requests.
    Partial(Conditions),
    NeverHolds,
}

/// Translates a `Condition` element for one action.
pub(super) fn conditions(element: &Value, action: Action, subject: Subject<'_>, note: &mut impl FnMut(&str)) -> Translated {
    let mut kept = Conditions::new();
    let mut missing = Vec::new();
    for (operator, keys) in element.as_object().into_iter().flatten() {
        let Some(keys) = keys.as_object() else {
            missing.push(format!("the condition {operator:?}"));
            continue;
        };
        for (key, values) in keys {
            let values = texts_of(values, subject);
            let Some(values) = values.filter(|values| is_equivalent(operator, key, values, action, subject)) else {
                missing.push(format!("the condition {operator:?} on {key:?}"));
                continue;
            };
            // Only listings have these keys, and Cairn rejects them in a statement without one.
            let is_listing_key = ["s3:prefix", "s3:delimiter", "s3:max-keys"].contains(&key.as_str());
            if is_listing_key && !has_listing(action) {
                let holds_without_key = if operator == "Null" { values.contains("true") } else { operator.contains("Not") };
                if !holds_without_key {
                    return Translated::NeverHolds;
                }
            } else {
                kept.entry(operator.clone()).or_default().insert(key.clone(), values);
            }
        }
    }
    for cause in &missing {
        note(cause);
    }
    if missing.is_empty() { Translated::Exact(kept) } else { Translated::Partial(kept) }
}

/// The values of a condition key, with their variables replaced. `None` if there is none, or if one has no translation.
fn texts_of(values: &Value, subject: Subject<'_>) -> Option<BTreeSet<String>> {
    let mut texts = BTreeSet::new();
    for value in items(values) {
        let text = match value {
            Value::String(text) => subject.substitute(text)?,
            Value::Bool(_) | Value::Number(_) => value.to_string(),
            _ => return None,
        };
        texts.insert(text);
    }
    if texts.is_empty() { None } else { Some(texts) }
}

/// `HeadBucket` has the name `s3:ListBucket` in policies.
fn has_listing(action: Action) -> bool {
    action.is_listing() || action == Action::HeadBucket
}

fn is_equivalent(operator: &str, key: &str, values: &BTreeSet<String>, action: Action, subject: Subject<'_>) -> bool {
    let compares = |family: &str, relations: &[&str]| operator.strip_prefix(family).is_some_and(|rest| relations.contains(&rest));
    let orders = ["Equals", "LessThan", "LessThanEquals", "GreaterThan", "GreaterThanEquals"];
    let is_text = operator == "Null"
        || compares("String", &["Equals", "NotEquals", "EqualsIgnoreCase", "NotEqualsIgnoreCase", "Like", "NotLike"]);
    match key {
        "aws:SourceIp" => ["IpAddress", "NotIpAddress"].contains(&operator),
        "aws:SecureTransport" => operator == "Bool",
        "aws:CurrentTime" => compares("Date", &orders),
        // Without the parameter, `NumericNotEquals` fails on MinIO and holds on Cairn.
        "s3:max-keys" => compares("Numeric", &orders),
        "aws:username" => is_text && subject.user == subject.access_key_id,
        // Cairn treats a missing prefix as an empty one.
        "s3:prefix" => is_text && operator != "Null",
        "s3:delimiter" => is_text,
        // MinIO gives these the empty value if the header is missing.
        "aws:Referer" | "aws:UserAgent" => {
            is_text && operator != "Null" && values.iter().all(|value| !value.trim_matches('*').is_empty())
        }
        "s3:x-amz-server-side-encryption" | "s3:x-amz-storage-class" => is_text && action == Action::PutObject,
        _ if key.starts_with("s3:ExistingObjectTag/") => {
            is_text && matches!(action, Action::GetObject | Action::GetObjectVersion)
        }
        _ => false,
    }
}
