//! Builds the [index of blobs by volume](crate::volume_index) after the PUTs, and removes its obsolete entries (B8).
//!
//! The job skips open sessions, so no blob can appear in what it has covered. A copy that is registered later gets its entry in
//! the commit that registers it. An entry is obsolete once its group has no blob left, because a closed session adds none.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::notes::{Entries, EntryChanges};
use cairn_jobs::{Context, Counter, Job, Registration, Round};
use cairn_types::{BlobId, CatalogTime, SessionId};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use crate::catalog_port::{BlobCatalog, Incarnations, PortResult, SessionView};
use crate::replicator::Replicator;
use crate::volume_index::{IndexProgress, NOTE, Span, decode_key, group_of, predecessor};

/// Limits and timing of the index job.
#[derive(Debug, Clone)]
pub struct IndexerConfig {
    /// Blobs or entries per page.
    pub page: usize,
    /// The delay between pages.
    pub page_pause: Duration,
    /// The polling interval when all closed sessions are indexed.
    pub idle_pause: Duration,
    /// The time between two searches for obsolete entries.
    pub prune_after: Duration,
}

impl Default for IndexerConfig {
    fn default() -> Self {
        Self {
            page: 512,
            page_pause: Duration::from_millis(50),
            idle_pause: Duration::from_secs(30),
            prune_after: Duration::from_secs(7 * 24 * 3_600),
        }
    }
}

/// Blobs that were indexed.
pub const BLOBS_INDEXED: Counter = Counter("blobs_indexed");
/// Obsolete entries that were removed.
pub const INDEX_ENTRIES_REMOVED: Counter = Counter("index_entries_removed");

/// A page ends once it has this many entries, which keeps its commit small.
const ENTRIES_MAX: usize = 10_000;
/// The delay after a page of the search for obsolete entries, which costs a query for each entry.
const PRUNE_PAUSE: Duration = Duration::from_secs(2);
/// How many of those queries run at once.
const QUERIES_AT_ONCE: usize = 4;

/// The job that maintains the index. It is needed only if the zones have volumes.
pub fn job(replicator: &Arc<Replicator>, config: IndexerConfig) -> Registration {
    let catalog = Arc::clone(&replicator.catalog);
    let page_pause = config.page_pause;
    let registration = Registration::new("volume-index", config.idle_pause, move |context| Indexer {
        context,
        catalog: Arc::clone(&catalog),
        config: config.clone(),
    });
    registration.lease("volume-index").busy_delay(page_pause).progress(BLOBS_INDEXED).pausable()
}

struct Indexer {
    context: Arc<Context>,
    catalog: Arc<BlobCatalog>,
    config: IndexerConfig,
}

/// The changes of one commit, and the work that they count as.
struct Step {
    changes: EntryChanges,
    counter: Counter,
    amount: u64,
}

impl Job for Indexer {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async { Ok(self.context.has_lease().await? && self.step().await?) })
    }
}

/// The first blobs of closed sessions that are not indexed.
fn next_gap(progress: &IndexProgress, view: &SessionView) -> Option<Span> {
    let indexed = progress.coverage();
    let mut after = None;
    let open_sessions = view.open_ids().filter(|open| *open <= view.newest);
    let next_session = SessionId(view.newest.0 + 1);
    // A gap ends at the latest before an open session, or before the session that will be opened next.
    for session in open_sessions.chain([next_session]) {
        after = indexed.skip(after);
        if let Some(before_session) = predecessor(BlobId { session, counter: 0 })
            && after < Some(before_session)
        {
            let before_next_span = indexed.next_span(after).and_then(|span| span.after);
            let last = before_next_span.unwrap_or(before_session).min(before_session);
            return Some(Span { after, last });
        }
        after = after.max(Some(BlobId { session, counter: u64::MAX }));
    }
    None
}

/// Whether an entry belongs to a retired incarnation, or to a group that has no blob left. All blobs up to `indexed` are indexed.
async fn is_obsolete(catalog: &BlobCatalog, key: &[u8], incarnations: Incarnations, indexed: Option<BlobId>) -> PortResult<bool> {
    let Some((zone, incarnation, group)) = decode_key(key) else { return Ok(false) };
    let is_retired = incarnations.get(zone.get()).is_some_and(|current| incarnation < *current);
    if is_retired {
        return Ok(true);
    }
    // A later group may belong to an open session.
    if Some(group) > indexed {
        return Ok(false);
    }
    let from_group = catalog.blobs(predecessor(group), 1).await?;
    let has_blob = from_group.blobs.first().is_some_and(|blob| group_of(blob.id) == group);
    Ok(!has_blob)
}

