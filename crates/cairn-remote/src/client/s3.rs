//! The client of an S3 remote. It adds a transport, retries and messages for administrators to `cairn_s3_wire::client`.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_disk::Environment;
use cairn_http::{Body, Limits, Origin};
use cairn_s3_wire::client::{ErrorResponse, Request, Signer};
use cairn_s3_wire::xml;
use http::{HeaderMap, Method, Response, StatusCode, Uri};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tokio_rustls::rustls::ClientConfig;

use super::{Network, Transport, trusting};
use crate::{RemoteError, RemoteResult};

/// What stands for the bucket in the stored URL of a remote with virtual-hosted addressing, as in `https://*.s3.example`.
pub const VIRTUAL_HOST: &str = "://*.";
/// The largest XML document. A page of 1,000 versions with the longest keys has 4 MB.
const DOCUMENT_BYTES_MAX: usize = 16 << 20;
const LIMITS: Limits =
    Limits { timeout: Duration::from_secs(60), connect_timeout: Some(Duration::from_secs(5)), response_bytes_max: 0 };
/// A request whose body has more than this many bytes gets [`UPLOAD_TIMEOUT`].
const SMALL_BODY_BYTES: usize = 1 << 20;
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(600);
/// The delays before a failed request is repeated. The job's own backoff covers longer outages.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_millis(100), Duration::from_millis(500)];
/// A larger body is hashed on another thread.
const INLINE_HASH_BYTES_MAX: usize = 64 << 10;
/// A message from the remote is cut to this many characters.
const MESSAGE_LENGTH_MAX: usize = 300;

/// The URL of an S3 service, in the form that its client takes.
pub fn s3_url(url: &str, is_virtual_hosted: bool) -> String {
    let url = url.trim().trim_end_matches('/').to_ascii_lowercase().replace(VIRTUAL_HOST, "://");
    if is_virtual_hosted { url.replacen("://", VIRTUAL_HOST, 1) } else { url }
}

impl From<ErrorResponse> for RemoteError {
    fn from(ErrorResponse { status, code, message, .. }: ErrorResponse) -> Self {
        let advice = match code.as_str() {
            "InvalidAccessKeyId" | "SignatureDoesNotMatch" => " Check the remote's access key and secret.",
            "AuthorizationHeaderMalformed" | "PermanentRedirect" => " Check the remote's URL, --region and --virtual-hosted.",
            "AccessDenied" => " The remote's key must be allowed to read the bucket's versions and all its configuration.",
            _ => "",
        };
        let answer = format!("the remote answered {} {code} {message:?}.{advice}", status.as_u16());
        if code == "InvalidObjectState" {
            Self::Invalid("it is archived; restore it on the source".to_owned())
        } else if status == StatusCode::BAD_REQUEST && message.to_ascii_lowercase().contains("encrypt") {
            Self::Untransferable("it is encrypted with a customer's key (SSE-C)".to_owned())
        } else if is_transient(status) {
            Self::Unavailable(answer)
        } else {
            Self::Invalid(answer)
        }
    }
}

fn is_transient(status: StatusCode) -> bool {
    (status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED) || status == StatusCode::TOO_MANY_REQUESTS
}

/// What the remote responded. The outer error of a function that returns it means that there was no response.
pub type Answer<T> = Result<T, ErrorResponse>;

/// The creation date of each bucket, or an empty text. `None` if the remote's key may not list the buckets.
type BucketList = Option<Arc<BTreeMap<String, String>>>;

/// The connections to one host name.
struct Host {
    name: String,
    transport: Box<dyn Transport>,
    /// Has a longer timeout.
    upload_transport: Box<dyn Transport>,
}

/// An S3 endpoint with credentials.
pub struct S3Client {
    url: String,
    origin: Origin,
    tls: Option<Arc<ClientConfig>>,
    is_virtual_hosted: bool,
    network: Arc<dyn Network>,
    /// The key is the bucket in the host name, or `None` if the host name has no bucket.
    hosts: Mutex<HashMap<Option<String>, Arc<Host>>>,
    /// The last list, and when it was requested.
    buckets: tokio::sync::Mutex<Option<(Instant, BucketList)>>,
    region: String,
    access_key_id: String,
    secret: String,
    environment: Environment,
}

