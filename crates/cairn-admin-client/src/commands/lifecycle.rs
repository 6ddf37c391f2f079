//! `cairn admin lifecycle`.

mod now;
pub(crate) mod rules;

use std::path::{Path, PathBuf};

use cairn_admin_api::{
    BucketConfigDocument, ExpireNow, Failure, LifecycleCounts, LifecyclePreview, LifecycleStatus, Page, PreviewLifecycle,
    Setting as _, endpoints,
};
use clap::{Args, Subcommand};

use self::rules::{Expiry, Rules};
use super::bucket_access::{BucketArguments, BucketSelection};
use super::bucket_settings::set_document_if;
use super::{bucket_show, read_document};
use crate::arguments::{CHANGES, Confirmation, OrNone, changes, days, file, or_none};
use crate::output::Output;
use crate::render::facts::Facts;
use crate::render::{bytes, count, minute, number, printable, row, table};
use crate::update::{is_outdated, repeat_while};
use crate::{Client, ClientResult};

/// The subcommands of `cairn admin lifecycle`.
#[derive(Debug, Clone, Subcommand)]
pub enum LifecycleCommand {
    /// Expire a bucket's objects by age, or replace all its rules
    ///
    /// An age replaces that expiry in the rules for exactly this prefix, and keeps the rest. The value now deletes at once, and
    /// changes no rule. With --expire-noncurrent, it also purges the versions that are kept for a rewind.
    Set(SetArguments),
    /// Show a bucket's rules, and how many objects and bytes they would delete now
    Show(BucketArguments),
    /// Show the progress and lag of every bucket that has an enabled rule
    Status(BucketSelection),
}

/// The arguments of `cairn admin lifecycle set`.
#[derive(Debug, Clone, Args)]
#[command(group = changes())]
pub struct SetArguments {
    #[command(flatten)]
    bucket: BucketArguments,
    /// Delete objects at this age, such as 30d, or none. With versioning, they become noncurrent versions
    #[arg(long, value_name = "DURATION", group = CHANGES, value_parser = or_none(days))]
    expire: Option<OrNone<u32>>,
    /// Delete versions this long after they were overwritten or deleted, or none, or now
    #[arg(long, value_name = "DURATION", group = CHANGES, value_parser = age)]
    expire_noncurrent: Option<Age>,
    /// Abort incomplete multipart uploads at this age, or none, or now
    #[arg(long, value_name = "DURATION", group = CHANGES, value_parser = age)]
    abort_uploads: Option<Age>,
    /// Only for keys that start with this, such as logs/ [default: the whole bucket]
    #[arg(long, value_parser = parse_prefix)]
    prefix: Option<String>,
    /// All rules, in S3's XML or the JSON of the AWS CLI or mc, or none; - is standard input
    #[arg(long, value_name = "FILE", group = CHANGES, value_parser = or_none(file))]
    #[arg(conflicts_with_all = ["expire", "expire_noncurrent", "abort_uploads", "prefix"])]
    rules: Option<OrNone<PathBuf>>,
    #[command(flatten)]
    confirmation: Confirmation,
}

/// When a rule acts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Age {
    /// After this many days, or never.
    Days(OrNone<u32>),
    /// Once, at any age.
    Now,
}

fn age(text: &str) -> Result<Age, String> {
    if text.trim().eq_ignore_ascii_case("now") {
        return Ok(Age::Now);
    }
    match or_none(days)(text) {
        Ok(OrNone(Some(0))) => Err("a rule needs at least 1d; now deletes at once".to_owned()),
        parsed => parsed.map(Age::Days).map_err(|error| format!("{error}, and now deletes at once")),
    }
}

