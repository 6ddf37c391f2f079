//! The operator's interface to the gateways: the admin API, and S3 probes with a user's key.

mod client;
mod cosi;
mod manifests;

pub use cairn_admin_api::{Access, Quota};
use cairn_admin_api::{DefaultRetention, Failure, FailureCode, ObjectLock, RetentionMode};
use cairn_types::records::KeyIssuer;

pub use self::client::Gateway;
pub(crate) use self::manifests::{Documents, Presence};
use crate::bucket::Prefix;

/// A failed gateway request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GatewayError {
    /// The entity already exists.
    #[error("{0}")]
    Exists(String),
    /// The entity does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The entity is not empty.
    #[error("{0}")]
    InUse(String),
    /// Object Lock may retain some of the bucket's versions.
    #[error("{0}")]
    Retained(String),
    /// The tenant has reached its bucket limit.
    #[error("{0}")]
    TooMany(String),
    /// The gateway refused the request and changed nothing.
    #[error("{0}")]
    Invalid(String),
    /// Any other failure, including an unknown outcome. The operator retries.
    #[error("{0}")]
    Other(String),
}

impl From<Failure> for GatewayError {
    fn from(failure: Failure) -> Self {
        match failure.code {
            FailureCode::Exists => Self::Exists(failure.message),
            FailureCode::NotFound => Self::NotFound(failure.message),
            FailureCode::InUse => Self::InUse(failure.message),
            FailureCode::Retained => Self::Retained(failure.message),
            FailureCode::TooManyBuckets => Self::TooMany(failure.message),
            FailureCode::Invalid | FailureCode::TooLarge => Self::Invalid(failure.message),
            _ => Self::Other(failure.message),
        }
    }
}

/// The result of a gateway request.
pub type GatewayResult<T> = Result<T, GatewayError>;

/// A bucket's state in the gateway.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BucketState {
    /// Whether versioning is enabled or suspended. `None` if it was never enabled.
    pub versioning: Option<bool>,
    /// Its Object Lock configuration, if Object Lock is enabled.
    pub object_lock: Option<ObjectLock>,
    /// The bucket's quota.
    pub quota: Quota,
    /// The number of objects.
    pub objects: u64,
    /// The size of all versions and incomplete multipart uploads.
    pub bytes: u64,
    /// The creation time, which distinguishes the bucket from a recreated one.
    pub created: String,
    /// The name of the owning account.
    pub owner: String,
    /// Whether a public policy, prefix or bucket ACL is in effect.
    pub is_public: bool,
    /// The name under which anonymous clients reach the bucket. `None` from a gateway that predates aliases.
    pub alias: Option<String>,
    /// The URL of its website, if it has one and the gateway has a website domain.
    pub website_url: Option<String>,
}

/// A field of the spec that the gateway stores as one document: a JSON list of prefixes for [`Self::Public`], and otherwise the
/// XML of the S3 configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Field {
    /// The public prefixes.
    Public,
    /// The lifecycle rules.
    Lifecycle,
    /// The Object Ownership setting.
    ObjectOwnership,
    /// The website.
    Website,
    /// The CORS rules.
    Cors,
    /// The default encryption.
    Encryption,
    /// The event notifications.
    Notifications,
    /// The replication to another S3 service.
    Replication,
    /// The server access logs.
    Logging,
}

impl Field {
    /// All fields, the most urgent to remove first.
    pub const ALL: [Self; 9] = [
        Self::Public,
        Self::Lifecycle,
        Self::ObjectOwnership,
        Self::Website,
        Self::Cors,
        Self::Encryption,
        Self::Notifications,
        Self::Replication,
        Self::Logging,
    ];

    /// Returns the field's name in the spec and in `status.applied`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Public => "public",
            Self::Lifecycle => "lifecycle",
            Self::ObjectOwnership => "objectOwnership",
            Self::Website => "website",
            Self::Cors => "cors",
            Self::Encryption => "encryption",
            Self::Notifications => "notifications",
            Self::Replication => "replication",
            Self::Logging => "logging",
        }
    }

    /// The kind of bucket configuration that holds the field. Public prefixes have endpoints of their own.
    #[must_use]
    pub fn kind(self) -> Option<&'static str> {
        match self {
            Self::Public => None,
            Self::ObjectOwnership => Some("ownership"),
            Self::Notifications => Some("notification"),
            Self::Lifecycle | Self::Website | Self::Cors | Self::Encryption | Self::Replication | Self::Logging => {
                Some(self.name())
            }
        }
    }
}

