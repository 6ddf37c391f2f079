//! The replica layer's interface to the catalog. It covers blobs, sessions and incarnations, and knows nothing of tables or
//! objects.
//!
//! Besides the contract of each method, an implementation of [`BlobCatalog`] guarantees:
//!
//! - **Linearizability.** A response reflects every commit that was acknowledged before the request. If the catalog consists of
//!   several databases, a response covers all of them or is an error (S2).
//! - **An error means an unknown outcome.** The change may have been applied. Callers never treat a [`PortError`] as a rejection
//!   and delete nothing because of it.
//! - **No retries.** An implementation does not repeat a change of unknown outcome. `Refused` after a first attempt that did
//!   succeed would delete a referenced copy. `Added` after a first attempt that was since cleared would reference a deleted copy.
//! - **A closed session commits nothing** (S2): no blob and no locator.
//! - **A blob's commit counts only copies of current incarnations** (B3). The commit itself drops other copies from the record,
//!   and rejects the blob if any chunk is left below its quorum. The batch that retires an incarnation creates a rebuild cursor
//!   that covers every blob committed before it (B2).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_types::frame::{ChunkShape, FrameError, FrameKind};
use cairn_types::ids::ZONE_COUNT;
use cairn_types::{BlobId, ChunkId, Incarnation, SessionId, ZoneIndex};
use futures::future::BoxFuture;

pub use cairn_types::records::{BlobContent, ChunkRecord, Layout, Replica, ZoneSet};

/// Each zone's current incarnation according to the catalog, or 0 if the zone was never initialized.
pub type Incarnations = [Incarnation; ZONE_COUNT];

/// One value for each zone.
pub type PerZone<T> = [T; ZONE_COUNT];

/// The catalog did not respond, or the response was lost. The change may or may not have been applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the catalog is unavailable: {0}")]
pub struct PortError(pub String);

/// The result of a catalog request.
pub type PortResult<T> = Result<T, PortError>;

/// A blob as the replica layer sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Blob {
    /// The blob's ID.
    pub id: BlobId,
    /// Its chunks and their locators.
    pub content: BlobContent,
    /// Whether it has no references left and is pending deletion (B5).
    pub pending_deletion: bool,
}

impl Blob {
    /// The ID of the chunk with this ordinal.
    #[must_use]
    pub fn chunk_id(&self, ordinal: u32) -> ChunkId {
        ChunkId { blob: self.id, ordinal }
    }

    /// The frame layout of a chunk.
    pub fn shape(&self, chunk: &ChunkRecord) -> Result<ChunkShape, FrameError> {
        ChunkShape::new(FrameKind::from_number(self.content.frame_kind)?, u64::from(chunk.data_length))
    }

    /// The chunks with their ordinals.
    pub fn numbered_chunks(&self) -> impl Iterator<Item = (u32, &ChunkRecord)> {
        (0_u32..).zip(&self.content.chunks)
    }

    /// The chunk with this ordinal.
    #[must_use]
    pub fn chunk(&self, ordinal: u32) -> Option<&ChunkRecord> {
        self.content.chunks.get(usize::try_from(ordinal).ok()?)
    }
}

/// A snapshot of the sessions that can still commit.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SessionView {
    /// The open sessions, in ascending order.
    pub open: Vec<SessionId>,
    /// The highest session ever opened, or 0 if the catalog may have lost acknowledged commits (P5).
    pub newest: SessionId,
    /// The catalog's generation (P5). The view is valid only for this generation.
    pub generation: u64,
}

impl SessionView {
    /// Whether the session can no longer commit. A session above [`SessionView::newest`] was opened after the snapshot.
    #[must_use]
    pub fn is_closed(&self, session: SessionId) -> bool {
        session <= self.newest && self.open.binary_search(&session).is_err()
    }
}

/// A request to register new copies of one blob's chunks in one zone (B4).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddLocators {
    /// The blob.
    pub blob: BlobId,
    /// The zone.
    pub zone: ZoneIndex,
    /// Chunk ordinals with their new copies, all of one incarnation.
    pub places: Vec<(u32, Replica)>,
}

