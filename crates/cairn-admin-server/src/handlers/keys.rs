//! Creates, imports, lists, narrows, expires, disables and revokes access keys.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cairn_store::Store;
use cairn_store::administration::{
    AccessKeyChange, AccessKeyInfo, AdministrationError, Credentials, KeysOf, NewAccessKey, Tenant, key_scope,
};
use cairn_store::api::{Page, StoreError};
use cairn_types::records::{self, EntityKind, KeyDetails, KeyOrigin, KeyScopeRecord};
use cairn_types::{AccountId, BucketId, Now, TenantId};

use super::buckets::find_bucket;
use super::directory::{TenantNames, check_line, default_account, find_account, find_tenant, has_format_4, iso8601};
use super::people::is_person;
use crate::caller::Caller;
use crate::error::{ApiError, ApiResult};
use crate::router::Routes;
use crate::{Authority, Database};
use cairn_admin_api::{
    self as api, Access, CreatedKey, DEFAULT_ACCOUNT, Empty, ExpireKey, FailureCode, Grant, Key, KeyFilter, KeyOwner, KeyScope,
    List, NarrowKey, NewKey, Scope, Secret, endpoints,
};

const GRANTS_MAX: usize = 100;
/// The number of an account's keys at which only a store administrator can add more.
const CONFINED_KEYS_MAX: u32 = 1000;
/// One year.
const EXPIRY_SECONDS_MAX: u64 = 31_536_000;
const DESCRIPTION_LENGTH_MAX: usize = 256;
/// The limit of an object key.
const PREFIX_BYTES_MAX: usize = 1024;

/// Caches tenant and bucket names by ID for the duration of a request.
#[derive(Default)]
pub(super) struct Names {
    tenants: TenantNames,
    buckets: BTreeMap<BucketId, Option<String>>,
}

impl Names {
    pub(super) fn of_tenant(tenant: &Tenant) -> Self {
        Self { tenants: TenantNames::of(tenant), ..Self::default() }
    }

    async fn bucket(&mut self, database: &Database, id: BucketId) -> ApiResult<Option<String>> {
        if let Some(name) = self.buckets.get(&id) {
            return Ok(name.clone());
        }
        let found = database.catalog.bucket(id).await.map_err(AdministrationError::from)?;
        let name = found.map(|found| found.record.name.to_string());
        self.buckets.insert(id, name.clone());
        Ok(name)
    }

    pub(super) async fn key(&mut self, database: &Database, found: AccessKeyInfo) -> ApiResult<Key> {
        let mut grants = Vec::new();
        for grant in &found.grants {
            let (scope, bucket) = match grant.scope {
                records::GrantScope::Store => (Scope::Store, None),
                records::GrantScope::Tenant => (Scope::Tenant, None),
                records::GrantScope::Bucket(id) => (Scope::Bucket, self.bucket(database, id).await?),
            };
            grants.push(Grant { scope, bucket, access: shown_access(grant.access) });
        }
        let KeyDetails { own_buckets, scope, expires_wall, last_used, origin, role: _ } = found.details;
        let KeyScopeRecord { prefix, no_delete, deletable_prefix, policy } = scope;
        // An expiry that was set in store format 1 has only a deadline in catalog time.
        let expires = match (expires_wall, found.expires) {
            (None, Some(deadline)) => Some(now(database).await?.date_of(deadline)),
            (date, _) => date,
        };
        Ok(Key {
            user: found.user,
            user_disabled: found.is_user_disabled,
            person: origin.person().map(str::to_owned),
            created_by: origin.creator,
            manage_users: origin.manages_users,
            own_buckets,
            scope: KeyScope { prefix, no_delete, allow_delete: deletable_prefix, policy },
            last_used: last_used.map(|time| iso8601(time.0)),
            tenant: self.tenants.name(&database.store, found.tenant).await?,
            access_key_id: found.access_key_id,
            account: found.account_name,
            account_id: found.account.to_string(),
            grants,
            enabled: found.enabled,
            expires: expires.map(|time| iso8601(time.0)),
            description: found.description,
            created: iso8601(found.created_ms),
        })
    }
}

