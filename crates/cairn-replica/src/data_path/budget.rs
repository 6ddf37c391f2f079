//! A hard limit on the memory that all uploads together use for bodies on their way to the zones.
//!
//! An upload acquires bytes before it buffers them, and releases them when every zone has responded or was abandoned. An upload
//! sends its partial chunk if it cannot acquire more, or if it is waiting for its client while others wait for memory
//! ([`MemoryBudget::wait_for_pressure`]).
//!
//! # Why there is no deadlock
//!
//! *No upload waits for memory while it holds an unsent chunk.* It calls [`MemoryBudget::acquire`] only before it starts a chunk.
//! All its memory is then with the zones, which respond or time out. That one call acquires the chunk's minimum size: its even
//! share of a body of known length, which keeps the body within the chunk limit. Beyond the minimum, the upload takes only memory
//! that is free immediately, and otherwise sends. A holder therefore waits for zones or for its client, never for another holder.
//! Waiters are served in FIFO order, so small requests cannot starve a large one. A request for more than the whole budget gets
//! the whole budget once all others have released theirs.
//!
//! An upload whose client is idle keeps less than one minimum share. That is at most 128 KiB, for the largest body (5 GiB) and
//! the chunk limit (40 Ki), and almost nothing for small bodies. The memory is released when the client resumes or the S3 layer
//! times it out.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::Instant;

/// Memory shared by all uploads. Downloads have instances of their own.
#[derive(Debug)]
pub struct MemoryBudget {
    size: usize,
    free: Arc<Semaphore>,
    waiting: watch::Sender<usize>,
    uploads: AtomicUsize,
    slow_uploads: AtomicUsize,
}

/// A part of the budget, released on drop.
#[derive(Debug)]
pub struct MemoryPermit {
    held: OwnedSemaphorePermit,
}

impl MemoryPermit {
    /// Bytes held.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.held.num_permits()
    }

    /// Adds another permit to this one.
    pub fn merge(&mut self, other: Self) {
        self.held.merge(other.held);
    }

    /// Releases everything above `bytes`.
    pub fn shrink_to(&mut self, bytes: usize) {
        drop(self.held.split(self.bytes().saturating_sub(bytes)));
    }
}

/// An upload is slow if it waits longer than [`PACE_TIME`] for this many bytes from its client.
const PACE_BYTES: usize = 1 << 20;
const PACE_TIME: Duration = Duration::from_secs(1);

/// Counts an upload as active until it is dropped, and follows its client's pace.
#[derive(Debug)]
pub struct UploadGuard {
    budget: Arc<MemoryBudget>,
    is_slow: AtomicBool,
    received: usize,
    /// When `received` must reach [`PACE_BYTES`].
    due: Instant,
}

impl UploadGuard {
    /// The number of uploads that this one divides the budget with. A fast upload does not count the slow ones, which send their
    /// partial chunks when it needs their memory.
    pub(super) fn competitors(&self) -> usize {
        let ignored = if self.is_slow.load(Ordering::Relaxed) { 0 } else { self.budget.slow_uploads.load(Ordering::Relaxed) };
        self.budget.uploads().saturating_sub(ignored)
    }

    /// Records bytes that the client delivered at `arrived`. The time since then was spent waiting for the store, so it does not
    /// count against the client.
    pub(super) fn received(&mut self, bytes: usize, arrived: Instant) {
        self.received += bytes;
        if self.received < PACE_BYTES {
            self.due += arrived.elapsed();
            return;
        }
        self.set_slow(arrived > self.due);
        self.received = 0;
        self.due = Instant::now() + PACE_TIME;
    }

    /// Marks the upload as slow once its client is late.
    pub(super) async fn watch_client(&self) {
        tokio::time::sleep_until(self.due).await;
        self.set_slow(true);
    }

    fn set_slow(&self, is_slow: bool) {
        if self.is_slow.swap(is_slow, Ordering::Relaxed) == is_slow {
            return;
        }
        if is_slow {
            self.budget.slow_uploads.fetch_add(1, Ordering::Relaxed);
        } else {
            self.budget.slow_uploads.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl Drop for UploadGuard {
    fn drop(&mut self) {
        self.set_slow(false);
        self.budget.uploads.fetch_sub(1, Ordering::Relaxed);
    }
}

struct Waiting<'a>(&'a MemoryBudget);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.waiting.send_modify(|waiting| *waiting -= 1);
    }
}

