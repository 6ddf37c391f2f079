//! The suites for the output of `cairn cluster init`. `tests/hosts` has their scenarios.

use std::process::Command;

use super::fresh_directory;
use super::release::upgrade::PREVIOUS;
use crate::provision::{AWS_CLI_1, BOTO3, CURL, DEBIAN_HOSTS, ETCD, HAPROXY, NAMESPACES, SEAWEEDFS, Tool};
use crate::pytest::Selection;
use crate::steps::Context;
use crate::{pages, ports};

/// The tools of [`run`].
pub const TOOLS: &[&Tool] = &[&NAMESPACES, &DEBIAN_HOSTS, &SEAWEEDFS, &HAPROXY, &CURL, &AWS_CLI_1, &BOTO3];
const PAGES: [&str; 3] =
    ["docs/getting-started/three-datacentres.md", "docs/operations/hosts.md", "docs/operations/hosts-backup.md"];

/// Follows the pages on three Debian 13 hosts.
pub fn run(context: &mut Context<'_>) -> anyhow::Result<()> {
    let (release, workspace) = (PREVIOUS.binary(context)?, context.workspace);
    let (files, tools) = (workspace.target().join("e2e").join(context.name), workspace.tools().canonicalize()?);
    fresh_directory(&files)?;
    PAGES.iter().try_for_each(|page| pages::write_blocks(workspace.root(), page, &files))?;
    let (python, script) = (BOTO3.program(&tools), workspace.root().join("tests/hosts/three_hosts.py"));
    // mmdebstrap needs the machine's settings for its mirror.
    let mut prepare = Command::new(&python);
    context.run(prepare.arg("-B").arg(&script).arg("prepare").current_dir(&files).env("WEED", SEAWEEDFS.program(&tools)))?;
    let path = format!("{}/bin:{}:/usr/sbin:/usr/bin", files.display(), AWS_CLI_1.program(&tools).with_file_name("").display());
    let mut run = Command::new("unshare");
    run.args(["--net", "--mount", "--pid", "--mount-proc", "--kill-child"]).arg(python).arg("-B").arg(script).arg("run");
    run.current_dir(&files).env_clear().envs(std::env::vars().filter(|(name, _)| name == "CAIRN_TEST_SCENARIOS"));
    run.env("PATH", path).env("HOME", &files).env("AWS_EC2_METADATA_DISABLED", "true");
    run.env("BINARY_UNDER_TEST", context.cairn()).env("RELEASED_BINARY", release);
    context.check("three hosts", |context| context.run(&mut run))
}

/// The unit tests of the program `cairn-host`.
pub fn unit(context: &mut Context<'_>) -> anyhow::Result<()> {
    let root = context.workspace.root();
    let mut command = Command::new(BOTO3.program(&context.workspace.tools()));
    command.current_dir(root.join("tests/hosts")).env("CAIRN_TEST_ETCD", ETCD.program(&context.workspace.tools()));
    command.env("CAIRN_TEST_PORTS", format!("{} {}", ports::port(), ports::port()));
    command.env("PYTHONPATH", root.join("crates/cairn/src/cluster/host"));
    Selection::of(&["hosts/test_cairn_host.py", "hosts/test_holds_lock.py"]).run(context, &mut command)
}
