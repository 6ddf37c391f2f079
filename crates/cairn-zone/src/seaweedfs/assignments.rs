//! Chooses the volumes to write to. A few volumes are in use at a time, each for a few hundred writes or a few seconds. Writes
//! therefore rarely wait for a master, and concurrent writes share their syncs.
//!
//! Only the volume of an assignment is used, never its key: masters generate keys in memory and may repeat them after a leader
//! change. An old assignment therefore stays usable as long as its volume does. While no master responds, writes continue on the
//! volumes that work.
//!
//! Recent masters book `count` x `expected_data_size` of every `Assign` call against the volume and withdraw the volume once its
//! bookings reach the size limit. An assignment therefore books about as much as the gateway will write under it. Booking more
//! makes an empty cluster look full. Booking less lets volumes grow past the limit, into the space that vacuum needs.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::masters::{AssignError, Masters, Node, Server};
use super::settings::Settings;

/// Backoff after a master assigned only avoided volumes.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Attempts before the caller gets an error. The caller retries until its own deadline.
const ATTEMPTS_MAX: usize = 5;
/// One assignment books at most a volume's size divided by this number. A fast writer renews its assignments more often instead.
const BOOKINGS_PER_VOLUME_MIN: u64 = 128;
/// Consecutive writes go to one volume up to this size, so that they share its syncs. A volume server syncs up to 4 MiB at once.
pub const TURN_BYTES: u64 = 2 << 20;
/// How many assigned volumes stay verified between probes. A master grows at most seven at once.
const RECENT_MAX: usize = 8;

/// A volume to write to.
#[derive(Debug, Clone)]
pub struct Assigned {
    /// The volume's number.
    pub volume: u32,
    /// The volume's servers. The first receives the write and replicates it.
    pub servers: Arc<[Server]>,
}

/// An assigned volume, and what remains of its assignment.
struct Ready {
    assigned: Assigned,
    /// How many more writes the assignment covers.
    left: u64,
    /// Booked bytes that have not been written yet.
    bytes_left: u64,
    until: Instant,
}

impl Ready {
    fn is_fresh(&self, now: Instant) -> bool {
        self.left > 0 && self.bytes_left > 0 && now < self.until
    }
}

#[derive(Default)]
struct AssignmentState {
    ready: VecDeque<Ready>,
    /// The volumes that were assigned last, newest first.
    recent: VecDeque<Assigned>,
    /// Bytes of the writes to the first volume in its current turn.
    turn_bytes: u64,
    /// Bytes of the writes since the last renewal began.
    written_bytes: u64,
    avoided_volumes: HashMap<u32, Instant>,
    avoided_servers: HashMap<String, Instant>,
}

/// The result of picking a volume.
enum Picked {
    /// A recent assignment.
    Fresh(Assigned),
    /// An expired or used-up assignment. It is usable, but needs renewal.
    Old(Assigned),
    Nothing,
}

impl AssignmentState {
    /// Picks a volume for a write of `bytes`. The volume at the front of the queue gets the writes until its turn has reached
    /// [`TURN_BYTES`] or its assignment is no longer fresh. It then moves to the back.
    fn pick(&mut self, bytes: u64, now: Instant) -> Picked {
        for _ in 0..self.ready.len() {
            let Some(mut ready) = self.ready.pop_front() else { break };
            let fresh = ready.is_fresh(now);
            ready.left = ready.left.saturating_sub(1);
            ready.bytes_left = ready.bytes_left.saturating_sub(bytes);
            let assigned = ready.assigned.clone();
            self.turn_bytes += bytes;
            if fresh && self.turn_bytes < TURN_BYTES {
                self.ready.push_front(ready);
            } else {
                self.turn_bytes = 0;
                self.ready.push_back(ready);
            }
            if fresh {
                return Picked::Fresh(assigned);
            }
        }
        match self.ready.front() {
            Some(ready) => Picked::Old(ready.assigned.clone()),
            None => Picked::Nothing,
        }
    }

