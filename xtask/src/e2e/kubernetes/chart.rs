//! Installs the Helm chart, and runs a gateway and an operator with the configuration and permissions that it gives them.

use std::fs::File;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::super::{Suite, fresh_directory, is_ready};
use super::cluster::ISSUER;
use super::fixture::{AS_INSTALLED, Fixture, Key, Launch, READY, bucket, decode};
use super::manifests;
use super::s3::BODY;
use crate::ports;
use crate::process::{Running, Streams, capture};

/// The namespace of the main release.
pub const NAMESPACE: &str = "storage";
/// Its `s3.websiteDomain`.
pub const WEBSITE_DOMAIN: &str = "web.localhost";
/// How long the old key stays valid after a rotation.
const OVERLAP_SECONDS: u64 = 15;

/// Installs the chart, which provides the CRD and the operator's RBAC rules.
pub fn install(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let values = serde_json::json!({
        "image": { "repository": "registry.example/cairn" },
        "s3": { "endpoint": suite.service.endpoint(), "caSecret": "s3-ca", "websiteDomain": WEBSITE_DOMAIN },
        "workloadIdentity": { "issuer": ISSUER },
        "operator": { "clusterName": "test", "credentialsOverlapSeconds": OVERLAP_SECONDS },
    });
    std::fs::write(suite.scratch.join("values.yaml"), values.to_string())?;
    let chart = suite.context.workspace.root().join("charts").join("cairn");
    std::os::unix::fs::symlink(chart, suite.scratch.join("chart"))?;
    fixture.shell(suite, &format!("kubectl create namespace {NAMESPACE}"))?;
    helm_install(fixture, suite)?;
    fixture.shell(suite, "kubectl wait --for=condition=Established crd/buckets.apps.cozystack.io").map(drop)
}

fn helm_install(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    fixture.shell(suite, &format!("helm install cairn chart --namespace {NAMESPACE} --values values.yaml")).map(drop)
}

/// Runs the scenarios of the chart's permissions and of data loss.
pub fn access(fixture: &mut Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    suite.check("a gateway serves with the chart's configuration, and keeps no data in its emptyDir", |suite| {
        gateway_pod(fixture, suite)
    })?;
    suite.check("an operator limited to two namespaces reconciles only those", |suite| namespaced_operator(fixture, suite))?;
    suite.check("an upgrade from chart 0.7.0 and its rollback keep the Secrets", |suite| adopted_secrets(fixture, suite))?;
    suite.check("buckets survive an uninstall and a reinstall", |suite| {
        let before = fixture.default_key(suite, "my-data")?;
        before.put(suite, "my-data/note")?.ok()?;
        fixture.stop_operator()?;
        let [root, ..] = generated_values(fixture, suite, NAMESPACE)?;
        fixture.shell(suite, &format!("helm uninstall cairn --namespace {NAMESPACE} --wait --timeout 60s"))?;
        Fixture::until("the admin API's Secrets are gone", || {
            fixture.is_absent(suite, NAMESPACE, "secret cairn-admin-token cairn-admin-tls")
        })?;
        before.reads(suite, "my-data/note")?;
        helm_install(fixture, suite)?;
        ensure!(generated_values(fixture, suite, NAMESPACE)?[0] == root, "the root key was replaced");
        fixture.start_operator(suite)?;
        fixture.apply(suite, "default", &bucket("after", &Value::Null))?;
        fixture.shell(suite, &format!("{READY}/after"))?;
        let after = fixture.key(suite, "default", "my-data-credentials")?;
        ensure!(after.id == before.id, "the key was replaced");
        after.reads(suite, "my-data/note")
    })
}

/// Returns the data of the Secrets with the root key, the admin token and the admin certificate.
fn generated_values(fixture: &Fixture, suite: &Suite<'_, '_>, namespace: &str) -> anyhow::Result<[Value; 3]> {
    let found = fixture.get(suite, namespace, "secret cairn-root cairn-admin-token cairn-admin-tls")?;
    let values = [0, 1, 2].map(|at| found["items"][at]["data"].clone());
    ensure!(values.iter().all(Value::is_object), "a generated Secret is empty");
    Ok(values)
}

