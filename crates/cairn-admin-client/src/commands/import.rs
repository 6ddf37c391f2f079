//! `cairn admin import`. The admin API imports one bucket per request, so these commands repeat it for each bucket of a remote.

mod findings;
mod report;
mod tenant;

use std::time::Duration;

use cairn_admin_api::{
    CancelImport, Failure, FailureCode, Import, ImportPhase, ImportPlan, List, NewImport, Page, PlanPage, endpoints,
};
use clap::{Args, Subcommand};
use futures::{StreamExt as _, stream};
use tokio::time::Instant;

use self::report::{ImportReport, Planned};
use super::existing::{Existing, Found};
use super::import_users::{self, ImportUsers};
use crate::arguments::{OrNone, Timeout, or_none};
use crate::output::Output;
use crate::progress::{POLL_INTERVAL, Progress};
use crate::render::count;
use crate::{Client, ClientResult};

/// How many imports a command changes at once. The admin API accepts 32 connections from one address.
const REQUESTS_AT_ONCE: usize = 24;

/// The buckets that a command applies to.
#[derive(Debug, Clone, Args)]
pub struct Selection {
    /// A remote for all its buckets, or REMOTE/BUCKET for one
    #[arg(value_name = "REMOTE[/BUCKET]")]
    source: String,
    /// The tenant that gets the buckets [default: the default tenant for a new import, and otherwise any]
    #[arg(long)]
    tenant: Option<String>,
}

/// The subcommands of `cairn admin import`.
#[derive(Debug, Clone, Subcommand)]
pub enum ImportCommand {
    /// Import the users, groups, policies and keys of MinIO or SeaweedFS, with the same secrets
    ///
    /// What cannot be translated exactly is narrowed or left out, and reported. Only --sync changes what exists.
    Users(ImportUsers),
    /// Create the buckets and copy them in the background; run it again to catch up, or to change the options
    Start {
        /// The buckets.
        #[command(flatten)]
        selection: Selection,
        /// Limit the background copy from this remote, such as 200MiB/s, or none
        #[arg(long, value_name = "RATE", value_parser = or_none(cairn_config::value::rate_in(0..=u64::MAX)))]
        bandwidth: Option<OrNone<u64>>,
        /// Import versions that do not match their ETag, and report them as unverified
        #[arg(long)]
        ignore_etags: bool,
        /// Only show what would move, what cannot, and which limits of the tenant would refuse uploads
        #[arg(long)]
        dry_run: bool,
        /// In a dry run, check that every version can be read, and not only the first 1,000 of each bucket
        #[arg(long, requires = "dry_run")]
        check_all: bool,
        /// Whether it may exist.
        #[command(flatten)]
        existing: Existing,
    },
    /// Hand the buckets to their clients; stop all writes to the source first
    Switch {
        /// The buckets.
        #[command(flatten)]
        selection: Selection,
        /// If the source is lost, end the import and hand over the copy as it is
        #[arg(long)]
        force: bool,
    },
    /// Run a pass and wait for it; exits with 0 if everything is copied and the source has not changed since the switch
    Wait {
        /// The buckets.
        #[command(flatten)]
        selection: Selection,
        /// How long to wait.
        #[command(flatten)]
        timeout: Timeout,
    },
    /// Show the progress and the result of the last pass
    Status {
        /// A remote, or REMOTE/BUCKET [default: all imports]
        #[arg(value_name = "REMOTE[/BUCKET]")]
        source: Option<String>,
        /// Show only this tenant's imports
        #[arg(long)]
        tenant: Option<String>,
        /// List every reported key, and not only the first 20 of each bucket
        #[arg(long)]
        all_keys: bool,
    },
    /// Accept a bucket that is not imported, or reported keys, so that `import wait` no longer fails for them
    Accept(findings::AcceptArguments),
    /// Let an import continue although its source is another server, or is much emptier
    ///
    /// The import then removes from the copy what the source lacks, unless a key is settled. What it removes before the
    /// switch expires with the trash's retention.
    Confirm {
        /// The buckets.
        #[command(flatten)]
        selection: Selection,
    },
    /// List the buckets whose policy release 0.3.0 imported with another meaning; exits with 1 if there are any
    #[command(hide = true)]
    CheckPolicies,
    /// End an import: before the switch this moves the copy to the trash, and after it the bucket stays
    Stop {
        /// The buckets.
        #[command(flatten)]
        selection: Selection,
        /// End it although the bucket still reads from the source; before the switch, let a copy expire that may be the only one
        #[arg(long)]
        force: bool,
        /// Delete the copy at once instead of moving it to the trash
        #[arg(long)]
        purge: bool,
    },
}

