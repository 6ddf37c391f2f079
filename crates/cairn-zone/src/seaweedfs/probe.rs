//! Probes a cluster: checks that it belongs to this zone, which volumes are online, and whether each still holds its recorded
//! data. In a large zone, a probe checks only the volumes that the [schedule](super::schedule) selects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::SeaweedZone;
use super::copy_states::Observed;
use super::core::{Core, incarnation_of};
use super::masters::{AssignError, Listing, Server};
use super::record::{ClusterRecord, VersionedRecord};
use super::schedule::{Finding, Schedule};
use super::trust::Verdict;
use super::verify::mark_quarantined;
use super::volume_check::{Renewal, VolumeResult, apply_result};
use crate::ZoneError;

/// Delay between a failure and the early probe that it triggers.
const EARLY_PROBE_DELAY: Duration = Duration::from_secs(1);
/// How many volumes are remembered as proofs of the cluster's identity.
const PROOFS_MAX: usize = 64;
/// A probe runs at least one concurrent check for every this many servers, because each server can have a volume to seal.
const SERVERS_PER_CHECK: usize = 4;

/// The result of a probe. A volume that it did not check has the result of its last check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeResult {
    /// When the probe started. All its observations are later than this.
    pub began: Instant,
    /// Why the cluster must not be written to, or `None` if it is verified as this zone's.
    pub unverified: Option<String>,
    /// Volumes that no server has, except those declared lost. Their chunks are unavailable.
    pub missing: BTreeSet<u32>,
    /// Volumes whose server responds but cannot read their seals, except those declared lost.
    pub unreadable: BTreeSet<u32>,
    /// Volumes in an unknown state, with the reason: an unresponsive server, an offline replica or erasure coding.
    pub unknown: BTreeMap<u32, String>,
    /// Quarantined volumes.
    pub quarantined_volumes: BTreeSet<u32>,
    /// Volumes with newer seals than the record. The record, and the catalog with it, has been rolled back (P5).
    pub ahead: BTreeSet<u32>,
    /// Volumes that lack their latest seal and are not quarantined, including those that are ahead (P8).
    pub unsealed: BTreeSet<u32>,
    /// The size of each of the incarnation's volumes as the master reports it, whether recorded or not. Empty unless the
    /// probe has listed them, which it does if a seal is missing or the access is not full.
    pub sizes: BTreeMap<u32, u64>,
    /// How many volumes have changed while this process was not probing, and are not checked yet. Each may lack its seal (P8).
    pub unchecked: usize,
}

/// A sample volume that is unavailable on its server, or is shorter than recorded. The schedule picks one volume of each server
/// as that server's *sample*.
struct Suspect {
    volume: u32,
    server: Server,
    /// `None` if the volume has shrunk.
    error: Option<ZoneError>,
}

/// The outcome of listing a cluster.
enum Listed {
    /// Nothing suggests that the cluster is not this zone's.
    Own(Listing),
    /// The cluster must not be written to, and the probe ends with this result.
    Refused(ProbeResult),
}

