//! Reads an inline body in each zone, to tell a corrupt copy from a lost body (B15).
//!
//! An inline body never changes, and its ID is never reused. A zone that lags can therefore lack it, but cannot have other bytes.

use std::sync::Arc;

use bytes::Bytes;
use cairn_types::ZoneIndex;
use cairn_types::records::InlineId;

use super::LogMachine;
use crate::embedded::keyvalue::KeyValueError;
use crate::state::tables::{INLINE, inline_key};
use crate::state::{Query, QueryResult};
use crate::{CatalogError, CatalogResult, InlineBody};

impl LogMachine {
    /// See [`crate::MaintenanceCatalog::inline_body`].
    pub(super) async fn read_in_every_zone(&self, id: InlineId) -> CatalogResult<QueryResult> {
        let reads = futures::future::join_all(ZoneIndex::ALL.map(|zone| self.read_in(zone, id))).await;
        if let Some(bytes) = reads.iter().flatten().flatten().flatten().next() {
            return Ok(QueryResult::InlineBody(InlineBody::Intact(bytes.clone())));
        }
        if reads.iter().all(|read| matches!(read, Some(Err(KeyValueError::Corrupt { .. })))) {
            return Err(CatalogError::Corrupt(format!("inline body {} is corrupt in all three zones", id.0)));
        }
        // Only the zone that serves reads can say that there is no row (R1).
        match self.query_once(Query::InlineBody(id)).await? {
            Some((response, None)) => response,
            Some((_, Some(_))) => Ok(QueryResult::InlineBody(InlineBody::Unreachable)),
            None => Err(CatalogError::Unavailable("the catalog's key-value store does not respond".to_owned())),
        }
    }

    /// `None` if the zone is offline or does not respond.
    async fn read_in(&self, zone: ZoneIndex, id: InlineId) -> Option<Result<Option<Bytes>, KeyValueError>> {
        let state = self.log.copies().state(zone)?;
        let own = Arc::clone(&state);
        let mut reading = self.points.start(&state, Arc::default(), move || own.get(INLINE, &inline_key(id)));
        let read = reading.wait(self.reads.hangs_after).await.ok()?.ok()?;
        if matches!(read, Err(KeyValueError::Corrupt { .. })) {
            self.log.copies().found_corruption(&state);
        }
        Some(read)
    }
}
