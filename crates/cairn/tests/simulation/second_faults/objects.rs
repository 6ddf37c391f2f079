//! The objects that the clients write, and what the zones should store for each.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use cairn_erasure::{SHARDS, compute, shard_length, split};
use cairn_store::Store;
use cairn_store::api::{
    CompleteUpload, CreateUpload, DeleteTarget, DeleteVersion, Digests, GetObject, ListParts, ObjectStore, PutObject,
    StorageClass, StoreResult, UploadAttributes, UploadName, UploadPart, WriteCondition,
};
use cairn_types::{AccountId, BucketId, ETag, ObjectMetadata};
use futures::StreamExt;
use md5::{Digest, Md5};
use rand::RngCore;

use crate::body::Body;

/// The data in a full chunk: the simulation's largest chunk without its checksum.
const CHUNK_DATA_BYTES: usize = (16 << 10) - 4;

/// The lengths of each object's parts, by its number. Every history uses them, so that equal chunk IDs have equal lengths. No
/// chunk is so short that a shard holds only padding.
const PART_LENGTHS: [&[usize]; 5] = [&[30_000], &[9_000], &[20_000, 7_000], &[40_000], &[15_000]];

/// The index of a chunk's full copy in [`Pieces`]. Its shards come first.
pub const COPY: usize = SHARDS;

/// The data of each shard of a chunk, and of its full copy.
pub type Pieces = Vec<Bytes>;

/// The acknowledged objects of one history, by number.
pub type Objects = BTreeMap<usize, Arc<Object>>;

pub struct Object {
    parts: Vec<Bytes>,
    pub chunks: Vec<Pieces>,
}

impl Object {
    pub fn new(number: usize, random: &mut impl RngCore) -> Self {
        let part = |length: &usize| {
            let mut bytes = vec![0; *length];
            random.fill_bytes(&mut bytes);
            Bytes::from(bytes)
        };
        let parts: Vec<Bytes> = PART_LENGTHS[number % PART_LENGTHS.len()].iter().map(part).collect();
        let chunks = parts.iter().flat_map(|part| part.chunks(CHUNK_DATA_BYTES).map(|data| pieces(part.slice_ref(data))));
        Self { chunks: chunks.collect(), parts }
    }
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

/// A client of one bucket.
pub struct Client {
    pub store: Arc<Store>,
    pub account: AccountId,
    pub bucket: BucketId,
}

impl Client {
    pub async fn put(&self, number: usize, object: &Object) -> StoreResult<()> {
        let [bytes] = &object.parts[..] else { return self.put_parts(number, &object.parts).await };
        let request = PutObject {
            event: cairn_types::records::Event::Put,
            bucket: self.bucket,
            key: number.to_string().parse().unwrap(),
            metadata: ObjectMetadata::default(),
            tags: Vec::new(),
            condition: WriteCondition::None,
            lock: None,
            storage_class: StorageClass::Standard,
        };
        self.store.put_object(request, &mut body(bytes)).await.map(drop)
    }

    async fn put_parts(&self, number: usize, parts: &[Bytes]) -> StoreResult<()> {
        let (bucket, key) = (self.bucket, || number.to_string().parse().unwrap());
        let attributes = UploadAttributes {
            metadata: ObjectMetadata::default(),
            tags: Vec::new(),
            checksum: None,
            lock: None,
            storage_class: StorageClass::Standard,
        };
        let upload_id =
            self.store.create_upload(CreateUpload { bucket, key: key(), initiator: self.account, attributes }).await?;
        let (upload, mut digests) = (UploadName { bucket, key: key(), upload_id }, Md5::new());
        for (part_number, bytes) in (1..).zip(parts) {
            let mut body = body(bytes);
            digests.update(body.etag.digest);
            self.store.upload_part(UploadPart { upload: upload.clone(), part_number }, &mut body).await?;
        }
        let listed = self.store.list_parts(ListParts { upload: upload.clone(), after: 0, limit: 10 }).await?;
        let request = CompleteUpload {
            upload,
            parts: listed.entries.iter().map(|part| (part.part_number, part.sequence)).collect(),
            digests: Digests { etag: ETag { digest: digests.finalize().into(), part_count: parts.len() as u32 }, checksum: None },
            condition: WriteCondition::None,
        };
        self.store.complete_upload(request).await.map(drop)
    }

    pub async fn delete(&self, number: usize) -> Result<(), String> {
        let key = number.to_string().parse().unwrap();
        let target = DeleteTarget { key, version_id: None, condition: WriteCondition::None, bypasses_governance: false };
        let deleted = self.store.delete_object(DeleteVersion { bucket: self.bucket, target }).await;
        deleted.map(drop).map_err(|error| format!("cannot delete object {number}: {error}"))
    }

    /// Reads an object. The outer error is a wrong byte, and the inner one is the store's.
    pub async fn read(&self, number: usize, object: &Object) -> Result<StoreResult<()>, String> {
        let key = number.to_string().parse().unwrap();
        let opened =
            match self.store.get_object(GetObject { bucket: self.bucket, key, version_id: None, part_number: None }).await {
                Ok(opened) => opened,
                Err(error) => return Ok(Err(error)),
            };
        let expected = object.parts.concat();
        let (mut rest, mut stream) = (&expected[..], opened.content.stream(0..opened.head.length));
        while let Some(piece) = stream.next().await {
            match piece {
                Ok(piece) => rest = rest.strip_prefix(&piece[..]).ok_or_else(|| format!("object {number} has wrong bytes"))?,
                Err(error) => return Ok(Err(error)),
            }
        }
        if rest.is_empty() { Ok(Ok(())) } else { Err(format!("object {number} lacks its last {} bytes", rest.len())) }
    }
}
