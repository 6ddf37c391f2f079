//! Evaluates the MinIO-style health probes that the S3 listener receives.

use std::sync::Arc;
use std::time::Duration;

use cairn_s3::{Health, Probe};
use cairn_types::ZoneIndex;
use futures::future::BoxFuture;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::{Admin, Database, Mode, zone_status};

/// The maintenance probe queries the catalog and the zones, so anonymous clients share one result for this long.
const CACHE_TIME: Duration = Duration::from_secs(1);

/// The health of one gateway.
pub struct Probes {
    admin: Arc<Admin>,
    /// When replication was last checked, and the result.
    replicated: Mutex<Option<(Instant, bool)>>,
}

impl Probes {
    /// Creates the probes of this gateway.
    pub fn new(admin: Arc<Admin>) -> Arc<Self> {
        Arc::new(Self { admin, replicated: Mutex::default() })
    }

    async fn is_healthy(&self) -> bool {
        let mut cached = self.replicated.lock().await;
        if let Some((_, result)) = cached.filter(|(checked, _)| checked.elapsed() < CACHE_TIME) {
            return result;
        }
        // A failure is cached before the check starts, so that a client cannot bypass the cache by disconnecting during the
        // check.
        *cached = Some((Instant::now(), false));
        let result = zone_status(&self.admin).await.is_ok_and(|status| status.is_healthy());
        *cached = Some((Instant::now(), result));
        result
    }
}

impl Health for Probes {
    fn passes(&self, probe: Probe) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let Ok(services) = self.admin.services() else { return probe == Probe::Live };
            match probe {
                Probe::Live => true,
                Probe::Ready => self.admin.readiness().is_ok() || self.admin.serves_only_reads(),
                Probe::Write => {
                    self.admin.readiness().is_ok()
                        && services.has_primaries()
                        && services.databases().all(Database::is_ready)
                        && self.admin.space_shortage().is_none()
                }
                Probe::Read if services.first.backend.reads_from_read_only_disks() => true,
                Probe::Read => {
                    (services.has_primaries() || services.first.backend.reads_from_standbys())
                        && services.databases().all(has_read_quorum)
                }
                // This probe always fails for an embedded store, because no other gateway could serve during the maintenance.
                Probe::Maintenance => matches!(services.first.backend.form, Mode::Clusters { .. }) && self.is_healthy().await,
            }
        })
    }
}

/// Every acknowledged write is in two zones (B3), so any two readable zones include a copy.
fn has_read_quorum(database: &Database) -> bool {
    let status = database.store.status();
    let readable = ZoneIndex::ALL
        .into_iter()
        .zip(&status.zones)
        .filter(|(zone, health)| health.incarnation.is_some() && health.reads_pass && database.backend.is_online(*zone));
    readable.count() >= 2
}
