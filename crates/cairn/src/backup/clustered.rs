//! `cairn backup restore` into empty PostgreSQL databases and SeaweedFS clusters.

use std::path::Path;
use std::sync::Arc;

use cairn_admin_api::Failure;
use cairn_admin_client::ClientResult;
use cairn_disk::Environment;
use cairn_engines::clustered::record_master_key;
use cairn_maintenance::backup::{Backup, Findings};
use cairn_store::{Databases, Store, StoreConfig, StoreParts};

use super::{STOP_MAX, failed};
use crate::foundation::{Engines, Foundation};
use crate::master_key;
use crate::memory::Budget;

/// Fills the store that a gateway's configuration file describes. Returns `None`, and adds nothing, unless that store is empty.
pub async fn restore(
    backup: &Backup,
    configuration: &Path,
    skips_damage: bool,
    progress: impl FnMut(u64),
) -> ClientResult<Option<Findings>> {
    let options = crate::config::of_file(configuration).map_err(Failure::invalid)?;
    backup.check_databases(1 + options.file_databases.len()).map_err(Failure::invalid)?;
    let foundation = Foundation::of(&options.data, &options, Budget::of_process()).map_err(|error| Failure::invalid(error.0))?;
    let file = master_key::configured(&options).map_err(|error| Failure::invalid(error.0))?;
    let file = master_key::unwrap_once(file.as_ref()).await.map_err(failed)?;
    if file.ring().is_none_or(|ring| backup.select_keys(&ring).is_err()) {
        return Err(Failure::invalid(format!(
            "The gateways need the backup's master keys, {}. Copy the exported file to the master_key_file of {}, on every \
             gateway. Nothing was changed.",
            backup.manifest.master_keys.join(" and "),
            configuration.display()
        )));
    }
    let environment = Environment::real();
    let engines = Box::pin(foundation.open(&environment, file)).await.map_err(|error| failed(error.0))?;
    let filled = Box::pin(fill(backup, &environment, &engines, skips_damage, progress)).await;
    engines.close().await;
    filled
}

async fn fill(
    backup: &Backup,
    environment: &Environment,
    engines: &Engines,
    skips_damage: bool,
    progress: impl FnMut(u64),
) -> ClientResult<Option<Findings>> {
    for database in engines.additional() {
        if !Backup::is_empty(&*database.catalog).await.map_err(failed)? {
            return Ok(None);
        }
    }
    if !Backup::begin_restore(&engines.catalog()).await.map_err(failed)? {
        return Ok(None);
    }
    let keys = engines.keys().await.map_err(|error| failed(error.0))?;
    let mut config =
        StoreConfig { runs_jobs: false, gateway: "a restore".to_owned(), ..engines.store_config(Budget::of_process()) };
    config.replicator.chunk_cache_memory = 0;
    let start = |database, catalog, zones| {
        let config = StoreConfig { database, ..config.clone() };
        Store::start(StoreParts { catalog, zones, random: environment.random.clone(), keys: keys.clone(), config })
    };
    let first = start(0, engines.catalog(), engines.zones());
    engines.serve(&first);
    let additional = (1..).zip(engines.additional()).map(|(number, own)| {
        let store = start(number, own.catalog.clone(), own.zones());
        own.serve(&store);
        store
    });
    let databases = Databases::new(&first, additional);
    let stores: Vec<&Store> = databases.all().iter().map(Arc::as_ref).collect();
    let restore = async {
        let findings = backup.restore(&stores, skips_damage, progress).await.map_err(|error| error.to_string())?;
        // A new database has recorded the first key of the file, which may be retired (C5).
        let current = first.master_keys().await.map_err(|error| error.to_string())?.current;
        for store in &stores {
            record_master_key(store.storage().catalog().into(), current).await.map_err(|error| error.0)?;
        }
        Ok::<_, String>(findings)
    };
    let findings = restore.await;
    databases.stop(STOP_MAX).await;
    findings.map(Some).map_err(|error| {
        failed(format!(
            "The restore failed: {error}. Empty the store before you try again \
             (docs/operations/backup-and-restore.md#restore-a-clustered-store). `cairn backup verify DESTINATION` lists damaged \
             files, and --skip-damaged restores the rest."
        ))
    })
}
