//! The simplest [`ObjectStore`] that keeps the contract. The S3 layer is tested against it, and the real store is compared with
//! it. One global lock makes every operation one commit. Nothing survives the process.

mod listing;
mod uploads;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use cairn_disk::{Clock, Random};
use cairn_store::api::{
    AccessKey, Bucket, BucketConfig, BucketConfigChange, BucketTagsRecord, ChangeObject, Changed, CompleteUpload, CopyObject,
    CopyPart, CreateBucket, CreateUpload, DeleteObject, DeleteTarget, Deleted, Digests, FoundParts, GetObject, ListBuckets,
    ListObjects, ListParts, ListUploads, ListVersions, LockConfiguration, ObjectBody, ObjectBodyExt as _, ObjectContent,
    ObjectHead, ObjectLock, ObjectOwnership, ObjectPage, ObjectPart, ObjectParts, ObjectReader, ObjectStore, OpenObject, Page,
    Part, PartExtent, PublicAccessBlock, PutObject, Quota, SourceVersion, StorageClass, StoreError, StoreResult, Tags, Upload,
    UploadName, UploadPage, UploadPart, UploadState, VersionChange, VersionPage, Versioning, WriteCondition, Written,
};
use cairn_store::api::{ChangeStoreSetting, Kind};
use cairn_types::{
    AccountId, BucketId, CatalogTime, Checksum, ETag, Now, ObjectKey, ObjectMetadata, TenantId, UploadId, VersionId, WallTime,
};
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt as _};
use parking_lot::Mutex;

use uploads::OpenUpload;

/// An [`ObjectStore`] in memory.
pub struct MemoryStore {
    clock: Arc<dyn Clock>,
    random: Arc<dyn Random>,
    state: Mutex<State>,
    /// Bodies up to this size are returned inline instead of as a stream.
    inline_bytes_max: usize,
}

#[derive(Default)]
struct State {
    keys: BTreeMap<String, Arc<AccessKey>>,
    accounts: BTreeMap<AccountId, Box<str>>,
    buckets: BTreeMap<BucketId, BucketState>,
    /// Store settings by kind and name.
    settings: BTreeMap<(u8, String), Bytes>,
    /// The counter for bucket ids, revisions and the order of versions.
    sequence: u64,
    /// The store format that limits bucket configuration; `None` for the current one.
    format: Option<cairn_types::StoreFormat>,
}

impl State {
    fn check_format(&self, change: &BucketConfigChange) -> StoreResult<()> {
        let is_too_new = change.value.is_some() && self.format.is_some_and(|format| change.kind.since > format);
        if is_too_new { Err(StoreError::UpgradeRequired(change.kind)) } else { Ok(()) }
    }
}

struct BucketState {
    bucket: Arc<Bucket>,
    /// Each key's versions, newest last; never empty.
    objects: BTreeMap<ObjectKey, Vec<StoredVersion>>,
    uploads: BTreeMap<UploadId, OpenUpload>,
}

#[derive(Clone)]
struct StoredVersion {
    version_id: VersionId,
    revision: u64,
    last_modified_ms: u64,
    /// `None` for a delete marker.
    object: Option<Arc<Object>>,
    beside: Metadata,
}

/// A version's mutable metadata.
#[derive(Clone, Default)]
struct Metadata {
    tags: Tags,
    lock: Option<ObjectLock>,
    storage_class: StorageClass,
}

#[derive(Clone)]
struct Object {
    metadata: ObjectMetadata,
    etag: ETag,
    checksum: Option<Checksum>,
    /// The parts in order; one for an object from a single PUT.
    parts: Vec<StoredPart>,
    length: u64,
    upload_id: Option<UploadId>,
}

#[derive(Clone)]
struct StoredPart {
    bytes: Bytes,
    checksum: Option<Checksum>,
}

struct MemoryReader(Arc<Object>);

