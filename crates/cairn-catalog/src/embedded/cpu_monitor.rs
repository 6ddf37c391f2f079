//! Detects whether a thread in a long call to a zone's key-value store is computing or waiting for a disk.
//!
//! The store reports no progress while it skips tombstones, and there may be millions. Every zone has the same tombstones, so
//! retrying such a call in another zone would never finish. This module therefore checks the thread's CPU time, which does not
//! grow while it waits. The time comes from Linux's `/proc`; where that is unavailable, no thread counts as busy.

use std::time::Duration;

/// A busy call may take this many times the hang timeout. The limit catches an endless loop.
const BUSY_TIMEOUT_FACTOR: u32 = 30;

/// A thread that computes for less than 1/10 of the time is waiting for a disk, even if the disk responds occasionally.
const BUSY_SHARE_DIVISOR: u32 = 10;

/// Samples one thread's CPU time from other threads.
#[derive(Debug, Clone, Copy)]
pub(super) struct CpuMonitor {
    thread: Option<u32>,
    last_sample: Option<CpuSample>,
}

#[derive(Debug, Clone, Copy)]
struct CpuSample {
    /// How long the call had run.
    taken: Duration,
    /// The thread's CPU time.
    computed: Duration,
}

impl CpuMonitor {
    /// Observes the calling thread. Only the first call in each thread reads `/proc`.
    pub(super) fn of_this_thread() -> Self {
        thread_local! {
            static THREAD: Option<u32> =
                std::fs::read_link("/proc/thread-self").ok().and_then(|path| path.file_name()?.to_str()?.parse().ok());
        }
        Self { thread: THREAD.with(|thread| *thread), last_sample: None }
    }

    /// Whether the thread is busy, in a call that has run for `taken` and would otherwise count as hung after `hangs_after`.
    pub(super) fn is_busy(&mut self, taken: Duration, hangs_after: Duration) -> bool {
        let Some((is_runnable, computed)) = self.thread.and_then(read_thread_stat) else { return false };
        let previous = self.last_sample.replace(CpuSample { taken, computed });
        let has_computed = previous.is_some_and(|previous| {
            computed.saturating_sub(previous.computed) > taken.saturating_sub(previous.taken) / BUSY_SHARE_DIVISOR
        });
        (is_runnable || has_computed) && taken < hangs_after * BUSY_TIMEOUT_FACTOR
    }
}

/// Whether the thread is runnable, and its `utime` (proc_pid_stat(5), in ticks of 10 ms).
fn read_thread_stat(thread: u32) -> Option<(bool, Duration)> {
    let status = std::fs::read_to_string(format!("/proc/self/task/{thread}/stat")).ok()?;
    let (_, after_name) = status.rsplit_once(')')?;
    // The first field after the thread's name is its state. Ten more fields precede `utime`.
    let mut fields = after_name.split_whitespace();
    let is_runnable = fields.next()? == "R";
    let ticks: u64 = fields.nth(10)?.parse().ok()?;
    Some((is_runnable, Duration::from_millis(10 * ticks)))
}
