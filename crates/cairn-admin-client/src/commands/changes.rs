//! `cairn admin notification`, and the status of queues, which `cairn admin replication` shares.

use std::fmt::Write as _;

use cairn_admin_api::{BucketFilter, EventSelection, List, Queue, RejectedChange, TenantFilter, endpoints};
use cairn_config::command::complete_for;
use clap::{ArgGroup, Args, Subcommand};

use super::bucket_access::{BucketArguments, BucketSelection};
use crate::output::Output;
use crate::render::{count, lag, minute, number, row, table_of};
use crate::{Client, ClientResult};

/// The subcommands of `cairn admin notification`.
#[derive(Debug, Clone, Subcommand)]
pub enum NotificationCommand {
    /// Show the events that wait for each bucket's destinations
    Status(BucketSelection),
    /// List a bucket's events that a webhook has rejected, and the later ones of their keys
    Failures(BucketArguments),
    /// Send those events again
    Retry(EventArguments),
    /// Drop the rejected event of a key for good, and send its later ones
    #[command(group(ArgGroup::new("which").required(true).args(["key", "all"])))]
    Discard {
        /// The events
        #[command(flatten)]
        events: EventArguments,
        /// Drop every event of the bucket that is set aside, including the later ones of each key
        #[arg(long)]
        all: bool,
    },
}

/// Selects among a bucket's events.
#[derive(Debug, Clone, Args)]
pub struct EventArguments {
    #[command(flatten)]
    bucket: BucketArguments,
    /// Only the events of this object key, without URL encoding
    #[arg(long)]
    key: Option<String>,
    /// Only the events for this remote
    #[arg(long)]
    remote: Option<String>,
}

/// Runs the command.
pub async fn notification(client: &Client, output: Output, command: NotificationCommand) -> ClientResult<()> {
    match command {
        NotificationCommand::Status(selection) => output.known_list(&selected_queues(client, selection, false).await?, status),
        NotificationCommand::Failures(bucket) => output.list(rejected(client, &bucket, false).await?, |events| {
            table_of(events, "No event is set aside.\n", ["KEY", "EVENT", "TIME", "REMOTE", "CAUSE"], |event| {
                let cause = event.cause.as_deref().unwrap_or("waits for an earlier event");
                row([&format!("{:?}", event.key), &event.event, &minute(&event.time), &event.remote, cause])
            })
        }),
        NotificationCommand::Retry(EventArguments { bucket, key, remote }) => {
            let retried = client.call(bucket.change(endpoints::RetryEvents, EventSelection { key, remote })).await?;
            output.result(&retried, || format!("Sending {} again.\n", count(retried.events, "event", "events")))
        }
        NotificationCommand::Discard { events: EventArguments { bucket, key, remote }, .. } => {
            let discarded = client.call(bucket.change(endpoints::DiscardEvents, EventSelection { key, remote })).await?;
            output.result(&discarded, || format!("Discarded {}.\n", count(discarded.events, "event", "events")))
        }
    }
}

/// Lists the replication queues if `replicates` is true, and the notification queues otherwise.
pub(super) async fn queues(client: &Client, replicates: bool) -> ClientResult<List<Queue>> {
    let mut all = client.list_known(endpoints::ListQueues(TenantFilter::default())).await?;
    all.items.retain(|queue| queue.replicates == replicates);
    Ok(all)
}

pub(super) async fn selected_queues(client: &Client, selection: BucketSelection, replicates: bool) -> ClientResult<List<Queue>> {
    let all = queues(client, replicates).await?;
    selection.select(client, all, |queue| (&queue.tenant, &queue.bucket)).await
}

pub(super) async fn rejected(client: &Client, bucket: &BucketArguments, replicates: bool) -> ClientResult<Vec<RejectedChange>> {
    let all = client.list(endpoints::ListRejectedChanges(bucket.name.clone(), BucketFilter::of(bucket.tenant.clone()))).await?;
    Ok(all.into_iter().filter(|change| change.replicates == replicates).collect())
}

/// The columns that every queue has: the bucket, the tenant, the remote, the state, the pending changes and the lag.
pub(super) fn columns(queue: &Queue) -> Vec<String> {
    let state = match queue {
        Queue { error: Some(_), .. } => "retrying",
        Queue { comparing: true, .. } => "comparing",
        Queue { lag_seconds: Some(_), .. } => "sending",
        Queue { replicates: true, prefixes, .. } if prefixes.is_empty() => "disabled",
        Queue { set_aside: 1.., .. } | Queue { failed: 1.., .. } => "incomplete",
        _ => "idle",
    };
    let bucket = format!("{}{}", queue.bucket, if queue.in_trash { " (in the trash)" } else { "" });
    row([
        &bucket,
        &queue.tenant,
        &queue.remote,
        state,
        &number(queue.pending),
        &queue.lag_seconds.map_or_else(|| "-".to_owned(), lag),
    ])
}

/// Names what each queue is retrying, and the first changes that its remote has rejected.
pub(super) fn problems(queues: &[Queue]) -> String {
    let mut text = String::new();
    for queue in queues {
        if let Some(error) = &queue.error {
            let _ = writeln!(text, "\n{} to {}: {}", queue.bucket, queue.remote, complete_for(&queue.tenant, error));
        }
        if !queue.rejected.is_empty() {
            let _ = writeln!(text, "\n{} has rejected changes of {}:", queue.remote, queue.bucket);
        }
        for RejectedChange { key, event, cause, .. } in &queue.rejected {
            let _ = writeln!(text, "  {key:?} ({event}): {}", cause.as_deref().unwrap_or_default());
        }
    }
    text
}

fn status(queues: &[Queue]) -> String {
    let header = ["BUCKET", "TENANT", "REMOTE", "STATE", "PENDING", "LAG", "DROPPED", "SET ASIDE"];
    let cells = |queue: &Queue| [columns(queue), row([&number(queue.dropped), &number(queue.set_aside)])].concat();
    let mut text = table_of(queues, "No bucket sends events.\n", header, cells) + &problems(queues);
    for Queue { tenant, bucket, .. } in queues.iter().filter(|queue| queue.set_aside > 0) {
        let list = complete_for(tenant, &format!("`cairn admin notification failures {bucket}`"));
        let _ = writeln!(text, "\n{list} lists all events that are set aside. `retry` or `discard` them.");
    }
    text
}
