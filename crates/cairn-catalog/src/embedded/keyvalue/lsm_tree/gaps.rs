//! A cache of key ranges that contain no rows: after the common prefixes that listings skip, and before the heads of queues.
//!
//! A listing with a delimiter seeks to the first row after each common prefix. On disk that is a seek in every sorted run, and
//! repeated listings repeat it. The result stays valid until that row or the gap before it is written. Flushes, compactions and
//! writes under existing prefixes do not change the result, so it is cached.
//!
//! A range that is consumed from the front (a queue such as the deletion queue, the versions of a key, a bucket being emptied)
//! accumulates tombstones before its first row. A deletion adds no row to a gap, so the gap outlives the row at its end and the
//! next seek starts there. Each tombstone is stepped over only once.
//!
//! A row wrongly skipped here would be missing from a listing (rule R2 in `docs/protocol.md`). Two rules prevent that:
//!
//! * Each batch is reported to [`Gaps::written`] before it becomes visible, which invalidates the gaps that it affects.
//! * A search is cached only if no batch was reported between the reader's snapshot and the start of the search
//!   ([`Gaps::begin`]), and only up to the first row inserted during the search ([`Gaps::end`]). Readers with an older snapshot
//!   do not use the cached gap ([`Gaps::end_of`]).

use std::{collections::BTreeMap, ops::Bound};

use bytes::Bytes;

use crate::embedded::keyvalue::{Table, Write};

/// Shorter values are copied out of the block cache, so that a small value does not pin a whole block. Gaps cache only those.
pub(super) const COPY_BELOW: usize = 1024;

/// The size limit of one key-value store's cache in bytes: tens of thousands of prefixes.
const BYTES_MAX: usize = 4 << 20;

/// The approximate overhead of an entry, besides its keys and value.
const ENTRY_BYTES: usize = 160;

/// A range without rows, from `from` up to the key under which the gap is stored.
struct Gap {
    from: Bytes,
    /// The value of the row at its end, if known.
    value: Option<Bytes>,
    /// The gap is valid for readers whose visible sequence number is at least this.
    visible: u64,
}

impl Gap {
    fn bytes(&self, end: &[u8]) -> usize {
        ENTRY_BYTES + end.len() + self.from.len() + self.value.as_ref().map_or(0, Bytes::len)
    }
}

/// A reader's search for the first row at or after a key.
struct Search {
    table: Table,
    from: Bytes,
    visible: u64,
    /// The lowest key at or after `from` inserted since the search began. The reader does not see it.
    first_put: Option<Bytes>,
}

/// The known gaps. They do not overlap, even at their ends.
#[derive(Default)]
pub(super) struct Gaps {
    /// Keyed by the end of each gap.
    tables: BTreeMap<Table, BTreeMap<Bytes, Gap>>,
    bytes: usize,
    /// The sequence number of the last reported batch.
    written: u64,
    /// Searches in progress by number, at most one per thread.
    searches: BTreeMap<u64, Search>,
    last_search: u64,
}

impl Gaps {
    /// The end of the gap that contains `from` and the value there, if the gap is valid for a reader at `visible`.
    pub(super) fn end_of(&self, table: Table, from: &[u8], visible: u64) -> Option<(Bytes, Option<Bytes>)> {
        let (end, gap) = self.first_touching(table, from, from)?;
        (gap.visible <= visible).then(|| (end.clone(), gap.value.clone()))
    }

    /// Registers a search by a reader at `visible`. Returns the number to pass to [`Gaps::end`] if the result can be cached.
    pub(super) fn begin(&mut self, table: Table, from: &[u8], visible: u64) -> Option<u64> {
        // A batch that the reader does not see was already reported, and may have written into the gap.
        if self.written >= visible {
            return None;
        }
        self.last_search += 1;
        self.searches.insert(self.last_search, Search { table, from: Bytes::copy_from_slice(from), visible, first_put: None });
        Some(self.last_search)
    }

    /// Finishes a search. `found` is the end of the gap and the value there, or `None` if the search failed.
    pub(super) fn end(&mut self, search: u64, found: Option<(Bytes, Option<&Bytes>)>) {
        let Some(Search { table, from, visible, first_put }) = self.searches.remove(&search) else { return };
        let Some((mut end, value)) = found else { return };
        if let Some(put) = first_put
            && put < end
        {
            end = put;
        }
        if from > end {
            return;
        }
        // A batch that was reported during the search may have changed the value.
        let value = value.filter(|value| self.written < visible && value.len() < COPY_BELOW).cloned();
        let mut gap = Gap { from, value, visible: visible.max(self.written + 1) };
        // All cached gaps are valid as of the last reported batch, as this one is, so they can be merged.
        while let Some((other_end, other)) = self.take_touching(table, &gap.from, &end) {
            gap.from = gap.from.min(other.from);
            if other_end > end || (other_end == end && gap.value.is_none()) {
                end = other_end;
                gap.value = other.value;
            }
        }
        self.insert(table, end, gap);
    }

