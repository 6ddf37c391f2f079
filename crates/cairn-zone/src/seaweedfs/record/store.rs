//! Where a cluster record is stored.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;

/// An entry's key and its new value. `None` deletes the entry.
pub type EntryChange = (Bytes, Option<Bytes>);

/// A record's head and a page of its entries, from one snapshot.
#[derive(Debug, Clone, Default)]
pub struct StoredPage {
    /// The revision and the head, or `None` if no record was ever saved.
    pub head: Option<(u64, Bytes)>,
    /// The keys and values of the entries, in key order.
    pub entries: Vec<(Bytes, Bytes)>,
    /// Whether more entries follow.
    pub is_truncated: bool,
}

/// Storage for the cluster record of one zone incarnation. It is kept with the chunks' locators, so that neither is restored
/// without the other.
pub trait ClusterRecordStore: Send + Sync + 'static {
    /// Returns the head, and the entries from this key on. The result reflects every save that completed before the call.
    ///
    /// # Errors
    /// The reason that the record is unavailable.
    fn load(&self, from: Bytes) -> BoxFuture<'_, Result<StoredPage, String>>;

    /// Durably and atomically saves the next revision if the current one is `revision` (0 if there is no record yet). Otherwise
    /// returns `false` and changes nothing.
    ///
    /// # Errors
    /// The reason that the outcome is unknown.
    fn save(&self, revision: u64, head: Bytes, changes: Vec<EntryChange>) -> BoxFuture<'_, Result<bool, String>>;
}

/// A record in memory, for a zone whose chunks need not outlive the process.
#[derive(Debug, Default)]
pub struct MemoryRecordStore(Mutex<Contents>);

#[derive(Debug, Default, Clone)]
struct Contents {
    head: Option<(u64, Bytes)>,
    entries: BTreeMap<Bytes, Bytes>,
}

const PAGE_LENGTH: usize = 1_000;

impl MemoryRecordStore {
    /// Replaces the contents with a copy of another store's.
    pub fn copy_from(&self, other: &Self) {
        *self.0.lock() = other.0.lock().clone();
    }
}

impl ClusterRecordStore for MemoryRecordStore {
    fn load(&self, from: Bytes) -> BoxFuture<'_, Result<StoredPage, String>> {
        let contents = self.0.lock();
        let mut rest = contents.entries.range(from..).map(|(key, value)| (key.clone(), value.clone()));
        let entries = rest.by_ref().take(PAGE_LENGTH).collect();
        let page = StoredPage { head: contents.head.clone(), entries, is_truncated: rest.next().is_some() };
        Box::pin(std::future::ready(Ok(page)))
    }

    fn save(&self, revision: u64, head: Bytes, changes: Vec<EntryChange>) -> BoxFuture<'_, Result<bool, String>> {
        let mut contents = self.0.lock();
        let is_current = contents.head.as_ref().map_or(0, |(revision, _)| *revision) == revision;
        if is_current {
            contents.head = Some((revision + 1, head));
            for (key, value) in changes {
                match value {
                    Some(value) => contents.entries.insert(key, value),
                    None => contents.entries.remove(&key),
                };
            }
        }
        Box::pin(std::future::ready(Ok(is_current)))
    }
}
