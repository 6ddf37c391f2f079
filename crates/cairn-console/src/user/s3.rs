//! An S3 client without a network: it signs a request with the session's key and passes it to the gateway's S3 service.

use std::time::Duration;

use bytes::Bytes;
use cairn_admin_api::encode;
use cairn_s3::body::Inbound;
use cairn_s3::http::query::Query;
use cairn_s3::http::response::S3Response;
use cairn_s3::text::{base64, date, percent};
use cairn_s3::xml::reader::{self, Element};
use cairn_s3_wire::sigv4::{self, CredentialScope, Signable, SigningKey, Variant};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode};
use http_body_util::BodyExt;
use md5::{Digest, Md5};

use super::{User, xml};
use crate::reply::{Outcome, Problem};

pub const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const PAYLOAD: &str = "UNSIGNED-PAYLOAD";
/// A single label cannot be a bucket's host name or a custom domain, so requests are path-style.
const HOST: &str = "console";
/// The browser's headers that policy conditions and the access log read.
const FORWARDED: [&str; 3] = ["user-agent", "x-forwarded-for", "x-forwarded-proto"];
/// How many seconds a request waits for a rate limit or for a busy gateway.
const RETRIES_MAX: u32 = 20;

pub struct S3Request<'a> {
    user: &'a User<'a>,
    method: Method,
    path: String,
    /// Encoded `name=value` pairs.
    query: Vec<String>,
    headers: Vec<(&'static str, String)>,
    text: Option<Bytes>,
    /// A body that can be sent only once.
    stream: Option<Inbound>,
    /// The signing time.
    time: [u8; 16],
}

impl<'a> S3Request<'a> {
    pub fn new(user: &'a User<'a>, method: Method, path: String) -> Self {
        let time = date::compact(user.visit.console.now());
        Self { user, method, path, query: Vec::new(), headers: Vec::new(), text: None, stream: None, time }
    }

    pub fn query(mut self, name: &str, value: &str) -> Self {
        self.query.push(format!("{name}={}", encode(value)));
        self
    }

    pub fn subresource(self, name: &str) -> Self {
        self.query(name, "")
    }

    pub fn optional(self, name: &str, value: Option<&str>) -> Self {
        if let Some(value) = value { self.query(name, value) } else { self }
    }

    pub fn header(mut self, name: &'static str, value: Option<&str>) -> Self {
        self.headers.extend(value.map(|value| (name, value.to_owned())));
        self
    }

    pub fn stream(self, body: Inbound, length: Option<&str>) -> Self {
        Self { stream: Some(body), ..self }.header("content-length", length)
    }

    pub fn text(self, text: String) -> Self {
        let (length, digest) = (text.len().to_string(), base64::encode(&Md5::digest(&text)));
        Self { text: Some(text.into()), ..self }.header("content-length", Some(&length)).header("content-md5", Some(&digest))
    }

    pub fn document(self, document: &Element) -> Self {
        self.text(xml::write(document))
    }

