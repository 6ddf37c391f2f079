//! The job that sets the catalog's vacuum thresholds and merges its idle usage rows (ADR 98).

use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::postgres::{PostgresCatalog, UsagePass};
use cairn_jobs::{Context, Job, Registration, Round};

const NAME: &str = "catalog-housekeeping";
/// A usage row that stays unchanged for this long is idle.
const INTERVAL: Duration = Duration::from_secs(30);
const PAGE_DELAY: Duration = Duration::from_millis(20);

pub(super) fn job(catalog: Arc<PostgresCatalog>) -> Registration {
    let create = move |context| Housekeeping { catalog: catalog.clone(), context, pass: None };
    Registration::new(NAME, INTERVAL, create).lease(NAME).busy_delay(PAGE_DELAY).cancellable()
}

struct Housekeeping {
    catalog: Arc<PostgresCatalog>,
    context: Arc<Context>,
    /// The current pass. Its position is not saved, because starting again is cheap: a new pass reads only about one row of each
    /// bucket that an earlier pass has reached.
    pass: Option<UsagePass>,
}

impl Job for Housekeeping {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            let machine = self.catalog.machine();
            if machine.verified_primary().is_none() {
                return Ok(false);
            }
            let housekeeping = machine.housekeeping();
            let has_lease = self.context.has_lease().await?;
            if has_lease
                && let Some(pass) = &mut self.pass
                && housekeeping.merge_usage(pass).await?
            {
                self.context.record_progress();
                return Ok(true);
            }
            // The next pass is created now and runs after `INTERVAL`, so the rows that it merges have been idle for that long.
            self.pass = Some(housekeeping.usage_pass().await?);
            if has_lease {
                housekeeping.set_vacuum_parameters().await?;
            }
            Ok(false)
        })
    }
}
