//! `cairn admin bucket create`.
//!
//! The command sends several requests, so it can be interrupted halfway. Several copies of a setup script may run it at once.

use std::time::Duration;

use cairn_admin_api::{
    Bucket, BucketRemoval, Failure, FailureCode, NewBucket, PlannedSettings, UndoPeriod, Usage, Versioning, endpoints,
};
use cairn_config::command::option;
use cairn_config::value::format_size;
use clap::Args;

use super::bucket_access::BucketArguments;
use super::bucket_lock::LockOptions;
use super::bucket_settings::{BucketSettings, Changes, Document, NOTIFICATION, QuotaOptions, notifies};
use super::existing::{Existing, Found};
use super::{Steps, account, bucket_show, undo};
use crate::output::Output;
use crate::render::{number, printable};
use crate::{Client, ClientResult};

/// The kinds of document that `--ignore-existing` may add to an existing bucket. Every other kind grants access or sends data
/// elsewhere, so an administrator may have deleted it on purpose.
const HARMLESS: [&str; 3] = ["cors", "encryption", "website"];
const POLICY: &str = "policy";
const POLICY_CHECKS: u32 = 20;
const POLICY_CHECK_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Clone, Args)]
pub struct CreateArguments {
    #[command(flatten)]
    bucket: BucketArguments,
    /// The account that owns it, by name or ID [default: the tenant's account "root"]
    #[arg(long)]
    account: Option<String>,
    #[command(flatten)]
    existing: Existing,
    #[command(flatten)]
    settings: BucketSettings,
}

pub async fn run(client: &Client, output: Output, arguments: CreateArguments) -> ClientResult<()> {
    let CreateArguments { bucket, account, existing, settings } = arguments;
    let changes = settings.read()?;
    let owner = account.as_deref().unwrap_or("root");
    // Look for an existing bucket first. The checks for a new bucket, such as the tenant's bucket quota, must not apply to it.
    if existing.is_ignored && exists(client, &bucket).await? {
        return reuse(client, output, &bucket, owner, changes).await;
    }
    let is_new = true;
    changes.validate(client, &bucket, is_new).await?;
    let request = NewBucket { name: bucket.name.clone(), tenant: bucket.tenant.clone(), account: account.clone() };
    let outcome = client.call(endpoints::CreateBucket(request)).await;
    // Another copy of the script may just have filled the quota with this bucket.
    let is_full = outcome.as_ref().is_err_and(|failure| failure.code == FailureCode::TooManyBuckets);
    if is_full && existing.is_ignored && exists(client, &bucket).await? {
        return reuse(client, output, &bucket, owner, changes).await;
    }
    match existing.accept(outcome)? {
        Some(made) => finish(client, output, &bucket, made, &changes, existing).await,
        None => reuse(client, output, &bucket, owner, changes).await,
    }
}

async fn exists(client: &Client, bucket: &BucketArguments) -> ClientResult<bool> {
    match client.call(bucket.request(endpoints::GetBucket)).await {
        Err(failure) if failure.code == FailureCode::NotFound => Ok(false),
        outcome => outcome.map(|_| true),
    }
}

/// Gives a new bucket its settings, and tries to delete the bucket if that fails. With `--ignore-existing` the bucket is kept,
/// because another copy of the script may be using it.
async fn finish(
    client: &Client,
    output: Output,
    bucket: &BucketArguments,
    made: Bucket,
    changes: &Changes,
    existing: Existing,
) -> ClientResult<()> {
    let mut steps = Steps::after("the new bucket");
    if let Err(failure) = changes.apply(client, bucket, &mut steps).await {
        // The gateway deletes the bucket only if it is empty. `created` protects a later bucket that has the same name.
        let removal = endpoints::DeleteBucket(made.name, BucketRemoval { created: Some(made.created), ..bucket.removal() });
        if existing.is_ignored || client.call(removal).await.is_err() {
            return Err(failure);
        }
        let cause = steps.failed.unwrap_or(failure.message);
        return Err(Failure::new(failure.code, format!("{cause}\nThe new bucket was deleted again.")));
    }
    let made = client.call(bucket.request(endpoints::GetBucket)).await?;
    output.warnings(&made.warnings);
    output
        .result(&made, || format!("Created the bucket {}. Next: cairn admin key create --bucket {}\n", made.name, bucket.words()))
}