impl SeaweedZone {
    /// Probes the cluster and updates the cluster record. The result decides which volumes take writes. One gateway per store is
    /// enough to probe with `sealing`. The others record only data loss.
    ///
    /// # Errors
    /// [`ZoneError::Offline`] if no master responds or the record is unavailable. Nothing changes then, and writes stop after
    /// [`super::Settings::probe_age_max`]. [`ZoneError::Full`] if a new incarnation finds no free volume slot.
    pub fn probe(&self, sealing: bool) -> BoxFuture<'_, Result<ProbeResult, ZoneError>> {
        Box::pin(async move { self.core.probe(if sealing { Renewal::Changed } else { Renewal::Nothing }).await })
    }

    /// Probes with `sealing`, and renews one seal even if no volume has changed. Two such probes delete a seal that every earlier
    /// copy of the cluster record lists, so a gateway on such a copy notices that it is out of date (P8).
    ///
    /// # Errors
    /// As for [`SeaweedZone::probe`].
    pub fn probe_and_renew(&self) -> BoxFuture<'_, Result<ProbeResult, ZoneError>> {
        Box::pin(async move { self.core.probe(Renewal::AtLeastOne).await })
    }

    /// Waits for `interval`, or less after a server failure. Keeps the assigned volumes verified meanwhile.
    pub fn wait_for_next_probe(&self, interval: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            tokio::select! {
                () = tokio::time::sleep(interval) => {}
                () = async {
                    self.core.probe_requested.notified().await;
                    tokio::time::sleep(EARLY_PROBE_DELAY).await;
                } => {}
                () = self.core.renew_verifications() => {}
            }
        })
    }

    /// Probes at this interval, and earlier after a server failure. Never returns.
    pub async fn watch(&self, every: Duration, sealing: bool) {
        loop {
            self.wait_for_next_probe(every).await;
            match self.probe(sealing).await {
                Ok(ProbeResult { unverified: Some(why), .. }) => {
                    tracing::warn!(zone = self.core.zone.0, why, "not writing to the zone's SeaweedFS cluster");
                }
                Ok(_) => {}
                Err(error) => tracing::warn!(zone = self.core.zone.0, %error, "cannot probe the zone's SeaweedFS cluster"),
            }
        }
    }

    /// Deletes the collection of the current incarnation. For callers that only tested the cluster.
    ///
    /// # Errors
    /// [`ZoneError::Offline`] if the deletion was incomplete.
    pub async fn remove_incarnation(self) -> Result<(), ZoneError> {
        self.core.volumes.delete_collection(self.core.collection.clone()).await
    }

    /// Stops all writes. Call this when probing ends.
    pub fn close(&self) {
        self.core.closed.store(true, Ordering::SeqCst);
    }
}

impl Core {
    async fn probe(&self, renewal: Renewal) -> Result<ProbeResult, ZoneError> {
        let mut schedule = self.schedule.lock().await;
        let has_full_access = self.access().require_full_access().is_ok();
        let renewal = if has_full_access { renewal } else { Renewal::Nothing };
        let began = Instant::now();
        let has_lapsed = schedule.begin(began, self.settings.probe_age_max);
        let mut recorded = self.record_cache.load().await?;
        let failures = self.failures(&schedule.listing.servers);
        schedule.note_failures(failures);
        let is_sealer = renewal != Renewal::Nothing;
        let mut due = Vec::new();
        // Without the right to delete, the gateway is looking for the writes of another catalog (P8).
        let seeks_foreign_writes = !has_full_access && !schedule.is_catching_up();
        let mut must_list = has_lapsed || seeks_foreign_writes || schedule.needs_listing(&recorded);
        if !must_list {
            // A lookup is cheaper than a listing, and enough if it finds the due volumes.
            due = schedule.due(&recorded, self.in_use(began, is_sealer));
            must_list = match self.volumes.look_up_all(&due).await {
                Ok(located) => !schedule.relocate(&recorded.record, &due, located),
                Err(_) => true,
            };
        }
        if must_list {
            if let Some(refused) = self.renew_listing(&mut schedule, &mut recorded, began, has_lapsed).await? {
                return Ok(refused);
            }
            due = schedule.due(&recorded, self.in_use(began, is_sealer));
        }
        let (mut seen, suspects) = futures::join!(
            self.check_volumes(&schedule, &recorded.record, &due, renewal, must_list),
            self.contact_other_servers(&schedule, &recorded.record, &due)
        );
        seen.extend(self.unavailable_samples(&mut schedule, suspects).await);
        if let Some(why) = unverified_reason(&seen, &schedule.listing, &recorded.record) {
            for (volume, seen) in seen {
                let finding = if let VolumeResult::Unknown(why, _) = seen { Finding::Unavailable(why) } else { Finding::Missing };
                schedule.record(volume, Some(finding));
            }
            return Ok(self.unverified(schedule.report(began, &recorded, must_list), why));
        }
        self.conclude(&mut schedule, &recorded.record, seen, began).await?;
        schedule.finish(&recorded, began);
        let mut probed = schedule.report(began, &self.record_cache.seen(), must_list);
        if !must_list && !probed.unsealed.is_empty() {
            // A missing seal calls for a listing after all. Other volumes may differ from the record too, and the caller
            // compares the listed sizes with those of the next probe.
            schedule.take_listing(self.volumes.list_cluster().await?, &self.record_cache.seen(), true);
            probed = schedule.report(began, &self.record_cache.seen(), true);
        }
        self.publish_copy_states(&schedule, &recorded, &probed).await;
        if schedule.has_backlog() {
            self.probe_requested.notify_one();
        }
        // The copy states stay as published, because unsupported servers still serve reads.
        probed.unverified = self.lacks_supported_servers(&schedule.listing);
        self.trust.set_verdict(probed.unverified.clone().map_or(Verdict::Own(began), Verdict::Not));
        Ok(probed)
    }

