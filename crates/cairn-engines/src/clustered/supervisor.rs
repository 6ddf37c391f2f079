//! Keeps one zone's SeaweedFS cluster open across the zone's incarnations, and probes it. Nothing is written to a cluster before
//! its first probe.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::CatalogResult;
use cairn_catalog::postgres::PostgresCatalog;
use cairn_disk::Environment;
use cairn_jobs::{Context, Job, JobError, Round};
use cairn_types::{Incarnation, StoreId, ZoneIndex, ZoneName};
use cairn_zone::ZoneError;
use cairn_zone::seaweedfs::{Access, Cluster, Opening, ProbeResult, SEAL_MISSING, SeaweedZone, Settings};
use futures::future::BoxFuture;
use parking_lot::RwLock;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::Incarnations;
use super::cluster_record::ClusterRecord;
use super::drains::FirstZone;
use super::ownership::{Decision, OBSERVATION_PERIOD, Ownership, Seals};
use super::takeover::Takeover;
use crate::embedded::ZoneSlot;

/// The delay before a failed open is retried.
pub(super) const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The most volumes that a notice lists by number.
const VOLUMES_LISTED_MAX: usize = 10;
/// Why a cluster is read-only (P8).
const BACKUP_TEST: &str = "the gateway runs with --test-backup";
const OTHER_CATALOG: &str = "another copy of the catalog has written to this cluster. If you restored the catalog and no other \
    copy is in use, run `cairn admin catalog restored`. Otherwise check the database and the zone's masters in the configuration";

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
pub struct ClusterState {
    pub(super) observation: RwLock<Observation>,
    /// Wakes the supervisor for an early probe.
    probe_request: Notify,
    /// When the last finished probe began.
    last_probe_began: watch::Sender<Option<Instant>>,
}

pub(super) struct Observation {
    pub ownership: Ownership,
    /// An administrator's request, until the supervisor has carried it out.
    pub takeover: Option<Takeover>,
    pub is_backup_test: bool,
    /// See [`ProbeResult::unchecked`].
    pub unchecked: usize,
    phase: Phase,
    /// When the phase began.
    since: Instant,
    notices: Vec<String>,
    missing: BTreeSet<u32>,
    quarantined: BTreeSet<u32>,
    zone: Option<SeaweedZone>,
}

impl ClusterState {
    pub(super) fn new(is_backup_test: bool) -> Self {
        let observation = Observation {
            ownership: Ownership::default(),
            takeover: None,
            is_backup_test,
            unchecked: 0,
            phase: Phase::Opening,
            since: Instant::now(),
            notices: Vec::new(),
            missing: BTreeSet::new(),
            quarantined: BTreeSet::new(),
            zone: None,
        };
        Self { observation: RwLock::new(observation), probe_request: Notify::new(), last_probe_began: watch::Sender::default() }
    }

    /// Requests a probe, and waits for its result. A failure to open the cluster counts as a result.
    pub async fn refresh(&self) {
        let requested = Instant::now();
        self.probe_request.notify_one();
        let _ = self.last_probe_began.subscribe().wait_for(|began| *began >= Some(requested)).await;
    }

    pub(super) async fn wait_for_first_probe(&self) {
        let _ = self.last_probe_began.subscribe().wait_for(Option::is_some).await;
    }

    pub(super) fn request(&self, takeover: Takeover) {
        self.observation.write().takeover = Some(takeover);
        self.probe_request.notify_one();
    }

    /// Whether some volume lacks the seal that the catalog has recorded, and is not quarantined yet (P8).
    pub fn differs_from_catalog(&self) -> bool {
        self.observation.read().ownership.seals() == Seals::Differ
    }

    /// Whether the latest probe has checked every volume, and has found the seals that the catalog records (P8).
    pub(super) fn has_every_seal(&self) -> bool {
        let seen = self.observation.read();
        seen.phase == Phase::Serving && seen.ownership.seals() == Seals::Match && seen.unchecked == 0 && seen.notices.is_empty()
    }

    /// The result of the latest probe.
    pub fn phase(&self) -> Phase {
        self.observation.read().phase.clone()
    }

    /// How long the phase has lasted. A change of its reason does not restart the count.
    pub fn lasts(&self) -> Duration {
        self.observation.read().since.elapsed()
    }

    /// One sentence for each problem with the cluster's volumes.
    pub fn notices(&self) -> Vec<String> {
        self.observation.read().notices.clone()
    }

    /// Volumes that have lost data and are being verified.
    pub fn quarantined(&self) -> BTreeSet<u32> {
        self.observation.read().quarantined.clone()
    }

