//! An S3 client without a network: it signs a request with the session's key and passes it to the gateway's S3 service.

use std::time::Duration;

use bytes::Bytes;
use cairn_s3::Rewinding;
use cairn_s3::body::Inbound;
use cairn_s3::error::code::ACCESS_DENIED;
use cairn_s3::http::response::S3Response;
use cairn_s3_wire::client::{ErrorResponse, InvalidRequest, Request, Signer};
use cairn_s3_wire::text::percent;
use cairn_s3_wire::xml::{self, Element};
use http::StatusCode;
use http_body_util::BodyExt;

use super::User;
use crate::reply::{Outcome, Problem, ProblemReason};

/// The host name of all requests. A single label cannot be a bucket's host name or a custom domain, so they are path-style.
const HOST: &str = "console";
/// How often a request is repeated, once per second, while a rate limit or a busy gateway refuses it.
const RETRIES_MAX: u32 = 20;

/// A [`Request`] that a user sends.
pub struct S3Request<'a> {
    user: &'a User<'a>,
    request: Request,
    /// A body that can be sent only once.
    stream: Option<Inbound>,
    /// What only the console can tell the S3 service.
    extensions: http::Extensions,
}

impl<'a> S3Request<'a> {
    pub fn new(user: &'a User<'a>, request: Request) -> Self {
        Self { user, request: request.unsigned_payload(), stream: None, extensions: http::Extensions::new() }
    }

    pub fn query<'v>(self, name: &'static str, value: impl Into<Option<&'v str>>) -> Self {
        Self { request: self.request.query(name, value), ..self }
    }

    pub fn subresource(self, name: &str) -> Self {
        Self { request: self.request.subresource(name), ..self }
    }

    pub fn header(self, name: &str, value: Option<&str>) -> Self {
        Self { request: self.request.header(name, value), ..self }
    }

    pub fn text(self, text: String) -> Self {
        Self { request: self.request.body(text.into()), ..self }
    }

    pub fn document(self, document: &Element) -> Self {
        Self { request: self.request.document(document), ..self }
    }

    pub fn stream(self, body: Inbound, length: Option<&str>) -> Self {
        Self { stream: Some(body), ..self }.header("content-length", length)
    }

    /// Makes it the write of a rewind, which needs the key's newest row to have this sequence number.
    pub fn rewinding(self, newest: u64) -> Self {
        self.extension(Rewinding(newest))
    }

    pub fn extension(mut self, value: impl Clone + Send + Sync + 'static) -> Self {
        self.extensions.insert(value);
        self
    }

    /// Sends the request, and repeats it after `SlowDown` as an SDK would. An error response becomes a [`Problem`].
    pub async fn send(self) -> Outcome<S3Response> {
        let Self { user, request, mut stream, extensions } = self;
        let visit = user.visit;
        let mut request = request.sign(&signer(user, HOST))?;
        // Policy conditions and the access log read these headers of the browser.
        for (name, value) in &visit.parts.headers {
            if name == http::header::USER_AGENT || cairn_s3::is_forwarding_header(name) {
                request.headers_mut().append(name, value.clone());
            }
        }
        if let Some(tls) = visit.tls {
            request.extensions_mut().insert(tls);
        }
        request.extensions_mut().extend(extensions);
        let mut retries = if stream.is_some() { 0 } else { RETRIES_MAX };
        loop {
            let attempt = match stream.take() {
                Some(streamed) => request.clone().map(|_| streamed),
                None => request.clone().map(from_memory),
            };
            let response = visit.console.settings.s3.call(Some(visit.peer), attempt).await;
            if response.status().is_success() {
                return Ok(response);
            }
            let error = ErrorResponse::read(response.status(), &response.headers().clone(), &collect(response).await?);
            let is_throttled = error.status == StatusCode::SERVICE_UNAVAILABLE && matches!(&*error.code, "" | "SlowDown");
            if !is_throttled || retries == 0 {
                return Err(error.into());
            }
            retries -= 1;
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    /// Sends the request and returns the response body.
    pub async fn bytes(self) -> Outcome<Bytes> {
        collect(self.send().await?).await
    }

    /// Sends the request and parses the response.
    pub async fn parse(self, root: &str) -> Outcome<Element> {
        let body = self.bytes().await?;
        // A long copy or completion reports its failure after status 200.
        let failed = |_| ErrorResponse::read(StatusCode::INTERNAL_SERVER_ERROR, &http::HeaderMap::new(), &body).into();
        xml::parse(&body, root).map_err(failed)
    }

    /// Returns a presigned URL of the request at the public S3 endpoint.
    pub fn presign(self, seconds: u64) -> Outcome<String> {
        let endpoint = self.user.endpoint()?;
        let host = endpoint.split_once("://").map_or("", |(_, host)| host);
        Ok(format!("{endpoint}{}", self.request.presign(&signer(self.user, host), seconds)?))
    }
}

fn from_memory(body: Bytes) -> Inbound {
    Inbound::from_memory(if body.is_empty() { None } else { Some(body) })
}

fn signer<'a>(user: &'a User<'_>, host: &'a str) -> Signer<'a> {
    let access_key_id = &*user.key.access_key_id;
    let secret = user.key.secret.expose();
    Signer { access_key_id, secret, region: user.region(), host, now: user.visit.console.now() }
}

/// Encodes a key for a path. Browsers resolve `.` and `..`, so the slashes of a key with such a segment are encoded too.
pub fn encode_key(key: &str) -> String {
    let has_dot_segment = key.split('/').any(|segment| matches!(segment, "." | ".."));
    percent::encode(key, !has_dot_segment).into_owned()
}

pub async fn collect(response: S3Response) -> Outcome<Bytes> {
    Ok(response.into_body().collect().await.map_err(Problem::internal)?.to_bytes())
}

impl From<InvalidRequest> for Problem {
    fn from(error: InvalidRequest) -> Self {
        match error {
            InvalidRequest::Header(name) => Self::invalid(format!("The value for {name} contains a control character.")),
            InvalidRequest::Target => Self::invalid("The name is too long."),
        }
    }
}

/// Adds the next step where AWS's message has none.
impl From<ErrorResponse> for Problem {
    fn from(ErrorResponse { status, code, message, .. }: ErrorResponse) -> Self {
        let names_no_cause = message.is_empty() || message == ACCESS_DENIED.message;
        let message = match (&*code, &*message, status) {
            (_, _, StatusCode::FORBIDDEN) if names_no_cause => "Access denied: your key is not allowed to do this.",

            ("BucketNotEmpty", ..) => "The bucket is not empty. Empty it first, in its settings.",
            ("BucketAlreadyOwnedByYou" | "BucketAlreadyExists", ..) => "A bucket with this name exists. Choose another name.",
            ("PreconditionFailed", ..) => "This name exists already. Nothing was replaced.",
            (_, "", StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED) => "This object does not exist or was deleted.",
            (_, "", StatusCode::BAD_REQUEST) => {
                "The version ID is not valid, or the object needs a customer-provided key (SSE-C)."
            }
            (_, "", _) => "The store could not complete the request. Try again in a moment.",
            (_, message, _) => message,
        };
        Self { reason: ProblemReason::of_s3_code(&code), ..Self::new(status, message) }
    }
}
