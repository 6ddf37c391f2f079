//! `cairn admin zone`: the commands that need a running gateway.

mod missing;
mod wait;

use std::time::Duration;

use cairn_admin_api::{
    Amount, DrainServer, Failure, FailureCode, Figures, GiveUpVolumes, ReplaceMissing, ReplaceZone, ZoneReplacement, endpoints,
};
use clap::{Args, Subcommand};

use crate::arguments::{Confirmation, Timeout};
use crate::output::Output;
use crate::{Client, ClientResult, render};

/// The subcommands of `cairn admin zone` that use the API.
#[derive(Debug, Clone, Subcommand)]
pub enum ZoneCommand {
    /// Show the state of each zone, the progress of repair, and what to do next
    Status,
    /// Wait until all three zones and the catalog's servers are healthy and repair is complete, then show their state
    Wait {
        /// How long to wait.
        #[command(flatten)]
        timeout: Timeout,
    },
    /// Check whether the other two zones can carry the store now; exit with 1 if not, or if that is unknown
    ///
    /// It checks the health of the zones and of the data, the PostgreSQL standbys and etcd. It reserves nothing, so stop one zone
    /// at a time.
    CanStop {
        /// The zone's name
        name: String,
    },
    /// Rebuild what a zone has lost with a disk, a host or its whole SeaweedFS cluster
    ///
    /// With --missing, Cairn finds the lost volumes itself. Without it, Cairn abandons the whole cluster, which must be offline.
    /// The command refuses if a chunk would become unreadable. Without --apply, this is a dry run.
    Replace {
        /// The zone's name
        name: String,
        /// Wait for the volume servers, abandon only the volumes that they lack, and follow the rebuild
        #[arg(long)]
        missing: bool,
        /// A volume server that will not return: its address, its host or its pod. Repeat the option for several
        #[arg(long, value_name = "SERVER", requires = "missing", value_parser = server)]
        lost_server: Vec<String>,
        /// Exit with 1 after this time, such as 90s or 2h; a rebuild continues [default: 10min until the rebuild starts]
        #[arg(long, value_name = "DURATION", requires = "missing")]
        #[arg(value_parser = |text: &str| cairn_config::value::duration_or(text, Duration::from_secs(1)))]
        timeout: Option<Duration>,
        /// Whether to make the change.
        #[command(flatten)]
        confirmation: Confirmation,
        /// Proceed even if objects become unreadable
        #[arg(long)]
        accept_data_loss: bool,
    },
    /// Declare SeaweedFS volumes permanently lost, so that Cairn restores their chunks from the other zones
    ///
    /// `cairn admin zone replace ZONE --missing` finds the volumes itself.
    /// The command refuses if a chunk would become unreadable. If a volume returns, Cairn reads what it still needs from it.
    AbandonVolume {
        /// The volumes.
        #[command(flatten)]
        volumes: LostVolumes,
        /// Whether to make the change.
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Move all chunks off a SeaweedFS volume server, so that it can be turned off
    ///
    /// Every chunk keeps all its copies or shards meanwhile. `cairn admin zone status` shows the progress.
    Drain {
        /// The zone's name
        name: String,
        /// The server's HTTP host and port, as its master lists them
        server: String,
        /// Show how much data would be affected, and change nothing
        #[arg(long)]
        dry_run: bool,
        /// Proceed even if shards of a chunk have to share a disk. The erasure-coded classes then accept shared disks
        #[arg(long)]
        accept_shared_disks: bool,
        /// Proceed even if another zone is not healthy
        #[arg(long)]
        accept_unhealthy_zones: bool,
    },
    /// Stop a drain, and let the server take writes again
    Undrain {
        /// The zone's name
        name: String,
        /// The server's HTTP host and port, as its master lists them
        server: String,
    },
}

/// The volumes of `cairn admin zone abandon-volume`.
#[derive(Debug, Clone, Args)]
pub struct LostVolumes {
    /// The zone's name
    name: String,
    /// The IDs of volumes that `cairn admin zone status` reports as missing
    #[arg(required = true, value_name = "VOLUME")]
    volumes: Vec<u32>,
    /// Proceed even if objects become unreadable
    #[arg(long)]
    accept_data_loss: bool,
}

fn server(text: &str) -> Result<String, &'static str> {
    let name = text.trim().trim_start_matches("http://").trim_start_matches("https://").trim_start_matches("pod/");
    if name.is_empty() {
        Err("expected a volume server, such as 10.0.1.21:8080")
    } else {
        Ok(name.trim_end_matches('/').to_owned())
    }
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, command: ZoneCommand) -> ClientResult<()> {
    match command {
        ZoneCommand::Status => {
            let status = client.call(endpoints::GetZones()).await?;
            output.result(&status, || render::store_status(&status))
        }
        ZoneCommand::Wait { timeout } => wait::run(client, output, timeout.limit).await,
        ZoneCommand::CanStop { name } => can_stop(client, output, name).await,
        ZoneCommand::Replace { name, missing: true, lost_server, timeout, confirmation, accept_data_loss } => {
            let request = ReplaceMissing { confirm: confirmation.apply, lost_servers: lost_server, accept_data_loss };
            missing::run(client, output, &name, request, timeout).await
        }
        ZoneCommand::Replace { name, confirmation, accept_data_loss, .. } => {
            replace(client, output, &name, ReplaceZone { life: None, confirm: confirmation.apply, accept_data_loss }).await
        }
        ZoneCommand::AbandonVolume { volumes, confirmation } => {
            decommission(client, output, volumes, !confirmation.apply).await?;
            if !confirmation.apply {
                output.remark("To proceed, repeat the command with --apply.");
            }
            Ok(())
        }
        ZoneCommand::Undrain { name, server } => {
            let request =
                DrainServer { server, cancel: true, dry_run: false, accept_shared_disks: false, accept_unhealthy_zones: false };
            drain(client, output, &name, request).await
        }
        ZoneCommand::Drain { name, server, dry_run, accept_shared_disks, accept_unhealthy_zones } => {
            let request = DrainServer { server, cancel: false, dry_run, accept_shared_disks, accept_unhealthy_zones };
            drain(client, output, &name, request).await
        }
    }
}

