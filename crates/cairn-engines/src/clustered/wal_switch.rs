//! The job that hands the catalog's recent changes to its WAL archive (ADR 82).

use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::postgres::PostgresCatalog;
use cairn_jobs::{Job, Registration, Round};

const INTERVAL: Duration = Duration::from_secs(5);

/// Every gateway runs it, so that the backup does not wait for the job lease of a lost one.
pub(super) fn job(catalog: Arc<PostgresCatalog>) -> Registration {
    Registration::new("wal-switch", INTERVAL, move |_| WalSwitch(catalog.clone())).cancellable()
}

struct WalSwitch(Arc<PostgresCatalog>);

impl Job for WalSwitch {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            let machine = self.0.machine();
            if machine.verified_primary().is_some() {
                machine.backups().switch_wal_if_due().await?;
            }
            Ok(false)
        })
    }
}
