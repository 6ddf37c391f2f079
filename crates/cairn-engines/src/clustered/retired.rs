//! The chunks of a replaced cluster whose volume servers have returned (B13).

use bytes::Bytes;
use cairn_types::{ChunkId, Locator};
use cairn_zone::{CopyState, RetiredContents, RetiredCopy, ZoneError};
use futures::future::BoxFuture;

use super::ClusterState;

impl RetiredContents for ClusterState {
    fn copy_state(&self, locator: &Locator) -> CopyState {
        if self.zone().is_some_and(|zone| zone.has_retired(locator)) { CopyState::Retired } else { CopyState::Missing }
    }

    fn signature(&self) -> Option<u64> {
        self.zone()?.retired_signature()
    }

    fn read<'a>(&'a self, locator: &'a Locator, offset: u64, length: usize) -> BoxFuture<'a, Result<Bytes, ZoneError>> {
        Box::pin(async move { self.zone().ok_or(ZoneError::NotFound)?.read_retired(locator, offset, length).await })
    }

    /// SeaweedFS has no index by chunk ID, so only a recorded locator finds a copy.
    fn find(&self, _: ChunkId) -> BoxFuture<'_, Result<Vec<RetiredCopy>, ZoneError>> {
        Box::pin(async { Ok(Vec::new()) })
    }
}
