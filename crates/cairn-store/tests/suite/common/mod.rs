//! A store on an in-memory catalog and three in-memory zones with fault injection, in virtual time.

mod encrypted;
pub mod faulty_catalog;
pub mod multipart;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::{InMemoryCatalog, Limits, ListBlobs};
use cairn_store::administration::Credentials;
use cairn_store::api::{
    Author, BodyFailed, Bucket, CopyObject, CreateBucket, DeleteTarget, DeleteVersion, Digests, GetObject, ListScope, ObjectBody,
    ObjectContent, ObjectOwnership, ObjectStore, OpenObject, PutObject, SourceVersion, StorageClass, StoreError, StoreResult,
    WriteCondition, Written,
};
use cairn_store::secrets::{KeyRing, MasterKey};
use cairn_store::{Store, StoreConfig, StoreParts};
use cairn_testkit::faulty_zone::FaultyZone;
use cairn_testkit::polling::Wait;
use cairn_testkit::sim_environment::{SimClock, SimRandom};
use cairn_testkit::test_store::register_zones;
use cairn_types::{AccountId, ChunkId, ETag, Incarnation, ObjectKey, ObjectMetadata, TenantId, VersionId};
use cairn_zone::Zone;
use cairn_zone::memory::MemoryZone;
use faulty_catalog::Faults;
use futures::TryStreamExt;
use futures::future::BoxFuture;
use md5::{Digest, Md5};

pub const KIB: usize = 1024;
pub const MIB: usize = 1024 * KIB;

pub struct World {
    pub store: Arc<Store>,
    pub catalog: Arc<InMemoryCatalog>,
    pub faults: Arc<Faults>,
    pub zones: [FaultyZone; 3],
    pub random: Arc<SimRandom>,
    pub clock: Arc<SimClock>,
    pub config: StoreConfig,
    pub account: AccountId,
    pub bucket: Arc<Bucket>,
}

/// A configuration with short intervals.
pub fn quick() -> StoreConfig {
    let mut config = StoreConfig::default();
    config.collector.session_check_interval = Duration::from_secs(60);
    config.collector.page_pause = Duration::from_millis(1);
    config.session.replace_after = Duration::from_secs(300);
    config
}

pub fn limits() -> Limits {
    Limits { garbage_grace: Duration::from_secs(600), ..Limits::default() }
}

/// A request for a plain bucket of the default tenant.
pub fn new_bucket(name: &str, owner: AccountId) -> CreateBucket {
    CreateBucket {
        tenant: TenantId::DEFAULT,
        name: name.parse().unwrap(),
        owner,
        tags: Vec::new(),
        config: Vec::new(),
        object_ownership: ObjectOwnership::default(),
        lock: None,
    }
}

impl World {
    pub async fn new() -> Self {
        Self::with(quick(), limits()).await
    }

    pub async fn with(config: StoreConfig, limits: Limits) -> Self {
        let clock = Arc::new(SimClock::new());
        let catalog = Arc::new(InMemoryCatalog::in_memory_with_lag(limits, clock.clone(), 3));
        register_zones(&catalog, Incarnation(1)).await;
        let zones = [1, 2, 3].map(|seed| FaultyZone::new(Arc::new(MemoryZone::new(Incarnation(1))), seed));
        let random = Arc::new(SimRandom::new(7));
        let faults = Arc::new(Faults::default());
        let store = start(&catalog, &faults, &zones, &random, &config);
        let root = Credentials::existing("root", "a secret of root").unwrap();
        let account = store.ensure_root(&"default".parse().unwrap(), "root", &root).await.unwrap();
        let bucket = store.create_bucket(Author::TEST, new_bucket("bucket", account)).await.unwrap();
        Self { store, catalog, faults, zones, random, clock, config, account, bucket }
    }

    /// Crashes the store and starts a new process.
    pub fn restart(&mut self) {
        self.store = start(&self.catalog, &self.faults, &self.zones, &self.random, &self.config);
    }

    /// Another gateway on the same catalog and zones.
    pub fn another_gateway(&self) -> Arc<Store> {
        start(&self.catalog, &self.faults, &self.zones, &self.random, &self.config)
    }