/// The filters of a list of keys or roles.
pub(super) struct Selection<'a> {
    tenant: Option<TenantId>,
    account: Option<AccountId>,
    bucket: Option<BucketId>,
    description: &'a str,
}

impl<'a> Selection<'a> {
    pub(super) async fn new(
        store: &Store,
        tenant: Option<&str>,
        account: Option<&str>,
        bucket: Option<&str>,
        description: Option<&'a str>,
    ) -> ApiResult<Self> {
        let mut selection = Self { tenant: None, account: None, bucket: None, description: description.unwrap_or_default() };
        if tenant.or(account).or(bucket).is_none() {
            return Ok(selection);
        }
        let tenant = find_tenant(store, tenant).await?;
        selection.tenant = Some(tenant.id);
        if let Some(account) = account {
            selection.account = Some(find_account(store, &tenant, account).await?.id);
        }
        if let Some(bucket) = bucket {
            selection.bucket = Some(find_bucket(store, &tenant, bucket).await?.id);
        }
        Ok(selection)
    }

    /// Whether a key passes every filter but the account, which the catalog applies.
    pub(super) fn contains(&self, key: &AccessKeyInfo) -> bool {
        let has_grant_on = |id| key.grants.iter().any(|grant| grant.scope == records::GrantScope::Bucket(id));
        self.tenant.is_none_or(|tenant| tenant == key.tenant)
            && self.bucket.is_none_or(has_grant_on)
            && key.description.starts_with(self.description)
    }
}

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(async |context, endpoints::ListKeys(query)| list(context.database()?, &query, &context.caller).await)
        .on(async |context, endpoints::CreateKey(body)| create(context.database()?, body, &context.caller).await)
        .on(async |context, endpoints::ExpireKey(id, query, body)| {
            let database = context.database()?;
            expire(database, find(&database.store, &id, &query, &context.caller).await?, body).await
        })
        .on(async |context, endpoints::NarrowKey(id, query, body)| {
            let database = context.database()?;
            narrow(database, find(&database.store, &id, &query, &context.caller).await?, body).await
        })
        .on(async |context, endpoints::SetKeyState(id, query, body)| {
            let (database, is_by_owner) = (context.database()?, is_member(&context.caller));
            find(&database.store, &id, &query, &context.caller).await?;
            Names::default().key(database, database.store.set_key_state(&id, body.enabled, is_by_owner).await?).await
        })
        .on(async |context, endpoints::RevokeKey(id, query)| revoke(context.database()?, &id, &query, &context.caller).await)
}

fn is_member(caller: &Caller) -> bool {
    matches!(caller.authority(), Authority::Member { .. })
}

/// A root key belongs to the store. Of their account's keys, a member has only those that no one else is known to have made (K4).
fn is_visible(key: &AccessKeyInfo, caller: &Caller) -> bool {
    let origin = &key.details.origin;
    !(caller.is_confined() && is_root(key))
        && (!is_member(caller) || origin.creator.is_none() || origin.person() == caller.person())
}

/// Uses the tenant's indexes if it can. Otherwise the page has other tenants' keys too.
async fn stored_page(
    database: &Database,
    of: KeysOf,
    tenant: Option<TenantId>,
    after: Option<String>,
    limit: u32,
) -> ApiResult<Page<AccessKeyInfo>> {
    let indexed = match tenant.filter(|_| of == KeysOf::Store && database.has_primaries()) {
        Some(tenant) => database.store.list_tenant_keys(tenant, after.clone(), limit).await?,
        None => None,
    };
    Ok(match indexed {
        Some(page) => page,
        None => database.store.list_access_keys(of, after, limit).await?,
    })
}

