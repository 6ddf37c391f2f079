//! What an import has left out: finds such buckets, and lets an administrator accept them and reported keys.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use cairn_admin_api::{AcceptFinding, BucketFilter, Failure, FailureCode, LeftOutBucket, Page, TenantFilter, endpoints};
use clap::Args;

use super::Selection;
use super::report::{Coverage, Report};
use crate::output::Output;
use crate::render::count;
use crate::{Client, ClientResult};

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

/// Extends a verdict on whole remotes to the buckets that they have now.
pub async fn cover_remotes(client: &Client, selection: &Selection, report: &mut Report) {
    if selection.parts().1.is_some() || selection.tenant.is_some() {
        return;
    }
    for remote in report.items.iter().map(|item| item.import.remote.clone()).collect::<BTreeSet<_>>() {
        let found = client.call(endpoints::GetRemoteBuckets(remote.clone())).await;
        let coverage =
            Coverage { remote, error: found.as_ref().err().map(|failure| failure.message.clone()), buckets: found.ok() };
        report.source_can_be_turned_off &= coverage.problem().is_none();
        report.remotes.push(coverage);
    }
}

pub async fn accept(client: &Client, output: Output, arguments: AcceptArguments) -> ClientResult<()> {
    let AcceptArguments { source, tenant, key: mut keys, all_keys } = arguments;
    let selection = Selection { source, tenant };
    let (remote, Some(bucket)) = selection.parts() else { return Err(Failure::invalid("name one bucket, as REMOTE/BUCKET")) };
    let (names_keys, next) = (all_keys || !keys.is_empty(), format!("Next: cairn admin import wait {remote}"));
    let mut imports = if names_keys { selection.imports(client).await? } else { selection.all_imports(client).await? };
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
        let reported = client.list(endpoints::ListImportedKeys(id.clone(), Page::default())).await?.into_iter();
        let open = reported.filter(|key| !key.accepted && (key.failure.is_some() || key.unreadable.is_some() || key.changed));
        keys.extend(open.map(|key| key.key));
    }
    for key in &keys {
        import = send(Some(key.clone())).await?;
    }
    output.result(&import, || format!("Accepted {} of {bucket}. {next}\n", count(keys.len() as u64, "key", "keys")))
}

pub async fn check_policies(client: &Client, output: Output) -> ClientResult<()> {
    let mut found = Vec::new();
    for tenant in client.list(endpoints::ListTenants(TenantFilter::default())).await? {
        for bucket in client.list(endpoints::ListBuckets(BucketFilter::of(Some(tenant.name)))).await? {
            if let Some(problem) = &bucket.problem {
                return Err(Failure::new(FailureCode::Unavailable, format!("cannot check {}: {problem}", bucket.name)));
            }
            found.extend(bucket.suggested_policy.is_some().then_some(bucket));
        }
    }
    let buckets = count(found.len() as u64, "bucket has", "buckets have");
    let outcome = found.is_empty().then_some(()).ok_or_else(|| {
        let advice = "Put the suggested policy, or your own, with PutBucketPolicy. A changed policy is no longer listed";
        Failure::new(FailureCode::InUse, format!("{buckets} an imported policy that may allow more than on MinIO. {advice}."))
    });
    output.list(found, |found| {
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