    /// Sends the request, and repeats it after `SlowDown` as an SDK would. An error response becomes a [`Problem`].
    pub async fn send(mut self) -> Outcome<S3Response> {
        let (visit, text, mut stream) = (self.user.visit, self.text.take(), self.stream.take());
        let (mut retries, head) = (if stream.is_some() { 0 } else { RETRIES_MAX }, self.signed()?);
        loop {
            let body = stream.take().unwrap_or_else(|| Inbound::from_memory(text.clone()));
            let response = Box::pin(visit.console.settings.s3.call(Some(visit.peer), head.clone().map(|()| body))).await;
            let status = response.status();
            if status.is_success() {
                return Ok(response);
            }
            let error = reader::parse(&collect(response).await?, "Error").unwrap_or_default();
            let is_throttled =
                status == StatusCode::SERVICE_UNAVAILABLE && matches!(error.child_text("Code"), None | Some("SlowDown"));
            if !is_throttled || retries == 0 {
                return Err(problem(status, &error));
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
        let failed = |_| problem(StatusCode::INTERNAL_SERVER_ERROR, &reader::parse(&body, "Error").unwrap_or_default());
        reader::parse(&body, root).map_err(failed)
    }

    /// Returns a presigned URL of the request at the public S3 endpoint.
    pub fn presign(self, seconds: u64) -> Outcome<String> {
        let (endpoint, credential, time) = (self.user.endpoint()?, self.credential(), self.time().to_owned());
        let request = self
            .header("host", endpoint.split_once("://").map(|(_, host)| host))
            .query("X-Amz-Algorithm", ALGORITHM)
            .query("X-Amz-Credential", &credential)
            .query("X-Amz-Date", &time)
            .query("X-Amz-Expires", &seconds.to_string())
            .query("X-Amz-SignedHeaders", "host");
        let signature = request.signature(&request.header_map()?, "host")?;
        Ok(format!("{endpoint}{}?{}&X-Amz-Signature={signature}", request.path, request.query.join("&")))
    }

    fn signed(mut self) -> Outcome<Request<()>> {
        let own = [("host", HOST), ("x-amz-content-sha256", PAYLOAD), ("x-amz-date", self.time())];
        let own = own.map(|(name, value)| (name, value.to_owned()));
        self.headers.extend(own);
        self.headers.sort();
        let names = self.headers.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(";");
        let (credential, signature) = (self.credential(), self.signature(&self.header_map()?, &names)?);
        self.headers.push((
            "authorization",
            format!("{ALGORITHM} Credential={credential}, SignedHeaders={names}, Signature={signature}"),
        ));
        let (mut headers, visit) = (self.header_map()?, self.user.visit);
        for name in FORWARDED {
            for value in visit.parts.headers.get_all(name) {
                headers.append(name, value.clone());
            }
        }
        let request = Request::builder().method(self.method).uri(format!("{}?{}", self.path, self.query.join("&")));
        let mut request = request.body(()).map_err(|_| Problem::invalid("The name is too long."))?;
        *request.headers_mut() = headers;
        if let Some(version) = visit.tls_version {
            request.extensions_mut().insert(version);
        }
        Ok(request)
    }

    fn header_map(&self) -> Outcome<HeaderMap> {
        let mut headers = HeaderMap::new();
        for (name, value) in &self.headers {
            let invalid = |_| Problem::invalid(format!("The value for {name} contains a control character."));
            headers.insert(*name, HeaderValue::from_str(value).map_err(invalid)?);
        }
        Ok(headers)
    }

    fn time(&self) -> &str {
        std::str::from_utf8(&self.time).unwrap_or_default()
    }

    fn scope(&self) -> CredentialScope<'_> {
        let (access_key_id, date) = (&*self.user.key.access_key_id, self.time().get(..8).unwrap_or_default());
        CredentialScope { access_key_id, date, region: self.user.region(), service: "s3", terminal: "aws4_request" }
    }

    fn credential(&self) -> String {
        let CredentialScope { access_key_id, date, region, service, terminal } = self.scope();
        [access_key_id, date, region, service, terminal].join("/")
    }

    fn signature(&self, headers: &HeaderMap, names: &str) -> Outcome<String> {
        let (query, scope) = (self.query.join("&"), self.scope());
        let query = &Query::parse(&query)?;
        let request = Signable { method: self.method.as_str(), raw_path: &self.path, query: query.as_slice(), headers };
        let canonical = sigv4::canonical_request(request, names, PAYLOAD.as_bytes(), Variant::default());
        let key = SigningKey::derive(self.user.key.secret.expose(), scope.date, scope.region);
        Ok(hex::encode(key.sign(&sigv4::string_to_sign(&self.time, &scope, &canonical))))
    }
}

/// Encodes a key for a path. Browsers resolve `.` and `..`, so the slashes of a key with such a segment are encoded too.
pub fn encode_key(key: &str) -> String {
    percent::encode(key, !key.split('/').any(|segment| matches!(segment, "." | ".."))).into_owned()
}

pub fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    std::str::from_utf8(headers.get(name)?.as_bytes()).ok()
}

pub async fn collect(response: S3Response) -> Outcome<Bytes> {
    Ok(response.into_body().collect().await.map_err(Problem::internal)?.to_bytes())
}

/// Describes an S3 error, with the next step where AWS's message has none. A response to `HEAD` has no document.
pub fn problem(status: StatusCode, error: &Element) -> Problem {
    let message = match (error.child_text("Code"), error.child_text("Message"), status) {
        (_, None | Some("Access Denied"), StatusCode::FORBIDDEN) => "Access denied: your key is not allowed to do this.",
        (Some("BucketNotEmpty"), ..) => "The bucket is not empty. Empty it first, in its settings.",
        (Some("BucketAlreadyOwnedByYou" | "BucketAlreadyExists"), ..) => "A bucket with this name exists. Choose another name.",
        (Some("PreconditionFailed"), ..) => "This name exists already. Nothing was replaced.",
        (_, Some(message), _) => message,
        (_, None, StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED) => "This object does not exist or was deleted.",
        (_, None, StatusCode::BAD_REQUEST) => "The version ID is not valid, or the object needs a customer-provided key (SSE-C).",
        (_, None, _) => "The store could not complete the request. Try again in a moment.",
    };
    Problem::new(status, message)
}
