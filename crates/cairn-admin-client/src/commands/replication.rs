//! `cairn admin replication`.

mod lock;
mod report;
pub mod waiting;

use std::fmt::Write as _;
use std::time::Duration;

use cairn_admin_api::{
    Bucket, BucketFilter, DifferenceKind, Failure, FailureCode, Queue, ReplicationFailure, RetryReplication,
    ScheduleVerification, VerificationCoverage, VerifiedPage, VerifyReplica, endpoints,
};
use clap::{Args, Subcommand};
use serde::Serialize;

use self::lock::LockArguments;
pub use self::report::VerificationReport;
use self::report::{POLICY_ADVICE, default_retention};
use self::waiting::{Backlog, Replicated};
use super::bucket_access::{BucketArguments, BucketSelection, available};
use super::changes::{columns, problems, queues, rejected, selected_queues};
use super::replication_policy::{self, PolicyArguments};
use crate::arguments::{Timeout, or_none};
use crate::output::Output;
use crate::render::{count, lag, minute, number, row, span, table_of};
use crate::{Client, ClientResult};

const MILLION: u32 = 1_000_000;
/// The shortest timeout of `wait`. With a shorter one, the command would time out even if nothing is pending.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// The subcommands of `cairn admin replication`.
#[derive(Debug, Clone, Subcommand)]
pub enum ReplicationCommand {
    /// Show each replicated bucket with the age of its oldest pending change, and its last verification
    Status(BucketSelection),
    /// Wait until a bucket's changes so far are sent, verify the replica, and repair it; fails unless the replica is complete
    Wait {
        /// The bucket
        #[command(flatten)]
        bucket: BucketArguments,
        /// Only wait until the changes have left the queue, and do not read the destination
        #[arg(long, conflicts_with_all = ["read_data", "sample"])]
        no_verify: bool,
        /// Which data is compared
        #[command(flatten)]
        data: DataArguments,
        /// How long to wait.
        #[command(flatten)]
        timeout: Timeout,
    },
    /// Compare the versions of a bucket and its replica, and list the differences; changes no object, and fails if there is one
    Verify {
        /// The bucket
        #[command(flatten)]
        bucket: BucketArguments,
        /// Only keys that start with this
        #[arg(long, conflicts_with = "every")]
        prefix: Option<String>,
        /// Let the gateways verify the replica at this interval instead, such as 1d; none ends that
        #[arg(long, value_name = "INTERVAL", conflicts_with_all = ["read_data", "sample"])]
        every: Option<String>,
        /// Which data is compared
        #[command(flatten)]
        data: DataArguments,
    },
    /// Set the locks that existing replicas lack: their versions' own, and the default retention
    ///
    /// No one can lift a COMPLIANCE retention afterwards.
    Lock(LockArguments),
    /// Also replicate the versions that a bucket has so far received as replicas, for example after a failover
    SendReceived(BucketArguments),
    /// List the versions and delete markers of a bucket that could not be replicated; this reads the whole bucket's metadata
    Failures(BucketArguments),
    /// Compare a bucket with its replica in the background, send what is missing, and retry what has failed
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

/// Selects the versions whose data a verification compares.
#[derive(Debug, Clone, Copy, Args)]
pub struct DataArguments {
    /// Also read all data on both sides and compare it, within the bucket's byte limits
    #[arg(long)]
    read_data: bool,
    /// Do that for a random share of the versions, such as 5%
    #[arg(long, value_name = "PERCENT", value_parser = parse_share)]
    sample: Option<u32>,
}

impl DataArguments {
    /// How many versions in a million have their data compared. `None` if no data is read.
    fn per_million(self) -> Option<u32> {
        if self.read_data { self.sample.or(Some(MILLION)) } else { self.sample }
    }
}

/// Parses a percentage into parts per million. A bare number could be meant as a count or as a fraction, so it is refused.
#[allow(clippy::cast_sign_loss, reason = "the range is checked")]
pub(crate) fn parse_share(text: &str) -> Result<u32, &'static str> {
    const INVALID: &str = "expected a percentage from 0.0001% to 100%, such as 5%";
    let digits = text.trim().strip_suffix('%').ok_or(INVALID)?;
    let percent = digits.trim().parse::<f64>().map_err(|_| INVALID)?;
    if !(0.0001..=100.0).contains(&percent) {
        return Err(INVALID);
    }
    Ok((percent * 10_000.0).round() as u32)
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, command: ReplicationCommand) -> ClientResult<()> {
    match command {
        ReplicationCommand::Status(selection) => output.known_list(&selected_queues(client, selection, true).await?, status),
        ReplicationCommand::Wait { bucket, no_verify, data, timeout } => {
            let bucket = Target::find(client, bucket).await?;
            let data = if no_verify { None } else { Some(data) };
            let waiting = Box::pin(wait(&bucket, output, data));
            let Some(limit) = timeout.limit else { return waiting.await };
            match tokio::time::timeout(limit.max(TIMEOUT_MIN), waiting).await {
                Ok(result) => result,
                Err(_) => Err(timed_out(&bucket).await),
            }
        }
        ReplicationCommand::Verify { bucket, every: Some(every), .. } => schedule(client, output, &bucket, &every).await,
        ReplicationCommand::Verify { bucket, prefix, every: None, data } => {
            let bucket = Target::find(client, bucket).await?;
            let prefix = prefix.unwrap_or_default();
            if let Err(problem) = crate::arguments::prefix(&prefix) {
                output.remark(&format!("Warning: {problem}."));
            }
            let request =
                VerifyReplica { prefix: prefix.clone(), read_per_million: data.per_million(), ..VerifyReplica::default() };
            let report = waiting::verify(&bucket, output, request).await?;
            let (queue, _) = bucket.queue().await?;
            let scope = bucket.scope(&queue, &prefix);
            output.result(&report, || report.text(&bucket.arguments) + &scope)?;
            if report.differences.is_empty() {
                return Ok(());
            }
            Err(incomplete(format!("the replica differs: {}", report.summary(|_| true))))
        }
        ReplicationCommand::Lock(arguments) => lock::run(client, output, arguments).await,
        ReplicationCommand::SendReceived(bucket) => {
            let requested = client.call(bucket.request(endpoints::SendReceived)).await?;
            output.result(&requested, || {
                let next = format!("Next: cairn admin replication wait {}\n", bucket.words());
                format!("The versions that {} has received so far are now replicated like its own. {next}", bucket.name)
            })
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
    if queue.in_trash {
        return None;
    }
    let destination = queue.destination.as_ref()?;
    let mut others = all.iter().filter(|other| !std::ptr::eq(*other, queue) && !other.in_trash);
    let other = others.find(|other| other.destination == queue.destination && prefixes_overlap(queue, other))?;
    Some(format!(
        "Warning: {} shares the destination {destination} with the bucket {} of the tenant {}. Where both have a key, each hides \
         the other's object. Give each bucket its own destination or prefix.",
        queue.bucket, other.bucket, other.tenant
    ))
}

/// Whether some key matches a prefix of both queues.
fn prefixes_overlap(queue: &Queue, other: &Queue) -> bool {
    for own in &queue.prefixes {
        if other.prefixes.iter().any(|prefix| own.starts_with(prefix) || prefix.starts_with(own)) {
            return true;
        }
    }
    false
}

fn covers_every_key(queue: &Queue) -> bool {
    queue.prefixes.iter().any(String::is_empty)
}

/// The cells of the columns VERSIONS and LOCKS: how many of all versions are replicated, and the state of the replicas' locks.
fn coverage_cells(queue: &Queue, found: &VerificationCoverage) -> [String; 2] {
    let scope = if covers_every_key(queue) { "" } else { " by prefix" };
    let locks = match default_retention(&found.locks) {
        _ if found.unlocked > 0 => format!("{} of {} checked are unlocked", number(found.unlocked), number(found.locks_checked)),
        Some(default) => format!("{default}; {} checked", number(found.locks_checked)),
        None if found.locks.known => "no default retention".to_owned(),
        None => "unknown".to_owned(),
    };
    [format!("{} of {}{scope}", number(found.versions), number(found.versions + found.left_out)), locks]
}

fn status_cells(queue: &Queue) -> Vec<String> {
    let (time, differences) = match &queue.verified {
        Some(last) => {
            let extra = if last.extra > 0 { format!(" ({} extra)", number(last.extra)) } else { String::new() };
            (minute(&last.time), number(last.differences) + &extra)
        }
        None => ("never".to_owned(), "unknown".to_owned()),
    };
    let every = queue.verify_every_seconds.map_or_else(|| "-".to_owned(), span);
    let coverage = queue.verified.as_ref().and_then(|last| last.coverage.as_ref());
    let [versions, locks] = coverage.map_or_else(|| ["unknown"; 2].map(str::to_owned), |found| coverage_cells(queue, found));
    [columns(queue), row([&number(queue.failed), &time, &differences, &every, &versions, &locks])].concat()
}

fn status(queues: &[Queue]) -> String {
    let header = [
        "BUCKET",
        "TENANT",
        "REMOTE",
        "STATE",
        "PENDING",
        "LAG",
        "FAILED",
        "VERIFIED",
        "DIFFERENCES",
        "EVERY",
        "VERSIONS",
        "LOCKS",
    ];
    let mut text = table_of(queues, "No bucket is replicated.\n", header, status_cells) + &problems(queues);
    for warning in queues.iter().filter_map(|queue| shared_destination(queue, queues)) {
        let _ = writeln!(text, "\n{warning}");
    }
    for Queue { bucket, verified, .. } in queues {
        let Some(last) = verified else { continue };
        let _ = match &last.coverage {
            Some(coverage) if !coverage.locks.known => writeln!(text, "\nThe locks of {bucket} are unknown. {POLICY_ADVICE}"),
            None => writeln!(text, "\nThe locks of {bucket} are unknown until it is verified again."),
            Some(_) => Ok(()),
        };
    }
    for Queue { tenant, bucket, .. } in queues.iter().filter(|queue| queue.failed > 0) {
        let advice = format!("\n`cairn admin replication failures {bucket}` lists the failed versions.\n");
        text += &cairn_config::command::complete_for(tenant, &advice);
    }
    text
}

async fn schedule(client: &Client, output: Output, bucket: &BucketArguments, every: &str) -> ClientResult<()> {
    let interval = or_none(cairn_config::value::duration)(every).map_err(Failure::invalid)?;
    let every_seconds = interval.0.as_ref().map(Duration::as_secs);
    let scheduled = client.call(bucket.change(endpoints::ScheduleVerification, ScheduleVerification { every_seconds })).await?;
    output.result(&scheduled, || match every_seconds {
        Some(seconds) => {
            format!("The replica is verified every {}. `cairn admin replication status` shows the result.\n", span(seconds))
        }
        None => "The replica is no longer verified on a schedule.\n".to_owned(),
    })
}

/// The bucket of `wait` or `verify`.
struct Target<'a> {
    client: &'a Client,
    arguments: BucketArguments,
    bucket: Bucket,
}

impl<'a> Target<'a> {
    async fn find(client: &'a Client, arguments: BucketArguments) -> ClientResult<Self> {
        let bucket = available(client.call(arguments.request(endpoints::GetBucket)).await?)?;
        Ok(Self { client, arguments, bucket })
    }

    /// The bucket's queue, and a warning about its destination.
    async fn queue(&self) -> ClientResult<(Queue, Option<String>)> {
        let Bucket { tenant, name, .. } = &self.bucket;
        let all = queues(self.client, true).await?;
        let is_own = |queue: &&Queue| (&queue.tenant, &queue.bucket) == (tenant, name) && !queue.in_trash;
        if let Some(queue) = all.items.iter().find(is_own) {
            return Ok((queue.clone(), shared_destination(queue, &all.items)));
        }
        // The queue may be missing only because its database is unavailable. Read the bucket again to report that error instead.
        if !all.unavailable_databases.is_empty() {
            available(self.client.call(self.arguments.request(endpoints::GetBucket)).await?)?;
        }
        Err(Failure::invalid(format!("the bucket {name} has no replication configuration")))
    }

    /// Explains which prefixes limited a verification: those of the replication rules, and `requested_prefix`, which the user
    /// gave. Returns an empty string if the verification covered every key.
    fn scope(&self, queue: &Queue, requested_prefix: &str) -> String {
        let mut text = String::new();
        if !covers_every_key(queue) {
            let prefixes: Vec<String> = queue.prefixes.iter().map(|prefix| format!("{prefix:?}")).collect();
            let _ = write!(text, "The rules cover only the keys that start with {}. ", prefixes.join(" or "));
        }
        if !requested_prefix.is_empty() {
            let _ = write!(text, "Only the keys that start with {requested_prefix:?} were compared. ");
        }
        if !text.is_empty() {
            let all = count(self.bucket.usage.objects + self.bucket.usage.noncurrent_versions, "version", "versions");
            let _ = writeln!(text, "The whole bucket has {all}.");
        }
        text
    }
}

impl Replicated for Target<'_> {
    async fn backlog(&self) -> ClientResult<Backlog> {
        let (queue, _) = self.queue().await?;
        let Queue { position, lag_seconds, dropped, failed, pending, error, comparing, .. } = queue;
        let state = error.as_deref().unwrap_or(if comparing { "comparing" } else { "sending" });
        let activity = format!("{} pending: {state}.", count(pending, "change is", "changes are"));
        Ok(Backlog { position, lag_seconds, dropped, failed, activity })
    }

    async fn verify(&self, request: VerifyReplica) -> ClientResult<VerifiedPage> {
        self.client.call(self.arguments.change(endpoints::VerifyReplica, request)).await
    }

    async fn compare(&self) -> ClientResult<()> {
        self.client.call(self.arguments.request(endpoints::CompareReplica)).await.map(drop)
    }
}

