//! The service under test: the real binary on a fresh directory, with a root key that is given to it, over HTTP or HTTPS.

use std::fmt;
use std::fs::File;
use std::hash::{BuildHasher as _, RandomState};
use std::io::Write as _;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, bail};

use super::certificate;
use crate::process::{Running, Streams};
use crate::steps::{Context, Counts};
use crate::{clock, http, ports};

/// The domain below which the service finds buckets by their host.
pub const DOMAIN: &str = "s3.localhost";
/// How long the service may take from its start to saying that it is ready, in seconds.
const READY_SECONDS_MAX: u64 = 60;

/// The root key that the service is given. It opens nothing but a service that lives for one test on loopback; its characters are those
/// that trip careless encoders.
pub struct Keys;

impl Keys {
    /// The access key id.
    pub const ACCESS_KEY_ID: &str = "AKIDCAIRNE2E00000001";
    /// The secret access key.
    pub const SECRET_ACCESS_KEY: &str = "e2e/secret+of=a/throwaway-service0000000";
}

/// How tools reach the service.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scheme {
    /// Plain HTTP.
    Http,
    /// HTTPS under a certificate authority made for the occasion.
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

/// A service that answers at its endpoint.
pub struct Service {
    scheme: Scheme,
    endpoint: String,
    certificate_authority: Option<PathBuf>,
    /// The port of its administration API, and the file with the token for it, over HTTPS.
    administration: Option<(u16, PathBuf)>,
    /// Nothing where the service was there before.
    started: Option<Started>,
}

/// A service that this tool has started.
struct Started {
    running: Running,
    /// What started it, and may do so again.
    command: Command,
    admin_port: u16,
    log_path: PathBuf,
}

/// Whether the environment names a service that runs already.
pub fn service_is_there() -> bool {
    std::env::var_os("CAIRN_TEST_ENDPOINT").is_some()
}

/// Both schemes; where a service is named that runs already, the one of its endpoint.
pub fn schemes_to_test() -> Vec<Scheme> {
    match std::env::var("CAIRN_TEST_ENDPOINT") {
        Ok(endpoint) if endpoint.starts_with("https:") => vec![Scheme::Https],
        Ok(_) => vec![Scheme::Http],
        Err(_) => vec![Scheme::Http, Scheme::Https],
    }
}

impl Service {
    /// Starts the service below `scratch` and waits until it says that it is ready.
    ///
    /// # Errors
    /// Where it cannot be started, ends, or is not ready in time; with the end of its log.
    pub fn start(context: &mut Context<'_>, scheme: Scheme, scratch: &Path) -> anyhow::Result<Self> {
        if let Ok(endpoint) = std::env::var("CAIRN_TEST_ENDPOINT") {
            let certificate_authority = std::env::var_os("CAIRN_TEST_CA").map(PathBuf::from);
            return Ok(Self { scheme, endpoint, certificate_authority, administration: None, started: None });
        }
        let (port, admin_port) = (ports::port(), ports::port());
        let mut command = Command::new(context.cairn());
        command
            .args(["serve", "--domain", DOMAIN, "--data"])
            .arg(scratch.join("data"))
            .args(["--listen", &format!("127.0.0.1:{port}"), "--admin-listen", &format!("127.0.0.1:{admin_port}")])
            .env("CAIRN_ROOT_ACCESS_KEY_ID", Keys::ACCESS_KEY_ID)
            .env("CAIRN_ROOT_SECRET_ACCESS_KEY", Keys::SECRET_ACCESS_KEY)
            .current_dir(scratch);
        let (mut certificate_authority, mut administration) = (None, None);
        if scheme == Scheme::Https {
            let made = certificate::make(scratch, &["127.0.0.1", "localhost", DOMAIN, &format!("*.{DOMAIN}")])?;
            command.arg("--tls-cert").arg(&made.certificate).arg("--tls-key").arg(&made.key);
            certificate_authority = Some(made.authority);
            let (port, tokens) = (ports::port(), scratch.join("admin-tokens"));
            write_secret(&tokens, &random_token())?;
            command.args(["--admin-api-listen", &format!("127.0.0.1:{port}"), "--admin-api-token-file"]).arg(&tokens);
            administration = Some((port, tokens));
        }
        let log_path = context.workspace.logs().join(format!("{}.{scheme}.service.log", context.name));
        let log = File::create(&log_path).with_context(|| format!("{} cannot be written", log_path.display()))?;
        let mut running = Running::start(&mut command, Streams::to_log(&log)?)?;
        wait_until_ready(&mut running, admin_port)
            .with_context(|| format!("the service did not come up; the end of {}:\n{}", log_path.display(), end_of(&log_path)))?;
        let endpoint = format!("{scheme}://127.0.0.1:{port}");
        context.say(&format!("the service answers at {endpoint}, its log is {}", log_path.display()))?;
        let started = Some(Started { running, command, admin_port, log_path });
        Ok(Self { scheme, endpoint, certificate_authority, administration, started })
    }

