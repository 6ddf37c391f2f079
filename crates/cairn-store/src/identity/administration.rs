//! The records of tenants, accounts and access keys, as private methods of [`Store`]. Other crates use [`crate::directory`].
//!
//! Secrets are encrypted before they reach the catalog (K1) and are returned only once, when they are created. Listings never
//! include them (invariant 7).

use std::sync::Arc;
use std::time::Duration;

use cairn_catalog as catalog;
use cairn_catalog::{CatalogError, Pages};
use cairn_disk::Random;
use cairn_policy::{Policy, PolicyKind, Scope};
use cairn_types::records::{Grant, KeyDetails, KeyIssuer, KeyScopeRecord, TenantName, TrashRecord, Trashed, UsageRecord};
use cairn_types::{AccountId, AccountNumber, BucketId, BucketName, CatalogTime, TenantId, WallTime, sentences};
use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

pub use cairn_catalog::{KeySource, KeysOf};

use super::entities::Refusal;
use super::local_changes::Subject;
pub use super::root_keys::{ConfiguredRootKey, ReplacedRootKeys, RootKeyProblem, RootKeySource};
pub use super::temporary::{ROLE_ID_PREFIX, role_id};
use crate::api::{Author, Bucket, SecretAccessKey, StoreError, StoreResult, retry_on_conflict};
use crate::error::store_error;
use crate::history::Detail;
use crate::secrets::SecretError;
use crate::store::{InvalidateOnDrop, Store};

/// The minimum length of an imported secret, in characters. AWS's secrets have 40; other S3 services allow 8.
pub const SECRET_LENGTH_MIN: usize = 8;
/// The maximum length of an imported secret, in characters.
pub const SECRET_LENGTH_MAX: usize = 256;

/// Why an administrative operation failed. Except after [`StoreError::OutcomeUnknown`], nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AdministrationError {
    /// A rule refuses the request. Callers decide on the [`Refusal`]. The text has the cause and the next step.
    #[error("{1}")]
    Refused(Refusal, String),
    /// The user, group or policy does not exist. Each API has its own message for that, and this is the IAM API's.
    #[error("The {kind} with name {name} cannot be found.")]
    NoSuchEntity {
        /// What the request has asked for.
        kind: cairn_types::records::EntityKind,
        /// The name in the request.
        name: String,
    },
    /// A secret could not be encrypted or decrypted.
    #[error(transparent)]
    Secret(#[from] SecretError),
    /// The store failed or is unavailable.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl AdministrationError {
    /// [`Refusal::Missing`] for a noun such as `account`.
    #[must_use]
    pub fn missing(what: &str) -> Self {
        Refusal::Missing.because(format!("there is no such {what}"))
    }

    /// [`Refusal::Exists`] for such a noun.
    #[must_use]
    pub fn exists(what: &str) -> Self {
        Refusal::Exists.because(format!("the {what} already exists"))
    }

    /// [`Refusal::InUse`] for such a noun.
    #[must_use]
    pub fn in_use(what: &str) -> Self {
        Refusal::InUse.because(format!("the {what} is still in use"))
    }
}

/// The result of an administrative operation.
pub type AdministrationResult<T> = Result<T, AdministrationError>;

impl From<CatalogError> for AdministrationError {
    fn from(error: CatalogError) -> Self {
        match error {
            // Only a restore and a purge report a bucket in this way.
            CatalogError::NotFound("bucket") => Refusal::NotInTrash.because("there is no such bucket"),
            CatalogError::NotFound(what) => Self::missing(what),
            CatalogError::NoSuchBucket => Self::missing("bucket"),
            CatalogError::Exists(what) => Self::exists(what),
            CatalogError::InUse(what) => Self::in_use(what),
            CatalogError::Refused(why) => Refusal::Invalid.because(why),
            other => Self::Store(store_error(other)),
        }
    }
}

