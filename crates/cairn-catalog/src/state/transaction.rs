//! One command's view of the state: the applied rows, the writes in flight, and the command's own writes.

use std::iter::Peekable;
use std::ops::Bound;

use bytes::Bytes;
use cairn_types::CatalogTime;
use cairn_types::Now;
use cairn_types::codec::Record;

use super::reader::{Overlay, OverlayIterator, RowIterator, StateReader, Table, Write};
use super::tables::{META, META_EPOCH, META_SEQUENCE, META_TIME, number_value, read_number};
use crate::{CatalogResult, Limits};

/// The batch number of a transaction's own writes. It is a placeholder, because they are in no batch yet.
const OWN_BATCH: u64 = 0;

/// Commands are evaluated one at a time, each in its own transaction. A failed command writes nothing, because its transaction is
/// dropped.
pub struct Transaction<'a> {
    reader: &'a dyn StateReader,
    pending: &'a Overlay,
    own: Overlay,
    own_bytes: usize,
    limits: &'a Limits,
    now: Now,
    /// The S3 request that the command serves.
    pub(super) requester: crate::SharedRequester,
    /// Caches [`super::kept::is_keeping`].
    pub(super) is_keeping: Option<bool>,
}

impl<'a> Transaction<'a> {
    /// Starts a transaction at `now`. `pending` holds the earlier writes that `reader` does not show yet.
    pub fn new(reader: &'a dyn StateReader, pending: &'a Overlay, limits: &'a Limits, now: Now) -> CatalogResult<Self> {
        let floor = match pending.get(META, META_TIME) {
            Some(entry) => entry.value,
            None => reader.get(META, META_TIME)?,
        };
        let floor = floor.map_or(Ok(0), |row| read_number(&row))?;
        // Catalog time never goes back, even after a restart or failover (T1).
        let now = Now { catalog: now.catalog.max(CatalogTime(floor)), ..now };
        Ok(Self { reader, pending, own: Overlay::default(), own_bytes: 0, limits, now, requester: None, is_keeping: None })
    }

    /// The time of this commit.
    #[must_use]
    pub fn now(&self) -> Now {
        self.now
    }

    /// The catalog's limits.
    #[must_use]
    pub fn limits(&self) -> &'a Limits {
        self.limits
    }

    /// Bytes written so far.
    #[must_use]
    pub fn own_bytes(&self) -> usize {
        self.own_bytes
    }

    /// Sets a row.
    pub fn put(&mut self, table: Table, key: Bytes, value: Bytes) {
        self.own_bytes += key.len() + value.len();
        self.own.set(table, key, Some(value), OWN_BATCH);
    }

    /// Sets a row to a record.
    pub fn put_record(&mut self, table: Table, key: Bytes, record: &impl Record) {
        self.put(table, key, record.encode());
    }

    /// Removes a row.
    pub fn delete(&mut self, table: Table, key: Bytes) {
        self.own_bytes += key.len();
        self.own.set(table, key, None, OWN_BATCH);
    }

    /// Reads a number from [`META`]; 0 if it was never set.
    pub fn meta(&self, name: &[u8]) -> CatalogResult<u64> {
        meta(self, name)
    }

    /// Sets a number in [`META`].
    pub fn set_meta(&mut self, name: &'static [u8], number: u64) {
        self.put(META, Bytes::from_static(name), number_value(number));
    }

    /// Assigns a sequence number that is higher than all earlier ones.
    pub fn next_sequence(&mut self) -> CatalogResult<u64> {
        let next = self.meta(META_SEQUENCE)? + 1;
        self.set_meta(META_SEQUENCE, next);
        Ok(next)
    }

    /// Raises the settings epoch (R3).
    pub fn settings_changed(&mut self) -> CatalogResult<()> {
        let epoch = self.meta(META_EPOCH)? + 1;
        self.set_meta(META_EPOCH, epoch);
        Ok(())
    }

    /// Merges the pending and own writes between two bounds over the rows of `below`.
    fn over<'rows>(
        &'rows self,
        below: RowIterator<'rows>,
        table: Table,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
    ) -> RowIterator<'rows> {
        Box::new(Merged {
            own: self.own.range(table, from, to).peekable(),
            pending: self.pending.range(table, from, to).peekable(),
            below: below.peekable(),
        })
    }

    /// The command's writes, at most one for each row.
    #[must_use]
    pub fn into_writes(mut self) -> Vec<Write> {
        if !self.own.is_empty() {
            // Records the commit time as a floor for catalog time after a restart (T1).
            let time = self.now.catalog.0;
            self.set_meta(META_TIME, time);
        }
        self.own.into_writes()
    }
}

/// Reads a number from [`META`]; 0 if it was never set.
pub fn meta(reader: &(impl StateReader + ?Sized), name: &[u8]) -> CatalogResult<u64> {
    reader.get(META, name)?.map_or(Ok(0), |row| read_number(&row))
}

impl StateReader for Transaction<'_> {
    fn get(&self, table: Table, key: &[u8]) -> CatalogResult<Option<Bytes>> {
        match self.own.get(table, key).or_else(|| self.pending.get(table, key)) {
            Some(entry) => Ok(entry.value),
            None => self.reader.get(table, key),
        }
    }

    fn range(&self, table: Table, from: Bound<&[u8]>, to: Bound<&[u8]>) -> RowIterator<'_> {
        self.over(self.reader.range(table, from, to), table, from, to)
    }

    fn skip_to(&self, table: Table, from: &[u8], to: Bound<&[u8]>) -> RowIterator<'_> {
        self.over(self.reader.skip_to(table, from, to), table, Bound::Included(from), to)
    }
}

/// Merges three layers of rows. For equal keys, the top layer wins.
struct Merged<'a> {
    own: Peekable<OverlayIterator<'a>>,
    pending: Peekable<OverlayIterator<'a>>,
    below: Peekable<RowIterator<'a>>,
}

impl Iterator for Merged<'_> {
    type Item = CatalogResult<(Bytes, Bytes)>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(Err(_)) = self.below.peek() {
                return self.below.next();
            }
            let own_key = self.own.peek().map(|(key, _)| key);
            let pending_key = self.pending.peek().map(|(key, _)| key);
            let below_key = self.below.peek().and_then(|row| row.as_ref().ok()).map(|(key, _)| key);
            let smallest = [own_key, pending_key, below_key].into_iter().flatten().min()?.clone();
            let own = self.own.next_if(|(key, _)| *key == smallest);
            let pending = self.pending.next_if(|(key, _)| *key == smallest);
            let below = self.below.next_if(|row| row.as_ref().is_ok_and(|(key, _)| *key == smallest));
            let value = match own.or(pending) {
                Some((_, value)) => value,
                None => below.and_then(Result::ok).map(|(_, value)| value),
            };
            if let Some(value) = value {
                return Some(Ok((smallest, value)));
            }
        }
    }
}
