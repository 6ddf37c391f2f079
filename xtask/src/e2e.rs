//! End-to-end tests: real client tools with their default settings against the real binary. Stored data must come back unchanged.
//!
//! For each scheme (HTTP, HTTPS), a suite starts `cairn serve` on an empty directory, runs its scenarios in order and stops it.
//! To run the scenarios against another S3 service, set `CAIRN_TEST_ENDPOINT`, and for HTTPS `CAIRN_TEST_CA`. That service must
//! accept the key in [`service::Keys`].

mod aws;
mod boto3;
mod browser;
mod certificate;
pub mod console;
pub mod guides;
pub mod hosts;
pub mod kubernetes;
mod mc;
pub mod monitoring;
mod nginx;
pub mod own_servers;
pub mod packages;
mod page;
mod plain;
pub mod pods;
mod postgresql;
mod rclone;
pub mod release;
mod restic;
mod s3cmd;
mod sdk;
mod service;
mod tour;
pub mod tree;

use std::ffi::OsString;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, bail};
use tempfile::TempDir;

pub use aws::{first as aws_first, second as aws_second};
pub use boto3::{over_http as boto3, over_https as boto3_https};
pub use browser::run as browser;
pub use mc::run as mc;
pub use nginx::run as nginx;
pub use plain::NEEDS as PLAIN;
pub use rclone::run as rclone;
pub use restic::run as restic;
pub use s3cmd::run as s3cmd;
pub use sdk::{go as sdk_go, java as sdk_java, javascript as sdk_javascript};
pub use service::{Keys, is_ready, random_token, service_is_there, wait_until_ready};

use crate::process::{self, Streams};
use crate::results::{Outcome, Test};
use crate::steps::Context;
use crate::{clock, pytest};
use service::{Scheme, Service};

/// The amount of test data.
#[derive(Clone, Copy)]
pub struct Size {
    /// The number of small files, in addition to those with odd names.
    files: u32,
    /// The size of the big file, which is uploaded and downloaded once.
    big_bytes: u64,
    /// The size of the file that is uploaded in several ways. Each upload leaves three copies on the disk.
    medium_bytes: u64,
}

impl Size {
    /// A small tree with one multipart file, as background load for another test.
    pub const SMALL: Self = Self { files: 200, big_bytes: 24 << 20, medium_bytes: (17 << 20) + 1 };

    /// The size for this run. At full size the big file does not fit a 32-bit length.
    fn of(context: &Context<'_>) -> Self {
        const MIB: u64 = 1024 * 1024;
        if context.long {
            return Self { files: 5000, big_bytes: 6 * 1024 * MIB, medium_bytes: 300 * MIB + 1 };
        }
        Self { files: 200, big_bytes: 24 * MIB + 12_345, medium_bytes: 17 * MIB + 1 }
    }

    /// The same size, with more files than one page of a listing holds.
    fn paginated(self) -> Self {
        Self { files: self.files.max(1001), ..self }
    }
}

/// Scenarios that run in order against one server.
struct Suite<'suite, 'run> {
    context: &'suite mut Context<'run>,
    service: &'suite mut Service,
    size: Size,
    scratch: PathBuf,
    /// The tools' `TMPDIR`. Chromium and Python's multiprocessing create Unix sockets there, whose paths are limited to 107
    /// bytes, so it cannot be below the checkout.
    temporary: TempDir,
    /// The scenarios that run. Most suites run all, because each of theirs needs the earlier ones.
    selected: Selected,
    /// The number of scenarios that have run.
    checked: usize,
}

/// Selects scenarios by parts of their names. The default selects all.
#[derive(Default)]
struct Selected(Vec<String>);

impl Selected {
    /// The names in [`pytest::ONLY`].
    fn from_environment() -> Self {
        Self(pytest::chosen_names())
    }

    fn includes(&self, name: &str) -> bool {
        self.0.is_empty() || self.0.iter().any(|part| pytest::normalize(name).contains(part))
    }
}

impl Suite<'_, '_> {
    /// Runs a scenario and counts it as a test. A failed scenario does not stop the later ones. Returns an error only if the
    /// server is down.
    fn check(&mut self, what: &str, scenario: impl FnOnce(&mut Self) -> anyhow::Result<()>) -> anyhow::Result<()> {
        if !self.selected.includes(what) {
            return Ok(());
        }
        self.checked += 1;
        let started = clock::now();
        let result = scenario(self);
        let name = format!("{} {what}", self.service.scheme());
        self.context.record(&Test::new(name, Outcome::of(&result)).timed(started.elapsed()))?;
        result.or_else(|error| self.service.is_there().with_context(|| format!("{what}: {error:#}")))
    }

    /// Creates an empty scratch directory.
    fn directory(&self, name: &str) -> anyhow::Result<PathBuf> {
        let path = self.scratch.join(name);
        fresh_directory(&path)?;
        Ok(path)
    }

