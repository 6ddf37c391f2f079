//! `cairn admin upgrade`: the last step of a rolling upgrade (U1, U2).

use cairn_admin_api::{Empty, UpgradeStatus, endpoints};
use clap::Subcommand;

use crate::arguments::{Confirmation, NOT_APPLIED};
use crate::output::Output;
use crate::{Client, ClientResult};

/// The protections that hold only once the upgrade is finalized, because a gateway of the previous release ignores them.
const WAITING: &str = "These protections hold only once it is finalized:\n\
    - No gateway brings back a deleted, rotated or replaced key, or reuses the name of a deleted tenant.\n\
    - The keys of people who no longer sign in expire on every gateway.\n\
    - A description that an administrator types cannot pass for that of a manifest or the operator.\n";

/// The subcommands of `cairn admin upgrade`.
#[derive(Debug, Clone, Subcommand)]
pub enum UpgradeCommand {
    /// Show the store format, and whether the upgrade can still be rolled back
    Status,
    /// Switch the store to the new format and lock out older gateways; this cannot be undone
    ///
    /// Run this once every gateway is upgraded and you no longer need to roll back. Upgrade the operator and every
    /// `cairn` client first. Older gateways fail every request afterwards. If it is interrupted, run it again.
    FinalizeFormat(Confirmation),
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, command: UpgradeCommand) -> ClientResult<()> {
    let status = match command {
        UpgradeCommand::Status => client.call(endpoints::GetUpgrade()).await?,
        UpgradeCommand::FinalizeFormat(Confirmation { apply: false, .. }) => {
            let status = client.call(endpoints::GetUpgrade()).await?;
            return output.result(&status, || text(&status) + if status.finalized { "" } else { NOT_APPLIED });
        }
        UpgradeCommand::FinalizeFormat(_) => client.call(endpoints::FinalizeUpgrade(Empty {})).await?,
    };
    output.result(&status, || text(&status))
}

fn text(status: &UpgradeStatus) -> String {
    let UpgradeStatus { format, latest_format, .. } = status;
    if let Some(outage) = cairn_admin_api::describe_outage(&status.unavailable_databases) {
        return format!(
            "The state of the upgrade is unknown, because {outage}. Do not roll back until it is known.\n\
             The other databases use format {format}, and this gateway supports format {latest_format}.\n"
        );
    }
    if status.finalized {
        return format!("The store uses format {format}, the latest. The upgrade is finalized.\n");
    }
    // A rollback needs a release that passes the fence of every database. A fence can be higher than the store format, because
    // an earlier release may have raised it without finishing its own upgrade.
    let required = status.databases.iter().map(|database| database.oldest_allowed_format).fold(*format, u32::max);
    let state: &str = if status.can_roll_back {
        &format!(
            "The upgrade is not finalized, so it can be rolled back to a release that supports format {required}.\n\
             {WAITING}\
             When every gateway is upgraded and you no longer need to roll back, run \
             `cairn admin upgrade finalize-format --apply`.\n"
        )
    } else {
        "Finalizing has started but not finished, so the upgrade can no longer be rolled back.\n\
         Run `cairn admin upgrade finalize-format --apply` again to complete it.\n"
    };
    let older = if status.older_gateways { "Older gateways are still running. Finalizing will lock them out.\n" } else { "" };
    format!("The store uses format {format}, and this gateway supports format {latest_format}.\n{state}{older}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rollback_is_offered_only_to_releases_that_are_not_locked_out() {
        let fenced = cairn_admin_api::DatabaseFormat { database: 0, format: 1, oldest_allowed_format: 2, older_gateways: false };
        let status = UpgradeStatus {
            format: 1,
            latest_format: 3,
            finalized: false,
            can_roll_back: true,
            older_gateways: false,
            databases: vec![fenced],
            unavailable_databases: Vec::new(),
        };
        assert!(text(&status).contains("rolled back to a release that supports format 2."), "{}", text(&status));
    }

    #[test]
    fn each_state_names_the_next_step() {
        let of = |format, can_roll_back, older_gateways| {
            let finalized = format == 2;
            text(&UpgradeStatus {
                format,
                latest_format: 2,
                finalized,
                can_roll_back,
                older_gateways,
                databases: Vec::new(),
                unavailable_databases: Vec::new(),
            })
        };
        let pending = of(1, true, false);
        assert!(
            pending.contains("it can be rolled back")
                && pending.ends_with("run `cairn admin upgrade finalize-format --apply`.\n"),
            "{pending}"
        );
        assert_eq!(of(1, true, true), pending + "Older gateways are still running. Finalizing will lock them out.\n");
        let interrupted = of(1, false, false);
        assert!(interrupted.contains("no longer be rolled back") && interrupted.contains("--apply` again"), "{interrupted}");
        assert_eq!(of(2, false, false), "The store uses format 2, the latest. The upgrade is finalized.\n");
    }
}
