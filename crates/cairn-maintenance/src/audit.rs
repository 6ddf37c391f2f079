//! The audit: a full check of everything that is stored, from objects down to each copy.
//!
//! 1. Every version's data is in the catalog, or in blobs that exist, are long enough and are not pending deletion.
//! 2. Every copy of every chunk is read, verified and compared with the others ([`cairn_replica::audit`]).
//! 3. Every copy that a zone lists is referenced by a record, or belongs to a write in progress.
//! 4. Suspected problems are checked again after a delay, because clients keep writing meanwhile.
//! 5. Every version's bytes are compared with its digests (B13). This scan names the versions that are wrong or need a lost
//!    chunk. Where the copies of a chunk differ, it replaces the wrong copies.
//!
//! An audit of one bucket reads only the chunks of its versions, and skips step 3.
//!
//! One audit runs at a time. Its remaining work and its findings are in the catalog, so all gateways share it and a restart does
//! not end it.
//!
//! - `plan`: the shared state. `notes` stores it.
//! - `job`: claims and does the work.
//! - `objects`: the scan of the versions' records.
//! - `contents`: the scans of their data. `bodies` compares one object or part, and `findings` counts the results.

mod bodies;
mod contents;
mod findings;
mod job;
mod notes;
mod objects;
mod plan;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_catalog::{CatalogError, CatalogResult};
use cairn_jobs::RunEnd;
use cairn_replica::audit::{AuditConfig, AuditFindings};
use cairn_store::Store;
use cairn_store::api::StoreResult;
use cairn_store::storage::{Storage, store_error};
use cairn_types::{BucketId, WallTime};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

pub use self::findings::{ContentFindings, WrongVersions};
pub use self::job::{CHUNKS_AUDITED, NAME as JOB_NAME};
use self::notes::Notes;

pub use cairn_replica::audit::{Problem, ZoneFindings};

/// The maximum length of [`AuditReport::damaged`].
pub const DAMAGED_LISTED_MAX: usize = 10_000;
/// How long a report waits for the catalog.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// What an administrator chooses for an audit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditOptions {
    /// The read rate limit in stored bytes, for all zones together.
    pub bytes_per_second: u64,
    /// Whether each gateway may read at that rate. Otherwise the gateways divide it.
    pub is_rate_per_gateway: bool,
    /// The delay before suspected problems are checked again.
    pub settle: Duration,
    /// The only bucket to audit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bucket: Option<AuditedBucket>,
}

/// The bucket that an audit is limited to, with its names at the start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditedBucket {
    /// Its ID.
    pub id: BucketId,
    /// The name of its tenant.
    pub tenant: String,
    /// Its name.
    pub name: String,
}

impl Default for AuditOptions {
    fn default() -> Self {
        let AuditConfig { bytes_per_second, settle, .. } = AuditConfig::default();
        Self { bytes_per_second, is_rate_per_gateway: true, settle, bucket: None }
    }
}

/// The phase of an audit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum AuditStep {
    /// Checking that each version's data is referenced correctly.
    Objects,
    /// Reading every copy of every chunk.
    Copies,
    /// Checking that every copy that the zones list is referenced.
    Zones,
    /// Checking suspected problems again, comparing the versions with their digests, and naming the damaged ones.
    SecondLook,
}

/// The findings about objects.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectFindings {
    /// The number of buckets.
    pub buckets: u64,
    /// The number of current and noncurrent versions.
    pub versions: u64,
    /// Their total size in bytes.
    pub bytes: u64,
    /// The number of versions whose records do not account for all their data.
    pub broken: u64,
    /// The number of versions that are broken or wrong, or that need a chunk without a good copy.
    pub damaged: u64,
}

/// A version that cannot be read in full, or whose bytes may be wrong.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DamagedVersion {
    /// The ID of the bucket's tenant.
    pub tenant: u64,
    /// The bucket's name. For a bucket in the trash, the name that it had before.
    pub bucket: String,
    /// The bucket's ID in the trash, if it is there.
    pub trash_id: Option<String>,
    /// The object key.
    pub key: String,
    /// The version ID.
    pub version_id: String,
    /// What is wrong.
    pub problem: String,
}

