//! Returns a versioned bucket to how it was at an earlier time, by adding versions and delete markers (ADR 43, ADR 52).
//!
//! [`Store::plan_rewind`] is the only planner. The admin API applies its plan here, and the console through the S3 service.

use std::time::Duration;

use cairn_catalog::FoundVersion;
use cairn_catalog::notes::{Note, REWIND};
use cairn_types::records::{AttributeChange, LifecycleRecord, ReplicaRecord, VersionRecord, VersionRow};
use cairn_types::{BucketId, ObjectKey, ObjectMetadata, VersionId, WallTime, WriteCondition};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::{Deserialize, Serialize};

use crate::api::{
    Author, Bucket, CopyObject, DeleteTarget, DeleteVersion, ObjectHead, ObjectStore as _, SourceVersion, StoreError,
    StoreResult, Versioning,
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
    /// The prefix of the keys to rewind.
    pub prefix: String,
    /// When it started, in milliseconds since 1970.
    pub started: u64,
    /// The catalog's sequence number at the start.
    pub sequence: u64,
    /// The key through which it has finished.
    pub position: Option<String>,
    /// Whether it has reached the end.
    pub is_finished: bool,
    /// The keys that were already in their state of the time `to`.
    pub unchanged: u64,
    /// The keys that got their earlier version back.
    pub restored: u64,
    /// The keys that did not exist then, and got a delete marker.
    pub removed: u64,
    /// The keys that were written after the start, and were left alone.
    pub skipped: u64,
    /// The keys whose version of that time may be gone.
    pub uncertain: u64,
    /// Whether the bucket's history may lack versions of that time.
    pub may_be_incomplete: bool,
    /// The time from which the history is known to be complete, if that is after `to`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub complete_since: Option<u64>,
}

/// What an administrator rewinds.
#[derive(Debug, Clone, Copy)]
pub struct RewindScope<'a> {
    /// The time to return to.
    pub to: WallTime,
    /// The prefix of the keys to rewind.
    pub prefix: &'a str,
}

/// What a rewind does with a key.
#[derive(Debug, Clone)]
pub enum RewindAction {
    /// The key is already in its state of the target time.
    Keep,
    /// The key was written after the rewind started, and is left alone.
    Skip,
    /// It gets a delete marker.
    Hide,
    /// It gets a copy of this version.
    Restore(Box<ObjectHead>),
}

/// One key of a rewind's plan.
#[derive(Debug, Clone)]
pub struct RewindStep {
    /// The key.
    pub key: ObjectKey,
    /// The sequence number of its newest version or delete marker. The action needs that to be unchanged.
    pub newest: u64,
    /// What it needs.
    pub action: RewindAction,
}

/// The rows of a key that a rewind needs.
#[derive(Default)]
struct KeyHistory {
    newest: Option<VersionRow>,
    /// The newest row that was written at or before the target time.
    wanted: Option<VersionRow>,
    /// The ID and the date of the oldest row that was written after the target time.
    successor: Option<(VersionId, WallTime)>,
}

impl KeyHistory {
    /// Adds the next older row of the key, for a rewind to this time.
    fn add(&mut self, row: VersionRow, to: WallTime) {
        self.newest.get_or_insert_with(|| row.clone());
        if self.wanted.is_some() {
            return;
        }
        if row.created().wall <= to {
            self.wanted = Some(row);
            return;
        }
        self.successor = Some(match &row {
            VersionRow::Version(version) => (version.summary.id, row.created().wall),
            VersionRow::Marker(marker) => (marker.id, marker.last_modified),
        });
    }
}

enum KeyOutcome {
    Unchanged,
    Restored,
    Removed,
    Skipped,
    Gone,
}

/// A version's headers and attributes, without the replication state, which belongs to that version alone.
fn metadata_of(metadata: &ObjectMetadata) -> ObjectMetadata {
    let mut metadata = metadata.clone();
    metadata.attributes.apply(AttributeChange::delete::<ReplicaRecord>());
    metadata
}

fn is_same(first: &VersionRecord, second: &VersionRecord) -> bool {
    let parts = |VersionRecord { summary, details }: &VersionRecord| {
        (summary.etag, summary.length, details.tags.clone(), metadata_of(&details.metadata))
    };
    parts(first) == parts(second)
}

/// The copy that makes a version current again, with its encryption, tags and ACL.
#[must_use]
pub fn restoring_copy(bucket: BucketId, key: ObjectKey, version: ObjectHead, condition: WriteCondition) -> CopyObject {
    let ObjectHead { version_id, sequence, etag, length, metadata, tags, checksum, storage_class, .. } = version;
    let source = SourceVersion { bucket, key: key.clone(), version_id, sequence };
    CopyObject {
        source,
        etag,
        length,
        bucket,
        key,
        metadata: metadata_of(&metadata),
        tags,
        checksum,
        condition,
        lock: None,
        storage_class,
    }
}

