//! Runs the Chromium tests in `tests/console`. This module prepares a store in each mode, and the tests start its gateways.

use std::process::Command;

use anyhow::Context as _;

use super::release::store::{Mode, Store};
use super::{boto3, certificate};
use crate::process::{self, Streams};
use crate::provision::{AWS_CLI_1, AXE, CHROMIUM, FAKETIME, PLAYWRIGHT, POSTGRESQL, SEAWEEDFS, Tool};
use crate::steps::{Context, Counts};

/// The tools that the suite needs.
pub const TOOLS: &[&Tool] = &[&CHROMIUM, &PLAYWRIGHT, &AXE, &AWS_CLI_1, &FAKETIME, &POSTGRESQL, &SEAWEEDFS];

/// Runs every test. A store's directory is kept only after a failure.
pub fn run(context: &mut Context<'_>) -> anyhow::Result<Counts> {
    let workspace = context.workspace;
    let mut counts = Counts::default();
    for mode in Mode::ALL {
        let directory = workspace.target().join("e2e").join(context.name).join(mode.name());
        let store = Store::create(context, mode, &directory)?;
        let tls = certificate::make(&directory, &["127.0.0.1"])?;
        let mut command = Command::new(PLAYWRIGHT.program(&workspace.tools()));
        command
            .args(["-B", "-m", "unittest", "discover", "--verbose", "--pattern", &format!("test_{}*.py", mode.name())])
            .arg(workspace.root().join("tests/console"))
            .current_dir(&directory)
            .env("CAIRN_TEST_BINARY", context.cairn())
            .env("CAIRN_TEST_AXE", AXE.program(&workspace.tools()).join("axe-core/axe.min.js"))
            .env("CAIRN_TEST_NODE_MODULES", AXE.program(&workspace.tools()))
            .env("CAIRN_TEST_AWS", AWS_CLI_1.program(&workspace.tools()))
            .envs([("CAIRN_TEST_CERT", tls.certificate), ("CAIRN_TEST_KEY", tls.key), ("CAIRN_TEST_CA", tls.authority)])
            .envs(context.long.then_some(("CAIRN_LONG", "1")));
        let report = directory.join("report");
        let ended = process::run_with(&mut command, Streams::to_log(&std::fs::File::create(&report)?)?, context.deadline);
        drop(store);
        let text = std::fs::read_to_string(&report)?;
        context.say(&text)?;
        let own = boto3::unittest_counts(&text).context("the tests did not finish")?;
        if own.failed == 0 {
            ended?;
            std::fs::remove_dir_all(&directory)?;
        }
        counts = counts.and(own);
    }
    Ok(counts)
}
