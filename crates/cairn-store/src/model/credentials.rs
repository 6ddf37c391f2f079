//! Access keys as requests use them, and the temporary credentials that are derived from them (rule A4).

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cairn_policy::{Scope, Session, User};
use cairn_types::records::{Grant, RoleRecord};
use cairn_types::{AccountId, TenantId, WallTime};

/// An access key with its permissions, or temporary credentials with the permissions of their parent.
#[derive(Debug, Clone)]
pub struct AccessKey {
    /// The access key id. For temporary credentials it is the parent's id.
    pub access_key_id: Box<str>,
    /// The secret that signs requests.
    pub secret: SecretAccessKey,
    /// The tenant in which the key's requests resolve bucket names.
    pub tenant: TenantId,
    /// The tenant's name.
    pub tenant_name: Box<str>,
    /// The account that the key acts for.
    pub account: AccountId,
    /// The account's display name.
    pub account_name: Box<str>,
    /// The key's permissions. Everything else is denied, unless it has its own buckets or a user.
    pub grants: Vec<Grant>,
    /// Whether the key acts as its account: it has the account's buckets, and what policies and ACLs grant the account.
    pub own_buckets: bool,
    /// The user whose policies give the key its permissions.
    pub user: Option<Arc<User>>,
    /// Whether the key may call the IAM API for its tenant, unless it is temporary (A6).
    pub manages_users: bool,
    /// What narrows the permissions.
    pub scope: Arc<Scope>,
    /// When the key was created.
    pub created: WallTime,
    /// When the key expires by the wall clock. The store checks only catalog time, so the caller checks this (rule T1).
    pub expires: Option<WallTime>,
    /// Set for a role, and for temporary credentials of a role.
    pub role: Option<Arc<RoleRecord>>,
    /// The name and policy of temporary credentials.
    pub session: Option<Arc<Session>>,
    /// The access key id of temporary credentials.
    pub temporary_id: Option<Box<str>>,
    /// Limits how often [`crate::api::CredentialService::record_use`] writes to the catalog.
    pub last_use: LastUse,
}

impl AccessKey {
    /// A key that has only grants, and never expires.
    #[must_use]
    pub fn new(id: &str, secret: &str, tenant: TenantId, account: AccountId, account_name: &str, grants: Vec<Grant>) -> Self {
        Self {
            access_key_id: id.into(),
            secret: SecretAccessKey::new(secret),
            tenant,
            tenant_name: Box::default(),
            account,
            account_name: account_name.into(),
            grants,
            own_buckets: false,
            user: None,
            manages_users: false,
            scope: Arc::default(),
            created: WallTime::default(),
            expires: None,
            role: None,
            session: None,
            temporary_id: None,
            last_use: LastUse::default(),
        }
    }

    /// The id that the client signs with.
    #[must_use]
    pub fn signing_id(&self) -> &str {
        self.temporary_id.as_deref().unwrap_or(&self.access_key_id)
    }

    /// Whether the key has expired at this wall time.
    #[must_use]
    pub fn has_expired(&self, now: WallTime) -> bool {
        self.expires.is_some_and(|expires| expires <= now)
    }
}

/// The last use of a key that this gateway knows to be recorded. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct LastUse(Arc<AtomicU64>);

impl LastUse {
    /// The precision of the recorded time.
    pub const PRECISION: Duration = Duration::from_mins(15);

    pub(crate) fn get(&self) -> WallTime {
        WallTime(self.0.load(Ordering::Relaxed))
    }

    pub(crate) fn set(&self, time: WallTime) {
        self.0.store(time.0, Ordering::Relaxed);
    }

    /// Whether a use at `now` is worth recording. The wall clock may have been set back.
    pub(crate) fn is_outdated(&self, now: WallTime) -> bool {
        Duration::from_millis(self.get().0.abs_diff(now.0)) >= Self::PRECISION
    }
}

/// See [`crate::api::CredentialService::issue`].
#[derive(Debug, Clone)]
pub struct NewSession {
    /// The key or role whose permissions the credentials get. It must not be temporary itself.
    pub parent: Arc<AccessKey>,
    /// The session name. It is empty for credentials that keep the identity of their parent.
    pub name: String,
    /// The text of the session policy, which the caller has validated.
    pub policy: Option<String>,
    /// The session tags. A role takes none.
    pub tags: Vec<(String, String)>,
    /// Whether the credentials are those of a federated user.
    pub is_federated: bool,
    /// How long the credentials last, unless the parent ends earlier.
    pub lifetime: Duration,
    /// The wall time.
    pub now: WallTime,
}

/// The result of [`crate::api::CredentialService::issue`].
#[derive(Debug, Clone)]
pub struct TemporaryCredentials {
    /// The temporary access key id.
    pub access_key_id: String,
    /// The temporary secret.
    pub secret: SecretAccessKey,
    /// The encrypted session token. It is useless without the secret.
    pub token: Bytes,
    /// When the credentials expire by the wall clock.
    pub expires: WallTime,
}

/// Why a session token is not accepted. It has an [`EndedKey`] if the token's parent still exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenRefusal {
    /// This store did not issue the token for this access key id, or its parent has ended.
    Invalid(Option<EndedKey>),
    /// The token has expired.
    Expired(Option<EndedKey>),
}

/// Credentials that exist but cannot sign requests. The cause may be shown to their tenant, but not to the client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EndedKey {
    /// Their tenant.
    pub tenant: TenantId,
    /// Why they cannot sign, for people.
    pub cause: &'static str,
    /// What the client is told, because no one has ended the credentials and their holder could not guess the cause.
    pub remedy: Option<&'static str>,
}

impl EndedKey {
    pub(crate) fn expired(key: &AccessKey) -> Self {
        Self { tenant: key.tenant, cause: "the access key has expired", remedy: None }
    }

    /// The key's person has not signed on in time (K4).
    pub(crate) fn awaiting_sign_on(key: &AccessKey) -> Self {
        let remedy = "The access key has expired, because its owner has not signed in to the console for 90 days. It works again \
                      once they sign in with single sign-on. For an application, ask an administrator for a key that belongs to \
                      no person.";
        Self {
            tenant: key.tenant,
            cause: "the person who owns the access key has not signed in for 90 days",
            remedy: Some(remedy),
        }
    }
}

/// A usable key, or why there is none. The error is `None` for an unknown ID.
pub type KeyLookup = Result<Arc<AccessKey>, Option<EndedKey>>;

/// A secret access key. Its `Debug` output omits the value.
#[derive(Clone)]
pub struct SecretAccessKey(Arc<[u8]>);

impl SecretAccessKey {
    /// Wraps a secret.
    #[must_use]
    pub fn new(secret: &str) -> Self {
        Self(secret.as_bytes().into())
    }

    /// The secret, for signing. It must never appear in a log, an error, a metric or a response (invariant 7).
    #[must_use]
    pub fn expose(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for SecretAccessKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("SecretAccessKey(..)")
    }
}
