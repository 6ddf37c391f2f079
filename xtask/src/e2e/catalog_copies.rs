//! Runs the tests in `tests/catalog_copies`, which back up, restore and clone clustered stores. They start their own servers.

use std::fs::File;
use std::process::Command;

use super::{boto3, fresh_directory};
use crate::ports;
use crate::process::{self, Streams};
use crate::provision::{BOTO3, POSTGRESQL, SEAWEEDFS, Tool};
use crate::steps::{Context, Counts};

/// The tools that the suite needs.
pub const TOOLS: &[&Tool] = &[&BOTO3, &POSTGRESQL, &SEAWEEDFS];

/// How many ports one test may use.
const PORTS: usize = 64;

/// Runs every test.
pub fn run(context: &mut Context<'_>) -> anyhow::Result<Counts> {
    let (workspace, tools) = (context.workspace, context.workspace.tools());
    let directory = workspace.target().join("e2e").join(context.name);
    fresh_directory(&directory)?;
    let ports: Vec<String> = (0..PORTS).map(|_| ports::port().to_string()).collect();
    let mut command = Command::new(BOTO3.program(&tools));
    command
        .args(["-B", "-m", "unittest", "discover", "--verbose"])
        .arg(workspace.root().join("tests/catalog_copies"))
        .env_clear()
        .env("PATH", "/usr/bin:/bin")
        .env("HOME", &directory)
        .env("AWS_EC2_METADATA_DISABLED", "true")
        .env("CAIRN_TEST_BINARY", context.cairn())
        .env("CAIRN_TEST_PORTS", ports.join(" "))
        .env("CAIRN_TEST_WEED", SEAWEEDFS.program(&tools))
        .env("CAIRN_TEST_POSTGRES_PROGRAMS", POSTGRESQL.program(&tools).with_file_name(""))
        .envs(context.long.then_some(("CAIRN_LONG", "1")));
    let report = directory.join("report");
    let ended = process::run_with(&mut command, Streams::to_log(&File::create(&report)?)?, context.deadline);
    let text = std::fs::read_to_string(&report)?;
    context.say(&text)?;
    boto3::unittest_result(ended, &text)
}
