//! The suites for the output of `cairn cluster init`. `tests/cluster/hosts` has their scenarios.

use std::process::Command;

use super::fresh_directory;
use crate::lab::scenarios::{self, Scenario};
use crate::pages;
use crate::provision::{AWS_CLI_1, BOTO3, CURL, DEBIAN_HOSTS, HAPROXY, NAMESPACES, SEAWEEDFS, Tool};
use crate::pytest::Selection;
use crate::steps::Context;

/// The tools of [`run`].
pub const TOOLS: &[&Tool] = &[&NAMESPACES, &DEBIAN_HOSTS, &SEAWEEDFS, &HAPROXY, &CURL, &AWS_CLI_1, &BOTO3];
const PAGES: [&str; 5] = [
    "docs/getting-started/three-datacentres.md",
    "docs/operations/hosts.md",
    "docs/operations/backup-and-restore.md",
    "docs/operations/clustered-backup.md",
    "docs/operations/recover-hosts.md",
];

/// Runs each scenario of a file below `tests` on three new Debian 13 hosts.
pub fn run(context: &mut Context<'_>, file: &str) -> anyhow::Result<()> {
    scenarios::each(context, file, on_new_hosts)
}

fn on_new_hosts(context: &mut Context<'_>, scenario: &Scenario) -> anyhow::Result<()> {
    let workspace = context.workspace;
    let directory = workspace.target().join("e2e");
    let tools = workspace.tools().canonicalize()?;
    let files = directory.join(context.name).join(scenario.name());
    let system = directory.join("hosts-system");
    fresh_directory(&files)?;
    PAGES.iter().try_for_each(|page| pages::write_blocks(workspace.root(), page, &files))?;
    std::os::unix::fs::symlink(SEAWEEDFS.program(&tools), files.join("weed"))?;
    // mmdebstrap needs the machine's settings for its mirror.
    let mut build = Command::new(BOTO3.program(&tools));
    build.arg(workspace.root().join("tests/cluster/hosts/machines.py")).current_dir(&files);
    context.run(build.env("PYTHONPATH", workspace.root().join("tests")).env("CAIRN_TEST_SYSTEM", &system))?;

    let path = format!("{}/bin:{}:/usr/sbin:/usr/bin", files.display(), AWS_CLI_1.program(&tools).with_file_name("").display());
    let mut python = Command::new("unshare");
    python.args(["--net", "--mount", "--pid", "--mount-proc", "--kill-child"]).arg(BOTO3.program(&tools));
    python.env_clear().env("PATH", path).env("HOME", &files).env("AWS_EC2_METADATA_DISABLED", "true");
    python.env("CAIRN_TEST_DIRECTORY", &files).env("CAIRN_TEST_SYSTEM", system).env("CAIRN_TEST_BINARY", context.cairn());
    if let Some(release) = scenario.release()? {
        python.env("CAIRN_TEST_RELEASED_BINARY", release.binary(context)?);
    }
    scenario.run(context, &mut python)
}

/// The unit tests of the program `cairn-host`.
pub fn unit(context: &mut Context<'_>) -> anyhow::Result<()> {
    let root = context.workspace.root();
    let mut command = Command::new(BOTO3.program(&context.workspace.tools()));
    command.current_dir(root.join("tests/cluster/hosts"));
    command.env("PYTHONPATH", root.join("packaging/hosts/cairn-host"));
    Selection::of(&[
        "cluster/hosts/test_cairn_host.py",
        "cluster/hosts/test_cairn_host_disks.py",
        "cluster/hosts/test_cairn_host_gate.py",
        "cluster/hosts/test_cairn_host_restore.py",
        "cluster/hosts/test_cairn_host_versions.py",
    ])
    .run(context, &mut command)
}
