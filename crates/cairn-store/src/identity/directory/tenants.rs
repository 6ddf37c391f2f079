//! Finds, creates, adopts and deletes tenants.

use std::collections::BTreeMap;

use cairn_catalog::{Pages, SearchTenants};
use cairn_types::TenantId;
use cairn_types::records::{EntityKind, RemoteGrant, RemoteRecord, TenantName};
use futures::future::BoxFuture;

use super::{Directory, PAGE, check_line};
use crate::administration::{Account, AdministrationError, AdministrationResult, Tenant};
use crate::api::{Author, ListBuckets, Page, StoreError};
use crate::batches::SCAN_PAGE;
use crate::entities::Refusal;
use crate::store::Store;

const UID_LENGTH_MAX: usize = 256;

/// Caches tenant names by ID for the duration of a request.
#[derive(Default)]
pub struct TenantNames(BTreeMap<TenantId, String>);

impl TenantNames {
    /// Starts with one known tenant.
    #[must_use]
    pub fn of(tenant: &Tenant) -> Self {
        Self(BTreeMap::from([(tenant.id, tenant.name.to_string())]))
    }

    /// Starts with all tenants.
    pub async fn all(store: &Store) -> AdministrationResult<Self> {
        let mut names = BTreeMap::new();
        let mut pages = Pages::new(|tenant: &Tenant| tenant.id, |after| store.list_tenants(after, SCAN_PAGE));
        while let Some(tenants) = pages.next_page().await? {
            names.extend(tenants.into_iter().map(|tenant| (tenant.id, tenant.name.to_string())));
        }
        Ok(Self(names))
    }

    /// Starts with the tenants of the items of a list.
    pub fn read(store: &Store, ids: impl IntoIterator<Item = TenantId>) -> BoxFuture<'_, AdministrationResult<Self>> {
        let ids: Vec<_> = ids.into_iter().collect();
        Box::pin(async move {
            let found = store.tenants_by_id(&ids).await?;
            Ok(Self(found.into_iter().map(|(id, tenant)| (id, tenant.record.name.to_string())).collect()))
        })
    }

    /// Returns a name that has been read.
    pub fn get(&self, id: TenantId) -> Option<&str> {
        self.0.get(&id).map(String::as_str)
    }

    /// Stands for the name of a tenant that was deleted or could not be read.
    pub fn unknown(id: TenantId) -> String {
        format!("#{}", id.0)
    }

    /// The inverse of [`Self::unknown`].
    pub fn parse_unknown(name: &str) -> Option<TenantId> {
        name.strip_prefix('#')?.parse().ok().map(TenantId)
    }

    /// Returns a name that has been read, or else `#ID`.
    pub fn known(&self, id: TenantId) -> String {
        self.0.get(&id).cloned().unwrap_or_else(|| Self::unknown(id))
    }

    /// Returns a tenant's name, or `#ID` if the tenant was deleted.
    pub async fn name(&mut self, store: &Store, id: TenantId) -> AdministrationResult<String> {
        if let Some(name) = self.0.get(&id) {
            return Ok(name.clone());
        }
        let name = store.tenant(id).await?.map_or_else(|| Self::unknown(id), |tenant| tenant.name.to_string());
        self.0.insert(id, name.clone());
        Ok(name)
    }
}

/// Finds a tenant by name. `None` means the default tenant.
pub async fn find_tenant(store: &Store, name: Option<&str>) -> AdministrationResult<Tenant> {
    let found = match name {
        None => store.tenant(TenantId::DEFAULT).await?,
        Some(name) => store.tenant_by_name(name).await?,
    };
    found.ok_or_else(|| match name {
        None => Refusal::Unavailable.because("the store has no default tenant yet"),
        Some(name) => Refusal::Missing.because(format!("there is no tenant {name:?}; see `cairn admin tenant list`")),
    })
}

/// Finds the tenant of a filter. `None` selects all tenants.
pub async fn selected_tenant(store: &Store, name: Option<&str>) -> AdministrationResult<Option<Tenant>> {
    if name.is_some() { find_tenant(store, name).await.map(Some) } else { Ok(None) }
}

fn already_exists(name: &str) -> AdministrationError {
    Refusal::Exists.because(format!("the tenant {name:?} already exists"))
}

