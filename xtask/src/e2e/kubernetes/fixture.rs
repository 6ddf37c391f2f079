//! The test fixture: a cluster with the chart installed, a running operator, and a user's command-line tools.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, anyhow, bail};
use serde_json::Value;

use super::super::Suite;
use super::chart;
use super::cluster::{Cluster, GO_GC};
use crate::pages::{self, Block};
use crate::process::{Running, Streams, capture};
use crate::provision::{AWS_CLI_1, HELM, MC, RCLONE, RESTIC, S3CMD, VELERO};
use crate::{http, ports, wait};

/// The limit for a polled condition, in seconds.
const TIMEOUT_SECONDS: u64 = 60;

/// A cluster with a running operator.
pub struct Fixture {
    /// The Kubernetes control plane.
    pub cluster: Cluster,
    /// The main release's operator, while it runs.
    pub operator: Option<Running>,
    /// The port of its metrics endpoint.
    pub metrics_port: u16,
}

/// How to start an operator: with the arguments of a release's Deployment, and these differences.
#[derive(Clone, Copy)]
pub struct Launch<'a> {
    /// The release's namespace.
    pub namespace: &'a str,
    /// The Deployment of the release's operator or of its COSI driver.
    pub deployment: &'a str,
    /// Arguments to override or add.
    pub overrides: &'a [(&'a str, &'a str)],
    /// Whether it runs as cluster administrator instead of the chart's service account.
    pub as_admin: bool,
    /// After how many writes it aborts.
    pub writes_max: Option<u64>,
}

/// The main release's operator, unchanged.
pub const AS_INSTALLED: Launch<'_> =
    Launch { namespace: chart::NAMESPACE, deployment: "cairn-operator", overrides: &[], as_admin: false, writes_max: None };

impl Fixture {
    /// Starts the cluster, installs the chart and starts the operator.
    pub fn start(suite: &mut Suite<'_, '_>) -> anyhow::Result<Self> {
        let mut fixture = Self { cluster: Cluster::start(suite)?, operator: None, metrics_port: ports::port() };
        File::create(Self::operator_log(suite))?;
        chart::install(&fixture, suite)?;
        fixture.start_operator(suite)?;
        Ok(fixture)
    }

    /// Starts the main release's operator.
    pub fn start_operator(&mut self, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
        self.operator = Some(self.launch(suite, &AS_INSTALLED)?);
        Ok(())
    }

    /// Stops the operator gracefully, so that the next one does not wait for the Lease to expire.
    pub fn stop_operator(&mut self) -> anyhow::Result<()> {
        if let Some(mut operator) = self.operator.take() {
            operator.stop()?;
        }
        Ok(())
    }

    /// Starts an additional operator.
    pub fn launch(&self, suite: &mut Suite<'_, '_>, launch: &Launch<'_>) -> anyhow::Result<Running> {
        let mut command = self.operator_command(suite, launch)?;
        let log = File::options().create(true).append(true).open(Self::operator_log(suite))?;
        Running::start(&mut command, Streams::to_log(&log)?)
    }

    /// The file that all operators of this run log to.
    pub fn operator_log(suite: &Suite<'_, '_>) -> PathBuf {
        suite.context.workspace.logs().join(format!("{}.operator.log", suite.context.name))
    }

    /// Builds the command of the chart's operator pod, with this test's addresses and files and the pod's service account.
    pub fn operator_command(&self, suite: &mut Suite<'_, '_>, launch: &Launch<'_>) -> anyhow::Result<Command> {
        let (port, tokens) = suite.service.administration().context("the service has no administration API")?;
        let authority = suite.service.certificate_authority().context("the service has no CA certificate")?.display().to_string();
        let ours = [
            ("--admin-endpoint", format!("https://127.0.0.1:{port}")),
            ("--token-file", tokens.display().to_string()),
            ("--ca-cert", authority.clone()),
            ("--s3-ca-cert", authority),
        ];
        let Launch { namespace, deployment: name, .. } = *launch;
        let deployment = self.get(suite, namespace, &format!("deployment {name}"))?;
        let rendered = deployment["spec"]["template"]["spec"]["containers"][0]["args"].as_array().context("its arguments")?;
        let mut arguments = BTreeMap::new();
        for argument in rendered.iter().filter_map(Value::as_str) {
            if let Some((name, value)) = argument.split_once('=') {
                arguments.insert(name, value.to_owned());
            }
        }
        // Only replace arguments, so that one that the chart omits is missing here too.
        for (name, value) in ours {
            arguments.entry(name).and_modify(|given| *given = value);
        }
        let is_installed = launch.overrides.is_empty() && launch.writes_max.is_none() && namespace == chart::NAMESPACE;
        let port = if is_installed { self.metrics_port } else { ports::port() };
        arguments.entry("--listen").and_modify(|given| *given = format!("127.0.0.1:{port}"));
        arguments.extend(launch.overrides.iter().map(|(name, value)| (*name, (*value).to_owned())));
        // Only a debug build has the failpoint.
        let tried = suite.context.workspace.target().join("debug").join("cairn");
        let mut command = suite.command(&if launch.writes_max.is_some() { tried } else { suite.context.cairn() });
        let subcommand = rendered.first().and_then(Value::as_str).context("its subcommand")?;
        command.arg(subcommand).args(arguments.iter().map(|(name, value)| format!("{name}={value}")));
        command.envs(super::manifests::variables(&deployment));
        // The COSI scenarios add a driver without restarting the operator.
        command.env("CAIRN_RESERVE_COSI_NAMES", "true");
        if !launch.as_admin {
            let text = format!("--namespace {namespace} create token {name} --duration=3h");
            let token = capture(&mut self.cluster.kubectl(suite, &text))?;
            let configuration = suite.scratch.join("home").join(format!("{namespace}.{name}"));
            self.cluster.configure(&configuration, token.trim(), namespace)?;
            command.env("KUBECONFIG", configuration);
        }
        if let Some(changes) = launch.writes_max {
            command.env("CAIRN_TEST_CHANGES_MAX", changes.to_string());
        }
        Ok(command)
    }

