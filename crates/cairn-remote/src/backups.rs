//! A bucket of another S3 service as the destination of backups (ADR 126).

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use cairn_admin_api::{BACKUP_URL_SCHEME, BackupRemote};
use cairn_disk::Environment;
use cairn_maintenance::backup::{Medium, MediumFuture, NewFile, PROBE_PREFIX};
use cairn_s3_wire::client::{ErrorResponse, ListingKind, ListingPage, ListingQuery, Request, header};
use cairn_s3_wire::xml::{self, Element, leaf, node};
use cairn_store::api::{GetObject, ObjectStore, StoreError};
use http::{HeaderMap, Method, StatusCode};

use crate::client::{S3Client, TcpNetwork, VIRTUAL_HOST, s3_url};
use crate::{RemoteError, RemoteResult};

/// The size of each part of a large file. Some services require equal parts. The extra bytes let the blob of a client's part of
/// 8 MiB, which is the usual size, fit into one request.
const PART_BYTES: usize = (8 << 20) + (16 << 10);
/// The most bytes of a response that holds a document.
const DOCUMENT_BYTES_MAX: usize = 16 << 20;
const LISTED_MAX: usize = 1000;
/// The delays before a request is repeated. A run that fails continues later where it has stopped.
const RETRY_DELAYS: [Duration; 3] = [Duration::from_secs(1), Duration::from_secs(3), Duration::from_secs(9)];
/// How often a patient reader repeats the last delay. That outlasts an outage of 15 minutes.
const PATIENT_RETRIES: usize = 100;

/// A prefix in a bucket.
#[derive(Clone)]
pub struct BackupBucket {
    client: Arc<S3Client>,
    access_key_id: String,
    bucket: String,
    /// Empty, or ends with a slash.
    prefix: String,
    /// For a patient reader: whether the remote has ever served a request.
    has_served: Option<Arc<AtomicBool>>,
}

fn refusal(response: ErrorResponse) -> io::Error {
    match response.code.as_str() {
        "NoSuchKey" => io::ErrorKind::NotFound.into(),
        "NoSuchBucket" => io::Error::other("the bucket does not exist. Create it, or correct its name"),
        "AccessDenied" => io::Error::other(
            "access is denied. A backup needs s3:ListBucket, s3:GetObject and s3:PutObject, and pruning needs s3:DeleteObject",
        ),
        "InvalidObjectState" => io::Error::other("the object is archived. Restore it at the remote"),
        _ => io::Error::other(RemoteError::from(response)),
    }
}

fn parse(document: &[u8], root: &str) -> io::Result<Element> {
    xml::parse(document, root).map_err(|_| io::Error::other(format!("the response is no {root}. Check the URL of the S3 API")))
}

impl BackupBucket {
    /// `address` is `s3://BUCKET` or `s3://BUCKET/PREFIX`. This sends no request.
    pub fn new(address: &str, remote: &BackupRemote, environment: &Environment) -> RemoteResult<Self> {
        let path = address.strip_prefix(BACKUP_URL_SCHEME).unwrap_or_default().trim_end_matches('/');
        if path.split('/').any(|part| ["", ".", ".."].contains(&part)) {
            return Err(RemoteError::Invalid("the destination must look like s3://BUCKET or s3://BUCKET/PREFIX".to_owned()));
        }
        let (bucket, prefix) = path.split_once('/').map_or((path, String::new()), |(bucket, rest)| (bucket, format!("{rest}/")));
        let BackupRemote { url, region, virtual_hosted, ca, credentials } = remote;
        let url = s3_url(url, *virtual_hosted || url.contains(VIRTUAL_HOST));
        let (id, secret) = (&credentials.access_key_id, &credentials.secret_access_key.0);
        let region = region.as_deref().unwrap_or("us-east-1");
        let client = Arc::new(S3Client::new(&url, region, ca.as_deref(), id, secret, environment, Arc::new(TcpNetwork))?);
        Ok(Self { client, access_key_id: id.clone(), bucket: bucket.to_owned(), prefix, has_served: None })
    }

    /// Makes requests wait through a long outage, once the remote has served one. A whole restore cannot resume.
    #[must_use]
    pub fn patient(self) -> Self {
        Self { has_served: Some(Arc::default()), ..self }
    }

