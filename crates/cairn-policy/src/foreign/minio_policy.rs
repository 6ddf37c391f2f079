//! Translates the actions and resources of a MinIO policy. MinIO reads both differently from AWS.
//!
//! The differences were observed on a running MinIO. `tests/gateway/imports/test_users.py` compares the results with it.

use serde::Deserialize;
use serde_json::Value;

use super::Notes;
use super::minio_condition::{Translated, conditions};
use super::rules::{Extent, Rules};
use crate::policy::{Effect, glob_matches};
use crate::{Access, Action, ResourceType};

const USERNAME: &str = "${aws:username}";

/// The key that a policy is translated for.
#[derive(Clone, Copy)]
pub(super) struct Subject<'a> {
    /// The value of `aws:username` on MinIO. For a service account, it is the parent.
    pub user: &'a str,
    /// The value of `aws:username` on Cairn.
    pub access_key_id: &'a str,
}

impl Subject<'_> {
    /// Any key of any user. Its `aws:username` is the user's name on both servers, so a policy keeps the variable.
    pub const ANY_USER: Self = Self { user: USERNAME, access_key_id: USERNAME };

    /// Replaces the variables that name the user. `None` if the text has another one.
    pub fn substitute(self, text: &str) -> Option<String> {
        let replaced = text.replace(USERNAME, self.user).replace("${aws:userid}", self.user);
        let has_new_wildcard = replaced != text && self.user.contains(['*', '?']);
        let keeps_variable = self.user == USERNAME;
        let has_other_variable =
            if keeps_variable { replaced.replace(USERNAME, "").contains("${") } else { replaced.contains("${") };
        if has_new_wildcard || has_other_variable { None } else { Some(replaced) }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub(super) struct Statement {
    #[serde(default, rename = "Sid")]
    _sid: Value,
    effect: String,
    #[serde(default, deserialize_with = "strings")]
    action: Vec<String>,
    #[serde(default, deserialize_with = "strings")]
    not_action: Vec<String>,
    #[serde(default, deserialize_with = "strings")]
    pub resource: Vec<String>,
    #[serde(default, deserialize_with = "strings")]
    pub not_resource: Vec<String>,
    #[serde(default)]
    pub condition: Value,
}

fn strings<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    let value = Value::deserialize(deserializer)?;
    items(&value).iter().map(String::deserialize).collect::<Result<_, _>>().map_err(serde::de::Error::custom)
}

/// The policy grammar accepts one value in the place of an array.
pub(super) fn items(value: &Value) -> &[Value] {
    match value {
        Value::Null => &[],
        Value::Array(items) => items,
        other => std::slice::from_ref(other),
    }
}

/// Adds a policy's statements. Fails if one cannot be read, because it could be a `Deny`.
pub(super) fn add_policy(
    rules: &mut Rules,
    name: &str,
    document: &Value,
    subject: Subject<'_>,
    notes: &mut Notes,
) -> Result<(), String> {
    let document = document.get("Policy").unwrap_or(document);
    let statements = document.get("Statement").ok_or_else(|| format!("{name} has no Statement."))?;
    for (index, statement) in items(statements).iter().enumerate() {
        let place = format!("{name}, statement {}", index + 1);
        let statement = Statement::deserialize(statement).ok().filter(Statement::is_valid);
        let statement = statement.ok_or_else(|| format!("{place} cannot be read."))?;
        let effect = if statement.effect == "Allow" { Effect::Allow } else { Effect::Deny };
        if effect == Effect::Allow && statement.action.iter().any(|action| action.starts_with("admin:")) {
            notes.insert(format!("{name}: admin actions are left out, because access keys cannot use Cairn's admin API."));
        }
        let consequence = if effect == Effect::Allow { "allows less" } else { "denies more" };
        let mut note = |cause: &str| _ = notes.insert(format!("{place} {consequence}, because Cairn cannot translate {cause}."));
        for &action in Action::ALL.iter().filter(|action| statement.covers(**action, effect)) {
            let conditions = match conditions(&statement.condition, action, subject, &mut note) {
                Translated::Exact(conditions) => conditions,
                Translated::Partial(conditions) if effect == Effect::Deny => conditions,
                Translated::Partial(_) | Translated::NeverHolds => continue,
            };
            for extent in statement.extents(action, effect, subject, &mut note) {
                rules.add(effect, action, Extent { conditions: conditions.clone(), ..extent });
            }
        }
    }
    Ok(())
}

