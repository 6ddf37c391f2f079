//! `cairn admin data-audit`: starts an audit, reports its progress, and prints the result.

use std::fmt::Write as _;
use std::time::Duration;

use cairn_config::value;
use clap::{Args, Subcommand};

use super::DEFAULT_TENANT;
use crate::output::Output;
use crate::progress::{POLL_INTERVAL, Progress, percent, store_size};
use crate::render::{bytes, count, count_and_size, lost_chunks, number, printable, row, table};
use crate::{Client, ClientResult};
use cairn_admin_api::{
    Audit, AuditState, AuditedContents, AuditedZone, Failure, FailureCode, NewAudit, describe_outage, endpoints, name_databases,
};

/// The subcommands of `cairn admin data-audit`.
#[derive(Debug, Clone, Subcommand)]
pub enum AuditCommand {
    /// Read and verify every object and every copy of its data; exits with 1 if it finds problems
    Start(AuditOptions),
    /// Show the running or most recent audit; exits with 1 if it found problems
    Status,
    /// Stop the running audit
    Stop,
}

/// The options of `cairn admin data-audit start`.
#[derive(Debug, Clone, Default, Args)]
pub struct AuditOptions {
    /// Audit only this bucket, in --tenant or the default tenant [default: the whole store]
    #[arg(long)]
    bucket: Option<String>,
    /// The bucket's tenant [default: the default tenant]
    #[arg(long, requires = "bucket")]
    tenant: Option<String>,
    /// Bytes per second that all gateways read together, such as 200MB/s [default: 64MiB/s for each]
    #[arg(long, value_name = "RATE", value_parser = value::rate_in(1 << 10..=1 << 40))]
    bandwidth: Option<u64>,
    /// Wait before findings are rechecked. A short wait can report writes in progress as problems [default: 60s]
    #[arg(long, value_name = "DURATION", value_parser = parse_settle)]
    settle: Option<u64>,
    /// Do not show the progress, but exit; the gateways continue the audit, also after a restart
    #[arg(long)]
    no_wait: bool,
}

/// Returns whole seconds, rounded up.
fn parse_settle(text: &str) -> Result<u64, String> {
    let wait = value::duration_or(text, Duration::from_secs(1)).map_err(|error| error.to_string())?;
    if wait > Duration::from_hours(1) {
        return Err("expected a duration of at most 1h".to_owned());
    }
    Ok(wait.as_secs() + u64::from(wait.subsec_nanos() > 0))
}

/// Runs the command. Fails if the audit ends without finding all data intact.
pub async fn run(client: &Client, output: Output, command: AuditCommand) -> ClientResult<()> {
    let audit = match &command {
        AuditCommand::Stop => {
            let audit = client.call(endpoints::StopAudit()).await?;
            return output.result(&audit, || text(&audit));
        }
        AuditCommand::Status => client.call(endpoints::GetAudit()).await?,
        AuditCommand::Start(options) if options.no_wait => start(client, output, options).await?,
        AuditCommand::Start(options) => follow(client, output, options, start(client, output, options).await?).await?,
    };
    output.result(&audit, || text(&audit))?;
    let message = match audit.state {
        AuditState::Done if !is_intact(&audit) => "The audit found problems; see above. Nothing was deleted.",
        AuditState::Failed => "The audit could not check all data; see above.",
        AuditState::Stopped if matches!(command, AuditCommand::Start(_)) => "The audit was stopped before it finished.",
        _ => return Ok(()),
    };
    Err(Failure::new(FailureCode::Internal, message))
}

/// Starts an audit, or returns the running one if it covers the same data.
async fn start(client: &Client, output: Output, options: &AuditOptions) -> ClientResult<Audit> {
    let request = NewAudit {
        bytes_per_second: options.bandwidth,
        settle_seconds: options.settle,
        bucket: options.bucket.clone(),
        tenant: options.tenant.clone(),
    };
    match client.call(endpoints::StartAudit(request)).await {
        Err(failure) if failure.code == FailureCode::Exists => {
            let running = client.call(endpoints::GetAudit()).await?;
            check_scope(&running, options)?;
            output.remark("An audit is already running, so that one is shown. `cairn admin data-audit stop` stops it.");
            Ok(running)
        }
        response => response,
    }
}