impl ObjectReader for MemoryReader {
    fn read(self: Box<Self>, range: Range<u64>) -> BoxStream<'static, StoreResult<Bytes>> {
        const PIECE_BYTES: usize = 64 << 10;
        let mut pieces = Vec::new();
        let mut start = 0_u64;
        for part in &self.0.parts {
            let end = start + part.bytes.len() as u64;
            let (from, to) = (range.start.max(start), range.end.min(end));
            if from < to {
                let mut rest = part.bytes.slice((from - start) as usize..(to - start) as usize);
                while !rest.is_empty() {
                    pieces.push(Ok(rest.split_to(rest.len().min(PIECE_BYTES))));
                }
            }
            start = end;
        }
        stream::iter(pieces).boxed()
    }
}

impl MemoryStore {
    /// An empty store.
    #[must_use]
    pub fn new(clock: Arc<dyn Clock>, random: Arc<dyn Random>) -> Self {
        Self { clock, random, state: Mutex::new(State::default()), inline_bytes_max: 16 << 10 }
    }

    /// Adds or replaces an access key.
    pub fn add_key(&self, key: AccessKey) {
        let mut state = self.state.lock();
        state.accounts.insert(key.account, key.account_name.clone());
        state.keys.insert(key.access_key_id.to_string(), Arc::new(key));
    }

    /// Refuses the kinds of bucket configuration that are newer than `format`, as a store does before its upgrade is finalized.
    pub fn set_format(&self, format: cairn_types::StoreFormat) {
        self.state.lock().format = Some(format);
    }

    /// Removes an access key.
    pub fn remove_key(&self, access_key_id: &str) {
        self.state.lock().keys.remove(access_key_id);
    }

    fn now_ms(&self) -> u64 {
        self.clock.wall().as_millis() as u64
    }

    fn random_id(&self) -> [u8; 16] {
        let mut id = [0; 16];
        self.random.fill(&mut id);
        id
    }

    fn with_bucket<T>(&self, id: BucketId, work: impl FnOnce(&mut BucketState, &mut u64) -> StoreResult<T>) -> StoreResult<T> {
        let mut state = self.state.lock();
        let State { buckets, sequence, .. } = &mut *state;
        work(buckets.get_mut(&id).ok_or(StoreError::NoSuchBucket)?, sequence)
    }

    /// Reads and verifies a whole body.
    async fn receive(body: &mut dyn ObjectBody) -> StoreResult<(Bytes, Digests)> {
        let mut bytes = Vec::new();
        while let Some(piece) = body.next().await {
            bytes.extend_from_slice(&piece?);
        }
        let digests = body.finish().await?;
        let is_short = (bytes.len() as u64) < body.length();
        if bytes.len() as u64 > body.length() || (is_short && body.has_exact_length()) {
            return Err(StoreError::Internal("a verified body has the wrong length".to_owned()));
        }
        Ok((bytes.into(), digests))
    }

    fn commit(
        &self,
        id: BucketId,
        key: &ObjectKey,
        object: (Object, Metadata),
        condition: &WriteCondition,
    ) -> StoreResult<Written> {
        let (version_id, now) = (VersionId::Id(self.random_id()), self.now_ms());
        self.with_bucket(id, |bucket, sequence| {
            ObjectLock::check_new(object.1.lock, bucket.bucket.lock, WallTime(now))?;
            bucket.check_quota(Some(key), object.0.length)?;
            bucket.write(key, object, condition, version_id, now, sequence)
        })
    }

    fn find(&self, request: &GetObject) -> StoreResult<(ObjectHead, Arc<Object>)> {
        self.with_bucket(request.bucket, |bucket, _| {
            let version = bucket.version(&request.key, request.version_id)?;
            let Some(object) = version.object.clone() else {
                return Err(StoreError::IsDeleteMarker {
                    version_id: version.version_id,
                    last_modified_ms: version.last_modified_ms,
                });
            };
            let part = request.part_number.map(|number| object.part(number)).transpose()?;
            let head = ObjectHead {
                version_id: version.version_id,
                versioning: bucket.bucket.versioning,
                revision: version.revision,
                last_modified_ms: version.last_modified_ms,
                length: object.length,
                etag: object.etag,
                checksum: object.checksum,
                metadata: object.metadata.clone(),
                tags: version.beside.tags.clone(),
                lock: version.beside.lock,
                part,
                storage_class: version.beside.storage_class,
            };
            Ok((head, object))
        })
    }

