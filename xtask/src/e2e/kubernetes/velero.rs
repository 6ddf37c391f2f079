//! Velero, run with the commands on its page. The cluster has no nodes, so its server is a plain process.

use std::fs::File;
use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::super::Suite;
use super::fixture::{Fixture, READY, bucket, page};
use crate::pages::Kind;
use crate::process::{Running, Streams};

/// Runs every scenario.
pub fn scenarios(suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let mut fixture = Fixture::start(suite)?;
    let blocks = page(suite, "tools/velero.md")?;
    let lines = |name: &str| {
        let mut found = blocks.iter().filter(|block| block.kind == Kind::Run(name.to_owned()));
        found.next().map(|block| block.text.clone()).with_context(|| format!("docs/tools/velero.md has no block {name:?}"))
    };
    let mut server = None;
    suite.check("Velero installs with the key from a Bucket's Secret", |suite| {
        fixture.shell(
            suite,
            "kubectl create namespace shop && kubectl --namespace shop create configmap prices --from-literal=tea=3",
        )?;
        fixture.apply(suite, "shop", &bucket("orders", &Value::Null))?;
        fixture.shell(suite, &format!("{READY}/orders --namespace shop"))?;
        for block in ["bucket", "install"] {
            fixture.shell(suite, &lines(block)?)?;
        }
        server = Some(serve(&fixture, suite)?);
        Fixture::until("the location of the backups is available", || {
            let found = fixture.get(suite, "velero", "backupstoragelocations.velero.io default")?;
            Ok(found["status"]["phase"] == "Available")
        })
    })?;
    let phase = |suite: &Suite<'_, '_>, what: &str| -> anyhow::Result<String> {
        Ok(fixture.get(suite, "velero", what)?["status"]["phase"].as_str().unwrap_or_default().to_owned())
    };
    suite.check("Velero backs up a namespace and shows the backup's details and logs", |suite| {
        let output = fixture.shell(suite, &lines("backup")?)?;
        ensure!(phase(suite, "backups.velero.io first")? == "Completed" && output.contains("prices"), "{output}");
        Ok(())
    })?;
    suite.check("a namespace restored under another name gets a new bucket", |suite| {
        let source = fixture.key(suite, "shop", "orders-credentials")?;
        source.put(suite, "orders/note")?.ok()?;
        fixture.shell(suite, &lines("restore")?)?;
        ensure!(phase(suite, "restores.velero.io again")? == "Completed", "the phase is not Completed");
        let found = fixture.get(suite, "shop-again", "configmap prices")?;
        ensure!(found["data"]["tea"] == "3", "{found}");
        fixture.shell(suite, &format!("{READY}/orders --namespace shop-again"))?;
        let again = fixture.key(suite, "shop-again", "orders-credentials")?;
        ensure!(again.id != source.id, "the restored Secret still holds the source's key");
        let listed = again.list(suite, "orders")?;
        ensure!(listed.is_empty(), "{listed:?}");
        source.reads(suite, "orders/note")
    })?;
    suite.check("Velero backs up on a schedule", |suite| {
        fixture.shell(suite, &lines("schedule")?)?;
        ensure!(phase(suite, "backups.velero.io second")? == "Completed", "the phase is not Completed");
        Ok(())
    })?;
    suite.check("a deleted backup leaves nothing in the bucket", |suite| {
        fixture.shell(suite, &lines("delete")?)?;
        Fixture::until("the backup is gone", || fixture.is_absent(suite, "velero", "backups.velero.io first"))?;
        let key = fixture.key(suite, "velero", "backups-credentials")?;
        let left = key.list(suite, "backups")?.join("\n");
        ensure!(!left.contains("backups/first/") && left.contains("backups/second/"), "{left}");
        Ok(())
    })?;
    drop(server);
    fixture.stop_operator()
}

/// Starts the Velero server as its pod would.
fn serve(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<Running> {
    let tools = suite.context.workspace.tools();
    let plugins = suite.directory("plugins")?;
    let plugin = "velero-plugin-for-aws";
    std::os::unix::fs::symlink(tools.join("bin").join(plugin), plugins.join(plugin))?;
    let mut command: Command = fixture.command(suite, "exec velero server --plugin-dir plugins --metrics-address 127.0.0.1:0");
    command.env("AWS_SHARED_CREDENTIALS_FILE", suite.scratch.join("velero.credentials")).env("VELERO_NAMESPACE", "velero");
    let log = File::create(suite.context.workspace.logs().join(format!("{}.server.log", suite.context.name)))?;
    Running::start(&mut command, Streams::to_log(&log)?)
}
