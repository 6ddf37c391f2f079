//! `cairn admin lifecycle`.

use std::path::PathBuf;

use cairn_admin_api::{InTenant, LifecycleCounts, LifecyclePreview, LifecycleStatus, Page, PreviewLifecycle, endpoints};
use clap::Subcommand;

use super::read_document;
use crate::output::Output;
use crate::render::{bytes, count, minute, number, row, table};
use crate::{Client, ClientResult};

/// The subcommands of `cairn admin lifecycle`.
#[derive(Debug, Clone, Subcommand)]
pub enum LifecycleCommand {
    /// Show how many objects and bytes lifecycle rules would delete now; changes nothing
    Preview {
        /// The bucket's name
        bucket: String,
        /// The rules, in S3's XML or the JSON of the AWS CLI or mc; - reads standard input [default: the bucket's rules]
        file: Option<PathBuf>,
        /// The tenant [default: the default tenant]
        #[arg(long)]
        tenant: Option<String>,
    },
    /// Show the progress and lag of every bucket that has an enabled rule
    Status,
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, command: LifecycleCommand) -> ClientResult<()> {
    match command {
        LifecycleCommand::Preview { bucket, file, tenant } => {
            let tenant = InTenant { tenant };
            let mut request = PreviewLifecycle { configuration: file.as_deref().map(read_document).transpose()?, after: None };
            let mut total = LifecyclePreview::default();
            loop {
                let part = client.call(endpoints::PreviewLifecycle(bucket.clone(), tenant.clone(), request.clone())).await?;
                total.counts += part.counts;
                request.after = part.next;
                if request.after.is_none() {
                    return output.result(&total, || preview(&bucket, &total.counts));
                }
                output.remark(&format!("Examined {} so far.", number(total.counts.examined)));
            }
        }
        LifecycleCommand::Status => output.list(client.list(endpoints::ListLifecycle(Page::default())).await?, status),
    }
}

fn preview(bucket: &str, counts: &LifecycleCounts) -> String {
    let rows = [
        row(["ACTION", "COUNT", "SIZE"]),
        row(["Delete permanently", &number(counts.deleted), &bytes(counts.deleted_bytes)]),
        row(["Hide behind a delete marker", &number(counts.hidden), &bytes(counts.hidden_bytes)]),
        row(["Remove a delete marker", &number(counts.markers_removed), "-"]),
        row(["Abort an incomplete upload", &number(counts.uploads_aborted), "-"]),
        row(["Change the storage class", &number(counts.transitioned), "-"]),
        row(["Keep because of Object Lock", &number(counts.locked), "-"]),
    ];
    let examined = count(counts.examined, "version or upload", "versions and uploads");
    format!("If the rules were applied to {bucket} now:\n\n{}\nExamined {examined}. Nothing was changed.\n", table(&rows))
}

fn status(items: &[LifecycleStatus]) -> String {
    if items.is_empty() {
        return "No bucket has an enabled lifecycle rule.\n".to_owned();
    }
    let mut rows = vec![row(["BUCKET", "TENANT", "STATE", "LAG", "PASS STARTED (UTC)", "EXAMINED", "DELETED", "SIZE", "HIDDEN"])];
    rows.extend(items.iter().map(|item| {
        let state = match (item.paused, &item.running, item.lag_seconds) {
            (true, _, _) => "paused",
            (_, Some(_), _) => "running",
            (_, _, Some(_)) => "waiting",
            _ => "done",
        };
        let lag =
            item.lag_seconds.map_or_else(|| "-".to_owned(), |seconds| format!("{}h{:02}m", seconds / 3600, seconds / 60 % 60));
        let pass = item.running.as_ref().or(item.finished.as_ref());
        let started = pass.map_or_else(|| "-".to_owned(), |pass| minute(&pass.started));
        let counts = pass.map(|pass| pass.counts).unwrap_or_default();
        let [examined, deleted, hidden] = [counts.examined, counts.deleted, counts.hidden].map(number);
        row([&item.bucket, &item.tenant, state, &lag, &started, &examined, &deleted, &bytes(counts.deleted_bytes), &hidden])
    }));
    let paused = if items.iter().any(|item| item.paused) {
        "\nLifecycle rules are paused because the catalog may have lost commits. See `cairn admin catalog status`.\n"
    } else {
        ""
    };
    table(&rows) + paused
}
