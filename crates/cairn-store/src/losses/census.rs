//! The job `losses`, which finds out what the rows of the catalog need of the data that cannot be read (B15).
//!
//! It finds the inline bodies and other rows that are lost, and the lost chunks that no version or upload needs. It runs only
//! while there is a loss, or after a read has met a corrupt row.
//!
//! A scan is not a snapshot, and a row can move behind its cursor. A row that two scans both find existed for all the time
//! between them. If such rows have as many extents of a blob as its reference count at that time, there were no others. A new
//! extent is always a part of one that a version has, so a chunk that none of them needs is never needed again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::state::tables::{self, ABANDONED, CURRENT, INLINE, Migration, NONCURRENT, PARTS, read_due_key, read_part_key};
use cairn_catalog::state::{Table, extents_of};
use cairn_catalog::{CatalogError, CatalogFuture, CatalogResult, InlineBody, ListRows, with_timeout};
use cairn_jobs::{Context, Counter, Job, JobError, Registration, Round};
use cairn_mutation::{Rule, holds};
use cairn_types::codec::Record as _;
use cairn_types::records::{BlobRecord, Extent, InlineId, ManifestId, PartRecord, VersionRow};
use cairn_types::{BlobId, ChunkId, StoreFormat};
use tokio::time::Instant;

use super::{BATCH, Condition, KnownLoss, Losses, LostBody, LostRows, PAGE};
use crate::core::Core;

/// Rows that were read.
const ROWS_EXAMINED: Counter = Counter("rows_examined");
const INTERVAL: Duration = Duration::from_secs(1);
/// The delay between pages, which leaves catalog capacity for clients.
const PAGE_PAUSE: Duration = Duration::from_millis(10);
/// The pause after a census is this multiple of its duration.
const PAUSE_FACTOR: u32 = 9;
/// How often the known losses are read while none needs a census, and the shortest pause.
const PAUSE_MIN: Duration = Duration::from_secs(2);

/// The job cannot be paused, because the verdict depends on it.
pub(crate) fn job(core: &Arc<Core>) -> Registration {
    let core = Arc::clone(core);
    let create = move |context| Census { context, core: Arc::clone(&core), next: Instant::now(), next_check: Instant::now() };
    Registration::new("losses", INTERVAL, create).lease("losses").progress(ROWS_EXAMINED).cancellable()
}

struct Census {
    context: Arc<Context>,
    core: Arc<Core>,
    /// The end of the pause after the last census.
    next: Instant,
    /// The end of the pause after the last one that checked all rows.
    next_check: Instant,
}

/// Identifies an extent, wherever its row moves.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ExtentId {
    /// The upload or manifest of a part, and `None` for a version.
    owner: Option<ManifestId>,
    sequence: u64,
    index: usize,
}

/// A range of a blob, and whether a read can still ask for it.
#[derive(Clone, Copy)]
struct Reference {
    offset: u64,
    length: u64,
    is_live: bool,
}

/// What a scan looks for.
struct Wanted {
    /// The blobs that have lost chunks.
    blobs: BTreeSet<BlobId>,
    /// The inline bodies that may be lost.
    bodies: BTreeSet<u64>,
}

/// What a scan has found of that.
#[derive(Default)]
struct Found {
    references: BTreeMap<BlobId, BTreeMap<ExtentId, Reference>>,
    /// The inline bodies that are needed, with their lengths.
    bodies: BTreeMap<u64, u32>,
}

impl Found {
    /// The lost chunks of a blob that no extent of this scan needs.
    fn unneeded(&self, id: BlobId, blob: &BlobRecord, losses: &Losses) -> Vec<ChunkId> {
        let references = self.references.get(&id).into_iter().flat_map(BTreeMap::values).filter(|reference| reference.is_live);
        let chunks = references.flat_map(|reference| blob.content.chunks_within(reference.offset, reference.length));
        let needed: BTreeSet<u32> = chunks.map(|(chunk, _)| chunk).collect();
        let lost = losses.range(ChunkId { blob: id, ordinal: 0 }..=ChunkId { blob: id, ordinal: u32::MAX });
        lost.map(|(chunk, _)| *chunk).filter(|chunk| !needed.contains(&chunk.ordinal)).collect()
    }

    /// The number of a blob's extents that a later scan has found too.
    fn lasting(&self, later: &Self, id: BlobId) -> u64 {
        let (Some(before), Some(after)) = (self.references.get(&id), later.references.get(&id)) else { return 0 };
        before.keys().filter(|extent| after.contains_key(extent)).count() as u64
    }
}

/// The result of a census.
struct Outcome {
    unneeded: Vec<ChunkId>,
    /// The inline bodies that cannot be read.
    lost: BTreeMap<u64, LostBody>,
    /// The known ones that are readable again, or that nothing needs any more.
    ended: Vec<u64>,
}