/// A tenant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tenant {
    /// The tenant's id.
    pub id: TenantId,
    /// The tenant's name.
    pub name: TenantName,
    /// The external identity that owns the name, such as a namespace's UID.
    pub uid: Option<String>,
    /// The creation time, in milliseconds since 1970.
    pub created_ms: u64,
    /// The maximum number of buckets; `None` for no limit.
    pub buckets_max: Option<u64>,
}

/// An account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Account {
    /// The canonical user id.
    pub id: AccountId,
    /// The tenant that the account belongs to.
    pub tenant: TenantId,
    /// The display name.
    pub name: String,
    /// The creation time, in milliseconds since 1970.
    pub created_ms: u64,
}

/// A bucket in the trash.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrashedBucket {
    /// The bucket's id.
    pub id: BucketId,
    /// The bucket's former tenant.
    pub tenant: TenantId,
    /// The bucket's former name.
    pub name: BucketName,
    /// The account that owns it.
    pub owner: AccountId,
    /// The deletion time. For a bucket without a name, the creation time.
    pub since: cairn_types::Now,
    /// How long after its deletion it expires.
    pub period: Duration,
    /// The limits on its tenant's right to restore it. An unreadable record withholds that right.
    pub terms: TrashRecord,
    /// Whether it has lost its name without being deleted (B18). It then never expires.
    pub is_nameless: bool,
}

impl TrashedBucket {
    /// How long its tenant can restore it after the deletion: its period, minus the time of earlier stays in the trash that
    /// the bucket has not yet made up for outside the trash (M6).
    #[must_use]
    pub fn tenants_period(&self) -> Duration {
        self.period.saturating_sub(self.terms.settled.since(self.since.catalog))
    }
}

/// An access key without its secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessKeyInfo {
    /// The access key id.
    pub access_key_id: String,
    /// The tenant in which the key's requests resolve bucket names.
    pub tenant: TenantId,
    /// The account that the key acts for.
    pub account: AccountId,
    /// The account's display name.
    pub account_name: String,
    /// The key's permissions.
    pub grants: Vec<Grant>,
    /// Whether the key is enabled.
    pub enabled: bool,
    /// When the key expires, in catalog time (T1).
    pub expires: Option<CatalogTime>,
    /// A free-text description.
    pub description: String,
    /// The creation time, in milliseconds since 1970.
    pub created_ms: u64,
    /// The key's scope, wall-clock expiry, role, last use and origin.
    pub details: KeyDetails,
    /// The name of the key's user.
    pub user: Option<String>,
    /// Whether that user is disabled.
    pub is_user_disabled: bool,
    /// Who has issued the key, in every store format.
    pub issuer: KeyIssuer,
}

impl AccessKeyInfo {
    /// Its position in a listing.
    pub(super) fn cursor(&self) -> String {
        self.access_key_id.clone()
    }
}

/// The properties of a new access key.
#[derive(Debug, Clone)]
pub struct NewAccessKey {
    /// The account that the key acts for.
    pub account: AccountId,
    /// The key's permissions.
    pub grants: Vec<Grant>,
    /// When the key expires.
    pub expires: Option<CatalogTime>,
    /// A free-text description.
    pub description: String,
    /// The key's scope, wall-clock expiry and role.
    pub details: KeyDetails,
}

/// A change to an access key. A field that is `None` is left unchanged.
#[derive(Debug, Clone, Default)]
pub struct AccessKeyChange {
    /// The new permissions.
    pub grants: Option<Vec<Grant>>,
    /// Whether the key is enabled.
    pub enabled: Option<bool>,
    /// The new expiry time; `Some(None)` for no expiry.
    pub expires: Option<Option<CatalogTime>>,
    /// The new expiry by the wall clock; `Some(None)` for none.
    pub expires_wall: Option<Option<WallTime>>,
}

/// An access key id with its secret. The secret is shown once, to its owner.
#[derive(Debug, Clone)]
pub struct Credentials {
    /// The access key id.
    pub access_key_id: String,
    /// The secret access key.
    pub secret: SecretAccessKey,
    /// Where the secret is from.
    pub source: KeySource,
}

