//! Users, groups and managed policies, and the people who use single sign-on (ADR 55).

use std::fmt;

use super::{Access, Tags};
use crate::codec::{fields, numbered, record, transparent};
use crate::{AccountId, TenantId, WallTime};

/// Identifies an entity. It is never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EntityId(pub u64);

/// What an entity is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EntityKind {
    /// A managed policy, which users and groups link to.
    Policy = 1,
    /// A group, which users link to.
    Group = 2,
    /// A user, which access keys link to.
    User = 3,
}

impl EntityKind {
    /// All kinds. Each comes before the kinds that can link to it.
    pub const ALL: [Self; 3] = [Self::Policy, Self::Group, Self::User];

    /// Its name in messages and ARNs.
    #[must_use]
    pub fn noun(self) -> &'static str {
        match self {
            Self::Policy => "policy",
            Self::Group => "group",
            Self::User => "user",
        }
    }

    /// The limit on a tenant's entities of this kind.
    #[must_use]
    pub fn count_max(self) -> u64 {
        match self {
            Self::Group => 1000,
            Self::Policy | Self::User => 10_000,
        }
    }

    /// Checks a name by AWS's rules. The error is a sentence.
    pub fn check_name(self, name: &str) -> Result<(), String> {
        let length_max = if self == Self::User { 64 } else { 128 };
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"+=,.@_-".contains(&byte);
        if (1..=length_max).contains(&name.len()) && name.bytes().all(is_allowed) {
            return Ok(());
        }
        Err(format!("The name of a {self} must have 1 to {length_max} letters, digits and characters of +=,.@_-"))
    }
}

impl fmt::Display for EntityKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.noun())
    }
}

/// An inline policy of a user or a group, or a version of a managed policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyDocument {
    /// The inline policy's name, or the version's ID, such as `v1`.
    pub name: String,
    /// The JSON text.
    pub text: String,
    /// When it was written.
    pub created: WallTime,
    /// Every inline policy is in effect, and one version of a managed policy: its default.
    pub is_in_effect: bool,
}

/// A user, a group or a managed policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntityRecord {
    /// What it is. It never changes.
    pub kind: EntityKind,
    /// Its name, unique for its kind and tenant in any letter case.
    pub name: String,
    /// The part of its ARN before the name. It starts and ends with `/`.
    pub path: String,
    /// The account in its ARN, and that of a user's keys.
    pub account: AccountId,
    /// When it was created.
    pub created: WallTime,
    /// Only a user can be disabled.
    pub enabled: bool,
    /// A user's groups, and the policies that are attached to a user or a group.
    pub links: Vec<(EntityKind, EntityId)>,
    /// Its inline policies or versions.
    pub documents: Vec<PolicyDocument>,
    /// The number of a managed policy's latest version, which may have been deleted.
    pub last_version: u32,
    /// A managed policy's description.
    pub description: String,
    /// Its tags. Those of a user are the values of `aws:PrincipalTag`.
    pub tags: Tags,
    /// The source of the import that created it.
    pub source: Option<String>,
}

