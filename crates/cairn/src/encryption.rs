//! What a starting gateway does about encryption: it selects the master key, and warns until that key is backed up (C5).

use cairn_engines::ServeError;
use cairn_engines::clustered::record_master_key;
use cairn_store::Store;
use cairn_store::administration::AdministrationError;
use cairn_store::api::Author;
use cairn_store::directory::tenant_by_id;
use cairn_store::secrets::SecretError;
use cairn_types::TenantId;

use crate::foundation::Engines;

/// Printed at startup until an administrator confirms the backup.
pub const BACKUP_WARNING: &str = "WARNING: this store has encryption keys. Losing the master key loses every object that is \
    encrypted with SSE-S3 or SSE-KMS. Back it up (docs/operations/backup-and-restore.md), then run `cairn admin master-key \
    confirm-backup`.";

fn failed(error: AdministrationError) -> ServeError {
    ServeError(match error {
        AdministrationError::Secret(SecretError::UnknownKey(id)) => format!(
            "the store needs master key {id}, which this gateway does not have. Encrypted objects cannot be read without it. Set \
             --master-key-file to a file that has it, such as the exported one (docs/operations/backup-and-restore.md). \
             Nothing was changed."
        ),
        other => format!("cannot prepare the encryption keys: {other}. Start Cairn again when the catalog is available."),
    })
}

/// Makes the store encrypt with its current master key, and fails if a key that it needs is missing.
pub async fn select_master_key(store: &Store) -> Result<(), ServeError> {
    store.select_master_key().await.map(drop).map_err(failed)
}

/// Turns encryption on if the store is new. A store is new until its first tenant exists, so a crash cannot skip this.
pub async fn enable_if_new(store: &Store) -> Result<(), ServeError> {
    if tenant_by_id(store, TenantId::DEFAULT).await.map_err(failed)?.is_none() {
        store.encrypt_new_objects(Author::SETUP, true).await.map_err(|error| failed(error.into()))?;
    }
    Ok(())
}

/// Prepares the additional databases of a sharded store. Returns whether [`BACKUP_WARNING`] applies.
pub async fn prepare(store: &Store, engines: &Engines) -> Result<bool, ServeError> {
    if !engines.additional().is_empty() {
        // Create the store key now and not at the first request, so that backups of the first database have the key before any
        // additional database needs it.
        store.ensure_store_key().await.map_err(|error| failed(error.into()))?;
    }
    let keys = store.master_keys().await.map_err(|error| failed(error.into()))?;
    // A database that has just joined recorded the first key of the master key file, which may be retired, so record the current
    // key instead. Databases without a verified primary can be skipped, because one that has just joined has a primary.
    for database in engines.additional().iter().filter(|database| database.catalog.machine().verified_primary().is_some()) {
        record_master_key(database.catalog.notes(), keys.current).await?;
    }
    Ok(keys.protect_objects() && !keys.is_backed_up)
}