impl Job for Census {
    fn round(&mut self) -> Round<'_> {
        Box::pin(async { self.step().await.map(|()| false) })
    }
}

impl Census {
    async fn query<T>(&self, query: CatalogFuture<'_, T>) -> CatalogResult<T> {
        with_timeout(self.core.config.catalog_deadline, query).await
    }

    /// Takes a census if one is due.
    async fn step(&mut self) -> Result<(), JobError> {
        let replicator = Arc::clone(&self.core.replicator);
        let (rows, began) = (replicator.save_suspicions().await?, Instant::now());
        let is_suspect = rows.suspicions > 0 || rows.has_others || replicator.has_only_corrupt_catalogs();
        let checks_all = is_suspect && began >= self.next_check;
        if (!checks_all && began < self.next) || !self.context.has_lease().await? {
            return Ok(());
        }
        let mut losses = replicator.losses().await?;
        losses.retain(|_, loss| *loss != KnownLoss::Unneeded && holds(Rule::B15Unneeded));
        if checks_all || !losses.is_empty() || !rows.bodies.is_empty() {
            self.take_and_save(&rows, losses, checks_all).await?;
        }
        self.next = Instant::now() + (began.elapsed() * PAUSE_FACTOR).max(PAUSE_MIN);
        if checks_all {
            self.next_check = self.next;
        }
        Ok(())
    }

    async fn take_and_save(&self, before: &LostRows, mut losses: Losses, checks_all: bool) -> Result<(), JobError> {
        let (catalog, replicator) = (&self.core.catalog, &self.core.replicator);
        // Release 0.4.0 would take an unneeded chunk for a loss that is not accepted (U1).
        if self.query(catalog.format_status()).await?.format < StoreFormat::V5 {
            losses.retain(|_, loss| *loss != KnownLoss::Accepted);
        }
        let generation = self.query(catalog.zones()).await?.generation;
        let outcome = self.corruption_as_none(self.take(before, &losses, checks_all).await)?;
        let are_others_readable = !checks_all || self.corruption_as_none(self.read_other_tables().await)?.is_some();
        // The rows of a restored catalog may need anything again (P5).
        if self.query(catalog.zones()).await?.generation != generation {
            return Ok(());
        }
        let save = |rows: &mut LostRows| {
            if checks_all {
                (rows.suspicions, rows.has_others) = (rows.suspicions.saturating_sub(before.suspicions), false);
            }
            rows.has_others |= outcome.is_none() || !are_others_readable;
            let Some(Outcome { lost, ended, .. }) = outcome.as_ref().filter(|_| holds(Rule::B15Inline)) else { return };
            for id in ended {
                rows.bodies.remove(id);
            }
            for (id, body) in lost {
                match rows.bodies.get(id).map(|known| known.condition) {
                    Some(Condition::Accepted) => {}
                    None if rows.bodies.len() >= LostRows::BODIES_MAX => rows.has_others = true,
                    _ => rows.bodies.extend([(*id, *body)]),
                }
            }
        };
        let after = replicator.change_lost_rows(save).await?;
        if before.bodies.keys().any(|id| !after.bodies.contains_key(id)) || (before.has_others && !after.has_others) {
            replicator.lost_row_deleted();
        }
        let unneeded = outcome.map(|outcome| outcome.unneeded).unwrap_or_default();
        Ok(replicator.change_losses(unneeded.into_iter().map(|id| (id, Some(KnownLoss::Unneeded))).collect()).await?)
    }

