//! Reads the files of `mc admin cluster iam export`, and finds the policies of each user and service account.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;

use super::minio_policy::{Subject, add_policy};
use super::rules::{Extent, Rules};
use super::{ForeignIdentity, ForeignKey, ForeignSecret, InvalidExport, Notes, finish};
use crate::Action;
use crate::policy::Effect;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct User {
    secret_key: ForeignSecret,
    status: String,
}

#[derive(Deserialize)]
struct Group {
    status: String,
    members: Option<BTreeSet<String>>,
}

#[derive(Deserialize)]
struct Mapping {
    /// Names with commas between them.
    policy: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ServiceAccount {
    parent: String,
    secret_key: ForeignSecret,
    status: String,
    #[serde(default)]
    claims: Value,
    session_policy: Option<Value>,
    expiration: Option<String>,
}

struct Export {
    policies: BTreeMap<String, Value>,
    users: BTreeMap<String, User>,
    groups: BTreeMap<String, Group>,
    user_mappings: BTreeMap<String, Mapping>,
    group_mappings: BTreeMap<String, Mapping>,
}

/// Translates an export. `files` has the text of each file by its name, such as `users.json`.
///
/// The export does not name MinIO's root user, so its service accounts are translated only with `root_user`.
pub fn from_minio(files: &BTreeMap<&str, &str>, root_user: Option<&str>) -> Result<Vec<ForeignIdentity>, InvalidExport> {
    let export = Export {
        policies: read(files, "policies.json")?,
        users: read(files, "users.json")?,
        groups: read(files, "groups.json")?,
        user_mappings: read(files, "user_mappings.json")?,
        group_mappings: read(files, "group_mappings.json")?,
    };
    if root_user.is_some_and(|name| export.users.contains_key(name)) {
        return Err(InvalidExport("the root user's name belongs to an ordinary user of the export".to_owned()));
    }
    let mut identities = Vec::new();
    for (name, user) in &export.users {
        identities.push(ForeignIdentity::new(name, Some(name), |notes| {
            let rules = export.rules(Subject { user: name, access_key_id: name }, user, notes)?;
            Ok(ForeignKey { secret: user.secret_key.clone(), policy: policy(rules, notes)?, expires: None })
        }));
    }
    for (id, account) in read::<ServiceAccount>(files, "svcaccts.json")? {
        let translate = |notes: &mut Notes| export.service_account(&id, &account, root_user, notes);
        identities.push(ForeignIdentity::new(&account.parent, Some(&id), translate));
    }
    if files.contains_key("stsuser_mappings.json") {
        for name in read::<IgnoredAny>(files, "stsuser_mappings.json")?.keys() {
            let reason = "It signs in through LDAP or OpenID Connect and has no key. See `cairn admin role create`.";
            identities.push(ForeignIdentity::new(name, None, |_| Err(reason.to_owned())));
        }
    }
    Ok(finish(identities))
}

/// A missing file is an error, because it could have held a `Deny`.
fn read<T: DeserializeOwned>(files: &BTreeMap<&str, &str>, name: &str) -> Result<BTreeMap<String, T>, InvalidExport> {
    let missing = || InvalidExport(format!("the archive has no {name}; create it with `mc admin cluster iam export`"));
    let entries: Option<_> =
        serde_json::from_str(files.get(name).ok_or_else(missing)?).map_err(|error| InvalidExport::json(name, &error))?;
    Ok(entries.unwrap_or_default())
}

impl Export {
    fn rules(&self, subject: Subject<'_>, user: &User, notes: &mut Notes) -> Result<Rules, String> {
        if user.status != "enabled" {
            return Err("The user is disabled.".to_owned());
        }
        let mut mappings = vec![self.user_mappings.get(subject.user)];
        for (name, group) in &self.groups {
            if group.members.as_ref().is_some_and(|members| members.contains(subject.user)) {
                if group.status != "enabled" {
                    return Err(format!("The user is in the disabled group {name:?}, so MinIO denies all its requests."));
                }
                mappings.push(self.group_mappings.get(name));
            }
        }
        let mut rules = Rules::default();
        let names = mappings.into_iter().flatten().flat_map(|mapping| mapping.policy.split(',')).map(str::trim);
        for name in names.filter(|name| !name.is_empty()).collect::<BTreeSet<_>>() {
            match self.policies.get(name) {
                Some(document) => add_policy(&mut rules, &format!("Policy {name:?}"), document, subject, notes)?,
                None => _ = notes.insert(format!("Policy {name:?} is not in the export.")),
            }
        }
        Ok(rules)
    }

    fn service_account(
        &self,
        id: &str,
        account: &ServiceAccount,
        root_user: Option<&str>,
        notes: &mut Notes,
    ) -> Result<ForeignKey, String> {
        if !["on", "enabled"].contains(&account.status.as_str()) {
            return Err("The service account is disabled.".to_owned());
        }
        // An external identity can have the name of a local user.
        if ["ldapUser", "roleArn", "sub"].iter().any(|claim| account.claims.get(claim).is_some()) {
            return Err("Its parent signs in through LDAP or OpenID Connect, so its permissions are unknown.".to_owned());
        }
        let subject = Subject { user: &account.parent, access_key_id: id };
        let mut rules = match self.users.get(&account.parent) {
            Some(user) => self.rules(subject, user, notes)?,
            None if root_user == Some(&account.parent) => Rules::everything(),
            None => return Err("Its parent is not in the export. If that is MinIO's root user, pass --root-user.".to_owned()),
        };
        if let Some(document) = &account.session_policy {
            let mut inline = Rules::default();
            add_policy(&mut inline, "The inline policy", document, subject, notes)?;
            rules = rules.intersect(inline, notes);
        } else if account.claims["sa-policy"] != "inherited-policy" {
            return Err("It has no inline policy, and does not inherit its parent's.".to_owned());
        }
        let expires = account.expiration.as_deref().map(str::parse::<jiff::Timestamp>).transpose();
        let expires = expires.map_err(|_| "Its expiration is not a valid time.")?;
        // MinIO writes the year 1970 or the year 1 for a key that does not expire.
        let expires = expires.and_then(|time| u64::try_from(time.as_second()).ok()).filter(|seconds| *seconds > 0);
        Ok(ForeignKey { secret: account.secret_key.clone(), policy: policy(rules, notes)?, expires })
    }
}

/// Adds the listings that MinIO allows by a second action if their own is denied.
fn policy(mut rules: Rules, notes: &mut Notes) -> Result<String, String> {
    if !rules.copy(Action::ListBucket, Action::ListBucketVersions) {
        notes.insert("ListObjectVersions is denied where either s3:ListBucket or s3:ListBucketVersions is denied.".to_owned());
    }
    if rules.always_allows(Action::ListBucket) || rules.always_allows(Action::GetBucketLocation) {
        rules.add(Effect::Allow, Action::ListAllMyBuckets, Extent::everything());
    }
    rules.into_policy(notes)
}