impl Statement {
    pub fn is_valid(&self) -> bool {
        let has_effect = ["Allow", "Deny"].contains(&self.effect.as_str());
        let has_one_action_element = self.action.is_empty() != self.not_action.is_empty();
        let has_both_resource_elements = !self.resource.is_empty() && !self.not_resource.is_empty();
        let is_condition_valid = self.condition.is_null() || self.condition.is_object();
        has_effect && has_one_action_element && !has_both_resource_elements && is_condition_valid
    }

    /// Whether the statement covers an action of MinIO, which is given without `s3:`.
    pub fn names(&self, action: &str) -> bool {
        let name = format!("s3:{action}");
        let matches =
            |pattern: &String| glob_matches(pattern, &name) || action == "GetObject" && pattern == "s3:GetObjectVersion";
        if self.action.is_empty() { !self.not_action.iter().any(matches) } else { self.action.iter().any(matches) }
    }

    /// Whether the statement would cover this action on AWS. The name is given with `s3:`.
    pub fn names_literally(&self, name: &str) -> bool {
        let matches = |pattern: &String| glob_matches(pattern, name);
        if self.action.is_empty() { !self.not_action.iter().any(matches) } else { self.action.iter().any(matches) }
    }

    /// Whether the statement covers the requests that Cairn authorizes with this action.
    pub fn covers(&self, action: Action, effect: Effect) -> bool {
        use Action as A;
        let is_deny = effect == Effect::Deny;
        match action {
            A::GetObjectVersion => self.names("GetObject"),
            A::DeleteObjectVersion => self.names("DeleteObject") || is_deny && self.names("DeleteObjectVersion"),
            A::GetObjectVersionTagging => self.names("GetObjectTagging"),
            A::PutObjectVersionTagging => self.names("PutObjectTagging"),
            A::DeleteObjectVersionTagging => self.names("DeleteObjectTagging"),
            A::ListTagsForResource => self.names("GetBucketTagging"),
            A::TagResource | A::UntagResource => self.names("PutBucketTagging"),
            A::GetBucketCors => self.names("GetBucketCors"),
            A::PutBucketCors if is_deny => self.names("PutBucketCors") || self.names("DeleteBucketCors"),
            A::PutBucketCors => self.names("PutBucketCors") && self.names("DeleteBucketCors"),
            _ if MINIO_ACTIONS.split_whitespace().any(|name| name == action.name()) => self.names(&action.name()["s3:".len()..]),
            // MinIO has no action for the rest, such as ACLs and websites. It authorizes reading them with
            // `s3:GetBucketPolicy`, and returns defaults.
            _ if action.access() == Access::Read => self.names("GetBucketPolicy"),
            _ if is_deny => self.names("PutBucketPolicy"),
            _ => self.action.iter().any(|pattern| pattern == "s3:*" || pattern == "*"),
        }
    }

