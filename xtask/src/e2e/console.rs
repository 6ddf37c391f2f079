//! Runs the Chromium tests in `tests/console`. This module prepares a store in each mode, and the tests start its gateways.

use std::process::Command;

use super::certificate;
use super::release::store::{Mode, Store};
use crate::provision::{AWS_CLI_1, AXE, CHROMIUM, FAKETIME, PLAYWRIGHT, POSTGRESQL, SEAWEEDFS, Tool};
use crate::pytest::Selection;
use crate::steps::Context;

/// The tools that the suite needs.
pub const TOOLS: &[&Tool] = &[&CHROMIUM, &PLAYWRIGHT, &AXE, &AWS_CLI_1, &FAKETIME, &POSTGRESQL, &SEAWEEDFS];

/// Runs every test. A store's directory is kept only after a failure.
pub fn run(context: &mut Context<'_>) -> anyhow::Result<()> {
    let workspace = context.workspace;
    for mode in Mode::ALL {
        let directory = workspace.target().join("e2e").join(context.name).join(mode.name());
        let store = Store::create(context, mode, &directory)?;
        let tls = certificate::make(&directory, &["127.0.0.1"])?;
        let mut command = Command::new(PLAYWRIGHT.program(&workspace.tools()));
        command
            .current_dir(&directory)
            .env("CAIRN_TEST_BINARY", context.cairn())
            .env("CAIRN_TEST_AXE", AXE.program(&workspace.tools()).join("axe-core/axe.min.js"))
            .env("CAIRN_TEST_NODE_MODULES", AXE.program(&workspace.tools()))
            .env("CAIRN_TEST_AWS", AWS_CLI_1.program(&workspace.tools()))
            .envs([("CAIRN_TEST_CERT", tls.certificate), ("CAIRN_TEST_KEY", tls.key), ("CAIRN_TEST_CA", tls.authority)]);
        let failures = context.failures();
        command.env("PYTEST_ADDOPTS", format!("-o python_files=test_{}*.py", mode.name()));
        Selection::of(&["console"]).run(context, &mut command)?;
        drop(store);
        if context.failures() == failures {
            std::fs::remove_dir_all(&directory)?;
        }
    }
    Ok(())
}
