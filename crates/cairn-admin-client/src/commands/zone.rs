//! `cairn admin zone`: the commands that need a running gateway.

mod wait;

use std::time::Duration;

use cairn_admin_api::{DrainServer, Empty, GiveUpVolumes, ReplaceZone, StoreStatus, ZoneReplacement};
use clap::Subcommand;

use crate::output::Output;
use crate::{Client, ClientResult, encode, render};

/// The subcommands of `cairn admin zone` that use the API.
#[derive(Debug, Clone, Subcommand)]
pub enum ZoneCommand {
    /// Show the state of each zone, the progress of repair, and what to do next
    Status,
    /// Wait until all three zones are healthy and repair is complete, then show their state
    Wait {
        /// Exit with 1 after this time, such as 90s or 2h. By default there is no limit
        #[arg(long, value_name = "DURATION", value_parser = parse_timeout)]
        timeout: Option<Duration>,
    },
    /// Rebuild a zone whose SeaweedFS cluster is permanently lost
    ///
    /// Cairn discards its record of the zone's contents and copies all data from the other two zones, which must be healthy.
    /// Without --confirm, this is a dry run.
    Replace {
        /// The zone's name
        name: String,
        /// Replace the zone instead of doing a dry run
        #[arg(long)]
        confirm: bool,
    },
    /// Declare SeaweedFS volumes permanently lost, so that Cairn restores their chunks from the other zones
    GiveUpVolume {
        /// The zone's name
        name: String,
        /// The IDs of volumes that `cairn admin zone status` reports as missing
        #[arg(required = true, value_name = "VOLUME")]
        volumes: Vec<u32>,
    },
    /// Move all chunks off a SeaweedFS volume server, so that it can be turned off
    ///
    /// Every chunk keeps three copies meanwhile. `cairn admin zone status` shows the progress.
    Drain {
        /// The zone's name
        name: String,
        /// The server's HTTP host and port, as its master lists them
        server: String,
        /// Let the server take writes again
        #[arg(long)]
        cancel: bool,
    },
}

fn parse_timeout(text: &str) -> Result<Duration, cairn_config::value::InvalidValue> {
    cairn_config::value::duration_or(text, Duration::from_secs(1))
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, command: ZoneCommand) -> ClientResult<()> {
    match command {
        ZoneCommand::Status => {
            let status: StoreStatus = client.get("/v1/zones").await?;
            output.result(&status, || render::store_status(&status))
        }
        ZoneCommand::Wait { timeout } => wait::run(client, output, timeout).await,
        ZoneCommand::Replace { name, confirm } => replace(client, output, &name, confirm).await,
        ZoneCommand::GiveUpVolume { name, volumes } => decommission(client, output, &name, volumes).await,
        ZoneCommand::Drain { name, server, cancel } => drain(client, output, &name, DrainServer { server, cancel }).await,
    }
}

async fn replace(client: &Client, output: Output, name: &str, confirm: bool) -> ClientResult<()> {
    let path = format!("/v1/zones/{}/replace", encode(name));
    // The dry run returns the current incarnation. Sending it back makes the real request safe to retry.
    let mut replacement: ZoneReplacement = client.post(&path, &ReplaceZone::default()).await?;
    if confirm {
        replacement = client.post(&path, &ReplaceZone { life: Some(replacement.before), confirm }).await?;
    }
    output.result(&replacement, || {
        let ZoneReplacement { name, before, next, done } = &replacement;
        if *done {
            format!(
                "Replacing zone {name}: incarnation {before} is discarded, and Cairn is copying all data to incarnation {next}.\n\
                 Follow the progress with `cairn admin zone wait`. Do not take another zone offline until it has finished.\n"
            )
        } else {
            format!(
                "Dry run: zone {name} can be replaced, because the other two zones are healthy. Nothing was changed.\n\
                 With --confirm, Cairn discards the zone's contents (incarnation {before}) and copies all data to it again.\n\
                 Do this only if its SeaweedFS cluster is permanently lost. If the cluster can come back, wait for it.\n"
            )
        }
    })
}

async fn decommission(client: &Client, output: Output, name: &str, volumes: Vec<u32>) -> ClientResult<()> {
    let path = format!("/v1/zones/{}/give-up-volumes", encode(name));
    let done: Empty = client.post(&path, &GiveUpVolumes { volumes }).await?;
    output.result(&done, || {
        format!("The volumes of {name} are marked as lost, and Cairn is restoring their chunks. See `cairn admin zone status`.\n")
    })
}

async fn drain(client: &Client, output: Output, name: &str, request: DrainServer) -> ClientResult<()> {
    let done: Empty = client.post(&format!("/v1/zones/{}/drain", encode(name)), &request).await?;
    let DrainServer { server, cancel } = request;
    output.result(&done, || {
        if cancel {
            format!("Cancelled the drain of {server}. It takes writes again, except in the volumes that were already drained.\n")
        } else {
            format!("Draining {server}. Keep it running until `cairn admin zone status` says that it can be turned off.\n")
        }
    })
}
