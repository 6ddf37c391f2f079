//! `cairn admin migrate`.

use std::fmt::Write;
use std::path::PathBuf;
use std::time::Duration;

use clap::Subcommand;

use crate::output::Output;
use crate::render::{bytes, count, number};
use crate::{Client, ClientResult};
use cairn_admin_api::{Empty, Failure, FailureCode, Migration, MigrationState, NewMigration};

/// How often it is asked how the move is going.
const ASK_EVERY: Duration = Duration::from_millis(500);

/// About moving the store to other engines.
#[derive(Debug, Clone, Subcommand)]
pub enum MigrateCommand {
    /// Begin to copy everything into the store that a configuration file describes, while this one serves; or go on where that was interrupted.
    Start {
        /// The other store's configuration file, on the machine where this one is served.
        #[arg(long, value_name = "FILE")]
        to: PathBuf,
    },
    /// Show how it is going.
    Status,
    /// Copy what is left while nothing changes, compare all, and change nothing here any more. Returns when it is done: then clients go to the other store.
    Finish,
    /// Stop it. What was copied stays there, and `start` goes on from it.
    Stop,
}

/// Does it.
pub async fn run(client: &Client, output: Output, command: MigrateCommand) -> ClientResult<()> {
    const PATH: &str = "/v1/migration";
    let migration: Migration = match command {
        MigrateCommand::Start { to } => {
            let path = std::path::absolute(&to).unwrap_or(to);
            let Some(configuration) = path.to_str().map(str::to_owned) else {
                let message = "the path of the configuration is no text".to_owned();
                return Err(Failure { code: FailureCode::Invalid, message });
            };
            client.post(PATH, &NewMigration { configuration }).await?
        }
        MigrateCommand::Status => client.get(PATH).await?,
        MigrateCommand::Stop => client.delete(PATH).await?,
        MigrateCommand::Finish => {
            let mut migration: Migration = client.post(&format!("{PATH}/finish"), &Empty {}).await?;
            output.remark("What is left is copied; requests that change something wait at the end. Ctrl-C does not stop it.");
            let before = migration.problem.clone();
            while !has_ended(migration.state) {
                tokio::time::sleep(ASK_EVERY).await;
                migration = client.get(PATH).await?;
                if migration.state == MigrationState::Following && migration.problem.is_some() && migration.problem != before {
                    output.result(&migration, || text(&migration))?;
                    let message = "The move could not be finished: see above. Clients go on here; finish it again.".to_owned();
                    return Err(Failure { code: FailureCode::InUse, message });
                }
            }
            migration
        }
    };
    output.result(&migration, || text(&migration))?;
    match migration.state {
        MigrationState::Failed => {
            Err(Failure { code: FailureCode::Internal, message: "The store was not moved. It serves as before.".to_owned() })
        }
        _ => Ok(()),
    }
}

fn has_ended(state: MigrationState) -> bool {
    matches!(state, MigrationState::Done | MigrationState::Stopped | MigrationState::Failed)
}

/// For people.
pub fn text(migration: &Migration) -> String {
    let to = &migration.configuration;
    let mut text = match migration.state {
        MigrationState::Opening => format!("The store of {to} is being opened.\n"),
        MigrationState::Copying => format!("Everything is being copied into the store of {to}.\n"),
        MigrationState::Following => format!(
            "All was copied into the store of {to}, and changes follow. When clients may go there: `cairn admin migrate finish`.\n"
        ),
        MigrationState::Finishing => "The rest is being copied; requests that change something wait.\n".to_owned(),
        MigrationState::Done => format!(
            "Moved: every row of both stores is the same. Start gateways with {to}, and send clients there.\n\
             This service answers questions until you stop it, and changes nothing any more. Changes waited for {} s at most.\n",
            seconds(migration.stood_still_ms)
        ),
        MigrationState::Stopped => {
            "Stopped. What was copied stays there, and `cairn admin migrate start` goes on from it.\n".to_owned()
        }
        MigrationState::Failed => "The move has failed. This store serves as before.\n".to_owned(),
    };
    let _ = writeln!(
        text,
        "{}, {} in {}, {} s; in this round {} compared.",
        count(migration.rows_changed, "row written", "rows written"),
        bytes(migration.bytes_copied),
        count(migration.blobs_copied, "blob", "blobs"),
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
        assert!(done.ends_with("2 rows written, 1.0 MiB in 1 blob, 61 s; in this round 12,345 rows compared.\n"), "{done}");
        let following = text(&migration(MigrationState::Following, Some("why")));
        assert!(following.contains("`cairn admin migrate finish`") && following.ends_with("ATTENTION: why\n"), "{following}");
    }
}
