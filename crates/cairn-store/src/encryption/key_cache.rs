//! Keeps managed keys decrypted, so that a request neither decodes all versions of its key nor decrypts one.
//!
//! An entry is used only with the record and the master keys that it came from. The settings cache decides which record is
//! current (R3), so this cache does not delay disabling or rotating a key.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;

use super::data_key::WrappingCipher;
use crate::identity::byte_cache::ByteCache;
use crate::secrets::KeyRing;

/// A key's setting name, and the ID of a version or `None` for the newest.
pub(super) type Selector = (String, Option<[u8; 8]>);

/// One version of an enabled key.
pub(super) struct OpenKey {
    pub id: [u8; 8],
    pub cipher: WrappingCipher,
}

struct Entry {
    record: Bytes,
    ring: Weak<KeyRing>,
    key: Arc<OpenKey>,
}

pub(crate) struct KeyCache(Mutex<ByteCache<Selector, Entry>>);

impl KeyCache {
    pub(crate) fn new(capacity: usize) -> Self {
        Self(Mutex::new(ByteCache::new(capacity)))
    }

    pub(super) fn get(&self, selector: &Selector, record: &Bytes, ring: &Arc<KeyRing>) -> Option<Arc<OpenKey>> {
        let is_current = |entry: &&Entry| entry.record == *record && entry.ring.as_ptr() == Arc::as_ptr(ring);
        self.0.lock().get(selector).filter(is_current).map(|entry| Arc::clone(&entry.key))
    }

    pub(super) fn put(&self, selector: Selector, record: Bytes, ring: &Arc<KeyRing>, key: Arc<OpenKey>) {
        let bytes = selector.0.len() + record.len() + size_of::<OpenKey>();
        self.0.lock().insert(selector, Entry { record, ring: Arc::downgrade(ring), key }, bytes);
    }
}