/// Returns all keys and roles of a tenant, or of the store.
pub(crate) async fn all(database: &Database, tenant: Option<TenantId>) -> ApiResult<Vec<AccessKeyInfo>> {
    let (mut all, mut after) = (Vec::new(), None);
    loop {
        let page = stored_page(database, KeysOf::Store, tenant, after, api::LIST_LIMIT_MAX).await?;
        after = page.entries.last().map(|last| last.access_key_id.clone());
        all.extend(page.entries.into_iter().filter(|key| tenant.is_none_or(|tenant| tenant == key.tenant)));
        if !page.is_truncated {
            return Ok(all);
        }
    }
}

pub async fn list(database: &Database, filter: &KeyFilter, caller: &Caller) -> ApiResult<List<Key>> {
    let store = &database.store;
    let KeyFilter { tenant, account, bucket, description, .. } = filter;
    let selection =
        Selection::new(store, tenant.as_deref(), account.as_deref(), bucket.as_deref(), description.as_deref()).await?;
    let is_shown = |key: &AccessKeyInfo| key.details.role.is_none() && selection.contains(key);
    let page = next_page(database, &selection, filter, caller).await?;
    let next = if page.is_truncated { page.entries.last().map(|last| last.access_key_id.clone()) } else { None };
    let mut names = Names::default();
    let mut items = Vec::new();
    for found in page.entries.into_iter().filter(is_shown) {
        items.push(names.key(database, found).await?);
    }
    Ok(List { items, next })
}

/// Returns the next page that has a key which the caller may see, without the others, whose IDs `next` would reveal.
async fn next_page(
    database: &Database,
    selection: &Selection<'_>,
    filter: &KeyFilter,
    caller: &Caller,
) -> ApiResult<Page<AccessKeyInfo>> {
    let (mut after, mut of) = (filter.after.clone(), KeysOf::from(selection.account));
    if let Some(name) = &filter.user {
        let tenant = find_tenant(&database.store, filter.tenant.as_deref()).await?.id;
        if selection.account.is_some() {
            return Err(ApiError::invalid("name an account or a user, not both"));
        }
        of = KeysOf::User(tenant, database.store.entities_of(tenant).find(EntityKind::User, name).await?.id);
    }
    loop {
        let mut page = stored_page(database, of, selection.tenant, after, filter.limit.0).await?;
        after = page.entries.last().map(|last| last.access_key_id.clone());
        page.entries.retain(|key| selection.tenant.is_none_or(|tenant| tenant == key.tenant) && is_visible(key, caller));
        if !page.entries.is_empty() || !page.is_truncated || after.is_none() {
            return Ok(page);
        }
    }
}

pub async fn create(database: &Database, request: NewKey, caller: &Caller) -> ApiResult<CreatedKey> {
    let store = &database.store;
    check_kind(&request)?;
    let NewKey { grants, user, manage_users, own_buckets, scope, expires, tenant, account, description, credentials } = request;
    let description = checked_description(description)?;
    let scope = stored_scope(scope)?;
    let expires = match expires {
        Some(text) => Some(deadline(now(database).await?, &text)?),
        None => None,
    };
    let tenant = find_tenant(store, tenant.as_deref()).await?;
    let mut names = Names::of_tenant(&tenant);
    let (grants, owner) = if own_buckets || user.is_some() {
        (Vec::new(), None)
    } else {
        stored_grants(store, &tenant, &grants, &mut names).await?
    };
    // Validate before the default account is created, so that an invalid request changes nothing.
    let credentials = credentials.map(|given| existing(&given)).transpose()?;
    if let Some(credentials) = &credentials {
        refuse_taken(store, credentials).await?;
    }
    let mut origin = KeyOrigin { manages_users: manage_users, ..origin(store, caller).await? };
    let account = if let Some(name) = &user {
        let user = store.entities_of(tenant.id).find(EntityKind::User, name).await?;
        origin.owner = Some(records::KeyOwner::User(user.id));
        user.record.account
    } else {
        let account = owning_account(store, &tenant, account, owner).await?;
        origin.owner = person_of(store, &tenant, account, &origin, caller).await?.map(records::KeyOwner::Person);
        account
    };
    if caller.is_confined()
        && user.is_none()
        && store.list_access_keys(KeysOf::Account(account), None, CONFINED_KEYS_MAX - 1).await?.is_truncated
    {
        let message = format!("the account already has {CONFINED_KEYS_MAX} keys; revoke one that is unused or has expired");
        return Err(ApiError::new(FailureCode::InUse, message));
    }
    let is_new = credentials.is_none();
    // The key is generated here so that no read can fail after the commit and lose the only copy of the secret.
    let credentials = credentials.unwrap_or_else(|| Credentials::generate(&*database.random));
    let details = KeyDetails { own_buckets, scope, expires_wall: expires.map(|ends| ends.wall), origin, ..KeyDetails::default() };
    let new = NewAccessKey { account, grants, expires: expires.map(|ends| ends.catalog), description, details };
    let made = store.import_access_key(new, &credentials).await.map_err(|error| match error {
        AdministrationError::Store(StoreError::OutcomeUnknown(why)) => ApiError::new(
            FailureCode::OutcomeUnknown,
            format!(
                "The key {} may or may not have been created ({why}). Check `cairn admin key list`, and revoke it if it exists.",
                credentials.access_key_id
            ),
        ),
        other => other.into(),
    })?;
    let key = names.key(database, made).await?;
    let secret_access_key = is_new.then(|| Secret(String::from_utf8_lossy(credentials.secret.expose()).into_owned()));
    Ok(CreatedKey { key, secret_access_key })
}

