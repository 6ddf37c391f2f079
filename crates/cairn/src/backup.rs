//! `cairn backup`. The gateway creates a backup, and restores a part of one. The other commands need no gateway (ADR 44).

pub mod clustered;
pub mod settings;
mod source;
mod trial;

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use cairn_admin_api::socket::SOCKET_NAME;
use cairn_admin_api::{BackupContents, BackupObject, Failure, FailureCode};
use cairn_admin_client::commands::backup::{self as online, Destination, describe, describe_lacking, exit_status};
use cairn_admin_client::commands::backup_restore::{self, PART, Part};
use cairn_admin_client::output::Output;
use cairn_admin_client::{Client, ClientResult, Progress, count, percent};
use cairn_admin_server::{backup_contents, backup_objects};
use cairn_catalog::embedded::log::replicated::ZoneLocation;
use cairn_disk::zone_directory;
use cairn_disk::{Clock, Environment, SystemClock};
use cairn_engines::embedded::Engines;
use cairn_maintenance::backup::{Backup, Findings};
use cairn_store::secrets::{KeyRing, MasterKey};
use cairn_store::{Store, StoreConfig, StoreParts};
use cairn_types::ZoneName;
use cairn_types::ids::ZONE_COUNT;
use clap::{Args, Subcommand};
use serde::Serialize;

use self::source::{Opened, Selection};
use self::trial::Restored;
use crate::config::ZoneSettings;
use crate::data_directory::last_store::BOOKKEEPING;
use crate::data_directory::{DataDirectory, configured_locations, parse_zone};
use crate::master_key::options::VaultOptions;
use crate::memory::Budget;
use crate::{manifests, root_key};

/// How long the restored store may take to close its session.
const STOP_MAX: Duration = Duration::from_secs(10);
const REVIVED_KEYS: &str = "Access keys that were disabled or deleted after the backup work again; see `cairn admin key list`.";

/// The options of `cairn backup`.
#[derive(Debug, Clone, Args)]
pub struct BackupOptions {
    /// The gateway's configuration file, which supplies the data directory and the zones
    #[arg(long, env = "CAIRN_CONFIG", value_name = "FILE", global = true)]
    pub config: Option<PathBuf>,
    /// The zones of that file.
    #[arg(skip)]
    pub file_zones: Vec<ZoneSettings>,
    /// Data directory of the store to back up, or of the store to create
    #[arg(long, env = "CAIRN_DATA", value_name = "DIR", default_value = "cairn-data", global = true)]
    data: PathBuf,
    /// Print the result as JSON
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    vault: VaultOptions,
    #[command(subcommand)]
    command: BackupCommand,
}

#[derive(Debug, Clone, Subcommand)]
enum BackupCommand {
    #[command(flatten)]
    Online(online::BackupCommand),
    /// List the generations of a backup
    #[command(mut_arg("address", |arg| arg.required(true)))]
    List {
        #[command(flatten)]
        destination: Destination,
        /// The file with the master keys, which a backup at a remote needs
        #[arg(long, value_name = "FILE")]
        master_key_file: Option<PathBuf>,
    },
    /// Read a whole generation and verify its checksums, without changing it; exits with 1 if it is damaged, and with 3 if it
    /// lacks lost objects
    #[command(mut_arg("address", |arg| arg.required(true)))]
    Verify {
        #[command(flatten)]
        selection: Selection,
        /// Also check that this file has the master keys that a restore needs; a backup at a remote requires it
        #[arg(long, value_name = "FILE")]
        master_key_file: Option<PathBuf>,
        /// Also restore the backup to a temporary store in this directory, audit that store, and delete it; needs three times the
        /// backup's size
        #[arg(long, value_name = "DIR", requires = "master_key_file")]
        restore_in: Option<PathBuf>,
    },
    /// Build a new store from a backup, or restore a tenant, a bucket or a prefix into the running store
    ///
    /// A new store's zones and catalog must be empty. A part overwrites nothing, and is only previewed until you add --apply.
    /// Without a destination, it comes from the scheduled backup. Exits with 3 if some objects cannot be restored.
    #[command(mut_arg("address", |arg| arg.required_unless_present_any(PART_OPTIONS)))]
    Restore(RestoreOptions),
}

