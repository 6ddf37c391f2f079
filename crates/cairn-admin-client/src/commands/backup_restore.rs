//! `cairn backup restore` for a tenant, a bucket or a prefix, which the running gateway performs.

use std::fmt::Write as _;
use std::process::ExitCode;
use std::time::Duration;

use cairn_admin_api::{Failure, FailureCode, NewRestore, Restore, RestoredBucket, endpoints};
use clap::{ArgGroup, Args};

use super::backup::{Destination, exit_status};
use crate::arguments::{Confirmation, NOT_APPLIED};
use crate::output::Output;
use crate::progress::{POLL_INTERVAL, Progress};
use crate::render::{bytes, count, number, printable, row, table_of};
use crate::{Client, ClientResult};

/// The ID of the options that select a part.
pub const PART: &str = "part";
const HEADING: &str = "A part, into the running store";

/// The part of a backup to restore.
#[derive(Debug, Clone, Args)]
#[command(group(ArgGroup::new(PART).args(["tenant", "bucket"]).multiple(true)))]
#[command(mut_arg("apply", |arg| arg.requires(PART).help_heading(HEADING)))]
#[command(mut_arg("dry_run", |arg| arg.requires(PART).help_heading(HEADING)))]
pub struct Part {
    /// Restore the buckets of this tenant; with --bucket, the tenant of that bucket
    #[arg(long, value_name = "TENANT", help_heading = HEADING)]
    tenant: Option<String>,
    /// Restore only this bucket
    #[arg(long, value_name = "BUCKET", help_heading = HEADING)]
    bucket: Option<String>,
    /// Restore only the keys that start with this
    #[arg(long, value_parser = crate::arguments::prefix, requires = "bucket", help_heading = HEADING)]
    prefix: Option<String>,
    /// Restore into this existing tenant
    #[arg(long, value_name = "TENANT", requires = PART, help_heading = HEADING)]
    to_tenant: Option<String>,
    /// Restore into this bucket, for example to get the earlier contents of overwritten objects
    #[arg(long, value_name = "BUCKET", requires = "bucket", help_heading = HEADING)]
    to_bucket: Option<String>,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl Part {
    /// Whether the options select a part.
    pub fn is_selected(&self) -> bool {
        self.tenant.is_some() || self.bucket.is_some()
    }
}

/// Runs the restore or its preview. The gateway stops it soon after this command ends.
pub async fn run(
    client: &Client,
    output: Output,
    destination: &Destination,
    generation: Option<u64>,
    part: Part,
) -> ClientResult<ExitCode> {
    let Part { tenant, bucket, prefix, to_tenant, to_bucket, confirmation: Confirmation { apply, .. } } = part;
    let (directory, service) = destination.resolve()?;
    let prefix = prefix.unwrap_or_default();
    let request = NewRestore { directory, service, generation, tenant, bucket, prefix, to_tenant, to_bucket, apply };
    let restore = follow(client, output, client.call(endpoints::StartRestore(request)).await?).await?;
    let total = |count: fn(&RestoredBucket) -> u64| restore.buckets.iter().map(count).sum::<u64>();
    let is_partial = restore.buckets.iter().any(|bucket| bucket.skipped > 0 || !bucket.problems.is_empty());
    if let Some(problem) = &restore.problem {
        let mut message = format!("The restore failed: {}.", problem.trim_end_matches('.'));
        if apply && !restore.buckets.is_empty() {
            let done = count(total(|bucket| bucket.restored), "version", "versions");
            let _ = write!(message, " It has restored {done}. Repeat the command to continue.");
        }
        return Err(Failure::new(FailureCode::Other, message));
    }
    output.result(&restore, || {
        let mut text = describe(&restore, apply);
        let changes = total(|bucket| bucket.restored + u64::from(bucket.created));
        if changes == 0 && !is_partial && total(|bucket| bucket.hidden) == 0 {
            text += "The store has all of them. For objects that were deleted earlier, select an earlier --generation.\n";
        } else if changes > 0 && !apply {
            text += NOT_APPLIED;
        }
        text
    })?;
    Ok(exit_status(is_partial))
}

fn examined(bucket: &RestoredBucket) -> u64 {
    bucket.restored + bucket.present + bucket.skipped + bucket.failed
}

async fn follow(client: &Client, output: Output, mut restore: Restore) -> ClientResult<Restore> {
    let mut progress = Progress::new(output);
    let mut pause = Duration::from_millis(20);
    while !restore.finished {
        if let Some(last) = restore.buckets.last() {
            progress.show(&format!("Examined {} of {}.", count(examined(last), "version", "versions"), last.name), None);
        }
        tokio::time::sleep(pause).await;
        pause = POLL_INTERVAL.min(pause * 2);
        let cause = match client.call(endpoints::GetRestore()).await {
            Ok(latest) if latest.id == restore.id => {
                restore = latest;
                continue;
            }
            Ok(_) => "another restore has started".to_owned(),
            Err(failure) => failure.message,
        };
        return Err(Failure::new(
            FailureCode::OutcomeUnknown,
            format!("Repeat the command to finish the restore. Cause: {cause}"),
        ));
    }
    Ok(restore)
}

fn describe(restore: &Restore, apply: bool) -> String {
    let header = ["BUCKET", if apply { "RESTORED" } else { "TO RESTORE" }, "SIZE", "PRESENT", "SKIPPED", "FAILED"];
    let table = table_of(&restore.buckets, "", header, |bucket| {
        let [restored, present, skipped, failed] = [bucket.restored, bucket.present, bucket.skipped, bucket.failed].map(number);
        row([&bucket.name, &restored, &bytes(bucket.bytes), &present, &skipped, &failed])
    });
    let source =
        restore.contents.as_ref().map_or_default(|from| format!("generation {}, taken at {}", from.generation, from.taken));
    let mut text = format!("The versions in {source}:\n\n{table}\n");
    let taken = restore.contents.as_ref().map_or_default(|from| from.taken.clone());
    for bucket in &restore.buckets {
        for note in notes(bucket, &taken).into_iter().chain(bucket.problems.iter().map(|problem| printable(problem))) {
            let _ = writeln!(text, "{}: {note}.", bucket.name);
        }
    }
    text
}

fn notes(bucket: &RestoredBucket, taken: &str) -> Vec<String> {
    let omitted = bucket.omitted_settings.join(", ");
    let without = if omitted.is_empty() { omitted } else { format!(", and without these settings: {omitted}") };
    let hidden = count(bucket.hidden, "object", "objects");
    let adds = bucket.restored > 0;
    [
        (bucket.created, format!("the restore creates it, without access keys{without}")),
        (bucket.public && adds, "it has public access, which also applies to the restored objects".to_owned()),
        (
            bucket.has_lifecycle_rules && adds,
            "its lifecycle rules can at once expire the restored versions, and older ones".to_owned(),
        ),
        (
            bucket.skipped > 0,
            "the skipped versions would replace others, or need versioning. To get them, name a new bucket with --to-bucket"
                .to_owned(),
        ),
        (bucket.drops_locks && adds, "it has no Object Lock, so the versions lose their retention and legal holds".to_owned()),
        (
            bucket.hidden > 0,
            format!("delete markers hide {hidden}. See `cairn admin bucket rewind {} --to {taken}`", bucket.name),
        ),
    ]
    .into_iter()
    .filter_map(|(applies, note)| applies.then_some(note))
    .collect()
}
