//! A [`Zone`] wrapper that injects faults.
//!
//! A [`FaultyZone`] forwards every call unless a [`Rule`] matches. Counters and a seeded generator decide which calls a rule
//! hits, so a run repeats exactly under tokio's paused clock. Rules are tried in the order of injection, and the first hit
//! applies.
//!
//! ```
//! # use cairn_testkit::faulty_zone::{Fault, FaultyZone, Operation, Rule};
//! # use cairn_zone::{ZoneError, memory::MemoryZone};
//! # use std::sync::Arc;
//! let inner = Arc::new(MemoryZone::new(cairn_types::Incarnation(1)));
//! let zone = FaultyZone::new(inner, 42);
//! // About every third write succeeds but returns an error, at most ten times.
//! zone.inject(Rule::on(Operation::Write, Fault::ErrorAfter(ZoneError::Offline("lost response".into()))).chance(0.3).times(10));
//! ```

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use cairn_types::{ChunkId, Incarnation, Locator, SessionId};
use cairn_zone::{Capabilities, Page, Placed, Usage, Zone, ZoneError};
use futures::future::{BoxFuture, FutureExt};
use parking_lot::Mutex;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::sync::watch;

/// An operation of a [`Zone`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    /// [`Zone::write`].
    Write,
    /// [`Zone::read`].
    Read,
    /// [`Zone::delete`].
    Delete,
    /// [`Zone::enumerate`].
    Enumerate,
    /// [`Zone::usage`].
    Usage,
    /// [`Zone::release_quarantine`].
    ReleaseQuarantine,
}

impl Operation {
    /// Every operation.
    pub const ALL: [Self; 6] = [Self::Write, Self::Read, Self::Delete, Self::Enumerate, Self::Usage, Self::ReleaseQuarantine];
}

/// A fault.
#[derive(Debug, Clone)]
pub enum Fault {
    /// Returns this error without performing the operation.
    Error(ZoneError),
    /// Performs the operation and then returns this error, like a lost response.
    ErrorAfter(ZoneError),
    /// Blocks before the operation until [`FaultyZone::release`].
    Hang,
    /// Performs the operation but delays the response until [`FaultyZone::release`], like a straggler.
    HangAfter,
    /// Delays the start of the operation.
    Delay(Duration),
    /// Silently flips one bit of a read. Other operations are unaffected.
    FlipBit,
    /// Acknowledges a write and loses its chunk, which no zone may do. Only for tests that must fail.
    LoseAfterResponse,
}

/// Which calls a [`Fault`] hits.
#[derive(Debug, Clone)]
pub struct Rule {
    operations: Vec<Operation>,
    fault: Fault,
    chance: f64,
    skip: u64,
    times: u64,
}

impl Rule {
    /// Hits every call of this operation.
    #[must_use]
    pub fn on(operation: Operation, fault: Fault) -> Self {
        Self { operations: vec![operation], fault, chance: 1.0, skip: 0, times: u64::MAX }
    }

    /// Hits every call.
    #[must_use]
    pub fn on_all(fault: Fault) -> Self {
        Self { operations: Operation::ALL.to_vec(), ..Self::on(Operation::Write, fault) }
    }

    /// Hits each call with this probability, 0 to 1.
    #[must_use]
    pub fn chance(mut self, chance: f64) -> Self {
        self.chance = chance.clamp(0.0, 1.0);
        self
    }

    /// Skips the first calls.
    #[must_use]
    pub fn after(mut self, calls: u64) -> Self {
        self.skip = calls;
        self
    }

    /// Hits at most this many calls.
    #[must_use]
    pub fn times(mut self, calls: u64) -> Self {
        self.times = calls;
        self
    }
}

/// A zone with faults. Clones share rules and state.
#[derive(Clone)]
pub struct FaultyZone {
    inner: Arc<dyn Zone>,
    state: Arc<Mutex<FaultState>>,
    /// Counts releases. A hung call waits for the next one.
    released: Arc<watch::Sender<u64>>,
}

