//! Finds, creates and deletes accounts.

use cairn_types::records::EntityKind;
use cairn_types::{AccountId, AccountNumber, TenantId};

use super::{Directory, check_line, find_tenant, selected_tenant};
use crate::administration::{Account, AdministrationError, AdministrationResult, Tenant};
use crate::api::Author;
use crate::entities::Refusal;
use crate::store::Store;

/// The name of the account that owns what is created without one.
pub(super) const DEFAULT_ACCOUNT: &str = "root";
const NAME_LENGTH_MAX: usize = 128;

/// Returns a tenant's accounts with this name. There can be several, because only [`Directory::create_account`] checks for
/// duplicates, not the catalog.
async fn accounts_by_name(store: &Store, tenant: TenantId, name: &str) -> AdministrationResult<Vec<Account>> {
    Ok(store.accounts_where(Some(tenant), |account| account.name == name).await?)
}

/// Finds a tenant's account by canonical ID, number or name.
pub async fn find_account(store: &Store, tenant: &Tenant, text: &str) -> AdministrationResult<Account> {
    let missing = || {
        Refusal::Missing.because(format!("the tenant {} has no account {text:?}; see `cairn admin account list`", tenant.name))
    };
    if let Some(id) = AccountId::parse(text) {
        return store.account(id).await?.filter(|found| found.tenant == tenant.id).ok_or_else(missing);
    }
    if let Some(number) = AccountNumber::parse(text)
        && let Some(found) = store.accounts_where(Some(tenant.id), |account| account.id.number() == number).await?.pop()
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
        return Err(Refusal::Invalid.because(format!("{} accounts are named {text:?}; use the ID of one", matching.len())));
    }
    matching.pop().ok_or_else(missing)
}

/// Returns the tenant's default account, and creates it if needed. Concurrent calls on different gateways return the same
/// account.
pub async fn default_account(store: &Store, tenant: &Tenant) -> AdministrationResult<Account> {
    match existing_default_account(store, tenant).await? {
        Some(found) => Ok(found),
        None => Ok(store.ensure_own_account(tenant, DEFAULT_ACCOUNT).await?),
    }
}

async fn existing_default_account(store: &Store, tenant: &Tenant) -> AdministrationResult<Option<Account>> {
    match store.own_account(tenant, DEFAULT_ACCOUNT).await? {
        Some(found) => Ok(Some(found)),
        // An administrator may have created an account with that name first.
        None => Ok(accounts_by_name(store, tenant.id, DEFAULT_ACCOUNT).await?.into_iter().next()),
    }
}

/// Converts a canonical ID or an account's number to the ID. A number does not name its tenant, so it needs a scan.
async fn resolve_id(store: &Store, text: &str) -> AdministrationResult<AccountId> {
    if let Some(id) = AccountId::parse(text) {
        return Ok(id);
    }
    let Some(number) = AccountNumber::parse(text) else {
        return Err(Refusal::Invalid.because("an account ID must be 64 hexadecimal digits, or the account's number of 12 digits"));
    };
    let matching = store.accounts_where(None, |account| account.id.number() == number).await?;
    match matching.as_slice() {
        [] => Err(AdministrationError::missing("account")),
        [found] => Ok(found.id),
        _ => Err(Refusal::Invalid.because(format!("several accounts have the number {text}; use the ID of one"))),
    }
}

impl Directory {
    /// Returns a page of one tenant's accounts or of all, and where the next page starts.
    pub async fn list_accounts(
        &self,
        tenant: Option<&str>,
        after: Option<AccountId>,
        limit: u32,
    ) -> AdministrationResult<(Vec<Account>, Option<AccountId>)> {
        let only = selected_tenant(&self.store, tenant).await?.map(|tenant| tenant.id);
        let page = self.store.list_accounts(only, after, limit).await?;
        let next = page.next_after().map(|last| last.id);
        Ok((page.entries, next))
    }

    /// Creates an account, and returns it with its tenant.
    pub async fn create_account(
        &self,
        author: &Author,
        tenant: Option<&str>,
        name: &str,
    ) -> AdministrationResult<(Account, Tenant)> {
        check_line("an account's name", name, NAME_LENGTH_MAX)?;
        if name.is_empty() || AccountId::parse(name).is_some() {
            return Err(Refusal::Invalid.because("an account's name must not be empty or have the form of an account ID"));
        }
        let tenant = find_tenant(&self.store, tenant).await?;
        if !accounts_by_name(&self.store, tenant.id, name).await?.is_empty() {
            return Err(Refusal::Exists.because(format!("the tenant {} already has an account {name:?}", tenant.name)));
        }
        Ok((self.store.create_account(author, tenant.id, name).await?, tenant))
    }

    /// Deletes the account with this canonical ID or number.
    pub async fn delete_account(&self, author: &Author, id: &str) -> AdministrationResult<()> {
        let parsed = resolve_id(&self.store, id).await?;
        // The first database does not know the owners of the buckets in the other databases' trash.
        let mut outcome = if self.databases.additional().is_empty() {
            self.store.delete_account(author, parsed).await
        } else {
            Err(AdministrationError::in_use("account"))
        };
        if matches!(outcome, Err(AdministrationError::Refused(Refusal::InUse, _))) {
            outcome = self.delete_with_emptied_buckets(author, parsed).await;
        }
        match outcome {
            Err(AdministrationError::Refused(Refusal::InUse, _)) => {
                Err(Refusal::InUse.because("the account has keys, buckets or users; delete those first. Nothing was changed."))
            }
            outcome => outcome,
        }
    }

    /// Deletes an account together with its buckets in the trash that have only kept versions.
    async fn delete_with_emptied_buckets(&self, author: &Author, id: AccountId) -> AdministrationResult<()> {
        if let Some(account) = self.store.account(id).await? {
            let (mut emptied, others) = self.split_trash(account.tenant).await?;
            emptied.retain(|bucket| bucket.owner == id);
            if others.iter().any(|bucket| bucket.owner == id) || (!emptied.is_empty() && self.is_in_use(&account).await?) {
                return Err(AdministrationError::in_use("account"));
            }
            self.purge_emptied(author, &emptied).await?;
        }
        self.store.delete_account(author, id).await
    }

    /// Whether the account has a key, a user, a group, a policy, or a bucket outside the trash.
    async fn is_in_use(&self, account: &Account) -> AdministrationResult<bool> {
        let id = account.id;
        for kind in EntityKind::ALL {
            if self.store.entities_of(account.tenant).all(kind, None).await?.iter().any(|entity| entity.record.account == id) {
                return Ok(true);
            }
        }
        let has_key = !self.store.list_access_keys(Some(id).into(), None, 1).await?.entries.is_empty();
        Ok(has_key || self.buckets(account.tenant).await?.iter().any(|bucket| bucket.owner == id))
    }
}