    pub fn put_request(&self, name: &str) -> PutObject {
        PutObject {
            event: cairn_types::records::Event::Put,
            bucket: self.bucket.id,
            key: key(name),
            metadata: ObjectMetadata::default(),
            tags: Vec::new(),
            condition: WriteCondition::None,
            lock: None,
            storage_class: StorageClass::Standard,
        }
    }

    pub async fn put(&self, name: &str, bytes: &Bytes) -> StoreResult<Written> {
        self.store.put_object(Author::TEST, self.put_request(name), &mut Body::new(bytes)).await
    }

    pub fn get_request(&self, name: &str) -> GetObject {
        GetObject { bucket: self.bucket.id, key: key(name), version_id: None, part_number: None }
    }

    pub fn scope(&self, prefix: &str, delimiter: Option<&str>, limit: u32) -> ListScope {
        ListScope { bucket: self.bucket.id, prefix: prefix.to_owned(), delimiter: delimiter.map(str::to_owned), limit }
    }

    pub async fn open(&self, name: &str) -> StoreResult<OpenObject> {
        self.store.get_object(self.get_request(name)).await
    }

    pub async fn get(&self, name: &str) -> StoreResult<Bytes> {
        let opened = self.open(name).await?;
        let length = opened.head.length;
        read(opened.content, 0..length).await
    }

    pub async fn delete(&self, name: &str, version_id: Option<VersionId>) {
        let target = DeleteTarget { key: key(name), version_id, condition: WriteCondition::None, bypasses_governance: false };
        self.store.delete_object(Author::TEST, DeleteVersion { bucket: self.bucket.id, target }).await.unwrap();
    }

    pub async fn source(&self, name: &str) -> StoreResult<SourceVersion> {
        let head = self.store.head_object(self.get_request(name)).await?;
        Ok(SourceVersion { bucket: self.bucket.id, key: key(name), version_id: head.version_id, sequence: head.sequence })
    }

    /// The store must refuse a source that is gone, whatever the ETag.
    pub async fn copy_request(&self, source: SourceVersion, to: &str) -> CopyObject {
        let lookup =
            GetObject { bucket: source.bucket, key: source.key.clone(), version_id: Some(source.version_id), part_number: None };
        CopyObject {
            source,
            etag: self.store.head_object(lookup).await.map_or(md5(b""), |head| head.etag),
            length: 0,
            bucket: self.bucket.id,
            key: key(to),
            metadata: ObjectMetadata::default(),
            tags: Vec::new(),
            checksum: None,
            condition: WriteCondition::None,
            lock: None,
            storage_class: StorageClass::Standard,
        }
    }

    pub async fn copy(&self, source: SourceVersion, to: &str) -> StoreResult<Written> {
        self.store.copy_object(Author::TEST, self.copy_request(source, to).await).await
    }

    /// All chunks in this zone.
    pub async fn stored(&self, zone: usize) -> BTreeSet<ChunkId> {
        let mut all = BTreeSet::new();
        let mut from = None;
        loop {
            let page = self.zones[zone].inner().enumerate(cairn_types::SessionId(0), from, 1000).await.unwrap();
            all.extend(page.found.into_iter().map(|found| found.id));
            from = page.next;
            if from.is_none() {
                return all;
            }
        }
    }

    /// Every chunk of a live blob, with the number of zones in which the blob references it.
    pub async fn referenced(&self) -> Vec<(ChunkId, usize)> {
        let page = self.catalog.blob_page(ListBlobs { after: None, limit: 10_000 }).await.unwrap();
        assert_eq!(page.next, None);
        let chunks = page.blobs.into_iter().flat_map(|(blob, record)| {
            let replicas = record.content.chunks.into_iter().map(|chunk| chunk.replicas.iter().flatten().count());
            (0..).zip(replicas).map(move |(ordinal, count)| (ChunkId { blob, ordinal }, count))
        });
        chunks.collect()
    }

    /// Waits, in virtual time, until every zone stores exactly the referenced chunks, each once.
    pub async fn settled(&self, at_most: Duration) {
        let wait = Wait::up_to(at_most).every(Duration::from_secs(5));
        wait.until("each zone stores the referenced chunks", async || {
            let copies = self.referenced().await;
            let has_all_copies = copies.iter().all(|(_, count)| *count == 3);
            let referenced: BTreeSet<ChunkId> = copies.iter().map(|(id, _)| *id).collect();
            let stored = [self.stored(0).await, self.stored(1).await, self.stored(2).await];
            if has_all_copies && stored.iter().all(|chunks| *chunks == referenced) {
                return Ok(());
            }
            Err(format!("referenced: {copies:?}, stored: {stored:?}, {:?}", self.store.status()))
        })
        .await;
    }
}

