//! Runs the Chromium tests in `tests/gateway/console`, which start their own servers.

use std::process::Command;

use super::{certificate, fresh_directory};
use crate::provision::{AWS_CLI_1, AXE, CHROMIUM, FAKETIME, NODE, PLAYWRIGHT, POSTGRESQL, SEAWEEDFS, Tool};
use crate::pytest::Selection;
use crate::steps::Context;

/// The tools that both suites need.
pub const TOOLS: &[&Tool] = &[&CHROMIUM, &PLAYWRIGHT, &AXE, &AWS_CLI_1, &FAKETIME, &POSTGRESQL, &SEAWEEDFS];

/// Runs the tests of access and of changes that could lose data.
pub fn access(context: &mut Context<'_>) -> anyhow::Result<()> {
    run(context, "not extended")
}

/// Runs the other tests, and checks the accessibility of every page.
pub fn pages(context: &mut Context<'_>) -> anyhow::Result<()> {
    run(context, "extended")
}

/// The suite's directory is kept only after a failure.
fn run(context: &mut Context<'_>, markers: &str) -> anyhow::Result<()> {
    let tools = context.workspace.tools();
    let directory = context.workspace.target().join("e2e").join(context.name);
    fresh_directory(&directory)?;
    let tls = certificate::make(&directory, &["127.0.0.1"])?;
    let mut command = Command::new(PLAYWRIGHT.program(&tools));
    command.current_dir(&directory).env("AWS_EC2_METADATA_DISABLED", "true").envs([
        ("CAIRN_TEST_BINARY", context.cairn()),
        ("CAIRN_TEST_POSTGRES_PROGRAMS", POSTGRESQL.program(&tools).with_file_name("")),
        ("CAIRN_TEST_WEED", SEAWEEDFS.program(&tools)),
        ("CAIRN_TEST_CHROMIUM", CHROMIUM.program(&tools)),
        ("CAIRN_TEST_NODE", NODE.program(&tools)),
        ("CAIRN_TEST_NODE_MODULES", AXE.program(&tools)),
        ("CAIRN_TEST_AXE", AXE.program(&tools).join("axe-core/axe.min.js")),
        ("CAIRN_TEST_AWS", AWS_CLI_1.program(&tools)),
        ("CAIRN_TEST_FAKETIME", FAKETIME.program(&tools)),
        ("CAIRN_TEST_CERT", tls.certificate),
        ("CAIRN_TEST_KEY", tls.key),
        ("CAIRN_TEST_CA", tls.authority),
    ]);
    Selection { markers, ..Selection::of(&["gateway/console"]) }.run(context, &mut command)?;
    if context.failures() == 0 {
        std::fs::remove_dir_all(&directory)?;
    }
    Ok(())
}
