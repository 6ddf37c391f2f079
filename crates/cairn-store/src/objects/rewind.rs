//! Returns a bucket to how it was at an earlier time, by writing and deleting as a client would (V4).
//!
//! [`Store::plan_rewind`] is the only planner. An administrator's plan is applied here, and an access key's through the S3
//! service.

mod plan;

use cairn_catalog::notes::{Note, REWIND};
use cairn_catalog::{KeptId, RestoreKept, VersionAttributes};
use cairn_types::records::{AclRecord, AttributeChange, ReplicaRecord};
use cairn_types::{BucketId, ObjectKey, ObjectMetadata, WallTime, WriteCondition};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::{Deserialize, Serialize};

use crate::api::{
    Author, Bucket, CopyObject, DeleteTarget, DeleteVersion, ObjectHead, ObjectStore as _, SourceVersion, StoreError,
    StoreResult, StoreSettings as _,
};
use crate::error::store_error;
use crate::metering::NewRow;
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
    /// Whether the prefix is the only key to rewind.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_one_key: bool,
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
    /// The keys that did not exist then, and were deleted.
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
    /// Whether the prefix is the only key to rewind.
    pub is_one_key: bool,
}

/// Which versions a rewind may restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RewindReach {
    /// Only those that S3 lists, as for an access key (V1). The bucket's versioning must be enabled.
    Listed,
    /// Also the kept ones, as for an administrator.
    Kept,
}

/// What a rewind does with a key.
#[derive(Debug, Clone)]
pub enum RewindAction {
    /// The key is already in its state of the target time.
    Keep,
    /// The key was written after the rewind started, and is left alone.
    Skip,
    /// It is deleted, which adds a delete marker if the bucket is versioned.
    Hide,
    /// It gets a copy of this version.
    Restore(Box<ObjectHead>),
}

/// One key of a rewind's plan.
#[derive(Debug, Clone)]
pub struct RewindStep {
    /// The key.
    pub key: ObjectKey,
    /// The sequence number of its newest version or delete marker. The action needs that to be unchanged. It is 0 if the key
    /// has none.
    pub newest: u64,
    /// What it needs.
    pub action: RewindAction,
    /// The version to restore, if it is a kept one.
    pub kept: Option<KeptId>,
}

/// What became of one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RewindOutcome {
    /// It was already as wanted.
    Unchanged,
    /// It got its earlier version back.
    Restored,
    /// It was deleted.
    Removed,
    /// A client has changed it meanwhile.
    Skipped,
    /// The version to restore has just been deleted, or its data is lost.
    Gone,
}