/// Rejects a request that mixes the ways in which a key gets its permissions.
fn check_kind(key: &NewKey) -> ApiResult<()> {
    let administers = |grant: &Grant| (grant.scope, grant.access) == (Scope::Tenant, Access::Administer);
    Err(ApiError::invalid(
        if key.user.is_some() && (key.own_buckets || key.manage_users || key.account.is_some() || !key.grants.is_empty()) {
            "a user's key has the permissions and the account of its user, and no others"
        } else if key.own_buckets && (key.account.is_none() || !key.grants.is_empty()) {
            // The default account owns every bucket that the root key has created.
            "a key with its own buckets needs an account, and cannot have grants"
        } else if !key.scope.is_empty() && key.grants.iter().any(|grant| grant.scope == Scope::Store) {
            "a root key cannot have a scope; create a key for the whole tenant instead"
        } else if key.manage_users && !(key.scope.is_empty() && key.grants.iter().any(administers)) {
            "a key that manages users can give any access in its tenant, so it must have full access to the tenant and no scope"
        } else {
            return Ok(());
        },
    ))
}

/// Names the caller as the creator, if the store's format can hold that.
pub(super) async fn origin(store: &Store, caller: &Caller) -> ApiResult<KeyOrigin> {
    Ok(KeyOrigin { creator: has_format_4(store).await?.then(|| caller.name()), ..KeyOrigin::default() })
}

/// Returns the person that a new key belongs to: its creator, if the account is their own (K4).
async fn person_of(
    store: &Store,
    tenant: &Tenant,
    account: AccountId,
    origin: &KeyOrigin,
    caller: &Caller,
) -> ApiResult<Option<String>> {
    let name = store.account(account).await?.map(|account| account.name).filter(|name| is_person(name));
    if name.is_some() && origin.manages_users {
        return Err(ApiError::invalid(
            "a key that manages users cannot be in a person's account, because its users would be too",
        ));
    }
    let Some(id) = name.filter(|name| Some(name.as_str()) == caller.person() && origin.creator.is_some()) else {
        return Ok(None);
    };
    // Only a recorded sign-on lets a later one find this tenant.
    match super::people::read(store, &records::PersonRecord::name(Some(tenant.id), &id)).await? {
        Some(person) if person.last_sign_on.is_some() => Ok(Some(id)),
        _ => Err(ApiError::new(FailureCode::Forbidden, "the store was upgraded during your session; sign out and in again")),
    }
}

