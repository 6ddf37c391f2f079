//! A store in memory, whose copies the tests replace with those of another history.

use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use cairn_catalog::state::tables::{META, number_value};
use cairn_catalog::{ImportRows, ImportedRow, ListBlobs, MoveLocatorsBatch};
use cairn_maintenance::audit::{AuditOptions, AuditReport, Audits};
use cairn_replica::catalog_port::{Blob, Layout, MoveLocator, Replica};
use cairn_store::api::{Author, BodyFailed, CopyObject, CopyPart, Digests, ObjectBody, ObjectStore, UploadPart};
use cairn_store::checksum::Hasher;
use cairn_store::encryption::{CustomerKey, DataKey, EncryptionMode, NewKey, WrappingKey, record_of};
use cairn_store::{Store, StoreConfig};
use cairn_testkit::polling::Wait;
use cairn_types::frame::ChunkEncoder;
use cairn_types::records::{StorageClass, StorageClassRecord};
use cairn_types::{Checksum, ChecksumAlgorithm, ObjectMetadata, StoreFormat, WallTime, ZoneIndex};
use tokio::time::sleep;

use crate::common::{Body, KIB, World, limits, md5, quick, sample};

/// The length of an object that has one chunk of two frames.
pub const LENGTH: usize = 100 * KIB;

pub struct Site {
    pub world: World,
    pub audits: Arc<Audits>,
}

/// A body that is stored with these digests.
struct Declared(Body, Digests);

impl ObjectBody for Declared {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, BodyFailed>>> {
        self.0.poll_next(context)
    }

    fn poll_finish(&mut self, context: &mut Context<'_>) -> Poll<Result<Digests, BodyFailed>> {
        Poll::Ready(ready!(self.0.poll_finish(context)).map(|_| self.1.clone()))
    }

    fn length(&self) -> u64 {
        self.0.length()
    }
}

pub fn checksum(bytes: &[u8]) -> Option<Checksum> {
    let mut hasher = Hasher::new(ChecksumAlgorithm::Crc64Nvme);
    hasher.update(bytes);
    hasher.finish()
}

/// The digests that a client's write has.
pub fn digests(bytes: &[u8]) -> Digests {
    Digests { etag: md5(bytes), checksum: checksum(bytes) }
}

pub fn options() -> AuditOptions {
    AuditOptions { settle: Duration::from_secs(1), ..AuditOptions::default() }
}

pub async fn wait_for_end(audits: &Audits) -> AuditReport {
    let wait = Wait::up_to(Duration::from_secs(600)).every(Duration::from_secs(1));
    wait.until("the audit ends", async || match audits.report().await.unwrap() {
        Some(report) if report.end.is_some() => Ok(report),
        report => Err(format!("{report:?}")),
    })
    .await
}

/// The keys of the versions that a report names.
pub fn named(report: &AuditReport) -> Vec<&str> {
    report.damaged.iter().map(|damaged| damaged.key.as_str()).collect()
}

impl Site {
    pub async fn new() -> Self {
        Self::with(quick()).await
    }

    pub async fn with(mut config: StoreConfig) -> Self {
        config.classes.blob_bytes_min = 1;
        let world = World::with(config, limits()).await;
        world.store.raise_format(StoreFormat::CURRENT).await.unwrap();
        world.store.jobs().set_paused(Author::TEST, "scrub", true).await.unwrap();
        Self { audits: Audits::attach(&world.store), world }
    }

    pub fn store(&self) -> &Store {
        &self.world.store
    }

    pub async fn audit_with(&self, options: AuditOptions) -> AuditReport {
        assert!(self.audits.start(options, WallTime(0)).await.unwrap());
        wait_for_end(&self.audits).await
    }

    pub async fn audit(&self) -> AuditReport {
        self.audit_with(options()).await
    }

    pub async fn put_declared(&self, name: &str, bytes: &Bytes, digests: Digests) {
        let mut body = Declared(Body::new(bytes), digests);
        self.store().put_object(Author::TEST, self.world.put_request(name), &mut body).await.unwrap();
    }

    pub async fn put(&self, name: &str, bytes: &Bytes) {
        self.put_declared(name, bytes, digests(bytes)).await;
    }

    pub async fn put_with_customer_key(&self, name: &str, bytes: &Bytes) {
        let customer_key = CustomerKey::new(&[7; 32]).unwrap();
        let key = NewKey::generate(EncryptionMode::Customer, WrappingKey::Customer(&customer_key)).await.unwrap();
        let mut request = self.world.put_request(name);
        key.attach(&mut request.metadata);
        self.store().put_object(Author::TEST, request, &mut key.encrypt(&mut Body::new(bytes)).unwrap()).await.unwrap();
    }

    /// Stores a multipart object with SSE-S3.
    pub async fn put_encrypted_parts(&self, name: &str, bodies: &[Bytes]) {
        let mut metadata = ObjectMetadata::default();
        self.world.new_key(EncryptionMode::Store).await.unwrap().attach(&mut metadata);
        let upload = self.world.begin_with(name, metadata.clone(), Vec::new()).await;
        let mut parts = Vec::new();
        // The numbers have gaps, so that they differ from the ordinals.
        for (part_number, bytes) in (3..).step_by(2).zip(bodies) {
            let record = record_of(&metadata).unwrap().unwrap();
            let key = DataKey::open(record, WrappingKey::Managed(self.store())).await.unwrap();
            let request = UploadPart { upload: upload.clone(), part_number };
            let mut body = Body::new(bytes);
            let mut body = key.encrypt_part(&mut body, part_number).unwrap();
            parts.push(self.store().upload_part(Author::TEST, request, &mut body).await.unwrap());
        }
        self.world.complete(&upload, &parts).await.unwrap();
    }