/// One page of a listing.
pub use crate::api::Page;

/// The result of [`Store::reseal_access_keys`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Resealed {
    /// The number of secrets that were re-encrypted under the current master key.
    pub resealed: u64,
    /// The number of secrets that already used it.
    pub current: u64,
}

impl Credentials {
    /// Generates an id of 20 and a secret of 40 characters, like AWS. Both are alphanumeric, so they never need quoting.
    #[must_use]
    pub fn generate(random: &dyn Random) -> Self {
        Self::with_prefix("CAIRN", random)
    }

    /// Like [`Credentials::generate`], with an id that is recognizable as temporary.
    pub(super) fn generate_temporary(random: &dyn Random) -> Self {
        Self::with_prefix("CTEMP", random)
    }

    fn with_prefix(prefix: &str, random: &dyn Random) -> Self {
        const UPPER: &[u8] = b"ABCDEFGHJKLMNPQRSTUVWXYZ23456789";
        const ALL: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
        let secret = Zeroizing::new(text_of(random, ALL, 40));
        let access_key_id = format!("{prefix}{}", text_of(random, UPPER, 15));
        Self { access_key_id, secret: SecretAccessKey::new(&secret), source: KeySource::Generated }
    }

    /// Validates imported credentials. Errors: [`Refusal::Invalid`].
    pub fn existing(access_key_id: &str, secret: &str) -> AdministrationResult<Self> {
        if !(1..=128).contains(&access_key_id.len()) || !access_key_id.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(Refusal::Invalid.because("an access key id must have 1 to 128 visible ASCII characters"));
        }
        if !(SECRET_LENGTH_MIN..=SECRET_LENGTH_MAX).contains(&secret.chars().count()) {
            let bounds = format!("a secret access key must have {SECRET_LENGTH_MIN} to {SECRET_LENGTH_MAX} characters");
            return Err(Refusal::Invalid.because(bounds));
        }
        Ok(Self { access_key_id: access_key_id.to_owned(), secret: SecretAccessKey::new(secret), source: KeySource::Import })
    }
}

/// Uniformly random characters from an alphabet of at most 256.
fn text_of(random: &dyn Random, alphabet: &[u8], length: usize) -> String {
    let mut text = String::with_capacity(length);
    // Bytes from this value up are skipped, because they would favour the start of the alphabet.
    let fair = 256 - 256 % alphabet.len();
    let mut bytes = Zeroizing::new([0; 32]);
    while text.len() < length {
        random.fill(bytes.as_mut());
        for byte in bytes.iter().map(|byte| usize::from(*byte)).filter(|byte| *byte < fair) {
            if text.len() < length
                && let Some(character) = alphabet.get(byte % alphabet.len())
            {
                text.push(char::from(*character));
            }
        }
    }
    text
}

pub(super) fn tenant(found: catalog::FoundTenant) -> Tenant {
    let catalog::FoundTenant { id, record } = found;
    Tenant { id, name: record.name, uid: record.uid, created_ms: record.created.wall.0, buckets_max: record.buckets_max }
}

fn account(found: catalog::FoundAccount) -> Account {
    let catalog::FoundAccount { id, record } = found;
    Account { id, tenant: record.tenant, name: record.name, created_ms: record.created.wall.0 }
}

fn access_key(found: catalog::FoundAccessKey) -> AccessKeyInfo {
    let catalog::FoundAccessKey { access_key_id, record, account_name, entities, .. } = found;
    let user = entities.into_iter().next().map(|user| user.record);
    AccessKeyInfo {
        issuer: sentences::issuer(&record),
        is_user_disabled: user.as_ref().is_some_and(|user| !user.enabled),
        user: user.map(|user| user.name),
        access_key_id,
        tenant: record.tenant,
        account: record.account,
        account_name,
        grants: record.grants,
        enabled: record.enabled,
        expires: record.expires,
        description: record.description,
        created_ms: record.created.wall.0,
        details: record.details,
    }
}