pub(super) fn checked_description(description: Option<String>) -> ApiResult<String> {
    let description = description.unwrap_or_default();
    check_line("a key's description", &description, DESCRIPTION_LENGTH_MAX)?;
    Ok(description)
}

/// Resolves the grants of a new key or role. Also returns the owner of the first bucket.
pub(super) async fn stored_grants(
    store: &Store,
    tenant: &Tenant,
    grants: &[Grant],
    names: &mut Names,
) -> ApiResult<(Vec<records::Grant>, Option<AccountId>)> {
    if grants.is_empty() || grants.len() > GRANTS_MAX {
        return Err(ApiError::invalid(format!("a key must have 1 to {GRANTS_MAX} grants, got {}", grants.len())));
    }
    let mut owner = None;
    let mut permissions = Vec::new();
    let mut scopes = BTreeSet::new();
    for grant in grants {
        let scope = match (grant.scope, &grant.bucket) {
            (Scope::Bucket, Some(name)) => {
                let bucket = find_bucket(store, tenant, name).await?;
                // The person who once created the bucket must not get another's key.
                owner = owner.or(Some(bucket.owner).filter(|_| !is_person(&bucket.owner_name)));
                names.buckets.insert(bucket.id, Some(name.clone()));
                records::GrantScope::Bucket(bucket.id)
            }
            (Scope::Bucket, None) => return Err(ApiError::invalid("a grant with the scope `bucket` must name a bucket")),
            (_, Some(_)) => return Err(ApiError::invalid("only a grant with the scope `bucket` can name a bucket")),
            (Scope::Tenant, None) => records::GrantScope::Tenant,
            (Scope::Store, None) => store_scope(grant, tenant.id)?,
        };
        if !scopes.insert((grant.scope as u8, &grant.bucket)) {
            return Err(ApiError::invalid("two grants apply to the same bucket or scope"));
        }
        permissions.push(records::Grant { scope, access: stored_access(grant.access) });
    }
    Ok((permissions, owner))
}

/// Returns the account of a new key or role, and creates the default account if that is the one.
pub(super) async fn owning_account(
    store: &Store,
    tenant: &Tenant,
    given: Option<String>,
    bucket_owner: Option<AccountId>,
) -> ApiResult<AccountId> {
    Ok(match (given, bucket_owner) {
        (Some(account), _) if account != DEFAULT_ACCOUNT => find_account(store, tenant, &account).await?.id,
        (None, Some(owner)) => owner,
        _ => default_account(store, tenant).await?.id,
    })
}

pub(super) fn stored_scope(scope: KeyScope) -> ApiResult<KeyScopeRecord> {
    let KeyScope { prefix, no_delete, allow_delete, policy } = scope;
    prefix.iter().chain(&allow_delete).try_for_each(|prefix| check_prefix(prefix))?;
    if let Some(deletable) = &allow_delete {
        if !no_delete {
            return Err(ApiError::invalid("allowDelete is an exception to noDelete, so it needs noDelete"));
        }
        let prefix = prefix.as_deref().unwrap_or_default();
        if !deletable.starts_with(prefix) || deletable == prefix {
            let example = format!("{prefix}locks/");
            return Err(ApiError::invalid(format!(
                "the prefix that allows deletes must be inside the key's prefix, like {example:?}"
            )));
        }
    }
    let policy = policy.map(|text| cairn_policy::exported_policy(&text).into_owned());
    let record = KeyScopeRecord { prefix, no_delete, deletable_prefix: allow_delete, policy };
    key_scope(&record).map_err(|why| ApiError::invalid(format!("the policy cannot be used: {why}")))?;
    Ok(record)
}

/// Rejects the common ways to write a prefix that would match nothing.
fn check_prefix(prefix: &str) -> ApiResult<()> {
    if !(1..=PREFIX_BYTES_MAX).contains(&prefix.len()) || prefix.chars().any(char::is_control) {
        return Err(ApiError::invalid(format!("a prefix must have 1 to {PREFIX_BYTES_MAX} bytes and no control characters")));
    }
    if prefix.starts_with("s3://") || prefix.starts_with("arn:aws:s3:") {
        return Err(ApiError::invalid("a prefix has no bucket: write s3://BUCKET/img/ as img/"));
    }
    if prefix.starts_with('/') || prefix.ends_with('*') {
        return Err(ApiError::invalid(format!(
            "a prefix is the literal start of object keys, such as \"photos/\", with no leading / and no wildcard; got {prefix:?}"
        )));
    }
    Ok(())
}

