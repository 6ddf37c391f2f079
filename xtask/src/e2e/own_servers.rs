//! Runs the Python suites that start their own servers, with the fixtures in `tests/harness`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Context as _;

use super::fresh_directory;
use super::release::upgrade::RELEASES;
use crate::history::ContinuityReport;
use crate::process;
use crate::provision::{BOTO3, DATA_LAKE, ETCD, KAFKA, MINIO, NGINX, PATRONI, POSTGRESQL, SEAWEEDFS, SIDECAR_BARMAN, STRACE};
use crate::pytest::Selection;
use crate::steps::{self, Context};

/// Gives an ordinary user's command its own mount namespace, and the capability to mount there.
const UNSHARE: [&str; 4] = ["unshare", "--map-current-user", "--keep-caps", "--mount"];

/// The tests in these paths that have no marker `extended`.
pub const fn unmarked<'a>(paths: &'a [&'a str], workers: usize) -> Selection<'a> {
    Selection { paths, markers: "not extended", workers }
}

/// The tests in these paths that have the marker `extended`.
pub const fn extended<'a>(paths: &'a [&'a str], workers: usize) -> Selection<'a> {
    Selection { paths, markers: "extended", workers }
}

/// All tests in these paths.
pub const fn all<'a>(paths: &'a [&'a str], workers: usize) -> Selection<'a> {
    Selection { paths, markers: "", workers }
}

/// Runs tests with the step's tools on `PATH`.
pub fn run(context: &mut Context<'_>, tests: Selection<'_>) -> anyhow::Result<()> {
    run_under(context, &[], tests)
}

/// Runs the tests with the marker `sharded` on a catalog of two databases, of which the second gets all buckets.
pub fn run_sharded(context: &mut Context<'_>, paths: &[&str], workers: usize) -> anyhow::Result<()> {
    run_under(context, &["env", "CAIRN_TEST_SHARDED=1"], Selection { paths, markers: "sharded", workers })
}

/// Runs tests that use `cairn-load`. The step `build` compiles only its unit tests.
pub fn run_with_load(context: &mut Context<'_>, tests: Selection<'_>) -> anyhow::Result<()> {
    build_load(context)?;
    run(context, tests)
}

fn build_load(context: &mut Context<'_>) -> anyhow::Result<()> {
    let profile = if context.released { "--profile=release" } else { "--profile=dev" };
    context.run(&mut context.workspace.cargo(&["build", "--locked", profile, "--package", "cairn-load"]))
}

/// Runs tests that use `cairn-load` and the binary of this release.
pub fn run_beside(context: &mut Context<'_>, release: &str, tests: Selection<'_>) -> anyhow::Result<()> {
    let release = RELEASES.into_iter().find(|known| known.version == release).context("there is no such release")?;
    let variable = format!("CAIRN_TEST_RELEASED_BINARY={}", release.binary(context)?.display());
    build_load(context)?;
    run_under(context, &["env", &variable], tests)
}

/// Runs tests that mount a tmpfs. They skip if an ordinary user may not create a user namespace.
pub fn run_with_mounts(context: &mut Context<'_>, tests: Selection<'_>) -> anyhow::Result<()> {
    let unshares = !rustix::process::geteuid().is_root()
        && process::capture(Command::new(UNSHARE[0]).args(&UNSHARE[1..]).arg("true")).is_ok();
    run_under(context, if unshares { &UNSHARE } else { &[] }, tests)
}

/// Runs tests of imports, and checks the history that the clients in `test_switch.py` have recorded.
pub fn run_with_history(context: &mut Context<'_>, tests: Selection<'_>) -> anyhow::Result<()> {
    run(context, tests)?;
    let history = directory(context).join("history.json");
    // That test may have failed, or a selection by name may have left it out.
    if !history.exists() && (context.failures() > 0 || std::env::var_os(crate::pytest::ONLY).is_some()) {
        return Ok(());
    }
    context.check("the requests across a switch are linearizable", |context| {
        let report: ContinuityReport =
            serde_json::from_slice(&std::fs::read(&history).context("no test has recorded a history")?)?;
        context.say(&format!("{} requests were checked", report.check()?))
    })
}

fn directory(context: &Context<'_>) -> PathBuf {
    context.workspace.target().join("e2e").join(context.name)
}

fn run_under(context: &mut Context<'_>, wrapper: &[&str], tests: Selection<'_>) -> anyhow::Result<()> {
    let tools = context.workspace.tools();
    let directory = directory(context);
    fresh_directory(&directory)?;
    let step = steps::all().find(|step| step.name == context.name).context("the suite is not in the table")?;
    let inherited = std::env::var_os("PATH").unwrap_or_default();
    let path = step.needs.iter().map(|tool| tool.program(&tools).with_file_name("")).chain(std::env::split_paths(&inherited));
    let load = context.workspace.target().join(if context.released { "release" } else { "debug" }).join("cairn-load");
    let words: Vec<OsString> = wrapper.iter().map(OsString::from).chain([BOTO3.program(&tools).into()]).collect();
    let mut command = Command::new(&words[0]);
    command
        .args(&words[1..])
        .env_clear()
        .env("PATH", std::env::join_paths(path)?)
        .env("HOME", &directory)
        .env("AWS_EC2_METADATA_DISABLED", "true")
        .envs(std::env::var_os("CAIRN_SEED").map(|seed| ("CAIRN_SEED", seed)))
        .env("CAIRN_TEST_DIRECTORY", &directory)
        .env("CAIRN_TEST_BINARY", context.cairn())
        .env("CAIRN_TEST_WEED", SEAWEEDFS.program(&tools))
        .env("CAIRN_TEST_ETCD", ETCD.program(&tools))
        .env("CAIRN_TEST_PATRONI", PATRONI.program(&tools))
        .env("CAIRN_TEST_STRACE", STRACE.program(&tools))
        .env("CAIRN_TEST_BARMAN", SIDECAR_BARMAN.program(&tools).with_file_name(""))
        .env("CAIRN_TEST_CLOUDNATIVEPG", crate::provision::CLOUDNATIVEPG.program(&tools))
        .env("CAIRN_TEST_LOAD", load)
        .env("CAIRN_TEST_KAFKA", KAFKA.program(&tools))
        .env("CAIRN_TEST_NGINX", NGINX.program(&tools))
        .env("CAIRN_TEST_MINIO", MINIO.program(&tools))
        .env("CAIRN_TEST_DELTA_PYTHON", DATA_LAKE.program(&tools))
        .env("CAIRN_TEST_POSTGRES_PROGRAMS", POSTGRESQL.program(&tools).with_file_name(""));
    // A benchmark's result is what it prints.
    if step.is_benchmark {
        command.env("PYTEST_ADDOPTS", "--capture=no");
    }
    tests.run(context, &mut command)
}
