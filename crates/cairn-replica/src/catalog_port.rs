//! The replica layer's interface to the catalog. It covers blobs, sessions and incarnations, and knows nothing of tables or
//! objects.
//!
//! [`BlobCatalog`] relies on the contract of [`cairn_catalog`], and guarantees:
//!
//! - **Linearizability.** A response reflects every commit that was acknowledged before the request. If the catalog consists of
//!   several databases, a response covers all of them or is an error (S2).
//! - **An error means an unknown outcome.** The change may have been applied. Callers never treat a [`PortError`] as a rejection
//!   and delete nothing because of it.
//! - **No retries.** A change of unknown outcome is not repeated. If a retry returned `Refused` after the first attempt had
//!   succeeded, the caller would delete a referenced copy. If it returned `Added` after the first attempt's locator was cleared,
//!   the record would reference a deleted copy.
//! - **A closed session commits nothing** (S2): no blob and no locator.
//! - **A blob's commit counts only copies of current incarnations** (B3). The commit itself drops other copies from the record,
//!   and rejects the blob if any chunk is left below its quorum. The batch that retires an incarnation creates a rebuild cursor
//!   that covers every blob committed before it (B2).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cairn_catalog::notes::NoteAccess;
use cairn_catalog::{
    AddLocatorsBatch, AdvanceRebuild, Catalog, CatalogError, CatalogFuture, ChunkLocation, ClearLocatorsBatch,
    CloseSilentSessions, ConfirmDeletions, FoundBlob, ListBlobs, ListIncomplete, ListPendingDeletion, MoveLocatorsBatch,
    OpenSession, ReleaseLease, TakeLease,
};
use cairn_types::frame::{ChunkShape, FrameError, FrameKind};
use cairn_types::ids::ZONE_COUNT;
use cairn_types::{BlobId, CatalogTime, ChunkId, Incarnation, SessionId, ZoneIndex};
use cairn_zone::VolumeFinder;

use crate::jobs::corruption_queue::CorruptionReport;

pub use cairn_catalog::{
    AddLocators, AddOutcome, ClearLocators, IncompletePosition, MoveLocator, PendingDeletionPosition, SessionView, with_timeout,
};
pub use cairn_types::records::{BlobContent, ChunkRecord, Layout, Replica, ZoneSet};

/// Each zone's current incarnation according to the catalog, or 0 if the zone was never initialized.
pub type Incarnations = [Incarnation; ZONE_COUNT];

/// One value for each zone.
pub type PerZone<T> = [T; ZONE_COUNT];

/// The catalog did not respond, or the response was lost. The change may or may not have been applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the catalog is unavailable: {0}")]
pub struct PortError(pub String);

impl From<CatalogError> for PortError {
    fn from(error: CatalogError) -> Self {
        Self(error.to_string())
    }
}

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
    /// The blob that a catalog record describes.
    #[must_use]
    pub fn new((id, record): FoundBlob) -> Arc<Self> {
        Arc::new(Self { id, content: record.content, pending_deletion: record.pending_deletion.is_some() })
    }

    /// The ID of the chunk with this ordinal.
    #[must_use]
    pub fn chunk_id(&self, ordinal: u32) -> ChunkId {
        ChunkId { blob: self.id.original(), ordinal }
    }

    /// A corruption report for one of its copies or shards.
    pub(crate) fn report(&self, ordinal: u32, zone: ZoneIndex, replica: &Replica) -> CorruptionReport {
        CorruptionReport { id: self.chunk_id(ordinal), zone, incarnation: replica.incarnation, locator: replica.locator.clone() }
    }

    /// The range of all of a chunk's data.
    pub(crate) fn whole(&self, chunk: u32) -> std::ops::Range<u64> {
        0..self.content.chunks.get(chunk as usize).map_or(0, |record| record.data_length.into())
    }

    /// The frame layout of a chunk.
    pub fn shape(&self, chunk: &ChunkRecord) -> Result<ChunkShape, FrameError> {
        self.shape_of(chunk.data_length.into())
    }

    pub(crate) fn shape_of(&self, data_length: u64) -> Result<ChunkShape, FrameError> {
        ChunkShape::new(FrameKind::from_number(self.content.frame_kind)?, data_length)
    }

    /// The chunks or shards that the zones store, each with its ordinal. To a zone, a shard is a chunk.
    pub fn numbered_chunks(&self) -> impl Iterator<Item = (u32, &ChunkRecord)> {
        self.content.stored()
    }

    /// The stored chunk or shard with this ordinal.
    #[must_use]
    pub fn chunk(&self, ordinal: u32) -> Option<&ChunkRecord> {
        self.content.stored_at(ordinal)
    }
}