    fn corruption_as_none<T>(&self, result: CatalogResult<T>) -> CatalogResult<Option<T>> {
        match result {
            Err(error @ CatalogError::Corrupt(_)) => {
                self.context.record_error(error);
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    async fn take(&self, known: &LostRows, losses: &Losses, checks_all: bool) -> CatalogResult<Outcome> {
        let blobs = losses.keys().map(|chunk| chunk.blob).collect();
        let mut wanted = Wanted { blobs, bodies: known.bodies.keys().copied().collect() };
        let first = self.scan(&wanted, checks_all).await?;
        let (mut lost, mut ended) = (BTreeMap::new(), Vec::new());
        for (id, bytes) in &first.bodies {
            match self.probe(InlineId(*id)).await? {
                Some(condition) => lost.extend([(*id, LostBody { bytes: *bytes, condition })]),
                None => ended.push(*id),
            }
        }
        let mut candidates = Vec::new();
        for some in wanted.blobs.iter().copied().collect::<Vec<_>>().chunks(BATCH) {
            for (id, blob) in self.query(self.core.catalog.blobs(some.to_vec())).await?.into_iter().flatten() {
                let chunks = first.unneeded(id, &blob, losses);
                candidates.extend((blob.references > 0 && !chunks.is_empty()).then_some((id, blob.references, chunks)));
            }
        }
        // A body is also absent if its version was deleted meanwhile, and unseen if its version has moved.
        let is_unchanged = lost.keys().eq(known.bodies.keys());
        if is_unchanged && candidates.is_empty() {
            return Ok(Outcome { unneeded: Vec::new(), lost, ended });
        }
        wanted.bodies.extend(lost.keys());
        let second = self.scan(&wanted, false).await?;
        lost.retain(|id, _| second.bodies.contains_key(id));
        ended.extend(known.bodies.keys().filter(|id| !first.bodies.contains_key(id) && !second.bodies.contains_key(id)));
        candidates.retain(|(id, references, _)| first.lasting(&second, *id) == *references);
        Ok(Outcome { unneeded: candidates.into_iter().flat_map(|(.., chunks)| chunks).collect(), lost, ended })
    }

    /// The condition of an inline body that cannot be read.
    async fn probe(&self, id: InlineId) -> CatalogResult<Option<Condition>> {
        match self.query(self.core.catalog.inline_body(id)).await {
            Ok(InlineBody::Intact(_)) => Ok(None),
            Ok(InlineBody::Unreachable) => Ok(Some(Condition::Unavailable)),
            Ok(InlineBody::Absent) | Err(CatalogError::Corrupt(_)) => Ok(Some(Condition::Lost)),
            Err(error) => Err(error),
        }
    }

    /// Reads the extents of all versions and parts. With `probes`, it also finds every inline body that cannot be read.
    async fn scan(&self, wanted: &Wanted, probes: bool) -> CatalogResult<Found> {
        // The parts of an aborted upload or a deleted object keep their references until they are reaped.
        let (mut abandoned, mut found) = (BTreeSet::new(), Found::default());
        let mut pages = Pages::of(ABANDONED);
        while let Some(rows) = pages.next(self).await? {
            for (key, _) in rows {
                abandoned.insert(read_due_key(&key)?.1);
            }
        }
        for table in [CURRENT, NONCURRENT, PARTS] {
            let mut pages = Pages::of(table);
            while let Some(rows) = pages.next(self).await? {
                for (key, value) in rows {
                    for (name, extent) in extents_in(table, &key, &value)? {
                        let is_live = name.owner.is_none_or(|owner| !abandoned.contains(&owner));
                        match extent {
                            Extent::Blob { id, offset, length } if wanted.blobs.contains(&id) => {
                                found.references.entry(id).or_default().insert(name, Reference { offset, length, is_live });
                            }
                            Extent::Inline { id, length } if is_live => {
                                let is_wanted = wanted.bodies.contains(&id.0) || (probes && self.probe(id).await?.is_some());
                                found.bodies.extend(is_wanted.then_some((id.0, length as u32)));
                            }
                            _ => {}
                        }
                    }
                }
            }
        }
        Ok(found)
    }

    /// Reads the tables that [`Census::scan`] leaves out.
    async fn read_other_tables(&self) -> CatalogResult<()> {
        for spec in tables::ALL {
            if spec.migration == Migration::Copied && ![ABANDONED, CURRENT, NONCURRENT, PARTS, INLINE].contains(&spec.table) {
                let mut pages = Pages::of(spec.table);
                while pages.next(self).await?.is_some() {}
            }
        }
        Ok(())
    }
}

/// The extents of a version's or a part's row.
fn extents_in(table: Table, key: &Bytes, value: &Bytes) -> CatalogResult<Vec<(ExtentId, Extent)>> {
    let (owner, sequence, extents) = if table == PARTS {
        let part = PartRecord::decode(value)?;
        (Some(read_part_key(key)?.0), part.sequence, part.extents)
    } else if let VersionRow::Version(version) = VersionRow::decode(value)? {
        (None, version.summary.sequence, extents_of(version.details.body, version.summary.length))
    } else {
        return Ok(Vec::new());
    };
    Ok(extents.into_iter().enumerate().map(|(index, extent)| (ExtentId { owner, sequence, index }, extent)).collect())
}

/// The request for a table's next page. `None` after the last one.
struct Pages(Option<ListRows>);

impl Pages {
    fn of(table: Table) -> Self {
        Self(Some(ListRows { table, after: None, limit: PAGE }))
    }

    async fn next(&mut self, census: &Census) -> CatalogResult<Option<Vec<(Bytes, Bytes)>>> {
        let Some(request) = self.0.take() else { return Ok(None) };
        if request.after.is_some() {
            tokio::time::sleep(PAGE_PAUSE).await;
        }
        let page = census.query(census.core.catalog.rows(request.clone())).await?;
        census.context.advance(ROWS_EXAMINED, page.rows.len() as u64);
        self.0 =
            page.rows.last().filter(|_| page.is_truncated).map(|(last, _)| ListRows { after: Some(last.clone()), ..request });
        Ok(Some(page.rows))
    }
}
