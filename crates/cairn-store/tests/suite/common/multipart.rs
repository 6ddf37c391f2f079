//! Helpers for multipart uploads.

use bytes::Bytes;
use cairn_store::api::{
    Author, CompleteUpload, CreateUpload, Digests, FoundUploadPart, ObjectStore, StorageClass, StoreResult, Tags,
    UploadAttributes, UploadName, UploadPart, WriteCondition, Written,
};
use cairn_types::ObjectMetadata;

use super::{Body, World, key, md5};

impl World {
    pub async fn begin(&self, name: &str) -> UploadName {
        self.begin_with(name, ObjectMetadata::default(), Vec::new()).await
    }

    pub async fn begin_with(&self, name: &str, metadata: ObjectMetadata, tags: Tags) -> UploadName {
        let attributes = UploadAttributes { metadata, tags, checksum: None, lock: None, storage_class: StorageClass::Standard };
        let request = CreateUpload { bucket: self.bucket.id, key: key(name), initiator: self.account, attributes };
        let upload_id = self.store.create_upload(Author::TEST, request).await.unwrap();
        UploadName { bucket: self.bucket.id, key: key(name), upload_id }
    }

    pub async fn part(&self, upload: &UploadName, part_number: u32, bytes: &Bytes) -> StoreResult<FoundUploadPart> {
        self.part_by(Author::TEST, upload, part_number, bytes).await
    }

    pub async fn part_by(
        &self,
        author: &Author,
        upload: &UploadName,
        part_number: u32,
        bytes: &Bytes,
    ) -> StoreResult<FoundUploadPart> {
        let request = UploadPart { upload: upload.clone(), part_number };
        self.store.upload_part(author, request, &mut Body::new(bytes)).await
    }

    pub async fn complete(&self, upload: &UploadName, parts: &[FoundUploadPart]) -> StoreResult<Written> {
        self.complete_by(Author::TEST, upload, parts).await
    }

    pub async fn complete_by(&self, author: &Author, upload: &UploadName, parts: &[FoundUploadPart]) -> StoreResult<Written> {
        let mut etag = md5(b"");
        etag.part_count = u32::try_from(parts.len()).unwrap();
        let request = CompleteUpload {
            upload: upload.clone(),
            parts: parts.iter().map(|part| (part.part_number, part.sequence)).collect(),
            digests: Digests { etag, checksum: None },
            condition: WriteCondition::None,
        };
        self.store.complete_upload(author, request).await
    }
}
