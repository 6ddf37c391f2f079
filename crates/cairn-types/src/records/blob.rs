//! Blobs: their chunks, reference counts and replica locations (rules B2 to B5).

use super::layout::BlobContent;
use crate::codec::{Field, Problem, fields, record, take_byte, transparent};
use crate::ids::{BlobId, Incarnation, Locator, SessionId, ZONE_COUNT, ZoneIndex};
use crate::time::CatalogTime;
use bytes::Bytes;

/// A set of zones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, serde::Serialize, serde::Deserialize)]
pub struct ZoneSet(u8);

impl ZoneSet {
    /// No zone.
    pub const EMPTY: Self = Self(0);
    /// All three.
    pub const ALL: Self = Self((1 << ZONE_COUNT) - 1);

    /// The set with these bits, where zone 0 is the lowest. Returns `None` if other bits are set.
    #[must_use]
    pub fn from_bits(bits: u8) -> Option<Self> {
        (bits & !Self::ALL.0 == 0).then_some(Self(bits))
    }

    /// One bit for each zone, zone 0 the lowest.
    #[must_use]
    pub fn bits(self) -> u8 {
        self.0
    }

    /// The set with this zone in it.
    #[must_use]
    pub fn with(self, zone: ZoneIndex) -> Self {
        Self(self.0 | Self::bit(zone))
    }

    /// The set without this zone.
    #[must_use]
    pub fn without(self, zone: ZoneIndex) -> Self {
        Self(self.0 & !Self::bit(zone))
    }

    /// The zones of this set that are not in the other.
    #[must_use]
    pub fn difference(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    /// Whether the zone is in it.
    #[must_use]
    pub fn contains(self, zone: ZoneIndex) -> bool {
        self.0 & Self::bit(zone) != 0
    }

    /// Whether the sets have a zone in common.
    #[must_use]
    pub fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// Whether no zone is in it.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// How many zones.
    #[must_use]
    pub fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    /// Its zones in order.
    pub fn iter(self) -> impl Iterator<Item = ZoneIndex> {
        ZoneIndex::ALL.into_iter().filter(move |zone| self.contains(*zone))
    }

    fn bit(zone: ZoneIndex) -> u8 {
        // An out-of-range zone is in no set.
        1_u8.checked_shl(u32::from(zone.0)).unwrap_or(0) & Self::ALL.0
    }
}

impl FromIterator<ZoneIndex> for ZoneSet {
    fn from_iter<I: IntoIterator<Item = ZoneIndex>>(zones: I) -> Self {
        zones.into_iter().fold(Self::EMPTY, Self::with)
    }
}

impl std::fmt::Debug for ZoneSet {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_set().entries(self.iter().map(|zone| zone.0)).finish()
    }
}

impl Field for ZoneSet {
    fn write(&self, out: &mut Vec<u8>) {
        out.push(self.0);
    }

    fn read(from: &mut Bytes) -> Result<Self, Problem> {
        Self::from_bits(take_byte(from)?).ok_or(Problem::Value("a set of zones"))
    }
}

/// One zone's copy of one chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replica {
    /// The zone's incarnation. A copy in a retired incarnation counts as absent (B2).
    pub incarnation: Incarnation,
    /// Its address in the zone.
    pub locator: Locator,
}

/// One chunk of a blob, or one shard of a chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChunkRecord {
    /// Its data length. Together with the blob's frame kind, this determines its stored length ([`crate::frame::ChunkShape`]).
    pub data_length: u32,
    /// Its copy in each zone.
    pub replicas: [Option<Replica>; ZONE_COUNT],
}

impl ChunkRecord {
    /// The zones that lack this chunk, given their current incarnations (B2).
    #[must_use]
    pub fn missing(&self, incarnations: &[Incarnation; ZONE_COUNT]) -> ZoneSet {
        ZoneSet::ALL.difference(self.present(incarnations))
    }

    /// The zones that have this chunk, given their current incarnations (B2).
    #[must_use]
    pub fn present(&self, incarnations: &[Incarnation; ZONE_COUNT]) -> ZoneSet {
        ZoneIndex::ALL.into_iter().filter(|zone| self.replica(*zone, incarnations).is_some()).collect()
    }

