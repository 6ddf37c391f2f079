//! Admission control: decides which requests run, which are queued and which get `SlowDown`.
//!
//! Guarantees:
//!
//! - The number of running requests is bounded, and so is the memory that their bodies use outside the store.
//! - The queue is bounded in length and in waiting time. Excess requests are rejected at once and cheaply, so a burst of any size
//!   saturates the gateway without overloading it.
//! - A client is an address and a [`Party`]. Clients are admitted round-robin, however many requests each has queued. If the
//!   queue is full, the client with the most queued requests loses its newest one.
//! - A client holds at most [`SHARE_OF_FREE`] times the free capacity. One client can therefore take eight ninths, the next eight
//!   ninths of the rest, and so on (Choudhury and Hahne, "Dynamic queue length thresholds for shared-memory packet switches",
//!   1998). All clients of a party together hold at most [`PARTY_SHARE_OF_FREE`] times the free capacity.
//! - A request starts as [`Party::Unverified`], and joins its tenant only after its signature is verified (M2).
//! - While several parties are active, they also take turns on the processors; see [`turnstile`].
//! - Requests without a body overtake those that wait only for memory.
//! - Writes hold at most three quarters of the permits, and each client's writes have a queue of their own. Writes that wait for
//!   a catalog failover therefore do not keep reads out.
//!
//! An admitted write waits again for its turn to commit, in the catalog's commit queue (M8).

mod time_slice;
mod turnstile;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cairn_store::api::Author;
pub use cairn_store::api::Party;
use cairn_store::requests::waits::{Wait, during};
use cairn_types::TenantId;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

pub(crate) use self::time_slice::TimeSlice;
use self::turnstile::Turnstiles;
use super::sources::SourceAddress;

/// A client gets more capacity only while it holds less than this multiple of the free capacity.
const SHARE_OF_FREE: u64 = 8;
/// Like [`SHARE_OF_FREE`], for all clients of a party together.
const PARTY_SHARE_OF_FREE: u64 = 32;

/// One in this many permits is reserved for reads.
const READ_RESERVE: usize = 4;

/// Who requests a permit, and for what. Each has its own queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Requester {
    /// Whose request it is.
    pub party: Party,
    /// The client's address.
    pub source: SourceAddress,
    /// Whether the request may have to wait for the catalog's primary.
    pub is_write: bool,
}

impl From<SourceAddress> for Requester {
    fn from(source: SourceAddress) -> Self {
        Self { party: Party::Unverified, source, is_write: false }
    }
}

/// A holder of capacity: one client if the address is set, and otherwise a whole party.
type Holder = (Party, Option<SourceAddress>);

impl Requester {
    /// The holders that its permits count against, each with its multiple of the free capacity.
    fn shares(self) -> [(Holder, u64); 2] {
        [((self.party, Some(self.source)), SHARE_OF_FREE), ((self.party, None), PARTY_SHARE_OF_FREE)]
    }
}

/// The limits of admission control.
#[derive(Debug, Clone, Copy)]
pub struct AdmissionLimits {
    /// The number of concurrent requests.
    pub running_max: usize,
    /// The memory for their bodies.
    pub bytes_max: u64,
    /// The number of queued requests.
    pub waiting_max: usize,
    /// The time that a request may be queued.
    pub wait_max: Duration,
}

/// The admission controller.
#[derive(Debug)]
pub struct Admission {
    limits: AdmissionLimits,
    state: Mutex<AdmissionState>,
    turnstiles: Turnstiles,
}

/// The permit of an admitted request. Dropping it releases its capacity.
#[derive(Debug)]
pub struct RequestPermit {
    admission: Arc<Admission>,
    claim: Mutex<Claim>,
    /// The author of the request's changes. The first change creates it, so that a read does not pay for it.
    author: OnceLock<Author>,
}

#[derive(Debug, Clone, Copy)]
struct Claim {
    requester: Requester,
    /// The reserved memory. `None` while the permit is released to queue again.
    bytes: Option<u64>,
}

