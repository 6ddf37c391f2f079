//! `cairn admin catalog`: the review of a catalog that may be a copy, or may have lost acknowledged writes (P5).

use std::fmt::Write;

use clap::Subcommand;

use crate::arguments::Confirmation;
use crate::output::Output;
use crate::{Client, ClientResult, render};
use cairn_admin_api::{CatalogBackup, CatalogRestore, CatalogStatus, Failure, RestoredCatalog, ReviewedCatalog, endpoints};

/// The age from which a backup needs attention. The alert `CairnCatalogBackup` has the same limit.
pub const BACKUP_AGE_SECONDS_MAX: u64 = 15 * 60;

/// The subcommands of `cairn admin catalog`.
#[derive(Debug, Clone, Subcommand)]
pub enum CatalogCommand {
    /// Show whether the catalog awaits a review, and in clustered mode its primary and its latest restorable point
    Status,
    /// Choose the PostgreSQL primary, and accept the loss of the writes that it lacks
    ///
    /// Use it if the store waits for a server that cannot return, or if the primary is held. Stop the other two servers first,
    /// unless you keep a held primary. Without --apply, the command shows each server and what the promotion can lose.
    Promote {
        /// The server's name in Patroni, or its pod
        server: Option<String>,
        /// Whether to make the change.
        #[command(flatten)]
        confirmation: Confirmation,
        /// The catalog database, numbered from 0; required if the store has several
        #[arg(long)]
        database: Option<usize>,
    },
    /// Record that the catalog was restored from a backup or rolled back to a snapshot
    ///
    /// Cairn deletes nothing until you run `cairn admin catalog reviewed`. In clustered mode, the restored catalog also takes
    /// over the SeaweedFS clusters, unless another copy of it still uses them. That check takes up to a minute.
    ///
    /// If the primary is held because it lacks changes that another server has, this command gives up those changes.
    Restored {
        /// The catalog database, numbered from 0; required if the store has several
        #[arg(long)]
        database: Option<usize>,
        /// Let clients create buckets while another database is unavailable; a bucket in it may lose its name to a new one
        #[arg(long)]
        accept_unreconciled_names: bool,
    },
    /// Confirm a copied, moved or restored catalog, and resume garbage collection, lifecycle rules and the trash
    ///
    /// Cairn then deletes the chunks that the catalog does not reference. `cairn admin catalog status` prints the arguments.
    Reviewed {
        /// The generation that `status` printed
        generation: i64,
        /// The timeline that `status` printed, if it printed one
        #[arg(long)]
        timeline: Option<i64>,
        /// Keep a restore that is not known to be complete; the data of the objects that it lacks is permanently deleted
        #[arg(long)]
        accept_incomplete_restore: bool,
        /// The catalog database, numbered from 0; required if the store has several
        #[arg(long)]
        database: Option<usize>,
    },
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, command: CatalogCommand) -> ClientResult<()> {
    let status = match command {
        CatalogCommand::Status => client.call(endpoints::GetCatalog()).await?,
        CatalogCommand::Promote { server, confirmation, database } => {
            let request = cairn_admin_api::PromoteServer { server, confirm: confirmation.apply, database };
            return super::promote::run(client, output, request).await;
        }
        CatalogCommand::Restored { database, accept_unreconciled_names } => {
            let status = client.call(endpoints::NoteRestored(RestoredCatalog { database, accept_unreconciled_names })).await?;
            if accept_unreconciled_names {
                output.remark(
                    "Clients can create buckets again. If one takes the name of a bucket in an unavailable database, \
                     Cairn reports that bucket as unreachable when the database returns.",
                );
            }
            status
        }
        CatalogCommand::Reviewed { generation, timeline, accept_incomplete_restore, database } => {
            let request = ReviewedCatalog { generation, accept_incomplete_restore, unattested: timeline, database };
            check_reviewed(client.call(endpoints::NoteReviewed(request)).await?, database)?
        }
    };
    output.result(&status, || text(&status))
}

/// Fails if the review did not cover everything, for example because it lacked the timeline.
fn check_reviewed(status: CatalogStatus, database: Option<usize>) -> ClientResult<CatalogStatus> {
    // `status` describes database 0, and `further` lists the databases from 1 on.
    let reviewed = match database.unwrap_or(0) {
        0 => Some(&status),
        number => status.further.get(number - 1),
    };
    if let Some(reviewed) = reviewed
        && reviewed.may_lack
    {
        let cause = reviewed.unattested.map(|timeline| format!(", because it must also confirm timeline {timeline}"));
        let details = text_of(reviewed, database);
        return Err(Failure::invalid(format!("the review is incomplete{}.\n{}", cause.unwrap_or_default(), details.trim_end())));
    }
    Ok(status)
}

fn text(status: &CatalogStatus) -> String {
    if status.further.is_empty() {
        return text_of(status, None);
    }
    let mut text = String::new();
    for (number, database) in std::iter::once(status).chain(&status.further).enumerate() {
        let _ = write!(text, "Catalog database {number}. {}", text_of(database, Some(number)));
    }
    for finding in status.name_findings() {
        let _ = writeln!(text, "ATTENTION: {finding}");
    }
    text
}

/// A sentence that names the latest point to which the catalog can be restored, or says that there is none.
pub fn backup_sentence(backup: Option<&CatalogBackup>) -> String {
    match backup {
        None => "No backup of the catalog is known.".to_owned(),
        Some(CatalogBackup { restorable_to: Some(point), age_seconds, .. }) => {
            format!("The catalog can be restored up to {point}, which is {} ago.", render::span(age_seconds.unwrap_or(0)))
        }
        Some(CatalogBackup { reported, .. }) => format!("The catalog has no backup that can be restored, as of {reported}."),
    }
}

