//! The requests of replication to a destination bucket. None of them deletes a version (N5).

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use cairn_s3::text::{base64, date, encoded_word, percent};
use cairn_s3::xml::reader;
use cairn_s3::xml::writer::XmlWriter;
use cairn_store::api::{LegalHold, ObjectHead, Retention, RetentionMode, StoreError, StoreResult};
use cairn_types::WallTime;
use cairn_types::records::ReplicationRule;
use futures::TryStreamExt as _;
use futures::stream::BoxStream;
use http::{HeaderMap, Method, StatusCode};
use md5::{Digest as _, Md5};
use tokio::sync::OnceCell;

use super::events::iso8601;
use crate::client::{Answer, Refusal, Service, Source, text};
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

type Headers = Vec<(String, String)>;
type Query<'a> = [(&'a str, Option<&'a str>)];

pub struct Destination {
    remote: Arc<Remote>,
    bucket: Source,
    /// Whether the destination knows `x-amz-replication-status` in a request.
    marks_replicas: bool,
    /// Set once the destination has confirmed that it encrypts.
    encrypts: OnceCell<()>,
}

/// [`RemoteError::Untransferable`] if a refusal concerns only this version. Any other error holds up the queue until it ends.
fn refused(Refusal { status, code, message, .. }: Refusal) -> RemoteError {
    let answer = format!("the destination answered {} {code} {message:?}", status.as_u16());
    let transient_codes = ["RequestTimeout", "IncompleteBody", "BadDigest", "ExpiredToken", "AuthorizationHeaderMalformed", ""];
    if matches!(status.as_u16(), 400 | 413 | 501) && !transient_codes.contains(&code.as_str()) && !code.contains("Quota") {
        RemoteError::Untransferable(answer)
    } else {
        RemoteError::Unavailable(answer)
    }
}

fn version_id(headers: &HeaderMap) -> RemoteResult<String> {
    let id = text(headers, "x-amz-version-id").filter(|id| *id != "null" && id.len() <= 1024);
    id.map(str::to_owned)
        .ok_or_else(|| RemoteError::Invalid("the destination returned no version ID; enable its versioning".to_owned()))
}

fn retention_of(head: &ObjectHead, now: WallTime) -> Option<Retention> {
    head.lock?.retention.filter(|retention| retention.until.0 > now.0 + RETENTION_MARGIN_MS)
}

fn document(root: &str, write: impl FnOnce(&mut XmlWriter)) -> Bytes {
    let mut writer = XmlWriter::new(256);
    writer.open_root(root);
    write(&mut writer);
    writer.close(root);
    writer.finish()
}