/// With any of these, a usage error must not ask for the arguments of a whole restore.
const PART_OPTIONS: [&str; 6] = [PART, "prefix", "to_tenant", "to_bucket", "apply", "dry_run"];

#[derive(Debug, Clone, Args)]
struct RestoreOptions {
    #[command(flatten)]
    selection: Selection,
    /// The file that `cairn admin master-key export` wrote, or a clustered store's master key file
    #[arg(long, value_name = "FILE", required_unless_present_any = PART_OPTIONS, conflicts_with = PART)]
    master_key_file: Option<PathBuf>,
    /// A zone's directory, as given to `cairn serve`; set all three or none
    #[arg(long = "zone", value_name = "NAME=DIR", value_parser = parse_zone, conflicts_with = PART)]
    zones: Vec<(ZoneName, PathBuf)>,
    /// Continue if blob files are damaged; `cairn admin data-audit start` then names the objects that are lost
    #[arg(long, conflicts_with = PART)]
    skip_damaged: bool,
    /// Do nothing and succeed if a zone's directory is not empty, so that the command can run before every start
    #[arg(long, conflicts_with = PART)]
    if_empty: bool,
    #[command(flatten)]
    part: Part,
}

impl RestoreOptions {
    /// Whether `--if-empty` skips the restore, because a zone's directory is not empty. That includes the leftovers of an
    /// interrupted restore, which no gateway serves (S6).
    fn is_skipped(&self, data: &Path, file_zones: &[ZoneSettings]) -> bool {
        let is_used = |zone: &ZoneLocation| {
            let mut entries = std::fs::read_dir(&zone.path).into_iter().flatten().flatten();
            entries.any(|entry| !zone_directory::is_incidental(&entry.file_name().to_string_lossy()))
        };
        self.if_empty && configured_locations(data, &self.zones, file_zones).is_ok_and(|zones| zones.iter().any(is_used))
    }
}

/// The result of `verify` and `restore`.
#[derive(Serialize)]
struct BackupReport {
    #[serde(flatten)]
    contents: BackupContents,
    /// What is wrong with each damaged blob file.
    damaged: Vec<String>,
    /// The objects that were already lost when the backup was made.
    lacking: Vec<BackupObject>,
    /// The result of `--restore-in`.
    #[serde(skip_serializing_if = "Option::is_none")]
    restored: Option<Restored>,
}

impl BackupReport {
    /// Prints the report. Returns the exit status to use if the command otherwise succeeds.
    fn print(
        output: Output,
        backup: &Backup,
        findings: Findings,
        restored: Option<Restored>,
        summary: &str,
    ) -> ClientResult<ExitCode> {
        let Findings { damage, lacking } = findings;
        let contents = BackupContents { lacking_objects: lacking.len() as u64, ..backup_contents(&backup.manifest) };
        let report = Self {
            contents,
            damaged: damage.iter().map(ToString::to_string).collect(),
            lacking: backup_objects(lacking),
            restored,
        };
        output.result(&report, || {
            let lines: Vec<&str> = report.damaged.iter().map(String::as_str).chain([summary]).collect();
            format!("{}{}{}\n", describe(&report.contents), describe_lacking(&report.contents, &report.lacking), lines.join("\n"))
        })?;
        Ok(exit_status(report.contents.lacking_objects > 0))
    }
}

/// Runs a command.
pub fn run(options: BackupOptions) -> ExitCode {
    let output = if options.json { Output::Json } else { Output::Text };
    let runtime = Budget::detect(None).start_runtime().map_err(failed);
    match runtime.and_then(|runtime| runtime.block_on(dispatch(options, output))) {
        Ok(status) => status,
        Err(failure) => output.failure(&failure),
    }
}

fn failed(error: impl Display) -> Failure {
    Failure::new(FailureCode::Other, error)
}