async fn can_stop(client: &Client, output: Output, name: String) -> ClientResult<()> {
    let verdict = client.call(endpoints::CanStopZone(name.clone())).await?;
    if verdict.can_stop {
        return output.result(&verdict, || format!("Zone {name} can be stopped. The other two carry the store.\n"));
    }
    output.result(&verdict, || verdict.reasons.join("\n") + "\n")?;
    Err(Failure::new(FailureCode::InUse, format!("Do not stop zone {name} now. See `cairn admin zone status`.")))
}

fn amount(amount: Amount) -> String {
    if amount.chunks == 0 { "none".to_owned() } else { render::verdict::amount(amount) }
}

/// The state in which a command leaves the data.
fn impact(figures: Option<Figures>) -> String {
    let Some(figures) = figures else { return "The gateway has not counted the affected data.\n".to_owned() };
    let rows = [
        ("Unreadable:", figures.unreadable),
        ("Under-replicated until repair has finished:", figures.degraded),
        ("Of that, unreadable if one more zone fails:", figures.at_risk),
    ];
    render::table(&rows.map(|(label, data)| vec![label.to_owned(), amount(data)]))
}

async fn replace(client: &Client, output: Output, name: &str, request: ReplaceZone) -> ClientResult<()> {
    let send = |body| client.call(endpoints::ReplaceZone(name.to_owned(), body));
    // The dry run returns the current incarnation. Sending it back makes the real request safe to retry.
    let mut replacement = send(ReplaceZone { confirm: false, ..request }).await?;
    if request.confirm {
        replacement = send(ReplaceZone { life: Some(replacement.before), ..request }).await?;
    }
    output.result(&replacement, || {
        let ZoneReplacement { name, before, next, done, .. } = &replacement;
        let impact = impact(replacement.impact);
        if *done {
            format!(
                "Replacing zone {name}: incarnation {before} is retired, and Cairn is copying all data to incarnation {next}.\n\
                 {impact}Follow the progress with `cairn admin zone wait`. Do not take another zone offline until it has finished.\n"
            )
        } else {
            format!(
                "Dry run: zone {name} can be replaced. Nothing was changed.\n{impact}\
                 With --apply, Cairn retires the zone's contents (incarnation {before}) and copies all data to it again.\n\
                 Do this only if its SeaweedFS cluster is permanently lost. If the cluster can come back, wait for it.\n"
            )
        }
    })
}

async fn decommission(client: &Client, output: Output, volumes: LostVolumes, dry_run: bool) -> ClientResult<()> {
    let LostVolumes { name, volumes, accept_data_loss } = volumes;
    let lost = client.call(endpoints::GiveUpVolumes(name.clone(), GiveUpVolumes { volumes, dry_run, accept_data_loss })).await?;
    output.result(&lost, || {
        let impact = impact(lost.impact);
        if lost.dry_run {
            format!("Dry run: the volumes of {name} can be declared lost. Nothing was changed.\n{impact}")
        } else if lost.impact.is_some_and(|figures| figures.unreadable.chunks > 0) {
            format!(
                "The volumes of {name} are marked as lost.\n{impact}\
                 Cairn restores the unreadable chunks if these volumes or other copies return. See `cairn admin zone status`.\n"
            )
        } else {
            format!(
                "The volumes of {name} are marked as lost, and Cairn is restoring their chunks. See `cairn admin zone status`.\n{impact}"
            )
        }
    })
}

async fn drain(client: &Client, output: Output, name: &str, request: DrainServer) -> ClientResult<()> {
    let drained = client.call(endpoints::DrainServer(name.to_owned(), request.clone())).await?;
    let server = &request.server;
    output.result(&drained, || {
        if request.cancel {
            return format!(
                "Cancelled the drain of {server}. It takes writes again, except in the volumes that were already drained.\n"
            );
        }
        let first = if drained.dry_run {
            format!("Dry run: {server} can be drained, and holds {}. Nothing was changed.", render::bytes(drained.bytes))
        } else {
            format!("Draining {server}. Keep it running until `cairn admin zone status` says that it can be turned off.")
        };
        let shared = drained.shared_disks.map_or("not counted".to_owned(), amount);
        let mut lines = vec![first, format!("Shards that have to share a disk: {shared}")];
        for (label, names) in
            [("Classes set to accept shared disks", &drained.accepting_classes), ("Unhealthy zones", &drained.unhealthy_zones)]
        {
            if !names.is_empty() {
                lines.push(format!("{label}: {}", names.join(", ")));
            }
        }
        lines.join("\n") + "\n"
    })
}