/// The refusal to import a key that was deleted (K6).
pub(super) fn deleted_key(id: &str) -> AdministrationError {
    Refusal::InUse.because(format!(
        "the key {id} was deleted, and a deleted key never returns. Choose another ID and another secret. Nothing was changed."
    ))
}

/// Parses a stored scope. The error says what is wrong with its policy.
pub fn key_scope(record: &KeyScopeRecord) -> Result<Scope, String> {
    let KeyScopeRecord { prefix, no_delete, deletable_prefix, policy } = record.clone();
    let policy = policy.map(|text| Policy::parse(&text, PolicyKind::Key).map(Arc::new)).transpose();
    Ok(Scope { prefix, no_delete, deletable_prefix, policy: policy.map_err(|error| error.to_string())? })
}

fn trashed(found: catalog::FoundBucket, retention: Duration) -> Option<TrashedBucket> {
    let period = crate::objects::trash::stored_period(&found).unwrap_or(retention);
    let Trashed { tenant, name, since, is_over } = found.record.trashed?;
    let withheld = TrashRecord { is_withheld: true, ..TrashRecord::default() };
    let terms = match found.config.get::<TrashRecord>() {
        Ok(terms) => terms.copied().unwrap_or_default(),
        Err(_) => withheld,
    };
    let owner = found.record.owner;
    if is_over {
        return None;
    }
    Some(TrashedBucket { id: found.id, tenant, name, owner, since, period, terms, is_nameless: false })
}

/// Derives an account's id from its tenant and its name. The id may be predictable, because canonical ids are not secret. The
/// tenant's creation time keeps the ids distinct between stores.
fn own_account_id(tenant: &Tenant, name: &str) -> AccountId {
    let text = format!("cairn account\n{}\n{}\n{name}", tenant.id.0, tenant.created_ms);
    AccountId(Sha256::digest(text.as_bytes()).into())
}

/// Whether another account has the number of `id`, as its number or as its name. In one tenant, a policy would match both.
fn has_number_of(other: &Account, id: AccountId) -> bool {
    other.id != id && (other.id.number() == id.number() || AccountNumber::parse(&other.name) == Some(id.number()))
}

impl Store {
    async fn administer<'a, T>(
        &'a self,
        author: &'a Author,
        mut change: impl FnMut(catalog::Commits<'a>) -> catalog::CatalogFuture<'a, T>,
    ) -> AdministrationResult<T> {
        let _invalidate = InvalidateOnDrop(&self.settings);
        Ok(self.core.with_retries(|catalog| change(author.commits(catalog))).await?)
    }

    pub(super) async fn change_key<'a, T>(
        &'a self,
        author: &'a Author,
        id: &str,
        mut change: impl FnMut(catalog::Commits<'a>) -> catalog::CatalogFuture<'a, T>,
    ) -> AdministrationResult<T> {
        let _changing = self.settings.changing(Subject::Key(id));
        Ok(self.core.with_retries(|catalog| change(author.commits(catalog))).await?)
    }

    // -- tenants ----------------------------------------------------------------------------------------------------------------

    /// Creates a tenant. A store's first tenant is its default. Errors: [`Refusal::Exists`].
    pub(crate) async fn create_tenant(
        &self,
        author: &Author,
        name: TenantName,
        uid: Option<String>,
    ) -> AdministrationResult<Tenant> {
        let request = catalog::CreateTenant { name, uid };
        self.administer(author, |catalog| catalog.create_tenant(request.clone())).await.map(tenant)
    }

    /// Binds a tenant, with everything it owns, to another external identity. Errors: [`Refusal::Missing`].
    pub(super) async fn adopt_tenant(
        &self,
        author: &Author,
        tenant_id: TenantId,
        uid: Option<String>,
    ) -> AdministrationResult<Tenant> {
        let request = catalog::AdoptTenant { tenant: tenant_id, uid };
        self.administer(author, |catalog| catalog.adopt_tenant(request.clone())).await.map(tenant)
    }

