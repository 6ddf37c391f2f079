//! Read access to the state, and the overlay of writes that are not applied yet.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use cairn_types::codec::Record;

pub use super::row::{Table, Write};
use crate::{CatalogError, CatalogResult};

/// A snapshot of all tables.
pub trait StateReader {
    /// The value of a key.
    fn get(&self, table: Table, key: &[u8]) -> CatalogResult<Option<Bytes>>;

    /// The rows between two bounds, in key order.
    fn range(&self, table: Table, from: Bound<&[u8]>, to: Bound<&[u8]>) -> RowIterator<'_>;

    /// Like `range`, for callers that repeatedly seek past many deleted rows ([`crate::embedded::keyvalue::Snapshot::skip_to`]).
    fn skip_to(&self, table: Table, from: &[u8], to: Bound<&[u8]>) -> RowIterator<'_> {
        self.range(table, Bound::Included(from), to)
    }
}

/// An iterator over keys and values.
pub type RowIterator<'a> = Box<dyn Iterator<Item = CatalogResult<(Bytes, Bytes)>> + 'a>;

/// Reads and decodes a record.
pub fn record<R: Record>(reader: &(impl StateReader + ?Sized), table: Table, key: &[u8]) -> CatalogResult<Option<R>> {
    reader.get(table, key)?.map(|row| R::decode(&row)).transpose().map_err(CatalogError::from)
}

/// The rows whose keys start with `prefix`, in order.
pub fn rows_with_prefix<'a>(reader: &'a (impl StateReader + ?Sized), table: Table, prefix: &[u8]) -> RowIterator<'a> {
    let end = super::tables::prefix_end(prefix);
    let to = end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
    reader.range(table, Bound::Included(prefix), to)
}

/// Like [`rows_with_prefix`], for a queue, whose consumer deletes the first rows and then scans again.
pub fn queue_with_prefix<'a>(reader: &'a (impl StateReader + ?Sized), table: Table, prefix: &[u8]) -> RowIterator<'a> {
    skip_within(reader, table, prefix, prefix)
}

/// The rows from `from` on whose keys start with `prefix` ([`StateReader::skip_to`]).
pub fn skip_within<'a>(reader: &'a (impl StateReader + ?Sized), table: Table, prefix: &[u8], from: &[u8]) -> RowIterator<'a> {
    let end = super::tables::prefix_end(prefix);
    reader.skip_to(table, from, end.as_deref().map_or(Bound::Unbounded, Bound::Excluded))
}

/// Writes that the underlying reader does not show yet: those of one command, or of batches in flight in the log.
#[derive(Debug, Default)]
pub struct Overlay {
    tables: BTreeMap<Table, BTreeMap<Bytes, OverlayRow>>,
}

/// The state of a row in an [`Overlay`].
pub(super) struct OverlayEntry {
    /// `None` if the row was deleted.
    pub value: Option<Bytes>,
}

#[derive(Debug, Clone)]
struct OverlayRow {
    /// `None` if the row was deleted.
    value: Option<Bytes>,
    /// The batch that wrote the row.
    batch: u64,
}

impl Overlay {
    /// Adds a batch's writes on top of the earlier ones. Batch numbers must increase.
    pub fn absorb(&mut self, batch: u64, writes: &[Write]) {
        for write in writes {
            let (table, key, value) = match write {
                Write::Put { table, key, value } => (*table, key, Some(value.clone())),
                Write::Delete { table, key } => (*table, key, None),
            };
            self.set(table, key.clone(), value, batch);
        }
    }

    /// Drops the writes of all batches through `batch`, which the reader now shows. Later writes to the same rows stay.
    pub fn applied(&mut self, batch: u64) {
        self.tables.retain(|_, rows| {
            rows.retain(|_, row| row.batch > batch);
            !rows.is_empty()
        });
    }

    /// Whether the overlay has no writes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.tables.is_empty()
    }

    pub(super) fn set(&mut self, table: Table, key: Bytes, value: Option<Bytes>, batch: u64) {
        self.tables.entry(table).or_default().insert(key, OverlayRow { value, batch });
    }

    /// Returns `None` if the overlay has no write for this row.
    pub(super) fn get(&self, table: Table, key: &[u8]) -> Option<OverlayEntry> {
        self.tables.get(&table)?.get(key).map(|row| OverlayEntry { value: row.value.clone() })
    }

    pub(super) fn range(&self, table: Table, from: Bound<&[u8]>, to: Bound<&[u8]>) -> OverlayIterator<'_> {
        match self.tables.get(&table) {
            Some(rows) if !is_empty_range(from, to) => {
                Box::new(rows.range::<[u8], _>((from, to)).map(|(key, row)| (key.clone(), row.value.clone())))
            }
            _ => Box::new(std::iter::empty()),
        }
    }

    pub(crate) fn into_writes(self) -> Vec<Write> {
        let mut writes = Vec::new();
        for (table, rows) in self.tables {
            for (key, row) in rows {
                writes.push(match row.value {
                    Some(value) => Write::Put { table, key, value },
                    None => Write::Delete { table, key },
                });
            }
        }
        writes
    }
}

/// The rows of an [`Overlay`]; a value of `None` is a deletion.
pub(super) type OverlayIterator<'a> = Box<dyn Iterator<Item = (Bytes, Option<Bytes>)> + 'a>;

/// Whether the bounds are inverted or empty. `BTreeMap::range` panics on some such bounds.
pub(crate) fn is_empty_range(from: Bound<&[u8]>, to: Bound<&[u8]>) -> bool {
    match (from, to) {
        (Bound::Included(from), Bound::Included(to)) => from > to,
        (Bound::Included(from) | Bound::Excluded(from), Bound::Included(to) | Bound::Excluded(to)) => from >= to,
        (Bound::Unbounded, _) | (_, Bound::Unbounded) => false,
    }
}