impl Indexer {
    /// Commits one page. Returns whether there was one.
    async fn step(&self) -> PortResult<bool> {
        let catalog = &self.catalog;
        // Take the view first. Its generation then covers all later reads (P5), and the sessions that it shows as closed can add
        // no blob after those reads (S2).
        let view = catalog.close_dead_sessions().await?;
        let found = NOTE.entries(catalog.notes(), &[], &[], 0).await?;
        if view.awaits_review() {
            return Ok(false);
        }
        let mut progress = found.value.unwrap_or_default();
        let step = match self.index_page(&mut progress, &view).await? {
            Some(step) => Some(step),
            None => self.prune_page(&mut progress).await?,
        };
        let Some(Step { changes, counter, amount }) = step else { return Ok(false) };
        if NOTE.save_entries(catalog.notes(), found.revision, &progress, Some(view.generation), changes).await? {
            self.context.add(counter, amount);
            self.context.record_progress();
        }
        Ok(true)
    }

    async fn index_page(&self, progress: &mut IndexProgress, view: &SessionView) -> PortResult<Option<Step>> {
        let Some(Span { after, last }) = next_gap(progress, view) else { return Ok(None) };
        let page = self.catalog.blobs(after, self.config.page).await?;
        let mut keys = BTreeSet::new();
        let mut count = 0;
        let mut reached = None;
        for blob in page.blobs.iter().take_while(|blob| blob.id <= last) {
            if keys.len() >= ENTRIES_MAX {
                break;
            }
            keys.extend(blob.content.replicas().filter_map(|(_, zone, replica)| self.catalog.index_key(blob.id, zone, replica)));
            reached = Some(blob.id);
            count += 1;
        }
        let is_gap_finished = match page.blobs.get(count) {
            Some(first_unindexed) => first_unindexed.id > last,
            None => page.next.is_none(),
        };
        if is_gap_finished {
            reached = Some(last);
        }
        if let Some(last) = reached {
            progress.cover(Span { after, last });
        }
        let changes = keys.into_iter().map(|key| (key, Some(Bytes::new()))).collect();
        Ok(Some(Step { changes, counter: BLOBS_INDEXED, amount: count as u64 }))
    }

    async fn prune_page(&self, progress: &mut IndexProgress) -> PortResult<Option<Step>> {
        let catalog = &self.catalog;
        let now = self.catalog.time().await?;
        let Some(pruned) = progress.pruned.map(CatalogTime) else {
            progress.pruned = Some(now.0);
            return Ok(Some(Step { changes: Vec::new(), counter: INDEX_ENTRIES_REMOVED, amount: 0 }));
        };
        if now.since(pruned) < self.config.prune_after {
            return Ok(None);
        }
        self.context.sleep(PRUNE_PAUSE).await;
        let limit = u32::try_from(self.config.page).unwrap_or(u32::MAX);
        let Entries { page, next, .. } = NOTE.entries(catalog.notes(), &[], &progress.prune_from, limit).await?;
        let incarnations = catalog.incarnations().await?;
        progress.pruned = Some(if next.is_some() { pruned.0 } else { now.0 });
        progress.prune_from = next.unwrap_or_default().into();
        let indexed = progress.indexed;
        let removal_if_obsolete = move |(key, _): (Bytes, Bytes)| async move {
            let is_obsolete = is_obsolete(catalog, &key, incarnations, indexed).await?;
            PortResult::Ok(if is_obsolete { Some((key, None)) } else { None })
        };
        let checks = stream::iter(page.entries).map(removal_if_obsolete).buffered(QUERIES_AT_ONCE);
        let removals: Vec<_> = checks.try_collect().await?;
        let changes: Vec<_> = removals.into_iter().flatten().collect();
        let amount = changes.len() as u64;
        Ok(Some(Step { changes, counter: INDEX_ENTRIES_REMOVED, amount }))
    }
}
