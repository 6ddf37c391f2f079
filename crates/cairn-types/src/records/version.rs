//! Object versions and the location of their data.

use std::time::Duration;

use bytes::Bytes;

use crate::codec::{DecodeError, Field, Problem, Record, fields, numbered, take_byte, transparent};
use crate::ids::BlobId;
use crate::object::{Checksum, ChecksumAlgorithm, ChecksumType, ETag, ObjectMetadata, VersionId};
use crate::records::lock::{LockRefusal, ObjectLock};
use crate::time::{CatalogTime, Now, WallTime};

/// The id of a body that is stored in the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct InlineId(pub u64);

/// The id of a completed upload's parts. The upload uses the same number before completion.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ManifestId(pub u64);

/// A range of an object's or part's data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Extent {
    /// All bytes of an inline body.
    Inline {
        /// The inline body.
        id: InlineId,
        /// Bytes in it.
        length: u64,
    },
    /// A range of a blob's data.
    Blob {
        /// The blob.
        id: BlobId,
        /// Where in the blob's data it starts.
        offset: u64,
        /// Bytes; at least 1.
        length: u64,
    },
}

impl Extent {
    /// Bytes in it.
    #[must_use]
    pub fn length(&self) -> u64 {
        match self {
            Self::Inline { length, .. } | Self::Blob { length, .. } => *length,
        }
    }
}

/// The location of a version's data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// The version is empty.
    Empty,
    /// In the catalog.
    Inline(InlineId),
    /// In these extents, in order.
    Extents(Vec<Extent>),
    /// In the parts of a completed upload, which copies of the object share.
    Manifest {
        /// The manifest.
        id: ManifestId,
        /// How many parts.
        part_count: u32,
    },
}

/// The S3 storage classes. A class selects only the layout of its data ([`super::StorageClassRecord`]).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum StorageClass {
    /// `STANDARD`, which S3 does not show in headers.
    #[default]
    Standard,
    /// `REDUCED_REDUNDANCY`.
    ReducedRedundancy,
    /// `STANDARD_IA`.
    StandardInfrequentAccess,
    /// `ONEZONE_IA`.
    OneZoneInfrequentAccess,
    /// `INTELLIGENT_TIERING`.
    IntelligentTiering,
    /// `GLACIER`.
    Glacier,
    /// `GLACIER_IR`.
    GlacierInstantRetrieval,
    /// `DEEP_ARCHIVE`.
    DeepArchive,
}

numbered!(StorageClass, "a storage class" {
    0 => Standard,
    1 => ReducedRedundancy,
    2 => StandardInfrequentAccess,
    3 => OneZoneInfrequentAccess,
    4 => IntelligentTiering,
    5 => Glacier,
    6 => GlacierInstantRetrieval,
    7 => DeepArchive,
});

impl StorageClass {
    /// All classes.
    pub const ALL: [Self; 8] = [
        Self::Standard,
        Self::ReducedRedundancy,
        Self::StandardInfrequentAccess,
        Self::OneZoneInfrequentAccess,
        Self::IntelligentTiering,
        Self::Glacier,
        Self::GlacierInstantRetrieval,
        Self::DeepArchive,
    ];

    /// Finds a class as an administrator types it, in any letter case. The error lists the classes.
    pub fn parse_typed(text: &str) -> Result<Self, String> {
        let name = text.trim().to_ascii_uppercase().replace(['-', ' '], "_");
        let unknown = || format!("there is no storage class {text:?}. Use one of {}", Self::ALL.map(Self::name).join(", "));
        Self::ALL.into_iter().find(|class| class.name() == name).ok_or_else(unknown)
    }

    /// Whether AWS requires a restore before a read.
    #[must_use]
    pub fn is_archive(self) -> bool {
        matches!(self, Self::Glacier | Self::DeepArchive)
    }

    /// S3's name, as in `x-amz-storage-class`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Standard => "STANDARD",
            Self::ReducedRedundancy => "REDUCED_REDUNDANCY",
            Self::StandardInfrequentAccess => "STANDARD_IA",
            Self::OneZoneInfrequentAccess => "ONEZONE_IA",
            Self::IntelligentTiering => "INTELLIGENT_TIERING",
            Self::Glacier => "GLACIER",
            Self::GlacierInstantRetrieval => "GLACIER_IR",
            Self::DeepArchive => "DEEP_ARCHIVE",
        }
    }
}

/// The part of a version that listings show. It can be decoded without the rest of the row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VersionSummary {
    /// The catalog's sequence number. It orders a key's versions, and distinguishes this one from any other with the same key and
    /// version id.
    pub sequence: u64,
    /// Its version id.
    pub id: VersionId,
    /// When it was written, for clients.
    pub last_modified: WallTime,
    /// When it was written, for retention and lifecycle (T1).
    pub created: CatalogTime,
    /// Its length in bytes.
    pub length: u64,
    /// Its ETag.
    pub etag: ETag,
    /// Its checksum.
    pub checksum: Option<Checksum>,
    /// Its storage class.
    pub storage_class: StorageClass,
}