    /// Bytes to book for each of the next `assignments`: twice what was written since the last renewal, so that the booking
    /// follows a rising load, and at least the write that is waiting.
    fn next_booking(&mut self, write_bytes: u64, assignments: u64, volume_bytes_max: u64) -> u64 {
        let written = std::mem::take(&mut self.written_bytes);
        (written.saturating_mul(2) / assignments).min(volume_bytes_max / BOOKINGS_PER_VOLUME_MIN).max(write_bytes)
    }

    /// Replaces the assignments with the master's responses, merging duplicates and dropping avoided volumes.
    fn renew(&mut self, responses: Vec<(u32, Vec<Server>)>, booked_bytes: u64, settings: &Settings, now: Instant) {
        self.avoided_volumes.retain(|_, until| now < *until);
        self.avoided_servers.retain(|_, until| now < *until);
        let mut ready: VecDeque<Ready> = VecDeque::new();
        for (volume, servers) in responses {
            let avoided = self.avoided_volumes.contains_key(&volume)
                || servers.iter().any(|server| self.avoided_servers.contains_key(&server.http));
            if avoided {
                continue;
            }
            if let Some(known) = ready.iter_mut().find(|known| known.assigned.volume == volume) {
                known.left += settings.assign_count;
                known.bytes_left = known.bytes_left.saturating_add(booked_bytes);
                continue;
            }
            let assigned = Assigned { volume, servers: servers.into() };
            self.recent.retain(|known| known.volume != volume);
            self.recent.push_front(assigned.clone());
            self.recent.truncate(RECENT_MAX);
            ready.push_back(Ready {
                assigned,
                left: settings.assign_count,
                bytes_left: booked_bytes,
                until: now + settings.assignment_age_max,
            });
        }
        if !ready.is_empty() {
            self.ready = ready;
        }
    }
}

/// The current assignments of one zone or of one server.
pub struct Assignments {
    pub masters: Arc<Masters>,
    /// If set, all volumes are on this server.
    node: Option<Node>,
    settings: Settings,
    state: Mutex<AssignmentState>,
    /// Held during a renewal, so that only one renewal runs at a time.
    request: Arc<tokio::sync::Mutex<()>>,
}

impl Assignments {
    /// Starts without assignments.
    pub fn new(masters: Arc<Masters>, settings: Settings) -> Self {
        Self { masters, node: None, settings, state: Mutex::default(), request: Arc::default() }
    }

    /// Uses one volume at a time, on this server.
    pub fn on(self, node: Node) -> Self {
        Self { node: Some(node), settings: Settings { volumes_in_use: 1, ..self.settings }, ..self }
    }

    pub fn is_on(&self, node: &Node) -> bool {
        self.node.as_ref() == Some(node)
    }

    /// The volume that the next write gets.
    pub fn current(&self) -> Option<Assigned> {
        self.state.lock().ready.front().map(|ready| ready.assigned.clone())
    }

    /// Like [`Assignments::current`], after any renewal that a write of about `bytes` would start.
    pub async fn refreshed(&self, bytes: u64) -> Result<Assigned, AssignError> {
        let _requesting = self.request.lock().await;
        let is_fresh = self.state.lock().ready.front().is_some_and(|ready| ready.is_fresh(Instant::now()));
        let error = if is_fresh { None } else { self.renew_or_drop(bytes).await.err() };
        self.current().ok_or_else(|| error.unwrap_or_else(only_failed_volumes))
    }

    /// Returns a volume for one write of about `bytes`.
    pub async fn take(self: &Arc<Self>, bytes: u64) -> Result<Assigned, AssignError> {
        let assigned = self.choose(bytes).await?;
        self.state.lock().written_bytes += bytes;
        Ok(assigned)
    }

    /// The volumes that the next writes will probably go to.
    pub fn recent(&self) -> VecDeque<Assigned> {
        self.state.lock().recent.clone()
    }

