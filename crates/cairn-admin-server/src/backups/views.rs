//! The admin API's form of a backup and of its runs.

use cairn_admin_api::{self as api, BackupState};
use cairn_jobs::RunEnd;
use cairn_maintenance::backup::{BackupRun, Manifest, NamedObject};

use crate::views::iso8601;

pub(super) const STOPPED: &str = "it was stopped";

/// A run of this gateway that has ended in this way, or is still running.
pub(super) fn of_run(run: &BackupRun, directory: &str, end: Option<RunEnd>) -> api::Backup {
    let progress = run.progress();
    let (state, problem) = match end {
        None => (BackupState::Running, None),
        Some(RunEnd::Done) if progress.lacks_key => (BackupState::NeedsKey, None),
        Some(RunEnd::Done) => (with_key(progress.lacking.is_empty()), None),
        Some(RunEnd::Stopped) => (BackupState::Failed, Some(STOPPED.to_owned())),
        Some(RunEnd::Failed(problem)) => (BackupState::Failed, Some(problem)),
    };
    api::Backup {
        id: format!("{:016x}", run.id()),
        state,
        directory: directory.to_owned(),
        contents: progress.manifest.as_ref().map(backup_contents),
        blobs_copied: progress.blobs_copied,
        bytes_copied: progress.bytes_copied,
        bytes_reused: progress.bytes_reused,
        lacking: backup_objects(progress.lacking),
        preserved: backup_objects(progress.preserved),
        problem,
        pruning_problem: progress.pruning_problem,
        last_complete: None,
        old: false,
        schedule: None,
    }
}

/// The state of a generation whose master key is saved.
pub(super) fn with_key(has_all_objects: bool) -> BackupState {
    if has_all_objects { BackupState::Done } else { BackupState::Partial }
}

/// Describes a generation.
pub fn backup_contents(manifest: &Manifest) -> api::BackupContents {
    api::BackupContents {
        store: manifest.store.to_string(),
        generation: manifest.generation,
        taken: iso8601(manifest.taken_ms),
        rows: manifest.total(|database| database.rows),
        blobs: manifest.total(|database| database.blobs),
        blob_bytes: manifest.total(|database| database.blob_bytes),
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
