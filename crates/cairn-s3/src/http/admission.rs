//! Which requests run, which wait, and which are told to slow down.
//!
//! What it guarantees:
//!
//! - requests that run are bounded in number, and their bodies in the memory that they may hold outside the store;
//! - a request that finds no room waits, for so long and no longer, and so many wait and no more: what is over that is refused at once, which
//!   costs next to nothing. So a burst of any size leaves the service as busy as it can be, and no busier;
//! - room goes to sources in turn, not to whoever asks most: a source with a thousand requests waits for each of another's to be let in once.
//!   Where no more may wait, the last of the source with the most has to go;
//! - no source takes all the room there is, however long it keeps it: it has at most [`SHARE_OF_FREE`] times as much as is free. So one alone gets
//!   eight ninths, and the next eight ninths of the rest; a handful can take all (Choudhury and Hahne, "Dynamic queue length thresholds for
//!   shared-memory packet switches", 1998);
//! - requests without a body pass those that wait for memory only.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::sources::Source;

/// How many times as much as is free a source may have before it gets more.
const SHARE_OF_FREE: u64 = 8;

/// How much is let in.
#[derive(Debug, Clone, Copy)]
pub struct AdmissionLimits {
    /// Requests that run at once.
    pub running_max: usize,
    /// Bytes that their bodies may hold.
    pub bytes_max: u64,
    /// Requests that wait at once.
    pub waiting_max: usize,
    /// How long one waits.
    pub wait_max: Duration,
}

/// Lets requests in.
#[derive(Debug)]
pub struct Admission {
    limits: AdmissionLimits,
    state: Mutex<State>,
}

/// A request that was let in. Its room is given back when this is dropped.
#[derive(Debug)]
pub struct Admitted {
    admission: Arc<Admission>,
    source: Source,
    /// `None` while it has no room, having asked for more.
    bytes: Mutex<Option<u64>>,
}

/// There is no room, and there was none in time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Refused;

#[derive(Debug)]
struct Waiter {
    number: u64,
    bytes: u64,
    /// Told true when it may run, false when it has to go.
    verdict: oneshot::Sender<bool>,
}

/// What requests that run have.
#[derive(Debug, Default, Clone, Copy)]
struct Held {
    running: usize,
    bytes: u64,
}

#[derive(Debug, Default)]
struct State {
    running: usize,
    bytes: u64,
    /// The same of each source that has any.
    held: BTreeMap<Source, Held>,
    waiting: usize,
    /// Waiters of each source, in their order. None of them is empty.
    queues: BTreeMap<Source, VecDeque<Waiter>>,
    /// The sources, each once, in the order in which their turn comes.
    turns: VecDeque<Source>,
    last_number: u64,
}

impl State {
    fn has_memory(&self, limits: &AdmissionLimits, bytes: u64) -> bool {
        bytes == 0 || self.bytes + bytes <= limits.bytes_max
    }

    fn has_room(&self, limits: &AdmissionLimits, bytes: u64) -> bool {
        self.running < limits.running_max && self.has_memory(limits, bytes)
    }

    /// Whether a source has less than its share: of places, and of memory where it wants some.
    fn may_have_more(&self, limits: &AdmissionLimits, source: Source, bytes: u64) -> bool {
        let Some(held) = self.held.get(&source) else { return true };
        let free = limits.running_max - self.running;
        (held.running as u64) < SHARE_OF_FREE * free as u64 && (bytes == 0 || self.may_have_more_memory(limits, *held))
    }

    fn may_have_more_memory(&self, limits: &AdmissionLimits, held: Held) -> bool {
        held.bytes == 0 || held.bytes < SHARE_OF_FREE.saturating_mul(limits.bytes_max - self.bytes)
    }

    fn take_room(&mut self, source: Source, bytes: u64) {
        self.running += 1;
        self.bytes += bytes;
        let held = self.held.entry(source).or_default();
        held.running += 1;
        held.bytes += bytes;
    }

