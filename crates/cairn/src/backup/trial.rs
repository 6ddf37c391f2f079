//! `cairn backup verify --restore-in`: restores a backup into a temporary store, audits that, and deletes it.
//!
//! The store has no listener and runs only the audit, so it contacts no remote. Its master keys stay in memory, because its
//! directory is often on the backup's disk (K1).

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_admin_api::Failure;
use cairn_admin_client::output::Output;
use cairn_admin_client::{ClientResult, Progress, bytes, count};
use cairn_disk::{Clock as _, Disk as _, RealDisk, SystemClock};
use cairn_engines::embedded::Engines;
use cairn_jobs::RunEnd;
use cairn_maintenance::audit::{AuditOptions, AuditReport, Audits, DamagedVersion, JOB_NAME};
use cairn_maintenance::backup::{Backup, NamedObject};
use cairn_store::Store;
use cairn_store::api::Author;
use cairn_store::secrets::MasterKey;
use cairn_types::ids::ZONE_COUNT;
use serde::Serialize;

use super::{failed, progress, with_new_store};
use crate::data_directory::{resolve_outside, zone_locations};
use crate::foundation::DISK_BYTES_MIN;
use crate::serve::wait_for_signal;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The most problems that an error names.
const NAMED_MAX: usize = 10;

/// What the audit of the restored store has found.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Restored {
    versions: u64,
    bytes: u64,
    /// The versions whose bytes match their ETag, checksum or authentication tags.
    verified: u64,
    /// The versions that were read but not compared, because they use SSE-C or a disabled key, or have no digest.
    unchecked: u64,
}

impl Restored {
    pub fn text(&self) -> String {
        let unchecked = match self.unchecked {
            0 => String::new(),
            number => format!(" {number} could only be read, because of SSE-C, a disabled KMS key or a missing checksum."),
        };
        format!(
            "The backup restores. A temporary store had {} ({}), and its audit verified {}.{unchecked}",
            count(self.versions, "version", "versions"),
            bytes(self.bytes),
            self.verified
        )
    }
}

/// Resolves the directory for the temporary store, and checks that it is suitable. `directory` has that of the backup, if any.
pub async fn check_location(backup: &Backup, directory: &[PathBuf], parent: &Path) -> ClientResult<PathBuf> {
    backup.check_databases(1).map_err(Failure::invalid)?;
    let parent = resolve_outside(parent, directory).await.map_err(Failure::invalid)?;
    if !parent.is_dir() {
        return Err(Failure::invalid(format!("{} is not a directory. Create it, or name another one.", parent.display())));
    }
    let needed = (backup.manifest.blob_bytes + backup.manifest.row_bytes) * ZONE_COUNT as u64 + DISK_BYTES_MIN;
    let free = RealDisk::new().free_bytes(&parent).await.map_err(failed)?;
    if free < needed {
        let parent = parent.display();
        let free = bytes(free);
        let needed = bytes(needed);
        return Err(Failure::invalid(format!(
            "{parent} has {free} free, and the restore needs {needed}. Name another directory."
        )));
    }
    Ok(parent)
}

/// Fails unless the backup restores, and the audit finds no problem apart from the objects that the backup is known to lack.
pub async fn run(backup: &Backup, keys: &[MasterKey], parent: &Path, output: Output) -> ClientResult<Restored> {
    let stop_signal = wait_for_signal();
    let scratch = tempfile::Builder::new().prefix("cairn-restore-").permissions(Permissions::from_mode(0o700)).tempdir_in(parent);
    let scratch = scratch.map_err(|error| Failure::invalid(format!("Cannot create the temporary store: {error}.")))?;
    let zones = zone_locations(scratch.path(), &[]).map_err(failed)?;
    let work = async move |_: &Engines, store: &Store| {
        tokio::select! {
            restored = Box::pin(restore_and_audit(backup, store, output)) => restored,
            () = stop_signal => Err(failed("it was interrupted")),
        }
    };
    let restored = Box::pin(with_new_store(backup, &zones, keys, work)).await;
    if let Err(error) = scratch.close() {
        output.warning(&format!("Cannot delete the temporary store: {error}. Delete it yourself."));
    }
    restored.map_err(|failure| failed(format!("The test of the restore failed: {}.", failure.message)))
}

async fn restore_and_audit(backup: &Backup, store: &Store, output: Output) -> ClientResult<Restored> {
    let findings = backup.restore(&[store], false, progress(output, backup, "Restoring the backup.")).await.map_err(failed)?;
    let report = audit(store, output).await?;
    let objects = report.objects;
    let contents = &report.contents;
    let is_lacking = |version: &DamagedVersion| findings.lacking.iter().any(|object| is_same_version(object, version));
    let unexpected: Vec<&DamagedVersion> = report.damaged.iter().filter(|version| !is_lacking(version)).collect();
    let has_only_known_gaps = !findings.lacking.is_empty()
        && unexpected.is_empty()
        && objects.damaged <= findings.lacking.len() as u64
        && contents.is_whole();
    if !(report.is_intact() || has_only_known_gaps) {
        let versions = unexpected.iter().map(|version| format!("{:?} in {}: {}", version.key, version.bucket, version.problem));
        let others = report.wrong.iter().map(|problem| format!("{:?}", problem.words));
        let problems: Vec<String> = versions.chain(others).take(NAMED_MAX).collect();
        return Err(failed(format!(
            "the audit of the restored store found problems: {}. The original may have them too, so run `cairn admin data-audit \
             start`",
            problems.join("; ")
        )));
    }
    let unchecked = contents.customer_key + contents.key_unavailable + contents.no_digest;
    Ok(Restored { versions: objects.versions, bytes: objects.bytes, verified: contents.verified, unchecked })
}

fn is_same_version(object: &NamedObject, version: &DamagedVersion) -> bool {
    object.bucket == version.bucket && object.key == version.key && object.version_id.as_ref() == Some(&version.version_id)
}

async fn audit(store: &Store, output: Output) -> ClientResult<AuditReport> {
    let audits = Audits::attach(store);
    // The audit job does not start until it is known not to be paused. The backup may also record a pause from the original
    // store.
    store.jobs().set_paused(Author::SETUP, JOB_NAME, false).await.map_err(failed)?;
    // The audit needs no rate limit, because no client competes for the disk. It need not wait for writes to settle either,
    // because none is in progress.
    let options = AuditOptions { bytes_per_second: 1 << 40, settle: Duration::ZERO, ..AuditOptions::default() };
    audits.start(options, SystemClock::new().wall_time()).await.map_err(failed)?;
    let mut progress = Progress::new(output);
    loop {
        progress.show("Auditing the restored store.", None);
        tokio::time::sleep(POLL_INTERVAL).await;
        let report = audits.report().await.map_err(failed)?.ok_or_else(|| failed("the audit did not start"))?;
        match &report.end {
            None => {}
            Some(RunEnd::Done) => return Ok(report),
            Some(RunEnd::Stopped) => return Err(failed("the audit was stopped")),
            Some(RunEnd::Failed(reason)) => return Err(failed(format!("the audit failed: {reason}"))),
        }
    }
}
