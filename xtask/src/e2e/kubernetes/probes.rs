//! The chart's SeaweedFS commands and probes, run against the real SeaweedFS on loopback with the operator's certificates.

use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::super::Suite;
use super::fixture::{AS_INSTALLED, Fixture, Launch, decode};
use super::manifests::{container, variables};
use crate::ports;
use crate::process::{Running, Streams, capture};
use crate::provision::{CURL, SEAWEEDFS_LARGE_DISK};

const NAMESPACE: &str = "zones";
/// curl's options for a gateway of the zone geneva.
const AS_GATEWAY: &str = "--cert geneva/gateway.pem";

/// Runs the operator of a release that has SeaweedFS, and then the servers of one zone.
pub fn scenario(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let database = "clusters.postgresql.connection=host=db,clusters.postgresql.failover=external";
    let settings = format!("crd.install=false,operator.watchNamespaces={{{NAMESPACE}}},{database}");
    let script = format!(
        "kubectl create namespace {NAMESPACE}
         helm template cairn chart --no-hooks --kube-version 1.34.0 --namespace {NAMESPACE} --values chart/ci/trial-values.yaml \
           --set '{settings}' > zones.yaml
         kubectl apply --namespace {NAMESPACE} --server-side --filename zones.yaml"
    );
    fixture.shell(suite, &script)?;
    // No pod of gland has been restarted since the upgrade, and one of lucerne has.
    for (name, has_tls) in [("gland-master", false), ("gland-volume", false), ("lucerne-master", false), ("lucerne-volume", true)]
    {
        let servers = fixture.get(suite, NAMESPACE, &format!("statefulset cairn-{name}"))?;
        let template = &servers["spec"]["template"];
        let spec = json!({
            "serviceAccountName": "cairn-gateway",
            "containers": [{ "name": "server", "image": "any" }],
            "volumes": if has_tls { template["spec"]["volumes"].clone() } else { json!([]) },
        });
        let metadata = json!({ "name": name, "labels": template["metadata"]["labels"] });
        fixture.apply(suite, NAMESPACE, &json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec }))?;
    }
    let mut operator = fixture.launch(suite, &Launch { namespace: NAMESPACE, ..AS_INSTALLED })?;
    Fixture::until("the split zone is restarted", || fixture.is_absent(suite, NAMESPACE, "pod lucerne-master"))?;
    fixture.get(suite, NAMESPACE, "pod gland-master gland-volume lucerne-volume")?;
    ensure!(mount(fixture, suite, "geneva")? == "false", "a new zone may speak plain text");
    ensure!(mount(fixture, suite, "gland")? == "true", "a zone of an older chart is locked out");
    serve_the_zone(fixture, suite)?;
    ensure!(mount(fixture, suite, "lucerne")? == "false", "a zone may speak plain text after its changeover");
    operator.stop().map(drop)
}

/// Writes a zone's Secret to the directory with the zone's name. Returns its key `plain-text`.
fn mount(fixture: &Fixture, suite: &Suite<'_, '_>, zone: &str) -> anyhow::Result<String> {
    let secret = fixture.get(suite, NAMESPACE, &format!("secret cairn-{zone}-certificates"))?;
    let directory = suite.scratch.join(zone);
    std::fs::create_dir_all(&directory)?;
    for (name, value) in secret["data"].as_object().context("a Secret has data")? {
        std::fs::write(directory.join("new"), decode(value.as_str().unwrap_or_default())?)?;
        std::fs::rename(directory.join("new"), directory.join(name))?;
    }
    Ok(std::fs::read_to_string(directory.join("plain-text"))?)
}