/// A page of blobs.
#[derive(Debug, Clone)]
pub struct BlobPage<Position> {
    /// The blobs, in the order of the listing.
    pub blobs: Vec<Arc<Blob>>,
    /// The start of the next page, or `None` after the last page.
    pub next: Option<Position>,
}

impl<Position> From<cairn_catalog::BlobPage<Position>> for BlobPage<Position> {
    fn from(page: cairn_catalog::BlobPage<Position>) -> Self {
        Self { blobs: page.blobs.into_iter().map(Blob::new).collect(), next: page.next }
    }
}

/// A page of blobs that are pending deletion.
#[derive(Debug, Clone)]
pub struct DuePage {
    /// The blobs.
    pub page: BlobPage<PendingDeletionPosition>,
    /// The time since the earliest of their grace periods ended, in catalog time (T1).
    pub overdue: Duration,
    /// Those whose grace period has not ended.
    pub early: BTreeSet<BlobId>,
}

/// The catalog operations that the replica layer uses. A page holds at most `count_max` blobs, and `from` is the `next` of the
/// previous page.
pub struct BlobCatalog {
    /// The catalog.
    pub catalog: Arc<Catalog>,
    /// This gateway's display name in the list of sessions.
    pub gateway: String,
    /// The catalog time without a heartbeat after which a session is closed (S2).
    pub session_silence_max: Duration,
    /// The catalog time without a heartbeat after which a session loses its leases.
    pub lease_silence_max: Duration,
    /// The timeout of one request, so that a hung catalog cannot block a job or the heartbeat forever.
    pub deadline: Duration,
    /// See [`cairn_zone::Zone::volume_finder`].
    pub volume_finder: Option<VolumeFinder>,
}

impl BlobCatalog {
    pub(crate) async fn call<T>(&self, request: CatalogFuture<'_, T>) -> PortResult<T> {
        Ok(with_timeout(self.deadline, request).await?)
    }

    /// Like [`Self::call`], but returns `None` if the request's session is closed.
    async fn call_in_session<T>(&self, request: CatalogFuture<'_, T>) -> PortResult<Option<T>> {
        match with_timeout(self.deadline, request).await {
            Err(CatalogError::SessionClosed) => Ok(None),
            response => Ok(Some(response?)),
        }
    }

    /// The current incarnations.
    pub async fn incarnations(&self) -> PortResult<Incarnations> {
        Ok(self.call(self.catalog.zones()).await?.incarnations())
    }

    /// The number of times that the catalog has lost acknowledged commits, through a restore or the promotion of a lagging server
    /// (P5). Decisions based on an earlier generation must be made again.
    pub async fn generation(&self) -> PortResult<u64> {
        Ok(self.call(self.catalog.zones()).await?.generation)
    }

    /// Whether several gateways use this catalog and divide background jobs by leases.
    pub fn is_shared(&self) -> bool {
        self.catalog.is_shared()
    }

