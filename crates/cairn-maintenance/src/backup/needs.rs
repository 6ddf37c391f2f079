//! Finds the objects of a backup that need some data, from the backup's own rows (S6).
//!
//! The store cannot tell: it has changed since the snapshot, and it may be gone when the backup is read.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use cairn_catalog::state::{Table, extents_of, tables, upload_id};
use cairn_types::codec::Record;
use cairn_types::records::{
    BlobContent, BlobRecord, Body, BucketRecord, Extent, InlineId, ManifestId, PartRecord, TenantRecord, UploadRecord, VersionRow,
};
use cairn_types::{BlobId, BucketId, ChunkId};
use md5::{Digest as _, Md5};

use super::BackupResult;
use super::catalog::CatalogReader;
use super::destination::Destination;
use super::files::{Manifest, Page};

/// What a backup can lack.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Data {
    Chunk(ChunkId),
    Body(InlineId),
}

/// An object version, or an incomplete upload.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NamedObject {
    /// The name of its tenant.
    pub tenant: String,
    /// The name of its bucket, which may be in the trash.
    pub bucket: String,
    /// Its key.
    pub key: String,
    /// The ID of a version.
    pub version_id: Option<String>,
    /// The ID of an upload.
    pub upload_id: Option<String>,
}

impl fmt::Display for NamedObject {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { tenant, bucket, key, version_id, upload_id } = self;
        let (kind, id) = if upload_id.is_some() { ("incomplete upload", upload_id) } else { ("version", version_id) };
        write!(formatter, "{key:?} ({kind} {}) in bucket {bucket} of tenant {tenant}", id.as_deref().unwrap_or(""))
    }
}

/// Finds the inline bodies that rows reference and that a catalog file lacks. It takes the pages in the file's order.
#[derive(Default)]
pub(super) struct Bodies {
    /// The bodies that the file has before any row references them, in ascending order.
    present: Vec<InlineId>,
    /// The length of each missing body.
    pub absent: BTreeMap<InlineId, u64>,
    /// What was found in corrupt pages, by MD5.
    unverified: BTreeMap<[u8; 16], Bytes>,
}

impl Bodies {
    pub fn add_unverified(&mut self, bodies: Vec<Bytes>) {
        self.unverified.extend(bodies.into_iter().map(|body| (Md5::digest(&body).into(), body)));
    }

    /// The absent bodies of this page's versions whose ETags prove an unverified body. They are then no longer absent.
    pub fn take_proved(&mut self, page: &Page) -> Vec<(InlineId, Bytes)> {
        let mut proved = Vec::new();
        if self.unverified.is_empty() || !matches!(page.table, tables::CURRENT | tables::NONCURRENT | tables::KEPT) {
            return proved;
        }
        for (_, value) in &page.rows {
            if let Ok(VersionRow::Version(version)) = VersionRow::decode(value)
                && let Body::Inline(id) = version.details.body
                && let Some(body) = self.unverified.get(&version.summary.etag.digest)
                && self.absent.remove(&id).is_some()
            {
                proved.push((id, body.clone()));
            }
        }
        proved
    }

    pub fn add(&mut self, page: &Page) -> BackupResult<()> {
        for (key, value) in &page.rows {
            // A row that cannot be decoded must not prevent a backup.
            let extents = match page.table {
                tables::INLINE => {
                    let id = InlineId(tables::read_number(key)?);
                    if self.absent.remove(&id).is_none() {
                        self.present.push(id);
                    }
                    continue;
                }
                tables::PARTS => PartRecord::decode(value).map_or_default(|part| part.extents),
                tables::CURRENT | tables::NONCURRENT | tables::KEPT => match VersionRow::decode(value) {
                    Ok(VersionRow::Version(version)) => extents_of(version.details.body, version.summary.length),
                    _ => continue,
                },
                _ => break,
            };
            for extent in extents {
                if let Extent::Inline { id, length } = extent
                    && self.present.binary_search(&id).is_err()
                {
                    self.absent.insert(id, length);
                }
            }
        }
        Ok(())
    }
}

/// An object, and what it needs of the data in question.
pub(super) struct Need {
    pub object: NamedObject,
    pub data: BTreeSet<Data>,
}

/// The objects of one catalog database that need any of this data. Parts that wait to be released belong to no object, and
/// a kept version is none, so data that only those have never fails a backup.
pub(super) async fn objects_needing(
    destination: &Destination,
    manifest: &Manifest,
    database: usize,
    data: BTreeSet<Data>,
) -> BackupResult<Vec<Need>> {
    let Some(own) = manifest.databases().nth(database).filter(|_| !data.is_empty()) else { return Ok(Vec::new()) };
    let mut search = Search { data, ..Search::default() };
    if database > 0 {
        let mut first = CatalogReader::open(destination, manifest, true).await?;
        while let Some(page) = first.next_page_of(tables::TENANTS).await? {
            search.add_page(&page)?;
        }
    }
    let files = destination.database(database);
    let mut catalog = CatalogReader::open(&files, own, true).await?;
    catalog.pieces.retain(|piece| piece.table != tables::INLINE);
    while let Some(page) = catalog.next_page().await? {
        search.add_page(&page)?;
    }
    Ok(search.found)
}

