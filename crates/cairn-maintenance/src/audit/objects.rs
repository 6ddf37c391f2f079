//! The audit's scan of all versions. It checks their records.

use std::collections::BTreeMap;

use bytes::Bytes;
use cairn_catalog::state::tables::{BUCKETS, read_number};
use cairn_catalog::{
    Catalog, CatalogError, CatalogFuture, CatalogResult, FoundContent, FoundExtents, GetVersion, ListEntry, ListPosition,
    ListRows, ListScope, ListVersions, ListedRow, ListedVersion, ManifestParts, ManifestPosition, VersionPosition,
};
use cairn_replica::audit::{AuditConfig, Loss, Problem, WRONG_MAX};
use cairn_replica::catalog_port::with_timeout;
use cairn_store::storage::Storage;
use cairn_types::codec::Record;
use cairn_types::records::{BlobRecord, Body, BucketRecord, Extent, ManifestId, ObjectEncryptionRecord, encrypted_length};
use cairn_types::{BlobId, BucketId, ChunkId, VersionId};
use futures::stream::{self, TryStreamExt};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::{ContentFindings, DAMAGED_LISTED_MAX, DamagedVersion, ObjectFindings};

/// The page size for versions.
pub(super) const VERSIONS_PAGE: u32 = 500;
/// The concurrent lookups in PostgreSQL, whose backend combines them into four statements.
const SHARED_LOOKUPS: usize = 128;
/// The page size for parts.
pub(super) const PARTS_PAGE: u32 = 64;
/// The page size for buckets.
const BUCKETS_PAGE: u32 = 1000;

/// The chunks without a good copy, and those whose copies differ.
pub(super) type LostChunks = BTreeMap<ChunkId, Loss>;

/// Where a scan continues.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AuditPosition {
    /// The last bucket that is complete.
    pub after: Option<BucketId>,
    /// The bucket that is in progress, with the key and the ID of its last version so far. An empty ID stands for all versions
    /// of the key.
    within: Option<(BucketId, String, String)>,
}

impl AuditPosition {
    /// The start of a bucket.
    pub fn before(bucket: BucketId) -> Self {
        Self { after: bucket.0.checked_sub(1).map(BucketId), within: None }
    }

    pub fn after_bucket(bucket: BucketId) -> Self {
        Self { after: Some(bucket), within: None }
    }

    pub fn after_key(bucket: BucketId, key: &str) -> Self {
        Self { within: Some((bucket, key.to_owned(), String::new())), ..Self::before(bucket) }
    }

    pub fn after_version(bucket: BucketId, version: &ListedVersion) -> Self {
        let within = (bucket, version.key.as_str().to_owned(), version.row.version_id().to_string());
        Self { within: Some(within), ..Self::before(bucket) }
    }

    pub fn in_bucket(&self, bucket: BucketId) -> Option<VersionPosition> {
        let (_, key, version) = self.within.as_ref().filter(|(id, ..)| *id == bucket)?;
        if version.is_empty() {
            return Some(VersionPosition::Name(ListPosition::Key(key.clone())));
        }
        Some(VersionPosition::Version(key.parse().ok()?, VersionId::parse_any(version)?))
    }
}

/// What a part of a scan has found.
#[derive(Default)]
pub(super) struct Scanned {
    pub counts: ObjectFindings,
    pub contents: ContentFindings,
    pub wrong: Vec<Problem>,
    pub damaged: Vec<DamagedVersion>,
}

/// One part of a scan.
pub(super) struct VersionScan<'a> {
    pub storage: &'a Storage,
    pub config: &'a AuditConfig,
    /// The only bucket to scan.
    pub only: Option<BucketId>,
    /// The lost chunks, for the comparison of contents. [`VersionScan::run`] does not need them.
    pub lost: &'a LostChunks,
    pub findings: Mutex<Scanned>,
}