async fn dispatch(options: BackupOptions, output: Output) -> ClientResult<ExitCode> {
    let BackupOptions { config, file_zones, data, vault, command, .. } = options;
    let clustered = config.filter(|_| file_zones.iter().any(|zone| zone.cluster.is_some()));
    match (command, clustered) {
        (BackupCommand::Online(command), _) => online::run(&Client::of_data(&data), output, command).await,
        (BackupCommand::List { destination, master_key_file }, _) => {
            source::list(&destination, master_key_file.as_deref(), &vault, output).await
        }
        (BackupCommand::Verify { selection, master_key_file, restore_in }, _) => {
            let opened = selection.open(master_key_file.as_deref(), &vault).await?;
            Box::pin(verify(opened, restore_in.as_deref(), output)).await
        }
        (BackupCommand::Restore(RestoreOptions { selection, part, .. }), _) if part.is_selected() => {
            backup_restore::run(&Client::of_data(&data), output, &selection.destination, selection.generation, part).await
        }
        (BackupCommand::Restore(options), _) if !options.zones.is_empty() && !file_zones.is_empty() => {
            Err(Failure::invalid("Zones are set both in the configuration file and with --zone. Use only one."))
        }
        (BackupCommand::Restore(options), Some(_)) if options.if_empty => Err(Failure::invalid(
            "--if-empty is for an embedded store. The gateways of a clustered store have the setting backup.restore_from.",
        )),
        (BackupCommand::Restore(options), Some(config)) => Box::pin(restore_clustered(&config, &options, &vault, output)).await,
        (BackupCommand::Restore(options), None) if options.is_skipped(&data, &file_zones) => {
            let text = || "A zone's directory is not empty, so nothing was restored.\n".to_owned();
            output.result(&serde_json::json!({ "skipped": true }), text).map(|()| ExitCode::SUCCESS)
        }
        (BackupCommand::Restore(options), None) => Box::pin(restore(&data, &file_zones, &options, &vault, output)).await,
    }
}

/// Returns a function that shows how many of the backup's bytes are done.
fn progress(output: Output, backup: &Backup, message: &'static str) -> impl FnMut(u64) + use<> {
    let mut progress = Progress::new(output);
    let total = backup.manifest.total(|database| database.blob_bytes);
    let mut shown = None;
    move |done| {
        if shown != Some(done) {
            shown = Some(done);
            progress.show(message, percent(done, total));
        }
    }
}

async fn verify(opened: Opened, restore_in: Option<&Path>, output: Output) -> ClientResult<ExitCode> {
    let Opened { backup, directory, keys, .. } = opened;
    let restore_in = match restore_in {
        Some(parent) => Some(trial::check_location(&backup, directory.as_slice(), parent).await?),
        None => None,
    };
    let findings = backup.verify(progress(output, &backup, "Verifying the backup.")).await.map_err(failed)?;
    let damaged = findings.damage.len() as u64;
    let restored = match restore_in {
        Some(parent) if damaged == 0 => Some(trial::run(&backup, &keys, &parent, output).await?),
        _ => None,
    };
    let subject = if findings.lacking.is_empty() { "The backup" } else { "The rest of the backup" };
    let summary = if damaged > 0 {
        "The backup is DAMAGED.".to_owned()
    } else if let Some(restored) = &restored {
        restored.text()
    } else if !keys.is_empty() {
        format!("{subject} is intact, and the master key file has its keys.")
    } else {
        format!("{subject} is intact. Add --master-key-file to check the keys too.")
    };
    let status = BackupReport::print(output, &backup, findings, restored, &summary)?;
    if damaged == 0 {
        return Ok(status);
    }
    Err(failed(format!(
        "{} damaged. Move the listed data files away and run the backup again. If the store is lost, restore another \
         --generation, or add --skip-damaged.",
        count(damaged, "file is", "files are")
    )))
}

