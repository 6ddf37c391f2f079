//! Builds a request, and signs it with Signature Version 4.

use std::borrow::Cow;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use md5::{Digest as _, Md5};

use crate::sigv4::{
    ALGORITHM, CredentialScope, EMPTY_SHA256_HEXADECIMAL, Signable, SigningKey, Variant, canonical_request, string_to_sign,
};
use crate::text::{base64, date, percent};
use crate::xml::Element;

const UNSIGNED_PAYLOAD: &str = "UNSIGNED-PAYLOAD";

/// Why HTTP cannot carry a request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRequest {
    /// This header has a character that HTTP forbids.
    #[error("the header {0} contains an invalid character")]
    Header(String),
    /// The path and the query exceed the limit of a URI.
    #[error("the path is too long")]
    Target,
}

/// An access key, and where and when it signs.
#[derive(Clone, Copy)]
pub struct Signer<'a> {
    /// The access key ID.
    pub access_key_id: &'a str,
    /// The secret access key.
    pub secret: &'a [u8],
    /// The server's region.
    pub region: &'a str,
    /// The `Host` header.
    pub host: &'a str,
    /// The current time, in Unix seconds.
    pub now: u64,
}

/// A request that is not signed yet.
#[derive(Debug, Clone)]
#[must_use]
pub struct Request {
    method: Method,
    path: String,
    query: Vec<(Cow<'static, str>, Cow<'static, str>)>,
    headers: Vec<(String, String)>,
    unsigned_headers: Vec<(&'static str, HeaderValue)>,
    body: Bytes,
    /// The value of `x-amz-content-sha256`.
    payload_hash: &'static str,
}

impl Request {
    /// Starts a request to a path that is already encoded.
    pub fn new(method: Method, path: String) -> Self {
        let query = Vec::new();
        let headers = Vec::new();
        let body = Bytes::new();
        Self { method, path, query, headers, unsigned_headers: Vec::new(), body, payload_hash: EMPTY_SHA256_HEXADECIMAL }
    }

    /// Starts a request to a bucket.
    pub fn bucket(method: Method, bucket: &str) -> Self {
        Self::new(method, format!("/{}", percent::encode(bucket, false)))
    }

    /// Starts a request to an object.
    pub fn object(method: Method, bucket: &str, key: &str) -> Self {
        Self::new(method, format!("/{}/{}", percent::encode(bucket, false), percent::encode(key, true)))
    }

    /// Adds a query parameter, unless the value is `None`.
    pub fn query<'a>(mut self, name: &'static str, value: impl Into<Option<&'a str>>) -> Self {
        self.query.extend(value.into().map(|value| (name.into(), value.to_owned().into())));
        self
    }

    /// Adds a query parameter without a value, such as `versioning`.
    pub fn subresource(mut self, name: &str) -> Self {
        self.query.push((name.to_owned().into(), "".into()));
        self
    }

