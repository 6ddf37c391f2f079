//! `cairn admin migrate`.

use std::fmt::Write;
use std::path::PathBuf;
use std::time::Duration;

use clap::Subcommand;

use crate::arguments::Timeout;
use crate::output::Output;
use crate::progress::{POLL_INTERVAL, Progress, percent, store_size};
use crate::render::{bytes, count, number};
use crate::{Client, ClientResult};
use cairn_admin_api::{Empty, Failure, FailureCode, Migration, MigrationState, NewMigration, endpoints};

/// The subcommands of `cairn admin migrate`.
#[derive(Debug, Clone, Subcommand)]
pub enum MigrateCommand {
    /// Start or resume copying this store to another one, while it keeps serving
    Start {
        /// The target's configuration file, on the gateway's machine
        #[arg(long, value_name = "FILE")]
        to: PathBuf,
    },
    /// Show the migration's progress
    Status,
    /// Wait until the initial copy is complete
    Wait(Timeout),
    /// Freeze writes, copy and verify the rest, and leave this store read-only
    ///
    /// The command returns when the migration is complete. Then point clients to the target.
    Finish,
    /// Stop the migration; the target keeps its data, so `start` can resume
    Stop,
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, command: MigrateCommand) -> ClientResult<()> {
    let awaits_copy = matches!(command, MigrateCommand::Wait(_));
    let migration = match command {
        MigrateCommand::Start { to } => {
            let path = std::path::absolute(&to).unwrap_or(to);
            let configuration = path.to_str().ok_or_else(|| Failure::invalid("the path of --to is not valid UTF-8"))?.to_owned();
            client.call(endpoints::StartMigration(NewMigration { configuration })).await?
        }
        MigrateCommand::Status => client.call(endpoints::GetMigration()).await?,
        MigrateCommand::Wait(timeout) => wait_for_copy(client, output, timeout.limit).await?,
        MigrateCommand::Stop => stop(client, output).await?,
        MigrateCommand::Finish => finish(client, output).await?,
    };
    output.result(&migration, || text(&migration))?;
    match migration.state {
        MigrationState::Failed => Err(Failure::new(FailureCode::Internal, "The store was not migrated.")),
        MigrationState::Stopped if awaits_copy => Err(Failure::new(FailureCode::Internal, "The copy was stopped.")),
        _ => Ok(()),
    }
}

/// Requests the stop, and waits until the copy has ended.
async fn stop(client: &Client, output: Output) -> ClientResult<Migration> {
    const WAIT_MAX: Duration = Duration::from_mins(1);
    let started = tokio::time::Instant::now();
    let migration = client.call(endpoints::StopMigration()).await?;
    let migration = follow(client, output, migration, |_: &Migration| started.elapsed() >= WAIT_MAX).await?;
    if !has_ended(migration.state) {
        return Err(Failure::new(FailureCode::Unavailable, "The migration is still stopping; see `cairn admin migrate status`."));
    }
    Ok(migration)
}

/// Requests the cutover, and waits until the migration ends. Fails if a new problem keeps it from finishing.
async fn finish(client: &Client, output: Output) -> ClientResult<Migration> {
    let migration = client.call(endpoints::FinishMigration(Empty {})).await?;
    output.remark("Copying the remaining changes. Writes will be frozen at the end. Ctrl-C does not stop the migration.");
    let earlier_problem = migration.problem.clone();
    let is_blocked = |latest: &Migration| {
        latest.state == MigrationState::Following && latest.problem.is_some() && latest.problem != earlier_problem
    };
    let migration = follow(client, output, migration, is_blocked).await?;
    if is_blocked(&migration) {
        output.result(&migration, || text(&migration))?;
        let message = "The migration could not finish; see above. This store still serves clients. Fix the problem and run \
                       `cairn admin migrate finish` again.";
        return Err(Failure::new(FailureCode::InUse, message));
    }
    Ok(migration)
}

async fn wait_for_copy(client: &Client, output: Output, timeout: Option<Duration>) -> ClientResult<Migration> {
    let started = tokio::time::Instant::now();
    let is_copying = |latest: &Migration| matches!(latest.state, MigrationState::Opening | MigrationState::Copying);
    let ends_wait = |latest: &Migration| !is_copying(latest) || timeout.is_some_and(|timeout| started.elapsed() >= timeout);
    let migration = follow(client, output, client.call(endpoints::GetMigration()).await?, ends_wait).await?;
    if is_copying(&migration) {
        return Err(Failure::new(FailureCode::Unavailable, "Timed out. The copy continues; see `cairn admin migrate status`."));
    }
    Ok(migration)
}