/// The prefix and the period of each enabled rule that can expire noncurrent versions under `prefix`.
fn expiry_periods<'a>(bucket: &'a Bucket, prefix: &[u8], day: Duration) -> StoreResult<Vec<(&'a [u8], Duration)>> {
    let Some(lifecycle) = bucket.config.get::<LifecycleRecord>()? else { return Ok(Vec::new()) };
    let mut periods = Vec::new();
    for rule in lifecycle.rules.iter().filter(|rule| rule.is_enabled) {
        let Some(schedule) = rule.noncurrent_expiration else { continue };
        let rule_prefix = rule.filter.key_prefix();
        if rule_prefix.starts_with(prefix) || prefix.starts_with(rule_prefix) {
            periods.push((rule_prefix, day * schedule.days));
        }
    }
    Ok(periods)
}

fn plan_key(key: ObjectKey, history: KeyHistory, start_sequence: u64) -> Option<RewindStep> {
    let newest = history.newest?;
    let wanted = if let Some(VersionRow::Version(version)) = history.wanted { Some(version) } else { None };
    let is_as_wanted = match &newest {
        VersionRow::Marker(_) => wanted.is_none(),
        VersionRow::Version(current) => wanted.as_ref().is_some_and(|wanted| is_same(wanted, current)),
    };
    let action = if is_as_wanted {
        RewindAction::Keep
    } else if newest.position() > start_sequence {
        RewindAction::Skip
    } else if let Some(version) = wanted {
        let found = FoundVersion { version, versioning: Versioning::Enabled, part: None, content: None };
        RewindAction::Restore(Box::new(found.into()))
    } else {
        RewindAction::Hide
    };
    Some(RewindStep { key, newest: newest.position(), action })
}

impl Store {
    /// Describes a rewind that starts now, and changes nothing. Errors: [`StoreError::BucketState`].
    pub async fn begin_rewind(&self, bucket: &Bucket, to: WallTime, prefix: &str, now: WallTime) -> StoreResult<Rewind> {
        check_bucket(bucket)?;
        if to.0 < bucket.created_ms && !bucket.is_imported() {
            return Err(StoreError::BucketState("the bucket was created after that time, so the rewind would hide every object"));
        }
        let sequence = self.core.query(|catalog| catalog.assigned_numbers()).await?.sequence;
        Ok(Rewind { to: to.0, prefix: prefix.to_owned(), started: now.0, sequence, ..Rewind::default() })
    }

    /// The note's revision, and the bucket's unfinished rewind if it has this time and prefix.
    async fn unfinished_rewind(&self, bucket: &Bucket, to: WallTime, prefix: &str) -> StoreResult<(u64, Option<Rewind>)> {
        let (revision, stored) = self.core.query(|catalog| NOTE.of(bucket.id.0).load(catalog)).await?;
        Ok((revision, stored.filter(|stored| !stored.is_finished && stored.to == to.0 && stored.prefix == prefix)))
    }

    /// Handles one page of keys of the bucket's unfinished rewind. If there is none, or with `restarts`, it starts a new rewind
    /// instead. A caller that continues a rewind passes the `position` that it has reached.
    ///
    /// Errors: [`StoreError::BucketState`], and [`StoreError::PreconditionFailed`] if another caller has saved the rewind
    /// concurrently, or has replaced the rewind that this caller continues.
    pub async fn rewind(
        &self,
        author: &Author,
        bucket: &Bucket,
        RewindScope { to, prefix }: RewindScope<'_>,
        restarts: bool,
        position: Option<String>,
        now: WallTime,
    ) -> StoreResult<Rewind> {
        let (revision, unfinished) = self.unfinished_rewind(bucket, to, prefix).await?;
        let rewind = match unfinished {
            Some(rewind) if !restarts => self.rewind_page(bucket, rewind, now, Some(author)).await?,
            None if position.is_some() && !restarts => return Err(StoreError::PreconditionFailed),
            // The start is stored before anything changes, so that a resumed rewind knows which writes are newer.
            _ => self.begin_rewind(bucket, to, prefix, now).await?,
        };
        let is_saved = self.core.change(|catalog| NOTE.of(bucket.id.0).save(catalog, revision, &rewind)).await?;
        if is_saved { Ok(rewind) } else { Err(StoreError::PreconditionFailed) }
    }

