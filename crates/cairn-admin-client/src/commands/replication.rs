//! `cairn admin replication`.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use cairn_admin_api::{
    Bucket, BucketFilter, Difference, DifferenceKind, Failure, FailureCode, Queue, ReplicationFailure, RetryReplication,
    ScheduleVerification, VerifyReplica, endpoints,
};
use clap::Subcommand;
use serde::Serialize;

use super::bucket_access::BucketArguments;
use super::changes::{columns, problems, queues, rejected};
use super::replication_policy::{self, PolicyArguments};
use crate::output::Output;
use crate::progress::{POLL_INTERVAL, Progress};
use crate::render::{count, minute, number, row, span, table_of};
use crate::{Client, ClientResult};

/// The most differences that `verify` lists. It counts all.
const LISTED_MAX: usize = 100_000;
/// The differences that a comparison repairs.
const REPAIRABLE: [DifferenceKind; 3] = [DifferenceKind::Missing, DifferenceKind::Different, DifferenceKind::Current];

/// The subcommands of `cairn admin replication`.
#[derive(Debug, Clone, Subcommand)]
pub enum ReplicationCommand {
    /// Show each replicated bucket with the age of its oldest pending change, and its last verification
    Status,
    /// Wait until a bucket's changes are sent, verify the replica, and repair it; fails unless the replica is complete
    Wait {
        /// The bucket
        #[command(flatten)]
        bucket: BucketArguments,
        /// Only wait until the queue is empty, and do not read the destination
        #[arg(long)]
        no_verify: bool,
    },
    /// Compare the versions of a bucket and its replica, and list the differences; changes nothing, and fails if there is one
    Verify {
        /// The bucket
        #[command(flatten)]
        bucket: BucketArguments,
        /// Only keys that start with this
        #[arg(long, conflicts_with = "every")]
        prefix: Option<String>,
        /// Let the gateways verify the replica at this interval instead, such as 1d; "off" ends that
        #[arg(long, value_name = "INTERVAL")]
        every: Option<String>,
    },
    /// List the versions and delete markers of a bucket that could not be replicated; this reads the whole bucket's metadata
    Failures(BucketArguments),
    /// Compare a bucket with its replica in the background, send what is missing, and retry what has failed
    #[command(visible_alias = "retry")]
    Compare {
        /// The bucket
        #[command(flatten)]
        bucket: BucketArguments,
        /// Only this object key
        #[arg(long)]
        key: Option<String>,
    },
    /// Print the policy for the remote's key, which allows replication and no deletion of a version
    Policy(PolicyArguments),
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, command: ReplicationCommand) -> ClientResult<()> {
    match command {
        ReplicationCommand::Status => output.list(queues(client, true).await?, status),
        ReplicationCommand::Wait { bucket, no_verify } => wait(client, output, &bucket, !no_verify).await,
        ReplicationCommand::Verify { bucket, every: Some(every), .. } => schedule(client, output, &bucket, &every).await,
        ReplicationCommand::Verify { bucket, prefix, every: None } => {
            let report = verify(client, output, &bucket, prefix.unwrap_or_default()).await?;
            output.result(&report, || report.text(&bucket))?;
            report
                .differences
                .first()
                .map_or(Ok(()), |_| Err(incomplete(format!("the replica differs: {}", report.summary(|_| true)))))
        }
        ReplicationCommand::Failures(bucket) => output.list(failures(client, &bucket).await?, |failures| {
            table_of(failures, "No version has failed.\n", ["KEY", "VERSION", "CAUSE"], |failure| {
                row([&format!("{:?}", failure.key), &failure.version_id, &failure.cause])
            })
        }),
        ReplicationCommand::Compare { bucket, key } => {
            let (requested, what) = match key {
                Some(key) => (client.call(bucket.change(endpoints::RetryReplication, RetryReplication { key })).await?, "retry"),
                None => (client.call(bucket.request(endpoints::CompareReplica)).await?, "comparison"),
            };
            output.result(&requested, || format!("Requested a {what}. Next: cairn admin replication wait {}\n", bucket.words()))
        }
        ReplicationCommand::Policy(arguments) => replication_policy::run(output, &arguments),
    }
}

