//! Restores a backup into empty PostgreSQL databases and SeaweedFS clusters, for `cairn backup restore` or a starting gateway.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cairn_admin_api::Failure;
use cairn_admin_client::ClientResult;
use cairn_disk::Environment;
use cairn_engines::ServeError;
use cairn_engines::clustered::{peek_store, record_master_key};
use cairn_engines::master_key::FileKeys;
use cairn_maintenance::backup::{Backup, BackupError, Findings};
use cairn_maintenance::migration::{self, MigrationState};
use cairn_store::{Databases, Store, StoreConfig, StoreParts};
use tokio::time::{Instant, timeout};

use super::{REVIVED_KEYS, STOP_MAX, failed, source};
use crate::cli::ServeOptions;
use crate::foundation::{Engines, Foundation};
use crate::master_key;
use crate::memory::Budget;

/// How often a gateway that restores, or waits for a restore, says so.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);
/// How long a starting gateway waits to learn whether the catalog is new, and whether its keys fit the backup.
const PEEK_TIMEOUT: Duration = Duration::from_secs(5);

/// Restores the backup that a gateway's settings name, if the catalog is empty. Only one gateway does that, and the others wait
/// for it (S6).
pub async fn restore_if_empty(options: &ServeOptions, file: &FileKeys) -> Result<(), ServeError> {
    let Some(source) = options.backup.source() else { return Ok(()) };
    let environment = Environment::real();
    let foundation = Foundation::of(&options.data, options, Budget::of_process())?;
    let name = options.sources.name("backup.restore_from");
    let refused = |cause: &dyn std::fmt::Display| ServeError(format!("cannot restore the backup of {name}: {cause}"));
    let medium = || source::medium(&source).map_err(|failure| BackupError::Refused(failure.message));
    let open = async || {
        let keys = file.ring().ok_or_else(|| BackupError::MissingKey("the master key file is empty".to_owned()))?;
        let backup = Backup::open(medium()?, Some(&keys), options.backup.restore_generation).await?;
        backup.select_keys(&keys)?;
        backup.check_databases(1 + options.file_databases.len()).map(|()| backup)
    };
    // Opening a new catalog binds it to the master key (C5). Without a primary it is unknown whether the catalog is new, and a
    // backup that is gone must not keep the gateways from an election (P14).
    let found = timeout(PEEK_TIMEOUT, peek_store(&foundation.catalog_settings()[0])).await.ok().and_then(Result::ok);
    if !matches!(found, Some(Some(_)))
        && let Ok(Err(error)) = timeout(PEEK_TIMEOUT, Box::pin(open())).await
        && (found.is_some() || matches!(error, BackupError::MissingKey(_)))
    {
        return Err(refused(&error));
    }
    let engines = Box::pin(foundation.open(&environment, file.clone())).await?;
    let catalog = engines.catalog();
    let outcome = async {
        if Backup::is_empty(&catalog).await.map_err(failed)? {
            let backup = Box::pin(open()).await.map_err(failed)?;
            let total = backup.manifest.total(|database| database.blob_bytes);
            let mut next_report = Instant::now();
            let progress = |bytes| {
                if Instant::now() >= next_report {
                    next_report = Instant::now() + REPORT_INTERVAL;
                    tracing::info!(bytes, total, "restoring the backup");
                }
            };
            if let Some(findings) = Box::pin(fill(&backup, &environment, &engines, false, progress)).await? {
                let (generation, lost) = (backup.manifest.generation, findings.lacking.len());
                tracing::warn!(generation, lost, "Restored the backup. {REVIVED_KEYS} See `cairn admin catalog status`.");
            }
        }
        let mut next_report = Instant::now();
        while migration::moved(&catalog).await.map_err(failed)? == MigrationState::Restoring {
            if Instant::now() >= next_report {
                next_report = Instant::now() + REPORT_INTERVAL;
                tracing::warn!(
                    "waiting for the restore of the backup. If no gateway logs its progress, it was interrupted: empty the \
                     store, and restore it again (docs/operations/backup-and-restore.md#restore-a-clustered-store)"
                );
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        if Backup::is_empty(&catalog).await.map_err(failed)? {
            return Err(failed("an additional catalog database is not empty"));
        }
        Ok(())
    };
    let outcome = outcome.await;
    engines.close().await;
    outcome.map_err(|failure: Failure| refused(&failure.message))
}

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