pub fn start(
    catalog: &Arc<InMemoryCatalog>,
    faults: &Arc<Faults>,
    zones: &[FaultyZone; 3],
    random: &Arc<SimRandom>,
    config: &StoreConfig,
) -> Arc<Store> {
    let master = MasterKey::generate(&SimRandom::new(1));
    Store::start(StoreParts {
        catalog: Arc::new(faulty_catalog::wrap(catalog, faults)),
        zones: zones.clone().map(|zone| Arc::new(zone) as Arc<dyn Zone>),
        random: random.clone(),
        keys: KeyRing::new(master),
        config: config.clone(),
    })
}

pub fn key(name: &str) -> ObjectKey {
    name.parse().unwrap()
}

pub fn md5(bytes: &[u8]) -> ETag {
    ETag::of_bytes(Md5::digest(bytes).into())
}

/// Pseudo-random bytes.
pub fn sample(length: usize, seed: u64) -> Bytes {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut bytes = Vec::with_capacity(length + 8);
    while bytes.len() < length {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        bytes.extend_from_slice(&state.to_le_bytes());
    }
    bytes.truncate(length);
    bytes.into()
}

pub async fn read(content: ObjectContent, range: std::ops::Range<u64>) -> StoreResult<Bytes> {
    let pieces: Vec<Bytes> = content.stream(range).try_collect().await?;
    Ok(pieces.concat().into())
}

/// How a body ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    Good,
    /// The body is truncated.
    Cut,
    /// The body is complete but fails verification.
    Wrong,
}

/// A client's body that arrives in pieces.
pub struct Body {
    bytes: Bytes,
    length: u64,
    is_exact: bool,
    piece: usize,
    end: End,
    etag: ETag,
    /// The delay before each piece.
    delay: Duration,
    waiting: Option<BoxFuture<'static, ()>>,
}

impl Body {
    pub fn new(bytes: &Bytes) -> Self {
        let etag = md5(bytes);
        let length = bytes.len() as u64;
        Self {
            bytes: bytes.clone(),
            length,
            is_exact: true,
            piece: 50_000,
            end: End::Good,
            etag,
            delay: Duration::ZERO,
            waiting: None,
        }
    }

    pub fn pieces(mut self, piece: usize) -> Self {
        self.piece = piece;
        self
    }

    /// Declares only an upper bound on the length.
    pub fn at_most(mut self, length: u64) -> Self {
        self.length = length;
        self.is_exact = false;
        self
    }

    pub fn ends(mut self, end: End) -> Self {
        self.end = end;
        self
    }

    pub fn delay(mut self, delay: Duration) -> Self {
        self.delay = delay;
        self
    }
}

impl ObjectBody for Body {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, BodyFailed>>> {
        if !self.delay.is_zero() {
            let delay = self.delay;
            let waiting = self.waiting.get_or_insert_with(|| Box::pin(tokio::time::sleep(delay)));
            std::task::ready!(waiting.as_mut().poll(context));
            self.waiting = None;
        }
        if self.bytes.is_empty() {
            return Poll::Ready(None);
        }
        let next = self.bytes.split_to(self.piece.min(self.bytes.len()));
        if self.bytes.is_empty() && self.end == End::Cut {
            return Poll::Ready(Some(Err(BodyFailed)));
        }
        Poll::Ready(Some(Ok(next)))
    }

    fn poll_finish(&mut self, _: &mut Context<'_>) -> Poll<Result<Digests, BodyFailed>> {
        assert!(self.bytes.is_empty(), "finished before its end");
        match self.end {
            End::Good => Poll::Ready(Ok(Digests { etag: self.etag, checksum: None })),
            End::Cut | End::Wrong => Poll::Ready(Err(BodyFailed)),
        }
    }

    fn has_exact_length(&self) -> bool {
        self.is_exact
    }

    fn length(&self) -> u64 {
        self.length
    }
}

pub fn is_missing<T>(result: &StoreResult<T>) -> bool {
    matches!(result, Err(StoreError::NoSuchKey))
}
