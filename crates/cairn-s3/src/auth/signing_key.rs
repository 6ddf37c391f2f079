//! Caches Signature Version 4 signing keys.

use std::collections::HashMap;

use cairn_s3_wire::sigv4::SigningKey;
use cairn_store::api::{AccessKey, SecretAccessKey};
use parking_lot::Mutex;
use subtle::ConstantTimeEq;

/// The capacity of the cache. A derivation takes about 2 µs, so misses are cheap.
const KEYS_MAX: usize = 4096;
/// The client chooses the region, so a longer one is not cached.
const REGION_BYTES_MAX: usize = 64;

struct Entry {
    /// Not the whole key, which would keep its policies in memory.
    secret: SecretAccessKey,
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
    pub fn get(&self, key: &AccessKey, date: &str, region: &str) -> SigningKey {
        if let Some(entry) = self.entries.lock().get(key.signing_id())
            && *entry.date == *date
            && *entry.region == *region
            && (std::ptr::eq(entry.secret.expose(), key.secret.expose())
                || bool::from(entry.secret.expose().ct_eq(key.secret.expose())))
        {
            return entry.signing_key.clone();
        }
        let signing_key = SigningKey::derive(key.secret.expose(), date, region);
        if region.len() > REGION_BYTES_MAX {
            return signing_key;
        }
        let entry =
            Entry { secret: key.secret.clone(), date: date.into(), region: region.into(), signing_key: signing_key.clone() };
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