/// Compares an existing bucket with the options. An empty bucket may be the result of an interrupted run, so it gets some of the
/// settings that it lacks. Another owner is an error, and so is an empty bucket without the requested policy. Any other
/// difference causes a warning.
async fn reuse(client: &Client, output: Output, bucket: &BucketArguments, owner: &str, changes: Changes) -> ClientResult<()> {
    let current = client.call(bucket.request(endpoints::GetBucket)).await?;
    if let Some(problem) = &current.problem {
        return Err(Failure::new(FailureCode::Unavailable, format!("the bucket's settings cannot be read: {problem}")));
    }
    let is_empty = current.usage == Usage::default();
    let mut found = Found::new("bucket", &current.name).unfinished(is_empty);
    if owner != current.owner && !account::has_id(client, &current.tenant, owner, &current.owner_id).await? {
        let difference = format!("belongs to the account {}", printable(&current.owner));
        return Err(found.conflict(&difference, "If that is intended, name it with --account."));
    }
    let names_policy = changes.documents.iter().any(|document| document.kind == POLICY && document.text.is_some());
    if names_policy && is_empty && !has_policy(client, bucket).await? {
        let advice =
            format!("Its creation may have been interrupted. Run `cairn admin bucket set {} --policy FILE`.", bucket.words());
        return Err(found.conflict("has no policy", &advice));
    }
    let versioning = missing_versioning(changes.versioning, &current, &mut found);
    let quota = QuotaOptions {
        size: found.limit("--size", changes.quota.size, current.quota.bytes, format_size),
        objects: found.limit("--objects", changes.quota.objects, current.quota.objects, number),
    };
    let rates = changes.rates.missing(&mut found, current.rate.unwrap_or_default());
    let lock = missing_lock(changes.lock, &current, &mut found);
    let risks_versions = undo::at_risk(client, bucket, changes.undo_period).await?.is_some();
    let undo_period = missing_undo_period(changes.undo_period, &current, risks_versions, &mut found);
    let documents = missing_documents(client, bucket, changes, &mut found).await?;
    let missing = Changes { quota, rates, versioning, undo_period, lock, documents, notify: Vec::new() };
    missing.apply(client, bucket, &mut Steps::default()).await?;
    let current = client.call(bucket.request(endpoints::GetBucket)).await?;
    output.warnings(&current.warnings);
    found.warn(output, &format!("bucket set {}", bucket.words()));
    found.print(output, &current)
}

/// Returns the versioning to set. Only a bucket that has never had versioning gets it, and any other difference is reported.
fn missing_versioning(wanted: Option<bool>, current: &Bucket, found: &mut Found) -> Option<bool> {
    let wants_versioning = wanted?;
    if wants_versioning && current.versioning == Versioning::Unversioned {
        if found.lacks(" --versioning on") {
            return Some(true);
        }
    } else if wants_versioning != (current.versioning == Versioning::Enabled) {
        found.differs(if wants_versioning { " --versioning on" } else { " --versioning off" });
    }
    None
}

/// Returns the undo period to set. A bucket that has its own period keeps it, and so does one that may lose kept versions.
fn missing_undo_period(
    wanted: Option<UndoPeriod>,
    current: &Bucket,
    risks_versions: bool,
    found: &mut Found,
) -> Option<UndoPeriod> {
    let wanted = wanted.filter(|wanted| wanted.period_seconds != current.undo_period_seconds)?;
    let arguments = option("--undo-period", &undo::format_period(wanted.period_seconds));
    if current.undo_period_seconds.is_some() || risks_versions {
        found.differs(&arguments);
        return None;
    }
    found.lacks(&arguments).then_some(wanted)
}

/// Returns the Object Lock options to set. A bucket that has Object Lock already, or suspended versioning, gets none.
fn missing_lock(wanted: LockOptions, current: &Bucket, found: &mut Found) -> LockOptions {
    if wanted.applied_to(current.object_lock) != current.object_lock {
        if current.object_lock.is_some() || current.versioning == Versioning::Suspended {
            found.differs(&wanted.arguments());
        } else if found.lacks(&wanted.arguments()) {
            return wanted;
        }
    }
    LockOptions::default()
}

/// Whether the bucket has a policy. Waits briefly for one, because another copy of the script may just have created the bucket.
async fn has_policy(client: &Client, bucket: &BucketArguments) -> ClientResult<bool> {
    for _ in 0..POLICY_CHECKS {
        if bucket_show::document(client, bucket, POLICY).await?.document.is_some() {
            return Ok(true);
        }
        tokio::time::sleep(POLICY_CHECK_INTERVAL).await;
    }
    Ok(false)
}

/// Compares the documents with those of an existing bucket, and returns the ones to set.
async fn missing_documents(
    client: &Client,
    bucket: &BucketArguments,
    changes: Changes,
    found: &mut Found,
) -> ClientResult<Vec<Document>> {
    if !changes.notify.is_empty() {
        let rules = bucket_show::document(client, bucket, NOTIFICATION).await?.document.unwrap_or_default();
        for remote in changes.notify.iter().filter(|remote| !notifies(&rules, remote)) {
            found.differs(&option("--notify", remote));
        }
    }
    let mut missing = Vec::new();
    if changes.documents.is_empty() {
        return Ok(missing);
    }
    let planned = PlannedSettings { documents: changes.texts(), only_compares: true, ..PlannedSettings::default() };
    let differing = client.call(bucket.change(endpoints::CheckBucketSettings, planned)).await?.differing;
    for document in changes.documents.into_iter().filter(|document| differing.iter().any(|kind| kind == document.kind)) {
        let may_be_added =
            HARMLESS.contains(&document.kind) && bucket_show::document(client, bucket, document.kind).await?.document.is_none();
        if !may_be_added {
            found.differs(&document.arguments);
        } else if found.lacks(&document.arguments) {
            missing.push(document);
        }
    }
    Ok(missing)
}
