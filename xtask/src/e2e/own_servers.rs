//! Runs the Python suites that start their own servers, with the classes in `tests/catalog_copies/servers.py`.

use std::path::PathBuf;
use std::process::Command;

use super::fresh_directory;
use crate::history::Report;
use crate::ports;
use crate::provision::{self, BOTO3, DATA_LAKE, KAFKA, MAVEN, MC, MINIO, NGINX, POSTGRESQL, RCLONE, RESTIC, SEAWEEDFS, Tool};
use crate::pytest::Selection;
use crate::steps::Context;

/// The tools of [`catalog_copies`].
pub const TOOLS: &[&Tool] = &[&BOTO3, &POSTGRESQL, &SEAWEEDFS];
/// The tools of [`imports`].
pub const IMPORT_TOOLS: &[&Tool] =
    &[&BOTO3, &POSTGRESQL, &SEAWEEDFS, &MINIO, &MC, &RCLONE, &RESTIC, &DATA_LAKE, &provision::GARAGE];
/// The tools of [`changes`].
pub const CHANGE_TOOLS: &[&Tool] = &[&BOTO3, &POSTGRESQL, &SEAWEEDFS, &MINIO, &MC];
/// The tools of [`vault`].
pub const VAULT_TOOLS: &[&Tool] = &[&BOTO3, &provision::VAULT];
/// The tools of [`vault_long`].
pub const VAULT_LONG_TOOLS: &[&Tool] =
    &[&BOTO3, &POSTGRESQL, &SEAWEEDFS, &provision::VAULT, &provision::ETCD, &provision::KUBERNETES];
/// The tools of [`change_faults`].
pub const FAULT_TOOLS: &[&Tool] = &[&BOTO3, &POSTGRESQL, &SEAWEEDFS, &MINIO, &MAVEN, &KAFKA];

/// How many ports one suite may use. The tests of `clustered-faults` run at once, and take five each.
const PORTS: usize = 96;

/// Backs up, restores and clones clustered stores.
pub fn catalog_copies(context: &mut Context<'_>) -> anyhow::Result<()> {
    run(context, "tests/catalog_copies", "test*.py", &[])
}

/// Counts the round trips of every S3 operation.
pub fn round_trips(context: &mut Context<'_>) -> anyhow::Result<()> {
    run(context, "tests/round_trips", "test*.py", &[])
}

/// Gives embedded stores a second fault, and checks what they keep and what they report.
pub fn second_faults(context: &mut Context<'_>) -> anyhow::Result<()> {
    run(context, "tests/faults", "suite.py", &[])
}

/// Keeps an embedded store's master key in Vault.
pub fn vault(context: &mut Context<'_>) -> anyhow::Result<()> {
    run(context, "tests/vault", "test*.py", VAULT_TOOLS)
}

/// Uses Vault in clustered mode, with Kubernetes authentication, and through an upgrade and a migration.
pub fn vault_long(context: &mut Context<'_>) -> anyhow::Result<()> {
    run(context, "tests/vault", "long*.py", VAULT_LONG_TOOLS)
}

/// Imports buckets and users, and checks the history of the clients that were switched.
pub fn imports(context: &mut Context<'_>) -> anyhow::Result<()> {
    run(context, "tests/imports", "test*.py", IMPORT_TOOLS)?;
    if context.failures() == 0 {
        let report: Report = serde_json::from_slice(&std::fs::read(directory(context).join("history.json"))?)?;
        context.say(&format!("{} requests across a switch are linearizable", report.check()?))?;
    }
    Ok(())
}

/// Measures imports beside rclone.
pub fn import_benchmark(context: &mut Context<'_>) -> anyhow::Result<()> {
    run(context, "tests/imports", "benchmark.py", IMPORT_TOOLS)
}

/// Sends notifications, replicates buckets, and rewinds them.
pub fn changes(context: &mut Context<'_>) -> anyhow::Result<()> {
    if context.long {
        build_load_generator(context)?;
    }
    run(context, "tests/changes", "test*.py", CHANGE_TOOLS)
}

/// Kills gateways, the PostgreSQL primary and the destinations of changes.
pub fn change_faults(context: &mut Context<'_>) -> anyhow::Result<()> {
    run(context, "tests/changes", "faults.py", CHANGE_TOOLS)
}

