//! The client of another S3 service. An import sends only GET and HEAD requests with it.

mod listing;
mod object;

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use aws_credential_types::Credentials;
use aws_sigv4::http_request::{
    PayloadChecksumKind, PercentEncodingMode, SignableBody, SignableRequest, SigningSettings, UriPathNormalizationMode, sign,
};
use aws_sigv4::sign::v4::SigningParams;
use bytes::Bytes;
use cairn_disk::Clock;
use cairn_http::{Body, Client, Limits, Origin, Server};
use cairn_s3::text::percent;
use cairn_s3::xml::reader::{self, Element};
use http::{HeaderMap, Method, Request, Response, StatusCode, Uri};

pub use self::listing::{Entry, SourceVersion, fuzz_listing};
pub use self::object::{Described, content_range, public_grants};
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
/// A message from the source is cut to this many characters.
const MESSAGE_LENGTH_MAX: usize = 300;

/// The software of a source, by its `Server` header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Software {
    Minio,
    Seaweedfs,
    /// Cairn or AWS.
    Conformant,
    /// Anything else, or a proxy.
    Unknown,
}

impl Software {
    pub fn of(headers: &HeaderMap) -> Self {
        match text(headers, "server").and_then(|server| server.split([' ', '/']).next()) {
            Some("MinIO") => Self::Minio,
            Some("SeaweedFS") => Self::Seaweedfs,
            Some("Cairn" | "AmazonS3") => Self::Conformant,
            // A proxy replaces the header. Only MinIO has a host ID of this form.
            _ if text(headers, "x-amz-id-2")
                .is_some_and(|id| id.len() == 64 && id.bytes().all(|byte| byte.is_ascii_hexdigit())) =>
            {
                Self::Minio
            }
            _ => Self::Unknown,
        }
    }
}

pub fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

/// A response with an error status.
#[derive(Debug)]
pub struct Refusal {
    pub status: StatusCode,
    /// S3's error code. It is empty if the response has no error document.
    pub code: String,
    pub message: String,
    pub is_delete_marker: bool,
}

impl From<Refusal> for RemoteError {
    fn from(Refusal { status, code, message, .. }: Refusal) -> Self {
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

/// What the source responded. The outer error of a function that returns it means that there was no response.
pub type Answer<T> = Result<T, Refusal>;

/// Trusts a remote's CA certificates, or the system's.
pub fn trusting(ca: Option<&str>) -> RemoteResult<Arc<tokio_rustls::rustls::ClientConfig>> {
    cairn_config::tls::trusting(ca).map(Arc::new).map_err(|cause| RemoteError::Invalid(format!("the CA cannot be used: {cause}")))
}

/// An S3 endpoint with credentials.
pub struct Service {
    client: Client,
    uploads: Client,
    url: String,
    host: String,
    region: String,
    credentials: Credentials,
    clock: Arc<dyn Clock>,
}

impl Service {
    /// `key` is the access key ID and its secret.
    pub fn new(url: &str, region: &str, ca: Option<&str>, key: (&str, &str), clock: Arc<dyn Clock>) -> RemoteResult<Self> {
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
            client: Client::new(Server::tcp(&origin, tls.clone()), LIMITS),
            uploads: Client::new(Server::tcp(&origin, tls), Limits { timeout: UPLOAD_TIMEOUT, ..LIMITS }),
            url: url.to_owned(),
            host: origin.authority.to_str().unwrap_or_default().to_owned(),
            region: region.to_owned(),
            credentials: Credentials::new(key.0, key.1, None, None, "remote"),
            clock,
        })
    }

    /// Fails unless the endpoint speaks S3 and knows the credentials. They need not be allowed to list the buckets.
    pub async fn check(&self) -> RemoteResult<()> {
        match self.send(&Method::GET, "/", &[]).await? {
            Err(refusal) if refusal.code == "AccessDenied" => Ok(()),
            answer => self.bucket_names(answer?).await.map(drop),
        }
    }

    pub async fn buckets(&self) -> RemoteResult<Vec<String>> {
        self.bucket_names(self.send(&Method::GET, "/", &[]).await??).await
    }

    async fn bucket_names(&self, response: Response<Body>) -> RemoteResult<Vec<String>> {
        let root = reader::parse(&self.read(response.into_body()).await?, "ListAllMyBucketsResult").map_err(|_| {
            RemoteError::Invalid(format!("{} is not an S3 endpoint. Use the port of the S3 API, not of a console", self.url))
        })?;
        let buckets = root.children_named("Buckets").flat_map(|buckets| buckets.children_named("Bucket"));
        Ok(buckets.filter_map(|bucket| bucket.child_text("Name")).map(str::to_owned).collect())
    }

