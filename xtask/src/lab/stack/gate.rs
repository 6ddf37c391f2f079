//! The promotion gate of each PostgreSQL member: its hook, its wrappers and `cairn promotion-gate watch` (ADR 108).

use anyhow::Context as _;
use serde::Deserialize;
use serde_json::json;

use super::generated::{Generated, Unit};
use super::{Shape, Stack, configure, gateway, patroni};
use crate::lab::component::{self, Component, Home};
use crate::lab::database;
use crate::lab::life::Lab;
use crate::lab::plan::{Name, Zone, ports};

/// The component's name.
pub const NAME: &str = "promotion-gate";
const UNIT: Unit<'_> = Unit {
    name: "cairn-promotion-gate",
    configuration: NAME,
    data_on_host: "/var/lib/cairn-postgresql",
    data_in_lab: "",
    component: NAME,
    phase: 2,
};
/// Patroni merges this file after the generated one, and removes the settings that are null in it.
const OVERRIDES: &str = "without-gate.yml";

/// The server that may be the primary, and its timeline.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
pub struct Approval {
    pub server: Zone,
    pub timeline: u64,
}

/// The process beside a datacentre's Patroni. Stock SeaweedFS has none, and neither has a release before 0.7.0.
///
/// # Errors
/// If its files cannot be written.
pub fn component(lab: &Name, generated: &Generated<'_>, shape: &Shape, zone: Zone) -> anyhow::Result<Option<Component>> {
    if !generated.has(zone, &UNIT) {
        return Ok(None);
    }
    let component = generated.component(zone, &UNIT)?;
    configure_patroni(lab, zone, shape.stack == Stack::Cairn && !shape.without_gate)?;
    Ok((shape.stack == Stack::Cairn).then_some(component))
}

/// Gives a member the generated settings, or those of release 0.6.0. A running Patroni needs a reload afterwards.
///
/// # Errors
/// If the file cannot be written.
pub fn configure_patroni(lab: &Name, zone: Zone, has_gate: bool) -> anyhow::Result<()> {
    let script = component::directory(lab, Home::Zone(zone), NAME).join("holds_lock.py");
    let hook = format!(
        "/usr/bin/python3 -IS {} http://{} /service/cairn/leader {}",
        script.display(),
        zone.at(ports::ETCD),
        zone.name()
    );
    let overrides =
        if has_gate { json!({}) } else { json!({"tags": null, "postgresql": {"bin_name": null, "pre_promote": hook}}) };
    configure(lab, Home::Zone(zone), patroni::NAME, OVERRIDES, &format!("{overrides:#}\n")).map(drop)
}

/// Whether the gate creates its record once the gateways run. A custom gateway may create no catalog.
pub fn turns_on(lab: &Lab) -> bool {
    let shape = lab.shape();
    lab.component(Zone::Geneva, NAME).is_some() && !shape.without_gate && shape.gateway.starts_with(gateway::CAIRN)
}

/// The approval in force according to a datacentre's etcd member, or `None` while the gate is off.
///
/// # Errors
/// If that member has no quorum.
pub fn approved(lab: &Name, zone: Zone) -> anyhow::Result<Option<Approval>> {
    #[derive(Deserialize)]
    struct Record {
        approved: Approval,
    }
    let Some(text) = database::key(lab, zone, "cairn-approval")? else { return Ok(None) };
    let record: Record = serde_json::from_str(&text).with_context(|| format!("the record of approvals is {text}"))?;
    Ok(Some(record.approved))
}