/// One pass suffices, because each table follows those that it refers to.
#[derive(Default)]
struct Search {
    data: BTreeSet<Data>,
    tenants: BTreeMap<u64, String>,
    /// For each bucket, a template that has only the names of its tenant and of the bucket.
    buckets: BTreeMap<u64, NamedObject>,
    /// The blobs that have some of the data.
    blobs: BTreeMap<BlobId, BlobContent>,
    /// What the parts of each upload or manifest need.
    parts: BTreeMap<ManifestId, BTreeSet<Data>>,
    found: Vec<Need>,
}

impl Search {
    fn add_page(&mut self, page: &Page) -> BackupResult<()> {
        page.rows.iter().try_for_each(|(key, value)| self.add(page.table, key, value))
    }

    fn add(&mut self, table: Table, key: &[u8], value: &Bytes) -> BackupResult<()> {
        match table {
            tables::TENANTS => {
                self.tenants.insert(tables::read_number(key)?, TenantRecord::decode(value)?.name.to_string());
            }
            tables::BUCKETS => {
                let record = BucketRecord::decode(value)?;
                let (tenant, name) =
                    record.trashed.map_or((record.tenant, record.name), |trashed| (trashed.tenant, trashed.name));
                let tenant = self.tenants.get(&tenant.0).cloned().unwrap_or_else(|| tenant.0.to_string());
                self.buckets.insert(
                    tables::read_number(key)?,
                    NamedObject { tenant, bucket: name.to_string(), ..NamedObject::default() },
                );
            }
            tables::BLOBS => {
                let blob = tables::read_blob_key(key)?;
                let [first, last] = [0, u32::MAX].map(|ordinal| Data::Chunk(ChunkId { blob, ordinal }));
                if self.data.range(first..=last).next().is_some() {
                    self.blobs.insert(blob, BlobRecord::decode(value)?.content);
                }
            }
            tables::PARTS => {
                let needed = self.needed_by(&PartRecord::decode(value)?.extents);
                if !needed.is_empty() {
                    self.parts.entry(tables::read_part_key(key)?.0).or_default().extend(needed);
                }
            }
            tables::UPLOADS => {
                let tables::NumberedKey { bucket, key, number } = tables::read_upload_key(key)?;
                if let Some(data) = self.parts.get(&ManifestId(number)).cloned() {
                    let upload_id = Some(upload_id(UploadRecord::decode(value)?.nonce, number).to_string());
                    self.found.push(Need { object: NamedObject { upload_id, ..self.name(bucket, &key) }, data });
                }
            }
            tables::CURRENT => {
                let (bucket, key) = tables::read_current_key(key)?;
                self.add_version(bucket, key, value)?;
            }
            tables::NONCURRENT => {
                let tables::NumberedKey { bucket, key, .. } = tables::read_noncurrent_key(key)?;
                self.add_version(bucket, &key, value)?;
            }
            _ => {}
        }
        Ok(())
    }

    fn add_version(&mut self, bucket: BucketId, key: &[u8], value: &Bytes) -> BackupResult<()> {
        let VersionRow::Version(version) = VersionRow::decode(value)? else { return Ok(()) };
        let data = match version.details.body {
            Body::Manifest { id, .. } => self.parts.get(&id).cloned().unwrap_or_default(),
            body => self.needed_by(&extents_of(body, version.summary.length)),
        };
        if !data.is_empty() {
            let version_id = Some(version.summary.id.to_string());
            self.found.push(Need { object: NamedObject { version_id, ..self.name(bucket, key) }, data });
        }
        Ok(())
    }

    fn needed_by(&self, extents: &[Extent]) -> BTreeSet<Data> {
        let mut needed = BTreeSet::new();
        for extent in extents {
            match *extent {
                Extent::Inline { id, .. } => needed.extend([Data::Body(id)]),
                Extent::Blob { id: blob, offset, length } => {
                    let chunks = self.blobs.get(&blob).into_iter().flat_map(|content| content.chunks_within(offset, length));
                    needed.extend(chunks.map(|(ordinal, _)| Data::Chunk(ChunkId { blob, ordinal })));
                }
            }
        }
        needed.retain(|data| self.data.contains(data));
        needed
    }

    fn name(&self, bucket: BucketId, key: &[u8]) -> NamedObject {
        NamedObject { key: String::from_utf8_lossy(key).into_owned(), ..self.buckets.get(&bucket.0).cloned().unwrap_or_default() }
    }
}
