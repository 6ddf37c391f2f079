//! The requests of replication to a destination bucket. None of them deletes a version (N5).

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use cairn_s3_wire::client::{ErrorResponse, Request, header};
use cairn_s3_wire::xml::{self, Element, leaf, node};
use cairn_store::api::{LockConfiguration, ObjectHead, ObjectLock, ObjectStore};
use cairn_store::metering::{BucketMeter, Throttle};
use cairn_types::WallTime;
use cairn_types::records::StorageClass;
use http::{HeaderMap, Method, StatusCode};
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::headers::{ENCRYPTION, is_encrypted, retention_of};
use crate::client::S3Client;
use crate::imports::source::{Software, SourceBucket};
use crate::remotes::Remote;
use crate::{RemoteError, RemoteResult};

/// The ID of an object that the destination stores outside its versions.
pub const NULL: &str = "null";

/// A destination bucket, with a cache of what requests have shown about it. A sender reuses it for about a second.
pub struct Destination {
    pub remote: Arc<Remote>,
    pub bucket: SourceBucket,
    /// The local store, whose key service opens data keys.
    pub objects: Arc<dyn ObjectStore>,
    pub software: Software,
    /// Whether the destination knows `x-amz-replication-status` in a request.
    pub marks_replicas: bool,
    /// Set once the destination has confirmed that it encrypts.
    pub encrypts: OnceCell<()>,
    /// The storage classes that the destination has accepted.
    pub classes: Mutex<Vec<StorageClass>>,
    /// See [`Self::lock_configuration`].
    pub locks: OnceCell<RemoteResult<Option<LockConfiguration>>>,
    /// Set once an encrypted replica had another ETag than its version.
    pub hides_etags: AtomicBool,
    /// The folders under which an upload to MinIO has succeeded. No object has the name of such a folder.
    pub directories: Mutex<HashSet<String>>,
    /// The meter of the source bucket.
    pub meter: Option<Arc<BucketMeter>>,
    /// The rate limits of the source bucket and its tenant.
    pub throttle: Throttle,
}

pub fn refused(ErrorResponse { status, code, message, .. }: ErrorResponse) -> RemoteError {
    // The response to a HEAD request has no body.
    let details = if code.is_empty() { String::new() } else { format!(" {code} {message:?}") };
    let answer = format!("the destination answered {}{details}", status.as_u16());
    match code.as_str() {
        code if code.contains("Quota") => RemoteError::Busy(answer),
        "RequestTimeout" | "IncompleteBody" | "BadDigest" => RemoteError::Unavailable(answer),
        _ => RemoteError::of_status(status, answer),
    }
}

/// The ID of the version that a response describes.
pub fn id_of(headers: &HeaderMap) -> &str {
    header(headers, "x-amz-version-id").unwrap_or(NULL)
}

impl Destination {
    /// Fails unless the bucket keeps versions. Otherwise a request could destroy the only replica. The inner error says why the
    /// bucket is unsuitable, and a tenant may see it.
    pub async fn connect(
        remote: Arc<Remote>,
        client: Arc<S3Client>,
        name: &str,
        objects: Arc<dyn ObjectStore>,
    ) -> RemoteResult<Result<Self, String>> {
        let (headers, versioning) = match client.fetch(&Request::bucket(Method::GET, name).subresource("versioning")).await? {
            Ok(response) => response,
            Err(ErrorResponse { status, code, .. }) => {
                return Ok(Err(format!("the destination answered {} {code} to GetBucketVersioning for {name}", status.as_u16())));
            }
        };
        if xml::parse(&versioning, "VersioningConfiguration").unwrap_or_default().child_text("Status") != Some("Enabled") {
            return Ok(Err(format!("the destination bucket {name} must have versioning enabled")));
        }
        Ok(Ok(Self {
            remote,
            bucket: SourceBucket { client, name: name.to_owned() },
            objects,
            software: Software::of(&headers),
            marks_replicas: header(&headers, "server") != Some("AmazonS3"),
            encrypts: OnceCell::new(),
            classes: Mutex::default(),
            locks: OnceCell::new(),
            hides_etags: AtomicBool::new(false),
            directories: Mutex::default(),
            meter: None,
            throttle: Throttle::default(),
        }))
    }

    pub fn request(&self, method: Method, key: &str) -> Request {
        Request::object(method, &self.bucket.name, key)
    }

    /// Sends a request, and counts its body if the destination has answered with anything but a server error (M5).
    pub async fn send(&self, request: Request) -> RemoteResult<(HeaderMap, Bytes)> {
        self.exchange(request).await?.map_err(refused)
    }