    async fn choose(self: &Arc<Self>, bytes: u64) -> Result<Assigned, AssignError> {
        for attempt in 0..ATTEMPTS_MAX {
            if attempt > 0 {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            match self.pick(bytes) {
                Picked::Fresh(assigned) => return Ok(assigned),
                Picked::Old(assigned) => {
                    // One task renews in the background, so no write waits for a master while a volume works.
                    if let Ok(request) = self.request.clone().try_lock_owned() {
                        let assignments = self.clone();
                        cairn_jobs::spawn_bounded(async move {
                            // `renew_or_drop` has already logged and handled any error.
                            let _ = assignments.renew_or_drop(bytes).await;
                            drop(request);
                        });
                    }
                    return Ok(assigned);
                }
                Picked::Nothing => {
                    let _requesting = self.request.lock().await;
                    // Another task may have renewed the assignments while this one waited for the lock.
                    if let Picked::Fresh(assigned) = self.pick(bytes) {
                        return Ok(assigned);
                    }
                    self.renew(bytes).await?;
                }
            }
            if let Picked::Fresh(assigned) | Picked::Old(assigned) = self.pick(bytes) {
                return Ok(assigned);
            }
        }
        Err(only_failed_volumes())
    }

    fn pick(&self, bytes: u64) -> Picked {
        self.state.lock().pick(bytes, Instant::now())
    }

    /// Renews the assignments. Extends the current ones if no master responds, and drops them after any other error.
    async fn renew_or_drop(&self, bytes: u64) -> Result<(), AssignError> {
        let result = self.renew(bytes).await;
        match &result {
            Ok(()) => {}
            Err(error @ AssignError::NoMaster(_)) => {
                tracing::debug!(%error, "no master responds; keeping the current assignments");
                self.extend();
            }
            // The leader knows that these volumes are full or unfit. Their servers would still accept writes.
            Err(error) => {
                tracing::debug!(%error, "the master assigns no volume; dropping the current assignments");
                self.state.lock().ready.clear();
            }
        }
        result
    }

    /// Requests [`Settings::volumes_in_use`] assignments. One success is enough.
    async fn renew(&self, bytes: u64) -> Result<(), AssignError> {
        let count = self.settings.volumes_in_use.max(1) as u64;
        let booked_bytes = self.state.lock().next_booking(bytes, count, self.masters.volume_bytes_max());
        let results = join_all((0..count).map(|_| self.masters.assign(booked_bytes, self.node.as_ref()))).await;
        let mut failed = None;
        let mut responses = Vec::new();
        for response in results {
            match response {
                Ok(response) => responses.push(response),
                // Among concurrent calls, only one reports that the master has no free slot. No other error may replace that one.
                Err(_) if matches!(failed, Some(AssignError::Full(_))) => {}
                Err(error) => failed = Some(error),
            }
        }
        match failed {
            Some(error) if responses.is_empty() => Err(error),
            _ => {
                self.state.lock().renew(responses, booked_bytes, &self.settings, Instant::now());
                Ok(())
            }
        }
    }

    /// Extends the current assignments while no master responds.
    fn extend(&self) {
        let until = Instant::now() + self.settings.avoid_for;
        for ready in &mut self.state.lock().ready {
            ready.until = until;
            ready.left = ready.left.max(self.settings.assign_count);
            ready.bytes_left = u64::MAX;
        }
    }

    /// Avoids a volume for a while after it refused or failed a write.
    pub fn avoid_volume(&self, volume: u32) {
        let mut state = self.state.lock();
        state.ready.retain(|ready| ready.assigned.volume != volume);
        state.avoided_volumes.insert(volume, Instant::now() + self.settings.avoid_for);
    }

    /// Avoids all volumes of a server for a while after it failed to respond.
    pub fn avoid_server(&self, server: &Server) {
        let mut state = self.state.lock();
        state.ready.retain(|ready| !ready.assigned.servers.contains(server));
        state.avoided_servers.insert(server.http.clone(), Instant::now() + self.settings.avoid_for);
    }
}

fn only_failed_volumes() -> AssignError {
    AssignError::Later("the master assigns only volumes that have just failed".to_owned())
}

#[cfg(test)]
mod tests;
