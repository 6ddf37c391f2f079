//! Caches Signature Version 4 signing keys.

use std::collections::HashMap;
use std::sync::Arc;

use cairn_s3_wire::sigv4::SigningKey;
use cairn_store::api::AccessKey;
use parking_lot::Mutex;
use subtle::ConstantTimeEq;

/// The capacity of the cache. A derivation takes about 2 µs, so misses are cheap.
const KEYS_MAX: usize = 4096;

struct Entry {
    key: Arc<AccessKey>,
    date: Box<str>,
    region: Box<str>,
    signing_key: SigningKey,
}

/// Caches one signing key per access key.
pub struct SigningKeyCache {
    entries: Mutex<HashMap<Box<str>, Entry>>,
}

impl SigningKeyCache {
    /// Creates an empty cache.
    #[must_use]
    pub fn new() -> Self {
        Self { entries: Mutex::new(HashMap::new()) }
    }

    /// Returns the signing key for an access key, date and region. A cached key is used only if the secret has not changed.
    #[must_use]
    pub fn get(&self, key: &Arc<AccessKey>, date: &str, region: &str) -> SigningKey {
        if let Some(entry) = self.entries.lock().get(key.signing_id())
            && *entry.date == *date
            && *entry.region == *region
            && (Arc::ptr_eq(&entry.key, key) || bool::from(entry.key.secret.expose().ct_eq(key.secret.expose())))
        {
            return entry.signing_key.clone();
        }
        let signing_key = SigningKey::derive(key.secret.expose(), date, region);
        let entry = Entry { key: Arc::clone(key), date: date.into(), region: region.into(), signing_key: signing_key.clone() };
        let mut entries = self.entries.lock();
        if entries.len() >= KEYS_MAX && !entries.contains_key(key.signing_id()) {
            // This happens at most once per `KEYS_MAX` new keys, and entries are cheap to derive again.
            entries.clear();
        }
        entries.insert(key.signing_id().into(), entry);
        signing_key
    }
}

impl Default for SigningKeyCache {
    fn default() -> Self {
        Self::new()
    }
}