    /// Sets a tenant's bucket limit. Existing buckets stay. Errors: [`Refusal::Missing`].
    pub(super) async fn limit_tenant(
        &self,
        author: &Author,
        tenant_id: TenantId,
        buckets_max: Option<u64>,
    ) -> AdministrationResult<Tenant> {
        let request = catalog::LimitTenant { tenant: tenant_id, buckets_max };
        self.administer(author, |catalog| catalog.limit_tenant(request.clone())).await.map(tenant)
    }

    /// Deletes a tenant that has no accounts and no buckets. Errors: [`Refusal::Missing`],
    /// [`Refusal::InUse`].
    pub(crate) async fn delete_tenant(&self, author: &Author, tenant: TenantId) -> AdministrationResult<()> {
        self.administer(author, |catalog| catalog.delete_tenant(tenant)).await
    }

    /// Returns a tenant by name.
    pub(crate) async fn tenant_by_name(&self, name: &str) -> AdministrationResult<Option<Tenant>> {
        let found = self.core.query(|catalog| catalog.tenant_by_name(name.to_owned())).await;
        Ok(found?.map(tenant))
    }

    /// Returns a tenant by id.
    pub(crate) async fn tenant(&self, id: TenantId) -> AdministrationResult<Option<Tenant>> {
        Ok(self.core.query(|catalog| catalog.tenant(id)).await?.map(tenant))
    }

    /// Lists tenants by id.
    pub(crate) async fn list_tenants(&self, after: Option<TenantId>, limit: u32) -> AdministrationResult<Page<Tenant>> {
        let request = catalog::ListAfter { after, limit };
        let page = self.core.query(|catalog| catalog.list_tenants(request.clone())).await?;
        Ok(page.map(tenant))
    }

    // -- accounts ---------------------------------------------------------------------------------------------------------------

    /// Creates an account with a random id. Errors: [`Refusal::Missing`] (the tenant),
    /// [`Refusal::Invalid`] (the name is the number of another account of the tenant).
    pub(crate) async fn create_account(&self, author: &Author, tenant: TenantId, name: &str) -> AdministrationResult<Account> {
        let others = self.accounts_where(Some(tenant), |_| true).await?;
        if others.iter().any(|other| AccountNumber::parse(name) == Some(other.id.number())) {
            return Err(Refusal::Invalid.because(format!("{name} is the number of another account; choose another name")));
        }
        let mut id = AccountId([0; 32]);
        self.core.random.fill(&mut id.0);
        while others.iter().any(|other| has_number_of(other, id)) {
            self.core.random.fill(&mut id.0);
        }
        self.create_account_with_id(author, id, tenant, name).await
    }

    /// Creates an account without comparing its number with those of all others, so `id` must be random (ADR 55).
    pub(super) async fn create_account_with_id(
        &self,
        author: &Author,
        id: AccountId,
        tenant: TenantId,
        name: &str,
    ) -> AdministrationResult<Account> {
        let request = catalog::CreateAccount { id, tenant, name: name.to_owned() };
        self.administer(author, |catalog| catalog.create_account(request.clone())).await.map(account)
    }

    /// Searches a tenant's accounts, or those of all tenants.
    pub(super) async fn accounts_where(
        &self,
        tenant: Option<TenantId>,
        is_wanted: impl Fn(&Account) -> bool,
    ) -> StoreResult<Vec<Account>> {
        const PAGE: u32 = 1000;
        let mut found = Vec::new();
        let mut pages = Pages::new(|account: &Account| account.id, |after| self.list_accounts(tenant, after, PAGE));
        while let Some(accounts) = pages.next_page().await? {
            found.extend(accounts.into_iter().filter(&is_wanted));
        }
        Ok(found)
    }

    /// Returns the account that [`Store::ensure_own_account`] created for this tenant and name.
    pub(super) async fn own_account(&self, tenant: &Tenant, name: &str) -> AdministrationResult<Option<Account>> {
        self.account(own_account_id(tenant, name)).await
    }