    /// The zone's copy of this chunk, if it belongs to the current incarnation (B2).
    #[must_use]
    pub fn replica(&self, zone: ZoneIndex, incarnations: &[Incarnation; ZONE_COUNT]) -> Option<&Replica> {
        let replica = self.replicas.get(zone.get())?.as_ref()?;
        // An uninitialized zone has nothing.
        let current = incarnations.get(zone.get()).filter(|incarnation| incarnation.0 != 0)?;
        (*current == replica.incarnation).then_some(replica)
    }
}

/// The state of an unreferenced blob that is pending deletion (B5).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PendingDeletion {
    /// The time from which its chunks may be deleted.
    pub due: CatalogTime,
    /// The zones that have not confirmed the deletion. The record stays until all have.
    pub remaining: ZoneSet,
}

/// A blob.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlobRecord {
    /// The number of extents of versions and parts that reference it. At zero it is pending deletion.
    pub references: u64,
    /// Set permanently when the last reference is dropped (B5).
    pub pending_deletion: Option<PendingDeletion>,
    /// The zones that lacked a chunk when this record was last written. The index of under-replicated blobs lists the blob under
    /// this set. A zone may have lost data since; [`BlobContent::missing`] gives the current state.
    pub indexed_missing: ZoneSet,
    /// Its chunks.
    pub content: BlobContent,
}

/// A zone's state in the catalog.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct ZoneRecord {
    /// The zone's current incarnation, or 0 before initialization.
    pub incarnation: Incarnation,
    /// Set from the retirement of an incarnation until every blob that the zone lacks is in the index of under-replicated blobs
    /// (B2).
    pub rebuild: Option<RebuildCursor>,
}

/// The progress of the scan over all blobs after a zone lost its data (B2).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RebuildCursor {
    /// The next blob to check.
    pub next: BlobId,
    /// When the old incarnation was retired.
    pub since: CatalogTime,
}

/// An open writer session (S1, S2). A closed one has no record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionRecord {
    /// The gateway's name, for display.
    pub gateway: String,
    /// When it was opened.
    pub opened: CatalogTime,
    /// The time of its last heartbeat.
    pub heartbeat: CatalogTime,
}

/// A lease on a background job that one gateway runs for all. It lasts as long as its session, whose heartbeat is the only
/// renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseRecord {
    /// The holder.
    pub session: SessionId,
    /// A fencing token: the catalog's sequence number when the lease was taken, which is higher than that of any earlier holder.
    pub token: u64,
    /// When it was taken.
    pub since: CatalogTime,
}

transparent!(Incarnation, SessionId);
fields!(BlobId { session, counter });
fields!(LeaseRecord { session, token, since });

impl Field for Locator {
    fn write(&self, out: &mut Vec<u8>) {
        self.as_bytes().write(out);
    }

    fn read(from: &mut Bytes) -> Result<Self, Problem> {
        Self::new(Bytes::read(from)?).ok_or(Problem::Value("a locator"))
    }
}

impl Field for [Option<Replica>; ZONE_COUNT] {
    fn write(&self, out: &mut Vec<u8>) {
        // One byte records which zones have a copy.
        let present: ZoneSet =
            ZoneIndex::ALL.into_iter().filter(|zone| self.get(zone.get()).is_some_and(Option::is_some)).collect();
        present.write(out);
        for replica in self.iter().flatten() {
            replica.write(out);
        }
    }

    fn read(from: &mut Bytes) -> Result<Self, Problem> {
        let mut replicas = [const { None }; ZONE_COUNT];
        for zone in ZoneSet::read(from)?.iter() {
            if let Some(slot) = replicas.get_mut(zone.get()) {
                *slot = Some(Replica::read(from)?);
            }
        }
        Ok(replicas)
    }
}

fields!(Replica { incarnation, locator });
fields!(ChunkRecord { data_length, replicas });
fields!(PendingDeletion { due, remaining });
fields!(BlobRecord { references, pending_deletion, indexed_missing, content });
fields!(RebuildCursor { next, since });
fields!(ZoneRecord { incarnation, rebuild });
fields!(SessionRecord { gateway, opened, heartbeat });
record!(BlobRecord, "blob");
record!(ZoneRecord, "zone");
record!(SessionRecord, "session");
record!(LeaseRecord, "lease");