fn incomplete(message: String) -> Failure {
    Failure::new(FailureCode::InUse, message)
}

async fn failures(client: &Client, bucket: &BucketArguments) -> ClientResult<Vec<ReplicationFailure>> {
    let mut all =
        client.list(endpoints::ListReplicationFailures(bucket.name.clone(), BucketFilter::of(bucket.tenant.clone()))).await?;
    all.extend(rejected(client, bucket, true).await?.into_iter().map(|marker| ReplicationFailure {
        key: marker.key,
        version_id: marker.version_id.unwrap_or_default(),
        cause: format!("its delete marker was rejected: {}", marker.cause.unwrap_or_default()),
    }));
    all.sort_by(|first, second| first.key.cmp(&second.key));
    Ok(all)
}

/// Warns if another bucket can write the same keys to a queue's destination.
fn shared_destination(queue: &Queue, all: &[Queue]) -> Option<String> {
    let overlaps = |other: &Queue| {
        other.prefixes.iter().any(|one| queue.prefixes.iter().any(|own| own.starts_with(one) || one.starts_with(own)))
    };
    let mut others = all.iter().filter(|other| !std::ptr::eq(*other, queue) && !other.in_trash && !queue.in_trash);
    let (destination, other) =
        (queue.destination.as_ref()?, others.find(|other| other.destination == queue.destination && overlaps(other))?);
    Some(format!(
        "Warning: {} shares the destination {destination} with the bucket {} of the tenant {}. Where both have a key, each hides \
         the other's object. Give each bucket its own destination or prefix.",
        queue.bucket, other.bucket, other.tenant
    ))
}

fn status(queues: &[Queue]) -> String {
    let header = ["BUCKET", "TENANT", "REMOTE", "STATE", "PENDING", "LAG", "FAILED", "VERIFIED", "DIFFERENCES", "EVERY"];
    let cells = |queue: &Queue| {
        let (time, differences) = queue.verified.as_ref().map_or(("never".to_owned(), "unknown".to_owned()), |last| {
            let extra = if last.extra > 0 { format!(" ({} extra)", number(last.extra)) } else { String::new() };
            (minute(&last.time), number(last.differences) + &extra)
        });
        let every = queue.verify_every_seconds.map_or_else(|| "-".to_owned(), span);
        [columns(queue), row([&number(queue.failed), &time, &differences, &every])].concat()
    };
    let mut text = table_of(queues, "No bucket is replicated.\n", header, cells) + &problems(queues);
    for warning in queues.iter().filter_map(|queue| shared_destination(queue, queues)) {
        let _ = writeln!(text, "\n{warning}");
    }
    if queues.iter().any(|queue| queue.failed > 0) {
        text += "\n`cairn admin replication failures BUCKET` lists the failed versions.\n";
    }
    text
}

async fn schedule(client: &Client, output: Output, bucket: &BucketArguments, every: &str) -> ClientResult<()> {
    let is_off = ["off", "never", "none"].contains(&every.trim().to_ascii_lowercase().as_str());
    let interval = (!is_off).then(|| cairn_config::value::duration(every)).transpose();
    let every_seconds =
        interval.map_err(|error| Failure::invalid(format!("--every: {error}, or off")))?.as_ref().map(Duration::as_secs);
    let scheduled = client.call(bucket.change(endpoints::ScheduleVerification, ScheduleVerification { every_seconds })).await?;
    output.result(&scheduled, || match every_seconds {
        Some(seconds) => {
            format!("The replica is verified every {}. `cairn admin replication status` shows the result.\n", span(seconds))
        }
        None => "The replica is no longer verified on a schedule.\n".to_owned(),
    })
}

/// A whole verification.
#[derive(Default, Serialize)]
struct Report {
    /// See [`cairn_admin_api::VerifiedPage`].
    versions: u64,
    uncovered: u64,
    listed: bool,
    /// The number of differences of each kind.
    counts: BTreeMap<DifferenceKind, u64>,
    /// The first [`LISTED_MAX`] of them.
    differences: Vec<Difference>,
}

fn name(kind: DifferenceKind) -> String {
    format!("{kind:?}").to_ascii_lowercase()
}