impl MemoryBudget {
    /// Creates a budget of `size` bytes.
    #[must_use]
    pub fn new(size: usize) -> Arc<Self> {
        let size = size.min(u32::MAX as usize);
        Arc::new(Self {
            size,
            free: Arc::new(Semaphore::new(size)),
            waiting: watch::Sender::new(0),
            uploads: AtomicUsize::new(0),
            slow_uploads: AtomicUsize::new(0),
        })
    }

    /// The total size in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.size
    }

    /// Bytes that are free now.
    #[must_use]
    pub fn free(&self) -> usize {
        self.free.available_permits()
    }

    /// The number of active uploads.
    #[must_use]
    pub fn uploads(&self) -> usize {
        self.uploads.load(Ordering::Relaxed)
    }

    /// Counts one more upload as active.
    #[must_use]
    pub fn begin_upload(self: &Arc<Self>) -> UploadGuard {
        self.uploads.fetch_add(1, Ordering::Relaxed);
        UploadGuard { budget: Arc::clone(self), is_slow: AtomicBool::new(false), received: 0, due: Instant::now() + PACE_TIME }
    }

    /// Acquires bytes if they are free and no upload is waiting.
    #[must_use]
    pub fn try_acquire(&self, bytes: usize) -> Option<MemoryPermit> {
        let count = u32::try_from(bytes.min(self.size)).ok()?;
        if *self.waiting.borrow() > 0 {
            return None;
        }
        Arc::clone(&self.free).try_acquire_many_owned(count).ok().map(|held| MemoryPermit { held })
    }

    /// Waits for bytes in FIFO order. The request is capped at the size of the budget.
    pub async fn acquire(&self, bytes: usize) -> MemoryPermit {
        // Only a real wait may signal pressure, because other uploads respond by sending partial chunks.
        if let Some(permit) = self.try_acquire(bytes) {
            return permit;
        }
        let count = u32::try_from(bytes.min(self.size)).unwrap_or(u32::MAX);
        self.waiting.send_modify(|waiting| *waiting += 1);
        let waiting = Waiting(self);
        let held = loop {
            match Arc::clone(&self.free).acquire_many_owned(count).await {
                Ok(held) => break held,
                // The semaphore is never closed.
                Err(_) => std::future::pending::<()>().await,
            }
        };
        drop(waiting);
        MemoryPermit { held }
    }

    /// Completes when an upload is waiting for memory.
    pub async fn wait_for_pressure(&self) {
        let mut waiting = self.waiting.subscribe();
        if waiting.wait_for(|waiting| *waiting > 0).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn taking_free_memory_signals_no_pressure() {
        let budget = MemoryBudget::new(100);
        let signal = budget.waiting.subscribe();
        assert_eq!(budget.acquire(90).await.bytes(), 90);
        assert!(!signal.has_changed().unwrap(), "an upload on another thread could have flushed a partial chunk");
    }

    #[tokio::test(start_paused = true)]
    async fn waiters_have_priority_and_signal_pressure() {
        let budget = MemoryBudget::new(100);
        let mut held = budget.try_acquire(90).unwrap();
        let waiter = {
            let budget = Arc::clone(&budget);
            tokio::spawn(async move { budget.acquire(50).await.bytes() })
        };
        budget.wait_for_pressure().await;
        assert!(budget.try_acquire(1).is_none(), "a waiter must not be overtaken");
        held.shrink_to(50);
        assert_eq!(waiter.await.unwrap(), 50);
        assert!(tokio::time::timeout(Duration::from_secs(1), budget.wait_for_pressure()).await.is_err());
        held.merge(budget.try_acquire(50).unwrap());
        assert_eq!((held.bytes(), budget.free()), (100, 0));
        drop(held);
        assert_eq!(budget.acquire(1_000).await.bytes(), 100, "an oversized request is capped");
    }

    #[tokio::test(start_paused = true)]
    async fn a_cancelled_waiter_does_not_block_others() {
        let budget = MemoryBudget::new(10);
        let held = budget.try_acquire(10).unwrap();
        assert!(tokio::time::timeout(Duration::from_secs(1), budget.acquire(1)).await.is_err());
        drop(held);
        assert!(budget.try_acquire(10).is_some());
    }
}