/// The part of a version that listings do not show.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VersionDetails {
    /// Where its bytes are.
    pub body: Body,
    /// The headers it keeps.
    pub metadata: ObjectMetadata,
    /// Its tags in the order of their names.
    pub tags: Vec<(String, String)>,
    /// Its Object Lock state as stored; see [`VersionRecord::lock`].
    pub lock: Option<ObjectLock>,
}

/// A version. Its owner is its bucket's owner (S3's "bucket owner enforced").
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VersionRecord {
    /// What listings show.
    pub summary: VersionSummary,
    /// The rest.
    pub details: VersionDetails,
}

/// A delete marker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MarkerRecord {
    /// The catalog's sequence.
    pub sequence: u64,
    /// Its version id.
    pub id: VersionId,
    /// When it was created, for clients.
    pub last_modified: WallTime,
    /// When it was created, for lifecycle (T1).
    pub created: CatalogTime,
}

/// A row of the current or the noncurrent versions table. Both use the same encoding, so a version moves between them unchanged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VersionRow<Version = VersionRecord> {
    /// A version.
    Version(Version),
    /// A delete marker.
    Marker(MarkerRecord),
}

impl VersionRow<VersionSummary> {
    /// Decodes only what listings show.
    pub fn decode_summary(bytes: &Bytes) -> Result<Self, DecodeError> {
        let mut from = bytes.clone();
        let mut read = || match take_byte(&mut from)? {
            1 => match take_byte(&mut from)? {
                KIND_VERSION => VersionSummary::read(&mut from).map(Self::Version),
                KIND_MARKER => MarkerRecord::read(&mut from).map(Self::Marker),
                _ => Err(Problem::Value("the kind")),
            },
            other => Err(Problem::Format(other)),
        };
        read().map_err(|problem| DecodeError { record: <VersionRow as Record>::NAME, problem })
    }

    /// The catalog's sequence.
    #[must_use]
    pub fn sequence(&self) -> u64 {
        match self {
            Self::Version(version) => version.sequence,
            Self::Marker(marker) => marker.sequence,
        }
    }

    /// Its version id.
    #[must_use]
    pub fn id(&self) -> VersionId {
        match self {
            Self::Version(version) => version.id,
            Self::Marker(marker) => marker.id,
        }
    }
}

const KIND_VERSION: u8 = 0;
const KIND_MARKER: u8 = 1;

impl Record for VersionRow {
    const NAME: &'static str = "version";
    const FORMAT: u8 = 1;

    fn write_fields(&self, out: &mut Vec<u8>) {
        match self {
            Self::Version(version) => {
                out.push(KIND_VERSION);
                version.summary.write(out);
                version.details.write(out);
            }
            Self::Marker(marker) => {
                out.push(KIND_MARKER);
                marker.write(out);
            }
        }
    }

    fn read_fields(format: u8, from: &mut Bytes) -> Result<Self, Problem> {
        if format != 1 {
            return Err(Problem::Format(format));
        }
        match take_byte(from)? {
            KIND_VERSION => Ok(Self::Version(VersionRecord { summary: Field::read(from)?, details: Field::read(from)? })),
            KIND_MARKER => MarkerRecord::read(from).map(Self::Marker),
            _ => Err(Problem::Value("the kind")),
        }
    }
}

fields!(VersionSummary { sequence, id, last_modified, created, length, etag, checksum, storage_class });
fields!(VersionDetails { body, metadata, tags, lock });
fields!(MarkerRecord { sequence, id, last_modified, created });

fields!(ETag { digest, part_count });
transparent!(InlineId, ManifestId);
numbered!(Extent, "an extent" { 0 => Inline { id, length }, 1 => Blob { id, offset, length } });
numbered!(Body, "a body" { 0 => Empty, 1 => Inline(id), 2 => Extents(extents), 3 => Manifest { id, part_count } });
numbered!(VersionId, "a version's id" { 0 => Null, 1 => Id(bytes), 2 => Foreign(text) });

numbered!(ChecksumAlgorithm, "a checksum's algorithm" {
    1 => Crc32,
    2 => Crc32c,
    3 => Crc64Nvme,
    4 => Sha1,
    5 => Sha256,
    6 => Sha512,
    7 => Md5,
    8 => Xxhash64,
    9 => Xxhash3,
    10 => Xxhash128,
});

numbered!(ChecksumType, "a checksum's type" { 1 => FullObject, 2 => Composite });

/// Precedes a sealed checksum, together with its tag. No algorithm has this number.
const SEALED: u8 = 0x80;