    /// Runs a shell script with `cairn`, `kubectl`, `helm` and the S3 clients on its path, and returns its output.
    pub fn shell(&self, suite: &mut Suite<'_, '_>, lines: &str) -> anyhow::Result<String> {
        let mut command = self.command(suite, lines);
        suite.output(&mut command)
    }

    /// Builds the command that [`Self::shell`] runs.
    pub fn command(&self, suite: &Suite<'_, '_>, lines: &str) -> Command {
        let tools = suite.context.workspace.tools();
        let mut files = [AWS_CLI_1, S3CMD, HELM, MC, RCLONE, RESTIC, VELERO].map(|tool| tool.program(&tools)).to_vec();
        files.push(suite.context.cairn());
        let programs = std::iter::once(Some(self.cluster.programs())).chain(files.iter().map(|file| file.parent()));
        let mut path: Vec<String> = programs.flatten().map(|path| path.display().to_string()).collect();
        path.push("/usr/bin:/bin".to_owned());
        let mut command = suite.command("/bin/sh".as_ref());
        command.args(["-euc", lines]).env("PATH", path.join(":")).envs([GO_GC]);
        command
    }

    /// Runs `kubectl apply` on a resource.
    pub fn apply(&self, suite: &mut Suite<'_, '_>, namespace: &str, resource: &Value) -> anyhow::Result<()> {
        let path = suite.scratch.join("resource.json");
        std::fs::write(&path, resource.to_string())?;
        self.shell(suite, &format!("kubectl --namespace {namespace} apply -f resource.json")).map(drop)
    }

    /// Runs `kubectl get -o json`.
    pub fn get(&self, suite: &Suite<'_, '_>, namespace: &str, what: &str) -> anyhow::Result<Value> {
        let mut command = self.cluster.kubectl(suite, &format!("--namespace {namespace} get {what} -o json"));
        Ok(serde_json::from_str(&capture(&mut command)?)?)
    }

    /// Whether the API server has no such resource. Any other failure is an error.
    pub fn is_absent(&self, suite: &Suite<'_, '_>, namespace: &str, what: &str) -> anyhow::Result<bool> {
        let text = format!("--namespace {namespace} get {what} --ignore-not-found --output name");
        Ok(capture(&mut self.cluster.kubectl(suite, &text))?.is_empty())
    }

    /// Returns the key of a Bucket in the namespace `default`. Creates the Bucket unless an earlier scenario has.
    pub fn default_key(&self, suite: &mut Suite<'_, '_>, name: &str) -> anyhow::Result<Key> {
        let secret = format!("{name}-credentials");
        self.key(suite, "default", &secret).or_else(|_| {
            self.apply(suite, "default", &bucket(name, &Value::Null))?;
            self.shell(suite, &format!("{READY}/{name}"))?;
            self.key(suite, "default", &secret)
        })
    }

    /// [`wait::until`] with the time limit of these scenarios, for a condition that is true or false.
    pub fn until(what: &str, mut holds: impl FnMut() -> anyhow::Result<bool>) -> anyhow::Result<()> {
        wait::until(what, TIMEOUT_SECONDS, || if holds()? { Ok(()) } else { bail!("it is not so") }).map(drop)
    }

    /// Reads the access key from a Secret.
    pub fn key(&self, suite: &Suite<'_, '_>, namespace: &str, secret: &str) -> anyhow::Result<Key> {
        let secret = self.get(suite, namespace, &format!("secret {secret}"))?;
        let text = |name: &str| {
            let value = secret["data"][name].as_str().with_context(|| format!("the Secret has no {name}"))?;
            decode(value)
        };
        Ok(Key { id: text("accessKeyID")?, secret: text("accessSecretKey")?, info: serde_json::from_str(&text("bucketInfo")?)? })
    }