/// The headers that give a replica the version's metadata, tags and lock.
fn object_headers(head: &ObjectHead, rule: &ReplicationRule, now: WallTime) -> RemoteResult<Headers> {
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
    let as_text = |(name, value): (String, Bytes)| match String::from_utf8(value.to_vec()) {
        Ok(value) => Ok((name, value)),
        Err(_) => Err(RemoteError::Untransferable(format!("its header {name} is not UTF-8"))),
    };
    let mut headers = standard.chain(user).map(as_text).collect::<RemoteResult<Headers>>()?;
    let tags = head.tags.iter().map(|(name, value)| [name, value].map(|text| percent::encode(text, false)).join("="));
    let retention = retention_of(head, now);
    let optional = [
        ("x-amz-tagging", Some(tags.collect::<Vec<_>>().join("&")).filter(|tags| !tags.is_empty())),
        ("x-amz-storage-class", rule.storage_class.clone()),
        (LOCK_MODE, retention.map(|retention| retention.mode.name().to_owned())),
        (LOCK_UNTIL, retention.map(|retention| iso8601(retention.until))),
        (LEGAL_HOLD, head.lock.filter(|lock| lock.legal_hold == LegalHold::On).map(|_| "ON".to_owned())),
    ];
    headers.extend(optional.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))));
    Ok(headers)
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
    pub async fn connect(remote: Arc<Remote>, service: Arc<Service>, name: &str) -> RemoteResult<Result<Self, String>> {
        let bucket = Source::new(service, name);
        let (headers, versioning) = match bucket.document("", &[("versioning", Some(""))]).await? {
            Ok(response) => response,
            Err(Refusal { status, code, .. }) => {
                return Ok(Err(format!("the destination answered {} {code} to GetBucketVersioning for {name}", status.as_u16())));
            }
        };
        if reader::parse(&versioning, "VersioningConfiguration").unwrap_or_default().child_text("Status") != Some("Enabled") {
            return Ok(Err(format!("the destination bucket {name} must have versioning enabled")));
        }
        let marks_replicas = text(&headers, "server") != Some("AmazonS3");
        Ok(Ok(Self { remote, bucket, marks_replicas, encrypts: OnceCell::new() }))
    }

    async fn send(
        &self,
        method: Method,
        key: &str,
        query: &Query<'_>,
        headers: &Headers,
        body: Bytes,
    ) -> RemoteResult<Answer<(HeaderMap, Bytes)>> {
        let mut headers: Vec<(&str, &str)> = headers.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        let (length, digest);
        if [Method::PUT, Method::POST].contains(&method) {
            let copy = body.clone();
            let hash = move || base64::encode(&Md5::digest(copy));
            digest = if body.len() > 64 << 10 { tokio::task::spawn_blocking(hash).await.unwrap_or_default() } else { hash() };
            length = body.len().to_string();
            headers.extend([("content-length", length.as_str()), ("content-md5", &digest)]);
        }
        self.bucket.exchange(&method, key, query, &headers, body).await
    }

    async fn call(
        &self,
        method: Method,
        key: &str,
        query: &Query<'_>,
        headers: &Headers,
        body: Bytes,
    ) -> RemoteResult<(HeaderMap, Bytes)> {
        self.send(method, key, query, headers, body).await?.map_err(refused)
    }

    /// The headers of a version, or of the current object. `None` if there is none.
    pub async fn head(&self, key: &str, version_id: Option<&str>) -> RemoteResult<Option<HeaderMap>> {
        let _permit = self.remote.requests.acquire().await;
        match self.send(Method::HEAD, key, &[("versionId", version_id)], &Vec::new(), Bytes::new()).await? {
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
            self.call(Method::DELETE, key, &[], &Vec::new(), Bytes::new()).await?;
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
        let mut headers = object_headers(head, rule, now)?;
        if data.is_encrypted {
            let algorithm = if rule.kms_key.is_some() { "aws:kms" } else { "AES256" };
            let mut encryption = vec![(ENCRYPTION.to_owned(), algorithm.to_owned())];
            encryption.extend(rule.kms_key.clone().map(|key| (format!("{ENCRYPTION}-aws-kms-key-id"), key)));
            self.encrypts.get_or_try_init(|| self.check_encryption(key, &encryption)).await?;
            headers.extend(encryption);
        }
        headers.extend(self.marks_replicas.then(|| ("x-amz-replication-status".to_owned(), "REPLICA".to_owned())));
        let least = head.length.div_ceil(PARTS_MAX);
        let own = head.part.as_ref().filter(|part| part.part_count > 1).map(|part| part.span.length);
        let part_length = match own.filter(|length| (least.max(PART_BYTES_MIN)..=BODY_BYTES_MAX).contains(length)) {
            Some(length) => length,
            None if head.length <= BODY_BYTES_MAX => head.length,
            None => least.max(PART_BYTES_DEFAULT),
        };
        let _permits =
            self.remote.requests.acquire_many((part_length / BYTES_PER_PERMIT + 1).min(REQUESTS_AT_ONCE.into()) as u32).await;
        if part_length == head.length {
            return version_id(&self.call(Method::PUT, key, &[], &headers, data.take(head.length).await?).await?.0);
        }
        let upload = self.create_upload(key, &headers).await?;
        let completed = self.upload_parts(key, &upload, (head.length, part_length), data).await;
        if completed.is_err() {
            self.abort(key, &upload).await;
        }
        completed
    }

    async fn create_upload(&self, key: &str, headers: &Headers) -> RemoteResult<String> {
        let (_, body) = self.call(Method::POST, key, &[("uploads", Some(""))], headers, Bytes::new()).await?;
        let root = reader::parse(&body, "InitiateMultipartUploadResult").unwrap_or_default();
        root.child_text("UploadId")
            .map(str::to_owned)
            .ok_or_else(|| RemoteError::Unavailable("the destination returned no upload ID".to_owned()))
    }

    async fn upload_part(&self, key: &str, upload: &str, number: u64, body: Bytes) -> RemoteResult<HeaderMap> {
        let number = number.to_string();
        Ok(self.call(Method::PUT, key, &[("partNumber", Some(&number)), ("uploadId", Some(upload))], &Vec::new(), body).await?.0)
    }

    async fn upload_parts(
        &self,
        key: &str,
        upload: &str,
        (length, part_length): (u64, u64),
        mut data: Data,
    ) -> RemoteResult<String> {
        let mut etags = Vec::new();
        for index in 0..length.div_ceil(part_length) {
            let headers =
                self.upload_part(key, upload, index + 1, data.take(part_length.min(length - index * part_length)).await?).await?;
            etags.push(text(&headers, "etag").unwrap_or_default().to_owned());
        }
        let parts = document("CompleteMultipartUpload", |writer| {
            for (number, etag) in (1..).zip(&etags) {
                writer.open("Part");
                writer.value("PartNumber", number);
                writer.text("ETag", etag);
                writer.close("Part");
            }
        });
        let (headers, body) = self.call(Method::POST, key, &[("uploadId", Some(upload))], &Vec::new(), parts).await?;
        // S3 can report an error in a response with the status 200.
        let failed = |_| RemoteError::Unavailable("the destination could not complete a multipart upload".to_owned());
        reader::parse(&body, "CompleteMultipartUploadResult").map_err(failed)?;
        version_id(&headers)
    }

    async fn abort(&self, key: &str, upload: &str) {
        let _ = self.call(Method::DELETE, key, &[("uploadId", Some(upload))], &Vec::new(), Bytes::new()).await;
    }

    /// Sends one byte that is not the object's. A destination that ignores the header would store the object as plaintext (N5).
    async fn check_encryption(&self, key: &str, encryption: &Headers) -> RemoteResult<()> {
        let upload = self.create_upload(key, encryption).await?;
        let part = self.upload_part(key, &upload, 1, Bytes::from_static(b"0")).await;
        self.abort(key, &upload).await;
        let ignored =
            || RemoteError::Untransferable("it is encrypted, and the destination does not confirm encryption".to_owned());
        part?.get(ENCRYPTION).map(drop).ok_or_else(ignored)
    }

    /// Gives a replica the version's tags and legal hold, and extends its retention. Returns `false` if the replica is gone.
    pub async fn update(&self, key: &str, id: &str, head: &ObjectHead, now: WallTime) -> RemoteResult<bool> {
        let Some(replica) = self.head(key, Some(id)).await? else { return Ok(false) };
        let tags = document("Tagging", |writer| {
            writer.open("TagSet");
            for (name, value) in &head.tags {
                writer.open("Tag");
                writer.text("Key", name);
                writer.text("Value", value);
                writer.close("Tag");
            }
            writer.close("TagSet");
        });
        let (until, mode) = (text(&replica, LOCK_UNTIL).and_then(date::parse_iso8601).unwrap_or(0), text(&replica, LOCK_MODE));
        let is_compliance = mode == Some(RetentionMode::Compliance.name());
        // A shorter retention on the source must not shorten the retention of the replica.
        let retention = retention_of(head, now)
            .filter(|own| own.until.0 / 1000 > until / 1000 || (own.mode == RetentionMode::Compliance && !is_compliance))
            .map(|own| {
                document("Retention", |writer| {
                    writer.text("Mode", if is_compliance && until > now.0 { RetentionMode::Compliance } else { own.mode }.name());
                    writer.text("RetainUntilDate", &iso8601(own.until.max(WallTime(until))));
                })
            });
        let hold = match (head.lock.unwrap_or_default().legal_hold, text(&replica, LEGAL_HOLD) == Some("ON")) {
            (LegalHold::On, false) => Some("ON"),
            (LegalHold::Off, true) => Some("OFF"),
            _ => None,
        };
        let hold = hold.map(|status| document("LegalHold", |writer| writer.text("Status", status)));
        let _permit = self.remote.requests.acquire().await;
        for (subresource, body) in [("tagging", Some(tags)), ("retention", retention), ("legal-hold", hold)] {
            if let Some(body) = body {
                self.call(Method::PUT, key, &[(subresource, Some("")), ("versionId", Some(id))], &Vec::new(), body).await?;
            }
        }
        Ok(true)
    }
}
