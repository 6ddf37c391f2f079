//! Translates the identities in SeaweedFS's S3 configuration.

use cairn_types::records::EntityKind;
use serde::Deserialize;
use serde_json::Value;

use super::rules::{Extent, Rules};
use super::{
    ForeignEntity, ForeignExport, ForeignIdentity, ForeignKey, ForeignSecret, ForeignUserKey, InvalidExport, Notes, finish,
};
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
pub fn from_seaweedfs(text: &str) -> Result<ForeignExport, InvalidExport> {
    // The shell prints its servers and a prompt around the configuration.
    let is_from_shell = text.starts_with("master:") || text.starts_with('>');
    let start = if is_from_shell { text.find('{').unwrap_or(0) } else { 0 };
    let text = text[start..].trim_end_matches(|character: char| character == '>' || character.is_whitespace());
    let configuration: Configuration = serde_json::from_str(text)
        .map_err(|error| InvalidExport::json("the file, read as SeaweedFS's S3 configuration,", &error))?;
    let mut identities = Vec::new();
    let mut users = Vec::new();
    for identity in &configuration.identities {
        if identity.name != "anonymous" {
            let mut user = ForeignEntity { enabled: !identity.disabled, ..ForeignEntity::new(EntityKind::User, &identity.name) };
            let text = configuration.rules(identity, &mut user.notes).and_then(Rules::into_text);
            users.push(user.with_document("actions", text));
        }
        let credentials = identity.credentials.as_deref().unwrap_or_default();
        if credentials.is_empty() {
            let reason = match identity.name.as_str() {
                "anonymous" => "Anonymous access belongs to buckets in Cairn. See `cairn admin bucket publish --help`.",
                _ => "It has no access key.",
            };
            identities.push(ForeignIdentity::new(&identity.name, None, |_| Err(reason.to_owned())));
        }
        for credential in credentials {
            let key = ForeignIdentity::new(&identity.name, Some(&credential.access_key), |notes| {
                check_enabled(Some(identity), credential)?;
                Ok(ForeignKey { policy: configuration.rules(identity, notes)?.into_policy(notes)?, expires: None })
            });
            let enabled = check_enabled(None, credential).is_ok();
            identities.push(key.with(&credential.secret_key, Some(ForeignUserKey { policy: None, expires: None, enabled })));
        }
    }
    identities.extend(configuration.service_accounts.iter().map(|account| configuration.service_account(account)));
    Ok(finish(identities, users))
}

impl ServiceAccount {
    /// When the key expires, in seconds since 1970. SeaweedFS writes 0, or nothing, for a key that does not expire.
    fn expires(&self) -> Result<Option<u64>, String> {
        let seconds = match &self.expiration {
            Value::Null => return Ok(None),
            Value::String(text) => text.parse::<u64>().ok(),
            other => other.as_u64(),
        };
        let seconds = seconds.ok_or("Its expiration is not a valid time.")?;
        Ok(if seconds == 0 { None } else { Some(seconds) })
    }
}

impl Configuration {
    fn rules(&self, identity: &Identity, notes: &mut Notes) -> Result<Rules, String> {
        let applies = |group: &Group| !group.disabled && !group.policy_names.is_empty() && group.members.contains(&identity.name);
        // If an identity has IAM policies, SeaweedFS ignores its actions. Translating the actions could therefore allow more than
        // those policies do.
        if !identity.policy_names.is_empty() || self.groups.iter().any(applies) {
            return Err(
                "It has IAM policies, which are not translated. See --whole-tenant and --policy in `cairn admin key import --help`.".to_owned()
            );
        }
        Ok(rules(identity.actions.as_deref().unwrap_or_default(), notes))
    }

    fn service_account(&self, account: &ServiceAccount) -> ForeignIdentity {
        let Some(credential) = &account.credential else {
            return ForeignIdentity::new(
                &account.parent_user,
                None,
                |_| Err("The service account has no access key.".to_owned()),
            );
        };
        // Of two identities with one name, SeaweedFS uses the last.
        let parent = self.identities.iter().rfind(|identity| identity.name == account.parent_user);
        let translate = |notes: &mut Notes| -> Result<ForeignKey, String> {
            let mut allowed = self.rules(parent.ok_or("Its parent is not in the file.")?, notes)?;
            if !account.actions.is_empty() {
                notes.insert("It is limited to its own actions, although SeaweedFS gives it all of its parent's.".to_owned());
                allowed = allowed.intersect(rules(&account.actions, notes), notes);
            }
            let expires = account.expires()?;
            Ok(ForeignKey { policy: allowed.into_policy(notes)?, expires })
        };
        let identity = ForeignIdentity::new(&account.parent_user, Some(&credential.access_key), |notes| {
            if account.disabled {
                return Err("The service account is disabled.".to_owned());
            }
            check_enabled(parent, credential).and_then(|()| translate(notes))
        });
        let enabled = !account.disabled && check_enabled(None, credential).is_ok();
        let of_user = translate(&mut Notes::new()).ok().map(|ForeignKey { policy, expires }| ForeignUserKey {
            policy: (!account.actions.is_empty()).then_some(policy),
            expires,
            enabled,
        });
        identity.with(&credential.secret_key, of_user)
    }
}

fn check_enabled(identity: Option<&Identity>, credential: &Credential) -> Result<(), String> {
    if identity.is_some_and(|identity| identity.disabled) {
        return Err("The identity is disabled.".to_owned());
    }
    if ["", "Active"].contains(&credential.status.as_str()) { Ok(()) } else { Err("The access key is inactive.".to_owned()) }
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
        if text.is_empty() || text.contains("${") {
            return None;
        }
        let Some((bucket, keys)) = text.split_once('/') else {
            let has_inner_wildcard = has_wildcard(text.trim_end_matches('*'));
            return if has_inner_wildcard { None } else { Some(Self::Buckets(text)) };
        };
        let names_one_bucket = !bucket.is_empty() && !has_wildcard(bucket);
        // Without a wildcard, SeaweedFS compares the whole text with the bucket's name, so it allows nothing.
        if names_one_bucket && has_wildcard(keys) { Some(Self::Keys(bucket, keys)) } else { None }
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
        // SeaweedFS 4.18 also lets `Write` change the bucket's policy, but 4.48 does not. An export does not name its version.
        "Write" => &[
            A::PutObject,
            A::AbortMultipartUpload,
            A::DeleteObject,
            A::DeleteObjectVersion,
            A::PutObjectRetention,
            A::PutObjectLegalHold,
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
