//! Backs a store under load up to MinIO through a failover, destroys the lab, and restores it in both modes (S5, S6, S10).
//!
//! MinIO runs in the clients' network of each lab in turn. Its files and a copy of the master key are all that the restores get.

use std::fs::File;
use std::io::Write as _;
use std::net::SocketAddrV4;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::gateways::{Which, wait_for_first_write};
use super::{Programs, RECOVERY_SECONDS_MAX, ROUND_TRIP_MS, Shape, Suite, seconds};
use crate::lab::component::{self, Home};
use crate::lab::plan::{Place, Zone, ports};
use crate::lab::stack::gateway;
use crate::lab::{http, wire};
use crate::process::{self, Running, Streams};
use crate::provision::{AWS_CLI_1, BOTO3, MINIO, Unavailable};
use crate::{clock, wait};

const BUCKET: &str = "s3://backups";
const DESTINATION: &str = "s3://backups/lab";
const MINIO_ADDRESS: SocketAddrV4 = SocketAddrV4::new(Place::Client.address(), ports::BACKUPS);
const MINIO_USER: &str = "backups";
const MINIO_PASSWORD: &str = "secret-of-the-lab-backups";
/// Delays each response of MinIO until the fault, so that the run cannot end before it.
const MINIO_DELAY_MS: u64 = 250;
/// The load is stopped when the run has ended.
const LOAD_SECONDS_MAX: u64 = 3 * RECOVERY_SECONDS_MAX;
/// The lab has no TLS, and the oracle reads objects that use SSE-C.
pub(super) const ALLOW_SSE_C: (&str, &str) = ("CAIRN_ALLOW_SSE_C_WITHOUT_TLS", "true");

/// The files that outlast the first lab.
struct Kept {
    minio: PathBuf,
    credentials: PathBuf,
    master_key: PathBuf,
    /// What the oracle has seen.
    seen: PathBuf,
    journal: String,
}

impl Kept {
    fn create(directory: &Path) -> anyhow::Result<Self> {
        crate::e2e::fresh_directory(directory)?;
        let [minio, credentials, master_key, seen, journal] =
            ["minio", "credentials", "master-key", "seen", "journal"].map(|name| directory.join(name));
        std::fs::create_dir(&minio)?;
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(&credentials)?;
        writeln!(file, "[default]\naws_access_key_id = {MINIO_USER}\naws_secret_access_key = {MINIO_PASSWORD}")?;
        Ok(Self { minio, credentials, master_key, seen, journal: journal.to_string_lossy().into_owned() })
    }

    /// Adds the arguments that name the backup.
    fn add_destination<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        command.args([DESTINATION, "--s3", &url(MINIO_ADDRESS), "--credentials"]).arg(&self.credentials)
    }
}

fn url(address: SocketAddrV4) -> String {
    format!("http://{address}")
}

fn variables(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect()
}

impl Suite<'_, '_> {
    /// Runs in two labs of its own.
    pub fn backup_is_restored(&mut self) -> anyhow::Result<()> {
        MINIO.provide(self.context).context(Unavailable(MINIO.name))?;
        let directory = self.context.workspace.target().join("e2e").join(self.context.name);
        let kept = Kept::create(&directory)?;
        let programs = Programs::of(self.context);

        let shape = Shape { round_trip_ms: ROUND_TRIP_MS, gateway_variables: variables(&[ALLOW_SSE_C]), ..Shape::default() };
        let mut began = 0.0;
        self.in_new_lab("saved", shape, &programs, |suite| {
            began = suite.back_up_through_failover(&kept)?;
            Ok(())
        })?;

        let gateway_variables = variables(&[
            ALLOW_SSE_C,
            ("CAIRN_BACKUP_RESTORE_FROM", DESTINATION),
            ("CAIRN_BACKUP_ENDPOINT", url(MINIO_ADDRESS).as_str()),
            ("CAIRN_BACKUP_CREDENTIALS_FILE", &*kept.credentials.to_string_lossy()),
        ]);
        let shape = Shape { gateways_later: true, gateway_variables, ..Shape::default() };
        self.in_new_lab("saved", shape, &programs, |suite| {
            let _minio = suite.start_minio(&kept)?;
            suite.restore_through_gateways(&kept, began)?;
            suite.restore_on_one_machine(&kept, began)
        })?;
        Ok(std::fs::remove_dir_all(directory)?)
    }

