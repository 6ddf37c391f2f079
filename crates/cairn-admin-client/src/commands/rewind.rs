//! `cairn admin bucket rewind`.

use std::fmt::Write as _;

use cairn_admin_api::{Failure, Rewind, RewindBucket, Undo, endpoints};
use cairn_config::command::option;
use clap::Args;

use super::bucket_access::BucketArguments;
use super::{trash, undo};
use crate::arguments::Confirmation;
use crate::output::Output;
use crate::progress::Progress;
use crate::render::{count, number, row, table};
use crate::{Client, ClientResult};

const PREFIX_ADVICE: &str = "A prefix is the literal start of a key: write img/, not /img/ or img/*";

/// The arguments of `cairn admin bucket rewind`.
#[derive(Debug, Clone, Args)]
pub struct RewindArguments {
    #[command(flatten)]
    bucket: BucketArguments,
    /// The time to return to, such as "2027-01-31 18:00" (UTC), 2027-01-31T19:00+01:00 or "2h ago"
    #[arg(long, value_name = "TIME")]
    to: String,
    /// Only keys that start with this
    #[arg(long)]
    prefix: Option<String>,
    /// Only this object
    #[arg(long, conflicts_with = "prefix")]
    key: Option<String>,
    #[command(flatten)]
    confirmation: Confirmation,
    /// Continue an interrupted rewind to the same time, and leave alone the keys that were written since it started
    #[arg(long)]
    resume: bool,
}

fn examined_keys(rewind: &Rewind) -> u64 {
    rewind.unchanged + rewind.restored + rewind.removed + rewind.skipped
}

/// Adds the counts of a preview's step to those of the earlier steps.
fn add_step(before: &Rewind, step: Rewind) -> Rewind {
    Rewind {
        unchanged: before.unchanged + step.unchanged,
        restored: before.restored + step.restored,
        removed: before.removed + step.removed,
        skipped: before.skipped + step.skipped,
        uncertain: before.uncertain + step.uncertain,
        may_be_incomplete: before.may_be_incomplete || step.may_be_incomplete,
        ..step
    }
}

fn describe(bucket: &str, total: &Rewind, kept: Option<&Undo>) -> String {
    let removal = if total.unversioned { "Delete: did not exist then" } else { "Hide behind a delete marker" };
    let rows = [
        row(["ACTION", "KEYS"]),
        row(["Restore the earlier version", &number(total.restored)]),
        row([removal, &number(total.removed)]),
        row(["Leave as it is", &number(total.unchanged)]),
        row(["Skip: written since the start", &number(total.skipped)]),
    ];
    format!("Rewind of {bucket} to {}:\n\n{}\n{}", total.to, table(&rows), completeness(total, kept))
}

/// How far back the bucket is complete, and what this rewind may lack.
fn completeness(total: &Rewind, kept: Option<&Undo>) -> String {
    let mut text = kept.map_or_default(|kept| format!("Undo period: {}.\n", undo::summary(kept).replace('\n', ". ")));
    if let Some(since) = &total.complete_since {
        let _ = writeln!(
            text,
            "Warning: the result may be incomplete. The bucket may lack versions from that time until {since}, because they \
             were not kept, or have been deleted permanently."
        );
    } else if total.may_be_incomplete {
        text += "Warning: the result may be incomplete. A lifecycle rule may have expired versions of that time.\n";
    }
    if total.uncertain > 0 {
        let effect = if total.unversioned { " The rewind leaves such a key alone." } else { "" };
        let _ = writeln!(text, "For {}, the version of that time may be gone.{effect}", count(total.uncertain, "key", "keys"));
    }
    text
}

pub(super) async fn run(client: &Client, output: Output, arguments: RewindArguments) -> ClientResult<()> {
    let RewindArguments { bucket, to, prefix, key, confirmation: Confirmation { apply, .. }, resume } = arguments;
    if prefix.as_deref() == Some("") {
        return Err(Failure::invalid("--prefix is empty. Omit it to rewind the whole bucket."));
    }
    let mut request = RewindBucket { to, prefix: prefix.unwrap_or_default(), key, apply, after: None, restart: !resume };
    let scope = match &request.key {
        Some(key) => option("--key", key),
        None if request.prefix.is_empty() => String::new(),
        None => option("--prefix", &request.prefix),
    };
    let command = |to: &str| format!("cairn admin bucket rewind {} --to {to}{scope} --apply", bucket.words());
    let mut total = Rewind::default();
    let mut progress = Progress::new(output);
    while !total.finished {
        let is_first_step = total.to.is_empty();
        let step = match client.call(bucket.change(endpoints::RewindBucket, request.clone())).await {
            Ok(step) => step,
            Err(failure) if apply && !is_first_step => {
                let cause = failure.message.trim_end_matches('.');
                let message = format!("{cause}. To resume, run: {} --resume", command(&total.to));
                return Err(Failure { message, ..failure });
            }
            Err(failure) => return Err(trash::with_tip_for_bucket(client, &bucket, failure).await),
        };
        if apply && is_first_step && !step.finished {
            output.remark(&format!("If this is interrupted, resume it with: {} --resume", command(&step.to)));
        }
        request.to.clone_from(&step.to);
        request.after.clone_from(&step.position);
        if apply {
            // The gateway keeps the position, and reports totals.
            request.restart = false;
            total = step;
        } else {
            total = add_step(&total, step);
        }
        if examined_keys(&total) > 0 && !total.finished {
            progress.show(&format!("Examined {} so far.", count(examined_keys(&total), "key", "keys")), None);
        }
    }
    drop(progress);
    // The result stands without this, so a failure to read it is ignored.
    let kept = client.call(bucket.request(endpoints::GetUndo)).await.ok();
    if examined_keys(&total) == 0 && !scope.is_empty() {
        let (what, advice) = match &request.key {
            Some(key) => (format!("is {key:?}"), "Check the key, or choose a time before its deletion"),
            None => (format!("starts with {:?}", request.prefix), PREFIX_ADVICE),
        };
        let limits = completeness(&total, kept.as_ref());
        let message = format!("no key of {} {what}, now or at {}. {advice}.\n{limits}", bucket.name, total.to);
        return Err(Failure::invalid(message.trim_end()));
    }
    output.result(&total, || {
        let mut text = describe(&bucket.name, &total, kept.as_ref());
        let _ = if total.restored + total.removed == 0 {
            writeln!(text, "There is nothing to change.")
        } else if apply {
            writeln!(text, "To undo it, run: {}", command(&total.started))
        } else if resume {
            writeln!(text, "Nothing was changed. To apply it, run: {} --resume", command(&total.to))
        } else {
            writeln!(text, "Nothing was changed. To apply it, run: {}", command(&total.to))
        };
        text
    })
}
