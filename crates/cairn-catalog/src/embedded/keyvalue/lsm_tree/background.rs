//! The background thread that flushes and compacts, and the backpressure on writers when it falls behind.

use std::{sync::Arc, time::Duration};

use ::lsm_tree::{AbstractTree, compaction::CompactionStrategy};
use cairn_types::Backoff;

use super::{StoreInner, WAIT, guarded, tombstones::Strategies};
use crate::embedded::keyvalue::KeyValueError;

/// The backoff while errors persist and nothing needs flushing. A failing compaction may fill the disk or read the whole store on
/// every attempt.
const BACKOFF: Backoff = Backoff { min: Duration::from_secs(1), max: Duration::from_secs(64) };

/// Why the background thread has stopped waiting.
enum Wakeup {
    Stop,
    Requested,
    Idle,
}

/// Why the last round of background work failed.
pub(super) struct Failure {
    detail: String,
    is_corruption: bool,
}

impl From<&KeyValueError> for Failure {
    fn from(error: &KeyValueError) -> Self {
        Self { detail: error.to_string(), is_corruption: matches!(error, KeyValueError::Corrupt { .. }) }
    }
}

impl StoreInner {
    pub(super) fn wake_background(&self) {
        self.background.lock().wanted = true;
        self.changed.notify_all();
    }

    /// Blocks while the background thread is too far behind.
    pub(super) fn apply_backpressure(&self) -> Result<(), KeyValueError> {
        loop {
            let full = guarded(&self.directory, || {
                Ok(self.tree.sealed_memtable_count() > self.options.sealed_memtables
                    || self.tree.l0_run_count() >= self.options.overlapping_runs)
            })?;
            if !full {
                return Ok(());
            }
            let mut background = self.background.lock();
            if let Some(Failure { detail, is_corruption }) = &background.failure {
                // Report corruption as such, because reopening the store would not help.
                return Err(match self.repairable_corruption() {
                    Some(corruption) if *is_corruption => corruption,
                    _ => KeyValueError::Stalled { detail: detail.clone() },
                });
            }
            background.wanted = true;
            self.changed.notify_all();
            self.changed.wait_for(&mut background, WAIT);
        }
    }

    /// The background thread: flushes and compacts until it is stopped.
    pub(super) fn work(&self) {
        let strategies = Strategies::new(&self.options);
        // After idle compaction there is nothing to do until more work is requested or disk space runs low.
        let mut is_compacted = false;
        let mut pause = BACKOFF.min;
        loop {
            let is_idle = match self.wait_for_work() {
                Wakeup::Stop => return,
                Wakeup::Requested => false,
                Wakeup::Idle => true,
            };
            if is_idle && is_compacted && !self.needs_space_from_deletions() {
                continue;
            }
            is_compacted = is_idle;
            let worked = if is_idle { self.compact_idle(&strategies) } else { self.flush_and_compact(&strategies) };
            self.remove_leftovers();
            let failure = worked.err().map(|error| self.with_bad_sector_found(error));
            if let Some(error) = &failure {
                self.record_corruption(error);
            }
            self.check_free_space(failure.as_ref());
            let has_failed_before = self.publish_failure(failure.as_ref());
            if let Some(error) = failure {
                // A store on a read-only disk stays open, and fails every second (L14). Only its first failure is logged.
                let is_read_only = matches!(&error, KeyValueError::Io { source, .. } if cairn_disk::forbids_writes(source));
                let is_repetition = has_failed_before && is_read_only;
                if !is_repetition {
                    tracing::error!(directory = %self.directory.display(), %error, "the key-value store cannot flush or compact");
                }
                self.wait_to_retry(pause);
                pause = BACKOFF.after(pause);
                self.background.lock().wanted = true;
            } else if is_idle {
                // Reset only here: a successful flush does not show that idle compaction works.
                pause = BACKOFF.min;
            }
        }
    }

    /// Publishes the outcome of this round to the waiting writers. Returns whether the previous round failed.
    fn publish_failure(&self, error: Option<&KeyValueError>) -> bool {
        let failure = error.map(Failure::from);
        let earlier = std::mem::replace(&mut self.background.lock().failure, failure);
        self.changed.notify_all();
        earlier.is_some()
    }

    /// Waits until the store is closed, work is requested, or the store is idle. Clears the request.
    fn wait_for_work(&self) -> Wakeup {
        let mut background = self.background.lock();
        let mut has_timed_out = false;
        while !background.wanted && !background.stop && !has_timed_out {
            has_timed_out = self.changed.wait_for(&mut background, self.options.idle_after).timed_out();
        }
        if background.stop {
            Wakeup::Stop
        } else if background.wanted {
            background.wanted = false;
            Wakeup::Requested
        } else {
            Wakeup::Idle
        }
    }

    /// Waits for `pause`, but returns early if the store is closed or a check, once a second, finds a memtable to flush.
    fn wait_to_retry(&self, pause: Duration) {
        for _ in 0..pause.as_secs() {
            if !self.sleep(Duration::from_secs(1)) || self.has_sealed().unwrap_or(false) {
                return;
            }
        }
    }

    /// Sleeps for this long or until the store is closed. Returns whether it is still open.
    pub(super) fn sleep(&self, time: Duration) -> bool {
        let mut background = self.background.lock();
        self.changed.wait_while_for(&mut background, |background| !background.stop, time);
        !background.stop
    }

    fn has_sealed(&self) -> Result<bool, KeyValueError> {
        guarded(&self.directory, || Ok(self.tree.sealed_memtable_count() > 0))
    }

    /// Flushes and compacts until there is nothing left to do.
    pub(super) fn flush_and_compact(&self, strategies: &Strategies) -> Result<(), KeyValueError> {
        let _merging = self.merging.lock();
        loop {
            if self.has_sealed()? {
                self.flush()?;
                self.changed.notify_all();
            }
            if self.background.lock().stop {
                return Ok(());
            }
            let compacted = self.close_gap()?
                || self.compact(&strategies.by_size)?
                || (self.has_too_many_tombstones()? && self.compact(&strategies.to_the_last)?);
            if !compacted {
                return self.drop_tombstone_files();
            }
        }
    }

    /// Runs one compaction step. Returns whether there was anything to do.
    pub(super) fn compact<Strategy: CompactionStrategy + Send + Sync + 'static>(
        &self,
        strategy: &Arc<Strategy>,
    ) -> Result<bool, KeyValueError> {
        // The library does not report whether it compacted anything, but a new manifest version shows it.
        let compacted = self.writing_files(|| {
            let before = self.tree.current_version().id();
            self.tree.compact(strategy.clone(), self.released())?;
            Ok(self.tree.current_version().id() != before)
        })?;
        if compacted {
            self.show_newest();
            self.changed.notify_all();
        }
        Ok(compacted)
    }
}
