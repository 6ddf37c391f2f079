//! Opens the target store of a migration for the admin server.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use cairn_admin_server::{MigrationTarget, TargetEngines};
use cairn_catalog::AdminCatalog;
use cairn_disk::Environment;
use cairn_store::{Store, StoreParts};
use futures::future::BoxFuture;

use crate::data_directory::DataDirectory;
use crate::foundation::{Engines, Foundation};
use crate::master_key::{self, KeyFile};
use crate::memory::Budget;

/// Reads the configuration file of a migration's target store.
pub fn load_target(configuration: &Path) -> Result<Box<dyn MigrationTarget>, String> {
    let options = crate::config::of_file(configuration)?;
    let budget = Budget::of_process().for_second_store();
    let foundation = Foundation::of(&options.data, &options, budget).map_err(|error| error.0)?;
    let key_file = master_key::configured(&options).map_err(|error| error.0)?;
    if !options.file_databases.is_empty() {
        return Err(
            "the destination must have a single catalog database: remove [[additional_databases]], and add them after the \
                migration"
                .to_owned(),
        );
    }
    Ok(Box::new(ConfiguredTarget { data: options.data, foundation, key_file }))
}

struct ConfiguredTarget {
    data: PathBuf,
    foundation: Foundation,
    key_file: Option<KeyFile>,
}

struct OpenTarget {
    environment: Environment,
    engines: Engines,
    directory: Option<DataDirectory>,
}

impl MigrationTarget for ConfiguredTarget {
    fn open(self: Box<Self>) -> BoxFuture<'static, Result<Box<dyn TargetEngines>, String>> {
        Box::pin(async move {
            let environment = Environment::real();
            let keys = master_key::unwrap_once(self.key_file.as_ref()).await?;
            // An embedded store is locked by this process for the whole migration. A clustered store keeps nothing that a
            // migration needs in a gateway's data directory.
            let directory = match &self.foundation {
                Foundation::Directories(..) => Some(DataDirectory::open(&self.data, "data").await.map_err(|error| error.0)?),
                Foundation::Clusters(_) => None,
            };
            let engines = match &directory {
                Some(directory) => self.foundation.open_in(&environment, keys, directory).await,
                None => self.foundation.open(&environment, keys).await,
            };
            let engines = engines.map_err(|error| error.0)?;
            Ok(Box::new(OpenTarget { environment, engines, directory }) as _)
        })
    }
}

impl TargetEngines for OpenTarget {
    fn catalog(&self) -> AdminCatalog {
        AdminCatalog::new(self.engines.catalog())
    }

    fn start_store(&self) -> BoxFuture<'_, Result<Arc<Store>, String>> {
        Box::pin(async move {
            let Self { environment, engines, .. } = self;
            let keys = engines.keys().await.map_err(|error| error.0)?;
            let mut config = engines.store_config(Budget::of_process().for_second_store());
            config.runs_jobs = false;
            // Copies are verified against what is stored, not against a cache.
            config.replicator.chunk_cache_memory = 0;
            "a move into this store".clone_into(&mut config.gateway);
            let catalog = engines.catalog();
            let zones = engines.zones();
            let random = environment.random.clone();
            let store = Store::start(StoreParts { catalog, zones, random, keys, config });
            crate::encryption::select_master_key(&store).await.map_err(|error| error.0)?;
            engines.serve(&store);
            Ok(store)
        })
    }

    fn close(self: Box<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let Self { engines, directory, .. } = *self;
            engines.close().await;
            drop(directory);
        })
    }
}