impl VersionScan<'_> {
    /// Runs a query, with a limited number of retries.
    pub async fn query<'a, T>(&'a self, query: impl Fn(&'a Catalog) -> CatalogFuture<'a, T>) -> CatalogResult<T> {
        let mut attempts = 1;
        loop {
            let result = with_timeout(self.storage.config().catalog_deadline, query(self.storage.catalog())).await;
            let is_retryable =
                matches!(result, Err(CatalogError::Busy(_) | CatalogError::Unavailable(_) | CatalogError::OutcomeUnknown(_)));
            if !is_retryable || attempts >= self.config.attempts {
                return result.inspect_err(|error| self.storage.replicator().suspect_rows(error));
            }
            attempts += 1;
            tokio::time::sleep(self.config.retry_pause).await;
        }
    }

    /// Records a version whose records do not account for its data.
    fn broken(&self, bucket: &BucketRecord, listed: &ListedVersion, problem: String) {
        self.findings.lock().counts.broken += 1;
        self.describe(format!("object {}/{}: {problem}", bucket.name, listed.key));
        self.report_corrupt(bucket, listed, problem);
    }

    /// Adds a line to the problems that the report describes.
    pub fn describe(&self, words: String) {
        let mut findings = self.findings.lock();
        if findings.wrong.len() < WRONG_MAX {
            findings.wrong.push(Problem { zone: None, words });
        }
    }

    /// Counts and names a damaged version.
    pub fn report_corrupt(&self, bucket: &BucketRecord, listed: &ListedVersion, problem: String) {
        let mut findings = self.findings.lock();
        findings.counts.damaged += 1;
        if findings.damaged.len() >= DAMAGED_LISTED_MAX {
            return;
        }
        let (tenant, name, trash_id) = match &bucket.trashed {
            Some(trashed) => (trashed.tenant, &trashed.name, Some(bucket.name.to_string())),
            None => (bucket.tenant, &bucket.name, None),
        };
        let key = listed.key.as_str().to_owned();
        let version_id = listed.row.version_id().to_string();
        findings.damaged.push(DamagedVersion { tenant: tenant.0, bucket: name.to_string(), trash_id, key, version_id, problem });
    }

    /// Scans until about `deadline`. Returns where to continue, or `None` at the end.
    pub async fn run(&self, mut position: AuditPosition, deadline: Instant) -> CatalogResult<Option<AuditPosition>> {
        loop {
            let after = position.after.map(|id| Bytes::copy_from_slice(&id.0.to_be_bytes()));
            let page = self
                .query(|catalog| catalog.rows(ListRows { table: BUCKETS, after: after.clone(), limit: BUCKETS_PAGE }))
                .await?;
            for (key, value) in &page.rows {
                let id = BucketId(read_number(key)?);
                let record = BucketRecord::decode(value)?;
                if self.only.is_some_and(|only| id > only) {
                    return Ok(None);
                }
                // The buckets of other databases are covered by those databases' audits.
                if id.database() != self.storage.config().database {
                    position.after = Some(id);
                    continue;
                }
                let has_time_left = self.bucket(id, &record, &mut position, deadline).await?;
                if !has_time_left {
                    return Ok(Some(position));
                }
            }
            if !page.is_truncated {
                return Ok(None);
            }
        }
    }

    /// Advances the position through one bucket. Returns `false` if it has stopped because the deadline has passed.
    async fn bucket(
        &self,
        id: BucketId,
        record: &BucketRecord,
        position: &mut AuditPosition,
        deadline: Instant,
    ) -> CatalogResult<bool> {
        let is_bucket_start = position.in_bucket(id).is_none();
        if is_bucket_start {
            self.findings.lock().counts.buckets += 1;
        }
        loop {
            let last = match self.versions(id, record, position.in_bucket(id)).await {
                // The bucket was deleted meanwhile.
                Err(CatalogError::NoSuchBucket) => None,
                last => last?,
            };
            let Some(last) = last else {
                *position = AuditPosition::after_bucket(id);
                return Ok(Instant::now() < deadline);
            };
            position.within = Some((id, last.key.as_str().to_owned(), last.row.version_id().to_string()));
            // Leaves catalog capacity for clients.
            tokio::time::sleep(self.config.listed_pause).await;
            if Instant::now() >= deadline {
                return Ok(false);
            }
        }
    }

    /// The number of versions that are looked up concurrently.
    pub fn lookups(&self) -> usize {
        if self.storage.catalog().is_shared() { SHARED_LOOKUPS } else { self.config.at_once }
    }

    /// A page of a bucket's versions, and whether more follow.
    pub async fn list(&self, bucket: BucketId, after: Option<VersionPosition>) -> CatalogResult<(Vec<ListedVersion>, bool)> {
        let scope = ListScope { bucket, prefix: String::new(), delimiter: None, limit: VERSIONS_PAGE };
        let request = ListVersions { scope, after };
        let page = self.query(|catalog| catalog.list_versions(request.clone())).await?;
        let mut listed = Vec::new();
        for entry in page.entries {
            // A listing without a delimiter has no common prefixes.
            if let ListEntry::Item(version) = entry {
                listed.push(version);
            }
        }
        Ok((listed, page.is_truncated))
    }

    /// Checks a page of versions. Returns its last version if more follow.
    async fn versions(
        &self,
        bucket: BucketId,
        record: &BucketRecord,
        after: Option<VersionPosition>,
    ) -> CatalogResult<Option<ListedVersion>> {
        let (mut listed, is_truncated) = self.list(bucket, after).await?;
        let checks = stream::iter(listed.iter().map(Ok).collect::<Vec<_>>());
        // Each query for parts takes a connection that clients need too.
        let manifests = Semaphore::new(self.config.at_once);
        checks.try_for_each_concurrent(self.lookups(), |version| self.version(bucket, record, version, &manifests)).await?;
        Ok(if is_truncated { listed.pop() } else { None })
    }

    async fn version(
        &self,
        bucket: BucketId,
        record: &BucketRecord,
        listed: &ListedVersion,
        manifests: &Semaphore,
    ) -> CatalogResult<()> {
        let ListedRow::Version(summary) = &listed.row else { return Ok(()) };
        let request =
            GetVersion { bucket, key: listed.key.clone(), version_id: Some(summary.id), part_number: None, with_content: true };
        let found = match self.query(|catalog| catalog.get_version(request.clone())).await {
            Ok(found) => found,
            // The version was deleted or replaced meanwhile.
            Err(CatalogError::NoSuchKey | CatalogError::NoSuchVersion | CatalogError::IsDeleteMarker { .. }) => return Ok(()),
            Err(CatalogError::Corrupt(why)) => {
                self.broken(record, listed, format!("its record cannot be read: {why}"));
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        if let Body::Inline(id) = found.version.details.body
            && !self.storage.catalog().is_shared()
        {
            // Only the side effect of this query matters: the catalog notes the corrupt copies in the zones that serve no reads,
            // and replaces them (L11).
            let _ = self.query(|catalog| catalog.inline_body(id)).await;
        }
        let length = found.version.summary.length;
        let is_plaintext = found.version.details.metadata.attributes.get::<ObjectEncryptionRecord>() == Ok(None);
        // `Self::manifest` checks the encrypted length of each part itself, and returns the plaintext length.
        let has_manifest = matches!(found.content, Some(FoundContent::Manifest(..)));
        let expected = if is_plaintext || has_manifest { length } else { encrypted_length(length) };
        let stored_bytes = match found.content {
            None => Ok(0),
            Some(FoundContent::Inline(bytes)) => Ok(bytes.len() as u64),
            Some(FoundContent::Extents(extents)) => stored_bytes(&extents, &extents.blobs),
            Some(FoundContent::Manifest(manifest, _)) => match self.manifest(manifest, manifests).await {
                Ok(stored_bytes) => stored_bytes,
                // The manifest's last version was deleted meanwhile.
                Err(CatalogError::NoSuchVersion) => return Ok(()),
                Err(CatalogError::Corrupt(why)) => Err(why),
                Err(error) => return Err(error),
            },
        };
        {
            let objects = &mut self.findings.lock().counts;
            objects.versions += 1;
            objects.bytes += length;
        }
        match stored_bytes {
            Ok(stored_bytes) if stored_bytes == expected => {}
            Ok(stored_bytes) => {
                self.broken(record, listed, format!("only {stored_bytes} of its {expected} bytes are stored"));
            }
            Err(why) => self.broken(record, listed, why),
        }
        Ok(())
    }

    /// The number of stored bytes in a manifest's parts, or the first problem.
    async fn manifest(&self, manifest: ManifestId, permits: &Semaphore) -> CatalogResult<Result<u64, String>> {
        let _permit = permits.acquire().await;
        let mut bytes = 0;
        let mut ordinal = 0;
        loop {
            let from = ManifestPosition::Ordinal(ordinal);
            let page = self
                .query(|catalog| catalog.manifest_parts(ManifestParts { manifest, from, limit: PARTS_PAGE, with_content: true }))
                .await?;
            for part in &page.parts {
                ordinal = part.span.ordinal.saturating_add(1);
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

/// What is wrong with a version that needs such a chunk.
pub(super) fn problem_of(loss: Loss) -> &'static str {
    match loss {
        Loss::Differing => "the copies of a chunk differ",
        Loss::Unreachable => "a chunk has no intact copy in the zones that respond",
        Loss::Corrupt => "a chunk has no intact copy",
    }
}

/// The number of stored bytes in these extents, or the first problem.
pub(super) fn stored_bytes(extents: &FoundExtents, blobs: &[(BlobId, BlobRecord)]) -> Result<u64, String> {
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
pub(super) fn worst_loss(extents: &FoundExtents, blobs: &[(BlobId, BlobRecord)], lost: &LostChunks) -> Option<Loss> {
    let mut worst = None;
    for extent in &extents.extents {
        let Extent::Blob { id, offset, length } = *extent else { continue };
        for (chunk, loss) in lost.range(ChunkId { blob: id, ordinal: 0 }..=ChunkId { blob: id, ordinal: u32::MAX }) {
            let Some((_, blob)) = blobs.iter().find(|(other, _)| *other == id) else { break };
            let mut lengths = blob.content.chunks.iter().map(|chunk| u64::from(chunk.data_length));
            let chunk_start: u64 = lengths.by_ref().take(chunk.ordinal as usize).sum();
            let chunk_end = chunk_start + lengths.next().unwrap_or(0);
            let overlaps_extent = chunk_start < offset.saturating_add(length) && offset < chunk_end;
            if overlaps_extent {
                worst = worst.max(Some(*loss));
            }
        }
    }
    worst
}

#[cfg(test)]
mod tests;
