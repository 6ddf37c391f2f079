//! Users, groups and managed policies (ADR 55).

use cairn_types::TenantId;
use cairn_types::records::{EntityId, EntityKind, EntityRecord, UserNamesRecord};

/// The limit on the keys of one user.
pub const USER_KEYS_MAX: u64 = 1000;

/// See [`crate::Commits::change_entity`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeEntity {
    /// The entity's tenant.
    pub tenant: TenantId,
    /// The entity as the caller has read it. `None` creates one.
    pub old: Option<(EntityId, EntityRecord)>,
    /// What replaces it. `None` deletes it.
    pub new: Option<EntityRecord>,
}

/// See [`crate::Catalog::entities`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FindEntities {
    /// The tenant. No other tenant's entity is found.
    pub tenant: TenantId,
    /// Which of its entities to return.
    pub selection: EntitySelection,
}

/// Some entities of a tenant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EntitySelection {
    /// The one with this name, in any letter case.
    Named(EntityKind, String),
    /// Those with these IDs that exist.
    Ids(Vec<EntityId>),
    /// A page, ordered by the name in lower case. It has no built-in policy.
    Page {
        /// Their kind.
        kind: EntityKind,
        /// Only those that link to this entity.
        linked_to: Option<EntityId>,
        /// Only those after this name.
        after: Option<String>,
        /// The maximum number.
        limit: u32,
    },
}

/// A user, a group or a managed policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundEntity {
    /// Its ID.
    pub id: EntityId,
    /// The stored record.
    pub record: EntityRecord,
    /// The number of links to it: a user's keys, a group's members or a policy's attachments.
    pub incoming_links: u64,
    /// The names that a user has had (A7).
    pub names: UserNamesRecord,
}

impl FoundEntity {
    /// Its ARN.
    #[must_use]
    pub fn arn(&self) -> String {
        let EntityRecord { kind, account, path, name, .. } = &self.record;
        let account = if self.id.is_built_in() { "aws".to_owned() } else { account.number().to_string() };
        format!("arn:aws:iam::{account}:{kind}{path}{name}")
    }

    /// Its ID in the IAM API, with AWS's prefix for its kind.
    #[must_use]
    pub fn unique_id(&self) -> String {
        let prefix = match self.record.kind {
            EntityKind::Policy => "ANPA",
            EntityKind::Group => "AGPA",
            EntityKind::User => "AIDA",
        };
        format!("{prefix}{:017X}", self.id.0)
    }
}
