//! The chart's SeaweedFS commands and readiness probes, run against the real SeaweedFS on loopback.

use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::super::Suite;
use super::chart::NAMESPACE;
use super::fixture::Fixture;
use super::manifests::{Manifests, container};
use crate::process::{Running, Streams, capture};
use crate::provision::SEAWEEDFS;
use crate::{http, ports};

/// Checks that both pods of a zone are ready only while the zone can serve, including across a restart of its master.
pub fn follow_the_zone(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let manifests = Manifests::of_example(fixture, suite, "trial", "")?;
    let [master_port, master_grpc, volume_port, volume_grpc] = [(); 4].map(|()| ports::port());
    let master_host = format!("check-cairn-geneva-master-0.check-cairn-geneva-master.{NAMESPACE}.svc");
    // The pods' names, addresses and ports become loopback ones. The rest runs as rendered.
    let replacements = [
        (format!("-master={master_host}:9333"), format!("-master=127.0.0.1:{master_port}.{master_grpc}")),
        (master_host, "127.0.0.1".to_owned()),
        (format!(".check-cairn-geneva-master.{NAMESPACE}.svc"), String::new()),
        (format!(".check-cairn-geneva-volume.{NAMESPACE}.svc"), String::new()),
        ("$(POD_NAME)".to_owned(), "127.0.0.1".to_owned()),
        ("0.0.0.0".to_owned(), "127.0.0.1".to_owned()),
        (":9333".to_owned(), format!(":{master_port}")),
        ("=9333".to_owned(), format!("={master_port}")),
        ("=19333".to_owned(), format!("={master_grpc}")),
        (":8080".to_owned(), format!(":{volume_port}")),
        ("=8080".to_owned(), format!("={volume_port}")),
        ("=18080".to_owned(), format!("={volume_grpc}")),
        ("/data".to_owned(), ".".to_owned()),
    ];
    let weed = SEAWEEDFS.program(&suite.context.workspace.tools());
    let path = format!("{}:/usr/bin:/bin", weed.parent().context("the directory of weed")?.display());
    let command = |role: &str, pointers: &[&str]| -> anyhow::Result<Command> {
        let container = container(manifests.get("StatefulSet", &format!("-geneva-{role}"))?);
        let arguments =
            pointers.iter().filter_map(|pointer| container.pointer(pointer)?.as_array()).flatten().filter_map(Value::as_str);
        let mut arguments =
            arguments.map(|text| replacements.iter().fold(text.to_owned(), |text, (old, new)| text.replace(old, new)));
        let mut command = suite.command(arguments.next().with_context(|| format!("the {role} has no {pointers:?}"))?.as_ref());
        command.args(arguments).env("PATH", &path).env("POD_NAME", "127.0.0.1").current_dir(suite.scratch.join(role));
        Ok(command)
    };
    let start = |role| Running::start(&mut command(role, &["/command", "/args"])?, Streams::to_log(&suite.context.log)?);
    let is_ready = |role| anyhow::Ok(capture(&mut command(role, &["/readinessProbe/exec/command"])?).is_ok());
    let has = |port, path, text| http::ask(port, path).is_some_and(|response| response.contains(text));
    suite.directory("master")?;
    suite.directory("volume")?;

    let master = start("master")?;
    Fixture::until("the master leads", || Ok(has(master_port, "/cluster/healthz", "200 OK")))?;
    ensure!(!is_ready("master")?, "the master is ready without a volume server");
    let mut volume = start("volume")?;
    Fixture::until("both pods are ready", || Ok(is_ready("master")? && is_ready("volume")?))?;

    drop(master);
    ensure!(volume.ended()?.is_none(), "the volume server exited with its master");
    ensure!(!is_ready("volume")?, "the volume server is ready without a master");
    let _master = start("master")?;
    Fixture::until("one pod is ready again", || Ok(is_ready("master")? || is_ready("volume")?))?;
    ensure!(has(master_port, "/cluster/status", "\"IsLeader\":true"), "a pod is ready before the master leads");
    ensure!(has(master_port, "/dir/assign", "\"fid\""), "a pod is ready before the zone accepts writes");
    Fixture::until("both pods are ready again", || Ok(is_ready("master")? && is_ready("volume")?))
}
