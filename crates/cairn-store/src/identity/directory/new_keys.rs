//! Creates and imports access keys and roles. A role is stored as an access key whose secret is never disclosed (A4).

use std::collections::{BTreeMap, BTreeSet};

use cairn_catalog::Pages;
use cairn_types::records::{
    Access, EntityKind, Grant, GrantScope, KeyDetails, KeyIssuer, KeyOrigin, KeyOwner, KeyScopeRecord, PersonRecord, RoleRecord,
};
use cairn_types::{AccountId, BucketId, Now, TenantId};

use super::accounts::DEFAULT_ACCOUNT;
use super::people::{self, is_person};
use super::{Actor, Directory, PAGE, check_line, default_account, find_account, find_bucket, find_tenant};
use crate::administration::{
    AccessKeyInfo, AdministrationError, AdministrationResult, Credentials, KeysOf, NewAccessKey, Tenant, key_scope, role_id,
};
use crate::api::{Author, StoreError};
use crate::entities::Refusal;
use crate::history::Detail;
use crate::store::Store;

/// The most grants of a key or a role.
pub const GRANTS_MAX: usize = 100;
/// The number of an account's keys at which only a store administrator can add more.
const CONFINED_KEYS_MAX: usize = 1000;
const DESCRIPTION_LENGTH_MAX: usize = 256;
/// The limit on a prefix, which is the maximum length of an object key.
const PREFIX_BYTES_MAX: usize = 1024;
/// As on AWS.
const ROLE_NAME_LENGTH_MAX: usize = 64;
const SUBJECTS_MAX: usize = 100;
const CLAIMS_MAX: usize = 10;
/// The limit of a subject, and of a claim's name and value. A Kubernetes subject has up to 339 characters.
const CLAIM_LENGTH_MAX: usize = 512;

/// A grant that names its bucket.
#[derive(Debug, Clone)]
pub struct NamedGrant {
    /// What it applies to.
    pub scope: NamedScope,
    /// What it allows there.
    pub access: Access,
}

/// What a [`NamedGrant`] applies to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum NamedScope {
    /// Everything. It makes a root key.
    Store,
    /// All buckets of the tenant.
    Tenant,
    /// The bucket with this name.
    Bucket(String),
}

/// The properties of a new key.
#[derive(Debug, Clone, Default)]
pub struct KeyRequest {
    /// The name of its tenant. `None` means the default tenant.
    pub tenant: Option<String>,
    /// Its account. `None` means the owner of its first bucket, or else the default account.
    pub account: Option<String>,
    /// The name of the user whose permissions it has.
    pub user: Option<String>,
    /// Its permissions, unless it has a user or its own buckets.
    pub grants: Vec<NamedGrant>,
    /// Whether it may call the IAM API for its whole tenant.
    pub manages_users: bool,
    /// Whether it acts as its account.
    pub own_buckets: bool,
    /// What narrows its permissions.
    pub scope: KeyScopeRecord,
    /// When it expires.
    pub expires: Option<Now>,
    /// One line of text. An issuer replaces it with its own.
    pub description: String,
    /// The program that issues it, if any.
    pub issuer: Option<KeyIssuer>,
    /// The credentials to import. Without them, new ones are generated.
    pub credentials: Option<Credentials>,
}

/// A new key or role, with all names that describe it.
#[derive(Debug, Clone)]
pub struct CreatedKey {
    /// The key.
    pub key: AccessKeyInfo,
    /// Its ID and its secret, which cannot be retrieved later.
    pub credentials: Credentials,
    /// Its tenant.
    pub tenant: Tenant,
    /// The names of the buckets in its grants.
    pub buckets: BTreeMap<BucketId, String>,
}

/// Grants in the form in which they are stored.
#[derive(Default)]
pub(super) struct ResolvedGrants {
    pub grants: Vec<Grant>,
    buckets: BTreeMap<BucketId, String>,
    /// The owner of the first bucket that is not owned by a person's account.
    owner: Option<AccountId>,
}

