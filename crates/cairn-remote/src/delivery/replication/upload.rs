//! Stores a version's data at the destination, whole or in parts.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use cairn_s3_wire::client::{Request, header};
use cairn_s3_wire::xml::{self, leaf, node};
use cairn_store::api::{ObjectHead, StoreError, StoreResult};
use cairn_types::WallTime;
use cairn_types::records::{ReplicationRule, StorageClass};
use futures::TryStreamExt as _;
use futures::stream::BoxStream;
use http::{HeaderMap, Method};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

use super::compare::receipt;
use super::destination::{Destination, NULL, id_of};
use super::headers::{ENCRYPTION, STORAGE_CLASS, is_encrypted, with_attributes, with_encryption};
use crate::{RemoteError, RemoteResult};

/// An object above this size is *large*. It waits only for other large objects, and no small object waits for it (N7).
pub const SMALL_BYTES_MAX: u64 = 8 << 20;
/// The gateway holds a request's body in memory. A larger object is sent in parts.
const BODY_BYTES_MAX: u64 = 64 << 20;
const PART_BYTES_MIN: u64 = 5 << 20;
const PART_BYTES_DEFAULT: u64 = 16 << 20;
const PARTS_MAX: u64 = 10_000;
const VERSION_ID_BYTES_MAX: usize = 1024;
const BYTES_PER_PERMIT: u64 = 4 << 20;
/// How long Cairn trusts the finding that a destination is not the source bucket itself.
const OTHER_STORE_FOR: Duration = Duration::from_secs(60);

/// What the replication of all buckets to one remote shares.
pub struct Uploads {
    memory: usize,
    small: Semaphore,
    large: Semaphore,
    /// `BUCKET/KEY` of the uploads to MinIO that are running.
    pub(super) names: Mutex<BTreeSet<String>>,
    /// By queue, when its destination last proved to be another store (N9).
    other_store: Mutex<HashMap<u64, Instant>>,
}

impl Uploads {
    /// `memory` limits the bytes that the request bodies of small versions hold at once. Large versions have a separate limit of
    /// the same size. A body that exceeds the limit is sent alone.
    pub fn new(memory: usize) -> Self {
        let memory = memory.min(u32::MAX as usize);
        Self {
            memory,
            small: Semaphore::new(memory),
            large: Semaphore::new(memory),
            names: Mutex::default(),
            other_store: Mutex::default(),
        }
    }

    /// Waits until a large version may be sent.
    pub(super) async fn admit_large(&self, head: &ObjectHead) -> Option<SemaphorePermit<'_>> {
        let bytes = u64::from(permits(part_length(head))) * BYTES_PER_PERMIT;
        self.large.acquire_many(bytes.min(self.memory as u64) as u32).await.ok()
    }

    async fn admit_small(&self, head: &ObjectHead) -> Option<SemaphorePermit<'_>> {
        self.small.acquire_many(head.length.min(self.memory as u64) as u32).await.ok()
    }

    pub(super) fn is_known_as_other(&self, queue: u64) -> bool {
        self.other_store.lock().get(&queue).is_some_and(|since| since.elapsed() < OTHER_STORE_FOR)
    }

    pub(super) fn note_as_other(&self, queue: u64) {
        let mut known = self.other_store.lock();
        known.retain(|_, since| since.elapsed() < OTHER_STORE_FOR);
        // A configuration that is not stored yet has no queue.
        if queue != 0 {
            known.insert(queue, Instant::now());
        }
    }
}

fn permits(body_length: u64) -> u32 {
    (body_length / BYTES_PER_PERMIT + 1) as u32
}

/// The size of the parts in which a version is sent, or its whole length if one request suffices. `head.part` is the version's
/// first part, whose size the replica keeps if it can.
pub(super) fn part_length(head: &ObjectHead) -> u64 {
    let least = head.length.div_ceil(PARTS_MAX);
    let own = head.part.as_ref().filter(|part| part.part_count > 1).map(|part| part.span.length);
    match own.filter(|length| (least.max(PART_BYTES_MIN)..=BODY_BYTES_MAX).contains(length)) {
        Some(length) => length,
        None if head.length <= BODY_BYTES_MAX => head.length,
        None => least.max(PART_BYTES_DEFAULT),
    }
}

