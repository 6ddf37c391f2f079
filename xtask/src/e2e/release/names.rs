//! Every released public name still works: `tests/fixtures/public-names.txt` is a subset of the names observed from outside.
//!
//! Each scenario prints the names that it finds working, one per line, in the format of that file.

use std::collections::BTreeSet;
use std::process::Command;

use anyhow::{Context as _, ensure};

use super::store::{Mode, Store};
use super::{python, script_path};
use crate::e2e::kubernetes::cluster::Cluster;
use crate::e2e::service::Scheme;
use crate::e2e::{Suite, certificate, with_schemes};
use crate::ports;
use crate::process::{Streams, capture};
use crate::provision::{BOTO3, ETCD, KUBERNETES, POSTGRESQL, SEAWEEDFS, Tool};
use crate::steps::Context;

/// The tools that the suite needs.
pub const TOOLS: &[&Tool] = &[&BOTO3, &POSTGRESQL, &SEAWEEDFS, &ETCD, &KUBERNETES];

const RELEASED: &str = "tests/fixtures/public-names.txt";

const SQL_NAMES: &str = "
    SELECT 'sql-column ' || table_name || '.' || column_name FROM information_schema.columns WHERE table_schema = 'cairn'
    UNION SELECT 'sql-sequence ' || sequence_name FROM information_schema.sequences WHERE sequence_schema = 'cairn'
    UNION SELECT 'sql-index ' || indexname FROM pg_indexes WHERE schemaname = 'cairn' AND indexname NOT LIKE '%_pkey'
    UNION SELECT 'sql-function ' || routine_name FROM information_schema.routines WHERE routine_schema = 'cairn'";

type Scenario = fn(&mut Suite<'_, '_>) -> anyhow::Result<String>;

const SCENARIOS: [(&str, Scenario); 4] = [
    ("commands, flags, variables and configuration keys", command_line),
    ("admin API, metrics and chart values", gateway),
    ("SQL names", sql),
    ("the Bucket resource, its Secrets and the operator's metrics", operator),
];

/// Runs the suite. Names that work and are not released yet are listed in the log directory.
pub fn run(context: &mut Context<'_>) -> anyhow::Result<()> {
    with_schemes(context, &[Scheme::Https], |suite| {
        let mut observed = BTreeSet::new();
        for (what, scenario) in SCENARIOS {
            suite.check(what, |suite| scenario(suite).map(|names| observed.extend(names.lines().map(str::to_owned))))?;
        }
        suite.check("every released name works", |suite| {
            let workspace = suite.context.workspace;
            let text = std::fs::read_to_string(workspace.root().join(RELEASED)).context(RELEASED)?;
            let released: BTreeSet<String> = text.lines().map(str::to_owned).collect();
            let lines = |names: Vec<&String>| names.into_iter().flat_map(|name| [name, "\n"]).collect::<String>();
            std::fs::write(workspace.logs().join("public-names.new.txt"), lines(observed.difference(&released).collect()))?;
            let missing = lines(released.difference(&observed).collect());
            ensure!(
                missing.is_empty(),
                "these names of {RELEASED} no longer work; keep each, or put its upgrade step in the changelog:\n{missing}"
            );
            suite.context.say(&format!("{} released names work", released.len()))
        })
    })
}

/// A command that runs a script with the binary under test and a TLS certificate in its working directory.
fn script(suite: &Suite<'_, '_>, name: &str) -> anyhow::Result<Command> {
    let directory = suite.directory(name.trim_end_matches(".py"))?;
    certificate::make(&directory, &["127.0.0.1"])?;
    let mut command = python(suite.context, &directory);
    command
        .arg(script_path(suite.context, name))
        .env("CAIRN_TEST_BINARY", suite.context.cairn())
        .env("CAIRN_TEST_NAMES", suite.context.workspace.root().join(RELEASED));
    Ok(command)
}

/// Returns a script's standard output. Only its standard error goes to the log.
fn names(suite: &mut Suite<'_, '_>, command: &mut Command) -> anyhow::Result<String> {
    let path = suite.scratch.join("names");
    let streams = Streams { output: std::fs::File::create(&path)?, ..Streams::to_log(&suite.context.log)? };
    suite.stream(command, streams)?;
    Ok(std::fs::read_to_string(path)?)
}

fn command_line(suite: &mut Suite<'_, '_>) -> anyhow::Result<String> {
    let mut command = script(suite, "command_line_names.py")?;
    names(suite, command.arg(ports::port().to_string()))
}

fn gateway(suite: &mut Suite<'_, '_>) -> anyhow::Result<String> {
    let mut command = script(suite, "gateway_names.py")?;
    command.arg(suite.context.workspace.root().join("charts/cairn/values.schema.json"));
    names(suite, command.args((0..5).map(|_| ports::port().to_string())))
}

fn sql(suite: &mut Suite<'_, '_>) -> anyhow::Result<String> {
    let binary = suite.context.cairn();
    let mut store = Store::create(suite.context, Mode::Clustered, &suite.scratch.join("clustered"))?;
    store.serve(suite.context, &binary)?.stop()?;
    capture(store.postgresql().context("the store has no database")?.psql().args(["--command", SQL_NAMES]))
}

fn operator(suite: &mut Suite<'_, '_>) -> anyhow::Result<String> {
    let _cluster = Cluster::start(suite)?;
    let (port, tokens) = suite.service.administration().context("the service has no admin API")?;
    let ca = suite.service.certificate_authority().context("the service has no certificate")?;
    let mut command = script(suite, "operator_names.py")?;
    command
        .arg(KUBERNETES.program(&suite.context.workspace.tools()))
        .env("KUBECONFIG", suite.scratch.join("home/.kube/config"))
        .env("CAIRN_ADMIN_ENDPOINT", format!("https://127.0.0.1:{port}"))
        .env("CAIRN_ADMIN_TOKEN_FILE", tokens)
        .envs([("CAIRN_ADMIN_CA_CERT", ca), ("CAIRN_S3_CA_CERT", ca)])
        .env("CAIRN_S3_ENDPOINT", suite.service.endpoint())
        .env("CAIRN_OPERATOR_LISTEN", format!("127.0.0.1:{}", ports::port()));
    names(suite, &mut command)
}