pub(super) fn check_not_default(tenant: &Tenant) -> AdministrationResult<()> {
    if tenant.id == TenantId::DEFAULT { Err(Refusal::InUse.because("the default tenant cannot be deleted")) } else { Ok(()) }
}

impl Directory {
    /// Returns a tenant by ID.
    pub async fn tenant(&self, id: TenantId) -> AdministrationResult<Option<Tenant>> {
        self.store.tenant(id).await
    }

    /// Returns a tenant by name.
    pub async fn tenant_by_name(&self, name: &str) -> AdministrationResult<Option<Tenant>> {
        self.store.tenant_by_name(name).await
    }

    /// Lists tenants in the order of their creation.
    pub async fn list_tenants(&self, after: Option<TenantId>, limit: u32) -> AdministrationResult<Page<Tenant>> {
        self.store.list_tenants(after, limit).await
    }

    /// Lists tenants by name.
    pub async fn search_tenants(&self, request: SearchTenants) -> AdministrationResult<Page<Tenant>> {
        let page = self.store.core.query(|catalog| catalog.search_tenants(request.clone())).await?;
        Ok(page.map(crate::administration::tenant))
    }

    /// Creates a tenant. `uid` identifies its owner, such as a Kubernetes namespace. Errors: [`Refusal::Exists`], and
    /// [`Refusal::InUse`] for the name of a deleted tenant (K4).
    pub async fn create_tenant(&self, author: &Author, name: &str, uid: Option<String>) -> AdministrationResult<Tenant> {
        // A deletion retires the name first. In this order, the two reads therefore cannot both miss a concurrent deletion.
        if self.store.tenant_by_name(name).await?.is_some() {
            return Err(already_exists(name));
        }
        self.check_name_not_retired(name).await?;
        self.create_tenant_reusing_name(author, name, uid).await
    }

    /// Like [`Self::create_tenant`], for an administrator who accepts the name of a deleted tenant.
    pub async fn create_tenant_reusing_name(
        &self,
        author: &Author,
        name: &str,
        uid: Option<String>,
    ) -> AdministrationResult<Tenant> {
        let parsed = name.parse::<TenantName>().map_err(|error| Refusal::Invalid.because(error.to_string()))?;
        check_line("a tenant's uid", uid.as_deref().unwrap_or_default(), UID_LENGTH_MAX)?;
        match self.store.create_tenant(author, parsed, uid).await {
            Err(AdministrationError::Refused(Refusal::Exists, _)) => Err(already_exists(name)),
            outcome => outcome,
        }
    }

    /// Sets or removes the limit on the number of a tenant's buckets.
    pub async fn limit_buckets(&self, author: &Author, name: &str, buckets_max: Option<u64>) -> AdministrationResult<Tenant> {
        self.store.limit_tenant(author, find_tenant(&self.store, Some(name)).await?.id, buckets_max).await
    }

    /// Transfers a tenant to another owner.
    pub async fn adopt_tenant(&self, author: &Author, name: &str, uid: String) -> AdministrationResult<Tenant> {
        let store = &self.store;
        check_line("a tenant's uid", &uid, UID_LENGTH_MAX)?;
        let found = find_tenant(store, Some(name)).await?;
        if found.id == TenantId::DEFAULT || uid.is_empty() {
            return Err(Refusal::Invalid.because("the default tenant cannot be adopted, and the UID must not be empty"));
        }
        // With two tenants for one UID, bucket lookups would be ambiguous. A namespace has one tenant per operator, and the
        // operator's cluster name is the suffix of the tenant's name.
        let operator = |tenant: &Tenant| tenant.name.as_str().split_once('.').map(|(_, operator)| operator.to_owned());
        let has_uid =
            |other: &Tenant| other.uid.as_ref() == Some(&uid) && other.id != found.id && operator(other) == operator(&found);
        let mut pages = Pages::new(|tenant: &Tenant| tenant.id, |after| store.list_tenants(after, PAGE));
        while let Some(tenants) = pages.next_page().await? {
            if let Some(other) = tenants.iter().find(|other| has_uid(other)) {
                let message = format!(
                    "the UID {uid:?} already owns the tenant {}. Nothing was changed. If that tenant is unused, delete its buckets, its \
                 accounts and the tenant first.",
                    other.name
                );
                return Err(Refusal::InUse.because(message));
            }
        }
        store.adopt_tenant(author, found.id, Some(uid)).await
    }