    fn start_minio(&self, kept: &Kept) -> anyhow::Result<Running> {
        let mut command = self.client(MINIO.program(&self.context.workspace.tools()))?;
        command.args(["server", "--quiet", "--address", &MINIO_ADDRESS.to_string()]).arg(&kept.minio);
        command.envs([("MINIO_ROOT_USER", MINIO_USER), ("MINIO_ROOT_PASSWORD", MINIO_PASSWORD)]);
        command.envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off"), ("MINIO_CI_CD", "on")]);
        let mut minio = Running::start(&mut command, Streams::to_log(&self.context.log)?)?;
        wait::until("the datacentres reach MinIO", RECOVERY_SECONDS_MAX, || {
            minio.ensure_running()?;
            let response = http::get(self.name()?, Place::Zone(Zone::Geneva), MINIO_ADDRESS, "/minio/health/cluster")?;
            ensure!(response.status == 200, "it returns {}", response.status);
            Ok(())
        })?;
        Ok(minio)
    }

    /// `cairn backup` for this data directory.
    fn backup_command(&self, data: &Path, subcommand: &str) -> anyhow::Result<Command> {
        let mut command = self.client(self.context.cairn())?;
        command.args(["backup", "--json", "--data"]).arg(data).arg(subcommand);
        Ok(command)
    }

    fn master_key_file(&self, zone: Zone) -> anyhow::Result<PathBuf> {
        Ok(component::directory(self.name()?, Home::Zone(zone), gateway::NAME).join("master-key"))
    }

    /// Runs a task of `backup.py` against a gateway.
    fn oracle(&mut self, task: &str, kept: &Kept, endpoint: &str, data: &Path) -> anyhow::Result<()> {
        let tests = self.context.workspace.root().join("tests");
        let mut command = self.client(BOTO3.program(&self.context.workspace.tools()))?;
        command.env("PYTHONPATH", &tests).env("CAIRN_TEST_BINARY", self.context.cairn());
        command.arg(tests.join("cluster/lab/backup.py")).arg(task).arg(&kept.seen).arg(endpoint).arg(data);
        self.context.run(&mut command)
    }