/// Parses `--prefix`. An empty prefix is rejected, so that an unset shell variable cannot expire the whole bucket.
pub(super) fn parse_prefix(text: &str) -> Result<String, &'static str> {
    if text.is_empty() || text.starts_with('/') || text.contains(|c: char| c == '*' || c.is_control()) {
        return Err("expected the literal start of a key, such as logs/, without a leading slash or a wildcard");
    }
    crate::arguments::prefix(text)
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, command: LifecycleCommand) -> ClientResult<()> {
    match command {
        LifecycleCommand::Set(arguments) => repeat_while(is_outdated, || set(client, output, arguments.clone())).await,
        LifecycleCommand::Show(bucket) => {
            let BucketConfigDocument { document, warnings } = bucket_show::document(client, &bucket, "lifecycle").await?;
            let counts = if document.is_some() { Some(examine(client, output, &bucket, None).await?.counts) } else { None };
            output.verbatim(&serde_json::json!({ "document": document, "counts": counts, "warnings": warnings }), || {
                let effect = counts.map_or_default(|counts| format!("\n{}", preview(&bucket.name, &counts)));
                listed("Rules", document.as_deref()) + &warned(&warnings) + &effect
            })
        }
        LifecycleCommand::Status(selection) => {
            let all = client.list_known(endpoints::ListLifecycle(Page::default())).await?;
            output.known_list(&selection.select(client, all, |item| (&item.tenant, &item.bucket)).await?, status)
        }
    }
}

async fn set(client: &Client, output: Output, arguments: SetArguments) -> ClientResult<()> {
    let SetArguments { bucket, expire, expire_noncurrent, abort_uploads, prefix, rules: file, confirmation } = arguments;
    let ages =
        [(Expiry::Current, expire.map(Age::Days)), (Expiry::Noncurrent, expire_noncurrent), (Expiry::Uploads, abort_uploads)];
    if ages.iter().any(|(_, age)| *age == Some(Age::Now)) {
        if ages.iter().any(|(_, age)| matches!(age, Some(Age::Days(_)))) {
            return Err(Failure::invalid("the value now changes no rule, so set the other ages in a separate command"));
        }
        let request = ExpireNow {
            noncurrent_versions: expire_noncurrent.is_some(),
            uploads: abort_uploads.is_some(),
            prefix,
            apply: confirmation.apply,
            after: None,
        };
        return now::run(client, output, &bucket, request).await;
    }
    match file {
        Some(OrNone(file)) => replace_rules(client, output, &bucket, file.as_deref(), confirmation).await,
        None => edit_rules(client, output, &bucket, ages, prefix.as_deref().unwrap_or_default(), confirmation).await,
    }
}

/// Replaces all rules with those in `file`, or deletes them if `file` is `None`.
async fn replace_rules(
    client: &Client,
    output: Output,
    bucket: &BucketArguments,
    file: Option<&Path>,
    confirmation: Confirmation,
) -> ClientResult<()> {
    let document = file.map(read_document).transpose()?;
    if confirmation.apply {
        let stored = set_document_if(client, None, bucket, "lifecycle", document).await?;
        return print_stored(output, &stored, None);
    }
    let current = bucket_show::document(client, bucket, "lifecycle").await?;
    let heading = listed("Rules to be replaced", current.document.as_deref());
    print_preview(client, output, bucket, &heading, document).await
}

/// Sets the ages of one prefix, and keeps the other rules. It fails as outdated if the rules change meanwhile.
async fn edit_rules(
    client: &Client,
    output: Output,
    bucket: &BucketArguments,
    ages: [(Expiry, Option<Age>); 3],
    prefix: &str,
    confirmation: Confirmation,
) -> ClientResult<()> {
    let current = bucket_show::document(client, bucket, "lifecycle").await?;
    let old = Rules::of(current.document.as_deref());
    let mut edited = old.clone();
    for (expiry, named) in ages {
        if let Some(Age::Days(OrNone(days))) = named {
            edited.set(expiry, prefix, days)?;
        }
    }
    let replaced = old.replaced_in(&edited);
    let document = edited.document();
    if confirmation.apply {
        // Unlike `lifecycle`, the kind `lifecycle-rules` keeps the bucket's minimum object size for transitions.
        let kind = if document.is_some() { "lifecycle-rules" } else { "lifecycle" };
        let stored = set_document_if(client, Some(&current.revision()), bucket, kind, document).await?;
        return print_stored(output, &stored, replaced.as_deref());
    }
    let heading = describe_change(replaced.as_deref(), "Preview of the rules", document.as_deref());
    print_preview(client, output, bucket, &heading, document).await
}