impl Selection {
    /// Splits `REMOTE[/BUCKET]` into the remote and the bucket.
    fn parts(&self) -> (&str, Option<&str>) {
        let source = self.source.trim().trim_end_matches('/');
        match source.split_once('/') {
            Some((remote, bucket)) => (remote, Some(bucket)),
            None => (source, None),
        }
    }

    fn remote(&self) -> &str {
        let (remote, _) = self.parts();
        remote
    }

    fn names_bucket(&self) -> bool {
        let (_, bucket) = self.parts();
        bucket.is_some()
    }

    /// The selected buckets of the remote. A bucket that an administrator has accepted as left out is selected only if the
    /// command names it.
    async fn buckets(&self, client: &Client) -> ClientResult<Vec<String>> {
        let (remote, named_bucket) = self.parts();
        if let Some(bucket) = named_bucket {
            return Ok(vec![bucket.to_owned()]);
        }
        let found = client.call(endpoints::GetRemoteBuckets(remote.to_owned())).await?;
        if found.buckets.is_empty() {
            return Err(Failure::new(
                FailureCode::NotFound,
                format!("the remote's key sees no buckets; name one as {remote}/BUCKET"),
            ));
        }
        Ok(found.buckets.into_iter().filter(|bucket| !found.accepted.contains(bucket)).collect())
    }

    fn contains(&self, import: &Import) -> bool {
        let (remote, bucket) = self.parts();
        // `import status` without an argument has an empty remote, which selects every remote.
        (remote.is_empty() || import.remote == remote)
            && bucket.is_none_or(|bucket| import.bucket == bucket)
            && self.tenant.as_ref().is_none_or(|tenant| import.tenant == *tenant)
    }

    /// The selected imports in the available catalog databases.
    async fn known_imports(&self, client: &Client) -> ClientResult<List<Import>> {
        let mut list = client.list_known(endpoints::ListImports(Page::default())).await?;
        list.items.retain(|import| self.contains(import));
        // The command has found the bucket that it names, so it does not need the other databases.
        if self.names_bucket() && !list.items.is_empty() {
            list.unavailable_databases.clear();
        }
        Ok(list)
    }

    /// The selected imports. Fails if there is none, or if a catalog database that may hold one is unavailable.
    async fn imports(&self, client: &Client) -> ClientResult<Vec<Import>> {
        self.at_least_one(self.known_imports(client).await?.complete()?)
    }

    fn at_least_one(&self, imports: Vec<Import>) -> ClientResult<Vec<Import>> {
        let message = format!("there is no import of {0:?}; see `cairn admin import status`, or start one", self.source);
        if imports.is_empty() { Err(Failure::new(FailureCode::NotFound, message)) } else { Ok(imports) }
    }
}

/// The failures of single buckets. They do not stop the command for the others.
#[derive(Default)]
struct Failures(Vec<Failure>);

impl Failures {
    /// Returns the value of a success. For a failure, records the error under the name `bucket` and returns `None`.
    fn keep<T>(&mut self, bucket: &str, result: ClientResult<T>) -> Option<T> {
        match result {
            Ok(value) => Some(value),
            Err(failure) => {
                self.0.push(Failure::new(failure.code, format!("{bucket}: {}", failure.message)));
                None
            }
        }
    }

    fn into_result(self) -> ClientResult<()> {
        let Some(first) = self.0.first() else { return Ok(()) };
        let messages: Vec<_> = self.0.iter().map(|failure| failure.message.as_str()).collect();
        Err(Failure::new(first.code, messages.join("\ncairn: ")))
    }
}

/// Sends a request for each import, several at once. Returns the responses in the order of the imports.
async fn send_all<E>(client: &Client, imports: &[Import], request: fn(String) -> E) -> Vec<ClientResult<Import>>
where
    E: cairn_admin_api::Endpoint<Response = Import>,
{
    let mut calls = Vec::new();
    for (index, import) in imports.iter().enumerate() {
        let call = client.call(request(import.id.clone()));
        calls.push(async move { (index, call.await) });
    }
    let mut responses: Vec<_> = stream::iter(calls).buffer_unordered(REQUESTS_AT_ONCE).collect().await;
    responses.sort_by_key(|(index, _)| *index);
    responses.into_iter().map(|(_, response)| response).collect()
}

