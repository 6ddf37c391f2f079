//! Tracks one blob from its first chunk to the outcome of its commit. No I/O: it takes responses and decides what happens to each
//! copy.
//!
//! A copy is registered either by its blob's commit, if it arrived before the blob was sealed, or by a later commit under the
//! same session (B4). Every other copy is deleted. If a commit of unknown outcome may reference it, it is left to the garbage
//! collector.

use std::sync::Arc;
use std::time::Duration;

use cairn_types::frame::{ChunkShape, FrameKind};
use cairn_types::ids::ZONE_COUNT;
use cairn_types::{BlobId, ZoneIndex};

use crate::catalog_port::{BlobContent, ChunkRecord, Layout, PerZone, Replica};
use crate::data_path::placement::Verdict;
use crate::writer_session::WriterSession;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Chunks are being written.
    Writing,
    /// The content was handed out for the commit. Copies that arrive now are stragglers.
    Sealed,
    Committed,
    /// The commit did not happen and never will.
    Discarded,
    /// The outcome of the commit is unknown.
    Unknown,
}

/// The outcome of a commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CommitOutcome {
    /// It succeeded.
    Committed,
    /// It did not happen and never will.
    Discarded,
    /// It may or may not have happened.
    Unknown,
}

/// What to do with a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Disposal {
    /// Keep it for now. It is in the record to be committed, or depends on the commit's outcome.
    Keep,
    /// Register it in the blob's record (B4).
    Register,
    /// Delete it. It will never be referenced.
    Delete,
}

/// A copy of one chunk in one zone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LateCopy {
    /// The chunk's ordinal.
    pub ordinal: u32,
    /// The zone.
    pub zone: ZoneIndex,
    /// The copy's incarnation and locator.
    pub replica: Replica,
}

/// A late copy of a committed blob. It holds its session open until the copy is registered.
pub(crate) struct Straggler {
    pub session: Arc<WriterSession>,
    pub blob: BlobId,
    pub copy: LateCopy,
}

#[derive(Debug, Clone)]
struct ChunkProgress {
    shape: ChunkShape,
    replicas: PerZone<Option<Replica>>,
    /// The start time of each zone's pending write.
    pending: PerZone<Option<Duration>>,
    verdict: Verdict,
}

/// The state of one blob's write.
#[derive(Debug, Clone)]
pub struct BlobProgress {
    layout: Layout,
    kind: FrameKind,
    stage: Stage,
    chunks: Vec<ChunkProgress>,
    late: Vec<LateCopy>,
}

impl BlobProgress {
    /// Creates a blob without chunks.
    #[must_use]
    pub fn new(layout: Layout, kind: FrameKind) -> Self {
        Self { layout, kind, stage: Stage::Writing, chunks: Vec::new(), late: Vec::new() }
    }

    /// Adds a chunk and returns its ordinal.
    pub fn begin_chunk(&mut self, shape: ChunkShape) -> u32 {
        let ordinal = self.chunks.len() as u32;
        self.chunks.push(ChunkProgress {
            shape,
            replicas: [const { None }; ZONE_COUNT],
            pending: [None; ZONE_COUNT],
            verdict: Verdict::Open,
        });
        ordinal
    }

    /// The number of chunks so far.
    #[must_use]
    pub fn chunk_count(&self) -> usize {
        self.chunks.len()
    }

    /// Whether the upload has stopped waiting for this blob's chunks.
    #[must_use]
    pub fn is_abandoned(&self) -> bool {
        matches!(self.stage, Stage::Discarded | Stage::Unknown)
    }

    /// Records that the chunk was sent to a zone.
    pub fn sent(&mut self, ordinal: u32, zone: ZoneIndex, now: Duration) {
        if let Some(slot) = self.chunk_mut(ordinal).and_then(|chunk| chunk.pending.get_mut(zone.get())) {
            *slot = Some(now);
        }
    }

    /// Records that a zone's write failed or was abandoned.
    pub fn end_write(&mut self, ordinal: u32, zone: ZoneIndex) {
        if let Some(slot) = self.chunk_mut(ordinal).and_then(|chunk| chunk.pending.get_mut(zone.get())) {
            *slot = None;
        }
    }

