//! The audit: a full check of everything that is stored, from objects down to each copy.
//!
//! 1. Every version's data is in the catalog, or in blobs that exist, are long enough and are not pending deletion.
//! 2. Every copy of every chunk is read and verified ([`cairn_replica::audit`]).
//! 3. Every copy that a zone lists is referenced by a record, or belongs to a write in progress.
//! 4. Suspected problems are checked again after a delay, because clients keep writing meanwhile.
//! 5. If chunks have no good copy, the versions are scanned again to name those that need them.
//!
//! One audit runs at a time, and it does not survive a restart. Its findings so far can be read at any time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::state::tables::{BUCKETS, read_number};
use cairn_catalog::{
    Catalog, CatalogError, CatalogFuture, CatalogResult, FoundContent, FoundExtents, GetVersion, ListEntry, ListPosition,
    ListRows, ListScope, ListVersions, ListedRow, ListedVersion, ManifestParts, ManifestPosition, VersionPosition,
};
use cairn_replica::audit::{Audit, AuditFindings, Loss};
use cairn_replica::catalog_port::{PortResult, SessionView, with_timeout};
use cairn_types::codec::Record;
use cairn_types::records::{BlobRecord, BucketRecord, Extent, ManifestId, ObjectEncryptionRecord, encrypted_length};
use cairn_types::{BlobId, BucketId, BucketName, ChunkId, ObjectKey, TenantId, VersionId};
use futures::stream::{self, TryStreamExt};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::core::Core;
use crate::jobs::catch_panic;

pub use cairn_replica::audit::{AuditConfig, Problem, ZoneFindings};

/// The phase of an audit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AuditStep {
    /// Checking that each version's data is referenced correctly.
    Objects,
    /// Reading every copy of every chunk.
    Copies,
    /// Checking that every copy that the zones list is referenced.
    Zones,
    /// Checking suspected problems again, and naming the versions that they affect.
    SecondLook,
}

/// How an audit ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AuditEnd {
    /// Everything was checked.
    Done,
    /// The audit was stopped.
    Stopped,
    /// The audit failed for this reason.
    Failed(String),
}

/// The findings about objects.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ObjectFindings {
    /// The number of buckets.
    pub buckets: u64,
    /// The number of current and noncurrent versions.
    pub versions: u64,
    /// Their total size in bytes.
    pub bytes: u64,
    /// The number of versions whose records do not account for all their data.
    pub broken: u64,
    /// The number of versions that cannot be read in full: the broken ones, and those that need a chunk without a good copy.
    pub damaged: u64,
}

/// A version that cannot be read in full.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DamagedVersion {
    /// The bucket's tenant.
    pub tenant: TenantId,
    /// The bucket's name. For a bucket in the trash, the name that it had before.
    pub bucket: BucketName,
    /// The bucket's ID in the trash, if it is there.
    pub trash_id: Option<BucketName>,
    /// The object key.
    pub key: ObjectKey,
    /// The version ID.
    pub version_id: VersionId,
    /// What is wrong.
    pub problem: String,
}

/// The progress or result of an audit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditReport {
    /// The current or last phase.
    pub step: AuditStep,
    /// How the audit ended; `None` while it runs.
    pub end: Option<AuditEnd>,
    /// The elapsed time.
    pub took: Duration,
    /// The findings about objects.
    pub objects: ObjectFindings,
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
    /// Whether the audit finished and found every object intact in all three zones.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.end == Some(AuditEnd::Done) && self.objects.broken == 0 && self.copies.is_whole()
    }
}

struct Progress {
    step: AuditStep,
    end: Option<(AuditEnd, Duration)>,
    objects: ObjectFindings,
    wrong: Vec<Problem>,
    damaged: Vec<DamagedVersion>,
    is_truncated: bool,
}

/// The chunks without a good copy. It is empty during the first scan of the versions.
type LostChunks = BTreeMap<ChunkId, Loss>;

