//! Migrates a store from embedded mode into the lab and back, while clients write.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use rustix::process::Signal;

use super::{RECOVERY_SECONDS_MAX, Suite};
use crate::e2e::tree;
use crate::lab::component::{self, Home, ProcessState};
use crate::lab::life;
use crate::lab::plan::{Place, Zone};
use crate::lab::stack::{self, gateway};
use crate::process::{Running, Streams};
use crate::{clock, wait};

/// The embedded store's port, beside the load balancer's.
const PORT: u16 = 9100;
/// How long clients write to the source store.
const LOAD_SECONDS: u64 = 14;
/// How much of that load remains when the migration is finished.
const REST_SECONDS: u64 = 3;
/// Timeout for a gateway to start or stop.
const SERVICE_SECONDS_MAX: u64 = 60;

/// An embedded store in the clients' network.
pub(super) struct EmbeddedStore {
    pub data: PathBuf,
    pub endpoint: String,
    running: Running,
}

impl Suite<'_, '_> {
    /// The path of the clients' journal for the migrating store.
    fn moved(&self) -> anyhow::Result<PathBuf> {
        self.scratch("moved")
    }

    pub(super) fn embedded_store(&self, name: &str) -> anyhow::Result<EmbeddedStore> {
        let data = self.scratch(name)?;
        let address = format!("{}:{PORT}", Place::Client.address());
        let mut command = self.client(self.context.cairn())?;
        command.args(["serve", "--listen", &address, "--data"]).arg(&data).envs([
            ("CAIRN_ROOT_ACCESS_KEY_ID", stack::ACCESS_KEY_ID),
            ("CAIRN_ROOT_SECRET_ACCESS_KEY", stack::SECRET_ACCESS_KEY),
            super::backup::ALLOW_SSE_C,
        ]);
        let running = Running::start(&mut command, Streams::to_log(&self.context.log)?)?;
        wait::until("the embedded store is ready", SERVICE_SECONDS_MAX, || {
            let status = self.administer_at(&data, &["zone", "status"])?;
            ensure!(status["ready"] == true, "{status}");
            Ok(())
        })?;
        Ok(EmbeddedStore { data, endpoint: format!("http://{address}"), running })
    }