    /// Counts what [`Store::rewind`] would do with the page of keys after `position`. The first page also has the counts of the
    /// rewind that it would continue.
    pub async fn preview_rewind(
        &self,
        bucket: &Bucket,
        RewindScope { to, prefix }: RewindScope<'_>,
        restarts: bool,
        position: Option<String>,
        now: WallTime,
    ) -> StoreResult<Rewind> {
        let new = Rewind { position, ..self.begin_rewind(bucket, to, prefix, now).await? };
        let (_, unfinished) = self.unfinished_rewind(bucket, to, prefix).await?;
        let rewind = match unfinished {
            Some(unfinished) if !restarts && new.position.is_none() => unfinished,
            Some(Rewind { started, sequence, .. }) if !restarts => Rewind { started, sequence, ..new },
            _ => new,
        };
        self.rewind_page(bucket, rewind, now, None).await
    }

    /// Plans the next page of keys. It advances the rewind's position, and adds its warnings.
    pub async fn plan_rewind(&self, bucket: &Bucket, rewind: &mut Rewind, now: WallTime) -> StoreResult<Vec<RewindStep>> {
        check_bucket(bucket)?;
        let to = WallTime(rewind.to);
        let start_sequence = rewind.sequence;
        let fold = |history: &mut KeyHistory, _: &ObjectKey, row: VersionRow| history.add(row, to);
        let after = rewind.position.as_deref().and_then(|key| key.parse().ok());
        let page = self.fold_keys(bucket.id, &rewind.prefix, after, fold).await?;

        // The start of the complete history is read after the page, so that it accounts for every version that the page lacks.
        let start = self.core.query(|catalog| catalog.history_start(bucket.id)).await?;
        rewind.complete_since = Some(start.0.max(bucket.created_ms)).filter(|start| *start > to.0);
        rewind.may_be_incomplete |= rewind.complete_since.is_some();

        // A version that was current at `to` became noncurrent later. It can have expired only if a rule's period has passed
        // since then.
        let day = self.core.config.lifecycle.day.length();
        let periods = expiry_periods(bucket, rewind.prefix.as_bytes(), day)?;
        rewind.may_be_incomplete |= periods.iter().any(|(_, period)| now.since(to) >= *period);
        for (key, history) in &page.entries {
            let has_expired =
                |since| periods.iter().any(|(prefix, period)| key.as_bytes().starts_with(prefix) && now.since(since) >= *period);
            // The wanted version may also be gone if its successor is a `null` version, which replaces an earlier `null` version.
            if history.successor.is_some_and(|(id, since)| id == VersionId::Null || has_expired(since)) {
                rewind.uncertain += 1;
            }
        }

        rewind.position = page.entries.last().map(|(key, _)| key.to_string());
        rewind.is_finished = !page.is_truncated;
        Ok(page.entries.into_iter().filter_map(|(key, history)| plan_key(key, history, start_sequence)).collect())
    }

    async fn rewind_page(
        &self,
        bucket: &Bucket,
        mut rewind: Rewind,
        now: WallTime,
        applier: Option<&Author>,
    ) -> StoreResult<Rewind> {
        let steps = self.plan_rewind(bucket, &mut rewind, now).await?;
        let keys: Vec<_> = steps.into_iter().map(|step| self.rewind_key(bucket.id, step, applier)).collect();
        let outcomes: Vec<KeyOutcome> = stream::iter(keys).buffer_unordered(KEYS_AT_ONCE).try_collect().await?;
        for outcome in outcomes {
            match outcome {
                KeyOutcome::Unchanged => rewind.unchanged += 1,
                KeyOutcome::Restored => rewind.restored += 1,
                KeyOutcome::Removed => rewind.removed += 1,
                KeyOutcome::Skipped => rewind.skipped += 1,
                KeyOutcome::Gone => rewind.uncertain += 1,
            }
        }
        Ok(rewind)
    }

    /// Without an author to apply it, the step is only previewed.
    async fn rewind_key(&self, bucket: BucketId, step: RewindStep, applier: Option<&Author>) -> StoreResult<KeyOutcome> {
        let key = step.key;
        let condition = WriteCondition::Newest(step.newest);
        let changed = match (step.action, applier) {
            (RewindAction::Keep, _) => Ok(KeyOutcome::Unchanged),
            (RewindAction::Skip, _) => Ok(KeyOutcome::Skipped),
            (RewindAction::Hide, None) => Ok(KeyOutcome::Removed),
            (RewindAction::Restore(_), None) => Ok(KeyOutcome::Restored),
            (RewindAction::Hide, Some(author)) => {
                let target = DeleteTarget { key, version_id: None, condition, bypasses_governance: false };
                self.delete_object(author, DeleteVersion { bucket, target }).await.map(|_| KeyOutcome::Removed)
            }
            (RewindAction::Restore(version), Some(author)) => {
                self.copy_object(author, restoring_copy(bucket, key, *version, condition)).await.map(|_| KeyOutcome::Restored)
            }
        };
        match changed {
            Err(StoreError::PreconditionFailed) => Ok(KeyOutcome::Skipped),
            Err(StoreError::SourceChanged) => Ok(KeyOutcome::Gone),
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