    /// Lists the cluster for the schedule. Returns the probe's result if the cluster must not be written to.
    async fn renew_listing(
        &self,
        schedule: &mut Schedule,
        recorded: &mut Arc<VersionedRecord>,
        began: Instant,
        has_lapsed: bool,
    ) -> Result<Option<ProbeResult>, ZoneError> {
        let listed = self.list_own_cluster(recorded, began).await;
        match listed {
            Ok(Listed::Own(mut listing)) => {
                *self.retired.write() = std::mem::take(&mut listing.retired);
                schedule.take_listing(listing, recorded, has_lapsed);
                Ok(None)
            }
            Ok(Listed::Refused(probed)) => {
                self.retired.write().clear();
                Ok(Some(probed))
            }
            Err(error) => {
                self.retired.write().clear();
                self.observed.write().is_online = false;
                Err(error)
            }
        }
    }

    /// Publishes which volumes can be read. `recorded` is the record that the findings refer to, so that a volume which was
    /// declared lost meanwhile stays unavailable.
    async fn publish_copy_states(&self, schedule: &Schedule, recorded: &VersionedRecord, probed: &ProbeResult) {
        let mut unavailable = self.absent_lost_volumes(recorded).await;
        unavailable.extend(schedule.unavailable());
        let unverified = &probed.unsealed | &probed.unreadable;
        let listed = recorded.record.declared_lost.iter().filter(|volume| schedule.listing.volumes.contains_key(volume));
        *self.observed.write() = Observed { is_online: true, unavailable, unverified, listed_lost: listed.copied().collect() };
    }

    /// The volumes that this process writes to, and the announced ones. The sealing gateway checks every announced volume at
    /// every probe. Other gateways check an announced volume only when its watch is due to end.
    fn in_use(&self, now: Instant, is_sealer: bool) -> Vec<u32> {
        let due = if is_sealer { None } else { Some(now) };
        let mut volumes = self.record_cache.watched(due);
        volumes.extend(self.recent_assignments().iter().map(|assigned| assigned.volume));
        volumes
    }