impl S3Client {
    /// Validates the settings and creates a client. It sends no request.
    pub fn new(
        url: &str,
        region: &str,
        ca: Option<&str>,
        access_key_id: &str,
        secret: &str,
        environment: &Environment,
        network: Arc<dyn Network>,
    ) -> RemoteResult<Self> {
        let invalid = |cause: &dyn std::fmt::Display| {
            RemoteError::Invalid(format!("the URL must look like https://minio.example:9000, but {cause}"))
        };
        let is_virtual_hosted = url.contains(VIRTUAL_HOST);
        let url = url.replace(VIRTUAL_HOST, "://");
        let uri: Uri = url.parse().map_err(|_| invalid(&"it is not a URL"))?;
        let origin = Origin::of(&uri).map_err(|error| invalid(&error))?;
        if uri.path() != "/" || uri.query().is_some() {
            return Err(invalid(&"it has a path. Name the bucket later, as REMOTE/BUCKET"));
        }
        if is_virtual_hosted && origin.host.parse::<std::net::IpAddr>().is_ok() {
            return Err(RemoteError::Invalid("virtual-hosted addressing needs a host name, and not an IP address".to_owned()));
        }
        Ok(Self {
            url,
            tls: if origin.is_https { Some(trusting(ca)?) } else { None },
            origin,
            is_virtual_hosted,
            network,
            hosts: Mutex::default(),
            buckets: tokio::sync::Mutex::default(),
            region: cairn_config::value::region(region)
                .map_err(|error| RemoteError::Invalid(format!("invalid region: {error}")))?,
            access_key_id: access_key_id.to_owned(),
            secret: secret.to_owned(),
            environment: environment.clone(),
        })
    }

    pub fn url(&self) -> &str {
        &self.url
    }

    /// The buckets as they were less than `age_max` before this call. Concurrent callers share a request.
    pub async fn bucket_list(&self, age_max: Duration) -> RemoteResult<BucketList> {
        let called = Instant::now();
        let mut cached = self.buckets.lock().await;
        if let Some((_, list)) = cached.as_ref().filter(|(requested, _)| *requested + age_max > called) {
            return Ok(list.clone());
        }
        let requested = Instant::now();
        let list = self.list_buckets().await?;
        *cached = Some((requested, list.clone()));
        Ok(list)
    }

    /// The canonical ID of the account of the remote's key.
    pub async fn account(&self) -> RemoteResult<Option<String>> {
        let (_, document) = self.fetch(&Request::new(Method::GET, "/".to_owned())).await??;
        let root = xml::parse(&document, "ListAllMyBucketsResult").unwrap_or_default();
        Ok(root.child("Owner").and_then(|owner| owner.child_text("ID")).map(str::to_owned))
    }

    async fn list_buckets(&self) -> RemoteResult<BucketList> {
        let mut all = BTreeMap::new();
        let mut token = None;
        loop {
            let request = Request::new(Method::GET, "/".to_owned()).query("continuation-token", token.as_deref());
            let (headers, document) = match self.fetch(&request).await? {
                Err(refusal) if refusal.code == "AccessDenied" => return Ok(None),
                answer => answer?,
            };
            let root = xml::parse(&document, "ListAllMyBucketsResult").map_err(|_| {
                RemoteError::Invalid(format!("{} is not an S3 endpoint. Use the port of the S3 API, not of a console", self.url))
            })?;
            let known = all.len();
            for bucket in root.children_named("Buckets").flat_map(|buckets| buckets.children_named("Bucket")) {
                let field = |name| bucket.child_text(name).unwrap_or_default().to_owned();
                // AWS changes the creation date when a bucket's configuration changes, so its dates are left empty.
                let is_stable = headers.get("server").is_none_or(|server| server != "AmazonS3");
                all.insert(field("Name"), if is_stable { field("CreationDate") } else { String::new() });
            }
            token = root.child_text("ContinuationToken").filter(|token| !token.is_empty()).map(str::to_owned);
            if token.is_none() || all.len() == known {
                return Ok(Some(Arc::new(all)));
            }
        }
    }

