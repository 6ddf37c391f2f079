//! A Kubernetes cluster without nodes: a real API server and etcd, and a few controllers. A script runs the chart's hook.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;
use rcgen::KeyPair;
use rustix::process::Signal;

use super::super::certificate;
use super::super::{Suite, fresh_directory};
use crate::process::{self, Running, Streams};
use crate::provision::{ETCD, KUBERNETES};
use crate::{ports, wait};

/// The startup limit of the API server, in seconds.
const READY_SECONDS_MAX: u64 = 90;
/// The administrator's token. The cluster listens only on loopback and lives for one test run.
const TOKEN: &str = "a-token-for-one-test";

/// The issuer of service account tokens. It is only a name, and nothing connects to it.
pub const ISSUER: &str = "https://kubernetes.default.svc";

/// Makes Go programs collect garbage less often, which trades memory for CPU time.
pub const GO_GC: (&str, &str) = ("GOGC", "400");

/// A running cluster. Dropping it stops its processes.
pub struct Cluster {
    directory: PathBuf,
    endpoint: String,
    authority: PathBuf,
    /// The processes by name, in shutdown order.
    running: Vec<(&'static str, Running)>,
    etcd: String,
}

impl Cluster {
    /// Starts a cluster and writes its kubeconfig to `home/.kube/config`.
    ///
    /// # Errors
    /// Fails if a component does not start or is not ready in time.
    pub fn start(suite: &mut Suite<'_, '_>) -> anyhow::Result<Self> {
        let directory = suite.scratch.join("kubernetes");
        fresh_directory(&directory)?;
        let kubectl = KUBERNETES.program(&suite.context.workspace.tools());
        for name in ["kube-apiserver", "kube-controller-manager", "kubectl"] {
            std::os::unix::fs::symlink(kubectl.with_file_name(name), directory.join(name)).context("cannot link the program")?;
        }
        let made = certificate::make(&directory, &["127.0.0.1", "localhost"])?;
        std::fs::write(directory.join("tokens.csv"), format!("{TOKEN},admin,admin,system:masters\n"))?;
        let accounts = KeyPair::generate()?;
        std::fs::write(directory.join("accounts.pem"), accounts.serialize_pem())?;
        std::fs::write(directory.join("accounts.public.pem"), accounts.public_key_pem())?;
        let port = ports::port();
        let client = ports::port();
        let peer = ports::port();
        let mut cluster = Self {
            directory,
            endpoint: format!("https://127.0.0.1:{port}"),
            authority: made.authority,
            running: Vec::new(),
            etcd: format!("http://127.0.0.1:{client}"),
        };
        let peer = format!("http://127.0.0.1:{peer}");
        let mut etcd = Command::new(ETCD.program(&suite.context.workspace.tools()));
        etcd.args(["--name", "test", "--unsafe-no-fsync", "--data-dir"])
            .arg(cluster.directory.join("etcd"))
            .args(["--listen-client-urls", &cluster.etcd, "--advertise-client-urls", &cluster.etcd])
            .args([
                "--listen-peer-urls",
                &peer,
                "--initial-advertise-peer-urls",
                &peer,
                "--initial-cluster",
                &format!("test={peer}"),
            ]);
        cluster.run(suite, "etcd", &mut etcd)?;
        let configuration = suite.scratch.join("home").join(".kube").join("config");
        cluster.configure(&configuration, TOKEN, "default")?;
        cluster.start_api_server(suite)?;
        let mut controllers = Command::new(cluster.directory.join("kube-controller-manager"));
        controllers
            .arg(format!("--kubeconfig={}", configuration.display()))
            .args(["--controllers=namespace-controller,garbage-collector-controller,resourcequota-controller,job-controller"])
            .args(["--leader-elect=false", "--secure-port=0"]);
        cluster.run(suite, "kube-controller-manager", &mut controllers)?;
        let cairn = suite.context.cairn();
        let programs = [cluster.directory.as_path(), cairn.parent().context("the binary's directory")?];
        let mut hooks = Command::new("/usr/bin/env");
        hooks
            .arg(format!("PATH={}:/usr/bin:/bin", std::env::join_paths(programs)?.display()))
            .arg(format!("HOME={}", suite.scratch.join("home").display()))
            .arg(suite.context.workspace.root().join("tests/cluster/chart_install/run-hooks.sh"));
        cluster.run(suite, "hooks", &mut hooks)?;
        Ok(cluster)
    }