    pub async fn put_parts(&self, name: &str, bodies: &[Bytes]) {
        let upload = self.world.begin(name).await;
        let mut parts = Vec::new();
        for (number, bytes) in (1..).zip(bodies) {
            parts.push(self.world.part(&upload, number, bytes).await.unwrap());
        }
        self.world.complete(&upload, &parts).await.unwrap();
    }

    /// Copies an object by reference, with its checksum.
    pub async fn copy(&self, from: &str, to: &str) {
        let checksum = self.world.open(from).await.unwrap().head.checksum;
        let request = CopyObject { checksum, ..self.world.copy_request(self.world.source(from).await.unwrap(), to).await };
        self.store().copy_object(Author::TEST, request).await.unwrap();
    }

    /// Stores a multipart object whose part references a range, with the digests of what a read of it returns.
    pub async fn copy_range(&self, from: &str, to: &str, range: std::ops::Range<usize>) {
        let digests = digests(&self.world.get(from).await.unwrap()[range.clone()]);
        let upload = self.world.begin(to).await;
        let source = self.world.source(from).await.unwrap();
        let range = range.start as u64..range.end as u64;
        let request = CopyPart { upload: upload.clone(), part_number: 1, source, range, digests };
        let part = self.store().copy_part(Author::TEST, request).await.unwrap();
        self.world.complete(&upload, &[part]).await.unwrap();
    }

    /// The blobs in the order in which they were written, once their third copies are recorded.
    pub async fn blobs(&self) -> Vec<Arc<Blob>> {
        sleep(Duration::from_secs(1)).await;
        let page = self.world.catalog.blob_page(ListBlobs { after: None, limit: 1_000 }).await.unwrap();
        page.blobs.into_iter().map(Blob::new).filter(|blob| !blob.pending_deletion).collect()
    }

    pub async fn last_blob(&self) -> Arc<Blob> {
        self.blobs().await.pop().unwrap()
    }

    pub async fn erasure_code(&self) {
        let record = StorageClassRecord { layout: Layout::ErasureCoded, accepts_shared_disks: true };
        self.store().set_class_layout(Author::TEST, StorageClass::Standard, record).await.unwrap();
        for _ in 0..600 {
            if self.blobs().await.iter().all(|blob| blob.content.layout == Layout::ErasureCoded) {
                return;
            }
        }
        panic!("the blobs are not converted");
    }

    /// Writes what another history would have under the ID of a copy or shard: other data in valid frames.
    pub async fn write_foreign(&self, blob: &Blob, ordinal: u32, zone: ZoneIndex) -> Replica {
        let shape = blob.shape(blob.chunk(ordinal).unwrap()).unwrap();
        let length = usize::try_from(shape.data_length()).unwrap();
        let mut encoder = ChunkEncoder::new(blob.chunk_id(ordinal), shape.kind(), length);
        encoder.push(&mut sample(length, 1_000_000 + u64::from(ordinal)));
        let session = self.store().storage().session().await.unwrap().id();
        let zone = self.world.zones[zone.get()].inner();
        let placed = zone.write(session, blob.chunk_id(ordinal), encoder.finish().unwrap().pieces).await.unwrap();
        Replica { incarnation: placed.incarnation, locator: placed.locator }
    }

    /// Makes the blob's record reference another history's copy or shard in each of these slots.
    pub async fn falsify(&self, blob: &Blob, slots: &[(u32, ZoneIndex)]) {
        let session = self.store().storage().session().await.unwrap();
        let mut moves = Vec::new();
        for &(ordinal, zone) in slots {
            let from = blob.content.replica(ordinal, zone).unwrap().clone();
            moves.push(MoveLocator {
                chunk: blob.chunk_id(ordinal),
                zone,
                from,
                to: self.write_foreign(blob, ordinal, zone).await,
            });
        }
        let request = MoveLocatorsBatch { session: session.id(), moves, index_keys: Vec::new() };
        assert_eq!(self.world.catalog.move_locators(request).await.unwrap(), vec![true; slots.len()]);
    }

    /// Gives the last chunk that was written other data in all zones.
    pub async fn falsify_last(&self) {
        let blob = self.last_blob().await;
        self.falsify(&blob, &blob.content.layout.slots(blob.content.ordinals().end - 1)).await;
    }

    pub async fn import_rows(&self, rows: Vec<ImportedRow>) {
        let session = self.store().storage().session().await.unwrap();
        self.world.catalog.import_rows(ImportRows { session: session.id(), rows }).await.unwrap();
    }

    /// Sets one of the numbers with which the catalog records a restore (P5).
    pub async fn set_meta(&self, name: &'static [u8], number: u64) {
        self.import_rows(vec![ImportedRow::Plain { table: META, key: name.into(), value: Some(number_value(number)) }]).await;
    }
}
