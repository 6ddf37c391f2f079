//! Maps records to columns. Fields that SQL evaluates get their own columns, and the rest stay encoded.

use bytes::Bytes;
use cairn_types::codec::{Field, Problem, Record};
use cairn_types::records::{
    BlobRecord, Body, Extent, InlineId, ManifestId, MarkerRecord, PartRecord, PendingDeletion, Salt, UsageRecord, VersionDetails,
    VersionRecord, VersionRow, VersionSummary, ZoneSet,
};
use cairn_types::{BucketId, CatalogTime, Checksum, ETag, Now, VersionId, WallTime};
use tokio_postgres::Row;

use crate::state::{derived_sequence, version_id};
use crate::{CatalogError, CatalogResult};

/// The columns of a version, in table order.
pub(super) const VERSION: &str = "key, sequence, has_id, modified_ms, created_ms, length, etag, checksum, storage_class, body, owner, \
    part_count, extents, blobs, attributes, object_lock, foreign_id";

/// The first columns of a version, which are all that a listing needs.
pub(super) const SUMMARY: &str = "key, sequence, has_id, modified_ms, created_ms, length, etag, checksum, storage_class";

/// The columns of a blob.
pub(super) const BLOB: &str = "key, refs, due_ms, remaining, missing, content";

/// The usage columns after the key and the stripe, in the order of [`usage_fields`].
pub(super) const USAGE: [&str; 12] = [
    "objects",
    "object_bytes",
    "noncurrent_versions",
    "noncurrent_bytes",
    "delete_markers",
    "uploads",
    "parts",
    "part_bytes",
    "text_bytes",
    "kept_versions",
    "kept_chunk_bytes",
    "kept_catalog_bytes",
];

/// The format version of the `attributes` column. The fast path declines a version with any other.
const ATTRIBUTES_FORMAT: u8 = 1;

/// The values of the `body` column.
pub(super) const BODY_EMPTY: i16 = 0;
pub(super) const BODY_INLINE: i16 = 1;
pub(super) const BODY_EXTENTS: i16 = 2;
const BODY_MANIFEST: i16 = 3;

/// Reinterprets a number as a PostgreSQL `bigint`.
pub(super) fn signed(number: u64) -> i64 {
    number.cast_signed()
}

pub(super) fn unsigned(number: i64) -> u64 {
    number.cast_unsigned()
}

fn corrupt(what: &str) -> CatalogError {
    CatalogError::Corrupt(format!("{what} cannot be decoded"))
}

pub(super) fn encode(field: &impl Field) -> Vec<u8> {
    let mut out = Vec::new();
    field.write(&mut out);
    out
}

/// Encodes a fieldless enum for a `smallint` column.
pub(super) fn enum_number(field: &impl Field) -> i16 {
    encode(field).first().map_or(0, |byte| i16::from(*byte))
}

fn decode<T: Field>(bytes: &[u8], what: &str) -> CatalogResult<T> {
    let mut from = Bytes::copy_from_slice(bytes);
    match T::read(&mut from) {
        Ok(value) if from.is_empty() => Ok(value),
        _ => Err(corrupt(what)),
    }
}

/// A row of a table of versions, without its key.
#[derive(Debug, Default, PartialEq)]
pub(super) struct VersionColumns {
    pub sequence: i64,
    pub has_id: bool,
    pub modified_ms: i64,
    pub created_ms: i64,
    pub length: Option<i64>,
    pub etag: Option<Vec<u8>>,
    pub checksum: Option<Vec<u8>>,
    pub storage_class: Option<i16>,
    pub body: Option<i16>,
    /// The ID of the inline body or of the manifest, depending on `body`.
    pub owner: Option<i64>,
    pub part_count: Option<i32>,
    pub extents: Option<Vec<u8>>,
    pub blobs: Option<Vec<u8>>,
    pub attributes: Option<Vec<u8>>,
    pub object_lock: Option<Vec<u8>>,
    pub foreign_id: Option<Vec<u8>>,
}

/// Encodes metadata and tags for the `attributes` column.
pub(super) fn attributes(metadata: &cairn_types::ObjectMetadata, tags: &[(String, String)]) -> Vec<u8> {
    let mut attributes = vec![ATTRIBUTES_FORMAT];
    metadata.write(&mut attributes);
    tags.to_vec().write(&mut attributes);
    attributes
}

/// The inverse of [`attributes`].
fn decode_attributes(column: &[u8]) -> Result<(cairn_types::ObjectMetadata, cairn_types::records::Tags), Problem> {
    let (&format, encoded) = column.split_first().ok_or(Problem::Short)?;
    if format != ATTRIBUTES_FORMAT {
        return Err(Problem::Format(format));
    }
    let mut rest = Bytes::copy_from_slice(encoded);
    Ok((Field::read(&mut rest)?, Field::read(&mut rest)?))
}

