//! Tenants and accounts.

use std::collections::BTreeMap;

use cairn_store::Store;
use cairn_store::administration as administered;
use cairn_store::api::{ListBuckets, Page};
use cairn_types::records::{EntityKind, OfStore, Registered};
use cairn_types::{AccountId, AccountNumber, StoreFormat, TenantId};

use crate::Database;
use crate::error::{ApiError, ApiResult};
use crate::router::Routes;
use cairn_admin_api::{
    Account, AdoptTenant, DEFAULT_ACCOUNT, Empty, FailureCode, LIST_LIMIT_MAX, List, NewAccount, NewTenant, Tenant, TenantFilter,
    TenantQuota, endpoints,
};

const ACCOUNT_NAME_LENGTH_MAX: usize = 128;

/// Caches tenant names by ID for the duration of a request.
#[derive(Default)]
pub struct TenantNames(BTreeMap<TenantId, String>);

impl TenantNames {
    /// Starts with one known tenant.
    pub fn of(tenant: &administered::Tenant) -> Self {
        Self(BTreeMap::from([(tenant.id, tenant.name.to_string())]))
    }

    /// Starts with all tenants.
    pub async fn all(store: &Store) -> ApiResult<Self> {
        let mut names = BTreeMap::new();
        loop {
            let page = store.list_tenants(names.keys().next_back().copied(), LIST_LIMIT_MAX).await?;
            names.extend(page.entries.into_iter().map(|tenant| (tenant.id, tenant.name.to_string())));
            if !page.is_truncated {
                return Ok(Self(names));
            }
        }
    }

    /// Stands for the name of a tenant that was deleted or could not be read.
    pub fn unknown(id: TenantId) -> String {
        format!("#{}", id.0)
    }

    /// Returns a name that has been read, or else `#ID`.
    pub fn known(&self, id: TenantId) -> String {
        self.0.get(&id).cloned().unwrap_or_else(|| Self::unknown(id))
    }

    /// Returns a tenant's name, or `#ID` if the tenant was deleted.
    pub async fn name(&mut self, store: &Store, id: TenantId) -> ApiResult<String> {
        if let Some(name) = self.0.get(&id) {
            return Ok(name.clone());
        }
        let name = store.tenant(id).await?.map_or_else(|| Self::unknown(id), |tenant| tenant.name.to_string());
        self.0.insert(id, name.clone());
        Ok(name)
    }
}

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(async |context, endpoints::ListTenants(query)| list_tenants(&context.database()?.store, &query).await)
        .on(async |context, endpoints::GetTenant(name)| get_tenant(&context.database()?.store, &name).await)
        .on(async |context, endpoints::CreateTenant(body)| create_tenant(&context.database()?.store, body).await)
        .on(async |context, endpoints::AdoptTenant(name, body)| adopt_tenant(&context.database()?.store, &name, body).await)
        .on(async |context, endpoints::SetTenantQuota(name, body)| limit_tenant(&context.database()?.store, &name, body).await)
        .on(async |context, endpoints::DeleteTenant(name)| delete_tenant(&context.admin, &name).await)
        .on(async |context, endpoints::ListAccounts(query)| {
            let TenantFilter { tenant, after, limit } = query;
            list_accounts(&context.database()?.store, tenant.as_deref(), after.as_deref(), limit.0).await
        })
        .on(async |context, endpoints::CreateAccount(body)| create_account(&context.database()?.store, body).await)
        .on(async |context, endpoints::DeleteAccount(id)| delete_account(&context.database()?.store, &id).await)
}

/// The gateway's wall clock.
pub fn wall_time() -> cairn_types::WallTime {
    cairn_types::WallTime(cairn_disk::Environment::real().clock.wall().as_millis() as u64)
}

/// Whether the store has users, people and the creators of keys (U1).
pub async fn has_format_4(store: &Store) -> ApiResult<bool> {
    Ok(store.format_status().await?.format >= StoreFormat::V4)
}

/// Formats milliseconds since the Unix epoch as ISO 8601.
pub fn iso8601(milliseconds: u64) -> String {
    cairn_s3::text::date::iso8601_string(milliseconds)
}

/// Checks that a text fits on one line of a table or log.
pub fn check_line(what: &str, text: &str, length_max: usize) -> ApiResult<()> {
    if text.chars().any(char::is_control) || text.chars().count() > length_max {
        return Err(ApiError::invalid(format!("{what} must be one line of at most {length_max} characters")));
    }
    Ok(())
}

