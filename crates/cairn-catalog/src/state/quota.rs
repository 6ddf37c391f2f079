//! Bucket quotas. A commit that adds to a bucket is checked against the resulting usage. Existing data stays, and deletions
//! always succeed.

use cairn_types::BucketId;
use cairn_types::records::{BucketRecord, Quota, UsageRecord};

use super::Command;
use super::reader::{StateReader, record};
use super::tables::{BUCKETS, USAGE, bucket_key};
use crate::{CatalogError, CatalogResult};

/// A backend that stores only usage deltas presents this as the current usage, and checks the quota itself when it writes the
/// delta.
pub const USAGE_BASE: u64 = 1 << 62;

/// The bucket that a command may add to.
#[must_use]
pub fn growing_bucket(command: &Command) -> Option<BucketId> {
    match command {
        Command::PutVersion(request) => Some(request.bucket),
        Command::CopyVersion(request) => Some(request.bucket),
        Command::ImportKey(request) => Some(request.change.bucket),
        Command::RestoreVersion(request) => Some(request.row.bucket),
        Command::RestoreKept(request) => Some(request.bucket),
        Command::PutPart(request) => Some(request.upload.bucket),
        Command::CopyPart(request) => Some(request.upload.bucket),
        Command::CompleteUpload(request) => Some(request.upload.bucket),
        _ => None,
    }
}

/// A bucket's quota and its usage before a command.
pub(super) struct QuotaCheck {
    bucket: BucketId,
    quota: Quota,
    before: UsageRecord,
}

fn usage(reader: &(impl StateReader + ?Sized), bucket: BucketId) -> CatalogResult<UsageRecord> {
    Ok(record(reader, USAGE, &bucket_key(bucket))?.unwrap_or_default())
}

impl QuotaCheck {
    /// Returns `None` if there is nothing to check. A write to a bucket in the trash is rejected, because the client could not
    /// read it back.
    pub(super) fn before(reader: &(impl StateReader + ?Sized), command: &Command) -> CatalogResult<Option<Self>> {
        let Some(bucket) = growing_bucket(command) else { return Ok(None) };
        let Some(BucketRecord { quota, trashed, .. }) = record(reader, BUCKETS, &bucket_key(bucket))? else { return Ok(None) };
        if trashed.is_some() {
            return Err(CatalogError::NoSuchBucket);
        }
        if quota == Quota::default() {
            return Ok(None);
        }
        let before = usage(reader, bucket)?;
        if before.objects >= USAGE_BASE {
            // The backend checks the quota itself.
            return Ok(None);
        }
        Ok(Some(Self { bucket, quota, before }))
    }

    /// Checks the usage after the command.
    pub(super) fn check(&self, reader: &(impl StateReader + ?Sized)) -> CatalogResult<()> {
        let before = self.before;
        let after = usage(reader, self.bucket)?;
        let versions = |usage: UsageRecord| usage.objects.saturating_add(usage.noncurrent_versions);
        // An overwrite adds no object. Nor does a noncurrent version that becomes current, because the number of versions stays.
        let has_new_object = versions(after) > versions(before) && after.objects > before.objects;
        let has_more_bytes = after.total_bytes() > before.total_bytes();
        let exceeds = |count: u64, most: Option<u64>| most.is_some_and(|most| count > most);
        let exceeds_objects = has_new_object && exceeds(after.objects, self.quota.objects);
        let exceeds_bytes = has_more_bytes && exceeds(after.total_bytes(), self.quota.bytes);
        if exceeds_objects || exceeds_bytes {
            return Err(CatalogError::QuotaExceeded);
        }
        Ok(())
    }
}
