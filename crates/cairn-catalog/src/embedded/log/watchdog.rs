//! The sequencer's calls that may block on a zone's key-value store, and the watchdog that rescues the sequencer from them.
//!
//! A hung disk blocks the reading thread indefinitely, so the sequencer parks itself in a [`Slot`] before such a call. If the
//! call returns in time, the sequencer takes itself back, at the cost of one lock. If the call neither returns nor makes progress
//! ([`CpuMonitor`]), the watchdog takes the sequencer and resumes it on another thread with another zone.
//!
//! The result of a late call is discarded. An evaluation changes nothing. A batch that is applied late was already committed and
//! is also applied from the zone's log, and the store rejects whichever of the two comes second.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use cairn_types::{Incarnation, ZoneIndex};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::batch::PAYLOAD_LENGTH_MAX;
use super::events::{Context, Machine, View};
use super::writes;
use crate::embedded::cpu_monitor::CpuMonitor;
use crate::embedded::keyvalue::{KeyValue, KeyValueError, MAXIMUM_KEY_LENGTH, MAXIMUM_VALUE_LENGTH, Position, Write};

/// A call to a zone's store.
pub(super) enum Work<M: Machine> {
    Evaluate(Evaluate<M>),
    Apply {
        state: Arc<dyn KeyValue>,
        writes: Arc<Vec<Write>>,
        applied: Position,
    },
    /// Takes a snapshot of the most advanced of these stores.
    Snapshot(Vec<Arc<dyn KeyValue>>),
}

/// The input for evaluating a batch.
pub(super) struct Evaluate<M: Machine> {
    pub machine: Arc<M>,
    pub state: Arc<dyn KeyValue>,
    pub context: Context,
    /// Zones whose incarnation is retired, each with its next incarnation.
    pub retirements: Vec<(ZoneIndex, Incarnation)>,
    pub commands: Vec<Arc<M::Command>>,
    pub batch_bytes: usize,
}

/// The result of [`Work`].
pub(super) enum Done<M: Machine> {
    Evaluated(Evaluated<M>),
    Applied(Result<(), KeyValueError>),
    Snapshot(Option<(View, Position)>),
}

/// An evaluated batch that has not been written anywhere yet.
pub(super) struct Evaluated<M: Machine> {
    /// How many of the retirements were applied.
    pub retired: usize,
    /// The outcomes of the leading commands, in order. The other commands did not fit.
    pub outcomes: Vec<M::Outcome>,
    pub writes: Arc<Vec<Write>>,
    pub payload: Bytes,
    /// The error, if the zone's store failed.
    pub failed: Option<KeyValueError>,
    /// Whether that error occurred in the command after the last outcome.
    pub command_failed: bool,
    /// Why these writes are too large for a batch.
    pub too_large: Option<String>,
}

impl<M: Machine> Work<M> {
    /// May block indefinitely on a hung disk.
    pub(super) fn run(self) -> Done<M> {
        match self {
            Self::Evaluate(evaluate) => Done::Evaluated(evaluate.run()),
            Self::Apply { state, writes, applied } => Done::Applied(state.apply(&writes, applied)),
            Self::Snapshot(states) => Done::Snapshot(most_advanced_snapshot(states)),
        }
    }
}

/// A snapshot of the store that has applied the most batches, and the last of those batches.
fn most_advanced_snapshot(states: Vec<Arc<dyn KeyValue>>) -> Option<(View, Position)> {
    let state = states.into_iter().max_by_key(|state| state.applied().map(|applied| applied.index))?;
    let snapshot = state.snapshot();
    let applied = snapshot.applied()?;
    Some((View { state: Arc::downgrade(&state), snapshot }, applied))
}

impl<M: Machine> Evaluate<M> {
    fn run(self) -> Evaluated<M> {
        let mut failed = None;
        let mut command_failed = false;
        let mut retired = 0;
        let mut outcomes = Vec::with_capacity(self.commands.len());
        let mut batch = self.machine.begin(self.state, self.context);
        for (zone, next) in &self.retirements {
            if let Err(error) = self.machine.retire(&mut batch, *zone, *next) {
                failed = Some(error);
                break;
            }
            retired += 1;
        }
        for command in &self.commands {
            if failed.is_some() || self.machine.size_bytes(&batch) >= self.batch_bytes {
                break;
            }
            match self.machine.evaluate(&mut batch, command) {
                Ok(outcome) => outcomes.push(outcome),
                Err(error) => {
                    failed = Some(error);
                    command_failed = true;
                }
            }
        }
        let writes = self.machine.finish(batch);
        let too_large = too_large(&writes);
        let payload = if too_large.is_none() { writes::encode(&writes) } else { Bytes::new() };
        Evaluated { retired, outcomes, writes: Arc::new(writes), payload, failed, command_failed, too_large }
    }
}

