//! A gateway that serves a [`Store`](super::store::Store), run from the current or the previous release.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::{Fixture, WAIT_SECONDS_MAX, python, script_path};
use crate::e2e::{ISSUER, ISSUER_KEYS, Keys, create_issuer_keys, wait_until_ready};
use crate::process::{self, Running, Streams};
use crate::steps::Context;
use crate::{ports, wait};

/// A running gateway. Dropping it kills the process.
pub struct Gateway {
    running: Running,
    log: PathBuf,
    health_port: u16,
    binary: PathBuf,
    /// The store's directory. Commands run there, which keeps the path of the admin socket short.
    directory: PathBuf,
    /// The data directory, relative to `directory`.
    data: String,
    s3_port: u16,
    metrics_port: u16,
    script_variables: Vec<(&'static str, String)>,
}

/// What a store's gateways have in common besides their configuration file.
pub(super) struct Options {
    /// Additional environment variables.
    pub variables: Vec<(&'static str, String)>,
    /// Additional environment variables of the scripts.
    pub script_variables: Vec<(&'static str, String)>,
}

impl Gateway {
    /// Starts `binary` with the `cairn.toml` in `directory` without waiting for it. It logs to `NAME.log` there.
    pub(super) fn start(
        context: &mut Context<'_>,
        binary: &Path,
        directory: &Path,
        data: &str,
        name: &str,
        options: &Options,
    ) -> anyhow::Result<Self> {
        let s3_port = ports::port();
        let health_port = ports::port();
        let metrics_port = ports::port();
        let mut command = Command::new(binary);
        command.env_clear().current_dir(directory).args(["serve", "--config", "cairn.toml", "--data", data]);
        for (flag, port) in [("--listen", s3_port), ("--health-listen", health_port), ("--metrics-listen", metrics_port)] {
            command.arg(format!("{flag}=127.0.0.1:{port}"));
        }
        command.env("CAIRN_ROOT_ACCESS_KEY_ID", Keys::ACCESS_KEY_ID).env("CAIRN_ROOT_SECRET_ACCESS_KEY", Keys::SECRET_ACCESS_KEY);
        create_issuer_keys(directory)?;
        command.env("CAIRN_OIDC_ISSUER", ISSUER).env("CAIRN_OIDC_JWKS_FILE", ISSUER_KEYS);
        command.envs(options.variables.iter().cloned());
        let log = directory.join(format!("{name}.log"));
        context.say(&format!("$ {}", process::shown(&command)))?;
        let running = Running::start(&mut command, Streams::to_log(&File::create(&log)?)?)?;
        Ok(Self {
            running,
            log,
            health_port,
            binary: binary.to_owned(),
            directory: directory.to_owned(),
            data: data.to_owned(),
            s3_port,
            metrics_port,
            script_variables: options.script_variables.clone(),
        })
    }

    pub(super) fn wait_until_ready(&mut self) -> anyhow::Result<()> {
        let ready = wait_until_ready(&mut self.running, self.health_port);
        ready.with_context(|| format!("the gateway did not start:\n{}", std::fs::read_to_string(&self.log).unwrap_or_default()))
    }

    /// The host and port of its S3 API.
    pub fn s3_address(&self) -> String {
        format!("127.0.0.1:{}", self.s3_port)
    }

    fn admin_command(&self, arguments: &str) -> Command {
        let mut command = Command::new(&self.binary);
        command.env_clear().current_dir(&self.directory);
        command.args(["admin", "--json", "--data", &self.data]).args(arguments.split(' '));
        command
    }

    /// Runs `cairn admin` with the space-separated `arguments` and returns its JSON output.
    pub fn admin(&self, arguments: &str) -> anyhow::Result<Value> {
        let mut command = self.admin_command(arguments);
        serde_json::from_str(&process::capture(&mut command)?).with_context(|| format!("cairn admin {arguments} printed no JSON"))
    }

    /// A command that runs a script of `tests/release` against this gateway.
    pub fn script(&self, context: &Context<'_>, script: &str) -> Command {
        let mut command = self.python(context);
        command.arg(script_path(context, script));
        command
    }

    /// A Python interpreter whose environment names this gateway.
    pub(super) fn python(&self, context: &Context<'_>) -> Command {
        let mut command = python(context, &self.directory);
        command
            .env("AWS_ENDPOINT_URL_S3", format!("http://{}", self.s3_address()))
            .env("AWS_ACCESS_KEY_ID", Keys::ACCESS_KEY_ID)
            .env("AWS_SECRET_ACCESS_KEY", Keys::SECRET_ACCESS_KEY)
            .env("CAIRN_TEST_BINARY", &self.binary)
            .env("CAIRN_TEST_ADMIN_SOCKET", format!("{}/admin.sock", self.data))
            .envs(self.script_variables.iter().cloned())
            .env("CAIRN_TEST_METRICS", format!("http://127.0.0.1:{}/metrics", self.metrics_port));
        command
    }

    /// Waits until every zone takes reads and writes and no chunk is under-replicated.
    pub fn wait_until_healthy(&self) -> anyhow::Result<()> {
        wait::until("all zones are healthy", WAIT_SECONDS_MAX, || {
            let status = self.admin("zone status").map_err(wait::fatal)?;
            let is_healthy = |zone: &Value| {
                // The notice of an embedded zone means that it still lacks a share of a master key.
                ((zone["phase"] == "voting" && zone["notices"].is_null()) || zone["phase"] == "serving")
                    && zone["takesWrites"] == true
                    && zone["takesReads"] == true
            };
            let zones = status["zones"].as_array().context("the status has no zones")?;
            let repair = &status["repair"];
            // The queue is also empty before a rebuild's scan has found the lost copies.
            let is_repaired = repair["known"] == true && repair["rebuilding"] == false && repair["incompleteBlobs"] == 0;
            ensure!(zones.iter().all(is_healthy) && is_repaired, "{status}");
            Ok(())
        })
        .map(drop)
    }

    /// Runs a full audit, which must find exactly the fixture's losses and no orphaned copy. Each zone must have three good
    /// shards of each erasure-coded chunk, and a good copy of every other chunk that is not lost.
    pub(super) fn audit_copies(&self, fixture: &Fixture) -> anyhow::Result<Value> {
        self.wait_until_healthy()?;
        let output = self.admin_command("data-audit start --settle 1s --bandwidth 4GiB").output()?;
        let audit: Value =
            serde_json::from_slice(&output.stdout).with_context(|| format!("the audit has no result: {output:?}"))?;
        let lost = fixture.lost_chunks();
        ensure!(output.status.success() == (lost == 0) && audit["whole"] == (lost == 0), "{audit}");
        ensure!(audit["state"] == "done" && audit["chunks"] != 0 && audit["chunksWithoutCopy"] == lost, "{audit}");
        let damaged = audit["damagedObjects"].as_array().into_iter().flatten().filter_map(|object| object["key"].as_str());
        ensure!(damaged.eq(fixture.lost_keys().iter().copied()), "{audit}");
        let good = audit["chunks"].as_u64().context("the audit has no chunks")? + 2 * fixture.coded_chunks() - lost;
        for zone in audit["zones"].as_array().context("the audit has no zones")? {
            ensure!(zone["good"] == good && zone["replaced"] == 0 && zone["leftOver"] == 0, "{audit}");
        }
        Ok(audit)
    }

    /// Also checks the comparison of the contents, which releases up to 0.6.0 lack.
    pub(super) fn audit(&self, fixture: &Fixture) -> anyhow::Result<()> {
        let audit = self.audit_copies(fixture)?;
        let contents = &audit["contents"];
        ensure!(contents["wrong"] == 0 && contents["replacedCopies"] == 0 && contents["differingChunks"] == 0, "{audit}");
        ensure!(contents["verified"] != 0 && contents["unchecked"]["unreadable"] == 0, "{audit}");
        Ok(())
    }

    /// Starts to finalize the upgrade, without waiting for the result.
    pub(super) fn start_finalizing(&self, context: &Context<'_>) -> anyhow::Result<Running> {
        Running::start(&mut self.admin_command("upgrade finalize-format --apply"), Streams::to_log(&context.log)?)
    }

    /// Raises the store to the latest format.
    pub fn finalize_upgrade(&self) -> anyhow::Result<()> {
        let status = self.admin("upgrade finalize-format --apply")?;
        ensure!(status["format"] == status["latestFormat"] && status["canRollBack"] == false, "{status}");
        Ok(())
    }

    /// Shuts the gateway down gracefully.
    pub fn stop(mut self) -> anyhow::Result<()> {
        let status = self.running.stop()?;
        ensure!(status.is_some_and(|status| status.success()), "the gateway did not shut down cleanly: {status:?}");
        Ok(())
    }
}
