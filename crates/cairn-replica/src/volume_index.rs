//! The index of blobs by volume (B8, ADR 41). It lets the scan of a volume skip the blobs that have no copy in it.
//!
//! The index is the note [`VOLUME_INDEX`] and its entries. An entry has no value. Its key is the zone (1 byte), the
//! incarnation (8), the volume (4), and the first blob of a group (16), all big-endian. It says that a blob of the group has, or
//! once had, a copy in that volume.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use cairn_catalog::ListBlobs;
use cairn_catalog::notes::{Note, VOLUME_INDEX};
use cairn_types::{BlobId, Incarnation, SessionId, ZoneIndex};
use futures::future::try_join_all;
use serde::{Deserialize, Serialize};

use crate::catalog_port::{Blob, BlobCatalog, PortResult, Replica};

/// The number of consecutive blob IDs in a group. It is stored and never changes.
const GROUP: u64 = 256;
/// Entries per page.
const PAGE: u32 = 2_000;
/// How many volumes' entries are read at once.
const VOLUMES_AT_ONCE: usize = 4;

pub(crate) const NOTE: Note<IndexProgress> = VOLUME_INDEX.json();

/// The index job's progress. Without it, no blob is indexed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct IndexProgress {
    /// All blobs up to this ID are indexed. Their sessions are closed.
    pub indexed: Option<BlobId>,
    /// The key from which the removal of obsolete entries continues.
    pub prune_from: Vec<u8>,
    /// When the last removal ended, or indexing began.
    pub pruned: Option<u64>,
    /// The indexed blobs of closed sessions beyond an open one. Release 0.5.0 drops this field, which only repeats work.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ahead: Vec<Span>,
}

impl IndexProgress {
    pub fn coverage(&self) -> Coverage {
        Coverage(self.indexed.map(|last| Span { after: None, last }).into_iter().chain(self.ahead.iter().copied()).collect())
    }

    /// Records that these blobs are indexed.
    pub fn cover(&mut self, span: Span) {
        let mut spans = self.coverage().0;
        spans.push(span);
        spans.sort_by_key(|span| span.after);
        // Merge each span into the one before it if the two touch or overlap.
        spans.dedup_by(|later, earlier| {
            let is_joined = later.after <= Some(earlier.last);
            if is_joined {
                earlier.last = earlier.last.max(later.last);
            }
            is_joined
        });
        self.indexed = spans.first().filter(|span| span.after.is_none()).map(|span| span.last);
        spans.retain(|span| span.after.is_some());
        self.ahead = spans;
    }
}

/// A range of blob IDs that excludes `after` and includes `last`. If `after` is `None`, it starts at the lowest ID, so
/// comparisons rely on `None` sorting before every `Some`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Span {
    pub after: Option<BlobId>,
    pub last: BlobId,
}

/// The indexed blobs, as sorted spans with gaps between them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Coverage(Vec<Span>);

impl Coverage {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains(&self, blob: BlobId) -> bool {
        self.0.iter().any(|span| span.after < Some(blob) && blob <= span.last)
    }

    /// The first span that has a blob after this one.
    pub fn next_span(&self, after: Option<BlobId>) -> Option<Span> {
        self.0.iter().copied().find(|span| Some(span.last) > after)
    }

    /// Advances a scan's position to just before the next blob that is not indexed.
    pub fn skip(&self, after: Option<BlobId>) -> Option<BlobId> {
        match self.next_span(after) {
            Some(span) if span.after <= after => Some(span.last),
            _ => after,
        }
    }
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
    let zone = key.try_get_u8().ok()?;
    let incarnation = key.try_get_u64().ok()?;
    let _volume = key.try_get_u32().ok()?;
    let group = BlobId { session: SessionId(key.try_get_u64().ok()?), counter: key.try_get_u64().ok()? };
    Some((ZoneIndex(zone), Incarnation(incarnation), group))
}

/// The blobs that can have a copy in some volumes.
#[derive(Debug, Default)]
pub(crate) struct Candidates {
    /// The first ID of each group that the index lists for those volumes.
    groups: BTreeSet<BlobId>,
    /// The blobs that the index covers. Every blob outside it is a candidate too.
    indexed: Coverage,
}

