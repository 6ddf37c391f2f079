//! Backups, and the export of the master keys that a restore needs ([`cairn_maintenance::backup`]).

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cairn_admin_api::{
    self as api, BackupState, ExportedMasterKey, ExportedMasterKeys, FailureCode, NewBackup, Secret, endpoints,
};
use cairn_catalog::CatalogError;
use cairn_disk::Environment;
use cairn_jobs::RunEnd;
use cairn_maintenance::backup::{BackupRun, Manifest, NamedObject};
use cairn_store::secrets::MasterKey;
use parking_lot::Mutex;

use super::directory::iso8601;
use crate::error::{ApiError, ApiResult};
use crate::router::Routes;
use crate::{Admin, Mode};

const HOLD_DEFAULT: Duration = Duration::from_hours(6);
const HOLD_MAX: Duration = Duration::from_hours(7 * 24);
/// How long a request or a shutdown waits for a run to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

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

/// The backups of a gateway.
#[derive(Default)]
pub struct Backups {
    /// The gateway's data directory.
    pub(crate) data: OnceLock<PathBuf>,
    /// The running or most recent backup, and its directory.
    latest: Mutex<Option<(Arc<BackupRun>, String)>>,
}

impl Backups {
    /// The running or most recent backup since the gateway started.
    pub fn latest(&self) -> Option<api::Backup> {
        let (run, directory) = self.latest.lock().clone()?;
        let end = run.control.end();
        let progress = run.progress();
        let (state, problem) = match end {
            None => (BackupState::Running, None),
            Some(RunEnd::Done) if progress.lacking.is_empty() => (BackupState::Done, None),
            Some(RunEnd::Done) => (BackupState::Partial, None),
            Some(RunEnd::Stopped) => (BackupState::Failed, Some("it was stopped".to_owned())),
            Some(RunEnd::Failed(problem)) => (BackupState::Failed, Some(problem)),
        };
        Some(api::Backup {
            id: format!("{:016x}", run.id()),
            state,
            directory,
            contents: progress.manifest.as_ref().map(backup_contents),
            blobs_copied: progress.blobs_copied,
            bytes_copied: progress.bytes_copied,
            bytes_reused: progress.bytes_reused,
            lacking: backup_objects(progress.lacking),
            preserved: backup_objects(progress.preserved),
            problem,
        })
    }

    /// Stops the running backup, and waits a limited time for it. Returns `None` if none is running.
    pub(crate) async fn stop(&self) -> Option<api::Backup> {
        let (run, _) = self.latest.lock().clone().filter(|(run, _)| run.control.end().is_none())?;
        run.control.stop();
        run.control.wait(STOP_TIMEOUT).await;
        self.latest()
    }
}

/// Describes a backup.
pub fn backup_contents(manifest: &Manifest) -> api::BackupContents {
    api::BackupContents {
        store: manifest.store.to_string(),
        taken: iso8601(manifest.taken_ms),
        rows: manifest.rows,
        blobs: manifest.blobs,
        blob_bytes: manifest.blob_bytes,
        master_keys: manifest.master_keys.clone(),
        lacking_objects: manifest.lacking_objects,
    }
}

/// The API's form of a backup's objects.
pub fn backup_objects(objects: Vec<NamedObject>) -> Vec<api::BackupObject> {
    let object = |NamedObject { tenant, bucket, key, version_id, upload_id }| api::BackupObject {
        tenant,
        bucket,
        key,
        version_id,
        upload_id,
    };
    objects.into_iter().map(object).collect()
}

fn start(admin: &Admin, request: NewBackup) -> ApiResult<api::Backup> {
    let database = admin.database()?;
    let Mode::Directories(log) = &database.backend.form else {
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
    // Mutations run one at a time, so no other backup starts meanwhile.
    if let Some(running) = admin.backups.latest().filter(|latest| latest.state == BackupState::Running) {
        let message = format!("a backup to {} is already running; see `cairn backup status`", running.directory);
        return Err(ApiError::new(FailureCode::Exists, message));
    }
    let zones = admin.zone_locations.iter().map(|(_, location)| PathBuf::from(location));
    let own: Vec<PathBuf> = admin.backups.data.get().cloned().into_iter().chain(zones).collect();
    let environment = Environment::real();
    let mut run = BackupRun::new(environment.clone(), log.store(), path.clone());
    run.takes_over = request.take_over;
    let run = Arc::new(run);
    *admin.backups.latest.lock() = Some((run.clone(), request.directory));
    let store = database.store.clone();
    let log = log.clone();
    let backup = run.clone();
    // The backup's disk may hang, so only this thread touches it.
    let task = run.control.task(async move {
        let snapshot =
            || log.reader().map(|state| state.snapshot()).map_err(|error| CatalogError::Unavailable(error.to_string()));
        check_location(&path, &own)?;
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
    let database = admin.database()?;
    let unverified = super::vault::verify(admin).await?;
    if database.backend.key_shares.is_none() {
        return Err(ApiError::invalid(
            "the master keys of a clustered store are in its --master-key-file. Copy that file instead.",
        ));
    }
    // A wrapped key stays wrapped, so that an export cannot bypass Vault (K1).
    let exported = |key: &MasterKey| {
        let text = database.backend.file_keys.ciphertext(key.id()).map_or_else(|| hex::encode(key.expose()), str::to_owned);
        ExportedMasterKey { id: key.id().to_string(), key: Secret(text) }
    };
    Ok(ExportedMasterKeys {
        store: database.backend.store().to_string(),
        keys: database.store.key_ring().keys().map(exported).collect(),
        unverified,
    })
}
