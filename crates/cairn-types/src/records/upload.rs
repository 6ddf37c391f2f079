//! Multipart uploads, their parts, and the manifests that they become.

use bytes::Bytes;

use crate::codec::{Field, Problem, Record, fields, record, validated};
use crate::ids::BucketId;
use crate::object::{Checksum, ChecksumAlgorithm, ChecksumType, ETag, ObjectKey, ObjectMetadata, VersionId};
use crate::records::encryption::Salt;
use crate::records::lock::ObjectLock;
use crate::records::version::{Extent, StorageClass};
use crate::time::Now;

/// The attributes that an upload passes on to its version.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct UploadAttributes {
    /// The headers to keep.
    pub metadata: ObjectMetadata,
    /// The tags to keep.
    pub tags: Vec<(String, String)>,
    /// The storage class.
    pub storage_class: StorageClass,
    /// The parts' checksum algorithm, and the type of the object's checksum.
    pub checksum: Option<(ChecksumAlgorithm, ChecksumType)>,
    /// Its own Object Lock settings, which override the bucket's default.
    pub lock: Option<ObjectLock>,
}

/// An open upload. Its row is keyed by bucket, object key and upload number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UploadRecord {
    /// Makes its id unguessable.
    pub nonce: [u8; 8],
    /// The account that initiated it.
    pub initiator: [u8; 32],
    /// When it was initiated.
    pub initiated: Now,
    /// The attributes of its future version.
    pub attributes: UploadAttributes,
}

/// A part of an open upload or of a manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartRecord {
    /// The catalog's sequence number, which distinguishes this part from others with the same part number.
    pub sequence: u64,
    /// When it was written.
    pub written: Now,
    /// Its length in bytes.
    pub length: u64,
    /// Its ETag.
    pub etag: ETag,
    /// Its checksum.
    pub checksum: Option<Checksum>,
    /// Where its bytes are.
    pub extents: Vec<Extent>,
    /// The salt of its frame key, if it is encrypted (C2). Its extents are then longer than [`PartRecord::length`].
    pub salt: Option<Salt>,
}

/// Consecutive parts of equal length, whose offsets can be computed. Their numbers increase by a constant step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartRun {
    /// The number of parts.
    pub count: u32,
    /// The first one's number.
    pub first_number: u32,
    /// The difference between consecutive part numbers, at least 1.
    pub step: u32,
    /// Bytes in each.
    pub length: u64,
}

/// The parts of a completed upload, shared by all versions with that body. Only the reference count changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManifestRecord {
    /// How many versions share it. A manifest with none is abandoned.
    pub references: u64,
    /// Its parts in order.
    pub runs: Vec<PartRun>,
}

/// Where a part lies in its object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartSpan {
    /// Its position among the object's parts, from 0.
    pub ordinal: u32,
    /// Its part number, 1 to 10,000. Numbers increase with the ordinal and may have gaps.
    pub number: u32,
    /// Where it starts in the object.
    pub offset: u64,
    /// Bytes; may be 0.
    pub length: u64,
}

impl ManifestRecord {
    /// A manifest with one reference, of (number, length) pairs in increasing order of number.
    #[must_use]
    pub fn new(parts: impl IntoIterator<Item = (u32, u64)>) -> Self {
        let mut runs: Vec<PartRun> = Vec::new();
        for (number, length) in parts {
            if let Some(run) = runs.last_mut().filter(|run| run.length == length) {
                // Numbers increase, so this does not underflow.
                let step = number.saturating_sub(run.last_number());
                if run.count == 1 || run.step == step {
                    run.step = step;
                    run.count += 1;
                    continue;
                }
            }
            runs.push(PartRun { count: 1, first_number: number, step: 1, length });
        }
        Self { references: 1, runs }
    }

    /// How many parts.
    #[must_use]
    pub fn part_count(&self) -> u32 {
        self.runs.iter().fold(0, |sum, run| sum.saturating_add(run.count))
    }

    /// Bytes in all parts together.
    #[must_use]
    pub fn length(&self) -> u64 {
        self.runs.iter().fold(0, |sum, run| sum.saturating_add(run.length.saturating_mul(u64::from(run.count))))
    }

    /// The parts in order, starting with the one that holds byte `offset`. Finding it costs O(runs), not O(parts).
    pub fn spans_from(&self, offset: u64) -> impl Iterator<Item = PartSpan> {
        self.spans_where(move |run_offset, run| {
            // Skips the parts of a run that end at or before the offset.
            match offset.checked_sub(run_offset) {
                None => 0,
                Some(_) if run.length == 0 => run.count,
                Some(within) => u32::try_from(within / run.length).unwrap_or(u32::MAX).min(run.count),
            }
        })
    }

    /// The parts in order, from this ordinal on.
    pub fn spans_from_ordinal(&self, ordinal: u32) -> impl Iterator<Item = PartSpan> {
        let mut before: u32 = 0;
        self.spans_where(move |_, run| {
            let skip = ordinal.saturating_sub(before).min(run.count);
            before = before.saturating_add(run.count);
            skip
        })
    }