    /// Builds an `aws` command with this key and the endpoint from its Secret.
    pub fn aws(&self, suite: &Suite<'_, '_>, key: &Key, text: &str) -> Command {
        let endpoint = key.info["endpoint"].as_str().unwrap_or_default();
        let mut command = self.command(suite, &format!("aws --endpoint-url {endpoint} {text}"));
        command
            .env("AWS_ACCESS_KEY_ID", &key.id)
            .env("AWS_SECRET_ACCESS_KEY", &key.secret)
            .env("AWS_DEFAULT_REGION", "us-east-1");
        if let Some(authority) = suite.service.certificate_authority() {
            command.env("AWS_CA_BUNDLE", authority);
        }
        command
    }

    /// Returns the sum of all samples of an operator metric, or `None` if it has none.
    pub fn metric(&self, name: &str) -> anyhow::Result<Option<u64>> {
        let text = http::ask(self.metrics_port, "/metrics").context("cannot read the operator's metrics")?;
        let of_name = text.lines().filter(|line| line.strip_prefix(name).is_some_and(|rest| rest.starts_with([' ', '{'])));
        let values: Vec<u64> = of_name.filter_map(|line| line.rsplit(' ').next()?.parse().ok()).collect();
        Ok((!values.is_empty()).then(|| values.iter().sum()))
    }

    /// Returns the sorted access key IDs in these Secrets.
    pub fn held_keys(&self, suite: &Suite<'_, '_>, namespace: &str, secrets: &[impl AsRef<str>]) -> anyhow::Result<Vec<String>> {
        let ids = secrets.iter().map(|secret| Ok(self.key(suite, namespace, secret.as_ref())?.id));
        let mut ids: Vec<String> = ids.collect::<anyhow::Result<_>>()?;
        ids.sort();
        Ok(ids)
    }

    /// Returns the sorted IDs of the tenant's keys that have no expiry.
    pub fn permanent_keys(&self, suite: &mut Suite<'_, '_>, tenant: &str) -> anyhow::Result<Vec<String>> {
        let text = self.shell(suite, "cairn admin --data data --output json key list")?;
        let found: Value = serde_json::from_str(&text)?;
        let all = found["items"].as_array().into_iter().flatten();
        let lasting = all.filter(|key| key["tenant"] == tenant && key["expires"].is_null());
        let mut ids: Vec<String> = lasting.filter_map(|key| Some(key["accessKeyId"].as_str()?.to_owned())).collect();
        ids.sort();
        Ok(ids)
    }
}

/// Returns the message of a condition.
pub fn message(resource: &Value, kind: &str) -> String {
    let all = resource["status"]["conditions"].as_array().into_iter().flatten();
    let found = all.into_iter().find(|condition| condition["type"] == kind);
    found.and_then(|found| found["message"].as_str()).unwrap_or_default().to_owned()
}

/// Returns the fenced blocks of a page under `docs`.
pub fn page(suite: &Suite<'_, '_>, name: &str) -> anyhow::Result<Vec<Block>> {
    let text = std::fs::read_to_string(suite.context.workspace.root().join("docs").join(name))?;
    pages::blocks(&text).map_err(|(line, what)| anyhow!("docs/{name}:{line}: {what}"))
}

/// The contents of a credentials Secret.
pub struct Key {
    /// The access key ID.
    pub id: String,
    /// The secret access key.
    pub secret: String,
    /// The parsed `bucketInfo`.
    pub info: Value,
}

/// Decodes a base64 value of a Secret.
pub fn decode(text: &str) -> anyhow::Result<String> {
    use base64::Engine as _;
    Ok(String::from_utf8(base64::engine::general_purpose::STANDARD.decode(text)?)?)
}

/// Builds a Bucket resource.
pub fn bucket(name: &str, spec: &Value) -> Value {
    let mut resource =
        serde_json::json!({ "apiVersion": "apps.cozystack.io/v1alpha1", "kind": "Bucket", "metadata": { "name": name } });
    // A null spec is omitted, which tests the CRD's default.
    if !spec.is_null() {
        resource["spec"] = spec.clone();
    }
    resource
}

/// Wraps resources in a `List`.
pub fn buckets(all: impl Iterator<Item = Value>) -> Value {
    serde_json::json!({ "apiVersion": "v1", "kind": "List", "items": all.collect::<Vec<_>>() })
}

/// A condition in the status of a resource.
pub struct Condition {
    pub status: String,
    pub reason: String,
}

impl Condition {
    pub fn is(&self, status: &str, reason: &str) -> bool {
        self.status == status && self.reason == reason
    }
}

/// Returns a condition. Its fields are empty if the resource lacks it.
pub fn condition(resource: &Value, kind: &str) -> Condition {
    let all = resource["status"]["conditions"].as_array().into_iter().flatten();
    let found = all.into_iter().find(|condition| condition["type"] == kind);
    let text = |name: &str| found.and_then(|found| found[name].as_str()).unwrap_or_default().to_owned();
    Condition { status: text("status"), reason: text("reason") }
}

/// The command that waits for a Bucket. The caller appends its name.
pub const READY: &str = "kubectl wait --timeout=60s --for=condition=Ready buckets.apps.cozystack.io";