/// Converts a page of the store to a page of the API.
pub fn list<T, U>(page: Page<T>, position: impl Fn(&T) -> String, view: impl FnMut(T) -> U) -> List<U> {
    let next = if page.is_truncated { page.entries.last().map(position) } else { None };
    List { items: page.entries.into_iter().map(view).collect(), next }
}

/// All settings of one kind whose names have this prefix. It reads the catalog, not the cache.
pub(crate) async fn all_settings<T: Registered<OfStore>>(store: &Store, prefix: &str) -> ApiResult<Vec<(String, T)>> {
    let mut all = Vec::<(String, T)>::new();
    loop {
        let page = store.list_settings(prefix, all.last().map(|(name, _)| name.clone()), LIST_LIMIT_MAX).await?;
        all.extend(page.entries);
        if !page.is_truncated {
            return Ok(all);
        }
    }
}

// -- tenants --------------------------------------------------------------------------------------------------------------------

/// Finds a tenant by name. `None` means the default tenant.
pub async fn find_tenant(store: &Store, name: Option<&str>) -> ApiResult<administered::Tenant> {
    let found = match name {
        None => store.tenant(TenantId::DEFAULT).await?,
        Some(name) => store.tenant_by_name(name).await?,
    };
    found.ok_or_else(|| match name {
        None => ApiError::unavailable("the store has no default tenant yet"),
        Some(name) => ApiError::not_found(format!("there is no tenant {name:?}; see `cairn admin tenant list`")),
    })
}

/// Finds the tenant of a filter. `None` selects all tenants.
pub async fn selected_tenant(store: &Store, name: Option<&str>) -> ApiResult<Option<administered::Tenant>> {
    if name.is_some() { find_tenant(store, name).await.map(Some) } else { Ok(None) }
}

fn tenant(found: administered::Tenant) -> Tenant {
    Tenant { name: found.name.to_string(), uid: found.uid, created: iso8601(found.created_ms), buckets_max: found.buckets_max }
}

pub async fn list_tenants(store: &Store, filter: &TenantFilter) -> ApiResult<List<Tenant>> {
    if let Some(only) = selected_tenant(store, filter.tenant.as_deref()).await? {
        return Ok(List { items: vec![tenant(only)], next: None });
    }
    let invalid = |_| ApiError::invalid("`after` must be the `next` value of a page of tenants");
    let after = filter.after.as_deref().map(|text| text.parse().map(TenantId).map_err(invalid)).transpose()?;
    let page = store.list_tenants(after, filter.limit.0).await?;
    Ok(list(page, |last| last.id.0.to_string(), tenant))
}

pub async fn get_tenant(store: &Store, name: &str) -> ApiResult<Tenant> {
    find_tenant(store, Some(name)).await.map(tenant)
}

pub async fn create_tenant(store: &Store, request: NewTenant) -> ApiResult<Tenant> {
    let name =
        request.name.parse().map_err(|error: cairn_types::records::InvalidTenantName| ApiError::invalid(error.to_string()))?;
    check_line("a tenant's uid", request.uid.as_deref().unwrap_or_default(), 256)?;
    match store.create_tenant(name, request.uid).await {
        Err(administered::AdministrationError::Exists(_)) => {
            Err(ApiError::new(FailureCode::Exists, format!("the tenant {:?} already exists", request.name)))
        }
        outcome => Ok(tenant(outcome?)),
    }
}

pub async fn limit_tenant(store: &Store, name: &str, request: TenantQuota) -> ApiResult<Tenant> {
    let found = find_tenant(store, Some(name)).await?;
    Ok(tenant(store.limit_tenant(found.id, request.buckets).await?))
}

pub async fn adopt_tenant(store: &Store, name: &str, request: AdoptTenant) -> ApiResult<Tenant> {
    check_line("a tenant's uid", &request.uid, 256)?;
    let found = find_tenant(store, Some(name)).await?;
    if found.id == TenantId::DEFAULT || request.uid.is_empty() {
        return Err(ApiError::invalid("the default tenant cannot be adopted, and the UID must not be empty"));
    }
    // With two tenants for one UID, bucket lookups would be ambiguous. A namespace has one tenant per operator, and the
    // operator's cluster name is the suffix of the tenant's name.
    let operator = |tenant: &administered::Tenant| tenant.name.as_str().split_once('.').map(|(_, operator)| operator.to_owned());
    let mut after = None;
    loop {
        let page = store.list_tenants(after, LIST_LIMIT_MAX).await?;
        if let Some(other) = page
            .entries
            .iter()
            .find(|other| other.uid.as_ref() == Some(&request.uid) && other.id != found.id && operator(other) == operator(&found))
        {
            let message = format!(
                "the UID {:?} already owns the tenant {}. Nothing was changed. If that tenant is unused, delete its buckets, its \
                 accounts and the tenant first.",
                request.uid, other.name
            );
            return Err(ApiError::new(FailureCode::InUse, message));
        }
        after = page.entries.last().map(|last| last.id);
        if !page.is_truncated {
            break;
        }
    }
    Ok(tenant(store.adopt_tenant(found.id, Some(request.uid)).await?))
}