    /// Acquires or confirms a job's lease for a session. Returns `false` if another live session holds it, or if this session is
    /// closed.
    pub async fn take_lease(&self, lease: String, session: SessionId) -> PortResult<bool> {
        let request = TakeLease { name: lease, session, silent_for: self.lease_silence_max };
        Ok(self.call_in_session(self.catalog.take_lease(request)).await?.is_some_and(|holder| holder.session == session))
    }

    /// Releases a lease. Does nothing if this session does not hold it.
    pub async fn release_lease(&self, lease: String, session: SessionId) -> PortResult<()> {
        self.call(self.catalog.release_lease(ReleaseLease { name: lease, session })).await
    }

    /// The name and the holder of each lease that has not expired, and the catalog time.
    pub async fn live_leases(&self) -> PortResult<(Vec<(String, SessionId)>, CatalogTime)> {
        let (leases, view, now) = futures::try_join!(self.call(self.catalog.leases()), self.sessions(), self.time())?;
        let is_live = |holder: &SessionId| {
            view.open.iter().any(|(session, record)| session == holder && now.since(record.heartbeat) < self.lease_silence_max)
        };
        Ok((leases.into_iter().map(|(name, lease)| (name, lease.session)).filter(|(_, holder)| is_live(holder)).collect(), now))
    }

    /// The catalog time (T1).
    pub async fn time(&self) -> PortResult<CatalogTime> {
        self.call(self.catalog.time()).await
    }

    /// The open sessions.
    pub async fn sessions(&self) -> PortResult<SessionView> {
        self.call(self.catalog.sessions()).await
    }

