//! What is known of each zone's copy of the catalog: its open store, and whether it is corrupt (L11, B16).
//!
//! A store forgets its corruption when it is closed. The finding is therefore kept here until the catalog is replaced, and in a
//! marker file that is deleted with the catalog.

use std::io::ErrorKind;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use cairn_disk::OpenMode;
use cairn_disk::zone_directory::ZoneDirectory;
use cairn_mutation::{Rule, holds};
use cairn_types::ZoneIndex;
use cairn_types::ids::ZONE_COUNT;
use parking_lot::Mutex;

use crate::embedded::keyvalue::KeyValue;

/// The empty file in a `checkpoint-N` directory that marks it as corrupt.
pub const CORRUPT_MARKER: &str = "corrupt";

/// The three copies of the catalog.
#[derive(Default)]
pub struct Copies {
    /// Weak, because a zone cannot reopen a store that is still in use.
    linked: [Mutex<Option<Weak<dyn KeyValue>>>; ZONE_COUNT],
    /// The stores that stay open on read-only disks (L14).
    read_only: [Mutex<Option<Weak<dyn KeyValue>>>; ZONE_COUNT],
    /// The store that serves reads, or did so last. No batch is acknowledged before this store has it (R1).
    last_reader: Mutex<Option<Weak<dyn KeyValue>>>,
    corrupt: [AtomicBool; ZONE_COUNT],
    should_retry: AtomicBool,
}

impl Copies {
    /// The zone's store, while it is linked. It may lack the latest batches.
    #[must_use]
    pub fn state(&self, zone: ZoneIndex) -> Option<Arc<dyn KeyValue>> {
        self.linked[zone.get()].lock().as_ref()?.upgrade()
    }

    /// Whether corruption was found in the zone's current catalog.
    #[must_use]
    pub fn is_corrupt(&self, zone: ZoneIndex) -> bool {
        self.corrupt[zone.get()].load(Ordering::Acquire)
    }

    /// Ends the backoff that follows a failed attempt to replace a corrupt catalog. Call it when a row that no zone could read
    /// has been deleted.
    pub fn retry_replacement(&self) {
        self.should_retry.store(true, Ordering::Release);
    }

    pub(super) fn take_retry(&self) -> bool {
        self.should_retry.swap(false, Ordering::AcqRel)
    }

    pub(super) fn set_linked(&self, zone: ZoneIndex, state: Option<&Arc<dyn KeyValue>>) {
        *self.linked[zone.get()].lock() = state.map(Arc::downgrade);
    }

    pub(super) fn set_read_only(&self, zone: ZoneIndex, state: Option<&Arc<dyn KeyValue>>) {
        *self.read_only[zone.get()].lock() = state.map(Arc::downgrade);
    }

    pub(super) fn set_last_reader(&self, state: &Arc<dyn KeyValue>) {
        *self.last_reader.lock() = Some(Arc::downgrade(state));
    }

    pub(super) fn is_last_reader(&self, state: &Arc<dyn KeyValue>) -> bool {
        self.last_reader.lock().as_ref().is_some_and(|last| last.ptr_eq(&Arc::downgrade(state)))
    }

    /// The store on a read-only disk that has every acknowledged batch, if there is one (L14).
    pub(super) fn read_only_reader(&self) -> Option<Arc<dyn KeyValue>> {
        let last = self.last_reader.lock().clone()?;
        let is_read_only = self.read_only.iter().any(|state| state.lock().as_ref().is_some_and(|state| state.ptr_eq(&last)));
        if is_read_only { last.upgrade() } else { None }
    }

    /// Why nothing can be committed, if a read-only disk is a cause.
    #[must_use]
    pub fn read_only_outage(&self) -> Option<&'static str> {
        let has_read_only = self.read_only.iter().any(|state| state.lock().is_some());
        if !has_read_only {
            return None;
        }
        let writable = self.linked.iter().filter(|state| state.lock().is_some()).count();
        (writable < 2).then_some("a disk is read-only and fewer than two zones can be written, so the store serves only reads")
    }

    pub(super) fn set_corrupt(&self, zone: ZoneIndex, is_corrupt: bool) {
        self.corrupt[zone.get()].store(is_corrupt, Ordering::Release);
    }

    /// Records corruption in this store, if it is linked.
    pub(crate) fn found_corruption(&self, state: &Arc<dyn KeyValue>) {
        for zone in ZoneIndex::ALL {
            let linked = self.linked[zone.get()].lock();
            if linked.as_ref().is_some_and(|linked| linked.ptr_eq(&Arc::downgrade(state))) {
                self.set_corrupt(zone, true);
            }
        }
    }

    /// Whether these stores include every linked one.
    pub(crate) fn are_all_among(&self, states: &[Weak<dyn KeyValue>]) -> bool {
        let is_among = |linked: &Weak<dyn KeyValue>| states.iter().any(|state| state.ptr_eq(linked));
        self.linked.iter().all(|linked| linked.lock().as_ref().is_none_or(is_among))
    }

    /// Reads the marker of a catalog that has just been opened, and tells its store of any earlier finding.
    pub(super) async fn load_marker(&self, zone: ZoneIndex, directory: &ZoneDirectory, state: &dyn KeyValue) {
        if directory.disk().metadata(&directory.checkpoint_path().join(CORRUPT_MARKER)).await.is_ok() {
            self.set_corrupt(zone, true);
        }
        if self.is_corrupt(zone) {
            state.mark_corrupt();
        }
    }

    /// Writes the marker if the catalog is corrupt. The caller repeats this, because the disk may be failing.
    pub(super) async fn save_marker(&self, zone: ZoneIndex, directory: &ZoneDirectory) {
        if !self.is_corrupt(zone) || !holds(Rule::L11Marker) {
            return;
        }
        let disk = directory.disk();
        let checkpoint = directory.checkpoint_path();
        let saved = async {
            directory.check_present().await?;
            disk.open(&checkpoint.join(CORRUPT_MARKER), OpenMode::CreateNew).await?;
            disk.sync_directory(&checkpoint).await
        };
        if let Err(error) = saved.await
            && error.kind() != ErrorKind::AlreadyExists
        {
            tracing::debug!(%zone, %error, "cannot mark the zone's catalog as corrupt");
        }
    }
}