struct FaultState {
    random: ChaCha8Rng,
    rules: Vec<Rule>,
    away: Option<String>,
    calls: [u64; Operation::ALL.len()],
    hits: u64,
    hanging: u64,
}

/// Counts a call while it hangs, and stops counting if it is cancelled.
struct Hanging(Arc<Mutex<FaultState>>);

impl Hanging {
    fn new(state: &Arc<Mutex<FaultState>>) -> Self {
        state.lock().hanging += 1;
        Self(state.clone())
    }
}

impl Drop for Hanging {
    fn drop(&mut self) {
        self.0.lock().hanging -= 1;
    }
}

impl FaultyZone {
    /// Wraps a zone. The seed decides which calls probabilistic rules hit, and which bits flip.
    #[must_use]
    pub fn new(inner: Arc<dyn Zone>, seed: u64) -> Self {
        let state = FaultState {
            random: ChaCha8Rng::seed_from_u64(seed),
            rules: Vec::new(),
            away: None,
            calls: [0; Operation::ALL.len()],
            hits: 0,
            hanging: 0,
        };
        Self { inner, state: Arc::new(Mutex::new(state)), released: Arc::new(watch::Sender::new(0)) }
    }

    /// The wrapped zone, without faults.
    #[must_use]
    pub fn inner(&self) -> Arc<dyn Zone> {
        self.inner.clone()
    }

    /// Appends a rule.
    pub fn inject(&self, rule: Rule) {
        self.state.lock().rules.push(rule);
    }

    /// Removes all rules, brings the zone back online and releases hung calls.
    pub fn heal(&self) {
        {
            let mut state = self.state.lock();
            state.rules.clear();
            state.away = None;
        }
        self.release();
    }

    /// Releases all hung calls.
    pub fn release(&self) {
        self.released.send_modify(|count| *count += 1);
    }

    /// Takes the zone offline until [`FaultyZone::go_online`]. It has no incarnation, and every call returns
    /// [`ZoneError::Offline`]. That includes calls in progress, whose outcome is unknown.
    pub fn go_offline(&self, reason: &str) {
        self.state.lock().away = Some(reason.to_owned());
    }

    /// Ends [`FaultyZone::go_offline`].
    pub fn go_online(&self) {
        self.state.lock().away = None;
    }

    /// The number of calls of this operation, including faulted ones. One `delete` call counts once.
    #[must_use]
    pub fn calls(&self, operation: Operation) -> u64 {
        self.state.lock().calls[operation as usize]
    }

    /// How many calls were hit by a rule.
    #[must_use]
    pub fn hits(&self) -> u64 {
        self.state.lock().hits
    }

    /// How many calls hang now.
    #[must_use]
    pub fn hanging(&self) -> u64 {
        self.state.lock().hanging
    }

    fn away(&self) -> Result<(), ZoneError> {
        match &self.state.lock().away {
            Some(reason) => Err(ZoneError::Offline(reason.clone())),
            None => Ok(()),
        }
    }

    fn choose(&self, operation: Operation) -> Option<Fault> {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        state.calls[operation as usize] += 1;
        for rule in &mut state.rules {
            if !rule.operations.contains(&operation) || rule.times == 0 {
                continue;
            }
            if rule.skip > 0 {
                rule.skip -= 1;
                continue;
            }
            if rule.chance < 1.0 && !state.random.random_bool(rule.chance) {
                continue;
            }
            rule.times -= 1;
            state.hits += 1;
            return Some(rule.fault.clone());
        }
        None
    }

    async fn hang(&self) {
        let mut released = self.released.subscribe();
        let _counted = Hanging::new(&self.state);
        // The sender lives as long as `self`, so only a release ends the wait.
        let _ = released.changed().await;
    }

