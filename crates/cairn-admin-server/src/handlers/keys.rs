//! Creates, imports, lists, expires and revokes access keys.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cairn_store::Store;
use cairn_store::administration::{AccessKeyChange, AccessKeyInfo, AdministrationError, Credentials, NewAccessKey, Tenant};
use cairn_store::api::StoreError;
use cairn_types::records;
use cairn_types::{BucketId, TenantId};

use super::buckets::find_bucket;
use super::directory::{TenantNames, check_line, default_account, find_account, find_tenant, iso8601};
use crate::Database;
use crate::error::{ApiError, ApiResult};
use crate::parameters::KeyFilter;
use cairn_admin_api::{
    self as api, Access, CreatedKey, DEFAULT_ACCOUNT, Empty, ExpireKey, FailureCode, Grant, Key, List, NewKey, Scope, Secret,
};

const GRANTS_MAX: usize = 100;
/// One year.
const EXPIRY_SECONDS_MAX: u64 = 31_536_000;
const DESCRIPTION_LENGTH_MAX: usize = 256;

/// Caches tenant and bucket names by ID for the duration of a request.
#[derive(Default)]
struct Names {
    tenants: TenantNames,
    buckets: BTreeMap<BucketId, Option<String>>,
}

impl Names {
    fn of_tenant(tenant: &Tenant) -> Self {
        Self { tenants: TenantNames::of(tenant), ..Self::default() }
    }

    async fn bucket(&mut self, open: &Database, id: BucketId) -> ApiResult<Option<String>> {
        if let Some(name) = self.buckets.get(&id) {
            return Ok(name.clone());
        }
        let found = open.catalog.bucket(id).await.map_err(AdministrationError::from)?;
        let name = found.map(|found| found.record.name.to_string());
        self.buckets.insert(id, name.clone());
        Ok(name)
    }

    async fn key(&mut self, open: &Database, found: AccessKeyInfo) -> ApiResult<Key> {
        let mut grants = Vec::new();
        for grant in &found.grants {
            let (scope, bucket) = match grant.scope {
                records::GrantScope::Store => (Scope::Store, None),
                records::GrantScope::Tenant => (Scope::Tenant, None),
                records::GrantScope::Bucket(id) => (Scope::Bucket, self.bucket(open, id).await?),
            };
            let access = match grant.access {
                records::Access::Read => Access::Read,
                records::Access::Write => Access::Write,
                records::Access::Administer => Access::Administer,
            };
            grants.push(Grant { scope, bucket, access });
        }
        Ok(Key {
            tenant: self.tenants.name(&open.store, found.tenant).await?,
            access_key_id: found.access_key_id,
            account: found.account_name,
            account_id: found.account.to_string(),
            grants,
            enabled: found.enabled,
            expires: found.expires.map(|expires| iso8601(expires.0)),
            description: found.description,
            created: iso8601(found.created_ms),
        })
    }
}

/// `GET /v1/keys`.
pub async fn list(open: &Database, filter: &KeyFilter) -> ApiResult<List<Key>> {
    let store = &open.store;
    let tenant = match filter {
        KeyFilter { tenant: None, account: None, bucket: None, .. } => None,
        KeyFilter { tenant, .. } => Some(find_tenant(store, tenant.as_deref()).await?),
    };
    let account = match (&tenant, &filter.account) {
        (Some(tenant), Some(account)) => Some(find_account(store, tenant, account).await?.id),
        _ => None,
    };
    let bucket = match (&tenant, &filter.bucket) {
        (Some(tenant), Some(bucket)) => Some(find_bucket(store, tenant, bucket).await?.id),
        _ => None,
    };
    let is_shown = |key: &AccessKeyInfo| {
        let opens = |id| key.grants.iter().any(|grant| grant.scope == records::GrantScope::Bucket(id));
        tenant.as_ref().is_none_or(|tenant| tenant.id == key.tenant)
            && bucket.is_none_or(opens)
            && filter.description.as_ref().is_none_or(|begins| key.description.starts_with(begins))
    };
    let page = store.list_access_keys(account, filter.after.clone(), filter.limit.0).await?;
    let next = if page.is_truncated { page.entries.last().map(|last| last.access_key_id.clone()) } else { None };
    let mut names = Names::default();
    let mut items = Vec::new();
    for found in page.entries.into_iter().filter(is_shown) {
        items.push(names.key(open, found).await?);
    }
    Ok(List { items, next })
}

