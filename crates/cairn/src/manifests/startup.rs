//! Applies `--manifest` and `--buckets` at startup: it creates the missing buckets, and withdraws what earlier versions have
//! granted (K7). It is a client of the gateway's admin socket.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use cairn_admin_client::Client;
use cairn_admin_server::Admin;
use cairn_config::command;
use cairn_engines::ServeError;
use cairn_jobs::spawn_essential;
use cairn_operator::Gateway;
use cairn_operator::manifest::{self, Change, Declaration, Manifest, Manifests, Mode, Outcome};
use tokio::sync::watch;

use super::{CHECKS, credentials_directory};
use crate::cli::ServeOptions;
use crate::logging::LogFormat;

/// The gateway stops waiting for the manifests' buckets, and starts without them, if no bucket has succeeded for this long.
const STALL_MAX: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

static FAILED_BUCKETS: AtomicU64 = AtomicU64::new(0);

/// How many buckets have failed. One that an administrator has deleted does not count.
pub fn failed_buckets() -> u64 {
    FAILED_BUCKETS.load(Ordering::Relaxed)
}

/// The manifests of a gateway.
pub struct Startup {
    /// The manifests that the next attempt applies. After the first attempt, these are the ones that have failed, or that leave
    /// something to an administrator. A retry notices when the administrator has acted.
    pending: Vec<Manifest>,
    /// It is present until the gateway has found the buckets that only earlier starts have declared.
    declared: Option<Declaration>,
    /// Set until the first attempt has ended.
    holds_lifecycle: Arc<AtomicBool>,
    directory: Option<PathBuf>,
    log_format: LogFormat,
    /// The warnings so far, so that a retry does not repeat them.
    logged: BTreeSet<String>,
}

fn name_of(manifest: &Manifest) -> [String; 2] {
    [manifest.tenant.clone(), manifest.name.to_string()]
}

impl Startup {
    /// Reads the files before the store opens. An error in a file fails the start. Returns `None` if nothing is declared.
    pub fn read(options: &ServeOptions) -> Result<Option<Self>, ServeError> {
        if options.test_backup {
            return Ok(None);
        }
        let mut manifests = match &options.declared.manifest {
            Some(path) => manifest::read(std::slice::from_ref(path), None, CHECKS)
                .map_err(|errors| ServeError(format!("{}: {}", options.sources.name("manifest"), errors.join("\n"))))?,
            None => Manifests::default(),
        };
        let directory = options.declared.credentials_dir.clone();
        let list = options.declared.bucket_list(&options.sources).map_err(ServeError)?;
        let option = options.sources.name("buckets");
        list.add_to(&mut manifests, option, CHECKS).map_err(|error| ServeError(format!("{option}: {error}")))?;
        if manifests.buckets.is_empty() {
            return Ok(None);
        }
        let keys = directory.as_deref().map_or_default(|directory| command::path_option("--credentials-dir", directory));
        let file = options.declared.manifest.as_deref().map(|path| command::quoted_path(path) + &keys);
        manifests.buckets.iter_mut().for_each(|manifest| manifest.file.clone_from(&file));
        for warning in manifests.warnings {
            tracing::warn!("{warning}");
        }
        Ok(Some(Self {
            declared: Some(Declaration::of(&manifests.buckets)),
            holds_lifecycle: Arc::new(AtomicBool::new(true)),
            pending: manifests.buckets,
            directory,
            log_format: options.monitoring.log_format,
            logged: BTreeSet::new(),
        }))
    }

    /// The flag that keeps the lifecycle job from applying a rule that this start is about to withdraw.
    pub fn lifecycle_hold(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.holds_lifecycle)
    }

    /// Starts a task that applies the manifests, and retries until all succeed or `stop` is true. Returns once the first attempt
    /// has ended, or has made no progress for [`STALL_MAX`].
    pub async fn create_missing(mut self, admin: Arc<Admin>, data: &Path, mut stop: watch::Receiver<bool>) {
        let gateway = Gateway::without_probes(Client::of_data(data));
        let directory = self.directory.take().unwrap_or_else(|| credentials_directory(data));
        FAILED_BUCKETS.store(self.pending.len() as u64, Ordering::Relaxed);
        let waiting =
            "The buckets of the manifests are not all created or narrowed yet, because the store is slow or takes no changes.";
        admin.set_manifest_findings(vec![waiting.to_owned()]);
        let (progress, mut progressed) = watch::channel(());
        let attempts = async move {
            self.attempt(&admin, &gateway, &directory, Some(progress)).await;
            self.holds_lifecycle.store(false, Ordering::Release);
            while !self.pending.is_empty() || self.declared.is_some() {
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
                Err(_) => {
                    return tracing::warn!("the store takes no changes, so the manifests' buckets are created or narrowed later");
                }
            }
        }
    }

    /// Reports each success on `progress`, and closes it at the end.
    async fn attempt(&mut self, admin: &Admin, gateway: &Gateway, directory: &Path, progress: Option<watch::Sender<()>>) {
        let mut pending = std::mem::take(&mut self.pending);
        let mut failures = Vec::new();
        if let Some(declared) = &self.declared {
            match declared.dropped(gateway).await {
                Ok(dropped) => {
                    pending.extend(dropped);
                    self.declared = None;
                }
                Err(failure) => failures.push(failure.message),
            }
        }
        let mut outcomes = BTreeMap::new();
        let report = |outcome: Outcome| {
            self.log(&outcome);
            if outcome.errors.is_empty()
                && let Some(progress) = &progress
            {
                progress.send_replace(());
            }
            outcomes.insert([outcome.tenant.clone(), outcome.bucket.clone()], outcome);
        };
        let applied = manifest::apply(gateway, &pending, Mode::Start, Some(directory), report).await;
        failures.extend(applied.err().map(|failure| failure.message));
        failures.dedup();
        let mut findings = Vec::new();
        for failure in failures {
            self.warn(format!("cannot apply the manifests, and will retry: {failure}"));
            findings.push(format!("The buckets of the manifests were not created or narrowed: {failure}"));
        }
        for outcome in outcomes.values() {
            let finding = |cause| format!("The {} was not applied in full: {cause}", outcome.declaration);
            findings.extend(outcome.errors.iter().chain(&outcome.skipped).map(finding));
        }
        admin.set_manifest_findings(findings);
        let succeeded = outcomes.values().filter(|outcome| outcome.errors.is_empty()).count();
        let failed = (pending.len() - succeeded).max(usize::from(self.declared.is_some()));
        FAILED_BUCKETS.store(failed as u64, Ordering::Relaxed);
        pending.retain_mut(|manifest| {
            let Some(outcome) = outcomes.get(&name_of(manifest)) else { return true };
            manifest.advance(outcome);
            !outcome.errors.is_empty() || !outcome.skipped.is_empty() || outcome.is_deleted
        });
        self.pending = pending;
    }

    fn log(&mut self, outcome: &Outcome) {
        let declaration = &outcome.declaration;
        for change in &outcome.withdrawn {
            let text = format!("Narrowed by the {declaration}: {:.1000}", change.to_string());
            self.log_format.announce(&cairn_config::escape::line(&text));
        }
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