/// A version's headers and attributes, without the replication state, which belongs to that version alone.
fn metadata_of(metadata: &ObjectMetadata) -> ObjectMetadata {
    let mut metadata = metadata.clone();
    metadata.attributes.apply(AttributeChange::delete::<ReplicaRecord>());
    metadata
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

impl Store {
    /// Describes a rewind that starts now, and changes nothing. Errors: [`StoreError::BucketState`].
    pub async fn begin_rewind(
        &self,
        bucket: &Bucket,
        scope: RewindScope<'_>,
        reach: RewindReach,
        now: WallTime,
    ) -> StoreResult<Rewind> {
        let RewindScope { to, prefix, is_one_key } = scope;
        self.check_rewind(bucket, reach).await?;
        if to.0 < bucket.created_ms && !bucket.is_imported() {
            return Err(StoreError::BucketState(
                "the bucket was created after that time, so the rewind would remove every object",
            ));
        }
        let sequence = self.core.query(|catalog| catalog.assigned_numbers()).await?.sequence;
        Ok(Rewind { to: to.0, prefix: prefix.to_owned(), is_one_key, started: now.0, sequence, ..Rewind::default() })
    }

    /// The note's revision, and the bucket's unfinished rewind if it has this scope.
    async fn unfinished_rewind(&self, bucket: &Bucket, scope: RewindScope<'_>) -> StoreResult<(u64, Option<Rewind>)> {
        let (revision, stored) = self.core.query(|catalog| NOTE.of(bucket.id.0).load(catalog)).await?;
        let is_same =
            |stored: &Rewind| stored.to == scope.to.0 && stored.prefix == scope.prefix && stored.is_one_key == scope.is_one_key;
        Ok((revision, stored.filter(|stored| !stored.is_finished && is_same(stored))))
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
        scope: RewindScope<'_>,
        restarts: bool,
        position: Option<String>,
        now: WallTime,
    ) -> StoreResult<Rewind> {
        let (revision, unfinished) = self.unfinished_rewind(bucket, scope).await?;
        let rewind = match unfinished {
            Some(rewind) if !restarts => self.rewind_page(bucket, rewind, now, Some(author)).await?,
            None if position.is_some() && !restarts => return Err(StoreError::PreconditionFailed),
            // The start is stored before anything changes, so that a resumed rewind knows which writes are newer.
            _ => self.begin_rewind(bucket, scope, RewindReach::Kept, now).await?,
        };
        let is_saved = self.core.change(|catalog| NOTE.of(bucket.id.0).save(catalog, revision, &rewind)).await?;
        if is_saved { Ok(rewind) } else { Err(StoreError::PreconditionFailed) }
    }

    /// Counts what [`Store::rewind`] would do with the page of keys after `position`. The first page also has the counts of the
    /// rewind that it would continue.
    pub async fn preview_rewind(
        &self,
        bucket: &Bucket,
        scope: RewindScope<'_>,
        restarts: bool,
        position: Option<String>,
        now: WallTime,
    ) -> StoreResult<Rewind> {
        let new = Rewind { position, ..self.begin_rewind(bucket, scope, RewindReach::Kept, now).await? };
        let (_, unfinished) = self.unfinished_rewind(bucket, scope).await?;
        let rewind = match unfinished {
            Some(unfinished) if !restarts && new.position.is_none() => unfinished,
            Some(Rewind { started, sequence, .. }) if !restarts => Rewind { started, sequence, ..new },
            _ => new,
        };
        self.rewind_page(bucket, rewind, now, None).await
    }

    async fn rewind_page(
        &self,
        bucket: &Bucket,
        mut rewind: Rewind,
        now: WallTime,
        applier: Option<&Author>,
    ) -> StoreResult<Rewind> {
        let steps = self.plan_rewind(bucket, &mut rewind, RewindReach::Kept, now).await?;
        let keys: Vec<_> = steps.into_iter().map(|step| self.rewind_key(bucket, step, applier)).collect();
        let outcomes: Vec<RewindOutcome> = stream::iter(keys).buffer_unordered(KEYS_AT_ONCE).try_collect().await?;
        for outcome in outcomes {
            match outcome {
                RewindOutcome::Unchanged => rewind.unchanged += 1,
                RewindOutcome::Restored => rewind.restored += 1,
                RewindOutcome::Removed => rewind.removed += 1,
                RewindOutcome::Skipped => rewind.skipped += 1,
                RewindOutcome::Gone => rewind.uncertain += 1,
            }
        }
        Ok(rewind)
    }

    /// Applies one step of an administrator's plan. Without an author, the step is only previewed.
    pub async fn rewind_key(&self, bucket: &Bucket, step: RewindStep, applier: Option<&Author>) -> StoreResult<RewindOutcome> {
        let RewindStep { key, newest, action, kept } = step;
        let is_kept = kept.is_some();
        if let (RewindAction::Restore(_), Some(id)) = (&action, &kept)
            && self.has_lost_chunk(bucket.id, id).await?
        {
            return Ok(RewindOutcome::Gone);
        }
        let condition = WriteCondition::NewestOrKept(newest);
        let changed = match (action, applier) {
            (RewindAction::Keep, _) => Ok(RewindOutcome::Unchanged),
            (RewindAction::Skip, _) => Ok(RewindOutcome::Skipped),
            (RewindAction::Hide, None) => Ok(RewindOutcome::Removed),
            (RewindAction::Restore(_), None) => Ok(RewindOutcome::Restored),
            (RewindAction::Hide, Some(author)) => {
                let target = DeleteTarget { key, version_id: None, condition, bypasses_governance: false };
                self.delete_object(author, DeleteVersion { bucket: bucket.id, target }).await.map(|_| RewindOutcome::Removed)
            }
            (RewindAction::Restore(version), Some(author)) => {
                let mut copy = restoring_copy(bucket.id, key, *version, condition);
                self.drop_blocked_grants(bucket, &mut copy.metadata).await?;
                let restored = match kept {
                    Some(source) => self.restore_kept(author, source, copy).await,
                    None => self.copy_object(author, copy).await.map(drop),
                };
                restored.map(|()| RewindOutcome::Restored)
            }
        };
        match changed {
            Err(StoreError::PreconditionFailed) => Ok(RewindOutcome::Skipped),
            Err(StoreError::SourceChanged) => Ok(RewindOutcome::Gone),
            Err(StoreError::Corrupt(_)) if is_kept => Ok(RewindOutcome::Gone),
            other => other,
        }
    }

    /// Removes the public grants of an ACL, if Block Public Access would refuse them from a client (V4).
    async fn drop_blocked_grants(&self, bucket: &Bucket, metadata: &mut ObjectMetadata) -> StoreResult<()> {
        let Some(mut acl) = metadata.attributes.get::<AclRecord>()?.filter(|acl| acl.is_public()).cloned() else { return Ok(()) };
        let first = self.core.first().ok_or_else(|| StoreError::Unavailable("the first catalog database is not open".into()))?;
        let inherited = first.inherited_block(bucket.tenant).await?;
        if bucket.public_access_block.map_or(inherited, |own| own.union(inherited)).block_public_acls {
            acl.grants.retain(|grant| !grant.grantee.is_public());
            metadata.attributes.apply(AttributeChange::put(&acl));
        }
        Ok(())
    }

    /// Like [`Store::copy`], from a kept version.
    async fn restore_kept(&self, author: &Author, source: KeptId, copy: CopyObject) -> StoreResult<()> {
        let CopyObject { source: version, etag, length, bucket, key, metadata, tags, checksum, condition, lock, storage_class } =
            copy;
        let row = NewRow { key: &key, metadata: &metadata, tags: &tags };
        let _room = self.admit_version(author, bucket, Some(length), row, lock).await?.written();
        let attributes = VersionAttributes { etag, checksum, metadata, tags, storage_class, lock };
        let recording = self.core.record_restore(author, self.history_name(bucket).await?, version).await;
        let restored = self.core.commit(|catalog, session| {
            let (source, attributes, condition) = (source.clone(), attributes.clone(), condition.clone());
            author.commits(catalog).restore_kept(RestoreKept { session, bucket, source, attributes, condition })
        });
        let restored = restored.await;
        recording.end(&restored);
        restored.map(drop).map_err(store_error)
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
