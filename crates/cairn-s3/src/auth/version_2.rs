//! Verifies Signature Version 2, in a presigned URL or an `Authorization` header (AWS, "Signing and authenticating REST requests
//! (AWS signature version 2)").
//!
//! AWS has retired this version for new buckets, but AWS CLI 1 and boto3 still presign with it by default, and older clients have
//! no other. It signs less than version 4: not the host, and only known subresources of the query. Every other parameter is
//! therefore rejected, except the arguments of a listing that is signed in a header. A value that the string to sign could not
//! tell apart from two parameters is rejected too.

use cairn_store::api::ObjectStore;
use hmac::{Hmac, KeyInit as _, Mac as _};
use http::header::{AUTHORIZATION, DATE};
use http::{HeaderMap, HeaderName};
use sha1::Sha1;
use subtle::ConstantTimeEq;

use super::coverage::CLOUDFRONT_ID;
use super::mismatch::{Mismatch, SearchBudget};
use super::request::{
    Authenticated, CLOCK_SKEW_SECONDS_MAX, EXPIRES_SECONDS_MAX, PayloadMode, Request, check_clock_skew, missing_date,
    seconds_iso8601,
};
use crate::error::{S3Error, S3Result, code};
use crate::http::query::Query;
use crate::text::{base64, date, latin1};

/// The query parameters that the signature covers, in signing order.
const SIGNED: &[&str] = &[
    "acl",
    "cors",
    "delete",
    "lifecycle",
    "location",
    "logging",
    "notification",
    "object-lock",
    "partNumber",
    "policy",
    "replication",
    "requestPayment",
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
    "website",
];

/// The arguments of listings, which the signature does not cover. The holder of a presigned URL must not be able to change them.
const LISTING: &[&str] = &[
    "continuation-token",
    "delimiter",
    "encoding-type",
    "fetch-owner",
    "key-marker",
    "list-type",
    "marker",
    "max-buckets",
    "max-keys",
    "max-parts",
    "max-uploads",
    "part-number-marker",
    "prefix",
    "start-after",
    "upload-id-marker",
    "version-id-marker",
];

/// The start of an `Authorization` header.
const SCHEME: &str = "AWS ";
/// The header with the payload hash. Like any other signed header, it has the same effect when it is sent in the query.
const CONTENT_SHA256: &str = "x-amz-content-sha256";

/// Whether the query belongs to a Signature Version 2 presigned URL.
#[must_use]
pub fn is_presigned_v2(query: &Query<'_>) -> bool {
    query.has("AWSAccessKeyId") && query.has("Signature") && !query.has("X-Amz-Algorithm")
}

/// Whether the request has a Signature Version 2 `Authorization` header.
pub(crate) fn has_header_v2(headers: &HeaderMap) -> bool {
    headers.get(AUTHORIZATION).is_some_and(|value| value.as_bytes().starts_with(SCHEME.as_bytes()))
}

/// Splits an `Authorization` header into the access key ID and the signature.
pub(super) fn split_header(value: &str) -> Option<(&str, &str)> {
    value.strip_prefix(SCHEME)?.trim().rsplit_once(':')
}

/// Returns the signing time of a header's signature in Unix seconds.
pub(crate) fn request_timestamp_v2(headers: &HeaderMap) -> Option<u64> {
    let text = headers.get("x-amz-date").or_else(|| headers.get(DATE))?.to_str().ok()?;
    date::parse_mail(text).or_else(|| date::parse_compact(text.as_bytes()))
}

/// A signature that has not been verified.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SignatureV2<'a> {
    access_key_id: &'a str,
    /// The line of the string to sign that holds the date or the expiry time.
    time_line: &'a [u8],
    digest: [u8; 20],
}

/// The authentication parameters of a presigned URL.
#[derive(Debug, PartialEq, Eq)]
pub struct PresignedV2<'a> {
    pub(super) signature: SignatureV2<'a>,
    expires: u64,
}

/// Parses an `Authorization` header, and checks the request's query and date.
pub(super) fn parse_header<'a>(request: &Request<'a>, value: &'a [u8], now: u64) -> S3Result<SignatureV2<'a>> {
    let (access_key_id, signature) = std::str::from_utf8(value).ok().and_then(split_header).ok_or_else(|| {
        S3Error::invalid_argument("Authorization", "AWS", "The header must have the form \"AWS AccessKeyId:Signature\".")
    })?;
    let is_listing_argument = |name: &str| request.method == "GET" && LISTING.contains(&name);
    check_query(request.query, |name| SIGNED.contains(&name), is_listing_argument)?;
    check_clock_skew(request_timestamp_v2(request.headers).ok_or_else(missing_date)?, now)?;
    // `x-amz-date` replaces `Date`, and is signed with the other `x-amz-*` headers.
    let date = if request.headers.contains_key("x-amz-date") { None } else { request.non_empty_header(DATE.as_str()) };
    SignatureV2::new(access_key_id, date.unwrap_or_default(), signature)
}

/// Rejects a parameter that is neither signed nor exempt, and one that the string to sign would not represent unambiguously.
fn check_query(query: &Query<'_>, is_signed: impl Fn(&str) -> bool, is_exempt: impl Fn(&str) -> bool) -> S3Result<()> {
    for (name, value) in query.iter().filter(|(name, _)| !is_exempt(name)) {
        if !is_signed(name) {
            return Err(S3Error::invalid_argument(
                "query",
                name,
                "Signature Version 2 does not cover this query parameter. Please use AWS4-HMAC-SHA256.",
            ));
        }
        if query.all(name).nth(1).is_some() || value.contains(['&', '\n']) {
            return Err(S3Error::new(&code::SIGNATURE_DOES_NOT_MATCH));
        }
    }
    Ok(())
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
    let access_key_id = required("AWSAccessKeyId")?;
    let expires_text = required("Expires")?;
    let signature = required("Signature")?;
    let is_own = |name: &str| matches!(name, "AWSAccessKeyId" | "Expires" | "Signature");
    check_query(query, |name| SIGNED.contains(&name) || is_header(name), is_own)?;
    let expires = expires_text.parse().map_err(|_| {
        S3Error::with_message(&code::ACCESS_DENIED, format!("Invalid date (should be seconds since epoch): {expires_text}"))
    })?;
    Ok(PresignedV2 { signature: SignatureV2::new(access_key_id, expires_text.as_bytes(), signature)?, expires })
}

