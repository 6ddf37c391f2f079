//! The Rust tests that start real servers: SeaweedFS, PostgreSQL, PgBouncer, etcd and Patroni.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::{Ignored, tests};
use crate::process;
use crate::provision::{self, Tool};
use crate::steps::{Context, libtest};

/// The tests mostly wait for heartbeats and leases, so more of them run at a time than there are cores.
const THREADS: usize = 6;

/// Tests the SeaweedFS zone against real servers of this build.
pub fn seaweedfs(context: &mut Context<'_>, build: &Tool) -> anyhow::Result<()> {
    on_seaweedfs(context, "seaweedfs", build)
}

/// The builds of SeaweedFS that Cairn supports.
pub const SEAWEEDFS_BUILDS: &[&Tool] = &[&provision::SEAWEEDFS, &provision::SEAWEEDFS_LARGE_DISK, &provision::SEAWEEDFS_RECENT];

/// Waits for the scheduled vacuum of each build.
pub fn seaweedfs_vacuum(context: &mut Context<'_>) -> anyhow::Result<()> {
    SEAWEEDFS_BUILDS.iter().try_for_each(|build| on_seaweedfs(context, "seaweedfs-vacuum", build))
}

fn on_seaweedfs(context: &mut Context<'_>, suite: &str, build: &Tool) -> anyhow::Result<()> {
    context.say(&format!("The servers are those of {}.", build.name))?;
    let mut chosen = Ignored::of(context, &[suite])?;
    let mut mount = Command::new("unshare");
    mount.args(["--map-root-user", "--mount", "mount", "-t", "tmpfs", "tmpfs"]).arg(context.workspace.logs());
    if let Err(error) = process::capture(&mut mount) {
        chosen.skip(context, "on_a_small_disk", &format!("needs root or user namespaces, to mount a tmpfs: {error:#}"))?;
    }
    let tools = context.workspace.tools();
    let mut command = tests(context, &["--test", "seaweedfs"])?;
    command.env("CAIRN_WEED", build.program(&tools)).env("CAIRN_STRACE_PROGRAM", provision::STRACE.program(&tools));
    chosen.run(context, &mut command, THREADS)
}

/// Measures the write rate of both zone engines, in a release build.
pub fn zone_benchmark(context: &mut Context<'_>) -> anyhow::Result<()> {
    let mut command = context.workspace.cargo(&["test", "--locked", "--release", "--package", "cairn-zone", libtest::RUNNER]);
    command.args(["--test", "embedded", "--test", "seaweedfs"]);
    command.env("CAIRN_WEED", provision::SEAWEEDFS.program(&context.workspace.tools()));
    Ignored::of(context, &["zone-benchmark"])?.run(context, &mut command, 1)
}

/// Runs the tests of the suite's own name against this build of PostgreSQL.
pub fn postgres(context: &mut Context<'_>, build: &Tool) -> anyhow::Result<()> {
    let programs = programs_of(context, build);
    on_postgres(context, &programs, &[context.name])
}

/// Tests the catalog against the version of PostgreSQL that the chart deploys.
pub fn postgres_18(context: &mut Context<'_>) -> anyhow::Result<()> {
    // Under root the servers run as another user, who may not be able to read the checkout.
    let copy = std::env::temp_dir().join(format!("cairn-postgresql-18-{}", std::process::id()));
    let installed = programs_of(context, &provision::POSTGRESQL_18).join("..");
    context.run(Command::new("cp").args(["--archive", "--no-target-directory"]).arg(installed).arg(&copy))?;
    let result = on_postgres(context, &copy.join("bin"), &["postgres", "postgres-collation", "catalog-costs", "patroni"]);
    std::fs::remove_dir_all(copy)?;
    result
}

fn programs_of(context: &Context<'_>, postgresql: &Tool) -> PathBuf {
    postgresql.program(&context.workspace.tools()).with_file_name("")
}

fn on_postgres(context: &mut Context<'_>, programs: &Path, suites: &[&str]) -> anyhow::Result<()> {
    let tools = context.workspace.tools();
    // One unit test needs PostgreSQL, because it reads the binary's private metrics. `log` has a part of `catalog-costs`.
    let mut command = tests(context, &["--lib", "--test", "postgres", "--test", "migration", "--test", "log"])?;
    command
        .env("CAIRN_POSTGRES_PROGRAMS", programs)
        .env("CAIRN_PGBOUNCER_PROGRAM", provision::PGBOUNCER.program(&tools))
        .env("CAIRN_ETCD_PROGRAM", provision::ETCD.program(&tools))
        .env("CAIRN_PATRONI_PROGRAM", provision::PATRONI.program(&tools));
    Ignored::of(context, suites)?.run(context, &mut command, THREADS)
}