    /// A command with a minimal environment and no user configuration.
    fn command(&self, program: &Path) -> Command {
        // The system's programs come first, so that the user's own clients cannot replace them.
        let mut path = OsString::from("/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:");
        path.extend(std::env::var_os("PATH"));
        let mut command = Command::new(program);
        command
            .env_clear()
            .current_dir(&self.scratch)
            .env("PATH", path)
            .env("HOME", self.scratch.join("home"))
            .env("TMPDIR", self.temporary.path())
            .env("LC_ALL", "C.UTF-8")
            .env("AWS_EC2_METADATA_DISABLED", "true");
        command
    }

    /// Runs a program and returns its standard output. The log receives both outputs.
    fn output(&mut self, command: &mut Command) -> anyhow::Result<String> {
        let path = self.scratch.join("output");
        let (ended, text) = {
            let file = File::create(&path)?;
            let streams = Streams { input: None, output: file, errors: self.context.log.try_clone()? };
            let ended = self.stream(command, streams);
            (ended, std::fs::read(&path)?)
        };
        let text = String::from_utf8_lossy(&text).into_owned();
        if !text.is_empty() {
            self.context.say(text.trim_end())?;
        }
        ended.map(|()| text)
    }

    /// Runs a program with its standard streams connected to files.
    fn stream(&mut self, command: &mut Command, streams: Streams) -> anyhow::Result<()> {
        self.context.say(&format!("$ {}", process::shown(command)))?;
        process::run_with(command, streams, self.context.deadline)
    }

    /// Runs a program that must fail with this text in its standard error.
    fn fails_with(&mut self, command: &mut Command, words: &str) -> anyhow::Result<()> {
        let path = self.scratch.join("errors");
        let streams = Streams { input: None, output: self.context.log.try_clone()?, errors: File::create(&path)? };
        let ended = self.stream(command, streams);
        let errors = String::from_utf8_lossy(&std::fs::read(&path)?).into_owned();
        self.context.say(errors.trim_end())?;
        match ended {
            Ok(()) => bail!("it should have failed"),
            Err(_) if errors.contains(words) => Ok(()),
            Err(_) => bail!("its error output does not contain {words:?}"),
        }
    }
}

/// For each scheme, starts the server, runs the scenarios and stops the server.
fn with_each_scheme(context: &mut Context<'_>, scenarios: fn(&mut Suite<'_, '_>) -> anyhow::Result<()>) -> anyhow::Result<()> {
    with_schemes(context, &service::schemes_to_test(), scenarios)
}

fn with_schemes(
    context: &mut Context<'_>,
    schemes: &[Scheme],
    scenarios: fn(&mut Suite<'_, '_>) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    schemes.iter().try_for_each(|&scheme| with_service(context, scheme, &[], scenarios))
}

/// The issuer in the tokens of `tests/client_tools/boto3/issuer.py`.
const ISSUER: &str = "https://login.example.com";
/// The file in which `tests/client_tools/boto3/issuer.py` publishes its key.
const ISSUER_KEYS: &str = "jwks.json";
/// The options with which the server trusts the tokens of `tests/client_tools/boto3/issuer.py`.
const TRUST_ISSUER: &[&str] = &["--oidc-issuer", ISSUER, "--oidc-jwks-file", ISSUER_KEYS];

/// Writes an empty key set. The server requires the file at start-up, and reads it again for the first token.
fn create_issuer_keys(directory: &Path) -> std::io::Result<()> {
    std::fs::write(directory.join(ISSUER_KEYS), r#"{"keys": []}"#)
}

/// Starts the server with additional `options`, runs the scenarios and stops the server.
fn with_service(
    context: &mut Context<'_>,
    scheme: Scheme,
    options: &[&str],
    scenarios: impl FnOnce(&mut Suite<'_, '_>) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let scratch = context.workspace.target().join("e2e").join(context.name).join(scheme.to_string());
    fresh_directory(&scratch)?;
    std::fs::create_dir(scratch.join("home"))?;
    let temporary = TempDir::with_prefix_in("cairn-", "/tmp").context("cannot create a directory in /tmp")?;
    if options.contains(&ISSUER_KEYS) {
        create_issuer_keys(&scratch)?;
    }
    let mut service = Service::start(context, scheme, &scratch, options)?;
    let size = Size::of(context);
    let failures = context.failures();
    let mut suite = Suite {
        context: &mut *context,
        service: &mut service,
        size,
        scratch: scratch.clone(),
        temporary,
        selected: Selected::default(),
        checked: 0,
    };
    scenarios(&mut suite)?;
    service.stop(context)?;
    // Keep the files after a failure, except at full size, where the next scheme needs their 30 GiB.
    if context.failures() == failures || context.long {
        std::fs::remove_dir_all(&scratch).with_context(|| format!("cannot remove {}", scratch.display()))?;
    }
    Ok(())
}

/// Creates an empty directory, and removes any previous contents.
pub fn fresh_directory(path: &Path) -> anyhow::Result<()> {
    match std::fs::remove_dir_all(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            return Err(error).with_context(|| format!("cannot remove {}", path.display()));
        }
        _ => {}
    }
    std::fs::create_dir_all(path).with_context(|| format!("cannot create {}", path.display()))
}