    fn source(&self, source: &SourceVersion) -> StoreResult<Arc<Object>> {
        self.with_bucket(source.bucket, |bucket, _| {
            let version = bucket.version(&source.key, Some(source.version_id)).map_err(|_| StoreError::SourceChanged)?;
            match &version.object {
                Some(object) if version.revision == source.revision => Ok(Arc::clone(object)),
                _ => Err(StoreError::SourceChanged),
            }
        })
    }
}

impl Object {
    fn part(&self, number: u32) -> StoreResult<PartExtent> {
        let at = (number as usize).checked_sub(1).filter(|at| *at < self.parts.len()).ok_or(StoreError::NoSuchPart)?;
        let start: u64 = self.parts[..at].iter().map(|part| part.bytes.len() as u64).sum();
        let part = &self.parts[at];
        Ok(PartExtent {
            range: start..start + part.bytes.len() as u64,
            part_count: self.parts.len() as u32,
            checksum: part.checksum,
        })
    }

    /// A byte range as one buffer.
    fn slice(&self, range: &Range<u64>) -> Bytes {
        let mut out = Vec::new();
        let mut start = 0_u64;
        for part in &self.parts {
            let end = start + part.bytes.len() as u64;
            let (from, to) = (range.start.max(start), range.end.min(end));
            if from < to {
                out.extend_from_slice(&part.bytes[(from - start) as usize..(to - start) as usize]);
            }
            start = end;
        }
        out.into()
    }
}

impl BucketState {
    fn current(&self, key: &ObjectKey) -> Option<&Arc<Object>> {
        self.objects.get(key)?.last()?.object.as_ref()
    }

    fn version(&self, key: &ObjectKey, version_id: Option<VersionId>) -> StoreResult<&StoredVersion> {
        let versions = self.objects.get(key);
        match version_id {
            None => versions.and_then(|versions| versions.last()).ok_or(StoreError::NoSuchKey),
            Some(id) => versions
                .and_then(|versions| versions.iter().find(|version| version.version_id == id))
                .ok_or(StoreError::NoSuchVersion),
        }
    }

    /// Checks the quota for `length` more bytes and, if given, for an object of this key.
    fn check_quota(&self, key: Option<&ObjectKey>, length: u64) -> StoreResult<()> {
        let Quota { objects, bytes } = self.bucket.quota;
        let versions = self.objects.values().flatten().filter_map(|version| version.object.as_ref());
        let parts = self.uploads.values().flat_map(|upload| upload.parts.values());
        let held = versions.map(|object| object.length).chain(parts.map(|(part, _)| part.length)).sum::<u64>();
        let keys = self.objects.keys().filter(|key| self.current(key).is_some()).count() as u64;
        let is_new = key.is_some_and(|key| self.current(key).is_none());
        let is_full = is_new && objects.is_some_and(|most| keys >= most);
        if is_full || (length > 0 && bytes.is_some_and(|most| held + length > most)) {
            return Err(StoreError::QuotaExceeded);
        }
        Ok(())
    }

