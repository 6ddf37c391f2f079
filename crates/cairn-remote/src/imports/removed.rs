//! Keeps the copies that an import removes, in a second bucket of the tenant (I9).

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use cairn_admin_api as api;
use cairn_catalog::state::derived_sequence;
use cairn_s3_wire::text::date;
use cairn_store::api::{
    Author, Bucket, BucketConfigChange, CreateBucket, DeleteTarget, DeleteVersion, GetObject, ListedRow, ObjectHead,
    ObjectOwnership, ObjectStore as _, StoreError, StoreResult, Tags, Versioning, WriteCondition,
};
use cairn_store::directory::bucket_by_name;
use cairn_store::restoring_copy;
use cairn_store::sharding::ShardedStore;
use cairn_types::records::{ImportPhase, ImportRecord, ImportedKeyRecord, PolicyRecord};
use cairn_types::{BucketId, BucketName, ObjectKey, ObjectMetadata, VersionId};
use serde_json::json;
use xxhash_rust::xxh3::xxh3_128;

use super::Import;
use crate::{RemoteError, RemoteResult, Remotes};

/// The user metadata that has a kept version's former ID and date.
const ORIGIN: &str = "cairn-removed-version";
/// The user metadata that has a kept version's former sequence number. Two `null` versions can have the same date.
const SEQUENCE: &str = "cairn-removed-sequence";
/// The user metadata that has a copy's retention in seconds, and the digest of its key. A copy without it never expires.
const RETENTION: &str = "cairn-removed-retention";
/// A copy's retention exceeds the trash's by this fraction, so that another attempt at the removal can use the copy.
const RETRY_DIVISOR: u32 = 10;

fn user_value<'a>(metadata: &'a ObjectMetadata, name: &str) -> Option<&'a Bytes> {
    metadata.user.iter().find(|(found, _)| found == name).map(|(_, value)| value)
}

/// The suffix that ties a retention mark to its key. `CopyObject` copies user metadata, and the mark must not make a client's
/// copy under another key expire.
fn mark_suffix(key: &ObjectKey) -> String {
    format!(" {:032x}", xxh3_128(key.as_bytes()))
}

/// The least time for which a copy is kept. `None` if it never expires.
pub fn retention_of(key: &ObjectKey, metadata: &ObjectMetadata) -> Option<Duration> {
    let mark = str::from_utf8(user_value(metadata, RETENTION)?).ok()?;
    mark.strip_suffix(&mark_suffix(key))?.parse().ok().map(Duration::from_secs)
}

fn bucket_name(imported: BucketId) -> StoreResult<BucketName> {
    format!("import-{}-removed", imported.0).parse().map_err(|_| StoreError::Internal("invalid bucket name".to_owned()))
}

/// The bucket that has the name for an import's removed copies. A client may have created it.
async fn find(remotes: &Remotes, imported: &Bucket) -> StoreResult<Option<Bucket>> {
    let entry = bucket_by_name(remotes.store(0)?, imported.tenant, &bucket_name(imported.id)?).await;
    let Some(entry) = entry.map_err(|error| StoreError::Unavailable(error.to_string()))? else { return Ok(None) };
    Ok(remotes.store(entry.id.database())?.stored_bucket(entry.id).await?.map(Bucket::from))
}

/// Whether the import has created this bucket. No client can write an import record.
fn is_own(found: &Bucket, import: &ImportRecord) -> bool {
    let record = found.config.get::<ImportRecord>().ok().flatten();
    record.is_some_and(|record| record.phase == ImportPhase::Closed && record.source_bucket == import.source_bucket)
}

/// The bucket in which an import keeps removed copies, if it has one.
pub async fn second_bucket(remotes: &Remotes, imported: &Bucket, import: &ImportRecord) -> StoreResult<Option<Bucket>> {
    Ok(find(remotes, imported).await?.filter(|found| is_own(found, import)))
}