impl Directory {
    /// Creates a key. An invalid request changes nothing, and does not create the default account either.
    pub async fn create_key(&self, author: &Author, mut request: KeyRequest, actor: &Actor) -> AdministrationResult<CreatedKey> {
        let store = &self.store;
        check_kind(&request)?;
        let origin = self.origin(&mut request, actor).await?;
        check_description_and_scope(&request)?;
        let KeyRequest {
            tenant,
            account,
            user,
            grants,
            manages_users,
            own_buckets,
            scope,
            expires,
            description,
            credentials,
            ..
        } = request;
        let tenant = find_tenant(store, tenant.as_deref()).await?;
        let ResolvedGrants { grants, buckets, owner } = if own_buckets || user.is_some() {
            ResolvedGrants::default()
        } else {
            resolve_grants(store, &tenant, &grants).await?
        };
        if let Some(Credentials { access_key_id: id, .. }) = &credentials
            && self.has_key(id).await?
        {
            return Err(Refusal::Exists
                .because(format!("the key {id} already exists; to replace it, import another ID. Nothing was changed.")));
        }
        let mut origin = KeyOrigin { manages_users, ..origin };
        let account = if let Some(name) = &user {
            let user = store.entities_of(tenant.id).find(EntityKind::User, name).await?;
            origin.owner = Some(KeyOwner::User(user.id));
            user.record.account
        } else {
            let account = owning_account(store, &tenant, account, owner).await?;
            origin.owner = person_of(store, &tenant, account, &origin, actor).await?.map(KeyOwner::Person);
            account
        };
        if actor.is_confined() && user.is_none() {
            check_key_count(store, account).await?;
        }
        let credentials = credentials.unwrap_or_else(|| Credentials::generate(&*store.core.random));
        let details =
            KeyDetails { own_buckets, scope, expires_wall: expires.map(|ends| ends.wall), origin, ..KeyDetails::default() };
        let new = NewAccessKey { account, grants, expires: expires.map(|ends| ends.catalog), description, details };
        let key = self.grant(author, new, &credentials).await.map_err(|error| creation_error(error, &credentials))?;
        Ok(CreatedKey { key, credentials, tenant, buckets })
    }

    /// Creates a role. It takes the tenant, the account, the grants, the scope and the description from `request`.
    pub async fn create_role(
        &self,
        author: &Author,
        role: RoleRecord,
        mut request: KeyRequest,
        actor: &Actor,
    ) -> AdministrationResult<CreatedKey> {
        let store = &self.store;
        let name = role.name.clone();
        check_role_name(&name)?;
        check_identities(&role)?;
        if request.grants.iter().any(|grant| grant.scope == NamedScope::Store) {
            return Err(
                Refusal::Invalid.because("a role cannot be a root key; give it a grant with the scope `tenant` or `bucket`")
            );
        }
        let origin = self.origin(&mut request, actor).await?;
        check_description_and_scope(&request)?;
        let KeyRequest { tenant, account, grants, scope, description, .. } = request;
        let details = KeyDetails { scope, role: Some(role), origin, ..KeyDetails::default() };
        let tenant = find_tenant(store, tenant.as_deref()).await?;
        let ResolvedGrants { grants, buckets, owner } = resolve_grants(store, &tenant, &grants).await?;
        let account = owning_account(store, &tenant, account, owner).await?;
        let credentials =
            Credentials { access_key_id: role_id(tenant.name.as_str(), &name), ..Credentials::generate(&*store.core.random) };
        let new = NewAccessKey { account, grants, expires: None, description, details };
        let key = self.grant(author, new, &credentials).await.map_err(|error| match error {
            AdministrationError::Refused(Refusal::Exists, _) => Refusal::Exists
                .because(format!("the role {name} already exists; to change it, delete it first. Nothing was changed.")),
            other => other,
        })?;
        Ok(CreatedKey { key, credentials, tenant, buckets })
    }

    /// Stores a key or a role, and records that in the history of each bucket that it names. The console opens a bucket to an
    /// administrator with such a key, which is gone soon afterwards (ADR 77).
    pub(super) async fn grant(
        &self,
        author: &Author,
        new: NewAccessKey,
        credentials: &Credentials,
    ) -> AdministrationResult<AccessKeyInfo> {
        let holder = describe_holder(&new, credentials);
        let mut changes = Vec::new();
        for grant in &new.grants {
            let GrantScope::Bucket(bucket) = grant.scope else { continue };
            let access = match grant.access {
                Access::Read => "read",
                Access::Write => "write",
                Access::Administer => "full",
            };
            changes.push((self.store.history_name(bucket).await?, Detail::Access(format!("{access} access for {holder}"))));
        }
        let mut recordings = Vec::new();
        for (name, detail) in changes {
            recordings.push(self.store.core.record_change(author, name, detail).await);
        }
        let key = self.store.import_access_key(author, new, credentials).await;
        for recording in recordings {
            recording.end(&key);
        }
        key
    }