/// One audit.
pub(crate) struct AuditRun {
    core: Arc<Core>,
    config: AuditConfig,
    audit: Audit,
    began: Instant,
    progress: Mutex<Progress>,
}

/// The maximum number of object problems in [`AuditReport::wrong`].
const PROBLEMS_MAX: usize = 100;
/// The maximum length of [`AuditReport::damaged`].
pub const DAMAGED_LISTED_MAX: usize = 10_000;
/// The page size for versions.
const VERSIONS_PAGE: u32 = 500;
/// The page size for parts.
const PARTS_PAGE: u32 = 64;
/// The page size for buckets.
const BUCKETS_PAGE: u32 = 1000;

impl AuditRun {
    pub(crate) fn new(core: Arc<Core>, config: AuditConfig) -> Self {
        let audit = Audit::new(Arc::clone(&core.replicator), config.clone());
        let progress = Progress {
            step: AuditStep::Objects,
            end: None,
            objects: ObjectFindings::default(),
            wrong: Vec::new(),
            damaged: Vec::new(),
            is_truncated: false,
        };
        Self { core, config, audit, began: Instant::now(), progress: Mutex::new(progress) }
    }

    pub(crate) fn is_running(&self) -> bool {
        self.progress.lock().end.is_none()
    }

    pub(crate) fn report(&self) -> AuditReport {
        let copies = self.audit.findings();
        let progress = self.progress.lock();
        let end = progress.end.clone();
        let took = end.as_ref().map_or_else(|| self.began.elapsed(), |(_, took)| *took);
        let wrong = progress.wrong.iter().chain(&copies.wrong).cloned().collect();
        AuditReport {
            step: progress.step,
            end: end.map(|(end, _)| end),
            took,
            objects: progress.objects,
            copies,
            wrong,
            damaged: progress.damaged.clone(),
            is_truncated: progress.is_truncated,
        }
    }

    /// Records how the audit ended. Later calls are ignored.
    pub(crate) fn ended(&self, end: AuditEnd) {
        let mut progress = self.progress.lock();
        if progress.end.is_none() {
            progress.end = Some((end, self.began.elapsed()));
        }
    }

    /// Runs all phases.
    pub(crate) async fn run(&self) {
        let end = match catch_panic(self.run_phases()).await.flatten() {
            Ok(()) => AuditEnd::Done,
            Err(why) => AuditEnd::Failed(why),
        };
        self.ended(end);
    }

    async fn run_phases(&self) -> Result<(), String> {
        self.objects(&LostChunks::new()).await.map_err(|error| error.to_string())?;
        self.progress.lock().step = AuditStep::Copies;
        self.audit.read_copies().await.map_err(|error| error.to_string())?;
        self.progress.lock().step = AuditStep::Zones;
        self.audit.list_zones().await.map_err(|error| error.to_string())?;
        self.progress.lock().step = AuditStep::SecondLook;
        self.audit.recheck(|| self.sessions()).await.map_err(|error| error.to_string())?;
        // A blob does not record the versions that reference it.
        let (lost, without_copy) = (self.audit.take_lost_chunks(), self.audit.findings().without_copy);
        self.progress.lock().is_truncated |= without_copy > lost.len() as u64;
        if lost.is_empty() { Ok(()) } else { self.objects(&lost).await.map_err(|error| error.to_string()) }
    }

    async fn sessions(&self) -> PortResult<SessionView> {
        Ok(with_timeout(self.core.config.catalog_deadline, self.core.catalog.sessions()).await?)
    }

    /// Runs a query, with a limited number of retries.
    async fn query<'a, T>(&'a self, query: impl Fn(&'a dyn Catalog) -> CatalogFuture<'a, T>) -> CatalogResult<T> {
        let mut attempts = 1;
        loop {
            let result = with_timeout(self.core.config.catalog_deadline, query(&*self.core.catalog)).await;
            let is_retryable =
                matches!(result, Err(CatalogError::Busy(_) | CatalogError::Unavailable(_) | CatalogError::OutcomeUnknown(_)));
            if !is_retryable || attempts >= self.config.attempts {
                return result;
            }
            attempts += 1;
            tokio::time::sleep(self.config.retry_pause).await;
        }
    }