    /// Volumes that are on no server, or whose server cannot read their seals.
    pub fn missing(&self) -> BTreeSet<u32> {
        self.observation.read().missing.clone()
    }

    /// The number of unsupported volume servers that the zone uses or has refused.
    pub fn unsupported_servers(&self) -> usize {
        self.observation.read().zone.as_ref().map_or(0, |zone| zone.unsupported_servers().len())
    }

    /// Whether the cluster has not changed over to TLS yet (ADR 124).
    pub fn awaits_tls(&self) -> bool {
        self.observation.read().zone.as_ref().is_some_and(SeaweedZone::awaits_tls)
    }

    /// The zone's engine, while its cluster is open.
    pub fn zone(&self) -> Option<SeaweedZone> {
        self.observation.read().zone.clone()
    }

    /// Declares missing volumes lost. Fails if one of them is not missing.
    pub async fn decommission(&self, volumes: &BTreeSet<u32>) -> Result<(), String> {
        let (zone, missing) = {
            let seen = self.observation.read();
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
        let mut seen = self.observation.write();
        let phase = match probe {
            Ok(probe) => {
                seen.notices = notices(zone, &probe);
                seen.missing = &probe.missing | &probe.unreadable;
                seen.quarantined = probe.quarantined_volumes;
                seen.unchecked = probe.unchecked;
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
fn notices(zone: &ZoneName, probe: &ProbeResult) -> Vec<String> {
    let ProbeResult { missing, unreadable, quarantined_volumes, ahead, .. } = probe;
    let mut all = Vec::new();
    let mut add_notice = |volumes: Vec<u32>, message: &str| {
        if volumes.is_empty() {
            return;
        }
        let listed: Vec<String> = volumes.iter().take(VOLUMES_LISTED_MAX).map(ToString::to_string).collect();
        let more = volumes.len().saturating_sub(listed.len());
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        let (noun, verb) = if volumes.len() == 1 { ("volume", "is") } else { ("volumes", "are") };
        all.push(format!("{noun} {}{more} {verb} {message}", listed.join(", ")));
    };
    let give_up = format!("If the disk is lost, replace it and run `cairn admin zone replace {zone} --missing`");
    add_notice(missing.iter().copied().collect(), &format!("on no reachable server. Start the server. {give_up}"));
    add_notice(
        unreadable.iter().copied().collect(),
        &format!("unreadable, although the server responds. Check the server's log and its disk. {give_up}"),
    );
    add_notice(
        quarantined_volumes.iter().copied().collect(),
        "quarantined after losing acknowledged writes. Keep the server running while Cairn verifies and repairs the chunks",
    );
    add_notice(
        ahead.iter().copied().collect(),
        "newer than the catalog's record: was the catalog restored from a backup? See `cairn admin catalog status`",
    );
    let mut reasons: BTreeMap<&str, u32> = BTreeMap::new();
    for why in probe.unknown_reasons() {
        *reasons.entry(why).or_default() += 1;
    }
    all.extend(reasons.into_iter().take(VOLUMES_LISTED_MAX).map(|(why, count)| match count {
        1 => format!("{why}. If this persists, check the volume server"),
        count => format!("{why} ({count} volumes). If this persists, check the volume server"),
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
    /// The states of the other two zones.
    pub others: Vec<Arc<ClusterState>>,
    /// Set in an additional database.
    pub(super) first: Option<FirstZone>,
    pub incarnations: watch::Receiver<Incarnations>,
    pub context: Arc<Context>,
}

impl Job for ClusterSupervisor {
    fn round(&mut self) -> Round<'_> {
        Box::pin(self.supervise())
    }

    fn stop(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async { self.slot.clear("the gateway is stopping".to_owned()) })
    }
}

impl ClusterSupervisor {
    /// Keeps the cluster open for as long as the zone's current incarnation lasts.
    async fn supervise(&self) -> Result<bool, JobError> {
        self.close("its supervisor is restarting");
        let mut incarnations = self.incarnations.clone();
        // The incarnation is 0, which means unknown, while an additional database is closed.
        let incarnation = incarnations.wait_for(|all| all[self.zone.get()] != Incarnation(0)).await?[self.zone.get()];
        let began = Instant::now();
        if matches!(self.state.phase(), Phase::Opening) {
            self.slot.begin_opening(Arc::default());
        }
        let (zone, memory) = self.open(incarnation).await.inspect_err(|error| {
            self.state.record_probe(&self.name, Err(error.clone()));
            self.state.last_probe_began.send_replace(Some(began));
            self.slot.clear(error.to_string());
        })?;
        self.start_observing(&zone);
        tokio::select! {
            () = self.probe_forever(&zone, &memory) => {}
            Ok(_) = incarnations.wait_for(|incarnations| incarnations[self.zone.get()] != incarnation) => {
                tracing::info!(zone = %self.name, "the zone has a new incarnation");
            }
        }
        self.close("a new incarnation is starting");
        Ok(true)
    }

    /// Stops all writes to the open cluster, if there is one. A new round finds it open if the previous round panicked.
    fn close(&self, reason: &str) {
        let Some(zone) = self.state.observation.write().zone.take() else { return };
        zone.close();
        self.slot.clear(reason.to_owned());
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

    fn start_observing(&self, zone: &SeaweedZone) {
        let mut seen = self.state.observation.write();
        seen.zone = Some(zone.clone());
        seen.ownership = Ownership::default();
        seen.takeover = None;
        if seen.is_backup_test {
            zone.set_access(Access::ReadOnly(BACKUP_TEST.to_owned()));
        } else if zone.is_new() {
            seen.ownership.confirm();
            // The deadline has already passed, so the gateway may renew seals, but deletes nothing until a probe extends it.
            zone.set_access(Access::FullUntil(Instant::now()));
        } else {
            zone.set_access(Access::AppendOnly);
        }
    }

    /// Probes the cluster forever. The zone is in use after the first probe, whatever its result, because the engine itself
    /// decides which volumes may be written.
    async fn probe_forever(&self, zone: &SeaweedZone, memory: &ClusterRecord) {
        let mut has_renewed = false;
        let mut is_in_use = false;
        let is_new = zone.is_new();
        loop {
            self.context.record_progress();
            let began = Instant::now();
            let takeover = self.state.observation.read().takeover;
            if let Some(takeover) = takeover {
                self.take_over(zone, takeover).await;
            }
            let had_full_access = zone.has_full_access();
            let can_renew = had_full_access && self.state.observation.read().ownership.seals() == Seals::Match;
            let renews = self.renews_seals(can_renew).await || zone.is_new();
            let probe = if renews { zone.probe_and_renew().await } else { zone.probe(false).await };
            // A catalog failure says nothing about the cluster, so the previous state stays.
            let has_catalog_failed = probe.is_err() && memory.has_failed();
            if !has_catalog_failed {
                self.apply_probe(zone, probe).await;
            }
            self.follow_drains(zone, is_in_use, is_new).await;
            self.slot.fill(Arc::new(zone.clone()));
            is_in_use = true;
            self.state.last_probe_began.send_replace(Some(began));
            if takeover.is_some() {
                self.state.observation.write().takeover = None;
            }
            // The first two renewals follow the observation without a pause. A gateway on a copy of the catalog may have started
            // just after this one. The renewals delete the seal that the copy records, before that gateway's observation ends.
            let is_first_renewal = had_full_access && renews && !has_renewed;
            has_renewed |= is_first_renewal;
            let has_gained_full_access = !had_full_access && zone.has_full_access();
            if is_first_renewal || has_gained_full_access {
                continue;
            }
            tokio::select! {
                () = zone.wait_for_next_probe(self.probe_interval) => {}
                () = self.state.probe_request.notified() => {}
            }
        }
    }

    /// Sets the zone's access from a probe, and publishes the result.
    async fn apply_probe(&self, zone: &SeaweedZone, mut result: Result<ProbeResult, ZoneError>) {
        if let Ok(probe) = &mut result
            && probe.unverified.is_none()
        {
            probe.unverified = self.limit_access(zone, probe).await;
        } else {
            self.state.observation.write().ownership.probe_failed();
        }
        self.state.record_probe(&self.name, result);
    }

    /// An additional database follows the drains before it first writes to the zone, and after each later probe (B19).
    async fn follow_drains(&self, zone: &SeaweedZone, is_in_use: bool, is_new: bool) {
        let Some(first) = &self.first else { return };
        let has_outage = self.catalog.outage().is_some() || first.catalog.outage().is_some();
        if self.state.phase() != Phase::Serving || (is_in_use && has_outage) {
            return;
        }
        loop {
            match first.copy_drains(self.zone, &*self.catalog, zone).await {
                Ok(true) => return,
                // A zone with data must serve reads while the first database's zone awaits a takeover.
                Ok(false) if !is_new => return,
                Ok(false) => {}
                // A new database cannot record a drain until it has the store's format.
                Err(error) => tracing::warn!(zone = %self.name, %error, "cannot copy the first database's drains; retrying"),
            }
            if is_in_use {
                return;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Sets the access that a probe justifies (P8). Returns the reason if the cluster is read-only.
    async fn limit_access(&self, zone: &SeaweedZone, probe: &ProbeResult) -> Option<String> {
        let others: Vec<Seals> = self.others.iter().map(|other| other.observation.read().ownership.seals()).collect();
        let (decision, unsealed, is_backup_test) = {
            let mut seen = self.state.observation.write();
            (seen.ownership.decide(probe, &others), seen.ownership.unsealed(), seen.is_backup_test)
        };
        let reason = if is_backup_test {
            Some(BACKUP_TEST)
        } else if decision == Decision::Refuse {
            Some(OTHER_CATALOG)
        } else {
            None
        };
        let access = match reason {
            Some(reason) => Access::ReadOnly(reason.to_owned()),
            None if decision == Decision::Own => Access::FullUntil(probe.began + OBSERVATION_PERIOD),
            None => Access::AppendOnly,
        };
        zone.set_access(access);
        let recorded = match decision {
            Decision::Refuse => self.pause_garbage_collection(&unsealed).await.map_err(|error| error.to_string()),
            Decision::Quarantine if !is_backup_test => {
                tracing::error!(zone = %self.name, volumes = ?unsealed, "volumes have lost durable data and are quarantined: they take no writes until their chunks are verified");
                zone.disregard_foreign_volumes(&unsealed).await;
                zone.quarantine(&unsealed, SEAL_MISSING).await.map_err(|error| error.to_string())
            }
            _ => Ok(()),
        };
        if let Err(error) = recorded {
            tracing::warn!(zone = %self.name, error, "cannot record that the zone differs from the catalog; retrying with the next probe");
        }
        reason.map(str::to_owned)
    }

    /// Makes the catalog await an administrator's review, because the catalog may be outdated instead of the zone (P5).
    async fn pause_garbage_collection(&self, volumes: &BTreeSet<u32>) -> CatalogResult<()> {
        // Nothing needs to be recorded if an unreviewed generation already pauses garbage collection. An unattested timeline does
        // not count, because its review can end without an administrator.
        let generations = self.catalog.generations().await?;
        if generations.now > generations.reviewed {
            return Ok(());
        }
        tracing::error!(zone = %self.name, ?volumes, "the catalog may be older than the zone's data; garbage collection is paused, see `cairn admin catalog status`");
        self.catalog.note_restored().await
    }

    /// Carries out an administrator's takeover of the cluster. A volume that cannot be resealed stays quarantined. After any
    /// other failure, the next probe finds the same difference.
    async fn take_over(&self, zone: &SeaweedZone, takeover: Takeover) {
        let volumes = self.state.observation.read().ownership.unsealed();
        if let Err(error) = zone.quarantine(&volumes, "the catalog was restored").await {
            return tracing::warn!(zone = %self.name, %error, "cannot take over the SeaweedFS cluster");
        }
        self.state.observation.write().ownership.confirm();
        // As in `start_observing`, this allows renewals of seals, but no deletions yet.
        zone.set_access(Access::FullUntil(Instant::now()));
        if zone.disregard_foreign_volumes(&volumes).await || takeover == Takeover::Quarantine {
            return;
        }
        for volume in volumes {
            if let Err(error) = zone.release_quarantine(volume).await {
                tracing::warn!(zone = %self.name, volume, %error, "cannot seal a volume for the restored catalog; it stays quarantined");
            }
        }
    }

    /// Whether this gateway renews the zone's seals for all gateways. It is harmless if none or two do so for a while.
    /// A gateway that cannot renew them leaves the lease to another.
    async fn renews_seals(&self, can_renew: bool) -> bool {
        if !can_renew {
            // If the catalog is unavailable, the next probe releases the lease.
            let _ = self.context.release_lease().await;
            return false;
        }
        self.context.has_lease().await.unwrap_or(false)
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
            unreadable: BTreeSet::from([20]),
            unknown: BTreeMap::from([(3, why()), (4, why()), (5, "volume 5 is quarantined".to_owned())]),
            quarantined_volumes: (1..=12).collect(),
            ahead: BTreeSet::new(),
            unsealed: BTreeSet::new(),
            sizes: BTreeMap::new(),
            unchecked: 0,
        };
        let notices = notices(&"gland".parse().unwrap(), &probe);
        assert_eq!(notices.len(), 4, "{notices:?}");
        assert!(notices[0].starts_with("volume 7 is on no reachable server"), "{notices:?}");
        assert!(notices[1].starts_with("volume 20 is unreadable") && notices[1].contains("gland --missing"), "{notices:?}");
        assert!(notices[2].starts_with("volumes 1, 2, 3, 4, 5, 6, 7, 8, 9, 10 and 2 more are quarantined"), "{notices:?}");
        assert!(notices[3].starts_with("10.0.0.1:8080 has not answered in this look (2 volumes)."), "{notices:?}");
    }
}