    /// Evaluates a precondition. `named` is the version that a delete names.
    fn check(&self, key: &ObjectKey, named: Option<VersionId>, condition: &WriteCondition) -> StoreResult<()> {
        let etag = self.current(key).map(|object| object.etag);
        let version = self.version(key, named).ok();
        let holds = match condition {
            WriteCondition::None => true,
            WriteCondition::Absent => etag.is_none(),
            WriteCondition::Present => return etag.map(drop).ok_or(StoreError::NoSuchKey),
            WriteCondition::Matches(etags) => etags.contains(&etag.ok_or(StoreError::NoSuchKey)?),
            WriteCondition::DiffersFrom(etags) => etag.is_none_or(|etag| !etags.contains(&etag)),
            WriteCondition::Size(length) => {
                version.is_none_or(|version| version.object.as_ref().is_some_and(|object| object.length == *length))
            }
            WriteCondition::ModifiedAt(second) => version.is_none_or(|version| version.last_modified_ms / 1000 == *second),
            WriteCondition::NoOverwrite => {
                let has_null = self.version(key, Some(VersionId::Null)).is_ok_and(|version| version.object.is_some());
                let overwrites = self.bucket.versioning != Versioning::Enabled && (etag.is_some() || has_null);
                return if overwrites { Err(StoreError::OverwriteForbidden) } else { Ok(()) };
            }
            WriteCondition::All(all) => return all.iter().try_for_each(|condition| self.check(key, named, condition)),
        };
        if holds { Ok(()) } else { Err(StoreError::PreconditionFailed) }
    }

    fn push(
        &mut self,
        key: &ObjectKey,
        object: Option<Arc<Object>>,
        beside: Metadata,
        new_id: VersionId,
        now: u64,
        sequence: &mut u64,
    ) -> VersionId {
        *sequence += 1;
        let version_id = if self.bucket.versioning == Versioning::Enabled { new_id } else { VersionId::Null };
        let versions = self.objects.entry(key.clone()).or_default();
        if version_id == VersionId::Null {
            versions.retain(|version| version.version_id != VersionId::Null);
        }
        versions.push(StoredVersion { version_id, revision: *sequence, last_modified_ms: now, object, beside });
        version_id
    }

    fn write(
        &mut self,
        key: &ObjectKey,
        (object, mut beside): (Object, Metadata),
        condition: &WriteCondition,
        new_id: VersionId,
        now: u64,
        sequence: &mut u64,
    ) -> StoreResult<Written> {
        self.check(key, None, condition)?;
        let (etag, checksum) = (object.etag, object.checksum);
        beside.lock = ObjectLock::of_new(beside.lock, self.bucket.lock, WallTime(now));
        let version_id = self.push(key, Some(Arc::new(object)), beside, new_id, now, sequence);
        Ok(Written { version_id, versioning: self.bucket.versioning, last_modified_ms: now, etag, checksum })
    }

    fn delete(&mut self, target: &DeleteTarget, new_id: VersionId, now: u64, sequence: &mut u64) -> StoreResult<Deleted> {
        self.check(&target.key, target.version_id, &target.condition)?;
        if let Some(version_id) = target.version_id {
            let Some(versions) = self.objects.get_mut(&target.key) else {
                return Ok(Deleted { version_id: Some(version_id), is_delete_marker: false });
            };
            let at = versions.iter().position(|version| version.version_id == version_id);
            if let Some(lock) = at.and_then(|at| versions[at].beside.lock) {
                lock.check_removal(both_clocks(now), both_clocks(now), target.bypasses_governance)?;
            }
            let is_delete_marker = at.is_some_and(|at| versions.remove(at).object.is_none());
            if versions.is_empty() {
                self.objects.remove(&target.key);
            }
            return Ok(Deleted { version_id: Some(version_id), is_delete_marker });
        }
        if self.bucket.versioning == Versioning::Unversioned {
            self.objects.remove(&target.key);
            return Ok(Deleted::default());
        }
        let version_id = self.push(&target.key, None, Metadata::default(), new_id, now, sequence);
        Ok(Deleted { version_id: Some(version_id), is_delete_marker: true })
    }
}

impl ObjectStore for MemoryStore {
    fn access_key<'a>(&'a self, access_key_id: &'a str) -> BoxFuture<'a, StoreResult<Option<Arc<AccessKey>>>> {
        Box::pin(async move { Ok(self.state.lock().keys.get(access_key_id).cloned()) })
    }