/// The request was rejected, because the queue was full or the wait timed out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Refused;

#[derive(Debug)]
struct Waiter {
    number: u64,
    bytes: u64,
    /// Receives true if the request is admitted, and false if it is evicted from the queue.
    decision: oneshot::Sender<bool>,
}

/// The capacity that running requests hold.
#[derive(Debug, Default, Clone, Copy)]
struct Held {
    running: usize,
    bytes: u64,
}

#[derive(Debug, Default)]
struct AdmissionState {
    running: usize,
    /// The running requests that are writes.
    writing: usize,
    bytes: u64,
    /// The capacity held by each client and party that has running requests.
    held: BTreeMap<Holder, Held>,
    waiting: usize,
    /// The FIFO queue of each requester. Empty queues are removed.
    queues: BTreeMap<Requester, VecDeque<Waiter>>,
    /// The requesters with queued requests, in round-robin order.
    round_robin: VecDeque<Requester>,
    last_number: u64,
}

impl AdmissionState {
    fn has_memory(&self, limits: &AdmissionLimits, bytes: u64) -> bool {
        bytes == 0 || self.bytes + bytes <= limits.bytes_max
    }

    fn has_capacity(&self, limits: &AdmissionLimits, bytes: u64) -> bool {
        self.running < limits.running_max && self.has_memory(limits, bytes)
    }

    /// Whether a requester is below its shares of the permits, and of the memory if it needs any. Writes share fewer permits.
    fn is_below_share(&self, limits: &AdmissionLimits, requester: Requester, bytes: u64) -> bool {
        let free_for_writes = limits.running_max - limits.running_max / READ_RESERVE - self.writing;
        if requester.is_write && free_for_writes == 0 {
            return false;
        }
        let mut free = limits.running_max - self.running;
        if requester.is_write {
            free = free.min(free_for_writes);
        }
        let is_below_request_share = self.holdings(requester).all(|(held, share)| (held.running as u64) < share * free as u64);
        is_below_request_share && (bytes == 0 || self.is_below_memory_share(limits, requester))
    }

    fn is_below_memory_share(&self, limits: &AdmissionLimits, requester: Requester) -> bool {
        let free = limits.bytes_max - self.bytes;
        self.holdings(requester).all(|(held, share)| held.bytes == 0 || held.bytes < share.saturating_mul(free))
    }

    fn holdings(&self, requester: Requester) -> impl Iterator<Item = (Held, u64)> {
        requester.shares().into_iter().filter_map(|(holder, share)| Some((*self.held.get(&holder)?, share)))
    }

    fn acquire(&mut self, requester: Requester, bytes: u64) {
        self.running += 1;
        self.writing += usize::from(requester.is_write);
        self.bytes += bytes;
        for (holder, _) in requester.shares() {
            let held = self.held.entry(holder).or_default();
            held.running += 1;
            held.bytes += bytes;
        }
    }

    fn release(&mut self, requester: Requester, bytes: u64) {
        self.running -= 1;
        self.writing -= usize::from(requester.is_write);
        self.bytes -= bytes;
        for (holder, _) in requester.shares() {
            if let Entry::Occupied(mut held) = self.held.entry(holder) {
                held.get_mut().running -= 1;
                held.get_mut().bytes -= bytes;
                if held.get().running == 0 {
                    held.remove();
                }
            }
        }
    }

    fn enqueue(&mut self, requester: Requester, bytes: u64) -> (u64, oneshot::Receiver<bool>) {
        let (decision, receiver) = oneshot::channel();
        self.last_number += 1;
        let number = self.last_number;
        let queue = self.queues.entry(requester).or_default();
        if queue.is_empty() {
            self.round_robin.push_back(requester);
        }
        queue.push_back(Waiter { number, bytes, decision });
        self.waiting += 1;
        (number, receiver)
    }

