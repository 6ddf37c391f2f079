//! Blobs and zones.

use std::time::Duration;

use bytes::Bytes;
use cairn_types::ids::ZONE_COUNT;
use cairn_types::records::{BlobContent, BlobRecord, Layout, Replica, ZoneRecord, ZoneSet};
use cairn_types::{BlobId, CatalogTime, ChunkId, Incarnation, SessionId, ZoneIndex};

/// A blob's id and record.
pub type FoundBlob = (BlobId, BlobRecord);

/// New copies of one blob's chunks in one zone, to be added to the blob's record (B4).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddLocators {
    /// The blob.
    pub blob: BlobId,
    /// The zone.
    pub zone: ZoneIndex,
    /// The ordinal and location of each chunk.
    pub replicas: Vec<(u32, Replica)>,
}

/// See [`crate::Catalog::add_locators`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddLocatorsBatch {
    /// The session under which the copies were written (B4).
    pub session: SessionId,
    /// The new copies.
    pub additions: Vec<AddLocators>,
    /// The keys to add to the entries of [`crate::notes::VOLUME_INDEX`] (B8).
    pub index_keys: Vec<Bytes>,
}

/// The result of one [`AddLocators`], which adds all of its locators or none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AddOutcome {
    /// The record references exactly these locators, now or from an earlier request.
    Added,
    /// The record does not reference the locators, and this request will never add them. The caller deletes its copies.
    Refused,
}

/// Corrupt copies to remove from a blob's record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClearLocators {
    /// The blob.
    pub blob: BlobId,
    /// The zone.
    pub zone: ZoneIndex,
    /// The ordinal and location of each corrupt copy.
    pub replicas: Vec<(u32, Replica)>,
}

/// See [`crate::Catalog::clear_locators`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClearLocatorsBatch {
    /// The corrupt copies, by blob and zone.
    pub clearances: Vec<ClearLocators>,
}

/// A copy that replaces another copy in the same zone (B4).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MoveLocator {
    /// The chunk.
    pub chunk: ChunkId,
    /// The zone.
    pub zone: ZoneIndex,
    /// The location that the record must currently reference.
    pub from: Replica,
    /// The new location.
    pub to: Replica,
}

/// See [`crate::Catalog::move_locators`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MoveLocatorsBatch {
    /// The session under which the new copies were written (B4).
    pub session: SessionId,
    /// The replacements.
    pub moves: Vec<MoveLocator>,
    /// The keys to add to the entries of [`crate::notes::VOLUME_INDEX`] (B8).
    pub index_keys: Vec<Bytes>,
}

/// See [`crate::Catalog::convert_blob`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConvertBlob {
    /// The session under which the new copies or shards were written (B4).
    pub session: SessionId,
    /// The blob.
    pub id: BlobId,
    /// Its reference count when the layout was chosen.
    pub references: u64,
    /// Its content when it was read.
    pub from: BlobContent,
    /// Its new content.
    pub to: BlobContent,
    /// The keys to add to the entries of [`crate::notes::VOLUME_INDEX`] (B8).
    pub index_keys: Vec<Bytes>,
}

/// The location of one copy of a chunk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChunkLocation {
    /// The chunk.
    pub chunk: ChunkId,
    /// The zone.
    pub zone: ZoneIndex,
    /// The locator and incarnation within the zone.
    pub replica: Replica,
}

impl ChunkLocation {
    /// The records that can reference the copy: its blob's, and that of the blob's replaced locators (B10).
    #[must_use]
    pub fn records(&self) -> [BlobId; 2] {
        [self.chunk.blob, self.chunk.blob.superseded(Layout::of_stored(self.chunk.ordinal).0)]
    }
}

/// A page of blobs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlobPage<Position> {
    /// The blobs, in the order of the listing.
    pub blobs: Vec<FoundBlob>,
    /// The start of the next page; `None` on the last page.
    pub next: Option<Position>,
}

