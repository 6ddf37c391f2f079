//! The keys of the rows in [`super::tables`]. These encodings are stored and never change.
//!
//! Integers are big-endian, so byte order is numeric order. An object key is stored as it is when nothing follows it, and escaped
//! and terminated otherwise. In both cases rows sort in the order of their object keys.

use bytes::Bytes;
use cairn_types::records::{InlineId, ManifestId, ZoneSet};
use cairn_types::{AccountId, BlobId, BucketId, CatalogTime, SessionId, TenantId, VersionId, WallTime, ZoneIndex};

use crate::{CatalogError, CatalogResult, IncompletePosition, PendingDeletionPosition};

/// Builds a row key.
#[derive(Default)]
pub struct Key(Vec<u8>);

impl Key {
    /// Starts with raw bytes.
    #[must_use]
    pub fn of(bytes: &[u8]) -> Self {
        Self(bytes.to_vec())
    }

    /// Starts with a number.
    #[must_use]
    pub fn number(number: u64) -> Self {
        Self::of(&number.to_be_bytes())
    }

    /// Appends raw bytes.
    #[must_use]
    pub fn then(mut self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self
    }

    /// Appends a number.
    #[must_use]
    pub fn then_number(self, number: u64) -> Self {
        self.then(&number.to_be_bytes())
    }

    /// Appends bytes so that more may follow: 0 is escaped as 0 255, and 0 0 is the terminator. The encoding preserves order and
    /// is prefix-free.
    #[must_use]
    pub fn then_escaped(mut self, bytes: &[u8]) -> Self {
        self = self.then_escaped_open(bytes);
        self.then(&[0, 0])
    }

    /// Like [`Key::then_escaped`] without the terminator, so the result is also a prefix of all longer strings.
    #[must_use]
    pub fn then_escaped_open(mut self, bytes: &[u8]) -> Self {
        for byte in bytes {
            self.0.push(*byte);
            if *byte == 0 {
                self.0.push(255);
            }
        }
        self
    }

    /// Returns the finished key.
    #[must_use]
    pub fn bytes(self) -> Bytes {
        Bytes::from(self.0)
    }
}

/// The smallest byte string after all that start with `prefix`; `None` if there is none.
#[must_use]
pub fn prefix_end(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte != 255)?;
    let mut end = prefix.get(..=last)?.to_vec();
    if let Some(byte) = end.last_mut() {
        *byte += 1;
    }
    Some(end)
}

fn invalid_key(table: &str) -> CatalogError {
    CatalogError::Corrupt(format!("invalid key in the table of {table}"))
}

/// Parses a key from the front.
struct Parts<'a>(&'a [u8]);

impl<'a> Parts<'a> {
    fn number(&mut self) -> Option<u64> {
        let (number, rest) = self.0.split_first_chunk::<8>()?;
        self.0 = rest;
        Some(u64::from_be_bytes(*number))
    }

    fn escaped(&mut self) -> Option<Vec<u8>> {
        let mut text = Vec::with_capacity(self.0.len());
        loop {
            match self.0 {
                [0, 255, rest @ ..] => {
                    text.push(0);
                    self.0 = rest;
                }
                [0, 0, rest @ ..] => {
                    self.0 = rest;
                    return Some(text);
                }
                [0, ..] | [] => return None,
                [byte, rest @ ..] => {
                    text.push(*byte);
                    self.0 = rest;
                }
            }
        }
    }

    /// Returns `value` if the whole key has been parsed.
    fn end<T>(&self, value: T) -> Option<T> {
        self.0.is_empty().then_some(value)
    }

    fn rest(self) -> &'a [u8] {
        self.0
    }
}

/// The key of a row in `CURRENT` or `NULL_VERSIONS`.
#[must_use]
pub fn current_key(bucket: BucketId, key: &[u8]) -> Bytes {
    Key::number(bucket.0).then(key).bytes()
}

/// The inverse of [`current_key`].
pub fn read_current_key(row: &[u8]) -> CatalogResult<(BucketId, &[u8])> {
    let mut parts = Parts(row);
    let bucket = parts.number().ok_or_else(|| invalid_key("current versions"))?;
    Ok((BucketId(bucket), parts.rest()))
}