fn failed(versions: u64, bucket: &BucketArguments) -> Failure {
    let versions = count(versions, "version", "versions");
    let bucket = bucket.words();
    incomplete(format!("{versions} could not be replicated; see `cairn admin replication failures {bucket}`"))
}

async fn timed_out(target: &Target<'_>) -> Failure {
    let state = match tokio::time::timeout(TIMEOUT_MIN, target.backlog()).await {
        Ok(Ok(Backlog { lag_seconds: Some(age), activity, .. })) => format!("The lag is {}, and {activity}", lag(age)),
        Ok(Ok(_)) => "No change is pending, but the verification has not finished.".to_owned(),
        _ => "The gateway does not respond.".to_owned(),
    };
    let message = format!("timed out before the replica of {} was known to be complete. {state}", target.bucket.name);
    Failure::new(FailureCode::Unavailable, message)
}

/// The JSON output of `wait`.
#[derive(Serialize)]
struct Waited<'a> {
    #[serde(flatten)]
    queue: &'a Queue,
    report: Option<&'a VerificationReport>,
}

fn see(command: &str, bucket: &BucketArguments) -> String {
    format!("see `cairn admin replication {command} {}`", bucket.words())
}

/// Fails if the replica lacks anything. The error names the command to run next.
fn check_complete(report: &VerificationReport, queue: &Queue, bucket: &BucketArguments) -> ClientResult<()> {
    // An object that only the destination has does not make the replica incomplete.
    let is_fault = |kind: DifferenceKind| kind != DifferenceKind::Extra;
    let faults: Vec<DifferenceKind> = report.counts.keys().copied().filter(|kind| is_fault(*kind)).collect();
    match faults.as_slice() {
        [] if queue.set_aside == 0 => Ok(()),
        [] => Err(failed(queue.set_aside, bucket)),
        [DifferenceKind::Failed] => Err(failed(report.count(&[DifferenceKind::Failed]), bucket)),
        [DifferenceKind::Unlocked] => {
            let unlocked = number(report.count(&[DifferenceKind::Unlocked]));
            let checked = number(report.checked.locks_checked);
            let found = format!("{unlocked} of the {checked} replicas that were checked lack their retention or legal hold");
            Err(incomplete(format!("the remote has the data, but {found}; {}", see("lock", bucket))))
        }
        _ => {
            let command = if report.count(&[DifferenceKind::Unreadable]) > 0 { "verify --read-data" } else { "verify" };
            Err(incomplete(format!("the replica differs: {}; {}", report.summary(is_fault), see(command, bucket))))
        }
    }
}

