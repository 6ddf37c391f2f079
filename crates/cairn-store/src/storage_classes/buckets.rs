//! The bytes that each bucket has outside `STANDARD`, as the last scan found them.
//!
//! The counts are stored as entries of a note: one entry for a bucket's current versions, and one for its noncurrent versions. A
//! bucket whose versions are all in `STANDARD` has no entry.

use std::collections::BTreeMap;

use bytes::Bytes;
use cairn_catalog::CatalogResult;
use cairn_catalog::notes::BUCKET_CLASSES;
use cairn_catalog::state::tables::{Key, read_number};
use cairn_types::BucketId;
use cairn_types::codec::Record as _;
use cairn_types::records::{ByClass, StorageClass};
use serde::{Deserialize, Serialize};

use super::{CLASSES, ClassUsage};
use crate::api::StoreResult;
use crate::core::Core;
use crate::error::store_error;
use crate::store::Store;

const PAGE: u32 = 2000;

/// The counts of a scan that are not saved yet. A table's rows are ordered by bucket, so only the last bucket's counts can still
/// grow.
#[derive(Default, Clone, Serialize, Deserialize)]
pub(super) struct BucketTally {
    /// The entries of the buckets up to this one are saved for the current table.
    saved: Option<u64>,
    counted: BTreeMap<u64, [u64; CLASSES]>,
}

impl BucketTally {
    pub fn add(&mut self, bucket: u64, class: StorageClass, length: u64) {
        if class != StorageClass::Standard {
            self.counted.entry(bucket).or_default()[class as usize] += length;
        }
    }

    /// Saves the entries of the buckets before `next`, which is `None` at the end of the table. In that range, it deletes the
    /// stored entries of the buckets that have no count now.
    pub async fn save(&mut self, core: &Core, is_noncurrent: bool, next: Option<u64>) -> CatalogResult<()> {
        let first = self.saved.map_or(0, |saved| saved + 1);
        if next.is_some_and(|next| next <= first) {
            return Ok(());
        }
        let key = |bucket| Key::of(&[u8::from(is_noncurrent)]).then_number(bucket).bytes();
        let end = key(next.unwrap_or(u64::MAX));
        let (revision, stored) = read(core, key(first), &end).await?;
        let unfinished = match next {
            Some(next) => self.counted.split_off(&next),
            None => BTreeMap::new(),
        };
        let finished = std::mem::replace(&mut self.counted, unfinished);
        // Each stored entry is deleted, unless its bucket has a new count.
        let mut changes: BTreeMap<Bytes, Option<Bytes>> = stored.keys().map(|key| (key.clone(), None)).collect();
        changes.extend(finished.into_iter().map(|(bucket, bytes)| (key(bucket), Some(ByClass(bytes).encode()))));
        changes.retain(|key, value| stored.get(key) != value.as_ref());
        self.saved = next.and_then(|next| next.checked_sub(1));
        if !changes.is_empty() {
            // A conflict means that another gateway scans too. Its entries are just as valid, so the conflict is ignored.
            BUCKET_CLASSES.save_entries(core.notes(), revision, &Bytes::new(), None, changes.into_iter().collect()).await?;
        }
        Ok(())
    }
}

/// Returns the note's revision, and the entries in a range.
async fn read(core: &Core, mut from: Bytes, end: &[u8]) -> CatalogResult<(u64, BTreeMap<Bytes, Bytes>)> {
    let mut entries = BTreeMap::new();
    loop {
        let found = BUCKET_CLASSES.entries(core.notes(), &[], &from, PAGE).await?;
        entries.extend(found.page.entries.into_iter().filter(|(key, _)| **key < *end));
        match found.next.filter(|next| **next < *end) {
            Some(next) => from = next,
            None => return Ok((found.revision, entries)),
        }
    }
}

/// Multiplies `bytes` by `part / whole`, or by 1 if that ratio is greater.
fn scale_down(bytes: u64, part: u64, whole: u64) -> u64 {
    let divisor = whole.max(part).max(1);
    (u128::from(bytes) * u128::from(part) / u128::from(divisor)) as u64
}

/// Divides the current size of each bucket among the classes.
pub(crate) struct BucketClasses {
    scanned: BTreeMap<BucketId, ByClass>,
    usage: [ClassUsage; CLASSES],
}

impl BucketClasses {
    /// Returns the bytes of each class, and an estimate of their copies and shards. What the scan has not seen is in `STANDARD`.
    pub(crate) fn divide(&self, bucket: BucketId, total: u64) -> (ByClass, u64) {
        let scanned = self.scanned.get(&bucket).copied().unwrap_or_default().0;
        let scanned_total: u64 = scanned.iter().sum();
        // The bucket may have shrunk since the scan.
        let mut bytes = scanned.map(|of_class| scale_down(of_class, total, scanned_total));
        bytes[StorageClass::Standard as usize] = total - bytes.iter().sum::<u64>();
        // The bucket is assumed to have the same erasure-coded share of each class as the whole database.
        let mut coded = 0;
        for (of_class, usage) in bytes.iter().zip(&self.usage) {
            coded += scale_down(*of_class, usage.erasure_coded_bytes, usage.logical_bytes);
        }
        // Three copies, or nine shards for five.
        (ByClass(bytes), 3 * (total - coded) + coded * 9 / 5)
    }
}

impl Store {
    pub(crate) async fn bucket_classes(&self) -> StoreResult<BucketClasses> {
        let mut scanned: BTreeMap<BucketId, ByClass> = BTreeMap::new();
        let (_, entries) = read(&self.core, Bytes::new(), &[u8::MAX]).await.map_err(store_error)?;
        for (key, value) in entries {
            // The first byte of the key says whether the versions are noncurrent.
            let bucket = BucketId(read_number(key.get(1..).unwrap_or_default()).map_err(store_error)?);
            let ByClass(counted) = ByClass::decode(&value)?;
            let ByClass(sums) = scanned.entry(bucket).or_default();
            for (sum, bytes) in sums.iter_mut().zip(counted) {
                *sum += bytes;
            }
        }
        let (_, report) = self.recent_class_report();
        Ok(BucketClasses { scanned, usage: report.map_or_default(|report| report.usage) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_classes_of_a_bucket_add_up_to_its_current_size() {
        let mut usage = [ClassUsage::default(); CLASSES];
        usage[5] = ClassUsage { logical_bytes: 1000, erasure_coded_bytes: 500, ..ClassUsage::default() };
        let classes = BucketClasses { scanned: [(BucketId(1), ByClass([0, 0, 100, 0, 0, 300, 0, 0]))].into(), usage };
        assert_eq!(classes.divide(BucketId(1), 1000), (ByClass([600, 0, 100, 0, 0, 300, 0, 0]), 2820));
        assert_eq!(classes.divide(BucketId(1), 200).0, ByClass([0, 0, 50, 0, 0, 150, 0, 0]));
        assert_eq!(classes.divide(BucketId(1), 0), (ByClass::default(), 0));
        assert_eq!(classes.divide(BucketId(2), 7), (ByClass([7, 0, 0, 0, 0, 0, 0, 0]), 21));
    }
}