/// Chart 0.7.0 has the Secrets in its manifest, and Helm deletes what leaves a manifest.
fn adopted_secrets(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let archive = suite.context.workspace.root().join("crates/cairn-operator/fixtures/chart-0.7.0.tgz");
    let settings = "--set image.repository=registry.example/cairn,crd.install=false,operator.enabled=false";
    fixture
        .shell(suite, &format!("helm install cairn {} --namespace adopted --create-namespace {settings}", archive.display()))?;
    let before = generated_values(fixture, suite, "adopted")?;
    for command in ["upgrade cairn chart --reuse-values", "rollback cairn"] {
        fixture.shell(suite, &format!("helm {command} --namespace adopted"))?;
        ensure!(generated_values(fixture, suite, "adopted")? == before, "helm {command} replaced a Secret");
    }
    Ok(())
}

/// Writes a Secret's entries to files, like a Secret volume.
fn mount(fixture: &Fixture, suite: &Suite<'_, '_>, secret: &str, directory: &Path) -> anyhow::Result<()> {
    let found = fixture.get(suite, NAMESPACE, &format!("secret {secret}"))?;
    fresh_directory(directory)?;
    for (name, value) in found["data"].as_object().context("a Secret has data")? {
        let path = directory.join(name);
        std::fs::write(&path, decode(value.as_str().unwrap_or_default())?)?;
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o400))?;
    }
    Ok(())
}

/// Returns the variables of the gateway's pod, with paths below `pod` and this cluster's address, and fills its projected volume.
pub fn gateway_variables(fixture: &Fixture, suite: &Suite<'_, '_>, pod: &Path) -> anyhow::Result<Vec<(String, String)>> {
    let workload = fixture.get(suite, NAMESPACE, "statefulset cairn")?;
    let account = workload["spec"]["template"]["spec"]["serviceAccountName"].as_str().context("the pod's service account")?;
    let token = capture(&mut fixture.cluster.kubectl(suite, &format!("--namespace {NAMESPACE} create token {account}")))?;
    let (server, authority) = fixture.cluster.server();
    let volume = pod.join("etc/cairn/kubernetes");
    fresh_directory(&volume)?;
    std::fs::copy(authority, volume.join("ca.crt"))?;
    std::fs::write(volume.join("token"), token.trim())?;
    // The kubelet makes a token readable for the pod's fsGroup.
    std::fs::set_permissions(volume.join("token"), std::fs::Permissions::from_mode(0o640))?;
    let in_pod = |(name, value): (&str, &str)| {
        let value = match name {
            "CAIRN_OIDC_JWKS_URL" => {
                format!("{server}{}", value.strip_prefix(ISSUER).context("the keys are not the API server's")?)
            }
            _ if value.starts_with('/') => format!("{}{value}", pod.display()),
            _ => value.to_owned(),
        };
        Ok((name.to_owned(), value))
    };
    manifests::variables(&workload).map(in_pod).collect()
}