    fn host(&self, bucket: Option<String>) -> RemoteResult<Arc<Host>> {
        let prefix = bucket.as_ref().map_or_default(|bucket| format!("{bucket}."));
        let name = format!("{prefix}{}", self.origin.authority.to_str().unwrap_or_default());
        let authority = name.parse().map_err(|_| RemoteError::Invalid(format!("{name:?} is not a host name")))?;
        let connect = || {
            let origin = Origin { host: format!("{prefix}{}", self.origin.host), authority, ..self.origin.clone() };
            let transport = |limits| self.network.connect(&origin, self.tls.clone(), limits);
            let upload_transport = transport(Limits { timeout: UPLOAD_TIMEOUT, ..LIMITS });
            Arc::new(Host { name, transport: transport(LIMITS), upload_transport })
        };
        Ok(self.hosts.lock().entry(bucket).or_insert_with(connect).clone())
    }

    pub fn failure(&self, error: &cairn_http::Error) -> RemoteError {
        match error {
            cairn_http::Error::Tls(cause) if cause.kind() == std::io::ErrorKind::InvalidData => RemoteError::Invalid(format!(
                "TLS with {} failed: {cause}. Give the remote its CA with --remote-ca, or use http:// if it has no TLS",
                self.url
            )),
            error => RemoteError::Unavailable(format!("cannot reach {}: {error}", self.url)),
        }
    }

    /// Gives a request its body. A large body is hashed on another thread, so that it does not block the tasks that serve
    /// clients.
    pub async fn with_body(&self, request: Request, body: Bytes) -> RemoteResult<Request> {
        if body.len() <= INLINE_HASH_BYTES_MAX {
            return Ok(request.body(body));
        }
        let (sender, receiver) = oneshot::channel();
        self.environment.executor.spawn_blocking(Box::pin(async move { drop(sender.send(request.body(body))) }));
        receiver.await.map_err(|_| RemoteError::Unavailable("the gateway is stopping".to_owned()))
    }

    /// Sends a request that only reads, and repeats it after a failure that may be brief.
    pub async fn stream(&self, request: &Request) -> RemoteResult<Answer<Response<Body>>> {
        let mut delays = RETRY_DELAYS.into_iter();
        loop {
            let answer = self.stream_once(request).await;
            let is_retryable = match &answer {
                Ok(answer) => answer.as_ref().is_err_and(|refusal| is_transient(refusal.status)),
                Err(error) => error.is_transient(),
            };
            match delays.next() {
                Some(delay) if is_retryable => tokio::time::sleep(delay).await,
                _ => return answer,
            }
        }
    }

    /// Like [`Self::stream`], and reads the whole response.
    pub async fn fetch(&self, request: &Request) -> RemoteResult<Answer<(HeaderMap, Bytes)>> {
        self.buffer(self.stream(request).await?).await
    }

    /// Like [`Self::fetch`], but never repeats the request, so it may write.
    pub async fn send_once(&self, request: &Request) -> RemoteResult<Answer<(HeaderMap, Bytes)>> {
        self.buffer(self.stream_once(request).await?).await
    }

    async fn stream_once(&self, request: &Request) -> RemoteResult<Answer<Response<Body>>> {
        let Self { access_key_id, secret, region, .. } = self;
        let mut request = request.clone();
        let host = self.host(if self.is_virtual_hosted { request.take_bucket() } else { None })?;
        let now = self.environment.clock.wall().as_secs();
        let signer = Signer { access_key_id, secret: secret.as_bytes(), region, host: &host.name, now };
        let request = request.sign(&signer).map_err(|error| RemoteError::Invalid(format!("cannot sign a request: {error}")))?;
        let transport = if request.body().len() > SMALL_BODY_BYTES { &host.upload_transport } else { &host.transport };
        let response = transport.send(request).await.map_err(|error| self.failure(&error))?;
        if response.status().is_success() {
            return Ok(Ok(response));
        }
        let (head, body) = response.into_parts();
        let error = ErrorResponse::read(head.status, &head.headers, &self.read(body).await?);
        let printable = |text: &str| text.chars().filter(|character| !character.is_control()).take(MESSAGE_LENGTH_MAX).collect();
        Ok(Err(ErrorResponse { code: printable(&error.code), message: printable(&error.message), ..error }))
    }

    async fn buffer(&self, answer: Answer<Response<Body>>) -> RemoteResult<Answer<(HeaderMap, Bytes)>> {
        Ok(match answer.map(Response::into_parts) {
            Ok((head, body)) => Ok((head.headers, self.read(body).await?)),
            Err(refusal) => Err(refusal),
        })
    }

    async fn read(&self, body: Body) -> RemoteResult<Bytes> {
        body.collect(DOCUMENT_BYTES_MAX).await.map_err(|error| self.failure(&error))
    }
}
