//! The subcommands of `cairn backup` that need a running gateway.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use cairn_admin_api::{
    BACKUP_URL_SCHEME, Backup, BackupContents, BackupObject, BackupRemote, BackupSchedule, BackupState, Failure, FailureCode,
    NewBackup, endpoints,
};
use cairn_config::value::{InvalidValue, check_not_ambiguous, duration_in};
use clap::{Args, Subcommand};
use serde::Serialize;

use super::existing::Existing;
use crate::output::Output;
use crate::progress::{POLL_INTERVAL, Progress, percent};
use crate::render::{bytes, count, printable, row, table_of};
use crate::{Client, ClientResult};

/// The default schedule.
pub const NIGHTLY: &str = "0 2 * * *";
/// The exit status for a backup that lacks objects whose loss is accepted, or whose master key is not saved.
const NEEDS_ATTENTION: u8 = 3;
const SAVE_THE_KEY: &str = "Export the key with `cairn admin master-key export FILE`, or copy a clustered store's master key \
    file. Keep it apart from the store, and run `cairn admin master-key confirm-backup`.";

/// Where a backup is kept.
#[derive(Debug, Clone, Args)]
pub struct Destination {
    /// A directory, or s3://BUCKET/PREFIX
    #[arg(value_name = "DESTINATION")]
    pub address: Option<PathBuf>,
    /// The URL of the S3 API that has the bucket
    #[arg(long, value_name = "URL", requires = "address", help_heading = "S3")]
    pub s3: Option<String>,
    /// A file with the access key, as for `remote create` [default: AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY]
    #[arg(long, value_name = "FILE", requires = "s3", help_heading = "S3")]
    pub credentials: Option<PathBuf>,
    /// The region in signatures [default: us-east-1]
    #[arg(long, requires = "s3", help_heading = "S3")]
    pub region: Option<String>,
    /// Put the bucket into the host name instead of the path, as some services require
    #[arg(long, requires = "s3", help_heading = "S3")]
    pub virtual_hosted: bool,
    /// The CA certificates that verify the service, in PEM
    #[arg(long, value_name = "FILE", requires = "s3", help_heading = "S3")]
    pub remote_ca: Option<PathBuf>,
}

/// `s3://BUCKET/PREFIX` in the form that the gateway expects, if `address` is such a URL.
pub fn bucket_url(address: &str) -> Option<String> {
    let (scheme, path) = address.split_at_checked(BACKUP_URL_SCHEME.len())?;
    scheme.eq_ignore_ascii_case(BACKUP_URL_SCHEME).then(|| format!("{BACKUP_URL_SCHEME}{}", path.trim_end_matches('/')))
}

impl Destination {
    /// The absolute path of a directory, or the URL of a bucket with its service. Without an address the path is empty, which
    /// stands for the scheduled backup.
    pub fn resolve(&self) -> ClientResult<(String, Option<BackupRemote>)> {
        let Some(path) = &self.address else { return Ok((String::new(), None)) };
        let text = |path: &Path| path.to_str().map(str::to_owned).ok_or_else(|| Failure::invalid("the path is not valid UTF-8"));
        let address = text(path)?;
        let is_url = address.contains(":/") && !address.starts_with(['/', '.']);
        let (bucket, url) = match (bucket_url(&address), &self.s3) {
            (Some(bucket), Some(url)) => (bucket, url.trim().to_owned()),
            (None, None) if !is_url => return Ok((text(&std::path::absolute(path).map_err(Failure::invalid)?)?, None)),
            (Some(_), None) => return Err(Failure::invalid("A bucket needs the service's URL. Add --s3 URL.")),
            _ => {
                return Err(Failure::invalid(
                    "Name a directory, or write s3://BUCKET/PREFIX and give the service's URL with --s3.",
                ));
            }
        };
        let ca = self.remote_ca.as_deref().map(cairn_config::file::read_pem).transpose().map_err(Failure::invalid)?;
        let credentials = super::remote::read_credentials(self.credentials.as_deref())?;
        let (region, virtual_hosted) = (self.region.clone(), self.virtual_hosted);
        Ok((bucket, Some(BackupRemote { url, region, virtual_hosted, ca: ca.map(|pem| pem.to_string()), credentials })))
    }
}