/// What an import keeps now.
pub async fn kept_copies(remotes: &Remotes, imported: &Bucket, import: &ImportRecord) -> StoreResult<api::RemovedCopies> {
    let Some(found) = second_bucket(remotes, imported, import).await? else { return Ok(api::RemovedCopies::default()) };
    let usage = remotes.store(found.id.database())?.usage(found.id).await?;
    Ok(api::RemovedCopies {
        versions: usage.objects + usage.noncurrent_versions,
        delete_markers: usage.delete_markers,
        bucket: Some(found.name.to_string()),
    })
}

/// Appends the removed copies of one key to the second bucket, oldest first and each once.
pub struct Keeper<'a> {
    import: &'a Import,
    key: &'a ObjectKey,
    bucket: BucketId,
    /// What earlier attempts have kept: how many rows have each former sequence number. A delete marker has none.
    earlier: HashMap<Option<Bytes>, usize>,
    /// The condition of the next write, which fails if another gateway has appended a row meanwhile.
    condition: WriteCondition,
}

impl Keeper<'_> {
    /// Keeps a row of the imported bucket.
    pub async fn keep(&mut self, row: &ListedRow) -> RemoteResult<()> {
        let former = match row {
            ListedRow::Version(version) => Some(Bytes::from(version.sequence.to_string())),
            // Before the switch, a delete marker is not kept. It has no data, and would hide the kept versions below it.
            ListedRow::Marker(_) if self.import.retention().is_some() => return Ok(()),
            ListedRow::Marker(_) => None,
        };
        if let Some(count) = self.earlier.get_mut(&former).filter(|count| **count > 0) {
            *count -= 1;
            return Ok(());
        }
        let store = &self.import.store;
        let key = self.key.clone();
        let condition = self.condition.clone();
        let sequence = if let (ListedRow::Version(version), Some(former)) = (row, former) {
            let head = self.import.head(self.import.bucket.id, self.key, version.id).await?;
            let mut copy = restoring_copy(self.import.bucket.id, key, head, condition);
            copy.bucket = self.bucket;
            // Require the listed sequence number, because a `null` version may have been replaced since it was listed.
            copy.source.sequence = version.sequence;
            let origin = format!("{} {}", version.id, date::iso8601_string(version.last_modified.0));
            copy.metadata.user.retain(|(name, _)| name != ORIGIN && name != SEQUENCE && name != RETENTION);
            copy.metadata.user.extend([(ORIGIN.into(), origin.into()), (SEQUENCE.into(), former)]);
            if let Some(retention) = self.import.retention() {
                let seconds = retention.saturating_add(retention / RETRY_DIVISOR).as_secs();
                copy.metadata.user.push((RETENTION.into(), format!("{seconds}{}", mark_suffix(self.key)).into()));
            }
            copy.metadata.user.sort();
            store.copy_object(Author::IMPORT, copy).await?.sequence
        } else {
            let target = DeleteTarget { key, version_id: None, condition, bypasses_governance: false };
            let marker = store.delete_object(Author::IMPORT, DeleteVersion { bucket: self.bucket, target }).await?.version_id;
            marker.and_then(|id| derived_sequence(self.bucket, self.key.as_bytes(), id)).unwrap_or_default()
        };
        self.condition = WriteCondition::Newest(sequence);
        Ok(())
    }
}

impl Import {
    /// The least time for which a copy that is removed now is kept. `None` after the switch, when it never expires.
    fn retention(&self) -> Option<Duration> {
        (self.record.phase == ImportPhase::Copying).then_some(self.store.config().trash.keep_for)
    }