/// A version's data.
pub struct Data {
    stream: BoxStream<'static, StoreResult<Bytes>>,
    /// What was read beyond the last part.
    rest: Bytes,
}

impl Data {
    pub fn new(stream: BoxStream<'static, StoreResult<Bytes>>) -> Self {
        Self { stream, rest: Bytes::new() }
    }

    pub async fn take(&mut self, length: u64) -> RemoteResult<Bytes> {
        let mut body = BytesMut::with_capacity(length as usize);
        while (body.len() as u64) < length {
            if self.rest.is_empty() {
                self.rest =
                    self.stream.try_next().await?.ok_or_else(|| StoreError::Internal("the data ended early".to_owned()))?;
            }
            body.extend_from_slice(&self.rest.split_to(self.rest.len().min(length as usize - body.len())));
        }
        Ok(body.freeze())
    }
}

/// A multipart upload that has started.
pub struct Started {
    pub id: String,
    /// The key as the destination has understood it.
    pub key: Option<String>,
}

/// A new replica.
pub struct Uploaded {
    pub id: String,
    pub receipt: Option<u64>,
}

impl Uploaded {
    fn of(headers: &HeaderMap, etag: Option<&str>) -> Self {
        Self { id: id_of(headers).to_owned(), receipt: etag.or(header(headers, "etag")).and_then(receipt) }
    }
}

impl Destination {
    async fn send_data(&self, request: Request, body: Bytes) -> RemoteResult<(HeaderMap, Bytes)> {
        self.send(self.bucket.client.with_body(request, body).await?).await
    }

    pub fn as_replica(&self, request: Request) -> Request {
        request.header("x-amz-replication-status", self.marks_replicas.then_some("REPLICA"))
    }

    /// Stores a new version. The caller has paced the first part. A large one needs [`Uploads::admit_large`].
    pub async fn upload(
        &self,
        key: &str,
        head: &ObjectHead,
        rule: &ReplicationRule,
        mut data: Data,
        now: WallTime,
    ) -> RemoteResult<Uploaded> {
        let retention = self.retention_for(key, head, now).await?;
        let name = self.reserve_name(key, head).await?;
        let part_length = part_length(head);
        let is_whole = part_length == head.length;
        let request = if is_whole { self.request(Method::PUT, key) } else { self.upload_request(key) };
        let mut request = self.as_replica(with_attributes(request, head, rule, !self.remote.record.omits_tags, retention)?);
        if is_encrypted(head) {
            self.encrypts.get_or_try_init(|| self.check_encryption(key, rule)).await?;
            request = with_encryption(request, rule);
        }
        if rule.storage_class.is_none()
            && head.storage_class != StorageClass::Standard
            && self.accepts_class(key, head, rule).await?
        {
            request = request.header(STORAGE_CLASS, head.storage_class.name());
        }
        let is_small = head.length <= SMALL_BYTES_MAX;
        let _memory = if is_small { self.remote.uploads.admit_small(head).await } else { None };
        let _permits = self.remote.requests.acquire_many(if is_small { permits(part_length) } else { 0 }).await;
        let uploaded = if is_whole {
            let body = data.take(head.length).await?;
            let (headers, _) = self.send_data(request, body).await?;
            Uploaded::of(&headers, None)
        } else {
            let upload = self.create_upload(request).await?.id;
            let completed = self.upload_parts(key, &upload, head.length, part_length, data).await;
            if completed.is_err() {
                self.abort(key, &upload).await;
            }
            completed?
        };
        name.stored();
        // MinIO and SeaweedFS keep no versions of a folder object.
        let lacks_version = uploaded.id == NULL && !key.ends_with('/');
        if lacks_version || uploaded.id.len() > VERSION_ID_BYTES_MAX {
            return Err(RemoteError::Untransferable(
                "the destination returned no version ID; enable its versioning for this key".to_owned(),
            ));
        }
        Ok(uploaded)
    }

