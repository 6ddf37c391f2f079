//! Runs a page of the docs from top to bottom against a new gateway, and compares the output with what the page shows.
//!
//! Shell variables carry over from block to block. `cairn admin` and the S3 clients are set up for the gateway's root key. A page
//! that needs more, such as a database to back up, has a fixture: a shell script in `tests/client_tools/guides` that defines
//! `set_up`, `after NAME` (called after each block) and `tear_down`. It can call `eventually` of `tests/harness/waiting.sh`.
//! `CAIRN_TEST_SCENARIOS` selects pages by parts of their paths.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, anyhow, ensure};

use super::service::Scheme;
use super::{Selected, Suite, page, with_service};
use crate::pages::{self, Block, Kind};
use crate::provision::{self, Tool};
use crate::steps::Context;

/// A page to run.
struct Guide {
    /// The path below `docs`.
    page: &'static str,
    /// Additional options of `cairn serve`.
    options: &'static [&'static str],
    /// The name of the fixture in `tests/client_tools/guides`.
    fixture: Option<&'static str>,
    /// The heading from which on other suites run the page.
    end: Option<&'static str>,
}

const PLAIN: Guide = Guide { page: "", options: &[], fixture: None, end: None };

/// The programs that the how-to guides run. The first one also provides `python`.
pub const GUIDE_TOOLS: &[&Tool] = &[
    &provision::BOTO3,
    &provision::AWS_CLI_1,
    &provision::MC,
    &provision::S3CMD,
    &provision::RESTIC,
    &provision::OPENTOFU,
    &provision::CURL,
    &provision::VAULT,
];

const GUIDES: &[Guide] = &[
    Guide { page: "how-to/encryption.md", ..PLAIN },
    Guide { page: "how-to/vault.md", fixture: Some("vault.sh"), ..PLAIN },
    Guide { page: "how-to/public-assets.md", ..PLAIN },
    Guide { page: "data-protection.md", ..PLAIN },
    Guide { page: "how-to/rewind.md", ..PLAIN },
    Guide { page: "tools/opentofu.md", ..PLAIN },
    Guide { page: "how-to/billing.md", ..PLAIN },
    Guide { page: "how-to/audit-trail.md", ..PLAIN },
    Guide { page: "how-to/tenant-limits.md", ..PLAIN },
    Guide { page: "how-to/keys-and-tenants.md", fixture: Some("keys.sh"), ..PLAIN },
    Guide { page: "how-to/troubleshoot-a-client.md", fixture: Some("troubleshooting.sh"), ..PLAIN },
    Guide { page: "how-to/manifests.md", ..PLAIN },
    Guide { page: "how-to/users.md", ..PLAIN },
    Guide { page: "how-to/workload-identity.md", options: super::TRUST_ISSUER, fixture: Some("workload-identity.sh"), ..PLAIN },
    Guide { page: "operations/backup-and-restore.md", fixture: Some("backup.sh"), end: Some("## On hosts"), ..PLAIN },
    Guide { page: "operations/choose-a-history.md", fixture: Some("histories.sh"), ..PLAIN },
    Guide { page: "reference/backups.md", fixture: Some("scratch.sh"), ..PLAIN },
    Guide { page: "operations/recover-one-machine.md", fixture: Some("recovery.sh"), ..PLAIN },
    Guide { page: "how-to/websites.md", options: &["--website-domain", "web.localhost"], ..PLAIN },
    Guide { page: "how-to/lifecycle.md", options: &["--lifecycle-day", "10s"], ..PLAIN },
];

/// The programs that the pages about database backups run.
pub const BACKUP_TOOLS: &[&Tool] = &[
    &provision::CHDB,
    &provision::LIBPQ,
    &provision::BARMAN,
    &provision::RESTIC,
    &provision::MC,
    &provision::MARIADB,
    &provision::POSTGRESQL,
];

const BACKUPS: &[Guide] = &[
    Guide { page: "tools/mariadb.md", fixture: Some("mariadb.sh"), ..PLAIN },
    Guide { page: "tools/clickhouse.md", ..PLAIN },
    Guide { page: "tools/barman.md", fixture: Some("barman.sh"), ..PLAIN },
];

/// The programs that the pages about data lakes run.
pub const DATA_LAKE_TOOLS: &[&Tool] = &[&provision::DATA_LAKE, &provision::MC];

const DATA_LAKES: &[Guide] = &[
    Guide { page: "tools/parquet.md", fixture: Some("duckdb.sh"), ..PLAIN },
    Guide { page: "tools/delta-lake.md", ..PLAIN },
    Guide { page: "tools/iceberg.md", ..PLAIN },
];

/// The programs that the page about Terraform's AWS provider runs.
pub const TERRAFORM_TOOLS: &[&Tool] = &[&provision::TERRAFORM_AWS, &provision::AWS_CLI_1];

/// Runs the page about Terraform's AWS provider.
pub fn terraform(context: &mut Context<'_>) -> anyhow::Result<()> {
    run(context, &[Guide { page: "tools/terraform.md", fixture: Some("terraform.sh"), ..PLAIN }], TERRAFORM_TOOLS)
}

/// The programs that the page about samtools and libs3 runs.
pub const SAMTOOLS_TOOLS: &[&Tool] = &[&provision::AWS_CLI_1, &provision::SAMTOOLS];

