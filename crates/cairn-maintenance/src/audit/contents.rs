//! The audit's scans that read the data of versions. One compares each version with its digests, and names the damaged ones. The
//! other reads all copies of one bucket's chunks, because a blob does not record its bucket.
//!
//! Gateways divide the versions into ranges of keys. A large version is interrupted between its parts.

use std::collections::BTreeSet;

use bytes::Bytes;
use cairn_catalog::state::tables::{BUCKETS, read_number};
use cairn_catalog::{
    CatalogError, CatalogResult, FoundContent, FoundExtents, GetVersion, ListRows, ListedRow, ListedVersion, ManifestParts,
    ManifestPosition,
};
use cairn_jobs::JobError;
use cairn_replica::audit::{Loss, chunk_name};
use cairn_store::api::{Digests, StoreError};
use cairn_store::encryption::{DataKey, EncryptionMode, record_of};
use cairn_types::codec::Record;
use cairn_types::records::{
    BucketRecord, Extent, ImportRecord, InlineId, ManifestId, VersionRecord, VersionSummary, encrypted_length,
};
use cairn_types::{BucketId, ChunkId, Now};
use futures::stream::{self, StreamExt, TryStreamExt};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::bodies::{Body, Comparer, Finding, Piece};
use super::objects::{AuditPosition, PARTS_PAGE, VERSIONS_PAGE, VersionScan, problem_of, stored_bytes, worst_loss};

/// The page size for buckets. Usually the first one has the next version.
const BUCKETS_PAGE: u32 = 4;
/// The most versions in the first result of [`DataScan::split`].
const RANGE_VERSIONS_MAX: usize = 4_096;

/// The versions after a position, up to and including those of the key `last`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Versions {
    position: AuditPosition,
    last: Option<(BucketId, String)>,
    unfinished: Option<Unfinished>,
}

/// A multipart version of which some parts are done.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Unfinished {
    /// The version's sequence.
    sequence: u64,
    /// The ordinal of its next part.
    ordinal: u32,
    finding: Finding,
}

impl Versions {
    pub fn after(position: AuditPosition) -> Self {
        Self { position, last: None, unfinished: None }
    }

    fn includes(&self, bucket: BucketId, key: &str) -> bool {
        self.last.as_ref().is_none_or(|(last_bucket, last_key)| (bucket, key) <= (*last_bucket, last_key.as_str()))
    }
}

/// Consecutive versions of one bucket.
struct VersionPage {
    bucket: BucketId,
    record: BucketRecord,
    versions: Vec<ListedVersion>,
    /// The position after them.
    end: AuditPosition,
}

/// What a scan does with each version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    ReadCopies,
    Compare,
}

/// One part of a scan, which is a few seconds of work. It is unrelated to the parts of a multipart version.
pub(super) struct DataScan<'a> {
    pub scan: &'a VersionScan<'a>,
    pub comparer: Comparer<'a>,
    pub purpose: Purpose,
    /// The start of the audit in both clocks. Later versions are not read, because clients may write faster than the audit reads.
    pub started: Now,
    /// How many bytes of versions a gateway reads in a few seconds.
    pub part_bytes: u64,
    /// Limits the versions whose chunks or parts are being read.
    pub readers: Semaphore,
    /// The chunks whose copies this part has read.
    pub seen: Mutex<BTreeSet<ChunkId>>,
}

/// What the bodies of one version share.
struct Subject {
    sequence: u64,
    /// The error says why its bytes are not compared.
    key: Result<Option<DataKey>, Finding>,
}

impl Subject {
    fn key(&self) -> Result<Option<&DataKey>, Finding> {
        self.key.as_ref().map(Option::as_ref).map_err(|finding| *finding)
    }
}

fn length_of(listed: &ListedVersion) -> u64 {
    match &listed.row {
        ListedRow::Version(summary) => summary.length,
        ListedRow::Marker(_) => 0,
    }
}

/// Whether the import has verified that this version's ETag is an MD5 (I4). Clients write to the bucket only after the switch.
fn is_verified_by(import: &ImportRecord, version: &VersionSummary) -> bool {
    !import.ignores_etags && import.switched.is_none_or(|switched| version.last_modified < switched)
}