/// Measures PUTs with a subscriber beside those without one.
pub fn change_benchmark(context: &mut Context<'_>) -> anyhow::Result<()> {
    build_load_generator(context)?;
    run(context, "tests/changes", "benchmark.py", &[])
}

/// Meters and limits tenants, and manages their users.
pub fn tenants(context: &mut Context<'_>) -> anyhow::Result<()> {
    run(context, "tests/tenants", "test*.py", &[])
}

/// Meters a workload through a failover and a crash.
pub fn metering_faults(context: &mut Context<'_>) -> anyhow::Result<()> {
    run(context, "tests/tenants", "faults.py", &[])
}

/// Measures fairness, limits and the export of a month.
pub fn tenant_benchmark(context: &mut Context<'_>) -> anyhow::Result<()> {
    build_load_generator(context)?;
    run(context, "tests/tenants", "benchmark.py", &[])
}

/// Drains a volume server, repairs lost volumes, and rebuilds a zone on three gateways.
pub fn large_repairs(context: &mut Context<'_>) -> anyhow::Result<()> {
    run(context, "tests/scale", "test*.py", &[])
}

/// Loses zones, volume servers and sectors in pairs, and checks the commands that can abandon data.
pub fn clustered_faults(context: &mut Context<'_>) -> anyhow::Result<()> {
    run(context, "tests/clustered_faults", "test*.py", &[])
}

/// Measures a zone with 20,000 volumes beside one with 200.
pub fn volume_benchmark(context: &mut Context<'_>) -> anyhow::Result<()> {
    run(context, "tests/scale", "benchmark.py", &[])
}

/// Converts objects to erasure coding, and loses zones and disks.
pub fn erasure_coding(context: &mut Context<'_>) -> anyhow::Result<()> {
    run(context, "tests/scale", "erasure_coding.py", &[])
}

/// Measures erasure-coded reads beside MinIO's, and conversion beside PUTs.
pub fn erasure_benchmark(context: &mut Context<'_>) -> anyhow::Result<()> {
    build_load_generator(context)?;
    run(context, "tests/scale", "erasure_benchmark.py", &[])
}

fn build_load_generator(context: &mut Context<'_>) -> anyhow::Result<()> {
    context.run(&mut context.workspace.cargo(&["build", "--locked", "--release", "--package", "cairn-load"])).map(drop)
}

fn directory(context: &Context<'_>) -> PathBuf {
    context.workspace.target().join("e2e").join(context.name)
}

fn run(context: &mut Context<'_>, tests: &str, pattern: &str, on_path: &[&Tool]) -> anyhow::Result<()> {
    let (workspace, tools, directory) = (context.workspace, context.workspace.tools(), directory(context));
    fresh_directory(&directory)?;
    let ports: Vec<String> = (0..PORTS).map(|_| ports::port().to_string()).collect();
    let programs =
        on_path.iter().map(|tool| tool.program(&tools)).chain([context.cairn()]).map(|program| program.with_file_name(""));
    let mut command = Command::new(BOTO3.program(&tools));
    command
        .env_clear()
        .env("PATH", std::env::join_paths(programs.chain(["/usr/bin".into(), "/bin".into()]))?)
        .env(
            "PYTHONPATH",
            std::env::join_paths(
                [tests, "tests/catalog_copies", "tests/imports", "tests/changes", "tests/tenants"]
                    .map(|path| workspace.root().join(path)),
            )?,
        )
        .env("HOME", &directory)
        .env("AWS_EC2_METADATA_DISABLED", "true")
        .env("CAIRN_TEST_BINARY", context.cairn())
        .env("CAIRN_TEST_PORTS", ports.join(" "))
        .env("CAIRN_TEST_WEED", SEAWEEDFS.program(&tools))
        .env("CAIRN_TEST_LOAD", workspace.target().join("release/cairn-load"))
        .env("CAIRN_TEST_KAFKA", KAFKA.program(&tools))
        .env("CAIRN_TEST_NGINX", NGINX.program(&tools))
        .env("CAIRN_TEST_MINIO", MINIO.program(&tools))
        .env("CAIRN_TEST_DELTA_PYTHON", DATA_LAKE.program(&tools))
        .env("CAIRN_TEST_POSTGRES_PROGRAMS", POSTGRESQL.program(&tools).with_file_name(""))
        .env("PYTEST_ADDOPTS", format!("-o python_files={pattern}"));
    Selection::of(&[tests.trim_start_matches("tests/")]).run(context, &mut command)
}