    fn give_back(&mut self, source: Source, bytes: u64) {
        self.running -= 1;
        self.bytes -= bytes;
        if let Some(held) = self.held.get_mut(&source) {
            held.running -= 1;
            held.bytes -= bytes;
            if held.running == 0 {
                self.held.remove(&source);
            }
        }
    }

    fn enqueue(&mut self, source: Source, bytes: u64) -> (u64, oneshot::Receiver<bool>) {
        let (verdict, receiver) = oneshot::channel();
        self.last_number += 1;
        let number = self.last_number;
        let queue = self.queues.entry(source).or_default();
        if queue.is_empty() {
            self.turns.push_back(source);
        }
        queue.push_back(Waiter { number, bytes, verdict });
        self.waiting += 1;
        (number, receiver)
    }

    /// Takes a waiter out; `None` where it was told its verdict already.
    fn remove(&mut self, source: Source, number: u64) -> Option<Waiter> {
        let queue = self.queues.get_mut(&source)?;
        let index = queue.iter().position(|waiter| waiter.number == number)?;
        let waiter = queue.remove(index)?;
        self.waiting -= 1;
        if queue.is_empty() {
            self.queues.remove(&source);
            self.turns.retain(|other| *other != source);
        }
        Some(waiter)
    }

    /// Sends away the last waiter of the source that has the most; of those with as many, this one's.
    fn send_one_away(&mut self, last: Source) {
        let of = |source: &Source, queue: &VecDeque<Waiter>| (queue.len(), *source == last);
        let Some((longest, queue)) = self.queues.iter().max_by_key(|(source, queue)| of(source, queue)) else { return };
        let (longest, number) = (*longest, queue.back().map_or(0, |waiter| waiter.number));
        if let Some(waiter) = self.remove(longest, number) {
            let _ = waiter.verdict.send(false);
        }
    }

    /// Lets in whoever has a turn and finds room.
    fn let_in(&mut self, limits: &AdmissionLimits) {
        let mut is_memory_awaited = false;
        let mut index = 0;
        while self.running < limits.running_max {
            let Some(source) = self.turns.get(index).copied() else { return };
            if !self.may_have_more(limits, source, 0) {
                index += 1;
                continue;
            }
            let first = self.queues.get(&source).and_then(VecDeque::front).map_or(0, |waiter| waiter.bytes);
            // Nobody with a body may take the memory that another waits for; who waits because it has too much of it, keeps it from nobody.
            let is_greedy = !self.may_have_more(limits, source, first);
            is_memory_awaited |= !is_greedy && !self.has_memory(limits, first);
            let Some(queue) = self.queues.get_mut(&source) else { return };
            let needs_none = is_greedy || is_memory_awaited;
            let place = if needs_none { queue.iter().position(|waiter| waiter.bytes == 0) } else { Some(0) };
            let Some(waiter) = place.and_then(|place| queue.remove(place)) else {
                index += 1;
                continue;
            };
            let is_last = queue.is_empty();
            self.turns.remove(index);
            if is_last {
                self.queues.remove(&source);
            } else {
                self.turns.push_back(source);
            }
            self.waiting -= 1;
            self.take_room(source, waiter.bytes);
            if waiter.verdict.send(true).is_err() {
                self.give_back(source, waiter.bytes);
            }
        }
    }
}

/// Somebody who waits. Dropped, they wait no more.
struct Waiting<'a> {
    admission: &'a Arc<Admission>,
    source: Source,
    number: u64,
    bytes: u64,
    verdict: oneshot::Receiver<bool>,
    is_done: bool,
}

impl Waiting<'_> {
    fn admitted(&mut self) -> Admitted {
        self.is_done = true;
        Admitted::new(self.admission, self.source, self.bytes)
    }

    /// Ends the wait. A verdict that came meanwhile holds.
    fn end(&mut self) -> Option<Admitted> {
        self.is_done = true;
        let mut state = self.admission.state.lock();
        if state.remove(self.source, self.number).is_some() {
            // Those who came after may need less than this one has waited for.
            state.let_in(&self.admission.limits);
        }
        drop(state);
        // Verdicts are told under the lock: there is none, or it is here.
        self.verdict.try_recv().is_ok_and(|admitted| admitted).then(|| self.admitted())
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        if !self.is_done {
            drop(self.end());
        }
    }
}