    /// Starts the API server and waits until it is ready.
    fn start_api_server(&mut self, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
        let file = |name: &str| self.directory.join(name).display().to_string();
        let port = self.endpoint.rsplit(':').next().unwrap_or_default();
        let mut command = Command::new(self.directory.join("kube-apiserver"));
        command
            .args([&format!("--etcd-servers={}", self.etcd), &format!("--secure-port={port}"), "--bind-address=127.0.0.1"])
            .args([
                format!("--tls-cert-file={}", file("service.pem")),
                format!("--tls-private-key-file={}", file("service.key.pem")),
            ])
            .args([format!("--token-auth-file={}", file("tokens.csv")), "--authorization-mode=RBAC".to_owned()])
            .args([
                format!("--service-account-key-file={}", file("accounts.public.pem")),
                format!("--service-account-signing-key-file={}", file("accounts.pem")),
                format!("--service-account-issuer={ISSUER}"),
            ])
            .args(["--service-cluster-ip-range=10.0.0.0/24", "--endpoint-reconciler-type=none"])
            .args(["--disable-admission-plugins=ServiceAccount"]);
        self.run(suite, "kube-apiserver", &mut command)?;
        let mut ready = self.kubectl(suite, "get --raw /readyz");
        wait::until("the API server is ready", READY_SECONDS_MAX, || {
            if let Some((_, first)) = self.running.first_mut() {
                first.ensure_running()?;
            }
            process::capture(&mut ready).map(drop)
        })
        .with_context(|| format!("see {}", self.directory.display()))?;
        Ok(())
    }

    /// Kills the API server and starts it again on the same etcd.
    ///
    /// # Errors
    /// Fails if it is not ready again in time.
    pub fn restart_api_server(&mut self, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
        let at = self.running.iter().position(|(name, _)| *name == "kube-apiserver").context("the API server is not running")?;
        // A graceful stop would wait for the open watches.
        self.running.remove(at).1.kill();
        self.start_api_server(suite)?;
        let started = self.running.remove(0);
        self.running.insert(at, started);
        Ok(())
    }

    /// Pauses the controller manager while `meanwhile` runs.
    pub fn without_controllers<T>(&self, meanwhile: impl FnOnce() -> T) -> T {
        let controllers = self.running.iter().find(|(name, _)| *name == "kube-controller-manager");
        let signal = |signal| controllers.iter().for_each(|(_, running)| process::signal(running.id(), signal));
        signal(Signal::STOP);
        let outcome = meanwhile();
        signal(Signal::CONT);
        outcome
    }

    fn run(&mut self, suite: &Suite<'_, '_>, name: &'static str, command: &mut Command) -> anyhow::Result<()> {
        let path = suite.context.workspace.logs().join(format!("{}.{name}.log", suite.context.name));
        let log = File::options().create(true).append(true).open(path)?;
        command.env_clear().env("PATH", "/usr/bin:/bin").env("HOME", &self.directory).envs([GO_GC]);
        self.running.insert(0, (name, Running::start(command, Streams::to_log(&log)?)?));
        Ok(())
    }

    /// Writes a kubeconfig with this token and default namespace.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn configure(&self, path: &Path, token: &str, namespace: &str) -> anyhow::Result<()> {
        let configuration = serde_json::json!({
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{ "name": "test", "cluster": { "server": self.endpoint, "certificate-authority": self.authority } }],
            "users": [{ "name": "user", "user": { "token": token } }],
            "contexts": [{ "name": "test", "context": { "cluster": "test", "user": "user", "namespace": namespace } }],
            "current-context": "test",
        });
        std::fs::create_dir_all(path.parent().unwrap_or(Path::new("/")))?;
        std::fs::write(path, configuration.to_string()).context("cannot write the kubeconfig")
    }

    /// Returns the API server's URL and its CA certificate.
    pub fn server(&self) -> (&str, &Path) {
        (&self.endpoint, &self.authority)
    }

    /// Returns the directory that contains `kubectl`.
    pub fn programs(&self) -> &Path {
        &self.directory
    }

    /// Builds a `kubectl` command from space-separated arguments.
    pub fn kubectl(&self, suite: &Suite<'_, '_>, text: &str) -> Command {
        let mut command = suite.command(&self.directory.join("kubectl"));
        command.args(text.split(' ')).envs([GO_GC]);
        command
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for (_, running) in &mut self.running {
            // Its data is not needed any more.
            running.kill();
        }
    }
}