/// Runs the command.
pub async fn run(client: &Client, output: Output, command: ImportCommand) -> ClientResult<()> {
    match command {
        ImportCommand::Users(arguments) => import_users::run(client, output, arguments).await,
        ImportCommand::Accept(arguments) => findings::accept(client, output, arguments).await,
        ImportCommand::CheckPolicies => findings::check_policies(client, output).await,
        ImportCommand::Start { selection, dry_run: true, check_all, .. } => plan(client, output, &selection, check_all).await,
        ImportCommand::Switch { selection, force } => switch(client, output, &selection, force).await,
        ImportCommand::Wait { selection, timeout } => wait(client, output, &selection, timeout.limit).await,
        ImportCommand::Status { source, tenant, all_keys } => {
            status(client, output, &Selection { source: source.unwrap_or_default(), tenant }, all_keys).await
        }
        ImportCommand::Start { selection, bandwidth, ignore_etags, existing, .. } => {
            start(client, output, &selection, bandwidth, ignore_etags, existing).await
        }
        ImportCommand::Confirm { selection } => confirm(client, output, &selection).await,
        ImportCommand::Stop { selection, force, purge } => stop(client, output, &selection, CancelImport { force, purge }).await,
    }
}

fn count_buckets(imports: &[Import]) -> String {
    count(imports.len() as u64, "bucket", "buckets")
}

/// Prints the result for the imports that succeeded, if any, and then fails for the others.
fn finish(output: Output, done: Vec<Import>, text: String, failures: Failures) -> ClientResult<()> {
    if !done.is_empty() {
        output.list(done, |_| text)?;
    }
    failures.into_result()
}

async fn start(
    client: &Client,
    output: Output,
    selection: &Selection,
    bandwidth: Option<OrNone<u64>>,
    ignore_etags: bool,
    existing: Existing,
) -> ClientResult<()> {
    // In the admin API, 0 removes the limit.
    let bytes_per_second = bandwidth.map(|limit| limit.0.unwrap_or(0));
    let known = selection.known_imports(client).await?;
    // Without `--tenant`, a bucket goes to the tenant of its earlier import, so the list of imports must be complete.
    let running = if selection.tenant.is_some() { known.items } else { known.complete()? };
    let mut failures = Failures::default();
    let mut done = Vec::<Import>::new();
    let mut kept = Vec::new();
    for bucket in selection.buckets(client).await? {
        let earlier = running.iter().find(|import| import.bucket == bucket && import.phase != ImportPhase::Cancelled);
        if existing.is_ignored
            && let Some(import) = earlier
        {
            let mut found = Found::new("import of", &bucket);
            // This call only records a difference for the warning. The existing import keeps its limit.
            found.limit("--bandwidth", bandwidth, import.bytes_per_second, cairn_config::value::format_size);
            found.warn(output, &format!("import start {}/{bucket}", import.remote));
            kept.push(import.clone());
            continue;
        }
        // A repeated command must not make a second copy in the default tenant.
        let earlier_tenant = running.iter().find(|import| import.bucket == bucket).map(|import| import.tenant.clone());
        let tenant = selection.tenant.clone().or(earlier_tenant);
        let remote = selection.remote().to_owned();
        let request = NewImport { remote, bucket: bucket.clone(), tenant, bytes_per_second, ignore_etags };
        done.extend(failures.keep(&bucket, client.call(endpoints::StartImport(request)).await));
    }
    let notes = report::notes(&done) + &report::warnings(&tenant::refusals(client, &done).await);
    let started = match kept.as_slice() {
        [] => count_buckets(&done),
        _ => format!("{}, beside {} with an earlier import", count_buckets(&done), count_buckets(&kept)),
    };
    done.extend(kept);
    let text = format!("{notes}Importing {started}. Next: cairn admin import wait {}\n", selection.source);
    finish(output, done, text, failures)
}

async fn confirm(client: &Client, output: Output, selection: &Selection) -> ClientResult<()> {
    let mut failures = Failures::default();
    let mut done = Vec::<Import>::new();
    for import in selection.imports(client).await? {
        done.extend(failures.keep(&import.bucket, client.call(endpoints::ConfirmImportSource(import.id)).await));
    }
    let text = format!("Confirmed the source of {}. Next: cairn admin import wait {}\n", count_buckets(&done), selection.source);
    finish(output, done, text, failures)
}

