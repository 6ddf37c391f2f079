//! Keeps one zone's SeaweedFS cluster open across the zone's incarnations, and probes it. Nothing is written to a cluster before
//! its first probe.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::postgres::PostgresCatalog;
use cairn_catalog::prelude::*;
use cairn_disk::Environment;
use cairn_replica::jobs::leases::Work;
use cairn_store::Store;
use cairn_types::{Incarnation, StoreId, ZoneIndex, ZoneName};
use cairn_zone::ZoneError;
use cairn_zone::seaweedfs::{Cluster, Opening, ProbeResult, SeaweedZone, Settings};
use parking_lot::RwLock;
use tokio::sync::watch;
use tokio::time::Instant;

use super::Incarnations;
use super::cluster_record::ClusterRecord;
use crate::embedded::ZoneSlot;

/// The delay before a failed open is retried.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The most volumes that a notice lists by number.
const VOLUMES_LISTED_MAX: usize = 10;

/// The result of the latest probe of a zone's cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Phase {
    /// Not probed yet.
    #[default]
    Opening,
    /// The cluster belongs to this zone and is in use.
    Serving,
    /// The cluster does not respond, for this reason.
    Unreachable(String),
    /// The cluster responds but has not proved that it belongs to this zone, for this reason. It is read-only.
    Unproven(String),
}

/// The state of a zone's cluster, shared with the admin API.
pub struct ClusterState(RwLock<Observation>);

struct Observation {
    phase: Phase,
    /// When the phase began.
    since: Instant,
    notices: Vec<String>,
    missing: BTreeSet<u32>,
    zone: Option<SeaweedZone>,
}

impl Default for ClusterState {
    fn default() -> Self {
        let (phase, since) = (Phase::Opening, Instant::now());
        Self(RwLock::new(Observation { phase, since, notices: Vec::new(), missing: BTreeSet::new(), zone: None }))
    }
}

impl ClusterState {
    /// The result of the latest probe.
    pub fn phase(&self) -> Phase {
        self.0.read().phase.clone()
    }

    /// How long the phase has lasted. A change of its reason does not restart the count.
    pub fn lasts(&self) -> Duration {
        self.0.read().since.elapsed()
    }

    /// One sentence for each problem with the cluster's volumes.
    pub fn notices(&self) -> Vec<String> {
        self.0.read().notices.clone()
    }

    /// Volumes that are on no server.
    pub fn missing(&self) -> BTreeSet<u32> {
        self.0.read().missing.clone()
    }

    /// The number of unsupported volume servers that the zone uses or has refused.
    pub fn unsupported_servers(&self) -> usize {
        self.0.read().zone.as_ref().map_or(0, |zone| zone.unsupported_servers().len())
    }

