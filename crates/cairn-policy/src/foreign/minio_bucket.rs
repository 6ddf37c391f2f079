//! Translates a bucket policy of MinIO, which applies it only to anonymous requests and reads its actions differently from AWS.
//!
//! `tests/gateway/imports/test_policies.py` compares the results with a running MinIO.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize as _;
use serde_json::{Value, json};

use super::minio_condition::{Translated, conditions};
use super::minio_policy::{Statement, Subject, items};
use super::rules::{Extent, statement};
use crate::policy::{Effect, glob_matches};
use crate::{Action, ResourceType};

/// What an imported policy can allow an anonymous client: the requests for objects and listings.
const DATA_ACTIONS: &str = "
    s3:GetBucketLocation s3:ListBucket s3:ListBucketVersions s3:ListBucketMultipartUploads s3:ListMultipartUploadParts
    s3:GetObject s3:PutObject s3:AbortMultipartUpload s3:DeleteObject s3:GetObjectTagging s3:PutObjectTagging
    s3:DeleteObjectTagging s3:GetObjectVersion s3:DeleteObjectVersion s3:GetObjectVersionTagging s3:PutObjectVersionTagging
    s3:DeleteObjectVersionTagging";

/// MinIO gives an anonymous client no name. A wildcard as the name makes every variable untranslatable.
const ANONYMOUS: Subject<'static> = Subject { user: "*", access_key_id: "" };

fn is_data_action(name: &str) -> bool {
    DATA_ACTIONS.split_whitespace().any(|known| known == name)
}

/// Returns statements that allow no request that MinIO denies. `notes` receives the access that clients lose in the translation.
/// `may_be_other` means that the source may not be MinIO. The statements then also allow no action that the original would not
/// allow on AWS.
///
/// A plain grant keeps its text, because `mc anonymous` can remove only the statements that it recognizes.
pub fn from_minio_bucket_policy(originals: &[Value], bucket: &str, may_be_other: bool, notes: &mut Vec<String>) -> Vec<Value> {
    let is_plain = originals.iter().all(|original| is_plain_grant(original, bucket));
    let mut translated = Vec::new();
    let mut causes = BTreeSet::new();
    let mut denied = BTreeSet::new();
    for (number, original) in (1..).zip(originals) {
        let effect = if original["Effect"] == "Allow" { Effect::Allow } else { Effect::Deny };
        let consequence = if effect == Effect::Allow { "allows less" } else { "denies more" };
        let mut note = |cause: &str| {
            causes.insert(format!("Statement {number} of the policy {consequence}, because Cairn cannot translate {cause}"));
        };
        let mut fields = original.as_object().cloned().unwrap_or_default();
        let principal = fields.remove("Principal").unwrap_or_default();
        let Some(parsed) = Statement::deserialize(&Value::from(fields)).ok().filter(Statement::is_valid) else {
            if effect == Effect::Deny {
                notes.push(format!("Statement {number} of the policy cannot be read, so anonymous clients get no access"));
                return Vec::new();
            }
            note("it");
            continue;
        };
        if !includes_anonymous(&principal, effect) {
            if effect == Effect::Allow || !may_be_other {
                notes.push(format!("Statement {number} of the policy is left out: it names accounts of the source"));
            }
            continue;
        }
        let groups = group_actions(&parsed, effect, bucket, is_plain || may_be_other, &mut denied, &mut note);
        for (mut extent, actions) in groups {
            let anonymous = ("aws:PrincipalType".to_owned(), ["Anonymous".to_owned()].into());
            extent.conditions.entry("StringEquals".to_owned()).or_default().extend([anonymous]);
            let mut added = statement(if effect == Effect::Allow { "Allow" } else { "Deny" }, &Vec::from_iter(actions), &extent);
            added["Principal"] = json!("*");
            translated.push(added);
        }
    }
    let keeps_text = is_plain && causes.is_empty();
    notes.extend(causes);
    if !denied.is_empty() {
        let kinds = Vec::from_iter(denied).join(", ");
        notes.push(format!("Anonymous clients may lose this access, unless you add it to the bucket's policy: {kinds}"));
    }
    if keeps_text { originals.to_vec() } else { translated }
}

