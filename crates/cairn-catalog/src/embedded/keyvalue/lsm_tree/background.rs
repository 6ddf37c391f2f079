//! The thread that flushes and compacts, and what writers do while it is behind.

use std::{sync::Arc, time::Duration};

use ::lsm_tree::{AbstractTree, compaction::CompactionStrategy};

use super::{Inner, WAIT, guarded, tombstones::Strategies};
use crate::embedded::keyvalue::KeyValueError;

/// How long the thread waits after an error before it tries again.
const RETRY: Duration = Duration::from_secs(1);

/// While errors go on and nothing waits to be flushed, it waits twice as long each time, up to so many times [`RETRY`]: a merge that fails may have
/// filled the disk first, or read all of the store.
const RETRY_FACTOR_MAX: u32 = 64;

/// Why the last turn of the work broke off.
pub(super) struct Failure {
    detail: String,
    is_damage: bool,
}

impl From<&KeyValueError> for Failure {
    fn from(error: &KeyValueError) -> Self {
        Self { detail: error.to_string(), is_damage: matches!(error, KeyValueError::Damaged { .. }) }
    }
}

impl Inner {
    pub(super) fn wake_background(&self) {
        self.background.lock().wanted = true;
        self.changed.notify_all();
    }

    /// Waits while the background work is too far behind.
    pub(super) fn wait_for_room(&self) -> Result<(), KeyValueError> {
        loop {
            let full = guarded(&self.directory, || {
                Ok(self.tree.sealed_memtable_count() > self.options.sealed_memtables
                    || self.tree.l0_run_count() >= self.options.overlapping_runs)
            })?;
            if !full {
                return Ok(());
            }
            let mut background = self.background.lock();
            if let Some(Failure { detail, is_damage }) = &background.failure {
                // Opening it again would not help a store that fails for damage.
                let damage = self.damage_to_heal().filter(|_| *is_damage);
                return Err(damage.unwrap_or_else(|| KeyValueError::Stalled { detail: detail.clone() }));
            }
            background.wanted = true;
            self.changed.notify_all();
            self.changed.wait_for(&mut background, WAIT);
        }
    }

    /// The background thread: flushes and compacts until told to stop.
    pub(super) fn work(&self) {
        let strategies = Strategies::new(&self.options);
        // After it was settled there is nothing to do before something is wanted again, or room is.
        let mut is_settled = false;
        let mut retry_factor = 1;
        loop {
            let is_quiet = {
                let mut background = self.background.lock();
                let mut is_quiet = false;
                while !background.wanted && !background.stop && !is_quiet {
                    is_quiet = self.changed.wait_for(&mut background, self.options.quiet_after).timed_out();
                }
                if background.stop {
                    return;
                }
                is_quiet &= !background.wanted;
                background.wanted = false;
                is_quiet
            };
            if is_quiet && is_settled && !self.needs_room_of_deletions() {
                continue;
            }
            is_settled = is_quiet;
            let worked = if is_quiet { self.settle(&strategies) } else { self.work_off(&strategies) };
            self.remove_leftovers();
            let failure = worked.err().map(|error| self.with_bad_sector_found(error)).inspect(|error| self.note(error));
            self.look_at_room(failure.as_ref());
            self.background.lock().failure = failure.as_ref().map(Failure::from);
            self.changed.notify_all();
            if let Some(error) = failure {
                tracing::error!(directory = %self.directory.display(), %error, "the key-value store cannot flush or compact");
                self.wait_to_retry(retry_factor);
                retry_factor = RETRY_FACTOR_MAX.min(2 * retry_factor);
                self.background.lock().wanted = true;
            } else if is_quiet {
                // Not before: a turn that only flushes says nothing of the merges of a quiet one.
                retry_factor = 1;
            }
        }
    }

    fn wait_to_retry(&self, factor: u32) {
        for _ in 0..factor {
            if !self.rest(RETRY) || self.has_sealed().unwrap_or(false) {
                return;
            }
        }
    }

    /// Waits for so long, or until the store is closed. Says whether it is open still.
    pub(super) fn rest(&self, time: Duration) -> bool {
        let mut background = self.background.lock();
        self.changed.wait_while_for(&mut background, |background| !background.stop, time);
        !background.stop
    }

    fn has_sealed(&self) -> Result<bool, KeyValueError> {
        guarded(&self.directory, || Ok(self.tree.sealed_memtable_count() > 0))
    }

    /// Flushes and compacts until there is nothing left to do.
    pub(super) fn work_off(&self, strategies: &Strategies) -> Result<(), KeyValueError> {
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
                || self.is_burdened()? && self.compact(&strategies.to_the_last)?;
            if !compacted {
                return self.drop_hollow();
            }
        }
    }

    /// One step, if there is one. Says whether there was.
    pub(super) fn compact<Strategy: CompactionStrategy + Send + Sync + 'static>(
        &self,
        strategy: &Arc<Strategy>,
    ) -> Result<bool, KeyValueError> {
        // The library does not say whether it found anything to compact; a new list of files does.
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