/// Shows the progress until the audit has ended in every catalog database, and returns its result.
async fn follow(client: &Client, output: Output, options: &AuditOptions, mut audit: Audit) -> ClientResult<Audit> {
    output.remark("Reading all data. The audit continues after Ctrl-C; `cairn admin data-audit status` shows its progress.");
    let size = store_size(client).await;
    let mut display = Progress::new(output);
    while is_running(audit.state) || !audit.unavailable_databases.is_empty() {
        let reads_whole_store = audit.state == AuditState::Copies && audit.bucket.is_none();
        let percent_done = match size {
            Some(size) if reads_whole_store => percent(audit.chunks, size.count),
            _ => None,
        };
        display.show(&progress(&audit), percent_done);
        tokio::time::sleep(POLL_INTERVAL).await;
        audit = client.call(endpoints::GetAudit()).await?;
        check_scope(&audit, options)?;
    }
    Ok(audit)
}

/// Fails unless the audit has the scope that the options ask for. Another administrator may have started it.
fn check_scope(audit: &Audit, options: &AuditOptions) -> ClientResult<()> {
    let is_same = match (&audit.bucket, &options.bucket) {
        (None, None) => true,
        (Some(bucket), Some(name)) => {
            bucket.name == *name && options.tenant.as_ref().is_none_or(|tenant| *tenant == bucket.tenant)
        }
        _ => false,
    };
    if is_same {
        return Ok(());
    }
    let message = format!(
        "Another audit has started, which covers {}. Wait until it ends or run `cairn admin data-audit stop`, and try again.",
        scope(audit)
    );
    Err(Failure::new(FailureCode::Exists, message))
}

/// What an audit covers.
fn scope(audit: &Audit) -> String {
    match &audit.bucket {
        None => "the whole store".to_owned(),
        Some(bucket) if bucket.tenant == DEFAULT_TENANT => format!("only the bucket {}", bucket.name),
        Some(bucket) => format!("only the bucket {} of the tenant {}", bucket.name, bucket.tenant),
    }
}

/// Whether the audit is complete, and found no problem in what it covers.
fn is_intact(audit: &Audit) -> bool {
    audit.bucket.as_ref().map_or(audit.whole, |bucket| bucket.intact)
}

fn is_running(state: AuditState) -> bool {
    !matches!(state, AuditState::Done | AuditState::Stopped | AuditState::Failed)
}

/// One line of progress.
fn progress(audit: &Audit) -> String {
    if audit.paused {
        return "It waits until you run `cairn admin job resume audit`.".to_owned();
    }
    if !audit.unavailable_databases.is_empty() {
        return format!("It waits for {}.", name_databases(&audit.unavailable_databases));
    }
    let read: u64 = audit.zones.iter().map(|zone| zone.good_bytes).sum();
    let versions = count(audit.objects.versions, "object", "objects");
    let compared = audit.contents.verified + audit.contents.wrong + audit.contents.unchecked.total();
    match audit.state {
        AuditState::Objects => format!("Checking objects: {versions} so far."),
        AuditState::Copies => {
            format!("Reading copies: {} read, {} so far.", bytes(read), count(audit.chunks, "chunk", "chunks"))
        }
        AuditState::Zones => "Searching the zones for orphaned copies.".to_owned(),
        // `SecondLook` first rechecks the findings, and then compares the objects.
        _ if compared > 0 => format!("Comparing objects with their checksums: {} of {versions}.", number(compared)),
        _ => "Waiting for writes in progress to finish, then rechecking the findings.".to_owned(),
    }
}

