//! Blobs and zones.

use cairn_types::ids::ZONE_COUNT;
use cairn_types::records::{BlobRecord, Replica, ZoneRecord, ZoneSet};
use cairn_types::{BlobId, CatalogTime, ChunkId, Incarnation, SessionId, ZoneIndex};

use crate::CatalogFuture;

/// Blobs, the locations of their chunks, and the zones' incarnations. Repair, scrub, compaction and garbage collection use these.
pub trait ChunkCatalog {
    /// Returns blobs by id, including those pending deletion; `None` for an unknown id.
    fn blobs(&self, ids: Vec<BlobId>) -> CatalogFuture<'_, Vec<Option<FoundBlob>>>;

    /// Lists the blobs that are not pending deletion, by id.
    fn blob_page(&self, request: ListBlobs) -> CatalogFuture<'_, BlobPage<BlobId>>;

    /// Lists under-replicated blobs (invariant 5). After a zone has lost its data, `advance_rebuild` adds that zone's blobs (B2).
    fn incomplete_blobs(&self, request: ListIncomplete) -> CatalogFuture<'_, BlobPage<IncompletePosition>>;

    /// Records new copies and returns one result for each, in order (B4). A copy is recorded only if the blob exists and is not pending
    /// deletion, the locators are of the zone's current incarnation, and no chunk has another locator of that incarnation.
    fn add_locators(&self, request: AddLocatorsBatch) -> CatalogFuture<'_, Vec<AddOutcome>>;

    /// Removes the locators of corrupt copies, which makes their blobs under-replicated, and returns for each request whether it
    /// changed anything. A locator that the blob no longer has is skipped. A request that would remove a chunk's last copy is ignored.
    fn clear_locators(&self, request: ClearLocatorsBatch) -> CatalogFuture<'_, Vec<bool>>;

    /// Atomically replaces locators within a zone (B4), and returns for each whether the blob now has the new locator. A replacement
    /// needs a blob that is not pending deletion and has the old locator, and both locators must be of the current incarnation.
    fn move_locators(&self, request: MoveLocatorsBatch) -> CatalogFuture<'_, Vec<bool>>;

    /// For each copy, whether a blob references it by exactly this locator and incarnation. Blobs pending deletion count (S2).
    fn named(&self, places: Vec<ChunkPlace>) -> CatalogFuture<'_, Vec<bool>>;

    /// Lists blobs whose grace period has ended in catalog time (T1) and whose deletion one of the given zones has not confirmed (B5).
    fn condemned_blobs(&self, request: ListCondemned) -> CatalogFuture<'_, BlobPage<CondemnedPosition>>;

    /// Records that zones have deleted these blobs. The third confirmation removes the blob's record (B5). A blob that is unknown, not
    /// pending deletion or still in its grace period is skipped.
    fn confirm_deletions(&self, request: ConfirmDeletions) -> CatalogFuture<'_, ()>;

    /// Releases a batch of unreferenced parts: those of aborted uploads and of manifests without versions. One or more background
    /// tasks call it repeatedly. Without it no data is lost, but the space of those parts is never reclaimed.
    fn reap(&self, request: Reap) -> CatalogFuture<'_, Reaped>;

    /// Returns the zones' incarnations and the progress of their rebuilds.
    fn zones(&self) -> CatalogFuture<'_, ZoneView>;

    /// Starts a zone's next incarnation. From this commit on, the copies of the old one count as missing and a rebuild cursor points to
    /// the first blob (B2); a zone's first incarnation needs no cursor. The current incarnation is a no-op, and a lower one is refused.
    fn retire_incarnation(&self, request: RetireIncarnation) -> CatalogFuture<'_, ZoneView>;

    /// Advances a rebuild cursor and adds the under-replicated blobs that it passes to their index (B2).
    fn advance_rebuild(&self, request: AdvanceRebuild) -> CatalogFuture<'_, RebuildProgress>;
}

/// A blob as it was found.
pub type FoundBlob = (BlobId, BlobRecord);

/// Copies that were made of chunks of one blob in one zone, to be named on its record (B4).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddLocators {
    /// The blob.
    pub blob: BlobId,
    /// The zone.
    pub zone: ZoneIndex,
    /// Ordinals of chunks, and where they are.
    pub places: Vec<(u32, Replica)>,
}

/// See [`crate::ChunkCatalog::add_locators`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddLocatorsBatch {
    /// The copier's own session (B4).
    pub session: SessionId,
    /// What was copied.
    pub additions: Vec<AddLocators>,
}

/// What became of [`AddLocators`]: all of its places or none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AddOutcome {
    /// The record names these very places (now, or already before).
    Added,
    /// The record does not name them and never will by this request: the copier deletes its copies.
    Refused,
}

/// Places found damaged, to be taken off a blob's record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClearLocators {
    /// The blob.
    pub blob: BlobId,
    /// The zone.
    pub zone: ZoneIndex,
    /// Ordinals of chunks, and the places that are not to be trusted.
    pub places: Vec<(u32, Replica)>,
}