impl Report {
    fn count(&self, kinds: &[DifferenceKind]) -> u64 {
        kinds.iter().filter_map(|kind| self.counts.get(kind)).sum()
    }

    fn summary(&self, is_wanted: impl Fn(DifferenceKind) -> bool) -> String {
        let counts = self.counts.iter().filter(|(kind, _)| is_wanted(**kind));
        counts.map(|(kind, count)| format!("{} {}", number(*count), name(*kind))).collect::<Vec<_>>().join(", ")
    }

    /// What the verification does not cover.
    fn limits(&self) -> String {
        let mut text = String::new();
        if self.uncovered > 0 {
            let _ = writeln!(
                text,
                "No rule covers {}, so the replica lacks that.",
                count(self.uncovered, "other version", "other versions")
            );
        }
        if !self.listed {
            text += "The remote's key may not list the destination's versions, so objects that only it has are unknown.\n";
        }
        text
    }

    fn text(&self, bucket: &BucketArguments) -> String {
        let mut text = table_of(&self.differences, "", ["KEY", "VERSION", "KIND", "DETAIL"], |difference| {
            let Difference { key, version_id, kind, detail } = difference;
            row([&format!("{key:?}"), version_id.as_deref().unwrap_or("-"), &name(*kind), detail])
        });
        let (total, versions): (u64, _) = (self.counts.values().sum(), count(self.versions, "version", "versions"));
        let _ = match total {
            0 => writeln!(text, "Compared {versions} with the destination, and found no difference."),
            _ => writeln!(
                text,
                "\nCompared {versions} with the destination, and found {}.",
                count(total, "difference", "differences")
            ),
        };
        if total > self.differences.len() as u64 {
            text += "Only the first are listed. Use --prefix for the others.\n";
        }
        text += &self.limits();
        if self.count(&REPAIRABLE) + self.count(&[DifferenceKind::Pending]) > 0 {
            let _ =
                writeln!(text, "To send what is missing and verify again, run: cairn admin replication wait {}", bucket.words());
        }
        if self.count(&[DifferenceKind::Failed]) > 0 {
            let _ = writeln!(
                text,
                "When the causes of the failures are fixed, run: cairn admin replication retry {}",
                bucket.words()
            );
        }
        text
    }
}

async fn verify(client: &Client, output: Output, bucket: &BucketArguments, prefix: String) -> ClientResult<Report> {
    let (mut request, mut progress) = (VerifyReplica { prefix, after: None }, Progress::new(output));
    let mut report = Report { listed: true, ..Report::default() };
    loop {
        let page = client.call(bucket.change(endpoints::VerifyReplica, request.clone())).await?;
        (report.versions, report.uncovered) = (report.versions + page.versions, report.uncovered + page.uncovered);
        report.listed &= page.listed;
        for difference in page.differences {
            *report.counts.entry(difference.kind).or_default() += 1;
            report.differences.extend(Some(difference).filter(|_| report.differences.len() < LISTED_MAX));
        }
        if page.next.is_none() {
            return Ok(report);
        }
        request.after = page.next;
        progress.show(&format!("Compared {}.", count(report.versions, "version", "versions")), None);
    }
}

/// A bucket's queue, and a warning about its destination.
async fn current(client: &Client, Bucket { tenant, name, .. }: &Bucket) -> ClientResult<(Queue, Option<String>)> {
    let all = queues(client, true).await?;
    let queue = all.iter().find(|queue| (&queue.tenant, &queue.bucket) == (tenant, name) && !queue.in_trash);
    let queue = queue.ok_or_else(|| Failure::invalid(format!("the bucket {name} has no replication configuration")))?;
    Ok((queue.clone(), shared_destination(queue, &all)))
}