/// A zone's row in the table. `is_uncounted` means that the audit could not count unreferenced copies.
fn zone(zone: &AuditedZone, is_uncounted: bool) -> Vec<String> {
    let damaged = match zone.replaced {
        0 => number(zone.damaged),
        replaced => format!("{} ({} replaced)", number(zone.damaged), number(replaced)),
    };
    let unreferenced = |count, size| if is_uncounted { "unknown".to_owned() } else { count_and_size(count, size) };
    let orphaned = match zone.listed {
        Some(_) => unreferenced(zone.left_over, zone.left_over_bytes),
        None => "not listed".to_owned(),
    };
    row([
        &zone.name,
        &count_and_size(zone.good, zone.good_bytes),
        &number(zone.absent),
        &damaged,
        &number(zone.unread),
        &unreferenced(zone.waiting, zone.waiting_bytes),
        &orphaned,
    ])
}

fn verdict(audit: &Audit) -> String {
    if let Some(outage) = describe_outage(&audit.unavailable_databases) {
        return format!("The result is unknown, because {outage}. These figures cover only the others.\n");
    }
    let has_compared_all = audit.contents.unchecked.total() == 0;
    match audit.state {
        AuditState::Done if audit.whole && has_compared_all => {
            "Healthy: all objects are complete, and every chunk is intact in all three zones.\n".to_owned()
        }
        AuditState::Done if is_intact(audit) => "No problem was found in what the audit has checked.\n".to_owned(),
        AuditState::Done => "PROBLEMS FOUND.\n".to_owned(),
        AuditState::Stopped => "The audit was stopped before it finished.\n".to_owned(),
        AuditState::Failed => {
            format!("The audit failed: {}.\n", audit.reason.as_deref().unwrap_or("no reason given"))
        }
        _ => format!("The audit is running. {} These results are provisional.\n", progress(audit)),
    }
}

/// The verdict, the totals, a row per zone, and the findings.
pub fn text(audit: &Audit) -> String {
    let mut text = verdict(audit);
    if audit.bucket.is_some() {
        let _ = writeln!(text, "This audit covers {}, and says nothing about the rest of the store.", scope(audit));
    }
    let objects = &audit.objects;
    let _ = writeln!(
        text,
        "Checked {} in {} ({}, including noncurrent versions) and {} in {} s.",
        count(objects.versions, "object", "objects"),
        count(objects.buckets, "bucket", "buckets"),
        bytes(objects.bytes),
        count(audit.chunks, "chunk", "chunks"),
        number(audit.seconds)
    );
    if let Some(started) = &audit.started {
        let _ = writeln!(text, "The audit started at {started}.");
    }
    text += &contents(&audit.contents);
    if objects.broken > 0 {
        let broken = count(objects.broken, "object refers", "objects refer");
        let _ = writeln!(text, "ATTENTION: {broken} to data that no online zone can read.");
    }
    text += &lost_chunks(audit.chunks_without_copy);
    text.push('\n');
    let mut rows = vec![row(["ZONE", "INTACT", "MISSING", "CORRUPT", "NOT READ", "UNCOMMITTED", "ORPHANED"])];
    let is_uncounted = audit.awaits_review || audit.bucket.is_some();
    rows.extend(audit.zones.iter().map(|audited| zone(audited, is_uncounted)));
    text += &table(&rows);
    if audit.awaits_review {
        text +=
            "\nThe audit cannot count unreferenced copies while the catalog awaits review; see `cairn admin catalog status`.\n";
    }
    if !audit.findings.is_empty() {
        text.push('\n');
        for finding in &audit.findings {
            let _ = writeln!(text, "{}", printable(finding));
        }
    }
    text + &damaged_objects(audit)
}

