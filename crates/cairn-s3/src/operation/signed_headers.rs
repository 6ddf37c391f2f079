//! Gives operations the headers of a request as its signature covers them.
//!
//! Several requests can have one signature: a value can be padded or split into two lines, and Signature Version 2 does not tell
//! a header from a query parameter. All of these must have the same effect.

use std::borrow::Cow;

use http::{HeaderMap, HeaderName, HeaderValue};

use super::metadata::{STANDARD_HEADERS, header_value};
use super::unsupported::is_digest;
use crate::auth;
use crate::error::{S3Error, S3Result};
use crate::http::query::Query;

/// The parameters of a presigned URL that only authenticate it.
const SIGNATURE: &[&str] = &[
    "x-amz-algorithm",
    "x-amz-content-sha256",
    "x-amz-credential",
    "x-amz-date",
    "x-amz-expires",
    "x-amz-security-token",
    "x-amz-signature",
    "x-amz-signedheaders",
];

/// Returns the request's headers plus those in a presigned URL's query. It copies the map only to change it.
pub(super) fn effective<'a>(sent: &'a HeaderMap, query: &Query<'_>) -> S3Result<Cow<'a, HeaderMap>> {
    let mut headers = Cow::Borrowed(sent);
    let has_repeated_name = sent.len() != sent.keys_len();
    let has_padded_value = sent.values().any(|value| value.as_bytes().trim_ascii().len() != value.len());
    if has_repeated_name || has_padded_value {
        for name in sent.keys() {
            if let Some(value) = joined(sent, name) {
                headers.to_mut().insert(name, value);
            }
        }
    }
    if auth::is_presigned(query) {
        add_query(&mut headers, query)?;
    }
    Ok(headers)
}

/// Returns the trimmed lines of a header, joined with commas as in a signature, if that differs from its first line.
fn joined(headers: &HeaderMap, name: &HeaderName) -> Option<HeaderValue> {
    let text = name.as_str();
    let is_one_value =
        text.starts_with("x-amz-") || STANDARD_HEADERS.contains(&text) || text == "range" || text.ends_with("-since");
    if !is_one_value {
        return None;
    }
    let lines = || headers.get_all(name).iter().map(|line| line.as_bytes().trim_ascii());
    let first = headers.get(name)?.as_bytes();
    // Some clients and proxies repeat a line. Identical lines count as one, and are not joined.
    if lines().all(|line| line == first) {
        return None;
    }
    HeaderValue::from_bytes(&lines().collect::<Vec<_>>().join(&b',')).ok()
}

/// Adds the query parameters that stand for headers. SDKs move `x-amz-*` headers into the query when they presign, and AWS reads
/// them there.
///
/// Like AWS, this ignores digests in a Version 4 query. A URL is signed before the body exists, and by default the JavaScript SDK
/// adds the CRC32 of an empty body (aws-sdk-js-v3, issue 6994). To enforce a digest, a client signs it as a header.
fn add_query(headers: &mut Cow<'_, HeaderMap>, query: &Query<'_>) -> S3Result<()> {
    let is_v2 = auth::is_presigned_v2(query);
    for (name, value) in query.iter() {
        let lower = name.to_ascii_lowercase();
        // Signature Version 4 signs the whole query, and AWS evaluates preconditions in it.
        let is_condition = !is_v2 && matches!(lower.as_str(), "if-match" | "if-none-match");
        let is_header = match lower.as_str() {
            "content-md5" | "content-type" => is_v2,
            // It only announces a digest.
            "x-amz-sdk-checksum-algorithm" => false,
            // The holder of a Version 2 URL can move any signed header into the query.
            digest if is_digest(digest) => is_v2,
            other => is_condition || (other.starts_with("x-amz-") && !SIGNATURE.contains(&other)),
        };
        if !is_header {
            continue;
        }
        let invalid =
            || S3Error::invalid_argument("query", name, "The query parameter is not a valid HTTP header name and value.");
        let name = HeaderName::from_bytes(lower.as_bytes()).map_err(|_| invalid())?;
        let value = header_value(&lower, if is_v2 { value.trim() } else { value }).ok_or_else(invalid)?;
        // A precondition in the query is signed, and a precondition header may be unsigned, so the query takes precedence. The
        // other headers are always signed, so they take precedence over the query.
        if is_condition || !headers.contains_key(&name) {
            headers.to_mut().insert(name, value);
        }
    }
    Ok(())
}