/// A Block Public Access setting that affects a bucket's public prefixes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Block {
    /// Where it is set.
    pub level: BlockLevel,
    /// Whether it overrides prefixes that are already set. Otherwise it only refuses changes.
    pub restricts_existing: bool,
}

/// Where a [`Block`] is set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BlockLevel {
    /// On the whole service.
    Service,
    /// On the bucket's tenant.
    Tenant,
    /// On the bucket.
    Bucket,
}

impl BucketState {
    /// Returns the default retention in compliance mode, in days. 0 if there is none or if it is in governance mode.
    #[must_use]
    pub fn compliance_days(&self) -> u32 {
        self.default_retention().filter(|default| default.mode == RetentionMode::Compliance).map_or(0, |default| default.days)
    }

    /// Returns the default retention of Object Lock.
    #[must_use]
    pub fn default_retention(&self) -> Option<DefaultRetention> {
        self.object_lock?.default_retention
    }

    /// Whether the bucket has reached its quota.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.reaches(10)
    }

    /// Whether the bucket has reached 90 % of its quota, so that a large object may not fit.
    #[must_use]
    pub fn is_nearly_full(&self) -> bool {
        self.reaches(9)
    }

    /// Whether the number of objects or their size has reached this many tenths of its quota.
    fn reaches(&self, tenths: u128) -> bool {
        let reaches = |held: u64, most: Option<u64>| most.is_some_and(|most| u128::from(held) * 10 >= u128::from(most) * tenths);
        reaches(self.objects, self.quota.objects) || reaches(self.bytes, self.quota.bytes)
    }
}

/// What a key or a role may do in its bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Permissions {
    /// The level of access. [`Access::Administer`] adds to writing only the changes of the bucket's Object Lock settings.
    pub access: Access,
    /// Limits it to the objects under this prefix.
    pub prefix: Option<String>,
}

impl Permissions {
    /// Converts the fields of a user or a service account.
    #[must_use]
    pub fn new(readonly: bool, prefix: Option<&Prefix>) -> Self {
        Self { access: if readonly { Access::Read } else { Access::Write }, prefix: prefix.map(|prefix| prefix.0.clone()) }
    }

    /// Whether `other` allows nothing more.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        other.access <= self.access && self.covers_prefix(other)
    }

    /// Whether `other` reaches no further objects.
    #[must_use]
    pub fn covers_prefix(&self, other: &Self) -> bool {
        other.prefix.as_deref().unwrap_or_default().starts_with(self.prefix.as_deref().unwrap_or_default())
    }
}

/// A role, which gives temporary credentials to the holders of a service account token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Role {
    /// The name, which is unique in the tenant.
    pub name: String,
    /// Its owner.
    pub managed_by: KeyIssuer,
    /// The issuer of the tokens.
    pub issuer: String,
    /// The accepted subjects.
    pub subjects: Vec<String>,
    /// The service account UID that a token must have. The subjects are not enough, because a recreated namespace or another
    /// cluster has the same subjects.
    pub account_uid: Option<String>,
    /// As in [`Key::grant`].
    pub grant: Option<(String, Permissions)>,
}

/// An access key as the gateway lists it, without its secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Key {
    /// The access key ID.
    pub access_key_id: String,
    /// Its owner and user.
    pub issuer: KeyIssuer,
    /// False if an administrator has disabled it.
    pub enabled: bool,
    /// Whether it has an expiry in the future.
    pub expires: bool,
    /// Its only grant: a bucket and the access to it. `None` for all other keys, and if the bucket was deleted.
    pub grant: Option<(String, Permissions)>,
}

/// An access key with its secret.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    /// The access key ID.
    pub access_key_id: String,
    /// The secret access key.
    pub secret_access_key: String,
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Credentials").field("access_key_id", &self.access_key_id).finish_non_exhaustive()
    }
}
