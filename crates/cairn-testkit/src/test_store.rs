//! The real store on an in-memory catalog and in-memory zones, for tests of the layers above it.

use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::{CreateAccount, InMemoryCatalog, Limits, RetireIncarnation};
use cairn_disk::{Clock, Random};
use cairn_store::administration::{Credentials, NewAccessKey};
use cairn_store::api::Author;
use cairn_store::secrets::{KeyRing, MasterKey};
use cairn_store::test_support::Unchecked as _;
use cairn_store::{Store, StoreConfig, StoreParts};
use cairn_types::records::{Access, Grant, GrantScope, KeyDetails};
use cairn_types::{AccountId, Incarnation, StoreFormat, TenantId, ZoneIndex};
use cairn_zone::Zone;
use cairn_zone::memory::MemoryZone;

/// The access key that administers the default tenant. It is the one in AWS's documentation, as is [`SECRET`].
pub const ROOT: &str = "AKIAIOSFODNN7EXAMPLE";
/// The secret of [`ROOT`] and of every key that [`add_key`] creates.
pub const SECRET: &str = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY";
/// The account of [`ROOT`], whose name is `tester`.
pub const ACCOUNT: AccountId = AccountId([0x11; 32]);
/// Full access to the buckets of the key's tenant.
pub const FULL_ACCESS: Grant = Grant { scope: GrantScope::Tenant, access: Access::Administer };

/// A running store. Dropping it stops its tasks.
pub struct TestStore {
    /// The store.
    pub store: Arc<Store>,
    /// Its catalog.
    pub catalog: Arc<InMemoryCatalog>,
}

impl TestStore {
    /// Starts a store of format 1 without tenants. Catalog time follows `clock`.
    pub async fn empty(clock: Arc<dyn Clock>, random: Arc<dyn Random>, config: StoreConfig) -> Self {
        let catalog = Arc::new(InMemoryCatalog::in_memory(Limits::default(), clock));
        register_zones(&catalog, Incarnation(1)).await;
        let store = Store::start(StoreParts {
            catalog: catalog.clone(),
            zones: ZoneIndex::ALL.map(|_| Arc::new(MemoryZone::new(Incarnation(1))) as Arc<dyn Zone>),
            keys: KeyRing::new(MasterKey::generate(&*random)),
            random,
            config,
        });
        Self { store, catalog }
    }

    /// Starts a store with the default tenant, [`ACCOUNT`] and [`ROOT`]. It runs no background jobs and its heartbeats are rare,
    /// so a test can skip virtual time cheaply.
    pub async fn with_root(clock: Arc<dyn Clock>, random: Arc<dyn Random>, format: StoreFormat) -> Self {
        let mut config = StoreConfig { runs_jobs: false, session_silence_max: Duration::from_hours(3), ..StoreConfig::default() };
        config.session.heartbeat_interval = Duration::from_hours(1);
        config.session.silence_max = Duration::from_hours(2);
        let started = Self::empty(clock, random, config).await;
        let Self { store, catalog } = &started;
        store.raise_format(format).await.expect("cannot set the format");
        store
            .create_tenant(Author::TEST, "default".parse().expect("invalid tenant name"), None)
            .await
            .expect("cannot create the tenant");
        add_account(catalog, ACCOUNT, "tester").await;
        add_key(store, ROOT, ACCOUNT, vec![FULL_ACCESS], KeyDetails::default()).await;
        started
    }
}

/// Registers all three zones in this incarnation, as their engines do at start-up.
pub async fn register_zones(catalog: &InMemoryCatalog, incarnation: Incarnation) {
    for zone in ZoneIndex::ALL {
        let request = RetireIncarnation { zone, incarnation, spares_last_copies: false };
        catalog.retire_incarnation(request).await.expect("cannot register a zone");
    }
}

/// Creates an account with a chosen id in the default tenant.
pub async fn add_account(catalog: &InMemoryCatalog, id: AccountId, name: &str) {
    let request = CreateAccount { id, tenant: TenantId::DEFAULT, name: name.to_owned() };
    catalog.commits().create_account(request).await.expect("cannot create the account");
}

/// Creates an access key whose secret is [`SECRET`].
pub async fn add_key(store: &Store, id: &str, account: AccountId, grants: Vec<Grant>, details: KeyDetails) {
    let key = NewAccessKey { account, grants, expires: None, description: String::new(), details };
    let credentials = Credentials::existing(id, SECRET).expect("invalid access key id");
    store.import_access_key(Author::TEST, key, &credentials).await.expect("cannot create the key");
}
