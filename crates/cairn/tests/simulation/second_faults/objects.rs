//! The objects that the clients write, and what the zones should store for each.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use cairn_erasure::{SHARDS, compute, shard_length, split};
use cairn_store::Store;
use cairn_store::api::{
    Author, CompleteUpload, CopyPart, CreateUpload, DeleteTarget, DeleteVersion, Digests, GetObject, ListParts, ObjectStore,
    PutObject, SourceVersion, StorageClass, StoreResult, UploadAttributes, UploadName, UploadPart, WriteCondition,
};
use cairn_types::{AccountId, BucketId, ETag, ObjectKey, ObjectMetadata, VersionId};
use futures::StreamExt;
use md5::{Digest, Md5};
use rand::Rng;

use crate::body::Body;

/// The lengths of each object's parts, by its number. Every history uses them, so that equal chunk IDs have equal lengths. No
/// chunk is so short that a shard holds only padding.
const PART_LENGTHS: [&[usize]; 5] = [&[30_000], &[9_000], &[20_000, 7_000], &[40_000], &[15_000]];

/// The numbers of the objects that only some subjects have.
pub const INLINE: usize = 100;
/// It precedes its source, so the chunk that they share keeps its name when the source is deleted.
pub const EXCERPT: usize = 101;
pub const SOURCE: usize = 102;
pub const UPLOAD: usize = 103;
pub const LARGE: usize = 104;

/// The range of the source that the excerpt has. It is inside the first of two chunks.
const EXCERPT_RANGE: Range<usize> = 100..12_000;

/// What the faults in single records and files hit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subject {
    /// A chunk of an ordinary object.
    Chunk,
    /// The same, and the store also has an inline object.
    Inline,
    /// A part of an incomplete upload.
    Upload,
    /// A chunk that a range copy shares with its source.
    InsideRange,
    /// A chunk that only the source needs, in a blob that the range copy keeps.
    OutsideRange,
    /// A chunk whose copies have six frames, and whose shards have two.
    Frames,
}

impl Subject {
    /// The objects that a store needs for it, in the order of their upload.
    pub fn objects(self) -> &'static [usize] {
        match self {
            Self::Chunk => &[],
            Self::Inline => &[INLINE],
            Self::Upload => &[UPLOAD],
            Self::InsideRange | Self::OutsideRange => &[SOURCE, EXCERPT],
            Self::Frames => &[LARGE],
        }
    }

    /// The size of the largest chunk, with its checksums.
    pub fn chunk_bytes(self) -> usize {
        if self == Self::Frames { 384 << 10 } else { 16 << 10 }
    }
}

/// The index of a chunk's full copy in [`Pieces`]. Its shards come first.
pub const COPY: usize = SHARDS;

/// The data of each shard of a chunk, and of its full copy.
pub type Pieces = Vec<Bytes>;

/// The acknowledged objects of one history, by number.
pub type Objects = BTreeMap<usize, Arc<Object>>;

pub struct Object {
    parts: Vec<Bytes>,
    /// The chunks that it needs. An inline body counts as one.
    pub chunks: Vec<Pieces>,
    /// Its upload, if that stays incomplete.
    upload: OnceLock<UploadName>,
}

impl Object {
    pub fn new(number: usize, subject: Subject, earlier: &Objects, random: &mut impl Rng) -> Self {
        let upload = OnceLock::new();
        let lengths: &[usize] = match number {
            EXCERPT => {
                let source = &earlier[&SOURCE];
                return Self { parts: vec![source.parts[0].slice(EXCERPT_RANGE)], chunks: source.chunks[..1].to_vec(), upload };
            }
            INLINE => &[900],
            SOURCE | UPLOAD => &[25_000],
            LARGE => &[340_000],
            _ => PART_LENGTHS[number % PART_LENGTHS.len()],
        };
        let part = |length: &usize| {
            let mut bytes = vec![0; *length];
            random.fill_bytes(&mut bytes);
            Bytes::from(bytes)
        };
        let parts: Vec<Bytes> = lengths.iter().map(part).collect();
        // Only chunks of one frame are ever full, and they have one checksum.
        let data_bytes = subject.chunk_bytes() - 4;
        let chunks = parts.iter().flat_map(|part| part.chunks(data_bytes).map(|data| pieces(part.slice_ref(data))));
        Self { chunks: chunks.collect(), parts, upload }
    }

    /// The ETag of an ordinary or inline object.
    pub fn etag(&self) -> ETag {
        match &self.parts[..] {
            [bytes] => body(bytes).etag,
            parts => multipart_etag(parts),
        }
    }
}

/// No key is a part of another, so a message that contains one names that object.
pub fn key(number: usize) -> ObjectKey {
    format!("object-{number:03}").parse().unwrap()
}

pub fn number_of(key: &str) -> usize {
    key.trim_start_matches("object-").parse().unwrap()
}

fn pieces(data: Bytes) -> Pieces {
    let length = shard_length(data.len() as u32) as usize;
    let mut pieces = compute(&split(std::slice::from_ref(&data), length), &(0..SHARDS).collect::<Vec<_>>(), length).unwrap();
    pieces.push(data);
    pieces
}

/// A body with its real ETag, which recovery uses as proof (B13).
fn body(bytes: &Bytes) -> Body {
    let etag = ETag::of_bytes(Md5::digest(bytes).into());
    Body { bytes: bytes.clone(), length: bytes.len() as u64, piece: bytes.len(), etag, fails: false }
}

fn multipart_etag(parts: &[Bytes]) -> ETag {
    let digests = parts.iter().fold(Md5::new(), |digests, part| digests.chain_update(body(part).etag.digest));
    ETag { digest: digests.finalize().into(), part_count: parts.len() as u32 }
}