    /// Prepares to keep at most `count` rows of a key. `record` is the key's record from before they were listed.
    pub(super) async fn keeper<'a>(
        &'a self,
        key: &'a ObjectKey,
        record: Option<&ImportedKeyRecord>,
        count: usize,
    ) -> RemoteResult<Keeper<'a>> {
        // If another gateway has settled the key, the rows may be a client's.
        if self.known(key.clone()).await?.record.as_ref() != record {
            return Err(StoreError::PreconditionFailed.into());
        }
        let bucket = self.bucket_for_removed().await?;
        let rows = self.local_versions(bucket, key).await?;
        let mut earlier = HashMap::new();
        // Only the newest `count` rows can be from an earlier attempt at this removal. Older rows are from other passes.
        for row in rows.iter().take(count) {
            let former = match row {
                ListedRow::Version(version) => {
                    let metadata = self.head(bucket, key, version.id).await?.metadata;
                    if let Some(retention) = retention_of(key, &metadata) {
                        let now = self.store.storage().query(|catalog| catalog.time()).await?;
                        let left = retention.saturating_sub(now.since(version.created));
                        // Do not reuse a copy that would expire too early. The retention must count from the removal, which has
                        // not happened yet.
                        if self.retention().is_none_or(|needed| left < needed) {
                            continue;
                        }
                    }
                    Some(user_value(&metadata, SEQUENCE).cloned().unwrap_or_default())
                }
                ListedRow::Marker(_) => None,
            };
            *earlier.entry(former).or_default() += 1;
        }
        let condition = match rows.first() {
            Some(ListedRow::Version(newest)) => WriteCondition::Newest(newest.sequence),
            Some(ListedRow::Marker(newest)) => WriteCondition::Newest(newest.sequence),
            // Only a key without rows meets this. `Absent` would also hold under a delete marker.
            None => WriteCondition::ModifiedAt(0),
        };
        Ok(Keeper { import: self, key, bucket, earlier, condition })
    }

    async fn head(&self, bucket: BucketId, key: &ObjectKey, id: VersionId) -> StoreResult<ObjectHead> {
        self.store.head_object(GetObject { bucket, key: key.clone(), version_id: Some(id), part_number: None }).await
    }

    /// Finds or creates the second bucket.
    async fn bucket_for_removed(&self) -> RemoteResult<BucketId> {
        let name = bucket_name(self.bucket.id)?;
        let stopped = |why: &str| {
            RemoteError::Conflict(format!(
                "the source has deleted or changed objects, and the import needs the bucket {name} for their copies, but {why}"
            ))
        };
        let found = if let Some(found) = find(&self.remotes, &self.bucket).await? {
            found
        } else {
            // Only within one catalog database does a copy share the data, and need no encryption key (B6).
            let database = ShardedStore::new(self.remotes.databases.clone(), vec![self.bucket.id.database()]);
            let created = database.create_bucket(Author::IMPORT, self.creation_request(name.clone())).await;
            // The import of another key may have created it first.
            match (find(&self.remotes, &self.bucket).await?, created) {
                (Some(found), _) => found,
                (None, Err(StoreError::QuotaExceeded)) => {
                    return Err(stopped(
                        "the tenant has reached its bucket quota; raise it with `cairn admin tenant set TENANT --buckets COUNT`",
                    ));
                }
                (None, created) => return Err(created.err().unwrap_or(StoreError::NoSuchBucket).into()),
            }
        };
        if !is_own(&found, &self.record) {
            return Err(stopped("the tenant has another bucket of that name; delete it"));
        }
        if found.versioning != Versioning::Enabled {
            self.objects.set_versioning(Author::IMPORT, found.id, Versioning::Enabled).await?;
        }
        Ok(found.id)
    }

    fn creation_request(&self, name: BucketName) -> CreateBucket {
        // Deny all access. The imported bucket's policy cannot protect the copies, because it names that bucket.
        let arn = format!("arn:aws:s3:::{name}");
        let deny = json!({ "Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": [arn, format!("{arn}/*")] });
        let policy = PolicyRecord { text: json!({ "Version": "2012-10-17", "Statement": [deny] }).to_string(), binding: None };
        let mark = ImportRecord { phase: ImportPhase::Closed, documents: Vec::new(), notes: Vec::new(), ..self.record.clone() };
        CreateBucket {
            tenant: self.bucket.tenant,
            name,
            owner: self.bucket.owner,
            tags: Tags::default(),
            config: vec![BucketConfigChange::put(&policy), BucketConfigChange::put(&mark)],
            object_ownership: ObjectOwnership::default(),
            lock: None,
        }
    }
}
