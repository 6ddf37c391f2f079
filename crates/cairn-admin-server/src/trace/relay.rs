//! Carries traces between gateways, which share nothing but the catalog.
//!
//! The text of one catalog note lists the running traces. The note's entries are the batches that the readers have not confirmed.
//! A batch is added only while its trace is listed, and the commit that ends a trace deletes its batches.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::notes::{EntryChanges, Note, NoteAccess, TRACES};
use cairn_catalog::{AdminCatalog, CatalogResult};
use serde::{Deserialize, Serialize};

use super::feed::Batch;
use super::filter::TraceFilter;

const NOTE: Note<Traces> = TRACES.json();
/// Traces matter most while the catalog is in trouble, so a reader does not wait long for it.
const TIMEOUT: Duration = Duration::from_secs(2);
const ENTRIES_AT_ONCE: u32 = 1000;
const END_ATTEMPTS_MAX: usize = 8;

/// The running traces by their IDs.
pub(super) type Traces = BTreeMap<String, Listed>;

#[derive(Serialize, Deserialize)]
pub(super) struct Listed {
    pub filter: TraceFilter,
    /// Each query increments it, which shows that the reader is still there. Unlike a timestamp, a count needs no agreement
    /// between the gateways' clocks.
    pub renewals: u64,
}

pub(super) struct Relay<'a>(NoteAccess<'a>);

fn entry_key(trace: &str, batch: &Batch) -> Bytes {
    format!("{trace} {:016x} {:016x}", batch.source, batch.number).into()
}

impl<'a> Relay<'a> {
    pub fn new(catalog: &'a AdminCatalog) -> Self {
        Self(catalog.notes().with_deadline(TIMEOUT))
    }

    pub async fn traces(&self) -> CatalogResult<Traces> {
        Ok(NOTE.load(self.0).await?.1.unwrap_or_default())
    }

    /// Returns a trace's batches, ordered by source and number.
    pub async fn batches(&self, trace: &str) -> CatalogResult<Vec<Batch>> {
        let found = NOTE.entries(self.0, trace.as_bytes(), &[], ENTRIES_AT_ONCE).await?;
        Ok(found.page.entries.iter().filter_map(|(_, value)| serde_json::from_slice(value).ok()).collect())
    }

    /// Lists or renews a trace, and deletes these batches of it. Returns `false` if there is no room for another trace.
    pub async fn renew(&self, trace: &str, filter: &TraceFilter, spent: &[Batch]) -> CatalogResult<bool> {
        let deletions = spent.iter().map(|batch| (entry_key(trace, batch), None)).collect();
        let change = |traces: Option<Traces>| {
            let mut traces = traces.unwrap_or_default();
            let renewals = traces.remove(trace).map_or(0, |listed| listed.renewals + 1);
            let has_room = super::has_room(traces.values().map(|listed| &listed.filter), filter);
            traces.insert(trace.to_owned(), Listed { filter: filter.clone(), renewals });
            has_room.then_some(traces)
        };
        NOTE.update_entries(self.0, Some(deletions), change).await
    }

    /// Adds batches of several traces. Returns `false`, and adds none, if one of those traces has ended.
    pub async fn publish(&self, batches: &[(&str, Batch)]) -> CatalogResult<bool> {
        let entry = |(trace, batch): &(&str, Batch)| (entry_key(trace, batch), serde_json::to_vec(batch).ok().map(Bytes::from));
        let are_listed = |traces: &Traces| batches.iter().all(|(trace, _)| traces.contains_key(*trace));
        NOTE.update_entries(self.0, Some(batches.iter().map(entry).collect()), |traces| traces.filter(&are_listed)).await
    }

    /// Ends a trace. If this fails, the trace expires.
    pub async fn end(&self, trace: &str) -> CatalogResult<()> {
        for _ in 0..END_ATTEMPTS_MAX {
            let found = NOTE.entries(self.0, trace.as_bytes(), &[], ENTRIES_AT_ONCE).await?;
            let Some(mut traces) = found.value.filter(|traces| traces.contains_key(trace)) else { break };
            // The trace stays listed until its last batches are deleted.
            let is_last_page = found.next.is_none();
            if is_last_page {
                traces.remove(trace);
            }
            let deletions: EntryChanges = found.page.entries.into_iter().map(|(key, _)| (key, None)).collect();
            let is_saved = NOTE.save_entries(self.0, found.revision, &traces, None, deletions).await?;
            if is_saved && is_last_page {
                break;
            }
        }
        Ok(())
    }
}
