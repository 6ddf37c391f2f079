//! The state of the gateway's most recent backup.

use std::sync::Arc;
use std::time::Duration;

use cairn_admin_api::{self as api, BackupState};
use cairn_jobs::RunEnd;
use cairn_maintenance::backup::{BackupRun, Manifest, NamedObject};
use parking_lot::Mutex;

use crate::views::iso8601;

/// How long a request or a shutdown waits for a run to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The backups of a gateway.
#[derive(Default)]
pub struct Backups {
    /// The running or most recent backup, and its directory.
    latest: Mutex<Option<(Arc<BackupRun>, String)>>,
}

impl Backups {
    /// Records a backup that is starting.
    pub(crate) fn set_latest(&self, run: Arc<BackupRun>, directory: String) {
        *self.latest.lock() = Some((run, directory));
    }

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
        let (run, _) = self.latest.lock().clone()?;
        if run.control.end().is_some() {
            return None;
        }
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