    /// Records that a zone has stored the chunk in its current incarnation.
    pub fn placed(&mut self, ordinal: u32, zone: ZoneIndex, replica: Replica) -> Disposal {
        self.end_write(ordinal, zone);
        match self.stage {
            Stage::Writing => {
                let slot = self.chunk_mut(ordinal).and_then(|chunk| chunk.replicas.get_mut(zone.get()));
                match slot {
                    Some(slot @ None) => {
                        *slot = Some(replica);
                        Disposal::Keep
                    }
                    // A retried write made a second copy in the zone. The record keeps the first.
                    _ => Disposal::Delete,
                }
            }
            Stage::Sealed => {
                self.late.push(LateCopy { ordinal, zone, replica });
                Disposal::Keep
            }
            Stage::Committed => Disposal::Register,
            // This is safe after an unknown outcome too, because the commit cannot reference a straggler.
            Stage::Discarded | Stage::Unknown => Disposal::Delete,
        }
    }

    /// Records the verdict of a chunk's write.
    pub fn set_verdict(&mut self, ordinal: u32, verdict: Verdict) {
        if let Some(chunk) = self.chunk_mut(ordinal) {
            chunk.verdict = verdict;
        }
    }

    /// Safe if all chunks are safe, and failed if any has failed.
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        let mut overall = Verdict::Safe;
        for chunk in &self.chunks {
            match chunk.verdict {
                Verdict::Safe => {}
                Verdict::Open => overall = Verdict::Open,
                failed => return failed,
            }
        }
        overall
    }

    /// The pending writes, each with its zone, stored length and start time.
    pub fn pending(&self) -> impl Iterator<Item = (ZoneIndex, usize, Duration)> + '_ {
        self.chunks.iter().flat_map(|chunk| {
            ZoneIndex::ALL
                .into_iter()
                .zip(&chunk.pending)
                .filter_map(|(zone, sent)| sent.map(|sent| (zone, chunk.shape.stored_length() as usize, sent)))
        })
    }

    /// Returns the content to commit. Copies that arrive after this are stragglers.
    pub fn seal(&mut self) -> BlobContent {
        self.stage = Stage::Sealed;
        BlobContent {
            layout: self.layout,
            frame_kind: self.kind.number(),
            encryption_key: None,
            shards: Vec::new(),
            chunks: self
                .chunks
                .iter()
                .map(|chunk| ChunkRecord { data_length: chunk.shape.data_length() as u32, replicas: chunk.replicas.clone() })
                .collect(),
        }
    }

    /// Records the commit's outcome and returns the copies to register or delete. Only the first call has an effect.
    pub fn resolve(&mut self, outcome: CommitOutcome) -> (Disposal, Vec<LateCopy>) {
        if !matches!(self.stage, Stage::Writing | Stage::Sealed) {
            return (Disposal::Keep, Vec::new());
        }
        let mut copies = std::mem::take(&mut self.late);
        match outcome {
            CommitOutcome::Committed => {
                self.stage = Stage::Committed;
                (Disposal::Register, copies)
            }
            CommitOutcome::Unknown => {
                self.stage = Stage::Unknown;
                (Disposal::Delete, copies)
            }
            CommitOutcome::Discarded => {
                self.stage = Stage::Discarded;
                for (ordinal, chunk) in (0_u32..).zip(&mut self.chunks) {
                    for (zone, replica) in ZoneIndex::ALL.into_iter().zip(&mut chunk.replicas) {
                        copies.extend(replica.take().map(|replica| LateCopy { ordinal, zone, replica }));
                    }
                }
                (Disposal::Delete, copies)
            }
        }
    }

    fn chunk_mut(&mut self, ordinal: u32) -> Option<&mut ChunkProgress> {
        self.chunks.get_mut(usize::try_from(ordinal).ok()?)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use cairn_types::{Incarnation, Locator};

    use super::*;

    fn replica(name: &'static str) -> Replica {
        Replica { incarnation: Incarnation(1), locator: Locator::new(Bytes::from_static(name.as_bytes())).unwrap() }
    }

    fn blob() -> BlobProgress {
        let mut blob = BlobProgress::new(Layout::ThreeCopies, FrameKind::Crc32c);
        blob.begin_chunk(ChunkShape::new(FrameKind::Crc32c, 10).unwrap());
        for zone in ZoneIndex::ALL {
            blob.sent(0, zone, Duration::ZERO);
        }
        blob
    }

    /// For every order of three responses, the seal and the outcome, each copy is committed, registered late or deleted, exactly
    /// once. No copy in a record that may have been committed is deleted.
    #[test]
    fn b4_every_copy_is_registered_or_deleted_exactly_once() {
        let events: Vec<usize> = (0..5).collect();
        let mut orders = vec![Vec::new()];
        for _ in 0..events.len() {
            orders = orders
                .into_iter()
                .flat_map(|order: Vec<usize>| {
                    let rest: Vec<usize> = events.iter().copied().filter(|event| !order.contains(event)).collect();
                    rest.into_iter().map(move |event| [order.clone(), vec![event]].concat())
                })
                .collect();
        }
        for outcome in [CommitOutcome::Committed, CommitOutcome::Discarded, CommitOutcome::Unknown] {
            for order in &orders {
                let position = |event| order.iter().position(|other| *other == event).unwrap();
                if outcome == CommitOutcome::Committed && position(3) > position(4) {
                    continue;
                }
                let mut blob = blob();
                let mut referenced: Vec<ZoneIndex> = Vec::new();
                let mut registered = Vec::new();
                let mut deleted = Vec::new();
                for event in order {
                    let (disposal, zones) = match event {
                        3 if position(3) > position(4) => continue,
                        3 => {
                            let content = blob.seal();
                            referenced = ZoneIndex::ALL
                                .into_iter()
                                .filter(|zone| content.chunks[0].replicas[zone.get()].is_some())
                                .collect();
                            continue;
                        }
                        4 => {
                            let (disposal, copies) = blob.resolve(outcome);
                            (disposal, copies.into_iter().map(|copy| copy.zone).collect())
                        }
                        zone => (blob.placed(0, ZoneIndex::ALL[*zone], replica("x")), vec![ZoneIndex::ALL[*zone]]),
                    };
                    match disposal {
                        Disposal::Keep => {}
                        Disposal::Register => registered.extend(zones),
                        Disposal::Delete => deleted.extend(zones),
                    }
                }
                let mut ends: Vec<ZoneIndex> = match outcome {
                    CommitOutcome::Committed => [referenced, registered.clone()].concat(),
                    // An unsealed blob has no commit. If it is still abandoned this way, the garbage collector cleans up.
                    CommitOutcome::Unknown if position(3) > position(4) => continue,
                    CommitOutcome::Unknown => [referenced.clone(), deleted.clone()].concat(),
                    CommitOutcome::Discarded => deleted.clone(),
                };
                ends.sort();
                assert_eq!(ends, ZoneIndex::ALL, "{outcome:?} {order:?}");
                assert!(outcome == CommitOutcome::Committed || registered.is_empty());
                assert!(outcome != CommitOutcome::Committed || deleted.is_empty());
            }
        }
    }

    #[test]
    fn a_second_copy_in_a_zone_is_deleted() {
        let mut blob = blob();
        assert_eq!(blob.placed(0, ZoneIndex(0), replica("a")), Disposal::Keep);
        assert_eq!(blob.placed(0, ZoneIndex(0), replica("b")), Disposal::Delete);
        assert_eq!(blob.seal().chunks[0].replicas[0], Some(replica("a")));
    }

    #[test]
    fn one_failed_chunk_fails_the_blob_and_the_first_outcome_is_final() {
        let mut blob = blob();
        blob.begin_chunk(ChunkShape::new(FrameKind::Crc32c, 10).unwrap());
        blob.set_verdict(0, Verdict::Safe);
        assert_eq!(blob.verdict(), Verdict::Open);
        blob.set_verdict(1, Verdict::NoSpace);
        assert_eq!(blob.verdict(), Verdict::NoSpace);
        assert_eq!(blob.placed(1, ZoneIndex(2), replica("x")), Disposal::Keep);
        assert_eq!(blob.resolve(CommitOutcome::Discarded).1.len(), 1);
        assert_eq!(blob.resolve(CommitOutcome::Committed), (Disposal::Keep, Vec::new()));
        assert_eq!(blob.placed(0, ZoneIndex(2), replica("x")), Disposal::Delete);
    }
}
