//! Implements the replica layer's [`BlobCatalog`] on any [`Catalog`].

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::{
    AddLocatorsBatch, AdvanceRebuild, Catalog, CatalogError, CatalogFuture, CatalogResult, ChunkLocation, ClearLocatorsBatch,
    CloseSilentSessions, ConfirmDeletions, IncompletePosition, ListBlobs, ListIncomplete, ListPendingDeletion, MoveLocatorsBatch,
    OpenSession, PendingDeletionPosition, ReleaseLease, SaveNote, TakeLease,
};
use cairn_replica::catalog_port::{
    AddLocators, AddOutcome, Blob, BlobCatalog, BlobPage, ClearLocators, DuePage, Incarnations, MoveLocator, PortError,
    PortResult, Replica, ScrubBookmark, SessionView, ZoneSet,
};
use cairn_types::records::BlobRecord;
use cairn_types::{BlobId, CatalogTime, ChunkId, SessionId, ZoneIndex};
use futures::future::BoxFuture;

use crate::config::StoreConfig;

/// The note with the scrub's bookmark, format 1: a blob's session and counter, and the last session, in decimal. Any other text
/// means that the scrub starts at the beginning.
const SCRUB_NOTE: &str = "scrub-1";

fn bookmark_in(text: &[u8]) -> Option<ScrubBookmark> {
    let mut numbers = std::str::from_utf8(text).ok()?.split(' ').map_while(|number| number.parse().ok());
    let after = BlobId { session: SessionId(numbers.next()?), counter: numbers.next()? };
    Some(ScrubBookmark { after, last_session: SessionId(numbers.next()?) })
}

pub(crate) struct CatalogAdapter {
    catalog: Arc<dyn Catalog>,
    gateway: String,
    session_silence_max: Duration,
    lease_silence_max: Duration,
    deadline: Duration,
}

impl CatalogAdapter {
    pub(crate) fn new(catalog: Arc<dyn Catalog>, config: &StoreConfig) -> Self {
        Self {
            catalog,
            gateway: config.gateway.clone(),
            session_silence_max: config.session_silence_max,
            lease_silence_max: config.lease_silence_max,
            deadline: config.catalog_deadline,
        }
    }

    /// Calls the catalog with a timeout, so that a hung call cannot block a worker or the heartbeat forever.
    async fn call<T>(&self, query: CatalogFuture<'_, T>) -> PortResult<T> {
        with_timeout(self.deadline, query).await.map_err(port_error)
    }

    /// Determines the outcome of additions whose session is closed, and which therefore cannot change any more.
    async fn resolve_additions(&self, additions: Vec<Vec<ChunkLocation>>) -> PortResult<Vec<AddOutcome>> {
        let mut outcomes = Vec::with_capacity(additions.len());
        for places in additions {
            let named = self.call(self.catalog.are_referenced(places)).await?;
            // Additions are atomic, but some locators may have been cleared since. The caller must not delete the remaining ones.
            outcomes.push(if named.contains(&true) { AddOutcome::Added } else { AddOutcome::Refused });
        }
        Ok(outcomes)
    }
}

/// Applies a timeout, after which the outcome is unknown.
pub(crate) async fn with_timeout<T>(deadline: Duration, query: CatalogFuture<'_, T>) -> CatalogResult<T> {
    match tokio::time::timeout(deadline, query).await {
        Ok(result) => result,
        Err(_) => Err(CatalogError::OutcomeUnknown("the catalog did not respond in time".to_owned())),
    }
}

/// The copies that an addition would record.
fn places_of(addition: &AddLocators) -> Vec<ChunkLocation> {
    let AddLocators { blob, zone, places } = addition;
    places
        .iter()
        .map(|(ordinal, replica)| ChunkLocation {
            chunk: ChunkId { blob: *blob, ordinal: *ordinal },
            zone: *zone,
            replica: replica.clone(),
        })
        .collect()
}

/// Converts a blob to the replica layer's type.
pub(crate) fn port_blob(id: BlobId, record: BlobRecord) -> Arc<Blob> {
    Arc::new(Blob { id, content: record.content, pending_deletion: record.pending_deletion.is_some() })
}

/// Converts a session view to the replica layer's type.
pub(crate) fn session_view(view: cairn_catalog::SessionView) -> SessionView {
    let open = view.open.into_iter().map(|(session, _)| session).collect();
    SessionView { open, newest: view.newest, generation: view.generation }
}