    /// Whether the bucket is one of `store`, under whatever address. If the store has the same access key and bucket, this writes
    /// an object to the remote, and looks for it in the store.
    pub async fn is_in(&self, store: &dyn ObjectStore, random: u64) -> RemoteResult<bool> {
        let Some(key) = store.access_key(&self.access_key_id).await? else { return Ok(false) };
        let Some(own) = store.bucket(key.tenant, &self.bucket).await? else { return Ok(false) };
        let name = format!("{PROBE_PREFIX}{random:016x}");
        let invalid = |error: &dyn std::fmt::Display| RemoteError::Invalid(format!("{}: {error}", self.locate(&name).display()));
        let key = format!("{}{name}", self.prefix).parse().map_err(|error| invalid(&error))?;
        self.send_body(self.request(Method::PUT, &name), Bytes::new()).await.map_err(|error| invalid(&error))?;
        let found = store.head_object(GetObject { bucket: own.id, key, version_id: None, part_number: None }).await;
        // A key that cannot delete leaves the empty object, which runs ignore.
        let _ = self.remove(&name).await;
        match found {
            Ok(_) => Ok(true),
            Err(StoreError::NoSuchKey) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    fn request(&self, method: Method, name: &str) -> Request {
        Request::object(method, &self.bucket, &format!("{}{name}", self.prefix))
    }

    /// Every request of a backup may be repeated. A range beyond the end of an object gives no bytes.
    async fn send(&self, request: &Request, bytes_max: usize) -> io::Result<(HeaderMap, Bytes)> {
        let is_patient = self.has_served.as_ref().is_some_and(|has_served| has_served.load(Ordering::Relaxed));
        let further = std::iter::repeat_n(RETRY_DELAYS[2], if is_patient { PATIENT_RETRIES } else { 0 });
        let mut delays = RETRY_DELAYS.into_iter().chain(further);
        loop {
            let error = match self.client.stream(request).await {
                Ok(Ok(response)) => {
                    let (head, body) = response.into_parts();
                    match body.collect(bytes_max).await {
                        Ok(body) => {
                            if let Some(has_served) = &self.has_served {
                                has_served.store(true, Ordering::Relaxed);
                            }
                            return Ok((head.headers, body));
                        }
                        Err(error) => self.client.failure(&error),
                    }
                }
                Ok(Err(response)) if response.status == StatusCode::RANGE_NOT_SATISFIABLE => return Ok(Default::default()),
                Ok(Err(response)) if ["RequestTimeout", "OperationAborted"].contains(&&*response.code) => {
                    RemoteError::Unavailable(refusal(response).to_string())
                }
                Ok(Err(response)) if response.status.is_client_error() && response.status != StatusCode::TOO_MANY_REQUESTS => {
                    return Err(refusal(response));
                }
                Ok(Err(response)) => response.into(),
                Err(error) => error,
            };
            match delays.next() {
                Some(delay) if error.is_transient() => tokio::time::sleep(delay).await,
                _ => return Err(io::Error::other(error)),
            }
        }
    }

    async fn send_body(&self, request: Request, body: Bytes) -> io::Result<(HeaderMap, Bytes)> {
        let request = self.client.with_body(request, body).await.map_err(io::Error::other)?;
        self.send(&request, DOCUMENT_BYTES_MAX).await
    }
}

impl Medium for BackupBucket {
    fn locate(&self, name: &str) -> PathBuf {
        format!("{BACKUP_URL_SCHEME}{}/{}{name}", self.bucket, self.prefix).trim_end_matches('/').into()
    }

    fn create<'a>(&'a self, name: &'a str) -> MediumFuture<'a, Box<dyn NewFile>> {
        let upload = Upload { bucket: self.clone(), name: name.to_owned(), buffer: BytesMut::new(), id: None, parts: Vec::new() };
        Box::pin(async { Ok(Box::new(upload) as _) })
    }

    fn read<'a>(&'a self, name: &'a str, offset: u64, length: usize) -> MediumFuture<'a, Bytes> {
        Box::pin(async move {
            let range = format!("bytes={offset}-{}", offset + length.max(1) as u64 - 1);
            Ok(self.send(&self.request(Method::GET, name).header("range", &*range), length.max(1)).await?.1)
        })
    }

    fn list<'a>(&'a self, directory: &'a str) -> MediumFuture<'a, Vec<(String, u64)>> {
        Box::pin(async move {
            let prefix = if directory.is_empty() { self.prefix.clone() } else { format!("{}{directory}/", self.prefix) };
            let mut files = Vec::new();
            let mut after = None;
            loop {
                let query = ListingQuery { prefix: &prefix, delimiter: Some("/"), after: after.as_deref(), after_id: None };
                let request = ListingKind::Objects.request(&self.bucket, query, LISTED_MAX);
                let document = parse(&self.send(&request, DOCUMENT_BYTES_MAX).await?.1, ListingKind::Objects.root())?;
                let page = ListingPage::read(&document).map_err(|_| io::Error::other("the remote's listing is invalid"))?;
                for entry in page.entries {
                    let name = entry.key.strip_prefix(&prefix).unwrap_or_default().trim_end_matches('/');
                    // A console creates an empty object for a folder.
                    if !name.is_empty() {
                        files.push((name.to_owned(), entry.size.unwrap_or(0)));
                    }
                }
                if !page.is_truncated {
                    return Ok(files);
                }
                if page.next_marker.is_none() || page.next_marker == after {
                    return Err(io::Error::other("the remote's listing does not continue"));
                }
                after = page.next_marker;
            }
        })
    }

    fn remove<'a>(&'a self, name: &'a str) -> MediumFuture<'a, ()> {
        Box::pin(async move {
            match self.send(&self.request(Method::DELETE, name), DOCUMENT_BYTES_MAX).await {
                Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
                _ => Ok(()),
            }
        })
    }
}

/// One PutObject, or a multipart upload once the file exceeds one part.
struct Upload {
    bucket: BackupBucket,
    name: String,
    buffer: BytesMut,
    /// The ID of the multipart upload, until it is complete.
    id: Option<String>,
    parts: Vec<Element>,
}

impl Upload {
    fn request(&self, method: Method) -> Request {
        self.bucket.request(method, &self.name).query("uploadId", self.id.as_deref())
    }

    async fn send_part(&mut self, part: Bytes) -> io::Result<()> {
        if self.id.is_none() {
            let (_, body) = self.bucket.send_body(self.request(Method::POST).subresource("uploads"), Bytes::new()).await?;
            let id = parse(&body, "InitiateMultipartUploadResult")?.child_text("UploadId").map(str::to_owned);
            self.id = Some(id.ok_or_else(|| io::Error::other("the remote has named no upload"))?);
        }
        let number = (self.parts.len() + 1).to_string();
        let (headers, _) = self.bucket.send_body(self.request(Method::PUT).query("partNumber", &*number), part).await?;
        self.parts.push(node("Part", [leaf("PartNumber", number), leaf("ETag", header(&headers, "etag").unwrap_or_default())]));
        Ok(())
    }
}

impl NewFile for Upload {
    fn append(&mut self, pieces: Vec<Bytes>) -> MediumFuture<'_, ()> {
        Box::pin(async move {
            for mut piece in pieces {
                while !piece.is_empty() {
                    if self.buffer.len() == PART_BYTES {
                        let part = std::mem::take(&mut self.buffer).freeze();
                        self.send_part(part).await?;
                        self.buffer.reserve(PART_BYTES);
                    }
                    self.buffer.extend_from_slice(&piece.split_to(piece.len().min(PART_BYTES - self.buffer.len())));
                }
            }
            Ok(())
        })
    }

    fn publish(&mut self) -> MediumFuture<'_, ()> {
        Box::pin(async {
            let rest = std::mem::take(&mut self.buffer).freeze();
            if self.id.is_none() {
                return self.bucket.send_body(self.request(Method::PUT), rest).await.map(drop);
            }
            self.send_part(rest).await?;
            let parts = node("CompleteMultipartUpload", std::mem::take(&mut self.parts)).to_document();
            // S3 can report an error in a response with the status 200.
            parse(&self.bucket.send_body(self.request(Method::POST), parts).await?.1, "CompleteMultipartUploadResult")?;
            self.id = None;
            Ok(())
        })
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        if self.id.is_some() {
            let (bucket, abort) = (self.bucket.clone(), self.request(Method::DELETE));
            cairn_jobs::spawn_bounded(async move { drop(bucket.client.send_once(&abort).await) });
        }
    }
}
