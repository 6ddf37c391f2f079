//! Whether a thread that has not come back from a zone's store is at work there, or waits for a disk.
//!
//! The store tells of no step while it walks over dead rows, and there may be millions. Every zone has the same: to give up such a call and make it again in
//! another would never end. So the thread's processor time is looked at, of which one that waits takes none. Where the system does not tell it (it is
//! read from Linux's `/proc`), no thread counts as at work.

use std::time::Duration;

/// A call that is at work is waited for so many times as long as one that is not, and no longer: it may be going round in circles.
const PATIENCE: u32 = 30;

/// A thread that computes for less than one part in so many waits for a disk, even if that answers now and then.
const SHARE: u32 = 10;

/// The processor time of one thread, as others see it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Effort {
    thread: Option<u32>,
    /// How long the call had taken at the last look, and how long the thread had computed.
    seen: Option<(Duration, Duration)>,
}

impl Effort {
    /// Of the thread that calls this; nothing is read but the first time in each.
    pub(super) fn of_this_thread() -> Self {
        thread_local! {
            static THREAD: Option<u32> =
                std::fs::read_link("/proc/thread-self").ok().and_then(|path| path.file_name()?.to_str()?.parse().ok());
        }
        Self { thread: THREAD.with(|thread| *thread), seen: None }
    }

    /// Whether the thread is at work, in a call that has taken so long and would else hang after `hangs_after`.
    pub(super) fn goes_on(&mut self, taken: Duration, hangs_after: Duration) -> bool {
        let Some((is_runnable, computed)) = self.thread.and_then(look_at) else { return false };
        let has_computed = self.seen.replace((taken, computed)).is_some_and(|(taken_then, computed_then)| {
            computed.saturating_sub(computed_then) > taken.saturating_sub(taken_then) / SHARE
        });
        (is_runnable || has_computed) && taken < hangs_after * PATIENCE
    }
}

/// Whether it waits for nothing but a processor, and its `utime` (proc_pid_stat(5), in ticks of 10 ms).
fn look_at(thread: u32) -> Option<(bool, Duration)> {
    let status = std::fs::read_to_string(format!("/proc/self/task/{thread}/stat")).ok()?;
    let mut fields = status.rsplit_once(')')?.1.split_whitespace();
    Some((fields.next()? == "R", Duration::from_millis(10 * fields.nth(10)?.parse::<u64>().ok()?)))
}