    /// Creates or returns a tenant's unique account of this name. Its id is derived from both, so concurrent gateways create only
    /// one. If the number of that id is taken, the account gets a random id and is found by its name.
    pub(crate) async fn ensure_own_account(&self, tenant: &Tenant, name: &str) -> AdministrationResult<Account> {
        let id = own_account_id(tenant, name);
        if !self.accounts_where(Some(tenant.id), |other| has_number_of(other, id)).await?.is_empty() {
            return self.find_or_create_account(Author::SETUP, tenant.id, name).await;
        }
        let request = catalog::CreateAccount { id, tenant: tenant.id, name: name.to_owned() };
        match self.administer(Author::SETUP, |catalog| catalog.create_account(request.clone())).await {
            Err(exists @ AdministrationError::Refused(Refusal::Exists, _)) => self.account(id).await?.ok_or(exists),
            outcome => outcome.map(account),
        }
    }

    /// Deletes an account that has no keys and no buckets. Errors: [`Refusal::Missing`],
    /// [`Refusal::InUse`].
    pub(crate) async fn delete_account(&self, author: &Author, account: AccountId) -> AdministrationResult<()> {
        self.administer(author, |catalog| catalog.delete_account(account)).await
    }

    /// Returns an account by id.
    pub(crate) async fn account(&self, id: AccountId) -> AdministrationResult<Option<Account>> {
        Ok(self.core.query(|catalog| catalog.account(id)).await?.map(account))
    }

    /// Lists a tenant's accounts by id, or those of all tenants.
    pub(super) async fn list_accounts(
        &self,
        tenant: Option<TenantId>,
        after: Option<AccountId>,
        limit: u32,
    ) -> StoreResult<Page<Account>> {
        let request = catalog::ListAfter { after, limit };
        let page = match tenant {
            Some(tenant) => self.core.query(|catalog| catalog.tenant_accounts(tenant, request.clone())).await?,
            None => self.core.query(|catalog| catalog.list_accounts(request.clone())).await?,
        };
        Ok(page.map(account))
    }

    // -- access keys ------------------------------------------------------------------------------------------------------------

    /// Creates a key. Errors: [`Refusal::Missing`] (the account), [`Refusal::Exists`], [`Refusal::InUse`] (a deleted key had the
    /// ID, K6).
    pub(crate) async fn import_access_key(
        &self,
        author: &Author,
        key: NewAccessKey,
        credentials: &Credentials,
    ) -> AdministrationResult<AccessKeyInfo> {
        let _guard = self.changing_secrets.lock().await;
        let NewAccessKey { account, grants, expires, description, mut details } = key;
        key_scope(&details.scope).map_err(|why| Refusal::Invalid.because(why))?;
        details.scope.policy = details.scope.policy.as_deref().map(Policy::stored_text);
        let sealed_secret = self.seal(credentials).await?;
        let access_key_id = credentials.access_key_id.clone();
        let source = credentials.source;
        let request =
            catalog::CreateAccessKey { access_key_id, account, sealed_secret, grants, expires, description, details, source };
        match self.change_key(author, &request.access_key_id, |catalog| catalog.create_access_key(request.clone())).await {
            Err(AdministrationError::Store(StoreError::PreconditionFailed)) => Err(deleted_key(&request.access_key_id)),
            outcome => outcome.map(access_key),
        }
    }

    pub(super) async fn seal(&self, credentials: &Credentials) -> AdministrationResult<bytes::Bytes> {
        let Credentials { access_key_id, secret, .. } = credentials;
        Ok(self.sealing_ring().await?.seal(secret.expose(), access_key_id, &*self.core.random)?)
    }

    /// Changes a key's permissions, state or expiry. Errors: [`Refusal::Missing`].
    #[cfg(feature = "test-support")]
    pub(crate) async fn update_access_key(
        &self,
        author: &Author,
        access_key_id: &str,
        change: AccessKeyChange,
    ) -> AdministrationResult<AccessKeyInfo> {
        self.derive_access_key(author, access_key_id, |_| Ok(change.clone())).await
    }