    /// Adds a key of another product, whose permissions an import has translated. Errors: [`Refusal::Exists`],
    /// [`Refusal::InUse`].
    pub async fn import_key(
        &self,
        author: &Author,
        key: NewAccessKey,
        credentials: &Credentials,
    ) -> AdministrationResult<AccessKeyInfo> {
        self.store.import_access_key(author, key, credentials).await
    }

    /// Whether any tenant has a key with this ID.
    pub async fn has_key(&self, id: &str) -> AdministrationResult<bool> {
        Ok(self.store.access_key_info(id).await?.is_some())
    }

    /// Whether a key with this ID and this secret exists.
    pub async fn has_credentials(&self, credentials: &Credentials) -> AdministrationResult<bool> {
        self.store.has_credentials(credentials).await
    }
}

/// How the history of a bucket names a new key or role.
fn describe_holder(new: &NewAccessKey, credentials: &Credentials) -> String {
    // A root key belongs to the store (K4).
    if new.grants.iter().any(|grant| grant.scope == GrantScope::Store) {
        return "a root key".to_owned();
    }
    let name = match &new.details.role {
        Some(role) => format!("the role {}", role.name),
        None => format!("the key {}", credentials.access_key_id),
    };
    if new.description.is_empty() { name } else { format!("{name}: {}", new.description) }
}

/// Names a key whose creation has an unknown outcome.
pub(super) fn creation_error(error: AdministrationError, credentials: &Credentials) -> AdministrationError {
    match error {
        AdministrationError::Store(StoreError::OutcomeUnknown(why)) => Refusal::OutcomeUnknown.because(format!(
            "The key {} may or may not have been created ({why}). Check `cairn admin key list`, and revoke it if it exists.",
            credentials.access_key_id
        )),
        other => other,
    }
}

/// Fails if the account has reached [`CONFINED_KEYS_MAX`]. The keys of users have their own limit, and do not count.
pub(super) async fn check_key_count(store: &Store, account: AccountId) -> AdministrationResult<()> {
    let mut count = 0;
    let mut pages = Pages::new(AccessKeyInfo::cursor, |after| store.list_access_keys(KeysOf::Account(account), after, PAGE));
    while let Some(keys) = pages.next_page().await? {
        count += keys.iter().filter(|key| key.details.origin.user().is_none()).count();
        if count >= CONFINED_KEYS_MAX {
            let message = format!("the account already has {CONFINED_KEYS_MAX} keys; revoke one that is unused or has expired");
            return Err(Refusal::InUse.because(message));
        }
    }
    Ok(())
}

/// Rejects a request that mixes the ways in which a key gets its permissions.
fn check_kind(key: &KeyRequest) -> AdministrationResult<()> {
    let administers = |grant: &NamedGrant| grant.scope == NamedScope::Tenant && grant.access == Access::Administer;
    let has_scope = key.scope != KeyScopeRecord::default();
    let has_grants = !key.grants.is_empty();
    let has_own_permissions = key.own_buckets || key.manages_users || has_grants;
    let is_root = key.grants.iter().any(|grant| grant.scope == NamedScope::Store);
    let has_full_access = !has_scope && key.grants.iter().any(administers);
    let problem = if key.user.is_some() && (has_own_permissions || key.account.is_some()) {
        "a user's key has the permissions and the account of its user, and no others"
    } else if key.own_buckets && (key.account.is_none() || has_grants) {
        // Such a key must not fall back to the default account, which owns every bucket that the root key has created.
        "a key with its own buckets needs an account, and cannot have grants"
    } else if is_root && has_scope {
        "a root key cannot have a scope; create a key for the whole tenant instead"
    } else if key.manages_users && !has_full_access {
        "a key that manages users can give any access in its tenant, so it must have full access to the tenant and no scope"
    } else {
        return Ok(());
    };
    Err(Refusal::Invalid.because(problem))
}

