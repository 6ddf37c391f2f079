//! The server under test: the real binary on an empty directory, with a fixed root key, over HTTP or HTTPS.

use std::fmt;
use std::fs::File;
use std::hash::{BuildHasher as _, RandomState};
use std::io::Write as _;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, bail, ensure};

use super::certificate;
use crate::process::{Running, Streams};
use crate::results::{Outcome, Test};
use crate::steps::Context;
use crate::{http, ports, wait};

/// The domain for virtual-hosted-style requests.
pub const DOMAIN: &str = "s3.localhost";
/// The timeout for the server to become ready.
const READY_SECONDS_MAX: u64 = 60;

/// The root key of test servers, which listen only on loopback. The secret contains characters that need careful encoding.
pub struct Keys;

impl Keys {
    pub const ACCESS_KEY_ID: &str = "AKIDCAIRNE2E00000001";
    pub const SECRET_ACCESS_KEY: &str = "e2e/secret+of=a/throwaway-service0000000";
}

/// How clients connect to the server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scheme {
    Http,
    /// With a CA that is created for the test.
    Https,
}

impl fmt::Display for Scheme {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            Self::Http => "http",
            Self::Https => "https",
        })
    }
}

/// A running S3 server.
pub struct Service {
    scheme: Scheme,
    endpoint: String,
    certificate_authority: Option<PathBuf>,
    /// The admin API's port and token file. Set only for HTTPS.
    administration: Option<(u16, PathBuf)>,
    /// `None` for an external service.
    started: Option<Started>,
}

/// A server that this tool started.
struct Started {
    running: Running,
    /// Kept for restarts.
    command: Command,
    admin_port: u16,
    log_path: PathBuf,
}

/// Whether `CAIRN_TEST_ENDPOINT` names an external service.
pub fn service_is_there() -> bool {
    std::env::var_os("CAIRN_TEST_ENDPOINT").is_some()
}

/// The scheme of the external service, if there is one.
pub fn external_scheme() -> Option<Scheme> {
    let endpoint = std::env::var("CAIRN_TEST_ENDPOINT").ok()?;
    Some(if endpoint.starts_with("https:") { Scheme::Https } else { Scheme::Http })
}

/// Both schemes, or only the scheme of the external service.
pub fn schemes_to_test() -> Vec<Scheme> {
    external_scheme().map_or_else(|| vec![Scheme::Http, Scheme::Https], |scheme| vec![scheme])
}

impl Service {
    /// Starts the server below `scratch` and waits until it is ready. An error includes the end of its log.
    pub fn start(context: &mut Context<'_>, scheme: Scheme, scratch: &Path, options: &[&str]) -> anyhow::Result<Self> {
        if let Ok(endpoint) = std::env::var("CAIRN_TEST_ENDPOINT") {
            let certificate_authority = std::env::var_os("CAIRN_TEST_CA").map(PathBuf::from);
            return Ok(Self { scheme, endpoint, certificate_authority, administration: None, started: None });
        }
        let port = ports::port();
        let admin_port = ports::port();
        let mut command = crate::process::without_cairn_variables(context.cairn());
        command
            .args(["serve", "--domain", DOMAIN, "--data"])
            .arg(scratch.join("data"))
            .args(["--listen", &format!("127.0.0.1:{port}"), "--health-listen", &format!("127.0.0.1:{admin_port}")])
            .args(options)
            .env("CAIRN_ROOT_ACCESS_KEY_ID", Keys::ACCESS_KEY_ID)
            .env("CAIRN_ROOT_SECRET_ACCESS_KEY", Keys::SECRET_ACCESS_KEY)
            .current_dir(scratch);
        let mut certificate_authority = None;
        let mut administration = None;
        if scheme == Scheme::Https {
            let made = certificate::make(scratch, &["127.0.0.1", "localhost", DOMAIN, &format!("*.{DOMAIN}")])?;
            command.arg("--tls-cert").arg(&made.certificate).arg("--tls-key").arg(&made.key);
            certificate_authority = Some(made.authority);
            let port = ports::port();
            let tokens = scratch.join("admin-tokens");
            write_secret(&tokens, &random_token())?;
            command.args(["--admin-api-listen", &format!("127.0.0.1:{port}"), "--admin-api-token-file"]).arg(&tokens);
            administration = Some((port, tokens));
        }
        let log_path = context.workspace.logs().join(format!("{}.{scheme}.service.log", context.name));
        let log = File::create(&log_path).with_context(|| format!("cannot write {}", log_path.display()))?;
        let mut running = Running::start(&mut command, Streams::to_log(&log)?)?;
        wait_until_ready(&mut running, admin_port)
            .with_context(|| format!("the server did not start; the end of {}:\n{}", log_path.display(), end_of(&log_path)))?;
        let endpoint = format!("{scheme}://127.0.0.1:{port}");
        context.say(&format!("the server listens at {endpoint}; its log is {}", log_path.display()))?;
        let started = Some(Started { running, command, admin_port, log_path });
        Ok(Self { scheme, endpoint, certificate_authority, administration, started })
    }

