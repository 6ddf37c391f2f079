//! The rows that one transaction has fetched, as a state on which commands are evaluated.
//!
//! The state machine reads as if all rows were local. A miss is recorded and fails the evaluation. The missing rows are then
//! fetched in one round trip, and the command is evaluated again. The state machine is a pure function, so each evaluation gets
//! further. A result is valid only if its evaluation had no miss.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use cairn_types::BlobId;
use cairn_types::codec::Record;
use cairn_types::records::{AbandonedRecord, Body, Extent, ManifestId, PartRecord, VersionDetails, VersionRecord, VersionRow};

use crate::state::reader::{RowIterator, Table};
use crate::state::{StateReader, tables};
use crate::{CatalogError, CatalogResult};

/// The size of a range's first fetch. Each further fetch is four times as large.
pub(super) const RANGE_ROWS_FIRST: i64 = 32;
/// The number of abandoned uploads and manifests whose parts are fetched together.
const ABANDONED_AT_ONCE: usize = 32;
/// The maximum size of one fetch of a range.
const RANGE_ROWS_MAX: i64 = 2048;

/// A half-open key range.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Span {
    pub table: Table,
    pub from: Vec<u8>,
    pub to: Option<Vec<u8>>,
}

/// The fetched prefix of a range.
#[derive(Debug, Default)]
struct FetchedRange {
    rows: Vec<(Bytes, Bytes)>,
    is_complete: bool,
    last_fetch_limit: i64,
}

/// The next rows to fetch of a range.
#[derive(Debug, Clone)]
pub(super) struct MissingRange {
    pub span: Span,
    /// The key at which to resume.
    pub from: Vec<u8>,
    /// The number of rows to fetch.
    pub limit: i64,
}

/// The parts of an upload or manifest.
fn parts_of(owner: ManifestId) -> Span {
    let prefix = tables::owner_key(owner);
    Span { table: tables::PARTS, from: prefix.to_vec(), to: tables::prefix_end(&prefix) }
}

/// The rows and ranges to fetch.
pub(super) type Missing = (BTreeSet<(Table, Bytes)>, Vec<MissingRange>);

fn blob_row(id: BlobId) -> (Table, Bytes) {
    (tables::BLOBS, tables::blob_key(id))
}

/// The row keys of the blobs that the extents reference.
fn blobs_in(extents: &[Extent]) -> impl Iterator<Item = (Table, Bytes)> {
    extents.iter().filter_map(|extent| match extent {
        Extent::Blob { id, .. } => Some(blob_row(*id)),
        Extent::Inline { .. } => None,
    })
}

#[derive(Default)]
pub(super) struct RowCache {
    /// Whether all rows are from one snapshot. Only then may the rows that were fetched for one range be used for another.
    is_snapshot: bool,
    points: BTreeMap<(Table, Bytes), Option<Bytes>>,
    ranges: BTreeMap<Span, FetchedRange>,
    missing_points: RefCell<BTreeSet<(Table, Bytes)>>,
    missing_ranges: RefCell<Vec<MissingRange>>,
}

impl RowCache {
    /// The cache of a query.
    pub(super) fn of_snapshot() -> Self {
        Self { is_snapshot: true, ..Self::default() }
    }

    /// The fetched range that contains the first rows of a span. That is the span's own range or, in a snapshot, an earlier range
    /// with the same end that reaches the span. A listing that skips a folder therefore continues in the range that it has
    /// already fetched.
    fn covering(&self, span: &Span) -> Option<(&Span, &FetchedRange)> {
        if let Some(exact) = self.ranges.get_key_value(span) {
            return Some(exact);
        }
        let (earlier, fetched) = self.ranges.range(..span).next_back()?;
        if !self.is_snapshot || earlier.table != span.table || earlier.to != span.to {
            return None;
        }
        let reaches_span = fetched.is_complete || fetched.rows.last().is_some_and(|(key, _)| *key >= span.from);
        reaches_span.then_some((earlier, fetched))
    }

    /// Returns and clears the misses of the last evaluation.
    pub(super) fn take_missing(&mut self) -> Missing {
        (self.missing_points.take(), self.missing_ranges.take())
    }