async fn restore_clustered(
    config: &Path,
    options: &RestoreOptions,
    vault: &VaultOptions,
    output: Output,
) -> ClientResult<ExitCode> {
    let Opened { backup, .. } = options.selection.open(options.master_key_file.as_deref(), vault).await?;
    let progress = progress(output, &backup, "Restoring the backup.");
    let Some(findings) = clustered::restore(&backup, config, options.skip_damaged, progress).await? else {
        return Err(Failure::invalid(
            "The catalog is not empty, because a gateway has served it or a restore has begun. Nothing was restored. See \
             docs/operations/backup-and-restore.md#restore-a-clustered-store.",
        ));
    };
    let summary = format!(
        "Restored the store{}. Start its gateways.\n{REVIVED_KEYS}\nCairn deletes nothing until you have checked the store's \
         settings (docs/operations/backup-and-restore.md#confirm-a-copy), and have run the command that `cairn admin catalog \
         status` prints.",
        describe_losses(&findings)
    );
    BackupReport::print(output, &backup, findings, None, &summary)
}

async fn restore(
    data: &Path,
    file_zones: &[ZoneSettings],
    options: &RestoreOptions,
    vault: &VaultOptions,
    output: Output,
) -> ClientResult<ExitCode> {
    let Opened { backup, directory, keys, file } = options.selection.open(options.master_key_file.as_deref(), vault).await?;
    backup.check_databases(1).map_err(Failure::invalid)?;
    let data = std::path::absolute(data).map_err(failed)?;
    let zones = configured_locations(&data, &options.zones, file_zones).map_err(Failure::invalid)?;
    let directories: Vec<&Path> = zones.iter().map(|zone| zone.path.as_path()).chain([data.as_path()]).collect();
    check_empty(&directories, &data, directory.as_deref())?;
    let locked = DataDirectory::open(&data, "--data").await.map_err(failed)?;
    // A gateway may have created a store before the lock was taken.
    check_empty(&directories, &data, directory.as_deref())?;
    let zones = configured_locations(&locked.path, &options.zones, file_zones).map_err(Failure::invalid)?;
    let fill = async |engines: &Engines, store: &Store| {
        locked.record_store(Some((engines.log.store(), &zones))).map_err(failed)?;
        engines.key_shares.install(&keys, &file).await.map_err(failed)?;
        let progress = progress(output, &backup, "Restoring the backup.");
        let findings = backup.restore(&[store], options.skip_damaged, progress).await.map_err(failed)?;
        let generations = store.storage().query(|catalog| catalog.generations()).await.map_err(failed)?;
        ClientResult::Ok((findings, generations.now))
    };
    let (findings, generation) = Box::pin(with_new_store(&backup, &zones, &keys, fill)).await.map_err(|failure| {
        failed(format!(
            "The restore failed: {}. Empty the zones' directories before you try again. `cairn backup verify DESTINATION` lists \
             damaged files, and --skip-damaged restores the rest.",
            failure.message
        ))
    })?;
    let lost = describe_losses(&findings);
    let with_vault = if file.has_wrapped() { " with the same master key file and Vault options" } else { "" };
    let summary = format!(
        "Restored the store to {}{lost}. Start it{with_vault}.\n{}{REVIVED_KEYS}\n\
         Cairn deletes nothing until you have checked the store's settings \
         (docs/operations/backup-and-restore.md#confirm-a-copy) and confirmed it:\n  cairn admin catalog reviewed {generation}",
        data.display(),
        describe_omissions(&backup, &data)
    );
    BackupReport::print(output, &backup, findings, None, &summary)
}

/// The words that qualify "Restored the store" if the backup lacks data.
fn describe_losses(findings: &Findings) -> &'static str {
    let has_damaged_files = !findings.damage.is_empty();
    let has_lost_objects = !findings.lacking.is_empty();
    if has_damaged_files && has_lost_objects {
        " WITHOUT the data of the objects and files above"
    } else if has_damaged_files {
        " WITHOUT the data of the files above"
    } else if has_lost_objects {
        " WITHOUT the data of the objects above, whose loss stays accepted"
    } else {
        ""
    }
}

