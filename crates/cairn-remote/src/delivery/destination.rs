//! The requests of replication to a destination bucket. None of them deletes a version (N5).

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use cairn_s3_wire::client::{ErrorResponse, Request, header};
use cairn_s3_wire::text::{date, encoded_word, percent};
use cairn_s3_wire::xml::{self, leaf, node};
use cairn_store::api::{LegalHold, ObjectHead, Retention, RetentionMode, StoreError, StoreResult};
use cairn_types::WallTime;
use cairn_types::records::ReplicationRule;
use futures::TryStreamExt as _;
use futures::stream::BoxStream;
use http::{HeaderMap, Method, StatusCode};
use tokio::sync::OnceCell;

use crate::client::S3Client;
use crate::remotes::{REQUESTS_AT_ONCE, Remote};
use crate::{RemoteError, RemoteResult};

/// The gateway holds a request's body in memory. A larger object is sent in parts.
const BODY_BYTES_MAX: u64 = 64 << 20;
const PART_BYTES_MIN: u64 = 5 << 20;
const PART_BYTES_DEFAULT: u64 = 16 << 20;
const PARTS_MAX: u64 = 10_000;
const BYTES_PER_PERMIT: u64 = 4 << 20;
const ENCRYPTION: &str = "x-amz-server-side-encryption";
const LOCK_MODE: &str = "x-amz-object-lock-mode";
const LOCK_UNTIL: &str = "x-amz-object-lock-retain-until-date";
const LEGAL_HOLD: &str = "x-amz-object-lock-legal-hold";
/// A retention that ends within this many milliseconds is not sent, because S3 rejects a date in the past.
const RETENTION_MARGIN_MS: u64 = 10_000;

pub struct Destination {
    remote: Arc<Remote>,
    client: Arc<S3Client>,
    bucket: String,
    /// Whether the destination knows `x-amz-replication-status` in a request.
    marks_replicas: bool,
    /// Set once the destination has confirmed that it encrypts.
    encrypts: OnceCell<()>,
}

/// [`RemoteError::Untransferable`] if a refusal concerns only this version. Any other error holds up the queue until it ends.
fn refused(ErrorResponse { status, code, message, .. }: ErrorResponse) -> RemoteError {
    let answer = format!("the destination answered {} {code} {message:?}", status.as_u16());
    let transient_codes = ["RequestTimeout", "IncompleteBody", "BadDigest", "ExpiredToken", "AuthorizationHeaderMalformed", ""];
    if matches!(status.as_u16(), 400 | 413 | 501) && !transient_codes.contains(&code.as_str()) && !code.contains("Quota") {
        RemoteError::Untransferable(answer)
    } else {
        RemoteError::Unavailable(answer)
    }
}

fn version_id(headers: &HeaderMap) -> RemoteResult<String> {
    let id = header(headers, "x-amz-version-id").filter(|id| *id != "null" && id.len() <= 1024);
    id.map(str::to_owned)
        .ok_or_else(|| RemoteError::Invalid("the destination returned no version ID; enable its versioning".to_owned()))
}

fn retention_of(head: &ObjectHead, now: WallTime) -> Option<Retention> {
    head.lock?.retention.filter(|retention| retention.until.0 > now.0 + RETENTION_MARGIN_MS)
}

fn with_encryption(request: Request, rule: &ReplicationRule) -> Request {
    let algorithm = if rule.kms_key.is_some() { "aws:kms" } else { "AES256" };
    request.header(ENCRYPTION, algorithm).header("x-amz-server-side-encryption-aws-kms-key-id", rule.kms_key.as_deref())
}

/// Adds the headers that give a replica the version's metadata, tags and lock.
fn with_attributes(mut request: Request, head: &ObjectHead, rule: &ReplicationRule, now: WallTime) -> RemoteResult<Request> {
    let metadata = &head.metadata;
    let standard = [
        ("cache-control", &metadata.cache_control),
        ("content-disposition", &metadata.content_disposition),
        ("content-encoding", &metadata.content_encoding),
        ("content-language", &metadata.content_language),
        ("content-type", &metadata.content_type),
        ("expires", &metadata.expires),
        ("x-amz-website-redirect-location", &metadata.website_redirect_location),
    ];
    let standard = standard.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value.clone()?)));
    let user = metadata.user.iter().map(|(name, value)| {
        let value = if std::str::from_utf8(value).is_ok() { value.clone() } else { encoded_word::show(value) };
        (format!("x-amz-meta-{}", String::from_utf8_lossy(name)), value)
    });
    for (name, value) in standard.chain(user) {
        let not_text = |_| RemoteError::Untransferable(format!("its header {name} is not UTF-8"));
        request = request.header(&name, std::str::from_utf8(&value).map_err(not_text)?);
    }
    let tags = head.tags.iter().map(|(name, value)| [name, value].map(|text| percent::encode(text, false)).join("="));
    let (tags, retention) = (tags.collect::<Vec<_>>().join("&"), retention_of(head, now));
    Ok(request
        .header("x-amz-tagging", Some(&*tags).filter(|tags| !tags.is_empty()))
        .header("x-amz-storage-class", rule.storage_class.as_deref())
        .header(LOCK_MODE, retention.map(|retention| retention.mode.name()))
        .header(LOCK_UNTIL, retention.map(|retention| date::iso8601_string(retention.until.0)).as_deref())
        .header(LEGAL_HOLD, head.lock.filter(|lock| lock.legal_hold == LegalHold::On).map(|_| "ON")))
}