    fn extents(&self, action: Action, effect: Effect, subject: Subject<'_>, note: &mut impl FnMut(&str)) -> Vec<Extent> {
        let is_negated = !self.not_resource.is_empty();
        // The patterns restrict access if they are a Deny's `Resource` or an Allow's `NotResource`. If the translation is
        // inexact, restricting patterns must match more, and all others less.
        let restricts = (effect == Effect::Deny) != is_negated;
        let mut buckets = Extent { is_negated, ..Extent::default() };
        let mut objects = Extent { is_negated, ..Extent::default() };
        for resource in self.resource.iter().chain(&self.not_resource) {
            if let Some(path) = path(resource, subject) {
                buckets.paths.extend(bucket_pattern(&path).map(str::to_owned));
                if path.contains(['/', '*']) {
                    objects.paths.insert(path);
                }
                continue;
            }
            note(&format!("the resource {resource:?}"));
            if restricts {
                buckets.paths.insert("*".to_owned());
                objects.paths.insert("*".to_owned());
            }
        }
        let covers_service = buckets.paths.contains("*") != is_negated;
        match action.resource_type() {
            ResourceType::Service if is_negated && effect == Effect::Allow => Vec::new(),
            ResourceType::Service if !covers_service => Vec::new(),
            ResourceType::Service => vec![Extent::everything()],
            ResourceType::Bucket => vec![buckets],
            // MinIO authorizes an object's ACL on the bucket.
            ResourceType::Object if action.name().ends_with("Acl") => {
                let is_exact = |bucket: &&String| !bucket.trim_end_matches('*').contains('*');
                let kept = buckets.paths.iter().filter(|bucket| restricts || is_exact(bucket));
                let paths = kept.map(|bucket| if bucket == "*" { bucket.clone() } else { format!("{bucket}/*") }).collect();
                let in_buckets = Extent { paths, ..buckets };
                if effect == Effect::Deny { vec![in_buckets, objects] } else { vec![in_buckets] }
            }
            ResourceType::Object => vec![objects],
        }
    }
}

/// The actions that authorize the same requests on both servers.
const MINIO_ACTIONS: &str = "
    s3:ListAllMyBuckets s3:CreateBucket s3:DeleteBucket s3:ListBucket s3:ListBucketVersions s3:ListBucketMultipartUploads
    s3:GetBucketLocation s3:GetBucketPolicyStatus s3:GetBucketVersioning s3:PutBucketVersioning s3:GetBucketTagging
    s3:PutBucketTagging s3:GetBucketObjectLockConfiguration s3:PutBucketObjectLockConfiguration s3:GetBucketPolicy
    s3:PutBucketPolicy s3:DeleteBucketPolicy s3:GetLifecycleConfiguration s3:PutLifecycleConfiguration
    s3:GetEncryptionConfiguration s3:PutEncryptionConfiguration s3:GetBucketNotification s3:PutBucketNotification
    s3:GetReplicationConfiguration s3:PutReplicationConfiguration s3:GetObject s3:GetObjectTagging s3:GetObjectRetention
    s3:GetObjectLegalHold s3:ListMultipartUploadParts s3:PutObject s3:AbortMultipartUpload s3:DeleteObject s3:PutObjectTagging
    s3:DeleteObjectTagging s3:PutObjectRetention s3:PutObjectLegalHold s3:BypassGovernanceRetention";

/// The pattern in a resource, or `None` if it has no exact translation.
fn path(resource: &str, subject: Subject<'_>) -> Option<String> {
    let pattern = if resource == "*" { resource } else { resource.strip_prefix("arn:aws:s3:::")? };
    let path = subject.substitute(pattern)?;
    let bucket = path.split('/').next().unwrap_or_default();
    // A `?` there could match the slash that MinIO appends to a bucket's name.
    if bucket.is_empty() || bucket.contains('?') {
        return None;
    }
    Some(if path == "*/*" { "*".to_owned() } else { path })
}

/// The buckets that a pattern matches. MinIO matches it against `BUCKET/`, so `photos/*` includes the bucket itself.
fn bucket_pattern(path: &str) -> Option<&str> {
    match path.split_once('/') {
        Some((bucket, key)) => key.trim_start_matches('*').is_empty().then_some(bucket),
        None => (path.ends_with('*') || !path.contains('*')).then_some(path),
    }
}