/// The options of a run.
#[derive(Debug, Clone, Args)]
pub struct RunArguments {
    #[command(flatten)]
    destination: Destination,
    /// How far back a restore can go; later runs remember it, and 0 keeps only the newest generation [default: 7d]
    #[arg(long, value_name = "DURATION", value_parser = parse_keep)]
    keep: Option<Duration>,
    /// The longest time for which deletion, compaction and vacuum wait for the backup; up to 7d [default: 6h]
    #[arg(long, value_name = "DURATION", value_parser = duration_in(Duration::from_secs(1)..=Duration::from_hours(7 * 24)))]
    hold: Option<Duration>,
    /// Continue a backup that this store wrote before it was moved or copied; only if it replaces the original
    #[arg(long)]
    take_over: bool,
}

fn parse_keep(text: &str) -> Result<Duration, InvalidValue> {
    check_not_ambiguous(text)?;
    duration_in(Duration::ZERO..=Duration::from_hours(100 * 365 * 24))(text)
}

impl RunArguments {
    fn request(&self, schedule: Option<String>) -> ClientResult<NewBackup> {
        let (directory, service) = self.destination.resolve()?;
        let [hold_seconds, keep_seconds] = [self.hold, self.keep].map(|period| period.map(|period| period.as_secs()));
        Ok(NewBackup { directory, service, keep_seconds, schedule, hold_seconds, take_over: self.take_over })
    }
}

/// The subcommands of `cairn backup` that the gateway performs.
#[derive(Debug, Clone, Subcommand)]
pub enum BackupCommand {
    /// Back up the store while it serves; later runs copy only new data
    ///
    /// Without a destination, it runs the scheduled backup now. The gateway writes the files, so its user needs write access to a
    /// directory. Each run adds a generation, and removes the expired ones. A restore also needs the master key. Exits with 3
    /// until that key is exported, and if the backup lacks objects whose loss was accepted with `cairn admin loss accept`.
    #[command(mut_arg(Existing::ID, |arg| arg.help("If a backup to this destination is already running, wait for that one")))]
    Create {
        /// What the run does.
        #[command(flatten)]
        run: RunArguments,
        /// Whether it may exist.
        #[command(flatten)]
        existing: Existing,
    },
    /// Back up the store now, and from then on every night; this replaces any other schedule
    Schedule {
        /// What each run does.
        #[command(flatten)]
        run: RunArguments,
        /// The times of the runs, as a cron expression in UTC
        #[arg(long, value_name = "EXPRESSION", default_value = NIGHTLY)]
        cron: String,
    },
    /// Remove the schedule; the backup stays
    Unschedule,
    /// Show the running or most recent backup; exits with 1 if it failed, and with 3 if it is not complete
    Status,
    /// Stop the running backup; the earlier generations stay intact
    Stop,
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, command: BackupCommand) -> ClientResult<ExitCode> {
    let backup = match command {
        BackupCommand::Create { run, existing } => {
            follow(client, output, start(client, run.request(None)?, existing).await?).await?
        }
        BackupCommand::Schedule { run, cron } => {
            follow(client, output, client.call(endpoints::StartBackup(run.request(Some(cron))?)).await?).await?
        }
        BackupCommand::Unschedule => {
            let removed = client.call(endpoints::UnscheduleBackup()).await?;
            let text = || format!("The gateways no longer back the store up to {}.\n", removed.directory);
            return output.result(&removed, text).map(|()| ExitCode::SUCCESS);
        }
        BackupCommand::Status => client.call(endpoints::GetBackup()).await?,
        BackupCommand::Stop => {
            let backup = client.call(endpoints::StopBackup()).await?;
            let text = match backup.state {
                BackupState::Running => "The backup has not stopped yet. Check whether its destination responds.\n",
                BackupState::Failed => "Stopped the backup. The next run reuses what was copied.\n",
                _ => "The backup was written before it could be stopped.\n",
            };
            return output.result(&backup, || text.to_owned()).map(|()| ExitCode::SUCCESS);
        }
    };
    report(output, &backup)
}