/// The key of a row in `NONCURRENT`. The sequence number is inverted, so that a key's newest version sorts first.
#[must_use]
pub fn noncurrent_key(bucket: BucketId, key: &[u8], sequence: u64) -> Bytes {
    Key::number(bucket.0).then_escaped(key).then_number(!sequence).bytes()
}

/// The key of a row in `FOREIGN_IDS`.
#[must_use]
pub fn foreign_id_key(bucket: BucketId, key: &[u8], id: VersionId) -> Bytes {
    Key::number(bucket.0).then_escaped(key).then(id.to_string().as_bytes()).bytes()
}

/// The parts of a key of `NONCURRENT` or `UPLOADS`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NumberedKey {
    /// The bucket.
    pub bucket: BucketId,
    /// The object key.
    pub key: Vec<u8>,
    /// The sequence number of the version, or the number of the upload.
    pub number: u64,
}

/// The inverse of [`noncurrent_key`].
pub fn read_noncurrent_key(row: &[u8]) -> CatalogResult<NumberedKey> {
    let mut parts = Parts(row);
    let mut read = || {
        let bucket = BucketId(parts.number()?);
        let key = parts.escaped()?;
        let number = !parts.number()?;
        parts.end(NumberedKey { bucket, key, number })
    };
    read().ok_or_else(|| invalid_key("other versions"))
}

/// The key of a row in `KEPT`. It starts like the row's key in `NONCURRENT`. The SQL function `keep_version` builds it too.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeptKey {
    /// The bucket.
    pub bucket: BucketId,
    /// The object key.
    pub key: Vec<u8>,
    /// The sequence number of the version.
    pub sequence: u64,
    /// See [`crate::KeptId::until`].
    pub until: WallTime,
    /// When the version was removed.
    pub removed: CatalogTime,
}

impl KeptKey {
    /// The key in `KEPT`.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let version = Key::number(self.bucket.0).then_escaped(&self.key).then_number(!self.sequence);
        version.then_number(self.until.0).then_number(self.removed.0).bytes()
    }

    /// The inverse of [`KeptKey::encode`].
    pub fn decode(row: &[u8]) -> CatalogResult<Self> {
        let mut parts = Parts(row);
        let mut read = || {
            let bucket = BucketId(parts.number()?);
            let key = parts.escaped()?;
            let sequence = !parts.number()?;
            let until = WallTime(parts.number()?);
            let removed = CatalogTime(parts.number()?);
            parts.end(Self { bucket, key, sequence, until, removed })
        };
        read().ok_or_else(|| invalid_key("kept versions"))
    }

    /// The key in `KEPT_QUEUE`: the bucket, the descending time of the removal, the descending sequence and the key in `KEPT`.
    #[must_use]
    pub fn in_queue(&self) -> Bytes {
        Key::of(&Self::queue_from(self.bucket, self.removed)).then_number(!self.sequence).then(&self.encode()).bytes()
    }

    /// The inverse of [`KeptKey::in_queue`].
    pub fn decode_from_queue(row: &[u8]) -> CatalogResult<Self> {
        Self::decode(row.get(24..).unwrap_or_default())
    }

    /// The lower bound in `KEPT_QUEUE` of the versions that were removed at or before this time.
    #[must_use]
    pub fn queue_from(bucket: BucketId, removed: CatalogTime) -> Bytes {
        Key::number(bucket.0).then_number(!removed.0).bytes()
    }
}

/// The key of a row in `UPLOADS`.
#[must_use]
pub fn upload_key(bucket: BucketId, key: &[u8], upload: u64) -> Bytes {
    Key::number(bucket.0).then_escaped(key).then_number(upload).bytes()
}

/// The inverse of [`upload_key`].
pub fn read_upload_key(row: &[u8]) -> CatalogResult<NumberedKey> {
    // Same layout as a noncurrent key, except that the number is not inverted.
    let parts = read_noncurrent_key(row).map_err(|_| invalid_key("uploads"))?;
    Ok(NumberedKey { number: !parts.number, ..parts })
}