/// The outcome of [`AddLocators`], which registers all of its copies or none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AddOutcome {
    /// The record references exactly these copies, now or from before.
    Added,
    /// The record does not reference them, and this request will never change that. The writer deletes its copies.
    Refused,
}

/// A request to remove corrupt copies from a blob's record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClearLocators {
    /// The blob.
    pub blob: BlobId,
    /// The zone.
    pub zone: ZoneIndex,
    /// Chunk ordinals with their corrupt copies.
    pub places: Vec<(u32, Replica)>,
}

/// A request to replace a copy with a new one in the same zone (B4).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MoveLocator {
    /// The chunk.
    pub chunk: ChunkId,
    /// The zone.
    pub zone: ZoneIndex,
    /// The copy that the record references now.
    pub from: Replica,
    /// The copy that replaces it.
    pub to: Replica,
}

/// A page of blobs.
#[derive(Debug, Clone, Default)]
pub struct BlobPage {
    /// The blobs, in the order of the listing.
    pub blobs: Vec<Arc<Blob>>,
    /// An opaque cursor for the next page, or `None` after the last page.
    pub next: Option<Bytes>,
}

/// A page of blobs that are pending deletion.
#[derive(Debug, Clone, Default)]
pub struct DuePage {
    /// The blobs.
    pub page: BlobPage,
    /// The time since the earliest of their grace periods ended, in catalog time (T1).
    pub overdue: Duration,
}

