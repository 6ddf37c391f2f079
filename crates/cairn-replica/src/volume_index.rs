//! The index of blobs by volume (B8, ADR 41). It lets the scan of a volume skip the blobs that have no copy in it.
//!
//! The index is the note [`VOLUME_INDEX`] and its entries. An entry has no value. Its key is the zone (1 byte), the
//! incarnation (8), the volume (4), and the first blob of a group (16), all big-endian. It says that a blob of the group has, or
//! once had, a copy in that volume.

use std::collections::BTreeSet;

use bytes::{Buf as _, Bytes};
use cairn_catalog::notes::{Note, VOLUME_INDEX};
use cairn_types::{BlobId, Incarnation, SessionId, ZoneIndex};
use serde::{Deserialize, Serialize};

use crate::catalog_port::{BlobCatalog, PortResult, Replica};

/// The number of consecutive blob IDs in a group. It is stored and never changes.
const GROUP: u64 = 256;
/// Entries per page.
const PAGE: u32 = 2_000;

pub(crate) const NOTE: Note<Progress> = VOLUME_INDEX.json();

/// The index job's progress. Without it, no blob is indexed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// All blobs up to this ID are indexed. Their sessions are closed.
    pub indexed: Option<BlobId>,
    /// The key from which the removal of obsolete entries continues.
    pub prune_from: Vec<u8>,
    /// When the last removal ended, or indexing began.
    pub pruned: Option<u64>,
}

/// The first ID of a blob's group.
pub(crate) fn group_of(blob: BlobId) -> BlobId {
    BlobId { counter: blob.counter - blob.counter % GROUP, ..blob }
}

/// The ID before this one.
pub(crate) fn predecessor(blob: BlobId) -> Option<BlobId> {
    match blob.counter.checked_sub(1) {
        Some(counter) => Some(BlobId { counter, ..blob }),
        None => Some(BlobId { session: SessionId(blob.session.0.checked_sub(1)?), counter: u64::MAX }),
    }
}

fn prefix(zone: ZoneIndex, incarnation: Incarnation, volume: u32) -> Vec<u8> {
    [&[zone.0][..], &incarnation.0.to_be_bytes(), &volume.to_be_bytes()].concat()
}

/// The key of the entry for a blob's copies in a volume.
pub(crate) fn key(blob: BlobId, zone: ZoneIndex, incarnation: Incarnation, volume: u32) -> Bytes {
    let BlobId { session, counter } = group_of(blob);
    [&prefix(zone, incarnation, volume)[..], &session.0.to_be_bytes(), &counter.to_be_bytes()].concat().into()
}

/// Returns an entry's zone, incarnation and group.
pub(crate) fn decode_key(mut key: &[u8]) -> Option<(ZoneIndex, Incarnation, BlobId)> {
    let (zone, incarnation, _volume) = (key.try_get_u8().ok()?, key.try_get_u64().ok()?, key.try_get_u32().ok()?);
    let group = BlobId { session: SessionId(key.try_get_u64().ok()?), counter: key.try_get_u64().ok()? };
    Some((ZoneIndex(zone), Incarnation(incarnation), group))
}

/// The blobs that can have a copy in some volumes.
#[derive(Debug, Default)]
pub(crate) struct Candidates {
    groups: BTreeSet<BlobId>,
    /// Every later blob is a candidate.
    indexed: Option<BlobId>,
}

impl Candidates {
    /// Advances a scan's position to just before the next candidate.
    pub fn skip(&self, after: Option<BlobId>) -> Option<BlobId> {
        let next = after.map_or(BlobId { session: SessionId(0), counter: 0 }, |after| BlobId {
            counter: after.counter.saturating_add(1),
            ..after
        });
        let before_group = self.groups.range(group_of(next)..).next().map_or(self.indexed, |group| predecessor(*group));
        after.max(before_group.min(self.indexed))
    }
}

impl BlobCatalog {
    /// The volume of a copy, if zones have volumes.
    pub(crate) fn volume_of(&self, replica: &Replica) -> Option<u32> {
        self.volume_finder?(&replica.locator)
    }

    /// The key of the entry for a blob's copy.
    pub(crate) fn index_key(&self, blob: BlobId, zone: ZoneIndex, replica: &Replica) -> Option<Bytes> {
        Some(key(blob, zone, replica.incarnation, self.volume_of(replica)?))
    }

    /// Covers every copy in these volumes that was registered before the call.
    pub(crate) async fn candidates(&self, zone: ZoneIndex, incarnation: Incarnation, volumes: &[u32]) -> PortResult<Candidates> {
        // The position is read first, so the entries that are read afterwards cover at least the blobs up to it.
        let indexed = NOTE.load(self.notes()).await?.1.and_then(|progress| progress.indexed);
        let mut groups = BTreeSet::new();
        for volume in volumes.iter().filter(|_| indexed.is_some()) {
            let (prefix, mut next) = (prefix(zone, incarnation, *volume), Some(Bytes::new()));
            while let Some(from) = next {
                let found = NOTE.entries(self.notes(), &prefix, &from, PAGE).await?;
                groups.extend(found.page.entries.iter().filter_map(|(key, _)| Some(decode_key(key)?.2)));
                next = found.next;
            }
        }
        Ok(Candidates { groups, indexed })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scan_skips_to_the_next_group_and_then_to_the_blobs_that_are_not_indexed() {
        let id = |session, counter| BlobId { session: SessionId(session), counter };
        let candidates = Candidates { groups: [id(2, 0), id(2, 512), id(9, 0)].into(), indexed: Some(id(5, 70)) };
        for (after, skipped) in [
            (None, id(1, u64::MAX)),
            (Some(id(2, 254)), id(2, 254)),
            (Some(id(2, 255)), id(2, 511)),
            (Some(id(2, 767)), id(5, 70)),
            (Some(id(6, 3)), id(6, 3)),
        ] {
            assert_eq!(candidates.skip(after), Some(skipped), "{after:?}");
        }
        assert_eq!(Candidates::default().skip(None), None, "without an index, every blob is a candidate");
    }

    #[tokio::test]
    async fn the_note_is_stable() {
        let text = r#"{"indexed":{"session":0,"counter":18446744073709551615},"prune_from":[1],"pruned":1798573048564}"#;
        cairn_testkit::notes::assert_stable(|| NOTE, "volumes-1", text).await;
    }
}
