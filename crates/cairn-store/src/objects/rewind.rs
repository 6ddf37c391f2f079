//! Returns a versioned bucket to how it was at an earlier time, by adding versions and delete markers (ADR 43).

use std::time::Duration;

use cairn_catalog::notes::{Note, REWIND};
use cairn_types::records::{AttributeChange, LifecycleRecord, ReplicaRecord, VersionRecord, VersionRow};
use cairn_types::{ObjectKey, ObjectMetadata, VersionId, WallTime, WriteCondition};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::{Deserialize, Serialize};

use crate::api::{
    Bucket, CopyObject, DeleteTarget, DeleteVersion, ObjectStore as _, SourceVersion, StoreError, StoreResult, Versioning,
};
use crate::store::Store;

const NOTE: Note<Rewind> = REWIND.json();
/// How many keys are changed concurrently.
const KEYS_AT_ONCE: usize = 32;

/// A rewind and how far it has come. While it changes the bucket, a note of the catalog holds it as JSON.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Rewind {
    /// The time to return to, in milliseconds since 1970.
    pub to: u64,
    /// The start of the keys.
    pub prefix: String,
    /// When it started, in milliseconds since 1970.
    pub started: u64,
    /// The catalog's sequence number at the start.
    pub sequence: u64,
    /// The key through which it has finished.
    pub position: Option<String>,
    /// Whether it has reached the end.
    pub is_finished: bool,
    /// The keys that already were as at that time.
    pub unchanged: u64,
    /// The keys that got their earlier version back.
    pub restored: u64,
    /// The keys that did not exist then, and got a delete marker.
    pub removed: u64,
    /// The keys that were written after the start, and were left alone.
    pub skipped: u64,
    /// The keys whose version of that time may be gone.
    pub uncertain: u64,
    /// Whether a lifecycle rule may have deleted versions of that time.
    pub may_be_incomplete: bool,
}

/// The rows of a key that a rewind needs.
#[derive(Default)]
struct History {
    newest: Option<VersionRow>,
    /// The newest row that was written at or before the time.
    wanted: Option<VersionRow>,
    /// The ID and the date of the oldest row that was written after it.
    successor: Option<(VersionId, WallTime)>,
}

enum Outcome {
    Unchanged,
    Restored,
    Removed,
    Skipped,
    Gone,
}

/// A version's headers and attributes, without the replication state, which belongs to that version alone.
fn metadata_of(version: &VersionRecord) -> ObjectMetadata {
    let mut metadata = version.details.metadata.clone();
    metadata.attributes.apply(AttributeChange::delete::<ReplicaRecord>());
    metadata
}

fn is_same(first: &VersionRecord, second: &VersionRecord) -> bool {
    let parts = |version: &VersionRecord| (version.summary.etag, version.summary.length, version.details.tags.clone());
    parts(first) == parts(second) && metadata_of(first) == metadata_of(second)
}

impl Store {
    /// Continues the bucket's unfinished rewind if it has this time and prefix, and otherwise starts one. It handles one page of
    /// keys. Errors: [`StoreError::BucketState`], and [`StoreError::PreconditionFailed`] if another caller did the same.
    pub async fn rewind(&self, bucket: &Bucket, to: WallTime, prefix: &str, now: WallTime) -> StoreResult<Rewind> {
        let (revision, stored) = self.core.query(|catalog| NOTE.of(bucket.id.0).load(catalog)).await?;
        let unfinished = stored.filter(|stored| !stored.is_finished && (stored.to, stored.prefix.as_str()) == (to.0, prefix));
        let rewind = if let Some(rewind) = unfinished {
            self.rewind_page(bucket, rewind, now, true).await?
        } else {
            // The start is stored before anything changes, so that a resumed rewind knows which writes are newer.
            let sequence = self.core.query(|catalog| catalog.assigned_numbers()).await?.sequence;
            check_bucket(bucket)?;
            Rewind { to: to.0, prefix: prefix.to_owned(), started: now.0, sequence, ..Rewind::default() }
        };
        let is_saved = self.core.change(|catalog| NOTE.of(bucket.id.0).save(catalog, revision, &rewind)).await?;
        if is_saved { Ok(rewind) } else { Err(StoreError::PreconditionFailed) }
    }

    /// Counts what a rewind would do with the page of keys after `position`.
    pub async fn preview_rewind(
        &self,
        bucket: &Bucket,
        (to, prefix): (WallTime, &str),
        position: Option<String>,
        now: WallTime,
    ) -> StoreResult<Rewind> {
        let rewind =
            Rewind { to: to.0, prefix: prefix.to_owned(), started: now.0, sequence: u64::MAX, position, ..Rewind::default() };
        self.rewind_page(bucket, rewind, now, false).await
    }

