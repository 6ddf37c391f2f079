//! Verifies Signature Version 2 presigned URLs: `AWSAccessKeyId`, `Expires` and `Signature` (AWS, "Signing and authenticating
//! REST requests (AWS signature version 2)", "Query string request authentication alternative").
//!
//! AWS has retired this version for new buckets, but AWS CLI 1 and boto3 still presign with it by default in regions such as
//! `us-east-1`. It signs less than version 4: not the host, and only known subresources of the query. Every other parameter is
//! therefore rejected, and so is a value that could be parsed as two.

use hmac::{Hmac, KeyInit as _, Mac as _};
use http::HeaderMap;
use sha1::Sha1;
use subtle::ConstantTimeEq;

use super::presigned::EXPIRES_SECONDS_MAX;
use super::{CLOCK_SKEW_SECONDS_MAX, Request, seconds_iso8601};
use crate::error::{S3Error, S3Result, code};
use crate::http::query::Query;
use crate::text::{base64, latin1};

/// The query parameters that the signature covers, in signing order.
const SIGNED: &[&str] = &[
    "acl",
    "delete",
    "location",
    "partNumber",
    "policy",
    "response-cache-control",
    "response-content-disposition",
    "response-content-encoding",
    "response-content-language",
    "response-content-type",
    "response-expires",
    "tagging",
    "uploadId",
    "uploads",
    "versionId",
    "versioning",
    "versions",
];

/// Whether the query belongs to a Signature Version 2 presigned URL.
#[must_use]
pub fn is_presigned_v2(query: &Query<'_>) -> bool {
    query.has("AWSAccessKeyId") && query.has("Signature") && !query.has("X-Amz-Algorithm")
}

/// The authentication parameters of the URL.
#[derive(Debug, PartialEq, Eq)]
pub struct PresignedV2<'a> {
    /// The claimed access key ID.
    pub access_key_id: &'a str,
    expires: u64,
    expires_text: &'a str,
    signature: [u8; 20],
}

/// Parses the query, and rejects anything that the signature would not cover.
pub fn parse_presigned_v2<'a>(query: &'a Query<'_>) -> S3Result<PresignedV2<'a>> {
    let required = |name: &'static str| {
        let mut values = query.all(name);
        match (values.next(), values.next()) {
            (Some(value), None) => Ok(value),
            _ => Err(S3Error::with_message(
                &code::ACCESS_DENIED,
                "Query-string authentication requires the Signature, Expires and AWSAccessKeyId parameters",
            )),
        }
    };
    let (access_key_id, expires_text, signature) = (required("AWSAccessKeyId")?, required("Expires")?, required("Signature")?);
    for (name, value) in query.iter() {
        let is_own = matches!(name, "AWSAccessKeyId" | "Expires" | "Signature");
        if !is_own && !SIGNED.contains(&name) && !is_header(name) {
            return Err(S3Error::invalid_argument(
                "query",
                name,
                "Signature Version 2 does not cover this query parameter. Please use AWS4-HMAC-SHA256.",
            ));
        }
        if query.all(name).nth(1).is_some() || (!is_own && value.contains(['&', '\n'])) {
            return Err(S3Error::new(&code::SIGNATURE_DOES_NOT_MATCH));
        }
    }
    let expires = expires_text.parse().map_err(|_| {
        S3Error::with_message(&code::ACCESS_DENIED, format!("Invalid date (should be seconds since epoch): {expires_text}"))
    })?;
    let signature = base64::decode(signature.as_bytes()).and_then(|bytes| bytes.try_into().ok());
    let signature = signature.ok_or_else(|| S3Error::new(&code::SIGNATURE_DOES_NOT_MATCH))?;
    Ok(PresignedV2 { access_key_id, expires, expires_text, signature })
}

/// Whether a query parameter represents a header. botocore moves headers into the query when it presigns, but signs them as
/// headers.
fn is_header(name: &str) -> bool {
    name.starts_with("x-amz-") || matches!(name, "content-md5" | "content-type")
}

impl PresignedV2<'_> {
    /// Checks that the URL is valid at Unix time `now`. AWS does not limit its lifetime, but Cairn applies version 4's limit.
    pub fn check_time(&self, now: u64) -> S3Result<()> {
        if now > self.expires {
            return Err(S3Error::with_message(&code::ACCESS_DENIED, "Request has expired")
                .field("Expires", seconds_iso8601(self.expires))
                .field("ServerTime", seconds_iso8601(now)));
        }
        if self.expires > now.saturating_add(EXPIRES_SECONDS_MAX + CLOCK_SKEW_SECONDS_MAX) {
            return Err(S3Error::with_message(&code::ACCESS_DENIED, "Expires must be at most one week in the future"));
        }
        Ok(())
    }

    /// Whether the signature matches the request. `virtual_bucket` is the bucket of a virtual-hosted-style request.
    #[must_use]
    pub fn verify(&self, request: &Request<'_>, virtual_bucket: Option<&str>, secret: &[u8]) -> bool {
        // ISO 8859-1 header values may be signed as they were sent or as UTF-8, as with Signature Version 4.
        [false, true].into_iter().any(|signs_utf8| {
            let Ok(mut state) = Hmac::<Sha1>::new_from_slice(secret) else { return false };
            state.update(&self.signed_headers(request, signs_utf8));
            state.update(Self::canonical_resource(request, virtual_bucket).as_bytes());
            let expected: [u8; 20] = state.finalize().into_bytes().into();
            expected.ct_eq(&self.signature).into()
        })
    }

    /// Returns the first part of the string to sign: the method, the expiry time and the headers.
    fn signed_headers(&self, request: &Request<'_>, signs_utf8: bool) -> Vec<u8> {
        // A header takes precedence over a query parameter of the same name.
        let effective = |name: &str| -> Vec<u8> {
            let sent = request.headers.get_all(name).iter().map(|value| value.as_bytes().trim_ascii());
            let sent: Vec<Vec<u8>> = sent
                .map(|value| if signs_utf8 { latin1::decode_unless_utf8(value).into_owned().into() } else { value.into() })
                .collect();
            if sent.is_empty() { request.query.get(name).unwrap_or_default().trim().into() } else { sent.join(&b',') }
        };
        let mut lines =
            vec![request.method.into(), effective("content-md5"), effective("content-type"), self.expires_text.into()];
        for name in amazon_headers(request.headers, request.query) {
            lines.push([name.as_bytes(), b":", &effective(&name)].concat());
        }
        lines.push(Vec::new());
        lines.join(&b'\n')
    }

    /// Returns the second part of the string to sign: the path and the subresources.
    fn canonical_resource(request: &Request<'_>, virtual_bucket: Option<&str>) -> String {
        let mut text = String::new();
        if let Some(bucket) = virtual_bucket {
            text.push('/');
            text.push_str(bucket);
        }
        text.push_str(request.raw_path);
        let mut separator = '?';
        for name in SIGNED {
            if let Some(value) = request.query.get(name) {
                text.push(separator);
                text.push_str(name);
                if !value.is_empty() {
                    text.push('=');
                    text.push_str(value);
                }
                separator = '&';
            }
        }
        text
    }
}

fn amazon_headers(headers: &HeaderMap, query: &Query<'_>) -> Vec<String> {
    let sent = headers.keys().map(http::HeaderName::as_str);
    let mut names: Vec<String> =
        sent.chain(query.iter().map(|(name, _)| name)).filter(|name| name.starts_with("x-amz-")).map(str::to_owned).collect();
    names.sort();
    names.dedup();
    names
}
