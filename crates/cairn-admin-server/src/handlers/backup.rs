//! Backups, and the export of the master keys that a restore needs ([`cairn_maintenance::backup`]).

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use cairn_admin_api::{
    self as api, BackupState, ExportedMasterKey, ExportedMasterKeys, FailureCode, NewBackup, Secret, endpoints,
};
use cairn_catalog::CatalogError;
use cairn_disk::Environment;
use cairn_jobs::RunEnd;
use cairn_maintenance::backup::BackupRun;
use cairn_store::secrets::MasterKey;

use crate::error::{ApiError, ApiResult};
use crate::routes::Routes;
use crate::{Admin, Mode};

const HOLD_DEFAULT: Duration = Duration::from_hours(6);
const HOLD_MAX: Duration = Duration::from_hours(7 * 24);

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(async |context, endpoints::StartBackup(body)| start(&context.admin, body))
        .on(async |context, endpoints::GetBackup()| {
            let none = || ApiError::not_found("no backup has run since the gateway started");
            context.admin.backups.latest().ok_or_else(none)
        })
        .on(async |context, endpoints::StopBackup()| {
            context.admin.backups.stop().await.ok_or_else(|| ApiError::not_found("no backup is running"))
        })
        .on(async |context, endpoints::ExportMasterKeys(_)| export(&context.admin).await)
}

fn start(admin: &Admin, request: NewBackup) -> ApiResult<api::Backup> {
    let services = admin.services()?;
    let Mode::Directories(log) = &services.first.backend.form else {
        return Err(ApiError::invalid(
            "this store is clustered, and only an embedded store can be backed up this way. Back up PostgreSQL and the master key \
             file instead (docs/operations/clustered-backup.md).",
        ));
    };
    let path = PathBuf::from(&request.directory);
    let hold = request.hold_seconds.map_or(HOLD_DEFAULT, Duration::from_secs);
    if !path.is_absolute() {
        return Err(ApiError::invalid("the backup directory must be an absolute path, because the gateway writes to it"));
    }
    if hold.is_zero() || hold > HOLD_MAX {
        return Err(ApiError::invalid("the hold must be from 1 second to 7 days"));
    }
    // This request holds `Lock::Directory`, so no other backup can start after this check.
    if let Some(running) = admin.backups.latest().filter(|latest| latest.state == BackupState::Running) {
        let message = format!("a backup to {} is already running; see `cairn backup status`", running.directory);
        return Err(ApiError::new(FailureCode::Exists, message));
    }
    let zones = admin.config.zone_locations.iter().map(|(_, location)| PathBuf::from(location));
    let store_directories: Vec<PathBuf> = std::iter::once(admin.config.data.clone()).chain(zones).collect();
    let environment = Environment::real();
    let mut run = BackupRun::new(environment.clone(), log.store(), path.clone());
    run.takes_over = request.take_over;
    let run = Arc::new(run);
    admin.backups.set_latest(run.clone(), request.directory);
    let store = services.first.store.clone();
    let log = log.clone();
    let backup = run.clone();
    // The backup's disk may hang, so only the worker thread that runs this task accesses it, even to check the location.
    let task = run.control.task(async move {
        let snapshot =
            || log.reader().map(|state| state.snapshot()).map_err(|error| CatalogError::Unavailable(error.to_string()));
        check_location(&path, &store_directories)?;
        backup.run(&store, snapshot, hold).await.map(|()| RunEnd::Done).map_err(|error| error.to_string())
    });
    environment.executor.spawn_worker("backup", Box::pin(task));
    admin.backups.latest().ok_or_else(|| ApiError::unavailable("the backup did not start"))
}

/// Rejects a path inside the store's own directories, also through a symbolic link. Such a backup would be lost with the store.
fn check_location(path: &Path, own: &[PathBuf]) -> Result<(), String> {
    let resolved = match path.canonicalize() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => path.parent().unwrap_or(path).canonicalize(),
        resolved => resolved,
    };
    let resolved = resolved.map_err(|error| {
        format!("{}: {error}. Its parent directory must exist, and the gateway must be able to write there", path.display())
    })?;
    match own.iter().find(|own| resolved.starts_with(own.canonicalize().as_ref().unwrap_or(own))) {
        Some(own) => {
            Err(format!("{} is inside the store's directory {}. Name one on another disk", path.display(), own.display()))
        }
        None => Ok(()),
    }
}

async fn export(admin: &Admin) -> ApiResult<ExportedMasterKeys> {
    let services = admin.services()?;
    let unverified = super::vault::verify(admin).await?;
    if services.first.backend.key_shares.is_none() {
        return Err(ApiError::invalid(
            "the master keys of a clustered store are in its --master-key-file. Copy that file instead.",
        ));
    }
    // A wrapped key stays wrapped, so that an export cannot bypass Vault (K1).
    let exported = |key: &MasterKey| {
        let text = services.first.backend.file_keys.ciphertext(key.id()).map_or_else(|| hex::encode(key.expose()), str::to_owned);
        ExportedMasterKey { id: key.id().to_string(), key: Secret(text) }
    };
    Ok(ExportedMasterKeys {
        store: services.first.backend.store().to_string(),
        keys: services.first.store.key_ring().keys().map(exported).collect(),
        unverified,
    })
}
