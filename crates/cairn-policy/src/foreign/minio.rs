//! Reads the files of `mc admin cluster iam export`, and finds the policies of each user and service account.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;

use super::minio_policy::{Subject, add_policy};
use super::rules::{Extent, Rules};
use super::{ForeignExport, ForeignIdentity, ForeignKey, ForeignSecret, ForeignUserKey, InvalidExport, Notes, finish};
use crate::Action;
use crate::policy::Effect;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct User {
    secret_key: ForeignSecret,
    status: String,
}

#[derive(Deserialize)]
pub(super) struct Group {
    status: String,
    pub members: Option<BTreeSet<String>>,
}

#[derive(Deserialize)]
pub(super) struct Mapping {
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

pub(super) struct Export {
    pub policies: BTreeMap<String, Value>,
    pub users: BTreeMap<String, User>,
    pub groups: BTreeMap<String, Group>,
    pub user_mappings: BTreeMap<String, Mapping>,
    pub group_mappings: BTreeMap<String, Mapping>,
}

/// The names of the policies in a mapping.
pub(super) fn policy_names(mapping: Option<&Mapping>) -> impl Iterator<Item = &str> {
    mapping.into_iter().flat_map(|mapping| mapping.policy.split(',')).map(str::trim).filter(|name| !name.is_empty())
}

/// Translates an export. `files` has the text of each file by its name, such as `users.json`.
///
/// The export does not name MinIO's root user, so its service accounts are translated only with `root_user`.
pub fn from_minio(files: &BTreeMap<&str, &str>, root_user: Option<&str>) -> Result<ForeignExport, InvalidExport> {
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
        let identity = ForeignIdentity::new(name, Some(name), |notes| {
            export.check_enabled(name)?;
            let rules = export.rules(Subject { user: name, access_key_id: name }, name, notes)?;
            Ok(ForeignKey { policy: policy(rules, notes)?, expires: None })
        });
        identities.push(identity.with(&user.secret_key, Some(ForeignUserKey { policy: None, expires: None, enabled: true })));
    }
    for (id, account) in read::<ServiceAccount>(files, "svcaccts.json")? {
        let identity = ForeignIdentity::new(&account.parent, Some(&id), |notes| {
            if !account.is_enabled() {
                return Err("The service account is disabled.".to_owned());
            }
            account.check_parent()?;
            export.check_enabled(&account.parent)?;
            Ok(ForeignKey { policy: export.service_policy(&id, &account, root_user, notes)?, expires: account.expires()? })
        });
        identities.push(identity.with(&account.secret_key, export.key_of_user(&id, &account)));
    }
    if files.contains_key("stsuser_mappings.json") {
        for name in read::<IgnoredAny>(files, "stsuser_mappings.json")?.keys() {
            let reason = "It signs in through LDAP or OpenID Connect and has no key. See `cairn admin role create --help`.";
            identities.push(ForeignIdentity::new(name, None, |_| Err(reason.to_owned())));
        }
    }
    Ok(finish(identities, export.entities()))
}

/// A missing file is an error, because it could have held a `Deny`.
fn read<T: DeserializeOwned>(files: &BTreeMap<&str, &str>, name: &str) -> Result<BTreeMap<String, T>, InvalidExport> {
    let missing = || InvalidExport(format!("the archive has no {name}; create it with `mc admin cluster iam export`"));
    let entries: Option<_> =
        serde_json::from_str(files.get(name).ok_or_else(missing)?).map_err(|error| InvalidExport::json(name, &error))?;
    Ok(entries.unwrap_or_default())
}

impl ServiceAccount {
    fn is_enabled(&self) -> bool {
        ["on", "enabled"].contains(&self.status.as_str())
    }

    fn inherits(&self) -> bool {
        self.session_policy.is_none() && self.claims["sa-policy"] == "inherited-policy"
    }

    /// Fails if the parent is an external identity. Only the claims show that, because such an identity can have the name of a
    /// local user.
    fn check_parent(&self) -> Result<(), String> {
        if ["ldapUser", "roleArn", "sub"].iter().any(|claim| self.claims.get(claim).is_some()) {
            return Err("Its parent signs in through LDAP or OpenID Connect, so its permissions are unknown.".to_owned());
        }
        Ok(())
    }

    fn expires(&self) -> Result<Option<u64>, String> {
        let expires = self.expiration.as_deref().map(str::parse::<jiff::Timestamp>).transpose();
        let expires = expires.map_err(|_| "Its expiration is not a valid time.")?;
        // MinIO writes the year 1970 or the year 1 for a key that does not expire.
        Ok(expires.and_then(|time| u64::try_from(time.as_second()).ok()).filter(|seconds| *seconds > 0))
    }
}