#[allow(clippy::needless_pass_by_value, reason = "passed to `map_err`")]
pub(crate) fn port_error(error: CatalogError) -> PortError {
    PortError(error.to_string())
}

fn count(count_max: usize) -> u32 {
    u32::try_from(count_max).unwrap_or(u32::MAX)
}

fn page(blobs: Vec<(BlobId, BlobRecord)>, next: Option<Bytes>) -> BlobPage {
    BlobPage { blobs: blobs.into_iter().map(|(id, record)| port_blob(id, record)).collect(), next }
}

fn foreign_cursor() -> PortError {
    PortError("the cursor belongs to another listing".to_owned())
}

fn take<const LENGTH: usize>(bytes: &mut &[u8]) -> PortResult<[u8; LENGTH]> {
    let (head, rest) = bytes.split_first_chunk().ok_or_else(foreign_cursor)?;
    *bytes = rest;
    Ok(*head)
}

fn take_zones(bytes: &mut &[u8]) -> PortResult<ZoneSet> {
    let [bits] = take(bytes)?;
    ZoneSet::from_bits(bits).ok_or_else(foreign_cursor)
}

fn encode_incomplete(position: IncompletePosition) -> Bytes {
    [&[position.missing.bits()][..], &position.blob.encode()].concat().into()
}

fn decode_incomplete(bytes: &Bytes) -> PortResult<IncompletePosition> {
    let mut rest = bytes.as_ref();
    let missing = take_zones(&mut rest)?;
    let blob = BlobId::decode(&take(&mut rest)?);
    if rest.is_empty() { Ok(IncompletePosition { missing, blob }) } else { Err(foreign_cursor()) }
}

fn encode_pending_deletion(position: PendingDeletionPosition) -> Bytes {
    let PendingDeletionPosition { remaining, due, blob } = position;
    [&[remaining.bits()][..], &due.0.to_be_bytes(), &blob.encode()].concat().into()
}

fn decode_pending_deletion(bytes: &Bytes) -> PortResult<PendingDeletionPosition> {
    let mut rest = bytes.as_ref();
    let remaining = take_zones(&mut rest)?;
    let due = CatalogTime(u64::from_be_bytes(take(&mut rest)?));
    let blob = BlobId::decode(&take(&mut rest)?);
    if rest.is_empty() { Ok(PendingDeletionPosition { remaining, due, blob }) } else { Err(foreign_cursor()) }
}

