//! The subcommands of `cairn backup` that need a running gateway.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use cairn_admin_api::{Backup, BackupContents, BackupObject, BackupState, Failure, FailureCode, NewBackup, endpoints};
use cairn_config::value::duration_in;
use clap::Subcommand;

use super::existing::Existing;
use crate::output::Output;
use crate::progress::{POLL_INTERVAL, Progress, percent};
use crate::render::{bytes, count, printable, row, table_of};
use crate::{Client, ClientResult};

/// The exit status for a backup that lacks objects whose loss is accepted.
const PARTIAL: u8 = 3;

/// The subcommands of `cairn backup` that the gateway performs.
#[derive(Debug, Clone, Subcommand)]
pub enum BackupCommand {
    /// Back up the store while it serves; later runs copy only new data
    ///
    /// The gateway writes the files, so its user needs write access. The new backup replaces the directory's previous one when it
    /// is complete. A restore also needs the file from `cairn admin master-key export`. Exits with 3 if the backup lacks
    /// objects whose loss was accepted with `cairn admin loss accept`.
    #[command(mut_arg(Existing::ID, |arg| arg.help("If a backup to this directory is already running, wait for that one")))]
    Create {
        /// A new or empty directory, or one with a backup of this store
        #[arg(value_name = "DIR")]
        directory: PathBuf,
        /// The longest time for which deletion and compaction wait for the backup; up to 7d [default: 6h]
        #[arg(long, value_name = "DURATION", value_parser = duration_in(Duration::from_secs(1)..=Duration::from_hours(7 * 24)))]
        hold: Option<Duration>,
        /// Continue a directory that this store wrote before it was moved or copied; only if it replaces the original
        #[arg(long)]
        take_over: bool,
        /// Whether it may exist.
        #[command(flatten)]
        existing: Existing,
    },
    /// Show the running or most recent backup; exits with 1 if it failed, and with 3 if it lacks lost objects
    Status,
    /// Stop the running backup; the previous backup stays intact
    Stop,
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, command: BackupCommand) -> ClientResult<ExitCode> {
    let backup = match command {
        BackupCommand::Create { directory, hold, take_over, existing } => {
            let path = std::path::absolute(&directory).unwrap_or(directory);
            let directory = path.to_str().ok_or_else(|| Failure::invalid("the path is not valid UTF-8"))?.to_owned();
            let request = NewBackup { directory, hold_seconds: hold.map(|hold| hold.as_secs()), take_over };
            let started = start(client, request, existing).await?;
            follow(client, output, started).await?
        }
        BackupCommand::Status => client.call(endpoints::GetBackup()).await?,
        BackupCommand::Stop => {
            let backup = client.call(endpoints::StopBackup()).await?;
            let text = match backup.state {
                BackupState::Running => "The backup has not stopped yet. Check whether its disk responds.\n",
                BackupState::Done | BackupState::Partial => "The backup was complete before it could be stopped.\n",
                BackupState::Failed => "Stopped the backup. The next run reuses what was copied.\n",
            };
            return output.result(&backup, || text.to_owned()).map(|()| ExitCode::SUCCESS);
        }
    };
    report(output, &backup)
}

/// Starts a backup. With `--ignore-existing`, it returns a backup that is already running to the same directory.
async fn start(client: &Client, request: NewBackup, existing: Existing) -> ClientResult<Backup> {
    let directory = request.directory.clone();
    match client.call(endpoints::StartBackup(request)).await {
        Err(failure) if existing.is_ignored && failure.code == FailureCode::Exists => {
            let running = client.call(endpoints::GetBackup()).await?;
            if running.directory == directory { Ok(running) } else { Err(failure) }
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
    let lacking = match contents {
        Some(contents) if backup.state == BackupState::Partial => contents.lacking_objects,
        _ => 0,
    };
    output.result(backup, || match contents {
        Some(contents) if backup.state != BackupState::Running => {
            let outcome = if lacking == 0 { "complete" } else { "PARTIAL" };
            let details =
                describe(contents) + &describe_lacking(contents, &backup.lacking) + &describe_preserved(&backup.preserved);
            format!("The backup in {directory} is {outcome}. {}\n{details}", copied(backup))
        }
        _ => format!("A backup to {directory} is running. {}\n", copied(backup)),
    })?;
    Ok(exit_status(lacking))
}

/// The exit status of a command that has succeeded. `lacking` is the number of objects that its backup lacks.
pub fn exit_status(lacking: u64) -> ExitCode {
    if lacking == 0 { ExitCode::SUCCESS } else { ExitCode::from(PARTIAL) }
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
    let directory = cairn_config::command::quoted(&backup.directory);
    let message = format!(
        "The backup may be incomplete; `cairn backup verify {directory}` shows what the directory holds. Cause: {reason}"
    );
    Failure::new(FailureCode::OutcomeUnknown, message)
}

fn copied(backup: &Backup) -> String {
    format!("Copied {} of object data and reused {}.", bytes(backup.bytes_copied), bytes(backup.bytes_reused))
}

/// Describes what a backup holds.
pub fn describe(contents: &BackupContents) -> String {
    format!(
        "Store:        {}\nTaken:        {}\nContents:     {}, {} ({})\nMaster keys:  {} (not in the backup; a restore needs \
         the file from `cairn admin master-key export FILE`)\nNot included: the gateway's configuration, and root-credentials \
         and credentials/ in its data directory\n",
        contents.store,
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
        rest => format!("`cairn backup verify DIR` also lists the other {rest}.\n"),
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
         {}Restore the backup to a scratch store to get them back. If you delete them first, the next backup drops them.\n",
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
