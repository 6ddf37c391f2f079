//! Where there are no rows, remembered: behind folders that listings step over, and before the heads of queues.
//!
//! A listing by delimiter asks for the first row behind each folder. In files that is a look into every sorted run, and whoever lists the same
//! place again asks the same. The answer stays true until something is written to that very row, or into the gap between it and the key that was
//! asked for: nothing that is written into folders that are there, no flush and no compaction changes it. So it is kept in memory.
//!
//! What is taken from the front again and again (a queue, the versions of a key, a bucket that is being emptied) leaves ever more tombstones before its
//! first row. A deletion puts nothing into a gap, so that outlives the row at its end, and the next look begins there: each tombstone is walked over once.
//!
//! A row that is missed here would be missing from a listing (R2). Two things see to it that none is:
//!
//! * each batch is told to [`Gaps::written`] before any of it can be seen, and what it makes untrue is forgotten;
//! * what a reader finds is remembered only if no batch was told between its beginning and that of its search ([`Gaps::begin`]), and only up to the first
//!   row that was put there during the search ([`Gaps::end`]); it answers nobody who sees less than was told by then ([`Gaps::end_of`]).

use std::{collections::BTreeMap, ops::Bound};

use bytes::Bytes;

use super::COPY_BELOW;
use crate::embedded::keyvalue::{Table, Write};

/// What a store remembers at most, in bytes: some ten thousand folders.
const BYTES_MAX: usize = 4 << 20;

/// What an entry takes besides its keys and its value, roughly.
const ENTRY_BYTES: usize = 160;

/// That there is no row from one key up to another, its end.
struct Gap {
    from: Bytes,
    /// The value of the row at its end; `None` where it is not known what is there.
    value: Option<Bytes>,
    /// Readers see it so who see the rows below this sequence number, or below a higher one.
    visible: u64,
}

impl Gap {
    fn bytes(&self, end: &[u8]) -> usize {
        ENTRY_BYTES + end.len() + self.from.len() + self.value.as_ref().map_or(0, Bytes::len)
    }
}

/// A reader who looks for the first row at or behind a key.
struct Search {
    table: Table,
    from: Bytes,
    visible: u64,
    /// The lowest key at or behind `from` that was put since, which the reader does not see.
    first_put: Option<Bytes>,
}

/// The gaps that are known, no two of which have a key in common, their ends included.
#[derive(Default)]
pub(super) struct Gaps {
    /// By their ends.
    tables: BTreeMap<Table, BTreeMap<Bytes, Gap>>,
    bytes: usize,
    /// The sequence number of the last batch that was told.
    written: u64,
    /// Those under way, at most one for each thread, by their numbers.
    searches: BTreeMap<u64, Search>,
    last_search: u64,
}

impl Gaps {
    /// Up to which key there is no row from this one on, and the value there, as far as it is known to a reader who sees the rows below `visible`.
    pub(super) fn end_of(&self, table: Table, from: &[u8], visible: u64) -> Option<(Bytes, Option<Bytes>)> {
        let (end, gap) = self.first_touching(table, from, from)?;
        (gap.visible <= visible).then(|| (end.clone(), gap.value.clone()))
    }

    /// A reader who sees the rows below `visible` begins to look for the first at or behind a key. Gives what [`Gaps::end`] is to be told, if anything.
    pub(super) fn begin(&mut self, table: Table, from: &[u8], visible: u64) -> Option<u64> {
        // What was written since may lie in the gap, and was told already.
        if self.written >= visible {
            return None;
        }
        self.last_search += 1;
        self.searches.insert(self.last_search, Search { table, from: Bytes::copy_from_slice(from), visible, first_put: None });
        Some(self.last_search)
    }

    /// A search has ended: with the key up to which it found no row, and the value there; with nothing where it failed.
    pub(super) fn end(&mut self, search: u64, found: Option<(Bytes, Option<&Bytes>)>) {
        let Some((Search { table, from, visible, first_put }, (end, value))) = self.searches.remove(&search).zip(found) else {
            return;
        };
        let mut end = first_put.filter(|put| *put < end).unwrap_or(end);
        if from > end {
            return;
        }
        let value = value.filter(|value| self.written < visible && value.len() < COPY_BELOW).cloned();
        let mut gap = Gap { from, value, visible: visible.max(self.written + 1) };
        // All that is remembered is so after the last batch that was told, as this is.
        while let Some((other_end, other)) = self.take_touching(table, &gap.from, &end) {
            gap.from = gap.from.min(other.from);
            if other_end > end || other_end == end && gap.value.is_none() {
                (end, gap.value) = (other_end, other.value);
            }
        }
        self.insert(table, end, gap);
    }

    /// Forgets what is no longer so once this batch can be seen.
    pub(super) fn written(&mut self, writes: &[Write], sequence: u64) {
        self.written = sequence;
        for write in writes {
            let (table, key) = write.target();
            if matches!(write, Write::Put { .. }) {
                for search in self.searches.values_mut().filter(|search| search.table == table && search.from <= key) {
                    if search.first_put.as_ref().is_none_or(|first| key < first) {
                        search.first_put = Some(Bytes::copy_from_slice(key));
                    }
                }
            }
            let changes = |end: &[u8]| matches!(write, Write::Put { .. }) || key == end;
            if self.first_touching(table, key, key).is_some_and(|(end, _)| changes(end))
                && let Some((_, gap)) = self.take_touching(table, key, key)
            {
                // Copied, for it is a piece of all that its batch holds.
                self.insert(table, Bytes::copy_from_slice(key), Gap { value: None, ..gap });
            }
        }
    }

    /// The first gap that has any of the keys from `first` to `last`.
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

    /// Adds a gap that touches no other.
    fn insert(&mut self, table: Table, end: Bytes, gap: Gap) {
        let bytes = gap.bytes(&end);
        // What is in use comes back with the next look. The few gaps of queues, which cost most to find, stay.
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
    fn what_is_found_beside_writes_is_remembered_as_far_as_they_leave_it_true() {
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
    fn the_many_gaps_of_one_table_leave_those_of_another_alone() {
        let mut gaps = Gaps::default();
        for number in 0..30_000_u32 {
            let (table, key) = (if number == 0 { TABLE } else { Table::new(2) }, number.to_be_bytes());
            let search = gaps.begin(table, &key, 1).unwrap();
            gaps.end(search, Some((key.to_vec().into(), None)));
            assert!(gaps.bytes <= BYTES_MAX && gaps.searches.is_empty());
        }
        assert!(gaps.end_of(TABLE, &[0; 4], 1).is_some());
    }
}