/// Reads both clocks.
pub(super) async fn now(database: &Database) -> ApiResult<Now> {
    let catalog = database.catalog.time().await.map_err(AdministrationError::from)?;
    Ok(Now { catalog, wall: super::directory::wall_time() })
}

fn deadline(now: Now, text: &str) -> ApiResult<Now> {
    let lifetime = cairn_config::value::lifetime(text, Duration::from_millis(now.wall.0));
    Ok(now.deadline(lifetime.map_err(|error| ApiError::invalid(format!("invalid expiry {text:?}: {error}")))?))
}

fn store_scope(grant: &Grant, tenant: TenantId) -> ApiResult<records::GrantScope> {
    if grant.access != Access::Administer || tenant != TenantId::DEFAULT {
        return Err(ApiError::invalid("a root key must be in the default tenant and have `administer` access"));
    }
    Ok(records::GrantScope::Store)
}

pub(super) fn stored_access(access: Access) -> records::Access {
    match access {
        Access::Read => records::Access::Read,
        Access::Write => records::Access::Write,
        Access::Administer => records::Access::Administer,
    }
}

pub(super) fn shown_access(access: records::Access) -> Access {
    match access {
        records::Access::Read => Access::Read,
        records::Access::Write => Access::Write,
        records::Access::Administer => Access::Administer,
    }
}

fn existing(given: &api::Credentials) -> ApiResult<Credentials> {
    // Pasted values often have white space around them.
    let (access_key_id, secret) = (given.access_key_id.trim(), given.secret_access_key.0.trim());
    if secret.chars().any(|character| character.is_control() || character.is_whitespace()) {
        return Err(ApiError::invalid("a secret access key must not contain white space or control characters"));
    }
    if access_key_id.contains(['/', ',']) {
        // These are separators in a SigV4 `Authorization` header.
        return Err(ApiError::invalid("an access key ID must not contain '/' or ',', because it could not sign requests"));
    }
    Ok(Credentials::existing(access_key_id, secret)?)
}

async fn refuse_taken(store: &Store, credentials: &Credentials) -> ApiResult<()> {
    match store.access_key_info(&credentials.access_key_id).await? {
        None => Ok(()),
        Some(_) => Err(ApiError::new(
            FailureCode::Exists,
            format!("the key {} already exists; to replace it, revoke it first. Nothing was changed.", credentials.access_key_id),
        )),
    }
}

fn no_such_key(access_key_id: &str) -> ApiError {
    ApiError::not_found(format!("there is no key {access_key_id:?}; see `cairn admin key list`"))
}

pub(super) fn is_root(key: &AccessKeyInfo) -> bool {
    key.grants.iter().any(|grant| grant.scope == records::GrantScope::Store)
}

/// Finds a key that is not a role. Another owner's key gets the same error as a missing one.
async fn find(store: &Store, access_key_id: &str, owner: &KeyOwner, caller: &Caller) -> ApiResult<AccessKeyInfo> {
    let selection = Selection::new(store, owner.tenant.as_deref(), owner.account.as_deref(), None, None).await?;
    let is_owned =
        |key: &AccessKeyInfo| selection.contains(key) && selection.account.is_none_or(|account| account == key.account);
    // A root key belongs to the store, and not to its tenant.
    let is_hidden = |key: &AccessKeyInfo| key.details.role.is_some() || (selection.tenant.is_some() && is_root(key));
    let found = store.access_key_info(access_key_id).await?;
    found.filter(|key| is_owned(key) && !is_hidden(key) && is_visible(key, caller)).ok_or_else(|| no_such_key(access_key_id))
}