/// Its accounts go with it, because keys and buckets create them without the caller's notice.
pub async fn delete_tenant(admin: &crate::Admin, name: &str) -> ApiResult<Empty> {
    remove_tenant(admin, &find_tenant(&admin.database()?.store, Some(name)).await?).await
}

pub(crate) async fn remove_tenant(admin: &crate::Admin, found: &administered::Tenant) -> ApiResult<Empty> {
    let (database, name) = (admin.database()?, found.name.as_str());
    let store = &database.store;
    if found.id == TenantId::DEFAULT {
        return Err(ApiError::new(FailureCode::InUse, "the default tenant cannot be deleted"));
    }
    let in_use = |what: &str| ApiError::new(FailureCode::InUse, format!("the tenant {name:?} {what}"));
    let accounts = accounts_where(store, |account| account.tenant == found.id).await?;
    if let Some(possession) = first_possession(database, found.id, &accounts).await? {
        return Err(in_use(&format!("still has {possession}. Nothing was changed.")));
    }
    // Afterwards, a crash would leave tokens for the next tenant of this name.
    crate::standing::retire_tokens(admin, found).await?;
    let deletion = async {
        for account in &accounts {
            store.delete_account(account.id).await?;
        }
        store.delete_tenant(found.id).await
    };
    match deletion.await {
        Err(administered::AdministrationError::InUse(_)) => {
            Err(in_use("has a bucket that is being purged, or has just got a bucket or a key; try again later"))
        }
        Err(error) => Err(error.into()),
        Ok(()) => super::people::forget_tenant(store, found.id).await.map(|()| Empty {}),
    }
}

/// Describes something that keeps a tenant from being deleted, with the next step.
async fn first_possession(
    database: &Database,
    tenant: TenantId,
    accounts: &[administered::Account],
) -> ApiResult<Option<String>> {
    let request = ListBuckets { tenant, prefix: String::new(), after: None, limit: 1, with_owners: false };
    if let Some(bucket) = database.objects.list_buckets(request).await?.entries.first() {
        return Ok(Some(format!("the bucket {}; delete its buckets first", bucket.name)));
    }
    for account in accounts {
        if let Some(key) = database.store.list_access_keys(Some(account.id).into(), None, 1).await?.entries.first() {
            return Ok(Some(match &key.details.role {
                Some(role) => format!("the role {}; delete its roles first, with `cairn admin role delete`", role.name),
                None => format!("the key {}; revoke its keys first", key.access_key_id),
            }));
        }
    }
    for kind in EntityKind::ALL.into_iter().rev() {
        if let Some(entity) = database.store.entities_of(tenant).list(kind, None, None, 1).await?.entries.first() {
            return Ok(Some(format!("the {kind} {}; delete it first, with `cairn admin {kind} delete`", entity.record.name)));
        }
    }
    let trashed = super::trash::of_tenant(&database.store, tenant).await?;
    Ok(trashed
        .first()
        .map(|bucket| format!("the bucket {} in the trash; wait until it is purged, or restore and delete it", bucket.name)))
}

// -- accounts -------------------------------------------------------------------------------------------------------------------

fn account(found: administered::Account, tenant: String) -> Account {
    Account {
        id: found.id.to_string(),
        number: found.id.number().to_string(),
        name: found.name,
        tenant,
        created: iso8601(found.created_ms),
    }
}

pub async fn list_accounts(store: &Store, tenant: Option<&str>, after: Option<&str>, limit: u32) -> ApiResult<List<Account>> {
    let invalid = || ApiError::invalid("`after` must be the `next` value of a page of accounts");
    let after = after.map(|text| AccountId::parse(text).ok_or_else(invalid)).transpose()?;
    let only = selected_tenant(store, tenant).await?.map(|tenant| tenant.id);
    let page = store.list_accounts(after, limit).await?;
    let next = if page.is_truncated { page.entries.last().map(|last| last.id.to_string()) } else { None };
    let mut names = TenantNames::default();
    let mut items = Vec::new();
    for found in page.entries.into_iter().filter(|found| only.is_none_or(|only| only == found.tenant)) {
        let tenant = names.name(store, found.tenant).await?;
        items.push(account(found, tenant));
    }
    Ok(List { items, next })
}