/// Runs the page about samtools and libs3.
pub fn samtools(context: &mut Context<'_>) -> anyhow::Result<()> {
    run(context, &[Guide { page: "tools/samtools.md", ..PLAIN }], SAMTOOLS_TOOLS)
}

/// The programs and libraries that the page about Spark needs.
pub const SPARK_TOOLS: &[&Tool] = &[&provision::SPARK, &provision::MC, &provision::MAVEN, &provision::HADOOP_AWS];

/// Runs the page about Spark.
pub fn spark(context: &mut Context<'_>) -> anyhow::Result<()> {
    run(context, &[Guide { page: "tools/spark.md", fixture: Some("spark.sh"), ..PLAIN }], SPARK_TOOLS)
}

/// Runs the how-to guides.
pub fn how_to(context: &mut Context<'_>) -> anyhow::Result<()> {
    run(context, GUIDES, GUIDE_TOOLS)
}

/// Runs the pages about database backups.
pub fn backups(context: &mut Context<'_>) -> anyhow::Result<()> {
    run(context, BACKUPS, BACKUP_TOOLS)
}

/// Runs the pages about data lakes.
pub fn data_lakes(context: &mut Context<'_>) -> anyhow::Result<()> {
    run(context, DATA_LAKES, DATA_LAKE_TOOLS)
}

fn run(context: &mut Context<'_>, guides: &[Guide], tools: &[&Tool]) -> anyhow::Result<()> {
    let selected = Selected::from_environment();
    let installed = context.workspace.tools();
    let programs: Vec<PathBuf> = tools.iter().map(|tool| tool.program(&installed)).chain([context.cairn()]).collect();
    for guide in guides.iter().filter(|guide| selected.includes(guide.page)) {
        let text = std::fs::read_to_string(context.workspace.root().join("docs").join(guide.page))?;
        let text = match guide.end {
            Some(heading) => text.split_once(heading).with_context(|| format!("docs/{} lacks {heading:?}", guide.page))?.0,
            None => text.as_str(),
        };
        let blocks = pages::blocks(text).map_err(|(line, what)| anyhow!("docs/{}:{line}: {what}", guide.page))?;
        let fixture = guide.fixture.map(|name| context.workspace.root().join("tests/client_tools/guides").join(name));
        let shell = Shell { programs: &programs, fixture };
        with_service(context, Scheme::Http, guide.options, |suite| {
            let outcome = suite.check(guide.page, |suite| shell.run_page(suite, &blocks));
            shell.call_fixture(suite, &["tear_down"]).and(outcome)
        })?;
    }
    Ok(())
}

/// Runs commands as if they were typed into one shell.
struct Shell<'a> {
    /// The directories of these programs come first in `PATH`.
    programs: &'a [PathBuf],
    fixture: Option<PathBuf>,
}

impl Shell<'_> {
    fn run_page(&self, suite: &mut Suite<'_, '_>, blocks: &[Block]) -> anyhow::Result<()> {
        self.call_fixture(suite, &["set_up"])?;
        let mut outputs = Vec::new();
        for block in blocks {
            match &block.kind {
                Kind::File(name) => {
                    let path = suite.scratch.join(name);
                    std::fs::create_dir_all(path.parent().unwrap_or(&suite.scratch))?;
                    std::fs::write(path, &block.text)?;
                }
                Kind::Run(name) => {
                    let mut command = if block.language == "python" {
                        self.command(suite, "python -c \"$1\"", &[&block.text])
                    } else {
                        self.command(suite, &block.text, &[])
                    };
                    outputs.push((name, suite.output(&mut command).with_context(|| format!("line {}", block.line))?));
                    self.call_fixture(suite, &["after", name]).with_context(|| format!("after line {}", block.line))?;
                }
                Kind::Prints(name) => {
                    let found = outputs.iter().rfind(|(ran, _)| *ran == name);
                    let (_, output) =
                        found.with_context(|| format!("line {}: no earlier block is named {name:?}", block.line))?;
                    ensure!(pages::shows(output, &block.text), "line {}: the output was {output:?}", block.line);
                }
                Kind::From(..) | Kind::NotRun(_) => {}
            }
        }
        ensure!(!outputs.is_empty(), "the page has no block to run");
        Ok(())
    }

    /// Calls a function of the fixture, if there is one.
    fn call_fixture(&self, suite: &mut Suite<'_, '_>, call: &[&str]) -> anyhow::Result<()> {
        let Some(fixture) = &self.fixture else { return Ok(()) };
        let mut command = self.command(suite, ". \"$WAITING\"\n. \"$FIXTURE\"\n\"$@\"", call);
        command.env("WAITING", suite.context.workspace.root().join("tests/harness/waiting.sh"));
        command.env("FIXTURE", fixture).env("TOOLS", suite.context.workspace.tools());
        suite.output(&mut command).map(drop)
    }

    fn command(&self, suite: &Suite<'_, '_>, script: &str, arguments: &[&str]) -> Command {
        let script = format!("[ ! -e ~/variables ] || . ~/variables\nset -a\n{script}\nexport -p > ~/variables");
        let directories: Vec<&Path> = self.programs.iter().filter_map(|program| program.parent()).collect();
        let mut command = page::shell(suite, &directories, &script);
        let endpoint = suite.service.endpoint();
        command
            .arg("sh")
            .args(arguments)
            .env("AWS_ENDPOINT_URL", endpoint)
            .env("PORT", endpoint.rsplit(':').next().unwrap_or_default())
            .env("CAIRN_DATA", suite.scratch.join("data"));
        command
    }
}