    /// Returns the Unix time before which the backup must have every acknowledged write.
    fn back_up_through_failover(&mut self, kept: &Kept) -> anyhow::Result<f64> {
        let _minio = self.start_minio(kept)?;
        let mut aws = self.client(AWS_CLI_1.program(&self.context.workspace.tools()))?;
        aws.envs([("AWS_ACCESS_KEY_ID", MINIO_USER), ("AWS_SECRET_ACCESS_KEY", MINIO_PASSWORD)]);
        self.context.run(aws.args(["s3", "mb", BUCKET, "--endpoint-url", &url(MINIO_ADDRESS)]))?;

        self.wait_until_healthy()?;
        let zone = self.target(Which::Other)?;
        let data = gateway::data(self.name()?, zone);
        self.oracle("record", kept, &url(zone.at(ports::S3)), &data)?;
        std::fs::copy(self.master_key_file(zone)?, &kept.master_key)?;
        self.administer(zone, &["master-key", "confirm-backup"])?;
        let task = ["load", &kept.journal, &LOAD_SECONDS_MAX.to_string()];
        let mut load = self.journal_at(None, &task, &self.scratch("output")?)?;
        wait_for_first_write(&kept.journal)?;
        std::thread::sleep(Duration::from_secs(self.size(3, 60)));

        let primary = self.primary()?;
        ensure!(primary != zone, "the primary has moved to {}, whose gateway was to run the backup", zone.name());
        wire::ask(self.name()?, &format!("slow {} {} {} {MINIO_DELAY_MS}", MINIO_ADDRESS.ip(), zone.address(), ports::BACKUPS))?;
        let mut create = self.backup_command(&data, "create")?;
        let output = self.scratch("backup")?;
        let streams = Streams { input: None, output: File::create(&output)?, errors: self.context.log.try_clone()? };
        let began = clock::seconds_since_1970();
        let mut run = Running::start(kept.add_destination(&mut create), streams)?;
        wait::until("the run copies blobs", RECOVERY_SECONDS_MAX, || {
            run.ensure_running()?;
            let status: Value = serde_json::from_str(&process::capture(&mut self.backup_command(&data, "status")?)?)?;
            ensure!(status["state"] == "running" && !status["contents"].is_null(), "{status}");
            Ok(())
        })?;
        self.lab()?.kill(primary, None)?;
        let killed = clock::now();
        ensure!(run.ended()?.is_none(), "the run ended before the fault");
        wire::ask(self.name()?, "unslow")?;
        let report = Self::client_report(run, &output, killed + Duration::from_secs(RECOVERY_SECONDS_MAX))?;
        ensure!(report["state"] == "done", "{report}");
        ensure!(load.ended()?.is_none(), "the load ended before the run");
        self.context.say(&format!(
            "       {} blobs of {} bytes were backed up {} after {} was killed with the primary",
            report["blobsCopied"],
            report["bytesCopied"],
            seconds(killed.elapsed()),
            primary.name()
        ))?;
        Ok(began)
    }

    /// Checks the oracle's tenant, and that each key of the load holds what it held at some time since `began`.
    fn check_restored(&mut self, kept: &Kept, began: f64, endpoint: &str, data: &Path) -> anyhow::Result<()> {
        self.oracle("compare", kept, endpoint, data)?;
        let output = self.scratch("output")?;
        let judge = self.journal_at(Some(endpoint), &["judge", &kept.journal, &began.to_string()], &output)?;
        let verified = Self::client_report(judge, &output, clock::now() + Duration::from_secs(RECOVERY_SECONDS_MAX))?;
        ensure!(verified["there"].as_u64() > Some(0), "the load had written nothing before the backup: {verified}");
        self.context.say(&format!("       {} keys of the load verified, of which {} exist", verified["keys"], verified["there"]))
    }

    /// The administrator's steps in an empty lab: install the master key, start the gateways, and confirm the store.
    fn restore_through_gateways(&mut self, kept: &Kept, began: f64) -> anyhow::Result<()> {
        for zone in Zone::ALL {
            std::fs::copy(&kept.master_key, self.master_key_file(zone)?)?;
        }
        let mut lines = Vec::new();
        self.lab()?.start_gateways(&mut |line| lines.push(line.to_owned()))?;
        lines.iter().try_for_each(|line| self.context.say(line))?;
        self.wait_until_healthy()?;
        let zone = Zone::Geneva;
        self.check_restored(kept, began, &url(zone.at(ports::S3)), &gateway::data(self.name()?, zone))?;
        self.review()?;
        self.audit()?;

        // The setting is still there, and must not restore over the store again.
        self.lab()?.kill(zone, Some(gateway::NAME))?;
        self.lab()?.heal(zone)?;
        self.wait_until_healthy()?;
        let status = self.administer(zone, &["catalog", "status"])?;
        ensure!(status["mayLack"] == false, "a gateway's restart has started another review: {status}");
        Ok(())
    }

    fn restore_on_one_machine(&mut self, kept: &Kept, began: f64) -> anyhow::Result<()> {
        let mut restore = self.backup_command(&self.scratch("machine")?, "restore")?;
        self.context.run(kept.add_destination(&mut restore).arg("--master-key-file").arg(&kept.master_key))?;
        let store = self.embedded_store("machine")?;
        self.check_restored(kept, began, &store.endpoint, &store.data)
    }
}
