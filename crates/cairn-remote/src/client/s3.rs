//! The client of an S3 remote. It adds a transport, retries and messages for administrators to `cairn_s3_wire::client`.

use std::time::Duration;

use bytes::Bytes;
use cairn_disk::Environment;
use cairn_http::{Body, Limits, Origin};
use cairn_s3_wire::client::{ErrorResponse, Request, Signer};
use cairn_s3_wire::xml;
use http::{HeaderMap, Method, Response, StatusCode, Uri};
use tokio::sync::oneshot;

use super::{Network, Transport, trusting};
use crate::{RemoteError, RemoteResult};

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

impl From<ErrorResponse> for RemoteError {
    fn from(ErrorResponse { status, code, message, .. }: ErrorResponse) -> Self {
        let advice = match code.as_str() {
            "InvalidAccessKeyId" | "SignatureDoesNotMatch" => " Check the remote's access key and secret.",
            "AuthorizationHeaderMalformed" | "PermanentRedirect" => " Check the remote's URL and --region.",
            "AccessDenied" => " The remote's key must be allowed to read the bucket's versions and all its configuration.",
            _ => "",
        };
        let answer = format!("the source answered {} {code} {message:?}.{advice}", status.as_u16());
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

/// An S3 endpoint with credentials.
pub struct S3Client {
    transport: Box<dyn Transport>,
    /// Has a longer timeout.
    upload_transport: Box<dyn Transport>,
    url: String,
    host: String,
    region: String,
    access_key_id: String,
    secret: String,
    environment: Environment,
}

impl S3Client {
    /// `key` is the access key ID and its secret.
    pub fn new(
        url: &str,
        region: &str,
        ca: Option<&str>,
        key: (&str, &str),
        environment: &Environment,
        network: &dyn Network,
    ) -> RemoteResult<Self> {
        let invalid = |cause: &dyn std::fmt::Display| {
            RemoteError::Invalid(format!("the URL must look like https://minio.example:9000, but {cause}"))
        };
        let uri: Uri = url.parse().map_err(|_| invalid(&"it is not a URL"))?;
        let origin = Origin::of(&uri).map_err(|error| invalid(&error))?;
        if uri.path() != "/" || uri.query().is_some() {
            return Err(invalid(&"it has a path. Name the bucket later, as REMOTE/BUCKET"));
        }
        let tls = origin.is_https.then(|| trusting(ca)).transpose()?;
        Ok(Self {
            transport: network.connect(&origin, tls.clone(), LIMITS),
            upload_transport: network.connect(&origin, tls, Limits { timeout: UPLOAD_TIMEOUT, ..LIMITS }),
            url: url.to_owned(),
            host: origin.authority.to_str().unwrap_or_default().to_owned(),
            region: region.to_owned(),
            access_key_id: key.0.to_owned(),
            secret: key.1.to_owned(),
            environment: environment.clone(),
        })
    }

    /// Fails unless the endpoint speaks S3 and knows the credentials. They need not be allowed to list the buckets.
    pub async fn check(&self) -> RemoteResult<()> {
        match self.fetch(&Request::new(Method::GET, "/".to_owned())).await? {
            Err(refusal) if refusal.code == "AccessDenied" => Ok(()),
            answer => self.bucket_names(&answer?.1).map(drop),
        }
    }

    pub async fn buckets(&self) -> RemoteResult<Vec<String>> {
        self.bucket_names(&self.fetch(&Request::new(Method::GET, "/".to_owned())).await??.1)
    }

    fn bucket_names(&self, document: &[u8]) -> RemoteResult<Vec<String>> {
        let root = xml::parse(document, "ListAllMyBucketsResult").map_err(|_| {
            RemoteError::Invalid(format!("{} is not an S3 endpoint. Use the port of the S3 API, not of a console", self.url))
        })?;
        let buckets = root.children_named("Buckets").flat_map(|buckets| buckets.children_named("Bucket"));
        Ok(buckets.filter_map(|bucket| bucket.child_text("Name")).map(str::to_owned).collect())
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

    /// Gives a request its body. Hashing a large one would block the tasks that serve clients.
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
            match delays.next().filter(|_| is_retryable) {
                Some(delay) => tokio::time::sleep(delay).await,
                None => return answer,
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
        let Self { access_key_id, secret, region, host, .. } = self;
        let signer =
            Signer { access_key_id, secret: secret.as_bytes(), region, host, now: self.environment.clock.wall().as_secs() };
        let request = request.sign(&signer).map_err(|error| RemoteError::Invalid(format!("cannot sign a request: {error}")))?;
        let transport = if request.body().len() > SMALL_BODY_BYTES { &self.upload_transport } else { &self.transport };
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