/// Returns the person that a new key belongs to: its creator, if the account is their own (K4).
async fn person_of(
    store: &Store,
    tenant: &Tenant,
    account: AccountId,
    origin: &KeyOrigin,
    actor: &Actor,
) -> AdministrationResult<Option<String>> {
    let account_name = store.account(account).await?.map(|account| account.name);
    let Some(id) = account_name.filter(|name| is_person(name)) else { return Ok(None) };
    if origin.manages_users {
        return Err(
            Refusal::Invalid.because("a key that manages users cannot be in a person's account, because its users would be too")
        );
    }
    let is_own_account = actor.person.as_deref() == Some(id.as_str());
    if !is_own_account {
        return Ok(None);
    }
    // The person needs a recorded sign-on in this tenant. Otherwise a later sign-on would not find the tenant to update their
    // role there.
    match people::read(store, &PersonRecord::name(Some(tenant.id), &id)).await? {
        Some(person) if person.last_sign_on.is_some() => Ok(Some(id)),
        _ => Err(Refusal::Forbidden.because("the store was upgraded during your session; sign out and in again")),
    }
}

pub(super) async fn resolve_grants(
    store: &Store,
    tenant: &Tenant,
    grants: &[NamedGrant],
) -> AdministrationResult<ResolvedGrants> {
    if grants.is_empty() || grants.len() > GRANTS_MAX {
        return Err(Refusal::Invalid.because(format!("a key must have 1 to {GRANTS_MAX} grants, got {}", grants.len())));
    }
    let mut resolved = ResolvedGrants::default();
    let mut scopes = BTreeSet::new();
    for grant in grants {
        let scope = match &grant.scope {
            NamedScope::Bucket(name) => {
                let bucket = find_bucket(store, tenant, name).await?;
                // A person's account is never the default for a new key. The person who created the bucket would otherwise get
                // someone else's key.
                if resolved.owner.is_none() && !is_person(&bucket.owner_name) {
                    resolved.owner = Some(bucket.owner);
                }
                resolved.buckets.insert(bucket.id, name.clone());
                GrantScope::Bucket(bucket.id)
            }
            NamedScope::Tenant => GrantScope::Tenant,
            NamedScope::Store if grant.access == Access::Administer && tenant.id == TenantId::DEFAULT => GrantScope::Store,
            NamedScope::Store => {
                return Err(Refusal::Invalid.because("a root key must be in the default tenant and have `administer` access"));
            }
        };
        if !scopes.insert(&grant.scope) {
            return Err(Refusal::Invalid.because("two grants apply to the same bucket or scope"));
        }
        resolved.grants.push(Grant { scope, access: grant.access });
    }
    Ok(resolved)
}

/// Returns the account of a new key or role, and creates the default account if that is the one.
async fn owning_account(
    store: &Store,
    tenant: &Tenant,
    given: Option<String>,
    bucket_owner: Option<AccountId>,
) -> AdministrationResult<AccountId> {
    Ok(match (given, bucket_owner) {
        (Some(account), _) if account != DEFAULT_ACCOUNT => find_account(store, tenant, &account).await?.id,
        (None, Some(owner)) => owner,
        _ => default_account(store, tenant).await?.id,
    })
}

fn check_description_and_scope(request: &KeyRequest) -> AdministrationResult<()> {
    check_line("a key's description", &request.description, DESCRIPTION_LENGTH_MAX)?;
    check_scope(&request.scope)
}

fn check_scope(scope: &KeyScopeRecord) -> AdministrationResult<()> {
    let KeyScopeRecord { prefix, no_delete, deletable_prefix, .. } = scope;
    prefix.iter().chain(deletable_prefix).try_for_each(|prefix| check_prefix(prefix))?;
    if let Some(deletable) = deletable_prefix {
        if !no_delete {
            return Err(Refusal::Invalid.because("allowDelete is an exception to noDelete, so it needs noDelete"));
        }
        let prefix = prefix.as_deref().unwrap_or_default();
        if !deletable.starts_with(prefix) || deletable == prefix {
            let example = format!("{prefix}locks/");
            return Err(Refusal::Invalid
                .because(format!("the prefix that allows deletes must be inside the key's prefix, like {example:?}")));
        }
    }
    key_scope(scope).map(drop).map_err(|why| Refusal::Invalid.because(format!("the policy cannot be used: {why}")))
}

