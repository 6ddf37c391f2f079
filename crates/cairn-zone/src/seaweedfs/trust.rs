//! Decides which volumes may be written to (L7).
//!
//! A volume takes a write only if all of these hold:
//!
//! - It is durably in the shared cluster record, and is neither quarantined nor declared lost.
//! - Each of its assigned servers has recently returned its latest seal, and has since neither failed a request nor closed a
//!   connection.
//! - If a server has failed, the chunks that this process wrote after that seal are still there.
//! - The last probe verified the cluster and is not older than [`super::Settings::probe_age_max`].
//!
//! Even between probes, this prevents writes to a server that returned with less data, to another cluster at the same address,
//! and to another volume with the same number.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::assignments::Assigned;
use super::core::Core;
use super::format::Fid;
use super::masters::Server;
use super::memory::{Known, Memory};
use super::seal::{Checked, Sealed, names};
use crate::ZoneError;

/// How many of this process's latest chunks per volume are checked after a server failure. They include the volume's last write
/// unless more than this many were concurrent.
const RECENT_WRITES_MAX: usize = 16;
/// How many recorded volumes are tried when verifying the cluster's identity. One seal is enough.
const PROOFS_MAX: usize = 3;
/// How often the ages of the verifications are checked between probes.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);

/// The last probe's verdict on the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// No probe has run yet.
    NotProbed,
    /// Verified as this zone's, by a probe that started at this time.
    Own(Instant),
    /// Must not be written to, for this reason.
    Not(String),
}

/// The failure count of each of a volume's servers at the time of a check.
pub type Epochs = BTreeMap<String, u64>;

struct Trusted {
    epochs: Epochs,
    since: Instant,
    /// Writes are disabled, but the failure counts are kept.
    over: bool,
}

/// This process's verification state of the cluster and its volumes.
pub struct Trust {
    verdict: Mutex<Verdict>,
    volumes: Mutex<HashMap<u32, Trusted>>,
    fresh: Mutex<HashMap<u32, VecDeque<Fid>>>,
    /// Volumes whose latest seal the last probe did not find.
    pub missed: Mutex<HashSet<u32>>,
    /// Serializes the verification of each volume.
    verifying: Mutex<HashMap<u32, Arc<tokio::sync::Mutex<()>>>>,
    /// Serializes probes.
    pub looking: tokio::sync::Mutex<()>,
}

impl Default for Trust {
    fn default() -> Self {
        Self {
            verdict: Mutex::new(Verdict::NotProbed),
            volumes: Mutex::default(),
            fresh: Mutex::default(),
            missed: Mutex::default(),
            verifying: Mutex::default(),
            looking: tokio::sync::Mutex::default(),
        }
    }
}

impl Trust {
    /// Records a probe's verdict.
    pub fn set_verdict(&self, verdict: Verdict) {
        if !matches!(verdict, Verdict::Own(_)) {
            self.volumes.lock().values_mut().for_each(|trusted| trusted.over = true);
        }
        *self.verdict.lock() = verdict;
    }

    /// Records a chunk that this process has written.
    pub fn confirmed(&self, fid: Fid) {
        let mut fresh = self.fresh.lock();
        let fids = fresh.entry(fid.volume).or_default();
        fids.push_back(fid);
        if fids.len() > RECENT_WRITES_MAX {
            fids.pop_front();
        }
    }

    /// This process's latest chunks in a volume since its latest seal.
    pub fn fresh(&self, volume: u32) -> Vec<Fid> {
        self.fresh.lock().get(&volume).map(|fids| fids.iter().copied().collect()).unwrap_or_default()
    }

    /// Stops tracking chunks that a seal covers or that were deleted.
    pub fn forget(&self, fids: &[Fid]) {
        let mut fresh = self.fresh.lock();
        for fid in fids {
            if let Some(known) = fresh.get_mut(&fid.volume) {
                known.retain(|known| known != fid);
            }
        }
        fresh.retain(|_, fids| !fids.is_empty());
    }

    /// Marks a volume as verified. `epochs` are its servers' failure counts from before the check.
    pub fn trust(&self, volume: u32, epochs: Epochs) {
        self.volumes.lock().insert(volume, Trusted { epochs, since: Instant::now(), over: false });
    }

    /// Disables writes to a volume.
    pub fn distrust(&self, volume: u32) {
        if let Some(trusted) = self.volumes.lock().get_mut(&volume) {
            trusted.over = true;
        }
    }

    /// Whether none of a volume's servers has failed since its last verification.
    fn has_no_new_failure(&self, volume: u32, epochs: &Epochs) -> bool {
        self.volumes.lock().get(&volume).is_some_and(|trusted| trusted.epochs == *epochs)
    }
}

impl Core {
    /// The current failure counts of these servers.
    pub fn epochs(&self, servers: &[Server]) -> Epochs {
        let count = |server: &Server| self.failures.count(&server.http) + self.failures.count(&server.grpc);
        servers.iter().map(|server| (server.http.clone(), count(server))).collect()
    }