/// Starts a backup. With `--ignore-existing`, it returns a backup that is already running to the same destination.
async fn start(client: &Client, request: NewBackup, existing: Existing) -> ClientResult<Backup> {
    let directory = request.directory.clone();
    match client.call(endpoints::StartBackup(request)).await {
        Err(failure) if existing.is_ignored && failure.code == FailureCode::Exists => {
            let running = client.call(endpoints::GetBackup()).await?;
            let scheduled = running.schedule.as_ref().filter(|_| directory.is_empty()).map(|schedule| &schedule.directory);
            if running.directory == *scheduled.unwrap_or(&directory) { Ok(running) } else { Err(failure) }
        }
        outcome => outcome,
    }
}

/// Prints the state of a backup, and returns the exit status for it.
fn report(output: Output, backup: &Backup) -> ClientResult<ExitCode> {
    let Backup { directory, problem, contents, .. } = backup;
    if let Some(problem) = problem {
        return Err(Failure::new(FailureCode::Other, format!("The backup failed: {problem}.")));
    }
    output.result(backup, || {
        let mut text = match contents {
            Some(contents) if backup.state != BackupState::Running => {
                let outcome = match backup.state {
                    BackupState::Done => "complete",
                    BackupState::Partial => "PARTIAL",
                    _ => "INCOMPLETE, because a restore needs the master key",
                };
                let details =
                    describe(contents) + &describe_lacking(contents, &backup.lacking) + &describe_preserved(&backup.preserved);
                format!("The backup in {directory} is {outcome}. {}\n{details}", copied(backup))
            }
            _ => format!("A backup to {directory} is running. {}\n", copied(backup)),
        };
        let key = (backup.state == BackupState::NeedsKey).then(|| SAVE_THE_KEY.to_owned());
        let pruning = backup.pruning_problem.as_ref().map(|problem| format!("Expired generations still take space: {problem}."));
        for line in [backup.schedule.as_ref().map(describe_schedule), pruning, key].into_iter().flatten() {
            text += &line;
            text.push('\n');
        }
        text
    })?;
    Ok(exit_status(matches!(backup.state, BackupState::Partial | BackupState::NeedsKey)))
}

/// The exit status of a command that has succeeded.
pub fn exit_status(is_incomplete: bool) -> ExitCode {
    if is_incomplete { ExitCode::from(NEEDS_ATTENTION) } else { ExitCode::SUCCESS }
}

fn describe_schedule(BackupSchedule { cron, directory, next }: &BackupSchedule) -> String {
    format!("The next run to {directory} starts at {next} ({cron}).")
}

/// The line of `cairn status` about the backup.
pub(super) fn summary(latest: Option<&Backup>) -> String {
    let Some(Backup { last_complete, schedule, .. }) = latest else {
        return "none is known; see docs/operations/backup-and-restore.md".to_owned();
    };
    let last = last_complete.as_ref().map_or_else(|| "none is complete".to_owned(), |time| format!("taken at {time}"));
    let next = schedule.as_ref().map_or_else(|| "none is scheduled".to_owned(), |schedule| format!("next at {}", schedule.next));
    format!("{last}; {next}")
}

/// What an administrator must know of the store's backup, if anything.
pub fn warning(backup: &Backup) -> Option<String> {
    match backup.state {
        BackupState::Failed => Some("The last backup failed; see `cairn backup status`.".to_owned()),
        BackupState::NeedsKey => Some(format!("The last backup cannot be restored without the master key. {SAVE_THE_KEY}")),
        _ => backup.old.then(|| "The last complete backup is over two days old; see `cairn backup status`.".to_owned()),
    }
}

/// One generation in `cairn backup list`.
#[derive(Serialize)]
pub struct GenerationRow {
    /// Its number.
    pub generation: u64,
    /// What it holds, unless its manifest cannot be read.
    pub contents: Option<BackupContents>,
    /// Why its manifest cannot be read.
    pub problem: Option<String>,
}