    async fn rewind_page(&self, bucket: &Bucket, mut rewind: Rewind, now: WallTime, applies: bool) -> StoreResult<Rewind> {
        check_bucket(bucket)?;
        let (to, started) = (WallTime(rewind.to), rewind.sequence);
        let fold = |history: &mut History, _: &ObjectKey, row: VersionRow| {
            history.newest.get_or_insert_with(|| row.clone());
            match (&history.wanted, &row) {
                (Some(_), _) => {}
                _ if row.created().wall <= to => history.wanted = Some(row),
                (None, VersionRow::Version(version)) => history.successor = Some((version.summary.id, row.created().wall)),
                (None, VersionRow::Marker(marker)) => history.successor = Some((marker.id, marker.last_modified)),
            }
        };
        let after = rewind.position.as_deref().and_then(|key| key.parse().ok());
        let page = self.fold_keys((bucket.id, &rewind.prefix), after, fold).await?;

        // A version of that time became noncurrent later, so it has expired only if a rule's period has passed since.
        let rules = bucket.config.get::<LifecycleRecord>()?.into_iter().flat_map(|record| &record.rules);
        let day = self.core.config.lifecycle.day.length();
        let periods: Vec<(&[u8], Duration)> = rules
            .filter(|rule| rule.is_enabled)
            .filter_map(|rule| Some((rule.filter.key_prefix(), day * rule.noncurrent_expiration?.days)))
            .filter(|(prefix, _)| prefix.starts_with(rewind.prefix.as_bytes()) || rewind.prefix.as_bytes().starts_with(prefix))
            .collect();
        rewind.may_be_incomplete |= periods.iter().any(|(_, period)| now.since(to) >= *period);
        for (key, history) in &page.entries {
            let has_expired =
                |since| periods.iter().any(|(prefix, period)| key.as_bytes().starts_with(prefix) && now.since(since) >= *period);
            // A `null` version has replaced its predecessor.
            rewind.uncertain +=
                u64::from(history.successor.is_some_and(|(id, since)| id == VersionId::Null || has_expired(since)));
        }

        rewind.position = page.entries.last().map(|(key, _)| key.to_string());
        rewind.is_finished = !page.is_truncated;
        let keys = page.entries.into_iter().map(|(key, history)| self.rewind_key(bucket, key, history, started, applies));
        let outcomes: Vec<Outcome> = stream::iter(keys.collect::<Vec<_>>()).buffer_unordered(KEYS_AT_ONCE).try_collect().await?;
        for outcome in outcomes {
            *match outcome {
                Outcome::Unchanged => &mut rewind.unchanged,
                Outcome::Restored => &mut rewind.restored,
                Outcome::Removed => &mut rewind.removed,
                Outcome::Skipped => &mut rewind.skipped,
                Outcome::Gone => &mut rewind.uncertain,
            } += 1;
        }
        Ok(rewind)
    }

    async fn rewind_key(
        &self,
        bucket: &Bucket,
        key: ObjectKey,
        history: History,
        started: u64,
        applies: bool,
    ) -> StoreResult<Outcome> {
        let Some(newest) = history.newest else { return Ok(Outcome::Unchanged) };
        let (bucket, condition) = (bucket.id, WriteCondition::Newest(newest.position()));
        let wanted = if let Some(VersionRow::Version(version)) = history.wanted { Some(version) } else { None };
        let changed = match (wanted, &newest) {
            (None, VersionRow::Marker(_)) => Ok(Outcome::Unchanged),
            (Some(wanted), VersionRow::Version(current)) if is_same(&wanted, current) => Ok(Outcome::Unchanged),
            _ if newest.position() > started => Ok(Outcome::Skipped),
            (None, _) if !applies => Ok(Outcome::Removed),
            (Some(_), _) if !applies => Ok(Outcome::Restored),
            (None, _) => {
                let target = DeleteTarget { key, version_id: None, condition, bypasses_governance: false };
                self.delete_object(DeleteVersion { bucket, target }).await.map(|_| Outcome::Removed)
            }
            (Some(wanted), _) => {
                let (metadata, summary) = (metadata_of(&wanted), wanted.summary);
                let source = SourceVersion { bucket, key: key.clone(), version_id: summary.id, sequence: summary.sequence };
                let (tags, checksum, storage_class) = (wanted.details.tags, summary.checksum, summary.storage_class);
                let request = CopyObject { source, bucket, key, metadata, tags, checksum, condition, lock: None, storage_class };
                self.copy_object(request).await.map(|_| Outcome::Restored)
            }
        };
        match changed {
            Err(StoreError::PreconditionFailed) => Ok(Outcome::Skipped),
            Err(StoreError::SourceChanged) => Ok(Outcome::Gone),
            other => other,
        }
    }
}

fn check_bucket(bucket: &Bucket) -> StoreResult<()> {
    if bucket.versioning != Versioning::Enabled {
        return Err(StoreError::BucketState("a rewind needs a bucket whose versioning is enabled"));
    }
    match bucket.config.get::<cairn_types::records::ImportRecord>()? {
        Some(import) if import.phase.is_active() => {
            Err(StoreError::BucketState("the bucket is being imported; wait for the import"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_note_is_stable() {
        let text = concat!(
            r#"{"to":1,"prefix":"a/","started":2,"sequence":3,"position":"a/b","is_finished":false,"unchanged":4,"#,
            r#""restored":5,"removed":6,"skipped":7,"uncertain":8,"may_be_incomplete":true}"#
        );
        cairn_testkit::notes::assert_stable(|| NOTE.of(12), "rewind-1-12", text).await;
    }
}
