//! Imports buckets from another S3 service while they are in use (ADR 40, rules I1 to I5).
//!
//! - `remotes` stores the definitions of outside services, and `source` reads one.
//! - `control` has the administrator's operations, `plan` their preview, and `configuration` translates a bucket's settings.
//! - `key` makes one key equal to the source's, with `copy` for the data. The background `job` runs it for all keys.
//! - `serving` answers S3 requests to a bucket during its import.

mod configuration;
mod control;
mod copy;
mod error;
mod job;
mod key;
mod plan;
mod policy;
mod remotes;
mod serving;
mod source;

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use cairn_disk::Clock;
use cairn_store::Store;
use cairn_store::api::{Bucket, ObjectStore, StoreError, StoreResult};
use cairn_types::BucketId;
use cairn_types::records::ImportRecord;
use parking_lot::Mutex;
use tokio::sync::Notify;

pub use self::control::{Destination, StartOptions};
pub use self::error::{ImportError, ImportResult};
pub use self::job::counters;
pub use self::source::fuzz_listing;
use self::source::{Service, Source};

/// The remotes and imports of a store.
pub struct Imports {
    /// The store across all catalog databases, without the checks of `serving`.
    front: Arc<dyn ObjectStore>,
    /// The store of each database, in the order of their numbers.
    stores: Vec<Arc<Store>>,
    clock: Arc<dyn Clock>,
    /// The client of each remote, with the record that it was made from.
    services: Mutex<HashMap<String, (Bytes, Arc<Service>)>>,
    /// Wakes this gateway's job. The job of another gateway polls.
    work: Arc<Notify>,
}

impl Imports {
    /// Starts the background job in the first of `stores`.
    pub fn start(front: Arc<dyn ObjectStore>, stores: Vec<Arc<Store>>, clock: Arc<dyn Clock>) -> Arc<Self> {
        let imports = Arc::new(Self { front, stores, clock, services: Mutex::default(), work: Arc::default() });
        if let Some(first) = imports.stores.first() {
            first.jobs().start(job::registration(&imports));
        }
        imports
    }

    /// The store that S3 requests must use.
    pub fn serving(self: &Arc<Self>) -> Arc<dyn ObjectStore> {
        Arc::new(serving::ImportingStore::new(self.clone()))
    }

    fn store(&self, database: usize) -> StoreResult<&Arc<Store>> {
        let unknown = || StoreError::Unavailable(format!("this gateway was started without catalog database {database}"));
        self.stores.get(database).ok_or_else(unknown)
    }

    /// Reads an import's bucket and record from the catalog. `None` if the bucket is gone or was not imported.
    async fn stored(&self, id: BucketId) -> StoreResult<Option<(Arc<Bucket>, ImportRecord)>> {
        let Some(bucket) = self.store(id.database())?.stored_bucket(id).await?.map(Bucket::from) else { return Ok(None) };
        Ok(bucket.config.get::<ImportRecord>()?.cloned().map(|record| (Arc::new(bucket), record)))
    }

    /// Connects an import with its source.
    async fn open(&self, bucket: Arc<Bucket>, record: ImportRecord) -> ImportResult<Import> {
        let source = Source::new(self.service(&record.remote).await?, &record.source_bucket);
        let store = self.store(bucket.id.database())?.clone();
        Ok(Import { bucket, record, source, store, front: self.front.clone(), pacer: None })
    }
}

/// One bucket's import, in the phase that `record` has.
struct Import {
    bucket: Arc<Bucket>,
    record: ImportRecord,
    source: Source,
    /// The store of the bucket's database.
    store: Arc<Store>,
    front: Arc<dyn ObjectStore>,
    /// Set for the background job. Requests of clients are not paced.
    pacer: Option<job::Pacer>,
}