/// A batch that exceeds a limit of the log or the store must not be committed, because every zone would reject it.
fn too_large(writes: &[Write]) -> Option<String> {
    let length: usize = writes.iter().map(writes::encoded_length).sum();
    if length > PAYLOAD_LENGTH_MAX {
        return Some(format!("the change writes {length} bytes; the limit is {PAYLOAD_LENGTH_MAX}"));
    }
    for write in writes {
        let key_length = write.target().1.len();
        let value_length = if let Write::Put { value, .. } = write { value.len() } else { 0 };
        if key_length > MAXIMUM_KEY_LENGTH || value_length > MAXIMUM_VALUE_LENGTH {
            return Some(format!("the change writes a row that is too long: key {key_length} bytes, value {value_length} bytes"));
        }
    }
    None
}

/// Holds the sequencer while it waits for a zone's store.
pub(super) struct Slot<Sequencer> {
    inner: Mutex<Parked<Sequencer>>,
    /// Closes when the slot is dropped, to wake the watchdog at shutdown.
    ended: tokio::sync::watch::Sender<()>,
}

struct Parked<Sequencer> {
    /// Identifies the current call. It increases with each call, and when the watchdog takes the sequencer.
    ticket: u64,
    waiting: Option<(Sequencer, WatchedCall)>,
}

/// A call in progress.
#[derive(Clone, Copy)]
struct WatchedCall {
    began: Instant,
    /// When it was last seen making progress.
    worked: Instant,
    cpu: CpuMonitor,
}

impl<Sequencer> Slot<Sequencer> {
    pub(super) fn new() -> Self {
        Self { inner: Mutex::new(Parked { ticket: 0, waiting: None }), ended: tokio::sync::watch::Sender::new(()) }
    }

    /// Leaves the sequencer here, and returns the ticket for [`Slot::reclaim`].
    pub(super) fn park(&self, sequencer: Sequencer) -> u64 {
        let now = Instant::now();
        let call = WatchedCall { began: now, worked: now, cpu: CpuMonitor::of_this_thread() };
        let mut inner = self.inner.lock();
        inner.ticket += 1;
        inner.waiting = Some((sequencer, call));
        inner.ticket
    }

    /// Returns `None` if the call took too long and the sequencer continued without it.
    pub(super) fn reclaim(&self, ticket: u64) -> Option<Sequencer> {
        let mut inner = self.inner.lock();
        if inner.ticket != ticket {
            return None;
        }
        inner.waiting.take().map(|(sequencer, _)| sequencer)
    }

    /// Takes the sequencer if its call has made no progress for this long.
    fn take_hung(&self, after: Duration) -> Option<Sequencer> {
        let (ticket, mut call) = {
            let inner = self.inner.lock();
            let (_, call) = inner.waiting.as_ref()?;
            (inner.ticket, *call)
        };
        if call.cpu.is_busy(call.began.elapsed(), after) {
            call.worked = Instant::now();
        }
        let mut inner = self.inner.lock();
        if inner.ticket != ticket {
            return None;
        }
        let (_, watched) = inner.waiting.as_mut()?;
        *watched = call;
        if call.worked.elapsed() < after {
            return None;
        }
        let (sequencer, _) = inner.waiting.take()?;
        inner.ticket += 1;
        Some(sequencer)
    }
}

/// The watchdog: passes the sequencer to `resume` when a zone's store does not respond. Runs until the sequencer stops.
pub(super) async fn watch<Sequencer>(slot: Weak<Slot<Sequencer>>, hang_after: Duration, resume: impl Fn(Sequencer)) {
    let Some(mut ended) = slot.upgrade().map(|slot| slot.ended.subscribe()) else { return };
    while let Some(slot) = slot.upgrade() {
        if let Some(sequencer) = slot.take_hung(hang_after) {
            resume(sequencer);
        }
        drop(slot);
        tokio::select! {
            biased;
            _ = ended.changed() => return,
            () = tokio::time::sleep(hang_after / 4) => {}
        }
    }
}