    /// Removes a waiter. Returns `None` if it has already been admitted or evicted.
    fn remove(&mut self, requester: Requester, number: u64) -> Option<Waiter> {
        let queue = self.queues.get_mut(&requester)?;
        let index = queue.iter().position(|waiter| waiter.number == number)?;
        let waiter = queue.remove(index)?;
        self.waiting -= 1;
        if queue.is_empty() {
            self.queues.remove(&requester);
            self.round_robin.retain(|other| *other != requester);
        }
        Some(waiter)
    }

    /// Evicts the newest waiter of the longest queue. In a tie, it prefers the queue of `newcomer`, who has just been queued.
    fn evict_one(&mut self, newcomer: Requester) {
        let by_length = self.queues.iter().max_by_key(|(requester, queue)| (queue.len(), **requester == newcomer));
        let Some((longest, queue)) = by_length else { return };
        let longest = *longest;
        let number = queue.back().map_or(0, |waiter| waiter.number);
        if let Some(waiter) = self.remove(longest, number) {
            let _ = waiter.decision.send(false);
        }
    }

    /// Admits queued requests round-robin while there is capacity.
    fn admit_waiters(&mut self, limits: &AdmissionLimits) {
        // Set once a request earlier in the round waits for memory.
        let mut is_memory_awaited = false;
        let mut index = 0;
        while self.running < limits.running_max {
            let Some(requester) = self.round_robin.get(index).copied() else { return };
            // With 0 bytes, this checks only the share of the permits. The share of the memory is checked below.
            if !self.is_below_share(limits, requester, 0) {
                index += 1;
                continue;
            }
            let first_bytes = self.queues.get(&requester).and_then(VecDeque::front).map_or(0, |waiter| waiter.bytes);
            // A request with a body must not take memory that an earlier one is waiting for. A client that is over its share does
            // not block others this way.
            let is_over_memory_share = !self.is_below_share(limits, requester, first_bytes);
            if !is_over_memory_share && !self.has_memory(limits, first_bytes) {
                is_memory_awaited = true;
            }
            let Some(queue) = self.queues.get_mut(&requester) else { return };
            let is_memory_withheld = is_over_memory_share || is_memory_awaited;
            let position = if is_memory_withheld { queue.iter().position(|waiter| waiter.bytes == 0) } else { Some(0) };
            let Some(waiter) = position.and_then(|position| queue.remove(position)) else {
                index += 1;
                continue;
            };
            let is_last = queue.is_empty();
            self.round_robin.remove(index);
            if is_last {
                self.queues.remove(&requester);
            } else {
                self.round_robin.push_back(requester);
            }
            self.waiting -= 1;
            self.acquire(requester, waiter.bytes);
            if waiter.decision.send(true).is_err() {
                self.release(requester, waiter.bytes);
            }
        }
    }
}

/// A queued request. Dropping it leaves the queue.
struct Waiting<'a> {
    admission: &'a Arc<Admission>,
    requester: Requester,
    number: u64,
    bytes: u64,
    decision: oneshot::Receiver<bool>,
    is_done: bool,
}