    /// Adds a signed header, unless the value is `None`.
    pub fn header<'a>(mut self, name: &str, value: impl Into<Option<&'a str>>) -> Self {
        self.headers.extend(value.into().map(|value| (name.to_owned(), value.to_owned())));
        self
    }

    /// Sets `Accept-Encoding`. It is not signed, because the front ends of some services change it.
    pub fn accept_encoding(self, encoding: &'static str) -> Self {
        self.unsigned_header("accept-encoding", HeaderValue::from_static(encoding))
    }

    /// Adds a header that the signature does not cover. Its name must be in lower case.
    pub fn unsigned_header(mut self, name: &'static str, value: HeaderValue) -> Self {
        self.unsigned_headers.push((name, value));
        self
    }

    /// Removes the bucket from the path and returns it, for a server that expects it in the host name.
    pub fn take_bucket(&mut self) -> Option<String> {
        let path = self.path.strip_prefix('/').filter(|path| !path.is_empty())?;
        let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
        let bucket = bucket.to_owned();
        self.path = format!("/{key}");
        Some(bucket)
    }

    /// Sets the body, with its length and its MD5. This hashes all of it.
    pub fn body(self, body: Bytes) -> Self {
        let length = body.len().to_string();
        let digest = base64::encode(&Md5::digest(&body));
        // The signed Content-MD5 covers a body, so it needs no second digest.
        let request = if body.is_empty() { self } else { self.unsigned_payload() };
        Self { body, ..request }.header("content-length", &*length).header("content-md5", &*digest)
    }

    /// The length of the body.
    #[must_use]
    pub fn body_length(&self) -> u64 {
        self.body.len() as u64
    }

    /// Sets an XML body.
    pub fn document(self, document: &Element) -> Self {
        self.body(document.to_document())
    }

    /// Leaves the body out of the signature, so that the transport can stream one.
    pub fn unsigned_payload(self) -> Self {
        Self { payload_hash: UNSIGNED_PAYLOAD, ..self }
    }

    /// Returns the request with its `Authorization` header. Its URI is a path and a query.
    pub fn sign(&self, signer: &Signer<'_>) -> Result<http::Request<Bytes>, InvalidRequest> {
        let own = [("host", signer.host), ("x-amz-content-sha256", self.payload_hash), ("x-amz-date", &signer.timestamp())];
        let mut headers = header_map(self.headers.iter().map(|(name, value)| (&**name, &**value)).chain(own))?;
        let mut names: Vec<_> = headers.keys().map(HeaderName::as_str).collect();
        names.sort_unstable();
        let names = names.join(";");
        let credential = signer.credential();
        let signature = self.signature(signer, &headers, &names, self.payload_hash);
        let authorization = format!("{ALGORITHM} Credential={credential}, SignedHeaders={names}, Signature={signature}");
        headers.extend(header_map([("authorization", &*authorization)])?);
        headers.extend(self.unsigned_headers.iter().map(|(name, value)| (HeaderName::from_static(name), value.clone())));
        let request = http::Request::builder().method(&self.method).uri(self.target()).body(self.body.clone());
        let mut request = request.map_err(|_| InvalidRequest::Target)?;
        *request.headers_mut() = headers;
        Ok(request)
    }

    /// Returns the path and the query of a presigned URL. It covers no header except `Host`.
    pub fn presign(self, signer: &Signer<'_>, lifetime_seconds: u64) -> Result<String, InvalidRequest> {
        let request = self
            .query("X-Amz-Algorithm", ALGORITHM)
            .query("X-Amz-Credential", &*signer.credential())
            .query("X-Amz-Date", &*signer.timestamp())
            .query("X-Amz-Expires", &*lifetime_seconds.to_string())
            .query("X-Amz-SignedHeaders", "host");
        let signature = request.signature(signer, &header_map([("host", signer.host)])?, "host", UNSIGNED_PAYLOAD);
        Ok(request.query("X-Amz-Signature", &*signature).target())
    }

    fn target(&self) -> String {
        let pairs = self.query.iter().map(|(name, value)| format!("{name}={}", percent::encode(value, false)));
        let separator = if self.query.is_empty() { "" } else { "?" };
        format!("{}{separator}{}", self.path, pairs.collect::<Vec<_>>().join("&"))
    }

    fn signature(&self, signer: &Signer<'_>, headers: &HeaderMap, signed_headers: &str, payload_hash: &str) -> String {
        let request = Signable { method: self.method.as_str(), raw_path: &self.path, query: &self.query, headers };
        let canonical = canonical_request(request, signed_headers, payload_hash.as_bytes(), Variant::default());
        let Signer { access_key_id, secret, region, now, .. } = *signer;
        let date = &signer.date();
        let scope = CredentialScope { access_key_id, date, region, service: "s3", terminal: "aws4_request" };
        hex::encode(SigningKey::derive(secret, date, region).sign(&string_to_sign(&date::compact(now), &scope, &canonical)))
    }
}

impl Signer<'_> {
    fn timestamp(&self) -> String {
        String::from_utf8_lossy(&date::compact(self.now)).into_owned()
    }

    fn date(&self) -> String {
        self.timestamp().chars().take("YYYYMMDD".len()).collect()
    }

    fn credential(&self) -> String {
        format!("{}/{}/{}/s3/aws4_request", self.access_key_id, self.date(), self.region)
    }
}

fn header_map<'a>(headers: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<HeaderMap, InvalidRequest> {
    let parse = |(name, value): (&str, &str)| {
        let header = HeaderName::try_from(name).ok().zip(HeaderValue::from_bytes(value.as_bytes()).ok());
        header.ok_or_else(|| InvalidRequest::Header(name.to_owned()))
    };
    headers.into_iter().map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_may_have_any_text_but_a_control_character() {
        let disposition = "attachment; filename=Zürich.pdf";
        let headers = header_map([("content-disposition", disposition)]).unwrap();
        assert_eq!(headers["content-disposition"].as_bytes(), disposition.as_bytes());
        assert!(header_map([("content-disposition", "a\r\nb: c")]).is_err());
    }
}
