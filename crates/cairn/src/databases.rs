//! Runs one store per catalog database and routes requests between them (ADR 16). In embedded mode the single store is used
//! directly.

use std::sync::Arc;

use cairn_admin_server::{Backend, Database, Endpoints, KeyVault, Services};
use cairn_catalog::{AdminCatalog, Catalog};
use cairn_disk::Environment;
use cairn_maintenance::audit::Audits;
use cairn_remote::{Imports, Remotes, TcpNetwork};
use cairn_s3::server_log::{DeliveryConfig, ServerLogs};
use cairn_store::administration::Credentials;
use cairn_store::api::ObjectStore;
use cairn_store::directory::Directory;
use cairn_store::history::{History, HistoryConfig};
use cairn_store::metering::Metering;
use cairn_store::secrets::KeyRing;
use cairn_store::sharding::ShardedStore;
use cairn_store::{Databases, Store, StoreConfig, StoreParts};

use crate::cli::ServeOptions;
use crate::foundation::Engines;

/// The parts of [`Services`] that differ between the gateways of one store.
pub struct OwnParts {
    pub endpoints: Endpoints,
    pub root_key: Option<Credentials>,
    pub vault: Option<Arc<dyn KeyVault>>,
}

/// Starts the stores of the additional databases, and the services that span all databases. `config` is that of the first store.
pub fn start(
    environment: &Environment,
    engines: &Engines,
    first: &Arc<Store>,
    keys: &KeyRing,
    config: &StoreConfig,
    options: &ServeOptions,
    OwnParts { endpoints, root_key, vault }: OwnParts,
) -> Services {
    let additional = (1..).zip(engines.additional()).map(|(database, engines)| {
        let store = Store::start(StoreParts {
            catalog: engines.catalog.clone(),
            zones: engines.zones(),
            random: environment.random.clone(),
            keys: keys.clone(),
            config: StoreConfig { database, ..config.clone() },
        });
        engines.serve(&store);
        store
    });
    let stores = Databases::new(first, additional);
    let limits = HistoryConfig { retention: options.history_retention, tenant_bytes_max: options.history_size };
    let history = History::start(&stores, environment.clock.clone(), limits);
    // Clustered mode always uses the router, so that a gateway notices a database that other gateways added and it does not know.
    let router: Arc<dyn ObjectStore> = if engines.catalog().is_shared() { shard(engines, &stores) } else { first.clone() };
    let metering = Metering::start(&stores, environment.clock.clone());
    let imports = Imports::start(Remotes::new(router, stores.clone(), environment, Arc::new(TcpNetwork), Some(metering.clone())));
    let objects = imports.serving();
    let delivery = DeliveryConfig {
        objects: objects.clone(),
        metering: metering.clone(),
        environment: environment.clone(),
        region: options.region.clone(),
        interval: options.bucket_log_interval,
    };
    let additional = stores.additional().iter().zip(engines.additional());
    Services {
        server_logs: ServerLogs::start(first, delivery),
        first: database(first, engines.catalog(), engines.backend()),
        additional: additional.map(|(store, own)| database(store, own.catalog.clone(), Backend::clustered(own))).collect(),
        directory: Directory::new(&stores, objects.clone(), metering.clone(), environment.clock.clone()),
        random: environment.random.clone(),
        default_object_ownership: options.default_object_ownership.into(),
        objects,
        stores,
        imports,
        metering,
        history,
        endpoints,
        root_key,
        vault,
    }
}

/// Starts the database's audit job.
fn database(store: &Arc<Store>, catalog: Arc<Catalog>, backend: Backend) -> Database {
    Database { store: store.clone(), catalog: AdminCatalog::new(catalog), audits: Audits::attach(store), backend }
}

/// Creates the router, and starts the job that reconciles its bucket names.
fn shard(engines: &Engines, databases: &Databases) -> Arc<ShardedStore> {
    let takes_buckets = std::iter::once(engines.takes_buckets()).chain(engines.additional().iter().map(|own| own.takes_buckets));
    let for_new_buckets = takes_buckets.enumerate().filter(|(_, takes)| *takes).map(|(number, _)| number).collect();
    let sharded = ShardedStore::new(databases.clone(), for_new_buckets);
    if !databases.additional().is_empty() {
        sharded.start_reconciliation();
    }
    sharded
}