    /// Abandons missing volumes permanently. Fails if one of them is not missing.
    pub async fn decommission(&self, volumes: &BTreeSet<u32>) -> Result<(), String> {
        let (zone, missing) = {
            let seen = self.0.read();
            (seen.zone.clone(), seen.missing.clone())
        };
        let zone = zone.ok_or("its cluster is not open")?;
        if let Some(there) = volumes.difference(&missing).next() {
            return Err(format!("volume {there} is not missing"));
        }
        for volume in volumes {
            zone.decommission(*volume).await.map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    fn record_probe(&self, zone: &ZoneName, probe: Result<ProbeResult, ZoneError>) {
        let mut seen = self.0.write();
        let phase = match probe {
            Ok(probe) => {
                seen.notices = notices(&probe);
                seen.missing = probe.missing;
                probe.unverified.map_or(Phase::Serving, Phase::Unproven)
            }
            Err(error) => Phase::Unreachable(error.to_string()),
        };
        if std::mem::discriminant(&phase) != std::mem::discriminant(&seen.phase) {
            seen.since = Instant::now();
            match &phase {
                Phase::Serving | Phase::Opening => tracing::info!(%zone, "the SeaweedFS cluster is verified and accepts writes"),
                Phase::Unreachable(error) => tracing::warn!(%zone, error, "cannot probe the SeaweedFS cluster"),
                Phase::Unproven(reason) => {
                    tracing::warn!(%zone, reason, "the SeaweedFS cluster is unverified and stays read-only");
                }
            }
        }
        seen.phase = phase;
    }
}

/// Describes the volume problems that an administrator must know about.
fn notices(probe: &ProbeResult) -> Vec<String> {
    let ProbeResult { missing, unknown, quarantined_volumes, ahead, .. } = probe;
    let mut all = Vec::new();
    let mut add_notice = |volumes: Vec<u32>, message: &str| {
        if volumes.is_empty() {
            return;
        }
        let named: Vec<String> = volumes.iter().take(VOLUMES_LISTED_MAX).map(ToString::to_string).collect();
        let more = volumes.len().saturating_sub(named.len());
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        let (noun, verb) = if volumes.len() == 1 { ("volume", "is") } else { ("volumes", "are") };
        all.push(format!("{noun} {}{more} {verb} {message}", named.join(", ")));
    };
    add_notice(missing.iter().copied().collect(), "on no reachable server: reads use the other zones in the meantime");
    add_notice(
        quarantined_volumes.iter().copied().collect(),
        "quarantined after losing acknowledged writes: every chunk is being verified, and new writes go elsewhere",
    );
    add_notice(
        ahead.iter().copied().collect(),
        "newer than the catalog's record: was the catalog restored from a backup? See `cairn admin catalog status`",
    );
    let mut reasons: BTreeMap<&str, u32> = BTreeMap::new();
    for why in unknown.values() {
        *reasons.entry(why).or_default() += 1;
    }
    all.extend(reasons.into_iter().take(VOLUMES_LISTED_MAX).map(|(why, count)| match count {
        1 => why.to_owned(),
        count => format!("{why} ({count} volumes)"),
    }));
    all
}

/// Supervises one zone's cluster.
pub struct ClusterSupervisor {
    pub environment: Environment,
    pub store: StoreId,
    pub zone: ZoneIndex,
    pub name: ZoneName,
    pub cluster: Cluster,
    pub chunks: Settings,
    pub probe_interval: Duration,
    pub catalog: Arc<PostgresCatalog>,
    pub slot: Arc<ZoneSlot>,
    pub state: Arc<ClusterState>,
    pub serving: watch::Receiver<Option<Arc<Store>>>,
}

impl ClusterSupervisor {
    /// Runs until `stop` is true.
    pub async fn run(self, incarnations: watch::Receiver<Incarnations>, mut stop: watch::Receiver<bool>) {
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => {}
            () = self.supervise(incarnations) => {}
        }
        self.slot.clear("the gateway is stopping".to_owned());
    }

    async fn supervise(&self, mut incarnations: watch::Receiver<Incarnations>) {
        loop {
            let incarnation = incarnations.borrow_and_update()[self.zone.get()];
            match self.open(incarnation).await {
                Ok((zone, memory)) => {
                    self.state.0.write().zone = Some(zone.clone());
                    tokio::select! {
                        () = self.probe_forever(&zone, &memory) => {}
                        changed = incarnations.wait_for(|incarnations| incarnations[self.zone.get()] != incarnation) => {
                            if changed.is_err() {
                                return;
                            }
                            tracing::info!(zone = %self.name, "the zone has a new incarnation");
                        }
                    }
                    zone.close();
                    self.state.0.write().zone = None;
                    self.slot.clear("a new incarnation is starting".to_owned());
                }
                Err(error) => {
                    self.state.record_probe(&self.name, Err(error.clone()));
                    self.slot.clear(error.to_string());
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    async fn open(&self, incarnation: Incarnation) -> Result<(SeaweedZone, Arc<ClusterRecord>), ZoneError> {
        let memory = Arc::new(ClusterRecord::new(self.catalog.clone(), self.zone, incarnation));
        let opening = Opening {
            environment: self.environment.clone(),
            cluster: self.cluster.clone(),
            store: self.store,
            zone: self.zone,
            incarnation,
            memory: memory.clone(),
            settings: self.chunks.clone(),
        };
        Ok((SeaweedZone::open(opening).await?, memory))
    }

    /// Probes the cluster forever. The zone is in use after the first probe, whatever its result, because the engine itself
    /// decides which volumes may be written.
    async fn probe_forever(&self, zone: &SeaweedZone, memory: &ClusterRecord) {
        loop {
            let probe = zone.probe(self.renews_seals().await).await;
            if let Ok(probe) = &probe {
                self.detect_catalog_rollback(zone, probe).await;
            }
            // A catalog failure says nothing about the cluster, so the previous state stays.
            if probe.is_ok() || !memory.has_failed() {
                self.state.record_probe(&self.name, probe);
            }
            self.slot.fill(Arc::new(zone.clone()));
            zone.wait_for_next_probe(self.probe_interval).await;
        }
    }

    /// A volume that is ahead of its record proves that the catalog was rolled back, whatever else suggests otherwise. Garbage
    /// collection then pauses until an administrator has reviewed the catalog (P5). The volumes are quarantined, so that each of
    /// their chunks is verified and they are sealed again.
    async fn detect_catalog_rollback(&self, zone: &SeaweedZone, probe: &ProbeResult) {
        let ahead: BTreeSet<u32> = probe.ahead.difference(&probe.quarantined_volumes).copied().collect();
        if ahead.is_empty() {
            return;
        }
        tracing::error!(zone = %self.name, volumes = ?ahead, "the catalog is older than the zone's data; garbage collection is paused until you run `cairn admin catalog reviewed`");
        let noted = match self.catalog.generations().await {
            Ok(generations) if generations.has_unreviewed_loss() => Ok(()),
            Ok(_) => self.catalog.note_restored().await,
            Err(error) => Err(error),
        };
        // The rollback must be recorded first: once the volumes are quarantined, no gateway reports it again.
        let probe_requested = match noted {
            Ok(()) => zone.suspect(&ahead, "the catalog was rolled back").await.map_err(|error| error.to_string()),
            Err(error) => Err(error.to_string()),
        };
        if let Err(why) = probe_requested {
            tracing::warn!(zone = %self.name, error = why, "cannot record the catalog's rollback; retrying with the next probe");
        }
    }

    /// Whether this gateway renews the zone's seals for all gateways. It is harmless if none or two do so for a while.
    async fn renews_seals(&self) -> bool {
        let store = self.serving.borrow().clone();
        match store {
            Some(store) => store.does(Work::Seal(self.zone)).await,
            None => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_volume_problem_has_one_notice() {
        let why = || "10.0.0.1:8080 has not answered in this look".to_owned();
        let probe = ProbeResult {
            began: Instant::now(),
            unverified: None,
            missing: BTreeSet::from([7]),
            unknown: BTreeMap::from([(3, why()), (4, why())]),
            quarantined_volumes: (1..=12).collect(),
            ahead: BTreeSet::new(),
        };
        let notices = notices(&probe);
        assert_eq!(notices.len(), 3, "{notices:?}");
        assert!(notices[0].starts_with("volume 7 is on no reachable server"), "{notices:?}");
        assert!(notices[1].starts_with("volumes 1, 2, 3, 4, 5, 6, 7, 8, 9, 10 and 2 more are quarantined"), "{notices:?}");
        assert_eq!(notices[2], "10.0.0.1:8080 has not answered in this look (2 volumes)");
    }
}