/// A version's data.
pub struct Data {
    pub stream: BoxStream<'static, StoreResult<Bytes>>,
    /// What was read beyond the last part.
    pub rest: Bytes,
    pub is_encrypted: bool,
}

impl Data {
    async fn take(&mut self, length: u64) -> RemoteResult<Bytes> {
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

impl Destination {
    /// Fails unless the bucket keeps versions. Otherwise a request could destroy the only replica. The inner error says why the
    /// bucket is unsuitable, and a tenant may see it.
    pub async fn connect(remote: Arc<Remote>, client: Arc<S3Client>, name: &str) -> RemoteResult<Result<Self, String>> {
        let (headers, versioning) = match client.fetch(&Request::bucket(Method::GET, name).subresource("versioning")).await? {
            Ok(response) => response,
            Err(ErrorResponse { status, code, .. }) => {
                return Ok(Err(format!("the destination answered {} {code} to GetBucketVersioning for {name}", status.as_u16())));
            }
        };
        if xml::parse(&versioning, "VersioningConfiguration").unwrap_or_default().child_text("Status") != Some("Enabled") {
            return Ok(Err(format!("the destination bucket {name} must have versioning enabled")));
        }
        let marks_replicas = header(&headers, "server") != Some("AmazonS3");
        Ok(Ok(Self { remote, client, bucket: name.to_owned(), marks_replicas, encrypts: OnceCell::new() }))
    }

    fn request(&self, method: Method, key: &str) -> Request {
        Request::object(method, &self.bucket, key)
    }

    async fn send(&self, request: Request) -> RemoteResult<(HeaderMap, Bytes)> {
        self.client.send_once(&request).await?.map_err(refused)
    }

    async fn send_data(&self, request: Request, body: Bytes) -> RemoteResult<(HeaderMap, Bytes)> {
        self.send(self.client.with_body(request, body).await?).await
    }

    /// The headers of a version, or of the current object. `None` if there is none.
    pub async fn head(&self, key: &str, version_id: Option<&str>) -> RemoteResult<Option<HeaderMap>> {
        let _permit = self.remote.requests.acquire().await;
        match self.client.send_once(&self.request(Method::HEAD, key).query("versionId", version_id)).await? {
            Ok((headers, _)) => Ok(Some(headers)),
            Err(refusal) if refusal.status == StatusCode::NOT_FOUND => Ok(None),
            // The ID has a form that the destination does not issue.
            Err(refusal) if refusal.status == StatusCode::BAD_REQUEST && version_id.is_some() => Ok(None),
            Err(refusal) => Err(refused(refusal)),
        }
    }

    /// Adds a delete marker, unless the key has no current object.
    pub async fn hide(&self, key: &str) -> RemoteResult<()> {
        if self.head(key, None).await?.is_some() {
            self.send(self.request(Method::DELETE, key)).await?;
        }
        Ok(())
    }

    /// Stores a new version, and returns its ID. `head.part` is the first part, whose size the replica keeps if it can.
    pub async fn upload(
        &self,
        key: &str,
        head: &ObjectHead,
        rule: &ReplicationRule,
        mut data: Data,
        now: WallTime,
    ) -> RemoteResult<String> {
        let least = head.length.div_ceil(PARTS_MAX);
        let own = head.part.as_ref().filter(|part| part.part_count > 1).map(|part| part.span.length);
        let part_length = match own.filter(|length| (least.max(PART_BYTES_MIN)..=BODY_BYTES_MAX).contains(length)) {
            Some(length) => length,
            None if head.length <= BODY_BYTES_MAX => head.length,
            None => least.max(PART_BYTES_DEFAULT),
        };
        let is_whole = part_length == head.length;
        let request = if is_whole { self.request(Method::PUT, key) } else { self.upload_request(key) };
        let mut request = with_attributes(request, head, rule, now)?
            .header("x-amz-replication-status", self.marks_replicas.then_some("REPLICA"));
        if data.is_encrypted {
            self.encrypts.get_or_try_init(|| self.check_encryption(key, rule)).await?;
            request = with_encryption(request, rule);
        }
        let _permits =
            self.remote.requests.acquire_many((part_length / BYTES_PER_PERMIT + 1).min(REQUESTS_AT_ONCE.into()) as u32).await;
        if is_whole {
            return version_id(&self.send_data(request, data.take(head.length).await?).await?.0);
        }
        let upload = self.create_upload(request).await?;
        let completed = self.upload_parts(key, &upload, (head.length, part_length), data).await;
        if completed.is_err() {
            self.abort(key, &upload).await;
        }
        completed
    }

    fn upload_request(&self, key: &str) -> Request {
        self.request(Method::POST, key).subresource("uploads").body(Bytes::new())
    }

    async fn create_upload(&self, request: Request) -> RemoteResult<String> {
        let (_, body) = self.send(request).await?;
        let root = xml::parse(&body, "InitiateMultipartUploadResult").unwrap_or_default();
        root.child_text("UploadId")
            .map(str::to_owned)
            .ok_or_else(|| RemoteError::Unavailable("the destination returned no upload ID".to_owned()))
    }

    async fn upload_part(&self, key: &str, upload: &str, number: u64, body: Bytes) -> RemoteResult<HeaderMap> {
        let request = self.request(Method::PUT, key).query("partNumber", &*number.to_string()).query("uploadId", upload);
        Ok(self.send_data(request, body).await?.0)
    }

    async fn upload_parts(
        &self,
        key: &str,
        upload: &str,
        (length, part_length): (u64, u64),
        mut data: Data,
    ) -> RemoteResult<String> {
        let mut parts = Vec::new();
        for index in 0..length.div_ceil(part_length) {
            let headers =
                self.upload_part(key, upload, index + 1, data.take(part_length.min(length - index * part_length)).await?).await?;
            let etag = header(&headers, "etag").unwrap_or_default();
            parts.push(node("Part", [leaf("PartNumber", index + 1), leaf("ETag", etag)]));
        }
        let request = self.request(Method::POST, key).query("uploadId", upload);
        let (headers, body) = self.send_data(request, node("CompleteMultipartUpload", parts).to_document()).await?;
        // S3 can report an error in a response with the status 200.
        let failed = |_| RemoteError::Unavailable("the destination could not complete a multipart upload".to_owned());
        xml::parse(&body, "CompleteMultipartUploadResult").map_err(failed)?;
        version_id(&headers)
    }

    async fn abort(&self, key: &str, upload: &str) {
        let _ = self.send(self.request(Method::DELETE, key).query("uploadId", upload)).await;
    }

    /// Sends one byte that is not the object's. A destination that ignores the header would store the object as plaintext (N5).
    async fn check_encryption(&self, key: &str, rule: &ReplicationRule) -> RemoteResult<()> {
        let upload = self.create_upload(with_encryption(self.upload_request(key), rule)).await?;
        let part = self.upload_part(key, &upload, 1, Bytes::from_static(b"0")).await;
        self.abort(key, &upload).await;
        let ignored =
            || RemoteError::Untransferable("it is encrypted, and the destination does not confirm encryption".to_owned());
        part?.get(ENCRYPTION).map(drop).ok_or_else(ignored)
    }

    /// Gives a replica the version's tags and legal hold, and extends its retention. Returns `false` if the replica is gone.
    pub async fn update(&self, key: &str, id: &str, head: &ObjectHead, now: WallTime) -> RemoteResult<bool> {
        let Some(replica) = self.head(key, Some(id)).await? else { return Ok(false) };
        let tags = head.tags.iter().map(|(name, value)| node("Tag", [leaf("Key", name), leaf("Value", value)]));
        let tags = node("Tagging", [node("TagSet", tags)]);
        let (until, mode) =
            (header(&replica, LOCK_UNTIL).and_then(date::parse_iso8601).unwrap_or(0), header(&replica, LOCK_MODE));
        let is_compliance = mode == Some(RetentionMode::Compliance.name());
        // A shorter retention on the source must not shorten the retention of the replica.
        let retention = retention_of(head, now)
            .filter(|own| own.until.0 / 1000 > until / 1000 || (own.mode == RetentionMode::Compliance && !is_compliance))
            .map(|own| {
                let mode = if is_compliance && until > now.0 { RetentionMode::Compliance } else { own.mode };
                node(
                    "Retention",
                    [leaf("Mode", mode.name()), leaf("RetainUntilDate", date::iso8601_string(own.until.0.max(until)))],
                )
            });
        let hold = match (head.lock.unwrap_or_default().legal_hold, header(&replica, LEGAL_HOLD) == Some("ON")) {
            (LegalHold::On, false) => Some("ON"),
            (LegalHold::Off, true) => Some("OFF"),
            _ => None,
        };
        let hold = hold.map(|status| node("LegalHold", [leaf("Status", status)]));
        let _permit = self.remote.requests.acquire().await;
        for (subresource, body) in [("tagging", Some(tags)), ("retention", retention), ("legal-hold", hold)] {
            if let Some(body) = body {
                self.send(self.request(Method::PUT, key).subresource(subresource).query("versionId", id).document(&body)).await?;
            }
        }
        Ok(true)
    }
}
