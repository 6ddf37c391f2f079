//! The time from which a bucket's versions, delete markers and kept versions show its state at every moment (ADR 52).
//!
//! Commits to different keys hold no common lock, so each adds its own row, and the latest time wins.

use bytes::Bytes;
use cairn_types::{BucketId, WallTime};

use super::reader::{StateReader, queue_with_prefix};
use super::tables::{HISTORY_STARTS, Key, META_HISTORY_START, bucket_key, read_number};
use super::transaction::{Transaction, meta};
use crate::CatalogResult;

/// The time of a deletion is rounded up to a whole second, so that a bucket's deletions write at most one row per second.
const DELETION_STEP_MS: u64 = 1000;

/// The time is inverted, so that a bucket's latest time is its first row.
fn row_key(bucket: BucketId, time: WallTime) -> Bytes {
    Key::number(bucket.0).then_number(!time.0).bytes()
}

fn recorded(reader: &(impl StateReader + ?Sized), bucket: BucketId) -> CatalogResult<Option<WallTime>> {
    let Some(row) = queue_with_prefix(reader, HISTORY_STARTS, &bucket_key(bucket)).next() else { return Ok(None) };
    let (key, _) = row?;
    let descending = read_number(key.get(8..).unwrap_or_default())?;
    Ok(Some(WallTime(!descending)))
}

/// Records that the history may lack something that was current before this time.
pub(super) fn gap_until(transaction: &mut Transaction<'_>, bucket: BucketId, time: WallTime) -> CatalogResult<()> {
    match recorded(transaction, bucket)? {
        Some(start) if start >= time => return Ok(()),
        Some(start) => transaction.delete(HISTORY_STARTS, row_key(bucket, start)),
        None => {}
    }
    transaction.put(HISTORY_STARTS, row_key(bucket, time), Bytes::new());
    Ok(())
}

/// Records that a version or a delete marker was deleted by its ID, and was not kept.
pub(super) fn deleted(transaction: &mut Transaction<'_>, bucket: BucketId) -> CatalogResult<()> {
    let now = transaction.now().wall.0;
    gap_until(transaction, bucket, WallTime(now.next_multiple_of(DELETION_STEP_MS)))
}

/// The last recorded time before which the bucket may lack a version.
pub(super) fn start(reader: &(impl StateReader + ?Sized), bucket: BucketId) -> CatalogResult<WallTime> {
    let last_gap = recorded(reader, bucket)?.unwrap_or(WallTime(0));
    // Gaps from before the upgrade to format 4 were not recorded.
    let upgraded = WallTime(meta(reader, META_HISTORY_START)?);
    Ok(last_gap.max(upgraded))
}
