//! The job that ends the review after promotions that the gate has approved (P5).
//!
//! Approvals prove that no election lost a commit. They do not rule out a restore: snapshots of all servers and of the witness
//! start just as after a power cut. The zones show the difference, because they have replaced the seals that an older catalog
//! records (P8). If the zones were restored too, only the age of the catalog shows it.

use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::notes::LAST_SERVED;
use cairn_catalog::postgres::{Coverage, PostgresCatalog, ServerInstance};
use cairn_catalog::{Catalog, CatalogResult};
use cairn_disk::Clock;
use cairn_jobs::{Job, Registration, Round};
use cairn_types::ids::ZONE_COUNT;

use super::ClusterState;

const INTERVAL: Duration = Duration::from_secs(2);
/// How many zones must have all their recorded seals. Not all three, because a datacentre may stay lost after the promotion.
const SEALED_ZONES_MIN: usize = 2;
/// The longest outage after which a promotion is attested. A catalog that was last served earlier may be a restored snapshot.
const OUTAGE_SECONDS_MAX: u64 = 3600;
/// How often a gateway notes that the catalog is served.
const NOTE_SECONDS: u64 = 60;

type States = [Arc<ClusterState>; ZONE_COUNT];

pub(super) fn job(catalog: Arc<PostgresCatalog>, states: States, clock: Arc<dyn Clock>) -> Registration {
    let create =
        move |_| Attestation { catalog: catalog.clone(), states: states.clone(), clock: clock.clone(), settled: None, noted: 0 };
    Registration::new("attestation", INTERVAL, create).cancellable()
}

struct Attestation {
    catalog: Arc<PostgresCatalog>,
    states: States,
    clock: Arc<dyn Clock>,
    /// The primary on which nothing is left to attest.
    settled: Option<ServerInstance>,
    /// When this gateway last updated [`LAST_SERVED`].
    noted: u64,
}

/// A clock that is far behind `last_served` counts as a long outage too.
fn is_short_outage(last_served: Option<u64>, now: u64) -> bool {
    last_served.is_some_and(|then| now.abs_diff(then) <= OUTAGE_SECONDS_MAX)
}

impl Attestation {
    fn do_seals_match(&self) -> bool {
        self.states.iter().filter(|state| state.has_every_seal()).count() >= SEALED_ZONES_MIN
            && !self.states.iter().any(|state| state.differs_from_catalog())
    }

    /// Returns whether nothing is left to attest.
    async fn attest(&self) -> CatalogResult<bool> {
        let machine = self.catalog.machine();
        let catalog: &Catalog = &*self.catalog;
        let Some(approved) = machine.approved_timelines().await? else { return Ok(true) };
        if !self.do_seals_match() {
            return Ok(false);
        }
        let (_, last_served) = LAST_SERVED.load(catalog).await?;
        if is_short_outage(last_served, self.clock.wall().as_secs()) {
            // The last probes may have compared the zones with the catalog from before a restore.
            futures::future::join_all(self.states.iter().map(|state| state.refresh())).await;
            if self.do_seals_match() {
                machine.attest(&approved).await?;
            }
        }
        Ok(false)
    }
}

impl Job for Attestation {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            let machine = self.catalog.machine();
            let primary = machine.verified_primary().map(|primary| primary.instance);
            if primary.is_none() || matches!(machine.protection().coverage, Coverage::External(_)) {
                return Ok(false);
            }
            // Until the attestation is done, `LAST_SERVED` must not change, because it shows how long the outage was.
            let is_settled = primary == self.settled || self.attest().await?;
            if !is_settled {
                return Ok(false);
            }
            self.settled = primary;
            let now = self.clock.wall().as_secs();
            if now.abs_diff(self.noted) >= NOTE_SECONDS {
                let catalog: &Catalog = &*self.catalog;
                LAST_SERVED.update(catalog, move |_| Some(now)).await?;
                self.noted = now;
            }
            Ok(false)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p5_an_old_or_unknown_catalog_keeps_its_review() {
        let now = 1_000_000;
        let last_served = [Some(now - 3600), Some(now + 5), Some(now - 3601), Some(now + 3601), None];
        assert_eq!(last_served.map(|then| is_short_outage(then, now)), [true, true, false, false, false]);
    }
}