impl Export {
    pub fn groups_of(&self, user: &str) -> impl Iterator<Item = (&String, &Group)> {
        self.groups.iter().filter(move |(_, group)| group.members.as_ref().is_some_and(|members| members.contains(user)))
    }

    pub fn check_enabled(&self, user: &str) -> Result<(), String> {
        let Some(found) = self.users.get(user) else { return Ok(()) };
        if found.status != "enabled" {
            return Err("The user is disabled.".to_owned());
        }
        let disabled = self.groups_of(user).find(|(_, group)| group.status != "enabled");
        disabled.map_or(Ok(()), |(name, _)| {
            Err(format!("The user is in the disabled group {name:?}, so MinIO denies all its requests."))
        })
    }

    /// The policies of a user and of its groups.
    pub fn policies_of(&self, user: &str) -> BTreeSet<&str> {
        let of_groups = self.groups_of(user).map(|(name, _)| self.group_mappings.get(name));
        of_groups.chain([self.user_mappings.get(user)]).flat_map(policy_names).collect()
    }

    pub fn rules(&self, subject: Subject<'_>, user: &str, notes: &mut Notes) -> Result<Rules, String> {
        let mut rules = Rules::default();
        for name in self.policies_of(user) {
            match self.policies.get(name) {
                Some(document) => add_policy(&mut rules, &format!("Policy {name:?}"), document, subject, notes)?,
                None => _ = notes.insert(format!("Policy {name:?} is not in the export.")),
            }
        }
        Ok(rules)
    }

    /// What both a service account and its parent allow.
    fn service_policy(
        &self,
        id: &str,
        account: &ServiceAccount,
        root_user: Option<&str>,
        notes: &mut Notes,
    ) -> Result<String, String> {
        let subject = Subject { user: &account.parent, access_key_id: id };
        let mut rules = match self.users.get(&account.parent) {
            Some(_) => self.rules(subject, &account.parent, notes)?,
            None if root_user == Some(&account.parent) => Rules::everything(),
            None => return Err("Its parent is not in the export. If that is MinIO's root user, pass --root-user.".to_owned()),
        };
        if let Some(document) = &account.session_policy {
            let mut inline = Rules::default();
            add_policy(&mut inline, "The inline policy", document, subject, notes)?;
            rules = rules.intersect(inline, notes);
        } else if !account.inherits() {
            return Err("It has no inline policy, and does not inherit its parent's.".to_owned());
        }
        policy(rules, notes)
    }

    /// Translates a service account as a key of its parent. Unless it inherits, its key policy combines the inline policy with
    /// the parent's policies. The inline policy cannot be translated alone, because MinIO applies its fallback for listings (see
    /// [`add_listings`]) to both together.
    fn key_of_user(&self, id: &str, account: &ServiceAccount) -> Option<ForeignUserKey> {
        if account.check_parent().is_err() || !self.users.contains_key(&account.parent) {
            return None;
        }
        let policy =
            if account.inherits() { None } else { Some(self.service_policy(id, account, None, &mut Notes::new()).ok()?) };
        Some(ForeignUserKey { policy, expires: account.expires().ok()?, enabled: account.is_enabled() })
    }
}

/// Whether MinIO lists all buckets for these rules without `s3:ListAllMyBuckets`.
pub(super) fn implies_bucket_list(rules: &Rules) -> bool {
    rules.always_allows(Action::ListBucket) || rules.always_allows(Action::GetBucketLocation)
}

/// Adds MinIO's fallbacks for listings. If a listing's own action is denied, MinIO tries a second one, such as `s3:ListBucket`
/// for a listing of versions.
pub(super) fn add_listings(rules: &mut Rules, notes: &mut Notes) {
    if !rules.copy(Action::ListBucket, Action::ListBucketVersions) {
        notes.insert("ListObjectVersions is denied where either s3:ListBucket or s3:ListBucketVersions is denied.".to_owned());
    }
    if implies_bucket_list(rules) {
        rules.add(Effect::Allow, Action::ListAllMyBuckets, Extent::everything());
    }
}

fn policy(mut rules: Rules, notes: &mut Notes) -> Result<String, String> {
    add_listings(&mut rules, notes);
    if rules.may_allow(Action::GetBucketLocation) && !rules.may_allow(Action::ListAllMyBuckets) {
        notes.insert(super::rules::NO_BUCKET_LIST.to_owned());
    }
    rules.into_policy(notes)
}
