//! The rules for tenants, accounts, keys, people and the trash, and the job that deletes a tenant (ADR 63).
//!
//! The admin API and the console reach these records only through this module, and [`crate::entities`] has the rules for users.
//! A lookup that needs only the first database is a function. Everything else is a method of [`Directory`].

mod accounts;
mod admission;
mod declared_buckets;
mod declared_keys;
mod expiring_keys;
mod issuers;
mod keys;
mod limits;
mod new_keys;
mod people;
mod private;
mod reach;
mod rotation;
mod sign_ons;
mod tenants;
mod termination;
mod tokens;
mod trash;

use std::sync::{Arc, OnceLock, Weak};

use cairn_catalog::Pages;
use cairn_disk::Clock;
use cairn_types::{BucketName, Now, TenantId, WallTime};
use futures::future::BoxFuture;

pub use self::accounts::{default_account, find_account};
pub use self::admission::Demand;
pub use self::declared_buckets::DeclaredBucket;
pub use self::declared_keys::DeclaredKey;
pub use self::expiring_keys::ExpiringKeys;
pub use self::keys::{KeyEnd, KeyFilter, KeyName, KeyPage};
pub use self::limits::{TerminationOrder, termination_of};
pub use self::new_keys::{CreatedKey, GRANTS_MAX, KeyRequest, NamedGrant, NamedScope};
pub use self::people::{Person, RemovedPerson};
pub use self::private::private_settings;
pub use self::rotation::Rotation;
pub use self::sign_ons::{SignOn, session_grants};
pub use self::tenants::{TenantNames, find_tenant, selected_tenant};
pub use self::trash::{DeletedBy, trash_cancelled_import, trash_id};
use super::administration::{AdministrationError, AdministrationResult, Tenant};
use super::entities::Refusal;
use crate::api::{Bucket, ListBuckets, ObjectStore, StoreResult};
use crate::databases::Databases;
use crate::metering::Metering;
use crate::store::Store;

/// The page size of a scan.
const PAGE: u32 = 1000;

/// What the rules need to know of the process that runs them.
pub trait Gateway: Send + Sync {
    /// The hashes of the admin tokens that the gateway accepts for the tenant with this name, or why it cannot read them.
    fn token_hashes<'a>(&'a self, tenant: &'a str) -> BoxFuture<'a, Result<Vec<[u8; 32]>, String>>;
}

/// How much an [`Actor`] administers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    /// The whole store.
    Store,
    /// One tenant.
    Tenant,
    /// The keys of their own account.
    OwnKeys,
}

/// The sender of a request. The API has already confined the request to their tenant and account (K4).
#[derive(Debug, Clone)]
pub struct Actor {
    /// Their name as the creator of a key.
    pub name: String,
    /// Their ID, if they use single sign-on.
    pub person: Option<String>,
    /// How much they administer.
    pub reach: Reach,
}

impl Actor {
    fn is_confined(&self) -> bool {
        self.reach != Reach::Store
    }
}

/// The tenants of all catalog databases, with everything that they own.
pub struct Directory {
    /// The first database.
    store: Arc<Store>,
    databases: Databases,
    objects: Arc<dyn ObjectStore>,
    metering: Arc<Metering>,
    clock: Arc<dyn Clock>,
    /// The gateway owns the directory, so this reference is weak.
    gateway: OnceLock<Weak<dyn Gateway>>,
    changing: tokio::sync::Mutex<()>,
}

impl Directory {
    /// `objects` is the store as S3 clients see it.
    #[must_use]
    pub fn new(
        databases: &Databases,
        objects: Arc<dyn ObjectStore>,
        metering: Arc<Metering>,
        clock: Arc<dyn Clock>,
    ) -> Arc<Self> {
        let store = Arc::clone(databases.first());
        let databases = databases.clone();
        Arc::new(Self {
            store,
            databases,
            objects,
            metering,
            clock,
            gateway: OnceLock::new(),
            changing: tokio::sync::Mutex::default(),
        })
    }

    /// Starts the job that deletes terminated tenants. It ends with the first store.
    pub fn start(self: &Arc<Self>, gateway: Weak<dyn Gateway>) {
        if self.gateway.set(gateway).is_ok() {
            self.store.jobs().start(termination::job(self));
        }
    }

    /// Hold this during an administrator's change, so that what it has read is still true when it writes.
    pub async fn lock(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.changing.lock().await
    }

    /// Reads both clocks.
    pub async fn now(&self) -> AdministrationResult<Now> {
        Ok(Now { catalog: self.store.core.catalog.time().await?, wall: self.wall_time() })
    }

    /// The names and IDs of all of a tenant's buckets outside the trash.
    pub async fn buckets(&self, tenant: TenantId) -> StoreResult<Vec<Arc<Bucket>>> {
        let list = |after| {
            self.objects.list_buckets(ListBuckets {
                tenant,
                prefix: String::new(),
                after,
                limit: PAGE,
                with_owners: false,
                with_config: true,
            })
        };
        Pages::new(|bucket: &Arc<Bucket>| bucket.name.to_string(), list).all().await
    }

    fn gateway(&self) -> Option<Arc<dyn Gateway>> {
        self.gateway.get()?.upgrade()
    }

    fn wall_time(&self) -> WallTime {
        self.clock.wall_time()
    }
}

/// Returns a tenant, if it exists.
pub async fn tenant_by_id(store: &Store, id: TenantId) -> AdministrationResult<Option<Tenant>> {
    store.tenant(id).await
}

/// Returns the first database's record of a bucket, if it exists. It bypasses the cache.
pub async fn bucket_by_name(store: &Store, tenant: TenantId, name: &BucketName) -> AdministrationResult<Option<Bucket>> {
    store.find_bucket(tenant, name).await
}

/// Finds a tenant's bucket by name.
pub async fn find_bucket(store: &Store, tenant: &Tenant, name: &str) -> AdministrationResult<Bucket> {
    let parsed = name.parse::<BucketName>().map_err(|error| Refusal::Invalid.because(error.to_string()))?;
    store.find_bucket(tenant.id, &parsed).await?.ok_or_else(|| missing_bucket(tenant, name))
}

fn missing_bucket(tenant: &Tenant, name: &str) -> AdministrationError {
    Refusal::Missing.because(format!("the tenant {} has no bucket {name:?}; check the name and --tenant", tenant.name))
}

/// Checks that a text fits on one line of a table or log.
fn check_line(what: &str, text: &str, length_max: usize) -> AdministrationResult<()> {
    if text.chars().any(char::is_control) || text.chars().count() > length_max {
        return Err(Refusal::Invalid.because(format!("{what} must be one line of at most {length_max} characters")));
    }
    Ok(())
}