/// Runs `cairn serve` like the chart's pod, with directories for volumes and with loopback ports.
fn gateway_pod(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let pod = suite.directory("pod")?;
    let root = pod.display().to_string();
    mount(fixture, suite, "cairn-admin-token", &pod.join("etc/cairn/admin-token"))?;
    mount(fixture, suite, "cairn-admin-tls", &pod.join("etc/cairn/admin-tls"))?;
    let found = fixture.get(suite, NAMESPACE, "configmap cairn")?;
    let mut text = found["data"]["cairn.toml"].as_str().context("the configuration")?.to_owned();
    for mounted in ["/etc/cairn", "/var/lib/cairn", "/zones"] {
        ensure!(text.contains(&format!("\"{mounted}/")), "no path is under {mounted}: {text}");
        text = text.replace(&format!("\"{mounted}/"), &format!("\"{root}{mounted}/"));
    }
    let ports = [9000, 9001, 9443, 9100].map(|port| (port, ports::port()));
    for (port, ours) in ports {
        ensure!(text.contains(&format!("\"0.0.0.0:{port}\"")), "nothing listens on {port}: {text}");
        text = text.replace(&format!("\"0.0.0.0:{port}\""), &format!("\"127.0.0.1:{ours}\""));
    }
    std::fs::write(pod.join("etc/cairn/cairn.toml"), text)?;
    for volume in ["var/lib/cairn", "zones/geneva", "zones/gland", "zones/lucerne"] {
        std::fs::create_dir_all(pod.join(volume))?;
    }
    let [(_, s3), (_, health), (_, admin), _] = ports;
    let variables = gateway_variables(fixture, suite, &pod)?;
    let start = |suite: &Suite<'_, '_>| -> anyhow::Result<Running> {
        let log = File::options().create(true).append(true).open(pod.join("log"))?;
        let mut command = suite.command(&suite.context.cairn());
        command.args(["serve", "--config"]).arg(pod.join("etc/cairn/cairn.toml")).envs(variables.clone());
        let running = Running::start(&mut command, Streams::to_log(&log)?)?;
        Fixture::until("the gateway is ready", || Ok(is_ready(health))).with_context(|| {
            let output = std::fs::read_to_string(pod.join("log")).unwrap_or_default();
            format!("gateway log: {output}")
        })?;
        Ok(running)
    };
    // The same command works through `kubectl port-forward`.
    let administer = format!(
        "cairn admin --admin-endpoint https://localhost:{admin} --token-file pod/etc/cairn/admin-token/tokens --ca-cert pod/etc/cairn/admin-tls/ca.crt"
    );
    let running = start(suite)?;
    fixture.shell(suite, &format!("{administer} zone status"))?;
    // `kubectl exec` gives a command only the container's variables.
    suite.output(fixture.command(suite, "cairn admin zone status").envs(variables.clone()))?;
    let key = fixture.shell(suite, &format!("{administer} --output json key create --whole-tenant"))?;
    let key: Value = serde_json::from_str(&key)?;
    let field = |name: &str| key[name].as_str().unwrap_or_default().to_owned();
    let info = serde_json::json!({ "endpoint": format!("http://127.0.0.1:{s3}") });
    let key = Key { id: field("accessKeyId"), secret: field("secretAccessKey"), info };
    key.request(suite, "PUT", "kept", &[])?.ok()?;
    key.put(suite, "kept/note")?.ok()?;
    drop(running);
    // The emptyDir volume is lost with the pod.
    std::fs::remove_dir_all(pod.join("var/lib/cairn"))?;
    std::fs::create_dir(pod.join("var/lib/cairn"))?;
    let running = start(suite)?;
    key.reads(suite, "kept/note")?;
    let inline = fixture.command(suite, &format!("grep -rq '{BODY}' pod/zones")).status()?;
    ensure!(inline.code() == Some(1), "the new store holds the object in plaintext");
    drop(running);
    // An upgrade keeps the generated Secrets, and cannot change the mode.
    let before = generated_values(fixture, suite, NAMESPACE)?;
    fixture.shell(suite, &format!("helm upgrade cairn chart --namespace {NAMESPACE} --values values.yaml"))?;
    ensure!(generated_values(fixture, suite, NAMESPACE)? == before, "the upgrade replaced a generated Secret");
    let clusters = format!("helm upgrade cairn chart --namespace {NAMESPACE} --values chart/ci/clusters-values.yaml");
    suite.fails_with(&mut fixture.command(suite, &clusters), "a store in the other mode")
}

/// Runs the operator of a second release that can access Secrets in only two namespaces.
fn namespaced_operator(fixture: &mut Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    fixture.shell(
        suite,
        "kubectl create namespace narrow; kubectl create namespace one; kubectl create namespace two; kubectl create namespace three
         helm install narrow chart --namespace narrow --values values.yaml --set 'operator.watchNamespaces={one,two}' --set crd.install=false",
    )?;
    let group = "buckets.apps.cozystack.io";
    let account = "system:serviceaccount:narrow:narrow-cairn-operator";
    let may = |namespace: &str| format!("kubectl auth can-i list secrets --as={account} --namespace {namespace}");
    fixture.shell(suite, &format!("{} && ! {} && ! {}", may("one"), may("three"), may("default")))?;
    // The main operator watches all namespaces.
    fixture.stop_operator()?;
    let launch = Launch { namespace: "narrow", deployment: "narrow-cairn-operator", ..AS_INSTALLED };
    let mut running = fixture.launch(suite, &launch)?;
    for namespace in ["one", "two", "three"] {
        fixture.apply(suite, namespace, &bucket("my-data", &Value::Null))?;
    }
    for namespace in ["one", "two"] {
        fixture.shell(suite, &format!("{READY}/my-data --namespace {namespace}"))?;
    }
    // The namespace loses its Role before its Bucket is finalized.
    let key = fixture.key(suite, "two", "my-data-credentials")?;
    fixture.shell(suite, "kubectl delete namespace two --timeout=60s")?;
    key.expect_revoked(suite)?;
    let unseen = fixture.get(suite, "three", &format!("{group} my-data"))?;
    ensure!(unseen["status"].is_null() && unseen["metadata"]["finalizers"].is_null(), "{unseen}");
    running.stop()?;
    fixture.start_operator(suite)?;
    fixture.shell(suite, &format!("{READY}/my-data --namespace three")).map(drop)
}
