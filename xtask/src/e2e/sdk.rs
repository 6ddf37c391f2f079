//! Runs the tests in `tests/client_tools/sdk` for the AWS SDKs for Go, Java and JavaScript. Each also uploads and downloads a
//! directory tree, which this module generates and compares.

mod report;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;

use super::page::Page;
use super::service::{DOMAIN, Keys};
use super::tree;
use super::{Suite, fresh_directory, with_each_scheme};
use crate::process::Streams;
use crate::provision::{NODE, SDK_JAVA, SDK_JAVASCRIPT, recipes};
use crate::results::Test;
use crate::steps::Context;

/// The SDK for Go 2.
pub fn go(context: &mut Context<'_>) -> anyhow::Result<()> {
    let program = context.workspace.target().join("e2e").join("sdk-go.test");
    let mut build = recipes::go(context, &context.workspace.root().join("tests/client_tools/sdk/go"));
    build.args(["test", "-c", "-o"]).arg(&program);
    context.run(&mut build).context("the test program does not build")?;
    with_each_scheme(context, |suite| {
        let program = suite.context.workspace.target().join("e2e").join("sdk-go.test");
        let mut command = suite.command(&program);
        command.arg("-test.v");
        if let Some(authority) = suite.service.certificate_authority() {
            command.env("AWS_CA_BUNDLE", authority);
        }
        run(suite, command, report::of_go)
    })
}

/// The SDK for Java 2.
pub fn java(context: &mut Context<'_>) -> anyhow::Result<()> {
    let libraries = SDK_JAVA.program(&context.workspace.tools()).join("*");
    let classes = context.workspace.target().join("e2e").join("sdk-java");
    fresh_directory(&classes)?;
    let sources = context.workspace.root().join("tests/client_tools/sdk/java/src/test/java");
    let mut build = Command::new("javac");
    build
        .args(["-Xlint:all,-classfile,-processing", "-Werror", "--release", "25", "-d"])
        .arg(&classes)
        .arg("--class-path")
        .arg(&libraries);
    build.args(files_below(&sources)?);
    context.run(&mut build).context("the test program does not build; it needs JDK 25")?;
    with_each_scheme(context, |suite| {
        let target = suite.context.workspace.target();
        let classes = target.join("e2e").join("sdk-java");
        let class_path =
            format!("{}:{}", classes.display(), SDK_JAVA.program(&suite.context.workspace.tools()).join("*").display());
        let mut command = suite.command(&in_path("java")?);
        command.env("CAIRN_TEST_DOMAIN", DOMAIN);
        let page = Page::open(suite, "sdk-java.md", &in_path("keytool")?)?;
        page.run_for_scheme(suite, "trust")?;
        page.was_run()?;
        if let Some(authority) = suite.service.certificate_authority() {
            command.env("SSL_CERT_FILE", authority);
            command.args(["-Djavax.net.ssl.trustStore=authorities.p12", "-Djavax.net.ssl.trustStorePassword=changeit"]);
        }
        command.args(["-XX:+UseSerialGC", "-Xshare:auto", "--class-path", &class_path]);
        command.args(["org.junit.platform.console.ConsoleLauncher", "execute", "--disable-banner", "--disable-ansi-colors"]);
        command.args(["--details=testfeed", "--fail-if-no-tests", "--scan-classpath"]).arg(&classes);
        run(suite, command, report::of_junit)
    })
}

/// The SDK for JavaScript 3.
pub fn javascript(context: &mut Context<'_>) -> anyhow::Result<()> {
    with_each_scheme(context, |suite| {
        // Node resolves modules from the script's directory, so copy the scripts next to `node_modules`.
        let program = suite.directory("program")?;
        let workspace = suite.context.workspace;
        for file in files_below(&workspace.root().join("tests/client_tools/sdk/javascript"))? {
            if file.extension().is_some_and(|extension| extension == "mjs") {
                let name = file.file_name().context("a file has a name")?;
                std::fs::copy(&file, program.join(name))?;
            }
        }
        std::os::unix::fs::symlink(SDK_JAVASCRIPT.program(&workspace.tools()), program.join("node_modules"))?;
        let mut command = suite.command(&NODE.program(&workspace.tools()));
        command.args(["--test", "--test-reporter=tap"]).current_dir(&program);
        if let Some(authority) = suite.service.certificate_authority() {
            command.env("NODE_EXTRA_CA_CERTS", authority);
        }
        run(suite, command, report::of_tap)
    })
}

/// Runs a test program with a directory tree, and records its tests from its report.
fn run(suite: &mut Suite<'_, '_>, mut command: Command, parse: fn(&str) -> Vec<Test>) -> anyhow::Result<()> {
    let tree = suite.directory("tree")?;
    let back = suite.directory("back")?;
    tree::write(&tree, suite.size, 6)?;
    command
        .env("AWS_ENDPOINT_URL_S3", suite.service.endpoint())
        .env("AWS_ACCESS_KEY_ID", Keys::ACCESS_KEY_ID)
        .env("AWS_SECRET_ACCESS_KEY", Keys::SECRET_ACCESS_KEY)
        .env("AWS_REGION", "us-east-1")
        // Without this, an SDK that finds no key would query the EC2 metadata service.
        .env("AWS_EC2_METADATA_DISABLED", "true")
        .env("CAIRN_TEST_MEDIUM_BYTES", suite.size.medium_bytes.to_string())
        .env("CAIRN_TEST_TREE", &tree)
        .env("CAIRN_TEST_BACK", &back);
    let report = suite.scratch.join("report");
    let ended = suite.stream(&mut command, Streams::to_log(&File::create(&report)?)?);
    let text = String::from_utf8_lossy(&std::fs::read(&report)?).into_owned();
    suite.context.say(&text)?;
    let scheme = suite.service.scheme();
    let tests: Vec<Test> =
        parse(&text).into_iter().map(|test| Test { name: format!("{scheme} {}", test.name), ..test }).collect();
    suite.context.record_program(ended, &tests)?;
    suite.check("the downloaded tree is identical", |_| tree::same(&tree, &back))
}

/// The full paths of the files below a directory.
fn files_below(directory: &Path) -> anyhow::Result<Vec<PathBuf>> {
    Ok(tree::files(directory)?.into_keys().map(|path| directory.join(path)).collect())
}

/// Finds a program in this tool's `PATH`. The tests run with a different `PATH`.
fn in_path(program: &str) -> anyhow::Result<PathBuf> {
    prerequisites::on_path(program).with_context(|| format!("{program} is not on PATH"))
}