impl Waiting<'_> {
    fn admitted(&mut self) -> RequestPermit {
        self.is_done = true;
        RequestPermit::new(self.admission, self.requester, self.bytes)
    }

    /// Leaves the queue. Returns the permit if the request was admitted in the meantime.
    fn end(&mut self) -> Option<RequestPermit> {
        self.is_done = true;
        let mut state = self.admission.state.lock();
        if state.remove(self.requester, self.number).is_some() {
            // Later requests may need less memory than this one was waiting for.
            state.admit_waiters(&self.admission.limits);
        }
        drop(state);
        // Decisions are sent under the lock, so any decision has already arrived.
        match self.decision.try_recv() {
            Ok(true) => Some(self.admitted()),
            Ok(false) | Err(_) => None,
        }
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
    /// Creates an admission controller.
    #[must_use]
    pub fn new(limits: AdmissionLimits) -> Arc<Self> {
        Arc::new(Self { limits, state: Mutex::default(), turnstiles: Turnstiles::default() })
    }

    /// Admits a request whose body needs `bytes` of memory, queueing it if necessary.
    pub async fn admit(self: &Arc<Self>, requester: Requester, bytes: u64) -> Result<RequestPermit, Refused> {
        let bytes = bytes.min(self.limits.bytes_max);
        let mut waiting = {
            let mut state = self.state.lock();
            // If a permit is free, every queued request waits for memory or is over its share, so a request without a body may
            // overtake.
            let is_next = (state.waiting == 0 || bytes == 0) && state.has_capacity(&self.limits, bytes);
            if is_next && state.is_below_share(&self.limits, requester, bytes) {
                state.acquire(requester, bytes);
                return Ok(RequestPermit::new(self, requester, bytes));
            }
            let (number, decision) = state.enqueue(requester, bytes);
            // This request may be admissible at once, if the queued ones are all over their share.
            state.admit_waiters(&self.limits);
            if state.waiting > self.limits.waiting_max {
                state.evict_one(requester);
            }
            Waiting { admission: self, requester, number, bytes, decision, is_done: false }
        };
        let decided = during(Wait::Admission, pin!(tokio::time::timeout(self.limits.wait_max, &mut waiting.decision))).await;
        match decided {
            Ok(Ok(true)) => Ok(waiting.admitted()),
            Ok(_) => {
                waiting.is_done = true;
                Err(Refused)
            }
            Err(_) => waiting.end().ok_or(Refused),
        }
    }

    /// Returns the number of running requests.
    #[must_use]
    pub fn running(&self) -> usize {
        self.state.lock().running
    }

    /// Returns the number of queued requests.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.state.lock().waiting
    }

    /// Returns the memory reserved by running requests.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.state.lock().bytes
    }
}

fn has_joined(party: Party) -> bool {
    matches!(party, Party::Tenant(_) | Party::Anonymous(_))
}

impl RequestPermit {
    fn new(admission: &Arc<Admission>, requester: Requester, bytes: u64) -> Self {
        Self { admission: admission.clone(), claim: Mutex::new(Claim { requester, bytes: Some(bytes) }), author: OnceLock::new() }
    }

    /// `None` if the request has not tried to change anything.
    pub(crate) fn author(&self) -> Option<&Author> {
        self.author.get()
    }

    /// All changes of a request share one author, whose commits take turns with those of other parties.
    pub(crate) fn author_or_init(&self, create: impl FnOnce(Party) -> Author) -> &Author {
        self.author.get_or_init(|| create(self.claim.lock().requester.party))
    }

    /// Returns the request's source.
    #[must_use]
    pub fn source(&self) -> SourceAddress {
        self.claim.lock().requester.source
    }

    /// Moves an unverified request to its party. If that party is over its share, the request queues again. After [`Refused`], it
    /// holds no capacity.
    pub async fn assign(&self, party: Party, is_write: bool) -> Result<(), Refused> {
        let Claim { requester, bytes } = *self.claim.lock();
        if has_joined(requester.party) {
            return Ok(());
        }
        if !self.transfer(Requester { party, is_write, ..requester }) {
            Box::pin(self.queue_again(bytes.unwrap_or(0))).await?;
        }
        self.wait_for_turn().await;
        Ok(())
    }

    /// Lets the requests of other parties run first, if there are any.
    pub async fn wait_for_turn(&self) {
        let party = self.party();
        if has_joined(party)
            && let Some(turnstile) = self.admission.turnstiles.of(party)
        {
            during(Wait::Admission, Box::pin(turnstile.pass())).await;
        }
    }