    fn store_setting<'a>(&'a self, kind: Kind, name: &'a str) -> BoxFuture<'a, StoreResult<Option<Bytes>>> {
        Box::pin(async move { Ok(self.state.lock().settings.get(&(kind.number, name.to_owned())).cloned()) })
    }

    fn change_store_setting(&self, request: ChangeStoreSetting) -> BoxFuture<'_, StoreResult<()>> {
        Box::pin(async move {
            let key = (request.change.kind.number, request.name);
            let settings = &mut self.state.lock().settings;
            if !request.condition.holds(settings.get(&key)) {
                return Err(StoreError::PreconditionFailed);
            }
            match request.change.value {
                Some(value) => settings.insert(key, value),
                None => settings.remove(&key),
            };
            Ok(())
        })
    }

    fn bucket_by_id(&self, id: BucketId) -> BoxFuture<'_, StoreResult<Option<Arc<Bucket>>>> {
        Box::pin(async move { Ok(self.state.lock().buckets.get(&id).map(|state| Arc::clone(&state.bucket))) })
    }

    fn account_name(&self, tenant: TenantId, account: AccountId) -> BoxFuture<'_, StoreResult<Option<String>>> {
        let state = self.state.lock();
        let key = state.keys.values().find(|key| key.tenant == tenant && key.account == account);
        Box::pin(std::future::ready(Ok(key.map(|key| key.account_name.to_string()))))
    }

    fn bucket<'a>(&'a self, tenant: TenantId, name: &'a str) -> BoxFuture<'a, StoreResult<Option<Arc<Bucket>>>> {
        Box::pin(async move {
            let state = self.state.lock();
            let mut buckets = state.buckets.values().map(|bucket| &bucket.bucket);
            Ok(buckets.find(|bucket| bucket.tenant == tenant && bucket.name.as_str() == name).cloned())
        })
    }

    fn create_bucket(&self, request: CreateBucket) -> BoxFuture<'_, StoreResult<Arc<Bucket>>> {
        Box::pin(async move {
            let now = self.now_ms();
            let mut state = self.state.lock();
            let taken = |bucket: &&BucketState| bucket.bucket.tenant == request.tenant && bucket.bucket.name == request.name;
            if let Some(bucket) = state.buckets.values().find(taken) {
                return Err(StoreError::BucketExists { owner: bucket.bucket.owner });
            }
            state.sequence += 1;
            let id = BucketId(state.sequence);
            let owner_name = state.accounts.get(&request.owner).cloned().unwrap_or_default();
            let mut config = BucketConfig::default();
            if !request.tags.is_empty() {
                config.apply(BucketConfigChange::put(&BucketTagsRecord { tags: request.tags }));
            }
            for change in request.config {
                state.check_format(&change)?;
                config.apply(change);
            }
            let bucket = Arc::new(Bucket {
                id,
                tenant: request.tenant,
                name: request.name,
                owner: request.owner,
                owner_name,
                created_ms: now,
                versioning: if request.lock.is_some() { Versioning::Enabled } else { Versioning::Unversioned },
                config,
                public_access_block: Some(PublicAccessBlock::NONE),
                object_ownership: request.object_ownership,
                lock: request.lock,
                quota: Quota::default(),
            });
            let own = BucketState { bucket: Arc::clone(&bucket), objects: BTreeMap::new(), uploads: BTreeMap::new() };
            state.buckets.insert(id, own);
            Ok(bucket)
        })
    }

    fn delete_bucket(&self, id: BucketId) -> BoxFuture<'_, StoreResult<()>> {
        Box::pin(async move {
            let mut state = self.state.lock();
            if !state.buckets.get(&id).ok_or(StoreError::NoSuchBucket)?.objects.is_empty() {
                return Err(StoreError::BucketNotEmpty);
            }
            state.buckets.remove(&id);
            Ok(())
        })
    }

    fn list_buckets(&self, request: ListBuckets) -> BoxFuture<'_, StoreResult<Page<Arc<Bucket>>>> {
        Box::pin(async move {
            let state = self.state.lock();
            let mut entries: Vec<Arc<Bucket>> = state
                .buckets
                .values()
                .map(|bucket| &bucket.bucket)
                .filter(|bucket| bucket.tenant == request.tenant && bucket.name.as_str().starts_with(&request.prefix))
                .filter(|bucket| request.after.as_ref().is_none_or(|after| bucket.name.as_str() > after.as_str()))
                .cloned()
                .collect();
            entries.sort_by(|a, b| a.name.cmp(&b.name));
            let is_truncated = entries.len() > request.limit as usize;
            entries.truncate(request.limit as usize);
            Ok(Page { entries, is_truncated })
        })
    }

    fn bucket_config(&self, id: BucketId) -> BoxFuture<'_, StoreResult<BucketConfig>> {
        Box::pin(async move { self.with_bucket(id, |bucket, _| Ok(bucket.bucket.config.clone())) })
    }

    fn change_bucket_config(&self, id: BucketId, change: BucketConfigChange) -> BoxFuture<'_, StoreResult<()>> {
        Box::pin(async move {
            self.state.lock().check_format(&change)?;
            self.with_bucket(id, |bucket, _| {
                if !change.precondition_holds(|| StoreResult::Ok(bucket.bucket.config.clone()))? {
                    return Err(StoreError::PreconditionFailed);
                }
                Arc::make_mut(&mut bucket.bucket).config.apply(change);
                Ok(())
            })
        })
    }

    fn set_public_access_block(&self, id: BucketId, block: Option<PublicAccessBlock>) -> BoxFuture<'_, StoreResult<()>> {
        Box::pin(async move {
            self.with_bucket(id, |bucket, _| {
                bucket.bucket = Arc::new(Bucket { public_access_block: block, ..(*bucket.bucket).clone() });
                Ok(())
            })
        })
    }

    fn set_object_ownership(&self, id: BucketId, object_ownership: ObjectOwnership) -> BoxFuture<'_, StoreResult<()>> {
        Box::pin(async move {
            self.with_bucket(id, |bucket, _| {
                bucket.bucket = Arc::new(Bucket { object_ownership, ..(*bucket.bucket).clone() });
                Ok(())
            })
        })
    }

    fn set_object_lock(&self, id: BucketId, lock: LockConfiguration) -> BoxFuture<'_, StoreResult<()>> {
        Box::pin(async move {
            self.with_bucket(id, |bucket, _| {
                if bucket.bucket.versioning != Versioning::Enabled {
                    return Err(StoreError::BucketState("Versioning must be 'Enabled'"));
                }
                bucket.bucket = Arc::new(Bucket { lock: Some(lock), ..(*bucket.bucket).clone() });
                Ok(())
            })
        })
    }

    fn set_quota(&self, id: BucketId, quota: Quota) -> BoxFuture<'_, StoreResult<()>> {
        Box::pin(async move {
            self.with_bucket(id, |bucket, _| {
                bucket.bucket = Arc::new(Bucket { quota, ..(*bucket.bucket).clone() });
                Ok(())
            })
        })
    }

    fn set_versioning(&self, id: BucketId, versioning: Versioning) -> BoxFuture<'_, StoreResult<()>> {
        Box::pin(async move {
            self.with_bucket(id, |bucket, _| {
                if bucket.bucket.lock.is_some() && versioning != Versioning::Enabled {
                    return Err(StoreError::BucketState("An Object Lock configuration is present"));
                }
                bucket.bucket = Arc::new(Bucket { versioning, ..(*bucket.bucket).clone() });
                Ok(())
            })
        })
    }

    fn put_object<'a>(&'a self, request: PutObject, body: &'a mut dyn ObjectBody) -> BoxFuture<'a, StoreResult<Written>> {
        Box::pin(async move {
            let (bytes, digests) = Self::receive(body).await?;
            let object = Object {
                metadata: request.metadata,
                etag: digests.etag,
                checksum: digests.checksum,
                length: bytes.len() as u64,
                parts: vec![StoredPart { bytes, checksum: digests.checksum }],
                upload_id: None,
            };
            let beside = Metadata { tags: request.tags, lock: request.lock, storage_class: request.storage_class };
            self.commit(request.bucket, &request.key, (object, beside), &request.condition)
        })
    }

    fn get_object(&self, request: GetObject) -> BoxFuture<'_, StoreResult<OpenObject>> {
        Box::pin(async move {
            let (head, object) = self.find(&request)?;
            let content = match object.parts.as_slice() {
                [part] if part.bytes.len() <= self.inline_bytes_max => ObjectContent::Inline(part.bytes.clone()),
                _ => ObjectContent::Chunks(Box::new(MemoryReader(object))),
            };
            Ok(OpenObject { head, content })
        })
    }

    fn head_object(&self, request: GetObject) -> BoxFuture<'_, StoreResult<ObjectHead>> {
        Box::pin(async move { Ok(self.find(&request)?.0) })
    }

    fn object_parts(&self, request: ObjectParts) -> BoxFuture<'_, StoreResult<FoundParts>> {
        Box::pin(async move {
            let ObjectParts { bucket, key, version_id, after, limit } = request;
            let (head, object) = self.find(&GetObject { bucket, key, version_id, part_number: None })?;
            let is_multipart = object.etag.part_count > 0;
            let all = object.parts.iter().zip(1..).filter(|_| is_multipart).map(|(part, part_number)| ObjectPart {
                part_number,
                length: part.bytes.len() as u64,
                checksum: part.checksum,
            });
            let mut later = all.filter(|part| part.part_number > after);
            let entries: Vec<ObjectPart> = later.by_ref().take(limit as usize).collect();
            let page = Page { is_truncated: later.next().is_some(), entries };
            Ok(FoundParts { head, part_count: if is_multipart { object.parts.len() as u32 } else { 0 }, page })
        })
    }

    fn change_object(&self, request: ChangeObject) -> BoxFuture<'_, StoreResult<Changed>> {
        Box::pin(async move {
            let now = both_clocks(self.now_ms());
            let ChangeObject { bucket, key, version_id, change, expected } = request;
            let (head, _) = self.find(&GetObject { bucket, key: key.clone(), version_id, part_number: None })?;
            if expected.is_some_and(|state| !state.matches(head.revision, &head.tags, &head.metadata)) {
                return Err(StoreError::SourceChanged);
            }
            self.with_bucket(bucket, |bucket, _| {
                let versions = bucket.objects.get_mut(&key).ok_or(StoreError::NoSuchKey)?;
                let version = versions.iter_mut().find(|version| version.version_id == head.version_id);
                let StoredVersion { beside, object, .. } = version.ok_or(StoreError::NoSuchVersion)?;
                beside.lock = ObjectLock::changed(beside.lock, &change, bucket.bucket.lock, now, now)?;
                match (change, object) {
                    (VersionChange::Tags(tags), _) => beside.tags = tags,
                    (VersionChange::Attribute(change), Some(object)) => Arc::make_mut(object).metadata.attributes.apply(change),
                    _ => {}
                }
                Ok(Changed { version_id: head.version_id, versioning: head.versioning })
            })
        })
    }

    fn delete_object(&self, request: DeleteObject) -> BoxFuture<'_, StoreResult<Deleted>> {
        Box::pin(async move {
            let (new_id, now) = (VersionId::Id(self.random_id()), self.now_ms());
            self.with_bucket(request.bucket, |bucket, sequence| bucket.delete(&request.target, new_id, now, sequence))
        })
    }

    fn delete_objects(&self, id: BucketId, targets: Vec<DeleteTarget>) -> BoxFuture<'_, StoreResult<Vec<StoreResult<Deleted>>>> {
        Box::pin(async move {
            let now = self.now_ms();
            self.with_bucket(id, |bucket, sequence| {
                let mut delete = |target| bucket.delete(target, VersionId::Id(self.random_id()), now, sequence);
                Ok(targets.iter().map(&mut delete).collect())
            })
        })
    }

    fn copy_object(&self, request: CopyObject) -> BoxFuture<'_, StoreResult<Written>> {
        Box::pin(async move {
            let source = self.source(&request.source)?;
            let object = Object {
                metadata: request.metadata,
                etag: source.etag,
                checksum: request.checksum,
                parts: source.parts.clone(),
                length: source.length,
                upload_id: None,
            };
            let beside = Metadata { tags: request.tags, lock: request.lock, storage_class: request.storage_class };
            self.commit(request.bucket, &request.key, (object, beside), &request.condition)
        })
    }

    fn list_objects(&self, request: ListObjects) -> BoxFuture<'_, StoreResult<ObjectPage>> {
        Box::pin(async move { self.with_bucket(request.bucket, |bucket, _| Ok(listing::objects(bucket, &request))) })
    }

    fn list_versions(&self, request: ListVersions) -> BoxFuture<'_, StoreResult<VersionPage>> {
        Box::pin(async move { self.with_bucket(request.bucket, |bucket, _| Ok(listing::versions(bucket, &request))) })
    }

    fn create_upload(&self, request: CreateUpload) -> BoxFuture<'_, StoreResult<UploadId>> {
        Box::pin(async move { uploads::create(self, request) })
    }

    fn upload(&self, name: UploadName) -> BoxFuture<'_, StoreResult<Arc<Upload>>> {
        Box::pin(async move { self.with_bucket(name.bucket, |bucket, _| Ok(Arc::clone(&bucket.open_upload(&name)?.upload))) })
    }

    fn upload_part<'a>(&'a self, request: UploadPart, body: &'a mut dyn ObjectBody) -> BoxFuture<'a, StoreResult<Part>> {
        Box::pin(async move {
            let (bytes, digests) = Self::receive(body).await?;
            uploads::add_part(self, &request.upload, request.part_number, bytes, &digests)
        })
    }

    fn copy_part(&self, request: CopyPart) -> BoxFuture<'_, StoreResult<Part>> {
        Box::pin(async move {
            let bytes = self.source(&request.source)?.slice(&request.range);
            uploads::add_part(self, &request.upload, request.part_number, bytes, &request.digests)
        })
    }

    fn list_parts(&self, request: ListParts) -> BoxFuture<'_, StoreResult<Page<Part>>> {
        Box::pin(async move {
            self.with_bucket(request.upload.bucket, |bucket, _| {
                let open = bucket.open_upload(&request.upload)?;
                let mut later = open.parts.range(request.after.saturating_add(1)..).map(|(_, (part, _))| part.clone());
                let entries: Vec<Part> = later.by_ref().take(request.limit as usize).collect();
                Ok(Page { is_truncated: later.next().is_some(), entries })
            })
        })
    }

    fn upload_for_completion(&self, name: UploadName) -> BoxFuture<'_, StoreResult<UploadState>> {
        Box::pin(async move { uploads::for_completion(self, &name) })
    }

    fn complete_upload(&self, request: CompleteUpload) -> BoxFuture<'_, StoreResult<Written>> {
        Box::pin(async move { uploads::complete(self, &request) })
    }

    fn abort_upload(&self, name: UploadName) -> BoxFuture<'_, StoreResult<()>> {
        Box::pin(async move {
            self.with_bucket(name.bucket, |bucket, _| {
                bucket.open_upload(&name)?;
                bucket.uploads.remove(&name.upload_id);
                Ok(())
            })
        })
    }

    fn list_uploads(&self, request: ListUploads) -> BoxFuture<'_, StoreResult<UploadPage>> {
        Box::pin(async move { self.with_bucket(request.bucket, |bucket, _| Ok(listing::uploads(bucket, &request))) })
    }
}

/// This store has one clock, so only the date of a retention matters.
fn both_clocks(milliseconds: u64) -> Now {
    Now { catalog: CatalogTime(milliseconds), wall: WallTime(milliseconds) }
}
