//! `cairn admin apply` and `cairn admin export`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use cairn_admin_api::{Failure, FailureCode};
use cairn_admin_client::arguments::{Confirmation, NOT_APPLIED};
use cairn_admin_client::output::Output;
use cairn_admin_client::{Client, ClientResult, Progress, count, number};
use cairn_operator::Gateway;
use cairn_operator::manifest::{self, Mode, Outcome};
use clap::Args;
use serde::Serialize;

use super::{CHECKS, credentials_directory};

/// The options of `cairn admin apply`.
#[derive(Debug, Clone, Args)]
pub struct ApplyOptions {
    /// A YAML or JSON file, a directory of them, or - for standard input; repeatable
    #[arg(short = 'f', long = "filename", alias = "file", value_name = "PATH", required = true)]
    files: Vec<PathBuf>,
    /// The tenant of manifests without a namespace
    #[arg(long, alias = "namespace", short_alias = 'n', value_name = "TENANT")]
    tenant: Option<String>,
    /// Directory for generated keys [default: credentials in a local gateway's data directory]
    #[arg(id = "credentials_dir", long = "credentials-dir", env = "CAIRN_CREDENTIALS_DIR", value_name = "DIR")]
    credentials_dir: Option<PathBuf>,
    /// Exit with 3 if the store differs from the manifests
    #[arg(long, conflicts_with = "apply")]
    exit_code: bool,
    /// Like --exit-code, and also exit with 3 for access or rules that the manifests do not declare
    #[arg(long, conflicts_with = "apply")]
    strict: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

/// The options of `cairn admin export`.
#[derive(Debug, Clone, Args)]
pub struct ExportOptions {
    /// The buckets to export [default: all]
    #[arg(value_name = "BUCKET")]
    buckets: Vec<String>,
    /// Their tenant [default: all tenants, or the default tenant for named buckets]
    #[arg(long, value_name = "TENANT")]
    tenant: Option<String>,
}

#[derive(Serialize)]
struct ApplyReport {
    /// False for a preview.
    applied: bool,
    /// Whether the store differed from the manifests.
    changed: bool,
    buckets: Vec<Outcome>,
}

impl ApplyReport {
    fn failed(&self) -> usize {
        self.buckets.iter().filter(|bucket| !bucket.errors.is_empty()).count()
    }

    fn has_undeclared(&self) -> bool {
        self.buckets.iter().any(|bucket| !bucket.undeclared.is_empty())
    }

    fn text(&self) -> String {
        let changed = number(self.buckets.iter().filter(|bucket| !bucket.changes.is_empty()).count() as u64);
        let all = count(self.buckets.len() as u64, "bucket", "buckets");
        let summary = if self.changed && self.applied {
            format!("Changed {changed} of {all}.\n")
        } else if self.changed {
            format!("This would change {changed} of {all}. {NOT_APPLIED}")
        } else if self.failed() > 0 {
            "Nothing was changed.\n".to_owned()
        } else if self.has_undeclared() {
            format!("Nothing to change in {all}, but the store has access or rules that the manifests do not declare.\n")
        } else {
            format!("No difference in {all}.\n")
        };
        self.buckets.iter().map(ToString::to_string).chain([summary]).collect()
    }
}

/// `data` is the data directory of a local gateway.
pub async fn apply(client: Client, output: Output, options: ApplyOptions, data: Option<&Path>) -> ClientResult<ExitCode> {
    let manifests = match manifest::read(&options.files, options.tenant.as_deref(), CHECKS) {
        Ok(manifests) => manifests,
        Err(errors) => {
            let _ = output.failure(&Failure::invalid(format!("{}\nNo request was sent.", errors.join("\n"))));
            return Ok(ExitCode::from(2));
        }
    };
    for warning in &manifests.warnings {
        output.warning(warning);
    }
    let applied = options.confirmation.apply;
    let mode = if applied { Mode::Apply } else { Mode::Preview };
    let directory = options.credentials_dir.or(data.map(credentials_directory));
    let mut buckets = Vec::new();
    let gateway = Gateway::without_probes(client);
    manifest::apply(&gateway, &manifests.buckets, mode, directory.as_deref(), |outcome| buckets.push(outcome)).await?;
    let report = ApplyReport { applied, changed: buckets.iter().any(|bucket| !bucket.changes.is_empty()), buckets };
    output.verbatim(&report, || report.text())?;
    let differs = if options.strict { report.changed || report.has_undeclared() } else { options.exit_code && report.changed };
    match report.failed() as u64 {
        0 => Ok(if differs { ExitCode::from(3) } else { ExitCode::SUCCESS }),
        failed => Err(Failure::invalid(format!(
            "{} errors. Correct them, and repeat the command.",
            count(failed, "bucket has", "buckets have")
        ))),
    }
}

pub async fn export(client: Client, output: Output, options: ExportOptions) -> ClientResult<()> {
    let gateway = Gateway::without_probes(client);
    let work = Box::pin(manifest::export(&gateway, options.tenant.as_deref(), &options.buckets));
    let export = Progress::during(output, "Reading the buckets.", work).await?;
    let text = export.to_yaml().map_err(|error| Failure::new(FailureCode::Internal, error))?;
    for warning in export.warnings() {
        output.warning(&warning);
    }
    output.verbatim(&export, || text)
}
