//! Translates the identities in SeaweedFS's S3 configuration.

use serde::Deserialize;
use serde_json::Value;

use super::rules::{Extent, Rules};
use super::{ForeignIdentity, ForeignKey, ForeignSecret, InvalidExport, Notes, finish};
use crate::policy::Effect;
use crate::{Action, ResourceType};

/// SeaweedFS accepts each field in camel case and in snake case, and omits default values.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Configuration {
    identities: Vec<Identity>,
    #[serde(default, alias = "service_accounts")]
    service_accounts: Vec<ServiceAccount>,
    #[serde(default)]
    groups: Vec<Group>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Identity {
    name: String,
    credentials: Option<Vec<Credential>>,
    actions: Option<Vec<String>>,
    disabled: bool,
    #[serde(alias = "policy_names")]
    policy_names: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Credential {
    #[serde(alias = "access_key")]
    access_key: String,
    #[serde(alias = "secret_key")]
    secret_key: ForeignSecret,
    status: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ServiceAccount {
    #[serde(alias = "parent_user")]
    parent_user: String,
    credential: Option<Credential>,
    actions: Vec<String>,
    /// Seconds since 1970, as a number or a string.
    expiration: Value,
    disabled: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Group {
    members: Vec<String>,
    #[serde(alias = "policy_names")]
    policy_names: Vec<String>,
    disabled: bool,
}

/// Translates the file of `weed s3 -config`, or the output of `s3.configure` in `weed shell`.
pub fn from_seaweedfs(text: &str) -> Result<Vec<ForeignIdentity>, InvalidExport> {
    // The shell prints its servers and a prompt around the configuration.
    let start = text.find('{').filter(|_| text.starts_with("master:") || text.starts_with('>')).unwrap_or(0);
    let text = text[start..].trim_end_matches(|character: char| character == '>' || character.is_whitespace());
    let configuration: Configuration = serde_json::from_str(text)
        .map_err(|error| InvalidExport::json("the file, read as SeaweedFS's S3 configuration,", &error))?;
    let mut identities = Vec::new();
    for identity in &configuration.identities {
        let credentials = identity.credentials.as_deref().unwrap_or_default();
        if credentials.is_empty() {
            let reason = match identity.name.as_str() {
                "anonymous" => "Anonymous access belongs to buckets in Cairn. See `cairn admin bucket publish`.",
                _ => "It has no access key.",
            };
            identities.push(ForeignIdentity::new(&identity.name, None, |_| Err(reason.to_owned())));
        }
        for credential in credentials {
            identities.push(ForeignIdentity::new(&identity.name, Some(&credential.access_key), |notes| {
                key(credential, configuration.rules(identity, notes)?, None, notes)
            }));
        }
    }
    for account in &configuration.service_accounts {
        let id = account.credential.as_ref().map(|credential| credential.access_key.as_str());
        identities.push(ForeignIdentity::new(&account.parent_user, id, |notes| configuration.service_account(account, notes)));
    }
    Ok(finish(identities))
}

impl Configuration {
    fn rules(&self, identity: &Identity, notes: &mut Notes) -> Result<Rules, String> {
        if identity.disabled {
            return Err("The identity is disabled.".to_owned());
        }
        let applies = |group: &Group| !group.disabled && !group.policy_names.is_empty() && group.members.contains(&identity.name);
        // SeaweedFS then ignores the identity's actions, which can allow more than its policies.
        if !identity.policy_names.is_empty() || self.groups.iter().any(applies) {
            return Err("It has IAM policies, which are not translated. Use `cairn admin key import --policy`.".to_owned());
        }
        Ok(rules(identity.actions.as_deref().unwrap_or_default(), notes))
    }

    fn service_account(&self, account: &ServiceAccount, notes: &mut Notes) -> Result<ForeignKey, String> {
        let credential = account.credential.as_ref().ok_or("The service account has no access key.")?;
        if account.disabled {
            return Err("The service account is disabled.".to_owned());
        }
        // Of two identities with one name, SeaweedFS uses the last.
        let parent = self.identities.iter().rfind(|identity| identity.name == account.parent_user);
        let mut allowed = self.rules(parent.ok_or("Its parent is not in the file.")?, notes)?;
        if !account.actions.is_empty() {
            notes.insert("It is limited to its own actions, although SeaweedFS gives it all of its parent's.".to_owned());
            allowed = allowed.intersect(rules(&account.actions, notes), notes);
        }
        let expires = match &account.expiration {
            Value::Null => Some(0),
            Value::String(text) => text.parse().ok(),
            other => other.as_u64(),
        };
        let expires = expires.ok_or("Its expiration is not a valid time.")?;
        key(credential, allowed, Some(expires).filter(|seconds| *seconds > 0), notes)
    }
}

fn key(credential: &Credential, rules: Rules, expires: Option<u64>, notes: &mut Notes) -> Result<ForeignKey, String> {
    if !["", "Active"].contains(&credential.status.as_str()) {
        return Err("The access key is inactive.".to_owned());
    }
    Ok(ForeignKey { secret: credential.secret_key.clone(), policy: rules.into_policy(notes)?, expires })
}

fn rules(entries: &[String], notes: &mut Notes) -> Rules {
    let mut rules = Rules::default();
    for entry in entries {
        let (name, path) = entry.split_once(':').unwrap_or((entry, "*"));
        let Some((actions, path)) = actions(name).zip(Path::parse(path)) else {
            notes.insert(format!("The action {entry:?} is left out, because Cairn cannot translate it."));
            continue;
        };
        for action in actions {
            rules.add(Effect::Allow, *action, path.extent(*action).unwrap_or_default());
        }
    }
    if !rules.may_allow(Action::ListBucket) && rules.may_allow(Action::GetBucketLocation) {
        notes.insert("HeadBucket is denied, because Cairn requires the permission to list for it.".to_owned());
    }
    rules
}

/// What follows the colon in an action.
enum Path<'a> {
    /// A bucket's name, or the start of one and `*`.
    Buckets(&'a str),
    /// A bucket's name, and a pattern for keys.
    Keys(&'a str, &'a str),
}

impl<'a> Path<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let has_wildcard = |text: &str| text.contains(['*', '?']);
        match text.split_once('/') {
            _ if text.is_empty() || text.contains("${") => None,
            None => (!has_wildcard(text.trim_end_matches('*'))).then_some(Self::Buckets(text)),
            // Without a wildcard, SeaweedFS compares the whole text with the bucket's name, so it allows nothing.
            Some((bucket, keys)) => {
                (!bucket.is_empty() && !has_wildcard(bucket) && has_wildcard(keys)).then_some(Self::Keys(bucket, keys))
            }
        }
    }

    fn extent(&self, action: Action) -> Option<Extent> {
        match (self, action.resource_type()) {
            (Self::Buckets("*"), _) => Some(Extent::everything()),
            (Self::Buckets(name), ResourceType::Bucket) => Some(Extent::of([(*name).to_owned()])),
            (Self::Buckets(name), ResourceType::Object) => Some(Extent::of([format!("{name}/*")])),
            (Self::Keys(bucket, keys), ResourceType::Object) => Some(Extent::of([format!("{bucket}/{keys}")])),
            // SeaweedFS matches a listing's prefix as a key. An empty prefix matches no pattern.
            (Self::Keys(bucket, keys), _) if action.is_listing() => {
                let pattern = if keys.trim_start_matches('*').is_empty() { "?*" } else { keys };
                let conditions =
                    [("StringLike".to_owned(), [("s3:prefix".to_owned(), [pattern.to_owned()].into())].into())].into();
                Some(Extent { conditions, ..Extent::of([(*bucket).to_owned()]) })
            }
            _ => None,
        }
    }
}

/// The requests that SeaweedFS's gateway authorizes with one of its actions.
fn actions(name: &str) -> Option<&'static [Action]> {
    use Action as A;
    Some(match name {
        "Admin" => A::ALL,
        "List" => &[A::ListAllMyBuckets, A::ListBucket, A::ListBucketVersions],
        "Read" => &[
            A::GetObject,
            A::GetObjectVersion,
            A::GetObjectTagging,
            A::GetObjectVersionTagging,
            A::GetObjectRetention,
            A::GetObjectLegalHold,
            A::ListMultipartUploadParts,
            A::ListBucketMultipartUploads,
            A::GetBucketLocation,
            A::GetBucketPolicy,
            A::GetBucketCors,
            A::GetLifecycleConfiguration,
            A::GetBucketRequestPayment,
            A::GetBucketVersioning,
            A::GetBucketObjectLockConfiguration,
        ],
        "Write" => &[
            A::PutObject,
            A::AbortMultipartUpload,
            A::DeleteObject,
            A::DeleteObjectVersion,
            A::PutObjectRetention,
            A::PutObjectLegalHold,
            A::PutBucketPolicy,
            A::DeleteBucketPolicy,
            A::PutBucketCors,
            A::PutLifecycleConfiguration,
            A::PutBucketVersioning,
            A::PutBucketObjectLockConfiguration,
        ],
        "Tagging" => &[
            A::PutObjectTagging,
            A::PutObjectVersionTagging,
            A::DeleteObjectTagging,
            A::DeleteObjectVersionTagging,
            A::GetBucketTagging,
            A::PutBucketTagging,
        ],
        "ReadAcp" => &[A::GetBucketAcl, A::GetObjectAcl, A::GetObjectVersionAcl],
        // SeaweedFS also requires that the key's account owns the object, so object ACLs are left out.
        "WriteAcp" => &[A::PutBucketAcl],
        "DeleteBucket" => &[A::DeleteBucket],
        "BypassGovernanceRetention" => &[A::BypassGovernanceRetention],
        _ => return None,
    })
}
