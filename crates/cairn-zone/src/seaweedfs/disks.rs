//! Places each copy and shard on a volume server, in the order of the [balancer](super::balancer) (ADR 91).
//!
//! A volume server counts as one disk, because a master cannot place a volume in a chosen directory. The next servers get a
//! verified volume in the background, so a write rarely waits for one. If no server can be chosen, the master chooses a volume.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use cairn_types::Locator;
use parking_lot::MutexGuard;
use tokio::time::Instant;

use super::assignments::{Assigned, Assignments};
use super::balancer::{Balancer, Preparation, Readiness, most_ready};
use super::core::Core;
use super::masters::{AssignError, GROWTH_MIN, Listing, Room};
use super::record::ClusterRecord;
use super::settings::Settings;
use super::volume_of;
use crate::ZoneError;

/// The servers that this gateway can write to.
pub struct Disks {
    balancer: Balancer,
    /// Each server's free space in the master's listing from which `balancer` and `assignments` were last updated.
    rooms: Arc<[Room]>,
    assignments: BTreeMap<String, Arc<Assignments>>,
    /// The free bytes that the servers have reported for their file systems. Older masters do not know them.
    pub reported_free_bytes: HashMap<String, u64>,
}

impl Disks {
    pub fn new(settings: Settings, seed: u64) -> Self {
        Self {
            balancer: Balancer::new(settings, seed),
            rooms: Arc::default(),
            assignments: BTreeMap::new(),
            reported_free_bytes: HashMap::new(),
        }
    }
}

/// The server of one write. It counts as busy with the write until this is dropped.
pub struct Target {
    core: Arc<Core>,
    pub server: String,
    pub assignments: Arc<Assignments>,
    bytes: u64,
}

impl Drop for Target {
    fn drop(&mut self) {
        self.core.disks.lock().balancer.end_write(&self.server, self.bytes);
    }
}