    /// Access to the notes, within the deadline.
    #[must_use]
    pub fn notes(&self) -> NoteAccess<'_> {
        NoteAccess::new(&self.catalog, self.deadline)
    }

    /// Durably opens a session, with an ID above all earlier ones (S1).
    pub async fn open_session(&self) -> PortResult<SessionId> {
        self.call(self.catalog.open_session(OpenSession { gateway: self.gateway.clone() })).await
    }

    /// The highest known session.
    pub async fn newest_session(&self) -> PortResult<SessionId> {
        let view = self.sessions().await?;
        // A catalog that may have lost commits reports only the open sessions (P5).
        Ok(view.open_ids().fold(view.newest, Ord::max))
    }

    /// Keeps a session open. Returns `false` if it is already closed.
    pub async fn heartbeat(&self, session: SessionId) -> PortResult<bool> {
        self.call(self.catalog.heartbeat_session(session)).await
    }

    /// Closes a session that its gateway no longer needs.
    pub async fn close_session(&self, session: SessionId) -> PortResult<()> {
        self.call(self.catalog.close_session(session)).await
    }

    /// Closes the sessions whose heartbeats have timed out, and returns the open ones. The snapshot is taken after the request
    /// arrived and after the closures are durable (S2).
    pub async fn close_dead_sessions(&self) -> PortResult<SessionView> {
        self.call(self.catalog.close_silent_sessions(CloseSilentSessions { silent_for: self.session_silence_max })).await
    }

    /// Closes all sessions. Only the sole gateway of a catalog may do this.
    pub async fn close_all_sessions(&self) -> PortResult<()> {
        self.call(self.catalog.close_silent_sessions(CloseSilentSessions { silent_for: Duration::ZERO })).await.map(drop)
    }

    /// Reads a blob, including one that is pending deletion.
    pub async fn blob(&self, id: BlobId) -> PortResult<Option<Arc<Blob>>> {
        Ok(self.blobs_by_id(vec![id]).await?.pop().flatten())
    }

    /// Reads blobs, including those pending deletion, in the order of `ids`. Fails if any of them is unreadable.
    pub async fn blobs_by_id(&self, ids: Vec<BlobId>) -> PortResult<Vec<Option<Arc<Blob>>>> {
        Ok(self.call(self.catalog.blobs(ids)).await?.into_iter().map(|found| found.map(Blob::new)).collect())
    }

    /// Lists the blobs that are not pending deletion, in ID order.
    pub async fn blobs(&self, mut after: Option<BlobId>, count_max: usize) -> PortResult<BlobPage<BlobId>> {
        loop {
            let page = self.call(self.catalog.blob_page(ListBlobs { after, limit: limit(count_max) })).await?;
            // A page may hold only blobs pending deletion, which are omitted. The caller resumes from the last blob that it
            // received, so an empty page is skipped here.
            if !page.blobs.is_empty() || page.next.is_none() {
                return Ok(page.into());
            }
            after = page.next;
        }
    }

    /// Lists the blobs that are not pending deletion and have a chunk without a copy in one of `zones` (invariant 5). A blob
    /// whose copy belongs to a retired incarnation appears once the rebuild cursor has passed it.
    pub async fn incomplete(
        &self,
        zones: ZoneSet,
        from: Option<IncompletePosition>,
        count_max: usize,
    ) -> PortResult<BlobPage<IncompletePosition>> {
        Ok(self.call(self.catalog.incomplete_blobs(ListIncomplete { zones, from, limit: limit(count_max) })).await?.into())
    }

    /// Registers copies (B4) and returns one outcome per request, in order. See [`cairn_catalog::Catalog::add_locators`].
    pub async fn add_locators(&self, session: SessionId, additions: Vec<AddLocators>) -> PortResult<Vec<AddOutcome>> {
        // Only the blobs of other sessions need index keys here. The index job has not passed this open session, so it will cover
        // the session's own blobs (B8).
        let of_others = additions.iter().filter(|addition| addition.blob.session != session);
        let index_keys = of_others
            .flat_map(|added| added.replicas.iter().filter_map(|(_, copy)| self.index_key(added.blob, added.zone, copy)));
        let request = AddLocatorsBatch { session, index_keys: index_keys.collect(), additions: additions.clone() };
        if let Some(outcomes) = self.call_in_session(self.catalog.add_locators(request)).await? {
            return one_per_request(outcomes, additions.len());
        }
        // S2: the session can add nothing more, but an earlier attempt whose response was lost may have succeeded. `Refused`
        // makes the caller delete its copies, so the current records decide.
        let mut outcomes = Vec::with_capacity(additions.len());
        for AddLocators { blob, zone, replicas } in additions {
            let copies = replicas.into_iter().map(|(ordinal, replica)| (ChunkId { blob, ordinal }, replica)).collect();
            // Additions are atomic, but some locators may have been cleared since. The caller must not delete the remaining ones.
            let is_referenced = self.are_referenced(zone, copies).await?.contains(&true);
            outcomes.push(if is_referenced { AddOutcome::Added } else { AddOutcome::Refused });
        }
        Ok(outcomes)
    }

    /// Removes corrupt copies from their records. See [`cairn_catalog::Catalog::clear_locators`].
    pub async fn clear_locators(&self, clearances: Vec<ClearLocators>) -> PortResult<Vec<bool>> {
        self.call(self.catalog.clear_locators(ClearLocatorsBatch { clearances })).await
    }

    /// Whether garbage collection and moves are paused (P5). Nothing would collect a copy that is written for a move.
    pub async fn awaits_review(&self) -> PortResult<bool> {
        Ok(self.sessions().await?.awaits_review())
    }

    /// Replaces old copies with new ones ([`cairn_catalog::Catalog::move_locators`]) and returns one result per request, in
    /// order. `true` means that the record references the new copy, now or from before. `false` means that it does not, and that
    /// this request will never change that.
    ///
    /// A restored catalog returns an error until an administrator has reviewed it (P5), because a move deletes the old copy and
    /// it is not yet known which of the referenced copies exist.
    pub async fn move_locators(&self, session: SessionId, moves: Vec<MoveLocator>) -> PortResult<Vec<bool>> {
        let new: Vec<ChunkLocation> =
            moves.iter().map(|moved| ChunkLocation { chunk: moved.chunk, zone: moved.zone, replica: moved.to.clone() }).collect();
        let index_keys = moves.iter().filter_map(|moved| self.index_key(moved.chunk.blob, moved.zone, &moved.to)).collect();
        match self.call_in_session(self.catalog.move_locators(MoveLocatorsBatch { session, moves, index_keys })).await? {
            Some(results) => one_per_request(results, new.len()),
            // As for additions, an earlier attempt may have succeeded, and the current records decide.
            None => self.call(self.catalog.are_referenced(new)).await,
        }
    }

    /// Returns, for each copy in `zone`, whether a blob references it by this exact locator and incarnation. Blobs that are
    /// pending deletion count. A catalog that may have lost commits returns `true` for all copies until it is reviewed (P5).
    pub async fn are_referenced(&self, zone: ZoneIndex, copies: Vec<(ChunkId, Replica)>) -> PortResult<Vec<bool>> {
        let copies = copies.into_iter().map(|(chunk, replica)| ChunkLocation { chunk, zone, replica }).collect();
        self.call(self.catalog.are_referenced(copies)).await
    }

    /// Lists the blobs whose grace period has ended in catalog time (T1) and whose deletion this zone has not confirmed.
    pub async fn deletions_due(
        &self,
        zone: ZoneIndex,
        from: Option<PendingDeletionPosition>,
        count_max: usize,
        lead: Duration,
    ) -> PortResult<DuePage> {
        let request = ListPendingDeletion { zones: ZoneSet::EMPTY.with(zone), from, limit: limit(count_max), lead };
        let page = self.call(self.catalog.blobs_pending_deletion(request)).await?;
        let dues: Vec<_> = page.blobs.iter().filter_map(|(id, record)| Some((record.pending_deletion?.due, *id))).collect();
        let now = if dues.is_empty() { CatalogTime::default() } else { self.time().await? };
        let overdue = dues.iter().map(|(due, _)| now.since(*due)).max().unwrap_or_default();
        let early = dues.into_iter().filter(|(due, _)| *due > now && !lead.is_zero()).map(|(_, id)| id).collect();
        Ok(DuePage { page: page.into(), overdue, early })
    }

    /// Records that this zone has deleted its copies of these blobs. The third zone's confirmation removes the record (B5). Blobs
    /// that are unknown or not pending deletion are ignored.
    pub async fn confirm_deleted(&self, zone: ZoneIndex, blobs: Vec<BlobId>, lead: Duration) -> PortResult<()> {
        let confirmed = blobs.into_iter().map(|blob| (blob, ZoneSet::EMPTY.with(zone))).collect();
        self.call(self.catalog.confirm_deletions(ConfirmDeletions { confirmed, lead })).await
    }

    /// For zones that lost their data, scans the next `count_max` blobs after the rebuild cursor. One commit adds those without a
    /// copy in the zone to the index of incomplete blobs and advances the cursor (B2). Returns whether more blobs remain.
    pub async fn advance_rebuilds(&self, count_max: usize) -> PortResult<bool> {
        let view = self.call(self.catalog.zones()).await?;
        let mut more = false;
        for (zone, record) in ZoneIndex::ALL.into_iter().zip(view.zones) {
            if record.rebuild.is_some() {
                let request = AdvanceRebuild { zone, incarnation: record.incarnation, to: None, limit: limit(count_max) };
                more |= !self.call(self.catalog.advance_rebuild(request)).await?.finished;
            }
        }
        Ok(more)
    }
}

fn limit(count_max: usize) -> u32 {
    u32::try_from(count_max).unwrap_or(u32::MAX)
}

/// Callers pair results with their requests and delete copies accordingly, so a response of another length is an error.
fn one_per_request<T>(results: Vec<T>, requests: usize) -> PortResult<Vec<T>> {
    if results.len() == requests {
        Ok(results)
    } else {
        Err(PortError(format!("{} results for {requests} requests", results.len())))
    }
}