impl Field for Checksum {
    fn write(&self, out: &mut Vec<u8>) {
        if let Some(tag) = self.seal() {
            out.push(SEALED);
            tag.write(out);
        }
        self.algorithm().write(out);
        self.part_count().write(out);
        out.extend_from_slice(self.value());
    }

    fn read(from: &mut Bytes) -> Result<Self, Problem> {
        let mut seal = None;
        if from.first() == Some(&SEALED) {
            take_byte(from)?;
            seal = Some(Field::read(from)?);
        }
        let algorithm = ChecksumAlgorithm::read(from)?;
        let part_count = u32::read(from)?;
        let length = algorithm.length();
        if length > from.len() {
            return Err(Problem::Short);
        }
        let value = from.split_to(length);
        let checksum = match part_count {
            0 => Self::full_object(algorithm, &value),
            count => Self::composite(algorithm, &value, count),
        };
        checksum.and_then(|checksum| checksum.with_value(&value, seal)).ok_or(Problem::Value("a checksum"))
    }
}

/// Set in the header bitmap if extended attributes follow. Release 0.1.0 rejects a record with this bit, so it cannot serve a
/// version and ignore its attributes.
const HAS_ATTRIBUTES: u8 = 0x80;

impl Field for ObjectMetadata {
    fn write(&self, out: &mut Vec<u8>) {
        let headers = self.headers();
        // One byte records which headers are present. Most objects have one or none.
        let mut bits = 0_u8;
        for (bit, header) in headers.iter().enumerate() {
            if header.is_some() {
                bits |= 1 << bit;
            }
        }
        out.push(if self.attributes.is_empty() { bits } else { bits | HAS_ATTRIBUTES });
        for header in headers.into_iter().flatten() {
            header.write(out);
        }
        self.user.write(out);
        if !self.attributes.is_empty() {
            self.attributes.write(out);
        }
    }

    fn read(from: &mut Bytes) -> Result<Self, Problem> {
        let bits = take_byte(from)?;
        let mut next = |bit: u8| {
            if bits & 1 << bit == 0 { Ok(None) } else { Bytes::read(from).map(Some) }
        };
        let mut metadata = Self {
            content_type: next(0)?,
            content_encoding: next(1)?,
            content_disposition: next(2)?,
            content_language: next(3)?,
            cache_control: next(4)?,
            expires: next(5)?,
            website_redirect_location: next(6)?,
            ..Self::default()
        };
        metadata.user = Field::read(from)?;
        if bits & HAS_ATTRIBUTES != 0 {
            metadata.attributes = Field::read(from)?;
            if metadata.attributes.is_empty() {
                return Err(Problem::Value("the extended attributes"));
            }
        }
        Ok(metadata)
    }
}

impl ObjectMetadata {
    /// In the order on disk.
    fn headers(&self) -> [Option<&Bytes>; 7] {
        [
            self.content_type.as_ref(),
            self.content_encoding.as_ref(),
            self.content_disposition.as_ref(),
            self.content_language.as_ref(),
            self.cache_control.as_ref(),
            self.expires.as_ref(),
            self.website_redirect_location.as_ref(),
        ]
    }
}

impl VersionRecord {
    /// When the version was written.
    #[must_use]
    pub fn written(&self) -> Now {
        Now { catalog: self.summary.created, wall: self.summary.last_modified }
    }

    /// The lock that is in force and that clients see.
    #[must_use]
    pub fn lock(&self) -> Option<ObjectLock> {
        let mut lock = self.details.lock?;
        if let Some(retention) = &mut lock.retention {
            retention.until = retention.corrected_date(self.written()).unwrap_or(retention.until);
        }
        Some(lock)
    }

    /// Stores a lock that the caller has validated.
    ///
    /// A retention is measured from the version's creation. If the wall clock was ahead at the creation or is behind now, that
    /// period would end too soon. In that case this moves the version's creation to a later catalog time.
    pub fn set_lock(&mut self, lock: Option<ObjectLock>, now: Now) {
        let before = self.lock().and_then(|lock| lock.retention);
        self.details.lock = lock;
        let Some(retention) = lock.and_then(|lock| lock.retention) else { return };
        let deadline_from = |start: Now| retention.deadline(start, start);
        if before != Some(retention) && deadline_from(now).since(deadline_from(self.written())) > Now::TOLERANCE {
            let created = deadline_from(now).before(retention.until.since(self.summary.last_modified));
            self.summary.created = self.summary.created.max(created);
        }
        // By chance, the date can look like a wrong one from an old release, which `lock` would correct. Moving the creation by
        // 1 ms prevents that.
        if retention.corrected_date(self.written()).is_some() {
            self.summary.created = self.summary.created.after(Duration::from_millis(1));
        }
    }

    /// Checks that the version may be deleted now (K3).
    pub fn check_removal(&self, now: Now, bypasses_governance: bool) -> Result<(), LockRefusal> {
        self.lock().unwrap_or_default().check_removal(self.written(), now, bypasses_governance)
    }
}