/// See [`crate::Catalog::blob_page`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListBlobs {
    /// Lists only blobs with a higher id.
    pub after: Option<BlobId>,
    /// The maximum number of blobs to examine.
    pub limit: u32,
}

/// See [`crate::Catalog::incomplete_blobs`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListIncomplete {
    /// Lists only blobs that are missing from one of these zones. The caller passes the writable zones, so that a long outage of
    /// one zone does not delay the repair of the others.
    pub zones: ZoneSet,
    /// The position at which to resume.
    pub from: Option<IncompletePosition>,
    /// The maximum number of blobs.
    pub limit: u32,
}

/// A position in the index of under-replicated blobs, which is listed by missing zones, most first, and then by blob.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct IncompletePosition {
    /// The zones that do not have the blob.
    pub missing: ZoneSet,
    /// The blob.
    pub blob: BlobId,
}

/// See [`crate::Catalog::blobs_pending_deletion`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListPendingDeletion {
    /// Lists only blobs whose deletion one of these zones has not confirmed.
    pub zones: ZoneSet,
    /// The position at which to resume.
    pub from: Option<PendingDeletionPosition>,
    /// The maximum number of blobs.
    pub limit: u32,
    /// Also lists the blobs that are due within this time (S12).
    pub lead: Duration,
}

/// A position in the deletion queue, which is listed by unconfirmed zones, most first, and then by due time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PendingDeletionPosition {
    /// The zones that have not confirmed the deletion.
    pub remaining: ZoneSet,
    /// The end of the grace period, after which the chunks may be deleted.
    pub due: CatalogTime,
    /// The blob.
    pub blob: BlobId,
}

/// See [`crate::Catalog::confirm_deletions`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfirmDeletions {
    /// Each blob, with the zones that have deleted all of its referenced chunks.
    pub confirmed: Vec<(BlobId, ZoneSet)>,
    /// The lead with which they were listed.
    pub lead: Duration,
}

/// See [`crate::Catalog::reap`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reap {
    /// The maximum number of parts and records to release in this commit.
    pub limit: u32,
    /// Also releases the parts that are due within this time (S12).
    pub lead: Duration,
}

/// The result of one call of [`crate::Catalog::reap`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Reaped {
    /// The number of parts whose data was released.
    pub parts: u64,
    /// The number of expired completion records that were removed.
    pub completions: u64,
    /// Whether more work is already due.
    pub more: bool,
}

/// The catalog's records of the zones.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ZoneView {
    /// One record for each zone.
    pub zones: [ZoneRecord; ZONE_COUNT],
    /// How often the catalog has lost acknowledged commits (P5). A decision made in one generation must be repeated in the next.
    pub generation: u64,
}

impl ZoneView {
    /// The zones' current incarnations.
    #[must_use]
    pub fn incarnations(&self) -> [Incarnation; ZONE_COUNT] {
        [self.zones[0].incarnation, self.zones[1].incarnation, self.zones[2].incarnation]
    }
}

/// See [`crate::Catalog::retire_incarnation`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetireIncarnation {
    /// The zone.
    pub zone: ZoneIndex,
    /// The new incarnation.
    pub incarnation: Incarnation,
    /// Refuses the request if this zone may hold the last copy of a chunk: another zone is missing a copy or is being rebuilt.
    /// Set by callers that can wait.
    pub spares_last_copies: bool,
}

/// See [`crate::Catalog::advance_rebuild`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AdvanceRebuild {
    /// The zone.
    pub zone: ZoneIndex,
    /// The request is ignored unless this is the zone's current incarnation.
    pub incarnation: Incarnation,
    /// The last blob to examine; `None` for no bound.
    pub to: Option<BlobId>,
    /// The maximum number of blobs to examine in this commit.
    pub limit: u32,
}

/// The result of one call of [`crate::Catalog::advance_rebuild`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RebuildProgress {
    /// The number of blobs examined.
    pub examined: u64,
    /// How many of them entered the index of under-replicated blobs or moved within it.
    pub indexed: u64,
    /// Whether the cursor has reached the end, so that the index has every blob that the zone is missing.
    pub finished: bool,
}