    /// The parts in order. `skip` gets each run with its offset in the object, and returns how many of its first parts to omit.
    fn spans_where(&self, mut skip: impl FnMut(u64, &PartRun) -> u32) -> impl Iterator<Item = PartSpan> {
        let mut ordinal: u32 = 0;
        let mut offset: u64 = 0;
        self.runs.iter().flat_map(move |run| {
            let first_ordinal = ordinal;
            let first_offset = offset;
            ordinal = ordinal.saturating_add(run.count);
            offset = offset.saturating_add(run.length.saturating_mul(u64::from(run.count)));
            (skip(first_offset, run)..run.count).map(move |index| PartSpan {
                ordinal: first_ordinal.saturating_add(index),
                number: run.first_number.saturating_add(run.step.saturating_mul(index)),
                offset: first_offset.saturating_add(run.length.saturating_mul(u64::from(index))),
                length: run.length,
            })
        })
    }
}

impl PartRun {
    fn last_number(&self) -> u32 {
        self.first_number.saturating_add(self.step.saturating_mul(self.count.saturating_sub(1)))
    }
}

/// The result of a completed upload, kept for a while so that a retried completion gets the same response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompletedRecord {
    /// The bucket.
    pub bucket: BucketId,
    /// The object's key.
    pub key: ObjectKey,
    /// The nonce of the upload's id.
    pub nonce: [u8; 8],
    /// A digest of the numbers and sequences of the listed parts.
    pub parts_digest: [u8; 16],
    /// The version that was created.
    pub version_id: VersionId,
    /// Its sequence.
    pub sequence: u64,
    /// Its length, bytes.
    pub length: u64,
    /// When it was completed.
    pub completed: Now,
    /// Its ETag.
    pub etag: ETag,
    /// Its checksum.
    pub checksum: Option<Checksum>,
}

/// Unreferenced parts, which are reaped a few at a time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AbandonedRecord {
    /// The bucket whose usage still includes them. `None` for a manifest's parts, which were counted with their versions.
    pub bucket: Option<BucketId>,
}

validated!(ObjectKey, "a key");

impl Record for UploadRecord {
    const NAME: &'static str = "upload";
    const FORMAT: u8 = 2;

    /// Format 1 has no Object Lock.
    fn format(&self) -> u8 {
        if self.attributes.lock.is_some() { 2 } else { 1 }
    }

    fn write_fields(&self, out: &mut Vec<u8>) {
        let Self { nonce, initiator, initiated, attributes } = self;
        let UploadAttributes { metadata, tags, storage_class, checksum, lock } = attributes;
        nonce.write(out);
        initiator.write(out);
        initiated.write(out);
        metadata.write(out);
        tags.write(out);
        storage_class.write(out);
        checksum.write(out);
        if let Some(lock) = lock {
            lock.write(out);
        }
    }

    fn read_fields(format: u8, from: &mut Bytes) -> Result<Self, Problem> {
        let nonce = Field::read(from)?;
        let initiator = Field::read(from)?;
        let initiated = Field::read(from)?;
        let metadata = Field::read(from)?;
        let tags = Field::read(from)?;
        let storage_class = Field::read(from)?;
        let checksum = Field::read(from)?;
        let lock = match format {
            1 => None,
            2 => Some(Field::read(from)?),
            other => return Err(Problem::Format(other)),
        };
        Ok(Self { nonce, initiator, initiated, attributes: UploadAttributes { metadata, tags, storage_class, checksum, lock } })
    }
}

impl Record for PartRecord {
    const NAME: &'static str = "part";
    const FORMAT: u8 = 2;

    /// Format 1 has no encryption.
    fn format(&self) -> u8 {
        if self.salt.is_some() { 2 } else { 1 }
    }

    fn write_fields(&self, out: &mut Vec<u8>) {
        let Self { sequence, written, length, etag, checksum, extents, salt } = self;
        sequence.write(out);
        written.write(out);
        length.write(out);
        etag.write(out);
        checksum.write(out);
        extents.write(out);
        if let Some(salt) = salt {
            salt.write(out);
        }
    }

    fn read_fields(format: u8, from: &mut Bytes) -> Result<Self, Problem> {
        if !(1..=2).contains(&format) {
            return Err(Problem::Format(format));
        }
        Ok(Self {
            sequence: Field::read(from)?,
            written: Field::read(from)?,
            length: Field::read(from)?,
            etag: Field::read(from)?,
            checksum: Field::read(from)?,
            extents: Field::read(from)?,
            salt: if format == 2 { Some(Field::read(from)?) } else { None },
        })
    }
}

fields!(PartRun { count, first_number, step, length });
fields!(ManifestRecord { references, runs });
fields!(CompletedRecord { bucket, key, nonce, parts_digest, version_id, sequence, length, completed, etag, checksum });
fields!(AbandonedRecord { bucket });
record!(ManifestRecord, "manifest");
record!(CompletedRecord, "completed upload");
record!(AbandonedRecord, "abandoned parts");