/// See [`crate::ChunkCatalog::clear_locators`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClearLocatorsBatch {
    /// What was found.
    pub clearances: Vec<ClearLocators>,
}

/// A copy that was made from another one in the same zone, to be named in its stead (B4).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MoveLocator {
    /// Which chunk.
    pub chunk: ChunkId,
    /// In which zone.
    pub zone: ZoneIndex,
    /// The place that the record must name.
    pub from: Replica,
    /// The place that it is to name.
    pub to: Replica,
}

/// See [`crate::ChunkCatalog::move_locators`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MoveLocatorsBatch {
    /// The mover's own session (B4).
    pub session: SessionId,
    /// What was moved.
    pub moves: Vec<MoveLocator>,
}

/// A place where a zone keeps a chunk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChunkPlace {
    /// Which chunk.
    pub chunk: ChunkId,
    /// In which zone.
    pub zone: ZoneIndex,
    /// Where there.
    pub replica: Replica,
}

/// A page of blobs, and where the next one goes on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlobPage<Position> {
    /// In the list's own order.
    pub blobs: Vec<FoundBlob>,
    /// Where the next page starts; `None` when this was the last.
    pub next: Option<Position>,
}

/// See [`crate::ChunkCatalog::blob_page`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListBlobs {
    /// Only blobs above this one.
    pub after: Option<BlobId>,
    /// Look at no more than so many.
    pub limit: u32,
}

/// See [`crate::ChunkCatalog::incomplete_blobs`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListIncomplete {
    /// Only blobs that lack one of these zones: those that can be written to now. A zone that is away for long does not stand in the way of
    /// the others' repair.
    pub zones: ZoneSet,
    /// Where to go on.
    pub from: Option<IncompletePosition>,
    /// At most so many.
    pub limit: u32,
}

/// A place in the index of incomplete blobs: by the zones that are missing, then by blob.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IncompletePosition {
    /// The zones that the blob lacks.
    pub missing: ZoneSet,
    /// The blob.
    pub blob: BlobId,
}

/// See [`crate::ChunkCatalog::condemned_blobs`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListCondemned {
    /// Only blobs whose deletion one of these zones has yet to confirm.
    pub zones: ZoneSet,
    /// Where to go on.
    pub from: Option<CondemnedPosition>,
    /// At most so many.
    pub limit: u32,
}

/// A place in the queue of condemned blobs: by the zones that have yet to confirm, then by the time from which on they may delete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CondemnedPosition {
    /// The zones that have yet to confirm.
    pub remaining: ZoneSet,
    /// From when on the blob's chunks may be deleted.
    pub due: CatalogTime,
    /// The blob.
    pub blob: BlobId,
}

/// See [`crate::ChunkCatalog::confirm_deletions`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfirmDeletions {
    /// Blobs of which the zones keep nothing any more that their records name.
    pub confirmed: Vec<(BlobId, ZoneSet)>,
}

/// See [`crate::ChunkCatalog::reap`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reap {
    /// Take no more than so many parts and records apart in this commit.
    pub limit: u32,
}

/// What a round of [`crate::ChunkCatalog::reap`] did.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Reaped {
    /// Parts whose bytes were let go.
    pub parts: u64,
    /// Records of completed uploads that had served their time.
    pub completions: u64,
    /// Whether there is more to do at once.
    pub more: bool,
}

/// The zones as the catalog knows them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ZoneView {
    /// One record each.
    pub zones: [ZoneRecord; ZONE_COUNT],
    /// How often the catalog has forgotten something that it had acknowledged (P5). What was judged in one generation is judged anew in the next.
    pub generation: u64,
}

impl ZoneView {
    /// The zones' present lives.
    #[must_use]
    pub fn incarnations(&self) -> [Incarnation; ZONE_COUNT] {
        [self.zones[0].incarnation, self.zones[1].incarnation, self.zones[2].incarnation]
    }
}

/// See [`crate::ChunkCatalog::retire_incarnation`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetireIncarnation {
    /// Of which zone.
    pub zone: ZoneIndex,
    /// The new incarnation.
    pub incarnation: Incarnation,
    /// Whether it is refused where another zone lacks a copy, whose only ones may be in this one, or is being rebuilt itself: for whoever could as well wait.
    pub spares_last_copies: bool,
}

/// See [`crate::ChunkCatalog::advance_rebuild`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AdvanceRebuild {
    /// Of which zone.
    pub zone: ZoneIndex,
    /// Passed over when this is not its present incarnation.
    pub incarnation: Incarnation,
    /// No further than to this blob, itself included; `None` to the end.
    pub to: Option<BlobId>,
    /// Look at no more than so many blobs in this commit.
    pub limit: u32,
}

/// What a round of [`crate::ChunkCatalog::advance_rebuild`] did.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RebuildProgress {
    /// Blobs that were looked at.
    pub examined: u64,
    /// Those of them that came into the index of incomplete blobs, or to another place in it.
    pub indexed: u64,
    /// Whether the cursor is gone: every blob that lacks the zone stands in the index.
    pub finished: bool,
}
