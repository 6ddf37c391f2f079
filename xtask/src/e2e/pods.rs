//! Kubernetes with real nodes and pods: `cargo xtask kubernetes` and its suites. `tests/cluster/kubernetes` holds the cluster and
//! the scenarios, and this module gives them their tools.

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::{Context as _, anyhow};
use clap::{Args, ValueEnum};

use crate::e2e::release::upgrade::RELEASES;
use crate::lab::scenarios::{self, Scenario};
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
    &provision::SEAWEEDFS_LARGE_DISK,
    &provision::WGET,
    &provision::POSTGRESQL,
    &provision::POSTGRESQL_18,
    &provision::LIBPQ,
    &provision::BARMAN,
    &provision::HAPROXY,
    &provision::CLOUDNATIVEPG_MANIFEST,
    &provision::COSI_CRDS,
    &provision::COSI_PROTO,
    &provision::GRPCURL,
    &provision::BARMAN_CLOUD_CRDS,
    &provision::BARMAN_CLOUD_MANAGER,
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

/// A tested version of CloudNativePG. Each takes minutes to compile, so it is installed only for a cluster that runs it.
#[derive(Clone, Copy, ValueEnum)]
enum CloudNativePg {
    #[value(name = "1.31")]
    Current,
    #[value(name = "1.30")]
    Previous,
}

impl CloudNativePg {
    /// The chart refuses the previous version, so only a test of that refusal runs it.
    fn of(scenario: &Scenario) -> Self {
        if scenario.name().ends_with("_on_1_30") { Self::Previous } else { Self::Current }
    }

    /// Installs this version, and passes it to the command that starts a cluster.
    fn provide(self, context: &mut Context<'_>, cluster: &mut Command) -> anyhow::Result<()> {
        let tool = match self {
            Self::Current => &provision::CLOUDNATIVEPG_MANAGER,
            Self::Previous => &provision::CLOUDNATIVEPG_MANAGER_1_30,
        };
        tool.provide(context).context(Unavailable(tool.name))?;
        cluster.env("CAIRN_TEST_CLOUDNATIVEPG_MANAGER", tool.program(&context.workspace.tools()));
        Ok(())
    }
}

/// The arguments of `cargo xtask kubernetes`.
#[derive(Args)]
pub struct Arguments {
    /// The number of nodes.
    #[arg(long, default_value = "1")]
    nodes: Nodes,
    /// The version of CloudNativePG on three nodes.
    #[arg(long, default_value = "1.31")]
    cloudnativepg: CloudNativePg,
    /// Run this `cairn` binary instead of building the release binary.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Install this earlier release, for a test of the upgrade.
    #[arg(long, value_name = "VERSION")]
    from: Option<String>,
    /// Run this command instead of a shell, and then check the histories that its scenarios have recorded.
    #[arg(last = true)]
    command: Vec<String>,
}

/// Without a command, replaces this process with the cluster's, so that its shell gets the terminal.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let (mut context, log) = Context::of_command("kubernetes", workspace, 120)?;
    let logs = workspace.logs().join(context.name);
    let mut command = cluster(&context, arguments.nodes, &logs)?;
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
    if matches!(arguments.nodes, Nodes::Three) {
        arguments.cloudnativepg.provide(&mut context, &mut command)?;
    }
    if let Some(version) = &arguments.from {
        let release = RELEASES.into_iter().find(|release| release.version == version);
        let release = release.with_context(|| format!("there is no release {version}"))?;
        command.arg("--previous").arg(release.binary(&mut context)?).args(["--previous-version", release.version]);
    }
    command.envs(std::env::var_os("TERM").map(|terminal| ("TERM", terminal)));
    if arguments.command.is_empty() {
        return Err(command.exec()).context("cannot start the cluster");
    }
    let status = command.arg("--").args(&arguments.command).status().context("cannot start the cluster")?;
    for path in histories(&logs)? {
        println!("{}: {}", path.display(), check_history(&path)?);
    }
    Ok(status.code().and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from))
}

/// Uses a Bucket from a pod on one node, and backs up and restores the store.
pub fn one_node(context: &mut Context<'_>) -> anyhow::Result<()> {
    let mut command = cluster(context, Nodes::One, &context.workspace.logs().join(context.name))?;
    Selection::of(&["cluster/kubernetes/test_pods.py", "cluster/kubernetes/test_store_backup.py"])
        .run(context, command.args(["--", "python"]))
}

