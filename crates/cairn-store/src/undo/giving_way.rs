//! Chooses and releases the kept versions that must go before the end of their period (V3).

use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::time::Duration;

use cairn_catalog::{CatalogResult, KeptId, KeptSelection, KeptVersion, ListKept};
use cairn_types::records::KeptSize;
use cairn_types::{BucketId, CatalogTime};

use super::PAGE;
use super::job::Holder;

/// A commit that is still running can have a time that is this far in the past.
const COMMIT_TIME_MAX: Duration = Duration::from_secs(10);
/// A tenant can have many buckets, and most give nothing, so a bucket's first page is short.
const FIRST_PAGE: u32 = 16;

/// Which bytes of the kept versions a limit counts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Measure {
    Chunks,
    Catalog,
    Both,
}

impl Measure {
    pub(super) fn of(self, size: KeptSize) -> u64 {
        match self {
            Self::Chunks => size.chunk_bytes,
            Self::Catalog => size.catalog_bytes,
            Self::Both => size.bytes(),
        }
    }

    pub(super) fn total(self, holders: &[Holder]) -> u64 {
        holders.iter().map(|holder| self.of(holder.kept)).sum()
    }
}

/// Reads one bucket's kept versions, the last removal first.
struct Cursor {
    read: VecDeque<KeptVersion>,
    after: Option<KeptId>,
    has_more: bool,
    /// It ends at the versions that were removed at this time.
    end: Option<CatalogTime>,
}

impl Cursor {
    fn until(end: Option<CatalogTime>) -> Self {
        Self { read: VecDeque::new(), after: None, has_more: true, end }
    }

    /// When the next version was removed.
    async fn peek(&mut self, holder: &Holder) -> CatalogResult<Option<CatalogTime>> {
        if self.read.is_empty() && self.has_more {
            let limit = if self.after.is_none() { FIRST_PAGE } else { PAGE };
            let selection = KeptSelection::RemovedBy(holder.now.catalog);
            let request = ListKept { bucket: holder.id, selection, after: self.after.clone(), limit };
            let page = holder.store.core.with_retries(|catalog| catalog.list_kept(request.clone())).await?;
            self.after = page.next_after().map(|last| last.id.clone());
            self.has_more = page.is_truncated;
            self.read = page.entries.into();
        }
        Ok(self.read.front().map(|version| version.id.removed).filter(|removed| Some(*removed) > self.end))
    }
}

/// What earlier passes have learnt about a bucket, so that a large deletion is read only once.
#[derive(Default)]
pub(super) struct Learnt {
    /// For each [`Measure`], a time up to which no recent version that counts in it was removed.
    without_recent: [Option<CatalogTime>; 3],
    /// The catalog bytes of the versions that are not recent, among those that were removed up to a time.
    old_bytes: Option<(CatalogTime, u64)>,
}

impl Learnt {
    /// Makes the next count start afresh, because it does not notice releases.
    pub(super) fn forget_count(&mut self) {
        self.old_bytes = None;
    }

    /// The catalog bytes of the bucket's recent versions.
    pub(super) async fn recent_catalog_bytes(&mut self, holder: &Holder) -> CatalogResult<u64> {
        let settled_time = holder.now.catalog.before(COMMIT_TIME_MAX);
        let mut cursor = Cursor::until(self.old_bytes.map(|(until, _)| until));
        let (mut settled, mut unsettled) = (self.old_bytes.map_or(0, |(_, bytes)| bytes), 0);
        while let Some(removed) = cursor.peek(holder).await? {
            let old = cursor.read.pop_front().filter(|version| !holder.is_recent(version));
            let sum = if removed <= settled_time { &mut settled } else { &mut unsettled };
            *sum += old.map_or(0, |version| version.size().catalog_bytes);
        }
        self.old_bytes = Some((settled_time, settled));
        Ok(holder.kept.catalog_bytes.saturating_sub(settled + unsettled))
    }
}

/// Releases the versions that one tenant's buckets removed last, until `excess` bytes are gone or none is left.
pub(super) async fn give_way(
    holders: &mut [Holder],
    learnt: &mut BTreeMap<BucketId, Learnt>,
    measure: Measure,
    mut excess: u64,
    only_recent: bool,
) -> CatalogResult<()> {
    let mut cursors = Vec::new();
    let mut latest = BinaryHeap::new();
    for (index, holder) in holders.iter().enumerate() {
        let mut cursor = Cursor::until(
            learnt.get(&holder.id).and_then(|learnt| learnt.without_recent[measure as usize]).filter(|_| only_recent),
        );
        latest.extend(cursor.peek(holder).await?.map(|removed| (removed, index)));
        cursors.push((cursor, Vec::new()));
    }
    while let Some((_, index)) = latest.pop().filter(|_| excess > 0) {
        let (holder, (cursor, chosen)) = (&mut holders[index], &mut cursors[index]);
        let counts = |version: &KeptVersion| measure.of(version.size()) > 0 && (!only_recent || holder.is_recent(version));
        if let Some(version) = cursor.read.pop_front().filter(counts) {
            excess = excess.saturating_sub(measure.of(version.size()));
            chosen.push(version);
        }
        if chosen.len() == PAGE as usize {
            holder.give_up(&std::mem::take(chosen)).await?;
        }
        latest.extend(cursor.peek(holder).await?.map(|removed| (removed, index)));
    }
    for (holder, (_, chosen)) in holders.iter_mut().zip(cursors) {
        holder.give_up(&chosen).await?;
        if excess > 0 {
            learnt.entry(holder.id).or_default().without_recent[measure as usize] =
                Some(holder.now.catalog.before(COMMIT_TIME_MAX));
        }
    }
    Ok(())
}