fn describe_change(replaced: Option<&str>, label: &str, document: Option<&str>) -> String {
    Facts::default().optional("Replaces", replaced).add(label, Rules::of(document).describe()).text()
}

fn print_stored(output: Output, stored: &BucketConfigDocument, replaced: Option<&str>) -> ClientResult<()> {
    let label = if stored.warnings.is_empty() { "Rules in effect" } else { "Stored rules" };
    output.verbatim(stored, || describe_change(replaced, label, stored.document.as_deref()) + &warned(&stored.warnings))
}

/// Prints the heading, and what the rules in `document` would do now.
async fn print_preview(
    client: &Client,
    output: Output,
    bucket: &BucketArguments,
    heading: &str,
    document: Option<String>,
) -> ClientResult<()> {
    let total = if document.is_some() { examine(client, output, bucket, document).await? } else { LifecyclePreview::default() };
    output.verbatim(&total, || {
        let warnings = warned(&total.warnings);
        format!("{heading}{warnings}\n{}To proceed, repeat the command with --apply.\n", preview(&bucket.name, &total.counts))
    })
}

fn warned(warnings: &[String]) -> String {
    let mut text = String::new();
    for warning in warnings {
        text.push_str("Warning: ");
        text.push_str(&printable(warning));
        text.push('\n');
    }
    text
}

fn listed(label: &str, document: Option<&str>) -> String {
    Facts::default().add(label, Rules::of(document).describe()).text()
}

/// Counts what the rules in `configuration` would do now. If it is `None`, the bucket's stored rules are used.
async fn examine(
    client: &Client,
    output: Output,
    bucket: &BucketArguments,
    configuration: Option<String>,
) -> ClientResult<LifecyclePreview> {
    let mut request = PreviewLifecycle { configuration, after: None };
    let mut total = LifecyclePreview::default();
    loop {
        let part = client.call(bucket.change(endpoints::PreviewLifecycle, request.clone())).await?;
        total.counts += part.counts;
        total.warnings = part.warnings;
        request.after = part.next;
        if request.after.is_none() {
            return Ok(total);
        }
        output.remark(&format!("Examined {} so far.", number(total.counts.examined)));
    }
}

fn preview(bucket: &str, counts: &LifecycleCounts) -> String {
    let rows = [
        row(["ACTION", "COUNT", "SIZE"]),
        row(["Delete", &number(counts.deleted), &bytes(counts.deleted_bytes)]),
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
        let state = if item.paused {
            "paused"
        } else if item.running.is_some() {
            "running"
        } else if item.lag_seconds.is_some() {
            "waiting"
        } else {
            "done"
        };
        let lag =
            item.lag_seconds.map_or_else(|| "-".to_owned(), |seconds| format!("{}h{:02}m", seconds / 3600, seconds / 60 % 60));
        let pass = item.running.as_ref().or(item.finished.as_ref());
        let started = pass.map_or_else(|| "-".to_owned(), |pass| minute(&pass.started));
        let counts = pass.map_or_default(|pass| pass.counts);
        let [examined, deleted, hidden] = [counts.examined, counts.deleted, counts.hidden].map(number);
        row([&item.bucket, &item.tenant, state, &lag, &started, &examined, &deleted, &bytes(counts.deleted_bytes), &hidden])
    }));
    let paused = if items.iter().any(|item| item.paused) {
        "\nLifecycle rules are paused until you review the catalog. See `cairn admin catalog status`.\n"
    } else {
        ""
    };
    table(&rows) + paused
}