impl Core {
    /// Locks the zone's [`Disks`], and updates them if there is a new listing from the master.
    fn current_disks(&self) -> MutexGuard<'_, Disks> {
        let masters = &self.assignments.masters;
        let mut guard = self.disks.lock();
        let rooms = masters.rooms();
        if Arc::ptr_eq(&rooms, &guard.rooms) {
            return guard;
        }
        let disks = &mut *guard;
        // The gateway leaves the last free volume slots to other collections: those of another catalog database, a new
        // incarnation or `cairn doctor`.
        let may_grow = rooms.iter().map(|room| room.free_slots).fold(0, u64::saturating_add) > GROWTH_MIN as u64;
        let mut earlier = std::mem::take(&mut disks.assignments);
        let mut free_bytes = BTreeMap::new();
        for room in rooms.iter() {
            let server = &room.node.http;
            let kept = earlier.remove(server).filter(|known| known.is_on(&room.node));
            let create = || Arc::new(Assignments::new(masters.clone(), self.settings.clone()).on(room.node.clone()));
            disks.assignments.insert(server.clone(), kept.unwrap_or_else(create));
            if may_grow || room.has_writable_volume {
                let reported = disks.reported_free_bytes.get(server).copied().unwrap_or(u64::MAX);
                free_bytes.insert(server.as_str(), room.free_bytes.min(reported));
            }
        }
        disks.balancer.set_servers(&free_bytes);
        disks.rooms = rooms;
        guard
    }

    /// Whether a server may get new chunks: it is neither being drained nor unsupported.
    fn takes_chunks(&self, record: &ClusterRecord, server: &str) -> bool {
        !record.draining.contains(server) && !self.unsupported.contains(server)
    }

    /// Why the zone can take no write, if unsupported servers leave too few others for the replicas of a volume.
    pub fn lacks_supported_servers(&self, listing: &Listing) -> Option<String> {
        let why = self.unsupported.first_among(&listing.servers)?;
        let seen = self.record_cache.seen();
        let usable = listing.servers.iter().filter(|server| self.takes_chunks(&seen.record, &server.http)).count();
        let copies = listing.volumes.values().filter(|volume| !volume.read_only).map(|volume| volume.copies).min();
        ((usable as u64) < copies.unwrap_or(1).max(1)).then_some(why)
    }

    /// The servers that take chunks and are neither slow nor failing, best first.
    fn ranked(&self, disks: &mut Disks) -> Vec<String> {
        let seen = self.record_cache.seen();
        let mut ranked = disks.balancer.ranked(Instant::now());
        ranked.retain(|server| self.takes_chunks(&seen.record, server) && !self.health.is_avoided(server));
        ranked
    }

    /// See [`crate::Zone::disks`].
    pub fn disks(&self) -> Vec<String> {
        let seen = self.record_cache.seen();
        let mut disks = self.current_disks();
        let positions: HashMap<String, usize> = self.ranked(&mut disks).into_iter().zip(0..).collect();
        let mut all: Vec<String> =
            disks.assignments.keys().filter(|server| self.takes_chunks(&seen.record, server)).cloned().collect();
        all.sort_by_cached_key(|server| (self.health.is_avoided(server), positions.get(server).copied().unwrap_or(usize::MAX)));
        all
    }

    /// See [`crate::Zone::disk_of`]. The probes record where a volume has moved.
    pub fn disk_of(&self, locator: &Locator) -> Option<String> {
        let seen = self.record_cache.seen();
        match seen.record.volumes.get(&volume_of(locator)?)?.servers.as_slice() {
            [only] => Some(only.clone()),
            _ => None,
        }
    }

    fn has_avoided_server(&self, assigned: &Assigned) -> bool {
        assigned.servers.iter().any(|server| self.health.is_avoided(&server.http))
    }

    fn readiness(&self, assignments: Option<&Arc<Assignments>>) -> Readiness {
        match assignments.and_then(|known| known.current()).filter(|assigned| !self.has_avoided_server(assigned)) {
            Some(assigned) if self.trusted(&assigned, self.settings.trust_age_max).is_some() => Readiness::Ready,
            Some(_) => Readiness::NeedsVerification,
            None => Readiness::NeedsVolume,
        }
    }

    /// Whether the gateway chooses servers by itself. It must create no volume in an unverified cluster.
    fn spreads(&self, disks: &Disks) -> bool {
        self.settings.volumes_in_use > 1 && disks.rooms.len() > 1 && self.may_write_anywhere().is_ok()
    }

    /// Chooses the server for a write, apart from those that it has `tried`.
    pub fn choose_target(self: &Arc<Self>, bytes: u64, tried: &[String]) -> Option<Target> {
        let now = Instant::now();
        let disks = &mut *self.current_disks();
        if !self.spreads(disks) {
            return None;
        }
        if let Some(server) = disks.balancer.in_turn(now).map(str::to_owned)
            && !tried.contains(&server)
            && self.readiness(disks.assignments.get(&server)) == Readiness::Ready
        {
            return self.begin_write(disks, server, bytes);
        }
        let mut ranked = self.ranked(disks);
        ranked.retain(|server| !tried.contains(server));
        let readiness = |server: &str| self.readiness(disks.assignments.get(server));
        // A later attempt takes any ready server, because the master may be creating no volumes.
        let position =
            if tried.is_empty() { disks.balancer.soonest(&ranked, readiness) } else { most_ready(&ranked, readiness) }?;
        let server = ranked.remove(position);
        self.prepare(disks, &ranked, bytes);
        disks.balancer.begin_turn(&server, now);
        self.begin_write(disks, server, bytes)
    }

    /// The target of a write to exactly this server, even if it is slow.
    pub fn target_on(self: &Arc<Self>, server: &str, bytes: u64) -> Result<Target, ZoneError> {
        let disks = &mut *self.current_disks();
        if self.spreads(disks) {
            let mut ranked = self.ranked(disks);
            ranked.retain(|other| other != server);
            self.prepare(disks, &ranked, bytes);
        }
        let refused = || ZoneError::Refused(format!("the volume server {server} is offline or full"));
        self.begin_write(disks, server.to_owned(), bytes).ok_or_else(refused)
    }

    fn begin_write(self: &Arc<Self>, disks: &mut Disks, server: String, bytes: u64) -> Option<Target> {
        let assignments = disks.assignments.get(&server)?.clone();
        disks.balancer.begin_write(&server, bytes);
        Some(Target { core: self.clone(), server, assignments, bytes })
    }

    /// Gets a verified volume on the first of the `next` servers, in the background.
    fn prepare(self: &Arc<Self>, disks: &mut Disks, next: &[String], bytes: u64) {
        let is_ready = |server: &str| self.readiness(disks.assignments.get(server)) == Readiness::Ready;
        for server in disks.balancer.begin_preparations(next, is_ready, Instant::now()) {
            let Some(assignments) = disks.assignments.get(&server).cloned() else { continue };
            let core = self.clone();
            cairn_jobs::spawn_bounded(async move {
                let outcome = core.prepare_volume(&assignments, bytes).await;
                core.disks.lock().balancer.end_preparation(&server, outcome, Instant::now());
            });
        }
    }

    async fn prepare_volume(&self, assignments: &Assignments, bytes: u64) -> Preparation {
        let assigned = match assignments.refreshed(bytes).await {
            Ok(assigned) => assigned,
            Err(AssignError::NoMaster(_)) => return Preparation::NoMaster,
            Err(_) => return Preparation::Failed,
        };
        if !self.has_avoided_server(&assigned) && self.may_write(&assigned).await.is_ok() {
            return Preparation::Done;
        }
        assignments.avoid_volume(assigned.volume);
        Preparation::Failed
    }

    /// Prefers other servers for a while.
    pub fn avoid_server(&self, server: &str) {
        self.disks.lock().balancer.avoid(server, Instant::now());
    }

    /// Drops every assignment of this volume.
    pub fn avoid_volume(&self, volume: u32) {
        let disks = self.disks.lock();
        let holders = disks.assignments.values().filter(|known| known.current().is_some_and(|current| current.volume == volume));
        holders.chain([&self.assignments]).for_each(|assignments| assignments.avoid_volume(volume));
    }

    /// The volumes that the next writes will probably go to. Their number does not depend on the size of the zone.
    pub fn recent_assignments(&self) -> Vec<Assigned> {
        let disks = self.disks.lock();
        let chosen = disks.balancer.recent.iter().filter_map(|server| disks.assignments.get(server)?.current());
        chosen.chain(self.assignments.recent()).filter(|assigned| !self.has_avoided_server(assigned)).collect()
    }
}