    /// Lets a request that has not joined `party` yet wait for that party's turn, before a decision in a bucket of `tenant`. It
    /// waits as [`Party::Undecided`], because every tenant's requests need the share of the unverified ones.
    pub(crate) async fn wait_undecided(&self, party: Party, tenant: TenantId) -> Result<(), Refused> {
        if self.party() == Party::Unverified
            && let Some(turnstile) = self.admission.turnstiles.of(party)
        {
            Box::pin(self.assign(Party::Undecided(tenant), false)).await?;
            during(Wait::Admission, Box::pin(turnstile.pass())).await;
        }
        Ok(())
    }

    /// Waits for another turn before a decision, if `party` has recently done costly work (A9).
    pub(crate) async fn wait_if_costly(&self, party: Party) {
        if let Some(turnstile) = self.admission.turnstiles.of_costly(party) {
            during(Wait::Admission, Box::pin(turnstile.pass())).await;
        }
    }

    fn party(&self) -> Party {
        self.claim.lock().requester.party
    }

    /// Reports that the request has worked on policies since `began`. If that was long, the party's next requests wait (A9).
    pub(crate) fn count_work(&self, party: Party, began: Instant) {
        if has_joined(party) {
            self.admission.turnstiles.count_work(party, began);
        }
    }

    /// Runs a future that compiles policies or parses a configuration, and counts each poll as work.
    pub(crate) fn counting_work<F: Future>(&self, mut work: Pin<&mut F>) -> impl Future<Output = F::Output> {
        poll_fn(move |context| {
            let began = Instant::now();
            let polled = work.as_mut().poll(context);
            self.count_work(self.party(), began);
            polled
        })
    }

    /// Changes the requester. Returns whether the request has kept its capacity.
    fn transfer(&self, requester: Requester) -> bool {
        let claim = &mut *self.claim.lock();
        let previous = std::mem::replace(&mut claim.requester, requester);
        let Some(bytes) = claim.bytes else { return false };
        let limits = &self.admission.limits;
        let mut state = self.admission.state.lock();
        state.release(previous, bytes);
        if state.is_below_share(limits, requester, bytes) {
            state.acquire(requester, bytes);
        } else {
            claim.bytes = None;
        }
        state.admit_waiters(limits);
        claim.bytes.is_some()
    }

    /// Grows the reservation to `bytes`. Must be called before the body is read.
    ///
    /// If the memory is not free, the request releases its permit and queues again, because two growing requests could otherwise
    /// deadlock. After [`Refused`], it holds no capacity.
    pub async fn hold(&self, bytes: u64) -> Result<(), Refused> {
        if !self.grow(bytes.min(self.admission.limits.bytes_max)) {
            self.release();
            self.queue_again(bytes).await?;
        }
        Ok(())
    }

    async fn queue_again(&self, bytes: u64) -> Result<(), Refused> {
        let requester = self.claim.lock().requester;
        let mut again = self.admission.admit(requester, bytes).await?;
        // Take over the new permit's claim. That permit gets the old, empty claim, so dropping it releases nothing.
        std::mem::swap(&mut *self.claim.lock(), again.claim.get_mut());
        Ok(())
    }

    /// Tries to grow the reservation without waiting. Returns whether it now covers `bytes`.
    fn grow(&self, bytes: u64) -> bool {
        let Claim { requester, bytes: Some(own) } = &mut *self.claim.lock() else { return false };
        let more = bytes.saturating_sub(*own);
        if more == 0 {
            return true;
        }
        let limits = &self.admission.limits;
        let mut state = self.admission.state.lock();
        if !state.has_memory(limits, more) || !state.is_below_memory_share(limits, *requester) {
            return false;
        }
        state.bytes += more;
        for (holder, _) in requester.shares() {
            state.held.entry(holder).or_default().bytes += more;
        }
        *own = bytes;
        true
    }

    fn release(&self) {
        let claim = &mut *self.claim.lock();
        let Some(bytes) = claim.bytes.take() else { return };
        let mut state = self.admission.state.lock();
        state.release(claim.requester, bytes);
        state.admit_waiters(&self.admission.limits);
    }
}

impl Drop for RequestPermit {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests;
