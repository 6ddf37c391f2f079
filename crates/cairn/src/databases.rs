//! Runs one store per catalog database and routes requests between them (ADR 16). In embedded mode the single store is used
//! directly.

use std::sync::Arc;
use std::time::Duration;

use cairn_admin_server::{Backend, Database};
use cairn_catalog::{AdminCatalog, Catalog};
use cairn_disk::Environment;
use cairn_maintenance::audit::Audits;
use cairn_remote::{Imports, Remotes, TcpNetwork};
use cairn_s3::server_log::{DeliveryConfig, ServerLogs};
use cairn_store::api::ObjectStore;
use cairn_store::directory::Directory;
use cairn_store::history::{History, HistoryConfig};
use cairn_store::metering::Metering;
use cairn_store::secrets::KeyRing;
use cairn_store::sharding::ShardedStore;
use cairn_store::{Databases, Store, StoreConfig, StoreParts};

use crate::cli::ServeOptions;
use crate::foundation::Engines;

/// How long a stopping gateway tries to write its last server access logs.
const LAST_LOGS_TIMEOUT: Duration = Duration::from_secs(10);

/// The stores of all databases, and the services that span them.
pub struct Services {
    pub databases: Databases,
    imports: Arc<Imports>,
    /// The meters and limits of S3 requests.
    pub metering: Arc<Metering>,
    /// The store that serves S3 requests.
    pub objects: Arc<dyn ObjectStore>,
    /// Who deleted keys or changed a bucket's settings.
    pub history: Arc<History>,
    server_logs: Arc<ServerLogs>,
}

impl Services {
    /// Starts the stores of the additional databases. `config` is that of the first store.
    pub fn start(
        environment: &Environment,
        engines: &Engines,
        first: &Arc<Store>,
        keys: &KeyRing,
        config: &StoreConfig,
        options: &ServeOptions,
    ) -> Self {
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
        let databases = Databases::new(first, additional);
        let limits = HistoryConfig { retention: options.history_retention, tenant_bytes_max: options.history_size };
        let history = History::start(&databases, environment.clock.clone(), limits);
        // Clustered mode always uses the router, so that a gateway notices a database that other gateways added and it does not
        // know.
        let router: Arc<dyn ObjectStore> = if engines.catalog().is_shared() { shard(engines, &databases) } else { first.clone() };
        let imports = Imports::start(Remotes::new(router, databases.clone(), environment, Arc::new(TcpNetwork)));
        let metering = Metering::start(&databases, environment.clock.clone());
        imports.remotes().set_metering(metering.clone());
        let objects = imports.serving();
        let delivery = DeliveryConfig {
            objects: objects.clone(),
            metering: metering.clone(),
            environment: environment.clone(),
            region: options.region.clone(),
            interval: options.bucket_log_interval,
        };
        let server_logs = ServerLogs::start(first, delivery);
        Self { databases, imports, metering, objects, history, server_logs }
    }

    /// Stops the stores. Call it once no request runs. The server access logs are flushed first, because writing them needs a
    /// running store. The history closes last, because it records deletions, and a job may delete until its store has stopped.
    pub async fn stop(self, at_most: Duration) {
        self.history.begin_shutdown();
        self.server_logs.flush(LAST_LOGS_TIMEOUT).await;
        self.databases.stop(at_most).await;
        self.history.close().await;
    }

    /// Starts sending notifications and replicating buckets. Events name `region`.
    pub fn start_delivery(&self, region: &str) {
        self.imports.remotes().start_delivery(region);
    }

    /// The admin server's view of all databases. Call it once, because it starts their audit jobs.
    pub fn admin_view(&self, environment: &Environment, engines: &Engines) -> Database {
        let directory = Directory::new(&self.databases, self.objects.clone(), self.metering.clone(), environment.clock.clone());
        let view = |store: &Arc<Store>, catalog: Arc<Catalog>, backend, additional| Database {
            endpoints: cairn_admin_server::Endpoints::default(),
            default_object_ownership: cairn_store::api::ObjectOwnership::default(),
            store: store.clone(),
            catalog: AdminCatalog::new(catalog),
            audits: Audits::attach(store),
            backend,
            random: environment.random.clone(),
            objects: self.objects.clone(),
            stores: self.databases.clone(),
            imports: self.imports.clone(),
            metering: self.metering.clone(),
            history: self.history.clone(),
            server_logs: self.server_logs.clone(),
            directory: directory.clone(),
            additional,
        };
        let additional = self.databases.additional().iter().zip(engines.additional());
        let additional =
            additional.map(|(store, engines)| view(store, engines.catalog.clone(), Backend::clustered(engines), Vec::new()));
        view(self.databases.first(), engines.catalog(), engines.backend(), additional.collect())
    }
}

/// Creates the router, and starts the job that reconciles its bucket names.
fn shard(engines: &Engines, databases: &Databases) -> Arc<ShardedStore> {
    // The numbers of the databases that take new buckets. The first database is number 0.
    let mut for_new_buckets = Vec::new();
    if engines.takes_buckets() {
        for_new_buckets.push(0);
    }
    for (index, additional) in engines.additional().iter().enumerate() {
        if additional.takes_buckets {
            for_new_buckets.push(index + 1);
        }
    }
    let sharded = ShardedStore::new(databases.clone(), for_new_buckets);
    if !databases.additional().is_empty() {
        sharded.start_reconciliation();
    }
    sharded
}