/// The table of `cairn backup list`.
pub fn describe_generations(listed: &[GenerationRow]) -> String {
    table_of(listed, "", ["GENERATION", "TAKEN", "LARGE OBJECTS", "MASTER KEYS", "PROBLEM"], |item| {
        let number = item.generation.to_string();
        let Some(contents) = &item.contents else { return row([&number, "", "", "", item.problem.as_deref().unwrap_or("")]) };
        let lacks = match contents.lacking_objects {
            0 => String::new(),
            lacking => format!("lacks {}", count(lacking, "lost object", "lost objects")),
        };
        row([&number, &contents.taken, &bytes(contents.blob_bytes), &contents.master_keys.join(", "), &lacks])
    })
}

/// Waits until this run has ended.
async fn follow(client: &Client, output: Output, mut backup: Backup) -> ClientResult<Backup> {
    let mut progress = Progress::new(output);
    let mut pause = Duration::from_millis(20);
    while backup.state == BackupState::Running {
        let total = backup.contents.as_ref().map_or(0, |contents| contents.blob_bytes);
        let message = format!("{} Ctrl-C does not stop the backup.", copied(&backup));
        progress.show(&message, percent(backup.bytes_copied + backup.bytes_reused, total));
        tokio::time::sleep(pause).await;
        pause = POLL_INTERVAL.min(pause * 2);
        backup = match client.call(endpoints::GetBackup()).await {
            Ok(latest) if latest.id == backup.id => latest,
            Ok(_) => return Err(outcome_unknown(&backup, "another backup has started")),
            Err(failure) => return Err(outcome_unknown(&backup, &failure.message)),
        };
    }
    Ok(backup)
}

fn outcome_unknown(backup: &Backup, reason: &str) -> Failure {
    let directory = &backup.directory;
    let message = format!("The outcome of the backup to {directory} is unknown; see `cairn backup status`. Cause: {reason}");
    Failure::new(FailureCode::OutcomeUnknown, message)
}

fn copied(backup: &Backup) -> String {
    format!("Copied {} of object data and reused {}.", bytes(backup.bytes_copied), bytes(backup.bytes_reused))
}

/// Describes what a backup holds.
pub fn describe(contents: &BackupContents) -> String {
    format!(
        "Store:        {}\nGeneration:   {}\nTaken:        {}\nContents:     {}, {} ({})\nMaster keys:  {} (not in the backup; a \
         restore needs their file)\nNot included: the gateway's configuration, and root-credentials and credentials/ in its \
         data directory\n",
        contents.store,
        contents.generation,
        contents.taken,
        count(contents.rows, "catalog row", "catalog rows"),
        count(contents.blobs, "data file", "data files"),
        bytes(contents.blob_bytes),
        contents.master_keys.join(", "),
    )
}

/// Lists what a backup lacks, if anything. `listed` may be only the first objects.
pub fn describe_lacking(contents: &BackupContents, listed: &[BackupObject]) -> String {
    if listed.is_empty() {
        return String::new();
    }
    let rest = match contents.lacking_objects.saturating_sub(listed.len() as u64) {
        0 => String::new(),
        rest => format!("`cairn backup verify DESTINATION` also lists the other {rest}.\n"),
    };
    let lost = count(contents.lacking_objects, "object", "objects");
    format!("\nThe backup LACKS the data of {lost}:\n{}{rest}", objects(listed))
}

fn describe_preserved(listed: &[BackupObject]) -> String {
    if listed.is_empty() {
        return String::new();
    }
    format!(
        "\nThe store has lost these objects (at most 100 are listed), and the backup keeps their data from an earlier run:\n\
         {}Restore the backup to a scratch store to get them back. If you delete them, later generations lack them.\n",
        objects(listed)
    )
}

fn objects(listed: &[BackupObject]) -> String {
    table_of(listed, "", ["TENANT", "BUCKET", "KEY", "VERSION"], |object| {
        let version = match &object.upload_id {
            Some(id) => format!("incomplete upload {id}"),
            None => object.version_id.clone().unwrap_or_default(),
        };
        row([&object.tenant, &object.bucket, &printable(&object.key), &version])
    })
}
