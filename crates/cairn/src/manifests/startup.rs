//! Creates the missing buckets and keys of `--manifest` and `--buckets` at startup. It is a client of the gateway's admin socket.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_admin_client::Client;
use cairn_admin_server::Admin;
use cairn_engines::ServeError;
use cairn_jobs::spawn_essential;
use cairn_operator::Gateway;
use cairn_operator::manifest::{self, Change, Manifest, Manifests, Mode, Outcome};
use tokio::sync::watch;

use super::{CHECKS, credentials_directory};
use crate::cli::ServeOptions;
use crate::logging::LogFormat;

/// The gateway stops waiting for the manifests' buckets, and starts without them, if no bucket has succeeded for this long.
const STALL_MAX: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

static FAILED_BUCKETS: AtomicU64 = AtomicU64::new(0);

/// How many buckets have failed or are refused. One that an administrator has deleted does not count.
pub fn failed_buckets() -> u64 {
    FAILED_BUCKETS.load(Ordering::Relaxed)
}

/// The manifests of a gateway.
pub struct Startup {
    /// The manifests that the next attempt applies. After the first attempt, these are the ones that have failed, or that declare
    /// something which was deleted. A retry notices when an administrator has restored the deleted item.
    pending: Vec<Manifest>,
    /// The errors in the files that do not stop the gateway from starting.
    refusals: Vec<String>,
    /// The number of buckets that `refusals` concern.
    refused: usize,
    directory: Option<PathBuf>,
    log_format: LogFormat,
    /// The warnings so far, so that a retry does not repeat them.
    logged: BTreeSet<String>,
}

/// What one attempt has achieved. A bucket is identified by its tenant and its name.
#[derive(Default)]
struct AttemptResults {
    findings: Vec<String>,
    /// The number of buckets without an error.
    succeeded: usize,
    /// The buckets that need no retry.
    done: BTreeSet<[String; 2]>,
    /// The buckets that an administrator has deleted.
    deleted: BTreeSet<[String; 2]>,
}

impl AttemptResults {
    fn add(&mut self, outcome: &Outcome) {
        let finding = |cause| format!("The {} was not applied in full: {cause}", outcome.declaration);
        self.findings.extend(outcome.errors.iter().chain(&outcome.skipped).map(finding));
        let name = || [outcome.tenant.clone(), outcome.bucket.clone()];
        if outcome.is_deleted {
            self.deleted.insert(name());
        }
        if outcome.errors.is_empty() {
            self.succeeded += 1;
            if outcome.skipped.is_empty() {
                self.done.insert(name());
            }
        }
    }
}

impl Startup {
    /// Reads the files before the store opens. An error in a file fails the start, unless an earlier release accepted it.
    pub fn read(options: &ServeOptions) -> Result<Option<Self>, ServeError> {
        if options.test_backup {
            return Ok(None);
        }
        let mut manifests = match &options.declared.manifest {
            Some(path) => manifest::read_at_start(path, CHECKS)
                .map_err(|errors| ServeError(format!("{}: {}", options.sources.name("manifest"), errors.join("\n"))))?,
            None => Manifests::default(),
        };
        let list = options.declared.bucket_list(&options.sources).map_err(ServeError)?;
        let option = options.sources.name("buckets");
        list.add_to(&mut manifests, option, CHECKS).map_err(|error| ServeError(format!("{option}: {error}")))?;
        if manifests.buckets.is_empty() && manifests.refusals.is_empty() {
            return Ok(None);
        }
        for warning in manifests.warnings {
            tracing::warn!("{warning}");
        }
        let refusal = |error| format!("This start skipped a bucket or a key of a manifest, and revoked no earlier key: {error}");
        let refusals: Vec<_> = manifests.refusals.into_iter().map(refusal).collect();
        for refusal in &refusals {
            tracing::warn!("{refusal}");
        }
        let directory = options.declared.credentials_dir.clone();
        Ok(Some(Self {
            pending: manifests.buckets,
            refusals,
            refused: manifests.refused,
            directory,
            log_format: options.monitoring.log_format,
            logged: BTreeSet::new(),
        }))
    }