    /// Starts a migration, waits for the initial copy, runs `last` and finishes the migration.
    fn migrate_to(&self, data: &Path, configuration: &Path, last: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<String> {
        let to = configuration.to_string_lossy().into_owned();
        self.administer_at(data, &["migrate", "start", "--to", &to])?;
        wait::until("everything was copied once", RECOVERY_SECONDS_MAX, || {
            let migration = self.administer_at(data, &["migrate", "status"])?;
            ensure!(migration["state"] == "following", "{migration}");
            Ok(())
        })?;
        last()?;
        let mut migration = serde_json::Value::Null;
        // A gateway that an earlier scenario killed keeps its session for a minute.
        wait::until("the other gateways' sessions have expired", RECOVERY_SECONDS_MAX, || {
            if !migration.is_null() {
                // Each attempt freezes writes.
                std::thread::sleep(Duration::from_secs(5));
            }
            migration = self.administer_at(data, &["migrate", "finish"])?;
            let problem = migration["problem"].as_str().unwrap_or_default();
            ensure!(migration["state"] == "done" || !problem.contains("another gateway can still write"), "{migration}");
            Ok(())
        })?;
        ensure!(migration["state"] == "done", "{migration}");
        Ok(format!(
            "       migrated {} rows and {} blobs of {} bytes in {} s; writes were frozen for {} ms",
            migration["rowsChanged"],
            migration["blobsCopied"],
            migration["bytesCopied"],
            migration["seconds"],
            migration["stoodStillMs"]
        ))
    }

    /// Migrates an embedded store into the lab under load. The lab's gateways serve it afterwards.
    pub fn migrate_in(&mut self) -> anyhow::Result<()> {
        let embedded_store = self.embedded_store("small")?;
        let up = self.scratch("up")?;
        tree::write(&up, crate::e2e::Size::SMALL, 3)?;
        let up_text = up.to_string_lossy().into_owned();
        self.aws(&["s3", "mb", "s3://moved", "--endpoint-url", &embedded_store.endpoint])?;
        self.aws(&["s3", "sync", "--quiet", &up_text, "s3://moved/tree", "--endpoint-url", &embedded_store.endpoint])?;
        self.write_encrypted(&embedded_store.data, &embedded_store.endpoint)?;
        let journal = self.moved()?.to_string_lossy().into_owned();
        let output = self.scratch("output")?;
        let client = self.journal_at(Some(&embedded_store.endpoint), &["load", &journal, &LOAD_SECONDS.to_string()], &output)?;
        super::gateways::wait_for_first_write(&journal)?;
        let began = clock::now();
        let configuration = component::directory(self.name()?, Home::Zone(Zone::Geneva), gateway::NAME).join("cairn.toml");
        let report = self.migrate_to(&embedded_store.data, &configuration, || {
            std::thread::sleep(Duration::from_secs(LOAD_SECONDS - REST_SECONDS).saturating_sub(began.elapsed()));
            Ok(())
        })?;
        self.context.say(&report)?;
        let EmbeddedStore { mut running, .. } = embedded_store;
        running.stop()?;
        Self::client_report(client, &output, began + Duration::from_secs(LOAD_SECONDS + RECOVERY_SECONDS_MAX))?;
        let mut lines = Vec::new();
        self.lab()?.start_gateways(&mut |line| lines.push(line.to_owned()))?;
        lines.iter().try_for_each(|line| self.context.say(line))?;
        let verified = Self::client_report(
            self.journal_at(None, &["judge", &journal], &output)?,
            &output,
            clock::now() + Duration::from_secs(RECOVERY_SECONDS_MAX),
        )?;
        self.context.say(&format!("       {} keys verified", verified["keys"]))?;
        self.same_tree("s3://moved/tree", None)
    }

    fn same_tree(&mut self, source: &str, endpoint: Option<&str>) -> anyhow::Result<()> {
        let up = self.scratch("up")?;
        let down = self.scratch("moved down")?;
        crate::e2e::fresh_directory(&down)?;
        let down_text = down.to_string_lossy().into_owned();
        let mut arguments = vec!["s3", "sync", "--quiet", source, &down_text];
        arguments.extend(endpoint.map(|endpoint| ["--endpoint-url", endpoint]).into_iter().flatten());
        self.aws(&arguments)?;
        tree::same(&up, &down)
    }

    /// Migrates the store back to embedded mode. Only one gateway may be running at the end, so the others are stopped first.
    pub fn migrate_out(&mut self) -> anyhow::Result<()> {
        let data = self.scratch("back")?;
        let file = self.scratch("back.toml")?;
        std::fs::write(&file, format!("data = {:?}\n", data.to_string_lossy())).context("the configuration cannot be written")?;
        let gateway_data = component::directory(self.name()?, Home::Zone(Zone::Geneva), gateway::NAME).join("data");
        let report = self.migrate_to(&gateway_data, &file, || {
            let lab = self.lab()?;
            for zone in [Zone::Gland, Zone::Lucerne] {
                let gateway = lab.component(zone, gateway::NAME).context("there is a gateway")?;
                let process = gateway.process_id(lab.name()).context("the gateway runs")?;
                life::signal(i32::try_from(process)?, Signal::TERM);
                wait::until("the gateway has ended", SERVICE_SECONDS_MAX, || {
                    ensure!(gateway.state(lab.name()) == ProcessState::Down, "it runs");
                    Ok(())
                })?;
            }
            Ok(())
        })?;
        self.context.say(&report)?;
        let embedded_store = self.embedded_store("back")?;
        self.same_tree("s3://moved/tree", Some(&embedded_store.endpoint))?;
        self.read_encrypted("kms", Some(&embedded_store.endpoint))?;
        let journal = self.moved()?.to_string_lossy().into_owned();
        let output = self.scratch("output")?;
        let judging = self.journal_at(Some(&embedded_store.endpoint), &["judge", &journal], &output)?;
        let verified = Self::client_report(judging, &output, clock::now() + Duration::from_secs(RECOVERY_SECONDS_MAX))?;
        let EmbeddedStore { mut running, .. } = embedded_store;
        running.stop()?;
        self.context.say(&format!("       {} keys verified", verified["keys"]))
    }
}