/// A client of one bucket.
pub struct Client {
    pub store: Arc<Store>,
    pub account: AccountId,
    pub bucket: BucketId,
}

impl Client {
    pub async fn put(&self, number: usize, object: &Object) -> StoreResult<()> {
        let bytes = match (number, &object.parts[..]) {
            (EXCERPT, _) => return self.copy_range(object).await,
            (UPLOAD, parts) => {
                let upload = self.upload_parts(number, parts).await?;
                object.upload.get_or_init(|| upload);
                return Ok(());
            }
            (_, [bytes]) => bytes,
            (_, parts) => return self.complete(self.upload_parts(number, parts).await?, parts).await,
        };
        let request = PutObject {
            event: cairn_types::records::Event::Put,
            bucket: self.bucket,
            key: key(number),
            metadata: ObjectMetadata::default(),
            tags: Vec::new(),
            condition: WriteCondition::None,
            lock: None,
            storage_class: StorageClass::Standard,
        };
        self.store.put_object(Author::TEST, request, &mut body(bytes)).await.map(drop)
    }

    async fn upload_parts(&self, number: usize, parts: &[Bytes]) -> StoreResult<UploadName> {
        let bucket = self.bucket;
        let key = key(number);
        let attributes = UploadAttributes {
            metadata: ObjectMetadata::default(),
            tags: Vec::new(),
            checksum: None,
            lock: None,
            storage_class: StorageClass::Standard,
        };
        let upload_id = self
            .store
            .create_upload(Author::TEST, CreateUpload { bucket, key: key.clone(), initiator: self.account, attributes })
            .await?;
        let upload = UploadName { bucket, key, upload_id };
        for (part_number, bytes) in (1..).zip(parts) {
            self.store.upload_part(Author::TEST, UploadPart { upload: upload.clone(), part_number }, &mut body(bytes)).await?;
        }
        Ok(upload)
    }

    async fn copy_range(&self, excerpt: &Object) -> StoreResult<()> {
        let bucket = self.bucket;
        let upload = self.upload_parts(EXCERPT, &[]).await?;
        let head = self.store.head_object(self.get(SOURCE)).await?;
        let request = CopyPart {
            upload: upload.clone(),
            part_number: 1,
            source: SourceVersion { bucket, key: key(SOURCE), version_id: head.version_id, sequence: head.sequence },
            range: EXCERPT_RANGE.start as u64..EXCERPT_RANGE.end as u64,
            digests: Digests { etag: body(&excerpt.parts[0]).etag, checksum: None },
        };
        self.store.copy_part(Author::TEST, request).await?;
        self.complete(upload, &excerpt.parts).await
    }

    /// Completes the object's upload if it was left incomplete, so that it can be read.
    pub async fn finish(&self, object: &Object) -> StoreResult<()> {
        match object.upload.get() {
            Some(upload) => self.complete(upload.clone(), &object.parts).await,
            None => Ok(()),
        }
    }

    async fn complete(&self, upload: UploadName, parts: &[Bytes]) -> StoreResult<()> {
        let listed = self.store.list_parts(ListParts { upload: upload.clone(), after: 0, limit: 10 }).await?;
        let request = CompleteUpload {
            upload,
            parts: listed.entries.iter().map(|part| (part.part_number, part.sequence)).collect(),
            digests: Digests { etag: multipart_etag(parts), checksum: None },
            condition: WriteCondition::None,
        };
        self.store.complete_upload(Author::TEST, request).await.map(drop)
    }

    /// Deletes an object, or aborts its upload.
    pub async fn remove(&self, number: usize, object: &Object) -> Result<(), String> {
        let Some(upload) = object.upload.get() else { return self.delete(number).await };
        self.store
            .abort_upload(Author::TEST, upload.clone())
            .await
            .map_err(|error| format!("cannot abort upload {number}: {error}"))
    }

    pub async fn delete(&self, number: usize) -> Result<(), String> {
        self.delete_version(number, None).await
    }

    pub async fn delete_version(&self, number: usize, version_id: Option<VersionId>) -> Result<(), String> {
        let key = key(number);
        let target = DeleteTarget { key, version_id, condition: WriteCondition::None, bypasses_governance: false };
        let deleted = self.store.delete_object(Author::TEST, DeleteVersion { bucket: self.bucket, target }).await;
        deleted.map(drop).map_err(|error| format!("cannot delete object {number}: {error}"))
    }

    fn get(&self, number: usize) -> GetObject {
        GetObject { bucket: self.bucket, key: key(number), version_id: None, part_number: None }
    }

    /// Reads an object. The outer error is a wrong byte, and the inner one is the store's.
    pub async fn read(&self, number: usize, object: &Object) -> Result<StoreResult<()>, String> {
        self.read_version(number, None, object).await
    }

    pub async fn read_version(
        &self,
        number: usize,
        version_id: Option<VersionId>,
        object: &Object,
    ) -> Result<StoreResult<()>, String> {
        let opened = match self.store.get_object(GetObject { version_id, ..self.get(number) }).await {
            Ok(opened) => opened,
            Err(error) => return Ok(Err(error)),
        };
        let expected = object.parts.concat();
        let mut rest = &expected[..];
        let mut stream = opened.content.stream(0..opened.head.length);
        while let Some(piece) = stream.next().await {
            match piece {
                Ok(piece) => rest = rest.strip_prefix(&piece[..]).ok_or_else(|| format!("object {number} has wrong bytes"))?,
                Err(error) => return Ok(Err(error)),
            }
        }
        if rest.is_empty() { Ok(Ok(())) } else { Err(format!("object {number} lacks its last {} bytes", rest.len())) }
    }
}
