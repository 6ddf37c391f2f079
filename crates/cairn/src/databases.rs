//! Runs one store per catalog database and routes requests between them (ADR 16). In embedded mode the single store is used
//! directly.

use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_admin_server::{Backend, Database};
use cairn_disk::Environment;
use cairn_jobs::{Context, Job, Registration, Round};
use cairn_remote::{Imports, Remotes};
use cairn_store::api::ObjectStore;
use cairn_store::metering::Metering;
use cairn_store::secrets::KeyRing;
use cairn_store::sharding::{Reconciled, Shard, ShardedStore};
use cairn_store::{Store, StoreConfig, StoreParts};

use crate::foundation::Engines;

/// When a gateway first reconciles bucket names across databases, and the interval after that.
const RECONCILE_DELAY: Duration = Duration::from_secs(60);
const RECONCILE_INTERVAL: Duration = Duration::from_secs(3600);

/// The stores of all databases, and the router in front of them.
pub struct Databases {
    first: Arc<Store>,
    additional: Vec<Arc<Store>>,
    imports: Arc<Imports>,
    metering: Arc<Metering>,
    front: Arc<dyn ObjectStore>,
}

impl Databases {
    /// Starts the stores of the additional databases. `config` is that of the first store.
    pub fn start(environment: &Environment, engines: &Engines, first: &Arc<Store>, keys: &KeyRing, config: &StoreConfig) -> Self {
        let additional: Vec<Arc<Store>> = (1..)
            .zip(engines.additional())
            .map(|(database, engines)| {
                let parts = StoreParts {
                    catalog: engines.catalog.clone(),
                    zones: engines.zones(),
                    random: environment.random.clone(),
                    keys: keys.clone(),
                    config: StoreConfig { database, ..config.clone() },
                };
                let store = Store::start(parts);
                engines.serve(&store);
                store
            })
            .collect();
        // Clustered mode always uses the router, so that a gateway notices a database that other gateways added and it does not
        // know.
        if !engines.catalog().is_shared() {
            return Self::new(environment, first, additional, first.clone());
        }
        let shards = additional.iter().zip(engines.additional());
        let shards = shards.map(|(store, engines)| Shard { store: store.clone(), takes_buckets: engines.takes_buckets });
        let sharded = ShardedStore::new(Shard { store: first.clone(), takes_buckets: engines.takes_buckets() }, shards.collect());
        if !additional.is_empty() {
            // The router owns the first store, which owns the job.
            let router = Arc::downgrade(&sharded);
            let create = move |context| NameReconciler { router: router.clone(), context, has_started: false };
            first.jobs().start(Registration::new("bucket-names", RECONCILE_INTERVAL, create).lease("collect").cancellable());
        }
        Self::new(environment, first, additional, sharded)
    }

    fn new(environment: &Environment, first: &Arc<Store>, additional: Vec<Arc<Store>>, router: Arc<dyn ObjectStore>) -> Self {
        let stores = std::iter::once(first).chain(&additional).cloned().collect();
        let imports = Imports::start(Remotes::new(router, stores, environment.clock.clone()));
        let metering = Metering::start(first, &additional, environment.clock.clone());
        Self { first: first.clone(), additional, front: imports.serving(), imports, metering }
    }

    /// Starts sending notifications and replicating buckets. Events name `region`.
    pub fn start_delivery(&self, region: &str) {
        self.imports.remotes().start_delivery(region);
    }

    /// The stores of the additional catalog databases.
    pub fn additional(&self) -> &[Arc<Store>] {
        &self.additional
    }

    /// The store that serves S3 requests.
    pub fn front(&self) -> Arc<dyn ObjectStore> {
        self.front.clone()
    }

    /// The meters and limits of S3 requests.
    pub fn metering(&self) -> Arc<Metering> {
        self.metering.clone()
    }

    /// The admin server's view of all databases.
    pub fn open(&self, environment: &Environment, engines: &Engines) -> Database {
        let one = |store: &Arc<Store>, catalog, below, additional| Database {
            endpoints: cairn_admin_server::Endpoints::default(),
            default_object_ownership: cairn_store::api::ObjectOwnership::default(),
            store: store.clone(),
            catalog,
            below,
            random: environment.random.clone(),
            front: self.front.clone(),
            imports: self.imports.clone(),
            metering: self.metering.clone(),
            additional,
        };
        let additional = self.additional.iter().zip(engines.additional());
        let additional =
            additional.map(|(store, engines)| one(store, engines.catalog.clone(), Backend::clustered(engines), Vec::new()));
        one(&self.first, engines.catalog(), engines.below(), additional.collect())
    }

    /// Stops all stores. The first one stops last, because the others depend on it.
    pub async fn stop(self, at_most: Duration) {
        futures::future::join_all(self.additional.iter().map(|store| store.stop(at_most))).await;
        self.first.stop(at_most).await;
    }
}

/// Reconciles bucket names with the buckets in other databases. One gateway does this for all.
struct NameReconciler {
    router: Weak<ShardedStore>,
    context: Arc<Context>,
    has_started: bool,
}

impl Job for NameReconciler {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            let Some(router) = self.router.upgrade() else { return Ok(false) };
            // After a restore, recover lost names at once, before a client can take them.
            let is_urgent = !self.has_started && router.may_have_lost_names().await;
            if !self.has_started && !is_urgent {
                tokio::time::sleep(RECONCILE_DELAY).await;
            }
            if is_urgent || self.context.has_lease().await? {
                let Reconciled { freed, restored, unrestorable } = router.reconcile().await?;
                if freed + restored + unrestorable > 0 {
                    let message = "reconciled bucket names across the catalog databases";
                    tracing::warn!(freed, named = restored, nameless = unrestorable, "{message}");
                }
            }
            self.has_started = true;
            Ok(false)
        })
    }
}