/// The concatenated ids of the extents' blobs; `None` if an extent is inline.
fn blob_ids(extents: &[Extent]) -> Option<Vec<u8>> {
    let mut ids = Vec::with_capacity(extents.len() * 16);
    for extent in extents {
        match extent {
            Extent::Blob { id, .. } => ids.extend_from_slice(&id.encode()),
            Extent::Inline { .. } => return None,
        }
    }
    Some(ids)
}

impl VersionColumns {
    pub(super) fn of(bucket: BucketId, key: &[u8], row: &VersionRow) -> Self {
        let foreign = |id: VersionId| {
            let is_foreign = id != VersionId::Null && derived_sequence(bucket, key, id).is_none();
            is_foreign.then(|| encode(&id))
        };
        match row {
            VersionRow::Marker(marker) => Self {
                sequence: signed(marker.sequence),
                has_id: marker.id != VersionId::Null,
                modified_ms: signed(marker.last_modified.0),
                created_ms: signed(marker.created.0),
                foreign_id: foreign(marker.id),
                ..Self::default()
            },
            VersionRow::Version(VersionRecord { summary, details }) => {
                let mut columns = Self {
                    sequence: signed(summary.sequence),
                    has_id: summary.id != VersionId::Null,
                    modified_ms: signed(summary.last_modified.0),
                    created_ms: signed(summary.created.0),
                    length: Some(signed(summary.length)),
                    etag: Some(encode(&summary.etag)),
                    checksum: summary.checksum.as_ref().map(encode),
                    storage_class: Some(enum_number(&summary.storage_class)),
                    attributes: Some(attributes(&details.metadata, &details.tags)),
                    object_lock: details.lock.as_ref().map(encode),
                    foreign_id: foreign(summary.id),
                    ..Self::default()
                };
                match &details.body {
                    Body::Empty => columns.body = Some(BODY_EMPTY),
                    Body::Inline(id) => {
                        columns.body = Some(BODY_INLINE);
                        columns.owner = Some(signed(id.0));
                    }
                    Body::Extents(extents) => {
                        columns.body = Some(BODY_EXTENTS);
                        columns.extents = Some(encode(extents));
                        columns.blobs = blob_ids(extents);
                    }
                    Body::Manifest { id, part_count } => {
                        columns.body = Some(BODY_MANIFEST);
                        columns.owner = Some(signed(id.0));
                        columns.part_count = Some(part_count.cast_signed());
                    }
                }
                columns
            }
        }
    }

    /// Reads a row that starts with the [`VERSION`] columns.
    pub(super) fn read(row: &Row) -> Self {
        Self {
            body: row.get(9),
            owner: row.get(10),
            part_count: row.get(11),
            extents: row.get(12),
            blobs: row.get(13),
            attributes: row.get(14),
            object_lock: row.get(15),
            foreign_id: row.get(16),
            ..Self::read_summary(row, 0)
        }
    }

    /// Reads the [`SUMMARY`] columns, starting at column `first`.
    pub(super) fn read_summary(row: &Row, first: usize) -> Self {
        Self {
            sequence: row.get(first + 1),
            has_id: row.get(first + 2),
            modified_ms: row.get(first + 3),
            created_ms: row.get(first + 4),
            length: row.get(first + 5),
            etag: row.get(first + 6),
            checksum: row.get(first + 7),
            storage_class: row.get(first + 8),
            ..Self::default()
        }
    }

    fn id(&self, bucket: BucketId, key: &[u8]) -> CatalogResult<VersionId> {
        match &self.foreign_id {
            Some(id) => decode(id, "a version's id"),
            None => Ok(if self.has_id { version_id(bucket, key, unsigned(self.sequence)) } else { VersionId::Null }),
        }
    }

    /// The fields that listings show; `None` for a delete marker.
    pub(super) fn summary(&self, bucket: BucketId, key: &[u8]) -> CatalogResult<Option<VersionSummary>> {
        let (length, etag, storage_class) = match (self.length, &self.etag, self.storage_class) {
            (Some(length), Some(etag), Some(storage_class)) => (length, etag, storage_class),
            (None, None, None) if self.body.is_none() => return Ok(None),
            _ => return Err(corrupt("a version")),
        };
        let class = [u8::try_from(storage_class).map_err(|_| corrupt("a storage class"))?];
        Ok(Some(VersionSummary {
            sequence: unsigned(self.sequence),
            id: self.id(bucket, key)?,
            last_modified: WallTime(unsigned(self.modified_ms)),
            created: CatalogTime(unsigned(self.created_ms)),
            length: unsigned(length),
            etag: decode(etag, "an ETag")?,
            checksum: self.checksum.as_deref().map(|bytes| decode(bytes, "a checksum")).transpose()?,
            storage_class: decode(&class, "a storage class")?,
        }))
    }