    /// Kills it, as a machine does that loses its power, and starts it again once `meanwhile` has returned.
    ///
    /// # Errors
    /// Where it was not started here, or does not come up again; and that of `meanwhile`, when it serves again.
    pub fn away(&mut self, meanwhile: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
        let started = self.started.as_mut().context("the service was there before: it is not killed")?;
        started.running.kill();
        let outcome = meanwhile();
        let log = File::options().append(true).open(&started.log_path)?;
        started.running = Running::start(&mut started.command, Streams::to_log(&log)?)?;
        wait_until_ready(&mut started.running, started.admin_port).context("the service did not come up again")?;
        outcome
    }

    /// Whether it can still be reached.
    ///
    /// # Errors
    /// Where it cannot, or has ended; with the end of its log.
    pub fn is_there(&mut self) -> anyhow::Result<()> {
        if let Some(Started { running, log_path, .. }) = &mut self.started
            && let Some(status) = running.ended()?
        {
            bail!("the service has ended with {status}; the end of {}:\n{}", log_path.display(), end_of(log_path));
        }
        let address = self.endpoint.split_once("://").map_or("", |(_, address)| address.trim_end_matches('/'));
        TcpStream::connect(address).with_context(|| format!("the service does not answer at {}", self.endpoint))?;
        Ok(())
    }

    /// How it is reached.
    pub fn scheme(&self) -> Scheme {
        self.scheme
    }

    /// Where it answers.
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// The certificate authority that its clients must trust, over HTTPS.
    pub fn certificate_authority(&self) -> Option<&Path> {
        self.certificate_authority.as_deref()
    }

    /// The port of its administration API, and the file with the token for it.
    pub fn administration(&self) -> Option<(u16, &Path)> {
        self.administration.as_ref().map(|(port, tokens)| (*port, tokens.as_path()))
    }

    /// Asks it to stop, and judges how it ends and what it has logged.
    ///
    /// # Errors
    /// Where the system does not tell whether it has ended.
    pub fn stop(self, context: &mut Context<'_>) -> anyhow::Result<Counts> {
        let Some(Started { mut running, log_path, .. }) = self.started else {
            return Ok(Counts::default());
        };
        let ended = running.stop()?;
        let log = String::from_utf8_lossy(&std::fs::read(&log_path)?).into_owned();
        let mut counts = Counts::default();
        let verdicts = [
            ("it drains and ends well when it is asked to stop", ended.is_some_and(|status| status.success())),
            ("it has not panicked", !log.contains("panicked at")),
            ("its log holds no secret", !log.contains(Keys::SECRET_ACCESS_KEY)),
        ];
        for (what, holds) in verdicts {
            context.say(&format!("{} {} {what}", if holds { "ok    " } else { "FAILED" }, self.scheme))?;
            counts = counts.and(Counts::of(holds));
        }
        Ok(counts)
    }
}

/// 64 hexadecimal digits.
pub fn random_token() -> String {
    (0..4).map(|part| format!("{:016x}", RandomState::new().hash_one(part))).collect::<Vec<_>>().concat()
}

/// Writes a file that nobody else can read.
fn write_secret(path: &Path, text: &str) -> anyhow::Result<()> {
    use std::os::unix::fs::OpenOptionsExt as _;
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    writeln!(file, "{text}").with_context(|| format!("{} cannot be written", path.display()))
}

/// Waits until a service says that it is ready, at its port for health.
///
/// # Errors
/// Where it ends, or is not ready in time.
pub fn wait_until_ready(running: &mut Running, admin_port: u16) -> anyhow::Result<()> {
    let patience = clock::now() + Duration::from_secs(READY_SECONDS_MAX);
    loop {
        if let Some(status) = running.ended()? {
            bail!("it ended with {status}");
        }
        if is_ready(admin_port) {
            return Ok(());
        }
        if clock::now() >= patience {
            bail!("it was not ready after {READY_SECONDS_MAX} s");
        }
        sleep(Duration::from_millis(20));
    }
}

/// Whether `GET /readyz` is answered with 200. Anything else, no answer included, is not ready.
pub fn is_ready(admin_port: u16) -> bool {
    http::ask(admin_port, "/readyz").is_some_and(|answer| answer.starts_with("HTTP/1.1 200 "))
}

fn end_of(path: &Path) -> String {
    let text = String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(20)..].join("\n")
}