    /// Lists the cluster, or returns the probe's result if it is not this zone's. Starts the incarnation if it has no volume yet.
    async fn list_own_cluster(&self, recorded: &mut Arc<VersionedRecord>, began: Instant) -> Result<Listed, ZoneError> {
        let refused = |why| self.unverified(ProbeResult::empty(began), why);
        let listing = self.volumes.list_cluster().await?;
        let is_starting = recorded.record.expected().next().is_none();
        if let Some(why) = self.ownership_conflict(&listing, is_starting) {
            return Ok(Listed::Refused(refused(why)));
        }
        if !is_starting {
            return Ok(Listed::Own(listing));
        }
        let foreign = self.foreign_volumes(&listing, &recorded.record).await?;
        if !foreign.is_empty() {
            // Another gateway of this catalog may have started the incarnation meanwhile.
            *recorded = self.record_cache.load().await?;
            if recorded.record.expected().next().is_some() {
                return Ok(Listed::Own(self.volumes.list_cluster().await?));
            }
            let sizes = listing.volumes.iter().map(|(volume, found)| (*volume, found.size)).collect();
            let probed = refused("another copy of the catalog has written to the cluster".to_owned());
            // The caller decides as for any volumes that are newer than the record (P8).
            let ahead = foreign.clone();
            return Ok(Listed::Refused(ProbeResult { unverified: None, ahead, unsealed: foreign, sizes, ..probed }));
        }
        if let Some(why) = self.access().read_only_reason() {
            return Ok(Listed::Refused(refused(why)));
        }
        let started = self.begin().await?;
        *recorded = self.record_cache.seen();
        match started {
            Ok(listing) => Ok(Listed::Own(listing)),
            Err(why) => Ok(Listed::Refused(refused(why))),
        }
    }

    /// Checks these volumes, and inspects their servers.
    async fn check_volumes(
        &self,
        schedule: &Schedule,
        record: &ClusterRecord,
        due: &[u32],
        renewal: Renewal,
        is_listing_current: bool,
    ) -> Vec<(u32, VolumeResult)> {
        let unresponsive = &Mutex::new(BTreeSet::new());
        let check = |volume: u32| async move {
            // Only one volume's seal is renewed even if the volume is unchanged. The others get at most `Renewal::Changed`.
            let renewal = if schedule.always_renewed == Some(volume) { renewal } else { renewal.min(Renewal::Changed) };
            let found = schedule.listing.volumes.get(&volume);
            let known = record.volumes.get(&volume)?;
            Some((volume, self.probe_volume(volume, known, found, is_listing_current, renewal, unresponsive).await))
        };
        let parallelism = self.settings.parallelism.max(schedule.listing.servers.len() / SERVERS_PER_CHECK).max(1);
        let checks = stream::iter(due.iter().copied()).map(check).buffer_unordered(parallelism);
        let seen: Vec<(u32, VolumeResult)> = checks.collect::<Vec<_>>().await.into_iter().flatten().collect();
        let present: Vec<u32> = seen.iter().filter(|(_, seen)| seen.has_seal()).map(|(volume, _)| *volume).collect();
        if !present.is_empty() {
            self.inspect_servers(&schedule.listing, &present, |server| unresponsive.lock().contains(&server.http)).await;
            *self.trust.proofs.lock() = present.iter().copied().step_by(present.len().div_ceil(PROOFS_MAX)).collect();
        }
        seen
    }

    /// Sends one request to each server whose sample is not `due`. That keeps a connection open, which shows when the server
    /// restarts (L13). Returns the samples that are unavailable or have shrunk.
    async fn contact_other_servers(&self, schedule: &Schedule, record: &ClusterRecord, due: &[u32]) -> Vec<Suspect> {
        let checks = schedule.other_samples(record, due).into_iter().map(|(server, volume)| async move {
            let recorded = record.volumes.get(&volume)?.mark;
            match self.mark(volume, &server).await {
                Ok(mark) => mark.is_behind(recorded).then_some(Suspect { volume, server, error: None }),
                Err(error) => Some(Suspect { volume, server, error: Some(error) }),
            }
        });
        futures::future::join_all(checks).await.into_iter().flatten().collect()
    }

    /// Schedules the suspects, and returns those that are unavailable and have not moved. A command that waits for one probe
    /// must not find a zone healthy whose server has just failed to respond.
    async fn unavailable_samples(&self, schedule: &mut Schedule, suspects: Vec<Suspect>) -> Vec<(u32, VolumeResult)> {
        let volumes: Vec<u32> = suspects.iter().map(|suspect| suspect.volume).collect();
        let located = self.volumes.look_up_all(&volumes).await.unwrap_or_default();
        schedule.suspect_samples(volumes);
        let mut unavailable = Vec::new();
        for Suspect { volume, server, error } in suspects {
            let has_moved = located.get(&volume).is_some_and(|servers| !servers.contains(&server));
            if !has_moved && let Some(error) = error {
                unavailable.push((volume, VolumeResult::Unknown(error.to_string(), false)));
            }
        }
        unavailable
    }