/// Groups the data actions of a statement by the requests that they apply to.
///
/// `denied` collects, for a note to the administrator, the access that MinIO may allow but the translation does not. Each entry
/// is the name of a data action, or one phrase that stands for all other actions.
///
/// With `is_literal`, an `Allow` keeps only the actions that it would also cover on AWS.
fn group_actions(
    parsed: &Statement,
    effect: Effect,
    bucket: &str,
    is_literal: bool,
    denied: &mut BTreeSet<&'static str>,
    note: &mut impl FnMut(&str),
) -> BTreeMap<Extent, BTreeSet<&'static str>> {
    let mut groups = BTreeMap::<Extent, BTreeSet<&'static str>>::new();
    for &action in Action::ALL {
        let name = action.name();
        // Whether the statement applies to this action as MinIO reads it.
        let is_covered = parsed.covers(action, effect);
        if !is_data_action(name) {
            if effect == Effect::Allow && is_covered {
                denied.insert("requests for configuration, ACLs and locks");
            }
            continue;
        }
        // Whether the statement applies to this action as AWS and Cairn read it.
        let is_named = parsed.names_literally(name);
        let applies = match effect {
            Effect::Deny => is_covered || is_named,
            // MinIO lets `s3:DeleteObject` delete a version too, which is permanent. Even without `is_literal`, the translation
            // allows that only if the statement also grants `s3:DeleteObjectVersion`.
            Effect::Allow if is_literal || action == Action::DeleteObjectVersion => is_covered && is_named,
            Effect::Allow => is_covered,
        };
        // MinIO also allows a listing of versions if the statement grants only `s3:ListBucket`.
        let has_fallback = action == Action::ListBucketVersions && parsed.names("ListBucket");
        // Whether the translation may refuse requests that MinIO allows. A Deny of an action for versions can do so, because
        // MinIO may ignore that action, whereas Cairn enforces it.
        let is_narrower = match effect {
            Effect::Allow => !applies && (is_covered || has_fallback),
            Effect::Deny => is_named && name.contains("Version"),
        };
        if is_narrower {
            denied.insert(name);
        }
        if !applies {
            continue;
        }
        let mut note_loss = |cause: &str| {
            denied.insert(name);
            note(cause);
        };
        let conditions = match conditions(&parsed.condition, action, ANONYMOUS, &mut note_loss) {
            Translated::Exact(conditions) => conditions,
            Translated::Partial(conditions) if effect == Effect::Deny => conditions,
            Translated::Partial(_) | Translated::NeverHolds => continue,
        };
        let Some(extent) = extent(parsed, bucket, action, effect, &mut note_loss) else { continue };
        groups.entry(Extent { conditions, ..extent }).or_default().insert(name);
    }
    groups
}

/// Whether a statement only allows everyone some actions that both servers read alike, on the bucket or on its keys.
fn is_plain_grant(original: &Value, bucket: &str) -> bool {
    let all = |field: &str, holds: &dyn Fn(&str) -> bool| {
        let values = items(&original[field]);
        !values.is_empty() && values.iter().all(|value| value.as_str().is_some_and(holds))
    };
    let is_own = |arn: &str| {
        let rest = arn.strip_prefix("arn:aws:s3:::").and_then(|path| path.strip_prefix(bucket));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    original["Effect"] == "Allow"
        && principals(&original["Principal"]) == [json!("*")]
        && all("Action", &|name| is_data_action(name) && !name.contains("ObjectVersion"))
        && all("Resource", &is_own)
}

fn principals(principal: &Value) -> &[Value] {
    items(principal.get("AWS").unwrap_or(principal))
}

/// MinIO matches each principal, as a pattern, with the empty name.
fn includes_anonymous(principal: &Value, effect: Effect) -> bool {
    let wildcards: &[char] = if effect == Effect::Allow { &['*'] } else { &['*', '?'] };
    principals(principal).iter().filter_map(Value::as_str).any(|pattern| pattern.trim_matches(wildcards).is_empty())
}

/// The resources of a statement for one action, within the bucket. `None` if it has none.
fn extent(parsed: &Statement, bucket: &str, action: Action, effect: Effect, note: &mut impl FnMut(&str)) -> Option<Extent> {
    let is_negated = !parsed.not_resource.is_empty();
    // The patterns restrict access if they are a Deny's `Resource` or an Allow's `NotResource`. If the translation is inexact,
    // restricting patterns must match more keys, and all others fewer.
    let restricts = (effect == Effect::Deny) != is_negated;
    let mut has_bucket = false;
    let mut keys = BTreeSet::new();
    for resource in parsed.resource.iter().chain(&parsed.not_resource) {
        let pattern = resource.strip_prefix("arn:aws:s3:::").unwrap_or(resource);
        let key = pattern.strip_prefix(bucket).and_then(|rest| rest.strip_prefix('/'));
        match key {
            // MinIO's `?` matches a byte, and Cairn's a character.
            Some(key) if !key.contains(['?', '$']) => {
                keys.insert(key.to_owned());
                // MinIO also compares the key without its final slash.
                if restricts && !key.contains('*') {
                    keys.insert(format!("{key}/"));
                }
            }
            None if pattern == bucket => has_bucket = true,
            None if pattern.ends_with('*') && !pattern.contains(['?', '$']) && glob_matches(pattern, bucket) => {
                has_bucket = true;
                keys.insert("*".to_owned());
            }
            _ => {
                note(&format!("the resource {resource:?}"));
                if restricts {
                    let literal_start = key.and_then(|key| key.split(['?', '$']).next()).unwrap_or_default();
                    keys.insert(format!("{literal_start}*"));
                    has_bucket |= key.is_none();
                }
            }
        }
    }
    if action.resource_type() == ResourceType::Bucket {
        let covers_bucket = has_bucket != is_negated;
        return covers_bucket.then(|| Extent::of([bucket.to_owned()]));
    }
    if keys.is_empty() {
        return is_negated.then(|| Extent::of([format!("{bucket}/*")]));
    }
    Some(Extent { is_negated, ..Extent::of(keys.into_iter().map(|key| format!("{bucket}/{key}"))) })
}