/// Shows the progress until the migration ends or `until` is true, and returns its last state.
async fn follow(
    client: &Client,
    output: Output,
    mut migration: Migration,
    until: impl Fn(&Migration) -> bool,
) -> ClientResult<Migration> {
    let size = store_size(client).await;
    let mut display = Progress::new(output);
    while !has_ended(migration.state) && !until(&migration) {
        let copied = bytes(migration.bytes_copied);
        let rows = count(migration.rows_compared, "row", "rows");
        let message = match (&migration.problem, migration.state) {
            (Some(problem), _) => format!("Retrying: {problem}."),
            (_, MigrationState::Opening) => "Opening the target.".to_owned(),
            (_, MigrationState::Finishing) => format!("Writes are frozen: {rows} compared."),
            _ => format!("Copying: {copied} copied, {rows} compared."),
        };
        let size = if migration.state == MigrationState::Copying { size } else { None };
        display.show(&message, size.and_then(|size| percent(migration.bytes_copied, size.bytes)));
        tokio::time::sleep(POLL_INTERVAL).await;
        migration = client.call(endpoints::GetMigration()).await?;
    }
    Ok(migration)
}

fn has_ended(state: MigrationState) -> bool {
    matches!(state, MigrationState::Done | MigrationState::Stopped | MigrationState::Failed)
}

/// The state, the next step and the totals.
pub fn text(migration: &Migration) -> String {
    let to = &migration.configuration;
    let mut text = match migration.state {
        MigrationState::Opening => format!("Opening the target ({to}).\n"),
        MigrationState::Copying => format!("Copying all data to the target ({to}).\n"),
        MigrationState::Following => format!(
            "The initial copy to {to} is complete, and new changes are being copied.\n\
             When you are ready to switch clients, run `cairn admin migrate finish`.\n"
        ),
        MigrationState::Finishing => "Copying the remaining changes. Writes are frozen.\n".to_owned(),
        MigrationState::Done => format!(
            "The migration is complete: both catalogs are identical. Start gateways with {to} and point clients to them.\n\
             This store is now read-only and serves reads until you stop it. Writes were frozen for {} s at most.\n",
            seconds(migration.stood_still_ms)
        ),
        MigrationState::Stopped => {
            "The migration is stopped. Run `cairn admin migrate start --to FILE` to resume it.\n".to_owned()
        }
        MigrationState::Failed => "The migration failed. This store serves as before.\n".to_owned(),
    };
    let _ = writeln!(
        text,
        "{}, {} of object data copied, {} s elapsed; {} compared in this pass.",
        count(migration.rows_changed, "row written", "rows written"),
        bytes(migration.bytes_copied),
        number(migration.seconds),
        count(migration.rows_compared, "row", "rows"),
    );
    if let Some(problem) = &migration.problem {
        let _ = writeln!(text, "ATTENTION: {problem}");
    }
    text
}

fn seconds(milliseconds: u64) -> String {
    format!("{}.{}", milliseconds / 1000, milliseconds % 1000 / 100)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_state_says_what_comes_next() {
        let migration = |state, problem: Option<&str>| Migration {
            state,
            configuration: "/etc/cairn/new.toml".to_owned(),
            seconds: 61,
            passes: 3,
            rows_compared: 12_345,
            rows_changed: 2,
            rows_changed_last: 0,
            blobs_copied: 1,
            bytes_copied: 1 << 20,
            stood_still_ms: 1_250,
            problem: problem.map(str::to_owned),
        };
        let done = text(&migration(MigrationState::Done, None));
        assert!(done.contains("Start gateways with /etc/cairn/new.toml") && done.contains("1.2 s at most"), "{done}");
        assert!(
            done.ends_with("2 rows written, 1.00 MiB of object data copied, 61 s elapsed; 12,345 rows compared in this pass.\n"),
            "{done}"
        );
        let following = text(&migration(MigrationState::Following, Some("why")));
        assert!(following.contains("`cairn admin migrate finish`") && following.ends_with("ATTENTION: why\n"), "{following}");
    }
}
