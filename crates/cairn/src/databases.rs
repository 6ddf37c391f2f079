//! A service over several catalog databases (ADR 16): a store on each, and one front before them. Where there is one only, the front is its store.

use std::sync::Arc;
use std::time::Duration;

use cairn_admin_server::Open;
use cairn_disk::Environment;
use cairn_replica::works::Work;
use cairn_store::api::ObjectStore;
use cairn_store::secrets::KeyRing;
use cairn_store::sharding::{DividedStore, Division, Tidied};
use cairn_store::{Store, StoreConfig, StoreParts};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::admin::clustered_backend;
use crate::foundation::Engines;

/// When a gateway looks first for what others have left between two databases, and how often from then on.
const TIDY_FIRST: Duration = Duration::from_secs(60);
const TIDY_EVERY: Duration = Duration::from_secs(3600);

/// The stores beside the first one, and the front.
pub struct Databases {
    first: Arc<Store>,
    further: Vec<Arc<Store>>,
    front: Arc<dyn ObjectStore>,
    stop: watch::Sender<bool>,
    tidying: Option<JoinHandle<()>>,
}

impl Databases {
    /// Starts what is beside the first one. `config` is that of the first.
    pub fn start(environment: &Environment, engines: &Engines, first: &Arc<Store>, keys: &KeyRing, config: &StoreConfig) -> Self {
        let stop = watch::Sender::new(false);
        let further: Vec<Arc<Store>> = (1..)
            .zip(engines.further())
            .map(|(database, of_it)| {
                let parts = StoreParts {
                    catalog: of_it.catalog.clone(),
                    zones: of_it.zones(),
                    random: environment.random.clone(),
                    keys: keys.clone(),
                    config: StoreConfig { database, ..config.clone() },
                };
                let store = Store::start(parts);
                of_it.serve(store.clone());
                store
            })
            .collect();
        // A gateway of a store that others have given a further database must see that it does not know it.
        if !engines.catalog().is_shared() {
            return Self { first: first.clone(), further, front: first.clone(), stop, tidying: None };
        }
        let divisions = further.iter().zip(engines.further());
        let divisions = divisions.map(|(store, of_it)| Division { store: store.clone(), takes_buckets: of_it.takes_buckets });
        let divided =
            DividedStore::new(Division { store: first.clone(), takes_buckets: engines.takes_buckets() }, divisions.collect());
        let tidying = (!further.is_empty()).then(|| tokio::spawn(tidy(first.clone(), divided.clone(), stop.subscribe())));
        Self { first: first.clone(), further, front: divided, stop, tidying }
    }

    /// The stores of the additional catalog databases.
    pub fn additional(&self) -> &[Arc<Store>] {
        &self.further
    }

    /// What clients see.
    pub fn front(&self) -> Arc<dyn ObjectStore> {
        self.front.clone()
    }

    /// All of it, for administration.
    pub fn open(&self, environment: &Environment, engines: &Engines) -> Open {
        let one = |store: &Arc<Store>, catalog, below, further| Open {
            store: store.clone(),
            catalog,
            below,
            random: environment.random.clone(),
            front: self.front.clone(),
            further,
        };
        let further = self.further.iter().zip(engines.further());
        let further = further.map(|(store, of_it)| one(store, of_it.catalog.clone(), clustered_backend(of_it), Vec::new()));
        one(&self.first, engines.catalog(), engines.below(), further.collect())
    }

    /// Stops all stores, the first one last: the others need nothing of it by then.
    pub async fn stop(self, at_most: Duration) {
        self.stop.send_replace(true);
        if let Some(tidying) = self.tidying {
            let _ = tidying.await;
        }
        futures::future::join_all(self.further.iter().map(|store| store.stop(at_most))).await;
        self.first.stop(at_most).await;
    }
}

/// One gateway does it for all.
async fn tidy(first: Arc<Store>, divided: Arc<DividedStore>, mut stop: watch::Receiver<bool>) {
    // Names that were forgotten are given back before somebody takes them.
    let mut pause = if divided.may_lack_names().await { Duration::ZERO } else { TIDY_FIRST };
    loop {
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => return,
            () = tokio::time::sleep(pause) => {}
        }
        let is_urgent = pause.is_zero();
        pause = TIDY_EVERY;
        if !is_urgent && !first.does(Work::Collect).await {
            continue;
        }
        let tidied = tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => return,
            tidied = divided.tidy() => tidied,
        };
        match tidied {
            Ok(Tidied { freed: 0, named: 0, nameless: 0 }) => {}
            Ok(Tidied { freed, named, nameless }) => {
                tracing::warn!(freed, named, nameless, "names and buckets in different catalog databases were put right");
            }
            Err(error) => tracing::warn!(%error, "names and buckets in different catalog databases cannot be compared now"),
        }
    }
}