    async fn read(&self, body: Body) -> RemoteResult<Bytes> {
        body.collect(DOCUMENT_BYTES_MAX).await.map_err(|error| self.failure(&error))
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

    /// Sends a request, and repeats it after a failure that may be brief.
    async fn send(&self, method: &Method, target: &str, headers: &[(&str, &str)]) -> RemoteResult<Answer<Response<Body>>> {
        let mut delays = RETRY_DELAYS.into_iter();
        loop {
            let answer = self.send_once(method, target, headers, Bytes::new()).await;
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

    async fn send_once(
        &self,
        method: &Method,
        target: &str,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> RemoteResult<Answer<Response<Body>>> {
        let client = if body.len() > SMALL_BODY_BYTES { &self.uploads } else { &self.client };
        let request = self.signed(method, target, headers, body);
        let request = request.map_err(|error| RemoteError::Invalid(format!("cannot sign a request: {error}")))?;
        let response = client.stream(request).await.map_err(|error| self.failure(&error))?;
        if response.status().is_success() {
            return Ok(Ok(response));
        }
        let (head, body) = response.into_parts();
        let error = reader::parse(&self.read(body).await?, "Error").unwrap_or_default();
        let field =
            |name| error.child_text(name).unwrap_or_default().chars().filter(|c| !c.is_control()).take(MESSAGE_LENGTH_MAX);
        let is_delete_marker = text(&head.headers, "x-amz-delete-marker") == Some("true");
        Ok(Err(Refusal {
            status: head.status,
            code: field("Code").collect(),
            message: field("Message").collect(),
            is_delete_marker,
        }))
    }

    fn signed(
        &self,
        method: &Method,
        target: &str,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> Result<Request<Bytes>, Box<dyn std::error::Error>> {
        let mut settings = SigningSettings::default();
        // S3 signs a key exactly as it is sent.
        settings.percent_encoding_mode = PercentEncodingMode::Single;
        settings.uri_path_normalization_mode = UriPathNormalizationMode::Disabled;
        settings.payload_checksum_kind = PayloadChecksumKind::XAmzSha256;
        let (identity, now) = (self.credentials.clone().into(), UNIX_EPOCH + self.clock.wall());
        let parameters = SigningParams::builder().identity(&identity).region(&self.region).name("s3").time(now);
        let headers = headers.iter().copied().chain([("host", self.host.as_str())]);
        // The signed Content-MD5 covers a body, so it needs no second digest.
        let payload = if body.is_empty() { SignableBody::Bytes(&[]) } else { SignableBody::UnsignedPayload };
        let signable = SignableRequest::new(method.as_str(), format!("{}{target}", self.url), headers.clone(), payload)?;
        let (instructions, _) = sign(signable, &parameters.settings(settings).build()?.into())?.into_parts();
        let builder =
            headers.fold(Request::builder().method(method).uri(target), |builder, (name, value)| builder.header(name, value));
        let mut request = builder.body(body)?;
        instructions.apply_to_request_http1x(&mut request);
        Ok(request)
    }
}

/// One bucket of a [`Service`].
#[derive(Clone)]
pub struct Source {
    pub service: Arc<Service>,
    bucket: String,
}

impl Source {
    pub fn new(service: Arc<Service>, bucket: &str) -> Self {
        Self { service, bucket: bucket.to_owned() }
    }

    /// The path and query of a request. The key is empty for the bucket itself.
    fn target(&self, key: &str, query: &[(&str, Option<&str>)]) -> String {
        let pairs = query.iter().filter_map(|(name, value)| Some(format!("{name}={}", percent::encode((*value)?, false))));
        let (bucket, query) = (percent::encode(&self.bucket, false), pairs.collect::<Vec<_>>().join("&"));
        let (slash, mark) = (if key.is_empty() { "" } else { "/" }, if query.is_empty() { "" } else { "?" });
        format!("/{bucket}{slash}{}{mark}{query}", percent::encode(key, true))
    }

    /// Sends a request once, and reads the whole response. A request with a body must have `Content-MD5`.
    pub async fn exchange(
        &self,
        method: &Method,
        key: &str,
        query: &[(&str, Option<&str>)],
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> RemoteResult<Answer<(HeaderMap, Bytes)>> {
        self.read(self.service.send_once(method, &self.target(key, query), headers, body).await?).await
    }

    /// Reads a document of the bucket or of an object.
    pub async fn document(&self, key: &str, query: &[(&str, Option<&str>)]) -> RemoteResult<Answer<(HeaderMap, Bytes)>> {
        self.read(self.service.send(&Method::GET, &self.target(key, query), &[]).await?).await
    }

    async fn read(&self, answer: Answer<Response<Body>>) -> RemoteResult<Answer<(HeaderMap, Bytes)>> {
        Ok(match answer {
            Ok(response) => {
                let (head, body) = response.into_parts();
                Ok((head.headers, self.service.read(body).await?))
            }
            Err(refusal) => Err(refusal),
        })
    }
}

/// Parses a document that must have this root element.
pub fn parse(document: &[u8], root: &str) -> RemoteResult<Element> {
    reader::parse(document, root).map_err(|_| RemoteError::Invalid(format!("the source's response is not a valid {root}")))
}