    fn unverified(&self, probed: ProbeResult, why: String) -> ProbeResult {
        self.observed.write().is_online = false;
        self.trust.set_verdict(Verdict::Not(why.clone()));
        ProbeResult { unverified: Some(why), ..probed }
    }

    /// Checks the collection names for evidence that the cluster is not this zone's.
    fn ownership_conflict(&self, listing: &Listing, is_starting: bool) -> Option<String> {
        let incarnations: BTreeSet<_> = listing.collections.iter().filter_map(|name| incarnation_of(self.store, name)).collect();
        let own = self.zone;
        let current = self.incarnation;
        if let Some((_, later)) = incarnations.iter().find(|(zone, incarnation)| *zone == own && *incarnation > current) {
            return Some(format!(
                "the cluster holds chunks of the zone's incarnation {}, but the catalog records {}: the catalog is older than the cluster",
                later.0, current.0
            ));
        }
        // A starting zone yields to any other zone on the cluster. It checks again after it has created its first volumes, so of
        // two zones that start together, the later one sees the other. A running zone yields only to a zone with a lower index.
        let (other, incarnation) = incarnations.into_iter().find(|(zone, _)| *zone != own && (is_starting || *zone < own))?;
        Some(format!(
            "the cluster holds volumes of this store's zone number {} (incarnation {}), and two zones on one cluster fail together. \
             Give each zone its own cluster, or remove leftover volumes with SeaweedFS's collection.delete",
            u64::from(other.0) + 1,
            incarnation.0
        ))
    }

    /// Starts an incarnation: has a volume created, checks again for another zone, and only then records the volume. The inner
    /// error says why the cluster must not be written to.
    async fn begin(&self) -> Result<Result<Listing, String>, ZoneError> {
        let assigned = self.assignments.take(1).await.map_err(|error| match error {
            AssignError::Full(why) => ZoneError::Full(why),
            AssignError::Later(why) | AssignError::NoMaster(why) => ZoneError::Offline(why),
        })?;
        let listing = self.volumes.list_cluster().await?;
        if let Some(why) = self.ownership_conflict(&listing, true) {
            return Ok(Err(why));
        }
        if let Some(why) = self.refusal(assigned.volume, &assigned.servers).await? {
            return Ok(Err(why));
        }
        self.write_first_seal(assigned.volume, &assigned.servers, true).await?;
        Ok(Ok(listing))
    }

