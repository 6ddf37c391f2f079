//! Counts the bytes of each class, and decides which blobs need conversion. No I/O.

use std::collections::BTreeMap;

use cairn_replica::jobs::conversion::{Spread, Task};
use cairn_types::BlobId;
use cairn_types::ids::ZONE_COUNT;
use cairn_types::records::{BlobRecord, Layout, StorageClass};

use super::{CLASSES, ClassUsage, Layouts};

/// One reference in fixed-point arithmetic. The versions that share a manifest hold a fraction of its references each.
const WHOLE: u128 = 1 << 48;
/// The most shared blobs whose references are being collected. Further ones stay replicated in this scan.
const SHARED_MAX: usize = 1_000_000;

/// One extent of a version.
pub(super) struct Reference<'a> {
    pub class: StorageClass,
    pub id: BlobId,
    pub blob: &'a BlobRecord,
    /// The number of versions that share the extent.
    pub sharers: u64,
    /// Whether two shards of one chunk share a disk.
    pub is_crowded: bool,
    /// Whether their zone has enough disks to separate them.
    pub can_spread: bool,
}

/// The state of one scan.
#[derive(Default)]
pub(super) struct Tally {
    pub layouts: Layouts,
    pub usage: [ClassUsage; CLASSES],
    /// The tasks that are not queued yet.
    pub tasks: BTreeMap<BlobId, Task>,
    shared: BTreeMap<BlobId, SharedBlob>,
}

/// The references to a shared blob that a scan has seen in erasure-coded classes.
#[derive(Default)]
struct SharedBlob {
    /// Their number, in units of [`WHOLE`].
    seen: u128,
    /// Whether one of them requires separate disks.
    is_required: bool,
    /// The index of the last one's class.
    class: usize,
}

impl Tally {
    pub fn new(layouts: Layouts, usage: &[ClassUsage; CLASSES]) -> Self {
        Self { layouts, usage: *usage, ..Self::default() }
    }

    pub fn add_version(&mut self, class: StorageClass, length: u64) {
        self.usage[class as usize].versions += 1;
        self.usage[class as usize].logical_bytes += length;
    }

    /// The catalog has a copy of inline data in each zone.
    pub fn add_inline(&mut self, class: StorageClass, length: u64, sharers: u64) {
        self.usage[class as usize].physical_bytes += length * ZONE_COUNT as u64 / sharers.max(1);
    }

    /// Whether a blob waits for references that the scan has not seen.
    pub fn has_waiting_blobs(&self) -> bool {
        !self.shared.is_empty()
    }

    /// A kept version accepts the layout that the other versions of its blob want. It counts in no class.
    pub fn add_kept(&mut self, id: BlobId, blob: &BlobRecord, sharers: u64) {
        if let Some(shared) = self.shared.remove(&id) {
            self.add_share(id, blob, sharers, shared);
        }
    }

    /// A blob is converted only once the scan has seen all of its references in erasure-coded classes or in kept versions.
    fn add_share(&mut self, id: BlobId, blob: &BlobRecord, sharers: u64, mut shared: SharedBlob) {
        shared.seen += WHOLE.div_ceil(sharers.max(1).into());
        if shared.seen >= WHOLE * u128::from(blob.references) {
            self.usage[shared.class].waiting_bytes += blob.content.length();
            let spread = if shared.is_required { Spread::Required } else { Spread::Preferred };
            self.tasks.insert(id, Task { layout: Layout::ErasureCoded, spread, references: blob.references });
        } else if self.shared.len() < SHARED_MAX {
            self.shared.insert(id, shared);
        }
    }

    pub fn add_reference(&mut self, reference: &Reference<'_>, blob_bytes_min: u64) {
        let Reference { class, id, blob, sharers, is_crowded, can_spread } = *reference;
        let usage = &mut self.usage[class as usize];
        let wanted = self.layouts.get(class);
        let references = blob.references;
        let share = |bytes: u64| bytes / sharers.saturating_mul(references).max(1);
        let length = blob.content.length();
        usage.physical_bytes += share(blob.content.stored_length());
        if blob.content.layout == Layout::ErasureCoded {
            usage.erasure_coded_bytes += share(length);
        }
        if is_crowded {
            usage.shared_disk_bytes += share(length);
        }
        let task = |is_required| {
            let spread = if is_required { Spread::Required } else { Spread::Preferred };
            Task { layout: wanted.layout, spread, references }
        };
        match (blob.content.layout, wanted.layout) {
            (Layout::ErasureCoded, Layout::ThreeCopies) => {
                usage.waiting_bytes += share(length);
                self.tasks.insert(id, task(false));
            }
            (Layout::ErasureCoded, Layout::ErasureCoded) if can_spread => {
                self.tasks.entry(id).or_insert(task(!wanted.accepts_shared_disks));
            }
            (Layout::ThreeCopies, Layout::ErasureCoded) if length >= blob_bytes_min => {
                let SharedBlob { seen, is_required, .. } = self.shared.remove(&id).unwrap_or_default();
                let is_required = is_required || !wanted.accepts_shared_disks;
                self.add_share(id, blob, sharers, SharedBlob { seen, is_required, class: class as usize });
            }
            _ => {}
        }
    }
}