    /// Whether the last evaluation had a miss.
    pub(super) fn is_missing(&self) -> bool {
        !self.missing_points.borrow().is_empty() || !self.missing_ranges.borrow().is_empty()
    }

    /// The rows that the cached rows reference. An evaluation stops at its first miss, so without this a request with a thousand
    /// deletions would fetch a thousand blobs one by one.
    fn referenced_rows(&self) -> CatalogResult<BTreeSet<(Table, Bytes)>> {
        let mut referenced_rows = BTreeSet::new();
        for ((table, key), value) in &self.points {
            let Some(value) = value else { continue };
            match *table {
                tables::CURRENT | tables::NONCURRENT | tables::KEPT => {
                    let VersionRow::Version(VersionRecord { details: VersionDetails { body, .. }, .. }) =
                        VersionRow::decode(value)?
                    else {
                        continue;
                    };
                    match body {
                        Body::Extents(extents) => referenced_rows.extend(blobs_in(&extents)),
                        Body::Manifest { id, .. } => referenced_rows.extend([(tables::MANIFESTS, tables::owner_key(id))]),
                        Body::Empty | Body::Inline(_) => {}
                    }
                }
                tables::NULL_VERSIONS => {
                    let (bucket, key) = tables::read_current_key(key)?;
                    let row = tables::noncurrent_key(bucket, key, tables::read_number(value)?);
                    referenced_rows.insert((tables::NONCURRENT, row));
                }
                _ => {}
            }
        }
        for (_, value) in self.abandoned() {
            if let AbandonedRecord { bucket: Some(bucket) } = AbandonedRecord::decode(value)? {
                referenced_rows.insert((tables::BUCKETS, tables::bucket_key(bucket)));
                referenced_rows.insert((tables::USAGE, tables::bucket_key(bucket)));
            }
        }
        for owner in self.abandoned_owners()? {
            referenced_rows.insert((tables::MANIFESTS, tables::owner_key(owner)));
            let parts = self.ranges.get(&parts_of(owner)).map_or_default(|fetched| fetched.rows.as_slice());
            for (_, value) in parts {
                referenced_rows.extend(blobs_in(&PartRecord::decode(value)?.extents));
            }
        }
        referenced_rows.retain(|row| !self.points.contains_key(row));
        Ok(referenced_rows)
    }

    /// The first cached rows of the queue of abandoned parts.
    fn abandoned(&self) -> impl Iterator<Item = &(Bytes, Bytes)> {
        let rows = self.ranges.iter().filter(|(span, _)| span.table == tables::ABANDONED);
        rows.flat_map(|(_, fetched)| fetched.rows.as_slice()).take(ABANDONED_AT_ONCE)
    }

    fn abandoned_owners(&self) -> CatalogResult<Vec<ManifestId>> {
        self.abandoned().map(|(key, _)| Ok(tables::read_due_key(key)?.1)).collect()
    }

    /// The misses of a query. If one is a blob, all blobs that the cached rows reference are added, so that a page does not cost
    /// a round trip for each.
    pub(super) fn take_missing_of_query(&mut self) -> CatalogResult<Missing> {
        let (mut points, mut ranges) = self.take_missing();
        // Two spans can miss in the same fetched range (see `covering`), and fetching that range twice would duplicate its rows.
        ranges.sort_by(|first, second| first.span.cmp(&second.span));
        ranges.dedup_by(|first, second| first.span == second.span);
        if points.iter().any(|(table, _)| *table == tables::BLOBS) {
            self.add_blobs_of_ranges(&mut points)?;
            points.extend(self.referenced_rows()?);
            points.retain(|row| !self.points.contains_key(row));
        }
        Ok((points, ranges))
    }

    /// Adds the blobs that the rows of the cached ranges reference.
    fn add_blobs_of_ranges(&self, points: &mut BTreeSet<(Table, Bytes)>) -> CatalogResult<()> {
        for (span, fetched) in &self.ranges {
            for (key, value) in &fetched.rows {
                match span.table {
                    tables::INCOMPLETE => points.extend([blob_row(tables::read_incomplete_key(key)?.blob)]),
                    tables::PENDING_DELETION => points.extend([blob_row(tables::read_pending_deletion_key(key)?.blob)]),
                    tables::PARTS => points.extend(blobs_in(&PartRecord::decode(value)?.extents)),
                    _ => {}
                }
            }
        }
        Ok(())
    }