    /// Checks that a volume may be written to, verifying it first if needed. Returns its servers' failure counts.
    ///
    /// # Errors
    /// [`ZoneError::Offline`] if another volume may work; [`ZoneError::Refused`] if none will.
    pub async fn may_write(&self, assigned: &Assigned) -> Result<Epochs, ZoneError> {
        self.verify_if_older(assigned, self.settings.trust_age_max).await
    }

    /// Verifies recently assigned volumes again before their verification expires, which saves the next write a round trip. A
    /// volume that has failed is left to the next probe or write. Never returns.
    pub async fn renew_verifications(&self) {
        loop {
            tokio::time::sleep(RENEWAL_INTERVAL).await;
            let recent = self.assignments.recent();
            let healthy = recent.iter().filter(|assigned| self.trusted(assigned, Duration::MAX).is_some());
            // A failed verification disables writes to its volume and requests a probe.
            join_all(healthy.map(|assigned| self.verify_if_older(assigned, self.settings.trust_age_max / 2))).await;
        }
    }

    async fn verify_if_older(&self, assigned: &Assigned, age_max: Duration) -> Result<Epochs, ZoneError> {
        self.may_write_anywhere()?;
        if let Some(epochs) = self.trusted(assigned, age_max) {
            return Ok(epochs);
        }
        let verifying = self.trust.verifying.lock().entry(assigned.volume).or_default().clone();
        let _guard = verifying.lock().await;
        if let Some(epochs) = self.trusted(assigned, age_max) {
            return Ok(epochs);
        }
        let volume = assigned.volume;
        let recorded = self.record_cache.seen();
        if recorded.memory.given_up.contains(&volume) {
            return Err(ZoneError::Offline(format!("volume {volume} was declared lost")));
        }
        let known = match recorded.memory.volumes.get(&volume) {
            Some(known) => known.clone(),
            None => self.adopt(volume, &assigned.servers).await?,
        };
        let found = self.verify_volume(volume, &assigned.servers, &known).await;
        if found.is_ok() {
            return found;
        }
        // Another gateway may have sealed it since.
        match self.record_cache.load().await?.memory.volumes.get(&volume) {
            Some(now) if now.seal != known.seal => self.verify_volume(volume, &assigned.servers, now).await,
            _ => found,
        }
    }

    /// Checks that the cluster may be written to.
    pub fn may_write_anywhere(&self) -> Result<(), ZoneError> {
        if self.closed.load(Ordering::SeqCst) {
            return Err(ZoneError::Refused("the zone was closed".to_owned()));
        }
        if let Some(reason) = self.read_only_reason() {
            return Err(ZoneError::Refused(reason));
        }
        let age_max = self.settings.probe_age_max;
        match &*self.trust.verdict.lock() {
            Verdict::Own(since) if since.elapsed() <= age_max => Ok(()),
            Verdict::Own(_) => Err(ZoneError::Refused(format!("no probe of the cluster has succeeded for {age_max:?}"))),
            Verdict::NotProbed => Err(ZoneError::Refused("the cluster has not been probed yet".to_owned())),
            Verdict::Not(why) => Err(ZoneError::Refused(why.clone())),
        }
    }

    fn trusted(&self, assigned: &Assigned, age_max: Duration) -> Option<Epochs> {
        // A verification that was running when the volume was quarantined or declared lost may have succeeded afterwards.
        self.record_cache.seen().memory.volumes.get(&assigned.volume).filter(|known| known.suspect.is_none())?;
        let volumes = self.trust.volumes.lock();
        let trusted = volumes.get(&assigned.volume)?;
        let is_fresh = !trusted.over && trusted.since.elapsed() <= age_max;
        (is_fresh && trusted.epochs == self.epochs(&assigned.servers)).then(|| trusted.epochs.clone())
    }

    /// Verifies that a volume is the recorded one and holds all recorded data.
    async fn verify_volume(&self, volume: u32, servers: &[Server], known: &Known) -> Result<Epochs, ZoneError> {
        let no = |why: String| {
            self.trust.distrust(volume);
            self.probe_requested.notify_one();
            Err(ZoneError::Offline(why))
        };
        if let Some(why) = &known.suspect {
            self.trust.distrust(volume);
            return Err(ZoneError::Offline(format!("volume {volume} is quarantined: {why}")));
        }
        if servers.len() < known.copies {
            return no(format!("only {} of {} replicas of volume {volume} are online", servers.len(), known.copies));
        }
        let epochs = self.epochs(servers);
        match self.sealed(volume, servers, &known.seal).await {
            Sealed::Everywhere => {}
            Sealed::Nowhere => return no(format!("the latest seal of volume {volume} is missing")),
            Sealed::Partly(_, why) => return no(why),
        }
        match self.check_recent_writes(volume, servers, &epochs).await {
            Fresh::There => {}
            Fresh::Lost(why) => {
                self.suspect(volume, known, &why).await?;
                return no(why);
            }
            Fresh::Unknown(why) => return no(why),
        }
        self.trust.trust(volume, epochs.clone());
        Ok(epochs)
    }