async fn update(database: &Database, access_key_id: &str, change: AccessKeyChange) -> ApiResult<Key> {
    match database.store.update_access_key(access_key_id, change).await {
        Err(AdministrationError::NotFound(_)) => Err(no_such_key(access_key_id)),
        outcome => Names::default().key(database, outcome?).await,
    }
}

async fn narrow(database: &Database, found: AccessKeyInfo, request: NarrowKey) -> ApiResult<Key> {
    let access_key_id = found.access_key_id.as_str();
    if let Some(user) = &found.user {
        return Err(ApiError::invalid(format!("this key has the permissions of the user {user}; change its policies instead")));
    }
    if found.details.own_buckets || found.details.origin.manages_users || is_root(&found) {
        let kinds = "a root key, a key that manages users or a key with its own buckets";
        return Err(ApiError::invalid(format!("{kinds} cannot be narrowed; create a new key instead")));
    }
    let tenant = database.store.tenant(found.tenant).await?.ok_or_else(|| no_such_key(access_key_id))?;
    let (grants, _) = stored_grants(&database.store, &tenant, &request.grants, &mut Names::default()).await?;
    let covers = |old: &records::Grant, new: &records::Grant| {
        let is_inside =
            (old.scope == records::GrantScope::Tenant && new.scope != records::GrantScope::Store) || old.scope == new.scope;
        is_inside && old.access >= new.access
    };
    if !grants.iter().all(|new| found.grants.iter().any(|old| covers(old, new))) {
        return Err(ApiError::invalid("a key cannot gain access; create a new key for that. Nothing was changed."));
    }
    update(database, access_key_id, AccessKeyChange { grants: Some(grants), ..AccessKeyChange::default() }).await
}

/// An earlier expiry stays in effect.
async fn expire(database: &Database, found: AccessKeyInfo, request: ExpireKey) -> ApiResult<Key> {
    if request.seconds > EXPIRY_SECONDS_MAX {
        return Err(ApiError::invalid(format!("seconds must be at most {EXPIRY_SECONDS_MAX} (one year)")));
    }
    let now = now(database).await?;
    let lifetime = Duration::from_secs(request.seconds);
    let ends = now.deadline(found.expires.map_or(lifetime, |before| before.since(now.catalog).min(lifetime)));
    let catalog = found.expires.map_or(ends.catalog, |before| before.min(ends.catalog));
    let wall = found.details.expires_wall.map_or(ends.wall, |before| before.min(ends.wall));
    // Until an upgrade is finalized, a key expires by catalog time alone (U1).
    let has_wall = database.store.format_status().await?.format >= KeyDetails::KIND.since;
    let change = AccessKeyChange {
        expires: Some(Some(catalog)),
        expires_wall: has_wall.then_some(Some(wall)),
        ..AccessKeyChange::default()
    };
    update(database, &found.access_key_id, change).await
}

pub async fn revoke(database: &Database, access_key_id: &str, owner: &KeyOwner, caller: &Caller) -> ApiResult<Empty> {
    // Without a restriction, a role can be revoked by its ID too.
    if owner.tenant.is_some() || owner.account.is_some() {
        find(&database.store, access_key_id, owner, caller).await?;
    }
    match database.store.revoke_access_key(access_key_id).await {
        Err(AdministrationError::NotFound(_)) => Err(no_such_key(access_key_id)),
        outcome => Ok(outcome.map(|()| Empty {})?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scope_that_cannot_work_is_rejected() {
        let check = |prefix: Option<&str>, no_delete, allow_delete: Option<&str>| {
            let (prefix, allow_delete) = (prefix.map(str::to_owned), allow_delete.map(str::to_owned));
            stored_scope(KeyScope { prefix, no_delete, allow_delete, policy: None }).is_ok()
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
        let error = stored_scope(KeyScope { policy: Some("{".to_owned()), ..KeyScope::default() }).unwrap_err();
        assert!(error.message.starts_with("the policy cannot be used: "), "{error}");
    }
}