    /// The misses of a command, and the rows that it will probably need next.
    pub(super) fn take_missing_of_command(&mut self) -> CatalogResult<Missing> {
        let (mut points, mut ranges) = self.take_missing();
        points.extend(self.referenced_rows()?);
        for owner in self.abandoned_owners()? {
            let span = parts_of(owner);
            if !self.ranges.contains_key(&span) && !ranges.iter().any(|range| range.span == span) {
                ranges.push(MissingRange { from: span.from.clone(), span, limit: RANGE_ROWS_FIRST });
            }
        }
        Ok((points, ranges))
    }

    /// A cached number of [`tables::META`].
    pub(super) fn number(&self, name: &'static [u8]) -> Option<u64> {
        let value = self.points.get(&(tables::META, Bytes::from_static(name)))?.as_ref()?;
        tables::read_number(value).ok()
    }

    /// Caches a row or its absence.
    pub(super) fn store(&mut self, table: Table, key: Bytes, value: Option<Bytes>) {
        self.points.insert((table, key), value);
    }

    /// Appends fetched rows to a range. Fewer rows than requested means that the range is complete.
    pub(super) fn store_range(&mut self, missing: MissingRange, rows: Vec<(Bytes, Bytes)>) {
        let fetched = self.ranges.entry(missing.span).or_default();
        fetched.is_complete = i64::try_from(rows.len()).unwrap_or(i64::MAX) < missing.limit;
        fetched.last_fetch_limit = missing.limit;
        fetched.rows.extend(rows);
    }

    /// An iterator to append to a range's cached rows. It records the miss only if the evaluation reads that far.
    fn miss_when_reached(&self, missing: MissingRange) -> impl Iterator<Item = CatalogResult<(Bytes, Bytes)>> {
        std::iter::once_with(move || {
            self.missing_ranges.borrow_mut().push(missing);
            Self::miss()
        })
    }

    fn miss<T>() -> CatalogResult<T> {
        Err(CatalogError::Unavailable("a row has not been fetched yet".to_owned()))
    }
}

impl StateReader for RowCache {
    fn get(&self, table: Table, key: &[u8]) -> CatalogResult<Option<Bytes>> {
        let row = (table, Bytes::copy_from_slice(key));
        if let Some(value) = self.points.get(&row) {
            return Ok(value.clone());
        }
        self.missing_points.borrow_mut().insert(row);
        Self::miss()
    }

    fn range(&self, table: Table, from: Bound<&[u8]>, to: Bound<&[u8]>) -> RowIterator<'_> {
        let successor = |key: &[u8]| {
            let mut successor = key.to_vec();
            successor.push(0);
            successor
        };
        let from = match from {
            Bound::Included(key) => key.to_vec(),
            Bound::Excluded(key) => successor(key),
            Bound::Unbounded => Vec::new(),
        };
        let to = match to {
            Bound::Included(key) => Some(successor(key)),
            Bound::Excluded(key) => Some(key.to_vec()),
            Bound::Unbounded => None,
        };
        let span = Span { table, from, to };
        let Some((covering, fetched)) = self.covering(&span) else {
            let missing = MissingRange { from: span.from.clone(), span, limit: RANGE_ROWS_FIRST };
            return Box::new(self.miss_when_reached(missing));
        };
        let skipped = if *covering == span { 0 } else { fetched.rows.partition_point(|(key, _)| *key < span.from) };
        let cached = fetched.rows[skipped..].iter().cloned().map(Ok);
        if fetched.is_complete {
            return Box::new(cached);
        }
        let resume_at = match fetched.rows.last() {
            Some((last_key, _)) => successor(last_key),
            None => covering.from.clone(),
        };
        let limit = (fetched.last_fetch_limit * 4).min(RANGE_ROWS_MAX);
        let missing = MissingRange { span: covering.clone(), from: resume_at, limit };
        Box::new(cached.chain(self.miss_when_reached(missing)))
    }
}