/// Rejects the common ways to write a prefix that would match nothing.
fn check_prefix(prefix: &str) -> AdministrationResult<()> {
    if !(1..=PREFIX_BYTES_MAX).contains(&prefix.len()) || prefix.chars().any(char::is_control) {
        return Err(
            Refusal::Invalid.because(format!("a prefix must have 1 to {PREFIX_BYTES_MAX} bytes and no control characters"))
        );
    }
    if prefix.starts_with("s3://") || prefix.starts_with("arn:aws:s3:") {
        return Err(Refusal::Invalid.because("a prefix has no bucket: write s3://BUCKET/img/ as img/"));
    }
    if prefix.starts_with('/') || prefix.ends_with('*') {
        return Err(Refusal::Invalid.because(format!(
            "a prefix is the literal start of object keys, such as \"photos/\", with no leading / and no wildcard; got {prefix:?}"
        )));
    }
    Ok(())
}

fn check_role_name(name: &str) -> AdministrationResult<()> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"+=,.@_-".contains(&byte);
    if !(1..=ROLE_NAME_LENGTH_MAX).contains(&name.len()) || !name.bytes().all(is_allowed) {
        return Err(Refusal::Invalid
            .because(format!("a role's name must have 1 to {ROLE_NAME_LENGTH_MAX} letters, digits or characters of +=,.@_-")));
    }
    // STS uses `self` for a key's own permissions. A URL path cannot address `.` or `..`.
    if ["self", ".", ".."].contains(&name) {
        return Err(Refusal::Invalid.because(format!("the role name {name:?} is reserved; choose another")));
    }
    Ok(())
}

fn check_identities(role: &RoleRecord) -> AdministrationResult<()> {
    if !(1..=SUBJECTS_MAX).contains(&role.subjects.len()) || role.claims.len() > CLAIMS_MAX {
        return Err(
            Refusal::Invalid.because(format!("a role must have 1 to {SUBJECTS_MAX} subjects, and at most {CLAIMS_MAX} claims"))
        );
    }
    for text in role.subjects.iter().chain(role.claims.iter().flat_map(|(name, value)| [name, value])) {
        check_line("a subject or claim", text, CLAIM_LENGTH_MAX)?;
        if text.is_empty() || text.contains('*') {
            return Err(
                Refusal::Invalid.because(format!("a subject or claim must be an exact value, without wildcards; got {text:?}"))
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scope_that_cannot_work_is_rejected() {
        let check = |prefix: Option<&str>, no_delete, allow_delete: Option<&str>| {
            let prefix = prefix.map(str::to_owned);
            let allow_delete = allow_delete.map(str::to_owned);
            check_scope(&KeyScopeRecord { prefix, no_delete, deletable_prefix: allow_delete, policy: None }).is_ok()
        };
        assert!(
            check(Some("é a/"), false, None) && check(None, true, Some("locks/")) && check(Some("a/"), true, Some("a/locks/"))
        );
        for prefix in ["", "/a/", "s3://b/a/", "a/*", "a\n", &"a".repeat(1025)] {
            assert!(!check(Some(prefix), false, None), "{prefix}");
        }
        assert!(!check(None, false, Some("locks/")));
        assert!(!check(Some("a/"), true, Some("locks/")));
        assert!(!check(Some("a/"), true, Some("a/")));
        let error = check_scope(&KeyScopeRecord { policy: Some("{".to_owned()), ..KeyScopeRecord::default() }).unwrap_err();
        assert!(error.to_string().starts_with("the policy cannot be used: "), "{error}");
    }

    #[test]
    fn names_and_subjects_are_validated() {
        assert!(check_role_name("photos.web-app_1").is_ok());
        for name in ["", "self", "..", "a/b", "a:b", "é", &"a".repeat(65)] {
            assert!(check_role_name(name).is_err(), "{name}");
        }
        let check = |subjects: &[&str]| {
            let subjects = subjects.iter().map(ToString::to_string).collect();
            check_identities(&RoleRecord { name: String::new(), issuer: String::new(), subjects, claims: Vec::new() })
        };
        assert!(check(&["system:serviceaccount:shop:web"]).is_ok());
        for subjects in [&[][..], &[""], &["system:serviceaccount:shop:*"], &["a\nb"], &["a"; 101]] {
            assert!(check(subjects).is_err(), "{subjects:?}");
        }
    }
}