/// A sentence for each risk that the backup tool reports, the most urgent first.
pub fn backup_risks(backup: &CatalogBackup) -> Vec<String> {
    let full = |seconds| format!("Unarchived WAL will fill the PostgreSQL primary's volume in about {}.", render::span(seconds));
    let others = backup.risks.values().map(|risk| risk.replace(char::is_control, " "));
    backup.wal_full_in_seconds.map(full).into_iter().chain(others).collect()
}

fn restore_text(restore: &CatalogRestore) -> String {
    let detail = restore.detail.replace(char::is_control, " ");
    let guide = "docs/operations/clustered-backup.md#if-the-restore-is-incomplete";
    match restore.complete {
        Some(true) => format!("The restore is complete: {detail}.\n"),
        Some(false) => format!(
            "ATTENTION: the restore is incomplete: {detail}.\n\
             Cairn refuses the review. Keep the old backups, and restore again ({guide}).\n"
        ),
        None => format!(
            "ATTENTION: the restore may be incomplete: {detail}.\n\
             Cairn refuses the review until the backup reporter has verified it ({guide}).\n"
        ),
    }
}

/// Describes one catalog database. `number` is the `--database` argument for the commands that the text suggests.
fn text_of(status: &CatalogStatus, number: Option<usize>) -> String {
    let mut text = String::new();
    if let Some(problem) = &status.problem {
        return format!("Its state is unknown: {problem}.\n");
    }
    if let Some(primary) = &status.primary {
        let _ = writeln!(text, "PostgreSQL primary: {}:{}, timeline {}", primary.host, primary.port, primary.timeline);
        let _ = writeln!(text, "{}", backup_sentence(status.backup.as_ref()));
    }
    for risk in status.backup.iter().flat_map(backup_risks) {
        let _ = writeln!(text, "{risk}");
    }
    text.extend(status.restore.as_ref().map(restore_text));
    if status.primary.is_none() && !status.servers.is_empty() {
        text.push_str("No PostgreSQL primary is usable: reads use the standbys, and writes wait.\n");
    }
    if status.servers.iter().any(|server| server.error.is_some() || status.primary.is_none()) {
        text.push_str("This gateway last saw:\n");
        for server in &status.servers {
            let _ = writeln!(text, "  {server}");
        }
    }
    if let Some(gate) = &status.gate {
        let _ = writeln!(text, "{}", gate.summary());
        if let Some(wait) = gate.wait(number) {
            let _ = writeln!(text, "{wait}");
        }
    }
    if let Some(reason) = &status.standby_reads_disabled {
        let _ = writeln!(text, "Standby reads and early failover are disabled: {reason}.");
    }
    text + &review_text(status, number)
}

/// Whether the catalog needs a review or a takeover of its zones, and the command for that.
fn review_text(status: &CatalogStatus, number: Option<usize>) -> String {
    let database = number.map_or_else(String::new, |number| format!(" --database {number}"));
    if status.zones_differ {
        return format!(
            "ATTENTION: a SeaweedFS cluster does not match this catalog, so no chunk is deleted. `cairn admin zone status` \
             shows which.\n\
             If one zone was restored or cloned, Cairn repairs it as soon as no other store writes to it.\n\
             If this catalog is a copy for a test, do nothing.\n\
             If it was restored and replaces the original, stop the original's gateways, and take over the clusters:\n\
             \n  cairn admin catalog restored{database}\n"
        );
    }
    if !status.may_lack {
        return "The catalog needs no review.\n".to_owned();
    }
    let timeline = status.unattested.map_or_else(String::new, |timeline| format!(" --timeline {timeline}"));
    let is_embedded = status.servers.is_empty() && status.primary.is_none();
    let (cause, check) = if is_embedded {
        (
            "the store was copied, moved or restored",
            "Check that its settings are current (docs/operations/backup-and-restore.md#confirm-a-copy).",
        )
    } else {
        (
            "the catalog may have lost acknowledged writes. It was restored, copied or moved, or a lagging standby was promoted",
            "Check that no object is missing, and that no other copy of this database is the real one\n\
             (docs/operations/clustered-backup.md#3-review-what-was-lost).",
        )
    };
    format!(
        "ATTENTION: {cause}.\n\
         Garbage collection, lifecycle rules, the trash, terminations and replication wait. Disk usage may grow.\n\
         {check}\n\
         If this is the store to keep, confirm it:\n\
         \n  cairn admin catalog reviewed {}{timeline}{database}\n",
        status.generation
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pending_review_prints_the_command_that_resolves_it() {
        let status =
            CatalogStatus { may_lack: true, generation: 3, reviewed: 2, unattested: Some(7), ..CatalogStatus::default() };
        assert!(text(&status).ends_with("\n  cairn admin catalog reviewed 3 --timeline 7\n"), "{}", text(&status));
        let healthy = CatalogStatus { may_lack: false, unattested: None, ..status.clone() };
        let copy = CatalogStatus { zones_differ: true, ..status.clone() };
        assert!(check_reviewed(status.clone(), None).unwrap_err().message.ends_with("reviewed 3 --timeline 7"));
        assert!(check_reviewed(healthy.clone(), None).is_ok());
        assert!(text(&copy).ends_with("\n  cairn admin catalog restored\n"), "{}", text(&copy));
        let several = CatalogStatus { further: vec![status], ..healthy.clone() };
        let output = text(&several);
        assert!(output.starts_with("Catalog database 0. The catalog needs no review."), "{output}");
        assert!(output.ends_with("\n  cairn admin catalog reviewed 3 --timeline 7 --database 1\n"), "{output}");
        assert_eq!(text(&healthy), "The catalog needs no review.\n");
    }
}
