//! What an import has left out: finds such buckets and keys, and lets an administrator accept them.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use cairn_admin_api::{AcceptFinding, Failure, FailureCode, Import, ImportedKey, LeftOutBucket, Page, endpoints};
use clap::Args;

use super::Selection;
use super::report::{Coverage, ImportReport, Reported, Severity};
use crate::output::Output;
use crate::render::count;
use crate::{Client, ClientResult};

/// How many reported keys of each bucket are shown without `--all-keys`.
const KEYS_SHOWN: usize = 20;

/// The arguments of `cairn admin import accept`.
#[derive(Debug, Clone, Args)]
pub struct AcceptArguments {
    /// The bucket. Without --key or --all-keys, this accepts that it is not imported, or else the source's count of its objects
    #[arg(value_name = "REMOTE/BUCKET")]
    source: String,
    /// The tenant that has the import [default: any]
    #[arg(long)]
    tenant: Option<String>,
    /// A reported key. It keeps what can be read of it, and clients can then write it. Repeat it for more
    #[arg(long)]
    key: Vec<String>,
    /// Accept every key that the import reports now
    #[arg(long, conflicts_with = "key")]
    all_keys: bool,
}

/// Compares the selected imports with the buckets that a remote has now.
pub async fn coverage(client: &Client, selection: &Selection, remote: &str, imports: &[Import]) -> Coverage {
    let found = client.call(endpoints::GetRemoteBuckets(remote.to_owned())).await;
    let error = found.as_ref().err().map(|failure| failure.message.clone());
    let buckets = found.ok();
    let selected: BTreeSet<_> = imports.iter().filter(|import| import.remote == remote).map(|import| &import.bucket).collect();
    let mut not_selected = Vec::new();
    if let Some(found) = &buckets {
        for name in &found.buckets {
            let has_no_import = found.left_out.contains(name) || found.accepted.contains(name);
            if !has_no_import && !selected.contains(name) {
                not_selected.push(name.clone());
            }
        }
    }
    let is_whole = !selection.names_bucket() && selection.tenant.is_none();
    Coverage { remote: remote.to_owned(), buckets, not_selected, error, is_whole }
}

/// Adds the coverage of each remote to the report. If the command selects whole remotes, the source cannot be turned off while a
/// remote has a bucket that is neither imported nor accepted, or while its buckets are unknown.
pub async fn cover_remotes(client: &Client, selection: &Selection, report: &mut ImportReport) {
    let imports: Vec<_> = report.items.iter().map(|item| item.import.clone()).collect();
    for remote in imports.iter().map(|import| &import.remote).collect::<BTreeSet<_>>() {
        let coverage = coverage(client, selection, remote, &imports).await;
        report.source_can_be_turned_off &= coverage.problem().is_none();
        report.remotes.push(coverage);
    }
}

/// Reads all reported keys of an import if `lists_all` is set, and otherwise the `KEYS_SHOWN` most severe ones. The gateway lists
/// the keys by name, so the most severe ones can be on any page.
pub async fn read_keys(client: &Client, import: Import, lists_all: bool) -> ClientResult<Reported> {
    let mut keys = Vec::new();
    let mut after = None;
    let mut more_keys = false;
    loop {
        let page = client.call(endpoints::ListImportedKeys(import.id.clone(), Page { after, ..Page::default() })).await?;
        keys.extend(page.items);
        after = page.next;
        if !lists_all {
            keys.sort_by_key(Severity::of);
            more_keys |= keys.len() > KEYS_SHOWN || after.is_some();
            keys.truncate(KEYS_SHOWN);
        }
        if after.is_none() || (!lists_all && has_most_severe(&import, &keys)) {
            return Ok(Reported { import, keys, more_keys, lists_all });
        }
    }
}