    /// Starts a task that applies the manifests, and retries until all succeed or `stop` is true. Returns once the first attempt
    /// has ended, or has made no progress for [`STALL_MAX`].
    pub async fn create_missing(mut self, admin: Arc<Admin>, data: &Path, mut stop: watch::Receiver<bool>) {
        let gateway = Gateway::without_probes(Client::of_data(data));
        let directory = self.directory.take().unwrap_or_else(|| credentials_directory(data));
        FAILED_BUCKETS.store(self.pending.len() as u64, Ordering::Relaxed);
        let waiting = "The buckets of the manifests are not all created yet, because the store is slow or takes no changes.";
        admin.set_manifest_findings([self.refusals.as_slice(), &[waiting.to_owned()]].concat());
        let (progress, mut progressed) = watch::channel(());
        let attempts = async move {
            self.attempt(&admin, &gateway, &directory, Some(progress)).await;
            while !self.pending.is_empty() {
                tokio::time::sleep(RETRY_INTERVAL).await;
                self.attempt(&admin, &gateway, &directory, None).await;
            }
        };
        spawn_essential("manifests", async move {
            tokio::select! {
                () = Box::pin(attempts) => {}
                _ = stop.wait_for(|is_stopped| *is_stopped) => {}
            }
        });
        loop {
            match tokio::time::timeout(STALL_MAX, progressed.changed()).await {
                Ok(Ok(())) => {}
                // The sender was dropped, so the first attempt has ended.
                Ok(Err(_)) => return,
                Err(_) => return tracing::warn!("the store takes no changes, so the manifests' buckets are created later"),
            }
        }
    }

    /// Reports each success on `progress`, and closes it at the end.
    async fn attempt(&mut self, admin: &Admin, gateway: &Gateway, directory: &Path, progress: Option<watch::Sender<()>>) {
        let mut pending = std::mem::take(&mut self.pending);
        let mut results = AttemptResults { findings: self.refusals.clone(), ..AttemptResults::default() };
        let report = |outcome: Outcome| {
            self.log(&outcome);
            results.add(&outcome);
            if outcome.errors.is_empty()
                && let Some(progress) = &progress
            {
                progress.send_replace(());
            }
        };
        if let Err(failure) = manifest::apply(gateway, &pending, Mode::CreateMissing, Some(directory), report).await {
            self.warn(format!("cannot apply the manifests, and will retry: {}", failure.message));
            results.findings.push(format!("The buckets of the manifests were not created: {}", failure.message));
        }
        let AttemptResults { findings, succeeded, done, deleted } = results;
        admin.set_manifest_findings(findings);
        let failed = pending.len() - succeeded;
        let name_of = |manifest: &Manifest| [manifest.tenant.clone(), manifest.name.to_string()];
        pending.retain(|manifest| !done.contains(&name_of(manifest)));
        for manifest in &mut pending {
            if deleted.contains(&name_of(manifest)) {
                manifest.stop_creating();
            }
        }
        FAILED_BUCKETS.store((failed + self.refused) as u64, Ordering::Relaxed);
        self.pending = pending;
    }

    fn log(&mut self, outcome: &Outcome) {
        let declaration = &outcome.declaration;
        if !outcome.changes.is_empty() && outcome.errors.is_empty() {
            let changes: Vec<_> = outcome.changes.iter().map(Change::summary).collect();
            self.log_format.announce(&format!("Created from the {declaration}: {}", changes.join(", ")));
        }
        for note in outcome.notes.iter().chain(&outcome.warnings).chain(&outcome.skipped) {
            self.warn(format!("the {declaration}: {note}"));
        }
        for error in &outcome.errors {
            self.warn(format!("cannot apply the {declaration}, and will retry: {error}"));
        }
    }

    fn warn(&mut self, message: String) {
        if !self.logged.contains(&message) {
            tracing::warn!("{message}");
            self.logged.insert(message);
        }
    }
}