    /// Deletes a tenant that owns nothing but accounts. The accounts are deleted too, because they are created implicitly
    /// with keys and buckets.
    pub async fn delete_tenant(&self, author: &Author, name: &str) -> AdministrationResult<()> {
        self.remove_tenant(author, &find_tenant(&self.store, Some(name)).await?).await
    }

    pub(super) async fn remove_tenant(&self, author: &Author, found: &Tenant) -> AdministrationResult<()> {
        let store = &self.store;
        let name = found.name.as_str();
        check_not_default(found)?;
        let in_use = |what: &str| Refusal::InUse.because(format!("the tenant {name:?} {what}"));
        let accounts = store.accounts_where(Some(found.id), |_| true).await?;
        if let Some(possession) = self.first_possession(found, &accounts).await? {
            return Err(in_use(&format!("still has {possession}. Nothing was changed.")));
        }
        // The tokens and the name are retired before the deletion. In the other order, a crash would leave them valid for the
        // next tenant of this name.
        self.retire_tokens(author, found).await?;
        self.retire_name(author, found).await?;
        let deletion = async {
            self.purge_emptied(author, &self.split_trash(found.id).await?.0).await?;
            for account in &accounts {
                store.delete_account(author, account.id).await?;
            }
            store.delete_tenant(author, found.id).await
        };
        match deletion.await {
            Err(AdministrationError::Refused(Refusal::InUse, _)) => {
                Err(in_use("has a bucket that is being purged, or has just got a bucket or a key; try again later"))
            }
            Err(error) => Err(error),
            Ok(()) => self.forget_tenant(author, found.id).await,
        }
    }

    /// Deletes the people of a tenant that was deleted, and its grants on remotes.
    pub(super) async fn forget_tenant(&self, author: &Author, tenant: TenantId) -> AdministrationResult<()> {
        self.forget_people(author, tenant).await?;
        let is_own = |grant: &RemoteGrant| grant.tenant == Some(tenant);
        let without_own = |mut remote: RemoteRecord| {
            remote.grants.retain(|grant| !is_own(grant));
            remote
        };
        for (name, remote) in self.store.all_settings::<RemoteRecord>("").await? {
            if remote.grants.iter().any(is_own) {
                self.store.update_setting(author, &name, |old| Ok::<_, StoreError>(old.map(without_own))).await?;
            }
        }
        Ok(())
    }

    /// Describes something that keeps a tenant from being deleted, with the next step.
    async fn first_possession(&self, found: &Tenant, accounts: &[Account]) -> AdministrationResult<Option<String>> {
        let tenant = found.id;
        let request = ListBuckets { tenant, prefix: String::new(), after: None, limit: 1, with_owners: false, with_config: true };
        if let Some(bucket) = self.objects.list_buckets(request).await?.entries.first() {
            return Ok(Some(format!("the bucket {}; delete its buckets first", bucket.name)));
        }
        for account in accounts {
            if let Some(key) = self.store.list_access_keys(Some(account.id).into(), None, 1).await?.entries.first() {
                return Ok(Some(match &key.details.role {
                    Some(role) => format!(
                        "the role {0}; delete its roles first, with `cairn admin role delete {0} --tenant {1}`",
                        role.name, found.name
                    ),
                    None => format!("the key {}; revoke its keys first", key.access_key_id),
                }));
            }
        }
        for kind in EntityKind::ALL.into_iter().rev() {
            if let Some(entity) = self.store.entities_of(tenant).list(kind, None, None, 1).await?.entries.first() {
                let name = &entity.record.name;
                let delete = format!("`cairn admin {kind} delete {name} --tenant {}`", found.name);
                return Ok(Some(format!("the {kind} {name}; delete it first, with {delete}")));
            }
        }
        // A bucket that has lost its name also blocks the deletion, because its objects may need the tenant's encryption keys.
        let unreachable = self.databases.unreachable_buckets().await?;
        if let Some(bucket) = unreachable.iter().find(|bucket| bucket.tenant == tenant && bucket.cause.is_nameless()) {
            let id = super::trash_id(bucket.id);
            return Ok(Some(format!("the bucket {id}, which has lost its name; a store administrator must restore or purge it")));
        }
        let (_, trashed) = self.split_trash(tenant).await?;
        Ok(trashed
            .first()
            .map(|bucket| format!("the bucket {} in the trash; wait until it is purged, or restore and delete it", bucket.name)))
    }
}