/// A line for each difference from the original that the restored store's gateway will have.
fn describe_omissions(backup: &Backup, data: &Path) -> String {
    let mut text = String::new();
    match backup.manifest.erasure_coded_classes.as_deref() {
        None => text += "This backup does not record the option --erasure-coded-class. If the gateway had it, set it again.\n",
        Some([]) => {}
        Some(_) => {
            text += "The options for erasure coding are now settings of the store; see `cairn admin storage-class list`.\n";
        }
    }
    if !data.join(root_key::FILE_NAME).exists() {
        text += "The data directory has no root-credentials. Put your copy there, unless the environment has the root key. \
                 Otherwise the gateway creates another root key.\n";
    }
    text
}

/// Checks that the store's directories are outside the backup, and hold nothing but each other and the files that a backup omits.
fn check_empty(directories: &[&Path], data: &Path, backup: Option<&Path>) -> ClientResult<()> {
    let kept = [data.join(root_key::FILE_NAME), manifests::credentials_directory(data), data.join(SOCKET_NAME)];
    let backup = backup.map(Path::canonicalize).transpose().map_err(failed)?;
    for directory in directories {
        let refused = |reason: &str| Failure::invalid(format!("{} {reason}. Nothing was changed.", directory.display()));
        let nearest_existing = directory.ancestors().find_map(|path| path.canonicalize().ok());
        if nearest_existing.zip(backup.as_ref()).is_some_and(|(path, backup)| path.starts_with(backup)) {
            return Err(refused("is inside the backup. Name another directory"));
        }
        let entries = match std::fs::read_dir(directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            entries => entries.map_err(|error| refused(&format!("cannot be read: {error}")))?,
        };
        for entry in entries {
            let path = entry.map_err(failed)?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let is_bookkeeping = zone_directory::is_incidental(&name) || BOOKKEEPING.contains(&&*name);
            let is_of_new_store = kept.contains(&path) || directories.contains(&path.as_path());
            if !is_bookkeeping && !is_of_new_store {
                return Err(refused("is not empty. Move its contents away, or name other directories with --data and --zone"));
            }
        }
    }
    Ok(())
}

/// A clock that starts at a backup's catalog time. With the system clock, the new catalog would start at the current wall time.
/// That jump would end retention periods and empty the trash (T1).
struct ResumedClock {
    system: SystemClock,
    start: Duration,
}

impl Clock for ResumedClock {
    fn monotonic(&self) -> Duration {
        self.system.monotonic()
    }

    fn wall(&self) -> Duration {
        self.start + self.monotonic()
    }
}

/// Creates a store for the backup in empty zones, lets `fill` restore it, and closes it. The store runs no background jobs.
async fn with_new_store<T>(
    backup: &Backup,
    zones: &[ZoneLocation; ZONE_COUNT],
    keys: &[MasterKey],
    fill: impl AsyncFnOnce(&Engines, &Store) -> ClientResult<T>,
) -> ClientResult<T> {
    let (first, others) = keys.split_first().ok_or_else(|| failed("the manifest names no master key"))?;
    let clock = ResumedClock { system: SystemClock::new(), start: Duration::from_millis(backup.manifest.catalog_time_ms) };
    let environment = Environment { clock: Arc::new(clock), ..Environment::real() };
    let budget = Budget::of_process();
    let engines = Engines::open(&environment, zones, budget.engines(budget.key_value())).await.map_err(failed)?;
    let filled = async {
        if !Backup::begin_restore(&*engines.catalog).await.map_err(failed)? {
            return Err(failed("the zones hold a store"));
        }
        let store = Store::start(StoreParts {
            catalog: engines.catalog.clone(),
            zones: engines.zones(),
            random: environment.random.clone(),
            keys: KeyRing::with_former(first.clone(), others.to_vec()),
            config: StoreConfig { runs_jobs: false, gateway: "a restore".to_owned(), ..budget.store(StoreConfig::default()) },
        });
        let filled = fill(&engines, &store).await;
        store.stop(STOP_MAX).await;
        filled
    };
    let filled = filled.await;
    engines.close().await;
    filled
}