async fn stop(client: &Client, output: Output, selection: &Selection, options: CancelImport) -> ClientResult<()> {
    let mut failures = Failures::default();
    let mut done = Vec::<Import>::new();
    for import in selection.imports(client).await? {
        let request = endpoints::CancelImport(import.id, options);
        done.extend(failures.keep(&import.bucket, client.call(request).await));
    }
    let mut progress = Progress::new(output);
    let is_being_deleted = |import: &Import| import.phase == ImportPhase::Cancelled && !import.blocked;
    while let Some(import) = selection.known_imports(client).await?.items.into_iter().find(is_being_deleted) {
        progress.show(&format!("Deleting the copy of {}. {}", import.bucket, import.error.unwrap_or_default()), None);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    drop(progress);
    let text = done.iter().map(|import| describe_stopped(import) + &report::kept_bucket(import)).collect();
    finish(output, done, text, failures)
}

fn describe_stopped(import: &Import) -> String {
    if import.trashed {
        let undo = format!("`cairn admin trash restore {}`", import.bucket);
        let undo = cairn_config::command::complete_for(&import.tenant, &undo);
        format!(
            "Cancelled the import of {}, and moved the copy to the trash. {undo} brings it back.\n{}",
            import.bucket,
            report::notes([import])
        )
    } else if import.phase == ImportPhase::Cancelled {
        format!("Cancelled the import of {}, and deleted the copy.\n", import.bucket)
    } else {
        format!("Ended the import of {}. The bucket stays.\n", import.bucket)
    }
}

async fn status(client: &Client, output: Output, selection: &Selection, all_keys: bool) -> ClientResult<()> {
    let known = selection.known_imports(client).await?;
    if !known.unavailable_databases.is_empty() {
        return partial_status(client, output, known, all_keys).await;
    }
    let imports = if selection.source.is_empty() { known.items } else { selection.at_least_one(known.items)? };
    let mut report = read_report(client, imports, all_keys).await?;
    if report.source_can_be_turned_off {
        findings::cover_remotes(client, selection, &mut report).await;
    }
    output.result(&report, || report.text())
}

/// The status while a catalog database is unavailable. The imports in that database may still need any source, so the report
/// never says that a source can be turned off.
async fn partial_status(client: &Client, output: Output, known: List<Import>, all_keys: bool) -> ClientResult<()> {
    #[derive(serde::Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Partial<'a> {
        #[serde(flatten)]
        report: &'a ImportReport,
        unavailable_databases: &'a [usize],
    }
    let report = ImportReport { source_can_be_turned_off: false, ..read_report(client, known.items.clone(), all_keys).await? };
    let partial = Partial { report: &report, unavailable_databases: &known.unavailable_databases };
    output.result(&partial, || crate::render::known(&known, |_| report.text()))
}

async fn switch(client: &Client, output: Output, selection: &Selection, force: bool) -> ClientResult<()> {
    let imports = selection.imports(client).await?;
    let mut failures = Failures::default();
    // A forced switch ends an import, and the gateway then forgets the import's reported keys. Read them first.
    let ending = if force { imports.clone() } else { Vec::new() };
    let all_keys = true;
    let before = read_report(client, ending, all_keys).await?;
    let responses = if force {
        send_all(client, &imports, endpoints::ForceImportSwitch).await
    } else {
        send_all(client, &imports, endpoints::SwitchImport).await
    };
    let mut done = Vec::<Import>::new();
    for (import, response) in imports.iter().zip(responses) {
        done.extend(failures.keep(&import.bucket, response));
    }
    if done.is_empty() {
        return failures.into_result();
    }
    let is_ended = |id: &str| done.iter().any(|import| import.id == id && import.phase == ImportPhase::Closed);
    let mut text = report::notes(&done);
    for item in before.items.iter().filter(|item| is_ended(&item.import.id)) {
        text += &(item.remarks() + &item.findings());
    }
    let next = if done.iter().all(|import| is_ended(&import.id)) {
        "The import has ended, and no longer reads from the source.".to_owned()
    } else {
        let coverage = findings::coverage(client, selection, selection.remote(), &imports).await;
        text.extend(coverage.omissions());
        format!("Keep the source running until `cairn admin import wait {}` succeeds.", selection.source)
    };
    text += &report::warnings(&tenant::refusals(client, &done).await);
    let only = if done.len() < imports.len() { format!("only {} of ", done.len()) } else { String::new() };
    let buckets = count_buckets(&imports);
    output.list(done, |_| format!("{text}Switched {only}{buckets}. Point their clients at Cairn now.\n{next}\n"))?;
    failures.into_result()
}