impl BlobCatalog for CatalogAdapter {
    fn incarnations(&self) -> BoxFuture<'_, PortResult<Incarnations>> {
        Box::pin(async { Ok(self.call(self.catalog.zones()).await?.incarnations()) })
    }

    fn generation(&self) -> BoxFuture<'_, PortResult<u64>> {
        Box::pin(async { Ok(self.call(self.catalog.zones()).await?.generation) })
    }

    fn is_shared(&self) -> bool {
        self.catalog.is_shared()
    }

    fn take_work(&self, lease: String, session: SessionId) -> BoxFuture<'_, PortResult<bool>> {
        Box::pin(async move {
            let request = TakeLease { name: lease, session, silent_for: self.lease_silence_max };
            match with_timeout(self.deadline, self.catalog.take_lease(request)).await {
                Ok(record) => Ok(record.session == session),
                Err(CatalogError::SessionClosed) => Ok(false),
                Err(error) => Err(port_error(error)),
            }
        })
    }

    fn leave_work(&self, lease: String, session: SessionId) -> BoxFuture<'_, PortResult<()>> {
        Box::pin(async move { self.call(self.catalog.release_lease(ReleaseLease { name: lease, session })).await })
    }

    fn scrub_bookmark(&self) -> BoxFuture<'_, PortResult<Option<ScrubBookmark>>> {
        Box::pin(async {
            let found = self.call(self.catalog.note(SCRUB_NOTE.to_owned())).await?;
            Ok(found.and_then(|found| bookmark_in(&found.text)))
        })
    }

    fn move_scrub_bookmark(&self, from: Option<ScrubBookmark>, to: Option<ScrubBookmark>) -> BoxFuture<'_, PortResult<bool>> {
        Box::pin(async move {
            let found = self.call(self.catalog.note(SCRUB_NOTE.to_owned())).await?;
            let (revision, bookmark) = found.map(|found| (found.revision, bookmark_in(&found.text))).unwrap_or_default();
            if bookmark != from || from == to {
                return Ok(bookmark == from);
            }
            let text = to.map_or_else(Bytes::new, |to| {
                format!("{} {} {}", to.after.session.0, to.after.counter, to.last_session.0).into()
            });
            self.call(self.catalog.save_note(SaveNote { name: SCRUB_NOTE.to_owned(), revision, text })).await
        })
    }

    fn open_session(&self) -> BoxFuture<'_, PortResult<SessionId>> {
        Box::pin(async {
            let request = OpenSession { gateway: self.gateway.clone() };
            self.call(self.catalog.open_session(request)).await
        })
    }

    fn newest_session(&self) -> BoxFuture<'_, PortResult<SessionId>> {
        Box::pin(async {
            let view = session_view(self.call(self.catalog.sessions()).await?);
            // A catalog that may have lost commits reports only the open sessions (P5).
            Ok(view.open.into_iter().fold(view.newest, Ord::max))
        })
    }

    fn heartbeat(&self, session: SessionId) -> BoxFuture<'_, PortResult<bool>> {
        Box::pin(async move { self.call(self.catalog.heartbeat_session(session)).await })
    }

    fn close_session(&self, session: SessionId) -> BoxFuture<'_, PortResult<()>> {
        Box::pin(async move { self.call(self.catalog.close_session(session)).await })
    }

    fn close_dead_sessions(&self) -> BoxFuture<'_, PortResult<SessionView>> {
        Box::pin(async {
            let request = CloseSilentSessions { silent_for: self.session_silence_max };
            self.call(self.catalog.close_silent_sessions(request)).await.map(session_view)
        })
    }

    fn blob(&self, id: BlobId) -> BoxFuture<'_, PortResult<Option<Arc<Blob>>>> {
        Box::pin(async move {
            let found = self.call(self.catalog.blobs(vec![id])).await?;
            Ok(found.into_iter().next().flatten().map(|(id, record)| port_blob(id, record)))
        })
    }

    fn blobs_by_id(&self, ids: Vec<BlobId>) -> BoxFuture<'_, PortResult<Vec<Option<Arc<Blob>>>>> {
        Box::pin(async move {
            let found = self.call(self.catalog.blobs(ids)).await?;
            Ok(found.into_iter().map(|found| found.map(|(id, record)| port_blob(id, record))).collect())
        })
    }

    fn blobs(&self, after: Option<BlobId>, count_max: usize) -> BoxFuture<'_, PortResult<BlobPage>> {
        Box::pin(async move {
            let mut after = after;
            loop {
                let request = ListBlobs { after, limit: count(count_max) };
                let found = self.call(self.catalog.blob_page(request)).await?;
                // A page may hold only blobs pending deletion, which are omitted. The caller resumes from the last blob that it
                // received, so an empty page is skipped here.
                if !found.blobs.is_empty() || found.next.is_none() {
                    return Ok(page(found.blobs, found.next.map(|id| Bytes::copy_from_slice(&id.encode()))));
                }
                after = found.next;
            }
        })
    }

    fn incomplete(&self, zones: ZoneSet, from: Option<Bytes>, count_max: usize) -> BoxFuture<'_, PortResult<BlobPage>> {
        Box::pin(async move {
            let from = from.as_ref().map(decode_incomplete).transpose()?;
            let request = ListIncomplete { zones, from, limit: count(count_max) };
            let found = self.call(self.catalog.incomplete_blobs(request)).await?;
            Ok(page(found.blobs, found.next.map(encode_incomplete)))
        })
    }

    fn add_locators(&self, session: SessionId, additions: Vec<AddLocators>) -> BoxFuture<'_, PortResult<Vec<AddOutcome>>> {
        Box::pin(async move {
            let requested = additions.len();
            let places = additions.iter().map(places_of).collect();
            let additions = additions
                .into_iter()
                .map(|AddLocators { blob, zone, places }| cairn_catalog::AddLocators { blob, zone, places })
                .collect();
            match with_timeout(self.deadline, self.catalog.add_locators(AddLocatorsBatch { session, additions })).await {
                Ok(outcomes) if outcomes.len() == requested => Ok(outcomes
                    .into_iter()
                    .map(|outcome| match outcome {
                        cairn_catalog::AddOutcome::Added => AddOutcome::Added,
                        cairn_catalog::AddOutcome::Refused => AddOutcome::Refused,
                    })
                    .collect()),
                Ok(outcomes) => Err(PortError(format!("{} results for {requested} additions", outcomes.len()))),
                // S2: the session can add nothing more, but an earlier attempt whose response was lost may have succeeded.
                // `Refused` makes the caller delete its copies, so the current records decide.
                Err(CatalogError::SessionClosed) => self.resolve_additions(places).await,
                Err(error) => Err(port_error(error)),
            }
        })
    }

    fn clear_locators(&self, clearances: Vec<ClearLocators>) -> BoxFuture<'_, PortResult<Vec<bool>>> {
        Box::pin(async move {
            let clearances = clearances
                .into_iter()
                .map(|ClearLocators { blob, zone, places }| cairn_catalog::ClearLocators { blob, zone, places })
                .collect();
            self.call(self.catalog.clear_locators(ClearLocatorsBatch { clearances })).await
        })
    }

    fn move_locators(&self, session: SessionId, moves: Vec<MoveLocator>) -> BoxFuture<'_, PortResult<Vec<bool>>> {
        Box::pin(async move {
            let requested = moves.len();
            let new = moves.iter().map(|MoveLocator { chunk, zone, to, .. }| ChunkLocation {
                chunk: *chunk,
                zone: *zone,
                replica: to.clone(),
            });
            let new: Vec<ChunkLocation> = new.collect();
            let moves = moves
                .into_iter()
                .map(|MoveLocator { chunk, zone, from, to }| cairn_catalog::MoveLocator { chunk, zone, from, to })
                .collect();
            match with_timeout(self.deadline, self.catalog.move_locators(MoveLocatorsBatch { session, moves })).await {
                Ok(results) if results.len() == requested => Ok(results),
                Ok(results) => Err(PortError(format!("{} results for {requested} moves", results.len()))),
                // As for additions, an earlier attempt may have succeeded, and the current records decide.
                Err(CatalogError::SessionClosed) => self.call(self.catalog.are_referenced(new)).await,
                Err(error) => Err(port_error(error)),
            }
        })
    }

    fn named(&self, zone: ZoneIndex, places: Vec<(ChunkId, Replica)>) -> BoxFuture<'_, PortResult<Vec<bool>>> {
        Box::pin(async move {
            let places = places.into_iter().map(|(chunk, replica)| ChunkLocation { chunk, zone, replica }).collect();
            self.call(self.catalog.are_referenced(places)).await
        })
    }

    fn deletions_due(&self, zone: ZoneIndex, from: Option<Bytes>, count_max: usize) -> BoxFuture<'_, PortResult<DuePage>> {
        Box::pin(async move {
            let from = from.as_ref().map(decode_pending_deletion).transpose()?;
            let request = ListPendingDeletion { zones: [zone].into_iter().collect(), from, limit: count(count_max) };
            let found = self.call(self.catalog.blobs_pending_deletion(request)).await?;
            let overdue = match found.blobs.iter().filter_map(|(_, record)| Some(record.pending_deletion?.due)).min() {
                Some(due) => self.call(self.catalog.time()).await?.since(due),
                None => Duration::ZERO,
            };
            Ok(DuePage { page: page(found.blobs, found.next.map(encode_pending_deletion)), overdue })
        })
    }

    fn confirm_deleted(&self, zone: ZoneIndex, blobs: Vec<BlobId>) -> BoxFuture<'_, PortResult<()>> {
        Box::pin(async move {
            let zones: ZoneSet = [zone].into_iter().collect();
            let confirmed = blobs.into_iter().map(|blob| (blob, zones)).collect();
            self.call(self.catalog.confirm_deletions(ConfirmDeletions { confirmed })).await
        })
    }

    fn advance_rebuilds(&self, count_max: usize) -> BoxFuture<'_, PortResult<bool>> {
        Box::pin(async move {
            let view = self.call(self.catalog.zones()).await?;
            let mut more = false;
            for (zone, record) in ZoneIndex::ALL.into_iter().zip(view.zones) {
                if record.rebuild.is_some() {
                    let request = AdvanceRebuild { zone, incarnation: record.incarnation, to: None, limit: count(count_max) };
                    more |= !self.call(self.catalog.advance_rebuild(request)).await?.finished;
                }
            }
            Ok(more)
        })
    }
}

#[cfg(test)]
mod tests;
