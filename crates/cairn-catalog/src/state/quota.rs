//! What may come into a bucket, and how much of it: judged in the commit that adds to it, by the usage that the commit leaves behind. What was there before stays, and deletions are never refused.

use cairn_types::BucketId;
use cairn_types::records::{BucketRecord, Quota, UsageRecord};

use super::Command;
use super::reader::{StateReader, record};
use super::tables::{BUCKETS, USAGE, bucket_key};
use crate::{CatalogError, CatalogResult};

/// An engine that writes differences only has commands count from here; then it judges itself, where it writes them.
pub const USAGE_BASE: u64 = 1 << 62;

/// The bucket that a command may add to.
#[must_use]
pub fn bucket_that_grows(command: &Command) -> Option<BucketId> {
    match command {
        Command::PutVersion(request) => Some(request.bucket),
        Command::CopyVersion(request) => Some(request.bucket),
        Command::PutPart(request) => Some(request.upload.bucket),
        Command::CopyPart(request) => Some(request.upload.bucket),
        Command::CompleteUpload(request) => Some(request.upload.bucket),
        _ => None,
    }
}

/// A bucket with a quota, before something is added to it.
pub(super) struct Bounded {
    bucket: BucketId,
    quota: Quota,
    before: UsageRecord,
}

fn usage(reader: &(impl StateReader + ?Sized), bucket: BucketId) -> CatalogResult<UsageRecord> {
    Ok(record(reader, USAGE, &bucket_key(bucket))?.unwrap_or_default())
}

impl Bounded {
    /// `None` where nothing is to be judged. Nothing comes into a bucket in the trash: whoever was told so would not find it again.
    pub(super) fn before(reader: &(impl StateReader + ?Sized), command: &Command) -> CatalogResult<Option<Self>> {
        let Some(bucket) = bucket_that_grows(command) else { return Ok(None) };
        let Some(BucketRecord { quota, trashed, .. }) = record(reader, BUCKETS, &bucket_key(bucket))? else { return Ok(None) };
        if trashed.is_some() {
            return Err(CatalogError::NoSuchBucket);
        }
        if quota == Quota::default() {
            return Ok(None);
        }
        let before = usage(reader, bucket)?;
        Ok((before.objects < USAGE_BASE).then_some(Self { bucket, quota, before }))
    }

    /// Whether the bucket may hold what it holds now.
    pub(super) fn check(&self, reader: &(impl StateReader + ?Sized)) -> CatalogResult<()> {
        let (before, after) = (self.before, usage(reader, self.bucket)?);
        let versions = |usage: UsageRecord| usage.objects.saturating_add(usage.noncurrent_versions);
        let has_new_object = versions(after) > versions(before) && after.objects > before.objects;
        let has_more_bytes = after.total_bytes() > before.total_bytes();
        let exceeds = |count: u64, most: Option<u64>| most.is_some_and(|most| count > most);
        if (has_new_object && exceeds(after.objects, self.quota.objects))
            || (has_more_bytes && exceeds(after.total_bytes(), self.quota.bytes))
        {
            return Err(CatalogError::QuotaExceeded);
        }
        Ok(())
    }
}