async fn plan(client: &Client, output: Output, selection: &Selection, checks_all: bool) -> ClientResult<()> {
    let mut failures = Failures::default();
    let mut buckets = Vec::new();
    let mut progress = Progress::new(output);
    for bucket in selection.buckets(client).await? {
        let planned = plan_bucket(client, selection, &bucket, checks_all, &mut progress).await;
        let Some(planned) = failures.keep(&bucket, planned) else { continue };
        if let Some(problem) = &planned.plan.problem {
            failures.0.push(Failure::new(FailureCode::InUse, format!("{bucket}: {problem}")));
        }
        buckets.push(planned);
    }
    drop(progress);
    if !buckets.is_empty() {
        let findings = tenant::check_plans(client, selection.tenant.as_deref(), &buckets).await;
        let findings = failures.keep("the tenant's limits are unknown", findings).unwrap_or_default();
        for planned in &mut buckets {
            planned.plan.notes.extend_from_slice(&findings.notes);
        }
        failures.0.extend(findings.refusals.into_iter().map(|refusal| Failure::new(FailureCode::InUse, refusal)));
        output.list(buckets, report::plan)?;
    }
    failures.into_result()
}

/// Adds up the pages of one bucket's plan. The gateway checks the versions of the first page, or of every page if
/// `checks_all` is set.
async fn plan_bucket(
    client: &Client,
    selection: &Selection,
    bucket: &str,
    checks_all: bool,
    progress: &mut Progress,
) -> ClientResult<Planned> {
    let mut total = Planned { bucket: bucket.to_owned(), plan: ImportPlan::default() };
    loop {
        let after = total.plan.next.take();
        let check = Some((checks_all || after.is_none()).to_string());
        let query = PlanPage { bucket: bucket.to_owned(), tenant: selection.tenant.clone(), after, check };
        let page = client.call(endpoints::PlanImport(selection.remote().to_owned(), query)).await?;
        total.add(page);
        if total.plan.next.is_none() {
            return Ok(total);
        }
        progress.show(&format!("Counting {bucket}: {}.", count(total.plan.versions, "version", "versions")), None);
    }
}

/// Requests a pass for each import in `unrequested`. Only the imports whose request has failed stay in that list.
async fn request_passes(client: &Client, unrequested: &mut Vec<Import>) -> ClientResult<()> {
    let responses = send_all(client, unrequested.as_slice(), endpoints::RequestImportPass).await;
    let mut failures = Failures::default();
    for (import, response) in std::mem::take(unrequested).into_iter().zip(responses) {
        let has_failed = failures.keep(&import.bucket, response).is_none();
        if has_failed {
            unrequested.push(import);
        }
    }
    // The combined error has the code of the first failure, and the caller retries only `Unavailable`. Sort those failures last,
    // so that a failure that a retry cannot fix ends the command.
    failures.0.sort_by_key(|failure| failure.code == FailureCode::Unavailable);
    failures.into_result()
}

async fn wait(client: &Client, output: Output, selection: &Selection, timeout: Option<Duration>) -> ClientResult<()> {
    let until = timeout.map(|timeout| Instant::now() + timeout);
    let mut progress = Progress::new(output);
    let mut unrequested = selection.imports(client).await?;
    let imports = loop {
        let polled = match request_passes(client, &mut unrequested).await {
            Ok(()) => selection.imports(client).await,
            Err(failure) => Err(failure),
        };
        match polled {
            Ok(imports) if imports.iter().all(|import| import.up_to_date || import.blocked) => break imports,
            Ok(imports) => report::show(&mut progress, &imports),
            // The import survives a restart of the gateway and an outage of the source, and so does this command.
            Err(failure) if failure.code == FailureCode::Unavailable => {
                progress.show(&format!("Retrying: {}", failure.message), None);
            }
            Err(failure) => return Err(failure),
        }
        if until.is_some_and(|until| Instant::now() >= until) {
            return Err(Failure::new(
                FailureCode::Unavailable,
                "The import has not finished, and continues; see `cairn admin import status`.",
            ));
        }
        tokio::time::sleep(POLL_INTERVAL / 2).await;
    };
    drop(progress);
    let refusals = tenant::refusals(client, &imports).await;
    let mut report = ImportReport { refusals, ..read_report(client, imports, false).await? };
    findings::cover_remotes(client, selection, &mut report).await;
    output.result(&report, || report.text())?;
    match report.problem() {
        Some(problem) => Err(Failure::new(FailureCode::InUse, problem)),
        None => Ok(()),
    }
}

async fn read_report(client: &Client, imports: Vec<Import>, all_keys: bool) -> ClientResult<ImportReport> {
    let mut items = Vec::new();
    for import in imports {
        items.push(findings::read_keys(client, import, all_keys).await?);
    }
    let source_can_be_turned_off = !items.is_empty() && items.iter().all(|item| item.import.source_can_be_turned_off);
    Ok(ImportReport { items, source_can_be_turned_off, remotes: Vec::new(), refusals: Vec::new() })
}
