//! `cairn admin upgrade`: the last step of a rolling upgrade (U1, U2).

use cairn_admin_api::{Empty, UpgradeStatus};
use clap::Subcommand;

use crate::output::Output;
use crate::{Client, ClientResult};

/// The subcommands of `cairn admin upgrade`.
#[derive(Debug, Clone, Subcommand)]
pub enum UpgradeCommand {
    /// Show the store format, and whether the upgrade can still be rolled back
    Status,
    /// Switch the store to the new format and lock out older gateways; this cannot be undone
    ///
    /// Run this once every gateway is upgraded and you no longer need to roll back. It enables the features that need the new
    /// format. Older gateways fail every request afterwards. If it is interrupted, run it again.
    Finalize,
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, command: UpgradeCommand) -> ClientResult<()> {
    let status: UpgradeStatus = match command {
        UpgradeCommand::Status => client.get("/v1/upgrade").await?,
        UpgradeCommand::Finalize => client.post("/v1/upgrade/finalize", &Empty {}).await?,
    };
    output.result(&status, || text(&status))
}

fn text(status: &UpgradeStatus) -> String {
    let UpgradeStatus { format, latest_format, .. } = status;
    if status.finalized {
        return format!("The store uses format {format}, the latest. The upgrade is finalized.\n");
    }
    let state = if status.can_roll_back {
        "The upgrade is not finalized, so it can be rolled back.\n\
         When every gateway is upgraded and you no longer need to roll back, run `cairn admin upgrade finalize`.\n"
    } else {
        "Finalizing has started but not finished, so the upgrade can no longer be rolled back.\n\
         Run `cairn admin upgrade finalize` again to complete it.\n"
    };
    let older = if status.older_gateways { "Older gateways are still running. Finalizing will lock them out.\n" } else { "" };
    format!("The store uses format {format}, and this gateway supports format {latest_format}.\n{state}{older}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_state_names_the_next_step() {
        let of = |format, can_roll_back, older_gateways| {
            let finalized = format == 2;
            text(&UpgradeStatus { format, latest_format: 2, finalized, can_roll_back, older_gateways, databases: Vec::new() })
        };
        let pending = of(1, true, false);
        assert!(
            pending.contains("it can be rolled back") && pending.ends_with("run `cairn admin upgrade finalize`.\n"),
            "{pending}"
        );
        assert_eq!(of(1, true, true), pending + "Older gateways are still running. Finalizing will lock them out.\n");
        let interrupted = of(1, false, false);
        assert!(interrupted.contains("no longer be rolled back") && interrupted.contains("finalize` again"), "{interrupted}");
        assert_eq!(of(2, false, false), "The store uses format 2, the latest. The upgrade is finalized.\n");
    }
}