    async fn exchange(&self, request: Request) -> RemoteResult<Result<(HeaderMap, Bytes), ErrorResponse>> {
        let response = self.bucket.client.send_once(&request).await?;
        let is_server_error = response.as_ref().is_err_and(|error| error.status.is_server_error());
        if !is_server_error && let Some(meter) = &self.meter {
            meter.count_replicated(request.body_length());
        }
        Ok(response)
    }

    /// Sets a subresource of a version, such as its tags.
    pub async fn put_subresource(&self, key: &str, id: &str, name: &str, body: &Element, bypasses: bool) -> RemoteResult<()> {
        let request = self.request(Method::PUT, key).subresource(name).query("versionId", id).document(body);
        let _permit = self.remote.requests.acquire().await;
        self.send(request.header("x-amz-bypass-governance-retention", bypasses.then_some("true"))).await.map(drop)
    }

    /// Waits until the source's limit on bytes allows this much more.
    pub async fn pace(&self, bytes: u64) -> RemoteResult<()> {
        let Some(mut pacer) = self.throttle.pacer() else { return Ok(()) };
        pacer.wait_for(bytes).await.map_err(|starved| RemoteError::Busy(starved.to_string()))
    }

    /// The headers of a version, or of the current object. If there is no such object, the inner error is `true` for a delete
    /// marker, and `false` otherwise.
    pub async fn find(&self, key: &str, version_id: Option<&str>) -> RemoteResult<Result<HeaderMap, bool>> {
        let _permit = self.remote.requests.acquire().await;
        match self.bucket.client.fetch(&self.request(Method::HEAD, key).query("versionId", version_id)).await? {
            Ok((headers, _)) => Ok(Ok(headers)),
            // The status 400 means that the key or the ID is invalid at the destination, so the object cannot exist.
            Err(refusal) if matches!(refusal.status, StatusCode::NOT_FOUND | StatusCode::BAD_REQUEST) => {
                Ok(Err(refusal.is_delete_marker))
            }
            Err(refusal) if refusal.is_delete_marker => Ok(Err(true)),
            Err(refusal) => Err(refused(refusal)),
        }
    }

    /// The headers of a version, or of the current object. `None` if there is none.
    pub async fn head(&self, key: &str, version_id: Option<&str>) -> RemoteResult<Option<HeaderMap>> {
        Ok(self.find(key, version_id).await?.ok())
    }

    /// Adds a delete marker, unless the key has no current object. Returns whether it did.
    pub async fn hide(&self, key: &str) -> RemoteResult<bool> {
        let Some(current) = self.head(key, None).await? else { return Ok(false) };
        if self.other_name(key).await?.is_some() {
            // That object belongs to another key.
            return Ok(false);
        }
        self.check_folder(key, &current)?;
        self.send(self.request(Method::DELETE, key)).await.map(|_| true)
    }

    /// Gives a replica the version's tags and legal hold, and extends its retention. Returns `false` if only a new replica can
    /// have them. `lost_tags` says that the version's tags were deleted.
    pub async fn update(&self, key: &str, id: &str, head: &ObjectHead, lost_tags: bool, now: WallTime) -> RemoteResult<bool> {
        let replica = self.head(key, Some(id)).await?;
        let Some(replica) = replica.filter(|replica| !is_encrypted(head) || replica.contains_key(ENCRYPTION)) else {
            return Ok(false);
        };
        let lock = ObjectLock { retention: retention_of(head, now), ..head.lock.unwrap_or_default() };
        if !self.set_lock(key, id, &replica, lock, now).await? {
            return Ok(false);
        }
        let has_tags = header(&replica, "x-amz-tagging-count").is_some_and(|count| count != "0");
        // Not every service counts the tags in a response.
        let may_have_tags = has_tags || (lost_tags && self.software != Software::Minio);
        if !self.remote.record.omits_tags && (may_have_tags || !head.tags.is_empty()) {
            let tags = head.tags.iter().map(|(name, value)| node("Tag", [leaf("Key", name), leaf("Value", value)]));
            let body = node("Tagging", [node("TagSet", tags)]);
            let request = self.request(Method::PUT, key).subresource("tagging").query("versionId", id).document(&body);
            let _permit = self.remote.requests.acquire().await;
            match self.exchange(request).await? {
                // A service without tags has none to remove.
                Err(refusal) if head.tags.is_empty() && !has_tags && refusal.code.contains("NotImplemented") => {}
                sent => drop(sent.map_err(refused)?),
            }
        }
        Ok(true)
    }
}