impl DataScan<'_> {
    /// The next versions of a range. `None` at its end.
    async fn page(&self, range: &Versions) -> CatalogResult<Option<VersionPage>> {
        let scan = self.scan;
        let database = scan.storage.config().database;
        let mut after = range.position.after;
        loop {
            let key = after.map(|id| Bytes::copy_from_slice(&id.0.to_be_bytes()));
            let buckets =
                scan.query(|catalog| catalog.rows(ListRows { table: BUCKETS, after: key.clone(), limit: BUCKETS_PAGE })).await?;
            for (key, value) in &buckets.rows {
                let bucket = BucketId(read_number(key)?);
                let is_beyond_audit = bucket.database() > database || scan.only.is_some_and(|only| bucket > only);
                // The empty key precedes all keys of the bucket.
                if is_beyond_audit || !range.includes(bucket, "") {
                    return Ok(None);
                }
                after = Some(bucket);
                if bucket.database() != database {
                    continue;
                }
                let (mut versions, is_truncated) = match scan.list(bucket, range.position.in_bucket(bucket)).await {
                    // The bucket was deleted meanwhile.
                    Err(CatalogError::NoSuchBucket) => continue,
                    listed => listed?,
                };
                versions.retain(|version| range.includes(bucket, version.key.as_str()));
                if let Some(last) = versions.last() {
                    let end = if is_truncated {
                        AuditPosition::after_version(bucket, last)
                    } else {
                        AuditPosition::after_bucket(bucket)
                    };
                    return Ok(Some(VersionPage { bucket, record: BucketRecord::decode(value)?, versions, end }));
                }
            }
            if !buckets.is_truncated {
                return Ok(None);
            }
        }
    }

    /// Divides a range so that the first result takes a few seconds. Returns `None` if the range has no more than that.
    pub async fn split(&self, range: &Versions) -> CatalogResult<Option<(Versions, Versions)>> {
        if range.last.is_some() {
            return Ok(None);
        }
        let mut rest = range.clone();
        let mut bytes = 0;
        let mut count = 0;
        while let Some(page) = self.page(&rest).await? {
            for version in &page.versions {
                bytes += length_of(version);
                count += 1;
                if bytes >= self.part_bytes || count >= RANGE_VERSIONS_MAX {
                    let key = version.key.as_str();
                    let first = Versions { last: Some((page.bucket, key.to_owned())), ..range.clone() };
                    return Ok(Some((first, Versions::after(AuditPosition::after_key(page.bucket, key)))));
                }
            }
            rest.position = page.end;
        }
        Ok(None)
    }

    /// Scans until about `deadline`. Returns the rest of the range, or `None` at its end.
    pub async fn run(&self, mut range: Versions, deadline: Instant) -> Result<Option<Versions>, JobError> {
        self.scan.storage.replicator().refresh_incarnations().await?;
        let mut since_pause = 0;
        while let Some(page) = self.page(&range).await? {
            let bucket = self.scan.query(|catalog| catalog.bucket(page.bucket)).await?;
            let import = bucket.as_ref().and_then(|bucket| bucket.config.get::<ImportRecord>().ok().flatten());
            let mut rest = page.versions.as_slice();
            while !rest.is_empty() {
                let batch;
                (batch, rest) = rest.split_at(self.batch_length(rest));
                let earlier = range.unfinished;
                // Only a version that is read alone can be interrupted, because a range has one position.
                let stop = if batch.len() == 1 { Some(deadline) } else { None };
                let checks: Vec<_> = batch.iter().map(|listed| self.version(&page, import, listed, earlier, stop)).collect();
                let unfinished: Vec<_> = stream::iter(checks).buffer_unordered(self.scan.lookups()).try_collect().await?;
                range.unfinished = unfinished.into_iter().flatten().next();
                if range.unfinished.is_some() {
                    return Ok(Some(range));
                }
                range.position = match batch.last() {
                    Some(last) if !rest.is_empty() => AuditPosition::after_version(page.bucket, last),
                    _ => page.end.clone(),
                };
                if Instant::now() >= deadline {
                    return Ok(Some(range));
                }
            }
            // Leaves catalog capacity for clients. The short pages of small buckets share a pause.
            since_pause += page.versions.len();
            if since_pause >= VERSIONS_PAGE as usize {
                since_pause = 0;
                tokio::time::sleep(self.scan.config.listed_pause).await;
            }
        }
        Ok(None)
    }

    /// The number of these versions that are read together.
    fn batch_length(&self, versions: &[ListedVersion]) -> usize {
        let mut bytes = 0;
        let fitting = versions.iter().take_while(|version| {
            bytes += length_of(version);
            bytes <= self.part_bytes
        });
        fitting.count().max(1)
    }

    /// Checks a version, and counts it unless `stop` interrupts that.
    async fn version(
        &self,
        page: &VersionPage,
        import: Option<&ImportRecord>,
        listed: &ListedVersion,
        earlier: Option<Unfinished>,
        stop: Option<Instant>,
    ) -> Result<Option<Unfinished>, JobError> {
        let ListedRow::Version(summary) = &listed.row else { return Ok(None) };
        let key = listed.key.clone();
        let request =
            GetVersion { bucket: page.bucket, key, version_id: Some(summary.id), part_number: None, with_content: true };
        let found = match self.scan.query(|catalog| catalog.get_version(request.clone())).await {
            Err(error) if is_gone_or_broken(&error) => return Ok(None),
            found => found?,
        };
        let summary = &found.version.summary;
        let subject = Subject { sequence: summary.sequence, key: self.key_of(&found.version).await? };
        let extents = match found.content {
            None => FoundExtents::default(),
            Some(FoundContent::Extents(extents)) => extents,
            Some(FoundContent::Inline(bytes)) => {
                // The catalog has returned the bytes, so the extent's ID is only a placeholder.
                let extents = vec![Extent::Inline { id: InlineId(0), length: bytes.len() as u64 }];
                FoundExtents { extents, blobs: Vec::new(), inline: vec![bytes] }
            }
            Some(FoundContent::Manifest(manifest, _)) => {
                return match self.parts(manifest, &subject, earlier, stop).await? {
                    Parts::Unfinished(unfinished) => Ok(Some(unfinished)),
                    Parts::Done(finding) => {
                        self.count(page, import, listed, finding);
                        Ok(None)
                    }
                };
            }
        };
        let body = Body {
            found: &extents,
            blobs: &extents.blobs,
            digests: Digests { etag: summary.etag, checksum: summary.checksum },
            part: None,
            key: subject.key(),
            has_md5: import.is_some_and(|import| is_verified_by(import, summary)),
            has_shared_manifest: false,
        };
        let is_encrypted = !matches!(record_of(&found.version.details.metadata), Ok(None));
        let expected = if is_encrypted { encrypted_length(summary.length) } else { summary.length };
        let _permit = if extents.blobs.is_empty() { None } else { Some(self.readers.acquire().await) };
        let finding = self.body(&body, expected).await?;
        self.count(page, import, listed, finding);
        Ok(None)
    }

    /// The data key of an encrypted version. The inner error says why the version's bytes are not compared.
    async fn key_of(&self, version: &VersionRecord) -> Result<Result<Option<DataKey>, Finding>, JobError> {
        if version.summary.created > self.started.catalog && version.summary.last_modified > self.started.wall {
            return Ok(Err(Finding::TooNew));
        }
        if self.purpose == Purpose::ReadCopies {
            return Ok(Ok(None));
        }
        let record = match record_of(&version.details.metadata) {
            Ok(None) => return Ok(Ok(None)),
            Ok(Some(record)) if record.mode == EncryptionMode::Customer => return Ok(Err(Finding::CustomerKey)),
            Ok(Some(record)) => record,
            Err(_) => return Ok(Err(Finding::Unreadable)),
        };
        match self.scan.storage.data_key(record).await {
            Ok(key) => Ok(Ok(Some(key))),
            Err(StoreError::Key(_)) => Ok(Err(Finding::KeyUnavailable)),
            Err(error @ StoreError::Unavailable(_)) => Err(error.into()),
            Err(_) => Ok(Err(Finding::Unreadable)),
        }
    }

    async fn parts(
        &self,
        manifest: ManifestId,
        subject: &Subject,
        earlier: Option<Unfinished>,
        stop: Option<Instant>,
    ) -> Result<Parts, JobError> {
        let _permit = self.readers.acquire().await;
        let start = Unfinished { sequence: subject.sequence, ordinal: 0, finding: Finding::Right };
        let mut state = earlier.filter(|earlier| earlier.sequence == subject.sequence).unwrap_or(start);
        loop {
            let from = ManifestPosition::Ordinal(state.ordinal);
            let request = || ManifestParts { manifest, from, limit: PARTS_PAGE, with_content: true };
            let page = match self.scan.query(|catalog| catalog.manifest_parts(request())).await {
                Err(error) if is_gone_or_broken(&error) => return Ok(Parts::Done(Finding::Skipped)),
                page => page?,
            };
            for part in &page.parts {
                let body = Body {
                    found: &part.content,
                    blobs: &page.blobs,
                    digests: Digests { etag: part.etag, checksum: part.checksum },
                    part: Some((part.span.number, part.salt.unwrap_or_default())),
                    key: subject.key(),
                    // An import computes the ETags of parts. A copied part has a checksum.
                    has_md5: true,
                    has_shared_manifest: page.references > 1,
                };
                let expected = if part.salt.is_some() { encrypted_length(part.span.length) } else { part.span.length };
                state.finding = state.finding.max(self.body(&body, expected).await?);
                state.ordinal = part.span.ordinal.saturating_add(1);
                if stop.is_some_and(|stop| Instant::now() >= stop) {
                    return Ok(Parts::Unfinished(state));
                }
            }
            if !page.is_truncated || page.parts.is_empty() {
                return Ok(Parts::Done(state.finding));
            }
        }
    }

    /// `expected` is the number of bytes that must be stored for the body.
    async fn body(&self, body: &Body<'_>, expected: u64) -> Result<Finding, JobError> {
        if stored_bytes(body.found, body.blobs) != Ok(expected) {
            return Ok(Finding::Skipped);
        }
        let is_too_new = matches!(body.key, Err(Finding::TooNew));
        if self.purpose == Purpose::ReadCopies {
            if !is_too_new {
                self.read_copies(body).await;
            }
            return Ok(Finding::Skipped);
        }
        match worst_loss(body.found, body.blobs, self.scan.lost) {
            Some(Loss::Corrupt) => Ok(Finding::Lost),
            Some(Loss::Unreachable) => Ok(Finding::Unreachable),
            _ if is_too_new => Ok(Finding::TooNew),
            _ if expected == 0 => Ok(Finding::Right),
            loss => self.comparer.check(body, loss == Some(Loss::Differing)).await,
        }
    }

    async fn read_copies(&self, body: &Body<'_>) {
        for piece in body.pieces() {
            let Piece::Chunk(blob, chunk, _) = piece else { continue };
            let is_new = self.seen.lock().insert(blob.chunk_id(chunk));
            if is_new {
                self.comparer.audit.read_copies_of(&blob, chunk).await;
            }
        }
    }

    fn count(&self, page: &VersionPage, import: Option<&ImportRecord>, listed: &ListedVersion, finding: Finding) {
        let mut findings = self.scan.findings.lock();
        let contents = &mut findings.contents;
        match finding {
            Finding::Right => contents.verified += 1,
            Finding::NoDigest | Finding::ForeignDigests => contents.no_digest += 1,
            Finding::CustomerKey => contents.customer_key += 1,
            Finding::KeyUnavailable => contents.key_unavailable += 1,
            Finding::Unreadable => contents.unreadable += 1,
            Finding::Undecided | Finding::NotReplaced | Finding::Wrong => contents.wrong.add(page.bucket, 1),
            Finding::TooNew | Finding::Unreachable | Finding::Lost | Finding::Skipped => {}
        }
        drop(findings);
        let name = |problem: &str| self.scan.report_corrupt(&page.record, listed, problem.to_owned());
        let describe = |problem: &str| self.scan.describe(format!("object {}/{}: {problem}", page.record.name, listed.key));
        match finding {
            Finding::Wrong => name("its bytes are not those that were stored"),
            Finding::NotReplaced => name("a zone has a wrong copy, which could not be replaced"),
            Finding::Undecided => name("its copies differ, and the audit cannot tell which is right"),
            Finding::Unreachable => name(problem_of(Loss::Unreachable)),
            Finding::Lost => name(problem_of(Loss::Corrupt)),
            Finding::Unreadable => describe("its data or its encryption key could not be read"),
            Finding::ForeignDigests if import.is_none_or(|import| !import.ignores_etags) => {
                describe("it does not match its ETag or checksum, which may come from an import's source");
            }
            _ => {}
        }
    }

    /// Counts the chunks whose copies may still differ, from this position in the list of lost chunks until about `deadline`.
    /// Returns where to continue, or `None` at the end.
    pub async fn recheck_differing(&self, from: usize, deadline: Instant) -> Result<Option<usize>, JobError> {
        for (index, (id, loss)) in self.scan.lost.iter().enumerate().skip(from) {
            if *loss != Loss::Differing {
                continue;
            }
            let variants = self.comparer.audit.variants(*id).await?;
            if variants.found.len() > 1 || variants.is_incomplete {
                self.scan.findings.lock().contents.differing += 1;
                self.scan.describe(format!("chunk {} has copies that differ", chunk_name(*id)));
            }
            if Instant::now() >= deadline {
                return Ok(Some(index + 1));
            }
        }
        Ok(None)
    }
}

/// How the check of a version's parts has ended.
enum Parts {
    Done(Finding),
    Unfinished(Unfinished),
}

/// Whether a version was deleted or replaced meanwhile, or the check of the records reports it.
fn is_gone_or_broken(error: &CatalogError) -> bool {
    matches!(
        error,
        CatalogError::NoSuchBucket
            | CatalogError::NoSuchKey
            | CatalogError::NoSuchVersion
            | CatalogError::IsDeleteMarker { .. }
            | CatalogError::Corrupt(_)
    )
}