/// Returns a tenant's accounts with this name. There can be several, because only [`create_account`] checks for duplicates, not
/// the catalog.
async fn accounts_by_name(store: &Store, tenant: TenantId, name: &str) -> ApiResult<Vec<administered::Account>> {
    accounts_where(store, |account| account.tenant == tenant && account.name == name).await
}

pub(super) async fn accounts_where(
    store: &Store,
    is_wanted: impl Fn(&administered::Account) -> bool,
) -> ApiResult<Vec<administered::Account>> {
    let mut found = Vec::new();
    let mut after = None;
    loop {
        let page = store.list_accounts(after, LIST_LIMIT_MAX).await?;
        after = page.entries.last().map(|last| last.id);
        found.extend(page.entries.into_iter().filter(&is_wanted));
        if !page.is_truncated {
            return Ok(found);
        }
    }
}

/// Finds a tenant's account by canonical ID, number or name.
pub async fn find_account(store: &Store, tenant: &administered::Tenant, text: &str) -> ApiResult<administered::Account> {
    let missing =
        || ApiError::not_found(format!("the tenant {} has no account {text:?}; see `cairn admin account list`", tenant.name));
    if let Some(id) = AccountId::parse(text) {
        return store.account(id).await?.filter(|found| found.tenant == tenant.id).ok_or_else(missing);
    }
    if let Some(number) = AccountNumber::parse(text)
        && let Some(found) = store.account_by_number(number).await?.filter(|found| found.tenant == tenant.id)
    {
        return Ok(found);
    }
    if text == DEFAULT_ACCOUNT
        && let Some(found) = existing_default_account(store, tenant).await?
    {
        return Ok(found);
    }
    let mut matching = accounts_by_name(store, tenant.id, text).await?;
    if matching.len() > 1 {
        return Err(ApiError::invalid(format!("{} accounts are named {text:?}; use the ID of one", matching.len())));
    }
    matching.pop().ok_or_else(missing)
}

/// Returns the tenant's default account, and creates it if needed. Concurrent calls on different gateways return the same
/// account.
pub async fn default_account(store: &Store, tenant: &administered::Tenant) -> ApiResult<administered::Account> {
    match existing_default_account(store, tenant).await? {
        Some(found) => Ok(found),
        None => Ok(store.ensure_own_account(tenant, DEFAULT_ACCOUNT).await?),
    }
}

async fn existing_default_account(store: &Store, tenant: &administered::Tenant) -> ApiResult<Option<administered::Account>> {
    match store.own_account(tenant, DEFAULT_ACCOUNT).await? {
        Some(found) => Ok(Some(found)),
        // An administrator may have created an account with that name first.
        None => Ok(accounts_by_name(store, tenant.id, DEFAULT_ACCOUNT).await?.into_iter().next()),
    }
}

pub async fn create_account(store: &Store, request: NewAccount) -> ApiResult<Account> {
    check_line("an account's name", &request.name, ACCOUNT_NAME_LENGTH_MAX)?;
    if request.name.is_empty() || AccountId::parse(&request.name).is_some() {
        return Err(ApiError::invalid("an account's name must not be empty or have the form of an account ID"));
    }
    let tenant = find_tenant(store, request.tenant.as_deref()).await?;
    if !accounts_by_name(store, tenant.id, &request.name).await?.is_empty() {
        let message = format!("the tenant {} already has an account {:?}", tenant.name, request.name);
        return Err(ApiError::new(FailureCode::Exists, message));
    }
    let made = store.create_account(tenant.id, &request.name).await?;
    Ok(account(made, tenant.name.to_string()))
}

/// It also takes the account's number.
pub async fn delete_account(store: &Store, id: &str) -> ApiResult<Empty> {
    let parsed = match (AccountId::parse(id), AccountNumber::parse(id)) {
        (Some(id), _) => id,
        (_, Some(number)) => {
            store.account_by_number(number).await?.ok_or(administered::AdministrationError::NotFound("account"))?.id
        }
        _ => return Err(ApiError::invalid("an account ID must be 64 hexadecimal digits, or the account's number of 12 digits")),
    };
    match store.delete_account(parsed).await {
        Err(administered::AdministrationError::InUse(_)) => Err(ApiError::new(
            FailureCode::InUse,
            "the account has keys, buckets or users; delete those first. Nothing was changed.",
        )),
        outcome => Ok(outcome.map(|()| Empty {})?),
    }
}