/// The catalog operations that the replica layer uses. A page holds at most `count_max` blobs, and `from` is the `next` of the
/// previous page.
pub trait BlobCatalog: Send + Sync + 'static {
    /// The current incarnations.
    fn incarnations(&self) -> BoxFuture<'_, PortResult<Incarnations>>;

    /// The number of times that the catalog has lost acknowledged commits, through a restore or the promotion of a lagging server
    /// (P5). Decisions based on an earlier generation must be made again.
    fn generation(&self) -> BoxFuture<'_, PortResult<u64>>;

    // -- background jobs
    // ----------------------------------------------------------------------------------------------------------

    /// Whether several gateways use this catalog and divide background jobs by leases.
    fn is_shared(&self) -> bool {
        false
    }

    /// Acquires or confirms a job's lease for a session. Returns `false` if another live session holds it, or if this session is
    /// closed.
    fn take_work(&self, lease: String, session: SessionId) -> BoxFuture<'_, PortResult<bool>> {
        let _ = (lease, session);
        Box::pin(std::future::ready(Ok(true)))
    }

    /// Releases a lease. Does nothing if this session does not hold it.
    fn leave_work(&self, lease: String, session: SessionId) -> BoxFuture<'_, PortResult<()>> {
        let _ = (lease, session);
        Box::pin(std::future::ready(Ok(())))
    }

    /// The scrub position that any gateway last saved, or `None` if the next scan starts from the beginning.
    fn scrub_bookmark(&self) -> BoxFuture<'_, PortResult<Option<ScrubBookmark>>>;
    /// Compare-and-swap on the scrub position. Returns `false` if it is no longer `from`.
    fn move_scrub_bookmark(&self, from: Option<ScrubBookmark>, to: Option<ScrubBookmark>) -> BoxFuture<'_, PortResult<bool>>;

    // -- sessions ---------------------------------------------------------------------------------------------------------------

    /// Durably opens a session in every database, with an ID above all earlier ones (S1).
    fn open_session(&self) -> BoxFuture<'_, PortResult<SessionId>>;
    /// The highest known session.
    fn newest_session(&self) -> BoxFuture<'_, PortResult<SessionId>>;
    /// Keeps a session open. Returns `false` if it is already closed.
    fn heartbeat(&self, session: SessionId) -> BoxFuture<'_, PortResult<bool>>;
    /// Closes a session that its gateway no longer needs.
    fn close_session(&self, session: SessionId) -> BoxFuture<'_, PortResult<()>>;
    /// Closes the sessions whose heartbeats have timed out, in every database, and returns the open ones. The snapshot is taken
    /// after the request arrived and after the closures are durable (S2).
    fn close_dead_sessions(&self) -> BoxFuture<'_, PortResult<SessionView>>;

    // -- blobs ------------------------------------------------------------------------------------------------------------------

    /// Reads a blob, including one that is pending deletion.
    fn blob(&self, id: BlobId) -> BoxFuture<'_, PortResult<Option<Arc<Blob>>>>;
    /// Reads blobs, including those pending deletion, in the order of `ids`. Fails if any of them is unreadable.
    fn blobs_by_id(&self, ids: Vec<BlobId>) -> BoxFuture<'_, PortResult<Vec<Option<Arc<Blob>>>>>;
    /// Lists the blobs that are not pending deletion, in ID order.
    fn blobs(&self, after: Option<BlobId>, count_max: usize) -> BoxFuture<'_, PortResult<BlobPage>>;
    /// Lists the blobs that are not pending deletion and have a chunk without a copy in one of `zones` (invariant 5). A blob
    /// whose copy belongs to a retired incarnation appears once the rebuild cursor has passed it.
    fn incomplete(&self, zones: ZoneSet, from: Option<Bytes>, count_max: usize) -> BoxFuture<'_, PortResult<BlobPage>>;
    /// Registers copies (B4) and returns one outcome per request, in order.
    ///
    /// A request succeeds only if all of these hold in one commit: the session is open; the blob exists and is not pending
    /// deletion; the copies are of the zone's current incarnation; and for each chunk, the record has either no copy of that
    /// incarnation in that zone or this same copy. A copy of a retired incarnation is replaced.
    fn add_locators(&self, session: SessionId, additions: Vec<AddLocators>) -> BoxFuture<'_, PortResult<Vec<AddOutcome>>>;
    /// Removes corrupt copies from their records, which makes the blobs incomplete. Copies that are no longer referenced are
    /// ignored. Returns whether each request changed anything. A request that would leave a chunk without any copy changes
    /// nothing.
    fn clear_locators(&self, clearances: Vec<ClearLocators>) -> BoxFuture<'_, PortResult<Vec<bool>>>;
    /// Replaces old copies with new ones and returns one result per request, in order. `true` means that the record references
    /// the new copy, now or from before. `false` means that it does not, and that this request will never change that.
    ///
    /// A request succeeds only if all of these hold in one commit: the session is open; the blob exists and is not pending
    /// deletion; both copies are of the zone's current incarnation; and the record references the old one.
    ///
    /// A restored catalog returns an error until an administrator has reviewed it (P5), because a move deletes the old copy and
    /// it is not yet known which of the referenced copies exist.
    fn move_locators(&self, session: SessionId, moves: Vec<MoveLocator>) -> BoxFuture<'_, PortResult<Vec<bool>>>;
    /// Returns, for each copy in `zone`, whether a blob references it by this exact locator and incarnation. Blobs that are
    /// pending deletion count. A catalog that may have lost commits returns `true` for all copies until it is reviewed (P5).
    fn named(&self, zone: ZoneIndex, places: Vec<(ChunkId, Replica)>) -> BoxFuture<'_, PortResult<Vec<bool>>>;

    // -- blobs pending deletion
    // ---------------------------------------------------------------------------------------------------

    /// Lists the blobs whose grace period has ended in catalog time (T1) and whose deletion this zone has not confirmed.
    fn deletions_due(&self, zone: ZoneIndex, from: Option<Bytes>, count_max: usize) -> BoxFuture<'_, PortResult<DuePage>>;
    /// Records that this zone has deleted its copies of these blobs. The third zone's confirmation removes the record (B5). Blobs
    /// that are unknown or not pending deletion are ignored.
    fn confirm_deleted(&self, zone: ZoneIndex, blobs: Vec<BlobId>) -> BoxFuture<'_, PortResult<()>>;

    // -- rebuilding -------------------------------------------------------------------------------------------------------------

    /// For zones that lost their data, scans the next `count_max` blobs after the rebuild cursor. One commit adds those without a
    /// copy in the zone to the index of incomplete blobs and advances the cursor (B2). Returns whether more blobs remain.
    fn advance_rebuilds(&self, count_max: usize) -> BoxFuture<'_, PortResult<bool>>;
}

/// The position and the end of a scrub scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScrubBookmark {
    /// The last blob that was checked.
    pub after: BlobId,
    /// The newest session when the scan started. Blobs of later sessions are left to the next scan, because clients may write
    /// faster than the scrub reads.
    pub last_session: SessionId,
}