/// The progress or result of an audit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditReport {
    /// The earliest phase that is not finished.
    pub step: AuditStep,
    /// How the audit ended; `None` while it runs.
    pub end: Option<RunEnd>,
    /// When the audit started.
    pub started: WallTime,
    /// The elapsed catalog time, which leaves out the time in which no gateway ran.
    pub took: Duration,
    /// The only bucket that it covers.
    pub bucket: Option<AuditedBucket>,
    /// The findings about objects.
    pub objects: ObjectFindings,
    /// The findings about their contents.
    pub contents: ContentFindings,
    /// The findings about chunks and their copies.
    pub copies: AuditFindings,
    /// The first problems that were found.
    pub wrong: Vec<Problem>,
    /// The first [`DAMAGED_LISTED_MAX`] damaged versions.
    pub damaged: Vec<DamagedVersion>,
    /// Whether `damaged` omits versions because of a limit.
    pub is_truncated: bool,
}

impl AuditReport {
    /// Whether the audit finished and found every object that it covers intact in all three zones.
    #[must_use]
    pub fn is_intact(&self) -> bool {
        self.end == Some(RunEnd::Done) && self.objects.broken == 0 && self.copies.is_whole() && self.contents.is_whole()
    }

    /// Whether it also covers the whole store.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.is_intact() && self.bucket.is_none()
    }
}

/// Starts, stops and reports the audits of one catalog database.
pub struct Audits {
    storage: Storage,
    /// Tells this gateway's job of a new audit. The other gateways poll.
    started: Notify,
    /// The last result of [`Audits::report`].
    last_report: Mutex<Option<AuditReport>>,
    /// The last result of [`Audits::wrong_versions`].
    last_wrong: AtomicU64,
}

impl Audits {
    /// Adds the job that does this gateway's share of each audit. Call it once for each store.
    #[must_use]
    pub fn attach(store: &Store) -> Arc<Self> {
        let audits = Arc::new(Self {
            storage: store.storage().clone(),
            started: Notify::new(),
            last_report: Mutex::default(),
            last_wrong: AtomicU64::new(0),
        });
        store.jobs().start(job::job(&audits));
        audits
    }

    fn notes(&self) -> Notes<'_> {
        Notes(&self.storage)
    }

    /// Starts an audit; returns `false` if one is already running.
    pub async fn start(&self, options: AuditOptions, date: WallTime) -> StoreResult<bool> {
        let is_started = self.notes().start(options, date).await.map_err(store_error)?;
        self.started.notify_one();
        Ok(is_started)
    }

    /// Stops the running audit, if any.
    pub async fn stop(&self) -> StoreResult<()> {
        self.notes().update(|run, now| run.finish(RunEnd::Stopped, now)).await.map(drop).map_err(store_error)
    }

    /// The report of the running or most recent audit. While the catalog is unavailable, it repeats this gateway's last report.
    pub async fn report(&self) -> StoreResult<Option<AuditReport>> {
        let timed_out = |_| Err(CatalogError::Unavailable("the catalog did not respond in time".to_owned()));
        match tokio::time::timeout(REPORT_TIMEOUT, self.read_report()).await.unwrap_or_else(timed_out) {
            Ok(report) => {
                self.last_report.lock().clone_from(&report);
                Ok(report)
            }
            Err(error) => self.last_report.lock().clone().map(Some).ok_or_else(|| store_error(error)),
        }
    }

    /// The number of versions that audits have found to be wrong, and that no later audit of their bucket has cleared. If the
    /// catalog does not respond within `timeout`, it repeats this gateway's last result.
    pub async fn wrong_versions(&self, timeout: Duration) -> u64 {
        if let Ok(Ok(count)) = tokio::time::timeout(timeout, self.notes().wrong_versions()).await {
            self.last_wrong.store(count, Ordering::Relaxed);
        }
        self.last_wrong.load(Ordering::Relaxed)
    }

    async fn read_report(&self) -> CatalogResult<Option<AuditReport>> {
        let Some((run, now)) = self.notes().load().await?.1 else { return Ok(None) };
        let damaged = if run.objects.damaged > 0 { self.notes().damaged(run.id).await? } else { Vec::new() };
        Ok(Some(run.report(now, damaged)))
    }
}