/// Whether a query parameter represents a header. botocore moves headers into the query when it presigns, but signs them as
/// headers. A name with a colon or a line feed could stand for several headers in the string to sign.
fn is_header(name: &str) -> bool {
    (name.starts_with("x-amz-") && HeaderName::from_bytes(name.as_bytes()).is_ok())
        || matches!(name, "content-md5" | "content-type")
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
}

impl<'a> SignatureV2<'a> {
    fn new(access_key_id: &'a str, time_line: &'a [u8], signature: &str) -> S3Result<Self> {
        let digest = base64::decode(signature.as_bytes()).and_then(|bytes| bytes.try_into().ok());
        Ok(Self { access_key_id, time_line, digest: digest.ok_or_else(|| S3Error::new(&code::SIGNATURE_DOES_NOT_MATCH))? })
    }

    /// Finds the key and verifies the signature. The caller has checked the time.
    pub(super) async fn authenticate(
        &self,
        store: &dyn ObjectStore,
        request: &Request<'_>,
        searches: &SearchBudget,
        now: u64,
    ) -> S3Result<Authenticated> {
        let payload = match request.query.get(CONTENT_SHA256).map(str::trim) {
            Some(value) if !value.is_empty() && !request.headers.contains_key(CONTENT_SHA256) => {
                PayloadMode::parse(value.as_bytes())?
            }
            _ => request.optional_payload_mode()?,
        };
        if matches!(payload, PayloadMode::StreamingSigned | PayloadMode::StreamingSignedTrailer) {
            return Err(S3Error::invalid_request("Signed chunks require Signature Version 4."));
        }
        let key = request.find_key(store, self.access_key_id, now).await?;
        let matches = |request: &Request<'_>, secret: &[u8]| {
            signed_paths(request).into_iter().any(|path| self.verify(request, path, secret))
        };
        if !matches(request, key.secret.expose()) {
            let cause =
                Mismatch { request, secret: key.secret.expose(), signed_headers: "", matches: &matches }.explain(searches, now);
            return Err(S3Error::new(&code::SIGNATURE_DOES_NOT_MATCH).field("AWSAccessKeyId", self.access_key_id).detail(cause));
        }
        Ok(Authenticated { key: Some(key), payload, chunk_signer: None })
    }

    fn verify(&self, request: &Request<'_>, path: String, secret: &[u8]) -> bool {
        let resource = Self::canonical_resource(request, path);
        // ISO 8859-1 header values may be signed as they were sent or as UTF-8, as with Signature Version 4.
        [false, true].into_iter().any(|signs_utf8| {
            let Ok(mut state) = Hmac::<Sha1>::new_from_slice(secret) else { return false };
            state.update(&self.signed_headers(request, signs_utf8));
            state.update(resource.as_bytes());
            let expected: [u8; 20] = state.finalize().into_bytes().into();
            expected.ct_eq(&self.digest).into()
        })
    }

    /// Returns the first part of the string to sign: the method, the time and the headers.
    fn signed_headers(&self, request: &Request<'_>, signs_utf8: bool) -> Vec<u8> {
        // A header takes precedence over a query parameter of the same name.
        let effective = |name: &str| -> Vec<u8> {
            let sent = request.headers.get_all(name).iter().map(|value| value.as_bytes().trim_ascii());
            let sent: Vec<Vec<u8>> = sent
                .map(|value| if signs_utf8 { latin1::decode_unless_utf8(value).into_owned().into() } else { value.into() })
                .collect();
            if sent.is_empty() { request.query.get(name).unwrap_or_default().trim().into() } else { sent.join(&b',') }
        };
        let mut lines = vec![request.method.into(), effective("content-md5"), effective("content-type"), self.time_line.into()];
        for name in amazon_headers(request.headers, request.query) {
            lines.push([name.as_bytes(), b":", &effective(&name)].concat());
        }
        lines.push(Vec::new());
        lines.join(&b'\n')
    }

    /// Returns the second part of the string to sign: the path and the subresources.
    fn canonical_resource(request: &Request<'_>, path: String) -> String {
        let mut text = path;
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

/// Returns the paths that the client may have signed. botocore signs a bucket's path with a final slash that it does not send.
fn signed_paths(request: &Request<'_>) -> Vec<String> {
    let path = request.raw_path;
    match request.virtual_bucket {
        Some(bucket) => vec![format!("/{bucket}{path}")],
        None if path.len() > 1 && path.rfind('/') == Some(0) => vec![path.to_owned(), format!("{path}/")],
        None => vec![path.to_owned()],
    }
}

fn amazon_headers(headers: &HeaderMap, query: &Query<'_>) -> Vec<String> {
    let sent = headers.keys().map(http::HeaderName::as_str).filter(|name| *name != CLOUDFRONT_ID);
    let mut names: Vec<String> =
        sent.chain(query.iter().map(|(name, _)| name)).filter(|name| name.starts_with("x-amz-")).map(str::to_owned).collect();
    names.sort();
    names.dedup();
    names
}
