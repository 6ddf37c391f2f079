//! Runs one store per catalog database and routes requests between them (ADR 16). In embedded mode the single store is used
//! directly.

use std::sync::Arc;
use std::time::Duration;

use cairn_admin_server::{Backend, Database};
use cairn_disk::Environment;
use cairn_replica::jobs::leases::Work;
use cairn_store::api::ObjectStore;
use cairn_store::secrets::KeyRing;
use cairn_store::sharding::{Reconciled, Shard, ShardedStore};
use cairn_store::{Store, StoreConfig, StoreParts};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::foundation::Engines;

/// When a gateway first reconciles bucket names across databases, and the interval after that.
const RECONCILE_DELAY: Duration = Duration::from_secs(60);
const RECONCILE_INTERVAL: Duration = Duration::from_secs(3600);

/// The stores of all databases, and the router in front of them.
pub struct Databases {
    first: Arc<Store>,
    additional: Vec<Arc<Store>>,
    front: Arc<dyn ObjectStore>,
    stop: watch::Sender<bool>,
    reconciler: Option<JoinHandle<()>>,
}

impl Databases {
    /// Starts the stores of the additional databases. `config` is that of the first store.
    pub fn start(environment: &Environment, engines: &Engines, first: &Arc<Store>, keys: &KeyRing, config: &StoreConfig) -> Self {
        let stop = watch::Sender::new(false);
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
                engines.serve(store.clone());
                store
            })
            .collect();
        // Clustered mode always uses the router, so that a gateway notices a database that other gateways added and it does not
        // know.
        if !engines.catalog().is_shared() {
            return Self { first: first.clone(), additional, front: first.clone(), stop, reconciler: None };
        }
        let divisions = additional.iter().zip(engines.additional());
        let divisions = divisions.map(|(store, engines)| Shard { store: store.clone(), takes_buckets: engines.takes_buckets });
        let divided =
            ShardedStore::new(Shard { store: first.clone(), takes_buckets: engines.takes_buckets() }, divisions.collect());
        let reconciler =
            (!additional.is_empty()).then(|| tokio::spawn(reconcile_names(first.clone(), divided.clone(), stop.subscribe())));
        Self { first: first.clone(), additional, front: divided, stop, reconciler }
    }

    /// The stores of the additional catalog databases.
    pub fn additional(&self) -> &[Arc<Store>] {
        &self.additional
    }

    /// The store that serves S3 requests.
    pub fn front(&self) -> Arc<dyn ObjectStore> {
        self.front.clone()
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
            additional,
        };
        let additional = self.additional.iter().zip(engines.additional());
        let additional =
            additional.map(|(store, engines)| one(store, engines.catalog.clone(), Backend::clustered(engines), Vec::new()));
        one(&self.first, engines.catalog(), engines.below(), additional.collect())
    }

    /// Stops all stores. The first one stops last, because the others depend on it.
    pub async fn stop(self, at_most: Duration) {
        self.stop.send_replace(true);
        if let Some(reconciler) = self.reconciler {
            let _ = reconciler.await;
        }
        futures::future::join_all(self.additional.iter().map(|store| store.stop(at_most))).await;
        self.first.stop(at_most).await;
    }
}

/// Reconciles bucket names with the buckets in other databases. One gateway does this for all.
async fn reconcile_names(first: Arc<Store>, divided: Arc<ShardedStore>, mut stop: watch::Receiver<bool>) {
    // After a restore, recover lost names at once, before a client can take them.
    let mut pause = if divided.may_have_lost_names().await { Duration::ZERO } else { RECONCILE_DELAY };
    loop {
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => return,
            () = tokio::time::sleep(pause) => {}
        }
        let is_urgent = pause.is_zero();
        pause = RECONCILE_INTERVAL;
        if !is_urgent && !first.does(Work::Collect).await {
            continue;
        }
        let tidied = tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => return,
            tidied = divided.reconcile() => tidied,
        };
        match tidied {
            Ok(Reconciled { freed: 0, named: 0, nameless: 0 }) => {}
            Ok(Reconciled { freed, named, nameless }) => {
                tracing::warn!(freed, named, nameless, "reconciled bucket names across the catalog databases");
            }
            Err(error) => tracing::warn!(%error, "cannot reconcile bucket names across the catalog databases"),
        }
    }
}
