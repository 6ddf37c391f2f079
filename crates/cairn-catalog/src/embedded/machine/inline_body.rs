//! Reads an inline body in each zone, to tell a corrupt copy from a lost body, and lists the bodies in use (B15, L11).
//!
//! An inline body never changes, and its ID is never reused. A zone that lags can therefore lack it, but cannot have other bytes.

use std::collections::BTreeSet;
use std::ops::Bound::Unbounded;
use std::sync::Arc;

use bytes::Bytes;
use cairn_types::ZoneIndex;
use cairn_types::codec::Record as _;
use cairn_types::records::{Body, Extent, InlineId, ManifestId, PartRecord, VersionRow};

use super::LogMachine;
use crate::embedded::keyvalue::{KeyValueError, Snapshot, Table};
use crate::embedded::log::events::Keys;
use crate::state::tables::{CURRENT, INLINE, KEPT, NONCURRENT, PARTS, inline_key, read_part_key};
use crate::state::{Query, QueryResult, extents_of};
use crate::{CatalogError, CatalogResult, InlineBody};

/// The keys of the inline bodies that the versions and parts reference. A body that only kept versions have is not needed (V1).
pub(super) fn referenced_keys(snapshot: &dyn Snapshot) -> Keys<'_> {
    let tables = [KEPT, CURRENT, NONCURRENT, PARTS].map(|table| (table, snapshot.range(table, Unbounded, Unbounded)));
    let rows = tables.into_iter().flat_map(|(table, rows)| rows.map(move |row| (table, row)));
    let mut only_kept = BTreeSet::new();
    Box::new(rows.flat_map(move |(table, row)| {
        let stalled = |error: CatalogError| KeyValueError::Stalled { detail: error.to_string() };
        match row.and_then(|(key, value)| keys_in(table, &key, &value, &mut only_kept).map_err(stalled)) {
            Ok(keys) => keys.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(error)],
        }
    }))
}

/// The keys that one row references. `only_kept` has the manifests that only kept versions have referenced so far.
fn keys_in(table: Table, key: &[u8], value: &Bytes, only_kept: &mut BTreeSet<ManifestId>) -> CatalogResult<Vec<(Bytes, bool)>> {
    let (extents, is_needed) = if table == PARTS {
        (PartRecord::decode(value)?.extents, !only_kept.contains(&read_part_key(key)?.0))
    } else {
        let VersionRow::Version(version) = VersionRow::decode(value)? else { return Ok(Vec::new()) };
        if let Body::Manifest { id, .. } = version.details.body {
            if table == KEPT {
                only_kept.insert(id);
            } else {
                only_kept.remove(&id);
            }
        }
        (extents_of(version.details.body, version.summary.length), table != KEPT)
    };
    let key_of = |extent: &Extent| if let Extent::Inline { id, .. } = extent { Some((inline_key(*id), is_needed)) } else { None };
    Ok(extents.iter().filter_map(key_of).collect())
}

impl LogMachine {
    /// See [`crate::Catalog::inline_body`].
    pub(super) async fn read_in_every_zone(&self, id: InlineId) -> CatalogResult<QueryResult> {
        let reads = futures::future::join_all(ZoneIndex::ALL.map(|zone| self.read_in(zone, id))).await;
        for read in &reads {
            if let Some(Ok(Some(bytes))) = read {
                return Ok(QueryResult::InlineBody(InlineBody::Intact(bytes.clone())));
            }
        }
        if reads.iter().all(|read| matches!(read, Some(Err(KeyValueError::Corrupt { .. })))) {
            return Err(CatalogError::Corrupt(format!("inline body {} is corrupt in all three zones", id.0)));
        }
        // Only the zone that serves reads can say that there is no row (R1).
        match self.query_once(Query::InlineBody(id)).await? {
            Some((response, None)) => response,
            Some((_, Some(_unreadable))) => Ok(QueryResult::InlineBody(InlineBody::Unreachable)),
            None => Err(CatalogError::Unavailable("the catalog's key-value store does not respond".to_owned())),
        }
    }

    /// `None` if the zone is offline or does not respond.
    async fn read_in(&self, zone: ZoneIndex, id: InlineId) -> Option<Result<Option<Bytes>, KeyValueError>> {
        let state = self.log.copies().state(zone)?;
        let own = Arc::clone(&state);
        let mut reading = self.background_points.start(&state, Arc::default(), move || own.get(INLINE, &inline_key(id)));
        let read = reading.wait(self.reads.hangs_after).await.ok()?.ok()?;
        if matches!(read, Err(KeyValueError::Corrupt { .. })) {
            self.log.copies().found_corruption(&state);
        }
        Some(read)
    }
}