    /// Saves a probe's results and enables writes to the verified volumes. The results refer to the record at the start of the
    /// probe. A volume that was sealed or released since is left to the next probe.
    async fn conclude(
        &self,
        schedule: &mut Schedule,
        recorded: &ClusterRecord,
        seen: Vec<(u32, VolumeResult)>,
        began: Instant,
    ) -> Result<(), ZoneError> {
        let mut verified = Vec::new();
        let mut behind = Vec::new();
        let mut findings = Vec::new();
        let mut missed = self.trust.missed.lock().clone();
        let has_full_access = self.access().require_full_access().is_ok();
        for (volume, seen) in seen {
            let Some(known) = recorded.volumes.get(&volume) else { continue };
            let finding = match seen {
                VolumeResult::Verified(found) => {
                    missed.remove(&volume);
                    verified.push((volume, found));
                    findings.push((volume, None));
                    continue;
                }
                VolumeResult::Missing => Some(Finding::Missing),
                VolumeResult::Unreadable => Some(Finding::Unreadable),
                VolumeResult::Unknown(why, has_seal) => Some(schedule.inconclusive(volume, why, has_seal)),
                VolumeResult::Ahead => Some(Finding::Ahead(known.seal)),
                // One miss can be transient, for example while a volume loads. Two in a row are not.
                VolumeResult::Behind(why, is_conclusive) if is_conclusive || (has_full_access && missed.contains(&volume)) => {
                    behind.push((volume, known, why));
                    None
                }
                VolumeResult::Behind(why, _) => {
                    if missed.insert(volume) || has_full_access {
                        self.probe_requested.notify_one();
                    }
                    Some(Finding::Behind(known.seal, why))
                }
            };
            findings.push((volume, finding));
            self.trust.distrust(volume);
        }
        let apply = |record: &mut ClusterRecord| {
            for (volume, known, why) in &behind {
                mark_quarantined(record, *volume, known, why);
            }
            let mut applied = BTreeSet::new();
            for (volume, found) in &verified {
                if apply_result(record, *volume, found) {
                    applied.insert(*volume);
                }
            }
            applied
        };
        let assigned: Vec<u32> = self.recent_assignments().iter().map(|assigned| assigned.volume).collect();
        let deleted_from = std::mem::take(&mut *self.trust.deleted_from.lock()).into_iter().take(self.settings.volumes_per_probe);
        let changing: Vec<u32> = assigned.iter().copied().chain(deleted_from).collect();
        let applied = self.record_cache.update_and_announce(&changing, apply).await?;
        for (volume, finding) in findings {
            schedule.record(volume, finding);
        }
        let is_large = self.record_cache.is_large();
        for (volume, found) in verified {
            if found.has_refused_seal {
                schedule.request_listing();
            }
            if !applied.contains(&volume) {
                if let Some(seal) = found.seal {
                    // Another gateway sealed it in the meantime. The next write checks that seal first.
                    self.trust.distrust(volume);
                    let _ = self.remove(&[seal.fid(volume)]).await;
                }
                continue;
            }
            if !found.is_unsealed {
                self.record_cache.end_watch(volume, began);
            }
            self.trust.forget(&found.covered);
            // In a large zone, the gateway trusts only the volumes that it writes to.
            if !is_large || assigned.contains(&volume) || !self.trust.fresh(volume).is_empty() {
                self.trust.trust(volume, found.failures);
            }
        }
        for (volume, _, why) in behind.into_iter().filter(|(_, known, _)| known.quarantine.is_none()) {
            tracing::error!(
                volume,
                why,
                "a volume has lost durable data and is quarantined: it takes no writes until its chunks are verified"
            );
        }
        *self.trust.missed.lock() = missed;
        Ok(())
    }
}

impl ProbeResult {
    /// The reasons in [`ProbeResult::unknown`], except those that only say that the volume is quarantined.
    pub fn unknown_reasons(&self) -> impl Iterator<Item = &String> {
        self.unknown.iter().filter(|(volume, why)| **why != super::volume_check::quarantine_reason(**volume)).map(|(_, why)| why)
    }

    /// The result of a probe that has found nothing.
    #[must_use]
    pub fn empty(began: Instant) -> Self {
        let (missing, unreadable, unknown, quarantined_volumes, ahead, unsealed, sizes) = Default::default();
        Self { began, unverified: None, missing, unreadable, unknown, quarantined_volumes, ahead, unsealed, sizes, unchecked: 0 }
    }
}

/// Why the cluster cannot be verified as this zone's. One volume with a recorded seal is enough to verify it.
fn unverified_reason(seen: &[(u32, VolumeResult)], listing: &Listing, record: &ClusterRecord) -> Option<String> {
    if seen.iter().any(|(_, seen)| seen.has_seal()) {
        return None;
    }
    if listing.servers.is_empty() {
        return Some("the cluster's master knows no volume server".to_owned());
    }
    if let Some(why) = seen.iter().find_map(|(_, seen)| if let VolumeResult::Unknown(why, _) = seen { Some(why) } else { None }) {
        return Some(format!("no volume of the cluster can be checked: {why}"));
    }
    Some(format!(
        "the cluster has none of its {} recorded volumes: all its volume servers are offline, or it is another cluster",
        record.expected().count()
    ))
}