/// The managed policies that every tenant has: name and actions. Their IDs count down from the highest.
const BUILT_IN: [(&str, &str); 2] = [("AmazonS3FullAccess", r#""s3:*""#), ("AmazonS3ReadOnlyAccess", r#""s3:Get*","s3:List*""#)];

impl EntityId {
    /// The IDs and names of the built-in policies.
    pub fn built_in() -> impl Iterator<Item = (Self, &'static str)> {
        (0..).zip(BUILT_IN).map(|(index, (name, _))| (Self(u64::MAX - index), name))
    }

    /// Whether this is the ID of a built-in policy.
    #[must_use]
    pub fn is_built_in(self) -> bool {
        Self::built_in().any(|(id, _)| id == self)
    }
}

impl EntityRecord {
    /// An enabled entity without links and policies.
    #[must_use]
    pub fn new(kind: EntityKind, name: &str, account: AccountId, created: WallTime) -> Self {
        Self {
            kind,
            name: name.to_owned(),
            path: "/".to_owned(),
            account,
            created,
            enabled: true,
            links: Vec::new(),
            documents: Vec::new(),
            last_version: 0,
            description: String::new(),
            tags: Vec::new(),
            source: None,
        }
    }

    /// The built-in policy with this ID.
    #[must_use]
    pub fn built_in(id: EntityId) -> Option<Self> {
        let (name, actions) = BUILT_IN.get(usize::try_from(u64::MAX - id.0).ok()?)?;
        let text =
            format!(r#"{{"Version":"2012-10-17","Statement":[{{"Effect":"Allow","Action":[{actions}],"Resource":"*"}}]}}"#);
        let documents = vec![PolicyDocument { name: "v1".to_owned(), text, created: WallTime(0), is_in_effect: true }];
        Some(Self { documents, last_version: 1, ..Self::new(EntityKind::Policy, name, AccountId([0; 32]), WallTime(0)) })
    }

    /// The entities of one kind that it links to.
    pub fn linked(&self, kind: EntityKind) -> impl Iterator<Item = EntityId> {
        self.links.iter().filter(move |(own, _)| *own == kind).map(|(_, id)| *id)
    }

    /// The inline policies, or the default version.
    pub fn in_effect(&self) -> impl Iterator<Item = &PolicyDocument> {
        self.documents.iter().filter(|document| document.is_in_effect)
    }
}

/// A person's role in one tenant or in the store. It is a store setting, under [`PersonRecord::name`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PersonRecord {
    /// `NAME~HASH`. In a tenant, it is the name of the person's account and the ID of their session key.
    pub id: String,
    /// The person's account in the tenant.
    pub account: Option<AccountId>,
    /// The role in the tenant, as of the latest sign-on.
    pub access: Option<Access>,
    /// Whether the latest sign-on was that of a store administrator.
    pub is_store_administrator: bool,
    /// In the record for the store: the person's tenants, each with their ID there.
    pub tenants: Vec<(TenantId, String)>,
    /// When the person was last removed. The removal clears `last_sign_on`. If that is set, a later sign-on has given the
    /// person a role again.
    pub removed: Option<WallTime>,
    /// The latest sign-on. A change of only this field does not advance the settings epoch (R3).
    pub last_sign_on: Option<WallTime>,
}

impl PersonRecord {
    /// The name of a person's record in a tenant or the store. `id` is their ID there, or only its hash.
    #[must_use]
    pub fn name(tenant: Option<TenantId>, id: &str) -> String {
        let hash = id.rsplit('~').next().unwrap_or(id);
        tenant.map_or_else(|| format!("store/{hash}"), |tenant| format!("{}/{hash}", tenant.0))
    }

    /// The most that the person's keys may do.
    #[must_use]
    pub fn cap(&self) -> Option<Access> {
        if self.is_store_administrator { Some(Access::Administer) } else { self.access }
    }
}

/// Says that every person from before format 4 has a [`PersonRecord`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeopleRecordedRecord {
    /// When the last of them got it.
    pub time: WallTime,
}

/// When a person's keys in one tenant expire, unless the person signs on again (K4). It is a store setting with the name of their
/// [`PersonRecord`]. Replacing it does not advance the settings epoch (R3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SignOnDeadlineRecord {
    /// The deadline in each clock (T1).
    pub deadline: crate::Now,
}

impl SignOnDeadlineRecord {
    /// The name of the record that applies to the people who have not signed on since the upgrade.
    pub const UPGRADE: &str = "";
}

transparent!(EntityId);
numbered!(EntityKind, "a kind of entity" { 1 => Policy, 2 => Group, 3 => User });
fields!(PolicyDocument { name, text, created, is_in_effect });
fields!(EntityRecord { kind, name, path, account, created, enabled, links, documents, last_version, description, tags, source });
fields!(PersonRecord { id, account, access, is_store_administrator, tenants, removed, last_sign_on });
fields!(PeopleRecordedRecord { time });
fields!(SignOnDeadlineRecord { deadline });
record!(EntityRecord, "user, group or policy");
record!(PersonRecord, "person");
record!(PeopleRecordedRecord, "list of people");
record!(SignOnDeadlineRecord, "sign-on deadline");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::tests::assert_encoding;

    /// Invariant 8: these bytes are store format 4.
    #[test]
    fn entities_and_people_keep_their_encoding() {
        let document = PolicyDocument { name: "p".into(), text: "{}".into(), created: WallTime(4), is_in_effect: true };
        let user = EntityRecord {
            links: vec![(EntityKind::Group, EntityId(9))],
            documents: vec![document],
            ..EntityRecord::new(EntityKind::User, "u", AccountId([7; 32]), WallTime(3))
        };
        let after_account = b"\x03\x01\x01\x02\x09\x01\x01p\x02{}\x04\x01\x00\x00\x00\x00";
        assert_encoding(&user, &[&b"\x01\x03\x01u\x01/"[..], &[7; 32], after_account].concat());
        let person = PersonRecord { id: "a~1".into(), access: Some(Access::Write), ..PersonRecord::default() };
        assert_encoding(&person, b"\x01\x03a~1\x00\x01\x02\x00\x00\x00\x00");
        let deadline = crate::Now { catalog: crate::CatalogTime(5), wall: WallTime(6) };
        assert_encoding(&SignOnDeadlineRecord { deadline }, &[1, 5, 6]);
    }
}
