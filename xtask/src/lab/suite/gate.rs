//! The rollout and the rollback of the promotion gate, and what the gateways report of it (ADR 108).

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use rustix::process::Signal;

use super::gateways::Fault;
use super::{Programs, RECOVERY_SECONDS_MAX, ROUND_TRIP_MS, Shape, Suite};
use crate::lab::component::{self, Home};
use crate::lab::plan::Zone;
use crate::lab::stack::{gate, patroni};
use crate::lab::{database, life};
use crate::wait;

/// More than two of Patroni's cycles, which a healthy cluster needs to create the record.
const CREATION: Duration = Duration::from_secs(12);

impl Suite<'_, '_> {
    /// The record names the primary, the gateways obey it, and no promotion has started a review.
    pub fn gate_protects(&self) -> anyhow::Result<()> {
        wait::until("the promotion gate protects the store", RECOVERY_SECONDS_MAX, || {
            let primary = database::primary(self.name()?)?;
            let approved = gate::approved(self.name()?, primary)?;
            ensure!(approved.is_some_and(|approved| approved.server == primary), "{} leads, with {approved:?}", primary.name());
            let status = self.administer(primary, &["catalog", "status"])?;
            ensure!(status["gate"]["state"] == "protected" && status["mayLack"] == false, "{status}");
            Ok(())
        })
        .map(drop)
    }

    /// Runs in a separate lab, whose members start with the settings of release 0.6.0.
    pub fn gate_rollout(&mut self) -> anyhow::Result<()> {
        let shape = Shape { round_trip_ms: ROUND_TRIP_MS, without_gate: true, ..Shape::default() };
        self.in_new_lab("mixed", shape, &Programs::of(self.context), |suite| {
            let report = suite.disturb(0, |suite, first| {
                suite.roll_gate_out(first)?;
                suite.roll_gate_back()
            })?;
            report.no_request_failed()?;
            suite.primary_is_lost(Fault::Kill)?.no_request_failed()?;
            suite.gate_is_off()
        })
    }

    /// As on hosts, the primary moves to an upgraded member before its own member is upgraded.
    fn roll_gate_out(&mut self, first: Zone) -> anyhow::Result<()> {
        first.others().try_for_each(|zone| self.reconfigure(zone, true))?;
        sleep(CREATION);
        self.gate_is_off()?;
        self.patronictl(&["switchover", "--force", "--leader", first.name()])?;
        self.wait_for_successor_of(first)?;
        self.gate_is_off()?;
        self.reconfigure(first, true)?;
        self.gate_protects()
    }

    fn roll_gate_back(&mut self) -> anyhow::Result<()> {
        let configuration = component::directory(self.name()?, Home::Zone(Zone::Geneva), patroni::NAME);
        let mut disable = self.client(self.context.cairn())?;
        self.context.run(disable.args(["promotion-gate", "disable"]).arg(configuration))?;
        // All members still have the tag, so only the command keeps them from creating another record.
        sleep(CREATION);
        self.gate_is_off()?;
        Zone::ALL.into_iter().try_for_each(|zone| self.reconfigure(zone, false))
    }

    fn gate_is_off(&self) -> anyhow::Result<()> {
        let approved = gate::approved(self.name()?, self.primary()?)?;
        ensure!(approved.is_none(), "the promotion gate is on, with {approved:?}");
        Ok(())
    }

    /// Returns when the member has published its tags.
    fn reconfigure(&self, zone: Zone, has_gate: bool) -> anyhow::Result<()> {
        let name = self.name()?;
        gate::configure_patroni(name, zone, has_gate)?;
        let manager = self.lab()?.component(zone, patroni::NAME).and_then(|manager| manager.process_id(name));
        life::signal(i32::try_from(manager.context("Patroni is down")?)?, Signal::HUP);
        wait::until("Patroni has reloaded its files", RECOVERY_SECONDS_MAX, || {
            let member = database::key(name, zone, &format!("members/{}", zone.name()))?.context("the member has no key")?;
            ensure!(member.contains("cairn_gate") == has_gate, "the member is {member}");
            Ok(())
        })
        .map(drop)
    }
}