/// Checks that both pods are ready only while the zone can serve, admit only its certificates, and follow their renewal.
fn serve_the_zone(fixture: &Fixture, suite: &Suite<'_, '_>) -> anyhow::Result<()> {
    let all_ports = [(); 4].map(|()| ports::port());
    let [master_port, master_grpc, volume_port, volume_grpc] = all_ports;
    let master_host = format!("cairn-geneva-master-0.cairn-geneva-master.{NAMESPACE}.svc");
    // The pods' names, addresses, ports and volumes become local ones. The rest runs as rendered.
    let replacements = [
        (format!("-master={master_host}:9333"), format!("-master=localhost:{master_port}.{master_grpc}")),
        (master_host.clone(), "localhost".to_owned()),
        (format!(".cairn-geneva-master.{NAMESPACE}.svc"), String::new()),
        (format!(".cairn-geneva-volume.{NAMESPACE}.svc"), String::new()),
        ("$(POD_NAME)".to_owned(), "localhost".to_owned()),
        ("0.0.0.0".to_owned(), "127.0.0.1".to_owned()),
        (":9333".to_owned(), format!(":{master_port}")),
        ("=9333".to_owned(), format!("={master_port}")),
        ("=19333".to_owned(), format!("={master_grpc}")),
        (":8080".to_owned(), format!(":{volume_port}")),
        ("=8080".to_owned(), format!("={volume_port}")),
        ("=18080".to_owned(), format!("={volume_grpc}")),
        ("/data".to_owned(), ".".to_owned()),
        ("/tmp".to_owned(), ".".to_owned()),
        ("/etc/cairn/tls".to_owned(), "../geneva".to_owned()),
    ];
    let [weed, curl] = [SEAWEEDFS_LARGE_DISK, CURL].map(|tool| tool.program(&suite.context.workspace.tools()));
    let path = format!("{}:{}:/usr/bin:/bin", weed.with_file_name("").display(), curl.with_file_name("").display());
    let both = fixture.get(suite, NAMESPACE, "statefulset cairn-geneva-master cairn-geneva-volume")?;
    let command = |role: &str, pointers: &[&str]| -> anyhow::Result<Command> {
        let servers = &both["items"][usize::from(role == "volume")];
        let lists = pointers.iter().filter_map(|pointer| container(servers).pointer(pointer)?.as_array());
        let mut arguments = lists
            .flatten()
            .filter_map(Value::as_str)
            .map(|text| replacements.iter().fold(text.to_owned(), |text, (old, new)| text.replace(old, new)));
        let mut command = suite.command(arguments.next().with_context(|| format!("the {role} has no {pointers:?}"))?.as_ref());
        command.args(arguments).envs(variables(servers)).env("PATH", &path).env("POD_NAME", "localhost");
        command.current_dir(suite.scratch.join(role));
        std::fs::create_dir_all(suite.scratch.join(role))?;
        Ok(command)
    };
    let start = |role| Running::start(&mut command(role, &["/command", "/args"])?, Streams::to_log(&suite.context.log)?);
    let passes = |role, probe| anyhow::Ok(capture(&mut command(role, &[&format!("/{probe}Probe/exec/command")])?).is_ok());
    let is_ready = |role| passes(role, "readiness");
    let ask = |options: &str| {
        let mut command = suite.command(&curl);
        command.args(["-sS", "--noproxy", "*", "-m", "10", "--cacert", "geneva/ca.crt"]).args(options.split(' '));
        capture(command.current_dir(&suite.scratch))
    };
    // With the name that gateways verify.
    let has = |path: &str, text: &str| {
        let request = format!("{AS_GATEWAY} -i --connect-to ::127.0.0.1:{master_port} https://{master_host}{path}");
        ask(&request).is_ok_and(|response| response.contains(text))
    };

    let master = start("master")?;
    Fixture::until("the master leads", || Ok(has("/cluster/healthz", " 200")))?;
    ensure!(!is_ready("master")?, "the master is ready without a volume server");
    let mut volume = start("volume")?;
    Fixture::until("both pods are ready", || Ok(is_ready("master")? && is_ready("volume")?))?;
    let readiness = || mount(fixture, suite, "geneva").and_then(|_| Ok([is_ready("master")?, is_ready("volume")?]));
    let labels = &fixture.get(suite, NAMESPACE, "deployment cairn-gland")?["spec"]["template"]["metadata"]["labels"];
    let pod = json!({ "metadata": { "labels": labels }, "spec": { "serviceAccountName": "cairn-gateway" } });
    let kubectl = |command: &str| capture(&mut fixture.cluster.kubectl(suite, &format!("--namespace {NAMESPACE} {command}")));
    kubectl(&format!("run old-gateway --image=any --overrides={pod}"))?;
    Fixture::until("a gateway without certificates makes both pods unready", || Ok(readiness()? == [false; 2]))?;
    kubectl("delete pod old-gateway")?;
    Fixture::until("both pods are ready without that gateway", || Ok(readiness()? == [true; 2]))?;
    kubectl(r#"patch secret cairn-geneva-certificates --type=merge --patch={"data":{"server.pem":null}}"#)?;

    for port in all_ports {
        ask(&format!("{AS_GATEWAY} https://localhost:{port}/"))?;
        ensure!(ask(&format!("https://localhost:{port}/")).is_err(), "port {port} needs no certificate");
        let foreign = ask(&format!("--cert gland/gateway.pem https://localhost:{port}/"));
        ensure!(foreign.is_err(), "port {port} admits the certificate of another zone");
    }

    drop(master);
    ensure!(volume.ended()?.is_none(), "the volume server exited with its master");
    ensure!(!is_ready("volume")?, "the volume server is ready without a master");
    let _master = start("master")?;
    Fixture::until("one pod is ready again", || Ok(is_ready("master")? || is_ready("volume")?))?;
    ensure!(has("/cluster/status", "\"IsLeader\":true"), "a pod is ready before the master leads");
    ensure!(has("/dir/assign", "\"fid\""), "a pod is ready before the zone accepts writes");

    let certificate = || -> anyhow::Result<String> {
        let pem = std::fs::read_to_string(suite.scratch.join("geneva/server.pem"))?;
        Ok(pem.split_once("-----END").context("the server's certificate")?.0.to_owned())
    };
    let old = certificate()?;
    Fixture::until("the operator has renewed", || Ok(mount(fixture, suite, "geneva").and_then(|_| certificate())? != old))?;
    let renewed = certificate()?;
    for port in all_ports {
        let request = format!("{AS_GATEWAY} -o /dev/null -w %{{certs}} https://localhost:{port}/");
        Fixture::until(&format!("port {port} has the new certificate"), || Ok(ask(&request)?.contains(&renewed)))?;
    }
    Fixture::until("both pods are ready again", || Ok(is_ready("master")? && is_ready("volume")?))?;
    ensure!(passes("master", "liveness")? && passes("volume", "liveness")?, "a renewal restarts a server");
    std::fs::copy(suite.scratch.join("gland/ca.crt"), suite.scratch.join("geneva/ca.crt"))?;
    ensure!(!passes("master", "liveness")? && !passes("volume", "liveness")?, "a server keeps its old CA");
    Ok(())
}
