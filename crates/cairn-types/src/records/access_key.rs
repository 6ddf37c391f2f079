//! Access keys.

use bytes::Bytes;

use super::{EntityId, Grant};
use crate::codec::{Field, Problem, Record, fields, numbered};
use crate::object::{AccountId, TenantId};
use crate::time::{CatalogTime, Now, WallTime};

/// The fields of an access key that its first encoding lacks. A key that has none of them keeps that encoding.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct KeyDetails {
    /// Whether the key acts as its account instead of having grants.
    pub own_buckets: bool,
    /// What narrows the key's permissions.
    pub scope: KeyScopeRecord,
    /// When the key expires by the wall clock. The earlier of this and [`AccessKeyRecord::expires`] applies (T1).
    pub expires_wall: Option<WallTime>,
    /// Set if the key is a role. Its secret is then never disclosed or accepted (A4).
    pub role: Option<RoleRecord>,
    /// When the key last signed a request, approximately.
    pub last_used: Option<WallTime>,
    /// Who created the key, and whose it is.
    pub origin: KeyOrigin,
}

/// Where a key is from, and whose it is (ADR 55).
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct KeyOrigin {
    /// Who created the key, as the audit log names them.
    pub creator: Option<String>,
    /// Whose access the key has, or is capped by.
    pub owner: Option<KeyOwner>,
    /// Whether the key may call the IAM API for its whole tenant.
    pub manages_users: bool,
    /// Whether its owner has disabled the key, and may therefore enable it (A6).
    pub is_disabled_by_owner: bool,
    /// Absent in a key from before store format 6, so read it with [`crate::sentences::issuer`].
    pub issuer: Option<KeyIssuer>,
}

/// Who has issued a key or a role, and therefore replaces and revokes it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[allow(missing_docs, reason = "each variant describes its fields")]
pub enum KeyIssuer {
    /// No program manages the key.
    Administrator,
    /// The manifest of a bucket, for one of its users or for the default user. A fixed key is from a Secret.
    Manifest { bucket: String, user: Option<String>, is_fixed: bool },
    /// The operator, for a Bucket resource and one of its users or the default user.
    Operator { namespace: String, name: String, uid: String, user: Option<String> },
    /// The COSI driver, for the IDs of a bucket and of a BucketAccess.
    Cosi { bucket: String, account: String },
    /// An import of another product's user. Keys that releases before 0.4.0 have imported have no source.
    Import { product: String, source: Option<String>, user: String },
}

/// The user or the person that a key belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyOwner {
    /// The key has no grants of its own. It may do what this user's policies allow.
    User(EntityId),
    /// The key may never do more than the role of the person with this ID allows.
    Person(String),
}

impl KeyOrigin {
    /// The user that the key belongs to.
    #[must_use]
    pub fn user(&self) -> Option<EntityId> {
        if let Some(KeyOwner::User(id)) = self.owner { Some(id) } else { None }
    }

    /// The ID of the person that the key belongs to.
    #[must_use]
    pub fn person(&self) -> Option<&str> {
        if let Some(KeyOwner::Person(id)) = &self.owner { Some(id) } else { None }
    }
}

impl KeyDetails {
    /// Whether format 1 can represent the key.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// The restrictions of a key, as an administrator gave them.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct KeyScopeRecord {
    /// The prefix of the only object keys that it may use.
    pub prefix: Option<String>,
    /// Whether it may neither delete nor overwrite (A5).
    pub no_delete: bool,
    /// The prefix under which it may delete objects despite `no_delete`.
    pub deletable_prefix: Option<String>,
    /// The text of an IAM policy that must allow its requests too.
    pub policy: Option<String>,
}

/// The OpenID Connect identities that may get temporary credentials from a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoleRecord {
    /// The name, unique in the key's tenant.
    pub name: String,
    /// The `iss` claim of the tokens.
    pub issuer: String,
    /// The accepted values of the `sub` claim.
    pub subjects: Vec<String>,
    /// Other claims that a token must have: a JSON pointer and the value.
    pub claims: Vec<(String, String)>,
}

fields!(KeyDetails { own_buckets, scope, expires_wall, role, last_used; origin });
fields!(KeyOrigin { creator, owner, manages_users, is_disabled_by_owner; issuer });
numbered!(KeyIssuer, "a key's issuer" {
    1 => Administrator,
    2 => Manifest { bucket, user, is_fixed },
    3 => Operator { namespace, name, uid, user },
    4 => Cosi { bucket, account },
    5 => Import { product, source, user },
});
numbered!(KeyOwner, "a key's owner" { 1 => User(id), 2 => Person(id) });
fields!(KeyScopeRecord { prefix, no_delete, deletable_prefix, policy });
fields!(RoleRecord { name, issuer, subjects, claims });

impl Record for AccessKeyRecord {
    const NAME: &'static str = "access key";
    const FORMAT: u8 = 2;

    fn format(&self) -> u8 {
        if self.details.is_empty() { 1 } else { 2 }
    }

    fn write_fields(&self, out: &mut Vec<u8>) {
        let Self { tenant, account, sealed_secret, grants, enabled, expires, description, created, details } = self;
        tenant.write(out);
        account.write(out);
        sealed_secret.write(out);
        grants.write(out);
        enabled.write(out);
        expires.write(out);
        description.write(out);
        created.write(out);
        if !details.is_empty() {
            details.write(out);
        }
    }

    fn read_fields(format: u8, from: &mut Bytes) -> Result<Self, Problem> {
        if !(1..=Self::FORMAT).contains(&format) {
            return Err(Problem::Format(format));
        }
        let record = Self {
            tenant: Field::read(from)?,
            account: Field::read(from)?,
            sealed_secret: Field::read(from)?,
            grants: Field::read(from)?,
            enabled: Field::read(from)?,
            expires: Field::read(from)?,
            description: Field::read(from)?,
            created: Field::read(from)?,
            details: if format == 1 { KeyDetails::default() } else { Field::read(from)? },
        };
        // Reject a non-canonical encoding.
        if record.format() == format { Ok(record) } else { Err(Problem::Value("the format")) }
    }
}

/// An access key. Its row is keyed by the access key id.
#[derive(Clone, PartialEq, Eq)]
pub struct AccessKeyRecord {
    /// The tenant in which its requests resolve bucket names.
    pub tenant: TenantId,
    /// The account that it acts for.
    pub account: AccountId,
    /// The secret access key, encrypted with the master key (K1).
    pub sealed_secret: Bytes,
    /// Its permissions. Everything else is denied.
    pub grants: Vec<Grant>,
    /// Whether it can be used.
    pub enabled: bool,
    /// When it expires.
    pub expires: Option<CatalogTime>,
    /// A description for administrators.
    pub description: String,
    /// When it was created.
    pub created: Now,
    /// Its scope, and the other fields of format 2.
    pub details: KeyDetails,
}

impl std::fmt::Debug for AccessKeyRecord {
    // Even the encrypted secret is never logged (invariant 7).
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("AccessKeyRecord")
            .field("tenant", &self.tenant)
            .field("account", &self.account)
            .field("grants", &self.grants)
            .field("enabled", &self.enabled)
            .field("expires", &self.expires)
            .field("description", &self.description)
            .field("created", &self.created)
            .field("details", &self.details)
            .finish_non_exhaustive()
    }
}
