//! Kubernetes with real nodes and pods: `cargo xtask kubernetes` and its suites. `tests/kubernetes` holds the cluster and the
//! scenarios, and this module gives them their tools.

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::{Context as _, anyhow};
use clap::{Args, ValueEnum};

use super::release::upgrade::{FIRST, PREVIOUS, Release};
use crate::provision::{self, Tool, Unavailable};
use crate::pytest::Selection;
use crate::steps::Context;
use crate::workspace::Workspace;

/// The tools of a cluster with three nodes. boto3 comes first, so that `python` on the cluster's `PATH` has it.
pub const THREE_NODES: &[&Tool] = &[
    &provision::BOTO3,
    &provision::KUBERNETES,
    &provision::KUBERNETES_NODE,
    &provision::HELM,
    &provision::CONTAINERD,
    &provision::RUNC,
    &provision::CNI_PLUGINS,
    &provision::BUSYBOX,
    &provision::NAMESPACES,
    &provision::NODE_UTILITIES,
    &provision::ETCD,
    &provision::CURL,
    // One node needs none of the following.
    &provision::SEAWEEDFS,
    &provision::WGET,
    &provision::POSTGRESQL,
    &provision::LIBPQ,
    &provision::BARMAN,
    &provision::HAPROXY,
    &provision::CLOUDNATIVEPG_MANIFEST,
    &provision::CLOUDNATIVEPG_MANAGER,
    &provision::COSI_CRDS,
    &provision::COSI_PROTO,
    &provision::GRPCURL,
];
/// The tools of a cluster with one node.
pub const ONE_NODE: &[&Tool] = THREE_NODES.split_at(12).0;

/// The size of a cluster.
#[derive(Clone, Copy, ValueEnum)]
enum Nodes {
    /// One gateway on three volumes
    #[value(name = "1")]
    One,
    /// One node per zone, with SeaweedFS and CloudNativePG
    #[value(name = "3")]
    Three,
}

/// The arguments of `cargo xtask kubernetes`.
#[derive(Args)]
pub struct Arguments {
    /// The number of nodes.
    #[arg(long, default_value = "1")]
    nodes: Nodes,
    /// Run this `cairn` binary instead of building the release binary.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Run this command instead of a shell.
    #[arg(last = true)]
    command: Vec<String>,
}

/// Replaces this process with the cluster's, so that its shell gets the terminal.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let (mut context, log) = Context::of_command("kubernetes", workspace, 120)?;
    let mut command = cluster(&context, arguments.nodes)?;
    println!("preparing the tools and the binary; the output is in {}", log.display());
    match &arguments.binary {
        Some(path) => {
            command.env("CAIRN_TEST_BINARY", path.canonicalize().with_context(|| format!("cannot find {}", path.display()))?);
        }
        None => context.run(&mut workspace.cargo(&["build", "--locked", "--release", "--package", "cairn"]))?,
    }
    for tool in tools(arguments.nodes) {
        tool.provide(&mut context).context(Unavailable(tool.name))?;
    }
    command.envs(std::env::var_os("TERM").map(|terminal| ("TERM", terminal)));
    Err(command.arg("--").args(&arguments.command).exec()).context("cannot start the cluster")
}

/// Uses a Bucket from a pod on one node, and runs the unit tests of the chart's backup reporter.
pub fn one_node(context: &mut Context<'_>) -> anyhow::Result<()> {
    let command = cluster(context, Nodes::One)?;
    scenarios(context, command, &["kubernetes/test_pods.py", "kubernetes/test_report_backup.py"])
}

/// Injects faults into three nodes under load.
pub fn three_nodes(context: &mut Context<'_>) -> anyhow::Result<()> {
    let command = cluster(context, Nodes::Three)?;
    scenarios(context, command, &["kubernetes/test_zones.py"])
}

/// Upgrades the first release on three nodes under load. That upgrade also restarts PostgreSQL.
pub fn upgrade(context: &mut Context<'_>) -> anyhow::Result<()> {
    upgrade_from(context, &FIRST)
}

/// Upgrades the latest release on three nodes under load.
pub fn upgrade_latest(context: &mut Context<'_>) -> anyhow::Result<()> {
    upgrade_from(context, &PREVIOUS)
}

fn upgrade_from(context: &mut Context<'_>, release: &Release) -> anyhow::Result<()> {
    let mut command = cluster(context, Nodes::Three)?;
    command.arg("--previous").arg(release.binary(context)?).args(["--previous-version", release.version]);
    scenarios(context, command, &["kubernetes/test_upgrade.py"])
}

fn tools(nodes: Nodes) -> &'static [&'static Tool] {
    match nodes {
        Nodes::One => ONE_NODE,
        Nodes::Three => THREE_NODES,
    }
}

/// The command that starts a cluster, with a clean environment.
fn cluster(context: &Context<'_>, nodes: Nodes) -> anyhow::Result<Command> {
    if !Path::new("/sys/fs/cgroup/memory/tasks").exists() {
        let cause = anyhow!("the nodes need it; use a virtual machine that boots with systemd.unified_cgroup_hierarchy=0");
        return Err(cause.context(Unavailable("cgroup v1")));
    }
    let installed = context.workspace.tools();
    let scripts = context.workspace.root().join("tests/kubernetes");
    let directories = tools(nodes).iter().map(|tool| tool.program(&installed).with_file_name(""));
    let path = directories.filter(|path| path.starts_with(&installed)).chain(std::env::split_paths("/usr/sbin:/usr/bin"));
    let mut command = Command::new(provision::BOTO3.program(&installed));
    command
        .arg(scripts.join("cluster.py"))
        .arg(if matches!(nodes, Nodes::One) { "--nodes=1" } else { "--nodes=3" })
        .arg("--logs")
        .arg(context.workspace.logs().join(context.name))
        .env_clear()
        .envs(std::env::var_os("TMPDIR").map(|directory| ("TMPDIR", directory)))
        .env("PATH", std::env::join_paths(path)?)
        .env("PYTHONPATH", scripts)
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .env("CAIRN_TEST_BINARY", context.cairn())
        .env("CAIRN_TEST_COSI_CRDS", provision::COSI_CRDS.program(&installed))
        .env("CAIRN_TEST_COSI_PROTO", provision::COSI_PROTO.program(&installed))
        .env("CAIRN_TEST_CLOUDNATIVEPG", provision::CLOUDNATIVEPG_MANIFEST.program(&installed));
    Ok(command)
}

fn scenarios(context: &mut Context<'_>, mut cluster: Command, modules: &[&str]) -> anyhow::Result<()> {
    Selection::of(modules).run(context, cluster.args(["--", "python"]))?;
    for entry in std::fs::read_dir(context.workspace.logs().join(context.name))? {
        let path = entry?.path();
        if context.failures() == 0 && path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("history-")) {
            let report: crate::history::Report = serde_json::from_slice(&std::fs::read(&path)?)?;
            let requests = report.check().with_context(|| format!("{} is not linearizable", path.display()))?;
            context.say(&format!("measured: {requests} requests are linearizable"))?;
        }
    }
    Ok(())
}
