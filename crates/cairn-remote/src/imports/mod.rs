//! Imports buckets from a remote (ADR 40, 51, 62 and 105, rules I1 to I10).
//!
//! - `control` has the administrator's operations, `plan` their preview, and `configuration` translates a bucket's settings.
//! - `key` makes one key equal to the source's, with `copy` for the data. The background `job` runs it for all keys.
//! - `traffic` handles writes to the source before the switch. `removed` keeps the removed copies, and `expiry` deletes them.
//! - `source` reads the remote's bucket, and hides the differences between servers.
//! - `check` compares the copy with other evidence, `losses` checks that it is readable, and `verdict` judges it.
//! - `guard` protects the copy from a wrong or emptied source, and `ending` protects it when an import ends early.
//! - `serving` answers S3 requests to a bucket during its import.

mod check;
mod configuration;
mod control;
mod copy;
mod ending;
mod error;
mod expiry;
mod guard;
mod job;
mod key;
mod losses;
mod plan;
mod policy;
mod removed;
mod serving;
pub(crate) mod source;
mod traffic;
mod upgrade;
mod verdict;

use std::collections::BTreeSet;
use std::sync::Arc;

use cairn_store::Store;
use cairn_store::api::{Author, Bucket, ObjectStore, StoreResult};
use cairn_types::BucketId;
use cairn_types::records::{ImportPhase, ImportRecord};
use parking_lot::Mutex;
use tokio::sync::Notify;

pub use self::control::{ImportTarget, StartOptions};
pub use self::job::counters;
pub use self::policy::suggested_policy;
use self::source::SourceBucket;
pub use self::source::fuzz_listing;
use crate::{RemoteError, RemoteResult, Remotes};

/// The imports of a store.
pub struct Imports {
    /// The store across all catalog databases, without the checks of `serving`.
    objects: Arc<dyn ObjectStore>,
    remotes: Arc<Remotes>,
    /// Wakes this gateway's job. The job of another gateway polls.
    work: Arc<Notify>,
}

impl Imports {
    /// Starts the background job in the first catalog database.
    pub fn start(remotes: Arc<Remotes>) -> Arc<Self> {
        let imports = Arc::new(Self { objects: remotes.objects.clone(), remotes, work: Arc::default() });
        if let Ok(first) = imports.store(0) {
            first.jobs().start(job::registration(&imports));
        }
        imports
    }

    /// The store that S3 requests must use.
    pub fn serving(self: &Arc<Self>) -> Arc<dyn ObjectStore> {
        Arc::new(serving::ImportingStore::new(self.clone()))
    }

    fn store(&self, database: usize) -> StoreResult<&Arc<Store>> {
        self.remotes.store(database)
    }

    /// The remotes.
    pub fn remotes(&self) -> &Arc<Remotes> {
        &self.remotes
    }

    /// Removes a remote, and closes its complete imports. It fails while an import or a bucket needs the remote.
    /// Describes the events that the removal discards.
    pub async fn remove_remote(&self, author: &Author, name: &str) -> RemoteResult<Vec<String>> {
        self.remotes.stored(name).await?;
        self.remotes.check_unused(name).await?;
        let mut complete = Vec::new();
        for (id, _) in self.all().await? {
            match self.stored(id).await?.filter(|(_, record)| record.remote == name) {
                Some((bucket, record)) if matches!(record.phase, ImportPhase::Copying | ImportPhase::Switched) => {
                    let advice = "wait for it, or cancel it";
                    return Err(RemoteError::Conflict(format!(
                        "the import of {} needs the remote {name}; {advice}",
                        bucket.name
                    )));
                }
                Some((_, record)) if record.phase == ImportPhase::Complete => complete.push(id),
                _ => {}
            }
        }
        for id in complete {
            self.advance(author, id, ImportPhase::Complete, ImportPhase::Closed).await?;
        }
        self.remotes.delete(author, name).await?;
        self.remotes.abandon_queues(name).await
    }

    /// Reads an import's bucket and record from the catalog. `None` if the bucket is gone or was not imported.
    async fn stored(&self, id: BucketId) -> StoreResult<Option<(Arc<Bucket>, ImportRecord)>> {
        let Some(bucket) = self.store(id.database())?.stored_bucket(id).await?.map(Bucket::from) else { return Ok(None) };
        Ok(bucket.config.get::<ImportRecord>()?.cloned().map(|record| (Arc::new(bucket), record)))
    }

    /// Connects an import with its source.
    async fn connect(&self, bucket: Arc<Bucket>, record: ImportRecord) -> RemoteResult<Import> {
        let source = SourceBucket::connect(&self.remotes, &record.remote, &record.source_bucket).await?;
        let store = self.store(bucket.id.database())?.clone();
        let objects = self.objects.clone();
        let remotes = self.remotes.clone();
        Ok(Import {
            bucket,
            record,
            source,
            store,
            objects,
            remotes,
            pacer: None,
            accepted_failure: None,
            changing: Arc::default(),
        })
    }

    /// Connects an import that has not ended.
    async fn running(&self, id: BucketId) -> RemoteResult<Import> {
        let found =
            self.stored(id).await?.filter(|(_, record)| !matches!(record.phase, ImportPhase::Closed | ImportPhase::Cancelled));
        let (bucket, record) = found.ok_or_else(control::no_import)?;
        self.connect(bucket, record).await
    }
}

/// One bucket's import, in the phase that `record` has.
#[derive(Clone)]
struct Import {
    bucket: Arc<Bucket>,
    record: ImportRecord,
    source: SourceBucket,
    /// The store of the bucket's database.
    store: Arc<Store>,
    objects: Arc<dyn ObjectStore>,
    remotes: Arc<Remotes>,
    /// Set for the background job. Requests of clients are not paced.
    pacer: Option<job::Pacer>,
    /// Set while an administrator accepts a key: the failure that was reported for it.
    accepted_failure: Option<String>,
    /// The keys that changed on the source while they were copied (I10).
    changing: Arc<Mutex<BTreeSet<String>>>,
}