    /// Invalidates the gaps that this batch affects.
    pub(super) fn written(&mut self, writes: &[Write], sequence: u64) {
        self.written = sequence;
        for write in writes {
            let (table, key) = write.target();
            let is_put = matches!(write, Write::Put { .. });
            if is_put {
                self.limit_searches(table, key);
            }
            // A put ends the gap at its key. A deletion matters only at the gap's end, whose value is cached.
            let changes = |end: &[u8]| is_put || key == end;
            if self.first_touching(table, key, key).is_some_and(|(end, _)| changes(end))
                && let Some((_, gap)) = self.take_touching(table, key, key)
            {
                // Copy the key, which would otherwise pin the whole batch in memory.
                self.insert(table, Bytes::copy_from_slice(key), Gap { value: None, ..gap });
            }
        }
    }

    /// Tells the searches in progress of a new row, beyond which their gaps must not extend.
    fn limit_searches(&mut self, table: Table, key: &[u8]) {
        for search in self.searches.values_mut().filter(|search| search.table == table && search.from <= key) {
            if search.first_put.as_ref().is_none_or(|first| key < first) {
                search.first_put = Some(Bytes::copy_from_slice(key));
            }
        }
    }

    /// The first gap that overlaps the keys from `first` to `last`.
    fn first_touching(&self, table: Table, first: &[u8], last: &[u8]) -> Option<(&Bytes, &Gap)> {
        let next = self.tables.get(&table)?.range::<[u8], _>((Bound::Included(first), Bound::Unbounded)).next();
        next.filter(|(_, gap)| gap.from <= last)
    }

    fn take_touching(&mut self, table: Table, first: &[u8], last: &[u8]) -> Option<(Bytes, Gap)> {
        let end = self.first_touching(table, first, last)?.0.clone();
        let gap = self.tables.get_mut(&table)?.remove(&end)?;
        self.bytes -= gap.bytes(&end);
        Some((end, gap))
    }

    /// Adds a gap that overlaps no other.
    fn insert(&mut self, table: Table, end: Bytes, gap: Gap) {
        let bytes = gap.bytes(&end);
        // Evict the table with the most gaps; later seeks restore the gaps that are in use. The tables of queues have few gaps,
        // which are the most expensive to find, so those stay.
        while self.bytes + bytes > BYTES_MAX
            && let Some(fullest) = self.tables.values_mut().filter(|gaps| !gaps.is_empty()).max_by_key(|gaps| gaps.len())
        {
            self.bytes -= std::mem::take(fullest).iter().map(|(end, gap)| gap.bytes(end)).sum::<usize>();
        }
        self.bytes += bytes;
        self.tables.entry(table).or_default().insert(end, gap);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: Table = Table::new(1);

    #[test]
    fn a_gap_is_cached_up_to_the_first_concurrent_write() {
        let put = |table, key: &'static str| Write::Put { table, key: key.into(), value: Bytes::new() };
        for (writes, end) in [
            (vec![put(TABLE, "a"), put(TABLE, "z"), put(Table::new(2), "d")], "m"),
            (vec![put(TABLE, "k"), put(TABLE, "d"), put(TABLE, "e")], "d"),
            (vec![put(TABLE, "b")], "b"),
            (vec![Write::Delete { table: TABLE, key: "m".into() }], "m"),
        ] {
            let mut gaps = Gaps::default();
            let search = gaps.begin(TABLE, b"b", 5).unwrap();
            gaps.written(&writes, 5);
            assert_eq!(gaps.begin(TABLE, b"b", 5), None);
            gaps.end(search, Some(("m".into(), Some(&"old".into()))));
            assert_eq!((gaps.end_of(TABLE, b"b", 5), gaps.end_of(TABLE, b"b", 6)), (None, Some((end.into(), None))));
        }
    }

    #[test]
    fn one_table_does_not_evict_the_gaps_of_another() {
        let mut gaps = Gaps::default();
        for number in 0..30_000_u32 {
            let table = if number == 0 { TABLE } else { Table::new(2) };
            let key = number.to_be_bytes();
            let search = gaps.begin(table, &key, 1).unwrap();
            gaps.end(search, Some((key.to_vec().into(), None)));
            assert!(gaps.bytes <= BYTES_MAX && gaps.searches.is_empty());
        }
        assert!(gaps.end_of(TABLE, &[0; 4], 1).is_some());
    }
}
