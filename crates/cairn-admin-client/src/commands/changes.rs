//! `cairn admin notification` and `cairn admin replication`.

use std::fmt::Write as _;

use cairn_admin_api::{Bucket, BucketFilter, Failure, FailureCode, Queue, ReplicationFailure, TenantFilter, endpoints};
use clap::Subcommand;

use super::bucket_access::BucketArguments;
use crate::output::Output;
use crate::progress::{POLL_INTERVAL, Progress};
use crate::render::{count, number, row, span, table_of};
use crate::{Client, ClientResult};

/// The subcommands of `cairn admin notification`.
#[derive(Debug, Clone, Subcommand)]
pub enum NotificationCommand {
    /// Show the events that wait for each bucket's destinations
    Status,
}

/// The subcommands of `cairn admin replication`.
#[derive(Debug, Clone, Subcommand)]
pub enum ReplicationCommand {
    /// Show each replicated bucket with the age of its oldest pending change
    Status,
    /// Wait until a bucket's replica has every change; fails if a version could not be replicated
    Wait(BucketArguments),
    /// List the versions of a bucket that could not be replicated; this reads the whole bucket's metadata
    Failures(BucketArguments),
    /// Compare a bucket with its replica in the background, send what is missing, and retry failed versions
    Compare(BucketArguments),
}

/// Runs the command.
pub async fn notification(client: &Client, output: Output, command: NotificationCommand) -> ClientResult<()> {
    match command {
        NotificationCommand::Status => output.list(queues(client, false).await?, |queues| status(queues, false)),
    }
}

/// Runs the command.
pub async fn replication(client: &Client, output: Output, command: ReplicationCommand) -> ClientResult<()> {
    match command {
        ReplicationCommand::Status => output.list(queues(client, true).await?, |queues| status(queues, true)),
        ReplicationCommand::Wait(bucket) => wait(client, output, &bucket).await,
        ReplicationCommand::Failures(bucket) => output.list(failures(client, &bucket).await?, |failures| {
            table_of(failures, "No version has failed.\n", ["KEY", "VERSION", "CAUSE"], |failure| {
                row([&format!("{:?}", failure.key), &failure.version_id, &failure.cause])
            })
        }),
        ReplicationCommand::Compare(bucket) => {
            let requested = client.call(bucket.request(endpoints::CompareReplica)).await?;
            output
                .result(&requested, || format!("Requested a comparison. Next: cairn admin replication wait {}\n", bucket.words()))
        }
    }
}

async fn queues(client: &Client, replicates: bool) -> ClientResult<Vec<Queue>> {
    let all = client.list(endpoints::ListQueues(TenantFilter::default())).await?;
    Ok(all.into_iter().filter(|queue| queue.replicates == replicates).collect())
}

async fn failures(client: &Client, bucket: &BucketArguments) -> ClientResult<Vec<ReplicationFailure>> {
    client.list(endpoints::ListReplicationFailures(bucket.name.clone(), BucketFilter::of(bucket.tenant.clone()))).await
}

fn status(queues: &[Queue], replicates: bool) -> String {
    let (empty, losses) =
        if replicates { ("No bucket is replicated.\n", "FAILED") } else { ("No bucket sends events.\n", "DROPPED") };
    let mut text = table_of(queues, empty, ["BUCKET", "TENANT", "REMOTE", "STATE", "PENDING", "LAG", losses], |queue| {
        let state = match queue {
            Queue { error: Some(_), .. } => "retrying",
            Queue { comparing: true, .. } => "comparing",
            Queue { pending: 1.., .. } => "sending",
            _ => "idle",
        };
        let (lag, losses) =
            (queue.lag_seconds.map_or_else(|| "-".to_owned(), span), if replicates { queue.failed } else { queue.dropped });
        row([&queue.bucket, &queue.tenant, &queue.remote, state, &number(queue.pending), &lag, &number(losses)])
    });
    for queue in queues {
        if let Some(error) = &queue.error {
            let _ = writeln!(text, "\n{} to {}: {error}", queue.bucket, queue.remote);
        }
    }
    if queues.iter().any(|queue| queue.failed > 0) {
        text += "\n`cairn admin replication failures BUCKET` lists the failed versions.\n";
    }
    text
}

async fn wait(client: &Client, output: Output, arguments: &BucketArguments) -> ClientResult<()> {
    let (Bucket { tenant, name, .. }, mut progress) =
        (client.call(arguments.request(endpoints::GetBucket)).await?, Progress::new(output));
    let queue = loop {
        let found = queues(client, true).await?.into_iter().find(|queue| queue.tenant == tenant && queue.bucket == name);
        let queue = found.ok_or_else(|| Failure::invalid(format!("the bucket {name} has no replication configuration")))?;
        if queue.lag_seconds.is_none() {
            break queue;
        }
        let activity = queue.error.as_deref().unwrap_or(if queue.comparing { "comparing" } else { "sending" });
        progress.show(&format!("{} pending: {activity}.", count(queue.pending, "change is", "changes are")), None);
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    drop(progress);
    let failed = if queue.failed > 0 { failures(client, arguments).await?.len() as u64 } else { 0 };
    if failed > 0 {
        let (failed, bucket) = (count(failed, "version", "versions"), arguments.words());
        let message = format!("{failed} could not be replicated; see `cairn admin replication failures {bucket}`");
        return Err(Failure { code: FailureCode::InUse, ..Failure::invalid(message) });
    }
    output.result(&queue, || format!("The remote {} has every change of {name} that a rule covers.\n", queue.remote))
}