    /// Runs `work` under a fault, which may prevent it from running.
    async fn with_faults<T>(
        &self,
        fault: Option<&Fault>,
        work: impl Future<Output = Result<T, ZoneError>>,
    ) -> Result<T, ZoneError> {
        self.away()?;
        match fault {
            Some(Fault::Error(error)) => return Err(error.clone()),
            Some(Fault::Hang) => self.hang().await,
            Some(Fault::Delay(duration)) => tokio::time::sleep(*duration).await,
            _ => {}
        }
        self.away()?;
        let result = work.await;
        match fault {
            Some(Fault::ErrorAfter(error)) => return Err(error.clone()),
            Some(Fault::HangAfter) => self.hang().await,
            _ => {}
        }
        self.away()?;
        result
    }

    fn flip_bit(&self, bytes: &Bytes) -> Bytes {
        if bytes.is_empty() {
            return bytes.clone();
        }
        let bit = self.state.lock().random.random_range(0..bytes.len() as u64 * 8);
        let mut changed = BytesMut::from(bytes.as_ref());
        changed[usize::try_from(bit / 8).unwrap_or(0)] ^= 1 << (bit % 8);
        changed.freeze()
    }
}

impl Zone for FaultyZone {
    fn capabilities(&self) -> Capabilities {
        self.inner.capabilities()
    }

    fn incarnation(&self) -> Option<Incarnation> {
        if self.state.lock().away.is_some() { None } else { self.inner.incarnation() }
    }

    fn write(&self, session: SessionId, id: ChunkId, pieces: Vec<Bytes>) -> BoxFuture<'_, Result<Placed, ZoneError>> {
        async move {
            let fault = self.choose(Operation::Write);
            let placed = self.with_faults(fault.as_ref(), self.inner.write(session, id, pieces)).await?;
            if matches!(fault, Some(Fault::LoseAfterResponse)) {
                for result in self.inner.delete(&[(placed.locator.clone(), id)]).await {
                    result?;
                }
            }
            Ok(placed)
        }
        .boxed()
    }

    fn read<'a>(
        &'a self,
        locator: &'a Locator,
        id: ChunkId,
        offset: u64,
        length: usize,
    ) -> BoxFuture<'a, Result<Bytes, ZoneError>> {
        async move {
            let fault = self.choose(Operation::Read);
            let bytes = self.with_faults(fault.as_ref(), self.inner.read(locator, id, offset, length)).await?;
            Ok(if matches!(fault, Some(Fault::FlipBit)) { self.flip_bit(&bytes) } else { bytes })
        }
        .boxed()
    }

    fn delete<'a>(&'a self, chunks: &'a [(Locator, ChunkId)]) -> BoxFuture<'a, Vec<Result<(), ZoneError>>> {
        async move {
            let fault = self.choose(Operation::Delete);
            let work = async { Ok(self.inner.delete(chunks).await) };
            match self.with_faults(fault.as_ref(), work).await {
                Ok(results) => results,
                Err(error) => chunks.iter().map(|_| Err(error.clone())).collect(),
            }
        }
        .boxed()
    }

    fn enumerate(&self, since: SessionId, from: Option<Bytes>, count_max: usize) -> BoxFuture<'_, Result<Page, ZoneError>> {
        async move { self.with_faults(self.choose(Operation::Enumerate).as_ref(), self.inner.enumerate(since, from, count_max)).await }
        .boxed()
    }

    fn sparse(&self, from: Option<Bytes>, count_max: usize) -> BoxFuture<'_, Result<Page, ZoneError>> {
        async move { self.with_faults(self.choose(Operation::Enumerate).as_ref(), self.inner.sparse(from, count_max)).await }
            .boxed()
    }

    fn usage(&self) -> BoxFuture<'_, Result<Usage, ZoneError>> {
        async move { self.with_faults(self.choose(Operation::Usage).as_ref(), self.inner.usage()).await }.boxed()
    }

    fn quarantined_volumes(&self) -> BTreeSet<u32> {
        self.inner.quarantined_volumes()
    }

    fn volume_finder(&self) -> Option<cairn_zone::VolumeFinder> {
        self.inner.volume_finder()
    }

    fn release_quarantine(&self, volume: u32) -> BoxFuture<'_, Result<(), ZoneError>> {
        async move {
            self.with_faults(self.choose(Operation::ReleaseQuarantine).as_ref(), self.inner.release_quarantine(volume)).await
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests;
