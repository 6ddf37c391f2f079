//! Releases unreferenced parts: those of aborted uploads, replaced parts, and manifests without versions. Until then their data
//! stays referenced and is not collected (S3).

use std::sync::Arc;

use cairn_catalog::Reap;
use cairn_jobs::{Context, Counter, Job, Registration, Round};
use cairn_replica::catalog_port::with_timeout;
use cairn_types::ZoneIndex;

use crate::core::Core;

/// Released parts.
const PARTS_RELEASED: Counter = Counter("parts_released");
/// Expired completion records that were removed.
const COMPLETIONS_EXPIRED: Counter = Counter("completions_expired");

pub(crate) fn job(core: &Arc<Core>) -> Registration {
    let interval = core.config.reaper.idle_pause;
    let core = Arc::clone(core);
    Registration::new("parts", interval, move |context| Reaper(Arc::clone(&core), context)).progress(PARTS_RELEASED).pausable()
}

struct Reaper(Arc<Core>, Arc<Context>);

impl Job for Reaper {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async {
            let Self(core, context) = self;
            let lead = core.replicator.deletion_lead(&ZoneIndex::ALL).await;
            let request = Reap { limit: core.config.reaper.parts_max.max(1), lead };
            let reaped = with_timeout(core.config.catalog_deadline, core.catalog.reap(request)).await?;
            context.advance(PARTS_RELEASED, reaped.parts);
            context.advance(COMPLETIONS_EXPIRED, reaped.completions);
            Ok(reaped.more)
        })
    }
}
