//! What the gateways report of the promotion gate (ADR 108).

use anyhow::ensure;

use super::{RECOVERY_SECONDS_MAX, Suite};
use crate::lab::database;
use crate::lab::stack::gate;
use crate::wait;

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
}