    /// Applies the change that `derive` makes of a key's current state (R4).
    pub(super) async fn derive_access_key(
        &self,
        author: &Author,
        id: &str,
        derive: impl Fn(&AccessKeyInfo) -> AdministrationResult<AccessKeyChange>,
    ) -> AdministrationResult<AccessKeyInfo> {
        retry_on_conflict(|| async {
            let found = self.stored_key(id).await?.ok_or_else(|| AdministrationError::missing("access key"))?;
            let unchanged = catalog::UpdateAccessKey::derived_from(&found);
            let AccessKeyChange { grants, enabled, expires, expires_wall } = derive(&access_key(found))?;
            let request = catalog::UpdateAccessKey { grants, enabled, expires, expires_wall, ..unchanged };
            match self.change_key(author, id, |catalog| catalog.update_access_key(request.clone())).await {
                Err(AdministrationError::Store(StoreError::PreconditionFailed)) => Ok(None),
                outcome => outcome.map(access_key).map(Some),
            }
        })
        .await
    }

    /// Enables or disables a key. Errors: [`Refusal::Missing`], [`Refusal::Forbidden`].
    pub(super) async fn set_key_state(
        &self,
        author: &Author,
        request: catalog::UpdateAccessKey,
    ) -> AdministrationResult<AccessKeyInfo> {
        match self.change_key(author, &request.access_key_id, |catalog| catalog.update_access_key(request.clone())).await {
            Err(AdministrationError::Store(StoreError::PreconditionFailed)) => {
                // The owner of the key or a sync has tried to enable it (A6, K6).
                Err(Refusal::Forbidden.because("An administrator has disabled this key, so only an administrator can enable it."))
            }
            outcome => outcome.map(access_key),
        }
    }

    /// Revokes a key on all gateways within a second (R3). Errors: [`Refusal::Missing`].
    pub(crate) async fn revoke_access_key(&self, author: &Author, access_key_id: &str) -> AdministrationResult<()> {
        self.delete_access_key(author, catalog::DeleteAccessKey::of(access_key_id)).await
    }

    pub(super) async fn delete_access_key(&self, author: &Author, request: catalog::DeleteAccessKey) -> AdministrationResult<()> {
        self.change_key(author, &request.access_key_id, |catalog| catalog.delete_access_key(request.clone())).await
    }

    /// Returns a key without its secret.
    pub(crate) async fn access_key_info(&self, access_key_id: &str) -> AdministrationResult<Option<AccessKeyInfo>> {
        Ok(self.stored_key(access_key_id).await?.map(access_key))
    }

    pub(super) async fn stored_key(&self, access_key_id: &str) -> StoreResult<Option<catalog::FoundAccessKey>> {
        let name = catalog::AccessKeyName { access_key_id: access_key_id.to_owned() };
        self.core.query(|catalog| catalog.access_key(name.clone())).await
    }

    /// Lists the keys of one account, of one user or of all, by id and without secrets.
    pub(crate) async fn list_access_keys(
        &self,
        of: KeysOf,
        after: Option<String>,
        limit: u32,
    ) -> AdministrationResult<Page<AccessKeyInfo>> {
        let request = catalog::ListAccessKeys { of, after, limit };
        let page = self.core.query(|catalog| catalog.list_access_keys(request.clone())).await?;
        Ok(page.map(access_key))
    }

    /// Whether a key with this ID and this secret exists.
    pub(super) async fn has_credentials(&self, credentials: &Credentials) -> AdministrationResult<bool> {
        Ok(self.stored_key(&credentials.access_key_id).await?.is_some_and(|found| self.has_secret(&found, credentials)))
    }

    pub(super) fn has_secret(&self, found: &catalog::FoundAccessKey, credentials: &Credentials) -> bool {
        let secret = self.settings.key_ring().open(&found.record.sealed_secret, &found.access_key_id);
        secret.is_ok_and(|secret| secret.as_slice() == credentials.secret.expose())
    }