/// The prefix of an object key's rows in `NONCURRENT` or `UPLOADS`.
#[must_use]
pub fn rows_of_key(bucket: BucketId, key: &[u8]) -> Bytes {
    Key::number(bucket.0).then_escaped(key).bytes()
}

/// The lower bound of the rows of this and all later object keys in `NONCURRENT` or `UPLOADS`.
#[must_use]
pub fn rows_from_key(bucket: BucketId, key: &[u8]) -> Bytes {
    Key::number(bucket.0).then_escaped_open(key).bytes()
}

/// The key of a row in `INLINE`.
#[must_use]
pub fn inline_key(id: InlineId) -> Bytes {
    Key::number(id.0).bytes()
}

/// The key of a row in `BLOBS`.
#[must_use]
pub fn blob_key(id: BlobId) -> Bytes {
    Bytes::copy_from_slice(&id.encode())
}

/// The inverse of [`blob_key`].
pub fn read_blob_key(row: &[u8]) -> CatalogResult<BlobId> {
    row.try_into().map(BlobId::decode).map_err(|_| invalid_key("blobs"))
}

/// The key of a row in `INCOMPLETE`.
#[must_use]
pub fn incomplete_key(position: IncompletePosition) -> Bytes {
    Key::of(&[position.missing.bits()]).then(&position.blob.encode()).bytes()
}

/// The inverse of [`incomplete_key`].
pub fn read_incomplete_key(row: &[u8]) -> CatalogResult<IncompletePosition> {
    let read = || {
        let (bits, blob) = row.split_first()?;
        Some(IncompletePosition { missing: ZoneSet::from_bits(*bits)?, blob: BlobId::decode(blob.try_into().ok()?) })
    };
    read().ok_or_else(|| invalid_key("under-replicated blobs"))
}

/// The key of a row in `PENDING_DELETION`.
#[must_use]
pub fn pending_deletion_key(position: PendingDeletionPosition) -> Bytes {
    Key::of(&[position.remaining.bits()]).then_number(position.due.0).then(&position.blob.encode()).bytes()
}

/// The inverse of [`pending_deletion_key`].
pub fn read_pending_deletion_key(row: &[u8]) -> CatalogResult<PendingDeletionPosition> {
    let read = || {
        let (bits, rest) = row.split_first()?;
        let mut parts = Parts(rest);
        let due = CatalogTime(parts.number()?);
        let blob = BlobId::decode(parts.rest().try_into().ok()?);
        Some(PendingDeletionPosition { remaining: ZoneSet::from_bits(*bits)?, due, blob })
    };
    read().ok_or_else(|| invalid_key("blobs pending deletion"))
}

/// The key of a row in `MANIFESTS` or `COMPLETED`, and the prefix of rows in `PARTS`. Manifests and uploads share one number
/// space.
#[must_use]
pub fn owner_key(owner: ManifestId) -> Bytes {
    Key::number(owner.0).bytes()
}

/// The inverse of [`owner_key`].
pub fn read_owner_key(row: &[u8]) -> CatalogResult<ManifestId> {
    row.try_into().map(|number| ManifestId(u64::from_be_bytes(number))).map_err(|_| invalid_key("manifests"))
}

/// The key of a row in `PARTS`.
#[must_use]
pub fn part_key(owner: ManifestId, number: u32) -> Bytes {
    Key::number(owner.0).then(&number.to_be_bytes()).bytes()
}

/// The inverse of [`part_key`].
pub fn read_part_key(row: &[u8]) -> CatalogResult<(ManifestId, u32)> {
    let mut parts = Parts(row);
    let owner = parts.number().ok_or_else(|| invalid_key("parts"))?;
    let number = parts.rest().try_into().map_err(|_| invalid_key("parts"))?;
    Ok((ManifestId(owner), u32::from_be_bytes(number)))
}

/// The key of a row in `ABANDONED` or `COMPLETED_DUE`.
#[must_use]
pub fn due_key(due: CatalogTime, owner: ManifestId) -> Bytes {
    Key::number(due.0).then_number(owner.0).bytes()
}