    /// Kills the server, runs `meanwhile` and restarts the server. An error of `meanwhile` is returned after the restart.
    pub fn away(&mut self, meanwhile: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
        let started = self.started.as_mut().context("cannot kill an external service")?;
        started.running.kill();
        let outcome = meanwhile();
        let log = File::options().append(true).open(&started.log_path)?;
        started.running = Running::start(&mut started.command, Streams::to_log(&log)?)?;
        wait_until_ready(&mut started.running, started.admin_port).context("the server did not restart")?;
        outcome
    }

    /// Restarts the server with additional environment variables.
    pub fn restart_with(&mut self, variables: Vec<(String, String)>) -> anyhow::Result<()> {
        self.started.as_mut().context("cannot restart an external service")?.command.envs(variables);
        self.away(|| Ok(()))
    }

    /// Fails if the server has exited or accepts no connection.
    pub fn is_there(&mut self) -> anyhow::Result<()> {
        if let Some(Started { running, log_path, .. }) = &mut self.started
            && let Some(status) = running.ended()?
        {
            bail!("the server exited with {status}; the end of {}:\n{}", log_path.display(), end_of(log_path));
        }
        let address = self.endpoint.split_once("://").map_or("", |(_, address)| address.trim_end_matches('/'));
        TcpStream::connect(address).with_context(|| format!("cannot connect to {}", self.endpoint))?;
        Ok(())
    }

    pub fn scheme(&self) -> Scheme {
        self.scheme
    }

    /// The URL of the S3 API.
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// The CA certificate that clients must trust, for HTTPS.
    pub fn certificate_authority(&self) -> Option<&Path> {
        self.certificate_authority.as_deref()
    }

    /// The admin API's port and token file.
    pub fn administration(&self) -> Option<(u16, &Path)> {
        self.administration.as_ref().map(|(port, tokens)| (*port, tokens.as_path()))
    }

    /// Stops the server, and checks its exit status and its log.
    pub fn stop(self, context: &mut Context<'_>) -> anyhow::Result<()> {
        let Some(Started { mut running, log_path, .. }) = self.started else {
            return Ok(());
        };
        let ended = running.stop()?;
        let log = String::from_utf8_lossy(&std::fs::read(&log_path)?).into_owned();
        let verdicts = [
            ("it drains and exits cleanly on SIGTERM", ended.is_some_and(|status| status.success())),
            ("it has not panicked", !log.contains("panicked at")),
            ("its log holds no secret", !log.contains(Keys::SECRET_ACCESS_KEY)),
        ];
        for (what, holds) in verdicts {
            let outcome = if holds { Outcome::Passed } else { Outcome::Failed(format!("see {}", log_path.display())) };
            context.record(&Test::new(format!("{} {what}", self.scheme), outcome))?;
        }
        Ok(())
    }
}

/// 64 hexadecimal digits.
pub fn random_token() -> String {
    (0..4).map(|part| format!("{:016x}", RandomState::new().hash_one(part))).collect::<Vec<_>>().concat()
}

/// Writes a file with mode 0600.
fn write_secret(path: &Path, text: &str) -> anyhow::Result<()> {
    use std::os::unix::fs::OpenOptionsExt as _;
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    writeln!(file, "{text}").with_context(|| format!("cannot write {}", path.display()))
}

/// Waits until a server's health port reports it ready. Fails if the server exits or times out.
pub fn wait_until_ready(running: &mut Running, admin_port: u16) -> anyhow::Result<()> {
    wait::until("it is ready", READY_SECONDS_MAX, || {
        running.ensure_running()?;
        ensure!(is_ready(admin_port), "/readyz does not return 200");
        Ok(())
    })
    .map(drop)
}

/// Whether `GET /readyz` returns 200.
pub fn is_ready(admin_port: u16) -> bool {
    http::ask(admin_port, "/readyz").is_some_and(|response| response.starts_with("HTTP/1.1 200 "))
}

fn end_of(path: &Path) -> String {
    let text = String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(20)..].join("\n")
}