    /// Returns a tenant's account of this name, and creates it if there is none.
    pub(super) async fn find_or_create_account(
        &self,
        author: &Author,
        tenant: TenantId,
        name: &str,
    ) -> AdministrationResult<Account> {
        match self.accounts_where(Some(tenant), |found| found.name == name).await?.into_iter().next() {
            Some(found) => Ok(found),
            None => self.create_account(author, tenant, name).await,
        }
    }

    // -- buckets ----------------------------------------------------------------------------------------------------------------

    /// Returns a bucket by name, bypassing the cache.
    pub(crate) async fn find_bucket(&self, tenant: TenantId, name: &BucketName) -> AdministrationResult<Option<Bucket>> {
        let found = self.core.query(|catalog| catalog.bucket_by_name(tenant, name.clone())).await?;
        Ok(found.map(Bucket::from))
    }

    /// Moves a bucket to the trash with its contents. Errors:
    /// [`Refusal::Missing`], and [`StoreError::ObjectLock`] while a version may be locked.
    pub(crate) async fn trash_bucket_for(
        &self,
        author: &Author,
        bucket: BucketId,
        period: Duration,
    ) -> AdministrationResult<TrashedBucket> {
        let recording = self.record_change(author, bucket, Detail::Trashed).await?;
        let found = self.administer(author, |catalog| catalog.trash_bucket(catalog::TrashBucket { bucket, period })).await;
        recording.end(&found);
        trashed(found?, period).ok_or_else(|| AdministrationError::missing("bucket"))
    }

    /// Restores a bucket from the trash, under its former name or a new one. Errors: [`Refusal::NotInTrash`],
    /// [`StoreError::BucketExists`].
    pub(crate) async fn restore_bucket(
        &self,
        author: &Author,
        bucket: BucketId,
        name: Option<BucketName>,
    ) -> AdministrationResult<Bucket> {
        let request = catalog::RestoreBucket { bucket, name, body: None };
        let found = self.administer(author, |catalog| catalog.restore_bucket(request.clone())).await?;
        Ok(found.into())
    }

    /// Returns a bucket that can be restored from the trash.
    pub(crate) async fn trashed_bucket(&self, bucket: BucketId) -> StoreResult<Option<TrashedBucket>> {
        let found = self.core.query(|catalog| catalog.bucket(bucket)).await?;
        Ok(found.and_then(|found| trashed(found, self.config().trash.keep_for)))
    }

    /// Ends a bucket's time in the trash, so that its contents are deleted. Errors: [`Refusal::NotInTrash`].
    pub(crate) async fn expire_trashed_bucket(&self, author: &Author, bucket: BucketId) -> AdministrationResult<()> {
        self.administer(author, |catalog| catalog.mark_bucket_for_purge(bucket)).await
    }

    /// Lists the restorable buckets in the trash. `after` is the previous entry's name in the trash.
    pub(crate) async fn trash(&self, after: Option<String>, limit: u32) -> AdministrationResult<Page<TrashedBucket>> {
        let mut request = catalog::ListBuckets {
            tenant: TenantId::TRASH,
            prefix: String::new(),
            after,
            limit,
            with_owners: true,
            with_config: true,
        };
        loop {
            let page = self.core.query(|catalog| catalog.list_buckets(request.clone())).await?;
            request.after = page.entries.last().map(|last| last.record.name.to_string());
            let entries: Vec<_> =
                page.entries.into_iter().filter_map(|found| trashed(found, self.config().trash.keep_for)).collect();
            // A page with only buckets that are being purged would give the caller no position to resume from (R2).
            if !entries.is_empty() || !page.is_truncated || request.after.is_none() {
                return Ok(Page { entries, is_truncated: page.is_truncated });
            }
        }
    }

    /// Returns a bucket's usage. Errors: [`StoreError::NoSuchBucket`].
    pub async fn usage(&self, bucket: BucketId) -> StoreResult<UsageRecord> {
        self.core.query(|catalog| catalog.usage(bucket)).await
    }
}