impl Candidates {
    /// Advances a scan's position to just before the next candidate.
    pub fn skip(&self, after: Option<BlobId>) -> Option<BlobId> {
        let next = match after {
            Some(after) => BlobId { counter: after.counter.saturating_add(1), ..after },
            None => BlobId { session: SessionId(0), counter: 0 },
        };
        let before_gap = self.indexed.skip(after);
        let before_group = self.groups.range(group_of(next)..).next().map_or(before_gap, |group| predecessor(*group));
        after.max(before_group.min(before_gap))
    }

    /// Whether the index covered all these blobs when the candidates were read.
    pub fn covers(&self, blobs: &Coverage) -> bool {
        blobs.0.iter().all(|span| self.indexed.skip(span.after) >= Some(span.last))
    }

    /// Merges several sets of candidates. Each of `all` must cover `indexed`.
    pub fn union(all: Vec<Self>, indexed: Coverage) -> Self {
        Self { groups: all.into_iter().flat_map(|candidates| candidates.groups).collect(), indexed }
    }

    /// What remains of the index's groups after a position.
    pub fn groups_after(&self, after: Option<BlobId>) -> impl Iterator<Item = Span> {
        let first = after.map_or(BlobId { session: SessionId(0), counter: 0 }, group_of);
        let rest = move |group: &BlobId| Span {
            after: predecessor(*group).max(after),
            last: BlobId { counter: group.counter + (GROUP - 1), ..*group },
        };
        self.groups.range(first..).map(rest).filter(|span| span.after < Some(span.last))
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

    /// Reads the candidates for these volumes. They include every blob whose copy there was registered before the call.
    pub(crate) async fn candidates(&self, zone: ZoneIndex, incarnation: Incarnation, volumes: &[u32]) -> PortResult<Candidates> {
        // Read the coverage first, so that the entries that are read afterwards include every blob in it.
        let indexed = self.indexed().await?;
        let mut groups = BTreeSet::new();
        if !indexed.is_empty() {
            for some in volumes.chunks(VOLUMES_AT_ONCE) {
                let reads: Vec<_> = some.iter().map(|volume| self.groups(prefix(zone, incarnation, *volume))).collect();
                groups.extend(try_join_all(reads).await?.concat());
            }
        }
        Ok(Candidates { groups, indexed })
    }

    async fn groups(&self, prefix: Vec<u8>) -> PortResult<Vec<BlobId>> {
        let mut groups = Vec::new();
        let mut next = Some(Bytes::new());
        while let Some(from) = next {
            let found = NOTE.entries(self.notes(), &prefix, &from, PAGE).await?;
            groups.extend(found.page.entries.iter().filter_map(|(key, _)| Some(decode_key(key)?.2)));
            next = found.next;
        }
        Ok(groups)
    }

    pub(crate) async fn indexed(&self) -> PortResult<Coverage> {
        Ok(NOTE.load(self.notes()).await?.1.unwrap_or_default().coverage())
    }

    /// The blobs of a group that are not pending deletion.
    pub(crate) async fn blobs_of_group(&self, group: Span) -> PortResult<Vec<Arc<Blob>>> {
        let mut blobs = Vec::new();
        let mut after = group.after;
        loop {
            let page = self.call(self.catalog.blob_page(ListBlobs { after, limit: GROUP as u32 })).await?;
            blobs.extend(page.blobs.into_iter().filter(|(id, _)| *id <= group.last).map(Blob::new));
            after = page.next.filter(|next| *next < group.last);
            if after.is_none() {
                return Ok(blobs);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scan_skips_to_the_next_group_and_then_to_the_blobs_that_are_not_indexed() {
        let id = |session, counter| BlobId { session: SessionId(session), counter };
        let mut progress = IndexProgress::default();
        for (after, last) in [(Some(id(7, 0)), id(9, 900)), (Some(id(3, 0)), id(5, 70)), (None, id(3, 0))] {
            progress.cover(Span { after, last });
        }
        assert_eq!((progress.indexed, progress.ahead.len()), (Some(id(5, 70)), 1));
        let candidates = Candidates { groups: [id(2, 0), id(2, 512), id(9, 0)].into(), indexed: progress.coverage() };
        for (after, skipped) in [
            (None, id(1, u64::MAX)),
            (Some(id(2, 254)), id(2, 254)),
            (Some(id(2, 255)), id(2, 511)),
            (Some(id(2, 767)), id(5, 70)),
            (Some(id(6, 3)), id(6, 3)),
            (Some(id(7, 0)), id(8, u64::MAX)),
            (Some(id(9, 255)), id(9, 900)),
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