/// The inverse of [`due_key`].
pub fn read_due_key(row: &[u8]) -> CatalogResult<(CatalogTime, ManifestId)> {
    let mut parts = Parts(row);
    let mut read = || {
        let due = CatalogTime(parts.number()?);
        let owner = ManifestId(parts.number()?);
        parts.end((due, owner))
    };
    read().ok_or_else(|| invalid_key("due times"))
}

/// The key of a row in `SESSIONS`.
#[must_use]
pub fn session_key(session: SessionId) -> Bytes {
    Key::number(session.0).bytes()
}

/// The key of a row in `ZONES`.
#[must_use]
pub fn zone_key(zone: ZoneIndex) -> Bytes {
    Bytes::copy_from_slice(&[zone.0])
}

/// The key of a row in `RETAINED`. The time is rounded up to a whole day, to keep the table small. The day is inverted, so that
/// the latest one sorts first.
#[must_use]
pub fn retained_key(bucket: BucketId, until: CatalogTime) -> Bytes {
    Key::number(bucket.0).then_number(!until.0.div_ceil(DAY_MS)).bytes()
}

/// The inverse of [`retained_key`].
pub fn read_retained_key(key: &[u8]) -> CatalogResult<CatalogTime> {
    let descending = key.get(8..).ok_or_else(|| invalid_key("retention days"))?;
    let days = !read_number(descending)?;
    Ok(CatalogTime(days.saturating_mul(DAY_MS)))
}

const DAY_MS: u64 = 24 * 3600 * 1000;

/// The key of a row in `BUCKETS` or `USAGE`, and the prefix of a bucket's rows in other tables.
#[must_use]
pub fn bucket_key(bucket: BucketId) -> Bytes {
    Key::number(bucket.0).bytes()
}

/// The key of a row in `STORE_SETTINGS`.
#[must_use]
pub fn store_setting_key(kind: u8, name: &str) -> Bytes {
    Key::of(&[kind]).then(name.as_bytes()).bytes()
}

/// The inverse of [`store_setting_key`].
pub fn read_store_setting_key(row: &[u8]) -> CatalogResult<(u8, &str)> {
    let parts = row.split_first().and_then(|(kind, name)| Some((*kind, std::str::from_utf8(name).ok()?)));
    parts.ok_or_else(|| CatalogError::Corrupt("a store setting has an invalid name".to_owned()))
}

/// The key of a row in `BUCKET_CONFIG`.
#[must_use]
pub fn bucket_config_key(bucket: BucketId, kind: u8) -> Bytes {
    Key::number(bucket.0).then(&[kind]).bytes()
}

/// The inverse of [`bucket_config_key`].
pub fn read_bucket_config_key(row: &[u8]) -> CatalogResult<(BucketId, u8)> {
    let mut parts = Parts(row);
    match (parts.number(), parts.rest()) {
        (Some(bucket), [kind]) => Ok((BucketId(bucket), *kind)),
        _ => Err(invalid_key("bucket configuration")),
    }
}

/// The key of a row in `BUCKET_NAMES`.
#[must_use]
pub fn bucket_name_key(tenant: TenantId, name: &[u8]) -> Bytes {
    Key::number(tenant.0).then(name).bytes()
}

/// The key of a row in `TENANTS`.
#[must_use]
pub fn tenant_key(tenant: TenantId) -> Bytes {
    Key::number(tenant.0).bytes()
}

/// The key of a row in `ACCOUNTS`, and the prefix of an account's rows in other tables.
#[must_use]
pub fn account_key(account: AccountId) -> Bytes {
    Bytes::copy_from_slice(&account.0)
}

/// Decodes a key or value that is one 8-byte number.
pub fn read_number(row: &[u8]) -> CatalogResult<u64> {
    row.try_into().map(u64::from_be_bytes).map_err(|_| CatalogError::Corrupt("invalid number".to_owned()))
}

/// The inverse of [`read_number`].
#[must_use]
pub fn number_value(number: u64) -> Bytes {
    Bytes::copy_from_slice(&number.to_be_bytes())
}
