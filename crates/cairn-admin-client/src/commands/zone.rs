//! `cairn admin zone`: the commands that need a running gateway.

use cairn_admin_api::{Empty, GiveUpVolumes, ReplaceZone, StoreStatus, ZoneReplacement};
use clap::Subcommand;

use crate::output::Output;
use crate::{Client, ClientResult, encode, render};

/// About zones.
#[derive(Debug, Clone, Subcommand)]
pub enum ZoneCommand {
    /// Show what each zone is doing, and how repair is going.
    Status,
    /// Give up a zone whose SeaweedFS cluster is lost for good: everything is copied anew from the other two. Says whether it can be done; does it with
    /// --confirm.
    Replace {
        /// The zone.
        name: String,
        /// Do it.
        #[arg(long)]
        confirm: bool,
    },
    /// Give up volumes of a zone's SeaweedFS cluster that are lost for good, as `status` names them: what they held is made anew from the other zones.
    GiveUpVolume {
        /// The zone.
        name: String,
        /// The volumes' numbers.
        #[arg(required = true, value_name = "VOLUME")]
        volumes: Vec<u32>,
    },
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, command: ZoneCommand) -> ClientResult<()> {
    match command {
        ZoneCommand::Status => {
            let status: StoreStatus = client.get("/v1/zones").await?;
            output.result(&status, || render::store_status(&status))
        }
        ZoneCommand::Replace { name, confirm } => replace(client, output, &name, confirm).await,
        ZoneCommand::GiveUpVolume { name, volumes } => give_up(client, output, &name, volumes).await,
    }
}

/// Ends the life of a zone.
async fn replace(client: &Client, output: Output, name: &str, confirm: bool) -> ClientResult<()> {
    let path = format!("/v1/zones/{}/replace", encode(name));
    // First which life it would be: then an answer that is lost does no harm.
    let mut replacement: ZoneReplacement = client.post(&path, &ReplaceZone::default()).await?;
    if confirm {
        replacement = client.post(&path, &ReplaceZone { life: Some(replacement.before), confirm }).await?;
    }
    output.result(&replacement, || {
        let ZoneReplacement { name, before, next, done } = &replacement;
        if *done {
            format!(
                "{name} begins its life {next}: what it held in life {before} is given up, and everything is copied to its cluster from the other two.\n\
                 `cairn admin zone status` shows how far that is. Do nothing to another zone before it is done.\n"
            )
        } else {
            format!(
                "The other two zones are whole, so {name} can be given up: its life {before} would end, and everything be copied to its cluster anew.\n\
                 Nothing was changed. If its cluster is lost for good, do it with --confirm; if it may come back, wait for it.\n"
            )
        }
    })
}

/// Gives volumes up.
async fn give_up(client: &Client, output: Output, name: &str, volumes: Vec<u32>) -> ClientResult<()> {
    let path = format!("/v1/zones/{}/give-up-volumes", encode(name));
    let done: Empty = client.post(&path, &GiveUpVolumes { volumes }).await?;
    output.result(&done, || {
        format!("What they held is looked for and made anew: `cairn admin zone status` shows how {name} is doing.\n")
    })
}