    /// Records a version whose records do not account for its data. The second scan does not count it again.
    fn broken(&self, bucket: &BucketRecord, listed: &ListedVersion, lost: &LostChunks, problem: String) {
        if !lost.is_empty() {
            return;
        }
        let mut progress = self.progress.lock();
        progress.objects.broken += 1;
        if progress.wrong.len() < PROBLEMS_MAX {
            progress.wrong.push(Problem { zone: None, words: format!("object {}/{}: {problem}", bucket.name, listed.key) });
        }
        drop(progress);
        self.report_corrupt(bucket, listed, problem);
    }

    fn report_corrupt(&self, bucket: &BucketRecord, listed: &ListedVersion, problem: String) {
        let mut progress = self.progress.lock();
        progress.objects.damaged += 1;
        if progress.damaged.len() >= DAMAGED_LISTED_MAX {
            progress.is_truncated = true;
            return;
        }
        let (tenant, name, trash_id) = match &bucket.trashed {
            Some(trashed) => (trashed.tenant, &trashed.name, Some(bucket.name.clone())),
            None => (bucket.tenant, &bucket.name, None),
        };
        let (key, version_id) = (listed.key.clone(), listed.row.version_id());
        progress.damaged.push(DamagedVersion { tenant, bucket: name.clone(), trash_id, key, version_id, problem });
    }

    /// Scans all versions. It checks and counts them if `lost` is empty, and otherwise finds those that need a lost chunk.
    async fn objects(&self, lost: &LostChunks) -> CatalogResult<()> {
        let mut after: Option<Bytes> = None;
        loop {
            let page = self
                .query(|catalog| catalog.rows(ListRows { table: BUCKETS, after: after.clone(), limit: BUCKETS_PAGE }))
                .await?;
            for (key, value) in &page.rows {
                let id = BucketId(read_number(key)?);
                let record = BucketRecord::decode(value)?;
                // The buckets of other databases are covered by those databases' audits.
                if id.database() != self.core.config.database {
                    continue;
                }
                self.progress.lock().objects.buckets += u64::from(lost.is_empty());
                match self.versions(id, &record, lost).await {
                    // The bucket was deleted meanwhile.
                    Err(CatalogError::NoSuchBucket) => {}
                    result => result?,
                }
            }
            after = page.rows.last().map(|(key, _)| key.clone());
            if !page.is_truncated {
                return Ok(());
            }
        }
    }

    async fn versions(&self, bucket: BucketId, record: &BucketRecord, lost: &LostChunks) -> CatalogResult<()> {
        let mut after: Option<VersionPosition> = None;
        loop {
            let scope = ListScope { bucket, prefix: String::new(), delimiter: None, limit: VERSIONS_PAGE };
            let request = ListVersions { scope, after: after.clone() };
            let page = self.query(|catalog| catalog.list_versions(request.clone())).await?;
            let listed = page.entries.iter().filter_map(|entry| match entry {
                ListEntry::Item(version) => Some(Ok(version)),
                // A listing without a delimiter has no common prefixes.
                ListEntry::Prefix(_) => None,
            });
            let checks = stream::iter(listed);
            checks.try_for_each_concurrent(self.config.at_once, |version| self.version(bucket, record, version, lost)).await?;
            after = page.entries.last().map(|entry| match entry {
                ListEntry::Item(version) => VersionPosition::Version(version.key.clone(), version.row.version_id()),
                ListEntry::Prefix(prefix) => VersionPosition::Name(ListPosition::Prefix(prefix.clone())),
            });
            if !page.is_truncated || page.entries.is_empty() {
                return Ok(());
            }
            // Leaves catalog capacity for clients.
            tokio::time::sleep(self.config.listed_pause).await;
        }
    }