    /// The version or delete marker.
    pub(super) fn row(&self, bucket: BucketId, key: &[u8]) -> CatalogResult<VersionRow> {
        let Some(summary) = self.summary(bucket, key)? else {
            return Ok(VersionRow::Marker(MarkerRecord {
                sequence: unsigned(self.sequence),
                id: self.id(bucket, key)?,
                last_modified: WallTime(unsigned(self.modified_ms)),
                created: CatalogTime(unsigned(self.created_ms)),
            }));
        };
        let body = match (self.body, self.owner) {
            (Some(BODY_EMPTY), _) => Body::Empty,
            (Some(BODY_INLINE), Some(id)) => Body::Inline(InlineId(unsigned(id))),
            (Some(BODY_EXTENTS), _) => Body::Extents(decode(self.extents.as_deref().unwrap_or_default(), "a list of extents")?),
            (Some(BODY_MANIFEST), Some(id)) => {
                let part_count = self.part_count.ok_or_else(|| corrupt("a manifest"))?.cast_unsigned();
                Body::Manifest { id: ManifestId(unsigned(id)), part_count }
            }
            _ => return Err(corrupt("a body")),
        };
        let (metadata, tags) = decode_attributes(self.attributes.as_deref().unwrap_or_default())
            .map_err(|problem| CatalogError::Corrupt(format!("a version's attributes: {problem}")))?;
        let lock = self.object_lock.as_deref().map(|bytes| decode(bytes, "a lock")).transpose()?;
        Ok(VersionRow::Version(VersionRecord { summary, details: VersionDetails { body, metadata, tags, lock } }))
    }
}

/// A blob's columns after its key.
pub(super) struct BlobColumns {
    pub refs: i64,
    pub due: Option<i64>,
    pub remaining: Option<i16>,
    pub missing: i16,
    pub content: Vec<u8>,
}

pub(super) fn blob_columns(blob: BlobRecord) -> BlobColumns {
    let refs = blob.references;
    let pending_deletion = blob.pending_deletion;
    let missing = blob.indexed_missing;
    // The columns are authoritative, so these fields are zeroed in the encoded record.
    let content = BlobRecord { references: 0, pending_deletion: None, indexed_missing: ZoneSet::EMPTY, content: blob.content };
    BlobColumns {
        refs: signed(refs),
        due: pending_deletion.map(|pending_deletion| signed(pending_deletion.due.0)),
        remaining: pending_deletion.map(|pending_deletion| i16::from(pending_deletion.remaining.bits())),
        missing: i16::from(missing.bits()),
        content: content.encode().to_vec(),
    }
}

/// Reads the [`BLOB`] columns, starting at column `first`.
pub(super) fn blob_record(row: &Row, first: usize) -> CatalogResult<BlobRecord> {
    let zones = |bits: i16| u8::try_from(bits).ok().and_then(ZoneSet::from_bits).ok_or_else(|| corrupt("a set of zones"));
    let content: &[u8] = row.get(first + 5);
    let record = BlobRecord::decode(&Bytes::copy_from_slice(content))?;
    let due: Option<i64> = row.get(first + 2);
    let remaining: Option<i16> = row.get(first + 3);
    let pending_deletion = match (due, remaining) {
        (Some(due), Some(remaining)) => Some(PendingDeletion { due: CatalogTime(unsigned(due)), remaining: zones(remaining)? }),
        _ => None,
    };
    Ok(BlobRecord {
        references: unsigned(row.get(first + 1)),
        pending_deletion,
        indexed_missing: zones(row.get(first + 4))?,
        content: record.content,
    })
}

/// A part's `content` column. The other columns are authoritative, so their fields are zeroed in the encoded record.
pub(super) fn part_content(etag: ETag, checksum: Option<Checksum>, extents: Vec<Extent>, salt: Option<Salt>) -> Vec<u8> {
    let written = Now { catalog: CatalogTime(0), wall: WallTime(0) };
    PartRecord { sequence: 0, written, length: 0, etag, checksum, extents, salt }.encode().to_vec()
}

/// The values of the [`USAGE`] columns.
pub(super) fn usage_fields(usage: &UsageRecord) -> [u64; USAGE.len()] {
    let mut usage = *usage;
    crate::state::migration::fields(&mut usage).map(|field| *field)
}

/// The inverse of [`usage_fields`].
pub(super) fn usage_record(values: [u64; USAGE.len()]) -> UsageRecord {
    let mut usage = UsageRecord::default();
    for (field, value) in crate::state::migration::fields(&mut usage).into_iter().zip(values) {
        *field = value;
    }
    usage
}
