//! Makes an additional database's record of a zone follow the drains in the first database's record (B19).

use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::Catalog;
use cairn_catalog::notes::NoteAccess;
use cairn_jobs::JobError;
use cairn_store::following::{Entries, Setting, follow};
use cairn_types::ZoneIndex;
use cairn_zone::Zone as _;
use cairn_zone::seaweedfs::SeaweedZone;
use futures::future::BoxFuture;

use super::{ClusterState, Phase};

/// The timeout of one request to a catalog.
const DEADLINE: Duration = Duration::from_secs(10);

/// A zone as the first database has it.
#[derive(Clone)]
pub(super) struct FirstZone {
    pub catalog: Arc<Catalog>,
    pub state: Arc<ClusterState>,
}

impl FirstZone {
    /// Copies the first database's drains to `zone`. Returns `false` while the first database's record may be outdated. A record
    /// of another incarnation is ignored.
    pub async fn copy_drains(&self, index: ZoneIndex, catalog: &Catalog, zone: &SeaweedZone) -> Result<bool, JobError> {
        self.state.wait_for_first_probe().await;
        let Some(first) = self.state.zone() else { return Ok(false) };
        if self.state.phase() != Phase::Serving {
            return Ok(false);
        }
        if first.incarnation() == zone.incarnation() {
            let original = Drains { catalog: &*self.catalog, zone: &first };
            follow(&format!("drains {}", index.0), &original, &Drains { catalog, zone }).await?;
        }
        Ok(true)
    }
}

/// The volume servers that are being drained. Each is one entry of the setting, with the unused value 0.
struct Drains<'a> {
    catalog: &'a Catalog,
    zone: &'a SeaweedZone,
}

impl Setting for Drains<'_> {
    fn catalog(&self) -> NoteAccess<'_> {
        NoteAccess::new(self.catalog, DEADLINE)
    }

    fn read(&self) -> BoxFuture<'_, Result<Entries, JobError>> {
        Box::pin(async { Ok(self.zone.current_drains().await?.into_iter().map(|server| (server, 0)).collect()) })
    }

    fn write<'a>(&'a self, server: &'a str, value: Option<u64>) -> BoxFuture<'a, Result<(), JobError>> {
        Box::pin(async move {
            if value.is_none() {
                self.zone.cancel_drain(server).await?;
                return Ok(());
            }
            // A failed plan is replaced with an empty one. An administrator has already decided on the drain, so it also applies
            // to a server that has been turned off since.
            let plan = self.zone.plan_drain(server).await.unwrap_or_default();
            Ok(self.zone.start_drain(server, &plan).await?)
        })
    }
}