/// What the comparison with the checksums has found. Empty if every version matches.
fn contents(contents: &AuditedContents) -> String {
    let mut text = String::new();
    let unchecked = contents.unchecked;
    for (versions, reason) in [
        (unchecked.customer_key, "only the client has the SSE-C key"),
        (unchecked.key_unavailable, "the KMS key is disabled or deleted"),
        (unchecked.no_digest, "no checksum or MD5 covers the bytes"),
        (unchecked.unreadable, "the data or the key could not be read. Bring back what is offline, and run the audit again"),
    ] {
        if versions > 0 {
            let _ = writeln!(text, "The content of {} was not checked: {reason}.", count(versions, "object", "objects"));
        }
    }
    if contents.replaced_copies > 0 {
        let replaced = count(contents.replaced_copies, "copy had wrong bytes, and was", "copies had wrong bytes, and were");
        let _ = writeln!(text, "{replaced} replaced. Clients may have read those bytes.");
    }
    if contents.wrong > 0 {
        let _ = writeln!(
            text,
            "ATTENTION: {} return other bytes than were stored.",
            count(contents.wrong, "object may", "objects may")
        );
    }
    if contents.differing_chunks > 0 {
        let chunks = count(contents.differing_chunks, "chunk has", "chunks have");
        let _ = writeln!(text, "ATTENTION: {chunks} copies that differ (docs/operations/runbooks.md#cairnwrongobjects).");
    }
    text
}

/// A row for each damaged version, and the next step.
fn damaged_objects(audit: &Audit) -> String {
    if audit.damaged_objects.is_empty() {
        let has_only_unused_losses =
            audit.state == AuditState::Done && audit.chunks_without_copy > 0 && !audit.damaged_objects_truncated;
        let text = "\nNo object was found that needs the lost chunks. They may belong to incomplete multipart uploads.\n";
        return if has_only_unused_losses { text.to_owned() } else { String::new() };
    }
    let mut rows = vec![row(["TENANT", "BUCKET", "KEY", "VERSION", "PROBLEM"])];
    rows.extend(audit.damaged_objects.iter().map(|object| {
        let trash = object.trash_id.as_ref().map_or_default(|id| format!(" ({id})"));
        row([&object.tenant, &(object.bucket.clone() + &trash), &printable(&object.key), &object.version_id, &object.problem])
    }));
    let damaged = count(audit.damaged_object_count, "object version", "object versions");
    let problem = if audit.contents.wrong > 0 { "cannot be read as stored" } else { "cannot be read in full" };
    format!("\n{damaged} {problem}:\n{}{}", table(&rows), advice_on_damage(audit))
}

/// What to do about the damaged versions.
fn advice_on_damage(audit: &Audit) -> String {
    let mut text = String::new();
    let differing = audit.contents.differing_chunks;
    if differing > 0 {
        text.push_str(
            "Cairn replaces a wrong copy only while all zones are online and the catalog awaits no review. If that was not so, \
             correct it and run the audit again first.\n",
        );
    }
    // A restored catalog may reference the old form of a chunk, while the zones hold the new one as orphans (B12).
    let has_orphans = audit.zones.iter().any(|zone| zone.left_over > 0);
    if audit.chunks_without_copy > 0 && (audit.awaits_review || has_orphans) {
        let incomplete = if audit.damaged_objects_truncated { "The list is incomplete.\n" } else { "" };
        let first = if audit.awaits_review { "Review the catalog, wait" } else { "Wait" };
        return format!(
            "{text}{incomplete}Delete nothing yet: after a catalog restore, Cairn may recover these objects from unreferenced \
             copies. {first} for the next sweep of the job `orphans`, and run the audit again \
             (docs/operations/clustered-backup.md).\n"
        );
    }
    if audit.chunks_without_copy > 0 && audit.bucket.is_some() {
        text.push_str(
            "After a catalog restore, audit the whole store first, which shows whether Cairn may still recover them.\n",
        );
    }
    if audit.damaged_objects_truncated {
        text.push_str("The list is incomplete. Restore or delete these versions, then run the audit again.\n");
    }
    text + "If all zones are online, upload these objects again or restore a backup (docs/operations/runbooks.md).\n"
}

#[cfg(test)]
mod tests;