    /// Checks that this process's writes since the volume's latest seal are still there. Skipped unless a server has failed since
    /// the last verification.
    pub async fn check_recent_writes(&self, volume: u32, servers: &[Server], epochs: &Epochs) -> Fresh {
        if self.trust.has_no_new_failure(volume, epochs) {
            return Fresh::There;
        }
        for fid in self.trust.fresh(volume) {
            let checks = servers.iter().map(|server| self.check(volume, server, fid, None));
            let checks = join_all(checks).await;
            if let Some(Checked::Unknown(why)) = checks.iter().find(|check| matches!(check, Checked::Unknown(_))) {
                return Fresh::Unknown(why.clone());
            }
            if checks.iter().all(|check| *check == Checked::Gone) {
                return Fresh::Lost(format!("acknowledged chunk {fid} is missing after a server failure"));
            }
        }
        Fresh::There
    }

    /// Quarantines a volume that has lost data recorded in `known`.
    pub async fn suspect(&self, volume: u32, known: &Known, why: &str) -> Result<(), ZoneError> {
        tracing::error!(
            volume,
            why,
            "a volume has lost durable data and is quarantined: it takes no writes until its chunks are verified"
        );
        self.trust.distrust(volume);
        self.record_cache.update(|memory| suspect(memory, volume, known, why)).await
    }

    /// Adopts an unrecorded volume before its first write: verifies the cluster's identity, seals the volume and records it.
    async fn adopt(&self, volume: u32, servers: &[Server]) -> Result<Known, ZoneError> {
        let listing = self.volumes.list_cluster().await?;
        let listed = listing.volumes.get(&volume).filter(|found| names(&found.servers) == names(servers));
        if listed.is_none() {
            return Err(ZoneError::Offline(format!(
                "the master assigned volume {volume} but does not list it on the same servers"
            )));
        }
        if let Some(why) = self.refusal(volume, servers).await? {
            return Err(ZoneError::Offline(why));
        }
        let recorded = self.record_cache.seen();
        let mut proofs = 0;
        for (other, known) in recorded.memory.expected() {
            let Some(found) = listing.volumes.get(&other) else { continue };
            if self.has_first_seal(other, known, found).await {
                return self.write_first_seal(volume, servers, false).await;
            }
            proofs += 1;
            if proofs >= PROOFS_MAX {
                break;
            }
        }
        self.probe_requested.notify_one();
        Err(ZoneError::Offline(format!("volume {volume} is in a cluster that cannot be verified as this zone's")))
    }

    /// Writes a volume's first seal and records it. With `begins`, only if the incarnation has no recorded volume yet.
    pub async fn write_first_seal(&self, volume: u32, servers: &[Server], begins: bool) -> Result<Known, ZoneError> {
        for server in servers {
            self.mark(volume, server).await?;
        }
        let seal = self.put_seal(volume, servers).await?;
        match self.sealed(volume, servers, &seal).await {
            Sealed::Everywhere => {}
            Sealed::Nowhere => return Err(ZoneError::Offline(format!("volume {volume} lost its first seal"))),
            Sealed::Partly(_, why) => return Err(ZoneError::Offline(why)),
        }
        let mut marks = Vec::new();
        for server in servers {
            marks.push(self.mark(volume, server).await?);
        }
        let mark = marks.into_iter().min().ok_or_else(|| ZoneError::Offline(format!("volume {volume} has no server")))?;
        let born = Known::born(seal, mark, names(servers));
        // A failed update may still have been saved, so the seal stays.
        let known = self
            .record_cache
            .update(|memory| {
                if memory.given_up.contains(&volume) || (begins && memory.expected().next().is_some()) {
                    return None;
                }
                Some(memory.volumes.entry(volume).or_insert_with(|| born.clone()).clone())
            })
            .await?;
        if known.as_ref().is_none_or(|known| known.birth != seal) {
            // Another gateway was first.
            let _ = self.remove(&[seal.fid(volume)]).await;
        }
        known.ok_or_else(|| {
            ZoneError::Offline(format!("volume {volume} was not adopted: another gateway changed the cluster record"))
        })
    }
}

/// Marks a volume as quarantined in the record, unless it has been sealed since `known` was read.
pub fn suspect(memory: &mut Memory, volume: u32, known: &Known, why: &str) {
    if let Some(now) = memory.volumes.get_mut(&volume).filter(|now| now.seal == known.seal && now.suspect.is_none()) {
        now.suspect = Some(why.to_owned());
    }
}

/// The state of this process's writes that no seal covers yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fresh {
    /// All checked chunks are present.
    There,
    /// A chunk is missing from all replicas.
    Lost(String),
    /// The state cannot be determined, for this reason.
    Unknown(String),
}