/// Runs `replication wait`. If `data` is `None` (--no-verify), it only waits for the queue and does not verify the replica.
async fn wait(target: &Target<'_>, output: Output, data: Option<DataArguments>) -> ClientResult<()> {
    let Target { client, arguments, bucket: Bucket { name, .. } } = target;
    let (_, warning) = target.queue().await?;
    if let Some(warning) = warning {
        output.remark(&warning);
    }
    let report = if let Some(data) = data {
        waiting::wait(target, output, data.per_million()).await?
    } else {
        waiting::drain(target, output).await?;
        None
    };
    let (queue, _) = target.queue().await?;
    let result = Waited { queue: &queue, report: report.as_ref() };
    let remote = &queue.remote;
    let Some(report) = &report else {
        let failures = if queue.failed > 0 { failures(client, arguments).await?.len() as u64 } else { 0 };
        let text = format!("No earlier change of {name} waits for the remote {remote}. The replica was not verified.\n");
        return if failures > 0 { Err(failed(failures, arguments)) } else { output.result(&result, || text) };
    };
    check_complete(report, &queue, arguments)?;
    output.result(&result, || {
        let mut text = if report.covers_all() {
            format!("The remote {remote} has every change of {name} that a rule covers. Verified {}.\n", report.share())
        } else {
            format!("The remote {remote} has only a part of {name}. Verified {}.\n", report.share())
        };
        let extra = report.count(&[DifferenceKind::Extra]);
        if extra > 0 {
            let objects = count(extra, "object", "objects");
            let _ = writeln!(text, "It also has {objects} that replication has not written; {}.", see("verify", arguments));
        }
        text + &target.scope(&queue, "") + &report.limits(arguments)
    })
}