/// Runs each scenario of a file below `tests` on a new cluster with three nodes.
pub fn three_nodes(context: &mut Context<'_>, file: &str) -> anyhow::Result<()> {
    scenarios::each(context, file, on_new_cluster)
}

fn on_new_cluster(context: &mut Context<'_>, scenario: &Scenario) -> anyhow::Result<()> {
    let logs = context.workspace.logs().join(context.name).join(scenario.name());
    let mut command = cluster(context, Nodes::Three, &logs)?;
    CloudNativePg::of(scenario).provide(context, &mut command)?;
    if let Some(release) = scenario.release()? {
        command.arg("--previous").arg(release.binary(context)?).args(["--previous-version", release.version]);
    }
    scenario.run(context, command.args(["--", "python"]))?;
    for path in histories(&logs)? {
        let name = format!("{}: the history is linearizable", scenario.name());
        context.check(&name, |context| context.say(&check_history(&path)?))?;
    }
    Ok(())
}

fn histories(logs: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut paths = std::fs::read_dir(logs)?.map(|entry| Ok(entry?.path())).collect::<anyhow::Result<Vec<_>>>()?;
    paths.retain(|path| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("history-")));
    paths.sort();
    Ok(paths)
}

/// Returns the line for the log.
fn check_history(path: &Path) -> anyhow::Result<String> {
    let report: crate::history::ContinuityReport = serde_json::from_slice(&std::fs::read(path)?)?;
    let requests = report.check().with_context(|| format!("{} is not linearizable", path.display()))?;
    Ok(format!("measured: {requests} requests are linearizable"))
}

fn tools(nodes: Nodes) -> &'static [&'static Tool] {
    match nodes {
        Nodes::One => ONE_NODE,
        Nodes::Three => THREE_NODES,
    }
}

/// The command that starts a cluster, with a clean environment.
fn cluster(context: &Context<'_>, nodes: Nodes, logs: &Path) -> anyhow::Result<Command> {
    if !Path::new("/sys/fs/cgroup/memory/tasks").exists() {
        let cause = anyhow!("the nodes need it; use a virtual machine that boots with systemd.unified_cgroup_hierarchy=0");
        return Err(cause.context(Unavailable("cgroup v1")));
    }
    let installed = context.workspace.tools();
    let scripts = context.workspace.root().join("tests/cluster/kubernetes");
    // PostgreSQL 18 only goes into an image, and its directory has another `openssl`.
    let on_path = tools(nodes).iter().filter(|tool| tool.name != provision::POSTGRESQL_18.name);
    let directories = on_path.map(|tool| tool.program(&installed).with_file_name(""));
    let path = directories.filter(|path| path.starts_with(&installed)).chain(std::env::split_paths("/usr/sbin:/usr/bin"));
    let mut command = Command::new(provision::BOTO3.program(&installed));
    command
        .arg(scripts.join("cluster.py"))
        .arg(if matches!(nodes, Nodes::One) { "--nodes=1" } else { "--nodes=3" })
        .arg("--logs")
        .arg(logs)
        .env_clear()
        .envs(std::env::var_os("TMPDIR").map(|directory| ("TMPDIR", directory)))
        .env("PATH", std::env::join_paths(path)?)
        .env("PYTHONPATH", std::env::join_paths([scripts, context.workspace.root().join("tests")])?)
        .env("CAIRN_TEST_BINARY", context.cairn())
        .env("CAIRN_TEST_BARMAN_CLOUD", provision::BARMAN_CLOUD_MANAGER.program(&installed))
        .env("CAIRN_TEST_BARMAN_CLOUD_CRDS", provision::BARMAN_CLOUD_CRDS.program(&installed))
        .env("CAIRN_TEST_POSTGRESQL_18", provision::POSTGRESQL_18.program(&installed))
        .env("CAIRN_TEST_COSI_CRDS", provision::COSI_CRDS.program(&installed))
        .env("CAIRN_TEST_COSI_PROTO", provision::COSI_PROTO.program(&installed))
        .env("CAIRN_TEST_CLOUDNATIVEPG", provision::CLOUDNATIVEPG_MANIFEST.program(&installed));
    Ok(command)
}
