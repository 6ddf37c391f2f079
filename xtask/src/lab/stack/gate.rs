//! The promotion gate of each PostgreSQL member: its hook, its wrappers and `cairn promotion-gate watch` (ADR 108).

use anyhow::{Context as _, ensure};
use serde::Deserialize;

use super::generated::{Generated, Unit};
use crate::lab::component::Component;
use crate::lab::database;
use crate::lab::plan::{Name, Zone};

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

/// The server that may be the primary, and its timeline.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
pub struct Approval {
    pub server: Zone,
    pub timeline: u64,
}

/// The process beside a datacentre's Patroni. A release before 0.7.0 has none.
///
/// # Errors
/// If its files cannot be written.
pub fn component(generated: &Generated<'_>, zone: Zone) -> anyhow::Result<Option<Component>> {
    generated.has(zone, &UNIT).then(|| generated.component(zone, &UNIT)).transpose()
}

#[derive(Deserialize)]
struct Record {
    approved: Approval,
    excluded: [Option<Zone>; 2],
}

fn record(lab: &Name, zone: Zone) -> anyhow::Result<Option<Record>> {
    let Some(text) = database::key(lab, zone, "cairn-approval")? else { return Ok(None) };
    serde_json::from_str(&text).with_context(|| format!("the record of approvals is {text}"))
}

/// The approval in force according to a datacentre's etcd member, or `None` without a record.
///
/// # Errors
/// If that member has no quorum.
pub fn approved(lab: &Name, zone: Zone) -> anyhow::Result<Option<Approval>> {
    Ok(record(lab, zone)?.map(|record| record.approved))
}

/// Checks that the gate could approve each of the three servers.
///
/// # Errors
/// If there is no record, or it excludes a server.
pub fn covers_all(lab: &Name) -> anyhow::Result<()> {
    let excluded = record(lab, Zone::Geneva)?.context("etcd has no record of approvals")?.excluded;
    ensure!(excluded == [None, None], "the record excludes {excluded:?}");
    Ok(())
}