impl Admission {
    /// Within these limits.
    #[must_use]
    pub fn new(limits: AdmissionLimits) -> Arc<Self> {
        Arc::new(Self { limits, state: Mutex::default() })
    }

    /// Lets a request in whose body may hold so many bytes, now or when there is room; [`Refused`] where there is none in time.
    pub async fn admit(self: &Arc<Self>, source: Source, bytes: u64) -> Result<Admitted, Refused> {
        let bytes = bytes.min(self.limits.bytes_max);
        let mut waiting = {
            let mut state = self.state.lock();
            // Where there is room for a request without a body, those who wait all wait for memory, or have their share.
            let is_next = (state.waiting == 0 || bytes == 0) && state.has_room(&self.limits, bytes);
            if is_next && state.may_have_more(&self.limits, source, bytes) {
                state.take_room(source, bytes);
                return Ok(Admitted::new(self, source, bytes));
            }
            let (number, verdict) = state.enqueue(source, bytes);
            // Those who wait may all have their share.
            state.let_in(&self.limits);
            if state.waiting > self.limits.waiting_max {
                state.send_one_away(source);
            }
            Waiting { admission: self, source, number, bytes, verdict, is_done: false }
        };
        match tokio::time::timeout(self.limits.wait_max, &mut waiting.verdict).await {
            Ok(Ok(true)) => Ok(waiting.admitted()),
            Ok(_) => {
                waiting.is_done = true;
                Err(Refused)
            }
            Err(_) => waiting.end().ok_or(Refused),
        }
    }

    /// How many requests run.
    #[must_use]
    pub fn running(&self) -> usize {
        self.state.lock().running
    }

    /// How many requests wait.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.state.lock().waiting
    }

    /// What the bodies of those that run may hold, bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.state.lock().bytes
    }
}

impl Admitted {
    fn new(admission: &Arc<Admission>, source: Source, bytes: u64) -> Self {
        Self { admission: admission.clone(), source, bytes: Mutex::new(Some(bytes)) }
    }

    /// Where it came from.
    #[must_use]
    pub fn source(&self) -> Source {
        self.source
    }

    /// Has the body of this request, of which nothing was read yet, hold so many bytes in all. Where they are not free it gives back what it has, and
    /// waits as one that has just come: else it would keep what others wait for, who keep what it waits for. Refused, it has no room any more.
    pub async fn hold(&self, bytes: u64) -> Result<(), Refused> {
        if !self.grow(bytes.min(self.admission.limits.bytes_max)) {
            self.give_back();
            let mut again = self.admission.admit(self.source, bytes).await?;
            std::mem::swap(&mut *self.bytes.lock(), again.bytes.get_mut());
        }
        Ok(())
    }

    /// Says whether it has so much now.
    fn grow(&self, bytes: u64) -> bool {
        let Some(own) = &mut *self.bytes.lock() else { return false };
        let more = bytes.saturating_sub(*own);
        if more == 0 {
            return true;
        }
        let (limits, mut state) = (&self.admission.limits, self.admission.state.lock());
        let held = state.held.get(&self.source).copied().unwrap_or_default();
        if !state.has_memory(limits, more) || !state.may_have_more_memory(limits, held) {
            return false;
        }
        state.bytes += more;
        state.held.entry(self.source).or_default().bytes += more;
        *own = bytes;
        true
    }

    fn give_back(&self) {
        let Some(bytes) = self.bytes.lock().take() else { return };
        let mut state = self.admission.state.lock();
        state.give_back(self.source, bytes);
        state.let_in(&self.admission.limits);
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        self.give_back();
    }
}

#[cfg(test)]
mod tests;