/// `POST /v1/keys`.
pub async fn create(open: &Database, request: NewKey) -> ApiResult<CreatedKey> {
    let store = &open.store;
    let NewKey { grants, tenant, account, description, credentials } = request;
    let description = description.unwrap_or_default();
    check_line("a key's description", &description, DESCRIPTION_LENGTH_MAX)?;
    if grants.is_empty() || grants.len() > GRANTS_MAX {
        return Err(ApiError::invalid(format!("a key must have 1 to {GRANTS_MAX} grants, got {}", grants.len())));
    }
    let tenant = find_tenant(store, tenant.as_deref()).await?;
    let mut names = Names::of_tenant(&tenant);
    let mut owner = None;
    let mut permissions = Vec::new();
    let mut scopes = BTreeSet::new();
    for grant in &grants {
        let scope = match (grant.scope, &grant.bucket) {
            (Scope::Bucket, Some(name)) => {
                let bucket = find_bucket(store, &tenant, name).await?;
                owner = owner.or(Some(bucket.owner));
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
    // Validate before the default account is created, so that an invalid request changes nothing.
    let credentials = credentials.map(|given| existing(&given)).transpose()?;
    if let Some(credentials) = &credentials {
        refuse_taken(store, credentials).await?;
    }
    let account = match (account, owner) {
        (Some(account), _) if account != DEFAULT_ACCOUNT => find_account(store, &tenant, &account).await?.id,
        (None, Some(owner)) => owner,
        _ => default_account(store, &tenant).await?.id,
    };
    let is_new = credentials.is_none();
    // The key is generated here so that no read can fail after the commit and lose the only copy of the secret.
    let credentials = credentials.unwrap_or_else(|| Credentials::generate(&*open.random));
    let new = NewAccessKey { account, grants: permissions, expires: None, description };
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
    let key = names.key(open, made).await?;
    let secret_access_key = is_new.then(|| Secret(String::from_utf8_lossy(credentials.secret.expose()).into_owned()));
    Ok(CreatedKey { key, secret_access_key })
}

fn store_scope(grant: &Grant, tenant: TenantId) -> ApiResult<records::GrantScope> {
    if grant.access != Access::Administer || tenant != TenantId::DEFAULT {
        return Err(ApiError::invalid("a root key must be in the default tenant and have `administer` access"));
    }
    Ok(records::GrantScope::Store)
}

fn stored_access(access: Access) -> records::Access {
    match access {
        Access::Read => records::Access::Read,
        Access::Write => records::Access::Write,
        Access::Administer => records::Access::Administer,
    }
}

fn existing(given: &api::Credentials) -> ApiResult<Credentials> {
    let secret = &given.secret_access_key.0;
    if secret.chars().any(|character| character.is_control() || character.is_whitespace()) {
        return Err(ApiError::invalid("a secret access key must not contain white space or control characters"));
    }
    if given.access_key_id.contains(['/', ',']) {
        // These are separators in a SigV4 `Authorization` header.
        return Err(ApiError::invalid("an access key ID must not contain '/' or ',', because it could not sign requests"));
    }
    Ok(Credentials::existing(&given.access_key_id, secret)?)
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

/// `POST /v1/keys/{accessKeyId}/expiry`. An earlier expiry stays in effect.
pub async fn expire(open: &Database, access_key_id: &str, request: ExpireKey) -> ApiResult<Key> {
    if request.seconds > EXPIRY_SECONDS_MAX {
        return Err(ApiError::invalid(format!("seconds must be at most {EXPIRY_SECONDS_MAX} (one year)")));
    }
    let missing = || ApiError::not_found(format!("there is no key {access_key_id:?}; see `cairn admin key list`"));
    let found = open.store.access_key_info(access_key_id).await?.ok_or_else(missing)?;
    let now = open.catalog.time().await.map_err(AdministrationError::from)?;
    let ends = now.after(Duration::from_secs(request.seconds));
    let ends = found.expires.map_or(ends, |before| before.min(ends));
    let change = AccessKeyChange { expires: Some(Some(ends)), ..AccessKeyChange::default() };
    match open.store.update_access_key(access_key_id, change).await {
        Err(AdministrationError::NotFound(_)) => Err(missing()),
        outcome => Names::default().key(open, outcome?).await,
    }
}

/// `DELETE /v1/keys/{accessKeyId}`.
pub async fn revoke(open: &Database, access_key_id: &str) -> ApiResult<Empty> {
    match open.store.revoke_access_key(access_key_id).await {
        Err(AdministrationError::NotFound(_)) => {
            Err(ApiError::not_found(format!("there is no key {access_key_id:?}; see `cairn admin key list`")))
        }
        outcome => Ok(outcome.map(|()| Empty {})?),
    }
}