/// Waits until a bucket's queue is empty.
async fn drain(client: &Client, output: Output, bucket: &Bucket) -> ClientResult<(Queue, Option<String>)> {
    let mut progress = Progress::new(output);
    loop {
        let (queue, warning) = current(client, bucket).await?;
        if queue.lag_seconds.is_none() {
            return Ok((queue, warning));
        }
        let activity = queue.error.as_deref().unwrap_or(if queue.comparing { "comparing" } else { "sending" });
        progress.show(&format!("{} pending: {activity}.", count(queue.pending, "change is", "changes are")), None);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn failed(versions: u64, bucket: &BucketArguments) -> Failure {
    let (versions, bucket) = (count(versions, "version", "versions"), bucket.words());
    incomplete(format!("{versions} could not be replicated; see `cairn admin replication failures {bucket}`"))
}

/// Verifies the replica, and repairs it once. `None` if the caller may not verify it.
async fn verify_and_repair(
    client: &Client,
    output: Output,
    arguments: &BucketArguments,
    bucket: &Bucket,
) -> ClientResult<Option<Report>> {
    let unknown = |failure: Failure| Failure { message: format!("cannot verify the replica: {}", failure.message), ..failure };
    let report = match verify(client, output, arguments, String::new()).await {
        // A tenant's administrator may not, and a gateway of release 0.3.0 cannot.
        Err(failure) if matches!(failure.code, FailureCode::Forbidden | FailureCode::UnknownPath) => return Ok(None),
        report => report.map_err(unknown)?,
    };
    if report.count(&REPAIRABLE) > 0 {
        output.remark(&format!("The replica differs: {}. Repairing it.", report.summary(|kind| REPAIRABLE.contains(&kind))));
        client.call(arguments.request(endpoints::CompareReplica)).await?;
    } else if report.count(&[DifferenceKind::Failed]) == 0 && current(client, bucket).await?.0.failed > 0 {
        // The failed changes were deleted or superseded. A comparison counts again.
        client.call(arguments.request(endpoints::CompareReplica)).await?;
    } else if report.count(&[DifferenceKind::Pending]) == 0 {
        return Ok(Some(report));
    }
    drain(client, output, bucket).await?;
    verify(client, output, arguments, String::new()).await.map(Some).map_err(unknown)
}

async fn wait(client: &Client, output: Output, arguments: &BucketArguments, verifies: bool) -> ClientResult<()> {
    let bucket = client.call(arguments.request(endpoints::GetBucket)).await?;
    let (mut queue, warning) = drain(client, output, &bucket).await?;
    if let Some(warning) = warning {
        output.remark(&warning);
    }
    let report = if verifies { verify_and_repair(client, output, arguments, &bucket).await? } else { None };
    let Some(report) = report else {
        let failures = if queue.failed > 0 { failures(client, arguments).await?.len() as u64 } else { 0 };
        let text = format!("No change of {} waits for the remote {}. The replica was not verified.\n", bucket.name, queue.remote);
        return if failures > 0 { Err(failed(failures, arguments)) } else { output.result(&queue, || text) };
    };
    // Clients may keep writing, so a verification can always find a pending change. An extra object takes nothing away.
    queue = if report.count(&[DifferenceKind::Pending]) > 0 {
        drain(client, output, &bucket).await?.0
    } else {
        current(client, &bucket).await?.0
    };
    let is_fault = |kind| !matches!(kind, DifferenceKind::Pending | DifferenceKind::Extra);
    let next = format!("see `cairn admin replication verify {}`", arguments.words());
    match report.counts.keys().filter(|kind| is_fault(**kind)).collect::<Vec<_>>()[..] {
        [] if queue.set_aside == 0 => {}
        [] => return Err(failed(queue.set_aside, arguments)),
        [DifferenceKind::Failed] => return Err(failed(report.count(&[DifferenceKind::Failed]), arguments)),
        _ => return Err(incomplete(format!("the replica differs: {}; {next}", report.summary(is_fault)))),
    }
    output.result(&queue, || {
        let (remote, versions) = (&queue.remote, count(report.versions, "version", "versions"));
        let mut text =
            format!("The remote {remote} has every change of {} that a rule covers. Verified {versions}.\n", bucket.name);
        if let extra @ 1.. = report.count(&[DifferenceKind::Extra]) {
            let _ = writeln!(text, "It also has {} that replication has not written; {next}.", count(extra, "object", "objects"));
        }
        if !queue.prefixes.iter().any(String::is_empty) {
            let prefixes: Vec<String> = queue.prefixes.iter().map(|prefix| format!("{prefix:?}")).collect();
            let _ = writeln!(text, "The rules cover only the keys that start with {}.", prefixes.join(" or "));
        }
        text + &report.limits()
    })
}