/// Whether `keys` already holds the most severe keys, so that the remaining pages can be skipped. That is so if, for each
/// severity, it has as many keys as the import has counted, or as many as can be shown.
fn has_most_severe(import: &Import, keys: &[ImportedKey]) -> bool {
    let passes = || [import.last_pass, import.pass].into_iter().flatten();
    let failed = passes().map(|pass| pass.failed_keys).max().unwrap_or_default();
    let open = passes().map(|pass| pass.failed_keys + pass.unreadable_keys + pass.changed_keys).max().unwrap_or_default();
    // Each count includes the more severe keys.
    let counted = [(Severity::Failed, failed), (Severity::Open, open), (Severity::Accepted, open + import.accepted_keys)];
    counted.into_iter().all(|(severity, expected)| {
        let found = keys.iter().filter(|key| Severity::of(key) <= severity).count() as u64;
        found >= expected.min(KEYS_SHOWN as u64)
    })
}

/// Accepts one of three things:
///
/// - that the bucket is left out, if it has no import;
/// - the source's count of the bucket's objects, if the command names no key;
/// - otherwise, the selected keys.
pub async fn accept(client: &Client, output: Output, arguments: AcceptArguments) -> ClientResult<()> {
    let AcceptArguments { source, tenant, key: mut keys, all_keys } = arguments;
    let selection = Selection { source, tenant };
    let (remote, Some(bucket)) = selection.parts() else { return Err(Failure::invalid("name one bucket, as REMOTE/BUCKET")) };
    let names_keys = all_keys || !keys.is_empty();
    let next = format!("Next: cairn admin import wait {remote}");
    let mut imports =
        if names_keys { selection.imports(client).await? } else { selection.known_imports(client).await?.complete()? };
    let Some(mut import) = imports.pop() else {
        let request = endpoints::AcceptLeftOutBucket(remote.to_owned(), LeftOutBucket { bucket: bucket.to_owned() });
        return output.result(&client.call(request).await?, || format!("Accepted that {bucket} is not imported. {next}\n"));
    };
    if !imports.is_empty() {
        return Err(Failure::invalid("several tenants import this bucket; choose one with --tenant"));
    }
    let id = import.id.clone();
    let send = |key| client.call(endpoints::AcceptImportFinding(id.clone(), AcceptFinding { key }));
    if !names_keys {
        return output.result(&send(None).await?, || format!("Accepted the source's count of {bucket}. {next}\n"));
    }
    if all_keys {
        for reported in client.list(endpoints::ListImportedKeys(id.clone(), Page::default())).await? {
            let needs_acceptance = reported.failure.is_some() || reported.unreadable.is_some() || reported.changed;
            if needs_acceptance && !reported.accepted {
                keys.push(reported.key);
            }
        }
    }
    for key in &keys {
        import = send(Some(key.clone())).await?;
    }
    output.result(&import, || format!("Accepted {} of {bucket}. {next}\n", count(keys.len() as u64, "key", "keys")))
}

pub async fn check_policies(client: &Client, output: Output) -> ClientResult<()> {
    let mut found = Vec::new();
    for tenant in crate::commands::usage::of_tenants(client, None).await? {
        for bucket in tenant.buckets {
            if let Some(problem) = &bucket.problem {
                return Err(Failure::new(FailureCode::Unavailable, format!("cannot check {}: {problem}", bucket.name)));
            }
            if bucket.suggested_policy.is_some() {
                found.push(bucket);
            }
        }
    }
    let buckets = count(found.len() as u64, "bucket has", "buckets have");
    let outcome = if found.is_empty() {
        Ok(())
    } else {
        let advice = "Put the suggested policy, or your own, with PutBucketPolicy. A changed policy is no longer listed";
        Err(Failure::new(
            FailureCode::InUse,
            format!("{buckets} an imported policy that may allow more than on MinIO. {advice}."),
        ))
    };
    output.verbatim_list(found, |found| {
        let mut text = if found.is_empty() { "No imported policy needs a review.\n".to_owned() } else { String::new() };
        for bucket in found {
            let policy =
                bucket.suggested_policy.as_deref().filter(|policy| !policy.is_empty()).unwrap_or("none; delete the policy");
            let _ = writeln!(text, "{} in the tenant {}. Suggested policy: {policy}", bucket.name, bucket.tenant);
        }
        text
    })?;
    outcome
}
