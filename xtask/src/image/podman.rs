//! Podman with storage of its own, in a network namespace that stands for the user's machine. Published ports are on that
//! namespace's loopback, and it has no route to any other network.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;
use serde_json::Value;
use tempfile::TempDir;

use crate::lab::namespaces;
use crate::process::capture;
use crate::provision::PODMAN;
use crate::{http, wait};

/// One container runs at a time, under this name.
const CONTAINER: &str = "cairn";
const HEALTHY_WITHIN: Duration = Duration::from_secs(120);

/// The container and the namespace are removed on drop.
pub struct Podman {
    program: PathBuf,
    namespace: String,
    /// Its path is short, because it holds sockets.
    directory: TempDir,
}

impl Podman {
    pub fn new(tools: &Path) -> anyhow::Result<Self> {
        let directory = TempDir::with_prefix_in("cairn-", "/tmp")?;
        // By default Podman raises the limits of a container, which a machine that is itself a container does not permit.
        std::fs::write(directory.path().join("containers.conf"), "[containers]\ndefault_ulimits = []\n")?;
        let podman = Self { program: PODMAN.program(tools), namespace: format!("cairn-image-{}", std::process::id()), directory };
        capture(Command::new("ip").args(["netns", "add", &podman.namespace]))?;
        capture(Command::new("ip").args(["-n", &podman.namespace, "link", "set", "lo", "up"]))?;
        Ok(podman)
    }

    /// Creates a directory on the host.
    pub fn directory(&self, name: &str) -> anyhow::Result<PathBuf> {
        let path = self.directory.path().join(name);
        std::fs::create_dir_all(&path)?;
        Ok(path)
    }

    /// A program on the host, with a clean environment.
    pub fn on_host(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", namespaces::path(&self.namespace).display())).arg(program);
        command.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").env("HOME", self.directory.path());
        command
    }

    /// Sends a request to a port of the host's loopback, and returns the response with its headers.
    pub fn request(&self, port: u16, request: &str, headers: &str, body: &str) -> anyhow::Result<String> {
        namespaces::within(&self.namespace, || http::send(port, request, headers, body))?
            .with_context(|| format!("no response to {request} on port {port}"))
    }

    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = self.on_host(&self.program);
        command.env("CONTAINERS_CONF", self.directory.path().join("containers.conf"));
        command.args(["--storage-driver=vfs", "--cgroup-manager=cgroupfs", "--events-backend=none", "--runtime=runc"]);
        for name in ["root", "runroot", "tmpdir", "network-config-dir"] {
            command.arg(format!("--{name}")).arg(self.directory.path().join(name));
        }
        command.args(arguments);
        command
    }

    /// Loads an archive in place of every container and image, and returns the image's description.
    pub fn load(&self, archive: &Path) -> anyhow::Result<Value> {
        capture(&mut self.command(&["rmi", "--all", "--force"]))?;
        capture(self.command(&["load", "--input"]).arg(archive))?;
        Ok(serde_json::from_str::<Value>(&capture(&mut self.command(&["image", "inspect", super::NAME]))?)?[0].take())
    }

    /// The `podman run` that replaces the container. The caller adds options, the image and its arguments.
    pub fn run(&self) -> Command {
        self.command(&["run", "--pull=never", "--replace", "--name", CONTAINER, "--read-only-tmpfs=false"])
    }

    /// Replaces the container, and waits until its health check passes. Without systemd, Podman does not schedule the check.
    pub fn start(&self, arguments: &[impl AsRef<OsStr>]) -> anyhow::Result<()> {
        capture(self.run().arg("--detach").args(arguments))?;
        wait::until("the container is healthy", HEALTHY_WITHIN.as_secs(), || {
            let health = capture(&mut self.command(&["healthcheck", "run", CONTAINER])).map(drop);
            if health.is_err() && self.state()?["Running"] != true {
                return Err(wait::fatal(anyhow::anyhow!("it has stopped")));
            }
            health
        })
        .with_context(|| {
            format!("the container is not healthy: {}\n{}", self.state().unwrap_or_default(), self.logs().unwrap_or_default())
        })?;
        Ok(())
    }

    /// Stops the container, and returns its exit status.
    pub fn stop(&self) -> anyhow::Result<Option<i64>> {
        capture(&mut self.command(&["stop", CONTAINER]))?;
        Ok(self.state()?["ExitCode"].as_i64())
    }

    /// Runs a command line in the container.
    pub fn exec(&self, line: &str) -> anyhow::Result<String> {
        capture(self.command(&["exec", CONTAINER]).args(line.split(' ')))
    }

    /// Reads a file of the container.
    pub fn read(&self, path: &str) -> anyhow::Result<String> {
        let copy = self.directory.path().join("copy");
        capture(self.command(&["cp", &format!("{CONTAINER}:{path}")]).arg(&copy))?;
        Ok(std::fs::read_to_string(copy)?)
    }

    pub fn logs(&self) -> anyhow::Result<String> {
        let output = self.command(&["logs", CONTAINER]).output()?;
        Ok(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
    }

    fn state(&self) -> anyhow::Result<Value> {
        Ok(serde_json::from_str::<Value>(&capture(&mut self.command(&["container", "inspect", CONTAINER]))?)?[0]["State"].take())
    }
}

impl Drop for Podman {
    fn drop(&mut self) {
        let _ = self.command(&["rm", "--all", "--force", "--time=0"]).output();
        let _ = Command::new("ip").args(["netns", "delete", &self.namespace]).output();
    }
}
