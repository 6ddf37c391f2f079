//! The job that ends the review after promotions that the gate has approved (P5).
//!
//! Approvals prove that no election lost a commit. They do not rule out a restore: snapshots of all servers and of the witness
//! start just as after a power cut. Only the zones show the difference, because they have replaced the seals that an older catalog
//! records (P8).

use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::postgres::{PostgresCatalog, ServerInstance};
use cairn_jobs::{Job, Registration, Round};
use cairn_types::ids::ZONE_COUNT;

use super::ClusterState;

const INTERVAL: Duration = Duration::from_secs(2);
/// A datacentre may stay lost after the promotion.
const SEALED_ZONES_MIN: usize = 2;

type States = [Arc<ClusterState>; ZONE_COUNT];

pub(super) fn job(catalog: Arc<PostgresCatalog>, states: States) -> Registration {
    let create = move |_| Attestation { catalog: catalog.clone(), states: states.clone(), settled: None };
    Registration::new("attestation", INTERVAL, create).cancellable()
}

struct Attestation {
    catalog: Arc<PostgresCatalog>,
    states: States,
    /// The primary on which nothing is left to attest.
    settled: Option<ServerInstance>,
}

impl Attestation {
    fn do_seals_match(&self) -> bool {
        self.states.iter().filter(|state| state.has_every_seal()).count() >= SEALED_ZONES_MIN
            && !self.states.iter().any(|state| state.differs_from_catalog())
    }
}

impl Job for Attestation {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            let machine = self.catalog.machine();
            let primary = machine.verified_primary().map(|primary| primary.instance);
            if primary.is_none() || primary == self.settled || !self.do_seals_match() {
                return Ok(false);
            }
            let Some(approved) = machine.approved_timelines().await? else {
                self.settled = primary;
                return Ok(false);
            };
            // The last probes may have compared the zones with the catalog from before a restore.
            futures::future::join_all(self.states.iter().map(|state| state.refresh())).await;
            if self.do_seals_match() {
                machine.attest(&approved).await?;
            }
            Ok(false)
        })
    }
}
