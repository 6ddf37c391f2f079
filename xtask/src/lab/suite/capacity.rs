//! Scenarios about space: volume slots under many gateways, and what `cairn doctor` reports about WAL and vacuum.

use std::fs::File;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::{Programs, RECOVERY_SECONDS_MAX, Shape, Suite};
use crate::lab::component::{self, Component, Home};
use crate::lab::plan::{Place, Zone, ports};
use crate::lab::stack::{gateway, seaweedfs};
use crate::lab::{http, namespaces};
use crate::process::{Running, Streams};
use crate::provision::{BOTO3, Tool, Unavailable};
use crate::{clock, wait};

/// The smaller of SeaweedFS's stock volume sizes.
const VOLUME_MIB: u32 = 1_000;
/// How many volumes the gateways ask a master with one volume server to grow at once.
const GROWTH: u64 = 3;

impl Suite<'_, '_> {
    /// Checks the findings of `cairn doctor` while the datacentre `offline` is down.
    pub(super) fn doctor_reports_the_slot_of(&self, offline: Zone) -> anyhow::Result<()> {
        let name = self.name()?;
        let zone = self.primary()?;
        let configuration = component::directory(name, Home::Zone(zone), gateway::NAME).join("cairn.toml");
        let mut command = crate::process::without_cairn_variables("nsenter");
        command.arg(format!("--net={}", namespaces::path(&name.namespace(Place::Zone(zone))).display())).arg("--");
        let output = command.arg(self.context.cairn()).args(["doctor", "--json", "--config"]).arg(configuration).output()?;
        let report: Value = serde_json::from_slice(&output.stdout).with_context(|| format!("cairn doctor: {output:?}"))?;
        let findings = report["findings"].as_array().context("cairn doctor reports no findings")?;
        let has = |check: &str, text: &str| {
            findings
                .iter()
                .any(|finding| finding["check"] == check && finding["found"].as_str().is_some_and(|found| found.contains(text)))
        };
        ensure!(has("databaseWalLimit", "is 4096 MiB"), "the WAL limit is not reported: {report}");
        ensure!(has("databaseSlot", &format!("slot {} is inactive", offline.name())), "Patroni's slot is not reported: {report}");
        for online in offline.others() {
            let reserve = format!("{}: when its {} volume slots", online.name(), seaweedfs::VOLUME_SLOTS);
            ensure!(has("vacuumReserve", &reserve), "the vacuum reserve of {} is not reported: {report}", online.name());
        }
        Ok(())
    }

    /// Six gateways write steadily to clusters with 8 slots. No write fails, and the masters create only the volumes needed.
    pub(super) fn six_gateways(&mut self, weed: &Tool) -> anyhow::Result<()> {
        weed.provide(self.context).context(Unavailable(weed.name))?;
        let programs = Programs { weed: weed.program(&self.context.workspace.tools()), ..Programs::of(self.context) };
        let shape = Shape { volume_mib: VOLUME_MIB, volume_slots: 8, ..Shape::default() };
        self.in_new_lab("six", shape, &programs, Self::write_through_six_gateways)
    }

    fn write_through_six_gateways(&mut self) -> anyhow::Result<()> {
        let write_seconds: u64 = self.size(40, 120);
        let mut command = self.client(BOTO3.program(&self.context.workspace.tools()))?;
        command.arg(self.context.workspace.root().join("tests/cluster/lab/steady_writes.py")).arg(write_seconds.to_string());
        for zone in Zone::ALL {
            self.start_second_gateway(zone)?;
            command.args([ports::S3, ports::S3 + ports::SECOND_GATEWAY].map(|port| format!("http://{}", zone.at(port))));
        }
        let output = self.scratch("steady writes")?;
        let streams = Streams { input: None, output: File::create(&output)?, errors: self.context.log.try_clone()? };
        let deadline = clock::now() + Duration::from_secs(write_seconds + RECOVERY_SECONDS_MAX);
        let summary = Self::client_report(Running::start(&mut command, streams)?, &output, deadline)?;
        let bytes = summary["bytes"].as_u64().context("the client does not report its bytes")?;
        let volumes_max = bytes.div_ceil(u64::from(VOLUME_MIB) << 20).next_multiple_of(GROWTH);
        for zone in Zone::ALL {
            let topology = http::get(self.name()?, Place::Zone(zone), zone.at(ports::MASTER), "/dir/status")?.json();
            let server = &topology["Topology"]["DataCenters"][0]["Racks"][0]["DataNodes"][0];
            let volumes = server["Volumes"].as_u64().with_context(|| format!("no volume count in {topology}"))?;
            ensure!((1..=volumes_max).contains(&volumes), "{} has {volumes} volumes for {bytes} bytes", zone.name());
            self.context.say(&format!("       {}: {volumes} of 8 slots used for {} MB", zone.name(), bytes / 1_000_000))?;
        }
        Ok(())
    }

    /// Starts a copy of a datacentre's gateway with its own ports and data directory. It ends with the lab.
    fn start_second_gateway(&self, zone: Zone) -> anyhow::Result<()> {
        let name = self.name()?;
        let first = self.lab()?.component(zone, gateway::NAME).context("the lab has no gateway")?;
        let mut second = Component { name: format!("{}-2", gateway::NAME), ..first.clone() };
        let from = first.directory(name);
        let to = second.directory(name);
        let mut configuration = std::fs::read_to_string(from.join("cairn.toml"))?;
        configuration = configuration.replace(&*from.join("data").to_string_lossy(), &to.join("data").to_string_lossy());
        for port in [ports::S3, ports::PROXY_PROTOCOL, ports::ADMIN, ports::METRICS] {
            configuration = configuration.replace(&format!(":{port}\""), &format!(":{}\"", port + ports::SECOND_GATEWAY));
        }
        std::fs::create_dir_all(&to)?;
        std::fs::write(to.join("cairn.toml"), configuration)?;
        for word in &mut second.command {
            *word = word.replace(&*from.to_string_lossy(), &to.to_string_lossy());
        }
        second.start(name)?;
        wait::until("the second gateway is ready", RECOVERY_SECONDS_MAX, || {
            let response = http::get(name, Place::Zone(zone), zone.at(ports::ADMIN + ports::SECOND_GATEWAY), "/readyz")?;
            ensure!(response.status == 200, "/readyz returns {}", response.status);
            Ok(())
        })
        .map(drop)
    }
}