    pub fn upload_request(&self, key: &str) -> Request {
        self.request(Method::POST, key).subresource("uploads").body(Bytes::new())
    }

    pub async fn create_upload(&self, request: Request) -> RemoteResult<Started> {
        let (_, body) = self.send(request).await?;
        let root = xml::parse(&body, "InitiateMultipartUploadResult").unwrap_or_default();
        let id = root
            .child_text("UploadId")
            .ok_or_else(|| RemoteError::Unavailable("the destination returned no upload ID".to_owned()))?;
        Ok(Started { id: id.to_owned(), key: root.child("Key").map(|key| key.text.clone()) })
    }

    async fn upload_part(&self, key: &str, upload: &str, number: u64, body: Bytes) -> RemoteResult<HeaderMap> {
        let request = self.request(Method::PUT, key).query("partNumber", &*number.to_string()).query("uploadId", upload);
        Ok(self.send_data(request, body).await?.0)
    }

    async fn upload_parts(
        &self,
        key: &str,
        upload: &str,
        length: u64,
        part_length: u64,
        mut data: Data,
    ) -> RemoteResult<Uploaded> {
        let mut parts = Vec::new();
        for index in 0..length.div_ceil(part_length) {
            let length = part_length.min(length - index * part_length);
            // The caller of `upload` has already paced the first part.
            self.pace(if index == 0 { 0 } else { length }).await?;
            let headers = self.upload_part(key, upload, index + 1, data.take(length).await?).await?;
            let etag = header(&headers, "etag").unwrap_or_default();
            parts.push(node("Part", [leaf("PartNumber", index + 1), leaf("ETag", etag)]));
        }
        let request = self.request(Method::POST, key).query("uploadId", upload);
        let (headers, body) = self.send_data(request, node("CompleteMultipartUpload", parts).to_document()).await?;
        // S3 can report an error in a response with the status 200.
        let failed = |_| RemoteError::Unavailable("the destination could not complete a multipart upload".to_owned());
        let result = xml::parse(&body, "CompleteMultipartUploadResult").map_err(failed)?;
        Ok(Uploaded::of(&headers, result.child_text("ETag")))
    }

    pub async fn abort(&self, key: &str, upload: &str) {
        let _ = self.send(self.request(Method::DELETE, key).query("uploadId", upload)).await;
    }

    /// Starts a multipart upload with this request, sends one dummy byte, and aborts the upload. Returns the response headers for
    /// that part.
    pub async fn send_one_byte(&self, key: &str, request: Request) -> RemoteResult<HeaderMap> {
        let upload = self.create_upload(request).await?.id;
        let part = self.upload_part(key, &upload, 1, Bytes::from_static(b"0")).await;
        self.abort(key, &upload).await;
        part
    }

    /// Whether the destination accepts a test upload in the version's storage class. MinIO, for example, has only two classes.
    async fn accepts_class(&self, key: &str, head: &ObjectHead, rule: &ReplicationRule) -> RemoteResult<bool> {
        let class = head.storage_class;
        if self.classes.lock().contains(&class) {
            return Ok(true);
        }
        let key = super::names::multipart_key(key);
        let request = self.as_replica(self.upload_request(&key)).header(STORAGE_CLASS, class.name());
        let request = if is_encrypted(head) { with_encryption(request, rule) } else { request };
        match self.create_upload(request).await {
            Ok(started) => {
                self.abort(&key, &started.id).await;
                self.classes.lock().push(class);
                Ok(true)
            }
            Err(RemoteError::Invalid(_) | RemoteError::Refused(_) | RemoteError::Untransferable(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Fails unless the destination confirms the encryption of a test upload. A destination that ignores the encryption header
    /// would store the object as plaintext (N5).
    async fn check_encryption(&self, key: &str, rule: &ReplicationRule) -> RemoteResult<()> {
        let key = super::names::multipart_key(key);
        let part = self.send_one_byte(&key, with_encryption(self.upload_request(&key), rule)).await?;
        let ignored =
            || RemoteError::Untransferable("it is encrypted, and the destination does not confirm encryption".to_owned());
        part.get(ENCRYPTION).map(drop).ok_or_else(ignored)
    }
}