    async fn version(
        &self,
        bucket: BucketId,
        record: &BucketRecord,
        listed: &ListedVersion,
        lost: &LostChunks,
    ) -> CatalogResult<()> {
        let ListedRow::Version(summary) = &listed.row else { return Ok(()) };
        let request =
            GetVersion { bucket, key: listed.key.clone(), version_id: Some(summary.id), part_number: None, with_content: true };
        let found = match self.query(|catalog| catalog.get_version(request.clone())).await {
            Ok(found) => found,
            // The version was deleted or replaced meanwhile.
            Err(CatalogError::NoSuchKey | CatalogError::NoSuchVersion | CatalogError::IsDeleteMarker { .. }) => return Ok(()),
            Err(CatalogError::Corrupt(why)) => {
                self.broken(record, listed, lost, format!("its record cannot be read: {why}"));
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        let length = found.version.summary.length;
        // A manifest's parts are compared with their ciphertext one by one.
        let is_ciphertext = !matches!(found.content, Some(FoundContent::Manifest(_)))
            && found.version.details.metadata.attributes.get::<ObjectEncryptionRecord>() != Ok(None);
        let expected = if is_ciphertext { encrypted_length(length) } else { length };
        let mut loss = None;
        let stored_bytes = match found.content {
            None => Ok(0),
            Some(FoundContent::Inline(bytes)) => Ok(bytes.len() as u64),
            Some(FoundContent::Extents(extents)) => {
                loss = worst_loss(&extents, &extents.blobs, lost);
                stored_bytes(&extents, &extents.blobs)
            }
            Some(FoundContent::Manifest(manifest)) => match self.manifest(manifest, lost, &mut loss).await {
                Ok(stored_bytes) => stored_bytes,
                // The manifest's last version was deleted meanwhile.
                Err(CatalogError::NoSuchVersion) => return Ok(()),
                Err(CatalogError::Corrupt(why)) => Err(why),
                Err(error) => return Err(error),
            },
        };
        if lost.is_empty() {
            let objects = &mut self.progress.lock().objects;
            objects.versions += 1;
            objects.bytes += length;
        }
        match stored_bytes {
            Ok(stored_bytes) if stored_bytes == expected => match loss {
                None => {}
                Some(Loss::Corrupt) => self.report_corrupt(record, listed, "a chunk has no intact copy".to_owned()),
                Some(Loss::Unreachable) => {
                    self.report_corrupt(record, listed, "a chunk has no intact copy in the zones that respond".to_owned());
                }
            },
            Ok(stored_bytes) => {
                self.broken(record, listed, lost, format!("only {stored_bytes} of its {expected} bytes are stored"));
            }
            Err(why) => self.broken(record, listed, lost, why),
        }
        Ok(())
    }

    /// The number of stored bytes in a manifest's parts, or the first problem. `loss` receives the parts' worst loss.
    async fn manifest(
        &self,
        manifest: ManifestId,
        lost: &LostChunks,
        loss: &mut Option<Loss>,
    ) -> CatalogResult<Result<u64, String>> {
        let (mut bytes, mut ordinal) = (0, 0);
        loop {
            let from = ManifestPosition::Ordinal(ordinal);
            let page = self
                .query(|catalog| catalog.manifest_parts(ManifestParts { manifest, from, limit: PARTS_PAGE, with_content: true }))
                .await?;
            for part in &page.parts {
                ordinal = part.span.ordinal.saturating_add(1);
                *loss = worst_loss(&part.content, &page.blobs, lost).max(*loss);
                let expected = if part.salt.is_some() { encrypted_length(part.span.length) } else { part.span.length };
                match stored_bytes(&part.content, &page.blobs) {
                    Ok(stored_bytes) if stored_bytes == expected => bytes += part.span.length,
                    Ok(stored_bytes) => {
                        return Ok(Err(format!(
                            "only {stored_bytes} of the {expected} bytes of part {} are stored",
                            part.span.number
                        )));
                    }
                    Err(why) => return Ok(Err(why)),
                }
            }
            if !page.is_truncated || page.parts.is_empty() {
                return Ok(Ok(bytes));
            }
        }
    }
}

/// The number of stored bytes in these extents, or the first problem.
fn stored_bytes(extents: &FoundExtents, blobs: &[(BlobId, BlobRecord)]) -> Result<u64, String> {
    let blobs: BTreeMap<BlobId, &BlobRecord> = blobs.iter().map(|(id, record)| (*id, record)).collect();
    let mut inline = extents.inline.iter();
    let mut bytes: u64 = 0;
    for extent in &extents.extents {
        match extent {
            Extent::Inline { length, .. } => {
                let actual = inline.next().map(|bytes| bytes.len() as u64);
                if actual != Some(*length) {
                    return Err(format!("the catalog has {} of {length} inline bytes", actual.unwrap_or(0)));
                }
            }
            Extent::Blob { id, offset, length } => {
                let shown = || format!("blob {}.{}", id.session.0, id.counter);
                let blob = blobs.get(id).ok_or_else(|| format!("{} is missing", shown()))?;
                if blob.pending_deletion.is_some() {
                    return Err(format!("{} is pending deletion", shown()));
                }
                let has = blob.content.length();
                if offset.checked_add(*length).is_none_or(|end| end > has) {
                    return Err(format!("{} has {has} bytes, but an extent needs {length} from offset {offset}", shown()));
                }
            }
        }
        bytes = bytes.saturating_add(extent.length());
    }
    Ok(bytes)
}

/// The worst loss among the chunks that these extents cover. A copied part may use only a range of its blob.
fn worst_loss(extents: &FoundExtents, blobs: &[(BlobId, BlobRecord)], lost: &LostChunks) -> Option<Loss> {
    let mut worst = None;
    for extent in &extents.extents {
        let Extent::Blob { id, offset, length } = *extent else { continue };
        for (chunk, loss) in lost.range(ChunkId { blob: id, ordinal: 0 }..=ChunkId { blob: id, ordinal: u32::MAX }) {
            let Some((_, blob)) = blobs.iter().find(|(other, _)| *other == id) else { break };
            let mut lengths = blob.content.chunks.iter().map(|chunk| u64::from(chunk.data_length));
            let start: u64 = lengths.by_ref().take(chunk.ordinal as usize).sum();
            if start < offset.saturating_add(length) && offset < start + lengths.next().unwrap_or(0) {
                worst = worst.max(Some(*loss));
            }
        }
    }
    worst
}

/// A store's running or most recent audit.
#[derive(Default)]
pub(crate) struct Audits {
    current: Mutex<Option<(Arc<AuditRun>, tokio::task::AbortHandle)>>,
}

impl Audits {
    /// Starts an audit; returns `false` if one is already running.
    pub(crate) fn start(&self, run: AuditRun) -> bool {
        let mut current = self.current.lock();
        if current.as_ref().is_some_and(|(run, _)| run.is_running()) {
            return false;
        }
        let run = Arc::new(run);
        let running = Arc::clone(&run);
        let task = tokio::spawn(async move { running.run().await });
        *current = Some((run, task.abort_handle()));
        true
    }

    /// Stops the running audit, if any.
    pub(crate) fn stop(&self) {
        if let Some((run, task)) = &*self.current.lock() {
            task.abort();
            run.ended(AuditEnd::Stopped);
        }
    }

    /// The report of the running or most recent audit.
    pub(crate) fn report(&self) -> Option<AuditReport> {
        let run = self.current.lock().as_ref().map(|(run, _)| Arc::clone(run));
        run.map(|run| run.report())
    }
}

#[cfg(test)]
mod tests;
